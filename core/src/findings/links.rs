//! Faults of links between members that run. One bad cell of the table is a link, a bad row is a
//! host, and a row that is bad in one direction is a filter.

use alloc::vec::Vec;

use super::advice::{self, Path};
use super::case::Case;
use super::explanation::Explanation;
use super::facts::{ARRIVALS, NO_ANSWERS, Pair, TCP_FAILURES, both_ways, pairs, shows};
use super::loss::{self, unanswered};
use super::survey::{Link, Mark, Survey};
use super::troubles::is_exhausted;
use crate::api::fact::Observed;
use crate::api::why::Cause;
use crate::base::faults::group_links;
use crate::state::evidence::Tcp;

/// Lowest number and percentage of unanswered pings that are a fault of a single link. A large
/// cluster has thousands of links, some of which are unlucky.
const LOST_MIN: usize = 6;
const LOST_PERCENT_MIN: usize = 20;
/// Longest round trip with which a ping over TCP ends within its shortest timeout.
const TCP_ROUND_TRIP_MS_MAX: u16 = 700;

/// The kinds of bad links.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Symptom {
    Mute,
    Slow,
    Lossy,
    Small,
    NoTcp,
}

/// Explains all bad links between open members. The member with the most is blamed first.
pub(super) fn explain(case: &mut Case<'_>) {
    use Symptom::{Lossy, Mute, NoTcp, Slow, Small};
    let survey = case.survey;
    for symptom in [Mute, Slow, Lossy, Small, NoTcp] {
        let links = case.pairs();
        let mut links =
            Vec::from_iter(links.filter(|&pair| symptom_of(survey, pair) == Some(symptom)));
        if symptom == NoTcp {
            links.retain(|&(one, other)| !is_exhausted(case, one) && !is_exhausted(case, other));
        }
        if is_everywhere(case, symptom, &links) {
            let (mut far, rest) = (case.open(), Vec::new());
            let near = [far.remove(0)].into();
            let cut = Cut {
                survey,
                near,
                far,
                rest,
                is_everywhere: true,
            };
            cut.blame(case, symptom);
            continue;
        }
        let mut cuts: Vec<Cut<'_>> = Vec::new();
        for (near, far) in group_links(links, |member| survey.name(member)) {
            let mut rest = case.open();
            rest.retain(|member| !near.contains(member) && !far.contains(member));
            let cut = Cut {
                survey,
                near,
                far,
                rest,
                is_everywhere: false,
            };
            let is_same_fault = |known: &&mut Cut<'_>| {
                known.shares_side(&cut) && known.kind(case, symptom) == cut.kind(case, symptom)
            };
            match cuts.iter_mut().find(is_same_fault) {
                Some(known) => known.absorb(&cut.near),
                None => cuts.push(cut),
            }
        }
        cuts.into_iter().for_each(|cut| cut.blame(case, symptom));
    }
}

/// Finds the hosts that get UDP only on flows that they have opened. Their first pings may be lost,
/// so their other UDP results are not judged.
pub(super) fn stateful_firewalls(case: &mut Case<'_>) {
    let (survey, open) = (case.survey, case.open());
    let mut hosts = open.clone();
    hosts.retain(|&host| {
        let links = open.iter().filter_map(|&from| survey.link(from, host));
        let marked = links.clone().filter(|it| it.has(Mark::NewPortLost)).count();
        // One sender alone may have a filter of its own.
        marked > 1 || (marked == 1 && links.count() == 1)
    });
    let Some((&first, others)) = hosts.split_first() else {
        return;
    };
    let links = pairs(&open, &hosts);
    let observed = Observed::NoAnswersToNewPort;
    let Some(&example) = links.iter().find(|&&it| shows(survey, observed, it)) else {
        return;
    };
    let failed = survey.about(example.1).filter(|link| link.lacks_tcp());
    let text = Explanation::default()
        .observe(survey, &[observed], &links)
        .observe(survey, &TCP_FAILURES, &links)
        .advise(Path::new(survey, example).no_new_flows(failed.filter_map(|it| it.tcp).min()));
    case.blame(Cause::UdpBlocked, first, others, text);
    hosts.into_iter().for_each(|host| case.close(host));
}

/// Returns `true` if all tested links have a symptom, and no single member is in all of them.
fn is_everywhere(case: &Case<'_>, symptom: Symptom, links: &[(usize, usize)]) -> bool {
    let is_tested = |from, to| {
        let link = case.survey.link(from, to);
        link.is_some_and(|link| symptom != Symptom::NoTcp || link.tcp.is_some())
    };
    let mut tested = case
        .pairs()
        .filter(|&(one, other)| is_tested(one, other) || is_tested(other, one));
    let is_in_all = |end| links.iter().all(|&(one, other)| end == one || end == other);
    !case.survey.all().any(is_in_all) && tested.all(|pair| links.binary_search(&pair).is_ok())
}

fn symptom_of(survey: &Survey, (one, other): (usize, usize)) -> Option<Symptom> {
    let links = [survey.link(one, other), survey.link(other, one)];
    let any = |is: &dyn Fn(&Link) -> bool| links.iter().flatten().any(|link| is(link));
    let Some(lost) = unanswered(survey, one, other) else {
        return any(&Link::is_mute).then_some(Symptom::Mute);
    };
    // A ping over TCP needs two round trips, which a slow link may not finish in time.
    let is_fast = |link: &Link| {
        link.slowest_ms < TCP_ROUND_TRIP_MS_MAX
            || !survey.is_late(link.slowest_ms.saturating_mul(2))
    };
    let lacks_tcp = |link: &Link| link.lacks_tcp() && is_fast(link);
    let is_clean = 2 * lost.percent() < LOST_PERCENT_MIN;
    [
        (any(&|link| survey.is_late(link.fastest_ms)), Symptom::Slow),
        (
            lost.part >= LOST_MIN && lost.percent() >= LOST_PERCENT_MIN,
            Symptom::Lossy,
        ),
        (is_clean && any(&Link::loses_large), Symptom::Small),
        (is_clean && any(&lacks_tcp), Symptom::NoTcp),
    ]
    .into_iter()
    .find_map(|(shows, symptom)| shows.then_some(symptom))
}

/// Two groups of members with the same symptom on all links between them.
struct Cut<'a> {
    survey: &'a Survey,
    /// The smaller group, and the larger one. None is empty. They overlap if the members of the larger
    /// one do not reach each other.
    near: Vec<usize>,
    far: Vec<usize>,
    /// The other open members.
    rest: Vec<usize>,
    /// `true` if the links within the groups have the symptom, too.
    is_everywhere: bool,
}

/// The direction of a fault, seen from the smaller group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    In,
    Out,
    Both,
}

impl Cut<'_> {
    /// Returns `true` if a later cut has this one's larger side, apart from a few links. That includes
    /// cuts within that side, as among spokes that reach only their hub.
    fn shares_side(&self, later: &Self) -> bool {
        let is_within = |group: &[usize]| group.iter().all(|it| self.far.contains(it));
        is_within(&later.far) && (2 * later.far.len() > self.far.len() || is_within(&later.near))
    }

    fn kind(&self, case: &Case<'_>, symptom: Symptom) -> (Cause, Way) {
        let way = self.way(symptom);
        (self.explain(case, symptom, way).0, way)
    }

    fn absorb(&mut self, near: &[usize]) {
        self.near.extend(near);
        self.rest.retain(|member| !near.contains(member));
    }

    fn blame(mut self, case: &mut Case<'_>, symptom: Symptom) {
        let mut way = self.way(symptom);
        // A single link is named after its sender.
        if way == Way::In && self.far.len() == 1 {
            (self.near, self.far, way) = (self.far, self.near, Way::Out);
        }
        let (cause, text) = self.explain(case, symptom, way);
        let is_alone = !self.is_everywhere && self.near.len() == 1 && self.is_with_all(symptom);
        let with = if is_alone {
            Vec::new()
        } else {
            let far = self.far.iter().filter(|it| !self.near.contains(it));
            self.near[1..].iter().chain(far).copied().collect()
        };
        case.blame(cause, self.near[0], &with, text);
    }

    fn explain(&self, case: &Case<'_>, symptom: Symptom, way: Way) -> (Cause, Explanation) {
        let (survey, links) = (self.survey, self.links(Way::Both));
        let observe = |wanted| Explanation::default().observe(survey, wanted, &links);
        let path = |wanted| Path::new(survey, self.example(way, wanted));
        match symptom {
            Symptom::Mute => self.mute(case, way),
            Symptom::Slow => {
                let slow = &[Observed::Slow];
                (Cause::SlowLink, observe(slow).advise(path(slow).slow()))
            }
            Symptom::Lossy => {
                let text = loss::describe(survey, &self.near, &self.far);
                (
                    Cause::Loss,
                    text.advise(path(&[Observed::PingLoss]).lossy()),
                )
            }
            Symptom::Small => {
                let large = &[Observed::LargeUdpLost, Observed::LargeTcpLost];
                (Cause::Mtu, observe(large).advise(path(large).mtu()))
            }
            Symptom::NoTcp => {
                let (from, to) = self.example(way, &TCP_FAILURES);
                let advice = Path::new(survey, (from, to))
                    .no_tcp(survey.link(from, to).and_then(|it| it.tcp));
                let text =
                    observe(&TCP_FAILURES).observe(survey, &[Observed::Answers], &self.links(way));
                (Cause::TcpBlocked, text.advise(advice))
            }
        }
    }

    /// Explains links on which no ping is answered.
    fn mute(&self, case: &Case<'_>, way: Way) -> (Cause, Explanation) {
        let (survey, links) = (self.survey, self.links(Way::Both));
        // Where the direction is known, it goes without saying that pings get no answer.
        let is_lost = |from, to| shows(survey, Observed::UdpLost, (from, to));
        let mut unclear = links.clone();
        unclear.retain(|&(from, to)| !is_lost(from, to) && !is_lost(to, from));
        let text = Explanation::default()
            .observe(survey, &[Observed::UdpLost], &links)
            .observe(survey, &NO_ANSWERS, &unclear)
            .observe(survey, &ARRIVALS, &links)
            .observe(survey, &TCP_FAILURES, &links)
            .observe(survey, &[Observed::TcpWorks], &links);

        // Connections in the opposite direction can take another route, or pass a stateful filter.
        let tcp = |(from, to)| survey.link(from, to)?.tcp;
        let results = Vec::from_iter(self.links(way).into_iter().filter_map(tcp));
        let is_usual = |tcp| 3 * results.iter().filter(|&&it| it == tcp).count() > results.len();
        let example = self.example(way, &NO_ANSWERS);
        let path = Path::new(survey, example);
        let (cause, advice) = if is_usual(Tcp::OtherKey) {
            (Cause::WrongKey, advice::other_key(survey))
        } else if is_usual(Tcp::Answered) {
            let has_restarted = case.causes(self.near[0]).any(|it| it == Cause::Restarted);
            (Cause::UdpBlocked, path.no_udp(has_restarted))
        } else {
            let (cause, advice) = match way {
                Way::Both => (Cause::PartialLink, path.cut()),
                Way::In | Way::Out => (Cause::OneWayLink, path.one_way()),
            };
            (
                cause,
                if is_usual(Tcp::Refused) {
                    path.refused()
                } else {
                    advice
                },
            )
        };
        (cause, text.advise(advice))
    }

    /// Returns a link that shows one of these observations.
    fn example(&self, way: Way, wanted: &[Observed]) -> Pair {
        let is_bad = |&pair: &Pair| wanted.iter().any(|&it| shows(self.survey, it, pair));
        let found = self.links(way).into_iter().find(is_bad);
        found.unwrap_or((self.near[0], self.far[0]))
    }

    fn pairs(&self) -> impl Iterator<Item = (usize, usize)> {
        self.near
            .iter()
            .flat_map(|&near| self.far.iter().map(move |&far| (near, far)))
    }

    fn links(&self, way: Way) -> Vec<Pair> {
        let (near, far) = (&self.near[..], &self.far[..]);
        match way {
            _ if self.is_everywhere => [both_ways(far, near), pairs(far, far)].concat(),
            Way::In => pairs(far, near),
            Way::Out => pairs(near, far),
            Way::Both => both_ways(far, near),
        }
    }

    /// Returns the direction that most of the links show.
    fn way(&self, symptom: Symptom) -> Way {
        let fails = |from, to| {
            let (sender, receiver) = (self.survey.link(from, to), self.survey.link(to, from));
            match symptom {
                // The sender hears the receiver, so its own packets are the lost ones.
                Symptom::Mute => sender.is_some_and(Link::is_mute) && self.survey.arrives(to, from),
                Symptom::Lossy => receiver.is_some_and(|link| link.missed > 1),
                Symptom::Small => sender.is_some_and(Link::loses_large),
                Symptom::NoTcp => sender.is_some_and(Link::lacks_tcp),
                Symptom::Slow => false,
            }
        };
        let inbound = self.pairs().filter(|&(near, far)| fails(far, near)).count();
        let outbound = self.pairs().filter(|&(near, far)| fails(near, far)).count();
        match (inbound > 3 * outbound, outbound > 3 * inbound) {
            (true, _) => Way::In,
            (_, true) => Way::Out,
            _ => Way::Both,
        }
    }

    /// Returns `true` if several links have the symptom, and no tested link to the rest is good.
    fn is_with_all(&self, symptom: Symptom) -> bool {
        let (near, way) = (self.near[0], self.way(symptom));
        let is_good = |link: &Link| {
            if symptom == Symptom::NoTcp {
                link.tcp == Some(Tcp::Answered)
            } else {
                link.answers()
            }
        };
        let has_good = |&other: &usize| {
            let [inbound, outbound] = [(other, near), (near, other)]
                .map(|(from, to)| self.survey.link(from, to).is_some_and(is_good));
            (inbound && way != Way::Out) || (outbound && way != Way::In)
        };
        self.far.len() > 1 && !self.rest.iter().any(has_good)
    }
}
