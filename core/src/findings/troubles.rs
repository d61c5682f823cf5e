//! Faults that agents have noticed by themselves.

use alloc::format;
use alloc::vec::Vec;

use super::case::Case;
use super::explanation::{Advice, Explanation};
use super::survey::ASKER;
use super::words::{NAMES_SHOWN, names};
use crate::api::contact::Contact;
use crate::api::why::{Cause, Trouble};
use crate::base::faults;
use crate::base::types::JoinTarget;

/// Adds one finding for each trouble, with all members that have it.
pub(super) fn report(case: &mut Case<'_>) {
    let survey = case.survey;
    let mut groups: Vec<(&Trouble, Vec<usize>)> = Vec::new();
    for reporter in survey.all() {
        for trouble in &survey.subjects[reporter].troubles {
            let named = survey.all().find(|&it| *survey.name(it) == trouble.member);
            let member = named.unwrap_or(reporter);
            // One agent with a wrong address also looks like two with one name.
            let is_misplaced = |cause| matches!(cause, Cause::SameAddress | Cause::WrongAddress);
            let is_listed = |(known, members): &(&Trouble, Vec<usize>)| {
                known.cause == trouble.cause && members.contains(&member)
            };
            let has_wrong_key = |it| case.causes(it).any(|cause| cause == Cause::WrongKey);
            if groups.iter().any(is_listed)
                || (trouble.cause == Cause::JoinFailing && survey.all().any(has_wrong_key))
                || (matches!(trouble.cause, Cause::DuplicateName | Cause::WrongAddress)
                    && case.causes(member).any(is_misplaced))
            {
                continue;
            }
            let is_same =
                |known: &Trouble| (known.cause, &known.text) == (trouble.cause, &trouble.text);
            match groups.iter_mut().find(|(known, _)| is_same(known)) {
                Some((_, members)) => members.push(member),
                None => groups.push((trouble, [member].into())),
            }
        }
    }
    for (Trouble { cause, text, .. }, members) in groups {
        let text = format!("{}: {text}", names(survey, &members));
        case.blame(*cause, members[0], &members[1..], text);
        // These faults look like a firewall, and like loss.
        if matches!(cause, Cause::CannotAccept | Cause::DuplicateName) {
            members.into_iter().for_each(|member| case.close(member));
        }
    }
}

/// Returns `true` if a shortage on a member's host explains why its lookups and connections fail. It does
/// not explain lost datagrams, because their socket is open already.
pub(super) fn is_exhausted(case: &Case<'_>, member: usize) -> bool {
    case.causes(member).any(|cause| cause == Cause::Shortage)
}

/// Blames a lone asker whose joins fail before there is an address to test.
pub(super) fn unresolved_targets(case: &mut Case<'_>) {
    let (name, targets) = (case.survey.name(ASKER), &case.survey.unresolved_targets);
    if targets.is_empty() || !case.survey.is_asker_alone() || is_exhausted(case, ASKER) {
        return;
    }
    let list = faults::list(targets, NAMES_SHOWN);
    let headline =
        format!("{name} is alone, and none of its join targets resolves to an address: {list}.");
    let mut causes = Vec::new();
    if targets.iter().any(|it| JoinTarget::command(it).is_none()) {
        causes.push("the name in 'retry_join' is wrong, or has no DNS record yet");
        causes.push("the DNS server is unreachable");
    }
    if targets.iter().any(|it| JoinTarget::command(it).is_some()) {
        causes.push("the command in 'retry_join' fails, or prints no address");
    }
    let next = "read the error after 'Failed to resolve' in the agent's log";
    let advice = Advice::new(&causes, next);
    case.blame(
        Cause::JoinFailing,
        ASKER,
        &[],
        Explanation::from(headline).advise(advice),
    );
}

/// Blames an asker that has yet to reach another member, if it waits for a lookup or if nothing else
/// explains that.
pub(super) fn still_joining(case: &mut Case<'_>) {
    let (name, targets) = (case.survey.name(ASKER), &case.survey.awaited_targets);
    let is_explained = targets.is_empty() && case.has_fault();
    if case.survey.contact != Contact::Joining || !case.survey.is_asker_alone() || is_explained {
        return;
    }
    let mut headline = format!("{name} is still joining, and has reached no other member.");
    let mut causes = Vec::new();
    if targets.is_empty() {
        causes.push("its other join targets do not resolve, or have not answered yet");
    } else {
        let list = faults::list(targets, NAMES_SHOWN);
        headline = format!("{headline} It waits for the addresses of {list}.");
    }
    if targets
        .iter()
        .any(|target| JoinTarget::command(target).is_none())
    {
        causes.push("the DNS server is slow or unreachable");
    }
    if targets
        .iter()
        .any(|target| JoinTarget::command(target).is_some())
    {
        causes.push("the command in 'retry_join' is slow or hangs");
    }
    let advice = Advice::new(
        &causes,
        "try the join targets by hand on this host, and read the agent's log",
    );
    case.blame(
        Cause::JoinFailing,
        ASKER,
        &[],
        Explanation::from(headline).advise(advice),
    );
}
