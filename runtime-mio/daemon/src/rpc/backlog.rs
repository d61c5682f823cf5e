//! Limits the *backlog*: the output that all RPC clients together have not read yet.
//!
//! A session limits its own queue, but a thousand full sessions would take gigabytes. Above
//! [`CLIENTS_BACKLOG_BYTES_MAX`], the client with the most output loses its newest records. Replies and
//! the records of runs cannot be dropped, so a client that has only those is closed instead, but
//! only if the others exceed the limit without it. That lets one very long reply through.
//!
//! Adding up all clients after each record would be slow. So the server keeps a total, and
//! [`RpcServer::limit_backlog`] updates the share of the one client that has got output. The total
//! can therefore include bytes that have been written since, and is counted again before any drop.

use villein::internal::log::Logger;
use villein::internal::log::pace::Pace;
use villein_core::Level;

use super::{Eviction, RpcServer};
use crate::limits::{CLIENT_BEHIND_BYTES, CLIENTS_BACKLOG_BYTES_MAX};
use crate::rpc::socket::Peer;

impl RpcServer {
    /// Updates the size of the data queued for a client. If the total exceeds the limit, the client
    /// with the most queued data loses records. If none of its data can be dropped, it may be closed.
    pub(crate) fn limit_backlog(&mut self, id: u64, logger: &mut Logger) {
        if let Some(client) = self.clients.get_mut(&id) {
            let of_others = self.queued_bytes.saturating_sub(client.counted_bytes);
            client.counted_bytes = client.queued_bytes();
            self.queued_bytes = of_others.saturating_add(client.counted_bytes);
        }
        if self.queued_bytes > CLIENTS_BACKLOG_BYTES_MAX {
            self.shrink_backlog(logger);
        }
    }

    /// Returns `true` if a client has so much to read that its queries and runs must pause
    /// (`clients/pacing.rs`).
    pub(crate) fn is_behind(&self, id: u64) -> bool {
        let client = self.clients.get(&id);
        client.is_some_and(|client| client.queued_bytes() > CLIENT_BEHIND_BYTES)
    }

    /// Updates the size of the data queued for each client, and their sum.
    pub(super) fn recount_backlog(&mut self) {
        for client in self.clients.values_mut() {
            client.counted_bytes = client.queued_bytes();
        }
        self.queued_bytes = self
            .clients
            .values()
            .map(|client| client.counted_bytes)
            .sum();
    }

    fn shrink_backlog(&mut self, logger: &mut Logger) {
        self.recount_backlog();
        while self.queued_bytes > CLIENTS_BACKLOG_BYTES_MAX
            && let Some((&id, client)) = self
                .clients
                .iter_mut()
                .max_by_key(|(_, client)| client.counted_bytes)
        {
            let before = client.counted_bytes;
            let dropped = client
                .session
                .drop_records(self.queued_bytes - CLIENTS_BACKLOG_BYTES_MAX);
            client.counted_bytes = client.queued_bytes();
            client.missed += dropped.events as u64;
            client.has_lost_lines |= dropped.lines > 0;
            if dropped.query_records > 0 {
                log_dropped_query_records(client.peer, dropped.query_records as u64, logger);
            }
            self.queued_bytes -= before - client.counted_bytes;
            if client.counted_bytes < before {
                continue;
            }
            // A single reply may exceed the limit.
            if self.queued_bytes - client.counted_bytes <= CLIENTS_BACKLOG_BYTES_MAX {
                return;
            }
            self.evict(id, Eviction::Backlog, logger);
        }
    }
}

/// Logs that `count` query records were dropped.
pub(super) fn log_dropped_query_records(peer: Peer, count: u64, logger: &mut Logger) {
    let line = format_args!("agent.ipc: Dropping query record to ipc.client: {peer}");
    logger.log_at(Pace::of_level(Level::Warn).here(), Level::Warn, count, line);
}

#[cfg(test)]
mod tests {
    use super::super::tests::{HANDSHAKE, Server, perform};
    use super::*;
    use crate::rpc::connection::{Input, Unsent};
    use crate::rpc_protocol::{QueryRecord, Request, StreamEvent};
    use std::io::Write as _;
    use villein_testing::settle;

    fn subscribers(server: &mut Server, count: usize) -> Vec<std::net::TcpStream> {
        let peers = (0..count).map(|_| server.connect()).collect();
        for id in server.rpc.ids() {
            let requests = [
                HANDSHAKE,
                Request::Stream {
                    kind: b"*".to_vec(),
                },
            ];
            perform(server.rpc.client(id).expect("is connected"), &requests);
        }
        peers
    }

    fn event(bytes: usize) -> StreamEvent {
        StreamEvent::Query {
            ltime: 1,
            name: b"e".to_vec(),
            payload: Some(vec![0; bytes]),
        }
    }

    fn queued(server: &mut Server, id: u64) -> usize {
        server.rpc.client(id).expect("is connected").queued_bytes()
    }

    #[test]
    fn of_clients_that_do_not_read_those_that_are_owed_most_lose_records() {
        let _files = villein_testing::lock_many_files();
        let mut server = Server::new();
        let _peers = subscribers(&mut server, 12);
        for _ in 0..4 {
            server
                .rpc
                .publish(&event(1 << 20), None, &mut server.logger);
        }
        let all = |server: &mut Server| {
            server
                .rpc
                .ids()
                .into_iter()
                .map(|id| queued(server, id))
                .sum::<usize>()
        };
        assert_eq!(
            (server.lines("Dropping event"), all(&mut server) > 48 << 20),
            (0, true),
            "there is room"
        );
        for _ in 0..4 {
            server
                .rpc
                .publish(&event(1 << 20), None, &mut server.logger);
        }
        let held = all(&mut server);
        assert!(
            held <= CLIENTS_BACKLOG_BYTES_MAX && held > CLIENTS_BACKLOG_BYTES_MAX - (2 << 20),
            "{held}"
        );
        assert_eq!(server.rpc.queued_bytes, held);
        let told = server.lines("Dropping event to ipc.client: 127.0.0.1:");
        assert_eq!(
            told,
            12 * 8 - held / (1 << 20),
            "each that is missed is told"
        );
        let each: Vec<usize> = server
            .rpc
            .ids()
            .into_iter()
            .map(|id| queued(&mut server, id) >> 20)
            .collect();
        assert!(
            each.iter().all(|mebibytes| (4..=7).contains(mebibytes)),
            "{each:?}"
        );
        // A new client that reads misses nothing.
        let _peer = server.connect();
        perform(
            server.rpc.client(12).expect("is connected"),
            &[
                HANDSHAKE,
                Request::Stream {
                    kind: b"*".to_vec(),
                },
            ],
        );
        server.rpc.publish(&event(100), None, &mut server.logger);
        assert!(
            server
                .rpc
                .client(12)
                .expect("is connected")
                .session
                .has_output()
        );
        assert_eq!(server.rpc.ids().len(), 13);
    }

    #[test]
    fn a_client_with_only_replies_is_closed_if_the_others_exceed_the_limit_too() {
        let mut server = Server::new();
        let _peers = subscribers(&mut server, 3);
        let unsent = |server: &mut Server, id, bytes| {
            server.rpc.client(id).expect("is connected").unsent = Some(Unsent::new(vec![0; bytes]));
            server.rpc.limit_backlog(id, &mut server.logger);
        };
        unsent(&mut server, 0, CLIENTS_BACKLOG_BYTES_MAX + 1);
        assert_eq!(server.rpc.ids(), [0, 1, 2], "one may be longer");
        unsent(&mut server, 1, CLIENTS_BACKLOG_BYTES_MAX);
        assert_eq!(
            (server.rpc.ids(), server.lines("Closing client")),
            (vec![0, 1, 2], 0),
            "it is the limit"
        );
        unsent(&mut server, 2, 1);
        assert_eq!(
            (server.rpc.ids(), server.lines("have not read")),
            (vec![1, 2], 1)
        );
        assert_eq!(server.rpc.queued_bytes, CLIENTS_BACKLOG_BYTES_MAX + 1);
    }

    #[test]
    fn a_client_is_not_read_from_until_it_has_taken_its_replies() {
        let mut server = Server::new();
        let mut peer = server.connect();
        peer.write_all(b"a request").expect("is sent");
        settle();
        let client = server.rpc.client(0).expect("is connected");
        client.unsent = Some(Unsent::new(b"a reply".to_vec()));
        assert!(matches!(client.read(&mut [0; 64]), Input::Nothing));
        client.flush().expect("it is taken");
        assert!(matches!(client.read(&mut [0; 64]), Input::Bytes(9)));
    }

    #[test]
    fn dropped_query_records_are_logged_and_ends_of_queries_are_kept() {
        let mut server = Server::new();
        let _peers = subscribers(&mut server, 2);
        let word = QueryRecord::Response {
            from: b"n1".to_vec(),
            payload: Some(vec![b'x'; 1 << 20]),
        };
        server.rpc.query_record(0, 7, &word, &mut server.logger);
        server
            .rpc
            .query_record(0, 7, &QueryRecord::Done, &mut server.logger);
        server.rpc.client(1).expect("is connected").unsent = Some(Unsent::new(vec![0; 1 << 19]));
        let client = server.rpc.client(0).expect("is connected");
        let before = client.session.queued_bytes();
        let dropped = client.session.drop_records(1);
        assert_eq!(
            (dropped.query_records, dropped.events, dropped.lines),
            (1, 0, 0)
        );
        assert!(client.session.queued_bytes() < before - (1 << 20));
        assert_eq!(client.session.drop_records(1).query_records, 0);
        assert!(client.session.next_output().is_some() && client.session.next_output().is_none());
    }
}
