//! User events (protocol.md 2.7): which ones are new, and when they are delivered.
//!
//! ```text
//! command --> outbox.rs --+
//! datagram ---------------+--> log.rs --+------------------------+--> coalesce.rs --> driver
//! push/pull, fetch -------+             +--> waiting (pace.rs) --+
//! ```
//!
//! Serf only gossips an event, and does not notice if it is lost. Villein also sends it directly,
//! slows a sender down for members that are behind (`flow.rs`), repairs losses (`catch_up.rs`), and
//! reports the losses that remain (`missed.rs`). See U-133, U-135 and U-139.
//!
//! A new event is usually delivered at once. It waits in the log instead if
//! - it is *deferred*: it predates the first contact, and the result of the first join attempt will
//!   decide whether to skip it (`history.rs`),
//! - older events are being fetched (`hold.rs`),
//! - it came with a repair or just after this process was paused (both can bring more events at
//!   once than the driver's queues hold), or
//! - another event is already waiting, which the new event must not overtake.
//!
//! Invariants:
//! - Waiting events are delivered in Lamport order, and before the log forgets them.
//! - Waiting events are gossiped and served like any others. The snapshot records an event only at
//!   its delivery. If the process stops before that, the next process counts the event as missed.
//! - Skipping past events on purpose is not a loss. Whenever else the floor passes a hole, the hole
//!   is reported.

mod catch_up;
mod coalesce;
mod fetch;
mod flow;
mod hold;
mod log;
mod missed;
mod outbox;
mod pace;
mod repair;

use alloc::boxed::Box;
#[cfg(feature = "record")]
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::command::{CommandError, Reply};
use crate::api::io::RequestId;
use crate::api::log::Log;
use crate::api::open::{Loss, Note};
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::Name;
use crate::formats::snapshot::Line;
use crate::serf::direct::{Direct, gossip_if_idle};
use crate::serf::history::Past;
use crate::serf::reply;
use crate::serf::transfers::Transfers;
use crate::state::ctx::{Ctx, IfTooLong};
#[cfg(feature = "record")]
use crate::state::stable::{StableEvent, StableSeen};
use crate::state::timer::Timer;
use crate::wire::{SerfMessage, UserEvent, memberlist};

use catch_up::CatchUp;
pub(super) use catch_up::{Absence, may_be_villein};
use coalesce::Coalescer;
pub(crate) use fetch::{FetchRequest, Page};
use flow::Flow;
pub(crate) use log::Totals as EventTotals;
pub(super) use log::{END, EventLog};
use log::{Flags, GAP_MIN, Logged};
use missed::Reports;
use outbox::{Outbox, Queued};
use pace::Pace;
pub(super) use repair::Merge;

/// Datagrams pile up while this process is paused. For this long after it resumes, new events are
/// delivered in small groups (`pace.rs`).
const AFTER_PAUSE: Duration = Duration::from_secs(1);
/// The timer fires this long after the oldest event expires, so that events are dropped in batches.
const EXPIRY_DELAY: Duration = Duration::from_secs(5);

/// How an event has reached this node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Via {
    Command,
    /// Gossip, a direct send or a small push/pull.
    Peer,
    /// A fetch or a large push/pull. Such an event always waits in the log for a paced delivery
    /// (`pace.rs`). Unlike an event that comes via `Peer`, it never ends a repair round early
    /// (`catch_up.rs`), and never starts a hold (`hold.rs`).
    Repair,
}

/// The user events that this node has seen, and those that it holds back.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct UserEvents {
    log: EventLog,
    outbox: Outbox,
    flow: Flow,
    coalescer: Coalescer,
    catch_up: CatchUp,
    missed: Reports,
    /// The bytes that members may fetch from this node.
    serve_budget: TokenBucket,
    /// The event clock at the first contact. It is set until `history.rs` has decided whether to
    /// deliver or skip the events below it. Until then those events wait, and no fetch starts.
    deferred_below: Option<LamportTime>,
    pace: Pace,
    /// Set if [`Self::advance`] may have work.
    needs_advance: bool,
}

impl UserEvents {
    pub(super) fn new() -> Self {
        Self {
            log: EventLog::default(),
            outbox: Outbox::default(),
            flow: Flow::default(),
            coalescer: Coalescer::default(),
            catch_up: CatchUp::default(),
            missed: Reports::default(),
            serve_budget: TokenBucket::new(limits::FETCHED_BYTES_PER_SECOND_MAX),
            deferred_below: None,
            pace: Pace::default(),
            needs_advance: false,
        }
    }

    pub(crate) const fn log(&self) -> &EventLog {
        &self.log
    }

    pub(super) const fn log_mut(&mut self) -> &mut EventLog {
        self.needs_advance = true;
        &mut self.log
    }

    /// Sends a user event. The reply waits while the direct queue is full, or members are behind.
    pub(super) fn send(
        &mut self,
        ctx: &mut Ctx<'_>,
        direct: &mut Direct,
        id: RequestId,
        event: UserEvent,
    ) {
        self.outbox.push(ctx, id, event);
        self.accept_commands(ctx, direct);
    }

    /// Sends the events in the outbox, as far as the direct queue and flow control allow.
    pub(super) fn accept_commands(&mut self, ctx: &mut Ctx<'_>, direct: &mut Direct) {
        while direct.has_room()
            && self.flow.has_room()
            && let Some(Queued { id, mut event }) = self.outbox.pop()
        {
            event.ltime = self.log.time();
            self.log.clock_mut().increment();
            let logged = Logged::from(event.clone());
            // Count the event for flow control only if direct sends are enabled.
            if direct.is_enabled() {
                self.flow.on_sent(ctx.now, log::cost(&logged.fired));
            }
            self.receive(ctx, logged, Via::Command);
            direct.add_event(ctx, event);
            reply(ctx, id, Reply::EventSent);
        }
    }

    /// Speeds up the sending of accepted events and fails the commands in the outbox, because this
    /// node is leaving or stopping.
    pub(super) fn drain(&mut self, ctx: &mut Ctx<'_>, direct: &mut Direct) {
        direct.is_draining = true;
        direct.hurry(ctx.now);
        while let Some(Queued { id, .. }) = self.outbox.pop() {
            reply(ctx, id, Reply::Failed(CommandError::LeaveInProgress));
        }
    }

    /// Encodes one of this node's events for a stream, unless it is forgotten.
    pub(super) fn encode_own(&self, ltime: LamportTime) -> Option<Box<[u8]>> {
        Some(memberlist::event(&self.log.first_own(ltime..ltime.next())?.into()).into())
    }

    /// Adds an event to the log, and delivers it unless it has to wait. Returns it if it is new.
    fn receive(&mut self, ctx: &mut Ctx<'_>, event: Logged, via: Via) -> Option<UserEvent> {
        // Drop an event whose Lamport time is implausibly far ahead. The time may be forged, and
        // accepting it would block all later events (U-59).
        let is_plausible = self.log.clock_mut().believes(ctx.now, event.ltime);
        if !ctx.check_time(is_plausible, "Lamport time of a user event") {
            return None;
        }
        // If the event is far ahead of our newest one, this node was away. Start a hold, so that
        // the events in between are fetched and delivered first.
        let gap = self.log.end()..event.ltime;
        if via == Via::Peer && gap.end.0.saturating_sub(gap.start.0) >= GAP_MIN {
            self.catch_up.hold(ctx, gap, None);
        }
        let is_burst = via == Via::Repair || ctx.evidence.pauses(ctx.now, AFTER_PAUSE).is_some();
        let waits = is_burst
            || self.log.waiting() > 0
            || self.catch_up.is_holding()
            || self
                .deferred_below
                .is_some_and(|contact| event.ltime < contact);
        let flags = Flags {
            is_own: via == Via::Command,
            is_waiting: waits,
        };
        let event = self.log.insert(ctx.now, event, flags)?;
        self.needs_advance = true;
        if is_burst {
            self.pace.on_burst_event();
        }
        // A repair round ends early once enough bytes of new events have arrived. Do not count
        // repaired events, because they are not new load on the cluster.
        let bytes = if via == Via::Repair {
            0
        } else {
            log::cost(&event.fired)
        };
        self.catch_up.on_new_event(ctx, &self.log, bytes);
        if !waits {
            self.coalescer.deliver(ctx, &self.log, event.clone());
        } else if self.log.waiting() >= limits::DEFERRED_EVENTS_MAX {
            self.deliver_deferred(ctx);
        }
        self.trim(ctx);
        Some(event.into())
    }

    /// Delivers up to `most` waiting events below `until`. Returns `true` if `most` was reached.
    fn release(&mut self, ctx: &mut Ctx<'_>, until: LamportTime, most: usize) -> bool {
        for _ in 0..most {
            let Some(event) = self.log.take_waiting(until) else {
                return false;
            };
            self.coalescer.deliver(ctx, &self.log, event);
        }
        true
    }

    /// Forgets events until the log is within its limits.
    fn trim(&mut self, ctx: &mut Ctx<'_>) {
        self.log.watch_clock(ctx.now);
        while let Some(floor) = self.log.required_floor(ctx.now) {
            // The window limits both the number of events and their bytes. Large events reach the
            // byte limit in normal use, so warn only if the number forces events out of the window.
            let is_early = floor > self.log.window_start() && self.log.is_crowded();
            let count = self.forget(ctx, floor) as u64;
            if is_early {
                ctx.count_dropped("user event memory", limits::EVENTS_SEEN_MAX, count);
            }
        }
    }

    /// Forgets the events below `floor`, after delivering those that wait and recording the holes
    /// as losses. Returns the number of forgotten events.
    fn forget(&mut self, ctx: &mut Ctx<'_>, floor: LamportTime) -> usize {
        self.release(ctx, floor, usize::MAX);
        self.flow.before_forgetting(ctx, &self.log, floor);
        for hole in self.log.holes(LamportTime(0)..floor) {
            self.missed.add(hole, Loss::Forgotten);
        }
        self.log.forget(floor)
    }

    /// Returns `true` if [`Self::advance`] may have work.
    pub(super) const fn needs_advance(&self) -> bool {
        self.needs_advance
    }

    /// Requests a call of [`Self::advance`] at the end of the current input.
    pub(super) const fn request_advance(&mut self) {
        self.needs_advance = true;
    }

    /// Drops expired events, delivers waiting ones, reports losses and runs the flow control.
    /// `transfers` is `None` before the first contact.
    pub(super) fn advance(
        &mut self,
        ctx: &mut Ctx<'_>,
        query_clock: LamportTime,
        transfers: Option<&mut Transfers>,
    ) {
        self.needs_advance = false;
        self.trim(ctx);
        let mut hold_at = None;
        let mut release_at = None;
        // Deliver nothing while events are deferred. They may yet be skipped, and the other waiting
        // events must not overtake them.
        if self.deferred_below.is_none() {
            let mut limit = END;
            if let Some(holding) = self.catch_up.advance_hold(ctx, &self.log, transfers) {
                limit = holding.limit;
                hold_at = Some(holding.wake_at);
            }
            release_at = self.release_group(ctx, limit);
        }
        let expiry = self.log.expiry().map(|at| at + EXPIRY_DELAY);
        let report_at = self.missed.advance(ctx, &mut self.log);
        let ask_at = self.flow.advance(ctx, &self.log, query_clock);
        let times = [hold_at, release_at, expiry, report_at, ask_at];
        // Under load, the expiry changes with every event. To avoid rearming the timer each time,
        // move it only to an earlier time. It does no harm if it fires too early.
        if let Some(at) = times.into_iter().flatten().min()
            && ctx.timers.deadline(Timer::Events).is_none_or(|it| at < it)
        {
            ctx.arm(Timer::Events, at);
        }
    }

    /// Delivers a group of waiting events below `until` if one is due. Returns when to try again.
    fn release_group(&mut self, ctx: &mut Ctx<'_>, until: LamportTime) -> Option<Time> {
        let due = self.pace.due(ctx.now, self.log.waiting());
        if ctx.now < due {
            return Some(due);
        }
        let is_full = self.release(ctx, until, self.pace.group_size());
        if self.log.waiting() == 0 {
            self.pace.on_backlog_cleared();
        }
        if !is_full {
            return None;
        }
        Some(self.pace.on_full_group(ctx.now))
    }

    /// Pauses or resumes the delivery of waiting events.
    pub(super) const fn set_paused(&mut self, is_paused: bool) {
        self.pace.set_paused(is_paused);
        self.needs_advance = true;
    }

    /// Reports an event that the driver has dropped.
    pub(super) fn on_dropped(&mut self, ltime: LamportTime, loss: Loss) {
        self.needs_advance = true;
        self.missed.add(ltime..ltime.next(), loss);
    }

    /// Ends the deferral, and delivers all waiting events unless a hold delays them further.
    pub(super) fn deliver_deferred(&mut self, ctx: &mut Ctx<'_>) {
        if self.deferred_below.take().is_some() {
            self.needs_advance = true;
            self.catch_up.restart_hold(ctx.now);
            if !self.catch_up.is_holding() {
                self.release(ctx, END, usize::MAX);
            }
        }
    }

    /// Ends the deferral: discards the events from before the first contact, and delivers the rest.
    pub(super) fn skip_deferred(&mut self, ctx: &mut Ctx<'_>) {
        if let Some(contact) = self.deferred_below {
            self.apply(ctx, Past::Skip, contact);
            while self.log.take_waiting(contact).is_some() {}
            self.deliver_deferred(ctx);
        }
    }

    /// Handles the start of a leave, and stops holding events back. A leave may clear the snapshot,
    /// and then the next process could not tell that it has missed them.
    pub(super) fn on_leave(&mut self, ctx: &mut Ctx<'_>) {
        self.needs_advance = true;
        self.catch_up.end_hold();
        self.deliver_deferred(ctx);
        self.flow.begin_leave(ctx, &self.log);
    }

    /// Returns `true` while a leave has to wait for members to confirm this node's last events.
    pub(super) fn delays_leave(&self) -> bool {
        self.flow.is_leaving() && (!self.outbox.is_empty() || self.flow.awaits_confirmation())
    }

    /// Stops waiting for members to confirm this node's last events.
    pub(super) fn on_leave_announced(&mut self, ctx: &mut Ctx<'_>) {
        self.needs_advance = true;
        self.flow.end_leave(ctx);
    }

    /// Returns `true` if this node must still send one of its own events to other members.
    pub(super) fn has_unsent(&self, direct: &Direct) -> bool {
        // Once one member has confirmed the large events, slower members can fetch them from there.
        direct.has_events_except_transfers()
            || (direct.has_events() && !self.flow.is_all_confirmed())
    }

    /// Handles a user event from another member, and gossips it if it is new. `is_direct` is set if
    /// the event came by direct send.
    pub(super) fn on_message(
        &mut self,
        ctx: &mut Ctx<'_>,
        event: UserEvent,
        original: &[u8],
        is_direct: bool,
    ) {
        ctx.log(Log::Message("messageUserEventType", Name::new(&event.name)));
        let Some(event) = self.receive(ctx, event.into(), Via::Peer) else {
            return;
        };
        // Do not gossip an event below the window: Serf and older Villein releases would reject it.
        if event.ltime < self.log.window_start() {
            return;
        }
        if is_direct {
            // The sender sends this event to every member itself, so gossip is needed only if the
            // sender dies before it has reached them all. Skip it if the gossip queue is long.
            gossip_if_idle(ctx, event, original);
        } else {
            ctx.broadcast_unique(SerfMessage::Event(event), original, IfTooLong::Ignore);
        }
    }

    /// Sets the floor of a process that has no snapshot, at its first contact.
    pub(super) fn begin(&mut self, now: Time) {
        self.log.begin(now);
    }

    /// Applies the decision of `history.rs` to the events below a peer's event `clock`.
    pub(super) fn apply(&mut self, ctx: &mut Ctx<'_>, past: Past, clock: LamportTime) {
        // The peer's clock may be implausibly far ahead. Our clock has already advanced towards it
        // as far as is plausible, so use the lower of the two.
        let until = clock.min(self.log.time());
        match past {
            Past::Deliver => (),
            Past::Replay => self.log.unskip(),
            Past::Defer => self.deferred_below = Some(until),
            Past::Skip => self.log.raise_floor(until),
            Past::SkipForNow => self.log.skip(until),
        }
        if matches!(past, Past::Skip | Past::SkipForNow) {
            // Advance the snapshot's clock past the skipped events, so that the next process does
            // not mistake them for missed ones.
            ctx.append_to_snapshot(&Line::EventClock(until.previous()));
        }
    }

    /// Reports the events that a shutdown leaves unhandled, and rewinds the snapshot's clock so
    /// that the next process counts them as missed. `started` is the newest event whose handler has
    /// started, and `waiting` lists the events in the driver's queue.
    pub(super) fn record_unhandled(
        &mut self,
        ctx: &mut Ctx<'_>,
        started: LamportTime,
        waiting: &[LamportTime],
    ) {
        self.missed.flush(ctx);
        let held = || self.coalescer.held();
        let notes = held().map(|event| Note::Unhandled(event.name.clone(), event.ltime));
        ctx.notes.extend(notes);
        match (self.log.waiting(), self.deferred_below) {
            (0, _) => (),
            (count, Some(_)) => ctx.notes.push(Note::Undecided(count)),
            (count, None) => ctx.notes.push(Note::Undelivered(count)),
        }
        let times = waiting.iter().copied().chain(held().map(|it| it.ltime));
        // Never rewind below `started`, or the next process would run that event's handler again.
        if let Some(first) = times.filter(|&ltime| ltime > started).min()
            && ctx.config.serf.snapshot.is_some()
        {
            ctx.snapshot.rewind_events(first.previous());
        }
        // Stop delivering waiting events, because that would advance the snapshot's clock again.
        self.pace.stop(ctx.now);
    }

    /// Closes the coalescing window.
    pub(super) fn flush(&mut self, ctx: &mut Ctx<'_>) {
        self.coalescer.flush(ctx);
    }
}

#[cfg(feature = "record")]
impl UserEvents {
    /// Returns the seen events, and those that wait in the coalescing window.
    pub(super) fn save(&self) -> (StableSeen<StableEvent>, Vec<UserEvent>) {
        (self.log.save(), self.coalescer.held().cloned().collect())
    }

    /// Loads the result of [`Self::save`].
    pub(super) fn load(
        &mut self,
        ctx: &mut Ctx<'_>,
        seen: StableSeen<StableEvent>,
        held: Vec<UserEvent>,
    ) {
        self.log.load(ctx.now, seen);
        for event in held {
            self.coalescer.deliver(ctx, &self.log, event.into());
        }
    }
}
