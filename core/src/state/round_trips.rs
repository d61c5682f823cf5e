//! The round-trip times to other members, for every timer that has to wait for an answer (U-152).
//!
//! A timer that suits a LAN repeats its message several times before an answer from another region can
//! arrive. On a narrow link the copies then displace the originals. Network coordinates cannot help:
//! they may be disabled, and no timer may depend on floating-point numbers.
//!
//! A *sample* is the time from a ping to its direct ack, however late that is. Sequence numbers are
//! unique, so packet loss never lengthens a sample. Two estimates follow from the samples:
//!
//! | Estimate | Samples | Shows |
//! |---|---|---|
//! | *usual* | The shorter of a member's last two | The distance of that member |
//! | *recent* | The median of the last three of any members | The state of this node's own link |
//!
//! A member is probed only once per pass over the cluster, so its own samples can be minutes old, or
//! missing. The estimate for a member is therefore the longer of the two.
//!
//! # Invariants
//!
//! - A single slow ack, as from a member that was stalled, changes no estimate that has other samples.
//! - Failure detection does not read the estimates. Its timeouts are those of the profile.

use alloc::collections::VecDeque;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::slot_map::SlotMap;
use crate::base::time::Time;
use crate::base::types::{SeqNo, Slot};

/// Shorter round trips mean a local network. A link of 256 kbit/s needs longer just to carry the bytes
/// of a ping and its ack.
pub(crate) const LOCAL: Duration = Duration::from_millis(5);
/// The network counts as local again after this many samples without a distant member.
const LOCAL_AFTER_SAMPLES: u8 = 16;
/// A sample shows a queue if it exceeds twice the member's usual round trip by this time.
const QUEUE_MARGIN: Duration = Duration::from_millis(100);
/// The same for a member's first sample, which is compared with that of another, perhaps nearer member.
const DISTANCE_MARGIN: Duration = Duration::from_millis(500);
/// After more pings than this without an ack, the samples of a member no longer describe its link.
const MISSES_MAX: u8 = 3;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RoundTrips {
    /// The latest pings that have no direct ack yet, oldest first.
    pings: VecDeque<SentPing>,
    members: SlotMap<Samples>,
    /// The last three samples, oldest first. `None` until the first ack.
    latest: Option<[Duration; 3]>,
    /// The time that the first connection took, which stands in for `latest`.
    handshake: Duration,
    /// The number of further samples for which the network does not count as local.
    distant_for: u8,
    /// The number of samples of distant members in a row that show a queue.
    queued: u8,
    /// The last sample of a distant member that showed no queue.
    unqueued: Option<Duration>,
    /// When `queued` was last at least two.
    congested_at: Option<Time>,
    /// The number of pings to any members since the last ack.
    missed: u8,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct SentPing {
    seq: SeqNo,
    target: Slot,
    at: Time,
}

/// The samples of one member, in milliseconds. Large clusters have many of these.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Samples {
    last: u16,
    previous: Option<u16>,
    /// The number of pings to it since its last ack.
    missed: u8,
}

impl Samples {
    fn usual(self) -> Duration {
        let millis = self.previous.map_or(self.last, |it| it.min(self.last));
        Duration::from_millis(millis.into())
    }
}

impl RoundTrips {
    /// Records a ping. At the limit, the oldest one is forgotten.
    pub(crate) fn on_ping(&mut self, now: Time, seq: SeqNo, target: Slot) {
        if self.pings.len() >= limits::TIMED_PINGS_MAX {
            self.pings.pop_front();
        }
        self.pings.push_back(SentPing {
            seq,
            target,
            at: now,
        });
        self.missed = self.missed.saturating_add(1);
        if let Some(samples) = self.members.get_mut(target) {
            samples.missed = samples.missed.saturating_add(1);
        }
    }

    /// Returns the member that got the ping with this number, unless its direct ack has arrived.
    pub(crate) fn target_of(&self, seq: SeqNo) -> Option<Slot> {
        let ping = self.pings.iter().rfind(|it| it.seq == seq)?;
        Some(ping.target)
    }

    /// Records the direct ack of a ping, and returns its target and its round trip.
    pub(crate) fn on_ack(&mut self, now: Time, seq: SeqNo) -> Option<(Slot, Duration)> {
        let index = self.pings.iter().rposition(|it| it.seq == seq)?;
        let SentPing { target, at, .. } = self.pings.remove(index)?;
        let sample = now.since(at);
        let before = self.members.get(target).copied();
        self.watch_queue(now, sample, before.map(Samples::usual));
        let samples = Samples {
            last: u16::try_from(sample.as_millis()).unwrap_or(u16::MAX),
            previous: before.map(|it| it.last),
            missed: 0,
        };
        self.members.insert(target, samples);
        self.distant_for = if samples.usual() >= LOCAL {
            LOCAL_AFTER_SAMPLES
        } else {
            self.distant_for.saturating_sub(1)
        };
        let [_, second, third] = self.latest.unwrap_or([sample; 3]);
        self.latest = Some([second, third, sample]);
        self.missed = 0;
        Some((target, sample))
    }

    /// Counts a sample of a distant member, whose round trip was `usual` before.
    fn watch_queue(&mut self, now: Time, sample: Duration, usual: Option<Duration>) {
        if usual.unwrap_or(sample) < LOCAL {
            return;
        }
        let limit = match (usual, self.unqueued) {
            (Some(usual), _) => usual.saturating_mul(2) + QUEUE_MARGIN,
            (None, Some(other)) => other.saturating_mul(2) + DISTANCE_MARGIN,
            (None, None) => Duration::MAX,
        };
        if sample > limit {
            self.queued = self.queued.saturating_add(1);
        } else {
            (self.queued, self.unqueued) = (0, Some(sample));
        }
        if self.is_congested() {
            self.congested_at = Some(now);
        }
    }

    /// Records the time that a push/pull took to connect, so that a node that has just joined has an
    /// estimate. A handshake that TCP may have repeated says nothing.
    pub(crate) fn on_handshake(&mut self, time: Duration) {
        if self.latest.is_none() && time < limits::REPEATED_HANDSHAKE {
            self.handshake = time;
        }
    }

    /// Forgets a member whose slot may be reused.
    pub(crate) fn forget(&mut self, slot: Slot) {
        self.members.remove(slot);
        self.pings.retain(|it| it.target != slot);
    }

    /// Returns the recent round trip to any member.
    pub(crate) fn recent(&self) -> Duration {
        self.latest.map_or(self.handshake, |mut latest| {
            latest.sort_unstable();
            latest[1]
        })
    }

    /// Returns the usual round trip to a member, or the recent one if the member has no sample.
    pub(crate) fn usual(&self, slot: Slot) -> Duration {
        let samples = self.members.get(slot);
        samples.map_or_else(|| self.recent(), |it| it.usual())
    }

    /// Returns the time in which a member can be expected to answer.
    pub(crate) fn to(&self, slot: Slot) -> Duration {
        self.usual(slot).max(self.recent())
    }

    /// Returns the time after which a message to a member, or its answer, counts as lost.
    pub(crate) fn repeat_after(&self, slot: Slot) -> Duration {
        with_margin(self.to(slot))
    }

    /// Returns `true` if the members are so near that no link to them can be narrow.
    pub(crate) fn is_local(&self) -> bool {
        self.distant_for == 0 && self.recent() < LOCAL
    }

    /// Returns `true` if the round trips to distant members are far above their usual values.
    pub(crate) const fn is_congested(&self) -> bool {
        self.queued >= 2
    }

    /// Returns `true` if [`Self::is_congested`] has held at some time in the last `period`.
    pub(crate) fn was_congested(&self, now: Time, period: Duration) -> bool {
        self.congested_at.is_some_and(|at| now.since(at) < period)
    }

    /// Returns the round trip to a member if its acks do arrive, but take longer than `timeout`.
    pub(crate) fn late(&self, slot: Slot, timeout: Duration) -> Option<Duration> {
        let samples = self.members.get(slot)?;
        // A single sample may come from a stall.
        let is_confirmed = samples.previous.is_some();
        // In a large cluster, the count for all members notices a new firewall much sooner.
        let has_acks =
            samples.missed <= MISSES_MAX && usize::from(self.missed) < limits::TIMED_PINGS_MAX;
        Some(samples.usual()).filter(|&usual| usual > timeout && is_confirmed && has_acks)
    }
}

/// Returns a round trip with a margin for jitter.
pub(crate) fn with_margin(round_trip: Duration) -> Duration {
    round_trip.saturating_add(round_trip / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Records the round trips, in milliseconds, of pings to these slots.
    fn measure(round_trips: &mut RoundTrips, samples: impl IntoIterator<Item = (u32, u64)>) {
        for (slot, millis) in samples {
            round_trips.on_ping(Time::ZERO, SeqNo(1), Slot(slot));
            round_trips.on_ack(Time::from_millis(millis), SeqNo(1));
        }
    }

    #[test]
    fn one_distant_member_is_remembered_and_slows_no_other() {
        let mut round_trips = RoundTrips::default();
        measure(&mut round_trips, [(1, 1), (2, 1), (0, 600)]);
        assert_eq!(round_trips.to(Slot(50)), ms(1));
        measure(&mut round_trips, (3..=100).map(|slot| (slot, 1)));
        assert_eq!(round_trips.to(Slot(0)), ms(600));
        assert!(round_trips.is_local());
    }

    #[test]
    fn a_single_slow_ack_changes_nothing() {
        let mut round_trips = RoundTrips::default();
        measure(&mut round_trips, [(0, 1), (1, 1), (0, 5_000)]);
        assert_eq!(round_trips.to(Slot(0)), ms(1));
        assert!(round_trips.is_local());
        assert_eq!(round_trips.late(Slot(0), ms(500)), None);
    }

    #[test]
    fn a_queue_counts_for_all_members_until_it_has_drained() {
        let mut round_trips = RoundTrips::default();
        measure(&mut round_trips, (0..5).map(|slot| (slot, 80)));
        measure(&mut round_trips, [(0, 2_000), (1, 2_000)]);
        assert_eq!(round_trips.to(Slot(4)), ms(2_000));
        assert!(round_trips.is_congested());
        measure(&mut round_trips, [(2, 80), (3, 80)]);
        assert_eq!(round_trips.to(Slot(0)), ms(80));
        assert!(!round_trips.is_congested());
    }

    #[test]
    fn a_member_that_no_longer_answers_is_not_merely_late() {
        let mut round_trips = RoundTrips::default();
        measure(&mut round_trips, [(0, 600), (0, 600)]);
        assert_eq!(round_trips.late(Slot(0), ms(500)), Some(ms(600)));
        for seq in 0..=MISSES_MAX {
            round_trips.on_ping(Time::ZERO, SeqNo(seq.into()), Slot(0));
        }
        assert_eq!(round_trips.late(Slot(0), ms(500)), None);
    }
}
