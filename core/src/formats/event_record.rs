//! The lines of the snapshot that say which user events a host has handled.
//!
//! Serf stores only the highest Lamport time that it has delivered, and rejects everything up to it
//! after a restart. Senders share these times, so that loses events. Villein stores the floor of its
//! log, and a digest of each handled event above it:
//!
//! ```text
//! # handled: LTIME DIGEST [DIGEST OF THE NAME]
//! # events: CLOCK FLOOR EXPECTED-FROM
//! event-clock: CLOCK
//! ```
//!
//! Serf and older releases skip the first two as comments. The last `# events` line counts. It
//! repeats the event clock, and the record is void if the file ends on another one, because an older
//! program has then handled events that the record lacks.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::base::lamport::{EventId, LamportTime};
use crate::base::limits;

pub(super) const HANDLED: &str = "# handled: ";
pub(super) const MARKS: &str = "# events: ";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventRecord {
    marks: Marks,
    /// The handled events at or above the floor. A coalescing one has the digest of its name, so
    /// that an older event of that name is still skipped after a restart.
    handled: BTreeMap<EventId, Option<u64>>,
    /// The floor stays at or above this time, because older digests were dropped for lack of room.
    overflow: LamportTime,
}

/// The Lamport times of an `# events` line. All are 0 if there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    /// The event clock, as Serf stores it.
    pub(crate) clock: LamportTime,
    /// The next process rejects all events below this time.
    pub(crate) floor: LamportTime,
    /// A missing event from this time on is a loss. It is 0 before the host's first contact.
    pub(crate) expected_from: LamportTime,
}

/// One line of the record.
pub(crate) enum RecordLine {
    Handled(EventId, Option<u64>),
    Marks(Marks),
}

impl RecordLine {
    /// Appends the line with its newline.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let line = match *self {
            Self::Handled(id, None) => format!("{HANDLED}{} {:x}\n", id.ltime, id.digest),
            Self::Handled(id, Some(name)) => {
                format!("{HANDLED}{} {:x} {name:x}\n", id.ltime, id.digest)
            }
            Self::Marks(it) => format!("{MARKS}{} {} {}\n", it.clock, it.floor, it.expected_from),
        };
        out.extend_from_slice(line.as_bytes());
    }

    /// Decodes a line without its newline. Returns `None` for any other line.
    pub(crate) fn read(text: &[u8]) -> Option<Self> {
        let text = core::str::from_utf8(text).ok()?;
        let time = |word: Option<&str>| word?.parse().ok().map(LamportTime);
        let digest = |word: Option<&str>| u64::from_str_radix(word?, 16).ok();
        if let Some(rest) = text.strip_prefix(HANDLED) {
            let mut words = rest.split(' ');
            let id = EventId {
                ltime: time(words.next())?,
                digest: digest(words.next())?,
            };
            return Some(Self::Handled(id, digest(words.next())));
        }
        let mut words = text.strip_prefix(MARKS)?.split(' ');
        Some(Self::Marks(Marks {
            clock: time(words.next())?,
            floor: time(words.next())?,
            expected_from: time(words.next())?,
        }))
    }
}

impl EventRecord {
    /// Returns what a program that stores only the event `clock` means by it.
    pub(crate) fn up_to(clock: LamportTime) -> Self {
        // Serf stores no clock before its first event, even if it has joined after many.
        let next = if clock.0 == 0 { clock } else { clock.next() };
        let marks = Marks {
            clock,
            floor: next,
            expected_from: next,
        };
        Self {
            marks,
            ..Self::default()
        }
    }

    /// Returns `true` if the record applies to a file that ends on this event clock.
    pub(crate) fn is_valid(&self, clock: LamportTime) -> bool {
        self.marks != Marks::default() && self.marks.clock == clock
    }

    pub(crate) const fn marks(&self) -> Marks {
        self.marks
    }

    /// Returns the handled events in Lamport order, each with the digest of its name if it has one.
    pub(crate) fn handled(&self) -> impl DoubleEndedIterator<Item = (EventId, Option<u64>)> {
        self.handled.iter().map(|(&id, &name)| (id, name))
    }

    pub(crate) fn apply(&mut self, line: &RecordLine) {
        match *line {
            RecordLine::Handled(id, name) => _ = self.handled.insert(id, name),
            RecordLine::Marks(marks) => self.marks = marks,
        }
        // A digest goes only when the floor has passed it, or its event would be repeated.
        if self.handled.len() > limits::EVENTS_RECORDED_MAX
            && let Some((oldest, _)) = self.handled.pop_first()
        {
            self.overflow = oldest.ltime.next();
        }
        self.marks.floor = self.marks.floor.max(self.overflow);
        // The lines of a batch precede its marks, which may lower the floor. So wait for those.
        if matches!(line, RecordLine::Marks(_)) {
            self.handled = self.handled.split_off(&EventId::first_at(self.marks.floor));
        }
    }

    /// Takes back that the events with these Lamport times were handled.
    pub(crate) fn retract(&mut self, times: &[LamportTime]) {
        self.handled
            .retain(|id, _| times.binary_search(&id.ltime).is_err());
        if let Some(first) = times.first() {
            self.marks.clock = self.marks.clock.min(first.previous());
        }
    }

    /// Appends the whole record.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        for (id, name) in self.handled() {
            RecordLine::Handled(id, name).write(out);
        }
        RecordLine::Marks(self.marks).write(out);
    }
}
