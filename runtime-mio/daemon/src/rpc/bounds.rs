//! Limits on what clients can make an agent hold, and log lines about events that slow clients
//! miss.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use villein_core::Time;
use villein_core::log::Level;

use super::{Client, RpcServer, STRANGER};
use crate::limits::DESCRIPTORS_KEPT;
use crate::limits::{CLIENT_REQUESTS_BYTES_MAX, CLIENTS_GONE_MAX, CLIENTS_MAX};
use crate::rpc::socket::Peer;
use villein::internal::log::Journal;
use villein::internal::log::pace::{Kind, Pace, RateLimit};

/// Interval for retrying to log missed events.
const TELL: Duration = Duration::from_secs(1);
/// Kind and pace of the log lines about missed events.
const MISSED: RateLimit = RateLimit {
    kind: Kind::MissedEvent,
    pace: Pace::CAUSED,
};

/// Returns the maximum number of clients for a process that may open `descriptors` files.
pub(super) fn clients_max(descriptors: Option<u64>) -> usize {
    let Some(descriptors) = descriptors else {
        return CLIENTS_MAX;
    };
    let left = descriptors
        .saturating_sub(DESCRIPTORS_KEPT)
        .max(descriptors / 4);
    usize::try_from(left).map_or(CLIENTS_MAX, |left| left.min(CLIENTS_MAX))
}

/// Makes room for a new client by closing the oldest unauthenticated one, so that idle connections
/// cannot lock out others. Returns `false` if all clients are authenticated.
pub(super) fn make_room(
    clients: &mut BTreeMap<u64, Client>,
    left: &mut Vec<u64>,
    journal: &mut Journal,
) -> bool {
    let Some((&id, client)) = clients
        .iter()
        .find(|(_, client)| !client.session.is_admitted())
    else {
        return false;
    };
    let (peer, taken) = (client.peer, clients.len());
    journal.warn(format_args!(
        "agent.ipc: Closing client: {peer}: {STRANGER}, and {taken} are connected"
    ));
    clients.remove(&id);
    left.push(id);
    true
}

impl RpcServer {
    /// Closes the clients with the largest incomplete requests while the total exceeds
    /// [`CLIENT_REQUESTS_BYTES_MAX`].
    pub(crate) fn shed(&mut self, journal: &mut Journal) {
        let mut held: usize = self.clients.values().map(|client| client.held).sum();
        if held <= CLIENT_REQUESTS_BYTES_MAX {
            return;
        }
        let mut greedy = Vec::from_iter(self.clients.iter().map(|(&id, client)| (client.held, id)));
        greedy.sort();
        while held > CLIENT_REQUESTS_BYTES_MAX
            && let Some((bytes, id)) = greedy.pop()
        {
            held -= bytes;
            let problem = "there is no room for all that clients have begun to ask";
            self.dismiss(id, problem, journal);
        }
    }

    /// Logs how many events each client has missed, as far as the rate limit allows. Disconnected
    /// clients come first, the others take turns.
    pub(crate) fn tell_missed(&mut self, journal: &mut Journal) {
        while journal.has_room(MISSED)
            && let Some((peer, missed)) = self.gone.pop_front()
        {
            say_missed(peer, missed, journal);
        }
        let clients = self.clients.iter_mut();
        let mut waiting: Vec<_> = clients.filter(|(_, client)| client.missed > 0).collect();
        let next = waiting.partition_point(|(id, _)| **id <= self.told);
        waiting.rotate_left(next);
        for (&id, client) in waiting {
            if !journal.has_room(MISSED) {
                return;
            }
            say_missed(client.peer, mem::take(&mut client.missed), journal);
            self.told = id;
        }
    }

    /// Logs all missed events before the shutdown.
    pub(crate) fn tell_all_missed(&mut self, journal: &mut Journal) {
        let there = self
            .clients
            .values_mut()
            .map(|client| (client.peer, mem::take(&mut client.missed)));
        for (peer, missed) in self.gone.drain(..).chain(there) {
            say_missed(peer, missed, journal);
        }
    }

    /// Returns the time of the next attempt to log missed events.
    pub(super) fn tell_by(&self, now: Time) -> Option<Time> {
        let has_missed = self.clients.values().any(|client| client.missed > 0);
        (has_missed || !self.gone.is_empty()).then(|| now + TELL)
    }

    /// Stores how many events a disconnected client missed, until this can be logged. If the queue
    /// is full, the number is added to its last entry.
    pub(super) fn remember_gone(&mut self, client: &Client) {
        if client.missed == 0 {
            return;
        }
        let full = self.gone.len() >= CLIENTS_GONE_MAX;
        match self.gone.back_mut() {
            Some((_, missed)) if full => *missed += client.missed,
            Some(_) | None => self.gone.push_back((client.peer, client.missed)),
        }
    }
}

/// Logs how many events a client has missed.
fn say_missed(peer: Peer, missed: u64, journal: &mut Journal) {
    if missed > 0 {
        let line = format_args!("agent.ipc: Dropping event to ipc.client: {peer}");
        journal.log_at(MISSED, Level::Warn, missed, line);
    }
}

impl Client {
    /// Receives bytes of requests.
    pub(crate) fn receive(&mut self, bytes: &[u8]) {
        self.session.receive(bytes);
        self.held += bytes.len();
    }

    /// Resets the size of the incomplete request after a whole request has been read.
    pub(crate) fn note_request(&mut self) {
        self.held = 0;
    }

    /// Returns `true` if the client has sent more data while a request is pending. It is then not
    /// read from.
    pub(super) fn is_ahead(&self) -> bool {
        self.held > 0 && self.session.outstanding().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{HANDSHAKE, Server, perform};
    use super::*;
    use crate::rpc::protocol::{self as rpc, Request, StreamEvent};

    #[test]
    fn clients_leave_descriptors_to_the_rest_of_the_agent() {
        let known = [
            None,
            Some(1 << 20),
            Some(1_280),
            Some(1_024),
            Some(300),
            Some(100),
        ];
        assert_eq!(known.map(clients_max), [1_024, 1_024, 1_024, 768, 75, 25]);
    }

    #[test]
    fn of_clients_that_begin_to_ask_for_much_those_with_most_must_go() {
        let mut server = Server::new();
        let _peers = [(); 3].map(|()| server.connect());
        let receive = |server: &mut Server, id, bytes: usize| {
            server
                .rpc
                .client(id)
                .expect("is connected")
                .receive(&vec![0xdb; bytes]);
        };
        for (id, bytes) in [
            (0, 100),
            (1, CLIENT_REQUESTS_BYTES_MAX / 2),
            (2, CLIENT_REQUESTS_BYTES_MAX / 2 - 100),
        ] {
            receive(&mut server, id, bytes);
        }
        server.rpc.shed(&mut server.journal);
        assert_eq!(
            (server.rpc.ids(), server.lines("Closing client")),
            (vec![0, 1, 2], 0),
            "it is the limit"
        );
        receive(&mut server, 0, 1);
        server.rpc.shed(&mut server.journal);
        assert_eq!(
            (server.rpc.ids(), server.lines("there is no room")),
            (vec![0, 2], 1)
        );
        receive(&mut server, 2, CLIENT_REQUESTS_BYTES_MAX);
        server.rpc.client(2).expect("is connected").note_request();
        server.rpc.shed(&mut server.journal);
        assert_eq!(
            server.rpc.ids(),
            [0, 2],
            "the whole of a request is not in the way"
        );
    }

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
            kind: "member-join",
            members: Vec::new(),
        };
        let missed = 100;
        for _ in 0..rpc::RECORDS_MAX + missed {
            server.rpc.publish(&event, None, &mut server.journal);
        }
        let first = server.lines("Dropping event to ipc.client: ");
        assert!((60..70).contains(&first), "{first}");
        server.rpc.forget(1);
        server.rpc.tell_all_missed(&mut server.journal);
        server.journal.release(true);
        let (mut lines, mut sum) = (0, 0);
        for line in server.journal.since(0) {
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
