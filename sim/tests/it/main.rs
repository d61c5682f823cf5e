//! Integration tests of the simulator: shipped scenarios, determinism, faults and checkers.
//!
//! A test that runs a world belongs here. As a unit test, it would make the compiler optimise the
//! whole simulator a second time.

mod agent_config;
mod agent_model;
mod browser;
mod causes;
mod checkers;
mod chromium;
mod clusters;
mod contact;
mod controls;
mod defects;
mod deliveries;
mod determinism;
mod discovery;
mod event_ages;
mod expectations;
mod experiment;
mod faults;
mod hashicorp;
mod hints;
mod idle_parts;
mod incident;
mod init;
mod limits;
mod lost_output;
mod manual;
mod merge;
mod missed_events;
mod mistakes;
mod moves;
mod older_files;
mod operations;
mod packets;
mod rehearsal;
mod releases;
mod replay;
mod report;
mod rotations;
mod sampling;
mod scenarios;
mod serve;
mod shrink;
mod slow_links;
mod snapshots;
mod spellings;
mod stored_snapshots;
mod suggest;
mod suite;
mod surroundings;
mod sweep;
mod theory;
mod timeline;
mod timing;
mod tune;
mod warnings;
mod why;

use std::path::PathBuf;

use villein_sim::play::{Outcome, Verdict, play_once, play_twice};
use villein_sim::scenario::Scenario;
use villein_testing::is_thorough;

/// Returns the directory of the shipped scenarios.
fn shipped() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../scenarios")
}

/// Loads a shipped scenario, under the path that users give.
fn load(name: &str) -> Scenario {
    let text = std::fs::read_to_string(shipped().join(format!("{name}.toml")))
        .expect("the scenario is there");
    Scenario::parse(&format!("scenarios/{name}.toml"), &text)
        .unwrap_or_else(|error| panic!("{error}"))
}

/// Writes a file, with its directories.
fn write(dir: &tempfile::TempDir, file: &str, text: &str) {
    let path = dir.path().join(file);
    std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
    std::fs::write(path, text).expect("it is written");
}

/// Runs `sim run` on a scenario from text. Returns the exit code and both outputs.
fn run(text: &str, flags: &str) -> (i32, String) {
    let dir = tempfile::tempdir().expect("a directory");
    write(&dir, "x.toml", text);
    incident::sim(&dir, format!("run x.toml {flags}").trim_end())
}

/// Plays a scenario from text, with its own seed. A thorough run also compares it with a second
/// play.
fn play(text: &str) -> Outcome {
    let scenario = Scenario::parse("test.toml", text).unwrap_or_else(|error| panic!("{error}"));
    if is_thorough() {
        play_twice(&scenario, scenario.seed)
    } else {
        play_once(&scenario, scenario.seed)
    }
}

/// Plays a scenario from text once, with settings as `--set` takes them.
fn play_with(text: &str, settings: &[&str]) -> Outcome {
    let settings = Vec::from_iter(settings.iter().map(|&setting| setting.to_owned()));
    let scenario = Scenario::parse_with("test.toml", text, &settings)
        .unwrap_or_else(|error| panic!("{error}"));
    play_once(&scenario, scenario.seed)
}

/// Returns the text of a cluster that has formed, with more keys of `[cluster]` and more sections.
fn joined(nodes: &str, until: &str, more: &str) -> String {
    let nodes = Vec::from_iter(nodes.split(' '));
    format!("[run]\nuntil = {until:?}\n[cluster]\nnodes = {nodes:?}\nstart = \"joined\"\n{more}\n")
}

/// Returns the text of expectations.
fn expects(expects: &[&str]) -> String {
    expects
        .iter()
        .map(|keys| format!("[[expect]]\n{keys}\n"))
        .collect()
}

/// Returns the text of steps, each from its time and its verb.
fn steps(steps: &[(&str, &str)]) -> String {
    steps
        .iter()
        .map(|(at, verb)| format!("[[step]]\nat = \"{at}\"\n{verb}\n"))
        .collect()
}

/// Checks that a run ended as expected.
fn met(outcome: &Outcome) {
    assert_eq!(
        outcome.verdict,
        Verdict::AsExpected,
        "{:?}, {:?}",
        outcome.unmet,
        outcome.broken
    );
}

/// Checks the exit code of a command, and that its output has some texts.
#[track_caller]
fn assert_output((code, output): &(i32, String), wanted_code: i32, texts: &[&str]) {
    assert_eq!(*code, wanted_code, "{output}");
    for text in texts {
        assert!(output.contains(text), "{text}\nis not in:\n{output}");
    }
}

/// Returns the texts of the warnings of a run.
fn warnings(outcome: &Outcome) -> Vec<String> {
    outcome.warnings.iter().map(ToString::to_string).collect()
}

/// Replaces the system's path separator after each `directory` in a text with a slash.
fn with_slash(text: &str, directory: &str) -> String {
    let native = format!("{directory}{}", std::path::MAIN_SEPARATOR);
    text.replace(&native, &format!("{directory}/"))
}

/// Checks that the last line of an output is the command that calls this `sim` with these words.
#[track_caller]
fn assert_ends_with_command(output: &str, words: &str) {
    let before = output.strip_suffix(&format!(" {words}\n")).expect(output);
    // A path with blanks or backslashes is quoted.
    let program = before
        .lines()
        .last()
        .expect(output)
        .trim_matches(['"', '\'']);
    assert_eq!(program, env!("CARGO_BIN_EXE_sim"), "{output}");
}
