//! The end of a process: what a leave or a stop waits for before it is announced.
//!
//! A client may have been told that its event is sent, while that event still waits for the node's join
//! (`events/outbox.rs`) or for room on the link. If the process ended at once, the event would be lost. So
//! the end takes these steps:
//!
//! | Step | Command | Waits for | At most |
//! |---|---|---|---|
//! | 1 | leave and stop | the join, while events are held for it | until 5 s after the node's start |
//! | 2 | leave | its own steps (`leave.rs`) | |
//! | 2 | stop | the accepted events to be sent. It refuses further ones | [`limits::STOP_DRAIN_MAX`] |
//!
//! A stop is then announced and answered. It replaces a leave that is still in step 1. A driver that must exit
//! soon *hurries*, which ends these waits.
//!
//! # Invariants
//!
//! - If the node's events may have reached nobody because it has not joined, step 1 ends with a warning.
//! - `Timer::Ending` is armed during step 2 of a stop, and whenever a wait is over.
//! - A node that has lost its name announces nothing under that name.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::command::{CommandError, Reply};
use crate::api::contact::Contact;
use crate::api::io::RequestId;
use crate::api::log::Log;
use crate::base::limits;
use crate::base::time::Time;
use crate::serf::Serf;
use crate::serf::run::Runs;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::swim::Swim;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::serf) struct Ending {
    /// The leave that waits for the join.
    leave: Option<RequestId>,
    /// The stops that have no reply yet.
    stops: Vec<RequestId>,
    /// The number of events for which step 1 has waited.
    held: usize,
    /// Set during step 2 of a stop.
    drains_until: Option<Time>,
    /// The number of events that a warning has covered, because a stop usually follows a leave.
    warned: usize,
}

impl Ending {
    /// Returns `true` if no command waits.
    pub(in crate::serf) const fn is_idle(&self) -> bool {
        self.leave.is_none() && self.stops.is_empty()
    }
}

impl Serf {
    pub(in crate::serf) fn on_leave_command(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        id: RequestId,
    ) {
        if self.ending.leave.is_some() {
            return ctx.reply(id, Reply::Failed(CommandError::LeaveInProgress));
        }
        self.ending.leave = Some(id);
        self.advance_ending(ctx, swim);
    }

    pub(in crate::serf) fn on_stop_command(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        id: RequestId,
    ) {
        if self.ending.stops.len() >= limits::STOPS_WAITING_MAX {
            return ctx.reply(id, Reply::Failed(CommandError::Busy));
        }
        if let Some(leave) = self.ending.leave.take() {
            ctx.reply(leave, Reply::Failed(CommandError::Stopping));
        }
        self.ending.stops.push(id);
        self.advance_ending(ctx, swim);
    }

    /// Takes the steps whose waits are over.
    pub(in crate::serf) fn advance_ending(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        if self.ending.is_idle() || self.events.awaiting_join() > 0 {
            return;
        }
        self.end_join_wait(ctx, swim);
        match self.ending.drains_until {
            Some(until) if ctx.now < until && self.is_sending_events() => {
                ctx.arm(Timer::Ending, until)
            }
            Some(_) => self.finish_stop(ctx, swim),
            None => (),
        }
    }

    /// Ends all waits of a leave or a stop.
    pub(in crate::serf) fn hurry(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        if !self.ending.is_idle() {
            self.end_join_wait(ctx, swim);
        }
        self.hurry_leave(ctx, swim);
        if !self.ending.stops.is_empty() {
            self.finish_stop(ctx, swim);
        }
    }

    /// Notices that a wait is over. This runs after SWIM's events have been handled, and the next step can
    /// cause more of those. So the timer takes that step in a new input.
    pub(in crate::serf) fn watch_ending(&mut self, ctx: &mut Ctx<'_>) {
        let held = self.events.awaiting_join();
        if held > 0 {
            self.ending.held = held;
        } else if self.ending.drains_until.is_none() || !self.is_sending_events() {
            ctx.arm(Timer::Ending, ctx.now.next());
        }
    }

    /// Begins step 2 of the commands that wait.
    fn end_join_wait(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        self.warn_if_not_joined(ctx);
        if let Some(id) = self.ending.leave.take() {
            self.delivery().with_runs(ctx, Runs::on_leave);
            self.events.send_at_once(ctx, &mut self.direct);
            self.events.on_leave(ctx);
            self.begin_leave(ctx, swim, id);
        }
        if !self.ending.stops.is_empty() && self.ending.drains_until.is_none() {
            self.ending.drains_until = Some(ctx.now + limits::STOP_DRAIN_MAX);
            self.direct.is_draining = true;
            self.events.hurry(ctx, &mut self.direct);
        }
    }

    fn warn_if_not_joined(&mut self, ctx: &mut Ctx<'_>) {
        let still_held = self.events.awaiting_join();
        let held = core::mem::take(&mut self.ending.held).max(still_held);
        let count = match self.contacts.contact() {
            // These include the events that were sent without a join after the first seconds.
            Contact::Joining => held.max(self.events.unconfirmed().saturating_add(still_held)),
            Contact::Connected => still_held,
            Contact::Alone | Contact::CutOff => held,
        };
        if count > self.ending.warned {
            self.ending.warned = count;
            ctx.log(Log::EndsBeforeJoin(count));
        }
    }

    fn finish_stop(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        self.ending.drains_until = None;
        ctx.timers.disarm(Timer::Ending);
        // A leave has stopped the runs already.
        if ctx.is_member() {
            self.delivery().with_runs(ctx, Runs::stop_all);
        }
        self.events.send_at_once(ctx, &mut self.direct);
        self.events.on_stop(ctx);
        // Peers do not report a node as failed if it is leaving or has left. Such a node does not need to
        // announce its stop.
        if ctx.is_member() && !self.queries.has_lost_name() {
            swim.announce_stop(ctx);
        }
        for id in core::mem::take(&mut self.ending.stops) {
            ctx.reply(id, Reply::Stopping);
        }
    }
}
