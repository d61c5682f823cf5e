//! Finds out whether any host misses an event, without reading all events of the run.
//!
//! A run asks that ten times a second, so a full audit would make its cost grow with the square of
//! its length. Instead, it reads an event only until the event is *settled*, which means that for
//! each host one of these holds:
//!
//! - The host has handled it, has reported it as forgotten, or may coalesce it with a newer one.
//!   Nothing undoes that.
//! - The event is below the host's *floor*, the Lamport time from which the host owes events. A host
//!   that is no member owes none. If a floor falls, as at a restart, the events above it that the
//!   host has not handled become unsettled again.
//!
//! Invariant: an audit finds no settled event missed. `tests/it/timing.rs` compares the two.

use std::collections::{BTreeMap, BTreeSet};

use crate::scenario::HostId;
use crate::world::deliveries::Deliveries;
use crate::world::deliveries::accepted::EventId;
use crate::world::deliveries::owed::{Delivery, Exemption, Facts};
use crate::world::state::WorldState;

/// The floor of a host that is no member.
const OWES_NOTHING: u64 = u64::MAX;

/// The events that a host may yet turn out to miss.
#[derive(Default)]
pub(super) struct Unsettled {
    events: BTreeSet<EventId>,
    /// The floors with which all other events are settled.
    floors: BTreeMap<HostId, u64>,
}

impl Unsettled {
    /// Adds an event that has just been accepted.
    pub(super) fn insert(&mut self, id: EventId) {
        self.events.insert(id);
    }
}

impl Deliveries {
    /// Returns `true` if an audit would find a missed event.
    pub(super) fn is_any_missed(&mut self, world: WorldState<'_>) -> bool {
        let mut facts = Facts::new(world);
        self.update_floors(&facts.members);
        let mut settled = Vec::new();
        let is_any_missed = self.unsettled.events.iter().any(|id| {
            let mut is_settled = true;
            for (host, delivery) in self.deliveries_of(world, id, &mut facts) {
                match delivery {
                    Delivery::Missed => return true,
                    Delivery::Handled
                    | Delivery::Excused(Exemption::Coalesced | Exemption::ForgottenReported) => {}
                    Delivery::InFlight | Delivery::Excused(_) => {
                        is_settled &= id.ltime < self.unsettled.floors[&host];
                    }
                }
            }
            if is_settled {
                settled.push(id.clone());
            }
            false
        });
        for id in settled {
            self.unsettled.events.remove(&id);
        }
        is_any_missed
    }

    fn update_floors(&mut self, members: &[bool]) {
        let Unsettled { events, floors } = &mut self.unsettled;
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
