//! The commands leave, rejoin and force-leave (protocol.md 2.3, 2.4).
//!
//! A node that simply stops is reported as failed. A graceful leave tells the cluster first, and
//! must not lose the user events that the node has accepted. It takes these steps in order:
//!
//! | [`Step`] | Waits for | At most |
//! |---|---|---|
//! | `Intent` | the broadcast of the leave intent | `broadcast_timeout` |
//! | `Confirm` | its user events to be sent, and one member to confirm them | [`CONFIRM_MAX`] from the start |
//! | `Dead` | the broadcast of the node's own `dead` message | `broadcast_timeout` |
//! | `Linger` | both messages to spread | `leave_propagate_delay` |
//!
//! `Confirm` is skipped if no events are outstanding. `Intent` and `Dead` end as soon as no other
//! member is live. A driver that must stop soon *hurries* the leave, which then goes on with `Dead`.
//!
//! Invariants:
//! - During all steps the phase is `Leaving` and `Timer::Leave` is armed. A timeout starts the next
//!   step, so a leave that has begun cannot fail.
//! - The process may exit right after the reply to the command. So the reply waits until the phase
//!   is `Left`, and until the attempt to record the leave in the snapshot has ended.
//!
//! Serf has no `Confirm`, and cannot rejoin after a leave (U-15).

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::status::leaving_timeout;
use crate::api::command::{CommandError, Reply};
use crate::api::event::Status;
use crate::api::io::RequestId;
use crate::api::log::Log;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::Name;
use crate::serf::Serf;
use crate::serf::contacts::Contacts;
use crate::serf::intent::announce_join;
use crate::state::broadcasts::Waiter;
use crate::state::ctx::{Ctx, Phase};
use crate::state::timer::Timer;
use crate::swim::Swim;
use crate::wire::{Intent, SerfMessage};

/// Time after the start of a leave at which it stops waiting for user events. Without a limit, a
/// member that never fetches a large event would block the leave.
const CONFIRM_MAX: Duration = Duration::from_secs(30);

/// A graceful leave in progress.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::serf) struct Leave {
    step: Step,
    /// The command to answer at the end.
    request: RequestId,
    began: Time,
    /// The number of user event commands since `began`, including refused ones.
    events: usize,
    is_hurried: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Step {
    /// The leave intent is being broadcast.
    Intent,
    /// Members are fetching the node's last user events. They fetch only from live members, so the
    /// node delays its `dead` message.
    Confirm,
    /// The node's own dead message is being broadcast.
    Dead,
    /// Both broadcasts have ended or timed out. The node still answers probes for
    /// `leave_propagate_delay`.
    Linger,
}

impl Serf {
    /// Starts a graceful leave. A node that has already left replies at once.
    pub(in crate::serf) fn begin_leave(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        id: RequestId,
    ) {
        match *ctx.phase {
            Phase::Left if self.leave.is_none() => {
                ctx.reply(id, Reply::Left);
                return;
            }
            // An earlier leave is in progress. If the phase is already `Left`, that leave is
            // waiting for its snapshot record to be written.
            Phase::Leaving | Phase::Left => {
                ctx.reply(id, Reply::Failed(CommandError::LeaveInProgress));
                return;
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
        self.leave = Some(Leave {
            step: Step::Intent,
            request: id,
            began: ctx.now,
            events: 0,
            is_hurried: false,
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
            self.broadcast_dead(ctx, swim);
        }
    }

    fn leave_step(&self) -> Option<Step> {
        self.leave.as_ref().map(|leave| leave.step)
    }

    fn end_intent(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        if !self.is_sending_events() {
            self.broadcast_dead(ctx, swim);
            return;
        }
        let Some(leave) = &mut self.leave else { return };
        leave.step = Step::Confirm;
        // Peers revert this node to `Alive` after `leaving_timeout`. Stop waiting early enough to
        // broadcast the `dead` message before then.
        let limit = leaving_timeout(ctx).saturating_sub(ctx.config.serf.broadcast_timeout);
        let until = leave.began + CONFIRM_MAX.min(limit);
        ctx.arm(Timer::Leave, until.max(ctx.now.next()));
    }

    /// Skips to the step `Dead`, so that handlers for this node's leave can start.
    pub(in crate::serf) fn hurry_leave(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        let Some(leave) = &mut self.leave else { return };
        leave.is_hurried = true;
        if matches!(leave.step, Step::Intent | Step::Confirm) {
            self.broadcast_dead(ctx, swim);
        }
        self.report_hurried_leave(ctx);
    }

    /// Emits this node's own leave event without waiting for the coalescing window.
    pub(in crate::serf) fn report_hurried_leave(&mut self, ctx: &mut Ctx<'_>) {
        if self.leave.as_ref().is_some_and(|leave| leave.is_hurried) {
            self.coalescer.flush(ctx);
        }
    }

    fn broadcast_dead(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        let Some(leave) = &mut self.leave else { return };
        leave.step = Step::Dead;
        self.events.on_leave_announced(ctx);
        let has_peers = ctx.table.has_live_others();
        ctx.arm_in(Timer::Leave, ctx.config.serf.broadcast_timeout);
        swim.leave(ctx);
        if !has_peers {
            self.linger(ctx);
        }
    }

    fn linger(&mut self, ctx: &mut Ctx<'_>) {
        let Some(leave) = &mut self.leave else { return };
        leave.step = Step::Linger;
        ctx.arm_in(Timer::Leave, ctx.config.serf.leave_propagate_delay);
    }

    /// Starts the next step of the leave after a broadcast has been sent often enough.
    pub(in crate::serf) fn on_leave_broadcast_end(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        waiter: Waiter,
    ) {
        match (self.leave_step(), waiter) {
            (Some(Step::Intent), Waiter::LeaveIntent) => self.end_intent(ctx, swim),
            (Some(Step::Dead), Waiter::LeaveDead) => self.linger(ctx),
            // The broadcast's step has already timed out or been skipped.
            _ => (),
        }
    }

    /// Stops waiting for the leave's current broadcast if no other member is live. When all members
    /// leave together, the last one has nobody to send to, and would otherwise wait for the whole
    /// `broadcast_timeout`.
    pub(in crate::serf) fn skip_leave_broadcast_if_alone(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
    ) {
        match self.leave_step() {
            Some(Step::Intent) if !ctx.table.has_live_others() => self.broadcast_dead(ctx, swim),
            Some(Step::Dead) if !ctx.table.has_live_others() => self.linger(ctx),
            Some(Step::Intent | Step::Confirm | Step::Dead | Step::Linger) | None => (),
        }
    }

    /// Starts the next step of the leave after the current one has timed out.
    pub(in crate::serf) fn on_leave_timer(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        match self.leave_step() {
            Some(Step::Intent) => self.end_intent(ctx, swim),
            Some(Step::Confirm) => {
                if self.events.has_unsent(&self.direct) {
                    let seconds = usize::try_from(CONFIRM_MAX.as_secs()).unwrap_or(usize::MAX);
                    ctx.count_dropped("time in s to send user events during a leave", seconds, 1);
                }
                self.broadcast_dead(ctx, swim);
            }
            Some(Step::Dead) => {
                ctx.log(Log::LeaveTimedOut);
                self.linger(ctx);
            }
            Some(Step::Linger) => self.become_left(ctx),
            None => (),
        }
    }

    /// Returns `true` while accepted user events are unsent or, during a leave, unconfirmed.
    pub(crate) fn is_sending_events(&self) -> bool {
        self.events.has_unsent(&self.direct) || self.events.delays_leave()
    }

    /// Counts a user event command. Returns `false` if the event must be refused, because the leave
    /// has reached its limit of events or the node is draining its queue.
    pub(in crate::serf) const fn admit_event(&mut self) -> bool {
        if let Some(leave) = &mut self.leave {
            leave.events = leave.events.saturating_add(1);
            if leave.events > limits::EVENTS_DURING_LEAVE_MAX {
                return false;
            }
        }
        !self.direct.is_draining
    }

    /// Ends the step `Confirm` early if no user events are outstanding.
    pub(in crate::serf) fn resume_leave(&self, ctx: &mut Ctx<'_>) {
        // The next step broadcasts the `dead` message, which causes SWIM events. This function runs
        // at the end of an input, after SWIM's events have been handled. So let the timer start that
        // step in a new input.
        if self.leave_step() == Some(Step::Confirm) && !self.is_sending_events() {
            ctx.arm(Timer::Leave, ctx.now.next());
        }
    }

    fn become_left(&mut self, ctx: &mut Ctx<'_>) {
        // The process may exit now, so send the events of the last moments at once.
        self.events.hurry(ctx, &mut self.direct);
        self.events.request_advance();
        *ctx.phase = Phase::Left;
        self.end_leave(ctx);
    }

    /// Answers the leave command once the node has left and no snapshot record of the leave is
    /// pending.
    pub(in crate::serf) fn end_leave(&mut self, ctx: &mut Ctx<'_>) {
        if *ctx.phase == Phase::Left
            && !self.snapshot.awaits_leave()
            && let Some(leave) = self.leave.take()
        {
            // The agent may stop after the reply, so emit this node's own leave event first.
            self.coalescer.flush(ctx);
            ctx.reply(leave.request, Reply::Left);
        }
    }

    /// Broadcasts a leave intent on behalf of another member. With `prune`, the member is also
    /// forgotten. The reply is sent when the broadcast ends, or at once if no other member is live.
    pub(in crate::serf) fn force_leave(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: RequestId,
        node: Name,
        prune: bool,
    ) {
        // If the name is too long for any member, reply without doing anything, so that a client's
        // huge name is not buffered.
        if node.as_bytes().len() > limits::NAME_BYTES_MAX {
            ctx.count_dropped("names of members to leave", limits::NAME_BYTES_MAX, 1);
            ctx.reply(id, Reply::ForceLeft);
            return;
        }
        // If the name is this node's own, send nothing. Serf broadcasts the leave and refutes it at
        // once, but that refutation can be lost.
        if node == ctx.config.name && ctx.is_member() {
            ctx.reply(id, Reply::ForceLeft);
            return;
        }
        let on_timeout = Reply::Failed(CommandError::ForceLeaveTimedOut);
        let Some(number) = self.waits.begin(ctx, id, Reply::ForceLeft, on_timeout) else {
            ctx.reply(id, Reply::Failed(CommandError::Busy));
            return;
        };
        let intent = Intent {
            ltime: ctx.clock.time(),
            node,
            prune,
        };
        ctx.clock.increment();
        ctx.evidence
            .record_forced_leave(ctx.now, intent.node.clone());
        self.on_leave_intent(ctx, &intent, intent.ltime);
        if ctx.table.has_live_others() {
            ctx.broadcast_intent(
                intent.node.clone(),
                SerfMessage::Leave(intent),
                &[],
                Some(Waiter::Command(number)),
            );
        } else {
            self.waits.complete(ctx, number);
        }
    }

    /// Makes this node a member again after its leave has ended (U-15).
    pub(in crate::serf) fn rejoin(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, id: RequestId) {
        // Refuse also if the leave is still waiting for its snapshot record to be written.
        if *ctx.phase != Phase::Left || self.leave.is_some() {
            ctx.reply(id, Reply::Failed(CommandError::NotLeft));
            return;
        }
        *ctx.phase = Phase::Alive;
        ctx.snapshot.resume();
        swim.rejoin(ctx);
        // Apply SWIM's join event first, so that this node is `Alive` when it announces the join.
        for event in swim.take_events() {
            self.on_swim_event(ctx, swim, event);
        }
        announce_join(ctx);
        self.contacts.resume(ctx);
        ctx.reply(id, Reply::Rejoined);
    }
}
