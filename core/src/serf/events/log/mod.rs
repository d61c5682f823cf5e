//! The user events that a node remembers. The log detects duplicates, serves members that were
//! away, and buffers the events that are *waiting* for their delivery.
//!
//! An event is identified by an [`EventId`], because different senders can use the same time. Of an
//! event that an earlier process has handled, the log has only the id, until a member sends the event
//! again. Such an entry rejects duplicates, fills its hole and counts in digests, but is not served.
//!
//! ```text
//!           floor                     window start                clock
//! -----------|-----------------------------|------------------------|--> Lamport time
//!  rejected    kept for EVENTS_KEPT_FOR      kept whatever its age
//! ```
//!
//! - The *window* is the last [`limits::SEEN_TIMES`] Lamport times. It is all that Serf remembers,
//!   and all that a push/pull carries. Villein also keeps older events, so that a member can catch
//!   up after a burst or a long absence (U-139).
//! - The *floor* is the oldest time that is accepted. A node cannot tell a forgotten event from a
//!   new one, so without a floor it would deliver events twice. The floor also excludes the past
//!   events that a process skips (`history.rs`), and can lie inside the window.
//! - A *hole* is a time without an event, at or above the floor. Repair tries to fill every hole.
//! - The *first contact* is a process's first push/pull. A *blank contact* is one with a peer that
//!   knew no events. That peer may have been new itself, so a new member then learns from a fetch
//!   how far back the cluster's history lies (`fetch.rs`).
//!
//! This file adds and reads events. `waiting.rs` hands them out for delivery, `holes.rs` finds the missing
//! ones, `digests.rs` compares logs, and `expiry.rs` forgets events.
//!
//! Invariants:
//! - [`EventLog::insert`] accepts an event at most once.
//! - The clock is above every logged event, and the floor is above every forgotten event.
//! - The floor never falls, except when [`EventLog::unskip`] undoes a temporary skip.
//! - Events are forgotten oldest first, a whole Lamport time at once, and never while waiting. The
//!   log does not forget on its own. Its owner asks what to forget ([`EventLog::required_floor`]),
//!   delivers the waiting events in that part, records its holes as losses, and then tells the log
//!   to forget it.

mod blocks;
mod digests;
mod expiry;
mod holes;
mod invariants;
#[cfg(feature = "record")]
mod stable;
mod waiting;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

use serde::{Deserialize, Serialize};

use crate::base::lamport::{EventId, LamportClock, LamportTime};
use crate::base::limits;
use crate::base::time::Time;
use crate::formats::event_record::EventRecord;
use crate::serf::transport::direct::EventWindow;
use crate::state::digest;
use crate::wire::{EventsAt, Fired, UserEvent};
use blocks::Blocks;

pub(crate) use invariants::Totals;

/// A Lamport time above all others.
pub(crate) const END: LamportTime = LamportTime(u64::MAX);

/// A jump of at least this many Lamport times shows that this node was away. Packet loss leaves
/// smaller gaps.
pub(super) const GAP_MIN: u64 = 64;

/// A user event as the log takes and returns it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Logged {
    pub(super) ltime: LamportTime,
    /// The name and the payload.
    pub(super) fired: Fired,
    /// `None` if unknown, because a push/pull does not carry the coalesce flag.
    pub(super) coalesce: Option<bool>,
}

impl Logged {
    pub(super) fn id(&self) -> EventId {
        let Fired { name, payload } = &self.fired;
        EventId {
            ltime: self.ltime,
            digest: digest::of_event(self.ltime, name, payload),
        }
    }
}

impl EventId {
    /// Returns the identity of a delivered event.
    pub fn of(event: &UserEvent) -> Self {
        Self {
            ltime: event.ltime,
            digest: digest::of_event(event.ltime, &event.name, &event.payload),
        }
    }
}

impl From<UserEvent> for Logged {
    fn from(event: UserEvent) -> Self {
        Self {
            ltime: event.ltime,
            fired: Fired {
                name: event.name,
                payload: event.payload,
            },
            coalesce: Some(event.coalesce),
        }
    }
}

impl From<Logged> for UserEvent {
    fn from(event: Logged) -> Self {
        Self {
            ltime: event.ltime,
            name: event.fired.name,
            payload: event.fired.payload,
            coalesce: event.coalesce == Some(true),
        }
    }
}

/// The result of [`EventLog::insert`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Insertion {
    New,
    /// The log has the event, and this node has sent it.
    OwnDuplicate,
    /// Any other duplicate, or an event below the floor.
    Rejected,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    /// `None` if only the snapshot has told of the event.
    fired: Option<Fired>,
    received: Time,
    coalesce: Option<bool>,
    /// Set if this process has sent the event.
    is_own: bool,
    /// Set until [`EventLog::take_waiting`] hands the event out for delivery.
    is_waiting: bool,
    /// If the event was skipped for its age (`history.rs`), that age in milliseconds. Otherwise 0.
    skipped_age: u32,
}

/// When this node received an event, and how many milliseconds old it was then at least.
pub(super) struct Arrival {
    pub(super) at: Time,
    pub(super) age: u32,
}

/// The events of one name.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Named {
    /// The time and the flag of the newest event. Of several at that time, a coalescing one counts.
    newest: (LamportTime, Option<bool>),
    /// The time of the newest event that coalesces or has been delivered. It replaces older ones.
    replacing: LamportTime,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct EventLog {
    clock: LamportClock,
    entries: BTreeMap<EventId, Entry>,
    blocks: Blocks,
    /// From this time on, the log has whole events. Knowing that saves reading their entries.
    whole_from: LamportTime,
    /// No event has arrived before this time.
    first_arrival: Option<Time>,
    /// Keyed by the digest of the name.
    names: BTreeMap<u64, Named>,
    /// The bytes of all names and payloads.
    bytes: usize,
    permanent_floor: LamportTime,
    /// The floor that [`Self::skip`] has set. It applies if it is above `permanent_floor`.
    temporary_floor: LamportTime,
    /// A hole from this time on is a loss. It is 0 before the host's first contact.
    expected_from: LamportTime,
    is_newcomer: bool,
    /// When the first contact took place, if it was blank. Each fetch then asks the server what the
    /// event clock was at that moment. An estimate can be too low, so later fetches ask again.
    blank_contact: Option<Time>,
    /// The highest floor that [`Self::forget`] has set. A member that fetches from this node gives
    /// up on its holes below this time. Skipping events does not raise it, because that member may
    /// still get the skipped events elsewhere.
    forgotten: LamportTime,
    /// The clock at the last call of [`Self::watch_clock`].
    watched_clock: LamportTime,
    /// Nothing expires before this time.
    kept_until: Time,
    /// The number of waiting events.
    waiting: usize,
    /// No waiting event is below this time, so the search for one starts here.
    waiting_from: LamportTime,
}

/// Returns the bytes that an event is charged in memory limits and budgets.
pub(super) fn cost(fired: &Fired) -> usize {
    bytes(fired).saturating_add(limits::EVENT_OVERHEAD_BYTES)
}

fn bytes(fired: &Fired) -> usize {
    fired.name.len().saturating_add(fired.payload.len())
}

impl Entry {
    fn logged(&self, id: EventId) -> Option<Logged> {
        Some(Logged {
            ltime: id.ltime,
            fired: self.fired.clone()?,
            coalesce: self.coalesce,
        })
    }

    fn bytes(&self) -> usize {
        self.fired.as_ref().map_or(0, bytes)
    }
}

impl EventLog {
    /// Returns the event clock: the Lamport time that this node would give its next event.
    pub(crate) const fn time(&self) -> LamportTime {
        self.clock.time()
    }

    pub(in crate::serf) const fn clock_mut(&mut self) -> &mut LamportClock {
        &mut self.clock
    }

    pub(super) const fn window_start(&self) -> LamportTime {
        self.clock.window_start()
    }

    fn range(&self, range: Range<LamportTime>) -> impl Iterator<Item = (EventId, &Entry)> {
        let entries = self.entries.range(EventId::first_at(range.start)..);
        let entries = entries.map(|(&id, entry)| (id, entry));
        entries.take_while(move |(id, _)| id.ltime < range.end)
    }

    /// Returns the events in `range`, each with its arrival.
    pub(super) fn arrivals(
        &self,
        range: Range<LamportTime>,
    ) -> impl Iterator<Item = (Logged, Arrival)> {
        let entries = self.range(range);
        entries.filter_map(|(id, entry)| {
            let (at, age) = (entry.received, entry.skipped_age);
            Some((entry.logged(id)?, Arrival { at, age }))
        })
    }

    /// Returns the oldest Lamport time that is accepted.
    pub(super) fn floor(&self) -> LamportTime {
        self.permanent_floor.max(self.temporary_floor)
    }

    /// Returns `true` if no event of the window has been received or skipped.
    pub(in crate::serf) fn is_untouched(&self) -> bool {
        self.len() == 0 && self.floor() <= self.window_start().max(LamportTime(1))
    }

    /// Returns the oldest Lamport time in the window that is accepted.
    pub(in crate::serf) fn window_floor(&self) -> LamportTime {
        self.floor().max(self.window_start())
    }

    /// Returns the Lamport time after the newest event, but at least [`Self::first_expected`].
    pub(super) fn end(&self) -> LamportTime {
        let newest = self.entries.last_key_value().map(|(id, _)| id.ltime.next());
        newest.unwrap_or_default().max(self.first_expected())
    }

    pub(super) const fn blank_contact(&self) -> Option<Time> {
        self.blank_contact
    }

    pub(super) const fn first_arrival(&self) -> Option<Time> {
        self.first_arrival
    }

    /// Estimates what the clock was at a past moment, from the events whose arrival `is_earlier`.
    /// Returns 0 if the log has none of them.
    pub(super) fn past_time(&self, is_earlier: impl Fn(Time) -> bool) -> LamportTime {
        let mut older = self
            .entries
            .iter()
            .filter(|(_, entry)| is_earlier(entry.received));
        older
            .next_back()
            .map_or(LamportTime(0), |(id, _)| id.ltime.next())
    }

    /// Resumes with what earlier processes have handled.
    pub(in crate::serf) fn restore(&mut self, now: Time, record: &EventRecord) {
        let marks = record.marks();
        self.raise_floor(marks.floor);
        self.expected_from = marks.expected_from;
        for time in [
            marks.clock,
            marks.floor.previous(),
            marks.expected_from.previous(),
        ] {
            self.clock.witness(time);
        }
        for (id, name) in record.handled() {
            self.clock.witness(id.ltime);
            self.whole_from = self.whole_from.max(id.ltime.next());
            if let Some(name) = name {
                self.note_name(name, id.ltime, Some(true), true);
            }
            let entry = Entry {
                fired: None,
                received: now,
                coalesce: name.map(|_| true),
                is_own: false,
                is_waiting: false,
                skipped_age: 0,
            };
            self.entries.insert(id, entry);
            self.first_arrival.get_or_insert(now);
        }
        self.blocks = Blocks::of(self.entries.keys());
        self.watched_clock = self.time();
    }

    /// Rejects the events below `floor` for good. Events that are already logged stay.
    pub(super) fn raise_floor(&mut self, floor: LamportTime) {
        self.permanent_floor = self.permanent_floor.max(floor);
    }

    /// Adds an event, which then waits for its delivery.
    pub(super) fn insert(&mut self, now: Time, event: &Logged, is_own: bool) -> Insertion {
        let id = event.id();
        self.clock.witness(id.ltime);
        let name = || digest::of_name(&event.fired.name);
        if let Some(entry) = self.entries.get_mut(&id) {
            // The first copy may have come with a push/pull, without the flag.
            entry.coalesce = entry.coalesce.or(event.coalesce);
            if entry.is_own {
                return Insertion::OwnDuplicate;
            }
            if entry.fired.is_none() {
                entry.fired = Some(event.fired.clone());
                self.bytes = self.bytes.saturating_add(bytes(&event.fired));
                self.note_name(name(), id.ltime, event.coalesce, true);
            }
            return Insertion::Rejected;
        }
        if id.ltime < self.floor() {
            return Insertion::Rejected;
        }
        if self.waiting == 0 || id.ltime < self.waiting_from {
            self.waiting_from = id.ltime;
        }
        self.waiting = self.waiting.saturating_add(1);
        self.bytes = self.bytes.saturating_add(bytes(&event.fired));
        self.note_name(name(), id.ltime, event.coalesce, false);
        let entry = Entry {
            fired: Some(event.fired.clone()),
            received: now,
            coalesce: event.coalesce,
            is_own,
            is_waiting: true,
            skipped_age: 0,
        };
        self.entries.insert(id, entry);
        self.first_arrival.get_or_insert(now);
        self.blocks.add(id);
        Insertion::New
    }

    fn note_name(
        &mut self,
        name: u64,
        ltime: LamportTime,
        coalesce: Option<bool>,
        delivered: bool,
    ) {
        let named = self.names.entry(name).or_default();
        named.newest = named.newest.max((ltime, coalesce));
        if delivered || coalesce == Some(true) {
            named.replacing = named.replacing.max(ltime);
        }
    }

    /// Returns `true` if an event would be accepted as new.
    pub(super) fn is_new(&self, event: &Logged) -> bool {
        event.ltime >= self.floor() && !self.entries.contains_key(&event.id())
    }

    /// Returns `true` if an event of a push/pull would be accepted as new.
    pub(in crate::serf) fn lacks_any(&self, times: &[EventsAt]) -> bool {
        let is_new = |ltime, fired: &Fired| {
            self.is_new(&Logged {
                ltime,
                fired: fired.clone(),
                coalesce: None,
            })
        };
        times
            .iter()
            .any(|at| at.events.iter().any(|fired| is_new(at.ltime, fired)))
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Drops the names that are left over from removed events, once they may outnumber the others.
    fn prune_names(&mut self) {
        if self.names.len() > self.entries.len().saturating_mul(2) {
            let times = |ltime: LamportTime| self.entries.range(EventId::first_at(ltime)..).next();
            let has_event = |ltime| times(ltime).is_some_and(|(id, _)| id.ltime == ltime);
            self.names.retain(|_, named| has_event(named.newest.0));
        }
    }

    /// Returns the events in `range`, oldest first, including the waiting ones.
    pub(super) fn events(&self, range: Range<LamportTime>) -> impl Iterator<Item = Logged> {
        self.arrivals(range).map(|(event, _)| event)
    }

    /// Returns the events of the window, for a push/pull (U-39).
    pub(in crate::serf) fn window(&self) -> Vec<EventsAt> {
        let mut times = Vec::<EventsAt>::new();
        for Logged { ltime, fired, .. } in self.events(self.window_start()..END) {
            match times.last_mut().filter(|at| at.ltime == ltime) {
                Some(at) => at.events.push(fired),
                None => times.push(EventsAt {
                    ltime,
                    events: [fired].into(),
                }),
            }
        }
        times
    }

    /// Returns the event that this process has sent with this Lamport time.
    pub(super) fn own(&self, ltime: LamportTime) -> Option<Logged> {
        let (id, entry) = self.range(ltime..ltime.next()).find(|(_, it)| it.is_own)?;
        entry.logged(id)
    }

    /// Returns `true` if `event` coalesces, and a newer event of its name replaces it (U-140).
    pub(super) fn is_outdated(&self, event: &Logged) -> bool {
        if event.coalesce == Some(false) {
            return false;
        }
        let Some(named) = self.names.get(&digest::of_name(&event.fired.name)) else {
            return false;
        };
        // If the event's coalesce flag is unknown, use the flag of the newest event of its name.
        let (_, newest_flag) = named.newest;
        event.coalesce.or(newest_flag) == Some(true) && named.replacing > event.ltime
    }
}

impl EventWindow for EventLog {
    fn clock(&self) -> LamportTime {
        self.time()
    }

    fn window_bytes(&self) -> usize {
        let entries = self.range(self.window_start()..END);
        entries.fold(0, |sum, (_, entry)| sum.saturating_add(entry.bytes()))
    }
}
