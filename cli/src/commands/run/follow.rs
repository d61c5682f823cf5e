//! Follows a run until it is over, a signal arrives or the agent is lost. Each ends with a report.
//!
//! TCP takes minutes to notice a cut connection, and never notices a frozen process. So the command
//! sends heartbeats: the agent starts no member while they are missing, and the command warns while
//! their replies are.
//!
//! The first Ctrl-C asks the agent to start no more members, and the command goes on. Any other
//! signal ends it after [`STOP_WAIT`]. Members without a result are then reported as `unknown`.
//!
//! The *asking agent* is the one that this command is connected to, and that coordinates the run.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use villein_core::Name;
use villein_core::internal::go::duration::GoDuration;
use villein_core::run::{RunResult, RunStatus};
use villein_daemon::rpc_protocol::{Request, RunRecord};
use villein_daemon::sys;
use villein_daemon::sys::Signal;

use super::own_restart::{News, OwnRestart, Stop};
use super::printer::Printer;
use super::report::RunReport;
use crate::client::stopwatch;
use crate::rpc::Client;

/// Interval at which the command looks for signals and updates its progress.
const TICK: Duration = Duration::from_millis(50);
/// The agent pauses the run if it gets no heartbeat for this long. A needless pause does no harm.
pub(super) const HEARTBEAT_LIMIT: Duration = Duration::from_secs(1);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// A request without effect that every agent answers.
const HEARTBEAT: Request = Request::Stop { seq: 0 };
/// Maximum heartbeats without a reply, so that writing to a frozen agent never blocks.
const UNANSWERED_MAX: usize = 16;
/// The silence of the agent after which the command warns.
const WARN_AFTER: Duration = Duration::from_secs(15);
/// Time for the agent to report the skipped members when the command has to end.
const STOP_WAIT: Duration = Duration::from_millis(500);
/// Time to print the report after a signal. Then the process exits anyway, in case both stdout and
/// stderr are blocked.
const EXIT_WAIT: Duration = Duration::from_secs(30);

/// Handles the signals that would end the process without a report. All but the first Ctrl-C set
/// `must_exit`.
#[expect(
    clippy::disallowed_methods,
    reason = "the thread for signals is a watchdog"
)]
pub(super) fn listen(must_exit: Arc<AtomicBool>) -> Result<Receiver<Signal>, String> {
    let mut wanted = vec![Signal::Interrupt, Signal::Terminate];
    // Under `nohup`, the run must outlive its terminal.
    if !sys::ignores_hangup() {
        wanted.push(Signal::Hangup);
    }
    let (sender, signals) = sync_channel(4);
    let interrupted = AtomicBool::new(false);
    let installed = sys::on_signal(&wanted, move |signal| {
        _ = sender.try_send(signal);
        if signal != Signal::Interrupt || interrupted.swap(true, Ordering::Relaxed) {
            must_exit.store(true, Ordering::Relaxed);
            std::thread::sleep(EXIT_WAIT);
            std::process::exit(exit_code(signal).into());
        }
    });
    installed.map_err(|error| format!("Error handling interrupts: {error}"))?;
    Ok(signals)
}

/// Returns the exit code that a shell shows after this signal.
const fn exit_code(signal: Signal) -> u8 {
    match signal {
        Signal::Hangup => 129,
        Signal::Terminate => 143,
        Signal::Interrupt | Signal::Measurements => 130,
    }
}

/// Why results may be missing.
#[derive(Clone, Copy)]
enum Loss {
    Connection,
    SilentAgent,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Connection => "the connection to the asking agent was lost",
            Self::SilentAgent => "the asking agent stopped answering",
        })
    }
}

/// A run in progress, as this command sees it.
pub(super) struct Follower<'a> {
    printer: Printer<'a>,
    signals: Receiver<Signal>,
    /// The last signal.
    signal: Option<Signal>,
    /// When a signal has asked the command to end.
    ending: Option<Instant>,
    /// The name of the asking agent, once all other members are done and its own turn has come.
    own: Option<Vec<u8>>,
    stop: Stop,
    /// The results whose output has yet to arrive.
    fetching: BTreeMap<Name, RunResult>,
    /// For how long the agent has sent nothing.
    silence: Duration,
}

impl<'a> Follower<'a> {
    pub(super) const fn new(printer: Printer<'a>, signals: Receiver<Signal>) -> Self {
        Self {
            printer,
            signals,
            signal: None,
            ending: None,
            own: None,
            stop: Stop::Unannounced,
            fetching: BTreeMap::new(),
            silence: Duration::ZERO,
        }
    }

    /// Follows the run with this number. Returns the exit code.
    pub(super) fn follow(mut self, client: Client, seq: u64, restart: OwnRestart) -> u8 {
        let loss = self.collect(client, seq);
        if let Some(own) = self.own.take()
            && self.printer.report.results.is_running(&own)
        {
            self.await_own_restart(&own, restart);
        }
        for (name, mut result) in self.fetching {
            result.lose_output("the run was interrupted");
            self.printer.on_result(name.as_bytes(), result);
        }
        for name in self.printer.report.results.names.clone() {
            let results = &self.printer.report.results;
            let reason = match (self.ending.is_some(), results.is_running(&name)) {
                _ if results.handlers(&name).is_some() => {
                    "the handler has ended, but the restart was not confirmed"
                }
                (true, true) => "still running",
                (true, false) => "the asking agent did not report it",
                (false, true) => &format!("it started, and then {loss}"),
                (false, false) => &loss.to_string(),
            };
            self.printer.conclude(&name, RunStatus::Unknown, reason);
        }
        let code = self.printer.finish();
        // A signal may have arrived during the report.
        let signal = self.signals.try_iter().last().or(self.signal);
        signal.map_or(code, exit_code)
    }

    /// Reads records until the run is over, a signal ends the command or the agent is lost. Then
    /// closes the connection, which also stops the run. Returns why results may be missing.
    fn collect(&mut self, mut client: Client, seq: u64) -> Loss {
        let mut last_heartbeat = stopwatch();
        loop {
            if self.take_signal() {
                client.post(&Request::StopRun { seq });
                // The reply to this heartbeat comes after the results of the skipped members, so it
                // shows that they have all arrived.
                client.post(&HEARTBEAT);
                self.confirm_interrupt();
            } else if last_heartbeat.elapsed() >= HEARTBEAT_INTERVAL
                && client.unanswered() < UNANSWERED_MAX
            {
                last_heartbeat = stopwatch();
                client.post(&HEARTBEAT);
            }
            if self
                .ending
                .is_some_and(|at| client.unanswered() == 0 || at.elapsed() >= STOP_WAIT)
            {
                break;
            }
            let before = stopwatch();
            match client.next_run_record(seq, TICK) {
                Ok(Some(RunRecord::Done)) | Err(_) => break,
                Ok(Some(record)) => self.on_record(record),
                Ok(None) => self.printer.on_idle(),
            }
            if client.take_heard() {
                self.on_heard();
            } else if self.gives_up_after(before.elapsed()) {
                return Loss::SilentAgent;
            }
            self.printer.show_progress();
        }
        Loss::Connection
    }

    fn on_record(&mut self, record: RunRecord) {
        let printer = &mut self.printer;
        match record {
            RunRecord::Started(name) => printer.on_start(name.as_bytes()),
            RunRecord::Restarting(name, result) => printer.on_restarting(name.as_bytes(), result),
            RunRecord::Deferred(name) => printer.on_deferred(name.as_bytes()),
            RunRecord::Deselected(name) => printer.report.results.deselect(name.as_bytes()),
            RunRecord::Latecomer(name) => {
                printer.report.results.joined.push(name.as_bytes().to_vec())
            }
            RunRecord::Interrupted(name) => printer.on_interrupted(name.as_bytes()),
            RunRecord::AskerStops if self.stop == Stop::Unannounced => {
                let own = self.own.as_ref();
                self.stop = match own.and_then(|own| printer.report.results.handlers(own)) {
                    Some(_) => Stop::AfterHandlers,
                    None => Stop::DuringHandlers,
                };
            }
            RunRecord::Fetching(name, result) => _ = self.fetching.insert(name, result),
            RunRecord::Result(name, result) => {
                self.fetching.remove(&name);
                printer.on_result(name.as_bytes(), result);
            }
            RunRecord::AskerIsNext => {
                // The asking member always goes last.
                self.own = printer.report.results.names.last().cloned();
                if let Some(own) = &self.own {
                    printer.on_own_turn(own);
                }
            }
            RunRecord::AskerStops | RunRecord::Done => (),
        }
    }

    /// Returns `true` if a signal has arrived.
    fn take_signal(&mut self) -> bool {
        let Ok(signal) = self.signals.try_recv() else {
            return false;
        };
        let is_first = self.signal.is_none();
        self.signal = Some(signal);
        if !is_first || signal != Signal::Interrupt {
            self.ending.get_or_insert_with(stopwatch);
        }
        true
    }

    /// Tells the operator what a first Ctrl-C has done. The stop must have been sent to the agent.
    fn confirm_interrupt(&mut self) {
        if self.ending.is_none() {
            self.printer.say("Starting no more members. Press Ctrl-C again to stop waiting for the running ones.");
        }
    }

    fn on_heard(&mut self) {
        if std::mem::take(&mut self.silence) >= WARN_AFTER {
            self.printer.say("The asking agent answers again.");
        }
    }

    /// Adds to the agent's silence. Returns `true` if that has lasted too long.
    fn gives_up_after(&mut self, waited: Duration) -> bool {
        let before = self.silence;
        let limit = self.printer.report.run.timeout.max(WARN_AFTER);
        // Count at most two ticks. A longer wait means that this process was suspended or blocked,
        // which says nothing about the agent.
        self.silence += waited.min(2 * TICK);
        if before < WARN_AFTER && self.silence >= WARN_AFTER {
            self.printer.say(&format!(
                "Warning: no answer from the asking agent for {}. Giving up after {}.",
                GoDuration(WARN_AFTER),
                GoDuration(limit)
            ));
        }
        self.silence >= limit
    }

    /// Waits for the result of the asking member, whose agent has gone, or for a signal.
    fn await_own_restart(&mut self, own: &[u8], mut restart: OwnRestart) {
        let RunReport { results, run, .. } = &self.printer.report;
        restart.alive.retain(|name| !results.is_unreachable(name));
        let remaining = run.timeout.saturating_sub(results.running_for(own));
        restart.begin(results.handlers(own).cloned(), remaining, self.stop);
        // Connecting can block, and a signal must not wait for that.
        let (sender, news) = sync_channel(1);
        std::thread::spawn(move || {
            let result = restart.watch(|| _ = sender.send(News::Interrupted));
            sender.send(News::Result(result))
        });
        while self.ending.is_none() {
            match news.recv_timeout(TICK) {
                Ok(News::Result(result)) => return self.printer.on_result(own, result),
                Ok(News::Interrupted) => self.printer.on_interrupted(own),
                Err(_) => (),
            }
            if self.take_signal() {
                self.confirm_interrupt();
            }
            self.printer.show_progress();
        }
    }
}
