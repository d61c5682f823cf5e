//! Tests from outside who reaches whom by UDP. Helpers hide a broken link, so beliefs do not show it.
//!
//! A member of Serf forwards a query to another one, which acknowledges it here. That tests one
//! direction and takes no gossip. Any other member is asked for an indirect ping, which tests both.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use villein_core::types::SeqNo;
use villein_core::wire::memberlist::PacketForm;
use villein_core::wire::{
    Budget, Incoming, IndirectPing, Message, Query, RelayedPing, ReplyTo, SerfMessage,
};
use villein_core::{Encoding, LamportTime, Name, QueryId};

use super::ask::random;
use super::picture::{Finding, Kind, Observer, Picture};
use super::walk::{Member, Progress, Survey};
use crate::commands::stopwatch;
use crate::go;

/// Time between two requests to one member. More would take its gossip away from the cluster.
const ROUND: Duration = Duration::from_secs(1);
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
    /// The unanswered relays and pings for the first target, and `true` if it has sent a nack for it.
    relays: u8,
    pings: u8,
    has_nacked: bool,
    /// `true` if it acknowledges a query from here.
    acks: bool,
    /// Whether it forwards queries. Older Villein agents do not.
    forwards: Option<bool>,
    is_heard: bool,
}

/// The answer to a request: its time, or a nack.
type Outcome = Result<Duration, ()>;

/// Tests the links between the members that have answered, and adds the findings to the picture.
pub(super) fn test(survey: &Survey<'_>, picture: &mut Picture) -> Result<Links, String> {
    let observers = picture.observers(survey);
    let Some(first) = observers.first() else {
        return Ok(Links::new());
    };
    let failed = |error: io::Error| format!("Error testing the links: {}", go::os_error(&error));
    let socket = Socket::new(survey, first).map_err(failed)?;
    let helper = |(place, own): (usize, &Observer<'_>)| {
        let others = (place + 1..observers.len()).chain(0..place);
        // A member is only asked to send to an address that it lists itself.
        let is_listed = |&other: &usize| {
            survey.addr(own.view.cell(observers[other].member)) == Some(observers[other].addr)
        };
        let targets = others.filter(is_listed).take(TARGETS_MAX).collect();
        Helper {
            own: observers[place],
            targets,
            relays: 0,
            pings: 0,
            has_nacked: false,
            acks: false,
            forwards: None,
            is_heard: false,
        }
    };
    let mut helpers = Vec::from_iter(observers.iter().enumerate().map(helper));
    for _ in 0..RELAYS {
        let request = |helper: &Helper<'_>, id| {
            Some(Message::Serf(SerfMessage::Query(
                socket
                    .query(&helper.own, id)
                    .filter(|_| !helper.acks)?
                    .into(),
            )))
        };
        for (place, _) in socket.round(&helpers, request).map_err(failed)? {
            (helpers[place].acks, helpers[place].is_heard) = (true, true);
        }
    }
    let (mut links, mut progress) = (Links::new(), Progress::new());
    let left = |helpers: &[Helper<'_>]| {
        helpers
            .iter()
            .map(|helper| helper.targets.len())
            .sum::<usize>()
    };
    let all = left(&helpers);
    while left(&helpers) > 0 {
        progress.show(all - left(&helpers), all, "links tested");
        let answers = socket
            .round(&helpers, |helper, id| socket.request(helper, &helpers, id))
            .map_err(failed)?;
        for place in 0..helpers.len() {
            if let Some(&target) = helpers[place].targets.front() {
                let (to, is_relay) = (
                    helpers[target].own.member,
                    helpers[place].relays_to(&helpers[target]),
                );
                let helper = &mut helpers[place];
                links.extend(
                    helper
                        .learn(is_relay, answers.get(&place))
                        .map(|link| ((helper.own.member, to), link)),
                );
            }
        }
    }
    let findings = findings(picture, &helpers, &mut links);
    picture.findings.extend(findings);
    Ok(links)
}

impl Helper<'_> {
    /// Returns `true` if the next request is a relay.
    fn relays_to(&self, target: &Self) -> bool {
        self.acks && target.acks && self.forwards != Some(false) && self.relays < RELAYS
    }

    /// Records the answer to a request. Returns the result for its first target, once there is one.
    fn learn(&mut self, is_relay: bool, outcome: Option<&Outcome>) -> Option<Link> {
        self.is_heard |= outcome.is_some();
        self.has_nacked |= outcome == Some(&Err(()));
        let took = outcome.and_then(|outcome| outcome.ok());
        if took.is_some() && (is_relay || self.relays == RELAYS) {
            self.forwards = self.forwards.or(Some(is_relay));
        }
        *(if is_relay {
            &mut self.relays
        } else {
            &mut self.pings
        }) += 1;
        // One nack is enough after two lost relays.
        let is_lost = self.has_nacked && self.relays + self.pings >= PINGS;
        if took.is_none() && !is_lost && self.pings < PINGS {
            return None;
        }
        let is_one_way = if took.is_some() {
            is_relay
        } else {
            self.relays == RELAYS
        };
        let link = (took.is_some() || self.has_nacked).then_some(Link { is_one_way, took });
        (self.relays, self.pings, self.has_nacked) = (0, 0, false);
        self.targets.pop_front();
        if !self.is_heard {
            self.targets.clear();
        }
        link
    }
}

fn findings(picture: &Picture, helpers: &[Helper<'_>], links: &mut Links) -> Vec<Finding> {
    let mut findings = Vec::new();
    for helper in helpers {
        let from = helper.own.member;
        let finding = |text, with| Finding::new(Kind::Link, Some(from), text).with(with);
        if !helper.is_heard && helpers.len() > 1 {
            findings.push(finding(
                "does not answer this host by UDP, so its own links are not tested".to_owned(),
                Vec::new(),
            ));
        }
        // Lost relays show a direction only if the member forwards others.
        for (_, link) in links.range_mut((from, 0)..=(from, Member::MAX)) {
            link.is_one_way &= helper.forwards == Some(true);
        }
        for is_one_way in [true, false] {
            let own = links.range((from, 0)..=(from, Member::MAX));
            let lost = Vec::from_iter(
                own.filter(|(_, link)| {
                    **link
                        == Link {
                            is_one_way,
                            took: None,
                        }
                })
                .map(|(&(_, to), _)| to),
            );
            let names = picture.names.list(lost.iter().copied(), false);
            let text = match is_one_way {
                true => format!("its UDP does not reach {names}"),
                false => format!(
                    "its pings to {names} get no answer: UDP is lost on the way there or back"
                ),
            };
            findings.extend((!lost.is_empty()).then(|| finding(text, lost)));
        }
    }
    findings
}

/// The socket at which all answers arrive.
struct Socket<'s> {
    survey: &'s Survey<'s>,
    socket: UdpSocket,
    asker: ReplyTo,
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
        })
    }

    /// Returns a query for a member of Serf. Its time is one before the member's own, so that it moves
    /// no clock.
    fn query(&self, member: &Observer<'_>, id: u32) -> Option<Query> {
        let time = LamportTime(member.view.query_time?.0.saturating_sub(1));
        Some(Query::bare_ping(time, QueryId(id), self.asker.clone()))
    }

    /// Returns the next request for a helper.
    fn request(&self, helper: &Helper<'_>, helpers: &[Helper<'_>], id: u32) -> Option<Message> {
        let target = &helpers[*helper.targets.front()?];
        let (to, node) = (
            target.own.addr.into(),
            self.survey.members[target.own.member].name.clone(),
        );
        Some(
            match self
                .query(&target.own, id)
                .filter(|_| helper.relays_to(target))
            {
                Some(query) => Message::Serf(SerfMessage::RelayedPing(
                    RelayedPing { to, node, query }.into(),
                )),
                None => Message::IndirectPing(IndirectPing {
                    seq: SeqNo(id),
                    node,
                    target: to,
                    nack: true,
                    source: Some(self.asker.clone()),
                }),
            },
        )
    }

    /// Sends each helper its request, and collects the answers of one round by the helpers' places.
    fn round(
        &self,
        helpers: &[Helper<'_>],
        request: impl Fn(&Helper<'_>, u32) -> Option<Message>,
    ) -> io::Result<BTreeMap<usize, Outcome>> {
        let (began, base) = (stopwatch(), u32::from_le_bytes(random()));
        let (mut sent, mut answers) = (BTreeMap::new(), BTreeMap::new());
        for (place, helper) in helpers.iter().enumerate() {
            // The requests are spread over a fifth of the round, so that no buffer overflows.
            let due = ROUND / 5 * place as u32 / helpers.len() as u32;
            self.collect(began + due, &sent, &mut answers)?;
            let id = base.wrapping_add(place as u32);
            if let Some(message) = request(helper, id) {
                let mut part = Vec::new();
                Encoding::Memberlist.encode(&message, &mut part);
                let form = PacketForm {
                    crc: false,
                    compress: false,
                };
                let packet = Encoding::Memberlist.seal_parts(
                    [&part[..]].into_iter(),
                    self.survey.asker.envelope(),
                    random(),
                    form,
                );
                sent.insert(id, (place, stopwatch()));
                // A member without a route does not answer, which is its result.
                _ = self.socket.send_to(&packet, helper.own.addr);
            }
        }
        if !sent.is_empty() {
            self.collect(began + ROUND, &sent, &mut answers)?;
        }
        Ok(answers)
    }

    fn collect(
        &self,
        until: Instant,
        sent: &BTreeMap<u32, (usize, Instant)>,
        answers: &mut BTreeMap<usize, Outcome>,
    ) -> io::Result<()> {
        let (mut buffer, mut incoming) = ([0; 1 << 16], Incoming::default());
        while let Some(left) = until
            .checked_duration_since(stopwatch())
            .filter(|left| !left.is_zero())
        {
            self.socket.set_read_timeout(Some(left))?;
            let Ok((length, _)): io::Result<(usize, SocketAddr)> =
                self.socket.recv_from(&mut buffer)
            else {
                continue;
            };
            _ = incoming.open(
                &buffer[..length],
                self.survey.asker.envelope(),
                &mut Budget::datagram(length),
            );
            for received in &incoming.messages {
                let (id, is_ack) = match &received.message {
                    Message::Ack(ack) => (ack.seq.0, true),
                    Message::Nack(seq) => (seq.0, false),
                    Message::Serf(SerfMessage::Response(response)) => (response.id.0, true),
                    _ => continue,
                };
                if let Some(&(place, at)) = sent.get(&id) {
                    let answer = answers.entry(place).or_insert(Err(()));
                    *answer = answer.or_else(|()| is_ack.then(|| at.elapsed()).ok_or(()));
                }
            }
        }
        Ok(())
    }
}
