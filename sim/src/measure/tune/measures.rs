//! The measurements of `sim tune`, which predicts how an agent configuration behaves. Each
//! simulates a cluster of its own and fills only its fields of [`Findings`]. `mod.rs` adds them up.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::internal::scale::push_pull_interval;
use villein_core::internal::time::scaled;
use villein_core::{Command, MemberEventKind, Status, Time};

use super::{Detection, Findings};
use crate::draw::{Draw, Purpose};
use crate::scenario::{HostId, Scenario};
use crate::units::{SECOND, millis};
use crate::world::hosts::Down;
use crate::world::{Invocation, Meter, World};

/// Time between the forming of the cluster and the measurement.
const QUIET: Duration = Duration::from_secs(10);
/// Crashes in each cluster. Smaller clusters have one for every three members, and at least one.
const CRASHES: usize = 8;
/// Maximum time for the detection of a crash.
const NOTICED_BY: Duration = Duration::from_secs(600);
/// Time for which an idle cluster is observed.
const WATCHED: Duration = Duration::from_hours(1);
/// Length of a partition.
const PARTED: Duration = Duration::from_secs(60);
/// Maximum time for the recovery from a partition.
const HEALED_BY: Duration = Duration::from_secs(1_200);
/// Number of single events whose spread is measured.
const SINGLE: u64 = 20;
/// Time between two single events.
const APART: Duration = Duration::from_secs(10);
/// Time for which events are sent at one rate.
const SENDING: Duration = Duration::from_secs(10);
/// Maximum event rate that is tried, per second.
pub(super) const RATE_MAX: u64 = 4_096;

/// The cluster of a measurement.
pub struct Cluster<'a> {
    pub scenario: &'a Scenario,
    pub seed: u64,
    /// Cancels the measurement after Ctrl-C.
    pub tick: &'a dyn Fn(Time),
}

impl Cluster<'_> {
    pub fn settled(&self) -> World<'_> {
        World::settled_with(self.scenario, self.seed, QUIET, self.tick)
    }
}

pub type Measure = fn(&Cluster<'_>) -> Findings;

/// All measurements.
pub const ALL: [Measure; 6] = [kills, losses, quiet, spread, capacity, partition];

fn kills(cluster: &Cluster<'_>) -> Findings {
    Findings {
        killed: crashes(cluster, Down::Process),
        ..Findings::default()
    }
}

fn losses(cluster: &Cluster<'_>) -> Findings {
    Findings {
        lost: crashes(cluster, Down::Power),
        ..Findings::default()
    }
}

/// Measures detection times: members crash one after the other.
fn crashes(cluster: &Cluster<'_>, down: Down) -> Detection {
    let mut world = cluster.settled();
    let mut draw = Draw::new(cluster.seed, Purpose::RandomScenario);
    let mut found = Detection::default();
    for _ in 0..(cluster.scenario.nodes.len() / 3).clamp(1, CRASHES) {
        let running = world.hosts.started();
        let victim = draw.one_of(&running);
        let begun = world.now();
        let name = world.hosts[victim].name().clone();
        // A member that already lists the victim as failed does not report it again.
        let lists_it = |host: &HostId| {
            let member = world.hosts[*host]
                .node()
                .and_then(|node| node.member(&name));
            *host != victim && member.is_some_and(|member| member.info.status == Status::Alive)
        };
        let wanted = running.iter().filter(|host| lists_it(host)).count();
        world.observer.measure(Meter::default());
        world.stop(victim, down);
        let mut reports: BTreeMap<HostId, u64> = BTreeMap::new();
        while reports.len() < wanted && world.now() < begun + NOTICED_BY {
            world.run_for(SECOND);
            for report in world.observer.measure(Meter::default()).member_events {
                if report.kind == MemberEventKind::Failed && report.member == name {
                    reports
                        .entry(report.by)
                        .or_insert_with(|| millis(report.at.since(begun)));
                }
            }
        }
        found.first_ms.extend(reports.values().min());
        if reports.len() < wanted {
            found.unnoticed += 1;
        } else {
            found.last_ms.extend(reports.values().max());
        }
    }
    found
}

/// Measures false failures and traffic in an idle cluster.
fn quiet(cluster: &Cluster<'_>) -> Findings {
    let mut world = cluster.settled();
    let packets = world.network.faults().packets;
    let billed = world.network.traffic.total;
    world.run_for(WATCHED);
    let meter = world.observer.meter();
    Findings {
        node_seconds: WATCHED.as_secs() * cluster.scenario.nodes.len() as u64,
        false_failures: meter.reports(MemberEventKind::Failed).count() as u64,
        packets: world.network.faults().packets - packets + meter.frames,
        bytes: meter.bytes,
        billed_bytes: world.network.traffic.total - billed,
        ..Findings::default()
    }
}

/// Measures the spread of single events.
fn spread(cluster: &Cluster<'_>) -> Findings {
    let mut world = cluster.settled();
    let mut found = Findings::default();
    for number in 0..SINGLE {
        let begun = world.now();
        world.observer.measure(Meter::default());
        send_event(&mut world, HostId(0), number);
        world.run_until(begun + APART);
        let deliveries = world.observer.measure(Meter::default()).deliveries;
        // The sender delivers its event at once. Deliveries with another Lamport time belong to an
        // earlier event.
        let own = deliveries
            .iter()
            .find(|delivery| delivery.host == HostId(0));
        let times: Vec<u64> = deliveries
            .iter()
            .filter(|delivery| own.is_some_and(|own| own.ltime == delivery.ltime))
            .map(|delivery| millis(delivery.at.since(begun)))
            .collect();
        if times.len() == cluster.scenario.nodes.len() {
            found.spread_ms.extend(times.iter().max());
        } else {
            found.late += 1;
        }
    }
    found
}

/// Finds the highest rate at which one node's events all reach every node. Most configurations
/// sustain the maximum. Otherwise it doubles the rate until an event is lost, and then bisects.
fn capacity(cluster: &Cluster<'_>) -> Findings {
    // HashiCorp's agents carry far less, and the trial would take longer than the search.
    let tries_max = !cluster.scenario.has_model();
    let mut good = if tries_max && sustains(cluster, RATE_MAX) {
        RATE_MAX
    } else {
        0
    };
    let mut bad = None;
    let mut rate = 4;
    while good < RATE_MAX {
        if (rate < RATE_MAX || !tries_max) && sustains(cluster, rate) {
            good = rate;
        } else {
            bad = Some(rate);
        }
        rate = match bad {
            None => (good * 2).min(RATE_MAX),
            // Stops when the limits are within 10 percent.
            Some(bad) if bad - good <= good / 10 + 1 => break,
            Some(bad) => good.midpoint(bad),
        };
    }
    Findings {
        capacity: vec![good],
        ..Findings::default()
    }
}

/// Returns `true` if all events of one node at this rate reach every node.
fn sustains(cluster: &Cluster<'_>, rate: u64) -> bool {
    let mut world = cluster.settled();
    let begun = world.now();
    let count = rate * SENDING.as_secs();
    for number in 0..count {
        world.run_until(begun + scaled(SECOND, number, rate));
        send_event(&mut world, HostId(0), number);
    }
    // Events that gossip has missed arrive with the next push/pull (protocol.md 5.3).
    let swim = &cluster.scenario.nodes[0].swim;
    let exchange = push_pull_interval(swim.push_pull_interval, cluster.scenario.nodes.len() as u64);
    let end = begun + SENDING + 2 * exchange;
    let wanted = count * cluster.scenario.nodes.len() as u64;
    let has_all = |world: &World<'_>| world.observer.meter().deliveries.len() as u64 == wanted;
    while world.now() < end && !has_all(&world) {
        world.run_until(end.min(world.now() + SECOND));
    }
    has_all(&world)
}

/// Measures how long the cluster takes to heal after a partition into halves.
fn partition(cluster: &Cluster<'_>) -> Findings {
    let mut world = cluster.settled();
    let hosts: Vec<HostId> = cluster.scenario.hosts().collect();
    let (one, other) = hosts.split_at(hosts.len() / 2);
    world.partition(&[one.to_vec(), other.to_vec()], false);
    world.run_for(PARTED);
    world.network.links.heal_all();
    let begun = world.now();
    while world.now() < begun + HEALED_BY {
        world.run_for(SECOND / 10);
        if world.state().is_whole() {
            return Findings {
                heal_ms: vec![millis(world.now().since(begun))],
                ..Findings::default()
            };
        }
    }
    Findings {
        unhealed: 1,
        ..Findings::default()
    }
}

fn send_event(world: &mut World<'_>, host: HostId, number: u64) {
    let name = format!("event-{number}").into_bytes().into();
    let command = Command::UserEvent {
        name,
        payload: b"payload".as_slice().into(),
        coalesce: false,
    };
    world.command(host, Invocation::new("", command));
}
