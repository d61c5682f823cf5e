//! Tests of streams, on loopback.

use super::*;
use mio::net::TcpListener;
use mio::{Events, Poll};
use std::time::Duration;

use crate::os::listener::{Listener, accept_tcp};
use crate::os::tokens;

struct Pair {
    poll: Poll,
    streams: Streams,
    peer: std::net::TcpStream,
    id: StreamId,
}

const OURS: StreamId = StreamId(2);
const FAR: Time = Time::MAX;

/// A connected stream and its remote end.
fn pair() -> Pair {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("binds");
    let mut poll = Poll::new().expect("a poll");
    let mut streams = Streams::default();
    streams
        .connect(
            OURS,
            listener.local_addr().expect("is bound"),
            poll.registry(),
        )
        .expect("begins");
    streams
        .write(OURS, b"hello".as_slice().into())
        .expect("waits for the connection");
    let (peer, _) = listener.accept().expect("connects");
    assert_eq!(
        wait(&mut poll, |_| streams.writable(OURS)),
        StreamEvent::Connected
    );
    Pair {
        poll,
        streams,
        peer,
        id: OURS,
    }
}

/// Polls until `each` returns something.
#[track_caller]
fn wait<T>(poll: &mut Poll, mut each: impl FnMut(bool) -> Option<T>) -> T {
    let mut events = Events::with_capacity(8);
    for _ in 0..1_000 {
        villein_testing::wait_for_events(poll, &mut events);
        assert!(!events.is_empty(), "nothing happens");
        for event in &events {
            if let Some(found) = each(event.is_readable()) {
                return found;
            }
        }
    }
    panic!("it never comes");
}

#[test]
fn frames_queued_before_the_connection_arrive_in_order() {
    let Pair {
        mut streams,
        mut peer,
        id,
        ..
    } = pair();
    streams
        .write(id, b" world".as_slice().into())
        .expect("writes");
    streams.finish(id, FAR);
    let mut text = String::new();
    peer.read_to_string(&mut text).expect("arrives");
    assert_eq!(text, "hello world");
    assert!(streams.open.is_empty());
}

#[test]
fn bytes_and_the_end_of_a_stream_are_told_once() {
    let Pair {
        mut poll,
        mut streams,
        mut peer,
        id,
    } = pair();
    peer.write_all(b"answer").expect("sends");
    peer.shutdown(Shutdown::Write).expect("closes");
    let mut buffer = [0; 64];
    let mut seen = Vec::new();
    while seen.len() < 2 {
        match streams.read(&mut buffer) {
            Some(arrival) => seen.push(arrival),
            None => wait(&mut poll, |readable| readable.then(|| streams.readable(id))),
        }
    }
    assert_eq!(
        seen,
        [
            Arrival::Bytes(id, 6),
            Arrival::Stream(id, StreamEvent::Closed)
        ]
    );
    streams.readable(id);
    assert!(!streams.is_ready(), "an ended stream is not read again");
}

#[test]
fn a_refused_connection_says_so() {
    let addr = SocketAddr::from(([127, 0, 0, 1], 1));
    let mut poll = Poll::new().expect("a poll");
    let mut streams = Streams::default();
    if let Err(error) = streams.connect(OURS, addr, poll.registry()) {
        assert_eq!(error, StreamError::Refused);
        return;
    }
    assert_eq!(
        wait(&mut poll, |_| streams.writable(OURS)),
        StreamEvent::Failed(StreamError::Refused)
    );
    assert!(streams.open.is_empty());
}

#[cfg_attr(windows, ignore = "Wine reports a reset as the end of the stream")]
#[test]
fn a_reset_is_told_with_its_reason() {
    let Pair {
        mut poll,
        mut streams,
        peer,
        id,
    } = pair();
    socket2::SockRef::from(&peer)
        .set_linger(Some(Duration::ZERO))
        .expect("resets");
    drop(peer);
    wait(&mut poll, |readable| readable.then(|| streams.readable(id)));
    let failed = StreamEvent::Failed(StreamError::Reset);
    assert_eq!(streams.read(&mut [0; 8]), Some(Arrival::Stream(id, failed)));
}

/// Writes large frames until three are queued, and returns how many bytes the socket has taken.
/// Winsock takes up to two sends of any size.
fn fill(streams: &mut Streams, id: StreamId) -> usize {
    let mut total = 0;
    while streams.open[&id].frames.len() < 3 {
        let frame = vec![7; 6 << 20];
        total += frame.len();
        streams.write(id, frame.into()).expect("is queued");
    }
    total - unsent(streams, id)
}

fn unsent(streams: &Streams, id: StreamId) -> usize {
    streams.open[&id].unwritten()
}

#[test]
fn a_peer_that_takes_nothing_is_given_up_at_the_deadline() {
    let Pair {
        mut streams,
        peer,
        id,
        ..
    } = pair();
    fill(&mut streams, id);
    let by = Time::from_millis(5);
    streams.finish(id, by);
    assert_eq!(streams.deadline(), Some(by));
    streams.expire(by.previous(), FAR);
    assert_eq!(streams.deadline(), Some(by));
    // The buffers of the system may still grow a few times.
    (0..20).for_each(|_| streams.expire(by, by));
    assert!(streams.open.is_empty());
    drop(peer);
}

#[test]
fn a_peer_that_reads_slowly_gets_more_time() {
    let Pair {
        mut poll,
        mut streams,
        mut peer,
        id,
    } = pair();
    let sent = fill(&mut streams, id);
    let (by, next) = (Time::from_millis(5), Time::from_millis(10));
    streams.finish(id, by);
    let before = unsent(&streams, id);
    peer.read_exact(&mut vec![0; sent]).expect("arrives");
    wait(&mut poll, |_| {
        streams.writable(id);
        (unsent(&streams, id) < before).then_some(())
    });
    streams.expire(by, next);
    assert_eq!(streams.deadline(), Some(next));
}

#[test]
fn bytes_that_had_to_wait_are_reported_when_the_socket_takes_them() {
    let Pair {
        mut poll,
        mut streams,
        mut peer,
        id,
    } = pair();
    streams.sent.clear();
    let sent = fill(&mut streams, id);
    assert_eq!(streams.sent, []);
    let before = unsent(&streams, id);
    peer.read_exact(&mut vec![0; sent]).expect("arrives");
    wait(&mut poll, |_| {
        streams.writable(id);
        (!streams.sent.is_empty()).then_some(())
    });
    assert_eq!(streams.sent, [(id, before - unsent(&streams, id))]);
}

/// Streams that never finish connecting, so that all written data stays queued. Their ids are
/// 2, 4, 6 and so on.
struct Waiting {
    streams: Streams,
    poll: Poll,
    listeners: Vec<std::net::TcpListener>,
    next: u64,
}

impl Waiting {
    fn new<const N: usize>(hosts: [&str; N]) -> Self {
        let bind = |host| std::net::TcpListener::bind(format!("{host}:0")).expect("binds");
        let listeners = hosts.map(bind).into();
        Self {
            streams: Streams::default(),
            poll: Poll::new().expect("a poll"),
            listeners,
            next: 0,
        }
    }

    fn connect(&mut self, host: usize) -> StreamId {
        self.next += 2;
        let to = self.listeners[host].local_addr().expect("is bound");
        self.streams
            .connect(StreamId(self.next), to, self.poll.registry())
            .expect("begins");
        StreamId(self.next)
    }

    /// Creates a finished stream with queued data.
    fn finishing(&mut self, host: usize, bytes: usize) -> StreamId {
        let id = self.connect(host);
        self.write(id, bytes).expect("is queued");
        self.streams.finish(id, FAR);
        id
    }

    fn write(&mut self, id: StreamId, bytes: usize) -> Result<(), StreamError> {
        self.streams.write(id, vec![0; bytes].into())
    }

    fn is_open(&self, id: StreamId) -> bool {
        self.streams.open.contains_key(&id)
    }
}

const NO_ROOM: Result<(), StreamError> = Err(StreamError::Other(NO_BUFFER_SPACE));

#[test]
fn what_waits_for_a_slow_peer_is_bounded() {
    let mut waiting = Waiting::new(["127.0.0.1"]);
    let id = waiting.connect(0);
    assert_eq!(waiting.write(id, limits::STREAM_BYTES_MAX), Ok(()));
    assert_eq!(waiting.write(id, 1), NO_ROOM);
    assert!(!waiting.is_open(id));
}

#[test]
fn what_waits_for_all_peers_is_bounded_and_the_greediest_loses_first() {
    if !villein_testing::has_loopback_aliases() {
        return;
    }
    let mut waiting = Waiting::new(["127.0.0.1", "127.0.0.2"]);
    let part = STREAMS_QUEUED_BYTES_MAX / 4;
    let [older, newer] = [(); 2].map(|()| waiting.finishing(0, part));
    let modest = waiting.finishing(1, part);
    let active = waiting.connect(1);
    assert_eq!(
        (
            waiting.write(active, part),
            std::mem::take(&mut waiting.streams.shed)
        ),
        (Ok(()), 0),
        "the limit is reached"
    );
    assert_eq!(
        (
            waiting.write(active, 1),
            std::mem::take(&mut waiting.streams.shed)
        ),
        (Ok(()), 1)
    );
    assert_eq!(
        [older, newer, modest, active].map(|id| waiting.is_open(id)),
        [true, false, true, true]
    );
    // A write to an unfinished stream fails once no finished stream is left to close.
    let others = [(); 3].map(|()| waiting.connect(0));
    for id in others {
        assert_eq!(waiting.write(id, part - 1), Ok(()));
    }
    assert_eq!(
        [older, modest].map(|id| waiting.is_open(id)),
        [false, false]
    );
    assert_eq!(
        (waiting.streams.queued(), waiting.write(others[0], 2)),
        (STREAMS_QUEUED_BYTES_MAX - 2, Ok(()))
    );
    assert_eq!(waiting.write(others[1], 1), NO_ROOM);
    assert!(waiting.is_open(active) && waiting.is_open(others[0]) && !waiting.is_open(others[1]));
}

#[test]
fn streams_that_finish_are_bounded() {
    let _files = villein_testing::lock_many_files();
    if !villein_testing::has_loopback_aliases() {
        return;
    }
    let mut waiting = Waiting::new(["127.0.0.1", "127.0.0.2"]);
    let modest = waiting.finishing(1, 1);
    let greedy: Vec<_> = (1..STREAMS_FINISHING_MAX)
        .map(|_| waiting.finishing(0, 1))
        .collect();
    assert_eq!(
        (
            waiting.streams.open.len(),
            std::mem::take(&mut waiting.streams.shed)
        ),
        (STREAMS_FINISHING_MAX, 0)
    );
    let beyond = waiting.finishing(0, 1);
    assert_eq!(
        (
            waiting.streams.open.len(),
            std::mem::take(&mut waiting.streams.shed)
        ),
        (STREAMS_FINISHING_MAX, 1)
    );
    assert!(
        !waiting.is_open(beyond)
            && waiting.is_open(modest)
            && greedy.iter().all(|id| waiting.is_open(*id))
    );
}

#[test]
fn accepted_streams_have_odd_ids() {
    let mut poll = Poll::new().expect("a poll");
    let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("binds");
    socket.set_nonblocking(true).expect("does not block");
    let addr = socket.local_addr().expect("is bound");
    let mut listener = Listener::new(
        TcpListener::from_std(socket),
        accept_tcp,
        poll.registry(),
        tokens::Source::Listener.token(),
    )
    .expect("registers");
    let _peers = [addr; 2].map(|addr| std::net::TcpStream::connect(addr).expect("connects"));
    let mut streams = Streams::default();
    let mut ids = Vec::new();
    while ids.len() < 2 {
        wait(&mut poll, Some);
        listener.set_ready();
        assert_eq!(listener.deadline(Time::ZERO), Some(Time::ZERO));
        listener.accept(Time::ZERO, |accepted| {
            let (socket, from) = accepted.expect("connects");
            ids.push(
                streams
                    .accepted(socket, from, poll.registry())
                    .expect("registers"),
            );
        });
    }
    assert_eq!(ids, [StreamId(1), StreamId(3)]);
    assert_eq!(listener.deadline(Time::ZERO), None);
}
