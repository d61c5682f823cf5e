//! Attacks by hosts that reach the gossip port, with and without the key (threat-model.md).

use std::assert_matches;
use std::net::Ipv6Addr;

use villein_core::diagnosis::Encoding;
use villein_core::error::ConfigError;
use villein_core::internal::msgpack::{Dialect, Writer};
use villein_core::internal::wire::{native, seal_stream};

use crate::*;

const KEY: [u8; 16] = [7; 16];

fn cluster(size: usize, encrypted: bool) -> Cluster {
    let with_key = |config: &mut Config| config.keys = [key(&KEY)].into();
    Cluster::joined(size, if encrypted { with_key } else { |_| () })
}

/// Returns a packet with the messages. It is encrypted with the cluster's key if `encrypted` is
/// set.
fn forged(messages: &[Message], encrypted: bool) -> Box<[u8]> {
    if encrypted {
        sealed(messages, &KEY)
    } else {
        packet(messages)
    }
}

/// Delivers the messages to every running node from an address that is no member's.
fn attack(cluster: &mut Cluster, messages: &[Message], encrypted: bool) {
    let bytes = forged(messages, encrypted);
    (0..cluster.nodes.len()).for_each(|at| cluster.inject(at, &bytes));
}

#[test]
fn no_incarnation_bans_a_members_name() {
    let top = 1 << 31;
    for incarnation in [100_000, top - 2, top - 1, top, u32::MAX - 1, u32::MAX] {
        let words = [
            Message::Alive(alive(0, incarnation)),
            Message::Dead(accused(0, incarnation, 2)),
        ];
        for (word, encrypted) in words.iter().flat_map(|word| [(word, false), (word, true)]) {
            let mut cluster = cluster(3, encrypted);
            attack(&mut cluster, std::slice::from_ref(word), encrypted);
            cluster.run(120 * SECOND);
            // Later messages about the member must still take effect.
            cluster.crash(0);
            cluster.run(30 * SECOND);
            let seen = |cluster: &Cluster| [1, 2].map(|at| cluster.status(at, 0));
            assert_eq!(
                seen(&cluster),
                [Some(Status::Failed); 2],
                "{word:?}, encrypted: {encrypted}"
            );
            cluster.start(0, 2);
            cluster.join(0, 1);
            cluster.run(30 * SECOND);
            assert_eq!(
                seen(&cluster),
                [Some(Status::Alive); 2],
                "{word:?}, encrypted: {encrypted}"
            );
        }
    }
}

#[test]
fn small_steps_to_the_last_incarnation_and_a_leave_ban_nobody() {
    for (victims, encrypted) in [(1..2, true), (0..4, false)] {
        let mut cluster = cluster(4, encrypted);
        cluster.run(10 * SECOND);
        let last = limits::INCARNATION_SUSPICIOUS - 1;
        for number in victims.clone() {
            let incarnations = (0..last).step_by(60_000).chain([last]);
            let accusations =
                incarnations.map(|incarnation| Message::Suspect(accused(number, incarnation, 9)));
            let accusations: Vec<Message> = accusations.collect();
            accusations
                .chunks(50)
                .for_each(|messages| attack(&mut cluster, messages, encrypted));
        }
        cluster.run(SECOND);
        for number in victims.clone() {
            let leave = forged(&[Message::Dead(accused(number, last, number))], encrypted);
            for at in (0..4).filter(|&at| at != number) {
                cluster.inject(at, &leave);
            }
        }
        assert_eq!(
            cluster.status(0, 1),
            Some(Status::Left),
            "it is believed at first"
        );
        assert!(
            cluster.seconds_until(120, Cluster::all_see_all).is_some(),
            "{victims:?}"
        );
    }
}

#[test]
fn a_newcomer_that_is_lied_to_about_a_member_asks_the_member() {
    let mut cluster = cluster(4, false);
    cluster.crash(3);
    cluster.run(60 * SECOND);
    cluster.start(3, 2);
    for message in [
        Message::Alive(alive(0, (1 << 31) - 1)),
        Message::Dead(accused(0, (1 << 31) - 1, 0)),
    ] {
        cluster.inject(3, &packet(&[message]));
    }
    assert_eq!(
        cluster.status(3, 0),
        Some(Status::Left),
        "it has nobody else to ask"
    );
    cluster.join(3, 1);
    cluster.run(120 * SECOND);
    assert_eq!(cluster.status(3, 0), Some(Status::Alive));
}

#[test]
fn a_forged_leave_does_not_give_a_name_away() {
    for encrypted in [false, true] {
        let mut cluster = cluster(4, encrypted);
        let mut thief = alive(1, 1_000);
        thief.addr = GossipAddr::from(addr(98));
        attack(
            &mut cluster,
            &[Message::Dead(accused(1, 1, 1)), Message::Alive(thief)],
            encrypted,
        );
        cluster.run(60 * SECOND);
        assert!(cluster.all_see_all());
        let is_there = |at| {
            cluster
                .node(at)
                .member(&name(1))
                .is_some_and(|member| member.info.addr == addr(1).into())
        };
        assert!((0..4).all(is_there));
        assert_eq!(
            cluster.count_events("shutdown"),
            0,
            "{:?}",
            cluster.observed.events
        );
    }
}

#[test]
fn maximum_lamport_time_blocks_neither_events_nor_leaves() {
    for ltime in [u64::MAX, u64::MAX - 1, 1 << 63, 1 << 40] {
        let mut cluster = cluster(3, false);
        attack(&mut cluster, &[event(ltime, "x"), leave(2, ltime)], false);
        cluster.run(5 * SECOND);
        for _ in 0..2 {
            cluster.command(1, send_event("deploy", b""));
            cluster.run(5 * SECOND);
        }
        let heard = cluster
            .events(2)
            .iter()
            .filter(|line| line.starts_with("user") && line.contains("deploy"))
            .count();
        assert_eq!(heard, 2, "after {ltime}");
        cluster.crash(2);
        cluster.run(30 * SECOND);
        cluster.command(
            0,
            Command::ForceLeave {
                node: name(2),
                prune: true,
            },
        );
        cluster.run(5 * SECOND);
        assert_eq!(cluster.status(1, 2), None, "after {ltime}");
    }
}

/// An attacker drives the clocks of one agent ahead in many steps. The others must follow it, or
/// they would reject its events and queries, and it theirs.
#[test]
fn an_agent_whose_clocks_were_driven_ahead_is_not_cut_off() {
    for steps in [2, 100] {
        let mut cluster = cluster(3, false);
        cluster.run(100 * SECOND);
        for step in 1..=steps {
            let message = event(step * (u64::from(u32::MAX) - 100), &"x".repeat(1_500));
            cluster.give(
                0,
                Stimulus::Datagram {
                    from: addr(99),
                    bytes: &packet(&[message]),
                },
            );
        }
        // One push/pull of each member.
        cluster.run(60 * SECOND);
        for from in 0..3 {
            let event = Command::UserEvent {
                name: [b'0' + from].into(),
                payload: [].into(),
                coalesce: false,
            };
            cluster.command(usize::from(from), event);
            cluster.run(5 * SECOND);
        }
        for at in 0..3 {
            let heard = |from: &&str| {
                cluster
                    .events(at)
                    .iter()
                    .any(|line| line.starts_with("user") && line.contains(*from))
            };
            assert_eq!(
                ["0", "1", "2"].iter().filter(|from| heard(from)).count(),
                3,
                "{steps} steps: {:?}",
                cluster.events(at)
            );
        }
    }
}

/// Announces `count` members that do not exist to every node. Their hosts refuse connections if
/// `refuses` is set. Otherwise they do not respond.
fn invent(cluster: &mut Cluster, count: usize, incarnation: u32, refuses: bool) {
    let network = if refuses { 8 } else { 9 };
    let member = |number: usize| {
        let addr = SocketAddr::from(([10, network, (number >> 8) as u8, number as u8], 7946));
        let node = format!("x{number}").as_str().into();
        Message::Alive(Alive {
            node,
            addr: addr.into(),
            meta: Meta::default(),
            ..alive(0, incarnation)
        })
    };
    let members: Vec<Message> = (0..count).map(member).collect();
    members
        .chunks(50)
        .for_each(|messages| attack(cluster, messages, false));
}

#[test]
fn invented_members_do_not_hide_that_a_real_one_has_failed() {
    for killed in [true, false] {
        let mut cluster = cluster(8, false);
        cluster.run(60 * SECOND);
        for incarnation in 1..=3 {
            invent(&mut cluster, 1_000, incarnation, false);
            cluster.run(10 * SECOND);
        }
        if killed {
            cluster.crash(7);
        } else {
            cluster.cut(&[7], &[0, 1, 2, 3, 4, 5, 6]);
        }
        let is_seen =
            |cluster: &Cluster| (0..7).all(|at| cluster.status(at, 7) == Some(Status::Failed));
        assert!(
            cluster.seconds_until(60, is_seen).is_some(),
            "killed: {killed}"
        );
        let reported: Vec<_> = cluster
            .observed
            .events
            .iter()
            .filter(|it| it.node != 7 && it.text.starts_with("member-failed n"))
            .collect();
        assert_eq!(reported.len(), 7, "{reported:?}");
    }
}

/// Returns a cluster of five nodes. Their connections come from one address that is no member's if
/// `has_gateway` is set.
fn behind_gateway(has_gateway: bool) -> Cluster {
    let mut cluster = Cluster::new(5, |config| config.wire = Wire::Auto);
    if has_gateway {
        cluster.connect_through_gateway();
    }
    cluster.join_all(1..5, 0);
    cluster
}

#[test]
fn the_first_invented_members_delay_the_report_of_a_failure_by_seconds() {
    let ways = [(true, false), (false, false), (true, true), (false, true)];
    let cases = [(0, 40), (60, 40), (0, 300), (60, 300)]
        .into_iter()
        .flat_map(|case| ways.map(|way| (case, way)));
    for case @ ((age, count), (refuses, gateway)) in cases.chain([((0, 3_000), (true, true))]) {
        let mut cluster = behind_gateway(gateway);
        cluster.run(age * SECOND + SECOND / 2);
        invent(&mut cluster, count, 1, refuses);
        cluster.run(SECOND);
        cluster.crash(3);
        let is_seen = |cluster: &Cluster| {
            [0, 1, 2, 4]
                .iter()
                .all(|&at| cluster.status(at, 3) == Some(Status::Failed))
        };
        assert!(
            cluster.seconds_until(15, is_seen).is_some(),
            "((age, count), (refuses, gateway)): {case:?}"
        );
    }
}

#[test]
fn members_that_join_among_invented_ones_are_listed_within_seconds() {
    let mut cluster = behind_gateway(true);
    cluster.run(SECOND);
    invent(&mut cluster, 5_000, 1, false);
    cluster.run(10 * SECOND);
    for number in 5..8 {
        cluster.add(0);
        assert!(
            cluster.seconds_until(5, Cluster::all_see_all).is_some(),
            "n{number}"
        );
    }
}

#[test]
fn invented_members_do_not_hide_that_a_real_one_has_come() {
    let mut cluster = cluster(8, false);
    cluster.crash(7);
    cluster.run(60 * SECOND);
    invent(&mut cluster, 600, 1, false);
    cluster.start(7, 2);
    cluster.join(7, 0);
    cluster.run(30 * SECOND);
    cluster.assert_status(0..7, 7, Some(Status::Alive));
}

const MEMBERS: usize = 12;

/// Returns the bytes that an attacker sends in `queries` queries, and the bytes that arrive at a
/// victim within 10 s. `members` invented members have the victim's address.
fn bytes_at_a_victim(members: usize, queries: u64) -> (usize, usize) {
    let mut cluster = cluster(MEMBERS, false);
    cluster.run(60 * SECOND);
    let victim = SocketAddr::from(([10, 9, 0, 7], 7946));
    for number in 7..members + 7 {
        let node = format!("x{number}").as_str().into();
        attack(
            &mut cluster,
            &[Message::Alive(Alive {
                node,
                addr: victim.into(),
                ..alive(0, 1)
            })],
            false,
        );
    }
    cluster.run(2 * SECOND);
    cluster.observed.lost.clear();
    let mut sent = 0;
    for id in 0..queries {
        let (origin, node) = (victim.into(), "x7".into());
        let timeout = 10 * SECOND;
        let query = Query {
            origin,
            node,
            relay_factor: 255,
            ack: true,
            timeout,
            ..query(10 + id, id as u32, "load")
        };
        let bytes = packet(&[query_message(query)]);
        sent += bytes.len();
        cluster.inject(0, &bytes);
        cluster.run(SECOND / 10);
    }
    cluster.run(SECOND * 10 - SECOND / 10 * queries as u32);
    (
        sent,
        cluster.observed.lost.get(&victim).map_or(0, |it| it.bytes),
    )
}

#[test]
fn a_query_in_the_name_of_an_invented_member_is_no_amplifier() {
    for members in [1, 300] {
        // Probes and gossip reach the victim without any query, too.
        let (_, probes) = bytes_at_a_victim(members, 0);
        let (sent, arrived) = bytes_at_a_victim(members, 100);
        let arrived = arrived.saturating_sub(probes);
        // Each member may respond once. Without a limit on relays, the victim would also receive
        // each response through all other members.
        assert!(
            arrived < 2 * MEMBERS * sent,
            "{sent} bytes sent to one agent become {arrived} bytes at the victim"
        );
    }
}

#[test]
fn accusations_of_invented_members_are_no_amplifier() {
    let mut cluster = cluster(5, false);
    cluster.run(20 * SECOND);
    let victim = SocketAddr::from(([10, 9, 0, 7], 7946));
    let members = |message: &dyn Fn(Name) -> Message| -> Vec<Message> {
        (0..300)
            .map(|number| message(format!("x{number}").as_str().into()))
            .collect()
    };
    let invented = members(&|node| {
        Message::Alive(Alive {
            node,
            addr: victim.into(),
            ..alive(0, 1)
        })
    });
    let accused = members(&|node| {
        Message::Suspect(Accused {
            node,
            ..accused(0, 1, 2)
        })
    });
    for messages in [invented, accused] {
        for messages in messages.chunks(50) {
            cluster.give(
                0,
                Stimulus::Datagram {
                    from: addr(99),
                    bytes: &packet(messages),
                },
            );
        }
        cluster.run(8 * SECOND);
        cluster.observed.lost.clear();
    }
    cluster.run(10 * SECOND);
    let per_second = cluster.observed.lost[&victim].packets / 5 / 10;
    assert!(
        per_second <= 30,
        "each agent sends {per_second} packets per second to the victim"
    );
}

#[test]
fn a_recorded_key_operation_is_not_repeated_after_a_restart() {
    const LEAKED: [u8; 16] = [9; 16];
    let mut cluster = cluster(3, true);
    let begin = cluster.observed.tape.len();
    cluster.command(0, Command::Key(KeyRequest::Install(LEAKED.into())));
    cluster.run(5 * SECOND);
    let recorded: Vec<Box<[u8]>> = cluster.observed.tape[begin..]
        .iter()
        .filter_map(|it| match &it.said {
            Said::Datagram(bytes) if it.to == 2 => Some(bytes.clone()),
            Said::Datagram(_) | Said::Stream(_) => None,
        })
        .collect();
    let keys = |cluster: &Cluster| cluster.node(2).keys().len();
    assert_eq!(keys(&cluster), 2);
    cluster.command(0, Command::Key(KeyRequest::Remove(LEAKED.into())));
    cluster.run(5 * SECOND);
    assert_eq!(keys(&cluster), 1);
    cluster.crash(2);
    cluster.run(SECOND);
    cluster.start(2, 2);
    let repeat = |cluster: &mut Cluster| {
        recorded.iter().for_each(|bytes| cluster.inject(2, bytes));
    };
    repeat(&mut cluster);
    assert_eq!(keys(&cluster), 1, "before the agent has joined");
    cluster.join(2, 0);
    cluster.run(SECOND);
    repeat(&mut cluster);
    assert_eq!(keys(&cluster), 1, "after it has joined");
    cluster.command(1, Command::Key(KeyRequest::Install([8; 16].into())));
    cluster.run(5 * SECOND);
    assert_eq!(keys(&cluster), 2, "a new operation counts");
}

#[test]
fn invented_members_with_long_names_and_tags_keep_nobody_from_joining() {
    const INVENTED: usize = 40_000;
    let mut single = SingleNode::new(|config| config.wire = Wire::Auto);
    for number in 1..=INVENTED {
        let node = format!("x{number:0>500}").as_str().into();
        let meta = Meta::new(vec![7; limits::META_BYTES_ACCEPTED]);
        single.hear(
            9,
            &[Message::Alive(Alive {
                node,
                meta,
                ..alive(9, 1)
            })],
        );
    }
    single.meet(1);
    assert_eq!(single.node.members().len(), INVENTED + 2);
    single.out.clear();
    single.meet(2);
    let answer = single.written();
    let mut joiner = SingleNode::new(|config| (config.name, config.wire) = (name(2), Wire::Auto));
    joiner.command(join_through("10.0.0.0"));
    joiner.give(Stimulus::Stream {
        id: StreamId(2),
        event: StreamEvent::Connected,
    });
    joiner.give(Stimulus::Stream {
        id: StreamId(2),
        event: StreamEvent::Bytes(&answer.expect("an answer")),
    });
    joiner.wait(SECOND);
    assert_eq!(
        [0, 1].map(|number| joiner.status(number)),
        [Some(Status::Alive); 2]
    );
}

#[test]
fn small_streams_that_expand_to_megabytes_are_rare() {
    let compressed = |len| {
        let message = StreamMessage::User(vec![0; len].into());
        seal_stream(Encoding::Memberlist, &message, OPEN, [0; 12], true, true)
    };
    let (bomb, small) = (compressed(20 << 20), compressed(10_000));
    let mut single = SingleNode::new(|_| ());
    single.meet(1);
    let mut number = 0;
    let mut is_read = |single: &mut SingleNode, from: usize, bytes: &[u8]| {
        number += 1;
        single.out.clear();
        single.accept(number, addr(from));
        single.stream(StreamId(number * 2 + 1), StreamEvent::Bytes(bytes));
        !single
            .logs()
            .iter()
            .any(|log| matches!(log, Log::StreamRejected(_, WireError::TooLarge { .. })))
    };
    assert!(
        is_read(&mut single, 9, &bomb),
        "the first may belong to an agent of a large cluster"
    );
    assert!(!is_read(&mut single, 9, &bomb));
    assert!(
        !is_read(&mut single, 8, &bomb),
        "another address is no excuse"
    );
    assert!(
        !is_read(&mut single, 1, &bomb),
        "anyone can invent a member that answers"
    );
    assert!(is_read(&mut single, 8, &small), "an agent that joins");
    single.wait(10 * SECOND);
    assert!(is_read(&mut single, 9, &bomb));
}

#[test]
fn connections_that_are_opened_again_at_once_keep_nobody_from_joining() {
    for sent in [&[][..], &[native::MAGIC]] {
        let mut single = SingleNode::new(|_| ());
        let mut number = 1_000;
        let mut crowd = |single: &mut SingleNode, size: u64| {
            for _ in 0..size {
                number += 1;
                // Two for each address, so that none has many more than the others.
                single.accept(number, addr(number as usize / 2));
                single.stream(StreamId(number * 2 + 1), StreamEvent::Bytes(sent));
            }
            number += 1;
            number
        };
        for joining in 1..=8 {
            let stream = crowd(&mut single, 300);
            single.accept(stream, addr(joining));
            crowd(&mut single, 50);
            single.receive_state(stream, view_of([joining]));
            assert_eq!(
                single.status(joining),
                Some(Status::Alive),
                "its request came after 50 more connections"
            );
        }
    }
}

#[test]
fn a_crowd_does_not_end_the_streams_of_those_who_have_sent_more() {
    let mut single = SingleNode::new(|_| ());
    let [start, rest] = [&[native::MAGIC, native::VERSION][..], &[native::MAGIC]];
    for number in 0..limits::STREAMS_IN_MAX as u64 * 4 {
        single.accept(number, addr(1_000 + number as usize));
        single.stream(
            StreamId(number * 2 + 1),
            StreamEvent::Bytes(if number == 0 { start } else { rest }),
        );
    }
    let aborted = single.aborted();
    assert_eq!(
        (aborted.len(), aborted.contains(&1)),
        (limits::STREAMS_IN_MAX * 3, false)
    );
}

#[test]
fn a_host_with_many_ipv6_addresses_keeps_nobody_in_its_network_from_joining() {
    let mut single = SingleNode::new(|_| ());
    let host =
        |number: u128| SocketAddr::new(Ipv6Addr::from_bits((0xfd00 << 112) + number).into(), 7946);
    (1_000..2_000).for_each(|number| single.accept(number, host(number.into())));
    single.out.clear();
    single.accept(1, host(1));
    assert!(!single.aborted().contains(&3));
}

/// Returns a response of `from` to a name conflict query. It assigns the name n0 to another
/// address, with this status.
fn vote(query: &Query, from: &str, status: Status) -> Message {
    let mut conflict_response = Writer::append_to(Dialect::Gossip, [6].into());
    let theirs = GossipAddr::from(addr(98));
    conflict_response
        .map(4)
        .text("Name")
        .text(b"n0")
        .text("Addr")
        .blob(theirs.ip_bytes());
    conflict_response
        .text("Port")
        .uint(u64::from(theirs.port()))
        .text("Status")
        .uint(status as u64);
    let (from, payload) = (from.into(), conflict_response.finish().into());
    Message::Serf(SerfMessage::Response(QueryResponse {
        from,
        payload,
        ..response(query, 1, b"")
    }))
}

#[test]
fn each_host_of_a_live_member_has_one_vote_about_a_name() {
    // x, y and z are not members. n7 and n8 are members, but they have the address of n1.
    for (voters, votes) in [
        (["x", "n1", "n7"], 1),
        (["n7", "n8", "n1"], 1),
        (["x", "y", "z"], 0),
    ] {
        let mut single = SingleNode::new(|_| ());
        let mut impostor = alive(0, 5);
        impostor.addr = GossipAddr::from(addr(98));
        for number in [1, 7, 8] {
            let invented = Alive {
                addr: GossipAddr::from(addr(1)),
                ..alive(number, 1)
            };
            single.hear(1, &[Message::Alive(invented)]);
        }
        single.hear(1, &[Message::Alive(impostor)]);
        single.wait(SECOND);
        let query = single.sent_query();
        single.hear(1, &voters.map(|voter| vote(&query, voter, Status::Alive)));
        // A response in a member's name does not count if it comes from another host.
        single.hear(2, &[vote(&query, "n8", Status::Alive)]);
        single.wait(60 * SECOND);
        let lost = single
            .logs()
            .iter()
            .any(|log| matches!(log, Log::ConflictLost(0, 1)));
        assert_eq!(lost, votes == 1, "{voters:?}");
    }
}

#[test]
fn a_single_voter_decides_nothing_while_most_hosts_are_silent() {
    let mut single = SingleNode::new(|_| ());
    (1..=3).for_each(|number| single.hear(number, &[Message::Alive(alive(number, 1))]));
    let impostor = Alive {
        addr: GossipAddr::from(addr(98)),
        ..alive(0, 5)
    };
    single.hear(1, &[Message::Alive(impostor)]);
    single.wait(SECOND);
    let query = single.sent_query();
    single.hear(1, &[vote(&query, "n1", Status::Alive)]);
    single.wait(10 * SECOND);
    assert!(single.logs().contains(&Log::ConflictUndecided(0, 1)));
}

#[test]
fn a_namesake_that_has_failed_or_leaves_wins_no_votes() {
    for (status, votes) in [
        (Status::Alive, 1),
        (Status::Leaving, 0),
        (Status::Left, 0),
        (Status::Failed, 0),
    ] {
        let mut single = SingleNode::with_peers(1, |_| ());
        single.hear(
            1,
            &[Message::Alive(Alive {
                addr: GossipAddr::from(addr(98)),
                ..alive(0, 5)
            })],
        );
        single.wait(SECOND);
        let query = single.sent_query();
        single.hear(1, &[vote(&query, "n1", status)]);
        single.wait(10 * SECOND);
        let lost = single.logs().contains(&Log::ConflictLost(0, 1));
        assert_eq!(lost, votes == 1, "{status}");
    }
}

#[test]
fn a_member_that_is_told_to_force_itself_out_is_never_shown_as_leaving() {
    let mut cluster = cluster(8, false);
    cluster.run(75 * SECOND);
    cluster.command(
        0,
        Command::ForceLeave {
            node: name(0),
            prune: false,
        },
    );
    for _ in 0..100 {
        cluster.run(SECOND / 50);
        assert!((1..8).all(|number| cluster.status(number, 0) == Some(Status::Alive)));
    }
}

#[test]
fn a_member_that_is_said_to_have_left_learns_it_with_its_next_ping() {
    let mut cluster = cluster(5, false);
    cluster.run(5 * SECOND);
    // Members that left receive no gossip, so n3 does not receive the forged message that way.
    let leave = packet(&[Message::Dead(accused(3, 5, 3))]);
    cluster.inject(0, &leave);
    assert_eq!(cluster.status(0, 3), Some(Status::Left));
    cluster.run(3 * SECOND);
    assert!(
        [0, 1, 2, 4]
            .iter()
            .all(|&number| cluster.status(number, 3) == Some(Status::Alive))
    );
}

#[test]
fn a_name_with_control_characters_is_refused() {
    // A ping over a stream contains the name, and the address may be that of a server that reads
    // lines.
    let mut single = SingleNode::with_peers(1, |_| ());
    let member = |name: &str| {
        Message::Alive(Alive {
            node: name.into(),
            ..alive(7, 1)
        })
    };
    single.hear(
        1,
        &[
            member("x\r\nFLUSHALL\r\n"),
            member("a name"),
            member("\u{7f}"),
        ],
    );
    let names: Vec<String> = single
        .node
        .members()
        .into_iter()
        .map(|member| member.info.name.to_string())
        .collect();
    assert_eq!(names, ["a name", "n0", "n1"]);
    let refused = Node::new(
        Config {
            name: "x\n".into(),
            ..config(0, Profile::Lan)
        },
        Seed::simulated(1),
        Time::ZERO,
        Saved::default(),
    );
    assert_matches!(refused, Err(ConfigError::BadName(_)));
}

#[test]
fn unreadable_streams_beyond_a_rate_are_closed_without_an_answer() {
    let mut single = SingleNode::with_peers(1, |config| config.keys = [key(&KEY)].into());
    single.out.clear();
    // An encrypted message of 40 bytes.
    let junk = [&[10, 0, 0, 0, 40], &[1; 40][..]].concat();
    for number in 0..u64::from(limits::REFUSALS_PER_SECOND_MAX) + 10 {
        single.accept(number, addr(9));
        single.stream(StreamId(2 * number + 1), StreamEvent::Bytes(&junk));
    }
    let answers = single.out.iter().filter(|output| {
        matches!(
            output,
            Output::Stream {
                action: StreamAction::Write(_),
                ..
            }
        )
    });
    assert_eq!(answers.count() as u32, limits::REFUSALS_PER_SECOND_MAX);
}
