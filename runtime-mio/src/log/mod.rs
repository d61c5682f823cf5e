//! The log. Keeps recent lines in memory for `serf monitor`, and writes lines from the minimum
//! level up to the output.

#[cfg(feature = "daemon")]
mod json;
pub(crate) mod outlet;
pub(crate) mod pace;
#[cfg(feature = "daemon")]
pub(crate) mod syslog;
pub(crate) mod text;

use std::collections::VecDeque;
use std::fmt::{self, Write as _};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use mio::Waker;
use villein_core::log::{Level, Log};
use villein_core::text::prefix;

use crate::limits::{
    LOG_BYTES_MAX, LOG_GATED_BYTES_MAX, LOG_LINE_BYTES_MAX, LOG_LINES_MAX, OUTPUT_END_MAX,
};
use crate::log::outlet::{Outlet, Sink};
use crate::log::pace::{Kind, Pace, Paces};
#[cfg(feature = "daemon")]
use crate::log::syslog::{Syslog, SyslogQueue};
use crate::log::text::{Breaks, LogText};
use crate::os::clock::Clock;
use crate::os::local_time::Zone;

/// A log line. Its text contains the time and the level.
#[derive(Debug)]
pub(crate) struct Line {
    #[cfg_attr(
        not(feature = "daemon"),
        expect(dead_code, reason = "only `serf monitor` filters by it")
    )]
    pub(crate) level: Level,
    /// The text without a final line break, for example `2026/11/23 06:07:53 [INFO] agent: ...`.
    pub(crate) text: String,
}

/// Form of the log's output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// The lines of upstream, for people.
    #[default]
    Text,
    /// One JSON object per line, for programs.
    #[cfg(feature = "daemon")]
    Json,
}

/// Indentation of log lines in the output.
const INDENT: &str = "    ";
/// Bytes that the line buffer keeps allocated. Longer lines are rare, and their memory is released.
const ROOM_KEPT: usize = 512;

/// The log and its output.
pub(crate) struct Journal {
    outlet: Outlet,
    /// Lines that were lost because the output was full, since this was last reported.
    lost: usize,
    zone: Zone,
    level: Level,
    #[cfg_attr(
        not(feature = "daemon"),
        expect(dead_code, reason = "JSON is the daemon's")
    )]
    format: LogFormat,
    /// Set if each line of the output begins with its priority.
    has_priorities: bool,
    /// Name of the core's record that is being logged, and its member. Only JSON shows them.
    record: Option<(&'static str, Option<String>)>,
    /// Wall-clock second of the last line, and its formatted text.
    second: (i64, String),
    /// Buffer in which lines are formatted.
    room: String,
    lines: VecDeque<Line>,
    bytes: usize,
    /// Number of the first line in `lines`, counted from the agent's start.
    first: u64,
    gate: Option<Gate>,
    broken: bool,
    #[cfg(feature = "daemon")]
    syslog: Option<SyslogQueue>,
    paces: Paces,
}

#[derive(Default)]
struct Gate {
    text: String,
    dropped: usize,
}

impl Journal {
    /// Creates an empty log. Its output is held back until [`Journal::open_gate`].
    pub(crate) fn new(sink: Sink, level: Level) -> Self {
        let zone = Zone::default();
        Self {
            outlet: Outlet::new(sink),
            lost: 0,
            second: (0, zone.stamp(0).to_string()),
            zone,
            level,
            format: LogFormat::default(),
            has_priorities: false,
            record: None,
            room: String::new(),
            lines: VecDeque::new(),
            bytes: 0,
            first: 0,
            gate: Some(Gate::default()),
            broken: false,
            #[cfg(feature = "daemon")]
            syslog: None,
            paces: Paces::default(),
        }
    }

    /// Sets the time zone of the lines. It is UTC at first.
    #[cfg(feature = "daemon")]
    pub(crate) fn set_zone(&mut self, zone: Zone) {
        self.second = (0, zone.stamp(0).to_string());
        self.zone = zone;
    }

    /// Sets the form of the output. It must be set before the first line.
    #[cfg(feature = "daemon")]
    pub(crate) const fn set_format(&mut self, format: LogFormat) {
        self.format = format;
    }

    /// Begins each line with its priority, such as `<4>`, which systemd's journal removes and
    /// stores.
    #[cfg(feature = "daemon")]
    pub(crate) const fn add_priorities(&mut self) {
        self.has_priorities = true;
    }

    /// Sets the minimum level of lines that are written to the output.
    #[cfg(feature = "daemon")]
    pub(crate) const fn set_level(&mut self, level: Level) {
        self.level = level;
    }

    /// Sets the waker of the loop. It is used when the output fails, and when there is room to
    /// report lost lines.
    pub(crate) fn set_waker(&mut self, waker: Arc<Waker>) {
        self.outlet.set_waker(waker);
    }

    /// Also sends lines to the syslog from now on. The minimum level applies, but lines are not
    /// held back during start-up.
    #[cfg(feature = "daemon")]
    pub(crate) fn set_syslog(&mut self, syslog: Option<Syslog>) {
        self.syslog = syslog.map(SyslogQueue::new);
    }

    /// Keeps a line in memory, and writes it if its level is high enough. All lines from one call
    /// site share a rate limit (`log/pace.rs`).
    #[track_caller]
    pub(crate) fn log(&mut self, level: Level, text: fmt::Arguments<'_>) {
        self.log_at(Pace::of_level(level).here(), level, 1, text);
    }

    #[track_caller]
    pub(crate) fn error(&mut self, text: fmt::Arguments<'_>) {
        self.log(Level::Err, text);
    }

    #[track_caller]
    pub(crate) fn warn(&mut self, text: fmt::Arguments<'_>) {
        self.log(Level::Warn, text);
    }

    #[track_caller]
    pub(crate) fn info(&mut self, text: fmt::Arguments<'_>) {
        self.log(Level::Info, text);
    }

    #[track_caller]
    pub(crate) fn debug(&mut self, text: fmt::Arguments<'_>) {
        self.log(Level::Debug, text);
    }

    /// Same as [`Journal::info`], for lines about connecting clients.
    #[track_caller]
    #[cfg(feature = "daemon")]
    pub(crate) fn log_visit(&mut self, text: fmt::Arguments<'_>) {
        self.log_at(Pace::VISIT.here(), Level::Info, 1, text);
    }

    /// Same as [`Journal::log`], for text with line breaks of its own.
    #[track_caller]
    #[cfg(feature = "daemon")]
    pub(crate) fn log_lines(&mut self, level: Level, breaks: Breaks, text: fmt::Arguments<'_>) {
        let kind = Pace::of_level(level).here();
        self.log_text(kind, level, 1, LogText(text, breaks));
    }

    /// Same as [`Journal::log`], for a log record of the core.
    /// A `reason` follows in brackets.
    pub(crate) fn log_record(&mut self, log: &Log, reason: Option<String>) {
        let reason = reason
            .map(|reason| format!(" ({reason})"))
            .unwrap_or_default();
        let is_list = matches!(log, Log::JoinFailed(_) | Log::RetryJoinFailed(..));
        let breaks = if is_list { Breaks::List } else { Breaks::None };
        let text = LogText(format_args!("{log}{reason}"), breaks);
        let kind = self.paces.of(log, Clock::wall());
        #[cfg(feature = "daemon")]
        if self.format == LogFormat::Json {
            self.record = Some((log.name(), log.member().map(ToString::to_string)));
        }
        self.log_text(kind, log.level(), 1, text);
        self.record = None;
    }

    /// Same as [`Journal::log`], with an explicit kind and pace. The line stands for `count` lines.
    pub(crate) fn log_at(
        &mut self,
        kind: (Kind, Pace),
        level: Level,
        count: u64,
        text: fmt::Arguments<'_>,
    ) {
        self.log_text(kind, level, count, LogText(text, Breaks::None));
    }

    fn log_text(&mut self, kind: (Kind, Pace), level: Level, count: u64, text: LogText<'_>) {
        let text = format_args!("{text}");
        if self.paces.take(kind, Clock::wall(), level, count, text) {
            self.write_one_of(level, count.saturating_sub(1), text);
        }
    }

    /// Logs a line that contains a sum, unless it would be held back. In that case it returns
    /// `false`, and the caller keeps the sum.
    #[track_caller]
    pub(crate) fn log_sum(&mut self, level: Level, text: fmt::Arguments<'_>) -> bool {
        let kind = Pace::of_level(level).here();
        let has_room = self.has_room(kind);
        if has_room {
            self.log_at(kind, level, 1, text);
        }
        has_room
    }

    /// Returns `true` if a line of this kind would be written at once.
    pub(crate) fn has_room(&mut self, kind: (Kind, Pace)) -> bool {
        self.paces.has_room(kind, Clock::wall())
    }

    /// Returns `true` if lines are held back until [`Journal::release`].
    pub(crate) const fn is_holding(&self) -> bool {
        self.paces.is_holding()
    }

    /// Writes the held-back lines whose delay has ended, or all of them if `all` is set. Reports
    /// lost lines first.
    pub(crate) fn release(&mut self, all: bool) {
        self.tell_lost();
        while self.paces.is_holding()
            && let Some((level, text, more)) = self.paces.release(Clock::wall(), all)
        {
            self.write_one_of(level, more, format_args!("{text}"));
        }
    }

    fn write_one_of(&mut self, level: Level, more: u64, text: fmt::Arguments<'_>) {
        match more {
            0 => self.write(level, text),
            more => self.write(level, format_args!("{text} (and {more} more like it)")),
        }
    }

    fn write(&mut self, level: Level, text: fmt::Arguments<'_>) {
        self.take_time();
        let is_put_out = level >= self.level;
        #[cfg(feature = "daemon")]
        if is_put_out && let Some(syslog) = &mut self.syslog {
            syslog.send(level, &self.zone.stamp(self.second.0), &text.to_string());
        }
        let mut line = std::mem::take(&mut self.room);
        line.extend([INDENT, &self.second.1]);
        let _ = write!(line, " [{level}] {text}"); // Room for text cannot fail.
        cut(&mut line, INDENT.len() + LOG_LINE_BYTES_MAX);
        // As in Go, remove a final line break here. The output adds one again, and `serf monitor`
        // gets none.
        if line.ends_with('\n') {
            line.pop();
        }
        self.keep(level, &line[INDENT.len()..]);
        if is_put_out {
            line = self.form(level, line);
            match &mut self.gate {
                Some(gate) if gate.text.len() + line.len() > LOG_GATED_BYTES_MAX => {
                    gate.dropped += 1
                }
                Some(gate) => gate.text.push_str(&line),
                None => self.put(&line),
            }
        }
        line.clear();
        line.shrink_to(ROOM_KEPT);
        self.room = line;
    }

    /// Returns a line in the form of the output, with a line break.
    fn form(&mut self, level: Level, mut line: String) -> String {
        #[cfg(feature = "daemon")]
        if self.format == LogFormat::Json {
            let text = line.split_once("] ").map_or("", |(_, text)| text);
            line = json::line(self.second.0, level, text, self.record.take());
        }
        if self.has_priorities {
            line = with_priority(level, &line);
        }
        line.push('\n');
        line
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
    #[cfg(feature = "daemon")]
    pub(crate) fn print(&mut self, text: fmt::Arguments<'_>) {
        match self.format {
            LogFormat::Text => self.put(&format!("{text}\n")),
            #[cfg(feature = "daemon")]
            LogFormat::Json => {
                let (now, text) = (Clock::wall(), text.to_string());
                let lines = text
                    .lines()
                    .map(|line| line.trim_start_matches("==>").trim())
                    .filter(|line| !line.is_empty());
                let lines: String = lines
                    .map(|line| json::line(now, Level::Info, line, None) + "\n")
                    .collect();
                self.put(&lines);
            }
        }
    }

    /// Stops holding back log output. Writes the held-back lines first.
    pub(crate) fn open_gate(&mut self) {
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
            self.take_time();
            let (level, lost) = (Level::Warn, self.lost);
            let text = format!("agent: dropped {lost} log lines: output is blocked or too slow");
            let notice = self.form(level, format!("{INDENT}{} [{level}] {text}", self.second.1));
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

    /// Waits until all output is written and the syslog has all lines, for `remaining` at most.
    pub(crate) fn finish(&mut self, remaining: impl Fn() -> Duration) {
        // If lines were lost, the queued output must be written before there is room for the
        // report.
        if self.outlet.finish(remaining()) && self.lost > 0 && self.tell_lost() {
            self.outlet.finish(remaining());
        }
        #[cfg(feature = "daemon")]
        if let Some(syslog) = &mut self.syslog {
            syslog.finish(&self.zone.stamp(Clock::wall()), remaining);
        }
    }

    /// Returns the number that the next line will get.
    #[cfg(feature = "daemon")]
    pub(crate) fn next(&self) -> u64 {
        self.first + self.lines.len() as u64
    }

    /// Returns the number of the oldest line in memory.
    #[cfg(feature = "daemon")]
    pub(crate) const fn first(&self) -> u64 {
        self.first
    }

    /// Returns the lines in memory from number `from` on.
    #[cfg(feature = "daemon")]
    pub(crate) fn since(&self, from: u64) -> impl Iterator<Item = &Line> {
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

/// Returns a record with its priority at the beginning of each line, as `sd-daemon(3)` describes.
fn with_priority(level: Level, record: &str) -> String {
    let priority = match level {
        Level::Trace | Level::Debug => "<7>",
        Level::Info => "<6>",
        Level::Warn => "<4>",
        Level::Err => "<3>",
    };
    priority.to_owned() + &record.replace('\n', &format!("\n{priority}"))
}

/// Truncates a line to `bytes`, and appends how many bytes were removed.
fn cut(line: &mut String, bytes: usize) {
    if line.len() > bytes {
        let left = prefix(line, bytes).len();
        let out = line.len() - left;
        line.truncate(left);
        let _ = write!(line, "... ({out} more bytes)"); // Room for text cannot fail.
    }
}

#[cfg(test)]
mod tests;
