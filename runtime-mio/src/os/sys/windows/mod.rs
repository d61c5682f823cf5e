//! Windows. `unix/` documents the interface.

pub mod files;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use getifaddrs::{Interface, InterfaceFlags};
use socket2::Socket;

use super::Direction;
use crate::os::clock::Clock;

pub use std::os::windows::io::{AsHandle as AsStream, AsSocket};

/// getifaddrs sets `UP` also for an unplugged adapter.
pub(crate) const INTERFACE_UP: InterfaceFlags = InterfaceFlags::RUNNING;

/// Whether a terminal accepts bytes that are not UTF-8. Rust refuses to write them to a console.
pub const PRINTS_ANY_BYTES: bool = false;
/// Whether the shell follows POSIX. If not, it is `cmd`.
pub const HAS_POSIX_SHELL: bool = false;

// Error numbers of Winsock.
const WSAEPROTONOSUPPORT: i32 = 10_043;
const WSAEAFNOSUPPORT: i32 = 10_047;
const WSAEADDRNOTAVAIL: i32 = 10_049;

/// Returns the friendly name, which `ipconfig` shows.
pub fn interface_name(interface: &Interface) -> &str {
    &interface.description
}

pub(crate) fn etc() -> PathBuf {
    let root = std::env::var_os("SystemRoot").unwrap_or_else(|| r"C:\Windows".into());
    PathBuf::from(root).join(r"System32\drivers\etc")
}

/// Does nothing, so the size of the send buffer is the limit.
pub(crate) const fn limit_unsent(_socket: &mio::net::TcpStream, _bytes: u32) {}

/// Writes as much as the socket takes.
pub(crate) fn write_piece(mut socket: &mio::net::TcpStream, bytes: &[u8]) -> io::Result<usize> {
    io::Write::write(&mut socket, bytes)
}

/// Fails, because a standard stream cannot be polled. It always blocks here.
pub(crate) fn wait_for_stream(_stream: &impl AsStream, _: Direction) -> io::Result<()> {
    Err(io::ErrorKind::WouldBlock.into())
}

/// Returns `None`, because there is no `/proc`.
pub const fn read_proc(_name: &str) -> Option<String> {
    None
}

/// Returns `None`, because there is no such clock.
pub const fn time_with_sleep() -> Option<Duration> {
    None
}

pub(crate) fn wall_seconds() -> i64 {
    i64::try_from(Clock::wall_nanos() / 1_000_000_000).unwrap_or_default()
}

/// Maps Winsock's error numbers to those of Linux. One without a counterpart is kept, because
/// Winsock's numbers start at 10,000 and cannot collide. Other errors are negated.
pub(crate) fn linux_errno(error: &io::Error) -> i32 {
    match error.raw_os_error().unwrap_or_default() {
        10_013 => 13, // EACCES
        10_022 => 22, // EINVAL
        10_024 => 24, // EMFILE
        WSAEAFNOSUPPORT => 97,
        10_048 => 98, // EADDRINUSE
        WSAEADDRNOTAVAIL => 99,
        10_050 => 100, // ENETDOWN
        10_055 => 105, // ENOBUFS
        10_064 => 112, // EHOSTDOWN
        other @ 10_000.. => other,
        other => -other,
    }
}

/// Does nothing. A port with closing connections is free anyway, and `SO_REUSEADDR` would let two
/// agents listen on one port.
pub(crate) const fn reuse_address(_socket: &Socket) -> io::Result<()> {
    Ok(())
}

pub(crate) fn lacks_ipv6(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(WSAEPROTONOSUPPORT | WSAEAFNOSUPPORT | WSAEADDRNOTAVAIL)
    )
}
