//! The verdict on each expectation, with its text.

use villein_core::Node;
use villein_core::event::{MemberInfo, Status};
use villein_core::keyring::Key;
use villein_core::types::{Name, Tags};

use crate::check::expectations::{Judge, Unmet, Watch};
use crate::record::words;
use crate::scenario::{Counted, Expect, Expectation, HostId, addr, host_at};
use crate::units::{Seconds, join};
use crate::world::scene::Scene;

/// Maximum number of members that the text of an expectation lists with their statuses.
const LISTED_MAX: usize = 8;

/// The basis of a verdict: the nodes at this moment, and the counts so far.
pub(crate) struct Verdict<'w> {
    scene: Scene<'w>,
    expect: &'w Expect,
    watch: &'w Watch<'w>,
    /// The names of the members that an expectation means, whichever hosts they run on.
    members: &'w [Name],
}

impl<'w> Verdict<'w> {
    /// Judges an expectation. Returns `None` if it is met.
    pub(crate) fn on(scene: Scene<'w>, judge: &'w Judge<'w>, index: usize) -> Option<Unmet> {
        let verdict = Self {
            scene,
            expect: &scene.scenario.expects[index],
            watch: &judge.watches[index],
            members: &judge.names,
        };
        // If something forbidden happened, the verdict has its time.
        let (at, (seen, missing)) = match verdict.watch.spoiled.clone() {
            Some((at, seen)) => (at, (seen, false)),
            None => (scene.agenda.time(), verdict.compare()?),
        };
        Some(Unmet {
            line: verdict.expect.line,
            at,
            since: verdict.watch.exceeded.unwrap_or(at),
            expected: verdict.expected(),
            seen,
            missing,
        })
    }

    /// Returns how the run differs from the expectation, if it does, and `true` if the expectation
    /// got too little of what it waits for.
    fn compare(&self) -> Option<(String, bool)> {
        let missing = match &self.expect.what {
            Expectation::Sees(sees) => self.unseen(sees),
            Expectation::Addresses(members) => self.wrong_entry(members, |host, member| {
                let seen = member.addr.socket_addr();
                (seen != addr(*host)).then(|| match host_at(seen, self.members.len()) {
                    Some(host) => format!(" at the address of {}", self.name(host)),
                    None => format!(" at {seen}"),
                })
            }),
            Expectation::Tags(members) => self.wrong_entry(members, |tags, member| {
                let seen = member.tags();
                (seen != *tags).then(|| format!(":{}", shown(&seen)))
            }),
            Expectation::Keys(words) => self.wrong_keys(words),
            Expectation::Converged => self.scene.disagreement(),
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

    /// Returns the text of the expectation.
    fn expected(&self) -> String {
        let (from, by) = (Seconds(self.expect.from), Seconds(self.expect.by));
        match &self.expect.what {
            Expectation::Sees(sees) => format!("to see {}", self.listed(sees)),
            Expectation::Addresses(members) => {
                let text =
                    |&(of, at)| format!("{} at the address of {}", self.name(of), self.name(at));
                format!("to see {}", join(members.iter().map(text), ", "))
            }
            Expectation::NeverSees(sees) => {
                format!("from {from} on, never to see {}", self.listed(sees))
            }
            Expectation::Ordered => {
                format!("from {from} on, user events in the order of their times")
            }
            Expectation::Count { what, min, max } => {
                let (range, what) = (range(*min, *max), self.counted(what));
                format!("{range} {what} between {from} and {by}")
            }
            Expectation::Tags(members) => {
                let text = |(host, tags): &(_, _)| format!("{}:{}", self.name(*host), shown(tags));
                format!("to see the tags {}", join(members.iter().map(text), ", "))
            }
            Expectation::Keys(words) => format!("the keys {}", words.join(", ")),
            Expectation::Shutdown(nodes) => match nodes[..] {
                [] => "no node to ask to be stopped".to_owned(),
                _ => format!("{} and nobody else to ask to be stopped", self.named(nodes)),
            },
            Expectation::Converged => "all running nodes that reach each other to agree".to_owned(),
        }
    }

    /// Returns the text for something that is counted.
    fn counted(&self, what: &Counted) -> String {
        match what {
            Counted::Members { kind, of: None } => kind.to_string(),
            Counted::Members { kind, of: Some(of) } => {
                format!("{kind} of {}", self.named(&Vec::from_iter(of.clone())))
            }
            Counted::Received {
                query,
                name,
                payload,
            } => {
                let quoted = |text| format!(" \"{text}\"");
                let texts: String = name.iter().chain(payload).map(quoted).collect();
                format!("{}{texts}", if *query { "queries" } else { "user events" })
            }
            Counted::Replies(text) => format!("replies with \"{text}\""),
            Counted::Logs(text) => format!("log lines with \"{text}\""),
        }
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
    /// ones. `look` receives the name of the host and its node.
    fn wrong_at(&self, look: impl Fn(&str, &Node) -> Option<String>) -> Option<String> {
        let hosts = self.scene.hosts;
        let watchers = self.expect.at.clone().unwrap_or_else(|| hosts.started());
        if watchers.is_empty() {
            return Some("no process runs".to_owned());
        }
        watchers.iter().find_map(|&host| match hosts[host].node() {
            Some(node) => look(self.name(host), node),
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
        let wanted = Vec::from_iter(words.iter().map(|word| self.scene.hosts.key(word)));
        self.wrong_at(|name, node| {
            let word = |key: &Key| {
                let index = wanted
                    .iter()
                    .position(|wanted| wanted.as_bytes() == key.as_bytes());
                index.map_or("another", |index| words[index].as_str())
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

    fn named(&self, hosts: &[HostId]) -> String {
        words::hosts(self.scene.scenario, hosts)
    }

    fn listed(&self, sees: &[(HostId, Status)]) -> String {
        let text = |&(host, status)| format!("{} {status}", self.name(host));
        let more = if sees.len() > LISTED_MAX { ", …" } else { "" };
        join(sees.iter().take(LISTED_MAX).map(text), ", ") + more
    }

    fn unseen(&self, sees: &[(HostId, Status)]) -> Option<String> {
        self.wrong_at(|name, node| {
            sees.iter().find_map(|(member, wanted)| {
                let member = &self.members[member.index()];
                let status = node.status(member);
                (status != *wanted).then(|| format!("{name} sees {member} {status}"))
            })
        })
    }

    fn miscounted(&self, min: u64, max: u64) -> Option<String> {
        let all = || self.scene.scenario.hosts().collect();
        let hosts = self.expect.at.clone().unwrap_or_else(all);
        hosts.into_iter().find_map(|host| {
            let count = self.watch.counts[host.index()];
            (!(min..=max).contains(&count)).then(|| format!("{count} at {}", self.name(host)))
        })
    }

    fn wrong_shutdown(&self, wanted: &[HostId]) -> Option<String> {
        self.scene.scenario.hosts().find_map(|host| {
            let asked = self.watch.counts[host.index()] > 0;
            let what = if asked { "asked" } else { "did not ask" };
            (asked != wanted.contains(&host)).then(|| format!("{} {what}", self.name(host)))
        })
    }
}

fn shown(tags: &Tags) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    tags.iter()
        .map(|(key, value)| format!(" {}={}", text(key), text(value)))
        .collect()
}

fn range(min: u64, max: u64) -> String {
    match (min, max) {
        (0, 0) => "no".to_owned(),
        (min, u64::MAX) => format!("at least {min}"),
        (0, max) => format!("at most {max}"),
        (min, max) if min == max => format!("exactly {min}"),
        (min, max) => format!("{min} to {max}"),
    }
}
