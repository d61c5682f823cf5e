//! Runs with real agents, and handlers for them.

use std::fs;

use serde_json::Value;
use villein_testing::{Folder, wait_until};

use crate::support::process::{Agent, Process};
use crate::support::serf::command;

/// Starts a command in the background.
pub(crate) fn spawn(agent: &Agent, words: &[&str]) -> Process {
    Process::spawn(command(words).env("SERF_RPC_ADDR", &agent.rpc_addr))
}

/// Returns the exit code and the report of a run, without its duration.
pub(crate) fn run(agent: &Agent, words: &[&str]) -> (i32, String) {
    report(spawn(agent, &[&["run"], words].concat()))
}

pub(crate) fn report(process: Process) -> (i32, String) {
    let (code, text) = process.end();
    let lines = text.lines().map(|line| match line.rsplit_once(" (") {
        Some((counts, _)) if line.ends_with("s)") => counts,
        _ => line,
    });
    (
        code.expect("an exit code"),
        Vec::from_iter(lines).join("\n"),
    )
}

pub(crate) fn json(agent: &Agent, words: &[&str]) -> Value {
    let (_, text) = run(agent, &[&["-format=json"], words].concat());
    serde_json::from_str(&text).expect("one document")
}

/// Returns a handler for `deploy` that appends its member's name to the file `started`, and then
/// runs for as long as the file `blocked` exists.
pub(crate) fn deploy(folder: &Folder) -> String {
    let (started, blocked) = (folder.write("started", ""), folder.path("blocked"));
    format!(
        "-event-handler=query:deploy=echo $SERF_SELF_NAME >>{started}; while [ -e {blocked} ]; do sleep 0.05; done"
    )
}

/// Returns a folder in which the handler of [`deploy`] blocks.
pub(crate) fn blocked() -> Folder {
    let folder = Folder::new();
    folder.write("blocked", "");
    folder
}

#[track_caller]
pub(crate) fn wait_for_start(folder: &Folder, names: &str) {
    wait_until(|| folder.read("started") == names);
}

pub(crate) fn unblock(folder: &Folder) {
    fs::remove_file(folder.path("blocked")).expect("it exists");
}
