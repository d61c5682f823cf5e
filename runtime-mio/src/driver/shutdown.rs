//! The end of an agent (cli.md 3.6).

use mio::Events;
use villein_core::command::Command;
use villein_core::go_text::GoDuration;
use villein_core::{Request, Time};

use crate::driver::context::{Asker, LEAVE_MAX};
use crate::driver::options::Exit;
use crate::driver::parts::Parts as _;
use crate::driver::{Driver, End, Stage};
use crate::limits::{
    CLIENT_GOODBYE_MAX, DISK_END_MAX, EVENTS_END_MAX, EVENTS_PER_TURN, OUTPUT_END_MAX,
};

impl Driver {
    /// Stops the agent if a leave takes too long, or if its last event handlers have ended or take
    /// too long.
    pub(crate) fn poll_leave(&mut self, now: Time) {
        if let Stage::Leaving(until) = &mut self.stage {
            // The core limits the time for sending the events that it has accepted.
            if self.node.is_sending_events() {
                *until = now + LEAVE_MAX;
            } else if *until <= now {
                self.call(now, |_, context| context.finish(End::ABRUPT));
            }
        }
        if let Stage::Finishing { until, end } = self.stage
            && (until <= now || !self.parts.is_busy())
        {
            self.stage = Stage::Stopping(end);
        }
    }

    /// Returns `true` while a stop has to wait for the user events that the agent has accepted.
    pub(crate) fn drains_events(&mut self) -> bool {
        if self.drain_until.is_none() && self.node.is_sending_events() {
            self.drain_until = Some(self.now() + EVENTS_END_MAX);
            self.look_at = Time::ZERO;
            self.request(Asker::Nobody, Request::DrainEvents);
        }
        self.node.is_sending_events() && Some(self.now()) < self.drain_until
    }

    /// Finishes writing to disk, sends clients their remaining data and closes everything.
    #[expect(clippy::disallowed_methods, reason = "runs only at the end")]
    pub(crate) fn shut_down(mut self, End { warned, exit }: End) -> Exit {
        self.journal
            .info(format_args!("agent: requesting serf shutdown"));
        if !warned {
            self.journal
                .warn(format_args!("serf: Shutdown without a Leave"));
            // The agent may be restarting. Members that know that wait longer before they report
            // it.
            self.command(Asker::Nobody, Command::Stop);
        }
        self.call(self.last, |parts, context| parts.log_undone(context));
        // Wait for pending writes, so that the shutdown does not cut them short.
        let disk_until = self.now() + DISK_END_MAX;
        let unwritten = self.files.finish(|| disk_until.since(self.clock.now()));
        if unwritten > 0 {
            self.journal.error(format_args!(
                    "agent: {unwritten} records were not written at shutdown: the disk did not answer within {}",
                    GoDuration(DISK_END_MAX)
                )
            );
        }
        #[cfg(feature = "record")]
        if let Some(recorder) = &mut self.recorder
            && !recorder.finish(disk_until.since(self.clock.now()))
        {
            self.journal.error(format_args!(
                "agent: the end of the recording was not written at shutdown"
            ));
        }
        self.journal.release(true);
        self.journal.info(format_args!("agent: shutdown complete"));
        self.close_clients();
        let output_until = self.now() + OUTPUT_END_MAX;
        self.journal.finish(|| output_until.since(self.clock.now()));
        self.parts.finish(output_until.since(self.clock.now()));
        if self.journal.is_broken() {
            Exit::BrokenPipe
        } else {
            exit
        }
    }

    /// Sends clients their remaining data before the agent stops, for at most
    /// [`CLIENT_GOODBYE_MAX`].
    pub(crate) fn close_clients(&mut self) {
        let mut events = Events::with_capacity(EVENTS_PER_TURN);
        let until = self.now() + CLIENT_GOODBYE_MAX;
        loop {
            let now = self.now();
            if !self.call(now, |parts, context| parts.flush(context))
                || now >= until
                || self.poll.poll(&mut events, Some(until.since(now))).is_err()
            {
                return;
            }
            for readiness in &events {
                self.on_ready(readiness);
            }
        }
    }
}
