//! The members that both layers have forgotten. Their entries keep the last incarnation.

use serde::{Deserialize, Serialize};

use crate::base::sorted::SortedSet;
use crate::base::time::Time;
use crate::base::types::Slot;

/// The tombstones, oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Tombstones {
    pub(super) by_age: SortedSet<(Time, Slot)>,
    /// Number of those that were dropped because of a limit since the last [`Self::take_evicted`].
    evicted: u64,
}

impl Tombstones {
    /// Returns the time at which the oldest one was forgotten.
    pub(crate) fn oldest(&self) -> Option<Time> {
        self.by_age.first().map(|&(since, _)| since)
    }

    /// Removes the oldest one if it was forgotten before this time.
    pub(super) fn expire(&mut self, before: Time) -> Option<Slot> {
        self.oldest().filter(|&since| since < before)?;
        self.by_age.pop_first().map(|(_, slot)| slot)
    }

    /// Removes the oldest one early.
    pub(super) fn evict(&mut self) -> Option<Slot> {
        let (_, slot) = self.by_age.pop_first()?;
        self.evicted = self.evicted.saturating_add(1);
        Some(slot)
    }

    /// Returns `true` if [`Self::take_evicted`] would return 0.
    pub(crate) const fn is_settled(&self) -> bool {
        self.evicted == 0
    }

    /// Takes the number of tombstones that were dropped because of a limit.
    pub(crate) const fn take_evicted(&mut self) -> u64 {
        core::mem::replace(&mut self.evicted, 0)
    }
}
