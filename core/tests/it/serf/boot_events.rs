//! User events that are sent while their node starts.

use crate::*;

/// Returns a node that has just been asked to send an event.
fn booted(targets: &[&str], awaits_join: bool) -> SingleNode {
    let mut options = Options::default();
    options.events_await_join = awaits_join;
    let mut config = config(0, Profile::Lan);
    if !targets.is_empty() {
        config.serf.retry_join = retry_join(targets, 30 * SECOND, 0);
    }
    let node = Node::with_options(
        config,
        &options,
        Seed::simulated(1),
        Time::ZERO,
        Saved::default(),
    );
    let mut single = SingleNode::running(node.expect("a valid configuration"), Time::ZERO);
    single.command(send_event("booted", b""));
    single
}

#[test]
fn an_event_gets_its_time_after_the_join() {
    let mut cluster = Cluster::joined(2, |_| ());
    for _ in 0..3 {
        cluster.command(0, send_event("deploy", b""));
    }
    cluster.run(5 * SECOND);
    let before = cluster.node(0).event_time();
    cluster.options.events_await_join = true;
    cluster.add(0);
    cluster.command(2, send_event("booted", b""));
    cluster.run(100 * MILLISECOND);
    assert_eq!(cluster.node(0).event_time().0, before.0 + 1);
}

#[test]
fn an_event_waits_for_five_seconds_even_after_a_failed_attempt() {
    let mut single = booted(&["seeds.example"], true);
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
fn an_event_does_not_wait_without_a_target_or_without_the_option() {
    assert_eq!(booted(&[], true).replies(), [Reply::EventSent]);
    assert_eq!(
        booted(&["seeds.example"], false).replies(),
        [Reply::EventSent]
    );
}

#[test]
fn a_leave_or_a_stop_sends_a_waiting_event_first() {
    for command in [Command::Leave, Command::Stop] {
        let mut single = booted(&["seeds.example"], true);
        single.command(command);
        assert_eq!(single.replies().first(), Some(&Reply::EventSent));
    }
    let mut single = booted(&["seeds.example"], true);
    single.out = single
        .node
        .request(single.now, RequestId(9), Request::DrainEvents);
    assert_eq!(single.replies(), [Reply::EventSent]);
}
