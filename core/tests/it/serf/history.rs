//! The past events that a process handles: the tables in `serf/events/past.rs`.

use villein_core::internal::wire::{EventsAt, Fired, native};

use crate::*;

/// The snapshot of an earlier process of this node, which has seen the first event.
const SNAPSHOT: &str = "alive: n0 10.0.0.0:7946\nalive: n1 10.0.0.1:7946\nevent-clock: 1\n";

/// Returns the push/pull of node 1, which has `count` events and lists these members.
pub(super) fn state(count: u64, members: &[usize]) -> PushPull {
    let deploy = || Fired {
        name: b"deploy"[..].into(),
        payload: [].into(),
    };
    let events = (1..=count).map(|ltime| EventsAt {
        ltime: LamportTime(ltime),
        events: vec![deploy()],
    });
    let mut state = view_of(members.iter().copied());
    state.serf.event_ltime = LamportTime(count + 1);
    state.serf.events = events.collect();
    state
}

/// Starts a process, which has a retry-join through a load balancer if `joins` is set.
fn start(snapshot: Option<&str>, joins: bool, replay: bool) -> SingleNode {
    start_with(snapshot, if joins { &["10.0.0.9"] } else { &[] }, replay)
}

fn start_with(snapshot: Option<&str>, targets: &[&str], replay: bool) -> SingleNode {
    let mut config = config(0, Profile::Lan);
    config.serf.snapshot = snapshot.map(|_| SnapshotConfig {
        rejoin_after_leave: false,
    });
    let retry = retry_join(targets, SECOND, 0).filter(|_| !targets.is_empty());
    config.serf.retry_join = retry.map(|retry| RetryJoin { replay, ..retry });
    let saved = Saved {
        snapshot: snapshot.map(|text| text.as_bytes().into()),
        ..Saved::default()
    };
    config.delivery.replay = replay;
    let node = Node::new(config, Seed::simulated(1), Time::ZERO, saved);
    let mut single = SingleNode::running(node.expect("a valid configuration"), Time::ZERO);
    single.wait(MILLISECOND);
    if snapshot.is_some() {
        super::snapshots_seeds::answer_name_check(&mut single, 1);
    }
    single
}

/// Answers the push/pulls that the node has started. Returns their number.
fn answer(single: &mut SingleNode, state: &PushPull) -> usize {
    let dials = single.dials();
    for &Dial { id, .. } in &dials {
        answer_one(single, id, state);
    }
    dials.len()
}

pub(super) fn answer_one(single: &mut SingleNode, id: StreamId, state: &PushPull) {
    single.stream(id, StreamEvent::Connected);
    let message = StreamMessage::PushPull(state.clone());
    let frame = native::seal_stream(&message, OPEN, [0; 12], false);
    single.stream(id, StreamEvent::Bytes(&frame));
}

/// Restarts a process with [`SNAPSHOT`] and a join. Returns it with its streams to the member in
/// the snapshot and to the first join target.
fn restart(targets: &[&str], is_retried: bool) -> (SingleNode, StreamId, StreamId) {
    let mut single = start_with(
        Some(SNAPSHOT),
        if is_retried { targets } else { &[] },
        false,
    );
    if !is_retried {
        single.command(Command::Join {
            targets: targets.iter().map(|&target| target.into()).collect(),
            replay: false,
        });
    }
    super::join_pings::answer_pings(&mut single, &[8, 9]);
    let mut dials = single.dials();
    dials.sort_by_key(|dial| dial.to != addr(1));
    let [Dial { id: member, .. }, Dial { id: target, .. }] = dials[..] else {
        panic!("the snapshot and the join each open a stream");
    };
    (single, member, target)
}

/// Takes the Lamport times of the user events that the node has delivered.
pub(super) fn handled(single: &mut SingleNode) -> Vec<u64> {
    let ltime = |text: &String| text.strip_prefix("user ")?.split(' ').next()?.parse().ok();
    single.events().iter().filter_map(ltime).collect()
}

/// Adds the node's writes to `file` until it has no more.
pub(super) fn write_all(single: &mut SingleNode, file: &mut String) {
    while let records @ [_, ..] = &single.persists()[..] {
        for (id, record) in records {
            if let Persist::Snapshot { lines, replace } = record {
                file.retain(|_| !replace);
                *file += &String::from_utf8_lossy(lines);
            }
            single.persisted(*id, Ok(()));
        }
    }
}

const SUSPENDED: Stimulus<'_> = Stimulus::Suspended {
    length: Duration::from_hours(1),
    entropy: [5; 32],
};

#[test]
fn the_table_holds_whichever_side_makes_contact() {
    let cleared = "alive: n1 10.0.0.1:7946\nevent-clock: 1\nleave\nevent-clock: 2\n";
    let of_another_host = SNAPSHOT.replace("n0", "n5");
    let rows: [(_, _, _, &[u64]); 12] = [
        (None, false, false, &[]),
        (None, true, false, &[]),
        (None, false, true, &[1, 2, 3]),
        (None, true, true, &[1, 2, 3]),
        (Some(SNAPSHOT), false, false, &[2, 3]),
        (Some(SNAPSHOT), true, false, &[2, 3]),
        (Some(&of_another_host), false, false, &[]),
        (Some(&of_another_host), true, false, &[]),
        (Some(SNAPSHOT), true, true, &[2, 3]),
        (Some(""), false, false, &[]),
        (Some(cleared), false, false, &[]),
        (Some(cleared), true, true, &[1, 2, 3]),
    ];
    for (snapshot, joins, replay, wanted) in rows {
        for is_found_first in [false, true] {
            let mut single = start(snapshot, joins, replay);
            // Gossip about the last event is still going round.
            single.hear(1, &[event(3, "deploy")]);
            if !is_found_first {
                answer(&mut single, &state(3, &[1, 0]));
            }
            single.is_told(1, state(3, &[1, 0]));
            answer(&mut single, &state(3, &[1, 0]));
            single.hear(1, &[event(4, "deploy")]);
            let mut times = handled(&mut single);
            times.sort_unstable();
            let row = (snapshot, joins, replay, is_found_first);
            assert_eq!(times, [wanted, &[4]].concat(), "{row:?}");
        }
    }
}

#[test]
fn missed_events_are_handled_whichever_join_answers_first() {
    for (is_retried, is_target_first) in
        [(true, true), (true, false), (false, true), (false, false)]
    {
        let (mut single, member, target) = restart(&["10.0.0.9"], is_retried);
        let [first, second] = if is_target_first {
            [target, member]
        } else {
            [member, target]
        };
        answer_one(&mut single, first, &state(3, &[1, 0]));
        // The events have no ages, so they wait briefly for a fetch.
        single.wait(SECOND);
        assert_eq!(handled(&mut single), [2, 3]);
        answer_one(&mut single, second, &state(5, &[1, 0]));
        assert_eq!(handled(&mut single), [4, 5]);
    }
}

#[test]
fn a_later_join_skips_only_the_events_of_another_cluster() {
    for (members, wanted) in [([1, 0], &[3, 4][..]), ([2, 1], &[3, 4]), ([2, 0], &[])] {
        let mut single = start(None, false, false);
        single.is_told(1, state(2, &[1, 0]));
        single.out.clear();
        let peer = members[0];
        single.command(Command::Join {
            targets: [format!("10.0.0.{peer}").as_str().into()].into(),
            replay: false,
        });
        assert_eq!(answer(&mut single, &state(4, &members)), 1);
        assert_eq!(handled(&mut single), wanted, "{members:?}");
    }
}

#[test]
fn a_repeated_retry_join_skips_nothing() {
    let mut single = start(None, true, false);
    assert_eq!(answer(&mut single, &state(2, &[1])), 1);
    assert_eq!(handled(&mut single), [0; 0]);
    // No member has the balancer's address, so the node joins there again.
    let rejoined = (0..120).any(|_| {
        single.live(SECOND, |number| number == 1);
        let is_balancer = |output: &Output| {
            matches!(output, Output::Stream { action: StreamAction::Connect(to), .. } if *to == addr(9))
        };
        let is_joining = single.out.iter().any(is_balancer);
        answer(&mut single, &state(if is_joining { 3 } else { 2 }, &[1, 0]));
        is_joining
    });
    assert!(rejoined);
    assert_eq!(handled(&mut single), [3]);
}

#[test]
fn an_operator_can_replay_what_the_first_contact_skipped() {
    for (replay, wanted) in [(false, &[][..]), (true, &[1, 2])] {
        let mut single = start(None, false, false);
        single.is_told(1, state(2, &[1, 0]));
        assert_eq!(handled(&mut single), [0; 0]);
        single.command(Command::Join {
            targets: ["10.0.0.1".into()].into(),
            replay,
        });
        answer(&mut single, &state(2, &[1, 0]));
        assert_eq!(handled(&mut single), wanted);
    }
}

#[test]
fn a_new_agent_takes_the_events_of_a_member_that_joins_it() {
    let mut single = start(None, false, false);
    single.is_told(1, state(2, &[1]));
    assert_eq!(handled(&mut single), [1, 2]);
}

#[test]
fn coalescing_names_the_event_that_it_skips() {
    let mut single = SingleNode::new(|config| {
        config.serf.coalesce = Some(Coalesce {
            period: 3 * SECOND,
            quiet: SECOND,
        });
    });
    let deploy = || Command::UserEvent {
        name: b"deploy"[..].into(),
        payload: [].into(),
        coalesce: true,
    };
    single.command(deploy());
    let skipped = Log::Coalesced("deploy".into(), LamportTime(1));
    assert!(!single.has_logged(&skipped));
    single.command(deploy());
    assert!(single.has_logged(&skipped));
}

#[test]
fn a_whole_side_catches_up_after_a_partition() {
    for seconds in [2, 8, 100] {
        let mut cluster = Cluster::joined(12, |_| ());
        cluster.cut(&[0, 1, 2, 3, 4, 5], &[6, 7, 8, 9, 10, 11]);
        cluster.command(0, send_event("deploy", b"a"));
        cluster.command(6, send_event("deploy", b"b"));
        cluster.run(seconds * SECOND);
        cluster.heal();
        cluster
            .seconds_until(60, Cluster::all_see_all)
            .expect("the partition ends");
        let has_all = |cluster: &Cluster| cluster.count_events("user 1 deploy") == 24;
        assert!(cluster.seconds_until(9, has_all).is_some(), "{seconds} s");
    }
}

/// Sends three events, and restarts all nodes but 0 without snapshots. They have only met each other.
fn restarted_together(size: usize, seed: u64) -> Cluster {
    let mut cluster = Cluster::joined(size, |_| ());
    for _ in 0..3 {
        cluster.command(0, send_event("restart", b""));
    }
    cluster.run(2 * SECOND);
    cluster.cut(&[0], &Vec::from_iter(1..size));
    for number in 1..size {
        cluster.crash(number);
        cluster.start(number, seed * 100 + number as u64);
    }
    cluster.join_all(2..size, 1);
    cluster.run(SECOND / 10);
    cluster.observed.events.clear();
    cluster
}

fn count_named(cluster: &Cluster, number: usize, name: &str) -> usize {
    let events = cluster.events(number);
    events.iter().filter(|it| it.contains(name)).count()
}

#[test]
fn agents_that_restart_together_skip_what_was_sent_before_and_nothing_else() {
    for seed in repetitions(4, 10..22) {
        let size = if seed < 20 { 4 } else { 40 };
        let mut cluster = restarted_together(size, seed);
        let (booted, missed) = (seed % 2, seed / 2 % 2);
        for (sender, name, count) in [(2, "booted", booted), (0, "missed", missed)] {
            (0..count).for_each(|_| _ = cluster.command(sender, send_event(name, b"")));
        }
        cluster.run(seed as u32 % 3 * 20 * SECOND);
        cluster.heal();
        cluster.run(3 * limits::EVENTS_SKIPPED_BY_AGE_FOR);
        assert!(cluster.all_see_all());
        for number in 1..size {
            let counts =
                ["restart", "booted", "missed"].map(|it| count_named(&cluster, number, it) as u64);
            assert_eq!(counts, [0, booted, missed], "{seed}, n{number}");
        }
    }
}

#[test]
fn an_operator_can_replay_what_was_skipped_for_its_age() {
    let mut cluster = restarted_together(4, 10);
    cluster.heal();
    cluster.run(40 * SECOND);
    assert_eq!(count_named(&cluster, 1, "restart"), 0);
    let targets = ["10.0.0.0".into()].into();
    cluster.command(
        1,
        Command::Join {
            targets,
            replay: true,
        },
    );
    cluster.run(5 * SECOND);
    assert_eq!(count_named(&cluster, 1, "restart"), 3);
}

#[test]
fn the_first_event_of_a_new_cluster_arrives_even_without_datagrams() {
    let mut cluster = Cluster::new(4, |_| ());
    cluster.drop_datagrams_to(0..4);
    cluster.join_all(1..4, 0);
    cluster.run(SECOND / 10);
    cluster.command(3, send_event("first", b""));
    cluster.run(120 * SECOND);
    assert_eq!(cluster.count_events("user 1 first"), 4);
}

#[test]
fn a_lone_node_notices_a_jump_of_its_clock_once_it_has_an_event() {
    for (peers, has_event) in [(0, false), (0, true), (1, true)] {
        let mut single = SingleNode::with_peers(peers, |_| ());
        if has_event {
            single.command(send_event("deploy", b""));
        }
        single.live(900 * SECOND, |_| true);
        // The peer fails and is no longer probed.
        single.wait(900 * SECOND);
        single.now = single.now + 90 * SECOND;
        single.give(Stimulus::Tick);
        let pause = single.node.longest_pause(SECOND);
        assert_eq!(pause >= Some(89 * SECOND), has_event, "{peers}: {pause:?}");
    }
}

#[test]
fn each_event_of_a_datagram_has_its_own_age() {
    let mut single = start(None, true, false);
    answer(&mut single, &state(0, &[1]));
    single.live(10 * SECOND, |_| true);
    single.out.clear();
    let seconds = |count: u32| Message::Nack(SeqNo(count * 10));
    let messages = [
        event(1, "old"),
        event(2, "old"),
        seconds(20),
        event(3, "recent"),
        seconds(5),
        event(4, "fresh"),
    ];
    single.hear(1, &messages);
    assert_eq!(handled(&mut single), [3, 4]);
}

#[test]
fn gossip_puts_the_oldest_event_first_and_its_age_behind_it() {
    let mut single = SingleNode::with_peers(1, |_| ());
    single.is_told(1, state(0, &[1, 0]));
    single.hear(1, &[event(1, "young"), Message::Nack(SeqNo(20))]);
    single.hear(1, &[event(2, "old"), Message::Nack(SeqNo(50))]);
    single.out.clear();
    single.wait(300 * MILLISECOND);
    let packets = single.out.iter().filter_map(|output| match output {
        Output::Datagram { bytes, .. } => Some(bytes),
        _ => None,
    });
    let position = |bytes: &[u8], name: &[u8]| bytes.windows(name.len()).position(|it| it == name);
    let both = packets.filter_map(|it| {
        position(it, b"old")
            .zip(position(it, b"young"))
            .map(|at| (it, at))
    });
    let (packet, (old, young)) = both.take(1).last().expect("both are gossiped");
    assert!(old < young);

    let mut newcomer = start(None, true, false);
    answer(&mut newcomer, &state(0, &[1]));
    newcomer.live(4 * SECOND, |_| true);
    newcomer.out.clear();
    let (from, bytes) = (addr(1), &packet[..]);
    newcomer.give(Stimulus::Datagram { from, bytes });
    assert_eq!(handled(&mut newcomer), [1]);
}

#[test]
fn a_replayed_datagram_does_not_make_a_past_event_a_new_one() {
    let mut single = start(None, true, false);
    let mut peer = state(5, &[1]);
    peer.serf.events.clear();
    answer(&mut single, &peer);
    single.live(10 * SECOND, |_| true);
    single.out.clear();
    // The nack says that the events are at least 100 ms old.
    let young = Message::Nack(SeqNo(1));
    single.hear(1, &[event(3, "below-the-mark"), event(6, "above"), young]);
    assert_eq!(single.events(), ["user 6 above "]);
}

#[test]
fn an_event_does_not_become_young_while_its_holder_is_suspended() {
    for (is_suspended, wanted) in [(false, 1), (true, 0)] {
        let mut cluster = Cluster::joined(3, |_| ());
        cluster.cut(&[0], &[1, 2]);
        for _ in 0..5 {
            cluster.command(1, send_event("other", b""));
        }
        cluster.crash(2);
        cluster.start(2, 100);
        cluster.join(2, 1);
        cluster.run(5 * SECOND);
        // By the clock of node 0, this is after the restart. If that clock has then missed an hour, it was before.
        cluster.command(0, send_event("deploy", b""));
        if is_suspended {
            cluster.give(0, SUSPENDED);
        }
        cluster.heal();
        cluster.run(90 * SECOND);
        assert_eq!(count_named(&cluster, 1, "deploy"), 1);
        assert_eq!(count_named(&cluster, 2, "deploy"), wanted);
    }
}

#[test]
fn a_young_agent_handles_the_events_from_the_time_of_its_suspension() {
    for (is_suspended, wanted) in [(false, 0), (true, 1)] {
        let mut cluster = Cluster::joined(2, |_| ());
        cluster.cut(&[0], &[1, 2]);
        cluster.command(0, send_event("deploy", b""));
        cluster.run(60 * SECOND);
        cluster.add(1);
        cluster.run(5 * SECOND);
        // The event is a minute older than node 2, unless that node's clock has missed an hour.
        if is_suspended {
            cluster.give(2, SUSPENDED);
        }
        cluster.heal();
        cluster.run(90 * SECOND);
        assert_eq!(count_named(&cluster, 2, "deploy"), wanted);
    }
}

#[test]
fn a_newcomer_skips_the_old_event_of_a_host_that_wakes_up() {
    let mut cluster = Cluster::joined(2, |_| ());
    // Node 1 must be too old to skip events by their age.
    cluster.run(360 * SECOND);
    cluster.cut(&[0], &[1, 2]);
    cluster.add(1);
    cluster.run(5 * SECOND);
    cluster.command(0, send_event("deploy", b""));
    cluster.run(2 * SECOND);
    cluster.give(0, SUSPENDED);
    cluster.heal();
    cluster.run(90 * SECOND);
    assert_eq!(count_named(&cluster, 1, "deploy"), 1);
    assert_eq!(count_named(&cluster, 2, "deploy"), 0);
}
