//! Connects over TCP, with Go's error messages.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use villein::internal::os::address;
use villein::internal::os::errors::os_error;
use villein::internal::os::shortage::Shortage;

/// The failure to connect to an address. `Display` is the message of Go's `net.Dial`.
#[derive(Debug, Default)]
pub(crate) struct DialError {
    message: String,
    /// The kind of the system's error, if the system has reported one.
    kind: Option<ErrorKind>,
}

impl DialError {
    /// Returns an error that no system call has caused.
    pub(crate) const fn new(message: String) -> Self {
        Self {
            message,
            kind: None,
        }
    }

    /// Returns the error for a failed system call.
    pub(crate) fn caused_by(cause: &io::Error, message: String) -> Self {
        Self {
            message,
            kind: Some(cause.kind()),
        }
    }

    /// Returns `true` if no process listens at the port, or if the socket file is missing.
    pub(crate) const fn has_no_listener(&self) -> bool {
        matches!(
            self.kind,
            Some(ErrorKind::ConnectionRefused | ErrorKind::NotFound)
        )
    }
}

impl fmt::Display for DialError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// Connects to `host:port` within `timeout`. An empty host is this one.
pub(crate) fn dial_tcp(address: &str, timeout: Duration) -> Result<TcpStream, DialError> {
    if address.is_empty() {
        return Err(invalid_address("missing address"));
    }
    let (host, port) = address::split(address).map_err(invalid_address)?;
    let targets: Box<[SocketAddr]> = if host.is_empty() {
        Box::new([
            (Ipv4Addr::LOCALHOST, port).into(),
            (Ipv6Addr::LOCALHOST, port).into(),
        ])
    } else {
        address::look_up(host, port).map_err(invalid_address)?
    };
    // The timeout is divided, so that an address that does not respond leaves time for the others.
    let share = timeout / u32::try_from(targets.len()).unwrap_or(u32::MAX);
    // If all addresses fail, Go reports the error of the first. There is at least one.
    let mut first_failure = None;
    for target in targets {
        match TcpStream::connect_timeout(&address::connectable(target), share) {
            Ok(stream) => return Ok(stream),
            Err(error) => {
                first_failure.get_or_insert_with(|| connect_error(host, target, &error));
            }
        }
    }
    Err(first_failure.unwrap_or_default())
}

/// Formats a target address as Go does: an empty host stays empty, a zone keeps its name, and
/// IPv4-mapped addresses are shown as IPv4.
fn shown(host: &str, target: SocketAddr) -> String {
    let port = target.port();
    if host.is_empty() {
        format!(":{port}")
    } else if host.contains('%') {
        format!("[{host}]:{port}")
    } else {
        SocketAddr::new(target.ip().to_canonical(), port).to_string()
    }
}

fn invalid_address(problem: impl fmt::Display) -> DialError {
    DialError::new(format!("dial tcp: {problem}"))
}

fn connect_error(host: &str, target: SocketAddr, error: &io::Error) -> DialError {
    let mut reason = os_error(error);
    if let Some(shortage) = Shortage::of_connect(error, address::connectable(target)) {
        reason = format!("{reason}: {shortage}");
    }
    let target = shown(host, target);
    let message = match error.raw_os_error() {
        Some(_) => format!("dial tcp {target}: connect: {reason}"),
        // Our own timeout has passed, so no system call has failed.
        None => format!("dial tcp {target}: {reason}"),
    };
    DialError::caused_by(error, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dialled_addresses_are_shown_as_go_shows_them() {
        for (host, target, text) in [
            ("", "127.0.0.1:5", ":5"),
            ("127.0.0.1", "127.0.0.1:5", "127.0.0.1:5"),
            ("::ffff:127.0.0.1", "[::ffff:127.0.0.1]:5", "127.0.0.1:5"),
            ("fe80::1%lo", "[fe80::1%1]:5", "[fe80::1%lo]:5"),
        ] {
            assert_eq!(shown(host, target.parse().unwrap()), text);
        }
    }
}
