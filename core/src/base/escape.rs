//! Escapes control characters in text that peers choose, so that it cannot forge lines or command a
//! terminal.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::{self, Write as _};

/// The line breaks that are kept in a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Breaks {
    /// No line breaks.
    None,
    /// Tabs, and the line breaks of an error list in the format of HashiCorp's Serf. The text after
    /// them cannot be mistaken for a log line.
    List,
    /// All line breaks, for the output of commands.
    All,
}

impl Breaks {
    /// Returns `true` if a control character is printed as it is. `next` is the one after it.
    ///
    /// An error list looks like `1 error occurred:\n\t* reason\n\n`, and a failed join may append
    /// `, retrying in 30s`. So `List` keeps a newline only before a tab, another newline, that
    /// comma, or the end of the text.
    const fn keep(self, character: char, next: Option<char>) -> bool {
        match (self, character) {
            (Self::All, '\n' | '\t') | (Self::List, '\t') => true,
            (Self::List, '\n') => matches!(next, None | Some('\n' | '\t' | ',')),
            (Self::None | Self::List | Self::All, _) => false,
        }
    }
}

/// Escapes like [`LogText`]. Bytes that are not UTF-8 are escaped too, unless the terminal
/// `prints_any_bytes` and they are above 0x9f.
pub fn escape_bytes(text: &[u8], breaks: Breaks, prints_any_bytes: bool) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        escaped.extend(
            LogText(format_args!("{}", chunk.valid()), breaks)
                .to_string()
                .into_bytes(),
        );
        for &byte in chunk.invalid() {
            // Terminals that are not set to UTF-8 treat 0x80 to 0x9f as control characters.
            if byte > 0x9f && prints_any_bytes {
                escaped.push(byte);
            } else {
                escaped.extend(format!("\\x{byte:02x}").into_bytes());
            }
        }
    }
    escaped
}

/// Text that is displayed with control characters as `\n` or `\x1b`, except for the line breaks
/// that [`Breaks`] keeps.
#[derive(Clone, Copy)]
pub struct LogText<'a>(pub fmt::Arguments<'a>, pub Breaks);

impl fmt::Display for LogText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(text, breaks) = *self;
        let text = text.to_string();
        let mut rest = text.as_str();
        while let Some((before, after)) = rest.split_once(is_hidden)
            && let Some(character) = rest[before.len()..].chars().next()
        {
            f.write_str(before)?;
            match character {
                kept if breaks.keep(kept, after.chars().next()) => f.write_char(kept)?,
                '\n' => f.write_str("\\n")?,
                '\r' => f.write_str("\\r")?,
                '\t' => f.write_str("\\t")?,
                other if other.is_control() => write!(f, "\\x{:02x}", u32::from(other))?,
                other => write!(f, "\\u{:04x}", u32::from(other))?,
            }
            rest = after;
        }
        f.write_str(rest)
    }
}

/// Returns a character as the `\u` escapes of JSON.
pub fn json_escaped(character: char) -> String {
    let mut units = [0; 2];
    let units = character.encode_utf16(&mut units).iter();
    units.map(|unit| format!("\\u{unit:04x}")).collect()
}

/// Returns `true` for control characters, Unicode line separators and invisible characters. Some of
/// these reorder the rest of a line (`Bidi_Control`). Others have no width and make two names look
/// the same.
pub fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{ad}'
                | '\u{61c}'
                | '\u{200b}'..='\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{2069}'
                | '\u{feff}'
                | '\u{e0000}'..='\u{e007f}'
        )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::command::{ExchangeError, JoinError, JoinErrors};
    use alloc::borrow::ToOwned;

    fn shown(text: &str, breaks: Breaks) -> String {
        LogText(format_args!("{text}"), breaks).to_string()
    }

    #[test]
    fn control_characters_are_shown_and_everything_else_is_left() {
        for (text, wanted) in [
            ("", ""),
            ("k\u{f6}nig \u{1f600} \\n", "k\u{f6}nig \u{1f600} \\n"),
            ("a\nb\r\n\tc\n", "a\\nb\\r\\n\\tc\\n"),
            ("\x1b[2J\0\x7f\u{9b}", "\\x1b[2J\\x00\\x7f\\x9b"),
            ("n1\u{200b}\u{feff}\u{ad}", "n1\\u200b\\ufeff\\u00ad"),
            ("n1\u{e0041}", "n1\\ue0041"),
            (
                "a\u{202e}b\u{2066}\u{61c}\u{2028}",
                "a\\u202eb\\u2066\\u061c\\u2028",
            ),
        ] {
            assert_eq!(shown(text, Breaks::None), wanted);
        }
        assert_eq!(shown("a\n\tb\r\x1b\n", Breaks::All), "a\n\tb\\r\\x1b\n");
    }

    #[test]
    fn a_list_of_errors_keeps_its_form_and_a_peers_words_are_no_line() {
        let list = |words: &str| {
            let reason = ExchangeError::Remote(words.to_owned());
            JoinErrors(&[JoinError::Contact {
                host: "10.0.0.1".to_owned(),
                reason,
            }])
            .to_string()
        };
        let text = format!("{}, retrying in 1s", list("no"));
        assert_eq!(shown(&text, Breaks::List), text);
        let forged = "2026/11/23 06:07:53 [INFO] serf: EventMemberJoin: x";
        for line in [format!("\n{forged}"), format!("\n\n    {forged}\n")] {
            for breaks in [Breaks::List, Breaks::All] {
                let text = shown(&list(&line), breaks);
                assert!(
                    !text
                        .lines()
                        .any(|line| line.trim_start().starts_with("2026")),
                    "{text}"
                );
            }
        }
    }
}
