//! Continues a member at a new address, in the same process.
//!
//! Dozens of places depend on the node's address, and whatever is in flight names the old one. So the
//! address of a node never changes. Instead a new node starts from the stable part of the old one's
//! checkpoint, as after an upgrade. To other members that is a restart at a new address
//! (`swim/claim/`).
//!
//! Unlike after an upgrade, the driver goes on, with events and runs in its queue and writes on their
//! way to the disk. So the new node also takes over the records of those, which have no address in them.
//!
//! Each `take_over` and `inherit` names every field of the old part, without `..`, so that the compiler
//! asks what a move does with a new field.

use alloc::vec::Vec;

use super::{encode, stable};
use crate::api::config::ConfigError;
use crate::api::io::Output;
use crate::base::time::Time;
use crate::base::types::GossipAddr;
use crate::node::Node;

impl Node {
    /// Returns the node that replaces this one at `advertise`, and appends its first outputs to `out`.
    /// `entropy` is as for [`Node::restore`].
    ///
    /// The driver must close all streams and drop its lookups. Running commands get no reply.
    ///
    /// # Errors
    /// Returns an error if a node cannot have this address.
    #[doc(hidden)]
    pub fn moved(
        &self,
        at: Time,
        advertise: GossipAddr,
        entropy: &[u8; 32],
        out: &mut Vec<Output>,
    ) -> Result<Self, ConfigError> {
        let (mut state, more) = stable::save(self);
        // Timers that are armed at the time of the last input would look like a stall.
        state.now = state.now.max(at);
        state.config.0.advertise = advertise;
        for member in &mut state.members {
            if member.info.name == self.config.name {
                member.info.addr = advertise;
            }
        }
        let mut node = stable::load(state, &encode(&more), entropy)?;
        let Self {
            table,
            snapshot,
            evidence,
            queues,
            swim: old_swim,
            serf,
            backlog,
            // The checkpoint has these, and the members of the table.
            config: _,
            keyring: _,
            phase: _,
            clock: _,
            now: _,
            started: _,
            // These start afresh.
            interner: _,
            timers: _,
            rng: _,
            // These describe the network at the old address.
            coordinates: _,
            round_trips: _,
            rejected: _,
            sources: _,
            // This lasts for one input.
            scratch: _,
        } = self;
        node.snapshot.clone_from(snapshot);
        node.snapshot.needs_rewrite = true;
        // Queued gossip is dropped, but the ids of the writes must stay unique.
        node.queues.persists = queues.persists;
        node.evidence.clone_from(evidence);
        node.backlog = backlog.after_move(at);
        crate::serf::persistence::stable::take_over(&mut node.serf, &node.table, serf, table);
        node.step(at, out, |node, out| {
            node.with(out, |ctx, swim, serf| {
                swim.inherit(ctx, old_swim, self.config.advertise);
                crate::serf::persistence::stable::announce_move(serf, ctx, swim)
            });
        });
        Ok(node)
    }
}
