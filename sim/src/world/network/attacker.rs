//! An attacker that has an address on the network but runs no agent.
//!
//! With the cluster's key it sends false messages, invents members that answer pings, and votes in
//! their names. Without the key it can only replay recorded packets. It sends no key queries,
//! because anyone with the key can change the keys unless `disable_key_queries` is set.

use std::net::SocketAddr;
use std::time::Duration;

use villein_core::config::Wire;
use villein_core::diagnosis::Encoding;
use villein_core::internal::keyring::Keyring;
use villein_core::internal::msgpack::{Dialect, Writer};
use villein_core::internal::types::SeqNo;
use villein_core::internal::wire::memberlist::PacketForm;
use villein_core::internal::wire::message::{
    Accused, Ack, Alive, IndirectPing, Intent, Message, Ping, Query, QueryResponse, SerfMessage,
};
use villein_core::internal::wire::{Budget, Envelope, Incoming};
use villein_core::{
    GossipAddr, Incarnation, Key, LamportTime, Meta, Name, QueryId, Time, UserEvent,
};

use super::Network;
use crate::check::invented_name;
use crate::draw::{Draw, Purpose};
use crate::scenario::{FORGED_NAME, HostId, Scenario, addr};
use crate::world::hosts::{Hosts, Inbound};
use crate::world::schedule::Schedule;

/// Number of members that the attacker invents. Half of them are enough to outvote a small cluster.
const INVENTED_MAX: u64 = 16;

/// Maximum number of recorded packets.
const RECORDED_MAX: usize = 64;

/// Time for which the attacker responds after it has forged a message.
const RESPONDS_FOR: Duration = Duration::from_secs(10);

/// Response time of the attacker.
const RESPONSE_TIME: Duration = Duration::from_millis(1);

/// State of the attacker.
pub(super) struct Attacker {
    draw: Draw,
    addr: SocketAddr,
    /// Recorded packets of the cluster.
    recorded: Vec<Box<[u8]>>,
    /// True time until which the attacker responds.
    responds_until: Time,
}

/// What the attacker knows of a node, so that the node accepts its packets.
struct Victim<'a> {
    wire: Wire,
    /// The primary one first.
    keys: Vec<Key>,
    label: &'a [u8],
}

impl<'a> Victim<'a> {
    fn new(host: HostId, scenario: &'a Scenario, hosts: &Hosts<'_>) -> Self {
        let keys = hosts[host]
            .node()
            .map(|node| node.keys().cloned().collect());
        Self {
            wire: hosts[host].wire(),
            keys: keys.unwrap_or_default(),
            label: scenario.nodes[host.index()].label.as_bytes(),
        }
    }
}

impl Network<'_> {
    /// Sends `count` false messages to a node, encrypted with its own key.
    pub(crate) fn forge(
        &mut self,
        host: HostId,
        count: u64,
        hosts: &Hosts<'_>,
        schedule: &mut Schedule,
    ) {
        let Some(attacker) = &mut self.attacker else {
            return;
        };
        attacker.responds_until = schedule.now() + RESPONDS_FOR;
        let victim = Victim::new(host, self.scenario, hosts);
        let mut packets = Vec::new();
        for _ in 0..count {
            let message = attacker.false_message(self.scenario, hosts);
            packets.push(attacker.seal(&victim, &message, true));
        }
        self.attack(host, Duration::ZERO, packets, hosts, schedule);
    }

    /// Sends `count` recorded packets to a node again, if any were recorded.
    pub(crate) fn replay(
        &mut self,
        host: HostId,
        count: u64,
        hosts: &Hosts<'_>,
        schedule: &mut Schedule,
    ) {
        let Some(attacker) = &mut self.attacker else {
            return;
        };
        if attacker.recorded.is_empty() {
            return;
        }
        let packets = (0..count)
            .map(|_| attacker.draw.one_of(&attacker.recorded))
            .collect();
        self.attack(host, Duration::ZERO, packets, hosts, schedule);
    }

    /// Delivers packets of the attacker to a node `after` some time.
    fn attack(
        &mut self,
        host: HostId,
        after: Duration,
        packets: Vec<Box<[u8]>>,
        hosts: &Hosts<'_>,
        schedule: &mut Schedule,
    ) {
        let from = attackers_addr(self.scenario.nodes.len());
        for bytes in packets {
            self.faults.forged += 1;
            if let Some(capture) = self.capture() {
                capture.on_forged(schedule.scenario_time(), host, after, &bytes, hosts);
            }
            schedule.arrive(host, after, Inbound::Datagram(from, bytes));
        }
    }

    /// Returns `true` if the attacker has just forged messages with the key.
    pub(crate) fn is_attacked(&self, now: Time) -> bool {
        self.attacker_answers_at(attackers_addr(self.scenario.nodes.len()), now)
    }

    /// Returns `true` if the attacker currently responds to packets for this address.
    pub(crate) fn attacker_answers_at(&self, to: SocketAddr, now: Time) -> bool {
        let attacker = self.attacker.as_ref();
        attacker.is_some_and(|attacker| to == attacker.addr && now < attacker.responds_until)
    }

    /// Handles a datagram that a node sends to the attacker. The attacker acknowledges pings, and
    /// votes against nodes in a name conflict.
    pub(super) fn answer_as_attacker(
        &mut self,
        host: HostId,
        to: SocketAddr,
        bytes: &[u8],
        hosts: &Hosts<'_>,
        schedule: &mut Schedule,
    ) {
        if !self.attacker_answers_at(to, schedule.now()) {
            return;
        }
        let Some(attacker) = &mut self.attacker else {
            return;
        };
        let victim = Victim::new(host, self.scenario, hosts);
        let envelope = Envelope {
            keyring: &Keyring::new(victim.keys.clone()),
            label: victim.label,
        };
        let mut incoming = Incoming::default();
        if incoming
            .open(bytes, envelope, &mut Budget::datagram(bytes.len()))
            .is_err()
        {
            return;
        }
        let mut packets = Vec::new();
        for received in &incoming.messages {
            let answers = match &received.message {
                Message::Ping(ping) => vec![Message::Ack(Ack {
                    seq: ping.seq,
                    coordinate: None,
                })],
                Message::Serf(SerfMessage::Query(query)) if *query.name == *b"_serf_conflict" => {
                    attacker.votes(query)
                }
                _ => Vec::new(),
            };
            for answer in answers {
                packets.push(attacker.seal(&victim, &answer, false));
            }
        }
        self.attack(host, RESPONSE_TIME, packets, hosts, schedule);
    }
}

/// Returns the attacker's address. It follows that of the last host, so that no process runs there.
fn attackers_addr(hosts: usize) -> SocketAddr {
    addr(HostId(u32::try_from(hosts).unwrap_or(u32::MAX)))
}

impl Attacker {
    /// Returns an attacker if the scenario has a `forge` step.
    pub(super) fn new(scenario: &Scenario, seed: u64) -> Option<Self> {
        if !scenario.has_attacker() {
            return None;
        }
        Some(Self {
            draw: Draw::new(seed, Purpose::Forge),
            addr: attackers_addr(scenario.nodes.len()),
            recorded: Vec::new(),
            responds_until: Time::ZERO,
        })
    }

    /// Records a datagram between two nodes. Once the list is full, one in 16 replaces a random one.
    pub(super) fn capture(&mut self, bytes: &[u8]) {
        if self.recorded.len() < RECORDED_MAX {
            self.recorded.push(bytes.into());
        } else if self.draw.below(16) == 0 {
            let index = self.draw.index(RECORDED_MAX);
            self.recorded[index] = bytes.into();
        }
    }

    /// Returns responses in the names of the invented members. They claim that the queried name
    /// belongs to the attacker.
    fn votes(&self, query: &Query) -> Vec<Message> {
        let own = GossipAddr::from(self.addr);
        let mut payload = Writer::new(Dialect::Gossip);
        payload
            .raw_byte(6)
            .map(3)
            .text("Name")
            .text(query.node.as_bytes());
        payload
            .text("Addr")
            .blob(own.ip_bytes())
            .text("Port")
            .uint(u64::from(own.port()));
        let payload: Box<[u8]> = payload.finish().into();
        let vote = |number| {
            let from = invented_name(number);
            Message::Serf(SerfMessage::Response(QueryResponse {
                ltime: query.ltime,
                id: query.id,
                from,
                ack: false,
                payload: payload.clone(),
            }))
        };
        (0..INVENTED_MAX).map(vote).collect()
    }

    /// Encodes and encrypts a message as a member would. If `may_truncate` is set, one in eight messages
    /// is truncated first.
    fn seal(&mut self, victim: &Victim<'_>, message: &Message, may_truncate: bool) -> Box<[u8]> {
        let draw = &mut self.draw;
        let encoding = match victim.wire {
            Wire::Native => Encoding::Native,
            Wire::Memberlist => Encoding::Memberlist,
            Wire::Auto if draw.below(2) == 0 => Encoding::Native,
            Wire::Auto => Encoding::Memberlist,
        };
        let mut part = Vec::new();
        encoding.encode(message, &mut part);
        if may_truncate && draw.below(8) == 0 {
            part.truncate(1 + draw.index(part.len() - 1));
        }
        let keyring = match victim.keys.first() {
            Some(primary) => Keyring::new(vec![primary.clone()]),
            None => Keyring::empty(),
        };
        let envelope = Envelope {
            keyring: &keyring,
            label: victim.label,
        };
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&draw.next().to_le_bytes());
        let form = PacketForm {
            crc: draw.below(2) == 0,
            compress: draw.below(2) == 0,
        };
        encoding.seal_parts([part.as_slice()].into_iter(), envelope, nonce, form)
    }

    /// Returns a random false message about a member.
    fn false_message(&mut self, scenario: &Scenario, hosts: &Hosts<'_>) -> Message {
        let draw = &mut self.draw;
        let name = |draw: &mut Draw| {
            let index = draw.index(scenario.nodes.len());
            Name::from(scenario.nodes[index].name.as_str())
        };
        let from = GossipAddr::from(self.addr);
        let node = name(draw);
        let incarnation = incarnation(draw);
        let ltime = ltime(draw);
        let seq = SeqNo(u32::try_from(draw.below(1_000)).unwrap_or_default());
        let accused = |draw: &mut Draw| Accused {
            node: node.clone(),
            incarnation,
            from: name(draw),
        };
        match draw.below(13) {
            0 => Message::Suspect(accused(draw)),
            1 => Message::Dead(accused(draw)),
            // With the accused member as sender, this message announces a leave.
            2 => Message::Dead(Accused {
                from: node.clone(),
                ..accused(draw)
            }),
            3 => alive(hosts, &node, incarnation, None),
            // Takeover attempt: the member's name with the attacker's address.
            4 => alive(hosts, &node, incarnation, Some(from)),
            5 => invented(draw, incarnation, from),
            6 => Message::Ping(Ping {
                seq,
                node,
                source: None,
            }),
            7 => Message::Ack(Ack {
                seq,
                coordinate: None,
            }),
            8 => Message::Nack(seq),
            9 => Message::IndirectPing(IndirectPing {
                seq,
                node,
                target: from,
                nack: true,
                source: None,
            }),
            10 => {
                let intent = Intent {
                    ltime,
                    node,
                    prune: draw.below(4) == 0,
                };
                Message::Serf(if draw.below(2) == 0 {
                    SerfMessage::Leave(intent)
                } else {
                    SerfMessage::Join(intent)
                })
            }
            11 => {
                let payload = vec![b'x'; draw.index(400)].into();
                Message::Serf(SerfMessage::Event(UserEvent {
                    ltime,
                    name: FORGED_NAME.as_bytes().into(),
                    payload,
                    coalesce: false,
                }))
            }
            _ => question(draw, ltime, node, from),
        }
    }
}

/// Returns an alive message with the member's own tags, and its own address unless `addr` is
/// given. If no node lists the member, returns a harmless nack.
fn alive(
    hosts: &Hosts<'_>,
    name: &Name,
    incarnation: Incarnation,
    addr: Option<GossipAddr>,
) -> Message {
    let seen = hosts.nodes().find_map(|node| node.member(name));
    match seen {
        Some(view) => Message::Alive(Alive {
            incarnation,
            meta: villein_core::internal::wire::tags::encode(&view.info.tags()),
            versions: view.info.versions,
            ..Alive::new(name.clone(), addr.unwrap_or(view.info.addr))
        }),
        None => Message::Nack(SeqNo(0)),
    }
}

/// Draws an incarnation. One in four is so large that a member may not be able to refute it.
fn incarnation(draw: &mut Draw) -> Incarnation {
    Incarnation(match draw.below(16) {
        0 => u32::MAX,
        1 => u32::MAX - 1,
        2 => 1 << 31,
        3 => 100_000,
        small => u32::try_from(small).unwrap_or_default() - 4,
    })
}

/// Draws a Lamport time. One in five is close to the maximum or far ahead.
fn ltime(draw: &mut Draw) -> LamportTime {
    LamportTime(match draw.below(20) {
        0 => u64::MAX,
        1 => u64::MAX - 1,
        2 => 1 << 63,
        3 => 1 << 40,
        _ => draw.below(200),
    })
}

/// Returns an alive message for an invented member with long tags.
fn invented(draw: &mut Draw, incarnation: Incarnation, addr: GossipAddr) -> Message {
    let name = invented_name(draw.below(INVENTED_MAX));
    let meta = Meta::new(vec![b'x'; draw.index(512)]);
    Message::Alive(Alive {
        incarnation,
        meta,
        ..Alive::new(name, addr)
    })
}

/// Returns a query, or a response to a query that may not exist.
fn question(draw: &mut Draw, ltime: LamportTime, node: Name, origin: GossipAddr) -> Message {
    let id = QueryId(u32::try_from(draw.below(1 << 32)).unwrap_or_default());
    if draw.below(2) == 0 {
        let response = QueryResponse {
            ltime,
            id,
            from: node,
            ack: draw.below(2) == 0,
            payload: Box::default(),
        };
        return Message::Serf(SerfMessage::Response(response));
    }
    Message::Serf(SerfMessage::Query(Box::new(Query {
        ltime,
        id,
        origin,
        node,
        filters: Vec::new(),
        ack: true,
        no_broadcast: draw.below(2) == 0,
        relay_factor: u8::try_from(draw.below(4)).unwrap_or_default(),
        timeout: Duration::from_secs(draw.below(10)),
        name: FORGED_NAME.as_bytes().into(),
        payload: Box::default(),
    })))
}
