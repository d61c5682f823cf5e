//! Snapshots of scenarios, from the command line and from Rust.

use villein_testing::repetitions;

use super::incident::sim;
use super::{expects, joined, run, shipped, steps, write};

fn snapshot(scenario: &str, flags: &str) -> String {
    let (code, text) = run(scenario, &format!("--format=snapshot {flags}"));
    assert_eq!(code, 0, "{text}");
    text
}

/// Returns the lines that a setting adds to the snapshot.
fn added_by(scenario: &str, setting: &str) -> Vec<String> {
    let before = snapshot(scenario, "");
    let after = snapshot(scenario, &format!("--set {setting}"));
    let added = after
        .lines()
        .filter(|line| !before.lines().any(|it| it == *line));
    added.map(|line| line.trim().to_owned()).collect()
}

#[test]
fn seeds_comments_and_timing_make_no_difference() {
    for name in repetitions(
        1,
        ["partition", "retry-join", "query-fanout", "rolling-reboot"],
    ) {
        let path = shipped().join(format!("{name}.toml"));
        let commented = format!("# A comment.\n{}", std::fs::read_to_string(&path).unwrap());
        let other = snapshot(&commented, "--seeds 0..10 --set logs=info");
        assert_eq!(villein_sim::snapshot(&path).unwrap(), other);
    }
}

#[test]
fn a_flap_changes_the_snapshot() {
    let steps = steps(&[
        ("5s", "pause = 'c'\nevery = '40s'\ntimes = 3"),
        ("17s", "resume = 'c'\nevery = '40s'\ntimes = 3"),
    ]);
    let scenario = joined(
        "a b c",
        "2m",
        &format!("config = {{ probe_interval = '5s' }}\n{steps}"),
    );
    assert_eq!(
        added_by(&scenario, "probe_interval=1s"),
        [
            "a,b: c failed",
            "a,b: c failed (repeatedly)",
            "a,b: c joined (repeatedly)"
        ]
    );
}

#[test]
fn one_missed_event_of_many_changes_the_snapshot() {
    let steps = steps(&[
        (
            "1s",
            "event = { nodes = 'a', name = 'tick', coalesce = false }\nevery = '5s'\ntimes = 9",
        ),
        ("10s", "stop = 'c'"),
        ("12s", "restart = 'c'"),
    ]);
    let scenario = joined("a b c", "1m", &format!("snapshot = true\n{steps}"));
    assert!(snapshot(&scenario, "").contains("    c: event tick (7 times)\n"));
    assert_eq!(
        added_by(&scenario, "snapshot=false"),
        ["a,b,c: event tick (6 times)"]
    );
}

#[test]
fn another_final_view_changes_the_snapshot() {
    let steps = steps(&[
        ("1s", "tags = { nodes = 'b', set = { role = 'db' } }"),
        ("5s", "restart = 'b'"),
    ]);
    assert_eq!(
        added_by(&joined("a b", "20s", &steps), "tags_file=true"),
        ["a,b: a alive", "a,b: b alive with role=db"]
    );
}

#[test]
fn a_file_is_checked_and_updated() {
    let dir = tempfile::tempdir().unwrap();
    write(
        &dir,
        "v1.2.toml",
        &joined(
            "a b c",
            "20s",
            &steps(&[("1s", "crash = { nodes = 'c', power = true }")]),
        ),
    );
    let expect = |flags: &str, code, part: &str| {
        let (found, text) = sim(&dir, &format!("run v1.2.toml {flags}"));
        assert!(found == code && text.contains(part), "{flags}: {text}");
    };
    let stored = || std::fs::read_to_string(dir.path().join("v1.2.snap"));
    expect("--snapshot=check", 1, "v1.2.snap is missing");
    assert!(stored().is_err());
    expect("--snapshot=update", 0, "wrote");
    write(
        &dir,
        "v1.2.snap",
        &format!(
            "\u{feff}{}",
            stored().unwrap().trim_end().replace('\n', "\r\n")
        ),
    );
    expect("--snapshot=check --seeds 0..5", 0, "unchanged");
    expect(
        "--snapshot=check --set probe_interval=10s",
        1,
        "\n-    a,b: c failed\n",
    );
    expect(
        "--snapshot=check --set probe_interval=10s",
        1,
        "--set probe_interval=10s --snapshot=update\n",
    );
    expect(
        "--snapshot=update --node a",
        2,
        "--node cannot be used with a snapshot",
    );
    // At this time, only some seeds have reported the crash.
    let before = stored().unwrap();
    expect(
        "--snapshot=update --seeds 0..20 --set until=6.5s",
        1,
        "has no single snapshot",
    );
    assert_eq!(stored().unwrap(), before);
}

#[test]
fn a_failed_run_has_no_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    write(
        &dir,
        "x.toml",
        &joined("a b", "2s", &expects(&["sees = { a = 'left' }"])),
    );
    for flags in [
        "--snapshot=update",
        "--snapshot=update --seeds 0..3",
        "--snapshot=check",
        "--format=snapshot",
    ] {
        let (code, text) = sim(&dir, &format!("run x.toml {flags}"));
        assert!(code == 1 && text.contains("a sees a alive"), "{text}");
    }
    assert!(!dir.path().join("x.snap").exists());
    let error = villein_sim::snapshot(dir.path().join("x.toml")).unwrap_err();
    assert!(format!("{error:?}").contains("\nFAILED    1 of 1"));
    assert!(
        villein_sim::snapshot("none.toml")
            .unwrap_err()
            .to_string()
            .starts_with("none.toml: cannot be read")
    );
}

#[test]
fn a_reply_stands_below_its_command_however_late_it_comes() {
    let steps = steps(&[
        ("1s", "query = { nodes = 'a', name = 'load' }"),
        ("1s", "run = { nodes = 'a', name = 'deploy', for = 'a' }"),
        (
            "3s",
            "event = { nodes = 'a', name = 'x', coalesce = false }",
        ),
    ]);
    let answers = "answers = { deploy = { payload = '', after = '4s' } }";
    let text = snapshot(&joined("a b", "20s", &format!("{answers}\n{steps}")), "");
    let lines = [
        "query load at",
        "query load: 2 acks",
        "run deploy at",
        "run deploy: 1 ok",
        "event x at",
    ];
    assert!(
        lines.map(|it| text.find(it).expect(&text)).is_sorted(),
        "{text}"
    );
}
