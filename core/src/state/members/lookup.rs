//! Finds members by their names and addresses.

use alloc::vec::Vec;
use core::hash::BuildHasher;

use super::{Member, Table};
use crate::base::types::{GossipAddr, Name, Slot};

/// Looks up members in the order in which another member lists them. That is mostly slot order, so
/// the next slot is tried first.
#[derive(Debug, Default)]
pub(crate) struct OrderedLookup {
    next: Slot,
}

impl OrderedLookup {
    /// Returns the slot of `name` in `table`.
    pub(crate) fn slot(&mut self, table: &Table, name: &Name) -> Option<Slot> {
        let is_there = table
            .find(self.next)
            .is_some_and(|member| member.name() == name);
        let slot = if is_there {
            Some(self.next)
        } else {
            table.slot(name)
        };
        self.next = slot.unwrap_or(self.next).next();
        slot
    }
}

/// The slot in which a name probably is.
#[derive(Clone, Debug)]
pub(crate) struct Guess {
    hash: Option<u64>,
    pub(crate) slot: Slot,
}

impl Table {
    /// Returns the slot of `name`.
    pub(crate) fn slot(&self, name: &Name) -> Option<Slot> {
        match self.find(self.likely) {
            Some(member) if member.name() == name => Some(self.likely),
            Some(_) | None => self.search(name),
        }
    }

    /// Finds the likely slot of each name, for [`Table::prefer`], and loads its entry into the
    /// processor's cache.
    ///
    /// In a large table each step of a lookup waits for memory. Each step is therefore done for all
    /// names in one loop, in which the processor overlaps the waits.
    pub(crate) fn guess<'a>(
        &self,
        names: impl Iterator<Item = Option<&'a Name>>,
        guesses: &mut Vec<Guess>,
    ) {
        guesses.extend(names.map(|name| Guess {
            hash: name.map(|name| self.key.hash_one(name)),
            slot: self.me,
        }));
        for guess in guesses.iter_mut() {
            if let Some(&slot) = guess.hash.and_then(|hash| self.index.find(hash, |_| true)) {
                guess.slot = slot;
            }
        }
        for guess in guesses.iter() {
            core::hint::black_box(
                self.find(guess.slot)
                    .map(|member| (member.name().allocated(), member.state)),
            );
        }
    }

    /// Lets the next lookups try a guess first. Without one they try this node.
    pub(crate) fn prefer(&mut self, guess: Option<&Guess>) {
        self.likely = guess.map_or(self.me, |guess| guess.slot);
    }

    /// Returns the slot of `name` according to the index.
    pub(super) fn search(&self, name: &Name) -> Option<Slot> {
        let hash = self.key.hash_one(name);
        self.index
            .find(hash, |&slot| {
                self.find(slot).is_some_and(|member| member.name() == name)
            })
            .copied()
    }

    /// Returns the member with this name, even if it is forgotten.
    pub(crate) fn named(&self, name: &Name) -> Option<&Member> {
        self.find(self.slot(name)?)
    }

    /// Returns the member with this name if it has this address.
    pub(crate) fn named_at(&self, name: &Name, addr: GossipAddr) -> Option<(Slot, &Member)> {
        let slot = self.slot(name)?;
        let member = self.entry(slot)?;
        member.identity.addr.is_same(addr).then_some((slot, member))
    }

    /// Returns the first member with this address. It searches the whole table.
    pub(crate) fn at(&self, addr: GossipAddr) -> Option<(Slot, &Member)> {
        self.entries()
            .find(|(_, member)| member.identity.addr.is_same(addr))
    }
}
