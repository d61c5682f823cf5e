//! The network between the hosts. This file sends datagrams and answers name lookups.
//!
//! A datagram first finds its receiver, perhaps behind a gateway (`nat.rs`). Its link then draws its
//! fate (`links.rs`), it waits in the queues on its way (`uplinks.rs`), and its arrival is scheduled.
//! `streams.rs` builds TCP on the same links, with `window.rs` for congestion, and `attacker.rs` adds
//! packets of its own. Four files only remember: `past.rs` since when a link has been good, `trail.rs`
//! which pings were lost, `traffic.rs` the bytes, and `capture.rs` the packet trace.
//!
//! The network is perfect until [`Network::begin`], so that a cluster can always form.

mod attacker;
mod capture;
mod handshakes;
mod links;
mod nat;
mod past;
mod streams;
mod traffic;
mod trail;
mod uplinks;
mod window;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use villein_core::{Activity, Host, Name, ResolveError, Time};

use self::attacker::Attacker;
use self::capture::Capture;
use self::links::Fate;
use self::streams::Streams;
use self::traffic::{Traffic, datagram_bytes};
use self::trail::{LossCause, Trail};
use self::uplinks::Uplinks;
use crate::faults::Faults;
use crate::results::cause::FailureCause;
use crate::results::packet::Packets;
use crate::scenario::{Address, Answer, Direction, HostId, Link, LinkProperty, Route, Scenario};
use crate::world::hosts::{Hosts, Inbound};
use crate::world::schedule::{Schedule, WorldEvent};

pub(crate) use self::capture::Reader;
pub(crate) use self::links::Links;
pub(crate) use self::streams::{ConnectionId, Endpoint};

/// Bytes of the checksum that can precede a full packet (gossip-wire.md 1.6).
pub(crate) const CHECKSUM: usize = 5;

/// An input for the process on a host.
pub(crate) struct Arrival {
    pub(crate) host: HostId,
    pub(crate) input: Inbound,
}

/// The network of a scenario.
pub(crate) struct Network<'a> {
    scenario: &'a Scenario,
    pub(crate) links: Links,
    pub(crate) uplinks: Uplinks,
    pub(crate) traffic: Traffic,
    streams: Streams,
    /// Responses of the name server.
    names: BTreeMap<String, Answer>,
    /// Set if a step sends forged packets.
    attacker: Option<Attacker>,
    /// Set if the run explains why members are reported as failed.
    trail: Option<Trail>,
    /// Set if the run shows its packets.
    capture: Option<Capture<'a>>,
    /// `false` while the cluster forms before the scenario's own time.
    has_begun: bool,
    faults: Faults,
}

impl<'a> Network<'a> {
    /// Creates a perfect network.
    pub(crate) fn new(scenario: &'a Scenario, seed: u64) -> Self {
        Self {
            scenario,
            links: Links::new(seed, scenario.nodes.len(), Link::PERFECT),
            uplinks: Uplinks::new(scenario),
            traffic: Traffic::default(),
            streams: Streams::default(),
            names: BTreeMap::new(),
            attacker: Attacker::new(scenario, seed),
            trail: None,
            capture: None,
            has_begun: false,
            faults: Faults::default(),
        }
    }

    /// Gives the links the properties that the scenario asks for, and counts faults from now on.
    pub(crate) fn begin(&mut self) {
        self.faults = Faults::default();
        self.has_begun = true;
        if self.scenario.tracks_flows() {
            self.links.track_flows();
        }
        self.links.begin(self.scenario.link, &self.scenario.rules);
        for rule in &self.scenario.uplinks {
            self.uplinks.apply(rule);
        }
        self.traffic = Traffic::new(self.scenario);
    }

    /// Remembers lost pings and acks from now on, for [`Self::explain`].
    pub(crate) fn keep_trail(&mut self) {
        self.trail = Some(Trail::new());
    }

    /// Captures the packets of the scenario's own time, for [`Self::take_packets`].
    pub(crate) fn keep_packets(&mut self) {
        self.capture = Some(Capture::new(self.scenario));
    }

    pub(crate) fn take_packets(&mut self) -> Packets {
        self.capture.take().map(|it| it.packets).unwrap_or_default()
    }

    fn capture(&mut self) -> Option<&mut Capture<'a>> {
        self.capture.as_mut().filter(|_| self.has_begun)
    }

    /// Returns the packet and the fault behind a node's suspicion or report of a member. Returns
    /// `None` if no ping to the member and no ack of it was lost lately.
    pub(crate) fn explain(
        &self,
        now: Time,
        hosts: &Hosts<'_>,
        host: HostId,
        member: &Name,
    ) -> Option<FailureCause> {
        self.trail
            .as_ref()?
            .explain(self.scenario, now, hosts, host, member)
    }

    /// Shows a datagram to the trail and the capture.
    fn note_datagram(
        &mut self,
        route: Route,
        activity: Activity,
        bytes: &[u8],
        fate: &Fate,
        hosts: &Hosts<'_>,
        schedule: &Schedule,
    ) {
        // Gossip has no ping or ack, and takes long to decode.
        if let Some(trail) = &mut self.trail
            && activity != Activity::Gossip
        {
            trail.note(schedule.scenario_time(), route, bytes, fate, hosts);
        }
        if let Some(capture) = self.capture() {
            capture.on_datagram(schedule.scenario_time(), route, bytes, fate, hosts);
        }
    }

    /// Returns the counted faults of the network.
    pub(crate) const fn faults(&self) -> &Faults {
        &self.faults
    }

    /// Returns `true` if a stateful filter drops a datagram from a new port, and counts that fault.
    /// Such a datagram is never a reply, so no earlier flow lets it pass.
    pub(crate) fn drops_new_flow(
        &mut self,
        from: HostId,
        to: SocketAddr,
        bytes: &[u8],
        hosts: &Hosts<'_>,
        schedule: &Schedule,
    ) -> bool {
        let Some(to) = self.receiver(to) else {
            return false;
        };
        let is_dropped = self.links.link(Route { from, to }).block.stops_datagrams();
        self.faults.udp_blocked += u64::from(is_dropped);
        if is_dropped && let Some(capture) = self.capture() {
            let fate = Fate::lost(LossCause::Dropped(LinkProperty::Block));
            capture.on_datagram(
                schedule.scenario_time(),
                Route { from, to },
                bytes,
                &fate,
                hosts,
            );
        }
        is_dropped
    }

    /// Sends a datagram.
    pub(crate) fn send(
        &mut self,
        from: HostId,
        to: SocketAddr,
        activity: Activity,
        mut bytes: Box<[u8]>,
        hosts: &Hosts<'_>,
        schedule: &mut Schedule,
    ) {
        let size = datagram_bytes(bytes.len());
        self.traffic.on_sent(from, size);
        let Some(receiver) = self.receiver(to) else {
            self.faults.undeliverable += 1;
            if let Some(capture) = self.capture() {
                capture.on_stray_datagram(schedule.scenario_time(), from, to, &bytes, hosts);
            }
            return self.answer_as_attacker(from, to, &bytes, hosts, schedule);
        };
        if let Some(attacker) = &mut self.attacker {
            attacker.capture(&bytes);
        }
        let route = Route::new(from, receiver);
        let now = schedule.now();
        self.links.note_flow(route, now);
        let fate = if self.is_unmapped(route, to, now) {
            self.faults.unmapped += 1;
            Fate::lost(LossCause::Unmapped)
        } else if self.is_vacated(to, hosts) && !self.links.is_cut(route) {
            self.faults.undeliverable += 1;
            Fate::lost(LossCause::Moved)
        } else {
            let fate = self.links.packet(route, bytes.len(), now, &mut self.faults);
            self.enqueue(fate, route, size, now)
        };
        // A datagram that its link loses has skipped the queues, and so has not used the rate either.
        let has_left = match fate.original {
            Err(LossCause::FullQueue(at)) => at.direction == Direction::Down,
            Err(_) => false,
            Ok(_) => true,
        };
        if has_left {
            self.uplinks.count(route, Direction::Up, size);
        }
        self.note_datagram(route, activity, &bytes, &fate, hosts, schedule);
        let source = hosts[from].address();
        let packet = |bytes| WorldEvent::Packet {
            route,
            source,
            bytes,
        };
        if let Some(travel_time) = fate.duplicate {
            self.count_received(route, size);
            schedule.push(travel_time, packet(bytes.clone()));
        }
        if let Ok(flight) = fate.original {
            self.count_received(route, size);
            self.links.damage(flight, &mut bytes, &mut self.faults);
            schedule.push(flight.travel_time, packet(bytes));
        }
    }

    /// Counts a packet that reaches the end of its route.
    fn count_received(&mut self, route: Route, bytes: u64) {
        self.traffic.on_received(route.to, bytes);
        self.uplinks.count(route, Direction::Down, bytes);
    }

    /// Counts a segment that its sender's queue, if there is one, has let pass.
    fn count_sent(&mut self, route: Route, bytes: u64) {
        self.traffic.on_sent(route.from, bytes);
        self.uplinks.count(route, Direction::Up, bytes);
    }

    /// Returns the fate of a datagram after the queues on its route.
    fn enqueue(&mut self, fate: Fate, route: Route, size: u64, now: Time) -> Fate {
        if !self.uplinks.limits(route) || fate.original.is_err() {
            return fate;
        }
        match self.uplinks.enqueue(route, size, now) {
            Ok(None) => fate,
            Ok(Some(wait)) => fate.after(wait),
            Err(bottleneck) => {
                self.faults.queue_drops += 1;
                Fate::lost(LossCause::FullQueue(bottleneck))
            }
        }
    }

    /// Returns `true` if an address belongs to a host that is not there now.
    fn is_vacated(&self, addr: SocketAddr, hosts: &Hosts<'_>) -> bool {
        let owner = self.scenario.owner(addr);
        owner.is_some_and(|(host, address)| !hosts[host].has_address(address))
    }

    /// Returns `true` if a host cannot send to an address, because its network interface is down.
    pub(crate) fn lacks_route(&self, from: HostId, to: SocketAddr, hosts: &Hosts<'_>) -> bool {
        self.links.is_unplugged(from) && hosts.at(to) != Some(from)
    }

    /// Counts a datagram that a host cannot send, because its network interface is down.
    pub(crate) fn note_unsent(
        &mut self,
        from: HostId,
        to: SocketAddr,
        activity: Activity,
        bytes: &[u8],
        hosts: &Hosts<'_>,
        schedule: &Schedule,
    ) {
        self.faults.unsent += 1;
        if let Some(to) = self.scenario.host_with(to) {
            let fate = Fate::lost(LossCause::Unplugged);
            self.note_datagram(Route { from, to }, activity, bytes, &fate, hosts, schedule);
        }
    }

    /// Returns a datagram as an input for its receiver, if a process runs there.
    pub(crate) fn deliver(
        &mut self,
        route: Route,
        source: Address,
        bytes: Box<[u8]>,
        hosts: &Hosts<'_>,
        schedule: &Schedule,
    ) -> Option<Inbound> {
        if let Some(capture) = self.capture() {
            capture.on_delivery(schedule.scenario_time(), route, &bytes, hosts);
        }
        if hosts[route.to].node().is_none() {
            self.faults.undeliverable += 1;
            return None;
        }
        Some(Inbound::Datagram(self.source(route, source), bytes))
    }

    /// Cuts links in one direction. Streams across the cut are reset if `reset` is set, and time
    /// out otherwise.
    pub(crate) fn cut(
        &mut self,
        routes: impl Iterator<Item = Route>,
        reset: bool,
        schedule: &mut Schedule,
    ) {
        self.links.cut(routes);
        self.apply_cut(reset, schedule);
    }

    /// Takes network interfaces down.
    pub(crate) fn unplug(&mut self, hosts: &[HostId], schedule: &mut Schedule) {
        self.links.set_unplugged(hosts, true);
        self.apply_cut(false, schedule);
    }

    /// Drops packets in flight on links that have just been cut.
    fn apply_cut(&mut self, reset: bool, schedule: &mut Schedule) {
        self.faults.cut += schedule.drop_packets(|route| self.links.is_cut(route));
        if let Some(capture) = &mut self.capture {
            capture.on_cut(schedule.scenario_time(), &self.links);
        }
        self.cut_streams(reset, schedule);
    }

    /// Changes responses of the name server.
    pub(crate) fn set_names(&mut self, answers: &[(String, Answer)]) {
        self.names.extend(answers.iter().cloned());
    }

    /// Returns the length of the longest list of addresses that the name server returns.
    pub(crate) fn addresses_max(&self) -> usize {
        let lists = self.names.values().flat_map(|answer| &answer.result);
        lists.map(Vec::len).max().unwrap_or(0)
    }

    /// Returns how much longer than usual the lookup of a name takes.
    pub(crate) fn lookup_delay(&self, name: &str) -> Duration {
        self.names
            .get(name)
            .map_or(Duration::ZERO, |answer| answer.after)
    }

    /// Looks a name up.
    pub(crate) fn look_up(
        &mut self,
        Host { name, port }: &Host,
        hosts: &Hosts<'_>,
    ) -> Result<Box<[SocketAddr]>, ResolveError> {
        let result = self.names.get(name).map(|answer| &answer.result);
        let answer: Result<Box<[SocketAddr]>, ResolveError> = match result {
            Some(Ok(ips)) => Ok(ips.iter().map(|ip| SocketAddr::new(*ip, *port)).collect()),
            Some(Err(text)) => Err(ResolveError(text.clone())),
            None => Err(ResolveError(format!("lookup {name}: no such host"))),
        };
        let runs = |addr: &SocketAddr| {
            hosts
                .at(*addr)
                .is_some_and(|host| hosts[host].node().is_some())
        };
        match &answer {
            Ok(addrs) if !addrs.is_empty() => {
                self.faults.misresolved += u64::from(!addrs.iter().all(runs))
            }
            Ok(_) | Err(_) => self.faults.unresolved += 1,
        }
        answer
    }
}
