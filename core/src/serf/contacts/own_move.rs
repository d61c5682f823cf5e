//! Finds the cluster again after this node has moved to another address (`node/checkpoint/moved.rs`).

use alloc::vec::Vec;

use crate::base::rng::Purpose;
use crate::serf::contacts::Contacts;
use crate::serf::contacts::former::Candidate;
use crate::state::ctx::Ctx;
use crate::state::members::Table;
use crate::swim::{ExchangeKind, Swim};

/// Number of live members with which a node starts a push/pull after its move.
const CONTACTED: usize = 2;

impl Contacts {
    /// Continues with what the node that this one replaces has known of its cluster.
    pub(in crate::serf) fn take_over(&mut self, old: &Self, old_table: &Table, table: &Table) {
        let Self {
            retry_join,
            entry_points,
            departures,
            former,
            reconnects,
            state,
            // The checkpoint has this.
            bind_port: _,
            // The driver has dropped these.
            commands: _,
            lookups: _,
        } = old;
        if let (Some(joiner), Some(old_joiner)) = (&mut self.retry_join, retry_join) {
            joiner.take_over(old_joiner);
        }
        self.departures.take_over(departures, old_table, table);
        self.former.take_over(former);
        self.reconnects.take_over(reconnects);
        self.entry_points.clone_from(entry_points);
        self.state.clone_from(state);
    }

    /// Looks for the cluster at once, because nobody knows this node's new address.
    pub(in crate::serf) fn on_own_move(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        if let Some(attempt) = self.attempt_mut() {
            attempt.resume(ctx);
        }
        self.arm_reconnect(ctx);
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
