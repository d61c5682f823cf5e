//! Retry-join in a simulated network: obstacles, late dials and their events.

use villein_sim::search::random;
use villein_testing::repetitions;

use super::{expects, joined, met, play, steps};

/// Returns a scenario in which `new` starts at 20 s with these targets. `near` is alone. `far` is in a
/// cluster of the implementation `like`, and a balancer at 10.8.0.1 leads to it.
fn two_groups(like: &str, targets: &[&str]) -> String {
    format!(
        "[run]\nuntil = '120s'\n[cluster]\nnodes = ['new', 'near', 'far', 'far2']\nstart = 'apart'\n\
        [[node]]\nname = 'new'\ndown = true\nretry_join = {{ targets = {targets:?} }}\n\
        [[node]]\nname = ['far', 'far2']\nlike = {like:?}\n[[node]]\nname = 'far'\nbalancer = '10.8.0.1'\n"
    ) + &steps(&[
        ("0s", "join = { nodes = 'far2', targets = 'far' }"),
        ("20s", "restart = 'new'"),
    ])
}

fn handles(name: &str, count: u32) -> String {
    format!("at = 'new'\nevents = {{ kind = 'user', name = {name:?}, count = {count} }}")
}

#[test]
fn new_agents_pass_each_obstacle_of_the_sweep() {
    for number in repetitions(12, 0..100) {
        met(&play(&random::scenario(16 * number + 11)));
    }
}

#[test]
fn a_late_dial_skips_only_the_old_events_of_another_group() {
    for like in ["villein", "serf-0.9"] {
        let text = two_groups(like, &["near", "10.9.0.1", "10.8.0.1"])
            + &steps(&[
                (
                    "1s",
                    "event = { nodes = 'far', name = 'old', coalesce = false, count = 9 }",
                ),
                (
                    "22s",
                    "event = { nodes = 'near', name = 'new', coalesce = false }",
                ),
                // The clock of `near` is still behind that of `far`.
                (
                    "24.52s",
                    "event = { nodes = 'near', name = 'new', coalesce = false }",
                ),
                (
                    "26s",
                    "event = { nodes = 'far', name = 'new', coalesce = false }",
                ),
            ])
            + &expects(&[
                "at = 'new'\nby = '21s'\nlogs = 'Synced with 1 '",
                "at = 'new'\nby = '25s'\nsees = { far = 'alive' }",
                &handles("old", 0),
                &handles("new", 3),
            ]);
        met(&play(&text));
    }
}

#[test]
fn a_late_dial_also_skips_the_old_events_that_its_peer_lacks() {
    let text = two_groups("serf-0.9", &["near", "10.8.0.1"])
        + &steps(&[
            (
                "1s",
                "event = { nodes = 'far2', name = 'old', coalesce = false }",
            ),
            ("9s", "restart = { nodes = 'far', join = 'far2' }"),
        ])
        + &expects(&["converged = true", &handles("old", 0)]);
    met(&play(&text));
}

#[test]
fn a_late_dial_brings_the_new_events_of_the_joined_group() {
    for like in ["villein", "serf-0.9"] {
        let text = two_groups(like, &["far", "10.9.0.1", "10.8.0.1"])
            + &steps(&[
                ("21s", "link = { block = 'udp' }"),
                (
                    "22s",
                    "event = { nodes = 'far', name = 'new', coalesce = false }",
                ),
            ])
            + &expects(&[&handles("new", 1)]);
        met(&play(&text));
    }
}

#[test]
fn only_the_log_line_of_a_join_waits_for_a_slow_name() {
    for (answer, exchanges) in [("['far']", 2), ("'i/o timeout'", 1), ("['10.9.0.1']", 1)] {
        let dns = format!("dns = {{ 'far.example' = {{ answer = {answer}, after = '30s' }} }}");
        let text = two_groups("villein", &["far.example", "near"])
            + &steps(&[("0s", &dns)])
            + &expects(&[
                "at = 'new'\nby = '21s'\nsees = { near = 'alive' }",
                "at = 'new'\nby = '50s'\nsees = { far = 'none' }",
                &format!("at = 'new'\nfrom = '50s'\nby = '51s'\nlogs = 'Synced with {exchanges} '"),
                "at = 'new'\nlogs = { contains = 'Join completed', count = 1 }",
            ]);
        met(&play(&text));
    }
}

#[test]
fn after_five_exchanges_only_a_name_gets_one_of_its_own() {
    let addresses = "'m1', 'm2', 'm3', 'm4', 'm5', 'm6', 'm7', 'm8'";
    let dns = format!(
        "dns = {{ 'all.example' = [{addresses}], 'last.example' = ['m8'], 'own.example' = ['new'], \
        'slow.example' = {{ answer = ['new', {addresses}], after = '2s' }} }}"
    );
    for (targets, exchanges) in [
        (addresses.to_owned(), 5),
        ("'all.example'".to_owned(), 5),
        ("'all.example', 'own.example'".to_owned(), 5),
        ("'all.example', 'last.example'".to_owned(), 6),
        ("'all.example', 'slow.example'".to_owned(), 6),
        (format!("{addresses}, 'slow.example'"), 6),
    ] {
        let has_names = targets.contains(".example");
        let text = format!(
            "[run]\nuntil = '30s'\n[[link]]\ndelay = '1ms'\n\
            [[link]]\nto = 'm8'\ndelay = '50ms'\n\
            [cluster]\nnodes = ['new', 'm1..m8']\nstart = 'joined'\n\
            [[node]]\nname = 'new'\ndown = true\nretry_join = {{ targets = [{targets}] }}\n"
        ) + &steps(has_names.then_some(("0s", &*dns)).as_slice())
            + &steps(&[("20s", "restart = { nodes = 'new', join = [] }")])
            + &expects(&[&format!("at = 'new'\nlogs = 'Synced with {exchanges} '")]);
        met(&play(&text));
    }
}

#[test]
fn a_late_dial_brings_the_missed_events_of_a_member_from_the_snapshot() {
    let text = two_groups("villein", &["near", "far"])
        + "[[node]]\nname = 'new'\nsnapshot = true\n"
        + &steps(&[
            (
                "25s",
                "event = { nodes = 'far', name = 'handled', coalesce = false }",
            ),
            ("30s", "crash = ['new', 'near']"),
            (
                "35s",
                "event = { nodes = 'far', name = 'missed', coalesce = false }",
            ),
            ("80s", "link = { to = ['far', 'far2'], delay = '50ms' }"),
            ("80s", "restart = { nodes = ['near', 'new'], join = [] }"),
        ])
        + &expects(&[&handles("handled", 1), &handles("missed", 1)]);
    met(&play(&text));
}

#[test]
fn a_new_member_at_a_further_target_does_not_cost_the_events_of_a_partition() {
    let cluster = "[run]\nuntil = '120s'\n\
        [cluster]\nnodes = ['new', 'near', 'far', 'fresh']\nstart = 'apart'\n\
        [[node]]\nname = ['new', 'fresh']\ndown = true\n\
        [[node]]\nname = 'new'\nsnapshot = true\nretry_join = { targets = ['near', 'fresh.example'] }\n";
    let handled = (
        "10s",
        "event = { nodes = 'far', name = 'handled', coalesce = false }",
    );
    let other = (
        "35s",
        "event = { nodes = 'fresh', name = 'other', coalesce = false, count = 2 }",
    );
    for (events, heal_at) in [
        (&[][..], "45s"),
        (&[handled], "45s"),
        (&[handled, other], "60s"),
    ] {
        let text = cluster.to_owned()
            + &steps(events)
            + &steps(&[
                ("0s", "join = { nodes = 'near', targets = 'far' }"),
                ("2s", "restart = 'new'"),
                ("15s", "crash = 'new'"),
                ("15s", "cut = [['far'], ['new', 'near', 'fresh']]"),
                (
                    "20s",
                    "event = { nodes = 'far', name = 'missed', coalesce = false, count = 5 }",
                ),
                ("30s", "restart = { nodes = 'fresh', join = [] }"),
                (
                    "30s",
                    "dns = { 'fresh.example' = { answer = ['fresh'], after = '2s' } }",
                ),
                ("40s", "restart = { nodes = 'new', join = [] }"),
                (heal_at, "heal = 'all'"),
            ])
            + &expects(&[&handles("missed", 5)]);
        met(&play(&text));
    }
}

#[test]
fn why_reports_an_agent_that_has_reached_only_itself_while_a_name_hangs() {
    let text = two_groups("villein", &["new", "far.example"])
        + &steps(&[
            (
                "0s",
                "dns = { 'far.example' = { answer = ['far'], after = '60s' } }",
            ),
            ("25s", "why = 'new'"),
        ])
        + &expects(&[
            "at = 'new'\nreplies = 'It waits for the addresses of far.example'",
            "at = 'new'\nfrom = '80s'\nlogs = 'Synced with 2 '",
        ]);
    met(&play(&text));
}

#[test]
fn a_member_that_moves_keeps_looking_for_those_that_were_forced_out() {
    let text = joined("a b", "200s", "")
        + &steps(&[
            ("1s", "cut = [['a'], ['b']]"),
            ("50s", "force_leave = { nodes = 'a', target = 'b' }"),
            ("50s", "force_leave = { nodes = 'b', target = 'a' }"),
            ("100s", "move = 'b'"),
            ("150s", "heal = 'all'"),
        ])
        + &expects(&["sees = { '*' = 'alive' }"]);
    met(&play(&text));
}

#[test]
fn a_host_that_comes_up_during_its_late_dial_is_joined_only_if_it_is_still_listed() {
    for (answer, status) in [("['near', 'far']", "alive"), ("['near']", "none")] {
        let text = two_groups("villein", &["seeds.example"])
            + &steps(&[
                ("0s", "dns = { 'seeds.example' = ['near', 'far'] }"),
                ("19s", "cut = [['far'], ['new']]"),
                ("21s", &format!("dns = {{ 'seeds.example' = {answer} }}")),
                ("21s", "heal = 'all'"),
            ])
            + &expects(&[&format!(
                "at = 'new'\nby = '23s'\nsees = {{ far = {status:?} }}"
            )]);
        met(&play(&text));
    }
}

#[test]
fn a_group_that_has_grown_is_not_taken_for_another_one() {
    let text = two_groups("serf-0.9", &["far", "10.9.0.1", "10.8.0.1"])
        + "[[node]]\nname = 'near'\nlike = 'serf-0.9'\n"
        + &steps(&[
            ("21s", "join = { nodes = 'near', targets = 'far' }"),
            ("23s", "link = { to = 'new', block = 'udp' }"),
            (
                "23s",
                "event = { nodes = 'far', name = 'new', coalesce = false }",
            ),
            ("26s", "link = { block = 'none' }"),
        ])
        + &expects(&[&handles("new", 1)]);
    met(&play(&text));
}

#[test]
fn a_group_that_was_out_of_reach_at_first_brings_its_events() {
    let text = two_groups("villein", &["near", "10.9.0.1", "10.9.0.2", "far"])
        + &steps(&[
            ("19s", "cut = [['far'], ['new']]"),
            (
                "21s",
                "event = { nodes = 'far', name = 'new', coalesce = false }",
            ),
            ("25s", "heal = 'all'"),
        ])
        + &expects(&[&handles("new", 1)]);
    met(&play(&text));
}

#[test]
fn an_attempt_skips_old_events_after_an_operator_has_made_the_first_contact() {
    for targets in [&["10.9.0.1", "10.8.0.1"][..], &["far.example"]] {
        let dns = "dns = { 'far.example' = { answer = ['far'], after = '3s' } }";
        let has_name = targets == ["far.example"];
        let text = two_groups("serf-0.9", targets)
            + &steps(has_name.then_some(("0s", dns)).as_slice())
            + &steps(&[
                (
                    "2s",
                    "event = { nodes = 'far', name = 'old', coalesce = false, count = 5 }",
                ),
                (
                    "2s",
                    "event = { nodes = 'near', name = 'other', coalesce = false }",
                ),
                ("21s", "join = { nodes = 'new', targets = 'near' }"),
            ])
            + &expects(&["converged = true", &handles("old", 0)]);
        met(&play(&text));
    }
}

#[test]
fn a_late_dial_does_not_undo_a_leave() {
    let text = two_groups(
        "villein",
        &[
            "far", "10.9.0.1", "10.9.0.2", "10.9.0.3", "10.9.0.4", "near",
        ],
    ) + &steps(&[
        ("19s", "crash = 'near'"),
        ("21s", "restart = { nodes = 'near', join = 'far' }"),
        ("23s", "leave = 'near'"),
        ("31s", "restart = { nodes = 'near', join = [] }"),
    ]) + &expects(&["at = 'new'\nsees = { near = 'left' }"]);
    met(&play(&text));
}

#[test]
fn an_agent_that_loses_its_seed_does_not_wait_for_its_late_dials() {
    let dead = Vec::from_iter((1..60).map(|number| format!("10.9.0.{number}")));
    let targets = Vec::from_iter(dead.iter().map(String::as_str).chain(["near", "far"]));
    let text = two_groups("villein", &targets)
        + &steps(&[
            ("19s", "cut = [['far'], ['new']]"),
            ("25s", "leave = 'near'"),
            ("30s", "heal = 'all'"),
        ])
        + &expects(&["at = 'new'\nby = '95s'\nsees = { far = 'alive' }"]);
    met(&play(&text));
}

#[test]
fn a_late_dial_still_skips_old_events_after_the_retry_interval() {
    let text = two_groups("serf-0.9", &["10.8.0.2", "far.example"])
        + "[[node]]\nname = 'near'\nbalancer = '10.8.0.2'\n"
        + &steps(&[
            (
                "0s",
                "dns = { 'far.example' = { answer = ['far'], after = '70s' } }",
            ),
            (
                "2s",
                "event = { nodes = 'far', name = 'old', coalesce = false, count = 5 }",
            ),
        ])
        + &expects(&["converged = true", &handles("old", 0)]);
    met(&play(&text));
}

#[test]
fn the_first_member_without_ages_does_not_make_its_group_another_one() {
    for without_ages in [
        "[[node]]\nname = 'near'\nlike = 'serf-0.9'\n",
        "[[node]]\nname = ['new', 'near', 'far', 'far2']\nwire = 'memberlist'\n",
    ] {
        let text = two_groups("villein", &["far", "10.9.0.1", "10.8.0.1"])
            + without_ages
            + &steps(&[
                ("21s", "join = { nodes = 'near', targets = 'far' }"),
                ("23s", "link = { to = 'new', block = 'udp' }"),
                (
                    "24.4s",
                    "event = { nodes = 'far', name = 'new', coalesce = false }",
                ),
                ("26s", "link = { block = 'none' }"),
            ])
            + &expects(&[&handles("new", 1)]);
        met(&play(&text));
    }
}

#[test]
fn a_small_mtu_does_not_hide_an_agent_from_itself() {
    for seed in 0..5 {
        let text = format!(
            "[run]\nseed = {seed}\nuntil = '60s'\n[link]\nmtu = 66\n\
            [cluster]\nnodes = ['a', 'd']\nstart = 'joined'\nretry_join = {{ targets = ['a'], interval = '5s' }}\n"
        ) + &steps(&[("30s", "move = { nodes = 'd', keep_old = true }")])
            + &expects(&["shutdown = []"]);
        met(&play(&text));
    }
}

#[test]
fn agents_that_start_together_skip_the_old_events_of_a_group_without_ages() {
    for without_ages in [
        "name = ['far', 'far2']\nlike = 'serf-0.9'",
        "name = ['a', 'b', 'c', 'd', 'far', 'far2']\nwire = 'memberlist'",
    ] {
        for seed in 0..5 {
            let text = format!(
                "[run]\nseed = {seed}\nuntil = '70s'\n[link]\ndelay = '1ms..3ms'\n\
                [cluster]\nnodes = ['a', 'b', 'c', 'd', 'far', 'far2']\nstart = 'apart'\n\
                [[node]]\nname = ['a', 'b', 'c', 'd']\ndown = true\n\
                retry_join = {{ targets = ['a', 'b', 'c', 'd', 'far'] }}\n[[node]]\n{without_ages}\n"
            ) + &steps(&[
                ("0s", "join = { nodes = 'far2', targets = 'far' }"),
                ("1s", "join = { nodes = 'far', targets = 'far2' }"),
                (
                    "2s",
                    "event = { nodes = 'far', name = 'old', coalesce = false, count = 5 }",
                ),
                ("20s", "restart = ['a', 'b', 'c', 'd']"),
            ]) + &expects(&[
                "converged = true",
                "from = '20s'\nevents = { kind = 'user', count = 0 }",
            ]);
            met(&play(&text));
        }
    }
}

#[test]
fn a_late_dial_skips_nothing_after_a_join_with_replay() {
    let text = two_groups("villein", &["near", "10.9.0.1", "10.8.0.1"])
        + &steps(&[
            (
                "1s",
                "event = { nodes = 'far', name = 'old', coalesce = false, count = 5 }",
            ),
            (
                "22s",
                "join = { nodes = 'new', targets = 'near', replay = true }",
            ),
        ])
        + &expects(&[&handles("old", 5)]);
    met(&play(&text));
}

#[test]
fn an_agent_with_a_peer_keeps_searching_after_a_balancer_has_led_to_itself() {
    let targets = [
        "10.9.0.1", "10.8.0.2", "far", "10.9.0.2", "10.9.0.3", "10.9.0.4",
    ];
    let text = two_groups("villein", &targets)
        + "[[node]]\nname = 'new'\nbalancer = '10.8.0.2'\n"
        + &steps(&[
            ("19s", "cut = [['far'], ['new']]"),
            ("21s", "join = { nodes = 'near', targets = 'new' }"),
            ("30s", "heal = 'all'"),
        ])
        + &expects(&["at = 'new'\nby = '38s'\nsees = { far = 'alive' }"]);
    met(&play(&text));
}

#[test]
fn an_agent_that_is_left_alone_rejoins_its_seed_during_the_late_dials() {
    let dead = Vec::from_iter((1..60).map(|number| format!("10.9.0.{number}")));
    let targets = Vec::from_iter(dead.iter().map(String::as_str).chain(["near"]));
    let text = two_groups("villein", &targets)
        + &steps(&[
            ("25s", "leave = 'near'"),
            ("40s", "restart = { nodes = 'near', join = [] }"),
        ])
        + &expects(&["at = 'new'\nby = '95s'\nsees = { near = 'alive' }"]);
    met(&play(&text));
}

#[test]
fn an_agent_that_is_left_alone_still_skips_the_old_events_behind_a_slow_name() {
    let text = two_groups("serf-0.9", &["near", "far.example"])
        + &steps(&[
            (
                "0s",
                "dns = { 'far.example' = { answer = ['far'], after = '70s' } }",
            ),
            (
                "2s",
                "event = { nodes = 'far', name = 'old', coalesce = false, count = 5 }",
            ),
            ("22s", "leave = 'near'"),
        ])
        + &expects(&["at = 'new'\nsees = { far = 'alive' }", &handles("old", 0)]);
    met(&play(&text));
}

#[test]
fn members_that_restart_together_from_snapshots_get_the_missed_events() {
    for seed in 10..20 {
        let text = format!(
            "[run]\nseed = {seed}\nuntil = '200s'\n[cluster]\nnodes = ['a', 'b', 'c', 'd']\n\
            start = 'joined'\nsnapshot = true\nretry_join = {{ targets = ['a'], interval = '5s' }}\n"
        ) + &steps(&[
            ("7s", "crash = 'd'"),
            (
                "10s",
                "event = { nodes = 'b', name = 'deploy', coalesce = false }",
            ),
            ("15s", "crash = 'b'"),
            (
                "18s",
                "event = { nodes = 'c', name = 'deploy', coalesce = false }",
            ),
            ("112181ms", "restart = ['b', 'd']"),
        ]) + &expects(&["delivered = true"]);
        met(&play(&text));
    }
}
