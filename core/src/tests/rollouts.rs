//! Runs whose members restart, leave or fall silent.

use super::runs::{cluster, end, offered, ready, results, start, started, updates};
use super::*;
use crate::api::run::{Amount, Run, RunResult, RunStatus, RunUpdate};

fn one_by_one(run: &mut Run) {
    run.batch = Some(Amount::Count(1));
}

/// Returns a cluster in which n1 runs the handler of a rolling reboot, and the asker is next.
fn rebooting() -> Cluster {
    let mut cluster = cluster(3);
    start(&mut cluster, &[0, 1], |run| {
        one_by_one(run);
        (run.wait_for_restart, run.pause) = (Some(100 * SECOND), 10 * SECOND);
    });
    ready(&mut cluster);
    cluster
}

fn restart(cluster: &mut Cluster, seed: u64) {
    cluster.start(1, seed);
    cluster.join(1, 0);
    cluster.run(3 * SECOND);
}

fn fail(cluster: &mut Cluster, reason: &str) {
    let result = Box::new(RunResult::new(RunStatus::Failed, reason));
    cluster.request(1, Request::RunEnded(started(cluster)[0].1.id, result));
    cluster.run(SECOND);
}

#[track_caller]
fn assert_stopped_by(cluster: &Cluster, result: &str) {
    assert_eq!(
        results(cluster),
        format!("n1 {result}; n0 skipped, error limit exceeded; done")
    );
}

#[test]
fn a_restart_is_ok_after_the_pause_and_the_asker_goes_last() {
    let mut cluster = rebooting();
    end(&mut cluster, 1, RunStatus::Ok, 5_000);
    cluster.command(1, Command::Leave);
    cluster.run(90 * SECOND);
    restart(&mut cluster, 2);
    cluster.run(6 * SECOND);
    assert_eq!((&*results(&cluster), offered(&cluster).len()), ("", 1));
    cluster.run(6 * SECOND);
    assert_eq!(
        (&*results(&cluster), offered(&cluster).len()),
        ("n1 ok 5000; own turn", 2)
    );
}

#[test]
fn a_restart_may_kill_the_handler() {
    for is_reported in [false, true] {
        let mut cluster = rebooting();
        if is_reported {
            fail(&mut cluster, "signal: terminated");
        }
        cluster.crash(1);
        cluster.run(80 * SECOND);
        restart(&mut cluster, 2);
        cluster.run(10 * SECOND);
        assert_eq!(
            results(&cluster),
            "n1 ok, restarted before the handler finished; own turn"
        );
    }
}

#[test]
fn a_handler_that_fails_by_itself_does_not_wait_for_a_restart() {
    for (reason, seconds) in [("exit 3", 0), ("signal: killed", 6)] {
        let mut cluster = rebooting();
        fail(&mut cluster, reason);
        cluster.run(seconds * SECOND);
        assert_stopped_by(&cluster, &format!("failed, {reason}"));
    }
}

#[test]
fn a_return_from_a_partition_is_no_restart() {
    let mut cluster = rebooting();
    end(&mut cluster, 1, RunStatus::Ok, 0);
    cluster.cut(&[1], &[0, 2]);
    cluster.run(40 * SECOND);
    cluster.heal();
    cluster.run(61 * SECOND);
    assert_stopped_by(&cluster, "timeout, it did not restart within 1m40s");
}

#[test]
fn a_member_that_stays_down_is_an_error() {
    for has_ended in [false, true] {
        let mut cluster = rebooting();
        if has_ended {
            end(&mut cluster, 1, RunStatus::Ok, 0);
        }
        cluster.crash(1);
        cluster.run(102 * SECOND);
        assert_stopped_by(&cluster, "timeout, it did not return within 1m40s");
    }
}

#[test]
fn a_restarted_agent_must_survive_the_pause() {
    for what in ["went down", "restarted"] {
        let mut cluster = rebooting();
        restart(&mut cluster, 2);
        cluster.crash(1);
        if what == "restarted" {
            restart(&mut cluster, 3);
        }
        cluster.run(40 * SECOND);
        assert_stopped_by(
            &cluster,
            &format!("failed, it {what} again during the pause"),
        );
    }
}

#[test]
fn a_leave_during_the_pause_fails_at_once() {
    let mut cluster = rebooting();
    restart(&mut cluster, 2);
    cluster.command(1, Command::Leave);
    cluster.run(2 * SECOND);
    assert_stopped_by(&cluster, "failed, it went down again during the pause");
}

#[test]
fn a_short_wait_for_a_restart_does_not_cut_off_a_silent_handler() {
    let mut cluster = cluster(2);
    start(&mut cluster, &[1], |run| {
        one_by_one(run);
        run.wait_for_restart = Some(SECOND);
    });
    ready(&mut cluster);
    cluster.cut(&[0], &[1]);
    cluster.run(50 * SECOND);
    cluster.heal();
    fail(&mut cluster, "exit 3");
    assert_eq!(results(&cluster), "n1 failed, exit 3; done");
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
    assert!(started(&cluster)[0].1.until > cluster.now + 59 * SECOND);
    cluster.run(59 * SECOND);
    end(&mut cluster, 1, RunStatus::Ok, 0);
    assert_eq!(results(&cluster), "n1 ok; done");
}

#[test]
fn a_late_member_does_not_start_after_the_error_limit() {
    let mut cluster = cluster(3);
    cluster.deaf.insert(2);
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

#[test]
fn a_member_that_leaves_before_its_turn_is_no_error() {
    let mut cluster = cluster(4);
    start(&mut cluster, &[], |run| {
        one_by_one(run);
        (run.nodes, run.exclude) = (None, vec![name(0)]);
    });
    ready(&mut cluster);
    cluster.command(2, Command::Leave);
    cluster.run(3 * SECOND);
    end(&mut cluster, 1, RunStatus::Ok, 0);
    ready(&mut cluster);
    end(&mut cluster, 3, RunStatus::Ok, 0);
    assert_eq!(
        results(&cluster),
        "n1 ok; n2 excused; n2 unreachable, it has left; n3 ok; done"
    );
}

#[test]
fn a_leaving_member_starts_nothing() {
    for is_confirmed in [false, true] {
        let mut cluster = cluster(2);
        if is_confirmed {
            start(&mut cluster, &[1], |_| ());
            cluster.request(1, Request::RunReady(offered(&cluster)[0].1));
        }
        cluster.command(1, Command::Leave);
        if !is_confirmed {
            start(&mut cluster, &[1], |_| ());
        }
        ready(&mut cluster);
        assert_eq!(results(&cluster), "n1 unreachable, it has left; done");
        assert_eq!(started(&cluster), []);
    }
}

#[test]
fn a_paused_run_confirms_nobody_and_then_resumes() {
    let mut cluster = cluster(2);
    let id = start(&mut cluster, &[1], |_| ());
    cluster.request(0, Request::PauseResponses(id));
    ready(&mut cluster);
    cluster.run(100 * SECOND);
    assert_eq!(started(&cluster), []);
    cluster.request(0, Request::ResumeResponses(id));
    cluster.run(SECOND);
    ready(&mut cluster);
    end(&mut cluster, 1, RunStatus::Ok, 0);
    assert_eq!(results(&cluster), "n1 ok; done");
}

#[test]
fn the_output_of_restarting_members_is_bounded() {
    let (mut cluster, members) = (cluster(19), Vec::from_iter(1..19));
    start(&mut cluster, &members, |run| {
        run.wait_for_restart = Some(100 * SECOND)
    });
    ready(&mut cluster);
    for member in members {
        end(&mut cluster, member, RunStatus::Ok, 1 << 20);
        cluster.run(SECOND);
    }
    let sizes = Vec::from_iter(updates(&cluster).filter_map(|update| match update {
        RunUpdate::Restarting(_, result) => Some(result.stdout.len()),
        _ => None,
    }));
    assert_eq!((sizes.len(), sizes.iter().sum()), (18, 16_usize << 20));
    cluster.run(110 * SECOND);
    assert_eq!(results(&cluster).matches("1m40s, output lost").count(), 2);
}
