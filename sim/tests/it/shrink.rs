//! Shrinking of failing scenarios. The result has no unneeded parts and is still the same incident.

use std::assert_matches;

use villein_sim::play::{Verdict, play_once};
use villein_sim::scenario::{Scenario, Steps};
use villein_sim::search::shrink::{ShrinkError, shrink};

const SERF: &[&str] = &["like=serf-0.9"];

/// A scenario with many steps. It fails only because `c` crashes and other nodes report the
/// failure, which an expectation forbids.
const BUSY: &str = r#"
[run]
seed = 9
until = "60s"

[cluster]
nodes = ["a", "b", "c", "d", "e", "f"]
start = "joined"
encrypt = true
snapshot = true
config = { push_pull_interval = "10s", coalesce = true }

[link]
delay = "1ms..20ms"
loss = "2%"
duplicate = "5%"

[[node]]
name = ["a", "b"]
tags = { role = "web" }

[[step]]
at = "3100ms"
event = { nodes = ["a"], name = "deploy", coalesce = false, payload = "{}", count = 3 }

[[step]]
at = "5250ms"
tags = { nodes = ["b"], set = { v = "2" } }

[[step]]
at = "9730ms"
crash = { nodes = ["c"], power = true }

[[step]]
at = "12s"
cut = [["a", "b"], ["d", "e", "f"]]

[[step]]
at = "14s"
heal = "all"

[[step]]
at = "40s"
restart = ["c"]

[[expect]]
never_events = ["member-failed"]

[[expect]]
converged = true
"#;

fn parsed(text: &str) -> Scenario {
    Scenario::parse("shrunk.toml", text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// Shrinks a scenario. Checks that the result fails by itself, and that it cannot be shrunk again.
fn shrunk(text: &str, settings: &[&str]) -> String {
    let settings = Vec::from_iter(settings.iter().map(ToString::to_string));
    let small = shrink("busy.toml", text, &settings, None, &|_, _, _| {}).expect("it fails");
    let scenario = parsed(&small);
    assert_eq!(
        play_once(&scenario, scenario.seed).verdict,
        Verdict::Failed,
        "{small}"
    );
    let again = shrink("small.toml", &small, &[], None, &|_, _, _| {}).expect("it fails");
    assert_eq!(again, small);
    small
}

fn assert_has(text: &str, stays: &[&str], goes: &[&str]) {
    for part in stays {
        assert!(text.contains(part), "{part} is missing:\n{text}");
    }
    for part in goes {
        assert!(!text.contains(part), "{part} is left:\n{text}");
    }
}

/// Shrinks an incident with a step that has no part in it. Checks that the result has fewer nodes
/// and steps, and still has the texts of `stays`.
fn incident(text: &str, settings: &[&str], stays: &[&str]) -> String {
    let text = format!(
        "{text}\n[[step]]\nat = \"2s\"\nevent = {{ nodes = \"*\", name = \"noise\", coalesce = false }}\n"
    );
    let small = shrunk(&text, settings);
    assert_has(&small, stays, &["noise"]);
    let (before, after) = (parsed(&text), parsed(&small));
    assert!(after.nodes.len() < before.nodes.len(), "{small}");
    small
}

#[test]
fn a_busy_scenario_shrinks_to_what_its_failure_needs() {
    insta::assert_snapshot!("shrunk", shrunk(BUSY, &[]));
}

const OLD_POD: &str = r#"
run = { until = "3m" }
cluster = { nodes = ["p0", "p1", "p2", "p3", "p4", "fresh"], start = "joined" }
node = [{ name = "fresh", down = true }]
step = [
    { at = "10s", cut = [["p0..p1", "p3..fresh"], ["p2"]] },
    { at = "60s", restart = { nodes = "fresh", as = "p2" } },
    { at = "2m", heal = "all" },
    { at = "2s", event = { nodes = "p0", name = "noise", coalesce = false } },
]
expect = [{ from = "2m", by = "2m10s", shutdown = ["p2"] }]
"#;

#[test]
fn an_old_pod_that_should_stop_keeps_its_outage_and_its_replacement() {
    let stays = [
        "cut",
        "as = \"p2\"",
        "heal",
        "down = true",
        "p2 did not shut down",
    ];
    assert_has(&shrunk(OLD_POD, SERF), &stays, &["noise", "p4"]);
}

#[test]
fn a_replaced_container_keeps_its_name_and_its_tags() {
    let text = r#"
        run = { until = "60s" }
        cluster = { nodes = ["web", "db", "cache", "spare"], retry_join = { targets = ["db", "cache"] } }
        node = [{ name = "spare", down = true, tags = { host = "db" } }]
        expect = [{ by = "24s", at = ["db", "cache"], tags = { web = { host = "db" } } }, { converged = true }]
        [[step]]
        at = "20s"
        crash = { nodes = "web", power = true }
        [[step]]
        at = "21s"
        restart = { nodes = "spare", as = "web" }"#;
    let stays = ["as = \"web\"", "down = true, tags = { host = \"db\" }"];
    incident(text, SERF, &stays);
}

#[test]
fn a_cleanup_during_an_outage_keeps_the_outage_its_end_and_the_force_leave() {
    let text = r#"
        run = { until = "4m" }
        cluster = { nodes = ["a1", "a2", "b1", "b2"], start = "joined", snapshot = true }
        expect = [{ by = "150s", sees = { "*" = "alive" } }]
        [[step]]
        at = "10s"
        cut = [["a1", "a2"], ["b1", "b2"]]
        [[step]]
        at = "60s"
        force_leave = { nodes = "a1", target = "b1" }
        [[step]]
        at = "60s"
        force_leave = { nodes = "a1", target = "b2" }
        [[step]]
        at = "60s"
        force_leave = { nodes = "b1", target = "a1" }
        [[step]]
        at = "60s"
        force_leave = { nodes = "b1", target = "a2" }
        [[step]]
        at = "2m"
        heal = "all""#;
    // With fewer nodes it would fail without the outage too, so they all stay.
    let stays = ["cut", "force_leave", "heal", "b1 left"];
    assert_has(&shrunk(text, SERF), &stays, &["snapshot"]);
}

#[test]
fn two_sites_without_a_link_keep_the_third_that_reaches_both() {
    let text = r#"
        run = { until = "2m" }
        cluster = { count = 13, start = "joined" }
        expect = [{ never_events = ["member-failed"] }]
        [[step]]
        at = "10s"
        cut = [["n1..n6"], ["n7..n12"]]"#;
    let small = shrunk(text, SERF);
    assert_has(&small, &["cut", "\"n13\""], &[]);
    assert!(parsed(&small).nodes.len() < 13, "{small}");
}

#[test]
fn pods_that_dns_has_misled_keep_the_means_to_find_each_other() {
    let text = r#"
        run = { until = "90s" }
        cluster = { count = 4, start = "apart", retry_join = { targets = ["peers.example"], interval = "5s" } }
        expect = [{ by = "55s", sees = { "*" = "alive" } }]
        [[step]]
        at = "0s"
        dns = { "peers.example" = ["n1", "n2", "n3", "n4"] }
        [[step]]
        at = "0s"
        cut = [["n1..n2"], ["n3..n4"]]
        [[step]]
        at = "30s"
        heal = "all""#;
    incident(text, SERF, &["retry_join", "dns", "cut", "heal"]);
}

/// No program, seed or deadline meets this expectation, so there is no witness.
#[test]
fn a_member_that_has_left_keeps_its_leave_and_the_event_that_it_misses() {
    let text = r#"
        run = { until = "30s" }
        cluster = { nodes = ["a", "b", "c"] }
        expect = [{ from = "14901ms", at = "b", events = { kind = "user", name = "calm", payload = "v1" } }]
        [[step]]
        at = "3400ms"
        leave = "b"
        [[step]]
        at = "14901ms"
        event = { nodes = "a", name = "calm", coalesce = false, payload = "v1" }"#;
    let stays = [
        "leave",
        "at = \"14901ms\"",
        "\"a\", name = \"calm\", coalesce = false, payload = \"v1\"",
    ];
    incident(text, &[], &stays);
}

/// There is no witness here either: the new process joins nobody.
#[test]
fn a_member_that_is_awaited_at_another_host_is_still_started_there() {
    let text = r#"
        run = { until = "40s" }
        cluster = { nodes = ["a", "b", "c", "z"] }
        node = [{ name = "z", down = true }]
        expect = [{ at = "b", addresses = { a = "z" } }]
        [[step]]
        at = "9s"
        leave = "a"
        [[step]]
        at = "20s"
        restart = { nodes = "z", as = "a", join = [] }"#;
    incident(text, &[], &["leave", "as = \"a\", join = []"]);
}

/// The deadline is too short for any program, but the event arrives later.
#[test]
fn an_event_that_arrives_late_is_still_sent() {
    let steps = BUSY.split("[[expect]]").next().unwrap_or_default();
    let text = format!(
        "{steps}[[step]]\nat = \"15s\"\nevent = {{ nodes = [\"a\"], name = \"calm\", coalesce = false }}\n\n\
         [[expect]]\nby = \"15001ms\"\nat = [\"f\"]\nevents = {{ kind = \"user\", name = \"calm\" }}\n"
    );
    insta::assert_snapshot!("shrunk_waiting", shrunk(&text, &[]));
}

/// HashiCorp's agent cannot read the native encoding, so the cluster cannot start joined.
#[test]
fn a_broken_rule_needs_no_step_and_no_expectation() {
    let text = format!("{BUSY}[[node]]\nname = \"d\"\nlike = \"serf-0.9\"\n");
    let small = shrunk(&text, &["wire=native"]);
    let goes = ["[[step]]", "[[expect]]", "[link]", "config", "role"];
    assert_has(&small, &["the cluster forms", "until = \"1s\""], &goes);
    assert_eq!(parsed(&small).nodes.len(), 2, "{small}");
}

const COMMENTED: &str = r#"# The head stays.

# This goes with its section.
[link]
delay = "1ms"

[run]
until = '1m'  # one minute

[cluster]
nodes = [
    "a", # the witness
    "b", # a bystander
    "c", # the victim
    "d",
    "e",
    "f",
    "g", # another bystander
]
# keep
encrypt = true
snapshot = true # not needed
tags_file = true # keep: as in production

[[step]] # keep
at = "2500ms"
event = { nodes = "d..f", name = "deploy", coalesce = false, payload = "v1" }

# This step is not needed.
[[step]]
at = "4s"
event = { nodes = "a", name = "noise", coalesce = false }

# The cause.
[[step]]
crash = { power = true, nodes = ["c"] } # at night
at = "0m9s"

[[expect]]
at = "a"
never_events = ["member-failed"]

# keep
[[expect]]
by = "8s"
at = "a"
sees = { c = "alive" }
# The end stays.
"#;

#[test]
fn comments_stay_with_their_lines_and_keep_protects_a_line_and_its_nodes() {
    insta::assert_snapshot!("shrunk_commented", shrunk(COMMENTED, &[]));
}

#[test]
fn a_file_from_windows_shrinks_like_any_other_and_keeps_its_line_ends() {
    let folder = tempfile::tempdir().expect("a folder");
    let text = format!("\u{feff}{}", COMMENTED.replace('\n', "\r\n"));
    std::fs::write(folder.path().join("busy.toml"), text).expect("a file");
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_sim"))
        .args([
            "shrink",
            "busy.toml",
            "--seed",
            "3",
            "--set",
            "like=serf-0.9",
        ])
        .current_dir(folder.path())
        .output()
        .expect("sim runs");
    let expected = shrunk(COMMENTED, &["like=serf-0.9", "seed=3"]).replace('\n', "\r\n");
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
}

#[test]
fn settings_override_those_of_single_nodes_and_links_as_in_a_run() {
    let text = r#"
        run = { until = "20s" }
        cluster = { nodes = ["a", "b"], start = "joined" }
        expect = [{ never_events = ["member-failed"] }]
        [[node]] # keep
        name = "*"
        config = { probe_interval = "1h" }
        [link]
        block = "none""#;
    let small = shrunk(text, &["probe_interval=1s", "block=all", "until=30s"]);
    assert_has(&small, &["block = \"all\"", "probe_interval = \"1s\""], &[]);
}

#[test]
fn a_setting_for_all_links_leaves_the_rules_for_some_alone_as_in_a_run() {
    for (links, later) in [
        ("[[link]]\nblock = \"udp\"\n[[link]]", ""),
        ("[[link]]", "[[link]]\ndelay = \"1ms\""),
        ("[link]", ""),
    ] {
        let text = format!(
            r#"
            run = {{ until = "30s" }}
            cluster = {{ nodes = ["a", "b", "c"], start = "joined" }}
            expect = [{{ never_events = ["member-failed"] }}]
            {links}
            to = "c"
            block = "all"
            {later}"#
        );
        assert_has(&shrunk(&text, &["block=none"]), &["to = \"c\""], &[]);
    }
}

#[test]
fn a_crash_stays_even_if_loss_alone_can_make_the_member_fail() {
    let text = r#"
        run = { until = "60s" }
        cluster = { count = 4 }
        step = [{ at = "20s", crash = { nodes = "n3", power = true } }]
        expect = [{ by = "32s", at = "n1", sees = { n3 = "failed" } }]"#;
    assert_has(&shrunk(text, &["link.loss=90%"]), &["crash"], &[]);
}

#[test]
fn a_setting_of_lifeguard_is_written_in_the_place_of_the_files_own() {
    let text = r#"
        run = { until = "30s" }
        cluster = { count = 3, start = "joined" }
        step = [{ at = "1s", crash = "n3" }]
        expect = [{ by = "5s", at = "n1", sees = { n3 = "failed" } }]
        [[node]]
        name = "n1..n2"
        config = { lifeguard = "ours" } # keep"#;
    let small = shrunk(text, &["lifeguard=upstream"]);
    assert_has(&small, &["lifeguard = \"upstream\" } # keep"], &["ours"]);
}

#[test]
fn a_scenario_that_does_not_fail_or_cannot_be_read_is_not_shrunk() {
    let passes = BUSY.replace(
        "never_events = [\"member-failed\"]",
        "never_events = [\"member-reap\"]",
    );
    assert_matches!(
        shrink("busy.toml", &passes, &[], None, &|_, _, _| {}),
        Err(ShrinkError::Passes)
    );
    let bad = BUSY.replace("crash", "crsh");
    let Err(ShrinkError::Scenario(error)) = shrink("busy.toml", &bad, &[], None, &|_, _, _| {})
    else {
        panic!("it is read")
    };
    assert!(error.to_string().starts_with("busy.toml:"), "{error}");
}

#[test]
fn the_earliest_mistake_is_kept_wherever_its_expectation_stands() {
    let text = super::joined("a b c", "60s", "")
        + &super::steps(&[("1s", "crash = \"c\"")])
        + &super::expects(&[
            "never_events = [\"member-leave\", \"member-reap\"]",
            "by = \"30s\"\nsees = { c = \"alive\" }",
            "never_events = [\"member-failed\"]",
        ]);
    let small = shrink("x.toml", &text, &[], None, &|_, _, _| {}).expect("it fails");
    assert_eq!(small.matches("[[expect]]").count(), 1, "{small}");
    assert!(
        small.contains("[\"member-failed\"]") && small.contains("crash"),
        "{small}"
    );
}

/// Returns a scenario in which `a` asks all five members at 5 s, after a fault.
fn asking(fault: &str, command: &str, expect: &str) -> String {
    let command = format!("{command} = {{ nodes = 'a', name = 'up' }}");
    super::joined("a b c d e", "90s", "answers = { up = 'yes' }")
        + &super::steps(&[("4s", fault), ("5s", &command)])
        + &super::expects(&[&format!("at = 'a'\n{expect}")])
}

#[test]
#[ignore = "run by .ci/stress"]
fn slow_the_result_passes_without_its_faults() {
    for fault in ["cut = [['a..c'], ['d', 'e']]", "crash = ['d', 'e']"] {
        for (command, expect, nodes) in [
            ("run", "replies = '5 ok'", 5),
            ("query", "answers = { name = 'up', min = 4 }", 4),
        ] {
            let small = shrunk(&asking(fault, command, expect), &[]);
            let mut scenario = parsed(&small);
            assert_eq!(scenario.nodes.len(), nodes, "{small}");
            scenario.steps = Steps::new(scenario.steps[1..].to_vec());
            super::met(&play_once(&scenario, scenario.seed));
        }
    }
}

#[test]
fn a_count_that_no_variant_reaches_keeps_all_nodes() {
    let text = asking("heal = 'all'", "run", "replies = '5 ok'")
        + "[[node]]\nname = 'e'\nanswers = { up = { payload = '', exit = 1 } }";
    assert_eq!(parsed(&shrunk(&text, &[])).nodes.len(), 5);
}

#[test]
fn a_leave_counts_as_a_fault() {
    let text = "run = { until = '60s' }\n[cluster]\ncount = 5\nstart = 'joined'\n\
        [[step]]\nat = '5s'\nleave = 'n5'\n\
        [[step]]\nat = '20s'\nquery = { nodes = 'n2..n5', name = 'e' }\n\
        [[expect]]\nat = 'n1'\nevents = { kind = 'query', name = 'e', count = 4 }\n";
    let mut scenario = parsed(&shrunk(text, &[]));
    scenario.steps = Steps::new(scenario.steps[1..].to_vec());
    super::met(&play_once(&scenario, scenario.seed));
}

#[test]
fn out_says_what_was_written() {
    let (code, text) = super::rehearsal::sim(BUSY, "shrink x.toml --out small.toml");
    assert_eq!(code, 0);
    assert!(
        text.starts_with("wrote small.toml: kept ") && text.ends_with(" of 6 steps\n"),
        "{text}"
    );
}

#[test]
fn nodes_are_removed_from_the_middle_of_a_range() {
    let text = super::joined("n1..n5", "30s", "")
        + &super::steps(&[("1s", "crash = 'n5'")])
        + &super::expects(&["at = 'n1'\nnever_events = ['member-failed']"]);
    assert_has(&shrunk(&text, &[]), &[r#"["n1", "n5"]"#], &[]);
}
