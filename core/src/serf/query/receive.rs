//! Decides whether this node handles a query that it receives.
//!
//! A query arrives many times, but the application must get it at most once. There are three
//! checks, in this order:
//!
//! - Could this node have handled the query before a restart? A process without a snapshot cannot
//!   know. So, unlike Serf, it ignores application queries until its first contact with a cluster.
//!   That contact may suggest that this node was in the same cluster before. It then keeps ignoring
//!   the queries that are older than the contact. The asker repeats an ignored query if that is
//!   safe (`retry.rs`).
//! - Is the query new (`seen.rs`)? Only a new query is gossiped on.
//! - Do the filters select this node (`filter.rs`)? If not, the query is still gossiped on, so that
//!   it reaches the members that they do select.

use alloc::boxed::Box;

use super::filter::Undecided;
use super::open::Inserted;
use super::responder::own_ack;
use super::{Origin, Queries, internal, key_of};
use crate::api::event::{Event, QueryEvent};
use crate::api::log::Log;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::types::Name;
use crate::formats::snapshot::Line;
use crate::state::ctx::{Ctx, IfTooLong};
use crate::wire::{Query, SerfMessage, memberlist};

impl Queries {
    /// Rejects all queries older than the latest one that a peer has seen. This keeps an attacker
    /// from replaying recorded queries after a restart, for example to change our keys back (U-62).
    /// `clock` is the peer's query clock.
    pub(in crate::serf) fn skip_old(&mut self, clock: LamportTime) {
        // The caller has advanced our clock towards the peer's, but may have stopped short if the
        // peer's is implausibly far ahead. Use the lower of the two, because a minimum beyond our
        // clock would reject our own queries.
        let last = clock.min(self.seen.time()).0.saturating_sub(1);
        self.seen.raise_min(LamportTime(last));
    }

    /// Starts to accept application queries. If a previous process of this node may have been a
    /// member, the caller passes the cluster's query clock as `clock`, and older queries stay
    /// ignored. With `None`, they are accepted too.
    pub(in crate::serf) fn on_first_contact(&mut self, clock: Option<LamportTime>) {
        let first = clock.unwrap_or_default().min(self.seen.time());
        self.first_trusted.get_or_insert(first);
    }

    /// Handles a query that has arrived by gossip or by a direct send. `original` is its encoding
    /// as received, or empty.
    pub(in crate::serf) fn on_gossip(
        &mut self,
        ctx: &mut Ctx<'_>,
        query: Box<Query>,
        original: &[u8],
    ) {
        ctx.log(Log::Message("messageQueryType", Name::new(&query.name)));
        // Ignore an application query that this node may have handled before a restart. Do not
        // record it as seen, so that a repeat by the asker is still accepted.
        if self.may_predate_restart(query.ltime) && !query.name.starts_with(internal::PREFIX) {
            return;
        }
        let is_new = self.on_query(ctx, &query);
        if !is_new {
            return;
        }
        if !query.no_broadcast && internal::may_queue(ctx, &query.name) {
            ctx.broadcast_query(query, original, IfTooLong::Ignore);
        }
    }

    fn may_predate_restart(&self, ltime: LamportTime) -> bool {
        self.first_trusted.is_none_or(|first| ltime < first)
    }

    /// Handles an application query that the asker repeats for the process with the id `process`.
    pub(super) fn on_repeat(&mut self, ctx: &mut Ctx<'_>, process: u64, bytes: &[u8]) {
        // The asker has checked that the named process started before the query, so no earlier
        // process can have handled the query. There is no need to check `first_trusted`.
        if self.responder.process() == process
            && let Ok(SerfMessage::Query(query)) = memberlist::decode_serf(bytes)
            && !query.name.starts_with(internal::PREFIX)
        {
            self.on_query(ctx, &query);
        }
    }

    /// Handles a query from any source, including this node. Returns `true` if the query is new,
    /// whether or not its filters select this node.
    pub(super) fn on_query(&mut self, ctx: &mut Ctx<'_>, query: &Query) -> bool {
        if !self.seen.admit(ctx, query.ltime, query.id) {
            return false;
        }
        ctx.append_to_snapshot(&Line::QueryClock(query.ltime));
        if self.is_selected(ctx, query) {
            self.deliver(ctx, query);
        }
        true
    }

    /// Returns `true` if this node matches the query's filters.
    fn is_selected(&mut self, ctx: &mut Ctx<'_>, query: &Query) -> bool {
        let tags = &ctx.table.own().info().tags();
        match self
            .matcher
            .matches(ctx.now, &query.filters, &ctx.config.name, tags)
        {
            Ok(is_match) => is_match,
            Err(Undecided::OverBudget) => {
                let limit = limits::FILTERS_PROGRAM_BYTES_MAX as usize;
                ctx.count_dropped("work per second for the patterns of queries", limit, 1);
                false
            }
            Err(Undecided::Invalid(pattern, error)) => {
                ctx.log(Log::BadFilter(pattern, error));
                false
            }
        }
    }

    /// Acks a query if the asker wants that, and passes it to `internal.rs` or the application.
    fn deliver(&mut self, ctx: &mut Ctx<'_>, query: &Query) {
        let key = key_of(query);
        let origin = Origin {
            key,
            addr: query.origin,
            node: query.node.clone(),
            relay_factor: query.relay_factor,
        };
        if query.ack {
            _ = self.send_to_asker(ctx, &origin, own_ack(&ctx.config.name, key));
        }
        if let Some(kind) = query.name.strip_prefix(internal::PREFIX) {
            self.on_internal_query(ctx, origin, kind, &query.payload);
            return;
        }
        // Members share no clock, so the timeout counts from the query's arrival.
        let until = ctx.now + query.timeout;
        if self.responder.open.insert(ctx.now, origin, until) == Inserted::EvictedPending {
            ctx.count_dropped("open queries", limits::QUERIES_OPEN_MAX, 1);
        }
        ctx.emit(Event::Query(QueryEvent {
            key,
            from: query.node.clone(),
            name: query.name.clone(),
            payload: query.payload.clone(),
        }));
    }
}
