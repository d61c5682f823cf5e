//! The `serf version` command.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;

use crate::ui;

/// Prints the release of Serf that this program replaces, its own version in parentheses, and the
/// protocol versions that it supports.
#[derive(Debug, Parser)]
#[command(about = "Prints the Serf version", long_about)]
#[command(override_usage = "serf version")]
#[command(after_help = "serf version\nserf --version")]
pub(crate) struct Version {}

/// The release of HashiCorp's Serf whose commands, flags and outputs this program has.
const SERF_RELEASE: &str = "0.9.4";

/// Prints the versions of Serf and of this program, and the protocol versions. Scripts parse both
/// lines: configuration tools install HashiCorp's program if the first one does not begin with
/// `Serf v` and a number. All arguments are ignored.
pub(crate) fn run(_words: &[OsString]) -> ExitCode {
    ui::print(format!(
        "Serf v{SERF_RELEASE} (villein {})",
        env!("CARGO_PKG_VERSION")
    ));
    ui::print("Agent Protocol: 5 (Understands back to: 2)");
    ExitCode::SUCCESS
}
