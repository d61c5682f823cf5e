//! Reunites agents that have restarted at each other's addresses.
//!
//! A restarted agent pings the members that it last knew as failed by name, so that it cannot join
//! another cluster that has taken an address over (`serf/contacts/former.rs`). If its own cluster
//! has swapped addresses, nobody answers either. But the receiver's snapshot then lists the pinged
//! name at the address that the receiver now has: it is a *predecessor*. An agent of another cluster
//! would not know that pair, so the receiver calls the sender back.
//!
//! An agent can't ping the member whose address it has taken. It asks for its own name at its own old
//! address instead, which has the same effect.

use alloc::collections::BTreeSet;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::base::types::{GossipAddr, Name};
use crate::formats::snapshot::SnapshotState;
use crate::state::ctx::Ctx;
use crate::swim::shared::{Shared, SwimEvent};

/// The members that the snapshot lists at this node's address.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Predecessors(BTreeSet<Name>);

impl Predecessors {
    pub(super) fn new(snapshot: &SnapshotState, own: GossipAddr) -> Self {
        let members = snapshot.alive().chain(snapshot.failed());
        let here = members.filter(|(_, addr)| addr.is_same(own));
        Self(here.map(|(name, _)| name.clone()).collect())
    }

    /// Handles a ping for `name`, which is not this node's, from an agent at `from`.
    pub(super) fn on_stray_ping(
        &self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        name: &Name,
        from: SocketAddr,
    ) {
        let sender = GossipAddr::from(from);
        if self.0.contains(name)
            && shared.budgets.may_search(ctx)
            && !ctx.table.at(sender).any(|(_, member)| member.is_live())
        {
            shared.events.push(SwimEvent::PingedByUnknown(sender));
        }
    }
}
