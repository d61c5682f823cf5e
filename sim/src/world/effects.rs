//! Finds steps that have no effect. They are usually mistakes, which make a scenario too mild.
//!
//! A step is compared with the state of the world just before it. `missed_steps.rs` decides whether
//! its misses fail the run.

#![deny(clippy::wildcard_enum_match_arm)]

use std::cell::LazyCell;
use std::time::Duration;

use villein_core::error::CommandError;
use villein_core::{Command, JoinTarget, Reply, Status};

use crate::describe::words;
use crate::scenario::{
    Block, DiskFault, HostId, KeyOperation, Miss, NoEffectReason, Step, StepProblem, Verb, across,
    one_way,
};
use crate::units::Delay;
use crate::world::World;
use crate::world::hosts::Host;
use crate::world::missed_steps::Origin;
use crate::world::state::WorldState;

/// For this long after its step, a leave has ended with some seeds and not with others.
const LEAVE_RACE: Duration = Duration::from_secs(3);

/// Returns `true` if a reply says that its command has changed nothing.
fn is_refusal(reply: &Reply) -> bool {
    if let Reply::Failed(error) = reply {
        // These two come from faults of the scenario, after the command has begun.
        return !matches!(
            error,
            CommandError::ForceLeaveTimedOut | CommandError::NotKept(_)
        );
    }
    matches!(reply, Reply::Keys(outcome) if outcome.errors > 0 && outcome.errors == outcome.responses)
}

/// Returns `true` if a node has refused a command because of its state at that moment.
const fn is_untimely(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::Failed(
            CommandError::NotAlive
                | CommandError::LeaveInProgress
                | CommandError::NotLeft
                | CommandError::Busy
        )
    )
}

/// Returns `true` if a step is an operator's command.
const fn is_command(verb: &Verb) -> bool {
    matches!(
        verb,
        Verb::Command { .. }
            | Verb::Leave { .. }
            | Verb::Event { .. }
            | Verb::Run { .. }
            | Verb::Ask { .. }
            | Verb::Key {
                operation: KeyOperation::Install(_)
                    | KeyOperation::Use(_)
                    | KeyOperation::Remove(_)
                    | KeyOperation::List,
                ..
            }
    )
}

/// Returns `true` if a step takes a host back to its normal state.
const fn ends_fault(verb: &Verb) -> bool {
    matches!(
        verb,
        Verb::Plug(_)
            | Verb::Resume(_)
            | Verb::Unstall { .. }
            | Verb::Cpu { by: None, .. }
            | Verb::Disk {
                disk: DiskFault::None,
                ..
            }
    )
}

impl World<'_> {
    /// Records the actions of a step that are about to change nothing.
    pub(super) fn note_misses(&mut self, step: &Step) {
        let (state, verb) = (self.state(), &step.verb);
        let text = || words::abbreviated_verb(self.scenario, verb);
        let (problem, actions, origin) = if let Some(reason) = state.why_stays(verb, verb.nodes()) {
            let problem = StepProblem::NoEffect {
                step: text(),
                reason,
            };
            (
                problem,
                step.actions(),
                self.origin(verb, reason, verb.nodes()),
            )
        } else if let Some(problem) = self.scenario.futility(verb) {
            (problem, step.actions(), Origin::Scenario)
        } else if let Some((hosts, reason)) = state.missed_nodes(verb) {
            let problem = StepProblem::SomeNodes {
                step: text(),
                nodes: words::first_ten(hosts.iter().map(|&host| self.scenario.name(host))),
                reason,
            };
            let actions = hosts.len() as u64 * verb.count();
            (problem, actions, self.origin(verb, reason, &hosts))
        } else {
            return;
        };
        self.note_miss(step, problem, actions, origin);
    }

    /// Records a command of a step if it was refused. `text` has the command and the reply.
    pub(super) fn note_refusal(&mut self, step: &Step, host: HostId, reply: &Reply, text: &str) {
        if !is_refusal(reply) {
            return;
        }
        let problem = StepProblem::Refused {
            node: self.hosts[host].name().to_string(),
            reply: text.to_owned(),
        };
        let origin = if is_untimely(reply) && self.scenario.has_random_faults() {
            Origin::Chance
        } else {
            Origin::Scenario
        };
        self.note_miss(step, problem, 1, origin);
    }

    fn note_miss(&mut self, step: &Step, problem: StepProblem, actions: u64, origin: Origin) {
        let miss = Miss {
            line: step.line,
            at: self.schedule.scenario_time(),
            problem,
        };
        self.missed_steps.add(step, miss, actions, origin);
    }

    /// Tells whether a step might act at these hosts with another seed.
    fn origin(&self, verb: &Verb, reason: NoEffectReason, hosts: &[HostId]) -> Origin {
        let is_down_by_chance = |&host: &HostId| self.is_down_by_chance(host, verb);
        let is_chance = (reason == NoEffectReason::NoProcess
            && hosts.iter().any(is_down_by_chance))
            || (reason == NoEffectReason::UnknownMember && self.scenario.has_random_faults());
        if is_chance {
            Origin::Chance
        } else {
            Origin::Scenario
        }
    }

    /// Returns `true` if a host that has no process might have one at this step with another seed.
    fn is_down_by_chance(&self, host: HostId, verb: &Verb) -> bool {
        if !self.orderly_ends.contains(&host) {
            return self.is_rolling(host);
        }
        let restarts_it = |verb: &Verb| {
            let Verb::Run { run, .. } = verb else {
                return false;
            };
            let answer = self.scenario.answer(host, &run.name);
            answer.is_some_and(|it| it.restart.is_some())
        };
        let now = self.schedule.scenario_time();
        let is_recent_leave = |step: &Step| {
            matches!(&step.verb, Verb::Leave { nodes, .. } if nodes.contains(&host))
                && step.at <= now
                && now.since(step.at) <= LEAVE_RACE
        };
        // A node that is leaving refuses most commands, but not a signal.
        let is_signal = !is_command(verb) || verb.command() == Some(&Command::Stop);
        let races_a_leave = is_signal && self.scenario.steps.iter().any(is_recent_leave);
        self.is_rolling(host)
            || races_a_leave
            || self.scenario.has_verb(restarts_it)
            || (self.observer.has_shut_down(host) && self.scenario.has_random_faults())
    }
}

impl WorldState<'_> {
    /// Returns the reason why a step changes nothing, if it does not. Of its own nodes, only these count.
    fn why_stays(&self, verb: &Verb, nodes: &[HostId]) -> Option<NoEffectReason> {
        if verb.changes_links() {
            self.why_links_stay(verb, nodes)
        } else {
            self.why_hosts_stay(verb, nodes)
        }
    }

    /// Returns the nodes at which a step changes nothing, with the reason of the first one.
    fn missed_nodes(&self, verb: &Verb) -> Option<(Vec<HostId>, NoEffectReason)> {
        // `resume = "*"` means those that are frozen.
        if ends_fault(verb) && verb.nodes().len() == self.scenario.nodes.len() {
            return None;
        }
        let reason = |&host: &HostId| self.why_stays(verb, &[host]);
        let mut hosts = verb.nodes().to_vec();
        hosts.retain(|host| reason(host).is_some());
        let first = reason(hosts.first()?)?;
        Some((hosts, first))
    }

    /// Returns the reason why a step changes none of its links, if it does not.
    fn why_links_stay(&self, verb: &Verb, nodes: &[HostId]) -> Option<NoEffectReason> {
        let links = &self.network.links;
        let hosts = LazyCell::new(|| Vec::from_iter(self.scenario.hosts()));
        let all_routes = || one_way(&hosts, &hosts);
        let is_cut = |route| links.has_cut(route);
        let is_unplugged = |host: &HostId| links.is_unplugged(*host);
        match verb {
            Verb::Cut { groups, .. } if across(groups).all(is_cut) => {
                Some(NoEffectReason::AlreadyCut)
            }
            Verb::CutOneWay { from, to } if one_way(from, to).all(is_cut) => {
                Some(NoEffectReason::AlreadyCut)
            }
            Verb::Heal(Some(groups)) if !across(groups).any(is_cut) => {
                Some(NoEffectReason::NotCutThere)
            }
            Verb::Heal(None) if !all_routes().any(is_cut) => {
                if all_routes().any(|route| links.link(route).block != Block::Nothing) {
                    Some(NoEffectReason::OnlyBlocked)
                } else {
                    Some(NoEffectReason::NotCut)
                }
            }
            Verb::Unplug(_) if nodes.iter().all(is_unplugged) => {
                Some(NoEffectReason::AlreadyUnplugged)
            }
            Verb::Plug(_) if !nodes.iter().any(is_unplugged) => Some(NoEffectReason::NotUnplugged),
            Verb::Link(rule) => {
                let changes = |route| {
                    let before = links.link(route);
                    let mut after = before;
                    rule.apply(&mut after);
                    rule.covers(route) && after != before
                };
                if all_routes().any(changes) {
                    None
                } else {
                    Some(NoEffectReason::SameLinks)
                }
            }
            Verb::Uplink(rule) => {
                (!self.network.uplinks.would_change(rule)).then_some(NoEffectReason::SameLinks)
            }
            Verb::Cut { .. }
            | Verb::CutOneWay { .. }
            | Verb::Heal(_)
            | Verb::Crash { .. }
            | Verb::Restart { .. }
            | Verb::Rolling(_)
            | Verb::Move { .. }
            | Verb::Ask { .. }
            | Verb::Cpu { .. }
            | Verb::WallClock { .. }
            | Verb::Pause(_)
            | Verb::Resume(_)
            | Verb::Command { .. }
            | Verb::Leave { .. }
            | Verb::Event { .. }
            | Verb::Run { .. }
            | Verb::Key { .. }
            | Verb::Unplug(_)
            | Verb::Plug(_)
            | Verb::Disk { .. }
            | Verb::Clock { .. }
            | Verb::Forge { .. }
            | Verb::Dns(_)
            | Verb::Stall { .. }
            | Verb::Unstall { .. } => None,
        }
    }

    /// Returns the reason why a step changes none of its hosts, if it does not.
    fn why_hosts_stay(&self, verb: &Verb, nodes: &[HostId]) -> Option<NoEffectReason> {
        let all =
            |holds: &dyn Fn(&Host) -> bool| nodes.iter().all(|&host| holds(&self.hosts[host]));
        let (is_useless, reason) = match verb {
            Verb::Disk {
                disk: DiskFault::None,
                ..
            } => (
                all(&|host| host.disk_fault() == DiskFault::None),
                NoEffectReason::NoDiskFault,
            ),
            Verb::Disk { disk, .. } => (
                all(&|host| host.disk_fault() == *disk),
                NoEffectReason::SameDiskFault,
            ),
            Verb::Cpu { by: None, .. } => {
                (all(&|host| !host.is_slow()), NoEffectReason::CpuNotSlow)
            }
            Verb::Cpu {
                by: Some(Delay::Fixed(Duration::ZERO)),
                ..
            }
            | Verb::WallClock { by: 0, .. }
            | Verb::Clock {
                forward: Duration::ZERO,
                ..
            } => (true, NoEffectReason::ZeroTime),
            Verb::Dns(answers) => (
                !answers.iter().any(|(name, _)| self.is_join_target(name)),
                NoEffectReason::UnusedDnsName,
            ),
            Verb::Restart { .. }
            | Verb::Rolling(_)
            | Verb::Move { .. }
            | Verb::Cpu { .. }
            | Verb::WallClock { .. } => {
                return None;
            }
            Verb::Crash { power: true, .. } => (all(&Host::is_off), NoEffectReason::NoPower),
            // All other steps need a process.
            _ if all(&|host| host.node().is_none()) => (true, NoEffectReason::NoProcess),
            _ if is_command(verb) && nodes.iter().all(|&host| self.stays_frozen(host)) => {
                (true, NoEffectReason::StaysFrozen)
            }
            Verb::Run { .. } => (
                all(&|host| host.core().is_none()),
                NoEffectReason::RunUnsupported,
            ),
            Verb::Ask { .. } => (
                all(&|host| host.core().is_none()),
                NoEffectReason::InquiryUnsupported,
            ),
            Verb::Pause(_) => (all(&|host| !host.runs()), NoEffectReason::AlreadyFrozen),
            Verb::Resume(_) => (
                all(&|host| host.runs() || host.node().is_none()),
                NoEffectReason::NotFrozen,
            ),
            Verb::Stall { activities, .. } => (
                all(&|host| activities.iter().all(|it| host.is_closed(*it))),
                NoEffectReason::AlreadyStalled,
            ),
            Verb::Unstall { activities, .. } => (
                all(&|host| !activities.iter().any(|it| host.is_closed(*it))),
                NoEffectReason::NotStalled,
            ),
            Verb::Command {
                command: Command::ForceLeave { node, .. },
                ..
            } => (
                self.hosts
                    .nodes()
                    .all(|agent| agent.status(node) == Status::None),
                NoEffectReason::UnknownMember,
            ),
            Verb::Cut { .. }
            | Verb::CutOneWay { .. }
            | Verb::Heal(_)
            | Verb::Link(_)
            | Verb::Uplink(_)
            | Verb::Unplug(_)
            | Verb::Plug(_)
            | Verb::Crash { .. }
            | Verb::Command { .. }
            | Verb::Leave { .. }
            | Verb::Event { .. }
            | Verb::Key { .. }
            | Verb::Clock { .. }
            | Verb::Forge { .. } => return None,
        };
        if is_useless { Some(reason) } else { None }
    }

    /// Returns `true` if a process is frozen, and no later step resumes it.
    fn stays_frozen(&self, host: HostId) -> bool {
        let now = self.schedule.scenario_time();
        let mut later = self.scenario.steps.iter().skip_while(|it| it.at < now);
        !self.hosts[host].runs()
            && self.hosts[host].node().is_some()
            && !later.any(|it| matches!(&it.verb, Verb::Resume(nodes) if nodes.contains(&host)))
    }

    /// Returns `true` if a node or a step has a join target with this name.
    fn is_join_target(&self, name: &str) -> bool {
        let has_name = |targets: &[JoinTarget]| {
            targets
                .iter()
                .any(|target| target.host_and_port(0).is_ok_and(|(host, _)| host == name))
        };
        let mut retries = self
            .scenario
            .nodes
            .iter()
            .filter_map(|node| node.serf.retry_join.as_ref());
        retries.any(|retry| has_name(&retry.targets))
            || self.scenario.has_verb(|verb| {
                matches!(verb,
                    Verb::Restart {
                        join: Some(targets),
                        ..
                    }
                    | Verb::Command {
                        command: Command::Join { targets, .. },
                        ..
                    } if has_name(targets)
                )
            })
    }
}
