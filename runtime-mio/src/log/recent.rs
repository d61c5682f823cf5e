//! The last lines of the log, which `serf monitor` shows first (rpc.md 6.3).
//!
//! Lines are numbered from the agent's start. A reader keeps only the number of its next line, and
//! sees from that how many it has missed.

use std::collections::VecDeque;

use villein_core::Level;

use crate::limits::{LOG_BYTES_MAX, LOG_LINES_MAX};

/// A log line. Its text contains the time and the level.
#[derive(Debug)]
pub struct Line {
    /// The level, by which `serf monitor` filters.
    pub level: Level,
    /// The text without a final line break, for example `2026/11/23 06:07:53 [INFO] agent: ...`.
    pub text: String,
}

/// A ring of at most [`LOG_LINES_MAX`] lines and [`LOG_BYTES_MAX`] bytes.
#[derive(Default)]
pub(super) struct RecentLines {
    lines: VecDeque<Line>,
    /// The total length of their texts.
    pub(super) bytes: usize,
    /// The number of the oldest line.
    first: u64,
}

impl RecentLines {
    /// Adds a line. If there is no room, it replaces the oldest ones and reuses a buffer of theirs.
    pub(super) fn push(&mut self, level: Level, text: &str) {
        let mut buffer = String::new();
        while (self.lines.len() >= LOG_LINES_MAX || self.bytes + text.len() > LOG_BYTES_MAX)
            && let Some(oldest) = self.lines.pop_front()
        {
            buffer = oldest.text;
            self.bytes -= buffer.len();
            self.first += 1;
        }
        buffer.clear();
        // LOG_BYTES_MAX counts text, so a short line must not keep the large buffer of the line it
        // replaces.
        if buffer.capacity() / 2 > text.len() {
            buffer.shrink_to(text.len());
        }
        buffer.push_str(text);
        self.bytes += buffer.len();
        self.lines.push_back(Line {
            level,
            text: buffer,
        });
    }

    pub(super) const fn first(&self) -> u64 {
        self.first
    }

    pub(super) fn next(&self) -> u64 {
        self.first + self.lines.len() as u64
    }

    pub(super) fn since(&self, from: u64) -> impl Iterator<Item = &Line> {
        let skipped = usize::try_from(from.saturating_sub(self.first)).unwrap_or(usize::MAX);
        self.lines.range(skipped.min(self.lines.len())..)
    }
}
