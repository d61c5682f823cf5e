//! Query filters: decide which nodes a query is for (protocol.md 2.8).
//!
//! A node must match all filters. Each is a list of names, or a regular expression for one tag.
//!
//! Any peer can send expensive patterns, hundreds in one packet. So, unlike in Serf, compiling and
//! matching are charged to a budget, whose unit is a byte of compiled pattern. Patterns without
//! special characters are free, so that most queries still work while an attacker drains the
//! budget.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::base::limits;
use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{Name, Tags};
use crate::formats::go_regex::{ErrorCode, GoRegex, GoRegexError};
use crate::wire::Filter;

/// A query filter with its pattern compiled.
enum Compiled<'a> {
    Nodes(&'a [Name]),
    Tag(&'a [u8], Box<GoRegex>),
    Unreadable,
}

/// A filter pattern that cannot be compiled or exceeds its budget. It matches no node.
pub(super) struct BadPattern {
    pub(super) pattern: Box<[u8]>,
    pub(super) error: GoRegexError,
}

impl<'a> Compiled<'a> {
    /// Compiles a filter, and subtracts the cost from `budget`.
    fn new(filter: &'a Filter, budget: &mut usize) -> Result<Self, BadPattern> {
        Ok(match filter {
            Filter::Nodes(names) => Self::Nodes(names),
            Filter::Tag { key, pattern } => {
                let bad = |error| BadPattern {
                    pattern: pattern.clone(),
                    error,
                };
                Self::Tag(
                    key,
                    Box::new(GoRegex::within(pattern, budget).map_err(bad)?),
                )
            }
            Filter::Unreadable => Self::Unreadable,
        })
    }

    /// Returns whether the filter matches a node with this name and these tags. A missing tag
    /// counts as empty.
    ///
    /// Matching costs `program bytes * text bytes / FILTER_TEXT_BYTES`, which is subtracted from
    /// `budget`. Returns `None` if `budget` is too small for that.
    fn matches(&self, name: &Name, tags: &Tags, budget: &mut usize) -> Option<bool> {
        Some(match self {
            Self::Nodes(names) => names.contains(name),
            Self::Tag(key, regex) => {
                let text = tags.get(*key).map_or(&[][..], Vec::as_slice);
                let cost = regex.memory().saturating_mul(text.len()) / limits::FILTER_TEXT_BYTES;
                *budget = budget.checked_sub(cost)?;
                regex.is_match(text)
            }
            Self::Unreadable => false,
        })
    }
}

/// Returns `true` if all filters match a node with this name and these tags. `rate_limit` is shared
/// by all queries that this node handles.
///
/// As in Serf, the first mismatch ends the check, so errors in later filters are not reported.
pub(super) fn match_node(
    rate_limit: &mut TokenBucket,
    now: Time,
    filters: &[Filter],
    name: &Name,
    tags: &Tags,
) -> Result<bool, BadPattern> {
    for filter in filters {
        let left = rate_limit.left(now);
        let mut budget = left;
        let matched = Compiled::new(filter, &mut budget).and_then(|compiled| {
            compiled
                .matches(name, tags, &mut budget)
                .ok_or_else(|| too_costly(filter))
        });
        // Charge for the work even if the pattern has failed.
        rate_limit.take(now, left.saturating_sub(budget));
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
pub(super) struct Filters<'a>(Vec<Compiled<'a>>);

impl<'a> Filters<'a> {
    pub(super) fn new(filters: &'a [Filter]) -> Result<Self, BadPattern> {
        let mut budget = limits::FILTERS_PROGRAM_BYTES_MAX as usize;
        filters
            .iter()
            .map(|filter| Compiled::new(filter, &mut budget))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Returns whether all filters match. Costs and `None` are as in [`Compiled::matches`].
    pub(super) fn match_node(&self, name: &Name, tags: &Tags, budget: &mut usize) -> Option<bool> {
        for filter in &self.0 {
            if !filter.matches(name, tags, budget)? {
                return Some(false);
            }
        }
        Some(true)
    }
}
