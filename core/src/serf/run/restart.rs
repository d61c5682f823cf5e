//! Decides whether a member has restarted.
//!
//! Membership cannot tell: a quick restart is never noticed, and a refuted suspicion raises the
//! incarnation without one. A `Lost` may only mean that the member has dropped the run. So the
//! asker polls for a query that cannot exist, and every agent since 0.2.0 answers that with the
//! random id of its process.
//!
//! Invariants:
//! - The old id is requested after `Ready` and before the confirmation, so an earlier restart never
//!   counts.
//! - A member is `ok` only if the same new process has answered before and after the pause, both
//!   times while it was listed as alive.

use alloc::format;
use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::event::QueryKey;
use crate::api::run::{RunId, RunResult, RunStatus};
use crate::base::go_text::GoDuration;
use crate::base::lamport::LamportTime;
use crate::base::time::Time;
use crate::base::types::QueryId;

/// An agent that is still alive this long after its handler was killed was not shutting down.
const SHUTDOWN_DELAY_MAX: Duration = Duration::from_secs(5);

/// Returns the key of the query that a run polls for. No clock reaches its Lamport time.
pub(super) const fn poll_key(run: RunId) -> QueryKey {
    let (ltime, id) = (LamportTime(run.0 | 0b11 << 62), QueryId(0));
    QueryKey { ltime, id }
}

/// Returns `true` if a handler has succeeded, or was killed by a signal that a shutdown sends.
pub(super) fn may_follow(result: &RunResult) -> bool {
    // A result has the signal only in its reason. A shell exits with 128 plus that of its child.
    let signal = result
        .reason
        .strip_prefix("signal: ")
        .and_then(|it| it.split(',').next());
    let is_killed = matches!(
        signal,
        Some("hangup" | "interrupt" | "killed" | "terminated")
    ) || matches!(result.exit_code, Some(129 | 130 | 137 | 143));
    result.status == RunStatus::Ok || (result.status == RunStatus::Failed && is_killed)
}

/// Returns the result of a member that has gone down and stayed away.
pub(super) fn not_back(wait: Duration) -> RunResult {
    RunResult::new(
        RunStatus::Timeout,
        format!("it did not return within {}", GoDuration(wait)),
    )
}

/// The wait for a new process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Restart {
    since: Time,
    old: u64,
    /// The new process, and the end of the pause that it has to survive.
    new: Option<(u64, Time)>,
    /// The result of the handlers, if the old process has reported one.
    handlers: Option<RunResult>,
}

impl Restart {
    pub(super) const fn new(since: Time, old: u64, handlers: Option<RunResult>) -> Self {
        Self {
            since,
            old,
            new: None,
            handlers,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.handlers.as_ref().map_or(0, RunResult::bytes)
    }

    pub(super) fn end_of_pause(&self) -> Option<Time> {
        self.new.map(|(_, until)| until)
    }

    /// Handles the answer of a process. Returns the member's result once that is certain.
    pub(super) fn on_answer(
        &mut self,
        now: Time,
        process: u64,
        is_alive: bool,
        pause: Duration,
    ) -> Option<RunResult> {
        if !is_alive {
            return None;
        }
        if process == self.old {
            let stays = self.new.is_none() && now.since(self.since) >= SHUTDOWN_DELAY_MAX;
            return self.failure().filter(|_| stays).cloned();
        }
        let (new, until) = *self.new.get_or_insert((process, now + pause));
        if process != new {
            return Some(self.result(RunStatus::Failed, "it restarted again during the pause"));
        }
        (now >= until).then(|| match &self.handlers {
            Some(result) if result.status == RunStatus::Ok => result.clone(),
            Some(_) | None => self.result(RunStatus::Ok, "restarted before the handler finished"),
        })
    }

    /// Returns the result at the end of the wait or of the pause, unless the next answer decides.
    pub(super) fn at_deadline(&self, wait: Duration, is_down: bool) -> Option<RunResult> {
        match (self.new, is_down) {
            (Some(_), false) => None,
            (Some(_), true) => self.relapse(),
            (None, true) => Some(self.result(RunStatus::Timeout, not_back(wait).reason)),
            (None, false) => Some(self.failure().cloned().unwrap_or_else(|| {
                let reason = format!("it did not restart within {}", GoDuration(wait));
                self.result(RunStatus::Timeout, reason)
            })),
        }
    }

    /// Returns the result of a member that is down, if it had already returned.
    pub(super) fn relapse(&self) -> Option<RunResult> {
        self.new
            .map(|_| self.result(RunStatus::Failed, "it went down again during the pause"))
    }

    fn failure(&self) -> Option<&RunResult> {
        self.handlers
            .as_ref()
            .filter(|it| it.status != RunStatus::Ok)
    }

    /// Returns a result with the output of the handlers.
    fn result(&self, status: RunStatus, reason: impl Into<String>) -> RunResult {
        let handlers = self.handlers.clone();
        let mut result = handlers.unwrap_or_else(|| RunResult::new(status, ""));
        result.conclude(status, reason);
        result
    }
}
