//! Console output. Results and errors go to stdout, as in HashiCorp's Serf; help, usage, warnings
//! and hints go to stderr.
//!
//! A closed pipe ends the process with SIGPIPE, as it ends other programs. After any other error of
//! stdout the command goes on, because it may have started work that it has to finish. [`conclude`]
//! then makes it fail, unless it has called [`tolerate_lost_output`].

use std::io::{self, IsTerminal as _, Write};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use villein::internal::os::console::{escape_line, escape_lines};
use villein::internal::os::errors::os_error;
use villein::internal::os::stdio;
use villein_daemon::config::KeyMask;
use villein_daemon::sys::die_of_broken_pipe;

/// The first error of stdout, unless that is tolerated.
static LOSS: OnceLock<io::Error> = OnceLock::new();
static TOLERATES_LOSS: AtomicBool = AtomicBool::new(false);

static KEY_MASK: OnceLock<KeyMask> = OnceLock::new();

/// Sets the keys that errors, warnings and hints must not repeat.
pub(crate) fn hide_keys(mask: KeyMask) {
    KEY_MASK.get_or_init(|| mask);
}

/// Returns a message without the keys of the command line.
pub(crate) fn masked(message: &str) -> String {
    let mask = KEY_MASK.get();
    mask.map_or_else(|| message.to_owned(), |mask| mask.apply(message))
}

/// Lets the command succeed although its output cannot be written. That suits one whose exit code tells
/// something else, for example that it has changed the cluster.
pub(crate) fn tolerate_lost_output() {
    TOLERATES_LOSS.store(true, Ordering::Relaxed);
}

/// Returns `true` if the command will fail for its output, so that an endless one has to stop.
pub(crate) fn has_lost_output() -> bool {
    LOSS.get().is_some()
}

/// Reports lost output. Returns the exit code of a command that would otherwise end with `code`.
pub(crate) fn conclude(code: ExitCode) -> ExitCode {
    let Some(error) = LOSS.get() else {
        return code;
    };
    complain(format!(
        "Error: cannot write to standard output: {}",
        os_error(error)
    ));
    if code == ExitCode::SUCCESS {
        ExitCode::FAILURE
    } else {
        code
    }
}

/// Prints text and a newline on stdout. Control characters other than line breaks and tabs are
/// escaped, because much of the text comes from peers. Names must go through `escape_line` first.
pub(crate) fn print(text: impl AsRef<[u8]>) {
    print_exact(escape_lines(text.as_ref()));
}

/// Prints text unchanged, and a newline, on stdout. For output that programs read.
pub(crate) fn print_exact(text: impl AsRef<[u8]>) {
    // Further lines would hide the gap.
    if !has_lost_output()
        && let Err(error) = write_line(stdio::stdout(), text.as_ref())
        && !TOLERATES_LOSS.load(Ordering::Relaxed)
    {
        LOSS.get_or_init(|| error);
    }
}

/// Prints text and a newline on stderr.
pub(crate) fn complain(text: impl AsRef<[u8]>) {
    // There is no place to report this error.
    _ = write_line(stdio::stderr(), text.as_ref());
}

/// Warns on stderr that a command may not do what was meant.
pub(crate) fn warn(text: impl AsRef<str>) {
    complain(escape_line(
        format!("Warning: {}", masked(text.as_ref())).as_bytes(),
    ));
}

/// Says on stderr what to do about an error.
pub(crate) fn hint(text: impl AsRef<str>) {
    complain(escape_line(
        format!("Hint: {}", masked(text.as_ref())).as_bytes(),
    ));
}

/// Returns `true` if escape sequences can redraw a progress line on stderr.
pub(crate) fn can_show_progress() -> bool {
    io::stderr().is_terminal() && enable_escape_sequences()
}

/// Returns `true` if the terminal, if there is one, understands escape sequences.
pub(crate) fn has_ansi() -> bool {
    std::env::var_os("TERM").is_none_or(|term| term != "dumb") && enable_escape_sequences()
}

/// A Windows console prints escape sequences as text until they are enabled. Returns `false` if it
/// refuses, and `true` on other systems.
fn enable_escape_sequences() -> bool {
    anstyle_query::windows::enable_ansi_colors() != Some(false)
}

/// Writes a line. Ends the process if the reader has closed the pipe.
fn write_line(mut out: impl Write, text: &[u8]) -> io::Result<()> {
    let written = out.write_all(text).and_then(|()| out.write_all(b"\n"));
    match written.and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
            // Rust's runtime ignores SIGPIPE, so it is raised here. If that fails, the output is only
            // left unread.
            die_of_broken_pipe();
            Ok(())
        }
        written => written,
    }
}
