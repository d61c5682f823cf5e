//! The links between the hosts, and what they do to a datagram or a stream segment.
//!
//! Each ordered pair of hosts has a link, which is too many to store in a large cluster. So the
//! properties of a link are computed: the default link, changed by each rule that covers the route,
//! in order. Three things can stop traffic, and none of them ends another: a cut, a network interface
//! that is down, and the filter of a link (`block`).
//!
//! A datagram that is lost stays lost. A stream segment is sent again, so loss only delays it.
//!
//! Times here are *true time*, which counts from the creation of the world. The times in a scenario
//! count from the later moment at which the cluster is ready (`world/schedule.rs`). `faults` is the
//! set of counters for the report.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use villein_core::Time;
use villein_core::internal::time::nanos;

use super::past::Past;
use super::trail::LossCause;
use super::uplinks::{Bottleneck, Wait};
use crate::draw::{Draw, Purpose};
use crate::faults::Faults;
use crate::scenario::{HostId, Link, LinkProperty, LinkRule, Route, Separation, Stateful};

/// Largest number of times that one stream segment is lost by chance.
const SEGMENT_LOSSES_MAX: usize = 6;

/// All links between the hosts.
pub(crate) struct Links {
    hosts: usize,
    /// The properties of a link that no rule covers.
    pub(super) base: Link,
    /// Later rules override earlier ones.
    pub(super) rules: Vec<Rule>,
    /// The indices of the rules that no later one has replaced.
    in_force: Vec<usize>,
    pub(super) cuts: Cuts,
    /// For each host, `true` if its network interface is down.
    unplugged: Vec<bool>,
    /// The time at which the current state of the links began.
    pub(super) began: Time,
    /// Earlier states. `past.rs` finds in them since when a link has been good, which decides
    /// whether a fault can excuse a failure report.
    pub(super) past: VecDeque<Past>,
    /// Time of the last datagram on each route. `None` unless a stateful filter or a NAT gateway
    /// needs it to recognise answers.
    flows: Option<BTreeMap<Route, Time>>,
    /// Decides what happens to a packet.
    draw: Draw,
    /// Decides which bytes of a packet are damaged.
    damage_draw: Draw,
}

/// What becomes of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fate {
    pub(super) original: Result<Flight, LossCause>,
    /// Travel time of a copy, if there is one. It arrives intact, even if the original is lost.
    pub(super) duplicate: Option<Duration>,
}

/// A datagram on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Flight {
    pub(super) travel_time: Duration,
    /// The queue in which it spends most of that time, if it does.
    pub(super) held_in: Option<Bottleneck>,
    is_corrupted: bool,
    is_truncated: bool,
}

impl Fate {
    pub(super) const fn lost(cause: LossCause) -> Self {
        Self {
            original: Err(cause),
            duplicate: None,
        }
    }

    /// Returns the fate of a datagram that also waits in a queue.
    pub(super) fn after(self, wait: Wait) -> Self {
        Self {
            original: self.original.map(|flight| Flight {
                travel_time: flight.travel_time + wait.time,
                held_in: (wait.time > flight.travel_time).then_some(wait.at),
                ..flight
            }),
            duplicate: self.duplicate.map(|time| time + wait.time),
        }
    }

    /// Returns the reason why the original is lost or damaged.
    pub(super) const fn cause(&self) -> Option<LossCause> {
        match self.original {
            Err(cause) => Some(cause),
            Ok(flight) if flight.is_corrupted => Some(LossCause::Damaged(LinkProperty::Corrupt)),
            Ok(flight) if flight.is_truncated => Some(LossCause::Damaged(LinkProperty::Truncate)),
            Ok(_) => None,
        }
    }
}

impl Links {
    /// Creates a network without rules and cuts.
    pub(crate) fn new(seed: u64, hosts: usize, base: Link) -> Self {
        Self {
            hosts,
            base,
            rules: Vec::new(),
            in_force: Vec::new(),
            cuts: Cuts::none(hosts),
            unplugged: vec![false; hosts],
            began: Time::ZERO,
            past: VecDeque::new(),
            flows: None,
            draw: Draw::new(seed, Purpose::Network),
            damage_draw: Draw::new(seed, Purpose::Fault),
        }
    }

    /// Sets the scenario's default link and first rules. Until then the network is as [`Self::new`]
    /// made it, which is perfect while the cluster forms.
    pub(crate) fn begin(&mut self, base: Link, rules: &[LinkRule]) {
        self.base = base;
        for rule in rules {
            self.add_rule(rule);
        }
    }

    /// Adds a rule that overrides earlier ones.
    pub(crate) fn add_rule(&mut self, rule: &LinkRule) {
        // Each stored rule costs time for every packet.
        if rule.from.is_none() && rule.to.is_none() && self.rules.is_empty() {
            rule.apply(&mut self.base);
            return;
        }
        self.in_force
            .retain(|&index| !rule.replaces(&self.rules[index].change));
        self.in_force.push(self.rules.len());
        self.rules.push(Rule {
            senders: HostSet::new(rule.from.as_deref(), self.hosts),
            receivers: HostSet::new(rule.to.as_deref(), self.hosts),
            is_both_ways: rule.both,
            change: rule.clone(),
        });
    }

    /// Returns the current properties of a link.
    pub(crate) fn link(&self, route: Route) -> Link {
        let rules = self.in_force.iter().map(|&index| &self.rules[index]);
        apply_rules(self.base, rules, route)
    }

    /// Remembers from now on when each host last sent a datagram to each other one.
    pub(super) fn track_flows(&mut self) {
        self.flows = Some(BTreeMap::new());
    }

    pub(super) fn note_flow(&mut self, route: Route, now: Time) {
        if let Some(flows) = &mut self.flows {
            flows.insert(route, now);
        }
    }

    /// Returns `true` if a datagram counts as an answer, because one has gone the other way less than
    /// `timeout` ago.
    pub(super) fn is_answer(&self, route: Route, timeout: Duration, now: Time) -> bool {
        let last = self
            .flows
            .as_ref()
            .and_then(|flows| flows.get(&route.reversed()));
        last.is_some_and(|&last| now.since(last) < timeout)
    }

    /// Draws the fate of a datagram of `bytes` bytes that is sent now.
    pub(super) fn packet(
        &mut self,
        route: Route,
        bytes: usize,
        now: Time,
        faults: &mut Faults,
    ) -> Fate {
        faults.packets += 1;
        if self.is_cut(route) {
            faults.cut += 1;
            return Fate::lost(self.barrier(route));
        }
        let link = self.link(route);
        if self.filters_datagram(&link, route, now) {
            faults.udp_blocked += 1;
            return Fate::lost(LossCause::Dropped(LinkProperty::Block));
        }
        // A host reaches its own addresses through its loopback interface, which takes any datagram.
        if route.from != route.to && link.mtu.is_some_and(|mtu| bytes > mtu as usize) {
            faults.oversized += 1;
            return Fate::lost(LossCause::Dropped(LinkProperty::Mtu));
        }
        let original = if link.loss.happens(&mut self.draw) {
            faults.lost += 1;
            Err(LossCause::Dropped(LinkProperty::Loss))
        } else {
            Ok(Flight {
                travel_time: self.travel_time(&link, now, faults),
                held_in: None,
                is_corrupted: link.corrupt.happens(&mut self.draw),
                is_truncated: link.truncate.happens(&mut self.draw),
            })
        };
        let mut duplicate = None;
        if link.duplicate.happens(&mut self.draw) {
            faults.duplicated += 1;
            duplicate = Some(self.travel_time(&link, now, faults));
        }
        Fate {
            original,
            duplicate,
        }
    }

    fn filters_datagram(&self, link: &Link, route: Route, now: Time) -> bool {
        if !link.block.stops_datagrams() {
            return false;
        }
        match link.stateful {
            Stateful::No => true,
            Stateful::For(timeout) => !self.is_answer(route, timeout, now),
        }
    }

    fn travel_time(&mut self, link: &Link, now: Time, faults: &mut Faults) -> Duration {
        let mut delay = link.delay.draw(&mut self.draw);
        if link.reorder.happens(&mut self.draw) {
            faults.reordered += 1;
            delay += link.reorder_delay.draw(&mut self.draw);
        }
        // A clogged link holds datagrams back, and releases them together at regular times.
        if !link.clog.is_zero() {
            faults.clogged += 1;
            let released = (now + delay).as_nanos().next_multiple_of(nanos(link.clog));
            delay = Time::from_nanos(released).since(now);
        }
        delay
    }

    /// Does to the bytes of a datagram what its flight says.
    pub(super) fn damage(&mut self, flight: Flight, bytes: &mut Box<[u8]>, faults: &mut Faults) {
        if flight.is_corrupted {
            self.corrupt(bytes, faults);
        }
        if flight.is_truncated {
            faults.truncated += 1;
            let kept = self.damage_draw.index(bytes.len());
            *bytes = bytes[..kept].into();
        }
    }

    /// Flips a random bit one to three times. A checksum always detects that, unless two flips
    /// cancel each other.
    fn corrupt(&mut self, bytes: &mut [u8], faults: &mut Faults) {
        if bytes.is_empty() {
            return;
        }
        faults.corrupted += 1;
        for _ in 0..=self.damage_draw.below(3) {
            let bit = self.damage_draw.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }

    /// Draws the travel time of a stream segment, including the retransmissions after each loss.
    /// `timeouts` has the times between them, in milliseconds.
    pub(super) fn segment_travel_time(
        &mut self,
        route: Route,
        timeouts: &[u64],
        faults: &mut Faults,
    ) -> Duration {
        let link = self.link(route);
        let mut waited = Duration::ZERO;
        for &timeout in &timeouts[..SEGMENT_LOSSES_MAX] {
            if !link.loss.happens(&mut self.draw) {
                break;
            }
            faults.resent += 1;
            waited += Duration::from_millis(timeout);
        }
        waited + link.delay.draw(&mut self.draw)
    }

    /// Draws how late a timer of the kernel fires. Linux rounds one of a second or more up by about 3%.
    pub(super) fn timer_slack(&mut self, timeout: Duration) -> Duration {
        self.draw.duration_below(timeout / 32)
    }

    /// Returns the cut or filter that stops a segment. A stateful filter stops only the one that
    /// opens a stream.
    pub(super) fn stops_segment(
        &self,
        route: Route,
        opens: bool,
        faults: &mut Faults,
    ) -> Option<LossCause> {
        if self.is_cut(route) {
            faults.cut += 1;
            return Some(self.barrier(route));
        }
        let link = self.link(route);
        let is_blocked = link.block.stops_streams() && (opens || !link.stateful.is_on());
        faults.tcp_blocked += u64::from(is_blocked);
        is_blocked.then_some(LossCause::Dropped(LinkProperty::Block))
    }

    /// Draws whether this segment causes a reset of its stream.
    pub(super) fn resets(&mut self, route: Route) -> bool {
        self.link(route).reset.happens(&mut self.draw)
    }

    /// Draws whether this connection is refused although a process listens.
    pub(super) fn refuses(&mut self, route: Route) -> bool {
        self.link(route).refuse.happens(&mut self.draw)
    }

    /// Draws the length of a stream segment: `most` bytes in half of the cases, else any from 1 on.
    pub(super) fn segment_length(&mut self, most: usize) -> usize {
        if self.draw.below(2) == 0 {
            most
        } else {
            self.draw.index(most) + 1
        }
    }

    /// Returns `true` if nothing passes on a route, because of a cut or because one of its hosts is
    /// unplugged.
    pub(crate) fn is_cut(&self, route: Route) -> bool {
        let is_unplugged = self.is_unplugged(route.from) || self.is_unplugged(route.to);
        (is_unplugged && route.from != route.to) || self.has_cut(route)
    }

    /// Returns `true` if the routes from one host or from the other are cut to every host.
    pub(crate) fn share_nobody(&self, one: HostId, other: HostId) -> bool {
        let row = |host: HostId| {
            self.cuts
                .bits
                .chunks(self.cuts.row_words())
                .nth(host.index())
                .unwrap_or_default()
        };
        let words = row(one).iter().zip(row(other));
        words
            .map(|(one, other)| (one | other).count_ones() as usize)
            .sum::<usize>()
            == self.hosts
    }

    /// Returns the reason why a route [`Self::is_cut`].
    pub(super) fn barrier(&self, route: Route) -> LossCause {
        if self.is_unplugged(route.from) || self.is_unplugged(route.to) {
            LossCause::Unplugged
        } else {
            LossCause::Cut
        }
    }

    /// Returns `true` if a step has cut a route.
    pub(crate) fn has_cut(&self, route: Route) -> bool {
        self.cuts.contains(route)
    }

    /// Cuts these routes. The way back stays open.
    pub(crate) fn cut(&mut self, routes: impl IntoIterator<Item = Route>) {
        for route in routes {
            self.cuts.insert(route);
        }
    }

    /// Ends the cuts of these routes.
    pub(crate) fn heal(&mut self, routes: impl IntoIterator<Item = Route>) {
        for route in routes {
            self.cuts.remove(route);
        }
    }

    /// Ends every cut. Unplugged hosts stay unplugged.
    pub(crate) fn heal_all(&mut self) {
        self.cuts = Cuts::none(self.hosts);
    }

    /// Returns what keeps a host from reaching all others, apart from filters.
    pub(crate) fn separation(&self, host: HostId) -> Option<Separation> {
        let mut others = (0..self.hosts as u32).map(HostId);
        if self.is_unplugged(host) {
            Some(Separation::Unplugged)
        } else if others.any(|other| self.has_cut(Route::new(host, other))) {
            Some(Separation::Partitioned)
        } else {
            None
        }
    }

    /// Returns `true` if the host's network interface is down.
    pub(crate) fn is_unplugged(&self, host: HostId) -> bool {
        self.unplugged[host.index()]
    }

    /// Takes network interfaces down or up.
    pub(crate) fn set_unplugged(&mut self, hosts: &[HostId], unplugged: bool) {
        for host in hosts {
            self.unplugged[host.index()] = unplugged;
        }
    }
}

/// Returns the properties that a link has after these rules.
pub(super) fn apply_rules<'a>(
    base: Link,
    rules: impl IntoIterator<Item = &'a Rule>,
    route: Route,
) -> Link {
    let mut link = base;
    for rule in rules {
        if rule.covers(route) || (rule.is_both_ways && rule.covers(route.reversed())) {
            rule.change.apply(&mut link);
        }
    }
    link
}

/// A [`LinkRule`] whose hosts can be looked up without a search.
pub(super) struct Rule {
    senders: HostSet,
    receivers: HostSet,
    is_both_ways: bool,
    change: LinkRule,
}

impl Rule {
    fn covers(&self, route: Route) -> bool {
        self.senders.contains(route.from) && self.receivers.contains(route.to)
    }
}

struct HostSet(Vec<bool>);

impl HostSet {
    /// Returns the set of some of `count` hosts. `None` selects all.
    fn new(hosts: Option<&[HostId]>, count: usize) -> Self {
        let mut set = vec![hosts.is_none(); count];
        for host in hosts.unwrap_or_default() {
            set[host.index()] = true;
        }
        Self(set)
    }

    fn contains(&self, host: HostId) -> bool {
        self.0[host.index()]
    }
}

/// The routes that are cut.
#[derive(Clone)]
pub(super) struct Cuts {
    hosts: usize,
    /// One bit for each route. Empty until something is cut.
    bits: Vec<u64>,
}

impl Cuts {
    const fn none(hosts: usize) -> Self {
        Self {
            hosts,
            bits: Vec::new(),
        }
    }

    pub(super) fn contains(&self, route: Route) -> bool {
        let index = self.index(route);
        self.bits
            .get(index / 64)
            .is_some_and(|word| word & (1 << (index % 64)) != 0)
    }

    fn insert(&mut self, route: Route) {
        if self.bits.is_empty() {
            self.bits = vec![0; self.hosts * self.row_words()];
        }
        let index = self.index(route);
        self.bits[index / 64] |= 1 << (index % 64);
    }

    fn remove(&mut self, route: Route) {
        let index = self.index(route);
        if let Some(word) = self.bits.get_mut(index / 64) {
            *word &= !(1 << (index % 64));
        }
    }

    const fn index(&self, route: Route) -> usize {
        route.from.index() * self.row_words() * 64 + route.to.index()
    }

    /// The routes from each host begin with a word of their own.
    const fn row_words(&self) -> usize {
        self.hosts.div_ceil(64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::{Chance, Delay};

    const A: HostId = HostId(0);
    const B: HostId = HostId(1);
    const A_TO_B: Route = Route::new(A, B);
    const B_TO_A: Route = Route::new(B, A);

    #[test]
    fn each_fault_happens_about_as_often_as_the_link_says() {
        let link = Link {
            delay: Delay::Uniform(Duration::from_micros(1), Duration::from_micros(5)),
            loss: Chance(100_000),
            duplicate: Chance(50_000),
            reorder: Chance(200_000),
            ..Link::PERFECT
        };
        let mut network = Links::new(7, 2, link);
        let mut faults = Faults::default();
        let fates: Vec<Fate> = (0..20_000)
            .map(|_| network.packet(A_TO_B, 100, Time::ZERO, &mut faults))
            .collect();
        assert_eq!(faults.packets, 20_000);
        assert!((1_800..2_200).contains(&faults.lost), "{faults:?}");
        assert!((900..1_100).contains(&faults.duplicated), "{faults:?}");
        assert!((3_500..4_200).contains(&faults.reordered), "{faults:?}");
        assert_eq!(
            fates.iter().filter(|fate| fate.original.is_err()).count() as u64,
            faults.lost
        );
        assert_eq!(
            fates.iter().filter(|fate| fate.duplicate.is_some()).count() as u64,
            faults.duplicated
        );
    }

    #[test]
    fn a_one_way_cut_leaves_the_way_back_open() {
        let mut network = Links::new(7, 2, Link::PERFECT);
        let mut faults = Faults::default();
        network.cut([A_TO_B]);
        assert_eq!(
            network.packet(A_TO_B, 100, Time::ZERO, &mut faults),
            Fate::lost(LossCause::Cut)
        );
        assert!(
            network
                .packet(B_TO_A, 100, Time::ZERO, &mut faults)
                .original
                .is_ok()
        );
        network.heal([A_TO_B]);
        assert!(
            network
                .packet(A_TO_B, 100, Time::ZERO, &mut faults)
                .original
                .is_ok()
        );
        assert_eq!(faults.cut, 1);
    }

    #[test]
    fn a_later_rule_wins_and_leaves_what_it_does_not_name() {
        let mut network = Links::new(7, 3, Link::PERFECT);
        network.add_rule(&LinkRule {
            loss: Some(Chance(5)),
            ..LinkRule::default()
        });
        let from_a = LinkRule {
            from: Some(vec![A]),
            both: true,
            ..LinkRule::default()
        };
        network.add_rule(&LinkRule {
            delay: Some(Delay::Fixed(Duration::from_nanos(9))),
            to: Some(vec![B]),
            ..from_a
        });
        let link = Link {
            loss: Chance(5),
            ..Link::PERFECT
        };
        let slow = Link {
            delay: Delay::Fixed(Duration::from_nanos(9)),
            ..link
        };
        assert_eq!((network.link(A_TO_B), network.link(B_TO_A)), (slow, slow));
        assert_eq!(network.link(Route::new(A, HostId(2))), link);
    }

    #[test]
    fn corruption_turns_one_to_three_bits() {
        let mut network = Links::new(7, 2, Link::PERFECT);
        let mut faults = Faults::default();
        let mut most = 0;
        for _ in 0..200 {
            let mut bytes = [0_u8; 64];
            network.corrupt(&mut bytes, &mut faults);
            let turned: u32 = bytes.iter().map(|byte| byte.count_ones()).sum();
            assert!(turned <= 3);
            most = most.max(turned);
        }
        assert_eq!((most, faults.corrupted), (3, 200));
    }
}
