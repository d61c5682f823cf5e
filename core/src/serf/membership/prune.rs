//! Pruning (protocol.md 2.4): a leave intent with `prune` makes each node forget the member without
//! waiting for the reaper.
//!
//! A member that has failed or left is forgotten at once. A `Leaving` member may be healthy, so
//! this node waits for it to leave or refute, and then checks whether it is gone. A live member is
//! never forgotten. Serf instead blocks during the wait, and then hides even a live member (U-21).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::reap::Erasure;
use crate::api::event::Status;
use crate::api::log::Log;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::serf::Serf;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::wire::SwimState;

/// The time of the next check for each member with a pending prune. Both fields hold the same
/// entries.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::serf) struct Prunes {
    times: BTreeMap<Slot, Time>,
    order: BTreeSet<(Time, Slot)>,
}

impl Prunes {
    /// Schedules a check of a member, unless one is scheduled already. Returns the time of the
    /// check.
    fn insert(&mut self, slot: Slot, at: Time) -> Time {
        let at = *self.times.entry(slot).or_insert(at);
        self.order.insert((at, slot));
        at
    }

    pub(in crate::serf) fn remove(&mut self, slot: Slot) {
        if let Some(at) = self.times.remove(&slot) {
            self.order.remove(&(at, slot));
        }
    }

    fn arm(&self, ctx: &mut Ctx<'_>) {
        match self.order.first() {
            Some(&(at, _)) => ctx.arm(Timer::Prune, at),
            None => ctx.timers.disarm(Timer::Prune),
        }
    }

    /// Removes and returns the next member whose check is due at `now`.
    fn pop_due(&mut self, now: Time) -> Option<Slot> {
        let &(at, slot) = self.order.first()?;
        if at > now {
            return None;
        }
        self.remove(slot);
        Some(slot)
    }
}

impl Serf {
    /// Forgets a member that has failed or left, or schedules the check of a `Leaving` member.
    pub(in crate::serf) fn prune(&mut self, ctx: &mut Ctx<'_>, slot: Slot) {
        let Some(status) = ctx.table.entry(slot).map(|member| member.status) else {
            return;
        };
        match status {
            Status::Failed | Status::Left => self.erase(ctx, slot, Erasure::Pruned),
            Status::Leaving => {
                let serf = &ctx.config.serf;
                let at = ctx.now
                    + serf
                        .broadcast_timeout
                        .saturating_add(serf.leave_propagate_delay);
                let at = self.prunes.insert(slot, at);
                // All checks have the same delay, so a timer that is already armed is due no later
                // than this check.
                ctx.arm_if_idle(Timer::Prune, at);
            }
            Status::None | Status::Alive => (),
        }
    }

    /// Checks the members that are due. Forgets those that are gone and keeps those that still
    /// respond. Suspected members are checked again later.
    pub(in crate::serf) fn on_prune(&mut self, ctx: &mut Ctx<'_>) {
        // Collect first, because the loop schedules new checks.
        let due: Vec<Slot> = core::iter::from_fn(|| self.prunes.pop_due(ctx.now)).collect();
        for slot in due {
            let Some(member) = ctx.table.find(slot) else {
                continue;
            };
            match (member.status, member.state()) {
                (Status::Failed | Status::Left, _) => self.erase(ctx, slot, Erasure::Pruned),
                (Status::Leaving, Some(SwimState::Suspect)) => self.prune(ctx, slot),
                (Status::Leaving | Status::Alive, _) => {
                    ctx.log(Log::PruneRefused(member.name().clone()))
                }
                (Status::None, _) => (),
            }
        }
        self.prunes.arm(ctx);
    }
}
