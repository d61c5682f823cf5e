//! Phrases that several findings use, the evidence about a member, and the cells of the table.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::iter::Sum;
use core::time::Duration;

use super::survey::{ASKER, Link, Mark, Survey};
use crate::api::event::Status;
use crate::api::phrases::LinkCell;
use crate::base::faults;
use crate::base::time::About;
use crate::base::types::GossipAddr;
use crate::state::evidence::Tcp;

/// Returns an address as a word of a command. To a shell, the brackets of IPv6 are a pattern.
pub(super) fn argument(addr: GossipAddr) -> String {
    if addr.socket_addr().is_ipv6() {
        format!("\"{addr}\"")
    } else {
        addr.to_string()
    }
}

/// Number of names or ranges in a sentence. Further members are counted.
pub(super) const NAMES_SHOWN: usize = 4;
/// Failure reports that are this close are called simultaneous.
const SIMULTANEOUS: Duration = Duration::from_secs(10);

/// A part of a number of pings.
#[derive(Clone, Copy, Default)]
pub(super) struct Share {
    pub(super) part: usize,
    pub(super) all: usize,
}

impl Share {
    pub(super) fn new(part: u8, all: u8) -> Self {
        Self {
            part: part.min(all).into(),
            all: all.into(),
        }
    }

    pub(super) fn percent(self) -> usize {
        (100 * self.part).checked_div(self.all).unwrap_or(0)
    }
}

impl Sum for Share {
    fn sum<I: Iterator<Item = Self>>(shares: I) -> Self {
        shares.fold(Self::default(), |sum, share| Self {
            part: sum.part + share.part,
            all: sum.all + share.all,
        })
    }
}

pub(super) fn names(survey: &Survey, members: &[usize]) -> String {
    let names = members
        .iter()
        .map(|&member| survey.name(member).to_string());
    faults::hosts(names.collect(), NAMES_SHOWN)
}

pub(super) fn times(count: usize) -> String {
    match count {
        1 => "once".into(),
        2 => "twice".into(),
        _ => format!("{count} times"),
    }
}

pub(super) fn millis(millis: u16) -> About {
    About(Duration::from_millis(millis.max(1).into()))
}

/// Says when several members failed, given the highest and the lowest age.
pub(super) fn when(first: Duration, last: Duration) -> String {
    match first {
        Duration::ZERO => "together just now".into(),
        _ if first.abs_diff(last) <= SIMULTANEOUS => format!("together {} ago", About(first)),
        _ if last.is_zero() => format!("within the last {}", About(first)),
        _ => format!("between {} and {} ago", About(first), About(last)),
    }
}

/// Begins a sentence about a member that nobody reaches.
pub(super) fn headline(survey: &Survey, member: usize) -> String {
    let subject = &survey.subjects[member];
    let name = &subject.name;
    match subject.status {
        Status::Failed => format!("{name} failed {} ago", About(subject.status_age)),
        Status::None => format!("{} cannot join {name}", survey.name(ASKER)),
        Status::Alive | Status::Leaving | Status::Left => format!("{name} does not answer"),
    }
}

/// Returns one word about the pings of `from` to `to`.
pub(super) fn cell(survey: &Survey, from: usize, to: usize) -> String {
    let cell = match survey.link(from, to).filter(|link| link.sent > 0) {
        None if from == to => LinkCell::Own,
        None => LinkCell::Unreported,
        Some(link) if !link.answers() => match link.tcp {
            Some(Tcp::Answered) => LinkCell::NoUdp,
            Some(Tcp::OtherKey | Tcp::OtherName | Tcp::Closed) => LinkCell::Other,
            Some(Tcp::Silent) => LinkCell::Frozen,
            Some(Tcp::Refused) => LinkCell::Refused,
            Some(Tcp::NoConnection) | None => LinkCell::Lost,
        },
        Some(link) if survey.is_late(link.slowest_ms) => LinkCell::Late,
        Some(link) if link.lost > 0 => LinkCell::Lossy(Share::new(link.lost, link.sent).percent()),
        Some(link) if link.loses_large() => LinkCell::Mtu,
        Some(link) if link.lacks_tcp() => LinkCell::NoTcp,
        Some(_) => LinkCell::Ok,
    };
    cell.to_string()
}

/// Returns what is known about a member, in sentences.
pub(super) fn evidence(survey: &Survey, member: usize) -> Vec<String> {
    let subject = &survey.subjects[member];
    let mut lines = Vec::new();
    if subject.status != Status::None {
        let (witness, age) = (survey.name(subject.listed_by), About(subject.status_age));
        lines.push(format!(
            "{witness} has listed it as {} for {age}, at {}.",
            subject.status, subject.addr
        ));
    }
    lines.extend(subject.failure.as_ref().map(|failure| {
        format!(
            "{} reported it {failure}, after a suspicion of {}.",
            failure.reporter,
            About(failure.suspected)
        )
    }));
    let lists_failed = |&other: &usize| {
        survey
            .link(other, member)
            .is_some_and(|link| link.is_listed_failed)
    };
    let accusers: Vec<usize> = survey.all().filter(lists_failed).collect();
    if !accusers.is_empty() {
        lines.push(format!(
            "It is listed as failed by {}.",
            names(survey, &accusers)
        ));
    }
    if let Some(own) = subject.own {
        let pauses = own.pauses.map_or_else(
            || "has not been paused".into(),
            |pauses| format!("was paused {}", times(pauses.count)),
        );
        lines.push(format!(
            "Its process is {} old, and {pauses} lately.",
            About(own.uptime)
        ));
        lines.extend(
            own.has_send_errors
                .then(|| "Its own host refuses to send some of its packets.".into()),
        );
    }
    lines.extend(pings(survey, "Pings from", &|other| {
        survey.link(other, member)
    }));
    lines.extend(pings(survey, "Its pings to", &|other| {
        survey.link(member, other)
    }));
    lines
}

/// Describes links. Those with the same results share a sentence.
fn pings<'a>(
    survey: &Survey,
    begin: &str,
    link: &dyn Fn(usize) -> Option<&'a Link>,
) -> Vec<String> {
    let mut groups: Vec<((bool, String), Vec<usize>)> = Vec::new();
    for (other, link) in survey.all().filter_map(|other| Some((other, link(other)?))) {
        let key = (link.lost > 0, remarks(link));
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, members)) => members.push(other),
            None => groups.push((key, [other].into())),
        }
    }
    let sentence = |((_, remarks), members): (_, Vec<usize>)| {
        let links = members.iter().filter_map(|&other| link(other));
        let Share { part, all } = links
            .clone()
            .map(|link| Share::new(link.lost, link.sent))
            .sum();
        let slowest = links
            .map(|link| link.slowest_ms.saturating_add(1))
            .max()
            .filter(|_| part < all);
        let time = slowest
            .map(|time| format!(", within {}", millis(time)))
            .unwrap_or_default();
        format!(
            "{begin} {}: {} of {all} answered{time}.{remarks}",
            names(survey, &members),
            all - part
        )
    };
    groups.into_iter().map(sentence).collect()
}

fn remarks(link: &Link) -> String {
    let tcp = match link.tcp {
        Some(Tcp::Answered) if !link.answers() => " TCP works.",
        Some(Tcp::Answered) | None => "",
        Some(Tcp::OtherKey) => " Over TCP, the answer shows another key.",
        Some(Tcp::OtherName) => " Over TCP, an agent with another name answers.",
        Some(Tcp::Closed) => " TCP connections are closed without a valid answer.",
        Some(Tcp::Silent) => " TCP connects, but no answer comes.",
        Some(Tcp::Refused) => " TCP is refused.",
        Some(Tcp::NoConnection) => " TCP does not connect.",
    };
    let heard = if link.is_mute() && link.is_heard {
        " Packets in the other direction arrive."
    } else {
        ""
    };
    let large = if link.size_limit.is_some() && link.lost == 0 {
        " Large pings are lost."
    } else {
        ""
    };
    let marks = link.marks.iter().map(|mark| match mark {
        Mark::Outage => "",
        Mark::NewPortLost => " Pings from a new port are lost.",
        Mark::LargeTcpLost => " Large messages over TCP are lost.",
    });
    [heard, large, tcp].into_iter().chain(marks).collect()
}
