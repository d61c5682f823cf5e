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
    /// The hosts that the snapshot listed as alive, or that had just left when this node joined, and that this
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
        let unlisted = || {
            self.evidence.unknown_leavers().filter(|&(name, at)| {
                self.table.slot(name).is_none()
                    && self.now.since(at) < self.config.serf.tombstone_timeout
            })
        };
        let just_left = listed
            .chain(unlisted())
            .filter(|&(name, at)| !self.evidence.was_forced_since(name, at))
            .map(|(name, at)| (name.clone(), self.now.since(at)))
            .filter(|(_, age)| *age < limits::RESTART_WAIT_MAX);
        let unseen = contacts
            .alive_in_snapshot()
            .chain(unlisted().map(|(name, _)| name))
            .filter(|it| self.status(it) == Status::None);
        let (_, longest) = self.config.swim.suspicion_times(self.table.known() as u64);
        let suspects = self
            .evidence
            .unknown_suspects(self.now.earlier(longest))
            .filter(|it| self.table.slot(it).is_none());
        Absentees {
            just_left: just_left.collect(),
            unseen: BTreeSet::from_iter(unseen).into_iter().cloned().collect(),
            suspects: suspects.cloned().collect(),
        }
    }
}
