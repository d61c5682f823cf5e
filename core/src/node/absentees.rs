//! The hosts that may soon be back, although the member list has them as left or not at all.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use crate::api::event::Status;
use crate::base::limits;
use crate::base::types::Name;
use crate::node::Node;

/// The hosts that a change of keys misses, apart from the failed members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Absentees {
    /// The members that have left by themselves within [`limits::RESTART_WAIT_MAX`], with the time since.
    pub just_left: Vec<(Name, Duration)>,
    /// The hosts that the snapshot listed as alive, or that had left before this node joined, and that this
    /// process has not seen.
    pub unseen: Vec<Name>,
    /// The members that were suspected when this node joined. It lists them once they refute or fail.
    pub suspects: Vec<Name>,
}

impl Node {
    /// Returns the hosts that were absent at the last input.
    #[doc(hidden)]
    pub fn absentees(&self) -> Absentees {
        let contacts = &self.serf.contacts;
        let left = self.table.left().iter();
        let by_themselves = left.filter(|&&it| it != self.table.me() && !contacts.is_forced(it));
        let listed = by_themselves
            .filter_map(|&slot| self.table.find(slot))
            .map(|it| (it.name(), it.status_since));
        // These left before this node joined. A push/pull has such members only briefly.
        let unlisted = self.evidence.unknown_leavers().filter(|&(name, _)| {
            let removal = self.table.past.removals.get(name);
            self.table.slot(name).is_none() && !removal.is_some_and(|it| it.is_prune)
        });
        let just_left = listed
            .chain(unlisted)
            .filter(|&(name, at)| !self.evidence.was_forced_since(name, at))
            .map(|(name, at)| (name.clone(), self.now.since(at)))
            .filter(|(_, age)| *age < limits::RESTART_WAIT_MAX);
        let unseen = contacts
            .alive_in_snapshot()
            .chain(self.left_before_start())
            .filter(|it| self.status(it) == Status::None);
        let (_, longest) = self.config.swim.suspicion_times(self.table.known() as u64);
        let since = self.now.earlier(longest);
        let suspects = self.evidence.unknown_suspects(since).filter(|it| {
            self.table.slot(it).is_none() && !self.evidence.was_forced_since(it, since)
        });
        Absentees {
            just_left: just_left.collect(),
            unseen: BTreeSet::from_iter(unseen).into_iter().cloned().collect(),
            suspects: suspects.cloned().collect(),
        }
    }

    /// Returns the hosts that this node would list as left, had it run for longer.
    ///
    /// The removals alone would include hosts that left months ago. The reports of peers alone would
    /// include hosts with the tag `forget_after`, long after the peers have forgotten them.
    fn left_before_start(&self) -> impl Iterator<Item = &Name> {
        let is_young = self.now.since(self.evidence.started()) < self.config.serf.tombstone_timeout;
        self.evidence.reported_left().filter(move |it| {
            let removal = self.table.past.removals.get(it);
            is_young && removal.is_some_and(|it| !it.is_prune)
        })
    }
}
