//! Completes an answer by asking again over TCP.
//!
//! Name servers such as Consul's return only a few records over UDP, without marking the answer as
//! truncated, and the hosts behind those may all be down. Other networks drop DNS over TCP, so this step
//! may fail, and a server that has let it time out is not asked again for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::settings::Settings;
use super::system::in_hosts_file;
use super::transport::Connection;
use crate::os::clock::Deadline;
use crate::os::dns::{DomainName, Message, addresses};
use crate::os::threads::Watched;

/// Time for a whole lookup over TCP, as upstream has it.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a server is not asked after a timeout.
const PAUSE: Duration = Duration::from_secs(60);

/// The end of each server's pause. All lookups of the process share it.
static NO_TCP_UNTIL: Watched<BTreeMap<SocketAddr, Deadline>> = Watched::new(BTreeMap::new());

/// Calls `ask` with a connection to `server`. Returns `None` if that fails, or has recently timed out.
pub(super) fn try_over_tcp<T>(
    server: SocketAddr,
    ask: impl FnOnce(&mut Connection) -> io::Result<T>,
) -> Option<T> {
    let mut paused = NO_TCP_UNTIL.lock();
    paused.retain(|_, until| !until.remaining().is_zero());
    if paused.contains_key(&server) {
        return None;
    }
    drop(paused);
    let result = Connection::open(server, TIMEOUT).and_then(|mut connection| ask(&mut connection));
    if let Err(error) = &result
        && error.kind() == io::ErrorKind::TimedOut
    {
        NO_TCP_UNTIL.lock().insert(server, Deadline::after(PAUSE));
    }
    result.ok()
}

/// Completes the addresses that the system has `found` for a host name, and removes duplicates.
pub(super) fn complete_host(found: &mut Vec<SocketAddr>, host: &str, port: u16) {
    let is_from_dns = host.contains('.') && in_hosts_file(host).is_empty();
    if is_from_dns
        && let Some(&server) = Settings::read().servers.first()
        && let Some(name) = DomainName::from_text(host)
        && let Some(more) = try_over_tcp(server, |connection| ask_for_host(connection, &name))
    {
        complete(found, &more, port);
    }
    let mut seen = BTreeSet::new();
    found.retain(|addr| seen.insert(*addr));
}

/// Adds the addresses of the answer over TCP, unless it is about another host. The system may have
/// appended a search domain to the name.
fn complete(found: &mut Vec<SocketAddr>, over_tcp: &[IpAddr], port: u16) {
    if found.iter().any(|addr| over_tcp.contains(&addr.ip())) {
        found.extend(over_tcp.iter().map(|&ip| SocketAddr::new(ip, port)));
    }
}

/// Asks a name server for the IPv4 and IPv6 addresses of a host (RFC 7766).
fn ask_for_host(connection: &mut Connection, host: &DomainName) -> io::Result<Vec<IpAddr>> {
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

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    fn ask_over_tcp(server: SocketAddr, name: &DomainName) -> io::Result<Vec<IpAddr>> {
        ask_for_host(&mut Connection::open(server, TIMEOUT)?, name)
    }

    #[test]
    fn only_a_timeout_pauses_the_questions_to_a_server() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        for (error, next) in [
            (io::ErrorKind::UnexpectedEof, Some(())),
            (io::ErrorKind::TimedOut, None),
        ] {
            assert_eq!(try_over_tcp::<()>(server, |_| Err(error.into())), None);
            assert_eq!(try_over_tcp(server, |_| Ok(())), next);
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
