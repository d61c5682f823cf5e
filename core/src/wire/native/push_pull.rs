//! The native encoding of push/pulls: a head with the lengths of all lists, and then the entries of
//! the members, the statuses, the members that have left, and the user events. Each event is
//! encoded with its Lamport time. The ages of the events come first in that list, cut into the
//! payloads of events without a name.

use alloc::vec::Vec;

use serde::Deserialize;

use super::{push, take};
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::wire::{Budget, EventsAt, Fired, NodeState, PushPull, SerfState, WireError, bounds};

/// The flag `join`, the times of the member, event and query clock, and the lengths of the lists.
type Lengths = (bool, LamportTime, LamportTime, LamportTime, [u32; 4]);

/// The Lamport time of the entries whose payloads are ages. No real event has it.
const AGES_TIME: LamportTime = LamportTime(0);

/// Typical bytes of a member and its status in a push/pull, with a short name and short tags.
const NODE_BYTES_USUAL: usize = 64;
/// No member takes fewer bytes in a push/pull. The shortest has a name of one byte, no metadata and
/// an IPv4 address.
pub(crate) const NODE_BYTES_MIN: usize = 17;
/// Minimum bytes of a status.
pub(crate) const STATUS_BYTES_MIN: usize = 3;
/// Minimum bytes of a name in a list.
pub(crate) const NAME_BYTES_MIN: usize = 2;

pub(super) fn append(state: &PushPull, out: &mut Vec<u8>) {
    let nodes = &state.nodes;
    let SerfState {
        ltime,
        event_ltime,
        query_ltime,
        statuses,
        left,
        events,
        ages,
    } = &state.serf;
    let events = || {
        let chunks = ages.chunks(limits::USER_EVENT_BYTES_MAX);
        let ages = chunks.map(|chunk| (AGES_TIME, &[][..], chunk));
        let events = events.iter().flat_map(|at| {
            let fired = at.events.iter();
            fired.map(|event| (at.ltime, &*event.name, &*event.payload))
        });
        ages.chain(events)
    };
    // Numbers above `u32::MAX` saturate. The receiver rejects them, because they exceed every
    // limit.
    let lengths = [nodes.len(), statuses.len(), left.len(), events().count()]
        .map(|length| u32::try_from(length).unwrap_or(u32::MAX));
    let head: Lengths = (state.join, *ltime, *event_ltime, *query_ltime, lengths);
    push(&head, out);
    out.reserve(nodes.len().saturating_mul(NODE_BYTES_USUAL));
    nodes.iter().for_each(|node| push(node, out));
    statuses.iter().for_each(|status| push(status, out));
    left.iter().for_each(|name| push(name, out));
    events().for_each(|event| push(&event, out));
}

pub(super) fn read(mut bytes: &[u8]) -> Result<PushPull, WireError> {
    let rest = &mut bytes;
    let (join, ltime, event_ltime, query_ltime, [nodes, statuses, left, events]): Lengths =
        take(rest)?;
    let budget = &mut Budget::push_pull();
    let node = |node: NodeState, budget: &mut Budget| {
        budget.allocate(node.alive.allocated()).map(|()| node)
    };
    let name = |name: &[u8], budget: &mut Budget| {
        let name = bounds::member(name)?;
        budget.allocate(name.allocated()).map(|()| name)
    };
    let status = |(member, ltime): (&[u8], LamportTime), budget: &mut Budget| {
        Ok((name(member, budget)?, ltime))
    };
    let nodes = take_list(rest, nodes, NODE_BYTES_MIN, budget, node)?;
    let statuses = take_list(rest, statuses, STATUS_BYTES_MIN, budget, status)?;
    let left = take_list(rest, left, NAME_BYTES_MIN, budget, name)?;
    let (events, ages) = take_events(rest, events, budget)?;
    let serf = SerfState {
        ltime,
        event_ltime,
        query_ltime,
        statuses,
        left,
        events,
        ages,
    };
    if rest.is_empty() {
        Ok(PushPull {
            join,
            nodes,
            serf,
            unreadable: 0,
        })
    } else {
        Err(WireError::Malformed)
    }
}

/// Decodes `count` entries of at least `least` bytes each. Memory is only reserved for as many as
/// `rest` can contain. `convert` checks an entry and counts the memory that it has allocated
/// itself.
fn take_list<'a, E: Deserialize<'a>, T>(
    rest: &mut &'a [u8],
    count: u32,
    least: usize,
    budget: &mut Budget,
    convert: impl Fn(E, &mut Budget) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    let count = bounds::entries(count)?;
    let mut taken = budget.list(count, rest.len(), least)?;
    for _ in 0..count {
        taken.push(convert(take(rest)?, budget)?);
    }
    Ok(taken)
}

/// Decodes `count` entries into the events, grouped by their Lamport time, and their ages.
fn take_events(
    rest: &mut &[u8],
    count: u32,
    budget: &mut Budget,
) -> Result<(Vec<EventsAt>, Vec<u8>), WireError> {
    let mut events: Vec<EventsAt> = Vec::new();
    let mut ages: Vec<&[u8]> = Vec::new();
    for _ in 0..bounds::entries(count)? {
        let (ltime, name, payload): (LamportTime, &[u8], &[u8]) = take(rest)?;
        budget.allocate(bounds::event(name, payload)?)?;
        if ltime == AGES_TIME && name.is_empty() && events.is_empty() {
            budget.grow(&ages)?;
            ages.push(payload);
            continue;
        }
        if events.last().is_none_or(|last| last.ltime != ltime) {
            budget.grow(&events)?;
            events.push(EventsAt {
                ltime,
                events: Vec::new(),
            });
        }
        if let Some(at) = events.last_mut() {
            budget.grow(&at.events)?;
            at.events.push(Fired {
                name: name.into(),
                payload: payload.into(),
            });
        }
    }
    Ok((events, ages.concat()))
}
