//! Whole clusters on a perfect network.

use villein_core::internal::limits::REGOSSIP_LIST_BELOW;

use crate::*;

#[test]
fn members_find_each_other_by_one_join_each() {
    let cluster = Cluster::joined(5, |_| ());
    assert!(
        cluster
            .observed
            .last_replies
            .values()
            .all(|reply| matches!(reply, Reply::Joined { contacted: 1, .. }))
    );
    for number in 0..5 {
        let joins = cluster
            .events(number)
            .iter()
            .filter(|text| text.starts_with("member-join"))
            .count();
        assert_eq!(joins, 5, "node {number}: {:?}", cluster.events(number));
    }
}

#[test]
fn a_member_that_leaves_is_left_and_never_failed() {
    let mut cluster = Cluster::joined(5, |_| ());
    let id = cluster.command(4, Command::Leave);
    cluster.run(10 * SECOND);
    assert_eq!(
        cluster.observed.last_replies.get(&(4, id)),
        Some(&Reply::Left)
    );
    cluster.assert_status(0..4, 4, Some(Status::Left));
    assert!(
        !cluster
            .observed
            .events
            .iter()
            .any(|it| it.text == "member-failed n4"),
        "{:?}",
        cluster.observed.events
    );
}

#[test]
fn a_crashed_member_that_restarts_is_taken_back() {
    let mut cluster = Cluster::joined(4, |_| ());
    cluster.crash(3);
    cluster.run(15 * SECOND);
    cluster.start(3, 2);
    cluster.join(3, 0);
    cluster.run(5 * SECOND);
    cluster.assert_status(0..4, 3, Some(Status::Alive));
    assert!((0..4).all(|at| {
        cluster
            .node(at)
            .member(&name(3))
            .is_some_and(|view| view.incarnation.0 >= 2)
    }));
    assert_eq!(
        cluster
            .events(0)
            .iter()
            .filter(|text| **text == "member-join n3")
            .count(),
        2
    );
}

#[test]
fn two_members_that_have_forgotten_each_other_find_back_in_one_exchange() {
    let mut cluster = Cluster::joined(2, |_| ());
    cluster.cut(&[0], &[1]);
    cluster.run(600 * SECOND);
    assert_eq!(
        cluster.node(0).member(&name(1)).and_then(|view| view.state),
        None,
        "forgotten"
    );
    cluster.heal();
    cluster.run(35 * SECOND);
    assert_eq!(cluster.status(0, 1), Some(Status::Alive));
    assert_eq!(cluster.status(1, 0), Some(Status::Alive));
}

#[test]
fn an_idle_cluster_sends_two_packets_per_member_and_second() {
    let mut cluster = Cluster::joined(5, |_| ());
    cluster.run(60 * SECOND);
    let before = cluster.observed.packets;
    cluster.run(100 * SECOND);
    assert_eq!(cluster.observed.packets - before, 5 * 100 * 2);
}

#[test]
fn who_knew_nobody_alive_passes_nothing_on_of_the_first_view_that_it_is_told() {
    let mut single = SingleNode::new(|_| ());
    single.is_told(1, view_of(1..=REGOSSIP_LIST_BELOW));
    assert_eq!(single.node.members().len(), 1 + REGOSSIP_LIST_BELOW);
    let said = said_of_others(&mut single);
    assert!(
        said.is_empty(),
        "they have it from where we have it: {said:?}"
    );
    let next = REGOSSIP_LIST_BELOW + 1;
    single.is_told(next, view_of(next..=next + 9));
    assert_eq!(
        said_of_others(&mut single).len(),
        10,
        "the first ones do not know the others"
    );
}

#[test]
fn who_knew_nobody_alive_passes_a_small_view_on() {
    let mut single = SingleNode::new(|_| ());
    single.is_told(1, view_of(1..REGOSSIP_LIST_BELOW));
    assert_eq!(said_of_others(&mut single).len(), REGOSSIP_LIST_BELOW - 1);
}

#[test]
fn who_is_told_a_view_while_it_joins_another_cluster_passes_it_on() {
    let mut single = SingleNode::new(|_| ());
    single.command(join_through("10.0.0.99"));
    single.is_told(1, view_of(1..=REGOSSIP_LIST_BELOW));
    assert_eq!(
        said_of_others(&mut single).len(),
        REGOSSIP_LIST_BELOW,
        "whom we join hears of them from us"
    );
}

/// Waits 10 s and returns the other members whose alive messages were gossiped.
fn said_of_others(single: &mut SingleNode) -> BTreeSet<Name> {
    single.wait(10 * SECOND);
    let alive = single
        .sent()
        .into_iter()
        .filter_map(|(_, message)| match message {
            Message::Alive(alive) if alive.node != name(0) => Some(alive.node),
            _ => None,
        });
    alive.collect()
}
