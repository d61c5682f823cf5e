//! Name claims: deciding whether a member has moved to another address.
//!
//! A *claim* is an alive message with a known name and a different address. The *holder* is the
//! agent at the address in the member table, and the *claimant* is the agent at the new address.
//! Incarnations cannot decide between the two, because a restarted agent may count from the start
//! again. So this node pings both. Each ping contains the name, and only an agent of that name
//! answers it.
//!
//! | Who answers       | Likely cause                      | Result                              |
//! |-------------------|-----------------------------------|-------------------------------------|
//! | The holder        | Two agents have the same name     | The name stays; conflict reported   |
//! | Only the claimant | The member was rescheduled        | The name moves                      |
//! | Neither           | An old or replayed message        | The name stays; nothing is reported |
//!
//! | File | Job |
//! |---|---|
//! | `member.rs` | Claims to the name of another member |
//! | `own_name.rs` | Claims to this node's own name, in which this node is the claimant |
//! | `check.rs` | The pings and the kept leave, which both have in common |
//! | `report.rs` | Tells the operator and the Serf layer of a conflict |
//!
//! These files never change a member. They return a [`Ruling`], which `rules.rs` applies. The result
//! of a check is kept for a while, so that gossiped copies of the claim do not start it again.
//!
//! # Invariants
//!
//! - There is at most one claim per name, and no other claimant interrupts a running check.
//! - Every claim has an armed timer, and its pings are outstanding only during `Pinging`.
//!
//! # Differences from memberlist
//!
//! memberlist pings nobody. It accepts the new address of a member that has left, although anyone
//! can forge a leave (U-58). For any other member, it reports a conflict. By default it keeps doing
//! so until it forgets the old entry, which takes about a minute. Turning `ask_first` off restores
//! that behaviour. `alive.rs` has the cases in which a new address needs no check.

mod check;
mod member;
mod own_name;
mod report;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::types::{GossipAddr, Incarnation, SeqNo, Slot};
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::state::timers::Timers;
use crate::swim::pings::{PingPurpose, Pings};
use crate::swim::shared::Shared;
use crate::wire::{Accused, Alive};
use check::Check;
use member::MemberClaim;
use own_name::OwnName;
use report::report_conflict;

pub(super) use member::announce_leave;

/// The claims that are being checked, and those with a recent result.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Claims {
    members: BTreeMap<Slot, MemberClaim>,
    own_name: OwnName,
}

/// A change to the member table that the caller must make.
pub(super) enum Ruling {
    /// Take this node's own name over from the holder that the message describes.
    TakeOwnName(Alive),
    /// Declare the holder dead.
    DeclareDead(Accused),
    /// Apply the kept leave.
    Leave(Accused),
    /// Accept the claimant as the member, whatever its incarnation.
    Move(Alive),
}

impl Claims {
    /// Continues after this process has moved away from the address `from`.
    #[cfg(feature = "record")]
    pub(super) fn inherit(&mut self, old: &Self, from: GossipAddr) {
        let Self {
            own_name,
            // The pings of these checks are lost. The next alive message starts them again.
            members: _,
        } = old;
        self.own_name.inherit(own_name, from);
    }

    /// Handles an alive message that has the name of the member in `slot`, but another address.
    pub(super) fn on_claim(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        alive: Alive,
    ) {
        if slot == ctx.table.me() {
            return self.own_name.on_claim(ctx, shared, alive);
        }
        // If the slot has been reused for another name, discard the claim to the earlier name.
        if let Some(existing) = self.members.get(&slot)
            && existing.check.alive.node != alive.node
        {
            self.end(&mut shared.pings, slot);
        }
        let claims = self.members.len() + usize::from(self.own_name.check().is_some());
        let may_check = ctx.config.swim.lifeguard.ask_first && claims < limits::CLAIMS_MAX;
        let existing = self.members.get_mut(&slot);
        if may_check && existing.as_ref().is_none_or(|it| it.gives_way_to(&alive)) {
            let check = Check::new(slot, alive, existing.map(|it| &it.check));
            self.end(&mut shared.pings, slot);
            self.members
                .insert(slot, MemberClaim::start(ctx, shared, check));
        } else if let Some(existing) = existing.filter(|it| it.check.is_about(alive.addr)) {
            existing.check.on_duplicate(alive);
        } else {
            report_conflict(ctx, shared, slot, alive.addr);
        }
    }

    /// Handles a leave that is not this node's. Returns `false` if the name is not claimed, so that
    /// the leave needs no check.
    pub(super) fn on_leave(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        leave: &Accused,
    ) -> bool {
        let Some(listed) = ctx.table.entry(slot).map(|it| it.incarnation()) else {
            return false;
        };
        let Some(check) = self.check_mut(ctx, slot) else {
            return false;
        };
        if !check.keep_leave(leave.incarnation, listed) {
            return true;
        }
        match self.members.get_mut(&slot) {
            Some(claim) => {
                if claim.on_kept_leave(ctx, leave) {
                    let ruling = self.advance(ctx, shared, slot);
                    debug_assert!(ruling.is_none(), "the first step only pings");
                }
            }
            None => self.own_name.on_kept_leave(ctx, shared),
        }
        true
    }

    /// See [`OwnName::recheck_rival`].
    pub(super) fn recheck_rival(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) -> bool {
        self.own_name.recheck_rival(ctx, shared)
    }

    /// Takes the next step of a claim. Each step arms the timer again or ends the claim.
    pub(super) fn advance(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
    ) -> Option<Ruling> {
        if slot == ctx.table.me() {
            return self.own_name.advance(ctx, shared);
        }
        let claim = self.members.get_mut(&slot)?;
        // The slot may have been freed or reused since the claim arrived.
        let is_current = ctx
            .table
            .find(slot)
            .is_some_and(|it| *it.name() == claim.check.alive.node);
        if !is_current || claim.has_result() {
            self.end(&mut shared.pings, slot);
            return None;
        }
        claim.advance(ctx, shared)
    }

    /// Handles an ack from the holder's address.
    pub(super) fn on_holder_ack(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, slot: Slot) {
        if slot == ctx.table.me() {
            self.own_name.on_holder_ack(ctx, shared);
        } else if let Some(claim) = self.members.get_mut(&slot) {
            claim.on_holder_ack(ctx, shared);
        }
    }

    /// Records that the claimant itself answers at the holder's address.
    pub(super) fn on_same_agent(&mut self, ctx: &mut Ctx<'_>, slot: Slot) {
        if let Some(check) = self.check_mut(ctx, slot) {
            check.on_same_agent(ctx);
        }
    }

    /// Handles an ack from the claimant. Returns `true` if the holder already counts as silent, so
    /// that the caller can [`advance`](Self::advance) the claim without waiting for the timer.
    pub(super) fn on_claimant_ack(&mut self, slot: Slot) -> bool {
        self.members
            .get_mut(&slot)
            .is_some_and(MemberClaim::on_claimant_ack)
    }

    /// Ends a claim once the member is listed at the claimed address. Called for every alive
    /// message that this node accepts, including that of a [`Ruling::Move`].
    pub(super) fn on_accepted(
        &mut self,
        ctx: &mut Ctx<'_>,
        pings: &mut Pings,
        slot: Slot,
        addr: GossipAddr,
        incarnation: Incarnation,
    ) {
        if slot == ctx.table.me() {
            self.own_name.on_accepted(pings, addr);
        } else if let Some(claim) = self.members.get_mut(&slot)
            && claim.on_accepted(ctx, addr, incarnation)
        {
            self.end(pings, slot);
        }
    }

    /// Removes the claim to a member's name. Its timer may stay armed, and then finds nothing to do.
    fn end(&mut self, pings: &mut Pings, slot: Slot) {
        if let Some(mut claim) = self.members.remove(&slot) {
            claim.check.end_pings(pings);
        }
    }

    fn check_mut(&mut self, ctx: &Ctx<'_>, slot: Slot) -> Option<&mut Check> {
        if slot == ctx.table.me() {
            return self.own_name.check_mut();
        }
        self.members.get_mut(&slot).map(|claim| &mut claim.check)
    }

    fn checks(&self) -> impl Iterator<Item = &Check> {
        let of_members = self.members.values().map(|claim| &claim.check);
        of_members.chain(self.own_name.check())
    }

    /// Returns `true` if the alive message of a recent claim has the address `addr`.
    pub(super) fn is_claimant(&self, addr: GossipAddr) -> bool {
        self.checks().any(|check| check.is_about(addr))
    }

    /// Returns `true` if the agent at `addr` was the last to answer to this node's own name.
    pub(super) fn is_rival(&self, addr: GossipAddr) -> bool {
        self.own_name.is_rival(addr)
    }

    /// Returns the outstanding pings of all claims.
    pub(super) fn pings(&self) -> impl Iterator<Item = (SeqNo, PingPurpose)> {
        self.checks().flat_map(Check::pings)
    }

    /// Checks that every claim has an armed timer.
    pub(super) fn check(&self, timers: &Timers) -> Result<(), String> {
        for &Check { slot, .. } in self.checks() {
            if !timers.is_armed(Timer::Claim(slot)) {
                return Err(format!("the claim to the name in {slot:?} has no timer"));
            }
        }
        Ok(())
    }
}
