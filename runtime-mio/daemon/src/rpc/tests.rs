use std::io::{self, Read as _, Write as _};

use mio::{Events, Poll};
use villein::internal::limits::LOG_LINES_MAX;
use villein_core::internal::limits;
use villein_core::{LamportTime, Level, QueryId, QueryKey};

use super::*;
use crate::limits::{
    CLIENT_CLOSE_MAX, CLIENT_GREETING_BYTES_MAX, CLIENT_GREETING_MAX, CLIENT_STALL_MAX,
    PROGRAM_BYTES_PER_TURN,
};
use crate::rpc_protocol::{self as rpc, Request, SessionAction, StreamEvent};

pub(super) struct Server {
    poll: Poll,
    pub(super) rpc: RpcServer,
    pub(super) logger: Logger,
}

impl Server {
    pub(super) fn new() -> Self {
        let poll = Poll::new().expect("a poll");
        let listener = RpcListener::open("127.0.0.1:0", poll.registry()).expect("listens");
        let rpc = RpcServer::new(listener, Vec::new());
        let logger = Logger::new(Box::new(io::sink()), Level::Err);
        Self { poll, rpc, logger }
    }

    /// Connects a client and accepts it.
    pub(super) fn connect(&mut self) -> std::net::TcpStream {
        let peer =
            std::net::TcpStream::connect(self.rpc.local_addr().expect("a port")).expect("connects");
        villein_testing::wait_for_events(&mut self.poll, &mut Events::with_capacity(8));
        self.rpc.listener_ready();
        self.rpc
            .accept(Time::ZERO, self.poll.registry(), &mut self.logger);
        peer
    }

    pub(super) fn lines(&self, part: &str) -> usize {
        self.logger
            .since(0)
            .filter(|line| line.text.contains(part))
            .count()
    }
}

/// Sends the client's session `requests` that it handles itself.
pub(super) fn perform(client: &mut Client, requests: &[Request]) {
    let mut peer = rpc::Client::new();
    for request in requests {
        client.session.receive(&peer.request(request).1);
    }
    while let Some(action) = client.session.next_action() {
        assert_eq!(action, SessionAction::MonitorStarted);
    }
    while client.session.next_output().is_some() {}
}

pub(super) const HANDSHAKE: Request = Request::Handshake {
    version: rpc::VERSION,
};

#[test]
fn a_client_too_many_is_refused_and_said_so() {
    let mut server = Server::new();
    server.rpc.clients_max = 2;
    let _peers = [(); 2].map(|()| server.connect());
    for id in [0, 1] {
        perform(server.rpc.client(id).expect("is connected"), &[HANDSHAKE]);
    }
    assert_eq!(
        (server.rpc.ids().len(), server.lines("Refused client")),
        (2, 0)
    );
    let mut third = server.connect();
    assert_eq!(
        (server.rpc.ids().len(), server.lines("Refused client")),
        (2, 1)
    );
    assert_eq!(third.read(&mut [0; 1]).ok(), Some(0), "it is closed");
}

#[test]
fn where_all_places_are_taken_the_oldest_that_is_not_admitted_gives_way() {
    let mut server = Server::new();
    server.rpc.auth = b"token".to_vec();
    server.rpc.clients_max = 3;
    let mut peers = vec![server.connect(), server.connect(), server.connect()];
    let token = Request::Auth {
        key: b"token".to_vec(),
    };
    perform(
        server.rpc.client(0).expect("is connected"),
        &[HANDSHAKE, token.clone()],
    );
    perform(server.rpc.client(1).expect("is connected"), &[HANDSHAKE]);
    peers.push(server.connect());
    assert_eq!(
        (server.rpc.ids(), server.lines("it does not say who it is")),
        (vec![0, 2, 3], 1)
    );
    assert_eq!(
        peers[1].read(&mut [0; 1]).ok(),
        Some(0),
        "it is closed, it has shown no token"
    );
    peers.push(server.connect());
    assert_eq!(server.rpc.ids(), [0, 3, 4]);
    for id in [3, 4] {
        perform(
            server.rpc.client(id).expect("is connected"),
            &[HANDSHAKE, token.clone()],
        );
    }
    peers.push(server.connect());
    assert_eq!(
        (server.rpc.ids(), server.lines("Refused client")),
        (vec![0, 3, 4], 1),
        "all are admitted"
    );
    assert_eq!(server.rpc.take_disconnected(), [1, 2]);
}

#[test]
fn after_patterns_of_a_turn_those_behind_their_client_come_first_in_the_next() {
    let mut server = Server::new();
    let _peers = [(); 4].map(|()| server.connect());
    server.rpc.budget.charge(0, PROGRAM_BYTES_PER_TURN - 1);
    assert_eq!(
        (server.rpc.budget.is_spent(), server.rpc.ids()),
        (false, vec![0, 1, 2, 3])
    );
    server.rpc.budget.charge(1, 1);
    assert!(server.rpc.budget.is_spent());
    server.rpc.budget.renew();
    assert_eq!(
        (server.rpc.budget.is_spent(), server.rpc.ids()),
        (false, vec![2, 3, 0, 1])
    );
    server.rpc.budget.charge(3, PROGRAM_BYTES_PER_TURN);
    assert_eq!(server.rpc.ids(), [0, 1, 2, 3]);
}

#[test]
fn who_does_not_say_who_it_is_must_go_and_who_did_may_be_silent() {
    let mut server = Server::new();
    let _peers = [(); 2].map(|()| server.connect());
    perform(server.rpc.client(0).expect("is connected"), &[HANDSHAKE]);
    let end = Time::ZERO + CLIENT_GREETING_MAX;
    assert_eq!(
        server.rpc.client(1).expect("is connected").timeout_at(),
        Some(end)
    );
    for (now, left) in [
        (end.previous(), vec![0, 1]),
        (end, vec![0]),
        (end + CLIENT_STALL_MAX, vec![0]),
    ] {
        server.rpc.flush(now, &mut server.logger);
        assert_eq!(server.rpc.ids(), left);
    }
    assert_eq!(server.lines("Closing client"), 1);
}

#[test]
fn who_says_much_and_not_who_it_is_must_go() {
    let mut server = Server::new();
    let mut buffer = vec![0; 2 * CLIENT_GREETING_BYTES_MAX];
    let mut peers = [(); 2].map(|()| server.connect());
    perform(server.rpc.client(1).expect("is connected"), &[HANDSHAKE]);
    for peer in &mut peers {
        peer.write_all(&vec![0x90; buffer.len()]).expect("is sent");
        peer.shutdown(std::net::Shutdown::Write).expect("ends");
    }
    let read = [0, 1].map(|id| {
        let mut taken = 0;
        loop {
            let client = server.rpc.client(id).expect("is connected");
            client.readable = true;
            match client.read(&mut buffer) {
                Input::Bytes(len) => taken += len,
                Input::Nothing => {}
                Input::End => return (taken, "the end"),
                Input::TooMuch => return (taken, "too much"),
                Input::Gone => return (taken, "gone"),
            }
        }
    });
    assert_eq!(
        read,
        [
            (CLIENT_GREETING_BYTES_MAX, "too much"),
            (buffer.len(), "the end")
        ]
    );
    server.rpc.reject(0, &mut server.logger);
    assert_eq!(
        (server.rpc.ids(), server.lines("it does not say who it is")),
        (vec![1], 1)
    );
}

#[test]
fn who_takes_nothing_for_long_must_go_and_who_takes_a_little_may_stay() {
    let mut server = Server::new();
    let mut peer = server.connect();
    let client = server.rpc.client(0).expect("is connected");
    perform(client, &[HANDSHAKE]);
    let record = QueryRecord::Response {
        from: b"n1".to_vec(),
        payload: Some(vec![b'x'; 1 << 20]),
    };
    // Writes until the socket buffer is full.
    let fill = |client: &mut Client| {
        client.writable = true;
        client.flush().expect("is taken or waits");
        while !client.has_output() {
            client.session.query_record(7, &record);
            client.flush().expect("is taken or waits");
        }
        client.written
    };
    let start = Time::from_millis(1);
    let written = fill(server.rpc.client(0).expect("is connected"));
    server.rpc.flush(start, &mut server.logger);
    peer.read_exact(&mut vec![0; usize::try_from(written).expect("fits")])
        .expect("takes some");
    // The socket has room again once the peer's acknowledgements have arrived.
    villein_testing::wait_until(|| fill(server.rpc.client(0).expect("is connected")) > written);
    server
        .rpc
        .flush(start + CLIENT_STALL_MAX, &mut server.logger);
    assert_eq!(server.rpc.ids(), [0], "it has taken something");
    server.rpc.flush(
        start + CLIENT_STALL_MAX + CLIENT_STALL_MAX,
        &mut server.logger,
    );
    assert_eq!(
        (server.rpc.ids().len(), server.lines("it takes nothing")),
        (0, 1)
    );
}

#[test]
fn a_slow_monitor_loses_lines_and_that_is_said_once() {
    let mut server = Server::new();
    let _peer = server.connect();
    let client = server.rpc.client(0).expect("is connected");
    perform(
        client,
        &[
            HANDSHAKE,
            Request::Monitor {
                level: b"info".to_vec(),
            },
        ],
    );
    client.start_monitor(server.logger.next());
    for round in 0..3 {
        for _ in 0..LOG_LINES_MAX - 2 {
            server.logger.info(format_args!("agent: noise"));
        }
        server.rpc.feed_monitors(&mut server.logger);
        assert_eq!(
            server.lines("Dropping logs to ipc.client: 127.0.0.1:"),
            usize::from(round > 0),
            "{round}"
        );
    }
    let client = server.rpc.client(0).expect("is connected");
    while client.session.next_output().is_some() {}
    server.logger.info(format_args!("agent: back"));
    server.rpc.feed_monitors(&mut server.logger);
    let client = server.rpc.client(0).expect("is connected");
    assert!(
        client.session.has_output() && !client.is_losing_lines,
        "it keeps up again"
    );
}

#[test]
fn a_slow_stream_loses_the_newest_events_and_each_is_said() {
    let mut server = Server::new();
    let _peer = server.connect();
    let client = server.rpc.client(0).expect("is connected");
    perform(
        client,
        &[
            HANDSHAKE,
            Request::Stream {
                kind: b"*".to_vec(),
            },
        ],
    );
    let event = StreamEvent::Members {
        kind: villein_core::MemberEventKind::Join,
        members: Vec::new(),
    };
    // While its socket has room, a burst loses nothing.
    for is_writable in [true, false] {
        let client = server.rpc.client(0).expect("is connected");
        client.flush().expect("writes");
        client.writable = is_writable;
        for _ in 0..rpc::RECORDS_MAX + 2 {
            server.rpc.publish(&event, None, &mut server.logger);
        }
    }
    assert_eq!(server.lines("Dropping event to ipc.client: 127.0.0.1:"), 2);
}

#[test]
fn a_slow_asker_loses_answers_but_not_the_end_and_each_is_said() {
    let mut server = Server::new();
    let _peer = server.connect();
    let answer = QueryRecord::Response {
        from: b"n1".to_vec(),
        payload: Some(vec![b'x'; 1 << 20]),
    };
    for _ in 0..11 {
        server.rpc.query_record(0, 7, &answer, &mut server.logger);
    }
    server
        .rpc
        .query_record(0, 7, &QueryRecord::Done, &mut server.logger);
    assert_eq!(
        server.lines("Dropping query record to ipc.client: 127.0.0.1:"),
        2
    );
    let client = server.rpc.client(0).expect("is connected");
    let waiting = std::iter::from_fn(|| client.session.next_output()).count();
    assert_eq!(waiting, 9 + 1, "less than ten of them fit into the bound");
}

#[test]
fn ids_of_queries_are_remembered_up_to_a_bound() {
    let mut server = Server::new();
    let _peer = server.connect();
    let client = server.rpc.client(0).expect("is connected");
    perform(
        client,
        &[
            HANDSHAKE,
            Request::Stream {
                kind: b"query".to_vec(),
            },
        ],
    );
    let event = StreamEvent::Query {
        ltime: 1,
        name: b"q".to_vec(),
        payload: None,
    };
    let key = |ltime| QueryKey {
        ltime: LamportTime(ltime),
        id: QueryId(0),
    };
    let last = limits::QUERIES_OPEN_MAX as u64 + 1;
    for ltime in 1..=last {
        server
            .rpc
            .publish(&event, Some(key(ltime)), &mut server.logger);
        let client = server.rpc.client(0).expect("is connected");
        while client.session.next_output().is_some() {}
    }
    let client = server.rpc.client(0).expect("is connected");
    assert_eq!(
        [1, 2, last, last + 1].map(|id| client.query(id)),
        [None, Some(key(2)), Some(key(last)), None]
    );
}

#[test]
fn a_client_that_is_closed_gets_what_it_is_owed_and_not_for_ever() {
    let mut server = Server::new();
    let mut peer = server.connect();
    let client = server.rpc.client(0).expect("is connected");
    client
        .session
        .receive(&rpc::Client::new().request(&HANDSHAKE).1);
    assert_eq!(client.session.next_action(), None);
    client.close(Time::ZERO);
    client.writable = false;
    server.rpc.flush(Time::ZERO, &mut server.logger);
    assert_eq!(
        server.rpc.deadline(Time::ZERO),
        Some(Time::ZERO + CLIENT_CLOSE_MAX)
    );
    server.rpc.client_ready(0, false, true);
    server.rpc.flush(Time::ZERO, &mut server.logger);
    assert!(server.rpc.ids().is_empty());
    let mut reply = Vec::new();
    peer.read_to_end(&mut reply).expect("is sent");
    assert!(!reply.is_empty());
    let _peer = server.connect();
    let client = server.rpc.client(1).expect("is connected");
    client
        .session
        .receive(&rpc::Client::new().request(&HANDSHAKE).1);
    assert_eq!(client.session.next_action(), None);
    client.close(Time::ZERO);
    client.writable = false;
    server
        .rpc
        .flush(Time::ZERO + CLIENT_CLOSE_MAX, &mut server.logger);
    assert!(server.rpc.ids().is_empty());
}
