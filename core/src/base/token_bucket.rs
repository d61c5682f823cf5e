//! A token bucket that limits what a peer can make this node send. It holds at most one second's
//! worth of tokens.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::time::{Time, nanos};

const SECOND: Duration = Duration::from_secs(1);

/// A token bucket that refills with time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct TokenBucket {
    per_second: u32,
    /// When the bucket is full again. Each message moves it later by `1 s / per_second`.
    whole_at: Time,
}

impl TokenBucket {
    /// Makes a full bucket that allows `per_second` messages per second.
    pub(crate) const fn new(per_second: u32) -> Self {
        Self {
            per_second,
            whole_at: Time::ZERO,
        }
    }

    pub(crate) const fn per_second(&self) -> u32 {
        self.per_second
    }

    /// Returns how many messages may be sent now.
    pub(crate) fn left(&self, now: Time) -> usize {
        let room = SECOND.saturating_sub(self.whole_at.since(now));
        let left = nanos(room).checked_div(self.share()).unwrap_or_default();
        usize::try_from(left).unwrap_or(usize::MAX)
    }

    /// Returns the time from which [`Self::left`] is above zero.
    pub(crate) fn next_token(&self) -> Time {
        (self.whole_at + Duration::from_nanos(self.share())).earlier(SECOND)
    }

    /// Takes one message from the bucket. Returns `false` if the bucket is empty.
    pub(crate) fn take_one(&mut self, now: Time) -> bool {
        let may = self.left(now) > 0;
        if may {
            self.take(now, 1);
        }
        may
    }

    /// Takes `words` messages from the bucket. The caller has checked [`Self::left`].
    pub(crate) fn take(&mut self, now: Time, words: usize) {
        let words = u64::try_from(words).unwrap_or(u64::MAX);
        self.whole_at =
            self.whole_at.max(now) + Duration::from_nanos(self.share().saturating_mul(words));
    }

    /// Nanoseconds that one message costs: `1 s / per_second`.
    fn share(&self) -> u64 {
        nanos(SECOND)
            .checked_div(u64::from(self.per_second))
            .unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_refills_it_and_a_longer_wait_no_further() {
        let mut allowance = TokenBucket::new(4);
        let start = Time::from_millis(60_000);
        assert_eq!(allowance.left(start), 4);
        allowance.take(start, 3);
        assert_eq!(allowance.left(start), 1);
        allowance.take(start, 1);
        assert_eq!(
            (
                allowance.left(start),
                allowance.left(Time::from_millis(60_249))
            ),
            (0, 0)
        );
        assert_eq!(
            (
                allowance.left(Time::from_millis(60_250)),
                allowance.left(Time::from_millis(61_000))
            ),
            (1, 4)
        );
        assert_eq!(allowance.left(Time::from_millis(90_000)), 4);
    }
}
