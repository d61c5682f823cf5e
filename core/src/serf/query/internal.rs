//! Internal queries, which agents answer themselves (protocol.md 2.9). The application never sees
//! them.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::{Origin, Queries};
use crate::api::command::Question;
use crate::api::log::Log;
use crate::serf::keys::responder::KeyTask;
use crate::state::ctx::Ctx;
use crate::wire::{Filter, Message, Query, SerfMessage};

/// Prefix of the names of all internal queries.
pub(super) const PREFIX: &[u8] = b"_serf_";
/// Asks for an ack only.
pub(super) const PING: &[u8] = b"_serf_ping";
/// Only advances the query clock. Its filter selects nobody.
pub(super) const CLOCK: &[u8] = b"_serf_clock";
/// Asks each member which address it has on record for the node name in the payload.
pub(super) const CONFLICT: &[u8] = b"_serf_conflict";
pub(super) const INSTALL_KEY: &[u8] = b"_serf_install-key";
/// Makes a key the primary one.
pub(super) const USE_KEY: &[u8] = b"_serf_use-key";
pub(super) const REMOVE_KEY: &[u8] = b"_serf_remove-key";
pub(super) const LIST_KEYS: &[u8] = b"_serf_list-keys";

/// Returns `false` for a change of keys that no member would get now. Its command returns at once, so
/// this node could join a cluster before the query expires, and would then change the keys there.
pub(super) fn may_queue(ctx: &Ctx<'_>, name: &[u8]) -> bool {
    ctx.table.has_live_others() || !changes_keys(name)
}

/// Drops the key changes that still wait for gossip when the last live member has gone, for the same
/// reason as in [`may_queue`].
pub(in crate::serf) fn drop_queued_key_changes(ctx: &mut Ctx<'_>) {
    drop_queued(ctx, |query| changes_keys(&query.name));
}

/// Stops gossiping the queries that match.
pub(super) fn drop_queued(ctx: &mut Ctx<'_>, matches: impl Fn(&Query) -> bool) {
    let encoding = ctx.queues.encoding;
    ctx.queues
        .queries
        .broadcasts
        .invalidate_if(|_, bytes| match encoding.decode(bytes) {
            Ok(Message::Serf(SerfMessage::Query(query))) => matches(&query),
            _ => false,
        });
}

fn changes_keys(name: &[u8]) -> bool {
    [INSTALL_KEY, USE_KEY, REMOVE_KEY].contains(&name)
}

impl Queries {
    /// Handles an internal query. `kind` is its name without the prefix.
    pub(super) fn on_internal_query(
        &mut self,
        ctx: &mut Ctx<'_>,
        origin: Origin,
        kind: &[u8],
        payload: &[u8],
    ) {
        match kind {
            // A ping needs only an ack, which the caller has already sent.
            b"ping" => (),
            b"conflict" => self.on_conflict_query(ctx, &origin, payload),
            _ => match KeyTask::from_name(kind) {
                Some(task) => self.on_key_query(ctx, origin, task, payload),
                None => ctx.log(Log::UnknownInternalQuery(Box::from(kind))),
            },
        }
    }
}

/// Builds an internal query without acks or relays.
pub(super) fn question(name: &[u8], payload: Box<[u8]>, filters: Vec<Filter>) -> Question {
    Question {
        name: name.into(),
        payload,
        filters,
        ack: false,
        relay_factor: 0,
        timeout: None,
    }
}
