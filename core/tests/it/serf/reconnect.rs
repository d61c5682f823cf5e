//! Reconnecting the separated parts of a cluster.

use crate::*;

fn with_targets(config: &mut Config) {
    let targets = [0, 1, 2, 3].map(|number| addr(number).to_string());
    config.serf.retry_join = retry_join(&targets.each_ref().map(String::as_str), 30 * SECOND, 0);
}

#[test]
fn islands_whose_join_targets_are_alive_on_both_sides_find_together() {
    // The sides have never been connected, because the hosts booted before the link between the
    // sites was up.
    let mut cluster = Cluster::new(0, with_targets);
    cluster.cut(&[0, 1], &[2, 3]);
    for number in 0..4 {
        cluster.nodes.push(None);
        cluster.start(number, 1);
    }
    cluster.run(300 * SECOND);
    assert_eq!(
        (cluster.status(0, 1), cluster.status(0, 2)),
        (Some(Status::Alive), None)
    );
    cluster.heal();
    cluster.run(8 * SECOND);
    assert!(cluster.all_see_all(), "{:?}", cluster.observed.events);
}

#[test]
fn sides_that_have_forgotten_each_other_find_together_without_join_targets() {
    let mut cluster = Cluster::joined(4, |config| config.serf.reconnect_timeout = 30 * SECOND);
    cluster.cut(&[0, 1], &[2, 3]);
    cluster.run(200 * SECOND);
    assert_eq!(
        (cluster.status(0, 2), cluster.status(3, 1)),
        (None, None),
        "forgotten"
    );
    cluster.heal();
    cluster.run(8 * SECOND);
    assert!(cluster.all_see_all(), "{:?}", cluster.observed.events);
}

#[test]
fn halves_find_together_within_seconds_whenever_the_network_heals() {
    for wait in repetitions(3, 0..10) {
        let mut cluster = Cluster::joined(10, |_| ());
        cluster.cut(&[0, 1, 2, 3, 4], &[5, 6, 7, 8, 9]);
        cluster.run((60 + 3 * wait) * SECOND);
        cluster.heal();
        cluster.run(6 * SECOND);
        assert!(
            cluster.all_see_all(),
            "after {wait}: {:?}",
            cluster.observed.events
        );
    }
}

/// Cuts a cluster of six into halves, and removes the members of the other half on each side.
fn removed_by_each_other(cluster: &mut Cluster) {
    cluster.cut(&[0, 1, 2], &[3, 4, 5]);
    cluster.run(30 * SECOND);
    for number in 0..6 {
        let at = if number < 3 { 3 } else { 0 };
        cluster.command(
            at,
            Command::ForceLeave {
                node: name(number),
                prune: false,
            },
        );
    }
    cluster.run(60 * SECOND);
    cluster.assert_status(0..3, 4, Some(Status::Left));
    cluster.assert_status(3..6, 1, Some(Status::Left));
}

#[test]
fn sides_that_have_forced_each_other_to_leave_find_together() {
    let mut cluster = Cluster::joined(6, |_| ());
    removed_by_each_other(&mut cluster);
    cluster.heal();
    let found = cluster.seconds_until(20, Cluster::all_see_all);
    assert!(found.is_some(), "{:?}", cluster.observed.events);
}

#[test]
fn a_member_that_was_forced_to_leave_is_pinged_rarely_until_it_is_no_longer_listed() {
    let mut single = SingleNode::new(|config| {
        config.serf.tombstone_timeout = 600 * SECOND;
        config.swim.probe_interval = 10_000 * SECOND;
        config.swim.gossip_nodes = 0;
    });
    let members: Vec<Message> = (1..=40)
        .map(|number| Message::Alive(alive(number, 1)))
        .collect();
    single.hear(1, &members);
    for number in 11..=40 {
        single.hear(1, &[Message::Dead(accused(number, 1, 1))]);
        single.command(Command::ForceLeave {
            node: name(number),
            prune: false,
        });
    }
    single.out.clear();
    single.wait(300 * SECOND);
    let (streams, pings) = (11..=40)
        .map(|number| contacts(&single, number))
        .fold((0, 0), |(streams, pings), it| {
            (streams + it.streams, pings + it.datagrams)
        });
    // 100 attempts with at most two pings. Each tenth one uses streams.
    assert!(
        (10..=20).contains(&streams) && (90..=180).contains(&pings),
        "{streams} streams, {pings} pings"
    );
    single.wait(400 * SECOND);
    assert_eq!(single.status(40), None);
    single.out.clear();
    single.wait(300 * SECOND);
    assert_eq!(
        (11..=40)
            .map(|number| contacts(&single, number).datagrams)
            .sum::<usize>(),
        0
    );
}

struct Contacts {
    streams: usize,
    datagrams: usize,
}

/// Returns how many streams the node opened to node `number`, and how many datagrams it sent there.
fn contacts(single: &SingleNode, number: usize) -> Contacts {
    let (mut streams, mut datagrams) = (0, 0);
    for output in &single.out {
        match output {
            Output::Stream {
                action: StreamAction::Connect(to),
                ..
            } if *to == addr(number) => streams += 1,
            Output::Datagram { to, .. } if *to == addr(number) => datagrams += 1,
            _ => (),
        }
    }
    Contacts { streams, datagrams }
}

#[test]
fn members_that_left_or_were_pruned_are_not_contacted() {
    for prune in [false, true] {
        let mut cluster = Cluster::joined(4, with_targets);
        if !prune {
            cluster.command(1, Command::Leave);
            cluster.run(5 * SECOND);
        }
        cluster.crash(1);
        cluster.crash(3);
        cluster.run(20 * SECOND);
        if prune {
            cluster.command(
                0,
                Command::ForceLeave {
                    node: "n1".into(),
                    prune,
                },
            );
        }
        // Members send gossip to dead members for 30 s.
        cluster.run(60 * SECOND);
        assert_eq!(
            cluster.status(0, 1),
            if prune { None } else { Some(Status::Left) }
        );
        cluster.observed.tape.clear();
        cluster.observed.logs.clear();
        cluster.run(300 * SECOND);
        let contacts = |number: usize| {
            let logged = |it: &&LogRecord| match &it.log {
                Log::Reconnect(_, to) | Log::ReconnectTarget(to) => *to == addr(number),
                _ => false,
            };
            let pings = cluster
                .observed
                .tape
                .iter()
                .filter(|it| it.to == number)
                .count();
            pings + cluster.observed.logs.iter().filter(logged).count()
        };
        assert!(contacts(3) > 20, "a failed member is pinged");
        assert_eq!(contacts(1), 0, "pruned: {prune}");
    }
}

#[test]
fn a_forgotten_members_address_is_contacted_once_it_answers_to_the_members_name() {
    let mut single = SingleNode::new(|config| config.serf.reconnect_timeout = 60 * SECOND);
    single.hear(
        1,
        &[Message::Alive(alive(1, 1)), Message::Dead(accused(1, 1, 2))],
    );
    single.wait(200 * SECOND);
    assert_eq!(single.status(1), None);
    single.out.clear();
    single.wait(60 * SECOND);
    let Contacts {
        streams: opened,
        datagrams: sent,
    } = contacts(&single, 1);
    // Every tenth ping uses a stream.
    assert!(
        opened == 2 && (15..=25).contains(&sent),
        "{opened} streams, {sent} pings"
    );
    // The address may belong to another cluster unless it answers to the name.
    let ping = single
        .sent()
        .into_iter()
        .rev()
        .find_map(|(to, message)| match message {
            Message::Ping(ping) if to == addr(1) && ping.node == name(1) => Some(ping.seq),
            _ => None,
        });
    single.ack(1, ping.expect("a ping with the member's name"));
    assert_eq!(contacts(&single, 1).streams, opened + 1);
}

#[test]
fn a_failed_member_is_not_pinged_more_often_because_thousands_are_forgotten() {
    let forgotten = 1_000..3_000;
    let file: String = forgotten
        .clone()
        .map(|number| format!("alive: n{number} {}\n", addr(number)))
        .collect();
    let mut single = SingleNode::saved(
        |config| {
            config.serf.snapshot = Some(SnapshotConfig {
                rejoin_after_leave: false,
            });
            config.swim.probe_interval = 10_000 * SECOND;
            config.swim.gossip_nodes = 0;
        },
        Saved {
            snapshot: Some(file.into_bytes().into()),
            ..Saved::default()
        },
    );
    let members: Vec<Message> = (1..=100)
        .map(|number| Message::Alive(alive(number, 1)))
        .collect();
    single.hear(1, &members);
    single.hear(1, &[Message::Dead(accused(100, 1, 1))]);
    single.out.clear();
    single.wait(600 * SECOND);
    // 100 members have 200 tries each. Together they ping each address about 200 times.
    let failed = contacts(&single, 100).datagrams;
    let former: usize = forgotten
        .map(|number| contacts(&single, number).datagrams)
        .sum();
    assert!(
        failed <= 10 && former >= 50,
        "{failed} pings to the failed member, {former} to forgotten ones"
    );
}

#[test]
fn two_clusters_stay_apart_if_one_gets_the_address_of_a_failed_member_of_the_other() {
    let mut cluster = Cluster::new(6, |_| ());
    [(1, 0), (2, 0), (4, 3), (5, 3)]
        .into_iter()
        .for_each(|(number, target)| _ = cluster.join(number, target));
    cluster.run(5 * SECOND);
    cluster.crash(2);
    cluster.run(30 * SECOND);
    // Another agent now runs on the host of n2. It belongs to the other cluster.
    cluster.start_as(2, 9);
    cluster.join(2, 3);
    cluster.run(600 * SECOND);
    assert_eq!(
        (
            cluster.status(3, 9),
            cluster.status(0, 9),
            cluster.status(2, 0)
        ),
        (Some(Status::Alive), None, None)
    );
}

/// Returns a cluster of `size` nodes whose node 0 was killed and is listed as failed by all others.
/// `target` maps each other node to the one through which it joined.
fn without_first(size: usize, target: fn(usize) -> usize) -> Cluster {
    let mut cluster = Cluster::new(size, |_| ());
    (1..size).for_each(|number| _ = cluster.join(number, target(number)));
    cluster.run(10 * SECOND);
    cluster.crash(0);
    // Members send gossip to dead members for 30 s.
    cluster.run(60 * SECOND);
    cluster.assert_status(1..size, 0, Some(Status::Failed));
    cluster
}

#[test]
fn a_first_node_that_is_replaced_under_another_name_is_found_by_those_who_joined_through_it() {
    let mut cluster = without_first(5, |_| 0);
    for successor in [8, 9] {
        cluster.start_as(0, successor);
        let found = cluster.seconds_until(60, |cluster| {
            cluster.status(1, successor) == Some(Status::Alive)
        });
        assert!(
            found.is_some(),
            "n{successor}: {:?}",
            cluster.observed.events
        );
        let is_logged = |it: &LogRecord| matches!(&it.log, Log::Successor(live, ..) if *live == name(successor));
        assert!(cluster.observed.logs.iter().any(is_logged), "n{successor}");
        cluster.crash(0);
        cluster.run(60 * SECOND);
    }
}

#[test]
fn a_replaced_first_node_is_found_within_minutes_if_a_single_member_joined_through_it() {
    let mut cluster = without_first(25, |number| number - 1);
    cluster.start_as(0, 99);
    assert!(
        cluster
            .seconds_until(120, |cluster| cluster.status(24, 99) == Some(Status::Alive))
            .is_some()
    );
}

#[test]
fn a_replaced_member_through_which_nobody_joined_is_only_logged() {
    let mut cluster = Cluster::joined(4, |_| ());
    cluster.crash(3);
    cluster.run(60 * SECOND);
    cluster.start_as(3, 9);
    cluster.run(300 * SECOND);
    cluster.assert_status(0..3, 9, None);
    let is_logged =
        |it: &LogRecord| matches!(&it.log, Log::AddressTaken(failed, _) if *failed == name(3));
    assert!(
        cluster.observed.logs.iter().any(is_logged),
        "another agent has the address"
    );
}

#[test]
fn an_agent_at_the_address_of_a_member_that_left_or_was_forced_to_leave_is_not_contacted() {
    // The operator may have given the host to another cluster.
    for prune in [None, Some(false), Some(true)] {
        let mut cluster = Cluster::joined(4, |_| ());
        if prune.is_none() {
            cluster.command(0, Command::Leave);
            cluster.run(10 * SECOND);
        }
        cluster.crash(0);
        cluster.run(60 * SECOND);
        if let Some(prune) = prune {
            cluster.command(
                1,
                Command::ForceLeave {
                    node: "n0".into(),
                    prune,
                },
            );
            cluster.run(60 * SECOND);
        }
        cluster.start_as(0, 9);
        cluster.run(300 * SECOND);
        cluster.assert_status(1..4, 9, None);
    }
}

#[test]
fn a_forced_leave_of_a_replaced_node_does_not_forget_the_address_of_its_successor() {
    let mut cluster = without_first(4, |_| 0);
    cluster.start_as(0, 8);
    cluster.run(60 * SECOND);
    cluster.command(
        1,
        Command::ForceLeave {
            node: "n0".into(),
            prune: true,
        },
    );
    cluster.run(10 * SECOND);
    cluster.crash(0);
    cluster.run(60 * SECOND);
    cluster.start_as(0, 9);
    assert!(
        cluster
            .seconds_until(60, |cluster| cluster.status(1, 9) == Some(Status::Alive))
            .is_some()
    );
}

#[test]
fn a_join_target_of_another_cluster_is_logged_once() {
    let targets = |config: &mut Config| {
        config.serf.retry_join = retry_join(&["10.0.0.1", "10.0.0.2"], 30 * SECOND, 0)
    };
    let mut single = SingleNode::with_peers(1, targets);
    let (mut refusals, mut said) = (0, 0);
    for _ in 0..1_000 {
        single.wait(SECOND);
        let dials = single.dials();
        said += single
            .logs()
            .iter()
            .filter(|log| matches!(log, Log::OtherCluster(..)))
            .count();
        single.out.clear();
        for Dial { id, .. } in dials.into_iter().filter(|it| it.to == addr(2)) {
            refusals += 1;
            single.stream(id, StreamEvent::Connected);
            single.stream(id, StreamEvent::Closed);
        }
    }
    assert!(
        refusals > 5 && said == 1,
        "{refusals} refusals, logged {said} times"
    );
}

#[test]
fn a_dead_join_target_holds_a_retried_join_up_for_four_seconds_only() {
    let mut single = SingleNode::new(with_targets);
    let dials = |single: &SingleNode| {
        (1..4)
            .map(|number| contacts(single, number).streams)
            .collect::<Vec<_>>()
    };
    // The first target is the node itself.
    single.wait(5 * SECOND);
    assert_eq!(dials(&single), [1, 0, 0]);
    single.wait(4 * SECOND);
    assert_eq!(dials(&single), [1, 1, 0]);
}

/// Returns a push/pull of n2 that lists n1 as left.
fn told_that_n1_left() -> PushPull {
    let left = NodeState {
        alive: alive(1, 4),
        state: SwimState::Left,
    };
    let peer = NodeState {
        alive: alive(2, 1),
        state: SwimState::Alive,
    };
    let serf = SerfState {
        statuses: vec![("n1".into(), LamportTime(7))],
        left: vec!["n1".into()],
        ..SerfState::default()
    };
    PushPull {
        join: false,
        nodes: vec![peer, left],
        serf,
        unreadable: 0,
    }
}

#[test]
fn a_member_that_left_and_returned_is_not_shown_as_leaving_by_what_a_peer_still_believes() {
    let mut single = SingleNode::new(|_| ());
    single.hear(
        1,
        &[Message::Alive(alive(1, 5)), Message::Alive(alive(2, 1))],
    );
    single.is_told(2, told_that_n1_left());
    assert_eq!(single.status(1), Some(Status::Alive));
}

#[test]
fn a_member_that_left_before_we_knew_it_and_returns_is_not_shown_as_leaving() {
    let mut single = SingleNode::new(|_| ());
    single.is_told(2, told_that_n1_left());
    single.hear(1, &[Message::Alive(alive(1, 5))]);
    assert_eq!(single.status(1), Some(Status::Alive));
}

#[test]
fn a_member_that_returns_together_with_another_one_is_soon_shown_as_alive() {
    let mut cluster = Cluster::joined(3, |_| ());
    cluster.command(2, Command::Leave);
    cluster.run(5 * SECOND);
    cluster.crash(2);
    cluster.crash(0);
    cluster.run(30 * SECOND);
    cluster.start(0, 2);
    cluster.start(2, 2);
    cluster.join(0, 1);
    cluster.join(2, 0);
    cluster.run(10 * SECOND);
    assert!(
        cluster.all_see_all(),
        "{:?} {:?}",
        cluster.statuses(0),
        cluster.statuses(1)
    );
}
