//! Runs: one handler on many members, with a result for each.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::phrases::{Killed, OutputLost, Signal};
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::text::prefix;
use crate::base::time::Time;
use crate::base::types::Name;

/// The random id of a run. It is displayed as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RunId(pub u64);

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A number of members, written as `5` or `10%`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Amount {
    /// This many members.
    Count(u32),
    /// This percentage of the selected members that are alive at the start, rounded down.
    Percent(u8),
}

impl Amount {
    /// Returns the number of members if `selected` live ones are selected.
    pub const fn of(self, selected: usize) -> usize {
        match self {
            Self::Count(count) => count as usize,
            Self::Percent(percent) => selected.saturating_mul(percent as usize) / 100,
        }
    }
}

impl FromStr for Amount {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let amount = match text.strip_suffix('%').map(str::parse) {
            Some(percent) => percent.ok().filter(|&it| it <= 100).map(Self::Percent),
            None => text.parse().ok().map(Self::Count),
        };
        amount.ok_or("expected a whole number such as 5, or a percentage up to 100%")
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(f, "{count}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

/// A request to run the handlers for one name on selected members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The name that the handlers are configured for.
    pub name: Box<[u8]>,
    /// The input of the handlers, up to 64 KiB.
    pub payload: Box<[u8]>,
    /// Selects only members with these names. `None` selects all.
    pub nodes: Option<Vec<Name>>,
    /// Selects only members whose tags match these regular expressions as a whole.
    pub tags: Vec<(Vec<u8>, Vec<u8>)>,
    /// The maximum number of members that run at once. A percentage means at least one member.
    /// `None` starts all at once, or one at a time with [`Run::wait_for_restart`].
    pub batch: Option<Amount>,
    /// With a batch, no more members start after more errors than this.
    pub max_errors: Amount,
    /// The time limit for the handlers of each member. The wait behind its other handlers has the
    /// same limit again.
    pub timeout: Duration,
    /// Whether the members are only selected, and nothing is sent.
    pub dry_run: bool,
    /// Removes the members with these names from the selection.
    pub exclude: Vec<Name>,
    /// How long a member keeps its place in the batch after it has finished. A restarted agent must
    /// stay up for this long.
    pub pause: Duration,
    /// Set if the handlers restart their agent or host. A member is then `ok` once they have succeeded
    /// and a new process is alive, and `timeout` if it is down for longer than this. Only an orderly
    /// reboot of the host stands in for their result. This node starts last.
    pub wait_for_restart: Option<Duration>,
}

impl Run {
    /// The default of [`Run::timeout`].
    pub const TIMEOUT: Duration = Duration::from_secs(60);

    /// Creates a run on all members at once.
    pub fn new(name: impl AsRef<[u8]>) -> Self {
        Self {
            name: name.as_ref().into(),
            payload: Box::default(),
            nodes: None,
            tags: Vec::new(),
            batch: None,
            max_errors: Amount::Count(0),
            timeout: Self::TIMEOUT,
            dry_run: false,
            exclude: Vec::new(),
            pause: Duration::ZERO,
            wait_for_restart: None,
        }
    }

    /// Checks the settings that do not depend on the cluster.
    ///
    /// # Errors
    /// Returns the first invalid one.
    pub fn check(&self) -> Result<(), RunError> {
        let is_invalid = |limit: Duration| limit.is_zero() || limit > limits::DURATION_MAX;
        Err(if !is_run_name(&self.name) {
            RunError::Name
        } else if self.payload.len() > limits::RUN_PAYLOAD_BYTES_MAX {
            RunError::PayloadTooLong
        } else if self.batch.is_some_and(|batch| batch.of(100) == 0) {
            RunError::EmptyBatch
        } else if is_invalid(self.timeout) {
            RunError::Timeout
        } else if self.wait_for_restart.is_some_and(is_invalid) {
            RunError::WaitForRestart
        } else if self.pause > limits::DURATION_MAX {
            RunError::Pause
        } else {
            return Ok(());
        })
    }

    /// Limits a run that restarts its members to one at a time, unless it has a batch.
    pub const fn apply_default_batch(&mut self) {
        if self.batch.is_none() && self.wait_for_restart.is_some() {
            self.batch = Some(Amount::Count(1));
        }
    }

    /// Returns the size of a batch if `selected` live members are selected.
    pub fn batch_size(&self, selected: usize) -> Option<usize> {
        self.batch.map(|batch| batch.of(selected).max(1))
    }
}

/// Returns `true` if a run may have this name.
pub(crate) fn is_run_name(name: &[u8]) -> bool {
    (1..=limits::RUN_NAME_BYTES_MAX).contains(&name.len()) && !name.starts_with(b"_serf_")
}

/// The reason why a run was refused. Nothing was sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RunError {
    /// The name is empty, too long or reserved.
    #[error(
        "the name must have 1 to {} bytes, and must not start with _serf_",
        limits::RUN_NAME_BYTES_MAX
    )]
    Name,
    /// The payload is too long.
    #[error(
        "the payload exceeds the limit of {} bytes",
        limits::RUN_PAYLOAD_BYTES_MAX
    )]
    PayloadTooLong,
    /// The batch is 0 or 0%.
    #[error("the batch must be at least 1, or 1%")]
    EmptyBatch,
    /// The timeout is zero or too long.
    #[error("the timeout must be positive, and at most a year")]
    Timeout,
    /// A regular expression is invalid, or takes too long to match.
    #[error("invalid regular expression for a tag: {0}")]
    Pattern(String),
    /// No members have these names.
    #[error("no member is named {}", some_names(.0))]
    UnknownMembers(Vec<Name>),
    /// The selection is empty.
    #[error("no member matches, apart from any that have left or are excluded")]
    NoMatch,
    /// This node has too many runs in progress.
    #[error("this agent has {} runs in progress already", limits::RUNS_ASKED_MAX)]
    Busy,
    /// This node is leaving or has left.
    #[error("this agent is leaving the cluster, or has left")]
    NotMember,
    /// The wait for a restart is zero or too long.
    #[error("the wait for a restart must be positive, and at most a year")]
    WaitForRestart,
    /// The pause is too long.
    #[error("the pause must be between zero and a year")]
    Pause,
    /// This node does not know the members yet.
    #[error(
        "this agent is still joining, and knows no other member yet. Try again once it has joined"
    )]
    Joining,
}

/// Lists the first few names.
fn some_names(names: &[Name]) -> String {
    const SHOWN: usize = 10;
    let shown = Vec::from_iter(names.iter().take(SHOWN).map(Name::to_string)).join("', '");
    match names.len().saturating_sub(SHOWN) {
        0 => alloc::format!("'{shown}'"),
        more => alloc::format!("'{shown}', or as {more} more"),
    }
}

/// The outcome of a run on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RunStatus {
    /// The handlers exited with 0.
    Ok,
    /// A handler exited with another code, or was ended by a signal.
    Failed,
    /// A handler ran too long and was ended, or the member did not restart in time.
    Timeout,
    /// The member has no handler for the name, or refuses runs.
    NoHandler,
    /// No handler has started, and none ever will.
    Unreachable,
    /// A handler may have run, but its result did not arrive.
    Unknown,
    /// The run was stopped before this member started.
    Skipped,
}

impl RunStatus {
    /// Returns the name that commands and RPC use.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Timeout => "timeout",
            Self::NoHandler => "no-handler",
            Self::Unreachable => "unreachable",
            Self::Unknown => "unknown",
            Self::Skipped => "skipped",
        }
    }

    /// Returns the status with this name.
    pub fn from_name(name: &[u8]) -> Option<Self> {
        let all = [
            Self::Ok,
            Self::Failed,
            Self::Timeout,
            Self::NoHandler,
            Self::Unreachable,
            Self::Unknown,
            Self::Skipped,
        ];
        all.into_iter().find(|it| it.as_str().as_bytes() == name)
    }
}

impl fmt::Display for RunStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The result of a run on one member. It is displayed as its status and reason.
// Members send it as it is, so a new field needs a new name in `serf/run/message.rs`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunResult {
    /// The outcome.
    pub status: RunStatus,
    /// Details for people, such as `exit 3`. It may be empty.
    pub reason: String,
    /// The exit code of the last handler, if it exited by itself.
    pub exit_code: Option<i32>,
    /// The last 1 MiB of the standard output.
    pub stdout: Vec<u8>,
    /// The last 1 MiB of the standard error.
    pub stderr: Vec<u8>,
    /// Whether some of the output is missing.
    pub truncated: bool,
    /// The time that the handlers took.
    pub duration: Duration,
}

impl RunResult {
    /// Creates a result without output.
    pub fn new(status: RunStatus, reason: impl Into<String>) -> Self {
        Self {
            status,
            reason: reason.into(),
            exit_code: None,
            stdout: Vec::new(),
            stderr: Vec::new(),
            truncated: false,
            duration: Duration::ZERO,
        }
    }

    /// Returns the length of both outputs.
    pub(crate) const fn bytes(&self) -> usize {
        self.stdout.len().saturating_add(self.stderr.len())
    }

    /// Returns a copy without the output.
    pub(crate) fn summary(&self) -> Self {
        Self {
            exit_code: self.exit_code,
            truncated: self.truncated,
            duration: self.duration,
            ..Self::new(self.status, self.reason.clone())
        }
    }

    /// Cuts the output and the reason to their limits.
    pub(crate) fn limit(&mut self) {
        for output in [&mut self.stdout, &mut self.stderr] {
            let excess = output.len().saturating_sub(limits::RUN_OUTPUT_BYTES_MAX);
            self.truncated |= excess > 0;
            output.drain(..excess);
            // The driver may have made the cut.
            if self.truncated && output.len() == limits::RUN_OUTPUT_BYTES_MAX {
                output.drain(..partial_character(output));
            }
        }
        let end = prefix(&self.reason, limits::RUN_REASON_BYTES_MAX).len();
        self.reason.truncate(end);
    }

    /// Returns `true` unless a member's result leaves open whether a handler still runs.
    pub(crate) fn has_ended(&self) -> bool {
        self.status != RunStatus::Unknown
    }

    /// Returns `true` if a handler has failed through one of the signals that a shutdown sends.
    pub(crate) fn has_shutdown_signal(&self) -> bool {
        let is_killed = matches!(
            Killed::read(&self.reason),
            Some(Killed {
                signal: Signal::Hangup | Signal::Interrupt | Signal::Kill | Signal::Terminate,
                has_dumped_core: false,
            })
        );
        // If the signal hit a child of the shell, the shell exits with 128 plus its number.
        let has_killed_child = matches!(self.exit_code, Some(129 | 130 | 137 | 143));
        self.status == RunStatus::Failed && (is_killed || has_killed_child)
    }

    /// Replaces `unreachable` and `skipped` with `unknown`, for a member that was allowed to start
    /// its handlers. Both promise that nothing has run.
    pub(crate) const fn deny_non_start(&mut self) {
        if matches!(self.status, RunStatus::Unreachable | RunStatus::Skipped) {
            self.status = RunStatus::Unknown;
        }
    }

    /// Replaces the status and the reason, except for the part that says why the output is lost.
    pub fn conclude(&mut self, status: RunStatus, reason: impl Into<String>) {
        self.status = status;
        let old = core::mem::replace(&mut self.reason, reason.into());
        if let Some(lost) = OutputLost::read(&old) {
            self.lose_output(lost.why);
        }
    }

    /// Drops the output, and adds why to the reason.
    pub fn lose_output(&mut self, why: &str) {
        *self = self.summary();
        self.truncated = true;
        if !self.reason.is_empty() {
            self.reason.push_str(", ");
        }
        self.reason.push_str(&OutputLost { why }.to_string());
    }
}

/// Returns how many bytes at the start of a text are the rest of a character. Binary data has none.
fn partial_character(output: &[u8]) -> usize {
    let rest = output
        .iter()
        .take(3)
        .take_while(|&byte| byte & 0xc0 == 0x80)
        .count();
    let is_text = output
        .get(rest..)
        .is_some_and(|it| str::from_utf8(it).is_ok());
    if is_text { rest } else { 0 }
}

impl fmt::Display for RunResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = if self.reason.is_empty() { "" } else { ", " };
        write!(f, "{}{comma}{}", self.status, self.reason)
    }
}

/// The progress of a run that this node has asked for. The first update is `Refused` or
/// `Selected`. After `Selected`, each member gets one `Result` or `Deselected`, unless it is a dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunUpdate {
    /// The run was refused. No other update follows.
    Refused(RunError),
    /// The members were selected.
    Selected {
        /// The id of the run.
        id: RunId,
        /// The members, in the order in which they start.
        members: Vec<Name>,
        /// Members that match, but have left. Those in [`Run::nodes`] are `unreachable` instead.
        left: Vec<Name>,
        /// The random id of this node's process, by which a client can tell that it has restarted.
        process: u64,
        /// The runs that this process has inherited, by which a client can tell how it has restarted.
        inherited: Vec<InheritedRun>,
    },
    /// This member was told to start.
    Started(Name),
    /// The result of a member.
    Result(Name, RunResult),
    /// The run is over. No other update follows.
    Done,
    /// This member is not in [`Run::nodes`], has left before its start, and has not returned in
    /// time. Its `unreachable` result follows, and does not count towards [`Run::max_errors`].
    Left(Name),
    /// The handlers of this member have ended with this result, and its restart is awaited.
    Restarting(Name, RunResult),
    /// All other members have their results, and this node starts in two seconds. Its restart ends
    /// the run without further updates.
    AskerIsNext,
    /// The result of this member without its output, which is still being fetched.
    Fetching(Name, RunResult),
    /// This member has left before its start, even if `Started` has come. It gets another turn
    /// after all others, if it is back within a minute of its leave.
    Deferred(Name),
    /// This node is stopping in order or leaving, in a run that waits for restarts.
    AskerStops,
    /// This member has restarted before its handlers ended. Their end is awaited, and then a reboot
    /// that may follow.
    Interrupted(Name),
    /// This member matches, but has joined after the selection. It takes no part, and gets no result.
    Latecomer(Name),
    /// This member had just left when the run began, and has not returned in time with matching tags. It now counts as not
    /// selected, and gets no result.
    Deselected(Name),
}

impl RunUpdate {
    /// Returns `true` if no other update follows.
    pub const fn is_last(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::Done)
    }
}

/// A run that a member has offered to this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunOffer {
    /// The id of the run.
    pub id: RunId,
    /// The member that asks.
    pub from: Name,
    /// The time of its query clock.
    pub ltime: LamportTime,
    /// The name that the handlers must be configured for.
    pub name: Box<[u8]>,
    /// The input of the handlers.
    pub payload: Box<[u8]>,
    /// The time by which the handlers must have ended. It is final only once the run is confirmed.
    pub until: Time,
    /// Set if the asker expects the handlers to restart this agent, so that their result should outlast it. It is
    /// final only once the run is confirmed.
    pub awaits_restart: bool,
}

impl RunOffer {
    /// Returns the words for this run in the log.
    pub(crate) fn title(&self) -> RunTitle {
        RunTitle {
            id: self.id,
            name: Name::new(&self.name),
            from: self.from.clone(),
        }
    }
}

/// What the log says about an offered run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RunTitle {
    id: RunId,
    name: Name,
    from: Name,
}

impl fmt::Display for RunTitle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, name, from } = self;
        write!(f, "Run {id} of '{name}' from '{from}'")
    }
}

/// What a driver has to do about a run on its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum RunStep {
    /// Queue it, and answer with [`Report::RunReady`](crate::Report::RunReady), or decline it with
    /// [`Report::RunEnded`](crate::Report::RunEnded). No handler may start yet.
    Offered,
    /// Start its handlers, end them at [`RunOffer::until`], and answer with
    /// [`Report::RunEnded`](crate::Report::RunEnded).
    Confirmed,
    /// Remove it from the queue, because it will not be confirmed.
    Withdrawn,
}

/// A run whose handlers an earlier process of this member has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InheritedRun {
    /// The id of the run.
    pub id: RunId,
    /// Whether that process and all later ones have stopped in order, instead of crashing.
    pub is_orderly: bool,
    /// What has become of the handlers.
    pub handlers: InheritedHandlers,
}

impl InheritedRun {
    /// Creates the description of a run.
    pub const fn new(id: RunId, is_orderly: bool, handlers: InheritedHandlers) -> Self {
        Self {
            id,
            is_orderly,
            handlers,
        }
    }
}

/// The state of the handlers of an [`InheritedRun`].
// Members send it as it is, so an asker ignores an answer with a variant that it does not know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InheritedHandlers {
    /// They have outlived their agent, and this process has adopted them.
    Running,
    /// They have ended without a result for a reason that is no fault of theirs: the host has rebooted, or
    /// the agent that started them was of a release that keeps no exit codes.
    Ended,
    /// They have ended with this result, which has no output.
    Finished(RunResult),
}

impl InheritedHandlers {
    /// Updates the state for the first process after a reboot of the host, whose shutdown kills handlers.
    pub fn on_reboot(&mut self) {
        match self {
            Self::Finished(result) if !result.has_shutdown_signal() => (),
            Self::Running | Self::Ended | Self::Finished(_) => *self = Self::Ended,
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn text_is_cut_between_characters_and_binary_data_exactly() {
        let most = limits::RUN_OUTPUT_BYTES_MAX;
        let mut result = RunResult::new(RunStatus::Ok, "");
        (result.stdout, result.stderr) = ("€".repeat(most / 2).into(), vec![0x80; most + 1]);
        result.limit();
        assert!(result.stdout == "€".repeat(most / 3).as_bytes());
        assert_eq!(result.stderr.len(), most);
    }
}
