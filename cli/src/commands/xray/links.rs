//! Tests from outside who reaches whom by UDP. Indirect probes hide a broken link, so the member
//! lists do not show it.
//!
//! Each member that has answered is a [`Prober`], and gets one request per round. A member that
//! runs Serf is asked to forward a query to another one (a *relay*), which sends its ack straight
//! to this process. That tests one direction and causes no gossip. Any other member is asked for an
//! indirect ping, which tests both.
//!
//! 1. A query for each prober itself shows which of them acknowledge queries.
//! 2. Each prober tries its targets in turn: with relays if it can, and then with pings.
//! 3. The ends of the failed links are checked again, because a restart resembles a lost link.
//!
//! A member that has a snapshot and has seen no query since it started does not acknowledge the query of
//! step 1. Its links get only pings, so the direction of a loss stays unknown.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{
    self,
    ErrorKind::{Interrupted, TimedOut},
};
use std::net::UdpSocket;
use std::time::{Duration, Instant};

use villein::internal::os::errors::os_error;
use villein::internal::os::sockets::connect_udp;
use villein_core::diagnosis::Encoding;
use villein_core::internal::faults::group_links;
use villein_core::internal::types::SeqNo;
use villein_core::internal::wire::memberlist::PacketForm;
use villein_core::internal::wire::{
    Budget, Incoming, IndirectPing, Message, Query, RelayedPing, ReplyTo, SerfMessage,
};
use villein_core::{LamportTime, Name, QueryId};
use villein_daemon::sys::wait_readable;

use super::ask::random;
use super::picture::{Finding, Kind, Observer, Picture};
use super::progress::Progress;
use super::walk::{Member, Survey};
use crate::client::stopwatch;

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

/// The tested links, by sender and receiver. Those of a member that does not answer by UDP are
/// missing.
pub(super) type Links = BTreeMap<(Member, Member), Link>;

/// A member that is asked to reach the others, one per round.
struct Prober<'s> {
    own: Observer<'s>,
    /// The indexes of the probers that it has yet to reach.
    targets: VecDeque<usize>,
    /// By the index of the target.
    tries: BTreeMap<usize, Tries>,
    /// `true` if it acknowledges a query from here.
    acks: bool,
    /// `true` if any of its relays has arrived.
    has_forwarded: bool,
    /// `true` if any request to it was answered.
    is_heard: bool,
}

/// The answer to a request.
#[derive(Clone, Copy)]
enum Answer {
    /// With the time since the request.
    Ack(Duration),
    /// The prober has pinged its target and got no answer.
    Nack,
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
    /// A query for the prober itself.
    Query,
    /// A query that it forwards to the prober at this index.
    Relay(usize),
    /// An indirect ping of that prober.
    Ping(usize),
}

/// Tests the links between the members that have answered, and adds the findings to the picture.
pub(super) fn test(survey: &Survey<'_>, picture: &mut Picture) -> Result<Links, String> {
    let observers = picture.observers(survey);
    let Some(first) = observers.first() else {
        return Ok(Links::new());
    };
    let failed = |error: io::Error| format!("Error testing the links: {}", os_error(&error));
    let new_prober = |index| Prober::new(survey, &observers, index);
    let mut probers = Vec::from_iter((0..observers.len()).map(new_prober));
    let mut socket = Socket::new(survey, first).map_err(failed)?;
    run(&mut socket, &mut probers).map_err(failed)?;
    picture.stopped = recheck(&mut socket, &mut probers).map_err(failed)?;
    Ok(add_findings(picture, &probers))
}

/// Adds the findings about silent probers and bad links to the picture, and returns all links.
fn add_findings(picture: &mut Picture, probers: &[Prober<'_>]) -> Links {
    let mut links = Links::new();
    let mut problems = Problems::new();
    let mut heard = 0;
    let mut silent = Vec::new();
    for prober in probers {
        if picture.stopped.contains(&prober.own.member) {
            continue;
        }
        if prober.is_heard {
            heard += 1;
            prober.judge(probers, &mut links, &mut problems);
        } else {
            silent.push(prober.own.member);
        }
    }
    // If most are silent, the cause is more likely on this host.
    if silent.len() > heard.max(1) {
        let names = picture.names.short_list(silent.iter().copied());
        let text = format!(
            "this host gets no UDP answer from {names}, so their links are not tested. Check its own firewall, or ask from another host"
        );
        let finding = Finding::new(Kind::Link, None, text).with(silent);
        picture.findings.push(finding);
    } else if probers.len() > 1 {
        let text = "does not answer this host by UDP, so its own links are not tested";
        let finding = |member| Finding::new(Kind::Link, Some(member), text.to_owned());
        picture.findings.extend(silent.into_iter().map(finding));
    }
    for (problem, bad_links) in problems {
        let rank = |end: End| (end.role, picture.names.order(end.member));
        for (near, far) in group_links(bad_links, rank) {
            let finding = problem.finding(picture, &near, &far);
            picture.findings.push(finding);
        }
    }
    links
}

/// Sends all requests, and waits for their answers.
fn run(socket: &mut Socket<'_>, probers: &mut [Prober<'_>]) -> io::Result<()> {
    for _ in 0..RELAYS {
        socket.round(probers, |prober, _| {
            let runs_serf = prober.own.view.query_time.is_some();
            if runs_serf && !prober.acks {
                Some(Request::Query)
            } else {
                None
            }
        })?;
    }
    let left = |probers: &[Prober<'_>]| probers.iter().map(|it| it.targets.len()).sum::<usize>();
    let all = left(probers);
    let began = stopwatch();
    let mut progress = Progress::new();
    while left(probers) > 0 {
        progress.show(all - left(probers), all, "links tested");
        socket.round(probers, Prober::next_request)?;
        for prober in &mut *probers {
            let tries = &prober.tries;
            let is_done = |to: &usize| tries.get(to).is_some_and(Tries::is_done);
            prober.targets.retain(|to| !is_done(to));
            if !prober.is_heard && began.elapsed() > PATIENCE {
                prober.targets.clear();
            }
        }
    }
    let last = stopwatch();
    let is_open = |prober: &Prober<'_>| prober.tries.values().any(Tries::is_undecided);
    while last.elapsed() < PATIENCE && probers.iter().any(is_open) {
        socket.collect(stopwatch() + ROUND, probers)?;
    }
    Ok(())
}

/// Tells a restart from a lost link. Returns the members that have stopped, and discards their
/// results. Other failed links get one more ping, in case a member is back at the same address.
fn recheck(socket: &mut Socket<'_>, probers: &mut [Prober<'_>]) -> io::Result<Vec<Member>> {
    let mut stopped = discard_stopped(socket.survey, probers);
    for prober in &mut *probers {
        prober.targets = failed_targets(prober).collect();
    }
    while probers.iter().any(|prober| !prober.targets.is_empty()) {
        socket.round(probers, |prober, _| {
            prober.targets.front().copied().map(Request::Ping)
        })?;
        for prober in &mut *probers {
            prober.targets.pop_front();
        }
    }
    // In a rolling restart, the next member may have stopped during these pings.
    stopped.extend(discard_stopped(socket.survey, probers));
    Ok(stopped)
}

fn failed_targets(prober: &Prober<'_>) -> impl Iterator<Item = usize> {
    prober
        .tries
        .iter()
        .filter(|(_, it)| it.passed.is_none())
        .map(|(&to, _)| to)
}

/// Returns the ends of failed links that no longer answer over TCP, and discards all their links.
fn discard_stopped(survey: &Survey<'_>, probers: &mut [Prober<'_>]) -> Vec<Member> {
    let mut stopped = BTreeSet::new();
    for (from, prober) in probers.iter().enumerate() {
        stopped.extend(failed_targets(prober).flat_map(|to| [from, to]));
    }
    stopped.retain(|&index| {
        let own = probers[index].own;
        let name = survey.members[own.member].name.clone();
        survey.asker.is_gone(own.addr, name, own.view.is_plain)
    });
    for (from, prober) in probers.iter_mut().enumerate() {
        prober
            .tries
            .retain(|to, _| !stopped.contains(&from) && !stopped.contains(to));
    }
    stopped.iter().map(|&it| probers[it].own.member).collect()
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

impl<'s> Prober<'s> {
    /// Returns the observer at this index as a prober. Its targets start with the next one, so that
    /// each member is the target of one prober at a time.
    fn new(survey: &Survey<'_>, observers: &[Observer<'s>], index: usize) -> Self {
        let own = observers[index];
        let others = (index + 1..observers.len()).chain(0..index);
        // A member is only asked to send to an address that it lists itself.
        let is_listed = |&other: &usize| {
            let other = observers[other];
            survey.addr(own.view.cell(other.member)) == Some(other.addr)
        };
        Self {
            own,
            targets: others.filter(is_listed).take(TARGETS_MAX).collect(),
            tries: BTreeMap::new(),
            acks: false,
            has_forwarded: false,
            is_heard: false,
        }
    }

    fn next_request(&self, probers: &[Prober<'_>]) -> Option<Request> {
        let &to = self.targets.front()?;
        let relays = self.tries.get(&to).map_or(0, |tries| tries.relays);
        let can_relay = self.acks && probers[to].acks;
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

    fn on_answer(&mut self, request: Request, answer: Answer) {
        self.is_heard = true;
        let (Request::Relay(to) | Request::Ping(to)) = request else {
            self.acks = true;
            return;
        };
        let tries = self.tries.entry(to).or_default();
        let Answer::Ack(took) = answer else {
            tries.has_nack = true;
            return;
        };
        let is_one_way = request == Request::Relay(to);
        tries.passed.get_or_insert(Link {
            is_one_way,
            took: Some(took),
        });
        self.has_forwarded |= is_one_way;
    }

    /// Adds its links to `links`, and the bad ones to `problems`.
    fn judge(&self, probers: &[Self], links: &mut Links, problems: &mut Problems) {
        let from = self.own.member;
        for (&index, tries) in &self.tries {
            let to = probers[index].own.member;
            if let Some(link) = tries.passed {
                links.insert((from, to), link);
                continue;
            }
            let problem = if tries.has_nack {
                // Lost relays prove a loss in this direction only if the prober is known to forward
                // queries at all.
                let is_one_way = tries.relays == RELAYS && self.has_forwarded;
                let took = None;
                links.insert((from, to), Link { is_one_way, took });
                if is_one_way {
                    Problem::OneWay
                } else {
                    Problem::RoundTrip
                }
            } else {
                Problem::Undecided
            };
            let sender = End {
                role: Role::Sender,
                member: from,
            };
            let receiver = End {
                role: Role::Receiver,
                member: to,
            };
            problems
                .entry(problem)
                .or_default()
                .push((sender, receiver));
        }
    }
}

/// One end of a bad link.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct End {
    role: Role,
    member: Member,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Sender,
    Receiver,
}

/// The bad links, by what is known about them.
type Problems = BTreeMap<Problem, Vec<(End, End)>>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    /// The ping or its ack is lost.
    RoundTrip,
    /// Packets from the sender to the receiver are lost.
    OneWay,
    /// Neither an ack nor a nack has arrived.
    Undecided,
}

impl Problem {
    /// Returns one finding for all links between two groups. It is about the first of the `near`
    /// ends.
    fn finding(self, picture: &Picture, near: &[End], far: &[End]) -> Finding {
        let members = |ends: &[End]| Vec::from_iter(ends.iter().map(|end| end.member));
        let End { role, member } = near[0];
        let same = members(&near[1..]);
        let far = members(far);
        let names = picture.names.short_list(far.iter().copied());
        let lost = "get no answer: UDP is lost on the way there or back";
        let mut text = match (self, role) {
            (Self::RoundTrip, Role::Sender) => format!("its pings to {names} {lost}"),
            (Self::RoundTrip, Role::Receiver) => format!("pings to it from {names} {lost}"),
            (Self::OneWay, Role::Sender) => format!("its UDP does not reach {names}"),
            (Self::OneWay, Role::Receiver) => format!("UDP from {names} does not reach it"),
            (Self::Undecided, Role::Sender) => {
                format!("did not say whether it reaches {names}. Try again")
            }
            (Self::Undecided, Role::Receiver) => {
                format!("{names} did not say whether they reach it. Try again")
            }
        };
        if !same.is_empty() {
            text += &format!(
                "; the same for {}",
                picture.names.short_list(same.iter().copied())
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
    /// The id of the first request. An answer's id minus this is its index in `sent`.
    first_id: u32,
    sent: Vec<Sent>,
}

/// A request that has been sent.
#[derive(Clone, Copy)]
struct Sent {
    /// The index of its receiver.
    prober: usize,
    request: Request,
    at: Instant,
}

impl<'s> Socket<'s> {
    fn new(survey: &'s Survey<'s>, member: &Observer<'_>) -> io::Result<Self> {
        let route = connect_udp(member.addr)?;
        let socket = UdpSocket::bind((route.local_addr()?.ip(), 0))?;
        // The system may discard a datagram after it has reported the socket as readable.
        socket.set_read_timeout(Some(ROUND))?;
        // Consul answers only to a name, which has the datacenter behind a dot in its WAN pool.
        let name = survey.members[member.member].name.to_string();
        let name = match name.rsplit_once('.') {
            Some((_, datacenter)) => format!("serf-xray.{datacenter}"),
            None => "serf-xray".to_owned(),
        };
        let asker = ReplyTo {
            addr: socket.local_addr()?.into(),
            node: Name::from(name.as_str()),
        };
        Ok(Self {
            survey,
            socket,
            asker,
            first_id: u32::from_le_bytes(random()),
            sent: Vec::new(),
        })
    }

    /// Returns a query for a member that runs Serf. Its Lamport time is one below the member's
    /// query clock, so that receiving it does not advance that clock.
    fn query(&self, member: &Observer<'_>, id: u32) -> Query {
        let time = member.view.query_time.map_or(0, |time| time.0);
        let time = LamportTime(time.saturating_sub(1));
        Query::bare_ping(time, QueryId(id), self.asker.clone())
    }

    /// Returns the next request to the prober at this index.
    fn message(&self, probers: &[Prober<'_>], index: usize, request: Request) -> Message {
        let id = self.first_id.wrapping_add(self.sent.len() as u32);
        let (Request::Relay(target) | Request::Ping(target)) = request else {
            let query = self.query(&probers[index].own, id);
            return Message::Serf(SerfMessage::Query(query.into()));
        };
        let own = &probers[target].own;
        let to = own.addr.into();
        let node = self.survey.members[own.member].name.clone();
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

    /// Sends each prober its request, and collects answers until the round ends.
    fn round<'h>(
        &mut self,
        probers: &mut [Prober<'h>],
        request: impl Fn(&Prober<'h>, &[Prober<'h>]) -> Option<Request>,
    ) -> io::Result<()> {
        let began = stopwatch();
        let sent_before = self.sent.len();
        for index in 0..probers.len() {
            // The requests are spread over a fifth of the round, so that no buffer overflows.
            let due = ROUND / 5 * index as u32 / probers.len() as u32;
            self.collect(began + due, probers)?;
            let Some(request) = request(&probers[index], probers) else {
                continue;
            };
            let own = probers[index].own;
            let mut part = Vec::new();
            Encoding::Memberlist.encode(&self.message(probers, index, request), &mut part);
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
            probers[index].on_request(request);
            self.sent.push(Sent {
                prober: index,
                request,
                at: stopwatch(),
            });
            // Ignore send errors. An unreachable member simply never answers, and is reported as
            // silent.
            _ = self.socket.send_to(&packet, own.addr);
        }
        if self.sent.len() > sent_before {
            self.collect(began + ROUND, probers)?;
        }
        Ok(())
    }

    /// Passes the answers to all requests so far to their probers.
    fn collect(&self, until: Instant, probers: &mut [Prober<'_>]) -> io::Result<()> {
        let mut buffer = [0; 1 << 16];
        let mut incoming = Incoming::default();
        // If this process was stopped, an ack and a nack for each request may wait at the deadline.
        let mut late_reads = 0..2 * self.sent.len();
        loop {
            let left = until.saturating_duration_since(stopwatch());
            if left.is_zero() && late_reads.next().is_none() {
                return Ok(());
            }
            match wait_readable(&self.socket, left) {
                Err(error) if error.kind() == TimedOut => return Ok(()),
                Err(error) if error.kind() == Interrupted => continue,
                ready => ready?,
            }
            let Ok((length, from)) = self.socket.recv_from(&mut buffer) else {
                continue;
            };
            let view = self.survey.answers.get(&from);
            let is_plain = matches!(view, Some(Ok(view)) if view.is_plain);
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
                let number = id.wrapping_sub(self.first_id) as usize;
                if let Some(sent) = self.sent.get(number) {
                    let answer = if is_ack {
                        Answer::Ack(sent.at.elapsed())
                    } else {
                        Answer::Nack
                    };
                    probers[sent.prober].on_answer(sent.request, answer);
                }
            }
        }
    }
}
