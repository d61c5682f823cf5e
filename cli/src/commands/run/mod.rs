//! The `serf run` command.

mod node_set;
mod report;
mod results;
mod shell;

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use clap::{CommandFactory as _, Parser};
use serde_json::json;
use villein::daemon::Signal;
use villein::daemon::escape_line;
use villein::daemon::rpc::protocol::{RunRecord, RunSelection};
use villein_core::limits::RUN_PAYLOAD_BYTES_MAX;
use villein_core::{Amount, Name, Run};

use self::report::Report;
use self::results::Results;
use super::stopwatch;
use crate::agent::tag_pair;
use crate::go::duration;
use crate::output::{self, Form, Output, OutputArgs, lossy};
use crate::rpc::{Client, RpcArgs, RpcError, newer_command};
use crate::{args, ui};

/// Runs the handlers that members have configured for query:NAME, at most once on each member, and
/// prints a result for each. The payload is their standard input. It can have up to 64 KiB, and -
/// reads it from standard input. The first Ctrl-C starts no more members, the second one exits.
///
/// The exit code is 0 if all members are ok, 1 if nothing was sent, 2 if some failed, timed out,
/// have no handler or were skipped, 3 if some are unreachable or unknown, and 130 after Ctrl-C.
#[derive(Debug, Parser)]
#[command(
    about = "Run a handler on many members, with a result for each",
    long_about
)]
#[command(override_usage = "serf run [options] name [payload]")]
#[command(
    after_help = "serf run uptime\nserf run -node='web[01-30],db1' reload\n\
                        serf run -tag role=web -batch=10% -max-errors=1 deploy v42"
)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    output: OutputArgs,
    #[arg(long, value_name = "SET")]
    #[arg(help = "Select only these members: names or ranges, such as web[01-30],db1")]
    node: Vec<OsString>,
    /// Select only members with a tag whose whole value matches
    #[arg(long, value_name = "KEY=REGEXP")]
    tag: Vec<OsString>,
    /// Run on at most this many members at once, such as 5 or 10% (default all)
    #[arg(long, value_name = "NUMBER")]
    batch: Option<Amount>,
    /// With -batch, start no more members after more errors than this, such as 1 or 5% (default 0)
    #[arg(long, value_name = "NUMBER")]
    max_errors: Option<Amount>,
    /// Time limit for each member, including the wait behind its other handlers
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "60s")]
    timeout: i64,
    /// List the selected members, and run nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    rpc: RpcArgs,
}

/// The payload operand that stands for standard input.
const STDIN: &[u8] = b"-";
/// Interval at which the command looks for Ctrl-C and updates its progress.
const TICK: Duration = Duration::from_millis(50);
const INTERRUPTED: u8 = 130;

/// Runs the command. Errors go to standard error, so that standard output is only the report.
pub(crate) fn run(words: &[OsString]) -> ExitCode {
    ExitCode::from(execute(words).unwrap_or_else(|error| {
        ui::complain(escape_line(error.as_bytes()));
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
    let form = args
        .output
        .form()
        .map_err(|_| usage("-format must be text or json".into()))?;
    let run = args.request(&operands).map_err(usage)?;
    let mut client = Client::connect(&args.rpc)?;
    let (sender, interrupts) = sync_channel(2);
    super::on_signal(&[Signal::Interrupt], move || _ = sender.try_send(()))?;
    let began = stopwatch();
    let (seq, selection) = match client.run((&run).into()) {
        Ok(started) => started,
        Err(error @ RpcError::Refused(_)) => {
            return Err(format!("Error: {}", newer_command(&error)));
        }
        Err(error) if run.dry_run => return Err(format!("Error: {error}")),
        // The agent may have read the request, so exit code 1 would promise too much.
        Err(error) => {
            ui::complain(format!(
                "Error: {error}. It is unknown whether the run has started"
            ));
            return Ok(3);
        }
    };
    if !selection.left.is_empty() {
        let names = node_set::fold(selection.left.iter().map(Vec::as_slice));
        ui::complain(
            [
                b"Not selected, because they have left: ",
                &escape_line(&names)[..],
            ]
            .concat(),
        );
    }
    if run.dry_run {
        return output::show(&DryRun(&run, selection), form).map(|()| 0);
    }
    let mut results = Results::new(selection.members);
    let is_interrupted = follow((&mut client, seq), &interrupts, &mut results);
    // A closed connection also stops the run, and printing may block.
    drop(client);
    let report = Report {
        id: &selection.id,
        run: &run,
        operands: &operands,
        rpc_addr: args.rpc.rpc_addr.as_deref(),
        results: &results,
        took: began.elapsed(),
    };
    match form {
        Form::Text => report.lines(|line| ui::print(line)),
        Form::Json => output::show_json(&report.json())?,
    }
    Ok(if is_interrupted {
        INTERRUPTED
    } else {
        results.exit_code()
    })
}

/// Flags end at the first operand, so `serf run deploy -dry-run` would deploy with that payload.
fn reject_late_flags(operands: &[OsString]) -> Result<(), String> {
    let command = RunArgs::command();
    let is_flag = |word: &&OsString| {
        let word = word.to_string_lossy();
        let name = word
            .split('=')
            .next()
            .unwrap_or_default()
            .trim_start_matches('-');
        word.starts_with('-')
            && command
                .get_arguments()
                .any(|arg| arg.get_long() == Some(name))
    };
    operands.iter().find(is_flag).map_or(Ok(()), |flag| {
        let flag = flag.display();
        Err(format!(
            "put {flag} before the name, or put -- before the name if it is the payload"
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
        let mut run = Run::new(name);
        if !self.node.is_empty() {
            let names = node_set::expand(self.node.iter().map(|set| set.as_encoded_bytes()))?;
            run.nodes = Some(names.iter().map(Name::new).collect());
        }
        let tags = self.tag.iter().map(|tag| tag_pair(tag.as_encoded_bytes()));
        run.tags = tags
            .collect::<Result<_, _>>()
            .map_err(|error| format!("{error}: expected KEY=REGEXP"))?;
        (run.batch, run.dry_run) = (self.batch, self.dry_run);
        run.max_errors = self.max_errors.unwrap_or(run.max_errors);
        run.timeout = Duration::from_nanos(self.timeout.try_into().unwrap_or(0));
        run.check().map_err(|error| error.to_string())?;
        run.payload = if payload == STDIN {
            read_payload()?
        } else {
            payload.into()
        };
        run.check().map_err(|error| error.to_string())?;
        Ok(run)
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

/// Collects the results until each member has one. Returns `true` after Ctrl-C.
fn follow(
    (client, seq): (&mut Client, u64),
    interrupts: &Receiver<()>,
    results: &mut Results,
) -> bool {
    const LOST: &str = "the connection to the asking agent was lost";
    let mut progress = Progress::new();
    let mut is_interrupted = false;
    let (started, others) = loop {
        if interrupts.try_recv().is_ok() {
            if std::mem::replace(&mut is_interrupted, true) {
                break ("still running", "the asking agent did not report it");
            }
            progress.clear();
            ui::complain(
                "Starting no more members. Press Ctrl-C again to stop waiting for the running ones.",
            );
            // If the connection is lost, the next read notices that.
            _ = client.stop_run(seq);
        }
        match client.next_run_record(TICK) {
            Ok(Some(RunRecord::Started(name))) => results.start(name.as_bytes()),
            Ok(Some(RunRecord::Result(name, result))) => results.add(name.as_bytes(), result),
            Ok(Some(RunRecord::Done)) => break (LOST, LOST),
            Ok(None) => {}
            Err(_) => {
                break (
                    "it started, and then the connection to the asking agent was lost",
                    LOST,
                );
            }
        }
        progress.show(results);
    };
    progress.clear();
    results.give_up(started, others);
    is_interrupted
}

/// A line on standard error that is rewritten as results arrive, if that is a terminal.
struct Progress {
    is_terminal: bool,
    updated: std::time::Instant,
    is_shown: bool,
}

impl Progress {
    fn new() -> Self {
        Self {
            is_terminal: io::stderr().is_terminal(),
            updated: stopwatch(),
            is_shown: false,
        }
    }

    fn show(&mut self, results: &Results) {
        if self.is_terminal && self.updated.elapsed() >= 2 * TICK {
            (self.updated, self.is_shown) = (stopwatch(), true);
            _ = write!(io::stderr(), "\r{}\x1b[K", results.progress());
        }
    }

    fn clear(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}

/// The members that a run would select.
struct DryRun<'a>(&'a Run, RunSelection);

impl Output for DryRun<'_> {
    fn text(&self) -> Vec<u8> {
        let names = Vec::from_iter(self.1.members.iter().map(|name| escape_line(name)));
        names.join(&b'\n')
    }

    fn json(&self) -> serde_json::Value {
        let members = self.1.members.iter();
        json!({
            "name": lossy(&self.0.name),
            "summary": { "selected": members.len() },
            "members": Vec::from_iter(members.map(|name| json!({ "name": lossy(name) }))),
        })
    }
}
