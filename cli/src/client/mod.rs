//! What the commands share as clients of an agent: [`ClientCommand`], its [`Failure`], and the
//! handling of operands and signals.
//!
//! `selection.rs` and `node_set.rs` select members by name and tag, `explain.rs` says why a result
//! may be empty or incomplete, and `service.rs` has what `watch` and `check` share.

pub(crate) mod countdown;
pub(crate) mod explain;
pub(crate) mod node_set;
pub(crate) mod selection;
pub(crate) mod service;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use villein::internal::os::console::escape_line;
use villein_daemon::config::tag_pair;
use villein_daemon::sys::{self, Signal};

use crate::error::ErrorMessage;
use crate::mistakes::{Operands, point_out, print_warnings, refuse_slips};
use crate::rpc::ConnectError;
use crate::{args, ui};

/// A command that prints a result and ends. All but `demo` and `xray` connect to a running agent.
pub(crate) trait ClientCommand: Parser {
    /// What the command does with the words after its flags.
    const OPERANDS: Operands = Operands::Names;

    /// Returns `true` if this line is meant to change something, and so fails on a slip (`mistakes/`).
    fn changes(_words: &[OsString]) -> bool {
        false
    }

    /// Runs the command and prints its result.
    fn run(self, operands: Vec<OsString>) -> Result<(), Failure>;
}

/// Reason for an exit code other than 0. It is 1 unless noted. Messages go to stdout.
#[derive(Debug)]
pub(crate) enum Failure {
    /// An error message.
    Error(ErrorMessage),
    /// An error message about the operands, followed by the help text.
    BadOperands(&'static str),
    /// The flags are invalid or request no operation. The help text is printed, and then the reason.
    Usage(String),
    /// The error has already been printed.
    Printed,
    /// The command has printed faults of the cluster: exit code 2.
    Faults,
}

impl Failure {
    /// Says on stderr that a query has ended with its agent, so that stdout keeps its format.
    pub(crate) fn lost_agent(error: &crate::rpc::RpcError) -> Self {
        ui::complain(format!(
            "Error: the connection to the agent was lost, so the result is incomplete: {error}"
        ));
        Self::Printed
    }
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
pub(crate) fn run_client<T: ClientCommand>(words: &[OsString]) -> ExitCode {
    if T::changes(words) {
        refuse_slips(T::command, T::OPERANDS, words, parse_and_run::<T>)
    } else {
        point_out(T::command, T::OPERANDS, words, parse_and_run::<T>)
    }
}

fn parse_and_run<T: ClientCommand>(words: &[OsString]) -> ExitCode {
    let result = match args::parse::<T>(words) {
        Ok((flags, operands)) => flags.run(operands),
        Err(error) => {
            let Some(line) = error.line() else {
                ui::print(crate::help::command(&T::command()));
                return ExitCode::FAILURE;
            };
            ui::complain(&line);
            Err(Failure::Usage(line))
        }
    };
    match result {
        Ok(()) => return ExitCode::SUCCESS,
        Err(Failure::Error(error)) => {
            ui::print(ui::masked(&error.text));
            error.print_hint();
        }
        Err(Failure::Printed) => {}
        Err(Failure::Faults) => return ExitCode::from(2),
        Err(Failure::Usage(reason)) => print_usage::<T>(words, &reason),
        Err(Failure::BadOperands(complaint)) => {
            ui::print(complaint);
            ui::print("");
            print_usage::<T>(words, complaint);
        }
    }
    ExitCode::FAILURE
}

/// Prints the help text as Serf does. That is longer than a screen, so the `reason` follows it.
fn print_usage<T: ClientCommand>(words: &[OsString], reason: &str) {
    ui::print(crate::help::command(&T::command()));
    print_warnings(&T::command(), T::OPERANDS, words);
    ui::complain(format!("Error: {}", ui::masked(reason)));
}

/// Prints an error and its hint on stderr, for a command whose stdout is only its result.
pub(crate) fn report_error(error: &ErrorMessage) {
    ui::complain(escape_line(ui::masked(&error.text).as_bytes()));
    error.print_hint();
}

/// Returns the operands of `event` and `query`. `missing` is the error message if there are none.
pub(crate) fn name_and_payload(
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
pub(crate) fn stopwatch() -> Instant {
    Instant::now()
}

/// Makes an interrupt end the process with this exit code.
pub(crate) fn exit_on_interrupt(code: i32) -> Result<(), String> {
    on_signal(&[Signal::Interrupt], move || std::process::exit(code))
}

/// Calls `act` in another thread whenever one of these signals arrives.
pub(crate) fn on_signal(
    signals: &[Signal],
    mut act: impl FnMut() + Send + 'static,
) -> Result<(), String> {
    sys::on_signal(signals, move |_| act())
        .map_err(|error| format!("Error handling interrupts: {error}"))
}

/// Parses the values of a flag for tags, which have the form `KEY=VALUE`. The error is a complete
/// message.
pub(crate) fn tag_map(tags: Vec<OsString>) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, String> {
    let pair =
        |tag: OsString| tag_pair(tag.as_encoded_bytes()).map_err(|error| format!("Error: {error}"));
    tags.into_iter().map(pair).collect()
}
