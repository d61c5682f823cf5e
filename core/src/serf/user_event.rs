//! User events (protocol.md 2.7).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::hash::{Hash, Hasher};

use serde::{Deserialize, Serialize};

use crate::api::command::{CommandError, Reply};
use crate::api::deadline::TimerKind;
use crate::api::event::Event;
use crate::api::io::RequestId;
use crate::api::log::Log;
use crate::api::open::Note;
use crate::base::compact_sort::CompactSort as _;
use crate::base::hash_key::HashKey;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::sorted::SortedMap;
use crate::base::types::{Name, Slot};
use crate::formats::snapshot::Line;
use crate::serf::carrier::Summary;
use crate::serf::catch_up::CatchUp;
use crate::serf::deferred::Deferred;
use crate::serf::direct::Direct;
use crate::serf::history::Past;
use crate::serf::reply;
use crate::serf::seen::{Seen, Weight};
use crate::state::ctx::Ctx;
use crate::state::digest;
#[cfg(feature = "record")]
use crate::state::stable::{StableEvent, StableSeen};
use crate::swim::Streams;
use crate::wire::{EventsAt, Fired, SerfMessage, UserEvent, memberlist};

impl Weight for Fired {
    fn bytes(&self) -> usize {
        self.name.len().saturating_add(self.payload.len())
    }

    fn digest(&self, ltime: LamportTime) -> u64 {
        digest::of_event(ltime, self)
    }
}

/// Identifies a user event of one Lamport time by name and payload.
struct EventKey<'a>(&'a UserEvent);

impl Hash for EventKey<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // The byte order is fixed, because checkpoints contain the hash.
        state.write(&(self.0.name.len() as u64).to_le_bytes());
        state.write(&self.0.name);
        state.write(&self.0.payload);
    }
}

impl PartialEq<EventKey<'_>> for Fired {
    fn eq(&self, told: &EventKey<'_>) -> bool {
        self.name == told.0.name && self.payload == told.0.payload
    }
}

impl From<EventKey<'_>> for Fired {
    fn from(EventKey(event): EventKey<'_>) -> Self {
        Self {
            name: event.name.clone(),
            payload: event.payload.clone(),
        }
    }
}

/// The user events that this node has seen, and those that it holds back.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct UserEvents {
    seen: Seen<Fired>,
    /// The events of the open window by name. Only those with the highest Lamport time are kept.
    coalesced: SortedMap<Box<[u8]>, Vec<UserEvent>>,
    /// Total number of events in `coalesced`.
    coalesced_len: usize,
    catch_up: CatchUp,
    /// Set from a first contact that overtook the first join attempt until that attempt has a result.
    deferred: Option<Deferred>,
}

impl UserEvents {
    pub(super) fn new(key: HashKey) -> Self {
        Self {
            seen: Seen::new(key, limits::EVENTS_SEEN_MAX, limits::EVENTS_SEEN_BYTES_MAX),
            coalesced: SortedMap::new(),
            coalesced_len: 0,
            catch_up: CatchUp::default(),
            deferred: None,
        }
    }

    /// Returns the Lamport times of this node's and all other events.
    pub(crate) const fn seen(&self) -> &Seen<Fired> {
        &self.seen
    }

    pub(super) const fn seen_mut(&mut self) -> &mut Seen<Fired> {
        &mut self.seen
    }

    /// Sends a user event.
    pub(super) fn send(
        &mut self,
        ctx: &mut Ctx<'_>,
        direct: &mut Direct,
        id: RequestId,
        name: Box<[u8]>,
        payload: Box<[u8]>,
        coalesce: bool,
    ) {
        let limit = ctx.config.serf.user_event_bytes;
        if name.len().saturating_add(payload.len()) > limit {
            return reply(ctx, id, Reply::Failed(CommandError::EventTooLong { limit }));
        }
        let event = UserEvent {
            ltime: self.seen.time(),
            name,
            payload,
            coalesce,
        };
        if memberlist::event(&event).len() > limit {
            return reply(
                ctx,
                id,
                Reply::Failed(CommandError::EncodedEventTooLong { limit }),
            );
        }
        self.seen.clock().increment();
        self.on_event(ctx, &event);
        let is_sent = direct.add_event(ctx, event.clone());
        ctx.broadcast_unique(SerfMessage::Event(event), &[], is_sent);
        reply(ctx, id, Reply::EventSent);
    }

    /// Processes a user event. Returns `true` if it is new.
    fn on_event(&mut self, ctx: &mut Ctx<'_>, event: &UserEvent) -> bool {
        let limits = ["Lamport time of a user event", "user event memory"];
        if !self.seen.hear(ctx, event.ltime, EventKey(event), limits) {
            return false;
        }
        self.catch_up.on_news(ctx, &self.seen);
        if !self.deferred.as_mut().is_some_and(|it| it.hold(event)) {
            self.deliver(ctx, event);
        } else if self.deferred.as_ref().is_some_and(Deferred::is_full) {
            self.deliver_deferred(ctx);
        }
        true
    }

    /// Passes a new event to the program, through the coalescing window if it has the flag.
    fn deliver(&mut self, ctx: &mut Ctx<'_>, event: &UserEvent) {
        ctx.note(&Line::EventClock(event.ltime));
        if event.coalesce && ctx.config.serf.coalesce.is_some() {
            self.hold_back(ctx, event);
        } else {
            ctx.emit(Event::User(event.clone()));
        }
    }

    /// Delivers all deferred events, including those that were missed before this process started.
    pub(super) fn deliver_deferred(&mut self, ctx: &mut Ctx<'_>) {
        let deferred = self.deferred.take();
        for event in deferred.map(Deferred::into_sorted).unwrap_or_default() {
            self.deliver(ctx, &event);
        }
    }

    /// Skips the deferred events that were sent before the first contact, and delivers the others.
    pub(super) fn skip_deferred(&mut self, ctx: &mut Ctx<'_>) {
        let Some(deferred) = self.deferred.take() else {
            return;
        };
        let contact = deferred.contact;
        self.apply(ctx, Past::Skip, contact);
        for event in deferred.into_sorted() {
            if event.ltime >= contact {
                self.deliver(ctx, &event);
            }
        }
    }

    /// Handles a gossiped user event. A new one is rebroadcast.
    pub(super) fn on_gossip(&mut self, ctx: &mut Ctx<'_>, event: UserEvent, original: &[u8]) {
        ctx.log(Log::Message("messageUserEventType", Name::new(&event.name)));
        if self.on_event(ctx, &event) {
            ctx.broadcast_unique(SerfMessage::Event(event), original, true);
        }
    }

    /// Returns the remembered user events for a push/pull, in Lamport order (U-39).
    pub(super) fn remembered(&self) -> Vec<EventsAt> {
        self.seen
            .times()
            .map(|(ltime, events)| EventsAt {
                ltime,
                events: events.to_vec(),
            })
            .collect()
    }

    /// Applies a decision about the events below `clock`, which is that of a peer.
    pub(super) fn apply(&mut self, ctx: &mut Ctx<'_>, past: Past, clock: LamportTime) {
        // Our clock follows only a plausible one.
        let min = clock.min(self.seen.time());
        match past {
            Past::Deliver => return,
            Past::Replay => return self.seen.unskip(),
            Past::Defer => return self.deferred = Some(Deferred::new(min)),
            Past::Skip => self.seen.raise_min(min),
            Past::SkipForNow => self.seen.skip(min),
        }
        // The next process must not take the skipped events for missed ones.
        ctx.note(&Line::EventClock(LamportTime(min.0.saturating_sub(1))));
    }

    /// Processes the user events of a push/pull, sorted by Lamport time. With `pass_on`, new ones
    /// are gossiped, because the members around this node have probably missed them too.
    pub(super) fn replay(&mut self, ctx: &mut Ctx<'_>, mut events: Vec<EventsAt>, pass_on: bool) {
        events.compact_sort_by_key(|at| at.ltime);
        for EventsAt { ltime, events } in events {
            // An honest peer never sends Lamport time 0.
            for Fired { name, payload } in events.into_iter().filter(|_| ltime > LamportTime(0)) {
                let event = UserEvent {
                    ltime,
                    name,
                    payload,
                    coalesce: false,
                };
                if self.on_event(ctx, &event) && pass_on {
                    ctx.broadcast_unique(SerfMessage::Event(event), &[], true);
                }
            }
        }
    }

    /// Handles a member that has returned after it had failed, or has only been suspected.
    pub(super) fn on_return(&mut self, ctx: &mut Ctx<'_>, has_failed: bool) {
        self.catch_up.on_return(ctx, &self.seen, has_failed);
    }

    /// Sends the next summary. `clock` is the time of the query clock.
    pub(super) fn send_summary(&mut self, ctx: &mut Ctx<'_>, clock: LamportTime) {
        self.catch_up.on_timer(ctx, &self.seen, clock);
    }

    /// Handles the summary of a member.
    pub(super) fn on_summary(
        &mut self,
        ctx: &mut Ctx<'_>,
        streams: &mut Streams,
        clock: LamportTime,
        summary: (Slot, Summary),
    ) {
        self.catch_up
            .on_summary(ctx, streams, (&self.seen, clock), summary);
    }

    /// Sets the snapshot's clock back before the events that no handler has started, including
    /// those in the coalescing window. It never goes below `started`.
    pub(super) fn record_unhandled(
        &self,
        ctx: &mut Ctx<'_>,
        started: LamportTime,
        waiting: &[LamportTime],
    ) {
        let held = || self.coalesced.values().flatten();
        let notes = held().map(|event| Note::Unhandled(event.name.clone(), event.ltime));
        ctx.notes.extend(notes);
        let deferred = self.deferred.as_ref().map_or(0, |it| it.events().len());
        if deferred > 0 {
            ctx.notes.push(Note::Undecided(deferred));
        }
        let times = waiting.iter().copied().chain(held().map(|it| it.ltime));
        if let Some(first) = times.filter(|&ltime| ltime > started).min()
            && ctx.config.serf.snapshot.is_some()
        {
            let before = LamportTime(first.0.saturating_sub(1));
            ctx.snapshot.rewind_events(before);
        }
    }

    /// Adds a user event. User events have their own window, with the same durations.
    fn hold_back(&mut self, ctx: &mut Ctx<'_>, event: &UserEvent) {
        let Some(windows) = ctx.config.serf.coalesce else {
            return;
        };
        ctx.arm_if_idle(TimerKind::UserCoalescePeriod, ctx.now + windows.period);
        ctx.arm_in(TimerKind::UserCoalesceQuiet, windows.quiet);
        let latest = self
            .coalesced
            .get_or_insert_with(event.name.clone(), Vec::new);
        match latest.first().map(|first| event.ltime.cmp(&first.ltime)) {
            Some(Ordering::Less) => {
                return ctx
                    .notes
                    .push(Note::Coalesced(event.name.clone(), event.ltime));
            }
            Some(Ordering::Greater) => {
                self.coalesced_len = self.coalesced_len.saturating_sub(latest.len());
                let skipped = latest.drain(..);
                ctx.notes
                    .extend(skipped.map(|old| Note::Coalesced(old.name, old.ltime)));
            }
            Some(Ordering::Equal) | None => (),
        }
        latest.push(event.clone());
        self.coalesced_len = self.coalesced_len.saturating_add(1);
        if self.coalesced_len >= limits::COALESCED_EVENTS_MAX {
            self.flush(ctx);
        }
    }

    /// Closes the window of user events and emits them, sorted by Lamport time and then by name.
    pub(super) fn flush(&mut self, ctx: &mut Ctx<'_>) {
        ctx.timers.disarm(TimerKind::UserCoalescePeriod);
        ctx.timers.disarm(TimerKind::UserCoalesceQuiet);
        let mut events: Vec<UserEvent> = core::mem::take(&mut self.coalesced)
            .into_values()
            .flatten()
            .collect();
        self.coalesced_len = 0;
        events.compact_sort_by_key(|event| event.ltime);
        for event in events {
            ctx.emit(Event::User(event));
        }
    }
}

#[cfg(feature = "record")]
impl UserEvents {
    /// Returns the seen events, and those that wait in the coalescing window.
    pub(super) fn save(&self) -> (StableSeen<StableEvent>, Vec<UserEvent>) {
        let mut seen = self
            .seen
            .save(|fired| (fired.name.clone(), fired.payload.clone()));
        // Another release takes deferred events for unseen, and gets them with a push/pull.
        let deferred = self.deferred.as_ref().map_or(&[][..], Deferred::events);
        seen.items.retain(|(ltime, (name, payload))| {
            let is_it =
                |it: &UserEvent| (it.ltime, &it.name, &it.payload) == (*ltime, name, payload);
            !deferred.iter().any(is_it)
        });
        (seen, self.coalesced.values().flatten().cloned().collect())
    }

    /// Loads the result of [`Self::save`].
    pub(super) fn load(
        &mut self,
        ctx: &mut Ctx<'_>,
        seen: StableSeen<StableEvent>,
        held: Vec<UserEvent>,
    ) {
        self.seen.load(seen, |seen, ltime, (name, payload)| {
            let event = UserEvent {
                ltime,
                name,
                payload,
                coalesce: false,
            };
            seen.insert(ltime, EventKey(&event));
        });
        held.iter().for_each(|event| self.hold_back(ctx, event));
    }
}
