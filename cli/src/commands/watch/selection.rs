//! The flags `-node`, `-exclude` and `-tag`. They select as in `serf run`, but a name need not exist.

use std::collections::BTreeSet;
use std::ffi::OsString;

use villein_core::go_regex::GoRegex;

use super::member::{Member, Name};
use crate::agent::tag_pair;
use crate::commands::node_set;
use crate::output::lossy;

/// The conditions that a member must all meet.
pub(super) struct Selection {
    /// Empty for all names.
    nodes: BTreeSet<Name>,
    excluded: BTreeSet<Name>,
    /// Keys of tags, each with a pattern for the whole value.
    tags: Vec<(Vec<u8>, GoRegex)>,
}

impl Selection {
    /// Parses the values of the three flags.
    pub(super) fn new(
        nodes: &[OsString],
        excluded: &[OsString],
        tags: &[OsString],
    ) -> Result<Self, String> {
        let names = |flag, sets: &[OsString]| {
            node_set::expand(flag, sets.iter().map(|set| set.as_encoded_bytes()))
                .map(BTreeSet::from_iter)
        };
        Ok(Self {
            nodes: names("-node", nodes)?,
            excluded: names("-exclude", excluded)?,
            tags: tags.iter().map(tag_filter).collect::<Result<_, _>>()?,
        })
    }

    /// Returns `true` if the member is selected. A missing tag counts as empty.
    pub(super) fn includes(&self, member: &Member) -> bool {
        let value = |key| member.tags.get(key).map_or(&[][..], Vec::as_slice);
        (self.nodes.is_empty() || self.nodes.contains(&member.name))
            && !self.excluded.contains(&member.name)
            && self.tags.iter().all(|(key, it)| it.is_match(value(key)))
    }
}

fn tag_filter(flag: &OsString) -> Result<(Vec<u8>, GoRegex), String> {
    let (key, pattern) = tag_pair(flag.as_encoded_bytes())
        .map_err(|error| format!("{error}: expected KEY=REGEXP"))?;
    // Compiled on its own first, because the parentheses would make `a)|(b` valid.
    let whole = GoRegex::new(&pattern)
        .and_then(|_| GoRegex::new(&[b"^(?:", &pattern[..], b")$"].concat()))
        .map_err(|error| format!("invalid pattern in -tag {}: {error}", lossy(&key)))?;
    Ok((key, whole))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_must_meet_all_conditions_with_whole_values() {
        let flags = |values: &[&str]| Vec::from_iter(values.iter().map(OsString::from));
        let tags = flags(&["role=web|api", "canary="]);
        let selection = Selection::new(&flags(&["n[1-3]"]), &flags(&["n3"]), &tags).unwrap();
        let includes =
            |name, tags: &[_]| selection.includes(&Member::example(name, "10.0.0.1:1", tags));
        assert!(includes("n1", &[("role", "api")]));
        assert!(!includes("n1", &[("role", "web-old")]));
        assert!(!includes("n1", &[("role", "web"), ("canary", "yes")]));
        assert!(!includes("n3", &[("role", "web")]));
        assert!(!includes("n4", &[("role", "web")]));
    }
}
