//! Incidents from the recordings of several agents. The agents are simulated, so the faults are known.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use villein_sim::play::{Collectors, Plays, Verdict, play_collecting, play_once};
use villein_sim::replay::incident::Incident;
use villein_sim::replay::{End, Plan, replay};
use villein_sim::results::recordings::Recordings;
use villein_sim::scenario::{HostId, Scenario};
use villein_testing::is_thorough;

/// A freeze, a lossy link and a kill.
pub(crate) const NIGHT: [(&str, &str); 5] = [
    ("40s", r#"pause = ["b"]"#),
    ("55s", r#"resume = ["b"]"#),
    (
        "70s",
        r#"link = { from = "a", to = "c", both = true, loss = "50%" }"#,
    ),
    (
        "130s",
        r#"link = { from = "a", to = "c", both = true, loss = "0%" }"#,
    ),
    ("150s", r#"crash = ["d"]"#),
];

/// Plays steps in a cluster of the members a to e, and writes the recordings of some into the
/// directories of their names.
pub(crate) fn record(
    steps: &[(&str, &str)],
    recorded: &str,
    mut recordings: Recordings,
) -> TempDir {
    let head = "[run]\nuntil = \"180s\"\nplays = 1\n[cluster]\nnodes = [\"a\", \"b\", \"c\", \"d\", \"e\"]\n\
                encrypt = true\nconfig = { gossip_nodes = 4 }\n[link]\ndelay = \"0.2ms..2ms\"\n";
    let scenario = Scenario::parse("x.toml", &(head.to_owned() + &super::steps(steps)));
    let scenario = scenario.unwrap_or_else(|error| panic!("{error}"));
    let records = Collectors {
        recordings: Some(&mut recordings),
        ..Collectors::default()
    };
    super::met(&play_collecting(
        &scenario,
        scenario.seed,
        Plays::of(&scenario, 1),
        records,
        &|_| {},
    ));
    let dir = tempfile::tempdir().expect("a directory");
    for (number, (host, bytes)) in recordings.segments.iter().enumerate() {
        if recorded.contains(scenario.name(*host)) {
            let folder = dir.path().join(scenario.name(*host));
            std::fs::create_dir_all(&folder).expect("a directory");
            std::fs::write(folder.join(format!("{number:08}.villein")), bytes).expect("a file");
        }
    }
    dir
}

/// Runs `sim` in a directory. Returns its exit code and output.
pub(crate) fn sim(dir: &TempDir, words: &str) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
    let output = command
        .args(words.split(' '))
        .current_dir(dir.path())
        .output()
        .expect("it runs");
    let [mut text, errors] =
        [output.stdout, output.stderr].map(|it| String::from_utf8(it).expect("text"));
    text.extend(
        errors
            .split_inclusive('\n')
            .filter(|it| !super::rehearsal::is_progress(it)),
    );
    (output.status.code().expect("a code"), text)
}

fn lines_of(json: &str, kind: &str) -> Vec<Value> {
    let lines = json
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect(line));
    lines.filter(|line| line["kind"] == kind).collect()
}

/// Returns the faults as `cause members>others`, and checks that each report has one of them.
fn faults(incident: &Incident<'_>) -> String {
    let json = incident.json();
    for report in lines_of(&json, "member-failed") {
        let fault = report["cause"]["fault"].as_str().expect("a cause");
        assert!(!fault.contains("do not show"), "{}", incident.text());
    }
    let names = |list: &Value| {
        String::from_iter(
            list.as_array()
                .expect("a list")
                .iter()
                .filter_map(Value::as_str),
        )
    };
    let fault = |line: &Value| {
        let cause = line["cause"].as_str().expect("a cause");
        let mut ends = [names(&line["members"]), names(&line["with"])];
        if cause != "one-way-link" && ends[0].len() == ends[1].len() {
            ends.sort();
        }
        format!("{cause} {}", ends.join(">").trim_end_matches('>'))
    };
    Vec::from_iter(lines_of(&json, "fault").iter().map(fault)).join(", ")
}

/// Checks the faults that the recordings of some members show. A thorough run also checks that
/// their scenario repeats the reports, which takes a search among many seeds.
#[track_caller]
fn check(steps: &[(&str, &str)], recorded: &str, want: &str) {
    let dir = record(steps, recorded, Recordings::default());
    let folders = Vec::from_iter(
        recorded
            .chars()
            .map(|name| dir.path().join(name.to_string())),
    );
    let segments: Vec<PathBuf> = villein_sim::replay::segments(&folders).expect("segments");
    let (processes, _) = replay(&Plan::default(), &segments, &|_| {}).expect("recordings");
    assert!(processes.iter().all(|process| process.end == End::Cut));
    let incident = Incident::new(&processes, None, None)
        .expect("a window")
        .expect("inputs");
    assert_eq!(faults(&incident), want, "{}", incident.text());
    if !is_thorough() {
        return;
    }
    let rehearsal = incident.rehearsal().expect("a scenario");
    let scenario = Scenario::parse("x.toml", &rehearsal.text).expect("a scenario");
    let outcome = play_once(&scenario, scenario.seed);
    assert_eq!(
        outcome.verdict,
        Verdict::AsExpected,
        "{:?}\n{}",
        outcome.unmet,
        rehearsal.text
    );
}

#[test]
fn a_freeze_a_lossy_link_and_a_kill_are_found_with_or_without_the_recordings_of_their_hosts() {
    for recorded in ["abcde", "abd", "ace", "a"] {
        check(&NIGHT, recorded, "frozen b, loss a>c, process-dead d");
    }
}

#[test]
fn a_healthy_cluster_has_no_fault() {
    check(
        &[(
            "50s",
            r#"event = { nodes = "a", name = "deploy", coalesce = false }"#,
        )],
        "abc",
        "",
    );
}

#[test]
fn the_ends_of_a_process_are_told_apart() {
    for (end, want) in [
        (r#"crash = ["c"]"#, "process-dead c"),
        (r#"stop = ["c"]"#, "process-dead c"),
        (r#"leave = ["c"]"#, "left c"),
        (r#"crash = { nodes = ["c"], power = true }"#, "host-down c"),
    ] {
        for recorded in ["abc", "ab"] {
            check(
                &[("60s", end), ("100s", r#"restart = ["c"]"#)],
                recorded,
                want,
            );
        }
    }
    check(&[("60s", r#"pause = ["c"]"#)], "abc", "frozen c");
    check(&[("60s", r#"restart = ["c"]"#)], "abc", "process-dead c");
}

#[test]
fn the_bad_links_of_a_partition_are_one_fault() {
    let cut = [
        ("40s", r#"cut = [["a", "b"], ["c", "d", "e"]]"#),
        ("100s", r#"heal = "all""#),
    ];
    check(&cut, "abcde", "partial-link ab>cde");
    check(&cut, "cd", "host-down ab");
    let longer = [
        ("20s", r#"cut = [["a"], ["b", "c"]]"#),
        ("120s", r#"heal = [["a"], ["b"]]"#),
        ("170s", r#"heal = "all""#),
    ];
    let twice = [
        cut[0],
        ("60s", cut[1].1),
        ("85s", cut[0].1),
        ("105s", cut[1].1),
    ];
    check(&twice, "abcde", "partial-link ab>cde, partial-link ab>cde");
    check(&longer, "abc", "partial-link a>b, partial-link a>c");
}

#[test]
fn filters_and_slow_links_are_named_with_their_direction() {
    for (fault, want) in [
        (
            r#"cut_one_way = { from = ["b"], to = ["a"] }"#,
            "one-way-link b>a",
        ),
        (
            r#"link = { to = "c", block = "udp" }"#,
            "udp-blocked abde>c",
        ),
        (
            r#"link = { from = "a", to = "b", both = true, delay = "400ms" }"#,
            "slow-link a>b",
        ),
    ] {
        check(&[("40s", fault)], "abcde", want);
    }
    let large = format!(
        r#"event = {{ nodes = "a", name = "big", coalesce = false, payload = "{}", count = 20 }}"#,
        "x".repeat(400)
    );
    let mtu = [
        ("30s", r#"link = { from = "a", to = "b", mtu = 400 }"#),
        ("40s", &large),
    ];
    check(&mtu, "ab", "mtu a>b");
}

#[test]
fn a_lossy_host_and_a_rejecting_firewall_are_one_fault_each() {
    let loss = |percent| format!(r#"link = {{ to = "b", loss = "{percent}%" }}"#);
    check(
        &[("30s", &loss(40)), ("120s", &loss(0))],
        "abc",
        "loss acde>b",
    );
    let reject = [
        (
            "40s",
            r#"link = { to = "d", block = "udp", refuse = "100%" }"#,
        ),
        (
            "70s",
            r#"link = { to = "d", block = "none", refuse = "0%" }"#,
        ),
    ];
    check(&reject, "abc", "one-way-link abc>d");
}

#[test]
fn recordings_of_different_clusters_are_named_and_none_is_overwritten() {
    let (one, other) = (
        record(&[], "a", Recordings::default()),
        record(&NIGHT[..2], "c", Recordings::default()),
    );
    std::fs::rename(other.path().join("c"), one.path().join("c")).expect("it moves");
    let (_, text) = sim(&one, "replay a c");
    assert!(
        text.contains("are probably from different clusters") && !text.contains("nothing passed"),
        "{text}"
    );
    let (code, text) = sim(&one, "replay a --report=a/00000000.villein");
    assert_eq!(
        (code, text.as_str()),
        (
            2,
            "a/00000000.villein: a recording is not overwritten: choose another name\n"
        )
    );
}

#[test]
fn a_drifting_clock_and_a_replay_that_ends_early_invent_no_fault() {
    let drift = [(
        "1s",
        "clock = { nodes = [\"b\"], forward = \"100ms\" }\nevery = \"2s\"\ntimes = 80",
    )];
    let (_, text) = sim(&record(&drift, "ab", Recordings::default()), "replay a b");
    assert!(text.contains("No fault was found"), "{text}");
    let restart = [("100s", r#"stop = "a""#), ("102s", r#"restart = "a""#)];
    let (_, text) = sim(
        &record(&restart, "a", Recordings::default()),
        "replay a --until=30s",
    );
    assert!(text.starts_with("node "), "{text}");
}

#[test]
fn a_wrong_clock_is_corrected_and_named() {
    let mut recordings = Recordings::default();
    recordings
        .ahead
        .insert(HostId(2), std::time::Duration::from_secs(95));
    let (_, wrong) = sim(&record(&NIGHT, "abc", recordings), "replay a b c");
    assert!(
        wrong.contains("\nnote      The clock of c was 9") && wrong.contains(" s ahead."),
        "{wrong}"
    );
    let (_, right) = sim(
        &record(&NIGHT, "abc", Recordings::default()),
        "replay a b c",
    );
    let faults = |text: &str| {
        Vec::from_iter(
            text.lines()
                .filter(|line| line.contains("fault: "))
                .map(|line| line[11..].to_owned()),
        )
    };
    assert_eq!((faults(&wrong).len(), faults(&wrong)), (3, faults(&right)));
}

#[test]
fn the_story_has_each_report_with_its_packet_and_the_scenario_repeats_it() {
    let dir = record(&NIGHT, "abc", Recordings::default());
    let (code, text) = sim(&dir, "replay a b c a --scenario=x.toml");
    let (story, rest) = text
        .split_once("node      ")
        .expect("the runs follow the story");
    assert_eq!(code, 0, "{text}");
    insta::assert_snapshot!("story", story);
    assert!(
        rest.ends_with("of 20 seeds reproduce the reports of the real agents\n"),
        "{rest}"
    );
    insta::assert_snapshot!(
        "scenario",
        std::fs::read_to_string(dir.path().join("x.toml")).expect("a file")
    );
    assert_eq!(sim(&dir, "run x.toml").0, 0);
    let (_, json) = sim(&dir, "replay a b c --format=json");
    let lost = lines_of(&json, "lost");
    let is_on_the_link = |line: &Value| {
        [["a", "c"], ["c", "a"]]
            .iter()
            .any(|[from, to]| line["node"] == *from && line["to"] == *to)
    };
    assert!(
        lost.len() > 10 && lost.iter().all(is_on_the_link),
        "{lost:?}"
    );
}

#[test]
fn from_and_to_select_a_part_of_the_recordings() {
    let dir = record(&NIGHT, "ab", Recordings::default());
    let (_, text) = sim(
        &dir,
        "replay a b --from=0:02:20 --to=00:02:50 --scenario=x.toml",
    );
    assert!(
        text.starts_with("incident  2030-01-01 00:02:20 to 00:02:50 UTC\n"),
        "{text}"
    );
    assert!(
        text.contains("d was killed") && !text.contains("was paused"),
        "{text}"
    );
    assert_eq!(sim(&dir, "run x.toml").0, 0);
    let (_, text) = sim(&dir, "replay a b --from=0:02:50");
    assert!(
        text.starts_with("incident  2030-01-01 00:02:50 to 00:02:59"),
        "{text}"
    );
    let (code, text) = sim(&dir, "replay a --from=05:00");
    assert_eq!(code, 2, "{text}");
    assert!(
        text.contains("the recordings cover 2030-01-01 00:00:00 to 00:0"),
        "{text}"
    );
}
