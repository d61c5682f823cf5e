//! Decides before each poll whether the asker keeps waiting for a member.
//!
//! Before the start, giving up is safe: the member is `unreachable`, and never gets a confirmation.
//! So the asker gives up after a short silence ([`super::patience`]), or at the deadline.
//!
//! After the start, giving up loses the result and leaves the member `unknown`. So the asker waits
//! longer for a silent member:
//! - Without a batch size, it waits for [`limits::RUN_SILENCE_MAX`].
//! - With a batch size, it waits for as long as the handler may be running.
//! - If it expects a restart, the time limit of the restart replaces `RUN_SILENCE_MAX`.
//!
//! Once the result has arrived, giving up on the fetch loses only the output.
//!
//! If TCP is blocked, the attempts to transfer a payload or an output add about 5 s to a run. They add
//! more for dozens of members, and up to 30 s if round trips take 250 ms or more.
//!
//! Silence alone does not show that a restarted member is down, because the asker may be the one
//! that is cut off ([`Outage`]). The same process id proves later that the member has stayed up.

use alloc::string::{String, ToString};
use core::time::Duration;

use super::restart::Restart;
use super::target::Phase;
use crate::api::phrases::NotAlive;
use crate::api::run::{Run, RunResult, RunStatus};
use crate::base::limits;
use crate::base::time::Time;

pub(super) const NO_PAYLOAD: &str = "the payload could not be sent over TCP";
pub(super) const NO_CONNECTION: &str = "it could not be reached over TCP";
pub(super) const NO_OUTPUT: &str = "it could not be fetched over TCP";
const NO_CONTACT: &str = "contact was lost";
const CUT_OFF: &str = "the asking agent was cut off";
const NO_PLAIN_ANSWER: &str = "no answer to a plain query (HashiCorp's Serf): it has no handler, or that failed, \
                               was slow, or printed nothing or too much";
pub(super) const NO_RESTART_SUPPORT: &str =
    "its agent (HashiCorp's Serf) does not support -wait-for-restart";

/// The state of the wait for one member. Most fields are copies from its
/// [`Target`](super::target::Target).
pub(super) struct Wait<'a> {
    pub(super) run: &'a Run,
    pub(super) now: Time,
    pub(super) deadline: Time,
    pub(super) silence: Duration,
    pub(super) patience: Duration,
    pub(super) absence: Option<NotAlive>,
    pub(super) is_in_transfer: bool,
    pub(super) transfers: u8,
    pub(super) blocker: Option<&'a str>,
    pub(super) restart: Option<&'a Restart>,
    /// Set if the member's host refuses connections, or its agent has stopped and not returned.
    pub(super) has_exited: bool,
    pub(super) outage: Outage,
}

/// Whether the asker itself is cut off from the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    None,
    /// Nobody answers, but the run may have taken all other members down.
    Possible,
    Ongoing,
    /// It ended so recently that a member may not have been heard, or listed as alive, since.
    JustEnded,
}

pub(super) enum Decision {
    KeepWaiting,
    /// Keep waiting, as if the member had just answered.
    ResetSilence,
    /// Keep the result of the handlers, but give up on their output for this reason.
    LoseOutput(&'static str),
    Finish(RunResult),
}

impl Wait<'_> {
    pub(super) fn decide(&self, phase: &Phase) -> Decision {
        match phase {
            Phase::Offered => self.while_offered(),
            Phase::Queued | Phase::Identifying(_) if self.is_silent() => self.no_answer(),
            Phase::Queued if self.is_late() => unreachable(still_queued(self.blocker)),
            Phase::Queued | Phase::Identifying(_) => Decision::KeepWaiting,
            Phase::Legacy => self.while_legacy(),
            Phase::Queried(_) => self.while_queried(),
            Phase::Confirmed(_) => self.while_confirmed(),
            Phase::Fetching(..) if self.is_transfer_late() => Decision::LoseOutput(NO_OUTPUT),
            Phase::Fetching(..) if self.has_lost_contact() => Decision::LoseOutput(NO_CONTACT),
            Phase::Fetching(..) => Decision::KeepWaiting,
            Phase::Restarting => self.while_restarting(),
        }
    }

    fn while_offered(&self) -> Decision {
        let needs_payload = self.is_in_transfer || self.transfers > 0;
        if self.is_silent() || (self.is_late() && !needs_payload) {
            self.no_answer()
        } else if self.is_transfer_late() {
            unreachable(NO_PAYLOAD)
        } else {
            Decision::KeepWaiting
        }
    }

    fn while_legacy(&self) -> Decision {
        if self.is_transfer_late() {
            unreachable("no connection before the timeout")
        } else if let Some(absence) = self.absence {
            unreachable(absence.to_string())
        } else {
            Decision::KeepWaiting
        }
    }

    fn while_queried(&self) -> Decision {
        if self.is_late() {
            unknown(NO_PLAIN_ANSWER)
        } else if self.absence.is_none() {
            // A legacy agent cannot be polled. While it is listed as alive, act as if it answered.
            Decision::ResetSilence
        } else if self.has_lost_contact() && self.run.batch.is_none() {
            unknown(NO_CONTACT)
        } else {
            Decision::KeepWaiting
        }
    }

    fn while_confirmed(&self) -> Decision {
        // Keep waiting for a member that still answers. Its deadline is checked in
        // `Target::on_message`, each time the member reports `Running`.
        if !self.is_silent() {
            return Decision::KeepWaiting;
        }
        let has_batch = self.run.batch.is_some();
        let may_still_run = self.now < self.deadline + limits::HANDLER_KILL_DELAY;
        let has_left_to_restart = self.restart.is_some() && self.has_left();
        // In a run with a batch size, keep waiting while the handler may be running. Giving up
        // would not let the next member start sooner, because this member's place would stay held.
        if has_batch && may_still_run && !has_left_to_restart {
            return Decision::KeepWaiting;
        }
        match self.restart.zip(self.run.wait_for_restart) {
            // The silence may be the restart itself, so the time limit of the restart applies.
            Some((restart, wait)) if self.silence >= wait => {
                self.stayed_down(restart, self.silence.saturating_sub(wait))
            }
            None if has_batch || self.has_lost_contact() => unknown(NO_CONTACT),
            Some(_) | None => Decision::KeepWaiting,
        }
    }

    fn while_restarting(&self) -> Decision {
        let Some(restart) = self.restart else {
            return Decision::KeepWaiting;
        };
        // A firewall that cuts this node off may refuse its connections too.
        let is_gone = self.has_left() || (self.has_exited && self.outage == Outage::None);
        if restart.is_pausing() && is_gone {
            return Decision::Finish(restart.stayed_down());
        }
        if !self.is_late() {
            Decision::KeepWaiting
        } else if self.is_silent() || self.absence.is_some() {
            self.stayed_down(restart, self.now.since(self.deadline))
        } else if restart.has_returned() {
            // `Restart::on_answer` decides about a member that answers.
            Decision::KeepWaiting
        } else {
            Decision::Finish(restart.stayed_up())
        }
    }

    /// Decides about a member that seems down, `overdue` after the time limit of its restart.
    fn stayed_down(&self, restart: &Restart, overdue: Duration) -> Decision {
        Decision::Finish(match self.outage {
            Outage::JustEnded if overdue < limits::RUN_SILENCE_MAX => return Decision::KeepWaiting,
            Outage::JustEnded | Outage::Ongoing => restart.result(RunStatus::Unknown, CUT_OFF),
            // A member that is down would be listed as failed by now, so only our datagrams are lost.
            _ if self.absence.is_none() && self.has_lost_contact() => {
                restart.result(RunStatus::Unknown, NO_CONTACT)
            }
            Outage::None | Outage::Possible => restart.stayed_down(),
        })
    }

    fn is_late(&self) -> bool {
        self.now >= self.deadline
    }

    /// Returns `true` if the deadline has passed and a transfer has been retried. The first attempt
    /// is exempt from the deadline, because it may still be waiting in this node's own queue.
    fn is_transfer_late(&self) -> bool {
        self.is_late() && self.transfers > 1
    }

    fn is_silent(&self) -> bool {
        self.silence >= self.patience
    }

    fn has_lost_contact(&self) -> bool {
        // Check both limits, because `patience` exceeds `RUN_SILENCE_MAX` if the probe interval is
        // long.
        self.is_silent() && self.silence >= limits::RUN_SILENCE_MAX
    }

    fn has_left(&self) -> bool {
        self.absence == Some(NotAlive::Left)
    }

    fn no_answer(&self) -> Decision {
        match self.absence {
            _ if self.outage == Outage::Ongoing => unreachable(CUT_OFF),
            Some(absence) => unreachable(absence.to_string()),
            None => unreachable("no answer"),
        }
    }
}

fn unreachable(reason: impl Into<String>) -> Decision {
    Decision::Finish(RunResult::new(RunStatus::Unreachable, reason))
}

fn unknown(reason: &str) -> Decision {
    Decision::Finish(RunResult::new(RunStatus::Unknown, reason))
}

fn still_queued(blocker: Option<&str>) -> String {
    let behind = blocker.map(|handler| alloc::format!(", behind '{handler:.160}'"));
    alloc::format!(
        "still waiting for other handlers at the timeout{}",
        behind.unwrap_or_default()
    )
}
