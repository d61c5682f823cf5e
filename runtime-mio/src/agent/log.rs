//! The log as a program gets it.

use std::io::{self, Write};

/// The importance of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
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

/// Passes the records of the log to a function, each as one line without its time.
pub(super) struct LogLines<F>(pub(super) F);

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

impl<F: FnMut(LogLevel, &str)> Write for LogLines<F> {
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
        records
            .iter()
            .for_each(|(level, record)| (self.0)(*level, record));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
