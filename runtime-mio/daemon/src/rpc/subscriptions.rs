//! Passes events to the clients' streams, and log lines to their monitors (rpc.md 6.2).
//!
//! The agent never waits for a subscriber. A session that is full drops the new record, and the log
//! says so: `missed.rs` for events, and this file for lines.
//!
//! Queuing a record can exceed the limit of `backlog.rs`, which may remove any client. So the loops
//! here take the ids first, and look each client up again.

use std::mem;

use villein::internal::log::Logger;
use villein_core::QueryKey;
use villein_core::internal::limits::QUERIES_OPEN_MAX;

use super::{Client, RpcServer};
use crate::rpc_protocol::StreamEvent;

impl RpcServer {
    /// Returns `true` if any client has an open stream or monitor.
    pub(crate) fn is_subscribed(&self) -> bool {
        self.clients
            .values()
            .any(|client| client.session.is_subscribed())
    }

    /// Returns `true` if any client has a stream that can carry queries.
    pub(crate) fn streams_queries(&self) -> bool {
        self.clients
            .values()
            .any(|client| client.session.streams_queries())
    }

    /// Returns `true` if the filter of a client's stream matches the event.
    pub(crate) fn streams(&self, event: &StreamEvent) -> bool {
        self.clients
            .values()
            .any(|client| client.session.streams(event))
    }

    /// Sends an event to every subscribed client. `query` is set if the event is a query. Returns
    /// `true` if a client had no room for it.
    pub(crate) fn publish(
        &mut self,
        event: &StreamEvent,
        query: Option<QueryKey>,
        logger: &mut Logger,
    ) -> bool {
        let mut is_dropped = false;
        for id in self.ids_where(|client| client.session.is_subscribed()) {
            let Some(client) = self.clients.get_mut(&id) else {
                continue;
            };
            is_dropped |= client.publish(event, query);
            self.limit_backlog(id, logger);
        }
        self.log_missed(logger);
        is_dropped
    }

    /// Queues new log lines for the monitors.
    pub(crate) fn feed_monitors(&mut self, logger: &mut Logger) {
        let mut to_warn_of = Vec::new();
        for id in self.ids_where(|client| client.next_log_line.is_some()) {
            let Some(client) = self.clients.get_mut(&id) else {
                continue;
            };
            let Some(from) = client.next_log_line.replace(logger.next()) else {
                continue;
            };
            let had_caught_up = !client.has_output();
            // The logger keeps only its latest lines.
            let mut has_lost = logger.first() > from;
            for line in logger.since(from) {
                has_lost |= client
                    .session
                    .log_line(Some(line.level), line.text.as_bytes());
            }
            if from < logger.next() {
                self.limit_backlog(id, logger);
            }
            let Some(client) = self.clients.get_mut(&id) else {
                continue;
            };
            has_lost |= mem::take(&mut client.has_lost_lines);
            // The warning about lost lines is itself a log line. So it is not repeated until the
            // client has caught up.
            if has_lost && !client.is_losing_lines {
                client.is_losing_lines = true;
                to_warn_of.push(client.peer);
            } else if !has_lost && had_caught_up {
                client.is_losing_lines = false;
            }
        }
        for peer in to_warn_of {
            logger.warn(format_args!(
                "agent.ipc: Dropping logs to ipc.client: {peer}"
            ));
        }
    }

    fn ids_where(&self, is_wanted: impl Fn(&Client) -> bool) -> Vec<u64> {
        let wanted = self.clients.iter().filter(|(_, client)| is_wanted(client));
        wanted.map(|(&id, _)| id).collect()
    }
}

impl Client {
    /// Queues an event for the streams that match it. Returns `true` if one had no room for it.
    fn publish(&mut self, event: &StreamEvent, query: Option<QueryKey>) -> bool {
        // One turn can bring more events than a stream's queue holds, so write some out now. A
        // write error can be ignored here, because the next flush runs into it again.
        if self.session.is_stream_behind() {
            let _ = self.flush();
        }
        let first_id = self.session.query_ids() + 1;
        let missed = self.session.publish(event);
        self.missed += missed as u64;
        if let Some(query) = query {
            // Each stream shows the query under an id of its own, which `respond` refers to.
            for id in first_id..=self.session.query_ids() {
                self.queries.insert(id, query);
            }
        }
        // The core keeps at most this many queries open, so the oldest ids are dropped.
        while self.queries.len() > QUERIES_OPEN_MAX {
            self.queries.pop_first();
        }
        missed > 0
    }
}
