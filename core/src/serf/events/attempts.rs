//! Keeps the handler of a missed event from restarting its agent for ever.
//!
//! The snapshot records an event after its handlers have started. If a handler kills the agent before that
//! write has ended, or if the disk is full, the next process takes the event for a missed one, and so does each
//! process after it. Recording the event as handled beforehand would lose it in any other crash. So the snapshot
//! records an *attempt* when the event reaches the head of the driver's queue, and the handlers wait for that:
//!
//! ```text
//! driver: EventReady --> attempt is written -+- durable --> Attempt: may start --> driver: EventsHandled
//!                                            '- else -----> Attempt: may not, and a report of the loss
//! ```
//!
//! An event without a handler needs no attempt, and a subscriber does not wait for one.
//!
//! # Invariants
//!
//! - There is one attempt at a time. The next begins when the event's handlers have started, so a crash is
//!   charged to at most one event. An orderly stop takes the attempt back.
//! - At most [`limits::EVENT_ATTEMPTS_MAX`] processes in a row try an event.

use serde::{Deserialize, Serialize};

use crate::api::io::Output;
use crate::api::log::Log;
use crate::api::missed::Loss;
use crate::base::lamport::EventId;
use crate::base::limits;
use crate::base::time::Time;
use crate::formats::event_record::Attempt;
use crate::serf::events::UserEvents;
use crate::serf::events::handled::is_recorded;
use crate::state::ctx::Ctx;
use crate::state::snapshot_lines::Progress;

/// Whether the handlers of a missed event may start.
enum Clearance {
    Granted,
    /// Not before the next report of the driver, or this time.
    Later(Option<Time>),
    Refused(Loss),
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Attempts {
    /// The event for which the driver waits.
    ready: Option<EventId>,
    /// The last attempt of this process, and when it began.
    last: Option<(EventId, Time)>,
}

impl UserEvents {
    /// Returns `true` if the handlers of a delivered event have to wait for its attempt.
    pub(crate) fn needs_attempt(&self, id: EventId) -> bool {
        self.handled.needs_attempt(id)
    }

    /// Handles a missed event that has reached the head of the driver's queue.
    pub(in crate::serf) const fn on_ready(&mut self, id: EventId) {
        self.attempts.ready = Some(id);
        self.needs_advance = true;
    }

    /// Handles the result of a write of the snapshot.
    pub(in crate::serf) const fn on_persisted(&mut self) {
        self.needs_advance |= self.attempts.ready.is_some();
    }

    /// Answers the driver if that is possible. Otherwise returns when to call this again.
    pub(super) fn advance_attempt(&mut self, ctx: &mut Ctx<'_>) -> Option<Time> {
        let id = self.attempts.ready?;
        match self.clearance(ctx, id) {
            Clearance::Later(at) => return at,
            Clearance::Granted => {
                self.handled.confirm(id);
                ctx.log(Log::EventConfirmed(id.ltime));
                ctx.out.push(Output::Attempt {
                    event: id,
                    may_start: true,
                });
            }
            Clearance::Refused(loss) => {
                self.handled.add(ctx, id);
                self.log.set_skipped(id);
                self.missed.add(id.ltime..id.ltime.next(), loss);
                ctx.log(Log::EventWithdrawn(id.ltime));
                ctx.out.push(Output::Attempt {
                    event: id,
                    may_start: false,
                });
            }
        }
        self.attempts.ready = None;
        None
    }

    /// Begins the attempt at an event, or looks how far it has got.
    fn clearance(&mut self, ctx: &mut Ctx<'_>, id: EventId) -> Clearance {
        if !is_recorded(ctx) || !self.needs_attempt(id) {
            return Clearance::Granted;
        }
        if ctx.snapshot.is_failing {
            return Clearance::Refused(Loss::Unrecorded);
        }
        match self.attempts.last {
            Some((_, began)) if ctx.snapshot.attempt_line != Progress::Durable => {
                let left = limits::EVENT_ATTEMPT_WRITE_MAX.saturating_sub(ctx.running_time(began));
                return if left.is_zero() {
                    Clearance::Refused(Loss::Unrecorded)
                } else {
                    Clearance::Later(Some(ctx.now + left))
                };
            }
            Some((last, _)) if last == id => return Clearance::Granted,
            Some((last, _)) if self.handled.is_pending(last) => return Clearance::Later(None),
            Some(_) | None => (),
        }
        let earlier = ctx.snapshot.events().attempt().filter(|it| it.id == id);
        let count = earlier.map_or(0, |it| it.count).saturating_add(1);
        if count > limits::EVENT_ATTEMPTS_MAX {
            return Clearance::Refused(Loss::Crashed);
        }
        // The event of the previous attempt must be recorded as handled no later than this one is written.
        self.handled.write(ctx, &self.log);
        ctx.snapshot.add_attempt(Attempt { id, count });
        self.attempts.last = Some((id, ctx.now));
        Clearance::Later(Some(ctx.now + limits::EVENT_ATTEMPT_WRITE_MAX))
    }

    /// Takes back the attempt at an event whose handlers have not started, because this process ends in order.
    pub(super) fn retract_attempt(&mut self, ctx: &mut Ctx<'_>) {
        self.attempts.ready = None;
        if let Some(Attempt { id, .. }) = ctx.snapshot.events().attempt()
            && is_recorded(ctx)
        {
            ctx.snapshot.add_attempt(Attempt { id, count: 0 });
        }
    }
}
