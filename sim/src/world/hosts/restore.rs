//! Replaces nodes during a run with copies restored from their own checkpoints. The run must not
//! change by that, which shows that a checkpoint holds all of a node's state.

use std::time::Duration;

use villein_core::{Node, Time};

use super::{Host, Hosts};
use crate::check::Broken;
use crate::scenario::HostId;
use crate::units::TimeExt;

/// One of this many restores happens, unless the play is compared with an earlier one. Without a
/// comparison, a restore shows only that a checkpoint can be read.
pub(super) const RARELY: u64 = 8;

impl Host {
    /// Returns the number of restores on this host.
    pub(crate) const fn restores(&self) -> u64 {
        self.restores
    }
}

impl Hosts<'_> {
    /// Replaces a node with a copy restored from its own checkpoint, at random intervals.
    pub(crate) fn restore_if_due(&mut self, host: HostId, now: Time) -> Result<(), Broken> {
        if now < self.list[host.index()].restore_at {
            return Ok(());
        }
        let mean = self.restore_mean();
        let next = mean / 2 + self.restores.duration_below(mean);
        let state = &mut self.list[host.index()];
        state.restore_at = now + next;
        self.restores_due += 1;
        if !(self.restores_due - 1).is_multiple_of(self.restore_every) {
            return Ok(());
        }
        self.faults.restores += 1;
        state.restores += 1;
        if let Some(node) = state.core_mut() {
            let copy = Node::restore_exact_in(&node.checkpoint_exact(), self.interner.clone());
            *node = copy.map_err(|error| Broken {
                rule: "a checkpoint can be restored",
                seen: error.to_string(),
            })?;
        }
        Ok(())
    }

    /// Draws the time from the start of a process to its first restore. Even a short scenario has one.
    pub(super) fn draw_first_restore(&mut self) -> Duration {
        let limit = self
            .restore_mean()
            .min(self.scenario.until.since_start() / 2);
        self.restores.duration_below(limit)
    }

    /// Returns the mean time between two restores. It grows with the cluster, because the cost of a
    /// checkpoint does.
    const fn restore_mean(&self) -> Duration {
        Duration::from_secs(5 * (1 + self.list.len() as u64 / 32 * 2))
    }
}
