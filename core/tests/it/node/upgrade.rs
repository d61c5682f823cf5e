//! Checkpoints that another release restores. `dev/testing/releases/` has those of real releases.

use villein_core::error::RestoreError;
use villein_core::internal::node::CHECKPOINT_VERSION;

use crate::*;

/// Restores a node as a release with other internal fields would.
pub(crate) fn upgraded(node: &Node) -> Node {
    let mut bytes = node.checkpoint();
    bytes[0] = u8::try_from(CHECKPOINT_VERSION + 1).expect("the version has one byte");
    Node::restore(&bytes, &[9; 32]).expect("a checkpoint")
}

#[test]
fn upgraded_nodes_stay_members_without_any_event() {
    let mut cluster = Cluster::joined(4, |config| config.keys.push(key(&[7; 16])));
    cluster.command(1, send_event("deploy", b"v1"));
    cluster.run(5 * SECOND);
    cluster.observed.events.clear();
    for number in 0..4 {
        cluster.nodes[number] = Some(upgraded(cluster.node(number)));
        cluster.run(40 * SECOND);
    }
    assert_eq!(cluster.observed.events, []);
    cluster.crash(3);
    cluster.run(30 * SECOND);
    cluster.assert_status(0..3, 3, Some(Status::Failed));
}

#[test]
fn seen_events_and_queries_are_not_delivered_again() {
    let mut single = SingleNode::with_peers(1, |_| ());
    let seen = [event(3, "deploy"), query_message(query(5, 77, "load"))];
    single.hear(1, &seen);
    let mut single = SingleNode::running(upgraded(&single.node), single.now);
    single.hear(1, &seen);
    assert_eq!(single.events(), [""; 0]);
    single.hear(1, &[event(2, "missed")]);
    assert_eq!(single.events().len(), 1);
}

#[test]
fn events_in_a_coalescing_window_are_delivered() {
    let mut before = SingleNode::new(|config| config.serf.coalesce = Some(Coalesce::AGENT));
    before.hear(1, &[Message::Alive(alive(1, 1))]);
    before.command(Command::UserEvent {
        name: b"deploy"[..].into(),
        payload: [].into(),
        coalesce: true,
    });
    let mut after = SingleNode::running(upgraded(&before.node), before.now);
    before.live(2 * SECOND, |_| true);
    after.live(2 * SECOND, |_| true);
    let events = after.events();
    assert_eq!((events.len(), &events), (2, &before.events()));
}

#[test]
fn a_running_leave_is_announced() {
    let mut cluster = Cluster::joined(3, |_| ());
    cluster.command(2, Command::Leave);
    cluster.nodes[2] = Some(upgraded(cluster.node(2)));
    cluster.run(5 * SECOND);
    cluster.assert_status(0..3, 2, Some(Status::Left));
    cluster.command(2, Command::Rejoin);
    cluster.run(5 * SECOND);
    assert!(cluster.all_see_all());
}

#[test]
fn the_snapshot_is_rewritten_with_members_and_clocks() {
    let mut single = SingleNode::with_peers(1, |config| {
        config.serf.snapshot = Some(SnapshotConfig {
            rejoin_after_leave: false,
        });
    });
    single.hear(1, &[event(7, "deploy")]);
    let mut single = SingleNode::running(upgraded(&single.node), single.now);
    single.give(Stimulus::Tick);
    let [(_, Persist::Snapshot { lines, replace })] = &single.persists()[..] else {
        panic!("one record is written");
    };
    let text = String::from_utf8_lossy(lines);
    assert!(*replace && text.contains("alive: n1 "), "{text}");
    assert!(text.contains("event-clock: 7\n"), "{text}");
}

#[test]
fn checkpoints_of_early_builds_are_refused() {
    let restored = Node::restore(&[18, 1, 2], &[0; 32]);
    assert_eq!(restored.err(), Some(RestoreError::Version(18)));
}
