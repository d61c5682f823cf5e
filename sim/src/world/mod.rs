//! The cluster in virtual time. This file takes the next event from the queue and hands it to the
//! part that it is for.
//!
//! | Part | Owns |
//! |---|---|
//! | [`Schedule`] | the time and the events to come |
//! | [`Hosts`] | processes, disks and clocks |
//! | [`Network`] | links, uplinks, streams, an attacker, and the trail of lost pings |
//! | [`PendingCommands`] | the commands that wait for a reply |
//! | [`Runs`] | the runs of `serf run`, and their handlers |
//! | [`Inquiries`] | the pings that wait for their result |
//! | [`Rotations`] | the commands `serf keys -rotate` |
//! | [`Observer`] | all checks and results |
//!
//! A part that needs another gets it as a parameter. [`WorldState`] is the read-only view that checks
//! have. `start.rs` forms the cluster, `steps.rs` performs the steps of the scenario, and
//! `outputs.rs` the outputs of the nodes. `dispatch.rs`, `moves.rs` and `shutdown.rs` do what the agent
//! does around its node.

mod convergence;
mod deliveries;
mod dispatch;
mod effects;
mod handlers;
pub(crate) mod hosts;
mod inquiries;
mod meter;
mod missed_steps;
mod moves;
pub(crate) mod network;
mod observer;
mod outputs;
mod pending_commands;
mod presence;
mod queue;
mod reach;
mod rolling;
mod rotations;
mod runs;
mod schedule;
mod shutdown;
mod start;
mod state;
mod steps;
pub mod testing;
mod verdicts;
#[cfg(feature = "cli")]
pub(crate) mod view_log;
mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use villein_core::internal::limits::STALL_MIN;
use villein_core::{Output, Report, Stimulus, Time};

use crate::draw::Purpose;
use crate::faults::Faults;
use crate::results::cause::FullQueue;
use crate::results::history::History;
use crate::results::packet::Packets;
use crate::results::timeline::EntrySink;
use crate::results::usage::UplinkUsage;
use crate::scenario::{HostId, Miss, Scenario, Verb, Warning};
use crate::units::SECOND;
use crate::world::hosts::{Host, Hosts, Inbound};
use crate::world::inquiries::Inquiries;
use crate::world::network::{Arrival, Links, Network};
use crate::world::observer::{Observer, Seen};
use crate::world::pending_commands::PendingCommands;
use crate::world::rolling::Progress;
use crate::world::rotations::Rotations;
use crate::world::runs::Runs;
use crate::world::schedule::{ProcessEvent, Schedule, WorldEvent};
use crate::world::shutdown::Ending;
use crate::world::state::WorldState;

pub use self::deliveries::Owed;
pub(crate) use self::meter::Meter;
use self::missed_steps::MissedSteps;
pub(crate) use self::observer::{Narration, ProcessChange};
pub(crate) use self::pending_commands::Invocation;

/// Duration of one turn of a process that reads its backlog: 64 packets at 30 µs each (protocol.md
/// 4.6).
const TURN_TIME: Duration = Duration::from_millis(2);
/// Maximum number of inputs that a process reads from its backlog in one turn.
const TURN_INPUTS_MAX: usize = 64;

/// Interval at which the world tests whether something that is waited for has happened.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A busy second repeats its tick after this many events, so that the play can be cancelled.
const EVENTS_PER_TICK: u64 = 256;

/// A run in progress.
pub struct World<'a> {
    scenario: &'a Scenario,
    schedule: Schedule,
    pub(crate) hosts: Hosts<'a>,
    pub(crate) network: Network<'a>,
    pending_commands: PendingCommands<'a>,
    runs: Runs<'a>,
    inquiries: Inquiries,
    rotations: Rotations,
    pub(crate) observer: Observer<'a>,
    /// Counts of the faults that steps cause.
    faults: Faults,
    /// The rolling restarts that have not ended, by the index of their step.
    rolling: BTreeMap<usize, Progress>,
    /// The processes that are about to exit.
    endings: BTreeMap<HostId, Ending>,
    /// `true` if a step changes keys.
    changes_keys: bool,
    missed_steps: MissedSteps,
    /// The hosts whose last process has exited without a crash.
    orderly_ends: BTreeSet<HostId>,
    /// Warnings about starts of processes, and about rolling restarts.
    warnings: BTreeSet<Warning>,
    /// The buffer for the outputs of one input. It is reused, because there are millions of inputs.
    outputs: Vec<Output>,
    /// Receives the progress, which is `ticked`.
    tick: &'a dyn Fn(Time),
    ticked: Time,
    /// The number of events so far.
    events: u64,
}

/// The result of a run. It needs much less memory than the world.
pub(crate) struct Played {
    pub(crate) seen: Seen,
    pub(crate) faults: Faults,
    /// Number of inputs that the nodes processed.
    pub(crate) inputs: u64,
    pub(crate) links: Links,
    pub(crate) full_queues: Vec<FullQueue>,
    pub(crate) uplinks: Vec<UplinkUsage>,
    pub(crate) packets: Packets,
    pub(crate) views: Vec<String>,
    /// The steps that have never acted.
    pub(crate) idle_steps: Vec<Miss>,
    /// Warnings about the other steps.
    pub(crate) warnings: Vec<Warning>,
}

impl<'a> World<'a> {
    /// Creates a world in which no process runs yet. `restores` selects the times at which nodes are
    /// restored from their checkpoints. Outputs in `window` are kept as text.
    pub(crate) fn new(
        scenario: &'a Scenario,
        seed: u64,
        restores: Purpose,
        window: Option<Range<Time>>,
        history: Option<&'a mut History>,
    ) -> Self {
        Self {
            scenario,
            schedule: Schedule::new(scenario.nodes.len()),
            hosts: Hosts::new(scenario, seed, restores),
            network: Network::new(scenario, seed),
            pending_commands: PendingCommands::new(scenario),
            runs: Runs::new(scenario),
            inquiries: Inquiries::default(),
            rotations: Rotations::default(),
            observer: Observer::new(scenario, seed, window, history),
            faults: Faults::default(),
            rolling: BTreeMap::new(),
            endings: BTreeMap::new(),
            changes_keys: scenario.has_verb(|it| matches!(it, Verb::Key { .. })),
            missed_steps: MissedSteps::default(),
            orderly_ends: BTreeSet::new(),
            warnings: BTreeSet::new(),
            outputs: Vec::new(),
            tick: &|_| {},
            ticked: Time::ZERO,
            events: 0,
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
    pub fn settled(scenario: &'a Scenario, seed: u64, settling: Duration) -> Self {
        Self::settled_with(scenario, seed, settling, &|_| {})
    }

    /// Same as [`Self::settled`]. The world calls `tick` often while it works, which can cancel it.
    pub(crate) fn settled_with(
        scenario: &'a Scenario,
        seed: u64,
        settling: Duration,
        tick: &'a dyn Fn(Time),
    ) -> Self {
        let mut world = Self::measured(scenario, seed);
        world.tick = tick;
        assert!(world.bring_up(), "a cluster forms on a perfect network");
        world.run_for(settling);
        world.observer.measure(Meter::default());
        world
    }

    /// Runs the scenario. Calls `tick` with the scenario time after each simulated second, and
    /// again with the same time during a busy one.
    pub(crate) fn play(mut self, entries: Option<EntrySink<'a>>, tick: &'a dyn Fn(Time)) -> Played {
        self.tick = tick;
        let has_formed = self.bring_up();
        // `entries` receives only what happens in the scenario's own time, unless the cluster does
        // not form.
        if let Some(mut entries) = entries {
            if !has_formed {
                self.observer.repeat_entries(&mut entries);
            }
            self.observer.send_entries_to(entries);
        }
        self.observe(Observer::time_expectations);
        if has_formed {
            self.run_to_end();
            self.check_overdue();
            for host in self.scenario.hosts() {
                self.observe(|observer, world| observer.check_at_end(world, host));
            }
        }
        self.observe(Observer::record_all_views);
        self.warn_about_rolling();
        let (idle_steps, mut warnings) = std::mem::take(&mut self.missed_steps)
            .finish(self.scenario, self.observer.steps_with_expected_reply());
        warnings.extend(std::mem::take(&mut self.warnings));
        Played {
            faults: self.faults(),
            inputs: self.inputs(),
            views: if self.observer.narrates() {
                self.state().views()
            } else {
                Vec::new()
            },
            packets: self.network.take_packets(),
            full_queues: self.network.uplinks.full_queues(self.schedule.zero()),
            uplinks: self.network.uplinks.usage(),
            links: self.network.links,
            idle_steps,
            warnings,
            seen: self.observer.finish(),
        }
    }

    /// Runs one second after the other, until the scenario ends or a rule is broken.
    fn run_to_end(&mut self) {
        let mut until = Time::ZERO;
        loop {
            until = self.scenario.until.min(until + SECOND);
            while self.observer.is_timed() && self.schedule.scenario_time() + POLL_INTERVAL < until
            {
                self.run_for(POLL_INTERVAL);
                self.observe(Observer::time_expectations);
            }
            self.run_until(self.true_time(until));
            self.observe(Observer::time_expectations);
            self.observe(Observer::check_present);
            self.ticked = until;
            (self.tick)(until);
            if until == self.scenario.until || self.observer.violation().is_some() {
                return;
            }
        }
    }

    /// Checks that no command and no run is still waiting for a reply that is long due.
    fn check_overdue(&mut self) {
        let now = self.now();
        let overdue = self
            .pending_commands
            .overdue(&self.hosts, now, |host| self.network.has_streams(host))
            .or_else(|| self.runs.overdue(&self.hosts, now));
        if let Some((host, broken)) = overdue {
            self.observer.fail(&self.schedule, Some(host), broken);
        }
    }

    /// Returns the true time.
    pub const fn now(&self) -> Time {
        self.schedule.now()
    }

    /// Returns the true time at which the scenario's own time began.
    pub(crate) const fn zero(&self) -> Time {
        self.schedule.zero()
    }

    /// Converts a time of the scenario to the true time.
    pub(crate) fn true_time(&self, scenario_time: Time) -> Time {
        self.schedule.true_time(scenario_time)
    }

    /// Returns the counts of all faults.
    pub fn faults(&self) -> Faults {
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
    pub(crate) const fn state(&self) -> WorldState<'_> {
        WorldState {
            scenario: self.scenario,
            hosts: &self.hosts,
            network: &self.network,
            schedule: &self.schedule,
        }
    }

    /// Shows the current state to the observer.
    fn observe(&mut self, look: impl FnOnce(&mut Observer<'a>, WorldState<'_>)) {
        let world = WorldState {
            scenario: self.scenario,
            hosts: &self.hosts,
            network: &self.network,
            schedule: &self.schedule,
        };
        look(&mut self.observer, world);
    }

    /// Handles all events up to a true time. After a broken rule, only the time advances.
    pub fn run_until(&mut self, end: Time) {
        while self.observer.violation().is_none()
            && let Some(event) = self.schedule.next(end)
        {
            self.on_event(event);
            while let Some((host, unit, bytes)) = self.network.traffic.take() {
                self.observer.on_traffic(&self.schedule, host, unit, bytes);
            }
            self.events += 1;
            if self.events.is_multiple_of(EVENTS_PER_TICK) {
                (self.tick)(self.ticked);
            }
        }
        self.schedule.reach(end);
    }

    /// Lets some time pass.
    pub fn run_for(&mut self, duration: Duration) {
        self.run_until(self.now() + duration);
    }

    fn on_event(&mut self, event: WorldEvent) {
        match event {
            WorldEvent::Start(host) => self.start_first(host),
            WorldEvent::FirstJoin(host) => self.first_join(host),
            WorldEvent::Wake(host) => {
                if let Some(at) = self.hosts.wake(host, &mut self.schedule) {
                    self.input(host, at, Stimulus::Tick);
                }
            }
            WorldEvent::Packet {
                route,
                source,
                bytes,
            } => {
                if let Some(datagram) =
                    self.network
                        .deliver(route, source, bytes, &self.hosts, &self.schedule)
                {
                    self.arrive(route.to, datagram);
                }
            }
            WorldEvent::Segment(sender) => {
                let arrival = self
                    .network
                    .on_segment(sender, &self.hosts, &mut self.schedule);
                if let Some(Arrival { host, input }) = arrival {
                    self.arrive(host, input);
                }
                self.network.after_segment(sender, &mut self.schedule);
            }
            WorldEvent::NextRound(sender) => self.network.on_next_round(sender, &mut self.schedule),
            WorldEvent::StreamBroken { connection, error } => {
                for Arrival { host, input } in self.network.on_broken(connection, error) {
                    self.arrive(host, input);
                }
            }
            WorldEvent::Handler(index) => {
                let news = self
                    .runs
                    .advance_handler(index, &self.hosts, &mut self.schedule);
                if let Some((run, Arrival { host, input })) = news {
                    self.arrive(host, input);
                    self.end_run(host, run);
                }
            }
            WorldEvent::Step(index) => self.step(index),
            WorldEvent::WindowOpens(expect) => {
                self.observe(|observer, world| observer.scan_for_window(world, expect));
            }
            WorldEvent::ExpectCheck(expect) => {
                self.observe(|observer, world| observer.judge(world, expect));
            }
            WorldEvent::Process { host, what, .. } => self.on_process_event(host, what),
        }
    }

    /// Handles an event that a running process has waited for.
    fn on_process_event(&mut self, host: HostId, event: ProcessEvent) {
        match event {
            ProcessEvent::Arrive(input) => self.arrive(host, *input),
            ProcessEvent::LookupDone(id, question) => {
                let result = self.network.look_up(&question, &self.hosts);
                self.arrive(host, Inbound::other(Stimulus::Resolved { id, result }));
            }
            ProcessEvent::Stored(id, record) => {
                let result = self.hosts.store(host, *record);
                self.arrive(host, Inbound::other(Stimulus::Persisted { id, result }));
            }
            ProcessEvent::QueryHandled(query, response) => {
                self.on_query_handled(host, query, response)
            }
            ProcessEvent::AdoptedQueryEnded => self.end_query(host),
            ProcessEvent::ReportHandled => self.report_handled(host),
            ProcessEvent::Stalled(activity) => {
                if let Some(process) = self.hosts[host].process_mut()
                    && process.buffers.stall(activity)
                {
                    self.input_now(host, Stimulus::Stalled { activity });
                }
            }
            ProcessEvent::Drain => self.drain(host),
            ProcessEvent::ScanAddresses => self.scan_addresses(host),
            ProcessEvent::Rotation(number) => self.continue_rotation(number),
            ProcessEvent::InterruptRotation(number) => self.interrupt_rotation(number),
            ProcessEvent::Revive => self.revive(host),
            ProcessEvent::Restart { down } => self.restart_for_handler(host, down),
            ProcessEvent::ShutDown => self.poll_shutdown(host),
        }
    }

    /// Passes an input to a process, or adds it to the backlog if the process cannot read it now.
    fn arrive(&mut self, host: HostId, input: Inbound) {
        if let Some(input) = self.hosts.accept(host, input, &mut self.schedule) {
            let jitter = self.hosts.timing().duration_below(hosts::INPUT_JITTER);
            let at = self.hosts[host].local(self.now()) + jitter;
            input.with(|stimulus| self.input_after_timers(host, at, stimulus));
        }
    }

    /// Lets a process read its backlog before its timers fire.
    fn drain(&mut self, host: HostId) {
        if self.hosts[host].is_slow() {
            return self.work(host);
        }
        let now = self.hosts[host].local(self.now());
        // Reading a backlog counts as a fault of the host, because the process lags behind.
        self.hosts.disturb(&[host], self.schedule.now());
        self.catch_up(host, now);
        for _ in 0..TURN_INPUTS_MAX {
            let state = &mut self.hosts[host];
            if !state.runs() || self.observer.violation().is_some() {
                return;
            }
            let Some(input) = state.read(now) else {
                break;
            };
            self.input_from_backlog(host, now, input);
        }
        if self.hosts[host].drains_on() {
            self.schedule.push_for(host, TURN_TIME, ProcessEvent::Drain);
        }
        self.input(host, now, Stimulus::Tick);
    }

    /// Reads the whole backlog after a stall, as in `runtime-mio/src/driver/stall.rs`, and fires the timers.
    fn catch_up(&mut self, host: HostId, now: Time) {
        let state = &self.hosts[host];
        if state.runs() && state.lateness(now).is_some_and(|it| it >= STALL_MIN) {
            while self.hosts[host].lateness(now).is_some()
                && let Some(input) = self.hosts[host].read(now)
            {
                self.input_from_backlog(host, now, input);
            }
            self.input(host, now, Stimulus::Tick);
        }
    }

    /// Handles the input that a slow processor has worked on, and begins the next one.
    fn work(&mut self, host: HostId) {
        let state = &mut self.hosts[host];
        if !state.runs() || state.is_busy(self.schedule.now()) {
            return;
        }
        let now = state.local(self.schedule.now());
        if state.reads_next(TURN_INPUTS_MAX)
            && let Some(input) = state.read(now)
        {
            self.input_from_backlog(host, now, input);
        } else {
            self.input(host, now, Stimulus::Tick);
        }
        if self.hosts[host].drains_on() {
            self.hosts.occupy(host, &mut self.schedule);
        }
        self.hosts.plan_wake(host, &mut self.schedule);
    }

    /// Passes in an input that has waited. As in the agent, a command follows the tick of its turn.
    fn input_from_backlog(&mut self, host: HostId, at: Time, input: Inbound) {
        if input.is_command() && self.hosts[host].lateness(at).is_some() {
            self.input(host, at, Stimulus::Tick);
        }
        input.with(|stimulus| self.input(host, at, stimulus));
    }

    /// Passes an input to a node at the current time.
    fn input_now(&mut self, host: HostId, stimulus: Stimulus<'_>) {
        let at = self.hosts[host].local(self.now());
        self.input_after_timers(host, at, stimulus);
    }

    /// Passes in an input that has not waited, so that the timers which are due by then precede it.
    fn input_after_timers(&mut self, host: HostId, at: Time, stimulus: Stimulus<'_>) {
        if !fires_timers(&stimulus) && self.hosts[host].lateness(at).is_some() {
            self.input(host, at, Stimulus::Tick);
        }
        self.input(host, at, stimulus);
    }

    /// Passes an input to a node and performs its outputs.
    fn input(&mut self, host: HostId, at: Time, stimulus: Stimulus<'_>) {
        if !self.observer.measures() && self.observer.watches(host) {
            let restored = self.hosts.restore_if_due(host, self.schedule.now());
            self.observer.check(&self.schedule, host, restored);
        }
        if self.hosts[host].node().is_none() {
            return;
        }
        // The last input may have been stamped late.
        let at = at.max(self.hosts[host].last_at());
        self.observer
            .on_input(host, self.schedule.now(), at, &stimulus);
        let mut outputs = std::mem::take(&mut self.outputs);
        let must_advance = fires_timers(&stimulus);
        let deadline = self.hosts[host].handle(at, stimulus, &mut outputs);
        self.on_outputs(host, at, deadline.filter(|_| must_advance), outputs);
    }

    /// Performs the outputs of a node whose clock shows `at`. Its `deadline` must be later.
    fn on_outputs(
        &mut self,
        host: HostId,
        at: Time,
        deadline: Option<Time>,
        mut outputs: Vec<Output>,
    ) {
        if self.changes_keys {
            self.hosts[host].note_keys(self.schedule.now());
        }
        self.observe(|observer, world| observer.on_outputs(world, host, at, deadline, &outputs));
        for output in outputs.drain(..) {
            self.perform(host, output);
        }
        self.outputs = outputs;
        if self.changes_keys && !self.observer.measures() {
            self.observe(|observer, world| observer.follow_keys(world, host));
        }
        self.observe(|observer, world| observer.after_input(world, host));
        self.hosts.plan_wake(host, &mut self.schedule);
    }
}

/// Returns `true` if a node fires its due timers and applies its postponed inputs before this one.
const fn fires_timers(stimulus: &Stimulus<'_>) -> bool {
    matches!(
        stimulus,
        Stimulus::Tick | Stimulus::Command { .. } | Stimulus::Report(Report::Hurry)
    )
}
