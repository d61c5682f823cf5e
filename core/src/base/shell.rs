//! Quotes words for a shell, so that a command that `serf` or `sim` suggests can be pasted as it is.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::escape::is_hidden;

/// Returns a word as it must be typed in a POSIX shell, or else in `cmd`.
pub fn quote(word: &[u8], is_posix: bool) -> String {
    match str::from_utf8(word) {
        Ok(text) if !is_posix && !text.contains(is_hidden) => for_cmd(text),
        _ => for_posix(word),
    }
}

/// Two parsers read the word: `cmd`, which escapes with `^`, and the program, which escapes with `\`.
fn for_cmd(word: &str) -> String {
    let is_plain = |char: char| char.is_alphanumeric() || r"-_./:@+\".contains(char);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.into();
    }
    // Backslashes are doubled only before a quote.
    let double = |part: &str| format!("{part}{}", &part[part.trim_end_matches('\\').len()..]);
    let quoted = format!(
        "\"{}\"",
        Vec::from_iter(word.split('"').map(double)).join("\\\"")
    );
    if !word.contains(['"', '%']) {
        return quoted;
    }
    // `cmd` knows no `\"`, and expands `%` even between quotes. So it must see no quotes at all,
    // and each of its special characters is escaped instead.
    let mut escaped = String::new();
    for char in quoted.chars() {
        if "\"%^&|<>()".contains(char) {
            escaped.push('^');
        }
        escaped.push(char);
    }
    escaped
}

/// Control characters and invalid UTF-8 need `$'...'`, which bash, zsh and POSIX.1-2024 have.
fn for_posix(word: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_./:,@%+".contains(byte);
    match str::from_utf8(word) {
        Ok(text) if !word.is_empty() && word.iter().all(is_plain) => text.into(),
        Ok(text) if !text.contains(is_hidden) => format!("'{}'", text.replace('\'', r"'\''")),
        _ => {
            let escaped = word.iter().map(|byte| match byte {
                _ if is_plain(byte) => char::from(*byte).to_string(),
                _ => format!("\\x{byte:02x}"),
            });
            format!("$'{}'", String::from_iter(escaped))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cmd_gets_double_quotes() {
        assert_eq!(for_cmd(r"C:\rel\v2"), r"C:\rel\v2");
        assert_eq!(for_cmd("web[1,3]"), r#""web[1,3]""#);
        assert_eq!(for_cmd(r"C:\a b\"), r#""C:\a b\\""#);
        assert_eq!(for_cmd(r#"a"&%b%"#), r#"^"a\^"^&^%b^%^""#);
    }
}
