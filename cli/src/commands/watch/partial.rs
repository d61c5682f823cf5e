//! Finds the changes that can be installed if the whole list is rejected.
//!
//! One member with `port=80800` makes the check fail, and must not keep a drained server in the
//! file. The check does not say who is at fault. So the changes since the installed list are tried
//! in ever smaller groups, on top of those that were accepted.
//!
//! # Invariants
//!
//! - The result has been rendered and checked as it is, and has at least one wanted member.
//! - A member whose change is not accepted keeps its installed entry, or stays out if it has none.
//! - Nobody is blamed unless the template and the check work. The installed list shows that by
//!   passing. A new watcher has none, and a typo in the part for one service would look as if all of
//!   its members were bad. So there, each part of the template that a rejected member needs must
//!   also print something for an accepted one.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use villein_core::ranges::natural_order;

use super::member::{Member, Name};
use super::template::{Part, RenderError, Renderer, Rendering};
use crate::commands::stopwatch;

/// Outputs that one search checks. One bad member among 1,000 changes takes about 20.
const CHECKS_MAX: usize = 48;
/// Time for the renderings of one search.
const RENDER_TIME_MAX: Duration = Duration::from_secs(5);

/// What is wanted for a name. `None` removes the member.
type Change = (Name, Option<Member>);

/// The changes that were rejected on their own, each with the reason.
#[derive(Default)]
pub(super) struct Rejected(pub(super) Vec<(Change, String)>);

impl Rejected {
    /// Returns the installed list with those changes that are accepted, and notes the others.
    pub(super) fn search(
        &mut self,
        renderer: &Renderer,
        selected: &[Member],
        installed: Option<&[Member]>,
        wanted: &[Member],
        mut check: impl FnMut(&Arc<[u8]>) -> Result<(), String>,
    ) -> Option<Rendering> {
        let mut list = installed.unwrap_or_default().to_vec();
        let mut groups = vec![self.changes_to_try(&list, wanted)?];
        groups.extend(installed.map(|_| Vec::new()));
        let (mut accepted, mut rejected, mut may_pass_now) = (None, Vec::new(), false);
        let (mut checks, mut spent) = (0, Duration::ZERO);
        while let Some(mut group) =
            groups.pop_if(|_| checks < CHECKS_MAX && spent < RENDER_TIME_MAX)
        {
            let began = stopwatch();
            let candidate = with_changes(&list, &group);
            let rendering = renderer.render(&candidate, selected);
            spent += began.elapsed();
            checks += usize::from(rendering.output.is_ok());
            let parts = || Some(renderer.printing_parts(&rendering.members));
            let verdict = match rendering.output.clone() {
                Ok(output) => check(&output).map_err(|reason| (reason, parts())),
                Err(RenderError::Unexplained(reason, part)) => {
                    Err((reason, part.map(|it| vec![it])))
                }
                Err(RenderError::Mistake(_)) => return None,
            };
            match (verdict, group.len()) {
                (Ok(()), _) => {
                    (list, accepted) = (candidate, Some(rendering));
                    may_pass_now = !rejected.is_empty();
                }
                (Err(_), 0) => return None,
                (Err((reason, parts)), 1) => rejected.push((group.remove(0), reason, parts)),
                (Err(_), len) => groups.extend([group.split_off(len / 2), group]),
            }
            // A change may need a later one, as a replica needs its primary.
            if groups.is_empty() && mem::take(&mut may_pass_now) {
                groups.push(rejected.drain(..).map(|(change, ..)| change).collect());
            }
        }
        let accepted = accepted?;
        let printing = renderer.printing_parts(&accepted.members);
        let works = |it: &Part| {
            printing
                .iter()
                .any(|p| p.start < it.end && it.start < p.end)
        };
        let all_work =
            |parts: &Option<Vec<_>>| parts.as_ref().is_some_and(|it| it.iter().all(works));
        let is_proven = groups.is_empty() && rejected.iter().all(|(.., parts)| all_work(parts));
        if installed.is_none() && !is_proven {
            return None;
        }
        let pending = changes(&list, wanted);
        let is_new = |change: &Change| !rejected.iter().any(|(it, ..)| it == change);
        self.0.retain(|(it, _)| pending.contains(it) && is_new(it));
        self.0.extend(
            rejected
                .into_iter()
                .map(|(change, reason, _)| (change, reason)),
        );
        let names = BTreeSet::from_iter(wanted.iter().map(|it| &it.name));
        let has_somebody = accepted.members.iter().any(|it| names.contains(&it.name));
        has_somebody.then_some(accepted)
    }

    /// Returns the new changes, and the one that was rejected longest ago. With all of those, each
    /// drain would wait for their checks.
    fn changes_to_try(&mut self, installed: &[Member], wanted: &[Member]) -> Option<Vec<Change>> {
        let mut changes = changes(installed, wanted);
        self.0.retain(|(it, _)| changes.contains(it));
        changes.retain(|change| !self.0.iter().any(|(it, _)| it == change));
        changes.extend(self.0.first().map(|(change, _)| change.clone()));
        (!changes.is_empty()).then_some(changes)
    }
}

/// Returns the changes that turn one list into another, removals first.
fn changes(installed: &[Member], wanted: &[Member]) -> Vec<Change> {
    let mut removed = BTreeMap::from_iter(installed.iter().map(|it| (&it.name, it)));
    let changed = wanted
        .iter()
        .filter(|it| removed.remove(&it.name) != Some(it));
    let changed = Vec::from_iter(changed.map(|it| (it.name.clone(), Some(it.clone()))));
    let removed = removed.into_keys().map(|name| (name.clone(), None));
    removed.chain(changed).collect()
}

fn with_changes(list: &[Member], changes: &[Change]) -> Vec<Member> {
    let mut members = BTreeMap::from_iter(list.iter().map(|it| (&it.name, Some(it))));
    members.extend(changes.iter().map(|(name, member)| (name, member.as_ref())));
    let mut list = Vec::from_iter(members.into_values().flatten().cloned());
    list.sort_by_cached_key(|member| natural_order(&member.name));
    list
}

#[cfg(test)]
mod tests;
