//! The order in which a node probes the other members (protocol.md 1.4).

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::base::rng::{Purpose, Rng};
use crate::base::types::Slot;

/// One pass over all other members, in random order.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ProbeOrder {
    slots: Vec<Slot>,
    cursor: usize,
}

impl ProbeOrder {
    pub(super) fn shuffled(mut slots: Vec<Slot>, rng: &mut Rng) -> Self {
        rng.shuffle(Purpose::ProbeOrder, &mut slots);
        Self { slots, cursor: 0 }
    }

    /// Takes the members for the next pass.
    pub(super) fn take(&mut self) -> Vec<Slot> {
        core::mem::take(&mut self.slots)
    }

    pub(super) fn reserve(&mut self, more: usize) {
        self.slots.reserve_exact(more);
    }

    /// Inserts a new member at a random position.
    pub(crate) fn insert(&mut self, slot: Slot, rng: &mut Rng) {
        let last = self.slots.len();
        self.slots.push(slot);
        let place = rng.index(Purpose::ProbeInsert, self.slots.len());
        self.slots.swap(place, last);
    }

    /// Returns the next member, or `None` at the end of the pass.
    pub(crate) fn advance(&mut self) -> Option<Slot> {
        let slot = self.slots.get(self.cursor).copied()?;
        self.cursor = self.cursor.saturating_add(1);
        Some(slot)
    }

    pub(crate) const fn count(&self) -> usize {
        self.slots.len()
    }
}
