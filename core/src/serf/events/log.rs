//! The user events that a node remembers: to recognise duplicates, to serve members that were away,
//! and as the buffer for events that wait for their delivery.
//!
//! A node cannot tell a forgotten event from a new one. So it has a floor, below which it accepts
//! and fetches nothing.
//!
//! Invariants:
//! - The floor only rises, and is above every event that was forgotten.
//! - The last [`limits::SEEN_TIMES`] Lamport times, *the window*, are what all agents remember and
//!   what a push/pull carries. Older events stay for [`limits::EVENTS_KEPT_FOR`], while all events
//!   together take at most [`limits::EVENTS_KEPT_BYTES_MAX`].
//! - A time without an event, *a hole*, counts as a missed event. Villein's agents leave no time out,
//!   and HashiCorp's only if two clients send at the same moment.

use alloc::vec::Vec;
use core::ops::{Bound, Range};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::lamport::{LamportClock, LamportTime};
use crate::base::limits;
use crate::base::sorted::SortedMap;
use crate::base::time::Time;
use crate::state::digest;
#[cfg(feature = "record")]
use crate::state::stable::{StableEvent, StableSeen};
use crate::wire::{EventsAt, Fired, UserEvent};

/// A Lamport time above all others.
pub(crate) const END: LamportTime = LamportTime(u64::MAX);

/// Missing Lamport times that show that this node was away. Packet loss leaves smaller gaps.
pub(super) const GAP_MIN: u64 = 64;
/// The time in which a node that was away fetches the events of the others.
const AFTER_JUMP: Duration = Duration::from_secs(60);

/// A user event as the log takes and returns it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Logged {
    pub(super) ltime: LamportTime,
    pub(super) fired: Fired,
    /// `None` if it came with a push/pull, which has no such flag.
    pub(super) coalesce: Option<bool>,
}

impl From<UserEvent> for Logged {
    fn from(event: UserEvent) -> Self {
        let (name, payload) = (event.name, event.payload);
        Self {
            ltime: event.ltime,
            fired: Fired { name, payload },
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

type Key = (LamportTime, Fired);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    digest: u64,
    received: Time,
    coalesce: Option<bool>,
    is_own: bool,
    is_waiting: bool,
}

/// The remembered user events, in Lamport order.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct EventLog {
    clock: LamportClock,
    entries: SortedMap<Key, Entry>,
    /// The Lamport time and the coalesce flag of the newest event, by the digest of its name.
    newest: SortedMap<u64, (LamportTime, Option<bool>)>,
    /// The bytes of all names and payloads.
    bytes: usize,
    floor: LamportTime,
    /// A higher floor, until [`Self::unskip`].
    skipped: LamportTime,
    /// Holes below it are from before the start of this process, or have been reported.
    expected: LamportTime,
    /// The time of a first contact with a member that knew no events. It may have been as new as
    /// this node, in a cluster that has many.
    blank_contact: Option<Time>,
    /// The clock just before the first event arrived.
    before_first: Option<LamportTime>,
    /// The floor that the limits have caused, as opposed to the start of this process.
    forgotten: LamportTime,
    /// The clock at the last [`Self::watch_clock`], and the time before which nothing expires.
    watched: LamportTime,
    kept_until: Time,
    /// The number of events that wait for their delivery, and a Lamport time not above the first.
    waiting: usize,
    first_waiting: LamportTime,
}

/// Returns the memory that an event counts for.
pub(super) fn cost(fired: &Fired) -> usize {
    bytes(fired).saturating_add(limits::EVENT_OVERHEAD_BYTES)
}

fn bytes(fired: &Fired) -> usize {
    fired.name.len().saturating_add(fired.payload.len())
}

fn logged(((ltime, fired), entry): (&Key, &Entry)) -> Logged {
    Logged {
        ltime: *ltime,
        fired: fired.clone(),
        coalesce: entry.coalesce,
    }
}

impl EventLog {
    /// Returns the Lamport time of the next event.
    pub(crate) const fn time(&self) -> LamportTime {
        self.clock.time()
    }

    pub(in crate::serf) const fn clock(&mut self) -> &mut LamportClock {
        &mut self.clock
    }

    fn range(&self, range: Range<LamportTime>) -> impl Iterator<Item = (&Key, &Entry)> {
        let (name, payload) = ([].into(), [].into());
        let start = (range.start, Fired { name, payload });
        let entries = self.entries.since(Bound::Included(&start));
        entries.take_while(move |(key, _)| key.0 < range.end)
    }

    /// Returns the oldest Lamport time that is accepted.
    pub(super) fn floor(&self) -> LamportTime {
        self.floor.max(self.skipped)
    }

    /// Returns the oldest Lamport time that is accepted and that older agents remember too.
    pub(in crate::serf) fn window_floor(&self) -> LamportTime {
        self.floor().max(self.clock.window_start())
    }

    /// Returns the oldest Lamport time at which a hole is a loss.
    pub(super) fn first_expected(&self) -> LamportTime {
        self.floor().max(self.expected).max(LamportTime(1))
    }

    pub(super) const fn forgotten(&self) -> LamportTime {
        self.forgotten
    }

    /// Returns the Lamport time that follows the newest event, or else the first expected one.
    pub(super) fn end(&self) -> LamportTime {
        let newest = self.entries.last_key_value().map(|(key, _)| key.0.next());
        newest.unwrap_or_default().max(self.first_expected())
    }

    /// Sets the floor of a process that has no snapshot, at its first contact.
    pub(super) fn begin(&mut self, now: Time) {
        self.blank_contact = (self.time() <= LamportTime(1)).then_some(now);
        self.begin_at(self.time());
    }

    /// The same, once a member has told what the event clock was at that contact.
    pub(super) fn begin_at(&mut self, clock: LamportTime) {
        self.raise_floor(clock.window_start());
        self.expected = self.expected.max(clock);
    }

    pub(super) const fn blank_contact(&self) -> Option<Time> {
        self.blank_contact
    }

    /// Returns the Lamport time after the newest event that is older than `age`.
    pub(super) fn time_ago(&self, now: Time, age: Duration) -> LamportTime {
        let older = self
            .entries
            .iter()
            .filter(|it| now.since(it.1.received) > age);
        older
            .last()
            .map(|(key, _)| key.0.next())
            .unwrap_or_default()
    }

    /// Continues after an earlier run, which saw `last`.
    pub(in crate::serf) fn recall(&mut self, last: LamportTime) {
        self.clock.witness(last);
        self.raise_floor(last.next());
    }

    /// Skips the events below `floor` on purpose.
    pub(super) fn raise_floor(&mut self, floor: LamportTime) {
        self.floor = self.floor.max(floor);
    }

    /// Skips the events below `floor` until [`Self::unskip`].
    pub(super) fn skip(&mut self, floor: LamportTime) {
        self.skipped = self.skipped.max(floor);
    }

    /// Accepts those of the skipped events again that are still in the window.
    pub(super) fn unskip(&mut self) {
        let skipped = core::mem::take(&mut self.skipped);
        self.raise_floor(skipped.min(self.clock.window_start()));
    }

    /// Adds an event, and returns it if it is new. A waiting one stays for [`Self::take_waiting`].
    pub(super) fn insert(
        &mut self,
        now: Time,
        event: Logged,
        is_own: bool,
        is_waiting: bool,
    ) -> Option<Logged> {
        let key = (event.ltime, event.fired);
        self.before_first.get_or_insert_with(|| self.clock.time());
        self.clock.witness(key.0);
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.coalesce = entry.coalesce.or(event.coalesce);
            return None;
        }
        if key.0 < self.floor() {
            return None;
        }
        if is_waiting {
            if self.waiting == 0 || key.0 < self.first_waiting {
                self.first_waiting = key.0;
            }
            self.waiting = self.waiting.saturating_add(1);
        }
        self.bytes = self.bytes.saturating_add(bytes(&key.1));
        let this = (key.0, event.coalesce);
        let newest = self
            .newest
            .get_or_insert_with(digest::of_name(&key.1.name), || this);
        *newest = this.max(*newest);
        let entry = Entry {
            digest: digest::of_event(key.0, &key.1),
            received: now,
            coalesce: event.coalesce,
            is_own,
            is_waiting,
        };
        let event = logged((&key, &entry));
        self.entries.insert(key, entry);
        Some(event)
    }

    /// Returns `true` if an event would be accepted as new.
    pub(super) fn is_new(&self, event: &Logged) -> bool {
        let key = (event.ltime, event.fired.clone());
        event.ltime >= self.floor() && !self.entries.contains_key(&key)
    }

    /// Returns the number of events that wait for their delivery.
    pub(crate) const fn waiting(&self) -> usize {
        self.waiting
    }

    /// Takes the oldest waiting event below `until`.
    pub(super) fn take_waiting(&mut self, until: LamportTime) -> Option<Logged> {
        let from = (self.waiting > 0).then_some(self.first_waiting)?;
        let (key, _) = self.range(from..END).find(|(_, it)| it.is_waiting)?;
        let (ltime, key) = (key.0, (key.0 < until).then(|| key.clone()));
        self.first_waiting = ltime;
        let key = key?;
        let entry = self.entries.get_mut(&key)?;
        entry.is_waiting = false;
        self.waiting = self.waiting.saturating_sub(1);
        Some(Logged {
            ltime,
            fired: key.1,
            coalesce: entry.coalesce,
        })
    }

    /// Returns the holes in a range, as far as they are losses.
    pub(super) fn holes(
        &self,
        range: Range<LamportTime>,
    ) -> impl Iterator<Item = Range<LamportTime>> {
        let mut start = range.start.max(self.first_expected());
        let times = self.range(start..range.end).map(|(key, _)| key.0);
        let gaps = times.chain([range.end]).map(move |ltime| {
            let before = core::mem::replace(&mut start, ltime.next());
            before..ltime
        });
        gaps.filter(|gap| !gap.is_empty())
    }

    /// Returns the Lamport time from which holes are certain to be losses. After a blank contact,
    /// those that a peer's clock has shown before the first event may be older than this process.
    pub(super) fn first_certain(&self) -> LamportTime {
        let first = self.before_first.unwrap_or(END);
        self.blank_contact.map_or(LamportTime(0), |_| first)
    }

    /// Stops looking for the events below `until`. They are still accepted.
    pub(super) fn give_up(&mut self, until: LamportTime) {
        self.expected = self.expected.max(until);
    }

    /// Returns `true` if there are more events than the window alone may have.
    pub(super) const fn is_crowded(&self) -> bool {
        self.entries.len() > limits::EVENTS_SEEN_MAX
    }

    /// Returns the floor that the limits demand next, if they are exceeded.
    pub(super) fn excess(&self, now: Time) -> Option<LamportTime> {
        let oldest = self.entries.first_key_value()?.0.0;
        let window = self.clock.window_start();
        let overhead = limits::EVENT_OVERHEAD_BYTES.saturating_mul(self.entries.len());
        let is_full = if oldest < window {
            self.bytes.saturating_add(overhead) > limits::EVENTS_KEPT_BYTES_MAX
        } else {
            self.is_crowded() || self.bytes > limits::EVENTS_SEEN_BYTES_MAX
        };
        if is_full {
            return Some(oldest.next());
        }
        let has_expired = self.expiry().is_some_and(|at| at <= now);
        has_expired.then(|| oldest.next().min(window))
    }

    /// Returns when the oldest event or hole below the window expires. A hole is at least as old as
    /// the event after it.
    pub(super) fn expiry(&self) -> Option<Time> {
        let ((oldest, _), entry) = self.entries.first_key_value()?;
        let first = self.first_expected().min(*oldest);
        let at = (entry.received + limits::EVENTS_KEPT_FOR).max(self.kept_until);
        (first < self.clock.window_start()).then_some(at)
    }

    /// Delays the expiry if the clock has jumped. That moves old events out of the window, and the
    /// floor must not pass them before the other side's events with the same times are fetched.
    pub(super) fn watch_clock(&mut self, now: Time) {
        if self.time().0.saturating_sub(self.watched.0) >= GAP_MIN {
            self.kept_until = now + AFTER_JUMP;
        }
        self.watched = self.time();
    }

    /// Forgets the events below `floor`, none of which may be waiting. Returns their number.
    pub(super) fn forget(&mut self, floor: LamportTime) -> usize {
        let before = self.entries.len();
        while self.range(LamportTime(0)..floor).next().is_some()
            && let Some(((_, fired), _)) = self.entries.pop_first()
        {
            let name = digest::of_name(&fired.name);
            if self.newest.get(&name).is_some_and(|it| it.0 < floor) {
                self.newest.remove(&name);
            }
            self.bytes = self.bytes.saturating_sub(bytes(&fired));
        }
        self.raise_floor(floor);
        self.forgotten = self.forgotten.max(floor);
        before.saturating_sub(self.entries.len())
    }

    /// Returns the digest of the events with these Lamport times.
    pub(in crate::serf) fn digest(&self, range: Range<LamportTime>) -> u64 {
        let digests = self.range(range).map(|(_, entry)| entry.digest);
        digests.fold(0, u64::wrapping_add)
    }

    /// Divides the times from `since` on into at most `count` ranges with equally many events.
    /// Returns the end and the digest of each.
    pub(super) fn divide(&self, since: LamportTime, count: usize) -> Vec<(LamportTime, u64)> {
        let step = self.entries.len().div_ceil(count.saturating_sub(1).max(1));
        let step = step.max(4);
        let times = self.range(since..END).map(|(key, _)| key.0);
        let mut ends = Vec::from_iter(times.skip(step).step_by(step).chain([END]));
        ends.dedup();
        let mut start = since;
        let digest = |end| (end, self.digest(core::mem::replace(&mut start, end)..end));
        ends.into_iter().map(digest).collect()
    }

    /// Returns the events with these Lamport times.
    pub(super) fn events(&self, range: Range<LamportTime>) -> impl Iterator<Item = Logged> {
        self.range(range).map(logged)
    }

    /// Returns the events of the window, for a push/pull (U-39).
    pub(in crate::serf) fn window(&self) -> Vec<EventsAt> {
        let mut times = Vec::<EventsAt>::new();
        for ((ltime, fired), _) in self.range(self.clock.window_start()..END) {
            match times.last_mut().filter(|at| at.ltime == *ltime) {
                Some(at) => at.events.push(fired.clone()),
                None => times.push(EventsAt {
                    ltime: *ltime,
                    events: [fired.clone()].into(),
                }),
            }
        }
        times
    }

    /// Returns the bytes of the events in the window.
    pub(in crate::serf) fn window_bytes(&self) -> usize {
        let entries = self.range(self.clock.window_start()..END);
        entries.fold(0, |sum, (key, _)| sum.saturating_add(bytes(&key.1)))
    }

    /// Returns this node's first event with one of these Lamport times.
    pub(super) fn own(&self, range: Range<LamportTime>) -> Option<Logged> {
        let mut entries = self.range(range);
        entries.find(|(_, entry)| entry.is_own).map(logged)
    }

    /// Returns `true` if an event coalesces and a newer one has its name. Without a flag of its own,
    /// it is taken to be like the newest one.
    pub(super) fn is_outdated(&self, event: &Logged) -> bool {
        let newest = || self.newest.get(&digest::of_name(&event.fired.name));
        let outdates =
            |&(ltime, flag): &(_, _)| ltime > event.ltime && event.coalesce.or(flag) == Some(true);
        event.coalesce != Some(false) && newest().is_some_and(outdates)
    }

    /// Checks the counters and the limits.
    pub(in crate::serf) fn check(&self) -> Result<(), alloc::string::String> {
        let mut sums = (0_usize, 0_usize);
        for ((ltime, fired), entry) in self.entries.iter() {
            if *ltime >= self.time() || (entry.is_waiting && *ltime < self.first_waiting) {
                return Err(alloc::format!("a user event has the wrong time {ltime}"));
            }
            sums.0 = sums.0.saturating_add(bytes(fired));
            sums.1 = sums.1.saturating_add(entry.is_waiting.into());
        }
        let counted = (self.bytes, self.waiting);
        if sums != counted || self.bytes > limits::EVENTS_SEEN_BYTES_MAX {
            return Err(alloc::format!(
                "bytes and waiting user events are {sums:?}, {counted:?} are counted"
            ));
        }
        Ok(())
    }
}

#[cfg(feature = "record")]
impl EventLog {
    /// Returns the state that survives an upgrade: the window. The other release takes waiting
    /// events for unseen, and gets them again.
    pub(super) fn save(&self) -> StableSeen<StableEvent> {
        let entries = self.range(self.clock.window_start()..END);
        let delivered = entries.filter(|(_, entry)| !entry.is_waiting).map(logged);
        let item = |it: Logged| (it.ltime, (it.fired.name, it.fired.payload));
        StableSeen {
            clock: self.time(),
            min: self.floor(),
            items: delivered.map(item).collect(),
        }
    }

    /// Loads that state.
    pub(super) fn load(&mut self, now: Time, saved: StableSeen<StableEvent>) {
        self.clock.witness(saved.clock.previous());
        self.begin_at(self.time());
        for (ltime, (name, payload)) in saved.items {
            let event = Logged {
                ltime,
                fired: Fired { name, payload },
                coalesce: None,
            };
            if ltime < self.time() {
                self.insert(now, event, false, false);
            }
        }
        while let Some(floor) = self.excess(now) {
            self.forget(floor);
        }
        self.raise_floor(saved.min);
    }

    /// Returns the highest Lamport time that was delivered or is rejected.
    pub(in crate::serf) fn last(&self) -> LamportTime {
        let newest = self.entries.last_key_value().map(|(key, _)| key.0);
        newest.unwrap_or_default().max(self.floor.previous())
    }
}
