//! A line of the log, and the interfaces through which the daemon gives it other forms and
//! destinations.

use std::fmt::{self, Write as _};
use std::time::Duration;

use villein_core::internal::text::prefix;
use villein_core::{Level, Log};

use crate::limits::LOG_LINE_BYTES_MAX;
use crate::os::local_time::Stamp;

/// Indentation of log lines in the output of HashiCorp's Serf.
pub(super) const INDENT: &str = "    ";

/// Capacity that the buffer of a line keeps after a long line. Usual lines fit.
const BUFFER_BYTES_KEPT: usize = 512;

/// A line on its way to the output.
pub struct Entry<'a> {
    /// The time in seconds since 1970.
    pub unix_time: i64,
    /// The level.
    pub level: Level,
    /// The record of the core that the line shows. A line that the rate limit held back has none.
    pub record: Option<&'a Log>,
    line: &'a str,
    /// The position in `line` behind the time and the level.
    text_start: usize,
}

impl<'a> Entry<'a> {
    /// Formats a line into the buffer `line`. `stamp` is `unix_time` as local time.
    pub(super) fn new(
        line: &'a mut String,
        unix_time: i64,
        stamp: &str,
        level: Level,
        text: fmt::Arguments<'_>,
        record: Option<&'a Log>,
    ) -> Self {
        line.clear();
        line.shrink_to(BUFFER_BYTES_KEPT);
        let _ = write!(line, "{stamp} [{level}] "); // Writing to a string cannot fail.
        let text_start = line.len();
        let _ = line.write_fmt(text);
        cut(line, LOG_LINE_BYTES_MAX);
        // As in Go, remove a final line break here. The output adds one again, and `serf monitor`
        // gets none.
        if line.ends_with('\n') {
            line.pop();
        }
        Self {
            unix_time,
            level,
            record,
            line,
            text_start,
        }
    }

    /// Returns the whole line, for example `2026/11/23 06:07:53 [INFO] agent: Serf agent starting`.
    pub fn line(&self) -> &str {
        self.line
    }

    /// Returns the line without its time and level.
    pub fn text(&self) -> &str {
        &self.line[self.text_start..]
    }
}

/// The form of the output. Each result consists of whole lines with their line breaks.
pub trait Format: Send {
    /// Returns the output for a line of the log.
    fn entry(&self, entry: &Entry<'_>) -> String;

    /// Returns the output for a message to the terminal, such as `==> Serf agent running!`.
    fn message(&self, _level: Level, text: &str) -> String {
        format!("{text}\n")
    }
}

/// The text format of HashiCorp's Serf.
pub struct Plain;

impl Format for Plain {
    fn entry(&self, entry: &Entry<'_>) -> String {
        format!("{INDENT}{}\n", entry.line())
    }
}

/// A second destination for the lines of the log, such as the syslog.
pub trait Mirror: Send {
    /// Queues a line. It must not wait.
    fn send(&mut self, level: Level, stamp: &Stamp, text: &str);

    /// Waits until all lines are sent, for `remaining` at most.
    fn finish(&mut self, stamp: &Stamp, remaining: &dyn Fn() -> Duration);
}

/// Returns the lines of a message to the terminal, without what only arranges them there: arrows,
/// indents and empty lines.
pub fn bare_lines(message: &str) -> impl Iterator<Item = &str> {
    let lines = message.lines();
    lines
        .map(|line| line.trim_start_matches("==>").trim())
        .filter(|line| !line.is_empty())
}

/// Truncates a line to `bytes`, and appends how many bytes were removed.
pub fn cut(line: &mut String, bytes: usize) {
    if line.len() > bytes {
        let kept = prefix(line, bytes).len();
        let removed = line.len() - kept;
        line.truncate(kept);
        let _ = write!(line, "... ({removed} more bytes)"); // Writing to a string cannot fail.
    }
}
