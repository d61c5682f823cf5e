//! The `serf help` command, and the list of commands.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;
use villein_daemon::config::KeyMask;

use super::{ENTRIES, find_entry};
use crate::{help, mistakes, ui};

/// Prints the list of commands, or the help of one command, on standard output.
#[derive(Debug, Parser)]
#[command(about = "Prints the help of a command", long_about)]
#[command(override_usage = "serf help [command]")]
#[command(after_help = "serf help\nserf help run | less")]
pub(crate) struct Help {}

pub(crate) fn run(words: &[OsString]) -> ExitCode {
    let Some(topic) = words.first() else {
        ui::print(usage().trim_end());
        return ExitCode::SUCCESS;
    };
    if let Some(entry) = find_entry(topic) {
        ui::print(help::command(&(entry.definition)()));
        return ExitCode::SUCCESS;
    }
    complain_with_usage(words);
    ExitCode::from(NO_SUCH_COMMAND)
}

/// The commands by task.
const GROUPS: [(&str, &[&str]); 6] = [
    (
        "See the cluster",
        &["status", "members", "info", "monitor", "rtt"],
    ),
    ("Act on members", &["run", "event", "query", "watch"]),
    ("Find faults", &["health", "why", "xray", "reachability"]),
    (
        "Manage an agent",
        &["agent", "join", "leave", "force-leave", "tags", "check"],
    ),
    ("Manage encryption", &["keygen", "keys"]),
    ("Learn", &["demo", "help", "completion", "version"]),
];

/// Returns the usage text with the list of commands.
pub(crate) fn usage() -> String {
    let width = ENTRIES.iter().map(|it| it.name.len()).max().unwrap_or(0);
    let mut text = String::from(
        "Usage: serf [--version] [--help] <command> [<args>]\n\nAvailable commands are:\n",
    );
    let find = |name: &&str| ENTRIES.iter().find(|command| command.name == *name);
    for (task, names) in GROUPS {
        text.push_str(&format!("\n{task}:\n"));
        for command in names.iter().filter_map(find) {
            let synopsis = help::about(&(command.definition)());
            text.push_str(&format!("    {:width$}    {synopsis}\n", command.name));
        }
    }
    text
}

/// Prints the list of commands on stderr, and the one that `words` may have meant.
pub(crate) fn complain_with_usage(words: &[OsString]) {
    ui::complain(usage());
    if let Some(hint) = mistakes::for_command(words, &ENTRIES.map(|entry| entry.name)) {
        ui::hint(KeyMask::default().apply(&hint));
    }
}

/// Exit code for an unknown command, as in a shell.
pub(crate) const NO_SUCH_COMMAND: u8 = 127;

#[cfg(test)]
mod tests {
    use super::GROUPS;
    use crate::commands::ENTRIES;

    #[test]
    fn every_command_is_in_one_group() {
        let mut names = GROUPS.map(|(_, names)| names).concat();
        names.sort_unstable();
        assert_eq!(names, ENTRIES.map(|entry| entry.name));
    }
}
