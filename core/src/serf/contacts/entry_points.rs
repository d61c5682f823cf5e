//! Entry points: the addresses at which the joins of an operator have found a member.
//!
//! The first agent of a cluster is often replaced by one with another name and without any state,
//! for example when a container is created again. Nobody would find it, because pings to a failed
//! member name that member. So while a member at an entry point is listed as failed, the address is
//! also contacted without a name, like the targets of retry-join (U-113).
//!
//! An entry point lasts no longer than its member. It is forgotten when the member leaves, is
//! forced to leave or is forgotten. A cluster that was split on purpose therefore stays split. A
//! restart forgets all entry points, because the join may have been meant for that run only, and
//! the targets of the configuration are joined again.

use alloc::vec::Vec;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::event::Status;
use crate::base::compact_sort::CompactSort as _;
use crate::base::limits;
use crate::base::sorted::SortedMap;
use crate::base::time::Time;
use crate::base::types::{Addr, GossipAddr};
use crate::state::ctx::Ctx;
use crate::state::members::Member;

/// The entry points, each with the time of its last join.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct EntryPoints(SortedMap<Addr, Time>);

impl EntryPoints {
    /// Adds the address of a successful join if a member has it. The address of a load balancer is
    /// not added.
    pub(super) fn add(&mut self, ctx: &mut Ctx<'_>, to: SocketAddr) {
        let addr = Addr(to);
        if !ctx
            .table
            .live_others()
            .any(|member| Addr::from(member.identity.addr) == addr)
        {
            return;
        }
        self.0.insert(addr, ctx.now);
        if self.0.len() > limits::ENTRY_POINTS_MAX
            && let Some(oldest) = self
                .0
                .iter()
                .min_by_key(|&(_, joined)| *joined)
                .map(|(&addr, _)| addr)
        {
            self.0.remove(&oldest);
            ctx.dropped("remembered join targets", limits::ENTRY_POINTS_MAX, 1);
        }
    }

    pub(super) fn contains(&self, addr: Addr) -> bool {
        self.0.contains_key(&addr)
    }

    /// Removes the address of a member that has left or was forgotten, as `status` says, unless it
    /// belongs to another member by now. Returns `true` if it was removed.
    pub(super) fn release(&mut self, ctx: &Ctx<'_>, addr: GossipAddr, status: Status) -> bool {
        // The operator may have moved the agent that left to another cluster, so a failed member
        // there does not count.
        let keeps = |member: &Member| match member.status {
            Status::Alive | Status::Leaving => true,
            Status::Failed => status == Status::None,
            Status::Left | Status::None => false,
        };
        let is_there = |member: &Member| member.identity.addr.is_same(addr) && keeps(member);
        self.contains(Addr::from(addr))
            && !ctx.table.entries().any(|(_, member)| is_there(member))
            && self.0.remove(&Addr::from(addr)).is_some()
    }

    /// Returns the entry points of these failed members, each once.
    pub(super) fn of<'a>(&self, failed: impl Iterator<Item = &'a Member>) -> Vec<Addr> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let mut addrs: Vec<Addr> = failed
            .map(|member| Addr::from(member.identity.addr))
            .collect();
        addrs.retain(|&addr| self.contains(addr));
        addrs.compact_sort();
        addrs.dedup();
        addrs
    }
}
