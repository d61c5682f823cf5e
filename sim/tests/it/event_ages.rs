//! The ages of user events: an agent that skips the past handles no event from before its start, and every
//! event from after its first contact (`core/src/serf/events/past.rs`).

use villein_sim::play::Outcome;
use villein_testing::repetitions;

use super::{expects, met, play, steps};

const SNAPSHOT: &str = "snapshot = { rejoin_after_leave = true }";
/// The ways in which an event and its age travel.
const TRANSPORTS: [&str; 3] = ["", "wire = 'memberlist'", "direct_send = false"];

/// Plays a script on two sites, `a1..a3` and `b1..b3`, and the further host `new`. All join at site `a`.
/// `settings` continues the table `cluster`.
fn play_sites(seed: u64, settings: &str, script: &[(&str, &str)], wanted: &[&str]) -> Outcome {
    play(&format!(
        "[run]\nseed = {seed}\nuntil = '150s'\n\
        [cluster]\nnodes = ['a1', 'a2', 'a3', 'b1', 'b2', 'b3', 'new']\nstart = 'joined'\n\
        retry_join = {{ targets = ['a1', 'a2'] }}\n{settings}\n\
        [[node]]\nname = 'new'\ndown = true\n{}{}",
        steps(script),
        expects(wanted)
    ))
}

/// From this moment on, the clock of site `b` is behind that of site `a`.
const SPLIT: [(&str, &str); 2] = [
    ("5s", "cut = [['b1', 'b2', 'b3'], '*']"),
    (
        "8s",
        "event = { nodes = 'a1', name = 'a{}', coalesce = false, count = 5 }",
    ),
];
const HEAL: (&str, &str) = ("70s", "heal = 'all'");
const DEPLOY: &str = "event = { nodes = 'b1', name = 'deploy', coalesce = false }";

fn deploys(host: &str, count: u32) -> String {
    format!("at = '{host}'\nevents = {{ kind = 'user', name = 'deploy', count = {count} }}")
}

fn excused(outcome: &Outcome, exemption: &str) -> u64 {
    outcome.owed.excused.get(exemption).copied().unwrap_or(0)
}

#[test]
fn a_host_that_starts_during_a_partition_handles_the_later_events_of_the_other_side() {
    for transport in TRANSPORTS {
        for (host, snapshot) in [("new", ""), ("a3", ""), ("a3", SNAPSHOT)] {
            for seed in repetitions(1, 0..5) {
                let restart = format!("restart = '{host}'");
                let script = [("20s", &*restart), ("20.5s", DEPLOY)];
                let script = [&SPLIT[..], &script, &[HEAL]].concat();
                let wanted = [&*deploys(host, 1), "delivered = true"];
                let outcome =
                    play_sites(seed, &format!("{transport}\n{snapshot}"), &script, &wanted);
                met(&outcome);
                assert_eq!(excused(&outcome, "joined_meanwhile"), 0);
            }
        }
    }
}

#[test]
fn it_finds_the_sender_among_many_members() {
    for transport in repetitions(1, TRANSPORTS) {
        let text = format!(
            "[run]\nuntil = '90s'\n[cluster]\ncount = 100\nstart = 'joined'\n\
            retry_join = {{ targets = ['n1'] }}\n{transport}\n"
        );
        let script = [
            ("1s", "cut = [['n51..n100'], '*']"),
            (
                "2s",
                "event = { nodes = 'n1', name = 'a{}', coalesce = false, count = 5 }",
            ),
            ("5s", "restart = 'n2'"),
            (
                "10s",
                "event = { nodes = 'n77', name = 'deploy', coalesce = false }",
            ),
            ("50s", "heal = 'all'"),
        ];
        met(&play(
            &(text + &steps(&script) + &expects(&[&deploys("n2", 1)])),
        ));
    }
}

#[test]
fn it_skips_the_earlier_events_of_the_other_side_however_they_arrive() {
    let paused = ("69.9s", "pause = ['b1', 'b2', 'b3']");
    let resumed = ("80s", "resume = '*'");
    let lone = ("6s", "crash = ['b2', 'b3']");
    for transport in TRANSPORTS {
        // A sender that is alone gossips its event only after the partition.
        for trouble in [&[][..], &[paused, resumed], &[lone]] {
            for seed in repetitions(1, 0..5) {
                let script = [("19s", DEPLOY), ("20s", "restart = 'new'"), HEAL];
                let script = [&SPLIT[..], &script, trouble].concat();
                let wanted = [&*deploys("new", 0), &deploys("a1", 1)];
                met(&play_sites(seed, transport, &script, &wanted));
            }
        }
    }
}

#[test]
fn an_event_that_waits_in_the_socket_of_a_paused_member_does_not_become_young() {
    let script = [
        ("15s", "pause = 'b2'"),
        ("15s", "crash = 'b3'"),
        ("16s", DEPLOY),
        ("17s", "crash = 'b1'"),
        ("20s", "restart = 'new'"),
        ("40s", "resume = 'b2'"),
        HEAL,
    ];
    let script = [&SPLIT[..], &script].concat();
    met(&play_sites(
        0,
        "",
        &script,
        &[&deploys("new", 0), &deploys("a1", 1)],
    ));
}

#[test]
fn an_event_that_its_driver_holds_back_does_not_become_young() {
    let script = [
        ("15s", "stall = 'b1'"),
        ("16s", DEPLOY),
        ("20s", "restart = 'new'"),
        ("40s", "unstall = 'b1'"),
        ("40.1s", "crash = 'b1'"),
        HEAL,
    ];
    let script = [&SPLIT[..], &script].concat();
    met(&play_sites(
        0,
        "",
        &script,
        &[&deploys("new", 0), &deploys("a1", 1)],
    ));
}

#[test]
fn an_event_that_the_network_holds_back_does_not_become_young() {
    let script = [
        ("15s", "crash = 'b3'"),
        ("18s", "link = { from = 'b1', to = 'b2', delay = '20s' }"),
        ("19.5s", DEPLOY),
        ("20s", "restart = 'new'"),
        ("20s", "crash = 'b1'"),
        HEAL,
    ];
    let script = [&SPLIT[..], &script].concat();
    met(&play_sites(
        0,
        "",
        &script,
        &[&deploys("new", 0), &deploys("a1", 1)],
    ));
}

#[test]
fn an_event_does_not_look_old_to_a_young_agent_that_was_paused() {
    let text =
        "[run]\nuntil = '90s'\n[cluster]\nnodes = ['a1', 'new']\nstart = 'apart'\n".to_owned();
    let script = [
        ("0s", "join = { nodes = 'new', targets = 'a1' }"),
        ("2s", "pause = 'new'"),
        ("3s", "link = { block = 'udp' }"),
        (
            "4s",
            "event = { nodes = 'a1', name = 'deploy', coalesce = false }",
        ),
        ("20s", "join = { nodes = 'a1', targets = 'new' }"),
        ("25s", "resume = 'new'"),
        ("26s", "link = { block = 'none' }"),
    ];
    met(&play(
        &(text + &steps(&script) + &expects(&[&deploys("new", 1)])),
    ));
}

#[test]
fn an_event_without_an_upper_bound_is_skipped_with_a_log_line() {
    let serf = "[[node]]\nname = ['b1', 'b2', 'b3']\nlike = 'serf-0.9'";
    let line = "at = 'new'\nlogs = { contains = 'may be from before this agent', count = 1 }";
    for sent_at in ["19s", "40s"] {
        let script = [(sent_at, DEPLOY), ("20s", "restart = 'new'"), HEAL];
        let script = [&SPLIT[..], &script].concat();
        met(&play_sites(
            0,
            serf,
            &script,
            &[&deploys("new", 0), &deploys("a1", 1), line],
        ));
    }
}

#[test]
fn a_boot_event_reaches_the_hosts_that_have_restarted_before() {
    for (settings, restarts) in [("", 1), (SNAPSHOT, 1), (SNAPSHOT, 2)] {
        let restarts = &[("10s", "restart = 'a3'"), ("20s", "restart = 'a3'")][..restarts];
        let script = [
            SPLIT[1],
            ("39s", "unplug = 'new'"),
            ("40s", "restart = 'new'"),
            (
                "40.1s",
                "event = { nodes = 'new', name = 'deploy', coalesce = false }",
            ),
            ("50s", "plug = 'new'"),
            // The next process must take neither this event nor the skipped ones for missed ones.
            ("100s", "stop = 'a3'"),
            ("101s", "cut = [['a3'], ['a1', 'a2']]"),
            ("102s", "restart = 'a3'"),
        ];
        let all = "at = 'a3'\nevents = { kind = 'user', count = 6 }";
        let script = [restarts, &script].concat();
        // Only an agent with `bind` starts while it is unplugged.
        let settings = format!("{settings}\nany_address = false");
        let wanted = [&deploys("a3", 1), all];
        met(&play_sites(0, &settings, &script, &wanted));
    }
}

#[test]
fn an_event_keeps_its_age_at_a_host_that_replays_it() {
    let script = [
        ("2s", DEPLOY),
        ("10s", "crash = ['a1', 'a2', 'a3', 'b2', 'b3']"),
        ("10s", "cut = [['b1'], ['a1', 'a2']]"),
        ("20s", "restart = ['a1', 'a2']"),
        ("30s", "restart = 'new'"),
        (
            "31s",
            "join = { nodes = 'new', targets = 'b1', replay = true }",
        ),
    ];
    let wanted = [&*deploys("a1", 1), &deploys("a2", 1), &deploys("new", 1)];
    met(&play_sites(0, "", &script, &wanted));
}

#[test]
fn a_boot_event_reaches_the_first_member_that_its_sender_finds() {
    let script = [
        ("10s", "crash = ['a1', 'a2', 'a3', 'b1', 'b2', 'b3']"),
        ("20s", "restart = 'b1'"),
        // It waits for the join, for which no target is up yet.
        ("20.5s", DEPLOY),
        ("22s", "restart = 'a1'"),
    ];
    let wanted = [&*deploys("b1", 1), &deploys("a1", 1), "delivered = true"];
    met(&play_sites(0, "", &script, &wanted));
}

#[test]
fn a_join_target_that_is_joining_too_skips_the_old_events_of_the_first_member_that_finds_it() {
    for seed in repetitions(1, 0..5) {
        let script = [
            ("5s", "crash = ['a1', 'a2', 'a3', 'b1', 'b2', 'b3']"),
            ("10s", "restart = 'b1'"),
            ("16s", DEPLOY),
            ("22s", "restart = 'a1'"),
            (
                "23s",
                "event = { nodes = 'b1', name = 'later', coalesce = false }",
            ),
        ];
        let later = "at = 'a1'\nevents = { kind = 'user', name = 'later', count = 1 }";
        let wanted = [&*deploys("a1", 0), later, "delivered = true"];
        met(&play_sites(seed, "", &script, &wanted));
    }
}

#[test]
fn an_agent_with_a_snapshot_handles_the_old_events_that_a_partition_brings() {
    let script = [
        ("5s", "cut = [['b1', 'b2', 'b3'], '*']"),
        ("10s", "stop = 'a3'"),
        ("15s", DEPLOY),
        ("60s", "restart = 'a3'"),
        HEAL,
    ];
    met(&play_sites(0, SNAPSHOT, &script, &[&deploys("a3", 1)]));
}

#[test]
fn members_that_log_an_event_below_their_mark_do_not_confirm_it() {
    let warning = "at = 'b1'\nlogs = { contains = 'No member confirmed', count = 1 }";
    // They skip the first event, and handle the second.
    for (sent_at, handled) in [("15s", 0), ("50s", 1)] {
        let script = [
            ("6s", "crash = ['a3', 'b2', 'b3']"),
            (sent_at, DEPLOY),
            ("20s", "restart = 'a1'"),
            ("30s", "restart = 'a2'"),
            HEAL,
        ];
        let script = [&SPLIT[..], &script].concat();
        met(&play_sites(
            0,
            "",
            &script,
            &[&deploys("a1", handled), warning],
        ));
    }
}

#[test]
fn an_agent_with_a_snapshot_handles_the_recent_events_of_a_further_group() {
    for (lookup, wire) in [("4s", "auto"), ("15s", "auto"), ("4s", "memberlist")] {
        let text = format!(
            "[run]\nuntil = '130s'\n\
            [cluster]\nnodes = ['a', 'b', 'c', 'd']\nstart = 'apart'\nsnapshot = true\nwire = '{wire}'\n\
            [[node]]\nname = 'b'\nretry_join = {{ targets = ['a', 'far.example'] }}\n\
            [[node]]\nname = 'd'\nretry_join = {{ targets = ['c'] }}\n"
        );
        let dns = format!("dns = {{ 'far.example' = {{ answer = ['c'], after = '{lookup}' }} }}");
        let script = [
            (
                "13s",
                "event = { nodes = 'd', name = 'old', coalesce = false }",
            ),
            ("48s", "crash = 'b'"),
            ("48.5s", &dns),
            ("49s", "restart = 'b'"),
            (
                "49.1s",
                "event = { nodes = 'd', name = 'deploy', coalesce = false }",
            ),
        ];
        let old = "at = 'b'\nevents = { kind = 'user', name = 'old', count = 1 }";
        let wanted = [old, &deploys("b", 1), "delivered = true"];
        met(&play(&(text + &steps(&script) + &expects(&wanted))));
    }
}

#[test]
fn it_handles_a_missed_event_if_another_restarted_agent_has_contacted_it_first() {
    let text = "[run]\nuntil = '90s'\n\
        [cluster]\nnodes = ['a', 'b', 'c', 'old']\nstart = 'joined'\nsnapshot = true\n\
        retry_join = { targets = ['a', 'c', 'old'] }\n[link]\ndelay = '5ms..40ms'\n";
    let script = [
        ("5s", "cut = [['old'], '*']"),
        ("10s", "crash = ['a', 'b', 'c']"),
        (
            "15s",
            "event = { nodes = 'old', name = 'deploy', coalesce = false }",
        ),
        ("20s", "restart = ['a', 'b']"),
        ("20.5s", "heal = 'all'"),
    ];
    met(&play(
        &(text.to_owned() + &steps(&script) + &expects(&[&deploys("a", 1)])),
    ));
}

#[test]
fn a_new_member_of_its_own_cluster_is_no_further_group_to_an_agent_with_a_snapshot() {
    let text = "[run]\nseed = 3\nuntil = '120s'\n\
        [cluster]\nnodes = ['a', 'b', 't', 'n']\nstart = 'joined'\nsnapshot = true\n\
        retry_join = { targets = ['t'] }\n\
        [[node]]\nname = 'n'\ndown = true\n[link]\ndelay = '5ms..40ms'\n";
    let script = [
        (
            "3s",
            "event = { nodes = 'b', name = 'first', coalesce = false }",
        ),
        ("5s", "cut = [['b'], ['t', 'n']]"),
        ("6s", "crash = 'a'"),
        ("8s", "restart = 'n'"),
        (
            "12s",
            "event = { nodes = 't', name = 'deploy', coalesce = false }",
        ),
        ("19s", "cut = [['a'], ['t', 'n']]"),
        ("20s", "restart = 'a'"),
        ("20.5s", "heal = [['a'], ['t', 'n']]"),
        ("50s", "heal = 'all'"),
    ];
    met(&play(
        &(text.to_owned() + &steps(&script) + &expects(&[&deploys("a", 1)])),
    ));
}

#[test]
fn a_join_target_that_is_found_first_still_handles_the_later_event_of_a_new_serf_agent() {
    let text = "[run]\nuntil = '120s'\n\
        [cluster]\nnodes = ['a', 'b', 'c']\nstart = 'apart'\n\
        retry_join = { targets = ['a'], interval = '5s' }\n\
        [[node]]\nname = ['a', 'b']\ndown = true\n\
        [[node]]\nname = 'c'\ndown = true\nlike = 'serf-0.9'\n";
    let script = [
        ("1s", "restart = 'b'"),
        (
            "2s",
            "event = { nodes = 'b', name = 'old{}', coalesce = false, count = 5 }",
        ),
        ("20s", "restart = 'a'"),
        ("38s", "cut = [['c'], '*']"),
        ("40s", "restart = 'c'"),
        (
            "42s",
            "event = { nodes = 'c', name = 'deploy', coalesce = false }",
        ),
        ("55s", "heal = 'all'"),
    ];
    met(&play(
        &(text.to_owned() + &steps(&script) + &expects(&[&deploys("a", 1)])),
    ));
}

#[test]
fn a_slow_page_does_not_settle_the_age_of_an_event() {
    for seed in repetitions(5, 0..40) {
        let script = [
            ("20s", "restart = 'new'"),
            ("20.5s", DEPLOY),
            ("21s", "link = { from = 'b1', to = 'new', loss = '20%' }"),
            HEAL,
        ];
        let script = [&SPLIT[..], &script].concat();
        met(&play_sites(seed, "", &script, &[&deploys("new", 1)]));
    }
}

#[test]
fn delivered_excuses_a_later_event_below_the_mark_only_if_its_age_cannot_be_known() {
    let no_tcp = ("69s", "link = { to = 'new', block = 'tcp' }");
    for (sent_at, trouble, exemption) in [
        ("40s", &[("50s", "crash = 'b1'")][..], "joined_meanwhile"),
        ("40s", &[no_tcp], "not_fetched"),
    ] {
        let script = [("20s", "restart = 'new'"), (sent_at, DEPLOY), HEAL];
        let script = [&SPLIT[..], &script, trouble].concat();
        let outcome = play_sites(0, "", &script, &["delivered = true"]);
        met(&outcome);
        assert_eq!(excused(&outcome, exemption), 1, "{}", outcome.owed.line());
    }
}

#[test]
fn a_sender_that_is_gone_holds_up_the_event_of_no_other() {
    for seed in repetitions(1, 0..5) {
        let text = format!(
            "[run]\nseed = {seed}\nuntil = '120s'\n[cluster]\ncount = 60\nstart = 'joined'\n\
            retry_join = {{ targets = ['n1'] }}\n"
        );
        let script = [
            ("1s", "cut = [['n31..n60'], '*']"),
            (
                "2s",
                "event = { nodes = 'n1', name = 'a{}', coalesce = false, count = 5 }",
            ),
            ("5s", "restart = 'n2'"),
            (
                "8s",
                "event = { nodes = 'n40', name = 'orphan', coalesce = false }",
            ),
            (
                "10s",
                "event = { nodes = 'n50', name = 'deploy', coalesce = false }",
            ),
            ("12s", "crash = 'n40'"),
            ("50s", "heal = 'all'"),
        ];
        met(&play(
            &(text + &steps(&script) + &expects(&[&deploys("n2", 1)])),
        ));
    }
}

#[test]
fn a_rolling_restart_ends_the_life_of_an_event() {
    let script = [
        ("2s", DEPLOY),
        ("10s", "restart = ['a3', 'b1', 'b2', 'b3']"),
        ("20s", "restart = 'a1'"),
        ("30s", "restart = 'a2'"),
        (
            "40s",
            "event = { nodes = 'a1', name = 'other', coalesce = false }",
        ),
        ("60s", "restart = 'new'"),
    ];
    let replays = "[[node]]\nname = 'new'\nreplay = true";
    met(&play_sites(0, replays, &script, &[&deploys("new", 0)]));
}

#[test]
fn all_hosts_handle_the_last_coalescing_event_although_its_lamport_time_is_lower() {
    let script = [
        (
            "9s",
            "event = { nodes = 'a1', name = 'deploy', payload = 'a', coalesce = true }",
        ),
        ("20s", "restart = 'new'"),
        (
            "40s",
            "event = { nodes = 'b1', name = 'deploy', payload = 'b', coalesce = true }",
        ),
        HEAL,
    ];
    let script = [&SPLIT[..], &script].concat();
    let wanted = [&*deploys("a1", 2), &deploys("new", 1), &deploys("b1", 1)];
    met(&play_sites(
        0,
        "config = { coalesce = true }",
        &script,
        &wanted,
    ));
}

#[test]
fn repair_ends_although_each_member_has_other_events_below_its_mark() {
    let streams = |until| {
        let text = format!(
            "[run]\nplays = 1\nuntil = '{until}s'\n[cluster]\ncount = 60\nstart = 'joined'\n\
            retry_join = {{ targets = ['n1', 'n2'] }}\n\
            [[step]]\nat = '2s'\nevery = '1s'\ntimes = 80\nevent = {{ nodes = 'n60', name = 'e{{}}', coalesce = false }}\n"
        );
        let mut script = steps(&[
            ("1s", "cut = [['n60'], '*']"),
            (
                "2s",
                "event = { nodes = 'n1', name = 'a{}', coalesce = false, count = 100 }",
            ),
            ("100s", "heal = 'all'"),
        ]);
        for number in 1..60 {
            script += &steps(&[(
                &format!("{}s", 10 + number),
                &format!("restart = 'n{number}'"),
            )]);
        }
        let outcome = play(&(text + &script));
        met(&outcome);
        outcome.faults.streams
    };
    // Each member has a periodic push/pull once a minute.
    let idle = streams(260) - streams(200);
    assert!(idle < 120, "{idle}");
}

#[test]
fn an_event_from_the_moment_of_a_join_does_not_keep_causing_fetches() {
    let streams = |sent_at| {
        let text = "[run]\nplays = 1\nuntil = '60s'\n[cluster]\ncount = 4\nstart = 'joined'\n\
            [[step]]\nat = '12s'\nevery = '1s'\ntimes = 40\nevent = { nodes = 'n1', name = 'e{}', coalesce = false }\n";
        let script = steps(&[
            ("5s", "stop = 'n4'"),
            (
                sent_at,
                "event = { nodes = 'n1', name = 'deploy', coalesce = false }",
            ),
            ("10s", "restart = 'n4'"),
        ]);
        let outcome = play(&(text.to_owned() + &script));
        met(&outcome);
        outcome.faults.streams
    };
    let (earlier, at_the_join) = (streams("9s"), streams("10s"));
    assert!(at_the_join <= earlier + 3, "{earlier}, {at_the_join}");
}

#[test]
fn agents_that_meet_each_other_first_do_not_coalesce_their_replay() {
    for seed in 0..6 {
        let text = format!(
            "[run]\nplays = 1\nseed = {seed}\nuntil = '40s'\n[cluster]\ncount = 4\nstart = 'joined'\n\
            snapshot = true\nreplay = true\nretry_join = {{ targets = ['n1', 'n2', 'n3', 'n4'], replay = true }}\n\
            [[step]]\nat = '10s'\nevery = '2s'\ntimes = 5\n\
            event = {{ nodes = 'n1', name = 'deploy', payload = 'v{{}}', coalesce = true }}\n"
        );
        let script = steps(&[
            ("5s", "stop = ['n3', 'n4']"),
            ("25s", "restart = ['n3', 'n4']"),
        ]);
        met(&play(&(text + &script + &expects(&[&deploys("n3", 5)]))));
    }
}

#[test]
fn the_events_of_a_partition_coalesce_even_if_either_side_looks_like_serf() {
    for like_serf in ["'n3'", "['n1', 'n2']"] {
        let text = format!(
            "[run]\nplays = 1\nuntil = '120s'\n[cluster]\ncount = 3\nstart = 'joined'\n\
            [[node]]\nname = {like_serf}\nwire = 'memberlist'\n\
            [[step]]\nat = '15s'\nevery = '4s'\ntimes = 3\n\
            event = {{ nodes = 'n1', name = 'deploy', payload = 'v{{}}', coalesce = true }}\n"
        );
        let script = steps(&[("5s", "cut = [['n3'], '*']"), ("55s", "heal = 'all'")]);
        met(&play(&(text + &script + &expects(&[&deploys("n3", 1)]))));
    }
}
