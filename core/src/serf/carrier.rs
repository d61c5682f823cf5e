//! Messages between Villein agents that other agents must ignore.
//!
//! Such a message travels as the payload of a query that is not gossiped and whose filter selects
//! nobody. So it fits into both encodings, and agents that do not know it drop it without a warning.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::event::QueryKey;
use crate::api::io::Activity;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::types::{Name, QueryId, Slot};
use crate::serf::events::{Page, Wanted};
use crate::state::ctx::Ctx;
use crate::wire::{Filter, Message, Query, SerfMessage, memberlist};

/// The name of the query that carries a [`Control`]. Agents ignore variants that they do not know,
/// but a change of a field needs a new name.
const NAME: &[u8] = b"_serf_delivery1";

/// Returns a query that carries `payload`. `clock` is the time of this node's query clock.
pub(super) fn carrier(
    ctx: &Ctx<'_>,
    clock: LamportTime,
    name: &[u8],
    payload: &impl Serialize,
) -> Query {
    Query {
        // This time advances no clock, and is not logged as too old.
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

/// A message that repairs the delivery of a query or of user events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Control {
    /// The asker lacks the response to this query, and with `true` also the ack.
    Poll(QueryKey, bool),
    /// The member has not seen the query. It names its process, and how long that has run.
    Unseen(QueryKey, u64, Duration),
    /// The query again, in memberlist's encoding. Only the process with this id runs it.
    Repeat(u64, Box<[u8]>),
    /// The member will not respond.
    Declined(QueryKey),
    /// The member's response has this many bytes, too many for a datagram.
    Ready(QueryKey, usize),
    /// The asker's request for such a response, on a stream.
    Fetch(QueryKey),
    /// The user events that the sender has.
    Summary(Summary),
    /// The request for the user events that the sender lacks, on a stream.
    Wanted(Wanted),
    /// The answer to it.
    Page(Page),
    /// Asks a member to confirm the sender's user events in this range, which have this digest.
    Check(Range<LamportTime>, u64),
    /// The answer: it has those below this time.
    Reached(LamportTime),
}

/// The digest of the user events in a range of Lamport times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) since: LamportTime,
    pub(crate) until: LamportTime,
    #[serde(with = "postcard::fixint::le")]
    pub(crate) digest: u64,
    /// Set if it gets no answer, because it is one.
    pub(crate) is_reply: bool,
}

impl Control {
    /// Returns it as a message of this node. `clock` is the time of its query clock.
    pub(super) fn message(&self, ctx: &Ctx<'_>, clock: LamportTime) -> SerfMessage {
        SerfMessage::Query(Box::new(self.query(ctx, clock)))
    }

    /// Sends it to a member in a datagram.
    pub(super) fn send(&self, ctx: &mut Ctx<'_>, slot: Slot, clock: LamportTime) {
        if let Some(to) = ctx.to_slot(slot) {
            let message = Message::Serf(self.message(ctx, clock));
            ctx.send(Activity::Serf, to, &[message]);
        }
    }

    /// Returns the query inside that message.
    pub(super) fn query(&self, ctx: &Ctx<'_>, clock: LamportTime) -> Query {
        carrier(ctx, clock, NAME, &(&ctx.config.name, self))
    }

    /// Returns it as a stream carries it.
    pub(super) fn encoded(&self, ctx: &Ctx<'_>, clock: LamportTime) -> Box<[u8]> {
        memberlist::query(&self.query(ctx, clock)).into()
    }

    /// Returns `true` if a query is a carrier of such a message.
    pub(crate) fn is_in(query: &Query) -> bool {
        *query.name == *NAME
    }

    /// Returns the sender's name and the message in a carrier.
    pub(crate) fn read(query: &Query) -> Option<(Name, Self)> {
        let (from, control): (Name, Self) = postcard::from_bytes(&query.payload).ok()?;
        (from.as_bytes().len() <= limits::NAME_BYTES_MAX).then_some((from, control))
    }
}
