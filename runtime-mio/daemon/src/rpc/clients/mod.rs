//! Executes the requests of RPC clients (rpc.md 6). [`Clients`] is the part that the loop calls.
//!
//! Each turn of the loop has one *round*, in which every client is read once and has up to
//! [`CLIENT_ACTIONS_PER_TURN`] requests executed. A request that only reads the node is answered at
//! once. Any other becomes a command for the core, with a [`Pending`] as its *ticket*: the value
//! that the loop hands back with the core's reply.
//!
//! The loop carries out commands only after `Clients::poll` has returned. So the round stops after
//! each command, and the next call continues it. Most replies have arrived by then, and the
//! client's next request is served in the same turn.
//!
//! | File | Job |
//! |---|---|
//! | `mod.rs` | The round: which client and which request is next |
//! | `requests.rs` | The effect of each request: a reply, a search, or a command for the core |
//! | `replies.rs` | Passes the core's replies, records and events on to the clients |
//! | `pacing.rs` | Pauses and ends the queries and runs of clients that are slow, silent or gone |
//! | `stats.rs` | The reply to `stats`, which `serf info` and `serf health` show |

mod pacing;
mod replies;
mod requests;
pub(crate) mod stats;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;

use mio::Registry;
use villein::internal::log::Logger;
use villein_core::diagnosis::Cause;
use villein_core::{RequestId, Time};

use crate::context::{Context, Pending, Ticket};
use crate::deadline::earliest;
use crate::error::StartError;
use crate::limits::CLIENT_ACTIONS_PER_TURN;
use crate::metrics::collect::Metrics;
use crate::rpc::search::Work;
use crate::rpc::socket::RpcListener;
use crate::rpc::{Input, RpcServer};
use crate::rpc_protocol::{CloseReason, Request, SessionAction, Stats};
use crate::source::Source;

/// Serves the RPC clients.
pub(crate) struct Clients {
    rpc: RpcServer,
    /// The clients that are still to be served in this turn. Empty, except while the round waits
    /// for the reply to a command.
    round: VecDeque<u64>,
    /// Number of actions taken in this turn for the client at the front of `round`.
    actions: usize,
    /// The queries and runs that are paused, because their client has much unread output or has
    /// missed its heartbeat (`pacing.rs`).
    paused: BTreeSet<RequestId>,
    /// The earliest time at which the client of a run misses its heartbeat.
    heartbeat_due: Option<Time>,
    /// The queries whose last record is delayed, in the order in which they are due.
    ending: VecDeque<replies::EndingQuery>,
}

impl Clients {
    /// Opens the listener. An empty token disables authentication.
    pub(crate) fn open(addr: &str, auth: Vec<u8>, registry: &Registry) -> Result<Self, StartError> {
        let listener = RpcListener::open(addr, registry).map_err(StartError::Rpc)?;
        Ok(Self {
            rpc: RpcServer::new(listener, auth),
            round: VecDeque::new(),
            actions: 0,
            paused: BTreeSet::new(),
            heartbeat_due: None,
            ending: VecDeque::new(),
        })
    }

    pub(crate) const fn local_addr(&self) -> Option<SocketAddr> {
        self.rpc.local_addr()
    }

    pub(crate) fn on_ready(&mut self, source: Source, readable: bool, writable: bool) {
        if let Source::Client(client) = source {
            self.rpc.client_ready(client, readable, writable);
        } else {
            self.rpc.listener_ready();
        }
    }

    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        let ending = self.ending.front().map(|it| it.at);
        earliest([self.rpc.deadline(now), self.heartbeat_due, ending])
    }

    /// Accepts new clients, executes requests and sends queued data. Returns `true` if it has given
    /// a command: the client's next request is served after the reply, in the same turn.
    pub(crate) fn poll(
        &mut self,
        context: &mut Context<'_>,
        metrics: &mut Metrics,
        stats: &dyn Fn() -> Stats,
    ) -> bool {
        if self.round.is_empty() {
            self.begin_round(context, metrics);
        }
        while let Some(&id) = self.round.front() {
            if self.actions == 0 {
                self.read(id, context);
            }
            while let Some(work) = self.next_work(id, context, metrics) {
                match work {
                    Work::Request(request) => self.serve(id, request, context, stats),
                    Work::Search(search) => self.search(id, search, context),
                }
                if context.has_commands() {
                    return true;
                }
            }
            self.rpc.limit_backlog(id, context.logger);
            self.round.pop_front();
            self.actions = 0;
        }
        self.rpc.limit_partial_requests(context.logger);
        self.rpc.log_missed(context.logger);
        self.finish_queries(context);
        self.flush(context);
        self.end_queries(context);
        self.pace_queries(context);
        false
    }

    fn begin_round(&mut self, context: &mut Context<'_>, metrics: &mut Metrics) {
        let accepted = self
            .rpc
            .accept(context.now, context.registry, context.logger);
        if accepted > 0 {
            metrics.count(context.now, "agent.ipc.accept", accepted);
        }
        if let Some(limit) = self.rpc.refused_at_limit.take() {
            let text = format!(
                "RPC clients are refused, because {limit} are connected. Look for a program that leaks connections, or raise LimitNOFILE."
            );
            let trouble = villein_core::Report::Trouble(Cause::RpcRefused, Some(text));
            context.report(trouble);
        }
        self.rpc.budget.renew();
        self.round = self.rpc.ids().into();
    }

    /// Returns `true` if any client has a stream that can carry queries.
    pub(crate) fn streams_queries(&self) -> bool {
        self.rpc.streams_queries()
    }

    /// Sends queued data. Returns `true` if some of it is left.
    pub(crate) fn flush(&mut self, context: &mut Context<'_>) -> bool {
        self.rpc.feed_monitors(context.logger);
        self.rpc.flush(context.now, context.logger);
        self.rpc.has_output()
    }

    /// Handles a request whose command was lost in a move. An event that its client was told of is given
    /// to the new node. Any other request ends its connection, as a restart would.
    pub(crate) fn on_lost_command(&mut self, context: &mut Context<'_>, pending: &Pending) {
        if pending.is_confirmed.get()
            && let Request::Event {
                name,
                payload,
                coalesce,
                ..
            } = &pending.request
        {
            let command = requests::user_event(name, payload.as_deref(), *coalesce);
            context.command(Ticket::Client(Box::new(pending.clone())), command);
        } else if let Some(client) = self.rpc.client(pending.client) {
            client.close(context.now);
        }
    }

    /// Logs at shutdown which events the clients have missed.
    pub(crate) fn log_missed(&mut self, logger: &mut Logger) {
        self.rpc.log_all_missed(logger);
    }

    /// Reads once from a client.
    fn read(&mut self, id: u64, context: &mut Context<'_>) {
        let Some(client) = self.rpc.client(id) else {
            return;
        };
        match client.read(context.buffer) {
            Input::Bytes(len) => {
                let bytes = context.buffer.get_mut(..len).unwrap_or_default();
                client.last_input = context.now;
                client.receive(bytes);
                // Wipe the buffer, because the bytes may contain a key or a token.
                bytes.fill(0);
            }
            Input::End => client.session.end_of_input(),
            Input::Nothing => {}
            Input::Gone => self.rpc.remove(id),
            Input::TooMuch => self.rpc.reject(id, context.logger),
        }
    }

    /// Returns a client's next request or search, and handles the other actions of its session on
    /// the way. Returns `None` when the round should move on: the client has no more work, has used
    /// up its share of the turn, or has not read its earlier replies.
    fn next_work(
        &mut self,
        id: u64,
        context: &mut Context<'_>,
        metrics: &mut Metrics,
    ) -> Option<Work> {
        let is_budget_spent = self.rpc.budget.is_spent();
        let client = self.rpc.client(id)?;
        loop {
            // A request that was postponed in this turn waits for the next one.
            let waits = match client.postponed {
                Some(Work::Request(_)) => is_budget_spent || self.actions > 0,
                Some(Work::Search(_)) => is_budget_spent,
                None => false,
            };
            client.has_more_work = waits || self.actions == CLIENT_ACTIONS_PER_TURN;
            if client.has_more_work {
                return None;
            }
            self.actions += 1;
            // Continue a search even if the client does not read its replies, because only a few
            // searches can run at a time.
            if let Some(Work::Search(_)) = client.postponed {
                return client.postponed.take();
            }
            if client.flush().is_err() {
                self.rpc.remove(id);
                return None;
            }
            if client.has_output() {
                return None;
            }
            if client.postponed.is_some() {
                return client.postponed.take();
            }
            let action = client.session.next_action();
            // Output without an action is the reply to a request that the session handles itself.
            if action.is_some() || client.has_output() {
                client.on_request_read();
            }
            match action? {
                SessionAction::Request(request) => {
                    metrics.count(context.now, "agent.ipc.command", 1);
                    return Some(Work::Request(request));
                }
                SessionAction::MonitorStarted => {
                    metrics.count(context.now, "agent.ipc.command", 1);
                    client.start_monitor(context.logger.first());
                }
                SessionAction::Unauthenticated => context.logger.warn(format_args!(
                    "agent.ipc: Client sending commands before auth"
                )),
                SessionAction::Close(reason) => {
                    log_close(&reason, context.logger);
                    client.close(context.now);
                }
            }
        }
    }
}

fn log_close(reason: &CloseReason, logger: &mut Logger) {
    match reason {
        CloseReason::EndOfInput => {}
        CloseReason::Refused(refusal) => logger.error(format_args!(
            "agent.ipc: Failed to evaluate request: {refusal}"
        )),
        CloseReason::BadHeader(error) => logger.error(format_args!(
            "agent.ipc: failed to decode request header: {error}"
        )),
        CloseReason::BadBody(error) => logger.error(format_args!(
            "agent.ipc: Failed to evaluate request: decode failed: {error}"
        )),
    }
}
