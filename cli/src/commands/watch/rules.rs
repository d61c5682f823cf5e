//! Decides which list is installed.
//!
//! The file never has an outdated entry beside current ones: it is the rendering of members as they are now,
//! or it stays as it is. An error does not say whether the template or a member is at fault, but a fault that
//! most members share is probably the template's.
//!
//! # Invariants
//!
//! 1. A member whose entry cannot be rendered or checked is left out (`template/blame.rs`, `partial.rs`).
//! 2. If that would leave out more than half of the selected live members, or all members, nothing is installed.
//!    Members that would have no entry anyway do not count, such as all but one in a template for the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::folded;
use super::member::{Member, Name, names};
use super::partial::Rejected;
use super::passing::{has_passing, is_failing};
use super::template::{Renderer, Rendering};

/// What the decision depends on.
pub(super) struct Rules<'a> {
    pub(super) renderer: &'a Renderer,
    pub(super) selected: &'a [Member],
    /// `None` until this process has installed a list.
    pub(super) installed: Option<&'a [Member]>,
    /// How long a search goes on while it has accepted nobody.
    pub(super) timeout: Duration,
}

impl Rules<'_> {
    pub(super) fn render(&self, list: &[Member]) -> Rendering {
        self.renderer.render(list, self.selected)
    }

    /// Renders the whole list, without the members that `-passing` omits.
    pub(super) fn wanted(&self) -> Rendering {
        let healthy = Vec::from_iter(self.selected.iter().filter(|it| !is_failing(it)).cloned());
        let rendering = self.render(&healthy);
        if self.needs_failing(&rendering.members) {
            return self.render(self.selected);
        }
        rendering
    }

    fn needs_failing(&self, list: &[Member]) -> bool {
        self.selected.iter().any(is_failing) && !has_passing(self.selected, list)
    }

    /// Returns as much of a rejected list as can be installed.
    pub(super) fn accepted_part(
        &self,
        wanted: &[Member],
        rejected: &mut Rejected,
        mut check: impl FnMut(&Arc<[u8]>) -> Result<(), String>,
    ) -> Option<Rendering> {
        let mut part = rejected.search(self, wanted, &mut check);
        let listed = part.as_ref().map_or(&[][..], |it| &it.members);
        if !wanted.iter().any(is_failing) && self.needs_failing(listed) {
            part = rejected.search(self, self.selected, check);
        }
        part.filter(|it| !it.members.is_empty())
    }

    /// Fails if `list` breaks rule 2. The members that are `missing` are not alive.
    pub(super) fn require_half(
        &self,
        list: &[Member],
        missing: &BTreeSet<Name>,
    ) -> Result<(), String> {
        let (listed, omits) = (names(list), has_passing(self.selected, list));
        let live = Vec::from_iter(
            self.selected
                .iter()
                .filter(|it| !missing.contains(&it.name)),
        );
        let is_left_out = |it: &&&Member| !(listed.contains(&it.name) || omits && is_failing(it));
        let left_out = Vec::from_iter(live.iter().filter(is_left_out).copied());
        let is_tolerable = |count: usize| count * 2 <= live.len();
        let installed = names(self.installed.unwrap_or_default());
        let (lost, others): (Vec<&Member>, Vec<_>) =
            left_out.iter().partition(|it| installed.contains(&it.name));
        if is_tolerable(left_out.len())
            || is_tolerable(lost.len()) && self.renderer.has_no_entry_for(&others, list)
        {
            return Ok(());
        }
        let left_out = Vec::from_iter(left_out.iter().map(|it| it.name.clone()));
        Err(format!(
            "errors would leave out {}, more than half of the members, so the output stays as it is. \
             Fix the template or their tags, or select the others with -tag",
            folded(&left_out)
        ))
    }
}

#[cfg(test)]
mod tests;
