//! Holds the events of a node that has just started until it has its cluster's clock (U-151).
//!
//! Before the join, the event clock is behind the cluster's, so members would skip the node's events
//! as outdated. Only a push/pull brings that clock. But the first peers may have started together with
//! this node, and lack it too. So the commands stay in the outbox as the first matching row says:
//!
//! | Situation | The commands wait |
//! |---|---|
//! | The node is alone, and expects nobody | no |
//! | It has had no push/pull with another member | yes |
//! | A push/pull has advanced its clock | no |
//! | Retry-join has not logged its completion, because a slow name may lead to the cluster | yes |
//! | A join command is running, or members of the snapshot are missing | briefly, because those may be dead |
//!
//! # Invariants
//!
//! - No command waits beyond [`limits::EVENTS_AWAIT_JOIN_MAX`] after the start.
//! - Until then, the wait can begin again: a node is alone until its driver gives it a join command.

use serde::{Deserialize, Serialize};

use crate::api::contact::Contact;
use crate::base::limits;
use crate::base::time::Time;
use crate::serf::contacts::Contacts;
use crate::serf::events::past::Past;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct JoinWait {
    ends_at: Time,
    held_until: Option<Time>,
    has_newer_clock: bool,
}

impl JoinWait {
    pub(super) fn new(now: Time) -> Self {
        let ends_at = now + limits::EVENTS_AWAIT_JOIN_MAX;
        Self {
            ends_at,
            held_until: Some(ends_at),
            has_newer_clock: false,
        }
    }

    /// Returns the time until which commands must wait, if they must.
    pub(super) const fn held_until(&self) -> Option<Time> {
        self.held_until
    }

    pub(super) fn is_over(&self, now: Time) -> bool {
        now >= self.ends_at
    }

    /// Records that a push/pull has advanced the event clock.
    pub(super) const fn on_newer_clock(&mut self) {
        self.has_newer_clock = true;
    }

    /// Applies the table above. Called at the end of every input.
    pub(super) fn update(&mut self, now: Time, contacts: &Contacts, past: &Past) {
        let until = if contacts.contact() == Contact::Alone {
            None
        } else if !past.has_contact() {
            Some(self.ends_at)
        } else if self.has_newer_clock {
            None
        } else if contacts.awaits_retry_join() {
            Some(self.ends_at)
        } else if contacts.has_join_command() || contacts.misses_members_of_snapshot() {
            Some(past.late_at().min(self.ends_at))
        } else {
            None
        };
        self.held_until = until.filter(|&until| now < until);
    }
}
