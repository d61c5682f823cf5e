//! Reads the settings of an agent's configuration file that affect a cluster's behaviour (cli.md
//! 3), with the agent's own reader.

use villein_core::config::Wire;
use villein_core::internal::settings::{self, Tunable};
use villein_core::{Config, Name, Profile};
use villein_daemon::config::json_file::JsonFile;
use villein_daemon::config::{KeyMask, Settings, config_file};

use crate::scenario::{HostId, addr, chooses_address, key_and_value};

/// The settings that affect the measurements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentSettings {
    /// The settings as `key=value`, with the keys of a scenario.
    pub(super) lines: Vec<String>,
    /// Summary of the settings for the report.
    pub shown: Vec<String>,
}

impl AgentSettings {
    /// Adds a setting, in the place of an earlier one with its key.
    pub(super) fn add(&mut self, line: String, shown: String) {
        let key = |line| key_and_value(line).map(|(key, _)| key);
        if let Some(old) = self.lines.iter().position(|it| key(it) == key(&line)) {
            self.lines.remove(old);
            self.shown.remove(old);
        }
        self.lines.push(line);
        self.shown.push(shown);
    }
}

/// Parses a configuration file.
///
/// # Errors
/// The agent's message for a file that it would refuse.
pub fn read(name: &str, file: &[u8]) -> Result<AgentSettings, String> {
    let mut agent = Settings::defaults()?;
    config_file::merge(&JsonFile::new(name, file), &mut agent)
        .map_err(|it| KeyMask::default().apply(&it))?;
    agent.correct_durations();
    let profile =
        Profile::from_name(&agent.profile).ok_or("profile must be one of lan, wan, local")?;
    let wire =
        Wire::from_name(&agent.wire).ok_or("wire must be one of auto, native, memberlist")?;
    let mut config = Config::new(Name::from("any"), addr(HostId(0)).into(), profile);
    agent.apply(&mut config);
    config.validate().map_err(|error| error.to_string())?;
    let mut settings = AgentSettings::default();
    settings.add(format!("profile={profile}"), format!("profile {profile}"));
    if !agent.encrypt_key.is_empty() || !agent.keyring_file.is_empty() {
        settings.add("encrypt=true".to_owned(), "encrypted".to_owned());
    }
    if wire != Wire::Auto {
        settings.add(
            format!("wire={}", agent.wire),
            format!("wire {}", agent.wire),
        );
    }
    if !chooses_address(&agent) {
        settings.add("any_address=false".to_owned(), "a fixed address".to_owned());
    }
    if !agent.enable_compression {
        settings.add("compress=false".to_owned(), "no compression".to_owned());
    }
    for tunable in Tunable::all() {
        let name = tunable.name;
        let value = tunable.value(&config.swim, &config.serf);
        let written = match value {
            _ if value == tunable.default(profile) => continue,
            settings::Value::Time(_) => format!("{}ns", value.number()),
            _ => value.to_string(),
        };
        settings.add(
            format!("{name}={written}"),
            format!("{} {value}", name.replace('_', " ")),
        );
    }
    Ok(settings)
}
