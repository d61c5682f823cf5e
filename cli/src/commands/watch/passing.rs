//! The rule of `-passing`: members whose check is failing are omitted, but only while a listed
//! member is passing. If all fail, the check is more likely broken than every application, and an
//! empty list would serve nobody.

use std::collections::BTreeSet;

use super::member::{Member, Name};
use super::notices::Notice;
use super::{Level, folded, log};
use crate::commands::check::tag::{CheckTag, Health};

const OMITTED: &str = "Omitted";

pub(super) fn is_passing(member: &Member) -> bool {
    member.health == Some(Health::Passing)
}

/// Returns the members to list, and adds what the log must say about the choice. A member that
/// `is_refused` by `-check` will not be listed.
pub(super) fn filter(
    tag: &CheckTag,
    members: &[Member],
    is_refused: impl Fn(&Name) -> bool,
    notices: &mut Vec<Notice>,
) -> Vec<Member> {
    let has_passing = members
        .iter()
        .any(|it| is_passing(it) && !is_refused(&it.name));
    let key = tag.key();
    let mut listed = Vec::new();
    for member in members {
        if has_passing && member.health == Some(Health::Failing) {
            notices.push((OMITTED, format!("{key} is failing"), member.name.clone()));
            continue;
        }
        if !has_passing {
            let reason = format!("no listed member has {key}=passing");
            notices.push(("Not omitting", reason, member.name.clone()));
        }
        listed.push(member.clone());
    }
    listed
}

pub(super) fn has_omitted(notices: &[Notice]) -> bool {
    notices.iter().any(|(what, ..)| *what == OMITTED)
}

/// Logs the `wanted` members that were omitted before.
pub(super) fn log_returns(logged: &BTreeSet<Notice>, wanted: &[Member]) {
    let omitted = logged.iter().filter(|(what, ..)| *what == OMITTED);
    let back = omitted.filter(|(.., name)| wanted.iter().any(|it| it.name == *name));
    let names = Vec::from_iter(back.map(|(.., name)| name.clone()));
    if !names.is_empty() {
        log(
            Level::Info,
            format!("No longer omitted: {}", folded(&names)),
        );
    }
}
