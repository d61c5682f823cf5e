//! Limits on a node's state: behaviour at the limit, one item beyond it, and normal operation
//! afterwards.

use std::net::Ipv4Addr;

use villein_core::error::JoinError;
use villein_core::internal::wire::{memberlist, native};

use crate::*;

/// Returns the header of an unencrypted stream frame with a body of `len` bytes.
fn head(len: usize) -> Vec<u8> {
    let len = u32::try_from(len)
        .expect("a length of the frame")
        .to_be_bytes();
    [&[native::MAGIC, native::VERSION, 0][..], &len].concat()
}

#[test]
fn more_inbound_streams_than_the_bound_are_aborted_and_logged_once_a_second() {
    let most = limits::STREAMS_IN_MAX as u64;
    let mut single = SingleNode::new(|_| ());
    (0..most).for_each(|number| single.accept(number, addr(1)));
    assert_eq!(single.aborted(), [0; 0]);
    single.accept(most, addr(1));
    assert_eq!(
        single.aborted(),
        [1],
        "the oldest one that has sent nothing"
    );
    (most + 1..most + 50).for_each(|number| single.accept(number, addr(1)));
    assert_eq!(
        (single.drops("inbound streams"), single.node.stats().dropped),
        (1, 50)
    );
    single.now = single.now + SECOND;
    single.accept(most + 50, addr(1));
    assert_eq!(
        (single.drops("inbound streams"), single.node.stats().dropped),
        (2, 51)
    );
    single.stream(StreamId(most * 2 + 1), StreamEvent::Closed);
    single.aborted();
    single.accept(most + 51, addr(2));
    assert_eq!(single.aborted(), [0; 0], "a stream that ends makes room");
    single.works_on();
}

#[test]
fn where_there_is_no_room_the_source_with_most_streams_gives_way_to_others() {
    let most = limits::STREAMS_IN_MAX as u64;
    let mut single = SingleNode::new(|_| ());
    single.accept(0, addr(2));
    (1..most).for_each(|number| single.accept(number, addr(1)));
    (most..most + 3).for_each(|number| single.accept(number, addr(3)));
    assert_eq!(single.aborted(), [3, 5, 7], "the oldest of the first");
    assert_eq!(
        (single.drops("inbound streams"), single.node.stats().dropped),
        (1, 3)
    );
    (most + 3..most * 2).for_each(|number| single.accept(number, addr(3)));
    let others = single
        .aborted()
        .into_iter()
        .filter(|id| *id < most * 2)
        .count();
    assert_eq!(others as u64, most / 2 - 1 - 3, "and no more than half");
    single.works_on();
}

/// Each reconnect attempt to a failed member opens another stream. No peer responds, and the stream
/// timeout is longer than the test.
#[test]
fn one_more_outbound_stream_than_the_bound_is_not_opened() {
    let mut single = SingleNode::new(|config| {
        config.swim.stream_timeout = limits::DURATION_MAX;
        config.serf.reconnect_interval = SECOND;
        config.serf.reconnect_timeout = limits::DURATION_MAX;
    });
    for number in 1..=3 {
        single.hear(
            1,
            &[
                Message::Alive(alive(number, 1)),
                Message::Dead(accused(number, 1, 9)),
            ],
        );
    }
    single.wait(Duration::from_secs(limits::STREAMS_OUT_MAX as u64));
    assert_eq!(
        (single.dials().len(), single.drops("outbound streams")),
        (limits::STREAMS_OUT_MAX, 0)
    );
    single.wait(SECOND);
    assert_eq!(
        (single.dials().len(), single.drops("outbound streams")),
        (0, 1)
    );
    single.refuse(StreamId(2));
    single.wait(SECOND);
    assert_eq!(single.dials().len(), 1, "a stream that ends makes room");
    single.works_on();
}

#[test]
fn a_stream_brings_up_to_its_bound_and_not_a_byte_more() {
    let mut single = SingleNode::new(|_| ());
    let body = limits::STREAM_BYTES_MAX - head(0).len();
    single.accept(0, addr(1));
    single.stream(StreamId(1), StreamEvent::Bytes(&head(body)));
    let most = vec![0; body - 1];
    single.stream(StreamId(1), StreamEvent::Bytes(&most));
    assert!(
        !single
            .out
            .iter()
            .any(|output| matches!(output, Output::Stream { .. })),
        "one byte is still to come"
    );
    single.stream(StreamId(1), StreamEvent::Bytes(&[0, 0]));
    let error = WireError::TooLong {
        bytes: limits::STREAM_BYTES_MAX as u64 + 1,
    };
    let is_rejected = |log: &Log| matches!(log, Log::StreamRejected(_, reason) if *reason == error);
    assert!(single.logs().iter().any(is_rejected), "{:?}", single.logs());
    let is_end = |output: &Output| {
        matches!(
            output,
            Output::Stream {
                action: StreamAction::Finish,
                ..
            }
        )
    };
    assert!(
        single.out.iter().any(is_end),
        "the peer is told why and the stream ends"
    );
    single.works_on();
}

/// Opens stream `number` from host `host` and delivers `bytes` bytes of an incomplete frame.
fn fill(single: &mut SingleNode, number: u64, host: u8, bytes: usize) {
    let from = SocketAddr::from((Ipv4Addr::new(10, 9, 9, host), 1_000 + number as u16));
    single.accept(number, from);
    let mut frame = head(limits::STREAM_BYTES_MAX - 7);
    frame.resize(bytes, 0);
    single.stream(StreamId(number * 2 + 1), StreamEvent::Bytes(&frame));
}

#[test]
fn over_the_bound_of_all_streams_the_newest_of_who_holds_most_goes() {
    const MIB: usize = 1 << 20;
    let mut single = SingleNode::new(|_| ());
    fill(&mut single, 0, 1, 19 * MIB);
    fill(&mut single, 1, 2, 18 * MIB);
    fill(&mut single, 2, 1, 9 * MIB);
    fill(&mut single, 3, 3, limits::STREAMS_BYTES_MAX - 46 * MIB);
    assert_eq!(
        (single.aborted(), single.drops("bytes of all streams")),
        (vec![], 0)
    );
    single.stream(StreamId(7), StreamEvent::Bytes(&[0]));
    assert_eq!(
        single.aborted(),
        [5],
        "host 1 holds most: its newest stream goes"
    );
    assert_eq!(
        (
            single.drops("bytes of all streams"),
            single.node.stats().dropped
        ),
        (1, 1)
    );
    fill(&mut single, 4, 3, 9 * MIB - 1);
    assert_eq!(single.aborted(), [0; 0], "what was shed counts no longer");
    single.works_on();
}

#[test]
fn streams_are_shed_until_the_bound_holds() {
    const MIB: usize = 1 << 20;
    let mut single = SingleNode::new(|_| ());
    (0..3).for_each(|number| fill(&mut single, number, 1, 19 * MIB));
    (3..10).for_each(|number| fill(&mut single, number, 1, 8));
    fill(&mut single, 10, 2, 8 * MIB);
    let shed: BTreeSet<u64> = single.aborted().into_iter().collect();
    assert_eq!(
        shed,
        (2..10).map(|number| number * 2 + 1).collect(),
        "the small ones free nothing worth having"
    );
    single.works_on();
}

#[test]
fn one_more_relayed_ping_than_the_bound_is_not_sent() {
    let mut single = SingleNode::new(|_| ());
    [1, 4].into_iter().for_each(|number| single.meet(number));
    let request = |seq| indirect_ping(seq, name(4), addr(4));
    let pings = |single: &mut SingleNode| {
        single
            .sent()
            .iter()
            .filter(|(_, message)| matches!(message, Message::Ping(_)))
            .count()
    };
    let most = limits::RELAYS_MAX as u32;
    single.hear_all((0..most).map(request));
    assert_eq!(
        (pings(&mut single), single.drops("pings for others")),
        (limits::RELAYS_MAX, 0)
    );
    single.hear(1, &[request(most)]);
    assert_eq!(
        (
            pings(&mut single),
            single.drops("pings for others"),
            single.node.stats().dropped
        ),
        (0, 1, 1)
    );
    single.wait(2 * SECOND);
    single.sent();
    single.hear(1, &[request(most + 1)]);
    assert_eq!(pings(&mut single), 1, "relays end and make room");
    single.works_on();
}

#[test]
fn a_full_queue_of_intents_is_said_and_keeps_its_bound() {
    let mut single = SingleNode::new(|config| config.serf.recent_intent_timeout = MILLISECOND);
    let most = limits::INTENTS_QUEUED_MAX;
    single.hear_all((1..=most).map(|number| join(number, 5)));
    assert_eq!(
        (
            single.node.stats().intent_queue,
            single.drops("intent queue")
        ),
        (most, 0)
    );
    // The buffer of intents about unknown members is full, too. Its entries expire first, so that
    // the next intent is accepted.
    single.wait(20 * SECOND);
    single.hear(1, &[join(most + 1, 5)]);
    assert_eq!(
        (
            single.node.stats().intent_queue,
            single.drops("intent queue")
        ),
        (most, 1)
    );
    assert_eq!(single.node.stats().dropped, 1);
    single.works_on();
}

#[test]
fn an_intent_about_one_more_unknown_member_than_the_bound_is_not_remembered() {
    let mut single = SingleNode::new(|_| ());
    let most = limits::INTENTS_BUFFERED_MAX;
    single.hear_all((1..=most).map(|number| leave(number, 5)));
    assert_eq!(single.drops("intent buffer"), 0);
    single.hear(1, &[leave(most + 1, 5)]);
    assert_eq!(
        (single.drops("intent buffer"), single.node.stats().dropped),
        (1, 1)
    );
    single.hear(1, &[leave(1, 9)]);
    assert_eq!(
        single.node.stats().dropped,
        1,
        "a newer intent about a remembered name takes no room"
    );
    for (number, status) in [(most, Status::Left), (most + 1, Status::Failed)] {
        single.hear(
            1,
            &[
                Message::Alive(alive(number, 1)),
                Message::Dead(accused(number, 1, 1)),
            ],
        );
        assert_eq!(single.status(number), Some(status), "n{number}");
    }
    single.works_on();
}

#[test]
fn a_long_queue_of_intents_is_warned_about() {
    for (depth, warned) in [
        (limits::QUEUE_DEPTH_WARNING - 1, false),
        (limits::QUEUE_DEPTH_WARNING, true),
    ] {
        let mut single = SingleNode::new(|_| ());
        single.hear_all((1..=depth).map(|number| join(number, 5)));
        single.wait(31 * SECOND);
        let said = single
            .logs()
            .iter()
            .any(|log| matches!(log, Log::QueueDepth("Intent", at) if *at == depth));
        assert_eq!(said, warned, "depth {depth}");
    }
}

#[test]
fn one_more_join_than_the_bound_is_refused() {
    let mut single = SingleNode::new(|_| ());
    (0..limits::JOINS_MAX).for_each(|_| single.command(join_through("somewhere")));
    assert_eq!(single.replies(), []);
    single.command(join_through("somewhere"));
    assert_eq!(single.replies(), [Reply::Failed(CommandError::Busy)]);
    single.give(Stimulus::Resolved {
        id: ResolveId(1),
        result: Ok(Box::default()),
    });
    assert_eq!(single.replies().len(), 1, "the first join ends");
    single.command(join_through("somewhere"));
    assert_eq!(single.replies(), [], "and makes room");
    single.works_on();
}

/// Joins through node `number`, which answers.
fn join_successfully(single: &mut SingleNode, number: usize) {
    single.command(join_through(&addr(number).to_string()));
    let Dial { id, to } = single.dials()[0];
    assert_eq!(to, addr(number));
    single.stream(id, StreamEvent::Connected);
    let frame = native::seal_stream(
        &StreamMessage::PushPull(view_of([number])),
        OPEN,
        [0; 12],
        false,
    );
    single.stream(id, StreamEvent::Bytes(&frame));
}

#[test]
fn one_more_joined_address_than_the_bound_replaces_the_oldest() {
    let mut single = SingleNode::new(|_| ());
    (1..=limits::ENTRY_POINTS_MAX).for_each(|number| join_successfully(&mut single, number));
    // Joining again through the same nodes needs no room.
    (1..=3).for_each(|number| join_successfully(&mut single, number));
    assert_eq!(single.drops("remembered join targets"), 0);
    join_successfully(&mut single, limits::ENTRY_POINTS_MAX + 1);
    assert_eq!(
        (
            single.drops("remembered join targets"),
            single.node.stats().dropped
        ),
        (1, 1)
    );
}

#[test]
fn a_join_of_more_targets_than_the_bound_is_refused() {
    let mut single = SingleNode::new(|_| ());
    let bad = |count: usize| Command::Join {
        targets: vec!["1:2:3".into(); count],
        replay: false,
    };
    single.command(bad(limits::JOIN_TARGETS_MAX));
    let replies = single.replies();
    let [
        Reply::Joined {
            contacted: 0,
            errors,
        },
    ] = &replies[..]
    else {
        panic!("{replies:?}")
    };
    assert_eq!(errors.len(), limits::JOIN_TARGETS_MAX);
    single.command(bad(limits::JOIN_TARGETS_MAX + 1));
    assert_eq!(single.replies(), [Reply::Failed(CommandError::Busy)]);
    single.works_on();
}

#[test]
fn addresses_of_a_name_beyond_the_bound_are_not_contacted() {
    for (count, over) in [(limits::RESOLVED_MAX, 0), (limits::RESOLVED_MAX + 1, 1)] {
        let mut single = SingleNode::new(|_| ());
        single.command(join_through("many"));
        let addrs: Vec<SocketAddr> = (1..=count).map(addr).collect();
        single.give(Stimulus::Resolved {
            id: ResolveId(1),
            result: Ok(addrs.into()),
        });
        while let [Dial { id, .. }] = single.dials()[..] {
            single.refuse(id);
        }
        let replies = single.replies();
        let [
            Reply::Joined {
                contacted: 0,
                errors,
            },
        ] = &replies[..]
        else {
            panic!("{replies:?}")
        };
        assert_eq!(errors.len(), limits::RESOLVED_MAX);
        assert!(
            errors
                .iter()
                .all(|error| matches!(error, JoinError::Contact { .. }))
        );
        assert_eq!(
            (
                single.drops("addresses of one name"),
                single.node.stats().dropped
            ),
            (over, over as u64)
        );
        single.works_on();
    }
}

#[test]
fn one_more_force_leave_than_can_wait_is_refused() {
    let mut single = SingleNode::with_peers(1, |_| ());
    let leave = |number: usize| Command::ForceLeave {
        node: Name::from(format!("x{number}").as_str()),
        prune: false,
    };
    (0..limits::BROADCAST_WAITS_MAX).for_each(|number| single.command(leave(number)));
    assert_eq!(single.replies(), []);
    single.give(Stimulus::Command {
        id: RequestId(9),
        command: leave(limits::BROADCAST_WAITS_MAX),
    });
    assert_eq!(single.replies(), [Reply::Failed(CommandError::Busy)]);
    // Without a tags file, a tag change is refused too.
    single.command(Command::ReplaceTags(tags(&[("role", "db")])));
    assert_eq!(single.node.tags(), Tags::new());
    assert_eq!(single.replies(), [Reply::Failed(CommandError::Busy)]);
    single.wait(6 * SECOND);
    assert_eq!(
        single.replies().len(),
        limits::BROADCAST_WAITS_MAX,
        "every one of the others is answered"
    );
    single.works_on();
}

#[test]
fn saved_tags_are_applied_even_if_no_more_commands_can_wait() {
    let mut single = SingleNode::gossiping(|config| config.serf.tags_file = true);
    let new = tags(&[("role", "db")]);
    single.command(Command::ReplaceTags(new.clone()));
    let (write, _) = single.persists().pop().expect("a write of the tags file");
    for number in 0..limits::BROADCAST_WAITS_MAX {
        single.command(Command::ForceLeave {
            node: Name::from(format!("x{number}").as_str()),
            prune: false,
        });
    }
    single.persisted(write, Ok(()));
    assert_eq!(single.replies(), [Reply::TagsSet]);
    assert_eq!(single.node.tags(), new);
    single.wait(SECOND);
    let has_new_tags = |(_, message): &(_, Message)| match message {
        Message::Alive(alive) => alive.node == name(0) && alive.meta == signed(&new),
        _ => false,
    };
    assert!(single.sent().iter().any(has_new_tags));
}

#[test]
fn a_full_window_of_coalesced_events_is_flushed() {
    let mut single = SingleNode::new(|config| {
        config.serf.coalesce = Some(Coalesce {
            period: 600 * SECOND,
            quiet: 600 * SECOND,
        });
    });
    // The node's own join event is already in the window.
    let most = limits::COALESCED_MAX - 1;
    let about = |number: usize| {
        let own = Name::from(format!("m{number}").as_str());
        Message::Alive(Alive {
            node: own,
            ..alive(1, 1)
        })
    };
    single.hear_all((1..most).map(about));
    assert_eq!(single.events(), [""; 0]);
    single.hear(1, &[about(most)]);
    let events = single.events();
    assert_eq!(
        (events.len(), events[0].split(',').count()),
        (1, limits::COALESCED_MAX)
    );
    single.works_on();
}

#[test]
fn an_incarnation_beyond_belief_is_ignored_without_keys() {
    let mut single = SingleNode::new(|_| ());
    single.hear(
        1,
        &[Message::Alive(alive(1, limits::INCARNATION_SUSPICIOUS))],
    );
    assert_eq!(single.belief(1), None);
    single.hear(
        1,
        &[Message::Alive(alive(1, limits::INCARNATION_SUSPICIOUS - 1))],
    );
    assert_eq!(
        single.belief(1),
        Some((SwimState::Alive, limits::INCARNATION_SUSPICIOUS - 1))
    );
    single.works_on();
}

/// Uses the largest packets and small broadcasts. A broadcast that did not fit into a packet does
/// not count as transmitted.
#[test]
fn a_packet_of_more_broadcasts_than_parts_leaves_the_rest_for_the_next() {
    let mut single = SingleNode::new(|config| {
        config.swim.packet_bytes = 60_000;
        config.swim.gossip_nodes = 1;
    });
    let count = limits::PARTS_MAX + 45;
    single.hear_all((1..=count).map(|number| Message::Alive(alive(number, 1))));
    single.wait(210 * MILLISECOND);
    let first: BTreeSet<String> = single
        .sent()
        .iter()
        .map(|(_, message)| format!("{message:?}"))
        .collect();
    assert_eq!(first.len(), limits::PARTS_MAX);
    single.wait(200 * MILLISECOND);
    let second: BTreeSet<String> = single
        .sent()
        .iter()
        .map(|(_, message)| format!("{message:?}"))
        .collect();
    let all = first.union(&second).count();
    assert!(
        all > count,
        "{all} of {count} members and the node itself: who was left out comes first"
    );
}

#[test]
fn a_suspicion_remembers_no_more_accusers_than_confirm_it() {
    let mut single = SingleNode::with_peers(9, |_| ());
    single.hear(1, &[Message::Suspect(accused(1, 1, 2))]);
    let before = single.node.checkpoint_exact().len();
    for number in 0..500 {
        let from = Name::from(format!("accuser{number}").as_str());
        single.hear(
            1,
            &[Message::Suspect(Accused {
                from,
                ..accused(1, 1, 2)
            })],
        );
    }
    let grown = single.node.checkpoint_exact().len().saturating_sub(before);
    assert!(grown < 1_000, "500 accusers have left {grown} bytes");
}

#[test]
fn a_stream_whose_ping_is_acknowledged_makes_room() {
    let mut single = SingleNode::new(|_| ());
    let ping = StreamMessage::Ping(Ping {
        seq: SeqNo(1),
        node: name(0),
        source: None,
    });
    let frame = native::seal_stream(&ping, OPEN, [0; 12], true);
    for number in 0..limits::STREAMS_IN_MAX as u64 * 4 {
        single.accept(number, addr(1));
        single.stream(StreamId(number * 2 + 1), StreamEvent::Bytes(&frame));
    }
    assert_eq!(
        (single.drops("inbound streams"), single.node.stats().dropped),
        (0, 0)
    );
}

#[test]
fn a_stream_is_compressed_from_the_bound_on() {
    let sealed = |payload: usize, compress: bool| {
        let message = StreamMessage::User(vec![0; payload].into());
        memberlist::seal_stream(&message, OPEN, [0; 12], true, compress)
    };
    let head =
        sealed(limits::COMPRESS_STREAM_BYTES_MIN, false).len() - limits::COMPRESS_STREAM_BYTES_MIN;
    let payload = limits::COMPRESS_STREAM_BYTES_MIN - head;
    assert_eq!(
        sealed(payload, false).len(),
        limits::COMPRESS_STREAM_BYTES_MIN
    );
    assert!(
        sealed(payload, true).len() < 1_000,
        "zeros take little room"
    );
    assert_eq!(sealed(payload - 1, true), sealed(payload - 1, false));
}
