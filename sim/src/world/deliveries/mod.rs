//! The expectation `delivered`: events and responses that must arrive, and events and reports that
//! must not.
//!
//! This file routes what happens to the records: the accepted events (`accepted.rs`), what each host
//! has done with them (`receiver.rs`), and the queries (`queries.rs`). A wrong delivery or report is
//! a mistake at once. Missing deliveries are found when the expectation is due (`owed.rs`).

mod accepted;
mod owed;
mod queries;
mod receiver;

use std::collections::BTreeMap;

use villein_core::{Event, MemberEventKind, Node, Note, Output, Stimulus, StreamEvent, snapshot};

use crate::scenario::{Expectation, HostId, Scenario, Verb};
use crate::units::Seconds;
use crate::world::handlers::Exit;
use crate::world::scene::Scene;

use self::accepted::{Accepted, EventId};
pub use self::owed::Owed;
use self::queries::Queries;
use self::receiver::{Direction, Receiver};

/// The deliveries of a run.
#[derive(Default)]
pub(crate) struct Deliveries {
    is_on: bool,
    has_keyed_attacker: bool,
    accepted: Accepted,
    /// The hosts on which a process has run.
    receivers: BTreeMap<HostId, Receiver>,
    queries: Queries,
    /// Set if the current input has bytes of a stream.
    stream: Option<Direction>,
    /// The first wrong delivery, wrong report or incomplete query.
    mistake: Option<String>,
}

impl Deliveries {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let mut expects = scenario.expects.iter();
        let is_keyed = |verb: &Verb| matches!(verb, Verb::Forge { key: true, .. });
        Self {
            is_on: expects.any(|expect| matches!(expect.what, Expectation::Delivered)),
            has_keyed_attacker: scenario.verbs().any(is_keyed),
            accepted: Accepted::new(scenario),
            ..Self::default()
        }
    }

    /// Returns the first mistake, or else the first event that hosts have missed.
    pub(crate) fn problem(&self, scene: Scene<'_>) -> Option<String> {
        let mistake = self.mistake.clone().filter(|_| !self.has_keyed_attacker);
        mistake.or_else(|| self.owed(scene).1)
    }

    /// Records that a process starts.
    pub(crate) fn started(&mut self, scene: Scene<'_>, host: HostId) {
        if !self.is_on {
            return;
        }
        self.queries.on_start(scene, host);
        let state = &scene.hosts[host];
        let Some(node) = state.node() else { return };
        let file = state.disk().snapshot();
        let has_members = node.config().serf.snapshot.is_some_and(|config| {
            let book = snapshot::parse(file, config.rejoin_after_leave).book;
            let mut members = book.alive().chain(book.failed());
            members.any(|(name, _)| name != state.name())
        });
        // This process knows nobody yet, and may become the first contact of others.
        for other in self.receivers.values_mut() {
            other.process.was_known = false;
        }
        let others = self.receivers.keys().filter(|&&other| other != host);
        let mut others = others.filter_map(|&other| scene.hosts[other].core());
        let was_known = others.all(|it| it.member(state.name()).is_some());
        let receiver = self.receivers.entry(host).or_default();
        receiver.start(scene.agenda.now(), node.event_clock(), has_members, file);
        receiver.process.was_known = was_known;
    }

    /// Records that a process has ended.
    pub(crate) fn stopped(&mut self, scene: Scene<'_>, host: HostId, exit: Exit) {
        let Some(receiver) = self.receivers.get_mut(&host) else {
            return;
        };
        let is_hit = |is_fault: fn(&Verb) -> bool| {
            let mut verbs = scene.scenario.verbs();
            verbs.any(|verb| is_fault(verb) && verb.nodes().contains(&host))
        };
        let is_late =
            |verb: &Verb| matches!(verb, Verb::Pause(_) | Verb::Cpu { .. } | Verb::Stall { .. });
        let now = scene.agenda.now();
        // These faults can keep a process from writing its snapshot for any time.
        let saved_at = if is_hit(|verb| matches!(verb, Verb::Disk { .. })) {
            0
        } else if exit == Exit::Orderly {
            now
        } else if is_hit(is_late) {
            0
        } else {
            Receiver::saved_before_crash(now)
        };
        receiver.end(scene.hosts[host].disk().snapshot(), saved_at);
    }

    /// Records an input before the node handles it.
    pub(crate) fn input(&mut self, host: HostId, stimulus: &Stimulus<'_>) {
        let Some(receiver) = self.receivers.get_mut(&host) else {
            return;
        };
        self.stream = None;
        match stimulus {
            Stimulus::Stream {
                id,
                event: StreamEvent::Bytes(_),
            } if id.is_ours() => self.stream = Some(Direction::Outbound),
            Stimulus::Stream {
                event: StreamEvent::Bytes(_),
                ..
            } => self.stream = Some(Direction::Inbound),
            Stimulus::Command { id, command } => {
                self.accepted.on_command(host, *id, command);
                self.queries.on_command(host, *id, command);
                receiver.on_command(*id, command);
            }
            _ => {}
        }
    }

    /// Records the outputs of that input.
    pub(crate) fn outputs(&mut self, scene: Scene<'_>, host: HostId, outputs: &[Output]) {
        let Some(receiver) = self.receivers.get_mut(&host) else {
            return;
        };
        let own = self.accepted.on_outputs(scene, host, outputs);
        receiver.process.held.extend(own);
        let Some(node) = scene.hosts[host].core() else {
            // No rule applies to the model of HashiCorp's agent.
            for output in outputs {
                if let Output::Event(event) = output
                    && let Event::User(event) = &**event
                {
                    receiver.handled.insert(EventId::of(event), None);
                }
            }
            return;
        };
        if let Some(side) = self.stream {
            self.after_stream(scene, host, node, side);
        }
        for output in outputs {
            let mistake = self.on_output(scene, host, node, output);
            self.mistake = self.mistake.take().or(mistake);
        }
        for note in node.notes() {
            let mistake = self.on_note(scene, host, note);
            self.mistake = self.mistake.take().or(mistake);
        }
        if let Some(receiver) = self.receivers.get_mut(&host) {
            receiver.process.clock = node.stats().event_time.0;
        }
    }

    fn after_stream(&mut self, scene: Scene<'_>, host: HostId, node: &Node, side: Direction) {
        let Some(receiver) = self.receivers.get_mut(&host) else {
            return;
        };
        let replay = scene.scenario.nodes[host.index()].options.replay;
        let is_first_contact = node.has_contact() && !receiver.process.has_contact;
        receiver.after_stream(scene.agenda.now(), node, replay, side);
        if is_first_contact && !receiver.process.has_history {
            let clock = scene.hosts.nodes().map(|it| it.event_clock()).max();
            // A clock that jumps makes later events look older than this contact.
            let clock = clock.filter(|_| !self.accepted.has_jumps);
            receiver.past = clock.unwrap_or(u64::MAX);
        }
        let is_joining = side == Direction::Outbound && !receiver.process.joins.is_empty();
        if is_first_contact || is_joining {
            self.queries.on_join(host, node);
        }
    }

    fn on_output(
        &mut self,
        scene: Scene<'_>,
        host: HostId,
        node: &Node,
        output: &Output,
    ) -> Option<String> {
        let receiver = self.receivers.get_mut(&host)?;
        match output {
            Output::Event(event) => return self.on_event(scene, host, node, event),
            Output::Reply { id, reply } => {
                receiver.process.joins.remove(id);
                return self.queries.on_reply(scene, host, *id, reply);
            }
            Output::Log(log) => receiver.on_log(log),
            _ => {}
        }
        None
    }

    fn on_event(
        &mut self,
        scene: Scene<'_>,
        host: HostId,
        node: &Node,
        event: &Event,
    ) -> Option<String> {
        if let Event::Members {
            kind: MemberEventKind::Reap,
            members,
        } = event
        {
            for (&other, receiver) in &mut self.receivers {
                let name = scene.hosts[other].name();
                receiver.process.was_known &= members.iter().all(|it| it.name != *name);
            }
        }
        let (receiver, Event::User(event)) = (self.receivers.get_mut(&host)?, event) else {
            return None;
        };
        let wrong = receiver.on_event(scene.agenda.now(), event, node)?;
        let (name, at) = (scene.scenario.name(host), Seconds(scene.agenda.time()));
        let event = EventId::of(event).describe();
        Some(format!("at {at} {name} handled {event}, {wrong}"))
    }

    fn on_note(&mut self, scene: Scene<'_>, host: HostId, note: &Note) -> Option<String> {
        let (receiver, Note::Missed(missed)) = (self.receivers.get_mut(&host)?, note) else {
            return None;
        };
        let wrong = receiver.on_report(scene.agenda.now(), missed, &self.accepted)?;
        let (name, at) = (scene.scenario.name(host), Seconds(scene.agenda.time()));
        let (first, last) = (missed.first, missed.last);
        Some(format!(
            "at {at} {name} reported the events {first} to {last} as missed, {wrong}"
        ))
    }
}
