//! Serf: join and leave intents, member status and events, user events and queries (protocol.md 2).

use alloc::boxed::Box;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::command::{Command, CommandError, Reply};
use crate::api::event::{Event, MemberEventKind, QueryKey, Status};
use crate::api::io::{Output, PersistError, PersistId, RequestId};
use crate::api::log::Log;
use crate::api::measurement::Measurement;
use crate::api::open::Options;
use crate::base::limits;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::time::Time;
use crate::base::types::{Name, Slot};
use crate::formats::snapshot::{Line, Parsed};
use crate::state::broadcasts::Waiter;
use crate::state::ctx::{Ctx, Phase};
use crate::state::members::Member;
use crate::state::snapshot_lines::SnapshotLines;
use crate::state::timer::{SerfTimer, Timer};
use crate::state::timers::Timers;
use crate::swim::{Swim, SwimEvent};
use crate::wire::{SerfMessage, UserEvent};

pub(crate) mod carrier;
mod coalesce;
mod contacts;
mod delivery;
mod direct;
mod events;
mod history;
mod intent;
mod leave;
mod prune;
mod query;
mod reap;
mod run;
mod snapshot;
#[cfg(feature = "record")]
pub(crate) mod stable;
mod tags;
mod transfers;
mod waits;
mod why;

pub(crate) use direct::DIRECT_MARK;
pub(crate) use history::Peer;

use carrier::Control;
use coalesce::Coalescer;
use contacts::Contacts;
use delivery::Delivery;
use direct::Direct;
use events::UserEvents;
use history::History;
use intent::{BufferedIntent, announce_join, leaving_patience};
use leave::LeaveRun;
use prune::Prunes;
use query::Queries;
use run::Runs;
use snapshot::SnapshotFile;
use tags::{TagChange, TagChanges};
use waits::Waits;
use why::Why;

/// A member that comes back within this time after it failed counts as flapping, as in upstream.
const FLAP_TIMEOUT: Duration = Duration::from_secs(60);

/// The Serf layer of one node: the status of all members, and intents about them. Parts with a type
/// of their own do the rest.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Serf {
    /// Intents about members that are not known yet.
    intents: SortedMap<Name, BufferedIntent>,
    /// Leaving members except this node, sorted by the time when they started to leave.
    leaving: SortedSet<(Time, Slot)>,
    /// Set once this node has refuted a leave about itself. Its join intent is then repeated to
    /// peers that do not have it (U-20).
    refuted: bool,
    leave: Option<LeaveRun>,
    /// Leaving members that are forgotten once they have left.
    prunes: Prunes,
    coalescer: Coalescer,
    waits: Waits,
    tags: TagChanges,
    snapshot: SnapshotFile,
    pub(crate) history: History,
    direct: Direct,
    pub(crate) contacts: Contacts,
    pub(crate) events: UserEvents,
    pub(crate) queries: Queries,
    pub(crate) runs: Runs,
    pub(crate) why: Why,
}

impl Serf {
    /// Creates the Serf layer. `snapshot` is the parsed snapshot file of an earlier run, and
    /// `file_bytes` its length.
    pub(crate) fn new(
        ctx: &mut Ctx<'_>,
        options: &Options,
        snapshot: Option<&Parsed>,
        file_bytes: usize,
    ) -> Self {
        let has_snapshot = snapshot.is_some_and(|it| it.book.has_history(&ctx.config.name));
        let mut layer = Self {
            intents: SortedMap::new(),
            leaving: SortedSet::new(),
            refuted: false,
            leave: None,
            prunes: Prunes::default(),
            coalescer: Coalescer::default(),
            waits: Waits::default(),
            tags: TagChanges::default(),
            snapshot: snapshot
                .map(|parsed| SnapshotFile::new(parsed, file_bytes))
                .unwrap_or_default(),
            history: History::new(options.replay, has_snapshot),
            direct: Direct::new(options.direct_send),
            contacts: Contacts::new(ctx, snapshot, options.bind_port),
            events: UserEvents::new(),
            queries: Queries::new(ctx, has_snapshot),
            runs: Runs::new(options),
            why: Why::new(),
        };
        if let Some(parsed) = snapshot {
            // The clocks must be set before any message can arrive (U-106).
            let numbers = parsed.book.numbers();
            *ctx.snapshot = SnapshotLines::new(numbers);
            ctx.clock.witness(numbers.clock);
            // An event that arrived during a leave does not make the cleared snapshot count again.
            if has_snapshot {
                layer.events.log_mut().recall(numbers.event_clock);
            }
            layer.queries.seen_mut().recall(numbers.query_clock);
        }
        layer
    }

    /// Lends the parts that deliver user events and queries.
    pub(crate) const fn delivery(&mut self) -> Delivery<'_> {
        Delivery {
            history: &mut self.history,
            direct: &mut self.direct,
            contacts: &mut self.contacts,
            events: &mut self.events,
            queries: &mut self.queries,
            runs: &mut self.runs,
            why: &mut self.why,
        }
    }

    /// Handles an operator's command.
    pub(crate) fn on_command(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        id: RequestId,
        command: Command,
    ) {
        if matches!(command, Command::Leave | Command::Stop) {
            let stop = if matches!(command, Command::Leave) {
                Runs::on_leave
            } else {
                Runs::stop_all
            };
            self.delivery().with_runs(ctx, swim, stop);
            self.direct.hurry(ctx);
        }
        match command {
            Command::Join { targets, replay } => {
                self.delivery().join(ctx, swim, id, targets, Some(replay))
            }
            Command::Leave => {
                self.events.on_leave(ctx);
                self.begin_leave(ctx, swim, id);
            }
            Command::Stop => {
                // Members that know of the leave do not report a failure.
                if ctx.is_member() {
                    swim.announce_stop(ctx);
                }
                reply(ctx, id, Reply::Stopping);
            }
            Command::Rejoin => self.rejoin(ctx, swim, id),
            Command::ForceLeave { node, prune } => self.force_leave(ctx, id, node, prune),
            Command::UserEvent { .. } if !self.admit_event() => {
                reply(ctx, id, Reply::Failed(CommandError::LeaveInProgress));
            }
            Command::UserEvent {
                name,
                payload,
                coalesce,
            } => {
                let event = UserEvent {
                    ltime: self.events.log().time(),
                    name,
                    payload,
                    coalesce,
                };
                self.events.send(ctx, &mut self.direct, id, event);
            }
            Command::Query(question) => self.queries.send(ctx, &mut self.direct, id, *question),
            Command::Respond { query, payload } => {
                self.delivery().respond(ctx, swim, id, query, payload)
            }
            Command::SetTags { set, delete } => {
                let change = TagChange::Some { set, delete };
                self.tags.add(ctx, swim, &mut self.waits, id, change);
            }
            Command::ReplaceTags(tags) => {
                let change = TagChange::All(tags);
                self.tags.add(ctx, swim, &mut self.waits, id, change);
            }
            Command::Key(operation) => self.queries.change_keys(ctx, id, operation),
            Command::EndQuery(query) => self.queries.end_early(ctx, id, query),
            Command::Why(focus) => self.why.on_command(ctx, &self.contacts, id, focus),
        }
    }

    /// Handles a Serf message from `source`. A new message is rebroadcast, as its `original` bytes
    /// if those are known.
    pub(crate) fn on_message(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        source: SocketAddr,
        message: SerfMessage,
        original: &[u8],
    ) {
        match message {
            SerfMessage::Leave(ref intent) => {
                if self.on_gossiped_leave(ctx, intent) {
                    ctx.broadcast_intent(intent.node.clone(), message, original, None);
                }
            }
            SerfMessage::Join(ref intent) => {
                if self.on_gossiped_join(ctx, intent) {
                    ctx.broadcast_intent(intent.node.clone(), message, original, None);
                }
            }
            SerfMessage::Event(event) => self.on_event(ctx, event, original, false),
            SerfMessage::Query(query) if Control::is_in(&query) => {
                self.delivery()
                    .on_control(ctx, swim, (source, false), &query);
            }
            SerfMessage::Query(query) if run::is_in(&query) => {
                self.delivery().with_runs(ctx, swim, |runs, ctx, net| {
                    runs.on_carrier(ctx, net, &query, false)
                });
            }
            SerfMessage::Query(query) => self.queries.on_gossip(ctx, swim, query, original),
            // This node handles its own responses locally, so it did not send this one.
            SerfMessage::Response(response) if response.from == ctx.config.name => {
                ctx.log(Log::OwnResponse(QueryKey {
                    ltime: response.ltime,
                    id: response.id,
                }));
            }
            SerfMessage::Response(response) if self.runs.expects(&response) => {
                self.delivery().with_runs(ctx, swim, |runs, ctx, net| {
                    runs.on_response(ctx, net, response);
                });
            }
            SerfMessage::Response(response) if query::is_announcement(&response) => {
                let key = QueryKey {
                    ltime: response.ltime,
                    id: response.id,
                };
                // The announcement does not give the size.
                let most = limits::RESPONSE_BYTES_MAX;
                self.queries
                    .on_ready(ctx, &mut self.direct, key, response.from, most);
            }
            SerfMessage::Response(response) => self.queries.on_response(ctx, source, response),
            SerfMessage::Relay(relay) => {
                self.queries.responder.forward(
                    ctx,
                    (relay.node, relay.to),
                    SerfMessage::Response(relay.response),
                );
            }
            SerfMessage::RelayedPing(ping) => {
                let ping = *ping;
                self.queries.responder.forward(
                    ctx,
                    (ping.node, ping.to),
                    SerfMessage::Query(ping.query.into()),
                );
            }
        }
    }

    /// Handles a user event. `is_direct` is set if its sender has sent it to all members.
    pub(crate) fn on_event(
        &mut self,
        ctx: &mut Ctx<'_>,
        event: UserEvent,
        original: &[u8],
        is_direct: bool,
    ) {
        if let Some(event) = self.history.admit(ctx, &self.contacts, event) {
            self.events.on_message(ctx, event, original, is_direct);
        }
    }

    /// Handles a Serf message on a stream. Returns the encoded answer if it has one.
    pub(crate) fn on_stream_message(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        source: SocketAddr,
        message: SerfMessage,
    ) -> Option<Box<[u8]>> {
        if let Some(note) = why::payload(&message) {
            return self.why.on_stream(ctx, self.queries.seen().time(), note);
        }
        if let SerfMessage::Query(query) = &message {
            if Control::is_in(query) {
                return self.delivery().on_control(ctx, swim, (source, true), query);
            }
            if run::is_in(query) {
                return self.delivery().with_runs(ctx, swim, |runs, ctx, net| {
                    runs.on_carrier(ctx, net, query, true)
                });
            }
        }
        self.on_message(ctx, swim, source, message, &[]);
        None
    }

    /// Handles the result of writing a record, and continues the work that waited for it.
    pub(crate) fn on_persisted(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        id: PersistId,
        result: Result<(), PersistError>,
    ) {
        let is_done = self.queries.on_persisted(ctx, id, &result)
            || self
                .tags
                .on_persisted(ctx, swim, &mut self.waits, id, &result);
        let former = self.contacts.former();
        if !is_done && self.snapshot.on_persisted(ctx, former, id, result) {
            self.end_leave(ctx);
        }
    }

    /// Handles a timer of the Serf layer.
    pub(crate) fn on_timer(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, timer: SerfTimer) {
        match timer {
            SerfTimer::Reap => self.on_reap(ctx),
            SerfTimer::Reconnect => self.contacts.on_reconnect(ctx, swim),
            SerfTimer::RetryJoin => {
                let is_first = !self.history.has_contact();
                self.contacts.on_retry_join(ctx, swim, is_first);
            }
            SerfTimer::Leave => self.on_leave_timer(ctx, swim),
            SerfTimer::BroadcastWait(number) => self.waits.end(ctx, number, true),
            // The end of the input sends what is due.
            SerfTimer::DirectSend => (),
            SerfTimer::QueryRetry => self.queries.on_retry(ctx, &mut self.direct),
            SerfTimer::ResponsesEnd => self.queries.responder.expire_responses(ctx),
            SerfTimer::CatchUp => self.delivery().on_round(ctx),
            SerfTimer::Events => self.events.stir(),
            SerfTimer::Runs => self.delivery().with_runs(ctx, swim, |_, _, _| ()),
            SerfTimer::LeavingCheck => self.on_leaving_check(ctx),
            SerfTimer::CoalescePeriod | SerfTimer::CoalesceQuiet => self.coalescer.flush(ctx),
            SerfTimer::UserCoalescePeriod | SerfTimer::UserCoalesceQuiet => self.events.flush(ctx),
            SerfTimer::QueueCheck => check_queues(ctx),
            SerfTimer::QueryEnd(number) => self.queries.on_query_end(ctx, number),
            SerfTimer::KeyRetry => self.queries.on_key_retry(ctx),
            SerfTimer::Prune => self.on_prune(ctx),
            SerfTimer::SnapshotClocks => snapshot::record_clock(ctx),
            SerfTimer::SnapshotRetry => self.snapshot.on_retry(ctx, self.contacts.former()),
            SerfTimer::SnapshotJoin => self.contacts.former().begin_round(ctx, swim),
            SerfTimer::Why => {
                self.why
                    .on_timer(ctx, swim, &self.contacts, self.queries.seen().time())
            }
        }
    }

    /// Handles the end of a broadcast.
    pub(crate) fn on_broadcast_end(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, waiter: Waiter) {
        match waiter {
            Waiter::LeaveIntent | Waiter::LeaveDead => self.on_leave_step(ctx, swim, waiter),
            Waiter::Command(number) => self.waits.end(ctx, number, false),
        }
    }

    /// Handles an event of the SWIM layer (protocol.md 2.2).
    pub(crate) fn on_swim_event(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, event: SwimEvent) {
        match event {
            SwimEvent::Join(slot) => self.on_member_join(ctx, swim, slot),
            SwimEvent::Moved(slot, from) => self.contacts.on_moved(ctx, slot, from),
            SwimEvent::Refuted => self.events.on_return(ctx, false),
            SwimEvent::Leave(slot) => {
                self.on_member_gone(ctx, slot);
                self.hasten_leave(ctx, swim);
            }
            SwimEvent::Update(slot) => {
                if let Some(member) = ctx
                    .table
                    .find(slot)
                    .filter(|member| member.status != Status::None)
                {
                    ctx.log(Log::MemberUpdate(member.name().clone()));
                    self.emit(ctx, slot, MemberEventKind::Update);
                }
            }
            SwimEvent::Conflict(slot, theirs) => self.queries.on_conflict(ctx, slot, theirs),
            SwimEvent::NamedElsewhere(addr) => self.queries.on_named_elsewhere(ctx, addr),
            SwimEvent::PingedByUnknown(addr) => self.contacts.on_unknown_sender(ctx, swim, addr),
            SwimEvent::AbsentAnswer(addr) => self.contacts.on_absent_answer(ctx, swim, addr),
            SwimEvent::AbsentRejected(addr) => self.contacts.on_absent_rejected(ctx, addr),
        }
    }

    fn on_member_join(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, slot: Slot) {
        let Some(member) = ctx.table.entry(slot) else {
            return;
        };
        let (name, addr, known) = (
            member.name().clone(),
            member.identity.addr,
            member.status != Status::None,
        );
        let (since, has_failed) = (member.status_since, member.status == Status::Failed);
        // A known member keeps its Lamport time. A buffered join applies only to an unknown one,
        // and a buffered leave when it is gone.
        if !known
            && let Some(&BufferedIntent {
                leave: false,
                ltime,
                ..
            }) = self.intents.get(&name)
            && let Some(member) = ctx.table.entry_mut(slot)
        {
            member.status_ltime = ltime;
            self.intents.remove(&name);
        }
        if has_failed && ctx.now.since(since) < FLAP_TIMEOUT {
            ctx.measure(Measurement::Flap);
        }
        if self.contacts.on_arrival(slot, &name) || has_failed {
            swim.shared.schedule.compare_soon(ctx);
            self.events.on_return(ctx, true);
        }
        // A member that is known only from gossip shows that the cluster has found this node.
        if !self.history.has_contact() && slot != ctx.table.me() && !swim.streams().exchanges() {
            self.contacts.on_unknown_sender(ctx, swim, addr);
        }
        self.set_status(ctx, slot, Status::Alive);
        ctx.append_to_snapshot(&Line::Alive(name.clone(), addr));
        ctx.log(Log::MemberJoin(name, addr));
        self.emit(ctx, slot, MemberEventKind::Join);
    }

    fn on_member_gone(&mut self, ctx: &mut Ctx<'_>, slot: Slot) {
        let Some(member) = ctx.table.entry(slot) else {
            return;
        };
        let (name, addr) = (member.name().clone(), member.identity.addr);
        // U-19: a member that announced its own death has left, even if its leave intent was lost.
        let on_purpose = member.state() == Some(crate::wire::SwimState::Left);
        let left = match member.status {
            Status::Leaving => true,
            Status::Alive => on_purpose || self.has_reported_leave(member),
            Status::None | Status::Left | Status::Failed => return,
        };
        if left {
            self.set_status(ctx, slot, Status::Left);
            if !on_purpose {
                self.contacts.on_forced_leave(ctx, slot);
            }
            ctx.append_to_snapshot(&Line::NotAlive(name.clone()));
            ctx.log(Log::MemberLeave(name, addr));
            self.emit(ctx, slot, MemberEventKind::Leave);
        } else {
            self.set_status(ctx, slot, Status::Failed);
            ctx.append_to_snapshot(&Line::NotAlive(name.clone()));
            ctx.append_to_snapshot(&Line::Failed(name.clone(), addr));
            ctx.log(Log::MemberFailed(name, addr));
            self.emit(ctx, slot, MemberEventKind::Failed);
            self.contacts.arm_reconnect(ctx);
        }
        self.contacts.on_gone(ctx, addr);
    }

    /// Sets the status of a member and updates the lists of failed, left and leaving members.
    fn set_status(&mut self, ctx: &mut Ctx<'_>, slot: Slot, status: Status) {
        let since = ctx
            .table
            .find(slot)
            .map_or(Time::ZERO, |member| member.status_since);
        ctx.table.set_status(slot, status, ctx.now);
        self.leaving.remove(&(since, slot));
        if status == Status::Leaving && slot != ctx.table.me() {
            self.leaving.insert((ctx.now, slot));
            // The newest entry is due last, so a timer that is armed already stays.
            ctx.arm_if_idle(Timer::LeavingCheck, ctx.now + leaving_patience(ctx));
        }
        if matches!(status, Status::Failed | Status::Left) {
            self.arm_reap(ctx);
        }
        if matches!(status, Status::Left | Status::None)
            && let Some(addr) = ctx.table.find(slot).map(|member| member.identity.addr)
        {
            self.contacts.release(ctx, addr, status);
        }
    }

    /// Emits a member event, through the coalescer if it is enabled.
    fn emit(&mut self, ctx: &mut Ctx<'_>, slot: Slot, kind: MemberEventKind) {
        let Some(info) = ctx.table.entry(slot).map(Member::info) else {
            return;
        };
        ctx.measure(Measurement::Member(kind));
        if ctx.config.serf.coalesce.is_some() {
            self.coalescer.add(ctx, kind, info);
            if self.coalescer.len() >= limits::COALESCED_MAX {
                self.coalescer.flush(ctx);
            }
        } else {
            let members = [info].into();
            ctx.emit(Event::Members { kind, members });
        }
    }

    fn rejoin(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, id: RequestId) {
        // A leave is not over until its record is durable.
        if *ctx.phase != Phase::Left || self.leave.is_some() {
            return reply(ctx, id, Reply::Failed(CommandError::NotLeft));
        }
        *ctx.phase = Phase::Alive;
        ctx.snapshot.resume();
        swim.rejoin(ctx);
        for event in swim.take_events() {
            self.on_swim_event(ctx, swim, event);
        }
        announce_join(ctx);
        self.contacts.resume(ctx);
        reply(ctx, id, Reply::Rejoined);
    }

    /// Sends what is queued, and writes the snapshot file's pending lines.
    pub(crate) fn end_input(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        if !self.direct.is_idle() || self.events.is_stirred() {
            self.delivery().advance(ctx, swim);
            self.resume_leave(ctx);
        }
        self.snapshot.write(ctx, self.contacts.former());
    }

    /// Checks the invariants between the parts of the Serf layer (protocol.md 3.1).
    pub(crate) fn check(&self, timers: &Timers) -> Result<(), alloc::string::String> {
        self.events.log().check()?;
        self.queries.check(timers)
    }
}

/// Logs broadcast queues that are too long.
fn check_queues(ctx: &mut Ctx<'_>) {
    for (queue, depth) in [
        ("Intent", ctx.queues.intents.len()),
        ("Event", ctx.queues.events.len()),
        ("Query", ctx.queues.queries.len()),
    ] {
        if depth >= limits::QUEUE_DEPTH_WARNING {
            ctx.log(Log::QueueDepth(queue, depth));
            ctx.arm_in(Timer::QueueCheck, ctx.config.serf.queue_check_interval);
        }
    }
}

/// Answers a command.
fn reply(ctx: &mut Ctx<'_>, id: RequestId, reply: Reply) {
    ctx.out.push(Output::Reply {
        id,
        reply: Box::new(reply),
    });
}
