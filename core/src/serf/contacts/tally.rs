//! The results of one join, and Serf's log lines about them.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::command::{ExchangeError, JoinError};
use crate::api::log::Log;
use crate::base::types::{Addr, JoinTarget};
use crate::serf::intent::announce_join;
use crate::state::ctx::Ctx;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Tally {
    /// Number of successful push/pulls, including those with this node itself.
    pub(super) contacted: u32,
    pub(super) errors: Vec<JoinError>,
}

impl Tally {
    pub(super) fn add_exchange(
        &mut self,
        ctx: &mut Ctx<'_>,
        to: Addr,
        result: Result<(), ExchangeError>,
    ) {
        match result {
            Ok(()) => self.contacted = self.contacted.saturating_add(1),
            Err(reason) => {
                let host = to.0.ip().to_string();
                self.add_error(ctx, JoinError::Contact { host, reason });
            }
        }
    }

    pub(super) fn add_unresolved(
        &mut self,
        ctx: &mut Ctx<'_>,
        target: &JoinTarget,
        reason: String,
    ) {
        let target = target.to_string();
        self.add_error(ctx, JoinError::Resolve { target, reason });
    }

    /// An error is logged at once, because a join that reaches another target logs none at its end.
    fn add_error(&mut self, ctx: &mut Ctx<'_>, error: JoinError) {
        ctx.log(Log::JoinTargetFailed(error.clone()));
        self.errors.push(error);
    }

    /// Logs the result of the join. After a success, it also broadcasts a join intent.
    pub(super) fn report(&self, ctx: &mut Ctx<'_>) {
        if self.contacted > 0 {
            // Do not announce the join if this node has begun to leave meanwhile. A join intent
            // after the leave intent would make this node look failed instead of left.
            if ctx.is_member() {
                announce_join(ctx);
            }
            ctx.log(Log::Joined(self.contacted));
            if !ctx.table.has_live_others() {
                ctx.log(Log::JoinedItself);
            }
        } else if !self.errors.is_empty() {
            ctx.log(Log::JoinFailed(self.errors.clone()));
        }
    }
}
