//! Known relays: the helpers through which this node reaches members that do not answer it directly.
//!
//! Random helpers often have the same broken link, so a healthy member would be suspected again and
//! again.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::io::Activity;
use crate::api::log::Log;
use crate::base::rng::Purpose;
use crate::base::sorted::SortedMap;
use crate::base::time::nanos;
use crate::base::types::{GossipAddr, Name, SeqNo, Slot};
use crate::state::ctx::Ctx;
use crate::state::members::{Draw, Member};
use crate::state::reminders::Reminders;
use crate::swim::pings::{UNANSWERED_MIN, source};
use crate::wire::{IndirectPing, Message};

/// How long something must be missing before it is reported. Restarts and lost packets are over
/// before.
const PATIENCE: Duration = Duration::from_secs(30);
/// Lowest number of pings in a row that show a silent member. If 1 percent of all pings is lost, chance
/// does that once in 11 days.
const SILENT_MIN: u8 = 3;

/// The helpers that this node prefers. All of them are live members.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RelayCache {
    /// The helper that last reached each member without a direct answer.
    helpers: SortedMap<Slot, Slot>,
    /// The member that last pinged this node, so the network between them works.
    pinger: Option<Slot>,
    /// Members that were logged because only others reach them.
    logged: Reminders<Name, ()>,
}

impl RelayCache {
    /// Records that a proven member has pinged this node.
    pub(super) const fn record_pinger(&mut self, slot: Slot) {
        self.pinger = Some(slot);
    }

    /// Returns `true` if `target` was last reached through a helper.
    pub(super) fn has(&self, target: Slot) -> bool {
        self.helpers.contains_key(&target)
    }

    /// Returns up to `count` members that can ping `target` for this node: the helper that last
    /// reached it, the member that last pinged this node, and random ones.
    pub(super) fn draw(
        &self,
        ctx: &mut Ctx<'_>,
        target: Slot,
        count: usize,
        only_proven: bool,
    ) -> Vec<Slot> {
        let me = ctx.table.me();
        let is_alive = |slot: Slot| ctx.table.find(slot).is_some_and(Member::is_alive);
        // A known way is tried even while its helper is suspected: it may be the only one.
        let mut helpers: Vec<Slot> = self.helpers.get(&target).copied().into_iter().collect();
        let pinger = self
            .pinger
            .filter(|&slot| slot != target && !helpers.contains(&slot) && is_alive(slot));
        helpers.extend(pinger);
        helpers.truncate(count);
        let missing = count.saturating_sub(helpers.len());
        let draw = Draw {
            only_proven,
            ..Draw::live(Purpose::IndirectProbe, missing)
        };
        let more = draw.among(ctx.table, ctx.rng, |slot, member| {
            slot != me && slot != target && !helpers.contains(&slot) && member.is_alive()
        });
        helpers.extend(more);
        helpers
    }

    /// Lets up to `count` other members send the ping `seq` to the agent at `target` that has the
    /// name of the member in `slot`. The helpers receive `news` first.
    pub(super) fn ask_relays(
        &self,
        ctx: &mut Ctx<'_>,
        count: usize,
        (slot, target): (Slot, GossipAddr),
        seq: SeqNo,
        news: Option<Message>,
    ) {
        let Some(member) = ctx.table.entry(slot) else {
            return;
        };
        let ask = Message::IndirectPing(IndirectPing {
            seq,
            node: member.name().clone(),
            target,
            nack: false,
            source: source(ctx),
        });
        let messages: Vec<Message> = news.into_iter().chain([ask]).collect();
        // Many packets must not go to the addresses of invented members.
        let only_proven = count > 1 && ctx.table.proofs.distrusts_unproven();
        for helper in self.draw(ctx, slot, count, only_proven) {
            if let Some(to) = ctx.to_slot(helper) {
                ctx.send(Activity::Probe, to, &messages);
            }
        }
    }

    /// Records how an answer of `target` arrived: directly, or through the helper at `from`. Logs it
    /// once if the member has not answered directly for a while.
    pub(super) fn learn(&mut self, ctx: &mut Ctx<'_>, target: Slot, from: SocketAddr) {
        let is_sender = |slot: &Slot| {
            ctx.table
                .find(*slot)
                .is_some_and(|member| member.socket_addr() == from)
        };
        let is_forwarded =
            !is_sender(&target) && ctx.table.find(target).is_some_and(Member::is_live);
        let known = self.helpers.get(&target).into_iter();
        let helper = is_forwarded.then(|| known.chain(ctx.table.live()).copied().find(is_sender));
        let Some(helper) = helper.flatten().filter(|&helper| helper != ctx.table.me()) else {
            self.helpers.remove(&target);
            return;
        };
        self.helpers.insert(target, helper);
        let least = unanswered_min(
            ctx.config.swim.probe_interval,
            ctx.table.live().len().saturating_sub(1),
        );
        if let (Some(member), Some(helper)) = (ctx.table.find(target), ctx.table.find(helper))
            && member.unanswered >= least.max(UNANSWERED_MIN)
            && self.logged.is_news(ctx.now, member.name(), &())
        {
            ctx.log(Log::OnlyThrough(
                member.name().clone(),
                helper.name().clone(),
            ));
        }
    }

    /// Forgets a member that is gone, as a target and as a helper.
    pub(super) fn forget(&mut self, gone: Slot) {
        self.helpers
            .retain(|&target, &mut helper| target != gone && helper != gone);
        self.pinger = self.pinger.filter(|&pinger| pinger != gone);
    }

    /// Returns the members to which or through which a way is known.
    pub(super) fn members(&self) -> impl Iterator<Item = Slot> {
        self.helpers
            .iter()
            .flat_map(|(&target, &helper)| [target, helper])
            .chain(self.pinger)
    }
}

/// Returns how many pings in a row must be unanswered, if each of `others` is pinged in turn:
/// `max(3, 30 s / (probe_interval * others))`.
pub(crate) fn unanswered_min(probe_interval: Duration, others: usize) -> u8 {
    let between = nanos(probe_interval).saturating_mul(others as u64);
    let pings = nanos(PATIENCE).checked_div(between).unwrap_or(u64::MAX);
    u8::try_from(pings).unwrap_or(u8::MAX).max(SILENT_MIN)
}
