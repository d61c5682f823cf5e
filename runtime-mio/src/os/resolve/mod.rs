//! Finds the addresses of join targets and other hosts.
//!
//! A name server can hang, and a lookup cannot be cancelled. So every lookup here blocks, and a caller
//! with a deadline uses `resolve_all`, whose threads may outlast the wait.
//!
//! | File | Contents |
//! |---|---|
//! | `system.rs` | Host names, through the system's resolver |
//! | `srv.rs` | SRV records, which that resolver does not offer |
//! | `completion.rs` | Asks again over TCP, for servers that shorten their answers |
//! | `settings.rs`, `transport.rs` | Which name servers to ask, and how |

#![expect(clippy::disallowed_methods, reason = "no lookup runs in the loop")]

mod completion;
mod settings;
mod srv;
mod system;
mod transport;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use villein_core::JoinTarget;
use villein_core::internal::limits::RESOLVED_MAX;

use self::settings::Settings;
pub use self::system::look_up;
use crate::os::clock::Deadline;
use crate::os::threads::{self, Watched};

/// Stack size of a thread in bytes. The system's resolver needs far less.
pub(crate) const STACK_BYTES: usize = 512 << 10;
/// Number of lookups that [`resolve_all`] runs at the same time.
const THREADS_MAX: usize = 64;
/// A timeout that is longer than any resolver takes to give up.
pub(crate) const PATIENT: Duration = Duration::from_secs(600);

/// At least one address, or the message of an error.
pub type Answer = Result<Vec<SocketAddr>, String>;

/// What the host of a join target stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// An address, which needs no lookup.
    Ip(SocketAddr),
    /// A host name, and the port for its addresses.
    Name(String, u16),
    /// The name in `dnssrv+NAME`, and a port that replaces those of its records.
    Srv(String, Option<u16>),
    /// `exec=`, which only the daemon can run.
    Command,
}

impl Query {
    /// Reads a host and a port as the core asks for them.
    pub(crate) fn new(host: &str, port: u16) -> Self {
        if let Ok(ip) = host.parse() {
            Self::Ip(SocketAddr::new(ip, port))
        } else if let Some(name) = JoinTarget::service(host) {
            Self::Srv(name.to_owned(), Some(port).filter(|&port| port != 0))
        } else if JoinTarget::command(host).is_some() {
            Self::Command
        } else {
            Self::Name(host.to_owned(), port)
        }
    }

    /// Reads a join target.
    ///
    /// # Errors
    /// Returns why the target is invalid.
    pub fn of(target: &JoinTarget, default_port: u16) -> Result<Self, String> {
        let (host, port) = target.host_and_port(default_port)?;
        Ok(Self::new(&host, port))
    }

    /// Returns all addresses that a join should try.
    ///
    /// # Errors
    /// Returns a message in Go's form, such as `lookup nosuch on 192.0.2.53:53: no such host`.
    pub fn resolve_fully(&self) -> Answer {
        let mut found = self.resolve()?;
        if let Self::Name(host, port) = self {
            completion::complete_host(&mut found, host, *port);
        }
        Ok(found)
    }

    /// Returns the addresses. For a host name, they are only those that the system finds.
    fn resolve(&self) -> Answer {
        match self {
            Self::Ip(addr) => Ok(vec![*addr]),
            Self::Name(host, port) => look_up(host, *port).map(Vec::from),
            Self::Srv(name, port) => srv::look_up(&Settings::read(), name, *port)
                .map_err(|reason| format!("lookup {name}: {reason}")),
            Self::Command => Err("only the retry_join of 'serf agent' can name a command".into()),
        }
    }
}

/// Starts all lookups at once. Yields the answers in the same order, each as soon as it is there, and
/// `None` for one that has not come within `timeout` of the start.
pub(crate) fn resolve_all(
    queries: Vec<Query>,
    timeout: Duration,
) -> impl Iterator<Item = Option<Answer>> {
    let deadline = Deadline::after(timeout);
    let mut answers = Vec::new();
    let mut waiting = VecDeque::new();
    for query in queries {
        let (sender, answer) = sync_channel(1);
        answers.push(answer);
        match query {
            Query::Ip(_) | Query::Command => _ = sender.send(query.resolve()),
            Query::Name(..) | Query::Srv(..) => waiting.push_back((query, sender)),
        }
    }
    let thread_count = waiting.len().min(THREADS_MAX);
    let waiting = Arc::new(Watched::new(waiting));
    for _ in 0..thread_count {
        let waiting = Arc::clone(&waiting);
        // If no thread starts, the senders are dropped, and nobody waits for their answers.
        _ = threads::spawn("resolver", STACK_BYTES, move || {
            while !deadline.remaining().is_zero() {
                let Some((query, sender)) = waiting.lock().pop_front() else {
                    return;
                };
                _ = sender.send(query.resolve());
            }
        });
    }
    answers
        .into_iter()
        .map(move |answer| answer.recv_timeout(deadline.remaining()).ok())
}

/// Resolves the hosts that SRV records or a command have listed. Slow ones are left out.
pub fn resolve_listed(hosts: Vec<Query>) -> Vec<Answer> {
    // This outlasts two dead name servers, or all attempts with one.
    let settings = Settings::read();
    let timeout = settings.timeout * settings.attempts.max(2) + Duration::from_secs(2);
    let timeout = timeout.max(Duration::from_secs(12));
    let mut answers = Vec::from_iter(resolve_all(hosts.clone(), timeout).flatten());
    // All lookups may be slow, for example if the name server ignores questions for IPv6 addresses.
    if answers.len() < hosts.len() && answers.iter().all(Result::is_err) {
        answers = resolve_all(hosts, 3 * timeout).flatten().collect();
    }
    // The core keeps only the first addresses, which must not always be the same dead ones.
    if answers.len() > RESOLVED_MAX {
        let start = getrandom::u32().unwrap_or_default() as usize % answers.len();
        answers.rotate_left(start);
    }
    answers
}
