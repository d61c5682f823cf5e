//! Ties queries and runs to the clients that have started them.
//!
//! Both go on in the core long after their request was answered, so the core must be told when
//! their client cannot follow:
//!
//! | The client | Its queries | Its runs |
//! |---|---|---|
//! | has much unread output | fetch no large responses | the same, and start on no more members |
//! | misses the heartbeat of a run | continue | that run pauses in the same way |
//! | disconnects | end | end |
//!
//! A client with much unread output is *behind*. One that has sent nothing for the `heartbeat` of
//! its run request is *silent*.
//!
//! Who has started what is recorded only in the tickets (`parts.rs`) that the loop keeps for
//! requests in progress.

use std::collections::BTreeSet;
use std::time::Duration;

use villein_core::{Report, Time};

use super::Clients;
use crate::context::{Context, Pending, Ticket};
use crate::deadline::earliest;
use crate::rpc_protocol::Request;

impl Clients {
    /// Pauses the queries and runs of clients that are behind or silent, and resumes all others.
    pub(super) fn pace_queries(&mut self, context: &mut Context<'_>) {
        let has_heartbeats = self.heartbeat_due.take().is_some();
        if !has_heartbeats && self.paused.is_empty() && !self.rpc.has_output() {
            return;
        }
        let mut paused = BTreeSet::new();
        for (id, ticket) in context.tickets() {
            let Ticket::Client(pending) = ticket else {
                continue;
            };
            let has_records = matches!(pending.request, Request::Query(_) | Request::Run(_));
            let is_behind = has_records && self.rpc.is_behind(pending.client);
            let silent_at = self.silent_at(pending);
            if is_behind || silent_at.is_some_and(|at| at <= context.now) {
                paused.insert(id);
            } else {
                self.heartbeat_due = earliest([self.heartbeat_due, silent_at]);
            }
        }
        for &id in paused.difference(&self.paused) {
            context.report(Report::PauseResponses(id));
        }
        for &id in self.paused.difference(&paused) {
            context.report(Report::ResumeResponses(id));
        }
        self.paused = paused;
    }

    /// Returns when the client of a run counts as silent. Returns `None` if the request is not a run
    /// with a heartbeat.
    fn silent_at(&mut self, pending: &Pending) -> Option<Time> {
        let Request::Run(run) = &pending.request else {
            return None;
        };
        if run.heartbeat == 0 {
            return None;
        }
        let client = self.rpc.client(pending.client)?;
        Some(client.last_input + Duration::from_nanos(run.heartbeat))
    }

    /// Ends the queries and runs of disconnected clients. Otherwise queries would block others
    /// until their timeout, which may be a year, and runs would keep starting on members with
    /// nobody watching.
    pub(super) fn end_queries(&mut self, context: &mut Context<'_>) {
        let disconnected = BTreeSet::from_iter(self.rpc.take_disconnected());
        if disconnected.is_empty() {
            return;
        }
        let goes_on = |it: &Ticket| {
            matches!(
                orphan(it, &disconnected),
                Some(Request::Query(_) | Request::Run(_))
            )
        };
        for id in context.forget(goes_on) {
            context.report(Report::Abandon(id));
        }
    }
}

/// Returns the request of a ticket if its client has disconnected.
fn orphan<'a>(ticket: &'a Ticket, disconnected: &BTreeSet<u64>) -> Option<&'a Request> {
    match ticket {
        Ticket::Client(pending) if disconnected.contains(&pending.client) => Some(&pending.request),
        _ => None,
    }
}
