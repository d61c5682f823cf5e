//! Repeats the core's hot paths. `benches/core.rs` measures their time and allocations. `count`
//! runs them under valgrind, which counts instructions.

use std::hint::black_box;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use villein_core::diagnosis::{Encoding, SwimState};
use villein_core::internal::Timer;
use villein_core::internal::keyring::Keyring;
use villein_core::internal::limits;
use villein_core::internal::types::SeqNo;
use villein_core::internal::wire::{
    Ack, Alive, Clocks, Digest, Envelope, Message, NodeState, Ping, PushPull, SerfMessage,
    SerfState, StreamMessage, native, seal_stream,
};
use villein_core::{
    Config, GossipAddr, Incarnation, Input, Key, LamportTime, Meta, Name, Node, Output, Profile,
    Saved, Seed, Stimulus, StreamEvent, StreamId, Time, UserEvent,
};

// The manifest says why it names these. Cargo would report them as unused.
use {divan as _, insta as _, villein as _};

/// An operation that nodes perform often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    /// Answers a ping.
    Ping,
    /// Answers an encrypted ping.
    SealedPing,
    /// Receives an unexpected ack.
    Ack,
    /// Receives a packet of eight alive messages that are already known.
    Known,
    /// Receives a packet of eight new alive messages.
    Fresh,
    /// Receives a user event that is already known.
    OldEvent,
    /// Receives a new user event.
    NewEvent,
    /// Answers a digest, which is all that two members with equal tables exchange.
    Digest,
    /// Merges and answers a push/pull without changes.
    PushPull,
    /// Learns all members in one push/pull.
    Learn,
}

impl Case {
    /// All cases, with their names for `count` and the tables.
    pub const ALL: [(&'static str, Self); 10] = [
        ("ping", Self::Ping),
        ("sealed-ping", Self::SealedPing),
        ("ack", Self::Ack),
        ("known", Self::Known),
        ("fresh", Self::Fresh),
        ("old-event", Self::OldEvent),
        ("new-event", Self::NewEvent),
        ("digest", Self::Digest),
        ("push-pull", Self::PushPull),
        ("learn", Self::Learn),
    ];
}

/// A node, and the inputs that it receives repeatedly.
pub struct Bench {
    case: Case,
    node: Node,
    now: Time,
    packets: Vec<Box<[u8]>>,
    given: usize,
    streams: u64,
    out: Vec<Output>,
}

/// Updates in a packet of [`Case::Known`] and [`Case::Fresh`].
const UPDATES: u32 = 8;
const STEP: Duration = Duration::from_nanos(300);

impl Bench {
    /// Creates a node that knows `members` others and has no gossip left to send, ready for `times`
    /// rounds.
    pub fn new(case: Case, members: u32, times: u32) -> Self {
        let keys = if case == Case::SealedPing {
            vec![Key::new(&[7; 32]).expect("32 bytes")]
        } else {
            Vec::new()
        };
        let keyring = Keyring::new(keys.clone());
        let mut bench = Self {
            case,
            node: node(keys),
            now: Time::ZERO,
            packets: packets(case, members, times, &keyring),
            given: 0,
            streams: 0,
            out: Vec::new(),
        };
        bench.give(Stimulus::Tick);
        if case != Case::Learn {
            bench.told(&state(members, &keyring));
            assert_eq!(
                bench.node.members().len(),
                members as usize + 1,
                "every member is known"
            );
        }
        while let Some(at) = bench.node.timer(Timer::Gossip) {
            bench.now = at;
            bench.give(Stimulus::Tick);
        }
        bench
    }

    /// Runs one round.
    pub fn round(&mut self) {
        self.now = self.now + STEP;
        let packet = std::mem::take(&mut self.packets[self.given]);
        match self.case {
            Case::Ping
            | Case::SealedPing
            | Case::Ack
            | Case::Known
            | Case::Fresh
            | Case::OldEvent
            | Case::NewEvent => {
                self.give(Stimulus::Datagram {
                    from: addr(1),
                    bytes: black_box(&packet),
                });
            }
            Case::Digest => {
                self.told(&packet);
                let id = StreamId(self.streams * 2 - 1);
                self.give(Stimulus::Stream {
                    id,
                    event: StreamEvent::Closed,
                });
            }
            Case::PushPull => self.told(&packet),
            Case::Learn => {
                self.node = node(Vec::new());
                self.told(&packet);
            }
        }
        self.packets[self.given] = packet;
        self.given = (self.given + 1) % self.packets.len();
    }

    /// Runs `times` rounds.
    pub fn rounds(&mut self, times: u32) {
        (0..times).for_each(|_| self.round());
    }

    fn give(&mut self, stimulus: Stimulus<'_>) {
        self.node.handle_into(
            Input {
                at: self.now,
                stimulus,
            },
            &mut self.out,
        );
        black_box(&mut self.out).clear();
    }

    fn told(&mut self, bytes: &[u8]) {
        self.streams += 1;
        let id = StreamId(self.streams * 2 - 1);
        self.give(Stimulus::Stream {
            id,
            event: StreamEvent::Accepted { from: addr(1) },
        });
        self.give(Stimulus::Stream {
            id,
            event: StreamEvent::Bytes(black_box(bytes)),
        });
    }
}

fn node(keys: Vec<Key>) -> Node {
    let mut config = Config::new(own_name(), GossipAddr::from(addr(0)), Profile::Lan);
    config.simulation = true;
    config.keys = keys;
    // No other node exists, so probes and push/pulls are off.
    config.swim.probe_interval = limits::DURATION_MAX;
    config.swim.push_pull_interval = Duration::ZERO;
    config.swim.gossip_nodes = 64;
    Node::new(config, Seed::simulated(1), Time::ZERO, Saved::default())
        .expect("a valid configuration")
}

/// Returns the inputs, which are used in order and then repeated.
fn packets(case: Case, members: u32, times: u32, keyring: &Keyring) -> Vec<Box<[u8]>> {
    let updates = |round: u32, incarnation: u32| {
        let first = round.wrapping_mul(UPDATES);
        let alive =
            (0..UPDATES).map(|place| alive((first + place) % members.max(1) + 1, incarnation));
        packet(&alive.map(Message::Alive).collect::<Vec<_>>(), keyring)
    };
    match case {
        Case::Ping | Case::SealedPing => {
            vec![packet(
                &[Message::Ping(Ping {
                    seq: SeqNo(1),
                    node: own_name(),
                    source: None,
                })],
                keyring,
            )]
        }
        Case::Ack => vec![packet(
            &[Message::Ack(Ack {
                seq: SeqNo(1),
                coordinate: None,
            })],
            keyring,
        )],
        Case::Known => (0..members.div_ceil(UPDATES).max(1))
            .map(|round| updates(round, 1))
            .collect(),
        Case::Fresh => (0..times).map(|round| updates(round, 2 + round)).collect(),
        Case::OldEvent => vec![packet(&[event(1)], keyring)],
        Case::NewEvent => (0..times)
            .map(|round| packet(&[event(u64::from(round) + 1)], keyring))
            .collect(),
        Case::Digest => vec![digest(keyring)],
        Case::PushPull | Case::Learn => vec![state(members, keyring)],
    }
}

fn own_name() -> Name {
    Name::from("agent-one.example")
}

fn alive(number: u32, incarnation: u32) -> Alive {
    // An empty map of tags, and the marker of the native encoding.
    let meta = Meta::new([0xff, 0x80, native::MAGIC, b'V', native::VERSION]);
    Alive {
        incarnation: Incarnation(incarnation),
        meta,
        ..Alive::new(&*format!("agent-{number}"), addr(number))
    }
}

fn event(ltime: u64) -> Message {
    let (name, payload) = (
        Box::from(*b"deploy"),
        Box::from(*b"release 2026.11, canary first"),
    );
    Message::Serf(SerfMessage::Event(UserEvent {
        ltime: LamportTime(ltime),
        name,
        payload,
        coalesce: true,
    }))
}

/// Returns the push/pull of a peer that lists `members`.
fn state(members: u32, keyring: &Keyring) -> Box<[u8]> {
    let nodes: Vec<NodeState> = (1..=members)
        .map(|number| NodeState {
            alive: alive(number, 1),
            state: SwimState::Alive,
        })
        .collect();
    let statuses = nodes
        .iter()
        .map(|node| (node.alive.node.clone(), LamportTime(0)))
        .collect();
    let serf = SerfState {
        statuses,
        ..SerfState::default()
    };
    stream(
        &StreamMessage::PushPull(PushPull {
            join: false,
            nodes,
            serf,
            unreadable: 0,
        }),
        keyring,
    )
}

/// Returns a digest. The node answers it whether or not the tables are equal.
fn digest(keyring: &Keyring) -> Box<[u8]> {
    let never = LamportTime(0);
    let clocks = Clocks {
        members: never,
        events: never,
        queries: never,
    };
    stream(
        &StreamMessage::Digest(Digest {
            clocks,
            members: 1,
            events_since: never,
            events: 0,
        }),
        keyring,
    )
}

fn stream(message: &StreamMessage, keyring: &Keyring) -> Box<[u8]> {
    seal_stream(
        Encoding::Native,
        message,
        Envelope {
            keyring,
            label: &[],
        },
        [9; 12],
        true,
        false,
    )
}

fn addr(number: u32) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::from(0x0a00_0001 + number), 7946))
}

fn packet(messages: &[Message], keyring: &Keyring) -> Box<[u8]> {
    let parts: Vec<Vec<u8>> = messages
        .iter()
        .map(|message| {
            let mut bytes = Vec::new();
            native::encode(message, &mut bytes);
            bytes
        })
        .collect();
    native::seal_parts(
        parts.iter().map(Vec::as_slice),
        Envelope {
            keyring,
            label: &[],
        },
        [9; 12],
    )
}
