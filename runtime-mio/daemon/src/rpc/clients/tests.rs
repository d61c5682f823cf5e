//! Tests of the service for RPC clients.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;

use villein::internal::driver::parts::Polled;
use villein::internal::limits::CLIENT_GOODBYE_MAX;
use villein_core::internal::limits;
use villein_testing::settle;

use super::*;
use crate::limits::SEARCHES_MAX;
use crate::rpc::search::tests::among;
use crate::rpc_protocol::{self as rpc, Incoming, QueryRecord, Request};
use crate::start::tests::{TestAgent, agent, wake};

/// Lets the clients have their turn.
pub(crate) fn serve(agent: &mut TestAgent) {
    let now = agent.now();
    while agent.call(now, |parts, context| parts.serve_clients(context)) == Polled::AwaitsReply {}
}

/// Returns the number of commands that wait for a reply.
fn unanswered(agent: &mut TestAgent) -> usize {
    agent.call(agent.now(), |_, context| context.tickets().count())
}

/// Connects a client that sends `requests` after its handshake.
pub(crate) fn client_of(agent: &mut TestAgent, requests: &[Request]) -> TcpStream {
    let mut client = rpc::Client::new();
    let mut bytes = client
        .request(&Request::Handshake {
            version: rpc::VERSION,
        })
        .1;
    for request in requests {
        bytes.extend(client.request(request).1);
    }
    let mut stream = TcpStream::connect(agent.parts.rpc_addr().expect("a port")).expect("connects");
    stream.write_all(&bytes).expect("is sent");
    settle();
    wake(agent);
    stream
}

#[cfg_attr(
    windows,
    ignore = "a listener reports no second connection before it has accepted the first"
)]
#[test]
fn patterns_of_so_many_bytes_are_compiled_in_one_turn_and_the_rest_waits() {
    let mut agent = agent();
    let name = ".{1000}".repeat(70).into_bytes();
    let heavy = Request::MembersFiltered {
        tags: Vec::new(),
        status: Vec::new(),
        name,
        encodings: false,
        details: None,
    };
    let requests = [heavy.clone(), heavy.clone(), heavy];
    let streams = [(); 4].map(|()| client_of(&mut agent, &requests));
    let mut turns = 0;
    let is_waiting = |agent: &mut TestAgent| {
        let ids = agent.parts.clients.rpc.ids();
        ids.into_iter().any(|id| {
            agent
                .parts
                .clients
                .rpc
                .client(id)
                .is_some_and(|client| client.postponed.is_some())
        })
    };
    loop {
        serve(&mut agent);
        turns += 1;
        if !is_waiting(&mut agent) {
            break;
        }
        assert_eq!(
            agent.parts.clients.rpc.deadline(Time::ZERO),
            Some(Time::ZERO),
            "the next turn is at once"
        );
    }
    assert!(
        (4..=12).contains(&turns),
        "at most a few of the 12 in each: {turns}"
    );
    assert_eq!(agent.parts.clients.rpc.ids().len(), streams.len());
}

#[cfg_attr(
    windows,
    ignore = "a listener reports no second connection before it has accepted the first"
)]
#[test]
fn so_many_searches_are_under_way_at_one_time_and_others_wait_but_nobody_waits_with_something_else()
{
    let _files = villein_testing::lock_many_files();
    let mut agent = agent();
    let filtered = Request::MembersFiltered {
        tags: Vec::new(),
        status: Vec::new(),
        name: b"t1".to_vec(),
        encodings: false,
        details: None,
    };
    let streams =
        [(); SEARCHES_MAX + 1].map(|()| client_of(&mut agent, std::slice::from_ref(&filtered)));
    serve(&mut agent);
    let ids = agent.parts.clients.rpc.ids();
    let (&last, searching) = ids.split_last().expect("they are connected");
    for &id in searching {
        agent
            .parts
            .clients
            .rpc
            .client(id)
            .expect("is there")
            .postponed = Some(Work::Search(among(10_000)));
    }
    agent
        .parts
        .clients
        .rpc
        .client(last)
        .expect("is there")
        .postponed = Some(Work::Request(filtered));
    let other = client_of(&mut agent, &[Request::Stats]);
    let mut turns = 0;
    loop {
        serve(&mut agent);
        turns += 1;
        let mut is_under_way = |id: u64| match &agent
            .parts
            .clients
            .rpc
            .client(id)
            .expect("is there")
            .postponed
        {
            Some(Work::Search(_)) => true,
            Some(Work::Request(_)) | None => false,
        };
        let under_way = searching.iter().filter(|&&id| is_under_way(id)).count();
        if turns == 1 {
            other.set_nonblocking(true).expect("is a socket");
            settle();
            assert!(
                (&other).read(&mut [0; 64]).is_ok(),
                "who asks for something else has it at once"
            );
        }
        if under_way < SEARCHES_MAX {
            break;
        }
        assert!(
            agent
                .parts
                .clients
                .rpc
                .client(last)
                .expect("is there")
                .postponed
                .is_some(),
            "turn {turns}"
        );
        assert_eq!(
            agent.parts.clients.rpc.deadline(Time::ZERO),
            Some(Time::ZERO),
            "the next turn is at once"
        );
    }
    assert!(turns > SEARCHES_MAX, "{turns}");
    while agent
        .parts
        .clients
        .rpc
        .client(last)
        .expect("is there")
        .postponed
        .is_some()
    {
        serve(&mut agent);
        turns += 1;
        assert!(turns < 10_000, "it has its turn in the end");
    }
    drop(streams);
}

#[test]
fn queries_of_a_client_that_is_gone_are_ended() {
    let mut agent = agent();
    let year = 365 * 24 * 3_600 * 1_000_000_000;
    let query = Request::Query(rpc::Query {
        name: b"q".to_vec(),
        timeout: year,
        ..rpc::Query::default()
    });
    let requests = vec![query; CLIENT_ACTIONS_PER_TURN];
    // Enough rounds to exceed the limit of running queries if any query stayed.
    for round in 0..=limits::QUERIES_RUNNING_MAX / CLIENT_ACTIONS_PER_TURN {
        let stream = client_of(&mut agent, &requests);
        serve(&mut agent);
        assert_eq!(unanswered(&mut agent), requests.len(), "round {round}");
        drop(stream);
        // A process that another test is starting can keep the socket open for a moment.
        villein_testing::wait_until(|| {
            wake(&mut agent);
            serve(&mut agent);
            serve(&mut agent);
            agent.parts.clients.rpc.ids().is_empty()
        });
        assert_eq!(unanswered(&mut agent), 0, "round {round}");
    }
    let stream = client_of(&mut agent, &requests);
    serve(&mut agent);
    assert_eq!(unanswered(&mut agent), requests.len(), "there is room");
    drop(stream);
}

#[test]
fn requests_per_turn_are_limited() {
    let mut agent = agent();
    for (sent, served) in [
        (CLIENT_ACTIONS_PER_TURN, [CLIENT_ACTIONS_PER_TURN; 2]),
        (
            CLIENT_ACTIONS_PER_TURN + 1,
            [CLIENT_ACTIONS_PER_TURN, CLIENT_ACTIONS_PER_TURN + 1],
        ),
    ] {
        let mut stream = client_of(&mut agent, &vec![Request::Stats; sent]);
        let mut client = rpc::Client::new();
        client.request(&Request::Handshake {
            version: rpc::VERSION,
        });
        for _ in 0..sent {
            client.request(&Request::Stats);
        }
        let mut replies = 0;
        for wanted in served {
            serve(&mut agent);
            settle();
            stream.set_nonblocking(true).expect("does not block");
            let mut buffer = vec![0; 1 << 16];
            loop {
                match stream.read(&mut buffer) {
                    Ok(len) => client.receive(&buffer[..len]),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => panic!("{error}"),
                }
            }
            while let Some(Incoming::Reply { .. }) = client.next_incoming().expect("the protocol") {
                replies += 1;
            }
            assert_eq!(replies, 1 + wanted, "of {sent} and the handshake");
        }
    }
}

#[test]
fn at_the_end_clients_have_a_moment_to_read_what_they_are_owed() {
    let mut agent = agent();
    let _stream = client_of(&mut agent, &[]);
    serve(&mut agent);
    let before = agent.now();
    agent.close_clients();
    assert!(
        agent.now().since(before) < CLIENT_GOODBYE_MAX,
        "nobody is owed anything"
    );
    owe(&mut agent);
    let before = agent.now();
    agent.close_clients();
    assert!(
        agent.now().since(before) >= CLIENT_GOODBYE_MAX && agent.parts.clients.rpc.has_output()
    );
}

#[cfg(target_os = "linux")]
#[test]
fn a_signal_does_not_shorten_the_wait_for_clients() {
    use rustix::process::{Pid, Signal, kill_process};

    let mut agent = agent();
    let _stream = client_of(&mut agent, &[]);
    serve(&mut agent);
    owe(&mut agent);
    signal_hook::flag::register(Signal::URG.as_raw(), std::sync::Arc::default()).unwrap();
    // Linux delivers a signal to the thread whose id it was sent to.
    let path = std::fs::read_link("/proc/thread-self").unwrap();
    let id = path.file_name().unwrap().to_string_lossy().parse().unwrap();
    let (done, waiting) = std::sync::mpsc::sync_channel(1);
    let sender = std::thread::spawn(move || {
        while waiting.recv_timeout(CLIENT_GOODBYE_MAX / 10).is_err() {
            kill_process(Pid::from_raw(id).unwrap(), Signal::URG).unwrap();
        }
    });
    let before = agent.now();
    agent.close_clients();
    let waited = agent.now().since(before);
    done.send(()).unwrap();
    sender.join().unwrap();
    assert!(waited >= CLIENT_GOODBYE_MAX, "{waited:?}");
}

#[test]
fn only_a_confirmed_event_is_sent_again_after_a_move() {
    for is_confirmed in [true, false] {
        let mut agent = agent();
        let _stream = client_of(&mut agent, &[]);
        serve(&mut agent);
        let pending = Pending {
            client: 0,
            seq: 1,
            request: Request::Event {
                name: b"booted".to_vec(),
                payload: None,
                coalesce: false,
                awaits_join: false,
            },
            is_confirmed: is_confirmed.into(),
        };
        let clock = |agent: &mut TestAgent| agent.call(agent.now(), |_, it| it.node.event_time());
        let before = clock(&mut agent);
        agent.call(agent.now(), |parts, context| {
            parts.clients.on_lost_command(context, &pending)
        });
        assert_eq!(clock(&mut agent) > before, is_confirmed);
    }
}

/// Queues more data for the first client than its socket accepts.
pub(crate) fn owe(agent: &mut TestAgent) {
    let record = QueryRecord::Response {
        from: b"n1".to_vec(),
        payload: Some(vec![b'x'; 1 << 20]),
    };
    let client = agent.parts.clients.rpc.client(0).expect("is connected");
    while !client.has_output() {
        client.session.query_record(7, &record);
        client.flush().expect("is taken or waits");
    }
    // The socket may take more later, when its data has been delivered or its buffers have grown.
    for _ in 0..8 {
        client.session.query_record(7, &record);
    }
}
