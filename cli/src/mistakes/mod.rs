//! Points out mistakes on a command line, on standard error.
//!
//! `warnings.rs` looks at a line before the command runs, and finds what is valid but probably not
//! meant. A *slip* is such a finding that shows a word to be lost or misread. A command that changes
//! something fails on a slip, and does nothing. Otherwise findings are warnings, because scripts rely on
//! Serf's output and exit codes.
//!
//! `hints.rs` looks at the line again after the command has failed, and says what to type instead.
//! Both know a command only by its clap definition and its [`Operands`]. `keys.rs` keeps a misplaced key
//! out of their messages, and out of all errors.

mod hints;
mod keys;
mod warnings;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Command;
use villein::internal::os::console::escape_line;

pub(crate) use self::hints::for_command;
pub(crate) use self::keys::key_mask;
pub(crate) use self::warnings::{DASHES, meant_flag};
use self::warnings::{Finding, OnSlip};
use crate::{args, ui};

/// What a command does with the words after its flags.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operands {
    /// It ignores them. The text, which may be empty, says what to write instead.
    Ignored(&'static str),
    /// They are names or addresses.
    Names,
    /// They are a name and a payload, which may be any text.
    Payload,
    /// Like `Payload`, but the command refuses its own flags there.
    CheckedPayload,
    /// The command refuses them, unless `--` precedes them and it takes a program with arguments.
    Command,
    /// The agent ignores them, and reports them itself, like unknown flags and missing values.
    Logged,
}

/// Runs a command. Warnings come first, because it may run for long. Hints follow a failure, so
/// that the help text does not push them off the screen.
pub(crate) fn point_out(
    command: fn() -> Command,
    operands: Operands,
    words: &[OsString],
    run: impl FnOnce(&[OsString]) -> ExitCode,
) -> ExitCode {
    print_warnings(&command(), operands, words);
    let code = run(words);
    if code != ExitCode::SUCCESS {
        print_hints(&command(), operands, words);
    }
    code
}

/// Like [`point_out`], for a command that changes something. It does not run if its line has a slip.
pub(crate) fn refuse_slips(
    command: fn() -> Command,
    operands: Operands,
    words: &[OsString],
    run: impl FnOnce(&[OsString]) -> ExitCode,
) -> ExitCode {
    let findings = warnings::find(&command(), operands, OnSlip::Fail, words);
    let slips = Vec::from_iter(findings.iter().filter(|it| matches!(it, Finding::Slip(_))));
    if slips.is_empty() {
        return point_out(command, operands, words, run);
    }
    for slip in slips {
        ui::complain(escape_line(
            format!("Error: {}", ui::masked(slip.text())).as_bytes(),
        ));
    }
    print_hints(&command(), operands, words);
    ExitCode::FAILURE
}

/// Warns of what is valid on a command line, but probably not meant.
pub(crate) fn print_warnings(command: &Command, operands: Operands, words: &[OsString]) {
    for finding in warnings::find(command, operands, OnSlip::Warn, words) {
        ui::warn(finding.text());
    }
}

fn print_hints(command: &Command, operands: Operands, words: &[OsString]) {
    let line = args::split(command, words);
    for flag in &line.flags {
        if let Some(hint) = hints::for_value(flag) {
            ui::hint(hint);
        }
    }
    if let Err(args::FlagError::Undefined(name)) = &line.operands
        && operands != Operands::Logged
        && let Some(hint) = hints::for_flag(command, name)
    {
        ui::hint(hint);
    }
}

/// Returns the boolean that a person means by a word. Flags accept fewer spellings.
fn meant_boolean(word: &str) -> Option<bool> {
    match word.to_lowercase().as_str() {
        "yes" | "on" => Some(true),
        "no" | "off" => Some(false),
        other => villein_core::internal::go::number::parse_bool(other).ok(),
    }
}
