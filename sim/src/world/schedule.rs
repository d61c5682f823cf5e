//! Virtual time, and the events that are scheduled.
//!
//! A [`Time`] in the simulator belongs to one of three clocks:
//!
//! | Clock | Zero is | Used for |
//! |---|---|---|
//! | true time | the creation of the world | the queue, and everything in `world/` by default |
//! | scenario time | the moment at which the cluster is ready | steps, expectations, reports |
//! | a host's clock | arbitrary, and it may drift (`hosts/clock.rs`) | the inputs of its node |
//!
//! Time jumps from one event to the next. Events of the same time happen in the order in which they
//! were scheduled. An event for a process carries the number of that process, so one that starts
//! later on the same host never receives it.

use std::time::Duration;

use villein_core::{Activity, Host, Persist, PersistId, QueryKey, ResolveId, StreamError, Time};

use crate::scenario::{Address, HostId, Route};
use crate::units::TimeExt;
use crate::world::Invocation;
use crate::world::hosts::Inbound;
use crate::world::network::{ConnectionId, Endpoint};
use crate::world::queue::Queue;

/// An event in the queue.
pub(crate) enum WorldEvent {
    /// A host starts its process.
    Start(HostId),
    /// A new process joins the first other host.
    FirstJoin(HostId),
    /// A node's deadline may have passed.
    Wake(HostId),
    /// A datagram arrives.
    Packet {
        route: Route,
        /// The address from which it was sent.
        source: Address,
        bytes: Box<[u8]>,
    },
    /// The oldest segment that this end of a stream has sent may arrive.
    Segment(Endpoint),
    /// The congestion window of this end of a stream opens again.
    NextRound(Endpoint),
    /// Both ends of a stream receive an error.
    StreamBroken {
        connection: ConnectionId,
        error: StreamError,
    },
    /// An event for a process. It is dropped if that process has ended.
    Process {
        host: HostId,
        life: u32,
        what: ProcessEvent,
    },
    /// The handler with this index may end or time out. It outlives its process.
    Handler(usize),
    /// The step of the scenario with this index is due.
    Step(usize),
    /// The window of the expectation with this index opens.
    WindowOpens(usize),
    /// The verdict on the expectation with this index is due.
    ExpectCheck(usize),
}

/// An event for a running process.
pub(crate) enum ProcessEvent {
    /// An input arrives.
    Arrive(Box<Inbound>),
    /// A name lookup finishes.
    LookupDone(ResolveId, Box<Host>),
    /// A record has reached the disk.
    Stored(PersistId, Box<Persist>),
    /// The handler of a query ends, with its response if it has succeeded.
    QueryHandled(QueryKey, Option<Box<Invocation>>),
    /// A query handler of an earlier process ends.
    AdoptedQueryEnded,
    /// The core is told which user events have been handled.
    ReportHandled,
    /// The node is notified that the gate of an activity is closed.
    Stalled(Activity),
    /// The process reads the next part of its backlog.
    Drain,
    /// The agent's next scan of its host's addresses may be due.
    ScanAddresses,
    /// The key rotation with this number continues.
    Rotation(usize),
    /// The operator interrupts that rotation.
    InterruptRotation(usize),
    /// A supervisor restarts the process that has exited.
    Revive,
    /// The process exits, unless it still has to wait.
    ShutDown,
    /// A handler ends the process, and a new one starts after this time.
    Restart { down: Duration },
}

const _: () = assert!(
    size_of::<WorldEvent>() <= 48,
    "the queue moves and sorts its events, so they must stay small"
);

/// The current time and the events to come.
pub(crate) struct Schedule {
    now: Time,
    /// The true time at which the scenario time began.
    zero: Time,
    queue: Queue<WorldEvent>,
    /// Number of times that a process has started or ended on each host.
    lives: Vec<u32>,
}

impl Schedule {
    pub(crate) fn new(hosts: usize) -> Self {
        Self {
            now: Time::ZERO,
            zero: Time::ZERO,
            queue: Queue::default(),
            lives: vec![0; hosts],
        }
    }

    /// Returns the true time.
    pub(crate) const fn now(&self) -> Time {
        self.now
    }

    /// Returns the true time at which the scenario's own time began.
    pub(crate) const fn zero(&self) -> Time {
        self.zero
    }

    /// Returns the scenario's own time. Until it begins, this is the true time.
    pub(crate) const fn scenario_time(&self) -> Time {
        Time::from_nanos(self.now.as_nanos() - self.zero.as_nanos())
    }

    /// Converts a time of the scenario to the true time.
    pub(crate) fn true_time(&self, scenario_time: Time) -> Time {
        self.zero + scenario_time.since_start()
    }

    /// Starts the scenario's own time.
    pub(crate) const fn begin(&mut self) {
        self.zero = self.now;
    }

    /// Advances to the next event, if one is due by `end`, and returns it.
    pub(crate) fn next(&mut self, end: Time) -> Option<WorldEvent> {
        loop {
            let next = self.queue.pop_until(end)?;
            assert!(next.at >= self.now, "time never goes back");
            self.now = next.at;
            match next.what {
                WorldEvent::Process { host, life, .. } if life != self.lives[host.index()] => {}
                what => return Some(what),
            }
        }
    }

    /// Advances to a true time. No event may be due before it.
    pub(crate) fn reach(&mut self, time: Time) {
        self.now = self.now.max(time);
    }

    /// Schedules an event `after` some time from now.
    pub(crate) fn push(&mut self, after: Duration, what: WorldEvent) {
        self.push_at(self.now + after, what);
    }

    /// Schedules an event at a true time.
    pub(crate) fn push_at(&mut self, at: Time, what: WorldEvent) {
        self.queue.push(at, what);
    }

    /// Schedules an event for the current process of a host.
    pub(crate) fn push_for(&mut self, host: HostId, after: Duration, what: ProcessEvent) {
        let life = self.lives[host.index()];
        self.push(after, WorldEvent::Process { host, life, what });
    }

    /// Schedules an input for the current process of a host.
    pub(crate) fn arrive(&mut self, host: HostId, after: Duration, input: Inbound) {
        self.push_for(host, after, ProcessEvent::Arrive(Box::new(input)));
    }

    /// Drops all events for the current process of a host, because it ends or another one starts.
    /// Returns the number of such changes before.
    pub(crate) fn change_process(&mut self, host: HostId) -> u32 {
        let life = &mut self.lives[host.index()];
        *life += 1;
        *life - 1
    }

    /// Removes the datagrams in flight on the routes for which `is_cut` returns `true`. Returns their
    /// number.
    pub(crate) fn drop_packets(&mut self, is_cut: impl Fn(Route) -> bool) -> u64 {
        let mut dropped = 0;
        self.queue.retain(|what| match *what {
            WorldEvent::Packet { route, .. } if is_cut(route) => {
                dropped += 1;
                false
            }
            _ => true,
        });
        dropped
    }

    /// Removes and returns the events of a host that are `wanted`, in order.
    pub(crate) fn take(
        &mut self,
        host: HostId,
        wanted: impl Fn(&ProcessEvent) -> bool,
    ) -> Vec<ProcessEvent> {
        let events = self.queue.extract(|event| match event {
            WorldEvent::Process {
                host: owner, what, ..
            } => *owner == host && wanted(what),
            _ => false,
        });
        let unwrap = |event| match event {
            WorldEvent::Process { what, .. } => what,
            _ => unreachable!("only events of a process were extracted"),
        };
        events.into_iter().map(unwrap).collect()
    }
}
