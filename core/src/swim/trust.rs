//! Limits for strangers, and plausibility checks for incarnations that other members report.
//!
//! A member is *proven* once a ping or a connection has shown that it is at its address. Traffic to
//! all other addresses has a budget, so that nobody can aim it at a third party.
//!
//! Anyone who can gossip can send messages in a member's name. No member can exceed an incarnation
//! near the maximum, so one packet would ban the member for good. An honest incarnation grows by
//! one at a time.
//!
//! If a reported incarnation is more than [`limits::INCARNATION_JUMP_MAX`] away from the stored
//! one, one of the two was invented. The next push/pull then goes to the member itself, and the
//! incarnation that it reports there counts.

use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::base::hash_key::HashKey;
use crate::base::limits;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{GossipAddr, Incarnation, Name};
use crate::state::ctx::{Ctx, Piggyback, To};
use crate::state::junk::{Sources, network};
use crate::wire::{Alive, ReplyTo};

/// Returns `true` if two incarnations of one member differ by more than
/// [`limits::INCARNATION_JUMP_MAX`]. Honest members do not cause that.
pub(super) const fn is_far(one: Incarnation, other: Incarnation) -> bool {
    one.0.abs_diff(other.0) > limits::INCARNATION_JUMP_MAX
}

/// Accepts the incarnation that a member reports of itself, even if it is far from the stored
/// one. The caller must have connected to the member's stored address.
pub(super) fn trust(ctx: &mut Ctx<'_>, speaker: &Alive) {
    if let Some((slot, _)) = ctx.table.named_at(&speaker.node, speaker.addr)
        && slot != ctx.table.me()
        && let Some(member) = ctx.table.entry_mut(slot)
        && is_far(member.incarnation, speaker.incarnation)
    {
        // One less, so that the member's own alive message counts as newer.
        member.incarnation = Incarnation(speaker.incarnation.0.saturating_sub(1));
    }
}

/// Returns `true` if an incarnation is below 2^31. Larger ones are ignored, because a member could
/// not exceed the largest (U-13).
pub(super) const fn is_believable(incarnation: Incarnation) -> bool {
    incarnation.0 < limits::INCARNATION_SUSPICIOUS
}

/// Rate limits for traffic that a stranger can cause.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Budgets {
    /// Pings that are answered in full, from any source.
    pings: TokenBucket,
    /// Further pings from addresses at which a member is listed.
    listed_pings: TokenBucket,
    /// Sources of further pings, and whether proven members have these addresses.
    sources: Sources,
    /// Indirect pings to addresses without a proven member.
    to_unproven: TokenBucket,
    /// Members listed in push/pull answers. Once it is used up, only addresses of proven members
    /// get an answer.
    listed: TokenBucket,
    /// Pings whose source is looked up among all members.
    searches: TokenBucket,
    /// Addresses that this node has pinged outside its probe cycle.
    aimed: Sources,
}

impl Budgets {
    pub(super) const fn new(key: HashKey) -> Self {
        Self {
            pings: TokenBucket::new(limits::PINGS_PER_SECOND_MAX),
            listed_pings: TokenBucket::new(limits::LISTED_PINGS_PER_SECOND_MAX),
            sources: Sources::new(key, 1),
            to_unproven: TokenBucket::new(limits::UNPROVEN_PINGS_PER_SECOND_MAX),
            listed: TokenBucket::new(limits::UNPROVEN_MEMBERS_PER_SECOND_MAX),
            searches: TokenBucket::new(limits::SOURCES_SEARCHED_PER_SECOND_MAX),
            aimed: Sources::new(key, limits::AIMED_PINGS_PER_SECOND_MAX),
        }
    }

    /// Returns `true` if a push/pull from this address may be answered now. Each answer lists all
    /// members, so replayed joins would keep a member of a large cluster busy.
    pub(crate) fn may_have_members(&mut self, ctx: &mut Ctx<'_>, from: SocketAddr) -> bool {
        if self.listed.left(ctx.now) == 0 && !ctx.table.has_proven_in(network(from.ip())) {
            ctx.dropped(
                "members listed for unproven addresses",
                limits::UNPROVEN_MEMBERS_PER_SECOND_MAX as usize,
                1,
            );
            return false;
        }
        self.listed.take(ctx.now, ctx.table.known());
        true
    }

    /// Returns `true` if this node may ping an address outside its probe cycle, and counts the
    /// ping. Beyond [`limits::AIMED_PINGS_PER_SECOND_MAX`] that takes a proven member with the
    /// address.
    pub(crate) fn may_ping(&mut self, ctx: &mut Ctx<'_>, to: SocketAddr) -> bool {
        if self.aimed.is_blocked(ctx.now, to.ip()) {
            ctx.dropped(
                "pings to one address",
                limits::AIMED_PINGS_PER_SECOND_MAX as usize,
                1,
            );
            return false;
        }
        let table = &*ctx.table;
        self.aimed
            .count(ctx.now, to.ip(), |network| table.has_proven_in(network));
        true
    }

    /// Returns `true` if the source of a ping may be searched among all members.
    pub(super) fn may_search(&mut self, ctx: &Ctx<'_>) -> bool {
        self.searches.take_one(ctx.now)
    }

    /// Returns how detailed the answer to a ping may be, or `None` if the ping is not answered.
    ///
    /// Beyond [`limits::PINGS_PER_SECOND_MAX`] only members get an answer, and a brief one.
    /// A forged source address could otherwise aim many answers at a third party.
    pub(super) fn may_ask(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: To,
        piggyback: Piggyback,
        source: Option<&ReplyTo>,
    ) -> Option<Detail> {
        if self.pings.take_one(ctx.now) {
            return Some(Detail::Full);
        }
        if piggyback != Piggyback::None {
            return Some(Detail::Brief);
        }
        // After an outage, all members may ping this node at once, and most of them for the first
        // time.
        let is_listed = source.is_some_and(|source| is_listed(ctx, source, from));
        if is_listed && self.listed_pings.take_one(ctx.now) {
            return self.may_ping(ctx, from.addr).then_some(Detail::Brief);
        }
        let is_proven = |network| ctx.table.has_proven_in(network);
        if self.sources.count(ctx.now, from.addr.ip(), is_proven) {
            return Some(Detail::Brief);
        }
        ctx.dropped("pings", limits::PINGS_PER_SECOND_MAX as usize, 1);
        None
    }

    /// Returns `true` if this node may ping `node` at `target` for another member. Pings to
    /// addresses without a proven member are rate-limited, because anyone could aim them at a third
    /// party.
    pub(super) fn may_aim(&mut self, ctx: &mut Ctx<'_>, node: &Name, target: GossipAddr) -> bool {
        let what = "pings for others to unproven addresses";
        ctx.is_proven(node, target) || ctx.take_one(&mut self.to_unproven, what)
    }
}

/// The contents of the answer to a ping.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    /// The ack with this node's coordinate. If the sender is suspected, dead or has left here, an
    /// accusation is added, else this node's news or queued broadcasts.
    Full,
    /// Only the ack.
    Brief,
}

/// Returns `true` if a packet comes from the address of the member that it names. After an outage
/// this node may still list it as dead.
fn is_listed(ctx: &Ctx<'_>, source: &ReplyTo, from: To) -> bool {
    let member = ctx.table.named(&source.node);
    member.is_some_and(|member| member.socket_addr().ip() == from.addr.ip())
}
