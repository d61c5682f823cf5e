//! The handlers' side of `serf run`: a run that has reached the head of its queue.
//!
//! The core has no handler queue. It tells the daemon with an `Output::Run` when to queue, start or drop a
//! run, and gets a `Report` back. `serf/run/mod.rs` in the core describes the other side.
//!
//! | The core says | The handlers | They answer |
//! |---|---|---|
//! | `RunOffered` | queue the run | `RunReady` at its turn, or `RunEnded` if they decline it |
//! | `RunConfirmed` | start its scripts, one after another | `RunEnded` after the last, or the first that fails |
//! | `RunWithdrawn` | drop the run | nothing |
//!
//! From `RunReady` on, the run is an [`ActiveRun`], which collects the result of its scripts.

use std::time::Duration;

use villein_core::internal::limits::RUN_OUTPUT_BYTES_MAX;
use villein_core::run::{RunId, RunResult, RunStatus};
use villein_core::{Report, Time};

use crate::handlers::pipes::Tail;
use crate::handlers::process::Ended;
use crate::handlers::succession::Succession;

/// A run that waits for its confirmation, or whose scripts are running.
pub(super) struct ActiveRun {
    pub(super) id: RunId,
    /// The deadline for all its scripts. `None` until the core has confirmed the run.
    pub(super) until: Option<Time>,
    /// Set if the scripts are expected to restart the agent.
    pub(super) awaits_restart: bool,
    /// The result of the scripts so far.
    result: RunResult,
}

/// Returns the request that declines a run.
pub(crate) fn decline(id: RunId, status: RunStatus, reason: &str) -> Report {
    Report::RunEnded(id, Box::new(RunResult::new(status, reason)))
}

impl ActiveRun {
    pub(super) fn new(id: RunId) -> Self {
        Self {
            id,
            until: None,
            awaits_restart: false,
            result: RunResult::new(RunStatus::Ok, ""),
        }
    }

    pub(super) const fn is_confirmed(&self) -> bool {
        self.until.is_some()
    }

    /// Returns the time limit of the next script, given the `configured` one for all handlers.
    pub(super) fn limit(&self, now: Time, configured: Option<Duration>) -> Duration {
        let remaining = self.until.map_or(Duration::ZERO, |until| until.since(now));
        configured.map_or(remaining, |limit| limit.min(remaining))
    }

    /// Returns `true` until a script fails. No further script starts after that
    /// (`ActiveEvent::next_line`), so the first failure is the result of the run.
    pub(super) fn is_ok(&self) -> bool {
        self.result.status == RunStatus::Ok
    }

    pub(super) fn fail(&mut self, status: RunStatus, reason: impl Into<String>) {
        self.result.status = status;
        self.result.reason = reason.into();
        self.result.exit_code = None;
    }

    /// Adds the output and the result of a script. A hint about a failure is appended to the
    /// reason, as in `exit 127: the first line of './x.sh' ends in a carriage return`.
    pub(super) fn add(&mut self, now: Time, ended: &Ended) {
        let is_truncated = |tail: &Tail| tail.total > RUN_OUTPUT_BYTES_MAX as u64;
        self.result.stdout.extend(&ended.output.bytes);
        self.result.truncated |= is_truncated(&ended.output);
        if let Some(errors) = &ended.errors {
            self.result.stderr.extend(&errors.bytes);
            self.result.truncated |= is_truncated(errors);
        }
        if let Some(problem) = &ended.problem {
            let has_time_left = self.until.is_some_and(|until| now < until);
            if ended.is_timeout && has_time_left {
                self.fail(RunStatus::Timeout, "ended by event_handler_timeout");
            } else if ended.is_timeout {
                // The run's own deadline has passed. The status alone says so; the reason stays
                // empty.
                self.fail(RunStatus::Timeout, "");
            } else if let Some(code) = ended.code {
                self.fail(RunStatus::Failed, format!("exit {code}"));
            } else {
                self.fail(RunStatus::Failed, problem);
            }
        }
        if let Some(hint) = &ended.hint {
            self.result.reason.extend([": ", hint]);
        }
        self.result.exit_code = ended.code;
    }

    /// Returns the request that reports the result to the core. Also records it in `succession`,
    /// the state that is saved for the next agent process, in case this one stops before the result
    /// reaches the member that asked for the run.
    pub(super) fn end(self, succession: &mut Succession) -> Report {
        succession.on_run_end(self.id, &self.result);
        Report::RunEnded(self.id, Box::new(self.result))
    }
}
