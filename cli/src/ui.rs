//! Console output. Results and errors go to stdout, as in HashiCorp's Serf; help, usage, warnings
//! and hints go to stderr.

use std::io::{self, IsTerminal as _, Write};

use villein::internal::os::console::{escape_line, escape_lines};
use villein_daemon::sys::die_of_broken_pipe;

/// Prints text and a newline on stdout. Control characters other than line breaks and tabs are
/// escaped, because much of the text comes from peers. Names must go through `escape_line` first.
pub(crate) fn print(text: impl AsRef<[u8]>) {
    print_exact(escape_lines(text.as_ref()));
}

/// Prints text unchanged, and a newline, on stdout. For output that programs read.
pub(crate) fn print_exact(text: impl AsRef<[u8]>) {
    write_line(io::stdout().lock(), text.as_ref());
}

/// Prints text and a newline on stderr.
pub(crate) fn complain(text: impl AsRef<[u8]>) {
    write_line(io::stderr().lock(), text.as_ref());
}

/// Warns on stderr that a command may not do what was meant.
pub(crate) fn warn(text: impl AsRef<str>) {
    complain(escape_line(
        format!("Warning: {}", text.as_ref()).as_bytes(),
    ));
}

/// Says on stderr what to do about an error.
pub(crate) fn hint(text: impl AsRef<str>) {
    complain(escape_line(format!("Hint: {}", text.as_ref()).as_bytes()));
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

/// Writes a line. Ends the process with SIGPIPE if the reader has closed the pipe, as other
/// programs do. Other errors are ignored, because they cannot be reported.
fn write_line(mut out: impl Write, text: &[u8]) {
    let written = out.write_all(text).and_then(|()| out.write_all(b"\n"));
    if let Err(error) = written.and_then(|()| out.flush())
        && error.kind() == io::ErrorKind::BrokenPipe
    {
        // Rust's runtime ignores SIGPIPE, so it is raised here. If that fails, the output is only
        // left unread.
        die_of_broken_pipe();
    }
}
