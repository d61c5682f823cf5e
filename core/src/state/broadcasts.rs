//! Transmit-limited broadcast queues (protocol.md 1.9).

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::sorted::SortedMap;
use crate::base::types::InlineBytes;

/// A procedure that waits until its broadcast is finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Waiter {
    /// The leave intent of a graceful leave.
    LeaveIntent,
    /// The dead message that ends a graceful leave.
    LeaveDead,
    /// A command, by its wait number.
    Command(u64),
}

/// The order of broadcasts that were sent equally often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Preference {
    /// Longest first, then newest. Used for membership.
    Longest,
    /// Oldest first. Used for Serf messages, which must not starve (U-16). While the queue is long,
    /// every second packet starts with the newest one.
    Oldest,
}

/// Sort key of a broadcast. Deferred ones come last, then those with the fewest transmissions come
/// first, then the queue's preference decides. Ages are never reused (U-07).
///
/// It is packed, so that it takes 16 bytes together with the number of its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[repr(C, packed(4))]
pub(crate) struct Rank {
    age: u64,
    /// `u16::MAX` minus the length that counts, so that long messages come first.
    shortness: u16,
    /// The number of transmissions, plus [`DEFERRED`] if the broadcast is deferred.
    tier: u16,
}

/// The bit of a tier that marks a deferred broadcast. Transmit limits are far below it.
const DEFERRED: u16 = 1 << 15;

impl Rank {
    const fn number(self) -> u128 {
        (self.tier as u128) << 80 | (self.shortness as u128) << 64 | self.age as u128
    }
}

impl Ord for Rank {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.number().cmp(&other.number())
    }
}

impl PartialOrd for Rank {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Queue length from which packets alternate between the newest and the oldest message. A new
/// message would otherwise wait too long.
const MANY: usize = 64;
/// Number of newest messages that are tracked.
const LATEST: usize = 8;

/// Slots that an empty queue keeps allocated.
const PLACES_KEPT: usize = 32;

/// The subject of a message. Subjects belong to topics, and a topic has few of them: for example the
/// suspicions of one member by each of its accusers.
pub(crate) trait Subject: Clone + PartialEq {
    /// The slot of the newest message of each topic.
    type Topics: Default;

    /// Returns the slot of the newest message of this subject's topic.
    fn newest(&self, topics: &Self::Topics) -> Option<u32>;

    /// Sets that slot. It is `None` if the topic has no message left.
    fn set_newest(&self, topics: &mut Self::Topics, place: Option<u32>);
}

/// Stands for no slot, because an `Option` would make each item larger.
const NOWHERE: u32 = u32::MAX;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Item<K, B> {
    rank: Rank,
    /// The slot of the next older message of its topic, or [`NOWHERE`].
    older: u32,
    bytes: B,
    subject: K,
}

/// The bytes of a membership message. Most need no allocation. Serf messages are never stored like
/// this, because they may contain a key, and only freed memory is overwritten.
pub(crate) type ShortMessage = InlineBytes<30>;

const _: () = assert!(
    size_of::<Option<Item<u64, ShortMessage>>>() <= 56,
    "a large cluster with much to say has thousands of them"
);

/// Numbered slots in chunks of equal size. One growing list would be up to half empty, and would
/// leave holes in the heap that no other queue fits into.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Slots<T>(Vec<Vec<Option<T>>>);

const CHUNK: usize = 32;

impl<T> Slots<T> {
    fn len(&self) -> usize {
        let full = self.0.len().saturating_sub(1) * CHUNK;
        full + self.0.last().map_or(0, Vec::len)
    }

    /// Adds an empty slot and returns its number.
    fn add(&mut self) -> u32 {
        let place = self.len();
        if place.is_multiple_of(CHUNK) {
            // Most queues are short, so the first chunk starts small.
            self.0.push(Vec::with_capacity(place.clamp(2, CHUNK)));
        }
        if let Some(chunk) = self.0.last_mut() {
            chunk.push(None);
        }
        u32::try_from(place).unwrap_or(u32::MAX)
    }

    fn get(&self, place: u32) -> Option<&T> {
        let place = place as usize;
        self.0.get(place / CHUNK)?.get(place % CHUNK)?.as_ref()
    }

    fn get_mut(&mut self, place: u32) -> Option<&mut T> {
        self.cell(place)?.as_mut()
    }

    fn cell(&mut self, place: u32) -> Option<&mut Option<T>> {
        let place = place as usize;
        self.0.get_mut(place / CHUNK)?.get_mut(place % CHUNK)
    }
}

/// A message that was selected for a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pick {
    rank: Rank,
    place: u32,
}

/// A queue of encoded messages, at most one per subject. A new message replaces the previous one
/// about its subject.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Broadcasts<K: Subject, B = Box<[u8]>> {
    preference: Preference,
    /// Message slots by priority. Sending a message only moves its entry here, not the message
    /// itself.
    order: SortedMap<Rank, u32>,
    items: Slots<Item<K, B>>,
    /// Free slots.
    free: Vec<u32>,
    topics: K::Topics,
    /// Slots of the newest messages, newest first. Only used with [`Preference::Oldest`].
    latest: VecDeque<u32>,
    /// Whether the next packet may start with the newest message.
    is_turn_of_latest: bool,
    /// Waiters by message slot.
    waiting: SortedMap<u32, Waiter>,
    queued: u64,
    bound: usize,
    /// Waiters whose broadcast reached its transmit limit, was replaced or was dropped.
    finished: Vec<Waiter>,
}

impl<K: Subject, B: AsRef<[u8]> + From<Box<[u8]>>> Broadcasts<K, B> {
    /// Makes an empty queue of at most `bound` messages.
    pub(crate) fn new(preference: Preference, bound: usize) -> Self {
        Self {
            preference,
            order: SortedMap::new(),
            items: Slots(Vec::new()),
            free: Vec::new(),
            topics: K::Topics::default(),
            latest: VecDeque::new(),
            is_turn_of_latest: false,
            waiting: SortedMap::new(),
            queued: 0,
            bound,
            finished: Vec::new(),
        }
    }

    /// Queues a message. Returns `false` if the queue was full and the message with the lowest
    /// priority was dropped.
    pub(crate) fn push(&mut self, subject: K, bytes: Box<[u8]>, waiter: Option<Waiter>) -> bool {
        self.invalidate(&subject);
        self.queued = self.queued.saturating_add(1);
        let age = match self.preference {
            Preference::Longest => u64::MAX.saturating_sub(self.queued),
            Preference::Oldest => self.queued,
        };
        let rank = Rank {
            tier: 0,
            shortness: shortness(self.preference, bytes.len()),
            age,
        };
        let place = self.free.pop().unwrap_or_else(|| self.items.add());
        let older = subject.newest(&self.topics).unwrap_or(NOWHERE);
        subject.set_newest(&mut self.topics, Some(place));
        self.order.insert(rank, place);
        if let Some(free) = self.items.cell(place) {
            *free = Some(Item {
                rank,
                older,
                bytes: bytes.into(),
                subject,
            });
        }
        if let Some(waiter) = waiter {
            self.waiting.insert(place, waiter);
        }
        if self.preference == Preference::Oldest {
            self.latest.truncate(LATEST.saturating_sub(1));
            self.latest.push_front(place);
        }
        // The new message is inserted first, because it may be the one with the lowest priority.
        let fits = self.order.len() <= self.bound;
        if !fits && let Some((_, &last)) = self.order.last_key_value() {
            self.remove(last);
        }
        fits
    }

    /// Handles a message that is too long to send. It still replaces the queued message about
    /// `subject`, and its waiter is finished.
    pub(crate) fn refuse(&mut self, subject: &K, waiter: Option<Waiter>) {
        self.invalidate(subject);
        self.finished.extend(waiter);
    }

    /// Removes the message about `subject`.
    pub(crate) fn invalidate(&mut self, subject: &K) {
        if let Some(place) = self.find(subject) {
            self.remove(place);
        }
    }

    /// Removes all messages of the topic of `subject`.
    pub(crate) fn invalidate_topic(&mut self, subject: &K) {
        loop {
            let Some((place, _)) = self.topic(subject).next() else {
                return;
            };
            self.remove(place);
        }
    }

    /// Returns the messages of the topic of `subject` with their slots, newest first.
    fn topic(&self, subject: &K) -> impl Iterator<Item = (u32, &Item<K, B>)> {
        let at = |place: u32| Some((place, self.items.get(place)?));
        let newest = subject.newest(&self.topics).and_then(at);
        core::iter::successors(newest, move |(_, item)| at(item.older))
    }

    /// Returns the slot of the message about `subject`.
    fn find(&self, subject: &K) -> Option<u32> {
        self.topic(subject)
            .find_map(|(place, item)| (item.subject == *subject).then_some(place))
    }

    /// Defers the message about `subject` until all others have been sent.
    pub(crate) fn defer(&mut self, subject: &K) {
        if let Some(place) = self.find(subject) {
            self.set_deferred(place, |_| true);
        }
    }

    /// Defers the messages for which `is_unproven` returns `true`, and ends the deferral of the others.
    pub(crate) fn defer_only(&mut self, is_unproven: impl Fn(&K) -> bool) {
        for place in Vec::from_iter(self.order.values().copied()) {
            self.set_deferred(place, &is_unproven);
        }
    }

    /// Ends the deferral of all messages of the topic of `subject`.
    pub(crate) fn end_deferral(&mut self, subject: &K) {
        for place in Vec::from_iter(self.topic(subject).map(|(place, _)| place)) {
            self.set_deferred(place, |_| false);
        }
    }

    fn set_deferred(&mut self, place: u32, is_deferred: impl Fn(&K) -> bool) {
        if let Some(item) = self.items.get_mut(place)
            && is_deferred(&item.subject) != (item.rank.tier & DEFERRED != 0)
        {
            self.order.remove(&item.rank);
            item.rank.tier ^= DEFERRED;
            self.order.insert(item.rank, place);
        }
    }

    /// Removes a message and finishes its waiter.
    fn remove(&mut self, place: u32) {
        let Some(item) = self.items.cell(place).and_then(Option::take) else {
            return;
        };
        self.free.push(place);
        self.order.remove(&item.rank);
        let newer = self.topic(&item.subject).find(|(_, it)| it.older == place);
        let newer = newer.map(|(newer, _)| newer);
        if let Some(newer) = newer.and_then(|newer| self.items.get_mut(newer)) {
            newer.older = item.older;
        } else {
            let older = Some(item.older).filter(|&older| older != NOWHERE);
            item.subject.set_newest(&mut self.topics, older);
        }
        self.latest.retain(|&latest| latest != place);
        self.finished.extend(self.waiting.remove(&place));
        // Free the memory of a burst that is over.
        if self.order.is_empty() && self.items.len() > PLACES_KEPT {
            (self.items, self.free) = (Slots(Vec::new()), Vec::new());
        }
    }

    /// Returns `true` if a message about `subject` is queued.
    pub(crate) fn contains(&self, subject: &K) -> bool {
        self.find(subject).is_some()
    }

    /// Selects messages that fit into `room` bytes, highest priority first, and appends them to
    /// `picked`. Each costs its length plus `overhead`. Messages that are in `picked` already are
    /// skipped. Returns the remaining room.
    ///
    /// With [`Preference::Oldest`] the search stops after [`limits::MISFITS_MAX`] messages that do
    /// not fit. The oldest message is still sent eventually, because every message fits into an
    /// empty packet.
    pub(crate) fn pick(&self, mut room: usize, overhead: usize, picked: &mut Vec<Pick>) -> usize {
        if self.is_turn_of_latest
            && self.len() >= MANY
            && let Some(latest) = self.latest.front().and_then(|&place| self.pick_at(place))
        {
            let cost = self.bytes(latest).len().saturating_add(overhead);
            if cost <= room && !picked.contains(&latest) {
                room = room.saturating_sub(cost);
                picked.push(latest);
            }
        }
        let before = picked.len();
        let mut misfits = 0_usize;
        let mut order = self.order.iter();
        while room > overhead
            && let Some((&rank, &place)) = order.next()
        {
            let pick = Pick { rank, place };
            // The rank has the length, so the message is not loaded before it is needed.
            let len = match self.preference {
                Preference::Longest => usize::from(!rank.shortness),
                Preference::Oldest => self.bytes(pick).len(),
            };
            let cost = len.saturating_add(overhead);
            if cost <= room {
                if !picked.iter().take(before).any(|&other| other == pick) {
                    room = room.saturating_sub(cost);
                    picked.push(pick);
                }
                continue;
            }
            match self.preference {
                Preference::Longest => {
                    // No longer message of this tier can fit, so skip to the first one that may.
                    let fits = room.saturating_sub(overhead);
                    order = self.order.since(Bound::Included(&Rank {
                        shortness: shortness(self.preference, fits),
                        age: 0,
                        ..rank
                    }));
                }
                Preference::Oldest => {
                    misfits = misfits.saturating_add(1);
                    if misfits >= limits::MISFITS_MAX {
                        break;
                    }
                }
            }
        }
        room
    }

    fn pick_at(&self, place: u32) -> Option<Pick> {
        let item = self.items.get(place)?;
        Some(Pick {
            rank: item.rank,
            place,
        })
    }

    /// Returns the bytes of a selected message.
    pub(crate) fn bytes(&self, pick: Pick) -> &[u8] {
        self.items
            .get(pick.place)
            .map_or(&[], |item| item.bytes.as_ref())
    }

    /// Counts one transmission of each selected message. Messages that reach `limit` are removed.
    pub(crate) fn sent(&mut self, picked: &[Pick], limit: u32) {
        self.is_turn_of_latest = !self.is_turn_of_latest;
        for &Pick { rank, place } in picked {
            let item = self.items.get_mut(place);
            let Some(item) = item.filter(|item| item.rank == rank) else {
                continue;
            };
            let tier = rank.tier.saturating_add(1);
            if u32::from(tier & !DEFERRED) >= limit {
                self.remove(place);
            } else {
                item.rank = Rank { tier, ..rank };
                self.order.remove(&rank);
                self.order.insert(item.rank, place);
            }
        }
    }

    /// Returns `true` if no waiter is finished.
    pub(crate) const fn is_settled(&self) -> bool {
        self.finished.is_empty()
    }

    /// Takes the finished waiters.
    pub(crate) fn take_finished(&mut self) -> Vec<Waiter> {
        core::mem::take(&mut self.finished)
    }

    /// Re-encodes every message. Each keeps its transmission count and age. Messages for which
    /// `encode` returns `None` are dropped. Returns their number.
    pub(crate) fn reencode(&mut self, mut encode: impl FnMut(&[u8]) -> Option<Box<[u8]>>) -> u64 {
        let mut lost = Vec::new();
        for place in core::mem::take(&mut self.order).into_values() {
            let Some(item) = self.items.get_mut(place) else {
                continue;
            };
            if let Some(bytes) = encode(item.bytes.as_ref()) {
                item.rank = Rank {
                    shortness: shortness(self.preference, bytes.len()),
                    ..item.rank
                };
                item.bytes = bytes.into();
                self.order.insert(item.rank, place);
            } else {
                lost.push(place);
            }
        }
        lost.iter().for_each(|&place| self.remove(place));
        lost.len() as u64
    }

    /// Returns the number of queued messages.
    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }

    /// Returns `true` if the queue is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

/// The length as part of a message's rank. It is ignored with [`Preference::Oldest`].
fn shortness(preference: Preference, len: usize) -> u16 {
    match preference {
        Preference::Longest => !u16::try_from(len).unwrap_or(u16::MAX),
        Preference::Oldest => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    /// Numbers that differ only in their last digit have the same topic.
    impl Subject for usize {
        type Topics = SortedMap<Self, u32>;

        fn newest(&self, topics: &Self::Topics) -> Option<u32> {
            topics.get(&(self / 10)).copied()
        }

        fn set_newest(&self, topics: &mut Self::Topics, place: Option<u32>) {
            match place {
                Some(place) => topics.insert(self / 10, place),
                None => topics.remove(&(self / 10)),
            };
        }
    }

    #[test]
    fn the_messages_of_a_topic_are_found_whichever_of_them_has_left() {
        for gone in 10..13 {
            let mut queue = queue();
            for subject in [10, 20, 11, 12] {
                queue.push(subject, vec![0; 10].into(), None);
            }
            queue.invalidate(&gone);
            for subject in 10..13 {
                assert_eq!(
                    queue.contains(&subject),
                    subject != gone,
                    "{subject}, {gone}"
                );
            }
            queue.invalidate_topic(&gone);
            assert!(queue.len() == 1 && queue.contains(&20), "{gone}");
            queue.invalidate(&20);
            assert!(queue.topics.is_empty(), "{gone}");
        }
    }

    fn queue() -> Broadcasts<usize> {
        Broadcasts::new(Preference::Longest, 8)
    }

    fn fill<K: Subject>(queue: &mut Broadcasts<K>, room: usize, limit: u32) -> Vec<Vec<u8>> {
        let mut picked = Vec::new();
        queue.pick(room, 2, &mut picked);
        let bytes = picked
            .iter()
            .map(|&pick| queue.bytes(pick).to_vec())
            .collect();
        queue.sent(&picked, limit);
        bytes
    }

    #[test]
    fn the_longest_that_fits_goes_first_and_the_newest_of_a_length() {
        let mut queue = queue();
        queue.push(1, vec![1; 10].into(), None);
        queue.push(2, vec![2; 30].into(), None);
        queue.push(3, vec![3; 10].into(), None);
        assert_eq!(fill(&mut queue, 26, 9), [vec![3; 10], vec![1; 10]]);
        assert_eq!(
            fill(&mut queue, 44, 9),
            [vec![2; 30], vec![3; 10]],
            "fewest transmits come first"
        );
    }

    #[test]
    fn a_message_is_sent_up_to_the_limit_and_then_finished() {
        let mut queue = queue();
        queue.push(1, vec![1; 10].into(), Some(Waiter::LeaveIntent));
        assert_eq!(fill(&mut queue, 100, 2).len(), 1);
        assert!(queue.take_finished().is_empty());
        assert_eq!(fill(&mut queue, 100, 2).len(), 1);
        assert_eq!(queue.take_finished(), [Waiter::LeaveIntent]);
        assert!(queue.is_empty());
    }

    #[test]
    fn a_new_word_about_a_subject_replaces_the_old_one_and_finishes_it() {
        let mut queue = queue();
        queue.push(1, vec![1; 10].into(), Some(Waiter::Command(4)));
        queue.push(1, vec![2; 10].into(), None);
        assert_eq!(queue.take_finished(), [Waiter::Command(4)]);
        assert_eq!(fill(&mut queue, 100, 9), [vec![2; 10]]);
    }

    #[test]
    fn the_bound_costs_the_item_of_lowest_priority() {
        let mut queue = queue();
        for subject in 0..8 {
            assert!(
                queue.push(subject, vec![0; 10].into(), None),
                "{subject} fits"
            );
        }
        assert!(!queue.push(8, vec![0; 10].into(), None), "one has to go");
        assert_eq!(queue.len(), 8);
        assert!(!queue.contains(&0) && queue.contains(&8), "the oldest goes");
    }

    #[test]
    fn the_layer_above_sends_its_oldest_first() {
        let mut queue = Broadcasts::<usize>::new(Preference::Oldest, 8);
        for (subject, length) in [(1, 10), (2, 30), (3, 5)] {
            queue.push(subject, vec![0; length].into(), None);
        }
        let mut picked = Vec::new();
        queue.pick(20, 2, &mut picked);
        assert_eq!(
            picked
                .iter()
                .map(|&pick| queue.bytes(pick).len())
                .collect::<Vec<_>>(),
            [10, 5]
        );
    }

    #[test]
    fn a_new_message_of_the_layer_above_does_not_wait_for_hundreds_of_old_ones() {
        let mut queue = Broadcasts::<usize>::new(Preference::Oldest, 1_000);
        for subject in 0..500 {
            queue.push(subject, vec![1; 10].into(), None);
        }
        queue.push(500, vec![2; 10].into(), None);
        for _ in 0..3 {
            assert_eq!(fill(&mut queue, 24, 3), [vec![1; 10], vec![1; 10]]);
            assert_eq!(fill(&mut queue, 24, 3), [vec![2; 10], vec![1; 10]]);
        }
        assert!(!queue.contains(&500), "it was sent three times");
    }

    #[test]
    fn one_more_message_that_does_not_fit_than_the_bound_ends_the_search() {
        for (misfits, found) in [(limits::MISFITS_MAX - 1, 1), (limits::MISFITS_MAX, 0)] {
            let mut queue = Broadcasts::<usize>::new(Preference::Oldest, limits::EVENTS_QUEUED_MAX);
            for subject in 0..misfits {
                queue.push(subject, vec![0; 30].into(), None);
            }
            queue.push(misfits, vec![0; 5].into(), None);
            let mut picked = Vec::new();
            queue.pick(20, 2, &mut picked);
            assert_eq!(picked.len(), found, "behind {misfits}");
            assert_eq!(
                fill(&mut queue, 32, 9),
                [vec![0; 30]],
                "the oldest has its turn where there is room"
            );
        }
    }

    #[test]
    fn who_waits_for_a_message_that_cannot_be_sent_waits_no_longer() {
        let mut queue = queue();
        queue.push(1, vec![1; 10].into(), Some(Waiter::Command(4)));
        queue.refuse(&1, Some(Waiter::Command(5)));
        assert_eq!(
            queue.take_finished(),
            [Waiter::Command(4), Waiter::Command(5)]
        );
        assert!(queue.is_empty());
    }

    #[test]
    fn what_was_picked_is_not_picked_again_for_the_same_packet() {
        let mut queue = queue();
        queue.push(1, vec![1; 10].into(), None);
        let mut picked = Vec::new();
        queue.pick(100, 2, &mut picked);
        queue.pick(100, 2, &mut picked);
        assert_eq!(picked.len(), 1);
    }
}
