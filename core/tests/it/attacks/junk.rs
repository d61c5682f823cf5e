//! Rate limit for undecodable packets from one source, and protection of members against forged
//! ones.

use std::net::IpAddr;

use crate::*;

const JUNK: &[u8] = &[0xff, 1, 2, 3];

fn ping(source: Option<ReplyTo>) -> Message {
    Message::Ping(Ping {
        seq: SeqNo(7),
        node: name(0),
        source,
    })
}

/// Delivers a message from `from` and returns the destination of the ack. Returns `None` if the
/// node sends no ack.
fn answered(single: &mut SingleNode, from: SocketAddr, message: &Message) -> Option<SocketAddr> {
    single.sent();
    single.give(Stimulus::Datagram {
        from,
        bytes: &packet(std::slice::from_ref(message)),
    });
    single
        .sent()
        .into_iter()
        .find(|(_, message)| matches!(message, Message::Ack(_)))
        .map(|(to, _)| to)
}

fn flood(single: &mut SingleNode, from: SocketAddr, count: u32) {
    for _ in 0..count {
        single.give(Stimulus::Datagram { from, bytes: JUNK });
    }
}

#[test]
fn a_source_of_junk_is_not_read_until_its_second_is_over() {
    let mut single = SingleNode::new(|_| ());
    flood(&mut single, addr(1), limits::JUNK_PER_SECOND_MAX - 1);
    assert_eq!(
        answered(&mut single, addr(1), &ping(None)),
        Some(addr(1)),
        "one below the bound"
    );
    flood(&mut single, addr(1), 1);
    assert_eq!(
        answered(&mut single, addr(1), &ping(None)),
        None,
        "at the bound"
    );
    assert_eq!(
        answered(&mut single, addr(2), &ping(None)),
        Some(addr(2)),
        "others are read"
    );
    single.node = Node::restore_exact(&single.node.checkpoint()).expect("restores");
    assert_eq!(answered(&mut single, addr(1), &ping(None)), None);
    let read = u64::from(limits::JUNK_PER_SECOND_MAX);
    assert_eq!(
        single.node.stats().rejected,
        read + 2,
        "what is not read counts too"
    );
    single.now = single.now + SECOND;
    assert_eq!(
        answered(&mut single, addr(1), &ping(None)),
        Some(addr(1)),
        "the second is over"
    );
    flood(&mut single, addr(1), limits::JUNK_PER_SECOND_MAX + 5);
    single.now = single.now + SECOND;
    flood(&mut single, addr(1), 1);
    let mut logs = single.logs();
    logs.retain(|log| !matches!(log, Log::CallBack(_)));
    let flooded = Log::Rejected(addr(1), WireError::Magic(0xff));
    assert!(
        logs.contains(&flooded) && logs.len() <= 5,
        "a line a second: {logs:?}"
    );
}

#[test]
fn a_datagram_that_could_not_be_read_is_repeated_without_its_bytes() {
    let mut single = SingleNode::new(|_| ());
    let mut again = Node::restore_exact(&single.node.checkpoint()).expect("restores");
    // The last packets exceed the limit and are dropped unread.
    for number in 0..limits::JUNK_PER_SECOND_MAX + 5 {
        let outputs = single.node.handle(Input {
            at: single.now,
            stimulus: Stimulus::Datagram {
                from: addr(1),
                bytes: JUNK,
            },
        });
        let stimulus = single.node.unusable().expect("it could not be read");
        assert_eq!(
            again.handle(Input {
                at: single.now,
                stimulus
            }),
            outputs,
            "{number}"
        );
    }
    assert_eq!(again.checkpoint(), single.node.checkpoint());
    answered(&mut single, addr(2), &ping(None));
    assert!(single.node.unusable().is_none(), "a ping can be read");
}

#[test]
fn nobody_silences_a_member_by_junk_in_its_name() {
    let mut single = SingleNode::with_peers(1, |_| ());
    flood(&mut single, addr(1), limits::JUNK_PER_SECOND_MAX * 4);
    assert_eq!(answered(&mut single, addr(1), &ping(None)), Some(addr(1)));
    let other_port = SocketAddr::new(addr(1).ip(), 9);
    flood(&mut single, other_port, limits::JUNK_PER_SECOND_MAX * 4);
    assert_eq!(
        answered(&mut single, addr(1), &ping(None)),
        Some(addr(1)),
        "nor from another port of its host"
    );
}

#[test]
fn more_sources_than_are_watched_harm_nobody() {
    let mut single = SingleNode::new(|_| ());
    for host in 0..2 * limits::JUNK_SOURCES_MAX {
        let bytes = [
            10,
            9,
            u8::try_from(host / 200).expect("small"),
            u8::try_from(host % 200).expect("small"),
        ];
        flood(
            &mut single,
            SocketAddr::new(IpAddr::from(bytes), 7946),
            limits::JUNK_PER_SECOND_MAX,
        );
    }
    assert_eq!(answered(&mut single, addr(1), &ping(None)), Some(addr(1)));
    let most = limits::JUNK_SOURCES_MAX * 64;
    assert!(
        single.node.checkpoint_exact().len() < most,
        "what is remembered is bounded: {} bytes",
        single.node.checkpoint_exact().len()
    );
}

#[test]
fn an_answer_goes_to_who_asked_and_to_no_third() {
    let mut single = SingleNode::new(|_| ());
    let third = reply_to(5);
    assert_eq!(
        answered(&mut single, addr(1), &ping(Some(third.clone()))),
        Some(addr(1)),
        "a stranger is named"
    );
    let port = SocketAddr::new(addr(1).ip(), 1234);
    assert_eq!(
        answered(&mut single, port, &ping(Some(reply_to(1)))),
        Some(addr(1)),
        "another port of the same host"
    );
    single.hear(1, &[Message::Alive(alive(5, 1))]);
    assert_eq!(
        answered(&mut single, addr(1), &ping(Some(third.clone()))),
        Some(addr(5)),
        "a member, where we know it"
    );
    let moved = ReplyTo {
        addr: GossipAddr::from(addr(6)),
        ..third
    };
    assert_eq!(
        answered(&mut single, addr(1), &ping(Some(moved.clone()))),
        Some(addr(1)),
        "a member, but elsewhere"
    );
    // The same rule applies to the nack for an indirect ping.
    let ask = IndirectPing {
        seq: SeqNo(8),
        node: name(5),
        target: GossipAddr::from(addr(5)),
        nack: true,
        source: Some(moved),
    };
    single.hear(1, &[Message::IndirectPing(ask)]);
    single.wait(SECOND);
    let nack = single
        .sent()
        .into_iter()
        .find(|(_, message)| matches!(message, Message::Nack(_)));
    assert_eq!(nack.map(|(to, _)| to), Some(addr(1)));
}
