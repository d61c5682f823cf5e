//! Checks the facts that findings state against the true state of the simulated network.
//!
//! The tests take some seconds, so a fact is true for a link if it held at some moment between the
//! command and its reply. A failed test needs a fault that affects its protocol, on its path. A
//! successful one needs a path that is open.

use std::net::SocketAddr;

use villein_core::Name;
use villein_core::fact::{Fact, Observed};

use crate::scenario::{Block, HostId, Link, Scenario, host_at};
use crate::units::Delay;
use crate::world::World;

/// The lowest loss that is a fault, in percent. Background loss makes no statement true.
const LOSS_MIN: u32 = 5;
/// The lowest loss of round trips with which all pings of a test can fail, in percent.
const HEAVY_LOSS: u32 = 50;
/// A rate is estimated from a few dozen pings, so it may exceed the true one by this many points.
const RATE_ERROR_MAX: usize = 40;
/// Round trips of this many milliseconds are too slow for the test's TCP timeout and new-port pings.
const SLOW_MILLIS: u64 = 500;
/// Bytes of the IPv4 and UDP headers, and of the padding that rounding can add to a ping's size.
const OVERHEAD: usize = 28 + 24;

/// The hosts and links at one moment.
#[derive(PartialEq)]
pub(super) struct Moment {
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
    key_and_label: (Option<String>, String),
}

/// Describes the first link for which a fact is false.
pub(super) fn refute(fact: &Fact, moments: &[Moment]) -> Option<String> {
    let holds = |(from, to): (&End, &End)| moments.iter().any(|it| it.confirms(fact, from, to));
    let observed = fact.observed;
    if matches!(observed, Observed::PingLoss | Observed::PacketLoss) {
        // A rate is an average. All hosts of the smaller group need a part in it, and half of the others.
        let mut groups = [&fact.from, &fact.to];
        groups.sort_by_key(|group| group.len());
        let is_clean = |end: &&End| {
            !links(fact)
                .filter(|it| it.0 == *end || it.1 == *end)
                .any(holds)
        };
        let mut clean = groups.map(|group| group.iter().filter(is_clean));
        if let Some((name, _)) = clean[0]
            .next()
            .or_else(|| clean[1].nth(groups[1].len() / 2))
        {
            return Some(format!("{observed:?} at {name}"));
        }
    } else if let Some((from, to)) = links(fact).find(|&link| !holds(link)) {
        return Some(format!("{observed:?} from {} to {}", from.0, to.0));
    }
    let mut paths =
        links(fact).flat_map(|(from, to)| moments.iter().filter_map(|it| it.path(fact, from, to)));
    (!paths.any(|path| fact.figure <= path.figure_max(observed)))
        .then(|| format!("{observed:?} of {}", fact.figure))
}

type End = (Name, SocketAddr);

fn links(fact: &Fact) -> impl Iterator<Item = (&End, &End)> {
    let all = fact
        .from
        .iter()
        .flat_map(|from| fact.to.iter().map(move |to| (from, to)));
    let back = all
        .clone()
        .filter(|_| fact.is_both_ways)
        .map(|(from, to)| (to, from));
    all.chain(back).filter(|(from, to)| from != to)
}

impl Moment {
    pub(super) fn of(world: &World<'_>, scenario: &Scenario) -> Self {
        let host = |id: HostId| {
            let (host, spec) = (&world.hosts[id], &scenario.nodes[id.index()]);
            Host {
                name: host.name().clone(),
                has_power: !host.is_off(),
                has_process: host.node().is_some(),
                is_running: host.runs(),
                is_behind_nat: spec.nat.is_some_and(|nat| !nat.forward),
                is_misadvertised: spec.advertise.is_some(),
                key_and_label: (spec.key.clone(), spec.label.clone()),
            }
        };
        let links = &world.network.links;
        let link = |from, to| (!links.is_cut(from, to)).then(|| links.link(from, to));
        let row = |from| scenario.hosts().map(|to| link(from, to)).collect();
        Self {
            hosts: scenario.hosts().map(host).collect(),
            links: scenario.hosts().map(row).collect(),
        }
    }

    fn confirms(&self, fact: &Fact, from: &End, to: &End) -> bool {
        self.path(fact, from, to)
            .is_some_and(|path| path.shows(fact))
    }

    /// Finds the hosts of a link. Tests go to the listed address, and arrivals are reported by name.
    fn path(&self, fact: &Fact, (sender, source): &End, (name, addr): &End) -> Option<Path<'_>> {
        let named = |name: &Name| self.hosts.iter().position(|it| it.name == *name);
        let at = |addr: &SocketAddr| host_at(*addr, self.hosts.len()).map(HostId::index);
        let (from, to) = match fact.observed {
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

struct Path<'a> {
    sender: &'a Host,
    receiver: &'a Host,
    /// `false` if another member has the address.
    is_meant: bool,
    there: Option<Link>,
    back: Option<Link>,
}

impl Path<'_> {
    fn shows(&self, fact: &Fact) -> bool {
        let Self {
            sender,
            receiver,
            there,
            back,
            ..
        } = *self;
        let either = |is: fn(Link) -> bool| there.is_some_and(is) || back.is_some_and(is);
        let passes = |link: Option<Link>, protocol| {
            link.is_some_and(|it| !blocks(it, protocol) || it.stateful.0 > 0)
        };
        let connects = there.is_some_and(|it| !blocks(it, Block::Streams))
            && passes(back, Block::Streams)
            && receiver.has_power
            && !receiver.is_behind_nat;
        let accepts = connects && receiver.has_process;
        let millis = delay_max(there) + delay_max(back);
        let is_sluggish =
            millis >= SLOW_MILLIS || either(|it| percent(it) >= LOSS_MIN) || !sender.is_running;
        match fact.observed {
            Observed::Answers => {
                self.is_read() && passes(there, Block::Datagrams) && passes(back, Block::Datagrams)
            }
            Observed::NoAnswers => self.ping_loss() >= HEAVY_LOSS,
            Observed::AnswersEnded | Observed::PingLoss => self.ping_loss() >= LOSS_MIN,
            Observed::NoAnswersToNewPort => {
                self.ping_loss() >= LOSS_MIN || sender.is_behind_nat || sender.is_misadvertised
            }
            Observed::UdpArrives | Observed::UdpFromAddress => {
                sender.has_process && passes(there, Block::Datagrams)
            }
            Observed::UdpLost => self.packet_loss() == 100,
            Observed::PacketLoss => self.packet_loss() >= LOSS_MIN,
            Observed::LargeUdpLost => there.is_some_and(|it| it.mtu.is_some()),
            Observed::Slow => millis >= fact.figure as u64,
            Observed::TcpWorks => connects && self.is_read(),
            Observed::TcpLost => !connects || is_sluggish,
            Observed::TcpRefused => {
                connects && (!accepts || there.is_some_and(|it| it.refuse.0 > 0))
            }
            Observed::TcpSilent | Observed::LargeTcpLost => {
                accepts && (!receiver.is_running || is_sluggish)
            }
            Observed::TcpClosed => connects && (!self.is_read() || either(|it| it.reset.0 > 0)),
            Observed::OtherKey => accepts && sender.key_and_label != receiver.key_and_label,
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
            && self.sender.key_and_label == self.receiver.key_and_label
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
            Some(link) if link.stateful.0 > 0 => percent(link),
            link => udp_loss(link),
        };
        100 - (100 - self.packet_loss()) * (100 - back) / 100
    }
}

fn blocks(link: Link, protocol: Block) -> bool {
    link.block == protocol || link.block == Block::All
}

fn udp_loss(link: Option<Link>) -> u32 {
    link.filter(|&it| !blocks(it, Block::Datagrams))
        .map_or(100, percent)
}

const fn percent(link: Link) -> u32 {
    link.loss.0 / 10_000
}

/// Returns milliseconds, rounded up.
fn delay_max(link: Option<Link>) -> u64 {
    match link.map(|it| it.delay) {
        None => 0,
        Some(Delay::Fixed(most) | Delay::Uniform(_, most)) => most.div_ceil(1_000_000),
        Some(Delay::Bell(..) | Delay::Tail(..)) => unreachable!("incidents have bounded delays"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::addr;

    #[test]
    fn a_wrong_protocol_direction_or_host_is_refuted() {
        let text = "[run]\nuntil = \"9s\"\n[cluster]\ncount = 4\nstart = \"joined\"\n\
            [[link]]\nfrom = \"n1\"\nto = \"n2\"\nblock = \"udp\"\n\
            [[link]]\nfrom = \"n3\"\nto = \"n4\"\nblock = \"all\"\nstateful = true\n\
            [[link]]\nfrom = \"n1\"\nto = \"n4\"\nloss = \"20%\"\n";
        let scenario = Scenario::parse("test", text).unwrap();
        let moments = [Moment::of(&World::settled(&scenario, 1, 0), &scenario)];
        let holds = |observed, figure, from: &[u32], to: &[u32]| {
            let end = |&it: &u32| (Name::new(format!("n{it}")), addr(HostId(it - 1)));
            let [from, to] = [from, to].map(|it| it.iter().map(end).collect());
            refute(
                &Fact {
                    observed,
                    figure,
                    from,
                    to,
                    is_both_ways: false,
                },
                &moments,
            )
            .is_none()
        };
        for (observed, from, to) in [
            (Observed::UdpLost, 1, 2),
            (Observed::UdpArrives, 2, 1),
            (Observed::TcpLost, 3, 4),
            (Observed::TcpWorks, 4, 3),
            (Observed::PacketLoss, 1, 4),
        ] {
            assert!(holds(observed, 0, &[from], &[to]) && !holds(observed, 0, &[to], &[from]));
        }
        assert!(!holds(Observed::TcpLost, 0, &[1], &[2]));
        assert!(!holds(Observed::UdpLost, 0, &[1, 3], &[2]));
        assert!(!holds(Observed::PacketLoss, 90, &[1], &[4]));
        assert!(!holds(Observed::PacketLoss, 10, &[1], &[3]));
        assert!(!holds(Observed::PingLoss, 10, &[1, 2], &[3, 4]));
    }
}
