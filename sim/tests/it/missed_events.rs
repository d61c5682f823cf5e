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
        "[run]\nedition = 2\nseed = {seed}\nplays = 1\nuntil = '{until}'\n\
        [cluster]\nnodes = ['a', 'b', 'c', 'd', 'e']\nevents_await_join = true\n{settings}\n{}{}",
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
        ("39s", "disk_slow = { nodes = 'c', by = '2s' }"),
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
                ("10s", "event = { nodes = 'b', name = 'poweroff' }"),
                ("30s", "event = { nodes = 'b', name = 'deploy' }"),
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
        ("10s", "event = { nodes = 'b', name = 'deploy' }"),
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
        ("10s", "event = { nodes = 'e', name = 'reboot' }"),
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
fn the_last_event_survives_a_partition_in_which_the_other_side_has_sent_more_than_a_window() {
    let deploy = |host| {
        format!(
            "event = {{ nodes = '{host}', name = 'deploy', payload = '{host}', coalesce = true }}"
        )
    };
    let (old, new) = (deploy("a"), deploy("e"));
    let script = [
        ("5s", "cut = [['d', 'e'], '*']"),
        (
            "10s",
            "event = { nodes = 'a', name = 'bulk', payload = '{}', count = 700 }",
        ),
        ("700s", &old),
        ("720s", &new),
        ("730s", "heal = 'all'"),
    ];
    let wanted = "at = ['d', 'e']\nevents = { kind = 'user', payload = 'a', count = 0 }";
    for seed in repetitions(2, 0..10) {
        met(&run(seed, "13m", "start = 'joined'", &script, &[wanted]));
    }
}

#[test]
fn delivered_warns_if_two_events_have_become_one() {
    for (payload, warnings) in [("k", 1), ("other", 0)] {
        let second = format!("event = {{ nodes = 'b', name = 'flush', payload = '{payload}' }}");
        let script = [
            ("5s", "cut = [['b'], '*']"),
            (
                "6s",
                "event = { nodes = 'a', name = 'flush', payload = 'k' }",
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
