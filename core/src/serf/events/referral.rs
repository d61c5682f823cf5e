//! Finds the new events below a node's mark, and a member that can prove their age.
//!
//! Summaries and fetches compare only the events from the mark on, because a node does not keep the past ones.
//! So it states its *doubts*: a range of times below its mark, and the time since its join. The events
//! of a member that have such a time, and may be younger than that join, are its *candidates*. Usually there are
//! none. Otherwise its summary has their digest, and its page has the events. The node remembers the last digests
//! that it has settled, so that it does not fetch the same candidates again.
//!
//! Most members get an event in a datagram, which gives only a lower bound for its age (`base/age.rs`). The
//! node needs the upper one (`past.rs`), which the event's sender has, but events do not name their sender.
//! So each member remembers from whom it got an event, and its page *refers* the node to that member. The
//! referrals lead back to the sender, or to a member that has fetched the event from there. If only the delay of
//! a page has left the doubt, the node asks the same member again.
//!
//! # Invariants
//!
//! - A node mentions its own candidates only for a few rounds after they may have become news to others.
//!   Hearing of them starts rounds, so they would otherwise keep each other running.
//! - An event is not decided while its referrals are followed, and the rounds of repair go on meanwhile.
//! - After [`limits::AGE_REFERRALS_MAX`] pages without a result, the open candidates of all pages are skipped.
//!   The sender may be gone. That takes up to a minute, or two if many senders are out of reach.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::base::lamport::EventId;
use crate::base::limits;
use crate::base::types::GossipAddr;
use crate::serf::events::catch_up::CatchUp;
use crate::serf::transport::transfers::Transfers;
use crate::state::ctx::Ctx;
use crate::state::members::Member;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Referrals {
    /// The digests of candidates that need no further fetch, newest first.
    settled: VecDeque<u64>,
    /// The same for the digests that members have mentioned in their own questions.
    heard: VecDeque<u64>,
    /// The event whose referrals are being followed, and the latest of them.
    followed: Option<(EventId, GossipAddr)>,
    /// The address to fetch from next.
    next: Option<GossipAddr>,
    /// The pages that have left a doubt since an age was last proven, or candidates were last settled.
    count: u8,
}

/// Adds the digest of some candidates to a list. Returns `false` if it is there already.
fn remember(digests: &mut VecDeque<u64>, digest: u64) -> bool {
    let is_new = digest != 0 && !digests.contains(&digest);
    if is_new {
        digests.push_front(digest);
        digests.truncate(limits::CANDIDATE_DIGESTS_MAX);
    }
    is_new
}

fn live_member<'a>(ctx: &'a Ctx<'_>, addr: GossipAddr) -> Option<&'a Member> {
    let mut members = ctx.table.at(addr).map(|(_, member)| member);
    members.find(|member| member.is_live() && *member.name() != ctx.config.name)
}

impl Referrals {
    pub(super) fn settled(&self) -> Vec<u64> {
        self.settled.iter().copied().collect()
    }

    pub(super) fn is_settled(&self, digest: u64) -> bool {
        digest == 0 || self.settled.contains(&digest)
    }

    pub(super) fn settle(&mut self, digest: u64) {
        if remember(&mut self.settled, digest) {
            self.count = 0;
        }
    }

    /// Records the digest in a member's question. Returns `true` if it is news.
    pub(super) fn hear(&mut self, digest: u64) -> bool {
        !self.is_settled(digest) && remember(&mut self.heard, digest)
    }

    /// Returns `true` if an event can wait for the member at `addr`. After a partition, that member may not
    /// count as live yet.
    pub(super) fn may_follow(&self, ctx: &Ctx<'_>, addr: GossipAddr) -> bool {
        self.count < limits::AGE_REFERRALS_MAX
            && live_member(ctx, addr).is_none_or(|it| it.may_be_villein(ctx.config.wire))
    }

    /// Chooses among the referrals of a page from `server`. It stays with one event while the referred members
    /// answer, and then takes the next, so that a sender that is gone or out of reach holds up no other.
    pub(super) fn choose(
        &mut self,
        ctx: &Ctx<'_>,
        server: Option<GossipAddr>,
        referrals: &[(EventId, GossipAddr)],
    ) {
        let has_had_turn = |id: EventId| match self.followed {
            Some((followed, asked)) if server == Some(asked) => id < followed,
            Some((followed, _)) => id <= followed,
            None => false,
        };
        let live = referrals
            .iter()
            .filter(|(_, addr)| live_member(ctx, *addr).is_some());
        self.followed = live.min_by_key(|&&(id, _)| (has_had_turn(id), id)).copied();
        self.next = self.followed.map(|(_, addr)| addr);
        self.count = self.count.saturating_add(1);
    }

    pub(super) const fn on_proven(&mut self) {
        self.count = 0;
    }

    /// Starts the fetch for the latest referral.
    pub(super) fn follow(
        &mut self,
        ctx: &Ctx<'_>,
        catch_up: &mut CatchUp,
        transfers: &mut Transfers,
    ) {
        if let Some(member) = self.next.take().and_then(|addr| live_member(ctx, addr)) {
            catch_up.start_fetch(ctx.now, transfers, member.name());
        }
    }
}
