//! The Serf layer: intents, statuses, reaping, joins, coalescing (protocol.md 2).

use villein_core::error::JoinError;

use crate::*;

#[test]
fn a_leave_intent_then_death_is_left_without_it_failed() {
    let mut single = SingleNode::with_peers(2, |_| ());
    single.hear(1, &[leave(1, 5)]);
    assert_eq!(single.status(1), Some(Status::Leaving));
    single.hear(
        2,
        &[
            Message::Dead(accused(1, 1, 2)),
            Message::Dead(accused(2, 1, 1)),
        ],
    );
    assert_eq!(
        (single.status(1), single.status(2)),
        (Some(Status::Left), Some(Status::Failed))
    );
}

#[test]
fn u19_who_says_itself_that_it_is_gone_has_left_even_if_the_intent_was_lost() {
    let mut single = SingleNode::with_peers(2, |_| ());
    single.hear(2, &[Message::Dead(accused(1, 1, 1))]);
    assert_eq!(single.status(1), Some(Status::Left));
}

#[test]
fn an_old_intent_is_dropped_and_a_new_one_is_passed_on_once() {
    let mut single = SingleNode::with_peers(2, |_| ());
    single.hear(1, &[join(1, 7)]);
    assert!(single.gossips(&join(1, 7)));
    single.hear(1, &[leave(1, 7), leave(1, 6)]);
    assert_eq!(single.status(1), Some(Status::Alive));
    single.hear(1, &[leave(1, 8)]);
    single.hear(1, &[join(1, 9)]);
    assert_eq!(
        single.status(1),
        Some(Status::Alive),
        "a newer join undoes the leave"
    );
}

#[test]
fn an_intent_about_an_unknown_member_waits_for_it() {
    let mut single = SingleNode::with_peers(2, |_| ());
    single.hear(2, &[leave(5, 9), join(5, 8), Message::Alive(alive(5, 1))]);
    assert_eq!(
        single.status(5),
        Some(Status::Alive),
        "others may have forced it to leave while it was cut off"
    );
    single.hear(2, &[Message::Dead(accused(5, 1, 2))]);
    assert_eq!(single.status(5), Some(Status::Left));
}

#[test]
fn a_buffered_intent_is_forgotten_after_its_time() {
    let mut single =
        SingleNode::with_peers(2, |config| config.serf.recent_intent_timeout = 20 * SECOND);
    single.hear(2, &[leave(5, 9)]);
    single.wait(40 * SECOND);
    single.hear(2, &[Message::Alive(alive(5, 1))]);
    assert_eq!(single.status(5), Some(Status::Alive));
}

#[test]
fn a_leave_about_ourselves_is_answered_with_a_later_join_even_if_it_bears_the_time_of_our_join() {
    let mut single = SingleNode::with_peers(2, |_| ());
    let joined = single
        .node
        .member(&name(0))
        .expect("a node lists itself")
        .status_ltime
        .0;
    for ltime in [joined, 40] {
        single.hear(1, &[leave(0, ltime)]);
        assert_eq!(single.status(0), Some(Status::Alive));
        assert!(single.gossips(&join(0, ltime + 1)), "{ltime}");
    }
}

#[test]
fn a_join_undoes_the_leave_of_an_earlier_life_that_bears_the_same_time() {
    let mut single = SingleNode::with_peers(2, |_| ());
    single.hear(2, &[leave(1, 5)]);
    assert_eq!(single.status(1), Some(Status::Leaving));
    single.hear(2, &[join(1, 5)]);
    assert_eq!(single.status(1), Some(Status::Alive));
}

#[test]
fn u23_one_intent_per_name_waits_in_the_queue() {
    let mut single = SingleNode::with_peers(2, |_| ());
    for ltime in 5..60 {
        single.hear(
            1,
            &[if ltime % 2 == 0 {
                leave(1, ltime)
            } else {
                join(1, ltime)
            }],
        );
    }
    assert_eq!(single.node.stats().intent_queue, 1);
}

/// Waits until node `number` has the status, and returns the time. All members answer pings.
fn until_it_is(single: &mut SingleNode, number: usize, status: Status) -> Time {
    for _ in 0..3_000 {
        if single
            .node
            .member(&name(number))
            .is_some_and(|view| view.info.status == status)
        {
            return single.now;
        }
        single.live(SECOND / 10, |_| true);
    }
    panic!("node {number} does not become {status:?}")
}

#[test]
fn u20_each_member_that_is_leaving_for_too_long_and_answers_is_alive_after_its_own_time() {
    let mut single = SingleNode::with_peers(2, |_| ());
    // Forged intents: both members stay and answer pings.
    single.hear(1, &[leave(1, 50)]);
    until_it_is(&mut single, 1, Status::Leaving);
    single.wait(SECOND / 2);
    single.hear(1, &[leave(2, 51)]);
    let [first, second] = [1, 2].map(|number| until_it_is(&mut single, number, Status::Alive));
    let between = second.since(first);
    assert!(between > SECOND / 4 && between < SECOND, "{between:?}");
}

#[test]
fn members_that_leave_together_do_not_wait_for_each_other() {
    for seed in 0..20 {
        let mut cluster = Cluster::joined(3, |_| ());
        cluster.run(seed * 50 * MILLISECOND);
        let ids = [0, 1, 2].map(|number| (number, cluster.command(number, Command::Leave)));
        cluster.run(3 * SECOND);
        let has_left = |id| matches!(cluster.observed.last_replies.get(id), Some(Reply::Left));
        assert!(
            ids.iter().all(has_left),
            "seed {seed}: {:?}",
            cluster.observed.last_replies
        );
    }
}

#[test]
fn a_force_leave_makes_a_failed_member_left_everywhere() {
    let mut cluster = Cluster::joined(4, |_| ());
    cluster.crash(3);
    cluster.run(15 * SECOND);
    let id = cluster.command(
        0,
        Command::ForceLeave {
            node: name(3),
            prune: false,
        },
    );
    cluster.run(5 * SECOND);
    assert_eq!(
        cluster.observed.last_replies.get(&(0, id)),
        Some(&Reply::ForceLeft)
    );
    cluster.assert_status(0..3, 3, Some(Status::Left));
}

#[test]
fn a_force_leave_of_a_live_or_unknown_member_is_no_error() {
    let mut cluster = Cluster::joined(3, |_| ());
    let ids = ["nobody".into(), name(2)]
        .map(|node| cluster.command(0, Command::ForceLeave { node, prune: false }));
    cluster.run(10 * SECOND);
    assert_eq!(
        ids.map(|id| cluster.observed.last_replies.get(&(0, id))),
        [Some(&Reply::ForceLeft); 2]
    );
    assert_eq!(cluster.status(0, 2), Some(Status::Alive), "it refutes");
}

#[test]
fn u22_lamport_times_stand_still_in_an_idle_cluster_with_a_tombstone() {
    let mut cluster = Cluster::joined(3, |_| ());
    cluster.command(2, Command::Leave);
    cluster.run(60 * SECOND);
    let before = cluster.node(0).stats().member_time;
    cluster.run(600 * SECOND);
    assert_eq!(cluster.node(0).stats().member_time, before);
}

#[test]
fn u22_a_leave_that_was_applied_is_no_news_about_who_has_come_back() {
    let mut cluster = Cluster::joined(3, |_| ());
    cluster.command(2, Command::Leave);
    cluster.run(10 * SECOND);
    // n1 misses the return. Its next push/pull with n0 still lists n2 as left.
    cluster.cut(&[1], &[0, 2]);
    cluster.command(2, Command::Rejoin);
    cluster.join(2, 0);
    cluster.run(3 * SECOND);
    cluster.heal();
    cluster.join(1, 0);
    cluster.run(60 * SECOND);
    cluster.assert_status(0..3, 2, Some(Status::Alive));
}

#[test]
fn who_comes_back_reconnects_to_those_that_failed_meanwhile() {
    let mut cluster = Cluster::joined(3, |_| ());
    cluster.command(0, Command::Leave);
    cluster.run(10 * SECOND);
    cluster.cut(&[0], &[1, 2]);
    cluster.run(40 * SECOND);
    cluster.command(0, Command::Rejoin);
    cluster.run(10 * SECOND);
    cluster.heal();
    cluster.run(120 * SECOND);
    cluster.assert_status(1..3, 0, Some(Status::Alive));
}

#[test]
fn failed_and_left_members_are_reaped_after_their_times_and_only_then() {
    let mut single = SingleNode::with_peers(2, |config| {
        config.serf.reconnect_timeout = 60 * SECOND;
        config.serf.tombstone_timeout = 120 * SECOND;
        config.serf.reconnect_interval = Duration::ZERO;
    });
    single.hear(
        2,
        &[
            Message::Dead(accused(1, 1, 2)),
            Message::Dead(accused(2, 1, 2)),
        ],
    );
    assert_eq!(
        (single.status(1), single.status(2)),
        (Some(Status::Failed), Some(Status::Left))
    );
    single.wait(59 * SECOND);
    assert_eq!(single.status(1), Some(Status::Failed));
    single.wait(17 * SECOND);
    assert_eq!(
        (single.status(1), single.status(2)),
        (None, Some(Status::Left))
    );
    assert!(single.events().contains(&"member-reap n1".into()));
    single.wait(60 * SECOND);
    assert_eq!(single.status(2), None);
}

#[test]
fn u36_a_forced_leave_starts_the_tombstones_time_anew() {
    let mut single = SingleNode::with_peers(2, |config| {
        config.serf.tombstone_timeout = 60 * SECOND;
        config.serf.reconnect_interval = Duration::ZERO;
    });
    single.hear(2, &[Message::Dead(accused(1, 1, 2))]);
    single.wait(100 * SECOND);
    single.command(Command::ForceLeave {
        node: name(1),
        prune: false,
    });
    single.wait(50 * SECOND);
    assert_eq!(single.status(1), Some(Status::Left));
    single.wait(30 * SECOND);
    assert_eq!(single.status(1), None);
}

#[test]
fn a_tombstone_is_freed_in_time_and_its_place_is_used_again() {
    let mut single = SingleNode::new(|config| {
        config.serf.reconnect_timeout = 20 * SECOND;
        config.serf.reconnect_interval = Duration::ZERO;
        config.swim.tombstone = 60 * SECOND;
    });
    for round in 0..20_usize {
        for number in 1..200 {
            let number = round * 200 + number;
            single.hear(
                1,
                &[
                    Message::Alive(alive(number, 1)),
                    Message::Dead(accused(number, 1, 1)),
                ],
            );
        }
        single.wait(200 * SECOND);
    }
    assert!(
        single.node.entries() < 1_000,
        "{} entries are held",
        single.node.entries()
    );
}

#[test]
fn a_failed_member_is_contacted_in_every_reconnect_interval() {
    let mut single = SingleNode::with_peers(2, |_| ());
    single.hear(
        2,
        &[
            Message::Dead(accused(1, 1, 2)),
            Message::Dead(accused(2, 1, 2)),
        ],
    );
    single.wait(95 * SECOND);
    assert_eq!(
        single.dials().iter().filter(|it| it.to == addr(1)).count(),
        3
    );
}

/// Refuses the only connection that the node has opened since the last call. Returns its
/// destination.
fn refuse(single: &mut SingleNode) -> SocketAddr {
    let dials = single.dials();
    let [Dial { id, to }] = dials[..] else {
        panic!("{dials:?}")
    };
    single.refuse(id);
    to
}

#[test]
fn a_join_tries_every_target_in_order_and_says_what_went_wrong() {
    let mut single = SingleNode::new(|_| ());
    let targets = ["10.0.0.5", "n6/10.0.0.6:7", "db.example:1", "a:b:c"].map(Into::into);
    single.command(Command::Join {
        targets: targets.into(),
        replay: false,
    });
    assert_eq!(
        refuse(&mut single),
        "10.0.0.5:7946".parse().expect("address")
    );
    assert_eq!(refuse(&mut single), "10.0.0.6:7".parse().expect("address"));
    let error = ResolveError("lookup db.example: no such host".into());
    single.give(Stimulus::Resolved {
        id: ResolveId(1),
        result: Err(error),
    });
    let replies = single.replies();
    let [
        Reply::Joined {
            contacted: 0,
            errors,
        },
    ] = replies.as_slice()
    else {
        panic!("{replies:?}")
    };
    let texts: Vec<_> = errors.iter().map(|error| format!("{error}")).collect();
    assert_eq!(
        texts,
        [
            "Failed to join 10.0.0.5: dial tcp 10.0.0.5:7946: connect: connection refused",
            "Failed to join 10.0.0.6: dial tcp 10.0.0.6:7: connect: connection refused",
            "Failed to resolve db.example:1: lookup db.example: no such host",
            "Failed to resolve a:b:c: lookup a:b:c: no such host",
        ]
    );
}

#[test]
fn a_target_that_is_not_reached_is_logged_though_another_is() {
    let mut cluster = Cluster::new(2, |_| ());
    let targets = ["10.0.0.1:x", "10.0.0.1:7946", "10.0.0.99:7946"].map(Into::into);
    let id = cluster.command(
        0,
        Command::Join {
            targets: targets.into(),
            replay: false,
        },
    );
    cluster.run(20 * SECOND);
    assert!(
        matches!(cluster.observed.last_replies.get(&(0, id)), Some(Reply::Joined { contacted: 1, errors }) if errors.len() == 2)
    );
    let lines = cluster
        .observed
        .logs
        .iter()
        .filter(|it| matches!(it.log, Log::JoinTargetFailed(_)));
    let lines: Vec<_> = lines
        .map(|LogRecord { node, log }| format!("{node} [{}] {log}", log.level()))
        .collect();
    let wanted = [
        "0 [WARN] memberlist: Failed to resolve 10.0.0.1:x: strconv.ParseUint: parsing \"x\": invalid syntax",
        "0 [DEBUG] memberlist: Failed to join 10.0.0.99: dial tcp 10.0.0.99:7946: i/o timeout",
    ];
    assert_eq!(lines, wanted);
}

#[test]
fn a_join_that_reaches_only_the_node_itself_is_logged_as_such() {
    let mut cluster = Cluster::new(2, |_| ());
    let is_told = |cluster: &Cluster| cluster.observed.has_log(0, &Log::JoinedItself);
    cluster.command(0, join_through("10.0.0.0"));
    cluster.run(SECOND);
    assert!(is_told(&cluster));
    cluster.observed.logs.clear();
    cluster.command(0, join_through("10.0.0.1"));
    cluster.run(SECOND);
    assert!(cluster.observed.has_log(0, &Log::Joined(1)) && !is_told(&cluster));
}

#[test]
fn every_address_of_a_name_is_contacted_once() {
    let mut single = SingleNode::new(|_| ());
    single.command(join_through("db"));
    let addrs = [addr(5), addr(6), addr(5)].into();
    single.give(Stimulus::Resolved {
        id: ResolveId(1),
        result: Ok(addrs),
    });
    assert_eq!(
        (refuse(&mut single), refuse(&mut single)),
        (addr(5), addr(6))
    );
    assert!(
        matches!(&single.replies()[..], [Reply::Joined { contacted: 0, errors }] if errors.len() == 2)
    );
}

#[test]
fn an_address_that_never_answers_is_given_up_after_the_stream_timeout() {
    let mut single = SingleNode::new(|_| ());
    single.command(join_through("10.0.0.5"));
    single.wait(10 * SECOND);
    let replies = single.replies();
    let [Reply::Joined { errors, .. }] = replies.as_slice() else {
        panic!("{replies:?}")
    };
    let [JoinError::Contact { .. }] = errors.as_slice() else {
        panic!("{errors:?}")
    };
    assert_eq!(
        format!("{}", errors[0]),
        "Failed to join 10.0.0.5: dial tcp 10.0.0.5:7946: i/o timeout"
    );
}

#[test]
fn retry_max_n_makes_n_plus_one_attempts_and_then_asks_to_stop() {
    let mut single = SingleNode::new(|config| {
        config.serf.retry_join = retry_join(&["10.0.0.5"], 2 * SECOND, 1);
    });
    // The first attempt started in `SingleNode::new`, on stream 2.
    single.refuse(StreamId(2));
    assert!(single.events().is_empty());
    single.wait(2 * SECOND);
    refuse(&mut single);
    assert_eq!(single.events(), ["shutdown RetryJoinExhausted"]);
    single.wait(60 * SECOND);
    assert_eq!(single.dials(), []);
}

#[test]
fn the_last_retry_does_not_abort_a_leave() {
    let mut single = SingleNode::new(|config| {
        config.serf.retry_join = retry_join(&["10.0.0.5"], 2 * SECOND, 1);
    });
    single.refuse(StreamId(2));
    single.wait(2 * SECOND);
    let last_attempt = single.dials()[0].id;
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    single.command(Command::Leave);
    single.refuse(last_attempt);
    single.wait(60 * SECOND);
    let events = single.events();
    assert!(
        !events.iter().any(|it| it.starts_with("shutdown")),
        "{events:?}"
    );
    assert_eq!(single.status(0), Some(Status::Left));
}

#[test]
fn commands_out_of_place_are_refused() {
    let mut single = SingleNode::new(|_| ());
    single.command(Command::Rejoin);
    single.command(Command::Leave);
    single.command(Command::Leave);
    single.command(join_through("10.0.0.5"));
    assert_eq!(
        single.replies(),
        [
            CommandError::NotLeft,
            CommandError::LeaveInProgress,
            CommandError::NotAlive
        ]
        .map(Reply::Failed)
    );
    single.wait(2 * SECOND);
    assert_eq!(single.replies(), [Reply::Left]);
}

#[test]
fn u15_a_node_that_has_left_can_come_back_in_the_same_process_with_the_tags_set_meanwhile() {
    let mut cluster = Cluster::joined(3, |_| ());
    cluster.command(2, Command::Leave);
    cluster.run(10 * SECOND);
    let set: Tags = tags(&[("v", "1")]);
    let id = cluster.command(
        2,
        Command::SetTags {
            set: set.clone(),
            delete: [].into(),
        },
    );
    assert_eq!(
        cluster.observed.last_replies.get(&(2, id)),
        Some(&Reply::TagsSet)
    );
    cluster.run(30 * SECOND);
    cluster.assert_status(0..3, 2, Some(Status::Left));
    let id = cluster.command(2, Command::Rejoin);
    cluster.join(2, 0);
    cluster.run(5 * SECOND);
    assert_eq!(
        cluster.observed.last_replies.get(&(2, id)),
        Some(&Reply::Rejoined)
    );
    cluster.assert_status(0..3, 2, Some(Status::Alive));
    let seen = cluster
        .node(0)
        .member(&name(2))
        .map(|member| member.info.tags());
    assert_eq!(seen, Some(set));
}

#[test]
fn a_node_that_left_before_a_seed_answered_tries_them_again_when_it_comes_back() {
    let mut cluster = Cluster::new(2, |config| {
        config.serf.retry_join = retry_join(&["10.0.0.0"], 2 * SECOND, 0);
    });
    cluster.cut(&[0], &[1]);
    cluster.run(5 * SECOND);
    cluster.command(1, Command::Leave);
    cluster.run(10 * SECOND);
    cluster.heal();
    cluster.command(1, Command::Rejoin);
    cluster.run(10 * SECOND);
    assert_eq!(cluster.status(0, 1), Some(Status::Alive));
}

fn coalescing(config: &mut Config) {
    config.serf.coalesce = Some(Coalesce::AGENT);
}

#[test]
fn coalesced_events_come_as_one_per_kind_when_it_is_quiet() {
    let mut single = SingleNode::new(coalescing);
    single.hear(
        1,
        &[Message::Alive(alive(2, 1)), Message::Alive(alive(1, 1))],
    );
    single.wait(900 * MILLISECOND);
    assert!(single.events().is_empty());
    single.wait(200 * MILLISECOND);
    assert_eq!(single.events(), ["member-join n0,n1,n2"]);
}

#[test]
fn a_busy_window_is_closed_after_its_period() {
    let mut single = SingleNode::new(coalescing);
    for number in 1..9 {
        single.hear(number, &[Message::Alive(alive(number, 1))]);
        single.wait(400 * MILLISECOND);
    }
    assert_eq!(
        single.events().len(),
        1,
        "3.2 s of events without a quiet second"
    );
}

#[test]
fn what_was_said_last_is_not_said_again() {
    let mut single = SingleNode::with_peers(1, coalescing);
    single.wait(2 * SECOND);
    single.events();
    single.hear(
        1,
        &[Message::Dead(accused(1, 1, 2)), Message::Alive(alive(1, 2))],
    );
    single.wait(2 * SECOND);
    assert!(
        single.events().is_empty(),
        "failed and back within a window"
    );
    assert_eq!(single.belief(1), Some((SwimState::Alive, 2)));
}

/// Returns an alive message of node 1 with this role.
fn with_role(role: &str, incarnation: u32) -> Message {
    Message::Alive(Alive {
        meta: signed(&tags(&[("role", role)])),
        ..alive(1, incarnation)
    })
}

#[test]
fn a_member_that_is_back_within_a_window_with_other_tags_is_updated() {
    let gone = |incarnation| Message::Dead(accused(1, incarnation, 2));
    for changes in [
        [gone(1), with_role("db", 2)].as_slice(),
        &[with_role("db", 2), gone(2), with_role("db", 3)],
        &[gone(1), with_role("db", 2), gone(2), with_role("db", 3)],
    ] {
        let mut single = SingleNode::with_peers(1, coalescing);
        single.wait(2 * SECOND);
        single.events();
        single.hear(1, changes);
        single.wait(2 * SECOND);
        assert_eq!(single.events(), ["member-update n1"], "{changes:?}");
    }
}

#[test]
fn coalesced_events_show_the_last_tags_of_a_member_whatever_happened_to_it() {
    for seed in 0..300 {
        let mut rng = Random::new(seed);
        let mut draw = |count| rng.below(count);
        let mut single = SingleNode::new(coalescing);
        let mut incarnation = 1;
        let mut changes = Vec::new();
        for _ in 0..12 {
            let change = match draw(5) {
                0 => Message::Dead(accused(1, incarnation, 2)),
                1 => Message::Dead(accused(1, incarnation, 1)),
                role => {
                    incarnation += 1;
                    with_role(["app", "db", "web"][role - 2], incarnation)
                }
            };
            single.hear(1, std::slice::from_ref(&change));
            single.wait([0, 100, 900, 1_100][draw(4)] * MILLISECOND);
            changes.push(change);
        }
        single.wait(4 * SECOND);
        let mut shown = None;
        for output in &single.out {
            let Output::Event(event) = output else {
                continue;
            };
            let Event::Members { kind, members } = &**event else {
                continue;
            };
            for member in members.iter().filter(|member| member.name == name(1)) {
                let is_there = matches!(kind, MemberEventKind::Join | MemberEventKind::Update);
                shown = is_there.then(|| member.meta.clone());
            }
        }
        let member = single
            .node
            .member(&name(1))
            .filter(|view| view.info.status == Status::Alive);
        assert_eq!(
            shown,
            member.map(|view| view.info.meta),
            "seed {seed}: {changes:?}"
        );
    }
}

#[test]
fn u29_a_join_before_an_update_in_one_window_is_not_lost() {
    let mut single = SingleNode::new(coalescing);
    let tagged = Alive {
        meta: signed(&tags(&[("role", "db")])),
        ..alive(1, 2)
    };
    single.hear(1, &[Message::Alive(alive(1, 1)), Message::Alive(tagged)]);
    single.wait(2 * SECOND);
    assert_eq!(single.events(), ["member-join n0,n1", "member-update n1"]);
}

#[test]
fn where_names_are_checked_others_with_odd_ones_are_ignored() {
    for (checked, listed) in [(false, 3), (true, 2)] {
        let mut single = SingleNode::new(|config| {
            config.name = Name::from("self");
            config.serf.validate_names = checked;
        });
        let called = |node: &str| {
            Message::Alive(Alive {
                node: Name::from(node),
                ..alive(1, 1)
            })
        };
        single.hear(1, &[called("good-name.example"), called("bad name")]);
        assert_eq!(single.node.members().len(), listed);
        let said: Vec<String> = single.logs().iter().map(|log| format!("{log}")).collect();
        let complaint = "memberlist: ignoring alive message: Node name contains invalid characters bad name , Valid \
                         characters include all alpha-numerics and dashes and '.'";
        assert_eq!(
            said.iter().any(|line| line == complaint),
            checked,
            "{said:?}"
        );
    }
}

#[test]
fn where_names_are_checked_ours_must_be_valid() {
    let refused = |name: &str| {
        let mut config = config(0, Profile::Lan);
        config.name = Name::from(name);
        config.serf.validate_names = true;
        config.validate().map_err(|error| format!("{error}"))
    };
    assert_eq!(refused("a-1.example"), Ok(()));
    assert_eq!(refused(&"a".repeat(128)), Ok(()));
    assert_eq!(
        refused("a_1"),
        Err("Node name contains invalid characters a_1 , Valid characters include all alpha-numerics and dashes and '.'".into())
    );
    assert_eq!(
        refused(&"a".repeat(129)),
        Err("Node name is 129 characters. Valid length is between 1 and 128 characters".into())
    );
}

#[test]
fn where_coordinates_are_off_none_is_said_kept_or_shown() {
    for on in [true, false] {
        let mut single = SingleNode::new(|config| config.serf.coordinates = on);
        single.hear(1, &[ping(7)]);
        let sent = single.sent();
        let said = sent.iter().find_map(|(_, message)| match message {
            Message::Ack(ack) => Some(ack.coordinate.is_some()),
            _ => None,
        });
        assert_eq!(said, Some(on));
        assert_eq!(
            (
                single.node.coordinate(&name(0)).is_some(),
                single.node.stats().coordinate_resets.is_some()
            ),
            (on, on)
        );
    }
}

#[test]
fn a_short_failure_after_a_tag_change_is_no_second_join() {
    let mut single =
        SingleNode::with_peers(2, |config| config.serf.coalesce = Some(Coalesce::AGENT));
    let tagged = |incarnation| {
        Message::Alive(Alive {
            meta: signed(&tags(&[("load", "1")])),
            ..alive(1, incarnation)
        })
    };
    single.live(5 * SECOND, |_| true);
    single.hear(1, &[tagged(2)]);
    single.live(5 * SECOND, |_| true);
    assert!(single.events().contains(&"member-update n1".to_owned()));
    single.hear(2, &[Message::Dead(accused(1, 2, 2)), tagged(3)]);
    single.live(5 * SECOND, |_| true);
    assert_eq!(single.events(), [""; 0]);
}
