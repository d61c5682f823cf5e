//! The `serf run` command.
//!
//! The agent does the work: it selects the members, starts them in batches and collects their
//! results (`serf/run/` in the core). The agent that this command connects to is called the *asking
//! agent*. This command checks the flags, sends one request, and turns the agent's records into a
//! report. Exit code 1 promises that nothing was sent, so everything that can fail comes before
//! that request.
//!
//! | File | Job |
//! |---|---|
//! | `follow.rs` | Reads the records, and handles signals and a silent agent |
//! | `own_restart.rs` | Waits for the restart of the asking agent itself |
//! | `printer.rs` | Decides what to print, and when |
//! | `report.rs`, `json.rs` | The report as text and as JSON |
//! | `results.rs` | The results so far |
//! | `stdout.rs` | Standard output that cannot block the exit |

mod follow;
mod json;
mod own_restart;
mod printer;
mod report;
mod results;
mod stdout;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::Read as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{CommandFactory as _, Parser};
use villein::internal::os::stdio;
use villein_core::internal::go::duration;
use villein_core::internal::limits::RUN_PAYLOAD_BYTES_MAX;
use villein_core::internal::time::nanos;
use villein_core::run::{Amount, Run, RunError};
use villein_core::{Contact, Name, Status};
use villein_daemon::config::tag_pair;
use villein_daemon::rpc_protocol::texts::KnownError;
use villein_daemon::rpc_protocol::{self as rpc, RunSelection};

use self::follow::{Follower, HEARTBEAT_LIMIT};
use self::own_restart::{OwnRestart, alive_members};
use self::printer::{Format, Printer};
use self::report::{RunReport, left_line};
use self::results::Results;
use self::stdout::Stdout;
use crate::client::explain::{contact, warn_about_contact};
use crate::client::selection::{SelectionArgs, is_unknown_tag};
use crate::client::{report_error, stopwatch};
use crate::error::{ErrorMessage, Hint};
use crate::output::lossy;
use crate::rpc::{AcceptedRun, Client, RpcArgs, RpcError};
use crate::{args, mistakes, ui};

/// Runs the handlers that members have configured for query:NAME, at most once on each member, and
/// prints a result for each. The payload is their standard input. It can have up to 64 KiB, and -
/// reads it from standard input. The first Ctrl-C starts no more members, the second one exits.
///
/// The exit code is 0 if all members are ok, 1 if nothing was sent, 2 if some failed, timed out,
/// have no handler or were skipped, 3 if some are unreachable or unknown, 4 if the report could not
/// be written, and 130 after Ctrl-C.
#[derive(Debug, Parser)]
#[command(
    about = "Run a handler on many members, with a result for each",
    long_about
)]
#[command(override_usage = "serf run [options] name [payload]")]
#[command(
    after_help = "serf run uptime\nserf run -node='web[01-30],db1' reload\n\
                        serf run -tag role=web -batch=10% -max-errors=1 deploy v42\n\
                        serf run -wait-for-restart=10m -pause=30s reboot"
)]
pub(crate) struct RunArgs {
    /// Output format: text, json, or jsonl for one line per result as it arrives
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    format: String,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Run on at most this many members at once, such as 5, or 10% of the live ones (default all, or 1 with -wait-for-restart)
    #[arg(long, value_name = "NUMBER")]
    batch: Option<Amount>,
    /// With -batch, start no more members after more errors than this, such as 1 or 5% (default 0)
    #[arg(long, value_name = "NUMBER")]
    max_errors: Option<Amount>,
    /// Time limit for the handler on each member, and separately for its wait behind other handlers
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "60s")]
    timeout: i64,
    /// The handler restarts the agent or its host: wait up to this long for each member to return
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    wait_for_restart: Option<i64>,
    /// Wait this long after each member before its slot is reused. A restarted agent must stay up
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    pause: Option<i64>,
    /// Print a line to standard error when a member starts or ends, and at each pause
    #[arg(long)]
    verbose: bool,
    /// List the selected members, and run nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    rpc: RpcArgs,
}

/// The payload operand that stands for standard input.
const STDIN: &[u8] = b"-";

/// Runs the command. Errors go to standard error, so that standard output is only the report.
pub(crate) fn run(words: &[OsString]) -> ExitCode {
    match execute(words) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            report_error(&error);
            ExitCode::FAILURE
        }
    }
}

/// Returns the exit code. An error means that nothing was sent.
fn execute(words: &[OsString]) -> Result<u8, ErrorMessage> {
    let usage = |error| format!("Error: {error}. See serf run -help");
    let not_started = |error| format!("Error: {error}. Nothing was started");
    let (args, operands) = args::parse::<RunArgs>(words).map_err(|it| usage(it.to_string()))?;
    if !words.iter().any(|word| word == "--") {
        reject_late_flags(&operands).map_err(usage)?;
    }
    let operands = Vec::from_iter(operands.into_iter().map(OsString::into_encoded_bytes));
    let format = Format::parse(&args.format).map_err(usage)?;
    let handler = Handler::parse(&operands).map_err(usage)?;
    args.check_batch().map_err(usage)?;
    let members = args.selection.members_if_malformed(&args.rpc);
    let mut run = args.request(handler, &members).map_err(usage)?;

    let mut client = Client::connect(&args.rpc)?;
    let stats = client.stats_if_allowed().map_err(not_started)?;
    // An agent that is joining refuses the run, and says why.
    let contact = stats.and_then(|it| contact(&it));
    warn_about_contact(
        contact.filter(|&it| run.dry_run || run.nodes.is_some() || it != Contact::Joining),
    );
    // A valid range such as `n1..2` may also be a member's name, which takes precedence.
    if members.is_empty() && args.selection.is_ambiguous() {
        let members = client.members().map_err(not_started)?;
        args.set_names(&mut run, &members).map_err(usage)?;
    }
    if run.dry_run {
        let selection = select(&mut client, &run)?;
        let alive = alive_members(&mut client).map_err(not_started)?;
        printer::dry_run(format, &run, &selection, &not_alive(&selection, &alive))?;
        return Ok(0);
    }
    start(client, &args, &run, &operands, format)
}

/// Sends the run and follows it to its end. Returns the exit code, like [`execute`].
fn start(
    mut client: Client,
    args: &RunArgs,
    run: &Run,
    operands: &[Vec<u8>],
    format: Format,
) -> Result<u8, ErrorMessage> {
    let has_percentage = matches!(run.batch, Some(Amount::Percent(_)))
        || matches!(run.max_errors, Amount::Percent(_));
    let alive = if run.wait_for_restart.is_some() || has_percentage {
        alive_members(&mut client).map_err(|error| error.context("Error"))?
    } else {
        Vec::new()
    };
    let must_exit = Arc::default();
    let signals = follow::listen(Arc::clone(&must_exit))?;
    let stdout = Stdout::open(must_exit).map_err(|error| printer::write_error(&error))?;
    let began = stopwatch();
    let request = rpc::RunRequest {
        heartbeat: nanos(HEARTBEAT_LIMIT),
        ..run.into()
    };
    let AcceptedRun { seq, selection } = match client.run(request) {
        Ok(accepted) => accepted,
        Err(error @ RpcError::Refused(_)) => {
            return Err(refusal(&mut client, run, error));
        }
        // The agent may have read the request, so exit code 1 would promise too much.
        Err(error) => {
            ui::complain(format!(
                "Error: {error}. It is unknown whether the run has started"
            ));
            return Ok(3);
        }
    };
    let capacity = selection.members.len() - not_alive(&selection, &alive).len();
    let restart = OwnRestart::new(args.rpc.clone(), run, &selection, alive);
    let report = RunReport {
        id: &selection.id,
        run,
        operands,
        rpc_addr: args.rpc.rpc_addr.as_deref(),
        capacity,
        results: Results::new(selection.members, selection.left),
        took: Duration::ZERO,
    };
    let printer = Printer::new(report, stdout, format, args.verbose, began);
    Ok(Follower::new(printer, signals).follow(client, seq, restart))
}

/// Returns the selected members that are not among the `alive` ones.
fn not_alive(selection: &RunSelection, alive: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let alive = BTreeSet::from_iter(alive);
    let members = selection.members.iter();
    members.filter(|it| !alive.contains(it)).cloned().collect()
}

/// Returns the members that a run would select.
fn select(client: &mut Client, run: &Run) -> Result<RunSelection, ErrorMessage> {
    dry_run(client, run).map_err(|error| refusal(client, run, error))
}

fn dry_run(client: &mut Client, run: &Run) -> Result<RunSelection, RpcError> {
    let request = rpc::RunRequest {
        dry_run: true,
        ..run.into()
    };
    Ok(client.run(request)?.selection)
}

/// Describes why a run has not started. If all matching members have left, it names them.
fn refusal(client: &mut Client, run: &Run, error: RpcError) -> ErrorMessage {
    if error.known() == Some(KnownError::RunHasNoMatch)
        && run.nodes.is_none()
        && let Some(line) = left_line(&matching_left_members(client, run))
    {
        return format!("Error: {error}. {line}").into();
    }
    let has_no_match = error.known() == Some(KnownError::RunHasNoMatch);
    let mut message = error.context_of_newer_command("Error");
    if has_no_match && let Ok(members) = client.members() {
        let unknown = run
            .tags
            .iter()
            .find(|(key, pattern)| is_unknown_tag(key, pattern, &members));
        message.hint = unknown.map(|(key, _)| Hint::UnknownTag(lossy(key)));
    }
    message
}

/// Returns the members that a run would select if they had not left. An agent selects such a
/// member if it is named, so a dry run with all their names finds them.
fn matching_left_members(client: &mut Client, run: &Run) -> Vec<Vec<u8>> {
    let mut left = client.members().unwrap_or_default();
    left.retain(|member| matches!(member.read_status(), Status::Left | Status::Leaving));
    let mut named = run.clone();
    named.nodes = Some(left.iter().map(|member| Name::new(&member.name)).collect());
    match dry_run(client, &named) {
        Ok(selection) => selection.members,
        Err(_) => Vec::new(),
    }
}

/// Fails if an operand looks like a flag. Flags end at the first operand, so
/// `serf run deploy -dry-run` would really deploy, with the payload `-dry-run`.
fn reject_late_flags(operands: &[OsString]) -> Result<(), String> {
    let command = RunArgs::command();
    for word in operands {
        if let Some(flag) = mistakes::meant_flag(&command, &word.to_string_lossy()) {
            return Err(format!(
                "put -{flag} before the name, or put -- before the name if it is the payload"
            ));
        }
    }
    Ok(())
}

/// The operands: which handler to run, and its standard input.
#[derive(Clone, Copy)]
struct Handler<'a> {
    name: &'a [u8],
    /// The payload itself, or [`STDIN`].
    payload: &'a [u8],
}

impl<'a> Handler<'a> {
    fn parse(operands: &'a [Vec<u8>]) -> Result<Self, String> {
        match operands {
            [] => Err("the name of a handler is missing".into()),
            [name] => Ok(Self { name, payload: &[] }),
            [name, payload] => Ok(Self { name, payload }),
            _ => Err("too many arguments: quote a payload that has spaces".into()),
        }
    }
}

impl RunArgs {
    /// Fails for a flag that has no effect without `-batch`.
    fn check_batch(&self) -> Result<(), String> {
        let has_batch = self.batch.is_some() || self.wait_for_restart.is_some();
        if self.max_errors.is_some() && !has_batch {
            return Err(
                "-max-errors needs -batch, because otherwise all members start at once".into(),
            );
        }
        if self.pause.is_some() && !has_batch {
            return Err("-pause needs -batch, because otherwise all members start at once".into());
        }
        Ok(())
    }

    /// Returns the run that the command line describes.
    fn request(&self, handler: Handler<'_>, members: &[rpc::Member]) -> Result<Run, String> {
        let Handler { name, payload } = handler;
        let mut run = Run::new(name);
        self.set_names(&mut run, members)?;
        let tags = self.selection.tag.iter();
        let tags = tags.map(|tag| tag_pair(tag.as_encoded_bytes()));
        run.tags = tags
            .collect::<Result<_, _>>()
            .map_err(|error| format!("{error}: expected KEY=REGEXP"))?;
        run.batch = self.batch;
        run.dry_run = self.dry_run;
        run.max_errors = self.max_errors.unwrap_or(run.max_errors);
        // A negative time becomes zero, which `check` refuses. But zero is a valid pause.
        let duration = |nanos: i64| Duration::from_nanos(nanos.try_into().unwrap_or(0));
        if self.pause.is_some_and(i64::is_negative) {
            return Err(RunError::Pause.to_string());
        }
        run.timeout = duration(self.timeout);
        run.wait_for_restart = self.wait_for_restart.map(duration);
        run.apply_default_batch();
        run.pause = duration(self.pause.unwrap_or(0));
        // A wrong flag is reported before the command waits for standard input.
        run.check().map_err(|error| error.to_string())?;
        run.payload = if payload == STDIN {
            read_payload()?
        } else {
            payload.into()
        };
        run.check().map_err(|error| error.to_string())?;
        Ok(run)
    }

    /// Applies `-node` and `-exclude`. The name of one of the `members` wins over a range.
    fn set_names(&self, run: &mut Run, members: &[rpc::Member]) -> Result<(), String> {
        let names = self.selection.names(members)?;
        let convert = |names: Vec<Vec<u8>>| Vec::from_iter(names.iter().map(Name::new));
        run.nodes = if names.nodes.is_empty() {
            None
        } else {
            Some(convert(names.nodes))
        };
        run.exclude = convert(names.excluded);
        Ok(())
    }
}

/// Reads standard input, up to one byte beyond the limit.
fn read_payload() -> Result<Box<[u8]>, String> {
    let mut payload = Vec::new();
    let mut input = stdio::stdin().take(RUN_PAYLOAD_BYTES_MAX as u64 + 1);
    let read = input.read_to_end(&mut payload);
    read.map_err(|error| format!("cannot read the payload: {error}"))?;
    // The report's `Retry:` command repeats the `-`, but not the pipe before it. Pasted as it is,
    // it would otherwise run with an empty payload, and succeed.
    if payload.is_empty() {
        return Err("standard input is empty: pipe the payload in, or leave out '-'".into());
    }
    Ok(payload.into())
}
