//! Runs whose members leave or fall silent.

use villein_core::run::{Amount, Run, RunError, RunStatus};

use super::runs::{cluster, end, offered, ready, results, start, started};
use crate::*;

pub(super) fn one_by_one(run: &mut Run) {
    run.batch = Some(Amount::Count(1));
}

#[test]
fn a_pause_keeps_the_slot_but_not_the_result() {
    let mut cluster = cluster(3);
    start(&mut cluster, &[1, 2], |run| {
        one_by_one(run);
        run.pause = 10 * SECOND;
    });
    ready(&mut cluster);
    end(&mut cluster, 1, RunStatus::Ok, 0);
    cluster.run(9 * SECOND);
    assert_eq!((&*results(&cluster), offered(&cluster).len()), ("n1 ok", 1));
    cluster.run(SECOND);
    assert_eq!(offered(&cluster).len(), 2);
}

#[test]
fn a_result_survives_a_partition() {
    for (batch, seconds, wanted) in [
        (None, 28, "n1 ok 5; done"),
        (None, 31, "n1 unknown, contact was lost; done"),
        (Some(Amount::Count(1)), 290, "n1 ok 5; done"),
    ] {
        let mut cluster = cluster(3);
        start(&mut cluster, &[1], |run| {
            (run.batch, run.timeout) = (batch, 300 * SECOND)
        });
        ready(&mut cluster);
        cluster.cut(&[1], &[0, 2]);
        end(&mut cluster, 1, RunStatus::Ok, 5);
        cluster.run(seconds * SECOND);
        cluster.heal();
        cluster.run(2 * SECOND);
        assert_eq!(results(&cluster), wanted);
    }
}

#[test]
fn a_handler_gets_the_whole_timeout_after_a_wait() {
    let mut cluster = cluster(2);
    start(&mut cluster, &[1], |run| run.payload = [0; 2_000].into());
    cluster.run(55 * SECOND);
    ready(&mut cluster);
    assert!(started(&cluster)[0].offer.until > cluster.now + 59 * SECOND);
    cluster.run(59 * SECOND);
    end(&mut cluster, 1, RunStatus::Ok, 0);
    assert_eq!(results(&cluster), "n1 ok; done");
}

#[test]
fn a_late_member_does_not_start_after_the_error_limit() {
    let mut cluster = cluster(3);
    cluster.drop_datagrams_to([2]);
    start(&mut cluster, &[1, 2], |run| {
        run.batch = Some(Amount::Count(2))
    });
    ready(&mut cluster);
    end(&mut cluster, 1, RunStatus::Failed, 0);
    assert_eq!(
        results(&cluster),
        "n1 failed; n2 skipped, error limit exceeded; done"
    );
}

/// Returns a cluster in which n1 has finished a run on n1 to n3, and n2 has left before its turn.
fn with_absent_member() -> (Cluster, RequestId) {
    let mut cluster = cluster(4);
    let id = start(&mut cluster, &[], |run| {
        one_by_one(run);
        (run.nodes, run.exclude) = (None, vec![name(0)]);
    });
    ready(&mut cluster);
    cluster.command(2, Command::Leave);
    cluster.run(3 * SECOND);
    end(&mut cluster, 1, RunStatus::Ok, 0);
    ready(&mut cluster);
    (cluster, id)
}

#[test]
fn a_member_that_stays_away_is_unreachable_but_does_not_stop_the_run() {
    let (mut cluster, _) = with_absent_member();
    end(&mut cluster, 3, RunStatus::Ok, 0);
    cluster.run(60 * SECOND);
    assert_eq!(
        results(&cluster),
        "n1 ok; n2 deferred; n3 ok; n2 excused; n2 unreachable, it has left; done"
    );
}

/// Returns a cluster in which a run has begun 10 s after the leave of n2, and has ended on n1.
fn after_a_leave(change: fn(&mut Run)) -> Cluster {
    let mut cluster = cluster(3);
    cluster.command(2, Command::Leave);
    cluster.run(10 * SECOND);
    start(&mut cluster, &[], |run| {
        (run.nodes, run.exclude) = (None, vec![name(0)]);
        change(run);
    });
    ready(&mut cluster);
    end(&mut cluster, 1, RunStatus::Ok, 0);
    cluster
}

#[test]
fn a_run_waits_for_a_member_that_has_just_left() {
    let mut cluster = after_a_leave(|_| ());
    cluster.run(40 * SECOND);
    cluster.start(2, 2);
    cluster.join(2, 0);
    cluster.run(SECOND);
    ready(&mut cluster);
    end(&mut cluster, 2, RunStatus::Ok, 0);
    assert_eq!(results(&cluster), "n2 deferred; n1 ok; n2 ok; done");
}

#[test]
fn a_run_goes_on_without_a_member_that_stays_away_unless_it_is_meant_for_that_one() {
    type Change = fn(&mut Run);
    let cases: [(Change, &str); 3] = [
        (|_| (), "n1 ok; n2 deselected"),
        (
            |run| run.nodes = Some(vec![name(1), name(2)]),
            "n1 ok; n2 unreachable, it has left",
        ),
        (
            |run| run.exclude.push(name(1)),
            "n2 excused; n2 unreachable, it has left",
        ),
    ];
    for (change, wanted) in cases {
        let mut cluster = after_a_leave(change);
        cluster.run(48 * SECOND);
        assert!(!results(&cluster).ends_with("done"));
        cluster.run(5 * SECOND);
        assert_eq!(results(&cluster), format!("n2 deferred; {wanted}; done"));
    }
}

#[test]
fn a_member_that_returns_with_other_tags_takes_no_part() {
    fn without_role(run: &mut Run) {
        run.tags = vec![("role".into(), Vec::new())];
    }
    let alone = after_a_leave(|run| {
        without_role(run);
        run.exclude.push(name(1));
    });
    for (mut cluster, wanted) in [
        (after_a_leave(without_role), "n1 ok; n2 deselected"),
        (alone, "n2 unreachable, it has returned with other tags"),
    ] {
        cluster.start(2, 2);
        cluster.command(2, Command::ReplaceTags(tags(&[("role", "db")])));
        cluster.join(2, 0);
        cluster.run(3 * SECOND);
        assert_eq!(results(&cluster), format!("n2 deferred; {wanted}; done"));
    }
}

#[test]
fn a_forced_leave_ends_the_wait_for_a_member() {
    let mut cluster = after_a_leave(|_| ());
    let (node, prune) = (name(2), false);
    cluster.command(0, Command::ForceLeave { node, prune });
    cluster.run(SECOND);
    assert_eq!(results(&cluster), "n2 deferred; n1 ok; n2 deselected; done");
}

#[test]
fn a_node_that_is_joining_refuses_a_run_on_all_members() {
    let mut cluster = Cluster::new(1, |config| {
        config.serf.retry_join = retry_join(&["10.9.9.9"], SECOND, 0)
    });
    cluster.start(0, 1);
    cluster.run(SECOND);
    start(&mut cluster, &[], |run| {
        (run.nodes, run.dry_run) = (None, true)
    });
    start(&mut cluster, &[], |run| run.nodes = None);
    assert_eq!(results(&cluster), format!("done; {}", RunError::Joining));
}

#[test]
fn a_pruned_member_counts_as_one_that_has_left() {
    let (mut cluster, _) = with_absent_member();
    let (node, prune) = (name(2), true);
    cluster.command(0, Command::ForceLeave { node, prune });
    cluster.run(10 * SECOND);
    end(&mut cluster, 3, RunStatus::Ok, 0);
    assert!(results(&cluster).ends_with("n2 excused; n2 unreachable, it has left; done"));
}

#[test]
fn a_member_that_has_failed_and_is_forgotten_is_an_error() {
    let mut cluster = cluster(4);
    start(&mut cluster, &[1, 2, 3], one_by_one);
    ready(&mut cluster);
    cluster.crash(2);
    cluster.run(15 * SECOND);
    let (node, prune) = (name(2), true);
    cluster.command(0, Command::ForceLeave { node, prune });
    cluster.run(10 * SECOND);
    end(&mut cluster, 1, RunStatus::Ok, 0);
    cluster.run(6 * SECOND);
    assert_eq!(
        results(&cluster),
        "n1 ok; n2 unreachable, it is no longer a member; n3 skipped, error limit exceeded; done"
    );
}

#[test]
fn a_member_that_returns_runs_last() {
    let (mut cluster, _) = with_absent_member();
    cluster.start(2, 2);
    cluster.join(2, 0);
    cluster.run(5 * SECOND);
    assert_eq!(offered(&cluster).len(), 2);
    end(&mut cluster, 3, RunStatus::Ok, 0);
    ready(&mut cluster);
    end(&mut cluster, 2, RunStatus::Ok, 0);
    assert_eq!(results(&cluster), "n1 ok; n2 deferred; n3 ok; n2 ok; done");
}

#[test]
fn a_stopped_run_does_not_start_a_member_that_has_returned() {
    let (mut cluster, id) = with_absent_member();
    cluster.start(2, 2);
    cluster.join(2, 0);
    cluster.run(5 * SECOND);
    cluster.report(0, Report::StopRun(id));
    end(&mut cluster, 3, RunStatus::Ok, 0);
    assert_eq!(
        results(&cluster),
        "n1 ok; n2 deferred; n2 skipped, interrupted; n3 ok; done"
    );
}

#[test]
fn a_member_that_has_left_stops_a_rolling_restart() {
    let mut cluster = cluster(3);
    start(&mut cluster, &[1, 2], |run| {
        one_by_one(run);
        run.wait_for_restart = Some(100 * SECOND);
    });
    cluster.command(1, Command::Leave);
    cluster.run(SECOND);
    assert_eq!(
        results(&cluster),
        "n1 unreachable, it has left; n2 skipped, error limit exceeded; done"
    );
}

#[test]
fn a_leaving_member_starts_nothing() {
    for is_confirmed in [false, true] {
        let mut cluster = cluster(2);
        if is_confirmed {
            start(&mut cluster, &[1], |_| ());
            cluster.report(1, Report::RunReady(offered(&cluster)[0].id));
        }
        cluster.command(1, Command::Leave);
        if !is_confirmed {
            start(&mut cluster, &[1], |_| ());
        }
        ready(&mut cluster);
        assert_eq!(
            results(&cluster),
            "n1 deferred; n1 unreachable, it has left; done"
        );
        assert_eq!(started(&cluster), []);
    }
}

#[test]
fn a_paused_run_confirms_nobody_and_then_resumes() {
    let mut cluster = cluster(2);
    let id = start(&mut cluster, &[1], |_| ());
    cluster.report(0, Report::PauseResponses(id));
    ready(&mut cluster);
    cluster.run(100 * SECOND);
    assert_eq!(started(&cluster), []);
    cluster.report(0, Report::ResumeResponses(id));
    cluster.run(SECOND);
    ready(&mut cluster);
    end(&mut cluster, 1, RunStatus::Ok, 0);
    assert_eq!(results(&cluster), "n1 ok; done");
}
