//! The `serf help` command.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;

use super::{ENTRIES, find_entry};
use crate::{NO_SUCH_COMMAND, complain_with_usage, help, ui};

/// Prints the list of commands, or the help of one command, on standard output.
#[derive(Debug, Parser)]
#[command(about = "Prints the help of a command", long_about)]
#[command(override_usage = "serf help [command]")]
#[command(after_help = "serf help\nserf help run | less")]
pub(crate) struct Help {}

pub(crate) fn run(words: &[OsString]) -> ExitCode {
    let Some(topic) = words.first() else {
        ui::print(help::usage(&ENTRIES).trim_end());
        return ExitCode::SUCCESS;
    };
    if let Some(entry) = find_entry(topic) {
        ui::print(help::command(&(entry.definition)()));
        return ExitCode::SUCCESS;
    }
    complain_with_usage(words);
    ExitCode::from(NO_SUCH_COMMAND)
}
