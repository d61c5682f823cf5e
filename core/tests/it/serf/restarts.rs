//! Runs that wait for the restarts of their members.

use villein_core::run::InheritedHandlers::{self, Ended, Finished, Running};
use villein_core::run::{Amount, InheritedRun, RunResult, RunStatus, RunUpdate};

use super::rollouts::one_by_one;
use super::runs::{cluster, end, offered, ready, results, start, started, updates};
use crate::*;

const ADOPTED: &str =
    "n1 ok, restarted before the handler finished, so its exit code is unknown; own turn";
const UNRECORDED: &str = "unknown, it restarted, and has no record of the handler";
const CRASHED: &str = "unknown, it restarted without an orderly stop, as after a crash";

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

/// Restarts n1, whose new process inherits the run.
fn restart_with(cluster: &mut Cluster, seed: u64, is_orderly: bool, handlers: InheritedHandlers) {
    cluster.start(1, seed);
    inherit(cluster, is_orderly, handlers);
    cluster.join(1, 0);
    cluster.run(3 * SECOND);
}

fn inherit(cluster: &mut Cluster, is_orderly: bool, handlers: InheritedHandlers) {
    let run = InheritedRun::new(started(cluster)[0].offer.id, is_orderly, handlers);
    cluster.report(1, Report::RunInherited(Box::new(run)));
}

/// Ends the process of n1 in order.
fn stop(cluster: &mut Cluster, command: Command) {
    let takes = if command == Command::Leave {
        3 * SECOND
    } else {
        Duration::ZERO
    };
    cluster.command(1, command);
    cluster.run(takes);
    cluster.crash(1);
    cluster.run(SECOND);
}

/// Returns a cluster in which n1 has completed its reboot, and the pause has begun.
fn pausing() -> Cluster {
    let mut cluster = rebooting();
    end(&mut cluster, 1, RunStatus::Ok, 0);
    restart(&mut cluster, 2);
    cluster
}

fn fail(cluster: &mut Cluster, reason: &str) {
    let result = Box::new(RunResult::new(RunStatus::Failed, reason));
    cluster.report(1, Report::RunEnded(started(cluster)[0].offer.id, result));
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
fn an_orderly_reboot_may_kill_the_handler() {
    for command in [Command::Leave, Command::Stop] {
        for is_reported in [false, true] {
            let mut cluster = rebooting();
            if is_reported {
                fail(&mut cluster, "signal: terminated");
            }
            stop(&mut cluster, command.clone());
            cluster.run(80 * SECOND);
            restart_with(&mut cluster, 2, true, Ended);
            cluster.run(10 * SECOND);
            assert_eq!(results(&cluster), ADOPTED);
        }
    }
}

#[test]
fn a_restart_without_a_reboot_does_not_excuse_a_killed_handler() {
    let mut cluster = rebooting();
    fail(&mut cluster, "signal: terminated");
    stop(&mut cluster, Command::Stop);
    let killed = RunResult::new(RunStatus::Failed, "signal: terminated");
    restart_with(&mut cluster, 2, true, Finished(killed));
    assert_stopped_by(&cluster, "failed, signal: terminated");
}

#[test]
fn the_exit_code_of_an_adopted_handler_decides() {
    for is_orderly in [true, false] {
        for (status, reason, wanted) in [
            (RunStatus::Ok, "", "n1 ok, output lost"),
            (RunStatus::Failed, "exit 1", "n1 failed, exit 1"),
            (
                RunStatus::Failed,
                "signal: killed",
                "n1 failed, signal: killed",
            ),
            (RunStatus::Unknown, "", "n1 unknown"),
        ] {
            let mut cluster = rebooting();
            restart_with(&mut cluster, 2, is_orderly, Running);
            assert_eq!(results(&cluster), "");
            inherit(
                &mut cluster,
                is_orderly,
                Finished(RunResult::new(status, reason)),
            );
            cluster.run(12 * SECOND);
            let results = results(&cluster);
            assert!(results.starts_with(wanted), "{results}");
            assert_eq!(results.contains("own turn"), status == RunStatus::Ok);
        }
    }
}

#[test]
fn members_restart_one_at_a_time_and_know_that_it_is_awaited() {
    for (members, wait) in [
        (&[1, 2][..], Some(SECOND)),
        (&[0], Some(SECOND)),
        (&[1], None),
    ] {
        let mut cluster = cluster(3);
        start(&mut cluster, members, |run| run.wait_for_restart = wait);
        cluster.run(2 * SECOND);
        ready(&mut cluster);
        let awaits = Vec::from_iter(started(&cluster).iter().map(|it| it.offer.awaits_restart));
        assert_eq!(awaits, [wait.is_some()]);
    }
}

#[test]
fn a_crash_is_no_restart() {
    for handlers in [None, Some(Ended)] {
        let mut cluster = rebooting();
        match handlers {
            Some(handlers) => restart_with(&mut cluster, 2, false, handlers),
            None => restart(&mut cluster, 2),
        }
        assert_stopped_by(&cluster, CRASHED);
    }
    let mut cluster = rebooting();
    fail(&mut cluster, "signal: killed");
    restart(&mut cluster, 2);
    assert_stopped_by(&cluster, "failed, signal: killed");
}

#[test]
fn a_crash_after_an_orderly_stop_is_no_restart() {
    for handlers in [Running, Ended] {
        let mut cluster = rebooting();
        stop(&mut cluster, Command::Leave);
        let was_running = handlers == Running;
        restart_with(&mut cluster, 2, true, handlers);
        restart_with(&mut cluster, 3, false, Ended);
        let again = "failed, it restarted again during the pause";
        assert_stopped_by(&cluster, if was_running { CRASHED } else { again });
    }
}

#[test]
fn an_orderly_stop_before_the_start_is_no_restart() {
    let mut cluster = cluster(3);
    start(&mut cluster, &[1], |run| {
        run.wait_for_restart = Some(100 * SECOND)
    });
    cluster.report(1, Report::RunReady(offered(&cluster)[0].id));
    while !updates(&cluster).any(|it| matches!(it, RunUpdate::Started(_))) {
        cluster.run(MILLISECOND / 10);
    }
    stop(&mut cluster, Command::Stop);
    restart(&mut cluster, 2);
    assert_eq!(started(&cluster), []);
    assert_eq!(results(&cluster), format!("n1 {UNRECORDED}; done"));
}

#[test]
fn an_adopted_handler_keeps_the_slot_and_ten_seconds_more() {
    let mut cluster = cluster(3);
    start(&mut cluster, &[0, 1], |run| {
        one_by_one(run);
        run.wait_for_restart = Some(5 * SECOND);
    });
    ready(&mut cluster);
    restart_with(&mut cluster, 2, true, Running);
    cluster.run(40 * SECOND);
    inherit(&mut cluster, true, Ended);
    cluster.run(9 * SECOND);
    assert_eq!(results(&cluster), "");
    cluster.run(3 * SECOND);
    assert_eq!(results(&cluster), ADOPTED);
}

#[test]
fn a_reboot_after_an_adopted_handler_is_awaited() {
    for (command, seconds) in [(Command::Leave, 5), (Command::Stop, 5), (Command::Leave, 0)] {
        let mut cluster = rebooting();
        stop(&mut cluster, Command::Leave);
        restart_with(&mut cluster, 2, true, Running);
        if seconds > 0 {
            inherit(&mut cluster, true, Ended);
        }
        cluster.run(seconds * SECOND);
        stop(&mut cluster, command);
        cluster.run(80 * SECOND);
        restart_with(&mut cluster, 3, true, Ended);
        assert_eq!(results(&cluster), "");
        cluster.run(10 * SECOND);
        assert_eq!(results(&cluster), ADOPTED);
    }
}

#[test]
fn a_reboot_is_awaited_if_the_handler_has_ended_during_the_leave() {
    for is_orderly in [true, false] {
        let mut cluster = rebooting();
        cluster.command(1, Command::Leave);
        cluster.run(SECOND);
        end(&mut cluster, 1, RunStatus::Ok, 0);
        cluster.run(2 * SECOND);
        restart(&mut cluster, 2);
        if is_orderly {
            stop(&mut cluster, Command::Leave);
            cluster.run(60 * SECOND);
        }
        restart(&mut cluster, 3);
        cluster.run(10 * SECOND);
        match is_orderly {
            true => assert_eq!(results(&cluster), "n1 ok; own turn"),
            false => assert_stopped_by(&cluster, "failed, it restarted again during the pause"),
        }
    }
}

#[test]
fn a_member_that_is_alive_but_cannot_be_polled_is_unknown() {
    let mut cluster = pausing();
    cluster.drop_datagrams_one_way(0, [1]);
    cluster.run(102 * SECOND);
    assert_stopped_by(&cluster, "unknown, contact was lost");
}

#[test]
fn a_new_process_reports_a_result_that_was_lost() {
    let lost = "output lost: the agent restarted";
    for (status, wanted) in [
        (RunStatus::Ok, format!("n1 ok, {lost}; own turn")),
        (RunStatus::Failed, format!("n1 failed, {lost}; n0")),
        (RunStatus::Timeout, format!("n1 timeout, {lost}; n0")),
    ] {
        let mut cluster = rebooting();
        restart_with(&mut cluster, 2, true, Finished(RunResult::new(status, "")));
        cluster.run(10 * SECOND);
        assert!(
            results(&cluster).starts_with(&wanted),
            "{}",
            results(&cluster)
        );
    }
}

#[test]
fn an_adopted_handler_that_cannot_be_ended_is_unknown() {
    let mut cluster = rebooting();
    restart_with(&mut cluster, 2, true, Running);
    cluster.run(72 * SECOND);
    assert_stopped_by(&cluster, "unknown, still running after the timeout");
}

#[test]
fn an_orderly_restart_without_a_record_is_unknown() {
    for has_handlers in [true, false] {
        let mut cluster = rebooting();
        stop(&mut cluster, Command::Leave);
        cluster.delivery.run_handlers = has_handlers;
        restart(&mut cluster, 2);
        assert_stopped_by(&cluster, UNRECORDED);
    }
}

#[test]
fn an_error_frees_the_slot_only_once_the_handler_has_ended() {
    let cut_short = Finished(RunResult::new(RunStatus::Unknown, ""));
    for (handlers, is_held) in [(Some(Ended), false), (Some(cut_short), true), (None, true)] {
        let mut cluster = cluster(3);
        start(&mut cluster, &[1, 2], |run| {
            one_by_one(run);
            (run.wait_for_restart, run.max_errors) = (Some(10 * SECOND), Amount::Count(1));
        });
        ready(&mut cluster);
        stop(&mut cluster, Command::Leave);
        if let Some(handlers) = handlers {
            restart_with(&mut cluster, 2, false, handlers);
        }
        cluster.run(50 * SECOND);
        assert!(results(&cluster).starts_with("n1 "));
        assert_eq!(offered(&cluster).len(), if is_held { 1 } else { 2 });
        cluster.run(10 * SECOND);
        assert_eq!(offered(&cluster).len(), 2);
    }
}

#[test]
fn a_dropped_run_ends_the_wait() {
    let mut cluster = cluster(3);
    start(&mut cluster, &[1], |run| {
        run.wait_for_restart = Some(600 * SECOND)
    });
    cluster.report(1, Report::RunReady(offered(&cluster)[0].id));
    // Let the poll for the process id through, but no confirmation.
    cluster.observed.tape.clear();
    while cluster.observed.tape.iter().all(|it| it.from != 0) {
        cluster.run(MILLISECOND / 10);
    }
    cluster.drop_datagrams_to([1]);
    cluster.run(7 * SECOND);
    cluster.restore_datagrams();
    cluster.run(3 * SECOND);
    assert_eq!(
        results(&cluster),
        "n1 unknown, it dropped the run without restarting; done"
    );
}

#[test]
fn silence_at_the_end_of_the_pause_is_no_failure() {
    for (one, other) in [(0, [1, 2]), (1, [0, 2])] {
        let mut cluster = pausing();
        cluster.cut(&[one], &other);
        cluster.run(20 * SECOND);
        cluster.heal();
        cluster.run(40 * SECOND);
        assert!(results(&cluster).starts_with("n1 ok; own turn"));
    }
}

#[test]
fn an_asker_that_stays_cut_off_blames_nobody() {
    for mut cluster in [rebooting(), pausing()] {
        cluster.cut(&[0], &[1, 2]);
        cluster.run(102 * SECOND);
        assert_stopped_by(&cluster, "unknown, the asking agent was cut off");
    }
    let mut cluster = cluster(3);
    cluster.cut(&[0], &[1, 2]);
    start(&mut cluster, &[1], |_| ());
    cluster.run(6 * SECOND);
    assert_eq!(
        results(&cluster),
        "n1 unreachable, the asking agent was cut off; done"
    );
}

#[test]
fn an_asker_that_has_just_returned_waits_a_little_longer() {
    let mut cluster = pausing();
    cluster.cut(&[0], &[1, 2]);
    cluster.run(85 * SECOND);
    cluster.heal();
    cluster.cut(&[1], &[0, 2]);
    cluster.join(0, 2);
    cluster.run(20 * SECOND);
    cluster.heal();
    cluster.join(1, 0);
    cluster.run(3 * SECOND);
    assert_eq!(results(&cluster), "n1 ok; own turn");
}

#[test]
fn the_only_peer_is_blamed_if_it_stays_down() {
    let mut cluster = cluster(2);
    start(&mut cluster, &[1], |run| {
        run.wait_for_restart = Some(20 * SECOND)
    });
    ready(&mut cluster);
    cluster.crash(1);
    cluster.run(70 * SECOND);
    assert_eq!(
        results(&cluster),
        "n1 timeout, it did not return within 20s; done"
    );
}

#[test]
fn inherited_runs_are_bounded() {
    let mut cluster = cluster(2);
    for id in 0..=limits::RUNS_INHERITED_MAX as u64 {
        let run = InheritedRun::new(villein_core::run::RunId(id), true, Ended);
        cluster.report(0, Report::RunInherited(Box::new(run)));
    }
    start(&mut cluster, &[1], |run| run.dry_run = true);
    let Some(RunUpdate::Selected { inherited, .. }) = updates(&cluster).next() else {
        panic!("no selection");
    };
    assert_eq!(
        (inherited.len(), inherited[0].id.0),
        (limits::RUNS_INHERITED_MAX, 1)
    );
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
        let mut cluster = pausing();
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
    let mut cluster = pausing();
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
fn the_output_of_restarting_members_is_bounded() {
    let (mut cluster, members) = (cluster(19), Vec::from_iter(1..19));
    start(&mut cluster, &members, |run| {
        run.wait_for_restart = Some(100 * SECOND);
        run.batch = Some(Amount::Percent(100));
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
