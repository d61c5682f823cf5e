//! Keeps the payloads of runs from congesting this node's own link.
//!
//! A run opens a stream to each member for its payload. On a narrow uplink, more streams only lengthen
//! the queue, in which probes and polls wait too. The rate of the link is unknown, so payloads to distant
//! members start a few at a time, while pings look for a queue. On a wide link, their number soon doubles.
//!
//! Invariants:
//! - A stream stops counting once a ping has passed it without delay, so dead and frozen members hold up
//!   the others only briefly.
//! - Some payloads are always allowed, however long the queue is.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::time::Time;
use crate::state::round_trips::RoundTrips;

/// The payloads that are sent at once: at first, and while the uplink is congested.
const PAYLOADS_AT_FIRST: usize = 4;
const PAYLOADS_IF_CONGESTED: usize = 2;
/// Differences of distance do not explain a round trip that has grown by this much.
const LONG_QUEUE: Duration = Duration::from_secs(1);

/// What the streams of runs to distant members have shown about the uplink.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Uplink {
    /// The payloads that have ended since the uplink was last congested or idle.
    payloads_ended: usize,
    /// The shortest round trip with which a stream was opened since the uplink was last idle.
    idle_round_trip: Option<Duration>,
    /// When a ping last found no queue.
    clear_at: Time,
}

impl Uplink {
    /// Records the round trip to a member whose stream has just been opened.
    pub(super) fn on_opened(&mut self, round_trip: Duration) {
        let idle = self.idle_round_trip.get_or_insert(round_trip);
        *idle = round_trip.min(*idle);
    }

    pub(super) fn on_payload_ended(&mut self) {
        self.payloads_ended = self.payloads_ended.saturating_add(1);
    }

    /// Records that no transfer is left. The link may have changed by the time of the next run.
    pub(super) fn on_idle(&mut self) {
        self.payloads_ended = 0;
        self.idle_round_trip = None;
    }

    /// Takes the latest pings into account.
    pub(super) fn observe(&mut self, round_trips: &RoundTrips) {
        if self.is_congested(round_trips) {
            self.payloads_ended = 0;
        }
        if let Some(idle) = self.idle_round_trip
            && let Some(at) = round_trips.clear_at(idle)
        {
            self.clear_at = self.clear_at.max(at);
        }
    }

    /// Returns `true` if a ping that was sent at `time` or later has found no queue.
    pub(super) fn was_clear_since(&self, time: Time) -> bool {
        self.clear_at >= time
    }

    /// Returns how many payloads may be filling the link at once. `harmless` is the number of open
    /// payloads that a ping has passed without delay.
    pub(super) fn payloads_max(&self, round_trips: &RoundTrips, harmless: usize) -> usize {
        if self.is_congested(round_trips) {
            return PAYLOADS_IF_CONGESTED;
        }
        let proven = self.payloads_ended.saturating_add(harmless);
        PAYLOADS_AT_FIRST.saturating_add(proven)
    }

    /// Returns `true` if the link has a queue. If that lasts, the usual round trips include it, so this
    /// also compares with the round trip before the transfers.
    fn is_congested(&self, round_trips: &RoundTrips) -> bool {
        let has_grown = |idle: Duration| round_trips.recent() > idle + LONG_QUEUE;
        round_trips.is_congested() || self.idle_round_trip.is_some_and(has_grown)
    }
}
