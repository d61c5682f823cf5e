//! Executes the requests of RPC clients (rpc.md 6).

mod replies;
pub(crate) mod stats;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use crate::rpc::protocol::{
    self as rpc, Body, CloseReason, KeyOperation, Request, SessionAction, Stats,
};
use mio::Registry;
use villein_core::command::{Command, KeyRequest, Question};
use villein_core::go_text::GoQuoted;
use villein_core::keyring::decode_base64;
use villein_core::types::{JoinTarget, Name};
use villein_core::{Cause, RequestId, Time, limits, wire};

use crate::limits::CLIENT_ACTIONS_PER_TURN;
use crate::measure::Metrics;
use crate::parts::Context;
use crate::parts::Ticket;
use crate::rpc::filter::{Compiled, Filter};
use crate::rpc::search::{Search, Stage, Work};
use crate::rpc::socket::RpcListener;
use crate::rpc::views::Extras;
use crate::rpc::{Client, Input, RpcServer, views};
use crate::source::Source;
use crate::start::StartError;
use villein::internal::driver::context::Asker;
use villein::internal::log::Journal;

/// Serves the RPC clients.
pub(crate) struct Clients {
    rpc: RpcServer,
    /// The clients that are still to be served in this turn. Empty, except while the round waits
    /// for the reply to a command.
    round: VecDeque<u64>,
    /// Number of requests that the first of them has had.
    actions: usize,
    /// The queries and runs that are paused, because their client is behind or silent.
    paused: BTreeSet<RequestId>,
    /// When the next client of a run counts as silent.
    heartbeat_due: Option<Time>,
}

/// A client's pending request.
#[derive(Debug)]
pub(crate) struct Pending {
    client: u64,
    /// The request's sequence number, which query records carry.
    seq: u64,
    request: Request,
}

impl Pending {
    const fn has_records(&self) -> bool {
        matches!(self.request, Request::Query(_) | Request::Run(_))
    }

    /// Returns the silence of its client that pauses a run.
    const fn heartbeat(&self) -> Option<Duration> {
        if let Request::Run(run) = &self.request
            && run.heartbeat > 0
        {
            return Some(Duration::from_nanos(run.heartbeat));
        }
        None
    }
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
        self.rpc
            .deadline(now)
            .into_iter()
            .chain(self.heartbeat_due)
            .min()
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
            let accepted = self
                .rpc
                .accept(context.now, context.registry, context.journal);
            if accepted > 0 {
                metrics.count(context.now, "agent.ipc.accept", accepted);
            }
            if let Some(limit) = self.rpc.refused.take() {
                let text = format!(
                    "RPC clients are refused, because {limit} are connected. Look for a program that leaks connections, or raise LimitNOFILE."
                );
                let trouble = villein_core::Request::Trouble(Cause::RpcRefused, Some(text));
                context.request(Asker::Nobody, trouble);
            }
            self.rpc.begin_turn();
            self.round = self.rpc.ids().into();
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
            self.rpc.settle(id, context.journal);
            self.round.pop_front();
            self.actions = 0;
        }
        self.rpc.shed(context.journal);
        self.rpc.tell_missed(context.journal);
        self.flush(context);
        self.end_queries(context);
        self.pace_queries(context);
        false
    }

    /// Returns `true` if any client has a stream that can carry queries.
    pub(crate) fn streams_queries(&self) -> bool {
        self.rpc.streams_queries()
    }

    /// Lets the core fetch large responses only as fast as their clients read them, and start the
    /// members of a run only while its client's heartbeats arrive.
    fn pace_queries(&mut self, context: &mut Context<'_>) {
        if self.heartbeat_due.take().is_none() && self.paused.is_empty() && !self.rpc.is_owed() {
            return;
        }
        let mut paused = BTreeSet::new();
        for (id, ticket) in context.tickets() {
            let Ticket::Client(pending) = ticket else {
                continue;
            };
            let heard = self.rpc.client(pending.client).map(|client| client.heard);
            let due = heard
                .zip(pending.heartbeat())
                .map(|(heard, limit)| heard + limit);
            let is_behind = pending.has_records() && self.rpc.is_behind(pending.client);
            if is_behind || due.is_some_and(|due| due <= context.now) {
                paused.insert(id);
            } else {
                self.heartbeat_due = self.heartbeat_due.into_iter().chain(due).min();
            }
        }
        for &id in paused.difference(&self.paused) {
            context.request(Asker::Nobody, villein_core::Request::PauseResponses(id));
        }
        for &id in self.paused.difference(&paused) {
            context.request(Asker::Nobody, villein_core::Request::ResumeResponses(id));
        }
        self.paused = paused;
    }

    /// Sends queued data. Returns `true` if some of it is left.
    pub(crate) fn flush(&mut self, context: &mut Context<'_>) -> bool {
        self.rpc.pump_log(context.journal);
        self.rpc.flush(context.now, context.journal);
        self.rpc.is_owed()
    }

    /// Logs at shutdown which events the clients have missed.
    pub(crate) fn log_missed(&mut self, journal: &mut Journal) {
        self.rpc.tell_all_missed(journal);
    }

    /// Ends the queries and runs of disconnected clients. Otherwise queries would block others
    /// until their timeout, which may be a year, and runs would start members that nobody watches.
    fn end_queries(&mut self, context: &mut Context<'_>) {
        let mut left = self.rpc.take_left();
        if left.is_empty() {
            return;
        }
        left.sort();
        let is_gone = |ticket: &Ticket, is_kind: fn(&Request) -> bool| {
            matches!(ticket, Ticket::Client(pending)
                if is_kind(&pending.request) && left.binary_search(&pending.client).is_ok())
        };
        for id in context.forget(|it| is_gone(it, |request| matches!(request, Request::Query(_)))) {
            context.end_query(id);
        }
        for id in context.forget(|it| is_gone(it, |request| matches!(request, Request::Run(_)))) {
            context.request(Asker::Nobody, villein_core::Request::EndRun(id));
        }
    }

    /// Reads once from a client.
    fn read(&mut self, id: u64, context: &mut Context<'_>) {
        let Some(client) = self.rpc.client(id) else {
            return;
        };
        match client.read(context.buffer) {
            Input::Bytes(len) => {
                let bytes = context.buffer.get_mut(..len).unwrap_or_default();
                client.heard = context.now;
                client.receive(bytes);
                // Wipe the buffer, because the bytes may contain a key or a token.
                bytes.fill(0);
            }
            Input::End => client.session.end_of_input(),
            Input::Nothing => {}
            Input::Gone => self.rpc.forget(id),
            Input::TooMuch => self.rpc.reject(id, context.journal),
        }
    }

    /// Returns a client's next request or search, if it reads its replies. Handles the other
    /// actions of its session on the way. Returns `None` if the other clients are next.
    fn next_work(
        &mut self,
        id: u64,
        context: &mut Context<'_>,
        metrics: &mut Metrics,
    ) -> Option<Work> {
        let has_compiled = self.rpc.has_compiled();
        let client = self.rpc.client(id)?;
        loop {
            // A request that was postponed in this turn waits for the next one.
            let waits = match client.postponed {
                Some(Work::Request(_)) => has_compiled || self.actions > 0,
                Some(Work::Search(_)) => has_compiled,
                None => false,
            };
            client.busy = waits || self.actions == CLIENT_ACTIONS_PER_TURN;
            if client.busy {
                return None;
            }
            self.actions += 1;
            // Continue a search even if the client does not read its replies, because only a few
            // searches can run at a time.
            if let Some(Work::Search(_)) = client.postponed {
                return client.postponed.take();
            }
            if client.flush().is_err() {
                self.rpc.forget(id);
                return None;
            }
            if client.is_owed() {
                return None;
            }
            if client.postponed.is_some() {
                return client.postponed.take();
            }
            let action = client.session.next_action();
            if action.is_some() || client.is_owed() {
                client.note_request();
            }
            match action? {
                SessionAction::Request(request) => {
                    metrics.count(context.now, "agent.ipc.command", 1);
                    return Some(Work::Request(request));
                }
                SessionAction::MonitorStarted => {
                    metrics.count(context.now, "agent.ipc.command", 1);
                    client.start_monitor(context.journal.first());
                }
                SessionAction::Unauthenticated => context.journal.warn(format_args!(
                    "agent.ipc: Client sending commands before auth"
                )),
                SessionAction::Close(reason) => {
                    log_close(&reason, context.journal);
                    client.close(context.now);
                }
            }
        }
    }

    /// Executes a request, or passes it to the core.
    fn serve(
        &mut self,
        id: u64,
        request: Request,
        context: &mut Context<'_>,
        stats: &dyn Fn() -> Stats,
    ) {
        let must_wait = matches!(request, Request::MembersFiltered { .. })
            && (self.rpc.has_compiled() || self.rpc.is_searching());
        let Some(client) = self.rpc.client(id) else {
            return;
        };
        if must_wait {
            client.postponed = Some(Work::Request(request));
            return;
        }
        let body = match &request {
            Request::MembersFiltered {
                tags,
                status,
                name,
                encodings,
                details,
            } => {
                if let Some(names) = details.as_ref().filter(|it| !it.is_empty()) {
                    let names = names.iter().take(limits::RELEASES_ASKED_MAX).map(Name::new);
                    let ask = villein_core::Request::AskReleases(names.collect());
                    context.request(Asker::Nobody, ask);
                }
                let extras = Extras {
                    encodings: *encodings,
                    details: details.is_some(),
                };
                return self.begin_search(id, Filter::new(tags, status, name), extras, context);
            }
            Request::Members => Body::Members(views::members(context.node).collect()),
            Request::Stats => Body::Stats(stats()),
            Request::GetCoordinate { node } => {
                let coordinate = context.node.coordinate(&Name::new(node.as_slice()));
                Body::Coordinate(coordinate.map(views::coordinate))
            }
            Request::Join { existing, .. } if existing.is_empty() => Body::Joined(0),
            Request::Run(run) => match villein_core::Run::try_from(run.clone()) {
                Ok(run) => {
                    // `pace_queries` sets the real time at the end of this turn.
                    self.heartbeat_due = Some(context.now);
                    let asker = Asker::Part(ticket(id, client, request));
                    return context.request(asker, villein_core::Request::Run(Box::new(run)));
                }
                Err(problem) => return client.session.reply(&rpc::Reply::error(&request, problem)),
            },
            Request::Ping { nodes } if nodes.len() > limits::PING_NODES_MAX => {
                let (count, most) = (nodes.len(), limits::PING_NODES_MAX);
                let problem = format!("{count} members: at most {most} are pinged at once");
                return client.session.reply(&rpc::Reply::error(&request, problem));
            }
            Request::Ping { nodes } => {
                let ping = villein_core::Request::Ping(nodes.iter().map(Name::new).collect());
                return context.request(Asker::Part(ticket(id, client, request)), ping);
            }
            Request::StopRun { seq } => {
                stop_run(id, *seq, context);
                Body::None
            }
            _ => return pass_on(id, client, request, context),
        };
        client.session.reply(&rpc::Reply::with(body));
    }

    /// Starts a search for the members that match the filter.
    fn begin_search(
        &mut self,
        id: u64,
        compiled: Compiled,
        extras: Extras,
        context: &mut Context<'_>,
    ) {
        let (filter, bytes) = compiled;
        self.rpc.note_programs(id, bytes);
        match filter.map(|filter| Search::new(filter, context.node.members(), extras)) {
            Ok(search) => self.search(id, search, context),
            // As upstream does, refuse an invalid pattern without a reply.
            Err(error) => self.refuse(id, &format!("Failed to compile regex: {error}"), context),
        }
    }

    /// Continues a search until this turn's time for it is used up.
    fn search(&mut self, id: u64, search: Box<Search>, context: &mut Context<'_>) {
        let (stage, taken) = search.go_on(|| context.clock.now());
        self.rpc.note_search(id, taken);
        match (stage, self.rpc.client(id)) {
            (Stage::Over(reply), Some(client)) => {
                client.session.reply(&views::complete(reply, context.node))
            }
            (Stage::UnderWay(search), Some(client)) => {
                client.postponed = Some(Work::Search(search))
            }
            (Stage::TooLong, _) => self.refuse(id, "the patterns take too long to match", context),
            (_, None) => {}
        }
    }

    /// Closes a connection without a reply, and logs why. Each caller has its own rate limit.
    #[track_caller]
    fn refuse(&mut self, id: u64, problem: &str, context: &mut Context<'_>) {
        let line = format_args!("agent.ipc: Failed to evaluate request: {problem}");
        context.journal.error(line);
        if let Some(client) = self.rpc.client(id) {
            client.close(context.now);
        }
    }
}

fn log_close(reason: &CloseReason, journal: &mut Journal) {
    match reason {
        CloseReason::EndOfInput => {}
        CloseReason::Refused(refusal) => journal.error(format_args!(
            "agent.ipc: Failed to evaluate request: {refusal}"
        )),
        CloseReason::BadHeader(error) => journal.error(format_args!(
            "agent.ipc: failed to decode request header: {error}"
        )),
        CloseReason::BadBody(error) => journal.error(format_args!(
            "agent.ipc: Failed to evaluate request: decode failed: {error}"
        )),
    }
}

/// Returns the ticket for a client's request in progress.
fn ticket(id: u64, client: &Client, request: Request) -> Ticket {
    Ticket::Client(Box::new(Pending {
        client: id,
        seq: client.session.outstanding().unwrap_or_default(),
        request,
    }))
}

/// Starts no more members of a client's run. One that is over needs no stop.
fn stop_run(client: u64, seq: u64, context: &mut Context<'_>) {
    let is_it = |ticket: &Ticket| matches!(ticket, Ticket::Client(it) if (it.client, it.seq) == (client, seq));
    let run = context.tickets().find(|(_, ticket)| is_it(ticket));
    if let Some(id) = run.map(|(id, _)| id) {
        context.request(Asker::Nobody, villein_core::Request::StopRun(id));
    }
}

/// Gives the command for a request to the core, or replies with an error.
fn pass_on(id: u64, client: &mut Client, request: Request, context: &mut Context<'_>) {
    let command = match command(&request, client, context.journal) {
        Ok(command) => command,
        Err(problem) => return client.session.reply(&rpc::Reply::error(&request, problem)),
    };
    let ticket = ticket(id, client, request);
    match command {
        // The agent stops after the leave.
        Command::Leave => context.leave(Asker::Part(ticket)),
        command => context.command(ticket, command),
    }
}

/// Converts a request to a command of the core. The error is the text for the client. Log lines
/// match upstream's (cli.md 8).
fn command(request: &Request, client: &Client, journal: &mut Journal) -> Result<Command, String> {
    Ok(match request {
        Request::Join { existing, replay } => {
            let (count, most) = (existing.len(), limits::JOIN_TARGETS_MAX);
            if count > most {
                return Err(format!(
                    "{count} addresses: at most {most} are joined at once"
                ));
            }
            let targets = existing.iter().map(Vec::as_slice).map(JoinTarget::new);
            Command::Join {
                targets: targets.collect(),
                replay: *replay,
            }
        }
        Request::Leave => {
            journal.info(format_args!("agent.ipc: Graceful leave triggered"));
            Command::Leave
        }
        Request::ForceLeave { node, prune } => {
            let (node, prune) = (Name::new(node.as_slice()), *prune);
            let how = if prune { " (prune)" } else { "" };
            journal.info(format_args!("agent: Force leaving node{how}: {node}"));
            Command::ForceLeave { node, prune }
        }
        Request::Event {
            name,
            payload,
            coalesce,
        } => {
            let payload = payload.as_deref().unwrap_or_default();
            journal.debug(format_args!(
                "agent: Requesting user event send: {}. Coalesced: {coalesce}. Payload: {}",
                String::from_utf8_lossy(name),
                GoQuoted(payload)
            ));
            Command::UserEvent {
                name: name.as_slice().into(),
                payload: payload.into(),
                coalesce: *coalesce,
            }
        }
        Request::Query(query) => Command::Query(Box::new(question(query))),
        Request::Respond { id, payload } => Command::Respond {
            query: client.query(*id).ok_or(rpc::texts::NO_PENDING_QUERY)?,
            payload: payload.as_deref().unwrap_or_default().into(),
        },
        Request::Tags { tags, delete } => Command::SetTags {
            set: tags.iter().cloned().collect(),
            delete: delete.clone(),
        },
        Request::Key { operation, key } => Command::Key(key_request(*operation, key, journal)?),
        Request::Why { node } => Command::Why((!node.is_empty()).then(|| Name::new(node))),
        // The session and `Clients::serve` handle the other requests themselves.
        Request::Handshake { .. }
        | Request::Auth { .. }
        | Request::Members
        | Request::MembersFiltered { .. }
        | Request::Stream { .. }
        | Request::Monitor { .. }
        | Request::Stop { .. }
        | Request::Stats
        | Request::Run(_)
        | Request::StopRun { .. }
        | Request::Ping { .. }
        | Request::GetCoordinate { .. } => return Err(rpc::texts::UNSUPPORTED_COMMAND.to_owned()),
    })
}

/// Converts a key operation. The text of the key is checked here, before any member receives
/// the request.
fn key_request(
    operation: KeyOperation,
    key: &[u8],
    journal: &mut Journal,
) -> Result<KeyRequest, String> {
    let task = match operation {
        KeyOperation::Install => "key installation",
        KeyOperation::Use => "primary key change",
        KeyOperation::Remove => "key removal",
        KeyOperation::List | KeyOperation::Status => "key listing",
    };
    journal.info(format_args!("agent: Initiating {task}"));
    let key = || decode_base64(key).map(|key| key.as_slice().into());
    let wanted = match operation {
        KeyOperation::Install => key().map(KeyRequest::Install),
        KeyOperation::Use => key().map(KeyRequest::Use),
        KeyOperation::Remove => key().map(KeyRequest::Remove),
        KeyOperation::List => Ok(KeyRequest::List),
        KeyOperation::Status => Ok(KeyRequest::Status),
    };
    wanted.map_err(|error| error.to_string())
}

/// Converts a client's query to the core's type.
fn question(query: &rpc::Query) -> Question {
    let names = query
        .filter_nodes
        .iter()
        .map(|name| Name::new(name.as_slice()))
        .collect::<Vec<_>>();
    let nodes = (!names.is_empty()).then_some(wire::Filter::Nodes(names));
    let tags = query
        .filter_tags
        .iter()
        .map(|(key, pattern)| wire::Filter::Tag {
            key: key.as_slice().into(),
            pattern: pattern.as_slice().into(),
        });
    Question {
        name: query.name.as_slice().into(),
        payload: query.payload.as_deref().unwrap_or_default().into(),
        filters: nodes.into_iter().chain(tags).collect(),
        // With a negative timeout, even this node's own ack would be late.
        ack: query.request_ack && query.timeout >= 0,
        relay_factor: query.relay_factor,
        // Zero selects the default timeout. A negative timeout expires at once.
        timeout: (query.timeout != 0)
            .then(|| Duration::from_nanos(u64::try_from(query.timeout).unwrap_or(0))),
    }
}
