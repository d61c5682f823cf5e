//! The hosts: each has a name, a disk, a clock and sockets, and a process if one runs.

mod agent;
mod backlog;
mod clock;
mod cpu;
mod disk;
mod process;
mod restore;

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Index, IndexMut};

use villein_core::config::Wire;
use villein_core::identity::Interner;
use villein_core::io::Activity;
use villein_core::keyring::Key;
use villein_core::types::Name;
use villein_core::{Node, Output, Time};

use self::clock::Clock;
use self::cpu::SlowCpu;
use self::disk::Disk;
use crate::draw::{Draw, Purpose};
use crate::faults::Faults;
use crate::scenario::{HostId, Like, Scenario};
use crate::world::agenda::Agenda;

pub(crate) use self::agent::Agent;
pub(crate) use self::backlog::{Gate, Inbound};

/// The way in which a host is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Down {
    /// Only the process is down. The host refuses connections.
    Process,
    /// The whole host is down. Connections time out.
    Power,
}

/// State of one host.
pub(crate) struct Host {
    name: Name,
    /// Gossip encoding of the process.
    wire: Wire,
    /// Program of the next process.
    like: Like,
    node: Option<Agent>,
    down: Down,
    disk: Disk,
    clock: Clock,
    /// Nanoseconds by which the time of day is ahead.
    ahead: i64,
    cpu: Option<SlowCpu>,
    last_at: Time,
    /// True time of the next wake-up. Later wake-ups in the queue are stale.
    wake: u64,
    paused: bool,
    /// True time at which the last fault of the host or its process ended.
    steady: u64,
    draining: bool,
    backlog: VecDeque<Inbound>,
    backlog_bytes: usize,
    gates: [Gate; Activity::COUNT],
    parked: Vec<Output>,
    restore_at: u64,
    restores: u64,
    inputs: u64,
}

impl Host {
    fn new(name: Name, (like, wire): (Like, Wire), clock: Clock) -> Self {
        Self {
            name,
            wire,
            like,
            node: None,
            ahead: 0,
            cpu: None,
            down: Down::Process,
            disk: Disk::default(),
            clock,
            last_at: Time::ZERO,
            wake: u64::MAX,
            paused: false,
            steady: 0,
            draining: false,
            backlog: VecDeque::new(),
            backlog_bytes: 0,
            gates: [Gate::Open; Activity::COUNT],
            parked: Vec::new(),
            restore_at: u64::MAX,
            restores: 0,
            inputs: 0,
        }
    }

    /// Returns the name of the process.
    pub(crate) const fn name(&self) -> &Name {
        &self.name
    }

    /// Returns the gossip encoding of the process.
    pub(crate) const fn wire(&self) -> Wire {
        match self.like {
            Like::Villein => self.wire,
            Like::Serf => Wire::Memberlist,
        }
    }

    /// Changes the program or the gossip encoding of the next process.
    pub(crate) fn install(&mut self, like: Option<Like>, wire: Option<Wire>) {
        self.like = like.unwrap_or(self.like);
        self.wire = wire.unwrap_or(self.wire);
    }

    /// Returns the process, if one runs or is frozen.
    pub(crate) const fn node(&self) -> Option<&Agent> {
        self.node.as_ref()
    }

    /// Returns the process if it runs Villein's core.
    pub(crate) const fn core(&self) -> Option<&Node> {
        match &self.node {
            Some(Agent::Villein(node)) => Some(node),
            _ => None,
        }
    }

    const fn core_mut(&mut self) -> Option<&mut Node> {
        match &mut self.node {
            Some(Agent::Villein(node)) => Some(node),
            _ => None,
        }
    }

    /// Returns `true` if the host has no power, so that nothing answers there.
    pub(crate) fn is_off(&self) -> bool {
        self.node.is_none() && self.down == Down::Power
    }

    /// Returns `true` if a process runs and is not frozen.
    pub(crate) const fn runs(&self) -> bool {
        self.node.is_some() && !self.paused
    }

    /// Returns `true` if a process runs and is not busy with a backlog.
    pub(crate) const fn can_read(&self) -> bool {
        self.runs() && !self.draining
    }

    /// Returns `true` if a process reads datagrams when they arrive.
    pub(crate) fn reads_datagrams(&self) -> bool {
        self.runs() && self.gates[Activity::Receiver.index()] == Gate::Open
    }

    /// Returns the true time since which the process has run without a fault. Returns `None` if it
    /// does not run, is stalled or slow, or reads a backlog.
    pub(crate) fn steady_since(&self) -> Option<u64> {
        let hindered = self.draining || self.gates.iter().any(|gate| *gate != Gate::Open);
        (self.runs() && !hindered && !self.is_slow()).then_some(self.steady)
    }

    /// Returns the files of the agent.
    pub(crate) const fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Returns the reading of the host's clock at true time `now`.
    pub(crate) fn local(&self, now: u64) -> Time {
        self.clock.local(now)
    }

    /// Returns the nanoseconds by which the host's time of day is ahead.
    pub(crate) const fn ahead(&self) -> i64 {
        self.ahead
    }

    /// Returns the time of the last input, by the host's clock.
    pub(crate) const fn last_at(&self) -> Time {
        self.last_at
    }

    /// Returns the number of inputs that the processes of this host have handled.
    pub(crate) const fn inputs(&self) -> u64 {
        self.inputs
    }
}

/// All hosts.
pub(crate) struct Hosts<'a> {
    scenario: &'a Scenario,
    list: Vec<Host>,
    seed: u64,
    interner: Interner,
    /// The files that the last process of each name has left, if disks follow names.
    volumes: BTreeMap<Name, Disk>,
    /// Times that lookups, writes, handlers and first joins take.
    schedule: Draw,
    restores: Draw,
    /// Number of restores that have come due, and one of how many happens.
    restores_due: u64,
    restore_every: u64,
    faults: Faults,
}

impl Index<HostId> for Hosts<'_> {
    type Output = Host;

    fn index(&self, host: HostId) -> &Host {
        &self.list[host.index()]
    }
}

impl IndexMut<HostId> for Hosts<'_> {
    fn index_mut(&mut self, host: HostId) -> &mut Host {
        &mut self.list[host.index()]
    }
}

impl<'a> Hosts<'a> {
    /// Creates the hosts of a scenario. No process runs yet. `restores` selects the times at which
    /// nodes are restored from their checkpoints.
    pub(crate) fn new(scenario: &'a Scenario, seed: u64, restores: Purpose) -> Self {
        let mut clocks = Draw::new(seed, Purpose::Clock);
        let list = scenario.nodes.iter().map(|node| {
            // Any origin works. At least one hour leaves room for a slow clock.
            let origin = 3_600_000_000_000 + clocks.below(3_600_000_000_000);
            let clock = Clock {
                origin,
                drift_ppm: node.drift_ppm,
            };
            Host::new(
                Name::from(node.name.as_str()),
                (node.like, node.wire),
                clock,
            )
        });
        Self {
            scenario,
            list: list.collect(),
            seed,
            interner: Interner::default(),
            volumes: BTreeMap::new(),
            schedule: Draw::new(seed, Purpose::Schedule),
            restores: Draw::new(seed, restores),
            restores_due: 0,
            restore_every: 1,
            faults: Faults::default(),
        }
    }

    /// Forgets the faults from before the scenario's own time. Restores are none.
    pub(crate) fn begin(&mut self) {
        self.faults = Faults {
            restores: self.faults.restores,
            ..Faults::default()
        };
    }

    /// Returns the counted faults of hosts and processes.
    pub(crate) const fn faults(&self) -> &Faults {
        &self.faults
    }

    /// Returns the key that the scenario calls `word`.
    pub(crate) fn key(&self, word: &str) -> Key {
        crate::scenario::key(self.seed, word)
    }

    /// Returns all hosts in their order.
    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Host> {
        self.list.iter()
    }

    /// Returns the number of hosts.
    pub(crate) const fn len(&self) -> usize {
        self.list.len()
    }

    /// Returns the hosts on which a process runs or is frozen.
    pub(crate) fn started(&self) -> Vec<HostId> {
        let hosts = self.scenario.hosts();
        hosts.filter(|host| self[*host].node.is_some()).collect()
    }

    /// Returns all running nodes.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Agent> + Clone {
        self.list.iter().filter_map(Host::node)
    }

    /// Returns the random numbers for the times that the work of hosts takes.
    pub(crate) const fn schedule(&mut self) -> &mut Draw {
        &mut self.schedule
    }

    /// Gives the next process of a host another name.
    pub(crate) fn rename(&mut self, host: HostId, name: Name) {
        let own = self.scenario.name(host);
        self.faults.moved += u64::from(name.as_bytes() != own.as_bytes());
        self.faults.renamed += u64::from(name != self.list[host.index()].name);
        self.list[host.index()].name = name;
        self.mount(host);
    }

    /// Records that a fault of some hosts begins or ends now.
    pub(crate) fn disturb(&mut self, hosts: &[HostId], now: u64) {
        for host in hosts {
            self.list[host.index()].steady = now;
        }
    }

    /// Sets the time of day. No program reads it for the protocol.
    pub(crate) fn set_time_of_day(&mut self, host: HostId, by: i64) {
        let ahead = &mut self.list[host.index()].ahead;
        *ahead = ahead.saturating_add(by);
        self.faults.clock_steps += 1;
    }

    /// Sets a clock forward, and wakes the process for timers that are now due.
    pub(crate) fn set_forward(&mut self, host: HostId, by: u64, agenda: &mut Agenda) {
        let state = &mut self.list[host.index()];
        state.clock.set_forward(by);
        state.wake = u64::MAX;
        state.steady = agenda.now();
        self.faults.clock_steps += 1;
        self.plan_wake(host, agenda);
    }
}
