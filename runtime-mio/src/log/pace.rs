//! Rate limits for log lines. A flood of lines must not fill the disk, but in normal use every line
//! is written.
//!
//! Each [`RateLimit`] has a token bucket, and a line costs one token. The first line that finds the
//! bucket empty is held back until the next second refills it. Further lines of its kind are only
//! counted, and the held-back line reports their number. So a flood is never dropped silently.
//!
//! A `RateLimit` identifies a bucket, and its `Pace` is the size and refill rate of that bucket. A
//! *record* is a `Log` value of the core, and *upstream* is HashiCorp's Serf.
//!
//! All times here are seconds of the wall clock, which can be set back.

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::fmt;
use std::hash::BuildHasher;
use std::mem::Discriminant;
use std::panic::Location;

use villein_core::{Level, Log, Name};

use crate::limits::MEMBER_LINES_PER_MINUTE_MAX;

/// The token bucket that a line is charged to. Lines share one if both fields are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimit {
    /// The group of lines.
    pub kind: Kind,
    /// How many of them may be written.
    pub pace: Pace,
}

/// A group of log lines with a common rate limit, whatever names and numbers they contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A record type of the core. Records about dropped items have one kind per type of item.
    Core(Discriminant<Log>, &'static str),
    /// Lines from one call site in the driver.
    CallSite(&'static Location<'static>),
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

/// The size of a token bucket, and how fast it refills.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    per_second: u32,
    burst: u32,
}

impl Pace {
    /// Warnings and errors. Ten of a kind are enough to understand the problem.
    const WARNING: Self = Self {
        per_second: 1,
        burst: 10,
    };
    /// Lines that others can cause at will. One minute's worth may be written at once.
    pub const PEER_TRIGGERED: Self = Self {
        per_second: 1,
        burst: 60,
    };
    /// Connecting clients. Upstream logs each one, and a script may connect 10 times per second for
    /// a minute.
    pub const CONNECTION: Self = Self {
        per_second: 1,
        burst: 600,
    };
    /// Cluster activity. The limit is above what a cluster can gossip with upstream's
    /// configuration.
    const ACTIVITY: Self = Self {
        per_second: 100,
        burst: 6_000,
    };
    /// Member changes, and the core's other records of level INFO. All members of a large cluster
    /// may change at once, and each change is a line. The burst has a limit because anybody can
    /// invent members.
    const MEMBER_CHANGE: Self = Self {
        per_second: 100,
        burst: 100_000,
    };

    /// Returns the pace for the driver's own lines of this level.
    pub const fn of_level(level: Level) -> Self {
        match level {
            Level::Trace | Level::Debug | Level::Info => Self::ACTIVITY,
            Level::Warn | Level::Err => Self::WARNING,
        }
    }

    /// Returns the limit with this pace for all lines from the caller's call site.
    #[track_caller]
    pub const fn here(self) -> RateLimit {
        RateLimit {
            kind: Kind::CallSite(Location::caller()),
            pace: self,
        }
    }

    /// Returns the pace for a log record of the core. All records of level INFO get that of member
    /// changes, even those about something else. `StreamFrom` reports an incoming TCP connection,
    /// which any peer can cause.
    pub const fn of(log: &Log) -> Self {
        match log.level() {
            Level::Info => Self::MEMBER_CHANGE,
            Level::Trace | Level::Debug if matches!(log, Log::StreamFrom(_)) => {
                Self::PEER_TRIGGERED
            }
            level => Self::of_level(level),
        }
    }
}

/// A line that is held back.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct HeldLine {
    pub(super) level: Level,
    pub(super) text: String,
    /// The number of further lines that it stands for.
    pub(super) more: u64,
}

/// The token bucket of one limit.
#[derive(Debug)]
struct Bucket {
    limit: RateLimit,
    /// The number of lines that may be written now.
    tokens: u32,
    refilled_at: i64,
    /// Boxed, so that `None` is just a null pointer. An inline `None` has uninitialised bytes, and
    /// moving the bucket to the heap would copy whatever the stack held there, such as a removed
    /// encryption key, which would then stay in memory.
    held: Option<Box<HeldLine>>,
}

/// Counts the lines about each member in the current minute. Members whose names have the same hash
/// share a counter, so there are at most 65,536 counters.
#[derive(Debug, Default)]
struct LinesPerMember {
    hasher: RandomState,
    minute: i64,
    lines: HashMap<u16, u8>,
}

impl LinesPerMember {
    /// Counts a line. Returns `true` if there are too many about this member in the current minute.
    fn count(&mut self, member: &Name, second: i64) -> bool {
        let minute = second.div_euclid(60);
        if minute != self.minute {
            self.minute = minute;
            self.lines = HashMap::new();
        }
        let [low, high, ..] = self.hasher.hash_one(member).to_ne_bytes();
        let lines = self
            .lines
            .entry(u16::from_ne_bytes([low, high]))
            .or_default();
        *lines = lines.saturating_add(1);
        *lines > MEMBER_LINES_PER_MINUTE_MAX
    }
}

/// The token buckets of all limits seen so far. Their number is bounded, because a limit depends
/// only on the call site or record type, and never on what a peer sends.
#[derive(Debug, Default)]
pub(super) struct Limiter {
    buckets: Vec<Bucket>,
    lines_per_member: LinesPerMember,
    /// The number of buckets that hold a line back.
    held_lines: usize,
}

impl Limiter {
    /// Returns the limit for a log record of the core. If it reports a change of a member (see
    /// `changed_member`) that has had too many such lines in this minute, it gets the slow pace of
    /// warnings. Anybody can invent a member and make it flap.
    pub(super) fn limit_for(&mut self, log: &Log, now: i64) -> RateLimit {
        let pace = match changed_member(log) {
            Some(member) if self.lines_per_member.count(member, now) => Pace::WARNING,
            _ => Pace::of(log),
        };
        RateLimit {
            kind: Kind::of(log),
            pace,
        }
    }

    /// Returns `true` if a line must be written now. Otherwise it is held back or only counted.
    ///
    /// `count` is the number of occurrences that the line reports. It is 1, except where the daemon
    /// logs one line for several events or query records that it has dropped for a slow RPC client.
    pub(super) fn admit(
        &mut self,
        limit: RateLimit,
        now: i64,
        level: Level,
        count: u64,
        text: fmt::Arguments<'_>,
    ) -> bool {
        let bucket = self.bucket(limit, now);
        if let Some(held) = &mut bucket.held {
            held.more = held.more.saturating_add(count);
            return false;
        }
        if bucket.tokens > 0 {
            bucket.tokens -= 1;
            return true;
        }
        bucket.held = Some(Box::new(HeldLine {
            level,
            text: text.to_string(),
            more: count.saturating_sub(1),
        }));
        self.held_lines += 1;
        false
    }

    /// Returns `true` if a line with this limit would be written at once.
    pub(super) fn has_room(&mut self, limit: RateLimit, now: i64) -> bool {
        let bucket = self.bucket(limit, now);
        bucket.tokens > 0 && bucket.held.is_none()
    }

    /// Returns `true` if any line is held back.
    pub(super) const fn is_holding(&self) -> bool {
        self.held_lines > 0
    }

    /// Returns the next held-back line whose bucket has a token again, or any of them if `all` is set.
    pub(super) fn release(&mut self, now: i64, all: bool) -> Option<HeldLine> {
        for bucket in &mut self.buckets {
            if bucket.held.is_none() {
                continue;
            }
            bucket.refill(now);
            if bucket.tokens > 0 || all {
                bucket.tokens = bucket.tokens.saturating_sub(1);
                self.held_lines -= 1;
                return bucket.held.take().map(|held| *held);
            }
        }
        None
    }

    /// Returns the bucket of a limit, refilled up to `now`. A new one is full.
    fn bucket(&mut self, limit: RateLimit, now: i64) -> &mut Bucket {
        let index = match self.buckets.iter().position(|bucket| bucket.limit == limit) {
            Some(index) => index,
            None => {
                self.buckets.push(Bucket {
                    limit,
                    tokens: limit.pace.burst,
                    refilled_at: now,
                    held: None,
                });
                self.buckets.len() - 1
            }
        };
        let bucket = &mut self.buckets[index];
        bucket.refill(now);
        bucket
    }
}

impl Bucket {
    /// Adds the tokens of the time since the last call. A clock that was set back adds none.
    fn refill(&mut self, now: i64) {
        let Pace { per_second, burst } = self.limit.pace;
        let seconds = now.saturating_sub(self.refilled_at).max(0);
        let added = u32::try_from(seconds)
            .unwrap_or(u32::MAX)
            .saturating_mul(per_second);
        self.tokens = self.tokens.saturating_add(added).min(burst);
        self.refilled_at = now;
    }
}

/// Returns the member's name if the record reports a change of one member, such as a join, a leave
/// or a suspicion. Only these records count towards the limit per member.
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

    const LIMIT: RateLimit = RateLimit {
        kind: Kind::MissedEvent,
        pace: Pace {
            per_second: 1,
            burst: 3,
        },
    };

    fn held(more: u64) -> HeldLine {
        HeldLine {
            level: Level::Warn,
            text: "line".to_owned(),
            more,
        }
    }

    fn take(limiter: &mut Limiter, second: i64, count: u64) -> bool {
        limiter.admit(LIMIT, second, Level::Warn, count, format_args!("line"))
    }

    #[test]
    fn a_few_lines_are_written_at_once_and_then_one_a_second() {
        let mut limiter = Limiter::default();
        let written: Vec<usize> = (100..105)
            .map(|second| (0..50).filter(|_| take(&mut limiter, second, 1)).count())
            .collect();
        assert_eq!(
            written,
            [3, 0, 0, 0, 0],
            "then those that wait have precedence"
        );
        assert_eq!(limiter.release(104, false), Some(held(5 * 50 - 3 - 1)));
        assert!(!limiter.is_holding());
        assert!(take(&mut limiter, 104, 1), "quiet seconds have made room");
    }

    #[test]
    fn what_waits_comes_in_the_next_second_and_counts_what_it_stands_for() {
        let mut limiter = Limiter::default();
        for _ in 0..3 {
            assert!(take(&mut limiter, 7, 1));
        }
        assert!(!limiter.is_holding() && !take(&mut limiter, 7, 5) && limiter.is_holding());
        assert_eq!(limiter.release(7, false), None, "it is too soon");
        assert!(!take(&mut limiter, 7, 2));
        assert_eq!(limiter.release(8, false), Some(held(6)));
        assert_eq!(
            (limiter.release(8, false), limiter.is_holding()),
            (None, false)
        );
    }

    #[test]
    fn everything_goes_at_the_end() {
        let mut limiter = Limiter::default();
        for _ in 0..5 {
            take(&mut limiter, 7, 1);
        }
        assert_eq!(limiter.release(7, true), Some(held(1)));
        assert_eq!(limiter.release(7, true), None);
    }

    #[test]
    fn kinds_do_not_wait_for_each_other_and_a_clock_that_is_set_back_makes_no_room() {
        let mut limiter = Limiter::default();
        let there = LIMIT.pace.here();
        for second in [9, 8, 7] {
            assert!(take(&mut limiter, second, 1));
        }
        assert!(!limiter.has_room(LIMIT, 6) && limiter.has_room(there, 6));
        assert!(limiter.has_room(LIMIT, 7));
    }

    #[test]
    fn each_change_in_a_large_cluster_is_a_line_and_a_flood_of_them_is_not() {
        let mut limiter = Limiter::default();
        let log = Log::SeedsGone;
        let mut take = |second| {
            let limit = RateLimit {
                kind: Kind::of(&log),
                pace: Pace::of(&log),
            };
            limiter.admit(limit, second, Level::Info, 1, format_args!("{log}"))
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
