//! Duplicate detection for queries, by Lamport time (protocol.md 2.8).

use serde::{Deserialize, Serialize};

use crate::base::lamport::{LamportClock, LamportTime};
use crate::base::limits;
use crate::base::sorted::SortedSet;
use crate::base::types::QueryId;
use crate::state::ctx::Ctx;
#[cfg(feature = "record")]
use crate::state::stable::StableSeen;

/// The queries seen at the last [`limits::SEEN_TIMES`] Lamport times.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Seen {
    clock: LamportClock,
    queries: SortedSet<(LamportTime, QueryId)>,
    /// Older queries are rejected.
    min: LamportTime,
}

impl Seen {
    /// Returns the Lamport time of the next query.
    pub(crate) const fn time(&self) -> LamportTime {
        self.clock.time()
    }

    pub(in crate::serf) const fn clock(&mut self) -> &mut LamportClock {
        &mut self.clock
    }

    /// Handles a query from a peer or from this node. Returns `false` if it is a duplicate, or if
    /// its Lamport time is too old or not plausible.
    pub(super) fn hear(&mut self, ctx: &mut Ctx<'_>, ltime: LamportTime, id: QueryId) -> bool {
        let is_plausible = self.clock.believes(ctx.now, ltime);
        if !ctx.check_time(is_plausible, "Lamport time of a query") {
            return false;
        }
        self.clock.witness(ltime);
        if ltime < self.oldest() || !self.queries.insert((ltime, id)) {
            return false;
        }
        self.forget(self.clock.window_start());
        if self.queries.len() > limits::QUERIES_SEEN_MAX
            && let Some(&(oldest, _)) = self.queries.first()
        {
            let lost = self.forget(oldest.next());
            ctx.dropped("query memory", limits::QUERIES_SEEN_MAX, lost as u64);
        }
        true
    }

    /// Drops the queries below `min`, and rejects them from now on. Returns their number.
    fn forget(&mut self, min: LamportTime) -> usize {
        let before = self.queries.len();
        while self.queries.first().is_some_and(|it| it.0 < min) {
            self.queries.pop_first();
        }
        self.raise_min(min);
        before.saturating_sub(self.queries.len())
    }

    /// Rejects queries older than `min` from now on.
    pub(super) fn raise_min(&mut self, min: LamportTime) {
        self.min = self.min.max(min);
    }

    fn oldest(&self) -> LamportTime {
        self.min.max(self.clock.window_start())
    }

    /// Returns `true` if a query would be accepted as new.
    pub(super) fn is_new(&self, ltime: LamportTime, id: QueryId) -> bool {
        ltime >= self.oldest() && !self.queries.contains(&(ltime, id))
    }

    /// Continues after an earlier run, which saw `last`. Zero means that it saw none.
    pub(in crate::serf) fn recall(&mut self, last: LamportTime) {
        self.clock.witness(last);
        if last > LamportTime(0) {
            self.raise_min(last.next());
        }
    }
}

#[cfg(feature = "record")]
impl Seen {
    /// Returns the state that survives an upgrade.
    pub(in crate::serf) fn save(&self) -> StableSeen<QueryId> {
        StableSeen {
            clock: self.time(),
            min: self.min,
            items: self.queries.iter().copied().collect(),
        }
    }

    /// Loads that state.
    pub(in crate::serf) fn load(&mut self, saved: StableSeen<QueryId>) {
        self.clock.witness(saved.clock.previous());
        let items = saved.items.into_iter().filter(|it| it.0 < saved.clock);
        self.queries.extend(items.take(limits::QUERIES_SEEN_MAX));
        self.raise_min(saved.min);
    }

    /// Returns the highest Lamport time that was delivered or is rejected.
    pub(in crate::serf) fn last(&self) -> LamportTime {
        let times = self.queries.iter().map(|it| it.0);
        times.fold(self.min.previous(), Ord::max)
    }
}
