//! The events of a restart, of a merge and of a sender that was cut off (`core/src/serf/events/past.rs`).

use villein_sim::play::Outcome;
use villein_sim::scenario::Warning;
use villein_testing::repetitions;

use super::{expects, met, play, steps};

const PRODUCTION: &str =
    "start = 'joined'\nsnapshot = { rejoin_after_leave = true }\nretry_join = { targets = ['a'] }";

/// Runs a script on the hosts `a` to `e`. `settings` continues the table `cluster`.
fn run(
    seed: u64,
    until: &str,
    settings: &str,
    script: &[(&str, &str)],
    wanted: &[&str],
) -> Outcome {
    play(&format!(
        "[run]\nseed = {seed}\nplays = 1\nuntil = '{until}'\n\
        [cluster]\nnodes = ['a', 'b', 'c', 'd', 'e']\n{settings}\n{}{}",
        steps(script),
        expects(wanted)
    ))
}

fn handles(host: &str, name: &str, count: u32) -> String {
    format!("at = '{host}'\nevents = {{ kind = 'user', name = '{name}', count = {count} }}")
}

#[test]
fn a_restarted_host_runs_each_missed_event_unless_a_later_one_has_come_live() {
    let register = "every = '5s'\ntimes = 3\n\
        event = { nodes = 'a', name = 'register', payload = '{}', coalesce = true }";
    for end in ["leave = 'c'", "stop = 'c'", "crash = 'c'"] {
        let script = [("5s", end), ("10s", register), ("40s", "restart = 'c'")];
        let wanted = [&*handles("c", "register", 3), "delivered = true"];
        met(&run(0, "1m", PRODUCTION, &script, &wanted));
    }
    let script = [
        ("5s", "stop = 'c'"),
        ("10s", register),
        ("39s", "link = { to = 'c', block = 'tcp' }"),
        ("41.5s", "link = { to = 'c', block = 'none' }"),
        ("40s", "restart = 'c'"),
        (
            "41s",
            "event = { nodes = 'a', name = 'register', coalesce = true }",
        ),
    ];
    met(&run(
        0,
        "1m",
        PRODUCTION,
        &script,
        &[&handles("c", "register", 1)],
    ));
}

#[test]
fn only_a_join_flag_without_replay_skips_missed_events_of_over_ten_minutes() {
    let snapshot = "start = 'joined'\nsnapshot = true";
    let serf_target = format!("{PRODUCTION}\n[[node]]\nname = 'a'\nlike = 'serf-0.9'");
    let replays = format!("{PRODUCTION}\nreplay = true");
    let with_join = "restart = { nodes = 'c', join = ['a'] }";
    for (settings, restart, is_skipped) in [
        (PRODUCTION, "restart = 'c'", true),
        (&serf_target, "restart = 'c'", true),
        (snapshot, with_join, true),
        (snapshot, "restart = { nodes = 'c', join = [] }", false),
        (&replays, "restart = 'c'", false),
    ] {
        for seed in repetitions(2, 0..10) {
            let script = [
                ("5s", "stop = 'c'"),
                (
                    "10s",
                    "event = { nodes = 'b', name = 'poweroff', coalesce = false }",
                ),
                (
                    "30s",
                    "event = { nodes = 'b', name = 'deploy', coalesce = false }",
                ),
                ("620s", restart),
            ];
            let reports = format!(
                "at = 'c'\nlogs = {{ contains = 'over 10 minutes old when', count = {} }}",
                u8::from(is_skipped)
            );
            let poweroff = handles("c", "poweroff", (!is_skipped).into());
            let wanted = [
                &*poweroff,
                &handles("c", "deploy", 1),
                &reports,
                "delivered = true",
            ];
            met(&run(seed, "11m", settings, &script, &wanted));
        }
    }
}

#[test]
fn a_later_join_with_replay_runs_the_events_that_were_too_old() {
    let script = [
        ("5s", "stop = 'c'"),
        (
            "10s",
            "event = { nodes = 'b', name = 'deploy', coalesce = false }",
        ),
        ("620s", "restart = 'c'"),
        (
            "630s",
            "join = { nodes = 'c', targets = 'a', replay = true }",
        ),
    ];
    met(&run(
        0,
        "11m",
        PRODUCTION,
        &script,
        &[&handles("c", "deploy", 1)],
    ));
}

#[test]
fn agents_without_snapshots_repeat_nothing_if_two_members_find_them_at_once() {
    let settings = PRODUCTION.replace("['a']", "['a', 'b', 'e']");
    let script = [
        (
            "10s",
            "event = { nodes = 'e', name = 'reboot', coalesce = false }",
        ),
        ("10.1s", "stop = ['a', 'b', 'c', 'd']"),
        ("30s", "restart = { nodes = ['a', 'b'], disk = 'lost' }"),
        ("30s", "restart = ['c', 'd']"),
    ];
    for seed in 0..30 {
        met(&run(
            seed,
            "40s",
            &settings,
            &script,
            &[&handles("*", "reboot", 1)],
        ));
    }
}

#[test]
fn a_host_that_restarts_during_a_partition_handles_the_later_event_of_the_other_side() {
    let deploy = |host, payload| {
        format!(
            "event = {{ nodes = '{host}', name = 'deploy', payload = '{payload}', coalesce = true }}"
        )
    };
    let [v1, v2, v3] = [deploy("a", "v1"), deploy("a", "v2"), deploy("c", "v3")];
    let script = [
        ("5s", "cut = [['a', 'b'], '*']"),
        ("10s", &v1),
        ("15s", &v2),
        ("50s", &v3),
        ("60s", "stop = ['a', 'b']"),
        ("65s", "restart = ['a', 'b']"),
        ("80s", "heal = 'all'"),
    ];
    let wanted = "events = { kind = 'user', payload = 'v3', count = 1 }";
    met(&run(0, "3m", PRODUCTION, &script, &[wanted]));
}

#[test]
fn a_slow_disk_delays_the_handlers_of_missed_events_and_a_full_one_skips_them() {
    let reports =
        |count| format!("at = 'c'\nlogs = {{ contains = 'run at every start', count = {count} }}");
    for (fault, handled) in [
        ("disk_slow = { nodes = 'c', by = '2s' }", 1),
        ("disk_full = 'c'", 0),
    ] {
        let script = [
            ("5s", "stop = 'c'"),
            ("6s", fault),
            (
                "10s",
                "event = { nodes = 'a', name = 'missed', coalesce = false }",
            ),
            ("20s", "restart = 'c'"),
            (
                "21s",
                "event = { nodes = 'a', name = 'live', coalesce = false }",
            ),
        ];
        let early = "by = '21.9s'\n".to_owned() + &handles("c", "missed", 0);
        let (missed, live) = (handles("c", "missed", handled), handles("c", "live", 1));
        let wanted = [
            &*early,
            &missed,
            &live,
            &reports(1 - handled),
            "delivered = true",
        ];
        met(&run(0, "1m", PRODUCTION, &script, &wanted));
    }
}

#[test]
fn a_replay_on_a_renamed_host_does_not_make_its_next_process_repeat_events() {
    let settings = "start = 'joined'\nsnapshot = true\ndisk_follows = 'host'\n[[node]]\nname = 'd'\ndown = true";
    let script = [
        (
            "2s",
            "event = { nodes = 'a', name = 'before', coalesce = false, payload = '{}', count = 3 }",
        ),
        ("5s", "stop = 'c'"),
        ("10s", "restart = { nodes = 'c', as = 'd', join = [] }"),
        (
            "15s",
            "join = { nodes = 'c', targets = 'a', replay = true }",
        ),
        ("20s", "stop = 'c'"),
        ("25s", "restart = { nodes = 'c', as = 'd', join = [] }"),
    ];
    met(&run(
        0,
        "40s",
        settings,
        &script,
        &[&handles("c", "before", 3)],
    ));
}

#[test]
fn a_join_with_replay_runs_the_events_that_a_full_disk_has_kept_from_their_handlers() {
    let script = [
        ("5s", "stop = 'c'"),
        ("6s", "disk_full = 'c'"),
        (
            "10s",
            "event = { nodes = 'a', name = 'missed', coalesce = false }",
        ),
        ("20s", "restart = 'c'"),
        ("25s", "disk_freed = 'c'"),
        (
            "60s",
            "join = { nodes = 'c', targets = 'a', replay = true }",
        ),
    ];
    let early = "by = '59s'\n".to_owned() + &handles("c", "missed", 0);
    let wanted = [&*early, &handles("c", "missed", 1), "delivered = true"];
    met(&run(0, "70s", PRODUCTION, &script, &wanted));
}

#[test]
fn delivered_warns_if_two_events_have_become_one() {
    for (payload, warnings) in [("k", 1), ("other", 0)] {
        let second = format!(
            "event = {{ nodes = 'b', name = 'flush', coalesce = false, payload = '{payload}' }}"
        );
        let script = [
            ("5s", "cut = [['b'], '*']"),
            (
                "6s",
                "event = { nodes = 'a', name = 'flush', coalesce = false, payload = 'k' }",
            ),
            ("7s", &second),
            ("8s", "heal = 'all'"),
        ];
        let outcome = run(0, "1m", "start = 'joined'", &script, &["delivered = true"]);
        met(&outcome);
        let is_equal = |it: &&Warning| matches!(it, Warning::EqualEvents { .. });
        assert_eq!(outcome.warnings.iter().filter(is_equal).count(), warnings);
    }
}
