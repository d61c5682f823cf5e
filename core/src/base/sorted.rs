//! Ordered maps and sets for all states of a node.
//!
//! They do the same as `BTreeMap` and `BTreeSet`, with a tenth of the code for each type of key and
//! value. A node has about fifty types, which were a third of the compiled core.

use alloc::vec::{self, Vec};
use core::borrow::Borrow;
use core::fmt;
use core::iter::Flatten;
use core::ops::{Bound, RangeBounds};
use core::slice;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Maximum entries of a chunk. An insertion moves no more than these, and now and then the list of
/// chunks. Chunks are allocated with this capacity, so that a freed one fits the next.
const CHUNK: usize = 32;
/// Number of chunks from which they take [`LONG_CHUNK`] entries. A peer can list a million names,
/// and moving a list of short chunks for them would take seconds.
const MANY_CHUNKS: usize = 2_048;
const LONG_CHUNK: usize = 256;
/// Maximum entries for which an empty map keeps its memory. Many maps often have one entry for a
/// moment.
const KEPT: usize = 4;

/// An ordered map: sorted chunks of sorted entries. Only the first chunk of an empty map may be
/// empty.
#[derive(Clone)]
pub(crate) struct SortedMap<K, V> {
    chunks: Vec<Chunk<K, V>>,
    len: usize,
}

/// Neighbouring entries of a map.
#[derive(Clone)]
pub(crate) struct Chunk<K, V> {
    /// No key of this chunk is below it, and all keys of earlier chunks are. With it, a search reads
    /// the entries of only one chunk. That of the first chunk has no meaning.
    floor: K,
    entries: Vec<(K, V)>,
}

impl<K, V> IntoIterator for Chunk<K, V> {
    type Item = (K, V);
    type IntoIter = vec::IntoIter<(K, V)>;

    fn into_iter(self) -> Self::IntoIter {
        self.entries.into_iter()
    }
}

impl<K, V> SortedMap<K, V> {
    pub(crate) const fn new() -> Self {
        Self {
            chunks: Vec::new(),
            len: 0,
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new();
    }

    pub(crate) fn iter(&self) -> Iter<'_, K, V> {
        Iter {
            chunks: self.chunks.iter(),
            entries: [].iter(),
        }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub(crate) fn into_values(self) -> impl Iterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    pub(crate) fn first_key_value(&self) -> Option<(&K, &V)> {
        self.at((0, 0)).map(|(key, value)| (key, value))
    }

    pub(crate) fn last_key_value(&self) -> Option<(&K, &V)> {
        self.chunks
            .last()?
            .entries
            .last()
            .map(|(key, value)| (key, value))
    }

    pub(crate) fn pop_first(&mut self) -> Option<(K, V)> {
        self.take((0, 0))
    }

    pub(crate) fn pop_last(&mut self) -> Option<(K, V)> {
        let chunk = self.chunks.len().checked_sub(1)?;
        self.take((chunk, self.chunks.last()?.entries.len().saturating_sub(1)))
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        self.chunks
            .iter_mut()
            .for_each(|chunk| chunk.entries.retain_mut(|(key, value)| keep(key, value)));
        self.chunks.retain(|chunk| !chunk.entries.is_empty());
        self.len = self
            .chunks
            .iter()
            .fold(0, |sum, chunk| sum.saturating_add(chunk.entries.len()));
    }

    /// Removes the entry at a place.
    fn take(&mut self, (number, place): Place) -> Option<(K, V)> {
        let chunk = &mut self.chunks.get_mut(number)?.entries;
        chunk.get(place)?;
        let entry = chunk.remove(place);
        let left = chunk.len();
        self.len = self.len.saturating_sub(1);
        if left == 0 {
            if self.len > 0 || chunk.capacity() > KEPT {
                self.chunks.remove(number);
            }
        } else if let Some(next) = self.chunks.get(number.saturating_add(1))
            && left.saturating_add(next.entries.len()) <= CHUNK / 2
        {
            let mut next = self.chunks.remove(number.saturating_add(1));
            self.chunks
                .get_mut(number)?
                .entries
                .append(&mut next.entries);
        }
        Some(entry)
    }

    /// Inserts an entry at a place. Returns the place that it has then.
    fn put(&mut self, (number, place): Place, entry: (K, V)) -> Place
    where
        K: Clone,
    {
        self.len = self.len.saturating_add(1);
        let is_huge = self.chunks.len() >= MANY_CHUNKS;
        let most = if is_huge { LONG_CHUNK } else { CHUNK };
        let Some(Chunk { entries: chunk, .. }) = self.chunks.get_mut(number) else {
            self.add_chunk(number, Vec::from([entry]));
            return (number, 0);
        };
        if chunk.len() < most {
            chunk.insert(place, entry);
            return (number, place);
        }
        // Entries often arrive in order. Then the chunks before the last one stay full.
        let len = chunk.len();
        let middle = if place == len { len } else { len / 2 };
        let mut next = Vec::with_capacity(CHUNK);
        next.extend(chunk.drain(middle..));
        let at = match place.checked_sub(middle) {
            None => {
                chunk.insert(place, entry);
                (number, place)
            }
            Some(place) => {
                next.insert(place, entry);
                (number.saturating_add(1), place)
            }
        };
        self.add_chunk(number.saturating_add(1), next);
        at
    }

    fn add_chunk(&mut self, number: usize, entries: Vec<(K, V)>)
    where
        K: Clone,
    {
        if let Some(floor) = entries.first().map(|(key, _)| key.clone()) {
            self.chunks.insert(number, Chunk { floor, entries });
        }
    }

    fn at(&self, (number, place): Place) -> Option<&(K, V)> {
        self.chunks.get(number)?.entries.get(place)
    }

    fn at_mut(&mut self, (number, place): Place) -> Option<&mut (K, V)> {
        self.chunks.get_mut(number)?.entries.get_mut(place)
    }
}

/// The number of a chunk, and a position in it.
type Place = (usize, usize);

impl<K: Ord + Clone, V> SortedMap<K, V> {
    /// Returns the place of a key, or the place at which it belongs. Most maps are empty most of
    /// the time.
    #[inline]
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Place, Place>
    where
        K: Borrow<Q>,
    {
        if self.is_empty() {
            Err((0, 0))
        } else {
            self.search(key)
        }
    }

    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Place, Place>
    where
        K: Borrow<Q>,
    {
        let later = self.chunks.get(1..).unwrap_or_default();
        let number = later.partition_point(|chunk| chunk.floor.borrow() <= key);
        let chunk = self.chunks.get(number).map_or(&[][..], |it| &it.entries);
        let found = chunk.binary_search_by(|(other, _)| other.borrow().cmp(key));
        found
            .map(|place| (number, place))
            .map_err(|place| (number, place))
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.find(key)
            .ok()
            .and_then(|place| self.at(place))
            .map(|(_, value)| value)
    }

    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.find(key)
            .ok()
            .and_then(|place| self.at_mut(place))
            .map(|(_, value)| value)
    }

    pub(crate) fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).is_ok()
    }

    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok(place) => self
                .at_mut(place)
                .map(|(_, old)| core::mem::replace(old, value)),
            Err(place) => {
                self.put(place, (key, value));
                None
            }
        }
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.find(key)
            .ok()
            .and_then(|place| self.take(place))
            .map(|(_, value)| value)
    }

    /// Returns the value of a key. Inserts one first if there is none.
    #[expect(
        clippy::indexing_slicing,
        reason = "the entry has just been found or inserted"
    )]
    pub(crate) fn get_or_insert_with(&mut self, key: K, value: impl FnOnce() -> V) -> &mut V {
        let (number, place) = self
            .find(&key)
            .unwrap_or_else(|place| self.put(place, (key, value())));
        &mut self.chunks[number].entries[place].1
    }

    /// Returns the entries from a bound on.
    pub(crate) fn since(&self, start: Bound<&K>) -> Iter<'_, K, V> {
        let (number, place) = match start {
            Bound::Unbounded => return self.iter(),
            Bound::Included(key) => self.find(key).unwrap_or_else(|place| place),
            Bound::Excluded(key) => self.find(key).map_or_else(
                |place| place,
                |(number, place)| (number, place.saturating_add(1)),
            ),
        };
        let mut chunks = self.chunks.get(number..).unwrap_or_default().iter();
        let entries = chunks
            .next()
            .and_then(|chunk| chunk.entries.get(place..))
            .unwrap_or_default()
            .iter();
        Iter { chunks, entries }
    }

    /// Returns the entries whose keys are in a range.
    pub(crate) fn range(&self, range: impl RangeBounds<K>) -> impl Iterator<Item = (&K, &V)> {
        self.since(range.start_bound())
            .take_while(move |(key, _)| range.contains(key))
    }
}

/// The entries of a map in order.
pub(crate) struct Iter<'a, K, V> {
    chunks: slice::Iter<'a, Chunk<K, V>>,
    entries: slice::Iter<'a, (K, V)>,
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.entries.next() {
                return Some((key, value));
            }
            self.entries = self.chunks.next()?.entries.iter();
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let len = self.chunks.clone().fold(self.entries.len(), |sum, chunk| {
            sum.saturating_add(chunk.entries.len())
        });
        (len, Some(len))
    }
}

impl<K, V> ExactSizeIterator for Iter<'_, K, V> {}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: Ord + Clone, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = Flatten<vec::IntoIter<Chunk<K, V>>>;

    fn into_iter(self) -> Self::IntoIter {
        self.chunks.into_iter().flatten()
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<K: Serialize, V: Serialize> Serialize for SortedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self)
    }
}

impl<'de, K: Ord + Clone + Deserialize<'de>, V: Deserialize<'de>> Deserialize<'de>
    for SortedMap<K, V>
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<(K, V)>::deserialize(deserializer).map(Self::from_iter)
    }
}

/// An ordered set.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent, bound(deserialize = "T: Ord + Clone + Deserialize<'de>"))]
pub(crate) struct SortedSet<T>(SortedMap<T, ()>);

impl<T> SortedSet<T> {
    pub(crate) const fn new() -> Self {
        Self(SortedMap::new())
    }

    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.keys()
    }

    pub(crate) fn first(&self) -> Option<&T> {
        self.iter().next()
    }

    pub(crate) fn pop_first(&mut self) -> Option<T> {
        self.0.pop_first().map(|(value, ())| value)
    }

    pub(crate) fn pop_last(&mut self) -> Option<T> {
        self.0.pop_last().map(|(value, ())| value)
    }
}

impl<T: Ord + Clone> SortedSet<T> {
    pub(crate) fn contains<Q: Ord + ?Sized>(&self, value: &Q) -> bool
    where
        T: Borrow<Q>,
    {
        self.0.contains_key(value)
    }

    /// Returns `false` if the set had the value.
    pub(crate) fn insert(&mut self, value: T) -> bool {
        self.0.insert(value, ()).is_none()
    }

    /// Returns `true` if the set had the value.
    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, value: &Q) -> bool
    where
        T: Borrow<Q>,
    {
        self.0.remove(value).is_some()
    }
}

impl<T> Default for SortedSet<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: fmt::Debug> fmt::Debug for SortedSet<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

impl<T: Ord + Clone> FromIterator<T> for SortedSet<T> {
    fn from_iter<I: IntoIterator<Item = T>>(values: I) -> Self {
        Self(values.into_iter().map(|value| (value, ())).collect())
    }
}

impl<T> IntoIterator for SortedSet<T> {
    type Item = T;
    type IntoIter = core::iter::Map<<SortedMap<T, ()> as IntoIterator>::IntoIter, fn((T, ())) -> T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter().map(|(value, ())| value)
    }
}

impl<T: Ord + Clone> Extend<T> for SortedSet<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, values: I) {
        for value in values {
            self.insert(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use super::*;
    use crate::base::rng::{Purpose, Rng, Seed};

    impl<K: Ord, V> SortedMap<K, V> {
        fn check(&self) {
            let entries: Vec<&K> = self.keys().collect();
            assert!(entries.is_sorted_by(|one, other| one < other));
            assert_eq!(entries.len(), self.len);
            let lengths = || self.chunks.iter().map(|chunk| chunk.entries.len());
            let is_huge = self.chunks.len() >= MANY_CHUNKS;
            let most = if is_huge { LONG_CHUNK } else { CHUNK };
            assert!(lengths().all(|len| len <= most));
            assert!(lengths().all(|len| len > 0) || self.chunks.len() == 1);
        }
    }

    #[test]
    fn a_map_does_what_a_btree_map_does() {
        let mut rng = Rng::new(Seed::simulated(7));
        let (mut map, mut model) = (SortedMap::new(), BTreeMap::new());
        for round in 0..40_000_u64 {
            // It grows to about a thousand entries, shrinks to none, and grows again.
            let grows = round % 10_000 < 4_000;
            let key = rng.index(Purpose::ProbeOrder, 2_000);
            match rng.index(Purpose::ProbeOrder, if grows { 8 } else { 24 }) {
                0..4 => assert_eq!(map.insert(key, round), model.insert(key, round)),
                4 => assert_eq!(
                    map.get_or_insert_with(key, || round),
                    model.entry(key).or_insert(round)
                ),
                5 => assert_eq!(
                    (map.pop_first(), map.pop_last()),
                    (model.pop_first(), model.pop_last())
                ),
                _ => assert_eq!(map.remove(&key), model.remove(&key)),
            }
            assert_eq!(
                (map.get(&key), map.contains_key(&key)),
                (model.get(&key), model.contains_key(&key))
            );
            assert_eq!(
                (map.first_key_value(), map.last_key_value()),
                (model.first_key_value(), model.last_key_value())
            );
            if round % 100 == 0 {
                map.check();
                assert!(map.iter().eq(&model));
                for bound in [
                    Bound::Included(&key),
                    Bound::Excluded(&key),
                    Bound::Unbounded,
                ] {
                    assert!(map.since(bound).eq(model.range((bound, Bound::Unbounded))));
                }
            }
        }
        map.retain(|key, _| key % 3 == 0);
        model.retain(|key, _| key % 3 == 0);
        map.check();
        assert!(map.into_iter().eq(model));
    }

    #[test]
    fn entries_that_arrive_in_order_fill_their_chunks() {
        let map: SortedMap<usize, ()> = (0..CHUNK * 3).map(|key| (key, ())).collect();
        assert_eq!(map.chunks.len(), 3);
    }

    #[test]
    fn a_huge_map_has_few_chunks_even_if_each_key_is_the_lowest_so_far() {
        let map: SortedMap<usize, ()> = (0..200_000).rev().map(|key| (key, ())).collect();
        map.check();
        assert!(map.chunks.len() < 2 * MANY_CHUNKS, "{}", map.chunks.len());
    }

    #[test]
    fn a_checkpoint_has_the_bytes_of_a_btree_map() {
        let entries = [(3, "c"), (1, "a"), (2, "b")];
        let map: SortedMap<u32, &str> = entries.into_iter().collect();
        let bytes = postcard::to_allocvec(&map).expect("encodes");
        assert_eq!(
            bytes,
            postcard::to_allocvec(&BTreeMap::from(entries)).expect("encodes")
        );
        assert_eq!(
            postcard::from_bytes::<SortedMap<u32, &str>>(&bytes),
            Ok(map)
        );
    }
}
