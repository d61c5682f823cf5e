//! The state of a single stream, and the decisions that depend only on that state.

use alloc::boxed::Box;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::command::ExchangeError;
use crate::api::config::Wire;
use crate::api::io::{Activity, StreamError};
use crate::base::limits;
use crate::state::evidence::Tcp;
use crate::swim::exchange::{Exchange, ExchangeKind};
use crate::wire::memberlist::Progress;
use crate::wire::{Encoding, Pieces, Ping};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Stream {
    #[serde(with = "crate::base::types::socket_addr")]
    pub(super) peer: SocketAddr,
    pub(super) role: Role,
    pub(super) connected: bool,
    /// The encoding in use. The first bytes from the peer override the initial value.
    pub(super) encoding: Encoding,
    pub(super) received: Pieces,
    pub(super) progress: Progress,
    /// `true` once the peer's digest has arrived. Each side sends only one.
    pub(super) digest_received: bool,
}

/// The purpose of a stream, which determines the messages that it accepts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Role {
    /// Opened by a peer, which sends a request.
    Inbound,
    /// A stream ping by this node.
    Ping(Ping),
    /// A push/pull that this node started.
    Exchange(Exchange),
    /// A stream that this node opened for a diagnosis.
    Check(Check),
    /// A stream that this node opened for a large message. Once it is connected, its timeout starts
    /// again whenever bytes arrive.
    Transfer,
}

/// The message that a diagnosis sends on its stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Check {
    /// A ping, whose result is kept for `Streams::take_checked`.
    Ping(Ping),
    /// An encoded Serf message, which the peer may answer with another one.
    Request(Box<[u8]>),
    /// An encoded Serf message that tests whether large messages get through. It gets no answer.
    /// Its result is kept like that of a ping.
    Padding(Box<[u8]>),
}

impl Stream {
    pub(super) const fn new(peer: SocketAddr, role: Role, encoding: Encoding) -> Self {
        Self {
            peer,
            connected: matches!(role, Role::Inbound),
            role,
            encoding,
            received: Pieces::NEW,
            progress: Progress::NEW,
            digest_received: false,
        }
    }

    /// Returns `true` if receiving `count` more bytes restarts the timeout.
    pub(super) fn earns_more_time(&self, count: usize) -> bool {
        let before = self.received.len();
        match self.role {
            Role::Transfer => true,
            // Restart the timeout only once per `STREAM_PROGRESS_BYTES`. A large request can then
            // cross a slow link, but a peer cannot keep a stream open by trickling bytes.
            Role::Inbound => timeouts_for(before) < timeouts_for(before.saturating_add(count)),
            Role::Ping(_) | Role::Exchange(_) | Role::Check(_) => false,
        }
    }

    /// Returns `true` if the peer began with printable text or a TLS handshake, as monitoring
    /// systems and scanners do.
    pub(super) fn is_other_protocol(&self) -> bool {
        matches!(self.received.start().first(), Some(0x16 | b' '..=b'~'))
    }

    /// Returns what an error from the driver shows about the peer.
    pub(super) const fn loss(&self, error: StreamError) -> Loss {
        if !self.connected && matches!(error, StreamError::Refused) {
            Loss::Refused
        } else if self.connected && matches!(error, StreamError::Closed | StreamError::Reset) {
            Loss::ClosedByPeer
        } else {
            Loss::Inconclusive
        }
    }

    /// Turns an error from the driver into the result of an exchange.
    pub(super) fn exchange_error(&self, error: StreamError, wire: Wire) -> ExchangeError {
        if !self.connected {
            ExchangeError::Dial {
                to: self.peer,
                error,
            }
        } else if wire == Wire::Native {
            // The peer may have hung up because it cannot read the native encoding.
            ExchangeError::Unread(error)
        } else {
            ExchangeError::Stream(error)
        }
    }
}

/// What a lost stream shows about its peer.
pub(super) enum Loss {
    /// The host is up, but nothing listens on the port.
    Refused,
    /// A process accepted the connection, and then closed it.
    ClosedByPeer,
    Inconclusive,
}

impl Role {
    pub(super) const fn activity(&self) -> Activity {
        match self {
            Self::Inbound => Activity::Stream,
            Self::Ping(_) => Activity::Probe,
            Self::Check(_) | Self::Transfer => Activity::Serf,
            Self::Exchange(exchange) => match exchange.kind {
                ExchangeKind::Periodic | ExchangeKind::Repair => Activity::PushPull,
                ExchangeKind::Join
                | ExchangeKind::RetryJoin
                | ExchangeKind::Reconnect
                | ExchangeKind::Snapshot => Activity::Serf,
            },
        }
    }
}

/// Returns how long a request of this size may take, as a multiple of the stream timeout.
pub(super) fn timeouts_for(bytes: usize) -> u32 {
    let steps = bytes.min(limits::STREAM_SLOW_BYTES_MAX) / limits::STREAM_PROGRESS_BYTES;
    u32::try_from(steps).unwrap_or_default().saturating_add(1)
}

/// Returns what the error of a [`Check`] shows about its target.
pub(super) fn check_result(error: &ExchangeError) -> Tcp {
    if *error == ExchangeError::TimedOut {
        Tcp::Silent
    } else if matches!(error, ExchangeError::Dial { .. }) {
        Tcp::NoConnection
    } else if error.shows_other_key() {
        Tcp::OtherKey
    } else {
        Tcp::Closed
    }
}
