//! Merges the sources of a configuration, and records where each value comes from.

use std::collections::BTreeMap;
use std::fmt;

use super::settings::{Setting, Settings, Slot};

/// The file or flag that sets a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    /// Path of the file, or the flag with its dash.
    pub(crate) source: String,
    /// Line in the file.
    pub(crate) line: Option<usize>,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.source)?;
        self.line.map_or(Ok(()), |line| write!(f, ":{line}"))
    }
}

/// The last source of each setting, by the setting's key.
pub(crate) type Origins = BTreeMap<&'static str, Origin>;

/// The settings of all sources so far.
#[derive(Debug, Default)]
pub(crate) struct Merged {
    pub(crate) settings: Settings,
    pub(crate) origins: Origins,
    /// The origin of each event handler.
    pub(crate) handlers: Vec<Option<Origin>>,
    /// Warnings about values without effect.
    pub(crate) notes: Vec<String>,
}

impl Merged {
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
            if let Some(value) = value {
                if let Some(used) = value
                    .as_i64()
                    .and_then(|number| setting.moved_into_range(number))
                {
                    let path = setting.path();
                    self.notes.push(format!(
                        "{found}: '{path}' is out of range: {used} is used instead of {value}"
                    ));
                }
                self.origins.insert(setting.key, found);
            } else if let Some(earlier) = self.origins.get(setting.key).filter(|_| !is_list) {
                let path = setting.path();
                self.notes.push(format!(
                    "{found}: '{path}' keeps its value from {earlier}, because false, 0 and empty text replace nothing: change it there"
                ));
            } else if setting.follows_profile() {
                let path = setting.path();
                self.notes.push(format!("{found}: '{path}' keeps the value of the profile, because 0 replaces nothing: remove it"));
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
