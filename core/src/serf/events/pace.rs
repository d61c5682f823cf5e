//! The pace at which waiting events are delivered.
//!
//! A repair can bring more events than the driver's queues hold. So the backlog is delivered in
//! small groups, and the driver pauses the delivery while one of its readers (a handler or an RPC
//! client) is behind.
//!
//! A pause stops the delivery to all readers, and one slow reader must not block the others
//! forever. So a pause starts a *period* of [`limits::EVENTS_PAUSE_MAX`]. At its end, the node
//! measures how much the backlog has shrunk. If clearing the rest at that rate would take
//! [`limits::EVENTS_KEPT_FOR`] or longer, the node ignores pauses until the backlog is empty.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::time::Time;

/// The time between two groups.
const STEP: Duration = Duration::from_millis(1);
/// The number of periods in which a backlog must be cleared.
const PERIODS: usize =
    (limits::EVENTS_KEPT_FOR.as_secs() / limits::EVENTS_PAUSE_MAX.as_secs()) as usize;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Pace {
    next_group: Time,
    is_paused: bool,
    /// The number of events delivered in full groups since the last pause.
    released: usize,
    period: Option<Period>,
    ignores_pauses: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Period {
    end: Time,
    /// The number of events outstanding at the start of the period, plus those that bursts have
    /// added since. The progress is this number minus the current backlog.
    baseline: usize,
}

impl Pace {
    pub(super) const fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Records an event that has arrived in a burst, such as a repair. The growth of the backlog is
    /// not the reader's fault, so it does not count against the progress.
    pub(super) const fn on_burst_event(&mut self) {
        if let Some(period) = &mut self.period {
            period.baseline = period.baseline.saturating_add(1);
        }
    }

    /// Returns when the next group may be delivered. During a pause, returns the end of the period.
    pub(super) fn due(&mut self, now: Time, backlog: usize) -> Time {
        if let Some(period) = self.period.take_if(|it| it.end <= now) {
            let progress = period.baseline.saturating_sub(backlog);
            self.ignores_pauses |= progress <= backlog / PERIODS;
        }
        if !self.is_paused || backlog == 0 || self.ignores_pauses {
            return self.next_group;
        }
        // The last group has left the backlog, but the reader still has to process it. If a period
        // starts now, add that group to the baseline, so that this work counts as progress.
        let last_group = core::mem::take(&mut self.released).min(limits::EVENTS_RELEASED_PER_STEP);
        let period = self.period.get_or_insert_with(|| Period {
            end: now + limits::EVENTS_PAUSE_MAX,
            baseline: backlog.saturating_add(last_group),
        });
        self.next_group.max(period.end)
    }

    /// Returns the size of the next group. After a pause, groups grow again from a single event, so
    /// that even a slow reader shows progress within a period.
    pub(super) fn group_size(&self) -> usize {
        self.released.clamp(1, limits::EVENTS_RELEASED_PER_STEP)
    }

    /// Records the delivery of [`Self::group_size`] events. Returns when the next group is due.
    pub(super) fn on_full_group(&mut self, now: Time) -> Time {
        self.released = self.released.saturating_add(self.group_size());
        self.next_group = now + STEP;
        self.next_group
    }

    pub(super) const fn on_backlog_cleared(&mut self) {
        self.period = None;
        self.ignores_pauses = false;
    }

    /// Stops the delivery for a shutdown, by postponing the next group until long after the exit.
    pub(super) fn stop(&mut self, now: Time) {
        self.next_group = now + limits::EVENTS_KEPT_FOR;
    }
}
