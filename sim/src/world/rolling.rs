//! Rolling restarts: each node's turn comes when the one before is a member again.

use villein_core::event::Status;

use crate::scenario::{HostId, Rolling, Scenario, Verb};
use crate::units::Seconds;
use crate::world::agenda::WorldEvent;
use crate::world::hosts::Agent;
use crate::world::scene::Scene;
use crate::world::{LOOK_EVERY, World};

/// The state of a rolling restart.
#[derive(Clone, Copy, Default)]
pub(super) struct Progress {
    turn: usize,
    phase: Phase,
}

#[derive(Clone, Copy, Default)]
enum Phase {
    #[default]
    End,
    /// The old process is still leaving or stopping.
    Ending,
    Start,
    Joining,
}

impl World<'_> {
    /// Advances a rolling restart, and schedules its step again.
    pub(super) fn roll(&mut self, step: usize) {
        let rolling = rolling_of(self.scenario, step);
        let Progress { turn, phase } = self.rolling.remove(&step).unwrap_or_default();
        let [end, start] = &rolling.turns[turn];
        let (after, turn, phase) = match phase {
            Phase::End => {
                self.act(end);
                (0, turn, Phase::Ending)
            }
            Phase::Ending if self.hosts[end.nodes()[0]].node().is_some() => {
                (LOOK_EVERY, turn, phase)
            }
            Phase::Ending => (rolling.down, turn, Phase::Start),
            Phase::Start => {
                self.act(start);
                (LOOK_EVERY, turn, Phase::Joining)
            }
            Phase::Joining if !self.scene().is_accepted(start.nodes()[0]) => {
                (LOOK_EVERY, turn, phase)
            }
            Phase::Joining => (rolling.wait, turn + 1, Phase::End),
        };
        if turn < rolling.turns.len() {
            self.rolling.insert(step, Progress { turn, phase });
            self.agenda.push(after, WorldEvent::Step(step));
        }
    }

    /// Warns about the rolling restarts that have not ended.
    pub(super) fn warn_about_rolling(&mut self) {
        for (&step, &Progress { turn, phase }) in &self.rolling {
            let (turns, line) = (
                &rolling_of(self.scenario, step).turns,
                self.scenario.steps[step].line,
            );
            let name = self.scenario.name(turns[turn][0].nodes()[0]);
            let state = match phase {
                Phase::End | Phase::Start => "is not restarted yet",
                Phase::Ending => "has not ended",
                Phase::Joining => "has not rejoined yet",
            };
            let (now, all) = (Seconds(self.agenda.time()), turns.len());
            let text = format!(
                "warning: line {line}: at {now} rolling has done {turn} of {all} nodes: {name} {state}"
            );
            self.warnings.insert(line, text);
        }
    }
}

impl Scene<'_> {
    /// Returns `true` if a process is a member: it lists other running processes as alive, unless
    /// there are none, and each of them lists it as alive at its address.
    fn is_accepted(&self, host: HostId) -> bool {
        let lists = |node: &Agent, other: HostId| {
            let there = self.scenario.announced(other);
            let member = node.member(self.hosts[other].name());
            member.is_some_and(|it| {
                it.info.status == Status::Alive && it.info.addr.socket_addr() == there
            })
        };
        let Some(own) = self.hosts[host].node() else {
            return false;
        };
        let mut peers = self.hosts.started();
        peers.retain(|&other| other != host && self.hosts[other].runs() && lists(own, other));
        let accepts = |other: &HostId| {
            self.hosts[*other]
                .node()
                .is_some_and(|node| lists(node, host))
        };
        (!peers.is_empty() || self.first_other(host).is_none()) && peers.iter().all(accepts)
    }
}

fn rolling_of(scenario: &Scenario, step: usize) -> &Rolling {
    match &scenario.steps[step].verb {
        Verb::Rolling(rolling) => rolling,
        _ => unreachable!("only a rolling step has a progress"),
    }
}
