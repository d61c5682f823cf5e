//! The events that wait for their scripts.
//!
//! The queue holds as many user events as a member stores for others to catch up on
//! (`USER_EVENTS_WAITING_MAX`), so that slow scripts lose none of a burst and delay no other
//! reader. Such a backlog must not hold up the other kinds of events. So member events go first,
//! and queries and runs overtake the user events once more than [`EVENTS_WAITING_MAX`] events wait.
//!
//! Each kind keeps its own order. In a full queue, a member event evicts the newest events of other
//! kinds, because a missed failure leaves lasting damage.

use std::collections::VecDeque;

use villein_core::RunId;

use crate::handlers::event_script::EventKind;
use crate::handlers::invocation::HandlerEvent;
use crate::limits::{EVENTS_WAITING_BYTES_MAX, EVENTS_WAITING_MAX, USER_EVENTS_WAITING_MAX};

#[derive(Default)]
pub(super) struct Queue {
    events: VecDeque<HandlerEvent>,
    bytes: usize,
    /// The number of member events, queries and runs.
    others: usize,
}

const fn is_member(event: &HandlerEvent) -> bool {
    matches!(event.kind, EventKind::Members(_))
}

fn is_user(event: &HandlerEvent) -> bool {
    event.kind == EventKind::User
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.events.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Returns `true` if the queue is far from dropping events.
    pub(super) fn is_short(&self) -> bool {
        self.len() <= EVENTS_WAITING_MAX / 2 && self.bytes <= EVENTS_WAITING_BYTES_MAX / 2
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &HandlerEvent> {
        self.events.iter()
    }

    /// Returns the member events, queries and runs with their positions, without searching the user
    /// events behind them.
    pub(super) fn others(&self) -> impl Iterator<Item = (usize, &HandlerEvent)> {
        let events = self.events.iter().enumerate();
        events.filter(|(_, it)| !is_user(it)).take(self.others)
    }

    /// Adds an event. Returns the events that are dropped for lack of room.
    pub(super) fn push(&mut self, event: HandlerEvent) -> Vec<HandlerEvent> {
        let mut dropped = Vec::new();
        while !self.has_room_for(&event) {
            let Some(evicted) = self.evict_for(&event) else {
                dropped.push(event);
                return dropped;
            };
            dropped.push(evicted);
        }
        self.insert(self.position_of(&event), event);
        dropped
    }

    fn has_room_for(&self, event: &HandlerEvent) -> bool {
        !self.has_too_many_like(event) && self.bytes + event.bytes() <= EVENTS_WAITING_BYTES_MAX
    }

    /// User events and all others have separate limits on their number.
    fn has_too_many_like(&self, event: &HandlerEvent) -> bool {
        if is_user(event) {
            self.len() - self.others >= USER_EVENTS_WAITING_MAX
        } else {
            self.others >= EVENTS_WAITING_MAX
        }
    }

    /// Removes the newest event that must make room for `event`, if there is one.
    fn evict_for(&mut self, event: &HandlerEvent) -> Option<HandlerEvent> {
        if !is_member(event) {
            return None;
        }
        // If the count of non-user events is at its limit, evicting a user event does not help.
        let needs_place = self.has_too_many_like(event);
        let makes_room = |it: &HandlerEvent| !(is_member(it) || (needs_place && is_user(it)));
        let at = self.events.iter().rposition(makes_room)?;
        self.remove(at)
    }

    /// Returns the place of a new event: behind the last one that it must not overtake.
    fn position_of(&self, event: &HandlerEvent) -> usize {
        let last = if is_member(event) {
            self.others().take_while(|(_, it)| is_member(it)).last()
        } else if !is_user(event) && self.len() > EVENTS_WAITING_MAX {
            self.others().last()
        } else {
            return self.len();
        };
        last.map_or(0, |(at, _)| at + 1)
    }

    pub(super) fn insert(&mut self, at: usize, event: HandlerEvent) {
        self.bytes += event.bytes();
        self.others += usize::from(!is_user(&event));
        self.events.insert(at, event);
    }

    pub(super) fn remove(&mut self, at: usize) -> Option<HandlerEvent> {
        let event = self.events.remove(at)?;
        self.bytes -= event.bytes();
        self.others -= usize::from(!is_user(&event));
        if self.events.is_empty() {
            // Free the memory that a burst has taken.
            self.events.shrink_to(4);
        }
        Some(event)
    }

    /// Removes the first run that `is_it` selects.
    pub(super) fn remove_run(&mut self, is_it: impl Fn(RunId) -> bool) -> Option<HandlerEvent> {
        let (at, _) = self
            .others()
            .find(|(_, it)| it.run_id().is_some_and(&is_it))?;
        self.remove(at)
    }
}
