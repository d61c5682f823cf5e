//! Reports the user events that this node has missed. Serf loses events silently (U-139).
//!
//! `log/` decides which holes are losses. Such a hole is reported when the floor passes it. In a
//! quiet cluster that may never happen, so it is also reported once it has stayed open for
//! [`limits::EVENTS_KEPT_FOR`]. Events that the driver drops from its own queues are reported in the
//! same way.

use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::event::Event;
use crate::api::log::Log;
use crate::api::missed::Loss;
use crate::api::missed::Missed;
use crate::api::why::Cause;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::Time;
use crate::serf::events::log::EventLog;
use crate::state::ctx::Ctx;

/// The minimum time between two reports. The losses in between are added up.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long `serf health` warns. Most monitoring systems check at least once in that time.
const WARNING_DURATION: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Reports {
    /// The losses since the last report, with one entry per kind of loss.
    unreported: Vec<Missed>,
    next_report: Time,
    warnings: Vec<Warning>,
    deadline: Option<HoleDeadline>,
}

/// A kind of loss that `serf health` warns of.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Warning {
    loss: Loss,
    until: Time,
}

/// When to give up on the holes below a Lamport time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct HoleDeadline {
    at: Time,
    below: LamportTime,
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
                sum.first = sum.first.min(missed.first);
                sum.last = sum.last.max(missed.last);
                sum.count = sum.count.saturating_add(missed.count);
            }
            None => self.unreported.push(missed),
        }
    }

    /// Sets a deadline for the current holes. An existing deadline is kept as long as one of the
    /// holes that it covers is still open.
    pub(super) fn watch_holes(&mut self, now: Time, log: &EventLog) {
        let Some(hole) = log.losses(log.time()).next() else {
            self.deadline = None;
            return;
        };
        if self.deadline.is_none_or(|it| it.below <= hole.start) {
            self.deadline = Some(HoleDeadline {
                at: now + limits::EVENTS_KEPT_FOR,
                below: log.time(),
            });
        }
    }

    /// Reports the losses that are due. Returns when to call this again.
    pub(super) fn advance(&mut self, ctx: &mut Ctx<'_>, log: &mut EventLog) -> Option<Time> {
        if let Some(deadline) = self.deadline.take_if(|it| it.at <= ctx.now) {
            for hole in log.losses(deadline.below) {
                self.add(hole, Loss::Unavailable);
            }
            // Give up on these holes, or they would be reported again when the floor passes them.
            log.give_up(deadline.below);
            self.watch_holes(ctx.now, log);
        }
        if ctx.now >= self.next_report {
            self.flush(ctx);
        }
        if self.unreported.is_empty() {
            self.deadline.map(|it| it.at)
        } else {
            Some(self.next_report)
        }
    }

    /// Reports all recorded losses at once.
    pub(super) fn flush(&mut self, ctx: &mut Ctx<'_>) {
        for missed in core::mem::take(&mut self.unreported) {
            self.next_report = ctx.now + REPORT_INTERVAL;
            ctx.log(Log::Missed(missed));
            ctx.emit(Event::Missed(missed));
            // A slow client is no fault of this agent, whose handlers have got the events.
            if missed.loss == Loss::RpcStream {
                continue;
            }
            self.warnings
                .retain(|it| it.loss != missed.loss && ctx.now < it.until);
            self.warnings.push(Warning {
                loss: missed.loss,
                until: ctx.now + WARNING_DURATION,
            });
            // `serf health` has a single warning for missed events, so list every recent kind of
            // loss in its text.
            let reasons = Vec::from_iter(self.warnings.iter().map(|it| format!("{}", it.loss)));
            let reasons = reasons.join(", and ");
            let text = format!("this agent has missed user events: {reasons}. See its log.");
            ctx.record_trouble(Cause::EventsMissed, &text, WARNING_DURATION);
        }
    }
}
