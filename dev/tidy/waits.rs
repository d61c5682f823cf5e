//! Checks the rules for clippy of `villein` and its daemon, which replace those of the workspace.

use std::fs;

use crate::citations::{files, repository};

/// Calls that the rules forbid everywhere. Clippy skips the package's tests, because they may wait
/// for files and threads.
const NEVER_IN_TESTS: [&str; 4] = [
    "thread::sleep(",
    "mpsc::channel(",
    "Instant::now(",
    "SystemTime::now(",
];

#[test]
fn the_agent_keeps_the_rules_of_the_workspace() {
    let read = |path| fs::read_to_string(repository().join(path)).expect("there are rules");
    let own = read("runtime-mio/clippy.toml");
    let missing: Vec<_> = read("clippy.toml")
        .lines()
        .filter(|line| line.contains("path =") && !own.contains(line))
        .map(str::to_owned)
        .collect();
    assert!(missing.is_empty(), "\n{}", missing.join("\n"));
}

#[test]
fn tests_of_the_agent_wait_for_conditions_and_not_for_time() {
    let root = repository();
    let mut found = Vec::new();
    for file in files(&root) {
        let name = file.display().to_string();
        if !name.starts_with("runtime-mio/") || !name.ends_with(".rs") {
            continue;
        }
        let text = fs::read_to_string(root.join(&file)).expect("a source file");
        let tests = match text.find("#[cfg(test)]") {
            _ if name.contains("/tests") => text.as_str(),
            Some(start) => &text[start..],
            None => continue,
        };
        // The tests of the simulated cluster pause this clock.
        let tests = tests.replace("tokio::time::Instant::now(", "");
        found.extend(
            NEVER_IN_TESTS
                .iter()
                .filter(|call| tests.contains(**call))
                .map(|call| format!("{name}: {call}…)")),
        );
    }
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}
