//! Agents with another key or label.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::case::Case;
use super::survey::{ASKER, Survey};
use super::words::names;
use crate::api::why::{Cause, Finding};
use crate::base::compact_sort::CompactSort as _;
use crate::base::limits;
use crate::base::time::About;
use crate::base::types::Name;
use crate::state::evidence::{Mismatch, Stranger, Tcp};

/// Blames the asker if it reaches nobody, and its join targets or several members turn it away.
pub(super) fn asker_differs(case: &mut Case<'_>) {
    let survey = case.survey;
    if survey.all().any(|other| survey.is_reached(other)) {
        return;
    }
    for tcp in [Tcp::OtherKey, Tcp::Closed] {
        let mut others = case.open();
        others.retain(|&other| {
            survey
                .link(ASKER, other)
                .is_some_and(|link| link.tcp == Some(tcp))
        });
        if others.len() < 2
            && others
                .iter()
                .all(|&other| survey.subjects[other].is_tested())
        {
            continue;
        }
        let (cause, why) = if tcp == Tcp::OtherKey {
            (
                Cause::WrongKey,
                format!(
                    "the keys differ (here {}). Compare 'serf keys -status' on both hosts.",
                    key(survey)
                ),
            )
        } else {
            let label = label(&survey.label);
            (
                Cause::WrongLabel,
                format!(
                    "connections are closed without an answer. The labels differ (here {label}), or another program listens there."
                ),
            )
        };
        let text = format!(
            "{} cannot join {}: {why}",
            survey.name(ASKER),
            names(survey, &others)
        );
        case.blame(cause, ASKER, &others, text);
        others.into_iter().for_each(|other| case.close(other));
    }
}

/// Returns in what a member differs that ends connections with `tcp`, and the remedy. Returns `None`
/// if no packet shows that.
pub(super) fn mismatch(survey: &Survey, member: usize, tcp: Tcp) -> Option<(Cause, String)> {
    let ip = survey.subjects[member].addr.ip();
    let seen = survey.strangers().find(|stranger| stranger.host.ip() == ip);
    let answered = (tcp == Tcp::OtherKey).then_some(&Mismatch::OtherKey);
    Some(difference(
        survey,
        seen.map(|stranger| &stranger.mismatch).or(answered)?,
    ))
}

/// Names the hosts whose packets cannot be read, unless a finding about a member does.
pub(super) fn outside(case: &mut Case<'_>) {
    let survey = case.survey;
    let is_mismatch = |cause| matches!(cause, Cause::WrongKey | Cause::WrongLabel);
    if case.causes(ASKER).any(is_mismatch) {
        return;
    }
    let mut latest: Vec<&Stranger> = survey.strangers().collect();
    latest.compact_sort_by_key(|stranger| (stranger.host.ip(), stranger.age));
    latest.dedup_by_key(|stranger| stranger.host.ip());
    for stranger in latest.into_iter().take(limits::PANEL_MAX) {
        let ip = stranger.host.ip();
        let is_settled = |member: usize| {
            let subject = &survey.subjects[member];
            let has_joined_since = survey.is_reached(member) && subject.status_age < stranger.age;
            subject.addr.ip() == ip && (has_joined_since || case.causes(member).any(is_mismatch))
        };
        if survey.all().any(is_settled) {
            continue;
        }
        let has_seen = |member: &usize| {
            survey.subjects[*member]
                .strangers
                .iter()
                .any(|seen| seen.host.ip() == ip)
        };
        let witnesses = names(survey, &survey.all().filter(has_seen).collect::<Vec<_>>());
        let (cause, difference) = difference(survey, &stranger.mismatch);
        case.add(Finding {
            cause,
            member: Name::new(ip.to_string()),
            with: Vec::new(),
            age: None,
            text: format!("{ip} tries to join {witnesses} with {difference} A 'serf xray' from there looks the same."),
            evidence: [format!(
                "Its last unreadable connection arrived {} ago.",
                About(stranger.age)
            )]
            .into(),
        });
    }
}

/// Describes the other agent's setting, and the remedy. Encrypted packets do not name their key.
fn difference(survey: &Survey, mismatch: &Mismatch) -> (Cause, String) {
    let theirs = match mismatch {
        Mismatch::OtherKey => "another key",
        Mismatch::NoKey => "no key",
        Mismatch::UnexpectedKey => "a key",
        Mismatch::Label(theirs) => {
            let (theirs, ours) = (label(theirs), label(&survey.label));
            let text = format!(
                "another label ({theirs}, here {ours}). Correct 'label' there, or its join targets."
            );
            return (Cause::WrongLabel, text);
        }
    };
    let remedy = if survey.key.is_some() {
        "Give it the keyring of this host."
    } else {
        "Remove the key of that agent, or give it to all members."
    };
    (
        Cause::WrongKey,
        format!("{theirs} (here {}). {remedy}", key(survey)),
    )
}

fn key(survey: &Survey) -> &str {
    survey.key.as_deref().unwrap_or("none")
}

fn label(label: &Name) -> String {
    if label.as_bytes().is_empty() {
        "none".into()
    } else {
        format!("'{label}'")
    }
}
