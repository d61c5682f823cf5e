//! Checks the facts that findings state against the true state of the simulated network.
//!
//! The tests take some seconds, so a fact is true for a link if it held at some moment between the
//! command and its reply. A failed test needs a fault that affects its protocol, on its path. A
//! successful one needs a path that is open.
//!
//! A *finding* is one part of the reply of `serf why`, which tests the paths between members and
//! names a cause.

use std::net::SocketAddr;
use std::time::Duration;

use villein_core::Name;
use villein_core::internal::fact::{Fact, Observed};
use villein_core::internal::time::nanos;

use crate::scenario::{Block, HostId, Link, Route, Scenario, host_at};
use crate::units::{Delay, MILLISECOND};
use crate::world::World;

/// The lowest loss that is a fault, in percent. The slight loss that any network of an incident may
/// have is below it, and so cannot confirm a fact.
const LOSS_MIN: u32 = 5;
/// The lowest loss of round trips with which all pings of a test can fail, in percent.
const HEAVY_LOSS: u32 = 50;
/// A rate is estimated from a few dozen pings, so it may exceed the true one by this many points.
const RATE_ERROR_MAX: usize = 40;
/// A round trip of this length is too slow for the test's TCP timeout and new-port pings.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(500);
/// Bytes of the IPv4 and UDP headers, and of the padding that rounding can add to a ping's size.
const OVERHEAD: usize = 28 + 24;

/// The hosts and links at one moment.
#[derive(PartialEq)]
pub struct Moment {
    hosts: Vec<Host>,
    /// By sender and receiver. `None` if the link is cut.
    links: Vec<Vec<Option<Link>>>,
}

#[derive(PartialEq)]
struct Host {
    name: Name,
    has_power: bool,
    has_process: bool,
    is_running: bool,
    is_behind_nat: bool,
    is_misadvertised: bool,
    credentials: Credentials,
}

/// What two agents must have in common to read each other's packets.
#[derive(PartialEq)]
struct Credentials {
    key: Option<String>,
    label: String,
}

/// Describes the first link for which a fact is false.
pub fn refute(fact: &Fact, moments: &[Moment]) -> Option<String> {
    let observed = fact.observed;
    let pairs = pairs(fact);
    let paths = |pair: Pair<'_>| {
        Vec::from_iter(
            moments
                .iter()
                .filter_map(|moment| moment.path(observed, pair)),
        )
    };
    let holds = |pair: Pair<'_>| paths(pair).iter().any(|path| path.shows(fact));
    if matches!(observed, Observed::PingLoss | Observed::PacketLoss) {
        // A rate is an average. All hosts of the smaller group need a part in it, and half of the others.
        let (smaller, larger) = if fact.from.len() <= fact.to.len() {
            (&fact.from, &fact.to)
        } else {
            (&fact.to, &fact.from)
        };
        let has_no_part = |&end: &&End| {
            !pairs
                .iter()
                .any(|&pair| (pair.from == end || pair.to == end) && holds(pair))
        };
        let too_many = || larger.iter().filter(has_no_part).nth(larger.len() / 2);
        if let Some((name, _)) = smaller.iter().find(has_no_part).or_else(too_many) {
            return Some(format!("{observed:?} at {name}"));
        }
    } else if let Some(Pair {
        from: (from, _),
        to: (to, _),
    }) = pairs.iter().find(|&&pair| !holds(pair))
    {
        return Some(format!("{observed:?} from {from} to {to}"));
    }
    let mut all_paths = pairs.iter().flat_map(|&pair| paths(pair));
    if all_paths.any(|path| fact.figure <= path.figure_max(observed)) {
        return None;
    }
    Some(format!("{observed:?} of {}", fact.figure))
}

/// A member as a fact names it.
type End = (Name, SocketAddr);

/// A sender and a receiver of a fact.
#[derive(Clone, Copy)]
struct Pair<'a> {
    from: &'a End,
    to: &'a End,
}

/// Returns all pairs that a fact is about.
fn pairs(fact: &Fact) -> Vec<Pair<'_>> {
    let mut pairs = Vec::new();
    for from in &fact.from {
        for to in fact.to.iter().filter(|&to| to != from) {
            pairs.push(Pair { from, to });
        }
    }
    if fact.is_both_ways {
        let back = Vec::from_iter(pairs.iter().map(|pair| Pair {
            from: pair.to,
            to: pair.from,
        }));
        pairs.extend(back);
    }
    pairs
}

impl Moment {
    pub fn of(world: &World<'_>, scenario: &Scenario) -> Self {
        let host = |id: HostId| {
            let host = &world.hosts[id];
            let spec = &scenario.nodes[id.index()];
            Host {
                name: host.name().clone(),
                has_power: !host.is_off(),
                has_process: host.node().is_some(),
                is_running: host.runs(),
                is_behind_nat: spec.nat.is_some_and(|nat| !nat.forward),
                is_misadvertised: spec.advertise.is_some(),
                credentials: Credentials {
                    key: spec.key.clone(),
                    label: spec.label.clone(),
                },
            }
        };
        let links = &world.network.links;
        let link = |route| {
            if links.is_cut(route) {
                None
            } else {
                Some(links.link(route))
            }
        };
        let row = |from| {
            scenario
                .hosts()
                .map(|to| link(Route { from, to }))
                .collect()
        };
        Self {
            hosts: scenario.hosts().map(host).collect(),
            links: scenario.hosts().map(row).collect(),
        }
    }

    /// Finds the hosts of a link. Tests go to the listed address, and arrivals are reported by name.
    fn path(&self, observed: Observed, pair: Pair<'_>) -> Option<Path<'_>> {
        let (sender, source) = pair.from;
        let (name, addr) = pair.to;
        let named = |name: &Name| self.hosts.iter().position(|it| it.name == *name);
        let at = |addr: &SocketAddr| host_at(*addr, self.hosts.len()).map(HostId::index);
        let (from, to) = match observed {
            Observed::UdpArrives => (named(sender)?, named(name)?),
            Observed::UdpFromAddress => (at(source)?, named(name)?),
            _ => (named(sender)?, at(addr)?),
        };
        let is_join_target = name.to_string() == addr.to_string();
        Some(Path {
            sender: &self.hosts[from],
            receiver: &self.hosts[to],
            is_meant: is_join_target || self.hosts[to].name == *name,
            there: self.links[from][to],
            back: self.links[to][from],
        })
    }
}

/// The true state of a sender, a receiver and the links between them. Losses are in percent.
struct Path<'a> {
    sender: &'a Host,
    receiver: &'a Host,
    /// `false` if another member has the address.
    is_meant: bool,
    there: Option<Link>,
    back: Option<Link>,
}

impl Path<'_> {
    /// Returns `true` if a test on this path can have the result that a fact states.
    fn shows(&self, fact: &Fact) -> bool {
        let Self {
            sender,
            receiver,
            there,
            back,
            ..
        } = *self;
        let either = |is: fn(Link) -> bool| there.is_some_and(is) || back.is_some_and(is);

        let connects = there.is_some_and(|it| !it.block.stops_streams())
            && passes(back, Block::stops_streams)
            && receiver.has_power
            && !receiver.is_behind_nat;
        let accepts = connects && receiver.has_process;
        let round_trip = delay_max(there) + delay_max(back);
        let is_sluggish = round_trip >= SLOW_ROUND_TRIP
            || either(|it| it.loss.percent() >= LOSS_MIN)
            || !sender.is_running;
        match fact.observed {
            Observed::Answers => {
                self.is_read()
                    && passes(there, Block::stops_datagrams)
                    && passes(back, Block::stops_datagrams)
            }
            Observed::NoAnswers => self.ping_loss() >= HEAVY_LOSS,
            Observed::AnswersEnded | Observed::PingLoss => self.ping_loss() >= LOSS_MIN,
            Observed::NoAnswersToNewPort => {
                self.ping_loss() >= LOSS_MIN || sender.is_behind_nat || sender.is_misadvertised
            }
            Observed::UdpArrives | Observed::UdpFromAddress => {
                sender.has_process && passes(there, Block::stops_datagrams)
            }
            Observed::UdpLost => self.packet_loss() == 100,
            Observed::PacketLoss => self.packet_loss() >= LOSS_MIN,
            Observed::LargeUdpLost => there.is_some_and(|it| it.mtu.is_some()),
            Observed::Slow => round_trip >= Duration::from_millis(fact.figure as u64),
            Observed::TcpWorks => connects && self.is_read(),
            Observed::TcpLost => !connects || is_sluggish,
            Observed::TcpRefused => {
                connects && (!accepts || there.is_some_and(|it| it.refuse.is_possible()))
            }
            Observed::TcpSilent | Observed::LargeTcpLost => {
                accepts && (!receiver.is_running || is_sluggish)
            }
            Observed::TcpClosed => {
                connects && (!self.is_read() || either(|it| it.reset.is_possible()))
            }
            Observed::OtherKey => accepts && sender.credentials != receiver.credentials,
            Observed::OtherName => accepts && !self.is_meant,
        }
    }

    fn figure_max(&self, observed: Observed) -> usize {
        match observed {
            Observed::PingLoss => self.ping_loss() as usize + RATE_ERROR_MAX,
            Observed::PacketLoss => self.packet_loss() as usize + RATE_ERROR_MAX,
            Observed::LargeUdpLost => self
                .there
                .and_then(|it| it.mtu)
                .map_or(0, |mtu| mtu as usize + OVERHEAD),
            _ => usize::MAX,
        }
    }

    /// Returns `true` if the intended agent reads and understands what arrives.
    fn is_read(&self) -> bool {
        self.is_meant
            && self.receiver.is_running
            && self.sender.credentials == self.receiver.credentials
    }

    fn packet_loss(&self) -> u32 {
        if self.is_read() && !self.receiver.is_behind_nat {
            udp_loss(self.there)
        } else {
            100
        }
    }

    fn ping_loss(&self) -> u32 {
        let back = match self.back {
            // A stateful filter lets the ack pass.
            Some(link) if link.stateful.is_on() => link.loss.percent(),
            link => udp_loss(link),
        };
        100 - (100 - self.packet_loss()) * (100 - back) / 100
    }
}

/// Returns the percentage of new datagrams that a link loses. A cut loses all.
fn udp_loss(link: Option<Link>) -> u32 {
    match link {
        Some(link) if !link.block.stops_datagrams() => link.loss.percent(),
        Some(_) | None => 100,
    }
}

/// Returns `true` if a link is not cut, and its filter lets at least answers of a protocol pass.
fn passes(link: Option<Link>, stops: fn(Block) -> bool) -> bool {
    link.is_some_and(|link| !stops(link.block) || link.stateful.is_on())
}

/// Returns the longest delay of a link, rounded up to milliseconds as the figure of a fact is.
fn delay_max(link: Option<Link>) -> Duration {
    match link.map(|link| link.delay) {
        None => Duration::ZERO,
        Some(Delay::Fixed(most) | Delay::Uniform(_, most)) => {
            Duration::from_millis(nanos(most).div_ceil(nanos(MILLISECOND)))
        }
        Some(Delay::Normal(..) | Delay::Exponential(..)) => {
            unreachable!("incidents have bounded delays")
        }
    }
}
