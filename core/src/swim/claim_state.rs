//! The state of one name claim, and the decisions that follow from it.
//!
//! `claim.rs` explains claims, and has the diagram of their states. It also carries the decisions
//! out, so that [`admission`] and [`next_step`] need neither the member table nor the time.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::base::types::{GossipAddr, Incarnation, SeqNo};
use crate::swim::pings::{PingPurpose, Pings};
use crate::wire::Alive;

/// Number of pings to the holder, spread evenly over one probe interval. There are several so that
/// packet loss rarely costs a running member its name.
pub(super) const HOLDER_PINGS: usize = 5;
/// Maximum number of pings to the claimant. It gets more than the holder, because ignoring a real
/// move costs more than accepting it late.
const CLAIMANT_PINGS: usize = 2 * HOLDER_PINGS;

/// The check of one claim, or its result.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Claim {
    /// The message whose address differs from the member table. For another member's name, it
    /// describes the claimant. For this node's own name, it describes the holder.
    pub(super) alive: Alive,
    /// Whether the claimant has answered since `Pinging` last began.
    pub(super) claimant_answered: bool,
    /// Whether the holder has answered at any time, and no leave has been attributed to it yet.
    pub(super) holder_answered: bool,
    pub(super) holder: Holder,
    /// Set once the member has moved: its last incarnation at the old address.
    ///
    /// HashiCorp's agents accept the new address only after a leave, so this node will gossip a
    /// leave on the member's behalf. It first waits for the member to announce a higher incarnation
    /// (`Claims::on_accepted`). If the claim expires before that, the task falls to the members
    /// that saw the higher incarnation in time, and to the moved member itself
    /// (`Ruling::TakeOwnName`).
    pub(super) moved_at: Option<Incarnation>,
    pub(super) leave: Option<KeptLeave>,
    /// How often a leaving holder has postponed the check.
    pub(super) postponed: u8,
    pub(super) state: State,
}

/// What the running check has found at the holder's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Holder {
    Silent,
    /// An agent of that name has answered. It may be the claimant, on a host with both addresses.
    Unidentified {
        attempts: usize,
    },
    /// The agent there advertises the claimant's address, so there is no other holder.
    IsClaimant,
}

/// The latest leave that has arrived during a claim.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct KeptLeave {
    pub(super) incarnation: Incarnation,
    /// Cleared once the leave was applied or disproved. It is still kept, to recognize its copies.
    pub(super) is_pending: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum State {
    /// The check is running, and has sent these pings so far.
    Pinging(Vec<SentPing>),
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
    /// This node has taken its own name over from a silent holder.
    TakenOver,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct SentPing {
    pub(super) seq: SeqNo,
    /// [`PingPurpose::Holder`], [`PingPurpose::Claimant`] or [`PingPurpose::Identity`].
    pub(super) purpose: PingPurpose,
}

impl Claim {
    pub(super) fn outstanding_pings(&self) -> &[SentPing] {
        if let State::Pinging(sent) = &self.state {
            sent
        } else {
            &[]
        }
    }

    pub(super) fn holder_pings(&self) -> usize {
        let is_to_holder = |sent: &&SentPing| matches!(sent.purpose, PingPurpose::Holder(_));
        self.outstanding_pings().iter().filter(is_to_holder).count()
    }

    pub(super) fn claimant_pings(&self) -> usize {
        let is_to_claimant = |sent: &&SentPing| matches!(sent.purpose, PingPurpose::Claimant(_));
        self.outstanding_pings()
            .iter()
            .filter(is_to_claimant)
            .count()
    }

    pub(super) fn pending_leave(&self) -> Option<Incarnation> {
        let leave = self.leave.filter(|leave| leave.is_pending)?;
        Some(leave.incarnation)
    }

    pub(super) const fn dismiss_leave(&mut self) {
        if let Some(leave) = &mut self.leave {
            leave.is_pending = false;
        }
    }

    /// Stops waiting for acks, so that a late ack cannot change the result.
    pub(super) fn end_pings(&self, pings: &mut Pings) {
        for sent in self.outstanding_pings() {
            pings.end(sent.seq);
        }
    }
}

/// A claim that has just arrived.
pub(super) struct Incoming {
    pub(super) addr: GossipAddr,
    pub(super) incarnation: Incarnation,
    /// Whether the settings and limits allow a check with pings.
    pub(super) may_check: bool,
}

/// What to do with an [`Incoming`] claim.
pub(super) enum Admission {
    /// Start a check, which replaces any earlier result.
    Check,
    /// The existing claim has the same address: keep the message with the higher incarnation.
    Duplicate,
    Ignore,
    /// Report a conflict without a check, as memberlist does.
    ReportConflict,
}

/// Decides what an incoming claim does, given the `existing` claim to the same name.
pub(super) fn admission(existing: Option<&Claim>, incoming: &Incoming) -> Admission {
    let Some(existing) = existing else {
        return if incoming.may_check {
            Admission::Check
        } else {
            Admission::ReportConflict
        };
    };
    let is_duplicate = existing.alive.addr.is_same(incoming.addr);
    let supersedes = match existing.state {
        // Ignore the claim, because messages with this node's old address are still circulating.
        // The address is not compared, which leaves a gap: a real rival at a third address is
        // reported only if its claim arrives again after this result has expired.
        State::TakenOver => return Admission::Ignore,
        // Check any new claim, because a member that has moved may move again.
        State::Moved => true,
        State::Pinging(_) | State::Postponed => existing.moved_at.is_some(),
        State::Vacated => false,
        // The holder has answered, but may since have ended. Then it has restarted at a third
        // address, or the claimant has taken the name over and raised its incarnation. So check
        // such a claim. The time that a check takes limits their rate.
        State::Conflict => !is_duplicate || incoming.incarnation > existing.alive.incarnation,
        // Check any other address at once. The unanswered claim may have been a replayed message,
        // which must not block a real move.
        State::Unanswered => !is_duplicate,
    };
    if supersedes && incoming.may_check {
        Admission::Check
    } else if is_duplicate {
        Admission::Duplicate
    } else {
        Admission::ReportConflict
    }
}

/// The member whose name is claimed, as the member table lists it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    ThisNode,
    /// Another member that is alive or suspect.
    Live,
    /// Another member that is dead, has left or was forgotten.
    Gone,
}

/// What to do when the timer of a claim fires.
pub(super) enum Step {
    PingHolder,
    PingBoth,
    PingClaimant,
    /// Asks the holder whether it is the claimant. `attempts` includes this one.
    Identify {
        attempts: usize,
    },
    ConfirmHolder,
    Restart,
    AttributeLeave,
    KeepMove,
    TakeOwnName,
    GiveUp,
    DeclareHolderDead,
    Move,
    ForgetResult,
}

pub(super) fn next_step(claim: &Claim, subject: Subject) -> Step {
    match claim.state {
        State::Pinging(_) => (),
        State::Vacated => return Step::Move,
        State::Postponed => return Step::Restart,
        State::Moved | State::Conflict | State::Unanswered | State::TakenOver => {
            return Step::ForgetResult;
        }
    }
    let has_moved = claim.moved_at.is_some();
    // The claimant needs no ping if it is this node, has already answered, or is now the holder.
    let claimant_exists = subject == Subject::ThisNode || claim.claimant_answered || has_moved;
    match claim.holder {
        Holder::Silent if claim.holder_pings() < HOLDER_PINGS => {
            return if claimant_exists {
                Step::PingHolder
            } else {
                Step::PingBoth
            };
        }
        Holder::Unidentified { attempts } if attempts >= HOLDER_PINGS => {
            return Step::ConfirmHolder;
        }
        Holder::Unidentified { attempts } => {
            return Step::Identify {
                attempts: attempts + 1,
            };
        }
        Holder::Silent | Holder::IsClaimant => (),
    }
    // From here on, no other agent holds the name.
    //
    // A holder that has never answered may have crashed long ago. The leave is then more likely the
    // claimant's, so it stays pending until after the move, unless there is no claimant.
    let is_claimant_silent = !claimant_exists && claim.claimant_pings() >= CLAIMANT_PINGS;
    if claim.pending_leave().is_some() && (claim.holder_answered || has_moved || is_claimant_silent)
    {
        return Step::AttributeLeave;
    }
    if has_moved {
        return Step::KeepMove;
    }
    if !claimant_exists {
        return if is_claimant_silent {
            Step::GiveUp
        } else {
            Step::PingClaimant
        };
    }
    match subject {
        Subject::ThisNode => Step::TakeOwnName,
        // Event handlers may have to remove the old address, so they get `member-failed` with the
        // old address before `member-join` with the new one.
        Subject::Live => Step::DeclareHolderDead,
        Subject::Gone => Step::Move,
    }
}
