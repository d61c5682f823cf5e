//! Quotes words for a shell.

use villein::daemon::is_hidden;

/// Returns a word as it must be typed. Control characters and invalid UTF-8 need `$'...'`, which
/// bash, zsh and POSIX.1-2024 have.
pub(super) fn quote(word: &[u8]) -> String {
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
    fn a_shell_reads_the_same_bytes() {
        for word in [
            &b"v42"[..],
            b"",
            b"a b",
            b"it's $HOME `id` *!",
            b"\x1b\n\xffa'\\",
            "é\u{202e}".as_bytes(),
        ] {
            let line = format!("printf '%s.' {}", quote(word));
            let output = Command::new("bash").args(["-c", &line]).output().unwrap();
            assert_eq!(output.stdout, [word, b"."].concat(), "{line}");
            assert!(!line.contains(is_hidden), "{line}");
        }
    }
}
