//! Clock access. No other module reads clocks.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use villein_core::Time;

use crate::os::sys;

/// The end of a wait outside the poll loop.
#[derive(Clone, Copy)]
pub(crate) struct Deadline(Instant);

#[expect(
    clippy::disallowed_methods,
    reason = "only this module reads the clock"
)]
impl Deadline {
    pub(crate) fn after(wait: Duration) -> Self {
        Self(Instant::now() + wait)
    }

    pub(crate) fn remaining(self) -> Duration {
        self.0.saturating_duration_since(Instant::now())
    }
}

/// A monotonic clock that starts with the agent. It stops while the machine is suspended.
#[derive(Debug)]
pub struct Clock {
    origin: Instant,
}

impl Clock {
    /// Starts a clock at zero.
    #[expect(
        clippy::disallowed_methods,
        reason = "only this module reads the clock"
    )]
    pub fn start() -> Self {
        Self {
            origin: Instant::now(),
        }
    }

    /// Returns the time since the start.
    pub fn now(&self) -> Time {
        Time::ZERO + self.origin.elapsed()
    }

    /// Returns how far the boot-time clock is ahead of `now`, which must have been read just
    /// before. The value grows when the machine is suspended, because only the boot-time clock
    /// counts that time. It stays zero on a system without such a clock.
    pub(crate) fn suspended(&self, now: Time) -> Duration {
        let boot = sys::time_with_sleep().unwrap_or_default();
        boot.saturating_sub(now.since(Time::ZERO))
    }

    /// Returns the Unix time in nanoseconds, for metrics, `serf status` and the head of a recording.
    #[expect(
        clippy::disallowed_methods,
        reason = "only this module reads the clock"
    )]
    #[cfg_attr(
        not(feature = "record"),
        allow(dead_code, reason = "Windows needs it anyway")
    )]
    pub fn wall_nanos() -> i128 {
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        i128::try_from(since.as_nanos()).unwrap_or(i128::MAX)
    }

    /// Returns the Unix time in seconds, for log lines only.
    pub fn wall() -> i64 {
        sys::wall_seconds()
    }
}
