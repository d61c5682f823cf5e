//! Rate limits for traffic to and from unproven addresses (threat-model.md).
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
use crate::state::address_budget::{AddressBudget, Listing};
use crate::state::ctx::{Ctx, Piggyback, To};
use crate::state::members::{Member, Table};
use crate::state::sources::Sources;
use crate::swim::pings::{Pings, Relaying};
use crate::wire::ReplyTo;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Budgets {
    /// Pings that are answered in full, from any source.
    pings: TokenBucket,
    /// Pings from listed but unproven addresses, which get a brief answer once `pings` is used up.
    listed_pings: AddressBudget,
    /// Caches whether a ping's source address belongs to the host of a proven member. Used for pings
    /// that neither budget above covers.
    sources: Sources,
    /// Indirect pings to unproven addresses.
    relayed_pings: AddressBudget,
    /// Pings whose source is looked up among all members.
    searches: TokenBucket,
    /// Alive messages to members that may take this node for its predecessor.
    introductions: TokenBucket,
    /// Counts the pings outside the probe cycle, per destination.
    destinations: Sources,
}

impl Budgets {
    pub(super) const fn new(key: HashKey) -> Self {
        let total = limits::LISTED_PINGS_PER_SECOND_MAX;
        Self {
            pings: TokenBucket::new(limits::PINGS_PER_SECOND_MAX),
            listed_pings: AddressBudget::new(limits::AIMED_PINGS_PER_SECOND_MAX, total),
            sources: Sources::new(key, 1),
            relayed_pings: AddressBudget::new(limits::UNPROVEN_PINGS_PER_SECOND_MAX, total),
            searches: TokenBucket::new(limits::SOURCES_SEARCHED_PER_SECOND_MAX),
            introductions: TokenBucket::new(limits::INTRODUCTIONS_PER_SECOND_MAX),
            destinations: Sources::new(key, limits::AIMED_PINGS_PER_SECOND_MAX),
        }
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
        // After an outage, all members may ping this node at once, most of them still unproven.
        if let Some(member) = listed_sender(ctx.table, source, from) {
            let addr = member.identity.addr;
            let budget = &mut self.listed_pings;
            if (member.is_proven && member.is_live())
                || budget.try_take(ctx.now, ctx.table, addr, Listing::Listed) == Ok(())
            {
                return Some(Detail::Brief);
            }
        }
        // A gateway may have changed the port, so fall back on the host.
        let is_proven = |network| ctx.table.has_proven_in(network);
        if self.sources.count(ctx.now, from.addr.ip(), is_proven) {
            return Some(Detail::Brief);
        }
        ctx.count_dropped("pings", limits::PINGS_PER_SECOND_MAX as usize, 1);
        None
    }

    /// Returns how this node may check `node` at `target` for another member, if at all. Pings to
    /// unproven addresses are rate-limited, because anyone could aim them at a third party.
    pub(super) fn may_relay_ping(
        &mut self,
        ctx: &mut Ctx<'_>,
        pings: &Pings,
        node: &Name,
        target: GossipAddr,
    ) -> Option<Relaying> {
        let member = ctx.table.named_at(node, target);
        if member.is_some_and(|(_, it)| it.is_proven) {
            return Some(Relaying::OwnPing);
        }
        let budget = &mut self.relayed_pings;
        let Err(exceeded) = budget.try_take(ctx.now, ctx.table, target, Listing::of(member)) else {
            return Some(Relaying::OwnPing);
        };
        if member.is_some_and(|(slot, _)| pings.is_relaying_to(slot, target)) {
            return Some(Relaying::SharedPing);
        }
        let what = "pings for others to unproven addresses";
        ctx.count_dropped(what, budget.limit(exceeded), 1);
        None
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

/// Returns the member from which a ping comes: the one that it names, if the packet has that member's IP
/// address, or else one with the packet's address. The member's state does not matter, because after an
/// outage it may still be listed as dead.
fn listed_sender<'a>(table: &'a Table, source: Option<&ReplyTo>, from: To) -> Option<&'a Member> {
    match source {
        Some(source) => {
            let member = table.named(&source.node);
            member.filter(|member| member.socket_addr().ip() == from.addr.ip())
        }
        None => table.at(from.addr.into()).map(|(_, member)| member).next(),
    }
}
