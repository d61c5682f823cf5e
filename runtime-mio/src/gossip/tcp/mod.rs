//! The TCP streams of the gossip protocol.
//!
//! The core writes whole frames and never waits, so each stream queues what its socket does not take.
//! A stream passes these states:
//!
//! | State | Ends when |
//! |---|---|
//! | Connecting, only if we opened it | The socket becomes writable. Frames are queued meanwhile |
//! | Open | The core finishes or aborts it, or it fails |
//! | Finishing | Its last frame is written, or its peer has read nothing until a deadline |
//!
//! The core cannot see an upload progress, so it is told when a socket takes bytes that had to wait.
//!
//! The core has forgotten a finishing stream and gets no more events of it. So its limits are enforced
//! here: a peer that does not read must not make the agent hold memory or sockets without end.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Shutdown, SocketAddr};

use mio::Registry;
use mio::net::TcpStream;
use villein_core::internal::limits;
use villein_core::{StreamError, StreamEvent, StreamId, Time};

use crate::gossip::Arrival;
use crate::limits::{STREAMS_FINISHING_MAX, STREAMS_QUEUED_BYTES_MAX};
use crate::os::address::connectable;
use crate::os::errors::attempt;
use crate::os::shortage::Shortage;
use crate::os::{sockets, sys, tokens};

/// The bytes that may wait in the socket of an outbound stream. By default the system takes a whole
/// state at once, which hides how the upload progresses.
const UNSENT_BYTES_MAX: u32 = 4 << 10;

/// All gossip streams.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    open: BTreeMap<StreamId, Stream>,
    /// Streams whose sockets may have data to read.
    ready: VecDeque<StreamId>,
    /// Number of entries at the front of `ready` that must be read before every accepted stream has
    /// had its first read.
    unread: usize,
    /// The number of streams accepted so far.
    accepted: u64,
    /// Finished streams that were closed early to stay within the limits, since this was last
    /// logged.
    pub(super) shed: u64,
    /// What the host has lacked to open a stream, until that is reported.
    pub(super) shortage: Option<Shortage>,
    /// The queued bytes that open streams have taken, since the core was last told.
    pub(super) sent: Vec<(StreamId, usize)>,
}

#[derive(Debug)]
struct Stream {
    socket: TcpStream,
    peer: IpAddr,
    /// Set if we have opened it. Its upload then goes in small pieces, so that its progress shows.
    is_outbound: bool,
    is_connecting: bool,
    frames: VecDeque<Box<[u8]>>,
    /// Bytes of the first frame that are already written.
    written: usize,
    /// Total bytes of `frames`.
    queued: usize,
    /// Set while the stream is listed in [`Streams::ready`].
    is_readable: bool,
    /// Set once the peer has closed its direction.
    is_read_closed: bool,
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
        let socket = TcpStream::connect(connectable(to)).map_err(|error| {
            self.shortage =
                Shortage::of_connect(&error, connectable(to)).or_else(|| self.shortage.take());
            stream_error(&error)
        })?;
        sockets::keep_alive(&socket);
        sys::limit_unsent(&socket, UNSENT_BYTES_MAX);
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
            && let Some(newest) = self.newest_of_largest_backlog()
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

    fn newest_of_largest_backlog(&self) -> Option<StreamId> {
        #[derive(PartialEq, Eq, PartialOrd, Ord)]
        struct Backlog {
            bytes: usize,
            newest: StreamId,
        }

        let mut backlogs = BTreeMap::new();
        for (&id, stream) in self.finishing() {
            let backlog = backlogs.entry(stream.peer).or_insert(Backlog {
                bytes: 0,
                newest: id,
            });
            backlog.bytes += stream.queued;
            backlog.newest = id;
        }
        backlogs.into_values().max().map(|backlog| backlog.newest)
    }

    /// Closes a stream once its frames are written, or at `by` if its peer reads nothing until then.
    pub(crate) fn finish(&mut self, id: StreamId, by: Time) {
        if let Some(stream) = self.open.get_mut(&id) {
            stream.finish_by = Some(by);
            stream.has_written = false;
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
            // Try to write even without a readiness event, because the system reports a socket as
            // writable only when much of its buffer is free.
            let is_intact = stream.flush().is_ok();
            if stream.frames.is_empty() {
                stream.close();
                return false;
            }
            stream.finish_by = Some(next);
            is_intact && std::mem::take(&mut stream.has_written)
        });
    }

    /// Returns `true` if a stream may have data to read.
    pub(crate) fn is_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Handles a writable socket. Returns an event if the stream is now connected or has failed.
    pub(crate) fn writable(&mut self, id: StreamId) -> Option<StreamEvent<'static>> {
        let stream = self.open.get_mut(&id)?;
        let unwritten = stream.unwritten();
        let result = if stream.is_connecting {
            stream.connected()
        } else {
            stream.flush().map(|()| false)
        };
        let is_finishing = stream.finish_by.is_some();
        if !is_finishing && stream.unwritten() < unwritten {
            self.sent.push((id, unwritten - stream.unwritten()));
        }
        let event = match result {
            Ok(has_connected) => {
                self.close_if_done(id);
                if !has_connected {
                    return None;
                }
                StreamEvent::Connected
            }
            Err(error) => {
                self.open.remove(&id);
                StreamEvent::Failed(stream_error(&error))
            }
        };
        if is_finishing { None } else { Some(event) }
    }

    /// Records that a stream's socket is readable.
    pub(crate) fn readable(&mut self, id: StreamId) {
        if let Some(stream) = self.open.get_mut(&id)
            && !stream.is_readable
            && !stream.is_read_closed
            && stream.finish_by.is_none()
        {
            stream.is_readable = true;
            self.ready.push_back(id);
        }
    }

    /// Reads from the streams that may have data, beginning with the one that has waited longest,
    /// until one has data or has ended.
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> Option<Arrival> {
        while let Some(id) = self.ready.pop_front() {
            self.unread = self.unread.saturating_sub(1);
            let Some(stream) = self.open.get_mut(&id) else {
                continue;
            };
            stream.is_readable = false;
            if stream.is_connecting || stream.finish_by.is_some() {
                continue;
            }
            match attempt(|| stream.socket.read(buffer)) {
                Ok(None) => {}
                Ok(Some(0)) => {
                    stream.is_read_closed = true;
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
        if stream.finish_by.is_some() && stream.frames.is_empty() && !stream.is_connecting {
            stream.close();
            self.open.remove(&id);
        }
    }
}

impl Stream {
    const fn new(socket: TcpStream, peer: IpAddr, is_outbound: bool) -> Self {
        Self {
            socket,
            peer,
            is_outbound,
            is_connecting: is_outbound,
            frames: VecDeque::new(),
            written: 0,
            queued: 0,
            is_readable: false,
            is_read_closed: false,
            finish_by: None,
            has_written: false,
        }
    }

    const fn unwritten(&self) -> usize {
        self.queued - self.written
    }

    /// Checks if the connection is established. If so, writes the queued frames.
    fn connected(&mut self) -> io::Result<bool> {
        if let Some(error) = self.socket.take_error()? {
            return Err(error);
        }
        match self.socket.peer_addr() {
            Ok(_) => {
                self.is_connecting = false;
                self.flush()?;
                Ok(true)
            }
            Err(error) if error.kind() == ErrorKind::NotConnected => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.is_connecting {
            return Ok(());
        }
        while let Some(frame) = self.frames.front() {
            let rest = frame.get(self.written..).unwrap_or_default();
            let write = || match self.is_outbound {
                true => sys::write_piece(&self.socket, rest),
                false => self.socket.write(rest),
            };
            let Some(len) = attempt(write)? else {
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
        _ => StreamError::Other(sys::linux_errno(error)),
    }
}

#[cfg(test)]
mod tests;
