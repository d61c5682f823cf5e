//! The hosts that may soon be back, although the member list has them as left or not at all.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use crate::api::event::Status;
use crate::api::forget_after::shortened;
use crate::base::types::Name;
use crate::node::Node;
use crate::state::leavers::Leaver;

/// The hosts that a change of keys misses, apart from the failed members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Absentees {
    /// The members that have left by themselves within `RESTART_WAIT_MAX`, with the time since.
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
        let unlisted = self
            .unlisted_leavers()
            .filter_map(|(name, leaver)| Some((name, leaver.left_at()?)));
        let just_left = listed
            .chain(unlisted)
            .filter(|&(name, at)| self.evidence.may_be_restarting(name, at, self.now))
            .map(|(name, at)| (name.clone(), self.now.since(at)));
        let left_before_join = self
            .unlisted_leavers()
            .filter(|&(name, leaver)| self.would_list(name, leaver))
            .map(|(name, _)| name);
        let unseen = contacts
            .alive_in_snapshot()
            .chain(left_before_join)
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

    /// Returns the members that only peers have reported as left, unless they are pruned.
    fn unlisted_leavers(&self) -> impl Iterator<Item = (&Name, Leaver)> {
        self.evidence.leavers.iter().filter(|&(name, _)| {
            let removal = self.table.past.removals.get(name);
            self.table.slot(name).is_none() && !removal.is_some_and(|it| it.is_prune)
        })
    }

    /// Returns `true` if this node would still list a member as left, had it seen the leave.
    fn would_list(&self, name: &Name, leaver: Leaver) -> bool {
        let timeout = self.config.serf.tombstone_timeout;
        match leaver {
            Leaver::Recent {
                reported_at,
                forget_after,
            } => self.now.since(reported_at) < shortened(timeout, forget_after),
            // Its tags are unknown, but a member with `forget_after` leaves no removal.
            Leaver::Earlier => {
                self.now.since(self.evidence.started()) < timeout
                    && self.table.past.removals.get(name).is_some()
            }
            Leaver::Pruned => false,
        }
    }
}
