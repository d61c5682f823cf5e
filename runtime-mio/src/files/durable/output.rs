//! Writes a file that the user has named as the output of a command, such as a report.
//!
//! A write that fails must leave the old content, and no new file. So a regular file is replaced by a
//! rename. The user can also name files for which that is wrong or impossible:
//!
//! | File | Write |
//! |---|---|
//! | A device, a pipe or an open descriptor such as `/dev/stdout` | appends |
//! | It has hard links, is a mount point, or its directory accepts no new file | overwrites in place |
//! | It is write-protected | fails, although a rename would succeed |

#![expect(clippy::disallowed_methods, reason = "only commands call it")]

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use super::{Disk as _, DurableError, LINKS_MAX, Operation, RealDisk, parent, write_beside};
use crate::os::sys::files::{has_hard_links, link_loop};

/// The mode of a new file, before the umask applies.
const NEW_FILE_MODE: u32 = 0o666;

/// An output of a command.
pub struct OutputFile {
    /// The final target of any symbolic links, unless this is a stream.
    path: PathBuf,
    is_stream: bool,
}

impl OutputFile {
    /// Checks that a file can be written, so that a command can fail before its work. It changes
    /// nothing, and does not open a stream, because closing a pipe would end its reader.
    ///
    /// # Errors
    /// Returns the system's error.
    pub fn check(path: &Path) -> io::Result<Self> {
        let is_special = fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir());
        let Some(target) = follow_to_file(path)?.filter(|_| !is_special) else {
            return Ok(Self {
                path: path.to_owned(),
                is_stream: true,
            });
        };
        // Opening the original path lets the kernel refuse a link that it does not trust.
        match File::options().write(true).open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                File::create_new(&target)?;
                fs::remove_file(&target)?;
            }
            opened => drop(opened?),
        }
        Ok(Self {
            path: target,
            is_stream: false,
        })
    }

    /// Returns `true` if a write adds to the earlier ones instead of replacing them.
    pub const fn is_stream(&self) -> bool {
        self.is_stream
    }

    /// Replaces the content.
    ///
    /// # Errors
    /// Returns the system's error.
    pub fn write(&self, content: &[u8]) -> io::Result<()> {
        let path = &self.path;
        if self.is_stream {
            return File::options().append(true).open(path)?.write_all(content);
        }
        if has_hard_links(path) {
            return overwrite(path, content);
        }
        match replace(path, content) {
            Ok(()) => Ok(()),
            Err(error) if matches!(error.operation, Operation::Write | Operation::Sync) => {
                Err(error.source)
            }
            Err(_) => overwrite(path, content),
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

/// Follows symbolic links to a file, which need not exist. Returns `None` if they lead through an open
/// descriptor, whose owner would not see a file that is renamed into its place.
fn follow_to_file(path: &Path) -> io::Result<Option<PathBuf>> {
    let mut place = path.to_owned();
    for _ in 0..LINKS_MAX {
        let directory = parent(&place);
        let is_descriptor = fs::canonicalize(directory).is_ok_and(|it| {
            it == Path::new("/dev/fd") || (it.starts_with("/proc") && it.ends_with("fd"))
        });
        if is_descriptor {
            return Ok(None);
        }
        match fs::read_link(&place) {
            Ok(to) => place = directory.join(to),
            Err(_) => return Ok(Some(place)),
        }
    }
    Err(link_loop())
}

/// Writes a temporary file, and renames it.
fn replace(path: &Path, content: &[u8]) -> Result<(), DurableError> {
    // It is hidden from patterns such as `tests/*`, and two commands may write at the same time.
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(format!(".{}.new", std::process::id()));
    let temporary = &path.with_file_name(name);
    let old = Operation::Stat.on(path, RealDisk.attributes(path))?;
    let like = old.map(|old| (old, path));
    write_beside(&mut RealDisk, temporary, content, like, NEW_FILE_MODE)
        .and_then(|()| Operation::Rename.on(path, RealDisk.rename(temporary, path)))
        .inspect_err(|_| _ = RealDisk.remove(temporary))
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
