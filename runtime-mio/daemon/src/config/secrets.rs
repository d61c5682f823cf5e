//! Finds keys and tokens in files that the agent does not use (`ignored.rs`).
//!
//! Such a file is often not valid JSON, or in another format altogether. So its text is searched for the
//! names of the settings, and not parsed.

use std::ops::{BitOr, BitOrAssign};
use std::path::Path;

use super::config_file::{self, Sources};
use super::json_file::{JsonFile, TEMPLATE_MARKS};
use super::state_files::read_keys;
use super::values::Settings;

/// The settings that supply a secret.
const SETTINGS: [(&str, Secrets); 4] = [
    ("encrypt_key", Secrets::KEY),
    ("keyring_file", Secrets::KEY),
    ("rpc_auth", Secrets::TOKEN),
    ("rpc_auth_file", Secrets::TOKEN),
];

/// The kinds of secrets that something supplies, itself or through a file that it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Secrets {
    pub(super) key: bool,
    pub(super) token: bool,
}

impl Secrets {
    /// No secret.
    pub const NONE: Self = Self {
        key: false,
        token: false,
    };
    /// An encryption key.
    pub const KEY: Self = Self {
        key: true,
        ..Self::NONE
    };
    /// An RPC token.
    pub const TOKEN: Self = Self {
        token: true,
        ..Self::NONE
    };

    pub(super) fn of(settings: &Settings) -> Self {
        Self {
            key: !settings.encrypt_key.is_empty() || !settings.keyring_file.is_empty(),
            token: !settings.rpc_auth.is_empty() || !settings.rpc_auth_file.is_empty(),
        }
    }

    /// Searches a configuration file or directory, or a keyring file. What cannot be read has no secret.
    pub fn in_path(path: &Path) -> Self {
        let files = config_file::files_of(path);
        let is_keyring = |file| read(file).is_some_and(|text| read_keys(&text, "").is_ok());
        if files == [path] && is_keyring(path) {
            return Self::KEY;
        }
        let found = files.iter().map(|file| Self::in_file(file));
        found.fold(Self::NONE, Self::bitor)
    }

    pub(super) fn in_file(path: &Path) -> Self {
        read(path).map_or(Self::NONE, |text| {
            Self::in_text(&JsonFile::new("", &text).text)
        })
    }

    /// Searches settings in the form `name: value` or `name = value`, outside of comments.
    pub(super) fn in_text(text: &str) -> Self {
        let is_comment = |line: &&str| line.trim_start().starts_with(['#', '/', ';']);
        let text = Vec::from_iter(text.lines().filter(|line| !is_comment(line))).join("\n");
        let mut found = Self::NONE;
        let lower = text.to_ascii_lowercase();
        for (name, secrets) in SETTINGS {
            for (at, _) in lower.match_indices(name) {
                if !text[..at].ends_with(is_in_name) && has_value(&text[at + name.len()..]) {
                    found |= secrets;
                }
            }
        }
        found
    }
}

impl BitOr for Secrets {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self {
            key: self.key || other.key,
            token: self.token || other.token,
        }
    }
}

impl BitOrAssign for Secrets {
    fn bitor_assign(&mut self, other: Self) {
        *self = *self | other;
    }
}

fn read(path: &Path) -> Option<Vec<u8>> {
    config_file::read(path, Sources::Files).ok()
}

const fn is_in_name(char: char) -> bool {
    char.is_ascii_alphanumeric() || char == '_'
}

/// Returns `true` if the text after a setting's name gives it a value. The placeholder of a template is none,
/// because the rendered file decides.
fn has_value(after_name: &str) -> bool {
    const QUOTES: [char; 2] = ['"', '\''];
    let after_name = after_name.strip_prefix(QUOTES).unwrap_or(after_name);
    let Some(value) = after_name.trim_start().strip_prefix([':', '=']) else {
        return false;
    };
    let value = value.trim_start();
    let inner = value.strip_prefix(QUOTES).unwrap_or(value);
    let is_empty = inner.is_empty() || inner.starts_with(QUOTES) || value.starts_with("null");
    let variable = inner.strip_prefix('$');
    let is_placeholder = TEMPLATE_MARKS.iter().any(|mark| inner.starts_with(mark))
        || variable.is_some_and(|name| name.starts_with(|it: char| it == '{' || it.is_uppercase()));
    !is_empty && !is_placeholder
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_counts_in_any_format_if_it_has_a_value() {
        for (text, secrets) in [
            (r#"{} {"Encrypt_Key": "x"}"#, Secrets::KEY),
            (", \"keyring_file\"\n: \"k\" }", Secrets::KEY),
            ("rpc_auth = '$ecret'", Secrets::TOKEN),
            (
                "rpc_auth_file: /t\nencrypt_key: x",
                Secrets::KEY | Secrets::TOKEN,
            ),
            (r#"{"encrypt_key": "", "rpc_auth": null}"#, Secrets::NONE),
            (
                r#"{"encrypt_key": "${KEY}", "rpc_auth": "{{ token }}"}"#,
                Secrets::NONE,
            ),
            ("# encrypt_key = x\n  // \"rpc_auth\": \"x\"", Secrets::NONE),
            ("SERF_RPC_AUTH=x, or set encrypt_key", Secrets::NONE),
        ] {
            assert_eq!(Secrets::in_text(text), secrets, "{text}");
        }
    }
}
