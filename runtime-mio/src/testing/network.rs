//! UDP and TCP between the simulated hosts.
//!
//! Cuts and loss apply when a packet is sent. A TCP connection is two pipes, one per direction.
//! A pipe delivers its segments once and in order: a lost one is retransmitted with exponential
//! backoff and holds up those behind it, until the connection times out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use villein_core::internal::time::scaled;
use villein_core::{Stimulus, StreamAction, StreamError, StreamEvent, StreamId, Time};

use crate::testing::hosts::{HostId, Hosts};

// These match the values that the simulator in `sim/` uses for its scenario files.
const DEFAULT_DELAY: Duration = Duration::from_micros(200);
const FIRST_RETRANSMIT: Duration = Duration::from_millis(200);
/// The last one is sent after 25 s.
const RETRANSMITS_MAX: u32 = 7;

/// Identifies one direction of a connection. The ids of its two pipes differ only in the lowest
/// bit. The accepting side's id is odd, as the id of an accepted stream must be, so it serves as
/// both.
type PipeId = u64;

/// Returns the other pipe of a connection.
const fn opposite(id: PipeId) -> PipeId {
    id ^ 1
}

pub(super) struct Network {
    pub(super) hosts: Hosts,
    /// The blocked directions, as (sender, receiver).
    cuts: BTreeSet<(HostId, HostId)>,
    /// The probability that a packet is lost.
    pub(super) loss: f64,
    pub(super) delay: RangeInclusive<Duration>,
    random: ChaCha8Rng,
    /// What is due when. The serial number keeps entries with the same time in order.
    agenda: BTreeMap<(Time, u64), Due>,
    serial: u64,
    pipes: BTreeMap<PipeId, Pipe>,
}

/// A [`Stimulus`] that owns its bytes.
pub(super) enum Arrival {
    Datagram(SocketAddr, Box<[u8]>),
    Bytes(StreamId, Box<[u8]>),
    Event(StreamId, StreamEvent<'static>),
}

impl Arrival {
    pub(super) fn stimulus(&self) -> Stimulus<'_> {
        match *self {
            Self::Datagram(from, ref bytes) => Stimulus::Datagram { from, bytes },
            Self::Bytes(id, ref bytes) => Stimulus::Stream {
                id,
                event: StreamEvent::Bytes(bytes),
            },
            Self::Event(id, event) => Stimulus::Stream { id, event },
        }
    }
}

/// Something that happens at a later time.
enum Due {
    Datagram {
        to: SocketAddr,
        arrival: Arrival,
    },
    /// A segment reaches the host that sends through this pipe.
    Segment(PipeId, Segment),
    Retransmit(PipeId),
}

/// What a pipe carries.
enum Segment {
    Connect { from: HostId, to: SocketAddr },
    Bytes(Box<[u8]>),
    Event(StreamEvent<'static>),
}

/// One direction of a connection.
#[derive(Default)]
struct Pipe {
    from: HostId,
    to: HostId,
    /// The sender's stream. Once that is closed, the pipe only sends the rest of its segments.
    stream: Option<StreamId>,
    unsent: VecDeque<Segment>,
    /// How often the first unsent segment was lost. If it is not 0, a retransmission is due.
    losses: u32,
    /// No segment arrives earlier, which keeps them in order.
    last_arrival: Time,
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            hosts: Hosts::default(),
            cuts: BTreeSet::new(),
            loss: 0.0,
            delay: DEFAULT_DELAY..=DEFAULT_DELAY,
            random: ChaCha8Rng::seed_from_u64(seed),
            agenda: BTreeMap::new(),
            serial: 0,
            pipes: BTreeMap::new(),
        }
    }

    /// Blocks the packets in one direction.
    pub(super) fn cut(&mut self, from: HostId, to: HostId) {
        self.cuts.insert((from, to));
    }

    pub(super) fn is_cut(&self, from: HostId, to: HostId) -> bool {
        self.cuts.contains(&(from, to))
    }

    pub(super) fn heal(&mut self) {
        self.cuts.clear();
    }

    pub(super) fn draw_seed(&mut self) -> u64 {
        self.random.next_u64()
    }

    pub(super) fn deadline(&self) -> Time {
        self.agenda
            .first_key_value()
            .map_or(Time::MAX, |((at, _), _)| *at)
    }

    /// Handles what is due at [`Self::deadline`]. Returns what an agent gets from it.
    pub(super) fn step(&mut self) -> Option<(HostId, Arrival)> {
        let ((now, _), due) = self.agenda.pop_first()?;
        match due {
            Due::Datagram { to, arrival } => Some((self.hosts.listener(to)?, arrival)),
            Due::Segment(id, segment) => self.receive(now, id, segment),
            Due::Retransmit(id) => {
                self.transmit(now, id);
                None
            }
        }
    }

    pub(super) fn send(&mut self, now: Time, from: HostId, to: SocketAddr, bytes: Box<[u8]>) {
        if let Some(host) = self.hosts.route(to)
            && let Some(delay) = self.travel(from, host)
        {
            let arrival = Arrival::Datagram(self.hosts.source(from), bytes);
            self.schedule(now + delay, Due::Datagram { to, arrival });
        }
    }

    /// Performs a stream action of a host's node.
    pub(super) fn act(&mut self, now: Time, from: HostId, stream: StreamId, action: StreamAction) {
        let mut pipes = self.pipes.iter_mut();
        let found = pipes.find(|(_, it)| it.from == from && it.stream == Some(stream));
        match (action, found) {
            (StreamAction::Connect(to), _) => {
                // Without a route nothing answers, and the node's own timeout ends the attempt.
                let Some(host) = self.hosts.route(to) else {
                    return;
                };
                self.serial += 1;
                let id = 2 * self.serial;
                self.open(id, from, host, Some(stream));
                self.write(now, id, Segment::Connect { from, to });
            }
            (StreamAction::Write(bytes), Some((&id, _))) => {
                self.write(now, id, Segment::Bytes(bytes))
            }
            (StreamAction::Finish | StreamAction::Abort, Some((&id, pipe))) => {
                // A closed socket still sends its data, but stops connecting.
                pipe.unsent
                    .retain(|it| !matches!(it, Segment::Connect { .. }));
                pipe.stream = None;
                self.write(now, id, Segment::Event(StreamEvent::Closed));
            }
            (_, None) => {}
        }
    }

    /// Closes the sockets of a host's agent, as the kernel does when a process ends.
    pub(super) fn close_all(&mut self, now: Time, host: HostId) {
        self.hosts.stop_listening(host);
        let own = self.pipes.values().filter(|it| it.from == host);
        for stream in Vec::from_iter(own.filter_map(|it| it.stream)) {
            self.act(now, host, stream, StreamAction::Abort);
        }
    }

    fn open(&mut self, id: PipeId, from: HostId, to: HostId, stream: Option<StreamId>) {
        self.pipes.insert(
            id,
            Pipe {
                from,
                to,
                stream,
                ..Pipe::default()
            },
        );
    }

    /// Delivers a segment to the host that sends through the pipe `id`, unless it has closed its stream.
    fn receive(&mut self, now: Time, id: PipeId, segment: Segment) -> Option<(HostId, Arrival)> {
        match segment {
            Segment::Connect { from, to } => self.accept(now, id, from, to),
            Segment::Bytes(bytes) => {
                let pipe = self.pipes.get(&id)?;
                Some((pipe.from, Arrival::Bytes(pipe.stream?, bytes)))
            }
            Segment::Event(event @ StreamEvent::Failed(_)) => {
                let pipe = self.pipes.remove(&id)?;
                Some((pipe.from, Arrival::Event(pipe.stream?, event)))
            }
            Segment::Event(event) => {
                let pipe = self.pipes.get(&id)?;
                Some((pipe.from, Arrival::Event(pipe.stream?, event)))
            }
        }
    }

    /// Answers an attempt to connect. A host on which no agent listens at `to` refuses it.
    fn accept(
        &mut self,
        now: Time,
        id: PipeId,
        peer: HostId,
        to: SocketAddr,
    ) -> Option<(HostId, Arrival)> {
        let host = self.hosts.route(to)?;
        let (stream, answer) = match self.hosts.listener(to) {
            Some(_) => (Some(StreamId(id)), StreamEvent::Connected),
            None => (None, StreamEvent::Failed(StreamError::Refused)),
        };
        self.open(id, host, peer, stream);
        self.write(now, id, Segment::Event(answer));
        let from = self.hosts.source(peer);
        Some((
            host,
            Arrival::Event(stream?, StreamEvent::Accepted { from }),
        ))
    }

    fn write(&mut self, now: Time, id: PipeId, segment: Segment) {
        let Some(pipe) = self.pipes.get_mut(&id) else {
            return;
        };
        pipe.unsent.push_back(segment);
        if pipe.losses == 0 {
            self.transmit(now, id);
        }
    }

    /// Sends the segments of a pipe until one is lost.
    fn transmit(&mut self, now: Time, id: PipeId) {
        let Some(mut pipe) = self.pipes.remove(&id) else {
            return;
        };
        // TCP needs the opposite direction for its acknowledgements.
        while !pipe.unsent.is_empty()
            && !self.is_cut(pipe.to, pipe.from)
            && let Some(delay) = self.travel(pipe.from, pipe.to)
            && let Some(segment) = pipe.unsent.pop_front()
        {
            pipe.losses = 0;
            pipe.last_arrival = pipe.last_arrival.max(now + delay);
            self.schedule(pipe.last_arrival, Due::Segment(opposite(id), segment));
        }
        if pipe.unsent.is_empty() {
            if pipe.stream.is_none() {
                // It is closed and has sent everything, so it is not put back.
                return;
            }
        } else if pipe.losses < RETRANSMITS_MAX {
            self.schedule(
                now + FIRST_RETRANSMIT * (1 << pipe.losses),
                Due::Retransmit(id),
            );
            pipe.losses += 1;
        } else {
            let failure = StreamEvent::Failed(StreamError::TimedOut);
            self.schedule(now, Due::Segment(id, Segment::Event(failure)));
        }
        self.pipes.insert(id, pipe);
    }

    /// Returns the delay of a packet, or `None` if it is lost.
    fn travel(&mut self, from: HostId, to: HostId) -> Option<Duration> {
        const DRAWS: u64 = 1 << 32;
        if from == to {
            return Some(DEFAULT_DELAY);
        }
        if self.is_cut(from, to) || f64::from(self.random.next_u32()) < self.loss * DRAWS as f64 {
            return None;
        }
        let min = *self.delay.start();
        let spread = *self.delay.end() - min;
        Some(min + scaled(spread, self.random.next_u32().into(), DRAWS))
    }

    fn schedule(&mut self, at: Time, due: Due) {
        self.serial += 1;
        self.agenda.insert((at, self.serial), due);
    }
}
