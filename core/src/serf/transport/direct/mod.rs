//! Direct send: sends this node's own events and queries to each member, ahead of gossip.
//!
//! Serf spreads events and queries by gossip alone, which carries only a few dozen events per
//! second and loses most of a burst (U-133). Here gossip is only the fallback, in case a datagram
//! is lost or the sender dies before it has reached all members.
//!
//! A *round* sends one batch of messages to each of its members, and a *lane* is a queue of rounds
//! (`lane.rs`). A single event starts a round at once. In a burst the pause between rounds grows,
//! so that events share packets. A message is *large* if it does not fit into a datagram:
//!
//! ```text
//! event -> lane -+- small -> datagrams, then gossip
//!                '- large -> transfers to Villein agents, push/pulls to others (event_push.rs)
//! query -+- small -> lane -> datagrams, then gossip
//!        '- large -> transfers
//! poll  -> lane -> datagrams      (asks for a missing response, see query/retry.rs)
//! ```
//!
//! Invariants:
//! - Events, queries and polls each have their own lane and pace, so that none waits for another.
//! - Every member gets its copy of an event, however slow the acks are. Latency does not show whose link is
//!   full, and gossip may not reach a member at all. A host with a narrow uplink turns direct sends off.
//! - The lane never drops or reorders events. Instead, the caller waits for [`Direct::has_room`].
//! - A message in a lane is gossiped only after its round, so that it cannot overtake older
//!   messages. Those could otherwise be lost: all agents reject queries that are
//!   [`limits::SEEN_TIMES`] behind the newest, and HashiCorp's do the same with events.
//! - A push/pull can still bring a member newer events before the lane has sent the older ones. So
//!   at most [`limits::DIRECT_EVENTS_MAX`] events wait in the lane, far fewer than
//!   [`limits::SEEN_TIMES`].
//! - Datagrams and streams to unproven members are charged to a budget (`unproven.rs`).

mod event_push;
mod lane;
mod pace;
mod unproven;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::transfers::{Job, Transfers};
use crate::api::io::Activity;
use crate::base::age::Age;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::{Name, Slot};
use crate::state::ctx::{Ctx, IfTooLong};
use crate::state::timer::Timer;
use crate::swim::Swim;
use crate::wire::{Encoding, Message, Query, SerfMessage, UserEvent};

use event_push::EventPush;
pub(in crate::serf) use event_push::EventWindow;
use lane::{Lane, Round};
pub(in crate::serf) use pace::Pace;
use pace::STEP;
use unproven::{Audience, Unproven};

/// A gossip queue counts as long if it has at least this many messages.
pub(in crate::serf) const GOSSIP_QUEUE_LONG: usize = 48;
/// The shortest and the longest pause between two rounds of events.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Events in a full batch. The lane has room to fill the next batch while one is being sent.
const BATCH_EVENTS: usize = limits::DIRECT_EVENTS_MAX / 2;

/// The messages that wait to be sent directly.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Direct {
    is_enabled: bool,
    events: Lane,
    queries: Lane,
    polls: Lane,
    pause: Option<Pause>,
    /// The time of the last [`Self::hurry`].
    hurried: Option<Time>,
    /// Set while this node accepts no new events, and waits for the queued events to be sent.
    pub(in crate::serf) is_draining: bool,
    large: Option<LargeEvent>,
    unproven: Unproven,
    push: EventPush,
    pub(in crate::serf) transfers: Transfers,
}

/// The minimum time from the start of one round of events to the start of the next.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Pause {
    began: Time,
    length: Duration,
}

impl Pause {
    /// Returns the pause after a round that begins `now`. The length doubles with each round of a
    /// burst. It returns to [`PAUSE_MIN`] if the `last` pause ended at least [`PAUSE_MAX`] ago.
    fn next(last: Option<Self>, now: Time) -> Self {
        let length = match last {
            Some(last) if now.since(last.began) < PAUSE_MAX.saturating_add(last.length) => {
                last.length.saturating_mul(2).min(PAUSE_MAX)
            }
            Some(_) | None => PAUSE_MIN,
        };
        Self { began: now, length }
    }

    fn end(self) -> Time {
        self.began + self.length
    }
}

/// The latest large event. The next event waits until enough of this event's transfers have
/// started.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct LargeEvent {
    job: Job,
    /// The next event is held back while more than this many responsive members wait for their
    /// transfer to start. See [`Transfers::count_responsive`].
    waiting_max: usize,
}

/// Returns the time that a round to this many members takes.
pub(in crate::serf) fn round_time(members: usize) -> Duration {
    STEP.saturating_mul(u32::try_from(members / limits::DIRECT_PER_STEP).unwrap_or(u32::MAX))
}

/// Returns `true` if a message of this length in memberlist's encoding fits into a datagram.
pub(in crate::serf) fn fits_datagram(ctx: &Ctx<'_>, length: usize) -> bool {
    length <= ctx.packet_room(Encoding::Memberlist)
}

impl Direct {
    pub(in crate::serf) fn new(is_enabled: bool) -> Self {
        Self {
            is_enabled,
            ..Self::default()
        }
    }

    /// Returns `false` if events and queries are only gossiped.
    pub(in crate::serf) const fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Returns `true` if nothing waits or is being transferred.
    pub(in crate::serf) fn is_idle(&self) -> bool {
        self.events.messages == 0
            && self.queries.messages == 0
            && self.polls.messages == 0
            && self.transfers.is_empty()
            && self.push.is_empty()
    }

    /// Returns `true` until all accepted events have been sent.
    pub(in crate::serf) fn has_events(&self) -> bool {
        self.has_events_except_transfers() || self.transfers.count_events() > 0
    }

    /// Like [`Self::has_events`], but ignores transfers. Those go only to Villein agents, which can
    /// fetch a missed event from another member.
    pub(in crate::serf) fn has_events_except_transfers(&self) -> bool {
        self.events.messages > 0 || !self.push.is_empty()
    }

    /// Returns the number of events whose round has not ended.
    pub(in crate::serf) const fn queued_events(&self) -> usize {
        self.events.messages
    }

    /// Returns `true` if another user event can be accepted.
    pub(in crate::serf) const fn has_room(&self) -> bool {
        self.events.messages < limits::DIRECT_EVENTS_MAX
            && self.events.bytes < limits::DIRECT_WAITING_BYTES_MAX
    }

    /// Returns `true` if an event can be sent again. Without direct sends it goes to the gossip queue, which
    /// may still hold its first copy, and must keep room for new events.
    pub(in crate::serf) fn has_room_to_repeat(&self, ctx: &Ctx<'_>) -> bool {
        if self.is_enabled {
            self.has_room()
        } else {
            ctx.queues.events.len() < limits::EVENTS_QUEUED_MAX / 2
        }
    }

    /// Queues a user event for all members, and afterwards for gossip.
    pub(in crate::serf) fn add_event(&mut self, ctx: &mut Ctx<'_>, event: UserEvent, age: Age) {
        if !self.is_enabled {
            ctx.broadcast_event(event, age, &[], IfTooLong::Log);
            return;
        }
        let event = encode(SerfMessage::Event(event));
        if let Some(round) = self.events.rounds.back()
            && can_join_batch(round, &event, ctx.packet_room(Encoding::Memberlist))
        {
            self.events.add_to_last_round(event);
        } else {
            self.events.push(ctx.now, event, None);
        }
        if let Some(round) = self.events.rounds.back_mut() {
            round.add_age(ctx.now, age);
        }
    }

    /// Queues a query for `targets`, or with `None` for all members. A large query becomes one
    /// transfer of `job` per member. Returns `false` if the lane has no room for the query.
    pub(in crate::serf) fn add_query(
        &mut self,
        ctx: &Ctx<'_>,
        job: Job,
        message: SerfMessage,
        targets: Option<Vec<Slot>>,
    ) -> bool {
        let message = encode(message);
        if fits_datagram(ctx, message.len()) {
            return self.queries.push_if_room(ctx.now, message, targets);
        }
        let audience = match targets {
            Some(_) => Audience::Selected,
            None => Audience::All,
        };
        let is_repeat = matches!(
            job,
            Job::Query {
                process: Some(_),
                ..
            }
        );
        for slot in targets.unwrap_or_else(|| ctx.table.live().to_vec()) {
            if let Some(name) = self.admit_stream(ctx, slot, audience) {
                self.transfers.add_again(job, name, 0, is_repeat.into());
            }
        }
        true
    }

    /// Queues a query for all members if it fits into a datagram. Returns `false` if the caller has to gossip it.
    pub(in crate::serf) fn add_small_query(&mut self, ctx: &Ctx<'_>, query: &Query) -> bool {
        let message = encode(SerfMessage::Query(Box::new(query.clone())));
        self.is_enabled
            && fits_datagram(ctx, message.len())
            && self.queries.push_if_room(ctx.now, message, None)
    }

    /// Returns the member's name if a stream to it is allowed. The budgets for unproven members
    /// count a stream as one datagram.
    fn admit_stream(&mut self, ctx: &Ctx<'_>, slot: Slot, audience: Audience) -> Option<Name> {
        self.unproven.admit(ctx, slot, audience, 1)?;
        Some(ctx.table.find(slot)?.name().clone())
    }

    /// Queues a poll. A full lane drops the poll, which is harmless because polls are repeated.
    pub(in crate::serf) fn add_poll(
        &mut self,
        now: Time,
        message: SerfMessage,
        targets: Vec<Slot>,
    ) {
        if !targets.is_empty() {
            self.polls.push_if_room(now, encode(message), Some(targets));
        }
    }

    /// Returns `true` if the waiting queries or polls need at least a whole [`STEP`], so that more
    /// polls would only add delay.
    pub(in crate::serf) fn is_backed_up(&self) -> bool {
        self.polls.messages.max(self.queries.messages) >= limits::DIRECT_PER_STEP
    }

    /// Sends a small message to one member, bypassing the lanes.
    pub(in crate::serf) fn send_now(
        &mut self,
        ctx: &mut Ctx<'_>,
        slot: Slot,
        message: SerfMessage,
    ) {
        // If the member is not live, a round would skip it. Send the message anyway, within the
        // budget for unproven members, because a broken link can work again long before the member
        // counts as live again.
        if ctx.table.find(slot).is_some_and(|it| !it.is_live())
            && let Some(to) = ctx.to_slot(slot)
            && self.unproven.take(ctx.now, ctx.table, to, 1).is_some()
        {
            ctx.send(Activity::Serf, to, &[Message::Serf(message)]);
            return;
        }
        let mut round = Round::new(ctx.now, encode(message), Some([slot].into()));
        round.send(ctx, &mut self.unproven, &mut Pace::default());
    }

    /// Allows the waiting events to be sent in one burst, because this node is leaving or stopping.
    /// A driver that is stopping might never send what a later input produces.
    pub(in crate::serf) fn hurry(&mut self, now: Time) {
        self.hurried = Some(now);
        self.push.hurry();
        self.events.pace = Pace::with_burst(now, limits::DIRECT_AT_STOP_MAX);
    }

    /// Sends the next datagrams of each lane, and arms the timer for the rest.
    pub(in crate::serf) fn advance(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        window: &impl EventWindow,
    ) {
        // If the timer is overdue, the driver cannot send at the moment. Send nothing until the
        // timer fires.
        let armed = ctx.timers.deadline(Timer::DirectSend);
        if armed.is_some_and(|at| at <= ctx.now) {
            return;
        }
        let queries = self.queries.send(ctx, &mut self.unproven);
        let polls = self.polls.send(ctx, &mut self.unproven);
        let events = self.send_events(ctx, swim, window);
        // If this node is stopping or leaving and the lane is empty, skip the pause before the next
        // push/pulls, because there are no further events to collect for them.
        if (self.is_draining || !ctx.is_member()) && self.events.messages == 0 {
            self.push.hurry();
        }
        self.unproven.ping_busy(ctx, swim);
        let times = [
            queries,
            polls,
            events,
            self.transfers.watch_uplink(ctx, swim),
            self.push.advance(ctx, swim.streams(), window),
        ];
        match times.into_iter().flatten().min() {
            next if next == armed => (),
            Some(at) => ctx.arm(Timer::DirectSend, at),
            None => ctx.timers.disarm(Timer::DirectSend),
        }
    }

    /// Sends rounds of events. Returns when to continue, or `None` if the lane is empty or waits
    /// for transfers.
    fn send_events(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        window: &impl EventWindow,
    ) -> Option<Time> {
        loop {
            // The pause lets more events join this round's batch. New events join only the last
            // round in the queue, so pause only if no other round follows.
            let may_pause = self.events.rounds.len() == 1 && self.hurried != Some(ctx.now);
            let round = self.events.rounds.front_mut()?;
            let first = round.messages.first()?;
            if !round.has_begun() {
                // After a large event, wait until its transfers to most responsive members have
                // started. Do not wait for slow members, because they would delay events for the
                // whole cluster.
                if let Some(large) = self.large
                    && self.transfers.count_responsive(ctx.now, large.job) > large.waiting_max
                {
                    return None;
                }
                self.large = None;
                if let Some(at) = self.push.blocks_until(ctx.now, swim.streams(), window) {
                    return Some(at);
                }
                if !fits_datagram(ctx, first.len()) {
                    let (event, age) = (decode_event(first), round.age(ctx, 0));
                    self.events.pop();
                    let event = event?;
                    self.begin_large(ctx, swim, &event);
                    gossip_if_idle(ctx, event, age, &[]);
                    continue;
                }
                match self.pause.filter(|pause| ctx.now < pause.end()) {
                    Some(pause) if may_pause => return Some(pause.end()),
                    // A round that skips the pause does not start a new one.
                    Some(_) => (),
                    None => self.pause = Some(Pause::next(self.pause, ctx.now)),
                }
                // Add `Mark::Direct` if the batch has several events, or if other events are waiting
                // for gossip. Otherwise leave it out, so that every receiver gossips the event.
                round.is_marked = round.messages.len() > 1 || !ctx.queues.events.is_empty();
            }
            if !round.send(ctx, &mut self.unproven, &mut self.events.pace) {
                return Some(self.events.pace.until);
            }
            let round = self.events.pop()?;
            for (index, message) in round.messages.iter().enumerate() {
                gossip_if_idle(ctx, decode_event(message)?, round.age(ctx, index), &[]);
            }
        }
    }

    /// Queues the streams of an event that is too large for a datagram.
    fn begin_large(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, event: &UserEvent) {
        let job = Job::Event(event.ltime);
        // Limit the number of event transfers that wait for slow members. A member whose transfer
        // is dropped has to fetch the event itself (`events/catch_up.rs`).
        let lost = self.transfers.shorten(job, limits::TRANSFERS_BEHIND_MAX) as u64;
        if lost > 0 {
            ctx.count_dropped(
                "large events that wait for slow members",
                limits::TRANSFERS_BEHIND_MAX,
                lost,
            );
        }
        for slot in ctx.table.live().to_vec() {
            let Some(name) = self.admit_stream(ctx, slot, Audience::All) else {
                continue;
            };
            if ctx.table.find(slot).is_some_and(|it| it.supports_native()) {
                self.transfers.add(job, name, 0);
            } else {
                self.push.add(ctx, swim, slot, event.ltime);
            }
        }
        let count = self.transfers.count_responsive(ctx.now, job);
        self.large = Some(LargeEvent {
            job,
            waiting_max: (count / 2).min(limits::TRANSFERS_MAX),
        });
    }
}

/// Returns `true` if an encoded event can be added to the batch of `round`. `datagram_room` is the
/// length of the longest message that fits into a datagram.
fn can_join_batch(round: &Round, event: &[u8], datagram_room: usize) -> bool {
    // A large event has a round of its own, so only the first message of a round can be large.
    let is_small = |message: &[u8]| message.len() <= datagram_room;
    !round.has_begun()
        && round.messages.len() < BATCH_EVENTS
        && round.bytes().saturating_add(event.len()) <= limits::DIRECT_BATCH_BYTES_MAX
        && round.messages.first().is_none_or(|first| is_small(first))
        && is_small(event)
}

fn encode(message: SerfMessage) -> Vec<u8> {
    lane::encode(&Message::Serf(message))
}

/// Gossips an event that members also get in another way, unless the gossip queue is long. That
/// leaves the small capacity of gossip to senders that only gossip. `original` holds the received
/// bytes of a forwarded event, and is otherwise empty.
pub(in crate::serf) fn gossip_if_idle(
    ctx: &mut Ctx<'_>,
    event: UserEvent,
    age: Age,
    original: &[u8],
) {
    if ctx.queues.events.len() < GOSSIP_QUEUE_LONG {
        ctx.broadcast_event(event, age, original, IfTooLong::Ignore);
    }
}

fn decode_event(message: &[u8]) -> Option<UserEvent> {
    let SerfMessage::Event(event) = lane::decode(message)? else {
        return None;
    };
    Some(event)
}
