//! The context that the node lends to the SWIM and the Serf layer while they handle one input.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::{Config, Wire};
use crate::api::event::Event;
use crate::api::io::{Activity, Output, Persist, PersistId};
use crate::api::log::Log;
use crate::api::measurement::Measurement;
use crate::api::open::Note;
use crate::api::why::Cause;
use crate::base::coordinate::{Coordinate, Vivaldi};
use crate::base::identity::Interner;
use crate::base::lamport::LamportClock;
use crate::base::limits;
use crate::base::rng::{Purpose, Rng};
use crate::base::scale::retransmit_limit;
use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{GossipAddr, Name, Slot};
use crate::formats::snapshot::Line;
use crate::state::broadcasts::Waiter;
use crate::state::evidence::Evidence;
use crate::state::members::{Draw, Member, Table};
use crate::state::queues::{BroadcastKey, BroadcastKind, Queues, transcode};
use crate::state::snapshot_lines::SnapshotLines;
use crate::state::timer::Timer;
use crate::state::timers::Timers;
use crate::wire::keyring::Keyring;
use crate::wire::memberlist::{self, PacketForm};
use crate::wire::{Encoding, Envelope, Message, SerfMessage};

/// References to the parts of `Node`.
pub(crate) struct Ctx<'a> {
    pub(crate) now: Time,
    pub(crate) config: &'a Config,
    pub(crate) interner: &'a Interner,
    pub(crate) table: &'a mut Table,
    pub(crate) timers: &'a mut Timers,
    pub(crate) rng: &'a mut Rng,
    pub(crate) queues: &'a mut Queues,
    pub(crate) keyring: &'a mut Keyring,
    pub(crate) coordinates: &'a mut Vivaldi,
    pub(crate) phase: &'a mut Phase,
    /// The Lamport clock of join and leave intents.
    pub(crate) clock: &'a mut LamportClock,
    pub(crate) snapshot: &'a mut SnapshotLines,
    pub(crate) evidence: &'a mut Evidence,
    pub(crate) out: &'a mut Vec<Output>,
    pub(crate) measured: &'a mut Vec<Measurement>,
    pub(crate) notes: &'a mut Vec<Note>,
}

/// This node's own state as a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// The node is a member.
    #[default]
    Alive,
    /// A leave is in progress.
    Leaving,
    /// The node has left.
    Left,
}

/// Whether queued broadcasts are added to a packet of direct messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Piggyback {
    /// No broadcasts are added.
    None,
    /// As many as fit. The transmission does not count towards the transmit limit.
    Free,
    /// As many as fit. The transmission counts towards the transmit limit.
    Counted,
}

/// A packet's destination and form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct To {
    #[serde(with = "crate::base::types::socket_addr")]
    pub(crate) addr: SocketAddr,
    pub(crate) encoding: Encoding,
    /// Whether the packet may start with a checksum. The receiver must support memberlist protocol
    /// 5.
    pub(crate) crc: bool,
}

impl To {
    /// A packet without a checksum.
    pub(crate) const fn new(addr: SocketAddr, encoding: Encoding) -> Self {
        Self {
            addr,
            encoding,
            crc: false,
        }
    }
}

/// Encrypted messages between two checks of the key's usage.
const BUDGET_LOOKS: u64 = 4_096;
/// Lowest memberlist protocol with checksums (gossip-wire.md 1.3).
const CRC_PROTOCOL: u8 = 5;

impl Ctx<'_> {
    /// Arms a timer. The deadline is always after the current time (ARCHITECTURE.md: the contract,
    /// 4).
    pub(crate) fn arm(&mut self, kind: Timer, at: Time) {
        self.timers.arm(kind, at.max(self.now.next()));
    }

    /// Arms a timer for `delay` from now.
    pub(crate) fn arm_in(&mut self, kind: Timer, delay: Duration) {
        self.arm(kind, self.now + delay);
    }

    /// Arms a timer unless it is armed already.
    pub(crate) fn arm_if_idle(&mut self, kind: Timer, at: Time) {
        self.timers.arm_if_idle(kind, at.max(self.now.next()));
    }

    /// Returns `true` unless this node is leaving or has left.
    pub(crate) fn is_member(&self) -> bool {
        *self.phase == Phase::Alive
    }

    /// Adds a line to the snapshot file, if there is one.
    pub(crate) fn append_to_snapshot(&mut self, line: &Line) {
        if self.config.serf.snapshot.is_some() {
            self.snapshot.add(line);
        }
    }

    /// Emits an event.
    pub(crate) fn emit(&mut self, event: Event) {
        self.out.push(Output::Event(Box::new(event)));
    }

    /// Emits a log record.
    pub(crate) fn log(&mut self, log: Log) {
        self.out.push(Output::Log(Box::new(log)));
    }

    /// Records a fault of this agent, which counts for the time `lasts`.
    pub(crate) fn trouble(&mut self, cause: Cause, text: &str, lasts: Duration) {
        let member = self.config.name.clone();
        self.evidence
            .record_trouble(self.now + lasts, cause, member, text);
    }

    /// Emits a log record of level TRACE. The record is only built if that level is enabled.
    pub(crate) fn trace(&mut self, log: impl FnOnce() -> Log) {
        if self.config.trace {
            self.log(log());
        }
    }

    /// Records a measurement for the program's metrics.
    pub(crate) fn measure(&mut self, measurement: Measurement) {
        self.measured.push(measurement);
    }

    /// Counts `count` items that were dropped because of a limit, and logs it at most once per
    /// second.
    pub(crate) fn dropped(&mut self, what: &'static str, limit: usize, count: u64) {
        if self.queues.drops.add(what, count, self.now) {
            self.log(Log::Dropped(what, limit));
        }
    }

    /// Takes one message from a budget. Returns `false` if it is used up, and counts the message as
    /// dropped.
    pub(crate) fn take_one(&mut self, budget: &mut TokenBucket, what: &'static str) -> bool {
        let may = budget.take_one(self.now);
        if !may {
            self.dropped(what, budget.per_second() as usize, 1);
        }
        may
    }

    /// Logs the Lamport time of a message if it is not plausible (see [`LamportClock::believes`]).
    /// Returns `is_plausible`.
    pub(crate) fn check_time(&mut self, is_plausible: bool, what: &'static str) -> bool {
        if !is_plausible {
            self.dropped(
                what,
                usize::try_from(limits::LAMPORT_AHEAD_MAX).unwrap_or(usize::MAX),
                1,
            );
        }
        is_plausible
    }

    /// Returns the keyring and the label, which sender and receiver of a packet share.
    pub(crate) fn envelope(&self) -> Envelope<'_> {
        Envelope {
            keyring: self.keyring,
            label: &self.config.label,
        }
    }

    /// Returns a nonce for the next packet or frame, and counts the use of the key. Without keys it
    /// is all zeros.
    pub(crate) fn nonce(&mut self) -> [u8; 12] {
        let mut nonce = [0; 12];
        if !self.keyring.is_empty() {
            self.rng.fill(Purpose::Nonce, &mut nonce);
            self.keyring.count_sealed();
            if self.keyring.sealed().is_multiple_of(BUDGET_LOOKS) {
                let worn = self.keyring.take_worn(self.members());
                worn.into_iter()
                    .for_each(|percent| self.log(Log::KeyWorn(percent)));
            }
        }
        nonce
    }

    /// Returns our coordinate, or `None` if coordinates are disabled.
    pub(crate) fn coordinate(&self) -> Option<Coordinate> {
        self.config
            .serf
            .coordinates
            .then(|| *self.coordinates.own())
    }

    /// Returns the number of members that are not forgotten, including failed ones, as used in the
    /// scaling formulas.
    pub(crate) const fn members(&self) -> u64 {
        self.table.known() as u64
    }

    /// Draws up to `count` other live members for which `fits` returns `true`.
    pub(crate) fn draw_others(
        &mut self,
        purpose: Purpose,
        count: usize,
        fits: impl Fn(&Member) -> bool,
    ) -> Vec<Slot> {
        let me = self.table.me();
        let fits = |slot, member: &Member| slot != me && fits(member);
        Draw::live(purpose, count).among(self.table, self.rng, fits)
    }

    /// Returns the encoding in use for gossip.
    pub(crate) fn active_encoding(&self) -> Encoding {
        self.queues
            .active_encoding(self.table.common_encoding(self.config.wire), self.now)
    }

    /// Returns the encoding for nodes whose capabilities are not certain: join targets, members
    /// that are gone, and nodes that must be able to respond even if our information is old.
    pub(crate) const fn opening(&self) -> Encoding {
        match self.config.wire {
            Wire::Native => Encoding::Native,
            Wire::Auto | Wire::Memberlist => Encoding::Memberlist,
        }
    }

    /// Returns the address and encoding for the member in `slot`. The native encoding is only used
    /// while the member is alive or suspect. The slot must not be free.
    #[track_caller]
    pub(crate) fn to_slot(&self, slot: Slot) -> Option<To> {
        let member = self.table.entry(slot)?;
        let encoding = if member.is_live() {
            self.active_encoding()
        } else {
            self.opening()
        };
        let crc = member.identity.versions.protocol_max() >= CRC_PROTOCOL;
        Some(To {
            addr: member.socket_addr(),
            encoding,
            crc,
        })
    }

    /// Returns `true` if a member of that name has proved to be at that address, in either of its
    /// forms.
    pub(crate) fn is_proven(&self, name: &Name, addr: GossipAddr) -> bool {
        self.table
            .named_at(name, addr)
            .is_some_and(|(_, member)| member.is_proven)
    }

    /// Returns the address and encoding for the node that a message names. An unknown node gets the
    /// encoding of [`Self::opening`].
    pub(crate) fn to_named(&self, name: &Name, addr: GossipAddr) -> To {
        let member = self.table.named_at(name, addr);
        let member = member.and_then(|(slot, _)| self.to_slot(slot));
        member.unwrap_or_else(|| To::new(addr.socket_addr(), self.opening()))
    }

    /// Re-encodes the queued broadcasts if the encoding in use has changed.
    fn sync_encoding(&mut self) {
        let spoken = self.active_encoding();
        if self.queues.encoding == spoken {
            return;
        }
        let most = self.broadcast_room(spoken);
        let lost = self.queues.reencode(spoken, self.now, most);
        if lost > 0 {
            self.dropped("length of a gossiped message", most, lost);
        }
        let without_native = self
            .table
            .live_without_native()
            .next()
            .map(|member| member.name().clone());
        self.log(Log::Spoken(spoken, without_native));
    }

    /// Returns the length of the longest message that fits into a packet of broadcasts.
    pub(crate) fn broadcast_room(&self, encoding: Encoding) -> usize {
        let overhead = encoding
            .packet_overhead(self.envelope())
            .saturating_add(encoding.part_overhead());
        self.config.swim.packet_bytes.saturating_sub(overhead)
    }

    /// Sends `messages` in one packet, without broadcasts.
    pub(crate) fn send(&mut self, activity: Activity, to: To, messages: &[Message]) {
        self.send_packet(activity, to, messages, Piggyback::None);
    }

    /// Sends `messages` in one packet. Queued broadcasts are added as `piggyback` allows, if the
    /// packet has the encoding of the queues.
    pub(crate) fn send_packet(
        &mut self,
        activity: Activity,
        to: To,
        messages: &[Message],
        piggyback: Piggyback,
    ) {
        self.sync_encoding();
        let mut encoded = core::mem::take(&mut self.queues.scratch.encoded);
        debug_assert!(
            messages.len() <= 2,
            "a packet of our own has one or two direct messages"
        );
        let mut first_end = 0;
        for (index, message) in messages.iter().enumerate() {
            to.encoding.encode(message, &mut encoded);
            if index == 0 {
                first_end = encoded.len();
            }
        }
        let overhead = messages.len().saturating_mul(to.encoding.part_overhead());
        let used = to
            .encoding
            .packet_overhead(self.envelope())
            .saturating_add(encoded.len())
            .saturating_add(overhead);
        self.queues.scratch.picked.clear();
        if piggyback != Piggyback::None
            && to.encoding == self.queues.encoding
            && !self.queues.is_empty()
        {
            self.queues
                .pick(self.config.swim.packet_bytes.saturating_sub(used));
        }
        let (first, rest) = encoded
            .split_at_checked(first_end)
            .unwrap_or((&encoded, &[]));
        let direct: [&[u8]; 2] = [first, rest];
        let direct = direct.get(..messages.len()).unwrap_or(&direct);
        // As upstream, only a ping that comes with a suspicion of its target has a checksum. Other
        // direct messages have none.
        let to = To {
            crc: to.crc && messages.len() > 1,
            ..to
        };
        self.queues
            .scratch
            .picked
            .fit(limits::PARTS_MAX.saturating_sub(direct.len()));
        let nonce = self.nonce();
        let bytes = self.seal(
            to,
            nonce,
            direct.iter().copied().chain(self.queues.picked()),
        );
        self.transmit(activity, to.addr, bytes, piggyback == Piggyback::Counted);
        self.empty(&mut encoded);
        self.queues.scratch.encoded = encoded;
    }

    /// Sends messages that are already in the encoding of `to` as one packet.
    pub(crate) fn send_parts(&mut self, activity: Activity, to: To, parts: &[Vec<u8>]) {
        let nonce = self.nonce();
        let bytes = self.seal(to, nonce, parts.iter().map(Vec::as_slice));
        let to = to.addr;
        self.out.push(Output::Datagram {
            activity,
            to,
            bytes,
        });
    }

    /// Clears the buffer of an encoded message. With encryption it is overwritten first, because
    /// messages about keys pass through it.
    fn empty(&self, encoded: &mut Vec<u8>) {
        if !self.keyring.is_empty() {
            encoded.fill(0);
        }
        encoded.clear();
    }

    /// Sends one packet of queued broadcasts. Returns `false` if there is nothing to send. If
    /// `counts` is `false`, the transmission does not count towards the transmit limit.
    pub(crate) fn send_gossip(&mut self, to: To, counts: bool) -> bool {
        self.sync_encoding();
        let overhead = self.queues.encoding.packet_overhead(self.envelope());
        self.queues.scratch.picked.clear();
        self.queues
            .pick(self.config.swim.packet_bytes.saturating_sub(overhead));
        if self.queues.scratch.picked.is_empty() {
            return false;
        }
        self.queues.scratch.picked.fit(limits::PARTS_MAX);
        let nonce = self.nonce();
        let bytes = if to.encoding == self.queues.encoding {
            self.seal(to, nonce, self.queues.picked())
        } else {
            let parts = self.transcoded(to.encoding);
            if parts.is_empty() {
                return true;
            }
            // The others did not fit, so they do not count as sent.
            self.queues.scratch.picked.truncate(parts.len());
            self.seal(to, nonce, parts.iter().map(|part| &**part))
        };
        self.transmit(Activity::Gossip, to.addr, bytes, counts);
        true
    }

    /// Returns the selected messages in another encoding, as many as fit. A member that is gone
    /// must receive the reports about itself, in whatever form it has come back.
    fn transcoded(&self, encoding: Encoding) -> Vec<Box<[u8]>> {
        let mut room = self
            .config
            .swim
            .packet_bytes
            .saturating_sub(encoding.packet_overhead(self.envelope()));
        let mut parts = Vec::new();
        for part in self
            .queues
            .picked()
            .filter_map(|bytes| transcode(bytes, self.queues.encoding, encoding))
        {
            match room.checked_sub(part.len().saturating_add(encoding.part_overhead())) {
                Some(left) => room = left,
                None => break,
            }
            parts.push(part);
        }
        parts
    }

    fn seal<'p>(
        &self,
        to: To,
        nonce: [u8; 12],
        parts: impl Iterator<Item = &'p [u8]> + Clone,
    ) -> Box<[u8]> {
        let form = PacketForm {
            crc: to.crc,
            compress: self.config.compress,
        };
        to.encoding.seal_parts(parts, self.envelope(), nonce, form)
    }

    /// Emits a packet with the selected messages. With `counts`, that is one of their transmissions.
    fn transmit(&mut self, activity: Activity, to: SocketAddr, bytes: Box<[u8]>, counts: bool) {
        self.out.push(Output::Datagram {
            activity,
            to,
            bytes,
        });
        if self.queues.scratch.picked.is_empty() {
            return;
        }
        let lengths = self.queues.picked_of_serf().map(<[u8]>::len);
        self.measured.extend(lengths.map(Measurement::SerfSent));
        if counts {
            let limit = retransmit_limit(self.config.swim.retransmit_mult, self.members());
            self.queues.count_picked(limit);
        }
    }

    /// Queues a membership broadcast about `key`. A new state replaces all broadcasts about the
    /// member. Any other broadcast replaces the queued state.
    pub(crate) fn broadcast(
        &mut self,
        key: BroadcastKey,
        message: &Message,
        waiter: Option<Waiter>,
    ) {
        if key.kind == BroadcastKind::STATE {
            self.queues.forget(key.slot);
        } else {
            self.queues.swim.invalidate(&BroadcastKey::state(key.slot));
        }
        self.push(key, message, waiter);
    }

    /// Marks a member as proven to be at this address. Queued broadcasts about it are no longer
    /// deferred.
    pub(crate) fn prove(&mut self, slot: Slot, addr: GossipAddr) {
        if self.table.prove(slot, addr) {
            self.queues.swim.end_deferral(&BroadcastKey::state(slot));
        }
    }

    /// Counts unproven members that were just pinged, by whether they have answered. Returns `true`
    /// if many members seem to be invented from now on. Queued broadcasts about unproven members
    /// are deferred then.
    pub(crate) fn count_unproven(&mut self, answered: usize, silent: usize) -> bool {
        let is_news = self.table.proofs.count_unproven(answered, silent);
        if is_news {
            self.queues
                .swim
                .defer_only(|key| self.table.is_unproven(key.slot));
        }
        is_news
    }

    /// Queues a membership broadcast without replacing others about the same member.
    pub(crate) fn push(&mut self, key: BroadcastKey, message: &Message, waiter: Option<Waiter>) {
        let Some(bytes) = self.encode_broadcast(message, &[]) else {
            return self.queues.swim.refuse(&key, waiter);
        };
        if !self.queues.swim.push(key, bytes, waiter) {
            self.dropped("broadcast queue", limits::BROADCASTS_MAX, 1);
        }
        if self.table.proofs.distrusts_unproven() && self.table.is_unproven(key.slot) {
            self.queues.swim.defer(&key);
        }
        self.arm_gossip();
    }

    /// Queues an intent. `original` contains the received bytes if the intent is forwarded, else it
    /// is empty.
    pub(crate) fn broadcast_intent(
        &mut self,
        name: Name,
        message: SerfMessage,
        original: &[u8],
        waiter: Option<Waiter>,
    ) {
        let Some(bytes) = self.encode_broadcast(&Message::Serf(message), original) else {
            return self.queues.intents.refuse(&name, waiter);
        };
        if !self.queues.intents.push(name, bytes, waiter) {
            self.dropped("intent queue", limits::INTENTS_QUEUED_MAX, 1);
        }
        self.watch_queue(self.queues.intents.len());
        self.arm_gossip();
    }

    /// Queues a user event or a query. `original` contains the received bytes if it is forwarded,
    /// else it is empty. One that is too long for gossip is logged unless it `is_delivered` in
    /// another way.
    pub(crate) fn broadcast_unique(
        &mut self,
        message: SerfMessage,
        original: &[u8],
        is_delivered: bool,
    ) {
        let query = matches!(message, SerfMessage::Query(_));
        let message = Message::Serf(message);
        let bytes = match self.encode_fitting(&message, original) {
            Ok(bytes) => bytes,
            Err(_) if is_delivered => return,
            Err(length) => return self.log_too_long(&message, length),
        };
        let (queue, what) = if query {
            (&mut self.queues.queries, "query queue")
        } else {
            (&mut self.queues.events, "event queue")
        };
        let fits = queue.push((), bytes, None);
        let depth = queue.len();
        if !fits {
            self.dropped(what, limits::EVENTS_QUEUED_MAX, 1);
        }
        self.watch_queue(depth);
        self.arm_gossip();
    }

    /// Encodes a message for gossip, or logs that it is too long.
    fn encode_broadcast(&mut self, message: &Message, original: &[u8]) -> Option<Box<[u8]>> {
        let encoded = self.encode_fitting(message, original);
        encoded
            .map_err(|length| self.log_too_long(message, length))
            .ok()
    }

    /// Encodes a message for gossip. Fails with its length if no packet has room for it, because it
    /// would block the queue forever (gossip-wire.md 1.6).
    ///
    /// The message must fit in memberlist's encoding, whichever encoding is in use. Serf messages
    /// that were received in that encoding are forwarded unchanged, because other versions may know
    /// fields that we do not.
    fn encode_fitting(&mut self, message: &Message, original: &[u8]) -> Result<Box<[u8]>, usize> {
        self.sync_encoding();
        let most = self.broadcast_room(Encoding::Memberlist);
        let mut bytes = core::mem::take(&mut self.queues.scratch.encoded);
        if original.is_empty() {
            memberlist::encode(message, &mut bytes);
        } else {
            bytes.extend_from_slice(original);
        }
        let length = bytes.len();
        let mut fits = length <= most;
        if self.queues.encoding == Encoding::Native {
            self.empty(&mut bytes);
            Encoding::Native.encode(message, &mut bytes);
            fits &= bytes.len() <= self.broadcast_room(Encoding::Native);
        }
        let encoded = fits.then(|| bytes.as_slice().into());
        self.empty(&mut bytes);
        self.queues.scratch.encoded = bytes;
        encoded.ok_or(length)
    }

    /// Logs that no packet has room for a message, at most once per second. `length` is in bytes.
    fn log_too_long(&mut self, message: &Message, length: usize) {
        let most = self.broadcast_room(Encoding::Memberlist);
        let (what, count, log) = if let Message::Serf(SerfMessage::Query(query)) = message {
            (
                "length of a query",
                1,
                Log::QueryTooLong(Name::new(&query.name), length, most),
            )
        } else if let Message::Serf(SerfMessage::Event(event)) = message {
            // It is not lost, because push/pulls contain it.
            (
                "length of a user event",
                0,
                Log::EventTooLong(Name::new(&event.name), length, most),
            )
        } else {
            return self.dropped("length of a gossiped message", most, 1);
        };
        if self.queues.drops.add(what, count, self.now) {
            self.log(log);
        }
    }

    /// Arms the periodic check of the queue lengths if this queue is long.
    fn watch_queue(&mut self, depth: usize) {
        if depth >= limits::QUEUE_DEPTH_WARNING {
            self.arm_if_idle(
                Timer::QueueCheck,
                self.now + self.config.serf.queue_check_interval,
            );
        }
    }

    /// Emits a record for the driver to store, and returns its id.
    pub(crate) fn persist(&mut self, record: Persist) -> PersistId {
        self.queues.persists = self.queues.persists.saturating_add(1);
        let id = PersistId(self.queues.persists);
        self.out.push(Output::Persist {
            id,
            record: Box::new(record),
        });
        id
    }

    /// Arms the next gossip round if there is something to send and a member to send it to.
    pub(crate) fn arm_gossip(&mut self) {
        let listeners = self.table.has_live_others() || !self.table.dead().is_empty();
        if !self.queues.is_empty() && listeners && self.config.swim.gossip_nodes > 0 {
            let next = self
                .now
                .next_on_grid(self.queues.gossip_phase, self.config.swim.gossip_interval);
            self.arm_if_idle(Timer::Gossip, next);
        }
    }
}
