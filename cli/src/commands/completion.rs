//! The `serf completion` command. clap_complete would offer the flags with two hyphens.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Arg, Command, Parser, ValueEnum};

use super::ENTRIES;
use crate::args::names;
use crate::help::about;
use crate::ui;

/// Prints a script that completes commands and flags in bash, zsh or fish. Load it in the shell's
/// start-up file, in zsh after compinit. The Debian package installs these scripts.
#[derive(Debug, Parser)]
#[command(about = "Prints completions for a shell", long_about)]
#[command(override_usage = "serf completion shell")]
#[command(
    after_help = "eval \"$(serf completion bash)\"\nsource <(serf completion zsh)\nserf completion fish | source"
)]
pub(crate) struct Completion {}

pub(crate) fn run(words: &[OsString]) -> ExitCode {
    if let [name] = words
        && let Ok(shell) = Shell::from_str(&name.to_string_lossy(), true)
    {
        ui::print_exact(shell.script().trim_end());
        return ExitCode::SUCCESS;
    }
    // A shell may execute standard output.
    ui::complain("Error: name one shell: bash, zsh or fish");
    ExitCode::FAILURE
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Shell {
    Bash,
    Zsh,
    Fish,
}

impl Shell {
    pub(crate) fn script(self) -> String {
        let commands = ENTRIES.map(|entry| Named {
            name: entry.name,
            command: (entry.definition)(),
        });
        match self {
            Self::Bash => bash(&commands),
            Self::Zsh => zsh(&commands),
            Self::Fish => fish(&commands),
        }
    }
}

/// A command with its name.
struct Named {
    name: &'static str,
    command: Command,
}

/// Returns the flags of a command, with one hyphen as in all help texts.
fn flags(command: &Command) -> Vec<(String, &Arg)> {
    let mut flags: Vec<_> = command
        .get_arguments()
        .flat_map(|arg| names(arg).into_iter().map(move |name| (name, arg)))
        .collect();
    flags.sort_by(|a, b| a.0.cmp(b.0));
    flags
        .into_iter()
        .map(|(name, arg)| (format!("-{name}"), arg))
        .collect()
}

/// Returns one line for each command, made from its name and its flags.
fn cases(commands: &[Named], line: impl Fn(&str, &str) -> String) -> String {
    let words = |command| {
        flags(command)
            .into_iter()
            .map(|(flag, _)| flag)
            .collect::<Vec<_>>()
            .join(" ")
    };
    commands
        .iter()
        .map(|Named { name, command }| line(name, &words(command)))
        .collect()
}

fn list(commands: &[Named]) -> String {
    commands
        .iter()
        .map(|it| it.name)
        .collect::<Vec<_>>()
        .join(" ")
}

fn bash(commands: &[Named]) -> String {
    let cases = cases(commands, |name, flags| {
        format!("        {name}) words='{flags}' ;;\n")
    });
    let list = list(commands);
    format!(
        r#"_serf() {{
    local words='{list}'
    if [ "$COMP_CWORD" -gt 1 ]; then
        # Without any word, bash offers files.
        words=
        [[ $2 == -* ]] && case ${{COMP_WORDS[1]}} in
{cases}        esac
    fi
    COMPREPLY=($(compgen -W "$words" -- "$2"))
}}
complete -o default -F _serf serf
"#
    )
}

fn zsh(commands: &[Named]) -> String {
    let cases = cases(commands, |name, flags| {
        format!("    {name}) compadd -- {flags} ;;\n")
    });
    let list = list(commands);
    format!(
        r#"#compdef serf
_serf() {{
    if (( CURRENT == 2 )); then
        compadd {list}
        return
    fi
    case $words[2] in
{cases}    esac
    compset -P 1 '-*='
    _files
}}
# This file is either loaded from fpath or sourced.
if [[ $funcstack[1] == _serf ]]; then _serf; else compdef _serf serf; fi
"#
    )
}

fn fish(commands: &[Named]) -> String {
    let quoted = |text: &str| format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'"));
    let mut text = String::new();
    for Named { name, command } in commands {
        text.push_str(&format!(
            "complete -c serf -n __fish_use_subcommand -f -a {name} -d {}\n",
            quoted(&about(command))
        ));
        for (flag, arg) in flags(command) {
            let help = quoted(&arg.get_help().map(ToString::to_string).unwrap_or_default());
            let flag = flag.trim_start_matches('-');
            text.push_str(&format!(
                "complete -c serf -n '__fish_seen_subcommand_from {name}' -o {flag} -d {help}\n"
            ));
        }
    }
    text
}
