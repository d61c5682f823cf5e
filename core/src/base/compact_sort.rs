//! Sorting with one copy of the algorithm. The standard sorts add about 10 kB of code for each type
//! and closure, which made them a tenth of the binary. Only hot paths use those.

use alloc::vec::Vec;
use core::cmp::Ordering;

/// Stable sorts of a slice. They allocate one index for each item.
pub trait CompactSort<T> {
    /// Sorts by a comparison.
    fn compact_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts by a key, which is computed for every comparison.
    fn compact_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.compact_sort_by(|one, other| key(one).cmp(&key(other)));
    }

    /// Sorts by the items' own order.
    fn compact_sort(&mut self)
    where
        T: Ord,
    {
        self.compact_sort_by(T::cmp);
    }
}

impl<T> CompactSort<T> for [T] {
    fn compact_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let mut sources = sorted_indexes(self.len(), &mut |one, other| {
            compare(&self[one], &self[other])
        });
        for place in 0..self.len() {
            // An item from an earlier place has been swapped away, to the place that is noted there.
            let mut source = sources[place];
            while source < place {
                source = sources[source];
            }
            sources[place] = source;
            self.swap(place, source);
        }
    }
}

#[inline(never)]
fn sorted_indexes(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes = Vec::from_iter(0..len);
    indexes.sort_unstable_by(|&one, &other| compare(one, other).then(one.cmp(&other)));
    indexes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_like_the_standard_stable_sort() {
        for len in 0..200_u32 {
            let draw = |at: u32| (at.wrapping_add(len).wrapping_mul(0x9e37_79b1) >> 27, at);
            let mut items = Vec::from_iter((0..len).map(draw));
            let mut wanted = items.clone();
            wanted.sort_by_key(|item| item.0);
            items.compact_sort_by_key(|item| item.0);
            assert_eq!(items, wanted);
        }
    }
}
