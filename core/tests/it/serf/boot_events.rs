//! User events that are sent while their node starts.

use crate::*;

/// Returns a node that has just been asked to send an event.
fn booted(targets: &[&str]) -> SingleNode {
    let mut single = SingleNode::unstarted(|config| {
        if !targets.is_empty() {
            config.serf.retry_join = retry_join(targets, 30 * SECOND, 0);
        }
    });
    single.command(send_event("booted", b""));
    single
        .out
        .retain(|it| !matches!(it, Output::Reply { reply, .. } if **reply == Reply::EventHeld));
    single
}

/// Sends some events from node 0. Returns the cluster's clock after one further event.
fn advance_clock(cluster: &mut Cluster) -> LamportTime {
    for _ in 0..3 {
        cluster.command(0, send_event("deploy", b""));
    }
    cluster.run(5 * SECOND);
    LamportTime(cluster.node(0).event_time().0 + 1)
}

#[test]
fn an_event_gets_its_time_after_the_join() {
    let mut cluster = Cluster::joined(2, |_| ());
    let expected = advance_clock(&mut cluster);
    cluster.add(0);
    cluster.command(2, send_event("booted", b""));
    cluster.run(100 * MILLISECOND);
    assert_eq!(cluster.node(0).event_time(), expected);
}

#[test]
fn an_event_waits_beyond_a_join_with_another_new_node() {
    let mut cluster = Cluster::joined(2, |_| ());
    let expected = advance_clock(&mut cluster);
    cluster.nodes.extend([None, None]);
    cluster.start(2, 1);
    cluster.start(3, 1);
    cluster.join(3, 2);
    cluster.command(3, send_event("booted", b""));
    cluster.join(3, 0);
    cluster.run(SECOND);
    assert_eq!(cluster.node(0).event_time(), expected);
}

#[test]
fn an_event_waits_a_second_for_the_members_of_the_snapshot() {
    let mut cluster = Cluster::new(3, with_snapshot);
    for number in 0..3 {
        cluster.snapshots.insert(name(number), Vec::new());
        cluster.start(number, 2);
    }
    cluster.join_all(1..3, 0);
    cluster.run(5 * SECOND);
    (0..3).for_each(|number| cluster.crash(number));
    cluster.start(0, 2);
    cluster.start(1, 2);
    cluster.command(1, send_event("booted", b""));
    cluster.run(900 * MILLISECOND);
    assert_eq!(cluster.status(1, 0), Some(Status::Alive));
    let before = cluster.node(0).event_time();
    cluster.run(SECOND);
    assert_eq!(cluster.node(0).event_time().0, before.0 + 1);
}

/// Returns a new cluster in which node 2 has met node 0, and holds an event.
fn joined_beside_a_dead_target() -> Cluster {
    let mut cluster = Cluster::new(2, |_| ());
    cluster.cut(&[2], &[1]);
    cluster.add(0);
    cluster.join(2, 1);
    cluster.command(2, send_event("booted", b""));
    cluster.run(100 * MILLISECOND);
    assert_eq!(cluster.node(0).event_time(), LamportTime(1));
    cluster
}

#[test]
fn a_dead_join_target_holds_an_event_for_only_a_second() {
    let mut cluster = joined_beside_a_dead_target();
    cluster.run(SECOND);
    assert_eq!(cluster.node(0).event_time(), LamportTime(2));
}

#[test]
fn a_hurried_leave_sends_a_waiting_event_to_the_members_met_so_far() {
    let mut cluster = joined_beside_a_dead_target();
    cluster.command(2, Command::Leave);
    cluster.report(2, Report::Hurry);
    cluster.run(100 * MILLISECOND);
    assert_eq!(cluster.node(0).event_time(), LamportTime(2));
}

#[test]
fn an_event_waits_for_five_seconds_even_after_a_failed_attempt() {
    let mut single = booted(&["seeds.example"]);
    single.wait(SECOND);
    assert_eq!(single.resolve(Err("no such host")).len(), 1);
    single.wait(3_999 * MILLISECOND);
    assert_eq!(single.replies(), []);
    single.wait(MILLISECOND);
    assert_eq!(single.replies(), [Reply::EventSent]);
    single.command(send_event("later", b""));
    assert_eq!(single.replies(), [Reply::EventSent]);
}

#[test]
fn an_event_does_not_wait_without_a_target() {
    assert_eq!(booted(&[]).replies(), [Reply::EventSent]);
}

#[test]
fn a_leave_or_a_stop_waits_for_the_join_until_it_is_hurried() {
    for command in [Command::Leave, Command::Stop] {
        let mut single = booted(&["seeds.example"]);
        single.command(command);
        single.wait(SECOND);
        assert_eq!(single.replies(), []);
        single.report(Report::Hurry);
        assert_eq!(single.replies().first(), Some(&Reply::EventSent));
        assert!(single.has_logged(&Log::EndsBeforeJoin(1)));
    }
}

#[test]
fn a_leave_or_a_stop_delivers_a_held_event_after_the_join() {
    for (command, wanted) in [
        (Command::Leave, Reply::Left),
        (Command::Stop, Reply::Stopping),
    ] {
        let mut cluster = Cluster::joined(2, |_| ());
        cluster.add(0);
        cluster.command(2, send_event("done", b""));
        let id = cluster.command(2, command);
        assert_eq!(cluster.observed.last_replies.get(&(2, id)), None);
        cluster.run(10 * SECOND);
        assert_eq!(cluster.observed.last_replies[&(2, id)], wanted);
        assert_eq!(cluster.count_events("user 1 done"), 3);
        assert!(!cluster.observed.has_log(2, &Log::EndsBeforeJoin(1)));
    }
}

#[test]
fn an_end_before_the_join_warns_once_at_any_age() {
    for age in [0, 4, 7, 3_600] {
        for commands in [&[Command::Stop][..], &[Command::Leave, Command::Stop]] {
            let mut single = SingleNode::unstarted(|config| {
                config.serf.retry_join = retry_join(&["10.9.9.9"], 30 * SECOND, 0);
            });
            single.wait(age * SECOND);
            single.command(send_event("alarm", b""));
            for command in commands {
                single.command(command.clone());
                single.wait(10 * SECOND);
            }
            let mut logs = single.logs();
            logs.retain(|it| matches!(it, Log::EndsBeforeJoin(_)));
            assert_eq!(logs, [Log::EndsBeforeJoin(1)], "{age} s");
            assert_eq!(single.replies().last(), Some(&Reply::Stopping));
        }
    }
}

#[test]
fn the_first_waiting_events_are_promised_and_sent_at_a_stop_whatever_their_size() {
    let mut single = SingleNode::unstarted(|config| {
        config.serf.retry_join = retry_join(&["seeds.example"], 30 * SECOND, 0);
        config.serf.user_event_bytes = 9_216;
    });
    for number in 0..limits::EVENTS_PROMISED_MAX + 2 {
        single.command(send_event("booted", &[7; 9_000]));
        let is_promised = single.replies() == [Reply::EventHeld];
        assert_eq!(is_promised, number < limits::EVENTS_PROMISED_MAX);
    }
    assert_eq!(single.replies(), []);
    assert_eq!(single.node.stats().own_events, OwnEvents::Held);
    single.command(Command::Stop);
    single.report(Report::Hurry);
    let mut expected = vec![Reply::EventSent; limits::EVENTS_PROMISED_MAX];
    expected.extend(vec![Reply::Failed(CommandError::LeaveInProgress); 2]);
    expected.push(Reply::Stopping);
    assert_eq!(single.replies(), expected);
}
