//! The failed members that a starting node learns from its peers. The cases with snapshots are in
//! `sim/tests/it/contact.rs`.

use crate::node::upgrade;
use crate::*;

/// The member that fails.
const DOWN: usize = 4;
const LIVE: std::ops::Range<usize> = 0..DOWN;

/// Returns a cluster in which [`DOWN`] has just been reported as failed everywhere.
fn with_failure(change: fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::joined(DOWN + 1, change);
    cluster.command(DOWN, Command::ReplaceTags(tags(&[("role", "db")])));
    cluster.run(2 * SECOND);
    cluster.crash(DOWN);
    let is_reported = |cluster: &Cluster| cluster.count_events("member-failed") == LIVE.len();
    cluster.seconds_until(30, is_reported).expect("it fails");
    cluster.observed.events.clear();
    cluster
}

fn restart(cluster: &mut Cluster, number: usize, through: usize) {
    cluster.start(number, cluster.now.since(Time::ZERO).as_secs());
    cluster.join(number, through);
    cluster.run(SECOND);
}

fn events_about_down(cluster: &Cluster, at: usize) -> Vec<&str> {
    let events = cluster.events(at).into_iter();
    events.filter(|text| text.contains("n4")).collect()
}

fn force_leave(cluster: &mut Cluster, at: usize, prune: bool) {
    let node = name(DOWN);
    cluster.command(at, Command::ForceLeave { node, prune });
}

fn lists_as_failed(cluster: &Cluster, at: usize) -> bool {
    cluster.status(at, DOWN) == Some(Status::Failed)
}

#[test]
fn a_rolling_restart_keeps_a_failed_member_until_the_original_time() {
    let mut cluster = with_failure(|config| config.serf.reconnect_timeout = 300 * SECOND);
    let expiry = cluster.now + 300 * SECOND;
    for number in LIVE.chain(LIVE) {
        cluster.run(20 * SECOND);
        restart(&mut cluster, number, (number + DOWN - 1) % DOWN);
        let member = cluster.node(number).member(&name(DOWN));
        let info = member.expect("it is listed").info;
        assert_eq!(
            (info.status, info.tags()),
            (Status::Failed, tags(&[("role", "db")]))
        );
    }
    cluster.run(expiry.since(cluster.now) - 3 * SECOND);
    cluster.assert_status(LIVE, DOWN, Some(Status::Failed));
    let failure = cluster.node(0).failure(&name(DOWN)).expect("a reason");
    assert!(
        failure.age.abs_diff(297 * SECOND) < 3 * SECOND,
        "{failure:?}"
    );
    cluster.run(3 * SECOND + cluster.node(0).config().serf.reap_interval);
    cluster.assert_status(LIVE, DOWN, None);
    assert_eq!(events_about_down(&cluster, 0), [""; 0]);
}

#[test]
fn the_first_event_about_an_inherited_member_is_its_return() {
    let mut cluster = with_failure(|_| ());
    LIVE.for_each(|number| restart(&mut cluster, number, (number + 1) % DOWN));
    // It has no join target, so the others have to find it.
    cluster.start(DOWN, 2);
    cluster
        .seconds_until(60, Cluster::all_see_all)
        .expect("it is found");
    cluster.crash(DOWN);
    cluster.run(30 * SECOND);
    for at in LIVE {
        let events = events_about_down(&cluster, at);
        assert_eq!(events, ["member-join n4", "member-failed n4"]);
    }
}

#[test]
fn a_new_node_can_remove_an_inherited_member() {
    for (prune, wanted) in [(false, Some(Status::Left)), (true, None)] {
        let mut cluster = with_failure(|_| ());
        restart(&mut cluster, 0, 1);
        force_leave(&mut cluster, 0, prune);
        cluster.run(10 * SECOND);
        cluster.assert_status(LIVE, DOWN, wanted);
        assert_eq!(events_about_down(&cluster, 0), [""; 0]);
    }
}

#[test]
fn a_member_that_is_a_suspect_at_the_start_is_learned_after_its_failure() {
    let mut cluster = Cluster::joined(DOWN + 1, |_| ());
    cluster.cut(&[DOWN], &Vec::from_iter(LIVE));
    let is_suspect = |cluster: &Cluster| {
        let state = |at| cluster.node(at).member(&name(DOWN))?.state;
        (1..DOWN).all(|at| state(at) == Some(SwimState::Suspect))
    };
    cluster
        .seconds_until(10, is_suspect)
        .expect("it is suspected");
    restart(&mut cluster, 0, 1);
    cluster
        .seconds_until(45, |cluster| lists_as_failed(cluster, 1))
        .expect("it fails");
    cluster.run(SECOND);
    assert!(lists_as_failed(&cluster, 0));
}

#[test]
fn agents_that_restart_together_find_the_one_that_has_kept_running() {
    let mut cluster = Cluster::joined(12, |_| ());
    cluster.crash(DOWN);
    cluster.run(90 * SECOND);
    let restarted = Vec::from_iter((0..11).filter(|&number| number != DOWN));
    for &number in &restarted {
        cluster.start(number, 2);
    }
    cluster.join_all(restarted[1..].iter().copied(), 0);
    cluster
        .seconds_until(30, Cluster::all_see_all)
        .expect("they meet");
    cluster.run(SECOND);
    cluster.assert_status(restarted, DOWN, Some(Status::Failed));
}

#[test]
fn an_answer_that_was_lost_is_asked_for_again() {
    let mut cluster = with_failure(|_| ());
    cluster.drop_connections_to(1..DOWN);
    cluster.start(0, 2);
    cluster.join(1, 0);
    cluster.run(20 * SECOND);
    assert_eq!(cluster.status(0, DOWN), None);
    cluster.restore_connections();
    let learned = cluster.seconds_until(60, |cluster| lists_as_failed(cluster, 0));
    assert!(learned.is_some());
}

#[test]
fn a_removal_is_not_undone_by_an_informant_that_has_missed_it() {
    for prune in [false, true] {
        for restarts_all in [false, true] {
            let mut cluster = with_failure(|_| ());
            cluster.cut(&[3], &[0, 1, 2]);
            force_leave(&mut cluster, 1, prune);
            cluster.run(40 * SECOND);
            if restarts_all {
                (0..3).for_each(|number| restart(&mut cluster, number, (number + 1) % 3));
            }
            // The new process of n0 reaches only the informant that has missed the removal.
            cluster.heal();
            cluster.cut(&[0, 3], &[1, 2]);
            cluster.observed.events.clear();
            restart(&mut cluster, 0, 3);
            assert!(lists_as_failed(&cluster, 0));
            cluster.heal();
            cluster.run(120 * SECOND);
            let case = format!("prune {prune}, restarts {restarts_all}");
            for at in LIVE {
                assert!(!lists_as_failed(&cluster, at), "n{at}, {case}");
            }
            assert_eq!(events_about_down(&cluster, 0), [""; 0], "{case}");
        }
    }
}

#[test]
fn a_node_that_has_removed_a_member_never_lists_it_again() {
    for prune in [false, true] {
        let mut cluster = with_failure(|config| config.serf.tombstone_timeout = 10 * SECOND);
        cluster.cut(&[3], &[0, 1, 2]);
        force_leave(&mut cluster, 1, prune);
        cluster.run(60 * SECOND);
        restart(&mut cluster, 0, 1);
        cluster.nodes[2] = Some(upgrade::upgraded(cluster.node(2)));
        cluster.heal();
        let is_back = |cluster: &Cluster| (0..3).any(|at| lists_as_failed(cluster, at));
        assert_eq!(cluster.seconds_until(120, is_back), None, "{prune}");
        assert!(!lists_as_failed(&cluster, 3), "{prune}");
    }
}

#[test]
fn a_removed_member_that_returns_and_fails_again_is_inherited() {
    for prune in [false, true] {
        let mut cluster = with_failure(|_| ());
        force_leave(&mut cluster, 1, prune);
        cluster.run(10 * SECOND);
        restart(&mut cluster, DOWN, 0);
        cluster
            .seconds_until(30, Cluster::all_see_all)
            .expect("it is back");
        cluster.crash(DOWN);
        cluster.run(30 * SECOND);
        restart(&mut cluster, 0, 1);
        cluster.assert_status(LIVE, DOWN, Some(Status::Failed));
    }
}

#[test]
fn a_checkpoint_of_another_release_keeps_the_age_and_the_silence() {
    let mut cluster = with_failure(|config| config.serf.reconnect_timeout = 100 * SECOND);
    cluster.run(60 * SECOND);
    restart(&mut cluster, 0, 1);
    cluster.nodes[0] = Some(upgrade::upgraded(cluster.node(0)));
    cluster.run(35 * SECOND);
    assert!(lists_as_failed(&cluster, 0));
    cluster.run(5 * SECOND + cluster.node(0).config().serf.reap_interval);
    assert_eq!(cluster.status(0, DOWN), None);
    assert_eq!(events_about_down(&cluster, 0), [""; 0]);
}

#[test]
fn more_failed_members_than_a_page_holds_all_arrive() {
    let mut cluster = Cluster::new(2, |config| config.swim.lifeguard.ask_first = false);
    let meta = signed(&tags(&[("long", &"x".repeat(400))]));
    let count = 2 * limits::GONE_PAGE_BYTES / 400;
    for number in 100..100 + count {
        let joined = Message::Alive(Alive {
            meta: meta.clone(),
            ..alive(number, 1)
        });
        let failed = Message::Dead(accused(number, 1, 99));
        cluster.inject(0, &packet(&[joined, failed]));
    }
    cluster.run(40 * SECOND);
    cluster.join(1, 0);
    cluster.run(SECOND);
    assert_eq!([0, 1].map(|at| cluster.node(at).stats().failed), [count; 2]);
}

#[test]
fn only_a_new_unknown_name_is_asked_about_at_once() {
    let mut single = SingleNode::new(|config| config.swim.probe_interval = 3_600 * SECOND);
    single.meet(1);
    let mut requests = |unknown: &[usize], times: usize| {
        let mut count = 0;
        for _ in 0..times {
            let mut state = view_of([1]);
            state.serf.statuses = unknown
                .iter()
                .map(|&it| (name(it), LamportTime(1)))
                .collect();
            single.now = single.now + SECOND / 10;
            single.is_told(1, state);
            for Dial { id, .. } in single.dials() {
                single.refuse(id);
                count += 1;
            }
        }
        count
    };
    assert_eq!(requests(&[7], 20), 5);
    assert_eq!(requests(&[7, 8], 1), 1);
}
