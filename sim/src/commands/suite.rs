//! `sim run` with several scenarios: finds their files, and formats the summary.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use villein_sim::escaped;

use super::console;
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

/// Warns of each snapshot that has no scenario, and so tests nothing. It looks in the directories
/// among `paths`, and beside the files, which a shell's `*.toml` has listed.
pub(super) fn warn_of_orphans(paths: &[PathBuf]) -> Result<(), String> {
    // Without `.`, so that two spellings of a path are one file.
    let plain =
        |path: &Path| PathBuf::from_iter(path.components().filter(|it| *it != Component::CurDir));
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
        files.extend(entries.map(|entry| parent.join(entry.file_name())));
    }
    // A scenario that is named explicitly can have any extension.
    let scenarios = files
        .iter()
        .filter(|it| super::is_scenario(it))
        .chain(paths);
    let used = BTreeSet::from_iter(scenarios.map(|it| plain(it).with_extension("snap")));
    for file in files.difference(&used) {
        if is_snapshot(file) && file.is_file() && super::snapshot::is_ours(file) {
            let warning = format!(
                "{}: warning: this snapshot has no scenario; restore {}, or delete the snapshot",
                file.display(),
                file.with_extension("toml").display()
            );
            console::complain_line(escaped(&warning));
        }
    }
    Ok(())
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
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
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
