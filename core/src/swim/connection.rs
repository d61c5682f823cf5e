//! The state of a single stream, and the decisions that depend only on that state.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::command::ExchangeError;
use crate::api::config::Wire;
use crate::api::io::{Activity, StreamError};
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::Name;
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
    /// Set if the digests have shown that both sides have the same user events.
    pub(super) has_same_events: bool,
    /// Set while the answer to the peer's push/pull waits for its turn (`turns.rs`).
    pub(super) waiting_answer: Option<PendingAnswer>,
    opened_at: Time,
    /// When this node last sent a message, to which the peer's next one is the answer.
    pub(super) sent_at: Time,
    /// The bytes that the stream has moved since `advanced_at`.
    moved: usize,
    /// When the stream last completed [`limits::STREAM_PROGRESS_BYTES`].
    advanced_at: Option<Time>,
    /// Set if the bytes that were moved last went to the peer.
    has_uploaded_last: bool,
    /// Set once the join that has started this push/pull has gone on with its other targets.
    pub(super) is_passed_over: bool,
}

/// What the answer to a push/pull needs of the request, which has been merged already.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PendingAnswer {
    pub(crate) is_join: bool,
    /// The forgotten members that the peer lists as alive. The answer lists them too, so that they can
    /// refute their death (U-05).
    pub(crate) forgotten: BTreeSet<Name>,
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
    /// A stream ping with a member's name, whose ack starts this push/pull.
    NameCheck(Ping, Exchange),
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
    pub(super) const fn new(now: Time, peer: SocketAddr, role: Role, encoding: Encoding) -> Self {
        Self {
            peer,
            connected: matches!(role, Role::Inbound),
            role,
            encoding,
            received: Pieces::NEW,
            progress: Progress::NEW,
            digest_received: false,
            has_same_events: false,
            waiting_answer: None,
            opened_at: now,
            sent_at: now,
            moved: 0,
            advanced_at: None,
            has_uploaded_last: false,
            is_passed_over: false,
        }
    }

    /// Records bytes that have arrived, or that the driver has sent after a wait.
    pub(super) const fn on_moved(&mut self, now: Time, count: usize, is_upload: bool) {
        self.moved = self.moved.saturating_add(count);
        if self.moved >= limits::STREAM_PROGRESS_BYTES {
            self.moved %= limits::STREAM_PROGRESS_BYTES;
            self.advanced_at = Some(now);
            self.has_uploaded_last = is_upload;
        }
    }

    /// Returns the deadline that the stream has earned by its progress, if any.
    pub(super) fn earned_deadline(&self, timeout: Duration) -> Option<Time> {
        match self.role {
            Role::Inbound | Role::Exchange(_) => {
                let latest = self.opened_at + timeout.saturating_mul(limits::STREAM_TIMEOUTS_MAX);
                let advanced_at = self.advanced_at?;
                // What the socket has taken has yet to cross the link, which takes longer the slower the
                // upload has been. A frozen peer's host takes its bytes at once, and so earns nothing.
                let in_flight = match self.has_uploaded_last {
                    true => advanced_at.since(self.opened_at).min(timeout),
                    false => Duration::ZERO,
                };
                Some(latest.min(advanced_at + timeout + in_flight))
            }
            Role::Ping(_) | Role::NameCheck(..) | Role::Check(_) | Role::Transfer => None,
        }
    }

    /// Returns `true` once the stream has moved [`limits::STREAM_PROGRESS_BYTES`].
    pub(super) const fn has_advanced(&self) -> bool {
        self.advanced_at.is_some()
    }

    /// Returns `true` if a whole message of the peer has arrived, and the stream is still open.
    pub(super) const fn has_received_message(&self) -> bool {
        self.digest_received || self.waiting_answer.is_some()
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
            Self::NameCheck(..) | Self::Check(_) | Self::Transfer => Activity::Serf,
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
    let steps = u32::try_from(bytes / limits::STREAM_PROGRESS_BYTES).unwrap_or(u32::MAX);
    steps.saturating_add(1).min(limits::STREAM_TIMEOUTS_MAX)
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
