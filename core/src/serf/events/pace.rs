//! The pace at which user events pass from the log to the driver.
//!
//! A repair can bring more events at once than a driver's queues hold. So only the first
//! [`limits::SEEN_TIMES`] events of a burst are delivered at once, and the rest in small groups. A
//! driver whose reader is behind pauses the delivery, and the events wait in the log.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::time::Time;

/// The time between two groups.
const STEP: Duration = Duration::from_millis(1);
/// The time that one event takes.
const COST: Duration =
    Duration::from_nanos(STEP.as_nanos() as u64 / limits::EVENTS_RELEASED_PER_STEP as u64);
/// How far the delivery may be ahead of the pace.
const BURST: Duration = COST.saturating_mul(limits::SEEN_TIMES as u32);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Pace {
    /// When the events so far would all have been delivered without any burst.
    busy_until: Time,
    paused_until: Time,
}

impl Pace {
    pub(super) const fn pause_until(&mut self, until: Time) {
        self.paused_until = until;
    }

    /// Returns when to try again, or `None` if an event may be delivered now.
    pub(super) fn delay(&self, now: Time) -> Option<Time> {
        if now < self.paused_until {
            Some(self.paused_until)
        } else if self.busy_until >= now + BURST {
            Some(now + STEP)
        } else {
            None
        }
    }

    pub(super) fn on_delivery(&mut self, now: Time) {
        self.busy_until = self.busy_until.max(now) + COST;
    }
}
