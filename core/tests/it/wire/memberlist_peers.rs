//! Choice of the gossip encoding. A node uses memberlist encoding until every live member has shown
//! the marker for native support. It switches back at once when a live member does not show it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use villein_core::config::{Versions, Wire};
use villein_core::diagnosis::{Encoding, SwimState};
use villein_core::error::{CommandError, WireError};
use villein_core::internal::limits;
use villein_core::internal::msgpack::{Dialect, Writer};
use villein_core::internal::types::SeqNo;
use villein_core::internal::wire::keyring::Keyring;
use villein_core::internal::wire::memberlist::{PacketForm, seal_parts};
use villein_core::internal::wire::{
    Ack, Alive, Budget, Envelope, Incoming, IndirectPing, Message, Ping, Query, RelayedPing,
    SerfMessage, StreamMessage, stream_encoding, tags,
};
use villein_core::{
    Command, Config, GossipAddr, LamportTime, Log, Meta, Output, Profile, Reply, Stimulus,
    StreamAction, StreamError, StreamEvent, StreamId, Tags, Time, UserEvent,
};

use crate::harness::{SingleNode, accused, addr, alive, config, name, packet, reply_to, signed};

const SECOND: Duration = Duration::from_secs(1);
const BARE: Keyring = Keyring::empty();
const ENVELOPE: Envelope<'_> = Envelope {
    keyring: &BARE,
    label: &[],
};

/// Returns a node that chooses the encoding automatically.
fn auto(change: impl FnOnce(&mut Config)) -> SingleNode {
    SingleNode::new(|config| {
        config.wire = Wire::Auto;
        change(config);
    })
}

/// Returns an alive message of a member without native support.
fn stranger(number: usize, incarnation: u32) -> Alive {
    Alive {
        meta: tags::encode(&Tags::new()),
        ..alive(number, incarnation)
    }
}

/// Delivers messages in memberlist encoding, as a HashiCorp agent sends them.
fn hear_memberlist(single: &mut SingleNode, from: usize, messages: &[Message]) {
    let encoded: Vec<Vec<u8>> = messages
        .iter()
        .map(|message| {
            let mut bytes = Vec::new();
            Encoding::Memberlist.encode(message, &mut bytes);
            bytes
        })
        .collect();
    let bytes = seal_parts(
        encoded.iter().map(Vec::as_slice),
        ENVELOPE,
        [0; 12],
        PacketForm::default(),
    );
    single.give(Stimulus::Datagram {
        from: addr(from),
        bytes: &bytes,
    });
}

struct Sent {
    to: SocketAddr,
    encoding: Encoding,
    messages: Vec<Message>,
    bytes: Box<[u8]>,
}

/// Takes the packets sent since the last call.
fn sent(single: &mut SingleNode) -> Vec<Sent> {
    let mut all = Vec::new();
    single.out.retain(|output| {
        let Output::Datagram { to, bytes, .. } = output else {
            return true;
        };
        let mut incoming = Incoming::default();
        assert_eq!(
            incoming.open(bytes, ENVELOPE, &mut Budget::datagram(bytes.len())),
            Ok(0)
        );
        let messages = incoming
            .messages
            .into_iter()
            .map(|received| received.message)
            .collect();
        all.push(Sent {
            to: *to,
            encoding: incoming.encoding,
            messages,
            bytes: bytes.clone(),
        });
        false
    });
    all
}

fn encodings(single: &mut SingleNode) -> Vec<Encoding> {
    let mut encodings: Vec<_> = sent(single).into_iter().map(|sent| sent.encoding).collect();
    encodings.dedup();
    encodings
}

fn ping(seq: u32) -> Message {
    Message::Ping(Ping {
        seq: SeqNo(seq),
        node: name(0),
        source: None,
    })
}

/// Returns a ping with the sender's name and address.
fn members_ping(number: usize, seq: u32) -> Message {
    Message::Ping(Ping {
        seq: SeqNo(seq),
        node: name(0),
        source: Some(reply_to(number)),
    })
}

#[test]
fn native_is_spoken_while_every_live_member_shows_the_sign_and_no_longer() {
    let mut single = auto(|_| ());
    assert_eq!(
        single.node.stats().encoding,
        Encoding::Memberlist,
        "nobody has shown anything yet"
    );
    single.hear(
        1,
        &[Message::Alive(alive(1, 1)), Message::Alive(alive(2, 1))],
    );
    single.wait(2 * SECOND);
    assert_eq!(encodings(&mut single), [Encoding::Native]);
    // A member without native support changes the encoding from the next packet on.
    single.hear(1, &[Message::Alive(stranger(3, 1))]);
    assert_eq!(
        (single.node.stats().encoding, single.node.without_native()),
        (Encoding::Memberlist, vec![name(3)])
    );
    single.wait(2 * SECOND);
    assert_eq!(encodings(&mut single), [Encoding::Memberlist]);
    // A suspect counts as a live member.
    single.hear(1, &[Message::Suspect(accused(3, 1, 1))]);
    single.wait(SECOND);
    assert_eq!(encodings(&mut single), [Encoding::Memberlist]);
    // A member that left no longer counts. Neither does one that is replaced by an agent with
    // native support.
    single.hear(1, &[Message::Dead(accused(3, 1, 3))]);
    assert_eq!(
        (
            single.node.stats().encoding,
            single.node.stats().without_native
        ),
        (Encoding::Native, 0)
    );
    single.hear(1, &[Message::Alive(stranger(2, 2))]);
    assert_eq!(single.node.without_native(), [name(2)]);
    single.hear(1, &[Message::Alive(alive(2, 3))]);
    assert_eq!(
        (
            single.node.stats().encoding,
            single.node.stats().without_native
        ),
        (Encoding::Memberlist, 0),
        "not so soon again"
    );
    single.wait(limits::NATIVE_AGAIN_AFTER);
    assert_eq!(single.node.stats().encoding, Encoding::Native);
    // Without other members the node uses memberlist encoding, because the next member may not
    // support native.
    single.hear(
        1,
        &[
            Message::Dead(accused(1, 1, 1)),
            Message::Dead(accused(2, 3, 2)),
        ],
    );
    assert_eq!(single.node.stats().encoding, Encoding::Memberlist);
}

#[test]
fn an_agent_that_is_replaced_in_place_is_believed_to_be_a_stranger_before_its_word_counts() {
    let mut single = auto(|_| ());
    single.hear(
        1,
        &[Message::Alive(alive(1, 5)), Message::Alive(alive(2, 1))],
    );
    assert_eq!(single.node.stats().encoding, Encoding::Native);
    hear_memberlist(&mut single, 1, &[Message::Alive(stranger(1, 1))]);
    assert_eq!(
        single.node.without_native(),
        [name(1)],
        "whatever its incarnation"
    );
    assert_eq!(
        single.belief(1),
        Some((SwimState::Alive, 5)),
        "and nothing else changes"
    );
    // If that message was outdated, an alive message with the current incarnation restores native.
    single.hear(2, &[Message::Alive(alive(1, 4))]);
    assert_eq!(single.node.without_native(), [name(1)]);
    single.hear(2, &[Message::Alive(alive(1, 5))]);
    assert_eq!(single.node.stats().encoding, Encoding::Native);
    // If the agent was really replaced, it announces itself with a higher incarnation.
    hear_memberlist(
        &mut single,
        1,
        &[
            Message::Alive(stranger(1, 2)),
            Message::Alive(stranger(1, 6)),
        ],
    );
    single.hear(2, &[Message::Alive(alive(1, 5))]);
    assert_eq!(single.node.without_native(), [name(1)]);
}

#[test]
fn a_stranger_that_comes_and_goes_with_every_word_does_not_have_the_queues_encoded_each_time() {
    let mut single = auto(|config| config.swim.probe_interval = 600 * SECOND);
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    let flip = |round| {
        [
            Message::Alive(stranger(3, round)),
            Message::Dead(accused(3, round, 1)),
        ]
    };
    let flips: Vec<Message> = (1..=20).flat_map(flip).collect();
    single.hear(1, &flips);
    let changes = |single: &SingleNode| {
        single
            .logs()
            .into_iter()
            .filter(|log| matches!(log, Log::Spoken(..)))
            .count()
    };
    assert!(single.node.without_native().is_empty());
    assert_eq!(changes(&single), 2, "native at first, then memberlist's");
    single.wait(limits::NATIVE_AGAIN_AFTER);
    single.hear(1, &[ping(7)]);
    assert_eq!(
        (single.node.stats().encoding, changes(&single)),
        (Encoding::Native, 3)
    );
}

#[test]
fn a_message_that_does_not_fit_in_the_other_encoding_does_not_count_as_sent() {
    let mut single = auto(|config| config.swim.probe_interval = 10_000 * SECOND);
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    for number in 2..=150 {
        single.hear(
            1,
            &[
                Message::Alive(alive(number, 1)),
                Message::Dead(accused(number, 1, 1)),
            ],
        );
    }
    // No other member is alive now, so packets to dead members count. They are in memberlist's
    // encoding.
    single.hear(1, &[Message::Suspect(accused(1, 1, 2))]);
    single.wait(20 * SECOND);
    let mut times = BTreeMap::new();
    for message in sent(&mut single).into_iter().flat_map(|sent| sent.messages) {
        if let Message::Dead(dead) = message {
            *times.entry(dead.node).or_insert(0) += 1;
        }
    }
    // The limit is `4 * ceil(log10(151 + 1))`.
    assert!(
        times.len() == 149 && times.values().all(|&count| count >= 12),
        "{times:?}"
    );
}

#[test]
fn what_is_spoken_is_logged_when_it_changes_with_the_member_because_of_whom() {
    let mut single = auto(|_| ());
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    single.wait(SECOND);
    single.hear(1, &[Message::Alive(stranger(3, 1))]);
    single.wait(SECOND);
    let changes: Vec<Log> = single
        .logs()
        .into_iter()
        .filter(|log| matches!(log, Log::Spoken(..)))
        .collect();
    assert_eq!(
        changes,
        [
            Log::Spoken(Encoding::Native, None),
            Log::Spoken(Encoding::Memberlist, Some(name(3)))
        ]
    );
}

#[test]
fn acks_nacks_and_forwarded_acks_are_in_the_encoding_of_their_question() {
    let ask = |seq| {
        let target = GossipAddr::from(addr(9));
        Message::IndirectPing(IndirectPing {
            seq: SeqNo(seq),
            node: name(9),
            target,
            nack: true,
            source: None,
        })
    };
    for (member, spoken) in [
        (alive(1, 1), Encoding::Native),
        (stranger(1, 1), Encoding::Memberlist),
    ] {
        let mut single = auto(|config| config.swim.probe_interval = 600 * SECOND);
        single.hear(1, &[Message::Alive(member)]);
        single.wait(5 * SECOND);
        sent(&mut single);
        assert_eq!(single.node.stats().encoding, spoken);
        for encoding in [Encoding::Native, Encoding::Memberlist] {
            let hear = |single: &mut SingleNode, messages: &[Message]| match encoding {
                Encoding::Native => single.hear(1, messages),
                Encoding::Memberlist => hear_memberlist(single, 1, messages),
            };
            hear(&mut single, &[ping(7)]);
            assert_eq!(
                encodings(&mut single),
                [encoding],
                "an ack where {spoken} is spoken"
            );
            // The node's own ping goes to an unknown address in memberlist encoding. Nack and ack
            // use the encoding of the request.
            hear(&mut single, &[ask(8)]);
            let pings = sent(&mut single);
            assert_eq!(
                (pings[0].to, pings[0].encoding),
                (addr(9), Encoding::Memberlist)
            );
            let [Message::Ping(Ping { seq, .. })] = pings[0].messages[..] else {
                panic!("a ping")
            };
            single.wait(Duration::from_millis(450));
            assert_eq!(
                encodings(&mut single),
                [encoding],
                "a nack where {spoken} is spoken"
            );
            hear_memberlist(
                &mut single,
                9,
                &[Message::Ack(Ack {
                    seq,
                    coordinate: None,
                })],
            );
            assert_eq!(
                encodings(&mut single),
                [encoding],
                "a forwarded ack where {spoken} is spoken"
            );
        }
    }
}

#[test]
fn a_packet_in_the_other_encoding_carries_nothing_else() {
    let mut single = auto(|config| config.swim.gossip_interval = 600 * SECOND);
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    single.meet(1);
    for (encoding, messages) in [(Encoding::Memberlist, 1), (Encoding::Native, 3)] {
        sent(&mut single);
        match encoding {
            Encoding::Native => single.hear(1, &[members_ping(1, 7)]),
            Encoding::Memberlist => hear_memberlist(&mut single, 1, &[members_ping(1, 7)]),
        }
        let [ack] = &sent(&mut single)[..] else {
            panic!("one ack")
        };
        assert_eq!((ack.encoding, ack.messages.len()), (encoding, messages));
    }
}

#[test]
fn what_waits_is_encoded_anew_at_a_switch_and_keeps_its_count() {
    let mut single = auto(|config| {
        config.swim.gossip_interval = 10 * SECOND;
        config.swim.gossip_nodes = 1;
        config.swim.gossip_to_dead = Duration::ZERO;
        config.swim.probe_interval = 600 * SECOND;
    });
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    single.command(Command::UserEvent {
        name: (*b"deploy").into(),
        payload: (*b"v1").into(),
        coalesce: false,
    });
    let spread = |single: &mut SingleNode, encoding| -> Vec<Message> {
        single.wait(10 * SECOND);
        let sent = sent(single);
        assert!(
            sent.iter().all(|sent| sent.encoding == encoding) && sent.len() <= 2,
            "{encoding}"
        );
        sent.into_iter().flat_map(|sent| sent.messages).collect()
    };
    sent(&mut single);
    let event = |messages: &[Message]| {
        messages
            .iter()
            .any(|message| matches!(message, Message::Serf(SerfMessage::Event(event)) if *event.name == *b"deploy"))
    };
    // The event is sent 4 x ceil(log10(n + 1)) = 4 times in total, across all changes of the
    // encoding. With two other members, one round sends it twice.
    assert!(event(&spread(&mut single, Encoding::Native)));
    single.hear(1, &[Message::Alive(stranger(2, 1))]);
    assert!(event(&spread(&mut single, Encoding::Memberlist)));
    single.hear(1, &[Message::Dead(accused(2, 1, 2))]);
    assert!(event(&spread(&mut single, Encoding::Native)));
    assert!(!event(&spread(&mut single, Encoding::Native)));
    assert_eq!(single.node.stats().event_queue, 0);
}

#[test]
fn a_message_of_the_layer_above_is_passed_on_as_it_came() {
    let mut single = auto(|config| config.compress = false);
    single.hear(
        1,
        &[
            Message::Alive(stranger(1, 1)),
            Message::Alive(stranger(2, 1)),
        ],
    );
    // The message has an unknown field and another field order than ours.
    let mut writer = Writer::append_to(Dialect::Gossip, vec![8, 3]);
    writer
        .map(5)
        .text("Name")
        .text("deploy")
        .text("Zone")
        .text("east")
        .text("LTime")
        .uint(9)
        .text("Payload")
        .nil();
    writer.text("CC").boolean(true);
    let original = writer.finish();
    single.give(Stimulus::Datagram {
        from: addr(1),
        bytes: &original,
    });
    single.wait(SECOND);
    let carries = |sent: &Sent| {
        sent.bytes
            .windows(original.len())
            .any(|window| *window == *original)
    };
    let all = sent(&mut single);
    assert!(all.iter().any(carries), "the bytes as they came");
    // With native as the active encoding, the decoded message is encoded again.
    let mut single = auto(|_| ());
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    single.give(Stimulus::Datagram {
        from: addr(1),
        bytes: &original,
    });
    let event = UserEvent {
        ltime: LamportTime(9),
        name: (*b"deploy").into(),
        payload: [].into(),
        coalesce: true,
    };
    assert!(single.gossips(&Message::Serf(SerfMessage::Event(event))));
}

#[test]
fn a_member_that_is_gone_hears_in_memberlists_encoding_what_is_said_of_it() {
    let mut single = auto(|config| config.swim.probe_interval = 600 * SECOND);
    single.hear(
        1,
        &[Message::Alive(alive(1, 1)), Message::Alive(alive(2, 1))],
    );
    single.wait(5 * SECOND);
    sent(&mut single);
    single.hear(1, &[Message::Dead(accused(2, 1, 1))]);
    single.wait(2 * SECOND);
    let sent = sent(&mut single);
    let verdict = Message::Dead(accused(2, 1, 1));
    for (to, encoding) in [(addr(1), Encoding::Native), (addr(2), Encoding::Memberlist)] {
        let heard = sent.iter().find(|sent| sent.to == to).expect("gossip");
        assert_eq!(heard.encoding, encoding);
        assert!(heard.messages.contains(&verdict), "{:?}", heard.messages);
    }
}

/// Takes the writes to streams since the last call. Returns the stream and the encoding of each.
fn written(single: &mut SingleNode) -> Vec<(StreamId, Option<Encoding>)> {
    let mut all = Vec::new();
    single.out.retain(|output| match output {
        Output::Stream {
            id,
            action: StreamAction::Write(bytes),
            ..
        } => {
            all.push((*id, stream_encoding(bytes, id.is_ours())));
            false
        }
        _ => true,
    });
    all
}

/// Streams that were opened since the last call.
fn connects(single: &mut SingleNode) -> Vec<(StreamId, SocketAddr)> {
    let mut all = Vec::new();
    single.out.retain(|output| match output {
        Output::Stream {
            id,
            action: StreamAction::Connect(to),
            ..
        } => {
            all.push((*id, *to));
            false
        }
        _ => true,
    });
    all
}

#[test]
fn joins_and_stream_pings_open_in_memberlists_encoding_whatever_is_spoken() {
    let mut single = auto(|_| ());
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    single.command(Command::Join {
        targets: vec!["10.0.0.9".into()],
        replay: false,
    });
    let [(id, to)] = connects(&mut single)[..] else {
        panic!("one join")
    };
    assert_eq!(to, addr(9));
    single.give(Stimulus::Stream {
        id,
        event: StreamEvent::Connected,
    });
    assert_eq!(written(&mut single), [(id, Some(Encoding::Memberlist))]);
    // No member acknowledges the probe, so the node also pings over a stream.
    let mut opened = Vec::new();
    while opened.is_empty() && single.now < Time::ZERO + 3 * SECOND {
        single.wait(Duration::from_millis(50));
        opened = connects(&mut single);
    }
    let [(id, to)] = opened[..] else {
        panic!("a stream ping")
    };
    assert_eq!(to, addr(1));
    single.give(Stimulus::Stream {
        id,
        event: StreamEvent::Connected,
    });
    assert_eq!(written(&mut single), [(id, Some(Encoding::Memberlist))]);
}

#[test]
fn a_native_exchange_that_fails_is_repeated_once_in_memberlists_encoding() {
    for event in [StreamEvent::Closed, StreamEvent::Failed(StreamError::Reset)] {
        let mut single = auto(|config| config.swim.probe_interval = 6_000 * SECOND);
        single.hear(1, &[Message::Alive(alive(1, 1))]);
        let mut opened = Vec::new();
        for _ in 0..70 {
            single.wait(SECOND);
            opened.extend(connects(&mut single));
            if !opened.is_empty() {
                break;
            }
        }
        let (first, to) = opened.remove(0);
        assert_eq!(to, addr(1));
        single.give(Stimulus::Stream {
            id: first,
            event: StreamEvent::Connected,
        });
        assert_eq!(written(&mut single), [(first, Some(Encoding::Native))]);
        single.out.clear();
        single.give(Stimulus::Stream { id: first, event });
        let [(second, to)] = connects(&mut single)[..] else {
            panic!("it is repeated")
        };
        assert_eq!(to, addr(1));
        assert!(
            !single
                .logs()
                .iter()
                .any(|log| matches!(log, Log::PushPullFailed(..))),
            "nothing has failed yet"
        );
        single.give(Stimulus::Stream {
            id: second,
            event: StreamEvent::Connected,
        });
        assert_eq!(written(&mut single), [(second, Some(Encoding::Memberlist))]);
        single.give(Stimulus::Stream { id: second, event });
        assert!(connects(&mut single).is_empty(), "once");
        assert!(
            single
                .logs()
                .iter()
                .any(|log| matches!(log, Log::PushPullFailed(..)))
        );
    }
}

#[test]
fn a_stream_is_answered_in_the_encoding_of_its_question() {
    for encoding in [Encoding::Native, Encoding::Memberlist] {
        let mut single = auto(|_| ());
        let id = StreamId(1);
        single.give(Stimulus::Stream {
            id,
            event: StreamEvent::Accepted { from: addr(9) },
        });
        let Message::Ping(ping) = ping(5) else {
            unreachable!("a ping")
        };
        let question = villein_core::internal::wire::seal_stream(
            encoding,
            &StreamMessage::Ping(ping),
            ENVELOPE,
            [0; 12],
            true,
            true,
        );
        single.give(Stimulus::Stream {
            id,
            event: StreamEvent::Bytes(&question),
        });
        assert_eq!(written(&mut single), [(id, Some(encoding))]);
    }
}

#[test]
fn who_speaks_memberlist_alone_understands_nothing_else_and_says_so() {
    let mut single = SingleNode::new(|config| config.wire = Wire::Memberlist);
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    assert_eq!(
        (single.node.members().len(), single.node.stats().rejected),
        (1, 1)
    );
    let why = WireError::NotSpoken(Encoding::Native);
    assert!(single.logs().contains(&Log::Rejected(addr(1), why.clone())));
    assert_eq!(
        std::format!("{why}"),
        "the peer speaks native, this agent only memberlist (-wire=memberlist)"
    );
    hear_memberlist(&mut single, 1, &[Message::Alive(alive(1, 1))]);
    single.wait(2 * SECOND);
    assert_eq!(
        encodings(&mut single),
        [Encoding::Memberlist],
        "although the other shows the sign"
    );
    assert!(
        !tags::shows_native(&Meta::new(own_meta(&single))),
        "and shows none itself"
    );
}

#[test]
fn who_speaks_native_alone_takes_no_stranger_in() {
    let mut single = SingleNode::new(|_| ());
    hear_memberlist(
        &mut single,
        1,
        &[Message::Alive(alive(1, 1)), Message::Alive(stranger(2, 1))],
    );
    assert!(single.belief(1).is_some() && single.belief(2).is_none());
    assert!(single.logs().contains(&Log::NotNative(name(2))));
    single.wait(2 * SECOND);
    assert_eq!(encodings(&mut single), [Encoding::Native]);
}

/// Returns the node's own metadata.
fn own_meta(single: &SingleNode) -> Vec<u8> {
    let own = single.node.config();
    own.encode_tags(&single.node.tags())
        .expect("short tags")
        .as_bytes()
        .to_vec()
}

#[test]
fn the_sign_is_left_out_where_there_is_no_room_or_no_tags() {
    let with = |bytes: usize| Tags::from([(b"k".to_vec(), vec![b'x'; bytes])]);
    let config = config(0, Profile::Lan);
    // Magic, map header, key with its header, value header of three bytes: 7 bytes and the value.
    for (bytes, total, shown) in [(502, 512, true), (503, 510, false), (505, 512, false)] {
        let meta = config.encode_tags(&with(bytes)).expect("short enough");
        assert_eq!(
            (meta.as_bytes().len(), tags::shows_native(&meta)),
            (total, shown),
            "{bytes}"
        );
        assert_eq!(tags::decode(&meta), with(bytes));
    }
    assert!(config.encode_tags(&with(506)).is_err());
    let old = Config {
        versions: Versions([1, 5, 2, 2, 5, 2]),
        ..config
    };
    let meta = old
        .encode_tags(&Tags::from([(b"role".to_vec(), b"web".to_vec())]))
        .expect("short");
    assert_eq!(meta.as_bytes(), b"web");
    // A marker with another version does not count.
    let mut later = signed(&Tags::new()).as_bytes().to_vec();
    *later.last_mut().expect("the version") += 1;
    assert!(!tags::shows_native(&Meta::new(later)));
}

#[test]
fn a_checksum_stands_before_gossip_to_members_that_know_it_and_before_no_ping() {
    for (max, with_crc) in [(5, true), (4, false)] {
        let mut single = auto(|_| ());
        let versions = Versions([1, max, 2, 2, 5, 5]);
        hear_memberlist(
            &mut single,
            1,
            &[Message::Alive(Alive {
                versions,
                ..stranger(1, 1)
            })],
        );
        single.wait(Duration::from_millis(900));
        let is_crc = |sent: &&Sent| sent.bytes.first() == Some(&12);
        let (pings, gossip): (Vec<Sent>, Vec<Sent>) = sent(&mut single)
            .into_iter()
            .partition(|sent| matches!(sent.messages.first(), Some(Message::Ping(_))));
        assert!(!pings.is_empty() && !gossip.is_empty());
        assert_eq!(pings.iter().filter(is_crc).count(), 0);
        assert_eq!(
            gossip.iter().filter(is_crc).count(),
            if with_crc { gossip.len() } else { 0 },
            "maximum {max}"
        );
        // A ping that carries a suspicion of its target has a checksum.
        hear_memberlist(&mut single, 1, &[Message::Suspect(accused(1, 1, 2))]);
        single.wait(2 * SECOND);
        let suspected: Vec<Sent> = sent(&mut single)
            .into_iter()
            .filter(|sent| matches!(sent.messages[..], [Message::Ping(_), Message::Suspect(_)]))
            .collect();
        assert!(!suspected.is_empty() && suspected.iter().all(|sent| is_crc(&sent) == with_crc));
    }
}

#[test]
fn what_is_accepted_does_not_depend_on_what_is_spoken() {
    for wire in [Wire::Native, Wire::Memberlist] {
        let mut single = SingleNode::new(|config| config.wire = wire);
        // Two bytes of name and 480 of payload are 512 in memberlist's encoding (gossip-wire.md
        // 6.8).
        for (payload, answer) in [
            (480, Reply::EventSent),
            (
                481,
                Reply::Failed(CommandError::EncodedEventTooLong {
                    limit: limits::USER_EVENT_BYTES_MAX.min(512),
                }),
            ),
        ] {
            let event = Command::UserEvent {
                name: (*b"ab").into(),
                payload: vec![0; payload].into(),
                coalesce: false,
            };
            single.command(event);
            assert_eq!(single.replies(), [answer], "{wire}: {payload}");
        }
    }
}

#[test]
fn a_packet_of_another_label_names_both() {
    let mut single = auto(|config| config.label = b"blue"[..].into());
    let bytes = packet(&[ping(1)]);
    single.give(Stimulus::Datagram {
        from: addr(1),
        bytes: &bytes,
    });
    let [Log::Rejected(_, error)] = &single.logs()[..] else {
        panic!("{:?}", single.logs())
    };
    assert_eq!(
        std::format!("{error}"),
        "label mismatch: theirs is '', ours is 'blue'"
    );
    assert_eq!(
        single.belief(0).map(|(state, _)| state),
        Some(SwimState::Alive)
    );
}

#[test]
fn a_bare_ping_is_relayed_to_a_known_member_and_no_other_query_is() {
    let mut single = SingleNode::with_peers(1, |_| ());
    let ping = Query::bare_ping(LamportTime(0), villein_core::QueryId(5), reply_to(77));
    let relayed = |to: usize, query: Query| {
        let (to, node) = (addr(to).into(), name(1));
        Message::Serf(SerfMessage::RelayedPing(
            RelayedPing { to, node, query }.into(),
        ))
    };
    let (mut gossiped, mut other) = (ping.clone(), ping.clone());
    gossiped.no_broadcast = false;
    other.name = b"deploy".as_slice().into();
    for refused in [
        relayed(1, gossiped),
        relayed(1, other),
        relayed(66, ping.clone()),
    ] {
        hear_memberlist(&mut single, 77, &[refused]);
        assert_eq!(single.sent(), []);
    }
    hear_memberlist(&mut single, 77, &[relayed(1, ping.clone())]);
    assert_eq!(
        single.sent(),
        [(addr(1), Message::Serf(SerfMessage::Query(ping.into())))]
    );
}
