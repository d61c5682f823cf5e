//! The congestion window of a stream that crosses an uplink.
//!
//! TCP fills a queue until a segment is dropped, and then slows down. This model does that in *rounds*:
//! a round sends up to a window of segments at once, and ends when its first segment is acknowledged.
//! After a full round the window doubles, or grows by one segment once there has been a drop. A drop
//! halves it, and ends the sending until the next round.

use std::time::Duration;

use villein_core::Time;

/// The segments in the first round, as in Linux.
const INITIAL: u32 = 10;

/// The window of one end of a connection.
pub(super) struct Window {
    size: u32,
    /// The segments of the current round.
    sent: u32,
    round_end: Time,
    round_trip: Duration,
    /// Set from a drop until the end of its round.
    is_paused: bool,
    has_dropped: bool,
    /// The retransmission timeouts since a segment last got through.
    timeouts: usize,
}

/// All retransmissions of a segment were dropped.
pub(super) struct TimedOut;

impl Window {
    pub(super) const NEW: Self = Self {
        size: INITIAL,
        sent: 0,
        round_end: Time::ZERO,
        round_trip: Duration::ZERO,
        is_paused: false,
        has_dropped: false,
        timeouts: 0,
    };

    /// Returns when the next segment may be sent, or `None` if it may be sent now.
    pub(super) fn closed_until(&mut self, now: Time) -> Option<Time> {
        if now >= self.round_end {
            if self.sent >= self.size && !self.is_paused {
                let growth = if self.has_dropped { 1 } else { self.size };
                self.size = self.size.saturating_add(growth);
            }
            (self.sent, self.is_paused) = (0, false);
        }
        (self.is_paused || self.sent >= self.size).then_some(self.round_end)
    }

    /// Records a segment that is acknowledged after `round_trip`.
    pub(super) fn on_sent(&mut self, now: Time, round_trip: Duration) {
        if self.sent == 0 {
            (self.round_end, self.round_trip) = (now + round_trip, round_trip);
        }
        self.sent += 1;
        self.timeouts = 0;
    }

    /// Records a dropped segment. `timeouts` has the times between its retransmissions, in milliseconds.
    pub(super) fn on_drop(&mut self, now: Time, timeouts: &[u64]) -> Result<(), TimedOut> {
        self.size = (self.size / 2).max(1);
        (self.is_paused, self.has_dropped) = (true, true);
        // Without an acknowledgement to wait for, only a timeout can start the next round.
        if self.sent == 0 {
            let timeout = *timeouts.get(self.timeouts).ok_or(TimedOut)?;
            self.round_end = now + self.round_trip + Duration::from_millis(timeout);
            self.timeouts += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends the round that begins at this second, into a queue with room for `room` segments.
    fn round(window: &mut Window, second: u64, room: u32) -> u32 {
        let now = Time::from_millis(second * 1_000);
        let mut sent = 0;
        while window.closed_until(now).is_none() {
            if sent < room {
                window.on_sent(now, Duration::from_secs(1));
                sent += 1;
            } else {
                assert!(window.on_drop(now, &[200]).is_ok());
            }
        }
        sent
    }

    #[test]
    fn the_window_doubles_until_a_drop_and_then_grows_slowly() {
        let mut window = Window::NEW;
        let sent = [0, 1, 2, 3, 4].map(|second| round(&mut window, second, 30));
        assert_eq!(sent, [10, 20, 30, 20, 21]);
    }

    #[test]
    fn a_queue_that_stays_full_ends_the_stream() {
        let mut window = Window::NEW;
        assert!(window.on_drop(Time::ZERO, &[200]).is_ok());
        let again = Time::from_millis(200);
        assert_eq!(window.closed_until(Time::ZERO), Some(again));
        assert_eq!(window.closed_until(again), None);
        assert!(window.on_drop(again, &[200]).is_err());
    }
}
