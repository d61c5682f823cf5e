//! Permissions, links and durability of files.

#![expect(
    clippy::disallowed_methods,
    reason = "runs at the start and in threads that may wait for a disk"
)]

use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, OFlags, accessat};
use rustix::io::{Errno, retry_on_intr};
use rustix::process::geteuid;

use super::kernel::{self, copy_access_list, copy_label, remove_access_list};
use crate::os::sys::{Permissions, fixed_mode};

/// Returns the target of a symbolic link in `directory`, or `None` for another kind of file.
/// Refuses a link whose owner is not trusted.
pub(crate) fn read_link(path: &Path, directory: &Path) -> io::Result<Option<PathBuf>> {
    let Some((link, to)) = kernel::read_link(path)? else {
        return Ok(None);
    };
    check_owner(link.uid(), directory).map(|()| Some(to))
}

/// Refuses a link in `directory` unless it belongs to root, to the agent's user or to the
/// directory's owner.
///
/// The kernel applies the same rule to links in shared directories such as /tmp
/// (`fs.protected_symlinks`). Without it another user could make the agent overwrite any file that
/// it can write to.
fn check_owner(owner: u32, directory: &Path) -> io::Result<()> {
    if owner == 0 || owner == geteuid().as_raw() || owner == fs::metadata(directory)?.uid() {
        return Ok(());
    }
    let why = format!(
        "the link belongs to user {owner}; only links of root, the agent's user and the directory's owner are followed"
    );
    Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
}

/// Returns the error for a chain of links that does not end.
pub(crate) fn link_loop() -> io::Error {
    Errno::LOOP.into()
}

pub(crate) fn permissions(file: &Metadata) -> Permissions {
    Permissions {
        mode: file.mode() & 0o7777,
        uid: file.uid(),
        gid: file.gid(),
    }
}

/// Returns `true` if every user of the host can read the file.
pub fn is_public(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.mode() & 0o004 != 0)
}

/// Tries to take the advisory lock of the regular file at `path`. It ends when the result is dropped.
///
/// # Errors
/// Returns [`io::ErrorKind::WouldBlock`] if another process has the lock, or has just replaced the file.
pub(crate) fn try_lock(path: &Path) -> io::Result<Option<File>> {
    if !fs::metadata(path)?.is_file() {
        return Ok(None);
    }
    let file = open(path, OFlags::RDONLY)?;
    file.try_lock()?;
    if file.metadata()?.ino() != fs::metadata(path)?.ino() {
        return Err(io::ErrorKind::WouldBlock.into());
    }
    Ok(Some(file))
}

/// Returns `true` if a file has further names, which a rename would separate from it.
pub(crate) fn has_hard_links(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.nlink() > 1)
}

/// Returns `true` if the numbers in this directory, a canonical path, are open descriptors.
pub(crate) fn lists_descriptors(directory: &Path) -> bool {
    directory == Path::new("/dev/fd") || directory.starts_with("/proc")
}

/// Creates a file for appending. Fails if it exists.
pub fn create(path: &Path, mode: u32) -> io::Result<File> {
    OpenOptions::new()
        .append(true)
        .create_new(true)
        .mode(mode)
        .open(path)
}

/// Creates a directory and its parents, for this user alone.
#[cfg(feature = "record")]
pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;

    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
}

/// Opens an existing file for appending.
pub(crate) fn open_to_append(path: &Path) -> io::Result<File> {
    // Links have been followed already, so a link here is new and not trusted.
    open(path, OFlags::WRONLY | OFlags::APPEND | OFlags::NOFOLLOW)
}

/// Opens a file without waiting for the other end if it is a pipe.
pub fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(retry_on_intr(|| rustix::fs::open(path, flags, Mode::empty()))?.into())
}

/// Truncates a file that is open for appending.
pub(crate) fn truncate(file: &File, len: u64) -> io::Result<()> {
    file.set_len(len)
}

/// Gives a file the mode, the access list of the file at `like` and, where permitted, the owner,
/// group and SELinux label. If the group or the list cannot be copied, the group gets only what all
/// users have.
pub(crate) fn set_permissions(file: &File, wanted: Permissions, like: &Path) -> io::Result<()> {
    let Permissions { mode, uid, gid } = wanted;
    let current = file.metadata()?;
    if current.uid() != uid || current.gid() != gid {
        // Only root can change the owner, but every user can set a group that they belong to.
        let both = fchown(file, Some(uid), Some(gid));
        match both.or_else(|_| fchown(file, None, Some(gid))) {
            Err(error) if is_refusal(&error) => {}
            changed => changed?,
        }
    }
    let is_same_group = file.metadata()?.gid() == gid;
    let list = if is_same_group {
        copy_access_list(like, file)
    } else {
        remove_access_list(file)
    };
    let mode = if is_same_group && list.is_ok() {
        mode
    } else {
        without_group(mode)
    };
    // The mode is set after the owner, because a change of owner clears mode bits.
    match file.set_permissions(fs::Permissions::from_mode(mode)) {
        Err(error) if is_refusal(&error) => {}
        changed => changed?,
    }
    // A volume such as an SMB share refuses or ignores that, and gives all its files one mode.
    if (file.metadata()?.mode() ^ mode) & 0o777 != 0 {
        return Err(fixed_mode());
    }
    // This is last, because the policy may not let this process change a file with that label.
    copy_label(like, file);
    Ok(())
}

/// Returns `true` if a change of the owner or the mode is impossible here, as opposed to having failed.
/// `EINVAL` is the error for an owner that the user namespace does not map.
fn is_refusal(error: &io::Error) -> bool {
    let refusals = [
        Errno::PERM,
        Errno::ACCESS,
        Errno::INVAL,
        Errno::NOTSUP,
        Errno::OPNOTSUPP,
        Errno::NOSYS,
    ];
    Errno::from_io_error(error).is_some_and(|errno| refusals.contains(&errno))
}

/// Returns the mode without the group permissions that other users do not have.
const fn without_group(mode: u32) -> u32 {
    const GROUP: u32 = 0o070;
    mode & (!GROUP | (mode << 3 & GROUP))
}

/// Returns `true` if a rename failed because its target is a mount point, or belongs to another user
/// in a directory with the sticky bit.
pub(crate) fn is_pinned(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::BUSY | Errno::PERM))
}

/// Returns `true` if no file can be created in a directory.
pub(crate) fn is_closed(directory: &Path) -> bool {
    let asked = accessat(
        CWD,
        directory,
        rustix::fs::Access::WRITE_OK,
        AtFlags::EACCESS,
    );
    matches!(asked, Err(Errno::ACCESS | Errno::PERM | Errno::ROFS))
}

/// Syncs a file with a method of [`File`]. On macOS these use only `F_FULLFSYNC`, which network
/// volumes and devices lack. Other errors are final: a second sync can succeed although data is lost.
pub(crate) fn sync(file: &File, method: fn(&File) -> io::Result<()>) -> io::Result<()> {
    method(file).or_else(|error| match Errno::from_io_error(&error) {
        Some(Errno::NOTSUP | Errno::NOTTY | Errno::NODEV | Errno::INVAL | Errno::BADF) => {
            Ok(retry_on_intr(|| rustix::fs::fsync(file))?)
        }
        _ => Err(error),
    })
}

/// Waits until a directory's entries are on the disk.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    match File::open(path) {
        // The agent may have write permission for the directory without read permission. It then
        // cannot open the directory, and has to sync all file systems instead.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            rustix::fs::sync();
            Ok(())
        }
        directory => sync(&directory?, File::sync_all),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsupported_sync_falls_back_to_fsync() {
        let file = tempfile::tempfile().expect("a file");
        assert!(sync(&file, |_| Err(Errno::NOTSUP.into())).is_ok());
        assert!(sync(&file, |_| Err(Errno::IO.into())).is_err());
    }
}
