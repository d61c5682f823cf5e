//! Packet loss of a host or of the whole network. Each link has few pings, so they are summed up.

use alloc::format;
use alloc::vec::Vec;

use super::case::Case;
use super::survey::{ASKER, Link, Survey};
use super::words::Share;
use crate::api::why::Cause;
use crate::base::compact_sort::CompactSort as _;
use crate::base::faults::rounded;

/// Lowest share of unanswered pings that is a fault, in percent.
const PERCENT_MIN: usize = 8;
/// Lowest number of unanswered pings that is a fault.
const LOST_MIN: usize = 5;
/// Factor by which a host must be worse than the good links of others.
const WORSE: usize = 3;

/// Blames the hosts that lose packets on most of their links, and then the network.
pub(super) fn of_hosts(case: &mut Case<'_>) {
    let survey = case.survey;
    let mut pairs: Vec<(Share, [usize; 2])> = case
        .pairs()
        .filter_map(|(one, other)| Some((unanswered(survey, one, other)?, [one, other])))
        .collect();
    pairs.compact_sort_by_key(|&(share, ends)| (share.percent(), ends));
    loop {
        let open = case.open();
        let mut shares = alloc::vec![Vec::new(); survey.subjects.len()];
        for &(share, ends) in &pairs {
            ends.into_iter().for_each(|end| shares[end].push(share));
        }
        let hosts = open
            .iter()
            .filter_map(|&host| Some((widespread(&shares[host])?, host)));
        let Some((percent, host)) = hosts.max() else {
            return;
        };
        let everywhere = widespread(&pairs.iter().map(|&(share, _)| share).collect::<Vec<_>>());
        pairs.retain(|(_, ends)| !ends.contains(&host));
        // The lower quartile, because a second host may lose packets too.
        let usual = pairs
            .get(pairs.len() / 4)
            .map_or(0, |(share, _)| share.percent());
        if percent >= WORSE * usual {
            blame(case, host, percent);
            case.close(host);
            continue;
        }
        if let Some(percent) = everywhere {
            let text = format!(
                "The whole network loses packets: {percent} % of the pings between all members get no answer. Look at the switches and links that they share."
            );
            let others: Vec<usize> = open
                .iter()
                .copied()
                .filter(|&other| other != ASKER)
                .collect();
            case.blame(Cause::Loss, ASKER, &others, text);
            open.into_iter().for_each(|member| case.close(member));
        }
        return;
    }
}

/// Returns the unanswered pings between two members. Returns `None` if the link is broken.
pub(super) fn unanswered(survey: &Survey, one: usize, other: usize) -> Option<Share> {
    let links = [survey.link(one, other), survey.link(other, one)];
    let passes = links
        .iter()
        .flatten()
        .any(|link| link.answers() && link.lost > 0)
        || links.iter().flatten().all(|link| link.answers())
        || links
            .iter()
            .all(|link| link.is_some_and(|link| link.received > 0 && link.lost == link.sent));
    let share: Share = links
        .iter()
        .flatten()
        .map(|link| Share::new(link.lost, link.sent))
        .sum();
    (passes && share.all > 0).then_some(share)
}

/// Returns the percentage of unanswered pings, if it is high and most of the links have a part.
fn widespread(links: &[Share]) -> Option<usize> {
    let sum: Share = links.iter().copied().sum();
    let lossy = links
        .iter()
        .filter(|link| 4 * link.percent() > sum.percent())
        .count();
    let is_fault = sum.part >= LOST_MIN && sum.percent() >= PERCENT_MIN;
    (is_fault && lossy > 1 && 2 * lossy > links.len()).then_some(sum.percent())
}

fn blame(case: &mut Case<'_>, host: usize, percent: usize) {
    let (survey, open) = (case.survey, case.open());
    let gaps = |link: &Link| {
        Share::new(
            link.missed,
            link.missed.saturating_add(link.received.saturating_sub(1)),
        )
    };
    let inbound: Share = open
        .iter()
        .filter_map(|&other| survey.link(host, other))
        .map(gaps)
        .sum();
    let outbound: Share = open
        .iter()
        .filter_map(|&other| survey.link(other, host))
        .map(gaps)
        .sum();
    let about = |share: Share| (share.all > 0).then(|| rounded(share.percent() as u64));
    let amount = match (about(inbound), about(outbound)) {
        (Some(0), Some(0)) | (None, _) | (_, None) => {
            format!("{percent} % of the pings or their answers")
        }
        (Some(to), Some(0)) => format!("about {to} % of the packets to it"),
        (Some(0), Some(from)) => format!("about {from} % of the packets from it"),
        (Some(to), Some(from)) => {
            format!("about {to} % of the packets to it and {from} % of those from it")
        }
    };
    let name = survey.name(host);
    let text = format!(
        "{name} loses {amount}, on most of its links. Look at the host {name}: its network card, cable and filters."
    );
    case.blame(Cause::Loss, host, &[], text);
}
