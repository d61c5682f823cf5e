//! Sends this node's own events and queries directly to each member. Gossip then only repairs losses.
//!
//! Messages leave in order, as rounds. A round sends one batch to each of its members, a few
//! datagrams per millisecond, so that neither probes nor the responses have to wait. A single event
//! starts a round at once. In a burst the pause between rounds grows, and events share packets.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::deadline::TimerKind;
use crate::api::io::Activity;
use crate::api::measurement::Measurement;
use crate::base::limits;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::state::ctx::{Ctx, To};
use crate::state::junk::network;
use crate::state::queues::transcode;
use crate::swim::{Check, ExchangeKind, Streams};
use crate::wire::{Encoding, Message, SerfMessage, UserEvent, memberlist};

/// Time between two groups of [`limits::DIRECT_PER_STEP`] datagrams.
pub(super) const STEP: Duration = Duration::from_millis(1);
/// Time after which a round that found no free stream continues.
const STREAM_WAIT: Duration = Duration::from_millis(5);
/// The shortest and the longest pause between two rounds of events.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Bytes that a round counts for besides its messages.
const ROUND_BYTES: usize = 64;

/// The messages that wait to be sent directly.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Direct {
    is_enabled: bool,
    /// The first one may be in progress.
    rounds: VecDeque<Round>,
    bytes: usize,
    /// When the last round of events began, and the pause after it.
    last: Option<(Time, Duration)>,
    /// Set when an event found no room. Later ones must not overtake it while it is gossiped,
    /// because members reject events that are too far behind.
    is_overloaded: bool,
    unproven: Unproven,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Round {
    /// The messages in memberlist's encoding.
    messages: Vec<Vec<u8>>,
    is_events: bool,
    /// `true` if it is for all members, which gossip reaches too.
    is_for_all: bool,
    /// The members that remain. `None` for all live members, until the round begins.
    targets: Option<Vec<Slot>>,
}

/// The datagrams of the current second to hosts on which no member has proved its address. Anybody
/// can invent members at the address of a victim.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Unproven {
    since: Time,
    total: usize,
    by_host: SortedMap<u128, usize>,
    /// The hosts of proven members, once they were needed in this second.
    proven: Option<SortedSet<u128>>,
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
            rounds: VecDeque::new(),
            bytes: 0,
            last: None,
            is_overloaded: false,
            unproven: Unproven::default(),
        }
    }

    /// Returns `false` if events and queries are only gossiped.
    pub(super) const fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Queues a user event for all members. Returns `false` if only gossip will carry it.
    pub(super) fn add_event(&mut self, ctx: &Ctx<'_>, event: UserEvent) -> bool {
        self.is_overloaded &= !ctx.queues.events.is_empty();
        if !self.is_enabled || self.is_overloaded {
            return false;
        }
        let event = encode(SerfMessage::Event(event));
        // An event that needs a stream has a round of its own.
        let has_room = |round: &&mut Round| {
            let mut lengths = round.messages.iter().chain([&event]).map(Vec::len);
            round.targets.is_none()
                && round.is_events
                && round.bytes().saturating_add(event.len()) <= limits::DIRECT_BATCH_BYTES_MAX
                && lengths.all(|length| fits_datagram(ctx, length))
        };
        if let Some(round) = self.rounds.back_mut().filter(has_room) {
            self.bytes = self.bytes.saturating_add(event.len());
            round.messages.push(event);
        } else {
            self.is_overloaded = !self.add_round(event, true, None);
        }
        !self.is_overloaded
    }

    /// Queues a message for some members, or for all. Returns `false` if there is no room.
    pub(super) fn add(&mut self, message: SerfMessage, targets: Option<Vec<Slot>>) -> bool {
        targets.as_ref().is_some_and(Vec::is_empty)
            || self.add_round(encode(message), false, targets)
    }

    fn add_round(&mut self, message: Vec<u8>, is_events: bool, targets: Option<Vec<Slot>>) -> bool {
        let round = Round {
            messages: [message].into(),
            is_events,
            is_for_all: targets.is_none(),
            targets,
        };
        let bytes = self.bytes.saturating_add(round.bytes());
        let fits = bytes <= limits::DIRECT_WAITING_BYTES_MAX;
        if fits {
            self.bytes = bytes;
            self.rounds.push_back(round);
        }
        fits
    }

    /// Returns `true` if the waiting rounds fill the next step. More polls would only add delay.
    pub(super) fn is_backed_up(&self) -> bool {
        self.rounds.len() >= limits::DIRECT_PER_STEP
    }

    /// Sends what was just queued, unless earlier messages are still being sent.
    pub(super) fn start(&mut self, ctx: &mut Ctx<'_>, streams: &mut Streams) {
        if !self.rounds.is_empty() && !ctx.timers.is_armed(TimerKind::DIRECT_SEND) {
            self.step(ctx, streams);
        }
    }

    /// Sends the next group of datagrams.
    pub(super) fn step(&mut self, ctx: &mut Ctx<'_>, streams: &mut Streams) {
        let mut left = limits::DIRECT_PER_STEP;
        while let Some(round) = self.rounds.front_mut() {
            if round.targets.is_none() {
                if round.is_events
                    && let Some(at) = pause(&mut self.last, ctx.now)
                {
                    return ctx.arm(TimerKind::DIRECT_SEND, at);
                }
                round.targets = Some(ctx.table.live().iter().rev().copied().collect());
            }
            if let Some(wait) = round.send(ctx, streams, &mut self.unproven, &mut left) {
                return ctx.arm_in(TimerKind::DIRECT_SEND, wait);
            }
            self.bytes = self.bytes.saturating_sub(round.bytes());
            self.rounds.pop_front();
        }
    }
}

fn encode(message: SerfMessage) -> Vec<u8> {
    let mut bytes = Vec::new();
    memberlist::encode(&Message::Serf(message), &mut bytes);
    bytes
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

impl Round {
    fn bytes(&self) -> usize {
        let lengths = self.messages.iter().map(Vec::len);
        lengths.fold(ROUND_BYTES, usize::saturating_add)
    }

    /// Sends to the next members while datagrams are `left`. Returns when to continue, or `None` if
    /// the round is complete.
    fn send(
        &mut self,
        ctx: &mut Ctx<'_>,
        streams: &mut Streams,
        unproven: &mut Unproven,
        left: &mut usize,
    ) -> Option<Duration> {
        let encoding = ctx.active_encoding();
        let packets = pack(ctx, &self.messages, encoding);
        let count = packets.as_ref().map_or(1, Vec::len);
        let targets = self.targets.as_mut()?;
        while let Some(&slot) = targets.last() {
            if *left == 0 {
                return Some(STEP);
            }
            if packets.is_none() && !streams.has_spare() {
                return Some(STREAM_WAIT);
            }
            targets.pop();
            let member = ctx.table.find(slot);
            let Some(member) = member.filter(|it| it.is_live() && slot != ctx.table.me()) else {
                continue;
            };
            let (is_proven, is_native) = (member.is_proven, member.supports_native());
            let to = ctx.to_slot(slot)?;
            // Heavy loss also makes members look invented, so polls and runs still go to them.
            let is_skipped = self.is_for_all && ctx.table.proofs.is_misled();
            if !is_proven && (is_skipped || !unproven.take(ctx, to, count)) {
                continue;
            }
            *left = left.saturating_sub(count);
            if let Some(packets) = &packets {
                for parts in packets {
                    ctx.send_parts(Activity::Serf, to, parts);
                    let lengths = parts.iter().map(Vec::len);
                    ctx.measured.extend(lengths.map(Measurement::SerfSent));
                }
            } else if self.is_events && is_proven && !is_native {
                // HashiCorp's agent would keep the event in its gossip queue for ever. It does not
                // queue those of a push/pull.
                streams.contact(ctx, ExchangeKind::Reconnect, to.addr);
            } else {
                // A stream carries the message without memberlist's type byte.
                let message = self.messages.first()?.get(1..)?;
                streams.open_check(ctx, to.addr, Check::Request(message.into()));
            }
        }
        None
    }
}

/// Encodes messages and groups them into packets. Returns `None` if they need a stream.
fn pack(ctx: &Ctx<'_>, messages: &[Vec<u8>], encoding: Encoding) -> Option<Vec<Vec<Vec<u8>>>> {
    let whole = ctx.broadcast_room(encoding);
    let (mut packets, mut room) = (Vec::<Vec<Vec<u8>>>::new(), 0_usize);
    for message in messages {
        let part: Vec<u8> = match encoding {
            Encoding::Memberlist => message.clone(),
            Encoding::Native => transcode(message, Encoding::Memberlist, encoding)?.into(),
        };
        // A member that gets the message must be able to gossip it in both encodings.
        if part.len() > whole || !fits_datagram(ctx, message.len()) {
            return None;
        }
        let is_full = |parts: &Vec<_>| part.len() > room || parts.len() == limits::PARTS_MAX;
        if packets.last().is_none_or(is_full) {
            packets.push(Vec::new());
            room = whole;
        }
        room = room.saturating_sub(part.len().saturating_add(encoding.part_overhead()));
        packets.last_mut()?.push(part);
    }
    Some(packets)
}

impl Unproven {
    /// Takes `count` datagrams to an unproven member from the budgets. Returns `false` if one is
    /// used up, which is not logged, because gossip or the next poll still reaches the member.
    fn take(&mut self, ctx: &Ctx<'_>, to: To, count: usize) -> bool {
        if ctx.now.since(self.since) >= Duration::from_secs(1) {
            *self = Self {
                since: ctx.now,
                ..Self::default()
            };
        }
        let total = self.total.saturating_add(count);
        if total > limits::DIRECT_UNPROVEN_PER_SECOND_MAX {
            return false;
        }
        let host = network(to.addr.ip());
        let sent = self.by_host.get_or_insert_with(host, || 0);
        // Many agents may share one host, which is no victim if one of them has answered there.
        let proven = || {
            let members = ctx.table.live_others().filter(|member| member.is_proven);
            members.map(|it| network(it.identity.addr.ip())).collect()
        };
        let may = sent.saturating_add(count) <= limits::DIRECT_UNPROVEN_PER_HOST_MAX
            || self.proven.get_or_insert_with(proven).contains(&host);
        if may {
            (*sent, self.total) = (sent.saturating_add(count), total);
        }
        may
    }
}
