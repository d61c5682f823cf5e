//! Sends this node's own events and queries directly to each member. Gossip then only repairs losses.
//!
//! A single event starts a round (`lane.rs`) at once. In a burst the pause between rounds grows, and
//! events share packets.
//!
//! Invariants:
//! - Events, queries and polls each have their own lane and pace, so that none waits for another.
//! - An event that was accepted is never dropped. The caller waits for [`Direct::has_room`].
//! - Older agents reject events that are 512 behind the newest. So an event is gossiped only after its
//!   round, and at most half that many wait here, because a push/pull can still overtake them.
//! - All agents reject queries that are 512 behind, so these too are gossiped after their round.

mod event_push;
mod lane;
mod unproven;

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::io::Activity;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::{Name, SeqNo, Slot};
use crate::serf::events::EventLog;
use crate::serf::transfers::{Job, Transfers};
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::swim::Swim;
use crate::wire::{Encoding, Message, SerfMessage, UserEvent};

use event_push::EventPush;
pub(super) use lane::Pace;
use lane::{Lane, Round, STEP};
use unproven::Unproven;

/// Begins a packet of user events that all members get directly, so that a receiver with a long
/// gossip queue can leave them out. Other agents ignore a nack for a probe that they have not sent.
pub(crate) const DIRECT_MARK: Message = Message::Nack(SeqNo(0));
/// The length of such a queue.
pub(super) const GOSSIP_QUEUE_LONG: usize = 48;
/// The shortest and the longest pause between two rounds of events.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Events in a full batch. The next batch fills while it is sent.
const BATCH_EVENTS: usize = limits::DIRECT_EVENTS_MAX / 2;

/// The messages that wait to be sent directly.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Direct {
    is_enabled: bool,
    events: Lane,
    queries: Lane,
    polls: Lane,
    /// When the last round of events began, and the pause after it.
    last: Option<(Time, Duration)>,
    /// The time of the last [`Self::hurry`].
    hurried: Option<Time>,
    /// Set while no events are accepted, because this node waits for the last ones to be sent.
    pub(super) is_draining: bool,
    /// The last large event, and for how many members it may still wait when the next event leaves.
    large: Option<(Job, usize)>,
    unproven: Unproven,
    push: EventPush,
    pub(super) transfers: Transfers,
}

/// Returns the time that a round to this many members takes.
pub(super) fn round_time(members: usize) -> Duration {
    STEP.saturating_mul(u32::try_from(members / limits::DIRECT_PER_STEP).unwrap_or(u32::MAX))
}

/// Returns `true` if a message of this length in memberlist's encoding fits into a datagram.
pub(super) fn fits_datagram(ctx: &Ctx<'_>, length: usize) -> bool {
    length <= ctx.broadcast_room(Encoding::Memberlist)
}

impl Direct {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self {
            is_enabled,
            ..Self::default()
        }
    }

    /// Returns `false` if events and queries are only gossiped.
    pub(super) const fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Returns `true` if nothing waits or is being transferred.
    pub(super) fn is_idle(&self) -> bool {
        (
            self.events.messages,
            self.queries.messages,
            self.polls.messages,
        ) == (0, 0, 0)
            && self.transfers.is_empty()
            && self.push.is_empty()
    }

    /// Returns `true` until all accepted events have been sent.
    pub(super) fn has_events(&self) -> bool {
        self.has_rounds() || self.transfers.count_events() > 0
    }

    /// The same without the transfers, which go only to members that can catch up.
    pub(super) const fn has_rounds(&self) -> bool {
        self.events.messages > 0 || !self.push.is_empty()
    }

    /// Returns the number of events whose round has not ended.
    pub(super) const fn queued_events(&self) -> usize {
        self.events.messages
    }

    /// Returns `true` if another user event can be accepted.
    pub(super) const fn has_room(&self) -> bool {
        self.events.messages < limits::DIRECT_EVENTS_MAX
            && self.events.bytes < limits::DIRECT_WAITING_BYTES_MAX
    }

    /// Queues a user event for all members, and afterwards for gossip.
    pub(super) fn add_event(&mut self, ctx: &mut Ctx<'_>, event: UserEvent) {
        if !self.is_enabled {
            return ctx.broadcast_unique(SerfMessage::Event(event), &[], false);
        }
        let event = encode(SerfMessage::Event(event));
        // An event that needs a stream has a round of its own.
        let has_room = |round: &&mut Round| {
            let mut lengths = round
                .messages
                .first()
                .into_iter()
                .chain([&event])
                .map(Vec::len);
            round.targets.is_none()
                && round.messages.len() < BATCH_EVENTS
                && round.bytes().saturating_add(event.len()) <= limits::DIRECT_BATCH_BYTES_MAX
                && lengths.all(|length| fits_datagram(ctx, length))
        };
        let lane = &mut self.events;
        if let Some(round) = lane.rounds.back_mut().filter(has_room) {
            lane.bytes = lane.bytes.saturating_add(event.len());
            lane.messages = lane.messages.saturating_add(1);
            round.messages.push(event);
        } else {
            lane.push(event, None);
        }
    }

    /// Queues a query for some members, or for all, and afterwards for gossip. `job` sends it if it is
    /// too large for a datagram. Returns `false` if there is no room.
    pub(super) fn add_query(
        &mut self,
        ctx: &Ctx<'_>,
        job: Job,
        message: SerfMessage,
        targets: Option<Vec<Slot>>,
    ) -> bool {
        let message = encode(message);
        if fits_datagram(ctx, message.len()) {
            return self.queries.push_if_room(message, targets);
        }
        let is_for_all = targets.is_none();
        for slot in targets.unwrap_or_else(|| live_slots(ctx)) {
            if let Some(name) = self.admit_stream(ctx, slot, is_for_all) {
                self.transfers.add(job, name, 0);
            }
        }
        true
    }

    /// Returns the name of a member if it may get a stream.
    fn admit_stream(&mut self, ctx: &Ctx<'_>, slot: Slot, is_for_all: bool) -> Option<Name> {
        self.unproven.admit(ctx, slot, is_for_all, 1)?;
        Some(ctx.table.find(slot)?.name().clone())
    }

    /// Queues a poll. It is dropped if there is no room, because the next one follows.
    pub(super) fn add_poll(&mut self, message: SerfMessage, targets: Vec<Slot>) {
        if !targets.is_empty() {
            self.polls.push_if_room(encode(message), Some(targets));
        }
    }

    /// Returns `true` if the waiting queries or polls fill a step. More polls would only add delay.
    pub(super) fn is_backed_up(&self) -> bool {
        self.polls.messages.max(self.queries.messages) >= limits::DIRECT_PER_STEP
    }

    /// Sends a small message to one member without queueing it. One that is listed as failed gets
    /// it too, because a link can be back long before the membership has recovered.
    pub(super) fn send_now(&mut self, ctx: &mut Ctx<'_>, slot: Slot, message: SerfMessage) {
        if ctx.table.find(slot).is_some_and(|it| !it.is_live())
            && let Some(to) = ctx.to_slot(slot)
            && self.unproven.take(ctx, to, 1).is_some()
        {
            return ctx.send(Activity::Serf, to, &[Message::Serf(message)]);
        }
        let mut round = Round::new(encode(message), Some([slot].into()));
        round.send(ctx, &mut self.unproven, &mut Pace::default());
    }

    /// Sends the waiting events without pauses, because this node leaves or stops. Of a stop, only
    /// the outputs of this input are certain to be performed.
    pub(super) fn hurry(&mut self, ctx: &Ctx<'_>) {
        self.hurried = Some(ctx.now);
        self.push.hurry();
        self.events.pace = Pace::with_burst(ctx.now, limits::DIRECT_AT_STOP_MAX);
    }

    /// Sends the next datagrams of each lane, and arms the timer for the rest.
    pub(super) fn advance(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, log: &EventLog) {
        // The timer is only overdue while the driver cannot send.
        let armed = ctx.timers.deadline(Timer::DirectSend);
        if armed.is_some_and(|at| at <= ctx.now) {
            return;
        }
        let queries = self.queries.send(ctx, &mut self.unproven);
        let polls = self.polls.send(ctx, &mut self.unproven);
        let events = self.send_events(ctx, swim, log);
        if self.is_draining && self.events.messages == 0 {
            self.push.hurry();
        }
        self.unproven.ping_busy(ctx, swim);
        let times = [queries, polls, events, self.push.advance(ctx, swim, log)];
        match times.into_iter().flatten().min() {
            next if next == armed => (),
            Some(at) => ctx.arm(Timer::DirectSend, at),
            None => ctx.timers.disarm(Timer::DirectSend),
        }
    }

    /// Sends rounds of events. Returns when to continue, unless that depends on transfers.
    fn send_events(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, log: &EventLog) -> Option<Time> {
        loop {
            // A batch is full if another has begun behind it.
            let may_pause = self.events.rounds.len() == 1 && self.hurried != Some(ctx.now);
            let round = self.events.rounds.front_mut()?;
            let first = round.messages.first()?;
            if round.targets.is_none() {
                // The sender keeps pace with most members that respond. The others fall behind.
                let is_waiting =
                    |&(job, most)| self.transfers.count_responsive(ctx.now, job) > most;
                if self.large.as_ref().is_some_and(is_waiting) {
                    return None;
                }
                self.large = None;
                if let Some(at) = self.push.blocks(ctx.now, swim, log) {
                    return Some(at);
                }
                if !fits_datagram(ctx, first.len()) {
                    let event = decode_event(first);
                    self.events.pop();
                    self.begin_large(ctx, swim, &event?);
                    continue;
                }
                if let Some(at) = pause(&mut self.last, ctx.now).filter(|_| may_pause) {
                    return Some(at);
                }
                // A lone event is gossiped in any case.
                round.is_marked = round.messages.len() > 1 || !ctx.queues.events.is_empty();
            }
            if !round.send(ctx, &mut self.unproven, &mut self.events.pace) {
                return Some(self.events.pace.until);
            }
            for message in self.events.pop()?.messages {
                gossip_if_idle(ctx, decode_event(&message)?, &[]);
            }
        }
    }

    /// Queues the streams of an event that is too large for a datagram.
    fn begin_large(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, event: &UserEvent) {
        let (ltime, job) = (event.ltime, Job::Event(event.ltime));
        let lost = self.transfers.shorten(job, limits::TRANSFERS_BEHIND_MAX) as u64;
        if lost > 0 {
            ctx.dropped(
                "large events that wait for slow members",
                limits::TRANSFERS_BEHIND_MAX,
                lost,
            );
        }
        for slot in live_slots(ctx) {
            let Some(name) = self.admit_stream(ctx, slot, true) else {
                continue;
            };
            if ctx.table.find(slot).is_some_and(|it| it.supports_native()) {
                self.transfers.add(job, name, 0);
            } else {
                self.push.add(ctx, swim, slot, ltime);
            }
        }
        let count = self.transfers.count_responsive(ctx.now, job);
        self.large = Some((job, (count / 2).min(limits::TRANSFERS_MAX)));
    }
}

fn live_slots(ctx: &Ctx<'_>) -> Vec<Slot> {
    ctx.table.live().to_vec()
}

fn encode(message: SerfMessage) -> Vec<u8> {
    lane::encode(&Message::Serf(message))
}

/// Gossips an event that the members get in another way too, unless the queue is long. Gossip
/// carries few events, and some senders have nothing else.
pub(super) fn gossip_if_idle(ctx: &mut Ctx<'_>, event: UserEvent, original: &[u8]) {
    if ctx.queues.events.len() < GOSSIP_QUEUE_LONG {
        ctx.broadcast_unique(SerfMessage::Event(event), original, true);
    }
}

fn decode_event(message: &[u8]) -> Option<UserEvent> {
    let SerfMessage::Event(event) = lane::decode(message)? else {
        return None;
    };
    Some(event)
}

/// Returns the time at which the next round of events may begin, or records that it begins now. The
/// pause doubles with each round that closely follows the last one.
fn pause(last: &mut Option<(Time, Duration)>, now: Time) -> Option<Time> {
    let next = match *last {
        Some((began, pause)) if now < began + pause => return Some(began + pause),
        Some((began, pause)) if now.since(began) < PAUSE_MAX.saturating_add(pause) => {
            pause.saturating_mul(2).min(PAUSE_MAX)
        }
        Some(_) | None => PAUSE_MIN,
    };
    *last = Some((now, next));
    None
}
