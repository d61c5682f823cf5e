//! Reports of members that the tests do not explain. Most of these faults are over.

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use super::advice::past_outage;
use super::case::Case;
use super::explanation::{Advice, Explanation};
use super::survey::{ASKER, Subject};
use super::words::{argument, headline, names, when};
use crate::api::event::Status;
use crate::api::why::{Cause, Reason};
use crate::base::faults::TOGETHER;
use crate::base::time::About;

const PARTITION: [&str; 3] = [
    "a line or switch between the two sides was down",
    "a firewall was changed",
    "they had separate outages",
];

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
        if is_explained(case, member) {
            continue;
        }
        if matches!(subject.status, Status::Failed | Status::None) && survey.is_reached(member) {
            let causes = [
                "it is just joining",
                "its joins fail, for example because of a name conflict",
            ];
            let check = format!("run 'serf join {}' here", argument(subject.addr));
            let text =
                Explanation::from(format!("{name} answers, but is not listed as alive here."));
            case.blame(
                Cause::Unknown,
                member,
                &[],
                text.advise(Advice::new(&causes, &check)),
            );
        } else if subject.status == Status::Failed {
            let causes = [
                "it failed during the tests",
                "the members that tested it sent no report",
            ];
            let text = format!(
                "{}, and the tests do not show why.",
                headline(survey, member)
            );
            let text = Explanation::from(text).advise(Advice::new(&causes, "run 'serf why' again"));
            case.blame(Cause::Unknown, member, &[], text);
        } else if let Some(failure) = subject.recent_failure() {
            let age = failure.age;
            let Some(causes) = causes_of_outage(subject, failure.reason) else {
                let text = format!("{name} is back, probably after a restart.");
                case.recall(Cause::Restarted, member, age, text);
                continue;
            };
            let text = Explanation::from(format!("{name} failed {failure} and is back."))
                .advise(past_outage(subject, &causes));
            if failure.reason != Reason::Silent {
                case.recall(Cause::Unknown, member, age, text);
            } else if cut_off.is_none_or(|since| age > since.saturating_add(TOGETHER)) {
                interrupted.push((age, member, text));
            }
        }
    }
    interrupted.sort_by_key(|&(age, member, _)| (age, member));
    for same in interrupted.chunk_by(|one, next| one.0.abs_diff(next.0) <= TOGETHER) {
        if let [(age, member, text)] = same {
            case.recall(Cause::Unknown, *member, *age, text.clone());
        } else if let [others @ .., (age, first, _)] = same {
            let members = Vec::from_iter(same.iter().map(|&(_, member, _)| member));
            let text = format!(
                "{} failed {} and are back.",
                names(survey, &members),
                when(*age, same[0].0)
            );
            let text =
                Explanation::from(text).advise(past_outage(&survey.subjects[*first], &PARTITION));
            case.blame(Cause::Unknown, *first, &members[..others.len()], text);
            case.set_age(*age);
        }
    }
}

/// Returns `true` if a finding accounts for a member's failure. A restart does so only for an earlier one.
fn is_explained(case: &Case<'_>, member: usize) -> bool {
    let is_earlier = case.survey.subjects[member].failed_before_start();
    case.causes(member)
        .any(|cause| cause != Cause::Restarted || is_earlier)
}

/// Blames the asker if most others have listed it as failed. Returns the time since they did.
fn asker_was_cut_off(case: &mut Case<'_>) -> Option<Duration> {
    let (survey, subjects) = (case.survey, &case.survey.subjects);
    let reporters = survey
        .all()
        .filter(|&it| it != ASKER && subjects[it].own.is_some());
    let (accusers, mut same_side): (Vec<_>, Vec<_>) =
        reporters.partition(|&it| subjects[it].asker_failed.is_some());
    let age = accusers
        .iter()
        .filter_map(|&it| subjects[it].asker_failed)
        .max()?;
    // In a cluster of two, each side has reported the other.
    if accusers.len() < 2 || accusers.len() <= same_side.len() || is_explained(case, ASKER) {
        return None;
    }
    // A member that has restarted has forgotten its reports.
    same_side.retain(|&it| subjects[it].own.is_some_and(|own| own.uptime > age));
    same_side.retain(|&it| subjects[it].status == Status::Alive && subjects[it].status_age > age);
    let mut text = format!(
        "{} (this host) is back, after {} listed it as failed {} ago.",
        survey.name(ASKER),
        names(survey, &accusers),
        About(age)
    );
    let mut causes = [
        "this host was cut off from the network",
        "a firewall was changed",
    ];
    let group = format!(
        "this host and {} were cut off together, by a line or switch that they share",
        names(survey, &same_side)
    );
    if !same_side.is_empty() {
        text += &format!(
            " It and {} kept each other listed as alive.",
            names(survey, &same_side)
        );
        causes[0] = &group;
    }
    let text = Explanation::from(text).advise(past_outage(&subjects[ASKER], &causes));
    case.blame(Cause::Unknown, ASKER, &same_side, text);
    case.set_age(age);
    Some(age)
}

/// Returns the likely causes of the failure of a member that is back, or `None` if it has restarted.
fn causes_of_outage(subject: &Subject, reason: Reason) -> Option<[&'static str; 2]> {
    let network = "its network was interrupted";
    match (reason, subject.own.is_some()) {
        _ if subject.failed_before_start() => None,
        (Reason::Silent, true) => Some([network, "its machine was suspended"]),
        (Reason::Silent, false) => Some([network, "its agent was stalled or restarted"]),
        (Reason::Refused, true) => Some([
            "a firewall rejected its traffic",
            "another machine had its address",
        ]),
        (Reason::Refused, false) | (Reason::Stopped | Reason::Moved, _) => None,
    }
}
