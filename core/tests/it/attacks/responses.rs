//! Attacks that repeat requests or use other members' names (threat-model.md).

use crate::*;

const KEY: [u8; 16] = [7; 16];

/// Sends a query from the node and returns it as gossiped.
fn send_query(single: &mut SingleNode) -> Query {
    single.command(ask(question("load")));
    single.wait(SECOND / 2);
    single.sent_query()
}

#[test]
fn an_answer_in_our_own_name_is_believed_of_nobody_else() {
    let mut single = SingleNode::new(|_| ());
    single.meet(1);
    let query = send_query(&mut single);
    single.out.clear();
    [0, 1]
        .into_iter()
        .for_each(|from| single.answer(&query, from, b"forged"));
    let warned = single
        .logs()
        .iter()
        .filter(|log| matches!(log, Log::OwnResponse(_)))
        .count();
    assert_eq!(warned, 1);
    assert_eq!(
        single.replies(),
        [Reply::QueryResponse {
            from: name(1),
            payload: (*b"forged").into()
        }]
    );
}

#[test]
fn so_many_pings_a_second_go_to_addresses_where_no_member_has_proved_to_be() {
    let mut single = SingleNode::new(|config| config.swim.gossip_nodes = 0);
    single.meet(1);
    single.sent();
    let victim = SocketAddr::from(([192, 0, 2, 1], 53));
    let pinged = |single: &mut SingleNode, wanted: SocketAddr| {
        single
            .sent()
            .iter()
            .filter(|(to, message)| *to == wanted && matches!(message, Message::Ping(_)))
            .count()
    };
    let most = limits::UNPROVEN_PINGS_PER_SECOND_MAX as usize;
    (0..most).for_each(|_| single.hear(9, &[indirect_ping(1, "x", victim)]));
    assert_eq!(
        (
            pinged(&mut single, victim),
            single.drops("pings for others to unproven addresses")
        ),
        (most, 0)
    );
    // Neither a member's name nor an alive message proves that a member has this address.
    single.hear(9, &[indirect_ping(1, name(1), victim)]);
    single.hear(
        9,
        &[Message::Alive(Alive {
            node: "x".into(),
            addr: victim.into(),
            ..alive(0, 1)
        })],
    );
    single.hear(9, &[indirect_ping(1, "x", victim)]);
    assert_eq!(
        (
            pinged(&mut single, victim),
            single.drops("pings for others to unproven addresses")
        ),
        (0, 1)
    );
    (0..100).for_each(|_| single.hear(9, &[indirect_ping(1, name(1), addr(1))]));
    assert_eq!(
        pinged(&mut single, addr(1)),
        100,
        "a member is pinged as often as others want it"
    );
    single.wait(SECOND);
    single.sent();
    single.hear(9, &[indirect_ping(1, "y", victim)]);
    assert_eq!(
        pinged(&mut single, victim),
        1,
        "the allowance refills with time"
    );
    single.works_on();
}

#[test]
fn acks_with_guessed_numbers_hide_no_failure() {
    let mut single = SingleNode::new(|_| ());
    single.meet(1);
    let mut last = 0;
    for _ in 0..600 {
        // An indirect ping to the attacker's own address reveals the current sequence number.
        single.sent();
        single.hear(9, &[indirect_ping(1, name(9), addr(9))]);
        for (to, message) in single.sent() {
            if let Message::Ping(ping) = message
                && to == addr(9)
            {
                last = ping.seq.0;
            }
        }
        let seqs = (0..64).map(|ahead| SeqNo(last.wrapping_add(ahead).wrapping_sub(32)));
        let acks: Vec<Message> = seqs
            .map(|seq| {
                Message::Ack(Ack {
                    seq,
                    coordinate: None,
                })
            })
            .collect();
        single.hear(9, &acks);
        single.wait(SECOND / 10);
    }
    assert_eq!(single.status(1), Some(Status::Failed));
}

#[test]
fn a_recorded_ping_uses_up_few_nonces_unless_it_comes_from_a_member() {
    let mut single = SingleNode::new(|config| config.keys = [key(&KEY)].into());
    single.meet(1);
    single.is_told(
        1,
        PushPull {
            join: false,
            ..view_of([1, 2])
        },
    );
    let recorded = sealed(&[ping(1)], &KEY);
    let mut acks = |from: SocketAddr| {
        single.out.clear();
        (0..5_000).for_each(|_| {
            single.give(Stimulus::Datagram {
                from,
                bytes: &recorded,
            })
        });
        single
            .out
            .iter()
            .filter(|output| matches!(output, Output::Datagram { to, .. } if *to == from))
            .count()
    };
    assert_eq!(acks(addr(99)), limits::PINGS_PER_SECOND_MAX as usize);
    assert_eq!(acks(addr(98)), 0, "a forged address gets no more");
    assert_eq!(acks(addr(1)), 5_000, "a member is always answered");
    assert_eq!(
        acks(addr(2)),
        limits::AIMED_PINGS_PER_SECOND_MAX as usize,
        "the member may be invented"
    );
    single.wait(2 * SECOND);
    single.give(Stimulus::Datagram {
        from: addr(99),
        bytes: &recorded,
    });
    assert!(
        single
            .out
            .iter()
            .any(|output| matches!(output, Output::Datagram { to, .. } if *to == addr(99)))
    );
}

#[test]
fn members_that_never_pinged_before_are_answered_when_all_ping_at_once() {
    let mut single = SingleNode::new(|_| ());
    single.is_told(1, view_of(1..1_000));
    let answers = |single: &mut SingleNode, from: usize, count: usize| {
        let source = Some(reply_to(from));
        let ping = Message::Ping(Ping {
            seq: SeqNo(1),
            node: name(0),
            source,
        });
        single.out.clear();
        (0..count).for_each(|_| single.hear(from, std::slice::from_ref(&ping)));
        single
            .sent()
            .iter()
            .filter(|(to, message)| *to == addr(from) && matches!(message, Message::Ack(_)))
            .count()
    };
    assert_eq!(
        answers(&mut single, 1_001, 300),
        limits::PINGS_PER_SECOND_MAX as usize,
        "nobody is listed there"
    );
    for from in 2..1_000 {
        assert_eq!(answers(&mut single, from, 2), 2);
    }
    let most = limits::AIMED_PINGS_PER_SECOND_MAX as usize;
    assert_eq!(
        answers(&mut single, 2, 100),
        most - 2,
        "the member may be invented"
    );
}

const MEMBERS: usize = 10_000;

/// Returns a node of a large cluster that sends nothing by itself.
fn seed() -> SingleNode {
    let mut single = SingleNode::new(|config| {
        config.swim.gossip_nodes = 0;
        config.swim.probe_interval = 3_600 * SECOND;
    });
    single.is_told(1, view_of(1..MEMBERS));
    single.out.clear();
    single
}

/// Delivers joins that do not prove their host, each on a stream of its own.
fn replay_joins(single: &mut SingleNode, streams: std::ops::Range<u64>) {
    for stream in streams {
        single.accept(stream, addr(MEMBERS + 9));
        single.receive_state(stream, view_of([]));
    }
}

/// Takes the streams that have got the member list, and the number of those that have got an error.
fn answered(single: &mut SingleNode) -> (Vec<u64>, usize) {
    let (mut lists, mut errors) = (Vec::new(), 0);
    for output in single.out.drain(..) {
        match output {
            Output::Stream {
                id,
                action: StreamAction::Write(bytes),
                ..
            } if !id.is_ours() && bytes.len() > MEMBERS => lists.push(id.0 / 2),
            Output::Stream {
                id,
                action: StreamAction::Write(_),
                ..
            } if !id.is_ours() => errors += 1,
            _ => (),
        }
    }
    (lists, errors)
}

#[test]
fn recorded_joins_wait_for_their_turn_and_cannot_keep_a_member_busy() {
    let mut single = seed();
    replay_joins(&mut single, 100..160);
    assert_eq!(answered(&mut single), (Vec::from_iter(100..125), 0));
    (0..3).for_each(|_| single.is_told(1, view_of([])));
    assert_eq!(answered(&mut single).0, [1; 3], "a member never waits");
    single.wait(SECOND);
    assert_eq!(answered(&mut single), (Vec::from_iter(125..150), 0));
    replay_joins(&mut single, 160..161);
    single.wait(SECOND);
    assert_eq!(answered(&mut single), (Vec::from_iter(150..161), 0));
    assert_eq!(single.node.stats().dropped, 0);
}

#[test]
fn a_joiner_that_proves_its_host_does_not_wait() {
    let mut single = seed();
    replay_joins(&mut single, 100..130);
    answered(&mut single);
    single.meet(MEMBERS + 1);
    assert_eq!(answered(&mut single).0, [MEMBERS as u64 + 1]);
}

#[test]
fn a_join_whose_turn_does_not_come_in_time_is_refused() {
    let mut single = SingleNode::new(|config| config.swim.stream_timeout = SECOND / 10);
    single.is_told(1, view_of(1..MEMBERS));
    single.out.clear();
    replay_joins(&mut single, 100..130);
    single.wait(SECOND / 10);
    assert_eq!(single.drops("members listed for unproven addresses"), 1);
    assert_eq!(answered(&mut single), (Vec::from_iter(100..128), 2));
}

#[test]
fn a_member_that_joins_from_another_address_is_pinged_at_once_where_it_says_it_is() {
    let mut single = SingleNode::new(|_| ());
    for number in [1, 2] {
        single.is_told(50, view_of([number]));
        let is_ping = |(to, message): &(SocketAddr, Message)| {
            *to == addr(number)
                && matches!(message, Message::Ping(Ping { node, .. }) if *node == name(number))
        };
        assert!(single.sent().iter().any(is_ping), "{number}");
    }
}
