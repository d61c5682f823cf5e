//! User events (protocol.md 2.7).
//!
//! Gossip and push/pulls bring the same event many times. So the messages of the last [`WINDOW`]
//! Lamport times are remembered, and only a new one is delivered and passed on. Queries use the
//! same record, [`Recent`].
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`).

use std::collections::BTreeMap;

use villein_core::error::CommandError;
use villein_core::internal::wire::{EventsAt, Fired, SerfMessage, SerfState, memberlist};
use villein_core::{Event, LamportTime, UserEvent};

use super::io::{Io, Lamport};

/// Number of Lamport times for which messages are remembered.
const WINDOW: u64 = 512;

/// The recent events or queries, by which repeated ones are recognised.
pub(super) struct Recent<T> {
    pub(super) clock: Lamport,
    /// Earlier messages are ignored.
    least: LamportTime,
    seen: BTreeMap<LamportTime, Vec<T>>,
}

impl<T: PartialEq> Recent<T> {
    /// Ignores all messages up to `last`, which the snapshot has.
    pub(super) const fn after(last: LamportTime) -> Self {
        Self {
            clock: Lamport::after(last),
            least: Lamport::after(last).0,
            seen: BTreeMap::new(),
        }
    }

    /// Remembers a message. Returns `false` if it is known or too old.
    pub(super) fn add(&mut self, ltime: LamportTime, message: T) -> bool {
        self.clock.witness(ltime);
        let oldest = LamportTime(self.clock.0.0.saturating_sub(WINDOW));
        self.seen = self.seen.split_off(&oldest);
        if ltime < self.least.max(oldest) {
            return false;
        }
        let seen = self.seen.entry(ltime).or_default();
        let is_new = !seen.contains(&message);
        if is_new {
            seen.push(message);
        }
        is_new
    }
}

impl Recent<Fired> {
    /// Sends an event of this member. Its Lamport time is set here.
    pub(super) fn send(&mut self, io: &mut Io, mut event: UserEvent) -> Result<(), CommandError> {
        let limit = io.config.serf.user_event_bytes;
        event.ltime = self.clock.0;
        if event.name.len() + event.payload.len() > limit {
            return Err(CommandError::EventTooLong { limit });
        }
        if memberlist::event(&event).len() > limit {
            return Err(CommandError::EncodedEventTooLong { limit });
        }
        self.deliver(io, &event);
        io.spread(SerfMessage::Event(event), None);
        Ok(())
    }

    /// Returns `true` if the event is new, and so must be passed on.
    pub(super) fn deliver(&mut self, io: &mut Io, event: &UserEvent) -> bool {
        let name = event.name.clone();
        let payload = event.payload.clone();
        let is_new = self.add(event.ltime, Fired { name, payload });
        if is_new {
            io.emit(Event::User(event.clone()));
        }
        is_new
    }

    /// Returns the events for a push/pull.
    pub(super) fn state(&self) -> Vec<EventsAt> {
        let seen = self.seen.clone().into_iter();
        seen.map(|(ltime, events)| EventsAt { ltime, events })
            .collect()
    }

    /// Delivers the events of a push/pull. Without `replay` they are ignored from now on.
    pub(super) fn merge(&mut self, io: &mut Io, state: SerfState, replay: bool) {
        self.clock.reach(state.event_ltime);
        if !replay {
            self.least = self.least.max(state.event_ltime);
        }
        for EventsAt { ltime, events } in state.events {
            for Fired { name, payload } in events {
                let event = UserEvent {
                    ltime,
                    name,
                    payload,
                    coalesce: false,
                };
                self.deliver(io, &event);
            }
        }
    }
}
