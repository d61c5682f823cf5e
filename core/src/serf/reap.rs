//! Reaping: forgets failed members, members that left, old intents and tombstones (protocol.md
//! 2.5).

use alloc::vec::Vec;

use crate::api::deadline::TimerKind;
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

impl Serf {
    /// Arms the reap timer for `reap_interval` from now, unless it is due sooner.
    pub(super) fn arm_reap(&self, ctx: &mut Ctx<'_>) {
        let soon = ctx.now + ctx.config.serf.reap_interval;
        if ctx
            .timers
            .deadline(TimerKind::Reap)
            .is_none_or(|at| at > soon)
        {
            ctx.arm(TimerKind::Reap, soon);
        }
    }

    /// Returns the time when the next entry expires.
    fn next_expiry(&self, ctx: &Ctx<'_>) -> Option<Time> {
        let serf = &ctx.config.serf;
        let since = |slot: &Slot| ctx.table.find(*slot).map(|member| member.status_since);
        let failed = ctx
            .table
            .failed()
            .iter()
            .filter_map(since)
            .map(|since| since + serf.reconnect_timeout);
        let left = ctx
            .table
            .left()
            .iter()
            .filter_map(since)
            .map(|since| since + serf.tombstone_timeout);
        let moved = self
            .contacts
            .moved()
            .filter_map(since)
            .map(|since| since + serf.tombstone_timeout);
        let intents = self
            .intents
            .values()
            .map(|intent| intent.arrived + serf.recent_intent_timeout);
        let tombstones = ctx
            .table
            .oldest_tombstone()
            .map(|since| since + ctx.config.swim.tombstone);
        failed
            .chain(left)
            .chain(moved)
            .chain(intents)
            .chain(tombstones)
            .min()
            .map(Time::next)
    }

    pub(super) fn on_reap(&mut self, ctx: &mut Ctx<'_>) {
        let serf = &ctx.config.serf;
        let mut due: Vec<Slot> = Vec::new();
        for (list, timeout) in [
            (ctx.table.failed(), serf.reconnect_timeout),
            (ctx.table.left(), serf.tombstone_timeout),
        ] {
            due.extend(list.iter().copied().filter(|&slot| {
                ctx.table
                    .find(slot)
                    .is_some_and(|member| ctx.now.since(member.status_since) > timeout)
            }));
        }
        due.retain(|&slot| slot != ctx.table.me());
        for slot in due {
            self.erase(ctx, slot, false);
        }
        self.contacts.expire(ctx);
        let (now, recent) = (ctx.now, ctx.config.serf.recent_intent_timeout);
        self.intents
            .retain(|_, intent| now.since(intent.arrived) <= recent);
        let tombstones_end = ctx
            .now
            .since(Time::ZERO)
            .checked_sub(ctx.config.swim.tombstone);
        if let Some(before) = tombstones_end {
            ctx.table.retire(Time::ZERO + before);
        }
        if let Some(expiry) = self.next_expiry(ctx) {
            ctx.arm(
                TimerKind::Reap,
                expiry.max(ctx.now + ctx.config.serf.reap_interval),
            );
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
            ctx.note(&Line::NotAlive(name.clone()));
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
