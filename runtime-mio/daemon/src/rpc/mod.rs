//! Serves RPC clients: `serf`'s commands, and every program that speaks Serf's RPC (rpc.md).
//!
//! All clients are served in the poll loop, beside the probes. So no client may block it, take much
//! of a turn, or make the agent hold unlimited memory. There are three layers:
//!
//! - `../rpc_protocol/` has the messages, their encoding, and a `Session` for each connection. It has no
//!   sockets and no clock.
//! - `RpcServer`, in the files of this folder, has the connections and their limits. It does not
//!   know the node.
//! - `clients/` is the part that the loop calls. It executes the requests, and passes on the core's
//!   replies and events.
//!
//! | File | Job |
//! |---|---|
//! | `mod.rs` | Accepts clients, writes to them, and removes them |
//! | `socket.rs` | The listener: a TCP port, a socket file or none |
//! | `connection.rs` | One `Client`: its socket, its session and its timeouts |
//! | `subscriptions.rs` | Passes events to streams, and log lines to monitors |
//! | `bounds.rs` | Limits the number of clients, and their incomplete requests |
//! | `backlog.rs` | Limits the output that clients have not read yet |
//! | `missed.rs` | Logs how many events slow clients have missed |
//! | `filter.rs`, `search.rs` | Matches members against patterns, a time slice per turn |
//! | `budget.rs` | Limits that work in each turn, and shares it fairly |
//! | `listing.rs` | Writes the member list |
//! | `views.rs` | Converts the core's values to those of the protocol |

mod backlog;
mod bounds;
mod budget;
pub(crate) mod clients;
mod connection;
pub(crate) mod filter;
pub(crate) mod listing;
mod missed;
pub(crate) mod search;
pub(crate) mod socket;
mod subscriptions;
#[cfg(test)]
mod tests;

pub(crate) mod views;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::{fmt, mem};

use mio::Registry;
use villein::internal::log::Logger;
use villein::internal::log::pace::Pace;
use villein_core::{Level, Time};

use crate::deadline::earliest;
use crate::limits::SEARCHES_MAX;
use crate::rpc::budget::PatternBudget;
use crate::rpc::connection::{Client, Input};
use crate::rpc::missed::MissedEvents;
use crate::rpc::search::Work;
use crate::rpc::socket::RpcListener;
use crate::rpc_protocol::QueryRecord;
use crate::source::Source;

/// The RPC listener and its clients.
pub(crate) struct RpcServer {
    listener: RpcListener,
    /// The token that clients must send; empty if none is required.
    auth: Vec<u8>,
    clients: BTreeMap<u64, Client>,
    clients_max: usize,
    /// Number of clients so far. It is the id of the next one, so ids are never reused.
    accepted: u64,
    /// Set to `clients_max` when a client is refused because that many are connected. `clients/`
    /// takes the value and reports the problem to the core.
    refused_at_limit: Option<usize>,
    budget: PatternBudget,
    /// Id of the client whose missed events were logged last.
    missed_logged_last: u64,
    /// What disconnected clients have missed, until it is logged.
    missed_by_disconnected: VecDeque<MissedEvents>,
    /// Bytes queued for all clients: the sum of [`Client::counted_bytes`].
    queued_bytes: usize,
    /// Disconnected clients whose queries and runs have not been ended yet.
    disconnected: Vec<u64>,
}

/// Why the agent closes a client. `Display` writes the end of the log line.
#[derive(Clone, Copy)]
enum Eviction {
    /// It has not completed the handshake and authentication within `CLIENT_GREETING_MAX` or
    /// `CLIENT_GREETING_BYTES_MAX`, or before a new client needed its slot.
    Unauthenticated,
    /// It has output waiting, and has read none of it for `CLIENT_STALL_MAX`. The log words this as
    /// "it takes nothing".
    Stalled,
    /// Incomplete requests take too much memory, and this client's is the largest.
    PartialRequests,
    /// Unread output takes too much memory, and this client has the most.
    Backlog,
}

impl fmt::Display for Eviction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unauthenticated => "it does not say who it is",
            Self::Stalled => "it takes nothing",
            Self::PartialRequests => "there is no room for all that clients have begun to ask",
            Self::Backlog => "there is no room for all that clients have not read",
        })
    }
}

impl RpcServer {
    /// Creates a server for `listener`. An empty token disables authentication.
    pub(crate) fn new(listener: RpcListener, auth: Vec<u8>) -> Self {
        Self {
            listener,
            auth,
            clients: BTreeMap::new(),
            clients_max: bounds::clients_max(crate::sys::descriptor_limit()),
            accepted: 0,
            refused_at_limit: None,
            budget: PatternBudget::default(),
            missed_logged_last: 0,
            missed_by_disconnected: VecDeque::new(),
            queued_bytes: 0,
            disconnected: Vec::new(),
        }
    }

    /// Returns the TCP address of the listener, or `None` if it has none.
    pub(crate) const fn local_addr(&self) -> Option<SocketAddr> {
        self.listener.addr
    }

    /// Returns `true` if a client must have sent the token before any request.
    pub(crate) const fn has_token(&self) -> bool {
        !self.auth.is_empty()
    }

    /// Records that clients are waiting to be accepted.
    pub(crate) const fn listener_ready(&mut self) {
        self.listener.socket.set_ready();
    }

    /// Records that a client's socket is readable or writable.
    pub(crate) fn client_ready(&mut self, id: u64, readable: bool, writable: bool) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.readable |= readable;
            client.writable |= writable;
        }
    }

    /// Returns the time at which the server needs attention even without socket events. Returns
    /// `now` if it has work.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        let of_clients = earliest(self.clients.values().map(|client| client.deadline(now)));
        earliest([
            of_clients,
            self.listener.socket.deadline(now),
            self.log_missed_at(now),
        ])
    }

    /// Accepts the waiting clients and returns their number.
    pub(crate) fn accept(&mut self, now: Time, registry: &Registry, logger: &mut Logger) -> u64 {
        let before = self.accepted;
        let clients = &mut self.clients;
        let clients_max = self.clients_max;
        self.listener.socket.accept(now, |arrival| match arrival {
            Ok((_, peer)) if !peer.is_admitted() => {
                let problem = format_args!(
                    "agent.ipc: Refused client: {peer}: neither root nor the agent's own user"
                );
                logger.warn(problem);
            }
            Ok((_, peer))
                if clients.len() >= clients_max
                    && !bounds::make_room(clients, &mut self.disconnected, logger) =>
            {
                let problem =
                    format_args!("agent.ipc: Refused client: {peer}: {clients_max} are connected");
                logger.warn(problem);
                self.refused_at_limit = Some(clients_max);
            }
            Ok((mut socket, peer)) => {
                if let Err(error) = Source::Client(self.accepted).watch(&mut socket, registry) {
                    return logger
                        .error(format_args!("agent.ipc: Failed to accept client: {error}"));
                }
                let line = format_args!("agent.ipc: Accepted client: {peer}");
                logger.log_at(Pace::CONNECTION.here(), Level::Info, 1, line);
                clients.insert(self.accepted, Client::new(socket, peer, &self.auth, now));
                self.accepted += 1;
            }
            Err(error) => {
                logger.error(format_args!("agent.ipc: Failed to accept client: {error}"));
            }
        });
        self.accepted - before
    }

    /// Closes a client that has reached the input limit without authenticating.
    pub(crate) fn reject(&mut self, id: u64, logger: &mut Logger) {
        self.evict(id, Eviction::Unauthenticated, logger);
    }

    /// Removes a client and logs the reason. The log is rate-limited per call site, hence
    /// `track_caller`.
    #[track_caller]
    fn evict(&mut self, id: u64, reason: Eviction, logger: &mut Logger) {
        if let Some(Client { peer, .. }) = self.clients.get(&id) {
            logger.warn(format_args!("agent.ipc: Closing client: {peer}: {reason}"));
        }
        self.remove(id);
    }

    /// Removes a client.
    pub(crate) fn remove(&mut self, id: u64) {
        if let Some(client) = self.clients.remove(&id) {
            self.queued_bytes = self.queued_bytes.saturating_sub(client.counted_bytes);
            self.remember_missed(&client);
            self.disconnected.push(id);
        }
    }

    /// Returns the clients that have disconnected since the last call.
    pub(crate) fn take_disconnected(&mut self) -> Vec<u64> {
        mem::take(&mut self.disconnected)
    }

    /// Returns the ids of all clients in the order in which they connected. The list starts after
    /// the client that last used up the pattern budget (`budget.rs`), and wraps around.
    pub(crate) fn ids(&self) -> Vec<u64> {
        let mut ids: Vec<u64> = self.clients.keys().copied().collect();
        let next = ids.partition_point(|&id| id < self.budget.first_served());
        ids.rotate_left(next);
        ids
    }

    /// Returns `true` if the maximum number of searches is in progress.
    pub(crate) fn has_most_searches(&self) -> bool {
        let searches = self
            .clients
            .values()
            .filter(|client| matches!(client.postponed, Some(Work::Search(_))));
        searches.count() >= SEARCHES_MAX
    }

    pub(crate) fn client(&mut self, id: u64) -> Option<&mut Client> {
        self.clients.get_mut(&id)
    }

    /// Queues a record of the query `seq` for a client.
    pub(crate) fn query_record(
        &mut self,
        id: u64,
        seq: u64,
        record: &QueryRecord,
        logger: &mut Logger,
    ) {
        if let Some(client) = self.clients.get_mut(&id)
            && client.session.query_record(seq, record)
        {
            backlog::log_dropped_query_records(client.peer, 1, logger);
        }
        self.limit_backlog(id, logger);
    }

    /// Writes queued data to the sockets, and removes clients that are finished, failed or stalled.
    pub(crate) fn flush(&mut self, now: Time, logger: &mut Logger) {
        let mut ended = Vec::new();
        for (&id, client) in &mut self.clients {
            // The system reports a socket as writable only when much of its buffer is free, which
            // would make a slow reader look stalled.
            client.writable |= client.session.is_stream_behind();
            let has_failed = client.flush().is_err();
            client.track_stall(now);
            let has_timed_out = client.timeout_at().is_some_and(|at| at <= now);
            let is_closed = client.is_closing() && (has_timed_out || !client.has_output());
            if has_failed || is_closed {
                ended.push((id, None));
            } else if has_timed_out && client.session.is_admitted() {
                ended.push((id, Some(Eviction::Stalled)));
            } else if has_timed_out {
                ended.push((id, Some(Eviction::Unauthenticated)));
            }
        }
        for (id, eviction) in ended {
            match eviction {
                Some(reason) => self.evict(id, reason, logger),
                None => self.remove(id),
            }
        }
        self.recount_backlog();
    }

    /// Returns `true` if data is queued for any client.
    pub(crate) fn has_output(&self) -> bool {
        self.clients.values().any(Client::has_output)
    }
}
