//! Events and queries in bursts and streams: backpressure, order, and the end of a sender.

use super::{history, retries};
use crate::*;

/// Returns the Lamport times of the user events that a member has handled, in that order.
pub(super) fn handled(cluster: &Cluster, number: usize) -> Vec<u64> {
    let ltime = |text: &&str| text.strip_prefix("user ")?.split(' ').next()?.parse().ok();
    cluster.events(number).iter().filter_map(ltime).collect()
}

fn count_replies(cluster: &Cluster, wanted: &Reply) -> usize {
    cluster
        .observed
        .replies
        .iter()
        .filter(|it| it.reply == *wanted)
        .count()
}

pub(super) fn burst(cluster: &mut Cluster, count: usize, bytes: usize) {
    for _ in 0..count {
        cluster.command(0, send_event("tick", &vec![b'x'; bytes]));
    }
}

pub(super) fn settled(size: usize) -> Cluster {
    let mut cluster = Cluster::joined(size, |config| config.serf.user_event_bytes = 9_216);
    cluster.run(10 * SECOND);
    cluster
}

#[test]
fn a_burst_waits_for_its_replies_and_arrives_whole() {
    for (count, bytes) in [(3_000, 20), (1_000, 400), (600, 4_000)] {
        let mut cluster = settled(4);
        burst(&mut cluster, count, bytes);
        assert!(count_replies(&cluster, &Reply::EventSent) < count);
        cluster.run(2 * SECOND);
        assert_eq!(count_replies(&cluster, &Reply::EventSent), count);
        for number in 0..4 {
            let wanted = Vec::from_iter(1..=count as u64);
            assert_eq!(handled(&cluster, number), wanted, "{bytes} bytes");
        }
        // A burst does not switch direct sending off.
        cluster.command(0, send_event("next", b""));
        cluster.run(5 * MILLISECOND);
        assert_eq!(cluster.count_events(&format!("user {} next", count + 1)), 4);
    }
}

#[test]
fn a_program_that_never_waits_gets_errors() {
    for (bytes, most) in [(0, limits::EVENT_COMMANDS_MAX), (4_092, 1_024)] {
        let mut single = SingleNode::new(|config| config.serf.user_event_bytes = 9_216);
        single.meet(1);
        // The first step of the direct queue takes some of them.
        let total = most + 5_000;
        for _ in 0..total {
            single.command(send_event("tick", &vec![b'x'; bytes]));
        }
        assert_eq!(single.drops("user events that wait to be sent"), 1);
        let replies = single.replies();
        assert_eq!(replies.last(), Some(&Reply::Failed(CommandError::Busy)));
        assert_eq!(total - replies.len(), most);
    }
}

#[test]
fn a_stop_sends_the_accepted_events() {
    let mut cluster = settled(10);
    burst(&mut cluster, 1_000, 100);
    cluster.command(0, Command::Stop);
    let accepted = count_replies(&cluster, &Reply::EventSent);
    cluster.crash(0);
    cluster.run(20 * MILLISECOND);
    assert!(accepted > limits::DIRECT_EVENTS_MAX);
    assert!((1..10).all(|number| handled(&cluster, number).len() == accepted));
}

#[test]
fn a_leave_ends_when_the_accepted_events_are_sent() {
    let mut cluster = settled(2);
    cluster.drop_connections_to([0, 1]);
    burst(&mut cluster, 100, 4_000);
    cluster.command(0, Command::Leave);
    cluster.run(8 * SECOND);
    assert_eq!(count_replies(&cluster, &Reply::Left), 0);
    burst(&mut cluster, limits::EVENTS_DURING_LEAVE_MAX, 10);
    let late = cluster.command(0, send_event("late", b""));
    let refused = Reply::Failed(CommandError::LeaveInProgress);
    assert_eq!(cluster.observed.last_replies[&(0, late)], refused);
    cluster.restore_connections();
    cluster.run(5 * SECOND);
    assert_eq!(count_replies(&cluster, &Reply::Left), 1);
    assert_eq!(
        handled(&cluster, 1).len(),
        100 + limits::EVENTS_DURING_LEAVE_MAX
    );
}

#[test]
fn a_leave_does_not_wait_for_ever() {
    let mut cluster = settled(2);
    cluster.drop_connections_to([0, 1]);
    burst(&mut cluster, 100, 4_000);
    cluster.command(0, Command::Leave);
    cluster.run(40 * SECOND);
    assert_eq!(count_replies(&cluster, &Reply::Left), 1);
}

#[test]
fn a_query_does_not_wait_behind_events() {
    let mut cluster = settled(10);
    burst(&mut cluster, 2_000, 400);
    cluster.command(0, ask(question("load")));
    cluster.run(MILLISECOND);
    assert_eq!(cluster.count_events("query"), 10);
    assert!(handled(&cluster, 1).len() < 100);
}

#[test]
fn a_coalesced_event_is_never_handled_after_a_newer_one() {
    let deploy = |ltime| {
        Message::Serf(SerfMessage::Event(UserEvent {
            ltime: LamportTime(ltime),
            name: b"deploy"[..].into(),
            payload: [].into(),
            coalesce: true,
        }))
    };
    let start = || SingleNode::with_peers(1, |config| config.serf.coalesce = Some(Coalesce::AGENT));
    // The newer one comes with a push/pull, which has no coalesce flag.
    let mut single = start();
    single.hear(1, &[deploy(1)]);
    single.is_told(1, history::state(2, &[1, 0]));
    let skipped = Log::Coalesced("deploy".into(), LamportTime(1));
    single.live(4 * SECOND, |_| true);
    assert_eq!(history::handled(&mut single), [1, 2]);
    // The older one comes after the window has closed.
    let mut single = start();
    single.hear(1, &[deploy(2)]);
    single.live(4 * SECOND, |_| true);
    single.hear(1, &[deploy(1)]);
    assert!(single.has_logged(&skipped));
    single.live(4 * SECOND, |_| true);
    assert_eq!(history::handled(&mut single), [2]);
}

#[test]
fn answered_queries_make_room_for_open_ones() {
    let mut cluster = settled(2);
    let ask_n1 = |cluster: &mut Cluster| {
        let question = Question {
            timeout: Some(600 * SECOND),
            filters: [Filter::Nodes([name(1)].into())].into(),
            ..question("load")
        };
        cluster.command(0, ask(question));
        cluster.run(MILLISECOND);
    };
    let rounds = limits::QUERIES_OPEN_MAX / 2 + 10;
    for _ in 0..rounds {
        ask_n1(&mut cluster);
        ask_n1(&mut cluster);
        retries::respond(&mut cluster, b"1");
    }
    assert_eq!(count_replies(&cluster, &Reply::Responded), 2 * rounds);
}

#[test]
fn polls_for_slow_handlers_use_no_budget() {
    let mut cluster = settled(2);
    for _ in 0..200 {
        cluster.command(0, ask(question("load")));
    }
    cluster.run(3 * SECOND);
    let is_drop = |it: &&LogRecord| matches!(it.log, Log::Dropped(..));
    assert_eq!(cluster.observed.logs.iter().find(is_drop), None);
}

/// Sends more events than members remember, as fast as they are accepted. Returns the time that takes.
fn flood(cluster: &mut Cluster) -> Duration {
    let began = cluster.now;
    for part in 1..=6 {
        burst(cluster, 1_000, 1_000);
        while count_replies(cluster, &Reply::EventSent) < part * 1_000 {
            cluster.run(10 * MILLISECOND);
        }
    }
    cluster.now.since(began)
}

#[test]
fn a_sender_waits_while_the_network_drops_its_events() {
    let mut cluster = settled(3);
    // Only probes and other small datagrams pass.
    cluster.drop_datagrams_above(500);
    flood(&mut cluster);
    cluster.run(10 * SECOND);
    assert_eq!([1, 2].map(|it| handled(&cluster, it).len()), [6_000; 2]);
}

#[test]
fn a_sender_does_not_wait_for_one_member() {
    let mut cluster = settled(3);
    cluster.cut(&[0, 1], &[2]);
    assert!(flood(&mut cluster) < SECOND);
}

#[test]
fn a_sender_gives_up_on_members_that_cannot_fetch() {
    let mut cluster = settled(2);
    cluster.drop_datagrams_above(500);
    cluster.drop_connections_to([0, 1]);
    assert!(flood(&mut cluster) < 240 * SECOND);
}

#[test]
fn gossip_does_not_overtake_a_burst_of_queries() {
    let mut cluster = settled(30);
    cluster.run(30 * SECOND);
    let unacked = || Question {
        ack: false,
        ..question("load")
    };
    (0..900).for_each(|_| _ = cluster.command(0, ask(unacked())));
    cluster.run(850 * MILLISECOND);
    assert_eq!(cluster.observed.queries.len(), 900 * 30);
}

#[test]
fn all_members_follow_the_clock_of_filtered_queries() {
    let mut cluster = settled(4);
    for _ in 0..900 {
        let filters = [Filter::Nodes([name(1)].into())].into();
        cluster.command(
            0,
            ask(Question {
                filters,
                ..question("load")
            }),
        );
    }
    cluster.run(40 * MILLISECOND);
    assert!(cluster.node(3).stats().query_time > LamportTime(750));
}

#[test]
fn a_sender_that_has_just_joined_reaches_all_members_directly() {
    let mut cluster = settled(20);
    cluster.start(0, 2);
    cluster.join(0, 1);
    cluster.run(10 * MILLISECOND);
    for _ in 0..10 {
        burst(&mut cluster, 100, 100);
        cluster.run(20 * MILLISECOND);
    }
    cluster.run(200 * MILLISECOND);
    assert!((1..20).all(|number| handled(&cluster, number).len() == 1_000));
}

/// Returns the log records about user events that may be lost.
fn losses(cluster: &Cluster) -> Vec<&LogRecord> {
    let is_loss = |it: &&LogRecord| {
        matches!(
            it.log,
            Log::Unconfirmed
                | Log::TooOld(..)
                | Log::Missed(_)
                | Log::Discarded(_)
                | Log::InDoubt(..)
                | Log::Coalesced(..)
        )
    };
    cluster.observed.logs.iter().filter(is_loss).collect()
}

#[test]
fn a_leave_waits_until_members_have_fetched_what_the_network_dropped() {
    let mut cluster = settled(3);
    cluster.drop_datagrams_above(500);
    cluster.drop_connections_to([0]);
    burst(&mut cluster, 100, 1_000);
    cluster.command(0, Command::Leave);
    cluster.run(8 * SECOND);
    assert_eq!(count_replies(&cluster, &Reply::Left), 0);
    cluster.restore_connections();
    cluster.run(6 * SECOND);
    assert_eq!(count_replies(&cluster, &Reply::Left), 1);
    assert_eq!([1, 2].map(|it| handled(&cluster, it).len()), [100; 2]);
    assert_eq!(losses(&cluster), [] as [&LogRecord; 0]);
}

#[test]
fn a_leave_warns_if_no_member_confirms_the_last_events() {
    for outage in [0, 3, 30] {
        let mut cluster = settled(2);
        cluster.cut(&[0], &[1]);
        cluster.run(outage * SECOND);
        burst(&mut cluster, 1, 10);
        cluster.command(0, Command::Leave);
        cluster.run(8 * SECOND);
        assert_eq!(count_replies(&cluster, &Reply::Left), 1);
        let log = Log::Unconfirmed;
        assert_eq!(losses(&cluster), [&LogRecord { node: 0, log }], "{outage}");
    }
}

#[test]
fn events_of_another_sender_do_not_confirm_ours() {
    let mut cluster = settled(2);
    cluster.drop_datagrams_above(500);
    cluster.drop_connections_to([0, 1]);
    burst(&mut cluster, 1, 1_000);
    cluster.command(1, send_event("same-time", b""));
    cluster.command(0, Command::Leave);
    cluster.run(5 * SECOND);
    cluster.restore_connections();
    cluster.run(5 * SECOND);
    assert_eq!(handled(&cluster, 1), [1, 1]);
}

#[test]
fn a_leave_does_not_wait_for_one_member_without_tcp() {
    let mut cluster = settled(3);
    cluster.drop_connections_to([2]);
    burst(&mut cluster, 20, 4_000);
    cluster.command(0, Command::Leave);
    cluster.run(3 * SECOND);
    assert_eq!(count_replies(&cluster, &Reply::Left), 1);
}

#[test]
fn a_sender_warns_if_other_events_displace_its_unconfirmed_ones() {
    let mut cluster = settled(2);
    cluster.drop_datagrams_above(500);
    cluster.drop_connections_to([0, 1]);
    burst(&mut cluster, 1_000, 1_000);
    cluster.run(SECOND);
    let warns = |cluster: &Cluster| {
        let mut lines = cluster.observed.logs.iter();
        lines.any(|it| it.log.to_string().contains("unconfirmed user events"))
    };
    assert!(!warns(&cluster));
    for ltime in 1..4_000 {
        cluster.inject(0, &packet(&[event(ltime, &"x".repeat(1_000))]));
    }
    assert!(warns(&cluster));
}
