//! Life cycle of a process: start, input, wake-up and end.
//!
//! A node's deadline changes with nearly every input, and removing an event from the queue is
//! expensive. So a wake-up is added only if it is earlier than the planned one, and one that comes
//! too early just plans the next.

use villein_core::io::Activity;
use villein_core::{Input, Node, Output, Time};

use super::{Agent, Down, Gate, HandlerQueue, Host, Hosts, Stage};
use crate::hashicorp::Model;
use crate::results::recordings::Given;
use crate::scenario::{Concurrency, HostId, Like, Start, config, gossip_addr, model_draw, seed};
use crate::world::schedule::{Schedule, WorldEvent};

impl Host {
    /// Passes an input to the node. Returns the node's next deadline.
    pub(crate) fn handle(
        &mut self,
        at: Time,
        given: Given<'_>,
        outputs: &mut Vec<Output>,
    ) -> Option<Time> {
        let node = self.node.as_mut()?;
        match (given, &mut *node) {
            (Given::Stimulus(stimulus), node) => node.handle_into(Input { at, stimulus }, outputs),
            (Given::Request(id, request), Agent::Villein(node)) => {
                outputs.extend(node.request(at, id, request))
            }
            // The model of HashiCorp's agent has no requests.
            (Given::Request(..), Agent::Serf(_)) => {}
        }
        self.last_at = at;
        self.inputs += 1;
        node.next_deadline()
    }

    /// Freezes the process. Returns `false` if none runs.
    pub(crate) const fn pause(&mut self) -> bool {
        let runs = self.runs();
        self.paused |= runs;
        runs
    }

    /// Resumes the process. Returns `false` if it was not frozen.
    pub(crate) const fn resume(&mut self) -> bool {
        std::mem::replace(&mut self.paused, false)
    }

    /// Switches off a host whose process has ended.
    pub(crate) const fn power_off(&mut self) {
        self.down = Down::Power;
    }

    /// Ends the process and discards its memory.
    fn stop(&mut self, down: Down) {
        self.node = None;
        self.stage = Stage::Running;
        self.address_watch = None;
        self.down = down;
        self.paused = false;
        self.draining = false;
        self.wake_at = Time::MAX;
        self.backlog.clear();
        self.backlog_bytes = 0;
        self.gates = [Gate::Open; Activity::COUNT];
        self.held_back.clear();
    }
}

impl Hosts<'_> {
    /// Starts a process.
    pub(crate) fn start(&mut self, host: HostId, schedule: &mut Schedule) {
        let now = schedule.now();
        let first_restore = self.draw_first_restore();
        let mut config = config(self.scenario, host, self.seed);
        config.advertise = gossip_addr(&self.scenario.nodes[host.index()], self.announced(host));
        let state = &mut self.list[host.index()];
        config.name = state.name.clone();
        config.wire = state.wire();
        let at = state.clock.local(now);
        let life = schedule.change_process(host);
        let saved = state.disk.load(&mut config);
        state.node = Some(match state.like {
            Like::Villein => {
                let seed = seed(self.seed, host, life);
                let interner = self.interner.clone();
                let options = &self.scenario.nodes[host.index()].options;
                let node = Node::new_in(config, options, seed, at, saved, interner);
                Agent::Villein(
                    node.expect("the scenario's configurations are checked when it is read"),
                )
            }
            Like::Serf => {
                let is_old = self.scenario.start == Start::Joined && now == Time::ZERO;
                let draw = model_draw(self.seed, host, life);
                let edition = self.scenario.edition;
                Agent::Serf(Box::new(Model::new(
                    config, edition, draw, at, &saved, is_old,
                )))
            }
        });
        let limits = self.scenario.nodes[host.index()].concurrency;
        state.handlers = limits.map(|limits| match state.like {
            Like::Villein => HandlerQueue::new(limits),
            Like::Serf => HandlerQueue::new(Concurrency::ONE_AT_A_TIME),
        });
        state.paused = false;
        state.last_at = at;
        state.steady_since = now;
        state.restore_at = now + first_restore;
    }

    /// Ends a process.
    pub(crate) fn stop(&mut self, host: HostId, down: Down, schedule: &mut Schedule) {
        self.drop_writes(host, down, schedule);
        self.unmount(host);
        schedule.change_process(host);
        self.list[host.index()].stop(down);
    }

    /// Handles a wake-up. Returns the time on the host's clock if the node's deadline has passed.
    pub(crate) fn wake(&mut self, host: HostId, schedule: &mut Schedule) -> Option<Time> {
        let state = &mut self.list[host.index()];
        if state.wake_at != schedule.now() {
            return None;
        }
        state.wake_at = Time::MAX;
        if state.paused || state.draining {
            return None;
        }
        let at = state.clock.local(schedule.now());
        let deadline = state.node.as_ref().and_then(Agent::next_deadline)?;
        if deadline > at {
            self.plan_wake(host, schedule);
            return None;
        }
        // A slow processor fires the timers when its work is done.
        if self.occupy(host, schedule) {
            None
        } else {
            Some(at)
        }
    }

    /// Schedules a wake-up at the node's next deadline, unless an earlier one is scheduled.
    pub(crate) fn plan_wake(&mut self, host: HostId, schedule: &mut Schedule) {
        let state = &mut self.list[host.index()];
        let Some(deadline) = state.node.as_ref().and_then(Agent::next_deadline) else {
            return;
        };
        let at = state.clock.true_time(deadline).max(schedule.now());
        if at < state.wake_at && !state.paused && !state.draining {
            state.wake_at = at;
            schedule.push_at(at, WorldEvent::Wake(host));
        }
    }
}
