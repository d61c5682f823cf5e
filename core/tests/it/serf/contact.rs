//! A node's contact with its cluster, and the notice that others had declared it failed.
//! `sim/tests/it/contact.rs` has the cases with packet loss, stalls and HashiCorp's agents.

use Contact::{Alone, Connected, CutOff, Joining};

use super::history;
use crate::node::upgrade;
use crate::*;

/// Returns the changes that node `number` has reported.
fn changes(cluster: &Cluster, number: usize) -> Vec<Contact> {
    let change = |(node, event): &(usize, Event)| match event {
        Event::Contact(contact) if *node == number => Some(*contact),
        _ => None,
    };
    cluster.observed.notices.iter().filter_map(change).collect()
}

/// Returns the nodes that were told of their failure, once for each time.
fn declared(cluster: &Cluster) -> Vec<usize> {
    let notices = cluster.observed.notices.iter();
    let told = notices.filter(|(_, event)| *event == Event::DeclaredFailed);
    let mut numbers = Vec::from_iter(told.map(|&(node, _)| node));
    numbers.sort_unstable();
    numbers
}

fn formed(size: usize) -> Cluster {
    let mut cluster = Cluster::joined(size, |_| ());
    cluster.observed.notices.clear();
    cluster
}

fn with_targets(targets: &[&str], max: u32) -> SingleNode {
    let retry = retry_join(targets, 30 * SECOND, max);
    let mut config = config(0, Profile::Lan);
    config.serf.retry_join = retry;
    let node = Node::new(config, Seed::simulated(1), Time::ZERO, Saved::default());
    let mut single = SingleNode::running(node.expect("a valid configuration"), Time::ZERO);
    single.wait(MILLISECOND);
    single
}

#[test]
fn a_new_node_is_joining_if_it_knows_of_anybody_else() {
    let rows: [(&[&str], _); 4] = [
        (&["10.0.0.0"], Alone),
        (&["10.0.0.1"], Joining),
        (&["10.0.0.0", "10.0.0.1"], Joining),
        (&["seed.example"], Joining),
    ];
    for (targets, wanted) in rows {
        let single = with_targets(targets, 0);
        assert_eq!(single.node.contact(), wanted, "{targets:?}");
    }
    for (snapshot, wanted) in [
        ("", Alone),
        ("alive: n0 10.0.0.0:7946\n", Alone),
        ("alive: n1 10.0.0.1:7946\n", Joining),
        ("# failed: n1 10.0.0.1:7946\n", Joining),
        ("alive: n1 10.0.0.1:7946\nleave\n", Alone),
        (
            "# failed: n1 10.0.0.1:7946\n# alone: n0\nalive: n0 10.0.0.0:7946\nnot-alive: n2\n",
            Alone,
        ),
        ("# failed: n1 10.0.0.1:7946\n# alone: n9\n", Joining),
        ("# alone: n0\n# failed: n1 10.0.0.1:7946\n", Joining),
        ("# alone: n0\nalive: n1 10.0.0.1:7946\n", Joining),
    ] {
        let saved = Saved {
            snapshot: Some(snapshot.as_bytes().into()),
            ..Saved::default()
        };
        let keep = Some(SnapshotConfig {
            rejoin_after_leave: false,
        });
        let single = SingleNode::starting(|config| config.serf.snapshot = keep, saved);
        assert_eq!(single.node.contact(), wanted, "{snapshot}");
    }
}

#[test]
fn a_seed_whose_name_leads_only_to_itself_is_alone_until_it_has_more_addresses() {
    let mut single = with_targets(&["seed.example"], 0);
    single.resolve(Ok(&[addr(0)]));
    assert_eq!(single.node.contact(), Alone);
    single.wait(5 * SECOND);
    single.resolve(Ok(&[addr(0), addr(1)]));
    assert_eq!(single.node.contact(), Joining);
}

#[test]
fn a_seed_that_reaches_itself_through_a_gateway_has_reached_nobody() {
    let mut cluster = Cluster::new(2, |config| {
        config.serf.retry_join = retry_join(&["10.0.0.0", "10.0.0.1"], 5 * SECOND, 0);
    });
    cluster.connect_through_gateway();
    cluster.crash(1);
    cluster.run(SECOND);
    cluster.start(0, 2);
    cluster.run(60 * SECOND);
    assert_eq!(cluster.node(0).contact(), Joining);
    cluster.start(1, 2);
    cluster.run(10 * SECOND);
    cluster.crash(1);
    cluster.run(300 * SECOND);
    assert_eq!(changes(&cluster, 0), [Connected, CutOff]);
}

#[test]
fn a_join_that_fails_leaves_the_node_alone_and_one_that_succeeds_connects_both() {
    let mut cluster = Cluster::new(3, |_| ());
    cluster.crash(2);
    cluster.join(0, 2);
    cluster.run(SECOND);
    assert_eq!(changes(&cluster, 0), [Joining, Alone]);
    cluster.observed.notices.clear();
    cluster.join(0, 1);
    cluster.run(60 * SECOND);
    assert_eq!(changes(&cluster, 0), [Joining, Connected]);
    assert_eq!(changes(&cluster, 1), [Connected]);
}

#[test]
fn a_node_without_links_is_cut_off_within_three_seconds_until_they_return() {
    for size in [2, 3, 12] {
        let mut cluster = formed(size);
        cluster.cut(&[1], &Vec::from_iter(0..size));
        cluster.run(3 * SECOND);
        assert_eq!(cluster.node(1).contact(), CutOff, "{size}");
        assert_eq!(cluster.count_events("member-failed"), 0);
        cluster.run(200 * SECOND);
        cluster.heal();
        cluster.run(60 * SECOND);
        assert_eq!(changes(&cluster, 1), [CutOff, Connected], "{size}");
        if size > 2 {
            assert_eq!(changes(&cluster, 0), [], "{size}");
        }
    }
}

#[test]
fn pings_of_others_do_not_hide_that_nothing_gets_out() {
    let mut cluster = formed(4);
    cluster.drop_datagrams_one_way(0, [1, 2, 3]);
    cluster.drop_connections_to(0..4);
    cluster.run(4 * SECOND);
    assert_eq!(changes(&cluster, 0), [CutOff]);
}

#[test]
fn a_network_that_passes_only_tcp_is_contact() {
    let mut cluster = formed(4);
    cluster.drop_datagrams_to(0..4);
    cluster.run(60 * SECOND);
    assert_eq!(changes(&cluster, 0), []);
}

#[test]
fn the_survivors_of_an_outage_find_each_other_before_they_are_cut_off() {
    let mut cluster = formed(12);
    (2..12).for_each(|number| cluster.crash(number));
    cluster.run(90 * SECOND);
    assert_eq!([0, 1].map(|it| changes(&cluster, it)), [[], []]);
}

#[test]
fn a_node_is_alone_once_the_others_have_left_or_were_forced_to() {
    let mut cluster = formed(2);
    cluster.command(1, Command::Leave);
    cluster.run(30 * SECOND);
    assert_eq!(changes(&cluster, 0), [Alone]);

    for prune in [false, true] {
        let mut cluster = formed(2);
        cluster.crash(1);
        cluster.run(60 * SECOND);
        let node = name(1);
        cluster.command(0, Command::ForceLeave { node, prune });
        cluster.run(30 * SECOND);
        assert_eq!(changes(&cluster, 0), [CutOff, Alone]);
    }
}

#[test]
fn forgetting_the_failed_members_does_not_end_the_outage() {
    let mut cluster = Cluster::joined(3, |config| config.serf.reconnect_timeout = 20 * SECOND);
    cluster.cut(&[0], &[1, 2]);
    cluster.run(120 * SECOND);
    assert_eq!(cluster.statuses(0).len(), 1);
    assert_eq!(cluster.node(0).contact(), CutOff);
    assert_eq!(cluster.node(1).contact(), Connected);
}

#[test]
fn after_the_last_peers_leave_a_node_is_alone_once_it_lists_no_failed_member() {
    let mut cluster = Cluster::joined(3, |config| config.serf.reconnect_timeout = 60 * SECOND);
    cluster.cut(&[0, 1], &[2]);
    cluster.run(30 * SECOND);
    cluster.command(1, Command::Leave);
    cluster.run(5 * SECOND);
    cluster.crash(1);
    cluster.run(5 * SECOND);
    assert_eq!(cluster.node(0).contact(), CutOff);
    cluster.run(60 * SECOND);
    assert_eq!(cluster.node(0).contact(), Alone);
    cluster.heal();
    cluster.run(60 * SECOND);
    assert_eq!(cluster.node(0).contact(), Connected);
    cluster.crash(2);
    cluster.run(200 * SECOND);
    assert_eq!(cluster.node(0).contact(), CutOff);
}

#[test]
fn only_a_node_that_its_last_peer_has_left_restarts_alone() {
    let start = |file: &[u8]| {
        let saved = Saved {
            snapshot: Some(file.into()),
            ..Saved::default()
        };
        let keep = Some(SnapshotConfig {
            rejoin_after_leave: true,
        });
        SingleNode::starting(|config| config.serf.snapshot = keep, saved)
    };
    let save = |single: &mut SingleNode, file: &mut Vec<u8>| {
        single.command(Command::Leave);
        for (_, record) in single.persists() {
            if let Persist::Snapshot { lines, replace } = record {
                file.retain(|_| !replace);
                file.extend(lines);
            }
        }
    };
    for (accuser, wanted) in [(1, Alone), (2, Joining)] {
        let mut file = Vec::from("# failed: n2 10.0.0.2:7946\n");
        let mut single = start(&file);
        single.is_told(1, view_of([1]));
        single.hear(accuser, &[Message::Dead(accused(1, 1, accuser))]);
        single.wait(60 * SECOND);
        // A torn line makes the second process rewrite the file.
        for end in ["clo", ""] {
            save(&mut single, &mut file);
            file.extend(end.bytes());
            single = start(&file);
            assert_eq!(single.node.contact(), wanted, "{}", file.escape_ascii());
        }
    }
}

#[test]
fn a_checkpoint_of_another_release_changes_no_contact() {
    let mut cluster = formed(3);
    cluster.nodes[0] = Some(upgrade::upgraded(cluster.node(0)));
    assert_eq!(cluster.node(0).contact(), Connected);
    cluster.run(30 * SECOND);
    assert_eq!(changes(&cluster, 0), []);
}

#[test]
fn only_the_member_that_was_cut_off_is_told_that_it_was_declared_failed() {
    for size in repetitions(1, [3, 5, 20]) {
        for outage in [15, 45, 300] {
            let mut cluster = formed(size);
            for round in 1..=2 {
                cluster.cut(&[1], &Vec::from_iter(0..size));
                cluster.run(outage * SECOND);
                assert_eq!(cluster.status(0, 1), Some(Status::Failed));
                cluster.heal();
                cluster.run(90 * SECOND);
                assert_eq!(declared(&cluster), vec![1; round], "{size}, {outage} s");
            }
        }
    }
}

#[test]
fn members_that_declare_the_failure_just_after_the_return_cause_no_second_report() {
    for tenths in 45..75 {
        let mut cluster = formed(5);
        cluster.cut(&[1], &[0, 2, 3, 4]);
        cluster.run(tenths * SECOND / 10);
        cluster.heal();
        cluster.run(20 * SECOND);
        assert!(declared(&cluster).len() <= 1, "{tenths}");
    }
}

#[test]
fn both_sides_of_a_partition_are_told_that_they_were_declared_failed() {
    let mut cluster = formed(4);
    cluster.cut(&[0, 1], &[2, 3]);
    cluster.run(90 * SECOND);
    cluster.heal();
    cluster.run(90 * SECOND);
    assert_eq!(declared(&cluster), [0, 1, 2, 3]);
}

#[test]
fn neither_a_refuted_suspicion_nor_the_failure_of_an_earlier_process_is_reported() {
    let mut cluster = formed(4);
    cluster.cut(&[1], &[0, 2, 3]);
    cluster.run(3 * SECOND);
    cluster.heal();
    cluster.crash(2);
    cluster.run(30 * SECOND);
    cluster.start(2, 2);
    cluster.join(2, 0);
    cluster.run(30 * SECOND);
    assert_eq!(cluster.count_events("member-failed n1"), 0);
    assert_eq!(declared(&cluster), [0; 0]);
}

#[test]
fn a_lone_node_finds_a_late_name_between_two_attempts_that_count() {
    let mut single = with_targets(&["a.example", "10.0.0.0", "b.example"], 1);
    let mut lookups = Vec::new();
    for _ in 0..20 {
        lookups.extend(single.resolve(Err("no such host")));
        for Dial { id, .. } in single.dials() {
            single.refuse(id);
        }
        single.wait(SECOND);
    }
    let count = |name| lookups.iter().filter(|it| *it == name).count();
    assert!(
        count("a.example") >= 4 && count("b.example") >= 4,
        "{lookups:?}"
    );
    assert_eq!(single.events(), ["member-join n0"], "it has not given up");

    single.wait(5 * SECOND);
    single.out.retain(|it| matches!(it, Output::Resolve { .. }));
    single.resolve(Ok(&[addr(1)]));
    let [(to, Message::Ping(ping))] = &single.sent()[..] else {
        panic!("the new address is pinged");
    };
    assert_eq!(*to, addr(1));
    single.ack(1, ping.seq);
    single.wait(MILLISECOND);
    single.resolve(Ok(&[addr(1)]));
    let own = single.dials()[0].id;
    single.refuse(own);
    super::join_pings::answer_pings(&mut single, &[1]);
    let [Dial { id, to }] = single.dials()[..] else {
        panic!("and joined when it answers");
    };
    assert_eq!(to, addr(1));
    history::answer_one(&mut single, id, &view_of([1]));
    assert_eq!(single.node.contact(), Connected);
    single.live(20 * SECOND, |_| true);
    let later = single.resolve(Ok(&[addr(1)]));
    assert!(later.is_empty(), "the lookups have ended: {later:?}");
}
