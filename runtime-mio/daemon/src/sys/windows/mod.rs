//! Windows. `unix/` documents the interface.

pub mod files;
pub(crate) mod process;
pub(crate) mod signals;
pub mod socket_file;

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;

pub use process::{detach, shell_assignment, shell_variable};
pub use signals::{
    catch_hangup, die_of_broken_pipe, ignores_hangup, on_signal, reset_signals,
    survive_file_size_limit,
};
use socket2::Socket;

use super::TcpClient;

/// Whether services usually run under systemd.
pub const HAS_SYSTEMD: bool = false;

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

/// Returns [`TcpClient::Unknown`], because the owner of a socket is not looked up.
pub(crate) const fn tcp_client(_client: SocketAddr, _server: SocketAddr) -> io::Result<TcpClient> {
    Ok(TcpClient::Unknown)
}

/// The first process of a container.
pub mod first_process {
    /// Returns `None`, because Windows has no zombie processes to reap.
    pub const fn run_below() -> Option<std::process::ExitCode> {
        None
    }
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

/// Does nothing, because there is no limit of open files.
pub const fn raise_descriptor_limit() {}

pub(crate) const fn descriptor_limit() -> Option<u64> {
    None
}

/// Binds to all addresses, because Windows cannot bind to a group.
pub(crate) fn bind_multicast(socket: &Socket, group: SocketAddr) -> io::Result<()> {
    socket.set_reuse_address(true)?;
    socket.bind(&super::wildcard(group).into())
}

/// Fails, because this system has no files in memory.
pub(crate) fn memory_file(_bytes: &[u8]) -> io::Result<std::fs::File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns a writer for standard output.
///
/// # Errors
/// Never fails on Windows.
pub fn stdout() -> io::Result<impl io::Write + Send> {
    Ok(io::stdout())
}
