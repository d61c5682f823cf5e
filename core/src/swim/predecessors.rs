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

use serde::{Deserialize, Serialize};

use crate::base::types::{GossipAddr, Name};
use crate::formats::snapshot::SnapshotState;

/// The members that the snapshot lists at this node's address.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Predecessors(BTreeSet<Name>);

impl Predecessors {
    pub(super) fn new(snapshot: &SnapshotState, own: GossipAddr) -> Self {
        let members = snapshot.alive().chain(snapshot.failed());
        let here = members.filter(|(_, addr)| addr.is_same(own));
        Self(here.map(|(name, _)| name.clone()).collect())
    }

    pub(super) fn contains(&self, name: &Name) -> bool {
        self.0.contains(name)
    }
}
