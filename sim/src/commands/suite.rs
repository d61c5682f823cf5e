//! `sim run` with several scenarios: finds their files, and formats the summary.

use std::collections::BTreeSet;
use std::fs::DirEntry;
use std::path::{Component, Path, PathBuf};

use villein_sim::snapshots::stored;
use villein_sim::{escaped, escaped_lines};

use super::file_result::{FileResult, Status};

/// Returns the files among `paths`, and the scenarios in the directories. A directory without any is
/// an error, so that a wrong path cannot pass as a test.
pub(super) fn files(paths: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    for path in paths {
        let found = if path.is_dir() {
            files_in(path, super::is_scenario)?
        } else {
            vec![path.clone()]
        };
        if found.is_empty() {
            return Err(format!(
                "{}: no *.toml files in this directory; `sim init` writes scenarios for an agent's configuration",
                path.display()
            ));
        }
        files.extend(found);
    }
    Ok(files)
}

/// Returns the snapshots that have no scenario, and so test nothing. It looks in the directories among
/// `paths`, and in those of which all scenarios are listed, as by a shell's `*.toml`.
pub(super) fn orphans(paths: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    // Without `.`, so that two spellings of a path are one file.
    let plain =
        |path: &Path| PathBuf::from_iter(path.components().filter(|it| *it != Component::CurDir));
    let listed = BTreeSet::from_iter(paths.iter().map(|it| plain(it)));
    let mut files = BTreeSet::new();
    let mut parents = BTreeSet::new();
    for path in paths {
        if path.is_dir() {
            let is_wanted = |path: &Path| super::is_scenario(path) || is_snapshot(path);
            files.extend(files_in(path, is_wanted)?.iter().map(|it| plain(it)));
        } else {
            parents.extend(path.parent().map(plain));
        }
    }
    for parent in parents {
        let entries = parent.join(".").read_dir().into_iter().flatten().flatten();
        let entries = entries.filter(|entry| !is_hidden(entry));
        let siblings = Vec::from_iter(entries.map(|entry| parent.join(entry.file_name())));
        let mut scenarios = siblings.iter().filter(|it| super::is_scenario(it));
        if scenarios.all(|it| listed.contains(it)) {
            files.extend(siblings);
        }
    }
    // A scenario that is named explicitly can have any extension.
    let scenarios = files.iter().filter(|it| super::is_scenario(it));
    let used = BTreeSet::from_iter(scenarios.chain(&listed).map(|it| stored::path_beside(it)));
    let unused = files.difference(&used).cloned();
    Ok(unused
        .filter(|file| is_snapshot(file) && file.is_file() && stored::is_ours(file))
        .collect())
}

/// Returns the result of a snapshot without a scenario.
pub(super) fn orphan_result(file: &Path) -> FileResult {
    let message = format!(
        "{} has no scenario; restore {}, or delete the snapshot",
        file.display(),
        file.with_extension("toml").display()
    );
    FileResult {
        report: escaped_lines([format!("FAILED    {message}")]),
        ..FileResult::new(1, message)
    }
}

fn is_hidden(entry: &DirEntry) -> bool {
    entry.file_name().as_encoded_bytes().starts_with(b".")
}

fn is_snapshot(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "snap")
}

/// Lists the wanted files recursively, sorted by path. Skips hidden entries, such as an editor's lock files,
/// and links to directories, which can form a loop.
fn files_in(directory: &Path, is_wanted: fn(&Path) -> bool) -> Result<Vec<PathBuf>, String> {
    let unreadable =
        |error: std::io::Error| format!("{}: cannot be read: {error}", directory.display());
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        let path = entry.path();
        if is_hidden(&entry) {
            continue;
        }
        if entry.file_type().map_err(unreadable)?.is_dir() {
            files.extend(files_in(&path, is_wanted)?);
        } else if is_wanted(&path) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Formats a line for each file, and the total.
pub(super) fn summary(files: &[PathBuf], results: &[FileResult]) -> String {
    let mut text = String::new();
    for (file, result) in files.iter().zip(results) {
        let status = match result.status() {
            Status::NotRun => "not run",
            Status::Passed => "ok",
            Status::Invalid => "INVALID",
            Status::Failed => "FAILED",
        };
        text += &format!("{status:10}{}\n", escaped(&file.to_string_lossy()));
    }
    let passed = results
        .iter()
        .filter(|it| it.status() == Status::Passed)
        .count();
    text + &format!("{passed} of {} scenarios passed\n", files.len())
}
