//! The types through which `stream.rs` talks to the node.
//!
//! An [`Exchange`] is a push/pull that this node started. A [`StreamStep`] is work that a stream
//! hands to the node, because it needs the state of the protocol layers. The steps of a push/pull:
//!
//! ```text
//! initiator                  peer
//! Begin     --- digest --->  AnswerDigest    only if `Exchange::starts_with_digest`
//! Compare   <-- digest ----                  equal digests end the exchange (U-98)
//!           --- state ---->  AnswerState
//! State     <-- state -----
//! ```

use alloc::boxed::Box;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::command::ExchangeError;
use crate::api::io::StreamId;
use crate::base::lamport::LamportTime;
use crate::base::time::Time;
use crate::base::types::SeqNo;
use crate::wire::{Digest, Encoding, Ping, PushPull};

/// A push/pull that this node started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Exchange {
    pub(crate) kind: ExchangeKind,
    #[serde(with = "crate::base::types::socket_addr")]
    pub(crate) to: SocketAddr,
    pub(crate) encoding: Encoding,
    pub(crate) started: Time,
    /// User events before this Lamport time are left out.
    pub(crate) events_since: LamportTime,
}

impl Exchange {
    pub(super) const fn new(
        kind: ExchangeKind,
        to: SocketAddr,
        encoding: Encoding,
        started: Time,
    ) -> Self {
        Self {
            kind,
            to,
            encoding,
            started,
            events_since: LamportTime(0),
        }
    }

    /// Returns `true` if digests are compared first. That saves work only if both tables are equal,
    /// which is likely only in a periodic exchange, or in the repair of a clock.
    pub(crate) fn starts_with_digest(&self) -> bool {
        self.kind.is_anti_entropy() && self.encoding == Encoding::Native
    }
}

/// The purpose of a push/pull.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ExchangeKind {
    /// An exchange that `schedule.rs` started.
    Periodic,
    /// A join by command.
    Join,
    /// A join that is repeated until it succeeds.
    RetryJoin,
    /// An attempt to restore contact, either with a failed member or with an agent that may not
    /// list this node. Also used to fetch missed user events.
    Reconnect,
    /// An attempt to reach a member that the snapshot lists.
    Snapshot,
    /// An exchange that `repair.rs` started.
    Repair,
}

/// The result of a push/pull that this node started.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) exchange: Exchange,
    pub(crate) result: Result<(), ExchangeError>,
}

/// The next action of the node after a stream event.
#[derive(Debug)]
pub(crate) enum StreamStep {
    Done,
    /// A peer sent a stream ping and waits for the ack.
    Ping(StreamId, SocketAddr, Ping),
    /// This node's stream ping was answered.
    Ack(SeqNo),
    /// The peer's host refused this node's stream ping: nothing listens on the port.
    Refused(SeqNo),
    /// The peer accepted this node's stream ping and closed the connection without an ack.
    Rejected(SeqNo),
    /// The stream is connected and waits for this node's digest or state.
    Begin(StreamId, Exchange),
    /// The stream of a transfer is connected and waits for its request.
    Transfer(StreamId),
    /// A peer sent its digest and waits for this node's digest.
    AnswerDigest(StreamId, Digest),
    /// The peer answered with its digest. If the digests differ, it waits for this node's state.
    Compare(StreamId, Exchange, Digest),
    /// A peer sent its state and waits for this node's state.
    AnswerState(StreamId, SocketAddr, Encoding, PushPull),
    /// The peer answered with its state.
    State(Exchange, PushPull),
    /// A peer sent a Serf message. The node must then call `Streams::end_user`.
    User(StreamId, SocketAddr, Box<[u8]>),
}

impl ExchangeKind {
    /// Returns `true` if it only compares the state with a live member, instead of making contact.
    pub(crate) const fn is_anti_entropy(self) -> bool {
        matches!(self, Self::Periodic | Self::Repair)
    }

    /// Returns `true` if a failed exchange of this kind is logged above the debug level.
    pub(super) const fn logs_errors(self) -> bool {
        matches!(self, Self::Periodic | Self::Join | Self::RetryJoin)
    }

    pub(crate) const fn is_join(self) -> bool {
        matches!(self, Self::Join | Self::RetryJoin)
    }

    /// Returns the timeout for connecting, in probe intervals, or `None` for the full stream
    /// timeout. `RetryJoin` and `Snapshot` try one address after another, and retry later. With the
    /// full timeout, a few dead addresses would keep a node alone for a minute.
    pub(super) const fn connect_intervals(self) -> Option<u32> {
        match self {
            Self::RetryJoin | Self::Snapshot => Some(4),
            // The peer has just sent a datagram, and any other member will do as well.
            Self::Repair => Some(2),
            Self::Join | Self::Periodic | Self::Reconnect => None,
        }
    }
}
