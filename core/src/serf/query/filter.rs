//! Query filters: decide which nodes a query is for (protocol.md 2.8).

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::base::limits;
use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{Name, Tags};
use crate::formats::go_regex::{ErrorCode, GoRegex, GoRegexError};
use crate::wire::Filter;

/// A query filter with its pattern compiled.
enum Ready<'a> {
    Nodes(&'a [Name]),
    Tag(&'a [u8], Box<GoRegex>),
    Unreadable,
}

/// A filter pattern that cannot be compiled or exceeds its budget. It matches no node.
pub(super) struct BadPattern {
    pub(super) pattern: Box<[u8]>,
    pub(super) error: GoRegexError,
}

impl<'a> Ready<'a> {
    /// Compiles a filter. The cost of its pattern is subtracted from `bytes`, the remaining budget.
    fn new(filter: &'a Filter, bytes: &mut usize) -> Result<Self, BadPattern> {
        Ok(match filter {
            Filter::Nodes(names) => Self::Nodes(names),
            Filter::Tag { key, pattern } => {
                let bad = |error| BadPattern {
                    pattern: pattern.clone(),
                    error,
                };
                Self::Tag(key, Box::new(GoRegex::within(pattern, bytes).map_err(bad)?))
            }
            Filter::Unreadable => Self::Unreadable,
        })
    }

    /// Returns whether the filter matches a node with this name and these tags. A missing tag
    /// counts as empty.
    ///
    /// Matching costs `program bytes * text bytes / FILTER_TEXT_BYTES`, which is subtracted from
    /// `bytes`. Returns `None` if `bytes` is too small for that.
    fn matches(&self, name: &Name, tags: &Tags, bytes: &mut usize) -> Option<bool> {
        Some(match self {
            Self::Nodes(names) => names.contains(name),
            Self::Tag(key, regex) => {
                let text = tags.get(*key).map_or(&[][..], Vec::as_slice);
                let cost = regex.memory().saturating_mul(text.len()) / limits::FILTER_TEXT_BYTES;
                *bytes = bytes.checked_sub(cost)?;
                regex.is_match(text)
            }
            Self::Unreadable => false,
        })
    }
}

/// Returns `true` if all filters match a node with this name and these tags.
///
/// Filters are checked in order, up to the first mismatch. As in upstream, later filters cost
/// nothing and their errors are not reported. `allowance` is a budget in bytes per second for all
/// gossiped queries, because one packet has room for hundreds. Patterns without special characters
/// cost nothing, so that most queries still work while an attacker uses the budget up.
pub(super) fn match_node(
    allowance: &mut TokenBucket,
    now: Time,
    filters: &[Filter],
    name: &Name,
    tags: &Tags,
) -> Result<bool, BadPattern> {
    for filter in filters {
        let left = allowance.left(now);
        let mut bytes = left;
        let matched = Ready::new(filter, &mut bytes).and_then(|ready| {
            ready
                .matches(name, tags, &mut bytes)
                .ok_or_else(|| too_costly(filter))
        });
        allowance.take(now, left.saturating_sub(bytes));
        if !matched? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the error for a pattern that would take too long to match.
fn too_costly(filter: &Filter) -> BadPattern {
    let pattern = match filter {
        Filter::Tag { pattern, .. } => pattern.clone(),
        Filter::Nodes(_) | Filter::Unreadable => Box::default(),
    };
    BadPattern {
        error: GoRegexError::new(ErrorCode::InternalError, &pattern),
        pattern,
    }
}

/// The compiled filters of one of our own queries, to be matched against many members.
pub(super) struct Filters<'a>(Vec<Ready<'a>>);

impl<'a> Filters<'a> {
    pub(super) fn new(filters: &'a [Filter]) -> Result<Self, BadPattern> {
        let mut bytes = limits::FILTERS_PROGRAM_BYTES_MAX as usize;
        filters
            .iter()
            .map(|filter| Ready::new(filter, &mut bytes))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Returns whether all filters match. Costs and `None` are as in [`Ready::matches`].
    pub(super) fn match_node(&self, name: &Name, tags: &Tags, bytes: &mut usize) -> Option<bool> {
        for filter in &self.0 {
            if !filter.matches(name, tags, bytes)? {
                return Some(false);
            }
        }
        Some(true)
    }
}
