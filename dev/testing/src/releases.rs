//! The frozen folders of earlier releases.

use std::path::{Path, PathBuf};

/// Returns the version of each release, and the directory of its stored files.
pub fn releases() -> Vec<(String, PathBuf)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("releases");
    let entries = root.read_dir().expect("the directory of releases");
    let releases = Vec::from_iter(entries.filter_map(|entry| {
        let entry = entry.expect("an entry");
        let files = entry.path().join("files");
        let version = entry.file_name().to_string_lossy().into_owned();
        files.is_dir().then_some((version, files))
    }));
    assert!(!releases.is_empty(), "{} has no release", root.display());
    releases
}
