//! Finds out whether any host misses an event, without reading all events of the run.
//!
//! A run asks that ten times a second, so a full audit would make its cost grow with the square of
//! its length. Instead, it reads an event only until the event is *settled*, which means that for
//! each host one of these holds:
//!
//! - The host has handled it, has reported it as forgotten or skipped, or may coalesce it with a newer one.
//!   Only a stop before its handlers undoes that, and unsettles the event again.
//! - The host may skip it, and it is below the host's *floor*, the Lamport time from which the host owes
//!   all events. A host that is not a member owes none. If a floor falls, as at a restart, the events above it that the
//!   host has not handled become unsettled again.
//!
//! During a partition no event settles, so an event whose holders are out of reach is *parked* until
//! another host handles it, or the members get in or out of touch.
//!
//! Invariant: an audit finds no settled or parked event missed.
//! `tests/it/timing.rs` compares the result with a full audit.

use std::collections::{BTreeMap, BTreeSet};

use villein_core::UserEvent;

use crate::scenario::HostId;
use crate::world::deliveries::Deliveries;
use crate::world::deliveries::accepted::EventId;
use crate::world::deliveries::owed::{Delivery, Exemption, Facts};
use crate::world::state::WorldState;

/// The floor of a host that is not a member.
const OWES_NOTHING: u64 = u64::MAX;

/// The events that a host may yet turn out to miss.
#[derive(Default)]
pub(super) struct Unsettled {
    events: BTreeSet<EventId>,
    /// Each host's floor at the last check.
    floors: BTreeMap<HostId, u64>,
    parked: BTreeSet<EventId>,
    /// The pairs of members that were in touch when those were parked.
    in_touch: Vec<(HostId, HostId)>,
}

/// The state of an event at one host. The highest of all hosts is the state of the event.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Settled,
    Parked,
    Open,
    Missed,
}

impl Unsettled {
    /// Adds an event that has just been accepted, or that a host owes again.
    pub(super) fn insert(&mut self, id: EventId) {
        self.events.insert(id);
    }

    /// Records that a host has handled an event, and so can pass it on.
    pub(super) fn on_handled(&mut self, event: &UserEvent) {
        if !self.parked.is_empty() {
            self.events.extend(self.parked.take(&EventId::of(event)));
        }
    }
}

impl Deliveries {
    /// Returns `true` if an audit would find a missed event.
    pub(super) fn is_any_missed(&mut self, world: WorldState<'_>) -> bool {
        let mut facts = Facts::new(world);
        self.update_floors(&facts.members);
        let Unsettled {
            events,
            parked,
            in_touch,
            ..
        } = &mut self.unsettled;
        if !parked.is_empty() && *in_touch != facts.pairs_in_touch(world) {
            events.append(parked);
        }
        let mut open = Vec::new();
        let mut is_missed = false;
        while !is_missed && let Some(id) = self.unsettled.events.pop_first() {
            let state = self.state(world, &id, &mut facts);
            is_missed = state == State::Missed;
            match state {
                State::Settled => {}
                State::Parked => {
                    if self.unsettled.parked.is_empty() {
                        self.unsettled.in_touch = facts.pairs_in_touch(world);
                    }
                    self.unsettled.parked.insert(id);
                }
                State::Open | State::Missed => open.push(id),
            }
        }
        self.unsettled.events.extend(open);
        is_missed
    }

    fn state(&self, world: WorldState<'_>, id: &EventId, facts: &mut Facts) -> State {
        let at_host = |(host, delivery)| match delivery {
            Delivery::Missed => State::Missed,
            Delivery::Handled
            | Delivery::Excused(
                Exemption::Coalesced | Exemption::SkippedReported | Exemption::ForgottenReported,
            ) => State::Settled,
            _ if self.unsettled.floors[&host] == OWES_NOTHING => State::Settled,
            Delivery::Excused(
                Exemption::Past | Exemption::JoinedMeanwhile | Exemption::BelowWindow,
            ) if id.ltime < self.unsettled.floors[&host] => State::Settled,
            Delivery::Excused(Exemption::Unreachable) => State::Parked,
            Delivery::InFlight | Delivery::Excused(_) => State::Open,
        };
        let states = self.deliveries_of(world, id, facts).map(at_host);
        states.max().unwrap_or(State::Settled)
    }

    fn update_floors(&mut self, members: &[bool]) {
        let Unsettled { events, floors, .. } = &mut self.unsettled;
        for (&host, receiver) in &self.receivers {
            let floor = if members[host.index()] {
                receiver.skips_below()
            } else {
                OWES_NOTHING
            };
            let before = floors.insert(host, floor).unwrap_or(OWES_NOTHING);
            if floor < before {
                let owed = self.accepted.with_times(floor..=before).map(|(id, _)| id);
                events.extend(
                    owed.filter(|id| !receiver.handled.contains_key(id))
                        .cloned(),
                );
            }
        }
    }
}
