//! The gossip queue of queries, which drops a query that has ended (U-150).
//!
//! A member cannot tell the age of a query, and runs its handler whenever it arrives. In Serf, the query
//! of a host that is cut off or frozen stays queued, and runs everywhere when that host returns.
//!
//! # Invariants
//!
//! - A query is dropped at most one gossip interval after its [`lifetime`], before the next input can
//!   send it. The time of a pause counts.
//! - A backlog alone drops nothing: the lifetime does not pass while gossip to live members has no room
//!   for all queries, unless this node is cut off.

use alloc::boxed::Box;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::Config;
use crate::base::limits;
use crate::base::scale::ceil_log10;
use crate::base::time::Time;
use crate::state::broadcasts::{Broadcasts, Preference, Subject};
use crate::state::members::Table;
use crate::wire::Query;

/// Returns the default timeout of a query (protocol.md 2.8). Like the time that gossip needs to
/// reach all members, it grows with the logarithm of their number.
pub(crate) fn default_timeout(config: &Config, table: &Table) -> Duration {
    let members = table.live().len() as u64;
    let scale = ceil_log10(members.saturating_add(1)).max(1);
    let intervals = config.serf.query_timeout_mult.saturating_mul(scale);
    config.swim.gossip_interval.saturating_mul(intervals)
}

/// Returns how long a query may wait to be sent. An asker that wants no responses can choose a tiny
/// timeout, and its query must still spread.
pub(crate) fn lifetime(config: &Config, table: &Table, query: &Query) -> Duration {
    query.timeout.max(default_timeout(config, table))
}

/// The end of a query's lifetime, as a value of [`QueryQueue::clock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Expiry(Duration);

/// Queries never replace each other.
impl Subject for Expiry {
    type Topics = ();

    fn newest(&self, _: &()) -> Option<u32> {
        None
    }

    fn set_newest(&self, _: &mut (), _: Option<u32>) {}
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct QueryQueue {
    pub(crate) broadcasts: Broadcasts<Expiry>,
    /// The total time that queries have spent behind other gossip.
    backlogged: Duration,
    /// Limits the searches for expired queries, because each visits the whole queue.
    next_search: Time,
}

impl QueryQueue {
    pub(super) fn new() -> Self {
        Self {
            broadcasts: Broadcasts::new(Preference::Oldest, limits::EVENTS_QUEUED_MAX),
            backlogged: Duration::ZERO,
            next_search: Time::ZERO,
        }
    }

    /// Returns the time that has counted towards lifetimes so far.
    fn clock(&self, now: Time) -> Duration {
        now.since(Time::ZERO).saturating_sub(self.backlogged)
    }

    /// Queues a query. Returns `false` if the queue was full, and has dropped one.
    pub(super) fn push(&mut self, now: Time, lifetime: Duration, bytes: Box<[u8]>) -> bool {
        let expiry = Expiry(self.clock(now).saturating_add(lifetime));
        self.broadcasts.push(expiry, bytes, None)
    }

    /// Records a gossip round in which the packet to a live member had no room for all queries.
    pub(crate) const fn on_backlog(&mut self, gossip_interval: Duration) {
        self.backlogged = self.backlogged.saturating_add(gossip_interval);
    }

    /// Drops the expired queries. Called at the start of every input.
    pub(crate) fn expire(&mut self, now: Time, gossip_interval: Duration) {
        if self.is_empty() || now < self.next_search {
            return;
        }
        self.next_search = now + gossip_interval;
        let clock = self.clock(now);
        self.broadcasts.invalidate_if(|expiry, _| expiry.0 < clock);
    }

    pub(crate) fn len(&self) -> usize {
        self.broadcasts.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.broadcasts.is_empty()
    }
}
