//! A lane is a queue of rounds. A round sends one batch of messages to each of its members, as fast
//! as the lane's [`Pace`] allows. A member gets the whole batch at once.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::io::{Activity, Output};
use crate::api::measurement::Measurement;
use crate::base::age::{Age, Dated};
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::serf::transport::direct::pace::Pace;
use crate::serf::transport::direct::unproven::{Audience, Unproven};
use crate::state::ctx::{Ctx, IfTooLong};
use crate::state::query_queue::{default_timeout, lifetime};
use crate::state::queues::transcode;
use crate::wire::ages::Steps;
use crate::wire::{Encoding, Mark, Message, SerfMessage, memberlist};

/// The overhead that [`Round::bytes`] adds to the size of the messages.
const ROUND_BYTES: usize = 64;

/// The encoded messages of one datagram.
type Packet = Vec<Vec<u8>>;

/// A queue of rounds, which are sent in order. The first round may be in progress.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Lane {
    pub(super) rounds: VecDeque<Round>,
    /// The sum of [`Round::bytes`] over all rounds.
    pub(super) bytes: usize,
    /// The number of messages in all rounds.
    pub(super) messages: usize,
    pub(super) pace: Pace,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Round {
    /// The messages in memberlist's encoding.
    pub(super) messages: Vec<Vec<u8>>,
    queued_at: Time,
    /// Set if the round was queued for all members.
    is_for_all: bool,
    /// Set if the round's packets begin with [`Mark::Direct`].
    pub(super) is_marked: bool,
    /// If the messages are user events, the age of each.
    ages: Vec<Dated>,
    /// The members that have yet to get the batch, in reverse order of sending. In a round for all
    /// members, this is `None` until the round begins.
    targets: Option<Vec<Slot>>,
}

impl Lane {
    /// Queues a new round for `targets`, or with `None` for all members.
    pub(super) fn push(&mut self, now: Time, message: Vec<u8>, targets: Option<Vec<Slot>>) {
        self.push_round(Round::new(now, message, targets));
    }

    fn push_round(&mut self, round: Round) {
        self.bytes = self.bytes.saturating_add(round.bytes());
        self.messages = self.messages.saturating_add(round.messages.len());
        self.rounds.push_back(round);
    }

    /// Like [`Self::push`], but queues nothing and returns `false` if the lane already holds
    /// [`limits::QUERIES_RUNNING_MAX`] messages.
    pub(super) fn push_if_room(
        &mut self,
        now: Time,
        message: Vec<u8>,
        targets: Option<Vec<Slot>>,
    ) -> bool {
        let has_room = self.messages < limits::QUERIES_RUNNING_MAX;
        if has_room {
            self.push(now, message, targets);
        }
        has_room
    }

    pub(super) fn add_to_last_round(&mut self, message: Vec<u8>) {
        if let Some(round) = self.rounds.back_mut() {
            self.bytes = self.bytes.saturating_add(message.len());
            self.messages = self.messages.saturating_add(1);
            round.messages.push(message);
        }
    }

    pub(super) fn pop(&mut self) -> Option<Round> {
        let round = self.rounds.pop_front()?;
        self.bytes = self.bytes.saturating_sub(round.bytes());
        self.messages = self.messages.saturating_sub(round.messages.len());
        Some(round)
    }

    /// Sends rounds of queries or polls as far as the pace allows, and gossips each query after its
    /// round. Returns when to continue, or `None` if the lane is empty.
    pub(super) fn send(&mut self, ctx: &mut Ctx<'_>, unproven: &mut Unproven) -> Option<Time> {
        self.drop_expired(ctx);
        while self.rounds.front_mut()?.send(ctx, unproven, &mut self.pace) {
            // If the finished round carried a query, gossip it now. Such a round has only one
            // message. Polls set `no_broadcast`, so they are not gossiped.
            if let Some(SerfMessage::Query(query)) = decode(self.pop()?.messages.first()?)
                && !query.no_broadcast
            {
                ctx.broadcast_query(query, &[], IfTooLong::Ignore);
            }
        }
        Some(self.pace.until)
    }

    /// Drops the queries whose lifetime has passed during a pause. As in the gossip queue, the wait for
    /// other rounds does not count.
    fn drop_expired(&mut self, ctx: &Ctx<'_>) {
        let due = self.pace.until;
        // No lifetime is shorter than the default timeout.
        if self.rounds.is_empty() || ctx.now.since(due) <= default_timeout(ctx.config, ctx.table) {
            return;
        }
        for round in core::mem::take(self).rounds {
            let paused = ctx.now.since(due.max(round.queued_at));
            if let Some(SerfMessage::Query(query)) =
                round.messages.first().and_then(|it| decode(it))
                && paused > lifetime(ctx.config, ctx.table, &query)
            {
                continue;
            }
            self.push_round(round);
        }
    }
}

impl Round {
    pub(super) fn new(now: Time, message: Vec<u8>, targets: Option<Vec<Slot>>) -> Self {
        Self {
            messages: [message].into(),
            queued_at: now,
            is_for_all: targets.is_none(),
            is_marked: false,
            ages: Vec::new(),
            targets,
        }
    }

    /// Returns `true` once a round for all members has taken its list of members.
    pub(super) const fn has_begun(&self) -> bool {
        self.targets.is_some()
    }

    pub(super) fn bytes(&self) -> usize {
        let lengths = self.messages.iter().map(Vec::len);
        lengths.fold(ROUND_BYTES, usize::saturating_add)
    }

    /// Sends to the next members as far as `pace` allows. Returns `true` if the round is complete.
    pub(super) fn send(
        &mut self,
        ctx: &mut Ctx<'_>,
        unproven: &mut Unproven,
        pace: &mut Pace,
    ) -> bool {
        let all = || ctx.table.live().iter().rev().copied().collect();
        self.targets.get_or_insert_with(all);
        if !pace.has_room(ctx.now) {
            return false;
        }
        // The encoding can change during a round, so each step packs the batch again.
        let encoding = ctx.active_encoding();
        let packets = self.pack(ctx, encoding);
        let audience = if self.is_for_all {
            Audience::All
        } else {
            Audience::Selected
        };
        let targets = self.targets.get_or_insert_default();
        while pace.has_room(ctx.now)
            && let Some(slot) = targets.pop()
        {
            let Some(to) = unproven.admit(ctx, slot, audience, packets.len()) else {
                continue;
            };
            pace.take(ctx.now, packets.len());
            for parts in &packets {
                ctx.send_parts(Activity::Serf, to, parts);
                let lengths = parts.iter().map(Vec::len);
                if ctx.config.measure {
                    let sent = lengths.map(Measurement::SerfSent);
                    ctx.out.extend(sent.map(Output::Measurement));
                }
            }
        }
        targets.is_empty()
    }

    /// Records the age of an event that has been added.
    pub(super) fn add_age(&mut self, now: Time, age: Age) {
        self.ages.push(age.at(now));
    }

    /// Returns the present age of the message with this index.
    pub(super) fn age(&self, ctx: &Ctx<'_>, index: usize) -> Age {
        let dated = self.ages.get(index);
        dated.map_or(Age::UNKNOWN, |&dated| ctx.age_now(dated))
    }

    /// Encodes the messages, and groups them into packets with the ages of their events (`wire/ages.rs`).
    fn pack(&self, ctx: &Ctx<'_>, encoding: Encoding) -> Vec<Packet> {
        let convert = |message: &Vec<u8>| match encoding {
            Encoding::Memberlist => Some(message.clone()),
            Encoding::Native => transcode(message, Encoding::Memberlist, encoding).map(Vec::from),
        };
        let size = |part: &Vec<u8>| part.len().saturating_add(encoding.part_overhead());
        let mark = if self.is_marked {
            convert(&encode(&Mark::Direct.encoded()))
        } else {
            None
        };
        let mut packets: Vec<Packet> = Vec::new();
        // The length of the longest message that still fits into the last packet.
        let mut room = 0_usize;
        let mut last_age = Steps::default();
        for (index, message) in self.messages.iter().enumerate() {
            let Some(part) = convert(message) else {
                continue;
            };
            let age = Steps::of(self.age(ctx, index));
            let nack = age.encoded_nack(encoding);
            let with_nack = part.len().saturating_add(nack.as_ref().map_or(0, size));
            let is_full = |parts: &Packet| with_nack > room || parts.len() + 2 > limits::PARTS_MAX;
            let is_new_packet = age > last_age || packets.last().is_none_or(is_full);
            if is_new_packet {
                room = ctx.packet_room(encoding);
                // Without the mark, receivers merely gossip more.
                let mark = mark.clone().filter(|it| size(it) + with_nack <= room);
                room = room.saturating_sub(mark.as_ref().map_or(0, size));
                packets.push(Vec::from_iter(mark));
            }
            let Some(packet) = packets.last_mut() else {
                continue;
            };
            // Events of the same age share the nack behind the last of them.
            if !is_new_packet && age == last_age && packet.last() == nack.as_ref() {
                room = room.saturating_add(packet.pop().as_ref().map_or(0, size));
            }
            // An event that fills a packet by itself leaves no room for its age.
            let nack = nack.filter(|_| with_nack <= room);
            for part in [part].into_iter().chain(nack) {
                room = room.saturating_sub(size(&part));
                packet.push(part);
            }
            last_age = age;
        }
        packets
    }
}

/// Returns a message in memberlist's encoding.
pub(super) fn encode(message: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    memberlist::encode(message, &mut bytes);
    bytes
}

/// Reverses [`encode`].
pub(super) fn decode(message: &[u8]) -> Option<SerfMessage> {
    // The first byte is memberlist's type.
    memberlist::decode_serf(message.get(1..)?).ok()
}
