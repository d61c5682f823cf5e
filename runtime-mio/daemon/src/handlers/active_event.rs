//! An event or a run that has left its queue, and counts towards the concurrency limit.
//!
//! Its scripts run one after another. A run differs in two ways: no script starts before the agent
//! that asked for the run has confirmed it (`core/src/serf/run/mod.rs`), and none after one has
//! failed (`run.rs`). An event is done when it is idle and has no next command line.

use std::collections::VecDeque;

use villein_core::run::RunStatus;
use villein_core::{EventId, Time};

use crate::handlers::invocation::HandlerEvent;
use crate::handlers::process::Script;
use crate::handlers::retry::Retry;
use crate::handlers::run::ActiveRun;
use crate::handlers::state_file::{Handler, Limit};
use crate::handlers::succession::uptime;

/// An event whose scripts are running.
pub(super) struct ActiveEvent {
    pub(super) event: HandlerEvent,
    /// The id of a user event, until its first script starts. From then on it counts as handled.
    pub(super) unrecorded: Option<EventId>,
    /// The command lines that have yet to start.
    pub(super) lines: VecDeque<String>,
    /// The script that is running.
    pub(super) script: Option<Script>,
    pub(super) retry: Retry,
    pub(super) run: Option<ActiveRun>,
}

impl ActiveEvent {
    /// Returns `true` if its next script can start, or none is left.
    pub(super) fn is_idle(&self) -> bool {
        self.script.is_none()
            && self.retry.at.is_none()
            && self.run.as_ref().is_none_or(ActiveRun::is_confirmed)
    }

    /// Takes the next command line. Returns `None` if none is left, or if the run has failed.
    pub(super) fn next_line(&mut self) -> Option<String> {
        if self.run.as_ref().is_some_and(|run| !run.is_ok()) {
            return None;
        }
        self.lines.pop_front()
    }

    /// Returns the event in the syntax of the configuration.
    pub(super) fn filter(&self) -> String {
        let name = String::from_utf8_lossy(&self.event.name);
        let colon = if name.is_empty() { "" } else { ":" };
        format!("{}{colon}{name:.60}", self.event.kind.as_str())
    }

    /// Returns the script's entry for the state file, from which the next agent adopts it
    /// (`succession.rs`). Returns `None` until its process is known.
    pub(super) fn to_record(&self, now: Time) -> Option<Handler> {
        let script = self.script.as_ref()?;
        let timeout = script.times_out_at();
        Some(Handler {
            process: script.process?,
            filter: self.filter(),
            line: format!("{:.1000}", script.line),
            run: self.event.run_id(),
            needs_code: true,
            limit: timeout.map(|at| Limit::Timeout(uptime() + at.since(now))),
        })
    }

    /// Called when the agent stops. Takes the run and sets its final result. Returns `None` if the
    /// run has not been confirmed, or if its last script is still running and so continues under
    /// the next agent.
    pub(super) fn take_interrupted_run(&mut self) -> Option<ActiveRun> {
        let has_more = !self.lines.is_empty();
        let run = self.run.as_mut().filter(|run| run.is_confirmed())?;
        match &self.script {
            Some(script) if script.has_timed_out() => run.fail(RunStatus::Timeout, ""),
            Some(_) if has_more => {
                let reason = "the agent stopped during a handler, so the later ones did not run";
                run.fail(RunStatus::Unknown, reason);
            }
            Some(_) => return None,
            None if has_more && run.is_ok() => {
                let reason = "the agent stopped before it could start a handler";
                run.fail(RunStatus::Failed, reason);
            }
            None => (),
        }
        self.run.take()
    }
}
