//! The `serf check` command: runs a health check, and publishes its result as a tag.
//!
//! The main thread runs the command. Another one talks to the agent (`keeper.rs`), so that a slow
//! command does not delay the tag after the agent's restart, nor a slow agent the command.

mod keeper;
pub(super) mod tag;

use std::ffi::OsString;
use std::io::{self, Read as _};
use std::process::{Command, ExitCode};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use clap::{CommandFactory as _, Parser};
use villein_core::Level;
use villein_core::internal::go::duration;
use villein_daemon::subprocess::{Failure, Runner};
use villein_daemon::sys::Signal;
use villein_daemon::{notify_ready, sys};

use self::tag::{CheckTag, Health};
use crate::args;
use crate::client::service::{Link, log, positive, require_separator, validate_command};
use crate::client::{report_error, stopwatch};
use crate::error::ErrorMessage;
use crate::mistakes::{Operands, point_out};
use crate::output::lossy;
use crate::rpc::RpcArgs;

/// How much of the end of the command's output is logged.
const OUTPUT_BYTES_MAX: usize = 512;
/// How long to wait for the end of the output after the command has exited. A process that it has
/// left running may keep the pipe open.
const OUTPUT_DELAY_MAX: Duration = Duration::from_millis(200);

/// Runs the command at an interval, and keeps the agent's tag check.NAME at passing while it exits
/// with 0, and at failing otherwise. The first result counts at once, and a change needs two in a
/// row. The tag is restored after the agent's restart or reload, and stays as it is when the checker
/// stops. serf watch -passing=NAME omits the members that fail.
///
/// The exit code is 0 after SIGTERM or Ctrl-C, and 1 if the checker cannot work.
#[derive(Debug, Parser)]
#[command(about = "Publish the health of an application as a tag", long_about)]
#[command(override_usage = "serf check [options] name -- command [args]")]
#[command(
    after_help = "serf check web -- curl -fsS http://localhost:8080/health\n\
    serf check -interval=10s db -- pg_isready"
)]
pub(crate) struct CheckArgs {
    /// Time between the starts of two runs
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "2s")]
    interval: i64,
    /// Time limit of a run, after which it has failed
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "5s")]
    timeout: i64,
    #[command(flatten)]
    rpc: RpcArgs,
}

/// Runs the command.
pub(crate) fn run(words: &[OsString]) -> ExitCode {
    // Flags may also follow the name, so that the systemd unit can put the name first.
    let mut words = words.to_vec();
    let operands = args::split(&CheckArgs::command(), &words).operands;
    let position = operands.map_or(words.len(), |it| words.len() - it.len());
    let has_name = position < words.len() && !words[..position].ends_with(&["--".into()]);
    let name = has_name.then(|| words.remove(position));
    point_out(CheckArgs::command, Operands::Command, &words, |words| {
        let result = execute(name, words).inspect_err(report_error);
        result.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
    })
}

fn execute(name: Option<OsString>, words: &[OsString]) -> Result<(), ErrorMessage> {
    let usage = |error: String| format!("Error: {error}. See serf check -help");
    let (args, command) = args::parse::<CheckArgs>(words).map_err(|it| usage(it.to_string()))?;
    require_separator(words, &command).map_err(usage)?;
    let (Some(name), Some((program, arguments))) = (name, command.split_first()) else {
        return Err(usage("expected a name, then -- and a command".into()).into());
    };
    let tag = CheckTag::new(&name.to_string_lossy()).map_err(usage)?;
    let interval = positive("interval", args.interval).map_err(usage)?;
    let timeout = positive("timeout", args.timeout).map_err(usage)?;
    validate_command(&command).map_err(|error| format!("Error: {error}"))?;
    args.rpc.validate()?;

    let (end, ended) = sync_channel(1);
    let stop = end.clone();
    // SIGHUP has no effect, so that `pkill -HUP serf` reloads the others without ending this.
    let signals = [Signal::Interrupt, Signal::Terminate, Signal::Hangup];
    let on_signal = move |signal| {
        if signal != Signal::Hangup {
            _ = stop.try_send(Ok(()));
        }
    };
    sys::on_signal(&signals, on_signal).map_err(|it| format!("Error handling signals: {it}"))?;
    let health = Arc::new(Mutex::new(None));
    let (key, newest) = (tag.key().to_owned(), Arc::clone(&health));
    let keeper = thread::Builder::new().spawn(move || {
        let mut link = Link::default();
        loop {
            let Err(error) = keeper::keep(&args.rpc, &mut link, &key, || *lock(&newest));
            if let Err(fatal) = link.wait_after(error) {
                return end.send(Err(fatal));
            }
        }
    });
    let keeper = keeper.map_err(|error| format!("Error: {error}"))?;
    notify_ready();

    let (runner, mut last) = (Runner::default(), None);
    loop {
        let began = stopwatch();
        let mut command = Command::new(program);
        command.args(arguments);
        let (result, output) = run_once(&runner, command, timeout);
        // At a shutdown, the command may have been killed together with the checker.
        if let Ok(end) = ended.try_recv() {
            return end;
        }
        let (new, level, reason) = match result {
            Ok(()) => (Health::Passing, Level::Info, String::new()),
            Err(failure) => (Health::Failing, Level::Warn, format!(": {failure}")),
        };
        let counts = last.replace(new).is_none_or(|last| last == new);
        if counts && lock(&health).replace(new) != Some(new) {
            let (key, value) = (tag.key(), new.as_str());
            let label = if output.is_empty() { "" } else { ". Output: " };
            log(level, format!("{key} is {value}{reason}{label}{output}"));
            keeper.thread().unpark();
        }
        if let Ok(end) = ended.recv_timeout(interval.saturating_sub(began.elapsed())) {
            return end;
        }
    }
}

/// Runs the command, and returns its result and the end of its output.
fn run_once(
    runner: &Runner,
    mut command: Command,
    timeout: Duration,
) -> (Result<(), Failure>, String) {
    let (sender, output) = sync_channel(1);
    let reading = io::pipe().and_then(|(mut reader, writer)| {
        command.stdout(writer.try_clone()?).stderr(writer);
        thread::Builder::new().spawn(move || {
            let mut tail = Vec::new();
            while let Ok(1..) = (&mut reader).take(1 << 16).read_to_end(&mut tail) {
                tail.drain(..tail.len().saturating_sub(OUTPUT_BYTES_MAX));
            }
            _ = sender.send(lossy(tail.trim_ascii()));
        })
    });
    let result = reading.map_err(Failure::Start);
    let result = result.and_then(|_| runner.run(command, [].into(), timeout));
    (
        result,
        output.recv_timeout(OUTPUT_DELAY_MAX).unwrap_or_default(),
    )
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
