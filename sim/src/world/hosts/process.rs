//! A process and its life cycle: start, input, wake-up and end.
//!
//! A node's deadline changes with nearly every input, and removing an event from the queue is
//! expensive. So a wake-up is added only if it is earlier than the planned one, and one that comes
//! too early just plans the next.

use std::mem;

use villein_core::{Input, Node, Output, Stimulus, Time};

use super::backlog::Buffers;
use super::{AddressWatch, Agent, Down, HandlerQueue, Host, Hosts, Life};
use crate::hashicorp::Model;
use crate::scenario::{Concurrency, HostId, Like, Start, config, gossip_addr, model_draw, seed};
use crate::world::schedule::{Schedule, WorldEvent};

/// How far a process has come with its orderly end (`../shutdown.rs`). Times are true times.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Running,
    /// It has left, and runs the handlers that were waiting then.
    Finishing {
        until: Time,
    },
    /// It sends its last user events, and starts no handler.
    Stopping,
}

/// The memory and the sockets of a process. Its end drops all of them.
pub(crate) struct Process {
    pub(super) node: Agent,
    pub(crate) stage: Stage,
    pub(super) handlers: HandlerQueue,
    /// Set if it scans the addresses of its host.
    pub(crate) address_watch: Option<AddressWatch>,
    /// True time of the next wake-up, or [`Time::MAX`]. Other wake-ups in the queue are stale.
    pub(super) wake_at: Time,
    pub(super) paused: bool,
    /// `true` while it works through its backlog.
    pub(super) draining: bool,
    pub(crate) buffers: Buffers,
}

impl Process {
    fn new(node: Agent, handlers: HandlerQueue) -> Self {
        Self {
            node,
            stage: Stage::Running,
            handlers,
            address_watch: None,
            wake_at: Time::MAX,
            paused: false,
            draining: false,
            buffers: Buffers::default(),
        }
    }

    /// Returns `true` if it is neither frozen nor busy with a backlog.
    pub(super) const fn can_read(&self) -> bool {
        !self.paused && !self.draining
    }
}

impl Host {
    /// Passes an input to the node. Returns the node's next deadline.
    pub(crate) fn handle(
        &mut self,
        at: Time,
        stimulus: Stimulus<'_>,
        outputs: &mut Vec<Output>,
    ) -> Option<Time> {
        let node = &mut self.process_mut()?.node;
        node.handle_into(Input { at, stimulus }, outputs);
        let deadline = node.next_deadline();
        self.last_at = self.core().map_or(at, Node::last_input_at);
        self.inputs += 1;
        deadline
    }

    /// Freezes the process. Returns `false` if none runs.
    pub(crate) fn pause(&mut self) -> bool {
        self.process_mut()
            .is_some_and(|it| !mem::replace(&mut it.paused, true))
    }

    /// Resumes the process. Returns `false` if it was not frozen.
    pub(crate) fn resume(&mut self) -> bool {
        self.process_mut()
            .is_some_and(|it| mem::replace(&mut it.paused, false))
    }

    /// Switches off a host whose process has ended.
    pub(crate) const fn power_off(&mut self) {
        if let Life::Down(down) = &mut self.life {
            *down = Down::Power;
        }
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
        let node = match state.like {
            Like::Villein => {
                let seed = seed(self.seed, host, life);
                let interner = self.interner.clone();
                let node = Node::new_in(config, seed, at, saved, interner);
                Agent::Villein(
                    node.expect("the scenario's configurations are checked when it is read"),
                )
            }
            Like::Serf => {
                let is_old = self.scenario.start == Start::Joined && now == Time::ZERO;
                let draw = model_draw(self.seed, host, life);
                Agent::Serf(Box::new(Model::new(config, draw, at, &saved, is_old)))
            }
        };
        let handlers = HandlerQueue::new(match state.like {
            Like::Villein => self.scenario.nodes[host.index()].concurrency,
            Like::Serf => Concurrency::ONE_AT_A_TIME,
        });
        state.life = Life::Up(Process::new(node, handlers));
        state.last_at = at;
        state.steady_since = now;
        state.restore_at = now + first_restore;
    }

    /// Ends a process and discards its memory.
    pub(crate) fn stop(&mut self, host: HostId, down: Down, schedule: &mut Schedule) {
        self.drop_writes(host, down, schedule);
        self.unmount(host);
        schedule.change_process(host);
        self.list[host.index()].life = Life::Down(down);
    }

    /// Handles a wake-up. Returns the time on the host's clock if the node's deadline has passed.
    pub(crate) fn wake(&mut self, host: HostId, schedule: &mut Schedule) -> Option<Time> {
        let state = &mut self.list[host.index()];
        let at = state.local(schedule.now());
        let process = state.process_mut()?;
        if process.wake_at != schedule.now() {
            return None;
        }
        process.wake_at = Time::MAX;
        if !process.can_read() {
            return None;
        }
        let deadline = process.node.next_deadline()?;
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
        let Life::Up(process) = &mut state.life else {
            return;
        };
        let Some(deadline) = process.node.next_deadline() else {
            return;
        };
        let at = state.clock.true_time(deadline).max(schedule.now());
        if at < process.wake_at && process.can_read() {
            process.wake_at = at;
            schedule.push_at(at, WorldEvent::Wake(host));
        }
    }
}
