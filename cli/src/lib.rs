//! The `serf` program: each command parses its flags, calls an agent and prints the result.
//!
//! Scripts that were written for HashiCorp's Serf must keep working. So flags follow Go's rules,
//! and the commands that Serf has print its texts and exit with its codes. What we have to add goes
//! to standard error.
//!
//! The modules are layers: each imports only from those that follow it, which a test checks.
//!
//! | Module | Job |
//! |---|---|
//! | `pages.rs` | Manual pages, shell completions and the reference of commands |
//! | `commands/` | One module for each command. Its header says how to write one |
//! | `client/` | What commands share: their trait, errors and the selection of members |
//! | `help.rs` | The help text of a command, from its clap definition |
//! | `mistakes/` | Warnings and hints about a command line |
//! | `args.rs` | Parses a command line as Go does |
//! | `rpc/` | The connection to an agent |
//! | `error.rs` | An error message with its hint |
//! | `output.rs`, `table.rs` | Results as text or JSON, and columns |
//! | `ui.rs` | Writes to the console, and escapes text from peers |
//!
//! The agent itself is in the crate `villein-daemon`.

// These macros panic if the output cannot be written.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod pages;

mod commands;

mod client;

mod help;

mod mistakes;

mod args;

mod rpc;

mod error;

mod output;

mod table;

mod ui;

use std::ffi::OsString;
use std::process::ExitCode;

use crate::args::{is_flag, is_help};
use crate::commands::find_entry;
use crate::commands::help::{NO_SUCH_COMMAND, complain_with_usage};
#[doc(hidden)]
pub use crate::pages::Page;

/// Returns the manual pages and shell completions of a package.
#[doc(hidden)]
pub fn pages() -> Vec<Page> {
    pages::all()
}

/// Runs the command given by the process's arguments.
pub fn main() -> ExitCode {
    villein_daemon::sys::reset_signals();
    ui::conclude(run())
}

fn run() -> ExitCode {
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    if asks_for_version(&words) {
        if let Some(entry) = find_entry(&words[0])
            && entry.name != "version"
        {
            ui::warn(format!(
                "-v and --version only print the version: 'serf {}' was not run",
                entry.name
            ));
        }
        return commands::version::run(&[]);
    }
    // Words after `--` are operands, whatever they look like.
    let end = words.iter().position(|word| word == "--");
    let unescaped = &words[..end.unwrap_or(words.len())];
    let wants_help = unescaped.iter().any(|word| is_help(word));
    let Some(at) = unescaped
        .iter()
        .position(|word| !word.is_empty() && !is_flag(word))
    else {
        complain_with_usage(&words);
        return ExitCode::from(if wants_help { 0 } else { NO_SUCH_COMMAND });
    };
    let Some(entry) = find_entry(&words[at]) else {
        // An unknown command is an error, even with a request for help.
        complain_with_usage(&words);
        return ExitCode::from(NO_SUCH_COMMAND);
    };
    if wants_help {
        ui::complain(help::command(&(entry.definition)()));
        return ExitCode::SUCCESS;
    }
    if words[..at].iter().any(is_flag) {
        ui::complain(MISPLACED_FLAGS);
        ui::complain(help::command(&(entry.definition)()));
        ui::complain(format!("Error: put all flags after '{}'", entry.name));
        return ExitCode::FAILURE;
    }
    entry.run(&words[at + 1..])
}

/// `-v` and `--version` count anywhere, as in Serf, except as a name or payload after `--`. And a run, a
/// watcher or a checker must not exit with 0 without having run.
fn asks_for_version(words: &[OsString]) -> bool {
    let is_version = |word: &OsString| word == "-v" || word == "--version";
    match words.first().and_then(|word| word.to_str()) {
        Some("run" | "watch" | "check") => false,
        Some("event" | "query" | "leave" | "force-leave") => words
            .iter()
            .take_while(|word| *word != "--")
            .any(is_version),
        _ => words.iter().any(is_version),
    }
}

const MISPLACED_FLAGS: &str = "Invalid flags before the subcommand. If these flags are for
the subcommand, please put them after the subcommand.
";
