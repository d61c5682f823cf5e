//! The order in which a node probes the other members (protocol.md 1.4).
//!
//! As in SWIM, probes go round-robin through a list that is shuffled after each pass. Unlike
//! independent random choices, this bounds the time until a failed member is probed. Members that
//! are dead or have left stay in the list until they are forgotten, and the prober skips them.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Member, Table};
use crate::base::rng::{Purpose, Rng};
use crate::base::time::Time;
use crate::base::types::Slot;

/// One pass over all other members, in random order.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ProbeOrder {
    slots: Vec<Slot>,
    /// The index of the next member to probe.
    cursor: usize,
}

impl ProbeOrder {
    fn shuffled(mut slots: Vec<Slot>, rng: &mut Rng) -> Self {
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

    /// Inserts a new member at a random position, and moves the member that was there to the end.
    /// If the cursor has passed the position, the new member waits for the next pass.
    pub(crate) fn insert(&mut self, slot: Slot, rng: &mut Rng) {
        let last = self.slots.len();
        self.slots.push(slot);
        let index = rng.index(Purpose::ProbeInsert, self.slots.len());
        self.slots.swap(index, last);
    }

    /// Returns the next member, or `None` at the end of the pass.
    pub(crate) fn advance(&mut self) -> Option<Slot> {
        let slot = self.slots.get(self.cursor).copied()?;
        self.cursor = self.cursor.saturating_add(1);
        Some(slot)
    }

    /// Returns the length of the whole pass, including members that were already visited.
    pub(crate) const fn count(&self) -> usize {
        self.slots.len()
    }
}

impl Table {
    /// Starts the next pass. Members that died or left at or before `before` lose their SWIM state,
    /// and the remaining members are shuffled.
    pub(crate) fn end_probe_pass(&mut self, before: Time, now: Time, rng: &mut Rng) {
        let mut order = self.probe_order.take();
        let is_gone = |member: &Member| {
            member.state.is_some() && !member.is_live() && member.state_since <= before
        };
        for &slot in &order {
            if self.find(slot).is_some_and(is_gone) {
                self.set_state(slot, None, now);
            }
        }
        order.retain(|&slot| self.find(slot).is_some_and(|member| member.state.is_some()));
        self.probe_order = ProbeOrder::shuffled(order, rng);
    }
}
