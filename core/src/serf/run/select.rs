//! Selects the members of a run.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::api::event::Status;
use crate::api::run::{Run, RunError};
use crate::base::compact_sort::CompactSort as _;
use crate::base::limits;
use crate::base::sorted::SortedMap;
use crate::base::types::Name;
use crate::formats::go_regex::GoRegex;
use crate::state::ctx::Ctx;
use crate::state::members::Member;

/// The reason in the result of a member that has left.
pub(super) const LEFT: &str = "it has left";

/// Returns the selected members in the order in which they start, and those that match but have
/// left. A member that the run names is selected even then.
pub(super) fn select(ctx: &Ctx<'_>, run: &Run) -> Result<(Vec<Name>, Vec<Name>), RunError> {
    let mut candidates = match &run.nodes {
        Some(names) => named(ctx, names)?,
        None => ctx.table.listed().collect(),
    };
    let mut excluded = Vec::from_iter(named(ctx, &run.exclude)?.into_iter().map(Member::name));
    excluded.compact_sort();
    candidates.retain(|member| excluded.binary_search(&member.name()).is_err());
    let matching = with_tags(candidates, &run.tags)?;
    let mut names = Vec::from_iter(matching.iter().map(|member| member.name().clone()));
    // The restart of this node ends the run.
    let is_last = |name: &Name| run.wait_for_restart.is_some() && *name == ctx.config.name;
    names.compact_sort_by(|one, other| {
        (is_last(one), natural(one)).cmp(&(is_last(other), natural(other)))
    });
    names.dedup();
    let is_selected = |name: &Name| run.nodes.is_some() || !has_left(ctx, name);
    let (members, left): (Vec<_>, _) = names.into_iter().partition(is_selected);
    if members.is_empty() {
        return Err(RunError::NoMatch);
    }
    Ok((members, left))
}

/// Returns `true` if a member has left or is leaving.
pub(super) fn has_left(ctx: &Ctx<'_>, name: &Name) -> bool {
    let member = ctx.table.named(name);
    member.is_some_and(|it| matches!(it.status, Status::Leaving | Status::Left))
}

/// Describes a member that is not listed as alive.
pub(super) fn absence(ctx: &Ctx<'_>, name: &Name) -> Option<String> {
    let member = ctx.table.named(name);
    let (status, since) = member.map_or((Status::None, ctx.now), |it| (it.status, it.status_since));
    Some(match (status, ctx.now.since(since).as_secs()) {
        (Status::Alive, _) => return None,
        (Status::Leaving | Status::Left, _) => LEFT.into(),
        (Status::None, _) => "it is no longer a member".into(),
        (Status::Failed, seconds @ ..120) => alloc::format!("failed for {seconds}s"),
        (Status::Failed, seconds @ ..7_200) => alloc::format!("failed for {}m", seconds / 60),
        (Status::Failed, seconds) => alloc::format!("failed for {}h", seconds / 3_600),
    })
}

fn named<'a>(ctx: &'a Ctx<'_>, names: &[Name]) -> Result<Vec<&'a Member>, RunError> {
    let find = |name| ctx.table.named(name).filter(|it| it.status != Status::None);
    let unknown = Vec::from_iter(names.iter().filter(|name| find(name).is_none()).cloned());
    if !unknown.is_empty() {
        return Err(RunError::UnknownMembers(unknown));
    }
    Ok(names.iter().filter_map(find).collect())
}

/// Returns the members whose tags match all patterns. Each distinct value is matched once.
fn with_tags<'a>(
    mut members: Vec<&'a Member>,
    patterns: &[(Vec<u8>, Vec<u8>)],
) -> Result<Vec<&'a Member>, RunError> {
    if patterns.len() > limits::FILTERS_MAX {
        return Err(pattern_error(&"there are too many"));
    }
    let mut programs = limits::FILTERS_PROGRAM_BYTES_MAX as usize;
    let mut budget = limits::FILTERS_AWAITED_BYTES_MAX;
    for (key, pattern) in patterns {
        let regex = whole(pattern, &mut programs)?;
        // Without a choice, an anchored pattern takes one step per character.
        let has_choice = pattern.iter().any(|byte| b"*+?{|".contains(byte));
        let cost_per_byte = if has_choice { regex.memory() } else { 0 };
        let mut verdicts = SortedMap::new();
        for member in core::mem::take(&mut members) {
            let value = member.info().tags().remove(key).unwrap_or_default();
            if !verdicts.contains_key(&value) {
                let cost = cost_per_byte.saturating_mul(value.len()) / limits::FILTER_TEXT_BYTES;
                let left = budget.checked_sub(cost);
                budget = left.ok_or_else(|| pattern_error(&"it takes too long to match"))?;
                verdicts.insert(value.clone(), regex.is_match(&value));
            }
            if verdicts.get(&value) == Some(&true) {
                members.push(member);
            }
        }
    }
    Ok(members)
}

/// Compiles a pattern for whole values, so that `web|db` does not select `web-canary`.
fn whole(pattern: &[u8], budget: &mut usize) -> Result<GoRegex, RunError> {
    // A pattern such as `a)|(b` must not become valid through the parentheses around it.
    GoRegex::within(pattern, &mut budget.clone())
        .and_then(|_| GoRegex::within(&[b"^(?:", pattern, b")$"].concat(), budget))
        .map_err(|error| pattern_error(&error))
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
