//! Keeps a missed event from restarting its agent for ever.
//!
//! The snapshot records an event after its handlers have started. If a handler kills the agent before that
//! write has ended, or if the disk is full, the next process takes the event for a missed one, and so does each
//! process after it. Recording the event as handled beforehand would lose it in any other crash. So the snapshot
//! records an *attempt*, and a missed event is delivered only once that record is durable.
//!
//! # Invariants
//!
//! - There is one attempt at a time. The next begins when the event's handlers have started, so a crash is
//!   charged to at most one event. An orderly stop takes the attempt back.
//! - A missed event is skipped and reported if its attempt cannot be written, or if
//!   [`limits::EVENT_ATTEMPTS_MAX`] processes have tried it.
//! - Only an event for which the log has no more room is delivered without an attempt.

use serde::{Deserialize, Serialize};

use crate::api::open::Loss;
use crate::base::lamport::EventId;
use crate::base::limits;
use crate::base::time::Time;
use crate::formats::event_record::Attempt;
use crate::serf::events::handled::{Handled, is_recorded};
use crate::serf::events::log::EventLog;
use crate::state::ctx::Ctx;
use crate::state::snapshot_lines::Progress;

/// Whether a missed event may be delivered.
pub(super) enum Clearance {
    Granted,
    /// Not before the next report of the driver, or this time.
    Later(Option<Time>),
    Refused(Loss),
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Attempts {
    /// The last attempt of this process, and when it began.
    last: Option<(EventId, Time)>,
}

impl Attempts {
    /// Returns whether the missed event that is next in line may be delivered, and begins its attempt.
    pub(super) fn clear(
        &mut self,
        ctx: &mut Ctx<'_>,
        log: &EventLog,
        handled: &mut Handled,
        id: EventId,
    ) -> Clearance {
        if !is_recorded(ctx) {
            return Clearance::Granted;
        }
        if ctx.snapshot.is_failing {
            return Clearance::Refused(Loss::Unrecorded);
        }
        match self.last {
            Some((last, _)) if handled.is_pending(last) => return Clearance::Later(None),
            Some((_, began)) if ctx.snapshot.attempt_line != Progress::Durable => {
                let left = limits::EVENT_ATTEMPT_WRITE_MAX.saturating_sub(ctx.running_time(began));
                return if left.is_zero() {
                    Clearance::Refused(Loss::Unrecorded)
                } else {
                    Clearance::Later(Some(ctx.now + left))
                };
            }
            Some((last, _)) if last == id => return Clearance::Granted,
            Some(_) | None => (),
        }
        let earlier = ctx.snapshot.events().attempt().filter(|it| it.id == id);
        let count = earlier.map_or(0, |it| it.count).saturating_add(1);
        if count > limits::EVENT_ATTEMPTS_MAX {
            return Clearance::Refused(Loss::Crashed);
        }
        // The event of the previous attempt must be recorded as handled no later than this one is written.
        handled.write(ctx, log);
        ctx.snapshot.add_attempt(Attempt { id, count });
        self.last = Some((id, ctx.now));
        Clearance::Later(Some(ctx.now + limits::EVENT_ATTEMPT_WRITE_MAX))
    }

    /// Takes back the attempt at an event whose handlers have not started, because this process ends in order.
    pub(super) fn on_stop(ctx: &mut Ctx<'_>) {
        if let Some(Attempt { id, .. }) = ctx.snapshot.events().attempt()
            && is_recorded(ctx)
        {
            ctx.snapshot.add_attempt(Attempt { id, count: 0 });
        }
    }
}
