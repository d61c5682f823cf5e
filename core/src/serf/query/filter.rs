//! Query filters: decide which nodes a query is for (protocol.md 2.8).
//!
//! A node must match all filters. Each is a list of names, or a regular expression for one tag.
//!
//! Any peer can send expensive patterns, hundreds in one packet. So, unlike in Serf, compiling and
//! matching are charged to a budget, whose unit is a byte of compiled pattern. Patterns without
//! special characters are free, so that most queries still work while an attacker drains the
//! budget. An application repeats a few patterns, so a node remembers their results, and these are
//! free too.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{Name, Tags};
use crate::formats::go_regex::{GoRegex, GoRegexError};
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

    /// Returns whether the filter matches a node with this name and these tags.
    ///
    /// Matching costs `program bytes * text bytes / FILTER_TEXT_BYTES`, which is subtracted from
    /// `budget`. Returns `None` if `budget` is too small for that.
    fn matches(&self, name: &Name, tags: &Tags, budget: &mut usize) -> Option<bool> {
        Some(match self {
            Self::Nodes(names) => names.contains(name),
            Self::Tag(key, regex) => {
                let text = value_of(tags, key);
                let cost = regex.memory().saturating_mul(text.len()) / limits::FILTER_TEXT_BYTES;
                *budget = budget.checked_sub(cost)?;
                regex.is_match(text)
            }
            Self::Unreadable => false,
        })
    }
}

/// Returns the value of a tag. A missing tag counts as empty.
fn value_of<'a>(tags: &'a Tags, key: &[u8]) -> &'a [u8] {
    tags.get(key).map_or(&[], Vec::as_slice)
}

/// The reason why a node cannot tell whether a filter selects it. It then ignores the query.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Undecided {
    /// The pattern, and the error as Go words it.
    Invalid(Box<[u8]>, String),
    OverBudget,
}

/// Matches the filters of all queries that this node handles against the node itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct OwnMatcher {
    budget: TokenBucket,
    /// The results that have cost work, the most recently used one first.
    results: VecDeque<Matched>,
}

/// The result of a pattern for a tag value. It includes the value, so a change of the tags cannot
/// make it wrong.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Matched {
    pattern: Box<[u8]>,
    value: Box<[u8]>,
    result: Result<bool, Undecided>,
}

impl Matched {
    fn bytes(&self) -> usize {
        let error = match &self.result {
            Err(Undecided::Invalid(pattern, error)) => pattern.len() + error.len(),
            Ok(_) | Err(Undecided::OverBudget) => 0,
        };
        self.pattern.len() + self.value.len() + error
    }
}

impl OwnMatcher {
    pub(super) const fn new() -> Self {
        Self {
            budget: TokenBucket::new(limits::FILTERS_PROGRAM_BYTES_MAX),
            results: VecDeque::new(),
        }
    }

    /// Returns `true` if all filters match a node with this name and these tags.
    ///
    /// As in Serf, the first mismatch ends the check, so errors in later filters are not reported.
    pub(super) fn matches(
        &mut self,
        now: Time,
        filters: &[Filter],
        name: &Name,
        tags: &Tags,
    ) -> Result<bool, Undecided> {
        for filter in filters {
            let recalled = self.recall(filter, tags);
            if !recalled.unwrap_or_else(|| self.compute(now, filter, name, tags))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn recall(&mut self, filter: &Filter, tags: &Tags) -> Option<Result<bool, Undecided>> {
        let Filter::Tag { key, pattern } = filter else {
            return None;
        };
        let value = value_of(tags, key);
        let is_same = |it: &Matched| it.pattern == *pattern && *it.value == *value;
        let index = self.results.iter().position(is_same)?;
        let matched = self.results.remove(index)?;
        let result = matched.result.clone();
        self.results.push_front(matched);
        Some(result)
    }

    fn compute(
        &mut self,
        now: Time,
        filter: &Filter,
        name: &Name,
        tags: &Tags,
    ) -> Result<bool, Undecided> {
        let before = self.budget.left(now);
        let mut left = before;
        let result = match Compiled::new(filter, &mut left) {
            Ok(compiled) => compiled
                .matches(name, tags, &mut left)
                .ok_or(Undecided::OverBudget),
            Err(_) if left == 0 => Err(Undecided::OverBudget),
            Err(bad) => Err(Undecided::Invalid(bad.pattern, bad.error.to_string())),
        };
        // Charge for the work even if the pattern has failed.
        self.budget.take(now, before.saturating_sub(left));
        // A pattern that has exceeded only the rest of the budget may fit later.
        let is_final = !matches!(result, Err(Undecided::OverBudget))
            || before >= self.budget.per_second() as usize;
        if let Filter::Tag { key, pattern } = filter
            && left < before
            && is_final
        {
            self.remember(Matched {
                pattern: pattern.clone(),
                value: value_of(tags, key).into(),
                result: result.clone(),
            });
        }
        result
    }

    fn remember(&mut self, matched: Matched) {
        self.results.push_front(matched);
        self.results.truncate(limits::FILTERS_CACHED_MAX);
        let mut bytes = 0;
        self.results.retain(|it| {
            bytes += it.bytes();
            bytes <= limits::FILTERS_CACHED_BYTES_MAX
        });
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
