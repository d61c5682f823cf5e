//! The log as a program gets it: a function that is called with a level and a line.
//!
//! That function may block, so it runs in the thread that writes the log's output. The queue to that
//! thread carries only text. [`Queued`] therefore encodes the level as a letter, and [`LogLines`]
//! decodes it on the other side.

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use villein_core::Level;

use crate::log::format::{Entry, Format};
use crate::os::threads::Watched;

/// The importance of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "lowercase")
)]
#[non_exhaustive]
pub enum LogLevel {
    /// Details.
    Debug,
    /// Normal events.
    Info,
    /// A possible problem.
    Warn,
    /// A failure.
    Error,
}

/// The program's function for log lines. The clones of a builder share it.
#[derive(Clone)]
pub(crate) struct OnLog(Arc<Watched<Box<LogFunction>>>);

type LogFunction = dyn FnMut(LogLevel, &str) + Send;

impl OnLog {
    pub(super) fn new(function: impl FnMut(LogLevel, &str) + Send + 'static) -> Self {
        Self(Arc::new(Watched::new(Box::new(function))))
    }

    pub(crate) fn call(&self, level: LogLevel, line: &str) {
        (self.0.lock())(level, line);
    }

    /// Returns a function that turns the lines of the agent `member` into events of `tracing`.
    #[cfg(feature = "tracing")]
    pub(super) fn tracing(member: String) -> Self {
        Self::new(move |level, line| match level {
            LogLevel::Debug => tracing::debug!(target: "villein", member, "{line}"),
            LogLevel::Info => tracing::info!(target: "villein", member, "{line}"),
            LogLevel::Warn => tracing::warn!(target: "villein", member, "{line}"),
            LogLevel::Error => tracing::error!(target: "villein", member, "{line}"),
        })
    }
}

/// The form in which lines pass through the queue of the log's output to [`LogLines`]: one line per
/// record, which begins with a letter for its level.
pub(super) struct Queued;

impl Format for Queued {
    fn entry(&self, entry: &Entry<'_>) -> String {
        let mut output = String::from(match entry.level {
            Level::Trace | Level::Debug => 'D',
            Level::Info => 'I',
            Level::Warn => 'W',
            Level::Err => 'E',
        });
        let mut lines = entry.text().lines();
        output.extend(lines.next());
        // Some records list their errors on further lines, but a program gets each as one line.
        for line in lines.map(str::trim).filter(|line| !line.is_empty()) {
            output.extend([" ", line]);
        }
        output + "\n"
    }
}

/// Reads the [`Queued`] lines in the thread of the log's output, and passes them to a function.
pub(super) struct LogLines(pub(super) OnLog);

impl Write for LogLines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for line in String::from_utf8_lossy(bytes).lines() {
            let mut text = line.chars();
            let level = match text.next() {
                Some('D') => LogLevel::Debug,
                Some('I') => LogLevel::Info,
                Some('W') => LogLevel::Warn,
                _ => LogLevel::Error,
            };
            // A panic has already been printed. A log line about it could cause the next one.
            let _ = catch_unwind(AssertUnwindSafe(|| self.0.call(level, text.as_str())));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
