//! The rule of `-passing`: members whose check is failing are omitted, but only while a listed
//! member is passing. If all fail, the check is more likely broken than every application, and an
//! empty list would serve nobody.

use std::collections::BTreeSet;

use super::member::{Member, names};
use super::notices::Notice;
use super::{Level, folded, log};
use crate::commands::check::tag::{CheckTag, Health};

const OMITTED: &str = "Omitted";

pub(super) fn is_failing(member: &Member) -> bool {
    member.health == Some(Health::Failing)
}

/// Returns `true` if a member of `list` is passing.
pub(super) fn has_passing(selected: &[Member], list: &[Member]) -> bool {
    let listed = names(list);
    let counts = |it: &Member| it.health == Some(Health::Passing) && listed.contains(&it.name);
    selected.iter().any(counts)
}

/// Returns what the log must say about the choice of `list`.
pub(super) fn notices(tag: &CheckTag, selected: &[Member], list: &[Member]) -> Vec<Notice> {
    let (key, listed) = (tag.key(), names(list));
    if !has_passing(selected, list) {
        let reason = format!("no listed member has {key}=passing");
        let notice = |it: &Member| ("Not omitting", reason.clone(), it.name.clone());
        return list.iter().map(notice).collect();
    }
    let is_omitted = |it: &&Member| is_failing(it) && !listed.contains(&it.name);
    let notice = |it: &Member| (OMITTED, format!("{key} is failing"), it.name.clone());
    selected.iter().filter(is_omitted).map(notice).collect()
}

/// Logs the members of `list` that were omitted before.
pub(super) fn log_returns(logged: &BTreeSet<Notice>, list: &[Member]) {
    let listed = names(list);
    let omitted = logged.iter().filter(|(what, ..)| *what == OMITTED);
    let back = omitted.filter(|(.., name)| listed.contains(name));
    let names = Vec::from_iter(back.map(|(.., name)| name.clone()));
    if !names.is_empty() {
        log(
            Level::Info,
            format!("No longer omitted: {}", folded(&names)),
        );
    }
}
