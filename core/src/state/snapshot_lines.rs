//! Lines for the snapshot file. All parts of the node add to them, and `serf/snapshot.rs` writes
//! them at the end of the input.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::base::lamport::LamportTime;
use crate::formats::snapshot::{Line, Numbers};

/// Lines that are not written yet, and the state that is needed to skip redundant lines.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SnapshotLines {
    bytes: Vec<u8>,
    /// The clocks and the incarnation that the file will hold once `bytes` is written.
    numbers: Numbers,
    /// Set after a leave. Member changes are then no longer recorded.
    has_left: bool,
}

impl SnapshotLines {
    /// Starts with the clocks and the incarnation that the file contains.
    pub(crate) fn new(numbers: Numbers) -> Self {
        Self {
            numbers,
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
            Line::Alive(..) | Line::NotAlive(_) | Line::Failed(..) | Line::Removed(..) => {
                !self.has_left
            }
        };
        if is_news {
            // A member whose name is too long or would break the line format is left out.
            _ = line.write(&mut self.bytes);
        }
    }

    /// Lowers the stored event clock, so that the next process accepts events that this process has
    /// not handled. Appending is enough, because the last line in the file wins.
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
    pub(crate) const fn resume(&mut self) {
        self.has_left = false;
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
