//! TCP streams for gossip, each with a bounded queue of frames to write.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Shutdown, SocketAddr};

use mio::Registry;
use mio::net::TcpStream;
use villein_core::Time;
use villein_core::io::{StreamError, StreamEvent, StreamId};
use villein_core::limits;

use crate::gossip::Arrival;
use crate::limits::{STREAMS_FINISHING_MAX, STREAMS_QUEUED_BYTES_MAX};
use crate::os::address::connectable;
use crate::os::errors::attempt;
use crate::os::{sockets, tokens};

/// All gossip streams.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    open: BTreeMap<StreamId, Stream>,
    /// Streams whose sockets may have data to read.
    ready: VecDeque<StreamId>,
    /// Number of entries of `ready` up to the newest accepted stream, which has not been read yet.
    unread: usize,
    accepted: u64,
    /// Finished streams that were closed early to stay within the limits, since this was last
    /// logged.
    pub(super) shed: u64,
}

#[derive(Debug)]
struct Stream {
    socket: TcpStream,
    peer: IpAddr,
    connecting: bool,
    frames: VecDeque<Box<[u8]>>,
    /// Bytes of the first frame that are already written.
    written: usize,
    queued: usize,
    readable: bool,
    read_closed: bool,
    /// Set once the core has finished the stream. It is closed when all frames are written, or at
    /// this time unless it has made progress.
    finish_by: Option<Time>,
    /// Set if the socket has taken bytes since `finish_by` was set.
    has_written: bool,
}

impl Streams {
    /// Registers an accepted socket. The id of its stream is odd. It counts as readable, because
    /// its request may be there already.
    pub(crate) fn accepted(
        &mut self,
        socket: TcpStream,
        from: SocketAddr,
        registry: &Registry,
    ) -> io::Result<StreamId> {
        let id = StreamId(self.accepted * 2 + 1);
        self.add(id, Stream::new(socket, from.ip(), false), registry)?;
        self.accepted += 1;
        self.readable(id);
        self.unread = self.ready.len();
        Ok(id)
    }

    /// Returns `true` if an accepted stream has not been read yet.
    pub(crate) const fn has_unread(&self) -> bool {
        self.unread > 0
    }

    /// Opens a stream to `to`.
    pub(crate) fn connect(
        &mut self,
        id: StreamId,
        to: SocketAddr,
        registry: &Registry,
    ) -> Result<(), StreamError> {
        let socket = TcpStream::connect(connectable(to)).map_err(|error| stream_error(&error))?;
        sockets::keep_alive(&socket);
        self.add(id, Stream::new(socket, to.ip(), true), registry)
            .map_err(|error| stream_error(&error))
    }

    fn add(&mut self, id: StreamId, mut stream: Stream, registry: &Registry) -> io::Result<()> {
        tokens::Source::Stream(id).watch(&mut stream.socket, registry)?;
        self.open.insert(id, stream);
        Ok(())
    }

    /// Queues a frame and writes as much as the socket accepts.
    pub(crate) fn write(&mut self, id: StreamId, frame: Box<[u8]>) -> Result<(), StreamError> {
        let Some(stream) = self.open.get_mut(&id) else {
            return Ok(());
        };
        if stream.queued + frame.len() > limits::STREAM_BYTES_MAX {
            return Err(self.refuse(id));
        }
        stream.queued += frame.len();
        stream.frames.push_back(frame);
        if let Err(error) = stream.flush() {
            self.open.remove(&id);
            return Err(stream_error(&error));
        }
        self.shed();
        if self.queued() > STREAMS_QUEUED_BYTES_MAX {
            return Err(self.refuse(id));
        }
        Ok(())
    }

    /// Closes a stream whose queue exceeds a limit, and returns the error.
    fn refuse(&mut self, id: StreamId) -> StreamError {
        self.open.remove(&id);
        StreamError::Other(NO_BUFFER_SPACE)
    }

    /// Returns the number of bytes queued for all peers.
    fn queued(&self) -> usize {
        self.open.values().map(|stream| stream.queued).sum()
    }

    /// Closes finished streams until the limits are met. The address with the most queued data
    /// loses its newest stream first. A peer that does not read therefore cannot cost other peers
    /// their data.
    fn shed(&mut self) {
        while (self.queued() > STREAMS_QUEUED_BYTES_MAX
            || self.finishing().count() > STREAMS_FINISHING_MAX)
            && let Some(newest) = self.greediest()
        {
            self.open.remove(&newest);
            self.shed += 1;
        }
    }

    /// Returns the streams that the core has finished, and that still have data to send.
    fn finishing(&self) -> impl Iterator<Item = (&StreamId, &Stream)> {
        let streams = self.open.iter();
        streams.filter(|(_, stream)| stream.finish_by.is_some())
    }

    fn greediest(&self) -> Option<StreamId> {
        let mut holders = BTreeMap::<IpAddr, (usize, StreamId)>::new();
        for (id, stream) in self.finishing() {
            let holder = holders.entry(stream.peer).or_insert((0, *id));
            *holder = (holder.0 + stream.queued, *id);
        }
        holders.into_values().max().map(|(_, newest)| newest)
    }

    /// Closes a stream once its frames are written, or at `by` if its peer reads nothing until then.
    pub(crate) fn finish(&mut self, id: StreamId, by: Time) {
        if let Some(stream) = self.open.get_mut(&id) {
            (stream.finish_by, stream.has_written) = (Some(by), false);
            self.close_if_done(id);
            self.shed();
        }
    }

    /// Closes a stream at once.
    pub(crate) fn abort(&mut self, id: StreamId) {
        self.open.remove(&id);
    }

    /// Returns the earliest deadline of a finished stream.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.open
            .values()
            .filter_map(|stream| stream.finish_by)
            .min()
    }

    /// Closes finished streams whose peers have read nothing until their deadline. Those that have
    /// made progress get the deadline `next`, because a large answer on a slow link takes long.
    pub(crate) fn expire(&mut self, now: Time, next: Time) {
        self.open.retain(|_, stream| {
            if stream.finish_by.is_none_or(|by| now < by) {
                return true;
            }
            // The system reports a socket as writable only when much of its buffer is free.
            let is_sound = stream.flush().is_ok();
            if stream.frames.is_empty() {
                stream.close();
                return false;
            }
            stream.finish_by = Some(next);
            is_sound && std::mem::take(&mut stream.has_written)
        });
    }

    /// Returns `true` if a stream may have data to read.
    pub(crate) fn is_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Handles a writable socket. Returns whether the stream is now connected or has failed.
    pub(crate) fn writable(&mut self, id: StreamId) -> Option<StreamEvent<'static>> {
        let stream = self.open.get_mut(&id)?;
        let result = if stream.connecting {
            stream.connected()
        } else {
            stream.flush().map(|()| false)
        };
        let finishing = stream.finish_by.is_some();
        match result {
            Err(error) => {
                self.open.remove(&id);
                (!finishing).then(|| StreamEvent::Failed(stream_error(&error)))
            }
            Ok(connected) => {
                self.close_if_done(id);
                (connected && !finishing).then_some(StreamEvent::Connected)
            }
        }
    }

    /// Records that a stream's socket is readable.
    pub(crate) fn readable(&mut self, id: StreamId) {
        if let Some(stream) = self.open.get_mut(&id)
            && !stream.readable
            && !stream.read_closed
            && stream.finish_by.is_none()
        {
            stream.readable = true;
            self.ready.push_back(id);
        }
    }

    /// Reads from the streams that may have data, beginning with the one that has waited longest,
    /// until one has news.
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> Option<Arrival> {
        while let Some(id) = self.ready.pop_front() {
            self.unread = self.unread.saturating_sub(1);
            let Some(stream) = self.open.get_mut(&id) else {
                continue;
            };
            stream.readable = false;
            if stream.connecting || stream.finish_by.is_some() {
                continue;
            }
            match attempt(|| stream.socket.read(buffer)) {
                Ok(None) => {}
                Ok(Some(0)) => {
                    stream.read_closed = true;
                    return Some(Arrival::Stream(id, StreamEvent::Closed));
                }
                Ok(Some(len)) => {
                    self.readable(id);
                    return Some(Arrival::Bytes(id, len));
                }
                Err(error) => {
                    self.open.remove(&id);
                    let event = StreamEvent::Failed(stream_error(&error));
                    return Some(Arrival::Stream(id, event));
                }
            }
        }
        None
    }

    fn close_if_done(&mut self, id: StreamId) {
        let Some(stream) = self.open.get_mut(&id) else {
            return;
        };
        if stream.finish_by.is_some() && stream.frames.is_empty() && !stream.connecting {
            stream.close();
            self.open.remove(&id);
        }
    }
}

impl Stream {
    const fn new(socket: TcpStream, peer: IpAddr, connecting: bool) -> Self {
        Self {
            socket,
            peer,
            connecting,
            frames: VecDeque::new(),
            written: 0,
            queued: 0,
            readable: false,
            read_closed: false,
            finish_by: None,
            has_written: false,
        }
    }

    /// Checks if the connection is established. If so, writes the queued frames.
    fn connected(&mut self) -> io::Result<bool> {
        if let Some(error) = self.socket.take_error()? {
            return Err(error);
        }
        match self.socket.peer_addr() {
            Ok(_) => {
                self.connecting = false;
                self.flush()?;
                Ok(true)
            }
            Err(error) if error.kind() == ErrorKind::NotConnected => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.connecting {
            return Ok(());
        }
        while let Some(frame) = self.frames.front() {
            let rest = frame.get(self.written..).unwrap_or_default();
            let Some(len) = attempt(|| self.socket.write(rest))? else {
                break;
            };
            self.written += len;
            self.has_written = true;
            if self.written >= frame.len() {
                self.queued -= frame.len();
                self.written = 0;
                self.frames.pop_front();
            }
        }
        Ok(())
    }

    /// Closes the stream so that the last frame arrives. If unread bytes were left, the system
    /// would send a reset.
    fn close(&mut self) {
        let mut rest = [0; 512];
        for _ in 0..16 {
            if !matches!(self.socket.read(&mut rest), Ok(1..)) {
                break;
            }
        }
        // The socket is closed next, so an error has no effect.
        let _ = self.socket.shutdown(Shutdown::Write);
    }
}

/// Linux's `ENOBUFS`. The core has Linux's error numbers on all systems.
const NO_BUFFER_SPACE: i32 = 105;

/// Converts a system error to the core's type.
fn stream_error(error: &io::Error) -> StreamError {
    match error.kind() {
        ErrorKind::ConnectionRefused => StreamError::Refused,
        ErrorKind::TimedOut => StreamError::TimedOut,
        ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted | ErrorKind::BrokenPipe => {
            StreamError::Reset
        }
        ErrorKind::HostUnreachable => StreamError::HostUnreachable,
        ErrorKind::NetworkUnreachable => StreamError::NetworkUnreachable,
        ErrorKind::UnexpectedEof => StreamError::Closed,
        _ => StreamError::Other(crate::os::sys::linux_errno(error)),
    }
}

#[cfg(test)]
mod tests {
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
        streams.open[&id].queued - streams.open[&id].written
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
        assert!(
            waiting.is_open(active) && waiting.is_open(others[0]) && !waiting.is_open(others[1])
        );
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
}
