//! Runs of the built binary, and captured output of HashiCorp's Serf.

use std::ffi::OsStr;
use std::fmt;
use std::path::Path;
use std::process::{Command, Output};

use crate::support::process::Program;

/// The result of a finished command.
pub(crate) struct Finished {
    line: String,
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Returns a command without the environment variables for an agent's address and token.
pub(crate) fn command_of(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command
        .env_remove("SERF_RPC_ADDR")
        .env_remove("SERF_RPC_AUTH")
        .env_remove("SERF_RPC_AUTH_FILE");
    command
}

/// Returns a command for the binary.
pub(crate) fn command(words: &[&str]) -> Command {
    Program::Ours.command(words)
}

/// Runs the binary to its end.
pub(crate) fn serf(words: &[&str]) -> Finished {
    Finished::of(words, command(words).output().expect("the binary starts"))
}

impl Finished {
    pub(crate) fn of(words: &[&str], output: Output) -> Self {
        Self {
            line: words.join(" "),
            code: output.status.code(),
            stdout: String::from_utf8(output.stdout).expect("text on stdout"),
            stderr: String::from_utf8(output.stderr).expect("text on stderr"),
        }
    }
}

/// Returns a text without the help after its usage line, because each program has its own help.
pub(crate) fn without_help(text: &str) -> &str {
    let usage = text.find("Usage: ").unwrap_or(text.len());
    let end = text[usage..]
        .find('\n')
        .map_or(text.len(), |end| usage + end);
    &text[..end]
}

/// Returns standard error without the hints, warnings and repeated errors that HashiCorp's Serf does not
/// print.
pub(crate) fn without_hints(stderr: &str) -> String {
    let is_hint = |line: &str| {
        ["Hint: ", "Warning: ", "Error: "]
            .iter()
            .any(|it| line.starts_with(it))
    };
    stderr
        .split_inclusive('\n')
        .filter(|line| !is_hint(line))
        .collect()
}

/// Returns the usage without its groups, and without the commands that HashiCorp's Serf does not have.
pub(crate) fn without_own_commands(usage: &str) -> String {
    let is_own = |line: &str| {
        [
            "    check ",
            "    completion ",
            "    demo ",
            "    health ",
            "    help ",
            "    run ",
            "    status ",
            "    watch ",
            "    why ",
            "    xray ",
        ]
        .iter()
        .any(|name| line.starts_with(name))
    };
    const HEADING: &str = "Available commands are:\n";
    let Some((start, groups)) = usage.split_once(HEADING) else {
        return usage.to_owned();
    };
    let (groups, end) = groups.split_at(groups.find("\nHint: ").unwrap_or(groups.len()));
    let commands = groups
        .split_inclusive('\n')
        .filter(|line| line.starts_with(' '));
    let mut commands = Vec::from_iter(commands.filter(|line| !is_own(line)));
    commands.sort_unstable();
    let end = if end.is_empty() { "\n" } else { end };
    [start, HEADING, &commands.concat(), end].concat()
}

/// Returns a line of a member list without the column `Encoding`, which HashiCorp's Serf does not
/// have.
pub(crate) fn without_encoding(line: &str) -> &str {
    line.split("  Encoding: ").next().unwrap_or(line)
}

/// Formats everything a user can see, for snapshots.
impl fmt::Display for Finished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = self
            .code
            .map_or_else(|| "killed".into(), |code| code.to_string());
        write!(
            f,
            "$ serf {}\nexit {code}\n--- stdout\n{}--- stderr\n{}",
            self.line, self.stdout, self.stderr
        )
    }
}

/// Returns captured output of HashiCorp's Serf. The folder's README describes the capture.
pub(crate) fn transcript(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/transcripts")
        .join(format!("{name}.txt"));
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
