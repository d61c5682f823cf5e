//! The flags of `serf agent`, made from the table of settings.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use villein_core::internal::go::number::{parse_bool, parse_int};
use villein_daemon::config::{CommandLine, Flags, Setting, Settings, Slot, nearest};

use super::ignored;
use crate::args::{self, FlagError, names};

const ABOUT: &str = "\
Starts a Serf agent and runs until it receives SIGINT or SIGTERM. An agent is one node of a cluster. It gossips with \
the other members, runs event handlers, and serves the other commands over RPC.

An event handler is a SCRIPT for all events, or FILTER=SCRIPT. FILTER is a comma-separated list of member-join, \
member-leave, member-failed, member-update, member-reap, user, user:NAME, query, query:NAME and *.";

const EXAMPLES: &str = "\
serf agent -node=web1 -bind=10.0.0.1
serf agent -join=10.0.0.1 -tag role=web -event-handler member-join=./joined.sh
serf agent -config-file=/etc/serf/agent.json
serf agent -config-file=/etc/serf/agent.json -check";

/// Returns the clap definition of the command. The names of the arguments are the keys of the
/// settings.
pub(crate) fn command() -> Command {
    let files = Arg::new("config_file")
        .long("config-file")
        .visible_alias("config-dir")
        .value_name("path");
    let files = files.help("JSON file, or directory with .json files, to read settings from");
    let files = files
        .value_parser(value_parser!(OsString))
        .action(ArgAction::Append);
    let with_flag = Setting::all().filter(|setting| !setting.flag.is_empty());
    let check = Arg::new("check").long("check").value_parser(parse_bool);
    let check = check.help("Check the settings, show where each comes from, and exit");
    let check_reload = Arg::new("check_reload")
        .long("check-reload")
        .value_parser(parse_bool);
    let check_reload = check_reload.help("Check only the settings that a reload applies, and exit");
    let command = Command::new("agent")
        .about("Runs a Serf agent")
        .long_about(ABOUT)
        .after_help(EXAMPLES);
    command
        .override_usage("serf agent [options]")
        .arg(files)
        .arg(check)
        .arg(check_reload)
        .args(with_flag.map(flag))
}

/// Returns the clap definition of a setting's flag.
fn flag(setting: Setting) -> Arg {
    let placeholder = setting
        .flag
        .split_once('=')
        .map_or("", |(_, placeholder)| placeholder);
    let arg = Arg::new(setting.key)
        .long(setting.flag_name())
        .value_name(placeholder)
        .help(setting.help());
    let default = Some(setting.default()).filter(|default| !default.is_empty());
    match Settings::default().slot(&setting) {
        Slot::Switch(_) => arg.value_parser(parse_bool),
        // The flag has the opposite meaning of its configuration key.
        Slot::Toggle(_) => arg
            .value_parser(parse_bool)
            .help(format!("Disable {}", setting.help().to_lowercase())),
        Slot::Integer(_) | Slot::Positive(_) => arg.value_parser(parse_int).default_values(default),
        Slot::Text(_) | Slot::Duration(_) => arg.default_values(default),
        Slot::Bytes(_) | Slot::File(_) => arg.value_parser(value_parser!(OsString)),
        Slot::Tags(_) => arg
            .value_parser(value_parser!(OsString))
            .action(ArgAction::Append),
        Slot::List(_) => arg.action(ArgAction::Append),
    }
}

/// The parsed arguments of `serf agent`.
#[derive(Debug)]
pub(super) struct Arguments {
    pub(super) command_line: CommandLine,
    pub(super) check: Option<Check>,
}

/// Parses the arguments after `serf agent`.
pub(super) fn parse(words: &[OsString]) -> Result<Arguments, FlagError> {
    let (matches, operands) = args::matches(command(), words)?;
    let command = command();
    let flags = args::split(&command, words).flags;
    // Somebody who asks for a check must not get a running agent, even if that flag is ignored.
    let ignored_check = || {
        let mut ignored = args::flags_in(&command, &operands).into_iter();
        ignored.find_map(|flag| Check::asked(&args::matches(command.clone(), &[flag]).ok()?.0))
    };
    Ok(Arguments {
        command_line: CommandLine {
            flags: given(&matches),
            notes: [
                ignored::swallowed(&command, &flags),
                ignored::replaced_keys(&flags),
            ]
            .concat(),
            ignored: ignored::arguments(&command, &flags, &operands),
        },
        check: Check::asked(&matches).or_else(ignored_check),
    })
}

/// Returns the flags that are on the command line, without clap's defaults.
fn given(matches: &ArgMatches) -> Flags {
    let mut flags = Flags::default();
    if let Some(paths) = matches.get_many::<OsString>("config_file") {
        flags.config_paths.extend(paths.map(PathBuf::from));
    }
    for setting in Setting::all().filter(|setting| !setting.flag.is_empty()) {
        if matches.value_source(setting.key) == Some(ValueSource::CommandLine)
            && let Some(values) = matches.get_raw(setting.key)
        {
            flags
                .values
                .insert(setting.key, values.map(OsString::from).collect());
        }
    }
    flags
}

/// A check that the command makes instead of running an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    /// Whether an agent could start on this host.
    Start,
    /// Whether a running agent would accept the files. It needs no free address or log for that.
    Reload,
}

impl Check {
    fn asked(matches: &ArgMatches) -> Option<Self> {
        let is_set = |name| matches.get_one::<bool>(name).copied().unwrap_or_default();
        if is_set("check") {
            Some(Self::Start)
        } else if is_set("check_reload") {
            Some(Self::Reload)
        } else {
            None
        }
    }
}

/// Returns the flag that was probably meant by an unknown one, as a sentence.
pub(crate) fn hint(wrong: &str) -> String {
    if matches!(wrong, "pidfile" | "pid-file") {
        return "The agent writes no PID file: let the service manager find the process."
            .to_owned();
    }
    let command = command();
    let names: Vec<&str> = command.get_arguments().flat_map(names).collect();
    let key = wrong.replace('-', "_");
    let meant = match Setting::all().find(|setting| setting.key == key) {
        Some(setting) if setting.flag.is_empty() => {
            return format!("'{key}' can only be set in a configuration file.");
        }
        Some(setting) => Some(setting.flag_name()),
        None if wrong == "port" => Some("bind=ADDRESS:PORT"),
        // Consul's name for it.
        None if wrong == "node-meta" => Some("tag"),
        None => nearest(wrong, names),
    };
    meant
        .map(|flag| format!("Did you mean -{flag}?"))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use villein_daemon::config::AgentConfig;

    use super::*;

    fn load(words: &[&str]) -> Result<AgentConfig, String> {
        let words: Vec<OsString> = words.iter().map(OsString::from).collect();
        AgentConfig::load(&parse(&words).unwrap().command_line)
            .map_err(|refusal| refusal.to_string())
    }

    /// Creates a directory with one file for each content. Returns it with the paths.
    fn files(contents: &[&str]) -> (tempfile::TempDir, Vec<String>) {
        let directory = tempfile::tempdir().unwrap();
        let write = |(i, content): (usize, &&str)| {
            let path = directory.path().join(format!("{i}.json"));
            fs::write(&path, content).unwrap();
            path.to_str().unwrap().to_string()
        };
        let paths = contents.iter().enumerate().map(write).collect();
        (directory, paths)
    }

    #[test]
    fn only_the_given_flags_reach_the_daemon_and_paths_keep_their_order() {
        let line =
            "-config-dir b -tag x=1 -rejoin -config-file=a -node m -tag y=2 -node n -replay=F";
        let words = Vec::from_iter(line.split(' ').map(OsString::from));
        let flags = parse(&words).unwrap().command_line.flags;
        assert_eq!(flags.config_paths, ["b", "a"].map(PathBuf::from));
        assert_eq!(
            format!("{:?}", flags.values),
            r#"{"node_name": ["n"], "rejoin_after_leave": ["true"], "replay_on_join": ["F"], "tags": ["x=1", "y=2"]}"#
        );
    }

    #[test]
    fn flags_behind_a_word_that_is_no_flag_have_no_effect_and_are_named() {
        for (line, note) in [
            (
                &["-tag", "a=b", ""][..],
                "Ignoring the argument ''. A variable in quotes may be empty",
            ),
            (
                &["/dev/null"],
                "Ignoring the argument '/dev/null'. Remove it, or write a flag before it",
            ),
            (
                &[
                    "-replay", "true", "-tag", "a=b", "x", "-tag=c=d", "-nosuch", "-syslog",
                ],
                "Ignoring the argument 'true' and the flags after it, which have no effect: -tag, -nosuch, -syslog. \
                 A boolean flag takes its value as in -rejoin=true",
            ),
            (
                &["--", "-node=x"],
                "Ignoring the argument '--' and the flags after it, which have no effect: -node. Remove it",
            ),
        ] {
            let config = load(line).unwrap();
            assert_eq!(config.notes, [note]);
            assert!(!config.settings.enable_syslog && config.settings.node_name != b"x");
        }
        for (flag, check) in [("-check", Check::Start), ("-check-reload", Check::Reload)] {
            assert_eq!(
                parse(&["x".into(), flag.into()]).unwrap().check,
                Some(check),
                "a check must not start an agent"
            );
        }
    }

    #[test]
    fn a_word_that_would_switch_off_encryption_stops_the_start() {
        let (directory, paths) = files(&[r#"{"keyring_file": "KEY"}"#, "{}"]);
        let directory = directory.path().to_str().unwrap();
        for hidden in [
            ["-encrypt", "KEY"],
            ["-keyring-file", "k"],
            ["-config-file", &paths[0]],
            ["-config-dir", directory],
        ] {
            let refusal = load(&[&["-rejoin", "true"][..], &hidden].concat()).unwrap_err();
            assert!(
                refusal.starts_with("Refusing to start") && refusal.contains("the argument 'true'"),
                "{refusal}"
            );
            assert!(
                refusal.contains(hidden[0]) && !refusal.contains("KEY"),
                "{refusal}"
            );
            assert!(
                refusal.contains("it is probably not encrypted"),
                "{refusal}"
            );
            assert!(
                load(&[&["-encrypt=KEY", "x"][..], &hidden].concat()).is_ok(),
                "it is encrypted anyway"
            );
        }
        assert!(load(&["x", "-config-file", &paths[1]]).is_ok());
    }

    #[test]
    fn a_flag_that_became_the_value_of_another_is_warned_about() {
        for (line, flag, value) in [
            (&["-snapshot", "-rejoin"][..], "-snapshot", "-rejoin"),
            (&["-node", "--bind=127.0.0.1"], "-node", "--bind=127.0.0.1"),
            (&["-tags-file=-x"], "-tags-file", "-x"),
        ] {
            let note = format!("{flag} has the value '{value}': a variable before it may be unset");
            assert_eq!(load(line).unwrap().notes, [note]);
        }
        assert_eq!(
            load(&["-node=-x", "-retry-max", "-1"]).unwrap().notes,
            [""; 0]
        );
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "file names must be Unicode")]
    #[test]
    fn paths_on_the_command_line_may_be_any_bytes() {
        use villein_daemon::sys::os_string;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(os_string(b"k\xf6ln.json".to_vec()));
        fs::write(&path, r#"{"profile": "wan"}"#).unwrap();
        let odd = os_string(vec![b's', 0xf6]);
        let mut words = vec!["-config-file".into(), path.into_os_string()];
        for flag in ["-snapshot", "-tags-file", "-keyring-file", "-record"] {
            words.extend([flag.into(), odd.clone()]);
        }
        let config = AgentConfig::load(&parse(&words).unwrap().command_line)
            .unwrap()
            .settings;
        assert_eq!(config.profile, "wan");
        let paths = [
            config.snapshot_path,
            config.tags_file,
            config.keyring_file,
            config.record,
        ];
        assert!(paths.iter().all(|path| *path == odd), "{paths:?}");
    }
}
