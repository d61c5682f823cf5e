//! Serf messages (gossip-wire.md 5 and 6), each starting with its own type byte.
//!
//! The length limits for events, queries and responses apply to this encoding, whichever is in use.
//! So the accepted length does not depend on the members of the cluster.

use alloc::vec::Vec;
use core::time::Duration;

use super::fields::{self, Field, Raw};
use super::written;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::nanos;
use crate::base::types::{GossipAddr, Name, QueryId};
use crate::formats::msgpack::{
    Encode, Optional, ReadError, Reader, Writer, WrittenBy, nil_if_empty, structure,
};
use crate::wire::{
    Budget, Filter, Intent, Query, QueryResponse, Relay, RelayedPing, SerfMessage, UserEvent,
    WireError, bounds,
};

const LEAVE: u8 = 0;
const JOIN: u8 = 1;
const EVENT: u8 = 3;
const QUERY: u8 = 4;
const RESPONSE: u8 = 5;
const RELAY: u8 = 9;

/// First byte of a filter by names.
const FILTER_NODES: u8 = 0;
/// First byte of a filter by tag.
const FILTER_TAG: u8 = 1;
/// First byte of an undecodable filter. It matches no member, like every unknown kind.
const FILTER_NONE: u8 = 0xff;

/// Flag of a query: an ack is wanted. Flag of a response: this is the ack.
const FLAG_ACK: u32 = 1;
/// Flag of a query: it must not be forwarded by gossip.
const FLAG_NO_BROADCAST: u32 = 2;

/// Encodes a user event.
pub fn event(event: &UserEvent) -> Vec<u8> {
    written(|writer| EventFields::write(writer.raw_byte(EVENT), event))
}

/// Encodes a query.
pub fn query(query: &Query) -> Vec<u8> {
    written(|writer| QueryFields::write(writer.raw_byte(QUERY), query))
}

/// Encodes an ack or a response to a query.
pub fn response(response: &QueryResponse) -> Vec<u8> {
    written(|writer| ResponseFields::write(writer.raw_byte(RESPONSE), response))
}

/// Encodes an ack or a response that the receiver should forward.
pub fn relay(relay: &Relay) -> Vec<u8> {
    written(|writer| write_relay(relay, writer))
}

pub(super) fn write(message: &SerfMessage, writer: &mut Writer) {
    match message {
        SerfMessage::Leave(intent) => IntentFields::write(writer.raw_byte(LEAVE), intent, LEAVE),
        SerfMessage::Join(intent) => IntentFields::write(writer.raw_byte(JOIN), intent, JOIN),
        SerfMessage::Event(event) => EventFields::write(writer.raw_byte(EVENT), event),
        SerfMessage::Query(query) => QueryFields::write(writer.raw_byte(QUERY), query),
        SerfMessage::Response(response) => {
            ResponseFields::write(writer.raw_byte(RESPONSE), response)
        }
        SerfMessage::Relay(relay) => write_relay(relay, writer),
        SerfMessage::RelayedPing(ping) => {
            RelayFields::write(writer.raw_byte(RELAY), &ping.to, &ping.node);
            QueryFields::write(writer.raw_byte(QUERY), &ping.query);
        }
    }
}

pub(super) fn read(bytes: &[u8], budget: &mut Budget) -> Result<SerfMessage, WireError> {
    let (&kind, behind) = bytes.split_first().ok_or(WireError::Truncated)?;
    let reader = &mut Reader::whole(behind);
    Ok(match kind {
        LEAVE => SerfMessage::Leave(read_intent(reader)?),
        JOIN => SerfMessage::Join(read_intent(reader)?),
        EVENT => SerfMessage::Event(read_event(reader)?),
        QUERY => SerfMessage::Query(read_query(reader, budget)?.into()),
        RESPONSE => SerfMessage::Response(read_response(reader)?),
        RELAY => read_relay(reader, budget)?,
        _ => return Err(WireError::Unexpected),
    })
}

structure! {
    IntentFields<'a> from (intent: &Intent, kind: u8) {
        0 b"LTime" ltime: LamportTime = intent.ltime,
        1 b"Node" node: Raw<'a> = &intent.node,
        2 b"Prune" prune: bool = Optional((kind == LEAVE).then_some(intent.prune)),
    }
}

fn read_intent(reader: &mut Reader<'_>) -> Result<Intent, WireError> {
    let IntentFields { ltime, node, prune } = IntentFields::read(reader)?;
    let node = bounds::member(&node)?;
    Ok(Intent { ltime, node, prune })
}

structure! {
    EventFields<'a> from (event: &UserEvent) {
        3 b"CC" coalesce: bool = event.coalesce,
        0 b"LTime" ltime: LamportTime = event.ltime,
        1 b"Name" name: Raw<'a> = &*event.name,
        2 b"Payload" payload: Raw<'a> = nil_if_empty(&event.payload),
    }
}

fn read_event(reader: &mut Reader<'_>) -> Result<UserEvent, WireError> {
    let event = EventFields::read(reader)?;
    bounds::event(&event.name, &event.payload)?;
    Ok(UserEvent {
        ltime: event.ltime,
        name: event.name.into(),
        payload: event.payload.into(),
        coalesce: event.coalesce,
    })
}

structure! {
    QueryFields<'a> [budget] from (query: &Query) {
        2 b"Addr" ip: Raw<'a> = query.origin.ip_bytes(),
        5 b"Filters" filters [budget]: ReceivedFilters = nil_if_empty(&query.filters),
        6 b"Flags" flags: u32 =
            flag(FLAG_ACK, query.ack) | flag(FLAG_NO_BROADCAST, query.no_broadcast),
        1 b"ID" id: u32 = query.id.0,
        0 b"LTime" ltime: LamportTime = query.ltime,
        9 b"Name" name: Raw<'a> = &*query.name,
        10 b"Payload" payload: Raw<'a> = nil_if_empty(&query.payload),
        3 b"Port" port: u16 = query.origin.port(),
        7 b"RelayFactor" relay_factor: u8 = query.relay_factor,
        4 b"SourceNode" node: Raw<'a> = &query.node,
        8 b"Timeout" timeout: i64 = nanos(query.timeout),
    }
}

const fn flag(bit: u32, is_set: bool) -> u32 {
    if is_set { bit } else { 0 }
}

fn read_query(reader: &mut Reader<'_>, budget: &mut Budget) -> Result<Query, WireError> {
    let query = QueryFields::read(reader, budget)?;
    Ok(Query {
        ltime: query.ltime,
        id: QueryId(query.id),
        origin: fields::addr(&query.ip, query.port)?,
        node: bounds::addressee(&query.node)?,
        filters: query.filters.exceeded.map_or(Ok(query.filters.list), Err)?,
        ack: query.flags & FLAG_ACK != 0,
        no_broadcast: query.flags & FLAG_NO_BROADCAST != 0,
        relay_factor: query.relay_factor,
        // A negative timeout counts as zero.
        timeout: Duration::from_nanos(u64::try_from(query.timeout).unwrap_or_default())
            .min(limits::DURATION_MAX),
        name: query.name.into(),
        payload: query.payload.into(),
    })
}

/// The filters of a received query.
#[derive(Default)]
struct ReceivedFilters {
    list: Vec<Filter>,
    /// Set if a limit is exceeded. It is reported only if the whole query is valid MessagePack.
    exceeded: Option<WireError>,
}

impl ReceivedFilters {
    /// Reads the list of filters. An error means invalid MessagePack.
    fn update(&mut self, reader: &mut Reader<'_>, budget: &mut Budget) -> Result<(), ReadError> {
        *self = Self::default();
        for _ in 0..reader.array()? {
            let bytes = reader.raw()?;
            if self.exceeded.is_none() {
                let filter = bounds::another_filter(&self.list, budget)
                    .and_then(|()| read_filter(&bytes, budget));
                self.exceeded = filter.map(|filter| self.list.push(filter)).err();
            }
        }
        Ok(())
    }
}

/// A filter is a byte string that contains its kind and its own MessagePack.
impl Encode for Filter {
    fn encode(&self, writer: &mut Writer) {
        writer.blob(&written(|inner| match self {
            Self::Nodes(names) => names.encode(inner.raw_byte(FILTER_NODES)),
            Self::Tag { key, pattern } => {
                TagFields::write(inner.raw_byte(FILTER_TAG), key, pattern)
            }
            Self::Unreadable => _ = inner.raw_byte(FILTER_NONE),
        }));
    }
}

/// Decodes one filter. An undecodable one matches no member (gossip-wire.md 6.4).
fn read_filter(bytes: &[u8], budget: &mut Budget) -> Result<Filter, WireError> {
    let read = match bytes {
        [FILTER_NODES, behind @ ..] => read_names(behind, budget).map(Filter::Nodes),
        [FILTER_TAG, behind @ ..] => read_tag_filter(behind),
        _ => Ok(Filter::Unreadable),
    };
    match read {
        Err(WireError::TooCostly) => Err(WireError::TooCostly),
        Ok(filter) => Ok(filter),
        Err(_) => Ok(Filter::Unreadable),
    }
}

fn read_names(bytes: &[u8], budget: &mut Budget) -> Result<Vec<Name>, WireError> {
    let mut reader = Reader::whole(bytes);
    let mut names = Vec::new();
    for _ in 0..reader.array()? {
        budget.grow(&names)?;
        names.push(bounds::addressee(&reader.raw()?)?);
    }
    Ok(names)
}

structure! {
    TagFields<'a> from (key: &[u8], pattern: &[u8]) {
        1 b"Expr" pattern: Raw<'a> = pattern,
        0 b"Tag" key: Raw<'a> = key,
    }
}

fn read_tag_filter(bytes: &[u8]) -> Result<Filter, WireError> {
    let tag = TagFields::read(&mut Reader::whole(bytes))?;
    Ok(Filter::Tag {
        key: tag.key.into(),
        pattern: tag.pattern.into(),
    })
}

structure! {
    ResponseFields<'a> from (response: &QueryResponse) {
        3 b"Flags" flags: u32 = flag(FLAG_ACK, response.ack),
        2 b"From" from: Raw<'a> = &response.from,
        1 b"ID" id: u32 = response.id.0,
        0 b"LTime" ltime: LamportTime = response.ltime,
        4 b"Payload" payload: Raw<'a> = nil_if_empty(&response.payload),
    }
}

fn read_response(reader: &mut Reader<'_>) -> Result<QueryResponse, WireError> {
    let response = ResponseFields::read(reader)?;
    Ok(QueryResponse {
        ltime: response.ltime,
        id: QueryId(response.id),
        from: bounds::member(&response.from)?,
        ack: response.flags & FLAG_ACK != 0,
        payload: response.payload.into(),
    })
}

structure! {
    RelayFields<'a> from (to: &GossipAddr, node: &Name) {
        0 b"DestAddr" to: AddrFields<'a> = WrittenBy(|writer| AddrFields::write(writer, to)),
        1 b"DestName" node: Raw<'a> = node,
    }
}

structure! {
    AddrFields<'a> from (addr: &GossipAddr) {
        0 b"IP" ip: Raw<'a> = addr.ip_bytes(),
        1 b"Port" port: u16 = addr.port(),
        2 b"Zone" zone: Raw<'a> = "",
    }
}

fn write_relay(relay: &Relay, writer: &mut Writer) {
    RelayFields::write(writer.raw_byte(RELAY), &relay.to, &relay.node);
    ResponseFields::write(writer.raw_byte(RESPONSE), &relay.response);
}

/// Decodes the head, and the response or ping after it. Nothing else is forwarded.
fn read_relay(reader: &mut Reader<'_>, budget: &mut Budget) -> Result<SerfMessage, WireError> {
    let RelayFields { to, node } = RelayFields::read(reader)?;
    let (to, node) = (fields::addr(&to.ip, to.port)?, bounds::addressee(&node)?);
    match reader.rest() {
        [RESPONSE, behind @ ..] => {
            let response = read_response(&mut Reader::whole(behind))?;
            Ok(SerfMessage::Relay(Relay { to, node, response }))
        }
        [QUERY, behind @ ..] => {
            let query = read_query(&mut Reader::whole(behind), budget)
                .ok()
                .filter(Query::is_bare_ping);
            let query = query.ok_or(WireError::Unexpected)?;
            Ok(SerfMessage::RelayedPing(
                RelayedPing { to, node, query }.into(),
            ))
        }
        [] => Err(WireError::Truncated),
        _ => Err(WireError::Unexpected),
    }
}
