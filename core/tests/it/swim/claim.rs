//! A name that moves to another address.

use villein_core::config::Lifeguard;

use crate::*;

/// Returns a cluster of five members, n0 to n4. No node runs on host 5.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(6, |_| ());
    cluster.crash(5);
    cluster.join_all(1..5, 0);
    cluster.run(5 * SECOND);
    cluster
}

/// Returns the address at which node `at` lists member `of`. Returns `None` if it does not list the
/// member as alive.
fn seen(cluster: &Cluster, at: usize, of: usize) -> Option<SocketAddr> {
    let member = cluster
        .node(at)
        .member(&name(of))
        .filter(|member| member.info.status == Status::Alive);
    member.map(|member| member.info.addr.socket_addr())
}

/// Returns the addresses at which n0, n2, n3 and n4 list n1.
fn seen_at(cluster: &Cluster) -> [Option<SocketAddr>; 4] {
    [0, 2, 3, 4].map(|at| seen(cluster, at, 1))
}

#[test]
fn a_member_that_returns_at_another_address_is_seen_by_all_within_three_seconds() {
    for wait in [0, 1, 5, 20, 60] {
        let mut cluster = cluster();
        cluster.crash(1);
        cluster.run(wait * SECOND);
        cluster.start_as(5, 1);
        cluster.join(5, 0);
        cluster.run(3 * SECOND);
        assert_eq!(
            seen_at(&cluster),
            [Some(addr(5)); 4],
            "{wait} s after its end"
        );
        cluster.run(60 * SECOND);
        assert_eq!(
            seen_at(&cluster),
            [Some(addr(5)); 4],
            "{wait} s after its end, a minute later"
        );
        assert_eq!(
            cluster.count_events("shutdown"),
            0,
            "{:?}",
            cluster.observed.events
        );
    }
}

/// Configures members with odd numbers like HashiCorp's agents. Those accept a new address only
/// from a member that left.
fn every_second_as_upstream(config: &mut Config) {
    config.wire = Wire::Auto;
    if config
        .name
        .as_bytes()
        .last()
        .is_some_and(|digit| digit % 2 == 1)
    {
        config.wire = Wire::Memberlist;
        config.swim.lifeguard = Lifeguard::UPSTREAM;
    }
}

#[test]
fn agents_of_hashicorps_see_the_new_address_within_seconds() {
    for turn in repetitions(8, 0..40) {
        let mut cluster = Cluster::new(11, every_second_as_upstream);
        cluster.crash(10);
        cluster.join_all(1..10, 0);
        cluster.run(5 * SECOND + turn * SECOND / 7);
        assert!(
            (0..10).all(|at| seen(&cluster, at, 2) == Some(addr(2))),
            "turn {turn}"
        );
        cluster.crash(2);
        cluster.run(SECOND);
        cluster.start_as(10, 2);
        cluster.join(10, 0);
        cluster.run(4 * SECOND);
        let late: Vec<usize> = (0..10)
            .filter(|&at| at != 2 && seen(&cluster, at, 2) != Some(addr(10)))
            .collect();
        assert!(late.is_empty(), "turn {turn}: {late:?}");
    }
}

#[test]
fn event_handlers_learn_the_old_and_the_new_address_of_a_member_that_moved() {
    let mut cluster = Cluster::new(6, |config| config.serf.coalesce = Some(Coalesce::AGENT));
    cluster.crash(5);
    cluster.join_all(1..5, 0);
    cluster.run(10 * SECOND);
    let before = cluster.events(2).len();
    cluster.crash(1);
    cluster.start_as(5, 1);
    cluster.join(5, 0);
    cluster.run(10 * SECOND);
    assert_eq!(
        cluster.events(2)[before..],
        ["member-failed n1", "member-join n1"]
    );
}

#[test]
fn a_living_member_keeps_its_name_and_the_other_one_is_told_to_stop() {
    let mut cluster = cluster();
    cluster.start_as(5, 1);
    cluster.join(5, 0);
    cluster.run(30 * SECOND);
    assert_eq!(seen_at(&cluster), [Some(addr(1)); 4]);
    let counts =
        ["member-failed", "member-leave", "shutdown"].map(|kind| cluster.count_events(kind));
    assert_eq!(counts, [0, 0, 1], "{:?}", cluster.observed.events);
    assert!(
        cluster.events(5).contains(&"shutdown NameConflict"),
        "{:?}",
        cluster.events(5)
    );
}

#[test]
fn a_member_that_refused_another_address_may_still_return_elsewhere() {
    let mut cluster = Cluster::new(7, |_| ());
    [5, 6].into_iter().for_each(|number| cluster.crash(number));
    cluster.join_all(1..5, 0);
    cluster.run(5 * SECOND);
    cluster.start_as(5, 1);
    cluster.join(5, 0);
    cluster.run(2 * SECOND);
    assert_eq!(seen_at(&cluster), [Some(addr(1)); 4], "it lives");
    [1, 5].into_iter().for_each(|number| cluster.crash(number));
    cluster.start_as(6, 1);
    cluster.join(6, 0);
    cluster.run(3 * SECOND);
    assert_eq!(seen_at(&cluster), [Some(addr(6)); 4]);
}

#[test]
fn a_member_that_left_may_return_at_another_address() {
    let mut cluster = cluster();
    cluster.command(1, Command::Leave);
    cluster.run(5 * SECOND);
    cluster.crash(1);
    cluster.start_as(5, 1);
    cluster.join(5, 0);
    cluster.run(3 * SECOND);
    assert_eq!(seen_at(&cluster), [Some(addr(5)); 4]);
}

#[test]
fn a_name_that_moved_while_its_old_address_was_asked_does_not_fail() {
    let mut single = SingleNode::new(|config| {
        config.swim.lifeguard.ask_first = true;
        config.swim.dead_reclaim = 5 * SECOND;
    });
    single.hear(
        2,
        &[
            Message::Alive(alive(1, 1)),
            Message::Alive(alive(2, 1)),
            Message::Dead(accused(1, 1, 2)),
        ],
    );
    single.wait(5 * SECOND);
    assert_eq!(single.status(1), Some(Status::Failed));
    let moved = Message::Alive(Alive {
        addr: GossipAddr::from(addr(5)),
        ..alive(1, 2)
    });
    single.hear(2, std::slice::from_ref(&moved));
    assert_eq!(
        single.status(1),
        Some(Status::Failed),
        "the old address is being asked"
    );
    single.wait(SECOND * 3 / 5);
    single.events();
    single.hear(2, &[moved]);
    single.wait(2 * SECOND);
    let events: Vec<_> = single
        .events()
        .into_iter()
        .filter(|event| event.ends_with(" n1"))
        .collect();
    assert_eq!(events, ["member-join n1"]);
}

/// Returns a cluster in which n1 has moved to host 5, and its alive message from before.
fn moved() -> (Cluster, Alive) {
    let mut cluster = cluster();
    let old = cluster.node(1).alive();
    cluster.crash(1);
    cluster.start_as(5, 1);
    cluster.join(5, 0);
    cluster.run(20 * SECOND);
    (cluster, old)
}

#[test]
fn a_recorded_message_from_an_earlier_address_does_not_move_a_name() {
    let (mut cluster, old) = moved();
    let before = cluster.events(0).len();
    // The member does not answer for a moment, and an attacker without the key sends the old
    // message again.
    cluster.cut(&[5], &[0, 2, 3, 4]);
    for _ in 0..10 {
        for at in [0, 2, 3, 4] {
            cluster.inject(at, &packet(&[Message::Alive(old.clone())]));
        }
        cluster.run(SECOND / 4);
    }
    cluster.heal();
    cluster.run(10 * SECOND);
    assert_eq!(
        seen_at(&cluster),
        [Some(addr(5)); 4],
        "{:?}",
        cluster.observed.events
    );
    assert_eq!(
        cluster.events(0)[before..],
        [""; 0],
        "{:?}",
        cluster.observed.events
    );
}

#[test]
fn a_recorded_message_does_not_bring_a_member_back_that_has_left() {
    let (mut cluster, old) = moved();
    cluster.command(5, Command::Leave);
    cluster.run(10 * SECOND);
    cluster.crash(5);
    let before = cluster.events(0).len();
    for at in [0, 2, 3, 4] {
        cluster.inject(at, &packet(&[Message::Alive(old.clone())]));
    }
    cluster.run(20 * SECOND);
    assert_eq!(
        cluster.events(0)[before..],
        [""; 0],
        "{:?}",
        cluster.observed.events
    );
}

#[test]
fn a_member_that_moved_is_not_in_conflict_with_its_old_address() {
    // Members that were cut off may still list the old address.
    let mut single = SingleNode::with_peers(3, |config| config.swim.lifeguard = Lifeguard::OURS);
    let from = |number: usize| {
        Message::Alive(Alive {
            node: name(0),
            ..alive(number, 1)
        })
    };
    let conflicts = |single: &SingleNode| {
        single
            .logs()
            .iter()
            .filter(|log| matches!(log, Log::OwnNameConflict(..)))
            .count()
    };
    for _ in 0..3 {
        single.hear(1, &[from(9)]);
        single.wait(20 * SECOND);
    }
    assert_eq!(conflicts(&single), 0, "{:?}", single.logs());
    single.hear(1, &[from(8)]);
    single.wait(20 * SECOND);
    assert_eq!(conflicts(&single), 1, "another address is another agent");
}

#[test]
fn a_forged_claim_with_a_huge_incarnation_does_not_ban_its_victim() {
    for below_limit in [1, 2] {
        let mut cluster = cluster();
        let mut forged = alive(1, limits::INCARNATION_SUSPICIOUS - below_limit);
        forged.addr = addr(5).into();
        cluster.inject(1, &packet(&[Message::Alive(forged)]));
        cluster.run(5 * SECOND);
        cluster.cut(&[1], &[0, 2, 3, 4]);
        cluster.run(30 * SECOND);
        assert_eq!(seen_at(&cluster), [None; 4]);
        cluster.heal();
        cluster.run(180 * SECOND);
        assert_eq!(seen_at(&cluster), [Some(addr(1)); 4], "{below_limit}");
    }
}

#[test]
fn a_takeover_announces_only_a_leave_that_is_outdated() {
    for (old, is_announced) in [(5, true), (limits::INCARNATION_SUSPICIOUS - 1, false)] {
        let mut single = SingleNode::new(|config| {
            config.wire = Wire::Auto;
            config.swim.lifeguard.ask_first = true;
        });
        // Only HashiCorp's agents need the leave.
        let mut hashicorp = alive(1, 1);
        hashicorp.meta = Default::default();
        single.hear(1, &[Message::Alive(hashicorp)]);
        let mut claim = alive(0, old);
        claim.addr = addr(5).into();
        single.hear(1, &[Message::Alive(claim)]);
        single.wait(3 * SECOND);
        let leave = Message::Dead(accused(0, old, 0));
        let is_sent = single.sent().iter().any(|(_, message)| *message == leave);
        assert_eq!(is_sent, is_announced, "{old}");
    }
}

/// Runs the cluster until the leave of the agent on `host` is answered, and ends its process.
fn finish_leave(cluster: &mut Cluster, host: usize, leave: u64) {
    while !cluster.observed.last_replies.contains_key(&(host, leave)) {
        cluster.run(10 * MILLISECOND);
    }
    cluster.crash(host);
}

#[test]
fn a_replacement_takes_over_from_an_agent_that_is_leaving() {
    for tenths in 0..16 {
        let mut cluster = cluster();
        let before = cluster.events(2).len();
        let leave = cluster.command(1, Command::Leave);
        cluster.run(tenths * SECOND / 10);
        cluster.start_as(5, 1);
        cluster.join(5, 0);
        finish_leave(&mut cluster, 1, leave);
        cluster.run(2 * SECOND);
        assert_eq!(seen_at(&cluster), [Some(addr(5)); 4], "{tenths}");
        cluster.run(30 * SECOND);
        assert_eq!(cluster.count_events("shutdown"), 0, "{tenths}");
        let events = &cluster.events(2)[before..];
        assert_eq!(events, ["member-leave n1", "member-join n1"], "{tenths}");
    }
}

#[test]
fn a_member_that_leaves_right_after_its_move_has_left() {
    for tenths in 0..30 {
        let mut cluster = cluster();
        // The old process has a higher incarnation than the new one starts with.
        let tags = tags(&[("turn", &tenths.to_string())]);
        cluster.command(1, Command::ReplaceTags(tags));
        cluster.run(2 * SECOND);
        cluster.crash(1);
        cluster.start_as(5, 1);
        cluster.join(5, 0);
        cluster.run(10 * MILLISECOND + tenths * SECOND / 10);
        let leave = cluster.command(5, Command::Leave);
        finish_leave(&mut cluster, 5, leave);
        cluster.run(30 * SECOND);
        for at in [0, 2, 3, 4] {
            assert_eq!(cluster.status(at, 1), Some(Status::Left), "{tenths}");
        }
    }
}

#[test]
fn a_lost_vote_does_not_stop_an_agent_whose_rival_is_leaving() {
    for tenths in (10..32).step_by(3) {
        let mut cluster = cluster();
        cluster.start_as(5, 1);
        cluster.join(5, 0);
        cluster.run(tenths * SECOND / 10);
        let leave = cluster.command(1, Command::Leave);
        finish_leave(&mut cluster, 1, leave);
        cluster.run(5 * SECOND);
        assert_eq!(cluster.count_events("shutdown"), 0, "{tenths}");
        assert_eq!(seen_at(&cluster), [Some(addr(5)); 4], "{tenths}");
    }
}

#[test]
fn coalescing_reports_the_leave_of_a_replaced_agent_as_a_leave() {
    let mut cluster = Cluster::new(3, |config| config.serf.coalesce = Some(Coalesce::AGENT));
    cluster.crash(2);
    cluster.join(1, 0);
    cluster.run(10 * SECOND);
    cluster.observed.events.clear();
    cluster.start_as(2, 1);
    cluster.join(2, 0);
    cluster.run(SECOND / 2);
    let leave = cluster.command(1, Command::Leave);
    finish_leave(&mut cluster, 1, leave);
    cluster.run(15 * SECOND);
    assert_eq!(cluster.events(0), ["member-leave n1", "member-join n1"]);
}

#[test]
fn a_takeover_reopens_a_conflict_with_an_agent_that_has_ended() {
    let mut cluster = cluster();
    cluster.start_as(5, 1);
    cluster.join(5, 0);
    cluster.run(SECOND / 3);
    cluster.crash(1);
    cluster.run(7 * SECOND);
    assert_eq!(seen_at(&cluster), [Some(addr(5)); 4]);
}

#[test]
fn a_replacement_can_leave_while_its_predecessor_is_still_leaving() {
    for tenths in 2..12 {
        let mut cluster = cluster();
        cluster.command(1, Command::Leave);
        cluster.run(tenths * SECOND / 10);
        cluster.start_as(5, 1);
        cluster.join(5, 0);
        cluster.run(SECOND / 4);
        let leave = cluster.command(5, Command::Leave);
        cluster.run(SECOND / 2);
        cluster.crash(1);
        finish_leave(&mut cluster, 5, leave);
        cluster.run(30 * SECOND);
        cluster.assert_status([0, 2, 3, 4], 1, Some(Status::Left));
        assert_eq!(cluster.count_events("member-failed"), 0, "{tenths}");
    }
}

#[test]
fn a_lost_vote_does_not_stop_an_agent_whose_rival_has_ended() {
    let mut cluster = cluster();
    // A voter that does not respond makes the vote last until its timeout.
    cluster.drop_datagrams_one_way(4, [5]);
    cluster.start_as(5, 1);
    cluster.join(5, 0);
    cluster.run(SECOND);
    cluster.crash(1);
    cluster.run(60 * SECOND);
    assert_eq!(
        cluster.count_events("shutdown"),
        0,
        "{:?}",
        cluster.observed.events
    );
    assert_eq!(seen_at(&cluster), [Some(addr(5)); 4]);
}

#[test]
fn the_leave_of_a_rival_does_not_remove_the_holder_of_the_name() {
    let mut cluster = Cluster::new(6, |config| config.serf.resolve_conflicts = false);
    cluster.crash(5);
    cluster.join_all(1..5, 0);
    cluster.run(5 * SECOND);
    cluster.start_as(5, 1);
    cluster.join(5, 0);
    cluster.run(2 * SECOND);
    let before = cluster.events(2).len();
    let leave = cluster.command(5, Command::Leave);
    finish_leave(&mut cluster, 5, leave);
    cluster.run(60 * SECOND);
    assert_eq!(seen_at(&cluster), [Some(addr(1)); 4]);
    assert_eq!(cluster.events(2)[before..], [""; 0]);
}

#[test]
fn a_node_recognises_itself_at_any_number_of_addresses() {
    let mut one = SingleNode::new(|it| it.swim.lifeguard.ask_first = true);
    for host in [7, 8, 9] {
        one.hear(
            1,
            &[Message::Alive(Alive {
                addr: addr(host).into(),
                ..alive(0, 1)
            })],
        );
        let (_, ping) = one
            .sent()
            .into_iter()
            .find(|(to, _)| *to == addr(host))
            .expect("it checks");
        one.hear(0, &[ping]);
        one.wait(15 * SECOND);
        assert_eq!(one.node.troubles(), []);
    }
}

#[test]
fn a_member_that_answers_only_at_its_old_address_is_reported() {
    let mut cluster = Cluster::joined(2, |_| ());
    cluster.move_node(1, 9);
    cluster.nodes.swap(1, 9);
    cluster.run(10 * SECOND);
    let troubles = cluster.node(0).troubles();
    assert_eq!(
        Vec::from_iter(troubles.iter().map(|it| it.cause.name())),
        ["wrong-address"]
    );
}
