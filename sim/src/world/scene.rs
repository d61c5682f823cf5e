//! A view of the hosts and their network at one moment, and whether the running nodes agree about
//! the members.

use std::collections::BTreeMap;

use villein_core::event::Status;
use villein_core::node::MemberView;
use villein_core::types::{GossipAddr, Name};

use crate::check::is_invented;
use crate::record::clue::Clue;
use crate::scenario::{HostId, Scenario};
use crate::world::agenda::Agenda;
use crate::world::hosts::{Agent, Hosts};
use crate::world::network::Network;

/// All that a check may look at.
#[derive(Clone, Copy)]
pub(crate) struct Scene<'w> {
    pub(crate) scenario: &'w Scenario,
    pub(crate) hosts: &'w Hosts<'w>,
    pub(crate) network: &'w Network<'w>,
    pub(crate) agenda: &'w Agenda,
}

impl Scene<'_> {
    /// Returns `true` if a process runs and has not left. A node that left with `stay` still runs
    /// but is no member.
    fn is_member(&self, host: HostId) -> bool {
        let state = &self.hosts[host];
        let left = |node: &Agent| node.status(state.name()) == Status::Left;
        state.runs() && !state.node().is_some_and(left)
    }

    /// Returns `true` if packets pass in both directions between two hosts of one cluster.
    fn can_talk(&self, one: HostId, other: HostId) -> bool {
        self.scenario.is_one_cluster(one, other)
            && !self.network.links.is_cut(one, other)
            && !self.network.links.is_cut(other, one)
    }

    /// Returns the packet and the fault behind a host's suspicion or report of a member.
    pub(crate) fn explain(&self, host: HostId, member: &Name) -> Option<Clue> {
        let node = (host, self.hosts[host].node()?);
        self.network.explain(self.agenda.time(), node, member)
    }

    /// Returns the first other host of the same cluster that runs a process.
    pub(crate) fn first_other(&self, host: HostId) -> Option<HostId> {
        self.scenario.hosts().find(|&other| {
            other != host
                && self.hosts[other].node().is_some()
                && self.scenario.is_one_cluster(host, other)
        })
    }

    /// Returns `true` if every running node lists exactly as many members as there are running
    /// nodes, and none as failed.
    pub(crate) fn is_whole(&self) -> bool {
        let mut running = self.hosts.nodes();
        let count = running.clone().count();
        running.all(|node| node.counts() == (count, 0))
    }

    /// Returns the first disagreement, or `None` if the running nodes agree. Nodes that can reach
    /// each other must list the same members with the same statuses, and each other as alive
    /// (protocol.md 5.5).
    pub(crate) fn disagreement(&self) -> Option<String> {
        let mut running = self.hosts.started();
        running.retain(|host| self.is_member(*host));
        if running.is_empty() {
            return Some("no member runs".to_owned());
        }
        let mut part = vec![usize::MAX; self.hosts.len()];
        for (number, &host) in running.iter().enumerate() {
            if part[host.index()] != usize::MAX {
                continue;
            }
            let mut reached = vec![host];
            part[host.index()] = number;
            while let Some(here) = reached.pop() {
                for &other in &running {
                    if part[other.index()] == usize::MAX && self.can_talk(here, other) {
                        part[other.index()] = number;
                        reached.push(other);
                    }
                }
            }
        }
        // Compares every node of a part of the network with the first node of that part.
        let mut first: BTreeMap<usize, (&str, Listed)> = BTreeMap::new();
        for &host in &running {
            let members = self.hosts[host].node().into_iter().flat_map(Agent::members);
            // An attacker may show its invented members to some nodes only.
            let own: Listed = members
                .filter(|member| !is_invented(&member.info.name))
                .map(|MemberView { info, .. }| (info.name, (info.status, info.addr)))
                .collect();
            let name = self.scenario.name(host);
            let (other, theirs) = first
                .entry(part[host.index()])
                .or_insert_with(|| (name, own.clone()));
            if let Some(seen) = difference(name, &own, other, theirs) {
                return Some(seen);
            }
        }
        running.iter().find_map(|&host| {
            let (watcher, listed) = first.get(&part[host.index()])?;
            let name = self.hosts[host].name();
            let status = status(listed, name);
            (status != Status::Alive).then(|| format!("{watcher} sees {name} {status}"))
        })
    }
}

/// A node's member list.
type Listed = BTreeMap<Name, (Status, GossipAddr)>;

fn status(listed: &Listed, name: &Name) -> Status {
    listed.get(name).map_or(Status::None, |(status, _)| *status)
}

/// Returns the first difference between two member lists. A missing member agrees with "left" and
/// "failed", because a node drops dead messages about names that it does not list.
fn difference(one: &str, left: &Listed, other: &str, right: &Listed) -> Option<String> {
    if left == right {
        return None;
    }
    let agree = |here, there| match (here, there) {
        (Status::None, Status::Left | Status::Failed)
        | (Status::Left | Status::Failed, Status::None) => true,
        (here, there) => here == there,
    };
    left.keys().chain(right.keys()).find_map(|name| {
        if let Some((Status::Alive, here)) = left.get(name)
            && let Some((Status::Alive, there)) = right.get(name)
        {
            return (here != there)
                .then(|| format!("{one} sees {name} at {here}, {other} sees it at {there}"));
        }
        let (here, there) = (status(left, name), status(right, name));
        (!agree(here, there)).then(|| format!("{one} sees {name} {here}, {other} sees it {there}"))
    })
}
