//! Sends replies, records of queries and runs, and events of the core to RPC clients.

use crate::rpc::protocol::{
    self as rpc, Body, QueryRecord, Request, RunRecord, RunSelection, texts,
};
use villein_core::command::{CommandError, JoinErrors, Reply};
use villein_core::event::Event;
use villein_core::go_text::GoQuoted;
use villein_core::{Loss, Missed, Name, RunUpdate};

use crate::measure::Metrics;
use crate::parts::Context;
use crate::rpc::clients::{Clients, Pending};
use crate::rpc::views;
use villein::internal::driver::End;
use villein::internal::log::Journal;

impl Clients {
    /// Handles the core's reply to a client's command.
    pub(crate) fn answer(
        &mut self,
        context: &mut Context<'_>,
        metrics: &mut Metrics,
        pending: &Pending,
        reply: Reply,
    ) {
        let (id, seq, request) = (pending.client, pending.seq, &pending.request);
        let mut record = |record| self.rpc.query_record(id, seq, &record, context.journal);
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
                log_query(request, context.journal);
                rpc::Reply::ok()
            }
            Reply::QueryAck { from } => {
                metrics.count(context.now, "serf.query_acks", 1);
                let from = from.as_bytes().to_vec();
                return record(QueryRecord::Ack { from });
            }
            Reply::QueryResponse { from, payload } => {
                metrics.count(context.now, "serf.query_responses", 1);
                let (from, payload) = (from.as_bytes().to_vec(), views::payload(&payload));
                return record(QueryRecord::Response { from, payload });
            }
            Reply::QueryDone => return record(QueryRecord::Done),
            Reply::Keys(outcome) => {
                let error = outcome.error().unwrap_or_default().into_bytes();
                let Request::Key { operation, .. } = request else {
                    return;
                };
                rpc::Reply {
                    error,
                    body: Body::Keys(views::keys(*outcome, *operation)),
                }
            }
            Reply::Why(diagnosis) => rpc::Reply::with(Body::Why(views::diagnosis(*diagnosis))),
            Reply::ForceLeft
            | Reply::Rejoined
            | Reply::EventSent
            | Reply::Responded
            | Reply::TagsSet
            | Reply::QueryEnded
            | Reply::Stopping => rpc::Reply::ok(),
            Reply::Failed(error) => {
                rpc::Reply::error(request, refusal(request, &error, context.journal))
            }
        };
        if let Some(client) = self.rpc.client(id) {
            client.session.reply(&reply);
        }
        self.rpc.settle(id, context.journal);
    }

    /// Passes the progress of a run on to its client.
    pub(crate) fn report(
        &mut self,
        context: &mut Context<'_>,
        pending: &Pending,
        update: RunUpdate,
    ) {
        let (Some(client), Request::Run(run)) = (self.rpc.client(pending.client), &pending.request)
        else {
            return;
        };
        let (session, seq) = (&mut client.session, pending.seq);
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
                    let (name, count) = (Name::new(&run.name), members.len());
                    let line =
                        format_args!("agent: Requesting run {id} of '{name}' on {count} members");
                    context.journal.info(line);
                }
                let bytes =
                    |names: Vec<Name>| names.iter().map(|it| it.as_bytes().to_vec()).collect();
                session.reply(&rpc::Reply::with(Body::Run(RunSelection {
                    id: id.to_string().into(),
                    members: bytes(members),
                    left: bytes(left),
                    process: format!("{process:016x}").into(),
                    inherited: Some(inherited.iter().map(Into::into).collect()),
                })));
            }
            RunUpdate::Started(name) => {
                let is_own = name == context.node.config().name;
                session.run_record(seq, &RunRecord::Started(name));
                // The handler may kill this agent at once. The next flush finds an error again.
                if is_own {
                    let _ = client.flush();
                }
            }
            // Clients of 0.2.0 may not expect other types of records.
            RunUpdate::Interrupted(_)
            | RunUpdate::Deferred(_)
            | RunUpdate::Fetching(..)
            | RunUpdate::AskerStops
                if run.heartbeat == 0 => {}
            RunUpdate::Deferred(name) => session.run_record(seq, &RunRecord::Deferred(name)),
            RunUpdate::AskerStops => session.run_record(seq, &RunRecord::AskerStops),
            RunUpdate::Interrupted(name) => session.run_record(seq, &RunRecord::Interrupted(name)),
            // Given this, the command of 0.2.1 would drop the member, and exit with 0.
            RunUpdate::Left(_) => {}
            RunUpdate::Restarting(name, result) => {
                session.run_record(seq, &RunRecord::Restarting(name, result))
            }
            RunUpdate::Fetching(name, result) => {
                session.run_record(seq, &RunRecord::Fetching(name, result))
            }
            RunUpdate::AskerIsNext => session.run_record(seq, &RunRecord::AskerIsNext),
            RunUpdate::Result(name, result) => {
                session.run_record(seq, &RunRecord::Result(name, result))
            }
            RunUpdate::Done => session.run_record(seq, &RunRecord::Done),
            _ => {}
        }
        self.rpc.settle(pending.client, context.journal);
    }

    /// Tells a client which members have answered its pings.
    pub(crate) fn report_pings(
        &mut self,
        context: &mut Context<'_>,
        pending: &Pending,
        answered: &[Name],
    ) {
        if let Some(client) = self.rpc.client(pending.client) {
            let names = answered.iter().map(|it| it.as_bytes().to_vec()).collect();
            client.session.reply(&rpc::Reply::with(Body::Pinged(names)));
        }
        self.rpc.settle(pending.client, context.journal);
    }

    /// Sends an event to the subscribed clients.
    /// Returns `true` if a client had no room for it.
    pub(crate) fn publish(&mut self, context: &mut Context<'_>, event: &Event) -> bool {
        if !self.rpc.is_subscribed() {
            return false;
        }
        let key = match event {
            Event::Query(query) => Some(query.key),
            Event::Members { .. } | Event::User(_) | Event::Shutdown(_) => None,
        };
        views::stream_event(event).is_some_and(|it| self.rpc.publish(&it, key, context.journal))
    }

    /// Tells the clients that have asked for it of user events that this agent has never received.
    pub(crate) fn publish_missed(&mut self, context: &mut Context<'_>, missed: &Missed) {
        // The other losses concern only the handlers, or a stream that counts its own.
        if matches!(missed.loss, Loss::Forgotten | Loss::Unavailable) {
            let gap = rpc::StreamEvent::Missed {
                count: missed.count,
                reason: rpc::GapReason::NotReceived,
            };
            self.rpc.publish(&gap, None, context.journal);
        }
    }
}

/// Returns the error text for a client whose command failed. Logs the same lines as upstream
/// (cli.md 8).
fn refusal(request: &Request, error: &CommandError, journal: &mut Journal) -> String {
    match (request, error) {
        (Request::Event { .. }, error) => {
            journal.warn(format_args!("agent: failed to send user event: {error}"));
        }
        // Upstream checks the name before it logs anything.
        (Request::Query(_), CommandError::ReservedQuery) => {}
        (Request::Query(_), error) => {
            log_query(request, journal);
            journal.warn(format_args!("agent: failed to start user query: {error}"));
        }
        (Request::Respond { .. }, error) => return respond_error(error),
        (_, _) => {}
    }
    error.to_string()
}

fn log_query(request: &Request, journal: &mut Journal) {
    if let Request::Query(query) = request {
        let name = String::from_utf8_lossy(&query.name);
        let payload = GoQuoted(query.payload.as_deref().unwrap_or_default());
        journal.debug(format_args!(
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
