//! The simulated world: takes the next event from the queue and hands it to the part that it is for.
//!
//! Each part owns its fields: [`Agenda`] the time and the queue, [`Hosts`] the processes with their
//! disks and clocks, [`Network`] the links and streams, [`Script`] the commands that wait for a
//! reply, and [`Observer`] the checks and all records. A part that needs another gets it as a
//! parameter. [`Scene`] is the view that checks have.

mod agenda;
mod deliveries;
mod effects;
mod handlers;
pub(crate) mod hosts;
mod meter;
pub(crate) mod network;
mod observer;
mod outputs;
mod queue;
mod reach;
mod rolling;
mod runs;
mod scene;
mod script;
mod start;
mod steps;
mod verdicts;

use std::collections::BTreeMap;

use villein_core::{LamportTime, Note, Output, Request, RequestId, Stimulus, Time};

use crate::draw::Purpose;
use crate::faults::Faults;
use crate::record::history::History;
use crate::record::tapes::Given;
use crate::record::timeline::EntrySink;
use crate::scenario::{HostId, Scenario};
use crate::world::agenda::{Agenda, ProcessEvent, WorldEvent};
use crate::world::handlers::Exit;
use crate::world::hosts::{Down, Host, Hosts, Inbound};
use crate::world::network::{Arrival, Links, Network};
use crate::world::observer::{Observer, Seen};
use crate::world::rolling::Progress;
use crate::world::runs::Runs;
use crate::world::scene::Scene;
use crate::world::script::Script;

pub use self::deliveries::Owed;
pub(crate) use self::meter::Meter;

/// Duration of one turn of a process that reads its backlog, in nanoseconds: 64 packets at 30 µs
/// each (protocol.md 4.6).
const TURN_TIME: u64 = 2_000_000;
/// Maximum number of inputs that a process reads from its backlog in one turn.
const TURN: usize = 64;

/// Interval in nanoseconds at which the world looks whether something that is waited for has happened.
const LOOK_EVERY: u64 = 100_000_000;

/// A run in progress.
pub(crate) struct World<'a> {
    scenario: &'a Scenario,
    agenda: Agenda,
    pub(crate) hosts: Hosts<'a>,
    pub(crate) network: Network<'a>,
    script: Script<'a>,
    runs: Runs<'a>,
    pub(crate) observer: Observer<'a>,
    /// Counts of the faults that steps cause.
    faults: Faults,
    /// The rolling restarts that have not ended, by the index of their step.
    rolling: BTreeMap<usize, Progress>,
    /// Warnings about steps, by their line.
    warnings: BTreeMap<usize, String>,
    outputs: Vec<Output>,
}

/// The result of a run. It needs much less memory than the world.
pub(crate) struct Played {
    pub(crate) seen: Seen,
    pub(crate) faults: Faults,
    /// Number of inputs that the nodes processed.
    pub(crate) inputs: u64,
    pub(crate) links: Links,
    /// Warnings about steps that had no effect or did not end.
    pub(crate) warnings: Vec<String>,
}

impl<'a> World<'a> {
    pub(crate) fn new(
        scenario: &'a Scenario,
        seed: u64,
        restores: Purpose,
        window: Option<(u64, u64)>,
        history: Option<&'a mut History>,
    ) -> Self {
        Self {
            scenario,
            agenda: Agenda::new(scenario.nodes.len()),
            hosts: Hosts::new(scenario, seed, restores),
            network: Network::new(scenario, seed),
            script: Script::new(scenario),
            runs: Runs::new(scenario),
            observer: Observer::new(scenario, seed, window, history),
            faults: Faults::default(),
            rolling: BTreeMap::new(),
            warnings: BTreeMap::new(),
            outputs: Vec::new(),
        }
    }

    /// Creates a world for a measurement. It skips checks, hashes and restores, which take most of
    /// the time in a large cluster.
    pub(crate) fn measured(scenario: &'a Scenario, seed: u64) -> Self {
        let mut world = Self::new(scenario, seed, Purpose::RestoreFirst, None, None);
        world.observer.measure(Meter::default());
        world
    }

    /// Creates a world for a measurement and lets its cluster form and settle. The counters then
    /// start at zero.
    pub(crate) fn settled(scenario: &'a Scenario, seed: u64, settling: u64) -> Self {
        let mut world = Self::measured(scenario, seed);
        assert!(world.bring_up(), "a cluster forms on a perfect network");
        world.run_until(world.now() + settling);
        world.observer.measure(Meter::default());
        world
    }

    /// Runs the scenario. Calls `tick` with the scenario time after each simulated second.
    pub(crate) fn play(mut self, entries: Option<EntrySink<'a>>, tick: &dyn Fn(u64)) -> Played {
        let formed = self.bring_up();
        // `entries` receives only what happens in the scenario's own time, unless the cluster does
        // not form.
        self.observer.pass_on(entries, !formed);
        self.observe(Observer::time_expectations);
        for second in (1..).take_while(|_| formed) {
            let until = self.scenario.until.min(second * 1_000_000_000);
            while self.observer.is_timed() && self.agenda.time() + LOOK_EVERY < until {
                self.run_until(self.now() + LOOK_EVERY);
                self.observe(Observer::time_expectations);
            }
            self.run_until(self.zero() + until);
            self.observe(Observer::time_expectations);
            self.observe(Observer::check_present);
            tick(until);
            if until == self.scenario.until || self.observer.broken().is_some() {
                break;
            }
        }
        let late = self.script.overdue(&self.hosts, self.now());
        if formed
            && let Some((host, late)) = late.or_else(|| self.runs.overdue(&self.hosts, self.now()))
        {
            self.observer.fail(&self.agenda, Some(host), late);
        }
        self.observe(Observer::look_at_all);
        self.warn_about_rolling();
        Played {
            faults: self.faults(),
            inputs: self.inputs(),
            links: self.network.links,
            warnings: self.warnings.into_values().collect(),
            seen: self.observer.finish(),
        }
    }

    /// Returns the true time in nanoseconds since the world began.
    pub(crate) const fn now(&self) -> u64 {
        self.agenda.now()
    }

    /// Returns the true time at which the scenario's own time began.
    pub(crate) const fn zero(&self) -> u64 {
        self.agenda.zero()
    }

    /// Returns the counts of all faults.
    pub(crate) fn faults(&self) -> Faults {
        let mut faults = self.faults.clone();
        faults.add(self.hosts.faults());
        faults.add(self.network.faults());
        faults
    }

    /// Returns the number of inputs that the nodes have processed.
    pub(crate) fn inputs(&self) -> u64 {
        self.hosts.iter().map(Host::inputs).sum()
    }

    /// Returns the view that checks have.
    pub(crate) const fn scene(&self) -> Scene<'_> {
        Scene {
            scenario: self.scenario,
            hosts: &self.hosts,
            network: &self.network,
            agenda: &self.agenda,
        }
    }

    /// Shows the current state to the observer.
    fn observe(&mut self, look: impl FnOnce(&mut Observer<'a>, Scene<'_>)) {
        let scene = Scene {
            scenario: self.scenario,
            hosts: &self.hosts,
            network: &self.network,
            agenda: &self.agenda,
        };
        look(&mut self.observer, scene);
    }

    pub(crate) fn run_until(&mut self, end: u64) {
        while self.observer.broken().is_none()
            && let Some(what) = self.agenda.next(end)
        {
            self.happen(what);
        }
        self.agenda.reach(end);
    }

    fn happen(&mut self, what: WorldEvent) {
        match what {
            WorldEvent::Start(host) => self.start_first(host),
            WorldEvent::FirstJoin(host) => self.first_join(host),
            WorldEvent::Wake(host) => {
                if let Some(at) = self.hosts.wake(host, &mut self.agenda) {
                    self.input(host, at, Stimulus::Tick);
                }
            }
            WorldEvent::Packet { from, to, bytes } => {
                let arrival = self.network.deliver((from, to), bytes, &self.hosts);
                arrival.into_iter().for_each(|arrival| self.arrive(arrival));
            }
            WorldEvent::Segment { number, side } => {
                let (hosts, agenda) = (&self.hosts, &mut self.agenda);
                let arrival = self.network.segment(number, side, hosts, agenda);
                arrival.into_iter().for_each(|arrival| self.arrive(arrival));
                self.network.next_segment(number, side, &mut self.agenda);
            }
            WorldEvent::Broken { number, error } => {
                let arrivals = self.network.broken(number, error).into_iter().flatten();
                arrivals.for_each(|arrival| self.arrive(arrival));
            }
            WorldEvent::Handler(index) => {
                let news = self
                    .runs
                    .advance_handler(index, &self.hosts, &mut self.agenda);
                news.into_iter().for_each(|arrival| self.arrive(arrival));
            }
            WorldEvent::Step(index) => self.step(index),
            WorldEvent::Judge { expect, verdict } => self.observe(|observer, scene| {
                if verdict {
                    observer.judge(scene, expect);
                } else {
                    observer.look_at_window(scene, expect);
                }
            }),
            WorldEvent::Process { host, what, .. } => self.process(host, what),
        }
    }

    /// Handles an event that a running process has waited for.
    fn process(&mut self, host: HostId, what: ProcessEvent) {
        match what {
            ProcessEvent::Arrive(waiting) => self.arrive((host, *waiting)),
            ProcessEvent::LookupDone(id, question) => {
                let result = self.network.look_up(&question, &self.hosts);
                let found = Inbound::other(Stimulus::Resolved { id, result });
                self.arrive((host, found));
            }
            ProcessEvent::Stored(id, record) => {
                let result = self.hosts.store(host, *record);
                let stored = Inbound::other(Stimulus::Persisted { id, result });
                self.arrive((host, stored));
            }
            ProcessEvent::Answer(answer) => self.command(host, answer.0, false, answer.1),
            ProcessEvent::Stalled(activity) => {
                if self.hosts[host].stall(activity) {
                    self.input_now(host, Stimulus::Stalled { activity });
                }
            }
            ProcessEvent::Drain => self.drain(host),
            ProcessEvent::Revive => self.restart(host, true, None),
            ProcessEvent::Restart { down } => {
                self.observer.note_change();
                self.runs.record_all(host);
                // The runtime's last request makes the node complete its snapshot.
                let (started, waiting) = (LamportTime(0), Vec::new());
                let last = Box::new(Request::RecordUnhandled { started, waiting });
                self.arrive((host, Inbound::Request(RequestId(0), last)));
                self.end_process(host, Down::Process, Exit::Orderly);
                self.agenda.push_for(host, down, ProcessEvent::Revive);
            }
            ProcessEvent::Stop { revives } => {
                self.end_process(host, Down::Process, Exit::Orderly);
                if revives {
                    self.agenda
                        .push_for(host, 1_000_000_000, ProcessEvent::Revive);
                }
            }
        }
    }

    /// Passes an input to a process, or adds it to the backlog if the process cannot read it now.
    fn arrive(&mut self, (host, waiting): Arrival) {
        if let Some(waiting) = self.hosts.accept(host, waiting, &mut self.agenda) {
            let at = self.hosts[host].local(self.now());
            waiting.with(|given| self.input(host, at, given));
        }
    }

    /// Lets a process read its backlog before time advances for it (ARCHITECTURE.md: the contract,
    /// 2).
    fn drain(&mut self, host: HostId) {
        if self.hosts[host].is_slow() {
            return self.work(host);
        }
        let now = self.hosts[host].local(self.now());
        // Reading a backlog counts as a fault of the host, because the process lags behind.
        self.hosts.disturb(&[host], self.agenda.now());
        for _ in 0..TURN {
            let state = &mut self.hosts[host];
            if !state.runs() || self.observer.broken().is_some() {
                return;
            }
            let Some((at, waiting)) = state.read(now) else {
                break;
            };
            waiting.with(|given| self.input(host, at, given));
        }
        if self.hosts[host].drains_on() {
            self.agenda.push_for(host, TURN_TIME, ProcessEvent::Drain);
        }
        self.input(host, now, Stimulus::Tick);
    }

    /// Handles the input that a slow processor has worked on, and begins the next one.
    fn work(&mut self, host: HostId) {
        let state = &mut self.hosts[host];
        if !state.runs() || state.is_busy(self.agenda.now()) {
            return;
        }
        let now = state.local(self.agenda.now());
        match state.reads_next(TURN).then(|| state.read(now)).flatten() {
            Some((at, waiting)) => waiting.with(|given| self.input(host, at, given)),
            None => self.input(host, now, Stimulus::Tick),
        }
        if self.hosts[host].drains_on() {
            self.hosts.occupy(host, &mut self.agenda);
        }
        self.hosts.plan_wake(host, &mut self.agenda);
    }

    /// Passes an input to a node at the current time.
    fn input_now(&mut self, host: HostId, stimulus: Stimulus<'_>) {
        let at = self.hosts[host].local(self.now());
        self.input(host, at, stimulus);
    }

    /// Passes an input to a node and performs its outputs.
    fn input<'i>(&mut self, host: HostId, at: Time, given: impl Into<Given<'i>>) {
        let given = given.into();
        if !self.observer.measures() && self.observer.watches(host) {
            let restored = self.hosts.restore_if_due(host, self.agenda.now());
            self.observer.check(&self.agenda, host, restored);
        }
        if self.hosts[host].node().is_none() {
            return;
        }
        self.observer.input(host, at, &given);
        let mut outputs = std::mem::take(&mut self.outputs);
        let deadline = self.hosts[host].handle(at, given, &mut outputs);
        let notes = self.hosts[host].core().map(|node| node.notes().to_vec());
        self.observe(|observer, scene| observer.outputs(scene, (host, at), deadline, &outputs));
        for output in outputs.drain(..) {
            self.perform(host, output);
        }
        self.outputs = outputs;
        for note in notes.into_iter().flatten() {
            if let Note::SendFromNewPort(to, bytes) = note {
                self.send_from_new_port(host, to, bytes);
                continue;
            }
            match self
                .runs
                .on_note(host, at, note, &mut self.hosts, &mut self.agenda)
            {
                Ok(Some(text)) => self.observer.answered(&self.agenda, host, text, true),
                Ok(None) => {}
                Err(broken) => self.observer.fail(&self.agenda, Some(host), broken),
            }
        }
        self.observe(|observer, scene| observer.handled(scene, host));
        self.hosts.plan_wake(host, &mut self.agenda);
    }
}
