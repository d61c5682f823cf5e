//! What one host has handled, reported and skipped, across its processes.
//!
//! A process *continues* the previous one if it starts from the snapshot that that one has left. It
//! then owes the events that its predecessors have not handled, and must not repeat the others.
//! Which events a process may and must skip follows the table of past events in
//! docs/reference/events.md.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use villein_core::limits::SEEN_TIMES;
use villein_core::{Command, Log, Loss, Missed, Node, RequestId, UserEvent};

use crate::world::deliveries::accepted::{Accepted, EventId};

/// A crash may repeat the events of this last stretch of time, in nanoseconds.
const REPEATED_AFTER_CRASH: u64 = 1_000_000_000;

#[derive(Default)]
pub(super) struct Receiver {
    /// When each event was last handled, or `None` if the host is allowed to have forgotten that.
    pub(super) handled: BTreeMap<EventId, Option<u64>>,
    /// The Lamport times that it has reported as missed.
    reported: Vec<RangeInclusive<u64>>,
    /// When the first process of those that continue each other had its first contact.
    joined_at: Option<u64>,
    skip: Skip,
    /// The highest event clock of any process at `joined_at`. Even a replay goes back only one window
    /// from there.
    pub(super) past: u64,
    /// The snapshot that the last process has left.
    left_snapshot: Vec<u8>,
    pub(super) process: Process,
}

/// The host may skip the events below this Lamport time, because of what it did at this moment.
#[derive(Clone, Copy, Default)]
struct Skip {
    below: u64,
    at: u64,
}

/// Why a host may leave out an event.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Skipped {
    SentBefore,
    /// It was sent later, by a member whose clock was behind.
    LooksOlder,
}

/// The current or last process of a host.
#[derive(Default)]
pub(super) struct Process {
    /// Set if its snapshot tells which events it has missed.
    pub(super) has_history: bool,
    pub(super) has_contact: bool,
    /// Set if all other processes listed its name at its start, and none has forgotten it.
    pub(super) was_known: bool,
    /// The events that it has sent or handled, and so can pass on.
    pub(super) held: BTreeSet<EventId>,
    /// What the host was allowed to skip before this process started.
    inherited_skip: Skip,
    /// Set once its first join attempt has ended.
    has_tried_join: bool,
    /// Its event clock after the last input.
    pub(super) clock: u64,
    /// It must skip the events of others below this Lamport time.
    must_skip: u64,
    /// The running joins of operators, and whether they replay.
    pub(super) joins: BTreeMap<RequestId, bool>,
    /// Set during a join that began before the first contact.
    is_in_first_join: bool,
    /// The highest Lamport time that it has handled of each name.
    newest: BTreeMap<Box<[u8]>, u64>,
}

/// The side that has opened a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Inbound,
    Outbound,
}

impl Receiver {
    /// Records the start of a process with this event clock, from this snapshot file.
    pub(super) fn start(&mut self, now: u64, clock: u64, has_members: bool, snapshot: &[u8]) {
        let mut process = Process {
            has_history: has_members || clock > 1,
            clock,
            ..Process::default()
        };
        let continues = process.has_history && self.left_snapshot == snapshot;
        if !continues {
            self.handled.values_mut().for_each(|at| *at = None);
            // The snapshot of another host or program may be from any time.
            self.joined_at = process.has_history.then_some(0);
            self.past = 0;
            self.skip = Skip {
                below: process.clock,
                at: now,
            };
        }
        process.inherited_skip = self.skip;
        self.process = process;
    }

    /// Records the end of a process. Its snapshot has the events that were handled until `saved_at`.
    pub(super) fn end(&mut self, snapshot: &[u8], saved_at: u64) {
        self.left_snapshot = snapshot.to_vec();
        for at in self.handled.values_mut() {
            *at = at.filter(|&at| at <= saved_at);
        }
    }

    /// Returns the time until which the snapshot is complete after a crash at `now`.
    pub(super) const fn saved_before_crash(now: u64) -> u64 {
        now.saturating_sub(REPEATED_AFTER_CRASH)
    }

    pub(super) fn on_command(&mut self, id: RequestId, command: &Command) {
        if let Command::Join { replay, .. } = command {
            self.process.joins.insert(id, *replay);
        } else if *command == Command::Leave {
            self.allow_missed();
        }
    }

    pub(super) fn on_log(&mut self, log: &Log) {
        match log {
            Log::Joining(..) => self.process.is_in_first_join = !self.process.has_contact,
            Log::Joined(_) => self.end_join(false),
            Log::JoinFailed(_) => self.end_join(true),
            _ => {}
        }
    }

    /// Lets a process with a snapshot handle the events that it missed before its start.
    const fn allow_missed(&mut self) {
        if self.process.has_history {
            self.process.must_skip = 0;
        }
    }

    /// Handles the end of a join. One that has succeeded may have reached only this process, so
    /// the missed events are required only after a first attempt that has failed.
    fn end_join(&mut self, has_failed: bool) {
        self.allow_missed();
        let process = &mut self.process;
        let is_first = !std::mem::replace(&mut process.has_tried_join, true);
        if is_first && has_failed && process.has_history && process.joins.is_empty() {
            self.skip = process.inherited_skip;
        }
    }

    /// Updates which events may and must be skipped, after bytes that may have ended a push/pull.
    pub(super) fn after_stream(&mut self, now: u64, node: &Node, replay: bool, side: Direction) {
        let process = &mut self.process;
        let (before, clock) = (process.clock, node.stats().event_time.0);
        let is_first = node.has_contact() && !std::mem::replace(&mut process.has_contact, true);
        if is_first {
            self.joined_at.get_or_insert(now);
        }
        let counts = !(process.has_history && process.has_tried_join);
        let retry = node.config().serf.retry_join.as_ref().filter(|_| counts);
        let is_outbound = side == Direction::Outbound;
        let operator = |replay| process.joins.values().any(|&it| it == replay);
        let skips = !replay
            && !retry.is_some_and(|retry| retry.replay)
            && (!process.has_history || retry.is_some() || operator(false));
        let is_blank = process.is_in_first_join && is_outbound && before <= 1;
        if (skips && (is_first || is_blank)) || (is_outbound && operator(false)) {
            self.skip = Skip {
                below: clock,
                at: now,
            };
        }
        if is_blank && !process.has_history {
            self.past = self.past.max(clock);
        }
        let is_ours = is_outbound || process.was_known;
        let is_sure = !process.has_history || retry.is_some();
        if operator(true) {
            process.must_skip = 0;
        } else if skips && is_first && is_ours && is_sure && clock > before {
            process.must_skip = clock;
        }
    }

    /// Records a delivery. Returns what is wrong with it.
    pub(super) fn on_event(
        &mut self,
        now: u64,
        event: &UserEvent,
        node: &Node,
    ) -> Option<&'static str> {
        let (id, process) = (EventId::of(event), &mut self.process);
        let is_own = !process.held.insert(id.clone());
        let newest = process.newest.entry(id.name.clone()).or_default();
        let coalesces = event.coalesce && node.config().serf.coalesce.is_some();
        let is_outdated = coalesces && id.ltime < *newest;
        *newest = id.ltime.max(*newest);
        let is_past = !is_own && id.ltime < process.must_skip;
        if self.handled.insert(id, Some(now)).flatten().is_some() {
            Some("which it had handled before its restart")
        } else if is_outdated || is_past {
            Some("which it had to skip")
        } else {
            None
        }
    }

    /// Records a report of missed events. Returns what is wrong with it.
    pub(super) fn on_report(
        &mut self,
        now: u64,
        missed: &Missed,
        accepted: &Accepted,
    ) -> Option<&'static str> {
        let times = missed.first.0..=missed.last.0;
        self.reported.push(times.clone());
        let unhandled = accepted
            .at(times)
            .filter(|(id, _)| self.handled.get(id).copied().flatten().is_none());
        let unhandled = Vec::from_iter(unhandled);
        let joined_at = self.joined_at.unwrap_or(now);
        let lost = unhandled.iter().filter(|(_, it)| it.at >= joined_at);
        let kept = accepted.kept_since(now).max(missed.first.0)..=missed.last.0;
        if missed.count > unhandled.len() as u64 {
            Some("although it has handled some of them, or nobody has sent them")
        } else if missed.count > lost.count() as u64 {
            Some("although some of them were sent before it joined")
        } else if missed.loss == Loss::Forgotten && accepted.at(kept).next().is_some() {
            Some("although the members must still remember some of them")
        } else {
            None
        }
    }

    pub(super) fn has_reported(&self, ltime: u64) -> bool {
        self.reported.iter().any(|it| it.contains(&ltime))
    }

    /// Returns why the host may leave out an event that was accepted `at` this time, if it may.
    pub(super) fn skips(&self, ltime: u64, at: u64) -> Option<Skipped> {
        let skipped_at = if ltime < self.skip.below {
            self.skip.at
        } else if ltime.saturating_add(SEEN_TIMES) < self.past.min(self.process.clock) {
            self.joined_at?
        } else {
            return None;
        };
        if at <= skipped_at {
            Some(Skipped::SentBefore)
        } else {
            Some(Skipped::LooksOlder)
        }
    }
}
