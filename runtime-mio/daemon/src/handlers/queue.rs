//! The events that wait for their scripts.
//!
//! Events keep the order of their arrival, as in Serf, because a script may undo what an earlier one
//! has done. There are two exceptions:
//! - The queue holds as many user events as a member stores for others to catch up on
//!   (`USER_EVENTS_WAITING_MAX`), so that slow scripts lose none of a burst. Such a backlog must not
//!   hold up the other kinds, which overtake it once more than [`EVENTS_WAITING_MAX`] events wait.
//! - The agent's own leave goes first, because the agent is about to exit.
//!
//! In a full queue, a member event evicts the newest events of other kinds, because a missed failure
//! leaves lasting damage.

use std::collections::{BTreeSet, VecDeque};

use villein_core::run::RunId;

use crate::event_filter::EventKind;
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
        let overtakes = !is_user(&event) && self.len() > EVENTS_WAITING_MAX;
        if overtakes {
            self.move_to_front(self.others().map(|(at, _)| at).collect());
        }
        self.insert(if overtakes { self.others } else { self.len() }, event);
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

    /// Moves a waiting member event to the front. Earlier events about the same members stay ahead of
    /// it, or their scripts would add a member that it has removed.
    pub(super) fn hurry(&mut self, event: &HandlerEvent) {
        let members = Vec::from_iter(self.others().filter(|(_, it)| is_member(it)));
        let mut names = BTreeSet::new();
        let mut hurried = VecDeque::new();
        for (at, it) in members.into_iter().rev() {
            if it == event || it.member_names().any(|name| names.contains(name)) {
                names.extend(it.member_names());
                hurried.push_front(at);
            }
        }
        self.move_to_front(hurried.into());
    }

    /// Moves the events at these ascending positions to the front, in their order.
    fn move_to_front(&mut self, positions: Vec<usize>) {
        for (to, from) in positions.into_iter().enumerate() {
            if to != from
                && let Some(event) = self.events.remove(from)
            {
                self.events.insert(to, event);
            }
        }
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
