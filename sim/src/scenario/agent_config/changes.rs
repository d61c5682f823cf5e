//! Compares two versions of a configuration, for `sim run --previous`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::Value;
use villein_core::internal::settings;
use villein_daemon::config::{Mark, Setting, Settings, Slot};

use super::read::{Taken, load, plain, sentences};
use crate::units::duration;

/// A setting whose value differs.
#[derive(Debug, PartialEq, Eq)]
pub struct Change {
    /// Its key, such as `gossip.probe_interval`.
    pub setting: String,
    /// The old value and the new one, unless they may have a secret.
    pub values: Option<[String; 2]>,
    /// `false` if no scenario would notice that the new value is wrong.
    pub is_testable: bool,
}

/// Checks that agents can be running with some files and directories.
///
/// # Errors
/// Returns why none would start.
pub fn check_deployable(paths: &[PathBuf]) -> Result<(), String> {
    load(paths)?
        .check_elsewhere()
        .map_err(|error| sentences(&error))
}

/// Returns the differences between two lists of files and directories. `exercised` has the names of the
/// settings that the scenarios depend on.
///
/// # Errors
/// A file is unreadable or invalid.
pub fn changes(
    old: &[PathBuf],
    new: &[PathBuf],
    exercised: &BTreeSet<&str>,
) -> Result<Vec<Change>, String> {
    let (old, new) = (load(old)?.settings, load(new)?.settings);
    let mut changes = Vec::new();
    for ((setting, old), (_, new)) in old.values().zip(new.values()) {
        if old == new {
            continue;
        }
        let is_testable =
            exercised.contains(setting.name()) && is_simulated(&setting, new.is_some());
        let values = [old, new];
        let is_secret = values
            .iter()
            .flatten()
            .any(|it| may_be_secret(&setting, it));
        changes.push(Change {
            setting: setting.path(),
            values: (!is_secret).then(|| values.map(|it| shown(&setting, it.as_ref()))),
            is_testable,
        });
    }
    Ok(changes)
}

fn shown(setting: &Setting, value: Option<&Value>) -> String {
    let text = value.map_or_else(|| "unset".to_owned(), plain);
    match (Settings::default().slot(setting), duration(&text)) {
        // `72h` rather than `259200s`.
        (Slot::Duration(_), Ok(time)) => settings::Value::Time(time).to_string(),
        _ => text,
    }
}

/// Returns `true` if a simulation gets all that matters of the new value.
fn is_simulated(setting: &Setting, is_set: bool) -> bool {
    match (setting.key, Taken::of(setting)) {
        // These are compared between the nodes.
        ("encrypt_key" | "node_name" | "discover", _) | (_, Taken::Value) => true,
        // Whatever replaces a keyring is assumed to match it.
        ("keyring_file", _) | (_, Taken::Nothing) => false,
        (_, Taken::Presence) => !is_set,
    }
}

fn may_be_secret(setting: &Setting, value: &Value) -> bool {
    // Whatever is no plain address may be a command or a URL.
    let is_address = |target: &Value| {
        plain(target)
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || ".:-_+[]".contains(it))
    };
    match (setting.key, value) {
        ("start_join" | "retry_join", Value::Array(targets)) => !targets.iter().all(is_address),
        // A key or a token is easily written in the place of its file.
        ("event_handlers" | "keyring_file" | "rpc_auth_file", _) => true,
        _ => setting.is(Mark::Secret),
    }
}
