//! The command line of `serf agent`, as its parser hands it over.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use super::config_file::{self, Sources};
use super::ignored::{IgnoredArguments, IgnoredPart};
use super::json_file::JsonFile;
use super::merge::{Origin, Source};
use super::table::Setting;
use super::values::{Settings, Slot};

/// A parsed command line. The agent keeps it, because each reload merges it with the files again.
#[derive(Clone, Debug, Default)]
pub struct CommandLine {
    /// The flags that take effect: those before the first positional argument.
    pub flags: Flags,
    /// The parser's warnings about them, for the log.
    pub notes: Vec<IgnoredPart>,
    /// The first positional argument and the flags after it, which are ignored (`ignored.rs`).
    pub ignored: Option<IgnoredArguments>,
}

/// Flags whose values are still text.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    /// The files and directories of `-config-file` and `-config-dir`, in their order.
    pub config_paths: Vec<PathBuf>,
    /// The values of the other flags, by the key of their setting.
    pub values: BTreeMap<&'static str, Vec<OsString>>,
}

impl Flags {
    /// Returns what can still be read of the settings with these `keys`, if the configuration cannot be
    /// loaded. Errors are ignored here, because one of them is about to be reported.
    pub(super) fn salvage(&self, keys: &[&str]) -> Settings {
        let mut settings = Settings::defaults().unwrap_or_default();
        let paths = self.config_paths.iter();
        for path in paths.flat_map(|path| config_file::files_of(path)) {
            let text = config_file::read(&path, Sources::Files).unwrap_or_default();
            let file = JsonFile::new("", &text);
            for entry in file.entries(&file.text) {
                if keys.iter().any(|key| key.eq_ignore_ascii_case(&entry.key)) {
                    let alone = format!("{{\"{}\": {}}}", entry.key, entry.value);
                    _ = config_file::merge(&JsonFile::new("", alone.as_bytes()), &mut settings);
                }
            }
        }
        let mut flags = self.clone();
        flags.values.retain(|key, _| keys.contains(key));
        _ = flags.merge_into(&mut settings);
        settings
    }
}

impl Source for Flags {
    fn merge_into(&self, settings: &mut Settings) -> Result<(), String> {
        // The order of the table decides which of several invalid values is reported.
        for setting in Setting::all() {
            let Some(values) = self.values.get(setting.key) else {
                continue;
            };
            for value in values {
                let merged = settings.slot(&setting).merge(value);
                merged.map_err(|error| format!("Error: {error}"))?;
            }
            // The flag of a toggle negates its key: `-disable-compression` sets
            // `enable_compression` to `false`.
            if let Slot::Toggle(place) = settings.slot(&setting) {
                *place = !*place;
            }
        }
        Ok(())
    }

    fn origin(&self, setting: &Setting, _element: Option<usize>) -> Option<Origin> {
        if !self.values.contains_key(setting.key) {
            return None;
        }
        Some(Origin {
            source: format!("-{}", setting.flag_name()),
            line: None,
        })
    }
}
