//! Repairs JSON that Go accepts but serde_json rejects, so that serde_json can parse it.

/// Replaces escaped lone surrogates by U+FFFD, as Go does. Positions do not change, so those in
/// errors stay correct.
pub(crate) fn readable(mut text: String) -> String {
    for at in lone_surrogates(text.as_bytes()) {
        text.replace_range(at..at + ESCAPE.len(), ESCAPE);
    }
    text
}

/// Replacement for a lone surrogate. It has the same length as the escape that it replaces.
const ESCAPE: &str = "\\ufffd";

/// Returns the positions of all escaped lone surrogates.
fn lone_surrogates(text: &[u8]) -> Vec<usize> {
    let mut found = Vec::new();
    let mut at = 0;
    // In JSON, a backslash occurs only in strings and always starts an escape.
    while let Some(ahead) = text[at..].iter().position(|byte| *byte == b'\\') {
        at += ahead;
        match (escaped(text, at), escaped(text, at + ESCAPE.len())) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => at += 2 * ESCAPE.len(),
            (Some(0xd800..=0xdfff), _) => {
                found.push(at);
                at += ESCAPE.len();
            }
            // Skips the escaped character, which may itself be a backslash.
            (_, _) => at = text.len().min(at + 2),
        }
    }
    found
}

/// Returns the value of the `\uXXXX` escape at `at`, if there is one.
fn escaped(text: &[u8], at: usize) -> Option<u16> {
    let digits = text
        .get(at..at.checked_add(ESCAPE.len())?)?
        .strip_prefix(b"\\u")?;
    // `from_str_radix` would accept a sign.
    digits.iter().all(u8::is_ascii_hexdigit).then_some(())?;
    u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use villein_core::internal::saved_text::decode;

    use super::*;

    #[test]
    fn lone_halves_of_surrogate_pairs_are_read_as_go_reads_them() {
        for (text, value) in [
            (r#""\ud800""#, "\u{fffd}"),
            (r#""a\uDC00b""#, "a\u{fffd}b"),
            (r#""\ud83d\ude00""#, "\u{1f600}"),
            (r#""\ud83d\ud83d\ude00\ude00""#, "\u{fffd}\u{1f600}\u{fffd}"),
            (r#""\ud800\u0041\ud800\n""#, "\u{fffd}A\u{fffd}\n"),
            (r#""\\ud800""#, "\\ud800"),
            (r#""\\\ud800""#, "\\\u{fffd}"),
            (r#""\u00fc""#, "ü"),
        ] {
            assert_eq!(
                serde_json::from_str::<String>(&readable(text.into())).unwrap(),
                value,
                "{text}"
            );
        }
        for text in ["\"a\\", "\"\\ud8", "\\", "\"\\ud800\\u", "\"\\u+123\""] {
            assert_eq!(readable(text.into()).len(), text.len());
        }
        let text = decode(b"\"\xff\\udfff\"").text;
        assert_eq!(readable(text), "\"\u{fffd}\\ufffd\"");
    }
}
