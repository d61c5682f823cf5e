//! The verdict on an expectation: compares the nodes at this moment, or what was counted in its
//! window, with what it asks for.
//!
//! An expectation that cannot fail is not met either. "No failure is reported" says nothing if no
//! process ran, and would hide a mistake in the scenario.

use std::collections::{BTreeMap, BTreeSet};

use villein_core::{Key, MemberInfo, Name, Tags};

use crate::check::expectations::{ClosestReply, Judge, Unmet, Watch};
use crate::check::{Mismatch, Watcher};
use crate::describe::expected::{LISTED_MAX, expected};
use crate::scenario::{Counted, Expect, Expectation, HostId, Standing, Vacuity, Verb};
use crate::world::deliveries::Deliveries;
use crate::world::hosts::Agent;
use crate::world::state::WorldState;

/// One expectation, with all that its verdict depends on.
pub(crate) struct ExpectCheck<'w> {
    world: WorldState<'w>,
    index: usize,
    expect: &'w Expect,
    watch: &'w Watch<'w>,
    /// The names of the members that an expectation means, whichever hosts they run on.
    members: &'w [Name],
    deliveries: &'w Deliveries,
    /// If set, all other nodes are known to meet the expectation. It is sorted.
    only: Option<&'w [HostId]>,
}

/// How a run differs from an expectation.
struct Difference {
    seen: Mismatch,
    /// `true` if something expected did not happen, `false` if something forbidden did.
    is_missing: bool,
}

impl<'w> ExpectCheck<'w> {
    pub(crate) fn new(
        world: WorldState<'w>,
        judge: &'w Judge<'w>,
        deliveries: &'w Deliveries,
        index: usize,
    ) -> Self {
        Self {
            world,
            index,
            expect: &world.scenario.expects[index],
            watch: &judge.watches[index],
            members: &judge.names,
            deliveries,
            only: None,
        }
    }

    /// Returns `true` if what the expectation waits for is the case now.
    pub(crate) fn has_happened(mut self, only: Option<&'w [HostId]>) -> bool {
        self.only = only;
        match &self.expect.what {
            Expectation::Count { min, .. } => self
                .counted_hosts()
                .into_iter()
                .all(|host| self.count(host) >= *min),
            Expectation::Shutdown(nodes) => nodes.iter().all(|&host| self.count(host) > 0),
            _ => self.difference().is_none(),
        }
    }

    /// Judges the expectation. Returns `None` if it is met.
    pub(crate) fn unmet(&self) -> Option<Unmet> {
        let Watch {
            forbidden, excess, ..
        } = self.watch;
        let difference = match forbidden {
            Some(breach) => Difference {
                seen: breach.seen.clone(),
                is_missing: false,
            },
            None => self.difference()?,
        };
        // If something has happened that must not, the failure has its time.
        let at = match excess.as_ref().or(forbidden.as_ref()) {
            Some(breach) => breach.at,
            None => self.world.schedule.scenario_time(),
        };
        Some(Unmet {
            index: self.index,
            line: self.expect.line,
            at,
            expected: self.expected(&difference.seen),
            missing: difference.is_missing && excess.is_none(),
            seen: difference.seen,
            excess: excess.as_ref().map(|breach| breach.seen.clone()),
            excess_count: excess.as_ref().map(|breach| self.count(breach.host)),
            held: self.watch.held.clone(),
            closest_reply: self.closest_reply(),
        })
    }

    /// Returns the failure of an expectation that is met only because it has checked nothing.
    pub(crate) fn unmet_as_vacuous(&self, reason: Vacuity) -> Unmet {
        Unmet {
            index: self.index,
            line: self.expect.line,
            at: self.world.schedule.scenario_time(),
            expected: expected(self.world.scenario, self.expect),
            missing: true,
            seen: Mismatch::Vacuous(reason),
            excess: None,
            excess_count: None,
            held: None,
            closest_reply: None,
        }
    }

    /// Describes the expectation, beginning with the member that is wrong.
    fn expected(&self, seen: &Mismatch) -> String {
        let wrong = seen.names().pop();
        let is_right = |host: HostId| Some(&self.members[host.index()]) != wrong.as_ref();
        let mut expect = self.expect.clone();
        match &mut expect.what {
            Expectation::Sees(members) | Expectation::NeverSees(members) => {
                members.sort_by_key(|&(host, _)| is_right(host));
            }
            Expectation::Tags(members) => members.sort_by_key(|&(host, _)| is_right(host)),
            _ => {}
        }
        expected(self.world.scenario, &expect)
    }

    fn difference(&self) -> Option<Difference> {
        let seen = match &self.expect.what {
            Expectation::Sees(sees) => self.wrong_status(sees),
            Expectation::Addresses(members) => self.wrong_address(members),
            Expectation::Tags(members) => self.wrong_tags(members),
            Expectation::Keys(words) => self.wrong_keys(words),
            Expectation::CanDecrypt => self.missing_key(),
            Expectation::TagsAgree => self.world.stale_tags(),
            Expectation::Converged => self.world.disagreement(),
            Expectation::Delivered => self.deliveries.problem(self.world),
            Expectation::NeverSees(_) | Expectation::Ordered => self.vacuous(),
            Expectation::Count { min, max, .. } => {
                if let Some(seen) = self.wrong_counts(*min, *max) {
                    let has_excess = self.wrong_counts(0, *max).is_some();
                    return Some(Difference {
                        seen,
                        is_missing: !has_excess,
                    });
                }
                self.vacuous()
            }
            Expectation::Traffic(_, max) => {
                let sent = self
                    .counted_hosts()
                    .into_iter()
                    .map(|host| self.count(host))
                    .sum();
                if sent > *max {
                    return Some(Difference {
                        seen: Mismatch::Traffic(sent),
                        is_missing: false,
                    });
                }
                self.vacuous()
            }
            Expectation::Shutdown(nodes) => {
                if let Some(seen) = self.wrong_shutdown(nodes) {
                    return Some(Difference {
                        seen,
                        is_missing: !nodes.is_empty(),
                    });
                }
                self.vacuous()
            }
        };
        Some(Difference {
            seen: seen?,
            is_missing: true,
        })
    }

    /// Returns the closest reply at the first node with too few of the expected ones, if it has none.
    fn closest_reply(&self) -> Option<ClosestReply> {
        let Expectation::Count { min, .. } = self.expect.what else {
            return None;
        };
        let host = self
            .counted_hosts()
            .into_iter()
            .find(|&host| self.count(host) < min)?;
        if self.count(host) > 0 {
            return None;
        }
        self.watch.closest_replies.get(&host).cloned()
    }

    /// Returns the reason why an expectation about a window could not fail, if there is one.
    /// Nothing that it counts was possible at a node that it names, or at any node if it names
    /// none.
    fn vacuous(&self) -> Option<Mismatch> {
        let was_possible = &self.watch.was_possible;
        let idle_host = match &self.expect.at {
            Some(hosts) => Some(self.name(*hosts.iter().find(|host| !was_possible[host.index()])?)),
            None if was_possible.contains(&true) => return None,
            None => None,
        };
        Some(match &self.expect.what {
            Expectation::Ordered => Mismatch::TooFewEvents(idle_host),
            what if what.reply().is_some() => Mismatch::NoReply(idle_host),
            _ => Mismatch::NoProcess(idle_host),
        })
    }

    /// Returns the first problem that `check` finds at one of the nodes of the expectation. By
    /// default these are the running ones.
    fn check_nodes(
        &self,
        check: impl Fn(&Watcher, &Agent) -> Option<Mismatch>,
    ) -> Option<Mismatch> {
        let hosts = self.world.hosts;
        let checked = self.expect.at.clone().unwrap_or_else(|| hosts.started());
        if checked.is_empty() {
            return Some(Mismatch::NoProcess(None));
        }
        checked
            .into_iter()
            .filter(|host| {
                self.only
                    .is_none_or(|only| only.binary_search(host).is_ok())
            })
            .find_map(|host| match hosts[host].node() {
                Some(node) => check(&self.world.watcher(host), node),
                None => Some(Mismatch::NoProcess(Some(self.name(host)))),
            })
    }

    /// Returns the first member that a node does not list, or in whose entry `check` finds a problem.
    fn check_entries<T>(
        &self,
        wanted: &[(HostId, T)],
        check: impl Fn(&Watcher, &T, MemberInfo) -> Option<Mismatch>,
    ) -> Option<Mismatch> {
        self.check_nodes(|watcher, node| {
            wanted.iter().find_map(|(member, wanted)| {
                let member = &self.members[member.index()];
                match node.member(member) {
                    Some(view) => check(watcher, wanted, view.info),
                    None => Some(Mismatch::NotListed {
                        watcher: watcher.clone(),
                        member: member.clone(),
                    }),
                }
            })
        })
    }

    fn wrong_status(&self, sees: &[(HostId, Standing)]) -> Option<Mismatch> {
        self.check_nodes(|watcher, node| {
            for &(member, wanted) in sees {
                let member = &self.members[member.index()];
                if !wanted.fits(node.member(member).as_ref()) {
                    return Some(Mismatch::Status {
                        watcher: watcher.clone(),
                        member: member.clone(),
                        status: node.status(member),
                        wanted: if sees.len() > LISTED_MAX {
                            Some(wanted)
                        } else {
                            None
                        },
                    });
                }
            }
            None
        })
    }

    fn wrong_address(&self, members: &[(HostId, HostId)]) -> Option<Mismatch> {
        self.check_entries(members, |watcher, &wanted, member| {
            let seen = member.addr.socket_addr();
            if seen == self.world.hosts.addr(wanted) {
                return None;
            }
            Some(Mismatch::Address {
                watcher: watcher.clone(),
                member: member.name,
                addr: seen,
                host: self.world.hosts.at(seen).map(|host| self.name(host)),
            })
        })
    }

    fn wrong_tags(&self, members: &[(HostId, Tags)]) -> Option<Mismatch> {
        self.check_entries(members, |watcher, wanted, member| {
            let tags = member.tags();
            if tags == *wanted {
                return None;
            }
            Some(Mismatch::Tags {
                watcher: watcher.clone(),
                member: member.name,
                tags,
            })
        })
    }

    fn wrong_keys(&self, wanted: &[String]) -> Option<Mismatch> {
        let named = self.named_keys(wanted);
        let name_of = |key: &Key| match named
            .iter()
            .find(|(_, named)| named.as_bytes() == key.as_bytes())
        {
            Some((&name, _)) => name.to_owned(),
            None => "an unnamed key".to_owned(),
        };
        self.check_nodes(|watcher, node| {
            let keys = Vec::from_iter(node.keys().map(name_of));
            let has_all =
                keys.len() == wanted.len() && wanted.iter().all(|name| keys.contains(name));
            if has_all && keys.first() == wanted.first() {
                return None;
            }
            Some(Mismatch::Keys {
                watcher: watcher.clone(),
                keys,
            })
        })
    }

    fn missing_key(&self) -> Option<Mismatch> {
        let hosts = self.world.hosts;
        let senders = self.expect.at.clone().unwrap_or_else(|| hosts.started());
        self.check_nodes(|watcher, node| {
            let mut senders = senders.iter().filter_map(|&it| hosts[it].node());
            let sender = senders.find(|it| !node.has_key_of(it))?;
            Some(Mismatch::CannotDecrypt {
                watcher: watcher.clone(),
                member: sender.config().name.clone(),
            })
        })
    }

    /// Returns the keys that a node starts with, that a step installs, or that are `wanted`.
    fn named_keys<'k>(&'k self, wanted: &'k [String]) -> BTreeMap<&'k str, Key> {
        let scenario = self.world.scenario;
        let mut names = BTreeSet::from_iter(wanted);
        names.extend(scenario.nodes.iter().filter_map(|node| node.key.as_ref()));
        for step in scenario.steps.distinct() {
            if let Verb::Key { operation, .. } = &step.verb {
                names.extend(operation.installed());
            }
        }
        names
            .into_iter()
            .map(|name| (name.as_str(), self.world.hosts.key(name)))
            .collect()
    }

    /// Returns the first host whose count is out of range, or all that missed an event or a query.
    fn wrong_counts(&self, min: u64, max: u64) -> Option<Mismatch> {
        let names_all = matches!(
            self.expect.what,
            Expectation::Count {
                what: Counted::Received { .. },
                ..
            }
        );
        let mut by_count: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for host in self.counted_hosts() {
            let count = self.count(host);
            if !(min..=max).contains(&count) {
                by_count.entry(count).or_default().push(self.name(host));
                if !names_all {
                    break;
                }
            }
        }
        if by_count.is_empty() {
            None
        } else {
            Some(Mismatch::Counts(by_count))
        }
    }

    fn wrong_shutdown(&self, wanted: &[HostId]) -> Option<Mismatch> {
        for host in self.world.scenario.hosts() {
            let has_shut_down = self.count(host) > 0;
            if has_shut_down && !wanted.contains(&host) {
                return Some(Mismatch::ShutDown(self.name(host)));
            }
            if !has_shut_down && wanted.contains(&host) {
                return Some(Mismatch::KeptRunning(self.name(host)));
            }
        }
        None
    }

    fn counted_hosts(&self) -> Vec<HostId> {
        let all = || self.world.scenario.hosts().collect();
        self.expect.at.clone().unwrap_or_else(all)
    }

    fn count(&self, host: HostId) -> u64 {
        self.watch.counts[host.index()]
    }

    fn name(&self, host: HostId) -> String {
        self.world.scenario.name(host).to_owned()
    }
}
