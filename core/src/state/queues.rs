//! The broadcast queues of the SWIM and the Serf layer, and the selection of messages for a packet.

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::slot_map::SlotMap;
use crate::base::sorted::SortedMap;
use crate::base::time::Time;
use crate::base::types::{Name, Slot};
use crate::state::broadcasts::{Broadcasts, Pick, Preference, ShortMessage, Subject, Waiter};
use crate::state::junk::OtherClusters;
use crate::wire::Encoding;

/// Identifies a queued membership broadcast. Its topic is the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BroadcastKey {
    pub(crate) slot: Slot,
    pub(crate) kind: BroadcastKind,
}

/// The kind of a membership broadcast, as one number to save memory: 0 for the latest state, 1 for
/// a suspicion by an unknown accuser, 2 for a claim to the name. A suspicion by the accuser in slot
/// `n` is `n + 3` (U-11).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BroadcastKind(u32);

const _: () = assert!(
    limits::MEMBERS_MAX < u32::MAX as usize - 3,
    "every accuser has a number"
);

impl BroadcastKind {
    pub(crate) const STATE: Self = Self(0);
    pub(crate) const CLAIM: Self = Self(2);

    /// A suspicion by the accuser in this slot, or by an unknown one if `None`.
    pub(crate) fn suspicion(accuser: Option<Slot>) -> Self {
        Self(accuser.map_or(1, |slot| slot.0.saturating_add(3)))
    }
}

impl BroadcastKey {
    pub(crate) const fn state(slot: Slot) -> Self {
        Self {
            slot,
            kind: BroadcastKind::STATE,
        }
    }
}

impl Subject for BroadcastKey {
    type Topics = SlotMap<u32>;

    fn newest(&self, topics: &Self::Topics) -> Option<u32> {
        topics.get(self.slot).copied()
    }

    fn set_newest(&self, topics: &mut Self::Topics, place: Option<u32>) {
        match place {
            Some(place) => topics.insert(self.slot, place),
            None => topics.remove(self.slot),
        };
    }
}

/// Intents have one topic and one subject per name.
impl Subject for Name {
    type Topics = SortedMap<Self, u32>;

    fn newest(&self, topics: &Self::Topics) -> Option<u32> {
        topics.get(self).copied()
    }

    fn set_newest(&self, topics: &mut Self::Topics, place: Option<u32>) {
        match place {
            Some(place) => topics.insert(self.clone(), place),
            None => topics.remove(self),
        };
    }
}

/// Queries and user events never replace each other.
impl Subject for () {
    type Topics = ();

    fn newest(&self, (): &()) -> Option<u32> {
        None
    }

    fn set_newest(&self, (): &mut (), _: Option<u32>) {}
}

/// The broadcast queues of the SWIM and the Serf layer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Queues {
    pub(crate) swim: Broadcasts<BroadcastKey, ShortMessage>,
    /// Serf's intents. Only the newest one per member is kept (U-23).
    pub(crate) intents: Broadcasts<Name>,
    pub(crate) queries: Broadcasts<()>,
    pub(crate) events: Broadcasts<()>,
    /// Number of records emitted for storage so far.
    pub(crate) persists: u64,
    /// The encoding of the queued messages.
    pub(crate) encoding: Encoding,
    /// The queues are not converted to the native encoding before this time.
    native_again: Time,
    /// Phase of the gossip rounds. Drawn at random at the start.
    pub(crate) gossip_phase: Time,
    pub(crate) drops: Drops,
    pub(crate) other_clusters: OtherClusters,
    #[serde(skip)]
    pub(crate) scratch: Scratch,
}

/// Counts of items dropped because of `limits.rs`, by kind. Each kind is logged at most once per
/// second.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Drops(SortedMap<Cow<'static, str>, Drop>);

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Drop {
    count: u64,
    logged_at: Option<Time>,
}

const DROP_LOG_INTERVAL: Duration = Duration::from_secs(1);

impl Drops {
    /// Counts dropped items. Returns `true` if a log line is due.
    pub(crate) fn add(&mut self, what: &'static str, count: u64, now: Time) -> bool {
        let drop = self
            .0
            .get_or_insert_with(Cow::Borrowed(what), Drop::default);
        drop.count = drop.count.saturating_add(count);
        let due = drop
            .logged_at
            .is_none_or(|last| now.since(last) >= DROP_LOG_INTERVAL);
        if due {
            drop.logged_at = Some(now);
        }
        due
    }

    /// Returns the number of all dropped items.
    pub(crate) fn total(&self) -> u64 {
        self.0
            .values()
            .fold(0, |sum, drop| sum.saturating_add(drop.count))
    }
}

/// Buffers that are reused for every packet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scratch {
    pub(crate) encoded: Vec<u8>,
    pub(crate) picked: Picked,
}

/// The messages selected for a packet, by queue: membership, intents, queries and events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Picked([Vec<Pick>; 4]);

impl Picked {
    pub(crate) fn clear(&mut self) {
        self.0.iter_mut().for_each(Vec::clear);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(Vec::is_empty)
    }

    /// Keeps at most `parts` of the selected messages. Up to a quarter of them is reserved for Serf
    /// messages.
    pub(crate) fn fit(&mut self, parts: usize) {
        let [swim, serf @ ..] = &mut self.0;
        let kept = serf.iter().map(Vec::len).sum::<usize>();
        swim.truncate(parts - kept.min(parts / SERF_SHARE));
        self.truncate(parts);
    }

    /// Keeps the first `parts` of the selected messages.
    pub(crate) fn truncate(&mut self, mut parts: usize) {
        for list in &mut self.0 {
            list.truncate(parts);
            parts -= list.len();
        }
    }
}

/// Divisor of the share of each packet that is reserved for Serf messages while there are any: a
/// quarter (U-16).
const SERF_SHARE: usize = 4;

impl Queues {
    pub(crate) fn new(gossip_phase: Time) -> Self {
        Self {
            swim: Broadcasts::new(Preference::Longest, limits::BROADCASTS_MAX),
            intents: Broadcasts::new(Preference::Oldest, limits::INTENTS_QUEUED_MAX),
            queries: Broadcasts::new(Preference::Oldest, limits::EVENTS_QUEUED_MAX),
            events: Broadcasts::new(Preference::Oldest, limits::EVENTS_QUEUED_MAX),
            persists: 0,
            encoding: Encoding::default(),
            native_again: Time::ZERO,
            gossip_phase,
            drops: Drops::default(),
            other_clusters: OtherClusters::default(),
            scratch: Scratch::default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.swim.is_empty() && !self.has_serf_messages()
    }

    /// Returns `true` if Serf messages are queued.
    fn has_serf_messages(&self) -> bool {
        !self.intents.is_empty() || !self.queries.is_empty() || !self.events.is_empty()
    }

    /// Returns `true` if no waiter is finished.
    pub(crate) const fn is_settled(&self) -> bool {
        self.swim.is_settled() && self.intents.is_settled()
    }

    pub(crate) fn take_finished(&mut self) -> Vec<Waiter> {
        let mut finished = self.swim.take_finished();
        finished.append(&mut self.intents.take_finished());
        finished
    }

    /// Selects messages for `room` bytes. Membership comes first, but a quarter is reserved for
    /// Serf messages.
    pub(crate) fn pick(&mut self, room: usize) {
        let reserved = if self.has_serf_messages() {
            room / SERF_SHARE
        } else {
            0
        };
        let [swim, intents, queries, events] = &mut self.scratch.picked.0;
        let overhead = self.encoding.part_overhead();
        let left = self
            .swim
            .pick(room.saturating_sub(reserved), overhead, swim);
        let left = self
            .intents
            .pick(left.saturating_add(reserved), overhead, intents);
        let left = self.queries.pick(left, overhead, queries);
        let left = self.events.pick(left, overhead, events);
        if reserved > 0 {
            self.swim.pick(left, overhead, swim);
        }
    }

    /// Returns the encoding to use if the current members allow `wanted`. A change to memberlist's
    /// encoding is immediate. A change to the native one is delayed by
    /// [`limits::NATIVE_AGAIN_AFTER`] after the previous one. Otherwise a member that joins and
    /// leaves repeatedly would cause constant re-encoding.
    pub(crate) fn active_encoding(&self, wanted: Encoding, now: Time) -> Encoding {
        let changes = wanted == Encoding::Native && self.encoding != wanted;
        if changes && now < self.native_again {
            self.encoding
        } else {
            wanted
        }
    }

    /// Re-encodes all queued messages. Returns the number of messages that were dropped because
    /// they are longer than `most` bytes.
    pub(crate) fn reencode(&mut self, encoding: Encoding, now: Time, most: usize) -> u64 {
        if encoding == Encoding::Native {
            self.native_again = now + limits::NATIVE_AGAIN_AFTER;
        }
        let before = core::mem::replace(&mut self.encoding, encoding);
        let mut encode =
            |bytes: &[u8]| transcode(bytes, before, encoding).filter(|bytes| bytes.len() <= most);
        self.swim.reencode(&mut encode)
            + self.intents.reencode(&mut encode)
            + self.queries.reencode(&mut encode)
            + self.events.reencode(&mut encode)
    }

    /// Returns the bytes of the selected messages.
    pub(crate) fn picked(&self) -> impl Iterator<Item = &[u8]> + Clone {
        let [swim, ..] = &self.scratch.picked.0;
        (swim.iter().map(|&pick| self.swim.bytes(pick))).chain(self.picked_of_serf())
    }

    /// Returns the bytes of the selected Serf messages.
    pub(crate) fn picked_of_serf(&self) -> impl Iterator<Item = &[u8]> + Clone {
        let [_, intents, queries, events] = &self.scratch.picked.0;
        (intents.iter().map(|&pick| self.intents.bytes(pick)))
            .chain(queries.iter().map(|&pick| self.queries.bytes(pick)))
            .chain(events.iter().map(|&pick| self.events.bytes(pick)))
    }

    /// Counts one transmission of each selected message. Messages that reach `limit` are removed.
    pub(crate) fn count_picked(&mut self, limit: u32) {
        let [swim, intents, queries, events] = &self.scratch.picked.0;
        self.swim.sent(swim, limit);
        self.intents.sent(intents, limit);
        self.queries.sent(queries, limit);
        self.events.sent(events, limit);
    }

    /// Removes all membership broadcasts about a member.
    pub(crate) fn forget(&mut self, slot: Slot) {
        self.swim.invalidate_topic(&BroadcastKey::state(slot));
    }
}

/// Converts a message to another encoding. Returns `None` if it cannot be decoded, which does not
/// happen for queued messages.
pub(crate) fn transcode(bytes: &[u8], from: Encoding, to: Encoding) -> Option<Box<[u8]>> {
    let message = from.decode(bytes).ok()?;
    let mut bytes = Vec::new();
    to.encode(&message, &mut bytes);
    Some(bytes.into())
}
