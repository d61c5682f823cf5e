//! The hosts: each has a name, a disk, a clock and sockets, and a process if one runs.
//!
//! A host is in one of these states:
//!
//! | State | Datagrams | Connections | Timers |
//! |---|---|---|---|
//! | no power | are dropped | time out | |
//! | no process | are dropped | are refused | |
//! | frozen | wait in the backlog | are accepted, and their bytes wait | wait |
//! | draining its backlog | wait behind it | the same | fire between two turns |
//! | running | are read at once | are read at once | fire |
//!
//! `process.rs` has the changes between them. A [`Process`] owns all that a crash destroys, and a
//! [`Host`] what remains. A process runs Villein's core or the model of HashiCorp's agent, and
//! `agent.rs` hides which.

mod address;
mod agent;
mod backlog;
mod clock;
mod cpu;
mod disk;
mod handler_queue;
mod process;
mod restore;

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};
use std::time::Duration;

use villein_core::config::Wire;
use villein_core::internal::identity::Interner;
use villein_core::{Key, Name, Node, Time};

use self::clock::Clock;
use self::cpu::SlowCpu;
use self::disk::Disk;
use self::process::Process;
use crate::draw::{Draw, Purpose};
use crate::faults::Faults;
use crate::scenario::{Address, HandlerAnswer, HostId, Like, Scenario};
use crate::world::schedule::Schedule;

pub(crate) use self::address::AddressWatch;
pub(crate) use self::agent::Agent;
pub(crate) use self::backlog::{Gate, Inbound};
pub(crate) use self::handler_queue::{HandlerQueue, Job, Waiting};
pub(crate) use self::process::Stage;

/// An input is stamped up to this much late. A real one never ties with a timer, as steps that are a
/// second apart would with the quiet period of coalescing. So each tie can go either way.
pub(super) const INPUT_JITTER: Duration = Duration::from_micros(1);

/// The way in which a host is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Down {
    /// Only the process is down. The host refuses connections.
    Process,
    /// The whole host is down. Connections time out.
    Power,
}

/// Whether a host has a process.
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all hosts are up, and each input looks at one"
)]
enum Life {
    Down(Down),
    Up(Process),
}

/// State of one host, which outlives its processes. Times are true times, except for `last_at`.
pub(crate) struct Host {
    /// Name of the current or next process.
    name: Name,
    /// The address from which the host sends.
    address: Address,
    /// `true` if its other address reaches it too.
    has_both_addresses: bool,
    /// Number of times that a node was replaced because the host had moved.
    moves: u32,
    /// Gossip encoding of the process, if it is Villein's.
    wire: Wire,
    /// Program of the next process.
    like: Like,
    life: Life,
    /// The times at which the query handlers end that a new process would adopt.
    pub(crate) recorded_queries: Vec<Time>,
    /// Set once any join of this host has reached a target.
    pub(crate) has_joined: bool,
    disk: Disk,
    clock: Clock,
    /// Nanoseconds by which the time of day is ahead. It can be behind, so this is no `Duration`.
    ahead: i64,
    cpu: Option<SlowCpu>,
    /// Time of the last input, by the host's clock. It is earlier if the node has backdated that input.
    last_at: Time,
    /// Time at which the last fault of the host or its process ended.
    steady_since: Time,
    /// The keys of the current or last process, and the time at which they last changed.
    keys: Vec<Key>,
    keys_since: Time,
    /// The keys that were once the primary one.
    former_keys: Vec<Key>,
    /// Time from which the next input restores the node from its checkpoint first.
    restore_at: Time,
    /// Numbers of restores and of inputs, over all processes of the host.
    restores: u64,
    inputs: u64,
}

impl Host {
    fn new(name: Name, like: Like, wire: Wire, clock: Clock) -> Self {
        Self {
            name,
            address: Address::First,
            has_both_addresses: false,
            moves: 0,
            wire,
            like,
            life: Life::Down(Down::Process),
            recorded_queries: Vec::new(),
            has_joined: false,
            ahead: 0,
            cpu: None,
            disk: Disk::default(),
            clock,
            last_at: Time::ZERO,
            steady_since: Time::ZERO,
            keys: Vec::new(),
            keys_since: Time::ZERO,
            former_keys: Vec::new(),
            restore_at: Time::MAX,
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
    pub(crate) const fn process(&self) -> Option<&Process> {
        match &self.life {
            Life::Up(process) => Some(process),
            Life::Down(_) => None,
        }
    }

    pub(crate) const fn process_mut(&mut self) -> Option<&mut Process> {
        match &mut self.life {
            Life::Up(process) => Some(process),
            Life::Down(_) => None,
        }
    }

    /// Returns the program of the process.
    pub(crate) fn node(&self) -> Option<&Agent> {
        Some(&self.process()?.node)
    }

    /// Returns the program of the process if it is Villein's core.
    pub(crate) fn core(&self) -> Option<&Node> {
        match self.node()? {
            Agent::Villein(node) => Some(node),
            Agent::Serf(_) => None,
        }
    }

    pub(super) fn core_mut(&mut self) -> Option<&mut Node> {
        match &mut self.process_mut()?.node {
            Agent::Villein(node) => Some(node),
            Agent::Serf(_) => None,
        }
    }

    /// Returns the queue of a process whose handlers take turns.
    pub(crate) fn handlers(&self) -> Option<&HandlerQueue> {
        Some(&self.process()?.handlers)
    }

    pub(crate) fn handlers_mut(&mut self) -> Option<&mut HandlerQueue> {
        Some(&mut self.process_mut()?.handlers)
    }

    /// Returns `true` if the host has no power, so that nothing answers there.
    pub(crate) const fn is_off(&self) -> bool {
        matches!(self.life, Life::Down(Down::Power))
    }

    /// Returns `true` if a process runs and is not frozen.
    pub(crate) fn runs(&self) -> bool {
        self.process().is_some_and(|it| !it.paused)
    }

    /// Returns `true` once the process accepts no more work for its handlers (`shutdown.rs`).
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.process().is_some_and(|it| it.stage != Stage::Running)
    }

    /// Returns `true` once the process starts no more handlers.
    pub(crate) fn is_stopping(&self) -> bool {
        self.process().is_some_and(|it| it.stage == Stage::Stopping)
    }

    /// Returns `true` if a process runs and is not busy with a backlog.
    pub(crate) fn can_read(&self) -> bool {
        self.process().is_some_and(Process::can_read)
    }

    /// Returns the true time since which the process has run without a fault. Returns `None` if it
    /// does not run, is stalled or slow, or reads a backlog.
    pub(crate) fn steady_since(&self) -> Option<Time> {
        let process = self.process()?;
        if !process.can_read() || process.buffers.has_closed_gate() || self.is_slow() {
            return None;
        }
        Some(self.steady_since)
    }

    /// Returns the true time since which the process has had its keys.
    pub(crate) const fn keys_since(&self) -> Time {
        self.keys_since
    }

    /// Returns the keys that the output of the process may be encrypted with. A stall can hold a
    /// packet back until its key has been removed.
    pub(crate) fn sending_keys(&self) -> impl Iterator<Item = &Key> {
        let primary = self.node().and_then(|node| node.keys().next());
        let former = self.former_keys.iter().rev();
        primary
            .into_iter()
            .chain(former.filter(move |&it| Some(it) != primary))
    }

    /// Returns `true` if the last process has this key, or if any has encrypted with it.
    pub(crate) fn has_had(&self, key: &Key) -> bool {
        self.keys.contains(key) || self.former_keys.contains(key)
    }

    /// Records whether the last input has changed the keys.
    pub(crate) fn note_keys(&mut self, now: Time) {
        if let Life::Up(Process { node, .. }) = &self.life
            && !node.keys().eq(&self.keys)
        {
            let primary = self
                .keys
                .first()
                .filter(|it| !self.former_keys.contains(it));
            self.former_keys.extend(primary.cloned());
            self.keys = node.keys().cloned().collect();
            self.keys_since = now;
        }
    }

    /// Returns the files of the agent.
    pub(crate) const fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Returns the reading of the host's clock at true time `now`.
    pub(crate) fn local(&self, now: Time) -> Time {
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
    /// Lets all nodes share the data about a member that rarely changes.
    interner: Interner,
    /// The files that the last process of each name has left, if disks follow names.
    volumes: BTreeMap<Name, Disk>,
    /// Times that lookups, writes, handlers and first joins take.
    timing: Draw,
    /// Times of the restores.
    restores: Draw,
    /// Number of restores that have come due.
    restores_due: u64,
    /// Only every n-th of them happens.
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
            let hour = Duration::from_hours(1);
            let origin = Time::ZERO + hour + clocks.duration_below(hour);
            let clock = Clock {
                origin,
                drift_ppm: node.drift_ppm,
            };
            Host::new(Name::from(node.name.as_str()), node.like, node.wire, clock)
        });
        Self {
            scenario,
            list: list.collect(),
            seed,
            interner: Interner::default(),
            volumes: BTreeMap::new(),
            timing: Draw::new(seed, Purpose::Schedule),
            restores: Draw::new(seed, restores),
            restores_due: 0,
            restore_every: if matches!(restores, Purpose::RestoreSecond) {
                1
            } else {
                restore::RARELY
            },
            faults: Faults::default(),
        }
    }

    /// Forgets the faults from before the scenario's own time. The restores are no faults, so their count stays.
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

    /// Returns the seed of the run.
    pub(crate) const fn seed(&self) -> u64 {
        self.seed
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
        hosts.filter(|host| self[*host].node().is_some()).collect()
    }

    /// Returns all running nodes.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Agent> + Clone {
        self.list.iter().filter_map(Host::node)
    }

    /// Returns the random numbers for the times that the work of hosts takes.
    pub(crate) const fn timing(&mut self) -> &mut Draw {
        &mut self.timing
    }

    /// Draws the time that a handler takes. One that needs all of its timeout must miss it, even
    /// though that timeout counts from an input that was stamped late.
    pub(crate) fn handler_time(&mut self, answer: &HandlerAnswer) -> Duration {
        answer.after.draw(&mut self.timing) + INPUT_JITTER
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
    pub(crate) fn disturb(&mut self, hosts: &[HostId], now: Time) {
        for host in hosts {
            self.list[host.index()].steady_since = now;
        }
    }

    /// Sets the time of day. No program reads it for the protocol.
    pub(crate) fn set_time_of_day(&mut self, host: HostId, by: i64) {
        let ahead = &mut self.list[host.index()].ahead;
        *ahead = ahead.saturating_add(by);
        self.faults.clock_steps += 1;
    }

    /// Sets a clock forward, and wakes the process for timers that are now due.
    pub(crate) fn set_forward(&mut self, host: HostId, by: Duration, schedule: &mut Schedule) {
        let state = &mut self.list[host.index()];
        state.clock.set_forward(by);
        if let Some(process) = state.process_mut() {
            process.wake_at = Time::MAX;
        }
        state.steady_since = schedule.now();
        self.faults.clock_steps += 1;
        self.plan_wake(host, schedule);
    }
}
