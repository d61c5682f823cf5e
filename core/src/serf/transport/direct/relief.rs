//! Decides how long events are left to gossip after they seem to have congested this node's uplink.
//!
//! A real queue drains within seconds, and direct sends would then fill it again. But a spike of
//! latency looks the same at first, and gossip delivers events later and out of order. So if the
//! link has already carried the events for a while, the first *relief* is short, and a long one
//! follows only if the congestion returns.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::time::Time;
use crate::state::round_trips::Congestion;

/// The lengths of a relief in probe intervals, counted from the last sign of congestion.
const SHORT_INTERVALS: u32 = 2;
const LONG_INTERVALS: u32 = 30;
/// A link that is much too narrow for a load shows that within this time.
const OVERLOAD_SHOWS_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Relief {
    /// The end of the current or last relief.
    until: Option<Time>,
    is_long: bool,
}

impl Relief {
    /// Takes in the last sign of congestion, and returns `true` if events are left to gossip now.
    pub(super) fn update(
        &mut self,
        now: Time,
        congestion: Option<Congestion>,
        probe_interval: Duration,
    ) -> bool {
        let Some(Congestion { at, loaded_for }) = congestion else {
            return false;
        };
        let short = probe_interval.saturating_mul(SHORT_INTERVALS);
        let long = probe_interval.saturating_mul(LONG_INTERVALS);
        if self.until.is_none_or(|until| until <= at) {
            let has_returned = self.until.is_some_and(|until| at.since(until) < long);
            self.is_long = has_returned || loaded_for < OVERLOAD_SHOWS_WITHIN;
        }
        let until = at + if self.is_long { long } else { short };
        self.until = Some(until);
        now < until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether events are left to gossip at each time, given the last congestion before it.
    /// The load has begun at 0. All times are in seconds.
    fn reliefs<const N: usize>(times: [(u64, u64); N]) -> [bool; N] {
        let mut relief = Relief::default();
        let time = |seconds| Time::ZERO + Duration::from_secs(seconds);
        times.map(|(now, at)| {
            let congestion = Congestion {
                at: time(at),
                loaded_for: Duration::from_secs(at),
            };
            relief.update(time(now), Some(congestion), Duration::from_secs(1))
        })
    }

    #[test]
    fn a_new_load_that_congests_the_link_gets_a_long_relief() {
        assert_eq!(reliefs([(4, 4), (33, 4), (34, 4)]), [true, true, false]);
    }

    #[test]
    fn a_load_that_the_link_has_carried_gets_a_short_relief() {
        assert_eq!(reliefs([(11, 10), (12, 11), (13, 11)]), [true, true, false]);
    }

    #[test]
    fn a_congestion_that_returns_soon_gets_a_long_relief() {
        assert_eq!(reliefs([(10, 10), (20, 20), (49, 20)]), [true; 3]);
        assert_eq!(reliefs([(10, 10), (42, 42), (44, 42)]), [true, true, false]);
    }
}
