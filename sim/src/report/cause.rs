//! Shows what may have caused an unmet expectation: the faults around its nodes, their warnings, and
//! the command that prints their packets.
//!
//! The timeline alone can mislead. It blames a failure report on the cut that caused it, even if the
//! cut has long healed and a wrong key now keeps the member out.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::{Command, Time};

use super::bars::{self, Fault};
use super::command;
use crate::check::Observation;
use crate::check::expectations::Unmet;
use crate::play::Outcome;
use crate::record::story::{Kind, Sighting, Story};
use crate::record::words;
use crate::scenario::{Counted, Expectation, HostId, Scenario, Step, Verb};
use crate::units::{SECOND, Seconds, TimeExt, join};

/// Maximum numbers of explained expectations, and of the nodes and faults of each.
const EXPLAINED_MAX: usize = 3;
const NODES_MAX: usize = 4;
const FAULTS_MAX: usize = 6;
/// Maximum number of warnings of one node.
const WARNINGS_MAX: usize = 3;
/// The span of time for which packets are suggested.
const PACKETS_FOR: Duration = Duration::from_secs(10);

/// Returns a paragraph for each of the first unmet expectations. Equal ones are joined.
pub(super) fn lines(scenario: &Scenario, outcome: &Outcome) -> Vec<String> {
    let mut paragraphs: Vec<(Vec<usize>, Vec<String>)> = Vec::new();
    for unmet in &outcome.unmet {
        let body = Inquiry::new(scenario, outcome, unmet).lines();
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

/// Returns the last step that has sent what a failed expectation lacks: an event, a query or a
/// command. By the deadline, the fault that lost it has often ended.
pub(super) fn sending_step<'a>(scenario: &'a Scenario, unmet: &Unmet) -> Option<&'a Step> {
    let is_query = |verb: &Verb, wanted: Option<&str>| matches!(verb.command(), Some(Command::Query(it)) if wanted.is_none_or(|name| *it.name == *name.as_bytes()));
    let is_event = |verb: &Verb, wanted: Option<&str>| matches!(verb, Verb::Event { name, .. } if name.contains("{}") || wanted.is_none_or(|it| it == name));
    let sends =
        |Step { at, verb, .. }: &Step| match (&scenario.expects[unmet.index].what, &unmet.seen) {
            (_, Observation::MissedEvent { event, .. }) => is_event(verb, Some(&event.name)),
            (_, Observation::IncompleteQuery { at: end, query, .. }) => {
                at <= end && is_query(verb, Some(query))
            }
            (Expectation::Count { what, .. }, _) if unmet.missing => match what {
                Counted::Received {
                    query: false, name, ..
                } => is_event(verb, name.as_deref()),
                Counted::Received { name, .. } => is_query(verb, name.as_deref()),
                Counted::Answers(name) => is_query(verb, Some(name)),
                Counted::Replies { .. } => {
                    matches!(
                        verb,
                        Verb::Command { .. }
                            | Verb::Run { .. }
                            | Verb::Key { .. }
                            | Verb::Leave { .. }
                    ) && unmet
                        .closest_reply
                        .as_ref()
                        .is_none_or(|reply| *at <= reply.at)
                }
                Counted::Members { .. } | Counted::Logs(_) => false,
            },
            _ => false,
        };
    scenario
        .steps
        .iter()
        .rfind(|step| step.at < unmet.at && sends(step))
}

/// One unmet expectation, with the nodes and the time that it is about.
struct Inquiry<'a> {
    scenario: &'a Scenario,
    outcome: &'a Outcome,
    unmet: &'a Unmet,
    hosts: Vec<HostId>,
    sent: Option<&'a Step>,
}

impl<'a> Inquiry<'a> {
    fn new(scenario: &'a Scenario, outcome: &'a Outcome, unmet: &'a Unmet) -> Self {
        let sent = sending_step(scenario, unmet);
        let places = scenario.places();
        let names = unmet.evidence().names();
        let named = names.iter().filter_map(|name| places.get(name));
        let counted = match &scenario.expects[unmet.index].what {
            Expectation::Count {
                what: Counted::Members { of, .. },
                ..
            } if unmet.missing => of.as_ref(),
            _ => None,
        };
        let sender = sent.and_then(|step| step.verb.nodes().first());
        let mut hosts = Vec::new();
        for host in sender
            .into_iter()
            .chain(named)
            .chain(counted.into_iter().flatten())
        {
            if hosts.len() < NODES_MAX && !hosts.contains(host) {
                hosts.push(*host);
            }
        }
        hosts.sort();
        Self {
            scenario,
            outcome,
            unmet,
            hosts,
            sent,
        }
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let nodes = self.hosts.iter().map(|&host| self.node(host));
        let nodes = Some(join(nodes, ", ")).filter(|it| !it.is_empty());
        for (label, texts) in [
            ("nodes", Vec::from_iter(nodes)),
            ("faults", self.faults()),
            ("reply", Vec::from_iter(self.reply())),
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

    /// Returns the name of a node, with those of its settings that can keep it from the others.
    fn node(&self, host: HostId) -> String {
        let node = &self.scenario.nodes[host.index()];
        let others = || self.hosts.iter().map(|it| &self.scenario.nodes[it.index()]);
        let starts =
            |verb: &Verb| matches!(verb, Verb::Restart { nodes, .. } if nodes.contains(&host));
        let mut past = self
            .scenario
            .steps
            .iter()
            .filter(|it| it.at < self.unmet.divide());
        let mut remarks = Vec::new();
        if node.down && !past.any(|step| step.verb.with_parts().any(starts)) {
            remarks.push("not started".to_owned());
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
        if others().any(|other| other.wire != node.wire) {
            remarks.push(format!("wire {}", node.wire));
        }
        match remarks[..] {
            [] => node.name.clone(),
            _ => format!("{} ({})", node.name, remarks.join(", ")),
        }
    }

    /// Lists the faults between the nodes. Without any, lists those of their surroundings.
    fn faults(&self) -> Vec<String> {
        let end = self.unmet.divide();
        let start = self.sent.map_or(end, |step| step.at.next());
        let is_active = |it: &&Fault| it.from < end && it.until >= start;
        let text = |fault: &Fault| match Some(fault.until).filter(|&until| until < end) {
            Some(until) => format!(
                "{}, from {} to {}",
                fault.text,
                Seconds::at(fault.from),
                Seconds::at(until)
            ),
            None => format!("{}, active since {}", fault.text, Seconds::at(fault.from)),
        };
        // A single node lacks something of any other, such as a response.
        let is_single = self.hosts.len() < 2;
        let around = || bars::faults(self.scenario, &self.hosts, bars::Scope::Around);
        let near = if is_single {
            around()
        } else {
            bars::faults(self.scenario, &self.hosts, bars::Scope::Between)
        };
        let mut lines = Vec::from_iter(near.iter().filter(is_active).map(text));
        if lines.is_empty() {
            let mut line = if is_single {
                "none is active"
            } else {
                "none is active between these nodes"
            }
            .to_owned();
            let ended = near.iter().map(|it| it.until).filter(|&until| until < end);
            if let Some(until) = ended.max() {
                line += &format!("; the last ended at {}", Seconds::at(until));
            }
            lines.push(line);
            lines.extend(
                around()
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

    /// Returns the sightings of a kind at a node up to the failure, with their texts.
    fn evidence(&self, host: HostId, kind: Kind) -> impl Iterator<Item = (&'a Sighting, &'a str)> {
        let story: &Story = &self.outcome.narration.evidence;
        let past = story
            .sightings
            .iter()
            .take_while(|it| it.at <= self.unmet.at);
        past.filter(move |it| it.host == host && story.topic(it).kind == kind)
            .map(|it| (it, story.topic(it).text.as_str()))
    }

    /// Returns the reply to the sending step with all its names, which the timeline may cut off.
    fn reply(&self) -> Option<String> {
        let step = self.sent?;
        let host = *step.verb.nodes().first()?;
        let command = match &step.verb {
            Verb::Command { command, .. } => words::command(self.scenario, command),
            Verb::Run { run, .. } => words::run(run),
            _ => return None,
        };
        let mut replies = self.evidence(host, Kind::StableReply);
        Some(
            match replies.find(|(it, text)| it.at >= step.at && text.starts_with(&command)) {
                Some((it, text)) => format!(
                    "{} {}: {text}",
                    Seconds::at(it.at),
                    self.scenario.name(host)
                ),
                None => format!("none yet to \"{command}\""),
            },
        )
    }

    /// Returns the last warnings of each node. Those that differ only in their numbers count as one.
    fn warnings(&self) -> Vec<String> {
        let mut all = Vec::new();
        for &host in &self.hosts {
            let mut distinct = BTreeMap::<String, (Time, &str, usize)>::new();
            for (sighting, text) in self.evidence(host, Kind::Log) {
                let last = distinct
                    .entry(text.replace(|it: char| it.is_ascii_digit(), ""))
                    .or_default();
                *last = (sighting.at, text, last.2 + 1);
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

    /// Returns the command that shows the packets of the nodes.
    fn packets(&self) -> String {
        let from = self
            .sent
            .map_or_else(|| self.unmet.at.earlier_by(PACKETS_FOR), |step| step.at);
        let to = self.unmet.at.min(from + PACKETS_FOR).previous() + SECOND;
        let [from, to] = [from, to].map(|at| format!("{}s", at.since_start().as_secs()));
        let (seed, nodes) = (
            self.outcome.seed.to_string(),
            words::hosts(self.scenario, &self.hosts),
        );
        let mut words = vec!["run", &self.scenario.file, "--seed", &seed];
        words.extend(
            self.scenario
                .settings()
                .flat_map(|setting| ["--set", setting]),
        );
        if !nodes.is_empty() {
            words.extend(["--node", &nodes]);
        }
        words.extend(["--from", &from, "--to", &to, "--packets"]);
        command(words)
    }
}
