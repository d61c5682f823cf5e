//! The observer of a run: safety rules, expectations, timeline, history and digest.

mod inspection;
mod timing;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use villein_core::command::{Command, Reply};
use villein_core::event::{MemberEventKind, MemberInfo, QueryEvent, ShutdownReason, UserEvent};
use villein_core::io::{Activity, RequestId};
use villein_core::log::Log;
use villein_core::types::Name;
use villein_core::{Level, Node, Output, Stimulus, Time};
use villein_page::Process;

use crate::check::expectations::{Judge, Unmet};
use crate::check::{Broken, Checkers, Remembered};
use crate::draw::{Draw, Purpose};
use crate::record::history::{History, SpreadId};
use crate::record::tapes::{Given, Tapes};
use crate::record::timeline::{Entry, EntrySink, Place, Timeline};
use crate::record::trace::Trace;
use crate::record::words;
use crate::scenario::{Expectation, HostId, Scenario, Step, Verb};
use crate::world::agenda::Agenda;
use crate::world::deliveries::{Deliveries, Owed};
use crate::world::handlers::Exit;
use crate::world::meter::Meter;
use crate::world::network::CHECKSUM;
use crate::world::scene::Scene;
use crate::world::verdicts::Verdict;

/// Largest cluster in which every member list is checked after every input.
const SMALL: usize = 16;
/// Maximum number of checked nodes in a large cluster, because the state kept per node grows with
/// the cluster.
const WATCHED: usize = 256;
/// Maximum number of member entries kept for all checked nodes together.
const WATCHED_MEMBERS: usize = 655_360;

/// The first broken rule, with its time in nanoseconds and the node.
pub(crate) type Failure = (u64, Option<HostId>, Broken);

/// Sees all that happens and changes nothing.
pub(crate) struct Observer<'a> {
    scenario: &'a Scenario,
    trace: Trace,
    checkers: Checkers,
    deliveries: Deliveries,
    /// The counts at the last verdict on `delivered`.
    owed: Owed,
    judge: Judge<'a>,
    timeline: Timeline,
    /// Set if a report is requested.
    history: Option<&'a mut History>,
    /// Receives each timeline entry as it is added.
    entries: Option<EntrySink<'a>>,
    tapes: Option<&'a mut Tapes>,
    check_every: u64,
    /// Every n-th node is checked.
    watch_every: usize,
    /// True times at which a process last reported that a member joined.
    joined: BTreeMap<HostId, BTreeMap<Name, u64>>,
    /// True times since which a node has not listed a process that lists the node. The key is the
    /// node, then the process.
    evicted: BTreeMap<(HostId, HostId), u64>,
    /// Counters of a measurement. If set, nothing is checked or hashed, and nodes are not restored
    /// from checkpoints.
    meter: Option<Meter>,
    /// For each host, `true` if it runs the model of HashiCorp's agent. No safety rule applies there.
    is_model: Vec<bool>,
    /// The members whose addresses the timeline shows, because they are not always their own.
    movers: BTreeSet<Name>,
    /// The hosts whose processes have other names, each with the host that has this name.
    guests: BTreeMap<HostId, HostId>,
    /// Set if the times are wanted at which expectations come true: `true` after something has
    /// happened that can change a member list.
    has_changed: Option<bool>,
    broken: Option<Failure>,
}

impl<'a> Observer<'a> {
    /// Creates the observer of a run. Outputs in `window` are kept as text.
    pub(crate) fn new(
        scenario: &'a Scenario,
        seed: u64,
        window: Option<(u64, u64)>,
        history: Option<&'a mut History>,
    ) -> Self {
        let count = scenario.nodes.len();
        let judge = Judge::new(scenario);
        let mut key = Draw::new(seed, Purpose::Digest);
        Self {
            scenario,
            trace: Trace::new((key.next(), key.next()), window),
            checkers: Checkers::new(&judge.names),
            deliveries: Deliveries::new(scenario),
            owed: Owed::default(),
            judge,
            timeline: Timeline::new(),
            history,
            entries: None,
            tapes: None,
            check_every: if count <= SMALL { 1 } else { count as u64 * 4 },
            watch_every: count
                .div_ceil(WATCHED)
                .max(count * count / WATCHED_MEMBERS)
                .max(1),
            joined: BTreeMap::new(),
            evicted: BTreeMap::new(),
            meter: None,
            is_model: vec![false; count],
            movers: scenario.movers(),
            guests: BTreeMap::new(),
            has_changed: None,
            broken: None,
        }
    }

    /// Passes each timeline entry on from now on. If `all` is set, also those so far.
    pub(crate) fn pass_on(&mut self, mut entries: Option<EntrySink<'a>>, all: bool) {
        if let Some(entries) = entries.as_mut().filter(|_| all) {
            let so_far = self.timeline.entries().iter();
            so_far.for_each(|(at, entry)| entries(*at, entry));
        }
        self.entries = entries;
    }

    /// Keeps the entries before the first mistake, even if the timeline is full by then.
    pub(crate) const fn follow_timeline(&mut self) {
        self.timeline.follow();
    }

    /// Records each process that starts from now on.
    pub(crate) fn record_to(&mut self, tapes: Option<&'a mut Tapes>) {
        self.tapes = tapes;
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
    pub(crate) fn begin(&mut self, scene: Scene<'_>) {
        self.timeline.clear();
        self.judge.clear();
        if self.measures() {
            self.measure(Meter::default());
        }
        if let Some(history) = &mut self.history {
            history.begin();
            self.look_at_all(scene);
        }
    }

    /// Returns `true` if the safety rules are checked at this node.
    pub(crate) const fn watches(&self, host: HostId) -> bool {
        host.index().is_multiple_of(self.watch_every)
    }

    /// Returns the first broken rule.
    pub(crate) const fn broken(&self) -> Option<&Failure> {
        self.broken.as_ref()
    }

    /// Records a broken rule, which ends the run. Only the first one counts.
    pub(crate) fn fail(&mut self, agenda: &Agenda, host: Option<HostId>, broken: Broken) {
        self.broken
            .get_or_insert_with(|| (agenda.time(), host, broken));
    }

    /// Records the broken rule that a check of a node has found.
    pub(crate) fn check(&mut self, agenda: &Agenda, host: HostId, checked: Result<(), Broken>) {
        if let Err(broken) = checked
            && !self.is_model[host.index()]
        {
            self.fail(agenda, Some(host), broken);
        }
    }

    /// Records that a process starts.
    pub(crate) fn started(&mut self, scene: Scene<'_>, host: HostId) {
        let state = &scene.hosts[host];
        let node = &self.scenario.nodes[host.index()];
        self.checkers.start(
            host,
            state.name().clone(),
            state.disk().incarnation(),
            node.serf.coalesce.is_some(),
            node.swim.lifeguard.awareness_max,
        );
        self.is_model[host.index()] = state.core().is_none();
        match self
            .judge
            .places
            .get(state.name())
            .filter(|owner| **owner != host)
        {
            Some(&owner) => self.guests.insert(host, owner),
            None => self.guests.remove(&host),
        };
        self.judge.runs(scene.agenda.time(), host);
        self.deliveries.started(scene, host);
        self.process(scene, host);
        if let (Some(tapes), Some(node)) = (&mut self.tapes, state.core()) {
            tapes.begin(host, node, (scene.agenda.now(), state.last_at()));
        }
    }

    /// Records that a process ends.
    pub(crate) fn stopped(&mut self, scene: Scene<'_>, host: HostId, exit: Exit) {
        self.deliveries.stopped(scene, host, exit);
        self.note_change();
        self.joined.remove(&host);
        self.process(scene, host);
    }

    /// Records an input before a node handles it.
    pub(crate) fn input(&mut self, host: HostId, at: Time, given: &Given<'_>) {
        let stimulus = match given {
            Given::Stimulus(stimulus) => stimulus,
            Given::Request(..) => &Stimulus::Tick,
        };
        if let Stimulus::Command { id, command } = stimulus {
            let is_query = matches!(command, Command::Query(_));
            self.checkers.command(host, *id, is_query);
            self.judge.command(host, *id, command);
        }
        self.deliveries.input(host, stimulus);
        if let Some(tapes) = &mut self.tapes {
            tapes.input(host, at, given);
        }
    }

    /// Records the outputs of a node for one input.
    pub(crate) fn outputs(
        &mut self,
        scene: Scene<'_>,
        (host, at): (HostId, Time),
        deadline: Option<Time>,
        outputs: &[Output],
    ) {
        if !self.measures() {
            let agenda = scene.agenda;
            let notes = scene.hosts[host].core().map_or(&[][..], Node::notes);
            let checked = self.checkers.deadline(at, deadline);
            self.check(agenda, host, checked);
            self.trace.record(agenda.now(), host, outputs);
            self.note_outputs(outputs);
            if let Some(tapes) = &mut self.tapes {
                tapes.outputs(host, outputs, notes);
            }
            self.deliveries.outputs(scene, host, outputs);
            for note in notes {
                self.trace.note(note);
                self.line(scene, host, note.level(), note);
            }
        }
    }

    /// Looks at a node after an input, if that is due.
    pub(crate) fn handled(&mut self, scene: Scene<'_>, host: HostId) {
        let inputs = scene.hosts[host].inputs();
        if !self.measures() && inputs.is_multiple_of(self.check_every) {
            if self.is_model[host.index()] {
                self.look_at_model(scene, host);
            } else {
                self.look_at_node(scene, host);
            }
        } else if let Some(history) = &self.history
            && history.is_due(scene.agenda.now(), host)
        {
            self.members(scene, host);
        }
    }

    /// Shows the member list of a model to the expectations and the history.
    fn look_at_model(&mut self, scene: Scene<'_>, host: HostId) {
        let now = scene.agenda.time();
        if let Some(node) = scene.hosts[host]
            .node()
            .filter(|_| self.judge.wants_view(now, host))
        {
            self.judge.view(now, host, &node.members());
        }
        self.members(scene, host);
    }

    /// Records the member list of a node in the history.
    fn members(&mut self, scene: Scene<'_>, host: HostId) {
        if let (Some(history), Some(node)) = (&mut self.history, scene.hosts[host].node()) {
            history.view(scene.agenda.time(), host, &node.members(), node.health());
        }
    }

    /// Records the state of a process in the history.
    pub(crate) fn process(&mut self, scene: Scene<'_>, host: HostId) {
        if let Some(history) = &mut self.history {
            let state = &scene.hosts[host];
            let process = match (state.node(), state.runs()) {
                (None, _) => Process::Down,
                (Some(_), true) => Process::Up,
                (Some(_), false) => Process::Frozen,
            };
            history.process(scene.agenda.time(), host, state.name(), process);
        }
    }

    /// Records every process and its member list, so that the history matches a verdict of this
    /// moment.
    pub(crate) fn look_at_all(&mut self, scene: Scene<'_>) {
        if let Some(history) = &mut self.history {
            history.reach(scene.agenda.time());
            for host in self.scenario.hosts() {
                self.process(scene, host);
                self.members(scene, host);
            }
        }
    }

    /// Records a datagram that a node sends.
    pub(crate) fn datagram(
        &mut self,
        agenda: &Agenda,
        host: HostId,
        activity: Activity,
        bytes: &[u8],
    ) {
        if let Some(meter) = &mut self.meter {
            meter.datagram(activity, bytes);
        }
        let most = self.scenario.nodes[host.index()].swim.packet_bytes + CHECKSUM;
        let checked = self.checkers.datagram(bytes.len(), most);
        self.check(agenda, host, checked);
        if let Some(history) = &mut self.history {
            history.sent(agenda.time(), 1, bytes.len(), 0);
        }
    }

    /// Records a write to a stream. `is_open` is `false` if the stream has ended meanwhile.
    pub(crate) fn written(&mut self, agenda: &Agenda, bytes: usize, is_open: bool) {
        if let Some(meter) = &mut self.meter {
            meter.frames += 1;
            meter.bytes += bytes as u64;
        }
        if let Some(history) = self.history.as_mut().filter(|_| is_open) {
            history.sent(agenda.time(), 0, 0, bytes);
        }
    }

    /// Records a log record of a node.
    pub(crate) fn log(&mut self, scene: Scene<'_>, host: HostId, log: &Log) {
        let agenda = scene.agenda;
        // In a large cluster, the next check of this node may never come.
        if let Log::Defect(_) = log {
            let (rule, seen) = ("the node's own invariants hold", log.to_string());
            self.fail(agenda, Some(host), Broken { rule, seen });
        }
        if let Some(meter) = &mut self.meter {
            meter.suspicions += u64::from(matches!(log, Log::Suspect(_)));
            return;
        }
        if let (Log::Suspect(name), Some(node)) = (log, scene.hosts[host].node())
            && self.judge.wants_view(agenda.time(), host)
        {
            self.judge
                .view_member(agenda.time(), host, name, node.member(name).as_ref());
        }
        if let (Some(history), Log::Suspect(name)) = (&mut self.history, log)
            && let Some(clue) = scene.explain(host, name)
        {
            history.explain(agenda.time(), host, name, clue);
        }
        self.line(scene, host, log.level(), log);
    }

    /// Records a line of a node's log.
    fn line(&mut self, scene: Scene<'_>, host: HostId, level: Level, line: &dyn Display) {
        self.judge.log(scene.agenda.time(), host, line);
        if self.scenario.logs.is_some_and(|least| level >= least) {
            let text = match scene.hosts[host].ahead() {
                0 => format!("[{level}] {line}"),
                ahead => format!("(its clock {}) [{level}] {line}", words::jump(ahead)),
            };
            self.record(scene.agenda, Entry::Log { host, text });
        }
    }

    /// Records and checks a member event.
    pub(crate) fn member_event(
        &mut self,
        scene: Scene<'_>,
        host: HostId,
        kind: MemberEventKind,
        member: MemberInfo,
    ) {
        let (agenda, state) = (scene.agenda, &scene.hosts[host]);
        if let Some(meter) = &mut self.meter {
            return meter.events.push((agenda.now(), host, kind, member.name));
        }
        if self.watches(host) && !self.is_model[host.index()] {
            match kind {
                MemberEventKind::Failed if let Some(reach) = scene.reach(host, &member) => {
                    let interval = self.scenario.nodes[host.index()].swim.probe_interval;
                    let checked = self.checkers.failed(&member.name, reach, interval);
                    self.check(scene.agenda, host, checked);
                }
                MemberEventKind::Reap => self.check_reap(scene, host, &member.name),
                _ => {}
            }
            let checked = self.checkers.event(host, kind, &member.name, member.status);
            self.check(agenda, host, checked);
        }
        let name = member.name;
        if kind == MemberEventKind::Join && self.scenario.has_attacker() {
            let joined = self.joined.entry(host).or_default();
            joined.insert(name.clone(), agenda.now());
        }
        let own = name == *state.name();
        let now = agenda.time();
        self.judge.event(now, host, kind, &name, own);
        if let Some(node) = state.node() {
            if self.judge.wants_view(now, host) {
                self.judge
                    .view_member(now, host, &name, node.member(&name).as_ref());
            }
            if let Some(history) = &mut self.history {
                history.member(now, host, &name, node.member(&name).as_ref());
            }
        }
        if own {
            return;
        }
        // The entry is built only if it is kept, because a large cluster has millions.
        if self.history.is_some() || self.entries.is_some() || self.timeline.has_room() {
            let clue = (kind == MemberEventKind::Failed).then(|| scene.explain(host, &name));
            let place = self
                .movers
                .contains(&name)
                .then(|| Box::new(Place::new(self.scenario, &name, member.addr.socket_addr())));
            let (name, clue) = (name.to_string(), clue.flatten().map(Box::new));
            self.record(
                agenda,
                Entry::Member {
                    host,
                    kind,
                    name,
                    place,
                    clue,
                },
            );
        } else {
            self.timeline.leave_out();
        }
    }

    /// Checks that a member was not forgotten before its timeout. Skipped if the scenario prunes
    /// members or has an attacker with the key.
    fn check_reap(&mut self, scene: Scene<'_>, host: HostId, name: &Name) {
        let prunes = |Step { verb, .. }: &Step| {
            matches!(verb, Verb::Forge { key: true, .. })
                || matches!(
                    verb.command(),
                    Some(Command::ForceLeave { prune: true, .. })
                )
        };
        if self.scenario.steps.iter().any(prunes) {
            return;
        }
        let serf = &self.scenario.nodes[host.index()].serf;
        let remembered = Remembered {
            failed: serf.reconnect_timeout,
            left: serf.tombstone_timeout,
        };
        let at = scene.hosts[host].local(scene.agenda.now());
        let checked = self.checkers.reaped(host, at, name, remembered);
        self.check(scene.agenda, host, checked);
    }

    /// Records and checks a user event that a node receives.
    pub(crate) fn user_event(&mut self, agenda: &Agenda, host: HostId, event: &UserEvent) {
        if let Some(meter) = &mut self.meter {
            return meter.heard.push((agenda.now(), host, event.ltime));
        }
        let checked = self.checkers.user_event(host, event);
        self.check(agenda, host, checked);
        self.judge.user_event(agenda.time(), host, event);
        let [name, payload] = [&*event.name, &*event.payload].map(String::from_utf8_lossy);
        let text = words::event(&name, &payload);
        self.received(agenda, host, (event.ltime, None), text);
    }

    /// Records and checks a query that a node receives.
    pub(crate) fn query(&mut self, agenda: &Agenda, host: HostId, query: &QueryEvent) {
        let checked = self.checkers.asked(host, query.key);
        self.check(agenda, host, checked);
        self.judge.asked(agenda.time(), host, &query.name);
        let text = format!("query {}", String::from_utf8_lossy(&query.name));
        self.received(agenda, host, (query.key.ltime, Some(query.key.id)), text);
    }

    /// Adds a user event or a query to the history and the timeline.
    fn received(&mut self, agenda: &Agenda, host: HostId, id: SpreadId, text: String) {
        if let Some(history) = &mut self.history {
            history.hear(agenda.time(), host, id, &text);
        }
        self.record(agenda, Entry::Received { host, text });
    }

    /// Records that a node asks to be stopped. Expectations do not count it if an attacker can be
    /// the reason, but then the node must have been out of touch with most members.
    pub(crate) fn shutdown(&mut self, scene: Scene<'_>, host: HostId, reason: ShutdownReason) {
        if self.scenario.has_attacker() {
            let checked = scene.outvoted(host, self.joined.get(&host));
            self.check(scene.agenda, host, checked);
        } else {
            self.judge.shutdown(scene.agenda.time(), host);
        }
        self.record(scene.agenda, Entry::Shutdown { host, reason });
    }

    /// Checks that every member that has long been reachable keeps its place in the member lists.
    pub(crate) fn check_present(&mut self, scene: Scene<'_>) {
        if self.broken.is_none()
            && let Some((host, broken)) = scene.missing(&mut self.evicted)
        {
            self.fail(scene.agenda, Some(host), broken);
        }
    }

    /// Checks a reply to a command. Acknowledged tags must be on the disk. That is skipped during a
    /// backlog, because the node may not have read yet that newer tags were stored.
    pub(crate) fn reply(&mut self, scene: Scene<'_>, host: HostId, id: RequestId, reply: &Reply) {
        let (agenda, state) = (scene.agenda, &scene.hosts[host]);
        if let (Some(meter), Reply::Why(diagnosis)) = (&mut self.meter, reply) {
            meter.diagnosis = Some(diagnosis.clone());
        }
        self.judge.answer(agenda.time(), host, id, reply);
        let checked = self.checkers.reply(host, id, reply);
        self.check(agenda, host, checked);
        if let Some(node) = state.core().filter(|_| !state.has_backlog()) {
            let checked = self
                .checkers
                .tags_set(reply, &node.tags(), state.disk().tags());
            self.check(agenda, host, checked);
        }
    }

    /// Records the text of a command and its reply. The nodes that receive a user event add their
    /// own timeline entries.
    pub(crate) fn answered(&mut self, agenda: &Agenda, host: HostId, text: String, shown: bool) {
        self.judge.reply(agenda.time(), host, &text);
        if shown {
            self.record(agenda, Entry::Reply { host, text });
        }
    }

    /// Adds a timeline entry.
    pub(crate) fn record(&mut self, agenda: &Agenda, entry: Entry) {
        let now = agenda.time();
        if let Some(history) = &mut self.history {
            history.record(now, entry.clone());
        }
        if !entry.is_shown(self.scenario, &self.guests) {
            return;
        }
        if let Some(entries) = &mut self.entries {
            entries(now, &entry);
        }
        if self.timeline.is_following() && self.judge.has_mistake() {
            self.timeline.stop_following();
        }
        self.timeline.add(now, entry);
    }

    /// Records the running processes and their member lists when a window opens or closes.
    pub(crate) fn look_at_window(&mut self, scene: Scene<'_>, expect: usize) {
        let now = scene.agenda.time();
        let never = matches!(
            self.scenario.expects[expect].what,
            Expectation::NeverSees(_)
        );
        for host in self.scenario.hosts() {
            if let Some(node) = scene.hosts[host].node() {
                self.judge.runs(now, host);
                if never {
                    self.judge.view(now, host, &node.members());
                }
            }
        }
    }

    /// Judges an expectation.
    pub(crate) fn judge(&mut self, scene: Scene<'_>, expect: usize) {
        self.look_at_all(scene);
        self.look_at_window(scene, expect);
        self.time_expectation(scene, expect);
        self.judge.watches[expect].is_judged = true;
        if matches!(self.scenario.expects[expect].what, Expectation::Delivered) {
            (self.owed, _) = self.deliveries.owed(scene);
        }
        match Verdict::on(scene, (&self.judge, &self.deliveries), expect) {
            None => self.judge.met += 1,
            Some(unmet) => self.judge.unmet.push(unmet),
        }
    }

    /// Returns the results.
    pub(crate) fn finish(self) -> Seen {
        let timed = self.judge.watches.iter().filter(|_| self.is_timed());
        let reached = timed.map(|watch| watch.reached).collect();
        Seen {
            trace: self.trace,
            timeline: self.timeline,
            met: self.judge.met,
            reached,
            owed: self.owed,
            unmet: self.judge.unmet,
            broken: self.broken,
        }
    }
}

/// The results of an observer.
pub(crate) struct Seen {
    pub(crate) trace: Trace,
    pub(crate) timeline: Timeline,
    /// Number of expectations that were met.
    pub(crate) met: usize,
    pub(crate) unmet: Vec<Unmet>,
    /// For each expectation, the time at which what it waits for came true.
    pub(crate) reached: Vec<Option<u64>>,
    pub(crate) owed: Owed,
    pub(crate) broken: Option<Failure>,
}
