//! Parses the settings of a command line, `--set key=value`, into a TOML table whose keys override
//! those of the scenario file.

use toml::de::DeTable;
use villein_core::config::{SerfConfig, SwimConfig};

use super::read::{Parsed, Problem, ScenarioError, Source, Table};
use super::tunables;

/// A placeholder for the file name in errors. [`with_table`] replaces it with the faulty setting.
const FILE: &str = "\0";

/// The keys that only `[[node]]` has.
const OF_SINGLE_NODES: [&str; 6] = ["advertise", "down", "drift_ppm", "key", "nat", "tags"];

/// The settings whose values can be tables.
const TABLES: [&str; 4] = ["answers", "coalesce", "retry_join", "snapshot"];

/// Splits a setting, and drops a section before its key, as in `config.probe_interval`. Returns `None`
/// if it is not one line with a `=`.
pub(crate) fn key_and_value(setting: &str) -> Option<(&str, &str)> {
    let (key, value) = setting.split_once('=')?;
    let mut key = key.trim();
    for section in ["run.", "link.", "cluster.", "config.", "gossip."] {
        key = key.trim_prefix(section);
    }
    let key = key.trim_matches(['"', '\'']);
    (!setting.contains('\n')).then(|| (key, value.trim()))
}

/// Returns the settings that count: the last one with each key.
pub fn effective(settings: &[String]) -> Vec<String> {
    let key = |setting| key_and_value(setting).map(|(key, _)| key);
    let is_last = |(place, setting): &(usize, _)| {
        let mut later = settings[place + 1..].iter();
        key(*setting).is_none_or(|own| later.all(|other| key(other) != Some(own)))
    };
    let texts = settings.iter().map(String::as_str).enumerate();
    texts.filter(is_last).map(|(_, it)| it.to_owned()).collect()
}

/// Passes the settings to `read` as one table. Keys that it does not take are errors.
pub(super) fn with_table<T>(
    settings: &[String],
    read: impl FnOnce(&Table<'_>) -> Parsed<T>,
) -> Parsed<T> {
    let about = |setting: &str, problem: Problem| {
        ScenarioError::new(format!("setting {}", setting.escape_debug()), 0, problem)
    };
    let settings = effective(settings);
    let mut lines = Vec::new();
    for setting in &settings {
        let Some((key, value)) = key_and_value(setting) else {
            let form = "expected key=value, for example like=serf-0.9 or probe_interval=2s";
            return Err(about(setting, form.into()));
        };
        if ["from", "to", "both"].contains(&key) {
            let remedy =
                "a setting applies to all links; to change only some, add a [[link]] to the file";
            return Err(about(setting, remedy.into()));
        }
        // `config=…` and a key with a dot would both replace a whole table of the file.
        if key == "config" {
            let remedy = "give each key of config as a setting of its own";
            return Err(about(setting, remedy.into()));
        }
        if let Some((table, _)) = key.split_once('.') {
            let remedy = match TABLES.contains(&table) {
                true => {
                    format!("give the whole value, as in {table}={{…}}, or a key without a dot")
                }
                false => format!("no setting begins with \"{table}.\"; give a key without a dot"),
            };
            return Err(about(setting, remedy.into()));
        }
        if OF_SINGLE_NODES.contains(&key) {
            let remedy = format!(
                "{key} describes single nodes: write it in a [[node]] of a copy of the scenario"
            );
            return Err(about(setting, remedy.into()));
        }
        // A shell has removed the quotes of a text.
        let line = format!("{key} = {value}");
        let quoted = || format!("{key} = {}", toml::Value::from(value));
        lines.push(if DeTable::parse(&line).is_ok() {
            line
        } else {
            quoted()
        });
    }
    let text = &lines.join("\n");
    let source = &Source::new(FILE, text);
    let parsed = DeTable::parse(text)
        .map_err(|error| source.error(&error.span().unwrap_or(0..0), error.message()));
    let result = parsed.and_then(|root| {
        let table = Table::new(source, "a setting", root.span(), root.get_ref());
        let result = read(&table)?;
        table.finish().map(|()| result)
    });
    result.map_err(|error| match error.file.as_str() {
        FILE => about(&settings[error.line - 1], error.problem),
        _ => error,
    })
}

/// Applies settings to the configuration of a recorded agent, for `sim replay --set`. They have the
/// keys of a scenario's `config`.
///
/// # Errors
/// Returns the first invalid setting and its problem.
pub(crate) fn settings(
    settings: &[String],
    swim: &mut SwimConfig,
    serf: &mut SerfConfig,
) -> Result<(), String> {
    let forced_lifeguard = None;
    with_table(settings, |table| {
        tunables::apply(table, forced_lifeguard, swim, serf)
    })
    .map_err(|error| error.to_string())
}
