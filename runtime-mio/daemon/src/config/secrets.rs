//! Finds keys and tokens in files that the agent does not use (`ignored.rs`).
//!
//! Such a file is often not valid JSON, or in another format altogether. So its text is searched for the
//! names of the settings, and not parsed.

use std::ops::{BitOr, BitOrAssign};
use std::path::Path;

use villein_core::Key;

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
        let found = files.iter().map(|file| Self::in_file(file));
        found.fold(Self::NONE, Self::bitor)
    }

    /// Searches a file that may also be a keyring, a script or a template. The last two only generate settings,
    /// and their result decides.
    pub(super) fn in_file(path: &Path) -> Self {
        match config_file::read(path, Sources::Files) {
            Ok(bytes) if read_keys(&bytes, "").is_ok() => Self::KEY,
            Ok(bytes) if !bytes.starts_with(b"#!") => {
                Self::search(&JsonFile::new("", &bytes).text, is_real)
            }
            Ok(_) | Err(_) => Self::NONE,
        }
    }

    /// Searches a part of a configuration file.
    pub(super) fn in_text(text: &str) -> Self {
        Self::search(text, |_, _| true)
    }

    /// Searches the settings outside of comments whose value `counts`.
    fn search(text: &str, counts: fn(&str, &str) -> bool) -> Self {
        let is_comment = |line: &&str| line.trim_start().starts_with(['#', '/', ';']);
        let lines = Vec::from_iter(text.lines().filter(|line| !is_comment(line)));
        // Some writers of JSON escape each slash.
        let text = lines.join("\n").replace("\\/", "/");
        let lower = text.to_ascii_lowercase();
        let mut found = Self::NONE;
        for (name, secrets) in SETTINGS {
            for (at, _) in lower.match_indices(name) {
                let is_whole = !text[..at].ends_with(|it: char| it.is_alphanumeric() || it == '_');
                if is_whole && value(&text[at + name.len()..]).is_some_and(|it| counts(name, it)) {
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

/// Returns the value after a setting's name, unless it is empty. JSON, YAML, TOML and HCL all have the form
/// `name: value` or `name = value`.
fn value(after_name: &str) -> Option<&str> {
    const QUOTES: [char; 2] = ['"', '\''];
    let is_quoted_name = after_name.starts_with(QUOTES);
    let rest = after_name
        .strip_prefix(QUOTES)
        .unwrap_or(after_name)
        .trim_start();
    let written = rest.strip_prefix([':', '='])?;
    if let Some(quoted) = written.trim_start().strip_prefix(QUOTES) {
        return quoted.split(QUOTES).next().filter(|it| !it.is_empty());
    }
    // Code and prose have that form too. So without quotes, a value must be a key, or the one word of YAML.
    let mut words = written.split(['\n', '#', ':']).next()?.split_whitespace();
    let word = words.next().filter(|word| *word != "null")?;
    let is_yaml = !is_quoted_name && rest.starts_with(':') && words.next().is_none();
    (is_yaml || Key::from_base64(word).is_ok()).then_some(word)
}

/// Returns `false` for the placeholder of a template.
fn is_real(setting: &str, value: &str) -> bool {
    if setting == "encrypt_key" {
        return Key::from_base64(value).is_ok();
    }
    let is_variable = ["$", "@", "__"].iter().any(|it| value.starts_with(it));
    !is_variable && !TEMPLATE_MARKS.iter().any(|mark| value.contains(mark))
}

#[cfg(test)]
mod tests {
    use villein_testing::KEY;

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
            ("client = Serf(host, rpc_auth=token)", Secrets::NONE),
            ("encrypt_key:\nrpc_auth: ask the team", Secrets::NONE),
            ("# encrypt_key = x\n  // \"rpc_auth\": \"x\"", Secrets::NONE),
            ("SERF_RPC_AUTH=x, or set encrypt_key", Secrets::NONE),
        ] {
            assert_eq!(Secrets::in_text(text), secrets, "{text}");
        }
    }

    #[test]
    fn a_keyring_has_a_key_but_a_template_or_script_has_none() {
        let folder = villein_testing::Folder::new();
        for (text, secrets) in [
            (&*format!("[{KEY:?}]"), Secrets::KEY),
            (
                r#"{"encrypt_key": "__KEY__", "rpc_auth": "{{ token }}"}"#,
                Secrets::NONE,
            ),
            (&format!("encrypt_key: {KEY} # production"), Secrets::KEY),
            (&format!("ENCRYPT_KEY={KEY}"), Secrets::KEY),
            (
                r#"{"encrypt_key": "\/AAAAAAAAAAAAAAAAAAAAA=="}"#,
                Secrets::KEY,
            ),
            (
                "rpc_auth = None\nconfig = {\"rpc_auth\": token}",
                Secrets::NONE,
            ),
            ("#!/bin/sh\nrpc_auth='x'", Secrets::NONE),
        ] {
            let path = folder.write("file", text);
            assert_eq!(Secrets::in_file(Path::new(&path)), secrets, "{text}");
        }
    }
}
