//! Brings user events that are too large for a datagram to HashiCorp's agents.
//!
//! Such an agent would keep an event from a stream in its gossip queue for ever, because no packet
//! has room for it. It does not queue the events of a push/pull. But it answers each push/pull with
//! all events that it remembers, so one per event would make the traffic quadratic.
//!
//! So one push/pull per member carries all new events. The first starts at once, and the pause
//! until the next grows with the size of the answer.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::io::StreamId;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::sorted::SortedSet;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::serf::events::EventLog;
use crate::serf::transfers::SLOW;
use crate::state::ctx::Ctx;
use crate::swim::Swim;

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause per byte of remembered events. It limits a member's answers to 100 kB per second.
const PAUSE_PER_BYTE: Duration = Duration::from_micros(10);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct EventPush {
    /// The members that lack events, and the Lamport time of the oldest.
    lacking: SortedSet<Slot>,
    since: Option<LamportTime>,
    /// The same for the round that is in progress.
    round: Vec<Slot>,
    round_since: LamportTime,
    /// When that round began.
    round_at: Time,
    /// The push/pulls that have not ended.
    open: Vec<StreamId>,
    /// The end of the pause.
    next: Time,
}

impl EventPush {
    pub(super) const fn is_empty(&self) -> bool {
        self.lacking.is_empty() && self.round.is_empty() && self.open.is_empty()
    }

    /// Records that a member lacks the event with this Lamport time. One that has not proved its
    /// address may be invented, so it gets a ping now and the event only if it has answered in time.
    pub(super) fn add(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        slot: Slot,
        ltime: LamportTime,
    ) {
        self.since.get_or_insert(ltime);
        if self.lacking.insert(slot) && ctx.table.find(slot).is_some_and(|it| !it.is_proven) {
            swim.shared.ask_unproven(ctx, slot);
            self.next = self.next.max(ctx.now + ctx.config.swim.probe_timeout);
        }
    }

    /// Returns until when further events must wait, because they would push those of the last round
    /// out of the window before its streams have connected.
    pub(super) fn blocks(&self, now: Time, swim: &mut Swim, log: &EventLog) -> Option<Time> {
        let is_sending =
            !self.round.is_empty() || self.open.iter().any(|&id| swim.streams().is_open(id));
        let blocks =
            is_sending && self.round_since > LamportTime(0) && is_urgent(log, self.round_since);
        Some(self.round_at + SLOW).filter(|&until| blocks && now < until)
    }

    /// Ends the pause, because this node leaves or stops.
    pub(super) const fn hurry(&mut self) {
        self.next = Time::ZERO;
    }

    /// Starts the push/pulls that are due. Returns the end of the pause if members wait for that.
    pub(super) fn advance(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        log: &EventLog,
    ) -> Option<Time> {
        self.open.retain(|&id| swim.streams().is_open(id));
        if let Some(since) = self.since.filter(|_| self.round.is_empty()) {
            if ctx.now < self.next && !is_urgent(log, since) {
                return Some(self.next);
            }
            let bytes = u32::try_from(log.window_bytes()).unwrap_or(u32::MAX);
            self.next = ctx.now + PAUSE_PER_BYTE.saturating_mul(bytes).max(PAUSE_MIN);
            self.round = core::mem::take(&mut self.lacking).iter().copied().collect();
            (self.round_since, self.round_at, self.since) = (since, ctx.now, None);
        }
        let streams = swim.streams();
        while streams.has_spare()
            && let Some(slot) = self.round.pop()
        {
            let member = ctx
                .table
                .find(slot)
                .filter(|it| it.is_live() && it.is_proven);
            if let Some(to) = member.map(|it| it.socket_addr()) {
                self.open
                    .extend(streams.push_events(ctx, to, self.round_since));
            }
        }
        let waits = self.round.is_empty() && self.since.is_some();
        waits.then(|| self.next.max(ctx.now.next()))
    }
}

/// Returns `true` if events must go out now, before either side rejects them as too old. The direct
/// queue can take [`limits::DIRECT_EVENTS_MAX`] more meanwhile.
const fn is_urgent(log: &EventLog, since: LamportTime) -> bool {
    log.time().0.saturating_sub(since.0) >= limits::SEEN_TIMES / 2
}
