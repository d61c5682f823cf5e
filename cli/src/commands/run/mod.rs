//! The `serf run` command.

mod follow;
mod json;
mod own_restart;
mod printer;
mod report;
mod results;
mod stdout;

use std::ffi::OsString;
use std::io::{self, Read as _};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{CommandFactory as _, Parser};
use villein_core::limits::RUN_PAYLOAD_BYTES_MAX;
use villein_core::phrases::NotAlive;
use villein_core::time::nanos;
use villein_core::{Amount, Name, Run, RunError, RunResult, RunStatus};
use villein_daemon::rpc::protocol::{self as rpc, RunSelection};

use self::follow::{Follower, HEARTBEAT_LIMIT};
use self::own_restart::{OwnRestart, alive_members};
use self::printer::{Format, Printer};
use self::report::{Report, left_line};
use self::results::Results;
use self::stdout::Stdout;
use super::selection::SelectionArgs;
use super::{report_error, stopwatch, warn_without_contact};
use crate::go::duration;
use crate::rpc::{Client, RpcArgs, RpcError, newer_command};
use crate::{args, mistakes, ui};
use villein_daemon::config::tag_pair;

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
                        serf run -batch=1 -wait-for-restart=10m -pause=30s reboot"
)]
pub(crate) struct RunArgs {
    /// Output format: text, json, or jsonl for one line per result as it arrives
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    format: String,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Run on at most this many members at once, such as 5 or 10% (default all)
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
    ExitCode::from(execute(words).unwrap_or_else(|error| {
        report_error(&error);
        1
    }))
}

/// Returns the exit code. An error means that nothing was sent.
fn execute(words: &[OsString]) -> Result<u8, String> {
    let usage = |error| format!("Error: {error}. See serf run -help");
    let (args, operands) = args::parse::<RunArgs>(words).map_err(|it| usage(it.to_string()))?;
    if !words.iter().any(|word| word == "--") {
        reject_late_flags(&operands).map_err(usage)?;
    }
    let operands = Vec::from_iter(operands.into_iter().map(OsString::into_encoded_bytes));
    let format = Format::parse(&args.format).map_err(usage)?;
    let mut run = args.request(&operands).map_err(usage)?;
    let mut client = Client::connect(&args.rpc)?;
    warn_without_contact(&mut client).map_err(|it| format!("Error: {it}. Nothing was started"))?;
    if args.selection.is_ambiguous() {
        let members = client.members();
        let members = members.map_err(|it| format!("Error: {it}. Nothing was started"))?;
        args.set_names(&mut run, &members).map_err(usage)?;
    }
    check_support(&mut client, &run)?;
    if run.dry_run {
        let mut selection = select(&mut client, &run)?;
        adopt_named(&mut selection);
        return printer::dry_run(format, &run, &selection).map(|()| 0);
    }
    let alive = match run.wait_for_restart {
        Some(_) => alive_members(&mut client)?,
        None => Vec::new(),
    };
    let must_exit = Arc::default();
    let signals = follow::listen(Arc::clone(&must_exit))?;
    let stdout = Stdout::open(must_exit).map_err(|error| printer::write_error(&error))?;
    let began = stopwatch();
    let request = rpc::RunRequest {
        heartbeat: nanos(HEARTBEAT_LIMIT),
        ..(&run).into()
    };
    let (seq, mut selection) = match client.run(request) {
        Ok(started) => started,
        Err(error @ RpcError::Refused(_)) => {
            return Err(refusal(&mut client, &run, &error));
        }
        // The agent may have read the request, so exit code 1 would promise too much.
        Err(error) => {
            ui::complain(format!(
                "Error: {error}. It is unknown whether the run has started"
            ));
            return Ok(3);
        }
    };
    let adopted = adopt_named(&mut selection);
    let restart = OwnRestart::new(args.rpc.clone(), &run, &selection, alive);
    let report = Report {
        id: &selection.id,
        run: &run,
        operands: &operands,
        rpc_addr: args.rpc.rpc_addr.as_deref(),
        results: Results::new(selection.members, selection.left),
        took: Duration::ZERO,
    };
    let mut printer = Printer::new(report, stdout, format, args.verbose, began);
    for name in adopted {
        let result = RunResult::new(RunStatus::Unreachable, NotAlive::Left.to_string());
        printer.on_result(&name, result);
    }
    Ok(Follower::new(printer, signals).follow(client, seq, restart))
}

/// Returns the members that a run would select.
fn select(client: &mut Client, run: &Run) -> Result<RunSelection, String> {
    dry_run(client, run).map_err(|error| refusal(client, run, &error))
}

fn dry_run(client: &mut Client, run: &Run) -> Result<RunSelection, RpcError> {
    let request = rpc::RunRequest {
        dry_run: true,
        ..run.into()
    };
    client.run(request).map(|(_, selection)| selection)
}

/// Describes why a run has not started. If all matching members have left, it names them.
fn refusal(client: &mut Client, run: &Run, error: &RpcError) -> String {
    let mut text = format!("Error: {}", newer_command(error));
    if *error == RpcError::Refused(RunError::NoMatch.to_string().into()) && run.nodes.is_none() {
        // A member that has left is selected if it is named.
        let members = client.members().unwrap_or_default();
        let left = members
            .iter()
            .filter(|it| matches!(&*it.status, b"left" | b"leaving"));
        let mut named = run.clone();
        named.nodes = Some(left.map(|it| Name::new(&it.name)).collect());
        if let Some(line) = dry_run(client, &named)
            .ok()
            .and_then(|it| left_line(&it.members))
        {
            text.extend([". ", &line]);
        }
    }
    text
}

/// Fails if the agent would ignore a flag, as 0.2.0 does with fields that it does not know.
fn check_support(client: &mut Client, run: &Run) -> Result<(), String> {
    let flags = [
        ("-wait-for-restart", run.wait_for_restart.is_some()),
        ("-pause", !run.pause.is_zero()),
        ("-exclude", !run.exclude.is_empty()),
    ];
    match flags.into_iter().find(|(_, is_set)| *is_set) {
        Some((flag, _)) if select(client, run)?.process.is_empty() => Err(format!(
            "Error: the asking agent runs Villein 0.2.0, which is too old for {flag}. Upgrade and \
             restart it first, or ask a newer one with -rpc-addr. Nothing was started"
        )),
        _ => Ok(()),
    }
}

/// Adds the named members that an agent of 0.2.0 has omitted because they have left, and returns
/// them.
fn adopt_named(selection: &mut RunSelection) -> Vec<Vec<u8>> {
    if !selection.process.is_empty() {
        return Vec::new();
    }
    selection.members.extend_from_slice(&selection.left);
    std::mem::take(&mut selection.left)
}

/// Flags end at the first operand, so `serf run deploy -dry-run` would deploy with that payload.
fn reject_late_flags(operands: &[OsString]) -> Result<(), String> {
    let command = RunArgs::command();
    let flag = |word: &OsString| mistakes::meant_flag(&command, &word.to_string_lossy());
    operands.iter().find_map(flag).map_or(Ok(()), |flag| {
        Err(format!(
            "put -{flag} before the name, or put -- before the name if it is the payload"
        ))
    })
}

impl RunArgs {
    /// Returns the run that the command line describes.
    fn request(&self, operands: &[Vec<u8>]) -> Result<Run, String> {
        let (name, payload) = match operands {
            [] => return Err("the name of a handler is missing".into()),
            [name] => (name, &[][..]),
            [name, payload] => (name, &payload[..]),
            _ => return Err("too many arguments: quote a payload that has spaces".into()),
        };
        if self.max_errors.is_some() && self.batch.is_none() {
            return Err(
                "-max-errors needs -batch, because otherwise all members start at once".into(),
            );
        }
        if self.pause.is_some() && self.batch.is_none() && self.wait_for_restart.is_none() {
            return Err("-pause needs -batch, because otherwise all members start at once".into());
        }
        let mut run = Run::new(name);
        self.set_names(&mut run, &self.selection.members_if_malformed(&self.rpc))?;
        let tags = self
            .selection
            .tag
            .iter()
            .map(|tag| tag_pair(tag.as_encoded_bytes()));
        run.tags = tags
            .collect::<Result<_, _>>()
            .map_err(|error| format!("{error}: expected KEY=REGEXP"))?;
        (run.batch, run.dry_run) = (self.batch, self.dry_run);
        run.max_errors = self.max_errors.unwrap_or(run.max_errors);
        let duration = |nanos: i64| nanos.try_into().ok().map(Duration::from_nanos);
        run.timeout = duration(self.timeout).unwrap_or_default();
        run.wait_for_restart = self
            .wait_for_restart
            .map(|it| duration(it).unwrap_or_default());
        run.pause = duration(self.pause.unwrap_or(0)).ok_or_else(|| RunError::Pause.to_string())?;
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
        run.nodes = Some(convert(names.nodes)).filter(|it| !it.is_empty());
        run.exclude = convert(names.excluded);
        Ok(())
    }
}

/// Reads standard input, up to one byte beyond the limit.
fn read_payload() -> Result<Box<[u8]>, String> {
    let mut payload = Vec::new();
    let mut input = io::stdin().take(RUN_PAYLOAD_BYTES_MAX as u64 + 1);
    let read = input.read_to_end(&mut payload);
    read.map_err(|error| format!("cannot read the payload: {error}"))?;
    // A pasted retry line would otherwise deploy nothing, and succeed.
    if payload.is_empty() {
        return Err("standard input is empty: pipe the payload in, or leave out '-'".into());
    }
    Ok(payload.into())
}
