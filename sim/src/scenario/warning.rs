//! Warnings about a scenario that is valid, but probably does not test what its author meant.
//!
//! This file finds those that follow from the scenario and the fault counters. The world finds those
//! about single steps while it runs (`world/effects.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use villein_core::config::Wire;
use villein_core::internal::settings::Tunable;
use villein_core::{Status, Time};

use super::{
    Block, Concurrency, Expect, Expectation, HostId, Like, NodeSpec, Scenario, Standing, Vacuity,
    Verb,
};
use crate::faults::Faults;
use crate::units::{Seconds, join};

/// A warning about a scenario.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Warning {
    /// A step has not done all that it says.
    Step(Miss),
    /// The fault with this name was asked for, and never happened.
    NeverHappened(&'static str),
    /// The filter with this name has dropped nothing, in a scenario with stateful filters.
    FilterPassedAll(&'static str),
    /// This setting is Villein's own, and a node that runs the model of HashiCorp's agent has it.
    IgnoredByModel(&'static str),
    /// A run has failed, and the nodes with the files of `--previous` have another key.
    KeyChanged,
    /// A run has failed, and a query selects by tags that the nodes would get from a `tags_file`.
    TagsFileUnread,
    /// An expectation has failed, and would see something else with `coalesce = false` in some `event` steps.
    ImpliedCoalescing {
        /// Line of the expectation in the scenario file.
        line: usize,
        /// The lines of those steps.
        steps: Vec<usize>,
        /// `true` if it would then be met.
        is_only_cause: bool,
    },
    /// An expectation checks nothing, and that is not what fails the run.
    Vacuous {
        /// Line of the expectation in the scenario file.
        line: usize,
        /// What it lacks.
        reason: Vacuity,
    },
    /// Two accepted user events with this name were equal, and have counted as one.
    EqualEvents {
        /// Line of the expectation `delivered` in the scenario file.
        line: usize,
        /// The name of the events.
        name: String,
    },
    /// The first setting needs the second, and no node has both.
    Needs(&'static str, &'static str),
    /// A link is stateful, and none has a filter.
    StatefulWithoutBlock,
    /// An expectation requires a member that never exists, such as a spare host.
    AbsentMember {
        /// Line of the expectation in the scenario file.
        line: usize,
        /// The name of the member.
        name: String,
    },
    /// This name of one node looks like a list or a range.
    DoubtfulName(String),
    /// A value is valid, but probably means something else than intended. One from the command line
    /// has no line.
    Doubtful(Option<usize>, Doubt),
    /// A run has failed, and some hosts were still apart at its end.
    StillApart {
        /// What keeps them apart.
        separation: Separation,
        /// The names of the first few.
        hosts: String,
    },
}

/// The problem of a [`Warning::Doubtful`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    /// `events_await_join` is `false`, which no agent can do.
    EventsAlwaysWait,
    /// The error of a `dns` step would be valid as an answer.
    DnsError {
        /// The DNS name.
        name: String,
        /// The text of the error.
        text: String,
    },
}

/// A step that has not done what it says.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Miss {
    /// Line of the step in the scenario file.
    pub line: usize,
    /// Time at which that became clear.
    pub at: Time,
    /// What went wrong.
    pub problem: StepProblem,
}

/// The problem of a [`Miss`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StepProblem {
    /// The step has changed nothing.
    NoEffect {
        /// The step as the timeline shows it.
        step: String,
        /// Why not.
        reason: NoEffectReason,
    },
    /// The step has changed nothing at some of its nodes.
    SomeNodes {
        /// The step as the timeline shows it.
        step: String,
        /// The first few of those nodes.
        nodes: String,
        /// Why not, at the first one.
        reason: NoEffectReason,
    },
    /// The step removes a key that no node ever has.
    UnknownKey {
        /// The name of the key.
        name: String,
        /// The names of the scenario's keys.
        known: Vec<String>,
    },
    /// The step starts a run with this name, for which no node has a handler.
    NoAnswers(String),
    /// The step selects members by this tag and pattern, which no node ever has.
    UnknownTag(String),
    /// The step rotates the key, and no node could save a new one.
    NoKeyringFile,
    /// A node has refused the command of the step.
    Refused {
        /// The node.
        node: String,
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
        state: RestartProgress,
    },
}

/// Why a step changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NoEffectReason {
    /// All links of a `cut` are cut already.
    AlreadyCut,
    /// No link between the groups of a `heal` is cut.
    NotCutThere,
    /// No link is cut, but some have a filter, which `heal` does not remove.
    OnlyBlocked,
    /// No link is cut or filtered.
    NotCut,
    /// The network interfaces are down already.
    AlreadyUnplugged,
    /// The network interfaces are up.
    NotUnplugged,
    /// A `link` step changes no property.
    SameLinks,
    /// There is no disk fault to end.
    NoDiskFault,
    /// The disk fault is in effect already.
    SameDiskFault,
    /// There is no slowdown to end.
    CpuNotSlow,
    /// A CPU is slowed or a clock is moved by zero.
    ZeroTime,
    /// Nobody looks up the names of a `dns` step.
    UnusedDnsName,
    /// The hosts are powered off already.
    NoPower,
    /// The step needs a process.
    NoProcess,
    /// All nodes of a `run` step are models of HashiCorp's agent.
    RunUnsupported,
    /// All nodes of a `ping` or `releases` step are such models.
    InquiryUnsupported,
    /// There is no running process to pause.
    AlreadyFrozen,
    /// The process is paused for the rest of the run, so it never reads a command.
    StaysFrozen,
    /// There is no paused process to resume.
    NotFrozen,
    /// The activities are stalled already.
    AlreadyStalled,
    /// None of the activities is stalled.
    NotStalled,
    /// The target of a force-leave is in no member list.
    UnknownMember,
}

/// How far a node has come in its turn of a rolling restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestartProgress {
    /// It waits for its old process to be ended, or for the new one to be started.
    Waiting,
    /// Its old process is still leaving or stopping.
    Ending,
    /// Its new process is not yet listed by all others.
    Joining,
}

/// What keeps a host from the others. Each kind has a step of its own that ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Separation {
    /// Its network interface is down.
    Unplugged,
    /// One of its links is cut.
    Partitioned,
}

/// What a warning has in common in all seeds of a scenario: its fields without times and counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WarningGroup {
    /// A [`Warning::Step`], with the numbers of its problem removed.
    Step { line: usize, problem: StepProblem },
    /// Any other warning. These have no times or counts.
    Other(Warning),
}

impl WarningGroup {
    /// Returns the key by which reports list groups in alphabetical order.
    pub(crate) fn sort_key(&self) -> String {
        match self {
            Self::Step { line, problem } => format!("line {line} {problem}"),
            Self::Other(warning) => fmt::from_fn(|f| warning.describe(f)).to_string(),
        }
    }
}

impl StepProblem {
    /// Returns `true` if the reply to the step's command shows the problem.
    pub(crate) const fn is_in_reply(&self) -> bool {
        matches!(
            self,
            Self::Refused { .. }
                | Self::NoAnswers(_)
                | Self::UnknownTag(_)
                | Self::UnknownKey { .. }
                | Self::NoKeyringFile
        )
    }

    /// Returns the problem without the numbers that can differ between seeds. That includes the
    /// digits in names and in quoted timeline entries, so `web1` and `web2` count as one node.
    fn without_numbers(&self) -> Self {
        let without_digits = |text: &str| text.replace(|char: char| char.is_ascii_digit(), "");
        match self {
            Self::NoEffect { step, reason } => Self::NoEffect {
                step: without_digits(step),
                reason: *reason,
            },
            Self::SomeNodes {
                step,
                nodes,
                reason,
            } => Self::SomeNodes {
                step: without_digits(step),
                nodes: without_digits(nodes),
                reason: *reason,
            },
            Self::UnknownKey { .. }
            | Self::NoAnswers(_)
            | Self::UnknownTag(_)
            | Self::NoKeyringFile => self.clone(),
            Self::Refused { node, reply } => Self::Refused {
                node: without_digits(node),
                reply: without_digits(reply),
            },
            Self::RollingUnfinished { node, state, .. } => Self::RollingUnfinished {
                done: 0,
                all: 0,
                node: without_digits(node),
                state: *state,
            },
        }
    }
}

impl Warning {
    /// Returns the group under which a run with many seeds counts this warning.
    pub(crate) fn group(&self) -> WarningGroup {
        match self {
            Self::Step(Miss { line, problem, .. }) => WarningGroup::Step {
                line: *line,
                problem: problem.without_numbers(),
            },
            other => WarningGroup::Other(other.clone()),
        }
    }

    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Step(Miss { line, at, problem }) => {
                write!(f, "line {line}: at {} {problem}", Seconds::at(*at))
            }
            // The timeline has these steps, so they have happened.
            Self::NeverHappened(step @ ("cut" | "unplug" | "stall")) => {
                write!(f, "the scenario asks for {step}, but it affected no packet")
            }
            Self::Doubtful(Some(line), doubt) => write!(f, "line {line}: {doubt}"),
            Self::Doubtful(None, doubt) => write!(f, "{doubt}"),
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
            Self::KeyChanged => f.write_str(
                "the encryption key differs from that of --previous, so old and new hosts cannot talk during the rollout. \
                 Change a key with `serf keys -rotate` first. Omit --previous if the cluster has already been rotated, \
                 or if you restart all hosts at once",
            ),
            Self::TagsFileUnread => f.write_str(
                "agent_config has a tags_file, which the simulator does not read, so the nodes have no tags. \
                 Give them in the scenario: add a [[node]] with name = \"*\" and tags = { role = \"web\" }",
            ),
            Self::ImpliedCoalescing { line, steps, is_only_cause } => write!(
                f,
                "line {line}: the expectation fails{} because events coalesce, as those of `serf event` do: \
                 handlers get only the newest one of a name, 1 to 3 s later. \
                 If you send them with -coalesce=false, write coalesce = false in the event step (line {})",
                if *is_only_cause { "" } else { " for another reason, but has seen less" },
                join(steps, ", ")
            ),
            Self::Vacuous { line, reason } => write!(f, "line {line}: {reason}"),
            Self::EqualEvents { line, name } => write!(
                f,
                "line {line}: two events {name:?} had the same payload and Lamport time, so the hosts have handled them as one; \
                 put the sender's name or a version into the payload"
            ),
            Self::Needs(setting, other) => write!(f, "{setting} has no effect without {other}"),
            Self::StatefulWithoutBlock => f.write_str("stateful has no effect without block"),
            Self::AbsentMember { line, name } => write!(
                f,
                "line {line}: no process is ever named {name}; leave it out, or add {name} = \"none\""
            ),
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

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EventsAlwaysWait => f.write_str(
                "events_await_join has no effect, because the events of a starting node always wait for its join; delete the key",
            ),
            Self::DnsError { name, text } => write!(
                f,
                "lookups of {name} fail with the error {text:?}; for an answer, write [{text:?}]"
            ),
        }
    }
}

impl fmt::Display for StepProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoEffect { step, reason } => write!(f, "\"{step}\" had no effect: {reason}"),
            Self::SomeNodes {
                step,
                nodes,
                reason,
            } => write!(f, "\"{step}\" had no effect at {nodes}: {reason}"),
            Self::UnknownKey { name, known } => write!(
                f,
                "no node ever has the key {name:?}, so removing it has no effect; the keys are {known:?}"
            ),
            Self::UnknownTag(tag) => write!(
                f,
                "no node ever has the tag {tag}, so the step selects nobody; give tags in a [[node]]"
            ),
            Self::NoKeyringFile => {
                f.write_str("a rotation needs encrypt = true and keyring_file = true in [cluster]")
            }
            Self::NoAnswers(name) => write!(
                f,
                "no node has a handler for {name:?}: only answers count, not the handlers in an agent's configuration; add answers = {{ {name:?} = \"ok\" }} to a [[node]] with name = \"*\""
            ),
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

impl fmt::Display for NoEffectReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::AlreadyCut => "it is already cut",
            Self::NotCutThere => "nothing is cut there",
            Self::OnlyBlocked => {
                "nothing is cut. A block ends with a link step that has block = \"none\""
            }
            Self::NotCut => "nothing is cut",
            Self::AlreadyUnplugged => "it is already unplugged",
            Self::NotUnplugged => "it is not unplugged",
            Self::SameLinks => "the links already have these settings",
            Self::NoDiskFault => "the disk has no fault",
            Self::SameDiskFault => "the disk already has that fault",
            Self::CpuNotSlow => "the CPU is not slow",
            Self::ZeroTime => "its time is zero",
            Self::UnusedDnsName => "no join target has that name",
            Self::NoPower => "the host has no power",
            Self::NoProcess => "no process runs there",
            Self::RunUnsupported => "HashiCorp's agent has no serf run",
            Self::InquiryUnsupported => "HashiCorp's agent cannot ask that",
            Self::AlreadyFrozen => "it is already frozen",
            Self::StaysFrozen => "it is frozen, and no later step resumes it",
            Self::NotFrozen => "it is not frozen",
            Self::AlreadyStalled => "it is already stalled",
            Self::NotStalled => "it is not stalled",
            Self::UnknownMember => "no node lists that member",
        })
    }
}

impl fmt::Display for RestartProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Waiting => "is not restarted yet",
            Self::Ending => "has not ended",
            Self::Joining => "has not rejoined yet",
        })
    }
}

impl Scenario {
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
            let is_set = |node: &&NodeSpec| {
                let deployed = node.agent_config.as_ref().map(|it| &it.config);
                tunable.value(&node.swim, &node.serf)
                    != deployed.map_or(default, |it| tunable.value(&it.swim, &it.serf))
            };
            if tunable.is_own && models.iter().any(is_set) {
                warnings.push(Warning::IgnoredByModel(tunable.name));
            }
        }
        let is_native = |node: &&NodeSpec| {
            let deployed = node.agent_config.as_ref().map(|it| it.config.wire);
            node.wire == Wire::Native && deployed != Some(Wire::Native)
        };
        if models.iter().any(is_native) {
            warnings.push(Warning::IgnoredByModel("wire"));
        }
        if models.iter().any(|node| node.persist) {
            warnings.push(Warning::IgnoredByModel("persist"));
        }
        let has_own_limits = |node: &&NodeSpec| {
            node.agent_config.is_none() && node.concurrency != Concurrency::ONE_AT_A_TIME
        };
        if models.iter().any(has_own_limits) {
            warnings.push(Warning::IgnoredByModel("the concurrency of handlers"));
        }
        let mut needs = |setting, other, has: fn(&NodeSpec) -> (bool, bool)| {
            let any = |wanted| self.nodes.iter().any(|node| has(node) == wanted);
            if any((true, false)) && !any((true, true)) {
                warnings.push(Warning::Needs(setting, other));
            }
        };
        needs("retry_interval", "retry_join", |it| {
            (it.retry_interval.is_some(), it.serf.retry_join.is_some())
        });
        needs("retry_max_attempts", "retry_join", |it| {
            (it.retry_max.is_some(), it.serf.retry_join.is_some())
        });
        needs(
            "join_targets",
            "retry_join or start_join in agent_config",
            |it| {
                let joins = it
                    .agent_config
                    .as_ref()
                    .is_some_and(|config| config.joins());
                (it.join_targets.is_some(), joins)
            },
        );
        needs("rejoin_after_leave", "snapshot", |it| {
            (
                it.rejoin_after_leave == Some(true),
                it.serf.snapshot.is_some(),
            )
        });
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

    /// Returns a warning if the files of `--previous` have another key than the current ones.
    pub(crate) fn changed_key(&self) -> Option<Warning> {
        let old = self.nodes.iter().find(|it| it.has_previous_config)?;
        let new = self.nodes.iter().find(|it| !it.has_previous_config)?;
        (old.key != new.key).then_some(Warning::KeyChanged)
    }

    /// Returns a warning if a query selects by tags, and all that a node has would come from its tags file.
    pub(crate) fn unread_tags_file(&self) -> Option<Warning> {
        let lacks_tags = |node: &NodeSpec| {
            let config = node.agent_config.as_ref();
            node.tags.is_empty() && config.is_some_and(|it| it.config.serf.tags_file)
        };
        (self.nodes.iter().any(lacks_tags) && self.filters_by_tags())
            .then_some(Warning::TagsFileUnread)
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

    /// Returns a warning if an expectation requires a member that never exists.
    fn absent_member(&self, expect: &Expect) -> Option<Warning> {
        let Expectation::Sees(sees) = &expect.what else {
            return None;
        };
        let &(member, _) = sees.iter().find(|entry| self.is_absent_entry(entry))?;
        Some(Warning::AbsentMember {
            line: expect.line,
            name: self.name(member).to_owned(),
        })
    }

    /// Returns `true` if no node can ever list a member with this standing, because it never exists.
    pub(super) fn is_absent_entry(&self, &(member, standing): &(HostId, Standing)) -> bool {
        standing != Standing::Status(Status::None) && self.never_starts(member)
    }

    /// Returns `true` if no process ever has the name of this host.
    pub(super) fn never_starts(&self, member: HostId) -> bool {
        let starts_it = |verb: &Verb| match verb {
            Verb::Restart {
                name: Some(name), ..
            } => name == self.name(member),
            Verb::Restart { nodes, .. } => nodes.contains(&member),
            _ => false,
        };
        self.nodes[member.index()].down && !self.has_verb(starts_it)
    }
}
