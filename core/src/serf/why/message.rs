//! The messages of a diagnosis. Each is encoded with postcard and travels in a [`carrier`].
//!
//! Postcard cannot skip an unknown enum variant, so an unknown [`Part`] inside a report would make
//! the whole message undecodable. All but the four basic parts are therefore sent in a trailer, which
//! an agent reads up to the first part that it doesn't know.
//!
//! ```text
//! | WhyMessage, with the basic parts | number of further parts | part | part | ...
//! ```

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::panel::Panel;
use crate::api::why::{Failure, SendError, Trouble};
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::types::{GossipAddr, Name};
use crate::findings::survey::{Link, Mark, Own};
use crate::serf::transport::carrier::carrier;
use crate::state::ctx::Ctx;
use crate::state::evidence::{Restarts, UnreadableHost};
use crate::wire::{Message, Query, Received, SerfMessage, memberlist};

/// The name of the carrier query. If an encoded field of a message changes, this name must change
/// too.
pub(in crate::serf) const NAME: &[u8] = b"_serf_why1";

/// A hash of a member's name. Full names would make messages too large for a link with a small MTU.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Id(#[serde(with = "postcard::fixint::le")] u32);

impl Id {
    pub(super) fn of(name: &Name) -> Self {
        Self(crc32fast::hash(name.as_bytes()))
    }

    /// Returns the member's position in the pseudo-random order that `salt` selects.
    pub(super) const fn rank(self, salt: u32) -> u32 {
        (self.0 ^ salt).wrapping_mul(0x9e37_79b1)
    }
}

/// A message from one member to another, sent either directly or through a relay.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct WhyMessage {
    pub(super) from: Id,
    pub(super) to: Id,
    /// Set by the relay, so that no message is forwarded twice.
    pub(super) is_forwarded: bool,
    pub(super) body: Body,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Body {
    /// Starts an exam if necessary, and requests a report.
    Ask(Call),
    /// The answer to `Ask`: one part per datagram, or all parts on a stream.
    Report(Vec<Part>),
    /// Precedes a small ping in the same packet.
    Test {
        /// The sender numbers its small pings to each member consecutively. A gap shows the
        /// receiver that a ping was lost on the way to it.
        number: u8,
        /// Passes the call on, in case the asker cannot reach this member.
        call: Option<Call>,
    },
    /// Fills a packet or a stream up to the size that is being tested.
    Padding(#[serde(with = "crate::wire::native::fields::bytes")] Box<[u8]>),
}

/// A piece of a report. Its datagram normally has at most about 300 bytes. Long member names or a
/// long cluster label make it larger.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Part {
    /// The state of the sender's process. Every report has this part.
    Own {
        own: Own,
        /// Number of links in the whole report, or `None` while the sender has no results yet.
        link_count: Option<usize>,
    },
    UnreadableHost(UnreadableHost),
    /// A member that failed `age` ago. It is reported because an asker that joined after the
    /// failure does not know the member.
    Failed {
        name: Name,
        addr: GossipAddr,
        age: Duration,
    },
    Links(Vec<LinkTo>),
    Trouble(Trouble),
    Restarts(Id, Restarts),
    /// The targets of all the sender's links that have this mark.
    Marked(Mark, Vec<Id>),
    /// Time since the sender listed the asker as failed for not answering.
    AskerFailed(Duration),
    /// A possible crash of a member that is live again. It is reported because an asker that has
    /// restarted since then has no record of the crash.
    Crash(Id, Failure),
    /// The targets to which the sender's own host has refused to send.
    CannotSend(Vec<(Id, SendError)>),
    /// The sender's `packet_bytes`. It shares the datagram of `Own`, so that no report lacks it.
    PacketBytes(usize),
    /// The sender's `probe_interval`, which shows its profile. It shares that datagram too.
    ProbeInterval(Duration),
}

impl Part {
    const fn is_inline(&self) -> bool {
        matches!(
            self,
            Self::Own { .. } | Self::UnreadableHost(_) | Self::Failed { .. } | Self::Links(_)
        )
    }
}

/// The test results for the link from the reporting member to `target`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LinkTo {
    pub(super) target: Id,
    pub(super) link: Link,
}

/// The request to take part in a diagnosis.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Call {
    pub(super) panel: Panel,
    /// Time since the operator's command.
    pub(super) elapsed: Duration,
}

/// Returns the encoded [`WhyMessage`] if `message` is its carrier.
pub(crate) fn payload(message: &SerfMessage) -> Option<&[u8]> {
    let SerfMessage::Query(query) = message else {
        return None;
    };
    if *query.name != *NAME {
        return None;
    }
    Some(&query.payload)
}

/// Returns the encoded [`WhyMessage`] of a packet. Senders always put the carrier first.
pub(super) fn first_payload(messages: &[Received]) -> Option<&[u8]> {
    let Message::Serf(message) = &messages.first()?.message else {
        return None;
    };
    payload(message)
}

impl WhyMessage {
    pub(super) fn new(from: &Name, to: Id, body: Body) -> Self {
        Self {
            from: Id::of(from),
            to,
            is_forwarded: false,
            body,
        }
    }

    /// Decodes a message. Returns `None` if it is invalid or too long.
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        if bytes.len() > limits::WHY_MESSAGE_BYTES_MAX {
            return None;
        }
        let (mut message, trailer): (Self, _) = postcard::take_from_bytes(bytes).ok()?;
        if let Body::Report(parts) = &mut message.body {
            read_trailer(trailer, parts);
        }
        if let Body::Ask(call)
        | Body::Test {
            call: Some(call), ..
        } = &message.body
            && call.panel.is_oversized()
        {
            return None;
        }
        Some(message)
    }

    /// Wraps the message in a carrier. `clock` is the time of this node's query clock.
    pub(super) fn for_packet(&self, ctx: &Ctx<'_>, clock: LamportTime) -> Message {
        Message::Serf(SerfMessage::Query(Box::new(self.carrier(ctx, clock))))
    }

    /// Wraps the message in a carrier, and encodes the carrier for a stream.
    pub(super) fn for_stream(&self, ctx: &Ctx<'_>, clock: LamportTime) -> Box<[u8]> {
        memberlist::query(&self.carrier(ctx, clock)).into()
    }

    fn carrier(&self, ctx: &Ctx<'_>, clock: LamportTime) -> Query {
        match self.with_trailer() {
            Some(report) => carrier(ctx, clock, NAME, &report),
            None => carrier(ctx, clock, NAME, self),
        }
    }

    /// Splits a report into the message with its inline parts, and its trailer.
    fn with_trailer(&self) -> Option<(Self, Vec<Part>)> {
        let Body::Report(parts) = &self.body else {
            return None;
        };
        let (inline, trailer): (_, Vec<_>) = parts.iter().cloned().partition(Part::is_inline);
        let message = Self {
            body: Body::Report(inline),
            ..*self
        };
        Some((message, trailer))
    }
}

/// Appends the parts in a report's trailer to `parts`, up to the first unknown part.
fn read_trailer(trailer: &[u8], parts: &mut Vec<Part>) {
    // Decode the parts one by one. Decoding the trailer as a `Vec` would lose all parts if a single
    // part is unknown.
    let Ok((_count, mut rest)) = postcard::take_from_bytes::<usize>(trailer) else {
        return;
    };
    while let Ok((part, after)) = postcard::take_from_bytes(rest) {
        parts.push(part);
        rest = after;
    }
}

#[cfg(test)]
mod tests;
