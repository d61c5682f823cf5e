//! Uplinks: the rates and queues between a group of hosts and all others.
//!
//! Each direction of an uplink sends one packet after the other, at its rate. The other packets wait
//! in its queue, and one that does not fit is dropped. Datagrams and stream segments share the queue.
//!
//! A packet can cross two uplinks, that of its sender and that of its receiver. It joins both queues
//! when it is sent, and waits for the slower one. Its fate is thus known at once, as on any link.
//!
//! Invariants:
//! - Packets leave a queue in the order in which they have joined it.
//! - An uplink draws no random numbers, and a route without a rate is not affected at all.

use std::time::Duration;

use villein_core::Time;

use crate::results::cause::FullQueue;
use crate::results::usage::{Carried, UplinkUsage};
use crate::scenario::{Direction, HostId, Route, Scenario, Uplink, UplinkRule};
use crate::units::{Rate, TimeExt};

/// Drops that are less than this far apart belong to one [`FullQueue`].
const DROPS_APART: Duration = Duration::from_secs(5);

/// All uplinks.
pub(crate) struct Uplinks {
    groups: Vec<Group>,
    /// For each host, the index of its group. Empty until there is an uplink.
    group_of: Vec<Option<usize>>,
    hosts: usize,
    /// A longer wait counts as a fault, because it could make a probe time out.
    harmless_wait: Duration,
}

/// The hosts behind one uplink.
struct Group {
    nodes: Vec<HostId>,
    uplink: Uplink,
    /// By [`Direction`].
    queues: [Queue; 2],
}

/// One direction of an uplink. Times are true times.
#[derive(Default)]
struct Queue {
    /// When the last waiting packet has been sent.
    busy_until: Time,
    /// When the last packet was dropped, or has ended a harmful wait.
    congested_until: Time,
    overflows: Vec<Overflow>,
    /// The bytes that have passed, with their headers.
    bytes: u64,
}

/// A period in which a queue has dropped packets.
struct Overflow {
    first: Time,
    last: Time,
    packets: usize,
}

/// Identifies a queue by a host behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bottleneck {
    pub(super) host: HostId,
    pub(super) direction: Direction,
}

/// The time from the sending of a packet until it has left the slower queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wait {
    pub(super) time: Duration,
    pub(super) at: Bottleneck,
}

impl Uplinks {
    /// Creates a network without uplinks.
    pub(super) fn new(scenario: &Scenario) -> Self {
        let timeouts = scenario.nodes.iter().map(|node| node.swim.probe_timeout);
        Self {
            groups: Vec::new(),
            group_of: Vec::new(),
            hosts: scenario.nodes.len(),
            harmless_wait: timeouts.min().unwrap_or_default() / 8,
        }
    }

    /// Returns the index of the uplink that a group of a rule is behind, if it exists already.
    fn find(&self, nodes: &[HostId]) -> Option<usize> {
        *self.group_of.get(nodes.first()?.index())?
    }

    /// Returns `true` if a rule would change an uplink.
    pub(crate) fn would_change(&self, rule: &UplinkRule) -> bool {
        rule.groups().any(|nodes| {
            let before = self
                .find(nodes)
                .map_or(Uplink::UNLIMITED, |it| self.groups[it].uplink);
            rule.applied_to(before) != before
        })
    }

    /// Creates or changes uplinks. Waiting packets keep their times.
    pub(crate) fn apply(&mut self, rule: &UplinkRule) {
        for nodes in rule.groups() {
            let index = self.find(nodes).unwrap_or_else(|| self.add(nodes));
            let uplink = &mut self.groups[index].uplink;
            *uplink = rule.applied_to(*uplink);
        }
    }

    /// Adds an unlimited uplink, and returns its index.
    fn add(&mut self, nodes: &[HostId]) -> usize {
        let index = self.groups.len();
        self.group_of.resize(self.hosts, None);
        for host in nodes {
            self.group_of[host.index()] = Some(index);
        }
        self.groups.push(Group {
            nodes: nodes.to_vec(),
            uplink: Uplink::UNLIMITED,
            queues: Default::default(),
        });
        index
    }

    /// Counts a packet that has left the uplink of its sender, or has come in on that of its receiver.
    pub(super) fn count(&mut self, route: Route, direction: Direction, bytes: u64) {
        for (group, _) in self
            .crossed(route)
            .filter(|(_, at)| at.direction == direction)
        {
            self.groups[group].queues[direction as usize].bytes += bytes;
        }
    }

    /// Returns what each uplink has carried and dropped.
    pub(crate) fn usage(&self) -> Vec<UplinkUsage> {
        let usage = |group: &Group| {
            let [up, down] = group.queues.each_ref().map(|queue| Carried {
                bytes: queue.bytes,
                dropped: queue.overflows.iter().map(|it| it.packets).sum(),
            });
            let nodes = group.nodes.clone();
            UplinkUsage { nodes, up, down }
        };
        self.groups.iter().map(usage).collect()
    }

    /// Returns the queues on a route, each with the index of its group.
    fn crossed(&self, route: Route) -> impl Iterator<Item = (usize, Bottleneck)> + use<> {
        let group = |host: HostId| self.group_of.get(host.index()).copied().flatten();
        let (from, to) = (group(route.from), group(route.to));
        let ends = [
            (from, route.from, Direction::Up),
            (to, route.to, Direction::Down),
        ];
        ends.into_iter()
            .filter(move |_| from != to)
            .filter_map(|(group, host, direction)| Some((group?, Bottleneck { host, direction })))
    }

    /// Returns `true` if a route or its way back has a rate.
    pub(super) fn limits(&self, route: Route) -> bool {
        !self.groups.is_empty()
            && self
                .crossed(route)
                .any(|(group, _)| self.groups[group].uplink.has_rate())
    }

    /// Queues a packet of `bytes` bytes, including its headers. Returns its wait if the route has a
    /// rate, or else the queue that has dropped it.
    pub(super) fn enqueue(
        &mut self,
        route: Route,
        bytes: u64,
        now: Time,
    ) -> Result<Option<Wait>, Bottleneck> {
        let mut longest: Option<Wait> = None;
        for (group, at) in self.crossed(route) {
            let Group { uplink, queues, .. } = &mut self.groups[group];
            let (rate, queue) = (
                uplink.rate(at.direction),
                &mut queues[at.direction as usize],
            );
            if rate == Rate::Unlimited {
                continue;
            }
            let time = queue.busy_until.since(now) + rate.time_for(bytes);
            if time > rate.time_for(uplink.queue) {
                queue.on_drop(now);
                return Err(at);
            }
            queue.busy_until = now + time;
            if time > self.harmless_wait {
                queue.congested_until = queue.busy_until;
            }
            if longest.is_none_or(|it| it.time < time) {
                longest = Some(Wait { time, at });
            }
        }
        Ok(longest)
    }

    /// Returns the time since which the queues on a route have neither dropped a packet nor delayed one
    /// much. Returns `None` if they do now.
    pub(crate) fn clear_since(&self, route: Route, now: Time) -> Option<Time> {
        let queues = self.crossed(route);
        let queues = queues.map(|(group, at)| &self.groups[group].queues[at.direction as usize]);
        let since = queues.map(|queue| queue.congested_until).max();
        Some(since.unwrap_or_default()).filter(|&since| since <= now)
    }

    /// Returns the periods in which queues were full, by their beginning. `zero` is the true time at which
    /// the scenario's own time began.
    pub(crate) fn full_queues(&self, zero: Time) -> Vec<FullQueue> {
        let mut all = Vec::new();
        for group in &self.groups {
            for direction in [Direction::Up, Direction::Down] {
                let overflows = &group.queues[direction as usize].overflows;
                all.extend(overflows.iter().map(|it| FullQueue {
                    nodes: group.nodes.clone(),
                    direction,
                    from: it.first.earlier_by(zero.since_start()),
                    until: it.last.earlier_by(zero.since_start()),
                    dropped: it.packets,
                }));
            }
        }
        all.sort_by_key(|it| it.from);
        all
    }
}

impl Queue {
    fn on_drop(&mut self, now: Time) {
        self.congested_until = self.congested_until.max(now);
        match self.overflows.last_mut() {
            Some(overflow) if now.since(overflow.last) < DROPS_APART => {
                overflow.last = now;
                overflow.packets += 1;
            }
            Some(_) | None => self.overflows.push(Overflow {
                first: now,
                last: now,
                packets: 1,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: HostId = HostId(0);
    const B: HostId = HostId(1);
    const C: HostId = HostId(2);

    /// `a` and `b` share an uplink on which 1,000 bytes take 100 ms up, and 10 ms down.
    fn office() -> Uplinks {
        let scenario = Scenario::generated(
            "[run]\nuntil = '1s'\n[cluster]\nnodes = ['a', 'b', 'c']\n\
             [uplink]\nnodes = ['a', 'b']\nup = '80kbit/s'\ndown = '800kbit/s'\nqueue = 3000",
        );
        let mut uplinks = Uplinks::new(&scenario);
        uplinks.apply(&scenario.uplinks[0]);
        uplinks
    }

    /// Sends 1,000 bytes, and returns their wait in milliseconds.
    fn send(uplinks: &mut Uplinks, from: HostId, to: HostId, at: u64) -> Result<u128, Direction> {
        let sent = uplinks.enqueue(Route::new(from, to), 1_000, Time::from_millis(at));
        sent.map(|wait| wait.map_or(0, |it| it.time.as_millis()))
            .map_err(|at| at.direction)
    }

    #[test]
    fn hosts_share_a_queue_that_drops_what_does_not_fit() {
        let mut uplinks = office();
        let waits = [A, B, A, B].map(|from| send(&mut uplinks, from, C, 0));
        assert_eq!(waits, [Ok(100), Ok(200), Ok(300), Err(Direction::Up)]);
        assert_eq!(send(&mut uplinks, B, C, 100), Ok(300));
        assert_eq!(send(&mut uplinks, B, C, 1_000), Ok(100));
        let full = uplinks.full_queues(Time::ZERO);
        assert_eq!((full.len(), full[0].dropped), (1, 1));
    }

    #[test]
    fn the_other_direction_and_the_group_itself_do_not_wait() {
        let mut uplinks = office();
        assert_eq!(send(&mut uplinks, A, C, 0), Ok(100));
        assert_eq!(send(&mut uplinks, C, A, 0), Ok(10));
        assert_eq!(send(&mut uplinks, A, B, 0), Ok(0));
    }

    #[test]
    fn only_a_long_wait_counts_as_a_fault() {
        let mut uplinks = office();
        assert!(send(&mut uplinks, A, C, 0).is_ok() && send(&mut uplinks, C, A, 0).is_ok());
        let since = |from, to, at| uplinks.clear_since(Route::new(from, to), Time::from_millis(at));
        assert_eq!(since(C, A, 5), Some(Time::ZERO));
        assert_eq!(since(A, C, 5), None);
        assert_eq!(since(B, C, 500), Some(Time::from_millis(100)));
    }
}
