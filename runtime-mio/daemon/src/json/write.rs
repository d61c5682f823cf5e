//! Writes JSON like Go's `json.MarshalIndent`.

use serde::Serialize;
use villein_core::internal::escape::{is_hidden, json_escaped};

/// Renders a value with an indent of two spaces, without a final newline.
pub fn render<T: Serialize>(value: &T) -> Result<Vec<u8>, serde_json::Error> {
    Ok(escape(&serde_json::to_string_pretty(value)?).into_bytes())
}

/// Changes the escapes in a JSON text to those of Go.
pub fn escape(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    let mut chars = json.chars();
    // All characters that are changed here occur only inside strings.
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some('b') => text.push_str("\\u0008"),
                Some('f') => text.push_str("\\u000c"),
                escaped => text.extend([c].into_iter().chain(escaped)),
            },
            _ if is_special(c) => text.push_str(&json_escaped(c)),
            _ => text.push(c),
        }
    }
    text
}

/// Returns `true` for characters that are written as `\u....`.
fn is_special(c: char) -> bool {
    // Of the hidden characters, Go escapes only U+2028 and U+2029. The others can control a
    // terminal or hide text.
    matches!(c, '<' | '>' | '&' | char::REPLACEMENT_CHARACTER) || (c != '\n' && is_hidden(c))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn angle_brackets_and_broken_text_are_escaped() {
        let text = "\u{9b}\u{202e}\u{e0001}\u{7f}<a>&\u{2028}\u{fffd}é\u{8}\u{c}\u{1}\t\"\\/";
        let expected = "\"\\u009b\\u202e\\udb40\\udc01\\u007f\\u003ca\\u003e\\u0026\\u2028\\ufffdé\\u0008\\u000c\\u0001\\t\\\"\\\\/\"";
        assert_eq!(String::from_utf8(render(&text).unwrap()).unwrap(), expected);
    }

    #[test]
    fn empty_containers_stay_on_one_line() {
        let value = BTreeMap::from([
            ("a", None),
            ("b", Some(Vec::<u8>::new())),
            ("c", Some(vec![1, 2])),
        ]);
        let expected = "{\n  \"a\": null,\n  \"b\": [],\n  \"c\": [\n    1,\n    2\n  ]\n}";
        assert_eq!(
            String::from_utf8(render(&value).unwrap()).unwrap(),
            expected
        );
        assert_eq!(render(&BTreeMap::<String, u8>::new()).unwrap(), b"{}");
    }
}
