//! When the next push/pull starts, and with which member (protocol.md 1.10).

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::command::ExchangeError;
use crate::api::log::Log;
use crate::base::rng::Purpose;
use crate::base::scale;
use crate::base::time::{Time, nanos};
use crate::base::types::{Incarnation, Slot};
use crate::state::ctx::Ctx;
use crate::state::members::Member;
use crate::state::timer::Timer;
use crate::swim::exchange::{Exchange, ExchangeKind};
use crate::swim::stream::Streams;
use crate::swim::trust::is_far;
use crate::wire::Encoding;

/// Divisor for the delay of an early push/pull: `(interval + stagger) / 10`, which is 3 to 6
/// seconds with the profile lan.
const SETTLING_PART: u32 = 10;

/// Expected number of members that bring their next push/pull forward after a member came back.
const COMPARED_AFTER_RETURN: u64 = 8;

/// The schedule of the periodic push/pulls.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Schedule {
    /// Random delay of the first regular push/pull beyond its interval, in nanoseconds. It is
    /// scaled with the cluster size, like the interval.
    stagger: u64,
    /// `true` if the next push/pull is an early one: the first one, or one that
    /// [`Schedule::advance`] brought forward.
    settling: bool,
    /// A member whose reported incarnation is implausible. It is the peer of the next push/pull.
    doubted: Option<Slot>,
}

impl Schedule {
    pub(super) fn new(ctx: &mut Ctx<'_>) -> Self {
        let most = nanos(ctx.config.swim.push_pull_interval).saturating_sub(1);
        Self {
            stagger: ctx.rng.below_inclusive(Purpose::Stagger, most),
            settling: true,
            doubted: None,
        }
    }

    /// Arms the first push/pull if there is another member.
    pub(super) fn begin(&mut self, ctx: &mut Ctx<'_>) {
        if ctx.table.has_live_others()
            && !ctx.config.swim.push_pull_interval.is_zero()
            && !ctx.timers.is_armed(Timer::PushPull)
        {
            // An early push/pull is cheap only in the native encoding, because digests are compared
            // first.
            self.settling &= ctx.active_encoding() == Encoding::Native;
            let first = if self.settling {
                self.settling_time(ctx)
            } else {
                self.staggered(ctx)
            };
            ctx.arm_in(Timer::PushPull, first);
        }
    }

    fn interval(&self, ctx: &Ctx<'_>) -> Duration {
        // Count only proven members: invented ones would lengthen the interval, and gossip misses
        // some members when there is much of it.
        let members = if ctx.table.proofs.distrusts_unproven() {
            ctx.table
                .live_others()
                .filter(|member| member.is_proven)
                .count() as u64
        } else {
            ctx.members()
        };
        scale::push_pull_interval(ctx.config.swim.push_pull_interval, members)
    }

    /// Returns the delay of the first regular push/pull: the interval plus a random stagger of up
    /// to one interval. Both grow with the cluster. Without the stagger, nodes that start together
    /// would keep exchanging at the same time, as in upstream.
    fn staggered(&self, ctx: &Ctx<'_>) -> Duration {
        let stagger = scale::push_pull_interval(Duration::from_nanos(self.stagger), ctx.members());
        stagger + self.interval(ctx)
    }

    /// Returns the delay of an early push/pull: `(interval + stagger) / 10`. When many nodes join
    /// at once gossip can miss one, and the regular exchange may be a minute away.
    fn settling_time(&self, ctx: &Ctx<'_>) -> Duration {
        (ctx.config.swim.push_pull_interval + Duration::from_nanos(self.stagger)) / SETTLING_PART
    }

    /// Brings the next push/pull forward with a probability of [`COMPARED_AFTER_RETURN`] / live
    /// members. Upstream does not.
    ///
    /// It is called when a member came back or its reported incarnation is implausible. After a
    /// partition many members come back at once, and gossip misses some of them.
    pub(crate) fn compare_soon(&mut self, ctx: &mut Ctx<'_>) {
        let soon = ctx.now + self.settling_time(ctx);
        let live = ctx.table.live().len() as u64;
        if is_earlier(ctx, soon)
            && (ctx.config.swim.lifeguard.ask_first || ctx.active_encoding() == Encoding::Native)
            && ctx
                .rng
                .ratio(Purpose::PushPullPeer, COMPARED_AFTER_RETURN, live)
        {
            self.advance(ctx);
        }
    }

    /// Brings the next push/pull forward to [`Self::settling_time`] from now, unless it is due
    /// earlier.
    pub(super) fn advance(&mut self, ctx: &mut Ctx<'_>) {
        self.within(ctx, self.settling_time(ctx));
    }

    /// Brings the next push/pull forward because only streams reach the other members, so gossip
    /// and events do not. The delay grows with the cluster, because each push/pull may contain all
    /// members.
    pub(super) fn replace_gossip(&mut self, ctx: &mut Ctx<'_>) {
        self.within(ctx, self.staggered(ctx) / SETTLING_PART);
    }

    fn within(&mut self, ctx: &mut Ctx<'_>, delay: Duration) {
        let soon = ctx.now + delay;
        if is_earlier(ctx, soon) {
            self.settling = true;
            ctx.arm(Timer::PushPull, soon);
        }
    }

    /// Starts the periodic push/pull with the member in `doubted`, or else with a random alive
    /// member.
    pub(super) fn on_tick(&mut self, ctx: &mut Ctx<'_>, streams: &mut Streams) {
        let doubted = self
            .doubted
            .take()
            .filter(|&slot| ctx.table.find(slot).is_some());
        let peer = doubted.or_else(|| {
            // An invented member may have the address of any server, which must not receive text
            // that an attacker chooses.
            let mut draw = |is_proven| {
                let is_peer = |member: &Member| member.is_alive() && member.is_proven == is_proven;
                ctx.draw_others(Purpose::PushPullPeer, 1, is_peer).pop()
            };
            draw(true).or_else(|| draw(false))
        });
        match peer.and_then(|slot| ctx.table.find(slot)) {
            Some(member) => {
                let to = member.socket_addr();
                ctx.log(Log::PushPullStart(member.name().clone(), to));
                streams.open_exchange(ctx, ExchangeKind::Periodic, to, ctx.active_encoding());
            }
            None => self.rearm(ctx),
        }
    }

    /// Handles the end of a periodic push/pull. A failed native one is repeated once in
    /// memberlist's encoding, because the agent may have been replaced by one without native
    /// support.
    pub(super) fn on_end(
        &mut self,
        ctx: &mut Ctx<'_>,
        streams: &mut Streams,
        exchange: Exchange,
        result: &Result<(), ExchangeError>,
    ) {
        if result.is_err() && exchange.encoding != ctx.opening() {
            return streams.contact(ctx, exchange.kind, exchange.to);
        }
        self.rearm(ctx);
        if let Err(error) = result {
            ctx.log(Log::PushPullFailed(exchange.to, alloc::format!("{error}")));
            // Retry soon, because gossip has missed some changes.
            if ctx.table.proofs.distrusts_unproven() {
                self.advance(ctx);
            }
        }
    }

    /// Arms the next push/pull. The interval starts at the end of the last one.
    fn rearm(&mut self, ctx: &mut Ctx<'_>) {
        let settled = core::mem::take(&mut self.settling);
        if ctx.table.has_live_others() {
            let next = if settled {
                self.staggered(ctx)
            } else {
                self.interval(ctx)
            };
            ctx.arm_in(Timer::PushPull, next);
        }
    }

    /// Returns `true` if the incarnation `said` of another member is too far from the stored one.
    /// That member is then the next push/pull peer, unless there already is another one.
    pub(super) fn doubts(&mut self, ctx: &mut Ctx<'_>, slot: Slot, said: Incarnation) -> bool {
        let known = ctx.table.find(slot).map(|member| member.incarnation);
        if slot == ctx.table.me() || !known.is_some_and(|known| is_far(known, said)) {
            return false;
        }
        if self.doubted.is_none() {
            self.doubted = Some(slot);
            self.compare_soon(ctx);
        }
        true
    }
}

/// Returns `true` if a push/pull is scheduled, and `at` is before it.
fn is_earlier(ctx: &Ctx<'_>, at: Time) -> bool {
    let due = ctx.timers.deadline(Timer::PushPull);
    due.is_some_and(|due| at < due)
}
