//! Quotes words for a shell, so that a command that `serf` or `sim` suggests can be pasted as it is.

use crate::log::text::is_hidden;
use crate::os::sys::HAS_POSIX_SHELL;

/// Returns a word as it must be typed in this system's shell.
pub fn quote(word: &[u8]) -> String {
    match str::from_utf8(word) {
        Ok(text) if !HAS_POSIX_SHELL && !text.contains(is_hidden) => for_cmd(text),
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
    use std::process::Command;

    use super::*;

    #[test]
    fn cmd_gets_double_quotes() {
        assert_eq!(for_cmd(r"C:\rel\v2"), r"C:\rel\v2");
        assert_eq!(for_cmd("web[1,3]"), r#""web[1,3]""#);
        assert_eq!(for_cmd(r"C:\a b\"), r#""C:\a b\\""#);
        assert_eq!(for_cmd(r#"a"&%b%"#), r#"^"a\^"^&^%b^%^""#);
    }

    #[cfg_attr(windows, ignore = "bash may be the launcher of WSL")]
    #[test]
    #[expect(clippy::disallowed_methods, reason = "a test may wait")]
    fn a_shell_reads_the_same_bytes() {
        let Some(bash) = villein_testing::installed("bash") else {
            return;
        };
        for word in [
            &b"v42"[..],
            b"",
            b"a b",
            b"it's $HOME `id` *!",
            b"\x1b\n\xffa'\\",
            "é\u{202e}".as_bytes(),
        ] {
            let line = format!("printf '%s.' {}", for_posix(word));
            let output = Command::new(&bash).args(["-c", &line]).output().unwrap();
            assert_eq!(output.stdout, [word, b"."].concat(), "{line}");
            assert!(!line.contains(is_hidden), "{line}");
        }
    }
}
