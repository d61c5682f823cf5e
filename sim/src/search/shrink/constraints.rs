//! Rules that keep a smaller scenario the same incident, if an expectation is not met.
//!
//! Many scenarios fail an expectation for trivial reasons: without its `heal`, no partition ends, and
//! without its `event`, no event arrives. So a smaller scenario may have no fault left at the end that
//! the larger one has not, and must keep the steps that could meet the expectation.
//!
//! [`Constraints`] has these faults and steps for one scenario, and the shrinker compares two of them.

use std::collections::{BTreeMap, BTreeSet};

use villein_core::{Command, Status};

use crate::check::expectations::Unmet;
use crate::scenario::{
    Block, Counted, Expectation, HostFault, HostId, Lasting, Link, Route, Scenario, Standing, Verb,
    across, one_way,
};
use crate::world::network::Links;

/// A scenario at the time of its failure. It has names instead of indices, so that it can be
/// compared with a smaller one.
pub(super) struct Constraints {
    /// `true` if something expected did not happen, `false` if something forbidden did.
    is_missing: bool,
    faults: BTreeSet<Fault>,
    /// The partition of each node. Nodes that reach each other, directly or through others, have
    /// the same number.
    partitions: BTreeMap<String, usize>,
    /// The number of steps of each kind that could meet the expectation.
    actions: BTreeMap<Action, usize>,
    /// The members that are expected to be other than alive, with a step that can cause that. `None`
    /// if only the network changes.
    causes: BTreeSet<Option<String>>,
}

/// A fault that is in effect.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Node(String, Condition),
    Cut {
        from: String,
        to: String,
    },
    Link {
        from: String,
        to: String,
        name: &'static str,
    },
}

/// A lasting state of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    Faulty(HostFault),
    Stalled,
    Left,
    /// The host has had no process yet. That is no fault, because the host is no member.
    Spare,
}

/// A way in which a step could meet an expectation.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Action {
    /// The member that the step is about. `None` if it is about all.
    member: Option<String>,
    kind: ActionKind,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ActionKind {
    Restart,
    RestartAs,
    Leave,
    ForceLeave,
    Join,
    Dns,
    Event,
    Query,
    Run,
    Key,
    Tags,
    OtherCommand,
    Network,
    HostFault,
}

/// The state of the hosts and links after some steps.
struct State {
    conditions: BTreeSet<(HostId, Condition)>,
    links: Links,
}

impl Constraints {
    pub(super) fn of(scenario: &Scenario, unmet: &Unmet) -> Self {
        // A deadline is checked before the steps of its time.
        let end = if unmet.missing {
            unmet.at
        } else {
            unmet.at.next()
        };
        let mut state = State::new(scenario);
        let mut actions = BTreeMap::new();
        for step in scenario.steps.iter().filter(|step| step.at < end) {
            for verb in step.verb.with_parts() {
                state.apply(verb);
                for action in self::actions(scenario, verb, unmet) {
                    *actions.entry(action).or_default() += 1;
                }
            }
        }
        let mut causes = BTreeSet::new();
        if let Expectation::Sees(sees) = &scenario.expects[unmet.index].what {
            let has_network = actions
                .keys()
                .any(|action| action.kind == ActionKind::Network);
            for &(member, standing) in sees {
                if standing == Standing::Status(Status::Alive) {
                    continue;
                }
                let member = Some(scenario.name(member).to_owned());
                if actions.keys().any(|action| action.member == member) {
                    causes.insert(member);
                } else if has_network {
                    causes.insert(None);
                }
            }
        }
        Self {
            is_missing: unmet.missing,
            faults: state.faults(scenario),
            partitions: state.partitions(scenario),
            actions,
            causes,
        }
    }

    /// Returns `true` if a smaller scenario still describes the same situation. Most rules are not
    /// needed if there is a *witness*, a variant in which the expectation is met (`witness.rs`): it
    /// already shows that the smaller scenario does not fail trivially.
    pub(super) fn allows(&self, smaller: &Self, has_witness: bool) -> bool {
        let ends_faults = smaller.faults.is_subset(&self.faults);
        match has_witness {
            // The causes are still checked. With heavy loss, a member that is expected to fail can
            // do so in the witness even if its `crash` step is gone.
            true => !self.is_missing || (ends_faults && self.has_causes_in(smaller)),
            false => ends_faults && self.has_paths_in(smaller) && self.has_actions_in(smaller),
        }
    }

    /// Returns `true` if the remaining nodes that reached each other still do.
    fn has_paths_in(&self, smaller: &Self) -> bool {
        let mut now = BTreeMap::new();
        let mut parts = smaller.partitions.iter();
        parts.all(|(name, part)| *now.entry(self.partitions.get(name)).or_insert(part) == part)
    }

    /// Returns `true` if the remaining members still have a cause for their expected status.
    fn has_causes_in(&self, smaller: &Self) -> bool {
        let mut lost = self.causes.difference(&smaller.causes);
        lost.all(|member| self.is_gone(member.as_deref(), smaller))
    }

    /// Returns `true` if the smaller scenario has removed this member.
    fn is_gone(&self, member: Option<&str>, smaller: &Self) -> bool {
        member.is_some_and(|name| {
            self.partitions.contains_key(name) && !smaller.partitions.contains_key(name)
        })
    }

    /// Returns `true` if the actions about the remaining members are still there.
    fn has_actions_in(&self, smaller: &Self) -> bool {
        self.actions.iter().all(|(action, count)| {
            self.is_gone(action.member.as_deref(), smaller)
                || smaller.actions.get(action) >= Some(count)
        })
    }
}

/// Returns the ways in which a step could meet an expectation.
fn actions(scenario: &Scenario, verb: &Verb, unmet: &Unmet) -> Vec<Action> {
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
    let is_text = matches!(counted, Some(Counted::Replies { .. } | Counted::Logs(_)));
    let about = |member: &str, kind| Action {
        member: Some(member.to_owned()),
        kind,
    };
    let each = |kind| {
        Vec::from_iter(
            verb.nodes()
                .iter()
                .map(|&host| about(scenario.name(host), kind)),
        )
    };
    let all = |kind| vec![Action { member: None, kind }];
    match verb {
        Verb::Restart {
            name: Some(name), ..
        } => vec![about(name, ActionKind::RestartAs)],
        Verb::Restart { .. } => each(ActionKind::Restart),
        Verb::Leave { .. } => each(ActionKind::Leave),
        Verb::Dns(_) => all(ActionKind::Dns),
        Verb::Event { name, .. } if is_text || is_received(false, Some(name)) => {
            all(ActionKind::Event)
        }
        Verb::Run { .. } if is_text => all(ActionKind::Run),
        Verb::Key { .. }
            if is_text || matches!(expected, Expectation::Keys(_) | Expectation::CanDecrypt) =>
        {
            all(ActionKind::Key)
        }
        Verb::Event { .. } | Verb::Run { .. } | Verb::Key { .. } => Vec::new(),
        Verb::Command { command, .. } => match command {
            Command::ForceLeave { node, .. } => {
                vec![about(&node.to_string(), ActionKind::ForceLeave)]
            }
            Command::Join { .. } | Command::Rejoin => each(ActionKind::Join),
            Command::Query(_) if is_text || is_received(true, None) => all(ActionKind::Query),
            Command::Query(_) => Vec::new(),
            Command::SetTags { .. } if matches!(expected, Expectation::Tags(_)) => {
                each(ActionKind::Tags)
            }
            _ if needs_any => each(ActionKind::OtherCommand),
            _ => Vec::new(),
        },
        _ if !needs_any => Vec::new(),
        Verb::Cut { .. }
        | Verb::CutOneWay { .. }
        | Verb::Heal(_)
        | Verb::Link(_)
        | Verb::Uplink(_)
        | Verb::Rolling(_) => all(ActionKind::Network),
        Verb::Crash { .. }
        | Verb::Move { .. }
        | Verb::Ask { .. }
        | Verb::Cpu { .. }
        | Verb::WallClock { .. }
        | Verb::Pause(_)
        | Verb::Resume(_)
        | Verb::Unplug(_)
        | Verb::Plug(_)
        | Verb::Disk { .. }
        | Verb::Clock { .. }
        | Verb::Forge { .. }
        | Verb::Stall { .. }
        | Verb::Unstall { .. } => each(ActionKind::HostFault),
    }
}

impl State {
    fn new(scenario: &Scenario) -> Self {
        let mut links = Links::new(scenario.seed, scenario.nodes.len(), Link::PERFECT);
        links.begin(scenario.link, &scenario.rules);
        let spares = scenario
            .hosts()
            .filter(|host| scenario.nodes[host.index()].down);
        Self {
            conditions: spares.map(|host| (host, Condition::Spare)).collect(),
            links,
        }
    }

    fn apply(&mut self, verb: &Verb) {
        if let Some(Lasting {
            fault,
            nodes,
            begins,
        }) = verb.lasting()
        {
            match begins {
                Some(_) => self.begin(nodes, Condition::Faulty(fault)),
                None => self.end(nodes, Condition::Faulty(fault)),
            }
        }
        match verb {
            Verb::Cut { groups, .. } => self.links.cut(across(groups)),
            Verb::CutOneWay { from, to } => self.links.cut(one_way(from, to)),
            Verb::Heal(None) => self.links.heal_all(),
            Verb::Heal(Some(groups)) => self.links.heal(across(groups)),
            Verb::Link(rule) => self.links.add_rule(rule),
            Verb::Leave { nodes, .. } => self.begin(nodes, Condition::Left),
            Verb::Restart { nodes, .. } => {
                self.end(nodes, Condition::Left);
                self.end(nodes, Condition::Spare);
            }
            Verb::Command {
                nodes,
                command: Command::Rejoin,
            } => self.end(nodes, Condition::Left),
            Verb::Stall { nodes, .. } => self.begin(nodes, Condition::Stalled),
            Verb::Unstall { nodes, .. } => self.end(nodes, Condition::Stalled),
            // These leave nothing behind, or only what `lasting` has returned.
            Verb::Crash { .. }
            | Verb::Rolling(_)
            | Verb::Move { .. }
            | Verb::Ask { .. }
            | Verb::Cpu { .. }
            | Verb::WallClock { .. }
            | Verb::Pause(_)
            | Verb::Resume(_)
            | Verb::Command { .. }
            | Verb::Event { .. }
            | Verb::Run { .. }
            | Verb::Key { .. }
            | Verb::Unplug(_)
            | Verb::Plug(_)
            | Verb::Disk { .. }
            | Verb::Clock { .. }
            | Verb::Forge { .. }
            | Verb::Uplink(_)
            | Verb::Dns(_) => {}
        }
    }

    fn begin(&mut self, nodes: &[HostId], condition: Condition) {
        self.conditions
            .extend(nodes.iter().map(|&node| (node, condition)));
    }

    fn end(&mut self, nodes: &[HostId], condition: Condition) {
        for &node in nodes {
            self.conditions.remove(&(node, condition));
        }
    }

    fn faults(&self, scenario: &Scenario) -> BTreeSet<Fault> {
        let name = |host| scenario.name(host).to_owned();
        let mut faults = BTreeSet::new();
        for &(host, condition) in &self.conditions {
            if condition != Condition::Spare {
                faults.insert(Fault::Node(name(host), condition));
            }
        }
        let hosts = Vec::from_iter(scenario.hosts());
        for route @ Route { from, to } in one_way(&hosts, &hosts) {
            if self.links.is_cut(route) {
                faults.insert(Fault::Cut {
                    from: name(from),
                    to: name(to),
                });
            }
            for fault in self.links.link(route).faults() {
                faults.insert(Fault::Link {
                    from: name(from),
                    to: name(to),
                    name: fault.name,
                });
            }
        }
        faults
    }

    /// Returns for each node a number that it shares with all that it reaches.
    fn partitions(&self, scenario: &Scenario) -> BTreeMap<String, usize> {
        let absences = [
            Condition::Spare,
            Condition::Faulty(HostFault::Down),
            Condition::Faulty(HostFault::Unplugged),
        ];
        let is_up = |host| {
            absences
                .iter()
                .all(|&absence| !self.conditions.contains(&(host, absence)))
        };
        let is_open = |route: Route| {
            is_up(route.from)
                && !self.links.is_cut(route)
                && self.links.link(route).block != Block::All
        };
        let hosts = Vec::from_iter(scenario.hosts());
        let mut numbers = Vec::from_iter(0..hosts.len());
        for route in one_way(&hosts, &hosts) {
            let kept = numbers[route.from.index()];
            let merged = numbers[route.to.index()];
            if kept != merged && is_open(route) && is_open(route.reversed()) {
                for number in numbers.iter_mut().filter(|number| **number == merged) {
                    *number = kept;
                }
            }
        }
        scenario.names().map(str::to_owned).zip(numbers).collect()
    }
}
