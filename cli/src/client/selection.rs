//! The flags `-node`, `-exclude` and `-tag` of `run`, `watch` and `status`, and a warning about the
//! looser filters of `members` and `query`.
//!
//! `serf run` only expands the names ([`SelectionArgs::names`]), and its agent selects. The other two
//! apply a [`Selection`] to each member list that they fetch. A member may be named like a range,
//! such as `n1..2`, so the meaning of a set can change with that list.

use std::collections::BTreeSet;
use std::ffi::OsString;

use villein_core::internal::go_regex::GoRegex;
use villein_daemon::config::tag_pair;
use villein_daemon::rpc_protocol::Member;

use super::node_set::{self, SetFlag};
use crate::output::lossy;
use crate::rpc::{Client, RpcArgs};
use crate::ui;

/// The flags that select members.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SelectionArgs {
    #[arg(long, value_name = "SET")]
    #[arg(help = "Select only these members: names or ranges, such as web[01-30],db1 or web1..3")]
    node: Vec<OsString>,
    /// Remove these members from the selection
    #[arg(long, value_name = "SET")]
    exclude: Vec<OsString>,
    /// Select only members with a tag whose whole value matches
    #[arg(long, value_name = "KEY=REGEXP")]
    pub(crate) tag: Vec<OsString>,
}

/// The names that `-node` and `-exclude` stand for.
pub(crate) struct Names {
    /// Empty for all names.
    pub(crate) nodes: Vec<Vec<u8>>,
    pub(crate) excluded: Vec<Vec<u8>>,
}

impl SelectionArgs {
    /// Returns `true` if [`Self::names`] can depend on the members.
    pub(crate) fn is_ambiguous(&self) -> bool {
        let mut sets = self.node.iter().chain(&self.exclude);
        sets.any(|set| node_set::is_ambiguous(set.as_encoded_bytes()))
    }

    /// Fetches the member list if a set does not parse, because a text such as `web[1` may be a
    /// member's literal name. Returns an empty list if the agent is unreachable, so that the user
    /// sees the error about the set.
    pub(crate) fn members_if_malformed(&self, rpc: &RpcArgs) -> Vec<Member> {
        if !self.is_ambiguous() || self.names(&[]).is_ok() {
            return Vec::new();
        }
        match Client::connect(rpc) {
            Ok(mut client) => client.members().unwrap_or_default(),
            Err(_) => Vec::new(),
        }
    }

    /// Expands the sets. The name of one of the `members` is taken literally.
    pub(crate) fn names(&self, members: &[Member]) -> Result<Names, String> {
        let known = node_set::known(members);
        let expand = |flag, sets: &[OsString]| {
            node_set::expand(flag, sets.iter().map(|set| set.as_encoded_bytes()), &known)
        };
        Ok(Names {
            nodes: expand(SetFlag::Node, &self.node)?,
            excluded: expand(SetFlag::Exclude, &self.exclude)?,
        })
    }
}

/// The conditions that a member must all meet. Unlike in `serf run`, a name need not exist.
pub(crate) struct Selection {
    args: SelectionArgs,
    nodes: BTreeSet<Vec<u8>>,
    excluded: BTreeSet<Vec<u8>>,
    /// The members whose names look like ranges or lists, as of the last expansion.
    ambiguous: Vec<Vec<u8>>,
    tags: Vec<TagFilter>,
}

/// One `-tag`.
struct TagFilter {
    key: Vec<u8>,
    /// Matches only whole values.
    pattern: GoRegex,
}

impl TagFilter {
    /// A pattern that matches the empty string is exempt, because it selects members without the tag.
    fn is_unknown(&self, members: &[Member]) -> bool {
        !self.pattern.is_match(b"") && members.iter().all(|it| tag_of(it, &self.key).is_empty())
    }
}

/// Returns `true` if a filter needs a tag that none of the members has.
pub(crate) fn is_unknown_tag(key: &[u8], pattern: &[u8], members: &[Member]) -> bool {
    let key = key.to_vec();
    whole_match(pattern).is_ok_and(|pattern| TagFilter { key, pattern }.is_unknown(members))
}

impl Selection {
    pub(crate) fn new(args: SelectionArgs, rpc: &RpcArgs) -> Result<Self, String> {
        let members = args.members_if_malformed(rpc);
        Self::among(args, &members)
    }

    fn among(args: SelectionArgs, members: &[Member]) -> Result<Self, String> {
        let names = args.names(members)?;
        Ok(Self {
            nodes: names.nodes.into_iter().collect(),
            excluded: names.excluded.into_iter().collect(),
            ambiguous: Vec::new(),
            tags: args.tag.iter().map(tag_filter).collect::<Result<_, _>>()?,
            args,
        })
    }

    /// Expands the sets again if the members with range-like names have changed. A member that is
    /// named `n1..2` takes precedence over the range.
    pub(crate) fn update(&mut self, members: &[Member]) {
        let names = members.iter().map(|member| &member.name);
        let ambiguous = Vec::from_iter(names.filter(|it| node_set::is_ambiguous(it)).cloned());
        if ambiguous != self.ambiguous
            && let Ok(names) = self.args.names(members)
        {
            self.nodes = names.nodes.into_iter().collect();
            self.excluded = names.excluded.into_iter().collect();
            self.ambiguous = ambiguous;
        }
    }

    /// Returns `true` if the member is selected. A missing tag counts as empty.
    pub(crate) fn includes(&self, member: &Member) -> bool {
        let has_tag = |tag: &TagFilter| tag.pattern.is_match(tag_of(member, &tag.key));
        (self.nodes.is_empty() || self.nodes.contains(&member.name))
            && !self.excluded.contains(&member.name)
            && self.tags.iter().all(has_tag)
    }

    /// Returns the names of `-node` that none of the members has.
    pub(crate) fn unknown(&self, members: &[Member]) -> Vec<&[u8]> {
        let known = node_set::known(members);
        let names = self.nodes.iter().map(Vec::as_slice);
        names.filter(|name| !known.contains(name)).collect()
    }

    /// Returns the keys of `-tag` that none of the members has.
    pub(crate) fn unknown_keys(&self, members: &[Member]) -> Vec<Vec<u8>> {
        let unknown = self.tags.iter().filter(|tag| tag.is_unknown(members));
        unknown.map(|tag| tag.key.clone()).collect()
    }
}

/// Returns the value of a member's tag, which is empty if the tag is missing.
pub(crate) fn tag_of<'a>(member: &'a Member, key: &[u8]) -> &'a [u8] {
    let tag = member.tags.iter().find(|(name, _)| name == key);
    tag.map_or(&[], |(_, value)| value)
}

/// Compiles a pattern that has to match a whole value.
fn whole_match(pattern: &[u8]) -> Result<GoRegex, String> {
    // Compiled on its own first, because the parentheses would make `a)|(b` valid.
    GoRegex::new(pattern)
        .and_then(|_| GoRegex::new(&[b"^(?:", pattern, b")$"].concat()))
        .map_err(|error| error.to_string())
}

/// Warns if one of the `values` that Serf's rules have selected is not matched as a whole.
pub(crate) fn warn_of_partial_match<'a>(
    flag: &str,
    pattern: &[u8],
    mut values: impl Iterator<Item = &'a [u8]>,
) {
    if let Ok(whole) = whole_match(pattern)
        && let Some(value) = values.find(|value| !whole.is_match(value))
    {
        let pattern = lossy(pattern);
        let value = lossy(value);
        ui::warn(format!(
            "{flag}'{pattern}' also matches '{value}'. To match whole values, write {flag}'^({pattern})$'"
        ));
    }
}

fn tag_filter(flag: &OsString) -> Result<TagFilter, String> {
    let (key, pattern) = tag_pair(flag.as_encoded_bytes())
        .map_err(|error| format!("{error}: expected KEY=REGEXP"))?;
    let whole = whole_match(&pattern)
        .map_err(|error| format!("invalid pattern in -tag {}: {error}", lossy(&key)))?;
    Ok(TagFilter {
        key,
        pattern: whole,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(node: &str, exclude: &str, tags: &[&str]) -> Selection {
        let args = SelectionArgs {
            node: vec![node.into()],
            exclude: vec![exclude.into()],
            tag: tags.iter().map(OsString::from).collect(),
        };
        Selection::among(args, &[]).unwrap()
    }

    fn member(name: &str, tags: &[(&str, &str)]) -> Member {
        let pair = |&(key, value): &(&str, &str)| (key.into(), value.into());
        Member {
            name: name.into(),
            tags: tags.iter().map(pair).collect(),
            ..Member::default()
        }
    }

    #[test]
    fn a_member_must_meet_all_conditions_with_whole_values() {
        let selection = selection("n[1-3]", "n3", &["role=web|api", "canary="]);
        let includes = |name, tags: &[_]| selection.includes(&member(name, tags));
        assert!(includes("n1", &[("role", "api")]));
        assert!(!includes("n1", &[("role", "web-old")]));
        assert!(!includes("n1", &[("role", "web"), ("canary", "yes")]));
        assert!(!includes("n3", &[("role", "web")]));
        assert!(!includes("n4", &[("role", "web")]));
    }

    #[test]
    fn a_name_wins_over_a_range_while_its_member_exists() {
        let mut selection = selection("n1..2", "x", &[]);
        let members = [member("n1", &[]), member("n1..2", &[])];
        selection.update(&members);
        assert!(!selection.includes(&members[0]) && selection.includes(&members[1]));
        selection.update(&members[..1]);
        assert!(selection.includes(&members[0]));
    }
}
