//! [`Disk`] for the host's file system.

#![expect(
    clippy::disallowed_methods,
    reason = "runs at the start and in the thread that writes files"
)]

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{
    Access, AtFlags, CWD, Mode, OFlags, XattrFlags, accessat, fremovexattr, fsetxattr, getxattr,
    readlinkat,
};
use rustix::io::{Errno, retry_on_intr};
use rustix::process::geteuid;

use super::parent;
use crate::files::durable::{Attributes, Disk};

/// The host's file system.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RealDisk;

impl Disk for RealDisk {
    type File = File;

    fn read_link(&mut self, path: &Path) -> io::Result<Option<PathBuf>> {
        // An open descriptor ensures that the owner check and the read see the same link.
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let link = match rustix::fs::open(path, flags, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(None),
            link => File::from(link?),
        };
        let found = link.metadata()?;
        if !found.is_symlink() {
            return Ok(None);
        }
        check_owner(found.uid(), parent(path))?;
        let to = readlinkat(&link, "", Vec::new())?;
        Ok(Some(OsString::from_vec(to.into_bytes()).into()))
    }

    fn attributes(&mut self, path: &Path) -> io::Result<Option<Attributes>> {
        match fs::metadata(path) {
            Ok(found) => Ok(Some(Attributes {
                regular: found.is_file(),
                mode: found.mode() & 0o7777,
                uid: found.uid(),
                gid: found.gid(),
                len: found.len(),
            })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn create(&mut self, path: &Path, mode: u32) -> io::Result<File> {
        OpenOptions::new()
            .append(true)
            .create_new(true)
            .mode(mode)
            .open(path)
    }

    fn open(&mut self, path: &Path) -> io::Result<File> {
        // `NONBLOCK`: opening a pipe without a reader must fail, not wait. `NOFOLLOW`: links have
        // been followed already, so a link here is new and not trusted.
        let flags =
            OFlags::WRONLY | OFlags::APPEND | OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(retry_on_intr(|| rustix::fs::open(path, flags, Mode::empty()))?.into())
    }

    fn set_attributes(
        &mut self,
        file: &mut File,
        wanted: Attributes,
        like: &Path,
    ) -> io::Result<()> {
        let has = file.metadata()?;
        if (has.uid(), has.gid()) != (wanted.uid, wanted.gid) {
            // Only root can change the owner, but every user can set a group that they belong to.
            let both = fchown(&*file, Some(wanted.uid), Some(wanted.gid));
            match both.or_else(|_| fchown(&*file, None, Some(wanted.gid))) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
                changed => changed?,
            }
        }
        let is_same_group = file.metadata()?.gid() == wanted.gid;
        let list = if is_same_group {
            copy_access_list(like, file)
        } else {
            remove_access_list(file)
        };
        let mode = if is_same_group && list.is_ok() {
            wanted.mode
        } else {
            without_group(wanted.mode)
        };
        // The mode is set after the owner, because a change of owner clears mode bits.
        file.set_permissions(Permissions::from_mode(mode))
    }

    fn write(&mut self, file: &mut File, bytes: &[u8]) -> io::Result<usize> {
        file.write(bytes)
    }

    fn truncate(&mut self, file: &mut File, len: u64) -> io::Result<()> {
        file.set_len(len)
    }

    fn sync(&mut self, file: &mut File) -> io::Result<()> {
        syncable(file.sync_all())
    }

    fn sync_data(&mut self, file: &mut File) -> io::Result<()> {
        syncable(file.sync_data())
    }

    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn is_closed(&mut self, directory: &Path) -> bool {
        let asked = accessat(CWD, directory, Access::WRITE_OK, AtFlags::EACCESS);
        matches!(asked, Err(Errno::ACCESS | Errno::PERM | Errno::ROFS))
    }

    fn sync_directory(&mut self, path: &Path) -> io::Result<()> {
        match File::open(path) {
            // An agent that may write in a directory need not be able to read it. Then only
            // everything can be synced.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                rustix::fs::sync();
                Ok(())
            }
            directory => syncable(directory?.sync_all()),
        }
    }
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

/// Extended attribute with the POSIX access list: permissions of further users and groups. If there
/// is a list, the mode's group bits are the upper bound for them, and the group's own permissions
/// are in the list.
const ACCESS_LIST: &str = "system.posix_acl_access";
/// Maximum length of an access list in bytes (XATTR_SIZE_MAX).
const ACCESS_LIST_BYTES_MAX: usize = 64 << 10;

fn copy_access_list(from: &Path, to: &File) -> io::Result<()> {
    let mut list = vec![0; ACCESS_LIST_BYTES_MAX];
    match getxattr(from, ACCESS_LIST, &mut list[..]) {
        Err(Errno::NODATA | Errno::OPNOTSUPP) => return remove_access_list(to),
        len => list.truncate(len?),
    }
    Ok(fsetxattr(to, ACCESS_LIST, &list, XattrFlags::empty())?)
}

/// Removes the access list, which a new file may inherit from its directory.
fn remove_access_list(file: &File) -> io::Result<()> {
    match fremovexattr(file, ACCESS_LIST) {
        Ok(()) | Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns the mode without the group permissions that other users do not have.
const fn without_group(mode: u32) -> u32 {
    const GROUP: u32 = 0o070;
    mode & (!GROUP | (mode << 3 & GROUP))
}

/// Ignores `InvalidInput`, which fsync(2) returns for devices, pipes and the directories of some
/// file systems.
fn syncable(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        other => other,
    }
}
