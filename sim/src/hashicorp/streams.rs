//! TCP connections. Each carries one request and its answer (gossip-wire.md 2).
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`).

use std::collections::BTreeMap;
use std::net::SocketAddr;

use villein_core::diagnosis::Encoding;
use villein_core::error::{ExchangeError, WireError};
use villein_core::internal::wire::memberlist::{Progress, seal_stream};
use villein_core::internal::wire::{Pieces, Ping, StreamMessage, open_stream, stream_encoding};
use villein_core::{Activity, Log, Output, StreamAction, StreamError, StreamEvent, StreamId, Time};

use super::io::{Io, Timer};

/// The purpose of a stream.
#[derive(Clone)]
pub(super) enum Role {
    Ping(Ping),
    PushPull,
    /// The push/pull of the join with this number.
    Join(u64),
    Inbound,
}

impl Role {
    const fn activity(&self) -> Activity {
        match self {
            Self::Ping(_) => Activity::Probe,
            Self::PushPull => Activity::PushPull,
            Self::Join(_) => Activity::Serf,
            Self::Inbound => Activity::Stream,
        }
    }
}

struct Stream {
    role: Role,
    peer: SocketAddr,
    deadline: Time,
    is_open: bool,
    received: Pieces,
    progress: Progress,
}

/// The next step of a stream.
pub(super) enum Turn {
    /// The stream is open, and the request is due.
    Ask(Role),
    /// A peer's request has arrived, and the answer is due.
    Answer(StreamMessage),
    /// A stream that this member opened has ended, with the answer or without one.
    End(Role, SocketAddr, Result<StreamMessage, ExchangeError>),
}

#[derive(Default)]
pub(super) struct Streams(BTreeMap<StreamId, Stream>);

impl Streams {
    pub(super) fn open(&mut self, io: &mut Io, to: SocketAddr, role: Role, deadline: Time) {
        let id = StreamId(io.number() * 2);
        self.add(io, id, to, role, deadline);
        self.act(io, id, StreamAction::Connect(to));
    }

    fn add(&mut self, io: &mut Io, id: StreamId, peer: SocketAddr, role: Role, deadline: Time) {
        let stream = Stream {
            role,
            peer,
            deadline,
            is_open: !id.is_ours(),
            received: Pieces::default(),
            progress: Progress::default(),
        };
        self.0.insert(id, stream);
        io.at(deadline, Timer::Stream(id));
    }

    fn act(&self, io: &mut Io, id: StreamId, action: StreamAction) {
        io.out.extend(self.0.get(&id).map(|stream| Output::Stream {
            activity: stream.role.activity(),
            id,
            action,
        }));
    }

    pub(super) fn write(&self, io: &mut Io, id: StreamId, message: &StreamMessage) {
        let nonce = io.nonce();
        let compress = io.config.compress;
        let bytes = seal_stream(message, io.envelope(), nonce, id.is_ours(), compress);
        self.act(io, id, StreamAction::Write(bytes));
    }

    /// Closes a stream that a peer has opened.
    pub(super) fn close(&mut self, io: &mut Io, id: StreamId) {
        self.act(io, id, StreamAction::Finish);
        self.0.remove(&id);
    }

    pub(super) fn on_timeout(&mut self, io: &mut Io, id: StreamId) -> Option<Turn> {
        self.0.get(&id).filter(|stream| stream.deadline <= io.now)?;
        self.act(io, id, StreamAction::Abort);
        self.on_event(io, id, StreamEvent::Failed(StreamError::TimedOut))
    }

    pub(super) fn on_event(
        &mut self,
        io: &mut Io,
        id: StreamId,
        event: StreamEvent<'_>,
    ) -> Option<Turn> {
        let later = io.now + io.config.swim.stream_timeout;
        if let StreamEvent::Accepted { from } = event {
            self.add(io, id, from, Role::Inbound, later);
        }
        let stream = self.0.get_mut(&id)?;
        let to = stream.peer;
        let is_open = stream.is_open;
        let result = match event {
            StreamEvent::Accepted { .. } | StreamEvent::Sent(_) => return None,
            StreamEvent::Connected => {
                stream.is_open = true;
                if !matches!(stream.role, Role::Ping(_)) {
                    stream.deadline = later;
                    io.at(later, Timer::Stream(id));
                }
                return Some(Turn::Ask(stream.role.clone()));
            }
            StreamEvent::Bytes(bytes) => match stream.read(io, id, bytes).transpose()? {
                Ok(request) if !id.is_ours() => return Some(Turn::Answer(request)),
                Ok(StreamMessage::Error(text)) => Err(ExchangeError::Remote(text)),
                Ok(answer) => Ok(answer),
                Err(error) if id.is_ours() => Err(ExchangeError::Wire(error)),
                Err(error) => {
                    io.log(Log::StreamRejected(to, error.clone()));
                    return Some(Turn::Answer(StreamMessage::Error(error.to_string())));
                }
            },
            StreamEvent::Closed => Err(ExchangeError::Stream(StreamError::Closed)),
            StreamEvent::Failed(error) if is_open => Err(ExchangeError::Stream(error)),
            StreamEvent::Failed(error) => Err(ExchangeError::Dial { to, error }),
        };
        if !matches!(event, StreamEvent::Failed(_)) {
            self.act(io, id, StreamAction::Finish);
        }
        Some(Turn::End(self.0.remove(&id)?.role, to, result))
    }
}

impl Stream {
    /// Returns the peer's message once it is complete.
    fn read(
        &mut self,
        io: &Io,
        id: StreamId,
        bytes: &[u8],
    ) -> Result<Option<StreamMessage>, WireError> {
        let dialler = !id.is_ours();
        if self.received.is_empty() && stream_encoding(bytes, dialler) == Some(Encoding::Native) {
            return Err(WireError::NotSpoken(Encoding::Native));
        }
        self.received.push(bytes);
        let received = &mut self.received;
        let progress = &mut self.progress;
        open_stream(received, io.envelope(), dialler, progress)
    }
}
