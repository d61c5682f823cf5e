//! Spreads datagrams over time, so that neither they nor their answers arrive all at once and delay
//! probes.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::time::Time;

/// Time between two groups of [`limits::DIRECT_PER_STEP`] datagrams.
pub(super) const STEP: Duration = Duration::from_millis(1);

/// A budget of datagrams that is renewed every [`STEP`]. Unused budget does not carry over.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::serf) struct Pace {
    /// The end of the current step.
    pub(super) until: Time,
    left: usize,
}

impl Pace {
    /// Returns a pace whose first step has room for this many datagrams.
    pub(super) fn with_burst(now: Time, left: usize) -> Self {
        let until = now + STEP;
        Self { until, left }
    }

    pub(super) fn has_room(&mut self, now: Time) -> bool {
        self.take(now, 0)
    }

    /// Takes `count` datagrams from the budget. Returns `false` if the budget was already used up.
    /// If any of it is left, the call succeeds, even if `count` is larger than the rest.
    pub(in crate::serf) fn take(&mut self, now: Time, count: usize) -> bool {
        if now >= self.until {
            self.until = now + STEP;
            self.left = limits::DIRECT_PER_STEP;
        }
        let before = self.left;
        self.left = before.saturating_sub(count);
        before > 0
    }

    /// Returns when to do work that is scheduled for `at`. If that time has already come, the work
    /// was left over when the budget ran out, so it waits for the next step.
    pub(in crate::serf) fn delay(&self, now: Time, at: Time) -> Time {
        if at > now {
            at
        } else if self.until > now {
            self.until
        } else {
            now + STEP
        }
    }
}
