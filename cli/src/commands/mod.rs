//! The commands, one module each.
//!
//! A command has three parts:
//!
//! 1. A struct that derives `clap::Parser`, with a field for each flag. Its doc comments are the help
//!    text, from which the manual page, the completions and docs/reference/commands.md follow.
//!    `RpcArgs` and `OutputArgs` add the flags that most commands share.
//! 2. An implementation of [`ClientCommand`]. It gets the parsed flags and the operands, calls the
//!    agent through an `rpc::Client`, and prints the result, usually with `output::show`. A
//!    [`Failure`] decides what else is printed, and the exit code. `tags.rs` is a short example.
//! 3. A row in [`ENTRIES`], and its name in a group of `help.rs` in the crate's root.
//!
//! A `ClientCommand` prints its errors on stdout, as Serf does. Commands with other rules for errors
//! or exit codes, such as `health` and `run`, have a function `run` that parses the words itself.
//!
//! Four modules are no commands: `selection.rs` and `node_set.rs` select members by name and tag,
//! `explain.rs` says why a result may be empty or incomplete, and `service.rs` has what `watch` and
//! `check` share.

pub(crate) mod agent;
mod check;
mod demo;
mod event;
mod explain;
mod force_leave;
mod health;
mod help;
mod info;
mod join;
mod keygen;
mod keys;
mod leave;
mod members;
mod monitor;
mod node_set;
mod query;
mod reachability;
mod rtt;
mod run;
mod selection;
mod service;
mod status;
mod tags;
pub(crate) mod version;
mod watch;
mod why;
mod xray;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::process::ExitCode;
use std::time::Instant;

use clap::{Command, CommandFactory, Parser};
use villein::internal::log::text::escape_line;
use villein_daemon::config::tag_pair;
use villein_daemon::sys::{self, Signal};

use crate::error::ErrorMessage;
use crate::mistakes::{Operands, point_out};
use crate::rpc::ConnectError;
use crate::{args, ui};

/// All commands, sorted by name.
pub(crate) const ENTRIES: [Entry; 24] = [
    entry("agent", agent::command, agent::run_command),
    entry("check", check::CheckArgs::command, check::run),
    entry("demo", demo::Demo::command, demo::run),
    client::<event::Event>("event"),
    client::<force_leave::ForceLeave>("force-leave"),
    entry("health", health::Health::command, health::run).checked(Operands::Ignored("")),
    entry("help", help::Help::command, help::run),
    client::<info::Info>("info"),
    client::<join::Join>("join"),
    entry("keygen", keygen::Keygen::command, keygen::run).checked(Operands::Ignored("")),
    client::<keys::Keys>("keys"),
    client::<leave::Leave>("leave"),
    client::<members::Members>("members"),
    client::<monitor::Monitor>("monitor"),
    client::<query::Query>("query"),
    client::<reachability::Reachability>("reachability"),
    client::<rtt::Rtt>("rtt"),
    entry("run", run::RunArgs::command, run::run).checked(Operands::CheckedPayload),
    entry("status", status::StatusArgs::command, status::run).checked(Operands::Command),
    client::<tags::Tags>("tags"),
    entry("version", version::Version::command, version::run).checked(Operands::Ignored("")),
    entry("watch", watch::WatchArgs::command, watch::run).checked(Operands::Command),
    client::<why::Why>("why"),
    entry("xray", xray::Xray::command, xray::run),
];

/// A command: its name, clap definition and function.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) name: &'static str,
    pub(crate) definition: fn() -> Command,
    main: EntryPoint,
    /// How `mistakes/` should check the command line. `None` if the command needs no check, or if
    /// `main` calls `point_out` itself.
    operands: Option<Operands>,
}

type EntryPoint = fn(&[OsString]) -> ExitCode;

impl Entry {
    /// Runs the command with the arguments after its name.
    pub(crate) fn run(self, words: &[OsString]) -> ExitCode {
        match self.operands {
            Some(operands) => point_out(self.definition, operands, words, self.main),
            None => (self.main)(words),
        }
    }

    /// Adds warnings and hints about the command line.
    const fn checked(self, operands: Operands) -> Self {
        Self {
            operands: Some(operands),
            ..self
        }
    }
}

/// Returns the command with this name.
pub(crate) fn find_entry(name: &OsStr) -> Option<Entry> {
    ENTRIES.into_iter().find(|entry| name == entry.name)
}

const fn entry(name: &'static str, definition: fn() -> Command, main: EntryPoint) -> Entry {
    Entry {
        name,
        definition,
        main,
        operands: None,
    }
}

const fn client<T: ClientCommand>(name: &'static str) -> Entry {
    entry(name, T::command, run_client::<T>)
}

/// A command that prints a result and ends. All but `demo` and `xray` connect to a running agent.
trait ClientCommand: Parser {
    /// What the command does with the words after its flags.
    const OPERANDS: Operands = Operands::Names;

    /// Runs the command and prints its result.
    fn run(self, operands: Vec<OsString>) -> Result<(), Failure>;
}

/// Reason for an exit code other than 0. It is 1 unless noted. Messages go to stdout.
#[derive(Debug)]
enum Failure {
    /// An error message.
    Error(ErrorMessage),
    /// An error message about the operands, followed by the help text.
    BadOperands(&'static str),
    /// The flags are invalid or request no operation, so the help text is printed.
    Usage,
    /// The error has already been printed.
    Printed,
    /// The command has printed faults of the cluster: exit code 2.
    Faults,
}

impl From<ErrorMessage> for Failure {
    fn from(error: ErrorMessage) -> Self {
        Self::Error(error)
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self::Error(text.into())
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        Self::Error(error.into())
    }
}

/// Parses the flags of a command and runs it.
fn run_client<T: ClientCommand>(words: &[OsString]) -> ExitCode {
    point_out(T::command, T::OPERANDS, words, parse_and_run::<T>)
}

fn parse_and_run<T: ClientCommand>(words: &[OsString]) -> ExitCode {
    let result = match args::parse::<T>(words) {
        Ok((flags, operands)) => flags.run(operands),
        Err(error) => {
            if let Some(line) = error.line() {
                ui::complain(line);
            }
            Err(Failure::Usage)
        }
    };
    match result {
        Ok(()) => return ExitCode::SUCCESS,
        Err(Failure::Error(error)) => {
            ui::print(&error.text);
            error.print_hint();
        }
        Err(Failure::Printed) => {}
        Err(Failure::Faults) => return ExitCode::from(2),
        Err(Failure::Usage) => ui::print(crate::help::command(&T::command())),
        Err(Failure::BadOperands(complaint)) => {
            ui::print(complaint);
            ui::print("");
            ui::print(crate::help::command(&T::command()));
        }
    }
    ExitCode::FAILURE
}

/// Prints an error and its hint on stderr, for a command whose stdout is only its result.
fn report_error(error: &ErrorMessage) {
    ui::complain(escape_line(error.text.as_bytes()));
    error.print_hint();
}

/// Returns the operands of `event` and `query`. `missing` is the error message if there are none.
fn name_and_payload(
    operands: Vec<OsString>,
    missing: &'static str,
) -> Result<(OsString, Option<OsString>), Failure> {
    let mut operands = operands.into_iter();
    let name = operands.next().ok_or(Failure::BadOperands(missing))?;
    let payload = operands.next();
    if operands.next().is_some() {
        return Err(Failure::BadOperands(
            "Too many command line arguments. Only a name and payload must be specified.",
        ));
    }
    Ok((name, payload))
}

/// Returns the current time, for timeouts and elapsed times. It wraps `Instant::now`, which
/// `clippy.toml` forbids elsewhere.
#[expect(clippy::disallowed_methods, reason = "no rule depends on it")]
fn stopwatch() -> Instant {
    Instant::now()
}

/// Makes an interrupt end the process with this exit code.
fn exit_on_interrupt(code: i32) -> Result<(), String> {
    on_signal(&[Signal::Interrupt], move || std::process::exit(code))
}

/// Calls `act` in another thread whenever one of these signals arrives.
fn on_signal(signals: &[Signal], mut act: impl FnMut() + Send + 'static) -> Result<(), String> {
    sys::on_signal(signals, move |_| act())
        .map_err(|error| format!("Error handling interrupts: {error}"))
}

/// Parses the values of a flag for tags, which have the form `KEY=VALUE`. The error is a complete
/// message.
fn tag_map(tags: Vec<OsString>) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, String> {
    let pair =
        |tag: OsString| tag_pair(tag.as_encoded_bytes()).map_err(|error| format!("Error: {error}"));
    tags.into_iter().map(pair).collect()
}
