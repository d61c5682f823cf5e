//! Flow control: slows a sender down if most members cannot keep up with it. Serf has none.
//!
//! Direct sends have no acks. On a narrow link, a burst would push events out of the sender's log
//! before any member has fetched them. So the sender divides its events into *segments* of
//! [`SEGMENT_BYTES`], and asks a random sample of members to confirm each.
//!
//! ```text
//! ... | being checked | possibly in flight | being filled |--> Lamport time
//!
//! sender -- Check(range, digest) --> member     repeated every ASK_INTERVAL
//!        <- Reached(time) ----------
//! ```
//!
//! Such a request is a *check*. The member compares the digest with that of its own events in the
//! range. If they are equal, it confirms at once. Otherwise it confirms after it has fetched the
//! range from the sender. A check is over when at most half of the sample is still pending. If the
//! newest segment fills up before then, the sender accepts no further events.
//!
//! When the sender leaves the cluster, it starts one check for all its unconfirmed events. It waits
//! until at least one member has confirmed them, so that the other members can fetch them from that
//! member.
//!
//! Invariants:
//! - While members make progress, only the three segments above are unconfirmed.
//! - The sender gives up on a member that is silent or makes no progress, so the wait is bounded.

use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::{SwimConfig, Wire};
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
use crate::state::members::{Member, Table};

const SEGMENT_BYTES: usize = limits::EVENTS_KEPT_BYTES_MAX / 8;
/// The number of members that are drawn for each check.
const SAMPLE: usize = 8;
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// The time within which event repair (`catch_up.rs`) is expected to replace a lost event. A leave
/// starts a check only if this node has sent an event within this time.
const RECENT: Duration = Duration::from_secs(60);
/// How long a leaving node waits for a member's first answer, in probe intervals. The wait is meant
/// to outlast a short outage.
const LEAVE_INTERVALS: u32 = 5;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Flow {
    /// The cost of the events in the segment that is being filled.
    segment_bytes: usize,
    segment_start: LamportTime,
    /// The range of Lamport times that the latest check asks members to confirm.
    checked: Range<LamportTime>,
    /// The size of the sample. HashiCorp's agents count towards it, although they are not asked.
    drawn: usize,
    /// The members of the sample that the sender is still waiting for.
    pending: Vec<Receiver>,
    /// The highest `Reached` time with which any member has answered the latest check.
    best_answer: Option<LamportTime>,
    next_ask: Time,
    /// When this node sent its last event.
    sent_at: Option<Time>,
    /// Set from the start of a leave until it no longer waits for confirmations.
    is_leaving: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Receiver {
    slot: Slot,
    /// The highest `Reached` time with which the member has answered so far.
    reached: Option<LamportTime>,
    /// When the sender gives up on the member, unless it makes progress.
    deadline: Time,
}

impl Flow {
    /// Returns `true` if another event can be accepted.
    pub(super) const fn has_room(&self) -> bool {
        self.segment_bytes < SEGMENT_BYTES
    }

    pub(super) const fn on_sent(&mut self, now: Time, bytes: usize) {
        self.segment_bytes = self.segment_bytes.saturating_add(bytes);
        self.sent_at = Some(now);
    }

    /// Starts a check of all unconfirmed events, if this node has sent an event recently.
    pub(super) fn begin_leave(&mut self, ctx: &mut Ctx<'_>, log: &EventLog) {
        if ctx.is_member() && self.sent_at.is_some_and(|at| ctx.now.since(at) < RECENT) {
            self.is_leaving = true;
            self.end_segment(ctx, log, self.checked.start..log.time());
        }
    }

    pub(super) const fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    /// Returns `true` if a check is running, or events were sent since the last one started.
    pub(super) const fn awaits_confirmation(&self) -> bool {
        self.segment_bytes > 0 || !self.pending.is_empty()
    }

    /// Stops waiting for confirmations, and warns if this node's last events may be lost.
    pub(super) fn end_leave(&mut self, ctx: &mut Ctx<'_>) {
        if !core::mem::take(&mut self.is_leaving) {
            return;
        }
        self.pending.clear();
        // With `-wire=memberlist`, the whole sample may run HashiCorp's agent, which cannot answer.
        // In that mode, expect a confirmation only if some member has answered.
        let expects_answer =
            self.best_answer.is_some() || (self.drawn > 0 && ctx.config.wire != Wire::Memberlist);
        if (self.is_cut_off(ctx.table) || expects_answer) && !self.is_all_confirmed() {
            ctx.notes.push(Note::Unconfirmed);
        }
    }

    /// Returns `true` if this node is alone because it has lost contact with the other members.
    fn is_cut_off(&self, table: &Table) -> bool {
        let has_failed = |it: &Member| it.status == Status::Failed;
        // News of a member's leave shows that this node was probably still connected at that
        // moment. If such news arrived after this node sent its last event, do not count it as cut
        // off.
        let has_left =
            |it: &Member| it.status == Status::Left && Some(it.status_since) > self.sent_at;
        !table.has_live_others() && table.listed().any(has_failed) && !table.listed().any(has_left)
    }

    /// Returns `true` if at least one member has confirmed the latest check.
    fn is_confirmed(&self) -> bool {
        self.best_answer >= Some(self.checked.end)
    }

    /// Warns if the log is about to forget events of this node that members are still fetching.
    /// That happens when other senders fill the log. A member notices a lost event only as a hole,
    /// and there is no hole if it has another sender's event with the same Lamport time. In that
    /// case only this node can report the loss.
    pub(super) fn before_forgetting(&self, ctx: &mut Ctx<'_>, log: &EventLog, floor: LamportTime) {
        if let Some(best) = self.best_answer
            && !self.pending.is_empty()
            && !self.is_confirmed()
            && log.first_own(best.max(self.checked.start)..floor).is_some()
        {
            ctx.count_dropped(
                "memory for unconfirmed user events",
                limits::EVENTS_KEPT_BYTES_MAX,
                1,
            );
        }
    }

    /// Returns `true` if another member has all events of this node.
    pub(super) fn is_all_confirmed(&self) -> bool {
        self.is_confirmed() && self.segment_bytes == 0 && self.checked.end == self.segment_start
    }

    /// Handles the answer of a member that has this node's events below `reached`.
    pub(super) fn on_answer(
        &mut self,
        now: Time,
        config: &SwimConfig,
        slot: Slot,
        reached: LamportTime,
    ) {
        let Some(receiver) = self.pending.iter_mut().find(|it| it.slot == slot) else {
            return;
        };
        self.best_answer = self.best_answer.max(Some(reached));
        if reached >= self.checked.end {
            self.pending.retain(|it| it.slot != slot);
        } else if Some(reached) > receiver.reached {
            receiver.reached = Some(reached);
            // The member can report further progress only after it has fetched a whole page. That
            // can be slow, because all fetching members share this node's link. So set a long
            // deadline.
            receiver.deadline = now + config.stream_timeout.saturating_mul(2);
        }
    }

    /// Ends a check that is over, starts the next one if it is due, and asks the pending members
    /// again. Returns when to call this again.
    pub(super) fn advance(
        &mut self,
        ctx: &mut Ctx<'_>,
        log: &EventLog,
        query_clock: LamportTime,
    ) -> Option<Time> {
        let is_live = |slot| ctx.table.find(slot).is_some_and(Member::is_live);
        self.pending
            .retain(|it| ctx.now < it.deadline && is_live(it.slot));
        // During a leave, keep waiting until at least one member has confirmed, so that the others
        // can fetch the events from that member.
        let needs_confirmation = self.is_leaving && !self.is_confirmed();
        if self.pending.len() <= self.drawn / 2 && !needs_confirmation {
            self.pending.clear();
        }
        if self.pending.is_empty() {
            if needs_confirmation {
                // No member is left that could confirm, so stop delaying the leave.
                self.end_leave(ctx);
            }
            if self.is_leaving && self.segment_bytes > 0 {
                // Also check the events that were sent during the leave, for example by a handler.
                self.end_segment(ctx, log, self.checked.end..log.time());
            } else if !self.has_room() {
                // The segment that has just filled up may still be in flight, so check the previous
                // one.
                self.end_segment(ctx, log, self.checked.end..self.segment_start);
            }
        }
        if self.pending.is_empty() {
            return None;
        }
        if ctx.now >= self.next_ask {
            self.next_ask = ctx.now + ASK_INTERVAL;
            let check = Control::Check {
                range: self.checked.clone(),
                digest: log.digest(self.checked.clone()),
            };
            for receiver in &self.pending {
                check.send(ctx, receiver.slot, query_clock);
            }
        }
        Some(self.next_ask)
    }

    /// Begins a new segment, and draws the members to ask about the times in `checked`.
    fn end_segment(&mut self, ctx: &mut Ctx<'_>, log: &EventLog, checked: Range<LamportTime>) {
        self.checked = checked.start.max(log.floor())..checked.end;
        self.segment_start = log.time();
        self.segment_bytes = 0;
        self.best_answer = None;
        self.next_ask = ctx.now;
        let wire = ctx.config.wire;
        let answers = |it: &Member| may_be_villein(wire, it);
        // HashiCorp's agents cannot answer. They count as members that keep up, so that a slow
        // minority of Villein agents does not slow the sender down. A leave needs a real
        // confirmation, so it draws only members that may answer.
        let fits = |it: &Member| it.is_proven && (answers(it) || !self.is_leaving);
        let count = if self.checked.is_empty() { 0 } else { SAMPLE };
        let mut sample = ctx.draw_others(Purpose::PushPullPeer, count, fits);
        self.drawn = sample.len();
        sample.retain(|&slot| ctx.table.find(slot).is_some_and(answers));
        // With `-wire=memberlist`, the sample may consist of HashiCorp's agents, which never
        // answer. In any other mode an answer is expected, so a leaving node waits longer for it.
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
