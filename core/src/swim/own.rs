//! The announcements of this node about itself: its incarnation, its leave, and its answers to accusations.

use serde::{Deserialize, Serialize};

use crate::api::io::{Activity, Persist};
use crate::api::log::{Accusation, Log};
use crate::base::rng::Purpose;
use crate::base::types::Incarnation;
use crate::state::broadcasts::Waiter;
use crate::state::ctx::{Ctx, Piggyback};
use crate::state::members::Member;
use crate::state::queues::BroadcastKey;
use crate::swim::shared::Shared;
use crate::swim::stopping::announcement;
use crate::swim::trust::{is_believable, is_far};
use crate::wire::{Accused, Encoding, Message};

/// Number of members that receive the announcement of a stop directly. They gossip it to the
/// others.
const RECEIVERS: usize = 16;

/// Packets to each of them, because the only other member may miss one.
const COPIES: usize = 2;

/// This node's own entry, as it announces it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Own {
    incarnation: Incarnation,
    /// Set by a leave. The node then no longer refutes accusations.
    leaving: bool,
}

impl Own {
    /// `used` is the largest incarnation that the node used before it restarted.
    pub(super) const fn new(used: Incarnation) -> Self {
        Self {
            incarnation: used,
            leaving: false,
        }
    }

    /// Returns the largest incarnation that this node has used.
    #[cfg(feature = "record")]
    pub(super) const fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Records whether this node leaves.
    pub(super) const fn set_leaving(&mut self, leaving: bool) {
        self.leaving = leaving;
    }

    /// Raises the incarnation, so that the next announcement counts as news.
    pub(super) fn renew(&mut self, ctx: &mut Ctx<'_>) {
        self.outlive(ctx, self.incarnation);
    }

    fn outlive(&mut self, ctx: &mut Ctx<'_>, accused: Incarnation) {
        self.incarnation = self.refuting(ctx, accused);
        self.persist(ctx);
    }

    /// Announces this node as the owner of its name, which another address had with the incarnation
    /// `old`.
    pub(super) fn take_over(&mut self, ctx: &mut Ctx<'_>, old: Incarnation) {
        self.incarnation = self.incarnation.max(old).next();
        self.persist(ctx);
        self.announce(ctx, None);
    }

    /// Returns the incarnation that refutes an accusation: `max(own, accused) + 1`.
    ///
    /// Native agents ignore accusations that jump too far, so in the native encoding the result is
    /// then `own + 1`. HashiCorp's agents accept any accusation, so there the result exceeds it as
    /// long as that is possible.
    fn refuting(&self, ctx: &Ctx<'_>, accused: Incarnation) -> Incarnation {
        let own = self.incarnation;
        let followed = if is_far(own, accused) && ctx.active_encoding() == Encoding::Native {
            own
        } else {
            own.max(accused)
        };
        if is_believable(followed.next()) {
            followed.next()
        } else if is_far(own, accused) {
            own.next()
        } else {
            // No higher incarnation is left. One that is far below makes the other members check
            // with this node itself.
            Incarnation(1)
        }
    }

    /// Returns `true` if this node has announced its leave.
    pub(super) const fn is_leaving(&self) -> bool {
        self.leaving
    }

    /// Announces this node again, at most once per probe interval. An accusation with an old
    /// incarnation shows that its sender missed the last refutation. Without a repetition the
    /// suspicion would continue although this node answers every ping.
    pub(super) fn repeat(&self, ctx: &mut Ctx<'_>) {
        let (now, interval, me) = (ctx.now, ctx.config.swim.probe_interval, ctx.table.me());
        if self.leaving || ctx.queues.swim.contains(&BroadcastKey::state(me)) {
            return;
        }
        if ctx.table.may_answer(ctx.table.me(), now, interval) {
            self.announce(ctx, None);
        }
    }

    /// Refutes an accusation with a new incarnation from [`Own::refuting`] (protocol.md 1.7, refute).
    pub(super) fn refute(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        accused: Accused,
        accusation: Accusation,
    ) {
        // The accusation may be this node's own fault.
        shared.awareness.judge(ctx, 1);
        self.outlive(ctx, accused.incarnation);
        ctx.log(Log::Refute(accusation, accused.from));
        self.announce(ctx, None);
    }

    /// Queues this node's alive message with the current incarnation, under the node's name (U-12).
    pub(super) fn announce(&self, ctx: &mut Ctx<'_>, waiter: Option<Waiter>) {
        ctx.table.own_mut().incarnation = self.incarnation;
        let (me, alive) = (ctx.table.me(), ctx.table.own().alive());
        ctx.broadcast(BroadcastKey::state(me), &Message::Alive(alive), waiter);
    }

    /// Announces that this process is about to end without a leave. A node that continues refutes
    /// its announcement.
    pub(super) fn announce_stop(&self, ctx: &mut Ctx<'_>) {
        let announcement = [announcement(ctx.table.own(), self.incarnation)];
        let mut draw = |count, answers| {
            let fits = |member: &Member| member.is_alive() && (member.unanswered == 0) == answers;
            ctx.draw_others(Purpose::GossipTargets, count, fits)
        };
        // Only one member may be reached from here, and it is among those that answer.
        let mut receivers = draw(RECEIVERS, true);
        receivers.extend(draw(RECEIVERS.saturating_sub(receivers.len()), false));
        for slot in receivers.repeat(COPIES) {
            let Some(to) = ctx.to_slot(slot) else {
                continue;
            };
            ctx.send_packet(Activity::Gossip, to, &announcement, Piggyback::Counted);
        }
    }

    /// Announces this node with a higher incarnation, because other members expect it to stop. They
    /// mean the process before this one, or somebody has forged the announcement.
    pub(super) fn refute_stop(&mut self, ctx: &mut Ctx<'_>, stops: Incarnation) {
        if !self.leaving && stops >= self.incarnation {
            self.outlive(ctx, stops);
            self.announce(ctx, None);
        }
    }

    /// Requests that the node's incarnation is persisted, if `persist` is on and there is no
    /// snapshot (U-04).
    fn persist(&self, ctx: &mut Ctx<'_>) {
        if ctx.config.persist && ctx.config.serf.snapshot.is_none() {
            ctx.persist(Persist::Incarnation(self.incarnation));
        }
    }
}
