//! Faults of one host or process.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::case::Case;
use super::strangers;
use super::survey::{ASKER, Link, Survey, TESTS};
use super::words::{headline, millis, names, times};
use crate::api::event::Status;
use crate::api::why::{Cause, Reason};
use crate::base::compact_sort::CompactSort as _;
use crate::base::faults::TOGETHER;
use crate::base::time::About;
use crate::base::types::GossipAddr;
use crate::state::evidence::Tcp;

/// Number of members with the same fault that are one finding.
pub(super) const GROUP_MIN: usize = 3;
const FROZEN_REMEDY: &str = "Look for CPU limits, swapping, a stopped process or a paused machine.";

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
    let (cause, text) = if lost
        .iter()
        .any(|&other| survey.about(other).any(|link| link.is_heard))
    {
        let text = "Their packets arrive here, so those of this host are lost: check its outgoing filters and routes.";
        (Cause::OneWayLink, text)
    } else if cannot_send {
        (
            Cause::HostDown,
            "This host refuses to send: check its network interface, routes and filters.",
        )
    } else {
        (
            Cause::HostDown,
            "This host is cut off, or all of them are down: run 'serf why' on one of them.",
        )
    };
    case.blame(
        cause,
        ASKER,
        &lost,
        format!("{name} reaches none of {others}, by UDP or TCP. {text}"),
    );
    lost.into_iter().for_each(|other| case.close(other));
}

/// Explains the members that nobody reaches at their address.
pub(super) fn unreached(case: &mut Case<'_>) {
    let survey = case.survey;
    let (mut down, mut other_key) = (Vec::new(), Vec::new());
    for member in case.open() {
        if survey.is_reached(member) || !survey.about(member).any(Link::is_mute) {
            continue;
        }
        let twin = twin(survey, member, survey.subjects[member].addr);
        if let Some((cause, why)) =
            by_address(survey, member, twin).or_else(|| by_tcp(survey, member))
        {
            let text = format!("{}: {why}", headline(survey, member));
            if cause == Cause::HostDown && survey.subjects[member].is_tested() {
                down.push((member, text));
            } else if cause == Cause::WrongKey {
                other_key.push((member, text));
            } else {
                case.blame(cause, member, twin.as_slice(), text);
            }
            case.close(member);
        }
    }
    silent_hosts(case, down);
    other_keys(case, other_key);
}

/// Blames agents with another key, each with its text. Several are one fault of the keyrings.
fn other_keys(case: &mut Case<'_>, mut found: Vec<(usize, String)>) {
    let members = Vec::from_iter(found.iter().map(|&(member, _)| member));
    let (Some((&first, others)), Some((_, mut text))) = (members.split_first(), found.pop()) else {
        return;
    };
    if !others.is_empty() {
        let (there, here) = (
            names(case.survey, &members),
            names(case.survey, &this_side(case)),
        );
        text = format!(
            "{there} use another key than this side ({here}), for example after an unfinished rotation. Compare 'serf keys -status' on both sides, and install each side's primary key on the other."
        );
    }
    case.blame(Cause::WrongKey, first, others, text);
}

/// Returns the asker and the open members that somebody reaches.
fn this_side(case: &Case<'_>) -> Vec<usize> {
    let mut here = case.open();
    here.retain(|&member| member == ASKER || case.survey.is_reached(member));
    here
}

/// Blames hosts that do not answer, each with its text. Those that went silent together are one fault.
fn silent_hosts(case: &mut Case<'_>, mut down: Vec<(usize, String)>) {
    let survey = case.survey;
    let age = |member: usize| {
        let subject = &survey.subjects[member];
        let has_failed = subject.status == Status::Failed;
        if has_failed {
            subject.status_age
        } else {
            Duration::ZERO
        }
    };
    down.compact_sort_by_key(|&(member, _)| core::cmp::Reverse(age(member)));
    for same in down.chunk_by(|one, next| age(one.0).abs_diff(age(next.0)) <= TOGETHER) {
        let members: Vec<usize> = same.iter().map(|&(member, _)| member).collect();
        if members.len() < GROUP_MIN {
            for (member, text) in same {
                case.blame(Cause::HostDown, *member, &[], text.clone());
            }
            continue;
        }
        let here = this_side(case);
        let fix = if here.len() < members.len() {
            let here = names(survey, &here);
            format!(
                "They are the larger part, so this side ({here}) is probably cut off: look at its uplink."
            )
        } else {
            "Look at what they share, such as a switch, a rack or a zone.".into()
        };
        let when = match age(members[0]) {
            Duration::ZERO => "just now".into(),
            age => format!("{} ago", About(age)),
        };
        let text = format!(
            "{} went silent together {when}. {fix}",
            names(survey, &members)
        );
        case.blame(Cause::HostDown, members[0], &members[1..], text);
    }
}

/// Explains a member that runs elsewhere, or whose address the member `twin` has.
fn by_address(survey: &Survey, member: usize, twin: Option<usize>) -> Option<(Cause, String)> {
    let subject = &survey.subjects[member];
    let (name, addr) = (&subject.name, subject.addr);
    let source = survey
        .about(member)
        .filter(|link| link.is_heard)
        .find_map(|link| link.elsewhere);
    let remedy = format!("Correct 'advertise' on {name}");
    // Only an agent that still runs can refute its failure.
    let flaps = subject
        .recent_failure()
        .is_some_and(|failure| failure.in_last_hour > 1);
    Some(match (twin.map(|twin| survey.name(twin)), source) {
        (Some(twin), Some(source)) => (
            Cause::SameAddress,
            format!(
                "it announces {addr}, the address of {twin}, but sends from {}. {remedy}.",
                source.ip()
            ),
        ),
        (Some(twin), None) if flaps && subject.status == Status::Alive => (
            Cause::SameAddress,
            format!("it announces {addr}, the address of {twin}. {remedy}."),
        ),
        (Some(twin), None) => (
            Cause::Renamed,
            format!(
                "the agent at its address {addr} is now called {twin}. Remove the old name with 'serf force-leave'. If {name} still runs, correct its 'advertise'."
            ),
        ),
        (None, Some(source)) => (
            Cause::WrongAddress,
            format!(
                "it announces {addr}, where nobody reaches it, and sends from {source}. {remedy}, or forward that port."
            ),
        ),
        (None, None) => return None,
    })
}

/// Explains a member by what its host does with connections. Returns `None` if its own report has the cause.
fn by_tcp(survey: &Survey, member: usize) -> Option<(Cause, String)> {
    let subject = &survey.subjects[member];
    if subject
        .own
        .and_then(|own| own.pauses)
        .is_some_and(|pauses| pauses.since_last <= TESTS)
    {
        return None;
    }
    let (name, addr, port) = (&subject.name, subject.addr, subject.addr.port());
    let tcp = survey
        .about(member)
        .filter_map(|link| link.tcp)
        .min()
        .unwrap_or(Tcp::NoConnection);
    let was_stopped = subject.status == Status::Failed
        && subject
            .failure
            .as_ref()
            .is_some_and(|failure| failure.reason == Reason::Stopped);
    Some(match tcp {
        Tcp::Answered => return None,
        Tcp::OtherKey | Tcp::Closed => match strangers::mismatch(survey, member, tcp) {
            Some((cause, difference)) => (cause, format!("the agent at {addr} has {difference}")),
            None => (
                Cause::Unknown,
                format!(
                    "{addr} accepts connections and closes them. That is an agent with another key or label, a proxy without its agent, or another program."
                ),
            ),
        },
        Tcp::OtherName => (
            Cause::Renamed,
            format!(
                "an agent with another name runs at {addr}, and is no member. 'serf join {addr}' adds it, and 'serf force-leave' removes the old name."
            ),
        ),
        Tcp::Silent => (
            Cause::Frozen,
            format!("its host accepts connections, but its process stands still. {FROZEN_REMEDY}"),
        ),
        // It has sent a report, so its process runs.
        Tcp::Refused
            if let Some(own) = subject.own.filter(|own| own.announced.ip().is_loopback()) =>
        {
            (
                Cause::WrongAddress,
                format!(
                    "its agent runs, but announces {}, and the others are refused. Correct 'bind' on {name}.",
                    own.announced
                ),
            )
        }
        Tcp::Refused if survey.about(member).any(|link| link.is_heard) => (
            Cause::OneWayLink,
            format!(
                "its own packets arrive, but {addr} refuses connections. Another machine has that address, or a firewall rejects them: compare 'ip neigh' here with 'ip link' on {name}."
            ),
        ),
        Tcp::NoConnection if survey.about(member).any(|link| link.is_heard) => (
            Cause::OneWayLink,
            format!(
                "nothing reaches it, by UDP or TCP, but its own packets arrive. Open port {port} towards {name}. If it is open, another machine may have that address."
            ),
        ),
        Tcp::Refused => {
            let how = match subject.status {
                Status::None => "No agent runs there, or a firewall rejects them.",
                _ if was_stopped => "Its agent was stopped without a leave, and has not returned.",
                // A host limits the rate of the errors with which a firewall rejects.
                _ if survey
                    .about(member)
                    .any(|link| link.tcp == Some(Tcp::NoConnection)) =>
                {
                    "Others get no answer at all, so a firewall may reject them. If not, its agent was killed or crashed."
                }
                Status::Alive | Status::Leaving | Status::Left | Status::Failed => {
                    "It did not leave: its agent was killed or crashed. If it runs, check its 'bind'."
                }
            };
            (
                Cause::ProcessDead,
                format!("its host refuses connections to port {port}. {how}"),
            )
        }
        Tcp::NoConnection => {
            let how = if was_stopped {
                "Its agent was stopped, so the host was probably shut down."
            } else if member == ASKER {
                "This is the agent that you asked: check that its host still has that address, and its firewall."
            } else {
                "Its host is down, or cut off from this side."
            };
            (
                Cause::HostDown,
                format!("nothing answers at {addr}, by UDP or TCP. {how}"),
            )
        }
    })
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
        let whose = twin
            .map(|twin| format!(", the address of {}", survey.name(twin)))
            .unwrap_or_default();
        let at = if member == ASKER {
            "its earlier address".into()
        } else {
            format!("{listed}")
        };
        let text = format!(
            "{name} announces {announced}{whose}, but the others reach it at {at}. Correct 'advertise' on {name}."
        );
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

/// Finds the processes that stand still at times, by their own report or by their late answers.
pub(super) fn frozen(case: &mut Case<'_>) {
    let survey = case.survey;
    for member in case.open() {
        let subject = &survey.subjects[member];
        let Some(pauses) = subject.own.and_then(|own| own.pauses) else {
            continue;
        };
        let effect = subject.recent_failure().map_or_else(
            || "answers late".into(),
            |failure| {
                format!(
                    "was reported as failed {} in the last hour",
                    times(failure.in_last_hour as usize)
                )
            },
        );
        let (longest, last) = (About(pauses.longest), About(pauses.since_last));
        let when = match pauses.count {
            1 => format!("for {longest}, until {last} ago"),
            count => format!(
                "{} in {}, for up to {longest}, last {last} ago",
                times(count),
                About(pauses.since_first)
            ),
        };
        let text = format!(
            "{} {effect}: its process stood still {when}. {FROZEN_REMEDY}",
            subject.name
        );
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
                "{} answers late, after up to {}, and at other times after {}: its process probably stands still. {FROZEN_REMEDY}",
                survey.name(member),
                millis(slowest),
                millis(fastest),
            );
            case.blame(Cause::Frozen, member, &[], text);
            case.close(member);
        }
    }
}
