//! Commands that are answered when their broadcast ends: force-leaves and tag changes.

use serde::{Deserialize, Serialize};

use crate::api::command::Reply;
use crate::api::io::RequestId;
use crate::base::limits;
use crate::base::sorted::SortedMap;
use crate::serf::reply;
use crate::state::broadcasts::Waiter;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;

/// The commands that wait, by the number of their broadcast.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Waits {
    commands: SortedMap<u64, Wait>,
    begun: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Wait {
    request: RequestId,
    done: Reply,
    late: Reply,
}

impl Waits {
    /// Registers a command that waits for its broadcast. The reply is `done` when the broadcast
    /// ends, or `late` after `broadcast_timeout`. Returns `None` if [`limits::BROADCAST_WAITS_MAX`]
    /// commands wait already.
    pub(super) fn begin(
        &mut self,
        ctx: &mut Ctx<'_>,
        request: RequestId,
        done: Reply,
        late: Reply,
    ) -> Option<(u64, Waiter)> {
        if self.commands.len() >= limits::BROADCAST_WAITS_MAX {
            return None;
        }
        self.begun = self.begun.saturating_add(1);
        let number = self.begun;
        self.commands.insert(
            number,
            Wait {
                request,
                done,
                late,
            },
        );
        ctx.arm_in(
            Timer::BroadcastWait(number),
            ctx.config.serf.broadcast_timeout,
        );
        Some((number, Waiter::Command(number)))
    }

    /// Answers a command whose broadcast has ended, or has timed out if `late`.
    pub(super) fn end(&mut self, ctx: &mut Ctx<'_>, number: u64, late: bool) {
        let Some(wait) = self.commands.remove(&number) else {
            return;
        };
        ctx.timers.disarm(Timer::BroadcastWait(number));
        reply(ctx, wait.request, if late { wait.late } else { wait.done });
    }
}
