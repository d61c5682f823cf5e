//! Explains a suspicion or a failure report: which ping or ack was missed, and which step of the
//! scenario caused that.
//!
//! When a node reports a member, the packet that led to it is long gone. So the trail keeps the last
//! miss of each pair of hosts, with the [`LossCause`] that the network knew at the time. The step is
//! looked up only when a report needs it. Times are those of the scenario.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::types::Name;
use villein_core::{Activity, Time};

use super::links::Fate;
use crate::record::clue::{Clue, Probe, Sniffer};
use crate::record::words;
use crate::scenario::{HostId, LinkProperty, Route, Scenario, Step, Verb, host_at};
use crate::units::{Chance, TimeExt};
use crate::world::hosts::{Agent, Host, Hosts};

/// Number of probe intervals before a suspicion in which a missed packet can explain it. A node
/// with the worst health score stretches a probe to eight.
const INTERVALS: u32 = 10;

/// The last misses.
pub(super) struct Trail {
    /// By the probed host and the probing host, so that all misses about one member are adjacent.
    last: BTreeMap<(HostId, HostId), Miss>,
    sniffer: Sniffer,
}

/// A ping or an ack that was not read in time.
#[derive(Clone, Copy)]
struct Miss {
    at: Time,
    route: Route,
    is_ack: bool,
    cause: LossCause,
    /// Set if the packet would not have arrived anyway, because of a cut or an unplugged host.
    barrier: Option<LossCause>,
}

/// The reason why a packet is not read in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LossCause {
    Cut,
    Unplugged,
    /// This property of the link has dropped it.
    Dropped(LinkProperty),
    /// This property of the link has changed its bytes.
    Damaged(LinkProperty),
    /// It travels for more than half of the probe timeout.
    Late,
    NoProcess,
    Paused,
    /// The activity that reads it is stalled.
    Stalled(Activity),
    /// One of the two hosts has a slow processor.
    Slow,
    /// A gateway has not let it in.
    Unmapped,
}

/// The fault behind a [`LossCause`].
struct Origin {
    since: Time,
    text: String,
    /// The text with long lists of nodes cut off.
    abbreviated: String,
    /// `true` if a process has ended, or has never started, without a step.
    is_shutdown: bool,
}

impl Trail {
    pub(super) fn new() -> Self {
        Self {
            last: BTreeMap::new(),
            sniffer: Sniffer::new(),
        }
    }

    /// Records a packet if it is a ping or an ack, and its receiver will not read it in time.
    pub(super) fn note(
        &mut self,
        at: Time,
        route: Route,
        bytes: &[u8],
        fate: &Fate,
        hosts: &Hosts<'_>,
    ) {
        let Some(sender) = hosts[route.from].node() else {
            return;
        };
        let config = sender.config();
        let Some(cause) = LossCause::of(fate, route, config.swim.probe_timeout, hosts) else {
            return;
        };
        let Some(probe) = self.sniffer.probe(sender.keys(), &config.label, bytes) else {
            return;
        };
        let is_ack = matches!(probe, Probe::Ack(_));
        let ping = if is_ack { route.reversed() } else { route };
        let barrier = fate
            .cause()
            .filter(|cause| matches!(cause, LossCause::Cut | LossCause::Unplugged));
        self.last.insert(
            (ping.to, ping.from),
            Miss {
                at,
                route,
                is_ack,
                cause,
                barrier,
            },
        );
    }

    /// Explains why `node` on `host` suspects or reports a member.
    pub(super) fn explain(
        &self,
        scenario: &Scenario,
        now: Time,
        host: HostId,
        node: &Agent,
        member: &Name,
    ) -> Option<Clue> {
        let addr = node.member(member)?.info.addr.socket_addr();
        let Some(target) = host_at(addr, scenario.nodes.len()) else {
            if !scenario
                .nodes
                .iter()
                .any(|node| node.advertise == Some(addr))
            {
                return None;
            }
            let from = scenario.name(host);
            let packet = format!("the pings from {from} to {member} reached no host");
            return Some(Clue {
                cause: format!("{member} advertises {addr}"),
                ..Clue::new(now, packet, Time::ZERO, format!("it advertises {addr}"))
            });
        };
        let mut age_max = node.config().swim.probe_interval * INTERVALS;
        // A report comes a whole suspicion after the miss.
        if let Some(failure) = node.failure(member)
            && failure.age < age_max
        {
            age_max += failure.suspected;
        }
        let miss = self.miss(target, host, now.earlier_by(age_max))?;
        Some(miss.clue(scenario))
    }

    /// Returns the last miss of `host` in probing `target` since a time. Without one of its own, the
    /// host has believed another member, so the latest miss of any host counts.
    fn miss(&self, target: HostId, host: HostId, since: Time) -> Option<&Miss> {
        if let Some(own) = self.last.get(&(target, host))
            && own.at >= since
        {
            return Some(own);
        }
        let of_all = self
            .last
            .range((target, HostId(0))..=(target, HostId(u32::MAX)));
        of_all
            .map(|(_, miss)| miss)
            .filter(|miss| miss.at >= since)
            .max_by_key(|miss| miss.at)
    }
}

impl Miss {
    fn clue(&self, scenario: &Scenario) -> Clue {
        let mut cause = self.cause;
        let mut origin = cause.origin(scenario, self.at, self.route);
        // Of two faults that each suffice, the earlier one is the cause.
        if let Some(barrier) = self.barrier {
            let other = barrier.origin(scenario, self.at, self.route);
            if other.since < origin.since {
                cause = barrier;
                origin = other;
            }
        }
        let kind = if self.is_ack { "ack" } else { "ping" };
        let from = scenario.name(self.route.from);
        let to = scenario.name(self.route.to);
        Clue {
            at: self.at,
            packet: format!("the {kind} from {from} to {to} {}", cause.outcome()),
            since: origin.since,
            cause: match origin.is_shutdown {
                true => "the process had shut down, or was never started".to_owned(),
                false => format!("of {}", origin.text),
            },
            fault: origin.text,
            abbreviated: origin.abbreviated,
        }
    }
}

impl LossCause {
    /// Returns the reason why a packet with this fate is not read in time, if there is one.
    fn of(fate: &Fate, route: Route, probe_timeout: Duration, hosts: &Hosts<'_>) -> Option<Self> {
        let receiver = &hosts[route.to];
        // Half of the timeout remains for the other direction.
        let is_late = fate
            .original
            .is_ok_and(|flight| flight.travel_time > probe_timeout / 2);
        if receiver.node().is_none() {
            Some(Self::NoProcess)
        } else if let Some(cause) = Self::unread(receiver, Activity::Receiver) {
            Some(cause)
        } else if fate.cause().is_some() && fate.duplicate.is_none() {
            fate.cause()
        } else if is_late {
            Some(Self::Late)
        } else if receiver.is_slow() || hosts[route.from].is_slow() {
            Some(Self::Slow)
        } else {
            None
        }
    }

    /// Returns the reason why the process of a host does not read what `reader` takes.
    pub(super) fn unread(host: &Host, reader: Activity) -> Option<Self> {
        if !host.runs() {
            return Some(Self::Paused);
        }
        host.is_closed(reader).then_some(Self::Stalled(reader))
    }

    const fn outcome(self) -> &'static str {
        match self {
            Self::Cut | Self::Unplugged | Self::Dropped(_) | Self::Unmapped => "was lost",
            Self::Damaged(_) => "was damaged",
            Self::Late | Self::Slow => "was delayed",
            Self::NoProcess => "got no reply",
            Self::Paused | Self::Stalled(_) => "was not read",
        }
    }

    /// Returns the step that has caused it at `at`, or else the part of the scenario that has.
    fn origin(self, scenario: &Scenario, at: Time, route: Route) -> Origin {
        if let Some(step) = self.step(scenario, at, route) {
            let [text, abbreviated] = step.as_cause.get_or_init(|| {
                [words::short_verb, words::abbreviated_verb]
                    .map(|words| format!("{} (line {})", words(scenario, &step.verb), step.line))
            });
            return Origin {
                since: step.at,
                text: text.clone(),
                abbreviated: abbreviated.clone(),
                is_shutdown: false,
            };
        }
        let text = match self {
            Self::Dropped(property) | Self::Damaged(property) => format!("{property} in [link]"),
            Self::Late => "delays in [link]".to_owned(),
            Self::Unmapped => format!("nat of {}", scenario.name(route.to)),
            Self::NoProcess => "it shut down, or was never started".to_owned(),
            Self::Cut | Self::Unplugged | Self::Paused | Self::Stalled(_) | Self::Slow => {
                "not caused by a step".to_owned()
            }
        };
        Origin {
            since: Time::ZERO,
            abbreviated: text.clone(),
            text,
            is_shutdown: self == Self::NoProcess,
        }
    }

    /// Returns the fault that has caused it at `at`.
    pub(super) fn text(self, scenario: &Scenario, at: Time, route: Route) -> String {
        self.origin(scenario, at, route).text
    }

    /// Returns the last step up to `at` that can have caused it.
    fn step(self, scenario: &Scenario, at: Time, route: Route) -> Option<&Step> {
        let past = &scenario.steps[..scenario.steps.partition_point(|step| step.at <= at)];
        let is_cause = |step: &&Step| {
            step.verb
                .with_parts()
                .any(|verb| self.is_caused_by(verb, route))
        };
        // A process is ended by the first such step after its start. Later ones find none.
        if self == Self::NoProcess {
            let starts = |verb: &Verb| matches!(verb, Verb::Restart { nodes, .. } if nodes.contains(&route.to));
            let last_start = past
                .iter()
                .rposition(|step| step.verb.with_parts().any(starts));
            let since_start = &past[last_start.map_or(0, |index| index + 1)..];
            if let Some(end) = since_start.iter().find(is_cause) {
                return Some(end);
            }
        }
        past.iter().rfind(is_cause)
    }

    fn is_caused_by(self, verb: &Verb, route: Route) -> bool {
        let has_either_end =
            |nodes: &[HostId]| nodes.contains(&route.from) || nodes.contains(&route.to);
        match (self, verb) {
            (Self::Cut, Verb::Cut { groups, .. }) => {
                let group_of = |host| groups.iter().position(|group| group.contains(&host));
                match (group_of(route.from), group_of(route.to)) {
                    (Some(one), Some(other)) => one != other,
                    _ => false,
                }
            }
            (Self::Cut, Verb::CutOneWay { from, to }) => {
                from.contains(&route.from) && to.contains(&route.to)
            }
            (Self::Unplugged, Verb::Unplug(nodes))
            | (Self::Slow, Verb::Cpu { nodes, by: Some(_) }) => has_either_end(nodes),
            (Self::Dropped(property) | Self::Damaged(property), Verb::Link(rule)) => {
                rule.covers(route) && rule.properties().any(|changed| changed == property)
            }
            (Self::Late, Verb::Link(rule)) => {
                let delays = rule.delay.is_some()
                    || rule.reorder_delay.is_some()
                    || rule.reorder.is_some_and(Chance::is_possible)
                    || rule.clog.is_some_and(|interval| !interval.is_zero());
                rule.covers(route) && delays
            }
            (Self::Paused, Verb::Pause(nodes)) => nodes.contains(&route.to),
            (Self::Stalled(reader), Verb::Stall { nodes, activities }) => {
                nodes.contains(&route.to) && activities.contains(&reader)
            }
            (Self::NoProcess, _) => verb.ends_process(route.to),
            _ => false,
        }
    }
}
