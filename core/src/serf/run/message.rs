//! The messages of a run. They travel in carriers, which other agents ignore.

use alloc::boxed::Box;
use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::run::{RunId, RunResult, RunStatus};
use crate::base::lamport::LamportTime;
use crate::base::types::{Name, QueryId};
use crate::wire::{Filter, Query};

/// The name of the carriers. Agents ignore variants that they do not know, but a change of a field
/// needs a new name.
pub(super) const NAME: &[u8] = b"_serf_run1";

/// A message with its sender and its run.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Envelope {
    pub(super) from: Name,
    pub(super) id: RunId,
    pub(super) message: Message,
}

/// A message of a run. The numbers of type `u64` are the member's nonce.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Message {
    /// The asker offers the run. A payload that does not fit into the datagram is left out.
    Offer {
        ltime: LamportTime,
        name: Box<[u8]>,
        payload: Option<Box<[u8]>>,
        remaining: Duration,
    },
    /// The asker lets the member start, and says how long its handlers may take.
    Confirm(u64, Duration),
    /// The asker requests the whole result, on a stream.
    Fetch(u64),
    /// The asker no longer waits for the member.
    Release,
    /// The member needs the offer with its payload, on a stream.
    NeedsPayload,
    /// The run waits behind other handlers.
    Queued,
    /// The member will not run it.
    Declined(RunResult),
    /// The member can start.
    Ready(u64),
    /// The handlers are running.
    Running(u64),
    /// The member does not have this nonce.
    Lost(u64),
    /// The result, and the bytes of output that it lacks because they need a stream.
    Ended(u64, RunResult, usize),
    /// The handler that the run waits for. It follows `Queued`, because 0.2.0 knows only that.
    Behind(String),
}

/// Returns the result with which a leaving member says that it will never start a run.
pub(super) fn leaving() -> RunResult {
    RunResult::new(RunStatus::Unreachable, "it is leaving")
}

impl Message {
    pub(super) const fn is_for_asker(&self) -> bool {
        !matches!(
            self,
            Self::Offer { .. } | Self::Confirm(..) | Self::Fetch(_) | Self::Release
        )
    }
}

/// The part of a query id that names a run. Agents without runs repeat the id in their acks and
/// responses. Its highest bit is clear, because it would promise retries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Tag(u32);

impl Tag {
    const MASK: u32 = 0x7fff_ff00;

    #[expect(clippy::cast_possible_truncation, reason = "takes the low bits")]
    pub(super) const fn of(run: RunId) -> Self {
        Self(run.0 as u32 & Self::MASK)
    }

    /// Returns the id of the plain query that replaces the run.
    pub(super) const fn query(self) -> QueryId {
        QueryId(self.0)
    }

    /// Returns the id of an offer. Each has its own, because an agent acks an id only once.
    pub(super) fn offer(self, number: u8) -> QueryId {
        QueryId(self.0 | u32::from(number.max(1)))
    }

    pub(super) const fn is_in(self, id: QueryId) -> bool {
        id.0 & !0xff == self.0
    }
}

/// Returns `true` if a query carries a message of a run.
pub(in crate::serf) fn is_in(query: &Query) -> bool {
    *query.name == *NAME
}

/// Returns the message in a carrier, unless it is invalid or for another member.
pub(super) fn read(carrier: &Query, me: &Name) -> Option<Envelope> {
    let envelope: Envelope = postcard::from_bytes(&carrier.payload).ok()?;
    let is_for_me = match (&envelope.message, &carrier.filters[..]) {
        (Message::Offer { .. }, [Filter::Nodes(names)]) => names.contains(me),
        (message, _) => !matches!(message, Message::Offer { .. }),
    };
    // This node passes its own messages on locally.
    (is_for_me && envelope.from != *me).then_some(envelope)
}
