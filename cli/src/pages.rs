//! Writes the manual pages, the completions of shells and the reference of commands, all from the
//! clap definitions.
//!
//! `bin/serf-pages.rs` writes the files for a package. docs/reference/commands.md is in the
//! repository, so a test here writes it, and fails if it was out of date.

use villein_daemon::config::{Mark, Setting, Settings};

use crate::commands::ENTRIES;
use crate::commands::completion::Shell;
use crate::commands::help::usage;
use crate::help;

/// A file of a package.
#[derive(Debug)]
pub struct Page {
    /// Its path below `/usr/share`.
    pub path: String,
    /// Its content.
    pub content: String,
}

/// Returns the files of a package.
pub(crate) fn all() -> Vec<Page> {
    let page = |path: &str, content| Page {
        path: path.to_owned(),
        content,
    };
    let overview = manual("serf", "cluster membership by gossip", &usage());
    let mut pages = vec![
        page("man/man1/serf.1", overview),
        page("man/man5/serf.json.5", settings_manual()),
        page("bash-completion/completions/serf", Shell::Bash.script()),
        page("zsh/vendor-completions/_serf", Shell::Zsh.script()),
        page("fish/vendor_completions.d/serf.fish", Shell::Fish.script()),
    ];
    for entry in ENTRIES {
        let (name, command) = (entry.name, &(entry.definition)());
        let content = manual(
            &format!("serf-{name}"),
            &help::about(command),
            &help::command(command),
        );
        pages.push(page(&format!("man/man1/serf-{name}.1"), content));
    }
    pages
}

/// Escapes backslashes and hyphens for roff, the format of manual pages.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\e").replace('-', "\\-")
}

/// Returns the manual page of the configuration files.
fn settings_manual() -> String {
    let mut page = format!(
        ".TH SERF.JSON 5 \"\" \"Villein {}\"\n.SH NAME\nserf.json \\- configuration of the Serf agent\n{SETTINGS_INTRODUCTION}",
        env!("CARGO_PKG_VERSION")
    );
    let mut settings = Settings::default();
    for setting in Setting::all() {
        let form = settings.slot(&setting).form();
        let default = if setting.follows_profile() {
            "that of the profile".to_owned()
        } else {
            setting.default()
        };
        let mut notes = String::new();
        if !default.is_empty() {
            notes += &format!(" Default: {}.", escaped(&default));
        }
        if !setting.flag.is_empty() {
            notes += &format!(" Flag: {}.", escaped(setting.flag));
        }
        if setting.is(Mark::Reloaded) {
            notes += " SIGHUP applies it.";
        }
        if setting.is(Mark::Own) {
            notes += " HashiCorp's Serf 0.9.4 refuses this key.";
        }
        page.push_str(&format!(
            ".TP\n\\fB{}\\fR (\\fI{form}\\fR)\n{}.{notes}\n",
            escaped(&setting.path()),
            escaped(setting.help())
        ));
    }
    page.push_str(SETTINGS_END);
    page
}

const SETTINGS_INTRODUCTION: &str = r#".SH DESCRIPTION
An agent reads the JSON files that \fB\-config\-file\fR names. For a directory, these are its files *.json, in the order of their names.
The packaged service reads the directory /etc/serf.
Files override the defaults in their order, and flags override files. Lists and tags of all sources are combined.
.PP
\fBserf agent \-check \-config\-dir=/etc/serf\fR shows the result, and the file or flag that each value comes from.
It exits with 1 if a setting is invalid.
.PP
Restart the agent to apply changes. The settings that SIGHUP applies need only \fBsystemctl reload serf\fR.
.SH EXAMPLE
.nf
{
    "retry_join": ["10.0.0.1", "10.0.0.2"],
    "gossip": { "probe_interval": "2s" }
}
.fi
.SH SETTINGS
A key such as gossip.probe_interval is in an object, as in the example. Durations are written as "1m30s".
"#;

const SETTINGS_END: &str =
    ".SH SEE ALSO\n\\fBserf\\-agent\\fR(1), and the documents in /usr/share/doc/serf\n";

/// Returns a manual page that shows a help text verbatim. The text is not indented, because its
/// lines are already up to 80 columns wide.
fn manual(name: &str, about: &str, text: &str) -> String {
    let lines: String = text
        .lines()
        .map(|line| format!("\\&{}\n", escaped(line)))
        .collect();
    format!(
        ".TH {} 1 \"\" \"Villein {}\"\n.SH NAME\n{} \\- {}\n.SH DESCRIPTION\n.in 0\n.nf\n{lines}.fi\n",
        name.to_uppercase(),
        env!("CARGO_PKG_VERSION"),
        escaped(name),
        escaped(about)
    )
}

#[cfg(test)]
mod tests {
    use std::process::Command as Process;

    use clap::{Args as _, Command};

    use super::*;
    use crate::rpc::RpcArgs;

    const HEAD: &str = "\
# Commands

These are the texts of `serf COMMAND -h`, without the [RPC flags](#rpc-flags). All commands except
`agent`, `completion`, `demo`, `help`, `keygen`, `version` and `xray` need a running agent. Commands
exit with 0 on success and 1 on an error. `health`, `run`, `watch`, `why` and `xray` have further
exit codes, listed below, and an unknown command exits with 127. As in Serf, `force-leave` exits
with 0 even if no member has the name, and `query` even if nobody responds. On a full disk, a
command that is run for its output fails. A running agent or watcher, `health` and the commands that
change the cluster do not. A closed pipe ends any command with SIGPIPE.

Put flags before all other arguments, and give a boolean flag its value with an equals sign:
`-coalesce=false`. Likely mistakes get a warning on standard error. `event`, `query`, `tags`,
`leave`, `force-leave` and changes with `keys` fail and do nothing if their line has one of these
slips:

- An argument that the command would ignore, such as the first of two `-tag` filters for one key.
  `leave` accepts the name of its own agent.
- One of the command's flags after an argument, even slightly misspelled, or as the value of another
  flag.
- A boolean that is separated from its flag, as in `-coalesce false`.
- An empty `-node` or `-tag` pattern. Write `-tag 'role=.*'` to match any value.
- `-delete` with `KEY=VALUE`, a list or an empty key.

To send a name or payload that looks like a flag or a boolean, put `--` before the name.

An agent exits with 0 after a leave, and with 1 if it cannot start, stops without a leave, or loses
a vote about its name.
";

    #[test]
    fn the_reference_lists_every_command() {
        let mut text = HEAD.to_owned();
        let rpc = RpcArgs::augment_args(Command::new("rpc"));
        let rpc_flags = Vec::from_iter(rpc.get_arguments().map(help::flag));
        text.push_str(&format!(
            "\n## RPC flags\n\nEvery command that needs a running agent also has these flags:\n\n```\n{}```\n",
            rpc_flags.join("\n")
        ));
        for entry in ENTRIES {
            let command = (entry.definition)();
            let mut flags = Vec::from_iter(command.get_arguments());
            // The agent's own -rpc-addr has another meaning.
            if entry.name != "agent" {
                flags.retain(|flag| rpc.get_arguments().all(|it| it.get_id() != flag.get_id()));
            }
            text.push_str(&format!(
                "\n## serf {}\n\n```\n{}\n```\n",
                entry.name,
                help::command_with_flags(&command, flags)
            ));
        }
        villein_testing::assert_generated_page("docs/reference/commands.md", &text);
    }

    #[cfg_attr(windows, ignore = "bash may be the launcher of WSL")]
    #[test]
    fn bash_completes_commands_and_their_flags() {
        let Some(bash) = villein_testing::installed("bash") else {
            return;
        };
        let pages = all();
        let Page {
            content: script, ..
        } = pages
            .iter()
            .find(|page| page.path.starts_with("bash"))
            .expect("a page for bash");
        let completed = |words: &str, last: &str| {
            let count = words.split(' ').count();
            let call = format!(
                "{script}\nCOMP_WORDS=({words}); COMP_CWORD={}; _serf serf '{last}' x; echo \"${{COMPREPLY[*]}}\"",
                count - 1
            );
            let run = Process::new(&bash)
                .args(["-c", &call])
                .output()
                .expect("bash is installed");
            String::from_utf8(run.stdout)
                .expect("text")
                .trim()
                .to_owned()
        };
        assert_eq!(completed("serf me", "me"), "members");
        assert_eq!(completed("serf members -st", "-st"), "-status");
        assert_eq!(completed("serf nosuch -", "-"), "");
    }

    #[test]
    fn every_command_has_a_manual_page_that_fits_in_a_terminal() {
        let pages: Vec<_> = all()
            .into_iter()
            .filter(|page| page.path.starts_with("man/man1/"))
            .collect();
        assert_eq!(pages.len(), ENTRIES.len() + 1);
        for Page {
            path,
            content: page,
        } in pages
        {
            let requests = page.lines().filter(|line| line.starts_with('.')).count();
            assert_eq!(requests, 6, "{path}");
            let too_long = |line: &&str| {
                !line.starts_with('.') && line.replace("\\-", "-").replace("\\&", "").len() > 80
            };
            assert_eq!(page.lines().find(too_long), None, "{path}");
        }
    }
}
