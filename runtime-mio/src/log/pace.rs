//! Rate limits for log lines. A flood of lines must not fill the disk, but in normal use every line
//! is written.
//!
//! A line that exceeds the limit is held back for at most one second. Further lines of its kind are
//! only counted, and the held-back line reports their number.

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::fmt;
use std::hash::BuildHasher;
use std::mem::Discriminant;
use std::panic::Location;

use villein_core::log::{Level, Log};
use villein_core::types::Name;

use crate::limits::MEMBER_LINES_PER_MINUTE_MAX;

/// A group of log lines with a common rate limit, whatever names and numbers they contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A record type of the core. Records about dropped items have one kind per type of item.
    Core(Discriminant<Log>, &'static str),
    /// Lines from one call site in the driver.
    Place(&'static Location<'static>),
    /// Events that a slow client has missed.
    MissedEvent,
}

impl Kind {
    /// The kind of a record.
    pub fn of(log: &Log) -> Self {
        let item = match log {
            Log::Dropped(what, _) => what,
            _ => "",
        };
        Self::Core(std::mem::discriminant(log), item)
    }
}

/// A rate limit for one kind of line: the refill per second and the size of a burst.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    per_second: u32,
    at_once: u32,
}

impl Pace {
    /// Warnings and errors. Ten of a kind are enough to understand the problem.
    const COMPLAINT: Self = Self {
        per_second: 1,
        at_once: 10,
    };
    /// Lines that others can cause at will. One minute's worth may be written at once.
    pub const CAUSED: Self = Self {
        per_second: 1,
        at_once: 60,
    };
    /// Connecting clients. Upstream logs each one, and a script may connect 10 times per second for
    /// a minute.
    pub const VISIT: Self = Self {
        per_second: 1,
        at_once: 600,
    };
    /// Cluster activity. The limit is above what a cluster can gossip with upstream's
    /// configuration.
    const NEWS: Self = Self {
        per_second: 100,
        at_once: 6_000,
    };
    /// Member changes. All members of a large cluster may change at once, and each change is a
    /// line. The burst has a limit because anybody can invent members.
    const CHANGE: Self = Self {
        per_second: 100,
        at_once: 100_000,
    };

    /// Returns the rate limit for the driver's own lines of this level.
    pub const fn of_level(level: Level) -> Self {
        match level {
            Level::Trace | Level::Debug | Level::Info => Self::NEWS,
            Level::Warn | Level::Err => Self::COMPLAINT,
        }
    }

    /// Returns this pace, with the kind of all lines from the caller's place in the code.
    #[track_caller]
    pub const fn here(self) -> (Kind, Self) {
        (Kind::Place(Location::caller()), self)
    }

    /// Returns the rate limit for a log record of the core.
    pub const fn of(log: &Log) -> Self {
        match log.level() {
            Level::Info => Self::CHANGE,
            Level::Trace | Level::Debug if matches!(log, Log::StreamFrom(_)) => Self::CAUSED,
            level => Self::of_level(level),
        }
    }
}

/// A line that is held back, and the number of further lines that it stands for.
#[derive(Debug)]
struct Held {
    level: Level,
    text: String,
    more: u64,
}

/// A token bucket for the lines of one kind and pace.
#[derive(Debug)]
struct Bucket {
    kind: Kind,
    pace: Pace,
    /// Lines that may be written now.
    room: u32,
    /// The second in which `room` was last updated.
    second: i64,
    /// Boxed, because the unused bytes of a `None` would keep data of the stack, such as a key.
    held: Option<Box<Held>>,
}

/// Counts the lines about each member in the current minute. Members whose names have the same hash
/// share a counter, so there are at most 65,536 counters.
#[derive(Debug, Default)]
struct Repeats {
    hasher: RandomState,
    minute: i64,
    lines: HashMap<u16, u8>,
}

impl Repeats {
    /// Counts a line. Returns `true` if there are too many about this member in the current minute.
    fn count(&mut self, member: &Name, second: i64) -> bool {
        let minute = second.div_euclid(60);
        if minute != self.minute {
            self.minute = minute;
            self.lines = HashMap::new();
        }
        let [first, second, ..] = self.hasher.hash_one(member).to_ne_bytes();
        let lines = self
            .lines
            .entry(u16::from_ne_bytes([first, second]))
            .or_default();
        *lines = lines.saturating_add(1);
        *lines > MEMBER_LINES_PER_MINUTE_MAX
    }
}

/// Token buckets for all kinds seen so far, which are at most as many as places that write lines.
#[derive(Debug, Default)]
pub(crate) struct Paces {
    buckets: Vec<Bucket>,
    repeats: Repeats,
    /// Number of lines that are held back.
    held: usize,
}

impl Paces {
    /// Returns the kind and pace of a log record of the core. A member that changes again and again
    /// gets a slower pace, because anybody can invent one.
    pub(crate) fn of(&mut self, log: &Log, second: i64) -> (Kind, Pace) {
        let pace = match changed_member(log) {
            Some(member) if self.repeats.count(member, second) => Pace::COMPLAINT,
            _ => Pace::of(log),
        };
        (Kind::of(log), pace)
    }

    /// Returns `true` if a line must be written now. Otherwise it is held back or only counted. The
    /// line stands for `count` lines of its kind. `second` is the wall-clock time.
    pub(crate) fn take(
        &mut self,
        (kind, pace): (Kind, Pace),
        second: i64,
        level: Level,
        count: u64,
        text: fmt::Arguments<'_>,
    ) -> bool {
        let bucket = self.bucket(kind, pace, second);
        match &mut bucket.held {
            Some(held) => held.more = held.more.saturating_add(count),
            None if bucket.room > 0 => {
                bucket.room -= 1;
                return true;
            }
            None => {
                bucket.held = Some(Box::new(Held {
                    level,
                    text: text.to_string(),
                    more: count.saturating_sub(1),
                }));
                self.held += 1;
            }
        }
        false
    }

    /// Returns `true` if a line of this kind would be written at once.
    pub(crate) fn has_room(&mut self, (kind, pace): (Kind, Pace), second: i64) -> bool {
        let bucket = self.bucket(kind, pace, second);
        bucket.room > 0 && bucket.held.is_none()
    }

    /// Returns `true` if any line is held back.
    pub(crate) const fn is_holding(&self) -> bool {
        self.held > 0
    }

    /// Returns the next held-back line whose delay has ended, or any of them if `all` is set. The
    /// result has the level, the text and the number of further lines that it stands for.
    pub(crate) fn release(&mut self, second: i64, all: bool) -> Option<(Level, String, u64)> {
        if self.held == 0 {
            return None;
        }
        let mut holding = self
            .buckets
            .iter_mut()
            .filter(|bucket| bucket.held.is_some());
        let held = holding.find_map(|bucket| {
            bucket.refill(second);
            if bucket.room == 0 && !all {
                return None;
            }
            bucket.room = bucket.room.saturating_sub(1);
            bucket.held.take()
        })?;
        self.held -= 1;
        Some((held.level, held.text, held.more))
    }

    /// Returns the bucket of a kind and pace, refilled up to `second`.
    fn bucket(&mut self, kind: Kind, pace: Pace, second: i64) -> &mut Bucket {
        let is_it = |bucket: &Bucket| (bucket.kind, bucket.pace) == (kind, pace);
        let at = self.buckets.iter().position(is_it).unwrap_or_else(|| {
            self.buckets.push(Bucket {
                kind,
                pace,
                room: pace.at_once,
                second,
                held: None,
            });
            self.buckets.len() - 1
        });
        let bucket = &mut self.buckets[at];
        bucket.refill(second);
        bucket
    }
}

impl Bucket {
    /// Adds the tokens of the time since the last call. A clock that was set back adds none.
    fn refill(&mut self, second: i64) {
        let passed = u32::try_from(second.saturating_sub(self.second).max(0)).unwrap_or(u32::MAX);
        self.second = second;
        self.room = self
            .room
            .saturating_add(passed.saturating_mul(self.pace.per_second))
            .min(self.pace.at_once);
    }
}

/// Returns the member that a record about a change names.
const fn changed_member(log: &Log) -> Option<&Name> {
    match log {
        Log::MemberJoin(name, _)
        | Log::MemberLeave(name, _)
        | Log::MemberLeaveForced(name, _)
        | Log::MemberFailed(name, _)
        | Log::MemberUpdate(name)
        | Log::MemberReap(name)
        | Log::MemberReapForced(name, _)
        | Log::NameMoved(name, _)
        | Log::Suspect(name)
        | Log::MarkFailed(name, _)
        | Log::MarkGone(name) => Some(name),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIND: (Kind, Pace) = (
        Kind::MissedEvent,
        Pace {
            per_second: 1,
            at_once: 3,
        },
    );

    fn take(paces: &mut Paces, second: i64, count: u64) -> bool {
        paces.take(KIND, second, Level::Warn, count, format_args!("line"))
    }

    #[test]
    fn a_few_lines_are_written_at_once_and_then_one_a_second() {
        let mut paces = Paces::default();
        let written: Vec<usize> = (100..105)
            .map(|second| (0..50).filter(|_| take(&mut paces, second, 1)).count())
            .collect();
        assert_eq!(
            written,
            [3, 0, 0, 0, 0],
            "then those that wait have precedence"
        );
        assert_eq!(
            paces.release(104, false),
            Some((Level::Warn, "line".to_owned(), 5 * 50 - 3 - 1))
        );
        assert!(!paces.is_holding());
        assert!(take(&mut paces, 104, 1), "quiet seconds have made room");
    }

    #[test]
    fn what_waits_comes_in_the_next_second_and_counts_what_it_stands_for() {
        let mut paces = Paces::default();
        for _ in 0..3 {
            assert!(take(&mut paces, 7, 1));
        }
        assert!(!paces.is_holding() && !take(&mut paces, 7, 5) && paces.is_holding());
        assert_eq!(paces.release(7, false), None, "it is too soon");
        assert!(!take(&mut paces, 7, 2));
        assert_eq!(
            paces.release(8, false),
            Some((Level::Warn, "line".to_owned(), 6))
        );
        assert_eq!((paces.release(8, false), paces.is_holding()), (None, false));
    }

    #[test]
    fn everything_goes_at_the_end() {
        let mut paces = Paces::default();
        for _ in 0..5 {
            take(&mut paces, 7, 1);
        }
        assert_eq!(
            paces.release(7, true),
            Some((Level::Warn, "line".to_owned(), 1))
        );
        assert_eq!(paces.release(7, true), None);
    }

    #[test]
    fn kinds_do_not_wait_for_each_other_and_a_clock_that_is_set_back_makes_no_room() {
        let mut paces = Paces::default();
        let there = (Kind::Place(Location::caller()), KIND.1);
        for second in [9, 8, 7] {
            assert!(take(&mut paces, second, 1));
        }
        assert!(!paces.has_room(KIND, 6) && paces.has_room(there, 6));
        assert!(paces.has_room(KIND, 7));
    }

    #[test]
    fn each_change_in_a_large_cluster_is_a_line_and_a_flood_of_them_is_not() {
        let mut paces = Paces::default();
        let log = Log::SeedsGone;
        let mut take = |second| {
            let kind = (Kind::of(&log), Pace::of(&log));
            paces.take(kind, second, Level::Info, 1, format_args!("{log}"))
        };
        assert!((0..100_000).all(|_| take(1)));
        assert_eq!((0..100_000).filter(|_| take(1)).count(), 0);
    }

    #[test]
    fn each_thing_that_is_dropped_is_a_kind_of_its_own() {
        assert_ne!(
            Kind::of(&Log::Dropped("one", 1)),
            Kind::of(&Log::Dropped("other", 1))
        );
        assert_eq!(
            Kind::of(&Log::Dropped("one", 1)),
            Kind::of(&Log::Dropped("one", 2))
        );
    }
}
