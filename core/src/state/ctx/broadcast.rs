//! Queues messages for gossip.
//!
//! Queueing a message encodes it, removes the messages that it makes obsolete, and arms the gossip
//! timer. Unlike in memberlist:
//!
//! - Every queued message fits into a packet of its own. A longer message is refused, because it
//!   would never be sent and so never leave its queue (U-76).
//! - While this node distrusts unproven members (`state/members/proofs.rs`), membership broadcasts
//!   about them are *deferred*: they rank behind the rest of their queue. A broadcast stays
//!   deferred until its member is proven, even if the distrust ends earlier.

use alloc::boxed::Box;

use super::Ctx;
use crate::api::log::Log;
use crate::base::age::Age;
use crate::base::limits;
use crate::base::types::{GossipAddr, Name, Slot};
use crate::state::broadcasts::Waiter;
use crate::state::query_queue;
use crate::state::queues::{BroadcastKey, BroadcastKind};
use crate::state::timer::Timer;
use crate::wire::{Encoding, Message, Query, SerfMessage, UserEvent, memberlist};

/// What to do about a message that is too long for gossip.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfTooLong {
    /// Drops the message and logs the loss.
    Log,
    /// Drops the message silently. For messages whose delivery does not depend on this broadcast.
    Ignore,
}

impl Ctx<'_> {
    /// Queues a membership broadcast, and removes the broadcasts that it makes obsolete.
    pub(crate) fn broadcast(
        &mut self,
        key: BroadcastKey,
        message: &Message,
        waiter: Option<Waiter>,
    ) {
        if key.kind == BroadcastKind::STATE {
            // An `alive` or `dead` message supersedes everything queued about the member.
            self.queues.forget(key.slot);
        } else {
            // A suspicion supersedes the member's `alive` or `dead` message. Keep the suspicions by
            // other accusers, because receivers count each accuser as a confirmation (U-11).
            self.queues.swim.invalidate(&BroadcastKey::state(key.slot));
        }
        self.broadcast_alongside(key, message, waiter);
    }

    /// Queues a membership broadcast. Unlike [`Self::broadcast`], it only replaces a broadcast with
    /// the same `key`.
    pub(crate) fn broadcast_alongside(
        &mut self,
        key: BroadcastKey,
        message: &Message,
        waiter: Option<Waiter>,
    ) {
        let Some(bytes) = self.encode_or(IfTooLong::Log, message, &[]) else {
            self.queues.swim.refuse(&key, waiter);
            return;
        };
        if !self.queues.swim.push(key, bytes, waiter) {
            self.count_dropped("broadcast queue", limits::BROADCASTS_MAX, 1);
        }
        // If the member may be forged, defer the broadcast, so that it does not crowd out gossip
        // about real members.
        if self.table.proofs.distrusts_unproven() && self.table.is_unproven(key.slot) {
            self.queues.swim.defer(&key);
        }
        self.arm_gossip();
    }

    /// Queues a join or leave intent, which replaces the queued intent about `name`. For
    /// `original`, see [`Self::encode_if_fits`].
    pub(crate) fn broadcast_intent(
        &mut self,
        name: Name,
        message: SerfMessage,
        original: &[u8],
        waiter: Option<Waiter>,
    ) {
        let Some(bytes) = self.encode_or(IfTooLong::Log, &Message::Serf(message), original) else {
            self.queues.intents.refuse(&name, waiter);
            return;
        };
        if !self.queues.intents.push(name, bytes, waiter) {
            self.count_dropped("intent queue", limits::INTENTS_QUEUED_MAX, 1);
        }
        self.arm_queue_check(self.queues.intents.len());
        self.arm_gossip();
    }

    /// Queues a user event that has this `age`. For `original`, see [`Self::encode_if_fits`].
    pub(crate) fn broadcast_event(
        &mut self,
        event: UserEvent,
        age: Age,
        original: &[u8],
        if_too_long: IfTooLong,
    ) {
        let message = Message::Serf(SerfMessage::Event(event));
        let Some(bytes) = self.encode_or(if_too_long, &message, original) else {
            return;
        };
        if !self.queues.events.push(age.at(self.now), bytes, None) {
            self.count_dropped("event queue", limits::EVENTS_QUEUED_MAX, 1);
        }
        self.arm_queue_check(self.queues.events.len());
        self.arm_gossip();
    }

    /// Queues a query. For `original`, see [`Self::encode_if_fits`].
    pub(crate) fn broadcast_query(
        &mut self,
        query: Box<Query>,
        original: &[u8],
        if_too_long: IfTooLong,
    ) {
        let lifetime = query_queue::lifetime(self.config, self.table, &query);
        let message = Message::Serf(SerfMessage::Query(query));
        let Some(bytes) = self.encode_or(if_too_long, &message, original) else {
            return;
        };
        if !self.queues.queries.push(self.now, lifetime, bytes) {
            self.count_dropped("query queue", limits::EVENTS_QUEUED_MAX, 1);
        }
        self.arm_queue_check(self.queues.queries.len());
        self.arm_gossip();
    }

    /// If `addr` is the member's address, marks the member as proven and stops deferring the
    /// broadcasts about it.
    pub(crate) fn prove(&mut self, slot: Slot, addr: GossipAddr) {
        if self.table.prove(slot, addr) {
            self.queues.swim.end_deferral(&BroadcastKey::state(slot));
        }
    }

    /// Records how many unproven members have answered or ignored a ping. If the ignored pings have
    /// just reached the threshold for distrust, defers the queued broadcasts about unproven members
    /// and returns `true`.
    pub(crate) fn count_unproven(&mut self, answered: usize, silent: usize) -> bool {
        let reached_threshold = self.table.proofs.count_unproven(answered, silent);
        if reached_threshold {
            self.queues
                .swim
                .defer_only(|key| self.table.is_unproven(key.slot));
        }
        reached_threshold
    }

    /// Returns the length of the longest message that fits into an ordinary packet.
    pub(crate) fn packet_room(&self, encoding: Encoding) -> usize {
        self.room_in(self.config.swim.packet_bytes, encoding)
    }

    /// Returns the length of the longest message that can be gossiped, if need be alone.
    pub(crate) fn broadcast_room(&self, encoding: Encoding) -> usize {
        self.room_in(self.config.swim.lone_packet_bytes(), encoding)
    }

    fn room_in(&self, packet_bytes: usize, encoding: Encoding) -> usize {
        let overhead = encoding
            .packet_overhead(self.envelope())
            .saturating_add(encoding.part_overhead());
        packet_bytes.saturating_sub(overhead)
    }

    /// Encodes a message for gossip, unless it is too long.
    fn encode_or(
        &mut self,
        if_too_long: IfTooLong,
        message: &Message,
        original: &[u8],
    ) -> Option<Box<[u8]>> {
        let encoded = self.encode_if_fits(message, original);
        if let (&Err(length), IfTooLong::Log) = (&encoded, if_too_long) {
            self.log_too_long(message, length);
        }
        encoded.ok()
    }

    /// Encodes a message for the queues. If no packet has room for the message, the error is its
    /// length in memberlist's encoding (gossip-wire.md 1.6).
    ///
    /// If this is a Serf message that arrived in memberlist's encoding, `original` holds the
    /// received bytes. Otherwise it is empty.
    fn encode_if_fits(&mut self, message: &Message, original: &[u8]) -> Result<Box<[u8]>, usize> {
        self.sync_encoding();
        let max_len = self.broadcast_room(Encoding::Memberlist);
        // The message must fit in memberlist's encoding even while the native one is active,
        // because the queues can fall back to memberlist's at any time.
        let mut bytes = core::mem::take(&mut self.queues.scratch.encoded);
        if original.is_empty() {
            memberlist::encode(message, &mut bytes);
        } else {
            // Forward the bytes unchanged: other versions may have fields that we do not decode.
            bytes.extend_from_slice(original);
        }
        let length = bytes.len();
        let mut fits = length <= max_len;
        if self.queues.encoding == Encoding::Native {
            self.wipe(&mut bytes);
            Encoding::Native.encode(message, &mut bytes);
            fits &= bytes.len() <= self.broadcast_room(Encoding::Native);
        }
        let encoded = if fits {
            Ok(bytes.as_slice().into())
        } else {
            Err(length)
        };
        self.wipe(&mut bytes);
        self.queues.scratch.encoded = bytes;
        encoded
    }

    /// Logs that no packet has room for a message of `length` bytes. The log is rate-limited.
    fn log_too_long(&mut self, message: &Message, length: usize) {
        let max_len = self.broadcast_room(Encoding::Memberlist);
        if let Message::Serf(SerfMessage::Query(query)) = message {
            if self.queues.drops.add("length of a query", 1, self.now) {
                self.log(Log::QueryTooLong(Name::new(&query.name), length, max_len));
            }
        } else if let Message::Serf(SerfMessage::Event(event)) = message {
            // The event does not count as dropped, because push/pulls still carry it.
            if self.queues.drops.add("length of a user event", 0, self.now) {
                self.log(Log::EventTooLong(Name::new(&event.name), length, max_len));
            }
        } else {
            self.count_dropped("length of a gossiped message", max_len, 1);
        }
    }

    /// Arms the periodic check of the queue lengths if `depth`, the length of a queue, has reached
    /// the warning threshold.
    fn arm_queue_check(&mut self, depth: usize) {
        if depth >= limits::QUEUE_DEPTH_WARNING {
            self.arm_if_idle(
                Timer::QueueCheck,
                self.now + self.config.serf.queue_check_interval,
            );
        }
    }

    /// Arms the next gossip round if there is something to send and a member to send it to.
    pub(crate) fn arm_gossip(&mut self) {
        // Dead members receive gossip too, so that a false verdict can be refuted.
        let has_receivers = self.table.has_live_others() || !self.table.dead().is_empty();
        if !self.queues.is_empty() && has_receivers && self.config.swim.gossip_nodes > 0 {
            // Gossip rounds pause while the queues are empty. Resume them a whole number of
            // intervals after `gossip_phase`, so that they keep the random offset that this node
            // drew at its start (U-09).
            let next = self
                .now
                .next_on_grid(self.queues.gossip_phase, self.config.swim.gossip_interval);
            self.arm_if_idle(Timer::Gossip, next);
        }
    }
}
