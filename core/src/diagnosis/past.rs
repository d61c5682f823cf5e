//! Reports of members that the tests do not explain. Most of these faults are over.

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use super::case::Case;
use super::hosts::GROUP_MIN;
use super::survey::{ASKER, Subject};
use super::words::{headline, names};
use crate::api::event::Status;
use crate::api::why::{Cause, Reason};
use crate::base::compact_sort::CompactSort as _;
use crate::base::faults::TOGETHER;
use crate::base::time::About;

/// Names the reports that no finding explains, and the join targets that answer.
pub(super) fn unexplained(case: &mut Case<'_>) {
    let survey = case.survey;
    // An asker with a fault of its own reports healthy members.
    if case.causes(ASKER).any(|cause| cause < Cause::Mtu) {
        return;
    }
    let cut_off = asker_was_cut_off(case);
    let mut interrupted = Vec::new();
    for member in case.open() {
        let subject = &survey.subjects[member];
        let name = &subject.name;
        if case.causes(member).next().is_some() {
            continue;
        }
        if matches!(subject.status, Status::Failed | Status::None) && survey.is_reached(member) {
            let text = format!(
                "{name} answers, but is no live member here. If that lasts, 'serf join {}' shows why.",
                subject.addr
            );
            case.blame(Cause::Unknown, member, &[], text);
        } else if subject.status == Status::Failed {
            let text = format!(
                "{}, and the tests do not show why. Run 'serf why' again.",
                headline(survey, member)
            );
            case.blame(Cause::Unknown, member, &[], text);
        } else if let Some(failure) = subject.recent_failure() {
            let (cause, why) = reason_of_return(subject, failure.reason, failure.age);
            let text = format!("{name} failed {failure} and is back. {why}");
            if failure.reason != Reason::Silent {
                case.recall(cause, member, failure.age, text);
            } else if cut_off.is_none_or(|age| failure.age > age.saturating_add(TOGETHER)) {
                interrupted.push((failure.age, member, text));
            }
        }
    }
    interrupted.compact_sort();
    for same in interrupted.chunk_by(|one, next| one.0.abs_diff(next.0) <= TOGETHER) {
        if let [.., (age, first, _)] = same
            && same.len() >= GROUP_MIN
        {
            let members: Vec<usize> = same.iter().map(|&(_, member, _)| member).collect();
            let text = format!(
                "{} failed together {} ago and are back. The network between them and this side was probably interrupted.",
                names(survey, &members),
                About(*age)
            );
            case.blame(Cause::Unknown, *first, &members[..members.len() - 1], text);
            continue;
        }
        for (age, member, text) in same {
            case.recall(Cause::Unknown, *member, *age, text.clone());
        }
    }
}

/// Blames the asker if most others have listed it as failed. Returns the time since they did.
fn asker_was_cut_off(case: &mut Case<'_>) -> Option<Duration> {
    let survey = case.survey;
    let others = || survey.all().filter(|&other| other != ASKER);
    let reporters = others().filter(|&other| survey.subjects[other].own.is_some());
    let ages = others().filter_map(|other| survey.subjects[other].asker_failed);
    let (count, age) = (ages.clone().count(), ages.max()?);
    let is_explained = case.causes(ASKER).next().is_some();
    // In a cluster of two, each side has reported the other.
    if count < 2 || 2 * count <= reporters.count() || is_explained {
        return None;
    }
    let text = format!(
        "{} (this host) was cut off {} ago, and is back: {count} members listed it as failed. Its links work now, so its network was probably interrupted.",
        survey.name(ASKER),
        About(age)
    );
    case.recall(Cause::Unknown, ASKER, age, text);
    Some(age)
}

/// Explains a failure that was `age` ago, of a member that is back.
fn reason_of_return(subject: &Subject, reason: Reason, age: Duration) -> (Cause, &'static str) {
    match reason {
        Reason::Silent if subject.own.is_some() => (
            Cause::Unknown,
            "Its process ran and its links work now, so the network was probably interrupted.",
        ),
        Reason::Silent => (
            Cause::Unknown,
            "Its links work now: look at its log for a pause or a restart.",
        ),
        // The report of a quick restart can come after the new process has started.
        _ if subject
            .own
            .is_some_and(|own| own.uptime > age.saturating_add(TOGETHER)) =>
        {
            (
                Cause::Unknown,
                "Its process ran, so a firewall probably rejected its packets.",
            )
        }
        Reason::Refused | Reason::Stopped | Reason::Moved => {
            (Cause::Restarted, "Its agent was restarted.")
        }
    }
}
