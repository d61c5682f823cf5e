//! `sim run` with several scenarios: finds their files, and formats the summary.

use std::path::{Path, PathBuf};

use villein_sim::escaped;

/// Returns the files among `paths`, and the scenarios in the directories. A directory without any is
/// an error, so that a wrong path cannot pass as a test.
pub(super) fn files(paths: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    for path in paths {
        let found = if path.is_dir() {
            scenarios_in(path)?
        } else {
            vec![path.clone()]
        };
        if found.is_empty() {
            return Err(format!(
                "{}: no *.toml files in this directory",
                path.display()
            ));
        }
        files.extend(found);
    }
    Ok(files)
}

/// Lists `*.toml` recursively, sorted by path. Skips hidden entries, such as an editor's lock files,
/// and links to directories, which can form a loop.
fn scenarios_in(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let unreadable =
        |error: std::io::Error| format!("{}: cannot be read: {error}", directory.display());
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        let path = entry.path();
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        if entry.file_type().map_err(unreadable)?.is_dir() {
            files.extend(scenarios_in(&path)?);
        } else if super::is_scenario(&path) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Formats a line for each file, given the exit codes of those that were run, and the total.
pub(super) fn summary(files: &[PathBuf], codes: &[u8]) -> String {
    let mut text = String::new();
    for (place, file) in files.iter().enumerate() {
        let result = match codes.get(place) {
            None => "not run",
            Some(0) => "ok",
            Some(2) => "INVALID",
            Some(_) => "FAILED",
        };
        text += &format!("{result:10}{}\n", escaped(&file.to_string_lossy()));
    }
    let passed = codes.iter().filter(|code| **code == 0).count();
    text + &format!("{passed} of {} scenarios passed\n", files.len())
}
