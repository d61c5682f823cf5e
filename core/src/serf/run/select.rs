//! Selects the members of a run.

use alloc::string::ToString;
use alloc::vec::Vec;

use crate::api::event::Status;
use crate::api::run::{Run, RunError};
use crate::base::compact_sort::CompactSort as _;
use crate::base::limits;
use crate::base::types::Name;
use crate::formats::go_regex::GoRegex;
use crate::serf::query::Filters;
use crate::state::ctx::Ctx;
use crate::state::members::Member;
use crate::wire::Filter;

/// Returns the selected members in the order in which they start, and the named ones that have
/// left.
pub(super) fn select(ctx: &Ctx<'_>, run: &Run) -> Result<(Vec<Name>, Vec<Name>), RunError> {
    let candidates = match &run.nodes {
        Some(names) => named(ctx, names)?,
        None => ctx.table.listed().collect(),
    };
    let patterns = whole_patterns(run)?;
    let filters = Filters::new(&patterns).map_err(|bad| pattern_error(&bad.error))?;
    let mut budget = limits::FILTERS_AWAITED_BYTES_MAX;
    let (mut members, mut left) = (Vec::new(), Vec::new());
    for member in candidates {
        let matches = patterns.is_empty()
            || filters
                .match_node(member.name(), &member.info().tags(), &mut budget)
                .ok_or_else(|| pattern_error(&"it takes too long to match"))?;
        if matches && member.status != Status::Left {
            members.push(member.name().clone());
        } else if matches && run.nodes.is_some() {
            left.push(member.name().clone());
        }
    }
    for names in [&mut members, &mut left] {
        names.compact_sort_by(|one, other| natural(one).cmp(&natural(other)));
        names.dedup();
    }
    if members.is_empty() {
        return Err(RunError::NoMatch);
    }
    Ok((members, left))
}

fn named<'a>(ctx: &'a Ctx<'_>, names: &[Name]) -> Result<Vec<&'a Member>, RunError> {
    let find = |name| ctx.table.named(name).filter(|it| it.status != Status::None);
    let unknown = Vec::from_iter(names.iter().filter(|name| find(name).is_none()).cloned());
    if !unknown.is_empty() {
        return Err(RunError::UnknownMembers(unknown));
    }
    Ok(names.iter().filter_map(find).collect())
}

/// Returns filters that match whole values, so that `web|db` does not select `web-canary`.
fn whole_patterns(run: &Run) -> Result<Vec<Filter>, RunError> {
    let mut budget = limits::FILTERS_PROGRAM_BYTES_MAX as usize;
    let filter = |(key, pattern): &(Vec<u8>, Vec<u8>)| {
        // A pattern such as `a)|(b` must not become valid through the parentheses around it.
        GoRegex::within(pattern, &mut budget).map_err(|error| pattern_error(&error))?;
        Ok(Filter::Tag {
            key: key.as_slice().into(),
            pattern: [b"^(?:", &pattern[..], b")$"].concat().into(),
        })
    };
    if run.tags.len() > limits::FILTERS_MAX {
        return Err(pattern_error(&"there are too many"));
    }
    run.tags.iter().map(filter).collect()
}

fn pattern_error(error: &dyn ToString) -> RunError {
    RunError::Pattern(error.to_string())
}

/// Returns a key that sorts `web2` before `web10`.
fn natural(name: &Name) -> (&[u8], usize, &[u8]) {
    let bytes = name.as_bytes();
    let stem = bytes.split(u8::is_ascii_digit).next().unwrap_or_default();
    let digits = bytes.iter().skip(stem.len());
    (
        stem,
        digits.take_while(|it| it.is_ascii_digit()).count(),
        bytes,
    )
}
