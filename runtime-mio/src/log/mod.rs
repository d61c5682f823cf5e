//! The log. Keeps recent lines in memory for `serf monitor`, and writes lines from the minimum
//! level up to the output.

pub mod format;
pub mod outlet;
pub mod pace;
pub mod text;

use std::collections::VecDeque;
use std::fmt;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use mio::Waker;
use villein_core::log::{Level, Log};

use crate::limits::{LOG_BYTES_MAX, LOG_GATED_BYTES_MAX, LOG_LINES_MAX, OUTPUT_END_MAX};
use crate::log::format::{Entry, Format, Mirror, Plain};
use crate::log::outlet::{Outlet, Sink};
use crate::log::pace::{Kind, Pace, Paces};
use crate::log::text::{Breaks, LogText};
use crate::os::clock::Clock;
use crate::os::local_time::Zone;

/// A log line. Its text contains the time and the level.
#[derive(Debug)]
pub struct Line {
    /// The level, by which `serf monitor` filters.
    pub level: Level,
    /// The text without a final line break, for example `2026/11/23 06:07:53 [INFO] agent: ...`.
    pub text: String,
}

/// The log and its output.
pub struct Journal {
    outlet: Outlet,
    /// Lines that were lost because the output was full, since this was last reported.
    lost: usize,
    zone: Zone,
    level: Level,
    format: Box<dyn Format>,
    /// Wall-clock second of the last line, and its formatted text.
    second: (i64, String),
    lines: VecDeque<Line>,
    bytes: usize,
    /// Number of the first line in `lines`, counted from the agent's start.
    first: u64,
    gate: Option<Gate>,
    broken: bool,
    mirror: Option<Box<dyn Mirror>>,
    paces: Paces,
}

#[derive(Default)]
struct Gate {
    text: String,
    dropped: usize,
}

impl Journal {
    /// Creates an empty log. Its output is held back until [`Journal::open_gate`].
    pub fn new(sink: Sink, level: Level) -> Self {
        let zone = Zone::default();
        Self {
            outlet: Outlet::new(sink),
            lost: 0,
            second: (0, zone.stamp(0).to_string()),
            zone,
            level,
            format: Box::new(Plain),
            lines: VecDeque::new(),
            bytes: 0,
            first: 0,
            gate: Some(Gate::default()),
            broken: false,
            mirror: None,
            paces: Paces::default(),
        }
    }

    /// Sets the time zone of the lines. It is UTC at first.
    pub fn set_zone(&mut self, zone: Zone) {
        self.second = (0, zone.stamp(0).to_string());
        self.zone = zone;
    }

    /// Sets the form of the output. It must be set before the first line.
    pub fn set_format(&mut self, format: impl Format + 'static) {
        self.format = Box::new(format);
    }

    /// Sets the minimum level of lines that are written to the output.
    pub const fn set_level(&mut self, level: Level) {
        self.level = level;
    }

    /// Sets the waker of the loop. It is used when the output fails, and when there is room to
    /// report lost lines.
    pub fn set_waker(&mut self, waker: Arc<Waker>) {
        self.outlet.set_waker(waker);
    }

    /// Also sends lines to a second destination from now on. The minimum level applies, but lines
    /// are not held back during start-up.
    pub fn set_mirror(&mut self, mirror: impl Mirror + 'static) {
        self.mirror = Some(Box::new(mirror));
    }

    /// Keeps a line in memory, and writes it if its level is high enough. All lines from one call
    /// site share a rate limit (`log/pace.rs`).
    #[track_caller]
    pub fn log(&mut self, level: Level, text: fmt::Arguments<'_>) {
        self.log_at(Pace::of_level(level).here(), level, 1, text);
    }

    /// Logs a line at level ERR.
    #[track_caller]
    pub fn error(&mut self, text: fmt::Arguments<'_>) {
        self.log(Level::Err, text);
    }

    /// Logs a line at level WARN.
    #[track_caller]
    pub fn warn(&mut self, text: fmt::Arguments<'_>) {
        self.log(Level::Warn, text);
    }

    /// Logs a line at level INFO.
    #[track_caller]
    pub fn info(&mut self, text: fmt::Arguments<'_>) {
        self.log(Level::Info, text);
    }

    /// Logs a line at level DEBUG.
    #[track_caller]
    pub fn debug(&mut self, text: fmt::Arguments<'_>) {
        self.log(Level::Debug, text);
    }

    /// Same as [`Journal::log`], for text with line breaks of its own.
    #[track_caller]
    pub fn log_lines(&mut self, level: Level, breaks: Breaks, text: fmt::Arguments<'_>) {
        let kind = Pace::of_level(level).here();
        self.log_text(kind, level, 1, LogText(text, breaks), None);
    }

    /// Same as [`Journal::log`], for a log record of the core.
    /// A `reason` follows in brackets.
    pub fn log_record(&mut self, log: &Log, reason: Option<String>) {
        let reason = reason
            .map(|reason| format!(" ({reason})"))
            .unwrap_or_default();
        let is_list = matches!(log, Log::JoinFailed(_) | Log::RetryJoinFailed(..));
        let breaks = if is_list { Breaks::List } else { Breaks::None };
        let text = LogText(format_args!("{log}{reason}"), breaks);
        let kind = self.paces.of(log, Clock::wall());
        self.log_text(kind, log.level(), 1, text, Some(log));
    }

    /// Same as [`Journal::log`], with an explicit kind and pace. The line stands for `count` lines.
    pub fn log_at(
        &mut self,
        kind: (Kind, Pace),
        level: Level,
        count: u64,
        text: fmt::Arguments<'_>,
    ) {
        self.log_text(kind, level, count, LogText(text, Breaks::None), None);
    }

    fn log_text(
        &mut self,
        kind: (Kind, Pace),
        level: Level,
        count: u64,
        text: LogText<'_>,
        record: Option<&Log>,
    ) {
        let text = format_args!("{text}");
        if self.paces.take(kind, Clock::wall(), level, count, text) {
            self.write_one_of(level, count.saturating_sub(1), text, record);
        }
    }

    /// Logs a line that contains a sum, unless it would be held back. In that case it returns
    /// `false`, and the caller keeps the sum.
    #[track_caller]
    pub fn log_sum(&mut self, level: Level, text: fmt::Arguments<'_>) -> bool {
        let kind = Pace::of_level(level).here();
        let has_room = self.has_room(kind);
        if has_room {
            self.log_at(kind, level, 1, text);
        }
        has_room
    }

    /// Returns `true` if a line of this kind would be written at once.
    pub fn has_room(&mut self, kind: (Kind, Pace)) -> bool {
        self.paces.has_room(kind, Clock::wall())
    }

    /// Returns `true` if lines are held back until [`Journal::release`].
    pub(crate) const fn is_holding(&self) -> bool {
        self.paces.is_holding()
    }

    /// Writes the held-back lines whose delay has ended, or all of them if `all` is set. Reports
    /// lost lines first.
    pub fn release(&mut self, all: bool) {
        self.tell_lost();
        while self.paces.is_holding()
            && let Some((level, text, more)) = self.paces.release(Clock::wall(), all)
        {
            self.write_one_of(level, more, format_args!("{text}"), None);
        }
    }

    fn write_one_of(
        &mut self,
        level: Level,
        more: u64,
        text: fmt::Arguments<'_>,
        record: Option<&Log>,
    ) {
        match more {
            0 => self.write(level, text, record),
            more => self.write(
                level,
                format_args!("{text} (and {more} more like it)"),
                record,
            ),
        }
    }

    fn write(&mut self, level: Level, text: fmt::Arguments<'_>, record: Option<&Log>) {
        let now = self.take_time();
        let is_put_out = level >= self.level;
        if is_put_out && let Some(mirror) = &mut self.mirror {
            mirror.send(level, &self.zone.stamp(now), &text.to_string());
        }
        let entry = Entry::new(now, &self.second.1, level, text, record);
        self.keep(level, entry.line());
        if !is_put_out {
            return;
        }
        let output = self.format.entry(&entry);
        match &mut self.gate {
            Some(gate) if gate.text.len() + output.len() > LOG_GATED_BYTES_MAX => gate.dropped += 1,
            Some(gate) => gate.text.push_str(&output),
            None => self.put(&output),
        }
    }

    /// Returns the current second, and updates the formatted time.
    fn take_time(&mut self) -> i64 {
        let now = Clock::wall();
        if now != self.second.0 {
            self.second = (now, self.zone.stamp(now).to_string());
        }
        now
    }

    /// Keeps a line in memory. If there is no room, it replaces the oldest ones.
    fn keep(&mut self, level: Level, text: &str) {
        let mut room = String::new();
        while (self.lines.len() >= LOG_LINES_MAX || self.bytes + text.len() > LOG_BYTES_MAX)
            && let Some(oldest) = self.lines.pop_front()
        {
            room = oldest.text;
            self.bytes -= room.len();
            self.first += 1;
        }
        room.clear();
        // LOG_BYTES_MAX counts text, so a short line must not keep the large buffer of the line it
        // replaces.
        if room.capacity() / 2 > text.len() {
            room.shrink_to(text.len());
        }
        room.push_str(text);
        self.bytes += room.len();
        self.lines.push_back(Line { level, text: room });
    }

    /// Prints a message for the terminal. It is not a log line and is not kept in memory.
    pub fn print(&mut self, text: fmt::Arguments<'_>) {
        let output = self.format.message(&text.to_string());
        self.put(&output);
    }

    /// Stops holding back log output. Writes the held-back lines first.
    pub fn open_gate(&mut self) {
        let Some(gate) = self.gate.take() else { return };
        self.put(&gate.text);
        if gate.dropped > 0 {
            self.warn(format_args!(
                "agent: {} log lines of the start were dropped",
                gate.dropped
            ));
        }
    }

    fn put(&mut self, text: &str) {
        let is_taken = self.tell_lost() && self.outlet.put(text);
        if !is_taken {
            self.lost = self.lost.saturating_add(text.matches('\n').count());
        }
    }

    /// Reports how many lines were lost, if any. Returns `false` if there is no room for the
    /// report.
    fn tell_lost(&mut self) -> bool {
        if self.lost > 0 {
            let now = self.take_time();
            let lost = self.lost;
            let text =
                format_args!("agent: dropped {lost} log lines: output is blocked or too slow");
            let notice =
                self.format
                    .entry(&Entry::new(now, &self.second.1, Level::Warn, text, None));
            if !self.outlet.put(&notice) {
                return false;
            }
            self.lost = 0;
        }
        true
    }

    /// Returns `true` if the reader of the output is known to have gone.
    pub(crate) fn is_broken(&mut self) -> bool {
        // There is no place to report other errors, and the agent can run without its log.
        self.broken |= self
            .outlet
            .failure()
            .is_some_and(|error| error.kind() == ErrorKind::BrokenPipe);
        self.broken
    }

    /// Waits until all output is written and the mirror has all lines, for `remaining` at most.
    pub fn finish(&mut self, remaining: impl Fn() -> Duration) {
        // If lines were lost, the queued output must be written before there is room for the
        // report.
        if self.outlet.finish(remaining()) && self.lost > 0 && self.tell_lost() {
            self.outlet.finish(remaining());
        }
        if let Some(mirror) = &mut self.mirror {
            mirror.finish(&self.zone.stamp(Clock::wall()), &remaining);
        }
    }

    /// Returns the number that the next line will get.
    pub fn next(&self) -> u64 {
        self.first + self.lines.len() as u64
    }

    /// Returns the number of the oldest line in memory.
    pub const fn first(&self) -> u64 {
        self.first
    }

    /// Returns the lines in memory from number `from` on.
    pub fn since(&self, from: u64) -> impl Iterator<Item = &Line> {
        let skip = usize::try_from(from.saturating_sub(self.first))
            .unwrap_or(usize::MAX)
            .min(self.lines.len());
        self.lines.range(skip..)
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        self.finish(|| OUTPUT_END_MAX);
    }
}

#[cfg(test)]
mod tests;
