//! The agent's log.
//!
//! Peers choose much of what is logged and how often, and the reader of the output may be slow or
//! gone. Neither must stall the loop or exhaust memory. So a line passes these steps:
//!
//! 1. [`LogText`] escapes its control characters.
//! 2. `pace.rs` applies its rate limit, and may hold it back until [`Logger::release`].
//! 3. `recent.rs` keeps it in memory for `serf monitor`, whatever its level.
//! 4. From the minimum level up, it goes to the [`Mirror`], and in a [`Format`] (`format.rs`) to the
//!    output.
//! 5. `outlet.rs` queues the output for a thread that writes it.
//!
//! As in Serf, the output has a *gate*: log lines are buffered during the start, so that the banner
//! comes first. [`Logger::open_gate`] writes them.
//!
//! That buffer and the outlet's queue are bounded. Lines that do not fit are counted, and a warning
//! reports their number once there is room.

pub mod format;
pub mod outlet;
pub mod pace;
mod recent;

use std::fmt;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use mio::Waker;
use villein_core::internal::escape::{Breaks, LogText};
use villein_core::internal::log::WithReason;
use villein_core::{Level, Log};

use crate::limits::{LOG_GATED_BYTES_MAX, OUTPUT_END_MAX};
use crate::log::format::{Entry, Format, Mirror, Plain, bare_lines};
use crate::log::outlet::{Outlet, Sink};
use crate::log::pace::{Limiter, Pace, RateLimit};
use crate::log::recent::RecentLines;
use crate::os::clock::Clock;
use crate::os::local_time::Zone;

pub use recent::Line;

/// The log and its output.
pub struct Logger {
    outlet: Outlet,
    /// Lines that did not fit into the outlet, since this was last reported.
    lost_lines: usize,
    /// The minimum level for the output and the mirror.
    level: Level,
    format: Box<dyn Format>,
    timestamp: Timestamp,
    /// Every line is formatted here, so that it needs no buffer of its own.
    line_buffer: String,
    recent: RecentLines,
    /// Exists until [`Logger::open_gate`].
    startup_buffer: Option<StartupBuffer>,
    /// Set once the reader of the output has gone.
    is_broken: bool,
    mirror: Option<Box<dyn Mirror>>,
    limiter: Limiter,
}

/// The output that waits for the end of the start.
#[derive(Default)]
struct StartupBuffer {
    text: String,
    /// The number of lines that did not fit.
    dropped: usize,
}

/// The time of the last line. It is formatted only once for all lines of one second.
struct Timestamp {
    zone: Zone,
    unix_time: i64,
    /// `unix_time` as local time.
    text: String,
}

impl Timestamp {
    fn new(zone: Zone) -> Self {
        let text = zone.stamp(0).to_string();
        Self {
            zone,
            unix_time: 0,
            text,
        }
    }

    /// Reads the wall clock, and returns its time.
    fn update(&mut self) -> i64 {
        let now = Clock::wall();
        if now != self.unix_time {
            self.unix_time = now;
            self.text = self.zone.stamp(now).to_string();
        }
        now
    }
}

impl Logger {
    /// Creates an empty log. Its output is held back until [`Logger::open_gate`].
    pub fn new(sink: Sink, level: Level) -> Self {
        Self {
            outlet: Outlet::new(sink),
            lost_lines: 0,
            level,
            format: Box::new(Plain),
            timestamp: Timestamp::new(Zone::default()),
            line_buffer: String::new(),
            recent: RecentLines::default(),
            startup_buffer: Some(StartupBuffer::default()),
            is_broken: false,
            mirror: None,
            limiter: Limiter::default(),
        }
    }

    /// Sets the time zone of the lines. It is UTC at first.
    pub fn set_zone(&mut self, zone: Zone) {
        self.timestamp = Timestamp::new(zone);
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

    /// Same as [`Logger::log`], for text with line breaks of its own.
    #[track_caller]
    pub fn log_lines(&mut self, level: Level, breaks: Breaks, text: fmt::Arguments<'_>) {
        let limit = Pace::of_level(level).here();
        self.log_text(limit, level, 1, LogText(text, breaks), None);
    }

    /// Same as [`Logger::log`], for a log record of the core.
    /// A `reason` follows in brackets.
    pub fn log_record(&mut self, log: &Log, reason: Option<String>) {
        let record = WithReason(log, reason.as_deref());
        let is_list = matches!(log, Log::JoinFailed(_) | Log::RetryJoinFailed(..));
        let breaks = if is_list { Breaks::List } else { Breaks::None };
        let text = LogText(format_args!("{record}"), breaks);
        let limit = self.limiter.limit_for(log, Clock::wall());
        self.log_text(limit, log.level(), 1, text, Some(log));
    }

    /// Same as [`Logger::log`], with an explicit rate limit. `count` is the number of occurrences
    /// that the line reports: with 3, it ends in `(and 2 more like it)`.
    pub fn log_at(&mut self, limit: RateLimit, level: Level, count: u64, text: fmt::Arguments<'_>) {
        self.log_text(limit, level, count, LogText(text, Breaks::None), None);
    }

    fn log_text(
        &mut self,
        limit: RateLimit,
        level: Level,
        count: u64,
        text: LogText<'_>,
        record: Option<&Log>,
    ) {
        let text = format_args!("{text}");
        if self.limiter.admit(limit, Clock::wall(), level, count, text) {
            self.write_with_count(level, count.saturating_sub(1), text, record);
        }
    }

    /// Logs a line with a running total, such as `dropped 12 packets`. If the rate limit would hold
    /// it back, logs nothing and returns `false`, so that the caller keeps counting and tries again
    /// later.
    #[track_caller]
    pub fn log_sum(&mut self, level: Level, text: fmt::Arguments<'_>) -> bool {
        let limit = Pace::of_level(level).here();
        let has_room = self.has_room(limit);
        if has_room {
            self.log_at(limit, level, 1, text);
        }
        has_room
    }

    /// Returns `true` if a line with this limit would be written at once.
    pub fn has_room(&mut self, limit: RateLimit) -> bool {
        self.limiter.has_room(limit, Clock::wall())
    }

    /// Returns `true` if lines are held back until [`Logger::release`].
    pub(crate) const fn is_holding(&self) -> bool {
        self.limiter.is_holding()
    }

    /// Writes the held-back lines whose delay has ended, or all of them if `all` is set. Reports
    /// lost lines first.
    pub fn release(&mut self, all: bool) {
        self.report_lost_lines();
        while self.limiter.is_holding()
            && let Some(held) = self.limiter.release(Clock::wall(), all)
        {
            self.write_with_count(held.level, held.more, format_args!("{}", held.text), None);
        }
    }

    /// Writes a line that stands for `more` others, too.
    fn write_with_count(
        &mut self,
        level: Level,
        more: u64,
        text: fmt::Arguments<'_>,
        record: Option<&Log>,
    ) {
        if more == 0 {
            self.write(level, text, record);
        } else {
            let text = format_args!("{text} (and {more} more like it)");
            self.write(level, text, record);
        }
    }

    /// Passes a line that the rate limit has admitted to all its destinations.
    fn write(&mut self, level: Level, text: fmt::Arguments<'_>, record: Option<&Log>) {
        let Some(output) = self.keep_and_mirror(level, text, record) else {
            return;
        };
        let Some(buffer) = &mut self.startup_buffer else {
            return self.put(&output);
        };
        if buffer.text.len() + output.len() > LOG_GATED_BYTES_MAX {
            buffer.dropped += 1;
        } else {
            buffer.text.push_str(&output);
        }
    }

    /// Passes a line to the memory and the mirror. Returns its output, unless its level is too low.
    fn keep_and_mirror(
        &mut self,
        level: Level,
        text: fmt::Arguments<'_>,
        record: Option<&Log>,
    ) -> Option<String> {
        let now = self.timestamp.update();
        let entry = Entry::new(
            &mut self.line_buffer,
            now,
            &self.timestamp.text,
            level,
            text,
            record,
        );
        self.recent.push(level, entry.line());
        if level < self.level {
            return None;
        }
        if let Some(mirror) = &mut self.mirror {
            mirror.send(level, &self.timestamp.zone.stamp(now), &text.to_string());
        }
        Some(self.format.entry(&entry))
    }

    /// Prints a message for the terminal. It is not a log line and is not kept in memory.
    pub fn print(&mut self, text: fmt::Arguments<'_>) {
        let output = self.format.message(Level::Info, &text.to_string());
        self.put(&output);
    }

    /// Prints a problem that Serf reports only on the terminal. The output has it in Serf's form. Those
    /// who watch the memory or the mirror instead get it as one line of the log.
    pub fn print_problem(&mut self, level: Level, text: fmt::Arguments<'_>) {
        let text = text.to_string();
        let output = self.format.message(level, &text);
        self.put(&output);
        let line = Vec::from_iter(bare_lines(&text)).join(" ");
        let line = LogText(format_args!("{line}"), Breaks::None);
        self.keep_and_mirror(level, format_args!("agent: {line}"), None);
    }

    /// Stops holding back log output. Writes the held-back lines first.
    pub fn open_gate(&mut self) {
        let Some(buffer) = self.startup_buffer.take() else {
            return;
        };
        self.put(&buffer.text);
        if buffer.dropped > 0 {
            self.warn(format_args!(
                "agent: {} log lines of the start were dropped",
                buffer.dropped
            ));
        }
    }

    /// Queues text for the output, or counts its lines as lost.
    fn put(&mut self, text: &str) {
        // The warning about lost lines must appear where they are missing, so queue no text until
        // the warning has been queued.
        let is_queued = self.report_lost_lines() && self.outlet.put(text);
        if !is_queued {
            self.lost_lines = self.lost_lines.saturating_add(text.matches('\n').count());
        }
    }

    /// Reports how many lines were lost, if any. Returns `false` if there is no room for the
    /// report.
    fn report_lost_lines(&mut self) -> bool {
        self.lost_lines = self
            .lost_lines
            .saturating_add(self.outlet.take_lost_lines());
        let lost = self.lost_lines;
        if lost == 0 {
            return true;
        }
        let now = self.timestamp.update();
        let text = format_args!("agent: dropped {lost} log lines: output is blocked or too slow");
        let entry = Entry::new(
            &mut self.line_buffer,
            now,
            &self.timestamp.text,
            Level::Warn,
            text,
            None,
        );
        let is_queued = self.outlet.put(&self.format.entry(&entry));
        if is_queued {
            self.lost_lines = 0;
        }
        is_queued
    }

    /// Returns `true` if the reader of the output is known to have gone.
    pub(crate) fn is_broken(&mut self) -> bool {
        // There is no place to report other errors, and the agent can run without its log.
        if let Some(error) = self.outlet.failure()
            && error.kind() == ErrorKind::BrokenPipe
        {
            self.is_broken = true;
        }
        self.is_broken
    }

    /// Waits until all output is written and the mirror has all lines, for `remaining` at most.
    pub fn finish(&mut self, remaining: impl Fn() -> Duration) {
        // If lines were lost, the queued output must be written before there is room for the
        // report.
        if self.outlet.finish(remaining()) && self.report_lost_lines() {
            self.outlet.finish(remaining());
        }
        if let Some(mirror) = &mut self.mirror {
            mirror.finish(&self.timestamp.zone.stamp(Clock::wall()), &remaining);
        }
    }

    /// Returns the number that the next line will get.
    pub fn next(&self) -> u64 {
        self.recent.next()
    }

    /// Returns the number of the oldest line in memory.
    pub const fn first(&self) -> u64 {
        self.recent.first()
    }

    /// Returns the lines in memory from number `from` on.
    pub fn since(&self, from: u64) -> impl Iterator<Item = &Line> {
        self.recent.since(from)
    }
}

impl Drop for Logger {
    fn drop(&mut self) {
        self.finish(|| OUTPUT_END_MAX);
    }
}

#[cfg(test)]
mod tests;
