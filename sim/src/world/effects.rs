//! Finds steps that have no effect. They are usually mistakes, which make a scenario too mild.
//!
//! A step is compared with the state of the world just before it. It is useless only if it changes
//! nothing at all: one that acts on several nodes may well find some of them in the wanted state.

#![deny(clippy::wildcard_enum_match_arm)]

use std::time::Duration;

use villein_core::{Command, CommandError, JoinTarget, Reply, Status};

use crate::describe::words;
use crate::scenario::{
    Block, DiskFault, HostId, NoEffectReason, Step, StepProblem, Verb, Warning, across, one_way,
};
use crate::units::Delay;
use crate::world::hosts::Host;
use crate::world::state::WorldState;

/// Returns `true` if a reply says that its command has changed nothing.
pub(super) fn is_refusal(reply: &Reply) -> bool {
    if let Reply::Failed(error) = reply {
        // These two come from faults of the scenario, after the command has begun.
        return !matches!(
            error,
            CommandError::ForceLeaveTimedOut | CommandError::NotKept(_)
        );
    }
    matches!(reply, Reply::Keys(outcome) if outcome.errors > 0 && outcome.errors == outcome.nodes)
}

impl WorldState<'_> {
    /// Returns a warning if a step is about to change nothing.
    pub(super) fn useless_step(&self, step: &Step) -> Option<Warning> {
        let reason = if step.verb.changes_links() {
            self.why_links_stay(&step.verb)?
        } else {
            self.why_hosts_stay(&step.verb)?
        };
        let problem = StepProblem::NoEffect {
            step: words::abbreviated_verb(self.scenario, &step.verb),
            reason,
        };
        Some(Warning::Step {
            line: step.line,
            at: step.at,
            problem,
        })
    }

    /// Returns a warning about a step whose command was refused, unless an expectation is about that.
    /// `text` has the command and the reply.
    pub(super) fn refused_step(&self, line: usize, host: HostId, text: &str) -> Option<Warning> {
        let mut expected = self
            .scenario
            .expects
            .iter()
            .filter_map(|it| it.what.reply());
        if expected.any(|part| text.contains(part)) {
            return None;
        }
        let problem = StepProblem::Refused {
            node: self.hosts[host].name().to_string(),
            reply: text.to_owned(),
        };
        Some(Warning::Step {
            line,
            at: self.schedule.scenario_time(),
            problem,
        })
    }

    /// Returns the reason why a step changes none of its links, if it does not.
    fn why_links_stay(&self, verb: &Verb) -> Option<NoEffectReason> {
        let links = &self.network.links;
        let hosts = Vec::from_iter(self.scenario.hosts());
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
            Verb::Unplug(nodes) if nodes.iter().all(is_unplugged) => {
                Some(NoEffectReason::AlreadyUnplugged)
            }
            Verb::Plug(nodes) if !nodes.iter().any(is_unplugged) => {
                Some(NoEffectReason::NotUnplugged)
            }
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
    fn why_hosts_stay(&self, verb: &Verb) -> Option<NoEffectReason> {
        let all = |holds: &dyn Fn(&Host) -> bool| {
            verb.nodes().iter().all(|&host| holds(&self.hosts[host]))
        };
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
