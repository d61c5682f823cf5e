//! Queries, both on the member that asks and on those that are asked (protocol.md 2.8). A query
//! spreads by gossip. Acks and responses go back to the asker, which collects them until the
//! query's timeout.
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`). A mark such as (U-27) names a
//! defect that the model keeps on purpose (deviations.md).

use std::collections::{BTreeMap, BTreeSet};

use villein_core::error::CommandError;
use villein_core::internal::go_regex::GoRegex;
use villein_core::internal::scale::ceil_log10;
use villein_core::internal::wire::{
    Message, Query, QueryResponse, Relay, SerfMessage, memberlist, tags,
};
use villein_core::{
    Activity, Event, Filter, GossipAddr, KeyOutcome, LamportTime, Name, QueryEvent, QueryId,
    QueryKey, Question, Reply, RequestId, Status, Tags, Time,
};

use super::events::Recent;
use super::internal;
use super::io::{Io, Timer, encoded};
use super::roster::Roster;
use super::table::Table;

/// The reason for a query of this member, with the results so far.
pub(super) enum Inquiry {
    Operator(RequestId),
    /// A vote about this member's name, which another agent also claims.
    Vote {
        /// Votes for this member's address.
        ours: u32,
        all: u32,
    },
    Keys(RequestId, Box<KeyOutcome>),
}

/// A query of this member that has not ended yet.
struct Open {
    inquiry: Inquiry,
    /// The members that have sent an ack, and those that have responded. Each counts only once.
    acked: BTreeSet<Name>,
    responded: BTreeSet<Name>,
}

pub(super) struct Queries {
    pub(super) recent: Recent<QueryId>,
    /// Two queries share a Lamport time once a forged message has set the clock to its maximum.
    open: BTreeMap<QueryKey, Open>,
    /// The queries that a handler may still answer, with their deadlines.
    asked: BTreeMap<QueryKey, (Query, Time)>,
}

impl Queries {
    pub(super) const fn after(last: LamportTime) -> Self {
        Self {
            recent: Recent::after(last),
            open: BTreeMap::new(),
            asked: BTreeMap::new(),
        }
    }

    pub(super) fn ask(
        &mut self,
        io: &mut Io,
        table: &Table,
        roster: &Roster,
        question: Question,
        inquiry: Inquiry,
    ) -> Result<(), CommandError> {
        let factor = io.config.serf.query_timeout_mult * ceil_log10(table.live() as u64 + 1);
        let usual = io.config.swim.gossip_interval * factor;
        let query = Query {
            ltime: self.recent.clock.0,
            id: QueryId((io.draw.next() >> 33) as u32),
            origin: io.config.advertise,
            node: io.config.name.clone(),
            filters: question.filters,
            ack: question.ack,
            no_broadcast: false,
            relay_factor: question.relay_factor,
            timeout: question.timeout.unwrap_or(usual),
            name: question.name,
            payload: question.payload,
        };
        let limit = io.config.serf.query_bytes;
        if memberlist::query(&query).len() > limit {
            return Err(CommandError::QueryTooLong { limit });
        }
        let open = Open {
            inquiry,
            acked: BTreeSet::new(),
            responded: BTreeSet::new(),
        };
        let key = QueryKey {
            ltime: query.ltime,
            id: query.id,
        };
        self.open.insert(key, open);
        io.after(query.timeout, Timer::Query(key));
        self.on_query(io, table, roster, &query);
        io.spread(SerfMessage::Query(Box::new(query)), None);
        Ok(())
    }

    /// Returns `true` if the query is new and must be passed on.
    pub(super) fn on_query(
        &mut self,
        io: &mut Io,
        table: &Table,
        roster: &Roster,
        query: &Query,
    ) -> bool {
        if !self.recent.add(query.ltime, query.id) {
            return false;
        }
        let own = tags::decode(&table.own().meta);
        if is_selected(&query.filters, &io.config.name, &own) {
            self.accept(io, roster, query);
        }
        !query.no_broadcast
    }

    fn accept(&mut self, io: &mut Io, roster: &Roster, query: &Query) {
        if query.ack {
            send(io, roster, query, &response(io, query, None));
        }
        if let Some(name) = query.name.strip_prefix(internal::PREFIX.as_bytes()) {
            if let Some(answer) = internal::answer(io, roster, name, &query.payload) {
                send(io, roster, query, &response(io, query, Some(answer)));
            }
            return;
        }
        let ltime = query.ltime;
        let id = query.id;
        let key = QueryKey { ltime, id };
        self.asked.retain(|_, (_, deadline)| *deadline >= io.now);
        self.asked
            .insert(key, (query.clone(), io.now + query.timeout));
        io.emit(Event::Query(QueryEvent {
            key,
            from: query.node.clone(),
            name: query.name.clone(),
            payload: query.payload.clone(),
        }));
    }

    /// Sends the response of a handler.
    pub(super) fn respond(
        &mut self,
        io: &mut Io,
        roster: &Roster,
        key: QueryKey,
        payload: Box<[u8]>,
    ) -> Result<(), CommandError> {
        let asked = self.asked.remove(&key);
        let asked = asked.filter(|(_, deadline)| *deadline >= io.now);
        let (query, _) = asked.ok_or(CommandError::PastDeadline)?;
        let response = response(io, &query, Some(payload));
        let limit = io.config.serf.query_response_bytes;
        if memberlist::response(&response).len() > limit {
            return Err(CommandError::ResponseTooLong { limit });
        }
        send(io, roster, &query, &response);
        Ok(())
    }

    pub(super) fn on_response(&mut self, io: &mut Io, response: QueryResponse) {
        let from = response.from;
        let payload = response.payload;
        let key = QueryKey {
            ltime: response.ltime,
            id: response.id,
        };
        let Some(open) = self.open.get_mut(&key) else {
            return;
        };
        let senders = if response.ack {
            &mut open.acked
        } else {
            &mut open.responded
        };
        if !senders.insert(from.clone()) {
            return;
        }
        match &mut open.inquiry {
            Inquiry::Operator(id) if response.ack => io.reply(*id, Reply::QueryAck { from }),
            Inquiry::Operator(id) => io.reply(*id, Reply::QueryResponse { from, payload }),
            // An answer without a member counts against this one (U-27).
            Inquiry::Vote { ours, all } => {
                let own = io.config.advertise.socket_addr();
                *ours += u32::from(internal::voted_for(&payload) == Some(own));
                *all += 1;
            }
            Inquiry::Keys(_, outcome) => {
                internal::count_keys(outcome, from, &payload);
                if outcome.responses == outcome.nodes {
                    self.end(io, key);
                }
            }
        }
    }

    pub(super) fn end(&mut self, io: &mut Io, key: QueryKey) {
        match self.open.remove(&key).map(|open| open.inquiry) {
            Some(Inquiry::Operator(id)) => io.reply(id, Reply::QueryDone),
            Some(Inquiry::Vote { ours, all }) => internal::end_vote(io, ours, all),
            Some(Inquiry::Keys(id, outcome)) => io.reply(id, Reply::Keys(outcome)),
            None => {}
        }
    }
}

/// Returns a response, or without a payload an ack.
fn response(io: &Io, query: &Query, payload: Option<Box<[u8]>>) -> QueryResponse {
    QueryResponse {
        ltime: query.ltime,
        id: query.id,
        from: io.config.name.clone(),
        ack: payload.is_none(),
        payload: payload.unwrap_or_default(),
    }
}

/// Sends a response to the asker, directly and through `relay_factor` members.
fn send(io: &mut Io, roster: &Roster, query: &Query, response: &QueryResponse) {
    send_to(io, query.origin, SerfMessage::Response(response.clone()));
    let count = usize::from(query.relay_factor);
    if count == 0 || roster.members.len() <= count {
        return;
    }
    let mut others = Vec::from_iter(roster.with_status(Status::Alive));
    others.retain(|info| info.name != io.config.name);
    io.draw.shuffle(&mut others);
    for info in others.into_iter().take(count) {
        let relay = Relay {
            to: query.origin,
            node: query.node.clone(),
            response: response.clone(),
        };
        send_to(io, info.addr, SerfMessage::Relay(relay));
    }
}

pub(super) fn send_to(io: &mut Io, to: GossipAddr, message: SerfMessage) {
    let parts = [encoded(&Message::Serf(message))];
    io.send_bare(Activity::Serf, to.socket_addr(), &parts, false);
}

/// Returns `true` if the filters of a query select a member.
pub(crate) fn is_selected(filters: &[Filter], name: &Name, tags: &Tags) -> bool {
    filters.iter().all(|filter| match filter {
        Filter::Nodes(names) => names.contains(name),
        Filter::Tag { key, pattern } => GoRegex::new(pattern)
            .is_ok_and(|regex| regex.is_match(tags.get(&**key).map_or(&[], Vec::as_slice))),
        Filter::Unreadable => false,
    })
}
