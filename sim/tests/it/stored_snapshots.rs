//! A snapshot beside a scenario is checked without being asked for.

use tempfile::TempDir;

use super::incident::sim;
use super::{assert_output, joined, steps, write};

/// Returns a directory with `t/x.toml` and its snapshot.
fn recorded() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "t/x.toml", &crash(""));
    assert_output(&sim(&dir, "run t --snapshot=update"), 0, &["wrote"]);
    dir
}

fn crash(keys: &str) -> String {
    joined(
        "a b c",
        "30s",
        &format!("{keys}\n{}", steps(&[("1s", "crash = 'c'")])),
    )
}

const UNCHANGED_RUNS: [&str; 5] = [
    "t",
    "t/x.toml --seed 1",
    "t --seeds 0..3",
    "t/x.toml --node a --logs --timeline=full --from 5s",
    "t/x.toml --report x.html",
];

#[test]
fn a_stale_snapshot_fails_unless_the_command_changes_the_run() {
    let dir = recorded();
    for words in UNCHANGED_RUNS {
        assert_output(&sim(&dir, &format!("run {words}")), 0, &["unchanged t"]);
    }
    write(
        &dir,
        "t/x.toml",
        &crash("config = { probe_interval = '5m' }"),
    );
    for words in UNCHANGED_RUNS.iter().chain(&["t/x.toml --format=snapshot"]) {
        assert_output(
            &sim(&dir, &format!("run {words}")),
            1,
            &["-    a,b: c failed", "x.snap differs"],
        );
    }
    let (_, printed) = sim(&dir, "run t/x.toml --format=snapshot");
    assert!(printed.starts_with("at 0s: "), "{printed}");
    let (code, json) = sim(&dir, "run t --format=json");
    let last = json.lines().last().unwrap();
    assert!(
        code == 1 && last.contains(r#""as_expected":false"#),
        "{json}"
    );
    let error = villein_sim::snapshot(dir.path().join("t/x.toml")).unwrap_err();
    assert!(
        error.exit_code() == 1 && error.to_string().contains("x.snap differs"),
        "{error}"
    );
    for flags in [
        "--seed 2",
        "--seeds 2..4",
        "--set loss=1%",
        "--against loss=1% --seeds 0..2",
    ] {
        let (code, output) = sim(&dir, &format!("run t {flags}"));
        assert!(code == 0 && !output.contains("x.snap"), "{output}");
    }
}

#[test]
fn a_damaged_snapshot_fails_and_one_of_insta_does_not() {
    let dir = recorded();
    for (text, code) in [
        ("", 1),
        ("<<<<<<< HEAD\n", 1),
        ("---\nsource: x.rs\n---\n", 0),
    ] {
        write(&dir, "t/x.snap", text);
        assert_output(&sim(&dir, "run t"), code, &[]);
    }
    // That is what `> t/x.snap` leaves.
    write(&dir, "t/x.snap", "");
    assert_output(
        &sim(&dir, "run t/x.toml --format=snapshot"),
        0,
        &["at 0s: "],
    );
}

#[test]
fn a_snapshot_of_ours_without_a_scenario_fails() {
    let dir = recorded();
    write(&dir, "t/y.toml", &joined("a", "1s", ""));
    write(
        &dir,
        "t/snapshots/insta.snap",
        "---\nsource: x.rs\n---\nat 0s: 2 nodes\n",
    );
    assert_output(&sim(&dir, "run t"), 0, &[]);
    std::fs::copy(dir.path().join("t/x.snap"), dir.path().join("t/lost.snap")).unwrap();
    for words in [
        "t",
        "t/x.toml ./t/y.toml",
        "t --snapshot=update",
        "t --format=json",
        "t --junit r.xml",
    ] {
        assert_output(
            &sim(&dir, &format!("run {words}")),
            1,
            &["lost.snap has no scenario"],
        );
    }
    let junit = std::fs::read_to_string(dir.path().join("r.xml")).unwrap();
    assert!(
        junit.contains("failures=\"1\"") && junit.contains("lost.snap"),
        "{junit}"
    );
    assert_output(&sim(&dir, "run t/x.toml"), 0, &[]);
}

/// Calls the function for [`the_function_warns_as_the_command_does`], which reads its standard error.
#[test]
fn the_function_takes_a_snapshot() {
    let dir = recorded();
    let path = std::env::var_os("SCENARIO").map_or_else(|| dir.path().join("t/x.toml"), Into::into);
    assert!(villein_sim::snapshot(path).unwrap().starts_with("at 0s: "));
}

#[test]
fn the_function_warns_as_the_command_does() {
    let dir = tempfile::tempdir().unwrap();
    let script = [
        ("1s", "crash = 'c'"),
        (
            "5s",
            "every = '1s'\ntimes = 4\nevent = { nodes = '*', name = 'x', payload = '{}' }",
        ),
    ];
    write(&dir, "x.toml", &joined("a b c", "30s", &steps(&script)));
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .arg("the_function_takes_a_snapshot")
        .env("SCENARIO", "x.toml")
        .current_dir(dir.path())
        .output()
        .unwrap();
    let from_function = (
        output.status.code().unwrap(),
        String::from_utf8(output.stderr).unwrap(),
    );
    let wanted = [
        "x.toml: warning: line 13",
        "x.toml: warning: the snapshot depends on chance",
    ];
    assert_output(&from_function, 0, &wanted);
    assert_output(&sim(&dir, "run x.toml --format=snapshot"), 0, &wanted);
}

#[test]
fn a_stored_whole_value_is_the_same_as_its_short_form() {
    let dir = tempfile::tempdir().unwrap();
    let value = "é".repeat(70);
    let tags = format!("tags = {{ nodes = 'a', set = {{ t = '{value}' }} }}");
    write(
        &dir,
        "x.toml",
        &joined("a b", "9s", &steps(&[("1s", &tags)])),
    );
    let (_, new) = sim(&dir, "run x.toml --format=snapshot");
    let start = new.find('é').unwrap();
    let short = &new[start..=start + new[start..].find(')').unwrap()];
    let whole = new.replace(short, &value);
    for (stored, code) in [
        (whole.clone(), 0),
        (whole.replacen("éé at", "éè at", 1), 1),
        (whole.replace("a updated", "b updated"), 1),
    ] {
        write(&dir, "x.snap", &stored);
        assert_output(&sim(&dir, "run x.toml"), code, &[]);
    }
}
