//! Carriers: queries that only transport a message between Villein agents (U-133).
//!
//! Villein has messages that Serf's protocol lacks, and HashiCorp's agents may receive them too. So
//! each travels as the payload of a query that is not gossiped and whose filter selects nobody.
//! Both encodings can express such a query, and other agents drop it without a warning. Villein
//! recognises a carrier by its name, before the duplicate detection and the filters of queries.
//!
//! The carried messages are defined elsewhere, each family under its own name: `control.rs`,
//! `run/message.rs` and `why/message.rs`. The offer of a run is an unusual carrier, because its
//! filter selects the recipient (`run/transport.rs`).

use alloc::vec::Vec;
use core::time::Duration;

use serde::Serialize;

use crate::base::lamport::LamportTime;
use crate::base::types::{Name, QueryId};
use crate::state::ctx::Ctx;
use crate::wire::{Filter, Query};

/// Returns a query that carries `payload`. `clock` is the time of this node's query clock.
pub(in crate::serf) fn carrier(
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
        payload: postcard::to_vec(payload).unwrap_or_default().into(),
    }
}
