//! Restarts with a snapshot file, and retries of join targets (protocol.md 2.13, U-46, U-49,
//! U-106).

use villein_core::internal::wire::native;

use crate::*;

/// Connects the node's stream to a member of its snapshot, if there is one, and answers the ping on it.
pub(super) fn answer_name_check(single: &mut SingleNode, member: usize) {
    let dial = |output: &Output| match output {
        Output::Stream {
            id,
            action: StreamAction::Connect(to),
            ..
        } if *to == addr(member) => Some(*id),
        _ => None,
    };
    let Some(id) = single.out.iter().find_map(dial) else {
        return;
    };
    let StreamMessage::Ping(ping) = first_message(single, id) else {
        panic!("no ping");
    };
    assert_eq!(ping.node, name(member));
    let frame = native::seal_stream(&StreamMessage::Ack(ping.seq), OPEN, [0; 12], false);
    single.stream(id, StreamEvent::Bytes(&frame));
}

fn first_message(single: &mut SingleNode, id: StreamId) -> StreamMessage {
    single.stream(id, StreamEvent::Connected);
    let mut frame = single.written().expect("a message");
    single
        .out
        .retain(|output| !matches!(output, Output::Stream { id: of, .. } if *of == id));
    let message = native::open_stream(&mut frame, OPEN, true);
    message.expect("a frame").expect("a whole one")
}

/// Returns a node that has started with this snapshot file, with the outputs of its start.
fn started(file: &str, rejoin_after_leave: bool) -> SingleNode {
    let mut config = config(0, Profile::Lan);
    config.serf.snapshot = Some(SnapshotConfig { rejoin_after_leave });
    let saved = Saved {
        snapshot: Some(file.as_bytes().into()),
        ..Saved::default()
    };
    let node = Node::new(config, Seed::simulated(1), Time::ZERO, saved).expect("valid");
    let mut single = SingleNode::running(node, Time::from_millis(1));
    single.give(Stimulus::Tick);
    single
}

/// Applies the node's snapshot records to `file`, and confirms them.
fn file(single: &mut SingleNode, file: &mut String) {
    for (id, record) in single.persists() {
        let Persist::Snapshot { lines, replace, .. } = record else {
            panic!("{record:?}")
        };
        if replace {
            file.clear();
        }
        file.push_str(std::str::from_utf8(&lines).expect("text"));
        single.persisted(id, Ok(()));
    }
}

#[test]
fn members_events_and_clocks_are_recorded_as_they_come() {
    let mut single = SingleNode::new(with_snapshot);
    let mut text = String::new();
    single.hear(1, &[Message::Alive(alive(1, 1)), event(7, "e")]);
    file(&mut single, &mut text);
    assert_eq!(
        text,
        "alive: n1 10.0.0.1:7946\n# handled: 7 54f2422d68fb7d3e\n# events: 7 0 0\nevent-clock: 7\n",
        "at once: a kill loses nothing"
    );
    single.hear(1, &[Message::Dead(accused(1, 1, 2))]);
    file(&mut single, &mut text);
    assert!(
        text.ends_with("not-alive: n1\n# failed: n1 10.0.0.1:7946\n"),
        "{text}"
    );
}

#[test]
fn a_clock_that_has_moved_is_recorded_within_half_a_second() {
    let mut single = SingleNode::new(with_snapshot);
    let mut text = String::new();
    single.hear(1, &[join(5, 41)]);
    single.wait(501 * MILLISECOND);
    file(&mut single, &mut text);
    assert_eq!(text, "clock: 41\n");
}

#[test]
fn the_clocks_of_an_earlier_life_hold_before_anything_comes_in() {
    let mut single = started(
        "clock: 30\nevent-clock: 20\nquery-clock: 10\n# incarnation: 8\n",
        false,
    );
    let stats = single.node.stats();
    assert_eq!(
        [stats.member_time.0, stats.event_time.0, stats.query_time.0],
        [31, 21, 11]
    );
    assert_eq!(
        single.node.member(&name(0)).map(|own| own.incarnation.0),
        Some(9),
        "above what was used"
    );
    single.events();
    single.hear(1, &[event(20, "e"), event(21, "e")]);
    single.is_told(1, view_of([1, 0]));
    // The sender may have more events, which this process tries to fetch first.
    single.live(3 * SECOND, |_| true);
    single.out.retain(
        |it| !matches!(it, Output::Event(event) if matches!(**event, Event::Members { .. })),
    );
    assert_eq!(
        single.events().len(),
        1,
        "what was seen in the earlier life is not delivered again"
    );
}

#[test]
fn peers_are_contacted_one_by_one_until_one_answers_then_again_with_growing_gaps() {
    let text = "alive: n0 10.0.0.0:7946\nalive: n1 10.0.0.1:7946\nalive: n2 10.0.0.2:7946\n# failed: n3 10.0.0.3:7946\n";
    let mut single = started(text, false);
    let mut rounds = Vec::new();
    for _ in 0..3 {
        let mut round = Vec::new();
        // The member that had failed is only pinged.
        let dials = |single: &mut SingleNode| {
            Vec::from_iter(single.dials().into_iter().filter(|it| it.to != addr(3)))
        };
        while let [Dial { id, to }] = dials(&mut single).as_slice() {
            round.push(*to);
            single.refuse(*id);
        }
        round.sort();
        assert_eq!(round, [addr(1), addr(2)], "never ourselves");
        let begun = single.now;
        let next = single
            .node
            .timer(Timer::SnapshotJoin)
            .expect("another round");
        // Pings are sent between the rounds. They are discarded.
        single.wait(next.since(single.now) - Duration::from_nanos(1));
        single.out.clear();
        single.wait(Duration::from_nanos(1));
        rounds.push(single.now.since(begun));
    }
    assert!(
        rounds[0] >= 30 * SECOND && rounds[0] <= 45 * SECOND,
        "{rounds:?}"
    );
    assert!(
        rounds[1] >= 60 * SECOND && rounds[2] >= 120 * SECOND,
        "{rounds:?}"
    );
}

#[test]
fn without_a_key_or_label_only_an_agent_with_the_members_name_gets_a_push_pull() {
    let text = "alive: n1 10.0.0.1:7946\n";
    let mut single = started(text, false);
    answer_name_check(&mut single, 1);
    let id = single.dials()[0].id;
    let message = first_message(&mut single, id);
    assert!(matches!(message, StreamMessage::PushPull(_)));

    let mut single = started(text, false);
    let id = single.dials()[0].id;
    single.stream(id, StreamEvent::Connected);
    let has_failed = |log: &Log| matches!(log, Log::SnapshotRejoinFailed(Some(_)));
    single.wait(8 * SECOND);
    assert!(
        !single.logs().iter().any(has_failed),
        "the link may be slow"
    );
    single.out.clear();
    single.stream(id, StreamEvent::Closed);
    assert!(single.dials().is_empty());
    assert!(single.logs().iter().any(has_failed));
}

#[test]
fn a_restarted_node_that_finds_no_member_misses_those_that_were_alive() {
    let mut single = started(
        "alive: n0 10.0.0.0:7946\nalive: n1 10.0.0.1:7946\n# failed: n3 10.0.0.3:7946\n",
        false,
    );
    single.wait(2 * SECOND);
    assert_eq!(single.node.reach().missed, ["10.0.0.1:7946"]);
}

#[test]
fn a_leave_forgets_the_peers_unless_we_rejoin() {
    let text = "alive: n1 10.0.0.1:7946\nclock: 5\nleave\n";
    let mut single = started(text, false);
    assert!(single.dials().is_empty());
    assert_eq!(single.node.stats().member_time, LamportTime(1));
    let mut single = started(text, true);
    assert_eq!(single.dials().len(), 1);
    assert!(
        single
            .logs()
            .iter()
            .any(|log| format!("{log}").starts_with("serf: Ignoring previous leave in snapshot"))
    );
}

#[test]
fn what_is_wrong_with_the_file_is_said_and_a_torn_line_makes_a_new_file() {
    let mut single = started(
        "alive: n1 10.0.0.1:7946\nnonsense\nclock: 9\nevent-clo",
        false,
    );
    let logs: Vec<String> = single.logs().iter().map(|log| format!("{log}")).collect();
    assert!(
        logs.iter()
            .any(|log| log.starts_with("serf: Unrecognized snapshot line: nonsense")),
        "{logs:?}"
    );
    let persists = single.persists();
    let (
        _,
        Persist::Snapshot {
            lines,
            replace: true,
            ..
        },
    ) = &persists[0]
    else {
        panic!("{persists:?}")
    };
    let text = std::str::from_utf8(lines).expect("text");
    assert!(
        text.contains("alive: n1 10.0.0.1:7946\n") && text.contains("\nclock: 9\n"),
        "nothing is lost: {text}"
    );
}

#[test]
fn a_leave_and_a_second_one_are_over_when_the_record_is_durable() {
    let mut single = SingleNode::new(with_snapshot);
    single.persists();
    single.command(Command::Leave);
    let (id, text, _) = asked(&mut single);
    assert_eq!(text, "leave\n");
    single.wait(20 * SECOND);
    single.command(Command::Leave);
    assert_eq!(
        single.replies(),
        [Reply::Failed(CommandError::LeaveInProgress)]
    );
    single.persisted(id, Ok(()));
    assert_eq!(single.replies(), [Reply::Left]);
    single.command(Command::Leave);
    assert_eq!(single.replies(), [Reply::Left]);
    let is_of_member = |record: &Persist| match record {
        Persist::Snapshot { lines, .. } => String::from_utf8_lossy(lines).contains("alive"),
        _ => false,
    };
    let after = single.persists();
    assert!(
        !after.iter().any(|(_, record)| is_of_member(record)),
        "{after:?}"
    );
}

fn full() -> Result<(), PersistError> {
    Err(PersistError("no space left on device".into()))
}

/// Returns the next snapshot record: its id, its text, and whether it replaces the file.
fn asked(single: &mut SingleNode) -> (PersistId, String, bool) {
    let (id, record) = single.persists().remove(0);
    let Persist::Snapshot { lines, replace } = record else {
        panic!("{record:?}")
    };
    (id, String::from_utf8(lines.into()).expect("text"), replace)
}

/// Checks that one failure was logged, and then the success.
fn assert_said_once(single: &SingleNode) {
    let said = single.logs();
    let failures = said
        .iter()
        .filter(|log| matches!(log, Log::SnapshotNotWritten(_)))
        .count();
    assert_eq!(
        (failures, said.contains(&Log::SnapshotWritten)),
        (1, true),
        "{said:?}"
    );
}

#[test]
fn a_file_that_cannot_be_written_is_said_once_and_written_anew() {
    let mut single = SingleNode::new(with_snapshot);
    single.persists();
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    let (id, ..) = asked(&mut single);
    single.persisted(id, full());
    let (id, text, replace) = asked(&mut single);
    assert!(
        replace && text.contains("n1 10.0.0.1:7946\n"),
        "at once (protocol.md 2.13): {text}"
    );
    single.persisted(id, full());
    single.hear(1, &[Message::Alive(alive(2, 1))]);
    assert!(single.persists().is_empty(), "the new file will say it");
    single.wait(30 * SECOND);
    let (id, text, replace) = asked(&mut single);
    assert!(replace && text.contains("n2 10.0.0.2:7946\n"), "{text}");
    single.persisted(id, Ok(()));
    assert_said_once(&single);
}

#[test]
fn what_happens_while_the_file_is_written_anew_is_not_lost() {
    for fails_again in [false, true] {
        let mut single = SingleNode::new(with_snapshot);
        single.persists();
        single.hear(1, &[Message::Alive(alive(1, 1))]);
        let (id, ..) = asked(&mut single);
        single.persisted(id, full());
        let (anew, mut text, _) = asked(&mut single);
        // The new file is still being written, and does not contain this member.
        single.hear(1, &[Message::Alive(alive(2, 1))]);
        let (behind, more, replace) = asked(&mut single);
        assert!(
            !replace && !text.contains("n2 ") && more.contains("alive: n2 10.0.0.2:7946\n"),
            "{text}{more}"
        );
        let result = if fails_again { full() } else { Ok(()) };
        single.persisted(anew, result.clone());
        single.persisted(behind, result);
        text.push_str(&more);
        if fails_again {
            single.wait(30 * SECOND);
            let (id, anew, _) = asked(&mut single);
            single.persisted(id, Ok(()));
            text = anew;
        }
        assert!(
            text.contains("n1 10.0.0.1:7946\n") && text.contains("n2 10.0.0.2:7946\n"),
            "{text}"
        );
        assert_said_once(&single);
    }
}

#[test]
fn a_disk_that_fails_now_and_then_is_not_written_to_all_the_time() {
    let mut single = SingleNode::new(with_snapshot);
    single.persists();
    let (begun, mut anew) = (single.now, 0);
    for ltime in 1..600 {
        single.hear(1, &[event(ltime, "e")]);
        for (id, record) in single.persists() {
            let Persist::Snapshot { replace, .. } = record else {
                panic!("{record:?}")
            };
            anew += u32::from(replace);
            single.persisted(id, if replace { Ok(()) } else { full() });
        }
        single.wait(SECOND);
        single
            .out
            .retain(|output| matches!(output, Output::Persist { .. }));
    }
    let most = single.now.since(begun).as_secs() / 30 + 2;
    assert!(
        anew > 5 && u64::from(anew) <= most,
        "written anew {anew} times in {:?}",
        single.now.since(begun)
    );
}

#[test]
fn a_leave_whose_record_failed_waits_for_the_file_that_is_written_anew() {
    let mut single = SingleNode::new(with_snapshot);
    single.persists();
    single.command(Command::Leave);
    let (id, ..) = asked(&mut single);
    single.persisted(id, full());
    let (id, text, replace) = asked(&mut single);
    assert!(replace && text.starts_with("leave\n"), "{text}");
    single.wait(20 * SECOND);
    assert!(single.replies().is_empty());
    // A disk that stays full does not prevent a leave.
    single.persisted(id, full());
    assert_eq!(single.replies(), [Reply::Left]);
}

#[test]
fn a_file_that_has_grown_gives_way_to_one_with_the_same_sense() {
    let mut single = SingleNode::new(with_snapshot);
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    let mut text = String::new();
    let mut replaced = false;
    for ltime in 1..3_000 {
        single.hear(1, &[event(ltime, "e")]);
        // Old events expire, so that the rewritten file is shorter.
        single.live(SECOND, |_| true);
        let before = text.len();
        file(&mut single, &mut text);
        replaced |= text.len() < before;
        single.out.clear();
    }
    assert!(
        replaced && text.len() <= (128 << 10) + 128,
        "{} bytes",
        text.len()
    );
    assert!(text.contains("alive: n1 10.0.0.1:7946\n") && text.contains("event-clock: 2999\n"));
}

fn with_seed(config: &mut Config) {
    // Without reconnects, and with failed members soon forgotten, only the join targets can reunite
    // the cluster.
    config.serf.reconnect_interval = Duration::ZERO;
    config.serf.reconnect_timeout = 20 * SECOND;
    config.serf.retry_join = retry_join(&["10.0.0.0"], 5 * SECOND, 1);
}

#[test]
fn seeds_are_tried_for_life_while_none_of_them_is_alive() {
    let mut cluster = Cluster::new(3, with_seed);
    cluster.run(10 * SECOND);
    assert_eq!(cluster.statuses(0).len(), 3);
    cluster.cut(&[0], &[1, 2]);
    cluster.run(300 * SECOND);
    assert_eq!(
        cluster.status(1, 0),
        None,
        "both sides have forgotten each other"
    );
    cluster.heal();
    cluster.run(30 * SECOND);
    assert!(cluster.all_see_all(), "{:?}", cluster.observed.events);
    assert_eq!(
        cluster.count_events("shutdown"),
        0,
        "retry-max counts until the first success only"
    );
}

#[test]
fn while_a_seed_is_alive_nobody_is_called() {
    let mut cluster = Cluster::new(3, with_seed);
    cluster.run(20 * SECOND);
    assert_eq!(
        [1, 2].map(|number| cluster.node(number).timer(Timer::RetryJoin)),
        [None; 2]
    );
}

#[test]
fn what_the_name_server_said_last_is_tried_while_it_says_nothing() {
    let mut single = SingleNode::new(|config| {
        config.serf.retry_join = retry_join(&["seed.example"], 5 * SECOND, 0)
    });
    single.give(Stimulus::Resolved {
        id: ResolveId(1),
        result: Ok([addr(5), addr(6)].into()),
    });
    single.wait(SECOND / 2);
    for number in [5, 6] {
        let dials = single.exchanges();
        let [Dial { id, to }] = dials[..] else {
            panic!("{dials:?}")
        };
        assert_eq!(to, addr(number));
        single.refuse(id);
    }
    single.wait(6 * SECOND);
    single.resolve(Err("server misbehaving"));
    single.wait(SECOND / 2);
    assert_eq!(
        single
            .exchanges()
            .iter()
            .map(|it| it.to)
            .collect::<Vec<_>>(),
        [addr(5)]
    );
}

/// Runs a push/pull over a connection from the node to itself. Returns `false` if the node has not
/// opened one.
fn talks_to_itself(single: &mut SingleNode) -> bool {
    let [Dial { id: dialled, to }] = single.dials()[..] else {
        return false;
    };
    assert_eq!(to, addr(0));
    let accepted = StreamId(1);
    single.out.clear();
    single.stream(accepted, StreamEvent::Accepted { from: addr(0) });
    single.stream(dialled, StreamEvent::Connected);
    for (says, hears) in [(dialled, accepted), (accepted, dialled)] {
        let said = single.out.drain(..).find_map(|output| match output {
            Output::Stream {
                action: StreamAction::Write(bytes),
                id,
                ..
            } if id == says => Some(bytes),
            _ => None,
        });
        let said = said.expect("its half of the exchange");
        single.stream(hears, StreamEvent::Bytes(&said));
    }
    true
}

#[test]
fn a_name_that_is_only_ourselves_is_asked_again_while_nobody_else_is_there() {
    let single = |target| {
        SingleNode::new(|config| config.serf.retry_join = retry_join(&[target], 5 * SECOND, 0))
    };
    let waits = |single: &SingleNode| single.node.timer(Timer::RetryJoin).is_some();
    let mut named = single("seed.example");
    named.give(Stimulus::Resolved {
        id: ResolveId(1),
        result: Ok([addr(0)].into()),
    });
    assert!(
        talks_to_itself(&mut named) && waits(&named),
        "the next answer may be another"
    );
    named.hear(1, &[Message::Alive(alive(1, 1))]);
    named.wait(11 * SECOND);
    assert!(!waits(&named), "somebody has come");
    let mut fixed = single("10.0.0.0");
    // The first attempt times out, because `SingleNode::new` discards its output.
    fixed.wait(10 * SECOND);
    assert!(
        talks_to_itself(&mut fixed) && !waits(&fixed),
        "an address stays what it is"
    );
}

#[test]
fn a_real_peer_among_thousands_of_invented_ones_is_found_within_a_minute() {
    let invented = (0..3000).map(|number| {
        format!(
            "alive: invented-{number} 10.9.{}.{}:7946\n",
            number / 200,
            number % 200
        )
    });
    let text = invented
        .chain(["alive: n1 10.0.0.1:7946\n".into()])
        .collect::<String>();
    let mut single = started(&text, false);
    let pinged = (0..60).find_map(|_| {
        single.wait(SECOND);
        single
            .sent()
            .into_iter()
            .find_map(|(to, message)| match message {
                Message::Ping(ping) if to == addr(1) => Some(ping.seq),
                _ => None,
            })
    });
    single.out.clear();
    single.ack(1, pinged.expect("a ping to the real peer"));
    assert!(single.dials().iter().any(|it| it.to == addr(1)));
}
