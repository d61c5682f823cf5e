//! [`Disk`] for the host's file system.

#![expect(
    clippy::disallowed_methods,
    reason = "runs at the start and in the thread that writes files"
)]

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::parent;
use crate::files::durable::{Attributes, Disk};
use crate::os::sys::{Permissions, files};

/// The host's file system.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RealDisk;

impl Disk for RealDisk {
    type File = File;

    fn read_link(&mut self, path: &Path) -> io::Result<Option<PathBuf>> {
        match files::read_link(path, parent(path)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            target => target,
        }
    }

    fn attributes(&mut self, path: &Path) -> io::Result<Option<Attributes>> {
        let found = match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            found => found?,
        };
        let Permissions { mode, uid, gid } = files::permissions(&found);
        Ok(Some(Attributes {
            regular: found.is_file(),
            mode,
            uid,
            gid,
            len: found.len(),
        }))
    }

    fn create(&mut self, path: &Path, mode: u32) -> io::Result<File> {
        files::create(path, mode)
    }

    fn open(&mut self, path: &Path) -> io::Result<File> {
        files::open_to_append(path)
    }

    fn set_attributes(
        &mut self,
        file: &mut File,
        wanted: Attributes,
        like: &Path,
    ) -> io::Result<()> {
        let Attributes { mode, uid, gid, .. } = wanted;
        files::set_permissions(file, Permissions { mode, uid, gid }, like)
    }

    fn write(&mut self, file: &mut File, bytes: &[u8]) -> io::Result<usize> {
        file.write(bytes)
    }

    fn truncate(&mut self, file: &mut File, len: u64) -> io::Result<()> {
        files::truncate(file, len)
    }

    fn sync(&mut self, file: &mut File) -> io::Result<()> {
        syncable(files::sync(file, File::sync_all))
    }

    fn sync_data(&mut self, file: &mut File) -> io::Result<()> {
        syncable(files::sync(file, File::sync_data))
    }

    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn is_closed(&mut self, directory: &Path) -> bool {
        files::is_closed(directory)
    }

    fn sync_directory(&mut self, path: &Path) -> io::Result<()> {
        syncable(files::sync_directory(path))
    }
}

/// Ignores `InvalidInput`, which fsync(2) returns for devices, pipes and the directories of some
/// file systems.
fn syncable(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_follow_the_end_of_a_truncated_or_reopened_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("snapshot");
        let mut file = RealDisk.create(&path, 0o600).expect("creates");
        file.write_all(b"one torn").expect("writes");
        RealDisk.truncate(&mut file, 4).expect("truncates");
        file.write_all(b"two ").expect("writes");
        let mut file = RealDisk.open(&path).expect("opens");
        file.write_all(b"three").expect("writes");
        assert_eq!(fs::read(&path).expect("reads"), b"one two three");
    }
}
