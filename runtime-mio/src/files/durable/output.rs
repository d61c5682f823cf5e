//! Writes a file that the user has named as the output of a command, such as a report.
//!
//! A write that fails must leave the old content, and no new file. So a regular file is replaced by a
//! rename. The user can also name files for which that is wrong or impossible:
//!
//! | File | Write |
//! |---|---|
//! | A device, a pipe, standard output or standard error | appends |
//! | It has hard links, or is another open descriptor such as `/dev/fd/3` | overwrites in place |
//! | It is a mount point, its directory accepts no new file, or its owner or group would change | overwrites in place |
//! | It is write-protected | fails, although a rename would succeed |

#![expect(clippy::disallowed_methods, reason = "only commands call it")]

use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use super::{Attributes, Disk as _, LINKS_MAX, Operation, RealDisk, parent, write_beside};
use crate::os::sys::files::{has_hard_links, link_loop, lists_descriptors};

/// The mode of a new file, before the umask applies.
const NEW_FILE_MODE: u32 = 0o666;

/// An output of a command.
pub struct OutputFile {
    path: PathBuf,
    method: Method,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    Append,
    Overwrite,
    /// Overwrites if a rename turns out to be impossible.
    Rename,
}

impl OutputFile {
    /// Checks that a file can be written, so that a command can fail before its work. It changes
    /// nothing, and does not open a stream, because closing a pipe would end its reader.
    ///
    /// # Errors
    /// Returns the system's error.
    pub fn check(path: &Path) -> io::Result<Self> {
        if fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir()) {
            return Ok(Self {
                path: path.to_owned(),
                method: Method::Append,
            });
        }
        let target = follow_links(path)?;
        // Opening the original path lets the kernel refuse a link that it does not trust.
        match File::options().write(true).open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                if names_directory(&target) {
                    return Err(error);
                }
                let probe = temporary_beside(&target)?;
                File::create(&probe)?;
                _ = fs::remove_file(&probe);
            }
            opened => drop(opened?),
        }
        let method = match descriptor(&target) {
            // The command prints there too.
            Some(1 | 2) => Method::Append,
            // Its owner would not see a file that is renamed into its place.
            Some(_) => Method::Overwrite,
            None if has_hard_links(&target) => Method::Overwrite,
            None => Method::Rename,
        };
        Ok(Self {
            path: target,
            method,
        })
    }

    /// Returns `true` if a write adds to the earlier ones instead of replacing them.
    pub fn is_stream(&self) -> bool {
        self.method == Method::Append
    }

    /// Replaces the content.
    ///
    /// # Errors
    /// Returns the system's error. A pipe whose reader has closed it is none.
    pub fn write(&self, content: &[u8]) -> io::Result<()> {
        match self.method {
            Method::Append => append(&self.path, content),
            Method::Rename if try_rename(&self.path, content)? => Ok(()),
            Method::Rename | Method::Overwrite => overwrite(&self.path, content),
        }
    }
}

/// Checks and writes an [`OutputFile`].
///
/// # Errors
/// Returns the system's error.
pub fn write_output(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    OutputFile::check(path)?.write(content.as_ref())
}

/// Follows symbolic links up to an open descriptor, or to a file, which need not exist.
fn follow_links(path: &Path) -> io::Result<PathBuf> {
    let mut place = path.to_owned();
    for _ in 0..LINKS_MAX {
        match fs::read_link(&place) {
            Ok(to) if descriptor(&place).is_none() => place = parent(&place).join(to),
            Ok(_) | Err(_) => return Ok(place),
        }
    }
    Err(link_loop())
}

/// Returns `true` if a path cannot be that of a file, because it ends like `out/` or `out/.`.
fn names_directory(path: &Path) -> bool {
    let whole = path.as_os_str().as_encoded_bytes();
    path.file_name()
        .is_none_or(|name| !whole.ends_with(name.as_encoded_bytes()))
}

/// Returns the number of the open descriptor that a path names, if it does.
fn descriptor(path: &Path) -> Option<u32> {
    let number = path.file_name()?.to_str()?.parse().ok()?;
    let directory = fs::canonicalize(parent(path)).ok()?;
    lists_descriptors(&directory).then_some(number)
}

/// Returns an unused name in the same directory, which patterns such as `tests/*` do not match. It is random,
/// because containers that share the directory have the same process ids.
fn temporary_beside(path: &Path) -> io::Result<PathBuf> {
    let number = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
    Ok(parent(path).join(format!(".villein-{number:016x}.new")))
}

fn append(path: &Path, content: &[u8]) -> io::Result<()> {
    match File::options().append(true).open(path)?.write_all(content) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Writes a temporary file, and renames it. Returns `false` if the file cannot be replaced in this way.
fn try_rename(path: &Path, content: &[u8]) -> io::Result<bool> {
    let temporary = &temporary_beside(path)?;
    let old = RealDisk.attributes(path)?;
    let keeps_access = || {
        let access = |it: Attributes| (it.mode, it.uid, it.gid);
        let new = RealDisk.attributes(temporary).ok().flatten();
        old.is_none() || old.map(access) == new.map(access)
    };
    let like = old.map(|old| (old, path));
    let result = match write_beside(&mut RealDisk, temporary, content, like, NEW_FILE_MODE) {
        Ok(()) if keeps_access() && fs::rename(temporary, path).is_ok() => return Ok(true),
        Err(error) if matches!(error.operation, Operation::Write | Operation::Sync) => {
            Err(error.source)
        }
        Ok(()) | Err(_) => Ok(false),
    };
    _ = fs::remove_file(temporary);
    result
}

/// Writes in place. The part that needs new space goes first, so that a full disk leaves the old content.
fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = match File::options().write(true).open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return fs::write(path, content).inspect_err(|_| _ = fs::remove_file(path));
        }
        opened => opened?,
    };
    let old_len = file.seek(SeekFrom::End(0))?;
    let (start, rest) = content.split_at(old_len.min(content.len() as u64) as usize);
    file.write_all(rest)
        .inspect_err(|_| _ = file.set_len(old_len))?;
    file.rewind()?;
    file.write_all(start)?;
    file.set_len(content.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_name_does_not_follow_from_the_process_id() {
        let name = || temporary_beside(Path::new("report.xml")).expect("a name");
        let (one, other) = (name(), name());
        let own = format!(".villein-{}-", std::process::id());
        assert!(one != other && !one.to_string_lossy().contains(&own));
    }
}
