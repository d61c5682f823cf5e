//! Captures datagrams and streams for `--packets`.
//!
//! The fate of a packet is not known when it is sent: a cut can still catch it, its receiver can
//! crash, and a stream sends it again. So a captured packet stays *pending* until the network reports
//! its end. The capture only looks, and draws no random numbers.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use villein_core::diagnosis::Encoding;
use villein_core::error::WireError;
use villein_core::internal::keyring::Keyring;
use villein_core::internal::wire::{
    Budget, Envelope, Incoming, Pieces, open_stream, stream_encoding,
};
use villein_core::{Activity, Time};

use super::links::{Fate, Links};
use super::streams::Endpoint;
use super::trail::LossCause;
use crate::results::packet::{self, Packet, PacketFate, Packets, Transport};
use crate::scenario::{HostId, Route, Scenario, mapped_host};
use crate::world::hosts::{Agent, Host, Hosts};

/// Maximum number of packets in a trace. Each takes about 300 bytes.
const PACKETS_MAX: usize = 500_000;

/// The packets so far. Times are those of the scenario.
pub(super) struct Capture<'a> {
    scenario: &'a Scenario,
    pub(super) packets: Packets,
    /// The pending datagrams by their route and the time of their arrival. `None` stands for one that
    /// is not in the trace, which must not be mistaken for one that is.
    datagrams: BTreeMap<(Route, Time), VecDeque<Option<usize>>>,
    /// The pending writes of each end of a stream, oldest first.
    writes: BTreeMap<Endpoint, VecDeque<Write>>,
}

/// A message on a stream, or without bytes, the segment that opens one.
struct Write {
    index: Option<usize>,
    bytes: Box<[u8]>,
    has_label: bool,
    arrived: usize,
}

/// The sender or the receiver of a packet.
#[derive(Clone, Copy)]
enum Party {
    Host(HostId),
    Address(SocketAddr),
    Attacker,
}

impl<'a> Capture<'a> {
    pub(super) fn new(scenario: &'a Scenario) -> Self {
        Self {
            scenario,
            packets: Packets::default(),
            datagrams: BTreeMap::new(),
            writes: BTreeMap::new(),
        }
    }

    /// Adds a packet if it is selected, and returns its index.
    fn add(
        &mut self,
        at: Time,
        parties: [Party; 2],
        transport: Transport,
        bytes: usize,
        messages: impl FnOnce() -> Vec<String>,
    ) -> Option<usize> {
        let is_party = |host| {
            parties
                .iter()
                .any(|it| matches!(it, Party::Host(it) if *it == host))
        };
        let selection = &self.scenario.selection;
        if !selection.has(at) || !selection.has_any(is_party) {
            return None;
        }
        if self.packets.kept.len() == PACKETS_MAX {
            self.packets.left_out += 1;
            return None;
        }
        let [from, to] = parties.map(|party| match party {
            Party::Host(host) => self.scenario.name(host).to_owned(),
            Party::Address(addr) => addr.to_string(),
            Party::Attacker => "(attacker)".to_owned(),
        });
        let (messages, fate) = (messages(), PacketFate::InFlight);
        self.packets.kept.push(Packet {
            at,
            from,
            to,
            transport,
            messages,
            bytes,
            fate,
        });
        Some(self.packets.kept.len() - 1)
    }

    fn settle(&mut self, index: Option<usize>, fate: impl FnOnce(&Scenario) -> PacketFate) {
        if let Some(index) = index {
            self.packets.kept[index].fate = fate(self.scenario);
        }
    }

    fn lose(&mut self, index: Option<usize>, now: Time, route: Route, cause: LossCause) {
        self.settle(index, |it| PacketFate::Lost(cause.text(it, now, route)));
    }

    /// Records a datagram whose fate the link has drawn. A duplicate gets a line of its own.
    pub(super) fn on_datagram(
        &mut self,
        now: Time,
        route: Route,
        bytes: &[u8],
        fate: &Fate,
        hosts: &Hosts<'_>,
    ) {
        let original = fate.original.map(|flight| flight.travel_time);
        // The network schedules the duplicate first.
        for travel_time in fate.duplicate.map(Ok).into_iter().chain([original]) {
            let messages = || readable(datagram(Reader::Sender(&hosts[route.from]), bytes));
            let index = self.add(now, parties(route), Transport::Udp, bytes.len(), messages);
            match travel_time {
                Ok(after) => self
                    .datagrams
                    .entry((route, now + after))
                    .or_default()
                    .push_back(index),
                Err(cause) => self.lose(index, now, route, cause),
            }
        }
    }

    /// Records a datagram to an address that no host has.
    pub(super) fn on_stray_datagram(
        &mut self,
        now: Time,
        from: HostId,
        to: SocketAddr,
        bytes: &[u8],
        hosts: &Hosts<'_>,
    ) {
        let parties = [Party::Host(from), Party::Address(to)];
        let messages = || readable(datagram(Reader::Sender(&hosts[from]), bytes));
        let index = self.add(now, parties, Transport::Udp, bytes.len(), messages);
        self.settle(index, no_host);
    }

    /// Records a datagram of the attacker, which no link can drop.
    pub(super) fn on_forged(
        &mut self,
        now: Time,
        to: HostId,
        after: Duration,
        bytes: &[u8],
        hosts: &Hosts<'_>,
    ) {
        let read = || datagram(Reader::Receiver(hosts[to].node()), bytes);
        let parties = [Party::Attacker, Party::Host(to)];
        let index = self.add(now, parties, Transport::Udp, bytes.len(), || {
            readable(read())
        });
        self.settle(index, |it| {
            arrival(
                it,
                now + after,
                Route::new(to, to),
                Activity::Receiver,
                read().err(),
                hosts,
            )
        });
    }

    /// Records that a datagram has reached its host, perhaps with damaged `bytes`.
    pub(super) fn on_delivery(&mut self, now: Time, route: Route, bytes: &[u8], hosts: &Hosts<'_>) {
        let Some(mut pending) = self.datagrams.remove(&(route, now)) else {
            return;
        };
        let error = || datagram(Reader::Receiver(hosts[route.to].node()), bytes).err();
        self.settle(pending.pop_front().flatten(), |it| {
            if !hosts[route.to].has_room_for(bytes.len()) {
                return PacketFate::Lost("the receiver's socket buffer is full".to_owned());
            }
            arrival(it, now, route, Activity::Receiver, error(), hosts)
        });
        if !pending.is_empty() {
            self.datagrams.insert((route, now), pending);
        }
    }

    /// Records the loss of the datagrams that a new cut has caught in flight.
    pub(super) fn on_cut(&mut self, now: Time, links: &Links) {
        let caught = self
            .datagrams
            .extract_if(.., |&(route, _), _| links.is_cut(route));
        for ((route, _), pending) in Vec::from_iter(caught) {
            for index in pending {
                self.lose(index, now, route, links.barrier(route));
            }
        }
    }

    /// Records an attempt to connect that does not leave its host, or finds no other.
    pub(super) fn on_unreachable(
        &mut self,
        now: Time,
        from: HostId,
        to: SocketAddr,
        is_unplugged: bool,
    ) {
        let behind_nat = mapped_host(to, &self.scenario.nodes);
        let to = self
            .scenario
            .host_with(to)
            .map_or(Party::Address(to), Party::Host);
        let index = self.add(now, [Party::Host(from), to], Transport::Tcp, 0, || {
            readable(stream(Reader::Receiver(None), &[], false))
        });
        if is_unplugged {
            self.lose(index, now, Route::new(from, from), LossCause::Unplugged);
        } else if let Some(to) = behind_nat {
            self.lose(index, now, Route { from, to }, LossCause::Unmapped);
        } else {
            self.settle(index, no_host);
        }
    }

    /// Records a message on a stream, or without bytes, an attempt to connect.
    pub(super) fn on_write(
        &mut self,
        now: Time,
        sender: Endpoint,
        route: Route,
        bytes: &[u8],
        hosts: &Hosts<'_>,
    ) {
        let read = |has_label| stream(Reader::Sender(&hosts[route.from]), bytes, has_label);
        // Only the first message of a client begins with the label.
        let has_label = sender.is_client() && read(true).is_ok();
        let messages = || readable(read(has_label));
        let index = self.add(now, parties(route), Transport::Tcp, bytes.len(), messages);
        let write = Write {
            index,
            bytes: bytes.into(),
            has_label,
            arrived: 0,
        };
        self.writes.entry(sender).or_default().push_back(write);
    }

    /// Records the arrival of a segment with this many bytes. `problem` says why nobody reads it.
    pub(super) fn on_segment(
        &mut self,
        now: Time,
        sender: Endpoint,
        route: Route,
        bytes: usize,
        problem: Option<Refusal>,
        hosts: &Hosts<'_>,
    ) {
        let Some(pending) = self.writes.get_mut(&sender) else {
            return;
        };
        pending[0].arrived += bytes;
        let Some(write) = pending.pop_front_if(|it| it.arrived >= it.bytes.len()) else {
            return;
        };
        if pending.is_empty() {
            self.writes.remove(&sender);
        }
        self.settle(write.index, |scenario| {
            let problem = match problem {
                Some(Refusal::Connection(cause)) => {
                    format!("refused: {}", cause.text(scenario, now, route))
                }
                Some(Refusal::Closed) => "not read: the stream is closed".to_owned(),
                None => {
                    let error = stream(
                        Reader::Receiver(hosts[route.to].node()),
                        &write.bytes,
                        write.has_label,
                    )
                    .err();
                    return arrival(scenario, now, route, Activity::Stream, error, hosts);
                }
            };
            PacketFate::Arrived {
                at: now,
                problem: Some(problem),
            }
        });
    }

    /// Records that a fault stops the pending writes. They count as lost unless they arrive later.
    pub(super) fn on_stopped(
        &mut self,
        now: Time,
        sender: Endpoint,
        route: Route,
        cause: LossCause,
    ) {
        let pending = self.writes.get(&sender).into_iter().flatten();
        for index in Vec::from_iter(pending.map(|write| write.index)) {
            self.lose(index, now, route, cause);
        }
    }

    /// Records that the pending writes will never arrive.
    pub(super) fn on_broken(&mut self, sender: Endpoint) {
        let pending = self.writes.remove(&sender).into_iter().flatten();
        for index in pending.filter_map(|write| write.index) {
            let fate = &mut self.packets.kept[index].fate;
            if *fate == PacketFate::InFlight {
                *fate = PacketFate::Lost("the stream broke".to_owned());
            }
        }
    }
}

/// Why a host does not take a segment that has reached it.
#[derive(Clone, Copy)]
pub(super) enum Refusal {
    Connection(LossCause),
    Closed,
}

const fn parties(route: Route) -> [Party; 2] {
    [Party::Host(route.from), Party::Host(route.to)]
}

fn no_host(_: &Scenario) -> PacketFate {
    PacketFate::Lost("no host has this address".to_owned())
}

/// Returns the fate of a packet at its host, where `reader` takes it, and decoding gives this `error`.
fn arrival(
    scenario: &Scenario,
    at: Time,
    route: Route,
    reader: Activity,
    error: Option<WireError>,
    hosts: &Hosts<'_>,
) -> PacketFate {
    let receiver = &hosts[route.to];
    if receiver.node().is_none() {
        return PacketFate::Lost(LossCause::NoProcess.text(scenario, at, route));
    }
    let problem = match LossCause::unread(receiver, reader) {
        Some(cause) => Some(format!("not read yet: {}", cause.text(scenario, at, route))),
        None => error.map(|error| format!("rejected: {error}")),
    };
    PacketFate::Arrived { at, problem }
}

type Decoded = Result<Vec<String>, WireError>;

fn readable(decoded: Decoded) -> Vec<String> {
    decoded
        .ok()
        .filter(|it| !it.is_empty())
        .unwrap_or_else(|| vec!["unreadable data".to_owned()])
}

/// The side whose keys and label open a packet.
#[derive(Clone, Copy)]
pub(crate) enum Reader<'a> {
    Sender(&'a Host),
    Receiver(Option<&'a Agent>),
}

impl<'a> Reader<'a> {
    fn node(self) -> Option<&'a Agent> {
        match self {
            Self::Sender(host) => host.node(),
            Self::Receiver(node) => node,
        }
    }

    /// Calls `decode` with this side's keys and label.
    pub(crate) fn decode<T>(self, decode: impl FnOnce(Envelope<'_>) -> T) -> T {
        let keyring = &Keyring::new(match self {
            Self::Sender(host) => host.sending_keys().cloned().collect(),
            Self::Receiver(node) => node.into_iter().flat_map(Agent::keys).cloned().collect(),
        });
        let label = self.node().map_or(&[][..], |node| &node.config().label);
        decode(Envelope { keyring, label })
    }
}

/// Fails for an encoding that a node does not accept.
fn check_encoding(node: Option<&Agent>, encoding: Option<Encoding>) -> Result<(), WireError> {
    if let Some((node, encoding)) = node.zip(encoding)
        && node.config().wire.refuses(encoding)
    {
        return Err(WireError::NotSpoken(encoding));
    }
    Ok(())
}

/// Returns the messages that a node reads in a datagram.
pub(super) fn datagram(reader: Reader<'_>, bytes: &[u8]) -> Decoded {
    reader.decode(|envelope| {
        let mut incoming = Incoming::default();
        incoming.open(bytes, envelope, &mut Budget::datagram(bytes.len()))?;
        check_encoding(reader.node(), Some(incoming.encoding))?;
        Ok(packet::contents(&incoming))
    })
}

fn stream(reader: Reader<'_>, bytes: &[u8], has_label: bool) -> Decoded {
    if bytes.is_empty() {
        return Ok(vec!["connect".to_owned()]);
    }
    check_encoding(reader.node(), stream_encoding(bytes, has_label))?;
    reader.decode(|envelope| {
        let mut pieces = Pieces::default();
        pieces.push(bytes);
        let message = open_stream(&mut pieces, envelope, has_label, &mut Default::default())?;
        Ok(vec![packet::stream_message(
            &message.ok_or(WireError::Truncated)?,
        )])
    })
}
