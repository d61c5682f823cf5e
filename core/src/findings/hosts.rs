//! Faults of one host or process.
//!
//! Some faults look alike from outside. A process appears to be killed if a firewall rejects all packets to it,
//! or if it is frozen and a firewall rejects TCP to it. A process that is out of file descriptors and gets no UDP
//! appears to be frozen.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::advice::{self, Path};
use super::case::Case;
use super::explanation::{Advice, Explanation};
use super::facts::{ARRIVALS, NO_ANSWERS, TCP_FAILURES, pairs};
use super::survey::{ASKER, Link, Survey, TESTS};
use super::unreadable_hosts;
use super::words::{argument, headline, millis, names, times, when};
use crate::api::contact::Contact;
use crate::api::event::Status;
use crate::api::why::Cause;
use crate::base::faults::TOGETHER;
use crate::base::time::About;
use crate::base::types::GossipAddr;
use crate::state::evidence::Tcp;

/// Number of members with the same fault that are one finding.
const GROUP_MIN: usize = 2;

/// Blames the asker if it reaches nobody. One broken host is likelier than several, and errors of
/// its own host decide between two.
pub(super) fn asker_is_cut_off(case: &mut Case<'_>) {
    let survey = case.survey;
    let mut lost = case.open();
    lost.retain(|&other| {
        let is_lost =
            |link: &Link| link.is_mute() && link.tcp.is_none_or(|tcp| tcp == Tcp::NoConnection);
        survey.subjects[other].is_tested() && survey.link(ASKER, other).is_some_and(is_lost)
    });
    let cannot_send = survey.subjects[ASKER]
        .own
        .is_some_and(|own| own.has_send_errors);
    if lost.len() < 2 - usize::from(cannot_send)
        || survey.all().any(|other| survey.is_reached(other))
    {
        return;
    }
    let (name, others) = (survey.name(ASKER), names(survey, &lost));
    let text = not_reached(survey, format!("{name} reaches none of {others}."), &lost).observe(
        survey,
        &ARRIVALS,
        &pairs(&lost, &[ASKER]),
    );
    let is_heard = |&&other: &&usize| survey.about(other).any(|link| link.is_heard);
    let (cause, advice) = if let Some(&other) = lost.iter().find(is_heard) {
        (
            Cause::OneWayLink,
            Path::new(survey, (ASKER, other)).one_way(),
        )
    } else if cannot_send {
        let causes = [
            "this host's interface or route is down, since it fails to send",
            "its firewall blocks outgoing packets",
        ];
        let ip = survey.subjects[lost[0]].addr.ip();
        (
            Cause::HostDown,
            Advice::new(&causes, &format!("run 'ip route get {ip}' here")),
        )
    } else {
        let causes = [
            "this host is cut off by its network or a firewall",
            match lost
                .iter()
                .any(|&other| survey.subjects[other].is_running())
            {
                true => "its 'bind' or 'advertise' is wrong",
                false => "all of them are down",
            },
        ];
        (
            Cause::HostDown,
            Advice::new(&causes, "run 'serf why' on one of them"),
        )
    };
    case.blame(cause, ASKER, &lost, text.advise(advice));
    lost.into_iter().for_each(|other| case.close(other));
}

/// Blames an asker that is cut off and has forgotten its peers, so that no link to them shows it.
pub(super) fn asker_has_forgotten_all(case: &mut Case<'_>) {
    let survey = case.survey;
    let is_peer = |it: usize| {
        it != ASKER && !matches!(survey.subjects[it].status, Status::None | Status::Left)
    };
    let is_explained = case
        .causes(ASKER)
        .any(|it| matches!(it, Cause::HostDown | Cause::WrongKey | Cause::WrongLabel));
    if survey.contact != Contact::CutOff || is_explained || survey.all().any(is_peer) {
        return;
    }
    let name = survey.name(ASKER);
    let text =
        format!("{name} is cut off: all other members have failed, and it has forgotten them.");
    let causes = [
        "this host has lost its network, or a firewall blocks it",
        "all of them are down",
    ];
    let advice = Advice::new(
        &causes,
        "run 'serf why' on one of them, or remove those that are gone for good with 'serf force-leave -prune NAME'",
    );
    case.blame(
        Cause::HostDown,
        ASKER,
        &[],
        Explanation::from(text).advise(advice),
    );
}

/// States what happens to the pings to some members.
fn not_reached(survey: &Survey, headline: String, members: &[usize]) -> Explanation {
    let links = pairs(&Vec::from_iter(survey.all()), members);
    Explanation::from(headline)
        .observe(survey, &NO_ANSWERS, &links)
        .observe(survey, &TCP_FAILURES, &links)
}

/// Explains the members that nobody reaches at their address.
pub(super) fn unreached(case: &mut Case<'_>) {
    let survey = case.survey;
    let (mut down, mut other_key, mut deaf) = (Vec::new(), Vec::new(), Vec::new());
    for member in case.open() {
        if survey.is_reached(member) || !survey.about(member).any(Link::is_mute) {
            continue;
        }
        let twin = twin(survey, member, survey.subjects[member].addr);
        if let Some((cause, text)) =
            by_address(survey, member, twin).or_else(|| by_tcp(survey, member))
        {
            if cause == Cause::HostDown && survey.subjects[member].is_tested() {
                down.push((member, text));
            } else if cause == Cause::WrongKey {
                other_key.push((member, text));
            } else if cause == Cause::OneWayLink {
                deaf.push((member, text));
            } else {
                case.blame(cause, member, twin.as_slice(), text);
            }
            case.close(member);
        }
    }
    one_way(case, deaf, &mut down);
    silent_hosts(case, down);
    other_keys(case, other_key);
}

/// Blames members that are heard but not reached, each with its text. Several share their senders,
/// so they are one fault. It is probably that of the senders if those are clearly fewer, and then
/// also explains the hosts that went `silent` at that time: they just have not sent anything lately.
fn one_way(
    case: &mut Case<'_>,
    deaf: Vec<(usize, Explanation)>,
    silent: &mut Vec<(usize, Explanation)>,
) {
    let survey = case.survey;
    let mut receivers = Vec::from_iter(deaf.iter().map(|&(member, _)| member));
    let Some(age) = receivers.iter().map(|&it| failed_for(survey, it)).max() else {
        return;
    };
    let is_mute = |from, to| survey.link(from, to).is_some_and(Link::is_mute);
    let mut senders = Vec::from_iter(survey.all().filter(|it| !receivers.contains(it)));
    senders.retain(|&from| receivers.iter().any(|&to| is_mute(from, to)));
    let is_recent = |member| failed_for(survey, member) <= age.saturating_add(TOGETHER);
    let unheard = Vec::from_iter(silent.iter().map(|it| it.0).filter(|&it| is_recent(it)));
    let are_few = 3 * senders.len() <= 2 * (receivers.len() + unheard.len());
    let (advice, members) = match senders.first() {
        Some(&sender) if are_few => {
            silent.retain(|(member, _)| !unheard.contains(member));
            receivers.extend(unheard);
            let advice = Path::new(survey, (sender, receivers[0])).outbound();
            (advice, [&senders[..], &receivers].concat())
        }
        Some(_) if receivers.len() > 1 => {
            let advice = advice::unreachable(&survey.subjects[receivers[0]]);
            (advice, receivers.clone())
        }
        Some(_) | None => {
            for (member, text) in deaf {
                case.blame(Cause::OneWayLink, member, &[], text);
            }
            return;
        }
    };
    let inbound = pairs(&senders, &receivers);
    let text = Explanation::default()
        .observe(survey, &NO_ANSWERS, &inbound)
        .observe(survey, &TCP_FAILURES, &inbound)
        .observe(survey, &ARRIVALS, &pairs(&receivers, &senders))
        .advise(advice);
    case.blame(Cause::OneWayLink, members[0], &members[1..], text);
}

/// Blames agents with another key, each with its text. Several are one fault of the keyrings.
fn other_keys(case: &mut Case<'_>, mut found: Vec<(usize, Explanation)>) {
    let members = Vec::from_iter(found.iter().map(|&(member, _)| member));
    let (Some((&first, others)), Some((_, mut text))) = (members.split_first(), found.pop()) else {
        return;
    };
    if !others.is_empty() {
        let headline = format!("{} do not answer.", names(case.survey, &members));
        text = not_reached(case.survey, headline, &members).advise(advice::other_key(case.survey));
    }
    case.blame(Cause::WrongKey, first, others, text);
}

/// Returns for how long a member has been failed, or zero if it is not.
fn failed_for(survey: &Survey, member: usize) -> Duration {
    let subject = &survey.subjects[member];
    match subject.status == Status::Failed {
        true => subject.status_age,
        false => Duration::ZERO,
    }
}

/// Returns the asker and the open members that somebody reaches.
fn this_side(case: &Case<'_>) -> Vec<usize> {
    let mut here = case.open();
    here.retain(|&member| member == ASKER || case.survey.is_reached(member));
    here
}

/// Blames hosts that do not answer, each with its text. Those that went silent together are one fault.
fn silent_hosts(case: &mut Case<'_>, mut down: Vec<(usize, Explanation)>) {
    let survey = case.survey;
    let age = |member| failed_for(survey, member);
    down.sort_by_key(|&(member, _)| core::cmp::Reverse(age(member)));
    for same in down.chunk_by(|one, next| age(one.0).abs_diff(age(next.0)) <= TOGETHER) {
        let members: Vec<usize> = same.iter().map(|&(member, _)| member).collect();
        if members.len() < GROUP_MIN {
            for (member, text) in same {
                case.blame(Cause::HostDown, *member, &[], text.clone());
            }
            continue;
        }
        let here = this_side(case);
        let uplink = format!(
            "the uplink of this side ({}) is down or filtered",
            names(survey, &here)
        );
        let mut causes = [
            "something that they share is down, such as a switch, a rack or a zone",
            &uplink,
            "they failed separately",
        ];
        if here.len() < members.len() {
            causes.swap(0, 1);
        }
        let when = when(age(members[0]), age(members[members.len() - 1]));
        let headline = format!("{} went silent {when}.", names(survey, &members));
        let text = not_reached(survey, headline, &members).advise(Advice::new(
            &causes,
            "run 'serf why' on one of them, if you can reach it",
        ));
        case.blame(Cause::HostDown, members[0], &members[1..], text);
    }
}

/// Explains a member that runs elsewhere, or whose address the member `twin` has.
fn by_address(survey: &Survey, member: usize, twin: Option<usize>) -> Option<(Cause, Explanation)> {
    let subject = &survey.subjects[member];
    let addr = subject.addr;
    let source = survey
        .about(member)
        .filter(|link| link.is_heard)
        .find_map(|link| link.elsewhere);
    // Only an agent that still runs can refute its failure.
    let flaps = subject
        .recent_failure()
        .is_some_and(|failure| failure.in_last_hour > 1);
    let (cause, advice) = match (twin, source) {
        (None, None) => return None,
        (None, Some(_)) => (Cause::WrongAddress, advice::wrong_address(subject)),
        (Some(_), None) if !subject.is_running() && (!flaps || subject.status != Status::Alive) => {
            let causes = ["it was renamed or replaced", "its 'advertise' is wrong"];
            (Cause::Renamed, advice::replaced(subject, &causes))
        }
        (Some(_), _) => (Cause::SameAddress, advice::wrong_address(subject)),
    };
    let (headline, whose) = (headline(survey, member), whose(survey, twin));
    let source = source
        .map(|it| format!(", but its packets come from {it}"))
        .unwrap_or_default();
    let headline = format!("{headline}. It is listed at {addr}{whose}{source}.");
    Some((
        cause,
        not_reached(survey, headline, &[member]).advise(advice),
    ))
}

fn whose(survey: &Survey, twin: Option<usize>) -> String {
    twin.map(|it| format!(", the address of {}", survey.name(it)))
        .unwrap_or_default()
}

/// Explains a member by what its host does with connections. Returns `None` if its own report has the cause.
fn by_tcp(survey: &Survey, member: usize) -> Option<(Cause, Explanation)> {
    let subject = &survey.subjects[member];
    if subject
        .own
        .and_then(|own| own.pauses)
        .is_some_and(|pauses| pauses.since_last <= TESTS)
    {
        return None;
    }
    let tcp = survey
        .about(member)
        .filter_map(|link| link.tcp)
        .min()
        .unwrap_or(Tcp::NoConnection);
    let is_heard = survey.about(member).any(|link| link.is_heard);
    let mut headline = format!("{}.", headline(survey, member));
    if matches!(tcp, Tcp::OtherKey | Tcp::Closed)
        && let Some(seen) = unreadable_hosts::at(survey, member)
    {
        let (cause, setting, advice) = unreadable_hosts::difference(survey, &seen.mismatch);
        headline += &format!(" Connections from {} have {setting}.", seen.host.ip());
        return Some((
            cause,
            not_reached(survey, headline, &[member]).advise(advice),
        ));
    }
    let announced = subject.announced();
    let (cause, advice) = match tcp {
        Tcp::Answered => return None,
        Tcp::OtherKey => (Cause::WrongKey, advice::other_key(survey)),
        Tcp::Closed => {
            let causes = [
                "it is gone, and another cluster or program now has its address",
                "it was restarted with another label or key",
                "a proxy is running without its agent",
            ];
            (Cause::Unknown, advice::replaced(subject, &causes))
        }
        Tcp::OtherName => {
            let renamed = format!(
                "it was renamed, and 'serf join {}' would add the new agent",
                argument(subject.addr)
            );
            let causes = [&renamed, "another cluster now has its address"];
            (Cause::Renamed, advice::replaced(subject, &causes))
        }
        Tcp::Silent => (Cause::Frozen, advice::unresponsive(subject)),
        Tcp::Refused if subject.is_running() && announced.ip().is_loopback() => {
            headline += &running_at(survey, member, announced);
            (Cause::WrongAddress, advice::wrong_address(subject))
        }
        Tcp::Refused | Tcp::NoConnection if is_heard => {
            (Cause::OneWayLink, advice::unreachable(subject))
        }
        Tcp::Refused | Tcp::NoConnection if subject.is_running() => {
            headline += &running_at(survey, member, announced);
            (Cause::WrongAddress, advice::wrong_address(subject))
        }
        Tcp::Refused => (Cause::ProcessDead, advice::refused(subject)),
        Tcp::NoConnection => (Cause::HostDown, advice::silent(subject)),
    };
    let mut text = not_reached(survey, headline, &[member]);
    if cause == Cause::OneWayLink {
        let outbound = pairs(&[member], &Vec::from_iter(survey.all()));
        text = text.observe(survey, &ARRIVALS, &outbound);
    }
    Some((cause, text.advise(advice)))
}

/// Says that a member runs. Another member's address beside its own shows a wrong subnet.
fn running_at(survey: &Survey, member: usize, announced: GossipAddr) -> String {
    let other = survey
        .all()
        .find(|&it| it != member && survey.subjects[it].is_tested());
    let other = other.map(|it| &survey.subjects[it]);
    let other = other.map(|it| format!(", while {} has {}", it.name, it.addr.ip()));
    let other = other.unwrap_or_default();
    format!(" Its agent is running, and advertises {announced}{other}.")
}

/// Finds the agents that were restarted with a wrong address. The others keep the old one, because
/// the agent still answers there.
pub(super) fn misannounced(case: &mut Case<'_>) {
    let survey = case.survey;
    for member in case.open() {
        let subject = &survey.subjects[member];
        let (name, listed) = (&subject.name, subject.addr);
        let Some(announced) = subject.own.map(|own| own.announced) else {
            continue;
        };
        let twin = twin(survey, member, announced);
        if announced.is_same(listed) && (member != ASKER || twin.is_none()) {
            continue;
        }
        let listed = match member {
            ASKER => String::new(),
            _ => format!(", but is listed at {listed}"),
        };
        let text = format!(
            "{name} advertises {announced}{}{listed}.",
            whose(survey, twin)
        );
        let text = Explanation::from(text).advise(advice::wrong_address(subject));
        case.blame(
            twin.map_or(Cause::WrongAddress, |_| Cause::SameAddress),
            member,
            twin.as_slice(),
            text,
        );
        case.close(member);
    }
}

/// Returns another member that answers at an address.
fn twin(survey: &Survey, member: usize, addr: GossipAddr) -> Option<usize> {
    survey.all().find(|&other| {
        other != member
            && survey.subjects[other].addr.is_same(addr)
            && (other == ASKER || survey.is_reached(other))
    })
}

/// Finds the processes that stall at times, by their own report or by their late answers.
pub(super) fn frozen(case: &mut Case<'_>) {
    let survey = case.survey;
    for member in case.open() {
        let subject = &survey.subjects[member];
        let Some(pauses) = subject.own.and_then(|own| own.pauses) else {
            continue;
        };
        let effect = subject
            .recent_failure()
            .map_or_else(String::new, |failure| {
                format!(
                    " It was reported as failed {} in the last hour.",
                    times(failure.in_last_hour as usize)
                )
            });
        let (longest, last) = (About(pauses.longest), About(pauses.since_last));
        let when = match pauses.count {
            1 => format!("for {longest}, until {last} ago"),
            count => format!(
                "{} in {}, for up to {longest}, last {last} ago",
                times(count),
                About(pauses.since_first)
            ),
        };
        let text = format!("{} was stalled {when}.{effect}", subject.name);
        let text = Explanation::from(text).advise(advice::stalled(subject));
        case.recall(Cause::Frozen, member, pauses.since_first, text);
        if pauses.since_last <= TESTS {
            case.close(member);
        }
    }
    for member in case.open() {
        let links = case
            .open()
            .into_iter()
            .filter_map(|from| survey.link(from, member));
        let links: Vec<&Link> = links.filter(|link| link.answers()).collect();
        let late = links
            .iter()
            .filter(|link| survey.is_late(link.slowest_ms))
            .count();
        let fastest = links
            .iter()
            .map(|link| link.fastest_ms)
            .min()
            .unwrap_or_default();
        let slowest = links
            .iter()
            .map(|link| link.slowest_ms)
            .max()
            .unwrap_or_default();
        // A slow network delays all answers.
        if survey.subjects[member].own.is_none() && 2 * late > links.len() && fastest < slowest / 4
        {
            let text = format!(
                "{} answers late, after up to {}, and at other times after {}.",
                survey.name(member),
                millis(slowest),
                millis(fastest),
            );
            let text =
                Explanation::from(text).advise(advice::unresponsive(&survey.subjects[member]));
            case.blame(Cause::Frozen, member, &[], text);
            case.close(member);
        }
    }
}
