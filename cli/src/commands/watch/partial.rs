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
//!   also print something for an accepted one. For a single member its lines suffice, so that the
//!   only backup can be left out.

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
/// How long a search goes on after it has decided a change. The next retry continues it.
const PROGRESS_TIME_MAX: Duration = Duration::from_secs(3);

/// What is wanted for a name. `None` removes the member.
type Change = (Name, Option<Member>);

/// The changes that were rejected on their own, each with the reason.
#[derive(Default)]
pub(super) struct Rejected(pub(super) Vec<(Change, String)>);

impl Rejected {
    pub(super) fn has(&self, name: &Name) -> bool {
        self.0.iter().any(|((it, _), _)| it == name)
    }

    /// Returns the installed list with those changes that are accepted, and notes the others.
    /// A new watcher gives up if nothing is accepted within `timeout`.
    pub(super) fn search(
        &mut self,
        renderer: &Renderer,
        selected: &[Member],
        installed: Option<&[Member]>,
        wanted: &[Member],
        timeout: Duration,
        mut check: impl FnMut(&Arc<[u8]>) -> Result<(), String>,
    ) -> Option<Rendering> {
        let mut list = installed.unwrap_or_default().to_vec();
        let mut groups = Some(self.changes_to_try(&list, wanted)).filter(|it| !it.is_empty())?;
        groups.extend(installed.map(|_| Vec::new()));
        let (mut accepted, mut rejected, mut may_pass_now) = (None, Vec::new(), false);
        let (began, mut checks) = (stopwatch(), 0);
        while let Some(mut group) = groups.pop() {
            let candidate = with_changes(&list, &group);
            let rendering = renderer.render(&candidate, selected);
            checks += usize::from(rendering.output.is_ok());
            let parts = || Some(renderer.printing_parts(&rendering.members));
            let verdict = match rendering.output.clone() {
                Ok(output) => check(&output).map_err(|reason| (reason, parts())),
                Err(RenderError::Unexplained(reason, part)) => {
                    Err((reason, part.map(|it| [it].into())))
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
            // A first list must be complete, or it would drop members from an existing file.
            let time_max = match installed {
                None if accepted.is_some() => None,
                Some(installed) if list != installed || !rejected.is_empty() => {
                    Some(PROGRESS_TIME_MAX)
                }
                Some(_) => Some(Duration::MAX),
                None => Some(timeout),
            };
            if time_max.is_some_and(|max| checks >= CHECKS_MAX || began.elapsed() > max) {
                break;
            }
            // A change may need a later one, as a replica needs its primary.
            if groups.is_empty() && mem::take(&mut may_pass_now) {
                groups.push(rejected.drain(..).map(|(change, ..)| change).collect());
            }
        }
        let accepted = accepted?;
        let printing = renderer.printing_parts(&accepted.members);
        let works = |part: &Part| {
            let is_alike =
                |it: &Part| it.overlaps(*part) || rejected.len() == 1 && it.line == part.line;
            printing.iter().any(is_alike)
        };
        let mut suspects = rejected.iter().map(|(.., parts)| parts.as_ref());
        // The check may also have broken during the search.
        if installed.is_none()
            && !(suspects.all(|it| it.is_some_and(|parts: &BTreeSet<_>| parts.iter().all(works)))
                && check(accepted.output.as_ref().ok()?).is_ok())
        {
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
    /// drain would wait for their checks. New removals are a group of their own, which is
    /// last, and so tried first.
    fn changes_to_try(&mut self, installed: &[Member], wanted: &[Member]) -> Vec<Vec<Change>> {
        let mut changes = changes(installed, wanted);
        self.0.retain(|(it, _)| changes.contains(it));
        changes.retain(|change| !self.0.iter().any(|(it, _)| it == change));
        let (removals, mut others): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|it| it.1.is_none());
        others.extend(self.0.first().map(|(change, _)| change.clone()));
        [others, removals]
            .into_iter()
            .filter(|it| !it.is_empty())
            .collect()
    }
}

/// Returns the changes that turn one list into another.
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
