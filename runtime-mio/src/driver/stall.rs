//! Reads the packets that have arrived during a stall before the timers fire that have expired in it.
//!
//! A process can be stopped at any point, by SIGSTOP or for lack of CPU time. Acks and responses then
//! wait in its sockets. The node lets them count, but only if it gets them before the next tick or command.
//!
//! # Invariants
//!
//! - After a stall, a turn knows the sockets that were ready at its time, even if its poll has
//!   reported none of them. SIGCONT ends a poll in that way.
//! - A command that reacts to an arrival waits for the end of the reading (`context.rs`).
//! - If a running agent was stalled in the middle of a turn, waiting datagrams precede the next
//!   command.

use std::io::{self, ErrorKind};
use std::mem;
use std::time::Duration;

use mio::Events;
use villein_core::Time;
use villein_core::internal::limits::STALL_MIN;

use crate::driver::Driver;
use crate::driver::parts::Parts;
use crate::driver::stage::Stage;
use crate::gossip::{Arrival, Network};
use crate::limits::{EVENTS_PER_TURN, INPUTS_PER_TURN};
use crate::os::tokens::Source;

/// The time after which reading a backlog stops. It is too short to count as a stall, so that a flood
/// cannot turn one stall into the next.
const CATCH_UP_TIME: Duration = Duration::from_millis(50);
/// The further polls of a turn after which it goes on, even if more sources are ready.
const EXTRA_POLLS: usize = 32;

impl<P: Parts> Driver<P> {
    /// Returns `true` if the node's deadline has passed by more than an ordinary wake-up is late.
    pub(super) fn was_stalled(&self, now: Time) -> bool {
        self.node
            .next_deadline()
            .is_some_and(|at| now.since(at) >= STALL_MIN)
    }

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
        for _ in 0..EXTRA_POLLS {
            if is_complete {
                break;
            }
            is_complete = self.poll_sources(events, Some(Duration::ZERO))?;
        }
        Ok(now)
    }

    /// Records the sources that one poll reports. Returns `false` if others may be ready too.
    fn poll_sources(&mut self, events: &mut Events, timeout: Option<Duration>) -> io::Result<bool> {
        match self.poll_once(events, timeout) {
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(false),
            result => Ok(result? < EVENTS_PER_TURN),
        }
    }

    /// Waits until sources are ready, and records them without any other work. Returns their
    /// number.
    pub(super) fn poll_once(
        &mut self,
        events: &mut Events,
        timeout: Option<Duration>,
    ) -> io::Result<usize> {
        self.poll.poll(events, timeout)?;
        for readiness in events.iter() {
            self.on_ready(readiness);
        }
        Ok(events.iter().count())
    }

    /// Passes in what has waited during a stall, and fires the due timers.
    pub(super) fn catch_up(&mut self, now: Time) {
        let mut buffer = mem::take(&mut self.buffer);
        self.is_reading = true;
        for next_arrival in [Network::next_datagram, Network::next_on_open_stream] {
            let mut count = 0;
            while let Some(arrival) = next_arrival(&mut self.network, &mut buffer) {
                self.parts.measure_arrival(&arrival, now);
                self.feed(now, arrival.stimulus(&buffer));
                count += 1;
                let has_read_enough = self.now().since(now) >= CATCH_UP_TIME;
                // A peer's request is no answer, and a burst of push/pulls would prolong the stall.
                let is_request = matches!(arrival, Arrival::Bytes(id, _) if !id.is_ours());
                if (count >= INPUTS_PER_TURN || is_request) && has_read_enough {
                    break;
                }
            }
        }
        self.buffer = buffer;
        self.end_reading(now);
    }

    /// Passes in the datagrams that must precede a command or report, and returns its time.
    pub(super) fn prepare_command(&mut self) -> Time {
        if self.is_performing || self.is_reading {
            return self.last_input_at;
        }
        let now = self.now();
        if matches!(self.stage, Stage::Running) && self.was_stalled(now) {
            // A poll would also consume the wake-ups of parts that this turn has already served.
            self.network.on_ready(Source::Udp.token(), true, false);
            self.catch_up(now);
        }
        now
    }
}
