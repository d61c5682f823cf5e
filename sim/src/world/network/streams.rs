//! Streams: ordered bytes in both directions over the simulated links, with the events of the
//! runtime's sockets.
//!
//! A segment that meets a cut is sent again after 200 ms, 400 ms, … After about 25 s both ends
//! receive a timeout. Corruption does not affect streams, because TCP has a checksum.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use villein_core::io::{StreamAction, StreamError, StreamEvent, StreamId};

use super::{Arrival, Network};
use crate::scenario::{HostId, addr, host_at};
use crate::world::agenda::{Agenda, WorldEvent};
use crate::world::hosts::{Hosts, Inbound};

/// Time until a segment is sent again for the first time, in nanoseconds.
const RTO: u64 = 200_000_000;
/// Number of retransmissions before a stream times out, after 25.4 s in total.
const TRIES: u32 = 7;
/// Time until a connection to a host that does not exist fails, in nanoseconds.
const NO_ROUTE: u64 = 3_000_000_000;
/// Maximum number of bytes per read.
const READ_BYTES: usize = 16 << 10;

/// Index of the side that connects.
const CLIENT: usize = 0;
const SERVER: usize = 1;

enum Segment {
    Syn,
    SynAck,
    Refuse,
    Ack,
    Data(Box<[u8]>),
    Fin,
    Rst,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The handshake is in progress.
    Opening,
    Open,
    /// The process wants no more events.
    Finished,
    Gone,
}

struct End {
    host: HostId,
    id: StreamId,
    state: State,
}

#[derive(Default)]
struct Way {
    queue: VecDeque<(u64, Segment)>,
    last: u64,
    tries: u32,
    armed: bool,
}

struct Conn {
    ends: [End; 2],
    /// Segments in flight, by the side that sent them.
    ways: [Way; 2],
}

impl Conn {
    fn is_over(&self) -> bool {
        self.ends
            .iter()
            .all(|end| matches!(end.state, State::Finished | State::Gone))
            && self.ways.iter().all(|way| way.queue.is_empty())
    }

    /// Returns an event for the process at one end.
    fn event(&self, side: usize, event: StreamEvent<'static>) -> Arrival {
        let End { host, id, .. } = self.ends[side];
        (host, Inbound::stream(id, event))
    }
}

/// All streams.
#[derive(Default)]
pub(super) struct Streams {
    conns: BTreeMap<u64, Conn>,
    opened: u64,
    /// The streams that processes can use, each with its number and side.
    ids: BTreeMap<(HostId, StreamId), (u64, usize)>,
    /// Number of streams that each host has accepted.
    accepted: BTreeMap<HostId, u64>,
}

impl Streams {
    /// Returns the id of the next stream that a host accepts.
    pub(super) fn next_id(&mut self, host: HostId) -> StreamId {
        let accepted = self.accepted.entry(host).or_default();
        *accepted += 1;
        StreamId(*accepted * 2 - 1)
    }

    fn set_state(&mut self, number: u64, side: usize, state: State) {
        let Some(conn) = self.conns.get_mut(&number) else {
            return;
        };
        let end = &mut conn.ends[side];
        end.state = state;
        let id = (end.host, end.id);
        // A later process on the host can have a stream with the same id.
        if matches!(state, State::Finished | State::Gone)
            && self.ids.get(&id) == Some(&(number, side))
        {
            self.ids.remove(&id);
        }
    }

    /// Closes one end of a stream. Returns the error for its process if that still wants events.
    fn lose(&mut self, number: u64, side: usize, error: StreamError) -> Option<Arrival> {
        let conn = self.conns.get(&number)?;
        let wants = match conn.ends[side].state {
            State::Open => true,
            State::Opening => side == CLIENT,
            State::Finished | State::Gone => false,
        };
        let event = wants.then(|| conn.event(side, StreamEvent::Failed(error)));
        self.set_state(number, side, State::Gone);
        event
    }

    fn tidy(&mut self, number: u64) {
        if self.conns.get(&number).is_some_and(Conn::is_over) {
            self.conns.remove(&number);
        }
    }
}

impl Network<'_> {
    /// Returns the id of the next stream that a host accepts.
    pub(crate) fn next_stream(&mut self, host: HostId) -> StreamId {
        self.streams.next_id(host)
    }

    /// Returns `true` if a process can use the stream.
    pub(crate) fn has_stream(&self, host: HostId, id: StreamId) -> bool {
        self.streams.ids.contains_key(&(host, id))
    }

    /// Performs an action of a node on a stream.
    pub(crate) fn stream_action(
        &mut self,
        (host, id): (HostId, StreamId),
        action: StreamAction,
        agenda: &mut Agenda,
    ) {
        if let StreamAction::Connect(to) = action {
            return self.connect((host, id), to, agenda);
        }
        let Some(&(number, side)) = self.streams.ids.get(&(host, id)) else {
            return;
        };
        match action {
            StreamAction::Connect(_) => {}
            StreamAction::Write(bytes) => self.write(number, side, &bytes, agenda),
            StreamAction::Finish => {
                self.streams.set_state(number, side, State::Finished);
                self.put(number, side, Segment::Fin, agenda);
            }
            StreamAction::Abort => {
                self.streams.set_state(number, side, State::Gone);
                self.put(number, side, Segment::Rst, agenda);
            }
        }
        self.streams.tidy(number);
    }

    fn connect(&mut self, (host, id): (HostId, StreamId), to: SocketAddr, agenda: &mut Agenda) {
        self.faults.streams += 1;
        let mut fail = |after, error| {
            let event = Inbound::stream(id, StreamEvent::Failed(error));
            agenda.arrive(host, after, event);
        };
        if self.links.is_unplugged(host) {
            return fail(0, StreamError::NetworkUnreachable);
        }
        let nodes = &self.scenario.nodes;
        let balanced = || {
            let hosts = self.scenario.hosts();
            let behind = Vec::from_iter(hosts.filter(|it| nodes[it.index()].balancer == Some(to)));
            let turn = self.streams.opened.checked_rem(behind.len() as u64)?;
            Some(behind[turn as usize])
        };
        let Some(server) = host_at(to, nodes.len()).or_else(balanced) else {
            return fail(NO_ROUTE, StreamError::HostUnreachable);
        };
        let number = self.streams.opened;
        self.streams.opened += 1;
        let end = |host, id| End {
            host,
            id,
            state: State::Opening,
        };
        let conn = Conn {
            ends: [end(host, id), end(server, StreamId(0))],
            ways: Default::default(),
        };
        self.streams.conns.insert(number, conn);
        self.streams.ids.insert((host, id), (number, CLIENT));
        self.put(number, CLIENT, Segment::Syn, agenda);
    }

    /// Splits written bytes at random places, so that the reader meets every possible boundary.
    fn write(&mut self, number: u64, side: usize, bytes: &[u8], agenda: &mut Agenda) {
        let mut rest = bytes;
        while !rest.is_empty() {
            let most = rest.len().min(READ_BYTES);
            let length = if self.links.below(2) == 0 {
                most
            } else {
                self.links.below(most as u64) as usize + 1
            };
            let (piece, tail) = rest.split_at(length);
            self.put(number, side, Segment::Data(piece.into()), agenda);
            rest = tail;
        }
    }

    fn put(&mut self, number: u64, side: usize, segment: Segment, agenda: &mut Agenda) {
        let Some(conn) = self.streams.conns.get_mut(&number) else {
            return;
        };
        let (from, to) = (conn.ends[side].host, conn.ends[1 - side].host);
        if matches!(segment, Segment::Data(_)) && self.links.resets(from, to) {
            return self.break_off(number, StreamError::Reset, agenda);
        }
        let travel = self.links.segment(from, to, RTO, &mut self.faults);
        let way = &mut conn.ways[side];
        way.last = way.last.max(agenda.now().saturating_add(travel));
        way.queue.push_back((way.last, segment));
        self.arm(number, side, agenda);
    }

    fn arm(&mut self, number: u64, side: usize, agenda: &mut Agenda) {
        let Some(conn) = self.streams.conns.get_mut(&number) else {
            return;
        };
        let way = &mut conn.ways[side];
        if let (false, Some((at, _))) = (way.armed, way.queue.front()) {
            way.armed = true;
            // A segment behind one that was sent again arrives right after it.
            let at = agenda.now().max(*at);
            agenda.push_at(at, WorldEvent::Segment { number, side });
        }
    }

    /// Handles the arrival of the first segment in one direction. Returns the event for the process
    /// there. [`Self::next_segment`] must follow when the process has it.
    pub(crate) fn segment(
        &mut self,
        number: u64,
        side: usize,
        hosts: &Hosts<'_>,
        agenda: &mut Agenda,
    ) -> Option<Arrival> {
        let now = agenda.now();
        let conn = self.streams.conns.get(&number)?;
        let link @ (_, to) = (conn.ends[side].host, conn.ends[1 - side].host);
        let opens = matches!(conn.ways[side].queue.front(), Some((_, Segment::Syn)));
        let is_unmapped = opens && self.is_unmapped(link, addr(to), now);
        let way = &mut self.streams.conns.get_mut(&number)?.ways[side];
        way.armed = false;
        let (at, _) = way.queue.front_mut()?;
        if *at > now {
            return None;
        }
        self.faults.unmapped += u64::from(is_unmapped);
        if is_unmapped
            || hosts[to].is_off()
            || self.links.stops_segment(link, opens, &mut self.faults)
        {
            if way.tries == TRIES {
                self.break_off(number, StreamError::TimedOut, agenda);
                return None;
            }
            *at = now.saturating_add(RTO << way.tries);
            way.last = way.last.max(*at);
            way.tries += 1;
            self.faults.resent += 1;
            return None;
        }
        way.tries = 0;
        let (_, segment) = way.queue.pop_front()?;
        self.receive(number, 1 - side, segment, hosts, agenda)
    }

    /// Schedules the next segment in one direction of a stream, or forgets a stream that is over.
    pub(crate) fn next_segment(&mut self, number: u64, side: usize, agenda: &mut Agenda) {
        self.arm(number, side, agenda);
        self.streams.tidy(number);
    }

    fn receive(
        &mut self,
        number: u64,
        side: usize,
        segment: Segment,
        hosts: &Hosts<'_>,
        agenda: &mut Agenda,
    ) -> Option<Arrival> {
        let conn = self.streams.conns.get(&number)?;
        let state = conn.ends[side].state;
        let (peer, host) = (conn.ends[1 - side].host, conn.ends[side].host);
        let answer = match segment {
            Segment::Syn => {
                if hosts[host].node().is_none() || self.links.refuses(peer, host) {
                    self.streams.set_state(number, side, State::Gone);
                    Segment::Refuse
                } else {
                    Segment::SynAck
                }
            }
            Segment::SynAck if state == State::Opening => {
                self.streams.set_state(number, CLIENT, State::Open);
                self.put(number, CLIENT, Segment::Ack, agenda);
                let conn = self.streams.conns.get(&number)?;
                return Some(conn.event(CLIENT, StreamEvent::Connected));
            }
            Segment::SynAck => Segment::Rst,
            Segment::Refuse => {
                self.faults.refused += 1;
                return self.streams.lose(number, side, StreamError::Refused);
            }
            Segment::Ack => return self.accept(number, hosts, agenda),
            Segment::Data(bytes) if state == State::Open => {
                return Some((host, Inbound::Bytes(conn.ends[side].id, bytes)));
            }
            Segment::Data(_) => {
                if matches!(conn.ways[side].queue.back(), Some((_, Segment::Rst))) {
                    return None;
                }
                Segment::Rst
            }
            Segment::Fin => {
                return (state == State::Open).then(|| conn.event(side, StreamEvent::Closed));
            }
            Segment::Rst => {
                self.faults.resets += u64::from(state == State::Open);
                return self.streams.lose(number, side, StreamError::Reset);
            }
        };
        self.put(number, side, answer, agenda);
        None
    }

    fn accept(&mut self, number: u64, hosts: &Hosts<'_>, agenda: &mut Agenda) -> Option<Arrival> {
        let host = self.streams.conns.get(&number)?.ends[SERVER].host;
        if hosts[host].node().is_none() {
            self.streams.set_state(number, SERVER, State::Gone);
            self.put(number, SERVER, Segment::Rst, agenda);
            return None;
        }
        let id = self.streams.next_id(host);
        self.streams.ids.insert((host, id), (number, SERVER));
        let source = self.source(self.streams.conns.get(&number)?.ends[CLIENT].host, host);
        let conn = self.streams.conns.get_mut(&number)?;
        conn.ends[SERVER] = End {
            host,
            id,
            state: State::Open,
        };
        // The client's port differs from the agent's port, and from stream to stream.
        let port = 32_768 + u16::try_from(number % 28_000).unwrap_or_default();
        let from = SocketAddr::new(source.ip(), port);
        Some(conn.event(SERVER, StreamEvent::Accepted { from }))
    }

    /// Breaks a stream: drops all segments and schedules an error for both ends.
    fn break_off(&mut self, number: u64, error: StreamError, agenda: &mut Agenda) {
        if error == StreamError::TimedOut {
            self.faults.timeouts += 1;
        } else {
            self.faults.resets += 1;
        }
        // The error is delivered later, because this can run while the outputs of one end are being
        // performed.
        let Some(conn) = self.streams.conns.get_mut(&number) else {
            return;
        };
        for way in &mut conn.ways {
            way.queue.clear();
        }
        agenda.push(0, WorldEvent::Broken { number, error });
    }

    /// Ends a broken stream. Returns the errors for the processes at both ends.
    pub(crate) fn broken(&mut self, number: u64, error: StreamError) -> [Option<Arrival>; 2] {
        let errors = [CLIENT, SERVER].map(|side| self.streams.lose(number, side, error));
        self.streams.conns.remove(&number);
        errors
    }

    /// Closes the streams of a process that ends. Its kernel resets them, unless the whole host is
    /// down.
    pub(crate) fn close_streams(&mut self, host: HostId, power: bool, agenda: &mut Agenda) {
        let all = (host, StreamId(0))..=(host, StreamId(u64::MAX));
        let open: Vec<(u64, usize)> = self.streams.ids.range(all).map(|(_, at)| *at).collect();
        for (number, side) in open {
            self.streams.set_state(number, side, State::Gone);
            if !power {
                self.put(number, side, Segment::Rst, agenda);
            } else if let Some(conn) = self.streams.conns.get_mut(&number) {
                conn.ways[side].queue.clear();
            }
            self.streams.tidy(number);
        }
    }

    /// Applies a new cut to the streams. Segments in flight are sent again, or the streams are
    /// reset at once if `reset` is set.
    pub(super) fn cut_streams(&mut self, reset: bool, agenda: &mut Agenda) {
        let mut hit = Vec::new();
        for (&number, conn) in &mut self.streams.conns {
            let [one, other] = [conn.ends[0].host, conn.ends[1].host];
            let cut = [self.links.is_cut(one, other), self.links.is_cut(other, one)];
            for (way, cut) in conn.ways.iter_mut().zip(cut) {
                if cut {
                    let again = agenda.now() + RTO;
                    way.last = way.last.max(again);
                    way.queue
                        .iter_mut()
                        .for_each(|(at, _)| *at = again.max(*at));
                }
            }
            if cut.contains(&true) {
                hit.push(number);
            }
        }
        for number in hit.into_iter().filter(|_| reset) {
            self.break_off(number, StreamError::Reset, agenda);
        }
    }
}
