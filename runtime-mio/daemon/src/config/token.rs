//! Reads the RPC token from a file, which keeps it out of command lines and the environment.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use villein_core::internal::saved_text::{decode, has_mark};

use super::refusal::Refusal;

/// A token read from a file.
#[derive(Debug)]
pub struct TokenFile {
    /// Never empty.
    pub token: Vec<u8>,
    /// `true` if every user of the host can read the file.
    pub is_public: bool,
}

impl TokenFile {
    /// Reads the file and removes one line break at its end. The error's message has no full stop.
    pub fn read(path: &Path) -> Result<Self, Refusal> {
        let shown = path.display();
        let prefix = format!("Error reading RPC token '{shown}': ");
        let failed = |problem: String| Refusal::from(problem).after(&prefix);
        let unreadable = |operation: &str, error: io::Error| {
            Refusal::of_file(format_args!("{prefix}{operation} {shown}"), &error)
        };
        let file = File::open(path).map_err(|error| unreadable("open", error))?;
        let mut token = Vec::new();
        file.take(TOKEN_BYTES_MAX as u64 + 1)
            .read_to_end(&mut token)
            .map_err(|error| unreadable("read", error))?;
        let is_public = crate::sys::files::is_public(path);
        if token.len() > TOKEN_BYTES_MAX {
            return Err(failed(format!("it has more than {TOKEN_BYTES_MAX} bytes")));
        }
        let saved = decode(&token);
        match saved.invalid_line {
            None => token = saved.text.into_bytes(),
            Some(_) if has_mark(&token) => {
                return Err(failed("its text is damaged. Save it as UTF-8".into()));
            }
            // A token may also be random bytes.
            Some(_) => {}
        }
        if token.ends_with(b"\n") {
            token.pop();
            token.pop_if(|last| *last == b'\r');
        }
        if token.is_empty() {
            Err(failed("it is empty".into()))
        } else {
            Ok(Self { token, is_public })
        }
    }
}

/// Maximum size in bytes. A larger file is not a token file.
const TOKEN_BYTES_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(content: &[u8]) -> Result<Vec<u8>, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        std::fs::write(&path, content).unwrap();
        let shown = path.to_str().unwrap();
        TokenFile::read(&path)
            .map(|file| file.token)
            .map_err(|error| error.to_string().replace(shown, "FILE"))
    }

    #[test]
    fn one_line_break_at_the_end_is_no_part_of_the_token() {
        for (content, token) in [
            (&b"a b"[..], &b"a b"[..]),
            (b"a\n", b"a"),
            (b"a\r\n", b"a"),
            (b"a\n\n", b"a\n"),
            (b" a\r", b" a\r"),
            (b"\xff\n", b"\xff"),
            (b"\xef\xbb\xbfa\r\n", b"a"),
            (b"\xff\xfea\0\r\0\n\0", b"a"),
        ] {
            assert_eq!(read(content).as_deref(), Ok(token));
        }
    }

    #[test]
    fn a_file_without_a_token_is_named() {
        for content in [&b""[..], b"\n", b"\r\n"] {
            assert_eq!(
                read(content).unwrap_err(),
                "Error reading RPC token 'FILE': it is empty"
            );
        }
        let refusal = TokenFile::read(Path::new("/no/such"))
            .unwrap_err()
            .to_string();
        assert_eq!(
            refusal,
            "Error reading RPC token '/no/such': open /no/such: no such file or directory"
        );
        let refusal = TokenFile::read(Path::new("/")).unwrap_err().to_string();
        if cfg!(windows) {
            // Windows refuses to open a directory, with a message in the user's language.
            assert!(
                refusal.starts_with("Error reading RPC token '/': open /: "),
                "{refusal}"
            );
        } else {
            assert_eq!(
                refusal,
                "Error reading RPC token '/': read /: is a directory"
            );
        }
    }

    #[test]
    fn damaged_text_is_not_taken_for_random_bytes() {
        assert_eq!(
            read(b"\xff\xfea\0\n").unwrap_err(),
            "Error reading RPC token 'FILE': its text is damaged. Save it as UTF-8"
        );
    }

    #[test]
    fn a_token_has_at_most_4096_bytes() {
        assert_eq!(
            read(&[b'x'; TOKEN_BYTES_MAX]).map(|token| token.len()),
            Ok(TOKEN_BYTES_MAX)
        );
        let refusal = "Error reading RPC token 'FILE': it has more than 4096 bytes";
        assert_eq!(read(&[b'x'; TOKEN_BYTES_MAX + 1]).unwrap_err(), refusal);
    }

    #[cfg(unix)]
    #[test]
    fn a_file_is_public_if_every_user_may_read_it() {
        use std::os::unix::fs::PermissionsExt as _;
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "x").unwrap();
        for (mode, is_public) in [(0o600, false), (0o640, false), (0o644, true)] {
            std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(
                TokenFile::read(file.path()).unwrap().is_public,
                is_public,
                "{mode:o}"
            );
        }
    }
}
