//! Looks up host names, with Go's error messages.
//!
//! The system's resolver does the work. Text that it would misread as an address is not passed to it
//! ([`can_be_asked`]).

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};

use super::settings::Settings;
use crate::os::bounded::read_system_file;
use crate::os::errors::{lower_first, os_error};

const NO_SUCH_HOST: &str = "no such host";
/// Longest host name in bytes, with a final dot.
const NAME_BYTES_MAX: usize = 254;

/// Returns all addresses of a host in the resolver's order, at least one. Blocks during name
/// resolution.
///
/// # Errors
/// Returns Go's message, for example `lookup nosuch on 192.0.2.53:53: no such host`.
pub fn look_up(host: &str, port: u16) -> Result<Box<[SocketAddr]>, String> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok([SocketAddr::new(ip, port)].into());
    }
    if !can_be_asked(host) {
        return look_up_locally(host, port);
    }
    let reason = match (host, port).to_socket_addrs().map(Box::<[_]>::from_iter) {
        Ok(found) if !found.is_empty() => return Ok(found),
        Ok(_) => NO_SUCH_HOST.to_owned(),
        Err(error) => go_reason(&error),
    };
    match Settings::read().servers.first() {
        Some(server) => Err(format!("lookup {host} on {server}: {reason}")),
        None => Err(format!("lookup {host}: {reason}")),
    }
}

/// Looks up a name that must not be passed to the system's resolver. It may be in the hosts file,
/// or be an IPv4 address with leading zeros, such as `10.0.0.001`.
fn look_up_locally(host: &str, port: u16) -> Result<Box<[SocketAddr]>, String> {
    let mut ips = in_hosts_file(host);
    let mut hint = "";
    match padded_ip(host) {
        Some(PaddedIp::Unambiguous(ip)) => ips.push(ip.into()),
        Some(PaddedIp::Ambiguous) => hint = ". Remove the leading zeros",
        None => {}
    }
    if ips.is_empty() {
        return Err(format!("lookup {host}: {NO_SUCH_HOST}{hint}"));
    }
    Ok(ips
        .into_iter()
        .map(|ip| SocketAddr::new(ip, port))
        .collect())
}

/// Returns Go's words for an error of the system's resolver.
fn go_reason(error: &io::Error) -> String {
    // Windows translates its texts, but has numbers for an unknown name and one without addresses.
    if matches!(error.raw_os_error(), Some(11_001 | 11_004)) {
        return NO_SUCH_HOST.to_owned();
    }
    // Elsewhere, the standard library keeps only the C library's text of the error.
    let text = os_error(error);
    match text.strip_prefix("failed to lookup address information: ") {
        // The texts of glibc, musl, macOS and FreeBSD for the same two errors.
        Some(
            "Name or service not known"
            | "No address associated with hostname"
            | "Name does not resolve"
            | "Name has no usable address"
            | "nodename nor servname provided, or not known"
            | "Address family for hostname not supported",
        ) => NO_SUCH_HOST.to_owned(),
        Some(reason) => lower_first(reason),
        None => text,
    }
}

/// Returns `true` if the system may resolve this name. The C library reads a name such as `2024` or
/// `0x7f.1` as an address. Text with other characters than names, such as a URL, is not sent to a
/// name server.
fn can_be_asked(host: &str) -> bool {
    let is_number = |part: &str| match part.strip_prefix("0x").or_else(|| part.strip_prefix("0X")) {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => part.bytes().all(|byte| byte.is_ascii_digit()),
    };
    host.len() <= NAME_BYTES_MAX
        && !host.split('.').all(is_number)
        // `:` and `%` occur in addresses with a zone, such as `fe80::1%eth0`.
        && host.chars().all(|char| char.is_alphanumeric() || ['.', '-', '_', ':', '%'].contains(&char))
}

/// An IPv4 address with leading zeros, as spreadsheets and inventories write it.
enum PaddedIp {
    Unambiguous(Ipv4Addr),
    /// The C library reads one of its numbers differently, because a zero makes it octal: `031` is 25.
    Ambiguous,
}

/// Returns `None` unless the text consists of four decimal octets.
fn padded_ip(host: &str) -> Option<PaddedIp> {
    let parts: Vec<&str> = host.split('.').collect();
    let [a, b, c, d] = parts[..] else { return None };
    let mut octets = [0; 4];
    let mut is_unambiguous = true;
    for (octet, part) in octets.iter_mut().zip([a, b, c, d]) {
        *octet = part.parse::<u8>().ok()?;
        is_unambiguous &= !part.starts_with('0') || u8::from_str_radix(part, 8) == Ok(*octet);
    }
    if is_unambiguous {
        Some(PaddedIp::Unambiguous(octets.into()))
    } else {
        Some(PaddedIp::Ambiguous)
    }
}

/// Returns the addresses that /etc/hosts has for a name.
pub(super) fn in_hosts_file(name: &str) -> Vec<IpAddr> {
    hosts_of(
        &read_system_file(&crate::os::sys::etc().join("hosts")),
        name,
    )
}

fn hosts_of(file: &str, wanted: &str) -> Vec<IpAddr> {
    let wanted = wanted.trim_end_matches('.');
    let of_line = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let ip = words.next()?.parse().ok()?;
        words
            .any(|name| !wanted.is_empty() && name.eq_ignore_ascii_case(wanted))
            .then_some(ip)
    };
    file.lines().filter_map(of_line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_resolves_all_names_but_numbers_and_words_with_blanks() {
        for name in [
            "10-1",
            "web_1",
            "büro",
            "a",
            "2024a",
            "serf.service.consul",
            "1.2.3.x",
            "0xyz",
        ] {
            assert!(can_be_asked(name), "{name}");
        }
        for name in [
            "2024",
            "127.1",
            "0x7f.1",
            "1.2.3.4.5",
            "a b",
            "a\nb",
            "//db",
            "",
        ] {
            assert!(!can_be_asked(name), "{name}");
        }
        assert!(can_be_asked(&"a".repeat(254)) && !can_be_asked(&"a".repeat(255)));
        assert_eq!(
            look_up("a b", 1),
            Err("lookup a b: no such host".to_owned())
        );
    }

    #[test]
    fn leading_zeros_are_read_if_they_change_nothing_and_are_named_otherwise() {
        let ip = |text: &str| look_up(text, 1).map(|found| found[0].ip().to_string());
        assert_eq!(ip("127.31.001.007"), Ok("127.31.1.7".to_owned()));
        assert_eq!(
            ip("127.31.031.1"),
            Err("lookup 127.31.031.1: no such host. Remove the leading zeros".to_owned())
        );
        assert_eq!(
            ip("127.31.008.1"),
            Err("lookup 127.31.008.1: no such host. Remove the leading zeros".to_owned())
        );
        assert_eq!(
            ip("127.31.256.1"),
            Err("lookup 127.31.256.1: no such host".to_owned())
        );
    }

    #[test]
    fn a_name_in_the_hosts_file_has_all_its_addresses() {
        let file = "127.0.0.1 localhost\n10.0.0.1\tdb  DB1 2024 # old\n# 10.0.0.9 db\n10.0.0.2 db\nfd00::1 db\njunk db\n";
        let ips = |name| {
            hosts_of(file, name)
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(
            ["db", "db1.", "2024", "old", "nosuch", ""].map(ips),
            [
                "10.0.0.1 10.0.0.2 fd00::1",
                "10.0.0.1",
                "10.0.0.1",
                "",
                "",
                ""
            ]
        );
    }

    #[test]
    fn a_latin1_comment_is_harmless() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(
            &file,
            b"# g\xe9n\xe9r\xe9\nnameserver 10.0.0.2\n10.0.0.3 db # \xe9\n",
        )
        .unwrap();
        let text = read_system_file(file.path());
        assert_eq!(
            Settings::parse(&text, Vec::new).servers,
            ["10.0.0.2:53".parse().unwrap()]
        );
        assert_eq!(hosts_of(&text, "db"), [IpAddr::from([10, 0, 0, 3])]);
    }
}
