//! Saves what somebody else has written to the keyring file or the tags file, before the agent overwrites it.
//!
//! The agent reads these files only at its start. An edit is therefore meant for the next start, and may be the
//! only place that has a new key.
//!
//! Invariants:
//! - Content that the agent has neither started with nor written is overwritten only once a copy is on the disk.
//! - A change of formatting is no edit, because its copy would only keep a key beyond its removal.
//! - A copy replaces no other file, and only the agent's user can read it.
//! - Only hashes stay in memory, so that a removed key does not.

#![expect(
    clippy::disallowed_methods,
    reason = "runs at the start and in the thread that writes files"
)]

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use villein_core::{Key, PersistError, Tags};

use super::durable::{PRIVATE, RealDisk, replace, written_file};
use super::writer::Purpose;
use super::{FileOptions, KeptFile, Normalize};
use crate::limits::{SHARED_FILE_WAIT_MAX, SMALL_FILE_BYTES_MAX};
use crate::os::bounded;
use crate::os::errors::os_error;
use crate::os::sys::files::try_lock;

/// What the agent expects in its small files.
pub(super) struct EditGuard {
    hasher: RandomState,
    files: BTreeMap<PathBuf, Watched>,
}

struct Watched {
    normalize: Normalize,
    /// The hashes of the contents that are no edit. There are two if a write has failed with an unknown result.
    expected: Vec<u64>,
}

impl Watched {
    fn new<T: ?Sized>(hasher: &RandomState, file: &KeptFile<T>, initial: &T) -> Self {
        let mut watched = Self {
            normalize: file.normalize,
            expected: Vec::new(),
        };
        if let Ok(content) = (file.encode)(initial) {
            watched.expected = vec![watched.hash(hasher, &content)];
        }
        watched
    }

    fn hash(&self, hasher: &RandomState, content: &[u8]) -> u64 {
        hasher.hash_one((self.normalize)(content).as_deref().unwrap_or(content))
    }
}

impl EditGuard {
    /// Expects the keys and tags that the agent starts with. The files may have been edited since those were read.
    pub(super) fn new(options: &FileOptions, keys: &[Key], tags: &Tags) -> Self {
        let hasher = RandomState::new();
        let mut files = BTreeMap::new();
        if let Some(file) = &options.keyring {
            files.insert(file.path.clone(), Watched::new(&hasher, file, keys));
        }
        if let Some(file) = &options.tags {
            files.insert(file.path.clone(), Watched::new(&hasher, file, tags));
        }
        Self { hasher, files }
    }

    /// Calls `write`, which replaces the file's content by `new`, once an edit is safe. Adds a line to
    /// `warnings` if there was one.
    pub(super) fn overwrite(
        &mut self,
        (purpose, path, new): (Purpose, &Path, &[u8]),
        warnings: &mut Vec<String>,
        write: impl FnOnce() -> Result<(), PersistError>,
    ) -> Result<(), PersistError> {
        let (shown, hasher) = (path.display(), &self.hasher);
        let Some(file) = self.files.get_mut(path) else {
            return write();
        };
        let _lock = lock(path);
        let found = read(path)
            .map_err(|error| purpose.error(format_args!("open {shown}: {}", os_error(&error))))?;
        let (found_hash, new_hash) = (file.hash(hasher, &found), file.hash(hasher, new));
        // Agents that share a file all write the same content.
        if !found.is_empty() && found_hash != new_hash && !file.expected.contains(&found_hash) {
            let copy = save_copy(path, &found).map_err(|error| {
                purpose.error(format_args!(
                    "{shown} has been edited, and no copy of it can be saved: {error}. Restart the agent to apply the edit"
                ))
            })?;
            warnings.push(format!(
                "The {} file {shown} has been edited since the agent started. Before writing the file, the agent has saved that version as {}",
                purpose.name(),
                copy.display()
            ));
        }
        let result = write();
        file.expected = match result {
            Ok(()) => vec![new_hash],
            // The file may have the old content, the new one, or a part of that. Whatever has stopped the
            // write, such as a lack of descriptors, can also stop this read.
            Err(_) => match read(path) {
                Ok(current) => vec![file.hash(hasher, &current)],
                Err(_) => vec![found_hash, new_hash],
            },
        };
        result
    }
}

/// Locks the file, because agents that share a keyring file all write it at the same moment. Any user who can
/// read the file can hold its lock, so the wait is limited. The write reports a file that is unusable.
fn lock(path: &Path) -> Option<File> {
    const PAUSE: Duration = Duration::from_millis(5);
    for _ in 0..SHARED_FILE_WAIT_MAX.as_millis() / PAUSE.as_millis() {
        match try_lock(path) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => thread::sleep(PAUSE),
            locked => return locked.ok().flatten(),
        }
    }
    None
}

/// Returns the path of a copy, `FILE.edited-N`. An earlier copy with the same content will do, because
/// configuration management restores the same edit again and again.
fn save_copy(path: &Path, content: &[u8]) -> Result<PathBuf, String> {
    let target = written_file(path)?;
    let mut number = 1_u64;
    loop {
        let mut name = OsString::from(&target);
        name.push(format!(".edited-{number}"));
        let copy = PathBuf::from(name);
        if copy.symlink_metadata().is_err() {
            replace(&mut RealDisk, &copy, content, PRIVATE).map_err(|it| it.to_string())?;
            return Ok(copy);
        }
        if read(&copy).is_ok_and(|earlier| earlier == content) {
            return Ok(copy);
        }
        number += 1;
    }
}

/// A missing file, a device and a pipe have nothing to lose, and count as empty.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    match path.metadata() {
        Ok(file) if file.is_file() => bounded::read(path, SMALL_FILE_BYTES_MAX),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Ok(_) | Err(_) => Ok(Vec::new()),
    }
}
