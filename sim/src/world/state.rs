//! Read-only access to the hosts and their network at one moment.

use villein_core::Name;

use crate::check::Watcher;
use crate::results::cause::FailureCause;
use crate::scenario::{HostId, Scenario};
use crate::world::hosts::Hosts;
use crate::world::network::Network;
use crate::world::schedule::Schedule;

/// All that a check may look at.
#[derive(Clone, Copy)]
pub(crate) struct WorldState<'w> {
    pub(crate) scenario: &'w Scenario,
    pub(crate) hosts: &'w Hosts<'w>,
    pub(crate) network: &'w Network<'w>,
    pub(crate) schedule: &'w Schedule,
}

impl WorldState<'_> {
    /// Returns a host's process as the observer in a failed expectation.
    pub(super) fn watcher(&self, host: HostId) -> Watcher {
        let (name, host) = (
            self.hosts[host].name().to_string(),
            self.scenario.name(host),
        );
        let host = (name != host).then(|| host.to_owned());
        Watcher { name, host }
    }

    /// Returns the packet and the fault behind a host's suspicion or report of a member.
    pub(crate) fn explain(&self, host: HostId, member: &Name) -> Option<FailureCause> {
        self.network
            .explain(self.schedule.scenario_time(), self.hosts, host, member)
    }

    /// Returns the first other host of the same cluster that runs a process.
    pub(crate) fn first_other(&self, host: HostId) -> Option<HostId> {
        self.scenario.hosts().find(|&other| {
            other != host
                && self.hosts[other].node().is_some()
                && self.scenario.is_one_cluster(host, other)
        })
    }
}
