//! The flags of `serf agent`, made from the table of settings.

use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};

use crate::args::{flag_named, names};
use crate::go::number::{parse_bool, parse_int};
use villein::daemon::settings::nearest;
use villein::daemon::settings::{Setting, Settings, Slot};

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
    let mut settings = Settings::default();
    let flags = Setting::all()
        .filter(|setting| !setting.flag.is_empty())
        .map(|setting| {
            let (name, placeholder) = setting.flag.split_once('=').unwrap_or((setting.flag, ""));
            let arg = Arg::new(setting.key)
                .long(name.trim_start_matches('-'))
                .value_name(placeholder)
                .help(setting.help());
            let default = Some(setting.default()).filter(|default| !default.is_empty());
            match settings.slot(&setting) {
                Slot::Switch(_) => arg.value_parser(parse_bool),
                // The flag is the opposite of its key.
                Slot::Toggle(_) => arg
                    .value_parser(parse_bool)
                    .help(format!("Disable {}", setting.help().to_lowercase())),
                Slot::Integer(_) | Slot::Positive(_) => {
                    arg.value_parser(parse_int).default_values(default)
                }
                Slot::Text(_) | Slot::Duration(_) => arg.default_values(default),
                Slot::Bytes(_) | Slot::File(_) => arg.value_parser(value_parser!(OsString)),
                Slot::Tags(_) => arg
                    .value_parser(value_parser!(OsString))
                    .action(ArgAction::Append),
                Slot::List(_) => arg.action(ArgAction::Append),
            }
        });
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
        .args(flags)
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
    pub(super) fn asked(matches: &ArgMatches) -> Option<Self> {
        let is_set = |name| matches.get_one::<bool>(name).copied().unwrap_or_default();
        if is_set("check") {
            Some(Self::Start)
        } else {
            is_set("check_reload").then_some(Self::Reload)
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

/// Returns a warning for each value that is probably the next flag, because the variable for the
/// value is unset.
pub(crate) fn swallowed(matches: &ArgMatches) -> Vec<String> {
    let command = command();
    let is_flag = |value: &str| flag_named(&command, value).is_some();
    let mut notes = Vec::new();
    for setting in Setting::all().filter(|setting| !setting.flag.is_empty()) {
        let is_path = matches!(Settings::default().slot(&setting), Slot::File(_));
        for value in matches
            .get_raw(setting.key)
            .into_iter()
            .flatten()
            .map(|value| value.to_string_lossy())
        {
            if is_flag(&value) || (is_path && value.starts_with('-')) {
                let flag = setting.flag_name();
                notes.push(format!(
                    "-{flag} has the value '{value}': a variable before it may be unset"
                ));
            }
        }
    }
    notes
}

/// Merges the flags of the command line. The error is a complete message.
pub(crate) fn merge_flags(settings: &mut Settings, matches: &ArgMatches) -> Result<(), String> {
    for setting in Setting::all().filter(|setting| !setting.flag.is_empty()) {
        if matches.value_source(setting.key) == Some(ValueSource::CommandLine) {
            for value in matches.get_raw(setting.key).into_iter().flatten() {
                settings
                    .slot(&setting)
                    .merge(value)
                    .map_err(|error| format!("Error: {error}"))?;
            }
            if let Slot::Toggle(place) = settings.slot(&setting) {
                *place = !*place;
            }
        }
    }
    Ok(())
}
