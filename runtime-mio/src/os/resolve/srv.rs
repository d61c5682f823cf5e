//! Looks up SRV records (RFC 2782), which the system's resolver does not offer.
//!
//! An SRV name should resolve wherever a host name does, so the search follows that of glibc.
//! Priorities and weights are ignored, because a join contacts all addresses.
//!
//! Invariants:
//! - The name as written is always tried, even after a search domain has got no answer.
//! - "No SRV records" is reported only if each name has got a *conclusive* answer: a complete one, with
//!   no other error than that the name does not exist. Otherwise the first failure is reported.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;
use std::{fmt, io};

use super::settings::{DNS_PORT, Settings};
use super::transport::{Connection, ask_over_udp};
use super::{Answer, Query, completion, resolve_listed};
use crate::limits::NAME_ADDRESSES_MAX;
use crate::os::dns::{Data, DomainName, Flags, Message, Record, TYPE_SRV};
use crate::os::errors::os_error;
use crate::os::sockets::connect_udp;

// Response codes (RFC 1035, 4.1.1).
const NOERROR: u16 = 0;
const SERVFAIL: u16 = 2;
const NXDOMAIN: u16 = 3;
const REFUSED: u16 = 5;

/// Returns the addresses of a service. A `fixed_port` replaces those of the records.
pub(super) fn look_up(settings: &Settings, name: &str, fixed_port: Option<u16>) -> Answer {
    let records = search(settings, name)?;
    let mut hosts = Vec::new();
    let mut lacks_port = false;
    for record in &records {
        let Data::Srv { port, target } = &record.data else {
            continue;
        };
        let (host, port) = (target.text(), fixed_port.unwrap_or(*port));
        // The root as a target means that the service is not offered.
        if host.is_empty() {
            continue;
        }
        if port == 0 {
            lacks_port = true;
            continue;
        }
        // Servers often add the addresses of the targets.
        let added = records.iter().filter(|record| record.name == *target);
        let ips = Vec::from_iter(added.filter_map(Record::address));
        if ips.is_empty() {
            hosts.push(Query::Name(host, port));
        }
        hosts.extend(ips.into_iter().map(|ip| Query::Ip((ip, port).into())));
    }
    if hosts.is_empty() {
        return Err(if lacks_port {
            "its SRV records have port 0: write :PORT after the name".into()
        } else {
            "its SRV records name no host".into()
        });
    }
    let answers = resolve_listed(hosts);
    let found = Vec::from_iter(answers.iter().flatten().flatten().copied());
    if found.is_empty() {
        let reason = answers.into_iter().find_map(Result::err);
        let reason = reason.as_deref().unwrap_or("timed out");
        return Err(format!("no target of its SRV records resolves: {reason}"));
    }
    Ok(found)
}

/// Returns the first answer that has SRV records.
fn search(settings: &Settings, name: &str) -> Result<Vec<Record>, String> {
    let as_written = DomainName::from_text(name).ok_or("invalid name")?;
    let mut addrs = settings.servers.clone();
    let mut hint = "";
    if addrs.is_empty() {
        addrs.push((Ipv4Addr::LOCALHOST, DNS_PORT).into());
        hint = " (/etc/resolv.conf has no nameserver)";
    }
    let needs_tcp = settings.uses_only_tcp;
    let mut servers = Vec::from_iter(addrs.into_iter().map(|addr| Server { addr, needs_tcp }));
    let mut first_failure = None;
    let mut skips_domains = false;
    for full_name in full_names(settings, name) {
        let has_domain = full_name != as_written;
        if has_domain && skips_domains {
            continue;
        }
        match ask_servers(settings, &mut servers, &full_name) {
            Ok(records) if has_service(&records) => return Ok(records),
            Ok(_) => (),
            Err((server, failure)) => {
                // Each further domain could cost the same timeouts.
                skips_domains |= has_domain && matches!(failure, Failure::NoAnswer(_));
                let asked = full_name.text();
                first_failure
                    .get_or_insert_with(|| format!("asked {server} for {asked}: {failure}{hint}"));
            }
        }
    }
    Err(first_failure.unwrap_or_else(|| "no SRV records".into()))
}

fn has_service(records: &[Record]) -> bool {
    records
        .iter()
        .any(|record| matches!(record.data, Data::Srv { .. }))
}

/// Returns the names to try, in the order of resolv.conf(5).
fn full_names(settings: &Settings, name: &str) -> Vec<DomainName> {
    let mut names = Vec::new();
    if !name.ends_with('.') {
        names.extend(
            settings
                .search_domains
                .iter()
                .map(|domain| format!("{name}.{domain}")),
        );
    }
    let is_qualified = name.matches('.').count() >= settings.ndots;
    names.insert(if is_qualified { 0 } else { names.len() }, name.to_owned());
    let mut names = Vec::from_iter(names.iter().filter_map(|name| DomainName::from_text(name)));
    // `search .` yields the name as written once more.
    names.dedup();
    names
}

/// Returns the first conclusive answer, and moves its server to the front for the next name.
fn ask_servers(
    settings: &Settings,
    servers: &mut [Server],
    name: &DomainName,
) -> Result<Vec<Record>, (SocketAddr, Failure)> {
    let mut exchanges = Vec::from_iter(servers.iter().map(|&server| Exchange::new(server, name)));
    let mut failures = Vec::new();
    for attempt in 1..=settings.attempts {
        for (index, exchange) in exchanges.iter_mut().enumerate() {
            match exchange.ask(settings, attempt) {
                Ok(records) => {
                    servers[index] = exchange.server;
                    servers[..=index].rotate_right(1);
                    return Ok(records);
                }
                Err(failure) => failures.push((exchange.server.addr, failure)),
            }
        }
    }
    // What one server has said tells more than the silence of another.
    let answered = failures
        .iter()
        .position(|(_, failure)| !matches!(failure, Failure::NoAnswer(_)));
    Err(failures.swap_remove(answered.unwrap_or(0)))
}

#[derive(Clone, Copy)]
struct Server {
    addr: SocketAddr,
    /// Set if the rest of this search does not try UDP.
    needs_tcp: bool,
}

/// Why an answer is not conclusive.
enum Failure {
    NoAnswer(io::Error),
    Code(u16),
    Malformed,
    /// The server neither has the zone nor asks others for it.
    NoRecursion,
    /// The answer over UDP was truncated, and this has happened over TCP.
    Truncated(Box<Self>),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoAnswer(error) => write!(f, "no answer: {}", os_error(error)),
            Self::Code(SERVFAIL) => f.write_str("the server has failed (SERVFAIL)"),
            Self::Code(REFUSED) => f.write_str("the server has refused (REFUSED)"),
            Self::Code(code) => write!(f, "the server has failed (response code {code})"),
            Self::NoRecursion => f.write_str("the server offers no recursion"),
            Self::Malformed => f.write_str("malformed answer"),
            Self::Truncated(over_tcp) => {
                write!(f, "the answer is truncated, and TCP fails: {over_tcp}")
            }
        }
    }
}

/// One question to one server. All attempts share its socket, so that a late answer still counts.
struct Exchange {
    server: Server,
    id: u16,
    question: Vec<u8>,
    socket: Option<UdpSocket>,
}

impl Exchange {
    fn new(server: Server, name: &DomainName) -> Self {
        let id = (getrandom::u32().unwrap_or_default() as u16).max(1);
        let question = Message::asking(id, name.clone(), TYPE_SRV).encode();
        Self {
            server,
            id,
            question,
            socket: None,
        }
    }

    /// Makes one attempt. The first has the number 1.
    fn ask(&mut self, settings: &Settings, attempt: u32) -> Result<Vec<Record>, Failure> {
        if self.server.needs_tcp {
            return self.over_tcp(settings.timeout);
        }
        let answer = match self.over_udp(settings.timeout) {
            Ok(answer) => answer,
            Err(error) if attempt < settings.attempts => return Err(Failure::NoAnswer(error)),
            // The network may pass only TCP.
            Err(error) => {
                let timeout = settings.timeout.min(completion::TIMEOUT);
                let records = self.over_tcp(timeout).or(Err(Failure::NoAnswer(error)))?;
                self.server.needs_tcp = true;
                return Ok(records);
            }
        };
        match self.read(&answer) {
            // Some records are enough for a join, so TCP may fail.
            Ok(some) if has_service(&some) => {
                let long = completion::try_over_tcp(self.server.addr, |connection| {
                    connection.ask(&self.question)
                });
                let all = long.and_then(|answer| self.read(&answer).ok());
                Ok(all.filter(|all| has_service(all)).unwrap_or(some))
            }
            _ if Flags::of(&answer).is_truncated() => self
                .over_tcp(settings.timeout)
                .map_err(|failure| Failure::Truncated(Box::new(failure))),
            result => result,
        }
    }

    fn over_udp(&mut self, timeout: Duration) -> io::Result<Vec<u8>> {
        let socket = match &self.socket {
            Some(socket) => socket,
            None => self.socket.insert(connect_udp(self.server.addr)?),
        };
        ask_over_udp(socket, &self.question, timeout)
    }

    fn over_tcp(&self, timeout: Duration) -> Result<Vec<Record>, Failure> {
        let mut connection =
            Connection::open(self.server.addr, timeout).map_err(Failure::NoAnswer)?;
        self.read(&connection.ask(&self.question).map_err(Failure::NoAnswer)?)
    }

    fn read(&self, answer: &[u8]) -> Result<Vec<Record>, Failure> {
        let message = Message::parse_up_to(4 * NAME_ADDRESSES_MAX, answer)
            .filter(|message| message.id == self.id && message.is_response)
            .ok_or(Failure::Malformed)?;
        let flags = Flags::of(answer);
        match flags.response_code() {
            NOERROR if !flags.can_know() && !has_service(&message.records) => {
                Err(Failure::NoRecursion)
            }
            NOERROR | NXDOMAIN => Ok(message.records),
            code => Err(Failure::Code(code)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_domains_come_first_unless_the_name_has_enough_dots() {
        let settings = Settings::parse(
            "domain old\nsearch a. b # c\r\nsearch\noptions rotate ndots:2\n",
            Vec::new,
        );
        for (name, wanted) in [
            ("x.y", "x.y.a. x.y.b. x.y."),
            ("x.y.z", "x.y.z. x.y.z.a. x.y.z.b."),
            ("x.", "x."),
            ("x..y", ""),
        ] {
            let names = Vec::from_iter(full_names(&settings, name).iter().map(DomainName::text));
            assert_eq!(names.join(" "), wanted);
        }
    }
}
