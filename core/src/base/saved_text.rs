//! Turns the bytes that people save into text. Every reader of such a file calls [`decode`].
//!
//! Windows editors and PowerShell write a byte-order mark, and often UTF-16. The core's own formats,
//! such as the snapshot, are bytes and do not pass through here.

use alloc::string::String;

use encoding_rs::{Encoding, UTF_8};

/// The content of a text file.
#[derive(Debug)]
pub struct SavedText {
    /// The text without its byte-order mark, and with U+FFFD in place of invalid bytes.
    pub text: String,
    /// The first line, counted from 1, that has an invalid byte or a zero byte. No text has the latter.
    pub invalid_line: Option<usize>,
}

/// Decodes UTF-8, or the encoding that a byte-order mark names.
pub fn decode(bytes: &[u8]) -> SavedText {
    let (text, _, has_replaced) = UTF_8.decode(bytes);
    // A tool may have added a mark to a text that had one.
    let text = text.trim_start_matches('\u{feff}');
    let is_invalid = |it: char| it == '\0' || (has_replaced && it == char::REPLACEMENT_CHARACTER);
    let mut lines = (1..).zip(text.lines());
    let invalid_line = lines.find(|(_, line)| line.contains(is_invalid));
    SavedText {
        text: text.into(),
        invalid_line: invalid_line.map(|(number, _)| number),
    }
}

/// Returns `true` if the bytes begin with a byte-order mark, and so are meant to be text.
pub fn has_mark(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some()
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn a_byte_order_mark_names_the_encoding_and_is_no_part_of_the_text() {
        let marked = "\u{feff}büro\r\n";
        let utf16 =
            |bytes: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(bytes));
        for bytes in [
            "büro\r\n".into(),
            marked.into(),
            ["\u{feff}", marked].concat().into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            let SavedText { text, invalid_line } = decode(&bytes);
            assert_eq!((&*text, invalid_line), ("büro\r\n", None));
        }
    }

    #[test]
    fn invalid_bytes_are_reported_with_their_line() {
        assert_eq!(decode(b"a\nK\xf6ln\n\xff").invalid_line, Some(2));
        assert_eq!(decode(b"\xff\xfea\0\n\0b").invalid_line, Some(2));
        assert_eq!(decode(b"a\nb\0").invalid_line, Some(2));
        assert_eq!(decode("\u{fffd}".as_bytes()).invalid_line, None);
    }
}
