//! Lets the packets that have arrived during a stall precede the timers that have expired in it.
//!
//! A process can be stopped at any point, by SIGSTOP or for lack of CPU time. Acks and responses then
//! wait in its sockets. Any input with the current time fires all due timers, and the stall would
//! look like silent peers (ARCHITECTURE.md: the contract, 2).
//!
//! # Invariants
//!
//! - After a stall, a turn knows the sockets that were ready at its time, even if its poll has
//!   reported none of them. SIGCONT ends a poll in that way.
//! - A command that reacts to an output has the time of that output, so it fires no timer between two
//!   waiting packets.
//! - If a running agent was stalled in the middle of a turn, waiting datagrams precede the next
//!   command.

use std::io::{self, ErrorKind};
use std::time::Duration;

use mio::Events;
use villein_core::Time;

use crate::driver::Driver;
use crate::driver::parts::Parts;
use crate::driver::stage::Stage;
use crate::limits::{EVENTS_PER_TURN, POLLS_AFTER_STALL_MAX};
use crate::os::tokens::Source;

/// The delay of a timer that counts as a stall. An ordinary wake-up is less late, and should cost no
/// further system call.
const STALL_MIN: Duration = Duration::from_millis(20);

impl<P: Parts> Driver<P> {
    /// Sleeps until a source is ready or `timeout` has passed, and records the ready sources. Returns
    /// the time of the turn that follows.
    pub(super) fn sleep(
        &mut self,
        events: &mut Events,
        timeout: Option<Duration>,
    ) -> io::Result<Time> {
        let mut is_complete = self.poll_sources(events, timeout)?;
        let now = self.now();
        // The stall may have begun between the poll and the reading of the clock.
        is_complete &= !self.was_stalled(now);
        for _ in 0..POLLS_AFTER_STALL_MAX {
            if is_complete {
                break;
            }
            is_complete = self.poll_sources(events, Some(Duration::ZERO))?;
        }
        Ok(now)
    }

    /// Records the sources that one poll reports. Returns `false` if others may be ready too.
    fn poll_sources(&mut self, events: &mut Events, timeout: Option<Duration>) -> io::Result<bool> {
        match self.poll.poll(events, timeout) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(false),
            result => result?,
        }
        for readiness in events.iter() {
            self.on_ready(readiness);
        }
        Ok(events.iter().count() < EVENTS_PER_TURN)
    }

    /// Passes in the datagrams that must precede a command or request, and returns its time.
    pub(super) fn prepare_command(&mut self) -> Time {
        if self.is_performing {
            return self.last_input_at;
        }
        let now = self.now();
        if matches!(self.stage, Stage::Running) && self.was_stalled(now) {
            // A poll would also consume the wake-ups of parts that this turn has already served.
            self.network.on_ready(Source::Udp.token(), true, false);
            self.take_network(now);
        }
        now
    }

    pub(super) fn was_stalled(&self, now: Time) -> bool {
        self.core_deadline()
            .is_some_and(|deadline| now.since(deadline) >= STALL_MIN)
    }
}
