//! Scenarios, snapshots and recordings of earlier releases.

use std::process::Command;

use villein_testing::{is_thorough, releases};

use crate::{met, play};

#[test]
fn a_stored_scenario_still_passes() {
    for (_, files) in releases() {
        let text = std::fs::read_to_string(files.join("scenario.toml"));
        met(&play(&text.expect("a scenario")));
    }
}

/// Runs the scenarios in this folder of each release that has it, and checks their snapshots.
fn check_snapshots(folder: &str, flags: &[&str]) {
    let directories = releases().into_iter().map(|(_, it)| it.join(folder));
    let directories = Vec::from_iter(directories.filter(|it| it.is_dir()));
    assert!(!directories.is_empty());
    let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
    sim.args(["run", "--snapshot=check"]);
    let output = sim
        .args(flags)
        .args(directories)
        .output()
        .expect("sim runs");
    let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    // A busy machine also gets lines like `2 of 5 seeds`.
    let is_progress = |line: &str| line.starts_with(char::is_numeric) && line.contains(" seeds");
    assert!(
        output.status.success() && err.lines().all(is_progress),
        "{out}{err}"
    );
}

#[test]
fn stored_snapshots_are_unchanged() {
    check_snapshots("snapshots", &[]);
}

#[test]
fn the_tests_that_init_has_written_still_pass() {
    let seeds = if is_thorough() { "0..5" } else { "0..1" };
    check_snapshots("init/tests", &["--seeds", seeds]);
}

#[test]
fn the_inputs_of_a_stored_recording_are_listed() {
    for (version, files) in releases() {
        let replay = |options: &[&str]| {
            let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
            let output = sim.arg("replay").arg(files.join("recording")).args(options);
            let output = output.output().expect("sim runs");
            let [out, err] = [output.stdout, output.stderr].map(String::from_utf8);
            (output.status.code(), out.unwrap(), err.unwrap())
        };
        let (code, listing, problem) = replay(&[]);
        // A release replays its own recording until the node's state changes.
        if code == Some(0) && version == env!("CARGO_PKG_VERSION") {
            assert!(listing.contains("replays exactly"), "{listing}");
            continue;
        }
        assert_eq!(code, Some(2), "{problem}");
        assert!(
            problem.contains(&format!("recorded by villein {version}"))
                && problem.contains("needs the sim of the release that recorded it"),
            "{problem}"
        );
        for line in [
            "node      n1, recorded by",
            "a datagram of ",
            "installing a key of 32 bytes",
            "send the event deploy with 2 bytes",
            "send the query role with 0 bytes",
        ] {
            assert!(listing.contains(line), "{line}: {listing}");
        }
        let inputs = |options| replay(options).1.matches(r#""kind":"input""#).count();
        assert_eq!(inputs(&["--format=json"]), listing.lines().count() - 3);
        assert!(inputs(&["--format=json", "--until=1ms"]) < inputs(&["--format=json"]));
    }
}
