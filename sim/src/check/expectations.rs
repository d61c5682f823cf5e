//! Follows the expectations of a scenario while it runs.
//!
//! Some expectations are about one moment, and need no preparation. The others are about a window:
//! they count events in it, or forbid something during it. Each expectation has a [`Watch`] that
//! collects what happens in its window. `world/verdicts.rs` judges it when its time has come.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::ops::Range;

use villein_core::{
    Command, LamportTime, MemberEventKind, MemberView, Name, Reply, RequestId, Time, UserEvent,
};

use super::Mismatch;
use crate::describe::reply::ReplyLine;
use crate::describe::words::printable;
use crate::scenario::{
    Counted, Expect, Expectation, HostId, Scenario, Standing, TrafficUnit, Warning,
};

/// An expectation that is not met.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unmet {
    /// Index of the expectation in the scenario.
    pub index: usize,
    /// Line of the expectation in the scenario file.
    pub line: usize,
    /// Time of the verdict or of the first violation.
    pub at: Time,
    /// The expected result.
    pub expected: String,
    /// `true` if something expected did not happen, `false` if something forbidden did.
    pub missing: bool,
    /// The observed result.
    pub(crate) seen: Mismatch,
    /// The event that first made a count too high.
    pub(crate) excess: Option<Mismatch>,
    /// The count of that node at the end of the window.
    pub(crate) excess_count: Option<u64>,
    /// The last time before the verdict during which the expectation held.
    pub(crate) held: Option<Range<Time>>,
    /// Set if a node lacks an expected reply, and has another one.
    pub(crate) closest_reply: Option<ClosestReply>,
}

impl Unmet {
    /// Returns the text of the observed result.
    pub fn seen(&self) -> String {
        self.seen.to_string()
    }

    /// Returns the first time after the failure. A verdict precedes the steps of its time, but a
    /// forbidden event belongs to its failure.
    pub(crate) fn divide(&self) -> Time {
        if self.missing {
            self.at
        } else {
            self.at.next()
        }
    }

    /// Returns the mismatch that says most about the failure.
    pub(crate) fn evidence(&self) -> &Mismatch {
        self.excess.as_ref().unwrap_or(&self.seen)
    }
}

/// The reply of a node that is most similar to an expected one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClosestReply {
    pub(crate) at: Time,
    node: Name,
    pub(crate) line: String,
}

impl Display for ClosestReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} got \"{}\"", self.node, self.line)
    }
}

/// Something that an expectation does not allow, with the time at which it happened.
#[derive(Clone)]
pub(crate) struct Breach {
    pub(crate) at: Time,
    pub(crate) host: HostId,
    pub(crate) seen: Mismatch,
}

/// Progress of one expectation.
pub(crate) struct Watch<'a> {
    expect: &'a Expect,
    /// For each host, `true` if the expectation is about it.
    covered: Vec<bool>,
    /// For each host, the number of counted events.
    pub(crate) counts: Vec<u64>,
    /// For each host, `true` if anything could be counted there, for example because a process ran.
    pub(crate) was_possible: Vec<bool>,
    /// For each host, the Lamport time of its last user event.
    last_event: Vec<LamportTime>,
    /// The closest reply at each host, if the expectation is about replies.
    pub(crate) closest_replies: BTreeMap<HostId, ClosestReply>,
    /// The first forbidden status, or the first user event out of order.
    pub(crate) forbidden: Option<Breach>,
    /// The event that first made a count too high.
    pub(crate) excess: Option<Breach>,
    /// Time since which the awaited condition has held, or at which it held too late.
    pub(crate) reached: Option<Time>,
    /// The last time during which it held, if that has ended.
    pub(crate) held: Option<Range<Time>>,
    pub(crate) is_judged: bool,
}

impl<'a> Watch<'a> {
    fn new(expect: &'a Expect, hosts: usize) -> Self {
        let mut covered = vec![expect.at.is_none(); hosts];
        for host in expect.at.iter().flatten() {
            covered[host.index()] = true;
        }
        Self {
            expect,
            covered,
            counts: vec![0; hosts],
            was_possible: vec![false; hosts],
            last_event: vec![LamportTime(0); hosts],
            closest_replies: BTreeMap::new(),
            forbidden: None,
            excess: None,
            reached: None,
            held: None,
            is_judged: false,
        }
    }

    /// Records that a process runs on a host.
    pub(crate) fn on_running(&mut self, host: HostId) {
        // Replies and ordered events take more than a process.
        let what = &self.expect.what;
        if what.reply().is_none() && !matches!(what, Expectation::Ordered) {
            self.was_possible[host.index()] = true;
        }
    }

    /// Counts an event. `describe` is called only if it is the first one too many.
    fn add(&mut self, now: Time, host: HostId, max: u64, describe: impl FnOnce() -> Mismatch) {
        self.counts[host.index()] += 1;
        if self.counts[host.index()] > max && self.covers(host) && now <= self.expect.by {
            self.excess.get_or_insert_with(|| Breach {
                at: now,
                host,
                seen: describe(),
            });
        }
    }

    fn find_forbidden(
        &mut self,
        names: &[Name],
        now: Time,
        host: HostId,
        is_listed_as: impl Fn(&Name, Standing) -> bool,
    ) {
        let Expectation::NeverSees(forbidden) = &self.expect.what else {
            return;
        };
        if self.forbidden.is_some() || !self.covers(host) {
            return;
        }
        for &(member, standing) in forbidden {
            let member = &names[member.index()];
            if is_listed_as(member, standing) {
                let seen = Mismatch::ForbiddenStatus {
                    node: names[host.index()].clone(),
                    member: member.clone(),
                    standing,
                    is_from_start: now == self.expect.from && now > Time::ZERO,
                };
                self.forbidden = Some(Breach {
                    at: now,
                    host,
                    seen,
                });
                break;
            }
        }
    }

    fn covers(&self, host: HostId) -> bool {
        self.covered[host.index()]
    }
}

/// The expectations that still follow events, each as the start of its window and its index. Without
/// it, each event of a long scenario would visit all expectations.
type Windows = BTreeSet<(Time, usize)>;

/// Counts events for all expectations and collects the verdicts. Times are those of the scenario.
pub(crate) struct Judge<'a> {
    /// The name of each host.
    pub(crate) names: Vec<Name>,
    pub(crate) hosts_by_name: BTreeMap<Name, HostId>,
    pub(crate) watches: Vec<Watch<'a>>,
    windows: Windows,
    pub(crate) unmet: Vec<Unmet>,
    pub(crate) met: usize,
    /// Warnings about expectations.
    pub(crate) warnings: Vec<Warning>,
    /// The `[[step]]`s, by their index, with a reply that an expectation looks for.
    pub(crate) steps_with_expected_reply: BTreeSet<usize>,
    /// The hosts whose last process has shut itself down.
    pub(crate) shut_down: BTreeSet<HostId>,
    /// `true` if an expectation forbids a standing that [`Standing::is_brief`].
    pub(crate) forbids_brief_status: bool,
    /// `true` if an expectation limits the traffic. Otherwise no packet has to visit them.
    limits_traffic: bool,
    /// The names of the running queries.
    queries: BTreeMap<(HostId, RequestId), Box<[u8]>>,
}

impl<'a> Judge<'a> {
    pub(crate) fn new(scenario: &'a Scenario) -> Self {
        let watch = |expect| Watch::new(expect, scenario.nodes.len());
        let windows = scenario
            .expects
            .iter()
            .enumerate()
            .filter(|(_, it)| it.what.has_window());
        Self {
            windows: windows.map(|(index, it)| (it.from, index)).collect(),
            watches: scenario.expects.iter().map(watch).collect(),
            names: scenario.names().map(Name::from).collect(),
            hosts_by_name: scenario.places(),
            unmet: Vec::new(),
            met: 0,
            warnings: Vec::new(),
            steps_with_expected_reply: BTreeSet::new(),
            shut_down: BTreeSet::new(),
            forbids_brief_status: scenario.expects.iter().any(|expect| {
                matches!(&expect.what, Expectation::NeverSees(sees)
                    if sees.iter().any(|(_, standing)| standing.is_brief()))
            }),
            limits_traffic: scenario
                .expects
                .iter()
                .any(|it| matches!(it.what, Expectation::Traffic(..))),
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
    pub(crate) fn on_running(&mut self, now: Time, host: HostId) {
        self.shut_down.remove(&host);
        for index in open(&self.windows, now) {
            self.watches[index].on_running(host);
        }
    }

    /// Stops following the events of an expectation.
    pub(crate) fn close(&mut self, index: usize) {
        self.windows
            .remove(&(self.watches[index].expect.from, index));
    }

    /// Counts a member event. `is_own` is `true` if it is about the node that reports it.
    pub(crate) fn on_member_event(
        &mut self,
        now: Time,
        host: HostId,
        kind: MemberEventKind,
        member: &Name,
        is_own: bool,
    ) {
        let is_one_of = |hosts: &BTreeSet<HostId>| {
            self.hosts_by_name
                .get(member)
                .is_some_and(|host| hosts.contains(host))
        };
        let is_counted = |what: &Counted| match what {
            Counted::Members {
                kind: wanted,
                of: Some(of),
            } => *wanted == kind && is_one_of(of),
            Counted::Members {
                kind: wanted,
                of: None,
            } => *wanted == kind && !is_own,
            _ => false,
        };
        count(
            &mut self.watches,
            &self.windows,
            now,
            host,
            is_counted,
            || Mismatch::MemberEvent {
                node: self.names[host.index()].clone(),
                member: member.clone(),
                kind,
            },
        );
    }

    /// Counts a user event, and checks its order.
    pub(crate) fn on_user_event(&mut self, now: Time, host: HostId, event: &UserEvent) {
        self.count_received(now, host, false, &event.name, &event.payload);
        for index in open(&self.windows, now) {
            let watch = &mut self.watches[index];
            if !matches!(watch.expect.what, Expectation::Ordered) {
                continue;
            }
            watch.counts[host.index()] += 1;
            watch.was_possible[host.index()] = watch.counts[host.index()] > 1;
            let previous = std::mem::replace(&mut watch.last_event[host.index()], event.ltime);
            if watch.covers(host) && event.ltime < previous && watch.forbidden.is_none() {
                let seen = Mismatch::OutOfOrder {
                    node: self.names[host.index()].clone(),
                    ltime: event.ltime,
                    previous,
                };
                watch.forbidden = Some(Breach {
                    at: now,
                    host,
                    seen,
                });
            }
        }
    }

    /// Counts a query that a node receives.
    pub(crate) fn on_query(&mut self, now: Time, host: HostId, name: &[u8]) {
        self.count_received(now, host, true, name, &[]);
    }

    fn count_received(
        &mut self,
        now: Time,
        host: HostId,
        is_query: bool,
        name: &[u8],
        payload: &[u8],
    ) {
        let fits = |wanted: &Option<String>, actual: &[u8]| {
            wanted
                .as_ref()
                .is_none_or(|wanted| wanted.as_bytes() == actual)
        };
        let is_counted = |what: &Counted| match what {
            Counted::Received {
                query,
                name: wanted_name,
                payload: wanted_payload,
            } => *query == is_query && fits(wanted_name, name) && fits(wanted_payload, payload),
            _ => false,
        };
        count(
            &mut self.watches,
            &self.windows,
            now,
            host,
            is_counted,
            || Mismatch::Received {
                node: self.names[host.index()].clone(),
                is_query,
                name: String::from_utf8_lossy(name).into_owned(),
            },
        );
    }

    /// Records a command, so that the responses to a query can be counted.
    pub(crate) fn on_command(&mut self, host: HostId, id: RequestId, command: &Command) {
        if let Command::Query(question) = command {
            self.queries.insert((host, id), question.name.clone());
        }
    }

    /// Counts a reply if it is a response to a query.
    pub(crate) fn on_reply(&mut self, now: Time, host: HostId, id: RequestId, reply: &Reply) {
        if *reply == Reply::QueryDone {
            self.queries.remove(&(host, id));
        } else if let Reply::QueryResponse { from, .. } = reply
            && let Some(query) = self.queries.get(&(host, id))
        {
            let is_counted = |what: &Counted| match what {
                Counted::Answers(name) => *name.as_bytes() == **query,
                _ => false,
            };
            count(
                &mut self.watches,
                &self.windows,
                now,
                host,
                is_counted,
                || Mismatch::Response {
                    node: self.names[host.index()].clone(),
                    from: from.clone(),
                },
            );
        }
    }

    /// Counts the line in which the timeline shows a command and its last reply.
    pub(crate) fn on_reply_line(&mut self, now: Time, host: HostId, reply: &ReplyLine) {
        let line = reply.folded();
        let node = &self.names[host.index()];
        for index in open(&self.windows, now) {
            let watch = &mut self.watches[index];
            let Some(wanted) = watch.expect.what.reply() else {
                continue;
            };
            watch.was_possible[host.index()] = true;
            // The last reply may be that of another command, so prefer the most similar one.
            let similarity =
                |line: &str| wanted.split(' ').filter(|word| line.contains(word)).count();
            let closest = watch.closest_replies.get(&host);
            if closest.is_none_or(|closest| similarity(&closest.line) <= similarity(line)) {
                let reply = ClosestReply {
                    at: now,
                    node: node.clone(),
                    line: printable(line),
                };
                watch.closest_replies.insert(host, reply);
            }
        }
        let is_counted = |what: &Counted| match what {
            Counted::Replies {
                text,
                is_whole: true,
            } => reply.is(text),
            Counted::Replies { text, .. } => reply.text.contains(text) || line.contains(text),
            _ => false,
        };
        let is_expected = |watch: &Watch<'_>| matches!(&watch.expect.what, Expectation::Count { what, min: 1.., .. } if is_counted(what));
        if let Some(step) = reply.step
            && self.watches.iter().any(is_expected)
        {
            self.steps_with_expected_reply.insert(step.table);
        }
        count(
            &mut self.watches,
            &self.windows,
            now,
            host,
            is_counted,
            || Mismatch::Reply {
                node: node.clone(),
                line: line.to_owned(),
            },
        );
    }

    /// Counts a log line. It is formatted only if an expectation is about log lines.
    pub(crate) fn on_log(&mut self, now: Time, host: HostId, line: &dyn Display) {
        let is_counted =
            |what: &Counted| matches!(what, Counted::Logs(text) if line.to_string().contains(text));
        count(
            &mut self.watches,
            &self.windows,
            now,
            host,
            is_counted,
            || Mismatch::Logged {
                node: self.names[host.index()].clone(),
                line: line.to_string(),
            },
        );
    }

    /// Counts the warning `line`, which says that a node has dropped something because of `limit`.
    pub(crate) fn on_drop(&mut self, now: Time, host: HostId, limit: &str, line: &dyn Display) {
        let is_counted = |what: &Counted| matches!(what, Counted::Drops { except } if except.iter().all(|it| it != limit));
        count(
            &mut self.watches,
            &self.windows,
            now,
            host,
            is_counted,
            || Mismatch::Logged {
                node: self.names[host.index()].clone(),
                line: line.to_string(),
            },
        );
    }

    /// Counts packets, connections or bytes.
    pub(crate) fn on_traffic(&mut self, now: Time, host: HostId, unit: TrafficUnit, count: u64) {
        if !self.limits_traffic {
            return;
        }
        for index in open(&self.windows, now) {
            let watch = &mut self.watches[index];
            if matches!(watch.expect.what, Expectation::Traffic(counted, _) if counted == unit) {
                watch.counts[host.index()] += count;
            }
        }
    }

    /// Records that a node asks to be stopped.
    pub(crate) fn on_shutdown(&mut self, now: Time, host: HostId) {
        self.shut_down.insert(host);
        let describe = || Mismatch::ShutDown(self.names[host.index()].to_string());
        for index in open(&self.windows, now) {
            let watch = &mut self.watches[index];
            if let Expectation::Shutdown(allowed) = &watch.expect.what {
                let max = if allowed.contains(&host) { u64::MAX } else { 0 };
                watch.add(now, host, max, describe);
            }
        }
    }

    /// Returns `true` if an open expectation depends on what this node lists now.
    pub(crate) fn wants_view(&self, now: Time, host: HostId) -> bool {
        open(&self.windows, now).any(|index| {
            let watch = &self.watches[index];
            matches!(watch.expect.what, Expectation::NeverSees(_))
                && watch.forbidden.is_none()
                && watch.covers(host)
        })
    }

    /// Checks a node's member list, which is sorted by name, for forbidden statuses.
    pub(crate) fn view(&mut self, now: Time, host: HostId, members: &[MemberView]) {
        self.find_forbidden(now, host, listed_in(members));
    }

    /// Same as [`Self::view`], for one expectation.
    pub(crate) fn view_for(
        &mut self,
        index: usize,
        now: Time,
        host: HostId,
        members: &[MemberView],
    ) {
        self.watches[index].find_forbidden(&self.names, now, host, listed_in(members));
    }

    /// Checks a node's entry for one member.
    pub(crate) fn view_member(
        &mut self,
        now: Time,
        host: HostId,
        member: &Name,
        entry: Option<&MemberView>,
    ) {
        self.find_forbidden(now, host, |name, standing| {
            name == member && standing.fits(entry)
        });
    }

    /// Looks for the forbidden standings that are brief. `entry` returns the node's entry for a name.
    pub(crate) fn view_brief_statuses(
        &mut self,
        now: Time,
        host: HostId,
        entry: impl Fn(&Name) -> Option<MemberView>,
    ) {
        self.find_forbidden(now, host, |name, standing| {
            standing.is_brief() && standing.fits(entry(name).as_ref())
        });
    }

    /// Records the first forbidden status of each expectation for which `is_listed_as` holds.
    fn find_forbidden(
        &mut self,
        now: Time,
        host: HostId,
        is_listed_as: impl Fn(&Name, Standing) -> bool,
    ) {
        for index in open(&self.windows, now) {
            let watch = &mut self.watches[index];
            watch.find_forbidden(&self.names, now, host, &is_listed_as);
        }
    }
}

/// Counts an event at a host for all open expectations about it.
fn count(
    watches: &mut [Watch<'_>],
    windows: &Windows,
    now: Time,
    host: HostId,
    is_counted: impl Fn(&Counted) -> bool,
    describe: impl Fn() -> Mismatch,
) {
    for index in open(windows, now) {
        let watch = &mut watches[index];
        if let Expectation::Count { what, max, .. } = &watch.expect.what
            && is_counted(what)
        {
            watch.add(now, host, *max, &describe);
        }
    }
}

/// Returns the expectations whose window is open.
fn open(windows: &Windows, now: Time) -> impl Iterator<Item = usize> {
    let begun = windows.iter().take_while(move |(from, _)| *from <= now);
    begun.map(|&(_, index)| index)
}

/// Returns a test of a member's standing in a list that is sorted by name.
fn listed_in(members: &[MemberView]) -> impl Fn(&Name, Standing) -> bool {
    |name, standing| {
        let index = members.binary_search_by(|member| member.info.name.cmp(name));
        standing.fits(index.ok().map(|index| &members[index]))
    }
}
