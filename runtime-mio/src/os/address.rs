//! Parses and resolves addresses as Go does, with Go's error messages (cli.md 3.3, steps 8 to 10).

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::os::bounded::read_system_file;
use crate::os::interfaces::is_shared;
pub use crate::os::resolve::look_up;

/// Default gossip port.
pub(crate) const GOSSIP_PORT: u16 = 7946;

/// The reason why an address is not `host:port`. `Display` writes Go's words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SplitError {
    MissingPort,
    TooManyColons,
    MissingBracket,
    Unexpected(char),
}

impl fmt::Display for SplitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MissingPort => f.write_str("missing port in address"),
            Self::TooManyColons => f.write_str("too many colons in address"),
            Self::MissingBracket => f.write_str("missing ']' in address"),
            Self::Unexpected(bracket) => write!(f, "unexpected '{bracket}' in address"),
        }
    }
}

/// Parses and resolves a gossip address: `host`, `host:port`, `[v6]` or `[v6]:port`. Blocks during
/// name resolution.
///
/// # Errors
/// Returns Go's message, for example `address ::1: too many colons in address`.
#[expect(clippy::disallowed_methods, reason = "its callers say why")]
pub fn resolve(address: &str) -> Result<SocketAddr, String> {
    resolve_with_port(&with_gossip_port(address))
}

/// Appends the default gossip port to an address that is only a host.
pub fn with_gossip_port(address: &str) -> String {
    if lacks_port(address) {
        format!("{address}:{GOSSIP_PORT}")
    } else {
        address.to_owned()
    }
}

/// Returns `true` if an address is only a host.
pub(crate) fn lacks_port(address: &str) -> bool {
    split_host_port(address) == Err(SplitError::MissingPort)
}

/// Parses and resolves `host:port`. Prefers IPv4 addresses, as Go does. Blocks during name
/// resolution.
#[expect(clippy::disallowed_methods, reason = "its callers say why")]
pub fn resolve_with_port(address: &str) -> Result<SocketAddr, String> {
    let (host, port) = split(address)?;
    if host.is_empty() {
        return Ok(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port));
    }
    let found = look_up(host, port)?;
    let ipv4 = found.iter().find(|addr| addr.is_ipv4());
    Ok(*ipv4.unwrap_or(&found[0]))
}

/// Splits `host:port` or `[host]:port`. Both parts may be empty. The port may be the name of a TCP
/// service.
///
/// # Errors
/// Returns Go's message, for example `address 127.0.0.1: missing port in address`.
pub fn split(address: &str) -> Result<(&str, u16), String> {
    let (host, port) =
        split_host_port(address).map_err(|problem| format!("address {address}: {problem}"))?;
    Ok((host, parse_port(port)?))
}

/// Splits an address like Go's `net.SplitHostPort`.
pub(crate) fn split_host_port(address: &str) -> Result<(&str, &str), SplitError> {
    let (mut host, port) = address.rsplit_once(':').ok_or(SplitError::MissingPort)?;
    let mut after_host = address;
    if let Some(bracketed) = address.strip_prefix('[') {
        (host, after_host) = bracketed
            .split_once(']')
            .ok_or(SplitError::MissingBracket)?;
        match after_host.strip_prefix(':') {
            None => return Err(SplitError::MissingPort),
            Some(rest) if rest != port => return Err(SplitError::TooManyColons),
            Some(_) => {}
        }
    } else if host.contains(':') {
        return Err(SplitError::TooManyColons);
    }
    if host.contains('[') || port.contains('[') {
        return Err(SplitError::Unexpected('['));
    }
    if after_host.contains(']') {
        return Err(SplitError::Unexpected(']'));
    }
    Ok((host, port))
}

/// Parses a port: a number, the name of a TCP service, or empty text for 0.
fn parse_port(port: &str) -> Result<u16, String> {
    if port.is_empty() {
        return Ok(0);
    }
    let digits = port.trim_prefix(['+', '-']);
    if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return port
            .parse()
            .map_err(|_| format!("address {port}: invalid port"));
    }
    let services = read_system_file(&crate::os::sys::etc().join("services"));
    service_port(&services, port).ok_or_else(|| format!("address tcp/{port}: unknown port"))
}

/// Returns the port of a TCP service. `services` is the content of /etc/services.
fn service_port(services: &str, wanted: &str) -> Option<u16> {
    services.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let name = words.next()?;
        let port = words.next()?.strip_suffix("/tcp")?;
        if name == wanted || words.any(|alias| alias == wanted) {
            port.parse().ok()
        } else {
            None
        }
    })
}

/// Returns `true` if an address may be reachable from the internet. Unencrypted gossip then causes
/// a warning.
pub fn is_public(ip: IpAddr) -> bool {
    let is_private = match ip {
        IpAddr::V4(ip) => ip.is_private() || is_shared(ip),
        IpAddr::V6(ip) => ip.is_unique_local(),
    };
    !(is_private || ip.is_loopback() || is_link_local(ip) || ip.is_unspecified())
}

/// Returns `true` if an address is valid only on one link.
pub const fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Replaces 0.0.0.0 and :: by loopback, for connecting. Linux does that itself, while Windows and
/// FreeBSD 15 refuse them.
pub fn connectable(addr: SocketAddr) -> SocketAddr {
    match addr.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::LOCALHOST, addr.port()).into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => (Ipv6Addr::LOCALHOST, addr.port()).into(),
        IpAddr::V4(_) | IpAddr::V6(_) => addr,
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
pub(crate) fn canonical(addr: SocketAddr) -> SocketAddr {
    match addr.ip().to_canonical() {
        ip if ip == addr.ip() => addr,
        ip => SocketAddr::new(ip, addr.port()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn addresses_are_read_as_go_reads_them() {
        for (text, want) in [
            ("127.0.0.1", Ok("127.0.0.1:7946")),
            ("127.0.0.1:12", Ok("127.0.0.1:12")),
            ("127.0.0.1:0", Ok("127.0.0.1:0")),
            ("[::1]", Ok("[::1]:7946")),
            ("[::1]:5", Ok("[::1]:5")),
            (":5", Ok("0.0.0.0:5")),
            ("::1", Err("address ::1: too many colons in address")),
            ("127.0.0.1:99999", Err("address 99999: invalid port")),
            ("127.0.0.1:-1", Err("address -1: invalid port")),
            (
                "127.0.0.1:no such",
                Err("address tcp/no such: unknown port"),
            ),
            ("[::1", Err("address [::1: missing ']' in address")),
            (
                "[1.2.3.4",
                Err("address [1.2.3.4:7946: missing ']' in address"),
            ),
            (
                "[::1]x:5",
                Err("address [::1]x:5:7946: missing port in address"),
            ),
            (
                "[::1]:4:5",
                Err("address [::1]:4:5: too many colons in address"),
            ),
            ("a[b:5", Err("address a[b:5: unexpected '[' in address")),
            (
                "[::1]:[5",
                Err("address [::1]:[5: unexpected '[' in address"),
            ),
            ("a]b:5", Err("address a]b:5: unexpected ']' in address")),
            (
                "[::1]:5]",
                Err("address [::1]:5]: unexpected ']' in address"),
            ),
            // These are no names, so no name server is asked.
            ("300.1.1.1", Err("lookup 300.1.1.1: no such host")),
            ("a b", Err("lookup a b: no such host")),
        ] {
            let want = want
                .map(|addr| addr.parse().expect("an address"))
                .map_err(str::to_owned);
            assert_eq!(resolve(text), want, "{text}");
        }
        assert_eq!(
            resolve_with_port("127.0.0.1"),
            Err("address 127.0.0.1: missing port in address".to_owned())
        );
    }

    #[test]
    fn a_service_name_is_a_port() {
        let services = "# comment\nhttp 80/tcp www # web\nntp 123/udp\n";
        assert_eq!(
            ["http", "www", "ntp"].map(|name| service_port(services, name)),
            [Some(80), Some(80), None]
        );
    }

    #[test]
    fn addresses_that_the_internet_reaches_are_public() {
        let ips = [
            "127.0.0.1",
            "8.8.8.8",
            "fd00::2",
            "169.254.1.1",
            "100.64.0.1",
            "10.0.0.1",
        ]
        .map(ip);
        assert_eq!(
            ips.map(is_public),
            [false, true, false, false, false, false]
        );
    }

    #[test]
    fn a_connection_to_a_wildcard_address_goes_to_loopback() {
        for (given, used) in [
            ("0.0.0.0:1", "127.0.0.1:1"),
            ("[::]:1", "[::1]:1"),
            ("10.0.0.1:1", "10.0.0.1:1"),
        ] {
            assert_eq!(
                connectable(given.parse().expect("an address")).to_string(),
                used
            );
        }
    }
}
