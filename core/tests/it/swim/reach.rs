//! The knowledge of a node about its connections to live members, and two members with one address.

use villein_core::diagnosis::Reach;

use crate::*;

/// Runs the cluster and checks every second that no running node sees a sign of a bad network.
#[track_caller]
fn assert_healthy(cluster: &mut Cluster, seconds: u32) {
    for second in 0..seconds {
        cluster.run(SECOND);
        for node in cluster.nodes.iter().flatten() {
            assert_eq!(
                node.reach(),
                Reach::default(),
                "{} after {second} s",
                node.config().name
            );
        }
    }
}

#[test]
fn members_that_answer_each_other_only_through_helpers_are_named_at_both_ends() {
    let mut cluster = Cluster::joined(7, |_| ());
    cluster.cut(&[1], &[2]);
    cluster.run(90 * SECOND);
    assert!(cluster.all_see_all(), "helpers keep them alive");
    let silent = |number| cluster.node(number).reach().silent;
    assert_eq!(
        [silent(1), silent(2), silent(3)],
        [vec![name(2)], vec![name(1)], vec![]]
    );
    cluster.heal();
    cluster.run(15 * SECOND);
    assert_healthy(&mut cluster, 1);
}

#[test]
fn a_silent_member_of_sixteen_is_named_within_a_minute() {
    let mut cluster = Cluster::joined(16, |_| ());
    cluster.cut(&[1], &[2]);
    cluster.run(60 * SECOND);
    assert_eq!(cluster.node(1).reach().silent, [name(2)]);
}

#[test]
fn a_node_that_receives_no_datagrams_knows_that_nobody_answers_or_pings_it() {
    let mut cluster = Cluster::joined(7, |_| ());
    cluster.drop_datagrams_to([4]);
    cluster.run(90 * SECOND);
    let reach = cluster.node(4).reach();
    assert!(reach.is_unanswered && reach.is_unpinged, "{reach:?}");
    assert_eq!(cluster.node(1).reach().silent, [name(4)]);
}

#[test]
fn a_cluster_whose_members_restart_crash_and_leave_shows_no_sign_of_a_bad_network() {
    let mut cluster = Cluster::joined(5, |_| ());
    assert_healthy(&mut cluster, 70);
    cluster.start(3, 2);
    cluster.join(3, 0);
    assert_healthy(&mut cluster, 40);
    cluster.crash(2);
    assert_healthy(&mut cluster, 70);
    for number in [1, 3, 4] {
        cluster.command(number, Command::Leave);
        assert_healthy(&mut cluster, 10);
        cluster.crash(number);
    }
    assert_healthy(&mut cluster, 70);
}

#[test]
fn two_members_with_one_address_are_logged_once_by_each() {
    let mut cluster = Cluster::joined(3, |_| ());
    cluster.nodes.push(None);
    let wrong = |config: &mut Config| {
        if config.name == name(3) {
            config.advertise = GossipAddr::from(addr(1));
            config.sends_from_advertise = false;
        }
    };
    cluster.set_change(wrong);
    cluster.start(3, 1);
    cluster.join(3, 0);
    cluster.run(90 * SECOND);
    let lines = |at: usize, is_meant: fn(&Log) -> bool| {
        cluster
            .observed
            .logs
            .iter()
            .filter(move |it| it.node == at && is_meant(&it.log))
            .map(|it| it.log.to_string())
    };
    let strays: Vec<String> = lines(1, |log| matches!(log, Log::StrayPing(..))).collect();
    let same: Vec<String> = lines(3, |log| matches!(log, Log::SameAddress(..))).collect();
    assert_eq!((strays.len(), same.len()), (1, 1), "{strays:?} {same:?}");
    assert!(
        strays[0].starts_with("memberlist: Got ping for unexpected node 'n3' from=10.0.0."),
        "{strays:?}"
    );
    assert!(
        strays[0].contains("'n3' has this agent's address 10.0.0.1:7946"),
        "{strays:?}"
    );
    assert!(
        same[0].contains("'n1' has this agent's address 10.0.0.1:7946"),
        "{same:?}"
    );
    assert_eq!(cluster.node(3).reach().same_address, Some(name(1)));
}

#[test]
fn a_node_that_is_alone_names_its_join_targets_unless_the_others_have_left() {
    let alone = |targets: &[&str]| {
        let mut single =
            SingleNode::new(|config| config.serf.retry_join = retry_join(targets, 10 * SECOND, 0));
        for _ in 0..4 {
            single.wait(9 * SECOND);
            single
                .dials()
                .into_iter()
                .for_each(|it| single.refuse(it.id));
        }
        single
    };
    let mut single = alone(&["10.0.0.1", "10.0.0.0"]);
    assert_eq!(
        single.node.reach().missed,
        ["10.0.0.1:7946"],
        "its own address is none"
    );
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    assert_eq!(single.node.reach(), Reach::default());
    single.hear(1, &[leave(1, 9), Message::Dead(accused(1, 1, 1))]);
    assert_eq!(
        (single.status(1), single.node.reach()),
        (Some(Status::Left), Reach::default())
    );
    single.wait(3 * 24 * 3_600 * SECOND);
    assert_eq!(
        (single.status(1), single.node.reach()),
        (None, Reach::default()),
        "it is forgotten, and still gone on purpose"
    );
    assert_eq!(
        alone(&["10.0.0.0"]).node.reach(),
        Reach::default(),
        "a cluster of one"
    );
    let mut young = SingleNode::new(|config| {
        config.serf.retry_join = retry_join(&["10.0.0.1"], 10 * SECOND, 0)
    });
    young.wait(SECOND);
    assert_eq!(young.node.reach().missed, ["10.0.0.1:7946"]);
}

#[test]
fn a_node_knows_when_no_join_target_is_live() {
    let retries: fn(&mut Config) =
        |it| it.serf.retry_join = retry_join(&[&addr(0).to_string()], SECOND, 0);
    for change in [retries, |_| ()] {
        let mut cluster = Cluster::joined(3, change);
        let has_none = |it: &Cluster| [0, 1].map(|node| it.node(node).has_no_live_target());
        assert_eq!(has_none(&cluster), [false, false]);
        cluster.cut(&[0], &[1, 2]);
        cluster.run(60 * SECOND);
        assert_eq!(has_none(&cluster), [false, true]);
    }
}
