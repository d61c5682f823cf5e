//! Linux, macOS and FreeBSD.

pub mod files;

#[cfg_attr(all(target_os = "linux", not(feature = "posix")), path = "linux.rs")]
#[cfg_attr(any(not(target_os = "linux"), feature = "posix"), path = "posix.rs")]
mod kernel;

use std::io;
use std::path::PathBuf;

use getifaddrs::{Interface, InterfaceFlags};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use socket2::Socket;

use super::Direction;

pub(crate) use kernel::{limit_unsent, linux_errno, wall_seconds, write_piece};
pub use kernel::{read_proc, time_with_sleep};
pub use std::os::fd::{AsFd as AsSocket, AsFd as AsStream};

/// The flag of an interface whose addresses may be advertised.
pub(crate) const INTERFACE_UP: InterfaceFlags = InterfaceFlags::UP;

/// Whether a terminal accepts bytes that are not UTF-8.
pub const PRINTS_ANY_BYTES: bool = true;
/// Whether the shell follows POSIX. If not, it is `cmd`.
pub const HAS_POSIX_SHELL: bool = true;

/// Returns the name of an interface, as in Go.
pub fn interface_name(interface: &Interface) -> &str {
    &interface.name
}

/// Waits until a non-blocking stream is ready, or until a signal arrives.
pub(crate) fn wait_for_stream(stream: &impl AsStream, direction: Direction) -> io::Result<()> {
    let flags = match direction {
        Direction::Read => PollFlags::IN,
        Direction::Write => PollFlags::OUT,
    };
    match poll(&mut [PollFd::new(stream, flags)], None) {
        Ok(_) | Err(Errno::INTR) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns the directory of the files `hosts` and `services`.
pub(crate) fn etc() -> PathBuf {
    "/etc".into()
}

/// Lets a listener take a port whose earlier connections are still closing.
pub(crate) fn reuse_address(socket: &Socket) -> io::Result<()> {
    socket.set_reuse_address(true)
}

/// Returns `true` if an IPv6 socket failed because the host has no IPv6.
pub(crate) fn lacks_ipv6(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL | Errno::PROTONOSUPPORT)
    )
}
