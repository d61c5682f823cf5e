//! One run of `sim experiment recovery`: a cluster forms, settles, and suffers one failure, such as
//! a crash or a partition. The run measures how long the members take to notice or to recover, and
//! counts their failure reports. `mod.rs` repeats the runs and prints a table for each kind of
//! failure, a *part*.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use villein_core::{JoinTarget, MemberEventKind, Name, Status, Time};

use crate::draw::{Draw, Purpose};
use crate::scenario::{HostId, Scenario, addr};
use crate::units::{SECOND, millis};
use crate::world::hosts::{Agent, Down};
use crate::world::{Meter, World};

/// Time between the forming of the cluster and the failure.
const SETTLE: Duration = Duration::from_secs(15);
/// Time for which false reports are counted after a disturbance has ended.
const AFTERMATH: Duration = Duration::from_secs(120);
/// Length of a partition: a minute, and up to one reconnect interval more. Members that notice the
/// partition together also retry the other side together. After a fixed length, the next attempt
/// would always be the same time away.
const PARTITION_MIN: Duration = Duration::from_secs(60);
const PARTITION_SPREAD: Duration = Duration::from_secs(30);
/// Longest time that a run waits for the cluster to recover.
pub(super) const LIMIT: Duration = Duration::from_secs(600);
/// Interval at which member lists are checked, and so the resolution of the measured times.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The result of one run, in the order of the part's headings.
#[derive(Debug, Default)]
pub(super) struct Sample {
    /// Times in milliseconds; `None`: not within [`LIMIT`].
    pub(super) times_ms: Vec<Option<u64>>,
    pub(super) counts: Vec<u64>,
}

impl Sample {
    fn new(times_ms: &[Option<u64>], counts: &[u64]) -> Self {
        Self {
            times_ms: times_ms.to_vec(),
            counts: counts.to_vec(),
        }
    }
}

/// Causes a failure and measures its effects.
pub(super) type Measure = fn(&mut Cluster<'_>) -> Sample;

/// A settled cluster, and one member of it that the failure may hit.
pub(super) struct Cluster<'a> {
    world: World<'a>,
    draw: Draw,
    members: Vec<HostId>,
    names: BTreeMap<Name, HostId>,
    victim: HostId,
    /// A host without a process.
    spare: HostId,
}

/// Runs one measurement on a cluster of its own.
pub(super) fn play(nodes: u32, mixed: bool, seed: u64, measure: Measure) -> Sample {
    let mut draw = Draw::new(seed, Purpose::RandomScenario);
    let members: Vec<HostId> = (0..nodes).map(HostId).collect();
    let victim = draw.one_of(&members);
    let scenario = scenario(nodes, mixed, victim);
    // The failure must not always hit the same point of the probe interval.
    let world = World::settled(&scenario, seed, SETTLE + draw.duration_below(SECOND));
    measure(&mut Cluster {
        world,
        draw,
        members,
        names: scenario.places(),
        victim,
        spare: HostId(nodes),
    })
}

/// The cluster and one spare host. In a mixed cluster every second member behaves like a HashiCorp
/// agent, and the spare host like the victim, because it may replace it.
fn scenario(nodes: u32, mixed: bool, victim: HostId) -> Scenario {
    let count = nodes + 1;
    let mut text = format!(
        "[run]\nuntil = \"1h\"\n[cluster]\ncount = {count}\nprofile = \"lan\"\nstart = \"joined\"\n\
         compress = false\nany_address = false\nconfig = {{ coalesce = false }}\n\
         [link]\ndelay = \"0.2ms..2ms\"\n[[node]]\nname = \"n{count}\"\ndown = true\n"
    );
    let is_upstream = |host: u32| mixed && host % 2 == 1;
    for host in (0..nodes)
        .filter(|&host| is_upstream(host))
        .chain(is_upstream(victim.0).then_some(nodes))
    {
        let _ = writeln!(
            text,
            "[[node]]\nname = \"n{}\"\nlike = \"serf-0.9\"",
            host + 1
        );
    }
    Scenario::generated(&text)
}

impl Cluster<'_> {
    /// One member crashes.
    pub(super) fn kill(&mut self, down: Down) -> Sample {
        let begun = self.world.now();
        let name = self.world.hosts[self.victim].name().clone();
        self.world.stop(self.victim, down);
        let has_reported = |node: &Agent| node.status(&name) == Status::Failed;
        let all = self.wait(|world| world.hosts.nodes().all(has_reported));
        let first = self
            .reports(MemberEventKind::Failed)
            .find(|report| report.about == self.victim);
        let first = first.map(|report| millis(report.at.since(begun)));
        Sample::new(&[first, all], &[])
    }

    /// One member crashes and starts again on the same address after some time.
    pub(super) fn restart(&mut self, after: Duration) -> Sample {
        self.world.stop(self.victim, Down::Process);
        self.world.run_for(after);
        self.start(self.victim);
        self.world.run_for(AFTERMATH);
        Sample::new(&[], &[self.failures(|_| true)])
    }

    /// The cluster is cut into halves.
    pub(super) fn heal(&mut self) -> Sample {
        let half = HostId(self.spare.0 / 2);
        self.partition(|host| host < half);
        self.world.observer.measure(Meter::default());
        let begun = self.world.now();
        let all = self.wait(|world| world.state().is_whole());
        self.world.run_until(begun + AFTERMATH);
        let first = self
            .reports(MemberEventKind::Join)
            .find(|report| (report.by < half) != (report.about < half));
        let late = self.failures(|report| report.at < begun + AFTERMATH);
        let first = first.map(|report| millis(report.at.since(begun)));
        Sample::new(&[first, all], &[late])
    }

    /// One member's host is lost, and another host takes its name a second later.
    pub(super) fn replace(&mut self) -> Sample {
        let spare = self.spare;
        let name = self.world.hosts[self.victim].name().clone();
        self.world.stop(self.victim, Down::Power);
        self.world.run_for(SECOND);
        self.world.hosts.rename(spare, name.clone());
        self.start(spare);
        let is_listed = |node: &Agent| {
            let member = node.member(&name);
            member.is_some_and(|member| {
                member.info.status == Status::Alive && member.info.addr.socket_addr() == addr(spare)
            })
        };
        let has_stopped = |world: &World<'_>| world.hosts[spare].node().is_none();
        let all = self.wait(|world| has_stopped(world) || world.hosts.nodes().all(is_listed));
        // Nothing else ends a process here.
        let stopped = has_stopped(&self.world);
        Sample::new(&[all.filter(|_| !stopped)], &[u64::from(stopped)])
    }

    /// One member is cut off for a short time.
    pub(super) fn blip(&mut self, time: Duration) -> Sample {
        let victim = self.victim;
        self.cut_off(|host| host == victim, time);
        self.world.run_for(AFTERMATH);
        let about_it = self.failures(|report| report.about == victim);
        let by_it = self.failures(|report| report.by == victim);
        let others = self.failures(|report| report.about != victim && report.by != victim);
        Sample::new(&[], &[about_it, by_it, others])
    }

    /// A fifth of the members is cut off together.
    pub(super) fn minority(&mut self) -> Sample {
        let fifth = HostId(self.spare.0 / 5);
        self.partition(|host| host < fifth);
        self.world.run_for(AFTERMATH);
        let within = self.failures(|report| report.by >= fifth && report.about >= fifth);
        Sample::new(&[], &[within])
    }

    /// Starts a process with an empty disk that joins a random running member.
    fn start(&mut self, host: HostId) {
        let running = self.world.hosts.started();
        let target = addr(self.draw.one_of(&running)).to_string();
        self.world.erase_disk(host);
        self.world
            .restart(host, Some(&[JoinTarget::from(target.as_str())]));
    }

    /// Separates some members from the others for the length of a partition.
    fn partition(&mut self, is_apart: impl Fn(HostId) -> bool) {
        let time = PARTITION_MIN + self.draw.duration_below(PARTITION_SPREAD);
        self.cut_off(is_apart, time);
    }

    /// Separates some members from the others for some time. Connections between them time out.
    fn cut_off(&mut self, is_apart: impl Fn(HostId) -> bool, time: Duration) {
        let (apart, others): (Vec<HostId>, Vec<HostId>) =
            self.members.iter().partition(|host| is_apart(**host));
        self.world.partition(&[apart, others], false);
        self.world.run_for(time);
        self.world.network.links.heal_all();
    }

    /// Waits until `done`. Returns the milliseconds that it took, or `None` if it exceeds
    /// [`LIMIT`].
    fn wait(&mut self, done: impl Fn(&World<'_>) -> bool) -> Option<u64> {
        let begun = self.world.now();
        while self.world.now() < begun + LIMIT {
            self.world.run_for(POLL_INTERVAL);
            if done(&self.world) {
                return Some(millis(self.world.now().since(begun)));
            }
        }
        None
    }

    /// Member events of a kind since the meter was set, in order.
    fn reports(&self, wanted: MemberEventKind) -> impl Iterator<Item = SeenEvent> {
        let events = self.world.observer.meter().reports(wanted);
        events.filter_map(|report| {
            Some(SeenEvent {
                at: report.at,
                by: report.by,
                about: *self.names.get(&report.member)?,
            })
        })
    }

    fn failures(&self, counted: impl Fn(&SeenEvent) -> bool) -> u64 {
        self.reports(MemberEventKind::Failed)
            .filter(counted)
            .count() as u64
    }
}

/// A member event that one member delivers about another.
struct SeenEvent {
    at: Time,
    by: HostId,
    about: HostId,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Like;

    #[test]
    fn every_second_member_of_a_mixed_cluster_is_a_hashicorp_agent_and_its_replacement_is_one_too()
    {
        for (victim, spare) in [(0, false), (3, true)] {
            let scenario = scenario(5, true, HostId(victim));
            let upstream = scenario.nodes.iter().map(|node| node.like == Like::Serf);
            assert_eq!(
                upstream.collect::<Vec<bool>>(),
                [false, true, false, true, false, spare]
            );
        }
    }
}
