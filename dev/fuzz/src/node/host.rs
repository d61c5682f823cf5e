//! One node with the state of its driver. Each input is followed by the checks of the node's invariants,
//! and of what the documentation of `Node` promises a driver.

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Debug;
use std::mem;

use villein_core::internal::keyring::Keyring;
use villein_core::internal::wire::{Budget, Envelope, Incoming, Message, SerfMessage};
use villein_core::internal::{limits, may_exceed_packet, may_fill_lone_packet};
use villein_core::run::{RunId, RunOffer, RunResult, RunStatus, RunStep};
use villein_core::{
    Activity, Config, Event, EventId, Input, Name, Node, Output, Persist, PersistError, PersistId,
    QueryKey, Reply, Report, RequestId, ResolveId, Saved, Seed, Stimulus, StreamAction,
    StreamEvent, StreamId, Time,
};

/// Maximum number of outputs for one input. A node sends one message at a time to each member,
/// stream and client.
const OUTPUTS_MAX: usize = 4_096;

pub(super) struct Host {
    pub(super) node: Node,
    /// A copy from a checkpoint, which must behave like the node.
    twin: Option<Node>,
    saved: Saved,
    pub(super) streams: BTreeSet<StreamId>,
    failed_streams: Vec<StreamId>,
    pub(super) lookups: BTreeSet<ResolveId>,
    pub(super) writes: BTreeSet<PersistId>,
    /// Why the last write has failed. Later ones fail too, until an input says that one has succeeded.
    pub(super) disk_error: Option<PersistError>,
    pub(super) unanswered: BTreeSet<RequestId>,
    /// The reports with which a healthy driver would answer the outputs so far.
    pub(super) owed: VecDeque<Report>,
    pub(super) last_query: Option<QueryKey>,
    pub(super) last_run: RunId,
    pub(super) events: Vec<EventId>,
    /// The result of [`super::history`].
    pub(super) seen: BTreeSet<String>,
}

impl Host {
    pub(super) fn new(config: Config, seed: u64) -> Self {
        Self::start(config, seed, Time::ZERO, Saved::default())
    }

    fn start(config: Config, seed: u64, at: Time, saved: Saved) -> Self {
        let node = Node::new(config, Seed::simulated(seed), at, saved.clone());
        Self {
            node: node.expect("the settings are valid"),
            twin: None,
            saved,
            streams: BTreeSet::new(),
            failed_streams: Vec::new(),
            lookups: BTreeSet::new(),
            writes: BTreeSet::new(),
            disk_error: None,
            unanswered: BTreeSet::new(),
            owed: VecDeque::new(),
            last_query: None,
            last_run: RunId(0),
            events: Vec::new(),
            seen: BTreeSet::new(),
        }
    }

    /// Kills the node, and starts another one with its snapshot.
    pub(super) fn restart(&mut self, at: Time, seed: u64) {
        let (config, saved) = (self.node.config().clone(), self.saved.clone());
        *self = Self {
            last_run: self.last_run,
            seen: mem::take(&mut self.seen),
            ..Self::start(config, seed, at, saved)
        };
    }

    /// Makes a new twin from a checkpoint, and checks that no state is lost.
    pub(super) fn restore(&mut self) {
        let checkpoint = self.node.checkpoint();
        let twin = Node::restore_exact(&checkpoint).expect("a checkpoint of our own");
        for twin in self.twin.iter().chain([&twin]) {
            assert!(twin.checkpoint() == checkpoint, "the twins differ");
        }
        self.twin = Some(twin);
        check_upgrade(&self.node, checkpoint);
    }

    pub(super) fn with_envelope<T>(&self, act: impl FnOnce(Envelope<'_>) -> T) -> T {
        act(Envelope {
            keyring: &Keyring::new(self.node.keys().cloned().collect()),
            label: &self.node.config().label,
        })
    }

    pub(super) fn handle(&mut self, at: Time, stimulus: &Stimulus<'_>) -> Vec<Output> {
        match stimulus {
            Stimulus::Command { id, command } => {
                self.see("Command", command);
                self.unanswered.insert(*id);
            }
            Stimulus::Report(report) => self.see("Report", report),
            Stimulus::Datagram { bytes, .. } => self.see_queries(bytes),
            Stimulus::Resolved { id, .. } => _ = self.lookups.remove(id),
            Stimulus::Persisted { id, result } => {
                self.writes.remove(id);
                self.disk_error = result.clone().err();
            }
            Stimulus::Stream {
                id,
                event: StreamEvent::Accepted { .. },
            } => {
                self.failed_streams.retain(|it| it != id);
                self.streams.insert(*id);
            }
            Stimulus::Stream {
                id,
                event: StreamEvent::Failed(_),
            } => self.failed_streams.push(*id),
            _ => {}
        }
        let outputs = self.feed(|node| {
            node.handle(Input {
                at,
                stimulus: stimulus.clone(),
            })
        });
        if matches!(stimulus, Stimulus::Tick | Stimulus::Command { .. }) {
            if let Some(deadline) = self.node.next_deadline() {
                assert!(deadline > at, "{deadline:?} is due and not fired");
            }
            // Only now, because the node may have postponed their failures.
            for id in mem::take(&mut self.failed_streams) {
                self.streams.remove(&id);
            }
        }
        outputs
    }

    fn feed(&mut self, input: impl Fn(&mut Node) -> Vec<Output>) -> Vec<Output> {
        let node = &mut self.node;
        let incarnation = node.alive().incarnation;
        let outputs = input(node);
        if let Some(twin) = &mut self.twin {
            assert_eq!(
                (&input(twin), twin.next_deadline()),
                (&outputs, node.next_deadline()),
                "the restored node does something else"
            );
        }
        node.check().expect("the invariants hold");
        assert!(outputs.len() <= OUTPUTS_MAX, "{} outputs", outputs.len());
        assert!(node.alive().incarnation >= incarnation);
        outputs.iter().for_each(|output| self.on_output(output));
        outputs
    }

    fn on_output(&mut self, output: &Output) {
        match output {
            Output::Datagram {
                activity, bytes, ..
            } => assert!(
                bytes.len() <= limits::PACKET_BYTES || self.may_be_large(*activity, bytes),
                "a datagram of {} bytes: {:?}",
                bytes.len(),
                self.open(bytes).messages
            ),
            Output::Stream { id, action, .. } => {
                let is_possible = match action {
                    StreamAction::Connect(_) => id.is_ours() && self.streams.insert(*id),
                    StreamAction::Write(_) => self.streams.contains(id),
                    StreamAction::Finish | StreamAction::Abort => self.streams.remove(id),
                };
                assert!(is_possible, "{action:?} on {id:?}");
            }
            Output::Resolve { id, .. } => assert!(self.lookups.insert(*id), "{id:?} twice"),
            Output::Persist { id, record } => {
                assert!(self.writes.insert(*id), "{id:?} twice");
                self.save(record);
            }
            Output::Reply { id, reply } => {
                match &**reply {
                    Reply::Failed(error) => self.see("CommandError", error),
                    reply => self.see("Reply", reply),
                }
                if let Reply::Run(update) = &**reply {
                    self.see("RunUpdate", update);
                }
                assert!(self.unanswered.contains(id), "nobody waits for {reply:?}");
                if reply.is_last() {
                    self.unanswered.remove(id);
                }
            }
            Output::Event(event) => match &**event {
                Event::Query(query) => self.last_query = Some(query.key),
                Event::User(event) => self.events.push(EventId::of(event)),
                Event::Members { kind, .. } => self.see("Member", kind),
                event => self.see("Event", event),
            },
            Output::Log(log) => {
                let line = log.to_string();
                self.seen
                    .insert(Vec::from_iter(line.split(' ').take(2)).join(" "));
            }
            Output::Run { step, offer } => self.on_run(*step, offer),
            Output::DatagramFromNewPort { to, .. } => {
                self.see("Output", output);
                self.owed.push_back(Report::SentFromNewPort(*to));
            }
            Output::Attempt { .. } | Output::Measurement(_) => {}
        }
    }

    fn on_run(&mut self, step: RunStep, offer: &RunOffer) {
        self.see("RunStep", &step);
        match step {
            RunStep::Offered => {
                self.last_run = offer.id;
                self.owed.push_back(Report::RunReady(offer.id));
            }
            // An empty payload stands for a handler that hangs. A long one has an output that is fetched.
            RunStep::Confirmed if !offer.payload.is_empty() => {
                let mut result = RunResult::new(RunStatus::Ok, "");
                result.stdout = offer.payload.repeat(8);
                self.owed
                    .push_back(Report::RunEnded(offer.id, result.into()));
            }
            RunStep::Confirmed | RunStep::Withdrawn => {}
        }
    }

    fn save(&mut self, record: &Persist) {
        match record {
            Persist::Incarnation(incarnation) => self.saved.incarnation = Some(*incarnation),
            Persist::Snapshot { lines, replace } => {
                let kept = self
                    .saved
                    .snapshot
                    .take()
                    .filter(|_| !replace)
                    .unwrap_or_default();
                self.saved.snapshot = Some([&*kept, lines].concat().into());
            }
            Persist::Keyring(_) | Persist::Tags(_) => {}
        }
    }

    /// Records the variant of an enum.
    fn see(&mut self, kind: &str, value: &dyn Debug) {
        let text = format!("{kind}::{value:?}");
        self.seen
            .extend(text.split([' ', '(']).next().map(str::to_owned));
    }

    fn open(&self, bytes: &[u8]) -> Incoming {
        let mut incoming = Incoming::default();
        _ = self.with_envelope(|envelope| {
            incoming.open(bytes, envelope, &mut Budget::datagram(bytes.len()))
        });
        incoming
    }

    fn may_be_large(&self, activity: Activity, datagram: &[u8]) -> bool {
        let name = &self.node.config().name;
        let messages = self.open(datagram).messages;
        let is_lone = may_fill_lone_packet(activity, &messages);
        (is_lone && datagram.len() <= limits::SERF_PACKET_BYTES)
            || messages
                .iter()
                .any(|it| may_exceed_packet(&it.message, name))
    }

    /// Records the names of the queries in a datagram. Some are carriers of our own messages.
    fn see_queries(&mut self, bytes: &[u8]) {
        for received in &self.open(bytes).messages {
            if let Message::Serf(SerfMessage::Query(query)) = &received.message {
                self.seen.insert(Name::new(&query.name).to_string());
            }
        }
    }
}

/// Checks that another release keeps from a node's checkpoint what `Node::restore` promises.
fn check_upgrade(node: &Node, mut checkpoint: Vec<u8>) {
    let kept = |node: &Node| {
        let stats = node.stats();
        let own = &node.config().name;
        let members = node.members().into_iter();
        let others = members.filter(|member| member.info.name != *own);
        (
            Vec::from_iter(others.map(|it| (it.info, it.incarnation, it.status_ltime))),
            (stats.member_time, stats.event_time, stats.query_time),
            (Vec::from_iter(node.keys().cloned()), stats.sealed),
            (node.tags(), node.alive().incarnation, node.entries()),
        )
    };
    // The first byte is the version of the format.
    checkpoint[0] += 1;
    let mut restored = Node::restore(&checkpoint, &[9; 32]).expect("a checkpoint");
    assert_eq!(kept(&restored), kept(node));
    restored.check().expect("the invariants hold");
    for _ in 0..5 {
        let at = restored.next_deadline().unwrap_or(Time::ZERO);
        let stimulus = Stimulus::Tick;
        _ = restored.handle(Input { at, stimulus });
        restored.check().expect("the invariants hold");
    }
}
