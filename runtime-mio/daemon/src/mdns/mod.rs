//! Finds the cluster's agents on the same network by multicast DNS (cli.md 3.10).
//!
//! A thread sends a query every minute, answers the queries of others, and passes the discovered
//! addresses to the poll loop. Like upstream it queries from its own port and answers by unicast, so
//! both programs discover each other. This also avoids conflicts with other users of port 5353 on
//! the host. The library `mdns-sd` would limit the names of clusters to 30 bytes, where Serf allows 57.
//!
//! Any host on the network can announce any address. So every collection here has a limit, and a
//! host that invents agents cannot push out those of other hosts.
//!
//! | File | Job |
//! |---|---|
//! | `mod.rs` | The thread ([`Worker`]) and our DNS records |
//! | `links.rs` | Its sockets, two for each network interface and IP version |
//! | `discovery.rs` | The loop's side: starts the thread, and chooses which addresses to join |
//! | `candidates.rs` | A limited set of addresses that is fair to all announcing hosts |
//! | `join.rs` | The part that sends the joins to the core |

mod candidates;
mod discovery;
pub(crate) mod join;
mod links;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::Duration;

use mio::net::UdpSocket;
use mio::{Events, Poll, Token, Waker};
use villein_core::internal::limits;
use villein_core::{Name, Time};

use self::candidates::Candidates;
pub(crate) use self::discovery::{Discovery, concerns};
use self::links::Sockets;
use crate::limits::{MDNS_ANSWERS_PER_SECOND, MDNS_MESSAGE_BYTES_MAX, MDNS_MESSAGES_PER_TURN};
use villein::internal::os::clock::Clock;
use villein::internal::os::dns::{Data, DomainName, Message, Record};
use villein::internal::os::errors::os_error;
use villein::internal::os::interfaces;

/// Time between two queries.
const ASK_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before the next query if one could not be sent on any link. It doubles with each failure.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// Discovered agents are joined when no new address has arrived for this time.
const QUIET: Duration = Duration::from_millis(100);
/// Maximum delay of a join while new addresses keep arriving.
const GATHER_MAX: Duration = Duration::from_secs(1);
/// Stack size of the discovery thread.
const STACK_BYTES: usize = 256 << 10;
const WAKER: Token = Token(0);

/// Configuration of multicast DNS discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MdnsOptions {
    /// Name of the cluster. Agents with another name are ignored.
    pub(crate) cluster: String,
    /// The only interface to use. `None` for all interfaces, without loopback if there is another.
    pub(crate) interface: Option<String>,
    /// `true` to use IPv4.
    pub(crate) ipv4: bool,
    /// `true` to use IPv6.
    pub(crate) ipv6: bool,
}

/// Message from the thread to the poll loop.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// Addresses of agents. They may have been reported before.
    Hosts(Vec<Announcement>),
    /// No query could be sent. Reported only for the first failure in a row.
    Problem(String),
}

/// The address of an agent, from an answer to a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Announcement {
    /// The host that sent the answer, which need not be the agent's.
    from: IpAddr,
    addr: SocketAddr,
}

/// Returns why the name of the cluster or the node cannot be announced.
pub(crate) fn name_problem(cluster: &str, node: &Name) -> Option<String> {
    Names::new(cluster, node).err()
}

/// The names in our records.
struct Names {
    service: DomainName,
    instance: DomainName,
    host: DomainName,
}

impl Names {
    /// Returns an error if the name of the cluster or the node is no valid DNS name.
    fn new(cluster: &str, node: &Name) -> Result<Self, String> {
        let service = format!("_serf_{cluster}");
        let service: Vec<&[u8]> = labels(service.as_bytes())
            .chain([&b"_tcp"[..], b"local"])
            .collect();
        let unfit = |what, name: &str| {
            format!(
                "the {what} '{name}' does not fit into DNS: between dots there are 1 to 63 bytes (8 are ours in a \
                 cluster's name), 255 in all"
            )
        };
        let instance = DomainName::new(labels(node.as_bytes()).chain(service.iter().copied()));
        let service = DomainName::new(service).ok_or_else(|| unfit("cluster name", cluster))?;
        let instance = instance
            .ok_or_else(|| unfit("node name", &String::from_utf8_lossy(node.as_bytes())))?;
        Ok(Self {
            service,
            instance,
            host: host_name(),
        })
    }

    /// Returns the records of our answer, in upstream's order.
    fn records(&self, cluster: &str, addr: SocketAddr) -> [Record; 4] {
        let port = addr.port();
        let target = self.host.clone();
        let text = format!("Serf '{cluster}' cluster").into_bytes();
        [
            (&self.service, Data::Ptr(self.instance.clone())),
            (&self.instance, Data::Srv { port, target }),
            (&self.host, Data::Address(addr.ip().to_canonical())),
            (&self.instance, Data::Txt(text)),
        ]
        .map(|(name, data)| Record {
            name: name.clone(),
            data,
        })
    }
}

fn labels(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    name.split(|byte| *byte == b'.')
}

/// Returns the host name without a domain, as upstream does. It only serves to connect the SRV
/// record of an answer with its address record.
fn host_name() -> DomainName {
    let name = DomainName::new(labels(gethostname::gethostname().as_encoded_bytes()));
    name.or_else(|| DomainName::new([&b"localhost"[..]]))
        .expect("this label fits")
}

/// State of the discovery thread.
struct Worker {
    names: Names,
    records: [Record; 4],
    /// Our query, encoded.
    question: Vec<u8>,
    options: MdnsOptions,
    poll: Poll,
    sockets: Sockets,
    clock: Clock,
    next_query: Time,
    /// When the discovered addresses are reported, unless new ones arrive before.
    report_at: Option<Time>,
    /// Latest time of that report.
    report_by: Time,
    /// The addresses that have been discovered since the last report.
    hosts: Candidates,
    /// The number of queries that may still be answered in this second. The source of a query can
    /// be forged, so without a limit this agent could be used to flood another host.
    answers_left: u32,
    renew_answers_at: Time,
    /// Number of consecutive failures to send a query.
    failures: u32,
    found: SyncSender<Found>,
    /// The agent's new addresses.
    moved: Receiver<SocketAddr>,
    loop_waker: Arc<Waker>,
    stopped: Arc<AtomicBool>,
}

impl Worker {
    fn run(mut self) {
        let mut events = Events::with_capacity(32);
        let mut buffer = vec![0; MDNS_MESSAGE_BYTES_MAX];
        let mut busy = false;
        while !self.stopped.load(Ordering::Relaxed) {
            let now = self.clock.now();
            while let Ok(addr) = self.moved.try_recv() {
                self.records = self.names.records(&self.options.cluster, addr);
                self.next_query = now;
            }
            if now >= self.next_query {
                self.next_query = now + self.ask();
            }
            if self.report_at.is_some_and(|at| at <= now) {
                self.report_hosts(now);
            }
            let until = self
                .report_at
                .unwrap_or(self.next_query)
                .min(self.next_query);
            let timeout = if busy {
                Duration::ZERO
            } else {
                until.since(now)
            };
            match self.poll.poll(&mut events, Some(timeout)) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => {
                    self.report(Found::Problem(os_error(&error)));
                    return;
                }
                Ok(()) | Err(_) => busy = self.read(&mut buffer),
            }
        }
    }

    /// Adapts the sockets to the interfaces that the host has now.
    fn follow_links(&mut self) {
        self.sockets.follow(
            &links::links(&self.options, &interfaces::all()),
            self.poll.registry(),
        );
    }

    /// Sends a query. Returns the time until the next one.
    fn ask(&mut self) -> Duration {
        self.follow_links();
        let Err(error) = self.sockets.ask(&self.question) else {
            self.failures = 0;
            return ASK_INTERVAL;
        };
        if self.failures == 0 {
            self.report(Found::Problem(os_error(&error)));
        }
        let again = ASK_AGAIN * 2_u32.pow(self.failures.min(8));
        self.failures = self.failures.saturating_add(1);
        ASK_INTERVAL.min(again)
    }

    /// Reads the received packets. Returns `true` if there may be more.
    fn read(&mut self, buffer: &mut [u8]) -> bool {
        let now = self.clock.now();
        if now >= self.renew_answers_at {
            self.renew_answers_at = now + Duration::from_secs(1);
            self.answers_left = MDNS_ANSWERS_PER_SECOND;
        }
        let mut left = self.answers_left;
        let mut found = Vec::new();
        let mut busy = false;
        for link in self.sockets.all() {
            // The `asker` socket never answers queries, so its allowance is 0.
            busy |= self.read_socket(&link.asker, &mut 0, buffer, &mut found);
            busy |= self.read_socket(&link.answerer, &mut left, buffer, &mut found);
        }
        self.answers_left = left;
        self.gather(found, now);
        busy
    }

    /// Reads from one socket and answers at most `answers_left` queries. Returns `true` if more
    /// packets may wait.
    fn read_socket(
        &self,
        socket: &UdpSocket,
        answers_left: &mut u32,
        buffer: &mut [u8],
        found: &mut Vec<Announcement>,
    ) -> bool {
        for _ in 0..MDNS_MESSAGES_PER_TURN {
            let (len, from) = match socket.recv_from(buffer) {
                Ok(received) => received,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return false,
                // An error report about an earlier packet. The call has cleared it.
                Err(_) => continue,
            };
            let Some(message) = buffer.get(..len).and_then(Message::parse) else {
                continue;
            };
            if message.is_response {
                for instance in message.instances(&self.names.service) {
                    found.push(Announcement {
                        from: from.ip(),
                        addr: instance.into(),
                    });
                }
            } else if *answers_left > 0
                && let Some(answer) = self.answer(&message)
            {
                *answers_left -= 1;
                // If sending fails, the other host will query again.
                let _ = socket.send_to(&answer, from);
            }
        }
        true
    }

    /// Adds addresses to the next report. Each new one delays it by [`QUIET`], up to [`GATHER_MAX`].
    fn gather(&mut self, found: Vec<Announcement>, now: Time) {
        for Announcement { from, addr } in found {
            if addr.port() == 0 || addr.ip().is_unspecified() {
                continue;
            }
            if self.hosts.is_empty() {
                self.report_by = now + GATHER_MAX;
            }
            let is_new = self.hosts.insert(from, addr);
            if is_new {
                self.report_at = Some(self.report_by.min(now + QUIET));
            }
        }
    }

    /// Returns the answer to a query. Returns `None` if the query does not concern us.
    fn answer(&self, message: &Message) -> Option<Vec<u8>> {
        let questions = || message.questions.iter();
        let all = questions().any(|one| one.name == self.names.service && one.wants_instances());
        let wanted = |record: &&Record| all || questions().any(|one| one.wants(record));
        let records: Vec<Record> = self.records.iter().filter(wanted).cloned().collect();
        if records.is_empty() {
            return None;
        }
        Some(Message::answer(message.id, records).encode())
    }

    /// Passes the gathered addresses to the poll loop, or tries again later if that is busy.
    fn report_hosts(&mut self, now: Time) {
        self.report_at = None;
        if self.report(Found::Hosts(self.hosts.all())) {
            self.hosts = Candidates::new(limits::JOIN_TARGETS_MAX);
        } else {
            self.report_at = Some(now + QUIET);
        }
    }

    /// Sends a message to the poll loop. Returns `false` if the queue is full.
    fn report(&self, found: Found) -> bool {
        self.found.try_send(found).is_ok() && self.loop_waker.wake().is_ok()
    }
}

/// Parses a multicast DNS packet and encodes it again. Returns the new packet and the number of
/// instances that it announces, or `None` if it is invalid. This is for the fuzzer.
pub fn reread_mdns(packet: &[u8]) -> Option<(Vec<u8>, usize)> {
    let message = Message::parse(packet)?;
    let found = message
        .records
        .iter()
        .map(|record| message.instances(&record.name).count())
        .sum();
    Some((message.encode(), found))
}

#[cfg(test)]
mod tests;
