//! Decides whether a member has restarted, for runs with `wait_for_restart`.
//!
//! The member list does not show restarts reliably: a quick restart goes unnoticed, and a
//! refutation raises the incarnation without a restart. `Message::Lost` is no proof either, because
//! the member may just have dropped the run. So the asker polls the random id of the member's
//! process.
//!
//! A new process alone is no success. The host may have crashed, or a package may have restarted
//! the agent while the handler still runs and has yet to reboot. So the answer also has what the
//! process has inherited from its predecessors ([`InheritedRun`]).
//!
//! | [`Stage`] | Waits for | If a new process answers |
//! |---|---|---|
//! | `Old` | a new process | `Pause` if the handlers had ended before the stop, otherwise `Adopted` |
//! | `Adopted` | the end of handlers that have outlived their agent | `Adopted` |
//! | `Grace` | the pause, at least [`GRACE_MIN`], in case their last step was a reboot | `Pause` |
//! | `Pause` | the pause | the member has failed |
//!
//! Invariants:
//! - The old id is requested after `Ready` and before the confirmation, so an earlier restart never
//!   counts.
//! - A member is `ok` only if its handlers have succeeded or are *excused*: the inherited run says
//!   [`InheritedHandlers::Ended`], and that each process since their start has stopped in order.
//! - A member is `ok` only if the same new process has answered before and after the last stage,
//!   both times while the member was listed as alive.
//!
//! A stop in the handlers' last fraction of a second counts as the restart that they have asked for.

use alloc::format;
use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::event::QueryKey;
use crate::api::run::{InheritedHandlers, InheritedRun, Run, RunId, RunResult, RunStatus};
use crate::base::go::duration::GoDuration;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::QueryId;

/// If an agent is still up this long after its handler was killed, assume that the kill was not
/// part of a shutdown.
const SHUTDOWN_DELAY_MAX: Duration = Duration::from_secs(5);

/// Time within which a reboot that a handler has requested is expected to stop the agent.
const GRACE_MIN: Duration = Duration::from_secs(10);

/// Time that an agent gets to end an adopted handler that is overdue.
const KILL_WAIT: Duration = limits::HANDLER_KILL_DELAY.saturating_mul(3);

/// Returns the query key with which a run polls for process ids. Its Lamport time is so high that
/// no real query can have this key, so agents answer with `Control::Unseen`, which contains the id.
/// Those with handlers answer with `Control::Process` instead.
pub(super) const fn poll_key(run: RunId) -> QueryKey {
    QueryKey {
        ltime: LamportTime(run.0 | 0b11 << 62),
        id: QueryId(1),
    }
}

/// Returns `true` if `key` is the [`poll_key`] of some run.
pub(super) fn is_poll_key(key: QueryKey) -> bool {
    key == poll_key(RunId(key.ltime.0))
}

/// Returns `true` if a restart may follow this result: the handler has succeeded, or was killed by
/// a signal that a shutdown sends.
pub(super) fn may_follow(result: &RunResult) -> bool {
    result.status == RunStatus::Ok || result.has_shutdown_signal()
}

/// A member's answer to a poll for its process id.
#[derive(Clone, Debug)]
pub struct ProcessAnswer {
    /// The id of the process.
    pub id: u64,

    /// What the process has inherited of the run.
    pub run: Option<InheritedRun>,
}

impl ProcessAnswer {
    /// Returns the answer of a process that says nothing about handlers.
    pub(in crate::serf) const fn only_id(id: u64) -> Self {
        Self { id, run: None }
    }
}

/// The wait for the restart of one member. `serf run` also uses it for the asking agent, which
/// cannot report its own restart.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Restart {
    pause: Duration,
    wait: Duration,
    stage: Stage,
    /// The newest process that has answered.
    current: Process,
    /// The id of the process before it, whose answers may still be on their way.
    previous: Option<u64>,
    /// Set if the handlers are known to have ended before the stop began. A restart that interrupts them
    /// is not the one that their last step may ask for.
    has_ended_first: bool,

    /// The result of the handlers, if it is known.
    handlers: Option<RunResult>,
    /// The time by which the handlers time out. `None` once they are known to have ended.
    busy_until: Option<Time>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Stage {
    Old { since: Time },
    Adopted,
    Grace { until: Time },
    Pause { until: Time },
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Process {
    id: u64,
    first_answer: Time,
    has_announced_end: bool,
}

impl Process {
    const fn new(now: Time, answer: &ProcessAnswer) -> Self {
        Self {
            id: answer.id,
            first_answer: now,
            has_announced_end: false,
        }
    }
}

impl Restart {
    /// Remembers the process that is about to start the handlers.
    pub fn new(now: Time, run: &Run, old: &ProcessAnswer) -> Self {
        Self {
            pause: run.pause,
            wait: run.wait_for_restart.unwrap_or_default(),
            stage: Stage::Old { since: now },
            current: Process::new(now, old),
            previous: None,
            has_ended_first: false,
            handlers: None,
            busy_until: None,
        }
    }

    /// Records that the member has announced its stop or its leave at this time.
    pub fn on_announced_end(&mut self, at: Time) {
        self.current.has_announced_end |= at >= self.current.first_answer;
    }

    /// Begins the wait after the handlers have ended with this result. `is_leaving` says that the
    /// member had begun to leave by then.
    pub fn begin_after(&mut self, now: Time, handlers: RunResult, is_leaving: bool) {
        self.has_ended_first = !is_leaving;
        self.stage = Stage::Old { since: now };
        self.handlers = Some(handlers);
    }

    /// Begins the wait without a result. The handlers may be running until `busy_until`.
    pub const fn begin_without_result(&mut self, now: Time, busy_until: Time) {
        self.stage = Stage::Old { since: now };
        self.busy_until = Some(busy_until);
    }

    /// Returns the time until which the handlers may be running, unless they have ended.
    pub(super) const fn busy_until(&self) -> Option<Time> {
        self.busy_until
    }

    /// Returns the time at which the next answer makes the member `ok`, if that is known.
    pub(super) const fn end(&self) -> Option<Time> {
        match self.stage {
            Stage::Grace { until } | Stage::Pause { until } => Some(until),
            Stage::Old { .. } | Stage::Adopted => None,
        }
    }

    /// Handles the answer of a member that is listed as alive. Returns the member's result, or
    /// `None` to keep waiting.
    pub fn on_answer(&mut self, now: Time, answer: &ProcessAnswer) -> Option<RunResult> {
        if self.previous == Some(answer.id) {
            return None;
        }
        if let Some(run) = &answer.run {
            self.learn(&run.handlers);
        }
        if let Some(failure) = self.handlers.as_ref().filter(|it| !may_follow(it)) {
            return Some(failure.clone());
        }
        if answer.id != self.current.id
            && let Some(result) = self.on_new_process(now, answer)
        {
            return Some(result);
        }
        match self.stage {
            Stage::Old { since } => self.on_old_process(now.since(since)),
            Stage::Adopted => self.while_adopted(now, answer),
            Stage::Grace { until } | Stage::Pause { until } if now >= until => Some(self.success()),
            Stage::Grace { .. } | Stage::Pause { .. } => None,
        }
    }

    /// Takes over what a process knows about the handlers.
    fn learn(&mut self, handlers: &InheritedHandlers) {
        match handlers {
            InheritedHandlers::Ended => self.busy_until = None,
            InheritedHandlers::Finished(result) if self.handlers.is_none() => {
                let mut result = result.clone();
                result.limit();
                result.deny_non_start();
                result.lose_output("the agent restarted");
                self.busy_until.take_if(|_| result.has_ended());
                self.handlers = Some(result);
            }
            InheritedHandlers::Running | InheritedHandlers::Finished(_) => (),
        }
    }

    /// Enters the stage for a process that has answered for the first time, unless its restart
    /// decides the result.
    fn on_new_process(&mut self, now: Time, answer: &ProcessAnswer) -> Option<RunResult> {
        let old = core::mem::replace(&mut self.current, Process::new(now, answer));
        self.previous = Some(old.id);
        let is_orderly = answer
            .run
            .as_ref()
            .map_or(old.has_announced_end, |it| it.is_orderly);
        let is_in_grace = matches!(self.stage, Stage::Grace { .. });
        if self.is_pausing() || (is_in_grace && !is_orderly) {
            return Some(self.result(RunStatus::Failed, "it restarted again during the pause"));
        }
        if let Some(result) = self.rejection(answer, is_orderly) {
            return Some(result);
        }
        // Handlers that were killed have not reached their last step.
        if is_in_grace || self.has_ended_first || self.failure().is_some() {
            let until = now + self.pause;
            self.stage = Stage::Pause { until };
        } else {
            self.stage = Stage::Adopted;
        }
        None
    }

    /// Returns the result of a member whose handlers have not succeeded, are not excused, and no longer run.
    fn rejection(&self, answer: &ProcessAnswer, is_orderly: bool) -> Option<RunResult> {
        let handlers = answer.run.as_ref().map(|it| &it.handlers);
        let is_excused = is_orderly && handlers == Some(&InheritedHandlers::Ended);
        let is_running = self.handlers.is_none() && handlers == Some(&InheritedHandlers::Running);
        if self.has_succeeded() || is_excused || is_running {
            return None;
        }
        let reason = match is_orderly {
            true => "it restarted, and has no record of the handler",
            false => "it restarted without an orderly stop, as after a crash",
        };
        let unknown = self.result(RunStatus::Unknown, reason);
        Some(self.handlers.clone().unwrap_or(unknown))
    }

    /// Handles an answer of the process that got the confirmation.
    fn on_old_process(&mut self, waited: Duration) -> Option<RunResult> {
        match &self.handlers {
            // Only `Lost` begins the wait without a result, and this process has not restarted.
            None => {
                self.busy_until = None;
                Some(self.result(RunStatus::Unknown, "it dropped the run without restarting"))
            }
            Some(_) if waited >= SHUTDOWN_DELAY_MAX => self.failure().cloned(),
            Some(_) => None,
        }
    }

    fn while_adopted(&mut self, now: Time, answer: &ProcessAnswer) -> Option<RunResult> {
        let is_orderly = answer.run.as_ref().is_none_or(|it| it.is_orderly);
        if let Some(result) = self.rejection(answer, is_orderly) {
            return Some(result);
        }
        if let Some(busy_until) = self.busy_until {
            // The process may have started after the timeout, and only then ends the handlers.
            let limit = busy_until.max(self.current.first_answer) + KILL_WAIT;
            let stuck = self.result(RunStatus::Unknown, "still running after the timeout");
            return (now >= limit).then_some(stuck);
        }
        let until = now + self.pause.max(GRACE_MIN);
        self.stage = Stage::Grace { until };
        None
    }

    fn success(&self) -> RunResult {
        match &self.handlers {
            Some(result) if self.has_succeeded() => result.clone(),
            Some(_) | None => self.result(
                RunStatus::Ok,
                "restarted before the handler finished, so its exit code is unknown",
            ),
        }
    }

    /// Returns `true` once a new process has answered. Each answer then begins the wait for the
    /// member's return anew.
    pub const fn has_returned(&self) -> bool {
        !matches!(self.stage, Stage::Old { .. })
    }

    /// Returns `true` if the member has restarted before its handlers ended, and may yet reboot.
    pub const fn is_interrupted(&self) -> bool {
        matches!(self.stage, Stage::Adopted | Stage::Grace { .. })
    }

    /// Returns `true` if the member has completed its restart, and must not go down any more.
    pub const fn is_pausing(&self) -> bool {
        matches!(self.stage, Stage::Pause { .. })
    }

    /// Returns the result of a member that is down when the asker stops waiting.
    pub fn stayed_down(&self) -> RunResult {
        if self.is_pausing() {
            return self.result(RunStatus::Failed, "it went down again during the pause");
        }
        self.missed("return")
    }

    /// Returns the result of a member whose old process is still up at the end of the wait.
    pub fn stayed_up(&self) -> RunResult {
        let failure = self.failure().cloned();
        failure.unwrap_or_else(|| self.missed("restart"))
    }

    /// Returns the result of a member that has not done `what` by the end of the wait.
    pub fn missed(&self, what: &str) -> RunResult {
        let reason = format!("it did not {what} within {}", GoDuration(self.wait));
        self.result(RunStatus::Timeout, reason)
    }

    fn has_succeeded(&self) -> bool {
        self.handlers.is_some() && self.failure().is_none()
    }

    /// Returns the result of the handlers if they have failed.
    fn failure(&self) -> Option<&RunResult> {
        self.handlers
            .as_ref()
            .filter(|it| it.status != RunStatus::Ok)
    }

    /// Returns a result with the output of the handlers.
    pub(super) fn result(&self, status: RunStatus, reason: impl Into<String>) -> RunResult {
        let handlers = self.handlers.clone();
        let mut result = handlers.unwrap_or_else(|| RunResult::new(status, ""));
        result.conclude(status, reason);
        result
    }

    /// Returns the size of the output that is kept during the wait.
    pub(super) fn bytes(&self) -> usize {
        self.handlers.as_ref().map_or(0, RunResult::bytes)
    }
}
