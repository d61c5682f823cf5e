//! Decides whether the running nodes agree about the members.

use std::collections::{BTreeMap, BTreeSet};

use villein_core::{GossipAddr, MemberEventKind, MemberView, Name, Status};

use crate::check::{Mismatch, Watcher, is_invented};
use crate::describe::words::first_ten;
use crate::scenario::{Counted, Expectation, HostId, Route, Standing, Vacuity};
use crate::world::hosts::Agent;
use crate::world::state::WorldState;

impl WorldState<'_> {
    /// Returns `true` if a process runs and has not left. A node that left with `stay` still runs
    /// but is no member.
    fn is_member(&self, host: HostId) -> bool {
        let state = &self.hosts[host];
        let left = |node: &Agent| node.status(state.name()) == Status::Left;
        state.runs() && !state.node().is_some_and(left)
    }

    /// Returns the hosts for which that holds.
    fn members(&self) -> Vec<HostId> {
        let hosts = self.scenario.hosts();
        hosts.filter(|host| self.is_member(*host)).collect()
    }

    /// Returns `true` if packets pass in both directions between two hosts of one cluster.
    fn can_talk(&self, one: HostId, other: HostId) -> bool {
        self.scenario.is_one_cluster(one, other)
            && !self.network.links.is_cut(Route::new(one, other))
            && !self.network.links.is_cut(Route::new(other, one))
    }

    /// Returns `true` if every running node lists exactly as many members as there are running
    /// nodes, and none as failed.
    pub(crate) fn is_whole(&self) -> bool {
        let mut running = self.hosts.nodes();
        let count = running.clone().count();
        running.all(|node| node.lists_exactly(count))
    }

    /// Returns the first disagreement, or `None` if the running nodes agree. Nodes that can reach
    /// each other must list the same members with the same statuses, and each other as alive
    /// (protocol.md 5.5).
    pub(crate) fn disagreement(&self) -> Option<Mismatch> {
        self.disagreement_with(&mut Agreement::default())
    }

    /// Same as [`Self::disagreement`], without repeating the comparisons that are `known`.
    pub(super) fn disagreement_with(&self, known: &mut Agreement) -> Option<Mismatch> {
        let members = self.members();
        if members.is_empty() {
            return Some(Mismatch::NoMember);
        }
        let first_of = self.first_of_partition(&members);
        // The first node of a partition comes before the others, which are compared with it.
        let Agreement {
            first_lists,
            agrees_with,
        } = known;
        for &host in &members {
            let first = first_of[&host];
            if agrees_with.get(&host) == Some(&first) {
                continue;
            }
            if !first_lists
                .get(&first)
                .is_some_and(|list| self.has_list(host, list))
            {
                let list = self.member_list(host);
                let nodes = [host, first].map(|host| self.scenario.name(host));
                if host == first {
                    agrees_with.retain(|_, other| *other != first);
                    first_lists.insert(first, list);
                } else if let Some(difference) = difference(nodes, &list, &first_lists[&first]) {
                    return Some(difference);
                }
            }
            agrees_with.insert(host, first);
        }
        for &host in &members {
            let first = first_of[&host];
            let member = self.hosts[host].name();
            let status = status(&first_lists[&first], member);
            if status != Status::Alive {
                let watcher = Watcher {
                    name: self.scenario.name(first).to_owned(),
                    host: None,
                };
                return Some(Mismatch::Status {
                    watcher,
                    member: member.clone(),
                    status,
                    wanted: None,
                });
            }
        }
        None
    }

    /// Returns the first node that can reach a member, and does not list it with the tags that the
    /// member has now.
    pub(crate) fn stale_tags(&self) -> Option<Mismatch> {
        let members = self.members();
        if members.is_empty() {
            return Some(Mismatch::NoMember);
        }
        let first_of = self.first_of_partition(&members);
        for &owner in &members {
            let Some(own) = self.entry(owner, owner) else {
                continue;
            };
            for &host in members.iter().filter(|it| first_of[it] == first_of[&owner]) {
                let (watcher, member) = (|| self.watcher(host), || own.name.clone());
                match self.entry(host, owner) {
                    Some(listed) if listed.meta == own.meta || listed.tags() == own.tags() => {}
                    Some(listed) => {
                        return Some(Mismatch::Tags {
                            watcher: watcher(),
                            member: member(),
                            tags: listed.tags(),
                        });
                    }
                    None => {
                        return Some(Mismatch::NotListed {
                            watcher: watcher(),
                            member: member(),
                        });
                    }
                }
            }
        }
        None
    }

    /// Returns why a met expectation says less than it seems to, if the state of the cluster is a reason.
    /// `shut_down` has the hosts whose process has ended by itself.
    pub(crate) fn vacuity(
        &self,
        what: &Expectation,
        shut_down: &BTreeSet<HostId>,
    ) -> Option<Vacuity> {
        let no_cluster = || {
            let mut running = self.hosts.nodes();
            (running.clone().count() > 1 && running.all(|node| node.lists_exactly(1)))
                .then_some(Vacuity::NoCluster)
        };
        // That nodes stay strangers is a fair expectation, but not that strangers do not fail.
        let is_departure = |standing: Standing| {
            !matches!(standing, Standing::Status(Status::Alive | Status::None))
        };
        match what {
            Expectation::Converged | Expectation::TagsAgree => self.uncompared(shut_down),
            Expectation::Delivered => no_cluster().or_else(|| {
                self.uncompared(shut_down).filter(|it| {
                    matches!(it, Vacuity::CutApart(_)) && !self.scenario.sends_before_any_cut()
                })
            }),
            Expectation::NeverSees(sees) if sees.iter().all(|it| is_departure(it.1)) => {
                no_cluster()
            }
            Expectation::Count {
                what: Counted::Members { kind, .. },
                min: 0,
                ..
            } if *kind != MemberEventKind::Join => no_cluster(),
            _ => None,
        }
    }

    /// Returns why an agreement of the running nodes does not show a whole cluster, if there is a reason.
    fn uncompared(&self, shut_down: &BTreeSet<HostId>) -> Option<Vacuity> {
        let scenario = self.scenario;
        let is_expected = |host: &HostId| {
            let mut expects = scenario.expects.iter();
            expects
                .any(|it| matches!(&it.what, Expectation::Shutdown(nodes) if nodes.contains(host)))
        };
        let unexpected = shut_down.iter().filter(|host| !is_expected(host));
        let names = first_ten(unexpected.map(|&host| scenario.name(host)));
        if !names.is_empty() {
            return Some(Vacuity::ShutDown(names));
        }
        let members = self.members();
        if let [only] = members[..] {
            return Some(Vacuity::OneMember(scenario.name(only).to_owned()));
        }
        let firsts = BTreeSet::from_iter(self.first_of_partition(&members).into_values());
        let clusters =
            BTreeSet::from_iter(firsts.iter().map(|it| &scenario.nodes[it.index()].label));
        (firsts.len() > clusters.len()).then_some(Vacuity::CutApart(firsts.len()))
    }

    /// Returns for each of `members` the first one that it can reach, directly or through others.
    fn first_of_partition(&self, members: &[HostId]) -> BTreeMap<HostId, HostId> {
        let mut first_of = BTreeMap::new();
        let mut unassigned = members.to_vec();
        while !unassigned.is_empty() {
            let first = unassigned.remove(0);
            let mut reached = vec![first];
            while let Some(host) = reached.pop() {
                first_of.insert(host, first);
                reached.extend(unassigned.extract_if(.., |other| self.can_talk(host, *other)));
            }
        }
        first_of
    }

    /// Returns `true` if a node of Villein has exactly this list. That saves copying and sorting its own.
    fn has_list(&self, host: HostId, list: &MemberList) -> bool {
        self.hosts[host].core().is_some_and(|node| {
            node.stats().members == list.len()
                && list.iter().all(|(name, wanted)| {
                    node.member(name).is_some_and(|it| {
                        (it.info.status, it.info.addr) == (wanted.status, wanted.addr)
                    })
                })
        })
    }

    /// Returns a node's member list. An attacker may show its invented members to some nodes only, so
    /// they are left out.
    fn member_list(&self, host: HostId) -> MemberList {
        let members = self.hosts[host]
            .node()
            .map(Agent::members)
            .unwrap_or_default();
        members
            .into_iter()
            .filter(|member| !is_invented(&member.info.name))
            .map(|MemberView { info, .. }| {
                (
                    info.name,
                    Listed {
                        status: info.status,
                        addr: info.addr,
                    },
                )
            })
            .collect()
    }
}

/// The results of earlier comparisons of member lists.
#[derive(Default)]
pub(super) struct Agreement {
    /// The list of each partition's first node.
    first_lists: BTreeMap<HostId, MemberList>,
    /// The nodes that agree with one of those lists.
    agrees_with: BTreeMap<HostId, HostId>,
}

impl Agreement {
    /// Must be called whenever the list of a host may have changed.
    pub(super) fn forget(&mut self, host: HostId) {
        self.agrees_with.remove(&host);
    }
}

/// A node's member list.
type MemberList = BTreeMap<Name, Listed>;

/// The part of a member's entry on which all nodes must agree.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Listed {
    status: Status,
    addr: GossipAddr,
}

fn status(list: &MemberList, name: &Name) -> Status {
    list.get(name).map_or(Status::None, |listed| listed.status)
}

/// Returns the first difference between the member lists of two nodes.
fn difference(nodes: [&str; 2], one: &MemberList, other: &MemberList) -> Option<Mismatch> {
    if one == other {
        return None;
    }
    for member in one.keys().chain(other.keys()) {
        match [status(one, member), status(other, member)] {
            [Status::Alive, Status::Alive] => {
                let addrs = [one[member].addr, other[member].addr];
                if addrs[0] != addrs[1] {
                    return Some(Mismatch::AddressesDiffer {
                        member: member.clone(),
                        nodes: nodes.map(str::to_owned),
                        addrs,
                    });
                }
            }
            // A node drops dead messages about names that it does not list.
            [Status::None, Status::Left | Status::Failed]
            | [Status::Left | Status::Failed, Status::None] => {}
            [here, there] if here == there => {}
            statuses => {
                return Some(Mismatch::StatusesDiffer {
                    member: member.clone(),
                    nodes: nodes.map(str::to_owned),
                    statuses,
                });
            }
        }
    }
    None
}
