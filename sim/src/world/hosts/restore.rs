//! Restores of nodes from their own checkpoints, which show that a checkpoint holds everything.

use villein_core::Node;

use super::{Host, Hosts};
use crate::check::Broken;
use crate::scenario::HostId;

impl Host {
    /// Returns a number that changes with each restore of the process: the time of the next one.
    pub(crate) const fn restore_mark(&self) -> u64 {
        self.restore_at
    }
}

impl Hosts<'_> {
    /// Replaces a node with a copy restored from its own checkpoint, at random intervals.
    pub(crate) fn restore_if_due(&mut self, host: HostId, now: u64) -> Result<(), Broken> {
        if now < self.list[host.index()].restore_at {
            return Ok(());
        }
        let mean = self.restore_mean();
        let next = mean / 2 + self.restores.below(mean);
        self.faults.restores += 1;
        let state = &mut self.list[host.index()];
        state.restore_at = now + next;
        if let Some(node) = state.core_mut() {
            let copy = Node::restore_exact_in(&node.checkpoint(), self.interner.clone());
            *node = copy.map_err(|error| Broken {
                rule: "a checkpoint can be restored",
                seen: error.to_string(),
            })?;
        }
        Ok(())
    }

    /// Returns the mean time between two restores, in nanoseconds. It grows with the cluster,
    /// because the cost of a checkpoint does.
    pub(super) const fn restore_mean(&self) -> u64 {
        5_000_000_000 * (1 + self.list.len() as u64 / 32)
    }
}
