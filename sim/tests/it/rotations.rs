//! `serf keys -rotate` in scenarios.

use villein_testing::is_thorough;

use super::{assert_output, expects, joined, met, play, run, steps};

const ROTATE: &str = "key = { nodes = 'a', rotate = 'second' }";
const ALL_ROTATED: &str = "at = '*'\nkeys = ['second']";

/// Runs four nodes, which must meet the expectations. The report must have the `texts`.
#[track_caller]
fn check(until: &str, actions: &[(&str, &str)], expected: &[&str], texts: &[&str]) {
    let more = format!(
        "encrypt = true\nkeyring_file = true\nretry_join = {{ targets = ['a', 'b'], interval = '2s' }}\n{}{}",
        steps(actions),
        expects(expected)
    );
    assert_output(
        &run(&joined("a b c d", until, &more), "--timeline=full"),
        0,
        texts,
    );
}

/// Expects the result of the rotation at `a` between two times, in seconds.
fn ends(from: u32, by: u32, result: &str) -> String {
    format!(
        "at = 'a'\nfrom = '{from}s'\nby = '{by}s'\nreplies = {{ exactly = 'keys rotate second: {result}' }}"
    )
}

#[test]
fn a_healthy_cluster_is_rotated_after_the_grace_period() {
    let texts = ["4 members have only this key; 1 other key was removed"];
    check(
        "20s",
        &[("1s", ROTATE)],
        &[&ends(11, 20, "done"), ALL_ROTATED],
        &texts,
    );
}

#[test]
fn nothing_is_changed_if_an_agent_has_no_keyring_file() {
    let more = format!(
        "encrypt = true\nkeyring_file = true\n[[node]]\nname = 'b'\nkeyring_file = false\n{}{}",
        steps(&[("1s", ROTATE)]),
        expects(&[&ends(1, 5, "failed"), "at = '*'\nkeys = ['first']"])
    );
    let texts = ["would lock them out: b."];
    assert_output(&run(&joined("a b c", "20s", &more), ""), 0, &texts);
}

#[test]
fn the_only_join_target_must_return_before_the_switch() {
    let mut actions = vec![("1s", "leave = 'b'"), ("10s", ROTATE)];
    let failed = [
        &ends(10, 90, "failed"),
        "at = 'a'\nkeys = ['first', 'second']",
    ];
    check("90s", &actions, &failed, &["join targets"]);
    actions.push(("30s", "restart = 'b'"));
    check("90s", &actions, &[&ends(30, 90, "done"), ALL_ROTATED], &[]);
}

#[test]
fn a_rebooting_host_is_waited_for_whenever_it_leaves() {
    for tenths in (85..110).step_by(2) {
        let leaves = format!("{tenths}00ms");
        let actions = [
            (&*leaves, "leave = 'd'"),
            ("10s", ROTATE),
            ("50s", "restart = 'd'"),
        ];
        check(
            "80s",
            &actions,
            &["at = 'a'\nkeys = ['second']", "can_decrypt = true"],
            &[],
        );
    }
}

#[test]
fn the_wait_ends_a_minute_after_the_leave_or_with_the_patience() {
    let impatient = "key = { nodes = 'a', rotate = 'second', patience = '5s' }";
    for (rotate, end) in [(ROTATE, 71), (impatient, 45)] {
        let expected = ends(end, end + 8, "done, 1 absent (d)");
        check(
            "80s",
            &[("1s", "leave = 'd'"), ("30s", rotate)],
            &[&expected],
            &["may be restarting: d"],
        );
    }
}

#[test]
fn a_forced_leave_is_not_waited_for() {
    for (end, operator) in [
        ("crash = 'd'", "b"),
        ("leave = 'd'", "a"),
        ("leave = 'd'", "b"),
    ] {
        let force = format!("force_leave = {{ nodes = '{operator}', target = 'd' }}");
        let actions = [("1s", end), ("15s", &force), ("20s", ROTATE)];
        check("40s", &actions, &[&ends(30, 40, "done, 1 absent (d)")], &[]);
    }
}

#[test]
fn an_agent_that_has_missed_a_leave_waits_too() {
    let actions = [
        ("5s", "leave = 'a'"),
        ("15s", "leave = 'd'"),
        ("18s", "restart = 'a'"),
        ("20s", ROTATE),
        ("45s", "restart = 'd'"),
    ];
    check("70s", &actions, &[ALL_ROTATED], &["may be restarting: d"]);
}

#[test]
fn a_leave_that_the_agent_has_missed_is_named_after_the_minute_too() {
    let actions = [
        ("5s", "leave = 'a'"),
        ("15s", "leave = 'd'"),
        ("18s", "restart = 'a'"),
        ("90s", ROTATE),
    ];
    check(
        "110s",
        &actions,
        &[&ends(100, 110, "done, 1 absent (d)")],
        &[],
    );
}

#[test]
fn a_host_that_left_before_the_agent_restarted_is_named_unless_it_is_pruned() {
    let prune = "force_leave = { nodes = 'a', target = 'd', prune = true }";
    let restart = [
        ("5s", "leave = 'd'"),
        ("70s", "stop = 'a'"),
        ("72s", "restart = 'a'"),
        ("80s", ROTATE),
    ];
    check("95s", &restart, &[&ends(90, 95, "done, 1 absent (d)")], &[]);
    let pruned = [&restart[..], &[("75s", prune)]].concat();
    check("95s", &pruned, &[&ends(90, 95, "done")], &[]);
}

#[test]
fn a_leave_that_the_agent_has_missed_can_be_forced_too() {
    for (operator, prune, result) in [("b", false, "done, 1 absent (d)"), ("a", true, "done")] {
        let force =
            format!("force_leave = {{ nodes = '{operator}', target = 'd', prune = {prune} }}");
        let actions = [
            ("5s", "leave = 'a'"),
            ("15s", "leave = 'd'"),
            ("18s", "restart = 'a'"),
            ("25s", &force),
            ("55s", ROTATE),
        ];
        check("70s", &actions, &[&ends(65, 70, result)], &[]);
    }
}

#[test]
fn an_agent_that_has_missed_a_leave_names_the_host_until_it_is_forgotten() {
    for (time, result) in [("10s", "done"), ("1h", "done, 1 absent (d)")] {
        let tag = format!("tags = {{ nodes = 'd', set = {{ forget_after = '{time}' }} }}");
        let actions = [
            ("1s", &*tag),
            ("5s", "leave = 'a'"),
            ("15s", "leave = 'd'"),
            ("18s", "restart = 'a'"),
            ("90s", ROTATE),
        ];
        check("110s", &actions, &[&ends(100, 110, result)], &[]);
    }
}

#[test]
fn a_pruned_suspect_does_not_delay_the_switch() {
    let actions = [
        ("1s", "crash = 'a'"),
        ("20s", "cut = [['a', 'b', 'c'], ['d']]"),
        ("23s", "restart = 'a'"),
        (
            "24s",
            "force_leave = { nodes = 'a', target = 'd', prune = true }",
        ),
        ("26s", ROTATE),
    ];
    check("40s", &actions, &[&ends(36, 40, "done")], &[]);
}

#[test]
fn a_pause_is_followed_by_an_attempt_even_if_the_patience_ends_in_it() {
    let actions = [
        ("1s", "disk_full = 'd'"),
        (
            "1s",
            "key = { nodes = 'a', rotate = 'second', patience = '1s' }",
        ),
        ("1.8s", "disk_freed = 'd'"),
    ];
    check("20s", &actions, &[ALL_ROTATED], &[]);
}

/// Like `check`, in a cluster that has this many keys after 65 s.
#[track_caller]
fn check_with_keys(count: usize, actions: &[(&str, &str)], expected: &[&str], texts: &[&str]) {
    let install = |it| format!("key = {{ nodes = 'a', install = 'k{it}' }}");
    let installs = Vec::from_iter((1..count).map(|it| (format!("{it}s"), install(it))));
    let installs = Vec::from_iter(installs.iter().map(|(at, step)| (&**at, &**step)));
    check("150s", &[&installs, actions].concat(), expected, texts);
}

#[test]
fn a_rotation_makes_room_in_a_full_keyring_unless_a_member_is_failed() {
    let texts = ["to make room", "64 other keys were removed"];
    check_with_keys(64, &[("70s", ROTATE)], &[ALL_ROTATED], &texts);
    let actions = [("70s", "crash = 'd'"), ("90s", ROTATE)];
    check_with_keys(
        64,
        &actions,
        &[&ends(90, 100, "failed")],
        &["may encrypt with any of them: d."],
    );
}

#[test]
fn room_is_made_without_patience_too() {
    let impatient = "key = { nodes = 'a', rotate = 'second', patience = '0s' }";
    check_with_keys(64, &[("70s", impatient)], &[ALL_ROTATED], &[]);
}

#[test]
fn rotations_that_a_failed_member_stops_do_not_pile_up_keys() {
    let actions = [("70s", "crash = 'd'"), ("90s", ROTATE)];
    check_with_keys(15, &actions, &[], &["the new key is installed but"]);
    check_with_keys(16, &actions, &[], &["no key was added"]);
}

#[test]
fn any_other_switch_is_a_rival_if_the_lists_are_cut() {
    let actions = [
        ("65s", "leave = 'd'"),
        ("70s", ROTATE),
        ("80s", "key = { nodes = 'b', use = 'k24' }"),
    ];
    check_with_keys(
        25,
        &actions,
        &[&ends(80, 150, "failed")],
        &["key k24 on 3 of 3"],
    );
}

#[test]
fn a_member_that_leaves_after_the_switch_is_not_waited_for() {
    let actions = [("1s", ROTATE), ("6s", "leave = 'd'"), ("20s", ROTATE)];
    check(
        "25s",
        &actions,
        &[&ends(11, 19, "done, 1 absent (d)"), &ends(20, 25, "done")],
        &["d. They have the new key, but may keep an old one"],
    );
}

#[test]
fn a_member_that_fails_during_the_wait_prevents_the_switch() {
    let actions = [
        ("1s", "leave = 'd'"),
        ("5s", ROTATE),
        ("10s", "crash = 'c'"),
        ("30s", "restart = 'd'"),
    ];
    check(
        "50s",
        &actions,
        &["keys = ['first', 'second']"],
        &["could not rejoin without it: c."],
    );
}

#[test]
fn an_agent_that_joins_during_a_partition_does_not_lock_out_the_suspects() {
    let actions = [
        ("1s", "crash = 'a'"),
        ("20s", "cut = [['a', 'b'], ['c', 'd']]"),
        ("28s", "restart = 'a'"),
        ("29s", ROTATE),
    ];
    check(
        "90s",
        &actions,
        &[&ends(29, 90, "failed"), "can_decrypt = true"],
        &[],
    );
}

#[test]
fn either_advice_brings_back_a_host_that_is_locked_out() {
    for remedy in ["use = 'first'", "follow_advice = true"] {
        let remedy = format!("key = {{ nodes = 'a', {remedy} }}");
        let actions = [
            // The stored incarnation lets the others see that `d` is back.
            ("1s", "leave = 'd'\n[[node]]\nname = 'd'\npersist = true"),
            ("70s", ROTATE),
            ("75s", "restart = 'd'"),
            ("160s", &remedy),
            ("200s", ROTATE),
        ];
        check(
            "230s",
            &actions,
            &[&ends(70, 160, "failed, 1 absent (d)"), ALL_ROTATED],
            &["'serf keys -use'"],
        );
    }
}

#[test]
fn a_rotation_continues_an_interrupted_one() {
    for key in ["second", "other"] {
        for after in ["300ms", "700ms", "5s"] {
            let first =
                format!("key = {{ nodes = 'b', rotate = '{key}', interrupt_after = '{after}' }}");
            let expected = [&ends(7, 30, "done"), ALL_ROTATED];
            check(
                "30s",
                &[("1s", &first), ("7s", ROTATE)],
                &expected,
                &[": interrupted"],
            );
        }
    }
}

#[test]
fn one_rotation_cleans_up_after_ten_rounds_of_rivals() {
    let mut rivals = Vec::new();
    for round in 0..10 {
        for host in ["a", "b", "c"] {
            let step = format!("key = {{ nodes = '{host}', rotate = '{host}{round}' }}");
            rivals.push((format!("{}s", 1 + round * 30), step));
        }
    }
    let mut actions = Vec::from_iter(rivals.iter().map(|(at, step)| (&**at, &**step)));
    actions.push(("340s", ROTATE));
    let expected = ["never_events = ['member-failed']", ALL_ROTATED];
    // Only a truncated list lets rivals get as far as the switch.
    let texts = [
        "In use at that time: key first on 4 of 4",
        "has switched to another key",
    ];
    check("420s", &actions, &expected, &texts);
}

#[test]
fn a_switch_is_not_retried_after_a_later_one() {
    let actions = [
        ("1s", "key = { nodes = 'a', install = 'second' }"),
        ("10s", "link = { from = 'd', to = 'a', block = 'udp' }"),
        ("10s", "key = { nodes = 'a', use = 'second' }"),
        ("11s", "key = { nodes = 'b', use = 'first' }"),
    ];
    check("15s", &actions, &["keys = ['first', 'second']"], &[]);
}

#[test]
fn a_rotation_ends_if_its_agent_crashes_or_stays_frozen() {
    for fault in ["crash = 'a'", "pause = 'a'"] {
        check(
            "20s",
            &[("1s", ROTATE), ("6s", fault)],
            &[&ends(5, 20, "failed")],
            &[],
        );
    }
}

#[test]
fn can_decrypt_names_a_node_that_lacks_a_key() {
    let more = format!(
        "encrypt = true\n{}{}",
        steps(&[
            ("1s", "key = { nodes = 'a', install = 'second' }"),
            ("5s", "key = { nodes = 'a', use = 'second' }"),
            ("10s", "key = { nodes = 'a', remove = 'first' }"),
            ("20s", "restart = 'b'")
        ]),
        expects(&["can_decrypt = true"])
    );
    assert_output(
        &run(&joined("a b", "21s", &more), ""),
        1,
        &["a lacks the primary key of b"],
    );
}

#[test]
fn a_key_command_ends_with_the_last_response_to_either_of_its_queries() {
    let script = steps(&[
        ("1s", "unplug = 'n3'"),
        ("1s", "key = { nodes = 'n1', list = true }"),
        ("8s", "plug = 'n3'"),
    ]);
    // The retry comes at 9 s, and the timeout at 17 s.
    let wanted = expects(&["at = 'n1'\nby = '13s'\nreplies = { contains = '14 of 14' }"]);
    let settings = "profile = 'wan'\nencrypt = true\n";
    let scenario = joined("n1..n14", "20s", &format!("{settings}{script}{wanted}"));
    met(&play(&scenario));
}

#[test]
fn each_change_of_a_keyring_is_logged_once_with_its_asker() {
    let script = steps(&[
        ("1s", "key = { nodes = 'a', install = 'second' }"),
        ("5s", "key = { nodes = 'a', install = 'second' }"),
        ("10s", "key = { nodes = 'a', use = 'second' }"),
        ("15s", "key = { nodes = 'a', remove = 'first' }"),
    ]);
    let wanted = expects(&[
        "logs = { contains = 'Installed the key with the fingerprint', count = 1 }",
        "logs = { contains = 'Switched to the key', count = 1 }",
        "logs = { contains = \"as asked by 'a'\", count = 3 }",
    ]);
    let scenario = joined("a b c", "20s", &format!("encrypt = true\n{script}{wanted}"));
    met(&play(&scenario));
}

#[test]
fn why_names_a_member_that_a_rotation_has_locked_out_long_ago() {
    let script = steps(&[
        ("1s", "unplug = 'shop'"),
        ("60s", "force_leave = { nodes = 'a', target = 'shop' }"),
        ("70s", "key = { nodes = 'a', install = 'second' }"),
        ("80s", "key = { nodes = 'a', use = 'second' }"),
        ("90s", "key = { nodes = 'a', remove = 'first' }"),
        ("100s", "plug = 'shop'"),
        ("9m", "why = 'a'"),
    ]);
    let wanted = expects(&["at = 'a'\nreplies = { contains = 'the address of shop' }"]);
    let scenario = joined(
        "a b shop",
        "10m",
        &format!("encrypt = true\n{script}{wanted}"),
    );
    met(&play(&scenario));
}

#[test]
fn the_retry_of_a_change_does_not_undo_the_next_command() {
    // The first response of n6 comes just after the retry has been sent.
    let script = steps(&[
        ("500ms", "pause = 'n6'"),
        ("1s", "key = { nodes = 'n1', install = 'second' }"),
        ("1s", "key = { nodes = 'n1', remove = 'second' }"),
        ("2650ms", "resume = 'n6'"),
    ]);
    let settings = "encrypt = true\nkeyring_file = true\n[[node]]\nname = 'n2..n6'\nlike = 'serf-0.9'\n[link]\ndelay = '1ms..5ms'\n";
    let wanted = expects(&["keys = ['first']"]);
    let scenario = joined("n1..n6", "10s", &format!("{settings}{script}{wanted}"));
    let seeds = if is_thorough() { 200 } else { 20 };
    let (code, text) = run(
        &scenario.replace("[run]", "[run]\nplays = 1"),
        &format!("--seeds 0..{seeds}"),
    );
    assert_eq!(code, 0, "{text}");
}
