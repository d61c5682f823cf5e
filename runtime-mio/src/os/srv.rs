//! Looks up SRV records (RFC 2782), which the system's resolver does not offer.
//!
//! The name servers and search domains are those of `resolv.conf`. Priorities and weights are ignored,
//! because a join contacts all addresses. Every function here can block.

use std::io;
use std::net::SocketAddr;

use super::bounded::read_system_file;
use super::clock::Deadline;
use super::dns::{Data, DomainName, Message, Record, TYPE_SRV};
use super::errors::os_error;
use super::names::{Connection, TIMEOUT, look_up_all, name_server_of, read_until};
use super::sockets::connect_udp;
use crate::limits::NAME_ADDRESSES_MAX;

/// The header's flag for a truncated answer, and the codes for success and for an unknown name.
const TRUNCATED: u8 = 0x02;
const CONCLUSIVE: [u8; 2] = [0, 3];

/// Returns the addresses of a service. A `fixed_port` other than 0 replaces those of the records.
pub(super) fn look_up(name: &str, fixed_port: u16) -> Result<Box<[SocketAddr]>, String> {
    let failed = |reason: String| format!("lookup {name}: {reason}");
    let records = search(&read_system_file("/etc/resolv.conf".as_ref()), name).map_err(failed)?;
    let mut hosts = Vec::new();
    for record in &records {
        if let Data::Srv { port, target } = &record.data
            && *port != 0
        {
            // Servers often add the addresses of the targets.
            let added = records.iter().filter(|it| it.name == *target);
            let mut ips = Vec::from_iter(added.filter_map(|it| Some(it.address()?.to_string())));
            if ips.is_empty() {
                ips.push(target.text());
            }
            let port = if fixed_port == 0 { *port } else { fixed_port };
            hosts.extend(ips.into_iter().map(|host| (host, port)));
        }
    }
    let found = look_up_all(hosts).concat();
    if found.is_empty() {
        return Err(failed("no target of its SRV records resolves".into()));
    }
    Ok(found.into())
}

/// Returns the first answer that has SRV records.
fn search(config: &str, name: &str) -> Result<Vec<Record>, String> {
    // Each server is asked twice before it is given up, because a datagram can be lost.
    let mut servers = Vec::from_iter(config.lines().filter_map(name_server_of).take(3)).repeat(2);
    if servers.is_empty() {
        return Err("SRV records need a nameserver in /etc/resolv.conf".into());
    }
    let mut reason = "invalid name".to_owned();
    for name in full_names(config, name) {
        for server in servers.clone() {
            match ask(server, &name) {
                Ok(Some(records)) if has_service(&records) => return Ok(records),
                Ok(Some(_)) => {
                    reason = "no SRV records".into();
                    break;
                }
                Ok(None) => reason = format!("{server} has refused or failed to answer"),
                Err(error) => {
                    reason = format!("no answer from {server}: {}", os_error(&error));
                    servers.retain(|it| *it != server);
                }
            }
        }
    }
    Err(reason)
}

fn has_service(records: &[Record]) -> bool {
    records.iter().any(|it| matches!(it.data, Data::Srv { .. }))
}

/// Returns the names to try, in the order of resolv.conf(5).
fn full_names(config: &str, name: &str) -> Vec<DomainName> {
    let (mut domains, mut ndots) = (Vec::new(), 1);
    for line in config.lines().filter_map(|it| it.split(['#', ';']).next()) {
        let mut words = line.split_whitespace();
        match words.next() {
            Some("search" | "domain") if !name.ends_with('.') => domains = words.collect(),
            Some("options") => {
                let value = words.find_map(|it| it.strip_prefix("ndots:")?.parse().ok());
                ndots = value.unwrap_or(ndots);
            }
            _ => {}
        }
    }
    let is_qualified = name.matches('.').count() >= ndots;
    domains.insert(if is_qualified { 0 } else { domains.len() }, "");
    let names = domains.iter().map(|domain| format!("{name}.{domain}"));
    names
        .filter_map(|it| DomainName::new(it.trim_end_matches('.').split('.').map(str::as_bytes)))
        .collect()
}

/// Returns the records of a server's answer, or `None` if it reports an error.
fn ask(server: SocketAddr, name: &DomainName) -> io::Result<Option<Vec<Record>>> {
    let id = (getrandom::u32().unwrap_or_default() as u16).max(1);
    let question = Message::asking(id, name.clone(), TYPE_SRV).encode();
    let read = |answer: &[u8]| {
        let message = Message::parse_up_to(4 * NAME_ADDRESSES_MAX, answer)?;
        let is_answer = message.id == id && message.is_response;
        (is_answer && CONCLUSIVE.contains(&(answer[3] & 0x0f))).then_some(message.records)
    };
    let short = ask_over_udp(server, &question);
    // Consul omits records without marking its answer as truncated, so only one without any is final.
    if let Ok(answer @ [_, _, flags, ..]) = short.as_deref()
        && flags & TRUNCATED == 0
        && !read(answer).is_some_and(|it| has_service(&it))
    {
        return Ok(read(answer));
    }
    let long = Connection::open(server).and_then(|mut it| it.ask(&question));
    match long.map(|it| read(&it)) {
        Ok(None) | Err(_) if short.is_ok() => Ok(read(&short?)),
        long => long,
    }
}

fn ask_over_udp(server: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let socket = connect_udp(server)?;
    socket.send(question)?;
    let mut answer = [0; 4096];
    let len = read_until(Deadline::after(TIMEOUT), &socket.into(), &mut answer)?;
    Ok(answer[..len].to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_domains_come_first_unless_the_name_has_enough_dots() {
        let config = "domain old\nsearch a. b # c\r\noptions rotate ndots:2\n";
        for (name, wanted) in [
            ("x.y", "x.y.a. x.y.b. x.y."),
            ("x.y.z", "x.y.z. x.y.z.a. x.y.z.b."),
            ("x.", "x."),
            ("x..y", ""),
        ] {
            let names = Vec::from_iter(full_names(config, name).iter().map(DomainName::text));
            assert_eq!(names.join(" "), wanted);
        }
        assert!(
            search(config, "x")
                .unwrap_err()
                .contains("need a nameserver")
        );
    }
}
