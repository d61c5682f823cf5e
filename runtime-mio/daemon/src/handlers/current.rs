//! An event or a run that has left its queue.

use std::collections::VecDeque;

use villein_core::{RunStatus, Time};

use crate::handlers::invocation::Occurrence;
use crate::handlers::process::Script;
use crate::handlers::run::ActiveRun;
use crate::handlers::state_file::{Handler, Limit};
use crate::handlers::succession::uptime;

/// An event whose scripts are running.
pub(super) struct Current {
    pub(super) occurrence: Occurrence,
    /// The command lines that have yet to start.
    pub(super) lines: VecDeque<String>,
    pub(super) script: Option<Script>,
    pub(super) run: Option<ActiveRun>,
}

impl Current {
    /// Returns `true` if its next script can start, or none is left.
    pub(super) fn is_idle(&self) -> bool {
        self.script.is_none() && self.run.as_ref().is_none_or(|run| run.until.is_some())
    }

    /// Returns the event in the syntax of the configuration.
    pub(super) fn filter(&self) -> String {
        let name = String::from_utf8_lossy(&self.occurrence.name);
        let colon = if name.is_empty() { "" } else { ":" };
        format!("{}{colon}{name:.60}", self.occurrence.kind.as_str())
    }

    /// Describes the script for the next agent, once its process is known.
    pub(super) fn record(&self, now: Time) -> Option<Handler> {
        let script = self.script.as_ref()?;
        let timeout = script.times_out_at();
        Some(Handler {
            process: script.process?,
            filter: self.filter(),
            line: format!("{:.1000}", script.line),
            run: self.occurrence.run_id(),
            limit: timeout.map(|at| Limit::Timeout(uptime() + at.since(now))),
        })
    }

    /// Takes the run if the agent's stop decides its result. That leaves a run that has not been
    /// confirmed, and one whose last script continues.
    pub(super) fn take_cut_run(&mut self) -> Option<ActiveRun> {
        let has_more = !self.lines.is_empty();
        let run = self.run.as_mut().filter(|run| run.until.is_some())?;
        match &self.script {
            Some(script) if script.killed => run.fail(RunStatus::Timeout, ""),
            Some(_) if has_more => {
                let reason = "the agent stopped during a handler, so the later ones did not run";
                run.fail(RunStatus::Unknown, reason);
            }
            Some(_) => return None,
            None if has_more && run.goes_on() => {
                let reason = "the agent stopped before it could start a handler";
                run.fail(RunStatus::Failed, reason);
            }
            None => (),
        }
        self.run.take()
    }
}
