//! Flow control: slows a sender down if most members cannot keep up with it.
//!
//! Direct sends have no acks. On a narrow link, a burst would push events out of the sender's log
//! before any member has fetched them. So the sender divides its events into segments. At the end
//! of each, it sends the digest of the segment before to a few members. A member confirms it if its
//! own digest is equal, or once it has fetched that far from the sender. The sender accepts only
//! one more segment while more than half of these members are still fetching.
//!
//! A sender that leaves asks about its last events in the same way.
//!
//! Invariants:
//! - While members make progress, at most three segments are unconfirmed.
//! - A member that is silent or makes no progress is given up, so the sender never waits for ever.

use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::Wire;
use crate::api::event::Status;
use crate::api::open::Note;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::serf::carrier::Control;
use crate::serf::events::catch_up::may_be_villein;
use crate::serf::events::log::EventLog;
use crate::state::ctx::Ctx;
use crate::state::members::Member;

const SEGMENT_BYTES: usize = limits::EVENTS_KEPT_BYTES_MAX / 8;
/// Members that are drawn for each segment.
const SAMPLE: usize = 8;
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// The age of the last event from which a leave asks no more. Summaries have repaired it by then.
const RECENT: Duration = Duration::from_secs(60);
/// Probe intervals for which a leave waits for a first answer, so that it outlasts a short outage.
const LEAVE_INTERVALS: u32 = 5;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Flow {
    /// The memory that the events of the current segment count for, and its first Lamport time.
    bytes: usize,
    start: LamportTime,
    /// The Lamport times that members are asked about.
    checked: Range<LamportTime>,
    /// The number of members that were drawn for them, and those that are still waited for.
    drawn: usize,
    pending: Vec<Receiver>,
    /// The highest answer of any of them.
    best: Option<LamportTime>,
    next_ask: Time,
    sent_at: Option<Time>,
    /// Set from the start of a leave until it no longer waits for confirmations.
    is_leaving: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Receiver {
    slot: Slot,
    /// Its highest answer so far.
    reached: Option<LamportTime>,
    deadline: Time,
}

impl Flow {
    /// Returns `true` if another event can be accepted.
    pub(super) const fn has_room(&self) -> bool {
        self.bytes < SEGMENT_BYTES
    }

    pub(super) const fn on_sent(&mut self, now: Time, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
        self.sent_at = Some(now);
    }

    /// Asks about all events that are not confirmed yet.
    pub(super) fn begin_leave(&mut self, ctx: &mut Ctx<'_>, log: &EventLog) {
        if ctx.is_member() && self.sent_at.is_some_and(|at| ctx.now.since(at) < RECENT) {
            self.is_leaving = true;
            self.end_segment(ctx, log, self.checked.start..log.time());
        }
    }

    /// Returns `true` while a leave has to wait. `has_more` tells if further events will be sent.
    pub(super) const fn holds_leave(&self, has_more: bool) -> bool {
        self.is_leaving && (has_more || self.bytes > 0 || !self.pending.is_empty())
    }

    /// Stops waiting for confirmations, and warns if there should have been one.
    pub(super) fn end_leave(&mut self, ctx: &mut Ctx<'_>) {
        if !core::mem::take(&mut self.is_leaving) {
            return;
        }
        self.pending.clear();
        let has_failed = |it: &Member| it.status == Status::Failed;
        let has_left =
            |it: &Member| it.status == Status::Left && Some(it.status_since) > self.sent_at;
        let is_cut_off = !ctx.table.has_live_others()
            && ctx.table.listed().any(has_failed)
            && !ctx.table.listed().any(has_left);
        let has_villein =
            self.best.is_some() || (self.drawn > 0 && ctx.config.wire != Wire::Memberlist);
        if (is_cut_off || has_villein) && !self.is_all_confirmed() {
            ctx.notes.push(Note::Unconfirmed);
        }
    }

    fn is_confirmed(&self) -> bool {
        self.best >= Some(self.checked.end)
    }

    /// Warns if the events below `floor` include some that members are still fetching. The events of
    /// other senders can push them out of the log, and hide the holes from the members.
    pub(super) fn before_forgetting(&self, ctx: &mut Ctx<'_>, log: &EventLog, floor: LamportTime) {
        if let Some(best) = self
            .best
            .filter(|_| !self.pending.is_empty() && !self.is_confirmed())
            && log.own(best.max(self.checked.start)..floor).is_some()
        {
            ctx.dropped(
                "memory for unconfirmed user events",
                limits::EVENTS_KEPT_BYTES_MAX,
                1,
            );
        }
    }

    /// Returns `true` if another member has all events of this node.
    pub(super) fn is_all_confirmed(&self) -> bool {
        self.is_confirmed() && self.bytes == 0 && self.checked.end == self.start
    }

    /// Handles the answer of a member that has this node's events below `reached`.
    pub(super) fn on_answer(&mut self, ctx: &Ctx<'_>, slot: Slot, reached: LamportTime) {
        let Some(receiver) = self.pending.iter_mut().find(|it| it.slot == slot) else {
            return;
        };
        self.best = self.best.max(Some(reached));
        if reached >= self.checked.end {
            self.pending.retain(|it| it.slot != slot);
        } else if Some(reached) > receiver.reached {
            receiver.reached = Some(reached);
            // Progress shows only after a whole page, and all members share the link.
            receiver.deadline = ctx.now + ctx.config.swim.stream_timeout.saturating_mul(2);
        }
    }

    /// Ends a segment if it may, and asks the members. `clock` is the time of the query clock.
    /// Returns when to call this again.
    pub(super) fn advance(
        &mut self,
        ctx: &mut Ctx<'_>,
        log: &EventLog,
        clock: LamportTime,
    ) -> Option<Time> {
        let is_live = |slot| ctx.table.find(slot).is_some_and(Member::is_live);
        self.pending
            .retain(|it| ctx.now < it.deadline && is_live(it.slot));
        // A leave needs one member that can supply the others.
        let needs_one = self.is_leaving && !self.is_confirmed();
        if self.pending.len() <= self.drawn / 2 && !needs_one {
            self.pending.clear();
        }
        if self.pending.is_empty() {
            if needs_one {
                self.end_leave(ctx);
            }
            if self.is_leaving && self.bytes > 0 {
                self.end_segment(ctx, log, self.checked.end..log.time());
            } else if !self.has_room() {
                self.end_segment(ctx, log, self.checked.end..self.start);
            }
        }
        if self.pending.is_empty() {
            return None;
        }
        if ctx.now >= self.next_ask {
            self.next_ask = ctx.now + ASK_INTERVAL;
            let check = Control::Check(self.checked.clone(), log.digest(self.checked.clone()));
            for receiver in &self.pending {
                check.send(ctx, receiver.slot, clock);
            }
        }
        Some(self.next_ask)
    }

    /// Begins a new segment, and draws the members to ask about the times in `checked`.
    fn end_segment(&mut self, ctx: &mut Ctx<'_>, log: &EventLog, checked: Range<LamportTime>) {
        self.checked = checked.start.max(log.floor())..checked.end;
        (self.start, self.bytes) = (log.time(), 0);
        (self.best, self.next_ask) = (None, ctx.now);
        let wire = ctx.config.wire;
        let answers = |it: &Member| may_be_villein(wire, it);
        // HashiCorp's agents count as members that keep up, so that a minority does not delay them.
        let fits = |it: &Member| it.is_proven && (answers(it) || !self.is_leaving);
        let count = if self.checked.is_empty() { 0 } else { SAMPLE };
        let mut sample = ctx.draw_others(Purpose::PushPullPeer, count, fits);
        self.drawn = sample.len();
        sample.retain(|&slot| ctx.table.find(slot).is_some_and(answers));
        let is_patient = self.is_leaving && wire != Wire::Memberlist;
        let intervals = if is_patient { LEAVE_INTERVALS } else { 1 };
        let receiver = |slot| Receiver {
            slot,
            reached: None,
            deadline: ctx.now + ctx.config.swim.probe_interval.saturating_mul(intervals),
        };
        self.pending = sample.into_iter().map(receiver).collect();
    }
}
