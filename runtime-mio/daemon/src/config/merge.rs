//! Merges the sources of a configuration, and records where each value comes from.
//!
//! As in HashiCorp's agent, `false`, 0 and empty text mean "not set", and replace nothing. That
//! surprises users, so each such value that was probably meant to have an effect gets a warning.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;

use crate::config::{IgnoredPart, Setting, Settings};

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

/// A file or the command line.
pub(super) trait Source {
    /// Merges its values into `settings`. The error is a complete message.
    fn merge_into(&self, settings: &mut Settings) -> Result<(), String>;

    /// Returns the line or flag with which this source sets `setting`, or the list element with the
    /// index `element`. Returns `None` if it does not set it.
    fn origin(&self, setting: &Setting, element: Option<usize>) -> Option<Origin>;
}

/// A warning that is discarded if a later source sets the same key.
#[derive(Debug)]
struct Provisional {
    key: &'static str,
    note: String,
}

/// The settings of all sources so far.
#[derive(Debug, Default)]
pub(crate) struct Merged {
    pub(crate) settings: Settings,
    pub(crate) origins: Origins,
    /// The origin of each event handler.
    pub(crate) handler_origins: Vec<Option<Origin>>,
    /// Warnings about values without effect.
    pub(crate) notes: Vec<String>,
    /// The parts of the files that have no effect.
    pub(crate) ignored: Vec<IgnoredPart>,
    /// The files that were read.
    pub(crate) files: Vec<std::path::PathBuf>,
    provisional: Vec<Provisional>,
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
            .extend(self.provisional.drain(..).map(|warning| warning.note));
        self
    }

    /// Merges one source.
    pub(super) fn add(&mut self, source: &impl Source) -> Result<(), String> {
        source.merge_into(&mut self.settings)?;
        // The merged settings do not show which values are this source's.
        let mut alone = Settings::default();
        source.merge_into(&mut alone)?;
        for (setting, value) in alone.values() {
            let Some(origin) = source.origin(&setting, None) else {
                continue;
            };
            if setting.key == "event_handlers" {
                for index in 0..alone.event_handlers.len() {
                    self.handler_origins
                        .push(source.origin(&setting, Some(index)));
                }
            }
            match value {
                Some(value) => self.record_value(&setting, &value, origin),
                None => self.warn_of_empty_value(&setting, &origin),
            }
        }
        Ok(())
    }

    fn record_value(&mut self, setting: &Setting, value: &Value, origin: Origin) {
        let key = setting.key;
        self.provisional.retain(|warning| warning.key != key);
        if let Some(number) = value.as_i64()
            && let Some(used) = setting.moved_into_range(number)
        {
            let path = setting.path();
            let note =
                format!("{origin}: '{path}' is out of range: {used} is used instead of {value}");
            self.provisional.push(Provisional { key, note });
        }
        self.origins.insert(key, origin);
    }

    /// Handles a source that names a setting, but with a value that means "not set".
    fn warn_of_empty_value(&mut self, setting: &Setting, origin: &Origin) {
        let key = setting.key;
        let path = setting.path();
        let is_flag = origin.line.is_none();
        if let Some(earlier) = self.origins.get(key)
            && !setting.is_collection()
        {
            self.notes.push(format!(
                "{origin}: '{path}' keeps its value from {earlier}, because false, 0 and empty text replace nothing: change it there"
            ));
        } else if setting.follows_profile() {
            let note = format!(
                "{origin}: '{path}' keeps the value of the profile, because 0 replaces nothing: remove it"
            );
            self.provisional.push(Provisional { key, note });
        } else if is_flag && matches!(key, "encrypt_key" | "keyring_file") {
            self.notes.push(format!(
                "{origin} is empty and encrypts nothing: a variable in quotes may be empty"
            ));
        }
    }
}
