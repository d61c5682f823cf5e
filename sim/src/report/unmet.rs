//! Shows what may have caused an unmet expectation: the faults around its nodes, their warnings, and
//! the command that prints their packets.
//!
//! The timeline alone can mislead. It blames a failure report on the cut that caused it, even if the
//! cut has long healed and a wrong key now keeps the member out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use villein_core::{Command, Name, Status, Time};

use super::bars::{self, Fault, Scope};
use super::{outages, run_command, sending};
use crate::check::Mismatch;
use crate::check::expectations::Unmet;
use crate::describe::words;
use crate::play::Outcome;
use crate::results::cause::FullQueue;
use crate::results::story::{Kind, Occurrence, Story};
use crate::scenario::{Counted, Expectation, HostId, KeyOperation, Scenario, Standing, Step, Verb};
use crate::units::{SECOND, Seconds, TimeExt, join};
use crate::world::ProcessChange;

/// Maximum numbers of explained expectations, and of the nodes and faults of each.
const EXPLAINED_MAX: usize = 3;
const NODES_MAX: usize = 4;
const FAULTS_MAX: usize = 6;
/// Maximum number of periods with a full queue.
const FULL_QUEUES_MAX: usize = 3;
/// Maximum numbers of replies and warnings of one node.
const REPLIES_MAX: usize = 3;
const WARNINGS_MAX: usize = 3;
/// The span of time for which packets are suggested.
const PACKETS_FOR: Duration = Duration::from_secs(10);

/// Returns a paragraph for each of the first unmet expectations. Equal ones are joined.
pub(super) fn lines(scenario: &Scenario, outcome: &Outcome) -> Vec<String> {
    let mut paragraphs: Vec<(Vec<usize>, Vec<String>)> = Vec::new();
    for unmet in &outcome.unmet {
        let body = Context::new(scenario, outcome, unmet).lines();
        if let Some((lines, _)) = paragraphs.iter_mut().find(|(_, known)| *known == body) {
            lines.push(unmet.line);
        } else if paragraphs.len() < EXPLAINED_MAX {
            paragraphs.push((vec![unmet.line], body));
        } else {
            break;
        }
    }
    let mut all = Vec::new();
    for (mut lines, body) in paragraphs {
        lines.dedup();
        let noun = if lines.len() == 1 { "line" } else { "lines" };
        all.extend([
            String::new(),
            format!("What may explain {noun} {}:", join(lines, ", ")),
        ]);
        all.extend(body);
    }
    all
}

/// One unmet expectation, with the nodes and the time that it is about.
struct Context<'a> {
    scenario: &'a Scenario,
    outcome: &'a Outcome,
    unmet: &'a Unmet,
    hosts: Vec<HostId>,
    /// The steps that have sent what is missing.
    sent: Vec<&'a Step>,
    /// The last start or end of a process on each host before the failure.
    processes: BTreeMap<HostId, &'a ProcessChange>,
}

impl<'a> Context<'a> {
    fn new(scenario: &'a Scenario, outcome: &'a Outcome, unmet: &'a Unmet) -> Self {
        let changes = outcome.narration.processes.iter();
        let past = changes.take_while(|it| it.at < unmet.divide());
        let mut context = Self {
            scenario,
            outcome,
            unmet,
            hosts: Vec::new(),
            sent: sending::steps(scenario, unmet),
            processes: past.map(|it| (it.host, it)).collect(),
        };
        let mut names = unmet.evidence().names();
        if let Expectation::Count {
            what: Counted::Members { of: Some(of), .. },
            ..
        } = &scenario.expects[unmet.index].what
            && unmet.missing
        {
            names.extend(of.iter().map(|&host| Name::from(scenario.name(host))));
        }
        let senders = BTreeSet::from_iter(context.sent.iter().map(|step| context.sender(step)));
        let mut hosts = Vec::from_iter(senders.into_iter().take(NODES_MAX - 1));
        for host in names
            .iter()
            .take(NODES_MAX)
            .flat_map(|name| context.hosts_of(name))
        {
            if hosts.len() < NODES_MAX && !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        hosts.sort();
        context.hosts = hosts;
        context
    }

    /// Returns the node of a sending step. Of several, it prefers the one that the failure names.
    fn sender(&self, step: &Step) -> HostId {
        let (names, nodes) = (self.unmet.seen.names(), step.verb.nodes());
        let is_named = |host: &&HostId| names.first() == Some(&self.scenario.name(**host).into());
        *nodes.iter().find(is_named).unwrap_or(&nodes[0])
    }

    /// Returns the hosts on which a process has this name, or else the host of this name.
    fn hosts_of(&self, name: &Name) -> Vec<HostId> {
        let is_own = |host: &HostId| *name == self.scenario.name(*host).into();
        let runs_there = |host: &HostId| match self.processes.get(host) {
            Some(change) => change.name.as_ref() == Some(name),
            None => is_own(host) && !self.scenario.nodes[host.index()].down,
        };
        match Vec::from_iter(self.scenario.hosts().filter(runs_there)) {
            hosts if hosts.is_empty() => self.scenario.hosts().filter(is_own).collect(),
            hosts => hosts,
        }
    }

    fn lines(&self) -> Vec<String> {
        let hints = [self.missing_at(), self.missing_handler()]
            .into_iter()
            .flatten();
        let hints = Vec::from_iter(hints.map(|hint| format!("  {hint}")));
        if !hints.is_empty() {
            return hints;
        }
        let mut lines = Vec::new();
        let nodes = self.hosts.iter().map(|&host| self.node(host));
        let nodes = Some(join(nodes, ", ")).filter(|it| !it.is_empty());
        for (label, texts) in [
            ("nodes", Vec::from_iter(nodes)),
            ("faults", self.faults()),
            ("queues", self.full_queues()),
            ("replies", self.replies()),
            ("warnings", self.warnings()),
            ("packets", vec![self.packets()]),
        ] {
            let labels = [format!("{label}:")]
                .into_iter()
                .chain(std::iter::repeat(String::new()));
            lines.extend(
                labels
                    .zip(texts)
                    .map(|(label, text)| format!("  {label:10}{text}")),
            );
        }
        lines
    }

    /// Returns a hint if the expectation lacks `at`, and so applies to a node that can never meet it.
    fn missing_at(&self) -> Option<String> {
        let expect = &self.scenario.expects[self.unmet.index];
        if expect.at.is_some() || !self.unmet.missing {
            return None;
        }
        let (node, reason) = match (&expect.what, &self.unmet.seen) {
            (Expectation::Sees(sees), Mismatch::Status { watcher, .. }) => {
                let is_own_absence = |&(member, standing): &(HostId, Standing)| {
                    self.scenario.name(member) == watcher.name
                        && matches!(
                            standing,
                            Standing::Suspect | Standing::Status(Status::Failed | Status::None)
                        )
                };
                if !sees.iter().any(is_own_absence) {
                    return None;
                }
                (&watcher.name, "always sees itself as alive")
            }
            (
                Expectation::Count {
                    what: Counted::Answers(_) | Counted::Replies { .. },
                    ..
                },
                Mismatch::Counts(counts),
            ) if self.sent.is_empty() && self.unmet.closest_reply.is_none() => {
                (counts.get(&0)?.first()?, "has sent no such command")
            }
            _ => return None,
        };
        Some(format!(
            "Every node is checked, including {node}, which {reason}. Add at = [...] with the nodes to check."
        ))
    }

    /// Returns a hint if the expectation needs responses to a query that no node can answer.
    fn missing_handler(&self) -> Option<String> {
        let Expectation::Count { what, .. } = &self.scenario.expects[self.unmet.index].what else {
            return None;
        };
        let name = match (what, self.sent.first().and_then(|it| it.verb.command())) {
            (Counted::Answers(name), _) => name.clone(),
            // Such a text is about the responses, and not only about the acks.
            (Counted::Replies { text, .. }, Some(Command::Query(query)))
                if text.contains("answer") && !text.contains(" 0 answers") =>
            {
                String::from_utf8_lossy(&query.name).into_owned()
            }
            _ => return None,
        };
        (self.unmet.missing && !self.scenario.has_handler(&name)).then(|| {
            format!(
                "No node has a handler for the query {name:?}, so none responds. Add answers = {{ {name:?} = \"ok\" }} to [cluster] or a [[node]]."
            )
        })
    }

    /// Returns the name of a node, with those of its settings that can keep it from the others.
    fn node(&self, host: HostId) -> String {
        let node = &self.scenario.nodes[host.index()];
        let others = || self.hosts.iter().map(|it| &self.scenario.nodes[it.index()]);
        let mut remarks = Vec::new();
        match self
            .processes
            .get(&host)
            .map(|it| (Seconds::at(it.at), &it.name))
        {
            None if node.down => remarks.push("not started".to_owned()),
            Some((at, None)) => remarks.push(format!("not running since {at}")),
            Some((at, Some(name))) if *name != node.name.as_str().into() => {
                remarks.push(format!("runs as {name} since {at}"))
            }
            Some((at, Some(_))) if !at.0.is_zero() => remarks.push(format!("started at {at}")),
            _ => {}
        }
        remarks.extend(node.nat.map(|_| "behind NAT".to_owned()));
        remarks.extend(node.advertise.map(|addr| format!("advertises {addr}")));
        if others().any(|other| other.label != node.label) {
            remarks.push(format!("label \"{}\"", node.label));
        }
        if others().any(|other| other.key != node.key) {
            remarks.push(match &node.key {
                Some(key) => format!("starts with the key \"{key}\""),
                None => "unencrypted".to_owned(),
            });
        }
        let started = self.processes.get(&host).filter(|it| it.name.is_some());
        let is_lost = |step: &Step| {
            matches!(&step.verb, Verb::Key { operation, .. } if !matches!(operation, KeyOperation::List))
                && started.is_some_and(|it| step.at < it.at)
        };
        if node.key.is_some() && !node.serf.keyring_file && self.scenario.steps.iter().any(is_lost)
        {
            remarks.push("without the earlier key changes, as it has no keyring_file".to_owned());
        }
        if others().any(|other| other.wire != node.wire) {
            remarks.push(format!("wire {}", node.wire));
        }
        match remarks[..] {
            [] => node.name.clone(),
            _ => format!("{} ({})", node.name, remarks.join(", ")),
        }
    }

    /// Lists the last periods before the failure in which a queue was full.
    fn full_queues(&self) -> Vec<String> {
        let all = &self.outcome.full_queues;
        let before = &all[..all.partition_point(|it| it.from < self.unmet.divide())];
        let text = |it: &FullQueue| {
            format!(
                "the {} queue of {} was full from {} to {}, and dropped {}",
                it.direction,
                words::hosts_or_count(self.scenario, &it.nodes),
                Seconds::at(it.from),
                Seconds::at(it.until),
                words::counted(it.dropped, "packet"),
            )
        };
        let last = &before[before.len().saturating_sub(FULL_QUEUES_MAX)..];
        last.iter().map(text).collect()
    }

    /// Returns the faults that concern the nodes at any time.
    fn near_faults(&self) -> Vec<Fault> {
        // A single node lacks something of any other, such as a response.
        let scope = if self.hosts.len() < 2 {
            Scope::Around
        } else {
            Scope::Between
        };
        self.faults_in(scope)
    }

    fn faults_in(&self, scope: Scope) -> Vec<Fault> {
        let mut faults = bars::faults(self.scenario, &self.hosts, scope);
        let is_wanted = |host| matches!(scope, Scope::Around) || self.hosts.contains(&host);
        let changes = &self.outcome.narration.processes;
        faults.extend(outages::faults(
            self.scenario,
            changes,
            is_wanted,
            self.span(),
        ));
        faults.sort_by_key(|it| it.from);
        faults
    }

    /// Returns the times between which a fault matters: from the first sending to the failure.
    fn span(&self) -> [Time; 2] {
        let end = self.unmet.divide();
        [self.sent.first().map_or(end, |step| step.at.next()), end]
    }

    /// Lists the faults between the nodes. Without any, lists those of their surroundings.
    fn faults(&self) -> Vec<String> {
        let [start, end] = self.span();
        let is_active = |it: &&Fault| it.from < end && it.until >= start;
        let text = |fault: &Fault| {
            let [from, until] = [fault.from, fault.until].map(Seconds::at);
            if fault.until < end {
                format!("{}, from {from} to {until}", fault.text)
            } else {
                format!("{}, active since {from}", fault.text)
            }
        };
        let near = self.near_faults();
        let mut lines = Vec::from_iter(near.iter().filter(is_active).map(text));
        if lines.is_empty() {
            let ended = near.iter().filter(|it| it.until < end);
            lines.push(match ended.max_by_key(|it| it.until) {
                Some(last) => format!(
                    "none is active here; {} ended at {}",
                    last.text,
                    Seconds::at(last.until)
                ),
                None => "none is active here".to_owned(),
            });
            let around = self.faults_in(Scope::Around);
            lines.extend(
                around
                    .iter()
                    .filter(is_active)
                    .map(|it| format!("elsewhere: {}", text(it))),
            );
        }
        if lines.len() > FAULTS_MAX + 1 {
            let more = lines.split_off(FAULTS_MAX).len();
            lines.push(format!("… and {more} more"));
        }
        lines
    }

    /// Returns the occurrences of a kind at a node up to the failure, with their texts.
    fn evidence(
        &self,
        host: HostId,
        kind: Kind,
    ) -> impl Iterator<Item = (&'a Occurrence, &'a str)> {
        let story: &Story = &self.outcome.narration.evidence;
        let past = story
            .occurrences
            .iter()
            .take_while(|it| it.at <= self.unmet.at);
        past.filter(move |it| it.host == host && story.topic(it).kind == kind)
            .map(|it| (it, story.topic(it).text.as_str()))
    }

    /// Returns the distinct replies to the sending steps, with the names that the timeline cuts off.
    fn replies(&self) -> Vec<String> {
        let Some(step) = self.sent.first() else {
            return Vec::new();
        };
        let Some(start) = sending::reply_start(self.scenario, &step.verb) else {
            return Vec::new();
        };
        let host = self.sender(step);
        let mut seen = BTreeSet::new();
        let mut lines = Vec::new();
        let replies = self.evidence(host, Kind::Reply);
        for (occurrence, text) in
            replies.filter(|(it, text)| it.at >= step.at && text.starts_with(&start))
        {
            if lines.len() < REPLIES_MAX && seen.insert(text) {
                lines.push(format!(
                    "{} {}: {text}",
                    Seconds::at(occurrence.at),
                    self.scenario.name(host)
                ));
            }
        }
        if lines.is_empty() {
            lines.push(format!("{start}none yet"));
        }
        lines
    }

    /// Returns the last warnings of each node. Those that differ only in numbers and names count as one.
    fn warnings(&self) -> Vec<String> {
        let names = BTreeSet::from_iter(self.scenario.names());
        let pattern = |text: &str| {
            let words = text
                .split([' ', '\'', ':'])
                .filter(|it| !names.contains(it));
            String::from_iter(words).replace(|it: char| it.is_ascii_digit(), "")
        };
        let mut all = Vec::new();
        for &host in &self.hosts {
            let mut distinct = BTreeMap::<String, (Time, &str, usize)>::new();
            for (occurrence, text) in self.evidence(host, Kind::Log) {
                let last = distinct.entry(pattern(text)).or_default();
                *last = (occurrence.at, text, last.2 + 1);
            }
            let mut distinct = Vec::from_iter(distinct.into_values());
            distinct.sort();
            for (at, text, count) in distinct.into_iter().rev().take(WARNINGS_MAX) {
                let mut line = format!(
                    "{} {}: {}",
                    Seconds::at(at),
                    self.scenario.name(host),
                    words::one_line(text)
                );
                if count > 1 {
                    line += &format!(" (and {} like it)", count - 1);
                }
                all.push((at, line));
            }
        }
        all.sort();
        all.into_iter().map(|(_, line)| line).collect()
    }

    /// Returns the start of the most telling packets: a sending during a fault, or else the time before
    /// a process ended or the expectation failed.
    fn packets_from(&self) -> Time {
        let faults = self.near_faults();
        let is_disturbed = |at: &Time| faults.iter().any(|it| (it.from..it.until).contains(at));
        let mut sent = self.sent.iter().map(|step| step.at);
        let changes = self
            .hosts
            .iter()
            .filter_map(|host| self.processes.get(host));
        let ended = changes.filter(|it| it.name.is_none()).map(|it| it.at).max();
        match (
            sent.clone().find(is_disturbed).or_else(|| sent.next()),
            ended,
        ) {
            (Some(sent), _) => sent,
            (None, Some(ended)) => ended.earlier_by(PACKETS_FOR / 2),
            (None, None) => self.unmet.at.earlier_by(PACKETS_FOR),
        }
    }

    /// Returns the command that shows the packets of the nodes.
    fn packets(&self) -> String {
        let from = self.packets_from();
        let to = self.unmet.at.min(from + PACKETS_FOR).previous() + SECOND;
        let [from, to] = [from, to].map(|at| format!("{}s", at.since_start().as_secs()));
        let nodes = format!("--node={}", words::hosts(self.scenario, &self.hosts));
        // `--node` would split such a name.
        let is_odd = |&host: &HostId| self.scenario.name(host).contains([',', '[']);
        let mut words = vec!["--from", &from, "--to", &to, "--packets"];
        if !self.hosts.is_empty() && !self.hosts.iter().any(is_odd) {
            words.insert(0, &nodes);
        }
        run_command(self.scenario, Some(self.outcome.seed), words)
    }
}
