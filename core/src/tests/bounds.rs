//! Limits on a node's state: behaviour at the limit, one item beyond it, and normal operation
//! afterwards.

use alloc::sync::Arc;
use core::net::Ipv4Addr;

use super::*;
use crate::api::command::JoinError;
use crate::base::hash_key::HashKey;
use crate::base::identity::Identity;
use crate::base::types::Slot;
use crate::state::broadcasts::{Broadcasts, Preference};
use crate::state::members::{Bounds, Table};
use crate::wire::{memberlist, native};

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
    let mut lone = Lone::new(|_| ());
    (0..most).for_each(|number| lone.accept(number, addr(1)));
    assert_eq!(lone.aborted(), [0; 0]);
    lone.accept(most, addr(1));
    assert_eq!(lone.aborted(), [1], "the oldest one that has sent nothing");
    (most + 1..most + 50).for_each(|number| lone.accept(number, addr(1)));
    assert_eq!(
        (lone.drops("inbound streams"), lone.node.stats().dropped),
        (1, 50)
    );
    lone.now = lone.now + SECOND;
    lone.accept(most + 50, addr(1));
    assert_eq!(
        (lone.drops("inbound streams"), lone.node.stats().dropped),
        (2, 51)
    );
    lone.stream(StreamId(most * 2 + 1), StreamEvent::Closed);
    lone.aborted();
    lone.accept(most + 51, addr(2));
    assert_eq!(lone.aborted(), [0; 0], "a stream that ends makes room");
    lone.works_on();
}

#[test]
fn where_there_is_no_room_the_source_with_most_streams_gives_way_to_others() {
    let most = limits::STREAMS_IN_MAX as u64;
    let mut lone = Lone::new(|_| ());
    lone.accept(0, addr(2));
    (1..most).for_each(|number| lone.accept(number, addr(1)));
    (most..most + 3).for_each(|number| lone.accept(number, addr(3)));
    assert_eq!(lone.aborted(), [3, 5, 7], "the oldest of the first");
    assert_eq!(
        (lone.drops("inbound streams"), lone.node.stats().dropped),
        (1, 3)
    );
    (most + 3..most * 2).for_each(|number| lone.accept(number, addr(3)));
    let others = lone
        .aborted()
        .into_iter()
        .filter(|id| *id < most * 2)
        .count();
    assert_eq!(others as u64, most / 2 - 1 - 3, "and no more than half");
    lone.works_on();
}

/// Each reconnect attempt to a failed member opens another stream. No peer responds, and the stream
/// timeout is longer than the test.
#[test]
fn one_more_outbound_stream_than_the_bound_is_not_opened() {
    let mut lone = Lone::new(|config| {
        config.swim.stream_timeout = limits::DURATION_MAX;
        config.serf.reconnect_interval = SECOND;
        config.serf.reconnect_timeout = limits::DURATION_MAX;
    });
    for number in 1..=3 {
        lone.hear(
            1,
            &[
                Message::Alive(alive(number, 1)),
                Message::Dead(accused(number, 1, 9)),
            ],
        );
    }
    lone.wait(Duration::from_secs(limits::STREAMS_OUT_MAX as u64));
    assert_eq!(
        (lone.dials().len(), lone.drops("outbound streams")),
        (limits::STREAMS_OUT_MAX, 0)
    );
    lone.wait(SECOND);
    assert_eq!((lone.dials().len(), lone.drops("outbound streams")), (0, 1));
    lone.refuse(StreamId(2));
    lone.wait(SECOND);
    assert_eq!(lone.dials().len(), 1, "a stream that ends makes room");
    lone.works_on();
}

#[test]
fn a_stream_brings_up_to_its_bound_and_not_a_byte_more() {
    let mut lone = Lone::new(|_| ());
    let body = limits::STREAM_BYTES_MAX - head(0).len();
    lone.accept(0, addr(1));
    lone.stream(StreamId(1), StreamEvent::Bytes(&head(body)));
    let most = vec![0; body - 1];
    lone.stream(StreamId(1), StreamEvent::Bytes(&most));
    assert!(
        !lone
            .out
            .iter()
            .any(|output| matches!(output, Output::Stream { .. })),
        "one byte is still to come"
    );
    lone.stream(StreamId(1), StreamEvent::Bytes(&[0, 0]));
    let error = WireError::TooLong {
        bytes: limits::STREAM_BYTES_MAX as u64 + 1,
    };
    let is_rejected = |log: &Log| matches!(log, Log::StreamRejected(_, reason) if *reason == error);
    assert!(lone.logs().iter().any(is_rejected), "{:?}", lone.logs());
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
        lone.out.iter().any(is_end),
        "the peer is told why and the stream ends"
    );
    lone.works_on();
}

/// Opens stream `number` from host `host` and delivers `bytes` bytes of an incomplete frame.
fn fill(lone: &mut Lone, number: u64, host: u8, bytes: usize) {
    let from = SocketAddr::from((Ipv4Addr::new(10, 9, 9, host), 1_000 + number as u16));
    lone.accept(number, from);
    let mut frame = head(limits::STREAM_BYTES_MAX - 7);
    frame.resize(bytes, 0);
    lone.stream(StreamId(number * 2 + 1), StreamEvent::Bytes(&frame));
}

#[test]
fn over_the_bound_of_all_streams_the_newest_of_who_holds_most_goes() {
    const MIB: usize = 1 << 20;
    let mut lone = Lone::new(|_| ());
    fill(&mut lone, 0, 1, 19 * MIB);
    fill(&mut lone, 1, 2, 18 * MIB);
    fill(&mut lone, 2, 1, 9 * MIB);
    fill(&mut lone, 3, 3, limits::STREAMS_BYTES_MAX - 46 * MIB);
    assert_eq!(
        (lone.aborted(), lone.drops("bytes of all streams")),
        (vec![], 0)
    );
    lone.stream(StreamId(7), StreamEvent::Bytes(&[0]));
    assert_eq!(
        lone.aborted(),
        [5],
        "host 1 holds most: its newest stream goes"
    );
    assert_eq!(
        (
            lone.drops("bytes of all streams"),
            lone.node.stats().dropped
        ),
        (1, 1)
    );
    fill(&mut lone, 4, 3, 9 * MIB - 1);
    assert_eq!(lone.aborted(), [0; 0], "what was shed counts no longer");
    lone.works_on();
}

#[test]
fn streams_are_shed_until_the_bound_holds() {
    const MIB: usize = 1 << 20;
    let mut lone = Lone::new(|_| ());
    (0..3).for_each(|number| fill(&mut lone, number, 1, 19 * MIB));
    (3..10).for_each(|number| fill(&mut lone, number, 1, 8));
    fill(&mut lone, 10, 2, 8 * MIB);
    let shed: BTreeSet<u64> = lone.aborted().into_iter().collect();
    assert_eq!(
        shed,
        (2..10).map(|number| number * 2 + 1).collect(),
        "the small ones free nothing worth having"
    );
    lone.works_on();
}

#[test]
fn one_more_relayed_ping_than_the_bound_is_not_sent() {
    let mut lone = Lone::new(|_| ());
    [1, 4].into_iter().for_each(|number| lone.meet(number));
    let request = |seq| indirect_ping(seq, name(4), addr(4));
    let pings = |lone: &mut Lone| {
        lone.sent()
            .iter()
            .filter(|(_, message)| matches!(message, Message::Ping(_)))
            .count()
    };
    let most = limits::RELAYS_MAX as u32;
    lone.hear_all((0..most).map(request));
    assert_eq!(
        (pings(&mut lone), lone.drops("pings for others")),
        (limits::RELAYS_MAX, 0)
    );
    lone.hear(1, &[request(most)]);
    assert_eq!(
        (
            pings(&mut lone),
            lone.drops("pings for others"),
            lone.node.stats().dropped
        ),
        (0, 1, 1)
    );
    lone.wait(2 * SECOND);
    lone.sent();
    lone.hear(1, &[request(most + 1)]);
    assert_eq!(pings(&mut lone), 1, "relays end and make room");
    lone.works_on();
}

#[test]
fn the_broadcast_queue_drops_its_lowest_priority_beyond_the_bound() {
    let mut queue = Broadcasts::<usize>::new(Preference::Longest, limits::BROADCASTS_MAX);
    for subject in 0..limits::BROADCASTS_MAX {
        assert!(queue.push(subject, Box::new([0; 8]), None));
    }
    assert!(!queue.push(limits::BROADCASTS_MAX, Box::new([0; 8]), None));
    assert_eq!(queue.len(), limits::BROADCASTS_MAX);
    assert!(
        !queue.contains(&0) && queue.contains(&limits::BROADCASTS_MAX),
        "the oldest went"
    );
}

#[test]
fn a_full_queue_of_intents_is_said_and_keeps_its_bound() {
    let mut lone = Lone::new(|config| config.serf.recent_intent_timeout = MILLISECOND);
    let most = limits::INTENTS_QUEUED_MAX;
    lone.hear_all((1..=most).map(|number| join(number, 5)));
    assert_eq!(
        (lone.node.stats().intent_queue, lone.drops("intent queue")),
        (most, 0)
    );
    // The buffer of intents about unknown members is full, too. Its entries expire first, so that
    // the next intent is accepted.
    lone.wait(20 * SECOND);
    lone.hear(1, &[join(most + 1, 5)]);
    assert_eq!(
        (lone.node.stats().intent_queue, lone.drops("intent queue")),
        (most, 1)
    );
    assert_eq!(lone.node.stats().dropped, 1);
    lone.works_on();
}

#[test]
fn an_intent_about_one_more_unknown_member_than_the_bound_is_not_remembered() {
    let mut lone = Lone::new(|_| ());
    let most = limits::INTENTS_BUFFERED_MAX;
    lone.hear_all((1..=most).map(|number| leave(number, 5)));
    assert_eq!(lone.drops("intent buffer"), 0);
    lone.hear(1, &[leave(most + 1, 5)]);
    assert_eq!(
        (lone.drops("intent buffer"), lone.node.stats().dropped),
        (1, 1)
    );
    lone.hear(1, &[leave(1, 9)]);
    assert_eq!(
        lone.node.stats().dropped,
        1,
        "a newer intent about a remembered name takes no room"
    );
    for (number, status) in [(most, Status::Left), (most + 1, Status::Failed)] {
        lone.hear(
            1,
            &[
                Message::Alive(alive(number, 1)),
                Message::Dead(accused(number, 1, 1)),
            ],
        );
        assert_eq!(lone.status(number), Some(status), "n{number}");
    }
    lone.works_on();
}

#[test]
fn a_long_queue_of_intents_is_warned_about() {
    for (depth, warned) in [
        (limits::QUEUE_DEPTH_WARNING - 1, false),
        (limits::QUEUE_DEPTH_WARNING, true),
    ] {
        let mut lone = Lone::new(|_| ());
        lone.hear_all((1..=depth).map(|number| join(number, 5)));
        lone.wait(31 * SECOND);
        let said = lone
            .logs()
            .iter()
            .any(|log| matches!(log, Log::QueueDepth("Intent", at) if *at == depth));
        assert_eq!(said, warned, "depth {depth}");
    }
}

#[test]
fn one_more_join_than_the_bound_is_refused() {
    let mut lone = Lone::new(|_| ());
    (0..limits::JOINS_MAX).for_each(|_| lone.command(join_through("somewhere")));
    assert_eq!(lone.replies(), []);
    lone.command(join_through("somewhere"));
    assert_eq!(lone.replies(), [Reply::Failed(CommandError::Busy)]);
    lone.give(Stimulus::Resolved {
        id: ResolveId(1),
        result: Ok(Box::default()),
    });
    assert_eq!(lone.replies().len(), 1, "the first join ends");
    lone.command(join_through("somewhere"));
    assert_eq!(lone.replies(), [], "and makes room");
    lone.works_on();
}

/// Joins through node `number`, which answers.
fn join_successfully(lone: &mut Lone, number: usize) {
    lone.command(join_through(&addr(number).to_string()));
    let (id, to) = lone.dials()[0];
    assert_eq!(to, addr(number));
    lone.stream(id, StreamEvent::Connected);
    let frame = native::seal_stream(
        &StreamMessage::PushPull(view_of([number])),
        OPEN,
        [0; 12],
        false,
    );
    lone.stream(id, StreamEvent::Bytes(&frame));
}

#[test]
fn one_more_joined_address_than_the_bound_replaces_the_oldest() {
    let mut lone = Lone::new(|_| ());
    (1..=limits::ENTRY_POINTS_MAX).for_each(|number| join_successfully(&mut lone, number));
    // Joining again through the same nodes needs no room.
    (1..=3).for_each(|number| join_successfully(&mut lone, number));
    assert_eq!(lone.drops("remembered join targets"), 0);
    join_successfully(&mut lone, limits::ENTRY_POINTS_MAX + 1);
    assert_eq!(
        (
            lone.drops("remembered join targets"),
            lone.node.stats().dropped
        ),
        (1, 1)
    );
}

#[test]
fn a_join_of_more_targets_than_the_bound_is_refused() {
    let mut lone = Lone::new(|_| ());
    let bad = |count: usize| Command::Join {
        targets: vec!["1:2:3".into(); count],
        replay: false,
    };
    lone.command(bad(limits::JOIN_TARGETS_MAX));
    let replies = lone.replies();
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
    lone.command(bad(limits::JOIN_TARGETS_MAX + 1));
    assert_eq!(lone.replies(), [Reply::Failed(CommandError::Busy)]);
    lone.works_on();
}

#[test]
fn addresses_of_a_name_beyond_the_bound_are_not_contacted() {
    for (count, over) in [(limits::RESOLVED_MAX, 0), (limits::RESOLVED_MAX + 1, 1)] {
        let mut lone = Lone::new(|_| ());
        lone.command(join_through("many"));
        let addrs: Vec<SocketAddr> = (1..=count).map(addr).collect();
        lone.give(Stimulus::Resolved {
            id: ResolveId(1),
            result: Ok(addrs.into()),
        });
        while let [(id, _)] = lone.dials()[..] {
            lone.refuse(id);
        }
        let replies = lone.replies();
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
                lone.drops("addresses of one name"),
                lone.node.stats().dropped
            ),
            (over, over as u64)
        );
        lone.works_on();
    }
}

#[test]
fn one_more_force_leave_than_can_wait_is_refused() {
    let mut lone = Lone::with_peers(1, |_| ());
    let leave = |number: usize| Command::ForceLeave {
        node: Name::from(format!("x{number}").as_str()),
        prune: false,
    };
    (0..limits::BROADCAST_WAITS_MAX).for_each(|number| lone.command(leave(number)));
    assert_eq!(lone.replies(), []);
    lone.give(Stimulus::Command {
        id: RequestId(9),
        command: leave(limits::BROADCAST_WAITS_MAX),
    });
    assert_eq!(lone.replies(), [Reply::Failed(CommandError::Busy)]);
    // Without a tags file, a tag change is refused too.
    lone.command(Command::ReplaceTags(tags(&[("role", "db")])));
    assert_eq!(lone.node.tags(), Tags::new());
    assert_eq!(lone.replies(), [Reply::Failed(CommandError::Busy)]);
    lone.wait(6 * SECOND);
    assert_eq!(
        lone.replies().len(),
        limits::BROADCAST_WAITS_MAX,
        "every one of the others is answered"
    );
    lone.works_on();
}

#[test]
fn saved_tags_are_applied_even_if_no_more_commands_can_wait() {
    let mut lone = Lone::gossiping(|config| config.serf.tags_file = true);
    let new = tags(&[("role", "db")]);
    lone.command(Command::ReplaceTags(new.clone()));
    let (write, _) = lone.persists().pop().expect("a write of the tags file");
    for number in 0..limits::BROADCAST_WAITS_MAX {
        lone.command(Command::ForceLeave {
            node: Name::from(format!("x{number}").as_str()),
            prune: false,
        });
    }
    lone.persisted(write, Ok(()));
    assert_eq!(lone.replies(), [Reply::TagsSet]);
    assert_eq!(lone.node.tags(), new);
    lone.wait(SECOND);
    let has_new_tags = |(_, message): &(_, Message)| match message {
        Message::Alive(alive) => alive.node == name(0) && alive.meta == signed(&new),
        _ => false,
    };
    assert!(lone.sent().iter().any(has_new_tags));
}

#[test]
fn a_full_window_of_coalesced_events_is_flushed() {
    let mut lone = Lone::new(|config| {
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
    lone.hear_all((1..most).map(about));
    assert_eq!(lone.events(), [""; 0]);
    lone.hear(1, &[about(most)]);
    let events = lone.events();
    assert_eq!(
        (events.len(), events[0].split(',').count()),
        (1, limits::COALESCED_MAX)
    );
    lone.works_on();
}

fn identity(number: usize) -> Arc<Identity> {
    Arc::new(Identity::new(&*format!("m{number}"), addr(1)))
}

fn table(bounds: Bounds) -> Table {
    let mut table = Table::new(HashKey(1, 2), identity(0), Time::ZERO, bounds);
    table.set_state(table.me(), Some(SwimState::Alive), Time::ZERO);
    table
}

/// Adds a member and marks it as dead and then as forgotten at `at`. Returns `None` if the table is
/// full.
fn forgotten(table: &mut Table, number: usize, at: Time) -> Option<Slot> {
    let slot = table.insert(identity(number), at)?;
    table.set_state(slot, Some(SwimState::Dead), at);
    table.set_state(slot, None, at);
    Some(slot)
}

#[test]
fn a_full_member_table_takes_nobody_in_but_in_the_place_of_a_forgotten_one() {
    let mut table = table(Bounds {
        members: 100,
        tombstones: 10,
    });
    for number in 1..99 {
        let slot = table
            .insert(identity(number), Time::ZERO)
            .expect("there is room");
        table.set_state(slot, Some(SwimState::Alive), Time::ZERO);
    }
    forgotten(&mut table, 99, Time::ZERO).expect("there is room");
    let slot = table
        .insert(identity(100), Time::ZERO)
        .expect("the forgotten one makes room");
    assert_eq!(
        (
            table.tombstones.take_evicted(),
            table.slot(&identity(99).name)
        ),
        (1, None)
    );
    table.set_state(slot, Some(SwimState::Alive), Time::ZERO);
    assert_eq!(
        (table.known(), table.insert(identity(101), Time::ZERO)),
        (100, None)
    );
    table.check().expect("the invariants hold");
    table.set_state(slot, Some(SwimState::Dead), Time::ZERO);
    table.set_state(slot, None, Time::ZERO);
    assert!(
        table.insert(identity(101), Time::ZERO).is_some(),
        "who is forgotten makes room"
    );
}

#[test]
fn one_more_forgotten_member_than_the_bound_costs_the_oldest() {
    let mut table = table(Bounds::default());
    for number in 1..=limits::TOMBSTONES_MAX {
        forgotten(&mut table, number, Time::from_millis(number as u64));
    }
    assert_eq!(table.tombstones.take_evicted(), 0);
    assert!(table.slot(&identity(1).name).is_some());
    let beyond = limits::TOMBSTONES_MAX + 1;
    forgotten(&mut table, beyond, Time::from_millis(beyond as u64));
    assert_eq!(
        (
            table.tombstones.take_evicted(),
            table.slot(&identity(1).name)
        ),
        (1, None)
    );
    assert!(
        table.slot(&identity(2).name).is_some() && table.slot(&identity(beyond).name).is_some()
    );
    table.check().expect("the invariants hold");
}

#[test]
fn an_incarnation_beyond_belief_is_ignored_without_keys() {
    let mut lone = Lone::new(|_| ());
    lone.hear(
        1,
        &[Message::Alive(alive(1, limits::INCARNATION_SUSPICIOUS))],
    );
    assert_eq!(lone.belief(1), None);
    lone.hear(
        1,
        &[Message::Alive(alive(1, limits::INCARNATION_SUSPICIOUS - 1))],
    );
    assert_eq!(
        lone.belief(1),
        Some((SwimState::Alive, limits::INCARNATION_SUSPICIOUS - 1))
    );
    lone.works_on();
}

/// Uses the largest packets and small broadcasts. A broadcast that did not fit into a packet does
/// not count as transmitted.
#[test]
fn a_packet_of_more_broadcasts_than_parts_leaves_the_rest_for_the_next() {
    let mut lone = Lone::new(|config| {
        config.swim.packet_bytes = 60_000;
        config.swim.gossip_nodes = 1;
    });
    let count = limits::PARTS_MAX + 45;
    lone.hear_all((1..=count).map(|number| Message::Alive(alive(number, 1))));
    lone.wait(210 * MILLISECOND);
    let first: BTreeSet<String> = lone
        .sent()
        .iter()
        .map(|(_, message)| format!("{message:?}"))
        .collect();
    assert_eq!(first.len(), limits::PARTS_MAX);
    lone.wait(200 * MILLISECOND);
    let second: BTreeSet<String> = lone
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
    let mut lone = Lone::with_peers(9, |_| ());
    lone.hear(1, &[Message::Suspect(accused(1, 1, 2))]);
    let before = lone.node.checkpoint_exact().len();
    for number in 0..500 {
        let from = Name::from(format!("accuser{number}").as_str());
        lone.hear(
            1,
            &[Message::Suspect(Accused {
                from,
                ..accused(1, 1, 2)
            })],
        );
    }
    let grown = lone.node.checkpoint_exact().len().saturating_sub(before);
    assert!(grown < 1_000, "500 accusers have left {grown} bytes");
}

#[test]
fn a_stream_whose_ping_is_acknowledged_makes_room() {
    let mut lone = Lone::new(|_| ());
    let ping = StreamMessage::Ping(Ping {
        seq: SeqNo(1),
        node: name(0),
        source: None,
    });
    let frame = native::seal_stream(&ping, OPEN, [0; 12], true);
    for number in 0..limits::STREAMS_IN_MAX as u64 * 4 {
        lone.accept(number, addr(1));
        lone.stream(StreamId(number * 2 + 1), StreamEvent::Bytes(&frame));
    }
    assert_eq!(
        (lone.drops("inbound streams"), lone.node.stats().dropped),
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
