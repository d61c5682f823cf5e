//! Programs of others, such as HashiCorp's Serf.

use std::path::{Path, PathBuf};

/// Returns a program from the `PATH`, or `None` if it is not installed. Panics instead if `CI` is
/// `true`. `ours` is a folder with a program of the same name.
pub fn installed(name: &str, ours: Option<&Path>) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path)
        .filter(|folder| Some(folder.as_path()) != ours)
        .map(|folder| folder.join(name))
        .find(|candidate| candidate.is_file());
    if found.is_none() {
        assert!(
            std::env::var_os("CI").is_none_or(|ci| ci != "true"),
            "{name} is not installed"
        );
        println!("skipped: {name} is not installed");
    }
    found
}
