//! A map from members to values, for data that thousands of members can have at once.
//!
//! A lookup reads two places in memory, and one if the member has no value. A binary search reads a
//! dozen, and in a large cluster none of them is in the processor's cache.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::base::limits;
use crate::base::types::Slot;

/// Slots of a page.
const PAGE: u32 = u64::BITS;
/// Maximum values for which an empty map keeps its memory.
const KEPT: usize = 4;

/// Values by slot, in pages of neighbouring slots.
#[derive(Clone)]
pub(crate) struct SlotMap<V> {
    pages: Vec<Page<V>>,
    len: usize,
}

#[derive(Clone)]
struct Page<V> {
    /// One bit for each slot that has a value.
    used: u64,
    /// Their values in slot order, without gaps.
    values: Vec<V>,
}

impl<V> Page<V> {
    const EMPTY: Self = Self {
        used: 0,
        values: Vec::new(),
    };

    /// Returns the index of the value of a slot's `bit`, or the index at which it belongs.
    const fn find(&self, bit: u64) -> Result<usize, usize> {
        let before = (self.used & bit.wrapping_sub(1)).count_ones() as usize;
        if self.used & bit == 0 {
            Err(before)
        } else {
            Ok(before)
        }
    }
}

/// Returns the number of a slot's page, and its bit there.
const fn locate(slot: Slot) -> (usize, u64) {
    ((slot.0 / PAGE) as usize, 1 << (slot.0 % PAGE))
}

impl<V> SlotMap<V> {
    pub(crate) const fn new() -> Self {
        Self {
            pages: Vec::new(),
            len: 0,
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn contains(&self, slot: Slot) -> bool {
        let (number, bit) = locate(slot);
        (self.pages.get(number)).is_some_and(|page| page.used & bit != 0)
    }

    pub(crate) fn get(&self, slot: Slot) -> Option<&V> {
        let (number, bit) = locate(slot);
        let page = self.pages.get(number)?;
        page.values.get(page.find(bit).ok()?)
    }

    pub(crate) fn get_mut(&mut self, slot: Slot) -> Option<&mut V> {
        let (number, bit) = locate(slot);
        let page = self.pages.get_mut(number)?;
        let index = page.find(bit).ok()?;
        page.values.get_mut(index)
    }

    /// Sets the value of a slot, and returns the one before.
    pub(crate) fn insert(&mut self, slot: Slot, value: V) -> Option<V> {
        let (number, bit) = locate(slot);
        if number >= self.pages.len() {
            self.pages.resize_with(number + 1, || Page::EMPTY);
        }
        let page = self.pages.get_mut(number)?;
        match page.find(bit) {
            Ok(index) => Some(core::mem::replace(page.values.get_mut(index)?, value)),
            Err(index) => {
                page.used |= bit;
                page.values.insert(index, value);
                self.len += 1;
                None
            }
        }
    }

    pub(crate) fn remove(&mut self, slot: Slot) -> Option<V> {
        let (number, bit) = locate(slot);
        let page = self.pages.get_mut(number)?;
        let value = page.values.remove(page.find(bit).ok()?);
        page.used &= !bit;
        self.len -= 1;
        if page.used == 0 && (number > 0 || page.values.capacity() > KEPT) {
            *page = Page::EMPTY;
        }
        if self.len == 0 {
            self.pages.truncate(1);
            self.pages.shrink_to(KEPT);
        }
        Some(value)
    }

    /// Returns the entries in slot order.
    pub(crate) fn iter(&self) -> Iter<'_, V> {
        Iter {
            pages: self.pages.iter().enumerate(),
            first: 0,
            used: 0,
            values: [].iter(),
            left: self.len,
        }
    }

    /// Returns the slots that have a value, in order.
    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.iter().map(|(slot, _)| slot)
    }
}

/// The entries of a map in slot order.
pub(crate) struct Iter<'a, V> {
    pages: core::iter::Enumerate<core::slice::Iter<'a, Page<V>>>,
    /// The first slot of the current page, and the bits and values that are left of it.
    first: u32,
    used: u64,
    values: core::slice::Iter<'a, V>,
    left: usize,
}

impl<'a, V> Iterator for Iter<'a, V> {
    type Item = (Slot, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        while self.used == 0 {
            let (number, page) = self.pages.next()?;
            self.first = u32::try_from(number).ok()?.checked_mul(PAGE)?;
            (self.used, self.values) = (page.used, page.values.iter());
        }
        let slot = Slot(self.first | self.used.trailing_zeros());
        self.used &= self.used - 1;
        Some((slot, self.values.next()?))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl<V> Default for SlotMap<V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<V: fmt::Debug> fmt::Debug for SlotMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<V: Serialize> Serialize for SlotMap<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<'de, V: Deserialize<'de>> Deserialize<'de> for SlotMap<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut map = Self::new();
        for (slot, value) in Vec::<(Slot, V)>::deserialize(deserializer)? {
            // The highest slot decides how many pages are allocated.
            if slot.0 as usize >= limits::MEMBERS_MAX {
                return Err(serde::de::Error::custom("no table has such a slot"));
            }
            map.insert(slot, value);
        }
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use super::*;
    use crate::base::rng::{Purpose, Rng, Seed};

    #[test]
    fn a_map_does_what_a_btree_map_does_and_gives_its_memory_back() {
        let mut rng = Rng::new(Seed::simulated(7));
        let (mut map, mut model) = (SlotMap::new(), BTreeMap::new());
        for round in 0..20_000_u32 {
            let slot = Slot(rng.index(Purpose::ProbeOrder, 500) as u32);
            // Phases that fill the map alternate with phases that nearly empty it.
            let inserts = if round % 5_000 < 2_000 { 15 } else { 1 };
            if rng.index(Purpose::ProbeOrder, 16) < inserts {
                assert_eq!(map.insert(slot, round), model.insert(slot, round));
            } else {
                assert_eq!(map.remove(slot), model.remove(&slot));
            }
            let other = Slot(rng.index(Purpose::ProbeOrder, 600) as u32);
            assert_eq!(map.get_mut(other), model.get_mut(&other));
            assert_eq!(map.get(other), model.get(&other));
            assert_eq!(map.contains(other), model.contains_key(&other));
            assert_eq!(map.len(), model.len());
            if round % 100 == 0 {
                let bytes = postcard::to_vec(&map).expect("encodes");
                assert_eq!(Ok(&bytes), postcard::to_vec(&model).as_ref());
                map = postcard::from_bytes(&bytes).expect("decodes");
            }
        }
        model.keys().for_each(|&slot| _ = map.remove(slot));
        assert!(map.pages.capacity() <= KEPT && map.pages[0].values.capacity() <= KEPT);
    }

    #[test]
    fn a_checkpoint_with_a_slot_beyond_every_table_is_refused() {
        let bytes = postcard::to_vec(&[(Slot(u32::MAX), 1_u8)][..]).expect("encodes");
        assert!(postcard::from_bytes::<SlotMap<u8>>(&bytes).is_err());
    }
}
