//! Finds members that have missed user events, long before the next periodic push/pull.
//!
//! For a few probe intervals after a new event, and after a member was unreachable, a node sends a
//! digest of its events to one random member per interval. A member with another digest starts a
//! push/pull, and each side gossips the events that were new to it. An idle cluster sends nothing.

use serde::{Deserialize, Serialize};

use crate::api::deadline::TimerKind;
use crate::api::io::Activity;
use crate::base::lamport::LamportTime;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::serf::carrier::{Control, Summary};
use crate::serf::seen::Seen;
use crate::state::ctx::Ctx;
use crate::state::members::Member;
use crate::swim::{ExchangeKind, Streams};
use crate::wire::{Fired, Message};

/// Summaries after each cause. They outlast a partition that is too short for a suspicion.
const ROUNDS: u8 = 8;
/// Queued events from which gossip is still at work, so that digests differ anyway.
const BACKLOG: usize = 16;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct CatchUp {
    rounds: u8,
    /// The event clock one interval ago. Newer events may still be on their way.
    settled: LamportTime,
    /// When this node last got a new event.
    news_at: Option<Time>,
    /// When a summary last made this node start a push/pull.
    repaired_at: Option<Time>,
}

impl CatchUp {
    /// Handles a new event.
    pub(super) fn on_news(&mut self, ctx: &mut Ctx<'_>, seen: &Seen<Fired>) {
        self.news_at = Some(ctx.now);
        self.begin(ctx, seen);
    }

    /// Handles a member that has returned after it had failed, or has only been suspected.
    pub(super) fn on_return(&mut self, ctx: &mut Ctx<'_>, seen: &Seen<Fired>, has_failed: bool) {
        let (_, longest) = ctx.config.swim.suspicion_times(ctx.members());
        let may_have_missed = |at| has_failed || ctx.now.since(at) <= longest.saturating_mul(2);
        if self.news_at.is_some_and(may_have_missed) {
            self.begin(ctx, seen);
        }
    }

    fn begin(&mut self, ctx: &mut Ctx<'_>, seen: &Seen<Fired>) {
        // Without push/pulls, the operator has chosen to rely on gossip alone.
        if ctx.table.has_live_others()
            && !ctx.config.swim.push_pull_interval.is_zero()
            && core::mem::replace(&mut self.rounds, ROUNDS) == 0
        {
            self.settled = seen.time();
            ctx.arm_in(TimerKind::CATCH_UP, ctx.config.swim.probe_interval);
        }
    }

    /// Sends the next summary. `clock` is the time of the query clock.
    pub(super) fn on_timer(&mut self, ctx: &mut Ctx<'_>, seen: &Seen<Fired>, clock: LamportTime) {
        let until = core::mem::replace(&mut self.settled, seen.time());
        if !ctx.is_member() || !ctx.table.has_live_others() {
            self.rounds = 0;
        } else if ctx.queues.events.len() < BACKLOG {
            self.rounds = self.rounds.saturating_sub(1);
            let any = !ctx.table.proofs.is_misled();
            let fits = |member: &Member| member.is_alive() && (any || member.is_proven);
            for slot in ctx.draw_others(Purpose::PushPullPeer, 1, fits) {
                send(ctx, slot, summary(seen, until, false), clock);
            }
        }
        if self.rounds > 0 {
            ctx.arm_in(TimerKind::CATCH_UP, ctx.config.swim.probe_interval);
        }
    }

    /// Compares the summary of the member in `slot` with our events.
    pub(super) fn on_summary(
        &mut self,
        ctx: &mut Ctx<'_>,
        streams: &mut Streams,
        (seen, clock): (&Seen<Fired>, LamportTime),
        (slot, theirs): (Slot, Summary),
    ) {
        if theirs.since < seen.oldest() {
            if !theirs.is_reply && seen.oldest() < theirs.until {
                send(ctx, slot, summary(seen, theirs.until, true), clock);
            }
            return;
        }
        let pause = ctx.config.swim.probe_interval.saturating_mul(2);
        if seen.digest(theirs.since..theirs.until) != theirs.digest
            && self.repaired_at.is_none_or(|at| ctx.now.since(at) >= pause)
            && let Some(to) = ctx.to_slot(slot)
        {
            self.repaired_at = Some(ctx.now);
            streams.contact(ctx, ExchangeKind::Reconnect, to.addr);
        }
    }
}

fn summary(seen: &Seen<Fired>, until: LamportTime, is_reply: bool) -> Summary {
    let since = seen.oldest();
    Summary {
        since,
        until,
        digest: seen.digest(since..until),
        is_reply,
    }
}

fn send(ctx: &mut Ctx<'_>, slot: Slot, summary: Summary, clock: LamportTime) {
    if let Some(to) = ctx.to_slot(slot) {
        let message = Control::Summary(summary).message(ctx, clock);
        ctx.send(Activity::Serf, to, &[Message::Serf(message)]);
    }
}
