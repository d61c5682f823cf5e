//! The `serf keygen` command.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;

use crate::ui;

/// Generates a key for the -encrypt flag of an agent: 32 random bytes in base64.
#[derive(Debug, Parser)]
#[command(about = "Generates a new encryption key", long_about)]
#[command(override_usage = "serf keygen")]
#[command(after_help = "serf keygen\nserf keygen | serf keys -rotate=-")]
pub(crate) struct Keygen {}

/// Runs the command. All arguments are ignored.
pub(crate) fn run(_words: &[OsString]) -> ExitCode {
    match villein::new_key() {
        Ok(key) => {
            ui::print(key);
            ExitCode::SUCCESS
        }
        Err(error) => {
            ui::print(format!("Error reading random data: {error}"));
            ExitCode::FAILURE
        }
    }
}
