//! Guesses the slot of a name, with a hash that is much cheaper than that of the index.
//!
//! Every gossiped message needs a lookup. Peers choose names, so the index has a keyed hash. A hint
//! needs none: the caller verifies it, and a collision costs only the lookup in the index.

use alloc::vec::Vec;

use crate::base::types::{Name, Slot};

const BITS: u32 = 10;
/// In a table with more slots, most hints would be wrong, so it has none.
const HINTS: u16 = 1 << BITS;

/// For each hash, the slot that was last given to a name with it.
#[derive(Clone, Debug)]
pub(super) struct Hints(Vec<u16>);

impl Default for Hints {
    fn default() -> Self {
        Self(alloc::vec![0; HINTS.into()])
    }
}

impl Hints {
    pub(super) fn get(&self, name: &Name) -> Option<Slot> {
        if self.0.is_empty() {
            return None;
        }
        self.0.get(hash(name)).map(|&slot| Slot(slot.into()))
    }

    pub(super) fn set(&mut self, name: &Name, slot: Slot) {
        match (self.0.get_mut(hash(name)), u16::try_from(slot.0)) {
            (Some(hint), Ok(slot)) if slot < HINTS => *hint = slot,
            _ => self.0 = Vec::new(),
        }
    }
}

/// Fibonacci hashing.
fn hash(name: &Name) -> usize {
    let mix =
        |sum: u64, word: u64| (sum.rotate_left(26) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let (words, rest) = name.as_bytes().as_chunks();
    let last = rest
        .iter()
        .fold(0, |word, &byte| word << 8 | u64::from(byte));
    let sum = words
        .iter()
        .map(|&word| u64::from_le_bytes(word))
        .fold(0, mix);
    (mix(sum, last) >> (u64::BITS - BITS)) as usize
}
