//! Positional arguments of `serf agent`. HashiCorp's agent ignores the first one and all flags
//! after it, and so does this one (U-109). In `serf agent -rejoin true -join=a`, both `true` and
//! `-join` are ignored.

use std::path::Path;

use super::command_line::Flags;
use super::config_file::{self, Sources};
use super::json_file::JsonFile;
use super::merge::Source as _;
use super::values::Settings;
use crate::seed_command::{is_mentioned, may_have_secrets};

/// The first positional argument, and the flags after it.
#[derive(Clone, Debug)]
pub struct IgnoredArguments {
    /// The argument that ended the flags.
    pub first: String,
    /// The names of the flags after it, with their dash.
    pub names: Vec<String>,
    /// The valid flags among them, each parsed on its own.
    pub flags: Vec<Flags>,
    /// Set if any of the arguments is a key, or was meant to name a keyring file.
    pub has_key: bool,
}

impl IgnoredArguments {
    /// Returns the warning about them.
    ///
    /// # Errors
    /// Returns an error if the ignored flags would have enabled encryption, and `settings` does
    /// not.
    pub(super) fn warning(&self, settings: &Settings) -> Result<String, String> {
        let mut targets = settings.retry_join.iter().chain(&settings.start_join);
        let may_be_target = targets.clone().next().is_some() && self.first.contains(' ');
        let has_command = may_be_target
            || is_mentioned(&self.first)
            || targets.any(|target| is_mentioned(target) || may_have_secrets(target));
        // It may be a secret argument of a command without quotes.
        let word = if has_command { "..." } else { &self.first };
        let remedy = match word {
            "" => "A variable in quotes may be empty",
            "..." => "Put all of exec=COMMAND in quotes",
            "--" => "Remove it",
            "true" => "A boolean flag takes its value as in -rejoin=true",
            "false" => "A boolean flag takes its value as in -rejoin=false",
            _ => "Remove it, or write a flag before it",
        };
        let flags = self.names.join(", ");
        if is_encrypted(&self.settings()) && !is_encrypted(settings) {
            let flags = if has_command { "..." } else { &flags };
            return Err(format!(
                "Unexpected argument '{word}': flags after it would be ignored ({flags}), and gossip would not be encrypted. {remedy}\n    \
                 HashiCorp's Serf ignores such flags. If the running cluster was started like this, it is probably not encrypted, \
                 and this host cannot join it with a key. Then remove the key here, or encrypt all hosts: docs/operators/key-rotation.md"
            ));
        }
        let behind = if flags.is_empty() || has_command {
            String::new()
        } else {
            format!(" and the flags after it, which have no effect: {flags}")
        };
        let warning = format!("Ignoring the argument '{word}'{behind}. {remedy}");
        Ok(with_ignored_key(warning, self.has_key, settings))
    }

    /// Returns what the flags would have set. Their errors do not matter, because they have no effect.
    fn settings(&self) -> Settings {
        let mut settings = Settings::default();
        for flags in &self.flags {
            let _ = flags.merge_into(&mut settings);
            for path in &flags.config_paths {
                merge_readable_files(path, &mut settings);
            }
        }
        settings
    }
}

/// A warning about a part of the command line or of a file that has no effect.
#[derive(Clone, Debug)]
pub struct IgnoredPart {
    /// The warning, without a full stop.
    pub text: String,
    /// Set if that part has a key, or names a keyring file.
    pub has_key: bool,
}

/// Completes a warning about something without effect. If that `has_key`, the operator expects encryption.
pub(super) fn with_ignored_key(warning: String, has_key: bool, settings: &Settings) -> String {
    if has_key && !is_encrypted(settings) {
        format!("{warning}. A key is ignored there, so gossip is not encrypted")
    } else {
        warning
    }
}

fn is_encrypted(settings: &Settings) -> bool {
    !settings.encrypt_key.is_empty() || !settings.keyring_file.is_empty()
}

/// Merges what can be read of a file or directory.
fn merge_readable_files(path: &Path, settings: &mut Settings) {
    let Ok(found) = config_file::find(path) else {
        return;
    };
    for file in found.files {
        if let Ok(text) = config_file::read(&file, Sources::Files) {
            let _ = config_file::merge(&JsonFile::new("", &text), settings);
        }
    }
}
