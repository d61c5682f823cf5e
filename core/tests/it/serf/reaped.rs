//! Members that were reaped, and those that left long ago, take bounded room.

use std::collections::BTreeSet;

use villein_core::internal::snapshot;

use crate::*;

const KEPT: usize = limits::FORMER_KEPT_MAX;
const MINUTE: Duration = Duration::from_mins(1);

fn reaps_soon(config: &mut Config) {
    config.serf.reconnect_timeout = 10 * SECOND;
    with_snapshot(config);
}

/// Returns two nodes, of which the first has a snapshot file.
fn pair() -> Cluster {
    let mut cluster = Cluster::new(2, reaps_soon);
    cluster.snapshots.insert(name(0), Vec::new());
    cluster.start(0, 2);
    cluster.join(1, 0);
    cluster.run(5 * SECOND);
    cluster
}

/// Tells node 0 of members that have joined with these tags and then failed, and lets it reap them.
fn replace(
    cluster: &mut Cluster,
    numbers: impl IntoIterator<Item = usize>,
    pairs: &[(&str, &str)],
) {
    for number in numbers {
        let alive = Alive {
            meta: signed(&tags(pairs)),
            ..alive(number, 1)
        };
        let messages = [Message::Alive(alive), Message::Dead(accused(number, 1, 1))];
        cluster.inject(0, &packet(&messages));
    }
    cluster.run(2 * MINUTE);
}

/// Returns the members that node 0 would look for after a restart, apart from nodes 0 and 1.
fn remembered(cluster: &Cluster) -> BTreeSet<Name> {
    let book = snapshot::parse(&cluster.snapshots[&name(0)], false).book;
    let names = book.alive().chain(book.failed()).map(|(it, _)| it.clone());
    names
        .filter(|it| ![name(0), name(1)].contains(it))
        .collect()
}

fn names(numbers: impl IntoIterator<Item = usize>) -> BTreeSet<Name> {
    numbers.into_iter().map(name).collect()
}

#[test]
fn only_the_newest_reaped_members_are_kept() {
    let mut cluster = pair();
    replace(&mut cluster, 1_000..1_000 + KEPT, &[]);
    assert_eq!(remembered(&cluster), names(1_000..1_000 + KEPT));
    replace(&mut cluster, 100..200, &[]);
    let remembered = remembered(&cluster);
    assert_eq!(remembered.len(), KEPT);
    assert!(remembered.is_superset(&names(100..200)));
}

#[test]
fn members_with_forget_after_displace_nobody() {
    let mut cluster = pair();
    replace(&mut cluster, 1_000..1_000 + KEPT, &[]);
    replace(&mut cluster, 100..300, &[("forget_after", "10s")]);
    assert_eq!(remembered(&cluster), names(1_000..1_000 + KEPT));
}

#[test]
fn a_node_that_reaches_nobody_keeps_all() {
    let mut cluster = pair();
    cluster.cut(&[0], &[1]);
    cluster.run(MINUTE);
    replace(&mut cluster, 100..300, &[]);
    assert_eq!(remembered(&cluster), names(100..300));
    cluster.heal();
    cluster.run(2 * MINUTE);
    assert_eq!(remembered(&cluster).len(), KEPT);
}

#[test]
fn the_members_of_a_snapshot_are_all_pinged_and_then_count_as_the_oldest() {
    let mut cluster = pair();
    cluster.crash(0);
    let file = cluster.snapshots.get_mut(&name(0)).expect("has a file");
    for number in 1_000..2_000 {
        file.extend(format!("alive: {} {}\n", name(number), addr(number)).bytes());
    }
    cluster.start(0, 3);
    cluster.run(MINUTE);
    let is_pinged = |number| cluster.observed.lost.contains_key(&addr(number));
    assert!((1_000..2_000).all(is_pinged));
    assert_eq!(remembered(&cluster).len(), KEPT);
    assert_eq!(
        cluster.node(0).absentees().unseen.len(),
        1_000,
        "a key rotation names all"
    );
    replace(&mut cluster, 100..100 + KEPT, &[]);
    assert_eq!(remembered(&cluster), names(100..100 + KEPT));
}

#[test]
fn a_leave_displaces_the_placeholders_of_departed_members() {
    let mut single = SingleNode::with_peers(2, |_| ());
    let departed = Vec::from_iter((10..limits::INTENTS_BUFFERED_MAX + 2_000).map(name));
    let mut state = view_of([1]);
    state.serf.statuses = Vec::from_iter(departed.iter().map(|it| (it.clone(), LamportTime(3))));
    state.serf.left = departed;
    single.is_told(1, state.clone());
    single.hear(1, &[leave(5, 2)]);
    single.is_told(2, state);
    single.hear(
        1,
        &[Message::Alive(alive(5, 1)), Message::Dead(accused(5, 1, 1))],
    );
    assert_eq!(single.status(5), Some(Status::Left));
    assert_eq!(single.node.stats().dropped, 0);
}

#[test]
fn a_mass_reap_logs_no_drop() {
    let mut single = SingleNode::new(|config| config.serf.reconnect_timeout = SECOND);
    let members = 1..limits::INTENTS_BUFFERED_MAX + 100;
    single.hear_all(members.clone().map(|it| Message::Alive(alive(it, 1))));
    single.hear_all(members.map(|it| Message::Dead(accused(it, 1, 0))));
    single.now = single.now + 20 * SECOND;
    single.give(Stimulus::Tick);
    assert_eq!(
        (single.node.stats().members, single.drops("intent buffer")),
        (1, 0)
    );
}
