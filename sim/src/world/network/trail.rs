//! Explains a suspicion or a failure report: which ping or ack was missed, and which step of the
//! scenario caused that.
//!
//! When a node reports a member, the packet that led to it is long gone. So the trail keeps the last
//! miss of each pair of hosts, with the [`LossCause`] that the network knew at the time. The step is
//! looked up only when a report needs it. Times are those of the scenario.
//!
//! On a lossy network, some packet is always lost by chance. So misses with a *certain* cause, such
//! as a cut or a missing key, are kept apart, and are preferred.

use std::collections::BTreeMap;

use villein_core::{Activity, Name, Time};

use super::capture;
use super::links::Fate;
use super::uplinks::Bottleneck;
use crate::describe::words;
use crate::results::cause::{FailureCause, Probe, Sniffer};
use crate::scenario::{HostId, LinkProperty, LinkRule, Route, Scenario, Step, Verb};
use crate::units::{Chance, TimeExt};
use crate::world::hosts::{Agent, Host, Hosts};

/// Number of probe intervals before a suspicion in which a missed packet can explain it. A node
/// with the worst health score stretches a probe to eight.
const INTERVALS: u32 = 10;

/// Number of probe intervals within which a member refutes a suspicion once its fault has ended.
const RECOVERY_INTERVALS: u32 = 2;

/// The last misses.
pub(super) struct Trail {
    certain: Misses,
    by_chance: Misses,
    sniffer: Sniffer,
}

/// By the probed host and the probing host, so that all misses about one member are adjacent.
type Misses = BTreeMap<(HostId, HostId), Miss>;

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
    /// The same, mostly because it waits in this queue.
    LongQueue(Bottleneck),
    /// This queue has dropped it.
    FullQueue(Bottleneck),
    NoProcess,
    Paused,
    /// The activity that reads it is stalled.
    Stalled(Activity),
    /// One of the two hosts has a slow processor.
    Slow,
    /// A gateway has not let it in.
    Unmapped,
    /// One of the two hosts has left the address that it has.
    Moved,
    /// The receiver cannot read it.
    Rejected(Incompatibility),
}

/// The setting in which a sender and a receiver differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Incompatibility {
    Label,
    Key,
    Encoding,
}

impl Incompatibility {
    /// Returns why a receiver rejects an intact datagram, if it does.
    fn of(sender: &Agent, receiver: &Agent, bytes: &[u8]) -> Option<Self> {
        let mismatch = Self::in_settings(sender, receiver)?;
        // Some settings make a node accept it anyway.
        let is_rejected =
            capture::datagram(capture::Reader::Receiver(Some(receiver)), bytes).is_err();
        is_rejected.then_some(mismatch)
    }

    fn in_settings(sender: &Agent, receiver: &Agent) -> Option<Self> {
        if sender.config().label != receiver.config().label {
            Some(Self::Label)
        } else if !receiver.has_key_of(sender) {
            Some(Self::Key)
        } else {
            (sender.config().wire != receiver.config().wire).then_some(Self::Encoding)
        }
    }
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
            certain: Misses::new(),
            by_chance: Misses::new(),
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
        let Some(cause) = LossCause::of(fate, route, bytes, sender, hosts) else {
            return;
        };
        let keys = hosts[route.from].sending_keys();
        let Some(probe) = self.sniffer.probe(keys, &config.label, bytes) else {
            return;
        };
        let is_ack = matches!(probe, Probe::Ack(_));
        let ping = if is_ack { route.reversed() } else { route };
        let barrier = fate
            .cause()
            .filter(|cause| matches!(cause, LossCause::Cut | LossCause::Unplugged));
        let misses = if cause.is_certain() {
            &mut self.certain
        } else {
            &mut self.by_chance
        };
        misses.insert(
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

    /// Explains why the node on `host` suspects or reports a member.
    pub(super) fn explain(
        &self,
        scenario: &Scenario,
        now: Time,
        hosts: &Hosts<'_>,
        host: HostId,
        member: &Name,
    ) -> Option<FailureCause> {
        let node = hosts[host].node()?;
        let addr = node.member(member)?.info.addr.socket_addr();
        let Some(target) = scenario.host_with(addr) else {
            if !scenario
                .nodes
                .iter()
                .any(|node| node.advertise == Some(addr))
            {
                return None;
            }
            let from = scenario.name(host);
            let packet = format!("the pings from {from} to {member} reached no host");
            return Some(FailureCause {
                summary: format!("{member} advertises {addr}"),
                ..FailureCause::new(now, packet, Time::ZERO, format!("it advertises {addr}"))
            });
        };
        let mut age_max = node.config().swim.probe_interval * INTERVALS;
        // A report comes a whole suspicion after the miss.
        if let Some(failure) = node.failure(member)
            && failure.age < age_max
        {
            age_max += failure.suspected;
        }
        let since = now.earlier_by(age_max);
        // A move explains only the failure at the address that the host has left.
        let has_followed = hosts.addr(target) == addr;
        let is_relevant =
            |miss: &&Miss| miss.at >= since && !(has_followed && miss.cause == LossCause::Moved);
        let miss = self.miss(scenario, hosts, [host, target], is_relevant)?;
        Some(miss.cause(scenario))
    }

    /// Returns the relevant miss that best explains why `host` doubts `target`. Without one of
    /// its own, the host has believed another member, so the latest miss of any host counts.
    fn miss(
        &self,
        scenario: &Scenario,
        hosts: &Hosts<'_>,
        [host, target]: [HostId; 2],
        is_relevant: impl Fn(&&Miss) -> bool + Copy,
    ) -> Option<&Miss> {
        let own = |misses| Misses::get(misses, &(target, host)).filter(is_relevant);
        let latest = |misses| {
            let of_all = Misses::range(misses, (target, HostId(0))..=(target, HostId(u32::MAX)));
            let recent = of_all.map(|(_, miss)| miss).filter(is_relevant);
            recent.max_by_key(|miss| miss.at)
        };
        let Some(last_chance) = latest(&self.by_chance) else {
            return own(&self.certain).or_else(|| latest(&self.certain));
        };
        // A member that is still missed well after the end of a fault has had time to refute that.
        let interval = scenario.nodes[host.index()].swim.probe_interval;
        let recovered_at = last_chance.at.earlier_by(interval * RECOVERY_INTERVALS);
        let lasts = |miss: &&Miss| !miss.has_ended(scenario, hosts, recovered_at);
        let applies = |miss: &&Miss| miss.applies_to(scenario, hosts, host);
        let of_others = || latest(&self.certain).filter(lasts);
        own(&self.certain)
            .filter(lasts)
            .or_else(|| of_others().filter(applies))
            .or_else(|| own(&self.by_chance))
            .or_else(|| Some(last_chance).filter(applies))
            .or_else(of_others)
            .or(Some(last_chance))
    }
}

impl Miss {
    /// Returns `true` if its fault has ended by this time.
    fn has_ended(&self, scenario: &Scenario, hosts: &Hosts<'_>, by: Time) -> bool {
        // A rolling restart, a handler or a supervisor starts a process without a step of that time.
        if self.cause == LossCause::NoProcess {
            return self.at < by && hosts[self.route.to].node().is_some();
        }
        let steps = &scenario.steps;
        let later = &steps[steps.partition_point(|step| step.at <= self.at)..];
        let later = later.iter().take_while(|step| step.at <= by);
        later
            .flat_map(|step| step.verb.with_parts())
            .any(|verb| self.cause.is_ended_by(verb, self.route))
    }

    /// Returns `true` if the same fault would have stopped the packet if `prober` had probed.
    fn applies_to(&self, scenario: &Scenario, hosts: &Hosts<'_>, prober: HostId) -> bool {
        let route = if self.is_ack {
            Route::new(self.route.from, prober)
        } else {
            Route::new(prober, self.route.to)
        };
        let line = |route| self.cause.step(scenario, self.at, route).map(|it| it.line);
        match self.cause {
            LossCause::Rejected(mismatch) => {
                let ends = hosts[route.from].node().zip(hosts[route.to].node());
                ends.is_some_and(|(from, to)| {
                    Incompatibility::in_settings(from, to) == Some(mismatch)
                })
            }
            cause => match [line(self.route), line(route)] {
                // Without a step, it comes from the receiving host, or from the links at the start.
                [None, None] if matches!(cause, LossCause::NoProcess | LossCause::Unmapped) => {
                    route.to == self.route.to
                }
                [None, None] => {
                    let mut rules = scenario.rules.iter();
                    rules.all(|rule| rule.covers(route) == rule.covers(self.route))
                }
                [theirs, own] => theirs == own,
            },
        }
    }

    fn cause(&self, scenario: &Scenario) -> FailureCause {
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
        FailureCause {
            at: self.at,
            packet: format!("the {kind} from {from} to {to} {}", cause.outcome()),
            since: origin.since,
            summary: match origin.is_shutdown {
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
    fn of(
        fate: &Fate,
        route: Route,
        bytes: &[u8],
        sender: &Agent,
        hosts: &Hosts<'_>,
    ) -> Option<Self> {
        let receiver = &hosts[route.to];
        let Some(node) = receiver.node() else {
            return Some(Self::NoProcess);
        };
        let lost = fate.cause().filter(|_| fate.duplicate.is_none());
        let probe_timeout = sender.config().swim.probe_timeout;
        // Half of the timeout remains for the other direction.
        let flight = fate.original.ok();
        let late = flight.filter(|flight| flight.travel_time > probe_timeout / 2);
        if let Some(cause) = Self::unread(receiver, Activity::Receiver) {
            Some(cause)
        } else if lost.is_some_and(Self::is_certain) {
            lost
        } else if let Some(mismatch) = Incompatibility::of(sender, node, bytes) {
            Some(Self::Rejected(mismatch))
        } else if lost.is_some() {
            lost
        } else if let Some(flight) = late {
            Some(flight.held_in.map_or(Self::Late, Self::LongQueue))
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

    /// Returns `false` if the next packet of this kind may well arrive in time.
    const fn is_certain(self) -> bool {
        !matches!(
            self,
            Self::Dropped(LinkProperty::Loss)
                | Self::Damaged(_)
                | Self::Late
                | Self::LongQueue(_)
                | Self::FullQueue(_)
                | Self::Slow
        )
    }

    const fn outcome(self) -> &'static str {
        match self {
            Self::Cut
            | Self::Unplugged
            | Self::Dropped(_)
            | Self::FullQueue(_)
            | Self::Unmapped
            | Self::Moved => "was lost",
            Self::Rejected(_) => "was rejected",
            Self::Damaged(_) => "was damaged",
            Self::Late | Self::LongQueue(_) | Self::Slow => "was delayed",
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
            Self::LongQueue(queue) => return queue_origin(scenario, at, queue, "long"),
            Self::FullQueue(queue) => return queue_origin(scenario, at, queue, "full"),
            Self::Unmapped => format!("nat of {}", scenario.name(route.to)),
            Self::NoProcess => "it shut down, or was never started".to_owned(),
            Self::Rejected(Incompatibility::Label) => "different labels".to_owned(),
            Self::Rejected(Incompatibility::Key) => "different keys".to_owned(),
            Self::Rejected(Incompatibility::Encoding) => "different encodings (wire)".to_owned(),
            Self::Moved => "an address that the host has yet to move to".to_owned(),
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

    /// Returns the step up to `at` that has caused it.
    fn step(self, scenario: &Scenario, at: Time, route: Route) -> Option<&Step> {
        let past = &scenario.steps[..scenario.steps.partition_point(|step| step.at <= at)];
        let is_cause = |step: &&Step| {
            step.verb
                .with_parts()
                .any(|verb| self.is_caused_by(verb, route))
        };
        match self {
            Self::Dropped(_) | Self::Damaged(_) | Self::Late => {
                link_changes(scenario, past, route).filter(is_cause).last()
            }
            Self::Unplugged => [route.from, route.to]
                .into_iter()
                .filter_map(|host| self.beginning(past, Route::new(host, host)))
                .min_by_key(|step| step.at),
            // A rolling restart both ends and starts processes, and so leaves no later step.
            Self::Cut | Self::Paused | Self::Stalled(_) | Self::NoProcess => self
                .beginning(past, route)
                .or_else(|| past.iter().rfind(is_cause)),
            Self::Slow | Self::Moved | Self::Unmapped | Self::Rejected(_) => {
                past.iter().rfind(is_cause)
            }
            // The traffic fills a queue, and no single step.
            Self::LongQueue(_) | Self::FullQueue(_) => None,
        }
    }

    /// Returns the step that has begun a lasting fault. Later ones have found it in effect.
    fn beginning(self, past: &[Step], route: Route) -> Option<&Step> {
        let ends = |step: &Step| step.verb.with_parts().any(|it| self.is_ended_by(it, route));
        let since_end = &past[past.iter().rposition(ends).map_or(0, |index| index + 1)..];
        since_end.iter().find(|step| {
            let mut parts = step.verb.with_parts();
            parts.any(|verb| self.is_caused_by(verb, route))
        })
    }

    fn is_caused_by(self, verb: &Verb, route: Route) -> bool {
        if self == Self::NoProcess {
            return verb.ends_process(route.to);
        }
        match verb {
            Verb::Cut { groups, .. } => self == Self::Cut && is_across(groups, route),
            Verb::CutOneWay { from, to } => {
                self == Self::Cut && from.contains(&route.from) && to.contains(&route.to)
            }
            Verb::Unplug(nodes) => self == Self::Unplugged && has_either_end(nodes, route),
            Verb::Move { nodes, .. } => self == Self::Moved && has_either_end(nodes, route),
            Verb::Cpu { nodes, by } => {
                self == Self::Slow && by.is_some() && has_either_end(nodes, route)
            }
            Verb::Link(rule) => self.is_set_by(rule) && rule.covers(route),
            Verb::Pause(nodes) => self == Self::Paused && nodes.contains(&route.to),
            Verb::Stall { nodes, activities } => {
                self.is_stall_of(activities) && nodes.contains(&route.to)
            }
            Verb::Heal(_)
            | Verb::Crash { .. }
            | Verb::Restart { .. }
            | Verb::Rolling(_)
            | Verb::Ask { .. }
            | Verb::WallClock { .. }
            | Verb::Resume(_)
            | Verb::Command { .. }
            | Verb::Leave { .. }
            | Verb::Event { .. }
            | Verb::Run { .. }
            | Verb::Key { .. }
            | Verb::Plug(_)
            | Verb::Disk { .. }
            | Verb::Clock { .. }
            | Verb::Forge { .. }
            | Verb::Uplink(_)
            | Verb::Dns(_)
            | Verb::Unstall { .. } => false,
        }
    }

    /// Returns `true` if a step can end this fault. If it has not, later packets show that.
    fn is_ended_by(self, verb: &Verb, route: Route) -> bool {
        match verb {
            Verb::Heal(None) => self == Self::Cut,
            Verb::Heal(Some(groups)) => self == Self::Cut && is_across(groups, route),
            Verb::Link(_) => matches!(self, Self::Dropped(_)) && self.is_caused_by(verb, route),
            Verb::Key { .. } => matches!(self, Self::Rejected(_)),
            Verb::Plug(nodes) => self == Self::Unplugged && has_either_end(nodes, route),
            Verb::Resume(nodes) => self == Self::Paused && nodes.contains(&route.to),
            Verb::Restart { nodes, .. } => match self {
                Self::Rejected(_) => has_either_end(nodes, route),
                Self::NoProcess | Self::Paused | Self::Stalled(_) => nodes.contains(&route.to),
                _ => false,
            },
            Verb::Unstall { nodes, activities } => {
                self.is_stall_of(activities) && nodes.contains(&route.to)
            }
            Verb::Cut { .. }
            | Verb::CutOneWay { .. }
            | Verb::Crash { .. }
            | Verb::Rolling(_)
            | Verb::Move { .. }
            | Verb::Ask { .. }
            | Verb::Cpu { .. }
            | Verb::WallClock { .. }
            | Verb::Pause(_)
            | Verb::Command { .. }
            | Verb::Leave { .. }
            | Verb::Event { .. }
            | Verb::Run { .. }
            | Verb::Unplug(_)
            | Verb::Disk { .. }
            | Verb::Clock { .. }
            | Verb::Forge { .. }
            | Verb::Uplink(_)
            | Verb::Dns(_)
            | Verb::Stall { .. } => false,
        }
    }

    fn is_set_by(self, rule: &LinkRule) -> bool {
        match self {
            Self::Dropped(property) | Self::Damaged(property) => {
                rule.properties().any(|changed| changed == property)
            }
            Self::Late => {
                rule.delay.is_some()
                    || rule.reorder_delay.is_some()
                    || rule.reorder.is_some_and(Chance::is_possible)
                    || rule.clog.is_some_and(|interval| !interval.is_zero())
            }
            _ => false,
        }
    }

    fn is_stall_of(self, activities: &[Activity]) -> bool {
        matches!(self, Self::Stalled(reader) if activities.contains(&reader))
    }
}

/// Describes a queue that is `long` or `full`, with the last rule up to `at` about its uplink.
fn queue_origin(scenario: &Scenario, at: Time, queue: Bottleneck, state: &str) -> Origin {
    let initial = scenario.uplinks.iter().map(|rule| (Time::ZERO, rule));
    let past = scenario.steps.iter().take_while(|step| step.at <= at);
    let stepped = past.filter_map(|step| match &step.verb {
        Verb::Uplink(rule) => Some((step.at, rule)),
        _ => None,
    });
    let rules = initial.chain(stepped);
    let last = rules
        .filter(|(_, it)| it.nodes.contains(&queue.host))
        .last();
    let (since, rule) = last.expect("a rule has created the uplink");
    let nodes = rule.groups().find(|it| it.contains(&queue.host));
    let text = format!(
        "the {state} {} queue of {} (line {})",
        queue.direction,
        words::hosts_or_count(scenario, nodes.unwrap_or_default()),
        rule.line
    );
    Origin {
        since,
        abbreviated: text.clone(),
        text,
        is_shutdown: false,
    }
}

fn has_either_end(nodes: &[HostId], route: Route) -> bool {
    nodes.contains(&route.from) || nodes.contains(&route.to)
}

/// Returns `true` if a route leads from one group to another.
fn is_across(groups: &[Vec<HostId>], route: Route) -> bool {
    let group_of = |host| groups.iter().position(|group| group.contains(&host));
    match (group_of(route.from), group_of(route.to)) {
        (Some(one), Some(other)) => one != other,
        _ => false,
    }
}

/// Returns the steps that have changed the properties of a route.
fn link_changes<'s>(
    scenario: &Scenario,
    steps: &'s [Step],
    route: Route,
) -> impl Iterator<Item = &'s Step> + use<'s> {
    let mut link = scenario.link;
    for rule in scenario.rules.iter().filter(|rule| rule.covers(route)) {
        rule.apply(&mut link);
    }
    steps.iter().filter(move |step| {
        let before = link;
        if let Verb::Link(rule) = &step.verb
            && rule.covers(route)
        {
            rule.apply(&mut link);
        }
        link != before
    })
}
