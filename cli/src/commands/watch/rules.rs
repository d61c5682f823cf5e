//! Decides which list is installed.
//!
//! An error does not say whether the template or a member is at fault, and either guess can cause an
//! outage: one freezes drains, the other removes healthy servers. These rules bound the guesses.
//!
//! # Invariants
//!
//! 1. If the whole list renders and passes the check, it is installed.
//! 2. Otherwise each change to the installed list that passes is made (`partial.rs`). A listed member
//!    can be left out for a tag that it lacks, but never for a value that its entry needs
//!    (`template/blame.rs`).
//! 3. If the installed list fails too, or no wanted member would remain, nothing is installed.
//! 4. At a start, errors leave out at most half of the live members that the existing file names,
//!    unless the new file names at least half as many members.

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
    /// How long a search for a first list goes on while it has accepted nobody.
    pub(super) timeout: Duration,
}

impl Rules<'_> {
    pub(super) fn render(&self, list: &[Member]) -> Rendering {
        let installed = self.installed.unwrap_or_default();
        self.renderer.render(list, self.selected, installed)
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
        let (mut part, mut wanted) = (rejected.search(self, wanted, &mut check), wanted);
        let listed = part.as_ref().map(|it| &it.members[..]).or(self.installed);
        if !wanted.iter().any(is_failing) && self.needs_failing(listed.unwrap_or_default()) {
            (part, wanted) = (rejected.search(self, self.selected, check), self.selected);
        }
        part.filter(|it| !names(&it.members).is_disjoint(&names(wanted)))
    }

    /// Fails if a first list breaks rule 4. The members that are `missing` are not alive.
    pub(super) fn require_half(
        &self,
        existing: &[u8],
        new: &Rendering,
        missing: &BTreeSet<Name>,
    ) -> Result<(), String> {
        let output = new.output.as_deref().unwrap_or_default();
        let (before, after) = (mentions(existing), mentions(output));
        let listed = names(&new.members);
        let omits = has_passing(self.selected, &new.members);
        let named_before = self.named_members(&before, missing);
        let mut lost = Vec::new();
        for (member, word) in &named_before {
            let is_left_out = !(listed.contains(&member.name) || omits && is_failing(member));
            // The template's own text may mention a member too, as in `bind 10.0.0.1`.
            if is_left_out && after(word) < before(word) {
                lost.push(member.name.clone());
            }
        }
        // The length of the list would also count the members that the template does not print.
        let mut named_after = self.named_members(&after, missing);
        named_after.retain(|(member, _)| !lost.contains(&member.name));
        if lost.len() * 2 <= named_before.len() || named_after.len() * 2 >= named_before.len() {
            return Ok(());
        }
        Err(format!(
            "errors would leave out {}, more than half of the members in the existing file. \
             Fix the template or their tags, or delete the file",
            folded(&lost)
        ))
    }

    /// Returns the live members that a file names, each with the name or address that stands for it.
    fn named_members(
        &self,
        mentions: impl Fn(&[u8]) -> usize,
        missing: &BTreeSet<Name>,
    ) -> Vec<(&Member, Vec<u8>)> {
        // Agents may share an address, so it does not count if the file has the name of one of them.
        let by_name = self.selected.iter().filter(|it| mentions(&it.name) > 0);
        let taken = BTreeSet::from_iter(by_name.map(|it| it.addr.ip()));
        let mut named = Vec::new();
        for member in self.selected {
            let word = match member.addr.ip() {
                ip if taken.contains(&ip) => member.name.clone(),
                ip => ip.to_string().into_bytes(),
            };
            if !missing.contains(&member.name) && mentions(&word) > 0 {
                named.push((member, word));
            }
        }
        named
    }
}

/// Returns a function that counts a name or address in a text: `web1` in `web1.dc`, but not in `web10`.
fn mentions(text: &[u8]) -> impl Fn(&[u8]) -> usize {
    const NAME_BYTES_MAX: usize = 512;
    // Searching the whole text for each member would take quadratic time. So sort the suffixes that
    // begin with a word: those that begin with the same name are then adjacent.
    let mut suffixes = Vec::new();
    for start in 0..text.len() {
        if start == 0 || !text[start - 1].is_ascii_alphanumeric() {
            let end = text.len().min(start + NAME_BYTES_MAX);
            suffixes.push(&text[start..end]);
        }
    }
    suffixes.sort_unstable();
    move |name| {
        let first = suffixes.partition_point(|suffix| *suffix < name);
        suffixes[first..]
            .iter()
            .map_while(|suffix| suffix.strip_prefix(name))
            .filter(|rest| !rest.first().is_some_and(u8::is_ascii_alphanumeric))
            .count()
    }
}

#[cfg(test)]
mod tests;
