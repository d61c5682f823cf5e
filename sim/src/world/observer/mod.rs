//! The observer of a run: safety rules, expectations, timeline, history and digest.
//!
//! The world tells the observer of everything that happens. The observer changes nothing and draws no
//! random numbers, so a run has the same digest whatever is recorded. It passes each fact on to those
//! who want it:
//!
//! | Part | Wants |
//! |---|---|
//! | [`Checkers`], [`Deliveries`] | what safety rules and `delivered` are about |
//! | [`Judge`] | what expectations count or forbid |
//! | [`RunHasher`], [`Recordings`] | all outputs, and all inputs |
//! | [`Timeline`], [`Narration`], [`History`] | what the reports show |
//! | [`Meter`] | counts for a measurement, which replace nearly all of the above |
//!
//! This file has processes, inputs and outputs. `events.rs` has what nodes tell their operators,
//! `inspection.rs` the scans of their state, `operations.rs` keys and query filters, and `narration.rs`
//! the records for reports.
//!
//! Scans take long. So in a cluster of n nodes above `SMALL_CLUSTER_MAX`, a node is scanned only after
//! every 4n-th input, and only an evenly spaced sample of `WATCHED_NODES_MAX` nodes is checked.

mod events;
mod inspection;
mod narration;
mod operations;
pub(super) mod timing;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use villein_core::{Activity, Command, Name, Output, Stimulus, Time};

pub(crate) use self::narration::{Narration, ProcessChange};
use self::operations::{QueryFilters, query_filters};
use self::timing::{TableState, Timing};
use crate::check::expectations::{Judge, Unmet};
use crate::check::keys::KeyRules;
use crate::check::{Broken, Checkers, Revision, Violation};
use crate::draw::{Draw, Purpose};
use crate::results::digest::RunHasher;
use crate::results::history::History;
use crate::results::recordings::Recordings;
use crate::results::timeline::{EntrySink, Timeline};
use crate::scenario::{Expect, Expectation, HostId, Scenario, TrafficUnit, Vacuity, Warning};
use crate::world::convergence::Agreement;
use crate::world::deliveries::{Deliveries, Owed};
use crate::world::handlers::Exit;
use crate::world::meter::Meter;
use crate::world::network::CHECKSUM;
use crate::world::presence::Evictions;
use crate::world::schedule::Schedule;
use crate::world::state::WorldState;
use crate::world::verdicts::ExpectCheck;

/// Largest cluster in which every member list is checked after every input.
const SMALL_CLUSTER_MAX: usize = 16;
/// Maximum number of checked nodes in a large cluster, because the state kept per node grows with
/// the cluster.
const WATCHED_NODES_MAX: usize = 256;
/// Maximum number of member entries kept for all checked nodes together.
const WATCHED_ENTRIES_MAX: usize = 655_360;

/// Sees all that happens and changes nothing.
pub(crate) struct Observer<'a> {
    scenario: &'a Scenario,
    hasher: RunHasher,
    checkers: Checkers,
    keys: KeyRules,
    query_filters: QueryFilters<'a>,
    deliveries: Deliveries,
    /// The counts at the last verdict on `delivered`.
    owed: Owed,
    judge: Judge<'a>,
    timeline: Timeline,
    /// Set if the story is wanted.
    narration: Option<Narration>,
    /// Set if a report is requested.
    history: Option<&'a mut History>,
    /// Receives each timeline entry as it is added.
    entries: Option<EntrySink<'a>>,
    /// Set if recordings of the processes are requested.
    recordings: Option<&'a mut Recordings>,
    /// A node is scanned after every n-th of its inputs.
    scan_every: u64,
    /// The members whose change the current input has logged.
    changed: Vec<Name>,
    /// For each host, the revision of its table when it was last searched for brief statuses.
    searched: Vec<Option<Revision>>,
    /// Every n-th node is checked.
    watch_every: usize,
    /// True times at which a process last reported that a member joined. Kept only if there is an
    /// attacker.
    joined: BTreeMap<HostId, BTreeMap<Name, Time>>,
    evicted: Evictions,
    /// Counters of a measurement. If set, nothing is checked or hashed, and nodes are not restored
    /// from checkpoints.
    meter: Option<Meter>,
    /// For each host, `true` if it runs the model of HashiCorp's agent. No safety rule applies there.
    is_model: Vec<bool>,
    /// The members whose addresses the timeline shows, because they are not always their own.
    movers: BTreeSet<Name>,
    /// The hosts whose processes have other names, each with the host that has this name.
    guests: BTreeMap<HostId, HostId>,
    timing: Timing,
    /// The member table of each host when the expectations were last timed.
    timed: Vec<TableState>,
    agreement: Agreement,
    /// The first broken rule.
    violation: Option<Violation>,
}

impl<'a> Observer<'a> {
    /// Creates the observer of a run. Outputs in `window` are kept as text.
    pub(crate) fn new(
        scenario: &'a Scenario,
        seed: u64,
        window: Option<Range<Time>>,
        history: Option<&'a mut History>,
    ) -> Self {
        let count = scenario.nodes.len();
        let judge = Judge::new(scenario);
        let mut key = Draw::new(seed, Purpose::Digest);
        Self {
            scenario,
            hasher: RunHasher::new((key.next(), key.next()), window),
            checkers: Checkers::new(&judge.names),
            keys: KeyRules::default(),
            query_filters: query_filters(scenario),
            deliveries: Deliveries::new(scenario),
            owed: Owed::default(),
            judge,
            timeline: Timeline::new(),
            narration: None,
            history,
            entries: None,
            recordings: None,
            scan_every: if count <= SMALL_CLUSTER_MAX {
                1
            } else {
                count as u64 * 4
            },
            changed: Vec::new(),
            searched: vec![None; count],
            watch_every: count
                .div_ceil(WATCHED_NODES_MAX)
                .max(count * count / WATCHED_ENTRIES_MAX)
                .max(1),
            joined: BTreeMap::new(),
            evicted: BTreeMap::new(),
            meter: None,
            is_model: vec![false; count],
            movers: scenario.movers(),
            guests: BTreeMap::new(),
            timing: Timing::Off,
            timed: Vec::new(),
            agreement: Agreement::default(),
            violation: None,
        }
    }

    /// Passes each timeline entry to `sink` from now on.
    pub(crate) fn send_entries_to(&mut self, sink: EntrySink<'a>) {
        self.entries = Some(sink);
    }

    /// Passes the timeline entries so far to `sink`.
    pub(crate) fn repeat_entries(&self, sink: &mut EntrySink<'_>) {
        for (at, entry) in self.timeline.entries() {
            sink(*at, entry);
        }
    }

    /// Records each process that starts from now on.
    pub(crate) fn record_to(&mut self, recordings: Option<&'a mut Recordings>) {
        self.recordings = recordings;
    }

    /// Counts for a measurement from now on, and checks nothing. Returns the counts so far.
    pub(crate) fn measure(&mut self, meter: Meter) -> Meter {
        self.meter.replace(meter).unwrap_or_default()
    }

    /// Returns the counters of a measurement.
    pub(crate) const fn meter(&self) -> &Meter {
        self.meter.as_ref().expect("the world is measured")
    }

    /// Returns `true` if nothing is checked.
    pub(crate) const fn measures(&self) -> bool {
        self.meter.is_some()
    }

    /// Forgets what happened before the scenario's own time.
    pub(crate) fn begin(&mut self, world: WorldState<'_>) {
        self.timeline.clear();
        self.narration = self.narration.take().map(|_| Narration::default());
        self.judge.clear();
        if self.measures() {
            self.measure(Meter::default());
        }
        if let Some(history) = &mut self.history {
            history.begin();
            self.record_all_views(world);
        }
    }

    /// Returns `true` if the safety rules are checked at this node.
    pub(crate) const fn watches(&self, host: HostId) -> bool {
        host.index().is_multiple_of(self.watch_every)
    }

    /// Returns the first broken rule.
    pub(crate) const fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Records a broken rule, which ends the run. Only the first one counts.
    pub(crate) fn fail(&mut self, schedule: &Schedule, host: Option<HostId>, broken: Broken) {
        let at = schedule.scenario_time();
        self.violation.get_or_insert(Violation { at, host, broken });
    }

    /// Records the broken rule that a check of a node has found.
    pub(crate) fn check(&mut self, schedule: &Schedule, host: HostId, checked: Result<(), Broken>) {
        if let Err(broken) = checked
            && !self.is_model[host.index()]
        {
            self.fail(schedule, Some(host), broken);
        }
    }

    /// Records that a process starts.
    pub(crate) fn on_start(&mut self, world: WorldState<'_>, host: HostId) {
        let state = &world.hosts[host];
        let node = &self.scenario.nodes[host.index()];
        self.checkers.start(
            host,
            state.name().clone(),
            state.disk().incarnation(),
            node.serf.coalesce.map(|it| it.period),
            node.swim.lifeguard.awareness_max,
        );
        self.is_model[host.index()] = state.core().is_none();
        self.searched[host.index()] = None;
        match self.judge.hosts_by_name.get(state.name()) {
            Some(&owner) if owner != host => self.guests.insert(host, owner),
            Some(_) | None => self.guests.remove(&host),
        };
        self.judge.on_running(world.schedule.scenario_time(), host);
        self.deliveries.on_start(world, host);
        self.keep_process(world.schedule, host, Some(state.name()));
        self.keys
            .on_process_change(host, state.name(), world.schedule.now());
        self.record_process(world, host);
        self.begin_recording(world, host);
    }

    /// Records that a move is about to replace the node of a process.
    pub(crate) fn before_move(&mut self, schedule: &Schedule, host: HostId) {
        self.checkers.forget_commands(host);
        self.keys.forget_operations(host, schedule.now());
        self.deliveries.before_move(host);
        self.note_change();
        if let Some(recordings) = &mut self.recordings {
            recordings.interrupt(host);
        }
    }

    /// Records that a stalled activity of a process goes on.
    pub(crate) const fn on_unstall(&mut self, now: Time) {
        self.deliveries.on_unstall(now);
    }

    /// Begins the recording of a new node, if recordings are wanted.
    pub(crate) fn begin_recording(&mut self, world: WorldState<'_>, host: HostId) {
        let state = &world.hosts[host];
        if let (Some(recordings), Some(node)) = (&mut self.recordings, state.core()) {
            recordings.begin(host, node, world.schedule.now(), state.last_at());
        }
    }

    /// Records that a process ends.
    pub(crate) fn on_stop(&mut self, world: WorldState<'_>, host: HostId, exit: Exit) {
        self.deliveries.on_stop(world, host, exit);
        self.keep_process(world.schedule, host, None);
        self.note_change();
        self.keys
            .on_process_change(host, world.hosts[host].name(), world.schedule.now());
        self.joined.remove(&host);
        self.record_process(world, host);
    }

    /// Records an input before a node handles it.
    pub(crate) fn on_input(&mut self, host: HostId, now: Time, at: Time, stimulus: &Stimulus<'_>) {
        if let Stimulus::Command { id, command } = stimulus {
            let is_query = matches!(command, Command::Query(_));
            self.checkers.command(host, *id, is_query);
            self.judge.on_command(host, *id, command);
            if let Command::Key(request) = command {
                self.keys.on_command(host, *id, request);
            }
        }
        self.deliveries.on_input(host, now, at, stimulus);
        if let Some(recordings) = &mut self.recordings {
            recordings.input(host, at, stimulus);
        }
    }

    /// Records the outputs of a node for one input.
    pub(crate) fn on_outputs(
        &mut self,
        world: WorldState<'_>,
        host: HostId,
        at: Time,
        deadline: Option<Time>,
        outputs: &[Output],
    ) {
        if self.measures() {
            return;
        }
        let checked = self.checkers.deadline(at, deadline);
        self.check(world.schedule, host, checked);
        self.hasher.add(world.schedule.now(), host, outputs);
        self.note_outputs(outputs);
        if let Some(recordings) = &mut self.recordings {
            recordings.outputs(host, outputs);
        }
        self.deliveries.on_outputs(world, host, outputs);
    }

    /// Records a datagram that a node sends.
    pub(crate) fn on_datagram(
        &mut self,
        schedule: &Schedule,
        host: HostId,
        activity: Activity,
        bytes: &[u8],
        may_be_large: impl FnOnce() -> bool,
    ) {
        if let Some(meter) = &mut self.meter {
            meter.datagram(activity, bytes);
        }
        self.on_traffic(schedule, host, TrafficUnit::Packets, 1);
        let most = self.scenario.nodes[host.index()].swim.packet_bytes + CHECKSUM;
        let checked = self.checkers.datagram(bytes.len(), most);
        if checked.is_err() && !may_be_large() {
            self.check(schedule, host, checked);
        }
        if let Some(history) = &mut self.history {
            history.packet_sent(schedule.scenario_time(), bytes.len());
        }
    }

    /// Counts packets, connections or bytes for the expectations.
    pub(crate) fn on_traffic(
        &mut self,
        schedule: &Schedule,
        host: HostId,
        unit: TrafficUnit,
        count: u64,
    ) {
        self.judge
            .on_traffic(schedule.scenario_time(), host, unit, count);
    }

    /// Records a write to a stream. `is_open` is `false` if the stream has ended meanwhile.
    pub(crate) fn on_stream_write(&mut self, schedule: &Schedule, bytes: usize, is_open: bool) {
        if let Some(meter) = &mut self.meter {
            meter.frames += 1;
            meter.bytes += bytes as u64;
        }
        if is_open && let Some(history) = &mut self.history {
            history.stream_written(schedule.scenario_time(), bytes);
        }
    }

    /// Checks that every member that has long been reachable keeps its place in the member lists,
    /// and causes no alarm.
    pub(crate) fn check_present(&mut self, world: WorldState<'_>) {
        if self.violation.is_none()
            && let Some((host, broken)) = world
                .missing(&mut self.evicted)
                .or_else(|| world.false_alarm())
        {
            self.fail(world.schedule, Some(host), broken);
        }
    }

    /// Judges an expectation.
    pub(crate) fn judge(&mut self, world: WorldState<'_>, expect: usize) {
        self.record_all_views(world);
        self.scan_for_window(world, expect);
        self.time_expectation(world, expect, None);
        self.judge.watches[expect].is_judged = true;
        // Awaited events count after the verdict too, which shows how late they are.
        if !self.is_awaited(expect) {
            self.judge.close(expect);
        }
        if matches!(self.scenario.expects[expect].what, Expectation::Delivered) {
            self.owed = self.deliveries.audit(world).owed;
            let line = self.scenario.expects[expect].line;
            let equal = self.deliveries.equal_events();
            let warning = equal.map(|name| Warning::EqualEvents { line, name });
            self.judge.warnings.extend(warning);
        }
        let wanted @ &Expect { line, .. } = &self.scenario.expects[expect];
        let check = ExpectCheck::new(world, &self.judge, &self.deliveries, expect);
        let mut unmet = check.unmet();
        let mut vacuity = self.scenario.vacuity(wanted);
        if unmet.is_none() {
            vacuity = vacuity.or_else(|| world.vacuity(&wanted.what, &self.judge.shut_down));
            if matches!(wanted.what, Expectation::Delivered)
                && self.owed.is_all_excused()
                && !self.scenario.sends_query()
                && !self.scenario.has_random_faults()
            {
                vacuity.get_or_insert(Vacuity::AllExcused);
            }
            if !self.scenario.tolerates_idle_parts {
                unmet = vacuity.take().map(|reason| check.unmet_as_vacuous(reason));
            }
        }
        let warning = vacuity.map(|reason| Warning::Vacuous { line, reason });
        self.judge.warnings.extend(warning);
        match unmet {
            None => self.judge.met += 1,
            Some(unmet) => self.judge.unmet.push(unmet),
        }
    }

    /// Returns `true` if the last process of a host has shut itself down.
    pub(crate) fn has_shut_down(&self, host: HostId) -> bool {
        self.judge.shut_down.contains(&host)
    }

    /// Returns the `[[step]]`s, by their index, with a reply that an expectation looks for.
    pub(crate) const fn steps_with_expected_reply(&self) -> &BTreeSet<usize> {
        &self.judge.steps_with_expected_reply
    }

    /// Returns the results.
    pub(crate) fn finish(self) -> Seen {
        let mut reached = Vec::new();
        if self.is_timed() {
            reached.extend(self.judge.watches.iter().map(|watch| watch.reached));
        }
        Seen {
            hasher: self.hasher,
            timeline: self.timeline,
            narration: self.narration.unwrap_or_default(),
            met: self.judge.met,
            warnings: self.judge.warnings,
            reached,
            owed: self.owed,
            unmet: self.judge.unmet,
            violation: self.violation,
        }
    }
}

/// The results of an observer.
pub(crate) struct Seen {
    pub(crate) hasher: RunHasher,
    pub(crate) timeline: Timeline,
    pub(crate) narration: Narration,
    /// Number of expectations that were met.
    pub(crate) met: usize,
    pub(crate) unmet: Vec<Unmet>,
    /// Warnings about the met ones.
    pub(crate) warnings: Vec<Warning>,
    /// For each expectation, the time at which what it waits for came true. Empty if such times
    /// were not wanted.
    pub(crate) reached: Vec<Option<Time>>,
    pub(crate) owed: Owed,
    pub(crate) violation: Option<Violation>,
}
