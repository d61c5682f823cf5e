//! Warnings about a scenario that is valid, but probably does not test what its author meant.
//!
//! This file finds those that follow from the scenario and the fault counters. The world finds those
//! about single steps while it runs (`world/effects.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use villein_core::Time;
use villein_core::config::Wire;
use villein_core::event::Status;
use villein_core::settings::Tunable;
use villein_core::types::Name;

use super::{
    Block, Counted, Expect, Expectation, HostId, Like, NodeSpec, Scenario, Standing, Verb,
};
use crate::faults::Faults;
use crate::units::Seconds;

/// A warning about a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// A step has not done what it says.
    Step {
        /// Line of the step in the scenario file.
        line: usize,
        /// Time at which that became clear.
        at: Time,
        /// What went wrong.
        problem: StepProblem,
    },
    /// The fault with this name was asked for, and never happened.
    NeverHappened(&'static str),
    /// The filter with this name has dropped nothing, in a scenario with stateful filters.
    FilterPassedAll(&'static str),
    /// This setting is Villein's own, and a node that runs the model of HashiCorp's agent has it.
    IgnoredByModel(&'static str),
    /// A link is stateful, and none has a filter.
    StatefulWithoutBlock,
    /// An expectation is about a member that never exists, such as a spare host.
    AbsentMember {
        /// Line of the expectation in the scenario file.
        line: usize,
        /// The name of the member.
        name: String,
        /// `true` if the member is expected to be listed, `false` if something about it is counted
        /// or forbidden.
        must_be_listed: bool,
    },
    /// This name of one node looks like a list or a range.
    DoubtfulName(String),
    /// A run has failed, and some hosts were still apart at its end.
    StillApart {
        /// What keeps them apart.
        separation: Separation,
        /// The names of the first few.
        hosts: String,
    },
}

/// The problem of a [`Warning::Step`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepProblem {
    /// The step has changed nothing.
    NoEffect {
        /// The step as the timeline shows it.
        step: String,
        /// Why not.
        reason: &'static str,
    },
    /// A node has refused the command of the step.
    Refused {
        /// The node.
        node: Name,
        /// The command and the reply as the timeline shows them.
        reply: String,
    },
    /// The run has ended during a rolling restart.
    RollingUnfinished {
        /// Number of nodes that are members again.
        done: usize,
        /// Number of all nodes of the step.
        all: usize,
        /// The node whose turn it is.
        node: String,
        /// How far that node has come.
        state: &'static str,
    },
}

/// What keeps a host from the others. Each kind has a step of its own that ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Separation {
    /// Its network interface is down.
    Unplugged,
    /// One of its links is cut.
    Partitioned,
}

impl Warning {
    /// Returns a key that the same warning has in all seeds, although its times and counts differ.
    /// Keys sort like the texts.
    pub(crate) fn group(&self) -> String {
        match self {
            Self::Step { line, problem, .. } => {
                let problem = problem
                    .to_string()
                    .replace(|char: char| char.is_ascii_digit(), "");
                format!("line {line} {problem}")
            }
            other => fmt::from_fn(|f| other.describe(f)).to_string(),
        }
    }

    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Step { line, at, problem } => {
                write!(f, "line {line}: at {} {problem}", Seconds::at(*at))
            }
            Self::NeverHappened(fault) => {
                write!(f, "the scenario asks for {fault}, but it never happened")
            }
            Self::FilterPassedAll(filter) => write!(
                f,
                "{filter} dropped nothing: a stateful filter lets answers pass"
            ),
            Self::IgnoredByModel(setting) => write!(
                f,
                "{setting} has no effect on nodes like {}",
                Like::Serf.name()
            ),
            Self::StatefulWithoutBlock => f.write_str("stateful has no effect without block"),
            Self::AbsentMember {
                line,
                name,
                must_be_listed,
            } => {
                write!(f, "line {line}: no process is ever named {name}; ")?;
                if *must_be_listed {
                    write!(f, "leave it out, or add {name} = \"none\"")
                } else {
                    f.write_str("use the name that a restart gives it")
                }
            }
            Self::DoubtfulName(name) => write!(
                f,
                "{name:?} is the name of a single node; for several, write [\"a\", \"b\"] or \"web1..web3\""
            ),
            Self::StillApart { separation, hosts } => {
                let (state, step) = match separation {
                    Separation::Unplugged => ("unplugged", "plug"),
                    Separation::Partitioned => ("partitioned", "heal"),
                };
                write!(
                    f,
                    "still {state} at the end: {hosts}; add a `{step}` step if that is not intended"
                )
            }
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("warning: ")?;
        self.describe(f)
    }
}

impl fmt::Display for StepProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoEffect { step, reason } => write!(f, "\"{step}\" had no effect: {reason}"),
            Self::Refused { node, reply } => {
                write!(f, "the step had no effect at {node} ({reply})")
            }
            Self::RollingUnfinished {
                done,
                all,
                node,
                state,
            } => write!(f, "rolling has done {done} of {all} nodes: {node} {state}"),
        }
    }
}

impl Scenario {
    /// Returns a warning for each valid name that was probably meant as several nodes.
    pub(crate) fn doubtful_names(&self) -> impl Iterator<Item = Warning> {
        self.names()
            .filter(|name| name.contains("..") || name.contains([',', '[']))
            .map(|name| Warning::DoubtfulName(name.to_owned()))
    }

    /// Returns a warning for each fault that the scenario asks for but that never happened, sorted
    /// by its name.
    pub(crate) fn missing_faults(&self, happened: &Faults) -> Vec<Warning> {
        let mut requested = self.link.faults();
        requested.extend(self.verbs().filter_map(Verb::fault));
        for rule in self.link_rules() {
            let mut link = self.link;
            rule.apply(&mut link);
            requested.extend(link.faults());
        }
        let mut warnings = BTreeMap::new();
        for fault in requested {
            if (fault.count)(happened) > 0 {
                continue;
            }
            warnings.entry(fault.name).or_insert_with(|| {
                if fault.is_filter && self.is_stateful() {
                    Warning::FilterPassedAll(fault.name)
                } else {
                    Warning::NeverHappened(fault.name)
                }
            });
        }
        warnings.into_values().collect()
    }

    /// Returns a warning for each setting that cannot have an effect, and for some expectations that
    /// cannot be met.
    pub fn idle_settings(&self) -> Vec<Warning> {
        let models = self.lasting_models();
        let mut warnings = Vec::new();
        for tunable in Tunable::all() {
            let default = tunable.default(self.profile);
            let is_set = |node: &&NodeSpec| tunable.value(&node.swim, &node.serf) != default;
            if tunable.is_own && models.iter().any(is_set) {
                warnings.push(Warning::IgnoredByModel(tunable.name));
            }
        }
        if models.iter().any(|node| node.wire == Wire::Native) {
            warnings.push(Warning::IgnoredByModel("wire"));
        }
        if models.iter().any(|node| !node.persist) {
            warnings.push(Warning::IgnoredByModel("persist"));
        }
        if self.is_stateful() && !self.has_filter() {
            warnings.push(Warning::StatefulWithoutBlock);
        }
        warnings.extend(
            self.expects
                .iter()
                .filter_map(|expect| self.absent_member(expect)),
        );
        warnings
    }

    /// Returns the nodes that run the model of HashiCorp's agent, and never restart as Villein.
    fn lasting_models(&self) -> Vec<&NodeSpec> {
        let mut upgraded = BTreeSet::new();
        for verb in self.verbs() {
            if let Verb::Restart {
                nodes,
                like: Some(Like::Villein),
                ..
            } = verb
            {
                upgraded.extend(nodes.iter().copied());
            }
        }
        self.hosts()
            .filter(|host| !upgraded.contains(host))
            .map(|host| &self.nodes[host.index()])
            .filter(|node| node.like == Like::Serf)
            .collect()
    }

    fn has_filter(&self) -> bool {
        let mut changes = self.link_rules().filter_map(|rule| rule.block);
        self.link.block != Block::Nothing || changes.any(|block| block != Block::Nothing)
    }

    /// Returns a warning if an expectation depends on a member that never exists.
    fn absent_member(&self, expect: &Expect) -> Option<Warning> {
        let is_absent_entry = |&(member, standing): &(HostId, Standing)| {
            standing != Standing::Status(Status::None) && self.never_starts(member)
        };
        // A ban or a count for several members still has a meaning if one of them exists.
        let member = match &expect.what {
            Expectation::Sees(sees) => sees.iter().find(|entry| is_absent_entry(entry))?.0,
            Expectation::NeverSees(sees) if sees.iter().all(is_absent_entry) => sees.first()?.0,
            Expectation::Count {
                what: Counted::Members { of: Some(of), .. },
                ..
            } if of.iter().all(|&member| self.never_starts(member)) => *of.first()?,
            _ => return None,
        };
        Some(Warning::AbsentMember {
            line: expect.line,
            name: self.name(member).to_owned(),
            must_be_listed: matches!(expect.what, Expectation::Sees(_)),
        })
    }

    /// Returns `true` if no process ever has the name of this host.
    fn never_starts(&self, member: HostId) -> bool {
        let starts_it = |verb: &Verb| match verb {
            Verb::Restart {
                name: Some(name), ..
            } => name == self.name(member),
            Verb::Restart { nodes, .. } => nodes.contains(&member),
            _ => false,
        };
        self.nodes[member.index()].down && !self.verbs().any(starts_it)
    }
}
