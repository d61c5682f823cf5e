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
//! | *recent* | The median over the three members that have answered last | The state of this node's own link |
//!
//! A member is probed only once per pass over the cluster, so its own samples can be minutes old, or
//! missing. The estimate for a member is therefore the longer of the two. The exception is a member on
//! the local network, while the recent samples merely show the distance of other members.
//!
//! # Invariants
//!
//! - One slow member, whether it is stalled or behind a full queue, changes nothing for the others.
//! - A distant site changes nothing for the local members, once all have samples.
//! - A single slow ack changes no estimate of a member that has an earlier sample.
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
/// The number of members that the recent estimate is based on.
const RECENT_MEMBERS: usize = 3;
/// A member is no longer recent after this many samples of others. In a small cluster, nothing else would
/// displace a member that has gone.
const RECENT_SAMPLES: u8 = 8;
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
    /// The last sample of each of the [`RECENT_MEMBERS`] that have answered last, oldest first.
    latest: VecDeque<Latest>,
    /// The time that the first connection took, which stands in for `latest`.
    handshake: Duration,
    /// The number of further samples for which the network does not count as local.
    distant_for: u8,
    /// The last sample of a distant member that showed no queue.
    unqueued: Option<Duration>,
    /// The last sample of a distant member.
    last_distant: Option<Sample>,
    /// The number of pings to any members since the last ack.
    missed: u8,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct SentPing {
    seq: SeqNo,
    target: Slot,
    at: Time,
}

/// One measured round trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) member: Slot,
    pub(crate) sent_at: Time,
    pub(crate) round_trip: Duration,
    /// The member's usual round trip before this sample.
    usual: Option<Duration>,
}

impl Sample {
    /// Returns `true` if jitter does not explain this round trip. `idle` is an earlier one to the same member.
    pub(crate) fn is_delayed(self, idle: Duration) -> bool {
        let usual = self.usual.unwrap_or_default().max(idle);
        self.round_trip > with_margin(usual) + QUEUE_MARGIN
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Latest {
    member: Slot,
    sample: Duration,
    /// Set if the member's earlier samples explain this one.
    is_usual: bool,
    is_queued: bool,
    /// The number of samples since this one.
    age: u8,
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
        let usual = before.map(Samples::usual);
        let is_queued = self.is_queued(sample, usual);
        if sample >= LOCAL {
            self.last_distant = Some(Sample {
                member: target,
                sent_at: at,
                round_trip: sample,
                usual,
            });
            if !is_queued {
                self.unqueued = Some(sample);
            }
        }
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
        self.latest.retain_mut(|it| {
            it.age = it.age.saturating_add(1);
            it.member != target && it.age < RECENT_SAMPLES
        });
        if self.latest.len() == RECENT_MEMBERS {
            self.latest.pop_front();
        }
        self.latest.push_back(Latest {
            member: target,
            sample,
            is_usual: usual.is_some_and(|usual| sample <= with_margin(usual)),
            is_queued,
            age: 0,
        });
        self.missed = 0;
        Some((target, sample))
    }

    /// Returns `true` if a sample shows a queue on the way to a distant member. `usual` is that member's
    /// round trip before the sample.
    fn is_queued(&self, sample: Duration, usual: Option<Duration>) -> bool {
        match (usual, self.unqueued) {
            (Some(usual), _) => usual >= LOCAL && sample > usual.saturating_mul(2) + QUEUE_MARGIN,
            (None, Some(other)) => sample > other.saturating_mul(2) + DISTANCE_MARGIN,
            (None, None) => false,
        }
    }

    /// Records the time that a push/pull took to connect, so that a node that has just joined has an
    /// estimate. A handshake that TCP may have repeated says nothing.
    pub(crate) fn on_handshake(&mut self, time: Duration) {
        if self.latest.is_empty() && time < limits::REPEATED_HANDSHAKE {
            self.handshake = time;
        }
    }

    /// Forgets a member whose slot may be reused.
    pub(crate) fn forget(&mut self, slot: Slot) {
        self.members.remove(slot);
        self.latest.retain(|it| it.member != slot);
        self.forget_pings(slot);
    }

    /// Ignores the acks of the pings that a member has yet to answer.
    pub(crate) fn forget_pings(&mut self, slot: Slot) {
        self.pings.retain(|it| it.target != slot);
    }

    /// Returns the recent round trip to any member.
    pub(crate) fn recent(&self) -> Duration {
        let mut samples = self.latest.iter().map(|it| it.sample);
        match (samples.next(), samples.next(), samples.next()) {
            (Some(one), Some(two), Some(three)) => one.max(two).min(one.min(two).max(three)),
            (Some(one), Some(two), None) => one.min(two),
            // A single member cannot show whether it is slow, or this node's own link.
            (Some(one), None, _) => {
                let samples = self
                    .latest
                    .front()
                    .and_then(|it| self.members.get(it.member));
                samples.map_or(one, |it| it.usual())
            }
            (None, ..) => self.handshake,
        }
    }

    /// Returns the usual round trip to a member, or the recent one if the member has no sample.
    pub(crate) fn usual(&self, slot: Slot) -> Duration {
        let samples = self.members.get(slot);
        samples.map_or_else(|| self.recent(), |it| it.usual())
    }

    /// Returns the longer of a member's last two samples, which includes some of its jitter.
    pub(crate) fn longer_sample(&self, slot: Slot) -> Option<Duration> {
        let samples = self.members.get(slot)?;
        let millis = samples.last.max(samples.previous.unwrap_or(0));
        Some(Duration::from_millis(millis.into()))
    }

    /// Returns the time in which a member can be expected to answer.
    pub(crate) fn to(&self, slot: Slot) -> Duration {
        let (usual, recent) = (self.usual(slot), self.recent());
        // The distance of other members says nothing about a local one. A slowdown of two members
        // does, because it points to this node's own link.
        let shows_slowdown = |it: &&Latest| !it.is_usual && it.sample >= recent;
        let is_local = self.longer_sample(slot).is_some_and(|it| it < LOCAL);
        if is_local && self.latest.iter().filter(shows_slowdown).count() < 2 {
            usual
        } else {
            usual.max(recent)
        }
    }

    /// Returns a low estimate of the round trip to a member, for a wait that must not be too long.
    ///
    /// A member's own samples can be old, and the recent ones can be those of a more distant site. But
    /// if one of them shows a queue, that queue may be this node's own, and delay all members.
    pub(crate) fn at_least(&self, slot: Slot) -> Duration {
        if self.latest.iter().any(|it| it.is_queued) {
            return self.recent();
        }
        let own = self.longer_sample(slot).unwrap_or_default();
        own.min(self.recent())
    }

    /// Like [`Self::to`], but if only some members are near, a member without a sample counts as distant.
    pub(crate) fn assuming_distant(&self, slot: Slot) -> Duration {
        let may_be_distant = self.members.get(slot).is_none() && !self.is_local();
        let distant = self.unqueued.filter(|_| may_be_distant);
        self.to(slot).max(distant.unwrap_or_default())
    }

    /// Returns the time after which a message to a member, or its answer, counts as lost.
    pub(crate) fn repeat_after(&self, slot: Slot) -> Duration {
        with_margin(self.to(slot))
    }

    /// Returns `true` if the members are so near that no link to them can be narrow.
    pub(crate) fn is_local(&self) -> bool {
        self.distant_for == 0 && self.recent() < LOCAL
    }

    pub(crate) const fn last_distant(&self) -> Option<Sample> {
        self.last_distant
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
    fn a_distant_site_slows_no_near_member() {
        let mut round_trips = RoundTrips::default();
        for _ in 0..2 {
            measure(&mut round_trips, [(0, 1), (1, 200), (2, 200), (3, 210)]);
        }
        assert_eq!(round_trips.to(Slot(0)), ms(1));
        assert_eq!(round_trips.to(Slot(50)), ms(200));
    }

    #[test]
    fn only_a_queue_makes_the_recent_round_trip_certain_for_a_nearer_member() {
        let mut round_trips = RoundTrips::default();
        measure(&mut round_trips, [(0, 10), (1, 200), (2, 200), (3, 200)]);
        let at_least = |it: &RoundTrips| [0, 1, 50].map(|slot| it.at_least(Slot(slot)));
        assert_eq!(at_least(&round_trips), [ms(10), ms(200), ms(0)]);
        measure(&mut round_trips, [(1, 900), (2, 900)]);
        assert_eq!(at_least(&round_trips), [ms(900); 3]);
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
    fn one_slow_member_says_nothing_about_the_own_link() {
        let mut round_trips = RoundTrips::default();
        measure(&mut round_trips, (0..3).map(|slot| (slot, 80)));
        measure(&mut round_trips, [(0, 2_000); 3]);
        assert_eq!(round_trips.to(Slot(1)), ms(80));
    }

    #[test]
    fn members_that_have_gone_do_not_stay_recent() {
        let mut round_trips = RoundTrips::default();
        measure(&mut round_trips, [(1, 400), (2, 400)]);
        measure(&mut round_trips, [(0, 1); RECENT_SAMPLES as usize]);
        assert_eq!(round_trips.recent(), ms(1));
    }

    #[test]
    fn a_queue_counts_for_all_members_until_it_has_drained() {
        let mut round_trips = RoundTrips::default();
        measure(&mut round_trips, (0..5).map(|slot| (slot, 80)));
        measure(&mut round_trips, [(0, 2_000), (1, 2_000), (2, 2_000)]);
        assert_eq!(round_trips.to(Slot(4)), ms(2_000));
        measure(&mut round_trips, [(3, 80), (4, 80)]);
        assert_eq!(round_trips.to(Slot(0)), ms(80));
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
