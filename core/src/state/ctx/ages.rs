//! Measures the time that passes for a user event while this node holds it (`base/age.rs`).

use core::time::Duration;

use super::Ctx;
use crate::base::age::{Age, Dated};
use crate::base::time::Time;

impl Ctx<'_> {
    /// Returns how much time has at least passed, even if this node's clock has jumped.
    pub(crate) fn running_time(&self, since: Time) -> Duration {
        let timer_gap = self.config.swim.probe_interval;
        self.evidence.running_time(self.now, since, timer_gap)
    }

    /// Returns how much time has at most passed, even if this node's clock has stood still.
    pub(crate) fn elapsed_time(&self, since: Time) -> Duration {
        self.evidence.elapsed_time(self.now, since)
    }

    /// Returns the present age of an event.
    pub(crate) fn age_now(&self, Dated { age, at }: Dated) -> Age {
        age.after(self.running_time(at), self.elapsed_time(at))
    }
}
