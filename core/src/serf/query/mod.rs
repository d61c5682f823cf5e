//! Queries (protocol.md 2.8): sends and answers them, and collects acks and responses. The votes
//! about names and the operations on keys are queries too.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::String;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

mod cache;
mod conflict;
mod filter;
mod internal;
mod key_payload;
mod keys;
mod open;
mod respond;
mod responder;
mod retry;
mod seen;

use crate::api::command::{CommandError, Question, Reply};
use crate::api::event::{Event, QueryEvent, QueryKey};
use crate::api::io::{PersistId, RequestId};
use crate::api::log::Log;
use crate::api::measurement::Measurement;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::scale::ceil_log10;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{GossipAddr, Name, QueryId};
use crate::formats::snapshot::Line;
use crate::serf::carrier::carrier;
use crate::serf::direct::{Direct, fits_datagram};
use crate::serf::query::seen::Seen;
use crate::serf::reply;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::state::timers::Timers;
use crate::swim::Swim;
use crate::wire::{Query, QueryResponse, SerfMessage, memberlist};
use conflict::Vote;
use keys::KeyRun;
use responder::Responder;
use retry::Retry;

use filter::Filters;
pub(super) use responder::{Reaction, is_announcement};

/// Oldest Serf protocol version with queries (gossip-wire.md 5.3).
const QUERY_PROTOCOL: u8 = 4;
/// Acks, and responses, that one query accepts beyond the number of live members at its start. They
/// allow for members that join meanwhile.
const LATE_JOINERS_MAX: usize = 64;

/// The bit of a query's id which says that its asker polls for lost responses and fetches large
/// ones. HashiCorp's agents and Villein 0.1.0 draw ids without it.
const RETRY_BIT: u32 = 1 << 31;

const fn can_retry(key: QueryKey) -> bool {
    key.id.0 & RETRY_BIT != 0
}

/// State of all queries at this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Queries {
    seen: Seen,
    pub(super) responder: Responder,
    /// Our own queries that wait for acks and responses.
    running: SortedMap<QueryKey, Running>,
    begun: u64,
    /// Budget for the filter patterns of gossiped queries, in bytes per second.
    patterns: TokenBucket,
    /// The key operations of operators. The first one is in progress.
    key_runs: VecDeque<KeyRun>,
    /// Key queries that are answered once the changed keyring is durable.
    unsaved: SortedMap<PersistId, Origin>,
    vote: Vote,
    /// Gossiped queries of applications are run from this Lamport time on. It is unknown before the
    /// first contact of a process without a snapshot, whose predecessor may have run them.
    first_run: Option<LamportTime>,
}

/// The destination of acks and responses to a query.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Origin {
    key: QueryKey,
    addr: GossipAddr,
    node: Name,
    relay_factor: u8,
}

/// One of our own queries, waiting for acks and responses.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Running {
    number: u64,
    asker: Asker,
    acks: SortedSet<Name>,
    responses: SortedSet<Name>,
    /// Members whose acks or responses are missing. The query ends when none is left (U-56). `None`
    /// if the members are not known.
    awaited: Option<SortedSet<Name>>,
    acks_wanted: bool,
    senders_max: usize,
    /// Set for the queries of applications.
    retry: Option<Box<Retry>>,
}

/// The sender of one of our own queries, which gets the responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Asker {
    /// An operator.
    Command(RequestId),
    /// The key operation in progress.
    Keys,
    /// The vote about our own name.
    Conflict,
}

impl Queries {
    pub(super) fn new(ctx: &mut Ctx<'_>, has_snapshot: bool) -> Self {
        Self {
            seen: Seen::default(),
            responder: Responder::new(ctx),
            running: SortedMap::new(),
            begun: 0,
            patterns: TokenBucket::new(limits::FILTERS_PROGRAM_BYTES_MAX),
            key_runs: VecDeque::new(),
            unsaved: SortedMap::new(),
            vote: Vote::default(),
            first_run: has_snapshot.then_some(LamportTime(0)),
        }
    }

    /// Returns the Lamport times of this node's and all other queries.
    pub(crate) const fn seen(&self) -> &Seen {
        &self.seen
    }

    pub(super) const fn seen_mut(&mut self) -> &mut Seen {
        &mut self.seen
    }

    /// Rejects the queries before the last one of a peer with this clock, because they are over. An
    /// attacker could replay recorded ones, for example to change our keys back.
    pub(super) fn skip_old(&mut self, clock: LamportTime) {
        let last = clock.min(self.seen.time()).0.saturating_sub(1);
        self.seen.raise_min(LamportTime(last));
    }

    /// Handles the first contact. `clock` is that of a cluster in which an earlier process of this
    /// node may have been.
    pub(super) fn on_first_contact(&mut self, clock: Option<LamportTime>) {
        let first = clock.unwrap_or_default().min(self.seen.time());
        self.first_run.get_or_insert(first);
    }

    /// Sends an operator's query.
    pub(super) fn send(
        &mut self,
        ctx: &mut Ctx<'_>,
        direct: &mut Direct,
        id: RequestId,
        question: Question,
    ) {
        let ping = *question.name == *internal::PING && question.payload.is_empty();
        if question.name.starts_with(internal::PREFIX) && !ping {
            return reply(ctx, id, Reply::Failed(CommandError::ReservedQuery));
        }
        let timeout = question
            .timeout
            .unwrap_or_else(|| default_timeout(ctx))
            .min(limits::DURATION_MAX);
        // The ping tests the gossip, so only gossip may carry it.
        let direct = (!ping).then_some(direct);
        if let Err(error) = self.start(ctx, direct, Asker::Command(id), question, timeout) {
            reply(ctx, id, Reply::Failed(error));
        }
    }

    /// Gossips an internal query.
    fn ask(
        &mut self,
        ctx: &mut Ctx<'_>,
        asker: Asker,
        question: Question,
        timeout: Duration,
    ) -> Result<(), CommandError> {
        self.start(ctx, None, asker, question, timeout)
    }

    /// Sends a query, with `direct` also directly and with retries. Acks and responses are accepted
    /// until its timeout, or until no more can arrive.
    fn start(
        &mut self,
        ctx: &mut Ctx<'_>,
        direct: Option<&mut Direct>,
        asker: Asker,
        question: Question,
        timeout: Duration,
    ) -> Result<(), CommandError> {
        if ctx.config.versions.delegate_current() < QUERY_PROTOCOL {
            return Err(CommandError::Unsupported);
        }
        // Operators' queries may run for a year each, so some places are reserved for internal
        // queries.
        let most = match asker {
            Asker::Command(_) => {
                limits::QUERIES_RUNNING_MAX.saturating_sub(limits::QUERIES_RESERVED)
            }
            Asker::Keys | Asker::Conflict => limits::QUERIES_RUNNING_MAX,
        };
        if self.running.len() >= most || question.filters.len() > limits::FILTERS_MAX {
            return Err(CommandError::Busy);
        }
        let id = u32::try_from(
            ctx.rng
                .below_inclusive(Purpose::QueryId, u64::from(u32::MAX >> 1)),
        )
        .unwrap_or_default();
        let key = QueryKey {
            ltime: self.seen.time(),
            id: QueryId(if direct.is_some() { id | RETRY_BIT } else { id }),
        };
        let query = Query {
            ltime: key.ltime,
            id: key.id,
            origin: ctx.config.advertise,
            node: ctx.config.name.clone(),
            filters: question.filters,
            ack: question.ack,
            no_broadcast: false,
            relay_factor: question.relay_factor,
            timeout,
            name: question.name,
            payload: question.payload,
        };
        let limit = ctx.config.serf.query_bytes;
        let length = memberlist::query(&query).len();
        if length > limit {
            return Err(CommandError::QueryTooLong { limit });
        }
        self.seen.clock().increment();
        if let Asker::Command(id) = asker {
            reply(ctx, id, Reply::QueryStarted);
        }
        self.begin(ctx, key, asker, &query);
        let is_sent = direct.is_some_and(|direct| self.begin_retries(ctx, direct, &query));
        self.on_query(ctx, &query);
        if !is_sent {
            ctx.broadcast_unique(SerfMessage::Query(Box::new(query)), &[], false);
        }
        if !fits_datagram(ctx, length.saturating_add(1)) {
            self.gossip_clock(ctx, key.ltime);
        }
        self.end_if_complete(ctx, key);
        Ok(())
    }

    /// Gossips a query that selects nobody, for a Lamport time whose real query goes only to some
    /// members. Otherwise the others would fall behind, and their queries be rejected as too old.
    pub(super) fn gossip_clock(&mut self, ctx: &mut Ctx<'_>, ltime: LamportTime) {
        let query = Query {
            ltime,
            // HashiCorp's agents have seen id 0 at this time if they got another carrier.
            id: QueryId(1),
            no_broadcast: false,
            ..carrier(ctx, ltime, internal::CLOCK, &())
        };
        if self.on_query(ctx, &query) {
            ctx.broadcast_unique(SerfMessage::Query(Box::new(query)), &[], false);
        }
    }

    fn begin(&mut self, ctx: &mut Ctx<'_>, key: QueryKey, asker: Asker, query: &Query) {
        self.begun = self.begun.saturating_add(1);
        let number = self.begun;
        let waiting = self
            .running
            .values()
            .filter_map(|running| running.awaited.as_ref());
        let waiting = waiting.fold(0_usize, |sum, awaited| sum.saturating_add(awaited.len()));
        // Internal queries have no limit here, because only a few run at a time.
        let room = match asker {
            Asker::Command(_) => limits::AWAITED_MAX.saturating_sub(waiting),
            Asker::Keys | Asker::Conflict => usize::MAX,
        };
        let awaited = awaited(ctx, asker, query, room).unwrap_or_else(|bound| {
            ctx.dropped("early ends of queries", bound, 1);
            None
        });
        let running = Running {
            number,
            asker,
            acks: SortedSet::new(),
            responses: SortedSet::new(),
            awaited,
            acks_wanted: query.ack,
            senders_max: ctx.table.live().len().saturating_add(LATE_JOINERS_MAX),
            retry: None,
        };
        self.running.insert(key, running);
        ctx.arm_in(Timer::QueryEnd(number), query.timeout);
    }

    /// Ends one of our own queries at its timeout.
    pub(super) fn on_query_end(&mut self, ctx: &mut Ctx<'_>, number: u64) {
        if let Some(key) = self.find(|running| running.number == number) {
            self.end_query(ctx, key);
        }
    }

    fn find(&self, matches: impl Fn(&Running) -> bool) -> Option<QueryKey> {
        let mut running = self.running.iter();
        running
            .find(|(_, running)| matches(running))
            .map(|(&key, _)| key)
    }

    /// Ends one of our own queries if no more acks or responses can arrive.
    fn end_if_complete(&mut self, ctx: &mut Ctx<'_>, key: QueryKey) {
        let complete =
            |running: &Running| running.awaited.as_ref().is_some_and(SortedSet::is_empty);
        if self.running.get(&key).is_some_and(complete) {
            self.end_query(ctx, key);
        }
    }

    /// Ends an operator's query early. This node may still answer it, but only for the default
    /// query timeout.
    pub(super) fn end_early(&mut self, ctx: &mut Ctx<'_>, id: RequestId, query: RequestId) {
        if let Some(key) = self.find(|running| running.asker == Asker::Command(query)) {
            let until = ctx.now + default_timeout(ctx);
            self.responder.open.end_by(key, until);
            self.end_query(ctx, key);
        }
        reply(ctx, id, Reply::QueryEnded);
    }

    fn end_query(&mut self, ctx: &mut Ctx<'_>, key: QueryKey) {
        let Some(running) = self.running.remove(&key) else {
            return;
        };
        ctx.timers.disarm(Timer::QueryEnd(running.number));
        self.end_retries(ctx, &running);
        match running.asker {
            Asker::Command(id) => reply(ctx, id, Reply::QueryDone),
            Asker::Keys => self.end_key_query(ctx),
            Asker::Conflict => self.end_vote(ctx),
        }
    }

    /// Handles a gossiped query. A new one is rebroadcast even if its filters exclude this node.
    pub(super) fn on_gossip(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        query: Box<Query>,
        original: &[u8],
    ) {
        ctx.log(Log::Message("messageQueryType", Name::new(&query.name)));
        // The asker repeats the query if this process is old enough not to have a predecessor.
        let is_doubtful = self.first_run.is_none_or(|first| query.ltime < first);
        if (is_doubtful && !query.name.starts_with(internal::PREFIX)) || !self.on_query(ctx, &query)
        {
            return;
        }
        self.responder
            .prove_asker(ctx, swim, (&query.node, query.origin));
        if !query.no_broadcast {
            ctx.broadcast_unique(SerfMessage::Query(query), original, true);
        }
    }

    /// Processes a query. Returns `true` if it is new.
    fn on_query(&mut self, ctx: &mut Ctx<'_>, query: &Query) -> bool {
        if !self.seen.hear(ctx, query.ltime, query.id) {
            return false;
        }
        ctx.append_to_snapshot(&Line::QueryClock(query.ltime));
        let tags = &ctx.table.own().info().tags();
        match filter::match_node(
            &mut self.patterns,
            ctx.now,
            &query.filters,
            &ctx.config.name,
            tags,
        ) {
            Ok(true) => (),
            // It is still new, and is passed on to the members that it is meant for.
            Ok(false) => return true,
            Err(bad) => {
                ctx.log(Log::BadFilter(bad.pattern, alloc::format!("{}", bad.error)));
                return true;
            }
        }
        let key = QueryKey {
            ltime: query.ltime,
            id: query.id,
        };
        let origin = Origin {
            key,
            addr: query.origin,
            node: query.node.clone(),
            relay_factor: query.relay_factor,
        };
        if query.ack {
            _ = self.send_response(ctx, &origin, true, responder::ack_payload(key));
        }
        if let Some(internal) = query.name.strip_prefix(internal::PREFIX) {
            self.on_internal_query(ctx, origin, internal, &query.payload);
        } else {
            if !self
                .responder
                .open
                .insert(ctx.now, key, origin, ctx.now + query.timeout)
            {
                ctx.dropped("open queries", limits::QUERIES_OPEN_MAX, 1);
            }
            ctx.emit(Event::Query(QueryEvent {
                key,
                from: query.node.clone(),
                name: query.name.clone(),
                payload: query.payload.clone(),
            }));
        }
        true
    }

    /// Handles an ack or response to one of our own queries. Each member may send one of each.
    pub(super) fn on_response(
        &mut self,
        ctx: &mut Ctx<'_>,
        source: SocketAddr,
        response: QueryResponse,
    ) {
        let QueryResponse {
            ltime,
            id,
            from,
            ack,
            payload,
        } = response;
        ctx.log(Log::Message("messageQueryResponseType", from.clone()));
        let key = QueryKey { ltime, id };
        let Some(running) = self.running.get_mut(&key) else {
            return ctx.log(Log::StrayResponse(from, key));
        };
        let senders = if ack {
            &mut running.acks
        } else {
            &mut running.responses
        };
        // Relayed copies arrive beside the direct one.
        if senders.contains(&from) {
            return ctx.measure(if ack {
                Measurement::QueryAckAgain
            } else {
                Measurement::QueryResponseAgain
            });
        }
        if senders.len() >= running.senders_max {
            return ctx.dropped("words on one query", running.senders_max, 1);
        }
        senders.insert(from.clone());
        if let Some(retry) = running.retry.as_mut().filter(|_| ack && payload.is_empty()) {
            // It is HashiCorp's agent or Villein 0.1.0, which ignore polls.
            retry.give_up(&from);
        }
        ctx.measure(if ack {
            Measurement::QueryAck
        } else {
            Measurement::QueryResponse
        });
        let complete = running.responses.contains(&from)
            && (!running.acks_wanted || running.acks.contains(&from));
        if let Some(awaited) = running.awaited.as_mut().filter(|_| complete) {
            awaited.remove(&from);
        }
        match (running.asker, ack) {
            (Asker::Command(id), true) => reply(ctx, id, Reply::QueryAck { from }),
            (Asker::Command(id), false) => reply(ctx, id, Reply::QueryResponse { from, payload }),
            (Asker::Keys, false) => self.on_key_response(ctx, from, &payload),
            (Asker::Conflict, false) => self.on_vote(ctx, &from, source.ip(), &payload),
            (Asker::Keys | Asker::Conflict, true) => (),
        }
        self.end_if_complete(ctx, key);
    }

    /// Checks that every running query has a timer.
    pub(super) fn check(&self, timers: &Timers) -> Result<(), String> {
        for (key, running) in &self.running {
            let end = timers.deadline(Timer::QueryEnd(running.number));
            if end.is_none() {
                return Err(alloc::format!("query {key:?} has no end"));
            }
        }
        self.responder.check()
    }
}

/// Returns the default timeout of a query (protocol.md 2.8): `gossip_interval * query_timeout_mult
/// * max(1, ceil(log10(n + 1)))`, where `n` is the number of live members. The default of
/// `query_timeout_mult` is 16.
fn default_timeout(ctx: &Ctx<'_>) -> Duration {
    let members = ctx.table.live().len() as u64;
    let mult = ctx
        .config
        .serf
        .query_timeout_mult
        .saturating_mul(ceil_log10(members.saturating_add(1)).max(1));
    ctx.config.swim.gossip_interval.saturating_mul(mult)
}

/// Returns the known members that should respond to a query (U-56). `None` means that the query
/// runs until its timeout. That applies to the ping query, because the reachability test measures
/// the whole time.
///
/// # Errors
/// Returns the limit that was exceeded, if there are more than `room` members or matching the
/// filters costs too much.
fn awaited(
    ctx: &Ctx<'_>,
    asker: Asker,
    query: &Query,
    room: usize,
) -> Result<Option<SortedSet<Name>>, usize> {
    if asker != Asker::Keys && query.name.starts_with(internal::PREFIX) {
        return Ok(None);
    }
    if query.filters.is_empty() && ctx.table.live().len() > room {
        return Err(limits::AWAITED_MAX);
    }
    let Ok(filters) = Filters::new(&query.filters) else {
        return Ok(None);
    };
    let mut bytes = limits::FILTERS_AWAITED_BYTES_MAX;
    let mut names = SortedSet::new();
    for member in ctx.table.live_members() {
        let asked = query.filters.is_empty()
            || filters
                .match_node(member.name(), &member.info().tags(), &mut bytes)
                .ok_or(limits::FILTERS_AWAITED_BYTES_MAX)?;
        if asked && names.len() >= room {
            return Err(limits::AWAITED_MAX);
        }
        if asked {
            names.insert(member.name().clone());
        }
    }
    // A filter that matches no known member may match a member that is not known yet.
    Ok((!names.is_empty()).then_some(names))
}
