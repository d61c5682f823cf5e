//! The last ping or ack that each pair of hosts has missed. It explains their reports of each other.

use std::collections::BTreeMap;

use villein_core::time::nanos;
use villein_core::types::Name;

use crate::record::clue::{Clue, Probe, Sniffer};
use crate::record::words;
use crate::scenario::{HostId, Scenario, Step, Verb, host_at};
use crate::units::Chance;
use crate::world::hosts::Agent;

/// Number of probe intervals before a suspicion in which a missed packet can explain it. A node
/// with the worst health score stretches a probe to eight.
const INTERVALS: u64 = 10;

/// The reason why a packet is not read in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LossCause {
    Cut,
    Unplugged,
    /// This property of the link has dropped it.
    Dropped(&'static str),
    /// This property of the link has changed its bytes.
    Damaged(&'static str),
    Late,
    NoProcess,
    /// The process is frozen or stalled.
    Unread,
    /// One of the two hosts has a slow processor.
    Slow,
    /// A gateway has not let it in.
    Unmapped,
}

#[derive(Clone, Copy)]
struct Miss {
    at: u64,
    is_ack: bool,
    mishap: LossCause,
    /// The packet would not have arrived anyway, because of a cut or an unplugged host.
    barrier: Option<LossCause>,
}

/// The last miss by pinged host and pinging host. Times are those of the scenario.
pub(super) struct Trail {
    last: BTreeMap<(HostId, HostId), Miss>,
    sniffer: Sniffer,
}

impl Trail {
    pub(super) fn new() -> Self {
        Self {
            last: BTreeMap::new(),
            sniffer: Sniffer::new(),
        }
    }

    /// Records a packet of `sender` if it is a ping or an ack.
    pub(super) fn note(
        &mut self,
        at: u64,
        (from, to): (HostId, HostId),
        (sender, bytes): (&Agent, &[u8]),
        (mishap, barrier): (LossCause, Option<LossCause>),
    ) {
        if let Some(probe) = self
            .sniffer
            .probe(sender.keys(), &sender.config().label, bytes)
        {
            let is_ack = matches!(probe, Probe::Ack(_));
            let pair = if is_ack { (from, to) } else { (to, from) };
            self.last.insert(
                pair,
                Miss {
                    at,
                    is_ack,
                    mishap,
                    barrier,
                },
            );
        }
    }

    /// Explains why `node` on `host` suspects or reports a member. Without a miss of its own it has
    /// believed another member, so the latest miss of any host counts.
    pub(super) fn explain(
        &self,
        scenario: &Scenario,
        now: u64,
        (host, node): (HostId, &Agent),
        member: &Name,
    ) -> Option<Clue> {
        let addr = node.member(member)?.info.addr.socket_addr();
        let Some(target) = host_at(addr, scenario.nodes.len()) else {
            let is_advertised = scenario
                .nodes
                .iter()
                .any(|node| node.advertise == Some(addr));
            return is_advertised.then(|| Clue {
                at: now,
                packet: format!(
                    "the pings from {} to {member} reached no host",
                    scenario.name(host)
                ),
                since: 0,
                fault: format!("it advertises {addr}"),
            });
        };
        let patience = INTERVALS * nanos(node.config().swim.probe_interval);
        let failure = node.failure(member);
        let failure = failure.filter(|(age, _)| nanos(*age) < patience);
        let suspected = failure.map_or(0, |(_, suspected)| nanos(suspected));
        let is_recent = |(_, miss): &(_, &Miss)| miss.at + suspected + patience >= now;
        let own = self.last.get_key_value(&(target, host)).filter(is_recent);
        let found = own.or_else(|| {
            let all = self
                .last
                .range((target, HostId(0))..=(target, HostId(u32::MAX)));
            all.filter(is_recent).max_by_key(|(_, miss)| miss.at)
        });
        let (&(_, pinger), miss) = found?;
        let (kind, link) = match miss.is_ack {
            true => ("ack", (target, pinger)),
            false => ("ping", (pinger, target)),
        };
        let (from, to) = (scenario.name(link.0), scenario.name(link.1));
        // Of two faults that each suffice, the earlier one is the cause.
        let mishaps = std::iter::once(miss.mishap).chain(miss.barrier);
        let faults = mishaps.map(|mishap| (mishap, mishap.fault(scenario, miss.at, link)));
        let (mishap, (since, fault)) = faults.min_by_key(|(_, (since, _))| *since)?;
        Some(Clue {
            at: miss.at,
            packet: format!("the {kind} from {from} to {to} {}", mishap.fate()),
            since,
            fault,
        })
    }
}

impl LossCause {
    const fn fate(self) -> &'static str {
        match self {
            Self::Cut | Self::Unplugged | Self::Dropped(_) | Self::Unmapped => "was lost",
            Self::Damaged(_) => "was damaged",
            Self::Late | Self::Slow => "was delayed",
            Self::NoProcess => "got no reply",
            Self::Unread => "was not read",
        }
    }

    /// Returns the time and the text of the last step that can have caused it at `at`. A process is
    /// ended by the first such step after its start.
    fn fault(self, scenario: &Scenario, at: u64, link: (HostId, HostId)) -> (u64, String) {
        let before = &scenario.steps[..scenario.steps.partition_point(|step| step.at <= at)];
        let is_cause = |step: &&Step| step.verb.with_parts().any(|verb| self.follows(verb, link));
        let starts =
            |verb: &Verb| matches!(verb, Verb::Restart { nodes, .. } if nodes.contains(&link.1));
        let life = before
            .rsplit(|step| step.verb.with_parts().any(starts))
            .next();
        let end = life
            .filter(|_| self == Self::NoProcess)
            .and_then(|life| life.iter().find(is_cause));
        let Some(step) = end.or_else(|| before.iter().rfind(is_cause)) else {
            let text = match self {
                Self::Dropped(property) | Self::Damaged(property) => {
                    format!("{property} in [link]")
                }
                Self::Late => "delays in [link]".to_owned(),
                Self::Unmapped => format!("nat of {}", scenario.name(link.1)),
                Self::NoProcess => "it shut down, or was never started".to_owned(),
                _ => "not caused by a step".to_owned(),
            };
            return (0, text);
        };
        let text = words::verb(scenario, &step.verb);
        (step.at, format!("{text} (line {})", step.line))
    }

    fn follows(self, verb: &Verb, (from, to): (HostId, HostId)) -> bool {
        match (self, verb) {
            (Self::Cut, Verb::Cut { groups, .. }) => {
                let side = |host| groups.iter().position(|group| group.contains(&host));
                side(from)
                    .zip(side(to))
                    .is_some_and(|(one, other)| one != other)
            }
            (
                Self::Cut,
                Verb::CutOneWay {
                    from: senders,
                    to: receivers,
                },
            ) => senders.contains(&from) && receivers.contains(&to),
            (Self::Unplugged, Verb::Unplug(nodes)) => nodes.contains(&from) || nodes.contains(&to),
            (Self::Dropped(property) | Self::Damaged(property), Verb::Link(rule)) => {
                rule.covers(from, to) && rule.properties().any(|name| name == property)
            }
            (Self::Slow, Verb::Cpu { nodes, by: Some(_) }) => {
                nodes.contains(&from) || nodes.contains(&to)
            }
            (Self::Late, Verb::Link(rule)) => {
                let holds_back =
                    rule.reorder.is_some_and(Chance::is_possible) || rule.clog > Some(0);
                rule.covers(from, to) && (holds_back || rule.delay.or(rule.reorder_delay).is_some())
            }
            (Self::Unread, Verb::Pause(nodes) | Verb::Stall { nodes, .. })
            | (Self::NoProcess, Verb::Leave { nodes, stay: false }) => nodes.contains(&to),
            (Self::NoProcess, _) => {
                matches!(verb.lasting(), Some(("crash", nodes, Some(_))) if nodes.contains(&to))
            }
            _ => false,
        }
    }
}
