//! Small files that survive a power cut. They are replaced as a whole or appended to, and a write
//! returns only when the data is on the disk, unless the caller of an append postpones that.
//!
//! A replacement is written to a new file in the same directory, synced and renamed over the old
//! one; then the directory is synced. At every moment the name refers to the complete old or the
//! complete new content. Appended data is synced before it counts. If that fails, the file is
//! truncated to its last valid length. If the directory accepts no new file, if that cannot get the
//! old one's mode, or if the old one cannot be renamed over, it is overwritten in place. A power cut
//! or a full disk can then leave it incomplete.

mod copy;
mod output;
mod real;

use std::ffi::OsString;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use crate::os::errors::os_error;
use crate::os::sys::files::{is_pinned, link_loop};
use crate::os::sys::fixed_mode;

pub use self::copy::write_like;
pub use self::output::{OutputFile, write_output};
pub(crate) use self::real::RealDisk;

/// The file operations that durable writes need. [`RealDisk`] performs them; the tests have a disk
/// that loses power.
pub(crate) trait Disk {
    /// An open file.
    type File;

    /// Returns the target of a symbolic link. Returns `None` if `path` is something else or does
    /// not exist. On Unix, refuses a link unless it belongs to root, to the agent's user or to the
    /// owner of its directory, because others could redirect the write with it.
    fn read_link(&mut self, path: &Path) -> io::Result<Option<PathBuf>>;

    /// Returns the attributes of the file at `path`. Returns `None` if it does not exist.
    fn attributes(&mut self, path: &Path) -> io::Result<Option<Attributes>>;

    /// Creates a file for appending. Fails if it exists.
    fn create(&mut self, path: &Path, mode: u32) -> io::Result<Self::File>;

    /// Opens an existing file for appending.
    fn open(&mut self, path: &Path) -> io::Result<Self::File>;

    /// Copies the mode, the access list and, where permitted, the owner and group of the file at
    /// `like`. If the group cannot be copied, the file's group gets only what all users have, so
    /// that nobody gains access. Fails with [`io::ErrorKind::Unsupported`] if the volume keeps another
    /// mode.
    fn set_attributes(
        &mut self,
        file: &mut Self::File,
        attributes: Attributes,
        like: &Path,
    ) -> io::Result<()>;

    /// Appends some of the bytes and returns their number.
    fn write(&mut self, file: &mut Self::File, bytes: &[u8]) -> io::Result<usize>;

    /// Truncates the file to `len` bytes.
    fn truncate(&mut self, file: &mut Self::File, len: u64) -> io::Result<()>;

    /// Waits until the file's content, length and mode are on the disk. Does nothing for files that
    /// cannot be synced, such as devices.
    fn sync(&mut self, file: &mut Self::File) -> io::Result<()>;

    /// Same as [`Disk::sync`], but without the mode.
    fn sync_data(&mut self, file: &mut Self::File) -> io::Result<()>;

    /// Renames a file atomically and replaces any file at `to`.
    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file.
    fn remove(&mut self, path: &Path) -> io::Result<()>;

    /// Returns `true` if no file can be created in the directory because of its mode, its mount or
    /// a flag.
    fn is_closed(&mut self, directory: &Path) -> bool;

    /// Waits until the directory's entries are on the disk.
    fn sync_directory(&mut self, path: &Path) -> io::Result<()>;
}

/// Attributes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Attributes {
    /// `true` for a regular file, `false` for a device, pipe or directory.
    pub(crate) regular: bool,
    /// Permission bits.
    pub(crate) mode: u32,
    /// User id of the owner.
    pub(crate) uid: u32,
    /// Group id.
    pub(crate) gid: u32,
    /// Length in bytes.
    pub(crate) len: u64,
}

impl Attributes {
    /// Returns `true` if the group or other users may do more with this file than with `other`.
    const fn admits_more_than(self, other: Self) -> bool {
        let everybody = other.mode & 0o007;
        let group = if self.gid == other.gid {
            other.mode & 0o070
        } else {
            everybody << 3
        };
        self.mode & 0o077 & !(group | everybody) != 0
    }
}

/// A step that failed.
#[derive(Debug)]
pub(crate) struct DurableError {
    /// The operation that failed.
    pub(crate) operation: Operation,
    /// The file or directory concerned.
    pub(crate) path: PathBuf,
    /// The system's error.
    pub(crate) source: io::Error,
}

impl DurableError {
    /// Returns `true` if the volume has not let a new file have the mode of the old one.
    fn is_fixed_mode(&self) -> bool {
        matches!(self.operation, Operation::Chmod)
            && self.source.kind() == io::ErrorKind::Unsupported
    }
}

impl fmt::Display for DurableError {
    /// Formats the error as Go does: operation, path, reason.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operation = self.operation.name();
        let path = self.path.display();
        write!(f, "{operation} {path}: {}", os_error(&self.source))
    }
}

/// A step of a durable write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Reading where a symbolic link points.
    ReadLink,
    /// Reading the file's attributes.
    Stat,
    /// Opening or creating it.
    Open,
    /// Setting its mode and owner.
    Chmod,
    /// Writing.
    Write,
    /// Truncating the file after an incomplete write.
    Truncate,
    /// Syncing the file.
    Sync,
    /// Renaming the new file over the old one.
    Rename,
    /// Removing a new file that an earlier attempt left.
    Remove,
    /// Syncing the directory. The new content is in place, but a power cut may restore the old one.
    SyncDirectory,
}

impl Operation {
    /// Returns the operation's name in Go's error messages.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::ReadLink => "readlink",
            Self::Stat => "stat",
            Self::Open => "open",
            Self::Chmod => "chmod",
            Self::Write => "write",
            Self::Truncate => "truncate",
            Self::Sync | Self::SyncDirectory => "sync",
            Self::Rename => "rename",
            Self::Remove => "remove",
        }
    }

    /// Attributes the error of a result to this operation on `path`.
    fn on<T>(self, path: &Path, result: io::Result<T>) -> Result<T, DurableError> {
        result.map_err(|source| DurableError {
            operation: self,
            path: path.into(),
            source,
        })
    }
}

/// Replaces the content of the file at `path` durably and atomically. A new file is created with
/// `mode`. An existing one keeps its mode, its access list and, where permitted, its owner and
/// SELinux label.
///
/// If `path` is a symbolic link, its target is replaced. Devices and pipes are written to directly,
/// and fail if that would block. A file is overwritten in place if its directory is not writable,
/// if its volume does not let a new file have its mode, or if the file is *pinned*: a mount point,
/// another user's file in a sticky directory, or on Windows an open file. This is not atomic.
///
/// # Errors
///
/// If a step up to the rename fails, the old content remains and the temporary file is removed,
/// unless the file is overwritten in place. Only after a failed [`Operation::SyncDirectory`] is the
/// new content in place, and then it may not survive a power cut.
pub(crate) fn replace<D: Disk>(
    disk: &mut D,
    path: &Path,
    content: &[u8],
    mode: u32,
) -> Result<(), DurableError> {
    replace_through(disk, path, content, Modes::keeping(mode), beside)
}

/// Same as [`replace`], but afterwards only the file's owner and group have access.
///
/// # Errors
/// Also fails, before it writes, if the file has to be overwritten in place and cannot get that mode.
pub(crate) fn replace_secret<D: Disk>(
    disk: &mut D,
    path: &Path,
    content: &[u8],
) -> Result<(), DurableError> {
    let modes = Modes {
        new: PRIVATE,
        cleared: OTHERS,
    };
    replace_through(disk, path, content, modes, beside)
}

/// The mode that a replacement gets.
#[derive(Clone, Copy)]
struct Modes {
    /// That of a file which did not exist.
    new: u32,
    /// The bits that it does not take over from an existing file.
    cleared: u32,
}

impl Modes {
    const fn keeping(new: u32) -> Self {
        Self { new, cleared: 0 }
    }
}

/// Same as `replace`, for a file that other programs read. Its temporary file is hidden, because
/// those programs may read all files of the directory.
///
/// # Errors
/// Returns the complete message about the step that failed.
pub fn replace_shared(path: &Path, content: &[u8]) -> Result<(), String> {
    let hidden = |path: &Path| {
        let mut name = OsString::from(".");
        name.push(path.file_name().unwrap_or_default());
        beside(&path.with_file_name(name))
    };
    replace_through(&mut RealDisk, path, content, Modes::keeping(SHARED), hidden)
        .map_err(|error| error.to_string())
}

/// Same as [`replace`]. `temporary` returns the path of the temporary file for that of the target.
fn replace_through<D: Disk>(
    disk: &mut D,
    path: &Path,
    content: &[u8],
    modes: Modes,
    temporary: fn(&Path) -> PathBuf,
) -> Result<(), DurableError> {
    let path = &follow(disk, path)?;
    let old = Operation::Stat.on(path, disk.attributes(path))?;
    if old.is_some_and(|old| !old.regular) {
        let mut device = Operation::Open.on(path, disk.open(path))?;
        return Operation::Write.on(path, write_all(disk, &mut device, content));
    }
    let beside = &temporary(path);
    let wanted = old.map(|old| Attributes {
        mode: old.mode & !modes.cleared,
        ..old
    });
    let like = wanted.map(|wanted| (wanted, path.as_path()));
    let written = write_beside(disk, beside, content, like, modes.new)
        .and_then(|()| Operation::Rename.on(path, disk.rename(beside, path)));
    if let Err(error) = written {
        if error.operation != Operation::Open && error.operation != Operation::Remove {
            // The first error is returned. A file that cannot be removed now is removed by the next
            // attempt.
            let _ = disk.remove(beside);
        }
        if let Some(wanted) = wanted
            && cannot_be_replaced(disk, path, &error)
            && let Ok(mut file) = disk.open(path)
        {
            if old != Some(wanted) {
                let narrowed = disk.set_attributes(&mut file, wanted, path);
                Operation::Chmod.on(path, narrowed.map_err(still_public))?;
            }
            return overwrite(disk, &mut file, path, content);
        }
        return Err(error);
    }
    sync_parent(disk, path)
}

/// Explains why a secret is not written if its file keeps its mode.
fn still_public(error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::Unsupported {
        return error;
    }
    io::Error::other(
        "every user has access, and the agent cannot change that: run 'chmod o=' on the file",
    )
}

/// Replaces the content of an open file in place, which is not atomic.
fn overwrite<D: Disk>(
    disk: &mut D,
    file: &mut D::File,
    path: &Path,
    content: &[u8],
) -> Result<(), DurableError> {
    Operation::Truncate.on(path, disk.truncate(file, 0))?;
    Operation::Write.on(path, write_all(disk, file, content))?;
    Operation::Sync.on(path, disk.sync(file))
}

/// Returns `true` if every other replacement would fail too, so that the file can only be
/// overwritten in place.
fn cannot_be_replaced<D: Disk>(disk: &mut D, path: &Path, error: &DurableError) -> bool {
    use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
    match error.operation {
        Operation::Rename if is_pinned(&error.source) => true,
        Operation::Open | Operation::Remove | Operation::Rename => {
            matches!(error.source.kind(), PermissionDenied | ReadOnlyFilesystem)
                && disk.is_closed(parent(path))
        }
        Operation::Chmod => error.is_fixed_mode(),
        Operation::ReadLink
        | Operation::Stat
        | Operation::Write
        | Operation::Truncate
        | Operation::Sync
        | Operation::SyncDirectory => false,
    }
}

/// A file that records are appended to.
#[derive(Debug)]
pub(crate) struct AppendFile<D: Disk> {
    disk: D,
    path: PathBuf,
    file: D::File,
    /// Length of the complete records, in bytes.
    len: u64,
    /// `true` if the file may contain more than `len` bytes.
    is_torn: bool,
    /// `true` if the directory entry may not be on the disk yet.
    needs_directory_sync: bool,
}

impl<D: Disk> AppendFile<D> {
    /// Opens the file at `path` and follows links. Creates it with `mode` if it does not exist.
    ///
    /// # Errors
    ///
    /// Returns the step that failed.
    pub(crate) fn open(mut disk: D, path: &Path, mode: u32) -> Result<Self, DurableError> {
        let path = follow(&mut disk, path)?;
        let old = Operation::Stat.on(&path, disk.attributes(&path))?;
        let (file, len) = match old {
            Some(old) => (Operation::Open.on(&path, disk.open(&path))?, old.len),
            None => (Operation::Open.on(&path, disk.create(&path, mode))?, 0),
        };
        // Even an existing file may lack a synced directory entry, because its creator may have
        // died before the sync.
        Ok(Self {
            disk,
            path,
            file,
            len,
            is_torn: false,
            needs_directory_sync: true,
        })
    }

    /// Appends complete records and waits until they are on the disk, with all earlier ones.
    ///
    /// # Errors
    ///
    /// None of the records count, and they can be appended again. Parts of them are truncated now
    /// or before the next append. Earlier records that were not synced may be lost.
    pub(crate) fn append(&mut self, records: &[u8]) -> Result<(), DurableError> {
        self.append_and(records, Self::sync)
    }

    /// Appends complete records. They survive the end of this process, but not a power cut before the
    /// next [`Self::append`].
    pub(crate) fn append_unsynced(&mut self, records: &[u8]) -> Result<(), DurableError> {
        self.append_and(records, |_| Ok(()))
    }

    fn append_and(
        &mut self,
        records: &[u8],
        finish: fn(&mut Self) -> Result<(), DurableError>,
    ) -> Result<(), DurableError> {
        if self.is_torn {
            self.truncate_torn_end()?;
        }
        let written = write_all(&mut self.disk, &mut self.file, records);
        let written = Operation::Write.on(&self.path, written);
        if let Err(error) = written.and_then(|()| finish(self)) {
            self.is_torn = true;
            let _ = self.truncate_torn_end();
            return Err(error);
        }
        self.len = self.len.saturating_add(records.len() as u64);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DurableError> {
        Operation::Sync.on(&self.path, self.disk.sync_data(&mut self.file))?;
        if self.needs_directory_sync {
            sync_parent(&mut self.disk, &self.path)?;
        }
        self.needs_directory_sync = false;
        Ok(())
    }

    fn truncate_torn_end(&mut self) -> Result<(), DurableError> {
        Operation::Truncate.on(&self.path, self.disk.truncate(&mut self.file, self.len))?;
        self.is_torn = false;
        Ok(())
    }
}

/// Returns the file that would be written for `path`, which need not exist.
///
/// # Errors
/// Returns the complete message if a link cannot be followed or its owner is not trusted.
pub fn written_file(path: &Path) -> Result<PathBuf, String> {
    follow(&mut RealDisk, path).map_err(|error| error.to_string())
}

/// Follows symbolic links and returns the path of the final target, which need not exist.
fn follow<D: Disk>(disk: &mut D, path: &Path) -> Result<PathBuf, DurableError> {
    let mut place = path.to_path_buf();
    for _ in 0..LINKS_MAX {
        match Operation::ReadLink.on(&place, disk.read_link(&place))? {
            // A relative target starts at the link's directory; `join` replaces the path if the
            // target is absolute.
            Some(to) => place = parent(&place).join(to),
            None => return Ok(place),
        }
    }
    Operation::ReadLink.on(path, Err(link_loop()))
}

/// Writes and syncs the temporary file. It gets the attributes of the `old` file, or else `mode`.
fn write_beside<D: Disk>(
    disk: &mut D,
    beside: &Path,
    content: &[u8],
    old: Option<(Attributes, &Path)>,
    mode: u32,
) -> Result<(), DurableError> {
    let mode = if old.is_some() { PRIVATE } else { mode };
    let mut created = disk.create(beside, mode);
    if created
        .as_ref()
        .is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists)
    {
        // An earlier attempt has left it.
        Operation::Remove.on(beside, disk.remove(beside))?;
        created = disk.create(beside, mode);
    }
    let mut file = Operation::Open.on(beside, created)?;
    if let Some((old, _)) = old
        && let Some(new) = Operation::Stat.on(beside, disk.attributes(beside))?
        && new.admits_more_than(old)
    {
        // The volume has ignored the mode, so not even the temporary file may have the content.
        return Operation::Chmod.on(beside, Err(fixed_mode()));
    }
    Operation::Write.on(beside, write_all(disk, &mut file, content))?;
    if let Some((old, like)) = old {
        Operation::Chmod.on(beside, disk.set_attributes(&mut file, old, like))?;
    }
    Operation::Sync.on(beside, disk.sync(&mut file))
}

fn write_all<D: Disk>(disk: &mut D, file: &mut D::File, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match disk.write(file, bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => bytes = bytes.get(count..).unwrap_or_default(),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn sync_parent<D: Disk>(disk: &mut D, path: &Path) -> Result<(), DurableError> {
    let directory = parent(path);
    Operation::SyncDirectory.on(directory, disk.sync_directory(directory))
}

/// Returns the directory of a file; `.` for a bare file name.
fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        Some(_) | None => Path::new("."),
    }
}

/// Returns the path of the temporary file. It is in the same directory, so that it can be renamed.
pub fn beside(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".new");
    name.into()
}

/// Mode of files with secrets, and of a temporary file until it gets the mode of the old one.
pub const PRIVATE: u32 = 0o600;
/// The permissions of users who are neither the owner nor in the group.
const OTHERS: u32 = 0o007;
/// Mode of files that all users may read: the snapshot (cli.md 3.9), and the output of `serf watch`.
pub(crate) const SHARED: u32 = 0o644;
/// The longest chain of symbolic links that is followed, as on Linux.
const LINKS_MAX: usize = 40;

#[cfg(all(test, unix))]
pub(super) mod tests;
