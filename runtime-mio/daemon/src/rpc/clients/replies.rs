//! Passes on to RPC clients what the core has to say: replies, the progress of queries and runs, and
//! events.
//!
//! A request gets exactly one *reply*, after which the client's next request is read. A query or a
//! run then sends *records* under the number of its request, until the last one says `done`. The
//! client may have disconnected meanwhile, and then nothing is sent.

use villein::internal::driver::End;
use villein::internal::log::Logger;
use villein_core::error::CommandError;
use villein_core::internal::command::JoinErrors;
use villein_core::internal::go::quoted::GoQuoted;
use villein_core::internal::phrases::NotAlive;
use villein_core::run::{RunResult, RunStatus, RunUpdate};
use villein_core::{Event, Loss, Missed, Name, Reply, Time};

use crate::context::{Context, Pending};
use crate::limits::QUERY_DONE_DELAY;
use crate::rpc::clients::Clients;
use crate::rpc::views::{self, names};
use crate::rpc_protocol::{
    self as rpc, Body, QueryRecord, Request, RunRecord, RunSelection, texts,
};

/// A query that has ended, and whose last record waits for [`QUERY_DONE_DELAY`].
pub(super) struct EndingQuery {
    pub(super) at: Time,
    client: u64,
    seq: u64,
}

impl Clients {
    /// Sends the last records of queries that are due.
    pub(super) fn finish_queries(&mut self, context: &mut Context<'_>) {
        while let Some(query) = self.ending.pop_front_if(|it| it.at <= context.now) {
            let EndingQuery { client, seq, .. } = query;
            self.rpc
                .query_record(client, seq, &QueryRecord::Done, context.logger);
        }
    }

    fn reply(&mut self, context: &mut Context<'_>, id: u64, reply: &rpc::Reply) {
        if let Some(client) = self.rpc.client(id) {
            client.session.reply(reply);
        }
        self.rpc.limit_backlog(id, context.logger);
    }

    /// Passes the core's reply to a client's request on.
    pub(crate) fn on_reply(&mut self, context: &mut Context<'_>, pending: &Pending, reply: Reply) {
        // The client may already be waiting for the reply to its next request.
        if pending.is_confirmed.get() {
            return;
        }
        let id = pending.client;
        let seq = pending.seq;
        let request = &pending.request;
        let mut record = |record| self.rpc.query_record(id, seq, &record, context.logger);
        let reply = match reply {
            Reply::Joined {
                contacted: 0,
                errors,
            } => rpc::Reply::error(request, JoinErrors(&errors).to_string()),
            Reply::Joined { contacted, .. } => rpc::Reply::with(Body::Joined(contacted.into())),
            Reply::Left => {
                context.finish(End::GRACEFUL);
                rpc::Reply::ok()
            }
            Reply::QueryStarted => {
                log_query(request, context.logger);
                rpc::Reply::ok()
            }
            Reply::QueryAck { from } => {
                let from = from.as_bytes().to_vec();
                return record(QueryRecord::Ack { from });
            }
            Reply::QueryResponse { from, payload } => {
                let from = from.as_bytes().to_vec();
                let payload = views::payload(&payload);
                return record(QueryRecord::Response { from, payload });
            }
            Reply::QueryDone if matches!(request, Request::Query(it) if !it.is_done_at_once) => {
                let at = context.now + QUERY_DONE_DELAY;
                return self.ending.push_back(EndingQuery {
                    at,
                    client: id,
                    seq,
                });
            }
            Reply::QueryDone => return record(QueryRecord::Done),
            Reply::Keys(outcome) => {
                let error = outcome.error().unwrap_or_default().into_bytes();
                let Request::Key { operation, .. } = request else {
                    return;
                };
                rpc::Reply {
                    error,
                    body: Body::Keys(views::keys(*outcome, *operation, context.node)),
                }
            }
            Reply::Why(diagnosis) => rpc::Reply::with(Body::Why(views::diagnosis(*diagnosis))),
            Reply::Run(update) => return self.on_run_update(context, pending, update),
            Reply::Pinged(answered) => rpc::Reply::with(Body::Pinged(names(&answered))),
            Reply::EventHeld
                if matches!(
                    request,
                    Request::Event {
                        awaits_join: true,
                        ..
                    }
                ) =>
            {
                return;
            }
            // Serf replies at once, so clients have timeouts that are shorter than the wait for the join.
            Reply::EventHeld => {
                pending.is_confirmed.set(true);
                rpc::Reply::ok()
            }
            Reply::ForceLeft
            | Reply::Rejoined
            | Reply::EventSent
            | Reply::Responded
            | Reply::TagsSet
            | Reply::ReleasesFound
            | Reply::Stopping => rpc::Reply::ok(),
            Reply::Failed(error) => {
                rpc::Reply::error(request, log_failure(request, &error, context.logger))
            }
        };
        self.reply(context, id, &reply);
    }

    /// Passes the progress of a run on to its client.
    fn on_run_update(&mut self, context: &mut Context<'_>, pending: &Pending, update: RunUpdate) {
        let Some(client) = self.rpc.client(pending.client) else {
            return;
        };
        let Request::Run(run) = &pending.request else {
            return;
        };
        let session = &mut client.session;
        let mut send = |record| session.run_record(pending.seq, &record);
        match update {
            RunUpdate::Refused(error) => {
                session.reply(&rpc::Reply::error(&pending.request, error.to_string()))
            }
            RunUpdate::Selected {
                id,
                members,
                left,
                process,
                inherited,
                ..
            } => {
                if !run.dry_run {
                    let name = Name::new(&run.name);
                    let count = members.len();
                    let line =
                        format_args!("agent: Requesting run {id} of '{name}' on {count} members");
                    context.logger.info(line);
                }
                session.reply(&rpc::Reply::with(Body::Run(RunSelection {
                    id: id.to_string().into(),
                    members: names(&members),
                    left: names(&left),
                    process: format!("{process:016x}").into(),
                    inherited: inherited.iter().map(Into::into).collect(),
                })));
            }
            RunUpdate::Started(name) => {
                let is_own = name == context.node.config().name;
                send(RunRecord::Started(name));
                // The handler may kill this agent at once, so send the record now. A write error
                // can be ignored here, because the next flush runs into it again.
                if is_own {
                    let _ = client.flush();
                }
            }
            // Only a client that sets `Heartbeat` expects these types of records.
            RunUpdate::Interrupted(_)
            | RunUpdate::Deferred(_)
            | RunUpdate::Latecomer(_)
            | RunUpdate::Fetching(..)
            | RunUpdate::AskerStops
                if run.heartbeat == 0 => {}
            RunUpdate::Deselected(name) => {
                if run.heartbeat > 0 {
                    send(RunRecord::Deselected(name.clone()));
                }
                // A client that does not know that record still gets a result for each member.
                let left = RunResult::new(RunStatus::Unreachable, NotAlive::Left.to_string());
                send(RunRecord::Result(name, left));
            }
            RunUpdate::Interrupted(name) => send(RunRecord::Interrupted(name)),
            RunUpdate::Deferred(name) => send(RunRecord::Deferred(name)),
            RunUpdate::Latecomer(name) => send(RunRecord::Latecomer(name)),
            RunUpdate::Fetching(name, result) => send(RunRecord::Fetching(name, result)),
            RunUpdate::AskerStops => send(RunRecord::AskerStops),
            RunUpdate::Restarting(name, result) => send(RunRecord::Restarting(name, result)),
            RunUpdate::AskerIsNext => send(RunRecord::AskerIsNext),
            RunUpdate::Result(name, result) => send(RunRecord::Result(name, result)),
            RunUpdate::Done => send(RunRecord::Done),
            // The member's result follows, and says that it has left.
            RunUpdate::Left(_) => {}
        }
        self.rpc.limit_backlog(pending.client, context.logger);
    }

    /// Returns `true` if the filter of a client's stream matches the event.
    pub(crate) fn streams(&self, event: &Event) -> bool {
        self.rpc.is_subscribed()
            && views::stream_event(event).is_some_and(|it| self.rpc.streams(&it))
    }

    /// Sends an event to the subscribed clients.
    /// Returns `true` if a client had no room for it.
    pub(crate) fn publish(&mut self, context: &mut Context<'_>, event: &Event) -> bool {
        if !self.rpc.is_subscribed() {
            return false;
        }
        let key = match event {
            Event::Query(query) => Some(query.key),
            Event::Members { .. }
            | Event::User(_)
            | Event::Shutdown(_)
            | Event::Missed(_)
            | Event::Contact(_)
            | Event::DeclaredFailed
            | Event::InheritedReaped(_) => None,
        };
        match views::stream_event(event) {
            Some(event) => self.rpc.publish(&event, key, context.logger),
            None => false,
        }
    }

    /// Tells the streams whose filter includes `missed` about user events that this agent never
    /// received.
    pub(crate) fn publish_missed(&mut self, context: &mut Context<'_>, missed: &Missed) {
        // The other losses concern only the handlers, or a slow stream, whose session reports that
        // gap itself.
        if matches!(
            missed.loss,
            Loss::Forgotten | Loss::Unavailable | Loss::TooOld
        ) {
            let gap = rpc::StreamEvent::Missed {
                count: missed.count,
                reason: rpc::GapReason::NotReceived,
            };
            self.rpc.publish(&gap, None, context.logger);
        }
    }
}

/// Logs a failed command as upstream does (cli.md 8), and returns the error text for its client.
fn log_failure(request: &Request, error: &CommandError, logger: &mut Logger) -> String {
    match (request, error) {
        (Request::Event { .. }, error) => {
            logger.warn(format_args!("agent: failed to send user event: {error}"));
        }
        // Upstream checks the name before it logs anything.
        (Request::Query(_), CommandError::ReservedQuery) => {}
        (Request::Query(_), error) => {
            log_query(request, logger);
            logger.warn(format_args!("agent: failed to start user query: {error}"));
        }
        (Request::Respond { .. }, error) => return respond_error(error),
        (_, _) => {}
    }
    error.to_string()
}

fn log_query(request: &Request, logger: &mut Logger) {
    if let Request::Query(query) = request {
        let name = String::from_utf8_lossy(&query.name);
        let payload = GoQuoted(query.payload.as_deref().unwrap_or_default());
        logger.debug(format_args!(
            "agent: Requesting query send: {name}. Payload: {payload}"
        ));
    }
}

/// Returns the error text for a rejected query response. After the query's deadline, its id is no
/// longer known (rpc.md 6).
fn respond_error(error: &CommandError) -> String {
    match error {
        CommandError::UnknownQuery
        | CommandError::PastDeadline
        | CommandError::AlreadyResponded { is_over: true } => texts::NO_PENDING_QUERY.to_owned(),
        error => format!("failed to respond to key query: {error}"),
    }
}
