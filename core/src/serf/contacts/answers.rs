//! Passes the result of a lookup to the seeds, and to whatever has waited for it.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::api::command::JoinError;
use crate::api::contact::Contact;
use crate::api::io::ResolveId;
use crate::api::log::Log;
use crate::base::types::{Addr, JoinTarget};
use crate::serf::contacts::Contacts;
use crate::serf::contacts::endpoint::{Endpoint, Ports};
use crate::serf::contacts::lookups::{Resolved, found_addrs};
use crate::serf::contacts::retry_join::RetryJoiner;
use crate::state::ctx::Ctx;
use crate::swim::Swim;

impl Contacts {
    /// Handles the result of a lookup. One that nothing waits for is ignored.
    pub(crate) fn on_resolved(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        id: ResolveId,
        result: Resolved,
    ) {
        let Some((target, lookup)) = self.lookups.finish(id) else {
            self.on_command_lookup(ctx, swim, id, result);
            return;
        };
        let ports = Ports::new(ctx.config, self.bind_port);
        let found = found_addrs(&target, result);
        if lookup.logs_error
            && let Err(reason) = &found
        {
            let (target, reason) = (target.to_string(), reason.clone());
            ctx.log(Log::JoinTargetFailed(JoinError::Resolve { target, reason }));
        }
        // A failed lookup drops no address. Another port of the same host does not count as listed,
        // because it may belong to another cluster.
        let is_dropped = |&addr: &Addr| match &found {
            Ok(addrs) => !addrs
                .iter()
                .any(|&listed| ports.endpoint(&target, listed).has(addr)),
            Err(_) => false,
        };
        let dropped = lookup.reconnects_to.filter(is_dropped);
        let answer = found.map(|addrs| ports.endpoints(ctx, &target, &addrs));
        // Normally a new address waits for its turn among the absent ones. That is too slow if this
        // node has lost its cluster, or if the address replaces one that it was about to contact.
        let pings_new = self.contact() != Contact::Connected || dropped.is_some();
        self.update_seed(ctx, swim, &target, answer, pings_new);
        if let Some(addr) = dropped {
            self.entry_points.remove(addr, &target);
        } else if let Some(addr) = lookup.reconnects_to {
            self.contact_listed(ctx, swim, addr);
        }
    }

    /// Stores the answer for a target, if that is a seed.
    fn update_seed(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        target: &JoinTarget,
        answer: Result<Vec<Endpoint>, String>,
        pings_new: bool,
    ) {
        let (own, contact) = (ctx.config.advertise, self.contact());
        let Some(RetryJoiner { seeds, attempt, .. }) = &mut self.retry_join else {
            return;
        };
        let Some(index) = seeds.all.iter().position(|seed| seed.target == *target) else {
            return;
        };
        let known = seeds.other_addrs(own, contact);
        seeds.all[index].on_answer(ctx.now, answer);
        if attempt.is_some() {
            self.drive_attempt(ctx, swim, |attempt, ctx, parts| {
                attempt.on_answer(ctx, parts, index)
            });
        } else if pings_new && ctx.is_member() {
            for addr in self.absent_seeds(ctx.table, own) {
                if !known.contains(&addr) {
                    self.ping_seed(ctx, swim, addr);
                }
            }
        }
        if self.incomplete_attempt().is_none() {
            self.arm_seed_check(ctx);
            self.arm_reconnect(ctx);
        }
    }
}
