//! Scripts and access rights of files.

#![expect(
    clippy::disallowed_methods,
    reason = "runs at the start and in threads that may wait for a disk"
)]

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::OFlags;
use rustix::process::geteuid;
use villein::internal::os::sys::files::open;
pub use villein::internal::os::sys::files::{create, is_public};

use crate::sys::Access;

/// Whether scripts name their interpreter in the first line, and fail with Windows line ends.
pub(crate) const NEEDS_UNIX_LINE_ENDS: bool = true;

/// Whether each word after the interpreter in a `#!` line is an argument. If not, all are one.
pub(crate) const SPLITS_SHEBANG: bool = cfg!(target_os = "macos");

/// Returns `true` for a program or script.
pub fn is_executable(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0)
}

/// Checks that this user has an access.
///
/// # Errors
/// Same as `access(2)`.
pub fn check_access(path: &Path, access: Access) -> io::Result<()> {
    use rustix::fs::Access as Bits;
    let bits = match access {
        Access::ReadWrite => Bits::READ_OK | Bits::WRITE_OK,
        Access::Create => Bits::WRITE_OK | Bits::EXEC_OK,
        Access::Execute => Bits::EXEC_OK,
    };
    Ok(rustix::fs::access(path, bits)?)
}

/// Opens an existing file for reading and writing, unless another user could have written it.
pub(crate) fn open_own(path: &Path) -> io::Result<File> {
    let file = open(path, OFlags::RDWR | OFlags::NOFOLLOW)?;
    let found = file.metadata()?;
    let is_own = found.uid() == geteuid().as_raw() && found.mode() & 0o022 == 0;
    if found.is_file() && found.nlink() == 1 && is_own {
        return Ok(file);
    }
    Err(io::Error::other("another user could have written it"))
}

/// Opens a file for reading, without waiting for the writer of a pipe.
///
/// # Errors
/// Same as `open(2)`.
pub fn open_to_read(path: &Path) -> io::Result<File> {
    open(path, OFlags::RDONLY)
}
