//! Finds the cluster again after this node has moved to another address (`node/checkpoint/moved.rs`).

use alloc::vec::Vec;

use crate::base::rng::Purpose;
use crate::serf::contacts::Contacts;
use crate::serf::contacts::former::Candidate;
use crate::state::ctx::Ctx;
use crate::swim::{ExchangeKind, Swim};

/// Number of live members with which a node starts a push/pull after its move.
const CONTACTED: usize = 2;

impl Contacts {
    /// Continues with what the node that this one replaces has known of its cluster.
    pub(in crate::serf) fn take_over(&mut self, old: &Self) {
        self.state.clone_from(&old.state);
        self.entry_points.clone_from(&old.entry_points);
        self.joins.retries = old.joins.retries;
        self.joins.seeds.clone_from(&old.joins.seeds);
        self.former.take_over(&old.former);
    }

    /// Looks for the cluster at once, because nobody knows this node's new address.
    pub(in crate::serf) fn on_own_move(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        // Those that have failed last were probably only out of reach.
        let mut failed = Vec::from_iter(ctx.table.failed_members());
        failed.sort_by_key(|member| ctx.table.status_age(member, ctx.now));
        let candidates = failed.into_iter().map(|member| Candidate {
            name: member.name().clone(),
            addr: member.identity.addr,
        });
        let candidates = candidates.collect();
        self.ping_at_once(ctx, swim, candidates);
        for slot in ctx.draw_others(Purpose::Contact, CONTACTED, |_| true) {
            if let Some(to) = ctx.to_slot(slot) {
                swim.streams()
                    .contact(ctx, ExchangeKind::Reconnect, to.addr);
            }
        }
    }
}
