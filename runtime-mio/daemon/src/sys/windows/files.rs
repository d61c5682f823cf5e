//! Scripts and access rights of files.

#![expect(
    clippy::disallowed_methods,
    reason = "runs at the start and in threads that may wait for a disk"
)]

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::Path;

pub use villein::internal::os::sys::files::{create, is_public};

use crate::sys::Access;

pub(crate) const NEEDS_UNIX_LINE_ENDS: bool = false;
pub(crate) const SPLITS_SHEBANG: bool = false;

/// The extensions that `cmd` tries for a program.
const PROGRAMS: [&str; 4] = ["com", "exe", "bat", "cmd"];

/// Returns `true` for a program or script.
pub fn is_executable(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    PROGRAMS
        .iter()
        .chain(&["ps1"])
        .any(|known| extension.eq_ignore_ascii_case(known))
}

/// Checks that this user has an access. For a directory or a program, it only checks that it exists.
///
/// # Errors
/// Returns the system's error.
pub fn check_access(path: &Path, access: Access) -> io::Result<()> {
    match access {
        Access::ReadWrite => OpenOptions::new()
            .read(true)
            .write(true)
            .open(path)
            .map(drop),
        Access::Create if path.is_file() => Err(ErrorKind::NotADirectory.into()),
        Access::Execute
            if PROGRAMS
                .iter()
                .any(|it| path.with_added_extension(it).is_file()) =>
        {
            Ok(())
        }
        Access::Create | Access::Execute => fs::metadata(path).map(drop),
    }
}

/// Opens a file for reading.
///
/// # Errors
/// Returns the system's error.
pub fn open_to_read(path: &Path) -> io::Result<File> {
    File::open(path)
}

pub(crate) fn open_own(_: &Path) -> io::Result<File> {
    Err(ErrorKind::Unsupported.into())
}
