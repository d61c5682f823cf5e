//! Queries (protocol.md 2.8): sends and answers them, and collects acks and responses. The votes
//! about names and the operations on keys are queries too.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::String;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

mod conflict;
mod filter;
mod internal;
mod key_payload;
mod keys;
mod open;

use crate::api::command::{CommandError, Question, Reply};
use crate::api::deadline::TimerKind;
use crate::api::event::{Event, QueryEvent, QueryKey};
use crate::api::io::{Activity, PersistId, RequestId};
use crate::api::log::Log;
use crate::api::measurement::Measurement;
use crate::base::hash_key::HashKey;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::scale::ceil_log10;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{GossipAddr, Name, QueryId};
use crate::formats::snapshot::Line;
use crate::serf::reply;
use crate::serf::seen::{Seen, Weight};
use crate::state::ctx::Ctx;
use crate::state::timers::Timers;
use crate::wire::{Message, Query, QueryResponse, Relay, SerfMessage, memberlist};
use conflict::Vote;
use filter::Filters;
use keys::KeyRun;
use open::{Open, OpenQueries};

/// Oldest memberlist protocol version that relays responses (protocol.md 2.8).
const RELAY_PROTOCOL: u8 = 5;
/// Oldest Serf protocol version with queries (gossip-wire.md 5.3).
const QUERY_PROTOCOL: u8 = 4;
/// Number of members that can be scanned in the time that it takes to relay one response.
const MEMBERS_PER_RELAY: usize = 64;
/// Maximum relay factor for a response to an address where no member has been proven to be.
const STRANGER_RELAYS_MAX: u8 = 3;
/// Acks, and responses, that one query accepts beyond the number of live members at its start. They
/// allow for members that join meanwhile.
const LATE_JOINERS_MAX: usize = 64;

impl Weight for QueryId {
    fn bytes(&self) -> usize {
        size_of::<Self>()
    }
}

/// State of all queries at this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Queries {
    seen: Seen<QueryId>,
    /// Queries that this node may still answer, its own included.
    open: OpenQueries,
    /// Our own queries that wait for acks and responses.
    running: SortedMap<QueryKey, Running>,
    begun: u64,
    /// Budget for the filter patterns of gossiped queries, in bytes per second.
    patterns: TokenBucket,
    /// Rate limit for responses that other members relay for us.
    relayed: TokenBucket,
    /// Rate limit for acks and responses to addresses where no member has been proven to be.
    to_unproven: TokenBucket,
    /// Rate limit for relaying the responses of others to addresses where no member has been proven
    /// to be.
    relayed_to_unproven: TokenBucket,
    /// Rate limit for relaying to an address without a member name.
    nameless: TokenBucket,
    /// The key operations of operators. The first one is in progress.
    key_runs: VecDeque<KeyRun>,
    /// Key queries that are answered once the changed keyring is durable.
    unsaved: SortedMap<PersistId, Origin>,
    vote: Vote,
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
    pub(super) fn new(key: HashKey) -> Self {
        Self {
            seen: Seen::new(key, limits::QUERIES_SEEN_MAX, usize::MAX),
            open: OpenQueries::default(),
            running: SortedMap::new(),
            begun: 0,
            patterns: TokenBucket::new(limits::FILTERS_PROGRAM_BYTES_MAX),
            relayed: TokenBucket::new(limits::RELAYED_PER_SECOND_MAX),
            to_unproven: TokenBucket::new(limits::UNPROVEN_RESPONSES_PER_SECOND_MAX),
            relayed_to_unproven: TokenBucket::new(limits::UNPROVEN_RELAYS_PER_SECOND_MAX),
            nameless: TokenBucket::new(limits::NAMELESS_RELAYS_PER_SECOND_MAX),
            key_runs: VecDeque::new(),
            unsaved: SortedMap::new(),
            vote: Vote::default(),
        }
    }

    /// Returns the Lamport times of this node's and all other queries.
    pub(crate) const fn seen(&self) -> &Seen<QueryId> {
        &self.seen
    }

    pub(super) const fn seen_mut(&mut self) -> &mut Seen<QueryId> {
        &mut self.seen
    }

    /// Sends an operator's query.
    pub(super) fn send(&mut self, ctx: &mut Ctx<'_>, id: RequestId, question: Question) {
        let ping = *question.name == *internal::PING && question.payload.is_empty();
        if question.name.starts_with(internal::PREFIX) && !ping {
            return reply(ctx, id, Reply::Failed(CommandError::ReservedQuery));
        }
        let timeout = question
            .timeout
            .unwrap_or_else(|| default_timeout(ctx))
            .min(limits::DURATION_MAX);
        if let Err(error) = self.ask(ctx, Asker::Command(id), question, timeout) {
            reply(ctx, id, Reply::Failed(error));
        }
    }

    /// Sends a query. Acks and responses are accepted until its timeout, or until no more can
    /// arrive.
    fn ask(
        &mut self,
        ctx: &mut Ctx<'_>,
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
            id: QueryId(id),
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
        if memberlist::query(&query).len() > limit {
            return Err(CommandError::QueryTooLong { limit });
        }
        self.seen.clock().increment();
        if let Asker::Command(id) = asker {
            reply(ctx, id, Reply::QueryStarted);
        }
        self.begin(ctx, key, asker, &query);
        self.on_query(ctx, &query);
        ctx.broadcast_unique(SerfMessage::Query(Box::new(query)), &[]);
        self.end_if_complete(ctx, key);
        Ok(())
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
        };
        self.running.insert(key, running);
        ctx.arm_in(TimerKind::QueryEnd(number), query.timeout);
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
            self.open.end_by(key, until);
            self.end_query(ctx, key);
        }
        reply(ctx, id, Reply::QueryEnded);
    }

    fn end_query(&mut self, ctx: &mut Ctx<'_>, key: QueryKey) {
        let Some(running) = self.running.remove(&key) else {
            return;
        };
        ctx.timers.disarm(TimerKind::QueryEnd(running.number));
        match running.asker {
            Asker::Command(id) => reply(ctx, id, Reply::QueryDone),
            Asker::Keys => self.end_key_query(ctx),
            Asker::Conflict => self.end_vote(ctx),
        }
    }

    /// Handles a gossiped query. A new one is rebroadcast even if its filters exclude this node.
    pub(super) fn on_gossip(&mut self, ctx: &mut Ctx<'_>, query: Box<Query>, original: &[u8]) {
        ctx.log(Log::Message("messageQueryType", Name::new(&query.name)));
        if self.on_query(ctx, &query) && !query.no_broadcast {
            ctx.broadcast_unique(SerfMessage::Query(query), original);
        }
    }

    /// Processes a query. Returns `true` if it is new.
    fn on_query(&mut self, ctx: &mut Ctx<'_>, query: &Query) -> bool {
        let limits = ["Lamport time of a query", "query memory"];
        if !self.seen.hear(ctx, query.ltime, query.id, limits) {
            return false;
        }
        ctx.note(&Line::QueryClock(query.ltime));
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
            _ = self.send_response(ctx, &origin, true, [].into());
        }
        if let Some(internal) = query.name.strip_prefix(internal::PREFIX) {
            self.on_internal_query(ctx, origin, internal, &query.payload);
        } else {
            if !self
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

    /// Answers a query for the application, at most once and only before its deadline.
    pub(super) fn respond(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: RequestId,
        key: QueryKey,
        payload: Box<[u8]>,
    ) {
        let answer = match self.open.get(key).cloned() {
            None => Err(CommandError::UnknownQuery),
            Some(Open {
                answered: true,
                until,
                ..
            }) => Err(CommandError::AlreadyResponded {
                is_over: ctx.now > until,
            }),
            Some(Open { until, .. }) if ctx.now > until => Err(CommandError::PastDeadline),
            Some(Open { origin, .. }) => self.send_response(ctx, &origin, false, payload),
        };
        match answer {
            Ok(()) => {
                self.open.set_answered(key);
                reply(ctx, id, Reply::Responded);
            }
            Err(error) => reply(ctx, id, Reply::Failed(error)),
        }
    }

    /// Sends an ack or response to the asker, directly and through `relay_factor` members.
    fn send_response(
        &mut self,
        ctx: &mut Ctx<'_>,
        origin: &Origin,
        ack: bool,
        payload: Box<[u8]>,
    ) -> Result<(), CommandError> {
        let QueryKey { ltime, id } = origin.key;
        let response = QueryResponse {
            ltime,
            id,
            from: ctx.config.name.clone(),
            ack,
            payload,
        };
        let limit = ctx.config.serf.query_response_bytes;
        if memberlist::response(&response).len() > limit {
            return Err(CommandError::ResponseTooLong { limit });
        }
        if origin.addr.is_same(ctx.config.advertise) {
            self.on_response(ctx, ctx.config.advertise.socket_addr(), response);
            return Ok(());
        }
        let is_proven = ctx.is_proven(&origin.node, origin.addr);
        // An attacker may have invented a member there, to make the whole cluster send packets to a
        // victim.
        if !is_proven && !ctx.take_one(&mut self.to_unproven, "responses to unproven addresses") {
            return Ok(());
        }
        let relay = Relay {
            to: origin.addr,
            node: origin.node.clone(),
            response,
        };
        if memberlist::relay(&relay).len() <= limit {
            let helpers = if is_proven {
                origin.relay_factor
            } else {
                origin.relay_factor.min(STRANGER_RELAYS_MAX)
            };
            self.relay_response(ctx, usize::from(helpers), &relay, is_proven);
        }
        let message = Message::Serf(SerfMessage::Response(relay.response));
        let to = ctx.to_named(&origin.node, origin.addr);
        ctx.send(Activity::Serf, to, &[message]);
        Ok(())
    }

    /// Sends a response through up to `wanted` other members, within the rate limit. If the asker
    /// is not proven, only proven members relay it, because an attacker may have invented a
    /// thousand members at a victim's address.
    fn relay_response(&mut self, ctx: &mut Ctx<'_>, wanted: usize, relay: &Relay, is_proven: bool) {
        if wanted == 0 || ctx.table.known() <= wanted {
            return;
        }
        let helpers = wanted.min(self.relayed.left(ctx.now));
        let lost = wanted.saturating_sub(helpers) as u64;
        if lost > 0 {
            ctx.dropped(
                "relayed answers",
                limits::RELAYED_PER_SECOND_MAX as usize,
                lost,
            );
        }
        if helpers == 0 {
            return;
        }
        let any = is_proven || !ctx.table.has_proven_others();
        // U-25: the asker does not relay responses to itself.
        let picked = ctx.draw_others(Purpose::Relay, helpers, |member| {
            !member.identity.addr.is_same(relay.to)
                && member.is_alive()
                && (any || member.is_proven)
                && member.identity.versions.protocol_max() >= RELAY_PROTOCOL
        });
        // If too few members were found, all of them were scanned. That work counts against the
        // rate limit.
        let searched = if picked.len() < helpers {
            ctx.table.live().len() / MEMBERS_PER_RELAY
        } else {
            0
        };
        self.relayed
            .take(ctx.now, picked.len().saturating_add(searched));
        let message = Message::Serf(SerfMessage::Relay(relay.clone()));
        for slot in picked {
            if let Some(to) = ctx.to_slot(slot) {
                ctx.send(Activity::Serf, to, core::slice::from_ref(&message));
            }
        }
    }

    /// Relays a response or a ping to the member that it names. Unknown addresses get nothing, so that peers
    /// cannot aim our traffic at a third party.
    pub(super) fn forward(
        &mut self,
        ctx: &mut Ctx<'_>,
        (node, to): (Name, GossipAddr),
        message: SerfMessage,
    ) {
        let member = if node.as_bytes().is_empty() {
            // Without a name, the address must be searched among all members.
            if !ctx.take_one(&mut self.nameless, "relays without a name") {
                return;
            }
            ctx.table.at(to).next()
        } else {
            ctx.table.named_at(&node, to)
        };
        let is_proven = member.is_some_and(|(_, member)| member.is_proven);
        match member.and_then(|(slot, _)| ctx.to_slot(slot)) {
            Some(to) => {
                let budget = &mut self.relayed_to_unproven;
                if is_proven || ctx.take_one(budget, "relays to unproven addresses") {
                    ctx.send(Activity::Serf, to, &[Message::Serf(message)]);
                }
            }
            None => ctx.log(Log::RelayRefused(node, to)),
        }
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
            let end = timers.deadline(TimerKind::QueryEnd(running.number));
            if end.is_none() {
                return Err(alloc::format!("query {key:?} has no end"));
            }
        }
        self.open.check()?;
        self.seen.check(self.seen.time())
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
