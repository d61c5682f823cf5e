//! The clocks of the hosts. Each has its own origin and may drift, so that a node that compared its
//! time with another's would be found out.

use std::time::Duration;

use villein_core::Time;

/// A host's clock with its own origin and rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// Its reading at true time zero.
    pub(super) origin: Time,
    pub(super) drift_ppm: i32,
}

impl Clock {
    /// Returns the clock's reading at true time `now`.
    pub(crate) fn local(self, now: Time) -> Time {
        if self.drift_ppm == 0 {
            return Time::from_nanos(self.origin.as_nanos().saturating_add(now.as_nanos()));
        }
        let passed = i128::from(now.as_nanos());
        let drift = passed * i128::from(self.drift_ppm) / 1_000_000;
        let shown = i128::from(self.origin.as_nanos()) + passed + drift;
        Time::from_nanos(u64::try_from(shown).unwrap_or(u64::MAX))
    }

    /// Returns the first true time at which the clock shows `time` or later.
    pub(crate) fn true_time(self, time: Time) -> Time {
        let passed = time.as_nanos().saturating_sub(self.origin.as_nanos());
        if self.drift_ppm == 0 {
            return Time::from_nanos(passed);
        }
        let rate = 1_000_000 + i128::from(self.drift_ppm);
        let estimate = u64::try_from(i128::from(passed) * 1_000_000 / rate).unwrap_or(u64::MAX);
        // Both conversions round, so the search starts a little before the estimate.
        let mut true_time = Time::from_nanos(estimate.saturating_sub(2));
        while true_time < Time::MAX && self.local(true_time) < time {
            true_time = true_time.next();
        }
        true_time
    }

    /// Sets the clock forward.
    pub(super) fn set_forward(&mut self, by: Duration) {
        self.origin = self.origin + by;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drifting_clock_reaches_each_time_and_not_before() {
        for drift_ppm in [-500, 0, 3, 100_000] {
            let clock = Clock {
                origin: Time::from_nanos(77),
                drift_ppm,
            };
            for now in [0, 1, 999_999, 123_456_789_012].map(Time::from_nanos) {
                let shown = clock.local(now);
                let real = clock.true_time(shown);
                assert!(
                    real <= now && clock.local(real) >= shown,
                    "{drift_ppm} ppm at {now}"
                );
                assert!(
                    real == Time::ZERO || clock.local(real.previous()) < shown,
                    "{drift_ppm} ppm at {now}"
                );
            }
        }
    }
}
