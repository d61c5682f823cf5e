//! Predicts the behaviour of an agent configuration in a cluster of a given size: detection time,
//! false failures, traffic, event rate and healing time.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};

mod config;
#[doc(hidden)]
pub mod measures;
mod table;

pub use config::{AgentSettings, read};
pub use table::{json, text};

use crate::scenario::{Scenario, ScenarioError};
use crate::units::{Chance, Delay};
use crate::workers::{cancel, unless_cancelled, work};

/// The sizes of clusters that can be measured.
pub const NODES: RangeInclusive<u32> = 2..=2000;

/// Options of a measurement.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Number of nodes.
    pub nodes: u32,
    /// Packet loss of the links, in scenario syntax.
    pub loss: String,
    /// Packet delay of the links, in scenario syntax.
    pub delay: String,
    /// Settings from the agent's configuration file.
    pub settings: AgentSettings,
    /// Number of clusters in which each figure is measured. Their seeds start at 1.
    pub seeds: u64,
}

/// Measured values. Times are in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The detection of killed processes, whose hosts refuse connections.
    pub killed: Detection,
    /// The detection of hosts that have lost their power, so that nothing answers.
    pub lost: Detection,
    /// Simulated node-seconds without a crash.
    pub node_seconds: u64,
    /// Failure reports in that time, one for each node that marks a member failed.
    pub false_failures: u64,
    /// Datagrams and stream frames in that time.
    pub packets: u64,
    /// Bytes of these packets, without headers.
    pub bytes: u64,
    /// Bytes that the hosts have sent and received in that time, with the headers of IP, UDP and TCP.
    pub billed_bytes: u64,
    /// Times from an event to its delivery at the last node.
    pub spread_ms: Vec<u64>,
    /// Events that had not reached every node after 10 s.
    pub late: u64,
    /// Highest rate of one node's events that all reach every node, in events per second, for each
    /// cluster.
    pub capacity: Vec<u64>,
    /// Times from the end of a 60 s partition into halves until every node lists all others as
    /// alive.
    pub heal_ms: Vec<u64>,
    /// Partitions that had not healed after 20 minutes.
    pub unhealed: u64,
}

/// The times until members that have crashed are reported, in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Detection {
    /// Times from a crash to its first report.
    pub first_ms: Vec<u64>,
    /// Times from a crash to the report of the last live member.
    pub last_ms: Vec<u64>,
    /// Crashes that some live member had not reported after 10 minutes.
    pub unnoticed: u64,
}

impl Findings {
    /// Adds the values of another cluster.
    fn add(&mut self, other: Self) {
        for (own, other) in [
            (&mut self.killed, other.killed),
            (&mut self.lost, other.lost),
        ] {
            own.first_ms.extend(other.first_ms);
            own.last_ms.extend(other.last_ms);
            own.unnoticed += other.unnoticed;
        }
        self.node_seconds += other.node_seconds;
        self.false_failures += other.false_failures;
        self.packets += other.packets;
        self.bytes += other.bytes;
        self.billed_bytes += other.billed_bytes;
        self.spread_ms.extend(other.spread_ms);
        self.late += other.late;
        self.capacity.extend(other.capacity);
        self.heal_ms.extend(other.heal_ms);
        self.unhealed += other.unhealed;
        for list in [
            &mut self.killed.first_ms,
            &mut self.killed.last_ms,
            &mut self.lost.first_ms,
            &mut self.lost.last_ms,
            &mut self.spread_ms,
            &mut self.capacity,
            &mut self.heal_ms,
        ] {
            list.sort_unstable();
        }
    }
}

/// The keys of a scenario that the measurements choose themselves.
const FIXED: [&str; 8] = [
    "until",
    "seed",
    "plays",
    "logs",
    "title",
    "description",
    "nodes",
    "start",
];

impl Plan {
    /// Returns this plan with the settings of a command line on top.
    ///
    /// # Errors
    /// A setting is invalid, or has no meaning for the measurements.
    pub fn with(mut self, settings: &[String]) -> Result<Self, String> {
        for setting in settings {
            let (key, value) = crate::scenario::key_and_value(setting).unwrap_or_default();
            let value = value.trim_matches('"');
            let wrong = |problem: String| format!("setting {setting}: {problem}");
            match key {
                "count" => {
                    let count = value.parse().ok().filter(|count| NODES.contains(count));
                    self.nodes = count.ok_or_else(|| {
                        wrong(format!(
                            "count must be {} to {}",
                            NODES.start(),
                            NODES.end()
                        ))
                    })?;
                }
                "loss" => self.loss = Chance::read(value).map_err(wrong)?.to_string(),
                "delay" => {
                    self.delay = Delay::read(value)
                        .map(|_| value.to_owned())
                        .map_err(wrong)?
                }
                _ if FIXED.contains(&key) => {
                    return Err(wrong(format!("tune chooses {key} itself")));
                }
                _ => self.settings.add(setting.clone(), setting.clone()),
            }
        }
        Ok(self)
    }

    /// Returns the scenario of an idle cluster with these options.
    ///
    /// # Errors
    /// The loss or delay cannot be read, or the core rejects the configuration.
    pub fn scenario(&self) -> Result<Scenario, ScenarioError> {
        let Self {
            nodes, loss, delay, ..
        } = self;
        let text = format!(
            "[run]\nuntil = \"1h\"\n[cluster]\ncount = {nodes}\nstart = \"joined\"\nconfig = {{ coalesce = false }}\n\
             [link]\ndelay = {delay:?}\nloss = {loss:?}\n"
        );
        Scenario::parse_with("the configuration", &text, &self.settings.lines)
    }
}

/// Runs all measurements on `threads` threads, until they are complete or `stop` is set. `each`
/// receives the number of finished measurements.
///
/// # Errors
/// The options give no valid scenario.
pub fn tune(
    plan: &Plan,
    threads: usize,
    stop: &AtomicBool,
    each: &(dyn Fn(u64) + Sync),
) -> Result<Findings, ScenarioError> {
    let scenario = &plan.scenario()?;
    let tick = &|_| {
        if stop.load(Ordering::Relaxed) {
            cancel()
        }
    };
    let jobs = (1..=plan.seeds).flat_map(|seed| measures::ALL.map(|measure| (seed, measure)));
    let mut findings = Findings::default();
    let mut done = 0;
    work(
        jobs,
        threads,
        stop,
        |(seed, measure)| {
            unless_cancelled(|| {
                measure(&measures::Cluster {
                    scenario,
                    seed,
                    tick,
                })
            })
        },
        |found| {
            let Some(found) = found else { return };
            findings.add(found);
            done += 1;
            each(done);
        },
    );
    Ok(findings)
}

/// Returns the number of measurements of a plan.
pub const fn measurements(plan: &Plan) -> u64 {
    plan.seeds * measures::ALL.len() as u64
}
