//! [`Io`], the context of one process: its time, timers, random numbers, keys, gossip queues and
//! outputs.
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use villein_core::internal::keyring::Keyring;
use villein_core::internal::time::nanos;
use villein_core::internal::types::SeqNo;
use villein_core::internal::wire::memberlist::{self, PART_OVERHEAD, PacketForm};
use villein_core::internal::wire::{Envelope, Intent, Message, SerfMessage};
use villein_core::{
    Activity, Config, Event, LamportTime, Log, Name, Output, Persist, PersistId, QueryKey, Reply,
    RequestId, StreamId, Time,
};

use super::queue::{Lane, Queues, Wait};
use crate::draw::Draw;

/// The purpose of a timer. Timers are never cancelled, so their handlers ignore stale ones.
#[derive(Clone, Debug)]
pub(super) enum Timer {
    ProbeTick,
    ProbeTimeout(SeqNo),
    ProbeDeadline(SeqNo),
    /// An indirect prober stops waiting for the ack of its ping, and sends a nack.
    Nack(SeqNo),
    Suspicion(Name),
    Gossip,
    PushPull,
    Stream(StreamId),
    Reap,
    Reconnect,
    RetryJoin,
    /// A leaving member is pruned.
    Prune(Name),
    /// The command that has asked for that goes on.
    SpreadLeave(Intent, Wait),
    /// A command stops waiting for its broadcast.
    Wait(Wait),
    /// The leave has had time to spread.
    Left(RequestId),
    Query(QueryKey),
    /// The Lamport clock of member events is recorded in the snapshot.
    Clock,
    Coalesce,
}

impl Timer {
    const fn activity(&self) -> Activity {
        match self {
            Self::ProbeTick | Self::ProbeTimeout(_) | Self::ProbeDeadline(_) => Activity::Probe,
            Self::Nack(_) => Activity::Nack,
            Self::Gossip => Activity::Gossip,
            Self::PushPull => Activity::PushPull,
            Self::Stream(_) => Activity::Stream,
            Self::Reconnect | Self::RetryJoin => Activity::Serf,
            _ => Activity::Upkeep,
        }
    }
}

/// The position of a timer in the queue. Timers with the same time fire in the order in which they
/// were armed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TimerKey {
    pub(super) at: Time,
    number: u64,
}

/// The context that is passed to every part of the model.
pub(super) struct Io {
    pub(super) now: Time,
    pub(super) config: Config,
    pub(super) draw: Draw,
    pub(super) keyring: Keyring,
    pub(super) queues: Queues,
    pub(super) out: Vec<Output>,
    pub(super) stalled: [bool; Activity::COUNT],
    /// The broadcasts that commands wait for.
    pub(super) waits: BTreeSet<Wait>,
    timers: BTreeMap<TimerKey, Timer>,
    /// Offset of the tickers. Real processes never start in the same millisecond.
    phase: Duration,
    numbers: u64,
}

impl Io {
    pub(super) fn new(mut config: Config, mut draw: Draw, now: Time) -> Self {
        Self {
            now,
            keyring: Keyring::new(std::mem::take(&mut config.keys)),
            phase: Duration::from_nanos(draw.next() >> 16),
            config,
            draw,
            queues: Queues::default(),
            out: Vec::new(),
            stalled: [false; Activity::COUNT],
            waits: BTreeSet::new(),
            timers: BTreeMap::new(),
            numbers: 0,
        }
    }

    /// Returns a number that this process has not used before.
    pub(super) const fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Returns a uniform time below `limit`.
    pub(super) fn within(&mut self, limit: Duration) -> Duration {
        self.draw.duration_below(limit)
    }

    pub(super) fn after(&mut self, time: Duration, timer: Timer) {
        self.at(self.now + time, timer);
    }

    /// Arms a timer for the next tick of a ticker, which keeps its phase through any pause.
    pub(super) fn at_tick(&mut self, interval: Duration, timer: Timer) {
        let past = (self.now + self.phase).as_nanos() % nanos(interval);
        self.after(interval - Duration::from_nanos(past), timer);
    }

    pub(super) fn at(&mut self, time: Time, timer: Timer) {
        let number = self.number();
        self.timers.insert(TimerKey { at: time, number }, timer);
    }

    /// Returns the key of the first timer whose activity is not stalled.
    pub(super) fn first_timer(&self) -> Option<TimerKey> {
        let runs = |timer: &Timer| !self.stalled[timer.activity().index()];
        let (key, _) = self.timers.iter().find(|(_, timer)| runs(timer))?;
        Some(*key)
    }

    pub(super) fn due_timer(&mut self) -> Option<Timer> {
        let key = self.first_timer().filter(|key| key.at <= self.now)?;
        self.timers.remove(&key)
    }

    pub(super) fn log(&mut self, log: Log) {
        self.out.push(Output::Log(Box::new(log)));
    }

    pub(super) fn emit(&mut self, event: Event) {
        self.out.push(Output::Event(Box::new(event)));
    }

    pub(super) fn reply(&mut self, id: RequestId, reply: Reply) {
        let reply = Box::new(reply);
        self.out.push(Output::Reply { id, reply });
    }

    pub(super) fn persist(&mut self, record: Persist) -> PersistId {
        let id = PersistId(self.number());
        let record = Box::new(record);
        self.out.push(Output::Persist { id, record });
        id
    }

    pub(super) fn envelope(&self) -> Envelope<'_> {
        Envelope {
            keyring: &self.keyring,
            label: &self.config.label,
        }
    }

    pub(super) fn nonce(&mut self) -> [u8; 12] {
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&self.draw.next().to_le_bytes());
        nonce
    }

    /// Lets a command wait for a broadcast, at most for `broadcast_timeout`. If `is_heard` is
    /// `false`, no other member is alive, and it continues at once.
    pub(super) fn wait(&mut self, wait: Wait, is_heard: bool) -> Option<Wait> {
        self.waits.insert(wait);
        self.after(self.config.serf.broadcast_timeout, Timer::Wait(wait));
        self.queues.finished.extend((!is_heard).then_some(wait));
        Some(wait)
    }

    /// Queues one of Serf's messages for gossip.
    pub(super) fn spread(&mut self, message: SerfMessage, wait: Option<Wait>) {
        let lane = match message {
            SerfMessage::Event(_) => Lane::Events,
            SerfMessage::Query(_) => Lane::Queries,
            _ => Lane::Intents,
        };
        let bytes = encoded(&Message::Serf(message));
        self.queues.push(lane, None, bytes, wait);
    }

    /// Sends a message with as much gossip as fits, or only gossip. Returns `false` if there was
    /// nothing to send.
    pub(super) fn send(
        &mut self,
        activity: Activity,
        to: SocketAddr,
        message: Option<&Message>,
    ) -> bool {
        let mut parts = Vec::from_iter(message.map(encoded));
        let own = parts.first().map_or(0, |part| part.len() + PART_OVERHEAD);
        let used = own + memberlist::packet_overhead(self.envelope());
        let room = self.config.swim.lone_packet_bytes().saturating_sub(used);
        self.queues
            .fill(&mut parts, room, self.config.swim.retransmit_mult);
        let has_parts = !parts.is_empty();
        if has_parts {
            self.send_bare(activity, to, &parts, message.is_none());
        }
        has_parts
    }

    /// Sends encoded messages without gossip. Only gossip rounds and pings to suspects have a `crc`
    /// (gossip-wire.md 1.3).
    pub(super) fn send_bare(
        &mut self,
        activity: Activity,
        to: SocketAddr,
        parts: &[Vec<u8>],
        crc: bool,
    ) {
        let form = PacketForm {
            crc,
            compress: self.config.compress,
        };
        let nonce = self.nonce();
        let parts = parts.iter().map(Vec::as_slice);
        let bytes = memberlist::seal_parts(parts, self.envelope(), nonce, form);
        self.out.push(Output::Datagram {
            activity,
            to,
            bytes,
        });
    }
}

pub(super) fn encoded(message: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    memberlist::encode(message, &mut bytes);
    bytes
}

/// A Lamport clock (protocol.md 2.1).
#[derive(Clone, Copy)]
pub(super) struct Lamport(pub(super) LamportTime);

impl Lamport {
    /// Returns a clock that is ahead of `last`.
    pub(super) const fn after(last: LamportTime) -> Self {
        Self(LamportTime(last.0.saturating_add(1)))
    }

    pub(super) fn witness(&mut self, time: LamportTime) {
        self.0 = self.0.max(Self::after(time).0);
    }

    /// Catches up with the clock of a peer.
    pub(super) fn reach(&mut self, time: LamportTime) {
        self.0 = self.0.max(time);
    }
}
