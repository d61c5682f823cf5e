//! The `serf` program: the agent and the commands that control it.

mod args;
mod commands;
mod go;
mod help;
mod mistakes;
mod output;
mod pages;
mod rpc;
mod table;
mod ui;

use std::ffi::OsString;
use std::process::ExitCode;

use crate::commands::ENTRIES;

/// Returns the manual pages and shell completions of a package: each with its path below
/// `/usr/share` and its content.
#[doc(hidden)]
pub fn pages() -> Vec<(String, String)> {
    pages::all()
}

/// Runs the command given by the process's arguments.
pub fn main() -> ExitCode {
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    // `-v` and `--version` count anywhere, even after `--`, because scripts rely on it. A run or a
    // watcher must not exit with 0 without having run.
    let is_exempt = words
        .first()
        .is_some_and(|word| word == "run" || word == "watch");
    if !is_exempt && words.iter().any(|word| word == "-v" || word == "--version") {
        if let Some(entry) = ENTRIES
            .iter()
            .find(|it| words[0] == it.name && it.name != "version")
        {
            ui::warn(format!(
                "-v and --version only print the version: 'serf {}' was not run",
                entry.name
            ));
        }
        return commands::version::run(&[]);
    }
    let is_flag = |word: &OsString| word.as_encoded_bytes().starts_with(b"-");
    let is_help = |word: &OsString| word == "-h" || word == "-help" || word == "--help";
    let mut flags = words.iter().take_while(|word| *word != "--");
    let wants_help = flags.clone().any(is_help);
    let at = flags.position(|word| !word.is_empty() && !is_flag(word));
    let found = at.and_then(|at| ENTRIES.iter().find(|entry| words[at] == entry.name));
    let (Some(at), Some(command)) = (at, found) else {
        ui::complain(help::usage(&ENTRIES));
        let names = ENTRIES.map(|entry| entry.name);
        mistakes::for_command(&words, &names)
            .into_iter()
            .for_each(ui::hint);
        // An unknown command is an error, even with a request for help.
        let is_asked_for = wants_help && at.is_none();
        return ExitCode::from(if is_asked_for { 0 } else { NO_SUCH_COMMAND });
    };
    if wants_help {
        ui::complain(help::command(&(command.table)()));
        return ExitCode::SUCCESS;
    }
    if words[..at].iter().any(is_flag) {
        ui::complain(MISPLACED_FLAGS);
        ui::complain(help::command(&(command.table)()));
        return ExitCode::FAILURE;
    }
    (command.run)(&words[at + 1..])
}

/// Exit code for an unknown command, as in a shell.
const NO_SUCH_COMMAND: u8 = 127;

const MISPLACED_FLAGS: &str = "Invalid flags before the subcommand. If these flags are for
the subcommand, please put them after the subcommand.
";
