//! The network between the hosts: links, datagrams, streams, the name server, and an attacker.

mod attacker;
mod links;
mod nat;
mod past;
mod streams;
mod trail;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use villein_core::io::{Activity, Host, ResolveError};
use villein_core::time::nanos;
use villein_core::{Name, Stimulus};

use self::attacker::Attacker;
use self::links::Fate;
use self::streams::Streams;
use self::trail::{LossCause, Trail};
use crate::faults::Faults;
use crate::record::clue::Clue;
use crate::scenario::{Answer, Block, HostId, Link, Scenario, host_at};
use crate::world::agenda::{Agenda, WorldEvent};
use crate::world::hosts::{Agent, Hosts, Inbound};

pub(crate) use self::links::Links;

/// Bytes of the checksum that can precede a full packet (gossip-wire.md 1.6).
pub(crate) const CHECKSUM: usize = 5;

/// An input for the process on a host.
pub(crate) type Arrival = (HostId, Inbound);

/// The network of a scenario.
pub(crate) struct Network<'a> {
    scenario: &'a Scenario,
    pub(crate) links: Links,
    streams: Streams,
    /// Responses of the name server.
    names: BTreeMap<String, Answer>,
    /// Set if a step sends forged packets.
    attacker: Option<Attacker>,
    /// Set if reports are explained.
    trail: Option<Trail>,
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
            streams: Streams::default(),
            names: BTreeMap::new(),
            attacker: Attacker::new(scenario, seed),
            trail: None,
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
    }

    /// Remembers lost pings and acks from now on, for [`Self::explain`].
    pub(crate) fn keep_trail(&mut self) {
        self.trail = Some(Trail::new());
    }

    /// Returns the packet and the fault behind a node's suspicion or report of a member. Returns
    /// `None` if no ping to the member and no ack of it was lost lately.
    pub(crate) fn explain(&self, now: u64, node: (HostId, &Agent), member: &Name) -> Option<Clue> {
        self.trail
            .as_ref()?
            .explain(self.scenario, now, node, member)
    }

    /// Adds a packet to the trail if its receiver will not read it in time.
    fn follow(
        &mut self,
        (from, to): (HostId, HostId),
        bytes: &[u8],
        fate: Fate,
        (hosts, agenda): (&Hosts<'_>, &Agenda),
    ) {
        let (Some(trail), Some(sender)) = (&mut self.trail, hosts[from].node()) else {
            return;
        };
        // Half of the timeout remains for the other direction.
        let is_late = fate.first > Some(nanos(sender.config().swim.probe_timeout) / 2);
        let mishap = match fate.mishap {
            _ if hosts[to].node().is_none() => LossCause::NoProcess,
            _ if !hosts[to].reads_datagrams() => LossCause::Unread,
            Some(mishap) if fate.second.is_none() => mishap,
            _ if is_late => LossCause::Late,
            _ if hosts[to].is_slow() || hosts[from].is_slow() => LossCause::Slow,
            _ => return,
        };
        let barrier = fate
            .mishap
            .filter(|it| matches!(it, LossCause::Cut | LossCause::Unplugged));
        trail.note(
            agenda.time(),
            (from, to),
            (sender, bytes),
            (mishap, barrier),
        );
    }

    /// Returns the counted faults of the network.
    pub(crate) const fn faults(&self) -> &Faults {
        &self.faults
    }

    /// Returns `true` if a filter drops a datagram that is not a reply, and counts that fault.
    pub(crate) fn drops_new_flow(&mut self, from: HostId, to: SocketAddr) -> bool {
        let block = self.receiver(to).map(|to| self.links.link(from, to).block);
        let is_dropped = matches!(block, Some(Block::Datagrams | Block::All));
        self.faults.udp_blocked += u64::from(is_dropped);
        is_dropped
    }

    /// Sends a datagram.
    pub(crate) fn send(
        &mut self,
        from: HostId,
        to: SocketAddr,
        mut bytes: Box<[u8]>,
        hosts: &Hosts<'_>,
        agenda: &mut Agenda,
    ) {
        let Some(host) = self.receiver(to) else {
            self.faults.undeliverable += 1;
            return self.answer_as_attacker(from, to, &bytes, hosts, agenda);
        };
        if let Some(attacker) = &mut self.attacker {
            attacker.capture(&bytes);
        }
        let (address, link @ (_, to), now) = (to, (from, host), agenda.now());
        self.links.note_flow(link, now);
        let fate = if self.is_unmapped(link, address, now) {
            self.faults.unmapped += 1;
            Fate::lost(LossCause::Unmapped)
        } else {
            self.links.packet(link, bytes.len(), now, &mut self.faults)
        };
        self.follow(link, &bytes, fate, (hosts, agenda));
        let (links, faults) = (&mut self.links, &mut self.faults);
        if let Some(after) = fate.second {
            let bytes = bytes.clone();
            agenda.push(after, WorldEvent::Packet { from, to, bytes });
        }
        if let Some(after) = fate.first {
            if fate.corrupt {
                links.corrupt(&mut bytes, faults);
            }
            if fate.truncate {
                links.truncate(&mut bytes, faults);
            }
            agenda.push(after, WorldEvent::Packet { from, to, bytes });
        }
    }

    /// Returns `true` if a host's network interface is down, so that it cannot send a datagram. Its
    /// process then gets an error.
    pub(crate) fn fails_to_send(
        &mut self,
        (from, activity): (HostId, Activity),
        (to, bytes): (SocketAddr, &[u8]),
        hosts: &Hosts<'_>,
        agenda: &mut Agenda,
    ) -> bool {
        let fails = self.links.is_unplugged(from);
        if fails {
            self.faults.unsent += 1;
            if let Some(to) = host_at(to, hosts.len()) {
                self.follow(
                    (from, to),
                    bytes,
                    Fate::lost(LossCause::Unplugged),
                    (hosts, agenda),
                );
            }
            let error = Inbound::other(Stimulus::SendFailed { to, activity });
            agenda.arrive(from, 0, error);
        }
        fails
    }

    /// Returns a datagram as an input for its receiver, if a process runs there.
    pub(crate) fn deliver(
        &mut self,
        (from, to): (HostId, HostId),
        bytes: Box<[u8]>,
        hosts: &Hosts<'_>,
    ) -> Option<Arrival> {
        if hosts[to].node().is_none() {
            self.faults.undeliverable += 1;
            return None;
        }
        Some((to, Inbound::Datagram(self.source(from, to), bytes)))
    }

    /// Cuts links in one direction. Streams across the cut are reset if `reset` is set, and time
    /// out otherwise.
    pub(crate) fn cut(
        &mut self,
        links: impl Iterator<Item = (HostId, HostId)>,
        reset: bool,
        agenda: &mut Agenda,
    ) {
        links.for_each(|(from, to)| self.links.cut(from, to));
        self.apply_cut(reset, agenda);
    }

    /// Takes network interfaces down.
    pub(crate) fn unplug(&mut self, hosts: &[HostId], agenda: &mut Agenda) {
        self.links.set_unplugged(hosts, true);
        self.apply_cut(false, agenda);
    }

    /// Drops packets in flight on links that have just been cut.
    fn apply_cut(&mut self, reset: bool, agenda: &mut Agenda) {
        self.faults.cut += agenda.drop_packets(|from, to| self.links.is_cut(from, to));
        self.cut_streams(reset, agenda);
    }

    /// Changes responses of the name server.
    pub(crate) fn set_names(&mut self, answers: &[(String, Answer)]) {
        self.names.extend(answers.iter().cloned());
    }

    /// Returns the length of the longest list of addresses that the name server returns.
    pub(crate) fn addresses_max(&self) -> usize {
        let addresses = self.names.values().map(|answer| match answer {
            Answer::Addresses(ips) => ips.len(),
            Answer::Error(_) => 0,
        });
        addresses.max().unwrap_or(0)
    }

    /// Looks a name up.
    pub(crate) fn look_up(
        &mut self,
        Host { name, port }: &Host,
        hosts: &Hosts<'_>,
    ) -> Result<Box<[SocketAddr]>, ResolveError> {
        let answer: Result<Box<[SocketAddr]>, ResolveError> = match self.names.get(name) {
            Some(Answer::Addresses(ips)) => {
                Ok(ips.iter().map(|ip| SocketAddr::new(*ip, *port)).collect())
            }
            Some(Answer::Error(text)) => Err(ResolveError(text.clone())),
            None => Err(ResolveError(format!("lookup {name}: no such host"))),
        };
        let runs = |addr: &SocketAddr| {
            host_at(*addr, hosts.len()).is_some_and(|host| hosts[host].node().is_some())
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
