//! Repeats the measurements of the SWIM paper (DSN 2002; protocol.md 4.1 and 4.2), as far as the
//! core can be configured like SWIM.
//!
//! The period is 2 s, with one helper, and updates travel on pings and acks only. The suspicion
//! timeout is fixed at about 3 ln N periods.
//!
//! Three things differ from the paper. Pings and helpers have a timeout within the period. The
//! response to a ping-req may arrive until the end of the period. Members join by memberlist's
//! push/pull over a stream.
//!
//! # Reading the results
//!
//! - Members exchange their full state once a minute. Updates are sent 6 ceil(log10(N + 1)) times.
//!   Machines are never slow.
//! - Detection is measured at the member whose suspicion ends first, and the suspicion timeout is
//!   subtracted. It takes two periods on average: one until a member pings the crashed one, and one until
//!   that probe ends. The paper's analysis gives 1.58, because it assumes synchronous rounds.
//! - Members that suspect the crashed member themselves report it without an update from others. So the
//!   median report comes sooner than by gossip alone.
//! - The group sizes cannot be compared. A join uses a stream, so loss only delays it. The last member
//!   joins 15 s before the end, and a suspicion lasts longer than that.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use villein_core::internal::scale::suspicion_min;
use villein_core::internal::time::nanos;
use villein_core::{JoinTarget, MemberEventKind};

use super::figures::Times;
use super::tables::{Table, hundredths, or_dash};
use crate::scenario::{HostId, Scenario};
use crate::units::{SECOND, millis};
use crate::workers::results;
use crate::world::World;
use crate::world::hosts::Down;

/// The protocol period.
const PERIOD: Duration = Duration::from_secs(2);
/// Time between the forming of the cluster and the measurement.
const SETTLE: Duration = Duration::from_secs(60);
/// Suspicion timeout in periods, as a multiple of log10 N: 7 log10 N is about 3 ln N. Updates are
/// retransmitted about as often.
const SUSPICION_MULT: u32 = 7;
const RETRANSMIT_MULT: u32 = 6;

/// Cluster sizes in the paper, and the messages that a member sends per period there, in
/// hundredths.
const LOAD: [(u32, u64); 8] = [
    (5, 208),
    (13, 212),
    (21, 210),
    (28, 200),
    (36, 202),
    (44, 198),
    (51, 213),
    (55, 198),
];
/// Centre of each group of cluster sizes, and the mean time to the first detection there, in
/// hundredths of a period.
const DETECTION: [(u32, u64); 7] = [
    (10, 111),
    (15, 326),
    (19, 198),
    (24, 125),
    (28, 205),
    (32, 139),
    (37, 117),
];
/// Cluster sizes, and the median time until a member receives an update, in hundredths of a period.
const INFECTION: [(u32, u64); 8] = [
    (6, 103),
    (13, 126),
    (20, 302),
    (28, 303),
    (35, 197),
    (43, 249),
    (52, 151),
    (56, 226),
];
/// Number of members that join one after the other under loss.
const JOINS: u32 = 17;
/// The size of their group at the end, in the paper.
const GROUP_IN_PAPER: u64 = 12;

/// Options of the measurement.
#[derive(Clone, Copy, Debug)]
pub struct SwimPlan {
    /// Number of clusters for each point.
    pub repetitions: u64,
}

/// Measured samples of each point, in hundredths.
#[derive(Clone, Debug, Default)]
pub struct SwimFigures {
    /// Cluster sizes, with the messages per member and period.
    pub load: Vec<(u32, u64)>,
    /// Cluster sizes, with the periods until the first detection.
    pub detection: Vec<(u32, u64)>,
    infection: Vec<(u32, u64)>,
    group: Vec<u64>,
}

#[derive(Clone, Copy)]
enum Point {
    Load(u32),
    Crash(u32),
    Joins,
}

/// One cluster to simulate.
struct Job {
    seed: u64,
    point: Point,
}

impl SwimPlan {
    fn points(self) -> Vec<Job> {
        // One crash gives a sample for both.
        let sizes = BTreeSet::from_iter(DETECTION.iter().chain(&INFECTION).map(|(size, _)| *size));
        let mut points = Vec::new();
        for seed in 1..=self.repetitions {
            points.extend(LOAD.map(|(size, _)| Job {
                seed,
                point: Point::Load(size),
            }));
            points.extend(sizes.iter().map(|&size| Job {
                seed,
                point: Point::Crash(size),
            }));
            points.push(Job {
                seed,
                point: Point::Joins,
            });
        }
        points
    }

    /// Returns the number of clusters to simulate.
    pub fn runs(self) -> u64 {
        self.points().len() as u64
    }
}

/// Runs all clusters on `threads` threads, until they are done or `stop` is set. `each` receives
/// the number of finished clusters.
pub fn swim(
    plan: SwimPlan,
    threads: usize,
    stop: &AtomicBool,
    each: &(dyn Fn(u64) + Sync),
) -> SwimFigures {
    let mut figures = SwimFigures::default();
    for found in results(plan.points(), threads, stop, each, measure) {
        figures.load.extend(found.load);
        figures.detection.extend(found.detection);
        figures.infection.extend(found.infection);
        figures.group.extend(found.group);
    }
    figures
}

fn scenario(nodes: u32, start: &str, loss: &str) -> Scenario {
    let text = format!(
        "[run]\nuntil = \"1h\"\n[cluster]\ncount = {nodes}\nprofile = \"lan\"\nstart = \"{start}\"\nwire = \"memberlist\"\ncompress = false\n\
         any_address = false\nconfig = {{ coalesce = false, indirect_checks = 1, probe_interval = \"2s\", probe_timeout = \"500ms\", gossip_nodes = 0, push_pull_interval = \
         \"60s\", stream_ping = false, awareness = false, confirmations = false, buddy = false, suspicion_mult = {SUSPICION_MULT}, \
         retransmit_mult = {RETRANSMIT_MULT} }}\n[link]\ndelay = \"0.2ms..2ms\"\nloss = \"{loss}\"\n"
    );
    Scenario::generated(&text)
}

fn measure(Job { seed, point }: Job) -> SwimFigures {
    match point {
        Point::Load(nodes) => load(seed, nodes),
        Point::Crash(nodes) => crash(seed, nodes),
        Point::Joins => joins(seed),
    }
}

/// Measures the messages that a member of an idle cluster sends per period.
pub fn load(seed: u64, nodes: u32) -> SwimFigures {
    let scenario = scenario(nodes, "joined", "0%");
    let mut world = World::settled(&scenario, seed, SETTLE);
    let before = world.network.faults().packets;
    let periods = 100;
    world.run_for(periods * PERIOD);
    let sent = (world.network.faults().packets - before) * 100 / u64::from(periods * nodes);
    SwimFigures {
        load: vec![(nodes, sent)],
        ..SwimFigures::default()
    }
}

/// Crashes one member. Measures the time to the first failure report, without the suspicion
/// timeout, and from there to the median member's report.
pub fn crash(seed: u64, nodes: u32) -> SwimFigures {
    let scenario = scenario(nodes, "joined", "0%");
    let mut world = World::settled(&scenario, seed, SETTLE);
    // Crashes must not always hit the same point of the period.
    world.run_for(Duration::from_millis(seed * 617 % millis(PERIOD)));
    let begun = world.now();
    world.stop(HostId(nodes - 1), Down::Power);
    world.run_until(begun + 120 * SECOND);
    let failed = world.observer.meter().reports(MemberEventKind::Failed);
    let reports = Times::new(failed.map(|report| nanos(report.at.since(begun))).collect());

    let suspicion = nanos(suspicion_min(SUSPICION_MULT, nodes.into(), PERIOD));
    let sample = |time| vec![(nodes, time * 100 / nanos(PERIOD))];
    let mut found = SwimFigures::default();
    if let (Some(first), Some(median)) = (reports.at(0), reports.at(Times::MEDIAN)) {
        found.detection = sample(first.saturating_sub(suspicion));
        found.infection = sample(median - first);
    }
    found
}

/// Lets members join the first one, one every 10 s, under 10 % loss. Counts the members that it
/// lists as alive after 175 s.
fn joins(seed: u64) -> SwimFigures {
    let scenario = scenario(JOINS, "apart", "10%");
    let mut world = World::measured(&scenario, seed);
    world.bring_up();
    let target = JoinTarget::from(crate::scenario::addr(HostId(0)).to_string().as_str());
    for host in 1..JOINS {
        world.run_until(world.zero() + host * 10 * SECOND);
        world.join(HostId(host), vec![target.clone()]);
    }
    world.run_until(world.zero() + 175 * SECOND);
    let stats = world.hosts[HostId(0)].core().map(villein_core::Node::stats);
    let alive = stats.map_or(0, |stats| (stats.members - stats.failed) as u64);
    SwimFigures {
        group: vec![alive * 100],
        ..SwimFigures::default()
    }
}

/// Formats the tables in Markdown, each figure beside the published one.
pub fn swim_text(plan: SwimPlan, figures: &SwimFigures) -> String {
    let mut text = format!(
        "{0} clusters per point, seeds 1 to {0}\n\n",
        plan.repetitions
    );
    let title = "Messages that a member sends per period (figure 2)";
    text += &table(title, &LOAD, &figures.load, mean);
    let title = "Mean time to the first detection, in periods; 2.00 by the law of independent phases (figure 3 a)";
    text += &table(title, &DETECTION, &figures.detection, mean);
    let title =
        "Median time from the first report to that of the median member, in periods (figure 3 b)";
    let median = |samples: &[u64]| Times::new(samples.to_vec()).at(Times::MEDIAN);
    text += &table(title, &INFECTION, &figures.infection, median);
    let group = or_dash(mean(&figures.group).map(hundredths));

    let _ = writeln!(
        text,
        "Of {JOINS} members, of which all but one joined one after the other under 10 % loss, the first listed {group} as alive after 175 s; the paper had \
         {GROUP_IN_PAPER}\nwith \
         suspicion, 4 without, 2 without piggybacking.\n\nDifferences from the paper's implementation: members do a push/pull once a minute, and join over TCP, so loss \
         only delays a join.\nHosts are never slow. Detection time is the first failure report minus the suspicion timeout. Members \
         with their own suspicion\nreport without waiting for gossip, which shortens the time to the median report. Updates are sent 6 ceil(log10(N + 1)) times."
    );
    text
}

/// Values by cluster size.
type BySize = [(u32, u64)];

/// Formats the `average` of the samples of each cluster size beside the published value.
fn table(title: &str, known: &BySize, all: &BySize, average: fn(&[u64]) -> Option<u64>) -> String {
    let mut table = Table::new(title, "members | measured | published | samples");
    for &(size, known) in known {
        let samples = all.iter().filter(|(nodes, _)| *nodes == size);
        let samples: Vec<u64> = samples.map(|(_, value)| *value).collect();
        let value = or_dash(average(&samples).map(hundredths));
        table.row(size, [value, hundredths(known), samples.len().to_string()]);
    }
    table.finish() + "\n"
}

fn mean(samples: &[u64]) -> Option<u64> {
    samples
        .iter()
        .sum::<u64>()
        .checked_div(samples.len() as u64)
}
