//! The effect of each RPC request (rpc.md 6).
//!
//! The session has already handled what concerns only the connection: the handshake, the token,
//! streams and monitors. The other requests take one of three ways:
//!
//! - One that only reads the node, such as `members`, is answered at once.
//! - `members-filtered` becomes a search, which may take several turns.
//! - The rest become a command or a request for the core. `replies.rs` answers the client later.

use std::time::Duration;

use villein::internal::driver::context::Asker;
use villein::internal::log::Logger;
use villein::internal::os::errors::os_error;
use villein_core::internal::go::quoted::GoQuoted;
use villein_core::internal::keyring::decode_base64;
use villein_core::internal::limits;
use villein_core::internal::node::SharedMember;
use villein_core::{Command, JoinTarget, KeyRequest, Name, Question};

use super::Clients;
use crate::context::{Context, Pending, Ticket};
use crate::rpc::filter::{Compiled, Filter};
use crate::rpc::listing::{Extras, Listing};
use crate::rpc::search::{Progress, Search, Slice, Work};
use crate::rpc::{Client, views};
use crate::rpc_protocol::{self as rpc, Body, KeyOperation, Request, Stats};

impl Clients {
    /// Executes a request, or passes it to the core.
    pub(super) fn serve(
        &mut self,
        id: u64,
        request: Request,
        context: &mut Context<'_>,
        stats: &dyn Fn() -> Stats,
    ) {
        let must_wait = matches!(request, Request::MembersFiltered { .. })
            && (self.rpc.budget.is_spent() || self.rpc.has_most_searches());
        let has_token = self.rpc.has_token();
        let Some(client) = self.rpc.client(id) else {
            return;
        };
        // This is the only request that reaches a keyring, because the core refuses queries and runs
        // with the names of key queries.
        if matches!(request, Request::Key { .. })
            && !has_token
            && let Err(problem) = check_authority(client, context.logger)
        {
            return client.session.reply(&rpc::Reply::error(&request, problem));
        }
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
                if let Some(names) = details {
                    ask_for_releases(names, context);
                }
                let extras = Extras {
                    encodings: *encodings,
                    details: details.is_some(),
                };
                return self.begin_search(id, Filter::compile(tags, status, name), extras, context);
            }
            Request::Members => {
                let members = context.node.shared_members();
                return reply_with_members(client, &members, Extras::default(), context);
            }
            Request::Stats => Body::Stats(stats()),
            Request::GetCoordinate { node } => {
                let coordinate = context.node.coordinate(&Name::new(node.as_slice()));
                Body::Coordinate(coordinate.map(views::coordinate))
            }
            Request::Join { existing, .. } if existing.is_empty() => Body::Joined(0),
            Request::Run(run) => match villein_core::run::Run::try_from(run.clone()) {
                Ok(run) => {
                    // `pace_queries` sets the real time at the end of this turn.
                    self.heartbeat_due = Some(context.now);
                    return context
                        .command(ticket(id, client, request), Command::Run(Box::new(run)));
                }
                Err(problem) => return client.session.reply(&rpc::Reply::error(&request, problem)),
            },
            Request::Ping { nodes } if nodes.len() > limits::PING_NODES_MAX => {
                let count = nodes.len();
                let most = limits::PING_NODES_MAX;
                let problem = format!("{count} members: at most {most} are pinged at once");
                return client.session.reply(&rpc::Reply::error(&request, problem));
            }
            Request::Ping { nodes } => {
                let ping = Command::Ping(nodes.iter().map(Name::new).collect());
                return context.command(ticket(id, client, request), ping);
            }
            Request::FindReleases { nodes } if nodes.len() > limits::RELEASES_FOUND_MAX => {
                let count = nodes.len();
                let most = limits::RELEASES_FOUND_MAX;
                let problem = format!("{count} members: at most {most} are asked at once");
                return client.session.reply(&rpc::Reply::error(&request, problem));
            }
            Request::FindReleases { nodes } => {
                let names = nodes.iter().map(Name::new).collect();
                let find = Command::FindReleases(names);
                return context.command(ticket(id, client, request), find);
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
        let Compiled { filter, bytes } = compiled;
        self.rpc.budget.charge(id, bytes);
        match filter.map(|filter| Search::new(filter, context.node.shared_members(), extras)) {
            Ok(search) => self.search(id, search, context),
            // As upstream does, refuse an invalid pattern without a reply.
            Err(error) => self.refuse(id, &format!("Failed to compile regex: {error}"), context),
        }
    }

    /// Continues a search until this turn's time for it is used up.
    pub(super) fn search(&mut self, id: u64, search: Box<Search>, context: &mut Context<'_>) {
        let Slice { progress, taken } = search.advance(|| context.clock.now());
        self.rpc.budget.charge_time(id, taken);
        let Some(client) = self.rpc.client(id) else {
            return;
        };
        match progress {
            Progress::Done(members, extras) => {
                reply_with_members(client, &members, extras, context)
            }
            Progress::Unfinished(search) => client.postponed = Some(Work::Search(search)),
            Progress::TooLong => self.refuse(id, "the patterns take too long to match", context),
        }
    }

    /// Closes a connection without a reply, and logs why. The log is rate-limited per call site,
    /// hence `track_caller`.
    #[track_caller]
    fn refuse(&mut self, id: u64, problem: &str, context: &mut Context<'_>) {
        let line = format_args!("agent.ipc: Failed to evaluate request: {problem}");
        context.logger.error(line);
        if let Some(client) = self.rpc.client(id) {
            client.close(context.now);
        }
    }
}

/// Checks that a client without a token may read and change the keys. The error is the text for the client.
fn check_authority(client: &Client, logger: &mut Logger) -> Result<(), String> {
    let peer = client.peer;
    let problem = match peer.is_privileged() {
        Ok(true) => return Ok(()),
        Ok(false) => rpc::texts::KEYS_NEED_AUTHORITY.to_owned(),
        Err(error) => format!("Cannot find the client's user: {}", os_error(&error)),
    };
    logger.warn(format_args!(
        "agent.ipc: Refused a key command from {peer}: {problem}"
    ));
    Err(problem)
}

fn reply_with_members(
    client: &mut Client,
    members: &[SharedMember],
    extras: Extras,
    context: &Context<'_>,
) {
    let listing = Listing::new(members, extras, context.node, context.clock);
    client.session.reply_with_members(&listing);
}

/// Returns the ticket for a client's request in progress.
fn ticket(id: u64, client: &Client, request: Request) -> Ticket {
    Ticket::Client(Box::new(Pending {
        client: id,
        seq: client.session.outstanding().unwrap_or_default(),
        request,
        is_confirmed: false.into(),
    }))
}

/// Asks members for their release. A later request finds the answers in their details.
fn ask_for_releases(names: &[Vec<u8>], context: &mut Context<'_>) {
    if !names.is_empty() {
        let names = names.iter().take(limits::RELEASES_ASKED_MAX).map(Name::new);
        context.report(villein_core::Report::AskReleases(names.collect()));
    }
}

/// Stops a client's run from starting on any further member. Does nothing if the run is over.
fn stop_run(client: u64, seq: u64, context: &mut Context<'_>) {
    let is_it = |ticket: &Ticket| matches!(ticket, Ticket::Client(it) if it.client == client && it.seq == seq);
    let run = context.tickets().find(|(_, ticket)| is_it(ticket));
    if let Some(id) = run.map(|(id, _)| id) {
        context.report(villein_core::Report::StopRun(id));
    }
}

/// Gives the command for a request to the core, or replies with an error.
fn pass_on(id: u64, client: &mut Client, request: Request, context: &mut Context<'_>) {
    let command = match command(&request, client, context.logger) {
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
fn command(request: &Request, client: &Client, logger: &mut Logger) -> Result<Command, String> {
    Ok(match request {
        Request::Join { existing, replay } => {
            let count = existing.len();
            let most = limits::JOIN_TARGETS_MAX;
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
            logger.info(format_args!("agent.ipc: Graceful leave triggered"));
            Command::Leave
        }
        Request::ForceLeave { node, prune } => {
            let node = Name::new(node.as_slice());
            let prune = *prune;
            let how = if prune { " (prune)" } else { "" };
            logger.info(format_args!("agent: Force leaving node{how}: {node}"));
            Command::ForceLeave { node, prune }
        }
        Request::Event {
            name,
            payload,
            coalesce,
            awaits_join: _,
        } => {
            logger.debug(format_args!(
                "agent: Requesting user event send: {}. Coalesced: {coalesce}. Payload: {}",
                String::from_utf8_lossy(name),
                GoQuoted(payload.as_deref().unwrap_or_default())
            ));
            user_event(name, payload.as_deref(), *coalesce)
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
        Request::Key { operation, key } => Command::Key(key_request(*operation, key, logger)?),
        Request::Why { node } if node.is_empty() => Command::Why(None),
        Request::Why { node } => Command::Why(Some(Name::new(node))),
        // The session and `Clients::serve` handle the other requests themselves.
        _ => return Err(rpc::texts::UNSUPPORTED_COMMAND.to_owned()),
    })
}

pub(super) fn user_event(name: &[u8], payload: Option<&[u8]>, coalesce: bool) -> Command {
    Command::UserEvent {
        name: name.into(),
        payload: payload.unwrap_or_default().into(),
        coalesce,
    }
}

/// Converts a key operation. The text of the key is checked here, before any member receives
/// the request.
fn key_request(
    operation: KeyOperation,
    key: &[u8],
    logger: &mut Logger,
) -> Result<KeyRequest, String> {
    let task = match operation {
        KeyOperation::Install => "key installation",
        KeyOperation::Use => "primary key change",
        KeyOperation::Remove => "key removal",
        KeyOperation::List | KeyOperation::Status => "key listing",
    };
    logger.info(format_args!("agent: Initiating {task}"));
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
    let mut filters = Vec::new();
    if !query.filter_nodes.is_empty() {
        let names = query.filter_nodes.iter().map(Name::new);
        filters.push(villein_core::Filter::Nodes(names.collect()));
    }
    for (key, pattern) in &query.filter_tags {
        filters.push(villein_core::Filter::Tag {
            key: key.as_slice().into(),
            pattern: pattern.as_slice().into(),
        });
    }
    let timeout = match u64::try_from(query.timeout) {
        // The core chooses the default.
        Ok(0) => None,
        Ok(nanos) => Some(Duration::from_nanos(nanos)),
        // A negative timeout expires at once.
        Err(_) => Some(Duration::ZERO),
    };
    Question {
        name: query.name.as_slice().into(),
        payload: query.payload.as_deref().unwrap_or_default().into(),
        filters,
        // With a negative timeout, even this node's own ack would be late.
        ack: query.request_ack && query.timeout >= 0,
        relay_factor: query.relay_factor,
        timeout,
    }
}
