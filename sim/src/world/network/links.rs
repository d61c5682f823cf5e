//! The links between the hosts: delay, loss, duplication, reordering, corruption and cuts.

use std::collections::{BTreeMap, VecDeque};

use super::past::Past;
use super::trail::LossCause;
use crate::draw::{Draw, Purpose};
use crate::faults::Faults;
use crate::scenario::{Block, HostId, Link, LinkRule};

/// A set of hosts.
#[derive(Clone, Debug)]
struct Hosts(Vec<bool>);

impl Hosts {
    fn new(hosts: Option<&[HostId]>, count: usize) -> Self {
        let mut set = vec![hosts.is_none(); count];
        for host in hosts.unwrap_or_default() {
            set[host.index()] = true;
        }
        Self(set)
    }

    fn has(&self, host: HostId) -> bool {
        self.0[host.index()]
    }
}

pub(super) struct Rule {
    from: Hosts,
    to: Hosts,
    rule: LinkRule,
}

/// Travel times of a packet and its copy, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fate {
    /// Travel time of the packet. `None` if it is lost or cut off.
    pub(crate) first: Option<u64>,
    /// Travel time of the copy, if there is one.
    pub(crate) second: Option<u64>,
    /// `true` if bits of the packet are flipped. The copy stays intact.
    pub(crate) corrupt: bool,
    /// `true` if the packet is truncated. The copy stays intact.
    pub(crate) truncate: bool,
    /// The reason why the packet is lost or damaged.
    pub(crate) mishap: Option<LossCause>,
}

impl Fate {
    pub(super) fn lost(mishap: LossCause) -> Self {
        Self {
            mishap: Some(mishap),
            ..Self::default()
        }
    }
}

/// All links between the hosts.
pub(crate) struct Links {
    hosts: usize,
    pub(super) base: Link,
    pub(super) rules: Vec<Rule>,
    /// Cut links, one bit per pair of sender and receiver. Empty while nothing is cut.
    pub(super) cut: Vec<u64>,
    /// Hosts whose network interface is down. Independent of cuts: neither ends the other.
    unplugged: Vec<bool>,
    /// Start of the current state of the links, and the earlier states.
    pub(super) began: u64,
    pub(super) past: VecDeque<Past>,
    /// True time of the last datagram by sender and receiver, if a filter or a gateway needs it.
    flows: Option<BTreeMap<(HostId, HostId), u64>>,
    draw: Draw,
    fault: Draw,
}

impl Links {
    /// Creates a network without rules and cuts.
    pub(crate) fn new(seed: u64, hosts: usize, base: Link) -> Self {
        Self {
            hosts,
            base,
            rules: Vec::new(),
            cut: Vec::new(),
            unplugged: vec![false; hosts],
            began: 0,
            past: VecDeque::new(),
            flows: None,
            draw: Draw::new(seed, Purpose::Network),
            fault: Draw::new(seed, Purpose::Fault),
        }
    }

    /// Sets the default link and the first rules.
    pub(crate) fn begin(&mut self, base: Link, rules: &[LinkRule]) {
        self.base = base;
        rules.iter().for_each(|rule| self.add_rule(rule));
    }

    /// Adds a rule that overrides earlier ones.
    pub(crate) fn add_rule(&mut self, rule: &LinkRule) {
        if rule.from.is_none() && rule.to.is_none() && self.rules.is_empty() {
            rule.apply(&mut self.base);
            return;
        }
        self.rules.push(Rule {
            from: Hosts::new(rule.from.as_deref(), self.hosts),
            to: Hosts::new(rule.to.as_deref(), self.hosts),
            rule: rule.clone(),
        });
    }

    /// Returns the current properties of the link from one host to another.
    pub(crate) fn link(&self, from: HostId, to: HostId) -> Link {
        Self::link_after(self.base, &self.rules, from, to)
    }

    pub(super) fn link_after(base: Link, rules: &[Rule], from: HostId, to: HostId) -> Link {
        let mut link = base;
        for rule in rules {
            let there = rule.from.has(from) && rule.to.has(to);
            let back = rule.rule.both && rule.from.has(to) && rule.to.has(from);
            if there || back {
                rule.rule.apply(&mut link);
            }
        }
        link
    }

    /// Remembers from now on when each host last sent a datagram to each other one.
    pub(super) fn track_flows(&mut self) {
        self.flows = Some(BTreeMap::new());
    }

    pub(super) fn note_flow(&mut self, link: (HostId, HostId), now: u64) {
        if let Some(flows) = &mut self.flows {
            flows.insert(link, now);
        }
    }

    /// Returns `true` if one host has sent a datagram to another in the last `time` nanoseconds.
    pub(super) fn has_sent(&self, link: (HostId, HostId), time: u64, now: u64) -> bool {
        let last = self.flows.as_ref().and_then(|flows| flows.get(&link));
        last.is_some_and(|last| now - last < time)
    }

    /// Draws the fate of a packet of `bytes` bytes that is sent now.
    pub(super) fn packet(
        &mut self,
        (from, to): (HostId, HostId),
        bytes: usize,
        now: u64,
        faults: &mut Faults,
    ) -> Fate {
        faults.packets += 1;
        if self.is_cut(from, to) {
            faults.cut += 1;
            let is_unplugged = self.is_unplugged(from) || self.is_unplugged(to);
            return Fate::lost(if is_unplugged {
                LossCause::Unplugged
            } else {
                LossCause::Cut
            });
        }
        let link = self.link(from, to);
        let is_answer = || self.has_sent((to, from), link.stateful.0, now);
        if matches!(link.block, Block::Datagrams | Block::All) && !is_answer() {
            faults.udp_blocked += 1;
            return Fate::lost(LossCause::Dropped("block"));
        }
        if link.mtu.is_some_and(|mtu| bytes > mtu as usize) {
            faults.oversized += 1;
            return Fate::lost(LossCause::Dropped("mtu"));
        }
        let mut fate = Fate::lost(LossCause::Dropped("loss"));
        if link.loss.happens(&mut self.draw) {
            faults.lost += 1;
        } else {
            fate.first = Some(self.travel(&link, now, faults));
            fate.corrupt = link.corrupt.happens(&mut self.draw);
            fate.truncate = link.truncate.happens(&mut self.draw);
            let damage = fate.corrupt.then_some("corrupt");
            fate.mishap = damage
                .or_else(|| fate.truncate.then_some("truncate"))
                .map(LossCause::Damaged);
        }
        if link.duplicate.happens(&mut self.draw) {
            faults.duplicated += 1;
            fate.second = Some(self.travel(&link, now, faults));
        }
        fate
    }

    fn travel(&mut self, link: &Link, now: u64, faults: &mut Faults) -> u64 {
        let mut delay = link.delay.draw(&mut self.draw);
        if link.reorder.happens(&mut self.draw) {
            faults.reordered += 1;
            delay = delay.saturating_add(link.reorder_delay.draw(&mut self.draw));
        }
        if link.clog > 0 {
            faults.clogged += 1;
            delay = now
                .saturating_add(delay)
                .next_multiple_of(link.clog)
                .saturating_sub(now);
        }
        delay
    }

    /// Cuts off the end of a packet at a random place.
    pub(crate) fn truncate(&mut self, bytes: &mut Box<[u8]>, faults: &mut Faults) {
        faults.truncated += 1;
        let left = self.fault.index(bytes.len());
        *bytes = bytes[..left].into();
    }

    /// Flips one to three bits, which a checksum always detects.
    pub(crate) fn corrupt(&mut self, bytes: &mut [u8], faults: &mut Faults) {
        if bytes.is_empty() {
            return;
        }
        faults.corrupted += 1;
        for _ in 0..=self.fault.below(3) {
            let bit = self.fault.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }

    /// Returns the travel time of a stream segment, in nanoseconds. Lost segments are sent again
    /// after `rto`, 2 × `rto`, 4 × `rto`, …
    pub(crate) fn segment(
        &mut self,
        from: HostId,
        to: HostId,
        rto: u64,
        faults: &mut Faults,
    ) -> u64 {
        let link = self.link(from, to);
        let mut wait = 0_u64;
        for again in 0..6 {
            if !link.loss.happens(&mut self.draw) {
                break;
            }
            faults.resent += 1;
            wait = wait.saturating_add(rto << again);
        }
        wait.saturating_add(link.delay.draw(&mut self.draw))
    }

    /// Returns `true` if a cut or filter stops a segment. A stateful filter stops only the one that
    /// opens a stream.
    pub(crate) fn stops_segment(
        &self,
        (from, to): (HostId, HostId),
        opens: bool,
        faults: &mut Faults,
    ) -> bool {
        if self.is_cut(from, to) {
            faults.cut += 1;
            return true;
        }
        let link = self.link(from, to);
        let blocked =
            matches!(link.block, Block::Streams | Block::All) && (opens || link.stateful.0 == 0);
        faults.tcp_blocked += u64::from(blocked);
        blocked
    }

    /// Draws whether this segment causes a reset of its stream.
    pub(crate) fn resets(&mut self, from: HostId, to: HostId) -> bool {
        self.link(from, to).reset.happens(&mut self.draw)
    }

    /// Draws whether this connection is refused although a process listens.
    pub(crate) fn refuses(&mut self, from: HostId, to: HostId) -> bool {
        self.link(from, to).refuse.happens(&mut self.draw)
    }

    /// Returns a random number below `count`.
    pub(crate) fn below(&mut self, count: u64) -> u64 {
        self.draw.below(count)
    }

    /// Returns `true` if nothing passes from one host to another, because of a cut or because one
    /// of them is unplugged.
    pub(crate) fn is_cut(&self, from: HostId, to: HostId) -> bool {
        if from != to && (self.is_unplugged(from) || self.is_unplugged(to)) {
            return true;
        }
        self.is_cut_in(&self.cut, from, to)
    }

    pub(super) fn is_cut_in(&self, cut: &[u64], from: HostId, to: HostId) -> bool {
        if cut.is_empty() {
            return false;
        }
        let (word, bit) = self.bit(from, to);
        cut[word] & bit != 0
    }

    /// Cuts the link from one host to another.
    pub(crate) fn cut(&mut self, from: HostId, to: HostId) {
        if self.cut.is_empty() {
            self.cut = vec![0; (self.hosts * self.hosts).div_ceil(64)];
        }
        let (word, bit) = self.bit(from, to);
        self.cut[word] |= bit;
    }

    /// Ends the cut from one host to another.
    pub(crate) fn heal(&mut self, from: HostId, to: HostId) {
        if !self.cut.is_empty() {
            let (word, bit) = self.bit(from, to);
            self.cut[word] &= !bit;
        }
    }

    /// Ends every cut. Unplugged hosts stay unplugged.
    pub(crate) fn heal_all(&mut self) {
        self.cut = Vec::new();
    }

    /// Returns the step that would reconnect a host. Returns `None` if it is neither unplugged nor
    /// cut from another one.
    pub(crate) fn apart_until(&self, host: HostId) -> Option<&'static str> {
        if self.is_unplugged(host) {
            return Some("plug");
        }
        let is_cut = |other| self.is_cut_in(&self.cut, host, HostId(other));
        (0..self.hosts as u32).any(is_cut).then_some("heal")
    }

    /// Returns `true` if a step has cut the link from one host to another.
    pub(crate) fn has_cut(&self, from: HostId, to: HostId) -> bool {
        self.is_cut_in(&self.cut, from, to)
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

    const fn bit(&self, from: HostId, to: HostId) -> (usize, u64) {
        let place = from.index() * self.hosts + to.index();
        (place / 64, 1 << (place % 64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::{Chance, Delay};

    const A: HostId = HostId(0);
    const B: HostId = HostId(1);

    #[test]
    fn each_fault_happens_about_as_often_as_the_link_says() {
        let link = Link {
            delay: Delay::Uniform(1_000, 5_000),
            loss: Chance(100_000),
            duplicate: Chance(50_000),
            reorder: Chance(200_000),
            ..Link::PERFECT
        };
        let (mut network, mut faults) = (Links::new(7, 2, link), Faults::default());
        let fates: Vec<Fate> = (0..20_000)
            .map(|_| network.packet((A, B), 100, 0, &mut faults))
            .collect();
        assert_eq!(faults.packets, 20_000);
        assert!((1_800..2_200).contains(&faults.lost), "{faults:?}");
        assert!((900..1_100).contains(&faults.duplicated), "{faults:?}");
        assert!((3_500..4_200).contains(&faults.reordered), "{faults:?}");
        assert_eq!(
            fates.iter().filter(|fate| fate.first.is_none()).count() as u64,
            faults.lost
        );
        assert_eq!(
            fates.iter().filter(|fate| fate.second.is_some()).count() as u64,
            faults.duplicated
        );
    }

    #[test]
    fn a_one_way_cut_leaves_the_way_back_open() {
        let (mut network, mut faults) = (Links::new(7, 2, Link::PERFECT), Faults::default());
        network.cut(A, B);
        assert_eq!(
            network.packet((A, B), 100, 0, &mut faults),
            Fate::lost(LossCause::Cut)
        );
        assert!(network.packet((B, A), 100, 0, &mut faults).first.is_some());
        network.heal(A, B);
        assert!(network.packet((A, B), 100, 0, &mut faults).first.is_some());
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
            delay: Some(Delay::Fixed(9)),
            to: Some(vec![B]),
            ..from_a
        });
        let link = Link {
            loss: Chance(5),
            ..Link::PERFECT
        };
        let slow = Link {
            delay: Delay::Fixed(9),
            ..link
        };
        assert_eq!((network.link(A, B), network.link(B, A)), (slow, slow));
        assert_eq!(network.link(A, HostId(2)), link);
    }

    #[test]
    fn corruption_turns_one_to_three_bits() {
        let (mut network, mut faults) = (Links::new(7, 2, Link::PERFECT), Faults::default());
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
