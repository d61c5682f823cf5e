//! Lines for the snapshot file. All parts of the node add to them, and `serf/snapshot.rs` writes
//! them at the end of the input.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::base::lamport::LamportTime;
use crate::formats::snapshot::{Line, Numbers};

/// Lines that are not written yet, and what they and the file say already.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SnapshotLines {
    bytes: Vec<u8>,
    numbers: Numbers,
    /// Set after a leave. Member changes are then no longer recorded.
    has_left: bool,
}

impl SnapshotLines {
    /// Starts with the numbers that the file contains.
    pub(crate) fn new(numbers: Numbers) -> Self {
        Self {
            numbers,
            ..Self::default()
        }
    }

    /// Adds a line, unless it is a number that is not higher than the last one, or a member change
    /// after a leave. A name that does not fit into a line is left out.
    pub(crate) fn add(&mut self, line: &Line) {
        let numbers = &mut self.numbers;
        let is_news = match *line {
            Line::Clock(time) => raise(&mut numbers.clock, time),
            Line::EventClock(time) => raise(&mut numbers.event_clock, time),
            Line::QueryClock(time) => raise(&mut numbers.query_clock, time),
            Line::Incarnation(incarnation) => raise(&mut numbers.incarnation, incarnation),
            Line::Leave => !core::mem::replace(&mut self.has_left, true),
            Line::Alive(..) | Line::NotAlive(_) | Line::Failed(..) => !self.has_left,
        };
        if is_news {
            _ = line.write(&mut self.bytes);
        }
    }

    /// Sets the event clock back. The last line in the file counts.
    pub(crate) fn rewind_events(&mut self, time: LamportTime) {
        if time < self.numbers.event_clock {
            self.numbers.event_clock = time;
            _ = Line::EventClock(time).write(&mut self.bytes);
        }
    }

    /// Removes and returns the lines.
    pub(crate) fn take(&mut self) -> Vec<u8> {
        core::mem::take(&mut self.bytes)
    }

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
    pub(crate) const fn resume(&mut self) {
        self.has_left = false;
    }
}

/// Sets `last` to `next` if that is higher, and returns `true` if it was.
fn raise<T: PartialOrd>(last: &mut T, next: T) -> bool {
    let is_higher = next > *last;
    if is_higher {
        *last = next;
    }
    is_higher
}
