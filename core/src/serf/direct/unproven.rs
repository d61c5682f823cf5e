//! Limits what direct sends can aim at a third party.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::state::ctx::{Ctx, To};
use crate::state::junk::network;
use crate::swim::Swim;

/// Datagrams to a host in one second from which it may run out of its budget.
const BUSY: usize = 3;

/// The datagrams of the current second to hosts on which no member has proved its address. Anybody
/// can invent members at the address of a victim.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Unproven {
    since: Time,
    total: usize,
    by_host: SortedMap<u128, usize>,
    /// The hosts of proven members, once they were needed in this second.
    proven: Option<SortedSet<u128>>,
    /// The members that get a ping next.
    busy: Vec<Slot>,
}

impl Unproven {
    /// Returns the address of another live member that may get `count` datagrams.
    pub(super) fn admit(
        &mut self,
        ctx: &Ctx<'_>,
        slot: Slot,
        is_for_all: bool,
        count: usize,
    ) -> Option<To> {
        let member = ctx
            .table
            .find(slot)
            .filter(|it| it.is_live() && slot != ctx.table.me())?;
        let to = ctx.to_slot(slot)?;
        // Heavy loss also makes members look invented, so polls and runs still go to them.
        let is_skipped = is_for_all && ctx.table.proofs.distrusts_unproven();
        if member.is_proven {
            return Some(to);
        }
        if is_skipped {
            return None;
        }
        let before = self.take(ctx, to, count)?;
        if is_for_all && before < BUSY && before.saturating_add(count) >= BUSY {
            self.total = self.total.saturating_add(1);
            self.busy.push(slot);
        }
        Some(to)
    }

    /// Pings the members that may run out of their budget. An ack lifts it.
    pub(super) fn ping_busy(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        for slot in core::mem::take(&mut self.busy) {
            if ctx.table.find(slot).is_some() {
                swim.shared.ask_unproven(ctx, slot);
            }
        }
    }

    /// Takes `count` datagrams to an unproven member from the budgets. Returns how many its host has
    /// had before. A used-up budget is not logged, because a repair or the next poll follows.
    pub(super) fn take(&mut self, ctx: &Ctx<'_>, to: To, count: usize) -> Option<usize> {
        if ctx.now.since(self.since) >= Duration::from_secs(1) {
            *self = Self {
                since: ctx.now,
                ..Self::default()
            };
        }
        let total = self.total.saturating_add(count);
        if total > limits::DIRECT_UNPROVEN_PER_SECOND_MAX {
            return None;
        }
        let host = network(to.addr.ip());
        let sent = self.by_host.get_or_insert_with(host, || 0);
        // Many agents may share one host, which is no victim if one of them has answered there.
        let proven = || {
            let members = ctx.table.live_others().filter(|member| member.is_proven);
            members.map(|it| network(it.identity.addr.ip())).collect()
        };
        let may = sent.saturating_add(count) <= limits::DIRECT_UNPROVEN_PER_HOST_MAX
            || self.proven.get_or_insert_with(proven).contains(&host);
        let before = may.then_some(*sent)?;
        (*sent, self.total) = (before.saturating_add(count), total);
        Some(before)
    }
}
