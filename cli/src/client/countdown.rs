//! A time limit that counts little of the time in which this process was stopped.
//!
//! After SIGCONT, an ordinary deadline has passed before the thread that talks to the agent has run
//! again, and the command would blame the agent. So the wait is cut into slices, and a slice never
//! counts for more than its length.

use std::time::Duration;

use super::stopwatch;

const SLICE: Duration = Duration::from_millis(100);

/// The time that is left.
pub(crate) struct Countdown(pub(crate) Duration);

impl Countdown {
    pub(crate) const fn is_over(&self) -> bool {
        self.0.is_zero()
    }

    /// Calls `wait` with the length of the next slice, and deducts the time that it takes.
    pub(crate) fn spend<T>(&mut self, wait: impl FnOnce(Duration) -> T) -> T {
        let (began, slice) = (stopwatch(), self.0.min(SLICE));
        let result = wait(slice);
        self.0 -= began.elapsed().min(slice);
        result
    }
}
