//! Bounds of received values that both encodings check before they copy a value.

use alloc::vec::Vec;

use super::{Budget, Filter, WireError};
use crate::base::limits;
use crate::base::types::{Meta, Name};

/// Checks the name of a recipient. An empty name means any node (gossip-wire.md 4.1).
pub(super) fn addressee(bytes: &[u8]) -> Result<Name, WireError> {
    at_most(bytes, limits::NAME_BYTES_MAX).map(Name::new)
}

/// Checks the name of a member, which must not be empty.
pub(super) fn member(bytes: &[u8]) -> Result<Name, WireError> {
    if bytes.is_empty() {
        Err(WireError::OutOfRange)
    } else {
        addressee(bytes)
    }
}

/// Checks the metadata of a member.
pub(super) fn meta(bytes: &[u8]) -> Result<Meta, WireError> {
    at_most(bytes, limits::META_BYTES_ACCEPTED).map(Meta::new)
}

/// Checks the name and the payload of a user event, which have a common limit. Returns their
/// length.
pub(super) const fn event(name: &[u8], payload: &[u8]) -> Result<usize, WireError> {
    let bytes = name.len().saturating_add(payload.len());
    if bytes > limits::USER_EVENT_BYTES_MAX {
        Err(WireError::OutOfRange)
    } else {
        Ok(bytes)
    }
}

/// Checks that a query may have one more filter, and counts the memory for it.
pub(super) fn another_filter(filters: &Vec<Filter>, budget: &mut Budget) -> Result<(), WireError> {
    if filters.len() >= limits::FILTERS_MAX {
        return Err(WireError::OutOfRange);
    }
    budget.grow(filters)
}

/// Converts the announced number of entries in a list of a push/pull, if it is within the limit.
pub(super) fn entries(count: impl TryInto<usize>) -> Result<usize, WireError> {
    match count.try_into() {
        Ok(count) if count <= limits::PUSH_PULL_NODES_MAX => Ok(count),
        Ok(_) | Err(_) => Err(WireError::OutOfRange),
    }
}

const fn at_most(bytes: &[u8], max: usize) -> Result<&[u8], WireError> {
    if bytes.len() > max {
        Err(WireError::OutOfRange)
    } else {
        Ok(bytes)
    }
}
