//! Push/pull messages (gossip-wire.md 2.1 and 6.3): a head, the members and Serf's state.

use alloc::vec::Vec;

use super::fields::{self, Field, Raw};
use super::swim::{NodeFields, read_node};
use super::{kind, written};
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::types::Name;
use crate::formats::msgpack::{
    Encode, Optional, ReadError, Reader, Writer, nil_if_empty, read_fields, structure,
};
use crate::wire::{Budget, EventsAt, Fired, PushPull, SerfState, WireError, bounds};

/// Type byte of Serf's state.
const SERF_STATE: u8 = 2;
/// Minimum encoded bytes of a list entry.
const ENTRY_BYTES_MIN: usize = 1;
/// Size of upstream's ring of user events. An event's index is its Lamport time modulo this size.
const RING: u64 = 512;

/// The head, which precedes the members.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PushPullHead {
    join: bool,
    pub(super) nodes: usize,
    pub(super) serf_bytes: usize,
}

impl PushPullHead {
    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        let head = HeadFields::read(reader)?;
        Ok(Self {
            join: head.join,
            nodes: bounds::entries(head.nodes)?,
            serf_bytes: usize::try_from(head.serf_bytes).map_err(|_| WireError::OutOfRange)?,
        })
    }
}

structure! {
    HeadFields from (state: &PushPull, serf: &[u8]) {
        2 b"Join" join: bool = state.join,
        0 b"Nodes" nodes: i64 = state.nodes.len(),
        1 b"UserStateLen" serf_bytes: i64 = serf.len(),
    }
}

/// Reads Serf's state. `Ages` is Villein's own field (`wire/ages.rs`).
fn read_state_fields(reader: &mut Reader<'_>, budget: &mut Budget) -> Result<SerfState, ReadError> {
    let mut state = SerfState::default();
    read_fields!(reader,
        0 b"LTime" => state.ltime = fields::ltime(reader)?,
        1 b"StatusLTimes" => state.statuses = read_statuses(reader, budget)?,
        2 b"LeftMembers" => state.left = read_left(reader, budget)?,
        3 b"EventLTime" => state.event_ltime = fields::ltime(reader)?,
        4 b"Events" => state.events = read_events(reader, budget)?,
        5 b"QueryLTime" => state.query_ltime = fields::ltime(reader)?,
        6 b"Ages" => state.ages = read_ages(reader, budget)?,
    )?;
    Ok(state)
}

impl Encode for SerfState {
    fn encode(&self, writer: &mut Writer) {
        let Self {
            ltime,
            event_ltime,
            query_ltime,
            statuses,
            left,
            events,
            ages,
        } = self;
        writer
            .structure()
            .field(b"Ages", Optional(nil_if_empty(ages)))
            .field(b"EventLTime", event_ltime)
            .field(b"Events", ring(events))
            .field(b"LTime", ltime)
            .field(b"LeftMembers", left)
            .field(b"QueryLTime", query_ltime)
            .field(b"StatusLTimes", statuses);
    }
}

structure! {
    EventsAt(room: &mut usize, budget: &mut Budget) {
        1 b"Events" events: read_fired(room, budget),
        0 b"LTime" ltime: fields::ltime,
    }
}

structure! {
    FiredFields<'a> from (event: &Fired) {
        0 b"Name" name: Raw<'a> = &*event.name,
        1 b"Payload" payload: Raw<'a> = nil_if_empty(&event.payload),
    }
}

impl Encode for Fired {
    fn encode(&self, writer: &mut Writer) {
        FiredFields::write(writer, self);
    }
}

pub(super) fn write(state: &PushPull, writer: &mut Writer) {
    // The default state means that there is none, so nothing is written.
    let serf = if state.serf == SerfState::default() {
        Vec::new()
    } else {
        written(|writer| state.serf.encode(writer.raw_byte(SERF_STATE)))
    };
    HeadFields::write(writer.raw_byte(kind::PUSH_PULL), state, &serf);
    for node in &state.nodes {
        NodeFields::write(writer, node);
    }
    writer.raw_bytes(&serf);
}

/// Arranges the events as upstream's ring. Events whose entry is already taken are appended after
/// the ring.
fn ring(events: &[EventsAt]) -> Vec<Option<&EventsAt>> {
    let mut ring = alloc::vec![None; usize::try_from(RING).unwrap_or_default()];
    for at in events {
        let place = usize::try_from(at.ltime.0 % RING).unwrap_or_default();
        match ring.get_mut(place) {
            Some(free @ None) => *free = Some(at),
            Some(Some(_)) | None => ring.push(Some(at)),
        }
    }
    ring
}

/// Decodes the message after its type byte.
pub(super) fn read(bytes: &[u8]) -> Result<PushPull, WireError> {
    let reader = &mut Reader::whole(bytes);
    let head = PushPullHead::read(reader)?;
    let mut budget = Budget::push_pull();
    let nodes = budget.list(head.nodes, bytes.len(), ENTRY_BYTES_MIN)?;
    let mut state = PushPull {
        join: head.join,
        nodes,
        serf: SerfState::default(),
        unreadable: 0,
    };
    for _ in 0..head.nodes {
        match read_node(reader, false)? {
            Some(node) => {
                budget.allocate(node.alive.allocated())?;
                state.nodes.push(node);
            }
            None => state.unreadable = state.unreadable.saturating_add(1),
        }
    }
    if head.serf_bytes > 0 {
        let behind = reader.rest();
        let behind = behind.get(..head.serf_bytes).ok_or(WireError::Truncated)?;
        // The members are still usable if Serf's state is not.
        match read_state(behind, &mut budget) {
            Ok(serf) => state.serf = serf,
            Err(_) => state.unreadable = state.unreadable.saturating_add(1),
        }
    }
    Ok(state)
}

pub(super) fn read_state(bytes: &[u8], budget: &mut Budget) -> Result<SerfState, WireError> {
    let Some((&SERF_STATE, behind)) = bytes.split_first() else {
        return Err(WireError::Unexpected);
    };
    Ok(read_state_fields(&mut Reader::whole(behind), budget)?)
}

fn read_ages(reader: &mut Reader<'_>, budget: &mut Budget) -> Result<Vec<u8>, ReadError> {
    let ages = reader.raw()?;
    within(budget.allocate(ages.len()))?;
    Ok(ages.into())
}

/// Reads the Lamport times of the members' last intents. Invalid names are skipped.
fn read_statuses(
    reader: &mut Reader<'_>,
    budget: &mut Budget,
) -> Result<Vec<(Name, LamportTime)>, ReadError> {
    let count = within(bounds::entries(reader.map()?))?;
    let mut statuses = within(budget.list(count, reader.left(), ENTRY_BYTES_MIN))?;
    for _ in 0..count {
        let name = read_name(reader, budget)?;
        let ltime = fields::ltime(reader)?;
        statuses.extend(name.map(|name| (name, ltime)));
    }
    Ok(statuses)
}

fn read_left(reader: &mut Reader<'_>, budget: &mut Budget) -> Result<Vec<Name>, ReadError> {
    let count = within(bounds::entries(reader.array()?))?;
    let mut left = within(budget.list(count, reader.left(), ENTRY_BYTES_MIN))?;
    for _ in 0..count {
        left.extend(read_name(reader, budget)?);
    }
    Ok(left)
}

fn read_name(reader: &mut Reader<'_>, budget: &mut Budget) -> Result<Option<Name>, ReadError> {
    let name = bounds::member(&reader.raw()?).ok();
    within(budget.allocate(name.as_ref().map_or(0, Name::allocated)))?;
    Ok(name)
}

/// Converts an error of the budget or of a bound into one of the reader.
fn within<T>(counted: Result<T, WireError>) -> Result<T, ReadError> {
    counted.map_err(|_| ReadError::Invalid("the lists take too much memory"))
}

/// Reads the ring of events. Empty entries are nil.
fn read_events(reader: &mut Reader<'_>, budget: &mut Budget) -> Result<Vec<EventsAt>, ReadError> {
    let mut events = Vec::new();
    let mut room = limits::PUSH_PULL_NODES_MAX;
    for _ in 0..within(bounds::entries(reader.array()?))? {
        if reader.nil()? {
            continue;
        }
        let at = EventsAt::read(reader, &mut room, budget)?;
        if !at.events.is_empty() {
            within(budget.grow(&events))?;
            events.push(at);
        }
    }
    Ok(events)
}

/// Reads the events of one Lamport time. Events that exceed the length limit are skipped.
fn read_fired(
    reader: &mut Reader<'_>,
    room: &mut usize,
    budget: &mut Budget,
) -> Result<Vec<Fired>, ReadError> {
    let mut fired = Vec::new();
    let count = reader.array()?;
    *room = room
        .checked_sub(count)
        .ok_or(ReadError::Invalid("there are too many events"))?;
    for _ in 0..count {
        let FiredFields { name, payload } = FiredFields::read(reader)?;
        if let Ok(bytes) = bounds::event(&name, &payload) {
            within(budget.grow(&fired).and_then(|()| budget.allocate(bytes)))?;
            fired.push(Fired {
                name: name.into(),
                payload: payload.into(),
            });
        }
    }
    Ok(fired)
}
