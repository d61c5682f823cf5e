//! Members that were away: what they fetch, in which order, and what they report as missed.

use villein_core::diagnosis::Cause;
use villein_core::{Loss, Missed};

use super::history;
use super::load::{burst, handled, settled};
use crate::*;

/// Events of [`BYTES`] that the memory holds.
const KEPT: usize = limits::EVENTS_KEPT_BYTES_MAX / (BYTES + 4 + limits::EVENT_OVERHEAD_BYTES);
const BYTES: usize = 1_000;

fn reports(cluster: &Cluster, number: usize) -> Vec<(u64, u64, u64)> {
    let report = |(node, event): &(usize, Event)| match event {
        Event::Missed(it) if *node == number => Some((it.first.0, it.last.0, it.count)),
        _ => None,
    };
    cluster.observed.notices.iter().filter_map(report).collect()
}

/// Returns a cluster whose last member was cut off while the first one sent `count` events.
fn after_absence(count: usize, bytes: usize, away: Duration) -> Cluster {
    let mut cluster = settled(3);
    cluster.cut(&[0, 1], &[2]);
    for part in (0..count).step_by(1_000) {
        burst(&mut cluster, (count - part).min(1_000), bytes);
        cluster.run(SECOND);
    }
    cluster.run(away);
    cluster.heal();
    cluster
}

fn all(range: std::ops::RangeInclusive<usize>) -> Vec<u64> {
    range.map(|ltime| ltime as u64).collect()
}

#[test]
fn a_member_that_was_away_gets_all_events_in_order() {
    let cases = [(513, 60), (3_000, 0), (560, 60), (3_000, 500), (KEPT, 60)];
    for (count, away) in repetitions(2, cases) {
        let mut cluster = after_absence(count, BYTES, away * SECOND);
        cluster.run(40 * SECOND);
        let mut times = handled(&cluster, 2);
        assert_eq!(times.last(), Some(&(count as u64)));
        // After a short absence, gossip still brings some of them.
        if away == 0 {
            times.sort_unstable();
        }
        assert!(times == all(1..=count), "{count}, {away} s");
        assert_eq!(reports(&cluster, 2), []);
    }
}

#[test]
fn a_new_event_waits_for_the_missed_ones() {
    let mut cluster = after_absence(1_000, 10, Duration::ZERO);
    cluster.command(0, send_event("next", b""));
    cluster.run(SECOND);
    assert!(handled(&cluster, 2) == all(1..=1_001));
}

#[test]
fn a_new_event_also_waits_if_it_overtakes_the_first_member_list() {
    let mut single = SingleNode::new(|_| ());
    single.hear(1, &[event(500, "new")]);
    assert_eq!(single.events(), [""; 0]);
    single.wait(4 * SECOND);
    assert_eq!(single.events().len(), 1);
}

#[test]
fn a_new_event_does_not_wait_long_if_nobody_has_the_missed_ones() {
    let mut cluster = settled(2);
    burst(&mut cluster, 100, 10);
    cluster.run(SECOND);
    cluster.inject(1, &packet(&[event(1_000, "late")]));
    cluster.run(2 * SECOND);
    assert_eq!(handled(&cluster, 1).len(), 100);
    cluster.run(2 * SECOND);
    assert_eq!(handled(&cluster, 1)[100..], [1_000]);
    // A holder could still come back, until the events are too old for that.
    cluster.run(limits::EVENTS_KEPT_FOR - 10 * SECOND);
    assert_eq!(reports(&cluster, 1), []);
    cluster.run(20 * SECOND);
    assert_eq!(reports(&cluster, 1), [(101, 488, 388), (489, 999, 511)]);
}

#[test]
fn both_sides_of_a_partition_get_the_events_of_the_other() {
    let mut cluster = settled(4);
    cluster.cut(&[0, 1], &[2, 3]);
    for _ in 0..2_000 {
        cluster.command(0, send_event("left", b""));
        cluster.command(2, send_event("right", b""));
    }
    cluster.run(60 * SECOND);
    cluster.heal();
    cluster.run(40 * SECOND);
    let twice = [all(1..=2_000), all(1..=2_000)].concat();
    assert!((0..4).all(|number| handled(&cluster, number) == twice));
}

#[test]
fn a_member_reports_what_the_others_have_forgotten() {
    let by_size = (KEPT + 700, 60 * SECOND, 700);
    let by_age = (1_000, limits::EVENTS_KEPT_FOR + 10 * SECOND, 1_000 - 512);
    for (count, away, lost) in [by_size, by_age] {
        let mut cluster = after_absence(count, BYTES, away);
        cluster.run(40 * SECOND);
        assert!(handled(&cluster, 2) == all(lost + 1..=count), "{count}");
        assert_eq!(reports(&cluster, 2), [(1, lost as u64, lost as u64)]);
        let causes = |cluster: &Cluster| -> Vec<Cause> {
            let troubles = cluster.node(2).troubles();
            troubles.iter().map(|it| it.cause).collect()
        };
        assert_eq!(causes(&cluster), [Cause::EventsMissed]);
        cluster.run(600 * SECOND);
        assert_eq!(causes(&cluster), []);
    }
}

#[test]
fn forgotten_events_are_not_handled_again() {
    let mut cluster = settled(2);
    cluster.command(0, send_event("first", b""));
    burst(&mut cluster, 2_000, 100);
    cluster.run(SECOND);
    let size = |cluster: &Cluster| cluster.node(1).checkpoint_exact().len();
    let before = size(&cluster);
    for wait in [SECOND, limits::EVENTS_KEPT_FOR + 10 * SECOND] {
        cluster.run(wait);
        cluster.inject(1, &packet(&[event(1, "first")]));
        cluster.run(SECOND);
        assert!(handled(&cluster, 1) == all(1..=2_001));
    }
    assert!(size(&cluster) < before / 3, "only 512 events remain");
}

#[test]
fn a_replay_goes_back_as_far_as_a_push_pull_and_reports_nothing() {
    for (replay, wanted) in [(true, all(1_489..=2_000)), (false, Vec::new())] {
        let mut cluster = Cluster::new(3, |_| ());
        cluster.join(1, 0);
        cluster.run(SECOND);
        burst(&mut cluster, 2_000, 10);
        cluster.run(10 * SECOND);
        let targets = vec![addr(0).to_string().as_str().into()];
        cluster.command(2, Command::Join { targets, replay });
        cluster.run(limits::EVENTS_KEPT_FOR + 60 * SECOND);
        assert!(handled(&cluster, 2) == wanted, "{replay}");
        assert_eq!(reports(&cluster, 2), []);
    }
}

#[test]
fn events_wait_in_the_log_while_the_driver_renews_its_pause() {
    let mut cluster = settled(2);
    for _ in 0..4 {
        cluster.report(1, Report::PauseEvents);
        burst(&mut cluster, 500, 10);
        cluster.run(limits::EVENTS_PAUSE_MAX - SECOND);
    }
    assert_eq!(cluster.node(1).waiting_events(), 2_000);
    cluster.report(1, Report::ResumeEvents);
    cluster.report(1, Report::PauseEvents);
    assert!(handled(&cluster, 1) == all(1..=512));
    cluster.run(limits::EVENTS_PAUSE_MAX + SECOND);
    assert!(handled(&cluster, 1) == all(1..=2_000));
}

#[test]
fn fetched_events_keep_their_coalesce_flag() {
    let mut cluster = Cluster::joined(2, |config| config.serf.coalesce = Some(Coalesce::AGENT));
    cluster.run(10 * SECOND);
    cluster.drop_datagrams_to([1]);
    for payload in [b"v1", b"v2"] {
        let (name, payload) = (b"deploy"[..].into(), payload[..].into());
        let coalesce = true;
        cluster.command(
            0,
            Command::UserEvent {
                name,
                payload,
                coalesce,
            },
        );
    }
    cluster.run(SECOND);
    cluster.restore_datagrams();
    cluster.run(10 * SECOND);
    assert_eq!(handled(&cluster, 1), [2]);
}

#[test]
fn dropped_events_are_reported_once_per_second() {
    let mut cluster = settled(2);
    for ltime in [7, 9, 8] {
        let dropped = Report::EventDropped(LamportTime(ltime), Loss::HandlerQueue);
        cluster.report(1, dropped);
    }
    cluster.run(2 * SECOND);
    assert_eq!(reports(&cluster, 1), [(7, 7, 1), (8, 9, 2)]);
    let Some((_, Event::Missed(Missed { loss, .. }))) = cluster.observed.notices.last() else {
        panic!("the last notice reports a loss");
    };
    assert_eq!(*loss, Loss::HandlerQueue);
    cluster.report(1, Report::EventDropped(LamportTime(10), Loss::RpcStream));
    let warning = &cluster.node(1).troubles()[0].text;
    assert!(warning.ends_with("was full. See its log."), "{warning}");
}

#[test]
fn load_leaves_the_gossip_queue_to_senders_that_need_it() {
    let mut cluster = settled(4);
    burst(&mut cluster, 3_000, 100);
    cluster.run(200 * MILLISECOND);
    let queued = |number| cluster.node(number).stats().event_queue;
    assert!((0..4).all(|number| queued(number) < limits::QUEUE_DEPTH_WARNING));
    // These are not marked as sent to all members.
    for ltime in 3_001..3_201 {
        cluster.inject(1, &packet(&[event(ltime, "gossiped")]));
    }
    assert!(cluster.node(1).stats().event_queue >= 200);
}

/// Repeats the fetch of a member that has missed these events 1,000 times at once. Returns how many
/// answers had events.
fn pages_served(missed: usize, bytes: usize) -> usize {
    let mut cluster = after_absence(missed, bytes, Duration::ZERO);
    cluster.command(0, send_event("next", b""));
    cluster.observed.tape.clear();
    while !cluster
        .observed
        .tape
        .iter()
        .any(|it| matches!(it.said, Said::Stream(_)))
    {
        cluster.run(MILLISECOND / 2);
    }
    let asked = cluster
        .observed
        .tape
        .iter()
        .rev()
        .find(|it| matches!(it.said, Said::Stream(_)));
    let answers = cluster.replay_stream(asked.expect("a fetch").to, 1_000);
    answers.iter().filter(|&&bytes| bytes > 1_000).count()
}

#[test]
fn hundreds_of_members_can_fetch_a_short_log_at_once() {
    let pages = pages_served(40, 100);
    assert!(pages > 500, "{pages}");
}

#[test]
fn replayed_fetches_get_a_limited_number_of_bytes() {
    let pages = pages_served(2_000, BYTES);
    let most = limits::FETCHED_BYTES_PER_SECOND_MAX as usize / limits::FETCH_PAGE_BYTES;
    assert!((most / 2..=most).contains(&pages), "{pages}");
}

#[test]
fn a_flood_of_events_takes_bounded_memory() {
    // Each leaves a gap, so that all of them wait.
    let mut cluster = settled(2);
    cluster.drop_connections_to([0]);
    let most = limits::EVENTS_KEPT_BYTES_MAX / limits::EVENT_OVERHEAD_BYTES;
    let node = cluster.nodes[1].as_mut().expect("it runs");
    let mut outputs = Vec::new();
    for number in 1..=2 * most as u64 {
        let bytes = packet(&[event(100 * number, "")]);
        let (from, bytes) = (addr(0), &*bytes);
        let (at, stimulus) = (cluster.now, Stimulus::Datagram { from, bytes });
        node.handle_into(Input { at, stimulus }, &mut outputs);
    }
    assert_eq!(node.waiting_events(), most);
    let events = outputs
        .iter()
        .filter(|it| matches!(it, Output::Event(it) if !is_notice(it)));
    assert_eq!(
        events.count(),
        most,
        "the others are delivered, not dropped"
    );
}

#[test]
fn a_stream_of_events_does_not_prolong_a_hold() {
    let mut cluster = settled(2);
    // Nobody has the events before this one.
    (0..2).for_each(|number| cluster.inject(number, &packet(&[event(1_000, "late")])));
    for _ in 0..120 {
        cluster.command(0, send_event("tick", b""));
        cluster.run(50 * MILLISECOND);
    }
    assert!(handled(&cluster, 1).len() > 110);
}

#[test]
fn a_member_catches_up_long_after_the_last_event() {
    let mut cluster = after_absence(300, 10, Duration::ZERO);
    cluster.drop_connections_to(0..3);
    burst(&mut cluster, 600, 10);
    cluster.run(60 * SECOND);
    assert!(handled(&cluster, 2).len() < 900);
    cluster.restore_connections();
    cluster.run(15 * SECOND);
    assert_eq!(handled(&cluster, 2).len(), 900);
}

#[test]
fn an_event_without_the_flag_is_not_skipped_for_one_with_it() {
    let mut cluster = Cluster::joined(2, |config| config.serf.coalesce = Some(Coalesce::AGENT));
    cluster.run(10 * SECOND);
    cluster.cut(&[0], &[1]);
    cluster.command(0, send_event("deploy", b"v1"));
    cluster.command(1, send_event("other", b""));
    let (name, payload, coalesce) = (b"deploy"[..].into(), b"v2"[..].into(), true);
    cluster.command(
        1,
        Command::UserEvent {
            name,
            payload,
            coalesce,
        },
    );
    cluster.run(60 * SECOND);
    cluster.heal();
    cluster.run(40 * SECOND);
    assert_eq!(handled(&cluster, 1), [1, 2, 1]);
}

#[test]
fn new_agents_that_meet_first_get_no_more_history_than_a_push_pull_has() {
    for wait in [SECOND, limits::EVENTS_KEPT_FOR + 10 * SECOND] {
        let mut cluster = Cluster::new(4, |_| ());
        cluster.join(1, 0);
        cluster.run(SECOND);
        burst(&mut cluster, 1_000, 10);
        cluster.run(60 * SECOND + wait);
        cluster.join(3, 2);
        cluster.run(SECOND);
        cluster.join(2, 0);
        cluster.run(limits::EVENTS_KEPT_FOR + 120 * SECOND);
        assert!(handled(&cluster, 3) == all(489..=1_000));
        assert_eq!(reports(&cluster, 3), []);
    }
}

#[test]
fn old_events_expire_only_after_the_other_side_has_been_fetched() {
    let mut cluster = settled(3);
    cluster.cut(&[0, 1], &[2]);
    (0..50).for_each(|_| _ = cluster.command(2, send_event("old", b"")));
    cluster.run(limits::EVENTS_KEPT_FOR + 60 * SECOND);
    burst(&mut cluster, 600, 10);
    cluster.run(20 * SECOND);
    cluster.heal();
    cluster.run(60 * SECOND);
    assert_eq!(handled(&cluster, 2).len(), 650);
}

#[test]
fn a_single_event_that_never_arrives_is_reported_once() {
    let mut cluster = settled(2);
    cluster.drop_connections_to([0, 1]);
    burst(&mut cluster, 1, 2_000);
    burst(&mut cluster, 10, 10);
    cluster.run(limits::EVENTS_KEPT_FOR + 10 * SECOND);
    assert_eq!(reports(&cluster, 1), [(1, 1, 1)]);
    burst(&mut cluster, 600, 10);
    cluster.run(2 * limits::EVENTS_KEPT_FOR);
    assert_eq!(reports(&cluster, 1), [(1, 1, 1)]);
}

#[test]
fn a_lamport_time_that_nobody_has_used_is_no_loss() {
    // HashiCorp's agent skips a time when two clients send at once.
    let mut cluster = settled(2);
    for number in 0..2 {
        cluster.inject(
            number,
            &packet(&[event(1, "a"), event(1, "b"), event(3, "c")]),
        );
    }
    cluster.run(SECOND);
    burst(&mut cluster, 600, 10);
    cluster.run(limits::EVENTS_KEPT_FOR + 60 * SECOND);
    assert_eq!([0, 1].map(|number| reports(&cluster, number)), [[], []]);
}

#[test]
fn a_snapshot_without_an_event_clock_expects_no_past_events() {
    let with_snapshot = |config: &mut Config| {
        config.serf.snapshot = Some(SnapshotConfig {
            rejoin_after_leave: false,
        });
    };
    let saved = Saved {
        snapshot: Some(b"alive: n1 10.0.0.1:7946\nevent-clock: 0\n"[..].into()),
        ..Saved::default()
    };
    let mut single = SingleNode::saved(with_snapshot, saved);
    let mut state = history::state(600, &[1, 0]);
    state.serf.events.drain(..88);
    single.is_told(1, state);
    for _ in 0..limits::EVENTS_KEPT_FOR.as_secs() + 60 {
        single.live(SECOND, |_| true);
    }
    assert_eq!(history::handled(&mut single).len(), 512);
    let troubles = single.node.troubles();
    assert!(troubles.iter().all(|it| it.cause != Cause::EventsMissed));
}

#[test]
fn a_stream_that_moves_to_another_port_is_not_held() {
    let mut single = SingleNode::with_peers(1, |_| ());
    for ltime in 1..=200 {
        // The sender uses its gossip socket, and then one spare socket after another.
        let port = [7946, 40_000, 40_001][ltime as usize / 80];
        let (from, bytes) = (
            SocketAddr::new(addr(1).ip(), port),
            packet(&[event(ltime, "e")]),
        );
        single.give(Stimulus::Datagram {
            from,
            bytes: &bytes,
        });
        assert_eq!(history::handled(&mut single), [ltime]);
        single.live(40 * MILLISECOND, |_| true);
    }
}
