//! The records of the command `run`, and its conversions from and to the core's types.
//!
//! The client sends a [`RunRequest`]. The reply is a `RunSelection` with the members that will run
//! the handler. [`RunRecord`]s then report each member's progress, up to `Done`. Client and agent may
//! be of different releases, so a reader skips what it does not know.

use std::time::Duration;

use villein_core::Name;
use villein_core::internal::msgpack::{Value, WrittenBy};
use villein_core::internal::time::nanos;
use villein_core::run::{Amount, InheritedHandlers, InheritedRun, RunId, RunResult, RunStatus};

use super::codec::{blob, header};
use super::{Inherited, RunRequest};

impl From<&villein_core::run::Run> for RunRequest {
    fn from(run: &villein_core::run::Run) -> Self {
        let names = |names: &Vec<Name>| names.iter().map(|it| it.as_bytes().to_vec()).collect();
        Self {
            name: run.name.to_vec(),
            payload: run.payload.to_vec(),
            filter_nodes: run.nodes.as_ref().map(names),
            filter_tags: run.tags.clone(),
            batch: run
                .batch
                .map(|it| it.to_string())
                .unwrap_or_default()
                .into(),
            max_errors: run.max_errors.to_string().into(),
            timeout: nanos(run.timeout),
            dry_run: run.dry_run,
            exclude: names(&run.exclude),
            pause: nanos(run.pause),
            wait_for_restart: run.wait_for_restart.map_or(0, nanos),
            heartbeat: 0,
        }
    }
}

impl TryFrom<RunRequest> for villein_core::run::Run {
    type Error = String;

    fn try_from(request: RunRequest) -> Result<Self, String> {
        let mut run = Self::new(request.name);
        run.payload = request.payload.into();
        run.nodes = request
            .filter_nodes
            .map(|names| names.iter().map(Name::new).collect());
        run.tags = request.filter_tags;
        run.batch = amount("Batch", &request.batch)?;
        run.max_errors = amount("MaxErrors", &request.max_errors)?.unwrap_or(run.max_errors);
        run.dry_run = request.dry_run;
        run.exclude = request.exclude.iter().map(Name::new).collect();
        run.pause = Duration::from_nanos(request.pause);
        run.wait_for_restart = match request.wait_for_restart {
            0 => None,
            nanos => Some(Duration::from_nanos(nanos)),
        };
        if request.timeout > 0 {
            run.timeout = Duration::from_nanos(request.timeout);
        }
        Ok(run)
    }
}

/// Parses a number of members, such as `5` or `10%`. Returns `None` if the field is empty.
fn amount(field: &str, text: &[u8]) -> Result<Option<Amount>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    match String::from_utf8_lossy(text).parse() {
        Ok(amount) => Ok(Some(amount)),
        Err(error) => Err(format!("invalid {field}: {error}")),
    }
}

impl From<&InheritedRun> for Inherited {
    fn from(run: &InheritedRun) -> Self {
        let (state, reason) = match &run.handlers {
            InheritedHandlers::Running => ("running", ""),
            InheritedHandlers::Finished(result) => (result.status.as_str(), &*result.reason),
            InheritedHandlers::Ended => ("ended", ""),
        };
        let exit_code = match &run.handlers {
            InheritedHandlers::Finished(result) => result.exit_code,
            InheritedHandlers::Running | InheritedHandlers::Ended => None,
        };
        Self {
            exit_code: exit_code
                .map(|it| it.to_string())
                .unwrap_or_default()
                .into(),
            id: run.id.to_string().into(),
            is_orderly: run.is_orderly,
            state: state.into(),
            reason: reason.into(),
        }
    }
}

impl Inherited {
    /// Returns the run, unless the id is invalid or the state is one of a newer agent.
    pub fn read_run(&self) -> Option<InheritedRun> {
        let id = u64::from_str_radix(str::from_utf8(&self.id).ok()?, 16).ok()?;
        let handlers = match &*self.state {
            b"running" => InheritedHandlers::Running,
            b"ended" => InheritedHandlers::Ended,
            status => InheritedHandlers::Finished(RunResult {
                exit_code: String::from_utf8_lossy(&self.exit_code).parse().ok(),
                ..RunResult::new(
                    RunStatus::from_name(status)?,
                    String::from_utf8_lossy(&self.reason),
                )
            }),
        };
        Some(InheritedRun::new(RunId(id), self.is_orderly, handlers))
    }
}

/// A record of a run, for the client that has started it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunRecord {
    /// This member was told to start.
    Started(Name),
    /// The result of a member.
    Result(Name, RunResult),
    /// This member has left before its start, and gets another turn after all others.
    Deferred(Name),
    /// This member had just left when the run began, and has stayed away. Its result, which follows, does not count.
    Deselected(Name),
    /// This member matches, but has joined after the selection.
    Latecomer(Name),
    /// This member has restarted before its handlers ended.
    Interrupted(Name),
    /// The handlers of this member have ended, and its restart is awaited.
    Restarting(Name, RunResult),
    /// The result of a member, whose output is still being fetched.
    Fetching(Name, RunResult),
    /// All other members have their results. The agent that the client is connected to runs the
    /// handlers next.
    AskerIsNext,
    /// The agent that the client is connected to is shutting down gracefully, or leaving.
    AskerStops,
    /// The run is over.
    Done,
}

impl RunRecord {
    pub(super) fn encode(&self, seq: u64) -> Vec<u8> {
        let mut w = header(seq, &[]);
        let record = w.structure();
        match self {
            Self::Started(name) => record
                .field(b"From", name.as_bytes())
                .field(b"Type", "started"),
            Self::Interrupted(name) => record
                .field(b"From", name.as_bytes())
                .field(b"Type", "interrupted"),
            Self::Deferred(name) => record
                .field(b"From", name.as_bytes())
                .field(b"Type", "deferred"),
            Self::Deselected(name) => record
                .field(b"From", name.as_bytes())
                .field(b"Type", "deselected"),
            Self::Latecomer(name) => record
                .field(b"From", name.as_bytes())
                .field(b"Type", "joined"),
            Self::AskerIsNext => record.field(b"Type", "self-next"),
            Self::AskerStops => record.field(b"Type", "self-stop"),
            Self::Result(name, result)
            | Self::Restarting(name, result)
            | Self::Fetching(name, result) => {
                let kind = match self {
                    Self::Restarting(..) => "restarting",
                    Self::Fetching(..) => "fetching",
                    _ => "result",
                };
                let code = |code: i32| WrittenBy(move |w| _ = w.int(code.into()));
                record
                    .field(b"Duration", nanos(result.duration))
                    .field(b"ExitCode", result.exit_code.map(code))
                    .field(b"From", name.as_bytes())
                    .field(b"Reason", result.reason.as_bytes())
                    .field(b"Status", result.status.as_str())
                    .field(b"Stderr", blob(&result.stderr))
                    .field(b"Stdout", blob(&result.stdout))
                    .field(b"Truncated", result.truncated)
                    .field(b"Type", kind)
            }
            Self::Done => record.field(b"Type", "done"),
        };
        w.finish()
    }

    /// Reads a record. Returns `None` for an unknown type, which a newer agent may send.
    pub fn read(record: &Value) -> Option<Self> {
        let bytes = |field| match record.get(field) {
            Some(Value::Text(bytes) | Value::Blob(bytes)) => bytes.as_slice(),
            _ => &[],
        };
        let number = |field| match record.get(field) {
            Some(&Value::Int(number)) => Some(number),
            Some(&Value::Uint(number)) => number.try_into().ok(),
            _ => None,
        };
        let result = || {
            let status = RunStatus::from_name(bytes("Status")).unwrap_or(RunStatus::Unknown);
            let mut result = RunResult::new(status, String::from_utf8_lossy(bytes("Reason")));
            result.exit_code = number("ExitCode").and_then(|code| code.try_into().ok());
            result.stdout = bytes("Stdout").into();
            result.stderr = bytes("Stderr").into();
            result.truncated = record.get("Truncated") == Some(&Value::Bool(true));
            result.duration = Duration::from_nanos(number("Duration").map_or(0, i64::unsigned_abs));
            result
        };
        let from = Name::new(bytes("From"));
        match bytes("Type") {
            b"started" => Some(Self::Started(from)),
            b"result" => Some(Self::Result(from, result())),
            b"restarting" => Some(Self::Restarting(from, result())),
            b"fetching" => Some(Self::Fetching(from, result())),
            b"interrupted" => Some(Self::Interrupted(from)),
            b"deferred" => Some(Self::Deferred(from)),
            b"deselected" => Some(Self::Deselected(from)),
            b"joined" => Some(Self::Latecomer(from)),
            b"self-next" => Some(Self::AskerIsNext),
            b"self-stop" => Some(Self::AskerStops),
            b"done" => Some(Self::Done),
            _ => None,
        }
    }
}
