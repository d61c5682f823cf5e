//! What one host has handled, reported and skipped, across its processes.
//!
//! A process *continues* the previous one if it starts from the snapshot that that one has left. It
//! then owes the events that its predecessors have not handled, and must not repeat the others.
//! Which events a process may and must skip follows the table of past events in
//! docs/reference/events.md.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use villein_core::internal::limits::SEEN_TIMES;
use villein_core::{Command, Log, Loss, Missed, Name, Node, RequestId, RetryJoin, Time, UserEvent};

use crate::check::mismatch::{WrongDelivery, WrongReport};
use crate::world::deliveries::accepted::{Accepted, EventId, unnoticed_jumps};
use crate::world::deliveries::groups::FurtherGroups;
use crate::world::state::WorldState;

/// The event clock of a process that has seen no event.
const BLANK_CLOCK: u64 = 1;

/// One host. A `Time` is a true time, and a plain number a Lamport time.
#[derive(Default)]
pub(super) struct Receiver {
    pub(super) handled: BTreeMap<EventId, Handled>,
    /// The Lamport times that it has reported as missed.
    reported: Vec<RangeInclusive<u64>>,
    /// When the first process of those that continue each other had its first contact.
    joined_at: Option<Time>,
    /// Its event clock after that contact. It cannot tell that an event from there on was sent earlier,
    /// on the other side of a partition.
    joined_clock: Option<u64>,
    skip: Skip,
    /// It may skip the events that were sent before this time, whatever their Lamport time.
    skips_before: Option<Time>,
    /// The same, because a late dial has found a group that tells no ages.
    skips_group_before: Option<Time>,
    /// The past events that it may skip because its first attempt of retry-join has found a further
    /// group after a restart. Each is a Lamport time, with the time at which the event was accepted.
    pub(super) past_of_groups: BTreeSet<(u64, Time)>,
    /// The highest event clock of any process at `joined_at`. Even a replay goes back only one window
    /// from there.
    pub(super) cluster_clock: u64,
    /// The snapshot that the last process has left.
    left_snapshot: Vec<u8>,
    pub(super) process: Process,
}

/// What a host must remember of an event that it has handled.
#[derive(Clone, Copy)]
pub(super) enum Handled {
    /// It last handled it at this time, and must not do so again.
    At(Time),
    /// It is allowed to have forgotten that.
    MayRepeat,
}

/// The host may skip the events below this Lamport time, because of what it did at this moment.
#[derive(Clone, Copy, Default)]
struct Skip {
    below: u64,
    at: Time,
}

/// Why a host may leave out an event.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Skipped {
    SentBefore,
    /// It was sent later, by a member whose clock was behind.
    LooksOlder,
    /// A late dial has found it in a group that tells no ages.
    WithoutAge,
}

/// The current or last process of a host.
#[derive(Default)]
pub(super) struct Process {
    pub(super) started_at: Time,
    /// Set if its snapshot tells which events it has missed.
    pub(super) has_history: bool,
    pub(super) has_contact: bool,
    /// Set if all other processes listed its name at its start, and none has forgotten it.
    pub(super) was_known: bool,
    /// The events that it has sent or handled, and so can pass on.
    pub(super) held: BTreeSet<EventId>,
    inherited: Inherited,
    pub(super) groups: FurtherGroups,
    pub(super) first_attempt: FirstAttempt,
    /// Its event clock after the last input.
    pub(super) clock: u64,
    /// It must skip the events of others below this Lamport time.
    must_skip: u64,
    /// The running joins of operators.
    pub(super) joins: BTreeMap<RequestId, JoinKind>,
    /// Set during a join that began before the first contact.
    is_in_first_join: bool,
    /// Set if its last attempt of retry-join began without contact, snapshot or replay.
    pub(super) last_attempt_skips: bool,
    /// Set once a member that tells no ages of events has appeared after the first contact. It is
    /// tracked only while `last_attempt_skips` is set.
    pub(super) has_new_member_without_ages: bool,
    /// The highest Lamport time that it has handled of each name.
    newest: BTreeMap<Box<[u8]>, u64>,
}

/// What the host was allowed to skip before a process started. If the first attempt of a process with a
/// snapshot fails, it may skip no more than that.
#[derive(Default)]
struct Inherited {
    skip: Skip,
    past_of_groups: BTreeSet<(u64, Time)>,
}

/// The first join attempt of a process.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum FirstAttempt {
    /// It is running, or has not begun.
    #[default]
    Pending,
    /// It has succeeded, but a target may still be resolving.
    Succeeded,
    /// It has completed at this time. Only late dials can follow.
    Completed(Time),
    /// It has failed, or a leave has ended it.
    Failed,
}

/// What the join of an operator does with past events.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum JoinKind {
    Skipping,
    Replaying,
}

impl Process {
    pub(super) fn has_join(&self, kind: JoinKind) -> bool {
        self.joins.values().any(|&running| running == kind)
    }

    /// Returns the node's retry-join, if that decides about past events. With a snapshot, only its
    /// first attempt does.
    fn deciding_retry_join<'n>(&self, node: &'n Node) -> Option<&'n RetryJoin> {
        if self.has_history && self.first_attempt != FirstAttempt::Pending {
            return None;
        }
        node.config().serf.retry_join.as_ref()
    }

    /// Ends the wait for the targets of a first attempt that has succeeded.
    fn close_attempt(&mut self, result: FirstAttempt) {
        if self.first_attempt == FirstAttempt::Succeeded {
            self.first_attempt = result;
        }
    }

    /// Returns `true` if it had seen no event before the current input.
    pub(super) const fn is_blank(&self) -> bool {
        self.clock <= BLANK_CLOCK
    }
}

/// Returns `true` if the agent's setting `replay`, or that of a retry-join, asks for past events.
pub(super) fn wants_replay(replay: bool, retry_join: Option<&RetryJoin>) -> bool {
    replay || retry_join.is_some_and(|retry| retry.replay)
}

/// The side that has opened a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Inbound,
    Outbound,
}

impl Receiver {
    /// Records the start of a process with this event clock, from this snapshot file.
    pub(super) fn start(
        &mut self,
        now: Time,
        clock: u64,
        former_members: BTreeSet<Name>,
        snapshot: &[u8],
    ) {
        let mut process = Process {
            started_at: now,
            has_history: !former_members.is_empty() || clock > BLANK_CLOCK,
            groups: FurtherGroups::new(former_members),
            clock,
            ..Process::default()
        };
        let continues = process.has_history && self.left_snapshot == snapshot;
        if !continues {
            for handled in self.handled.values_mut() {
                *handled = Handled::MayRepeat;
            }
            // The snapshot of another host or program may be from any time.
            self.joined_at = if process.has_history {
                Some(Time::ZERO)
            } else {
                None
            };
            self.joined_clock = None;
            self.cluster_clock = 0;
            self.skips_before = None;
            self.skips_group_before = None;
            self.past_of_groups.clear();
            self.skip = Skip {
                below: process.clock,
                at: now,
            };
        }
        process.inherited = Inherited {
            skip: self.skip,
            past_of_groups: self.past_of_groups.clone(),
        };
        self.process = process;
    }

    /// Records the end of a process. Its snapshot has the events that were handled until `saved_until`.
    pub(super) fn end(&mut self, snapshot: &[u8], saved_until: Time) {
        self.left_snapshot = snapshot.to_vec();
        for handled in self.handled.values_mut() {
            if matches!(*handled, Handled::At(at) if at > saved_until) {
                *handled = Handled::MayRepeat;
            }
        }
    }

    pub(super) fn on_command(&mut self, id: RequestId, command: &Command) {
        if let Command::Join { replay, .. } = command {
            let kind = if *replay {
                JoinKind::Replaying
            } else {
                JoinKind::Skipping
            };
            self.process.joins.insert(id, kind);
        } else if *command == Command::Leave {
            self.allow_missed();
        } else if *command == Command::Rejoin {
            // An attempt that the leave has ended never logs its completion.
            self.process.close_attempt(FirstAttempt::Failed);
        }
    }

    pub(super) fn on_log(&mut self, now: Time, log: &Log) {
        match log {
            Log::RetryJoin(replay) => {
                let process = &mut self.process;
                process.last_attempt_skips =
                    !replay && !process.has_contact && !process.has_history;
            }
            Log::Joining(..) => self.process.is_in_first_join = !self.process.has_contact,
            Log::Joined(_) => self.end_join(FirstAttempt::Succeeded),
            Log::JoinFailed(_) => self.end_join(FirstAttempt::Failed),
            Log::JoinCompleted(_) => self.process.close_attempt(FirstAttempt::Completed(now)),
            // Retry-join can fail after another kind of join has succeeded.
            Log::RetryJoinFailed(..) => self.process.close_attempt(FirstAttempt::Failed),
            _ => {}
        }
    }

    /// A move ends all joins. A first attempt that is still running has then reached no member, so a
    /// process with a snapshot handles the events that it has missed.
    pub(super) fn before_move(&mut self) {
        self.process.joins.clear();
        self.allow_missed();
    }

    /// Lets a process with a snapshot handle the events that it missed before its start.
    const fn allow_missed(&mut self) {
        if self.process.has_history {
            self.process.must_skip = 0;
        }
    }

    /// Handles the end of a join. One that has succeeded may have reached only this process, so
    /// the missed events are required only after a first attempt that has failed.
    fn end_join(&mut self, result: FirstAttempt) {
        self.allow_missed();
        let process = &mut self.process;
        if process.first_attempt != FirstAttempt::Pending {
            return;
        }
        process.first_attempt = result;
        if result == FirstAttempt::Failed && process.has_history && process.joins.is_empty() {
            self.skip = process.inherited.skip;
            self.past_of_groups = process.inherited.past_of_groups.clone();
        }
    }

    /// Updates which events may and must be skipped, after bytes that may have ended a push/pull.
    /// `clock` is the event clock after that push/pull, and `replay` the agent's setting.
    pub(super) fn after_stream(
        &mut self,
        now: Time,
        node: &Node,
        clock: u64,
        replay: bool,
        direction: Direction,
    ) {
        let process = &mut self.process;
        let is_first_contact = node.has_contact() && !process.has_contact;
        if is_first_contact {
            process.has_contact = true;
            if self.joined_at.is_none() {
                self.joined_at = Some(now);
                self.joined_clock = Some(clock);
            }
        }
        let is_outbound = direction == Direction::Outbound;
        let retry_join = process.deciding_retry_join(node);
        let wants_replay = wants_replay(replay, retry_join);
        // These two rows of the table skip past events without an operator's command.
        let skips_by_itself = !process.has_history || retry_join.is_some();
        let has_skipping_join = process.has_join(JoinKind::Skipping);
        let skips_past = !wants_replay && (skips_by_itself || has_skipping_join);

        // It *may* skip up to its new clock. Until its first join has shown it any event, that also holds
        // for later exchanges of that join.
        let has_seen_nothing = process.is_in_first_join && is_outbound && process.is_blank();
        if (skips_past && (is_first_contact || has_seen_nothing))
            || (is_outbound && has_skipping_join)
        {
            self.skip = Skip {
                below: clock,
                at: now,
            };
        }
        if skips_past && is_first_contact && !process.has_history {
            self.skips_before = Some(process.started_at);
        }
        // A late dial of retry-join skips all events of a new group that tells no ages. The outputs do
        // not tell that dial from the later streams of this host. So only the events from before the first
        // contact are excused, and the loss of a newer one is noticed. The dial need not advance the clock,
        // which the first peer may have done already.
        let may_be_late_dial = skips_past && process.last_attempt_skips && is_outbound;
        if may_be_late_dial && process.has_new_member_without_ages {
            self.skips_group_before = self.joined_at;
        }
        if has_seen_nothing && !process.has_history {
            self.cluster_clock = self.cluster_clock.max(clock);
        }

        // It *must* skip only at a first contact that is not another member's join, because only the
        // joining side skips. A member that already knew it does not join it.
        let is_own_contact = is_first_contact && (is_outbound || process.was_known);
        if process.has_join(JoinKind::Replaying) {
            process.must_skip = 0;
        } else if is_own_contact && skips_by_itself && !wants_replay && clock > process.clock {
            process.must_skip = clock;
        }
    }

    /// Records and checks a delivery.
    pub(super) fn on_event(
        &mut self,
        now: Time,
        event: &UserEvent,
        node: &Node,
    ) -> Result<(), WrongDelivery> {
        let id = EventId::of(event);
        let process = &mut self.process;
        // A process holds its own events from the moment at which it accepts them.
        let is_own = !process.held.insert(id.clone());
        let is_past = !is_own && id.ltime < process.must_skip;
        let newest = process.newest.entry(id.name.clone()).or_default();
        let coalesces = event.coalesce && node.config().serf.coalesce.is_some();
        let is_outdated = coalesces && id.ltime < *newest;
        *newest = id.ltime.max(*newest);
        if let Some(Handled::At(_)) = self.handled.insert(id, Handled::At(now)) {
            Err(WrongDelivery::Repeated)
        } else if is_outdated || is_past {
            Err(WrongDelivery::MustSkip)
        } else {
            Ok(())
        }
    }

    /// Records and checks a report of missed events.
    pub(super) fn on_report(
        &mut self,
        now: Time,
        missed: &Missed,
        accepted: &Accepted,
    ) -> Result<(), WrongReport> {
        let times = missed.first.0..=missed.last.0;
        self.reported.push(times.clone());
        let joined_at = self.joined_at.unwrap_or(now);
        let mut unhandled = 0;
        let mut since_join = 0;
        for (id, acceptance) in accepted.with_times(times) {
            if !self.remembers(id) {
                unhandled += 1;
                let looks_newer = self.joined_clock.is_some_and(|clock| id.ltime >= clock);
                since_join += u64::from(acceptance.at >= joined_at || looks_newer);
            }
        }
        let remembered = accepted.kept_since(now).max(missed.first.0)..=missed.last.0;
        if missed.count > unhandled {
            Err(WrongReport::NotMissed)
        } else if missed.count > since_join {
            Err(WrongReport::SentBeforeJoin)
        } else if missed.loss == Loss::Forgotten && accepted.with_times(remembered).next().is_some()
        {
            Err(WrongReport::StillRemembered)
        } else {
            Ok(())
        }
    }

    /// Returns `true` if it has handled an event, and is not allowed to have forgotten that.
    pub(super) fn remembers(&self, id: &EventId) -> bool {
        matches!(self.handled.get(id), Some(Handled::At(_)))
    }

    /// Returns the number of Lamport times between the handled events before and after `id`.
    pub(super) fn gap_around(&self, id: &EventId) -> u64 {
        let before = self.handled.range(..id).next_back();
        let after = self.handled.range(id..).next();
        let start = before.map_or(0, |(it, _)| it.ltime + 1);
        after.map_or(u64::MAX, |(it, _)| it.ltime.saturating_sub(start))
    }

    /// Returns a Lamport time below which [`Self::skips`] excuses every event.
    pub(super) fn skips_below(&self) -> u64 {
        self.skip.below.max(self.replay_start())
    }

    /// Returns the Lamport time to which a replay at the first contact has gone back.
    fn replay_start(&self) -> u64 {
        if self.joined_at.is_none() {
            return 0;
        }
        self.cluster_clock
            .min(self.process.clock)
            .saturating_sub(SEEN_TIMES)
    }

    pub(super) fn has_reported(&self, ltime: u64) -> bool {
        self.reported.iter().any(|it| it.contains(&ltime))
    }

    /// Returns why the host may leave out an event that was accepted `at` this time, if it may.
    pub(super) fn skips(&self, world: WorldState<'_>, ltime: u64, at: Time) -> Option<Skipped> {
        if self
            .skips_before
            .is_some_and(|start| at < start || at < start + unnoticed_jumps(world, at))
        {
            return Some(Skipped::SentBefore);
        }
        if self.past_of_groups.contains(&(ltime, at)) {
            return Some(Skipped::SentBefore);
        }
        let skipped_at = if ltime < self.skip.below {
            self.skip.at
        } else if ltime < self.replay_start() {
            self.joined_at?
        } else if self.skips_group_before.is_some_and(|contact| at < contact) {
            return Some(Skipped::WithoutAge);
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
