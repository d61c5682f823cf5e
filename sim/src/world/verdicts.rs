//! The verdict on each expectation, with its text.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use villein_core::event::MemberInfo;
use villein_core::keyring::Key;
use villein_core::types::Name;

use crate::check::expectations::{Judge, Unmet, Watch};
use crate::record::expected::{LISTED_MAX, expected, shown};
use crate::scenario::{
    Counted, Expect, Expectation, HostId, KeyOperation, Standing, Verb, addr, host_at,
};
use crate::units::join;
use crate::world::deliveries::Deliveries;
use crate::world::hosts::Agent;
use crate::world::scene::Scene;

/// The basis of a verdict: the nodes at this moment, and the counts so far.
pub(crate) struct Verdict<'w> {
    scene: Scene<'w>,
    expect: &'w Expect,
    watch: &'w Watch<'w>,
    /// The names of the members that an expectation means, whichever hosts they run on.
    members: &'w [Name],
    deliveries: &'w Deliveries,
}

/// The observations of a run so far.
type Seen<'w> = (&'w Judge<'w>, &'w Deliveries);

impl<'w> Verdict<'w> {
    fn new(scene: Scene<'w>, (judge, deliveries): Seen<'w>, index: usize) -> Self {
        Self {
            scene,
            expect: &scene.scenario.expects[index],
            watch: &judge.watches[index],
            members: &judge.names,
            deliveries,
        }
    }

    /// Returns `true` if what an expectation waits for is the case now.
    pub(crate) fn has_happened(scene: Scene<'w>, seen: Seen<'w>, index: usize) -> bool {
        let verdict = Self::new(scene, seen, index);
        match &verdict.expect.what {
            Expectation::Count { min, .. } => verdict.miscounted(*min, u64::MAX).is_none(),
            Expectation::Shutdown(nodes) => nodes
                .iter()
                .all(|host| verdict.watch.counts[host.index()] > 0),
            _ => verdict.compare().is_none(),
        }
    }

    /// Judges an expectation. Returns `None` if it is met.
    pub(crate) fn on(scene: Scene<'w>, seen: Seen<'w>, index: usize) -> Option<Unmet> {
        let verdict = Self::new(scene, seen, index);
        // If something forbidden happened, the verdict has its time.
        let (at, (seen, missing)) = match verdict.watch.spoiled.clone() {
            Some((at, seen)) => (at, (seen, false)),
            None => (scene.agenda.time(), verdict.compare()?),
        };
        let (since, mistake) = verdict.watch.exceeded.clone().unzip();
        Some(Unmet {
            index,
            line: verdict.expect.line,
            at: since.unwrap_or(at),
            missing: missing && mistake.is_none(),
            mistake,
            expected: expected(scene.scenario, verdict.expect),
            seen,
            closest_reply: verdict.closest_reply(),
        })
    }

    /// Describes the closest reply at the first node with too few of the expected ones, if it has none.
    fn closest_reply(&self) -> Option<(u64, String)> {
        let Expectation::Count { min, .. } = self.expect.what else {
            return None;
        };
        let count = |host: &HostId| self.watch.counts[host.index()];
        let host = self
            .counted_hosts()
            .into_iter()
            .find(|host| count(host) < min)?;
        let (at, line) = self
            .watch
            .replies
            .get(&host)
            .filter(|_| count(&host) == 0)?;
        Some((*at, format!("{} got \"{line}\"", self.name(host))))
    }

    fn counted_hosts(&self) -> Vec<HostId> {
        let all = || self.scene.scenario.hosts().collect();
        self.expect.at.clone().unwrap_or_else(all)
    }

    /// Returns how the run differs from the expectation, if it does, and `true` if the expectation
    /// got too little of what it waits for.
    fn compare(&self) -> Option<(String, bool)> {
        let missing = match &self.expect.what {
            Expectation::Sees(sees) => self.unseen(sees),
            Expectation::Addresses(members) => self.wrong_entry(members, |host, member| {
                let seen = member.addr.socket_addr();
                (seen != addr(*host)).then(|| match host_at(seen, self.members.len()) {
                    Some(host) => format!(" at {} (host {})", seen.ip(), self.name(host)),
                    None => format!(" at {seen}"),
                })
            }),
            Expectation::Tags(members) => self.wrong_entry(members, |tags, member| {
                let seen = member.tags();
                (seen != *tags).then(|| match seen.is_empty() {
                    true => " without tags".to_owned(),
                    false => format!(":{}", shown(&seen)),
                })
            }),
            Expectation::Keys(words) => self.wrong_keys(words),
            Expectation::Converged => self.scene.disagreement(),
            Expectation::Delivered => self.deliveries.problem(self.scene),
            Expectation::NeverSees(_) | Expectation::Ordered => self.impossible(),
            Expectation::Count { min, max, .. } => match self.miscounted(*min, *max) {
                Some(seen) => return Some((seen, self.miscounted(0, *max).is_none())),
                None => self.impossible(),
            },
            Expectation::Shutdown(nodes) => match self.wrong_shutdown(nodes) {
                Some(seen) => return Some((seen, !nodes.is_empty())),
                None => self.impossible(),
            },
        };
        missing.map(|seen| (seen, true))
    }

    /// Returns the reason why an expectation about a window could not fail, if there is one.
    /// Nothing that it counts was possible at a node that it names, or at any node if it names
    /// none.
    fn impossible(&self) -> Option<String> {
        let possible = &self.watch.possible;
        let idle = match &self.expect.at {
            Some(at) => Some(self.name(*at.iter().find(|host| !possible[host.index()])?)),
            None if possible.contains(&true) => return None,
            None => None,
        };
        let on = idle.map_or_else(String::new, |name| format!(" on {name}"));
        let who = idle.unwrap_or("every node");
        Some(match &self.expect.what {
            Expectation::Ordered => format!("{who} gets fewer than two user events"),
            what if what.reply().is_some() => format!("no command is answered{on}"),
            _ => format!("no process runs{on}"),
        })
    }

    /// Returns the first problem at one of the nodes to check. By default these are the running
    /// ones. `look` receives the name of the process and its node.
    fn wrong_at(&self, look: impl Fn(&str, &Agent) -> Option<String>) -> Option<String> {
        let hosts = self.scene.hosts;
        let watchers = self.expect.at.clone().unwrap_or_else(|| hosts.started());
        if watchers.is_empty() {
            return Some("no process runs".to_owned());
        }
        watchers.iter().find_map(|&host| match hosts[host].node() {
            Some(node) => match (self.name(host), hosts[host].name().to_string()) {
                (own, name) if own == name => look(own, node),
                (own, name) => look(&format!("{name} (on {own})"), node),
            },
            None => Some(format!("no process runs on {}", self.name(host))),
        })
    }

    /// Returns the first member that a node does not list, or whose entry `differs`.
    fn wrong_entry<T>(
        &self,
        wanted: &[(HostId, T)],
        differs: impl Fn(&T, &MemberInfo) -> Option<String>,
    ) -> Option<String> {
        self.wrong_at(|name, node| {
            wanted.iter().find_map(|(member, wanted)| {
                let member = &self.members[member.index()];
                Some(match node.member(member) {
                    Some(view) => format!("{name} sees {member}{}", differs(wanted, &view.info)?),
                    None => format!("{name} does not list {member}"),
                })
            })
        })
    }

    fn wrong_keys(&self, words: &[String]) -> Option<String> {
        let scenario = &self.scene.scenario;
        let installed = scenario.steps.iter().filter_map(|step| match &step.verb {
            Verb::Key {
                operation: KeyOperation::Install(word),
                ..
            } => Some(word),
            _ => None,
        });
        let initial = scenario.nodes.iter().filter_map(|node| node.key.as_ref());
        let named = BTreeSet::from_iter(initial.chain(installed).chain(words));
        let named = Vec::from_iter(
            named
                .into_iter()
                .map(|word| (self.scene.hosts.key(word), word)),
        );
        self.wrong_at(|name, node| {
            let word = |key: &Key| {
                let found = named.iter().find(|(it, _)| it.as_bytes() == key.as_bytes());
                found.map_or("an unnamed key", |(_, word)| word.as_str())
            };
            let ring: Vec<&str> = node.keys().map(word).collect();
            let has_all =
                ring.len() == words.len() && words.iter().all(|word| ring.contains(&word.as_str()));
            let fits = has_all && ring.first().copied() == words.first().map(String::as_str);
            let shown = if ring.is_empty() { vec!["none"] } else { ring };
            (!fits).then(|| format!("{name} has {}", shown.join(", ")))
        })
    }

    fn name(&self, host: HostId) -> &str {
        self.scene.scenario.name(host)
    }

    fn unseen(&self, sees: &[(HostId, Standing)]) -> Option<String> {
        self.wrong_at(|name, node| {
            sees.iter().find_map(|(member, wanted)| {
                let member = &self.members[member.index()];
                let (entry, status) = (node.member(member), node.status(member));
                (!wanted.fits(entry.as_ref())).then(|| match sees.len() > LISTED_MAX {
                    true => format!("{name} sees {member} {status}, not {wanted}"),
                    false => format!("{name} sees {member} {status}"),
                })
            })
        })
    }

    fn miscounted(&self, min: u64, max: u64) -> Option<String> {
        let hosts = self.counted_hosts();
        let count = |host: HostId| self.watch.counts[host.index()];
        let wrong = hosts
            .into_iter()
            .filter(|&host| !(min..=max).contains(&count(host)));
        // All members that missed an event are named.
        let most = match self.expect.what {
            Expectation::Count {
                what: Counted::Received { .. },
                ..
            } => usize::MAX,
            _ => 1,
        };
        let mut by_count: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
        for host in wrong.take(most) {
            by_count
                .entry(count(host))
                .or_default()
                .push(self.name(host));
        }
        let texts = by_count
            .iter()
            .map(|(count, names)| format!("{count} at {}", names.join(", ")));
        Some(join(texts, "; ")).filter(|text| !text.is_empty())
    }

    fn wrong_shutdown(&self, wanted: &[HostId]) -> Option<String> {
        self.scene.scenario.hosts().find_map(|host| {
            let asked = self.watch.counts[host.index()] > 0;
            let what = if asked {
                "shut down"
            } else {
                "did not shut down"
            };
            (asked != wanted.contains(&host)).then(|| format!("{} {what}", self.name(host)))
        })
    }
}
