//! One run of the experiments of the Lifeguard paper (`mod.rs`). The cluster forms and settles for
//! 15 s, then an *anomaly* blocks some members for a while. An *interval run* repeats the anomaly
//! and counts false reports. A *threshold run* has only one, and measures how soon the blocked
//! members are reported.
//!
//! # Setup
//!
//! - The cluster has 128 joined nodes with the profile `lan`. Links have a delay of 80 to 140 µs.
//!   Messages are in memberlist's encoding, uncompressed.
//! - An anomaly blocks C members for a duration D.
//! - A threshold run ends when all members list each other as alive again, or at 120 s.
//! - An interval run has pauses of I between its anomalies, and ends at 120 s.
//! - C, D and I have the paper's values. They and the repetition determine the seed, so all rows have
//!   the same anomalies.
//!
//! | `--rows` | Configuration |
//! |---|---|
//! | SWIM | No extension, and a fixed suspicion timeout |
//! | LHA-Probe, LHA-Suspicion, Buddy System | One extension each |
//! | Lifeguard | All three extensions as in the original implementation, with K = 3, α = 5 and β = 6 |
//! | Lifeguard 2,2 to Lifeguard 5,4 | The same with other α and β |
//! | Villein | Lifeguard without late nacks, hearsay confirmations and lost accusations, and with Villein's own rules |
//!
//! | `--model` | A blocked member |
//! |---|---|
//! | `actor-gate` (default, the paper's) | Reads nothing. Each activity, such as probes or gossip, waits at its next packet. Timers continue |
//! | `process-freeze` | Stops completely, including its timers |
//! | `io-gate` | Continues, while its packets are held back in both directions |
//!
//! When the anomaly ends, the member sends the waiting packets. It reads its backlog of at most 2 MiB
//! at 30 µs per packet.
//!
//! # Limits
//!
//! - `--model` affects the results more than any other option (protocol.md 4.7).
//! - In the paper, LHA-Probe alone reduces false positives by 32 %, and the Buddy System alone by 6 %.
//!   The simulation reproduces neither.
//! - With α = 2, more false positives remain than in the paper.
//! - The full experiment can exceed the tolerance for false positives at healthy members. Such reports
//!   are rare, and one wrong verdict that spreads to many members can make up most of their sum.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use villein_core::{MemberEventKind, Time};

use super::{Job, Model, NODES, Sample};
use crate::draw::{Draw, Purpose};
use crate::scenario::{ACTIVITIES, HostId, Scenario};
use crate::units::{SECOND, millis};
use crate::world::World;
use crate::world::hosts::Gate;

/// Time between the forming of the cluster and the first anomaly.
const QUIET: Duration = Duration::from_secs(15);
/// Length of a run. An interval run continues to the end of the current anomaly; a threshold run
/// ends earlier if the cluster has recovered.
const LENGTH: Duration = Duration::from_secs(120);

/// Returns the cluster of the paper: 128 agents on one machine, and one probe per second with a
/// timeout of 0.5 s. It uses memberlist's encoding, so that messages are as large as there.
///
/// Compression is off because it takes more than half of the CPU time. It would only change the
/// number of bytes: packets are filled before they are compressed.
fn scenario(job: &Job) -> Scenario {
    let row = &job.row;
    let text = format!(
        "[run]\nuntil = \"1000s\"\n[cluster]\ncount = {NODES}\nprofile = \"lan\"\nstart = \"joined\"\n\
        wire = \"memberlist\"\ncompress = false\nany_address = false\nconfig = {{ coalesce = false, lifeguard = \"{}\", confirmations_needed = 3, awareness = {}, \
         confirmations = {}, buddy = {}, suspicion_mult = {}, suspicion_max_mult = {} }}\n[link]\ndelay = \"80us..140us\"\n",
        if row.has_fixes { "ours" } else { "upstream" },
        row.probe,
        row.suspicion,
        row.buddy,
        row.alpha,
        row.beta
    );
    Scenario::generated(&text)
}

/// Plays one run.
pub(super) fn play(job: &Job) -> Sample {
    let scenario = scenario(job);
    let seed = job.seed();
    let mut world = World::measured(&scenario, seed);
    assert!(
        world.bring_up(),
        "a cluster of {NODES} nodes forms on a perfect network"
    );
    let hit = chosen(seed, job.concurrent);
    let begin = world.zero() + QUIET;
    let hold = job.duration;
    let mut at = begin;
    loop {
        world.run_until(at);
        world.hold_up(&hit, job.model, true);
        world.run_until(at + hold);
        world.hold_up(&hit, job.model, false);
        at = at + hold;
        match job.interval {
            Some(interval) if at < world.zero() + LENGTH => at = at + interval,
            Some(_) => break,
            None => {
                settle(&mut world);
                break;
            }
        }
    }
    sample(&world, &hit, begin)
}

/// Draws the members that are blocked.
fn chosen(seed: u64, count: u32) -> BTreeSet<HostId> {
    let mut draw = Draw::new(seed, Purpose::RandomScenario);
    let mut hit = BTreeSet::new();
    while hit.len() < count as usize {
        hit.insert(HostId(draw.below(NODES.into()) as u32));
    }
    hit
}

/// Runs until all members list each other as alive again, but no longer than [`LENGTH`].
fn settle(world: &mut World<'_>) {
    while world.now() < world.zero() + LENGTH {
        world.run_for(SECOND);
        if world.state().is_whole() {
            return;
        }
    }
}

fn sample(world: &World<'_>, hit: &BTreeSet<HostId>, begin: Time) -> Sample {
    let meter = world.observer.meter();
    let place = world.state().scenario.places();
    let mut sample = Sample {
        packets: world.network.faults().packets + meter.frames,
        bytes: meter.bytes,
        ..Sample::default()
    };
    // For each blocked member: the first report of every other member.
    let mut reports: BTreeMap<HostId, BTreeMap<HostId, u64>> = BTreeMap::new();
    for report in meter.reports(MemberEventKind::Failed) {
        let host = report.by;
        let Some(&member) = place.get(&report.member) else {
            continue;
        };
        if !hit.contains(&member) {
            sample.false_positives += 1;
            sample.at_healthy += u64::from(!hit.contains(&host));
        } else if host != member && report.at >= begin {
            let seen = reports.entry(member).or_default();
            seen.entry(host)
                .or_insert_with(|| millis(report.at.since(begin)));
        }
    }
    let healthy = NODES as usize - hit.len();
    for mut seen in reports.into_values() {
        sample.first_ms.extend(seen.values().min());
        seen.retain(|host, _| !hit.contains(host));
        if seen.len() == healthy {
            sample.full_ms.extend(seen.values().max());
        }
    }
    sample
}

impl World<'_> {
    /// Starts or ends the anomaly.
    fn hold_up(&mut self, hit: &BTreeSet<HostId>, model: Model, begins: bool) {
        let hit: Vec<HostId> = hit.iter().copied().collect();
        let all = ACTIVITIES.map(|(_, activity)| activity);
        match (model, begins) {
            (Model::ActorGate, true) => self.set_gates(&hit, &all, Gate::Closed),
            (Model::IoGate, true) => self.set_gates(&hit, &all, Gate::Buffered),
            (Model::ActorGate | Model::IoGate, false) => self.set_gates(&hit, &all, Gate::Open),
            (Model::ProcessFreeze, true) => self.pause(&hit),
            (Model::ProcessFreeze, false) => self.resume(&hit),
        }
    }
}
