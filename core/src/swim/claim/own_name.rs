//! Claims to this node's own name: other members list it at another address.
//!
//! This node may have moved from there, or another agent may have its name. That address is the
//! holder, and this node is the claimant. Such a claim is not gossiped.
//!
//! ```text
//! Pinging --+-- the holder answers, and is leaving ----> Postponed ----> Pinging
//!           +-- the holder answers, and stays -------------------------> Conflict
//!           +-- the holder is silent, or is this node -----------------> TakenOver
//! ```
//!
//! A second silent address leads to `Conflict` too, and a leave leads from there back to `Pinging`.
//!
//! After a conflict, this node asks the members for a vote (`serf/query/conflict.rs`). If it loses, it
//! pings the holder once more ([`OwnName::recheck_rival`]), and exits only if the holder still answers
//! and is not leaving.
//!
//! Invariants:
//! - A process takes its own name over from only one silent address. While the result `TakenOver` is
//!   kept, it ignores all claims to its name. After that, a second silent address is a conflict.
//! - The addresses that this process has itself left are exempt from that limit, and from
//!   `ask_first`. They cause a conflict only if another agent answers there.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Ruling;
use super::check::{Check, Holder, Progress, ping_interval};
use super::report::report_conflict;
use crate::base::types::GossipAddr;
use crate::state::ctx::Ctx;
use crate::swim::pings::{PingPurpose, Pings};
use crate::swim::shared::{Shared, SwimEvent};
use crate::wire::Alive;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct OwnName {
    claim: Option<(State, Check)>,
    /// The address from which this node took its own name over.
    own_old_addr: Option<GossipAddr>,
    /// The addresses of this member before the moves of this process, latest first.
    left_addrs: Vec<GossipAddr>,
    /// The agent of the latest conflict about this node's own name, if it has answered a ping.
    rival: Option<Alive>,
    /// Whether the running check of this node's own name is a [`Self::recheck_rival`].
    is_rechecking: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum State {
    Pinging,
    /// A holder that is leaving has answered. The timer starts the check again.
    Postponed,
    /// The conflict was reported.
    Conflict,
    /// This node has taken its name over from a silent holder.
    TakenOver,
}

impl OwnName {
    /// Continues after this process has moved away from the address `from`.
    #[cfg(feature = "record")]
    pub(super) fn inherit(&mut self, old: &Self, from: GossipAddr) {
        let Self {
            own_old_addr,
            left_addrs,
            // The pings of this check are lost. The next alive message starts it again.
            claim: _,
            rival: _,
            is_rechecking: _,
        } = old;
        let earlier = own_old_addr.iter().chain(left_addrs);
        self.left_addrs = Vec::from([from]);
        self.left_addrs
            .extend(earlier.filter(|it| !it.is_same(from)));
        self.left_addrs
            .truncate(crate::base::limits::LEFT_ADDRESSES_MAX);
    }

    fn has_left(&self, addr: GossipAddr) -> bool {
        self.left_addrs.iter().any(|it| it.is_same(addr))
    }

    pub(super) fn check(&self) -> Option<&Check> {
        self.claim.as_ref().map(|(_, check)| check)
    }

    pub(super) fn check_mut(&mut self) -> Option<&mut Check> {
        self.claim.as_mut().map(|(_, check)| check)
    }

    pub(super) fn is_rival(&self, addr: GossipAddr) -> bool {
        self.rival.as_ref().is_some_and(|it| it.addr.is_same(addr))
    }

    pub(super) fn on_claim(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, alive: Alive) {
        let may_check = ctx.config.swim.lifeguard.ask_first || self.has_left(alive.addr);
        match &mut self.claim {
            // Messages with this node's old address are still circulating. The address is not compared,
            // which leaves a gap: a real rival at a third address is reported only if its claim
            // arrives again after this result has expired.
            Some((State::TakenOver, _)) => (),
            None if may_check => self.start(ctx, shared, alive),
            Some((State::Conflict, check)) if may_check && check.is_outdated_by(&alive) => {
                self.start(ctx, shared, alive)
            }
            Some((_, check)) if check.is_about(alive.addr) => check.on_duplicate(alive),
            // That address may be this host's too. It is checked when its claim arrives again.
            Some(_) if may_check => (),
            Some(_) | None => self.report_unconfirmed(ctx, shared, alive.addr),
        }
    }

    /// Checks a rival again that may just have left.
    pub(super) fn on_kept_leave(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) {
        if let Some((State::Conflict, _)) = self.claim {
            self.restart(ctx, shared);
        }
    }

    /// Pings the rival for this node's own name again, because it may have ended during the vote.
    /// [`SwimEvent::RivalAnswered`] follows if it has not. Returns `false` if the conflict was
    /// reported without a check, so that silence would prove nothing.
    pub(super) fn recheck_rival(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) -> bool {
        let Some(rival) = self.rival.clone() else {
            return false;
        };
        self.start(ctx, shared, rival);
        self.is_rechecking = true;
        true
    }

    /// Returns `true` if this node may take its name over from a silent holder, and counts that.
    fn may_take_name_from(&mut self, addr: GossipAddr) -> bool {
        if core::mem::take(&mut self.is_rechecking) {
            self.own_old_addr = Some(addr);
        }
        // After this node has taken its name over, members that were cut off may still report its
        // old address. Any other address means that another agent has this name.
        self.has_left(addr) || self.own_old_addr.get_or_insert(addr).is_same(addr)
    }

    /// Starts a new claim, which replaces any other.
    fn start(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, alive: Alive) {
        let check = Check::new(ctx.table.me(), alive, self.check());
        self.end(&mut shared.pings);
        self.claim = Some((State::Pinging, check));
        self.restart(ctx, shared);
    }

    /// Enters `Pinging`, and sends the first ping.
    fn restart(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) {
        if let Some((state, check)) = &mut self.claim {
            *state = State::Pinging;
            check.holder = Holder::Silent;
        }
        let ruling = self.continue_check(ctx, shared);
        debug_assert!(ruling.is_none(), "the first step only pings");
    }

    /// Handles the timer of the claim.
    pub(super) fn advance(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) -> Option<Ruling> {
        let (state, _) = self.claim.as_ref()?;
        match state {
            State::Pinging => return self.continue_check(ctx, shared),
            State::Postponed => self.restart(ctx, shared),
            State::Conflict | State::TakenOver => self.end(&mut shared.pings),
        }
        None
    }

    fn continue_check(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) -> Option<Ruling> {
        let check = self.check_mut()?;
        let (slot, holder) = (check.slot, check.alive.addr);
        match check.proceed() {
            Progress::PingHolder => {
                check.continue_in(ctx, ping_interval(ctx));
                check.ping(ctx, shared, holder, PingPurpose::Holder(slot));
            }
            Progress::Identify => {
                // This node has not received its own ping, so a real conflict is likely, and urgent.
                check.continue_in(ctx, ping_interval(ctx) / 2);
                let own_addr = ctx.table.find(slot)?.identity.addr;
                check.ping(ctx, shared, holder, PingPurpose::Identity(slot, own_addr));
            }
            Progress::HolderAnswers => {
                if !self.postpone_for_leave(ctx, shared) {
                    self.confirm_rival(ctx, shared);
                }
            }
            // The leave was the holder's, which is gone now.
            Progress::NoOtherHolder if check.holder_answered && check.pending_leave().is_some() => {
                check.dismiss_leave();
                check.holder_answered = false;
                check.continue_in(ctx, Duration::ZERO);
            }
            Progress::NoOtherHolder => return self.take_over(ctx, shared),
        }
        None
    }

    /// Takes the name over, unless too many silent addresses suggest a conflict.
    fn take_over(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) -> Option<Ruling> {
        let check = self.check()?;
        let old = check.alive.clone();
        if check.holder != Holder::IsClaimant && !self.may_take_name_from(old.addr) {
            self.finish(ctx, shared, State::Conflict);
            self.report_unconfirmed(ctx, shared, old.addr);
            return None;
        }
        self.is_rechecking = false;
        self.finish(ctx, shared, State::TakenOver);
        Some(Ruling::TakeOwnName(old))
    }

    pub(super) fn on_holder_ack(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) {
        let is_first = self.check_mut().is_some_and(Check::on_holder_ack);
        if !is_first || self.postpone_for_leave(ctx, shared) {
            return;
        }
        if self.is_rechecking {
            // The check before the vote has already told the rival from this node.
            self.confirm_rival(ctx, shared);
        } else if let Some(check) = self.check() {
            check.continue_in(ctx, Duration::ZERO);
        }
    }

    fn postpone_for_leave(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) -> bool {
        // The member table has this node under that name, and so says nothing about the holder.
        let is_listed_as_leaving = false;
        if let Some((state, check)) = &mut self.claim
            && check.postpone_for_leave(ctx, &mut shared.pings, is_listed_as_leaving)
        {
            *state = State::Postponed;
            return true;
        }
        false
    }

    /// Ends the check with a conflict, because another agent has answered.
    fn confirm_rival(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) {
        let Some(rival) = self.check().map(|check| check.alive.clone()) else {
            return;
        };
        self.finish(ctx, shared, State::Conflict);
        if core::mem::take(&mut self.is_rechecking) {
            shared.events.push(SwimEvent::RivalAnswered);
        } else {
            report_conflict(ctx, shared, ctx.table.me(), rival.addr);
        }
        self.rival = Some(rival);
    }

    /// Reports a conflict with an address that has not just answered a ping.
    fn report_unconfirmed(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, addr: GossipAddr) {
        self.rival.take_if(|rival| !rival.addr.is_same(addr));
        report_conflict(ctx, shared, ctx.table.me(), addr);
    }

    /// Handles this node's own alive message. That refutes the leave of a rival, but does not make
    /// the rival stay, so a kept leave remains.
    pub(super) fn on_accepted(&mut self, pings: &mut Pings, addr: GossipAddr) {
        if self.check().is_some_and(|check| check.is_about(addr)) {
            self.end(pings);
        }
    }

    fn finish(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, result: State) {
        if let Some((state, check)) = &mut self.claim {
            check.finish(ctx, &mut shared.pings);
            *state = result;
        }
    }

    fn end(&mut self, pings: &mut Pings) {
        if let Some((_, mut check)) = self.claim.take() {
            check.end_pings(pings);
        }
    }
}
