//! The request and the answer with which a member fetches user events from another, on a stream.
//!
//! The request has digests of what the member remembers. The answer has the events of the ranges
//! that differ, oldest first, up to the size of a page. So neither side keeps state for the other,
//! and a request that finds no difference costs a few kilobytes.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::serf::events::log::{EventLog, Logged, cost};
use crate::state::ctx::Ctx;
use crate::wire::native::fields;

/// Bytes that a request counts for besides its answer, for the work of comparing digests.
const REQUEST_BYTES: usize = 32 << 10;

/// The events that a member has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Wanted {
    since: LamportTime,
    /// The end and the digest of consecutive ranges.
    ranges: Vec<(LamportTime, u64)>,
    /// The time since its first contact, if it does not know which events are older than that.
    age: Option<Duration>,
}

/// Events that it may lack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Page {
    /// The events below this time are beyond the limits of the sender's memory.
    pub(super) forgotten: LamportTime,
    /// The event clock at that first contact, or 0.
    pub(super) contact: LamportTime,
    /// The sender's event clock.
    pub(super) clock: LamportTime,
    /// Where the next page begins, if there is one.
    pub(super) next: Option<LamportTime>,
    /// The events in Lamport order. They are decoded one by one, which bounds the memory.
    #[serde(with = "fields::bytes")]
    events: Box<[u8]>,
}

impl Wanted {
    /// Describes the events of a log from `since` on.
    pub(super) fn new(now: Time, log: &EventLog, since: LamportTime) -> Self {
        let since = since.max(log.floor());
        let ranges = log.divide(since, limits::FETCH_RANGES_MAX);
        let age = log.blank_contact().map(|at| now.since(at));
        Self { since, ranges, age }
    }

    /// Returns the answer. It is empty and makes no progress if the `budget` of bytes is used up.
    pub(super) fn answer(
        &self,
        ctx: &mut Ctx<'_>,
        log: &EventLog,
        budget: &mut TokenBucket,
    ) -> Page {
        let (mut events, mut next) = (Vec::new(), Some(self.since));
        let mut contact = LamportTime(0);
        if budget.left(ctx.now) < limits::FETCH_PAGE_BYTES {
            let limit = budget.per_second() as usize;
            ctx.dropped("bytes per second of fetched user events", limit, 1);
        } else {
            let mut bytes = REQUEST_BYTES;
            let mut last = None;
            // The request may have taken this long, and events of that time are not in the past.
            let delay = ctx.config.swim.stream_timeout;
            if let Some(age) = self.age {
                contact = log.time_ago(ctx.now, age.saturating_add(delay));
            }
            // A page ends between two Lamport times.
            next = self
                .differing(log, contact.window_start())
                .find_map(|event| {
                    if bytes >= limits::FETCH_PAGE_BYTES && last != Some(event.ltime) {
                        return Some(event.ltime);
                    }
                    (bytes, last) = (bytes.saturating_add(cost(&event.fired)), Some(event.ltime));
                    events.extend(postcard::to_allocvec(&event).unwrap_or_default());
                    None
                });
            budget.take(ctx.now, bytes);
        }
        Page {
            forgotten: log.forgotten(),
            contact,
            clock: log.time(),
            next,
            events: events.into(),
        }
    }

    fn differing(&self, log: &EventLog, floor: LamportTime) -> impl Iterator<Item = Logged> {
        let mut start = self.since;
        let ranges = self.ranges.iter().take(limits::FETCH_RANGES_MAX);
        let ranges = ranges.filter_map(move |&(end, digest)| {
            let range = start..end;
            start = start.max(end);
            (log.digest(range.clone()) != digest).then_some(range)
        });
        ranges.flat_map(move |range| log.events(range.start.max(floor)..range.end))
    }
}

impl Page {
    /// Returns the events, up to the first one that is not valid.
    pub(super) fn events(&self) -> impl Iterator<Item = Logged> {
        let mut rest = &*self.events;
        let events = core::iter::from_fn(move || {
            let event: Logged;
            (event, rest) = postcard::take_from_bytes(rest).ok()?;
            let most = limits::USER_EVENT_BYTES_MAX + limits::EVENT_OVERHEAD_BYTES;
            (cost(&event.fired) <= most).then_some(event)
        });
        events.take(limits::EVENTS_KEPT_BYTES_MAX / limits::EVENT_OVERHEAD_BYTES)
    }
}
