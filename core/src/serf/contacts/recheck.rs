//! Resolves a join target's name again before its absent address is contacted.
//!
//! A push/pull with a seed or an entry point accepts any agent. If the name has since dropped the
//! address, that may be a member of another cluster, and the two clusters would merge (U-113).
//!
//! If the lookup fails, the address is contacted all the same, because the outage that has cut off
//! the seeds may also affect the name server. There is one lookup at a time. An address that finds
//! it busy stays absent, and so gets another turn.

use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::io::ResolveId;
use crate::base::types::{Addr, JoinTarget, TargetAddr};
use crate::serf::contacts::Contacts;
use crate::serf::contacts::reconnect::is_live;
use crate::state::ctx::Ctx;
use crate::swim::{ExchangeKind, Swim};

/// The lookup that the driver has not answered yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Recheck {
    pub(super) id: ResolveId,
    target: JoinTarget,
    addr: Addr,
}

impl Contacts {
    /// Starts a push/pull with a seed or an entry point, if a join target still leads there.
    pub(super) fn contact_target(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, addr: Addr) {
        let seeds = self.joins.seeds.targets_at(addr);
        // An IP address needs no lookup, so prefer such a target.
        let targets = seeds.chain(self.entry_points.target(addr));
        let Some(target) = targets.min_by_key(|it| it.is_name()).cloned() else {
            return;
        };
        let TargetAddr::Host(name, port) = target.read(ctx.config.advertise.port()) else {
            return swim.streams().contact(ctx, ExchangeKind::Reconnect, addr.0);
        };
        if self.recheck.is_none() {
            let id = self.joins.resolve(ctx, name, port);
            self.recheck = Some(Recheck { id, target, addr });
        }
    }

    /// Handles the result of the lookup. `addrs` is empty after an error.
    pub(super) fn on_recheck(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        Recheck { target, addr, .. }: Recheck,
        addrs: &[SocketAddr],
    ) {
        // Another port of the same host may belong to another cluster.
        let ports = self.joins.own_ports(ctx.config);
        let is_listed = |it: &SocketAddr| ports.endpoint(&target, *it).has(addr);
        if addrs.is_empty() || addrs.iter().any(is_listed) {
            if ctx.is_member() && !is_live(ctx.table, addr) {
                swim.streams().contact(ctx, ExchangeKind::Reconnect, addr.0);
            }
            return;
        }
        if self.joins.seeds.of(&target).is_some() {
            self.update_seeds(ctx, swim, &target, addrs);
        }
        self.entry_points.remove(addr, &target);
    }
}
