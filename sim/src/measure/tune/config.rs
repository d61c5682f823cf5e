//! Reads the settings of an agent's configuration file that affect a cluster's behaviour (cli.md
//! 3).

use serde_json::{Map, Value};
use villein_core::settings::{self, OBJECTS, Setting, Tunable};

use crate::scenario::utf8;
use crate::units::nanos;

/// Settings that affect the measurements: lines of a scenario's `[cluster]` and its `config`, and a
/// summary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentSettings {
    pub(super) cluster: Vec<String>,
    pub(super) config: Vec<String>,
    /// Summary of the settings for the report.
    pub shown: Vec<String>,
}

/// Parses a configuration file. As in an agent, keys are case-insensitive, and a lowercase key
/// takes precedence.
///
/// # Errors
/// One line for each invalid setting, with the valid values.
pub fn read(file: &[u8]) -> Result<AgentSettings, String> {
    let text = utf8(file).map_err(|(line, problem)| format!("line {line}: {problem}"))?;
    let root: Map<String, Value> = serde_json::from_str(text)
        .map_err(|error| format!("not a JSON object with agent settings: {error}"))?;
    let mut settings = AgentSettings::default();
    let (mut profile, mut encrypted) = ("lan", false);
    let mut wrong = Vec::new();
    for (key, value) in &root {
        let name = key.to_ascii_lowercase();
        // As in an agent, null means that the key is not set.
        if value.is_null() || (name != *key && root.contains_key(&name)) {
            continue;
        }
        let read = match name.as_str() {
            "profile" => one_of(key, value, &["lan", "wan", "local"]).map(|word| profile = word),
            "encrypt_key" | "keyring_file" => {
                encrypted |= value.as_str() != Some("");
                Ok(())
            }
            other => settings.take(other, key, value),
        };
        wrong.extend(read.err());
    }
    if !wrong.is_empty() {
        return Err(wrong.join("\n"));
    }
    if encrypted {
        settings.cluster.push("encrypt = true".to_owned());
        settings.shown.insert(0, "encrypted".to_owned());
    }
    settings.cluster.push(format!("profile = \"{profile}\""));
    settings.shown.insert(0, format!("profile {profile}"));
    Ok(settings)
}

impl AgentSettings {
    /// Applies a setting. `key` is its name as the file spells it, for error messages.
    fn take(&mut self, name: &str, key: &str, value: &Value) -> Result<(), String> {
        match name {
            "wire" => {
                let wire = one_of(key, value, &["auto", "native", "memberlist"])?;
                self.cluster.push(format!("wire = \"{wire}\""));
                self.shown.push(format!("wire {wire}"));
            }
            "enable_compression" => {
                let on = value
                    .as_bool()
                    .ok_or_else(|| format!("{key} must be true or false"))?;
                self.cluster.push(format!("compress = {on}"));
            }
            "gossip" => {
                let values = value
                    .as_object()
                    .ok_or_else(|| format!("{key} must be an object"))?;
                self.config.extend(
                    values
                        .iter()
                        .map(|(name, value)| format!("{name} = {value}")),
                );
                self.shown.extend(
                    values
                        .iter()
                        .map(|(name, value)| format!("{} {value}", name.replace('_', " "))),
                );
            }
            _ if OBJECTS.contains(&name) => {}
            _ => {
                let setting = Setting::all().find(|setting| setting.place() == ("", name));
                let setting = setting.ok_or_else(|| {
                    format!(
                        "unknown key \"{key}\": expected a key of an agent's configuration file"
                    )
                })?;
                // The other settings do not affect the measurements.
                if let Some(tunable) = setting.tunable() {
                    self.tune(tunable, key, value)?;
                }
            }
        }
        Ok(())
    }

    /// Applies a setting of the protocol.
    fn tune(&mut self, tunable: &Tunable, key: &str, value: &Value) -> Result<(), String> {
        let (name, words) = (tunable.name, tunable.name.replace('_', " "));
        let wrong = |form| format!("{key} must be {form}");
        match tunable.lan_default() {
            settings::Value::Time(_) => {
                let time = value
                    .as_str()
                    .ok_or_else(|| wrong("a time such as \"30s\""))?;
                nanos(time).map_err(|problem| format!("{key}: {problem}"))?;
                self.config.push(format!("{name} = \"{time}\""));
                self.shown.push(format!("{words} {time}"));
            }
            settings::Value::Flag(default) => {
                if value.as_bool().ok_or_else(|| wrong("true or false"))? {
                    self.config.push(format!("{name} = {}", !default));
                    let key = key.to_ascii_lowercase().replace("disable_", "no ");
                    self.shown.push(key.replace('_', " "));
                }
            }
            _ => {
                let number = value.as_u64().filter(|number| *number > 0);
                let form = if name.ends_with("_bytes") {
                    "a number of bytes"
                } else {
                    "a number above 0"
                };
                let number = number.ok_or_else(|| wrong(form))?;
                self.config.push(format!("{name} = {number}"));
            }
        }
        Ok(())
    }
}

fn one_of<'a>(key: &str, value: &Value, known: &[&'a str]) -> Result<&'a str, String> {
    let word = known.iter().find(|word| value.as_str() == Some(**word));
    word.copied()
        .ok_or_else(|| format!("{key} must be one of {}", known.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_matters_is_read_and_the_rest_of_an_agents_keys_is_passed_over() {
        let text = r#"{ "node_name": "a", "profile": "wan", "encrypt_key": "c2VjcmV0", "reconnect_interval": "1m30s",
            "retry_join": ["10.0.0.1"], "tags": { "role": "web" } }"#;
        let settings = read(text.as_bytes()).expect("an agent's file");
        assert_eq!(
            settings.shown,
            ["profile wan", "encrypted", "reconnect interval 1m30s"]
        );
        assert_eq!(settings.config, ["reconnect_interval = \"1m30s\""]);
        assert_eq!(
            read("\u{feff}{}".as_bytes())
                .expect("defaults, behind a byte-order mark")
                .shown,
            ["profile lan"]
        );
        let text = r#"{ "Profile": "wan", "PROFILE": "wan", "profile": "local", "Reconnect_Interval": "5s" }"#;
        assert_eq!(
            read(text.as_bytes()).expect("keys in any case").shown,
            ["profile local", "reconnect interval 5s"]
        );
    }

    #[test]
    fn a_mistake_is_named() {
        for (text, part) in [
            ("[]", "not a JSON object"),
            (r#"{ "profil": "wan" }"#, "unknown key \"profil\""),
            (
                r#"{ "profile": "moon" }"#,
                "profile must be one of lan, wan, local",
            ),
            (
                r#"{ "reconnect_interval": "soon" }"#,
                "reconnect_interval: invalid time \"soon\"",
            ),
            (r#"{ "reconnect_interval": 5 }"#, "must be a time"),
        ] {
            let error = read(text.as_bytes()).expect_err("a mistake");
            assert!(error.contains(part), "{error}");
        }
        let all =
            read(br#"{ "profil": "wan", "wire": "copper", "bind": "::1" }"#).expect_err("mistakes");
        assert_eq!(all.lines().count(), 2, "{all}");
    }
}
