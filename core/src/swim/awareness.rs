//! Lifeguard's local health score, which memberlist calls awareness (protocol.md 1.5).
//!
//! A node that is overloaded or has a bad link misses acks, and would suspect healthy members. So
//! signs of a local fault raise its score: missing nacks after a failed probe, and having to refute
//! an accusation. Each successful probe lowers the score. A higher score gives probes more time.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::Lifeguard;

/// The local health score, in `0..awareness_max`. 0 is healthy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Awareness {
    score: u8,
}

impl Awareness {
    pub(super) const fn score(self) -> u8 {
        self.score
    }

    /// Adds `delta` to the score, unless the setting `awareness` is off.
    pub(super) fn adjust(&mut self, lifeguard: &Lifeguard, delta: i32) {
        if lifeguard.awareness {
            self.apply(delta, lifeguard.awareness_max);
        }
    }

    /// Adds `delta` and keeps the score in `0..max`.
    fn apply(&mut self, delta: i32, max: u8) {
        let top = i32::from(max.saturating_sub(1));
        let score = i32::from(self.score).saturating_add(delta).clamp(0, top);
        self.score = u8::try_from(score).unwrap_or_default();
    }

    /// Returns `base * (score + 1)`.
    pub(super) fn scale(self, base: Duration) -> Duration {
        base.saturating_mul(u32::from(self.score).saturating_add(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn score_matches_memberlist_test_vector() {
        let mut awareness = Awareness::default();
        for (delta, want) in [
            (0, 0),
            (-1, 0),
            (-10, 0),
            (1, 1),
            (-1, 0),
            (10, 7),
            (-1, 6),
            (-1, 5),
            (-5, 0),
        ] {
            awareness.apply(delta, 8);
            assert_eq!(awareness.score(), want, "after {delta}");
        }
    }

    #[test]
    fn a_worse_score_gives_more_time() {
        let mut awareness = Awareness::default();
        awareness.apply(2, 8);
        assert_eq!(
            awareness.scale(Duration::from_secs(1)),
            Duration::from_secs(3)
        );
    }
}
