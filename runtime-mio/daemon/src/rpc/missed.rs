//! Logs how many events slow clients have missed.
//!
//! Serf logs one line for each dropped event. Our log has a rate limit, which must not hide a client
//! or falsify its count. So each client counts its missed events until the log has room, and one
//! line then stands for all of them. The count outlives the connection.

use std::mem;
use std::time::Duration;

use villein::internal::log::Logger;
use villein::internal::log::pace::{Kind, Pace, RateLimit};
use villein_core::{Level, Time};

use super::{Client, RpcServer};
use crate::limits::CLIENTS_GONE_MAX;
use crate::rpc::socket::Peer;

/// Time after which the log is tried again if it had no room.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The rate limit of these log lines.
const RATE_LIMIT: RateLimit = RateLimit {
    kind: Kind::MissedEvent,
    pace: Pace::PEER_TRIGGERED,
};

/// Events that a client has missed, and that have not been logged yet.
pub(super) struct MissedEvents {
    peer: Peer,
    count: u64,
}

impl MissedEvents {
    fn take_from(client: &mut Client) -> Self {
        Self {
            peer: client.peer,
            count: mem::take(&mut client.missed),
        }
    }

    fn log(self, logger: &mut Logger) {
        let Self { peer, count } = self;
        if count > 0 {
            let line = format_args!("agent.ipc: Dropping event to ipc.client: {peer}");
            logger.log_at(RATE_LIMIT, Level::Warn, count, line);
        }
    }
}

impl RpcServer {
    /// Logs how many events each client has missed, as far as the rate limit allows. Disconnected
    /// clients come first, the others take turns.
    pub(crate) fn log_missed(&mut self, logger: &mut Logger) {
        while logger.has_room(RATE_LIMIT)
            && let Some(missed) = self.missed_by_disconnected.pop_front()
        {
            missed.log(logger);
        }
        let clients = self.clients.iter_mut();
        let mut waiting: Vec<_> = clients.filter(|(_, client)| client.missed > 0).collect();
        let next = waiting.partition_point(|(id, _)| **id <= self.missed_logged_last);
        waiting.rotate_left(next);
        for (&id, client) in waiting {
            if !logger.has_room(RATE_LIMIT) {
                return;
            }
            MissedEvents::take_from(client).log(logger);
            self.missed_logged_last = id;
        }
    }

    /// Logs all missed events before the shutdown.
    pub(crate) fn log_all_missed(&mut self, logger: &mut Logger) {
        for missed in self.missed_by_disconnected.drain(..) {
            missed.log(logger);
        }
        for client in self.clients.values_mut() {
            MissedEvents::take_from(client).log(logger);
        }
    }

    /// Returns the time of the next attempt to log missed events, if there are any.
    pub(super) fn log_missed_at(&self, now: Time) -> Option<Time> {
        let has_missed = self.clients.values().any(|client| client.missed > 0);
        if !has_missed && self.missed_by_disconnected.is_empty() {
            return None;
        }
        Some(now + RETRY_INTERVAL)
    }

    /// Stores how many events a disconnected client missed, until this can be logged. If the queue
    /// is full, the number is added to its last entry.
    pub(super) fn remember_missed(&mut self, client: &Client) {
        if client.missed == 0 {
            return;
        }
        let queue = &mut self.missed_by_disconnected;
        if queue.len() < CLIENTS_GONE_MAX {
            queue.push_back(MissedEvents {
                peer: client.peer,
                count: client.missed,
            });
        } else if let Some(last) = queue.back_mut() {
            last.count += client.missed;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{HANDSHAKE, Server, perform};
    use crate::rpc_protocol::{self as rpc, Request, StreamEvent};

    #[test]
    fn slow_clients_are_told_in_turn_and_each_is_told_all_that_it_missed() {
        let mut server = Server::new();
        let _peers = [(); 3].map(|()| server.connect());
        for id in 0..3 {
            perform(
                server.rpc.client(id).expect("is connected"),
                &[
                    HANDSHAKE,
                    Request::Stream {
                        kind: b"*".to_vec(),
                    },
                ],
            );
            server.rpc.client(id).expect("is connected").writable = false;
        }
        let event = StreamEvent::Members {
            kind: villein_core::MemberEventKind::Join,
            members: Vec::new(),
        };
        let missed = 100;
        for _ in 0..rpc::RECORDS_MAX + missed {
            server.rpc.publish(&event, None, &mut server.logger);
        }
        let first = server.lines("Dropping event to ipc.client: ");
        assert!((60..70).contains(&first), "{first}");
        server.rpc.remove(1);
        server.rpc.log_all_missed(&mut server.logger);
        server.logger.release(true);
        let (mut lines, mut sum) = (0, 0);
        for line in server.logger.since(0) {
            let Some((_, told)) = line
                .text
                .split_once("Dropping event to ipc.client: 127.0.0.1:")
            else {
                continue;
            };
            let more = told
                .split_once(" (and ")
                .map_or("0", |(_, more)| more.trim_end_matches(" more like it)"));
            sum += 1 + more.parse::<usize>().expect("a number");
            lines += 1;
        }
        assert_eq!(sum, 3 * missed);
        assert!(lines <= first + 3, "{lines}");
    }
}
