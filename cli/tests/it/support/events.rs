//! User events with real agents, and handlers for them.

use std::path::Path;
use std::process::Command;

use villein_testing::{Folder, poll_progress};

use crate::support::process::Agent;

/// Returns a handler for the event `block` that runs for as long as the file `blocked` exists.
pub(crate) fn blocking_handler(folder: &Folder) -> String {
    let file = folder.write("blocked", "");
    format!("-event-handler=user:block=while [ -e {file} ]; do sleep 0.1; done")
}

pub(crate) fn send(agent: &Agent, name: &str, payload: &str) {
    agent.ask(&["event", "-coalesce=false", name, payload]);
}

/// Waits until the last line of the file `seen` is `last`, and returns the whole file.
#[track_caller]
pub(crate) fn seen_until(agent: &Agent, folder: &Folder, last: &str) -> String {
    let is_last = |seen: &String| seen.lines().last() == Some(last);
    let seen = poll_progress(|| folder.read("seen"), is_last, String::len);
    agent.expect_shown(last, seen)
}

/// Runs a command line of `serf` on the terminal that the program `script` provides.
pub(crate) fn on_terminal(script: &Path, agent: &Agent, words: &str) -> String {
    let (serf, rpc_addr) = (env!("CARGO_BIN_EXE_serf"), &agent.rpc_addr);
    let line = format!("stty cols 80 rows 24; SERF_RPC_ADDR={rpc_addr} '{serf}' {words}");
    let output = Command::new(script)
        .args(["-qec", &line, "/dev/null"])
        .output();
    String::from_utf8_lossy(&output.expect("it starts").stdout).into_owned()
}

#[track_caller]
pub(crate) fn wait_for_info(agent: &Agent, wanted: &str) {
    let has_it = |info: &String| info.contains(wanted);
    agent.wait_until(wanted, |agent| agent.ask(&["info"]), has_it);
}
