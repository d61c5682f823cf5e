//! Forgotten members, whose entries stay for a while and then free their slots.

use super::{Table, hash_of};
use crate::api::event::Status;
use crate::base::time::Time;
use crate::base::types::Slot;

impl Table {
    /// Registers the entry as a tombstone if both layers have forgotten it. Above the limit the
    /// oldest tombstone is dropped.
    pub(super) fn note_tombstone(&mut self, slot: Slot) {
        let Some(member) = self.entry(slot) else {
            return;
        };
        if member.state.is_none() && member.status == Status::None && slot != self.me {
            let key = (member.state_since, slot);
            self.tombstones.insert(key);
            if self.tombstones.len() > self.bounds.tombstones {
                self.evict();
            }
        }
    }

    /// Frees the tombstones that are older than `before`.
    pub(crate) fn retire(&mut self, before: Time) {
        while self
            .tombstones
            .first()
            .is_some_and(|&(since, _)| since < before)
        {
            self.free_oldest_tombstone();
        }
    }

    /// Returns the time of the oldest tombstone.
    pub(crate) fn oldest_tombstone(&self) -> Option<Time> {
        self.tombstones.first().map(|&(since, _)| since)
    }

    /// Frees the oldest tombstone early. Returns `false` if there is none.
    pub(super) fn evict(&mut self) -> bool {
        let done = self.free_oldest_tombstone();
        self.evicted = self.evicted.saturating_add(u64::from(done));
        done
    }

    /// Returns `true` if no tombstone was dropped because of a limit since the last
    /// [`Table::take_evicted`].
    pub(crate) const fn is_settled(&self) -> bool {
        self.evicted == 0
    }

    /// Takes the number of tombstones that were dropped because of a limit.
    pub(crate) const fn take_evicted(&mut self) -> u64 {
        core::mem::replace(&mut self.evicted, 0)
    }

    fn free_oldest_tombstone(&mut self) -> bool {
        let Some((_, slot)) = self.tombstones.pop_first() else {
            return false;
        };
        let (key, chunks) = (self.key, &self.chunks);
        let hash = hash_of(key, chunks, slot);
        if let Ok(entry) = self.index.find_entry(hash, |&other| other == slot) {
            entry.remove();
        }
        if let Some(place) = self.cell(slot) {
            *place = None;
        }
        self.forget_answer(slot);
        self.free.insert(slot);
        true
    }
}
