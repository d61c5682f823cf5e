//! Standard output and standard error of `sim`.
//!
//! No failed print ends a command or panics, because the command may still have files to write. A
//! reader that closes the pipe has all that it wants. After any other error of standard output the
//! result is lost, so [`conclude`] makes the command fail.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;
use std::sync::OnceLock;

use villein::internal::os::stdio;
use villein_daemon::config::KeyMask;

/// The first error of standard output. Nothing is written after it, so that the output has no gaps.
static FAILURE: OnceLock<io::Error> = OnceLock::new();

/// The exit code for bad usage, and for a result that cannot be written.
pub(crate) const ERROR: u8 = 2;

/// Standard output, which keeps its error for [`conclude`].
pub(super) struct Stdout;

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        attempt(|| stdio::stdout().write_all(bytes)).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        attempt(|| stdio::stdout().flush())
    }
}

/// Performs a write to standard output, unless an earlier one has failed.
pub(crate) fn attempt(write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    match FAILURE.get() {
        Some(error) => Err(error.kind().into()),
        None => write().map_err(|error| FAILURE.get_or_init(|| error).kind().into()),
    }
}

/// Writes to standard output.
pub(crate) fn print(text: &str) {
    _ = Stdout.write_all(text.as_bytes());
}

/// Returns the mask that keeps a message from repeating a key on the command line.
pub(crate) fn key_mask() -> KeyMask {
    let line = Vec::from_iter(std::env::args_os());
    let words = Vec::from_iter(line.iter().map(|word| word.to_string_lossy()));
    let mut names = Vec::new();
    for pair in words.windows(2) {
        if pair
            .iter()
            .any(|word| word.split('=').next() == Some("--node"))
        {
            names.push(pair[1].replace("--node", ""));
        }
    }
    KeyMask::of_command(&line, names)
}

/// Writes to standard error, whose errors cannot be reported anywhere.
pub(crate) fn complain(text: impl Display) {
    _ = stdio::stderr().write_all(key_mask().apply(&text.to_string()).as_bytes());
}

/// Writes a line to standard error.
pub(super) fn complain_line(text: impl Display) {
    complain(format_args!("{text}\n"));
}

/// Returns the error by which output has been lost, if any.
pub(super) fn loss() -> Option<&'static io::Error> {
    FAILURE
        .get()
        .filter(|error| error.kind() != ErrorKind::BrokenPipe)
}

/// Reports lost output. Returns the exit code of a command that would otherwise end with `code`.
pub(crate) fn conclude(code: ExitCode) -> ExitCode {
    _ = Stdout.flush();
    let Some(error) = loss() else {
        return code;
    };
    complain_line(format_args!("standard output cannot be written: {error}"));
    if code == ExitCode::SUCCESS {
        ExitCode::from(ERROR)
    } else {
        code
    }
}
