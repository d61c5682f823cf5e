//! The native encoding of queries. Filters can be as short as one byte, so their memory is counted
//! before it is allocated. Serde cannot do that.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{only, push, take};
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::nanos;
use crate::base::types::{GossipAddr, Name, QueryId};
use crate::wire::{Budget, Filter, Query, WireError, bounds};

/// The fields of a query in their encoded order. The encoded filters are one byte string, and the
/// timeout is in nanoseconds.
#[derive(Serialize, Deserialize)]
struct Fields<'a> {
    ltime: LamportTime,
    id: QueryId,
    origin: GossipAddr,
    node: &'a [u8],
    filters: &'a [u8],
    ack: bool,
    no_broadcast: bool,
    relay_factor: u8,
    timeout: u64,
    name: &'a [u8],
    payload: &'a [u8],
}

pub(super) fn append(query: &Query, out: &mut Vec<u8>) {
    let mut filters = Vec::new();
    for filter in &query.filters {
        push(filter, &mut filters);
    }
    let fields = Fields {
        ltime: query.ltime,
        id: query.id,
        origin: query.origin,
        node: query.node.as_bytes(),
        filters: &filters,
        ack: query.ack,
        no_broadcast: query.no_broadcast,
        relay_factor: query.relay_factor,
        timeout: nanos(query.timeout),
        name: &query.name,
        payload: &query.payload,
    };
    push(&fields, out);
}

pub(super) fn read(bytes: &[u8], budget: &mut Budget) -> Result<Query, WireError> {
    let query: Fields<'_> = only(bytes)?;
    Ok(Query {
        ltime: query.ltime,
        id: query.id,
        origin: query.origin,
        node: bounds::addressee(query.node)?,
        filters: read_filters(query.filters, budget)?,
        ack: query.ack,
        no_broadcast: query.no_broadcast,
        relay_factor: query.relay_factor,
        timeout: Duration::from_nanos(query.timeout).min(limits::DURATION_MAX),
        name: query.name.into(),
        payload: query.payload.into(),
    })
}

/// Decodes filters, which are encoded as serde does it.
fn read_filters(mut rest: &[u8], budget: &mut Budget) -> Result<Vec<Filter>, WireError> {
    let mut filters = Vec::new();
    while !rest.is_empty() {
        bounds::another_filter(&filters, budget)?;
        filters.push(match take(&mut rest)? {
            0_u32 => Filter::Nodes(take_names(&mut rest, budget)?),
            1 => {
                let (key, pattern): (&[u8], &[u8]) = take(&mut rest)?;
                Filter::Tag {
                    key: key.into(),
                    pattern: pattern.into(),
                }
            }
            2 => Filter::Unreadable,
            _ => return Err(WireError::Malformed),
        });
    }
    Ok(filters)
}

fn take_names(rest: &mut &[u8], budget: &mut Budget) -> Result<Vec<Name>, WireError> {
    let mut names = Vec::new();
    for _ in 0..take::<u32>(rest)? {
        budget.grow(&names)?;
        names.push(bounds::addressee(take(rest)?)?);
    }
    Ok(names)
}
