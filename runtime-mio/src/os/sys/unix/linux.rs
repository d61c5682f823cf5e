//! The calls that only Linux has. `posix.rs` has their portable counterparts.

#![expect(
    clippy::disallowed_methods,
    reason = "runs at the start and in threads that may wait for a disk"
)]

use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Mode, OFlags, XattrFlags, fremovexattr, fsetxattr, getxattr, readlinkat};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

/// Returns a clock that also runs while the machine is suspended.
pub fn time_with_sleep() -> Option<Duration> {
    Duration::try_from(clock_gettime(ClockId::Boottime)).ok()
}

/// Returns the Unix time from the coarse clock, which is cheaper.
pub(crate) fn wall_seconds() -> i64 {
    clock_gettime(ClockId::RealtimeCoarse).tv_sec
}

/// Returns the content of a file below `/proc`, such as `self/status`.
pub fn read_proc(name: &str) -> Option<String> {
    // The name of a process is cut after 15 bytes, which may be inside a character.
    let bytes = fs::read(Path::new("/proc").join(name)).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Makes a TCP socket take no more data while about this many bytes have yet to be sent. Unlike a
/// small send buffer, that does not limit the rate.
pub(crate) fn limit_unsent(socket: &mio::net::TcpStream, bytes: u32) {
    // If this fails, the connection works as on other systems.
    let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes);
}

/// Writes the start of `bytes`. Linux applies [`limit_unsent`] only when it begins a new buffer, and would fill
/// each with tens of kilobytes. `MSG_EOR` keeps it from merging the pieces.
pub(crate) fn write_piece(socket: &mio::net::TcpStream, bytes: &[u8]) -> io::Result<usize> {
    use rustix::net::{SendFlags, send};
    const PIECE_BYTES: usize = 4 << 10;
    let piece = bytes.get(..PIECE_BYTES).unwrap_or(bytes);
    Ok(send(socket, piece, SendFlags::EOR | SendFlags::NOSIGNAL)?)
}

/// Returns an error's number on Linux, which the core and recordings use on all systems.
pub(crate) fn linux_errno(error: &io::Error) -> i32 {
    error.raw_os_error().unwrap_or_default()
}

/// Returns the attributes and the target of a symbolic link, or `None` for another kind of file.
pub(super) fn read_link(path: &Path) -> io::Result<Option<(Metadata, PathBuf)>> {
    // The open descriptor ensures that both are those of the same link.
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let link = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let found = link.metadata()?;
    if !found.is_symlink() {
        return Ok(None);
    }
    let to = readlinkat(&link, "", Vec::new())?;
    Ok(Some((found, OsString::from_vec(to.into_bytes()).into())))
}

/// Extended attribute with the POSIX access list: permissions of further users and groups. If there
/// is a list, the mode's group bits are the upper bound for them, and the group's own permissions
/// are in the list.
const ACCESS_LIST: &str = "system.posix_acl_access";
/// Maximum length of an access list in bytes (XATTR_SIZE_MAX).
const ACCESS_LIST_BYTES_MAX: usize = 64 << 10;

/// Gives a file the access list of the one at `from`.
pub(super) fn copy_access_list(from: &Path, to: &File) -> io::Result<()> {
    let mut list = vec![0; ACCESS_LIST_BYTES_MAX];
    match getxattr(from, ACCESS_LIST, &mut list[..]) {
        Err(Errno::NODATA | Errno::OPNOTSUPP) => return remove_access_list(to),
        len => list.truncate(len?),
    }
    Ok(fsetxattr(to, ACCESS_LIST, &list, XattrFlags::empty())?)
}

/// Gives a file the SELinux label of the one at `from`, if that has one and the policy allows it.
pub(super) fn copy_label(from: &Path, to: &File) {
    const LABEL: &str = "security.selinux";
    let mut label = [0; 4096];
    if let Ok(len) = getxattr(from, LABEL, &mut label[..]) {
        let label = label.get(..len).unwrap_or_default();
        _ = fsetxattr(to, LABEL, label, XattrFlags::empty());
    }
}

/// Removes the access list, which a new file may inherit from its directory.
pub(super) fn remove_access_list(file: &File) -> io::Result<()> {
    match fremovexattr(file, ACCESS_LIST) {
        Ok(()) | Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
