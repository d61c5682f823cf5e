//! The rules for reports of missed events: a report needs a real loss, and excuses it only beyond
//! the limits of the members' memory.

use std::collections::BTreeMap;

use villein_core::limits::{
    EVENT_OVERHEAD_BYTES, EVENTS_KEPT_BYTES_MAX, EVENTS_KEPT_FOR, SEEN_TIMES,
};
use villein_core::time::nanos;
use villein_core::{Loss, Missed, UserEvent};

use crate::scenario::{Scenario, Verb};

/// Lamport time, name and payload of a user event.
pub(super) type EventId = (u64, Box<[u8]>, Box<[u8]>);

pub(super) fn id_of(event: &UserEvent) -> EventId {
    (event.ltime.0, event.name.clone(), event.payload.clone())
}

/// All user events that a process has handled.
#[derive(Default)]
pub(super) struct Sent {
    /// When each was handled first.
    events: BTreeMap<EventId, u64>,
    /// Set if a clock jumps, which makes its member forget events early.
    pub(super) has_jumps: bool,
}

impl Sent {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let mut verbs = scenario.steps.iter().map(|step| &step.verb);
        Self {
            events: BTreeMap::new(),
            has_jumps: verbs.any(|verb| matches!(verb, Verb::Clock { .. })),
        }
    }

    pub(super) fn add(&mut self, id: &EventId, now: u64) {
        if !self.events.contains_key(id) {
            self.events.insert(id.clone(), now);
        }
    }

    /// Returns the Lamport time from which the members must still remember all events.
    pub(super) fn kept_since(&self, now: u64) -> u64 {
        let newest = self.events.keys().next_back().map_or(0, |id| id.0);
        let mut bytes = 0;
        let mut newest_first = self.events.iter().rev();
        let beyond = newest_first.find(|&((ltime, name, payload), &at)| {
            bytes += name.len() + payload.len() + EVENT_OVERHEAD_BYTES;
            let is_old = self.has_jumps || now - at >= nanos(EVENTS_KEPT_FOR);
            bytes > EVENTS_KEPT_BYTES_MAX || (is_old && ltime + SEEN_TIMES <= newest)
        });
        beyond.map_or(0, |(id, _)| id.0 + 1)
    }

    /// Returns what is wrong with a report of a process that has handled these Lamport times.
    pub(super) fn check(
        &self,
        now: u64,
        missed: &Missed,
        handled: impl Iterator<Item = u64>,
    ) -> Option<&'static str> {
        let range = missed.first.0..=missed.last.0;
        let mut times = Vec::from_iter(handled.filter(|ltime| range.contains(ltime)));
        times.dedup();
        let lost = missed.last.0 + 1 - missed.first.0 - times.len() as u64;
        let kept = self.kept_since(now).max(missed.first.0)..=missed.last.0;
        if missed.count > lost {
            Some("although it has handled some of them")
        } else if missed.loss == Loss::Forgotten
            && self.events.keys().any(|id| kept.contains(&id.0))
        {
            Some("although the members must still remember some of them")
        } else {
            None
        }
    }
}
