//! Counts the events that expectations are about while the scenario runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use villein_core::event::{MemberEventKind, UserEvent};
use villein_core::lamport::LamportTime;
use villein_core::node::MemberView;
use villein_core::types::Name;
use villein_core::{Command, Reply, RequestId};

use crate::record::words::{printable, word};
use crate::scenario::{Counted, Expect, Expectation, HostId, Scenario, Standing};

/// An expectation that is not met.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unmet {
    /// Index of the expectation in the scenario.
    pub index: usize,
    /// Line of the expectation in the scenario file.
    pub line: usize,
    /// Time of the verdict or of the first violation, in nanoseconds.
    pub at: u64,
    /// The event that first made a count too high: "a reported b as failed".
    pub mistake: Option<String>,
    /// The expected result.
    pub expected: String,
    /// The observed result.
    pub seen: String,
    /// The time and the description of the closest reply at a node that lacks the expected one.
    pub closest_reply: Option<(u64, String)>,
    /// `true` if something expected did not happen, `false` if something forbidden did.
    pub missing: bool,
}

/// Progress of one expectation.
pub(crate) struct Watch<'a> {
    expect: &'a Expect,
    /// For each host, `true` if the expectation is about it.
    is_at: Vec<bool>,
    pub(crate) counts: Vec<u64>,
    /// For each host, `true` if anything could be counted there, for example because a process ran.
    pub(crate) possible: Vec<bool>,
    /// For each host, the Lamport time of its last user event.
    last: Vec<LamportTime>,
    /// The closest reply at each host, with its time, if the expectation is about replies.
    pub(crate) replies: BTreeMap<HostId, (u64, String)>,
    /// The first forbidden event, with its time.
    pub(crate) spoiled: Option<(u64, String)>,
    /// The event that first made a count too high, with its time.
    pub(crate) exceeded: Option<(u64, String)>,
    /// Time since which the awaited condition has held, or at which it held too late.
    pub(crate) reached: Option<u64>,
    pub(crate) is_judged: bool,
}

impl<'a> Watch<'a> {
    fn new(expect: &'a Expect, hosts: usize) -> Self {
        let mut is_at = vec![expect.at.is_none(); hosts];
        for host in expect.at.iter().flatten() {
            is_at[host.index()] = true;
        }
        Self {
            expect,
            is_at,
            counts: vec![0; hosts],
            possible: vec![false; hosts],
            last: vec![LamportTime(0); hosts],
            replies: BTreeMap::new(),
            spoiled: None,
            exceeded: None,
            reached: None,
            is_judged: false,
        }
    }

    /// Returns `true` if events count. Awaited ones do after the verdict too, which shows how late
    /// they are.
    const fn is_open(&self, now: u64) -> bool {
        self.expect.from <= now && (now <= self.expect.by || self.expect.what.waits())
    }

    /// Counts an event. `text` describes it, in case it is one too many.
    fn add(&mut self, now: u64, host: HostId, max: u64, text: impl FnOnce() -> String) {
        self.counts[host.index()] += 1;
        if self.counts[host.index()] > max && self.is_at(host) && now <= self.expect.by {
            self.exceeded.get_or_insert_with(|| (now, text()));
        }
    }

    fn is_at(&self, host: HostId) -> bool {
        self.is_at[host.index()]
    }
}

/// Counts events for all expectations and collects the verdicts.
pub(crate) struct Judge<'a> {
    pub(crate) names: Vec<Name>,
    pub(crate) places: BTreeMap<Name, HostId>,
    pub(crate) watches: Vec<Watch<'a>>,
    pub(crate) unmet: Vec<Unmet>,
    pub(crate) met: usize,
    /// The names of the running queries.
    queries: BTreeMap<(HostId, RequestId), Box<[u8]>>,
}

impl<'a> Judge<'a> {
    pub(crate) fn new(scenario: &'a Scenario) -> Self {
        let watch = |expect| Watch::new(expect, scenario.nodes.len());
        Self {
            watches: scenario.expects.iter().map(watch).collect(),
            names: scenario.names().map(Name::from).collect(),
            places: scenario.places(),
            unmet: Vec::new(),
            met: 0,
            queries: BTreeMap::new(),
        }
    }

    /// Discards the counts from before the scenario's own time.
    pub(crate) fn clear(&mut self) {
        for watch in &mut self.watches {
            *watch = Watch::new(watch.expect, self.names.len());
        }
    }

    /// Records that a process runs on a host.
    pub(crate) fn runs(&mut self, now: u64, host: HostId) {
        for watch in open(&mut self.watches, now) {
            let what = &watch.expect.what;
            if what.reply().is_none() && !matches!(what, Expectation::Ordered) {
                watch.possible[host.index()] = true;
            }
        }
    }

    /// Counts a member event. `own` is `true` if it is about the node that reports it.
    pub(crate) fn event(
        &mut self,
        now: u64,
        host: HostId,
        kind: MemberEventKind,
        name: &Name,
        own: bool,
    ) {
        let is_one_of = |of: &BTreeSet<HostId>| {
            self.places
                .get(name)
                .is_some_and(|member| of.contains(member))
        };
        let text = || {
            format!(
                "{} reported {name} as {}",
                self.names[host.index()],
                word(kind)
            )
        };
        count(&mut self.watches, (now, host), text, |what| match what {
            Counted::Members { kind: its, of } => {
                *its == kind && of.as_ref().map_or(!own, is_one_of)
            }
            _ => false,
        });
    }

    pub(crate) fn user_event(&mut self, now: u64, host: HostId, event: &UserEvent) {
        self.heard(now, host, false, &event.name, &event.payload);
        let name = &self.names[host.index()];
        for watch in open(&mut self.watches, now)
            .filter(|watch| matches!(watch.expect.what, Expectation::Ordered))
        {
            watch.counts[host.index()] += 1;
            watch.possible[host.index()] = watch.counts[host.index()] > 1;
            let before = std::mem::replace(&mut watch.last[host.index()], event.ltime);
            if watch.is_at(host) && event.ltime < before && watch.spoiled.is_none() {
                let seen = format!(
                    "{name} gets an event of time {} after one of time {before}",
                    event.ltime
                );
                watch.spoiled = Some((now, seen));
            }
        }
    }

    pub(crate) fn asked(&mut self, now: u64, host: HostId, name: &[u8]) {
        self.heard(now, host, true, name, &[]);
    }

    fn heard(&mut self, now: u64, host: HostId, is_query: bool, is_name: &[u8], is_payload: &[u8]) {
        let fits = |wanted: &Option<String>, is: &[u8]| {
            wanted.as_ref().is_none_or(|wanted| wanted.as_bytes() == is)
        };
        let text = || {
            let (name, kind) = (
                String::from_utf8_lossy(is_name),
                if is_query { "query" } else { "event" },
            );
            format!("{} received the {kind} {name}", self.names[host.index()])
        };
        count(&mut self.watches, (now, host), text, |what| {
            matches!(what, Counted::Received { query, name, payload }
                if *query == is_query && fits(name, is_name) && fits(payload, is_payload))
        });
    }

    /// Records a command, so that the responses to a query can be counted.
    pub(crate) fn command(&mut self, host: HostId, id: RequestId, command: &Command) {
        if let Command::Query(question) = command {
            self.queries.insert((host, id), question.name.clone());
        }
    }

    /// Counts a reply if it is a response to a query.
    pub(crate) fn answer(&mut self, now: u64, host: HostId, id: RequestId, reply: &Reply) {
        match (reply, self.queries.get(&(host, id))) {
            (Reply::QueryResponse { from, .. }, Some(query)) => {
                let text = || format!("{} got a response from {from}", self.names[host.index()]);
                let is_meant = |what: &_| matches!(what, Counted::Answers(name) if *name.as_bytes() == **query);
                count(&mut self.watches, (now, host), text, is_meant);
            }
            (Reply::QueryDone, _) => _ = self.queries.remove(&(host, id)),
            _ => {}
        }
    }

    pub(crate) fn reply(&mut self, now: u64, host: HostId, line: &str) {
        for watch in open(&mut self.watches, now) {
            if let Some(wanted) = watch.expect.what.reply() {
                watch.possible[host.index()] = true;
                // The last reply may be that of another command, so prefer the most similar one.
                let shared = |line: &str| wanted.split(' ').filter(|it| line.contains(it)).count();
                let known = watch.replies.get(&host);
                if known.is_none_or(|(_, known)| shared(known) <= shared(line)) {
                    watch.replies.insert(host, (now, printable(line)));
                }
            }
        }
        let text = || format!("{} got the reply \"{line}\"", self.names[host.index()]);
        count(
            &mut self.watches,
            (now, host),
            text,
            |what| matches!(what, Counted::Replies(text) if line.contains(text)),
        );
    }

    pub(crate) fn log(&mut self, now: u64, host: HostId, log: &dyn Display) {
        let text = || format!("{} logged \"{log}\"", self.names[host.index()]);
        count(&mut self.watches, (now, host), text, |what| match what {
            Counted::Logs(text) => log.to_string().contains(text),
            _ => false,
        });
    }

    pub(crate) fn shutdown(&mut self, now: u64, host: HostId) {
        let text = || format!("{} shut down", self.names[host.index()]);
        for watch in open(&mut self.watches, now) {
            if let Expectation::Shutdown(nodes) = &watch.expect.what {
                let max = if nodes.contains(&host) { u64::MAX } else { 0 };
                watch.add(now, host, max, text);
            }
        }
    }

    /// Returns `true` if something has gone wrong, even if its verdict is not due yet.
    pub(crate) fn has_mistake(&self) -> bool {
        let is_wrong = |watch: &Watch<'_>| watch.spoiled.is_some() || watch.exceeded.is_some();
        !self.unmet.is_empty() || self.watches.iter().any(is_wrong)
    }

    /// Returns `true` if an open expectation depends on what this node lists now.
    pub(crate) fn wants_view(&self, now: u64, host: HostId) -> bool {
        self.watches.iter().any(|watch| {
            let never = matches!(watch.expect.what, Expectation::NeverSees(_));
            never && watch.spoiled.is_none() && watch.is_open(now) && watch.is_at(host)
        })
    }

    /// Checks a node's member list for forbidden statuses.
    pub(crate) fn view(&mut self, now: u64, host: HostId, members: &[MemberView]) {
        self.look(now, host, |name, standing| {
            let place = members.binary_search_by(|member| member.info.name.cmp(name));
            standing.fits(place.ok().map(|place| &members[place]))
        });
    }

    /// Checks a node's entry for one member.
    pub(crate) fn view_member(
        &mut self,
        now: u64,
        host: HostId,
        member: &Name,
        entry: Option<&MemberView>,
    ) {
        self.look(now, host, |name, standing| {
            name == member && standing.fits(entry)
        });
    }

    fn look(&mut self, now: u64, host: HostId, fits: impl Fn(&Name, Standing) -> bool) {
        let names = &self.names;
        for watch in open(&mut self.watches, now) {
            let Expectation::NeverSees(sees) = &watch.expect.what else {
                continue;
            };
            if watch.spoiled.is_some() || !watch.is_at(host) {
                continue;
            }
            let bad = sees
                .iter()
                .find(|(member, never)| fits(&names[member.index()], *never));
            watch.spoiled = bad.map(|(member, status)| {
                let (name, member) = (&names[host.index()], &names[member.index()]);
                let already = if now == watch.expect.from && now > 0 {
                    " already"
                } else {
                    ""
                };
                (now, format!("{name} sees {member} {status}{already}"))
            });
        }
    }
}

/// Counts something for all open expectations about it.
fn count(
    watches: &mut [Watch<'_>],
    (now, host): (u64, HostId),
    text: impl Fn() -> String,
    is_meant: impl Fn(&Counted) -> bool,
) {
    for watch in open(watches, now) {
        if let Expectation::Count { what, max, .. } = &watch.expect.what
            && is_meant(what)
        {
            watch.add(now, host, *max, &text);
        }
    }
}

/// Returns the expectations whose window is open.
fn open<'w, 'a>(watches: &'w mut [Watch<'a>], now: u64) -> impl Iterator<Item = &'w mut Watch<'a>> {
    watches.iter_mut().filter(move |watch| watch.is_open(now))
}
