//! The end of an agent (cli.md 3.5).
//!
//! An agent leaves, runs its last handlers, sends its last events and shuts down. Each stage has its
//! own limit. After a signal, a [`StopLimit`] also bounds their sum, because the sender of the signal
//! will kill the process.
//!
//! The node decides what a leave and a stop wait for. The driver only *hurries* it, at a second signal or
//! when the time is up.

use std::io;
use std::time::Duration;

use mio::Events;
use villein_core::internal::go::duration::GoDuration;
use villein_core::{Command, Report, Time};

use crate::driver::Driver;
use crate::driver::context::Asker;
use crate::driver::options::Exit;
use crate::driver::parts::Parts;
use crate::driver::stage::{End, STOPPED, STOPS_WITHOUT_LEAVE, Stage};
use crate::limits::{
    CLIENT_GOODBYE_MAX, DISK_END_MAX, EVENTS_PER_TURN, HANDLERS_END_MAX, OUTPUT_END_MAX,
};

/// The part of a [`StopLimit`] that is reserved for the disk, the clients and the output.
const SHUTDOWN_RESERVED: Duration = Duration::from_millis(500);
/// The part of that which is reserved for the exit itself.
const EXIT_RESERVED: Duration = Duration::from_millis(100);

/// The time that a leave needs to announce itself after it stops waiting for user events, with the
/// slowest profile.
const ANNOUNCING: Duration = Duration::from_millis(2_250);

/// The deadlines of a stop by signal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StopLimit {
    /// When a leave stops waiting for user events. `None` once that has happened.
    hurry_at: Option<Time>,
    /// When the shutdown begins.
    stop_at: Time,
    /// When the shutdown stops waiting.
    exit_at: Time,
}

impl StopLimit {
    /// Divides `timeout`, in which the process must exit, among the stages.
    pub(super) fn new(now: Time, timeout: Duration, favours_handlers: bool) -> Self {
        let running = timeout.saturating_sub(SHUTDOWN_RESERVED);
        // The handlers run while the leave is being announced.
        let after_hurry = if favours_handlers {
            HANDLERS_END_MAX
        } else {
            ANNOUNCING
        };
        Self {
            hurry_at: Some(now + running.saturating_sub(after_hurry)),
            stop_at: now + running,
            exit_at: now + timeout.saturating_sub(EXIT_RESERVED),
        }
    }

    /// Returns the next deadline that needs a turn of the loop.
    pub(super) fn deadline(self, now: Time) -> Option<Time> {
        match self.hurry_at {
            Some(at) => Some(at),
            None if now < self.stop_at => Some(self.stop_at),
            None => None,
        }
    }
}

/// How far the node has got with its stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeStop {
    NotAsked,
    Asked,
    Done,
}

impl<P: Parts> Driver<P> {
    /// Stops the agent if a leave takes too long, or if its last event handlers have ended or take
    /// too long.
    pub(crate) fn poll_leave(&mut self, now: Time) {
        let hurry_at = self.stop_limit.as_mut().map(|it| &mut it.hurry_at);
        let must_hurry = hurry_at.is_some_and(|it| it.take_if(|at| *at <= now).is_some());
        // Without a leave, the events have all the time until the shutdown.
        if must_hurry && !matches!(self.stage, Stage::Stopping(_)) {
            self.report(Report::Hurry);
        }
        let is_late = self.stop_limit.is_some_and(|it| it.stop_at <= now);
        if let Stage::Leaving(deadline) = &mut self.stage
            && (is_late || deadline.poll(&self.node, now))
        {
            self.call(now, |_, context| context.finish(End::ABRUPT));
        }
        if let Stage::Finishing { until, end } = self.stage
            && (until <= now || is_late || !self.parts.is_busy())
        {
            self.stage = Stage::Stopping(end);
        }
    }

    /// Lets the node stop. Returns `true` once it has.
    pub(super) fn stop_node(&mut self) -> bool {
        if self.node_stop == NodeStop::NotAsked {
            self.node_stop = NodeStop::Asked;
            self.command(Asker::Nobody, Command::Stop);
        }
        let is_late = self.stop_limit.is_some_and(|it| it.stop_at <= self.now());
        if self.node_stop == NodeStop::Asked && (is_late || self.commands.is_hurried) {
            self.report(Report::Hurry);
        }
        self.node_stop == NodeStop::Done
    }

    /// Returns how long a step of the shutdown may wait. It leaves `reserved` for the following ones.
    fn allowed_wait(&self, longest: Duration, reserved: Duration) -> Duration {
        let exit_at = self.stop_limit.map_or(Time::MAX, |it| it.exit_at);
        longest.min(exit_at.since(self.now()).saturating_sub(reserved))
    }

    /// Finishes writing to disk, sends clients their remaining data and closes everything.
    #[expect(clippy::disallowed_methods, reason = "runs only at the end")]
    pub fn shut_down(mut self, end: End) -> Exit {
        self.logger
            .info(format_args!("agent: requesting serf shutdown"));
        if !end.skips_warning {
            self.logger.warn(format_args!("{STOPS_WITHOUT_LEAVE}"));
        }
        self.call(self.last_input_at, |parts, context| {
            parts.log_undone(context)
        });
        // Wait for pending writes, so that the shutdown does not cut them short.
        let disk_wait = self.allowed_wait(DISK_END_MAX, SHUTDOWN_RESERVED / 5);
        let disk_until = self.now() + disk_wait;
        let unwritten = self.files.finish(|| disk_until.since(self.clock.now()));
        if unwritten > 0 {
            self.logger.error(format_args!(
                    "agent: {unwritten} records were not written at shutdown: the disk did not answer within {}",
                    GoDuration(disk_wait)
                )
            );
        }
        #[cfg(feature = "record")]
        if let Some(recorder) = &mut self.recorder
            && !recorder.finish(disk_until.since(self.clock.now()))
        {
            self.logger.error(format_args!(
                "agent: the end of the recording was not written at shutdown"
            ));
        }
        self.logger.release(true);
        self.logger.info(format_args!("{STOPPED}"));
        self.close_clients();
        let output_until = self.now() + self.allowed_wait(OUTPUT_END_MAX, Duration::ZERO);
        self.logger.finish(|| output_until.since(self.clock.now()));
        self.parts.finish(output_until.since(self.clock.now()));
        if self.logger.is_broken() {
            Exit::BrokenPipe
        } else {
            end.exit
        }
    }

    /// Sends clients their remaining data before the agent stops, for at most
    /// [`CLIENT_GOODBYE_MAX`].
    pub fn close_clients(&mut self) {
        let until = self.now() + self.allowed_wait(CLIENT_GOODBYE_MAX, SHUTDOWN_RESERVED / 10);
        loop {
            let now = self.now();
            let has_more = self.call(now, |parts, context| parts.flush(context));
            if !has_more || now >= until {
                return;
            }
            // A signal interrupts the wait, also that of a child process that ends.
            let waited = self.wait_for_sources(until.since(now));
            if waited.is_err_and(|error| error.kind() != io::ErrorKind::Interrupted) {
                return;
            }
        }
    }

    /// Waits until sources are ready, and records them without any other work. Returns their number.
    pub fn wait_for_sources(&mut self, timeout: Duration) -> io::Result<usize> {
        self.poll_once(&mut Events::with_capacity(EVENTS_PER_TURN), Some(timeout))
    }
}
