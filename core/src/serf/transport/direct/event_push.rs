//! Brings user events that are too large for a datagram to HashiCorp's agents.
//!
//! If such an event arrived in a transfer, Serf would keep it in its gossip queue for ever, because
//! no packet has room for the event. Serf does not queue the events of a push/pull, but it answers
//! each push/pull with all events that it remembers. One push/pull per event would make the traffic
//! quadratic.
//!
//! So events are collected, and a *push round* sends all of them in one push/pull per member. The
//! first round starts at once, and the pause until the next grows with the size of the answer.
//!
//! Invariants:
//! - Only live, proven members get a push/pull.
//! - A round begins only when the previous round has opened all its streams.
//! - A push/pull carries only the last [`limits::SEEN_TIMES`] Lamport times. If waiting events are
//!   about to leave that window, their round starts without the pause. Newer events then wait for
//!   that round, for at most [`SLOW`].

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::io::StreamId;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::serf::transport::transfers::SLOW;
use crate::state::ctx::Ctx;
use crate::swim::{Streams, Swim};

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// How much each byte of events in this node's window adds to the pause between rounds. This limits
/// the bandwidth that a member's answers use.
const PAUSE_PER_BYTE: Duration = Duration::from_micros(10);

/// What the schedule of push rounds needs to know about the user events that a push/pull carries.
pub(in crate::serf) trait EventWindow {
    /// Returns the event clock, at which the window ends.
    fn clock(&self) -> LamportTime;

    /// Returns the bytes of the events in the window. This visits each of them, so it is called
    /// only once per round.
    fn window_bytes(&self) -> usize;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct EventPush {
    /// The members that wait for the next round.
    lacking: BTreeSet<Slot>,
    /// The Lamport time of the oldest event that waits for the next round.
    since: Option<LamportTime>,
    /// The round that is in progress, or else the last one.
    round: PushRound,
    /// The push/pulls that have not ended.
    open: Vec<StreamId>,
    end_of_pause: Time,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct PushRound {
    /// The members whose push/pull has not started.
    members: Vec<Slot>,
    /// The Lamport time of the oldest event to send. Zero before the first round.
    since: LamportTime,
    began: Time,
}

impl EventPush {
    pub(super) fn is_empty(&self) -> bool {
        self.lacking.is_empty() && self.round.members.is_empty() && self.open.is_empty()
    }

    /// Records that a member lacks the event with this Lamport time.
    pub(super) fn add(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        slot: Slot,
        ltime: LamportTime,
    ) {
        self.since.get_or_insert(ltime);
        // An unproven member may be forged. Ping it, and delay the round until its ack can arrive.
        if self.lacking.insert(slot) && ctx.table.find(slot).is_some_and(|it| !it.is_proven) {
            swim.shared.ping_unproven(ctx, slot);
            self.end_of_pause = self
                .end_of_pause
                .max(ctx.now + ctx.config.swim.probe_timeout);
        }
    }

    /// Returns until when new events must wait. They could otherwise push the events of the current
    /// round out of the window before the round's streams have connected.
    pub(super) fn blocks_until(
        &self,
        now: Time,
        streams: &Streams,
        window: &impl EventWindow,
    ) -> Option<Time> {
        let is_sending =
            !self.round.members.is_empty() || self.open.iter().any(|&id| streams.is_open(id));
        let is_at_risk = is_sending
            && self.round.since > LamportTime(0)
            && is_urgent(window.clock(), self.round.since);
        // Hold back new events for at most `SLOW` after the round began, so that one slow member
        // cannot delay them for all other members.
        let until = self.round.began + SLOW;
        if is_at_risk && now < until {
            Some(until)
        } else {
            None
        }
    }

    /// Ends the pause, because this node leaves or stops.
    pub(super) const fn hurry(&mut self) {
        self.end_of_pause = Time::ZERO;
    }

    /// Starts the push/pulls that are due. Returns when the next round can begin, or `None` if no
    /// events wait for one or the current round still waits for streams.
    pub(super) fn advance(
        &mut self,
        ctx: &mut Ctx<'_>,
        streams: &mut Streams,
        window: &impl EventWindow,
    ) -> Option<Time> {
        self.open.retain(|&id| streams.is_open(id));
        if self.round.members.is_empty()
            && let Some(since) = self.since
        {
            if ctx.now < self.end_of_pause && !is_urgent(window.clock(), since) {
                return Some(self.end_of_pause);
            }
            // Each member answers with all events in its window. To choose the pause, assume that
            // its window has as many bytes as ours.
            let bytes = u32::try_from(window.window_bytes()).unwrap_or(u32::MAX);
            self.end_of_pause = ctx.now + PAUSE_PER_BYTE.saturating_mul(bytes).max(PAUSE_MIN);
            self.round = PushRound {
                members: core::mem::take(&mut self.lacking).iter().copied().collect(),
                since,
                began: ctx.now,
            };
            self.since = None;
        }
        while streams.has_spare()
            && let Some(slot) = self.round.members.pop()
        {
            let member = ctx
                .table
                .find(slot)
                .filter(|it| it.is_live() && it.is_proven);
            if let Some(to) = member.map(|it| it.socket_addr()) {
                self.open
                    .extend(streams.push_events(ctx, to, self.round.since));
            }
        }
        if self.round.members.is_empty() && self.since.is_some() {
            Some(self.end_of_pause.max(ctx.now.next()))
        } else {
            None
        }
    }
}

/// Returns `true` if the event at `since` is at least halfway through the window, and so must be
/// sent now. The other half leaves room for the [`limits::DIRECT_EVENTS_MAX`] events that this node
/// can queue meanwhile.
const fn is_urgent(clock: LamportTime, since: LamportTime) -> bool {
    clock.0.saturating_sub(since.0) >= limits::SEEN_TIMES / 2
}
