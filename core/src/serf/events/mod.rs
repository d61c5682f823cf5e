//! User events (protocol.md 2.7): which ones are new, and when they are delivered.
//!
//! A new event is usually delivered at once. It waits in the log instead
//! - if it was missed before this process started, until the first join attempt has a result that
//!   tells whether to skip it (`history.rs`),
//! - if older ones are being fetched (`catch_up.rs`),
//! - if it was fetched, or this process has just been paused, because more events can then arrive
//!   than the program's queues hold, and
//! - if any other event waits, so that a handler does not end on an older event.
//!
//! Invariants:
//! - Waiting events leave in Lamport order, and before the log forgets them.
//! - They are gossiped and served like any others, but do not advance the snapshot's clock. So for
//!   the next process they count as missed.
//! - Each hole that the floor passes is reported, unless it is skipped on purpose.

mod catch_up;
mod coalesce;
mod fetch;
mod flow;
mod log;
mod missed;
mod outbox;
mod pace;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::command::{CommandError, Reply};
use crate::api::io::RequestId;
use crate::api::log::Log;
use crate::api::open::{Loss, Note};
use crate::base::compact_sort::CompactSort as _;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{Name, Slot};
use crate::formats::snapshot::Line;
use crate::serf::carrier::Control;
use crate::serf::direct::{Direct, gossip_if_idle};
use crate::serf::history::Past;
use crate::serf::reply;
use crate::serf::transfers::Transfers;
use crate::state::ctx::Ctx;
#[cfg(feature = "record")]
use crate::state::stable::{StableEvent, StableSeen};
use crate::state::timer::Timer;
use crate::swim::Streams;
use crate::wire::{EventsAt, SerfMessage, UserEvent, memberlist};

use catch_up::CatchUp;
use coalesce::Coalescer;
pub(crate) use fetch::{Page, Wanted};
use flow::Flow;
pub(super) use log::{END, EventLog};
use log::{GAP_MIN, Logged};
use missed::Reports;
use outbox::Outbox;
use pace::Pace;

/// The time in which a process that was paused reads the datagrams that have piled up.
const AFTER_PAUSE: Duration = Duration::from_secs(1);
/// Expired events are dropped in batches, at most this much later.
const EXPIRY_DELAY: Duration = Duration::from_secs(5);

/// How an event has reached this node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Via {
    Command,
    Peer,
    /// A fetch or a large push/pull.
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
    served: TokenBucket,
    /// The event clock at a first contact that overtook the first join attempt, until that attempt
    /// has a result.
    deferred: Option<LamportTime>,
    pace: Pace,
    /// Set if [`Self::advance`] may have work.
    is_stirred: bool,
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
            served: TokenBucket::new(limits::FETCHED_BYTES_PER_SECOND_MAX),
            deferred: None,
            pace: Pace::default(),
            is_stirred: false,
        }
    }

    pub(crate) const fn log(&self) -> &EventLog {
        &self.log
    }

    pub(super) const fn log_mut(&mut self) -> &mut EventLog {
        self.is_stirred = true;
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

    /// Accepts waiting commands while there is room.
    pub(super) fn accept_commands(&mut self, ctx: &mut Ctx<'_>, direct: &mut Direct) {
        while direct.has_room()
            && self.flow.has_room()
            && let Some((id, mut event)) = self.outbox.pop()
        {
            event.ltime = self.log.time();
            self.log.clock().increment();
            let logged = Logged::from(event.clone());
            if direct.is_enabled() {
                self.flow.on_sent(ctx.now, log::cost(&logged.fired));
            }
            self.receive(ctx, logged, Via::Command);
            direct.add_event(ctx, event);
            reply(ctx, id, Reply::EventSent);
        }
    }

    /// Hurries the accepted events and refuses all others, because this node leaves or stops.
    pub(super) fn drain(&mut self, ctx: &mut Ctx<'_>, direct: &mut Direct) {
        direct.is_draining = true;
        direct.hurry(ctx);
        while let Some((id, _)) = self.outbox.pop() {
            reply(ctx, id, Reply::Failed(CommandError::LeaveInProgress));
        }
    }

    /// Encodes one of this node's events for a stream, unless it is forgotten.
    pub(super) fn encode_own(&self, ltime: LamportTime) -> Option<Box<[u8]>> {
        Some(memberlist::event(&self.log.own(ltime..ltime.next())?.into()).into())
    }

    /// Remembers an event, and delivers it unless it has to wait. Returns it if it is new.
    fn receive(&mut self, ctx: &mut Ctx<'_>, event: Logged, via: Via) -> Option<UserEvent> {
        let is_plausible = self.log.clock().believes(ctx.now, event.ltime);
        if !ctx.check_time(is_plausible, "Lamport time of a user event") {
            return None;
        }
        let gap = self.log.end()..event.ltime;
        if via == Via::Peer && gap.end.0.saturating_sub(gap.start.0) >= GAP_MIN {
            self.catch_up.hold(ctx, gap, None);
        }
        let is_repair = via == Via::Repair || ctx.evidence.pauses(ctx.now, AFTER_PAUSE).is_some();
        let waits = is_repair
            || self.log.waiting() > 0
            || self.catch_up.holds()
            || self.deferred.is_some_and(|contact| event.ltime < contact);
        let event = self
            .log
            .insert(ctx.now, event, via == Via::Command, waits)?;
        self.is_stirred = true;
        if is_repair {
            self.pace.on_repaired();
        }
        let bytes = if via == Via::Repair {
            0
        } else {
            log::cost(&event.fired)
        };
        self.catch_up.on_news(ctx, &self.log, bytes);
        if !waits {
            self.coalescer.deliver(ctx, &self.log, event.clone());
        } else if self.log.waiting() >= limits::DEFERRED_EVENTS_MAX {
            self.deliver_deferred(ctx);
        }
        self.trim(ctx);
        Some(event.into())
    }

    /// Delivers up to `most` waiting events below `until`. Returns `true` if there may be more.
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
        while let Some(floor) = self.log.excess(ctx.now) {
            // Large events reach the limit of bytes in normal use, which needs no warning.
            let is_early = floor > self.log.clock().window_start() && self.log.is_crowded();
            let count = self.forget(ctx, floor) as u64;
            if is_early {
                ctx.dropped("user event memory", limits::EVENTS_SEEN_MAX, count);
            }
        }
    }

    /// Gives up the events below `floor`. Returns the number of those that were remembered.
    fn forget(&mut self, ctx: &mut Ctx<'_>, floor: LamportTime) -> usize {
        self.release(ctx, floor, usize::MAX);
        self.flow.before_forgetting(ctx, &self.log, floor);
        for hole in self.log.holes(LamportTime(0)..floor) {
            self.missed.add(hole, Loss::Forgotten);
        }
        self.log.forget(floor)
    }

    /// Returns `true` if [`Self::advance`] may have work.
    pub(super) const fn is_stirred(&self) -> bool {
        self.is_stirred
    }

    /// Makes [`Self::advance`] look at its timer.
    pub(super) const fn stir(&mut self) {
        self.is_stirred = true;
    }

    /// Continues a hold, delivers waiting events, drops expired ones and reports losses.
    /// The arguments are as for [`Self::on_round`].
    pub(super) fn advance(
        &mut self,
        ctx: &mut Ctx<'_>,
        clock: LamportTime,
        transfers: Option<&mut Transfers>,
    ) {
        self.is_stirred = false;
        self.trim(ctx);
        let (mut hold_at, mut release_at) = (None, None);
        if self.deferred.is_none() {
            let limit;
            (limit, hold_at) = self.catch_up.advance(ctx, &self.log, transfers);
            let due = self.pace.due(ctx.now, self.log.waiting());
            release_at = if ctx.now < due {
                Some(due)
            } else {
                let is_full = self.release(ctx, limit, self.pace.group());
                self.pace.on_group(ctx.now, is_full, self.log.waiting())
            };
        }
        let expiry = self.log.expiry().map(|at| at + EXPIRY_DELAY);
        let report_at = self.missed.advance(ctx, &mut self.log);
        let ask_at = self.flow.advance(ctx, &self.log, clock);
        let times = [hold_at, release_at, expiry, report_at, ask_at];
        // A timer that is too early does no harm, and under load the expiry moves all the time.
        if let Some(at) = times.into_iter().flatten().min()
            && ctx.timers.deadline(Timer::Events).is_none_or(|it| at < it)
        {
            ctx.arm(Timer::Events, at);
        }
    }

    /// Pauses or resumes the delivery of waiting events.
    pub(super) const fn pause(&mut self, is_paused: bool) {
        self.pace.pause(is_paused);
        self.is_stirred = true;
    }

    /// Reports an event that the program has dropped.
    pub(super) fn on_dropped(&mut self, ltime: LamportTime, loss: Loss) {
        self.is_stirred = true;
        self.missed.add(ltime..ltime.next(), loss);
    }

    /// Ends a deferral and delivers its events, including those from before this process started.
    pub(super) fn deliver_deferred(&mut self, ctx: &mut Ctx<'_>) {
        if self.deferred.take().is_some() {
            self.is_stirred = true;
            self.catch_up.restart_hold(ctx.now);
            if !self.catch_up.holds() {
                self.release(ctx, END, usize::MAX);
            }
        }
    }

    /// Skips the deferred events that were sent before the first contact, and delivers the others.
    pub(super) fn skip_deferred(&mut self, ctx: &mut Ctx<'_>) {
        if let Some(contact) = self.deferred {
            self.apply(ctx, Past::Skip, contact);
            while self.log.take_waiting(contact).is_some() {}
            self.deliver_deferred(ctx);
        }
    }

    /// Begins a leave. It may clear the snapshot, so the waiting events cannot be left to the next
    /// process.
    pub(super) fn on_leave(&mut self, ctx: &mut Ctx<'_>) {
        self.is_stirred = true;
        self.catch_up.end_hold();
        self.deliver_deferred(ctx);
        self.flow.begin_leave(ctx, &self.log);
    }

    /// Returns `true` while a leave has to wait for members to confirm this node's last events.
    pub(super) fn holds_leave(&self) -> bool {
        self.flow.holds_leave(!self.outbox.is_empty())
    }

    /// Ends that wait.
    pub(super) fn on_leave_announced(&mut self, ctx: &mut Ctx<'_>) {
        self.is_stirred = true;
        self.flow.end_leave(ctx);
    }

    /// Returns `true` if members still depend on this node for an accepted event. A slow one can
    /// fetch large events from a member that has confirmed them.
    pub(super) fn has_unsent(&self, direct: &Direct) -> bool {
        direct.has_rounds() || (direct.has_events() && !self.flow.is_all_confirmed())
    }

    /// Handles a user event from another member, and gossips a new one. `is_direct` is set if its
    /// sender has sent it to all members.
    pub(super) fn on_message(
        &mut self,
        ctx: &mut Ctx<'_>,
        event: UserEvent,
        original: &[u8],
        is_direct: bool,
    ) {
        ctx.log(Log::Message("messageUserEventType", Name::new(&event.name)));
        // Older agents would reject an event below the window, and log a warning.
        match self.receive(ctx, event.into(), Via::Peer) {
            Some(event) if event.ltime < self.log.clock().window_start() => (),
            Some(event) if is_direct => gossip_if_idle(ctx, event, original),
            Some(event) => ctx.broadcast_unique(SerfMessage::Event(event), original, true),
            None => (),
        }
    }

    /// Sets the floor of a process that has no snapshot, at its first contact.
    pub(super) fn begin(&mut self, now: Time) {
        self.log.begin(now);
    }

    /// Applies a decision about the events below `clock`, which is that of a peer.
    pub(super) fn apply(&mut self, ctx: &mut Ctx<'_>, past: Past, clock: LamportTime) {
        // Our clock follows only a plausible one.
        let min = clock.min(self.log.time());
        match past {
            Past::Deliver => return,
            Past::Replay => return self.log.unskip(),
            Past::Defer => return self.deferred = Some(min),
            Past::Skip => self.log.raise_floor(min),
            Past::SkipForNow => self.log.skip(min),
        }
        // The next process must not take the skipped events for missed ones.
        ctx.append_to_snapshot(&Line::EventClock(min.previous()));
    }

    /// Processes the user events of a push/pull with `peer`. `is_repair` is `false` if they are the
    /// history of a cluster that this node has just joined.
    pub(super) fn merge(
        &mut self,
        ctx: &mut Ctx<'_>,
        mut times: Vec<EventsAt>,
        peer: Option<&Name>,
        is_repair: bool,
    ) {
        times.compact_sort_by_key(|at| at.ltime);
        let events = times.into_iter().flat_map(|EventsAt { ltime, events }| {
            events.into_iter().map(move |fired| Logged {
                ltime,
                fired,
                coalesce: None,
            })
        });
        let events = Vec::from_iter(events);
        // Only its coalesce flag tells whether to skip an outdated event, and a fetch has that.
        let is_unclear = |it: &Logged| self.log.is_outdated(it) && self.log.is_new(it);
        if ctx.config.serf.coalesce.is_some()
            && events.iter().any(is_unclear)
            && self.catch_up.fetch_instead(ctx, &self.log, peer)
        {
            return;
        }
        // If the older half of its window has news, the peer probably has more before it.
        if let Some(first) = events.iter().find(|it| self.log.is_new(it))
            && self.log.time().0.saturating_sub(first.ltime.0) >= limits::SEEN_TIMES / 2
            && first.ltime > self.log.first_expected()
        {
            self.catch_up.hold(ctx, self.log.end()..first.ltime, peer);
        }
        // With several senders, a window can have more events than the program's queues hold.
        let is_large = events.len() as u64 > limits::SEEN_TIMES;
        let via = if is_large { Via::Repair } else { Via::Peer };
        self.receive_all(ctx, events.into_iter(), via, is_repair);
    }

    /// Processes the events of a repair. Returns `true` if any was new. With `pass_on`, a single new
    /// one is gossiped, because the members around this node have probably missed it too. Gossip
    /// would reorder several, so those members fetch them.
    fn receive_all(
        &mut self,
        ctx: &mut Ctx<'_>,
        events: impl Iterator<Item = Logged>,
        via: Via,
        pass_on: bool,
    ) -> bool {
        let (mut count, mut last) = (0_usize, None);
        // An honest peer never sends Lamport time 0.
        for event in events.filter(|it| it.ltime > LamportTime(0)) {
            if let Some(event) = self.receive(ctx, event, via) {
                (count, last) = (count.saturating_add(1), Some(event));
            }
        }
        let window = self.log.clock().window_start();
        if let Some(event) = last.filter(|it| pass_on && count == 1 && it.ltime >= window) {
            gossip_if_idle(ctx, event, &[]);
        }
        count > 0
    }

    /// Asks other members for the events that a peer's clock has shown, unless they are skipped.
    /// That peer may have skipped them itself.
    pub(super) fn look_for_missed(&mut self, ctx: &mut Ctx<'_>) {
        if self.log.floor() < self.log.time() {
            self.catch_up.begin(ctx, &self.log);
        }
    }

    /// Handles a member that has returned after it had failed, or has only been suspected.
    pub(super) fn on_return(&mut self, ctx: &mut Ctx<'_>, has_failed: bool) {
        self.catch_up.on_return(ctx, &self.log, has_failed);
    }

    /// Ends a round of catching up. `clock` is the time of the query clock. `transfers` is `None`
    /// before the first contact.
    pub(super) fn on_round(
        &mut self,
        ctx: &mut Ctx<'_>,
        clock: LamportTime,
        transfers: Option<&mut Transfers>,
    ) {
        let transfers = transfers.filter(|_| self.deferred.is_none());
        self.catch_up.on_timer(ctx, (&self.log, clock), transfers);
        self.missed.watch_holes(ctx.now, &self.log);
        self.is_stirred = true;
    }

    /// Handles a member's summary, or its message of the flow control.
    pub(super) fn on_control(
        &mut self,
        ctx: &mut Ctx<'_>,
        (streams, transfers): (&mut Streams, Option<&mut Transfers>),
        clock: LamportTime,
        (slot, control): (Slot, Control),
    ) {
        let mut may_have_more = false;
        if let Control::Summary(summary) = control {
            may_have_more = self
                .catch_up
                .on_summary(ctx, (&self.log, clock), (slot, summary));
        } else if let Control::Check(range, digest) = control {
            let reached = if self.log.digest(range.clone()) == digest {
                range.end
            } else {
                self.catch_up.fetched_from(ctx, slot)
            };
            Control::Reached(reached).send(ctx, slot, clock);
            may_have_more = reached < range.end;
        } else if let Control::Reached(reached) = control {
            self.is_stirred = true;
            self.flow.on_answer(ctx, slot, reached);
        }
        if may_have_more {
            match transfers.filter(|_| self.deferred.is_none()) {
                Some(transfers) => self.catch_up.repair(ctx, transfers, slot),
                None => self.catch_up.exchange(ctx, streams, slot),
            }
        }
    }

    /// Returns the request of the fetch from this member.
    pub(super) fn request(&self, now: Time, member: &Name) -> Option<Wanted> {
        Some(Wanted::new(
            now,
            &self.log,
            self.catch_up.next_page(member)?,
        ))
    }

    /// Answers the request of a member's fetch.
    pub(super) fn serve(&mut self, ctx: &mut Ctx<'_>, wanted: &Wanted) -> Page {
        wanted.answer(ctx, &self.log, &mut self.served)
    }

    /// Handles the answer to our fetch.
    pub(super) fn on_page(&mut self, ctx: &mut Ctx<'_>, member: &Name, page: &Page) {
        if self.catch_up.next_page(member).is_none() {
            return;
        }
        self.is_stirred = true;
        let has_news = self.receive_all(ctx, page.events(), Via::Repair, true);
        self.log.begin_at(page.contact.min(self.log.time()));
        // All members have the same limits, so the others have forgotten these events too.
        let forgotten = page.forgotten.min(self.log.time());
        if let Some(hole) = self.log.holes(LamportTime(0)..forgotten).last() {
            self.forget(ctx, hole.end);
        }
        self.catch_up.on_page(ctx.now, member, page, has_news);
    }

    /// Handles the end of a stream of the fetch from this member.
    pub(super) fn on_stream_end(
        &mut self,
        ctx: &mut Ctx<'_>,
        ways: (&mut Streams, &mut Transfers),
        member: &Name,
    ) {
        self.is_stirred = true;
        self.catch_up.on_stream_end(ctx, ways, member);
    }

    /// Logs what a shutdown leaves undone. Sets the snapshot's clock back before the events that no
    /// handler has started, including those in the coalescing window, but never below `started`.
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
        match (self.log.waiting(), self.deferred) {
            (0, _) => (),
            (count, Some(_)) => ctx.notes.push(Note::Undecided(count)),
            (count, None) => ctx.notes.push(Note::Undelivered(count)),
        }
        let times = waiting.iter().copied().chain(held().map(|it| it.ltime));
        if let Some(first) = times.filter(|&ltime| ltime > started).min()
            && ctx.config.serf.snapshot.is_some()
        {
            ctx.snapshot.rewind_events(first.previous());
        }
        // A later delivery would advance the snapshot's clock again.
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
