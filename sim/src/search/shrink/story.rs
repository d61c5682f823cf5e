//! Rules that keep a smaller scenario the same incident, if an expectation is not met.

use std::collections::{BTreeMap, BTreeSet};

use villein_core::command::Command;
use villein_core::event::Status;

use crate::check::expectations::Unmet;
use crate::scenario::{
    Block, Counted, Expectation, HostId, Link, Scenario, Standing, Verb, across, one_way,
};
use crate::world::network::Links;

/// The state of a host that has had no process yet. It is no fault, because the host is no member.
const SPARE: &str = "spare";

/// A scenario at the time of its failure. It has names instead of indices, so that it can be
/// compared with a smaller one.
pub(super) struct Story {
    /// `true` if something expected did not happen, `false` if something forbidden did.
    is_missing: bool,
    /// Faults in effect, each with its node and the other end of its link.
    faults: BTreeSet<(&'static str, String, String)>,
    /// For each node, a number that it shares with all that it reaches, directly or through others.
    parts: BTreeMap<String, usize>,
    /// The number of steps of each kind that could meet the expectation, by the member that they are
    /// about. The member is empty if a step is about all.
    actions: BTreeMap<(String, &'static str), usize>,
    /// The members that are expected to be other than alive, with a step that can cause that. The
    /// member is empty if only the network changes.
    causes: BTreeSet<String>,
}

impl Story {
    pub(super) fn of(scenario: &Scenario, unmet: &Unmet) -> Self {
        // A deadline is checked before the steps of its time.
        let end = unmet.at.saturating_add((!unmet.missing).into());
        let steps = scenario.steps.iter().filter(|step| step.at < end);
        let verbs = steps.flat_map(|step| step.verb.with_parts());
        let mut actions = BTreeMap::new();
        for verb in verbs.clone() {
            for action in self::actions(scenario, verb, unmet) {
                *actions.entry(action).or_default() += 1;
            }
        }
        let (of_nodes, links) = faults(scenario, verbs);
        let name = |host| scenario.name(host).to_owned();
        let named = |&(fault, host)| (fault, name(host), String::new());
        let lasting = of_nodes.iter().filter(|(fault, _)| *fault != SPARE);
        let mut faults = BTreeSet::from_iter(lasting.map(named));
        let is_up = |host| {
            [SPARE, "crash", "unplug"]
                .iter()
                .all(|it| !of_nodes.contains(&(it, host)))
        };
        let is_open =
            |from, to| !links.is_cut(from, to) && links.link(from, to).block != Block::All;
        let hosts = Vec::from_iter(scenario.hosts());
        let mut parts = Vec::from_iter(0..hosts.len());
        for (from, to) in one_way(&hosts, &hosts) {
            let link = links.link(from, to);
            let wrong = link.faults().map(|(fault, _)| fault);
            let wrong = wrong.chain(links.is_cut(from, to).then_some("cut"));
            faults.extend(wrong.map(|fault| (fault, name(from), name(to))));
            let (one, other) = (parts[from.index()], parts[to.index()]);
            if one != other && is_up(from) && is_up(to) && is_open(from, to) && is_open(to, from) {
                let merged = parts.iter_mut().filter(|part| **part == other);
                merged.for_each(|part| *part = one);
            }
        }
        let mut causes = BTreeSet::new();
        if let Expectation::Sees(sees) = &scenario.expects[unmet.index].what {
            let alive = Standing::Status(Status::Alive);
            for (member, _) in sees.iter().filter(|(_, standing)| *standing != alive) {
                let own = actions.keys().find(|(it, _)| it == scenario.name(*member));
                let cause = own.or_else(|| actions.keys().find(|(_, kind)| *kind == "network"));
                causes.extend(cause.map(|(member, _)| member.clone()));
            }
        }
        Self {
            causes,
            is_missing: unmet.missing,
            faults,
            parts: scenario.hosts().map(name).zip(parts).collect(),
            actions,
        }
    }

    /// Returns `true` if a smaller scenario is still this incident. A witness replaces most rules.
    pub(super) fn allows(&self, smaller: &Self, has_witness: bool) -> bool {
        let ends_faults = smaller.faults.is_subset(&self.faults);
        match has_witness {
            // With much loss, a member can fail in the witness without its crash.
            true => !self.is_missing || (ends_faults && self.has_causes_in(smaller)),
            false => ends_faults && self.has_paths_in(smaller) && self.has_actions_in(smaller),
        }
    }

    /// Returns `true` if the remaining nodes that reached each other still do.
    fn has_paths_in(&self, smaller: &Self) -> bool {
        let mut now = BTreeMap::new();
        let mut parts = smaller.parts.iter();
        parts.all(|(name, part)| *now.entry(self.parts.get(name)).or_insert(part) == part)
    }

    /// Returns `true` if the remaining members still have a cause for their expected status.
    fn has_causes_in(&self, smaller: &Self) -> bool {
        let mut lost = self.causes.difference(&smaller.causes);
        lost.all(|member| self.is_gone(member, smaller))
    }

    fn is_gone(&self, member: &str, smaller: &Self) -> bool {
        self.parts.contains_key(member) && !smaller.parts.contains_key(member)
    }

    /// Returns `true` if the actions about the remaining members are still there.
    fn has_actions_in(&self, smaller: &Self) -> bool {
        self.actions.iter().all(|(action @ (member, _), count)| {
            self.is_gone(member, smaller) || smaller.actions.get(action) >= Some(count)
        })
    }
}

/// Returns the ways in which a step could meet an expectation, each with the member that it is about.
fn actions(scenario: &Scenario, verb: &Verb, unmet: &Unmet) -> Vec<(String, &'static str)> {
    let expected = &scenario.expects[unmet.index].what;
    let counted = match expected {
        Expectation::Count { what, .. } => Some(what),
        _ => None,
    };
    let is_received = |is_query: bool, sent: Option<&str>| {
        matches!(counted, Some(Counted::Received { query, name, .. }) if *query == is_query
            && sent.zip(name.as_deref()).is_none_or(|(sent, name)| sent == name || sent.contains("{}")))
    };
    // Any step can cause a reply, a log line or a member event, and any fault a failed member.
    let needs_any = unmet.missing
        && match expected {
            Expectation::Sees(sees) => {
                let alive = Standing::Status(Status::Alive);
                sees.iter().any(|(_, standing)| *standing != alive)
            }
            Expectation::Count { what, .. } => !matches!(what, Counted::Received { .. }),
            Expectation::Shutdown(_) | Expectation::Ordered => true,
            _ => false,
        };
    let is_text = matches!(counted, Some(Counted::Replies(_) | Counted::Logs(_)));
    let each = |kind| {
        Vec::from_iter(
            verb.nodes()
                .iter()
                .map(|&it| (scenario.name(it).into(), kind)),
        )
    };
    let all = |kind, counts: bool| Vec::from_iter(counts.then(|| (String::new(), kind)));
    match verb {
        Verb::Restart {
            name: Some(name), ..
        } => vec![(name.clone(), "restart as")],
        Verb::Restart { .. } => each("restart"),
        Verb::Leave { .. } => each("leave"),
        Verb::Dns(_) => all("dns", true),
        Verb::Event { name, .. } => all("event", is_text || is_received(false, Some(name))),
        Verb::Run { .. } => all("run", is_text),
        Verb::Key { .. } => all("key", is_text || matches!(expected, Expectation::Keys(_))),
        Verb::Command { command, .. } => match command {
            Command::ForceLeave { node, .. } => vec![(node.to_string(), "force_leave")],
            Command::Join { .. } | Command::Rejoin => each("join"),
            Command::Query(_) => all("query", is_text || is_received(true, None)),
            Command::SetTags { .. } if matches!(expected, Expectation::Tags(_)) => each("tags"),
            _ if needs_any => each("command"),
            _ => Vec::new(),
        },
        _ if verb.nodes().is_empty() => all("network", needs_any),
        _ if needs_any => each("fault"),
        _ => Vec::new(),
    }
}

/// Returns the faults of nodes and the links after some steps.
fn faults<'a>(
    scenario: &Scenario,
    verbs: impl Iterator<Item = &'a Verb>,
) -> (BTreeSet<(&'static str, HostId)>, Links) {
    let mut faults = BTreeSet::new();
    let mut links = Links::new(scenario.seed, scenario.nodes.len(), Link::PERFECT);
    links.begin(scenario.link, &scenario.rules);
    let mut mark = |nodes: &[HostId], fault, begins: bool| {
        for &node in nodes {
            match begins {
                true => faults.insert((fault, node)),
                false => faults.remove(&(fault, node)),
            };
        }
    };
    for (host, node) in scenario.hosts().zip(&scenario.nodes) {
        mark(&[host], SPARE, node.down);
    }
    for verb in verbs {
        if let Some((fault, nodes, begins)) = verb.lasting() {
            mark(nodes, fault, begins.is_some());
        }
        match verb {
            Verb::Cut { groups, .. } => across(groups).for_each(|(from, to)| links.cut(from, to)),
            Verb::CutOneWay { from, to } => {
                one_way(from, to).for_each(|(from, to)| links.cut(from, to))
            }
            Verb::Heal(None) => links.heal_all(),
            Verb::Heal(Some(groups)) => across(groups).for_each(|(from, to)| links.heal(from, to)),
            Verb::Leave { nodes, .. } => mark(nodes, "out", true),
            Verb::Restart { nodes, .. } => {
                mark(nodes, "out", false);
                mark(nodes, SPARE, false);
            }
            Verb::Command {
                nodes,
                command: Command::Rejoin,
            } => mark(nodes, "out", false),
            Verb::Stall { nodes, .. } => mark(nodes, "stalled", true),
            Verb::Unstall { nodes, .. } => mark(nodes, "stalled", false),
            Verb::Link(rule) => links.add_rule(rule),
            _ => {}
        }
    }
    (faults, links)
}
