//! Finds the changes that can be installed if the whole list is rejected.
//!
//! One member with `port=80800` makes the check fail, and must not keep a drained server in the
//! file. The check does not say who is at fault. So the changes since the installed list are tried
//! in ever smaller groups, on top of those that were accepted.
//!
//! # Invariants
//!
//! - The result has been rendered and checked as it is.
//! - A member whose change is not accepted keeps its installed entry, or stays out if it has none.
//! - Nobody is blamed unless the template and the check work. The installed list shows that by
//!   passing. A new watcher has none, and a typo in the part for one service would look as if all of
//!   its members were bad. So there, each part of the template that a rejected member needs must
//!   also print something for an accepted one. For a single member its lines suffice, so that the
//!   only backup can be left out.
//! - A search for a first list gives up if [`CHECKS_MAX`] checks have accepted nobody, which is the case if
//!   about the first two dozen members all fail.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use villein_core::internal::ranges::natural_order;

use super::member::{Member, Name, names};
use super::rules::Rules;
use super::template::{Part, RenderError, Rendering};
use crate::client::stopwatch;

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
    /// Returns the installed list with those changes that are accepted, and notes the others.
    pub(super) fn search(
        &mut self,
        rules: &Rules<'_>,
        wanted: &[Member],
        mut check: impl FnMut(&Arc<[u8]>) -> Result<(), String>,
    ) -> Option<Rendering> {
        let (renderer, installed) = (rules.renderer, rules.installed);
        let mut list = installed.unwrap_or_default().to_vec();
        let mut groups = Some(self.changes_to_try(&list, wanted)).filter(|it| !it.is_empty())?;
        groups.extend(installed.map(|_| Vec::new()));
        let (mut accepted, mut rejected, mut may_pass_now) = (None, Vec::new(), false);
        let (began, mut checks, mut left_out) = (stopwatch(), 0, Vec::new());
        while let Some(mut group) = groups.pop() {
            let mut rendering = rules.render(&with_changes(&list, &group));
            if let (Err(_), [(_, Some(member))]) = (&rendering.output, &group[..]) {
                rendering = drained_by_deletion(rules, &list, member).unwrap_or(rendering);
            }
            checks += usize::from(rendering.output.is_ok());
            let parts = || Some(renderer.printing_parts(&rendering.members));
            let verdict = match rendering.output.clone() {
                Ok(output) => check(&output).map_err(|reason| (reason, parts())),
                Err(RenderError::Unexplained(reason, part)) => {
                    Err((reason, part.map(|it| [it].into())))
                }
                Err(RenderError::Mistake(reason)) if installed.is_some() => Err((reason, None)),
                Err(RenderError::Mistake(_)) => return None,
            };
            match (verdict, group.len()) {
                (Ok(()), _) => {
                    left_out.append(&mut rendering.left_out);
                    (list, accepted) = (rendering.members.clone(), Some(rendering));
                    may_pass_now = !rejected.is_empty();
                }
                (Err(_), 0) => return None,
                (Err((reason, parts)), 1) => rejected.push((group.remove(0), reason, parts)),
                (Err(_), len) => groups.extend([group.split_off(len / 2), group]),
            }
            let has_progress = |old| list != old && !names(&list).is_disjoint(&names(wanted));
            // A first list must be complete, or it would drop members from an existing file.
            let time_max = match installed {
                None if accepted.is_some() => None,
                Some(old) if !rejected.is_empty() || has_progress(old) => Some(PROGRESS_TIME_MAX),
                Some(_) => Some(Duration::MAX),
                None => Some(rules.timeout),
            };
            if time_max.is_some_and(|max| checks >= CHECKS_MAX || began.elapsed() > max) {
                break;
            }
            // A change may need a later one, as a replica needs its primary.
            if groups.is_empty() && mem::take(&mut may_pass_now) {
                groups.push(rejected.drain(..).map(|(change, ..)| change).collect());
            }
        }
        let mut accepted = accepted?;
        accepted.left_out = left_out;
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
        let mut pending = BTreeMap::from_iter(changes(&list, wanted));
        for ((name, _), ..) in &rejected {
            pending.remove(name);
        }
        self.0.retain(|((name, _), _)| pending.contains_key(name));
        let rejected = rejected.into_iter().map(|(change, why, _)| (change, why));
        self.0.extend(rejected);
        Some(accepted)
    }

    /// Returns the new changes, the rejected removals, and the change that was rejected longest ago.
    /// With all rejected ones, each drain would wait for their checks. New removals are a group of
    /// their own, which is last, and so tried first.
    fn changes_to_try(&mut self, installed: &[Member], wanted: &[Member]) -> Vec<Vec<Change>> {
        let mut new = BTreeMap::from_iter(changes(installed, wanted));
        self.0
            .retain(|((name, it), _)| new.get(name) == Some(it) && new.remove(name).is_some());
        let (removals, mut others): (Vec<_>, Vec<_>) =
            new.into_iter().partition(|it| it.1.is_none());
        others.sort_by_cached_key(|(name, _)| natural_order(name));
        let mut old = self.0.iter().map(|(change, _)| change.clone());
        others.extend(
            old.next()
                .into_iter()
                .chain(old.filter(|it| it.1.is_none())),
        );
        [others, removals]
            .into_iter()
            .filter(|it| !it.is_empty())
            .collect()
    }
}

/// Returns the rendering without `member`, if the tags that it has deleted suffice to leave it out.
/// A bad value of another tag can fail the template before that asks for a deleted one.
fn drained_by_deletion(rules: &Rules<'_>, list: &[Member], member: &Member) -> Option<Rendering> {
    let index = list.iter().position(|it| it.name == member.name)?;
    let mut trial = list.to_vec();
    trial[index]
        .tags
        .retain(|key, _| member.tags.contains_key(key));
    if trial[index] == list[index] {
        return None;
    }
    let rendering = rules.render(&trial);
    let is_left_out = !names(&rendering.members).contains(&member.name);
    is_left_out.then_some(rendering)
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
