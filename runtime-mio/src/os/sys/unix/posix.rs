//! The portable counterparts of `linux.rs`, for macOS and FreeBSD.

#![expect(
    clippy::disallowed_methods,
    reason = "runs at the start and in threads that may wait for a disk"
)]

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

/// Returns a clock that also runs while the machine is suspended. Like `Instant`, it is not
/// adjusted by NTP, so the two do not drift apart.
#[cfg(target_os = "macos")]
pub fn time_with_sleep() -> Option<Duration> {
    let clock = nix::time::ClockId::from_raw(nix::libc::CLOCK_MONOTONIC_RAW);
    clock.now().ok().map(Duration::from)
}

/// Returns `None`, because there is no such clock.
#[cfg(not(target_os = "macos"))]
pub const fn time_with_sleep() -> Option<Duration> {
    None
}

/// Returns the Unix time.
pub(crate) fn wall_seconds() -> i64 {
    clock_gettime(ClockId::Realtime).tv_sec
}

/// Does nothing, so the size of the send buffer is the limit.
pub(crate) const fn limit_unsent(_socket: &mio::net::TcpStream, _bytes: u32) {}

/// Writes as much as the socket takes.
pub(crate) fn write_piece(mut socket: &mio::net::TcpStream, bytes: &[u8]) -> io::Result<usize> {
    io::Write::write(&mut socket, bytes)
}

/// Returns `None`, because there is no `/proc`.
pub const fn read_proc(_name: &str) -> Option<String> {
    None
}

/// Returns an error's number on Linux, which the core and recordings use on all systems. An error
/// that the core has no text for gets its own number with a minus sign.
pub(crate) fn linux_errno(error: &io::Error) -> i32 {
    match Errno::from_io_error(error) {
        Some(Errno::PERM) => 1,
        Some(Errno::AGAIN) => 11,
        Some(Errno::NOMEM) => 12,
        Some(Errno::ACCESS) => 13,
        Some(Errno::NODEV) => 19,
        Some(Errno::INVAL) => 22,
        Some(Errno::NFILE) => 23,
        Some(Errno::MFILE) => 24,
        Some(Errno::AFNOSUPPORT) => 97,
        Some(Errno::ADDRINUSE) => 98,
        Some(Errno::ADDRNOTAVAIL) => 99,
        Some(Errno::NETDOWN) => 100,
        Some(Errno::NOBUFS) => 105,
        Some(Errno::HOSTDOWN) => 112,
        _ => -error.raw_os_error().unwrap_or_default(),
    }
}

/// Returns the attributes and the target of a symbolic link, or `None` for another kind of file.
pub(super) fn read_link(path: &Path) -> io::Result<Option<(Metadata, PathBuf)>> {
    let before = fs::symlink_metadata(path)?;
    if !before.is_symlink() {
        return Ok(None);
    }
    let to = fs::read_link(path)?;
    let id = |link: &Metadata| (link.dev(), link.ino(), link.ctime(), link.ctime_nsec());
    if id(&before) != id(&fs::symlink_metadata(path)?) {
        return Err(io::Error::other("the link was replaced while it was read"));
    }
    Ok(Some((before, to)))
}

/// Does not copy the list. On macOS the mode does not depend on it. Elsewhere the group bits may be
/// its mask, so this fails, and the caller removes those that other users lack.
pub(super) fn copy_access_list(_from: &Path, _to: &File) -> io::Result<()> {
    if cfg!(target_os = "macos") {
        Ok(())
    } else {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Does nothing: only Linux has SELinux.
pub(super) const fn copy_label(_from: &Path, _to: &File) {}

/// Does nothing: a new file keeps the list that it inherits from its directory.
pub(super) const fn remove_access_list(_file: &File) -> io::Result<()> {
    Ok(())
}
