//! A queue of rounds. A round sends one batch of messages to each of its members, a few datagrams
//! per millisecond, so that neither probes nor the responses have to wait.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::io::Activity;
use crate::api::measurement::Measurement;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::serf::direct::DIRECT_MARK;
use crate::serf::direct::unproven::Unproven;
use crate::state::ctx::Ctx;
use crate::state::queues::transcode;
use crate::wire::{Encoding, Message, SerfMessage, memberlist};

/// Time between two groups of [`limits::DIRECT_PER_STEP`] datagrams.
pub(super) const STEP: Duration = Duration::from_millis(1);
/// Bytes that a round counts for besides its messages.
const ROUND_BYTES: usize = 64;

/// Rounds that leave in order. The first one may be in progress.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Lane {
    pub(super) rounds: VecDeque<Round>,
    pub(super) bytes: usize,
    pub(super) messages: usize,
    pub(super) pace: Pace,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Round {
    /// The messages in memberlist's encoding.
    pub(super) messages: Vec<Vec<u8>>,
    /// `true` if it is for all members, which gossip reaches too.
    is_for_all: bool,
    /// Set if its packets begin with [`DIRECT_MARK`].
    pub(super) is_marked: bool,
    /// The members that remain. `None` for all live members, until the round begins.
    pub(super) targets: Option<Vec<Slot>>,
}

/// Limits the datagrams per step, so that neither they nor their answers arrive all at once.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::serf) struct Pace {
    pub(super) until: Time,
    left: usize,
}

impl Pace {
    /// Returns a pace whose first step has room for this many datagrams.
    pub(super) fn with_burst(now: Time, left: usize) -> Self {
        let until = now + STEP;
        Self { until, left }
    }

    fn has_room(&mut self, now: Time) -> bool {
        self.take(now, 0)
    }

    /// Takes datagrams from the budget of this step. Returns `false` if it was used up before.
    pub(in crate::serf) fn take(&mut self, now: Time, count: usize) -> bool {
        if now >= self.until {
            (self.until, self.left) = (now + STEP, limits::DIRECT_PER_STEP);
        }
        let before = self.left;
        self.left = before.saturating_sub(count);
        before > 0
    }

    /// Returns when to do work that is due `at`. Overdue work has found no room, and waits a step.
    pub(in crate::serf) fn delay(&self, now: Time, at: Time) -> Time {
        if at > now {
            at
        } else if self.until > now {
            self.until
        } else {
            now + STEP
        }
    }
}

impl Lane {
    pub(super) fn push(&mut self, message: Vec<u8>, targets: Option<Vec<Slot>>) {
        let round = Round::new(message, targets);
        self.bytes = self.bytes.saturating_add(round.bytes());
        self.messages = self.messages.saturating_add(1);
        self.rounds.push_back(round);
    }

    /// Returns `false` if the lane is longer than all running queries can make it.
    pub(super) fn push_if_room(&mut self, message: Vec<u8>, targets: Option<Vec<Slot>>) -> bool {
        let has_room = self.messages < limits::QUERIES_RUNNING_MAX;
        if has_room {
            self.push(message, targets);
        }
        has_room
    }

    pub(super) fn pop(&mut self) -> Option<Round> {
        let round = self.rounds.pop_front()?;
        self.bytes = self.bytes.saturating_sub(round.bytes());
        self.messages = self.messages.saturating_sub(round.messages.len());
        Some(round)
    }

    /// Sends as many rounds of queries as the pace allows, and gossips them. Returns when to continue.
    pub(super) fn send(&mut self, ctx: &mut Ctx<'_>, unproven: &mut Unproven) -> Option<Time> {
        while self.rounds.front_mut()?.send(ctx, unproven, &mut self.pace) {
            if let Some(SerfMessage::Query(query)) = decode(self.pop()?.messages.first()?)
                && !query.no_broadcast
            {
                ctx.broadcast_unique(SerfMessage::Query(query), &[], true);
            }
        }
        Some(self.pace.until)
    }
}

impl Round {
    pub(super) fn new(message: Vec<u8>, targets: Option<Vec<Slot>>) -> Self {
        Self {
            messages: [message].into(),
            is_for_all: targets.is_none(),
            is_marked: false,
            targets,
        }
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
        let packets = self.pack(ctx, ctx.active_encoding());
        let targets = self.targets.get_or_insert_default();
        while pace.has_room(ctx.now)
            && let Some(slot) = targets.pop()
        {
            let Some(to) = unproven.admit(ctx, slot, self.is_for_all, packets.len()) else {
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

    /// Encodes the messages and groups them into packets.
    fn pack(&self, ctx: &Ctx<'_>, encoding: Encoding) -> Vec<Vec<Vec<u8>>> {
        let convert = |message: &Vec<u8>| match encoding {
            Encoding::Memberlist => Some(message.clone()),
            Encoding::Native => transcode(message, Encoding::Memberlist, encoding).map(Vec::from),
        };
        let size = |part: &Vec<u8>| part.len().saturating_add(encoding.part_overhead());
        let mark = self.is_marked.then(|| encode(&DIRECT_MARK));
        let mark = mark.as_ref().and_then(convert);
        let (mut packets, mut room) = (Vec::<Vec<Vec<u8>>>::new(), 0_usize);
        for part in self.messages.iter().filter_map(convert) {
            let is_full = |parts: &Vec<_>| part.len() > room || parts.len() == limits::PARTS_MAX;
            if packets.last().is_none_or(is_full) {
                room = ctx.broadcast_room(encoding);
                let mark = mark
                    .as_ref()
                    .filter(|it| size(it).saturating_add(part.len()) <= room);
                room = room.saturating_sub(mark.map_or(0, size));
                packets.push(Vec::from_iter(mark.cloned()));
            }
            room = room.saturating_sub(size(&part));
            if let Some(packet) = packets.last_mut() {
                packet.push(part);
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
