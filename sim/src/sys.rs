//! The little that a snapshot test needs of the operating system. The crate `villein` has the same,
//! but depending on it would make such a test build the agent.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

/// Whether the shell follows POSIX. If not, it is `cmd`.
pub(crate) const HAS_POSIX_SHELL: bool = !cfg!(windows);

/// Reads a file or a pipe, and fails beyond `bytes_max`, which is a whole number of MiB.
pub(crate) fn read_bounded(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(bytes_max as u64 + 1);
    if file.read_to_end(&mut bytes)? > bytes_max {
        let problem = format!("the file exceeds the limit of {} MiB", bytes_max >> 20);
        return Err(io::Error::new(ErrorKind::FileTooLarge, problem));
    }
    Ok(bytes)
}
