//! Read-only access to the state of a process, as an operator or a check sees it.
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`).

use std::time::Duration;

use villein_core::internal::wire::Alive;
use villein_core::{Config, Key, MemberView, Name, Status, Time};

use super::Model;

/// The failure of a member, as one agent has seen it.
pub(crate) struct Failure {
    /// The time since the member was marked as dead.
    pub(crate) age: Duration,
    /// The length of the suspicion before.
    pub(crate) suspected: Duration,
}

impl Model {
    /// Returns the members that Serf lists, sorted by name.
    pub(crate) fn members(&self) -> Vec<MemberView> {
        let names = self.roster.members.keys();
        names.filter_map(|name| self.member(name)).collect()
    }

    pub(crate) fn member(&self, name: &Name) -> Option<MemberView> {
        let listed = self.roster.members.get(name)?;
        let entry = self.table.entries.get(name);
        Some(MemberView {
            info: listed.info.clone(),
            incarnation: entry.map_or_else(Default::default, |entry| entry.alive.incarnation),
            state: entry.map(|entry| entry.state),
            status_ltime: listed.ltime,
            native: false,
        })
    }

    /// Returns when a member was marked as dead, if it is.
    pub(crate) fn failure(&self, name: &Name) -> Option<Failure> {
        let entry = self.table.entries.get(name)?;
        if entry.is_live() {
            return None;
        }
        Some(Failure {
            age: self.io.now.since(entry.since),
            suspected: entry.suspected,
        })
    }

    pub(crate) fn alive(&self) -> Alive {
        self.table.own().clone()
    }

    pub(crate) const fn health(&self) -> u8 {
        self.table.health
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.io.keyring.keys()
    }

    pub(crate) fn status(&self, name: &Name) -> Status {
        let listed = self.roster.members.get(name);
        listed.map_or(Status::None, |listed| listed.info.status)
    }

    /// Returns `true` if it lists this number of members, and none of them as failed.
    pub(crate) fn lists_exactly(&self, members: usize) -> bool {
        self.roster.members.len() == members && self.roster.with_status(Status::Failed).count() == 0
    }

    pub(crate) const fn event_clock(&self) -> villein_core::LamportTime {
        self.events.clock.0
    }

    pub(crate) const fn config(&self) -> &Config {
        &self.io.config
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.io.first_timer().map(|key| key.at)
    }
}
