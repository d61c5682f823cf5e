//! A network attacker that sends arbitrary gossip messages to agents.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use villein_core::diagnosis::Encoding;
use villein_core::internal::keyring::Keyring;
use villein_core::internal::types::SeqNo;
use villein_core::internal::wire::memberlist::PacketForm;
use villein_core::internal::wire::{
    Accused, Ack, Alive, Budget, Envelope, Incoming, Message, Ping, Query, SerfMessage,
};
use villein_core::{Config, GossipAddr, Incarnation, Key, Profile, Tags};

use crate::support::process::Agent;

const PORT: u16 = 7946;
/// Receive timeout. After it the attacker repeats a ping, or checks whether the test has ended.
const PAUSE: Duration = Duration::from_millis(50);
/// Maximum pings without an ack before the test fails: 600 × 50 ms = 30 s.
const PINGS_MAX: u32 = 600;

/// A UDP socket on the gossip port of an address without an agent. It uses the memberlist encoding,
/// which both programs understand.
pub(crate) struct Attacker {
    socket: UdpSocket,
    /// Empty if packets are not encrypted.
    keyring: Keyring,
    pings: AtomicU32,
}

impl Attacker {
    pub(crate) fn at(ip: &str) -> Self {
        let socket = UdpSocket::bind((ip, PORT)).expect("binds");
        socket.set_read_timeout(Some(PAUSE)).expect("is a socket");
        Self {
            socket,
            keyring: Keyring::default(),
            pings: AtomicU32::new(0),
        }
    }

    /// Creates an attacker that has the cluster's key.
    pub(crate) fn with_key(ip: &str, key: &str) -> Self {
        let key = Key::from_base64(key).expect("a key");
        Self {
            keyring: Keyring::new([key].into()),
            ..Self::at(ip)
        }
    }

    pub(crate) fn addr(&self) -> GossipAddr {
        GossipAddr::from(self.socket.local_addr().expect("is bound"))
    }

    /// Sends the messages to one address, in one packet.
    pub(crate) fn send_to(&self, to: SocketAddr, messages: &[Message]) {
        let encode = |message: &Message| {
            let mut bytes = Vec::new();
            Encoding::Memberlist.encode(message, &mut bytes);
            bytes
        };
        let parts: Vec<Vec<u8>> = messages.iter().map(encode).collect();
        let envelope = Envelope {
            keyring: &self.keyring,
            label: &[],
        };
        let parts = parts.iter().map(Vec::as_slice);
        let packet =
            Encoding::Memberlist.seal_parts(parts, envelope, [3; 12], PacketForm::default());
        self.socket.send_to(&packet, to).expect("is sent");
    }

    /// Sends the messages to each of the agents, in one packet.
    pub(crate) fn send<'a>(
        &self,
        agents: impl IntoIterator<Item = &'a Agent>,
        messages: &[Message],
    ) {
        agents
            .into_iter()
            .for_each(|agent| self.send_to(addr(agent).socket_addr(), messages));
    }

    /// Receives one packet and returns its sender and messages. Returns `None` after [`PAUSE`]
    /// without a packet.
    fn receive(&self) -> Option<(SocketAddr, Vec<Message>)> {
        let mut buffer = [0; 65_536];
        let (len, from) = self.socket.recv_from(&mut buffer).ok()?;
        let envelope = Envelope {
            keyring: &self.keyring,
            label: &[],
        };
        let mut incoming = Incoming::default();
        incoming
            .open(&buffer[..len], envelope, &mut Budget::datagram(len))
            .expect("agents send packets");
        Some((
            from,
            incoming
                .messages
                .into_iter()
                .map(|received| received.message)
                .collect(),
        ))
    }

    /// Waits until each of the agents has handled everything that was sent to it before.
    pub(crate) fn settle<'a>(&self, agents: impl IntoIterator<Item = &'a Agent>) {
        for agent in agents {
            let seq = SeqNo(self.pings.fetch_add(1, Ordering::Relaxed));
            let ping = Message::Ping(Ping {
                seq,
                node: agent.name.as_str().into(),
                source: None,
            });
            let answers = |messages: Vec<Message>| {
                messages
                    .iter()
                    .any(|message| matches!(message, Message::Ack(ack) if ack.seq == seq))
            };
            let answered = (0..PINGS_MAX).any(|_| {
                self.send_to(addr(agent).socket_addr(), std::slice::from_ref(&ping));
                std::iter::from_fn(|| self.receive())
                    .any(|(from, messages)| from == addr(agent).socket_addr() && answers(messages))
            });
            assert!(answered, "{} answers no ping", agent.name);
        }
    }

    /// Starts a thread that acknowledges pings for any member, and passes queries to `react`. The
    /// thread ends when the attacker is dropped.
    pub(crate) fn answer(self: &Arc<Self>, react: impl Fn(&Self, &Query) + Send + 'static) {
        let attacker = Arc::downgrade(self);
        thread::spawn(move || {
            while let Some(attacker) = attacker.upgrade() {
                let Some((from, messages)) = attacker.receive() else {
                    continue;
                };
                for message in messages {
                    match message {
                        Message::Ping(Ping { seq, node, .. })
                            if !node.as_bytes().starts_with(b"_villein_at_") =>
                        {
                            attacker.send_to(
                                from,
                                &[Message::Ack(Ack {
                                    seq,
                                    coordinate: None,
                                })],
                            );
                        }
                        Message::Serf(SerfMessage::Query(query)) => react(&attacker, &query),
                        _ => (),
                    }
                }
            }
        });
    }
}

/// Returns the agent's gossip address.
pub(crate) fn addr(agent: &Agent) -> GossipAddr {
    GossipAddr::from(SocketAddr::new(agent.ip.parse().expect("an address"), PORT))
}

/// Returns an alive message for a member without tags.
pub(crate) fn alive(name: &str, addr: GossipAddr, incarnation: u32) -> Alive {
    let config = Config::new(name.into(), addr, Profile::Local);
    let meta = config.encode_tags(&Tags::new()).expect("short tags");
    Alive {
        incarnation: Incarnation(incarnation),
        meta,
        ..Alive::new(name, addr)
    }
}

/// Returns the content of a suspect or dead message. A dead message from the member itself
/// announces its leave.
pub(crate) fn accused(name: &str, incarnation: u32, from: &str) -> Accused {
    Accused {
        node: name.into(),
        incarnation: Incarnation(incarnation),
        from: from.into(),
    }
}
