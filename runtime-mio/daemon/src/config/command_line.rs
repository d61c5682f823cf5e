//! The command line of `serf agent`, as its parser hands it over.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use super::ignored::IgnoredArguments;
use super::merge::{Origin, Source};
use super::table::Setting;
use super::values::{Settings, Slot};

/// A parsed command line. The agent keeps it, because each reload merges it with the files again.
#[derive(Clone, Debug, Default)]
pub struct CommandLine {
    /// The flags that take effect: those before the first positional argument.
    pub flags: Flags,
    /// The parser's warnings about them, for the log.
    pub notes: Vec<String>,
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
