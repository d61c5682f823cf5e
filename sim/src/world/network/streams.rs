//! Streams: a small TCP over the simulated links, with the events of the runtime's sockets.
//!
//! The core must cope with everything that real connections do: refusals, resets, timeouts, and
//! bytes that arrive in arbitrary pieces. So a connection has a handshake, and each of its two ends
//! a queue of the segments that it has sent. Each end goes from `Opening` to `Open`, and from either
//! to `Finished` or `Gone`.
//!
//! A segment that meets a cut is sent again after 200 ms, 400 ms, … After about 25 s both ends
//! receive a timeout. A handshake has times of its own.
//! Corruption does not affect streams, because TCP has a checksum.
//!
//! On a route with a rate, a segment first waits for the congestion window (`window.rs`), and then in
//! the queues of the uplinks. If one of them drops it, it stays unsent until the next round.
//!
//! Invariants:
//! - Segments arrive in order. Only the oldest one of a queue has an event in the schedule.
//! - A connection is forgotten once both ends are closed and nothing is unsent or in flight.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use villein_core::{StreamAction, StreamError, StreamEvent, StreamId, Time};

use super::capture::Refusal;
use super::handshakes::Handshakes;
use super::traffic::{SEGMENT_PAYLOAD, ack_bytes, segment_bytes};
use super::trail::LossCause;
use super::window::Window;
use super::{Arrival, Network};
use crate::scenario::{Address, HostId, LinkProperty, Route, addr};
use crate::world::hosts::{Down, Hosts, Inbound};
use crate::world::schedule::{Schedule, WorldEvent};

/// The times between the retransmissions of a segment, in milliseconds. A stream times out after
/// all of them, which takes 25.4 s.
const TIMEOUTS: &[u64] = &[200, 400, 800, 1_600, 3_200, 6_400, 12_800];
/// Those of a handshake, as in Linux since 6.5. Older kernels omit the attempts after 2, 4 and 5 s.
const HANDSHAKE_TIMEOUTS: &[u64] = &[
    1_000, 1_000, 1_000, 1_000, 1_000, 2_000, 4_000, 8_000, 16_000, 32_000,
];
/// Time until a connection to a host that does not exist fails.
const NO_ROUTE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of bytes per read.
const READ_BYTES: usize = 16 << 10;

/// All streams.
#[derive(Default)]
pub(super) struct Streams {
    connections: BTreeMap<ConnectionId, Connection>,
    /// Number of connections so far.
    opened: u64,
    /// The streams that processes can use, by the ids that they know.
    usable: BTreeMap<(HostId, StreamId), Endpoint>,
    /// Number of streams that each host has accepted.
    accepted: BTreeMap<HostId, u64>,
    handshakes: Handshakes,
}

/// Identifies a connection in the whole network. A [`StreamId`] does so only within one process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId(u64);

/// Identifies one end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Endpoint {
    connection: ConnectionId,
    side: Side,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Client,
    Server,
}

struct Connection {
    client: End,
    server: End,
}

struct End {
    host: HostId,
    /// No segment passes while the host does not have this address.
    address: Address,
    /// The id that its process knows. That of a server is 0 until it has accepted the stream.
    id: StreamId,
    state: State,
    /// The segments that wait for `window`, oldest first.
    unsent: VecDeque<Segment>,
    window: Window,
    /// The time of the last event that was scheduled for `unsent`.
    next_round: Time,
    /// The segments that this end has sent and that have not arrived, oldest first.
    in_flight: VecDeque<InFlight>,
    /// The latest time at which one of its segments was due. No later one may overtake it.
    last_due: Time,
    /// Number of times that the oldest segment was sent again.
    retransmissions: usize,
    /// `true` if the schedule has an event for the oldest segment.
    is_scheduled: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The handshake is in progress.
    Opening,
    Open,
    /// The process has closed the stream in order, and wants no more events.
    Finished,
    /// The stream has failed or was aborted, or the process has ended.
    Gone,
}

struct InFlight {
    due: Time,
    segment: Segment,
}

enum Segment {
    Syn,
    SynAck,
    /// The reset that answers a `Syn`.
    Refuse,
    Ack,
    Data(Box<[u8]>),
    Fin,
    Rst,
}

impl Segment {
    /// Returns its payload's length, if the packet trace follows this kind of segment.
    fn captured_bytes(&self) -> Option<usize> {
        match self {
            Self::Syn => Some(0),
            Self::Data(bytes) => Some(bytes.len()),
            Self::SynAck | Self::Refuse | Self::Ack | Self::Fin | Self::Rst => None,
        }
    }

    /// Returns its size on the wire, and that of the acknowledgements that answer only it.
    fn sizes(&self) -> (u64, u64) {
        match self {
            Self::Data(bytes) => (segment_bytes(bytes.len()), ack_bytes(bytes.len())),
            Self::Fin => (segment_bytes(0), segment_bytes(0)),
            Self::Syn | Self::SynAck | Self::Refuse | Self::Ack | Self::Rst => {
                (segment_bytes(0), 0)
            }
        }
    }

    /// Returns the times between its retransmissions. Each repeated `Syn` gets a new answer.
    const fn timeouts(&self) -> &'static [u64] {
        match self {
            Self::Syn | Self::SynAck | Self::Refuse => HANDSHAKE_TIMEOUTS,
            Self::Ack | Self::Data(_) | Self::Fin | Self::Rst => TIMEOUTS,
        }
    }
}

impl Endpoint {
    pub(super) fn is_client(self) -> bool {
        self.side == Side::Client
    }

    /// Returns the other end of the connection.
    const fn peer(self) -> Self {
        let side = match self.side {
            Side::Client => Side::Server,
            Side::Server => Side::Client,
        };
        Self { side, ..self }
    }
}

impl End {
    const fn opening((host, address): (HostId, Address), id: StreamId) -> Self {
        Self {
            host,
            address,
            id,
            state: State::Opening,
            unsent: VecDeque::new(),
            window: Window::NEW,
            next_round: Time::ZERO,
            in_flight: VecDeque::new(),
            last_due: Time::ZERO,
            retransmissions: 0,
            is_scheduled: false,
        }
    }

    const fn is_closed(&self) -> bool {
        matches!(self.state, State::Finished | State::Gone)
    }

    /// Returns an event for its process.
    fn event(&self, event: StreamEvent<'static>) -> Arrival {
        Arrival {
            host: self.host,
            input: Inbound::stream(self.id, event),
        }
    }

    /// Lets none of its segments arrive before `time`.
    fn delay_until(&mut self, time: Time) {
        self.last_due = self.last_due.max(time);
        for segment in &mut self.in_flight {
            segment.due = segment.due.max(time);
        }
    }
}

impl Streams {
    /// Returns the id of the next stream that a host accepts. Even ids belong to the streams that a
    /// node opens itself.
    fn next_id(&mut self, host: HostId) -> StreamId {
        let accepted = self.accepted.entry(host).or_default();
        *accepted += 1;
        StreamId(*accepted * 2 - 1)
    }

    /// Returns an end, unless its connection is forgotten.
    fn end(&mut self, endpoint: Endpoint) -> Option<&mut End> {
        let connection = self.connections.get_mut(&endpoint.connection)?;
        Some(match endpoint.side {
            Side::Client => &mut connection.client,
            Side::Server => &mut connection.server,
        })
    }

    /// Returns the route of the segments that an end sends.
    fn route(&self, sender: Endpoint) -> Option<Route> {
        let Connection { client, server } = self.connections.get(&sender.connection)?;
        Some(match sender.side {
            Side::Client => Route::new(client.host, server.host),
            Side::Server => Route::new(server.host, client.host),
        })
    }

    /// Returns `true` if one of the two hosts has left the address of a connection.
    fn has_lost_address(&self, id: ConnectionId, hosts: &Hosts<'_>) -> bool {
        let is_gone = |end: &End| !hosts[end.host].has_address(end.address);
        let connection = self.connections.get(&id);
        connection.is_some_and(|it| is_gone(&it.client) || is_gone(&it.server))
    }

    /// Takes an end to `Finished` or `Gone`, so that its process can no longer use it.
    fn close(&mut self, endpoint: Endpoint, state: State) {
        let Some(end) = self.end(endpoint) else {
            return;
        };
        end.state = state;
        if state == State::Gone {
            end.unsent.clear();
            end.window = Window::NEW;
        }
        let key = (end.host, end.id);
        // A later process on the host can have a stream with the same id.
        if self.usable.get(&key) == Some(&endpoint) {
            self.usable.remove(&key);
        }
    }

    /// Closes an end after an error. Returns the error for its process if that still wants events.
    fn fail(&mut self, endpoint: Endpoint, error: StreamError) -> Option<Arrival> {
        let end = self.end(endpoint)?;
        let arrival = match (end.state, endpoint.side) {
            (State::Open, _) | (State::Opening, Side::Client) => {
                Some(end.event(StreamEvent::Failed(error)))
            }
            // The process of a server learns of a stream only after the handshake.
            (State::Opening, Side::Server) | (State::Finished | State::Gone, _) => None,
        };
        self.close(endpoint, State::Gone);
        arrival
    }

    /// Schedules the arrival of the oldest segment of an end, unless that has been done.
    fn schedule(&mut self, sender: Endpoint, schedule: &mut Schedule) {
        let Some(end) = self.end(sender) else { return };
        if !end.is_scheduled
            && let Some(oldest) = end.in_flight.front()
        {
            end.is_scheduled = true;
            // A segment behind one that was sent again arrives right after it.
            schedule.push_at(schedule.now().max(oldest.due), WorldEvent::Segment(sender));
        }
    }

    fn forget_if_over(&mut self, id: ConnectionId) {
        let is_done =
            |end: &End| end.is_closed() && end.unsent.is_empty() && end.in_flight.is_empty();
        if let Some(Connection { client, server }) = self.connections.get(&id)
            && is_done(client)
            && is_done(server)
        {
            self.connections.remove(&id);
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
        self.streams.usable.contains_key(&(host, id))
    }

    /// Returns `true` if a process can use any stream.
    pub(crate) fn has_streams(&self, host: HostId) -> bool {
        let ids = (host, StreamId(0))..=(host, StreamId(u64::MAX));
        self.streams.usable.range(ids).next().is_some()
    }

    /// Performs an action of a node on a stream.
    pub(crate) fn stream_action(
        &mut self,
        host: HostId,
        id: StreamId,
        action: StreamAction,
        hosts: &Hosts<'_>,
        schedule: &mut Schedule,
    ) {
        if let StreamAction::Connect(to) = action {
            return self.connect(host, id, to, hosts, schedule);
        }
        let Some(&endpoint) = self.streams.usable.get(&(host, id)) else {
            return;
        };
        match action {
            StreamAction::Connect(_) => {}
            StreamAction::Write(bytes) => {
                self.capture_write(endpoint, &bytes, hosts, schedule);
                self.write(endpoint, &bytes, schedule);
            }
            StreamAction::Finish => {
                self.streams.close(endpoint, State::Finished);
                self.send_segment(endpoint, Segment::Fin, schedule);
            }
            StreamAction::Abort => self.abort(endpoint, schedule),
        }
        self.streams.forget_if_over(endpoint.connection);
    }

    fn connect(
        &mut self,
        host: HostId,
        id: StreamId,
        to: SocketAddr,
        hosts: &Hosts<'_>,
        schedule: &mut Schedule,
    ) {
        self.faults.streams += 1;
        let failed = |error| Inbound::stream(id, StreamEvent::Failed(error));
        let (is_unplugged, server) = (self.lacks_route(host, to, hosts), self.server_at(to, hosts));
        if (is_unplugged || server.is_none())
            && let Some(capture) = self.capture()
        {
            capture.on_unreachable(schedule.scenario_time(), host, to, is_unplugged);
        }
        if is_unplugged {
            return schedule.arrive(
                host,
                Duration::ZERO,
                failed(StreamError::NetworkUnreachable),
            );
        }
        let Some(server) = server else {
            return schedule.arrive(host, NO_ROUTE_TIMEOUT, failed(StreamError::HostUnreachable));
        };
        let client = Endpoint {
            connection: ConnectionId(self.streams.opened),
            side: Side::Client,
        };
        self.streams.opened += 1;
        let connection = Connection {
            client: End::opening((host, hosts[host].address()), id),
            server: End::opening(server, StreamId(0)),
        };
        self.streams
            .connections
            .insert(client.connection, connection);
        self.streams.usable.insert((host, id), client);
        self.capture_write(client, &[], hosts, schedule);
        self.send_segment(client, Segment::Syn, schedule);
    }

    fn capture_write(
        &mut self,
        sender: Endpoint,
        bytes: &[u8],
        hosts: &Hosts<'_>,
        schedule: &Schedule,
    ) {
        if let Some(capture) = &mut self.capture
            && self.has_begun
            && let Some(route) = self.streams.route(sender)
        {
            capture.on_write(schedule.scenario_time(), sender, route, bytes, hosts);
        }
    }

    /// Returns the host that gets the next connection to an address. The hosts behind a load balancer
    /// take turns.
    fn server_at(&self, to: SocketAddr, hosts: &Hosts<'_>) -> Option<(HostId, Address)> {
        let nodes = &self.scenario.nodes;
        if let Some(owner) = self.scenario.owner(to) {
            return Some(owner);
        }
        let is_behind = |host: &HostId| nodes[host.index()].balancer == Some(to);
        let behind = Vec::from_iter(self.scenario.hosts().filter(is_behind));
        let turn = self.streams.opened.checked_rem(behind.len() as u64)?;
        let host = behind[turn as usize];
        Some((host, hosts[host].address()))
    }

    /// Splits written bytes at random places, so that the reader meets every possible boundary. A queue
    /// gets segments of their real size instead.
    fn write(&mut self, sender: Endpoint, bytes: &[u8], schedule: &mut Schedule) {
        let route = self.streams.route(sender);
        let has_rate = route.is_some_and(|route| self.uplinks.limits(route));
        let mut rest = bytes;
        while !rest.is_empty() {
            let length = if has_rate {
                rest.len().min(SEGMENT_PAYLOAD)
            } else {
                self.links.segment_length(rest.len().min(READ_BYTES))
            };
            self.send_segment(sender, Segment::Data(rest[..length].into()), schedule);
            rest = &rest[length..];
        }
    }

    /// Closes an end, and resets the other one.
    fn abort(&mut self, endpoint: Endpoint, schedule: &mut Schedule) {
        self.streams.close(endpoint, State::Gone);
        self.send_segment(endpoint, Segment::Rst, schedule);
    }

    fn send_segment(&mut self, sender: Endpoint, segment: Segment, schedule: &mut Schedule) {
        let Some(route) = self.streams.route(sender) else {
            return;
        };
        if matches!(segment, Segment::Data(_)) && self.links.resets(route) {
            return self.break_off(sender.connection, StreamError::Reset, schedule);
        }
        let Some(end) = self.streams.end(sender) else {
            return;
        };
        if self.uplinks.limits(route) || !end.unsent.is_empty() {
            end.unsent.push_back(segment);
            self.send_round(sender, route, schedule);
        } else {
            let wait = match segment {
                Segment::SynAck => self.streams.handshakes.wait(route.from, schedule.now()),
                _ => Duration::ZERO,
            };
            self.transmit(sender, route, segment, wait, schedule);
        }
    }

    /// Continues with the unsent segments of an end, and reports the progress to its process.
    pub(crate) fn on_next_round(&mut self, sender: Endpoint, schedule: &mut Schedule) {
        let Some(route) = self.streams.route(sender) else {
            return;
        };
        let bytes = self.send_round(sender, route, schedule);
        if let Some(end) = self.streams.end(sender)
            && end.state == State::Open
            && bytes > 0
        {
            let progress = Inbound::stream(end.id, StreamEvent::Sent(bytes));
            schedule.arrive(end.host, Duration::ZERO, progress);
        }
    }

    /// Sends the unsent segments of an end, as far as its window and the queues allow. Returns the bytes
    /// of data in them.
    fn send_round(&mut self, sender: Endpoint, route: Route, schedule: &mut Schedule) -> usize {
        let now = schedule.now();
        let mut bytes = 0;
        while let Some(end) = self.streams.end(sender)
            && !end.unsent.is_empty()
        {
            if let Some(at) = end.window.closed_until(now) {
                if std::mem::replace(&mut end.next_round, at) != at {
                    schedule.push_at(at, WorldEvent::NextRound(sender));
                }
                break;
            }
            let (size, ack_size) = end.unsent[0].sizes();
            let Ok(wait) = self.uplinks.enqueue(route, size, now) else {
                self.faults.queue_drops += 1;
                self.traffic.on_sent(route.from, size);
                let timeouts = end.unsent[0].timeouts();
                if end.window.on_drop(now, timeouts).is_err() {
                    self.break_off(sender.connection, StreamError::TimedOut, schedule);
                    break;
                }
                continue;
            };
            // A dropped acknowledgement does no harm, because the next one replaces it.
            let ack_wait = self.uplinks.enqueue(route.reversed(), ack_size, now);
            self.faults.queue_drops += u64::from(ack_wait.is_err());
            let [wait, ack_wait] = [wait, ack_wait.unwrap_or_default()]
                .map(|wait| wait.map_or(Duration::ZERO, |it| it.time));
            let delays = [route, route.reversed()].map(|it| self.links.link(it).delay.mean());
            end.window
                .on_sent(now, wait + ack_wait + delays[0] + delays[1]);
            if let Some(segment) = end.unsent.pop_front() {
                if let Segment::Data(data) = &segment {
                    bytes += data.len();
                }
                self.transmit(sender, route, segment, wait, schedule);
            }
        }
        bytes
    }

    /// Puts a segment on its link, after a `wait` in the queues.
    fn transmit(
        &mut self,
        sender: Endpoint,
        route: Route,
        segment: Segment,
        wait: Duration,
        schedule: &mut Schedule,
    ) {
        self.count_sent(route, segment.sizes().0);
        let timeouts = segment.timeouts();
        let travel_time = self
            .links
            .segment_travel_time(route, timeouts, &mut self.faults);
        let Some(end) = self.streams.end(sender) else {
            return;
        };
        let due = end.last_due.max(schedule.now() + wait + travel_time);
        end.last_due = due;
        end.in_flight.push_back(InFlight { due, segment });
        self.streams.schedule(sender, schedule);
    }

    /// Lets the oldest segment of an end arrive, if it can. Returns the event for the process at the
    /// other end. [`Self::after_segment`] must follow when the process has it.
    pub(crate) fn on_segment(
        &mut self,
        sender: Endpoint,
        hosts: &Hosts<'_>,
        schedule: &mut Schedule,
    ) -> Option<Arrival> {
        let now = schedule.now();
        let route = self.streams.route(sender)?;
        let end = self.streams.end(sender)?;
        end.is_scheduled = false;
        let oldest = end.in_flight.front()?;
        // A cut has delayed the segment since its event was scheduled.
        if oldest.due > now {
            return None;
        }
        let opens = matches!(oldest.segment, Segment::Syn);
        let is_abandoned = opens && end.retransmissions > 0 && end.is_closed();
        if is_abandoned {
            self.break_off(sender.connection, StreamError::TimedOut, schedule);
            return None;
        }
        let moved = self.streams.has_lost_address(sender.connection, hosts);
        let moved = moved.then_some(LossCause::Moved);
        if let Some(cause) = self.stops_segment(route, opens, hosts, now).or(moved) {
            if let Some(capture) = self.capture() {
                capture.on_stopped(schedule.scenario_time(), sender, route, cause);
            }
            self.retransmit(sender, schedule);
            return None;
        }
        let end = self.streams.end(sender)?;
        end.retransmissions = 0;
        let segment = end.in_flight.pop_front()?.segment;
        let (size, ack_size) = segment.sizes();
        self.count_received(route, size);
        self.count_sent(route.reversed(), ack_size);
        self.count_received(route.reversed(), ack_size);
        self.receive(sender.peer(), route, segment, hosts, schedule)
    }

    /// Schedules the next segment of an end, or forgets a connection that is over.
    pub(crate) fn after_segment(&mut self, sender: Endpoint, schedule: &mut Schedule) {
        self.streams.schedule(sender, schedule);
        self.streams.forget_if_over(sender.connection);
    }

    /// Returns why a segment does not reach its host, if so, and counts the fault.
    fn stops_segment(
        &mut self,
        route: Route,
        opens: bool,
        hosts: &Hosts<'_>,
        now: Time,
    ) -> Option<LossCause> {
        if opens && self.is_unmapped(route, addr(route.to), now) {
            self.faults.unmapped += 1;
            return Some(LossCause::Unmapped);
        }
        if hosts[route.to].is_off() {
            return Some(LossCause::NoProcess);
        }
        self.links.stops_segment(route, opens, &mut self.faults)
    }

    /// Sends the oldest segment of an end again later, or gives the connection up.
    fn retransmit(&mut self, sender: Endpoint, schedule: &mut Schedule) {
        let Some(end) = self.streams.end(sender) else {
            return;
        };
        let timeouts = end.in_flight[0].segment.timeouts();
        let Some(&timeout) = timeouts.get(end.retransmissions) else {
            return self.break_off(sender.connection, StreamError::TimedOut, schedule);
        };
        let mut wait = Duration::from_millis(timeout);
        if timeouts == HANDSHAKE_TIMEOUTS {
            wait += self.links.timer_slack(wait);
        }
        let due = schedule.now() + wait;
        end.in_flight[0].due = due;
        end.last_due = end.last_due.max(due);
        end.retransmissions += 1;
        self.faults.resent += 1;
    }

    /// Handles a segment that has come over `route`, as the kernel of its receiver would.
    fn receive(
        &mut self,
        receiver: Endpoint,
        route: Route,
        segment: Segment,
        hosts: &Hosts<'_>,
        schedule: &mut Schedule,
    ) -> Option<Arrival> {
        let end = self.streams.end(receiver)?;
        let is_open = end.state == State::Open;
        let refusal = match &segment {
            Segment::Syn if hosts[route.to].node().is_none() => {
                Some(Refusal::Connection(LossCause::NoProcess))
            }
            Segment::Syn if self.links.refuses(route) => Some(Refusal::Connection(
                LossCause::Dropped(LinkProperty::Refuse),
            )),
            Segment::Data(_) if !is_open => Some(Refusal::Closed),
            _ => None,
        };
        if let Some(capture) = &mut self.capture
            && let Some(bytes) = segment.captured_bytes()
        {
            capture.on_segment(
                schedule.scenario_time(),
                receiver.peer(),
                route,
                bytes,
                refusal,
                hosts,
            );
        }
        match segment {
            Segment::Syn => {
                if refusal.is_some() {
                    self.streams.close(receiver, State::Gone);
                    self.send_segment(receiver, Segment::Refuse, schedule);
                } else {
                    self.send_segment(receiver, Segment::SynAck, schedule);
                }
                None
            }
            Segment::SynAck if end.state == State::Opening => {
                end.state = State::Open;
                let connected = end.event(StreamEvent::Connected);
                self.send_segment(receiver, Segment::Ack, schedule);
                Some(connected)
            }
            // The client has given up meanwhile.
            Segment::SynAck => {
                self.send_segment(receiver, Segment::Rst, schedule);
                None
            }
            Segment::Refuse => {
                self.faults.refused += 1;
                self.streams.fail(receiver, StreamError::Refused)
            }
            Segment::Ack => self.accept(receiver, route, hosts, schedule),
            Segment::Data(bytes) if is_open => Some(Arrival {
                host: end.host,
                input: Inbound::Bytes(end.id, bytes),
            }),
            // Nobody reads the data. One reset in flight answers all of it.
            Segment::Data(_) => {
                let last_sent = end.in_flight.back().map(|last| &last.segment);
                if !matches!(end.unsent.back().or(last_sent), Some(Segment::Rst)) {
                    self.send_segment(receiver, Segment::Rst, schedule);
                }
                None
            }
            Segment::Fin if is_open => Some(end.event(StreamEvent::Closed)),
            Segment::Fin => None,
            Segment::Rst => {
                self.faults.resets += u64::from(is_open);
                self.streams.fail(receiver, StreamError::Reset)
            }
        }
    }

    /// Ends the handshake, and hands the stream to the process of the server.
    fn accept(
        &mut self,
        server: Endpoint,
        route: Route,
        hosts: &Hosts<'_>,
        schedule: &mut Schedule,
    ) -> Option<Arrival> {
        if hosts[route.to].node().is_none() {
            self.abort(server, schedule);
            return None;
        }
        // The client's port differs from the agent's port, and from stream to stream.
        let port = 32_768 + u16::try_from(server.connection.0 % 28_000).unwrap_or_default();
        let address = self.streams.end(server.peer())?.address;
        let from = SocketAddr::new(self.source(route, address).ip(), port);
        let id = self.streams.next_id(route.to);
        self.streams.usable.insert((route.to, id), server);
        let end = self.streams.end(server)?;
        end.id = id;
        end.state = State::Open;
        Some(end.event(StreamEvent::Accepted { from }))
    }

    /// Breaks a stream: drops all segments and schedules an error for both ends.
    fn break_off(&mut self, connection: ConnectionId, error: StreamError, schedule: &mut Schedule) {
        if error == StreamError::TimedOut {
            self.faults.timeouts += 1;
        } else {
            self.faults.resets += 1;
        }
        let Some(Connection { client, server }) = self.streams.connections.get_mut(&connection)
        else {
            return;
        };
        for end in [client, server] {
            end.unsent.clear();
            end.in_flight.clear();
        }
        // The error is delivered later, because this can run while the outputs of one end are being
        // performed.
        schedule.push(
            Duration::ZERO,
            WorldEvent::StreamBroken { connection, error },
        );
    }

    /// Ends a broken stream. Returns the errors for the processes at both ends.
    pub(crate) fn on_broken(
        &mut self,
        connection: ConnectionId,
        error: StreamError,
    ) -> Vec<Arrival> {
        let mut errors = Vec::new();
        for side in [Side::Client, Side::Server] {
            errors.extend(self.streams.fail(Endpoint { connection, side }, error));
            if let Some(capture) = self.capture() {
                capture.on_broken(Endpoint { connection, side });
            }
        }
        self.streams.connections.remove(&connection);
        errors
    }

    /// Closes the streams of a process that ends. Its kernel resets them, unless the whole host is
    /// down.
    pub(crate) fn close_streams(&mut self, host: HostId, down: Down, schedule: &mut Schedule) {
        let of_host = self
            .streams
            .usable
            .range((host, StreamId(0))..=(host, StreamId(u64::MAX)));
        for endpoint in Vec::from_iter(of_host.map(|(_, endpoint)| *endpoint)) {
            match down {
                Down::Process => self.abort(endpoint, schedule),
                Down::Power => {
                    self.streams.close(endpoint, State::Gone);
                    if let Some(end) = self.streams.end(endpoint) {
                        end.in_flight.clear();
                    }
                    if let Some(capture) = self.capture() {
                        capture.on_broken(endpoint);
                    }
                }
            }
            self.streams.forget_if_over(endpoint.connection);
        }
    }

    /// Applies a new cut to the streams. Segments in flight are sent again, or the streams are
    /// reset at once if `reset` is set.
    pub(super) fn cut_streams(&mut self, reset: bool, schedule: &mut Schedule) {
        let again = schedule.now() + Duration::from_millis(TIMEOUTS[0]);
        let mut to_reset = Vec::new();
        for (&id, Connection { client, server }) in &mut self.streams.connections {
            let route = Route::new(client.host, server.host);
            let is_cut_there = self.links.is_cut(route);
            let is_cut_back = self.links.is_cut(route.reversed());
            if is_cut_there {
                client.delay_until(again);
            }
            if is_cut_back {
                server.delay_until(again);
            }
            if reset && (is_cut_there || is_cut_back) {
                to_reset.push(id);
            }
        }
        for id in to_reset {
            self.break_off(id, StreamError::Reset, schedule);
        }
    }
}
