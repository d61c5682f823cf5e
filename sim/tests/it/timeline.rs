//! The folded timeline of `sim run`, and the flags that select from it.

use super::{joined, run, steps};

/// Returns the lines of the timeline before its final views, without their times.
fn timeline(scenario: &str, flags: &str) -> Vec<String> {
    let (code, text) = run(scenario, &format!("--set plays=1 {flags}"));
    assert_eq!(code, 0, "{text}");
    let lines = text.split("\n\n").nth(1).unwrap().lines();
    let lines = lines.map(|line| line[11..].to_owned());
    lines.take_while(|line| line != "final views").collect()
}

#[track_caller]
fn assert_has(lines: &[String], wanted: &[&str]) {
    for line in wanted {
        assert!(lines.iter().any(|it| it == line), "{line}: {lines:#?}");
    }
}

fn halves(heal: &str) -> String {
    let steps = steps(&[("10s", "cut = [['n1..n25'], '*']"), (heal, "heal = 'all'")]);
    joined("n1..n50", "70s", &steps)
}

#[test]
fn a_large_partition_fits_on_one_screen() {
    let lines = timeline(&halves("60s"), "");
    assert!(lines.len() <= 15, "{lines:#?}");
    assert_has(
        &lines,
        &[
            "cut n[1-25] | n[26-50]",
            "n[1-25]: n[26-50] failed",
            "heal all",
            "n[26-50]: n[1-25] joined",
        ],
    );
    let full = timeline(&halves("60s"), "--timeline=full --set coalesce=false");
    assert!(full.len() > 400);
    assert_has(&full, &["heal all"]);
    let (_, json) = run(&halves("60s"), "--format=json --set plays=1");
    assert!(
        json.contains(r#""text":"cut n1,n2,… (25) | n26,n27,… (25)""#) && !json.contains("n[1-25]")
    );
}

#[test]
fn views_that_differ_are_counted() {
    let steps = steps(&[(
        "1s",
        "cut = ['n1', 'n2', 'n3', 'n4', 'n5', 'n6', 'n7', 'n8', 'n9', '*']",
    )]);
    let scenario = joined("n1..n10", "40s", &steps);
    let (_, json) = run(&scenario, "--format=json");
    let counts = (1..=10).map(|n| {
        json.matches(&format!(r#""member-failed","node":"n{n}""#))
            .count()
    });
    let (least, most) = (counts.clone().min().unwrap(), counts.max().unwrap());
    let share = if least == most {
        most.to_string()
    } else {
        format!("{least} to {most}")
    };
    let lines = timeline(&scenario, "");
    let failed = Vec::from_iter(lines.iter().filter(|it| it.contains(" failed")));
    assert!(
        matches!(failed[..], [line] if line.starts_with(&format!("n[1-10]: {share} of "))),
        "{lines:#?}"
    );
}

#[test]
fn a_flap_is_not_merged_with_a_single_failure() {
    let steps = steps(&[
        ("1s", "crash = 'c'\nevery = '30s'\ntimes = 3"),
        ("20s", "restart = 'c'\nevery = '30s'\ntimes = 3"),
        ("25s", "crash = 'd'"),
    ]);
    let lines = timeline(&joined("a b c d", "90s", &steps), "");
    assert_has(
        &lines,
        &["crash c (3 times, every 30s)", "a,b: c failed (2 times)"],
    );
}

#[test]
fn suspicions_refutations_and_failed_joins_are_shown() {
    let pause = steps(&[("5s", "pause = 'd'"), ("8s", "resume = 'd'")]);
    assert_eq!(
        timeline(&joined("a b c d", "20s", &pause), ""),
        [
            "pause d",
            "b: d suspected",
            "resume d",
            "d: refuted a suspicion"
        ]
    );
    let retries = "run = { until = '18s' }\n[cluster]\nnodes = ['web']\nretry_join = { targets = ['seed.example'], interval = '5s' }";
    for like in ["villein", "serf-0.9"] {
        assert_eq!(
            timeline(retries, &format!("--set like={like}")),
            ["web: 4 attempts to join seed.example failed: no such host"]
        );
    }
    assert!(
        timeline(retries, "--logs")
            .iter()
            .any(|it| it.ends_with("no such host, retrying in 5s"))
    );
}

#[test]
fn a_flood_of_lines_hides_no_step() {
    let steps = steps(&[
        (
            "1s",
            "event = { nodes = 'a', name = 'e{}', coalesce = false, count = 300 }",
        ),
        ("9s", "leave = 'b'"),
    ]);
    let lines = timeline(&joined("a b", "15s", &steps), "--logs debug");
    assert_has(&lines, &["a,b: event e1..300", "leave b", "a: b left"]);
    assert!(
        lines
            .iter()
            .any(|it| it.ends_with("--timeline=full shows them"))
    );
}

#[test]
fn a_span_and_nodes_can_be_selected() {
    let events = steps(&[(
        "1s",
        "event = { nodes = 'n1', name = 'e{}', coalesce = false }\nevery = '1s'\ntimes = 9",
    )]);
    let scenario = joined("n1..n4", "10s", &events);
    assert_eq!(
        timeline(&scenario, "--from 3s --to 5s --node n[1,3],n4"),
        [
            "event e3 at n1 (3 times, every 1s)",
            "n1,n3,n4: event e3..5"
        ]
    );
    assert_eq!(run(&scenario, "--from 11s").0, 2);
    assert_eq!(run(&scenario, "--from 5s --to 4s").0, 2);
}

#[test]
fn text_from_a_scenario_cannot_command_a_terminal_or_forge_a_line() {
    let odd = r#""x\u001b[2J\u202e\nforged""#;
    let node = r#""b\u200b""#;
    let passing = format!(
        "run = {{ until = '3s', title = {odd} }}\ncluster = {{ nodes = ['a', {node}] }}\n\
         step = [{{ at = '2s', event = {{ nodes = 'a', name = {odd}, coalesce = false }} }}, {{ at = '2s', pause = 'a' }}, {{ at = '2s', resume = ['a', {node}] }}]\n"
    );
    let failing = format!("{passing}expect = [{{ at = {node}, replies = {odd} }}]");
    let dir = tempfile::tempdir().unwrap();
    super::write(&dir, "x.toml", &failing);
    let (_, shrunk) = super::incident::sim(&dir, "shrink x.toml");
    assert_eq!(run(&shrunk, "").0, 1, "{shrunk}");
    assert_eq!(run(&passing, "").0, 0);
    let (_, json) = run(&failing, "--format=json");
    assert!(
        json.contains(r"\u202e") && !json.contains(['\u{202e}', '\u{200b}']),
        "{json}"
    );
    let invalid = format!("{passing}{odd} = 1");
    for scenario in [passing, failing, invalid] {
        for flags in [
            "--packets --logs",
            "--timeline=full",
            "--seeds 0..2",
            "--snapshot=check",
        ] {
            let (_, text) = run(&scenario, flags);
            assert!(text.contains(r"x\x1b[2J\u202e\nforged"), "{text}");
            assert!(
                !text.contains(['\x1b', '\u{202e}', '\u{200b}']) && !text.contains("\nforged"),
                "{text}"
            );
        }
    }
}

#[test]
fn a_rolling_restart_shows_one_node_after_the_other() {
    let lines = timeline(
        &joined("n1..n12", "1m", &steps(&[("1s", "rolling = '*'")])),
        "",
    );
    let is_turn = |line: &&String| line.starts_with("stop at") || line.starts_with("restart");
    let turns = (1..=12).flat_map(|n| [format!("stop at n{n}"), format!("restart n{n}")]);
    assert!(
        lines.iter().filter(is_turn).cloned().eq(turns),
        "{lines:#?}"
    );
    let stops = lines.iter().position(|it| it == "n[1-12]: stop: stops");
    assert!(
        lines[stops.unwrap() + 1].contains("the last at"),
        "{lines:#?}"
    );
    assert!(lines.len() <= 38, "{lines:#?}");
}

#[test]
fn many_names_without_numbers_are_not_repeated_in_each_line() {
    let names = Vec::from_iter(('a'..='t').map(|it| format!("checkout-7d9f8b6c5d-{it}{it}x")));
    let lone = &names[0];
    let steps = steps(&[
        ("1s", &format!("cut = ['{lone}', '*']")),
        ("30s", &format!("crash = '{lone}'")),
    ]);
    let scenario = joined(&names.join(" "), "31s", &steps);
    let failure = format!("all but {lone}: {lone} failed");
    let lines = timeline(&scenario, "");
    assert_has(&lines, &[&format!("cut {lone} | all but {lone}"), &failure]);
    assert!(lines.iter().all(|it| it.len() < 160), "{lines:#?}");
    let (_, snapshot) = run(&scenario, "--format=snapshot");
    let view = format!("all but {lone}: all but {lone} alive");
    assert!(
        snapshot.contains(&failure) && snapshot.contains(&view),
        "{snapshot}"
    );
}

#[test]
fn alternating_faults_share_a_heading_and_the_final_views_end_the_timeline() {
    let script = steps(&[
        ("10s", "cut = ['a', '*']\nevery = '60s'\ntimes = 3"),
        ("40s", "heal = 'all'\nevery = '60s'\ntimes = 3"),
    ]);
    let scenario = joined("a b c d e", "200s", &script);
    let (_, text) = run(&scenario, "");
    let heading = "10.00s  cut a | b,c,d,e (3 times, every 60s)\n   10.00s  and from 40.00s: heal all (3 times, every 60s)\n";
    assert!(text.contains(heading), "{text}");
    assert!(
        text.contains("200.00s  final views\n             a,b,c,d,e: a,b,c,d,e alive\n\n"),
        "{text}"
    );
    // No member returns before it has failed.
    for member in ["b", "c", "d", "e"] {
        let first = |verb: &str| {
            text.lines().position(|line| {
                let (_, what) = line.split_once("  a: ").unwrap_or_default();
                what.split_once(verb)
                    .is_some_and(|(members, _)| members.contains(member))
            })
        };
        assert!(first(" failed") <= first(" joined"), "{member}: {text}");
    }
    assert!(!run(&scenario, "--to 199s").1.contains("final views"));
    assert!(
        run(&scenario, "--node b")
            .1
            .contains("final views\n             b: a,b,c,d,e alive")
    );
}
