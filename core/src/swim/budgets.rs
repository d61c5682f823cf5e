//! Rate limits for traffic to and from unproven addresses (threat-model.md, "Limits").
//!
//! An attacker can forge members and source addresses, and can replay packets even without the key.
//! These budgets keep the attacker from aiming this node's traffic at a third party, or keeping the
//! node busy. Proven members are still served when a budget is used up, so that a flood does not
//! cause false failures. memberlist has no such limits.
//!
//! Each `may_*` method also charges the budget, so call it once per packet or request.

use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::base::hash_key::HashKey;
use crate::base::limits;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{GossipAddr, Name};
use crate::state::ctx::{Ctx, Piggyback, To};
use crate::state::members::Table;
use crate::state::sources::{Sources, network};
use crate::wire::ReplyTo;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Budgets {
    /// Pings that are answered in full, from any source.
    pings: TokenBucket,
    /// Pings that get a brief answer once `pings` is used up. They must name a member as their
    /// sender, and come from that member's IP address.
    listed_pings: TokenBucket,
    /// Caches whether a ping's source address belongs to a proven member. Used for pings that
    /// neither budget above covers.
    sources: Sources,
    /// Indirect pings to addresses without a proven member.
    to_unproven: TokenBucket,
    /// Answers to push/pulls. An answer costs one token per member that it lists. Once this budget
    /// is used up, only addresses of proven members get an answer.
    push_pull_members: TokenBucket,
    /// Pings whose source is looked up among all members.
    searches: TokenBucket,
    /// Alive messages to members that may take this node for its predecessor.
    introductions: TokenBucket,
    /// Counts the pings outside the probe cycle, per destination.
    destinations: Sources,
}

impl Budgets {
    pub(super) const fn new(key: HashKey) -> Self {
        Self {
            pings: TokenBucket::new(limits::PINGS_PER_SECOND_MAX),
            listed_pings: TokenBucket::new(limits::LISTED_PINGS_PER_SECOND_MAX),
            sources: Sources::new(key, 1),
            to_unproven: TokenBucket::new(limits::UNPROVEN_PINGS_PER_SECOND_MAX),
            push_pull_members: TokenBucket::new(limits::UNPROVEN_MEMBERS_PER_SECOND_MAX),
            searches: TokenBucket::new(limits::SOURCES_SEARCHED_PER_SECOND_MAX),
            introductions: TokenBucket::new(limits::INTRODUCTIONS_PER_SECOND_MAX),
            destinations: Sources::new(key, limits::AIMED_PINGS_PER_SECOND_MAX),
        }
    }

    /// Returns `true` if a push/pull from this address may be answered now. Each answer lists all
    /// members, so replayed joins would keep a member of a large cluster busy.
    pub(crate) fn may_answer_push_pull(&mut self, ctx: &mut Ctx<'_>, from: SocketAddr) -> bool {
        if self.push_pull_members.left(ctx.now) == 0 && !ctx.table.has_proven_in(network(from.ip()))
        {
            ctx.count_dropped(
                "members listed for unproven addresses",
                limits::UNPROVEN_MEMBERS_PER_SECOND_MAX as usize,
                1,
            );
            return false;
        }
        self.push_pull_members.take(ctx.now, ctx.table.known());
        true
    }

    /// Returns `true` if this node may ping an address outside its probe cycle. Each address gets
    /// at most [`limits::AIMED_PINGS_PER_SECOND_MAX`] such pings. Addresses of proven members are
    /// exempt.
    pub(crate) fn may_ping(&mut self, ctx: &mut Ctx<'_>, to: SocketAddr) -> bool {
        if self.destinations.is_blocked(ctx.now, to.ip()) {
            ctx.count_dropped(
                "pings to one address",
                limits::AIMED_PINGS_PER_SECOND_MAX as usize,
                1,
            );
            return false;
        }
        let table = &*ctx.table;
        self.destinations
            .count(ctx.now, to.ip(), |network| table.has_proven_in(network));
        true
    }

    /// Returns `true` if this node may search the member table for the sender of a ping.
    pub(super) fn may_search(&mut self, ctx: &Ctx<'_>) -> bool {
        self.searches.take_one(ctx.now)
    }

    /// Returns `true` if this node may introduce itself to an accuser of its predecessor.
    pub(super) fn may_introduce(&mut self, ctx: &Ctx<'_>) -> bool {
        self.introductions.take_one(ctx.now)
    }

    /// Returns how detailed the answer to a ping may be, or `None` if the ping is not answered.
    ///
    /// Beyond [`limits::PINGS_PER_SECOND_MAX`] only members get an answer, and a brief one.
    /// A forged source address could otherwise aim many answers at a third party.
    pub(super) fn may_answer_ping(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: To,
        piggyback: Piggyback,
        source: Option<&ReplyTo>,
    ) -> Option<Detail> {
        if self.pings.take_one(ctx.now) {
            return Some(Detail::Full);
        }
        // The caller allows piggybacking only if the reply goes to a proven member. Always answer
        // such a member.
        if piggyback != Piggyback::None {
            return Some(Detail::Brief);
        }
        // If the sender is in the member table, try a second budget. After an outage, all members
        // may ping this node at once, most of them still unproven.
        let is_listed = source.is_some_and(|source| is_listed(ctx.table, source, from));
        if is_listed && self.listed_pings.take_one(ctx.now) {
            // Many forged members can share one address, so the limit per destination applies too.
            if !self.may_ping(ctx, from.addr) {
                return None;
            }
            return Some(Detail::Brief);
        }
        // A ping need not name its sender, so fall back on the source address.
        let is_proven = |network| ctx.table.has_proven_in(network);
        if self.sources.count(ctx.now, from.addr.ip(), is_proven) {
            return Some(Detail::Brief);
        }
        ctx.count_dropped("pings", limits::PINGS_PER_SECOND_MAX as usize, 1);
        None
    }

    /// Returns `true` if this node may ping `node` at `target` for another member. Pings to
    /// addresses without a proven member are rate-limited, because anyone could aim them at a third
    /// party.
    pub(super) fn may_relay_ping(
        &mut self,
        ctx: &mut Ctx<'_>,
        node: &Name,
        target: GossipAddr,
    ) -> bool {
        let what = "pings for others to unproven addresses";
        ctx.is_proven(node, target) || ctx.take_one(&mut self.to_unproven, what)
    }
}

/// The contents of the answer to a ping.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    /// The ack with this node's coordinate, plus gossip: an accusation if the sender is listed as
    /// suspect, dead or left, and otherwise this node's alive message or queued broadcasts.
    Full,
    /// Only the ack.
    Brief,
}

/// Returns `true` if a packet comes from the IP address of the member that it names as sender. The
/// member's state does not matter, because after an outage it may still be listed as dead.
fn is_listed(table: &Table, source: &ReplyTo, from: To) -> bool {
    let member = table.named(&source.node);
    member.is_some_and(|member| member.socket_addr().ip() == from.addr.ip())
}
