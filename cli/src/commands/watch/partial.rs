//! Finds the members that can be installed if the whole list fails.
//!
//! One member with `port=80800` makes the check fail, and must not keep a drained server in the
//! file. The check does not say who is at fault. So the members are tried in ever smaller groups, on
//! top of those that were accepted. The first group is all but the members that were rejected before.
//!
//! # Invariants
//!
//! - The result has only current entries, and has been rendered and checked as it is.
//! - Nobody is blamed unless the template and the check work for other members.
//! - A member that is in the file is left out only after it has failed on its own. New members may have to wait
//!   for the next search, so that they delay no drain.
//! - A search gives up if [`CHECKS_MAX`] checks have accepted nobody, which is the case if about the first
//!   two dozen members all fail.
//! - If the oldest rejection no longer holds, the cause may have been a common one, so all are tried again.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use villein_core::internal::ranges::natural_order;

use super::member::{Member, Name};
use super::rules::Rules;
use super::template::Rendering;
use crate::client::stopwatch;

/// Checks after which a search stops, unless it has yet to decide about a member that is in the file. One bad
/// member among 1,000 takes about 20.
const CHECKS_MAX: usize = 48;
/// How long a search goes on for new members. The next retry continues it.
const PROGRESS_TIME_MAX: Duration = Duration::from_secs(3);

/// The members that have failed on their own, each with the reason. The oldest rejection is first.
#[derive(Default)]
pub(super) struct Rejected(pub(super) Vec<(Member, String)>);

impl Rejected {
    /// Returns those of the `wanted` members that are accepted, and notes the others.
    pub(super) fn search(
        &mut self,
        rules: &Rules<'_>,
        wanted: &[Member],
        mut check: impl FnMut(&Arc<[u8]>) -> Result<(), String>,
    ) -> Option<Rendering> {
        let installed = by_name(rules.installed.unwrap_or_default());
        // A new watcher does not know who is in the file.
        let is_listed = |it: &Member| rules.installed.is_none() || installed.contains_key(&it.name);
        let mut groups = self.groups(wanted);
        let mut doubted = Vec::from_iter(self.0.iter().map(|(member, _)| member.clone()));
        let (mut accepted, mut rejected) = (None::<Rendering>, Vec::new());
        let (mut left_out, mut may_pass_now, mut has_progress) = (Vec::new(), false, false);
        let (began, mut checks) = (stopwatch(), 0);
        while let Some(mut group) = groups.pop() {
            let before = accepted.iter().flat_map(|it| &it.members);
            let mut list = Vec::from_iter(before.chain(&group).cloned());
            list.sort_by_cached_key(|member| natural_order(&member.name));
            let mut rendering = rules.render(&list);
            checks += usize::from(rendering.output.is_ok());
            let verdict = rendering.output.clone().and_then(|it| check(&it));
            has_progress |= (verdict.is_ok() || group.len() == 1) && !group.iter().all(is_listed);
            match (verdict, group.len()) {
                (Ok(()), _) => {
                    if doubted.first() == group.first() && doubted.len() > 1 {
                        groups.insert(0, mem::take(&mut doubted).split_off(1));
                    }
                    left_out.append(&mut rendering.left_out);
                    may_pass_now = !rejected.is_empty();
                    accepted = Some(rendering);
                }
                (Err(reason), 1) => rejected.push((group.remove(0), reason)),
                (Err(_), _) => groups.extend(split(group, &installed)),
            }
            // Everybody may need a member that was rejected before, such as a new primary.
            if groups.is_empty() && accepted.is_none() && doubted.len() > 1 {
                groups.push(mem::take(&mut doubted).split_off(1));
            }
            // A member may need a later one, as a replica needs its primary.
            if groups.is_empty() && mem::take(&mut may_pass_now) {
                groups.push(rejected.drain(..).map(|(member, _)| member).collect());
            }
            let is_over = |limit| checks >= CHECKS_MAX || began.elapsed() > limit;
            let Some(part) = &accepted else {
                if is_over(rules.timeout) {
                    break;
                }
                continue;
            };
            let undecided = groups.iter().flatten();
            let mut undecided =
                undecided.chain(rejected.iter().map(|it| &it.0).filter(|_| may_pass_now));
            // A part of less than half would not be installed, and so the next search would repeat this one.
            let can_wait = has_progress && part.members.len() * 2 >= rules.selected.len();
            if can_wait && is_over(PROGRESS_TIME_MAX) && !undecided.any(is_listed) {
                break;
            }
        }
        let Some(mut accepted) = accepted else {
            // Otherwise the next search would repeat this one.
            if !self.0.is_empty() {
                self.0.rotate_left(1);
            }
            return None;
        };
        accepted.left_out = left_out;
        // The check may have broken during the search.
        if rejected.iter().any(|(member, _)| is_listed(member)) {
            check(accepted.output.as_ref().ok()?).ok()?;
        }
        let listed = by_name(&accepted.members);
        let is_decided =
            |name| listed.contains_key(name) || rejected.iter().any(|it| it.0.name == *name);
        let older = Vec::from_iter(self.0.iter().filter(|it| !is_decided(&it.0.name)).cloned());
        self.0 = [older, rejected].concat();
        Some(accepted)
    }

    /// Returns the groups to try, the first one last. Of the rejected members that have not changed, only the
    /// oldest gets another turn, or each drain would wait for all their checks.
    fn groups(&mut self, wanted: &[Member]) -> Vec<Vec<Member>> {
        let mut untried = by_name(wanted);
        self.0.retain(|(it, _)| {
            untried.get(&it.name) == Some(&it) && untried.remove(&it.name).is_some()
        });
        let others = wanted.iter().filter(|it| untried.contains_key(&it.name));
        let oldest = Vec::from_iter(self.0.first().map(|(member, _)| member.clone()));
        let groups = [oldest, others.cloned().collect()].into_iter();
        groups.filter(|it| !it.is_empty()).collect()
    }
}

/// Divides a group that has failed, the most promising part last: into new, changed and unchanged members, or
/// else into halves.
fn split(group: Vec<Member>, installed: &BTreeMap<&Name, &Member>) -> Vec<Vec<Member>> {
    let (mut new, mut changed, mut unchanged) = (Vec::new(), Vec::new(), Vec::new());
    for member in group {
        match installed.get(&member.name) {
            None => new.push(member),
            Some(old) if **old == member => unchanged.push(member),
            Some(_) => changed.push(member),
        }
    }
    let mut parts = vec![new, changed, unchanged];
    parts.retain(|it| !it.is_empty());
    if let [whole] = &mut parts[..] {
        let second_half = whole.split_off(whole.len() / 2);
        parts.insert(0, second_half);
    }
    parts
}

fn by_name(list: &[Member]) -> BTreeMap<&Name, &Member> {
    list.iter().map(|member| (&member.name, member)).collect()
}

#[cfg(test)]
mod tests;
