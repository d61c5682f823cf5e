//! Everything of the daemon and of `serf` that differs between operating systems: processes,
//! signals, socket files and access rights.
//!
//! `unix/` and `windows/` have the same interface. In `unix/`, `linux.rs` has what only Linux
//! offers, and `posix.rs` the portable counterpart, which the feature `posix` selects on Linux too,
//! so that it can be tested there. A setting that a system cannot honour goes into its
//! `UNSUPPORTED`.
//!
//! | File in both folders | Job |
//! |---|---|
//! | `process.rs` | Starts and ends child processes, and creates their pipes |
//! | `signals.rs` | Receives the signals that `signal.rs` lists |
//! | `socket_file.rs` | Unix sockets, for RPC and for systemd |
//! | `files.rs` | Access rights, and what makes a file a script |

mod signal;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
pub use signal::Signal;
#[cfg(unix)]
pub use unix::*;
use villein::internal::os::sys::AsSocket;
pub use villein::internal::os::sys::{HAS_POSIX_SHELL, read_proc};
#[cfg(windows)]
pub use windows::*;

/// A feature that not every system has. [`UNSUPPORTED`] lists those that this one lacks.
#[derive(Clone, Copy, Debug)]
pub enum Feature {
    /// Logging to syslog.
    Syslog,
    /// RPC on a socket file.
    UnixSockets,
}

/// A kind of access to a file or directory.
#[derive(Clone, Copy, Debug)]
pub enum Access {
    /// Reading and writing a file.
    ReadWrite,
    /// Creating a file in a directory.
    Create,
    /// Executing a program.
    Execute,
}

/// How processes are ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ending {
    /// They may clean up first.
    Terminate,
    Kill,
}

/// A process at the other end of a socket file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalPeer {
    /// Its user id.
    pub uid: u32,
    /// Its process id, if the system reports it.
    pub pid: Option<i32>,
    /// `true` for root and for the user of this process.
    pub is_trusted: bool,
}

/// Who is at the other end of a TCP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(any(not(target_os = "linux"), feature = "posix"), allow(dead_code))]
pub(crate) enum TcpClient {
    /// A process on this host that runs as root or as the user of this process.
    Trusted,
    /// Another user, or another host.
    Other,
    /// The system cannot tell.
    Unknown,
}

/// Returns the wildcard address with the IP version and port of `addr`.
#[cfg_attr(target_os = "linux", allow(dead_code))]
fn wildcard(addr: SocketAddr) -> SocketAddr {
    match addr {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, addr.port()).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, addr.port()).into(),
    }
}

/// Waits until a read from a socket does not block.
///
/// This replaces a read timeout on the socket, which can lose data. Windows can drop bytes that
/// arrive just as it expires. On macOS, setting it fails once the peer has closed, although
/// received bytes are still unread.
///
/// # Errors
/// Returns `TimedOut` after `timeout`, and `Interrupted` after a signal.
pub fn wait_readable(socket: &impl AsSocket, timeout: Duration) -> io::Result<()> {
    let longest = Duration::from_millis(i32::MAX as u64);
    let timeout = timeout.min(longest).try_into().map_err(io::Error::other)?;
    match poll(&mut [PollFd::new(socket, PollFlags::IN)], Some(&timeout))? {
        0 => Err(io::ErrorKind::TimedOut.into()),
        _ => Ok(()),
    }
}

/// Returns `true` if a datagram was too large for its socket.
pub(crate) fn is_too_large(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::MSGSIZE)
}

/// Returns `true` if the queue of a Unix datagram socket is full on macOS or FreeBSD. Linux blocks
/// instead.
pub(crate) fn is_queue_full(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::NOBUFS)
}
