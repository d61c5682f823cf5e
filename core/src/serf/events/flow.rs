//! Flow control: slows a sender down if most members cannot keep up with it. Serf has none.
//!
//! Direct sends have no acks. On a narrow link, a burst would push events out of the sender's log
//! before any member has fetched them. So the sender divides its events into *segments* of
//! [`SEGMENT_BYTES`], and asks a random sample of members to confirm each (`check.rs`).
//!
//! ```text
//! ... | being checked | possibly in flight | being filled |--> Lamport time
//! ```
//!
//! A check is over when at most half of the sample is still pending. If the newest segment fills up
//! before then, the sender accepts no further events. So while members make progress, only these
//! three segments are unconfirmed.

use serde::{Deserialize, Serialize};

use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::serf::events::check::{Check, SAMPLE};
use crate::serf::events::log::EventLog;
use crate::state::ctx::Ctx;
use crate::state::members::Member;

const SEGMENT_BYTES: usize = limits::EVENTS_KEPT_BYTES_MAX / 8;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Flow {
    /// The cost of the events in the segment that is being filled.
    segment_bytes: usize,
    segment_start: LamportTime,
    pub(super) check: Check,
    /// The size of the sample. HashiCorp's agents count towards it, although they are not asked.
    drawn: usize,
}

impl Flow {
    /// Returns `true` if another event can be accepted.
    pub(super) const fn has_room(&self) -> bool {
        self.segment_bytes < SEGMENT_BYTES
    }

    pub(super) const fn on_sent(&mut self, bytes: usize) {
        self.segment_bytes = self.segment_bytes.saturating_add(bytes);
    }

    /// Ends a check that is over, starts the next one if it is due, and asks the pending members
    /// again. Returns when to call this again.
    pub(super) fn advance(
        &mut self,
        ctx: &mut Ctx<'_>,
        log: &EventLog,
        query_clock: LamportTime,
    ) -> Option<Time> {
        self.check.expire(ctx);
        if self.check.pending() <= self.drawn / 2 {
            self.check.end();
            if !self.has_room() {
                self.end_segment(ctx, log);
            }
        }
        self.check.ask(ctx, log, query_clock)
    }

    /// Begins a new segment. The one that has just filled up may still be in flight, so this checks
    /// the previous one.
    fn end_segment(&mut self, ctx: &mut Ctx<'_>, log: &EventLog) {
        let range = self.check.range.end.max(log.mark())..self.segment_start;
        self.segment_start = log.time();
        self.segment_bytes = 0;
        let count = if range.is_empty() { 0 } else { SAMPLE };
        let mut sample = ctx.draw_others(Purpose::PushPullPeer, count, |it| it.is_proven);
        self.drawn = sample.len();
        // HashiCorp's agents cannot answer. They count as members that keep up, so that a slow
        // minority of Villein agents does not slow the sender down.
        let answers = |it: &Member| it.may_be_villein(ctx.config.wire);
        sample.retain(|&slot| ctx.table.find(slot).is_some_and(answers));
        self.check = Check::new(ctx, range, sample, 1);
    }
}
