//! The addresses to contact next: the targets of joins, and agents that may still run although no
//! live member has their address.

use serde::{Deserialize, Serialize};

use crate::api::event::Status;
use crate::api::log::Log;
use crate::base::types::{GossipAddr, Name, Slot};
use crate::formats::snapshot::Parsed;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::swim::Swim;

mod departures;
mod entry_points;
pub(super) mod former;
mod join;
mod reconnect;
mod seeds;

use departures::Departures;
use entry_points::EntryPoints;
use former::FormerMembers;
pub(super) use join::JoinKind;
use join::Joins;
use reconnect::Reconnects;

/// The addresses that this node contacts, and its attempts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Contacts {
    joins: Joins,
    entry_points: EntryPoints,
    /// Agents that may still run although they are not listed.
    departures: Departures,
    former: FormerMembers,
    reconnects: Reconnects,
}

impl Contacts {
    pub(super) fn new(
        ctx: &mut Ctx<'_>,
        snapshot: Option<&Parsed>,
        bind_port: Option<u16>,
    ) -> Self {
        if ctx.config.serf.retry_join.is_some() {
            ctx.arm(Timer::RetryJoin, ctx.now);
        }
        Self {
            joins: Joins::new(bind_port),
            entry_points: EntryPoints::default(),
            departures: Departures::default(),
            former: snapshot
                .map(|parsed| FormerMembers::new(ctx, parsed))
                .unwrap_or_default(),
            reconnects: Reconnects::new(ctx),
        }
    }

    pub(crate) const fn former(&mut self) -> &mut FormerMembers {
        &mut self.former
    }

    /// Starts to contact the former members, if there are any.
    pub(crate) fn begin_rejoin(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        if !self.former.is_empty() {
            self.former.begin_round(ctx, swim);
            self.arm_reconnect(ctx);
        } else if self.former.is_named() {
            ctx.log(Log::SnapshotRejoinFailed(None));
        }
    }

    /// Stops all joins to come, because this node leaves.
    pub(super) fn pause(ctx: &mut Ctx<'_>) {
        ctx.timers.disarm(Timer::RetryJoin);
        ctx.timers.disarm(Timer::SnapshotJoin);
    }

    /// Handles a member that joined or came back. Returns `true` if its agent was believed to run
    /// without being listed.
    pub(super) fn on_arrival(&mut self, slot: Slot, name: &Name) -> bool {
        self.departures.remove(slot) | self.former.forget(name)
    }

    /// Handles a member that comes back at another address than `from`.
    pub(super) fn on_moved(&mut self, ctx: &mut Ctx<'_>, slot: Slot, from: GossipAddr) {
        if ctx.table.failed().contains(&slot) || self.departures.contains(slot) {
            self.departures.add_moved(slot, from);
            self.arm_reconnect(ctx);
        }
    }

    /// Handles a member that others forced to leave.
    pub(super) fn on_forced_leave(&mut self, ctx: &mut Ctx<'_>, slot: Slot) {
        self.departures.add(slot);
        self.arm_reconnect(ctx);
    }

    /// Returns `true` if the member has left without announcing that.
    pub(super) fn is_forced(&self, slot: Slot) -> bool {
        self.departures.contains(slot)
    }

    /// Handles a leave that the member may have announced. If it has not, the members that applied
    /// the leave first still ping it.
    pub(super) fn on_reported_leave(&mut self, slot: Slot) {
        self.departures.remove(slot);
    }

    /// Handles the prune of a member that this node does not list. Returns `true` if it was a
    /// former member.
    pub(super) fn on_prune(&mut self, name: &Name) -> bool {
        self.former.forget(name)
    }

    /// Forgets a member. With `may_return` it becomes a former member if there is room. Returns
    /// `true` if it is one.
    pub(super) fn forget(
        &mut self,
        slot: Slot,
        name: &Name,
        addr: GossipAddr,
        may_return: bool,
    ) -> bool {
        self.departures.forget(slot);
        let is_kept = may_return && self.former.remember(name, addr);
        if !is_kept {
            self.former.forget(name);
        }
        is_kept
    }

    /// Handles a member that has left or was forgotten, as `status` says.
    pub(super) fn release(&mut self, ctx: &Ctx<'_>, addr: GossipAddr, status: Status) {
        if self.entry_points.release(ctx, addr, status) {
            self.reconnects.forget(addr);
        }
    }

    /// Forgets the former addresses of members that have moved long ago.
    pub(super) fn expire(&mut self, ctx: &Ctx<'_>) {
        self.departures.expire(ctx);
    }

    /// Returns the members that have moved.
    pub(super) fn moved(&self) -> impl Iterator<Item = &Slot> {
        self.departures.moved()
    }
}

#[cfg(feature = "record")]
impl Contacts {
    /// Returns whether a retry-join has succeeded, and the former members.
    pub(super) fn save(&self) -> (bool, alloc::vec::Vec<(Name, GossipAddr, bool)>) {
        let former = self.former.all();
        let former = former.map(|(name, addr, alive)| (name.clone(), addr, alive));
        (self.joins.has_joined(), former.collect())
    }

    /// Returns the option `bind_port`.
    pub(super) const fn bind_port(&self) -> Option<u16> {
        self.joins.bind_port
    }

    /// Loads the result of [`Self::save`], and starts to look for the members that are missing.
    pub(super) fn load(
        &mut self,
        ctx: &mut Ctx<'_>,
        has_joined: bool,
        former: alloc::vec::Vec<(Name, GossipAddr, bool)>,
    ) {
        self.joins.resume(has_joined);
        self.former = FormerMembers::resumed(former);
        if !self.former.is_empty() {
            ctx.arm(Timer::SnapshotJoin, ctx.now);
        }
        self.arm_reconnect(ctx);
    }
}
