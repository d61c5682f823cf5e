//! Tests from outside who reaches whom by UDP. Helpers hide a broken link, so beliefs do not show it.
//!
//! A member of Serf forwards a query to another one, which acknowledges it here. That tests one
//! direction and takes no gossip. Any other member is asked for an indirect ping, which tests both.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{
    self,
    ErrorKind::{Interrupted, TimedOut},
};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::{Duration, Instant};

use villein_core::faults::group_links;
use villein_core::types::SeqNo;
use villein_core::wire::memberlist::PacketForm;
use villein_core::wire::{
    Budget, Incoming, IndirectPing, Message, Query, RelayedPing, ReplyTo, SerfMessage,
};
use villein_core::{Encoding, LamportTime, Name, QueryId};
use villein_daemon::sys::wait_readable;

use super::ask::random;
use super::picture::{Finding, Kind, Observer, Picture};
use super::walk::{Member, Progress, Survey};
use crate::commands::stopwatch;
use crate::go;

/// Time between two requests to one member. More would take its gossip away from the cluster.
const ROUND: Duration = Duration::from_secs(1);
/// Time for which an answer is awaited. With the WAN profile, a member sends its nack after 3 s.
const PATIENCE: Duration = Duration::from_secs(5);
/// Maximum number of links that are tested from one member.
pub(super) const TARGETS_MAX: usize = 64;
/// Number of forwarded queries and of indirect pings before a link counts as lost.
const RELAYS: u8 = 2;
const PINGS: u8 = 2;

/// The result for one link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Link {
    /// `true` if only the direction from the first member to the second was tested.
    pub(super) is_one_way: bool,
    /// The time from the request to its answer. `None` if the link is lost.
    pub(super) took: Option<Duration>,
}

/// The tested links. Those of a member that does not answer by UDP are missing.
pub(super) type Links = BTreeMap<(Member, Member), Link>;

/// A member that is asked to reach the others, one per round.
struct Helper<'s> {
    own: Observer<'s>,
    /// The places of the helpers that it has yet to reach.
    targets: VecDeque<usize>,
    tries: BTreeMap<usize, Tries>,
    /// `true` if it acknowledges a query from here.
    acks: bool,
    /// Whether it forwards queries. Older Villein agents do not.
    forwards: Option<bool>,
    is_heard: bool,
}

/// The requests about one link, and their answers.
#[derive(Clone, Copy, Default)]
struct Tries {
    relays: u8,
    pings: u8,
    has_nack: bool,
    passed: Option<Link>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Request {
    /// A query for the helper itself.
    Query,
    /// A query that it forwards to the helper at this place.
    Relay(usize),
    /// An indirect ping of that helper.
    Ping(usize),
}

/// Tests the links between the members that have answered, and adds the findings to the picture.
pub(super) fn test(survey: &Survey<'_>, picture: &mut Picture) -> Result<Links, String> {
    let observers = picture.observers(survey);
    let Some(first) = observers.first() else {
        return Ok(Links::new());
    };
    let failed = |error: io::Error| format!("Error testing the links: {}", go::os_error(&error));
    let helper = |(place, own): (usize, &Observer<'_>)| {
        let others = (place + 1..observers.len()).chain(0..place);
        // A member is only asked to send to an address that it lists itself.
        let is_listed = |&other: &usize| {
            survey.addr(own.view.cell(observers[other].member)) == Some(observers[other].addr)
        };
        Helper {
            own: observers[place],
            targets: others.filter(is_listed).take(TARGETS_MAX).collect(),
            tries: BTreeMap::new(),
            acks: false,
            forwards: None,
            is_heard: false,
        }
    };
    let mut helpers = Vec::from_iter(observers.iter().enumerate().map(helper));
    let mut socket = Socket::new(survey, first).map_err(failed)?;
    run(&mut socket, &mut helpers).map_err(failed)?;
    picture.stopped = recheck(&mut socket, &mut helpers).map_err(failed)?;
    let (mut links, mut problems) = (Links::new(), Problems::new());
    let (heard, silent): (Vec<_>, Vec<_>) = helpers
        .iter()
        .filter(|helper| !picture.stopped.contains(&helper.own.member))
        .partition(|helper| helper.is_heard);
    for helper in &heard {
        helper.judge(&helpers, &mut links, &mut problems);
    }
    let silent = Vec::from_iter(silent.iter().map(|helper| helper.own.member));
    if silent.len() > heard.len().max(1) {
        let names = picture.names.list(silent.iter().copied(), false);
        let text = format!(
            "this host gets no UDP answer from {names}, so their links are not tested. Check its own firewall, or ask from another host"
        );
        picture
            .findings
            .push(Finding::new(Kind::Link, None, text).with(silent));
    } else if helpers.len() > 1 {
        let text = "does not answer this host by UDP, so its own links are not tested";
        let finding = |member| Finding::new(Kind::Link, Some(member), text.to_owned());
        picture.findings.extend(silent.into_iter().map(finding));
    }
    for (problem, links) in problems {
        let rank = |(is_receiver, member)| (is_receiver, picture.names.order(member));
        let groups = group_links(links, rank).into_iter();
        let findings = Vec::from_iter(groups.map(|group| problem.finding(picture, &group)));
        picture.findings.extend(findings);
    }
    Ok(links)
}

/// Sends all requests, and waits for their answers.
fn run(socket: &mut Socket<'_>, helpers: &mut [Helper<'_>]) -> io::Result<()> {
    for _ in 0..RELAYS {
        socket.round(helpers, |helper, _| {
            (!helper.acks && helper.own.view.query_time.is_some()).then_some(Request::Query)
        })?;
    }
    let left = |helpers: &[Helper<'_>]| helpers.iter().map(|it| it.targets.len()).sum::<usize>();
    let (all, began, mut progress) = (left(helpers), stopwatch(), Progress::new());
    while left(helpers) > 0 {
        progress.show(all - left(helpers), all, "links tested");
        socket.round(helpers, Helper::next_request)?;
        for helper in &mut *helpers {
            let tries = &helper.tries;
            let is_done = |to: &usize| tries.get(to).is_some_and(Tries::is_done);
            helper.targets.retain(|to| !is_done(to));
            if !helper.is_heard && began.elapsed() > PATIENCE {
                helper.targets.clear();
            }
        }
    }
    let last = stopwatch();
    let is_open = |helper: &Helper<'_>| helper.tries.values().any(Tries::is_undecided);
    while last.elapsed() < PATIENCE && helpers.iter().any(is_open) {
        socket.collect(stopwatch() + ROUND, helpers)?;
    }
    Ok(())
}

/// Tells a restart from a lost link. Returns the members that have stopped, and discards their
/// results. Other failed links get one more ping, in case a member is back at the same address.
fn recheck(socket: &mut Socket<'_>, helpers: &mut [Helper<'_>]) -> io::Result<Vec<Member>> {
    let mut stopped = discard_stopped(socket.survey, helpers);
    for helper in &mut *helpers {
        helper.targets = failed_targets(helper).collect();
    }
    while helpers.iter().any(|helper| !helper.targets.is_empty()) {
        socket.round(helpers, |helper, _| {
            helper.targets.front().copied().map(Request::Ping)
        })?;
        helpers.iter_mut().for_each(|it| _ = it.targets.pop_front());
    }
    // In a rolling restart, the next member may have stopped during these pings.
    stopped.extend(discard_stopped(socket.survey, helpers));
    Ok(stopped)
}

fn failed_targets(helper: &Helper<'_>) -> impl Iterator<Item = usize> {
    helper
        .tries
        .iter()
        .filter(|(_, it)| it.passed.is_none())
        .map(|(&to, _)| to)
}

/// Returns the ends of failed links that no longer answer over TCP, and discards all their links.
fn discard_stopped(survey: &Survey<'_>, helpers: &mut [Helper<'_>]) -> Vec<Member> {
    let mut stopped = BTreeSet::new();
    for (from, helper) in helpers.iter().enumerate() {
        stopped.extend(failed_targets(helper).flat_map(|to| [from, to]));
    }
    stopped.retain(|&place| {
        let own = helpers[place].own;
        let name = survey.members[own.member].name.clone();
        survey.asker.is_gone(own.addr, name, own.view.is_plain)
    });
    for (from, helper) in helpers.iter_mut().enumerate() {
        helper
            .tries
            .retain(|to, _| !stopped.contains(&from) && !stopped.contains(to));
    }
    stopped.iter().map(|&it| helpers[it].own.member).collect()
}

impl Tries {
    /// Returns `true` if no further request is needed. One nack is enough after two lost relays.
    const fn is_done(&self) -> bool {
        self.passed.is_some()
            || self.pings >= PINGS
            || (self.has_nack && self.relays + self.pings >= PINGS)
    }

    const fn is_undecided(&self) -> bool {
        self.passed.is_none() && !self.has_nack
    }
}

impl Helper<'_> {
    fn next_request(&self, helpers: &[Helper<'_>]) -> Option<Request> {
        let &to = self.targets.front()?;
        let relays = self.tries.get(&to).map_or(0, |tries| tries.relays);
        let can_relay = self.acks && helpers[to].acks && self.forwards != Some(false);
        Some(if can_relay && relays < RELAYS {
            Request::Relay(to)
        } else {
            Request::Ping(to)
        })
    }

    fn on_request(&mut self, request: Request) {
        match request {
            Request::Query => (),
            Request::Relay(to) => self.tries.entry(to).or_default().relays += 1,
            Request::Ping(to) => self.tries.entry(to).or_default().pings += 1,
        }
    }

    /// Records the answer to a request. A nack has no time.
    fn on_answer(&mut self, request: Request, took: Option<Duration>) {
        self.is_heard = true;
        let (Request::Relay(to) | Request::Ping(to)) = request else {
            self.acks = true;
            return;
        };
        let (tries, is_one_way) = (
            self.tries.entry(to).or_default(),
            request == Request::Relay(to),
        );
        if took.is_none() {
            tries.has_nack = true;
            return;
        }
        tries.passed.get_or_insert(Link { is_one_way, took });
        if is_one_way || tries.relays == RELAYS {
            self.forwards.get_or_insert(is_one_way);
        }
    }

    /// Adds its links to `links`, and the bad ones to `problems`.
    fn judge(&self, helpers: &[Self], links: &mut Links, problems: &mut Problems) {
        let from = self.own.member;
        for (&place, tries) in &self.tries {
            let to = helpers[place].own.member;
            // Lost relays show a direction only if the member forwards others.
            let is_one_way = tries.relays == RELAYS && self.forwards == Some(true);
            let lost = tries.has_nack.then_some(Link {
                is_one_way,
                took: None,
            });
            links.extend(tries.passed.or(lost).map(|link| ((from, to), link)));
            let problem = match (tries.passed, lost) {
                (Some(_), _) => continue,
                (None, None) => Problem::Undecided,
                _ if is_one_way => Problem::OneWay,
                _ => Problem::RoundTrip,
            };
            problems
                .entry(problem)
                .or_default()
                .push(((false, from), (true, to)));
        }
    }
}

/// One end of a bad link: whether it is the receiver, and the member.
type End = (bool, Member);
type Problems = BTreeMap<Problem, Vec<(End, End)>>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    RoundTrip,
    OneWay,
    Undecided,
}

impl Problem {
    /// Returns one finding for all links between two groups.
    fn finding(self, picture: &Picture, (near, far): &(Vec<End>, Vec<End>)) -> Finding {
        let members = |ends: &[End]| Vec::from_iter(ends.iter().map(|&(_, member)| member));
        let ((is_receiver, member), same, far) = (near[0], members(&near[1..]), members(far));
        let names = picture.names.list(far.iter().copied(), false);
        let lost = "get no answer: UDP is lost on the way there or back";
        let mut text = match (self, is_receiver) {
            (Self::RoundTrip, false) => format!("its pings to {names} {lost}"),
            (Self::RoundTrip, true) => format!("pings to it from {names} {lost}"),
            (Self::OneWay, false) => format!("its UDP does not reach {names}"),
            (Self::OneWay, true) => format!("UDP from {names} does not reach it"),
            (Self::Undecided, false) => {
                format!("did not say whether it reaches {names}. Try again")
            }
            (Self::Undecided, true) => {
                format!("{names} did not say whether they reach it. Try again")
            }
        };
        if !same.is_empty() {
            text += &format!(
                "; the same for {}",
                picture.names.list(same.iter().copied(), false)
            );
        }
        Finding::new(Kind::Link, Some(member), text).with([same, far].concat())
    }
}

/// The socket at which all answers arrive.
struct Socket<'s> {
    survey: &'s Survey<'s>,
    socket: UdpSocket,
    asker: ReplyTo,
    /// The number of the first request, and each request with its helper's place and its time.
    base: u32,
    sent: Vec<(usize, Request, Instant)>,
}

impl<'s> Socket<'s> {
    fn new(survey: &'s Survey<'s>, member: &Observer<'_>) -> io::Result<Self> {
        let any: IpAddr = if member.addr.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        // Connecting sends nothing. It selects the address from which this host reaches the cluster.
        let route = UdpSocket::bind((any, 0))?;
        route.connect(member.addr)?;
        let socket = UdpSocket::bind((route.local_addr()?.ip(), 0))?;
        // The system may discard a datagram after it has reported the socket as readable.
        socket.set_read_timeout(Some(ROUND))?;
        // Consul answers only to a name, which has the datacenter behind a dot in its WAN pool.
        let name = survey.members[member.member].name.to_string();
        let name = name.rsplit_once('.').map_or_else(
            || "serf-xray".to_owned(),
            |(_, place)| format!("serf-xray.{place}"),
        );
        let asker = ReplyTo {
            addr: socket.local_addr()?.into(),
            node: Name::from(name.as_str()),
        };
        Ok(Self {
            survey,
            socket,
            asker,
            base: u32::from_le_bytes(random()),
            sent: Vec::new(),
        })
    }

    /// Returns a query for a member of Serf. Its time is one before the member's own, so that it moves
    /// no clock.
    fn query(&self, member: &Observer<'_>, id: u32) -> Query {
        let time = member.view.query_time.map_or(0, |time| time.0);
        let time = LamportTime(time.saturating_sub(1));
        Query::bare_ping(time, QueryId(id), self.asker.clone())
    }

    fn message(&self, helpers: &[Helper<'_>], place: usize, request: Request) -> Message {
        let id = self.base.wrapping_add(self.sent.len() as u32);
        let (Request::Relay(target) | Request::Ping(target)) = request else {
            let query = self.query(&helpers[place].own, id);
            return Message::Serf(SerfMessage::Query(query.into()));
        };
        let own = &helpers[target].own;
        let (to, node) = (
            own.addr.into(),
            self.survey.members[own.member].name.clone(),
        );
        if request == Request::Relay(target) {
            let query = self.query(own, id);
            let relay = RelayedPing { to, node, query };
            return Message::Serf(SerfMessage::RelayedPing(relay.into()));
        }
        Message::IndirectPing(IndirectPing {
            seq: SeqNo(id),
            node,
            target: to,
            nack: true,
            source: Some(self.asker.clone()),
        })
    }

    /// Sends each helper its request, and collects answers until the round ends.
    fn round<'h>(
        &mut self,
        helpers: &mut [Helper<'h>],
        request: impl Fn(&Helper<'h>, &[Helper<'h>]) -> Option<Request>,
    ) -> io::Result<()> {
        let (began, earlier) = (stopwatch(), self.sent.len());
        for place in 0..helpers.len() {
            // The requests are spread over a fifth of the round, so that no buffer overflows.
            let due = ROUND / 5 * place as u32 / helpers.len() as u32;
            self.collect(began + due, helpers)?;
            let Some(request) = request(&helpers[place], helpers) else {
                continue;
            };
            let (own, mut part) = (helpers[place].own, Vec::new());
            Encoding::Memberlist.encode(&self.message(helpers, place, request), &mut part);
            let form = PacketForm {
                crc: false,
                compress: false,
            };
            let packet = Encoding::Memberlist.seal_parts(
                [&part[..]].into_iter(),
                self.survey.asker.envelope(own.view.is_plain),
                random(),
                form,
            );
            helpers[place].on_request(request);
            self.sent.push((place, request, stopwatch()));
            // A member without a route does not answer, which is its result.
            _ = self.socket.send_to(&packet, own.addr);
        }
        if self.sent.len() > earlier {
            self.collect(began + ROUND, helpers)?;
        }
        Ok(())
    }

    /// Passes the answers to all requests so far to their helpers.
    fn collect(&self, until: Instant, helpers: &mut [Helper<'_>]) -> io::Result<()> {
        let (mut buffer, mut incoming) = ([0; 1 << 16], Incoming::default());
        while let Some(left) = until
            .checked_duration_since(stopwatch())
            .filter(|left| !left.is_zero())
        {
            match wait_readable(&self.socket, left) {
                Err(error) if matches!(error.kind(), TimedOut | Interrupted) => continue,
                ready => ready?,
            }
            let Ok((length, from)) = self.socket.recv_from(&mut buffer) else {
                continue;
            };
            let view = self.survey.answers.get(&from);
            let is_plain = view.is_some_and(|view| view.as_ref().is_ok_and(|view| view.is_plain));
            _ = incoming.open(
                &buffer[..length],
                self.survey.asker.envelope(is_plain),
                &mut Budget::datagram(length),
            );
            for received in &incoming.messages {
                let (id, is_ack) = match &received.message {
                    Message::Ack(ack) => (ack.seq.0, true),
                    Message::Nack(seq) => (seq.0, false),
                    Message::Serf(SerfMessage::Response(response)) => (response.id.0, true),
                    _ => continue,
                };
                let number = id.wrapping_sub(self.base) as usize;
                if let Some(&(place, request, at)) = self.sent.get(number) {
                    helpers[place].on_answer(request, is_ack.then(|| at.elapsed()));
                }
            }
        }
        Ok(())
    }
}
