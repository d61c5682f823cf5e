//! Notices that this node or a peer has missed gossip about members (U-149).
//!
//! Gossip about a change ends within about a second. In memberlist, a member that has lost its network
//! for that second keeps a stale list until its next push/pull, which can be minutes away.
//!
//! Here the ping of a probe carries a checksum of the live members, and the ack carries one if it
//! differs. A checksum is a sum, so the changes that both sides know cancel out of the *difference* of
//! two. Gossip in flight causes a new difference each time, but a missed change always causes the same.
//! A difference that lasts starts a push/pull, which is called a *repair*.
//!
//! # Invariants
//!
//! - A checksum changes no entry. It only decides when a push/pull starts, and with whom.
//! - An equal checksum clears the differences. So the member that agrees with nobody starts the repair,
//!   instead of all the others.
//! - One repair runs at a time. It neither waits for a periodic push/pull (`schedule.rs`) nor postpones
//!   one, because those also spread what a checksum does not cover, such as prunes. Only a large state that
//!   is still crossing the link delays both (`stream.rs`).
//! - Repairs have a budget. While they fail or change nothing, it gains only one per push/pull interval.
//! - It gains even fewer after a repair that has made this node refute an accusation. A node that nobody
//!   can reach would otherwise keep rejoining and failing, and run the handlers of all members.

use alloc::collections::VecDeque;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::SwimConfig;
use crate::api::log::Log;
use crate::api::measurement::Measurement;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::{GossipAddr, Name, Slot};
use crate::state::ctx::Ctx;
use crate::state::members::Member;
use crate::swim::exchange::ExchangeKind;
use crate::swim::schedule::draw_peer;
use crate::swim::stream::Streams;
use crate::wire::Checksum;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Repair {
    /// A part of the checksum, because restarted members ignore an asker whose clock is behind. The
    /// node copies it from the Serf layer.
    pub(crate) query_clock: LamportTime,
    /// The latest differences, each with the time when it was first seen.
    differences: VecDeque<(Difference, Time)>,
    /// The differences that have started the latest repairs.
    repaired: VecDeque<Difference>,
    running: Option<Running>,
    budget: Budget,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Running {
    /// This node's checksum at the start.
    before: Checksum,
    difference: Difference,
    /// Set once this node has refuted an accusation.
    has_refuted: bool,
}

/// How a peer's checksum differs from this node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Difference {
    /// The peer's sum minus ours. The clocks are left out, or queries in flight would hide a missed change.
    Members(Checksum),
    /// Only the query clocks differ. That lasts only while neither clock advances.
    Clocks { theirs: Checksum, ours: LamportTime },
}

impl Repair {
    /// Returns this node's checksum.
    pub(super) fn checksum(&self, ctx: &Ctx<'_>) -> Checksum {
        ctx.table.checksum() + Checksum::of_clock(self.query_clock)
    }

    /// Starts a repair if the checksum of the member at `from` shows a missed change.
    pub(super) fn on_checksum(
        &mut self,
        ctx: &mut Ctx<'_>,
        streams: &mut Streams,
        from: GossipAddr,
        theirs: Checksum,
    ) {
        let Some(difference) = self.compare(ctx, theirs) else {
            return;
        };
        let is_peer =
            |&(slot, member): &(Slot, &Member)| member.is_live() && slot != ctx.table.me();
        let Some((sender, _)) = ctx.table.at(from).find(is_peer) else {
            return;
        };
        let is_enabled = ctx.is_member() && !ctx.config.swim.push_pull_interval.is_zero();
        if self.on_difference(ctx, difference)
            && is_enabled
            && self.running.is_none()
            && let Some((name, to)) = choose_peer(ctx, sender)
            && !streams.is_busy_for(to)
            && self.budget.try_spend(ctx.now, &ctx.config.swim)
        {
            self.running = Some(Running {
                before: self.checksum(ctx),
                difference,
                has_refuted: false,
            });
            ctx.log(Log::Repairing(name));
            ctx.measure(Measurement::Repair);
            streams.open_exchange(ctx, ExchangeKind::Repair, to, ctx.active_encoding());
        }
    }

    /// Returns the difference to a peer's checksum, unless the two are equal.
    fn compare(&mut self, ctx: &Ctx<'_>, theirs: Checksum) -> Option<Difference> {
        let members = theirs.without_clock();
        if theirs == self.checksum(ctx) {
            self.differences.clear();
            None
        } else if members == ctx.table.checksum() {
            self.differences
                .retain(|(it, _)| matches!(it, Difference::Clocks { .. }));
            Some(Difference::Clocks {
                theirs: theirs - members,
                ours: self.query_clock,
            })
        } else {
            Some(Difference::Members(members - ctx.table.checksum()))
        }
    }

    /// Records a difference. Returns `true` if it has lasted for half a probe interval.
    fn on_difference(&mut self, ctx: &Ctx<'_>, difference: Difference) -> bool {
        let known = self.differences.iter().find(|(it, _)| *it == difference);
        if let Some(&(_, since)) = known {
            return ctx.now.since(since) >= ctx.config.swim.probe_interval / 2;
        }
        self.differences.push_front((difference, ctx.now));
        self.differences.truncate(limits::CHECKSUM_DIFFERENCES_KEPT);
        false
    }

    /// Records that this node has refuted an accusation, which the running repair may have brought.
    pub(super) const fn on_refutation(&mut self) {
        if let Some(running) = &mut self.running {
            running.has_refuted = true;
        }
    }

    /// Handles the end of a repair.
    pub(crate) fn on_end(&mut self, ctx: &Ctx<'_>, has_failed: bool) {
        let Some(Running {
            before,
            difference,
            has_refuted,
        }) = self.running.take()
        else {
            return;
        };
        // After a failure, the next peer with the same difference is tried at once.
        if !has_failed {
            self.differences.clear();
        }
        // A peer merges before it answers, so this node cannot see whether the peer's list has changed.
        // It assumes so, unless the same difference has outlasted an earlier repair.
        let is_unchanged = self.checksum(ctx) == before && self.repaired.contains(&difference);
        // Other changes do not outweigh a refutation, because an unreachable node misses all of them. A
        // node that has merely had an outage still has tokens, and a repair without a refutation restores
        // its rate.
        self.budget.rate = if has_refuted {
            Rate::Rare
        } else if has_failed || is_unchanged {
            Rate::Slow
        } else {
            Rate::Usual
        };
        self.repaired.push_front(difference);
        self.repaired.truncate(limits::CHECKSUM_DIFFERENCES_KEPT);
    }
}

/// Returns the sender of a checksum, or a proven member in its place while there seem to be forged ones. A
/// forged member can have the address of any server, which must not get a push/pull.
fn choose_peer(ctx: &mut Ctx<'_>, sender: Slot) -> Option<(Name, SocketAddr)> {
    let slot = if ctx.table.find(sender)?.is_proven || !ctx.table.proofs.distrusts_unproven() {
        sender
    } else {
        draw_peer(ctx, |member| member.is_proven)?
    };
    let peer = ctx.table.find(slot)?;
    Some((peer.name().clone(), peer.socket_addr()))
}

/// A token bucket whose rate depends on the result of the last repair.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Budget {
    spent: u32,
    /// The time from which the wait for the next token counts.
    gained_at: Time,
    rate: Rate,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
enum Rate {
    #[default]
    Usual,
    /// The repair has failed or changed nothing.
    Slow,
    /// It has made this node refute.
    Rare,
}

impl Budget {
    fn try_spend(&mut self, now: Time, swim: &SwimConfig) -> bool {
        let period = self.period(swim);
        while self.spent > 0 && now.since(self.gained_at) >= period {
            self.spent -= 1;
            self.gained_at = self.gained_at + period;
        }
        if self.spent == 0 {
            self.gained_at = now;
        }
        let has_token = self.spent < limits::REPAIRS_BURST;
        self.spent += u32::from(has_token);
        has_token
    }

    fn period(self, swim: &SwimConfig) -> Duration {
        let usual = swim
            .probe_interval
            .saturating_mul(limits::REPAIR_PROBE_INTERVALS);
        let slow = usual.max(swim.push_pull_interval);
        match self.rate {
            Rate::Usual => usual,
            Rate::Slow => slow,
            Rate::Rare => slow.saturating_mul(limits::REPAIR_PUSH_PULL_INTERVALS),
        }
    }
}
