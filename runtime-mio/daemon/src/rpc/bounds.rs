//! Limits the number of RPC clients, and the memory of their incomplete requests.
//!
//! Upstream has neither limit (rpc.md 1). But each client takes a file descriptor, which gossip and
//! event handlers need too, and a request may be large and never end. At a limit, the server closes
//! the client that is most likely at fault: the oldest that has not authenticated, or the one with
//! the largest incomplete request.

use std::collections::BTreeMap;

use villein::internal::log::Logger;

use super::{Client, Eviction, RpcServer};
use crate::limits::{CLIENT_REQUESTS_BYTES_MAX, CLIENTS_MAX, DESCRIPTORS_KEPT};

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
    disconnected: &mut Vec<u64>,
    logger: &mut Logger,
) -> bool {
    let Some((&id, client)) = clients
        .iter()
        .find(|(_, client)| !client.session.is_admitted())
    else {
        return false;
    };
    let peer = client.peer;
    let reason = Eviction::Unauthenticated;
    let count = clients.len();
    logger.warn(format_args!(
        "agent.ipc: Closing client: {peer}: {reason}, and {count} are connected"
    ));
    clients.remove(&id);
    disconnected.push(id);
    true
}

impl RpcServer {
    /// Closes the clients with the largest incomplete requests while the total exceeds
    /// [`CLIENT_REQUESTS_BYTES_MAX`].
    pub(crate) fn limit_partial_requests(&mut self, logger: &mut Logger) {
        let mut total: usize = self
            .clients
            .values()
            .map(|client| client.partial_bytes)
            .sum();
        while total > CLIENT_REQUESTS_BYTES_MAX
            && let Some((&id, largest)) = self.clients.iter().max_by_key(|(_, it)| it.partial_bytes)
        {
            total -= largest.partial_bytes;
            self.evict(id, Eviction::PartialRequests, logger);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Server;
    use super::*;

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
        server.rpc.limit_partial_requests(&mut server.logger);
        assert_eq!(
            (server.rpc.ids(), server.lines("Closing client")),
            (vec![0, 1, 2], 0),
            "it is the limit"
        );
        receive(&mut server, 0, 1);
        server.rpc.limit_partial_requests(&mut server.logger);
        assert_eq!(
            (server.rpc.ids(), server.lines("there is no room")),
            (vec![0, 2], 1)
        );
        receive(&mut server, 2, CLIENT_REQUESTS_BYTES_MAX);
        server
            .rpc
            .client(2)
            .expect("is connected")
            .on_request_read();
        server.rpc.limit_partial_requests(&mut server.logger);
        assert_eq!(
            server.rpc.ids(),
            [0, 2],
            "the whole of a request is not in the way"
        );
    }
}
