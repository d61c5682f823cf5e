//! Builds and sends packets.
//!
//! A packet holds the caller's messages, such as a ping, followed by as many queued broadcasts as
//! fit (SWIM's piggybacking). A gossip packet holds only broadcasts. Both take the same steps:
//!
//! ```text
//! sync_encoding   convert the queues if the cluster has changed its encoding
//! Queues::pick    choose broadcasts for the remaining room
//! seal            join, compress and encrypt the messages
//! transmit        emit the datagram, and count the transmission of each broadcast
//! ```
//!
//! Invariants:
//!
//! - All messages in a packet have the encoding of its destination, [`To`].
//! - Broadcasts only fill a packet up to `packet_bytes` and [`limits::PARTS_MAX`] messages. A
//!   longer broadcast gets a gossip packet of its own, so that a small MTU loses nothing else.
//! - A transmission is only counted for broadcasts that are in the packet.
//!
//! memberlist counts every transmission. Here the caller decides whether a packet counts. Otherwise
//! a broadcast could reach its transmit limit in packets that do not spread it: answers to replayed
//! requests, and gossip to unreachable members.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::Ctx;
use crate::api::config::Wire;
use crate::api::io::{Activity, Output};
use crate::api::log::Log;
use crate::api::measurement::Measurement;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::scale::retransmit_limit;
use crate::base::types::{GossipAddr, Name, Slot};
use crate::state::queues::{Content, transcode};
use crate::wire::ages::Steps;
use crate::wire::memberlist::PacketForm;
use crate::wire::nonce::NonceKey;
use crate::wire::{Encoding, Envelope, Message};

/// How a message travels.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Channel {
    Datagram,
    Stream,
}

/// Whether a packet counts towards the transmit limit of the broadcasts in it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transmission {
    Counted,
    Uncounted,
}

/// Whether queued broadcasts fill the remaining room of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Piggyback {
    /// No broadcasts are added.
    None,
    /// Broadcasts are added, but the packet does not count towards their transmit limit. Answers
    /// use this mode, so that replayed requests cannot drain the queues.
    ///
    /// Queries are left out. After a pause, waiting pings are answered with a time from its start
    /// (`node/backlog.rs`), so the node cannot tell yet which queries have expired.
    Uncounted,
    /// Broadcasts are added, and the packet counts towards their transmit limit.
    Counted,
}

/// What [`Ctx::send_gossip`] has sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gossiped {
    Nothing,
    /// Some broadcasts, including every queued query.
    WithAllQueries,
    /// Some broadcasts, which have left no room for a queued query.
    WithQueriesLeftOver,
}

/// A packet's destination and form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct To {
    #[serde(with = "crate::base::types::socket_addr")]
    pub(crate) addr: SocketAddr,
    pub(crate) encoding: Encoding,
    /// Whether the packet may start with a checksum, which requires a receiver that supports
    /// [`CRC_PROTOCOL`].
    pub(crate) crc: bool,
}

impl To {
    /// Returns a destination whose packets have no checksum.
    pub(crate) const fn new(addr: SocketAddr, encoding: Encoding) -> Self {
        Self {
            addr,
            encoding,
            crc: false,
        }
    }
}

/// A packet with the picked broadcasts.
struct Sealed {
    bytes: Box<[u8]>,
    /// The number of user events at the end of the picks that have had to make room for the ages of the others.
    left_out: usize,
}

impl Sealed {
    const fn whole(bytes: Box<[u8]>) -> Self {
        Self { bytes, left_out: 0 }
    }
}

/// Number of messages that are encrypted between two checks of the key's usage.
const KEY_USAGE_CHECK_EVERY: u64 = 4_096;
/// Lowest memberlist protocol with checksums (gossip-wire.md 1.3).
const CRC_PROTOCOL: u8 = 5;

impl Ctx<'_> {
    /// Returns the encoding in use for gossip.
    pub(crate) fn active_encoding(&self) -> Encoding {
        self.queues
            .active_encoding(self.table.common_encoding(self.config.wire), self.now)
    }

    /// Returns the encoding for a node whose capabilities are uncertain, such as a join target or a
    /// member that is gone.
    pub(crate) const fn fallback_encoding(&self) -> Encoding {
        match self.config.wire {
            Wire::Native => Encoding::Native,
            Wire::Auto | Wire::Memberlist => Encoding::Memberlist,
        }
    }

    /// Returns the destination for the member in `slot`, which must not be free.
    #[track_caller]
    pub(crate) fn to_slot(&self, slot: Slot) -> Option<To> {
        let member = self.table.entry(slot)?;
        // The active encoding is chosen to suit the live members. A member that is gone may come
        // back as another kind of agent, so it gets the fallback encoding.
        let encoding = if member.is_live() {
            self.active_encoding()
        } else {
            self.fallback_encoding()
        };
        let crc = member.identity.versions.protocol_max() >= CRC_PROTOCOL;
        Some(To {
            addr: member.socket_addr(),
            encoding,
            crc,
        })
    }

    /// Returns the destination for a name and address from a message. If they match no member, the
    /// encoding is that of [`Self::fallback_encoding`].
    pub(crate) fn to_named(&self, name: &Name, addr: GossipAddr) -> To {
        let member = self.table.named_at(name, addr);
        let member = member.and_then(|(slot, _)| self.to_slot(slot));
        member.unwrap_or_else(|| To::new(addr.socket_addr(), self.fallback_encoding()))
    }

    /// Re-encodes the queued broadcasts if the encoding in use has changed.
    pub(super) fn sync_encoding(&mut self) {
        let active = self.active_encoding();
        if self.queues.encoding == active {
            return;
        }
        let max_len = self.broadcast_room(active);
        let lost = self.queues.reencode(active, self.now, max_len);
        if lost > 0 {
            self.count_dropped("length of a gossiped message", max_len, lost);
        }
        // The log line names a member that rules out the native encoding, if there is one.
        let without_native = self
            .table
            .live_without_native()
            .next()
            .map(|member| member.name().clone());
        self.log(Log::Spoken(active, without_native));
    }

    /// Sends `messages` in one packet, without broadcasts.
    pub(crate) fn send(&mut self, activity: Activity, to: To, messages: &[Message]) {
        self.send_packet(activity, to, messages, Piggyback::None);
    }

    /// Returns `true` if one packet for `to` has room for all `messages`.
    pub(crate) fn fit_one_packet(&self, to: To, messages: &[Message]) -> bool {
        let mut encoded = Vec::new();
        messages
            .iter()
            .for_each(|it| to.encoding.encode(it, &mut encoded));
        self.packet_len(to, messages.len(), encoded.len()) <= self.config.swim.packet_bytes
    }

    /// Returns the length of a packet with `count` messages that take `bytes` together.
    fn packet_len(&self, to: To, count: usize, bytes: usize) -> usize {
        let parts = count.saturating_mul(to.encoding.part_overhead());
        let overhead = to.encoding.packet_overhead(self.envelope());
        overhead.saturating_add(parts).saturating_add(bytes)
    }

    /// Sends one or two `messages` in one packet, and adds broadcasts as `piggyback` allows.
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
        // Both messages share one reused buffer, which is split again at `first_end`.
        let mut first_end = 0;
        for (index, message) in messages.iter().enumerate() {
            to.encoding.encode(message, &mut encoded);
            if index == 0 {
                first_end = encoded.len();
            }
        }
        let used = self.packet_len(to, messages.len(), encoded.len());
        self.queues.scratch.picked.clear();
        // Add broadcasts only if they are queued in the receiver's encoding, because a packet
        // cannot mix encodings.
        if piggyback != Piggyback::None
            && to.encoding == self.queues.encoding
            && !self.queues.is_empty()
        {
            let content = match piggyback {
                Piggyback::Counted => Content::All,
                Piggyback::None | Piggyback::Uncounted => Content::WithoutQueries,
            };
            self.queues
                .pick(self.config.swim.packet_bytes.saturating_sub(used), content);
        }
        let (first, rest) = encoded
            .split_at_checked(first_end)
            .unwrap_or((&encoded, &[]));
        let direct: [&[u8]; 2] = [first, rest];
        let direct = direct.get(..messages.len()).unwrap_or(&direct);
        // Like memberlist, add a checksum only if the caller sends two messages, such as a ping and
        // a suspicion (gossip-wire.md 1.3).
        let to = To {
            crc: to.crc && messages.len() > 1,
            ..to
        };
        self.queues
            .scratch
            .picked
            .fit(limits::PARTS_MAX.saturating_sub(direct.len()));
        let nonce = self.nonce_key();
        let direct = direct.iter().copied();
        let sealed = if self.queues.scratch.picked.is_empty() {
            Sealed::whole(self.seal(to, nonce, direct))
        } else {
            let parts = direct.chain(self.queues.picked());
            self.seal_picked(to, nonce, parts, self.config.swim.packet_bytes)
        };
        let transmission = match piggyback {
            Piggyback::Counted => Transmission::Counted,
            Piggyback::None | Piggyback::Uncounted => Transmission::Uncounted,
        };
        self.transmit(activity, to.addr, sealed, transmission);
        self.wipe(&mut encoded);
        self.queues.scratch.encoded = encoded;
    }

    /// Sends messages that are already in the encoding of `to` as one packet.
    pub(crate) fn send_parts(&mut self, activity: Activity, to: To, parts: &[Vec<u8>]) {
        let nonce = self.nonce_key();
        let bytes = self.seal(to, nonce, parts.iter().map(Vec::as_slice));
        let to = to.addr;
        self.out.push(Output::Datagram {
            activity,
            to,
            bytes,
        });
    }

    /// Sends one packet of queued broadcasts, and a second one if a broadcast is due that is too long
    /// for the first.
    pub(crate) fn send_gossip(&mut self, to: To, transmission: Transmission) -> Gossiped {
        self.sync_encoding();
        let swim = &self.config.swim;
        let overhead = self.queues.encoding.packet_overhead(self.envelope());
        let room = swim.packet_bytes.saturating_sub(overhead);
        self.queues.scratch.picked.clear();
        let queued = self.queues.queries.len();
        self.queues.pick(room, Content::All);
        let has_packed = self.send_picked(to, transmission, swim.packet_bytes);
        let packed = self.queues.scratch.picked.queries();
        self.queues.scratch.picked.clear();
        self.queues.pick_longer_than(room);
        let has_lone = self.send_picked(to, transmission, swim.lone_packet_bytes());
        if !has_packed && !has_lone {
            Gossiped::Nothing
        } else if packed + self.queues.scratch.picked.queries() < queued {
            Gossiped::WithQueriesLeftOver
        } else {
            Gossiped::WithAllQueries
        }
    }

    /// Sends the picked broadcasts in up to `packet_bytes`. Returns `false` if there are none.
    fn send_picked(&mut self, to: To, transmission: Transmission, packet_bytes: usize) -> bool {
        if self.queues.scratch.picked.is_empty() {
            return false;
        }
        self.queues.scratch.picked.fit(limits::PARTS_MAX);
        let nonce = self.nonce_key();
        let sealed = if to.encoding == self.queues.encoding {
            self.seal_picked(to, nonce, self.queues.picked(), packet_bytes)
        } else {
            // A member that is gone gets the fallback encoding, which can differ from that of the
            // queues. Convert the broadcasts: if the member has come back, it can then read and
            // refute the accusations against it.
            let parts = self.transcode_picked(to.encoding, packet_bytes);
            if parts.is_empty() {
                // After the conversion, even the first broadcast is too large. Let the gossip round
                // continue, because the next receiver may need no conversion.
                return true;
            }
            // Messages that did not fit in the receiver's encoding must not count as sent.
            self.queues.scratch.picked.truncate(parts.len());
            self.seal_picked(to, nonce, parts.iter().map(|part| &**part), packet_bytes)
        };
        self.transmit(Activity::Gossip, to.addr, sealed, transmission);
        true
    }

    /// Converts the picked broadcasts to `encoding`, and stops at the first that does not fit into
    /// the packet.
    fn transcode_picked(&self, encoding: Encoding, packet_bytes: usize) -> Vec<Box<[u8]>> {
        let mut room = packet_bytes.saturating_sub(encoding.packet_overhead(self.envelope()));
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

    /// Returns the keyring and the label, which sender and receiver of a packet share.
    pub(crate) fn envelope(&self) -> Envelope<'_> {
        Envelope {
            keyring: self.keyring,
            label: &self.config.label,
        }
    }

    /// Returns the hash key for the nonce of the next packet or frame, and counts the use of the
    /// encryption key.
    pub(crate) fn nonce_key(&mut self) -> NonceKey {
        let mut nonce = NonceKey::default();
        if !self.keyring.is_empty() {
            self.rng.fill(Purpose::Nonce, &mut nonce.0);
            self.keyring.count_sealed();
            // The more messages a key encrypts, the likelier it is that a random nonce repeats.
            // Warn the operator about a heavily used key (U-95).
            if self.keyring.sealed().is_multiple_of(KEY_USAGE_CHECK_EVERY)
                && let Some(percent) = self.keyring.take_worn(self.cluster_size())
            {
                self.log(Log::KeyWorn(percent));
            }
        }
        nonce
    }

    /// Seals a packet that ends with the picked broadcasts, and tells the age of each user event among them.
    /// Events wait for another packet if their ages do not fit.
    fn seal_picked<'p>(
        &self,
        to: To,
        nonce: NonceKey,
        parts: impl Iterator<Item = &'p [u8]> + Clone,
        packet_bytes: usize,
    ) -> Sealed {
        let ages = || {
            self.queues
                .picked_ages()
                .map(|it| Steps::of(self.age_now(it)))
        };
        if ages().all(|it| it == Steps::default()) {
            return Sealed::whole(self.seal(to, nonce, parts));
        }
        let mut others = Vec::from_iter(parts.clone());
        let picked = ages().count();
        let events = others.split_off(others.len().saturating_sub(picked));
        let events = Vec::from_iter(events.into_iter().zip(ages()));
        let mut nacks = BTreeMap::new();
        let size = |part: &[u8]| part.len().saturating_add(to.encoding.part_overhead());
        let overhead = to.encoding.packet_overhead(self.envelope());
        let mut used = others.iter().map(|it| size(it)).sum::<usize>() + overhead;
        let mut kept = Vec::new();
        for (event, age) in events {
            let nack = nacks
                .entry(age)
                .or_insert_with(|| age.encoded_nack(to.encoding));
            let is_new_age = kept.iter().all(|&(_, other)| other != age);
            used += size(event) + nack.as_deref().filter(|_| is_new_age).map_or(0, size);
            if used > packet_bytes || others.len() + kept.len() + nacks.len() >= limits::PARTS_MAX {
                break;
            }
            kept.push((event, age));
        }
        if others.is_empty() && kept.is_empty() {
            // No packet has room for both this event and its age.
            let bytes = self.seal(to, nonce, parts.take(1));
            let left_out = picked.saturating_sub(1);
            return Sealed { bytes, left_out };
        }
        kept.sort_by_key(|&(_, age)| Reverse(age));
        for run in kept.chunk_by(|a, b| a.1 == b.1) {
            others.extend(run.iter().map(|&(event, _)| event));
            others.extend(run.first().and_then(|(_, age)| nacks.get(age)?.as_deref()));
        }
        Sealed {
            bytes: self.seal(to, nonce, others.iter().copied()),
            left_out: picked.saturating_sub(kept.len()),
        }
    }

    /// Joins encoded messages into a packet, which is compressed and encrypted as configured.
    fn seal<'p>(
        &self,
        to: To,
        nonce: NonceKey,
        parts: impl Iterator<Item = &'p [u8]> + Clone,
    ) -> Box<[u8]> {
        let form = PacketForm {
            crc: to.crc,
            compress: self.config.compress,
        };
        to.encoding.seal_parts(parts, self.envelope(), nonce, form)
    }

    /// Emits a sealed packet that contains the picked broadcasts.
    fn transmit(
        &mut self,
        activity: Activity,
        to: SocketAddr,
        Sealed { bytes, left_out }: Sealed,
        transmission: Transmission,
    ) {
        self.queues.scratch.picked.drop_last_events(left_out);
        self.out.push(Output::Datagram {
            activity,
            to,
            bytes,
        });
        if self.queues.scratch.picked.is_empty() {
            return;
        }
        if self.config.measure {
            let lengths = self.queues.picked_serf_messages().map(<[u8]>::len);
            let sent = lengths.map(Measurement::SerfSent);
            self.out.extend(sent.map(Output::Measurement));
        }
        if transmission == Transmission::Counted {
            let limit = retransmit_limit(self.config.swim.retransmit_mult, self.cluster_size());
            self.queues.count_picked(limit);
        }
    }

    /// Clears a reused buffer. With encryption the bytes are overwritten first, because the message
    /// may have contained a key.
    pub(super) fn wipe(&self, encoded: &mut Vec<u8>) {
        if !self.keyring.is_empty() {
            encoded.fill(0);
        }
        encoded.clear();
    }
}
