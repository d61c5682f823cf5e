//! Decides whether a member has restarted, for runs with `wait_for_restart`.
//!
//! The member list does not show restarts reliably: a quick restart goes unnoticed, and a
//! refutation raises the incarnation without a restart. `Message::Lost` is no proof either, because
//! the member may just have dropped the run.
//!
//! Instead, the asker watches the random id of the member's process. Since 0.2.0, an agent that is
//! polled about an unknown query answers with `Control::Unseen`, which contains that id. So the
//! asker gets the id by polling about a query that cannot exist.
//!
//! The asker first waits for a new process id. The new process then has to stay up for the run's
//! *pause* (`Run::pause`).
//!
//! Invariants:
//! - The old id is requested after `Ready` and before the confirmation, so an earlier restart never
//!   counts.
//! - A member is `ok` only if the same new process has answered before and after the pause, both
//!   times while the member was listed as alive.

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

/// If an agent is still up this long after its handler was killed, assume that the kill was not
/// part of a shutdown.
const SHUTDOWN_DELAY_MAX: Duration = Duration::from_secs(5);

/// Returns the query key with which a run polls for process ids. Its Lamport time is so high that
/// no real query can have this key.
pub(super) const fn poll_key(run: RunId) -> QueryKey {
    QueryKey {
        ltime: LamportTime(run.0 | 0b11 << 62),
        id: QueryId(0),
    }
}

/// Returns `true` if a restart may follow this result: the handler has succeeded, or was killed by
/// a signal that a shutdown sends.
pub(super) fn may_follow(result: &RunResult) -> bool {
    // Look for the signal in the text of the reason, because a result has no field for it. Check
    // the exit code too: if the signal hit a child of the shell, the shell exits with 128 plus the
    // number of the signal.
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
    /// When the wait began.
    since: Time,
    /// The id of the process that got the confirmation.
    old: u64,
    new: Option<NewProcess>,
    /// The result of the handlers, if the old process has reported one.
    handlers: Option<RunResult>,
}

/// The first process that has answered with a new id.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct NewProcess {
    id: u64,
    end_of_pause: Time,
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

    /// Returns the size of the output that is kept during the wait.
    pub(super) fn bytes(&self) -> usize {
        self.handlers.as_ref().map_or(0, RunResult::bytes)
    }

    pub(super) fn end_of_pause(&self) -> Option<Time> {
        self.new.map(|new| new.end_of_pause)
    }

    /// Handles the process id of a member that is listed as alive. Returns the member's result, or
    /// `None` to keep waiting.
    pub(super) fn on_answer(
        &mut self,
        now: Time,
        process: u64,
        pause: Duration,
    ) -> Option<RunResult> {
        if process == self.old {
            // The old process still answers. If the handler was killed, allow `SHUTDOWN_DELAY_MAX`
            // for a shutdown, and then report the handler's failure. Otherwise `failure` returns
            // `None`, and the wait continues until the deadline.
            if self.new.is_none() && now.since(self.since) >= SHUTDOWN_DELAY_MAX {
                return self.failure().cloned();
            }
            return None;
        }
        let new = *self.new.get_or_insert(NewProcess {
            id: process,
            end_of_pause: now + pause,
        });
        if process != new.id {
            return Some(self.result(RunStatus::Failed, "it restarted again during the pause"));
        }
        if now < new.end_of_pause {
            return None;
        }
        Some(match &self.handlers {
            Some(result) if result.status == RunStatus::Ok => result.clone(),
            Some(_) | None => self.result(RunStatus::Ok, "restarted before the handler finished"),
        })
    }

    /// Returns `true` once a new process has answered.
    pub(super) const fn has_returned(&self) -> bool {
        self.new.is_some()
    }

    /// Returns the result of a member that is still down at the end of the wait.
    pub(super) fn stayed_down(&self, wait: Duration) -> RunResult {
        self.result(RunStatus::Timeout, not_back(wait).reason)
    }

    /// Returns the result of a member whose old process is still up at the end of the wait.
    pub(super) fn stayed_up(&self, wait: Duration) -> RunResult {
        if let Some(failure) = self.failure() {
            return failure.clone();
        }
        let reason = format!("it did not restart within {}", GoDuration(wait));
        self.result(RunStatus::Timeout, reason)
    }

    /// Returns the result of a member whose new process has not survived the pause.
    pub(super) fn went_down_again(&self) -> RunResult {
        self.result(RunStatus::Failed, "it went down again during the pause")
    }

    /// Returns the result of the handlers if they have failed.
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
