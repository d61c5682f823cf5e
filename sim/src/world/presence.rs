//! The safety rules about what must be true after a long time without a fault: a reachable member is
//! listed as alive, and does not count as silent. `reach.rs` says for how long there has been none.
//!
//! Both are checked once a second. Searching all lists that often would take too long in a large
//! cluster, so the nodes take turns. That can only delay a finding.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::internal::scale::push_pull_interval;
use villein_core::{Status, Time};

use crate::check::{Broken, PRESENT_PROBES};
use crate::scenario::{HostId, NodeSpec, Scenario};
use crate::units::TimeExt;
use crate::world::reach::ALL_PASSES;
use crate::world::state::WorldState;

/// Largest cluster in which all member lists are searched for missing members each second. In a
/// larger one, the lists take turns.
const PRESENT_HOSTS_MAX: usize = 16;

/// In a larger cluster, gossip can miss a node. It then learns of the member from its pings, which
/// can be two rounds apart, or from a push/pull. So a member may be missing for this many probe
/// intervals per host, plus this many push/pull intervals.
const PRESENT_PROBES_PER_HOST: u32 = 4;
const PRESENT_PUSH_PULLS: u32 = 2;

/// Factor of the time for a member that can reach less than half of the others.
const FEW_NEIGHBOURS: u32 = 4;

/// Factor of the time for a missing member after which a node must have had a direct answer from each member.
const QUIET_FACTOR: u32 = 3;

/// The pairs of a node and a process that lists it, but that the node does not list as alive.
pub(super) type Evictions = BTreeMap<(HostId, HostId), Eviction>;

/// One uninterrupted absence from a node's list.
#[derive(Clone, Copy)]
pub(super) struct Eviction {
    /// The true time of its start.
    since: Time,
    /// Set once the node has kept the name at another address. The time that this has cost stays
    /// excused after the node has forgotten that entry.
    has_kept_other_address: bool,
}

impl WorldState<'_> {
    /// Checks that a member that has long been reachable, and that lists the node, is listed as
    /// alive. `evicted` keeps since when one is not. Such a pair is checked each second, however
    /// seldom it is its list's turn, so that the time is never that of two separate absences.
    pub(super) fn missing(&self, evicted: &mut Evictions) -> Option<(HostId, Broken)> {
        let now = self.schedule.now();
        let is_small = self.hosts.len() <= PRESENT_HOSTS_MAX;
        let has_turn = |host: &HostId| is_small || *host == self.turn();
        for host in self.scenario.hosts().filter(has_turn) {
            for other in self.scenario.hosts() {
                if self.is_evicted(host, other) {
                    evicted.entry((host, other)).or_insert(Eviction {
                        since: now,
                        has_kept_other_address: false,
                    });
                }
            }
        }
        let mut found = None;
        evicted.retain(|&(host, other), eviction| {
            if !self.is_evicted(host, other) || self.is_impersonated(host, other) {
                return false;
            }
            let Some(undisturbed) = self.undisturbed(host, other, ALL_PASSES) else {
                return false;
            };
            eviction.has_kept_other_address |= self.keeps_other_address(host, other);
            let missing_for = undisturbed.min(now.since(eviction.since));
            // The exact limit takes a look at all hosts.
            if found.is_some() || missing_for < present_within(self.scenario, host) {
                return true;
            }
            let allowed = self.may_be_missing(host, other, *eviction);
            if missing_for >= allowed {
                let name = self.hosts[other].name();
                let rule = "a healthy, reachable member keeps its place";
                let ip = self.hosts.addr(other).ip();
                let seen = format!("{name} has not been alive at {ip} for {allowed:?}");
                found = Some((host, Broken { rule, seen }));
            }
            true
        });
        found
    }

    /// Returns the host whose turn it is in this second.
    fn turn(&self) -> HostId {
        let seconds = self.schedule.now().since_start().as_secs();
        HostId((seconds % self.hosts.len() as u64) as u32)
    }

    /// Checks that one node calls no member silent, as `serf health` would, if the whole cluster has
    /// long been healthy. A fault of any host could have slowed the node's probes.
    pub(super) fn false_alarm(&self) -> Option<(HostId, Broken)> {
        let host = self.turn();
        let node = self.hosts[host].core()?;
        let needed = quiet_within(self.scenario, host);
        let mut others = self.scenario.hosts().filter(|&other| other != host);
        let is_calm = |other| self.undisturbed(host, other, ALL_PASSES) >= Some(needed);
        if !others.clone().all(is_calm) {
            return None;
        }
        let silent = node.reach().silent;
        let other = others.find(|&other| {
            silent.contains(self.hosts[other].name()) && self.has_listed_for(host, other, needed)
        })?;
        let rule = "a healthy cluster raises no alarm";
        let seen = format!(
            "{} counts as silent after {needed:?} without a fault",
            self.hosts[other].name()
        );
        Some((host, Broken { rule, seen }))
    }

    /// Returns how long a node may list a reachable member as not alive. Leaving members are
    /// checked late (U-20), because a leave takes time.
    fn may_be_missing(&self, host: HostId, other: HostId, eviction: Eviction) -> Duration {
        let NodeSpec { swim, serf, .. } = &self.scenario.nodes[host.index()];
        let mut allowed = present_within(self.scenario, host);
        // Members share the work of contacting one that has failed, and one that reaches few others
        // probes slowly.
        let reaches_it = |&third: &HostId| self.undisturbed(third, other, ALL_PASSES).is_some();
        if 2 * self.others(other).filter(reaches_it).count() < self.others(other).count() {
            allowed *= FEW_NEIGHBOURS;
        }
        if let Some(node) = self.hosts[host].core()
            && node.status(self.hosts[other].name()) == Status::Leaving
        {
            let (_, longest_suspicion) = swim.suspicion_times(node.entries() as u64);
            let leave = serf.broadcast_timeout + serf.leave_propagate_delay;
            allowed = allowed.max(leave + longest_suspicion + swim.probe_interval);
        }
        if eviction.has_kept_other_address {
            let (_, longest_suspicion) = swim.suspicion_times(self.hosts.len() as u64);
            allowed += longest_suspicion + swim.gossip_to_dead;
        }
        allowed
    }

    /// Returns `true` if a node does not list a process as alive that lists the node. Returns
    /// `false` if another process has the same name, because only one of them can be listed.
    fn is_evicted(&self, host: HostId, other: HostId) -> bool {
        let name = self.hosts[other].name();
        let namesakes = self
            .hosts
            .iter()
            .filter(|host| host.node().is_some() && host.name() == name);
        // HashiCorp's agents make no such promise, and do not help others to keep it.
        let are_ours = self.hosts[host].core().is_some() && self.hosts[other].core().is_some();
        host != other
            && are_ours
            && !self.lists(host, other)
            && self.lists(other, host)
            && namesakes.count() == 1
    }

    /// Returns `true` if a node without `ask_first` lists the member's name at another address. Like
    /// memberlist, it then refuses the member's address until that entry has failed and is forgotten.
    fn keeps_other_address(&self, host: HostId, other: HostId) -> bool {
        let checks_claims = self.scenario.nodes[host.index()].swim.lifeguard.ask_first;
        !checks_claims
            && self
                .entry(host, other)
                .is_some_and(|member| member.addr.socket_addr() != self.hosts.addr(other))
    }

    /// Returns `true` if a node pings an attacker that responds in the member's name. The node
    /// cannot detect this while the attacker responds.
    fn is_impersonated(&self, host: HostId, other: HostId) -> bool {
        self.entry(host, other).is_some_and(|member| {
            self.network
                .attacker_answers_at(member.addr.socket_addr(), self.schedule.now())
        })
    }
}

/// Returns the time without a fault after which a node usually must list a member as alive.
fn present_within(scenario: &Scenario, host: HostId) -> Duration {
    let swim = &scenario.nodes[host.index()].swim;
    let hosts = scenario.nodes.len() as u32;
    if hosts as usize <= PRESENT_HOSTS_MAX {
        return swim.probe_interval.saturating_mul(PRESENT_PROBES);
    }
    let push_pulls = match push_pull_interval(swim.push_pull_interval, hosts.into()) {
        // Without push/pulls, nothing is certain to repair what gossip has missed.
        Duration::ZERO => scenario.until.since_start(),
        interval => interval.saturating_mul(PRESENT_PUSH_PULLS),
    };
    let probes = swim
        .probe_interval
        .saturating_mul(PRESENT_PROBES_PER_HOST * hosts);
    probes.saturating_add(push_pulls)
}

/// Returns the time without any fault after which a node must call no member silent.
pub(super) fn quiet_within(scenario: &Scenario, host: HostId) -> Duration {
    present_within(scenario, host).saturating_mul(QUIET_FACTOR)
}
