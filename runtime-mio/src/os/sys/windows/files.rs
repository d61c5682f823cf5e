//! Files. They have no modes, and inherit the access rights of their directory.

#![expect(
    clippy::disallowed_methods,
    reason = "runs at the start and in threads that may wait for a disk"
)]

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use crate::os::sys::Permissions;

/// The owner is not checked, because creating a link needs a privilege.
pub(crate) fn read_link(path: &Path, _directory: &Path) -> io::Result<Option<PathBuf>> {
    let is_link = fs::symlink_metadata(path)?.is_symlink();
    is_link.then(|| fs::read_link(path)).transpose()
}

pub(crate) fn link_loop() -> io::Error {
    io::Error::other("too many levels of symbolic links")
}

pub(crate) const fn permissions(_file: &Metadata) -> Permissions {
    Permissions {
        mode: 0,
        uid: 0,
        gid: 0,
    }
}

/// Returns `false`, because access lists are not read.
pub const fn is_public(_path: &Path) -> bool {
    false
}

/// Takes no lock, because a lock would also keep this process from replacing the file.
pub(crate) const fn try_lock(_path: &Path) -> io::Result<Option<File>> {
    Ok(None)
}

/// Returns `false`, because the standard library does not tell.
pub(crate) const fn has_hard_links(_path: &Path) -> bool {
    false
}

pub(crate) const fn lists_descriptors(_directory: &Path) -> bool {
    false
}

// A Windows handle in append mode cannot truncate. So the next three functions use an ordinary
// handle, and keep its position at the end of the file.

/// Creates a file for appending. Fails if it exists.
pub fn create(path: &Path, _mode: u32) -> io::Result<File> {
    File::create_new(path)
}

pub(crate) fn open_to_append(path: &Path) -> io::Result<File> {
    let mut file = OpenOptions::new().write(true).open(path)?;
    file.seek(SeekFrom::End(0)).map(|_| file)
}

pub(crate) fn truncate(mut file: &File, len: u64) -> io::Result<()> {
    file.set_len(len)?;
    file.seek(SeekFrom::End(0)).map(drop)
}

#[cfg(feature = "record")]
pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

pub(crate) const fn set_permissions(_: &File, _: Permissions, _like: &Path) -> io::Result<()> {
    Ok(())
}

/// Returns `true` if another program has the target open, or it may not be deleted.
pub(crate) fn is_pinned(error: &io::Error) -> bool {
    const SHARING_VIOLATION: i32 = 32;
    error.kind() == ErrorKind::PermissionDenied || error.raw_os_error() == Some(SHARING_VIOLATION)
}

/// Returns `true`: it is asked only after the directory has refused a file.
pub(crate) const fn is_closed(_directory: &Path) -> bool {
    true
}

pub(crate) fn sync(file: &File, method: fn(&File) -> io::Result<()>) -> io::Result<()> {
    method(file)
}

/// Does nothing, because NTFS journals its directories.
pub(crate) const fn sync_directory(_path: &Path) -> io::Result<()> {
    Ok(())
}
