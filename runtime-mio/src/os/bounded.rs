//! Reads a file up to a limit, so that a wrong path, such as that of a log or a device, cannot
//! exhaust the memory. `limits.rs` has the limits.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

/// Reads a file or a pipe to its end. `bytes_max` is a whole number of MiB.
///
/// # Errors
/// Returns [`ErrorKind::FileTooLarge`], with the limit in its message, or the system's error.
#[expect(clippy::disallowed_methods, reason = "for commands and the start")]
pub fn read(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    read_open(&File::open(path)?, bytes_max)
}

/// Same as [`read`], for an open file.
///
/// # Errors
/// As for [`read`].
pub fn read_open(file: &File, bytes_max: usize) -> io::Result<Vec<u8>> {
    read_if(file, bytes_max, |_| true)
}

/// Same as [`read_open`], but returns only the first MiB unless that `may_be_valid`. This is for
/// limits that are too high to protect the memory from an endless device.
///
/// # Errors
/// As for [`read`].
pub fn read_if(
    file: &File,
    bytes_max: usize,
    may_be_valid: impl FnOnce(&[u8]) -> bool,
) -> io::Result<Vec<u8>> {
    const START_BYTES: usize = 1 << 20;
    let check = |len: u64| {
        if len <= bytes_max as u64 {
            return Ok(());
        }
        let problem = format!("the file exceeds the limit of {} MiB", bytes_max >> 20);
        Err(io::Error::new(ErrorKind::FileTooLarge, problem))
    };
    check(file.metadata()?.len())?;
    // Pipes and devices have no length, and a file may grow.
    let (mut bytes, mut rest) = (Vec::new(), file.take(bytes_max as u64));
    let mut start = rest.by_ref().take(START_BYTES as u64);
    if start.read_to_end(&mut bytes)? == START_BYTES && may_be_valid(&bytes) {
        rest.read_to_end(&mut bytes)?;
        check(bytes.len() as u64 + io::copy(&mut file.take(1), &mut io::sink())?)?;
    }
    Ok(bytes)
}

/// Reads a file such as /etc/hosts, whose comments can have any encoding. A missing one is empty.
pub fn read_system_file(path: &Path) -> String {
    let bytes = read(path, crate::limits::SYSTEM_FILE_BYTES_MAX);
    String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn a_file_may_reach_its_limit_but_not_exceed_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for max in [MIB, 2 * MIB] {
            file.as_file().set_len(max as u64).unwrap();
            assert_eq!(read(file.path(), max).unwrap().len(), max);
            file.as_file().set_len(max as u64 + 1).unwrap();
            for path in [file.path(), "/dev/zero".as_ref()] {
                assert_eq!(read(path, max).unwrap_err().kind(), ErrorKind::FileTooLarge);
            }
        }
    }
}
