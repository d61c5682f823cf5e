//! The handlers of runs. Like real ones, they outlive their agent, and end with the host's power.
//!
//! An agent with a snapshot records them, and the next agent adopts them. A handler that nobody
//! adopts escapes its timeout.
//!
//! | [`State`] | Its agent ends | An agent adopts it | It ends | Its timeout passes |
//! |---|---|---|---|---|
//! | `Supervised` | `Orphaned` | | `Finished` | `TimedOut` |
//! | `Orphaned` | | `Adopted` | `Outlived` | |
//! | `Adopted` | `Orphaned` | | `Outlived` | `TimedOut` |
//!
//! A loss of power takes each of these three to `PoweredOff`. All other states are final.

use std::time::Duration;

use villein_core::run::{InheritedHandlers, InheritedRun, RunId, RunResult, RunStatus};
use villein_core::{Name, Report, Time};

use crate::check::runs::Truth;
use crate::scenario::HostId;

/// How a process ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    Crash,
    Orderly,
}

/// The handler of one run on one host.
pub(super) struct Handler {
    pub(super) host: HostId,
    pub(super) member: Name,
    pub(super) run: RunId,
    /// The true times at which it ends by itself, and at which it times out.
    pub(super) ends_at: Time,
    pub(super) times_out_at: Time,
    /// Its result if it ends by itself.
    pub(super) result: RunResult,
    /// The downtime of the restart that its success causes.
    pub(super) restart: Option<Duration>,
    /// Set while the next agent on its host would learn of it.
    pub(super) is_recorded: bool,
    pub(super) state: State,
    /// How the agents of its host have ended since its start.
    pub(super) exits: Vec<Exit>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// It runs under the agent that has started it.
    Supervised,
    /// It runs under a later agent, which has found its record.
    Adopted,
    /// It runs, and no agent knows of it.
    Orphaned,
    /// Its agent has seen it end.
    Finished,
    /// It has ended by itself after its agent.
    Outlived,
    TimedOut,
    PoweredOff,
}

impl Handler {
    pub(super) const fn is_running(&self) -> bool {
        matches!(
            self.state,
            State::Supervised | State::Adopted | State::Orphaned
        )
    }

    pub(super) fn has_succeeded(&self) -> bool {
        matches!(self.state, State::Finished | State::Outlived)
            && self.result.status == RunStatus::Ok
    }

    /// Ends the handler if that is due. Returns the news for the agent, if one knows of it.
    pub(super) fn advance(&mut self, now: Time) -> Option<Report> {
        let before = self.state;
        self.state = match before {
            State::Supervised | State::Adopted if now >= self.times_out_at => State::TimedOut,
            State::Supervised if now >= self.ends_at => State::Finished,
            State::Adopted | State::Orphaned if now >= self.ends_at => State::Outlived,
            _ => return None,
        };
        match before {
            State::Supervised => Some(Report::RunEnded(self.run, Box::new(self.outcome()))),
            State::Adopted => Some(self.inherited()),
            _ => None,
        }
    }

    fn outcome(&self) -> RunResult {
        match self.state {
            State::TimedOut => RunResult::new(RunStatus::Timeout, ""),
            _ => self.result.clone(),
        }
    }

    pub(super) fn on_agent_end(&mut self, exit: Exit) {
        self.exits.push(exit);
        if self.is_running() {
            self.state = State::Orphaned;
        }
    }

    pub(super) const fn on_power_loss(&mut self) {
        if self.is_running() {
            self.state = State::PoweredOff;
        }
    }

    /// Lets a new agent take over. Returns what it tells its core, if it finds a record.
    pub(super) fn on_agent_start(&mut self) -> Option<Report> {
        if !self.is_recorded {
            return None;
        }
        if self.is_running() {
            self.state = State::Adopted;
        }
        Some(self.inherited())
    }

    /// Returns what an agent that has not started the handler can tell its core about it.
    fn inherited(&self) -> Report {
        let handlers = match self.state {
            State::Supervised | State::Adopted | State::Orphaned => InheritedHandlers::Running,
            State::PoweredOff => InheritedHandlers::Ended,
            State::Finished | State::Outlived | State::TimedOut => {
                InheritedHandlers::Finished(self.outcome())
            }
        };
        let is_orderly = self.exits.iter().all(|&exit| exit == Exit::Orderly);
        Report::RunInherited(Box::new(InheritedRun::new(self.run, is_orderly, handlers)))
    }

    /// Returns what has really happened, for the checks.
    pub(super) fn truth(&self) -> Truth {
        Truth {
            has_succeeded: self.has_succeeded(),
            is_ended_by_reboot: self.state == State::PoweredOff
                && self.exits.iter().all(|&it| it == Exit::Orderly),
            has_restarted: !self.exits.is_empty(),
        }
    }
}
