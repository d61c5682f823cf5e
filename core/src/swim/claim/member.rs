//! The claim to the name of another member.
//!
//! ```text
//! Pinging --+-- the holder answers, and
//!           |     +-- is leaving ------------------------> Postponed -----> Pinging
//!           |     +-- stays ----------------------------------------------> Conflict
//!           |
//!           +-- the holder is silent or is the claimant, and
//!                 +-- the claimant is silent too -------------------------> Unanswered
//!                 +-- the claimant has answered, and the member is
//!                       +-- live ------------------------> Vacated -------> Moved
//!                       +-- already gone ---------------------------------> Moved
//! ```
//!
//! The states on the right are results. A leave leads back to `Pinging`. After a move, that check pings
//! only the new address, and ends in `Moved` again. A claim ends early when the member is accepted at
//! the claimed address ([`MemberClaim::on_accepted`]).
//!
//! Invariant: the name moves only to an address that has answered.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Ruling;
use super::check::{Check, HOLDER_PINGS, Holder, Progress, ping_interval};
use super::report::{report_conflict, report_unreachable};
use crate::api::event::Status;
use crate::api::log::Log;
use crate::base::types::{GossipAddr, Incarnation, Slot};
use crate::state::ctx::Ctx;
use crate::state::members::Member;
use crate::state::queues::{BroadcastKey, BroadcastKind};
use crate::swim::pings::PingPurpose;
use crate::swim::shared::Shared;
use crate::wire::{Accused, Alive, Encoding, Message, SwimState};

/// Maximum number of pings to the claimant. It gets more than the holder, because ignoring a real
/// move costs more than accepting it late.
const CLAIMANT_PINGS: usize = 2 * HOLDER_PINGS;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct MemberClaim {
    pub(super) check: Check,
    state: State,
    /// Whether the claimant has answered since `Pinging` last began.
    claimant_answered: bool,
    /// Set once the member has moved: its last incarnation at the old address.
    ///
    /// HashiCorp's agents accept the new address only after a leave, so this node will gossip a
    /// leave on the member's behalf. It first waits for the member to announce a higher incarnation
    /// (`Claims::on_accepted`). If the claim expires before that, the task falls to the members
    /// that saw the higher incarnation in time, and to the moved member itself
    /// (`Ruling::TakeOwnName`).
    moved_at: Option<Incarnation>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum State {
    Pinging,
    /// The holder was declared dead. The timer is due at once, and accepts the claimant.
    Vacated,
    /// A holder that is leaving has answered. The timer starts the check again.
    Postponed,
    /// The member has moved.
    Moved,
    /// The holder has answered, and the conflict was reported.
    Conflict,
    /// Neither address has answered.
    Unanswered,
}

impl MemberClaim {
    /// Gossips a new claim, and sends its first pings.
    pub(super) fn start(ctx: &mut Ctx<'_>, shared: &mut Shared, check: Check) -> Self {
        // Every member runs its own check. Waiting for the result would add a probe interval per hop.
        let message = Message::Alive(check.alive.clone());
        ctx.broadcast_alongside(claim_key(check.slot), &message, None);
        let mut claim = Self {
            check,
            state: State::Pinging,
            claimant_answered: false,
            moved_at: None,
        };
        let ruling = claim.advance(ctx, shared);
        debug_assert!(ruling.is_none(), "the first step only pings");
        claim
    }

    pub(super) const fn has_result(&self) -> bool {
        matches!(
            self.state,
            State::Moved | State::Conflict | State::Unanswered
        )
    }

    /// Returns `true` if another claim to the same name should be checked in its place.
    pub(super) fn gives_way_to(&self, alive: &Alive) -> bool {
        match self.state {
            // A member that has moved may move again.
            State::Moved => true,
            State::Pinging | State::Postponed => self.moved_at.is_some(),
            State::Vacated => false,
            State::Conflict => self.check.is_outdated_by(alive),
            // The unanswered claim may have been a replayed message, which must not block a real move.
            State::Unanswered => !self.check.is_about(alive.addr),
        }
    }

    /// Handles a leave that the check has kept. Returns `true` if that reopens the claim, which the
    /// caller must then advance.
    pub(super) fn on_kept_leave(&mut self, ctx: &mut Ctx<'_>, leave: &Accused) -> bool {
        // As with the claim itself, every member runs its own check, so gossip the leave at once.
        let slot = self.check.slot;
        let kind = BroadcastKind::suspicion(Some(slot));
        ctx.broadcast_alongside(
            BroadcastKey { slot, kind },
            &Message::Dead(leave.clone()),
            None,
        );
        let had_result = self.has_result();
        if had_result {
            self.reopen();
        }
        had_result
    }

    const fn reopen(&mut self) {
        self.claimant_answered = false;
        self.check.holder = Holder::Silent;
        self.state = State::Pinging;
    }

    /// Takes the next step, and arms the timer for the one after it.
    pub(super) fn advance(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) -> Option<Ruling> {
        match self.state {
            State::Pinging => self.continue_check(ctx, shared),
            State::Postponed => {
                self.reopen();
                self.continue_check(ctx, shared)
            }
            State::Vacated => self.move_name(ctx, shared),
            State::Moved | State::Conflict | State::Unanswered => None,
        }
    }

    fn continue_check(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) -> Option<Ruling> {
        let slot = self.check.slot;
        let member = ctx.table.find(slot)?;
        let (holder, claimant) = (member.identity.addr, self.check.alive.addr);
        let holder_ping = match self.check.proceed() {
            Progress::PingHolder => Some(PingPurpose::Holder(slot)),
            Progress::Identify => {
                // HashiCorp's agents log a ping for another name, so spare them that for stale claims.
                let is_worth_asking =
                    self.claimant_exists() || member.may_be_villein(ctx.config.wire);
                is_worth_asking.then_some(PingPurpose::Identity(slot, claimant))
            }
            Progress::HolderAnswers => {
                if !self.postpone_for_leave(ctx, shared) {
                    self.finish(ctx, shared, State::Conflict);
                    report_conflict(ctx, shared, slot, claimant);
                }
                return None;
            }
            Progress::NoOtherHolder => {
                if let Some(left) = self.leave_of_holder() {
                    return self.attribute_leave(ctx, left);
                }
                if self.claimant_exists() || self.is_claimant_silent() {
                    return self.conclude(ctx, shared);
                }
                None
            }
        };
        self.check.continue_in(ctx, ping_interval(ctx));
        if let Some(purpose) = holder_ping {
            self.check.ping(ctx, shared, holder, purpose);
        }
        if !self.claimant_exists() {
            self.check
                .ping(ctx, shared, claimant, PingPurpose::Claimant(slot));
        }
        None
    }

    /// Returns `true` if the claimant needs no ping, because it has answered or is now the holder.
    const fn claimant_exists(&self) -> bool {
        self.claimant_answered || self.moved_at.is_some()
    }

    fn claimant_pings(&self) -> usize {
        self.check.count(PingPurpose::Claimant(self.check.slot))
    }

    fn is_claimant_silent(&self) -> bool {
        !self.claimant_exists() && self.claimant_pings() >= CLAIMANT_PINGS
    }

    /// Returns the kept leave if it belongs to the holder, which is silent now.
    ///
    /// A holder that has never answered may have crashed long ago. The leave is then more likely the
    /// claimant's, so it stays pending until after the move, unless there is no claimant.
    fn leave_of_holder(&self) -> Option<Incarnation> {
        let is_holders =
            self.check.holder_answered || self.moved_at.is_some() || self.is_claimant_silent();
        self.check.pending_leave().filter(|_| is_holders)
    }

    fn attribute_leave(&mut self, ctx: &mut Ctx<'_>, left: Incarnation) -> Option<Ruling> {
        // The claimant may be leaving too, and its leave looks like a copy of the holder's or has
        // replaced it. So check it again after the move. A claimant that stays cancels it with a
        // higher incarnation.
        let may_be_claimants = self.claimant_answered
            && self.moved_at.is_none()
            && left >= self.check.alive.incarnation;
        if !may_be_claimants {
            self.check.dismiss_leave();
        }
        self.check.holder_answered = false;
        self.check.continue_in(ctx, Duration::ZERO);
        let member = ctx.table.find(self.check.slot).filter(|it| it.is_live())?;
        Some(Ruling::Leave(Accused {
            incarnation: member.incarnation().max(left),
            ..member.accused_by(member.name())
        }))
    }

    /// Ends a check that has found no other holder.
    fn conclude(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) -> Option<Ruling> {
        let member = ctx.table.find(self.check.slot)?;
        let holder = member.identity.addr;
        if self.moved_at.is_some() {
            self.finish(ctx, shared, State::Moved);
            return None;
        }
        if !self.claimant_answered {
            if self.check.holder == Holder::IsClaimant {
                report_unreachable(ctx, &self.check.alive, holder);
            }
            self.finish(ctx, shared, State::Unanswered);
            return None;
        }
        if !member.is_live() {
            return self.move_name(ctx, shared);
        }
        // Event handlers may have to remove the old address, so they get `member-failed` with the
        // old address before `member-join` with the new one.
        let accused = member.accused_by(&ctx.config.name);
        ctx.log(Log::NameMoved(accused.node.clone(), holder));
        self.check.continue_in(ctx, Duration::ZERO);
        self.check.end_pings(&mut shared.pings);
        self.state = State::Vacated;
        Some(Ruling::DeclareDead(accused))
    }

    fn move_name(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) -> Option<Ruling> {
        self.moved_at = Some(ctx.table.find(self.check.slot)?.incarnation());
        if self.check.pending_leave().is_some() {
            self.check.postpone(ctx, &mut shared.pings);
            self.state = State::Postponed;
        } else {
            self.finish(ctx, shared, State::Moved);
        }
        Some(Ruling::Move(self.check.alive.clone()))
    }

    pub(super) fn on_holder_ack(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) {
        let is_first = self.check.on_holder_ack();
        if !is_first || self.postpone_for_leave(ctx, shared) {
            return;
        }
        if self.moved_at.is_some() {
            self.finish(ctx, shared, State::Moved);
        } else {
            self.check.continue_in(ctx, Duration::ZERO);
        }
    }

    /// Records an ack from the claimant. Returns `true` if the holder already counts as silent.
    pub(super) fn on_claimant_ack(&mut self) -> bool {
        self.claimant_answered = true;
        // Both addresses are pinged together `HOLDER_PINGS` times. Then the holder's last ping
        // times out, and further pings go to the claimant alone. So a higher count shows that the
        // wait for the holder is over.
        self.check.holder == Holder::Silent && self.claimant_pings() > HOLDER_PINGS
    }

    fn postpone_for_leave(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) -> bool {
        let is_leaving = ctx
            .table
            .find(self.check.slot)
            .is_some_and(has_announced_leave);
        let is_postponed = self
            .check
            .postpone_for_leave(ctx, &mut shared.pings, is_leaving);
        if is_postponed {
            self.state = State::Postponed;
        }
        is_postponed
    }

    /// Handles an accepted alive message about the member. Returns `true` if the claim is over.
    pub(super) fn on_accepted(
        &mut self,
        ctx: &mut Ctx<'_>,
        addr: GossipAddr,
        incarnation: Incarnation,
    ) -> bool {
        if self
            .check
            .pending_leave()
            .is_some_and(|left| incarnation > left)
        {
            self.check.dismiss_leave();
        }
        if !self.check.is_about(addr) {
            return false;
        }
        let Some(old_incarnation) = self.moved_at else {
            // Another rule, such as `dead_reclaim`, has accepted the claimant. The check reads the
            // holder's address from the member table, which now has the claimant's address. So end
            // the check.
            return true;
        };
        // HashiCorp's agents need a leave for the old address (`announce_leave`). But a leave
        // contains no address, so it would also remove the moved member unless that member has a
        // higher incarnation. The claim stays `Moved` to wait for the higher incarnation, which the
        // member announces when it takes its own name over.
        let is_over = incarnation > old_incarnation && self.check.pending_leave().is_none();
        if is_over {
            announce_leave(ctx, self.check.slot, old_incarnation);
        }
        is_over
    }

    fn finish(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, result: State) {
        self.check.finish(ctx, &mut shared.pings);
        self.state = result;
    }
}

/// Returns `true` if the member's leave intent or its own dead message has been applied.
fn has_announced_leave(member: &Member) -> bool {
    member.status == Status::Leaving || member.state() == Some(SwimState::Left)
}

/// Gossips a leave on behalf of a moved member, with its last `incarnation` at the old address.
///
/// HashiCorp's agents accept a new address only after a leave. Every member that sees the move
/// announces the leave, because the gossip of the moved member alone does not reach them all.
pub(in crate::swim) fn announce_leave(ctx: &mut Ctx<'_>, slot: Slot, incarnation: Incarnation) {
    // Only members that check no claims need the leave. If the native encoding is active, none of
    // HashiCorp's agents is live.
    if (ctx.active_encoding() == Encoding::Memberlist || !ctx.config.swim.lifeguard.ask_first)
        && let Some(member) = ctx.table.entry(slot)
    {
        let leave = Accused {
            incarnation,
            ..member.accused_by(member.name())
        };
        ctx.broadcast_alongside(claim_key(slot), &Message::Dead(leave), None);
    }
}

/// Returns the broadcast key for a claim and for the leave that follows it. The key differs from
/// that of the member's state, so that these messages do not replace the state in the queue.
const fn claim_key(slot: Slot) -> BroadcastKey {
    BroadcastKey {
        slot,
        kind: BroadcastKind::CLAIM,
    }
}
