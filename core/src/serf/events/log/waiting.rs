//! The events that wait for their delivery, and those that are skipped instead.

use super::blocks::Blocks;
use super::{EventLog, Logged};
use crate::base::lamport::{EventId, LamportTime};
use crate::state::digest;

impl EventLog {
    /// Returns the number of events that wait for their delivery.
    pub(crate) const fn waiting(&self) -> usize {
        self.waiting
    }

    /// Returns `true` if an event below `until` waits for its delivery.
    pub(in crate::serf::events) fn has_waiting(&self, until: LamportTime) -> bool {
        self.waiting > 0
            && self
                .range(self.waiting_from..until)
                .any(|(_, it)| it.is_waiting)
    }

    /// Returns the oldest waiting event if it is below `until`. The event stops waiting, but stays
    /// in the log.
    pub(in crate::serf::events) fn take_waiting(
        &mut self,
        until: LamportTime,
    ) -> Option<(EventId, Logged)> {
        if self.waiting == 0 {
            return None;
        }
        let mut entries = self
            .entries
            .range_mut(EventId::first_at(self.waiting_from)..);
        let (&id, entry) = entries.find(|(_, entry)| entry.is_waiting)?;
        // The next search includes this time, because more of its events may be waiting.
        self.waiting_from = id.ltime;
        if id.ltime >= until {
            return None;
        }
        entry.is_waiting = false;
        self.waiting = self.waiting.saturating_sub(1);
        let event = entry.logged(id)?;
        let name = digest::of_name(&event.fired.name);
        self.note_name(name, id.ltime, event.coalesce, true);
        Some((id, event))
    }

    /// Removes the waiting events of other members below `until`, as if they had not arrived.
    pub(in crate::serf::events) fn discard_waiting(&mut self, until: LamportTime) {
        self.entries.retain(|id, entry| {
            let is_discarded = entry.is_waiting && !entry.is_own && id.ltime < until;
            if is_discarded {
                self.waiting = self.waiting.saturating_sub(1);
                self.bytes = self.bytes.saturating_sub(entry.bytes());
            }
            !is_discarded
        });
        self.blocks = Blocks::of(self.entries.keys());
        self.prune_names();
    }

    /// Rejects the events below `floor` until [`Self::unskip`].
    pub(in crate::serf::events) fn skip(&mut self, floor: LamportTime) {
        self.temporary_floor = self.temporary_floor.max(floor);
    }

    /// Keeps a waiting event from being delivered, because it is `age` milliseconds old.
    pub(in crate::serf::events) fn skip_for_age(&mut self, id: EventId, age: u32) {
        if let Some(entry) = self.entries.get_mut(&id).filter(|it| it.is_waiting) {
            entry.is_waiting = false;
            entry.skipped_age = age;
            self.waiting = self.waiting.saturating_sub(1);
        }
    }

    /// Undoes [`Self::skip`] and [`Self::skip_for_age`] within the window. Events below the window
    /// stay skipped.
    pub(in crate::serf::events) fn unskip(&mut self) {
        let skipped = core::mem::take(&mut self.temporary_floor);
        self.raise_floor(skipped.min(self.window_start()));
        let window = EventId::first_at(self.window_start())..;
        for (id, entry) in self.entries.range_mut(window) {
            if core::mem::take(&mut entry.skipped_age) > 0 {
                entry.is_waiting = true;
                self.waiting = self.waiting.saturating_add(1);
                self.waiting_from = self.waiting_from.min(id.ltime);
            }
        }
    }
}
