//! Shipped scenarios end as expected, and their outcomes match the snapshots.
//!
//! Each is played once. A second play would have to give the same digest, which a snapshot records.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use villein_sim::Seconds;
use villein_sim::play::{Collectors, Outcome, Plays, Verdict, play_collecting, play_once};
use villein_sim::report::{self, JsonReport};
use villein_sim::scenario::Scenario;

/// Scenarios that take minutes. The replacements in the text reduce the number of nodes for this
/// test.
const LARGE: [(&str, [(&str, &str); 3]); 2] = [
    (
        "scale-10k",
        [("10000", "50"), ("n1000", "n5"), ("n1001", "n6")],
    ),
    (
        "heal-1k",
        [("1000", "50"), ("n500", "n25"), ("n501", "n26")],
    ),
];

#[test]
fn every_shipped_scenario_ends_as_expected() {
    play_all("", "digests", |name, outcome, snapshot| {
        assert_eq!(
            super::warnings(outcome),
            [""; 0],
            "{name}: a configured fault never fired"
        );
        insta::assert_snapshot!(name, snapshot);
    });
}

/// Plays scenarios of defects that sweeps have found and that are fixed.
#[test]
fn every_regression_ends_as_expected() {
    play_all("regressions/", "digests_regressions", |_, _, _| {});
}

#[test]
fn every_lesson_ends_as_expected() {
    play_all("lessons/", "digests_lessons", |_, _, _| {});
}

/// Plays incidents that have split or confused real clusters.
#[test]
fn every_incident_ends_as_expected() {
    play_all("incidents/", "digests_incidents", |_, _, _| {});
}

/// Plays the scenarios of a directory, passes each name, outcome and snapshot to `check`, and
/// compares the digests with a snapshot.
fn play_all(directory: &str, snapshot: &str, check: fn(&str, &Outcome, &str)) {
    let files =
        std::fs::read_dir(super::shipped().join(directory)).expect("the directory is there");
    let files = files.map(|entry| {
        entry
            .expect("an entry")
            .file_name()
            .into_string()
            .expect("UTF-8")
    });
    let names: BTreeSet<String> = files
        .filter_map(|file| file.strip_suffix(".toml").map(str::to_owned))
        .collect();
    let mut digests = String::new();
    for name in names
        .iter()
        .filter(|name| !LARGE.iter().any(|(large, _)| large == name))
    {
        let scenario = super::load(&format!("{directory}{name}"));
        let outcome = play_once(&scenario, scenario.seed);
        let text = report::text(&scenario, &outcome);
        assert_eq!(outcome.verdict, Verdict::AsExpected, "{text}");
        let mut tables = BTreeSet::new();
        for step in scenario
            .steps
            .iter()
            .filter(|it| tables.insert(it.series.table))
        {
            let time = Seconds::at(step.at);
            assert!(
                text.replace('\n', " ").contains(&format!(" {time}  "))
                    || text.contains(&format!("  and from {time}: ")),
                "line {} is missing: {text}",
                step.line
            );
        }
        check(name, &outcome, &report::snapshot(&scenario, &outcome));
        let _ = writeln!(digests, "{name:<48} {}", outcome.digest);
    }
    insta::assert_snapshot!(snapshot, digests);
}

#[test]
fn all_nodes_of_an_empty_cluster_are_an_error_with_its_line() {
    let text = "[run]\nuntil = \"1s\"\n[cluster]\nnodes = []\n[[node]]\nname = \"*\"\n";
    let error = Scenario::parse("x", text).expect_err("no nodes");
    assert_eq!(error.to_string(), "x:6: [[node]] needs at least one node");
}

#[test]
fn every_key_of_a_scenario_is_documented() {
    let page = include_str!("../../SCENARIOS.md");
    for wrong in [
        "[link]\nx = 1",
        "[[node]]\nname = \"a\"\nx = 1",
        "[[step]]\nat = \"1s\"",
        "[[expect]]",
    ] {
        let text = format!("[run]\nuntil = \"1s\"\n[cluster]\nnodes = [\"a\"]\n{wrong}\n");
        let error = Scenario::parse("x", &text).expect_err(wrong).to_string();
        let (_, known) = error.rsplit_once("xpected: ").expect("the valid keys");
        for key in known.split(", ") {
            assert!(
                page.contains(&format!("`{key}`")),
                "{key} is not in sim/SCENARIOS.md"
            );
        }
    }
}

#[test]
fn a_small_form_of_each_large_scenario_ends_as_expected() {
    for (name, words) in LARGE {
        let text = std::fs::read_to_string(super::shipped().join(format!("{name}.toml")))
            .expect("it is there");
        let small = words
            .iter()
            .fold(text, |text, (long, short)| text.replace(long, short));
        let scenario = Scenario::parse(name, &small).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(scenario.nodes.len(), 50, "{small}");
        let outcome = play_once(&scenario, scenario.seed);
        assert_eq!(
            outcome.verdict,
            Verdict::AsExpected,
            "{}",
            report::text(&scenario, &outcome)
        );
    }
}

#[test]
fn every_line_of_the_json_report_has_a_time_and_a_kind() {
    let scenario =
        "[run]\nuntil = \"40s\"\n[cluster]\nnodes = [\"a\", \"b\", \"c\"]\nprofile = \"local\"\n"
            .to_owned()
            + &super::steps(&[("10s", "crash = \"c\"")]);
    let scenario =
        Scenario::parse("test.toml", &scenario).unwrap_or_else(|error| panic!("{error}"));
    let mut text = Vec::new();
    let mut report = JsonReport::begin(&scenario, scenario.seed, &mut text);
    let records = Collectors {
        entries: Some(report.sink()),
        ..Collectors::default()
    };
    let outcome = play_collecting(
        &scenario,
        scenario.seed,
        Plays::of(&scenario, 2),
        records,
        &|_| {},
    );
    let verdict = report.end(&outcome);
    text.extend(report::json_line(&verdict).bytes());
    let text = String::from_utf8(text).expect("UTF-8");
    let lines: Vec<serde_json::Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("an object a line"))
        .collect();
    assert!(
        lines
            .iter()
            .all(|line| line["t_ns"].is_u64() && line["kind"].is_string()),
        "{text}"
    );
    let kinds: BTreeSet<&str> = lines
        .iter()
        .filter_map(|line| line["kind"].as_str())
        .collect();
    for kind in [
        "run",
        "step",
        "member-failed",
        "member-join",
        "faults",
        "digest",
        "verdict",
    ] {
        assert!(kinds.contains(kind), "{kind} is missing: {kinds:?}");
    }
    let failed = lines
        .iter()
        .find(|line| line["kind"] == "member-failed")
        .expect("a member failed");
    assert!(
        failed["t_ns"]
            .as_u64()
            .is_some_and(|at| at > 10_000_000_000),
        "{failed}"
    );
}
