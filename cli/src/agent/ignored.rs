//! Arguments that are no flags. HashiCorp's agent ignores them and all flags behind them, and so
//! does this one (U-109).

use std::ffi::{OsStr, OsString};
use std::path::Path;

use super::config::AgentConfig;
use super::flags::{self, Check};
use crate::args;
use villein::daemon::settings::Settings;
use villein::daemon::settings::config_file::{self, Sources};
use villein::daemon::settings::json_file::JsonFile;

/// The flags behind the first argument that is no flag.
struct Hidden {
    /// Names with their dash.
    names: Vec<String>,
    settings: Settings,
    check: Option<Check>,
}

/// Adds a warning about the first argument that is no flag, and the flags behind it.
///
/// # Errors
/// Returns an error if gossip would be encrypted with these flags, and is not without them.
pub(crate) fn warn(operands: &[OsString], config: &mut AgentConfig) -> Result<(), String> {
    let Some(word) = operands.first() else {
        return Ok(());
    };
    let hidden = Hidden::read(operands);
    let is_encrypted =
        |settings: &Settings| !settings.encrypt_key.is_empty() || !settings.keyring_file.is_empty();
    // Only `--` lets a flag be the first operand.
    let word = if word.len() > 1 && word.as_encoded_bytes()[0] == b'-' {
        OsStr::new("--")
    } else {
        word
    };
    let word = word.to_string_lossy();
    let remedy = match &*word {
        "" => "A variable in quotes may be empty",
        "--" => "Remove it",
        "true" => "A boolean flag takes its value as in -rejoin=true",
        "false" => "A boolean flag takes its value as in -rejoin=false",
        _ => "Remove it, or write a flag before it",
    };
    let flags = hidden.names.join(", ");
    if is_encrypted(&hidden.settings) && !is_encrypted(&config.settings) {
        return Err(format!(
            "Unexpected argument '{word}': flags after it would be ignored ({flags}), and gossip would not be encrypted. {remedy}\n    \
             HashiCorp's Serf ignores such flags. If the running cluster was started like this, it is probably not encrypted, \
             and this host cannot join it with a key. Then remove the key here, or encrypt all hosts: docs/operators/key-rotation.md"
        ));
    }
    config.check = config.check.or(hidden.check);
    let behind = if flags.is_empty() {
        String::new()
    } else {
        format!(" and the flags after it, which have no effect: {flags}")
    };
    config
        .notes
        .push(format!("Ignoring the argument '{word}'{behind}. {remedy}"));
    Ok(())
}

impl Hidden {
    fn read(operands: &[OsString]) -> Self {
        let mut hidden = Self {
            names: Vec::new(),
            settings: Settings::default(),
            check: None,
        };
        for flag in args::flags_in(&flags::command(), operands) {
            let name = flag
                .to_string_lossy()
                .split('=')
                .next()
                .unwrap_or_default()
                .trim_start_matches('-')
                .to_owned();
            let name = format!("-{name}");
            if !hidden.names.contains(&name) {
                hidden.names.push(name);
            }
            // Invalid flags have no effect either.
            let Ok((matches, _)) = args::matches(flags::command(), &[flag]) else {
                continue;
            };
            hidden.check = hidden.check.or_else(|| Check::asked(&matches));
            let _ = flags::merge_flags(&mut hidden.settings, &matches);
            for path in matches
                .get_many::<OsString>("config_file")
                .into_iter()
                .flatten()
            {
                hidden.merge_files(Path::new(path));
            }
        }
        hidden
    }

    /// Merges what can be read of a file or directory.
    fn merge_files(&mut self, path: &Path) {
        for path in config_file::files(path)
            .map(|(files, _)| files)
            .unwrap_or_default()
        {
            if let Ok(text) = config_file::read(&path, Sources::Files) {
                let _ = config_file::merge(&JsonFile::new("", &text), &mut self.settings);
            }
        }
    }
}
