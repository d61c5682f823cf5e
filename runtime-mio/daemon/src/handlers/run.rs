//! The state of a run that has reached the head of the handlers' queue.

use std::time::Duration;

use villein_core::limits::RUN_OUTPUT_BYTES_MAX;
use villein_core::{Request, RunId, RunResult, RunStatus, Time};

use crate::handlers::process::Ended;
use crate::handlers::succession::Succession;

/// A run that waits for its confirmation, or whose scripts are running.
pub(super) struct ActiveRun {
    pub(super) id: RunId,
    /// The time by which its scripts must have ended. `None` until it is confirmed.
    pub(super) until: Option<Time>,
    /// The result of the scripts so far.
    result: RunResult,
}

/// Returns the request that declines a run.
pub(crate) fn decline(id: RunId, status: RunStatus, reason: &str) -> Request {
    Request::RunEnded(id, Box::new(RunResult::new(status, reason)))
}

impl ActiveRun {
    pub(super) fn new(id: RunId) -> Self {
        Self {
            id,
            until: None,
            result: RunResult::new(RunStatus::Ok, ""),
        }
    }

    /// Returns the time limit of the next script, given the `configured` one for all handlers.
    pub(super) fn limit(&self, now: Time, configured: Option<Duration>) -> Duration {
        let remaining = self.until.map_or(Duration::ZERO, |until| until.since(now));
        configured.map_or(remaining, |limit| limit.min(remaining))
    }

    /// Returns `true` until a script fails. The first failure decides.
    pub(super) fn goes_on(&self) -> bool {
        self.result.status == RunStatus::Ok
    }

    pub(super) fn fail(&mut self, status: RunStatus, reason: impl Into<String>) {
        (self.result.status, self.result.reason) = (status, reason.into());
        self.result.exit_code = None;
    }

    /// Adds the result of a script.
    pub(super) fn add(&mut self, now: Time, ended: &Ended) {
        let outputs = [
            (&mut self.result.stdout, Some(&ended.output)),
            (&mut self.result.stderr, ended.errors.as_ref()),
        ];
        for (all, tail) in outputs {
            if let Some(tail) = tail {
                all.extend(&tail.bytes);
                self.result.truncated |= tail.total > RUN_OUTPUT_BYTES_MAX as u64;
            }
        }
        match (&ended.problem, ended.code) {
            (None, _) => (),
            (Some(_), _) if ended.is_timeout && self.until.is_some_and(|until| now < until) => {
                self.fail(RunStatus::Timeout, "ended by event_handler_timeout");
            }
            (Some(_), _) if ended.is_timeout => self.fail(RunStatus::Timeout, ""),
            (Some(_), Some(code)) => self.fail(RunStatus::Failed, format!("exit {code}")),
            (Some(problem), None) => self.fail(RunStatus::Failed, problem),
        }
        if let Some(cause) = &ended.cause {
            self.result.reason.extend([": ", cause]);
        }
        self.result.exit_code = ended.code;
    }

    /// Records the result, and returns the request that reports it.
    pub(super) fn end(self, succession: &mut Succession) -> Request {
        succession.on_run_end(self.id, &self.result);
        Request::RunEnded(self.id, Box::new(self.result))
    }
}
