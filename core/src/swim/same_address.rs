//! Warnings about another member that advertises this node's address, for example after a wrong
//! setting or on cloned machines. This file only logs, and changes no member's state.

use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::log::Log;
use crate::base::identity::Identity;
use crate::base::types::Name;
use crate::state::ctx::Ctx;
use crate::state::reminders::Reminders;

/// The members that were already logged, so that not every ping repeats the warning.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SameAddress(Reminders<Name, ()>);

impl SameAddress {
    /// Handles a ping that was meant for `name`, and warns if that member has this node's address.
    /// Pings for unknown names are not logged, because anybody can forge them.
    pub(super) fn on_stray_ping(&mut self, ctx: &mut Ctx<'_>, from: SocketAddr, name: &Name) {
        let own = ctx.config.advertise;
        let is_member = ctx.table.named_at(name, own).is_some();
        if is_member && self.0.should_log(ctx.now, name, &()) {
            ctx.log(Log::StrayPing(name.clone(), from, own));
        }
    }

    /// Handles a probe that got no UDP ack, and warns if its target has this node's address.
    ///
    /// If two nodes advertise one address, the pings for both arrive at its real owner. So only the
    /// owner can warn in [`Self::on_stray_ping`]. The other node warns here.
    pub(super) fn on_silence(&mut self, ctx: &mut Ctx<'_>, member: &Identity) {
        if member.addr.is_same(ctx.config.advertise)
            && self.0.should_log(ctx.now, &member.name, &())
        {
            ctx.log(Log::SameAddress(member.name.clone(), member.addr));
        }
    }
}
