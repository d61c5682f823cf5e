//! Turns the bytes that people save into text. Every reader of such a file calls [`decode`].
//!
//! Windows editors and PowerShell write a byte-order mark, and often UTF-16. The core's own formats,
//! such as the snapshot, are bytes and do not pass through here.

use alloc::borrow::Cow;

/// The content of a text file.
#[derive(Debug, PartialEq, Eq)]
pub struct SavedText<'a> {
    /// The text without its byte-order mark, and with U+FFFD in place of invalid bytes.
    pub text: Cow<'a, str>,
    /// The first line with invalid bytes, counted from 1.
    pub invalid_line: Option<usize>,
}

/// Decodes UTF-8, or the encoding that a byte-order mark names.
pub fn decode(bytes: &[u8]) -> SavedText<'_> {
    let (text, _, is_invalid) = encoding_rs::UTF_8.decode(bytes);
    let lines = (1..).zip(text.lines());
    let mut replaced = lines.filter(|(_, line)| line.contains(char::REPLACEMENT_CHARACTER));
    let invalid_line = is_invalid.then(|| replaced.next().map_or(1, |(number, _)| number));
    SavedText { text, invalid_line }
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
        let wanted = SavedText {
            text: "büro\r\n".into(),
            invalid_line: None,
        };
        assert_eq!(decode("büro\r\n".as_bytes()), wanted);
        assert_eq!(decode(marked.as_bytes()), wanted);
        assert_eq!(decode(&utf16(u16::to_le_bytes)), wanted);
        assert_eq!(decode(&utf16(u16::to_be_bytes)), wanted);
    }

    #[test]
    fn invalid_bytes_are_reported_with_their_line() {
        assert_eq!(decode(b"a\nK\xf6ln\n\xff").invalid_line, Some(2));
        assert_eq!(decode(b"\xff\xfea\0\n\0b").invalid_line, Some(2));
        assert_eq!(decode("\u{fffd}".as_bytes()).invalid_line, None);
    }
}
