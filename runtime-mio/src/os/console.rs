//! Applies the core's escaping and quoting for this system's terminal and shell.

use villein_core::internal::escape::{Breaks, escape_bytes};
use villein_core::internal::shell;

use super::sys::{HAS_POSIX_SHELL, PRINTS_ANY_BYTES};

/// Returns one line that is safe to print on a terminal. Control characters appear as `\n` or
/// `\x1b`, bidirectional controls as `\u202e`. Bytes that are not UTF-8 are passed through, except
/// that 0x80 to 0x9f are escaped. On Windows, all such bytes are escaped.
pub fn escape_line(text: &[u8]) -> Vec<u8> {
    escape_bytes(text, Breaks::None, PRINTS_ANY_BYTES)
}

/// Escapes like [`escape_line`], but keeps line breaks and tabs.
pub fn escape_lines(text: &[u8]) -> Vec<u8> {
    escape_bytes(text, Breaks::All, PRINTS_ANY_BYTES)
}

/// Returns a word as it must be typed in this system's shell.
pub fn quote(word: &[u8]) -> String {
    shell::quote(word, HAS_POSIX_SHELL)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use villein_core::internal::escape::is_hidden;

    use super::*;

    #[test]
    fn bytes_that_are_not_utf8_stay_unless_a_terminal_could_obey_them() {
        let letter: &[u8] = if cfg!(windows) { br"\xf6" } else { b"\xf6" };
        assert_eq!(
            escape_line(b"k\xf6nig\x9b2J\x1b\n"),
            [b"k", letter, br"nig\x9b2J\x1b\n"].concat()
        );
        assert_eq!(
            escape_lines("k\u{f6}nig\n\t\x1b".as_bytes()),
            "k\u{f6}nig\n\t\\x1b".as_bytes()
        );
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
            let line = format!("printf '%s.' {}", quote(word));
            let output = Command::new(&bash).args(["-c", &line]).output().unwrap();
            assert_eq!(output.stdout, [word, b"."].concat(), "{line}");
            assert!(!line.contains(is_hidden), "{line}");
        }
    }
}
