//! A lane is a queue of rounds. A round sends one batch of messages to each of its members, as fast
//! as the lane's [`Pace`] allows. A member gets the whole batch at once.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::io::Activity;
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
use crate::wire::{Encoding, Mark, Message, SerfMessage, ages, memberlist};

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
    /// If the messages are user events, an age that holds for all of them.
    dated: Option<Dated>,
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
            dated: None,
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
        let age = ages::for_datagram(self.age(ctx).min());
        let packets = self.pack(encoding, ctx.packet_room(encoding), age);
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
                ctx.measured.extend(lengths.map(Measurement::SerfSent));
            }
        }
        targets.is_empty()
    }

    /// Records the age of an event that has been added. It is the youngest, so the others are at least as old.
    pub(super) fn set_age(&mut self, now: Time, age: Age) {
        self.dated = Some(Age::at_least(age.min()).at(now));
    }

    pub(super) fn age(&self, ctx: &Ctx<'_>) -> Age {
        self.dated.map_or(Age::UNKNOWN, |dated| ctx.age_now(dated))
    }

    /// Encodes the messages, and groups them into packets with `packet_room` bytes for messages. Each ends with
    /// the nack that tells their `age`, if there is one.
    fn pack(&self, encoding: Encoding, packet_room: usize, age: Option<Message>) -> Vec<Packet> {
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
        let age = age.and_then(|nack| convert(&encode(&nack)));
        let mut packets: Vec<Packet> = Vec::new();
        // The length of the longest message that still fits into the last packet.
        let mut room = 0;
        let mut has_age = false;
        for part in self.messages.iter().filter_map(convert) {
            let is_full = |parts: &Packet| part.len() > room || parts.len() == limits::PARTS_MAX;
            if packets.last().is_none_or(is_full) {
                room = packet_room;
                let mut packet = Packet::new();
                // Leave out what does not fit beside the message. Without the mark, receivers merely
                // gossip more.
                let mut add_if_room = |extra: &Option<Vec<u8>>| {
                    let fits = |it: &&Vec<u8>| size(it).saturating_add(part.len()) <= room;
                    let extra = extra.as_ref().filter(fits);
                    room = room.saturating_sub(extra.map_or(0, size));
                    packet.extend(extra.cloned());
                    extra.is_some()
                };
                add_if_room(&mark);
                has_age = add_if_room(&age);
                packets.push(packet);
            }
            room = room.saturating_sub(size(&part));
            if let Some(packet) = packets.last_mut() {
                // The age stays last.
                packet.insert(packet.len().saturating_sub(has_age.into()), part);
            }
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
