//! Reaping: forgets failed members, members that left, old intents and tombstones (protocol.md
//! 2.5).

use alloc::vec::Vec;
use core::time::Duration;

use crate::api::event::{MemberEventKind, Status};
use crate::api::log::Log;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::formats::snapshot::Line;
use crate::serf::Serf;
use crate::serf::intent::BufferedIntent;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;

impl Serf {
    /// Arms the reap timer for `reap_interval` from now, unless it is due sooner.
    pub(super) fn arm_reap(&self, ctx: &mut Ctx<'_>) {
        let soon = ctx.now + ctx.config.serf.reap_interval;
        if ctx.timers.deadline(Timer::Reap).is_none_or(|at| at > soon) {
            ctx.arm(Timer::Reap, soon);
        }
    }

    /// Returns the time when the next entry expires.
    fn next_expiry(&self, ctx: &Ctx<'_>) -> Option<Time> {
        let serf = &ctx.config.serf;
        let moved = expiries(ctx, self.contacts.moved(), serf.tombstone_timeout);
        let members = gone(ctx).chain(moved).map(|(_, end)| end);
        let intents = self.intents.values();
        let intents = intents.map(|intent| intent.arrived + serf.recent_intent_timeout);
        let tombstone = ctx.table.tombstones.oldest();
        let tombstone = tombstone.map(|since| since + ctx.config.swim.tombstone);
        Some(members.chain(intents).chain(tombstone).min()?.next())
    }

    pub(super) fn on_reap(&mut self, ctx: &mut Ctx<'_>) {
        let (now, serf) = (ctx.now, &ctx.config.serf);
        // This node keeps its own entry after a leave, because it may rejoin.
        let due = gone(ctx).filter(|&(slot, end)| end < now && slot != ctx.table.me());
        for (slot, _) in due.collect::<Vec<_>>() {
            self.erase(ctx, slot, false);
        }
        self.contacts.expire(ctx);
        self.intents
            .retain(|_, intent| now.since(intent.arrived) <= serf.recent_intent_timeout);
        ctx.table.retire(now.earlier(ctx.config.swim.tombstone));
        if let Some(expiry) = self.next_expiry(ctx) {
            ctx.arm(Timer::Reap, expiry.max(now + serf.reap_interval));
        }
    }

    /// Forgets a member and emits a reap event. Its last Lamport time is kept for a while, so that
    /// messages about it that are still in flight do not count as new (U-21).
    pub(super) fn erase(&mut self, ctx: &mut Ctx<'_>, slot: Slot, pruned: bool) {
        let Some(member) = ctx.table.entry(slot) else {
            return;
        };
        let (name, addr, ltime) = (
            member.name().clone(),
            member.identity.addr,
            member.status_ltime,
        );
        let failed = member.status == Status::Failed;
        ctx.log(if pruned {
            Log::MemberReapForced(name.clone(), addr)
        } else {
            Log::MemberReap(name.clone())
        });
        // The snapshot lists a failed member already, and keeps it while it is pinged.
        if !self.contacts.forget(slot, &name, addr, failed && !pruned) {
            ctx.append_to_snapshot(&Line::NotAlive(name.clone()));
        }
        ctx.coordinates.forget(slot);
        self.prunes.remove(slot);
        // An attacker can fill the buffer with intents about names that do not exist. This entry
        // replaces the oldest one, because it is more useful.
        if self.intents.len() >= limits::INTENTS_BUFFERED_MAX
            && let Some(oldest) = self
                .intents
                .iter()
                .min_by_key(|(_, intent)| intent.arrived)
                .map(|(name, _)| name.clone())
        {
            self.intents.remove(&oldest);
            ctx.dropped("intent buffer", limits::INTENTS_BUFFERED_MAX, 1);
        }
        self.intents.insert(
            name,
            BufferedIntent {
                leave: false,
                ltime,
                arrived: ctx.now,
            },
        );
        self.arm_reap(ctx);
        self.emit(ctx, slot, MemberEventKind::Reap);
        self.set_status(ctx, slot, Status::None);
        if let Some(member) = ctx.table.find_mut(slot) {
            member.status_ltime = if pruned { ltime } else { LamportTime(0) };
            member.last_event = None;
        }
    }
}

/// Returns the members that have failed or left, each with the time after which it is forgotten.
fn gone(ctx: &Ctx<'_>) -> impl Iterator<Item = (Slot, Time)> {
    let serf = &ctx.config.serf;
    let left = expiries(ctx, ctx.table.left().iter(), serf.tombstone_timeout);
    expiries(ctx, ctx.table.failed().iter(), serf.reconnect_timeout).chain(left)
}

/// Returns each member with the time at which its status is `timeout` old.
fn expiries<'a>(
    ctx: &Ctx<'_>,
    slots: impl Iterator<Item = &'a Slot>,
    timeout: Duration,
) -> impl Iterator<Item = (Slot, Time)> {
    slots.filter_map(move |&slot| Some((slot, ctx.table.find(slot)?.status_since + timeout)))
}
