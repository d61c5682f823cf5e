//! Members that a node reaches only through others (`swim/relays.rs`).

use std::assert_matches;

use crate::*;

/// Returns a node that pings members before it accepts reports about them.
fn node(peers: usize) -> SingleNode {
    SingleNode::with_peers(peers, |config| config.swim.lifeguard.ask_first = true)
}

/// Returns a cluster of seven in which n1 and n2 reach each other only through the others.
fn parted() -> Cluster {
    let mut cluster = Cluster::joined(7, |_| ());
    cluster.cut(&[1], &[2]);
    cluster.run(90 * SECOND);
    cluster
}

#[test]
fn a_member_that_only_one_other_reaches_is_never_reported() {
    for size in [11, 16] {
        let mut cluster = Cluster::joined(size, |_| ());
        cluster.cut(&[size - 1], &(1..size - 1).collect::<Vec<_>>());
        cluster.run(300 * SECOND);
        assert_eq!(
            cluster.count_events("member-failed"),
            0,
            "{size} members: {:?}",
            cluster.observed.events
        );
    }
}

#[test]
fn the_helper_that_reached_a_silent_member_is_asked_at_each_further_probe() {
    let mut single = node(9);
    let (mut way, mut asked) = (None, 0);
    while asked < 12 {
        single.wait(10 * MILLISECOND);
        let mut probe = Vec::new();
        for (to, message) in single.sent() {
            let number = (1..10)
                .find(|&number| addr(number) == to)
                .expect("a known address");
            match message {
                Message::Ping(ping) if number != 1 => single.ack(number, ping.seq),
                Message::IndirectPing(ask) if ask.node == name(1) => probe.push((number, ask.seq)),
                _ => (),
            }
        }
        if let Some(&(first, seq)) = probe.last() {
            let helper = *way.get_or_insert(first);
            assert!(
                probe.iter().any(|&(number, _)| number == helper),
                "n{helper} is not among {probe:?}"
            );
            single.ack(helper, seq);
            asked += 1;
        }
    }
    assert_eq!(single.belief(1), Some((SwimState::Alive, 1)));
    let lines = single
        .logs()
        .into_iter()
        .filter(|log| matches!(log, Log::OnlyThrough(..)));
    assert_eq!(
        lines.collect::<Vec<_>>(),
        [Log::OnlyThrough(name(1), name(way.expect("a helper")))],
        "it is logged once"
    );
}

#[test]
fn the_helper_that_reached_one_silent_member_is_asked_about_the_next() {
    let mut single = node(30);
    let (mut way, mut asked) = (None, BTreeSet::new());
    while asked.len() < 10 {
        single.wait(10 * MILLISECOND);
        let mut probe = Vec::new();
        for (to, message) in single.sent() {
            let number = (1..=30).find(|&number| addr(number) == to);
            match (message, number.expect("a known address")) {
                (Message::Ping(ping), number) if way == Some(number) => {
                    single.ack(number, ping.seq)
                }
                (Message::IndirectPing(ask), number) => probe.push((number, ask)),
                _ => (),
            }
        }
        if let Some((last, ask)) = probe.last() {
            let helper = *way.get_or_insert(*last);
            assert!(
                probe.iter().any(|(number, _)| *number == helper),
                "{probe:?}"
            );
            single.ack(helper, ask.seq);
            asked.insert(ask.node.clone());
        }
    }
}

#[test]
fn a_report_about_a_member_that_others_reach_is_not_believed() {
    let mut cluster = parted();
    for _ in 0..20 {
        let incarnation = cluster
            .node(1)
            .member(&name(2))
            .expect("n2 is a member")
            .incarnation
            .0;
        cluster.inject(1, &packet(&[Message::Dead(accused(2, incarnation, 3))]));
        cluster.run(10 * SECOND);
    }
    assert_eq!(
        cluster.count_events("member-failed"),
        0,
        "{:?}",
        cluster.observed.events
    );
}

#[test]
fn a_member_that_others_reach_keeps_its_name() {
    let mut cluster = parted();
    cluster.nodes.push(None);
    cluster.start_as(7, 2);
    cluster.join(7, 1);
    cluster.run(4 * SECOND);
    let at = cluster
        .node(1)
        .member(&name(2))
        .map(|member| member.info.addr.socket_addr());
    assert_eq!(
        (at, cluster.count_events("member-failed")),
        (Some(addr(2)), 0),
        "{:?}",
        cluster.observed.events
    );
}

#[test]
fn a_claim_to_its_name_does_not_accuse_a_member_that_others_reach() {
    let mut cluster = parted();
    cluster.observed.logs.clear();
    let claim = Alive {
        addr: addr(9).into(),
        ..alive(2, 1)
    };
    cluster.inject(1, &packet(&[Message::Alive(claim)]));
    cluster.run(2 * SECOND);
    let is_refutation = |it: &&LogRecord| matches!(it.log, Log::Refute(..));
    assert_eq!(cluster.observed.logs.iter().find(is_refutation), None);
}

#[test]
fn an_accuser_gets_the_refutation_that_it_has_missed() {
    let mut single = node(3);
    single.meet(2);
    single.hear(1, &[Message::Alive(alive(1, 5))]);
    single.sent();
    let refutation = (addr(2), Message::Alive(alive(1, 5)));
    let accusation = Message::Suspect(accused(1, 4, 2));
    single.hear(3, std::slice::from_ref(&accusation));
    assert!(
        single.sent().is_empty(),
        "a forwarded accusation is not answered"
    );
    single.hear(2, &[accusation]);
    assert_eq!(single.sent(), [refutation]);
}

#[test]
fn a_node_that_missed_a_refutation_learns_it_before_it_reports_the_member() {
    let mut single = node(9);
    // Enough members have confirmed the accusation, so it lasts only 4 s, and this node does not
    // probe n1 in this time.
    single.hear_all([2, 3, 4].map(|accuser| Message::Suspect(accused(1, 1, accuser))));
    for _ in 0..600 {
        single.wait(10 * MILLISECOND);
        for (to, message) in single.sent() {
            let number = (1..10)
                .find(|&number| addr(number) == to)
                .expect("a known address");
            match message {
                Message::Ping(ping) if number != 1 => single.ack(number, ping.seq),
                // The others know the refutation and tell it to an accuser.
                Message::Suspect(accusation) if number != 1 && accusation == accused(1, 1, 0) => {
                    single.hear(number, &[Message::Alive(alive(1, 2))]);
                }
                _ => (),
            }
        }
    }
    assert_eq!(single.belief(1), Some((SwimState::Alive, 2)));
}

#[test]
fn an_ack_contains_the_refutation_of_an_accusation_that_came_with_the_ping() {
    let mut single = node(3);
    single.live(10 * SECOND, |_| true);
    let Some((_, incarnation)) = single.belief(0) else {
        panic!("the node lists itself")
    };
    let ping = Message::Ping(Ping {
        seq: SeqNo(5),
        node: name(0),
        source: None,
    });
    single.hear(2, &[Message::Suspect(accused(0, incarnation, 2)), ping]);
    let answer = single.sent();
    let refutes = |message: &Message| matches!(message, Message::Alive(alive) if alive.incarnation.0 == incarnation + 1);
    assert!(
        answer
            .iter()
            .any(|(to, message)| *to == addr(2) && refutes(message)),
        "{answer:?}"
    );
}

#[test]
fn an_accusation_with_a_higher_incarnation_restarts_the_suspicion() {
    let dies_after = |incarnations: [u32; 3]| {
        let mut single = node(3);
        let begun = single.now;
        for incarnation in incarnations {
            single.hear(2, &[Message::Suspect(accused(1, incarnation, 2))]);
            single.live(5 * SECOND, |number| number != 1);
        }
        while single
            .belief(1)
            .is_some_and(|(state, _)| state != SwimState::Dead)
        {
            single.live(SECOND, |number| number != 1);
        }
        single.now.since(begun)
    };
    let (same, higher) = (dies_after([1, 1, 1]), dies_after([1, 2, 3]));
    assert!(higher >= same + 5 * SECOND, "{same:?}, {higher:?}");
}

#[test]
fn the_check_of_a_report_is_answered_by_a_member_that_a_thousand_others_ping() {
    let mut asker = node(9);
    asker.hear(2, &[Message::Dead(accused(1, 1, 2))]);
    let is_check =
        |(to, message): &(_, Message)| *to == addr(1) && matches!(message, Message::Ping(_));
    let (_, check) = asker
        .sent()
        .into_iter()
        .find(is_check)
        .expect("n1 is pinged");
    let mut reported = SingleNode::new(|config| {
        (config.name, config.advertise) = (name(1), addr(1).into());
    });
    reported.hear(2, &[Message::Alive(alive(0, 1))]);
    (2..1_000).for_each(|other| reported.hear(other, std::slice::from_ref(&check)));
    reported.out.clear();
    reported.hear(0, &[check]);
    let sent = reported.sent();
    assert!(
        matches!(sent[..], [(to, Message::Ack(_))] if to == addr(0)),
        "{sent:?}"
    );
}

#[test]
fn all_helpers_are_asked_before_a_member_is_reported_that_nobody_else_accuses() {
    let mut single = node(9);
    let mut last_helpers = 0;
    while single.status(1) == Some(Status::Alive) {
        single.wait(10 * MILLISECOND);
        let mut helpers = 0;
        for (to, message) in single.sent() {
            match (message, (2..10).find(|&number| addr(number) == to)) {
                (Message::Ping(ping), Some(number)) => single.ack(number, ping.seq),
                (Message::IndirectPing(ask), _) if !ask.nack => helpers += 1,
                _ => (),
            }
        }
        last_helpers = if helpers > 0 { helpers } else { last_helpers };
    }
    assert_eq!(last_helpers, 8);
}

#[test]
fn a_report_and_a_claim_are_checked_over_tcp_if_the_member_missed_its_last_ping() {
    let claim = Alive {
        addr: addr(77).into(),
        ..alive(1, 2)
    };
    for message in [Message::Dead(accused(1, 1, 2)), Message::Alive(claim)] {
        let mut single = node(9);
        while !single
            .logs()
            .iter()
            .any(|log| matches!(log, Log::PingFailed(_)))
        {
            single.live(10 * MILLISECOND, |number| number != 1);
        }
        single.out.clear();
        single.hear(2, &[message]);
        assert_matches!(single.dials()[..], [Dial { to, .. }] if to == addr(1));
    }
}

#[test]
fn each_accuser_of_a_predecessor_gets_an_introduction() {
    let mut single = node(3);
    for accuser in 1..=3 {
        single.meet(accuser);
        single.sent();
        single.hear(accuser, &[Message::Suspect(accused(9, 1, accuser))]);
        let introduction = Message::Alive(single.node.alive());
        assert_eq!(single.sent(), [(addr(accuser), introduction)]);
    }
}

/// Returns a node with 30 peers that has just seen a suspicion refuted.
fn doubting() -> SingleNode {
    let mut single = node(30);
    single.hear_all([
        Message::Suspect(accused(5, 1, 2)),
        Message::Alive(alive(5, 2)),
    ]);
    single
}

/// Lets n1 miss a direct ping, and then delivers `verdict`. Returns the number of relays that the
/// node asks before it declares n1 dead.
fn relays_asked_about(mut single: SingleNode, verdict: Accused) -> usize {
    single.hear_all([2, 3, 4].map(|accuser| Message::Suspect(accused(1, 1, accuser))));
    single.live(SECOND, |number| number != 1);
    single.sent();
    single.hear(2, &[Message::Dead(verdict)]);
    single.wait(600 * MILLISECOND);
    assert_eq!(single.belief(1), Some((SwimState::Dead, 1)));
    // Only the requests of probes ask for a nack.
    let is_request = |(_, it): &(_, Message)| matches!(it, Message::IndirectPing(ask) if !ask.nack);
    single.sent().into_iter().filter(is_request).count()
}

#[test]
fn a_verdict_needs_a_search_only_after_a_recent_refutation() {
    assert_eq!(relays_asked_about(node(30), accused(1, 1, 2)), 0);
    assert_eq!(relays_asked_about(doubting(), accused(1, 1, 2)), 16);
    let mut later = doubting();
    later.live(60 * SECOND, |_| true);
    assert_eq!(relays_asked_about(later, accused(1, 1, 2)), 0);
}

#[test]
fn the_report_of_a_killed_process_needs_no_search() {
    let verdict = Accused {
        from: "n2 (refused)".into(),
        ..accused(1, 1, 2)
    };
    assert_eq!(relays_asked_about(doubting(), verdict), 0);
}
