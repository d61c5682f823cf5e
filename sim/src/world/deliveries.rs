//! The expectation `delivered`: events and responses that must arrive, and events that must not.
//!
//! It follows the table of replays in docs/operators/events-and-queries.md. Only Villein's processes
//! are checked, and none if an attacker has the key, because forged clocks can hide any event.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use villein_core::limits::SEEN_TIMES;
use villein_core::{Command, Event, Log, Name, Node, Note, Output, Reply, RequestId, Status};
use villein_core::{CommandError, MemberEventKind, Stimulus, StreamEvent, Wire, snapshot};

use crate::scenario::{Expectation, HostId, Scenario, Verb};
use crate::units::{Seconds, join};
use crate::world::losses::{EventId, Sent, id_of};
use crate::world::scene::Scene;

/// The deliveries of a run.
#[derive(Default)]
pub(crate) struct Deliveries {
    is_on: bool,
    processes: BTreeMap<HostId, Process>,
    /// The names of events that may be coalesced.
    coalesced: BTreeSet<Box<[u8]>>,
    sent: Sent,
    /// The first event that was handled although it had to be skipped, or the first incomplete query.
    mistake: Option<String>,
}

/// The observations of one process.
#[derive(Default)]
struct Process {
    started: u64,
    /// Set if its snapshot tells which events it has missed.
    has_snapshot: bool,
    has_contact: bool,
    /// Its event clock at the start.
    first_clock: u64,
    /// Set once its first join attempt has ended.
    has_tried_join: bool,
    /// Its event clock after the last input.
    clock: u64,
    /// It may skip the events below this Lamport time.
    may_skip: u64,
    /// The highest event clock of any process at its first contact, if it has no snapshot. Even a
    /// replay goes back only one window from there.
    past: u64,
    /// It must skip the events of others below this one.
    must_skip: u64,
    /// Set if all other processes listed its name at its start, and none has forgotten it.
    was_known: bool,
    /// The running joins of operators, and whether they replay.
    joins: BTreeMap<RequestId, bool>,
    /// Set during a join that began before the first contact.
    is_in_first_join: bool,
    input: Input,
    handled: BTreeSet<EventId>,
    /// The highest Lamport time that it has handled of each name that may be coalesced.
    newest: BTreeMap<Box<[u8]>, u64>,
    /// The Lamport times that it has reported as missed.
    reported: Vec<RangeInclusive<u64>>,
    /// Its running queries to all members.
    queries: BTreeMap<RequestId, Asked>,
}

/// The kind of the current input.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Input {
    #[default]
    Other,
    OwnEvent,
    Inbound,
    Outbound,
}

#[derive(Default)]
struct Asked {
    name: String,
    started: u64,
    /// The asker's query clock just after the start.
    clock: u64,
    /// The members that can be expected to respond and have not.
    missing: BTreeMap<Name, HostId>,
}

impl Deliveries {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let mut expects = scenario.expects.iter();
        let mut verbs = scenario.steps.iter().map(|step| &step.verb);
        Self {
            is_on: expects.any(|expect| matches!(expect.what, Expectation::Delivered))
                && !verbs.any(|verb| matches!(verb, Verb::Forge { key: true, .. })),
            sent: Sent::new(scenario),
            ..Self::default()
        }
    }

    /// Records that a process starts.
    pub(crate) fn started(&mut self, scene: Scene<'_>, host: HostId) {
        self.processes.remove(&host);
        let state = &scene.hosts[host];
        let Some(node) = state.core().filter(|_| self.is_on) else {
            return;
        };
        let has_snapshot = node.config().serf.snapshot.is_some_and(|config| {
            let book = snapshot::parse(state.disk().snapshot(), config.rejoin_after_leave).book;
            let mut members = book.alive().chain(book.failed());
            members.any(|(name, _)| name != state.name())
        });
        let clock = node.stats().event_time.0;
        // This process knows nobody yet, and may become the first contact of others.
        for other in self.processes.values_mut() {
            other.was_known = false;
        }
        let running = self.processes.keys();
        let mut others = running.filter_map(|&other| scene.hosts[other].core());
        let process = Process {
            was_known: others.all(|it| it.member(state.name()).is_some()),
            started: scene.agenda.now(),
            has_snapshot,
            first_clock: clock,
            clock,
            may_skip: clock,
            must_skip: clock,
            ..Process::default()
        };
        self.processes.insert(host, process);
    }

    /// Records an input before the node handles it.
    pub(crate) fn input(&mut self, host: HostId, stimulus: &Stimulus<'_>) {
        if let Stimulus::Command { command, .. } = stimulus
            && let Command::UserEvent {
                name,
                coalesce: true,
                ..
            } = command
        {
            self.coalesced.insert(name.clone());
        }
        let Some(process) = self.processes.get_mut(&host) else {
            return;
        };
        process.input = Input::Other;
        match stimulus {
            Stimulus::Stream {
                id,
                event: StreamEvent::Bytes(_),
            } => {
                process.input = if id.is_ours() {
                    Input::Outbound
                } else {
                    Input::Inbound
                };
            }
            Stimulus::Command { id, command } => match command {
                Command::UserEvent { .. } => process.input = Input::OwnEvent,
                Command::Join { replay, .. } => _ = process.joins.insert(*id, *replay),
                Command::Leave => process.allow_missed(),
                Command::Query(question) if question.filters.is_empty() => {
                    let name = String::from_utf8_lossy(&question.name).into();
                    process.queries.insert(
                        *id,
                        Asked {
                            name,
                            ..Asked::default()
                        },
                    );
                }
                _ => {}
            },
            _ => {}
        }
    }

    /// Records the outputs of that input.
    pub(crate) fn outputs(&mut self, scene: Scene<'_>, host: HostId, outputs: &[Output]) {
        let (Some(process), Some(node)) = (self.processes.get_mut(&host), scene.hosts[host].core())
        else {
            return;
        };
        if matches!(process.input, Input::Inbound | Input::Outbound) {
            let is_gossip =
                |it: &Output| matches!(it, Output::Log(log) if matches!(**log, Log::Message(..)));
            let replay = scene.scenario.nodes[host.index()].options.replay;
            let had_contact = process.has_contact;
            process.after_stream(node, replay, outputs.iter().any(is_gossip));
            let is_first_contact = process.has_contact && !had_contact;
            if is_first_contact && !process.has_history() {
                let nodes = scene.hosts.iter().filter_map(|it| it.core());
                let clock = nodes.map(|it| it.stats().event_time.0).max();
                // A clock that jumps makes later events look older than this contact.
                process.past = clock.filter(|_| !self.sent.has_jumps).unwrap_or(u64::MAX);
            }
            if is_first_contact || (process.input == Input::Outbound && !process.joins.is_empty()) {
                // It now rejects the queries before its peer's latest, to prevent replays (U-62).
                // Its own clock is an upper bound for the peer's.
                self.excuse(host, |asked| asked.clock < node.stats().query_time.0);
            }
        }
        for output in outputs {
            let mistake = match output {
                Output::Event(event) => self.on_event(scene, host, event),
                Output::Reply { id, reply } => self.on_reply(scene, (host, *id), reply),
                Output::Log(log) => self.on_log(host, log),
                _ => None,
            };
            self.mistake = self.mistake.take().or(mistake);
        }
        for note in node.notes() {
            let mistake = self.on_note(scene, host, note);
            self.mistake = self.mistake.take().or(mistake);
        }
    }

    fn on_note(&mut self, scene: Scene<'_>, host: HostId, note: &Note) -> Option<String> {
        let (process, Note::Missed(missed)) = (self.processes.get_mut(&host)?, note) else {
            return None;
        };
        let (first, last) = (missed.first.0, missed.last.0);
        process.reported.push(first..=last);
        let handled = process.handled.iter().map(|id| id.0);
        let wrong = self.sent.check(scene.agenda.now(), missed, handled)?;
        let (name, at) = (scene.scenario.name(host), Seconds(scene.agenda.time()));
        Some(format!(
            "at {at} {name} reported the events {first} to {last} as missed, {wrong}"
        ))
    }

    fn on_log(&mut self, host: HostId, log: &Log) -> Option<String> {
        let process = self.processes.get_mut(&host)?;
        match log {
            Log::Joining(..) => process.is_in_first_join = !process.has_contact,
            Log::Joined(_) => process.end_join(false),
            Log::JoinFailed(_) => process.end_join(true),
            _ => {}
        }
        None
    }

    fn on_event(&mut self, scene: Scene<'_>, host: HostId, event: &Event) -> Option<String> {
        if let Event::Members {
            kind: MemberEventKind::Reap,
            members,
        } = event
        {
            for (&other, process) in &mut self.processes {
                process.was_known &= members
                    .iter()
                    .all(|it| it.name != *scene.hosts[other].name());
            }
        }
        let (process, Event::User(event)) = (self.processes.get_mut(&host)?, event) else {
            return None;
        };
        let id = id_of(event);
        self.sent.add(&id, scene.agenda.now());
        process.clock = process.clock.max(id.0 + 1);
        let is_foreign = process.input != Input::OwnEvent && !self.coalesced.contains(&id.1);
        let mut is_outdated = false;
        if self.coalesced.contains(&id.1)
            && scene.hosts[host].core()?.config().serf.coalesce.is_some()
        {
            let newest = process.newest.entry(id.1.clone()).or_default();
            is_outdated = event.coalesce && id.0 < *newest;
            *newest = id.0.max(*newest);
        }
        let mistake = (is_outdated || (is_foreign && id.0 < process.must_skip)).then(|| {
            let (name, at) = (scene.scenario.name(host), Seconds(scene.agenda.time()));
            format!(
                "at {at} {name} handled {}, which it had to skip",
                describe(&id)
            )
        });
        process.handled.insert(id);
        mistake
    }

    fn on_reply(
        &mut self,
        scene: Scene<'_>,
        (host, id): (HostId, RequestId),
        reply: &Reply,
    ) -> Option<String> {
        // A process that is paused while it reads a query takes it for an older one.
        if *reply == Reply::Failed(CommandError::PastDeadline) {
            self.excuse(host, |_| true);
        }
        let expected = (*reply == Reply::QueryStarted).then(|| self.responders(scene, host));
        let process = self.processes.get_mut(&host)?;
        process.joins.remove(&id);
        let asked = process.queries.get_mut(&id)?;
        match reply {
            Reply::QueryStarted => {
                (asked.started, asked.missing) = (scene.agenda.now(), expected?);
                asked.clock = scene.hosts[host].core()?.stats().query_time.0;
            }
            Reply::QueryResponse { from, .. } => _ = asked.missing.remove(from),
            Reply::QueryDone => {
                let asked = process.queries.remove(&id)?;
                return self.incomplete(scene, host, &asked);
            }
            _ => {}
        }
        None
    }

    /// Stops expecting a response from `host` to the running queries that `is_excused` selects.
    fn excuse(&mut self, host: HostId, is_excused: impl Fn(&Asked) -> bool) {
        let processes = self.processes.values_mut();
        for asked in processes.flat_map(|it| it.queries.values_mut()) {
            if is_excused(asked) {
                asked.missing.retain(|_, other| *other != host);
            }
        }
    }

    /// Returns the members that an asker lists, unless its query clock was behind theirs before this
    /// query advanced it. They may reject the query as old then. A process that has only
    /// memberlist's encoding may be unable to read the query until it has told the others so.
    fn responders(&self, scene: Scene<'_>, asker: HostId) -> BTreeMap<Name, HostId> {
        let clock = |host: HostId| scene.hosts[host].core().map(|it| it.stats().query_time);
        let can_read = |it: &Node| it.has_contact() || it.config().wire != Wire::Memberlist;
        let hosts = self.processes.keys().copied();
        let hosts = hosts.filter(|&host| scene.hosts[host].core().is_some_and(can_read));
        hosts
            .filter(|&host| host != asker && scene.lists(asker, host) && clock(host) < clock(asker))
            .map(|host| (scene.hosts[host].name().clone(), host))
            .collect()
    }

    /// Names the members that did not respond to a query, although their process is well older than
    /// it and the asker could reach them during its second half.
    fn incomplete(&self, scene: Scene<'_>, asker: HostId, asked: &Asked) -> Option<String> {
        let (node, took) = (
            scene.hosts[asker].core()?,
            scene.agenda.now() - asked.started,
        );
        let is_due = |name: &Name, host: HostId| {
            let answer = scene.scenario.nodes[host.index()]
                .answers
                .get(&asked.name)?;
            let reach = scene.reach(asker, &node.member(name)?.info)?;
            let is_old = self.processes.get(&host)?.started + took / 2 <= asked.started;
            let is_quick = answer.exit == 0 && answer.after.longest() < took / 8;
            let is_reached = reach.directly >= Duration::from_nanos(took / 2);
            Some(is_old && is_quick && is_reached && scene.lists(asker, host))
        };
        let missing = asked
            .missing
            .iter()
            .filter(|(name, host)| is_due(name, **host) == Some(true));
        let names = Some(join(missing.map(|(name, _)| name.to_string()), ", "))
            .filter(|it| !it.is_empty())?;
        let (asker, at) = (scene.scenario.name(asker), Seconds(scene.agenda.time()));
        Some(format!(
            "at {at} the query {} of {asker} ended without answers from {names}",
            asked.name
        ))
    }

    /// Returns the first mistake, or else the first event that members have missed, with all of them.
    pub(crate) fn problem(&self, scene: Scene<'_>) -> Option<String> {
        let is_member = |host: HostId| {
            let state = &scene.hosts[host];
            state.runs()
                && state
                    .core()
                    .is_some_and(|it| it.status(state.name()) == Status::Alive)
        };
        let members = Vec::from_iter(self.processes.iter().filter(|(host, _)| is_member(**host)));
        let events = BTreeSet::from_iter(members.iter().flat_map(|(_, it)| &it.handled));
        let is_due = |id: &&EventId| !self.coalesced.contains(&id.1);
        let kept_since = self.sent.kept_since(scene.agenda.now());
        let missed = |id: &EventId| {
            let (holders, others): (Vec<_>, Vec<_>) = members
                .iter()
                .copied()
                .partition(|(_, it)| it.handled.contains(id));
            let (skipping, mut missing): (Vec<_>, Vec<_>) =
                others.into_iter().partition(|(_, it)| it.may_skip(id.0));
            if id.0 < kept_since {
                missing.retain(|(_, it)| !it.knows_of_loss(id.0));
            }
            // Members that skip an event do not pass it on, so a few holders may take long to meet.
            missing.retain(|&(&host, _)| {
                // Nor does a holder that an operator has joined since.
                let is_connected = |&(&holder, it): &(&HostId, &Process)| {
                    !it.may_skip(id.0) && scene.lists(host, holder) && scene.lists(holder, host)
                };
                skipping.len() <= holders.len() && holders.iter().any(is_connected)
            });
            let names = join(
                missing.iter().map(|(host, _)| scene.scenario.name(**host)),
                ", ",
            );
            (!missing.is_empty()).then(|| format!("{names} missed {}", describe(id)))
        };
        let mistake = self.mistake.clone();
        mistake.or_else(|| events.into_iter().filter(is_due).find_map(missed))
    }
}

impl Process {
    fn may_skip(&self, ltime: u64) -> bool {
        ltime < self.may_skip || ltime + SEEN_TIMES < self.past.min(self.clock)
    }

    /// Returns `true` if it has reported this Lamport time as missed, or cannot know of a loss there.
    fn knows_of_loss(&self, ltime: u64) -> bool {
        let next = self
            .handled
            .range((ltime, Box::default(), Box::default())..)
            .next();
        next.is_some_and(|id| id.0 == ltime) || self.reported.iter().any(|it| it.contains(&ltime))
    }

    /// Returns `true` if its snapshot lists another member or has an event clock.
    const fn has_history(&self) -> bool {
        self.has_snapshot || self.first_clock > 1
    }

    /// Lets a process with a snapshot handle the events that it missed before its start.
    fn allow_missed(&mut self) {
        if self.has_history() {
            self.must_skip = self.must_skip.min(self.first_clock);
        }
    }

    /// Handles the end of a join. One that has succeeded may have reached only this process, so
    /// the missed events are required only after a first attempt that has failed.
    fn end_join(&mut self, has_failed: bool) {
        self.allow_missed();
        let is_first = !std::mem::replace(&mut self.has_tried_join, true);
        if is_first && has_failed && self.has_history() && self.joins.is_empty() {
            self.may_skip = self.first_clock;
        }
    }

    /// Updates which events may and must be skipped, after bytes that may have ended a push/pull.
    /// With `has_gossip`, events that waited for it may have moved the clock beyond the peer's.
    fn after_stream(&mut self, node: &Node, replay: bool, has_gossip: bool) {
        let before = std::mem::replace(&mut self.clock, node.stats().event_time.0);
        let is_first = node.has_contact() && !std::mem::replace(&mut self.has_contact, true);
        let counts = !(self.has_history() && self.has_tried_join);
        let retry = node.config().serf.retry_join.as_ref().filter(|_| counts);
        let is_outbound = self.input == Input::Outbound;
        let operator = |replay| self.joins.values().any(|&it| it == replay);
        let skips = !replay
            && !retry.is_some_and(|retry| retry.replay)
            && (!self.has_history() || retry.is_some() || operator(false));
        let is_blank = self.is_in_first_join && is_outbound && before <= 1;
        if (skips && (is_first || is_blank)) || (is_outbound && operator(false)) {
            self.may_skip = self.clock;
        }
        if is_blank && !self.has_history() {
            self.past = self.past.max(self.clock);
        }
        let is_ours = is_outbound || self.was_known;
        // A snapshot that lists nobody may still have a clock.
        let is_sure = self.may_skip == self.clock && (self.must_skip <= 1 || retry.is_some());
        if operator(true) {
            self.must_skip = 0;
        } else if skips && is_first && is_ours && is_sure && !has_gossip && self.clock > before {
            self.must_skip = self.clock;
        }
    }
}

fn describe((ltime, name, payload): &EventId) -> String {
    let [name, payload] =
        [name, payload].map(|it| String::from_utf8_lossy(&it[..it.len().min(40)]));
    format!(
        "the {} (time {ltime})",
        crate::record::words::event(&name, &payload)
    )
}
