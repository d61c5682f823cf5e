//! Everything that a run prints: its progress, and the report in each format.
//!
//! The report may be the only record of which hosts were changed. So a failed write never ends the
//! process, unlike in `ui.rs`, and what standard output refuses goes to standard error.

use std::io::{self, BufWriter, ErrorKind, Write};
use std::time::{Duration, Instant};

use villein::internal::os::errors::os_error;
use villein::internal::os::stdio;
use villein_core::internal::go::duration::GoDuration;
use villein_core::internal::ranges;
use villein_core::run::{Run, RunResult, RunStatus};
use villein_daemon::rpc_protocol::RunSelection;
use villein_daemon::sys;

use super::json;
use super::report::{RunReport, left_line};
use super::stdout::{BUFFER_BYTES, Stdout};
use crate::client::stopwatch;
use crate::output::shown;
use crate::ui;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The exit code if the report could not be written.
const NOT_WRITTEN: u8 = 4;
/// The exit code that SIGPIPE gives.
const BROKEN_PIPE: u8 = 141;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Text,
    Json,
    JsonLines,
}

impl Format {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            "jsonl" => Ok(Self::JsonLines),
            _ => Err("-format must be text, json or jsonl".into()),
        }
    }
}

/// Prints the members that a run would select. Scripts read the names from the text, so the remarks
/// go to standard error.
pub(super) fn dry_run(
    format: Format,
    run: &Run,
    selection: &RunSelection,
    not_alive: &[Vec<u8>],
) -> Result<(), String> {
    let RunSelection { members, left, .. } = selection;
    if let Some(line) = left_line(left) {
        ui::complain(line);
    }
    if !not_alive.is_empty() {
        let names = shown(&ranges::fold(not_alive.iter().map(Vec::as_slice)));
        ui::complain(format!(
            "Unreachable, because they have failed or left: {names}"
        ));
    }
    let text = match format {
        Format::Text => Vec::from_iter(members.iter().map(|name| shown(name))).join("\n"),
        Format::Json => json::dry_run(run, selection, not_alive),
        Format::JsonLines => json::dry_run_line(run, selection, not_alive),
    };
    let written = sys::stdout().and_then(|out| buffered(out, |out| writeln!(out, "{text}")));
    written.map_err(|error| {
        if error.kind() == ErrorKind::BrokenPipe {
            sys::die_of_broken_pipe();
        }
        write_error(&error)
    })
}

fn buffered(out: impl Write, write: impl Fn(&mut dyn Write) -> io::Result<()>) -> io::Result<()> {
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, out);
    let result = write(&mut out).and_then(|()| out.flush());
    // Dropping the buffer would repeat a write that has failed.
    drop(out.into_parts());
    result
}

pub(super) fn write_error(error: &io::Error) -> String {
    format!(
        "Error: cannot write to standard output: {}",
        os_error(error)
    )
}

/// Collects the results of a run, and prints them.
pub(super) struct Printer<'a> {
    pub(super) report: RunReport<'a>,
    stdout: Stdout,
    format: Format,
    is_verbose: bool,
    began: Instant,
    /// The members before this index are in a text report already.
    printed: usize,
    /// The exit code, once standard output has failed.
    failure: Option<u8>,
    /// `None` unless standard error is a terminal.
    progress: Option<ProgressLine>,
    /// The member whose pause has begun, and has not been announced.
    pausing: Option<Vec<u8>>,
}

/// The line on a terminal that is rewritten while the run lasts.
struct ProgressLine {
    updated: Instant,
    /// Other output erases the line first.
    is_visible: bool,
}

impl<'a> Printer<'a> {
    pub(super) fn new(
        report: RunReport<'a>,
        stdout: Stdout,
        format: Format,
        is_verbose: bool,
        began: Instant,
    ) -> Self {
        let progress = if ui::can_show_progress() {
            Some(ProgressLine {
                updated: stopwatch(),
                is_visible: false,
            })
        } else {
            None
        };
        let mut printer = Self {
            report,
            stdout,
            format,
            is_verbose,
            began,
            printed: 0,
            failure: None,
            progress,
            pausing: None,
        };
        if format == Format::JsonLines {
            let RunReport {
                id, run, results, ..
            } = &printer.report;
            printer.print_line(&json::selection_line(
                id,
                run,
                &results.names,
                &results.left,
            ));
        }
        printer
    }

    pub(super) fn on_start(&mut self, name: &[u8]) {
        self.report.results.start(name);
        self.pausing = None;
        self.trace(name, "started");
    }

    /// Announces a pending `-pause` once no more records arrive. Announcing it with the result
    /// would be too early, because that result may also have stopped the run.
    pub(super) fn on_idle(&mut self) {
        if let Some(name) = self.pausing.take()
            && self.report.results.has_waiting()
        {
            let pause = GoDuration(self.report.run.pause);
            self.trace(
                &name,
                &format!("pausing for {pause} before its slot is reused"),
            );
        }
    }

    pub(super) fn on_restarting(&mut self, name: &[u8], handlers: RunResult) {
        self.report.results.await_restart(name, handlers);
        let then = match self.report.run.pause {
            Duration::ZERO => String::new(),
            pause => format!(
                ", then pausing for {} to see that it stays up",
                GoDuration(pause)
            ),
        };
        self.trace(name, &format!("waiting for the restart{then}"));
    }

    pub(super) fn on_deferred(&mut self, name: &[u8]) {
        self.report.results.defer(name);
        self.say(&format!(
            "{} has left, and goes last if it is back within a minute",
            shown(name)
        ));
    }

    pub(super) fn on_interrupted(&mut self, name: &[u8]) {
        self.trace(name, "restarted during its handler: waiting for that to end, then pausing in case it reboots");
    }

    pub(super) fn on_result(&mut self, name: &[u8], mut result: RunResult) {
        if !self.report.results.is_open(name) {
            return;
        }
        self.trace(name, &result.to_string());
        let run = self.report.run;
        // A restarted member is `ok` only after its pause.
        let has_paused = result.status == RunStatus::Ok && run.wait_for_restart.is_some();
        if run.batch.is_some()
            && !run.pause.is_zero()
            && !has_paused
            && self.report.results.is_running(name)
        {
            self.pausing = Some(name.to_vec());
        }
        if self.format == Format::JsonLines {
            self.print_line(&json::result_line(name, &result));
            // The output has been printed, so only the status stays in memory.
            result = RunResult::new(result.status, "");
        }
        self.report.results.add(name, result);
    }

    /// Adds a result that the agent has not reported, with the output of the handlers if that is
    /// known.
    pub(super) fn conclude(&mut self, name: &[u8], status: RunStatus, reason: &str) {
        let handlers = self.report.results.handlers(name).cloned();
        let mut result = handlers.unwrap_or_else(|| RunResult::new(status, ""));
        result.conclude(status, reason);
        self.on_result(name, result);
    }

    /// Prints the report so far, because only the asking agent (the one that this command is
    /// connected to) is left, and a reboot of its host may end this process. The interim summary
    /// and JSON go to stderr, so that stdout still has one summary or one JSON document.
    pub(super) fn on_own_turn(&mut self, own: &[u8]) {
        self.report.took = self.began.elapsed();
        self.clear_progress();
        match self.format {
            _ if self.report.results.counts.is_empty() => return,
            Format::Text => {
                self.print(|report, out| report.write_results(0, out));
                self.printed = self.report.results.names.len() - 1;
                self.say(&format!("Summary so far:\n{}", self.report.footer()));
            }
            Format::Json => {
                _ = buffered(stdio::stderr(), |out| {
                    json::write_document(&self.report, out)
                })
            }
            Format::JsonLines => (),
        }
        self.say(&format!(
            "Only {} remains, which is the asking agent. If this host reboots, the command ends without its result.",
            shown(own)
        ));
    }

    /// Prints the report, and returns the exit code.
    pub(super) fn finish(mut self) -> u8 {
        self.report.took = self.began.elapsed();
        let first = self.printed;
        match self.format {
            Format::Text => self.print(|report, out| {
                report.write_results(first, out)?;
                writeln!(out, "{}", report.footer())
            }),
            Format::Json => self.print(json::write_document),
            Format::JsonLines => self.print_line(&json::summary_line(&self.report)),
        }
        self.failure
            .unwrap_or_else(|| self.report.results.exit_code())
    }

    fn print_line(&mut self, line: &str) {
        self.print(|_, out| writeln!(out, "{line}"));
    }

    /// Writes to standard output, or to standard error once that has failed.
    fn print(&mut self, write: impl Fn(&RunReport<'_>, &mut dyn Write) -> io::Result<()>) {
        self.clear_progress();
        if self.failure.is_none() {
            self.stdout.has_written = false;
            let Err(error) = buffered(&mut self.stdout, |out| write(&self.report, out)) else {
                return;
            };
            let is_closed = error.kind() == ErrorKind::BrokenPipe;
            self.failure = Some(if is_closed { BROKEN_PIPE } else { NOT_WRITTEN });
            // A reader such as `head` or `less` has seen enough.
            if is_closed && self.stdout.has_written && self.format != Format::JsonLines {
                return;
            }
            self.say(&format!(
                "{}. The report follows here.",
                write_error(&error)
            ));
        }
        _ = buffered(stdio::stderr(), |out| write(&self.report, out));
    }

    /// Prints a line of `-verbose`.
    fn trace(&mut self, name: &[u8], news: &str) {
        if self.is_verbose {
            let seconds = self.began.elapsed().as_secs_f64();
            self.say(&format!(
                "[{seconds:.1}s] {}: {}",
                shown(name),
                shown(news.as_bytes())
            ));
        }
    }

    /// Prints a line to standard error.
    pub(super) fn say(&mut self, line: &str) {
        self.clear_progress();
        _ = stdio::stderr().write_all(format!("{line}\n").as_bytes());
    }

    pub(super) fn show_progress(&mut self) {
        if let Some(progress) = &mut self.progress
            && progress.updated.elapsed() >= PROGRESS_INTERVAL
        {
            progress.updated = stopwatch();
            progress.is_visible = true;
            // Wrapping is off meanwhile, because only the last row of a line can be rewritten.
            let line = format!("\r\x1b[?7l{}\x1b[K\x1b[?7h", self.report.results.progress());
            _ = stdio::stderr().write_all(line.as_bytes());
        }
    }

    fn clear_progress(&mut self) {
        if let Some(progress) = &mut self.progress
            && progress.is_visible
        {
            progress.is_visible = false;
            _ = write!(stdio::stderr(), "\r\x1b[K");
        }
    }
}
