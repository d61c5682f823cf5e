//! Measures for how long no other member has answered this node.
//!
//! A node that has lost its network keeps listing the others as alive for half a minute, because
//! nobody confirms its suspicions. What it can notice much sooner is that *nobody* answers. An
//! answer is an ack, a relay's nack or a push/pull. A ping from another member is none, because it
//! does not show that packets get out.
//!
//! Probes alone bring one answer per probe interval, so a few lost packets would look like an
//! outage. Before the silence counts, this node therefore pings several members in quick rounds:
//!
//! ```text
//! last answer        two probe intervals     three
//!      |-------------------|--|--|-- ... --|--|------------>
//!                           rounds of pings     silent
//! ```
//!
//! # Invariants
//!
//! - A node whose probes are answered sends no further ping.
//! - The pings and their results change no member's state and not the local health score.
//! - The timer fires when the silence begins to count, so that the node notices it at that time.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::config::SwimConfig;
use crate::api::io::Activity;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::state::ctx::Ctx;
use crate::state::members::Member;
use crate::state::timer::Timer;
use crate::swim::budgets::Budgets;
use crate::swim::pings::{PingPurpose, Pings, ping};
use crate::swim::stream::Streams;
use crate::wire::Message;

/// Number of probe intervals after which the silence counts. Others need longer to report a member
/// that is silent: a probe and the shortest suspicion take five intervals in the profile `lan`.
const SILENT_INTERVALS: u32 = 3;
/// Number of rounds in the last of these intervals. If a tenth of all packets is lost, a single
/// peer misses all of them in fewer than one of ten million cases.
const ROUNDS: u32 = 10;
/// Number of members that a round pings.
const PINGS_PER_ROUND: usize = 3;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Silence {
    /// `None` until the first answer.
    answered_at: Option<Time>,
    /// Whether a round was sent since the last answer.
    has_pinged: bool,
    /// The member that last answered a round. If most members are gone, it is one of the few that
    /// are not.
    responder: Option<Slot>,
}

impl Silence {
    pub(super) const fn answered_at(&self) -> Option<Time> {
        self.answered_at
    }

    /// Returns `true` if the last answer is too long ago. Before the first one, returns `false`.
    pub(super) fn is_silent(&self, now: Time, swim: &SwimConfig) -> bool {
        self.counts_from(swim).is_some_and(|from| now >= from)
    }

    fn counts_from(&self, swim: &SwimConfig) -> Option<Time> {
        Some(self.answered_at? + swim.probe_interval.saturating_mul(SILENT_INTERVALS))
    }

    /// Ends the silence, because another member has answered.
    pub(super) fn end(&mut self, ctx: &mut Ctx<'_>, pings: &mut Pings) {
        self.answered_at = Some(ctx.now);
        if core::mem::take(&mut self.has_pinged) {
            pings.forget_contact();
        }
        let interval = ctx.config.swim.probe_interval;
        ctx.arm_in(
            Timer::Silence,
            interval.saturating_mul(SILENT_INTERVALS - 1),
        );
    }

    /// Continues the silence from before a move, which is no answer. A round of pings finds out
    /// whether the new address works.
    #[cfg(feature = "record")]
    pub(super) fn inherit(&mut self, ctx: &mut Ctx<'_>, old: &Self) {
        let Self {
            answered_at,
            // The rounds start over, and the members have other slots.
            has_pinged: _,
            responder: _,
        } = old;
        self.answered_at = *answered_at;
        ctx.arm(Timer::Silence, ctx.now);
    }

    pub(super) const fn record_responder(&mut self, slot: Slot) {
        self.responder = Some(slot);
    }

    /// Sends the next round. `pinger` is the member that last pinged this node.
    pub(super) fn on_timer(
        &mut self,
        ctx: &mut Ctx<'_>,
        pings: &mut Pings,
        streams: &mut Streams,
        budgets: &mut Budgets,
        pinger: Option<Slot>,
    ) {
        let swim = &ctx.config.swim;
        let Some(counts_from) = self.counts_from(swim) else {
            return;
        };
        // A process that was stalled has slept through its rounds. It still sends one, so that its
        // silence ends as soon as possible.
        let is_first = !core::mem::replace(&mut self.has_pinged, true);
        if ctx.now < counts_from {
            let next = ctx.now + swim.probe_interval / ROUNDS;
            ctx.arm(Timer::Silence, next.min(counts_from));
        } else if !is_first {
            return;
        }
        for slot in self.draw_targets(ctx, pinger) {
            let (Some(to), Some(member)) = (ctx.to_slot(slot), ctx.table.find(slot)) else {
                continue;
            };
            let ping = ping(ctx.config, pings.new_seq(ctx.rng), member.name());
            if !budgets.may_ping(ctx, to.addr) {
                continue;
            }
            pings.expect(ping.seq, PingPurpose::Contact(slot));
            // The network may pass only TCP, which repeats lost packets by itself.
            if is_first && swim.stream_ping && streams.has_spare() {
                streams.open_ping(ctx, to.addr, ping.clone(), ctx.now + swim.probe_interval);
            }
            // As `Activity::Probe`, a send error would count against the running probe.
            ctx.send(Activity::Serf, to, &[Message::Ping(ping)]);
        }
    }

    /// Returns the members that have recently shown a working link, and random ones.
    fn draw_targets(&self, ctx: &mut Ctx<'_>, pinger: Option<Slot>) -> Vec<Slot> {
        let trusts_all = !ctx.table.proofs.distrusts_unproven();
        let is_trusted = |member: &Member| trusts_all || member.is_proven;
        let random = ctx.draw_others(Purpose::Contact, PINGS_PER_ROUND, is_trusted);
        let mut targets = Vec::new();
        for slot in self.responder.into_iter().chain(pinger).chain(random) {
            let is_live = ctx.table.find(slot).is_some_and(Member::is_live);
            if is_live && slot != ctx.table.me() && !targets.contains(&slot) {
                targets.push(slot);
            }
        }
        targets.truncate(PINGS_PER_ROUND);
        targets
    }
}
