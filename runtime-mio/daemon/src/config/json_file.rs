//! Diagnoses mistakes in hand-written JSON files. Messages name the line, the cause and the remedy.
//!
//! serde_json decides whether a file is valid. This module adds what it does not tell: the line of
//! each entry, entries that have no effect, and the likely cause of a syntax error.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use villein_core::internal::saved_text::{SavedText, decode};

use super::{IgnoredPart, Secrets};
use crate::json::repair::readable;

/// The text of a JSON file.
pub struct JsonFile<'a> {
    /// Set if errors must not quote its values.
    pub(super) is_confidential: bool,
    path: &'a str,
    /// The first line that is not UTF-8.
    invalid_line: Option<usize>,
    /// The content, with U+FFFD in place of invalid UTF-8.
    pub text: String,
    /// The offsets of the line breaks in `text`.
    breaks: OnceCell<Vec<usize>>,
}

/// An entry of an object, or an element of a list. An element has an empty key.
pub struct Entry<'a> {
    /// The key without its quotes and escapes.
    pub key: String,
    /// The value as it is written.
    pub value: &'a str,
    /// The line on which it begins, counted from 1.
    pub line: usize,
}

impl Entry<'_> {
    /// Returns `true` if the value is `null`, which sets nothing.
    pub fn is_null(&self) -> bool {
        self.value == "null"
    }
}

impl<'a> JsonFile<'a> {
    /// Takes the content of a file. `path` is for messages.
    pub fn new(path: &'a str, bytes: &[u8]) -> Self {
        let SavedText { text, invalid_line } = decode(bytes);
        Self {
            is_confidential: false,
            path,
            invalid_line,
            text: readable(text),
            breaks: OnceCell::new(),
        }
    }

    /// Formats a message about a line, as compilers do.
    pub fn note(&self, line: usize, message: impl fmt::Display) -> String {
        format!("{}:{line}: {message}", self.path)
    }

    /// Returns the entries of the object or list in `part`, which must be a slice of `self.text`.
    /// Returns none for other values.
    pub fn entries<'t>(&'t self, part: &'t str) -> Vec<Entry<'t>> {
        let mut values = serde_json::Deserializer::from_str(part).into_iter();
        let Some(Ok(Parts(parts))) = values.next() else {
            return Vec::new();
        };
        let breaks = self.text.match_indices('\n').map(|(offset, _)| offset);
        let breaks = self.breaks.get_or_init(|| breaks.collect());
        let mut entries = Vec::new();
        for (key, value) in parts {
            let value = value.get();
            let mut before = &self.text[..self.offset(value)];
            // The line of an entry is that of its key.
            if let Some(up_to_key) = before.trim_end().strip_suffix(':') {
                before = up_to_key.trim_end();
            }
            let line = breaks.partition_point(|&offset| offset < before.len()) + 1;
            entries.push(Entry { key, value, line });
        }
        entries
    }

    /// Returns the byte offset of `part`, which must be a slice of `self.text`.
    fn offset(&self, part: &str) -> usize {
        part.as_ptr()
            .addr()
            .saturating_sub(self.text.as_ptr().addr())
            .min(self.text.len())
    }

    /// Returns a message for everything in a valid file that has no effect: text after the first
    /// JSON value, and all but the last entry of a repeated key. Also reports invalid UTF-8.
    pub fn losses(&self) -> Vec<String> {
        Vec::from_iter(self.ignored_parts().into_iter().map(|it| it.text))
    }

    /// Returns the [`Self::losses`] of a configuration file, and tells which of them have secrets.
    pub(super) fn ignored_parts(&self) -> Vec<IgnoredPart> {
        let mut losses = Vec::from_iter(self.invalid_letter().map(|text| IgnoredPart {
            text,
            secrets: Secrets::NONE,
        }));
        let root = self.entries(&self.text);
        for object in root.iter().filter(|entry| entry.value.starts_with('{')) {
            // A tag may have the name of a setting.
            let repeated = self.repeated(&self.entries(object.value)).into_iter();
            losses.extend(repeated.map(|part| IgnoredPart {
                secrets: Secrets::NONE,
                ..part
            }));
        }
        losses.extend(self.repeated(&root));
        let mut values = serde_json::Deserializer::from_str(&self.text).into_iter::<&RawValue>();
        if let Some(Ok(_)) = values.next() {
            losses.extend(self.rest(values.byte_offset()));
        }
        losses
    }

    /// Returns a message for each key that an object has twice.
    fn repeated(&self, entries: &[Entry<'_>]) -> Vec<IgnoredPart> {
        let (mut notes, mut by_key) = (Vec::new(), BTreeMap::new());
        for entry in entries.iter().filter(|entry| !entry.key.is_empty()) {
            let key = &entry.key;
            if let Some(replaced) = by_key.insert(key, entry) {
                let line = replaced.line;
                let message = format!(
                    "\"{key}\" replaces the \"{key}\" of line {line}, which is ignored: write it only once"
                );
                notes.push(IgnoredPart {
                    text: self.note(entry.line, message),
                    secrets: Secrets::in_text(&format!("{key:?}: {}", replaced.value)),
                });
            }
        }
        notes
    }

    /// Returns a message if the text is not UTF-8. The invalid bytes have been replaced by U+FFFD.
    fn invalid_letter(&self) -> Option<String> {
        let line = self.invalid_line?;
        let problem = if self.text.lines().nth(line - 1)?.contains('\0') {
            "this line has zero bytes: remove them, or save the file as UTF-8"
        } else {
            "a letter is not UTF-8 and is read as \u{fffd}: save the file as UTF-8"
        };
        Some(self.note(line, problem))
    }

    /// Returns a message if anything but whitespace follows the byte offset `end`.
    fn rest(&self, end: usize) -> Option<IgnoredPart> {
        let rest = self.text.get(end..)?;
        let ignored = rest.trim_start();
        if ignored.is_empty() {
            return None;
        }
        let line = line_after(&self.text[..self.text.len() - ignored.len()]);
        let entries = self.entries(rest);
        let keys = Vec::from_iter(entries.iter().map(|entry| format!("\"{}\"", entry.key)));
        let keys = if keys.is_empty() {
            String::new()
        } else {
            format!(" ({})", keys.join(", "))
        };
        let message = format!(
            "the file ends here, what follows is ignored{keys}: write all settings into one object"
        );
        Some(IgnoredPart {
            text: self.note(line, message),
            secrets: Secrets::in_text(rest),
        })
    }

    /// Explains why the text is not valid JSON, on a line of its own. Returns an empty text if the
    /// parser's message is all there is to say. `sample` is a valid content of such a file.
    pub fn explain(&self, error: Option<&serde_json::Error>, sample: &str) -> String {
        let note = match self.cause_of_the_file(sample) {
            Some(cause) => Some(self.note(1, cause)),
            None => error.and_then(|error| self.note_about(error)),
        };
        let mut text = note.map(|note| format!("\n{note}")).unwrap_or_default();
        // Only the simulator is given the files of a repository, before they are deployed.
        if self.is_confidential && self.may_be_template(error) {
            text += "\nIf this file is a template, render it for one host, and name the result";
        }
        text
    }

    /// Returns `true` if a placeholder may have stopped the parser. Handlers often contain a `$`, so
    /// that counts only at the place of the error.
    fn may_be_template(&self, error: Option<&serde_json::Error>) -> bool {
        let byte_at = |error: &serde_json::Error| {
            let line = self.text.lines().nth(error.line().checked_sub(1)?)?;
            line.as_bytes().get(error.column().checked_sub(1)?).copied()
        };
        error.and_then(byte_at) == Some(b'$')
            || TEMPLATE_MARKS.iter().any(|it| self.text.contains(it))
    }

    /// Returns a message about the line in which the parser stopped.
    fn note_about(&self, error: &serde_json::Error) -> Option<String> {
        // The parser reports an error at a line break as column 0 of the next line.
        let line = if error.column() == 0 {
            error.line().saturating_sub(1).max(1)
        } else {
            error.line()
        };
        // In some encodings, one byte of a multi-byte character looks like a quote or a backslash.
        if self.invalid_line == Some(line) {
            return self.invalid_letter();
        }
        Some(self.note(line, self.cause_at(error, line)?))
    }

    /// Returns what is wrong with the file as a whole.
    fn cause_of_the_file(&self, sample: &str) -> Option<String> {
        if self.text.starts_with(APPLE_DOUBLE) {
            return Some(
                "this is no configuration but a file that macOS made for another one: delete it"
                    .to_owned(),
            );
        }
        if !self.text.is_empty() && self.text.bytes().all(|byte| byte == 0) {
            return Some(format!(
                "the file has only zero bytes, perhaps since a power cut: write {sample}, or restore it"
            ));
        }
        if self.text.trim().is_empty() {
            return Some(format!("the file is empty: write {sample} into it"));
        }
        let mut lines = self.text.lines().map(str::trim_start);
        let first = lines.find(|line| !line.is_empty() && !line.starts_with(['#', '/']))?;
        // JSON in UTF-16 without a mark can begin with a zero byte, which has its own message.
        if first.starts_with(['{', '[', '"', '\0']) {
            return None;
        }
        let begins = &sample[..1];
        Some(format!(
            "the file is not JSON, which begins with {begins} here"
        ))
    }

    /// Returns what is wrong at the place where the parser stopped.
    fn cause_at(&self, error: &serde_json::Error, line: usize) -> Option<&'static str> {
        if error.is_eof() {
            return Some("the end is missing: each { needs a }, and each [ a ]");
        }
        // serde_json tells these errors apart only in its message.
        let reason = error.to_string();
        for (start, cause) in [
            ("invalid escape", "write each backslash twice"),
            (
                "control character",
                "a string must end on the line where it starts: is a double quote missing?",
            ),
            (
                "trailing characters",
                "remove this and what follows, because the file may have only one value",
            ),
        ] {
            if reason.starts_with(start) {
                return Some(cause);
            }
        }
        self.cause_by_characters(line, error.column())
    }

    /// Guesses the mistake from the character at which the parser stopped, and the one before it.
    /// Lines and columns count from 1, and column 0 is the end of the line.
    fn cause_by_characters(&self, line: usize, column: usize) -> Option<&'static str> {
        let text = self.text.lines().nth(line - 1)?;
        let at = column.checked_sub(1).unwrap_or(text.len());
        // Columns count bytes, so this one may be inside a multi-byte character.
        let rest = text
            .get(at..)
            .or_else(|| text.get(at.saturating_sub(1)..))
            .unwrap_or_default();
        let above = self.text.lines().take(line - 1).flat_map(str::chars);
        let before = above
            .chain(text.get(..at).unwrap_or_default().chars())
            .filter(|c| !c.is_whitespace())
            .last();
        let word = rest
            .split(|c: char| !c.is_alphanumeric())
            .next()
            .unwrap_or_default();
        match rest.chars().next() {
            Some(_) if before == Some(':') && foreign_constant(word).is_some() => {
                foreign_constant(word)
            }
            Some(c)
                if !c.is_ascii() && (c.is_whitespace() || matches!(c, '\u{200b}' | '\u{feff}')) =>
            {
                Some(
                    "replace the special blank here, such as a non-breaking space, with a normal one",
                )
            }
            Some('#' | '/') => Some("JSON has no comments: remove this one"),
            Some('}' | ']') if before == Some(',') => Some("remove the comma before this bracket"),
            Some('\'' | '\u{2018}'..='\u{201f}') => {
                Some("JSON has texts in straight double quotes: \"text\"")
            }
            Some('"') if before.is_some_and(|c| !matches!(c, ',' | ':' | '{' | '[')) => {
                Some("a comma is missing before this text")
            }
            Some(c) if c.is_alphabetic() => {
                Some("write double quotes around this word. Only true, false and null have none")
            }
            _ => None,
        }
    }
}

/// How Jinja, Go, ERB and Terraform begin a placeholder.
pub(super) const TEMPLATE_MARKS: [&str; 5] = ["{{", "{%", "{#", "<%", "%{"];

/// Returns the remedy for a constant in the form of Python, YAML or Go.
fn foreign_constant(word: &str) -> Option<&'static str> {
    match &*word.to_ascii_lowercase() {
        "true" => Some("write true in lower case"),
        "false" => Some("write false in lower case"),
        "null" | "none" | "nil" => Some("write null"),
        "yes" | "on" => Some("write true, or put double quotes around a string"),
        "no" | "off" => Some("write false, or put double quotes around a string"),
        _ => None,
    }
}

/// The first bytes of the files `._NAME` that macOS writes beside others on foreign file systems
/// (RFC 1740).
const APPLE_DOUBLE: &str = "\0\x05\x16\x07";

/// Returns the number of the line that follows `before`.
fn line_after(before: &str) -> usize {
    before.matches('\n').count() + 1
}

/// The entries of an object or a list, in the order of the text and with repeated keys.
struct Parts<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Parts<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Collect;

        impl<'de> Visitor<'de> for Collect {
            type Value = Parts<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object or a list")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut parts = Vec::new();
                while let Some(entry) = map.next_entry()? {
                    parts.push(entry);
                }
                Ok(Parts(parts))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
                let mut parts = Vec::new();
                while let Some(value) = list.next_element()? {
                    parts.push((String::new(), value));
                }
                Ok(Parts(parts))
            }
        }

        deserializer.deserialize_any(Collect)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the explanation of a syntax error.
    fn explain(text: &[u8]) -> String {
        let file = JsonFile::new("a.json", text);
        let error = serde_json::from_str::<serde_json::Value>(&file.text).unwrap_err();
        file.explain(Some(&error), "{}").trim_start().to_owned()
    }

    #[test]
    fn a_syntax_error_is_explained_with_its_line_and_the_cure() {
        for (text, cause) in [
            (&b""[..], "a.json:1: the file is empty: write {} into it"),
            (
                b"{\0}\0",
                "a.json:1: this line has zero bytes: remove them, or save the file as UTF-8",
            ),
            (
                b"\0{\0}",
                "a.json:1: this line has zero bytes: remove them, or save the file as UTF-8",
            ),
            (
                b"# web\nnode_name: web1\n",
                "a.json:1: the file is not JSON, which begins with { here",
            ),
            (
                b"{\n  // web\n  \"a\": 1 }",
                "a.json:2: JSON has no comments: remove this one",
            ),
            (
                b"# web\n{}",
                "a.json:1: JSON has no comments: remove this one",
            ),
            (
                b"{\n\"a\": 1 # web\n}",
                "a.json:2: JSON has no comments: remove this one",
            ),
            (
                b"{\"a\": 1, /* web */ \"b\": 2}",
                "a.json:1: JSON has no comments: remove this one",
            ),
            (
                b"{\n\"a\": [1,\n2,\n]}",
                "a.json:4: remove the comma before this bracket",
            ),
            (
                b"{\"a\": 1\n\"b\": 2}",
                "a.json:2: a comma is missing before this text",
            ),
            (
                b"{'a': 1}",
                "a.json:1: JSON has texts in straight double quotes: \"text\"",
            ),
            (
                "{\u{201c}a\u{201d}: 1}".as_bytes(),
                "a.json:1: JSON has texts in straight double quotes: \"text\"",
            ),
            (
                b"{a: 1}",
                "a.json:1: write double quotes around this word. Only true, false and null have none",
            ),
            (
                b"{\"a\": web}",
                "a.json:1: write double quotes around this word. Only true, false and null have none",
            ),
            (b"{\"a\": True}", "a.json:1: write true in lower case"),
            (b"{\"a\": None}", "a.json:1: write null"),
            (
                b"{\"a\": off}",
                "a.json:1: write false, or put double quotes around a string",
            ),
            (
                b"{\"a\":\xc2\xa01}",
                "a.json:1: replace the special blank here, such as a non-breaking space, with a normal one",
            ),
            (
                b"\0\0\0\0",
                "a.json:1: the file has only zero bytes, perhaps since a power cut: write {}, or restore it",
            ),
            (
                b"\0\x05\x16\x07\0\x02",
                "a.json:1: this is no configuration but a file that macOS made for another one: delete it",
            ),
            (
                b"{\"a\": \"C:\\x\"}",
                "a.json:1: write each backslash twice",
            ),
            (
                b"{\"a\": \"b\n}",
                "a.json:1: a string must end on the line where it starts: is a double quote missing?",
            ),
            (
                b"{\"a\": \"\x83\\\"}",
                "a.json:1: a letter is not UTF-8 and is read as \u{fffd}: save the file as UTF-8",
            ),
            (
                b"{\"a\": {\n\"b\": 1}",
                "a.json:2: the end is missing: each { needs a }, and each [ a ]",
            ),
        ] {
            assert_eq!(explain(text), cause, "{}", String::from_utf8_lossy(text));
        }
    }

    #[test]
    fn a_file_from_windows_has_the_same_text() {
        for bytes in [&b"\xef\xbb\xbf{}"[..], b"\xff\xfe{\0}\0", b"\xfe\xff\0{\0}"] {
            let file = JsonFile::new("", bytes);
            assert_eq!((&*file.text, file.losses()), ("{}", Vec::new()));
        }
    }

    #[test]
    fn everything_that_a_valid_file_loses_is_named_with_its_line() {
        let losses = |text: &[u8]| JsonFile::new("a", text).losses();
        assert_eq!(
            losses(b"{\"tags\": {\"a\": \"1\", \"A\": \"2\"}, \"mdns\": {\"a\": 1}}\n"),
            [""; 0]
        );
        for (text, loss) in [
            (
                &b"{\n\"city\": \"K\xf6ln\"}"[..],
                "a:2: a letter is not UTF-8 and is read as \u{fffd}: save the file as UTF-8",
            ),
            (
                b"{}\n\n{\"encrypt_key\": \"x\"}",
                "a:3: the file ends here, what follows is ignored (\"encrypt_key\"): write all settings into one object",
            ),
            (
                b"{} end",
                "a:1: the file ends here, what follows is ignored: write all settings into one object",
            ),
            (
                b"{\"tags\": {},\n\n\"tags\": {}}",
                "a:3: \"tags\" replaces the \"tags\" of line 1, which is ignored: write it only once",
            ),
            (
                b"{\"tags\": {\"x\": \"1\",\n\"x\": \"2\"}}",
                "a:2: \"x\" replaces the \"x\" of line 1, which is ignored: write it only once",
            ),
        ] {
            assert_eq!(losses(text), [loss]);
        }
    }
}
