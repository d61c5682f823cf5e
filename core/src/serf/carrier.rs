//! Carriers: queries that only transport a message between Villein agents (U-133).
//!
//! Villein has messages that Serf's protocol lacks, and HashiCorp's agents may receive them too. So
//! each travels as the payload of a query that is not gossiped and whose filter selects nobody.
//! Both encodings can express such a query, and other agents drop it without a warning. Villein
//! recognises a carrier by its name, before the duplicate detection and the filters of queries.
//!
//! This file also defines [`Control`], the carried messages about members, and those that repair
//! queries and user events.
//! `run/` and `why/` have their own messages, under other names. The offer of a run is an unusual
//! carrier, because its filter selects the recipient (`run/transport.rs`).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::event::QueryKey;
use crate::api::io::Activity;
use crate::api::run::InheritedRun;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::types::{Name, QueryId, SeqNo, Slot};
use crate::serf::declared::FailureNotice;
use crate::serf::events::{FetchRequest, Page};
use crate::serf::inherit::GonePage;
use crate::serf::releases::ReleaseAnswer;
use crate::state::ctx::Ctx;
use crate::wire::{Filter, Message, Query, SerfMessage, memberlist};

/// The name of the query that carries a [`Control`]. Variants may be appended, because agents
/// ignore those that they do not know. Changing a field needs a new name.
const NAME: &[u8] = b"_serf_delivery1";

/// Returns a query that carries `payload`. `clock` is the time of this node's query clock.
pub(super) fn carrier(
    ctx: &Ctx<'_>,
    clock: LamportTime,
    name: &[u8],
    payload: &impl Serialize,
) -> Query {
    Query {
        // HashiCorp's agents treat a carrier as a query. The Lamport time `clock - 1` does not
        // advance their clocks beyond ours, and is recent enough not to be logged as too old.
        ltime: LamportTime(clock.0.saturating_sub(1)),
        id: QueryId(0),
        origin: ctx.config.advertise,
        node: Name::from(""),
        filters: [Filter::Nodes(Vec::new())].into(),
        ack: false,
        no_broadcast: true,
        relay_factor: 0,
        timeout: Duration::ZERO,
        name: name.into(),
        payload: postcard::to_allocvec(payload).unwrap_or_default().into(),
    }
}

/// A message that repairs the delivery of a query (`query/retry.rs`) or of user events
/// (`events/catch_up.rs`, `events/flow.rs`), or a [`MemberControl`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Control {
    /// Asks a member to send its response again, and with `wants_ack` also its ack.
    Poll {
        key: QueryKey,
        wants_ack: bool,
    },
    /// Answers a poll if the member has not seen the query. Carries the id and the uptime of the
    /// member's process.
    Unseen {
        key: QueryKey,
        process: u64,
        uptime: Duration,
    },
    /// Answers `Unseen` by sending the query again, in memberlist's encoding. Only the process with
    /// the id `process` may handle it.
    Repeat {
        process: u64,
        query: Box<[u8]>,
    },
    /// Answers a poll for a query to which the member will not respond.
    Declined(QueryKey),
    /// Announces a response that is too large for a datagram, with the length of its payload.
    Ready {
        key: QueryKey,
        bytes: usize,
    },
    /// Requests the response that `Ready` has announced. Only valid on a stream.
    Fetch(QueryKey),
    /// Lets the receiver compare its user events with those of the sender.
    Summary(Summary),
    /// Requests the user events that the sender lacks. Only valid on a stream.
    FetchRequest(FetchRequest),
    /// Answers `FetchRequest`.
    Page(Page),
    /// Asks a member to confirm that it has the sender's user events in a range of Lamport times.
    /// `digest` covers those events.
    Check {
        range: Range<LamportTime>,
        digest: u64,
    },
    /// Answers `Check`: the member has the checked events below this Lamport time.
    Reached(LamportTime),
    Members(MemberControl),
    /// Answers the poll of a run that waits for a restart (`run/restart.rs`), with the id of the
    /// member's process and what that has inherited of the run.
    Process {
        key: QueryKey,
        process: u64,
        run: Option<Box<InheritedRun>>,
    },
}

/// A message about members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MemberControl {
    /// Requests the failed and removed members after this name (`inherit.rs`). Only valid on a
    /// stream.
    AskGone { after: Option<Name> },
    /// Answers `AskGone`.
    Gone(GonePage),
    /// Tells a member that returns that it was listed as failed (`declared.rs`).
    WasFailed(FailureNotice),
    /// Asks a member for its release (`releases.rs`). The answer repeats the number.
    AskRelease(SeqNo),
    /// Answers `AskRelease`.
    Release(ReleaseAnswer),
}

/// The digest of the user events in a range of Lamport times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) since: LamportTime,
    pub(crate) until: LamportTime,
    #[serde(with = "postcard::fixint::le")]
    pub(crate) digest: u64,
    /// Set if this summary answers another summary. A reply is never answered with a summary, so
    /// that two members cannot answer each other forever.
    pub(crate) is_reply: bool,
}

impl Control {
    /// Returns the carrier as a Serf message. `clock` is the time of this node's query clock.
    pub(super) fn message(&self, ctx: &Ctx<'_>, clock: LamportTime) -> SerfMessage {
        SerfMessage::Query(Box::new(self.query(ctx, clock)))
    }

    /// Sends this message to a member in a datagram.
    pub(super) fn send(&self, ctx: &mut Ctx<'_>, slot: Slot, clock: LamportTime) {
        if let Some(to) = ctx.to_slot(slot) {
            let message = Message::Serf(self.message(ctx, clock));
            ctx.send(Activity::Serf, to, &[message]);
        }
    }

    /// Returns the carrier, whose payload is this node's name followed by this message.
    pub(super) fn query(&self, ctx: &Ctx<'_>, clock: LamportTime) -> Query {
        carrier(ctx, clock, NAME, &(&ctx.config.name, self))
    }

    /// Returns the carrier for a stream, which always uses memberlist's encoding.
    pub(super) fn encoded(&self, ctx: &Ctx<'_>, clock: LamportTime) -> Box<[u8]> {
        memberlist::query(&self.query(ctx, clock)).into()
    }

    /// Returns `true` if `query` is the carrier of a [`Control`].
    pub(crate) fn is_in(query: &Query) -> bool {
        *query.name == *NAME
    }

    /// Decodes a carrier into the sender's name and the message. Returns `None` if the payload is
    /// malformed or has an unknown variant.
    pub(crate) fn read(query: &Query) -> Option<(Name, Self)> {
        let (from, control): (Name, Self) = postcard::from_bytes(&query.payload).ok()?;
        if from.as_bytes().len() > limits::NAME_BYTES_MAX {
            return None;
        }
        Some((from, control))
    }
}
