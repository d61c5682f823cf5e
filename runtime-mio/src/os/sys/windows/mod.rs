//! Windows. `unix/` documents the interface.

pub mod files;
#[cfg(feature = "daemon")]
pub(crate) mod process;
#[cfg(feature = "daemon")]
pub(crate) mod signals;
#[cfg(feature = "daemon")]
pub mod socket_file;

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use getifaddrs::{Interface, InterfaceFlags};
use socket2::Socket;

use crate::os::clock::Clock;

#[cfg(feature = "daemon")]
pub use process::{detach, shell_assignment, shell_variable};
#[cfg(feature = "daemon")]
pub use signals::{die_of_broken_pipe, ignores_hangup, on_signal};
pub(crate) use std::os::windows::io::AsSocket;

/// getifaddrs sets `UP` also for an unplugged adapter.
pub(crate) const INTERFACE_UP: InterfaceFlags = InterfaceFlags::RUNNING;

/// Whether the shell follows POSIX. If not, it is `cmd`.
pub const HAS_POSIX_SHELL: bool = false;

/// Whether services usually run under systemd.
pub const HAS_SYSTEMD: bool = false;

/// Whether a terminal accepts bytes that are not UTF-8. Rust refuses to write them to a console.
pub const PRINTS_ANY_BYTES: bool = false;

/// The features that this system lacks, each with the message for its users.
pub const UNSUPPORTED: &[(super::Feature, &str)] = &[
    (
        super::Feature::Syslog,
        "Windows has no syslog. Redirect the agent's output instead",
    ),
    (super::Feature::UnixSockets, NO_UNIX_SOCKETS),
];
const NO_UNIX_SOCKETS: &str =
    "Unix sockets are not supported on Windows. Use HOST:PORT and a token";

// Error numbers of Winsock.
const WSAEPROTONOSUPPORT: i32 = 10_043;
const WSAEAFNOSUPPORT: i32 = 10_047;
const WSAEADDRNOTAVAIL: i32 = 10_049;

/// The first process of a container.
pub mod first_process {
    /// Returns `None`, because no process has to collect others.
    pub const fn run_below() -> Option<std::process::ExitCode> {
        None
    }
}

/// Returns the friendly name, which `ipconfig` shows.
pub(crate) fn interface_name(interface: &Interface) -> &str {
    &interface.description
}

pub(crate) fn etc() -> PathBuf {
    let root = std::env::var_os("SystemRoot").unwrap_or_else(|| r"C:\Windows".into());
    PathBuf::from(root).join(r"System32\drivers\etc")
}

/// Converts bytes to an argument, a path or a variable. Invalid UTF-8 is replaced.
pub fn os_string(bytes: Vec<u8>) -> OsString {
    String::from_utf8_lossy(&bytes).into_owned().into()
}

pub(crate) const fn is_unprivileged() -> bool {
    false
}

/// Returns `None`, because advice about root and `chown` does not apply.
pub const fn unprivileged_user() -> Option<String> {
    None
}

/// Returns `false`, because there is no journal.
pub const fn is_output_to_journal() -> bool {
    false
}

/// Returns `None`, because there is no `/proc`.
pub const fn read_proc(_name: &str) -> Option<String> {
    None
}

/// Does nothing, because there is no limit of open files.
pub const fn raise_descriptor_limit() {}

pub(crate) const fn descriptor_limit() -> Option<u64> {
    None
}

pub(crate) const fn time_with_sleep() -> Option<Duration> {
    None
}

pub(crate) fn wall_seconds() -> i64 {
    i64::try_from(Clock::wall_nanos() / 1_000_000_000).unwrap_or_default()
}

/// Other numbers are kept, because those of Winsock are above all of Linux.
pub(crate) fn linux_errno(error: &io::Error) -> i32 {
    match error.raw_os_error().unwrap_or_default() {
        10_013 => 13,
        10_022 => 22,
        10_024 => 24,
        WSAEAFNOSUPPORT => 97,
        10_048 => 98,
        WSAEADDRNOTAVAIL => 99,
        10_050 => 100,
        10_055 => 105,
        10_064 => 112,
        other @ 10_000.. => other,
        other => -other,
    }
}

/// Does nothing. A port with closing connections is free anyway, and `SO_REUSEADDR` would let two
/// agents listen on one port.
pub(crate) const fn reuse_address(_socket: &Socket) -> io::Result<()> {
    Ok(())
}

/// Binds to all addresses, because Windows cannot bind to a group.
pub(crate) fn bind_multicast(socket: &Socket, group: SocketAddr) -> io::Result<()> {
    socket.set_reuse_address(true)?;
    socket.bind(&super::wildcard(group).into())
}

pub(crate) fn lacks_ipv6(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(WSAEPROTONOSUPPORT | WSAEAFNOSUPPORT | WSAEADDRNOTAVAIL)
    )
}

/// Returns a writer for standard output.
///
/// # Errors
/// Never fails on Windows.
#[cfg(feature = "daemon")]
pub fn stdout() -> io::Result<impl io::Write + Send> {
    Ok(io::stdout())
}
