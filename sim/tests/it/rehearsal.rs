//! The program as somebody uses it who has an incident and no checkout.

use std::process::Command;
use std::sync::atomic::AtomicBool;

use serde_json::Value;
use villein_sim::scenario::Scenario;
use villein_sim::search::trials::{self, trials};

use super::{expects, joined, play_with, steps};

/// Runs `sim` in an empty directory with the file `x.toml`. Returns the exit code, and stdout
/// followed by stderr.
pub(crate) fn sim(file: &str, words: &str) -> (i32, String) {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("x.toml"), file).expect("it is writable");
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
    let output = command
        .args(words.split(' '))
        .current_dir(&directory)
        .output()
        .expect("it starts");
    let [mut text, errors] =
        [output.stdout, output.stderr].map(|it| String::from_utf8(it).expect("UTF-8"));
    text.extend(
        errors
            .split_inclusive('\n')
            .filter(|line| !is_progress(line)),
    );
    (
        output.status.code().expect("an exit code"),
        // A path with blanks or backslashes is quoted.
        text.replace(env!("CARGO_BIN_EXE_sim"), "sim")
            .replace("'sim' ", "sim ")
            .replace("\"sim\" ", "sim "),
    )
}

/// Returns `true` for a line such as `3 of 20 seeds`, which only a slow machine prints.
pub(crate) fn is_progress(line: &str) -> bool {
    let words = Vec::from_iter(line.split_whitespace());
    matches!(
        words[..],
        [_, "of", _, "seeds" | "measurements"] | [_, "of", _, "simulated", "seconds"]
    )
}

fn example() -> String {
    sim("", "run --example").1
}

#[test]
fn the_example_fails_with_hashicorps_agents_and_not_with_villein() {
    let (code, table) = sim(
        &example(),
        "run x.toml --seeds 0..20 --against like=villein",
    );
    assert_eq!(code, 1);
    insta::assert_snapshot!("seeds", table);
    assert_eq!(
        sim(
            &example(),
            "run x.toml --seeds 0..20 --against like=villein --jobs 1"
        )
        .1,
        table
    );
    // The second configuration is a control, so it may fail.
    assert_eq!(
        sim(
            &example(),
            "run x.toml --seeds 0..5 --set like=villein --against like=serf-0.9"
        )
        .0,
        0
    );
}

#[test]
fn the_seed_to_look_at_fails_alone_at_the_time_that_the_table_has() {
    let (_, lines) = sim(
        &example(),
        "run x.toml --seeds 0..9 --set dead_reclaim=1m --format json",
    );
    let lines = Vec::from_iter(
        lines
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect(line)),
    );
    let repeat = lines[2]["repeat"].as_str().expect("a command");
    let (code, text) = sim(&example(), repeat.trim_start_matches("sim "));
    let worst = lines[0]["true_worst_ns"].as_u64().expect("a time");
    let worst = villein_sim::Seconds(std::time::Duration::from_nanos(worst));
    assert!(
        code == 1 && text.contains(&format!("met late, at {worst}")),
        "{text}"
    );
    assert!(
        repeat.ends_with("--set dead_reclaim=1m") && text.ends_with(&format!("{repeat}\n")),
        "{text}"
    );
}

#[test]
fn an_invalid_setting_is_named_with_its_cure() {
    for (setting, cure) in [
        (
            "like=serf",
            "setting like=serf: invalid value \"serf\" of like; did you mean \"serf-0.9\"? Expected: villein, serf-0.9",
        ),
        (
            "probe_intervall=2s",
            "setting probe_intervall=2s: unknown key \"probe_intervall\" in a setting; did you mean \"probe_interval\"?",
        ),
        ("loss=5", "setting loss=5: "),
        ("mtu=0", "setting mtu=0: mtu must be between 1 and"),
        ("encrypt", "setting encrypt: expected key=value"),
        ("=1", "setting =1: "),
        (
            "nat=true",
            "setting nat=true: nat describes single nodes: write it in a [[node]]",
        ),
        ("to=a", "setting to=a: a setting applies to all links"),
        (
            "config={suspicion_mult=4}",
            "setting config={suspicion_mult=4}: give each key of config as a setting of its own",
        ),
        (
            "retry_join.max=1",
            "setting retry_join.max=1: give the whole value",
        ),
    ] {
        for command in [
            "run x.toml --set wire=auto --set",
            "run x.toml --against",
            "tune --against",
        ] {
            let (code, text) = sim(&example(), &format!("{command} {setting}"));
            assert!(code == 2 && text.starts_with(cure), "{command}: {text}");
        }
    }
}

/// A crash that no expectation allows, after thousands of events.
fn late_mistake() -> String {
    joined("a b c", "400s", "")
        + "[[step]]\nat = \"1s\"\nevery = \"50ms\"\ntimes = 7000\nevent = { nodes = \"a\", name = \"tick\", coalesce = false, payload = \"{}\" }\n"
        + &steps(&[("349s", "crash = { nodes = \"c\", power = true }")])
        + &expects(&["never_events = [\"member-failed\"]"])
}

#[test]
fn a_late_failure_is_marked_right_after_its_event() {
    let (code, text) = sim(&late_mistake(), "run x.toml --set plays=1");
    let (before, mistake) = text.split_once(">>>  x.toml:").expect("a mark");
    assert!(
        code == 1 && before.contains("-7000]") && before.contains(": c failed"),
        "{text}"
    );
    let time = before
        .lines()
        .rfind(|line| line.ends_with("c failed"))
        .and_then(|line| line.split_whitespace().next());
    let said = |name| {
        mistake.contains(&format!(
            "at {} {name} reported c as failed",
            time.expect("a time")
        ))
    };
    assert!(said("a") || said("b"), "{text}");
}

#[test]
fn the_timeline_can_be_limited_to_a_node_with_its_log() {
    let (_, text) = sim(&example(), "run x.toml --node spare --logs");
    let (timeline, _) = text.split_once("\nWhat may explain").expect("a timeline");
    assert!(
        timeline.contains("spare: [INFO] serf: EventMemberJoin: a 10.0.0.1"),
        "{text}"
    );
    assert!(
        timeline.contains("heal all") && !timeline.contains("failed"),
        "{text}"
    );
    assert!(
        text.ends_with("sim run x.toml --seed 1 --node spare --logs info\n"),
        "{text}"
    );
    let (_, about) = sim(&example(), "run x.toml --node d");
    assert!(about.contains("spare: join a: contacted 1"), "{about}");
    assert!(
        about.contains("d (10.0.0.4) failed") && about.contains("d (10.0.0.5 on spare) joined"),
        "{about}"
    );
    let unknown = "unknown node \"e\" in --node; the cluster has a, b, c, d, spare\n";
    assert_eq!(
        sim(&example(), "run x.toml --node e"),
        (2, unknown.to_owned())
    );
}

#[test]
fn the_timeline_of_a_node_has_the_log_lines_of_others_about_it() {
    let text = joined("a b c", "20s", "") + &steps(&[("1s", "unplug = \"c\"")]);
    let (_, report) = sim(&text, "run x.toml --node c --logs");
    assert!(
        report.contains("a: [INFO] serf: EventMemberFailed: c"),
        "{report}"
    );
    assert!(
        !report.contains("a: [INFO] serf: EventMemberJoin: b"),
        "{report}"
    );
}

#[test]
fn options_that_would_mislead_are_refused_or_explained() {
    for (words, code, part) in [
        (
            "run x.toml --report ./x.toml",
            2,
            "--report would overwrite the scenario",
        ),
        (
            "run x.toml --set probe_timeout=5s",
            2,
            "(with probe_timeout=5s)",
        ),
        (
            "run x.toml --seeds 0..2 --against seed=4",
            1,
            "warning: B behaved exactly like A",
        ),
        (
            "run x.toml --against suspicion_mult=6 --against config.suspicion_mult=8",
            2,
            "setting suspicion_mult=6: a later --against has the same key",
        ),
        (
            "run x.toml --seeds 0..1 --set loss=1% --set dead_reclaim=off --against loss=2%",
            1,
            "\nB         dead_reclaim=off: loss=2%: ",
        ),
        (
            "run x.toml --set loss=1% --set link.loss=5%",
            2,
            "setting loss=1%: a later --set has the same key",
        ),
        (
            "sweep --shard 16/16",
            2,
            "expected a part from 0/16 to 15/16",
        ),
        (
            "tune --set until=1s",
            2,
            "setting until=1s: tune chooses until itself",
        ),
    ] {
        let (got, text) = sim(&example(), words);
        assert!(got == code && text.contains(part), "{words}: {text}");
    }
}

#[test]
#[ignore = "run by .ci/stress"]
fn slow_tune_names_its_settings_and_warns_if_they_change_nothing() {
    for (words, code, part) in [
        (
            "tune --nodes 3 --seeds 1 --set profile=local",
            0,
            "3 nodes, profile=local",
        ),
        (
            "tune --nodes 3 --seeds 1 --set profile=local --against persist=true",
            0,
            "warning: B has exactly the results of A",
        ),
    ] {
        let (got, text) = sim(&example(), words);
        assert!(got == code && text.contains(part), "{words}: {text}");
    }
}

#[test]
fn times_count_from_the_last_step_that_concerns_the_expectation() {
    let text = joined("a b c", "30s", "")
        + &steps(&[
            ("10s", "crash = \"c\""),
            ("11s", "wall_clock = { nodes = \"c\", by = \"1h\" }"),
            ("12s", "disk_full = \"a\""),
        ])
        + &expects(&["sees = { c = \"failed\" }"]);
    let (_, table) = sim(&text, "run x.toml --seeds 0..3");
    assert!(
        table.contains("due 20s after \"crash c\" at 10s"),
        "{table}"
    );
}

#[test]
fn the_table_says_how_long_each_configuration_was_played() {
    let text = joined("a b", "9s", "") + &expects(&["sees = { b = \"failed\" }"]);
    let (_, table) = sim(&text, "run x.toml --seeds 0..2 --against until=4s");
    let parts = [
        "still not met when the run ends at 9s",
        "B  (by 4s) FAILED in 2 of 2",
    ];
    assert!(parts.iter().all(|part| table.contains(part)), "{table}");
}

#[test]
fn the_table_of_an_interrupted_run_does_not_say_ok() {
    let text = joined("a b", "5s", &expects(&["converged = true"]));
    let scenario = [Scenario::parse("x.toml", &text).unwrap()];
    let results = trials(&scenario, 0..3, 1, &AtomicBool::new(true), &|_| {});
    assert_eq!(
        trials::text(&results).lines().last(),
        Some("stopped   after 0 of 3 seeds, without a failure so far")
    );
}

#[test]
fn an_expectation_can_be_due_at_the_start() {
    let text = joined("a b", "5s", "") + "[[expect]]\nby = \"0s\"\nsees = { a = \"alive\" }\n";
    let (code, table) = sim(&text, "run x.toml --seeds 0..2");
    assert!(code == 0 && table.contains("met immediately"), "{table}");
}

#[test]
fn a_setting_overrides_the_retry_join_of_a_single_node() {
    let text = r#"
        run = { until = "20s" }
        cluster = { nodes = ["a", "b"], start = "apart" }
        node = [{ name = "*", retry_join = { targets = "nobody.example" } }]
        expect = [{ sees = { "*" = "alive" } }]"#;
    assert_eq!(sim(text, "run x.toml").0, 1);
    let (code, report) = sim(text, "run x.toml --set retry_join={targets=\"a\"}");
    assert_eq!(code, 0, "{report}");
}

#[test]
fn a_setting_of_lifeguard_has_the_effect_of_that_key_in_the_file() {
    let file = |cluster: &str, node: &str| {
        let more = format!(
            "config = {{ {cluster} suspicion_max_mult = 1, ask_first = false }}\n\
             [[node]]\nname = \"b\"\nconfig = {{ {node} indirect_checks = 1 }}"
        );
        joined("a b c d", "20s", &more) + &steps(&[("1s", "crash = \"c\"")])
    };
    for (old, new) in [("upstream", "ours"), ("ours", "upstream")] {
        let [old_key, new_key] = [old, new].map(|value| format!("lifeguard = {value:?},"));
        for (before, after) in [
            (file("", ""), file(&new_key, "")),
            (file(&old_key, &old_key), file(&new_key, &new_key)),
        ] {
            let set = play_with(&before, &[&format!("lifeguard={new}")]);
            assert_eq!(set.digest, play_with(&after, &[]).digest, "{after}");
        }
    }
}

#[test]
fn a_setting_that_the_model_ignores_gets_a_warning_unless_its_nodes_become_villein() {
    let stays = joined("a b", "20s", "like = \"serf-0.9\"");
    let migrates =
        stays.clone() + &steps(&[("1s", r#"rolling = { nodes = "*", like = "villein" }"#)]);
    for (key, setting) in [
        ("refused_grace", "refused_grace=3s"),
        ("wire", "wire=native"),
        ("persist", "persist=true"),
    ] {
        assert_eq!(
            super::warnings(&play_with(&stays, &[setting])),
            [format!(
                "warning: {key} has no effect on nodes like serf-0.9"
            )]
        );
    }
    assert_eq!(
        super::warnings(&play_with(&migrates, &["refused_grace=3s"])),
        [""; 0]
    );
}

#[test]
fn a_step_that_a_node_refuses_fails_unless_the_refusal_is_expected() {
    let file = |verb| joined("a b", "5s", "like = \"serf-0.9\"") + &steps(&[("1s", verb)]);
    for (verb, part) in [
        (
            "rejoin = \"a\"",
            "the step had no effect at a (rejoin: refused",
        ),
        (
            r#"key = { nodes = "a", install = "second" }"#,
            "the step had no effect at a (keys install second: ",
        ),
    ] {
        let idle = play_with(&file(verb), &[]).idle_steps;
        assert!(
            matches!(&idle[..], [one] if one.problem.to_string().contains(part)),
            "{idle:?}"
        );
    }
    let expected = file("rejoin = \"a\"") + &expects(&["at = \"a\"\nreplies = \"not supported\""]);
    super::met(&play_with(&expected, &[]));
}

#[test]
fn a_host_can_lose_its_power_after_its_process_has_ended() {
    let off = r#"crash = { nodes = "c", power = true }"#;
    let file = joined("a b c", "15s", "")
        + &steps(&[("1s", "crash = \"c\""), ("1001ms", off), ("2s", off)]);
    let outcome = play_with(&file, &[]);
    assert_eq!(outcome.faults.refused, 0);
    let times = Vec::from_iter(outcome.idle_steps.iter().map(|it| it.at.as_nanos()));
    assert_eq!(times, [2_000_000_000]);
}

#[test]
fn the_reference_is_part_of_the_program() {
    let (code, text) = sim("", "help scenario");
    assert!(
        code == 0
            && text.contains("| `rolling` |")
            && text.contains("| `probe_interval` | 1s | 5s | 1s |"),
        "{text}"
    );
}
