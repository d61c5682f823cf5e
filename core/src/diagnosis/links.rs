//! Faults of links between members that run. One bad cell of the table is a link, a bad row is a
//! host, and a row that is bad in one direction is a filter.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::case::Case;
use super::loss::unanswered;
use super::survey::{Link, Mark, Survey};
use super::words::{Share, millis, names};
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
        let links = Vec::from_iter(links.filter(|&pair| symptom_of(survey, pair) == Some(symptom)));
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
        for (near, far) in group_links(links, |member| survey.name(member)) {
            let mut rest = case.open();
            rest.retain(|member| !near.contains(member) && !far.contains(member));
            Cut {
                survey,
                near,
                far,
                rest,
                is_everywhere: false,
            }
            .blame(case, symptom);
        }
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
    let lacks_tcp = survey.about(first).filter(|link| link.lacks_tcp()).count() > 1;
    let text = format!(
        "{}: pings from a new source port get no answer, so a stateful firewall admits only the UDP flows that the host has opened. Open {} port {} towards it. A filter that requires that source port looks the same, and is harmless.",
        names(survey, &hosts),
        if lacks_tcp { "UDP and TCP" } else { "UDP" },
        survey.subjects[first].addr.port()
    );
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
    /// The smaller group, and the larger one. None is empty.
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
    fn blame(mut self, case: &mut Case<'_>, symptom: Symptom) {
        let mut way = self.way(symptom);
        // A single link is named after its sender.
        if way == Way::In && self.far.len() == 1 {
            (self.near, self.far, way) = (self.far, self.near, Way::Out);
        }
        let route = self.route(way, symptom);
        let port = self.port(way);
        let (cause, text) = match symptom {
            Symptom::Mute => self.mute(way, &route),
            Symptom::Slow => {
                let time = millis(
                    self.links()
                        .map(|link| link.fastest_ms)
                        .max()
                        .unwrap_or_default(),
                );
                (
                    Cause::SlowLink,
                    format!(
                        "Round trips {route} take {time}, longer than a probe waits. Mend the link, or use a slower profile such as wan."
                    ),
                )
            }
            Symptom::Lossy => {
                let lost: Share = self
                    .links()
                    .map(|link| Share::new(link.lost, link.sent))
                    .sum();
                (
                    Cause::Loss,
                    format!(
                        "Packets {route} are lost at times: {} % of the pings get no answer. Look at the path between them.",
                        lost.percent()
                    ),
                )
            }
            Symptom::Small if self.links().all(|link| link.size_limit.is_none()) => (
                Cause::Mtu,
                format!(
                    "Large TCP segments {route} are lost, so joins time out. Packets of 1,400 bytes pass: the hosts' MTU is larger than that of the path. Compare 'ip link' with the switches and tunnels."
                ),
            ),
            Symptom::Small => {
                let bytes = self
                    .links()
                    .filter_map(|link| link.size_limit)
                    .max()
                    .unwrap_or_default();
                (
                    Cause::Mtu,
                    format!(
                        "No packet above about {} bytes passes {route}. Smaller ones do: check the MTU and the filters on that path.",
                        packet_bytes(bytes)
                    ),
                )
            }
            Symptom::NoTcp if self.links().any(|link| link.tcp == Some(Tcp::Silent)) => (
                Cause::TcpBlocked,
                format!(
                    "TCP connections {route} are accepted, and get no answer. Look for a proxy or filter on TCP port {port}. An agent without free file descriptors looks the same, and logs that."
                ),
            ),
            Symptom::NoTcp => (
                Cause::TcpBlocked,
                format!("TCP connections {route} fail, so joins do: open TCP port {port}."),
            ),
        };
        let is_alone = !self.is_everywhere && self.near.len() == 1 && self.is_with_all(symptom);
        let with = if is_alone {
            Vec::new()
        } else {
            [&self.near[1..], &self.far].concat()
        };
        case.blame(cause, self.near[0], &with, text);
    }

    /// Explains links on which no ping is answered.
    fn mute(&self, way: Way, route: &str) -> (Cause, String) {
        let (near, port) = (names(self.survey, &self.near), self.port(way));
        let tried = self.links().filter(|link| link.tcp.is_some()).count();
        let is_usual = |tcp| 3 * self.links().filter(|link| link.tcp == Some(tcp)).count() > tried;
        let is_one_sided = self.pairs().all(|(near, far)| {
            self.survey.link(near, far).is_none() || self.survey.link(far, near).is_none()
        });
        let doubt = if is_one_sided {
            " One side sent no report, so one direction may work."
        } else {
            ""
        };
        if is_usual(Tcp::OtherKey) {
            return (
                Cause::WrongKey,
                format!(
                    "Packets {route} cannot be decrypted. 'serf keys -status' shows who lacks which key."
                ),
            );
        }
        match (is_usual(Tcp::Answered), way) {
            (true, Way::In) if self.near.len() == 1 && self.is_with_all(Symptom::Mute) => (
                Cause::UdpBlocked,
                format!(
                    "{near} receives no UDP, from any member. UDP from {near} arrives, and TCP works: open UDP port {port} towards {near}."
                ),
            ),
            (true, Way::Both) => (
                Cause::UdpBlocked,
                format!(
                    "No UDP passes {route}. TCP works: open UDP port {port} in both directions. If it is open, look for a rate limit.{doubt}"
                ),
            ),
            (true, _) => (
                Cause::UdpBlocked,
                format!(
                    "No UDP passes {route}. The other direction and TCP work: open UDP port {port} on that path."
                ),
            ),
            (false, Way::Both) => {
                let is_few = self.near.len() == 1
                    && !self.rest.is_empty()
                    && self.rest.len() < self.far.len();
                let only = (is_few && !is_one_sided)
                    .then(|| format!("{near} reaches only {}. ", names(self.survey, &self.rest)));
                let only = only.unwrap_or_default();
                (
                    Cause::PartialLink,
                    format!(
                        "{only}Nothing passes {route}, by UDP or TCP: check the routes and filters between them.{doubt}"
                    ),
                )
            }
            (false, _) => (
                Cause::OneWayLink,
                format!(
                    "Packets {route} are lost, UDP and TCP. In the other direction they pass: check the routes and filters on that path."
                ),
            ),
        }
    }

    fn pairs(&self) -> impl Iterator<Item = (usize, usize)> {
        self.near
            .iter()
            .flat_map(|&near| self.far.iter().map(move |&far| (near, far)))
    }

    /// Returns the reports of both sides.
    fn links(&self) -> impl Iterator<Item = &Link> {
        self.pairs()
            .flat_map(|(near, far)| [self.survey.link(near, far), self.survey.link(far, near)])
            .flatten()
    }

    /// Returns the direction that most of the links show.
    fn way(&self, symptom: Symptom) -> Way {
        let fails = |from, to| {
            let (sender, receiver) = (self.survey.link(from, to), self.survey.link(to, from));
            match symptom {
                // The sender hears the receiver, so its own packets are the lost ones.
                Symptom::Mute => sender.is_some_and(|link| link.is_mute() && link.is_heard),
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

    /// Describes the bad links: "from a to b", or "between a and b".
    fn route(&self, way: Way, symptom: Symptom) -> String {
        if self.is_everywhere {
            return "between any two members".into();
        }
        let near = names(self.survey, &self.near);
        let far = if self.is_with_all(symptom) {
            "the other members".into()
        } else {
            names(self.survey, &self.far)
        };
        match way {
            Way::In => format!("to {near} from {far}"),
            Way::Out => format!("from {near} to {far}"),
            Way::Both => format!("between {near} and {far}"),
        }
    }

    /// Returns the port of the receiver.
    fn port(&self, way: Way) -> u16 {
        let receivers = if way == Way::Out {
            &self.far
        } else {
            &self.near
        };
        self.survey.subjects[receivers[0]].addr.port()
    }
}

/// Returns the size of a datagram with the headers of IPv4 and UDP, as an MTU counts it. It is
/// rounded down to 10 bytes.
const fn packet_bytes(payload: u16) -> u16 {
    payload.saturating_add(28) / 10 * 10
}
