//! Packet loss between two sites, of a host or of the whole network. Each link has few pings, so they
//! are summed up.

use alloc::vec::Vec;

use super::advice::{self, Path};
use super::case::Case;
use super::explanation::Explanation;
use super::facts::{Route, pairs};
use super::survey::{ASKER, Survey};
use super::words::Share;
use crate::api::fact::Observed;
use crate::api::why::Cause;

/// Lowest share of unanswered pings that is a fault, in percent.
const PERCENT_MIN: usize = 8;
/// Lowest number of unanswered pings that is a fault.
const LOST_MIN: usize = 5;
/// Factor by which a host must be worse than the good links of others.
const WORSE: usize = 3;
/// Number of hosts from which a site is searched. The worst ones may have faults of their own.
const SITE_SEARCHES: usize = 4;
/// Number of sites that are named, which bounds the work.
const SITES_MAX: usize = 8;

/// Finds groups that lose packets between them, but not within them. Each host of a small site has
/// loss on most of its links, so this must come before [`of_hosts`].
pub(super) fn between_sites(case: &mut Case<'_>) {
    let (survey, open) = (case.survey, case.open());
    for _ in 0..SITES_MAX {
        let mut hosts = Vec::from_iter(open.iter().map(|&it| (total(case, &[it], &open), it)));
        hosts.retain(|&(lost, _)| lost.part >= LOST_MIN);
        hosts.sort_by_key(|&(lost, host)| (core::cmp::Reverse(lost.percent()), host));
        let mut worst = hosts.into_iter().take(SITE_SEARCHES);
        let Some((near, far)) = worst.find_map(|(_, host)| sites(case, &open, host)) else {
            return;
        };
        let text =
            describe(survey, &near, &far).advise(Path::new(survey, (near[0], far[0])).lossy());
        case.blame(Cause::Loss, near[0], &[&near[1..], &far].concat(), text);
        close_lossy(case, &near, &far);
    }
}

/// Marks the links between two groups as explained, except for those that are broken.
fn close_lossy(case: &mut Case<'_>, one: &[usize], other: &[usize]) {
    let mut links = pairs(one, other);
    links.retain(|&(one, other)| unanswered(case.survey, one, other).is_some());
    case.close_links(&links);
}

/// Returns the site of a host and the sites to which it loses packets, the smaller group first.
fn sites(case: &Case<'_>, open: &[usize], host: usize) -> Option<(Vec<usize>, Vec<usize>)> {
    let percent = |member, group: &[usize]| total(case, &[member], group).percent();
    let average = percent(host, open);
    let (mut near, mut far): (Vec<_>, Vec<_>) = open
        .iter()
        .partition(|&&it| 2 * percent(host, &[it]) < average);
    // A single link can be lucky, so each member is then placed by all its links.
    let loses = |member, group: &[usize]| is_significant(total(case, &[member], group));
    for _ in 0..2 {
        let is_near = |&it: &usize| loses(it, &far) && percent(it, &far) >= 2 * percent(it, &near);
        near = open.iter().copied().filter(is_near).collect();
        far = open
            .iter()
            .copied()
            .filter(|it| !near.contains(it) && loses(*it, &near))
            .collect();
    }
    let across = widespread(&shares(case, &near, &far))?;
    // Links between HashiCorp's agents are not tested, and count as clean.
    let is_clean = |one, other| {
        let is_tested = case
            .survey
            .link(one, other)
            .or_else(|| case.survey.link(other, one))
            .is_some();
        unanswered(case.survey, one, other).map_or(!is_tested, |it| WORSE * it.percent() <= across)
    };
    // A host without any clean link has a fault of its own.
    let have_neighbours = |group: &[usize]| {
        group.iter().all(|&one| {
            group
                .iter()
                .any(|&other| one != other && is_clean(one, other))
        })
    };
    let is_site = WORSE * total(case, &near, &near).percent() <= across;
    if far.len() < near.len() {
        (near, far) = (far, near);
    }
    (is_site && have_neighbours(&near) && have_neighbours(&far)).then_some((near, far))
}

/// Returns the unanswered pings on each unexplained, unbroken link between two groups.
fn shares(case: &Case<'_>, one: &[usize], other: &[usize]) -> Vec<Share> {
    let links = pairs(one, other)
        .into_iter()
        .filter(|&it| case.is_open_link(it));
    links
        .filter_map(|(one, other)| unanswered(case.survey, one, other))
        .collect()
}

fn total(case: &Case<'_>, one: &[usize], other: &[usize]) -> Share {
    shares(case, one, other).into_iter().sum()
}

/// Returns `true` if there is more loss than a healthy network has by chance.
fn is_significant(lost: Share) -> bool {
    lost.part >= LOST_MIN && lost.percent() >= PERCENT_MIN / 2
}

/// Blames the hosts that lose packets on most of their links, and then the network.
pub(super) fn of_hosts(case: &mut Case<'_>) {
    let survey = case.survey;
    let mut pairs: Vec<(Share, [usize; 2])> = case
        .pairs()
        .filter_map(|(one, other)| Some((unanswered(survey, one, other)?, [one, other])))
        .collect();
    pairs.sort_by_key(|&(share, ends)| (share.percent(), ends));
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
        let own = pairs.extract_if(.., |(_, ends)| ends.contains(&host));
        let peers = Vec::from_iter(own.flat_map(|(_, ends)| ends).filter(|&it| it != host));
        // The lower quartile, because a second host may lose packets too.
        let usual = pairs
            .get(pairs.len() / 4)
            .map_or(0, |(share, _)| share.percent());
        if percent >= WORSE * usual {
            let text = describe(survey, &[host], &peers);
            case.blame(
                Cause::Loss,
                host,
                &[],
                text.advise(advice::lossy_host(&survey.subjects[host])),
            );
            case.close(host);
            continue;
        }
        if let Some(&worst) = peers.last().filter(|_| everywhere.is_some()) {
            let text = Explanation::default()
                .rate(Observed::PingLoss, Route::between(&open, &open))
                .advise(Path::new(survey, (worst, host)).lossy());
            let others: Vec<usize> = open
                .iter()
                .copied()
                .filter(|&other| other != ASKER)
                .collect();
            case.blame(Cause::Loss, ASKER, &others, text);
            close_lossy(case, &open, &open);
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

/// States the loss between two groups, and its direction if the receivers' reports show it.
pub(super) fn describe(survey: &Survey, near: &[usize], far: &[usize]) -> Explanation {
    let pings = |one: &[usize], other: &[usize]| Route::between(one, other).ping_loss(survey);
    let packets = |from: &[usize], to: &[usize]| Route::one_way(from, to).packet_loss(survey);
    let (near, far) = affected(near, far, &pings).unwrap_or_else(|| (near.into(), far.into()));
    let mut text = Explanation::default().rate(Observed::PingLoss, Route::between(&near, &far));
    for (from, to) in [(&far, &near), (&near, &far)] {
        if let Some((from, to)) = affected(from, to, &packets) {
            text = text.rate(Observed::PacketLoss, Route::one_way(&from, &to));
        }
    }
    text
}

/// Narrows two groups down to the hosts that have a part in the loss between them. Returns `None`
/// unless it is then significant for each host of the smaller group, which gets the blame.
fn affected(
    from: &[usize],
    to: &[usize],
    loss: &dyn Fn(&[usize], &[usize]) -> Share,
) -> Option<(Vec<usize>, Vec<usize>)> {
    let average = loss(from, to).percent();
    let has_part = |own: Share| own.part > 1 && 4 * own.percent() > average;
    let from = Vec::from_iter(from.iter().copied().filter(|&it| has_part(loss(&[it], to))));
    let to = Vec::from_iter(
        to.iter()
            .copied()
            .filter(|&it| has_part(loss(&from, &[it]))),
    );
    let is_shared = match from.len() <= to.len() {
        true => from.iter().all(|&it| is_significant(loss(&[it], &to))),
        false => to.iter().all(|&it| is_significant(loss(&from, &[it]))),
    };
    (is_shared && !to.is_empty()).then_some((from, to))
}
