//! Lines for the snapshot file. All parts of the node add to them, and `serf/persistence/snapshot.rs` writes
//! them at the end of the input.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::io::PersistId;
use crate::base::lamport::{EventId, LamportTime};
use crate::formats::event_record::{Attempt, EventRecord, Marks, RecordLine};
use crate::formats::snapshot::{Line, Numbers};

/// Lines that are not written yet, and the state that is needed to skip redundant lines.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SnapshotLines {
    bytes: Vec<u8>,
    /// The clocks and the incarnation that the file will hold once `bytes` is written.
    numbers: Numbers,
    /// The record of handled user events. Its newest lines may still be in `handled`.
    events: EventRecord,
    /// The lines about handled events that wait for [`Self::commit_events`].
    handled: Vec<u8>,
    /// Set if the file must be rewritten, because appending cannot bring it up to date.
    pub(crate) needs_rewrite: bool,
    /// Set from a write error until the file is being rewritten. New lines are discarded meanwhile.
    pub(crate) is_failing: bool,
    /// How far the line of the last [`Self::add_attempt`] has got.
    pub(crate) attempt_line: Progress,
    /// Set after a leave. Member changes are then no longer recorded.
    has_left: bool,
    /// The Lamport time of the last user event that this process has sent.
    pub(crate) own_event: LamportTime,
    /// The same for queries.
    pub(crate) own_query: LamportTime,
}

/// How far a line has got on its way to the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Progress {
    Added,
    /// It is part of this write.
    Writing(PersistId),
    #[default]
    Durable,
}

impl SnapshotLines {
    /// Starts with what the file contains.
    pub(crate) fn new(numbers: Numbers, events: EventRecord) -> Self {
        Self {
            numbers,
            events,
            ..Self::default()
        }
    }

    /// Adds a line. Skips a clock or incarnation that has not increased. Once this node's leave is
    /// recorded, also skips member changes and further leaves.
    pub(crate) fn add(&mut self, line: &Line) {
        let numbers = &mut self.numbers;
        let is_news = match *line {
            Line::Clock(time) => raise(&mut numbers.clock, time),
            Line::EventClock(time) => raise(&mut numbers.event_clock, time),
            Line::QueryClock(time) => raise(&mut numbers.query_clock, time),
            Line::Incarnation(incarnation) => raise(&mut numbers.incarnation, incarnation),
            Line::Leave => !core::mem::replace(&mut self.has_left, true),
            Line::Alive(..)
            | Line::NotAlive(_)
            | Line::Failed(..)
            | Line::Expires(..)
            | Line::Removed(..)
            | Line::Alone(_) => !self.has_left,
        };
        if is_news {
            // A member whose name is too long or would break the line format is left out.
            _ = line.write(&mut self.bytes);
        }
    }

    pub(crate) const fn events(&self) -> &EventRecord {
        &self.events
    }

    /// Records a handled event. `name` is the digest of its name if it coalesces.
    pub(crate) fn add_handled(&mut self, id: EventId, name: Option<u64>) {
        let line = RecordLine::Handled(id, name);
        self.events.apply(&line);
        line.write(&mut self.handled);
    }

    /// Records an attempt at a missed event.
    pub(crate) fn add_attempt(&mut self, attempt: Attempt) {
        let line = RecordLine::Attempt(attempt);
        self.events.apply(&line);
        line.write(&mut self.bytes);
        self.attempt_line = Progress::Added;
    }

    pub(crate) const fn event_mark(&self) -> LamportTime {
        self.events.marks().mark
    }

    /// Returns `true` if [`Self::commit_events`] has anything to write.
    pub(crate) fn has_event_news(&self, mark: LamportTime, expected_from: LamportTime) -> bool {
        let marks = self.events.marks();
        !self.handled.is_empty() || mark > marks.mark || expected_from != marks.expected_from
    }

    /// Adds the lines about the events that were handled since the last call, and their marks.
    pub(crate) fn commit_events(&mut self, mark: LamportTime, expected_from: LamportTime) {
        let newest = self.events.handled().next_back().map(|(id, _)| id.ltime);
        let clock = newest.unwrap_or_default().max(mark.previous());
        self.events.apply(&RecordLine::Marks(Marks {
            clock: clock.max(self.numbers.event_clock),
            mark,
            expected_from,
        }));
        self.bytes.extend(core::mem::take(&mut self.handled));
        RecordLine::Marks(self.events.marks()).write(&mut self.bytes);
        self.add(&Line::EventClock(clock));
    }

    /// Returns `true` if written `lines` are only about the queries of other members, and about their events
    /// after the time `acted_on`.
    pub(crate) fn concern_only_others(&self, lines: &[u8], acted_on: LamportTime) -> bool {
        let mut lines = lines
            .split(|&byte| byte == b'\n')
            .filter(|it| !it.is_empty());
        lines.all(|text| match (RecordLine::read(text), Line::read(text)) {
            (Some(RecordLine::Handled(id, _)), _) => id.ltime > acted_on.max(self.own_event),
            (Some(RecordLine::Marks(_)), _) | (None, Ok(Some(Line::EventClock(_)))) => true,
            (None, Ok(Some(Line::QueryClock(ltime)))) => ltime > self.own_query,
            (Some(RecordLine::Attempt(_)) | None, _) => false,
        })
    }

    /// Removes and returns the lines.
    pub(crate) fn take(&mut self) -> Vec<u8> {
        core::mem::take(&mut self.bytes)
    }

    /// Returns the number of bytes that wait to be written.
    pub(crate) const fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) const fn numbers(&self) -> Numbers {
        self.numbers
    }

    pub(crate) const fn has_left(&self) -> bool {
        self.has_left
    }

    /// Resumes the recording of member changes after a rejoin.
    pub(crate) fn resume(&mut self) {
        self.has_left = false;
        // The line of the leave may have cleared the record of events.
        self.needs_rewrite |= self.events.is_valid(self.numbers.event_clock);
    }
}

/// Raises `last` to `next`. Returns `true` if `last` has changed.
fn raise<T: PartialOrd>(last: &mut T, next: T) -> bool {
    let is_higher = next > *last;
    if is_higher {
        *last = next;
    }
    is_higher
}
