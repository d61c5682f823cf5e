//! Reports the user events that this node has missed, at most once per second.
//!
//! A hole in the log is reported when the floor passes it. In a quiet cluster that may never happen,
//! so it is also reported once it has stayed for as long as members keep their events.

use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::open::{Loss, Missed, Note};
use crate::api::why::Cause;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::Time;
use crate::serf::events::log::EventLog;
use crate::state::ctx::Ctx;

const PAUSE: Duration = Duration::from_secs(1);
/// How long `serf health` warns. Most monitoring systems check at least once in that time.
const WARNING: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Reports {
    /// At most one per kind of loss.
    unreported: Vec<Missed>,
    next: Time,
    /// The kinds of loss that the warning names, and until when.
    warned: Vec<(Loss, Time)>,
    /// When the holes below this Lamport time are given up.
    overdue: Option<(Time, LamportTime)>,
}

impl Reports {
    /// Records the loss of one event for each of these Lamport times.
    pub(super) fn add(&mut self, times: Range<LamportTime>, loss: Loss) {
        let missed = Missed {
            first: times.start,
            last: times.end.previous(),
            count: times.end.0.saturating_sub(times.start.0),
            loss,
        };
        match self.unreported.iter_mut().find(|it| it.loss == missed.loss) {
            Some(sum) => {
                (sum.first, sum.last) = (sum.first.min(missed.first), sum.last.max(missed.last));
                sum.count = sum.count.saturating_add(missed.count);
            }
            None => self.unreported.push(missed),
        }
    }

    /// Starts the time for the current holes, unless older ones are still open.
    pub(super) fn watch_holes(&mut self, now: Time, log: &EventLog) {
        let Some(hole) = log.holes(log.first_certain()..log.time()).next() else {
            return self.overdue = None;
        };
        if self.overdue.is_none_or(|(_, until)| until <= hole.start) {
            self.overdue = Some((now + limits::EVENTS_KEPT_FOR, log.time()));
        }
    }

    /// Reports the losses that are due. Returns when to call this again.
    pub(super) fn advance(&mut self, ctx: &mut Ctx<'_>, log: &mut EventLog) -> Option<Time> {
        if let Some((_, until)) = self.overdue.take_if(|it| it.0 <= ctx.now) {
            for hole in log.holes(log.first_certain()..until) {
                self.add(hole, Loss::Unavailable);
            }
            log.give_up(until);
            self.watch_holes(ctx.now, log);
        }
        if ctx.now >= self.next {
            self.flush(ctx);
        }
        let report_at = (!self.unreported.is_empty()).then_some(self.next);
        report_at.or_else(|| self.overdue.map(|it| it.0))
    }

    pub(super) fn flush(&mut self, ctx: &mut Ctx<'_>) {
        for missed in core::mem::take(&mut self.unreported) {
            self.next = ctx.now + PAUSE;
            self.warned
                .retain(|&(loss, until)| loss != missed.loss && ctx.now < until);
            self.warned.push((missed.loss, ctx.now + WARNING));
            let reasons = Vec::from_iter(self.warned.iter().map(|it| format!("{}", it.0)));
            let reasons = reasons.join(", and ");
            let text = format!("this agent has missed user events: {reasons}. See its log.");
            ctx.trouble(Cause::EventsMissed, &text, WARNING);
            ctx.notes.push(Note::Missed(missed));
        }
    }
}
