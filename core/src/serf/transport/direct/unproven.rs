//! Limits direct sends to unproven members.
//!
//! An attacker can forge many members at a victim's address, and each round would then flood the
//! victim (threat-model.md). But unproven members cannot simply be skipped, because a node that has
//! just joined has proven few members. So datagrams to unproven members are charged to two budgets
//! per second:
//!
//! - All of them together get [`limits::DIRECT_UNPROVEN_PER_SECOND_MAX`] datagrams.
//! - Each host without a proven member gets [`limits::DIRECT_UNPROVEN_PER_HOST_MAX`].
//!
//! A host is *busy* once it has had [`BUSY`] such datagrams in one second. When a round for all
//! members makes a host busy, the recipient also gets a ping. A real member answers, and is then
//! proven and exempt from the budgets.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::state::ctx::{Ctx, To};
use crate::state::members::Table;
use crate::state::sources::network;
use crate::swim::Swim;

/// The number of datagrams in one second at which a host counts as busy.
const BUSY: usize = 3;

/// The members that a message is meant for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    All,
    /// Particular members, as for a poll or a message of a run.
    Selected,
}

/// Counts the datagrams to unproven members in the current second.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Unproven {
    /// The start of the current second.
    since: Time,
    total: usize,
    /// Number of datagrams to each host. [`network`] maps an IP address to its key.
    by_host: BTreeMap<u128, usize>,
    /// The hosts of proven members. Finding them scans the table, so that is done on demand, and at
    /// most once per second.
    proven: Option<BTreeSet<u128>>,
    /// The members that [`Self::ping_busy`] will ping.
    busy: Vec<Slot>,
}

impl Unproven {
    /// Returns where to send `count` datagrams for a member, and charges them if it is unproven.
    /// Returns `None` if the member has to be skipped.
    pub(super) fn admit(
        &mut self,
        ctx: &Ctx<'_>,
        slot: Slot,
        audience: Audience,
        count: usize,
    ) -> Option<To> {
        let member = ctx
            .table
            .find(slot)
            .filter(|it| it.is_live() && slot != ctx.table.me())?;
        let to = ctx.to_slot(slot)?;
        if member.is_proven {
            return Some(to);
        }
        // While this node distrusts unproven members, leave them out of rounds for all members.
        // Still send them polls and the messages of runs, because heavy packet loss can make this
        // node distrust real members.
        if audience == Audience::All && ctx.table.proofs.distrusts_unproven() {
            return None;
        }
        let before = self.take(ctx.now, ctx.table, to, count)?;
        let becomes_busy = before < BUSY && before.saturating_add(count) >= BUSY;
        if audience == Audience::All && becomes_busy {
            // `ping_busy` will ping this member. Charge that ping to the total budget too.
            self.total = self.total.saturating_add(1);
            self.busy.push(slot);
        }
        Some(to)
    }

    /// Pings the members whose hosts have become busy. An ack proves the member.
    pub(super) fn ping_busy(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        for slot in core::mem::take(&mut self.busy) {
            if ctx.table.find(slot).is_some() {
                swim.shared.ping_unproven(ctx, slot);
            }
        }
    }

    /// Takes `count` datagrams from both budgets. Returns how many the host has already had in this
    /// second, or `None` if a budget is too small. The skipped message is not logged, because event
    /// repair or the next poll makes up for it.
    pub(super) fn take(&mut self, now: Time, table: &Table, to: To, count: usize) -> Option<usize> {
        if now.since(self.since) >= Duration::from_secs(1) {
            *self = Self {
                since: now,
                ..Self::default()
            };
        }
        let total = self.total.saturating_add(count);
        if total > limits::DIRECT_UNPROVEN_PER_SECOND_MAX {
            return None;
        }
        let host = network(to.addr.ip());
        let sent = self.by_host.entry(host).or_default();
        let proven = || {
            let members = table.live_others().filter(|member| member.is_proven);
            members.map(|it| network(it.identity.addr.ip())).collect()
        };
        let before = *sent;
        let after = before.saturating_add(count);
        // Waive the per-host limit if the host has a proven member. Such a host belongs to the
        // cluster, and may run many real agents.
        if after > limits::DIRECT_UNPROVEN_PER_HOST_MAX
            && !self.proven.get_or_insert_with(proven).contains(&host)
        {
            return None;
        }
        *sent = after;
        self.total = total;
        Some(before)
    }
}
