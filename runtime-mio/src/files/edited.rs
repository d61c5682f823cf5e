//! Saves what somebody else has written to the keyring file or the tags file, before the agent overwrites it.
//!
//! The agent reads these files only at its start. An edit is therefore meant for the next start, and may be the
//! only place that has a new key.
//!
//! Invariants:
//! - Content that the agent has neither started with nor written is overwritten only once a copy is on the disk.
//! - A copy replaces no other file, and only the agent's user can read it.
//! - Only hashes stay in memory, so that a removed key does not.

#![expect(
    clippy::disallowed_methods,
    reason = "runs at the start and in the thread that writes files"
)]

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use villein_core::PersistError;

use super::FileOptions;
use super::durable::{PRIVATE, RealDisk, replace, written_file};
use super::writer::Purpose;
use crate::limits::SMALL_FILE_BYTES_MAX;
use crate::os::bounded;
use crate::os::errors::os_error;

/// What the agent expects in its small files.
pub(super) struct EditGuard {
    hasher: RandomState,
    expected: BTreeMap<PathBuf, u64>,
}

impl EditGuard {
    /// Reads the files as they are at the start.
    pub(super) fn new(options: &FileOptions) -> Self {
        let mut guard = Self {
            hasher: RandomState::new(),
            expected: BTreeMap::new(),
        };
        let keyring = options.keyring.iter().map(|file| &file.path);
        for path in keyring.chain(options.tags.iter().map(|file| &file.path)) {
            guard.expect_current(path);
        }
        guard
    }

    /// Calls `write`, which replaces the file's content by `new`, once an edit is safe. Adds a line to
    /// `warnings` if there was one.
    pub(super) fn overwrite(
        &mut self,
        (purpose, path, new): (Purpose, &Path, &[u8]),
        warnings: &mut Vec<String>,
        write: impl FnOnce() -> Result<(), PersistError>,
    ) -> Result<(), PersistError> {
        let shown = path.display();
        let found = Content::read(path)
            .map_err(|error| purpose.error(format_args!("open {shown}: {}", os_error(&error))))?;
        // Agents that share a file all write the same content.
        let is_edited = !found.0.is_empty()
            && found.0 != new
            && self.expected.get(path) != Some(&self.hasher.hash_one(&found.0));
        if is_edited {
            let copy = save_copy(path, &found).map_err(|error| {
                purpose.error(format_args!(
                    "{shown} has been edited, and no copy of it can be saved: {error}. Restart the agent to apply the edit"
                ))
            })?;
            warnings.push(format!(
                "The {} file {shown} has been edited since the agent started. It is overwritten, and the edited version is in {}",
                purpose.name(),
                copy.display()
            ));
        }
        let result = write();
        match result {
            Ok(()) => self.expect(path, new),
            // The file may have the old content, the new one, or a part of that.
            Err(_) => self.expect_current(path),
        }
        result
    }

    fn expect(&mut self, path: &Path, content: &[u8]) {
        self.expected
            .insert(path.to_owned(), self.hasher.hash_one(content));
    }

    fn expect_current(&mut self, path: &Path) {
        if let Ok(content) = Content::read(path) {
            self.expect(path, &content.0);
        }
    }
}

/// Returns the path of a copy, `FILE.edited-N`. An earlier copy with the same content will do, because
/// configuration management restores the same edit again and again.
fn save_copy(path: &Path, content: &Content) -> Result<PathBuf, String> {
    let target = written_file(path)?;
    let mut number = 1_u64;
    loop {
        let mut name = OsString::from(&target);
        name.push(format!(".edited-{number}"));
        let copy = PathBuf::from(name);
        if copy.symlink_metadata().is_err() {
            replace(&mut RealDisk, &copy, &content.0, PRIVATE).map_err(|it| it.to_string())?;
            return Ok(copy);
        }
        if Content::read(&copy).is_ok_and(|earlier| earlier.0 == content.0) {
            return Ok(copy);
        }
        number += 1;
    }
}

/// The bytes of a file, which are wiped afterwards because they may have keys.
struct Content(Vec<u8>);

impl Content {
    /// A missing file, a device and a pipe have nothing to lose, and count as empty.
    fn read(path: &Path) -> io::Result<Self> {
        match path.metadata() {
            Ok(file) if file.is_file() => bounded::read(path, SMALL_FILE_BYTES_MAX).map(Self),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Ok(_) | Err(_) => Ok(Self(Vec::new())),
        }
    }
}

impl Drop for Content {
    fn drop(&mut self) {
        self.0.fill(0);
        std::hint::black_box(&self.0);
    }
}
