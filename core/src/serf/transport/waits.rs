//! Commands that are answered when their broadcast ends: force-leaves and tag changes.
//!
//! Each command gets exactly one reply. It is sent when the broadcast ends or when the command
//! times out, whichever comes first.
//!
//! A broadcast ends after a number of transmissions, which takes two to six gossip rounds. Faster rounds would
//! answer sooner, but a short outage could then swallow all transmissions, and the other members would have had
//! no time to pass the change on.

use alloc::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::api::command::Reply;
use crate::api::io::RequestId;
use crate::base::limits;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;

/// The commands that wait, by the number of their broadcast.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::serf) struct Waits {
    commands: BTreeMap<u64, Wait>,
    last_number: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Wait {
    request: RequestId,
    on_complete: Reply,
    on_timeout: Reply,
}

impl Waits {
    /// Registers a command that waits for up to `broadcast_timeout`. Returns the number for the
    /// broadcast's `Waiter::Command`, or `None` if too many commands are waiting.
    pub(in crate::serf) fn begin(
        &mut self,
        ctx: &mut Ctx<'_>,
        request: RequestId,
        on_complete: Reply,
        on_timeout: Reply,
    ) -> Option<u64> {
        if self.commands.len() >= limits::BROADCAST_WAITS_MAX {
            return None;
        }
        self.last_number = self.last_number.saturating_add(1);
        let number = self.last_number;
        self.commands.insert(
            number,
            Wait {
                request,
                on_complete,
                on_timeout,
            },
        );
        ctx.arm_in(
            Timer::BroadcastWait(number),
            ctx.config.serf.broadcast_timeout,
        );
        Some(number)
    }

    /// Answers a command whose broadcast has ended.
    pub(in crate::serf) fn complete(&mut self, ctx: &mut Ctx<'_>, number: u64) {
        if let Some(wait) = self.remove(ctx, number) {
            ctx.reply(wait.request, wait.on_complete);
        }
    }

    /// Answers a command whose broadcast takes too long. The broadcast itself continues.
    pub(in crate::serf) fn time_out(&mut self, ctx: &mut Ctx<'_>, number: u64) {
        if let Some(wait) = self.remove(ctx, number) {
            ctx.reply(wait.request, wait.on_timeout);
        }
    }

    fn remove(&mut self, ctx: &mut Ctx<'_>, number: u64) -> Option<Wait> {
        let wait = self.commands.remove(&number)?;
        ctx.timers.disarm(Timer::BroadcastWait(number));
        Some(wait)
    }
}
