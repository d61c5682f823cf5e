//! Looks up host names, with Go's error messages.
//!
//! The system's resolver does the work, with two corrections. Text that it would misread as an address
//! is not passed to it ([`can_be_asked`]). And for join targets, [`TargetNames`] also asks the name
//! server over TCP, whose answer has all addresses. Every function here can block.

#![expect(
    clippy::disallowed_methods,
    reason = "each lookup has a thread of its own"
)]

use std::io::{self, Read, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, Socket};
use villein_core::JoinTarget;

use super::bounded::read_system_file;
use crate::os::clock::Deadline;
use crate::os::dns::{DomainName, Message, addresses};
use crate::os::errors::{attempt, lower_first, os_error};
use crate::os::threads::{self, Watched};

/// Stack size of a thread in bytes. The system's resolver needs far less.
pub(crate) const STACK_BYTES: usize = 512 << 10;
const NO_SUCH_HOST: &str = "no such host";
/// Longest host name in bytes, with a final dot.
const NAME_BYTES_MAX: usize = 254;
/// Time for a whole lookup over TCP, as upstream has it.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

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
    match name_server() {
        Some(server) => Err(format!("lookup {host} on {server}: {reason}")),
        None => Err(format!("lookup {host}: {reason}")),
    }
}

/// Looks up many hosts at once. Returns the addresses of each one that resolves in time.
pub fn look_up_all(hosts: Vec<(String, u16)>) -> Vec<Box<[SocketAddr]>> {
    const THREADS: usize = 16;
    let mut found = Vec::new();
    let mut names = Vec::new();
    for (host, port) in hosts {
        match host.parse() {
            Ok(ip) => found.push([SocketAddr::new(ip, port)].into()),
            Err(_) => names.push((host, port)),
        }
    }
    let (count, queue) = (names.len(), Arc::new(Watched::new(names)));
    let results = Arc::new(Watched::new(Vec::new()));
    for _ in 0..count.min(THREADS) {
        let (queue, results) = (Arc::clone(&queue), Arc::clone(&results));
        _ = threads::spawn("resolver", STACK_BYTES, move || {
            for (host, port) in std::iter::from_fn(|| queue.lock().pop()) {
                let result = look_up(&host, port);
                results.lock().push(result);
                results.notify();
            }
        });
    }
    // This outlasts two dead name servers.
    let mut results = results.wait(6 * TIMEOUT, |it| it.len() == count);
    queue.lock().clear();
    found.extend(results.drain(..).flatten());
    // The core keeps only the first addresses, which must not always be the same dead ones.
    if found.len() > villein_core::limits::RESOLVED_MAX {
        let start = getrandom::u32().unwrap_or_default() as usize % found.len();
        found.rotate_left(start);
    }
    found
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

/// Looks up the names of join targets.
#[derive(Debug, Default)]
pub struct TargetNames {
    /// Set if the name server did not answer over TCP. Further names are then not delayed by it.
    lacks_tcp: bool,
}

impl TargetNames {
    /// Like [`look_up`], but completes the addresses with those that the name server returns over
    /// TCP.
    ///
    /// Name servers such as Consul's return only a few addresses over UDP, and the hosts behind
    /// these may all be down.
    ///
    /// # Errors
    /// Like [`look_up`].
    pub fn look_up(&mut self, host: &str, port: u16) -> Result<Box<[SocketAddr]>, String> {
        if let Some(name) = JoinTarget::service(host) {
            return super::srv::look_up(name, port);
        } else if JoinTarget::command(host).is_some() {
            return Err("only the retry_join of 'serf agent' can name a command".into());
        }
        let mut found = look_up(host, port)?.into_vec();
        let is_from_dns =
            host.parse::<IpAddr>().is_err() && host.contains('.') && in_hosts_file(host).is_empty();
        if is_from_dns
            && !self.lacks_tcp
            && let Some(server) = name_server()
            && let Some(name) =
                DomainName::new(host.trim_end_matches('.').split('.').map(str::as_bytes))
        {
            match ask_over_tcp(server, &name) {
                Ok(more) => complete(&mut found, &more, port),
                Err(_) => self.lacks_tcp = true,
            }
        }
        let mut seen = std::collections::BTreeSet::new();
        found.retain(|addr| seen.insert(*addr));
        Ok(found.into())
    }
}

/// Adds the addresses of the answer over TCP, unless it is about another host. The system may have
/// appended a search domain to the name.
fn complete(found: &mut Vec<SocketAddr>, over_tcp: &[IpAddr], port: u16) {
    if found.iter().any(|addr| over_tcp.contains(&addr.ip())) {
        found.extend(over_tcp.iter().map(|&ip| SocketAddr::new(ip, port)));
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
fn in_hosts_file(name: &str) -> Vec<IpAddr> {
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

/// Returns the first name server in /etc/resolv.conf.
fn name_server() -> Option<SocketAddr> {
    name_server_of(&read_system_file(Path::new("/etc/resolv.conf")))
}

pub(super) fn name_server_of(config: &str) -> Option<SocketAddr> {
    config.lines().find_map(|line| {
        let rest = line.strip_prefix("nameserver")?.split(['#', ';']).next()?;
        let ip = rest.split_whitespace().next()?.parse().ok()?;
        Some(SocketAddr::new(ip, 53))
    })
}

/// Asks a name server for the IPv4 and IPv6 addresses of a host (RFC 7766).
fn ask_over_tcp(server: SocketAddr, host: &DomainName) -> io::Result<Vec<IpAddr>> {
    let mut connection = Connection::open(server)?;
    let mut found = Vec::new();
    for (id, is_v6) in [(1, false), (2, true)] {
        match connection.ask(&Message::host_query(id, host, is_v6).encode()) {
            // Some servers close the connection after the first answer.
            Err(_) if !found.is_empty() => break,
            answer => found.extend(addresses(&answer?, id)),
        }
    }
    Ok(found)
}

/// A connection to a name server, which cannot extend the deadline by sending slowly.
pub(super) struct Connection {
    stream: TcpStream,
    deadline: Deadline,
}

impl Connection {
    pub(super) fn open(server: SocketAddr) -> io::Result<Self> {
        let deadline = Deadline::after(TIMEOUT);
        let stream = TcpStream::connect_timeout(&server, TIMEOUT)?;
        Ok(Self { stream, deadline })
    }

    pub(super) fn ask(&mut self, question: &[u8]) -> io::Result<Vec<u8>> {
        let len = u16::try_from(question.len()).map_err(io::Error::other)?;
        // The questions fit into the socket's buffer, so writing does not wait.
        self.stream
            .write_all(&[&len.to_be_bytes(), question].concat())?;
        let mut len = [0; 2];
        self.read_exact(&mut len)?;
        let mut answer = vec![0; u16::from_be_bytes(len).into()];
        self.read_exact(&mut answer)?;
        Ok(answer)
    }
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        read_until(self.deadline, &SockRef::from(&self.stream), buffer)
    }
}

/// Reads from a connected socket, and again after a signal. What has arrived is read even after the
/// deadline, because this process may have been stopped while the server answered in time.
pub(super) fn read_until(
    deadline: Deadline,
    mut socket: &Socket,
    buffer: &mut [u8],
) -> io::Result<usize> {
    let len = attempt(|| {
        match deadline.remaining() {
            Duration::ZERO => socket.set_nonblocking(true)?,
            // A timeout that is rounded down to zero would mean none.
            left => socket.set_read_timeout(Some(left.max(Duration::from_millis(1))))?,
        }
        socket.read(buffer)
    });
    len?.ok_or_else(|| io::ErrorKind::TimedOut.into())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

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
    fn a_comment_after_a_name_server_is_ignored() {
        for line in ["10.0.0.2 # site", "10.0.0.2;site", "\t10.0.0.2 old\r"] {
            let config = format!("# nameserver 10.0.0.1\nnameserver {line}\nnameserver 10.0.0.3");
            assert_eq!(name_server_of(&config), "10.0.0.2:53".parse().ok());
        }
    }

    #[test]
    fn an_answer_over_tcp_counts_only_if_it_shares_an_address_with_the_system() {
        let ip = |host| IpAddr::from([10, 0, 0, host]);
        let mut found = vec![SocketAddr::new(ip(1), 7)];
        complete(&mut found, &[ip(9)], 7);
        assert_eq!(found.len(), 1);
        complete(&mut found, &[ip(2), ip(1)], 7);
        assert!(found.contains(&SocketAddr::new(ip(2), 7)));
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
        assert_eq!(name_server_of(&text), "10.0.0.2:53".parse().ok());
        assert_eq!(hosts_of(&text, "db"), [IpAddr::from([10, 0, 0, 3])]);
    }

    #[test]
    fn an_answer_that_has_arrived_is_read_after_the_deadline() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut connection = Connection::open(listener.local_addr().unwrap()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        server.write_all(b"\0\x02ok").unwrap();
        connection.stream.peek(&mut [0]).unwrap();
        connection.deadline = Deadline::after(Duration::ZERO);
        assert_eq!(connection.ask(b"first").unwrap(), b"ok");
        let error = connection.ask(b"second").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[test]
    fn a_trickling_answer_ends_at_the_deadline() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let thread = thread::spawn(move || {
            let (mut client, _) = listener.accept().unwrap();
            client.set_read_timeout(Some(TIMEOUT / 10)).unwrap();
            // These bytes are a complete answer with its length. A read that times out precedes each.
            (0..259).all(|_| {
                let _ = client.read(&mut [0; 64]);
                client.write_all(&[1]).is_ok()
            })
        });
        assert!(ask_over_tcp(server, &DomainName::new([&b"a"[..]]).unwrap()).is_err());
        assert!(!thread.join().unwrap(), "the client waited for all of it");
    }

    #[test]
    fn a_name_server_answers_over_tcp() {
        // The answer has an alias, two addresses, and the address of a name server, which is not
        // one of the host.
        let answer = |id: u8| {
            let alias = b"\x01a\x01b\0\0\x05\0\x01\0\0\0\0\0\x04\x01c\xc0\x0e";
            let address =
                |ip: u8| [b"\x01c\x01b\0\0\x01\0\x01\0\0\0\0\0\x04\x0a\0\0", &[ip][..]].concat();
            let head = [0, id, 0x81, 0x80, 0, 0, 0, 3, 0, 0, 0, 1];
            let body = [&head[..], alias, &address(1), &address(2), &address(9)].concat();
            [&(body.len() as u16).to_be_bytes()[..], &body].concat()
        };
        let listener = TcpListener::bind("127.0.0.1:0").expect("binds");
        let server = listener.local_addr().expect("is bound");
        let thread = thread::spawn(move || {
            let (mut client, _) = listener.accept().expect("connects");
            let mut question = [0; 23];
            client.read_exact(&mut question).expect("asks");
            client.write_all(&answer(1)).expect("reads");
            question
        });
        let name = DomainName::new([&b"a"[..], b"b"]).expect("a name");
        let found = ask_over_tcp(server, &name).expect("answers");
        assert_eq!(found, [[10, 0, 0, 1], [10, 0, 0, 2]].map(IpAddr::from));
        // The question wants recursion, and the IPv4 addresses of `a.b`.
        assert_eq!(
            thread.join().expect("no panic")[..],
            *b"\0\x15\0\x01\x01\0\0\x01\0\0\0\0\0\0\x01a\x01b\0\0\x01\0\x01"
        );
    }
}
