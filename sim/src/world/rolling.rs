//! Rolling restarts: each node's turn comes when the one before is a member again.
//!
//! How long a turn takes is not known in advance. So the step stays in the queue: each time it is
//! due, it advances its [`Phase`] if it can, and schedules itself again.

use std::time::Duration;

use villein_core::Status;

use crate::scenario::{
    HostId, Miss, RestartProgress, Rolling, Scenario, StepProblem, Turn, Verb, Warning,
};
use crate::world::schedule::WorldEvent;
use crate::world::state::WorldState;
use crate::world::{POLL_INTERVAL, World};

/// The state of a rolling restart.
#[derive(Clone, Copy, Default)]
pub(super) struct Progress {
    /// Index of the current turn.
    turn: usize,
    phase: Phase,
}

#[derive(Clone, Copy, Default)]
enum Phase {
    /// The old process is about to be ended.
    #[default]
    End,
    /// The old process is still leaving or stopping.
    Ending,
    /// The new process is about to be started.
    Start,
    /// The new process is not yet listed by all others.
    Joining,
}

impl World<'_> {
    /// Advances a rolling restart, and schedules its step again.
    pub(super) fn roll(&mut self, step: usize) {
        let rolling = rolling_of(self.scenario, step);
        let mut progress = self.rolling.remove(&step).unwrap_or_default();
        let Turn { end, start } = &rolling.turns[progress.turn];
        let wait = match progress.phase {
            Phase::End => {
                self.act(end, None);
                progress.phase = Phase::Ending;
                Duration::ZERO
            }
            Phase::Ending if self.hosts[end.nodes()[0]].node().is_some() => POLL_INTERVAL,
            Phase::Ending => {
                progress.phase = Phase::Start;
                rolling.down
            }
            Phase::Start => {
                self.act(start, None);
                progress.phase = Phase::Joining;
                POLL_INTERVAL
            }
            Phase::Joining if !self.state().is_accepted(start.nodes()[0]) => POLL_INTERVAL,
            Phase::Joining => {
                progress.turn += 1;
                progress.phase = Phase::End;
                rolling.wait
            }
        };
        if progress.turn < rolling.turns.len() {
            self.rolling.insert(step, progress);
            self.schedule.push(wait, WorldEvent::Step(step));
        }
    }

    /// Warns about the rolling restarts that have not ended.
    pub(super) fn warn_about_rolling(&mut self) {
        for (&step, &Progress { turn, phase }) in &self.rolling {
            let turns = &rolling_of(self.scenario, step).turns;
            let problem = StepProblem::RollingUnfinished {
                done: turn,
                all: turns.len(),
                node: self.scenario.name(turns[turn].end.nodes()[0]).to_owned(),
                state: match phase {
                    Phase::End | Phase::Start => RestartProgress::Waiting,
                    Phase::Ending => RestartProgress::Ending,
                    Phase::Joining => RestartProgress::Joining,
                },
            };
            let line = self.scenario.steps[step].line;
            let at = self.schedule.scenario_time();
            self.warnings
                .insert(Warning::Step(Miss { line, at, problem }));
        }
    }

    /// Returns `true` if it is the turn of a host in a rolling restart.
    pub(super) fn is_rolling(&self, host: HostId) -> bool {
        self.rolling.iter().any(|(&step, progress)| {
            let turn = &rolling_of(self.scenario, step).turns[progress.turn];
            turn.end.nodes() == [host] || turn.start.nodes() == [host]
        })
    }
}

impl WorldState<'_> {
    /// Returns `true` if a process is a member: it lists other running processes as alive, unless
    /// there are none, and each of them lists it as alive at its address.
    fn is_accepted(&self, host: HostId) -> bool {
        if self.hosts[host].node().is_none() {
            return false;
        }
        let lists = |one: HostId, other: HostId| {
            self.entry(one, other).is_some_and(|member| {
                member.status == Status::Alive
                    && member.addr.socket_addr() == self.hosts.announced(other)
            })
        };
        let mut peers = self.hosts.started();
        peers.retain(|&other| other != host && self.hosts[other].runs() && lists(host, other));
        if peers.is_empty() {
            return self.first_other(host).is_none();
        }
        peers.into_iter().all(|peer| lists(peer, host))
    }
}

fn rolling_of(scenario: &Scenario, step: usize) -> &Rolling {
    match &scenario.steps[step].verb {
        Verb::Rolling(rolling) => rolling,
        _ => unreachable!("only a rolling step has a progress"),
    }
}
