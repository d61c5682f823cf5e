//! Looks up the names of the retry-join targets while this node reaches no other member, or is joining.
//!
//! The name of a new pod may resolve seconds after its start, and seeds may return at other
//! addresses. The next join attempt would find that out only after `retry_interval`. So each tick of
//! `reconnect.rs` resolves the names, one after the other, and pings the addresses that are new.
//!
//! These lookups are no join attempts: they do not count towards the retry limit, log no errors,
//! and do not wait in the queue of joins, where a slow name server would delay an operator's join.

use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::io::ResolveId;
use crate::api::open::Contact;
use crate::base::types::{JoinTarget, TargetAddr};
use crate::serf::contacts::Contacts;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::swim::Swim;

/// The lookup that the driver has not answered yet.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct SeedLookup {
    pub(super) id: ResolveId,
    /// The position of the name among the retry-join targets.
    index: usize,
}

fn targets<'a>(ctx: &Ctx<'a>) -> &'a [JoinTarget] {
    let retry_join = ctx.config.serf.retry_join.as_ref();
    retry_join.map_or(&[], |retry| &retry.targets)
}

impl Contacts {
    pub(super) fn wants_lookups(&self, ctx: &Ctx<'_>) -> bool {
        (self.contact() != Contact::Connected || ctx.timers.is_armed(Timer::JoinPings))
            && targets(ctx).iter().any(JoinTarget::is_name)
    }

    /// Starts with the first name, unless the lookups of an earlier tick are still running.
    pub(super) fn begin_lookups(&mut self, ctx: &mut Ctx<'_>) {
        if self.lookup.is_none() {
            self.look_up_from(ctx, 0);
        }
    }

    fn look_up_from(&mut self, ctx: &mut Ctx<'_>, first: usize) {
        if !ctx.is_member() || !self.wants_lookups(ctx) {
            return;
        }
        for (index, target) in targets(ctx).iter().enumerate().skip(first) {
            if let TargetAddr::Host(name, port) = target.read(ctx.config.advertise.port()) {
                let id = self.joins.resolve(ctx, name, port);
                self.lookup = Some(SeedLookup { id, index });
                return;
            }
        }
    }

    /// Handles the result of a lookup, and starts the next one. `addrs` is empty after an error.
    pub(super) fn on_lookup(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        lookup: SeedLookup,
        addrs: &[SocketAddr],
    ) {
        if let Some(target) = targets(ctx).get(lookup.index)
            && !addrs.is_empty()
        {
            self.update_seeds(ctx, swim, target, addrs);
        }
        self.look_up_from(ctx, lookup.index + 1);
    }

    /// Stores the addresses of a retry-join target, and pings those that are new.
    pub(super) fn update_seeds(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        target: &JoinTarget,
        addrs: &[SocketAddr],
    ) {
        let own = ctx.config.advertise;
        let known = self.joins.target_addrs(own);
        let endpoints = self.joins.own_ports(ctx.config).endpoints(target, addrs);
        self.joins.seeds.set(target.clone(), &endpoints);
        self.joins.drop_outdated();
        for seed in self.absent_seeds(ctx.table, own) {
            if !known.contains(&seed) && ctx.is_member() {
                self.ping_seed(ctx, swim, seed);
            }
        }
    }
}
