//! The state of a simulated cluster: its processes, their network and the clock.
//!
//! Time advances from event to event. Each [`World::step`] handles the earliest packet or timer, and a
//! packet comes before a timer of the same instant. Nothing here calls a function of the test, so all
//! of it can run under the scheduler's lock.

use std::collections::BTreeMap;
use std::sync::Weak;

use villein_core::{Node, Saved, Seed, Time};

use crate::agent::feed::Sender;
use crate::agent::readers::{EndFeeds, Readers};
use crate::agent::{Agent, Builder, Error};
use crate::driver::controls::{Backend, Simulation};
use crate::driver::program::Program;
use crate::testing::hosts::HostId;
use crate::testing::network::Network;
use crate::testing::process::{Env, LogLine, Process};
use crate::testing::timeline::Timeline;

pub(super) struct World {
    pub(super) env: Env,
    /// The agent of each host, if it has one.
    processes: Vec<Option<Box<Process>>>,
}

/// The next event of a cluster.
pub(super) struct Next {
    /// `Time::MAX` if there is none.
    pub(super) at: Time,
    /// The host whose timer is due. `None` for an event of the network.
    timer_of: Option<HostId>,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let env = Env {
            now: Time::ZERO,
            network: Network::new(seed),
            snapshots: BTreeMap::new(),
            timeline: Timeline::default(),
            has_program_output: false,
            has_log_output: false,
        };
        Self {
            env,
            processes: Vec::new(),
        }
    }

    /// Starts an agent. The host's previous one is killed, unless the builder is invalid.
    pub(super) fn start(
        &mut self,
        name: &str,
        mut builder: Builder,
        log: Option<Sender<LogLine>>,
        simulation: Weak<dyn Simulation>,
    ) -> Result<Agent, Error> {
        let known = self.env.network.hosts.find(name);
        let addrs = self.env.network.hosts.plan(name, &builder)?;
        let mut config = builder.config(addrs.advertised)?;
        config.simulation = true;
        config.sends_from_advertise = addrs.public == addrs.advertised;
        config.bind_port = Some(addrs.bind_port).filter(|&port| port != 0);
        let mut saved = Saved::default();
        if let Some(host) = known
            && let Some(path) = &builder.snapshot
            && let Some(file) = self.env.snapshots.get(&(host, path.clone()))
        {
            saved.snapshot = Some(file.as_slice().into());
        }
        let seed = Seed::simulated(self.env.network.draw_seed());
        let node = Node::new(config, seed, self.env.now, saved)
            .map_err(|error| Error::Start(error.to_string()))?;

        if let Some(host) = known {
            self.record(format!("restart {name}"));
            self.kill(host);
        } else {
            self.record(format!("start {name}"));
            self.processes.push(None);
        }
        let host = self.env.network.hosts.listen(name, addrs);
        let readers = Readers::new(builder.catches_up());
        let program = Program::new(
            Backend::Simulated { simulation, host },
            Some(Box::new(readers.clone())),
        );
        let controls = program.controls().clone();
        let mut process = Process::new(host, node, program, EndFeeds(readers.clone()));
        process.snapshot = builder.snapshot.take();
        process.log = log;
        self.processes[host] = Some(Box::new(process));
        self.with_process(host, Process::start);
        Ok(builder.into_agent(addrs.bind_port, addrs.advertised, controls, readers, None))
    }

    pub(super) fn record(&mut self, step: String) {
        self.env.timeline.step(self.env.now, step);
    }

    pub(super) fn kill(&mut self, host: HostId) {
        self.processes[host] = None;
        self.env.network.close_all(self.env.now, host);
        self.env.has_program_output = true;
    }

    pub(super) fn kill_all(&mut self) {
        for host in 0..self.processes.len() {
            self.kill(host);
        }
    }

    /// Calls a function with the agent of a host, if it has one.
    pub(super) fn with_process(&mut self, host: HostId, call: impl FnOnce(&mut Process, &mut Env)) {
        let Some(process) = &mut self.processes[host] else {
            return;
        };
        call(process, &mut self.env);
        process.poll(&mut self.env);
        if process.has_ended() {
            self.kill(host);
        }
    }

    pub(super) fn next(&self) -> Next {
        let mut next = Next {
            at: self.env.network.deadline(),
            timer_of: None,
        };
        for (host, process) in self.processes.iter().enumerate() {
            if let Some(process) = process
                && process.deadline < next.at
            {
                next = Next {
                    at: process.deadline,
                    timer_of: Some(host),
                };
            }
        }
        next
    }

    /// Handles the next timer or packet. If there is none up to `end`, it advances the clock to
    /// there and returns `false`.
    pub(super) fn step(&mut self, end: Time) -> bool {
        let Next { at, timer_of } = self.next();
        self.env.now = self.env.now.max(at.min(end));
        if at > end || at == Time::MAX {
            return false;
        }
        if let Some(host) = timer_of {
            // The poll that follows every call fires the timer.
            self.with_process(host, |_, _| {});
        } else if let Some((host, arrival)) = self.env.network.step() {
            self.with_process(host, |process, env| process.receive(env, arrival));
        }
        true
    }
}
