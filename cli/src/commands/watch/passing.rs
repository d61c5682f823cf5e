//! The rule of `-passing`: members whose check is failing are omitted, but only while a listed
//! member is passing. If all fail, the check is more likely broken than every application, and an
//! empty list would serve nobody.

use super::member::{Member, Name};
use super::notices::Notice;
use crate::commands::check::tag::{CheckTag, Health};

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
        .any(|it| it.health == Some(Health::Passing) && !is_refused(&it.name));
    let key = tag.key();
    let mut listed = Vec::new();
    for member in members {
        if has_passing && member.health == Some(Health::Failing) {
            notices.push(("Omitted", format!("{key} is failing"), member.name.clone()));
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
