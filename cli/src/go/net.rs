//! Connects over TCP, with Go's error messages.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use villein::internal::os::address;
use villein::internal::os::errors::os_error;

/// Connects to `host:port` within `timeout`. The error is the complete message of Go's `net.Dial`.
pub(crate) fn dial_tcp(address: &str, timeout: Duration) -> Result<TcpStream, String> {
    if address.is_empty() {
        return Err("dial tcp: missing address".into());
    }
    let before_dialling = |error: String| format!("dial tcp: {error}");
    let (host, port) = address::split(address).map_err(before_dialling)?;
    let targets: Box<[SocketAddr]> = if host.is_empty() {
        Box::new([
            (Ipv4Addr::LOCALHOST, port).into(),
            (Ipv6Addr::LOCALHOST, port).into(),
        ])
    } else {
        address::look_up(host, port).map_err(before_dialling)?
    };
    // The timeout is divided, so that an address that does not respond leaves time for the others.
    let share = timeout / u32::try_from(targets.len()).unwrap_or(u32::MAX);
    // If all addresses fail, Go reports the error of the first. There is at least one.
    let mut first_failure = None;
    for target in targets {
        match connect(target, share) {
            Ok(stream) => return Ok(stream),
            Err(error) => {
                let shown = shown(host, target);
                first_failure.get_or_insert_with(|| format!("dial tcp {shown}: {error}"));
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

fn connect(target: SocketAddr, timeout: Duration) -> Result<TcpStream, String> {
    let target = address::connectable(target);
    TcpStream::connect_timeout(&target, timeout).map_err(|error| match error.raw_os_error() {
        // The timeout has passed.
        None => os_error(&error),
        Some(_) => format!("connect: {}", os_error(&error)),
    })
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
