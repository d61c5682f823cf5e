//! The lines of the snapshot that say which user events a host has handled.
//!
//! Serf stores only the highest Lamport time that it has delivered, and rejects everything up to it
//! after a restart. Senders share these times, so that loses events. Villein stores the mark of its
//! log, and a digest of each handled event above it:
//!
//! ```text
//! # handled: LTIME DIGEST [DIGEST OF THE NAME]
//! # attempt: LTIME DIGEST COUNT
//! # events: CLOCK MARK EXPECTED-FROM
//! event-clock: CLOCK
//! ```
//!
//! Serf skips the first three as comments. Only the last `# attempt` line counts (`serf/events/attempts.rs`),
//! and the last `# events` line. That repeats the event clock, and the record is void if the file ends on
//! another one, because Serf has then handled events that the record lacks.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use core::str::Split;

use serde::{Deserialize, Serialize};

use crate::base::lamport::{EventId, LamportTime};
use crate::base::limits;

pub(super) const HANDLED: &str = "# handled: ";
pub(super) const ATTEMPT: &str = "# attempt: ";
pub(super) const MARKS: &str = "# events: ";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventRecord {
    marks: Marks,
    /// The handled events at or above the mark. A coalescing one has the digest of its name, so
    /// that an older event of that name is still skipped after a restart.
    handled: BTreeMap<EventId, Option<u64>>,
    /// The mark stays at or above this time, because older digests were dropped for lack of room.
    overflow: LamportTime,
    attempt: Option<Attempt>,
}

/// The missed event whose handlers were the last to be cleared for their start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub(crate) id: EventId,
    /// How many processes in a row have tried it.
    pub(crate) count: u8,
}

/// The Lamport times of an `# events` line. All are 0 if there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    /// The event clock, as Serf stores it.
    pub(crate) clock: LamportTime,
    /// The next process takes the events below this time for past ones (`serf/events/past.rs`).
    pub(crate) mark: LamportTime,
    /// A missing event from this time on is a loss. It is 0 before the host's first contact.
    pub(crate) expected_from: LamportTime,
}

/// One line of the record.
pub(crate) enum RecordLine {
    Handled(EventId, Option<u64>),
    Attempt(Attempt),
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
            Self::Attempt(Attempt { id, count }) => {
                format!("{ATTEMPT}{} {:x} {count}\n", id.ltime, id.digest)
            }
            Self::Marks(it) => format!("{MARKS}{} {} {}\n", it.clock, it.mark, it.expected_from),
        };
        out.extend_from_slice(line.as_bytes());
    }

    /// Decodes a line without its newline. Returns `None` for any other line.
    pub(crate) fn read(text: &[u8]) -> Option<Self> {
        let text = core::str::from_utf8(text).ok()?;
        let time = |word: Option<&str>| word?.parse().ok().map(LamportTime);
        let digest = |word: Option<&str>| u64::from_str_radix(word?, 16).ok();
        let id = |words: &mut Split<'_, char>| {
            Some(EventId {
                ltime: time(words.next())?,
                digest: digest(words.next())?,
            })
        };
        if let Some(rest) = text.strip_prefix(HANDLED) {
            let mut words = rest.split(' ');
            return Some(Self::Handled(id(&mut words)?, digest(words.next())));
        }
        if let Some(rest) = text.strip_prefix(ATTEMPT) {
            let mut words = rest.split(' ');
            return Some(Self::Attempt(Attempt {
                id: id(&mut words)?,
                count: words.next()?.parse().ok()?,
            }));
        }
        let mut words = text.strip_prefix(MARKS)?.split(' ');
        Some(Self::Marks(Marks {
            clock: time(words.next())?,
            mark: time(words.next())?,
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
            mark: next,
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

    /// Returns the last attempt, unless its event has been handled since.
    pub(crate) const fn attempt(&self) -> Option<Attempt> {
        self.attempt
    }

    /// Returns the handled events in Lamport order, each with the digest of its name if it has one.
    pub(crate) fn handled(&self) -> impl DoubleEndedIterator<Item = (EventId, Option<u64>)> {
        self.handled.iter().map(|(&id, &name)| (id, name))
    }

    pub(crate) fn apply(&mut self, line: &RecordLine) {
        match *line {
            RecordLine::Handled(id, name) => {
                self.handled.insert(id, name);
                self.attempt.take_if(|it| it.id == id);
            }
            RecordLine::Attempt(attempt) => self.attempt = Some(attempt).filter(|it| it.count > 0),
            RecordLine::Marks(marks) => self.marks = marks,
        }
        // A digest goes only when the mark has passed it, or its event would be repeated.
        if self.handled.len() > limits::EVENTS_RECORDED_MAX
            && let Some((oldest, _)) = self.handled.pop_first()
        {
            self.overflow = oldest.ltime.next();
        }
        self.marks.mark = self.marks.mark.max(self.overflow);
        // The lines of a batch precede its `# events` line, which has their mark. So wait for that.
        if matches!(line, RecordLine::Marks(_)) {
            self.handled = self.handled.split_off(&EventId::first_at(self.marks.mark));
        }
    }

    /// Appends the whole record.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        for (id, name) in self.handled() {
            RecordLine::Handled(id, name).write(out);
        }
        if let Some(attempt) = self.attempt {
            RecordLine::Attempt(attempt).write(out);
        }
        RecordLine::Marks(self.marks).write(out);
    }
}
