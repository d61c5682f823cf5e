//! Virtual time, and the events that are scheduled.

use villein_core::command::Command;
use villein_core::io::{Activity, Host, Persist, PersistId, ResolveId, StreamError};

use crate::scenario::HostId;
use crate::world::hosts::Inbound;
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
        from: HostId,
        to: HostId,
        bytes: Box<[u8]>,
    },
    /// The first segment in one direction of a stream may arrive.
    Segment { number: u64, side: usize },
    /// Both ends of a stream receive an error.
    Broken { number: u64, error: StreamError },
    /// An event for a process. It is dropped if that process has ended.
    Process {
        host: HostId,
        life: u32,
        what: ProcessEvent,
    },
    /// The handler with this index may end or time out. It outlives its process.
    Handler(usize),
    /// A step of the scenario.
    Step(usize),
    /// The window of an expectation opens, or its verdict is due.
    Judge { expect: usize, verdict: bool },
}

/// An event for a running process.
pub(crate) enum ProcessEvent {
    /// An input arrives.
    Arrive(Box<Inbound>),
    /// A name lookup finishes.
    LookupDone(ResolveId, Box<Host>),
    /// A record has reached the disk.
    Stored(PersistId, Box<Persist>),
    /// A query handler gives its answer: a command with its text.
    Answer(Box<(String, Command)>),
    /// The node is notified that the gate of an activity is closed.
    Stalled(Activity),
    /// The process reads the next part of its backlog.
    Drain,
    /// A supervisor restarts the process that has exited.
    Revive,
    /// The process exits. If `revives` is set, a supervisor restarts it.
    Stop { revives: bool },
    /// A handler ends the process, and a new one starts after this time.
    Restart { down: u64 },
}

const _: () = assert!(
    size_of::<WorldEvent>() <= 48,
    "what happens travels through the queue and must stay small"
);

/// The current time and the events to come.
pub(crate) struct Agenda {
    now: u64,
    zero: u64,
    queue: Queue<WorldEvent>,
    /// Number of times that a process has started or ended on each host.
    lives: Vec<u32>,
}

impl Agenda {
    pub(crate) fn new(hosts: usize) -> Self {
        Self {
            now: 0,
            zero: 0,
            queue: Queue::default(),
            lives: vec![0; hosts],
        }
    }

    /// Returns the true time in nanoseconds since the world began.
    pub(crate) const fn now(&self) -> u64 {
        self.now
    }

    /// Returns the true time at which the scenario's own time began.
    pub(crate) const fn zero(&self) -> u64 {
        self.zero
    }

    /// Returns the scenario's own time. Until it begins, this is the true time.
    pub(crate) const fn time(&self) -> u64 {
        self.now - self.zero
    }

    /// Starts the scenario's own time.
    pub(crate) const fn begin(&mut self) {
        self.zero = self.now;
    }

    /// Advances to the next event, if one is due by `end`, and returns it.
    pub(crate) fn next(&mut self, end: u64) -> Option<WorldEvent> {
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
    pub(crate) fn reach(&mut self, time: u64) {
        self.now = self.now.max(time);
    }

    /// Schedules an event `after` nanoseconds from now.
    pub(crate) fn push(&mut self, after: u64, what: WorldEvent) {
        self.push_at(self.now.saturating_add(after), what);
    }

    /// Schedules an event at a true time.
    pub(crate) fn push_at(&mut self, at: u64, what: WorldEvent) {
        self.queue.push(at, what);
    }

    /// Schedules an event for the current process of a host.
    pub(crate) fn push_for(&mut self, host: HostId, after: u64, what: ProcessEvent) {
        let life = self.lives[host.index()];
        self.push(after, WorldEvent::Process { host, life, what });
    }

    /// Schedules an input for the current process of a host.
    pub(crate) fn arrive(&mut self, host: HostId, after: u64, waiting: Inbound) {
        self.push_for(host, after, ProcessEvent::Arrive(Box::new(waiting)));
    }

    /// Drops all events for the current process of a host, because it ends or another one starts.
    /// Returns the number of such changes before.
    pub(crate) fn change_process(&mut self, host: HostId) -> u32 {
        let life = &mut self.lives[host.index()];
        *life += 1;
        *life - 1
    }

    /// Removes the datagrams in flight between hosts for which `is_cut` returns `true`. Returns
    /// their number.
    pub(crate) fn drop_packets(&mut self, is_cut: impl Fn(HostId, HostId) -> bool) -> u64 {
        let mut dropped = 0;
        self.queue.retain(|what| {
            let stopped = matches!(*what, WorldEvent::Packet { from, to, .. } if is_cut(from, to));
            dropped += u64::from(stopped);
            !stopped
        });
        dropped
    }

    /// Removes and returns the events of a host that are `wanted`, in order.
    pub(crate) fn take(
        &mut self,
        host: HostId,
        wanted: impl Fn(&ProcessEvent) -> bool,
    ) -> Vec<WorldEvent> {
        self.queue.extract(|event| {
            matches!(event, WorldEvent::Process { host: whose, what, .. } if *whose == host && wanted(what))
        })
    }
}
