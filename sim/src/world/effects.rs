//! Finds steps that have no effect. They are usually mistakes, which make a scenario too mild.

use villein_core::command::{Command, CommandError, Reply};
use villein_core::event::Status;

use crate::record::words;
use crate::scenario::{Block, DiskFault, HostId, Step, Verb, across, one_way};
use crate::units::{Delay, Seconds};
use crate::world::hosts::Host;
use crate::world::scene::Scene;

/// Returns `true` if a reply says that its command has changed nothing.
pub(super) fn is_refusal(reply: &Reply) -> bool {
    match reply {
        // These two come from faults of the scenario, after the command has begun.
        Reply::Failed(CommandError::ForceLeaveTimedOut | CommandError::NotKept(_)) => false,
        Reply::Failed(_) => true,
        Reply::Keys(outcome) => outcome.errors > 0 && outcome.errors == outcome.nodes,
        _ => false,
    }
}

impl Scene<'_> {
    /// Returns a warning if a step is about to change nothing.
    pub(super) fn warning(&self, Step { at, line, verb }: &Step) -> Option<String> {
        let reason = self.futility(verb)?;
        let (at, text) = (Seconds(*at), words::verb(self.scenario, verb));
        Some(format!(
            "warning: line {line}: at {at} \"{text}\" had no effect: {reason}"
        ))
    }

    /// Returns a warning about a step whose command was refused, unless an expectation is about that.
    /// `text` has the command and the reply.
    pub(super) fn refusal(&self, line: usize, host: HostId, text: &str) -> Option<String> {
        let mut replies = self
            .scenario
            .expects
            .iter()
            .filter_map(|it| it.what.reply());
        let (at, name) = (Seconds(self.agenda.time()), self.hosts[host].name());
        (!replies.any(|reply| text.contains(reply))).then(|| {
            format!("warning: line {line}: at {at} the step had no effect at {name} ({text})")
        })
    }

    /// Returns `true` if a node or a step has a join target with this name.
    fn is_target(&self, name: &str) -> bool {
        let retries = self
            .scenario
            .nodes
            .iter()
            .flat_map(|node| &node.serf.retry_join);
        let stepped = self
            .scenario
            .verbs()
            .flat_map(|verb| match (verb, verb.command()) {
                (
                    Verb::Restart {
                        join: Some(targets),
                        ..
                    },
                    _,
                )
                | (_, Some(Command::Join { targets, .. })) => &targets[..],
                _ => &[],
            });
        let mut targets = retries.flat_map(|retry| &retry.targets).chain(stepped);
        targets.any(|target| target.host_and_port(0).is_ok_and(|(host, _)| host == name))
    }

    /// Returns the reason why a step changes nothing at any of its nodes or links.
    fn futility(&self, verb: &Verb) -> Option<&'static str> {
        let links = &self.network.links;
        let all = |holds: &dyn Fn(&Host) -> bool| {
            verb.nodes().iter().all(|&host| holds(&self.hosts[host]))
        };
        let is_cut = |(from, to)| links.has_cut(from, to);
        let is_blocked = |(from, to)| links.link(from, to).block != Block::Nothing;
        let is_unplugged = |host: &HostId| links.is_unplugged(*host);
        let everyone = || Vec::from_iter(self.scenario.hosts());
        let (is_futile, reason) = match verb {
            Verb::Cut { groups, .. } => (across(groups).all(is_cut), "it is already cut"),
            Verb::CutOneWay { from, to } => (one_way(from, to).all(is_cut), "it is already cut"),
            Verb::Heal(Some(groups)) => (!across(groups).any(is_cut), "nothing is cut there"),
            Verb::Heal(None) => (
                !one_way(&everyone(), &everyone()).any(is_cut),
                match one_way(&everyone(), &everyone()).any(is_blocked) {
                    true => {
                        "nothing is cut. A block ends with a link step that has block = \"none\""
                    }
                    false => "nothing is cut",
                },
            ),
            Verb::Unplug(nodes) => (nodes.iter().all(is_unplugged), "it is already unplugged"),
            Verb::Plug(nodes) => (!nodes.iter().any(is_unplugged), "it is not unplugged"),
            Verb::Link(rule) => {
                let changes = |(from, to)| {
                    let (before, mut after) = (links.link(from, to), links.link(from, to));
                    rule.apply(&mut after);
                    rule.covers(from, to) && after != before
                };
                (
                    !one_way(&everyone(), &everyone()).any(changes),
                    "the links already have these settings",
                )
            }
            Verb::Disk { disk, .. } => (
                all(&|host| host.disk_fault() == *disk),
                if *disk == DiskFault::None {
                    "the disk has no fault"
                } else {
                    "the disk already has that fault"
                },
            ),
            Verb::Cpu { by: None, .. } => (all(&|host| !host.is_slow()), "the CPU is not slow"),
            Verb::Cpu {
                by: Some(Delay::Fixed(0)),
                ..
            }
            | Verb::WallClock { by: 0, .. }
            | Verb::Clock { forward: 0, .. } => (true, "its time is zero"),
            Verb::Dns(answers) => (
                !answers.iter().any(|(name, _)| self.is_target(name)),
                "no join target has that name",
            ),
            Verb::Restart { .. } | Verb::Rolling(_) | Verb::Cpu { .. } | Verb::WallClock { .. } => {
                return None;
            }
            Verb::Crash { power: true, .. } => (all(&Host::is_off), "the host has no power"),
            _ if all(&|host| host.node().is_none()) => (true, "no process runs there"),
            Verb::Run { .. } => (
                all(&|host| host.core().is_none()),
                "HashiCorp's agent has no serf run",
            ),
            Verb::Pause(_) => (all(&|host| !host.runs()), "it is already frozen"),
            Verb::Resume(_) => (
                all(&|host| host.runs() || host.node().is_none()),
                "it is not frozen",
            ),
            Verb::Stall { activities, .. } => (
                all(&|host| activities.iter().all(|it| host.is_closed(*it))),
                "it is already stalled",
            ),
            Verb::Unstall { activities, .. } => (
                all(&|host| !activities.iter().any(|it| host.is_closed(*it))),
                "it is not stalled",
            ),
            Verb::Command {
                command: Command::ForceLeave { node, .. },
                ..
            } => (
                self.hosts
                    .nodes()
                    .all(|agent| agent.status(node) == Status::None),
                "no node lists that member",
            ),
            _ => return None,
        };
        is_futile.then_some(reason)
    }
}
