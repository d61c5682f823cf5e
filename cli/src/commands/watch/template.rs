//! Turns a list into text.
//!
//! Names and tags come from other hosts, and the text often configures a privileged program. So a
//! template sees only *plain* names and tags, which consist of ASCII letters, digits and `._-:/@+`,
//! unless it asks for `raw_tags`. A member that lacks a tag is left out instead of blocking the file
//! (`blame.rs`). A new template is tried with a made-up member, so that a typo is reported at the
//! start instead of at the first change of the cluster.

mod blame;
mod jinja;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use villein::internal::os::bounded;
use villein::internal::os::errors::os_error;
use villein_core::internal::saved_text::{SavedText, decode};
use villein_daemon::member_line;

use self::blame::Search;
use self::jinja::Template;
use self::values::{Scope, is_plain};
use super::member::{Member, Name};
use super::notices::Notice;
use crate::output::lossy;

const SOURCE_BYTES_MAX: usize = 1 << 20;
pub(super) const OUTPUT_BYTES_MAX: usize = 16 << 20;
/// The start of the notice about a member that an output lacks.
pub(super) const LEFT_OUT: &str = "Left out";

/// The result of rendering a list.
#[derive(Clone)]
pub(super) struct Rendering {
    pub(super) output: Result<Arc<[u8]>, String>,
    /// The list without those that are left out.
    pub(super) members: Vec<Member>,
    pub(super) left_out: Vec<Notice>,
}

/// The format of the output.
pub(super) enum Renderer {
    /// No template: one line per member, as handlers of member events get on standard input.
    Lines,
    Template(PathBuf, Box<Template>),
}

impl Renderer {
    /// Reads the template, if there is one. The error names its file and line.
    pub(super) fn load(path: Option<PathBuf>) -> Result<Self, String> {
        let Some(path) = path else {
            return Ok(Self::Lines);
        };
        let template = Template::compile(path.display().to_string(), read_source(&path)?)?;
        let sample = Member {
            name: "sample".into(),
            addr: (Ipv4Addr::LOCALHOST, 7946).into(),
            tags: Default::default(),
            health: None,
        };
        let tried = search(&template, &[sample], &[]).try_out();
        tried.map_err(|error| template.describe(&error))?;
        Ok(Self::Template(path, Box::new(template)))
    }

    /// Reads the template again.
    pub(super) fn reread(&self) -> Result<Self, String> {
        match self {
            Self::Lines => Ok(Self::Lines),
            Self::Template(path, _) => Self::load(Some(path.clone())),
        }
    }

    /// Renders those of `list` that can be rendered. It is a part of all `selected` members.
    pub(super) fn render(&self, list: &[Member], selected: &[Member]) -> Rendering {
        let (mut members, odd): (Vec<_>, Vec<_>) =
            list.iter().cloned().partition(|it| is_plain(&it.name));
        let rule = "a name may have only ASCII letters, digits and ._-:/@+";
        let mut left_out =
            Vec::from_iter(odd.into_iter().map(|it| (LEFT_OUT, rule.into(), it.name)));
        let output = if let Self::Template(_, template) = self {
            let mut search = search(template, &members, selected);
            let output = search.render();
            for (index, reason) in search.blamed.into_iter().rev().filter(|_| output.is_ok()) {
                left_out.push((LEFT_OUT, reason, members.remove(index).name));
            }
            output.map(Arc::from)
        } else {
            let line = |it: &Member| member_line(&it.name, it.addr.ip(), &it.tags);
            Ok(members.iter().flat_map(line).collect())
        };
        Rendering {
            output,
            members,
            left_out,
        }
    }

    /// Returns `true` if `list` has entries, and `others` would add none even if they had the tags that the
    /// template asks them for.
    pub(super) fn has_no_entry_for(&self, others: &[&Member], list: &[Member]) -> bool {
        let Self::Template(_, template) = self else {
            return false;
        };
        let mut longer = Vec::from_iter(list.iter().chain(others.iter().copied()).cloned());
        let mut trial = search(template, &longer, list);
        if trial.render().is_err() {
            return false;
        }
        for member in &mut longer[list.len()..] {
            for key in &trial.lacking {
                let value = member.tags.entry(key.as_str().into()).or_default();
                if value.is_empty() {
                    *value = b"unset".into();
                }
            }
        }
        let rendering = self.render(&longer, list);
        // A loop may print blank space for each member.
        let printed = |it: Rendering| it.output.map(|output| words(&output));
        let wanted = printed(self.render(list, list));
        // If nobody has an entry, the tag has probably been lost where it was needed.
        rendering.left_out.is_empty()
            && printed(rendering) == wanted
            && wanted != printed(self.render(&[], list))
    }

    /// Renders `list`. Fails if that loses a member that the `old` template has `installed`, apart
    /// from those that are `missing`.
    pub(super) fn require_members(
        &self,
        old: &Self,
        installed: &Rendering,
        list: &[Member],
        selected: &[Member],
        missing: &BTreeSet<Name>,
    ) -> Result<Rendering, String> {
        let new = self.render(list, selected);
        let new_words = words(&new.output.clone()?);
        let old_words = words(installed.output.as_deref().unwrap_or_default());
        for member in list.iter().filter(|it| !missing.contains(&it.name)) {
            let name = lossy(&member.name);
            if let Some((_, why, _)) = new.left_out.iter().find(|it| it.2 == member.name) {
                return Err(format!("it would leave out {name}: {why}"));
            }
            // A typo in `selectattr` or in a value is no error, but the member is not printed.
            if !self.prints(member, list, selected, &new_words)
                && old.prints(member, &installed.members, selected, &old_words)
            {
                return Err(format!(
                    "it would not print {name}. Restart if that is right"
                ));
            }
        }
        Ok(new)
    }

    /// Returns `true` if the output for `list`, whose [`words`] are `printed`, shows `member`.
    fn prints(
        &self,
        member: &Member,
        list: &[Member],
        selected: &[Member],
        printed: &[String],
    ) -> bool {
        let name = lossy(&member.name);
        let ip = member.addr.ip().to_string();
        if printed.binary_search(&name).is_ok() || printed.binary_search(&ip).is_ok() {
            return true;
        }
        // The template may print only a tag, so find out what it prints without the member.
        let others = Vec::from_iter(list.iter().filter(|it| it.name != member.name).cloned());
        let Ok(output) = self.render(&others, selected).output else {
            return true;
        };
        // Count the words, because a total such as `members | length` changes with any member.
        let remaining = words(&output);
        let with_name = |all: &[String]| all.iter().filter(|word| word.contains(&name)).count();
        remaining.len() < printed.len() || with_name(&remaining) != with_name(printed)
    }

    /// Returns a notice for each tag of the member that the template does not find in `tags`.
    pub(super) fn hidden_tags(&self, member: &Member) -> impl Iterator<Item = Notice> {
        let keys = member.tags.keys().filter(|_| !matches!(self, Self::Lines));
        let hidden = keys.filter(|key| Scope::Tags.tag(member, key).is_none());
        let reason = |key| format!("{key} is empty or not plain text, so only raw_tags has it");
        hidden.map(move |key| ("Hiding a tag of", reason(lossy(key)), member.name.clone()))
    }
}

/// Returns the words of an output, sorted. A host name or an IPv4 address is one word.
fn words(output: &[u8]) -> Vec<String> {
    let words = output.split(|byte| !byte.is_ascii_alphanumeric() && !b"._-".contains(byte));
    let mut words = Vec::from_iter(words.filter(|it| !it.is_empty()).map(lossy));
    words.sort_unstable();
    words
}

fn search<'a>(template: &'a Template, list: &[Member], selected: &'a [Member]) -> Search<'a> {
    Search {
        template,
        list: list.into(),
        selected,
        blamed: BTreeMap::new(),
        lacking: BTreeSet::new(),
    }
}

/// Reads a template as editors save it. As in Jinja, the output has Unix line endings.
fn read_source(path: &Path) -> Result<String, String> {
    let file = path.display();
    let bytes = bounded::read(path, SOURCE_BYTES_MAX)
        .map_err(|error| format!("cannot read the template '{file}': {}", os_error(&error)))?;
    let SavedText { text, invalid_line } = decode(&bytes);
    if let Some(line) = invalid_line {
        return Err(format!(
            "{file}:{line}: the text is not UTF-8: save it as UTF-8"
        ));
    }
    let text = text.replace("\r\n", "\n");
    // An editor may have truncated the file in the middle of saving it. Rendering that would empty
    // the output file.
    if text.trim().is_empty() {
        return Err(format!("{file}:1: the template is empty"));
    }
    Ok(text)
}

#[cfg(test)]
pub(super) mod tests;
