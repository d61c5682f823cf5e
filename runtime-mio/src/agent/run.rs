//! Runs: one handler on many members, with a result for each.
//!
//! The core reports a run as a series of updates. The first one resolves the pending result, to a
//! feed or to an error. Of the others, only the members' results reach that feed. Once the program has
//! dropped it, the next update makes the driver end the run.

use std::time::Duration;

use villein_core::run::{Amount, Run as CoreRun, RunError, RunStatus, RunUpdate};

use crate::agent::events::text;
use crate::agent::feed::{Feed, Pending, feed, pending};
use crate::agent::request::Error;
use crate::driver::controls::{Control, Controls};

/// A run on all members, or on some of them. Failed members are selected too. Members that have
/// left are selected only if [`Run::to`] names them.
#[derive(Clone, Debug)]
#[must_use]
pub struct Run(CoreRun);

impl Run {
    /// Creates a run of the handlers for this name, on all members at once.
    pub fn new(name: impl AsRef<[u8]>) -> Self {
        Self(CoreRun::new(name))
    }

    /// Sets the input of the handlers, up to 64 KiB.
    pub fn payload(mut self, payload: impl AsRef<[u8]>) -> Self {
        self.0.payload = payload.as_ref().into();
        self
    }

    /// Limits the run to the members with these names. An unknown name is an error.
    pub fn to<T: AsRef<str>>(mut self, names: impl IntoIterator<Item = T>) -> Self {
        let nodes = self.0.nodes.get_or_insert_default();
        nodes.extend(names.into_iter().map(|name| name.as_ref().into()));
        self
    }

    /// Limits the run to members with a tag whose whole value matches a regular expression.
    pub fn to_tag(mut self, key: impl Into<Vec<u8>>, pattern: impl Into<Vec<u8>>) -> Self {
        self.0.tags.push((key.into(), pattern.into()));
        self
    }

    /// Removes the members with these names from the selection. An unknown name is an error.
    pub fn exclude<T: AsRef<str>>(mut self, names: impl IntoIterator<Item = T>) -> Self {
        self.0
            .exclude
            .extend(names.into_iter().map(|name| name.as_ref().into()));
        self
    }

    /// Keeps a member's place in the batch for this long after it has finished. A restarted agent
    /// must stay up for this long.
    pub const fn pause(mut self, pause: Duration) -> Self {
        self.0.pause = pause;
        self
    }

    /// Says that the handlers restart their agent or host. The batch is then 1 by default. A member keeps its place in it
    /// until they have ended and a new process is alive, and times out if it is down for longer than
    /// `limit`. Without their success, it is `Ok` only after an orderly reboot of its host.
    ///
    /// If this agent is selected, it starts two seconds after the last other result. Its restart
    /// ends the feed without a result for it.
    pub const fn wait_for_restart(mut self, limit: Duration) -> Self {
        self.0.wait_for_restart = Some(limit);
        self
    }

    /// Runs on at most this many members at once. After an error no more members start, unless
    /// [`Run::max_errors`] allows it.
    pub const fn batch(mut self, batch: Amount) -> Self {
        self.0.batch = Some(batch);
        self
    }

    /// Sets how many errors a run in batches tolerates. The default is none.
    pub const fn max_errors(mut self, max_errors: Amount) -> Self {
        self.0.max_errors = max_errors;
        self
    }

    /// Sets the time limit for the handlers of each member. The wait behind its other handlers has
    /// the same limit again. The default is one minute.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.0.timeout = timeout;
        self
    }
}

impl<T: AsRef<str>> From<T> for Run {
    fn from(name: T) -> Self {
        Self::new(name.as_ref())
    }
}

/// The result of a run on one member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct RunResult {
    /// The name of the member.
    pub member: String,
    /// The outcome.
    pub status: RunStatus,
    /// Details for people, such as `exit 3`. It may be empty.
    pub reason: String,
    /// The exit code of the last handler, if it exited by itself.
    pub exit_code: Option<i32>,
    /// The last 1 MiB of the standard output, or the answer of a program.
    pub stdout: Vec<u8>,
    /// The last 1 MiB of the standard error.
    pub stderr: Vec<u8>,
    /// Whether some of the output is missing.
    pub truncated: bool,
    /// The time that the handlers took.
    pub duration: Duration,
    /// Whether the member is unreachable because it left before its turn, and was not back after all
    /// others. That does not count towards [`Run::max_errors`]. It is never set for a member that
    /// [`Run::to`] names, or with [`Run::wait_for_restart`].
    pub has_left: bool,
}

/// Starts a run.
pub(super) fn start(controls: &Controls, run: Run) -> Pending<Feed<RunResult>> {
    let (started, pending) = pending(controls.simulation());
    let (results, feed) = feed(controls.simulation(), None);
    // The feed is in the `started` channel after the first update. If the program has dropped the
    // pending result, dropping that sender drops the feed too, which ends the run.
    let mut start = Some((started, feed));
    // The member that has left, which the core reports before its result.
    let mut left = None;
    let on_update = Box::new(move |update| {
        if let Some((started, feed)) = start.take() {
            if let RunUpdate::Refused(error) = update {
                started.send(Err(refusal(&error)));
            } else {
                started.send(Ok(feed));
            }
            return results.is_read();
        }
        match update {
            RunUpdate::Left(member) => left = Some(member),
            RunUpdate::Result(member, result) => results.send(RunResult {
                member: text(member.as_bytes()),
                status: result.status,
                reason: result.reason,
                exit_code: result.exit_code,
                stdout: result.stdout,
                stderr: result.stderr,
                truncated: result.truncated,
                duration: result.duration,
                has_left: left.take() == Some(member),
            }),
            RunUpdate::Refused(..)
            | RunUpdate::Selected { .. }
            | RunUpdate::Started(..)
            | RunUpdate::Done
            | RunUpdate::Restarting(..)
            | RunUpdate::AskerIsNext
            | RunUpdate::Fetching(..)
            | RunUpdate::Deferred(..)
            | RunUpdate::Deselected(..)
            | RunUpdate::AskerStops
            | RunUpdate::Interrupted(..)
            | RunUpdate::Latecomer(..) => {}
        }
        results.is_read()
    });
    match controls.send(Control::Run(Box::new(run.0), on_update)) {
        Ok(()) => pending,
        Err(_) => Pending::done(Err(Error::Busy)),
    }
}

fn refusal(error: &RunError) -> Error {
    match error {
        RunError::Busy => Error::Busy,
        RunError::PayloadTooLong => Error::TooLong(error.to_string()),
        RunError::Name
        | RunError::EmptyBatch
        | RunError::Timeout
        | RunError::Pattern(..)
        | RunError::UnknownMembers(..)
        | RunError::NoMatch
        | RunError::NotMember
        | RunError::Joining
        | RunError::WaitForRestart
        | RunError::Pause => Error::Refused(error.to_string()),
    }
}
