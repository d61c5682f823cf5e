//! The context that the node lends to the SWIM and the Serf layer while they handle one input.
//!
//! The layers do no I/O: they change shared state and append outputs through [`Ctx`]. This file
//! covers timers, events and logs. `send.rs` sends packets, `broadcast.rs` queues gossip, and `ages.rs`
//! dates user events.

mod ages;
mod broadcast;
mod send;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::command::Reply;
use crate::api::config::Config;
use crate::api::event::Event;
use crate::api::io::{Output, Persist, PersistId, RequestId};
use crate::api::log::Log;
use crate::api::measurement::Measurement;
use crate::api::why::Cause;
use crate::base::coordinate::{Coordinate, Vivaldi};
use crate::base::identity::Interner;
use crate::base::lamport::LamportClock;
use crate::base::limits;
use crate::base::rng::{Purpose, Rng};
use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{GossipAddr, Name, Slot};
use crate::formats::snapshot::Line;
use crate::state::evidence::Evidence;
use crate::state::members::{Draw, Member, Table};
use crate::state::owed::Owed;
use crate::state::queues::Queues;
use crate::state::round_trips::RoundTrips;
use crate::state::snapshot_lines::SnapshotLines;
use crate::state::timer::Timer;
use crate::state::timers::Timers;
use crate::wire::keyring::Keyring;

pub(crate) use broadcast::IfTooLong;
pub(crate) use send::{Channel, Gossiped, Piggyback, To, Transmission};

/// The shared parts of `Node`, borrowed for one input.
pub(crate) struct Ctx<'a> {
    pub(crate) now: Time,
    pub(crate) config: &'a Config,
    pub(crate) interner: &'a Interner,
    pub(crate) table: &'a mut Table,
    pub(crate) timers: &'a mut Timers,
    pub(crate) rng: &'a mut Rng,
    pub(crate) queues: &'a mut Queues,
    pub(crate) keyring: &'a mut Keyring,
    pub(crate) coordinates: &'a mut Vivaldi,
    pub(crate) round_trips: &'a mut RoundTrips,
    pub(crate) phase: &'a mut Phase,
    /// The Lamport clock of join and leave intents.
    pub(crate) clock: &'a mut LamportClock,
    pub(crate) snapshot: &'a mut SnapshotLines,
    pub(crate) evidence: &'a mut Evidence,
    pub(crate) out: &'a mut Vec<Output>,
}

/// This node's own state as a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// The node is a member.
    #[default]
    Alive,
    /// A leave is in progress.
    Leaving,
    /// The node has left.
    Left,
}

impl Ctx<'_> {
    /// Arms a timer. Drivers rely on the next deadline being later than the time of the current
    /// input. So a deadline at or before `now` is moved to just after `now`.
    pub(crate) fn arm(&mut self, timer: Timer, at: Time) {
        self.timers.arm(timer, at.max(self.now.next()));
    }

    /// Arms a timer for `delay` from now.
    pub(crate) fn arm_in(&mut self, timer: Timer, delay: Duration) {
        self.arm(timer, self.now + delay);
    }

    /// Like [`Self::arm`], but a timer that is already armed keeps its deadline.
    pub(crate) fn arm_if_idle(&mut self, timer: Timer, at: Time) {
        self.timers.arm_if_idle(timer, at.max(self.now.next()));
    }

    /// Returns `true` unless this node is leaving or has left.
    pub(crate) fn is_member(&self) -> bool {
        *self.phase == Phase::Alive
    }

    /// Adds a line to the snapshot file, if there is one.
    pub(crate) fn append_to_snapshot(&mut self, line: &Line) {
        if self.config.serf.snapshot.is_some() {
            self.snapshot.add(line);
        }
    }

    /// Emits an event for the application.
    pub(crate) fn emit(&mut self, event: Event) {
        self.out.push(Output::Event(Box::new(event)));
    }

    /// Answers a command.
    pub(crate) fn reply(&mut self, id: RequestId, reply: Reply) {
        let reply = Box::new(reply);
        self.out.push(Output::Reply { id, reply });
    }

    pub(crate) fn log(&mut self, log: Log) {
        self.out.push(Output::Log(Box::new(log)));
    }

    /// Records a fault of this agent for `serf why` and `serf health`. The record expires after
    /// `lasts`.
    pub(crate) fn record_trouble(&mut self, cause: Cause, text: &str, lasts: Duration) {
        let member = self.config.name.clone();
        self.evidence
            .record_trouble(self.now + lasts, cause, member, text);
    }

    /// Emits a log record of level TRACE. The record is only built if that level is enabled.
    pub(crate) fn trace(&mut self, log: impl FnOnce() -> Log) {
        if self.config.trace {
            self.log(log());
        }
    }

    /// Emits a measurement for the program's metrics.
    pub(crate) fn measure(&mut self, measurement: Measurement) {
        if self.config.measure {
            self.out.push(Output::Measurement(measurement));
        }
    }

    /// Counts items that were dropped because of `limit`. Logging is rate-limited for each `what`.
    pub(crate) fn count_dropped(&mut self, what: &'static str, limit: usize, count: u64) {
        if self.queues.drops.add(what, count, self.now) {
            self.log(Log::Dropped(what, limit));
        }
    }

    /// Takes a token for one message from `budget`. If there is none, counts the message as dropped
    /// and returns `false`.
    pub(crate) fn take_one(&mut self, budget: &mut TokenBucket, what: &'static str) -> bool {
        let is_allowed = budget.take_one(self.now);
        if !is_allowed {
            self.count_dropped(what, budget.per_second() as usize, 1);
        }
        is_allowed
    }

    /// Counts a message as dropped if `is_plausible` is `false`, and returns `is_plausible`.
    /// Callers pass the result of checking the message's Lamport time (see
    /// [`LamportClock::believes`]).
    pub(crate) fn check_time(&mut self, is_plausible: bool, what: &'static str) -> bool {
        if !is_plausible {
            self.count_dropped(
                what,
                usize::try_from(limits::LAMPORT_AHEAD_MAX).unwrap_or(usize::MAX),
                1,
            );
        }
        is_plausible
    }

    /// Returns our coordinate, or `None` if coordinates are disabled.
    pub(crate) fn coordinate(&self) -> Option<Coordinate> {
        if !self.config.serf.coordinates {
            return None;
        }
        Some(*self.coordinates.own())
    }

    /// Returns the time in which the member `name` can be expected to answer.
    pub(crate) fn round_trip_to(&self, name: &Name) -> Duration {
        let slot = self.table.slot(name);
        slot.map_or_else(|| self.round_trips.recent(), |it| self.round_trips.to(it))
    }

    /// Returns the cluster size for the scaling formulas. Members that are dead or have left count
    /// until the failure detector forgets them.
    pub(crate) const fn cluster_size(&self) -> u64 {
        self.table.known() as u64
    }

    /// Draws up to `count` other live members for which `fits` returns `true`.
    pub(crate) fn draw_others(
        &mut self,
        purpose: Purpose,
        count: usize,
        fits: impl Fn(&Member) -> bool,
    ) -> Vec<Slot> {
        let me = self.table.me();
        let fits = |slot, member: &Member| slot != me && fits(member);
        Draw::live(purpose, count).among(self.table, self.rng, fits)
    }

    /// Returns `true` if the member called `name` is proven and has the address `addr`. An IPv4
    /// address matches its IPv4-mapped form.
    pub(crate) fn is_proven(&self, name: &Name, addr: GossipAddr) -> bool {
        self.table
            .named_at(name, addr)
            .is_some_and(|(_, member)| member.is_proven)
    }

    /// Emits a record for the driver to store, and returns its id.
    pub(crate) fn persist(&mut self, record: Persist) -> PersistId {
        self.queues.persists = self.queues.persists.saturating_add(1);
        let id = PersistId(self.queues.persists);
        self.out.push(Output::Persist {
            id,
            record: Box::new(record),
        });
        self.await_answer(Owed::Write(id));
        id
    }
}
