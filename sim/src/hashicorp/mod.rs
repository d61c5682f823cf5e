//! A model of HashiCorp's agent: Serf 0.9 on memberlist 0.2, with its defects.
//!
//! It takes the inputs and gives the outputs of Villein's core, and sends real packets. It shares the
//! encoding and a few formulas with the core, and none of its rules. So a scenario that goes wrong
//! with the model and well with the core shows a difference between the two programs.
//!
//! dev/serf/protocol.md has the rules, and deviations.md the defects (U-01 and so on).
//! scenarios/calibration/ compares the model with real agents. Keep it free of improvements.
//!
//! A scenario selects it with `like = "serf-0.9"`, and `world/hosts/agent.rs` hides which of the two
//! programs a process runs.

mod coalesce;
mod commands;
mod events;
mod internal;
mod io;
mod joins;
mod probe;
mod queries;
mod queue;
mod roster;
mod snapshot;
mod streams;
mod table;
mod views;

use std::net::SocketAddr;
use std::time::Duration;

use villein_core::diagnosis::{Encoding, SwimState};
use villein_core::error::{CommandError, ExchangeError, WireError};
use villein_core::internal::scale::push_pull_interval;
use villein_core::internal::wire::{
    Alive, Budget, Fired, Incoming, Message, PushPull, SerfMessage, SerfState, StreamMessage,
};
use villein_core::{
    Activity, Config, Input, JoinTarget, Log, Output, PersistId, Question, Reply, RequestId, Saved,
    Stimulus, StreamId, Time,
};

use self::coalesce::Coalescer;
use self::events::Recent;
use self::io::{Io, Lamport, Timer};
use self::joins::{Joins, Motive, Parts};
use self::probe::Prober;
pub(crate) use self::queries::is_selected;
use self::queries::{Inquiry, Queries};
use self::roster::Roster;
use self::snapshot::Snapshot;
use self::streams::{Role, Streams, Turn};
use self::table::{Notice, Table};
pub(crate) use self::views::Failure;
use crate::draw::Draw;

/// One process of HashiCorp's agent.
pub(crate) struct Model {
    io: Io,
    table: Table,
    prober: Prober,
    streams: Streams,
    roster: Roster,
    joins: Joins,
    events: Recent<Fired>,
    queries: Queries,
    snapshot: Option<Snapshot>,
    coalescer: Coalescer,
    /// `true` if the timer for the next round of gossip is armed.
    gossips: bool,
    stopping: Option<Stopping>,
}

/// A stop command whose reply waits until the snapshot is written.
struct Stopping {
    last_write: PersistId,
    request: RequestId,
}

impl Model {
    /// Starts a process with a valid configuration. If `is_old` is set, it stands for one that has
    /// run for a while, so its timers and its round of probes begin at a random point.
    pub(crate) fn new(config: Config, draw: Draw, at: Time, saved: &Saved, is_old: bool) -> Self {
        let own = Alive {
            meta: config.encode_tags(&config.tags).unwrap_or_default(),
            ..Alive::new(config.name.clone(), config.advertise)
        };
        let file = saved.snapshot.as_deref().unwrap_or_default();
        let restored = config.serf.snapshot.map(|snapshot| {
            villein_core::internal::snapshot::parse(file, snapshot.rejoin_after_leave).book
        });
        let last = restored
            .as_ref()
            .map(|state| state.numbers())
            .unwrap_or_default();
        let mut io = Io::new(config, draw, at);
        let mut model = Self {
            table: Table::new(&mut io, own, is_old),
            prober: Prober::default(),
            streams: Streams::default(),
            roster: Roster::new(Lamport::after(last.clock)),
            joins: Joins::default(),
            events: Recent::after(last.event_clock),
            queries: Queries::after(last.query_clock),
            snapshot: restored.is_some().then(|| Snapshot::new(is_old)),
            coalescer: Coalescer::default(),
            gossips: false,
            stopping: None,
            io,
        };
        model.arm(is_old);
        let known = restored.iter().flat_map(|state| state.alive());
        let others = known.filter(|(name, _)| **name != model.io.config.name);
        let target = |(_, addr)| JoinTarget::from(format!("{addr}").as_str());
        let mut targets = Vec::from_iter(others.map(target));
        if !targets.is_empty() {
            model.io.draw.shuffle(&mut targets);
            let parts = Parts::new(&mut model.io, &mut model.streams, &mut model.roster);
            model.joins.begin(parts, Motive::Snapshot, targets, true);
        }
        model
    }

    /// Arms the periodic timers.
    fn arm(&mut self, is_old: bool) {
        let io = &mut self.io;
        let swim = io.config.swim.clone();
        let serf = io.config.serf.clone();
        let stagger = io.within(swim.push_pull_interval);
        for (interval, delay, timer) in [
            (swim.push_pull_interval, stagger, Timer::PushPull),
            (serf.reconnect_interval, Duration::ZERO, Timer::Reconnect),
            (serf.reap_interval, Duration::ZERO, Timer::Reap),
        ] {
            if !interval.is_zero() {
                let phase = io.within(interval);
                io.after(if is_old { phase } else { interval + delay }, timer);
            }
        }
        io.at_tick(swim.probe_interval, Timer::ProbeTick);
        io.after(Duration::ZERO, Timer::RetryJoin);
        io.after(Duration::ZERO, Timer::Clock);
    }

    /// Handles an input, as [`villein_core::Node::handle_into`] does.
    pub(crate) fn handle_into(&mut self, input: Input<'_>, out: &mut Vec<Output>) {
        self.io.now = self.io.now.max(input.at);
        self.settle(out);
        self.apply(input.stimulus);
        self.settle(out);
    }

    /// Runs the timers that are due and all that follows from the last step, and passes the
    /// outputs on.
    fn settle(&mut self, out: &mut Vec<Output>) {
        loop {
            self.notify();
            if let Some(wait) = self.io.queues.finished.pop() {
                self.end_wait(wait, false);
            } else if !self.io.out.is_empty() {
                self.pass_on(out);
            } else if let Some(timer) = self.io.due_timer() {
                self.on_timer(timer, out);
            } else {
                break;
            }
        }
        if !self.gossips && !self.io.queues.is_empty() {
            self.gossips = true;
            self.io
                .at_tick(self.io.config.swim.gossip_interval, Timer::Gossip);
        }
    }

    /// Moves the outputs to `out`. Events pass the snapshot and the coalescer on their way.
    fn pass_on(&mut self, out: &mut Vec<Output>) {
        for output in std::mem::take(&mut self.io.out) {
            let Output::Event(event) = output else {
                out.push(output);
                continue;
            };
            if let Some(file) = &mut self.snapshot {
                file.on_event(&mut self.io, &event);
            }
            let event = self.coalescer.take(&mut self.io, *event);
            out.extend(event.map(Box::new).map(Output::Event));
        }
    }

    /// Passes the changes of memberlist's table on to Serf.
    fn notify(&mut self) {
        for notice in std::mem::take(&mut self.table.notices) {
            let io = &mut self.io;
            match notice {
                Notice::Join(alive) => self.roster.on_join(io, alive),
                Notice::Update(alive) => self.roster.on_update(io, alive),
                Notice::Leave(name) => self.roster.on_gone(io, &name),
                Notice::Conflict(name, known, other) if name != io.config.name => {
                    io.log(Log::NameConflict(name, known, other));
                }
                // Every notice starts another vote (U-27).
                Notice::Conflict(name, _, other) => {
                    let votes = io.config.serf.resolve_conflicts;
                    io.log(Log::OwnNameConflict(other, votes));
                    if votes {
                        _ = self.ask(internal::vote(&name), Inquiry::Vote { ours: 0, all: 0 });
                    }
                }
            }
        }
    }

    fn ask(&mut self, question: Question, inquiry: Inquiry) -> Result<(), CommandError> {
        self.queries
            .ask(&mut self.io, &self.table, &self.roster, question, inquiry)
    }

    fn on_timer(&mut self, timer: Timer, out: &mut Vec<Output>) {
        let io = &mut self.io;
        let table = &mut self.table;
        let roster = &mut self.roster;
        match timer {
            Timer::ProbeTick => self.prober.on_tick(io, table),
            Timer::ProbeTimeout(seq) => self.prober.on_timeout(io, table, &mut self.streams, seq),
            Timer::ProbeDeadline(seq) => self.prober.on_deadline(io, table, seq),
            Timer::Nack(seq) => self.prober.on_nack_timeout(io, seq),
            Timer::Suspicion(name) => table.on_suspicion_timeout(io, name),
            Timer::Gossip => self.gossip(),
            Timer::PushPull => self.push_pull(),
            Timer::Stream(id) => {
                if let Some(turn) = self.streams.on_timeout(io, id) {
                    self.on_turn(id, turn);
                }
            }
            Timer::Reap => roster.reap(io),
            Timer::Reconnect => self
                .joins
                .reconnect(Parts::new(io, &mut self.streams, roster)),
            Timer::RetryJoin => self.joins.retry(Parts::new(io, &mut self.streams, roster)),
            Timer::Prune(name) => roster.erase(io, &name),
            Timer::SpreadLeave(intent, wait) => roster.spread_leave(io, intent, wait),
            Timer::Wait(wait) => self.end_wait(wait, true),
            Timer::Left(id) => io.reply(id, Reply::Left),
            Timer::Query(key) => self.queries.end(io, key),
            Timer::Clock => {
                if let Some(file) = &mut self.snapshot {
                    file.on_clock(io, roster.clock.0);
                }
            }
            Timer::Coalesce => {
                let events = self.coalescer.flush(io.now).into_iter();
                out.extend(events.map(Box::new).map(Output::Event));
            }
        }
    }

    fn apply(&mut self, stimulus: Stimulus<'_>) {
        let io = &mut self.io;
        match stimulus {
            Stimulus::Datagram { from, bytes } => self.on_datagram(from, bytes),
            Stimulus::SendFailed {
                activity: Activity::Probe,
                ..
            } => {
                self.prober.on_send_failed();
            }
            Stimulus::Stream { id, event } => {
                if let Some(turn) = self.streams.on_event(io, id, event) {
                    self.on_turn(id, turn);
                }
            }
            Stimulus::Resolved { id, result } => {
                let parts = Parts::new(io, &mut self.streams, &mut self.roster);
                self.joins.on_resolved(parts, id, result);
            }
            Stimulus::Persisted { id, .. } => {
                if let Some(stop) = self.stopping.take_if(|stop| stop.last_write == id) {
                    io.reply(stop.request, Reply::Stopping);
                }
            }
            Stimulus::Stalled { activity } => io.stalled[activity.index()] = true,
            Stimulus::Resumed { activity } => io.stalled[activity.index()] = false,
            Stimulus::Command { id, command } => {
                if let Some(reply) = self.on_command(id, command).transpose() {
                    self.io.reply(id, reply.unwrap_or_else(Reply::Failed));
                }
            }
            _ => {}
        }
    }

    fn on_datagram(&mut self, from: SocketAddr, bytes: &[u8]) {
        let mut incoming = Incoming::default();
        let budget = &mut Budget::datagram(bytes.len());
        let error = incoming.open(bytes, self.io.envelope(), budget).err();
        let is_native = incoming.encoding == Encoding::Native;
        if let Some(error) = error.or_else(|| is_native.then_some(WireError::Unexpected)) {
            return self.io.log(Log::Rejected(from, error));
        }
        // HashiCorp's agent handles probe messages at once. It queues the others on two stacks,
        // last in first out, and empties that of the alive messages first (U-10).
        let mut messages = Vec::from_iter(incoming.messages.into_iter().rev().map(|it| it.message));
        messages.sort_by_key(|message| match message {
            Message::Ping(_) | Message::IndirectPing(_) | Message::Ack(_) | Message::Nack(_) => 0,
            Message::Alive(_) => 1,
            Message::Suspect(_) | Message::Dead(_) | Message::Serf(_) => 2,
        });
        for message in messages {
            let io = &mut self.io;
            let table = &mut self.table;
            match message {
                Message::Ping(ping) => probe::on_ping(io, from, &ping),
                Message::IndirectPing(ask) => self.prober.on_indirect_ping(io, from, ask),
                Message::Ack(ack) => self.prober.on_ack(io, table, ack.seq),
                Message::Nack(seq) => self.prober.on_nack(seq),
                Message::Alive(alive) => table.on_alive(io, alive),
                Message::Suspect(accused) => table.on_suspect(io, accused),
                Message::Dead(accused) => table.on_dead(io, accused, None),
                Message::Serf(message) => self.on_serf_message(message),
            }
            self.notify();
        }
    }

    fn on_serf_message(&mut self, message: SerfMessage) {
        let io = &mut self.io;
        let roster = &mut self.roster;
        let is_new = match message {
            SerfMessage::Join(ref intent) => roster.on_join_intent(io, intent),
            SerfMessage::Leave(ref intent) => roster.on_leave_intent(io, intent),
            SerfMessage::Event(ref event) => self.events.deliver(io, event),
            SerfMessage::Query(ref query) => self.queries.on_query(io, &self.table, roster, query),
            SerfMessage::Response(response) => return self.queries.on_response(io, response),
            SerfMessage::Relay(relay) => {
                return queries::send_to(io, relay.to, SerfMessage::Response(relay.response));
            }
            SerfMessage::RelayedPing(relay) => {
                return queries::send_to(io, relay.to, SerfMessage::Query(Box::new(relay.query)));
            }
        };
        if is_new {
            io.spread(message, None);
        }
    }

    /// Sends a round of gossip (protocol.md 1.8).
    fn gossip(&mut self) {
        self.gossips = false;
        let io = &mut self.io;
        let now = io.now;
        let count = io.config.swim.gossip_nodes;
        let gossip_to_dead = io.config.swim.gossip_to_dead;
        let targets = self.table.draw(io, count, |entry| {
            entry.is_live()
                || entry.state == SwimState::Dead && now.since(entry.since) <= gossip_to_dead
        });
        for target in targets {
            if !io.send(Activity::Gossip, target.addr.socket_addr(), None) {
                break;
            }
        }
    }

    /// Begins a periodic push/pull (protocol.md 1.10).
    fn push_pull(&mut self) {
        let io = &mut self.io;
        let peers = (self.table).draw(io, 1, |entry| entry.state == SwimState::Alive);
        let Some(peer) = peers.first() else {
            return self.await_push_pull();
        };
        let to = peer.addr.socket_addr();
        let timeout = io.config.swim.stream_timeout;
        io.log(Log::PushPullStart(peer.node.clone(), to));
        self.streams.open(io, to, Role::PushPull, io.now + timeout);
    }

    fn await_push_pull(&mut self) {
        let io = &mut self.io;
        let members = self.table.entries.len() as u64;
        let interval = push_pull_interval(io.config.swim.push_pull_interval, members);
        io.after(interval, Timer::PushPull);
    }

    fn on_turn(&mut self, id: StreamId, turn: Turn) {
        match turn {
            Turn::Ask(role) => {
                let request = match role {
                    Role::Ping(ping) => StreamMessage::Ping(ping),
                    role => self.state(matches!(role, Role::Join(_))),
                };
                self.streams.write(&mut self.io, id, &request);
            }
            Turn::Answer(request) => {
                let answer = match &request {
                    StreamMessage::Ping(ping) if probe::is_for_us(&self.io, ping) => {
                        Some(StreamMessage::Ack(ping.seq))
                    }
                    StreamMessage::PushPull(theirs) => Some(self.state(theirs.join)),
                    StreamMessage::Error(_) => Some(request.clone()),
                    _ => None,
                };
                if let Some(answer) = answer {
                    self.streams.write(&mut self.io, id, &answer);
                }
                self.streams.close(&mut self.io, id);
                _ = self.merge(request, true);
            }
            Turn::End(Role::Ping(_), _, Ok(StreamMessage::Ack(seq))) => self.prober.on_tcp_ack(seq),
            Turn::End(Role::Ping(_) | Role::Inbound, ..) => {}
            Turn::End(Role::PushPull, peer, answer) => {
                if let Err(error) = answer.and_then(|answer| self.merge(answer, true)) {
                    self.io.log(Log::PushPullFailed(peer, error.to_string()));
                }
                self.await_push_pull();
            }
            Turn::End(Role::Join(number), peer, answer) => {
                let replay = self.joins.replays(number);
                let result = answer.and_then(|answer| self.merge(answer, replay));
                let parts = Parts::new(&mut self.io, &mut self.streams, &mut self.roster);
                self.joins.on_exchange(parts, number, peer, result);
            }
        }
    }

    /// Returns this member's half of a push/pull.
    fn state(&self, join: bool) -> StreamMessage {
        StreamMessage::PushPull(PushPull {
            join,
            nodes: self.table.state(),
            serf: SerfState {
                event_ltime: self.events.clock.0,
                query_ltime: self.queries.recent.clock.0,
                events: self.events.state(),
                ..self.roster.state()
            },
            unreadable: 0,
        })
    }

    /// Applies a peer's half of a push/pull.
    fn merge(&mut self, message: StreamMessage, replay: bool) -> Result<(), ExchangeError> {
        let StreamMessage::PushPull(PushPull { nodes, serf, .. }) = message else {
            return Err(ExchangeError::Wire(WireError::Unexpected));
        };
        for node in nodes {
            self.table.merge(&mut self.io, node);
            self.notify();
        }
        self.roster.merge(&mut self.io, &serf);
        self.queries.recent.clock.reach(serf.query_ltime);
        self.events.merge(&mut self.io, serf, replay);
        Ok(())
    }
}
