//! Keeps the payloads of runs from congesting this node's own link.
//!
//! A run opens a stream to each member for its payload. On a narrow uplink, more streams only lengthen
//! the queue, in which probes and polls wait too. The rate of the link is unknown, so payloads to distant
//! members start a few at a time, while pings look for a queue. On a wide link, their number soon doubles.
//!
//! Invariants:
//! - Only the acks of members with an open or waiting stream count. Other members may be on this side of
//!   the narrow link.
//! - Only a delayed ack shows a queue. Silence does not, because the members may be gone.
//! - A stream stops counting once a ping has passed it without delay, so dead and frozen members hold up
//!   the others only briefly.
//! - One payload is always allowed, however long the queue is.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::time::Time;
use crate::base::types::Slot;
use crate::state::round_trips::Sample;

/// The payloads that are sent at once: at first, and while the uplink is congested. The first ones cannot be
/// called back, and four of them queue up for so long at 128 kbit/s that this node is declared failed.
const PAYLOADS_AT_FIRST: usize = 2;
const PAYLOADS_IF_CONGESTED: usize = 1;
/// A queue of this length makes probes fail, and shows that the link is narrow.
const LONG_QUEUE: Duration = Duration::from_secs(1);
/// On a narrow link, this many payloads must end for each further stream.
const PAYLOADS_PER_STREAM_IF_NARROW: usize = 4;

/// What the streams of runs to distant members have shown about the uplink.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Uplink {
    /// The payloads that have ended since the uplink was last congested or idle.
    payloads_ended: usize,
    /// When a ping last found no queue.
    clear_at: Time,
    /// When the last delayed ack arrived.
    delayed_at: Option<Time>,
    delayed: Delayed,
    /// Set if congestion has reached [`LONG_QUEUE`] since the uplink was last idle.
    is_narrow: bool,
    /// The last sample that [`Self::take_if_new`] has returned.
    seen: Option<Sample>,
}

/// Whose acks have been delayed since the last timely one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Delayed {
    #[default]
    Nobody,
    /// This member may be slow itself.
    One(Slot),
    /// The link is congested.
    Several,
}

impl Uplink {
    pub(super) fn on_payload_ended(&mut self) {
        if self.delayed != Delayed::Several {
            self.payloads_ended = self.payloads_ended.saturating_add(1);
        }
    }

    /// Records that no transfer is left. The link may have changed by the time of the next run.
    pub(super) fn on_idle(&mut self) {
        self.payloads_ended = 0;
        self.delayed = Delayed::Nobody;
        self.is_narrow = false;
    }

    /// Returns each sample only once.
    pub(super) fn take_if_new(&mut self, sample: Sample) -> Option<Sample> {
        (self.seen.replace(sample) != Some(sample)).then_some(sample)
    }

    /// Records the round trip to a member that has an open or waiting stream. `idle` is its round trip
    /// before the first stream to it.
    pub(super) fn on_sample(&mut self, sample: Sample, idle: Duration) {
        // If a queue lasts, the usual round trips include it. So also compare with the time before the streams.
        let is_long = sample.round_trip > idle + LONG_QUEUE;
        if !is_long && !sample.is_delayed(idle) {
            self.clear_at = self.clear_at.max(sample.sent_at);
            self.delayed = Delayed::Nobody;
            return;
        }
        self.delayed_at = Some(sample.sent_at + sample.round_trip);
        if self.delayed == Delayed::Nobody || self.delayed == Delayed::One(sample.member) {
            self.delayed = Delayed::One(sample.member);
            return;
        }
        self.delayed = Delayed::Several;
        self.payloads_ended = 0;
        self.is_narrow |= is_long;
    }

    pub(super) const fn delayed_at(&self) -> Option<Time> {
        self.delayed_at
    }

    /// Returns `true` if a ping that was sent at `time` or later has found no queue.
    pub(super) fn was_clear_since(&self, time: Time) -> bool {
        self.clear_at >= time
    }

    /// Returns how many payloads may be filling the link at once. `harmless` is the number of open
    /// payloads that a ping has passed without delay.
    pub(super) fn payloads_max(&self, harmless: usize) -> usize {
        if self.delayed == Delayed::Several {
            return PAYLOADS_IF_CONGESTED;
        }
        let proven = if self.is_narrow {
            PAYLOADS_IF_CONGESTED
                .saturating_add(self.payloads_ended / PAYLOADS_PER_STREAM_IF_NARROW)
        } else {
            PAYLOADS_AT_FIRST.saturating_add(self.payloads_ended)
        };
        proven.saturating_add(harmless)
    }
}
