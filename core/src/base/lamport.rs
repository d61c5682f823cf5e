//! Lamport clocks: logical time that orders intents, events and queries (protocol.md 2.1).

use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::time::{Time, nanos};

/// A Lamport timestamp. Zero means "never".
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct LamportTime(pub u64);

impl LamportTime {
    pub(crate) const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Returns the oldest of the [`limits::SEEN_TIMES`] times before this one.
    pub(crate) const fn window_start(self) -> Self {
        Self(self.0.saturating_sub(limits::SEEN_TIMES))
    }

    pub(crate) const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl fmt::Display for LamportTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Upper bound that no honest clock reaches.
const END: u64 = 1 << 63;

const RATE: u64 = limits::LAMPORT_PER_NANOSECOND_MAX;

/// A logical clock that never goes back.
///
/// Other members may advance it by [`limits::LAMPORT_PER_NANOSECOND_MAX`] per nanosecond, and by
/// [`limits::LAMPORT_BURST`] times that at once. So nobody can bring it to its end, after which no
/// message would count as new.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LamportClock {
    time: LamportTime,
    /// When the whole burst is available again. Each advance moves it later.
    whole_at: Time,
}

impl Default for LamportClock {
    /// Starts at 1, so that 0 never appears on the wire.
    fn default() -> Self {
        Self {
            time: LamportTime(1),
            whole_at: Time::ZERO,
        }
    }
}

impl LamportClock {
    /// Returns the timestamp of the next message.
    pub(crate) const fn time(&self) -> LamportTime {
        self.time
    }

    /// Returns the oldest of the last [`limits::SEEN_TIMES`] times.
    pub(crate) const fn window_start(&self) -> LamportTime {
        self.time.window_start()
    }

    /// Advances the clock by one. Saturates.
    pub(crate) const fn increment(&mut self) {
        self.time.0 = self.time.0.saturating_add(1);
    }

    /// Returns `true` if a message with that timestamp is plausible. The caller then advances the
    /// clock with [`Self::witness`].
    pub(crate) fn believes(&mut self, now: Time, said: LamportTime) -> bool {
        let ahead = said.0.saturating_sub(self.time.0);
        let believes = said.0 < END && ahead <= self.room(now);
        if believes {
            self.use_up(now, ahead);
        }
        believes
    }

    /// Advances the clock towards that of a peer, as far as it may. Two members whose clocks an
    /// attacker has driven apart thus agree again after a few push/pulls.
    pub(crate) fn approach(&mut self, now: Time, peer: LamportTime) {
        let ahead = peer.0.saturating_sub(self.time.0).min(self.room(now));
        if peer.0 < END && ahead > 0 {
            self.use_up(now, ahead);
            self.time.0 = self.time.0.saturating_add(ahead);
        }
    }

    /// Returns how far other members may advance the clock now.
    fn room(&self, now: Time) -> u64 {
        nanos(limits::LAMPORT_BURST.saturating_sub(self.whole_at.since(now))).saturating_mul(RATE)
    }

    fn use_up(&mut self, now: Time, ahead: u64) {
        self.whole_at = self.whole_at.max(now) + Duration::from_nanos(ahead / RATE);
    }

    /// Advances the clock past `seen` if it is not past it already. Timestamps beyond the upper
    /// bound are ignored.
    pub(crate) fn witness(&mut self, seen: LamportTime) {
        if seen >= self.time && seen.0 < END {
            self.time = LamportTime(seen.0.saturating_add(1));
        }
    }
}

/// The identity of a user event: its Lamport time, and a digest of that time, its name and its
/// payload. The time alone is none, because senders share it. Ids sort in Lamport order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EventId {
    pub(crate) ltime: LamportTime,
    #[serde(with = "postcard::fixint::le")]
    pub(crate) digest: u64,
}

impl EventId {
    /// Returns the lowest id with this Lamport time.
    pub(crate) const fn first_at(ltime: LamportTime) -> Self {
        Self { ltime, digest: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn witnessing_moves_past_what_was_seen_and_never_back() {
        let mut clock = LamportClock::default();
        clock.witness(LamportTime(0));
        assert_eq!(clock.time(), LamportTime(1));
        clock.witness(LamportTime(41));
        assert_eq!(clock.time(), LamportTime(42));
        clock.witness(LamportTime(7));
        assert_eq!(clock.time(), LamportTime(42));
        clock.witness(LamportTime(u64::MAX));
        assert_eq!(clock.time(), LamportTime(42), "the end of time is no time");
    }

    #[test]
    fn messages_cannot_bring_it_to_its_end() {
        let mut clock = LamportClock::default();
        let week = 7 * 24 * 3600;
        for second in 0..week {
            let now = Time::from_millis(second * 1_000);
            clock.approach(now, LamportTime(END - 1));
            clock.approach(now, LamportTime(u64::MAX));
        }
        assert!(clock.time().0 < END / 1_000, "{}", clock.time());
    }

    #[test]
    fn clocks_that_are_far_apart_meet_again() {
        let [mut behind, mut ahead] = [LamportClock::default(); 2];
        for second in 0..100 {
            ahead.approach(Time::from_millis(second * 1_000), LamportTime(END - 1));
        }
        let is_behind = |&second: &u64| {
            behind.approach(Time::from_millis(second * 1_000), ahead.time());
            behind.time() < ahead.time()
        };
        assert_eq!(
            (130..).step_by(30).take_while(is_behind).count(),
            4,
            "contacts until they agree"
        );
    }
}
