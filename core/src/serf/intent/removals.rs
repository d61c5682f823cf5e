//! Records *removals*: members that have left, were forced to leave or were pruned.
//!
//! Another member may have missed that, and still list the member as failed. The record lets this
//! node reject such a failure, and tell agents that start (`membership/inherit.rs`).

use crate::base::types::{Name, Slot};
use crate::formats::snapshot::{Line, Removal};
use crate::state::ctx::Ctx;

/// Remembers a removal, also across restarts.
pub(in crate::serf) fn record_removal(ctx: &mut Ctx<'_>, name: &Name, removal: Removal) {
    if ctx.table.past.removals.insert(name, removal) {
        ctx.append_to_snapshot(&Line::Removed(name.clone(), removal));
    }
}

/// Remembers that a listed member has left or is being pruned.
pub(in crate::serf) fn record_removal_of(ctx: &mut Ctx<'_>, slot: Slot, is_prune: bool) {
    let Some(member) = ctx.table.entry(slot).filter(|_| slot != ctx.table.me()) else {
        return;
    };
    // A wrong failure of a member with `forget_after` soon expires by itself. Such members leave in
    // large numbers, and would displace the removals of permanent hosts.
    let timeout = ctx.config.serf.reconnect_timeout;
    if is_prune || member.forget_after().is_none_or(|limit| limit >= timeout) {
        let (name, ltime) = (member.name().clone(), member.status_ltime);
        record_removal(ctx, &name, Removal { ltime, is_prune });
    }
}
