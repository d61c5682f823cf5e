//! The files that users of earlier releases have stored.
//!
//! The folder of a release has only the files that have changed in it, so each file is kept once. The
//! complete set of a release is its folder laid over those of all earlier releases.

use std::fs;
use std::path::{Path, PathBuf};

use crate::Folder;

/// Returns the version of each release, oldest first, and a copy of all its stored files.
pub fn releases() -> Vec<(String, Folder)> {
    let mut layers = Vec::new();
    let complete = |(version, changed): (String, PathBuf)| {
        layers.push(changed);
        let files = Folder::new();
        for layer in &layers {
            copy_tree(layer, files.path("").as_ref());
        }
        (version, files)
    };
    changed_files().into_iter().map(complete).collect()
}

/// Returns the version of each release, oldest first, and the directory of the files that it has changed.
pub fn changed_files() -> Vec<(String, PathBuf)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("releases");
    let entries = root.read_dir().expect("the directory of releases");
    let mut releases = Vec::from_iter(entries.filter_map(|entry| {
        let entry = entry.expect("an entry");
        let files = entry.path().join("files");
        let version = entry.file_name().to_string_lossy().into_owned();
        files.is_dir().then_some((version, files))
    }));
    assert!(!releases.is_empty(), "{} has no release", root.display());
    releases.sort_by_key(|(version, _)| {
        let numbers = version.split('.').map(str::parse::<u32>);
        Vec::from_iter(numbers.map(|it| it.expect("a version")))
    });
    releases
}

fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in from.read_dir().expect("a directory") {
        let entry = entry.expect("an entry");
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy_tree(&from, &to);
        } else {
            fs::write(to, fs::read(from).expect("a stored file")).expect("a copy");
        }
    }
}
