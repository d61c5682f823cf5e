//! Reads and encodes the files that store tags and keys across restarts (cli.md 3.8).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use serde_json::Value;
use villein::internal::limits::SMALL_FILE_BYTES_MAX;
use villein::internal::os::bounded;
use villein_core::internal::keyring::decode_base64;
use villein_core::{Key, Level, Tags};

use super::fingerprints::{Fingerprint, Fingerprints, StateFile};
use super::refusal::Refusal;
use super::remedies;
use crate::config::Settings;
use crate::config::json_file::JsonFile;
use crate::json;

/// Content of the tags and keyring files.
#[derive(Debug, Default)]
pub struct StateFiles {
    /// `None` if no tags file is configured.
    pub tags: Option<Tags>,
    /// Keys from the keyring file, primary key first.
    pub keys: Vec<Key>,
    /// Lines for the log.
    pub lines: Vec<(Level, String)>,
}

impl StateFiles {
    /// Reads the configured files. The error has upstream's message, with the path and
    /// position added.
    pub fn read(settings: &Settings) -> Result<Self, Refusal> {
        let failed = |refusal: Refusal| refusal.after("Failed to setup the Serf agent: ");
        let mut stored = Self::default();
        if !settings.tags_file.is_empty() {
            stored.read_tags_file(settings).map_err(failed)?;
        }
        if !settings.keyring_file.is_empty() {
            stored.read_keyring_file(settings).map_err(failed)?;
        }
        Ok(stored)
    }

    /// Returns the fingerprints of the files that were read.
    pub(super) fn fingerprints(&self) -> Fingerprints {
        let mut fingerprints = Fingerprints::new();
        if !self.keys.is_empty() {
            fingerprints.insert(StateFile::Keyring, Fingerprint::of_keys(&self.keys));
        }
        if let Some(tags) = &self.tags {
            fingerprints.insert(StateFile::Tags, Fingerprint::of_tags(tags));
        }
        fingerprints
    }

    fn read_tags_file(&mut self, settings: &Settings) -> Result<(), Refusal> {
        if !settings.tags.is_empty() {
            return Err(tags_twice());
        }
        let file = Path::new(&settings.tags_file);
        let text = match bounded::read(file, SMALL_FILE_BYTES_MAX) {
            Ok(text) => text,
            // The first change of a tag creates the file.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.tags = Some(Tags::new());
                return Ok(());
            }
            Err(error) => return Err(unreadable(file, &error).after("Failed to read tags file: ")),
        };
        let path = &*file.to_string_lossy();
        let tags = read_tags(&text, path)
            .map_err(|error| format!("Failed to decode tags file: {error}"))?;
        let restored = format!("Restored {} tag(s) from {path}", tags.len());
        self.lines.push((Level::Info, restored));
        for loss in JsonFile::new(path, &text).losses() {
            self.lines.push((Level::Warn, loss));
        }
        self.tags = Some(tags);
        Ok(())
    }

    fn read_keyring_file(&mut self, settings: &Settings) -> Result<(), Refusal> {
        let file = Path::new(&settings.keyring_file);
        if !settings.encrypt_key.is_empty() {
            return Err(Refusal::with_remedy(
                "encrypt_key",
                KEYS_TWICE,
                remedies::key_or_file(file),
            ));
        }
        let path = &*file.to_string_lossy();
        if let Err(error) = fs::metadata(file) {
            let refusal = Refusal::of_file(format_args!("stat {path}"), &error);
            return Err(refusal.caused_by("keyring_file", remedies::keyring(settings, &error)));
        }
        let text = bounded::read(file, SMALL_FILE_BYTES_MAX)
            .map_err(|error| unreadable(file, &error).after("Failed to read keyring file: "))?;
        let (keys, count) = read_keys(&text, path)?;
        self.keys = keys;
        let restored = format!("Restored keyring with {count} keys from {path}");
        self.lines.push((Level::Info, restored));
        Ok(())
    }
}

/// Error if a key is configured together with a keyring file.
pub(super) const KEYS_TWICE: &str = "Encryption key not allowed while using a keyring";

/// Error if tags are configured together with a tags file.
pub(super) const TAGS_TWICE: &str = "Tags config not allowed while using tag files";

pub(super) fn tags_twice() -> Refusal {
    Refusal::with_advice(
        TAGS_TWICE,
        "Remove 'tags_file', or remove 'tags' and use 'serf tags -set'",
    )
}

/// Encodes a tags file. Returns a complete error message if a tag is not UTF-8, because JSON cannot
/// store it unchanged.
pub fn encode_tags(tags: &Tags) -> Result<Vec<u8>, String> {
    let mut texts = BTreeMap::new();
    for (key, value) in tags {
        match (str::from_utf8(key), str::from_utf8(value)) {
            (Ok(key), Ok(value)) => texts.insert(key, value),
            (Err(_), _) | (_, Err(_)) => {
                let shown = String::from_utf8_lossy(key);
                return Err(format!(
                    "tag '{shown}' cannot be kept in the tags file: it is not UTF-8"
                ));
            }
        };
    }
    Ok(encode(&texts))
}

/// Encodes a keyring file. This cannot fail; the return type is that of [`encode_tags`].
pub fn encode_keys(keys: &[Key]) -> Result<Vec<u8>, String> {
    Ok(encode(&keys.iter().map(Key::to_base64).collect::<Vec<_>>()))
}

/// Returns a valid tags file as the agent would write it.
pub(super) fn normalize_tags(text: &[u8]) -> Option<Vec<u8>> {
    encode_tags(&read_tags(text, "").ok()?).ok()
}

/// Returns a valid keyring file as the agent would write it.
pub(super) fn normalize_keys(text: &[u8]) -> Option<Vec<u8>> {
    encode_keys(&read_keys(text, "").ok()?.0).ok()
}

#[expect(clippy::expect_used, reason = "text and lists of text are JSON")]
fn encode<T: serde::Serialize>(value: &T) -> Vec<u8> {
    json::render(value).expect("text can be written")
}

fn unreadable(path: &Path, error: &std::io::Error) -> Refusal {
    // Go can open a directory, and fails only when it reads it.
    let operation = if path.is_dir() { "read" } else { "open" };
    Refusal::of_file(format_args!("{operation} {}", path.display()), error)
}

/// Parses a file that contains exactly one JSON value. `sample` is a valid content.
fn parse(file: &JsonFile<'_>, path: &str, sample: &str) -> Result<Value, String> {
    serde_json::from_str(&file.text)
        .map_err(|error| format!("{error} ({path}){}", file.explain(Some(&error), sample)))
}

/// Returns Go's message for a value that is not of the type `wanted`.
fn mismatch(value: &Value, wanted: &str) -> String {
    let got = match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    format!("json: cannot unmarshal {got} into Go value of type {wanted}")
}

/// Parses a tags file. `path` is for error messages.
pub fn read_tags(text: &[u8], path: &str) -> Result<Tags, String> {
    let file = JsonFile::new(path, text);
    let tags = match parse(&file, path, "{}")? {
        Value::Null => return Ok(Tags::new()),
        Value::Object(tags) => tags,
        other @ (Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_)) => {
            let remedy = file.note(1, "write tags like { \"role\": \"web\" }");
            return Err(format!(
                "{} ({path})\n{remedy}",
                mismatch(&other, "map[string]string")
            ));
        }
    };
    let tag = |(key, value): (String, Value)| match value {
        Value::String(value) => Ok((key.into_bytes(), value.into_bytes())),
        Value::Null => Ok((key.into_bytes(), Vec::new())),
        other @ (Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_)) => {
            let line = file
                .entries(&file.text)
                .iter()
                .rfind(|entry| entry.key == key)
                .map_or(1, |entry| entry.line);
            let example = if other.is_array() || other.is_object() {
                "text".to_owned()
            } else {
                other.to_string()
            };
            let remedy = file.note(line, format!("write it like \"{example}\""));
            Err(format!(
                "{} (tag '{key}' in {path})\n{remedy}",
                mismatch(&other, "string")
            ))
        }
    };
    tags.into_iter().map(tag).collect()
}

/// Parses a keyring file. Returns the keys without duplicates, and their number with duplicates.
pub fn read_keys(text: &[u8], path: &str) -> Result<(Vec<Key>, usize), String> {
    read_key_list(text, path).map_err(|error| {
        let file = JsonFile::new(path, text);
        // A file that is just one key, as `serf keygen > FILE` writes it, gets a better remedy.
        if Key::from_base64(file.text.trim().trim_matches('"')).is_err() {
            return error;
        }
        let remedy = file.note(
            1,
            "write the key in double quotes and brackets, like [\"KEY\"]",
        );
        format!("{}\n{remedy}", error.lines().next().unwrap_or_default())
    })
}

fn read_key_list(text: &[u8], path: &str) -> Result<(Vec<Key>, usize), String> {
    const SAMPLE: &str = "[\"KEY\"] with a key from 'serf keygen'";
    let file = JsonFile::new(path, text);
    let undecoded = |error: String| format!("Failed to decode keyring file: {error}");
    let sample = file.note(1, format!("write {SAMPLE}"));
    let texts = match parse(&file, path, SAMPLE).map_err(undecoded)? {
        Value::Null => Vec::new(),
        Value::Array(texts) => texts,
        other @ (Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_)) => {
            return Err(undecoded(format!(
                "{} ({path})\n{sample}",
                mismatch(&other, "[]string")
            )));
        }
    };
    if texts.is_empty() {
        return Err(format!("Keyring file contains no keys ({path})\n{sample}"));
    }
    // The checks are in upstream's order: first all JSON types, then all base64 texts, then all
    // keys.
    let mut raw = Vec::new();
    for (index, text) in texts.iter().enumerate() {
        match text {
            Value::String(text) => raw.push(text.as_str()),
            Value::Null => raw.push(""),
            Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
                return Err(undecoded(format!(
                    "{} (key {} in {path})",
                    mismatch(text, "string"),
                    index + 1
                )));
            }
        }
    }
    let at = |index: usize| {
        let line = file
            .entries(&file.text)
            .get(index)
            .map_or(1, |entry| entry.line);
        format!(
            "(key {} in {path})\n{}",
            index + 1,
            file.note(line, remedies::key(raw[index]))
        )
    };
    let mut decoded = Vec::new();
    for (index, text) in raw.iter().enumerate() {
        let bytes = decode_base64(text.as_bytes());
        decoded.push(bytes.map_err(|error| {
            format!("Failed to decode key from keyring: {error} {}", at(index))
        })?);
    }
    unique(&decoded, at).map(|keys| (keys, decoded.len()))
}

/// Returns the keys without duplicates. `at` describes the place of a key, for error messages.
fn unique(decoded: &[impl AsRef<[u8]>], at: impl Fn(usize) -> String) -> Result<Vec<Key>, String> {
    let (mut keys, mut seen) = (Vec::new(), BTreeSet::new());
    for (index, bytes) in decoded.iter().enumerate() {
        if index == 0 && bytes.as_ref().is_empty() {
            return Err(format!(
                "Failed to restore keyring: Empty primary key not allowed {}",
                at(index)
            ));
        }
        let key = Key::new(bytes.as_ref());
        let key =
            key.map_err(|error| format!("Failed to restore keyring: {error} {}", at(index)))?;
        if seen.insert(bytes.as_ref()) {
            keys.push(key);
        }
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "HvY8ubRZMgafUOWvrOadwOckVa1wN3QWAo46FVKbVN8=";
    const TWO: &str = "T9jncgl9mbLus+baTTa7q7nPSUrXwbDi2dhbtqir37s=";

    fn tags(text: &str) -> Result<Vec<(String, String)>, String> {
        let shown = |bytes| String::from_utf8(bytes).unwrap();
        let tags = read_tags(text.as_bytes(), "t.json")?;
        Ok(tags
            .into_iter()
            .map(|(key, value)| (shown(key), shown(value)))
            .collect())
    }

    #[test]
    fn tags_are_an_object_of_texts() {
        assert_eq!(tags("null"), Ok(vec![]));
        let wanted = vec![("a".into(), "1".into()), ("b".into(), String::new())];
        assert_eq!(tags(" {\"b\": null, \"a\": \"1\"}\n"), Ok(wanted));
        assert_eq!(
            tags(r#"{"a": "\ud800"}"#),
            Ok(vec![("a".into(), "\u{fffd}".into())]),
            "as Go reads it"
        );
    }

    #[test]
    fn bad_tags_are_refused_with_their_place() {
        for (text, refusal) in [
            ("", "EOF while parsing a value at line 1 column 0 (t.json)"),
            (
                "{\n  \"a\"",
                "EOF while parsing an object at line 2 column 5 (t.json)",
            ),
            (
                "{\"a\":\"b\"} j",
                "trailing characters at line 1 column 11 (t.json)",
            ),
            (
                "{\n\"a\":\"b\"\n\"",
                "expected `,` or `}` at line 3 column 1 (t.json)",
            ),
            (
                "{\"a\":1}",
                "json: cannot unmarshal number into Go value of type string (tag 'a' in t.json)",
            ),
            (
                "{\"a\":{}}",
                "json: cannot unmarshal object into Go value of type string (tag 'a' in t.json)",
            ),
            (
                "[1]",
                "json: cannot unmarshal array into Go value of type map[string]string (t.json)",
            ),
            (
                "3",
                "json: cannot unmarshal number into Go value of type map[string]string (t.json)",
            ),
        ] {
            // Further lines have our own hints.
            assert_eq!(
                tags(text).unwrap_err().lines().next(),
                Some(refusal),
                "{text}"
            );
        }
    }

    #[test]
    fn keys_are_a_list_of_texts_the_primary_first() {
        let text = format!("[\"{TWO}\", \"{ONE}\", \"{TWO}\"]");
        let (keys, count) = read_keys(text.as_bytes(), "k.json").unwrap();
        assert_eq!(
            (keys.iter().map(Key::to_base64).collect::<Vec<_>>(), count),
            (vec![TWO.into(), ONE.into()], 3)
        );
    }

    #[test]
    fn bad_keys_are_refused_with_their_place() {
        for (text, refusal) in [
            (
                "[",
                "Failed to decode keyring file: EOF while parsing a list at line 1 column 1 (k.json)",
            ),
            (
                "[] x",
                "Failed to decode keyring file: trailing characters at line 1 column 4 (k.json)",
            ),
            (
                "{}",
                "Failed to decode keyring file: json: cannot unmarshal object into Go value of type []string (k.json)",
            ),
            (
                "[1]",
                "Failed to decode keyring file: json: cannot unmarshal number into Go value of type string \
                 (key 1 in k.json)",
            ),
            ("null", "Keyring file contains no keys (k.json)"),
            ("[]", "Keyring file contains no keys (k.json)"),
            (
                "[null]",
                "Failed to restore keyring: Empty primary key not allowed (key 1 in k.json)",
            ),
            (
                "[\"aGVsbG8=\", \"abc\"]",
                "Failed to decode key from keyring: illegal base64 data at input byte 0 (key 2 in k.json)",
            ),
            (
                "[\"aGVsbG8=\"]",
                "Failed to restore keyring: key size must be 16, 24 or 32 bytes (key 1 in k.json)",
            ),
        ] {
            let error = read_keys(text.as_bytes(), "k.json").unwrap_err();
            assert_eq!(error.lines().next(), Some(refusal), "{text}");
        }
    }

    #[test]
    fn a_bare_key_in_a_keyring_file_is_told_to_stand_in_a_list() {
        for text in [format!("{ONE}\n"), format!("\"{ONE}\"")] {
            let error = read_keys(text.as_bytes(), "k.json").unwrap_err();
            let remedy = "k.json:1: write the key in double quotes and brackets, like [\"KEY\"]";
            assert_eq!(
                error.lines().skip(1).collect::<Vec<_>>(),
                [remedy],
                "{error}"
            );
        }
    }

    #[test]
    fn tags_that_are_no_text_are_not_written_as_others() {
        for (key, value) in [
            (&b"a\xfc"[..], &b"1"[..]),
            (b"a\xfc", b"\xfc"),
            (b"a", b"\xfc"),
        ] {
            let refusal = encode_tags(&Tags::from([(key.to_vec(), value.to_vec())])).unwrap_err();
            let shown = String::from_utf8_lossy(key);
            assert_eq!(
                refusal,
                format!("tag '{shown}' cannot be kept in the tags file: it is not UTF-8")
            );
        }
    }

    #[test]
    fn files_are_written_as_the_original_writes_them() {
        let tags = Tags::from([
            (b"role".to_vec(), b"<web>".to_vec()),
            (b"hello".to_vec(), b"world".to_vec()),
        ]);
        let wanted = "{\n  \"hello\": \"world\",\n  \"role\": \"\\u003cweb\\u003e\"\n}";
        assert_eq!(
            String::from_utf8(encode_tags(&tags).unwrap()).unwrap(),
            wanted
        );
        assert_eq!(encode_tags(&Tags::new()), Ok(b"{}".to_vec()));
        let keys = [TWO, ONE].map(|text| Key::from_base64(text).unwrap());
        assert_eq!(
            String::from_utf8(encode_keys(&keys).unwrap()).unwrap(),
            format!("[\n  \"{TWO}\",\n  \"{ONE}\"\n]")
        );
    }
}
