//! The members that a rotation has seen.
//!
//! Key operations ask only live members, so their success says nothing about the others. And with
//! `forget_after`, a failed member is no longer listed after 10 s, just like one that has left. So a
//! rotation reads the member list all along, and remembers how each member has gone.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::api::event::Status;
use crate::base::types::Name;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Alive,
    /// It is leaving or has left.
    Left,
    /// It is failed, or has vanished from the list without a leave.
    Missing,
}

#[derive(Default)]
pub(super) struct Roster(BTreeMap<Name, Presence>);

impl Roster {
    pub(super) fn update(&mut self, members: Vec<(Name, Status)>) {
        for presence in self.0.values_mut().filter(|it| **it == Presence::Alive) {
            *presence = Presence::Missing;
        }
        for (name, status) in members {
            let presence = match status {
                Status::Alive => Presence::Alive,
                Status::Leaving | Status::Left => Presence::Left,
                Status::Failed | Status::None => Presence::Missing,
            };
            self.0.insert(name, presence);
        }
    }

    /// Adds a member that has left before the agent could list it.
    pub(super) fn add_left(&mut self, name: &Name) {
        self.0.entry(name.clone()).or_insert(Presence::Left);
    }

    pub(super) fn has_left(&self, name: &Name) -> bool {
        self.0.get(name) == Some(&Presence::Left)
    }

    pub(super) fn with(&self, presence: Presence) -> impl Iterator<Item = &Name> {
        let found = self.0.iter().filter(move |(_, it)| **it == presence);
        found.map(|(name, _)| name)
    }
}
