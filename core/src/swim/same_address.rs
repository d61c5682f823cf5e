//! Members that announce this node's address, for example after a wrong setting or on cloned
//! machines.

use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::log::Log;
use crate::base::identity::Identity;
use crate::base::types::Name;
use crate::state::ctx::Ctx;
use crate::state::reminders::Reminders;

/// The members with this node's address that were logged.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SameAddress(Reminders<Name, ()>);

impl SameAddress {
    /// Logs a ping for another member that has this node's address. Pings for unknown names are not
    /// logged, because anybody can invent them.
    pub(super) fn on_stray_ping(&mut self, ctx: &mut Ctx<'_>, from: SocketAddr, name: &Name) {
        let own = ctx.config.advertise;
        let is_member = ctx.table.named_at(name, own).is_some();
        if is_member && self.0.is_news(ctx.now, name, &()) {
            ctx.log(Log::StrayPing(name.clone(), from, own));
        }
    }

    /// Logs a member without a direct answer if it has this node's address. If that address is
    /// wrong here, the acks of all members go there, and no stray ping arrives.
    pub(super) fn on_silence(&mut self, ctx: &mut Ctx<'_>, member: &Identity) {
        if member.addr.is_same(ctx.config.advertise) && self.0.is_news(ctx.now, &member.name, &()) {
            ctx.log(Log::SameAddress(member.name.clone(), member.addr));
        }
    }
}
