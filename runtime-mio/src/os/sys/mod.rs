//! Everything of the library that differs between operating systems.
//!
//! `unix/` and `windows/` have the same modules with the same interface. In `unix/`, `linux.rs` has
//! what only Linux offers, and `posix.rs` the portable counterpart, which the feature `posix`
//! selects on Linux too, so that it can be tested there.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::io;

use rustix::io::Errno;

#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

/// What a caller wants to do with a stream.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    Read,
    Write,
}

/// The mode and the owner of a file. All are 0 on Windows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Permissions {
    /// The permission bits.
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

/// Returns `true` if macOS or FreeBSD refused a datagram because ARP got no answer. Linux drops it
/// silently.
pub(crate) fn is_host_down(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::HOSTDOWN)
}

/// Returns `true` unless over half of the send buffer of a socket is in use. Only Linux tells that.
pub(crate) fn is_half_empty(socket: &mio::net::UdpSocket) -> bool {
    #[cfg(unix)]
    {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        let mut polled = [PollFd::new(socket, PollFlags::OUT)];
        poll(&mut polled, Some(&Timespec::default())) != Ok(0)
    }
    #[cfg(not(unix))]
    {
        _ = socket;
        true
    }
}

/// Returns the error for a volume that does not let a file have the mode that it needs.
pub(crate) fn fixed_mode() -> io::Error {
    let problem = "the volume does not let the file have the old one's mode";
    io::Error::new(io::ErrorKind::Unsupported, problem)
}
