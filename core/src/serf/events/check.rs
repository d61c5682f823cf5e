//! A check asks members to confirm that they have this node's events in a range of Lamport times.
//!
//! ```text
//! sender -- Check(range, digest) --> member     repeated until the member confirms
//!        <- Reached(time) ----------
//! ```
//!
//! The member compares the digest with that of its own events in the range. If they are equal, it
//! confirms at once. Otherwise it fetches the range from the sender, and reports its progress.
//!
//! The sender gives up on a member that is silent or makes no progress, so every check ends. It waits a
//! probe interval for the first answer (five during a leave, and longer on a distant link), and two stream
//! timeouts for each page.

use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::lamport::LamportTime;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::serf::events::log::EventLog;
use crate::serf::transport::control::Control;
use crate::state::ctx::Ctx;
use crate::state::members::Member;

/// The most members that one check asks.
pub(super) const SAMPLE: usize = 8;
/// The shortest time between two questions to one member.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Check {
    pub(super) range: Range<LamportTime>,
    /// The members that the sender is still waiting for.
    pending: Vec<Receiver>,
    /// The number of members that were asked and have not finished with a floor above the start.
    not_rejecting: usize,
    /// The lowest floor of the other members.
    lowest_floor: Option<LamportTime>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Receiver {
    slot: Slot,
    /// The member rejects events below this time, although it may report them as reached.
    floor: LamportTime,
    /// The highest `Reached` time with which the member has answered so far.
    reached: Option<LamportTime>,
    /// When the sender gives up on the member, unless it makes progress.
    deadline: Time,
    next_ask: Time,
}

/// Returns how long the sender waits for a member's answer before it asks again.
fn ask_interval(ctx: &Ctx<'_>, slot: Slot) -> Duration {
    let longest = ctx.config.swim.stream_timeout / 2;
    ctx.round_trips
        .repeat_after(slot)
        .min(longest)
        .max(ASK_INTERVAL)
}

impl Check {
    /// Starts a check. Each member has `intervals` probe intervals for its first answer, but at least
    /// the time for two questions.
    pub(super) fn new(
        ctx: &Ctx<'_>,
        range: Range<LamportTime>,
        members: Vec<Slot>,
        intervals: u32,
    ) -> Self {
        let patience = ctx.config.swim.probe_interval.saturating_mul(intervals);
        let receiver = |slot| Receiver {
            slot,
            floor: LamportTime(0),
            reached: None,
            deadline: ctx.now + patience.max(ask_interval(ctx, slot).saturating_mul(2)),
            next_ask: ctx.now,
        };
        Self {
            range,
            not_rejecting: members.len(),
            lowest_floor: None,
            pending: members.into_iter().map(receiver).collect(),
        }
    }

    /// Returns the number of members that may still confirm.
    pub(super) const fn pending(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn end(&mut self) {
        self.pending.clear();
    }

    pub(super) fn on_floor(&mut self, slot: Slot, floor: LamportTime) {
        if let Some(receiver) = self.pending.iter_mut().find(|it| it.slot == slot) {
            receiver.floor = floor;
        }
    }

    /// Handles a member's answer. Returns the times that it confirms, if it was asked.
    pub(super) fn on_answer(
        &mut self,
        ctx: &Ctx<'_>,
        slot: Slot,
        reached: LamportTime,
    ) -> Option<Range<LamportTime>> {
        let receiver = self.pending.iter_mut().find(|it| it.slot == slot)?;
        let confirmed = self.range.start.max(receiver.floor)..self.range.end.min(reached);
        if reached >= self.range.end {
            if receiver.floor > self.range.start {
                self.not_rejecting = self.not_rejecting.saturating_sub(1);
                let floors = self.lowest_floor.into_iter().chain([receiver.floor]);
                self.lowest_floor = floors.min();
            }
            self.pending.retain(|it| it.slot != slot);
        } else if Some(reached) > receiver.reached {
            receiver.reached = Some(reached);
            // The member can report further progress only after it has fetched a whole page. That
            // can be slow, because all fetching members share this node's link. So set a long
            // deadline.
            receiver.deadline = ctx.now + ctx.config.swim.stream_timeout.saturating_mul(2);
        }
        Some(confirmed)
    }

    /// Returns the time below which every member that was asked rejects the checked events.
    pub(super) fn rejected_below(&self) -> Option<LamportTime> {
        let floor = self.lowest_floor.filter(|_| self.not_rejecting == 0)?;
        Some(floor.min(self.range.end))
    }

    /// Gives up on the members that are silent or no longer live.
    pub(super) fn expire(&mut self, ctx: &Ctx<'_>) {
        let is_live = |slot| ctx.table.find(slot).is_some_and(Member::is_live);
        self.pending
            .retain(|it| ctx.now < it.deadline && is_live(it.slot));
    }

    /// Asks the pending members if that is due. Returns when to call this again.
    pub(super) fn ask(
        &mut self,
        ctx: &mut Ctx<'_>,
        log: &EventLog,
        query_clock: LamportTime,
    ) -> Option<Time> {
        let (now, mut check) = (ctx.now, None);
        for receiver in self.pending.iter_mut().filter(|it| it.next_ask <= now) {
            receiver.next_ask = now + ask_interval(ctx, receiver.slot);
            let check = check.get_or_insert_with(|| Control::Check {
                range: self.range.clone(),
                digest: log.digest(self.range.clone()),
            });
            check.send(ctx, receiver.slot, query_clock);
        }
        let times = self.pending.iter().map(|it| it.next_ask.min(it.deadline));
        times.min()
    }
}
