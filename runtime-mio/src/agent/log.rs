//! The log as a program gets it.

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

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

/// Passes the records of the log to a function, each as one line without its time.
pub(super) struct LogLines(pub(super) OnLog);

/// Returns the level and the text of a line that begins a record.
fn first_line(line: &str) -> Option<(LogLevel, &str)> {
    let levels = [
        (" [DEBUG] ", LogLevel::Debug),
        (" [INFO] ", LogLevel::Info),
        (" [WARN] ", LogLevel::Warn),
        (" [ERR] ", LogLevel::Error),
    ];
    levels.into_iter().find_map(|(word, level)| {
        let (time, text) = line.split_once(word)?;
        // A text that contains such a word is not mistaken for the beginning, because that has only
        // the time.
        (time.trim_start().len() == "2026/11/23 06:07:53".len()).then_some((level, text))
    })
}

impl Write for LogLines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        let mut records: Vec<(LogLevel, String)> = Vec::new();
        // With the feature `daemon`, the output also has messages for a terminal.
        for line in text
            .lines()
            .filter(|line| !line.trim().is_empty() && !line.starts_with("==>"))
        {
            match (first_line(line), records.last_mut()) {
                (Some((level, text)), _) => records.push((level, text.to_owned())),
                (None, Some((_, record))) => record.extend([" ", line.trim()]),
                (None, None) => {}
            }
        }
        for (level, record) in &records {
            // A panic has already been printed. A log line about it could cause the next one.
            let _ = catch_unwind(AssertUnwindSafe(|| self.0.call(*level, record)));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
