//! Temporary files, and the pages of the manual that tests generate.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

/// A directory that is removed when it is dropped. Paths are text, as command lines need them.
pub struct Folder(TempDir);

impl Folder {
    /// Creates an empty directory.
    #[expect(clippy::new_without_default, reason = "it touches the disk")]
    pub fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    /// Returns the path of a file, which need not exist. The empty name is the directory itself,
    /// with a slash.
    pub fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().expect("text").to_owned()
    }

    /// Writes a file and returns its path.
    pub fn write(&self, name: &str, content: &str) -> String {
        fs::write(self.path(name), content).expect("a file");
        self.path(name)
    }

    /// Returns the content of a file.
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name))
            .unwrap_or_else(|error| panic!("{}: {error}", self.path(name)))
    }
}

/// Checks that a page has this text. If not, rewrites it and fails. `page` is a path from the root
/// of the repository.
#[track_caller]
pub fn assert_generated_page(page: &str, text: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let path = root.join(page);
    if fs::read_to_string(&path).is_ok_and(|written| written == text) {
        return;
    }
    fs::write(&path, text).expect("the repository can be written");
    panic!("{page} was out of date. It has been rewritten; commit it");
}
