//! Scenarios, snapshots and recordings of earlier releases.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use villein_testing::{changed_files, is_thorough, releases};

use crate::{met, play};

#[test]
fn a_stored_scenario_still_passes() {
    for (_, files) in releases() {
        met(&play(&files.read("scenario.toml")));
    }
}

/// The stored snapshots in which the model of 0.2.4 and older was wrong.
const OUTDATED: [&str; 2] = [
    // It did not tell keys apart, and so hid that a host ends with another one than the rest.
    "key-rotation",
    // Its agents followed their hosts at once, where real ones take 5 to 20 s.
    "move",
];

/// Checks the snapshots of the `scenarios` of each release that has changed a file in `folder`.
fn check_snapshots(folder: &str, scenarios: &str, flags: &[&str]) {
    let releases = releases();
    let with_changes = releases.iter().zip(changed_files());
    let changed = with_changes.filter(|(_, (_, changed))| changed.join(folder).is_dir());
    let directories = Vec::from_iter(changed.map(|((_, files), _)| files.path(scenarios)));
    assert!(!directories.is_empty());
    let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
    sim.args(["run", "--snapshot=check", "--format=json"]);
    let output = sim
        .args(flags)
        .args(directories)
        .output()
        .expect("sim runs");
    let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    // A busy machine also gets lines like `2 of 5 seeds` and `9 of 60 simulated seconds`.
    let is_progress = |line: &str| {
        line.starts_with(char::is_numeric)
            && (line.contains(" seeds") || line.contains(" simulated seconds"))
    };
    assert!(err.lines().all(is_progress), "{err}");
    let records = out.lines().map(|line| line.parse::<Value>().expect(line));
    let results = Vec::from_iter(records.filter(|it| it["kind"] == "result"));
    assert!(!results.is_empty(), "{out}");
    for result in results {
        let file = Path::new(result["scenario"].as_str().expect("a path"));
        // It expects that members without a handler keep a query open until its timeout.
        if file.ends_with("query-fanout.toml") {
            let message = result["message"].as_str().unwrap_or_default();
            assert!(message.contains("over after 4.00s"), "{result:#}");
            continue;
        }
        let is_old = !std::fs::read_to_string(file)
            .unwrap()
            .contains("edition = 2");
        let is_outdated = is_old
            && OUTDATED
                .iter()
                .any(|it| file.file_stem() == Some(it.as_ref()));
        // An outdated one still meets its expectations, or it would have no diff.
        let found = (result["status"] == "ok", result["diff"].is_string());
        assert_eq!(found, (!is_outdated, is_outdated), "{result:#}");
    }
}

#[test]
fn stored_snapshots_are_unchanged_unless_they_were_wrong() {
    check_snapshots("snapshots", "snapshots", &[]);
}

#[test]
fn the_tests_that_init_has_written_still_pass() {
    let seeds = if is_thorough() { "0..5" } else { "0..1" };
    check_snapshots("init", "init/tests", &["--seeds", seeds]);
}

#[test]
fn a_stored_recording_names_the_release_that_replays_it() {
    let mut recorded = changed_files();
    recorded.retain(|(_, files)| files.join("recording").is_dir());
    assert!(!recorded.is_empty());
    for (version, files) in recorded {
        let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
        let output = sim
            .arg("replay")
            .arg(files.join("recording"))
            .output()
            .expect("sim runs");
        let problem = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{problem}");
        assert!(
            problem.contains(&format!("recorded by villein {version}"))
                && problem.contains("needs the sim of the release that recorded it"),
            "{problem}"
        );
    }
}
