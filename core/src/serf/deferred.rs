//! User events that wait for the result of the first join attempt.
//!
//! A process with a snapshot skips the events that it has missed only if that attempt reaches
//! another member (`history.rs`). If another contact brings them earlier, they wait here.
//!
//! Invariants:
//! - Newer events wait behind missed ones, so that a handler does not end on an older event. If
//!   nothing was missed, nothing waits.
//! - Waiting events are remembered and gossiped like any others. Only their delivery is delayed.
//! - They do not advance the snapshot's clock, so for the next process they count as missed.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::base::compact_sort::CompactSort as _;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::wire::UserEvent;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Deferred {
    /// The event clock at the first contact. Events below it were missed.
    pub(super) contact: LamportTime,
    events: Vec<UserEvent>,
}

impl Deferred {
    pub(super) const fn new(contact: LamportTime) -> Self {
        Self {
            contact,
            events: Vec::new(),
        }
    }

    /// Keeps a new event if it has to wait. Returns `false` if it can be delivered now.
    pub(super) fn hold(&mut self, event: &UserEvent) -> bool {
        let waits = event.ltime < self.contact || !self.events.is_empty();
        if waits {
            self.events.push(event.clone());
        }
        waits
    }

    pub(super) const fn is_full(&self) -> bool {
        self.events.len() >= limits::DEFERRED_EVENTS_MAX
    }

    /// Returns the waiting events in order of arrival.
    pub(super) fn events(&self) -> &[UserEvent] {
        &self.events
    }

    /// Returns the waiting events in Lamport order.
    pub(super) fn into_sorted(mut self) -> Vec<UserEvent> {
        self.events.compact_sort_by_key(|event| event.ltime);
        self.events
    }
}
