//! Merges the sources of a configuration, and records where each value comes from.

use std::collections::BTreeMap;
use std::fmt;

use crate::config::{Setting, Settings, Slot};

/// The file or flag that sets a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Path of the file, or the flag with its dash.
    pub source: String,
    /// Line in the file.
    pub line: Option<usize>,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.source)?;
        self.line.map_or(Ok(()), |line| write!(f, ":{line}"))
    }
}

/// The last source of each setting, by the setting's key.
pub type Origins = BTreeMap<&'static str, Origin>;

/// The settings of all sources so far.
#[derive(Debug, Default)]
pub(crate) struct Merged {
    pub(crate) settings: Settings,
    pub(crate) origins: Origins,
    /// The origin of each event handler.
    pub(crate) handlers: Vec<Option<Origin>>,
    /// Warnings about values without effect.
    pub(crate) notes: Vec<String>,
    /// The warnings that end when a later source sets their key.
    passing: Vec<(&'static str, String)>,
}

impl Merged {
    /// Starts with the defaults.
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }

    /// Adds the warnings about values that no later source has replaced.
    pub(crate) fn finish(mut self) -> Self {
        self.notes
            .extend(self.passing.drain(..).map(|(_, note)| note));
        self
    }

    /// Merges one source. `origin` returns where the source sets a setting, or an element of its
    /// list. Returns `None` if it does not set it.
    pub(crate) fn add(
        &mut self,
        origin: impl Fn(&Setting, Option<usize>) -> Option<Origin>,
        merge: impl Fn(&mut Settings) -> Result<(), String>,
    ) -> Result<(), String> {
        merge(&mut self.settings)?;
        let mut alone = Settings::default();
        merge(&mut alone)?;
        for (setting, value) in alone.values() {
            let Some(found) = origin(&setting, None) else {
                continue;
            };
            if setting.key == "event_handlers" {
                let elements = 0..alone.event_handlers.len();
                self.handlers
                    .extend(elements.map(|index| origin(&setting, Some(index))));
            }
            let is_list = matches!(
                Settings::default().slot(&setting),
                Slot::List(_) | Slot::Tags(_)
            );
            let path = setting.path();
            if let Some(value) = value {
                self.passing.retain(|(key, _)| *key != setting.key);
                if let Some(used) = value
                    .as_i64()
                    .and_then(|number| setting.moved_into_range(number))
                {
                    let note = format!(
                        "{found}: '{path}' is out of range: {used} is used instead of {value}"
                    );
                    self.passing.push((setting.key, note));
                }
                self.origins.insert(setting.key, found);
            } else if let Some(earlier) = self.origins.get(setting.key).filter(|_| !is_list) {
                self.notes.push(format!(
                    "{found}: '{path}' keeps its value from {earlier}, because false, 0 and empty text replace nothing: change it there"
                ));
            } else if setting.follows_profile() {
                let note = format!(
                    "{found}: '{path}' keeps the value of the profile, because 0 replaces nothing: remove it"
                );
                self.passing.push((setting.key, note));
            } else if found.line.is_none() && matches!(setting.key, "encrypt_key" | "keyring_file")
            {
                self.notes.push(format!(
                    "{found} is empty and encrypts nothing: a variable in quotes may be empty"
                ));
            }
        }
        Ok(())
    }
}
