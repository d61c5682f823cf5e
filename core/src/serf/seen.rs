//! Duplicate detection for user events and queries, by Lamport time (protocol.md 2.7, 2.8).

use alloc::vec::Vec;
use core::hash::{BuildHasher, Hash};
use core::ops::Range;

use serde::{Deserialize, Serialize};

use crate::base::hash_key::HashKey;
use crate::base::lamport::{LamportClock, LamportTime};
use crate::base::limits;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::state::ctx::Ctx;
#[cfg(feature = "record")]
use crate::state::stable::StableSeen;

/// The items seen at the last [`limits::SEEN_TIMES`] Lamport times, in order of arrival.
///
/// Upstream's ring has a slot for each time modulo 512. A window sorted by time gives the same
/// result, and keeps the order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Seen<T> {
    clock: LamportClock,
    /// Hash key of the index. It is secret, because peers choose the items and must not be able to
    /// choose their hashes.
    key: HashKey,
    times: SortedMap<LamportTime, At<T>>,
    /// Older items are rejected.
    min: LamportTime,
    /// The same, until [`Self::unskip`].
    skipped: LamportTime,
    len: usize,
    bytes: usize,
    len_max: usize,
    bytes_max: usize,
}

/// The items of one Lamport time. Peers control their number, so an index replaces a linear search.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct At<T> {
    items: Vec<T>,
    /// Hash and position of each item.
    index: SortedSet<(u64, usize)>,
    /// The sum of [`Weight::digest`] of the items.
    digest: u64,
}

impl<T> At<T> {
    const fn new() -> Self {
        Self {
            items: Vec::new(),
            index: SortedSet::new(),
            digest: 0,
        }
    }

    /// Returns `true` if `told` is present. It is compared only with items that have the same hash.
    fn has<Q>(&self, hash: u64, told: &Q) -> bool
    where
        T: PartialEq<Q>,
    {
        let mut alike = self.index.range((hash, 0)..=(hash, usize::MAX));
        alike.any(|&(_, place)| self.items.get(place).is_some_and(|item| item == told))
    }

    fn push(&mut self, hash: u64, item: T) {
        self.index.insert((hash, self.items.len()));
        self.items.push(item);
    }
}

/// The size of an item in bytes, for the limit on memory.
pub(crate) trait Weight {
    fn bytes(&self) -> usize;

    /// Returns a hash that is the same on all nodes, for kinds of items that nodes compare.
    fn digest(&self, _ltime: LamportTime) -> u64 {
        0
    }
}

impl<T: Weight> Seen<T> {
    pub(super) fn new(key: HashKey, len_max: usize, bytes_max: usize) -> Self {
        Self {
            clock: LamportClock::default(),
            key,
            times: SortedMap::new(),
            min: LamportTime(0),
            skipped: LamportTime(0),
            len: 0,
            bytes: 0,
            len_max,
            bytes_max,
        }
    }

    /// Returns the Lamport time of the next item.
    pub(crate) const fn time(&self) -> LamportTime {
        self.clock.time()
    }

    pub(super) const fn clock(&mut self) -> &mut LamportClock {
        &mut self.clock
    }

    /// Handles an item from a peer or from this node. Returns `false` if it is a duplicate, or if its
    /// Lamport time is too old or not plausible. `time` and `memory` name the limits in the log.
    pub(super) fn hear<Q: Into<T> + Hash>(
        &mut self,
        ctx: &mut Ctx<'_>,
        ltime: LamportTime,
        told: Q,
        [time, memory]: [&'static str; 2],
    ) -> bool
    where
        T: PartialEq<Q>,
    {
        let is_plausible = self.clock.believes(ctx.now, ltime);
        if !ctx.check_time(is_plausible, time) {
            return false;
        }
        self.clock.witness(ltime);
        if !self.admit(self.clock.time(), ltime, told) {
            return false;
        }
        let lost = self.shrink();
        if lost > 0 {
            ctx.dropped(memory, self.len_max, lost);
        }
        true
    }

    /// Adds an item with Lamport time `ltime` while the clock is at `clock`. Returns `false` if it
    /// is a duplicate or too old.
    fn admit<Q: Into<T> + Hash>(&mut self, clock: LamportTime, ltime: LamportTime, told: Q) -> bool
    where
        T: PartialEq<Q>,
    {
        if ltime < self.since(clock) {
            return false;
        }
        let hash = self.key.hash_one(&told);
        let at = self.times.get_or_insert_with(ltime, At::new);
        if at.has(hash, &told) {
            return false;
        }
        let item: T = told.into();
        self.len = self.len.saturating_add(1);
        self.bytes = self.bytes.saturating_add(item.bytes());
        at.digest = at.digest.wrapping_add(item.digest(ltime));
        at.push(hash, item);
        while self
            .times
            .first_key_value()
            .is_some_and(|(&oldest, _)| oldest < window_start(clock))
        {
            self.drop_oldest();
        }
        true
    }

    /// Drops the oldest Lamport times until all limits are met. Dropped times are not accepted
    /// again. Returns the number of dropped items.
    fn shrink(&mut self) -> u64 {
        let before = self.len;
        while self.len > self.len_max || self.bytes > self.bytes_max {
            if let Some(oldest) = self.drop_oldest() {
                self.min = self.min.max(LamportTime(oldest.0.saturating_add(1)));
            }
        }
        before.saturating_sub(self.len) as u64
    }

    fn drop_oldest(&mut self) -> Option<LamportTime> {
        let (ltime, At { items, .. }) = self.times.pop_first()?;
        self.len = self.len.saturating_sub(items.len());
        self.bytes = items
            .iter()
            .fold(self.bytes, |bytes, item| bytes.saturating_sub(item.bytes()));
        Some(ltime)
    }

    /// Rejects items older than `min` from now on.
    pub(super) fn raise_min(&mut self, min: LamportTime) {
        self.min = self.min.max(min);
    }

    /// Rejects items older than `min` until [`Self::unskip`].
    pub(super) fn skip(&mut self, min: LamportTime) {
        self.skipped = self.skipped.max(min);
    }

    /// Accepts the items again that [`Self::skip`] has excluded.
    pub(super) const fn unskip(&mut self) {
        self.skipped = LamportTime(0);
    }

    /// Returns `true` if an item would be accepted as new.
    pub(super) fn is_new<Q: Hash>(&self, ltime: LamportTime, told: &Q) -> bool
    where
        T: PartialEq<Q>,
    {
        let has = |at: &At<T>| at.has(self.key.hash_one(told), told);
        ltime >= self.oldest() && !self.times.get(&ltime).is_some_and(has)
    }

    /// Continues after an earlier run, which saw `last`. Zero means that it saw none.
    pub(super) fn recall(&mut self, last: LamportTime) {
        self.clock.witness(last);
        if last > LamportTime(0) {
            self.raise_min(LamportTime(last.0.saturating_add(1)));
        }
    }

    /// Returns the oldest Lamport time that is accepted while the clock is at `clock`.
    fn since(&self, clock: LamportTime) -> LamportTime {
        self.min.max(self.skipped).max(window_start(clock))
    }

    /// Returns the oldest Lamport time that is accepted.
    pub(super) fn oldest(&self) -> LamportTime {
        self.since(self.time())
    }

    /// Returns the digest of the remembered items with these Lamport times.
    pub(super) fn digest(&self, range: Range<LamportTime>) -> u64 {
        let times = self.times.iter().filter(|(ltime, _)| range.contains(ltime));
        times.fold(0, |sum, (_, at)| sum.wrapping_add(at.digest))
    }

    /// Returns all remembered items, oldest first.
    pub(super) fn times(&self) -> impl Iterator<Item = (LamportTime, &[T])> {
        self.times
            .iter()
            .map(|(&ltime, at)| (ltime, at.items.as_slice()))
    }

    /// Checks that the window is consistent.
    pub(super) fn check(&self, clock: LamportTime) -> Result<(), alloc::string::String> {
        let items = self
            .times
            .values()
            .fold(0_usize, |sum, at| sum.saturating_add(at.items.len()));
        if let Some((ltime, at)) = self
            .times
            .iter()
            .find(|(_, at)| at.items.len() != at.index.len())
        {
            return Err(alloc::format!(
                "{} of {} items of {ltime} are found",
                at.index.len(),
                at.items.len()
            ));
        }
        if items != self.len || self.len > self.len_max || self.bytes > self.bytes_max {
            return Err(alloc::format!(
                "{items} items are remembered, {} of {} bytes are counted",
                self.len,
                self.bytes
            ));
        }
        match self.times.last_key_value() {
            Some((&last, _)) if last >= clock && clock.0 < u64::MAX => Err(alloc::format!(
                "an item of {last} is remembered while the clock shows {clock}"
            )),
            Some(_) | None => Ok(()),
        }
    }
}

#[cfg(feature = "record")]
impl<T: Weight> Seen<T> {
    /// Returns the state that survives an upgrade.
    pub(super) fn save<S>(&self, stable: impl Fn(&T) -> S) -> StableSeen<S> {
        let items = self
            .times()
            .flat_map(|(ltime, items)| items.iter().map(move |item| (ltime, item)));
        StableSeen {
            clock: self.time(),
            min: self.min.max(self.skipped),
            items: items.map(|(ltime, item)| (ltime, stable(item))).collect(),
        }
    }

    /// Loads that state. `insert` passes each item to [`Self::insert`].
    pub(super) fn load<S>(&mut self, saved: StableSeen<S>, insert: fn(&mut Self, LamportTime, S)) {
        let last = LamportTime(saved.clock.0.saturating_sub(1));
        self.clock.witness(last);
        for (ltime, item) in saved.items {
            insert(self, ltime, item);
        }
        self.shrink();
        self.raise_min(saved.min);
    }

    /// Remembers an item that was delivered before the upgrade.
    pub(super) fn insert<Q: Into<T> + Hash>(&mut self, ltime: LamportTime, told: Q)
    where
        T: PartialEq<Q>,
    {
        if ltime < self.time() {
            self.admit(self.time(), ltime, told);
        }
    }

    /// Returns the highest Lamport time that was delivered or is rejected.
    pub(super) fn last(&self) -> LamportTime {
        let rejected = LamportTime(self.min.0.saturating_sub(1));
        let newest = self.times.last_key_value();
        newest.map_or(rejected, |(&ltime, _)| ltime.max(rejected))
    }
}

const fn window_start(clock: LamportTime) -> LamportTime {
    LamportTime(clock.0.saturating_sub(limits::SEEN_TIMES))
}

#[cfg(test)]
mod tests {
    use core::cell::Cell;
    use core::hash::Hasher;

    use super::*;

    /// A test item that counts how often it is compared.
    struct Told<'a> {
        number: u32,
        /// The value that is hashed.
        hashed: u32,
        compared: &'a Cell<usize>,
    }

    #[derive(Clone, Debug, Serialize, Deserialize)]
    struct Item(u32);

    impl Weight for Item {
        fn bytes(&self) -> usize {
            4
        }
    }

    impl Hash for Told<'_> {
        fn hash<H: Hasher>(&self, state: &mut H) {
            state.write_u32(self.hashed);
        }
    }

    impl From<Told<'_>> for Item {
        fn from(told: Told<'_>) -> Self {
            Self(told.number)
        }
    }

    impl PartialEq<Told<'_>> for Item {
        fn eq(&self, told: &Told<'_>) -> bool {
            told.compared.set(told.compared.get() + 1);
            self.0 == told.number
        }
    }

    const AT: LamportTime = LamportTime(5);
    const CLOCK: LamportTime = LamportTime(6);

    #[test]
    fn a_repeated_item_is_compared_with_itself_alone_however_many_there_are_at_its_time() {
        let compared = Cell::new(0);
        let told = |number| Told {
            number,
            hashed: number,
            compared: &compared,
        };
        let mut seen: Seen<Item> = Seen::new(HashKey(1, 2), limits::EVENTS_SEEN_MAX, usize::MAX);
        let most = 8_000;
        for number in 0..most {
            assert!(seen.admit(CLOCK, AT, told(number)));
        }
        assert_eq!(
            compared.get(),
            0,
            "nothing that is news was like anything before it"
        );
        for _ in 0..100 {
            assert!(!seen.admit(CLOCK, AT, told(most - 1)));
        }
        assert_eq!(compared.get(), 100);
        let numbers: Vec<u32> = seen
            .times()
            .flat_map(|(_, items)| items.iter().map(|item| item.0))
            .collect();
        assert!(
            numbers.iter().copied().eq(0..most),
            "in the order of arrival"
        );
    }

    #[test]
    fn items_of_one_hash_are_told_apart_and_a_restored_window_knows_them() {
        let compared = Cell::new(0);
        let told = |number| Told {
            number,
            hashed: 7,
            compared: &compared,
        };
        let mut seen: Seen<Item> = Seen::new(HashKey(1, 2), 8, usize::MAX);
        assert!((0..4).all(|number| seen.admit(CLOCK, AT, told(number))));
        let bytes = postcard::to_allocvec(&seen).expect("encodes");
        let mut seen: Seen<Item> = postcard::from_bytes(&bytes).expect("decodes");
        assert!((0..4).all(|number| !seen.admit(CLOCK, AT, told(number))));
        assert!(seen.admit(CLOCK, AT, told(4)));
        seen.check(CLOCK).expect("agrees with itself");
    }

    #[test]
    fn what_is_forgotten_is_gone_from_the_index_too() {
        let compared = Cell::new(0);
        let told = |number| Told {
            number,
            hashed: number,
            compared: &compared,
        };
        let mut seen: Seen<Item> = Seen::new(HashKey(1, 2), 4, usize::MAX);
        for number in 0..4 {
            seen.admit(CLOCK, AT, told(number));
        }
        assert!(seen.admit(CLOCK, LamportTime(4), told(0)));
        assert_eq!(
            (
                seen.shrink(),
                seen.times.values().map(|at| at.index.len()).sum()
            ),
            (1, 4)
        );
        seen.check(CLOCK).expect("agrees with itself");
        assert!(
            !seen.admit(CLOCK, LamportTime(4), told(0)),
            "older than all that is remembered"
        );
    }
}
