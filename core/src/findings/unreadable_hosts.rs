//! Agents with another key or label.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::advice;
use super::case::Case;
use super::explanation::{Advice, Explanation};
use super::facts::{TCP_FAILURES, pairs};
use super::survey::{ASKER, Survey};
use super::words::names;
use crate::api::event::Status;
use crate::api::why::{Cause, Finding};
use crate::base::limits;
use crate::base::time::About;
use crate::base::types::Name;
use crate::state::evidence::{Mismatch, Tcp, UnreadableHost};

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
        let (cause, advice) = match tcp == Tcp::OtherKey {
            true => (Cause::WrongKey, advice::other_key(survey)),
            false => (
                Cause::WrongLabel,
                other_label(survey, "a proxy or another program listens there"),
            ),
        };
        let headline = format!(
            "{} cannot join {}.",
            survey.name(ASKER),
            names(survey, &others)
        );
        let text = Explanation::from(headline)
            .observe(survey, &TCP_FAILURES, &pairs(&[ASKER], &others))
            .advise(advice);
        case.blame(cause, ASKER, &others, text);
        others.into_iter().for_each(|other| case.close(other));
    }
}

/// Returns the record of unreadable connections from a member's IP address.
pub(super) fn at(survey: &Survey, member: usize) -> Option<&UnreadableHost> {
    let ip = survey.subjects[member].addr.ip();
    survey
        .unreadable_hosts()
        .find(|unreadable| unreadable.host.ip() == ip)
}

/// Names the hosts whose packets cannot be read, unless a finding about a member does.
pub(super) fn outside(case: &mut Case<'_>) {
    let survey = case.survey;
    let is_mismatch = |cause| matches!(cause, Cause::WrongKey | Cause::WrongLabel);
    if case.causes(ASKER).any(is_mismatch) {
        return;
    }
    let mut latest: Vec<&UnreadableHost> = survey.unreadable_hosts().collect();
    latest.sort_by_key(|unreadable| (unreadable.host.ip(), unreadable.age));
    latest.dedup_by_key(|unreadable| unreadable.host.ip());
    for unreadable in latest.into_iter().take(limits::PANEL_MAX) {
        let ip = unreadable.host.ip();
        let is_settled = |member: usize| {
            let subject = &survey.subjects[member];
            let has_joined_since = survey.is_reached(member) && subject.status_age < unreadable.age;
            subject.addr.ip() == ip && (has_joined_since || case.causes(member).any(is_mismatch))
        };
        if survey.all().any(is_settled) {
            continue;
        }
        let has_seen = |member: &usize| {
            survey.subjects[*member]
                .unreadable_hosts
                .iter()
                .any(|seen| seen.host.ip() == ip)
        };
        let witnesses = names(survey, &survey.all().filter(has_seen).collect::<Vec<_>>());
        let (cause, setting, advice) = difference(survey, &unreadable.mismatch);
        let is_absent = |member: &usize| {
            let subject = &survey.subjects[*member];
            subject.addr.ip() == ip && matches!(subject.status, Status::Failed | Status::Left)
        };
        let absent = Vec::from_iter(survey.all().filter(is_absent));
        let place = if absent.is_empty() {
            ip.to_string()
        } else {
            format!("{ip}, the address of {},", names(survey, &absent))
        };
        let headline = format!(
            "An agent or a 'serf xray' at {place} has connected to {witnesses} with {setting}."
        );
        let (text, facts) = Explanation::from(headline).advise(advice).finish(survey);
        case.add(Finding {
            cause,
            member: Name::new(ip.to_string()),
            with: Vec::new(),
            age: None,
            text,
            facts,
            evidence: [format!(
                "Its last unreadable connection arrived {} ago.",
                About(unreadable.age)
            )]
            .into(),
        });
    }
}

/// Describes the other agent's setting. Encrypted packets do not name their key.
pub(super) fn difference(survey: &Survey, mismatch: &Mismatch) -> (Cause, String, Advice) {
    let setting = match mismatch {
        Mismatch::OtherKey => "another encryption key",
        Mismatch::NoKey => "no encryption key",
        Mismatch::UnexpectedKey => "an unexpected encryption key",
        Mismatch::Label(theirs) => {
            let advice = other_label(
                survey,
                "it belongs to another cluster, and an address was reused",
            );
            return (Cause::WrongLabel, label(theirs), advice);
        }
    };
    (Cause::WrongKey, setting.into(), advice::other_key(survey))
}

fn other_label(survey: &Survey, alternative: &str) -> Advice {
    let check = format!(
        "compare 'label' and 'retry_join' on both sides. This agent has {}",
        label(&survey.label)
    );
    Advice::new(&["'label' is wrong on one side", alternative], &check)
}

fn label(label: &Name) -> String {
    if label.as_bytes().is_empty() {
        "no label".into()
    } else {
        format!("the label '{label}'")
    }
}
