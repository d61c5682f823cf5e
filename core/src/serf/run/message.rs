//! The messages of a run. They travel in carriers (`serf/transport/carrier.rs`).

use alloc::boxed::Box;
use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::run::{RunId, RunResult, RunStatus};
use crate::base::lamport::LamportTime;
use crate::base::types::{Name, QueryId};
use crate::wire::{Filter, Query};

/// The query name of the carriers. Changing a field of a message requires a new name. Adding a
/// variant does not, because agents ignore variants that they do not know.
pub(super) const NAME: &[u8] = b"_serf_run1";

/// A message with its sender and its run.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Envelope {
    pub(super) from: Name,
    pub(super) id: RunId,
    pub(super) message: Message,
}

/// The random number that a member draws for an offer, and that the asker returns to start the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Nonce(pub(super) u64);

/// A message of a run. The order of variants and fields is part of the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Message {
    /// The asker offers the run. A payload that does not fit into the datagram is left out.
    Offer {
        ltime: LamportTime,
        name: Box<[u8]>,
        payload: Option<Box<[u8]>>,
        /// The total time that the run may take on the member, from waiting in the queue to the end
        /// of the handlers.
        remaining: Duration,
    },
    /// The asker lets the member start, and says how long its handlers may take.
    Confirm { nonce: Nonce, timeout: Duration },
    /// The asker requests the whole result, on a stream.
    Fetch(Nonce),
    /// The asker no longer waits for the member.
    Release,
    /// The member needs the offer with its payload, on a stream.
    NeedsPayload,
    /// The run waits behind other handlers.
    Queued,
    /// The member will not start the run.
    Declined(RunResult),
    /// The member can start.
    Ready(Nonce),
    /// The handlers are running.
    Running(Nonce),
    /// The member does not know the confirmed nonce: it has restarted, or dropped the run.
    Lost(Nonce),
    /// The result of the handlers.
    Ended {
        nonce: Nonce,
        result: RunResult,
        /// The size of the output if it was left out and has to be fetched, otherwise zero.
        missing_bytes: usize,
    },
    /// Names the handler that the run waits for. Sent in addition to `Queued`.
    Behind(String),
}

/// Returns the result with which a leaving member says that it will never start a run.
pub(super) fn leaving() -> RunResult {
    RunResult::new(RunStatus::Unreachable, "it is leaving")
}

impl Message {
    /// Returns an `Ended` that leaves nothing to fetch.
    pub(super) const fn whole_result(nonce: Nonce, result: RunResult) -> Self {
        Self::Ended {
            nonce,
            result,
            missing_bytes: 0,
        }
    }

    pub(super) const fn is_for_asker(&self) -> bool {
        !matches!(
            self,
            Self::Offer { .. } | Self::Confirm { .. } | Self::Fetch(_) | Self::Release
        )
    }
}

/// The query ids that a run uses. They differ only in the lowest byte. A legacy agent's acks and
/// responses carry no run id, so the asker finds the run by the query id.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct QueryIds(u32);

impl QueryIds {
    /// Clears the lowest byte, which numbers the offers, and the highest bit, which would mark the
    /// query as one with retries (U-133).
    const MASK: u32 = 0x7fff_ff00;

    #[expect(clippy::cast_possible_truncation, reason = "takes the low bits")]
    pub(super) const fn of(run: RunId) -> Self {
        Self(run.0 as u32 & Self::MASK)
    }

    pub(super) const fn plain_query(self) -> QueryId {
        QueryId(self.0)
    }

    /// Returns the id of the offer with this number. A repeated offer needs a new id, because a
    /// legacy agent acks each id only once.
    pub(super) fn offer(self, number: u8) -> QueryId {
        // Use at least 1 as the lowest byte, because 0 would give the id of the plain query.
        QueryId(self.0 | u32::from(number.max(1)))
    }

    pub(super) const fn contains(self, id: QueryId) -> bool {
        id.0 & !0xff == self.0
    }
}

/// Returns `true` if a query carries a message of a run.
pub(in crate::serf) fn is_carrier(query: &Query) -> bool {
    *query.name == *NAME
}

/// Returns a few words for the message in a carrier.
pub(in crate::serf) fn describe(carrier: &Query) -> Option<&'static str> {
    let envelope: Envelope = postcard::from_bytes(&carrier.payload).ok()?;
    Some(match envelope.message {
        Message::Offer { .. } => "run offer",
        Message::Confirm { .. } => "run confirmation",
        Message::Fetch(_) => "fetch run output",
        Message::Release => "run released",
        Message::NeedsPayload => "run needs payload",
        Message::Queued | Message::Behind(_) => "run queued",
        Message::Declined(_) => "run declined",
        Message::Ready(_) => "run ready",
        Message::Running(_) => "run started",
        Message::Lost(_) => "run unknown",
        Message::Ended { .. } => "run ended",
    })
}

/// Returns the message in a carrier, unless it is invalid or for another member.
pub(super) fn read(carrier: &Query, me: &Name) -> Option<Envelope> {
    let envelope: Envelope = postcard::from_bytes(&carrier.payload).ok()?;
    // Ignore a message that claims to be from this node, because this node's messages to itself
    // never use the network.
    if envelope.from == *me {
        return None;
    }
    // Ignore an offer that does not name this node. It may be meant for a member that had this
    // address before. Other messages name no recipient, so they cannot be checked.
    if matches!(envelope.message, Message::Offer { .. })
        && !matches!(&carrier.filters[..], [Filter::Nodes(names)] if names.contains(me))
    {
        return None;
    }
    Some(envelope)
}

#[cfg(test)]
mod tests;
