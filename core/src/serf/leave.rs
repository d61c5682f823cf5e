//! Graceful leave, and force-leave of other members (protocol.md 2.3, 2.4).

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::command::{CommandError, Reply};
use crate::api::event::Status;
use crate::api::io::RequestId;
use crate::api::log::Log;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::Name;
use crate::serf::contacts::Contacts;
use crate::serf::intent::leaving_patience;
use crate::serf::{Serf, reply};
use crate::state::broadcasts::Waiter;
use crate::state::ctx::{Ctx, Phase};
use crate::state::timer::Timer;
use crate::swim::Swim;
use crate::wire::{Intent, SerfMessage};

/// Maximum time for which a leave waits for user events to be sent. A member that takes no large
/// ones would hold it up for ever.
const DRAIN_MAX: Duration = Duration::from_secs(30);

/// A graceful leave in progress.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LeaveRun {
    step: Step,
    /// The command to answer at the end.
    request: RequestId,
    began: Time,
    /// The number of user events that the program has tried to send since then.
    events: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Step {
    /// The leave intent is being broadcast.
    Intent,
    /// Members are fetching the node's last user events, which they do only while it is live.
    Confirm,
    /// The node's own dead message is being broadcast.
    Dead,
    /// Both are sent. The node still answers probes for `leave_propagate_delay`.
    Linger,
    /// User events that the node has accepted are still being sent.
    Drain,
}

impl Serf {
    /// Starts a graceful leave: broadcasts the leave intent, then the dead message, then answers
    /// probes for `leave_propagate_delay`.
    pub(super) fn begin_leave(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, id: RequestId) {
        match *ctx.phase {
            Phase::Left if self.leave.is_none() => return reply(ctx, id, Reply::Left),
            // The snapshot record of the first leave may not be durable yet.
            Phase::Leaving | Phase::Left => {
                return reply(ctx, id, Reply::Failed(CommandError::LeaveInProgress));
            }
            Phase::Alive => *ctx.phase = Phase::Leaving,
        }
        Contacts::pause(ctx);
        self.snapshot.record_leave(ctx, self.contacts.former());
        let ltime = ctx.clock.time();
        ctx.clock.increment();
        let node = ctx.config.name.clone();
        let me = ctx.table.me();
        ctx.table.own_mut().status_ltime = ltime;
        self.set_status(ctx, me, Status::Leaving);
        self.leave = Some(LeaveRun {
            step: Step::Intent,
            request: id,
            began: ctx.now,
            events: 0,
        });
        if ctx.table.has_live_others() {
            let intent = SerfMessage::Leave(Intent {
                ltime,
                node: node.clone(),
                prune: false,
            });
            ctx.arm_in(Timer::Leave, ctx.config.serf.broadcast_timeout);
            ctx.broadcast_intent(node, intent, &[], Some(Waiter::LeaveIntent));
        } else {
            self.announce_leave(ctx, swim);
        }
    }

    fn end_intent(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        if !self.events.holds_leave() {
            return self.announce_leave(ctx, swim);
        }
        // After their patience, the members take the leave for cancelled.
        let patience = leaving_patience(ctx).saturating_sub(ctx.config.serf.broadcast_timeout);
        self.wait_for_events(ctx, Step::Confirm, DRAIN_MAX.min(patience));
    }

    /// Begins a step that ends at most `limit` after the start of the leave.
    fn wait_for_events(&mut self, ctx: &mut Ctx<'_>, step: Step, limit: Duration) {
        let Some(run) = &mut self.leave else { return };
        run.step = step;
        ctx.arm(Timer::Leave, (run.began + limit).max(ctx.now.next()));
    }

    fn announce_leave(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        let Some(run) = &mut self.leave else { return };
        run.step = Step::Dead;
        self.events.on_leave_announced(ctx);
        let somebody_hears = ctx.table.has_live_others();
        ctx.arm_in(Timer::Leave, ctx.config.serf.broadcast_timeout);
        swim.leave(ctx);
        if !somebody_hears {
            self.linger(ctx);
        }
    }

    fn linger(&mut self, ctx: &mut Ctx<'_>) {
        let Some(run) = &mut self.leave else { return };
        run.step = Step::Linger;
        ctx.arm_in(Timer::Leave, ctx.config.serf.leave_propagate_delay);
    }

    /// Starts the next step of the leave after a broadcast has been sent often enough.
    pub(super) fn on_leave_step(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, waiter: Waiter) {
        match (self.leave.as_ref().map(|run| run.step), waiter) {
            (Some(Step::Intent), Waiter::LeaveIntent) => self.end_intent(ctx, swim),
            (Some(Step::Dead), Waiter::LeaveDead) => self.linger(ctx),
            (
                Some(Step::Intent | Step::Confirm | Step::Dead | Step::Linger | Step::Drain) | None,
                _,
            ) => (),
        }
    }

    /// Starts the next step of the leave if no member is left that could receive the broadcast.
    /// Otherwise the last of several members that leave together would wait for
    /// `broadcast_timeout`.
    pub(super) fn hasten_leave(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        match self.leave.as_ref().map(|run| run.step) {
            Some(Step::Intent) if !ctx.table.has_live_others() => self.announce_leave(ctx, swim),
            Some(Step::Dead) if !ctx.table.has_live_others() => self.linger(ctx),
            Some(Step::Intent | Step::Confirm | Step::Dead | Step::Linger | Step::Drain) | None => {
            }
        }
    }

    /// Starts the next step of the leave after the current one has timed out.
    pub(super) fn on_leave_timer(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        match self.leave.as_ref().map(|run| run.step) {
            Some(Step::Intent) => self.end_intent(ctx, swim),
            Some(Step::Confirm) => self.announce_leave(ctx, swim),
            Some(Step::Dead) => {
                ctx.log(Log::LeaveTimedOut);
                self.linger(ctx);
            }
            Some(Step::Linger) if self.events.has_unsent(&self.direct) => {
                self.events.drain(ctx, &mut self.direct);
                self.wait_for_events(ctx, Step::Drain, DRAIN_MAX);
            }
            Some(step @ (Step::Linger | Step::Drain)) => {
                if step == Step::Drain {
                    let seconds = usize::try_from(DRAIN_MAX.as_secs()).unwrap_or(usize::MAX);
                    ctx.dropped("time in s to send user events during a leave", seconds, 1);
                }
                self.become_left(ctx);
            }
            None => (),
        }
    }

    /// Returns `true` until the user events that this node has accepted are sent, and during a leave
    /// until they are confirmed.
    pub(crate) fn is_sending_events(&self) -> bool {
        self.events.has_unsent(&self.direct) || self.events.holds_leave()
    }

    /// Counts a command for a user event. Returns `false` if a leave or stop takes no more.
    pub(super) const fn admit_event(&mut self) -> bool {
        if let Some(run) = &mut self.leave {
            run.events = run.events.saturating_add(1);
            if run.events > limits::EVENTS_DURING_LEAVE_MAX {
                return false;
            }
        }
        !self.direct.is_draining
    }

    /// Continues a leave that has waited for user events.
    pub(super) fn resume_leave(&mut self, ctx: &mut Ctx<'_>) {
        match self.leave.as_ref().map(|run| run.step) {
            // The next input announces the leave, because this one has handled its events already.
            Some(Step::Confirm) if !self.events.holds_leave() => {
                ctx.arm(Timer::Leave, ctx.now.next())
            }
            Some(Step::Drain) if !self.events.has_unsent(&self.direct) => {
                ctx.timers.disarm(Timer::Leave);
                self.become_left(ctx);
            }
            Some(_) | None => (),
        }
    }

    fn become_left(&mut self, ctx: &mut Ctx<'_>) {
        self.direct.is_draining = false;
        *ctx.phase = Phase::Left;
        self.end_leave(ctx);
    }

    /// Answers the leave command once the node has left and no snapshot record of the leave is
    /// pending.
    pub(super) fn end_leave(&mut self, ctx: &mut Ctx<'_>) {
        if *ctx.phase == Phase::Left
            && !self.snapshot.awaits_leave()
            && let Some(run) = self.leave.take()
        {
            // The agent may stop after the reply, and the handlers for this node's own leave must
            // run before.
            self.coalescer.flush(ctx);
            reply(ctx, run.request, Reply::Left);
        }
    }

    /// Broadcasts a leave intent for another member; with `prune` it is also forgotten. The reply
    /// is sent when the broadcast ends, or at once if no other member is live.
    ///
    /// Names longer than [`limits::NAME_BYTES_MAX`] are ignored, because no member has one. A
    /// client may send a name of 1 MiB, which must not be buffered.
    pub(super) fn force_leave(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: RequestId,
        node: Name,
        prune: bool,
    ) {
        if node.as_bytes().len() > limits::NAME_BYTES_MAX {
            ctx.dropped("names of members to leave", limits::NAME_BYTES_MAX, 1);
            return reply(ctx, id, Reply::ForceLeft);
        }
        // Upstream broadcasts the leave and refutes it at once. The refutation can be lost, so
        // nothing is sent here.
        if node == ctx.config.name && ctx.is_member() {
            return reply(ctx, id, Reply::ForceLeft);
        }
        let late = Reply::Failed(CommandError::ForceLeaveTimedOut);
        let Some((number, waiter)) = self.waits.begin(ctx, id, Reply::ForceLeft, late) else {
            return reply(ctx, id, Reply::Failed(CommandError::Busy));
        };
        let intent = Intent {
            ltime: ctx.clock.time(),
            node,
            prune,
        };
        ctx.clock.increment();
        self.on_leave_intent(ctx, &intent, intent.ltime);
        if ctx.table.has_live_others() {
            ctx.broadcast_intent(
                intent.node.clone(),
                SerfMessage::Leave(intent),
                &[],
                Some(waiter),
            );
        } else {
            self.waits.end(ctx, number, false);
        }
    }
}
