//! Measures the time that passes for a user event while this node holds it (`base/age.rs`).

use core::time::Duration;

use super::Ctx;
use crate::base::age::{Age, Dated};
use crate::base::time::Time;

/// The inputs that have piled up during a pause are read within this time.
const BACKLOG_TIME: Duration = Duration::from_millis(200);

impl Ctx<'_> {
    /// Returns the age of an event that has just been read, and may have waited for the end of a pause.
    pub(crate) fn age_when_read(&self, told: Age) -> Age {
        match told.max() {
            // The time since a request includes that wait.
            Some(_) => told,
            None => told.after(Duration::ZERO, self.longest_wait(BACKLOG_TIME)),
        }
    }

    /// Returns how long an input can have waited for a pause that has ended at most `within` ago.
    pub(crate) fn longest_wait(&self, within: Duration) -> Duration {
        // A pause is measured from a missed deadline, so it can have begun earlier.
        let timer_gap = self.config.swim.probe_interval;
        let pauses = self.evidence.pauses(self.now, within);
        pauses.map_or(Duration::ZERO, |it| it.longest.saturating_add(timer_gap))
    }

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
