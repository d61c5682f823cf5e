//! The pace at which waiting events are delivered.
//!
//! A repair can bring more events than the program's queues hold, so they leave in small groups,
//! and not while a reader is behind. That delays the other readers too. So pauses are ignored if the
//! backlog shrinks too slowly to be worked off before the log forgets it. To measure that rate for a
//! slow reader, the groups start with a single event after each pause.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::time::Time;

/// The time between two groups.
const STEP: Duration = Duration::from_millis(1);
/// The periods of [`limits::EVENTS_PAUSE_MAX`] in which a backlog must be worked off.
const PERIODS: usize =
    (limits::EVENTS_KEPT_FOR.as_secs() / limits::EVENTS_PAUSE_MAX.as_secs()) as usize;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Pace {
    next: Time,
    is_paused: bool,
    /// The number of events that have left since the last pause.
    released: usize,
    /// The end of the current period, and the backlog with which it would show no progress.
    period: Option<(Time, usize)>,
    ignores_pauses: bool,
}

impl Pace {
    pub(super) const fn pause(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Records that a repair has added an event to the backlog, which is not the reader's fault.
    pub(super) const fn on_repaired(&mut self) {
        if let Some((_, before)) = &mut self.period {
            *before = before.saturating_add(1);
        }
    }

    /// Returns when the next group of the `waiting` events may leave.
    pub(super) fn due(&mut self, now: Time, waiting: usize) -> Time {
        if let Some((_, before)) = self.period.take_if(|it| it.0 <= now) {
            self.ignores_pauses |= before.saturating_sub(waiting) <= waiting / PERIODS;
        }
        if !self.is_paused || waiting == 0 || self.ignores_pauses {
            return self.next;
        }
        // The reader still has to work off the last group, which counts as progress.
        let last = core::mem::take(&mut self.released).min(limits::EVENTS_RELEASED_PER_STEP);
        let period = (now + limits::EVENTS_PAUSE_MAX, waiting.saturating_add(last));
        self.next.max(self.period.get_or_insert(period).0)
    }

    /// Returns the size of the next group.
    pub(super) fn group(&self) -> usize {
        self.released.clamp(1, limits::EVENTS_RELEASED_PER_STEP)
    }

    /// Records that a group has left. Returns when the next one may, if it was full.
    pub(super) fn on_group(&mut self, now: Time, is_full: bool, waiting: usize) -> Option<Time> {
        if waiting == 0 {
            (self.period, self.ignores_pauses) = (None, false);
        }
        if is_full {
            self.released = self.released.saturating_add(self.group());
            self.next = now + STEP;
        }
        is_full.then_some(self.next)
    }

    /// Delivers nothing more, because the process ends.
    pub(super) fn stop(&mut self, now: Time) {
        self.next = now + limits::EVENTS_KEPT_FOR;
    }
}
