//! The experiments of the Lifeguard paper (protocol.md 4.4): the list of runs, and the file with
//! their results.
//!
//! In a cluster of 128 nodes, an anomaly blocks C members at the same time. An interval run repeats
//! the anomaly and counts false failure reports. A threshold run has one anomaly and measures how
//! soon the blocked members are reported.
//!
//! Runs are independent and each result is one line of the file, so an interrupted measurement can
//! be continued.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::units::millis;
use crate::workers::work;

mod figures;
mod lifeguard;
mod published;
mod recovery;
pub mod store;
#[doc(hidden)]
pub mod swim;
mod tables;
pub mod why;

pub use figures::{Figure, Figures, Times};
pub use recovery::{PARTS, Part, RecoveryFigures, RecoveryPlan, SIZES, recovery, recovery_text};
pub use store::ResultStore;
pub use swim::{SwimFigures, SwimPlan, swim, swim_text};
pub use tables::{Band, acceptance, text};

/// Number of nodes in a cluster.
pub const NODES: u32 = 128;
/// Numbers of members that are blocked at the same time.
pub const CONCURRENT: [u32; 9] = [1, 4, 8, 12, 16, 20, 24, 28, 32];
/// Durations of an anomaly, in milliseconds.
pub const DURATIONS_MS: [u64; 6] = [128, 512, 2_048, 8_192, 16_384, 32_768];
/// Pauses between two anomalies, in milliseconds.
pub const INTERVALS_MS: [u64; 8] = [1, 4, 16, 64, 256, 1_024, 4_096, 16_384];
/// Number of repetitions in the paper.
pub const REPETITIONS: u32 = 10;

/// A table row: the enabled components of Lifeguard, and the length of suspicions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    /// Name of the row in the tables.
    pub name: &'static str,
    /// `true` if local health scales the probe (LHA-Probe).
    pub probe: bool,
    /// `true` if suspicions start long and shrink with confirmations (LHA-Suspicion).
    pub suspicion: bool,
    /// `true` if the next ping informs a suspect of the suspicion (Buddy System).
    pub buddy: bool,
    /// α, the multiplier of the minimum suspicion timeout.
    pub alpha: u32,
    /// β, the ratio of the maximum to the minimum suspicion timeout.
    pub beta: u32,
    /// `true` if known defects of the published program are fixed (U-01, U-06, U-11).
    pub has_fixes: bool,
    /// `true` if the row is only part of table VII, which varies α and β.
    pub tuned: bool,
}

const fn row(name: &'static str, parts: [bool; 3], alpha: u32, beta: u32) -> Row {
    let [probe, suspicion, buddy] = parts;
    Row {
        name,
        probe,
        suspicion,
        buddy,
        alpha,
        beta,
        has_fixes: false,
        tuned: false,
    }
}

const fn tuned(name: &'static str, alpha: u32, beta: u32) -> Row {
    Row {
        tuned: true,
        ..row(name, [true; 3], alpha, beta)
    }
}

/// The rows of tables IV to VII, and this project's default. The figures in `published.rs` have
/// the same order.
pub const ROWS: [Row; 14] = [
    row("SWIM", [false; 3], 5, 1),
    row("LHA-Probe", [true, false, false], 5, 1),
    row("LHA-Suspicion", [false, true, false], 5, 6),
    row("Buddy System", [false, false, true], 5, 1),
    row("Lifeguard", [true; 3], 5, 6),
    Row {
        has_fixes: true,
        ..row("Villein", [true; 3], 5, 6)
    },
    tuned("Lifeguard 2,2", 2, 2),
    tuned("Lifeguard 2,4", 2, 4),
    tuned("Lifeguard 2,6", 2, 6),
    tuned("Lifeguard 4,2", 4, 2),
    tuned("Lifeguard 4,4", 4, 4),
    tuned("Lifeguard 4,6", 4, 6),
    tuned("Lifeguard 5,2", 5, 2),
    tuned("Lifeguard 5,4", 5, 4),
];

/// The effect of an anomaly on a member (protocol.md 4.6).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Model {
    /// Each activity blocks at its next packet, independently of the others, while timers continue.
    /// This is the paper's model.
    ActorGate,
    /// The process is paused, including its timers.
    ProcessFreeze,
    /// Packets are held back in both directions, without an error for the process.
    IoGate,
}

impl Model {
    /// All models.
    pub const ALL: [Self; 3] = [Self::ActorGate, Self::ProcessFreeze, Self::IoGate];

    /// Returns the name on the command line and in the results file.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ActorGate => "actor-gate",
            Self::ProcessFreeze => "process-freeze",
            Self::IoGate => "io-gate",
        }
    }
}

/// One run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Job {
    /// Number of the repetition.
    pub repetition: u32,
    /// The table row, which selects the enabled components.
    pub row: Row,
    /// The model of the anomaly.
    pub model: Model,
    /// Number of members that are blocked.
    pub concurrent: u32,
    /// Duration of an anomaly.
    pub duration: Duration,
    /// Pause between two anomalies; `None` if there is only one.
    pub interval: Option<Duration>,
}

impl Job {
    /// Returns the key of the run in the results file.
    pub fn key(&self) -> String {
        let interval = self.interval.map_or_else(
            || "once".to_owned(),
            |interval| millis(interval).to_string(),
        );
        let case = format!("{}/{}/{interval}", self.concurrent, millis(self.duration));
        let row = self.row.name;
        let model = self.model.name();
        format!("{row}/{model}/{case}/{}", self.repetition)
    }

    /// Returns the seed. It does not depend on the row, so that all rows are compared under the
    /// same anomalies.
    pub fn seed(&self) -> u64 {
        let parts = [
            u64::from(self.repetition),
            u64::from(self.concurrent),
            millis(self.duration),
            self.interval.map_or(0, |interval| millis(interval) + 1),
        ];
        parts.iter().fold(0xcbf2_9ce4_8422_2325, |seed: u64, part| {
            (seed ^ part).wrapping_mul(0x0100_0000_01b3)
        })
    }
}

/// Result of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Sample {
    /// Failure reports about healthy members.
    #[serde(rename = "fp")]
    pub false_positives: u64,
    /// Those of these reports that healthy members made.
    #[serde(rename = "fp_healthy")]
    pub at_healthy: u64,
    /// Number of datagrams and stream frames sent.
    pub packets: u64,
    /// Bytes of these packets.
    pub bytes: u64,
    /// Milliseconds from the anomaly to the first report by another member, for each blocked member
    /// that was reported.
    pub first_ms: Vec<u64>,
    /// Milliseconds until the last healthy member's first report, for each blocked member that all
    /// healthy ones reported.
    pub full_ms: Vec<u64>,
}

/// The part of the experiment to run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Range of repetitions.
    pub repetitions: std::ops::Range<u32>,
    /// Table rows.
    pub rows: Vec<Row>,
    /// Model of the anomaly.
    pub model: Model,
    /// Numbers of members that are blocked.
    pub concurrent: Vec<u32>,
    /// Durations of an anomaly.
    pub durations: Vec<Duration>,
    /// Pauses between two anomalies.
    pub intervals: Vec<Duration>,
}

impl Plan {
    /// Returns everything that the paper ran.
    pub fn whole(repetitions: std::ops::Range<u32>, rows: Vec<Row>, model: Model) -> Self {
        Self {
            repetitions,
            rows,
            model,
            concurrent: CONCURRENT.to_vec(),
            durations: DURATIONS_MS.map(Duration::from_millis).to_vec(),
            intervals: INTERVALS_MS.map(Duration::from_millis).to_vec(),
        }
    }

    /// Returns a few runs that show the same effects within seconds.
    pub fn quick() -> Self {
        Self {
            repetitions: 0..1,
            rows: vec![ROWS[0], ROWS[4], ROWS[5]],
            model: Model::ActorGate,
            concurrent: vec![8, 32],
            durations: vec![Duration::from_millis(32_768)],
            intervals: vec![Duration::from_millis(64)],
        }
    }

    /// Returns all runs, one whole repetition after the other. A measurement that ends early then
    /// covers all cases as evenly as possible.
    pub fn jobs(&self) -> Vec<Job> {
        let mut jobs = Vec::new();
        for repetition in self.repetitions.clone() {
            for &row in &self.rows {
                jobs.extend(self.cases(row, repetition));
            }
        }
        jobs
    }

    /// Returns the runs of one row in one repetition.
    fn cases(&self, row: Row, repetition: u32) -> Vec<Job> {
        let mut jobs = Vec::new();
        for &concurrent in &self.concurrent {
            for &duration in &self.durations {
                let threshold_run = Job {
                    repetition,
                    row,
                    model: self.model,
                    concurrent,
                    duration,
                    interval: None,
                };
                jobs.push(threshold_run);
                for &interval in &self.intervals {
                    jobs.push(Job {
                        interval: Some(interval),
                        ..threshold_run
                    });
                }
            }
        }
        jobs
    }
}

/// Plays the runs that have no result yet on `threads` threads, until all are played or `stop` is
/// set. `each` receives the number of finished runs.
///
/// # Errors
/// The results file cannot be written.
pub fn run(
    jobs: &[Job],
    store: &mut ResultStore,
    threads: usize,
    stop: &AtomicBool,
    each: &(dyn Fn(usize) + Sync),
) -> std::io::Result<()> {
    let todo: Vec<&Job> = jobs.iter().filter(|job| !store.has(job)).collect();
    let mut done = jobs.len() - todo.len();
    let mut result = Ok(());
    let one = |job| (job, lifeguard::play(job));
    work(todo.into_iter(), threads, stop, one, |(job, sample)| {
        if let Err(error) = store.add(job, sample) {
            result = Err(error);
            stop.store(true, Ordering::Relaxed);
        }
        done += 1;
        each(done);
    });
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plan_has_as_many_runs_as_the_paper() {
        let plan = Plan::whole(0..REPETITIONS, vec![ROWS[0]], Model::ActorGate);
        let (once, again): (Vec<Job>, Vec<Job>) = plan
            .jobs()
            .into_iter()
            .partition(|job| job.interval.is_none());
        assert_eq!((once.len(), again.len()), (540, 4_320));
    }

    #[test]
    fn rows_are_compared_under_the_same_anomalies_and_no_two_runs_of_a_row_are_alike() {
        let plan = Plan::whole(0..2, vec![ROWS[0], ROWS[4]], Model::ActorGate);
        let (one, other): (Vec<Job>, Vec<Job>) =
            plan.jobs().into_iter().partition(|job| job.row == ROWS[0]);
        let seeds = |jobs: &[Job]| {
            jobs.iter()
                .map(Job::seed)
                .collect::<std::collections::BTreeSet<u64>>()
        };
        assert_eq!(seeds(&one), seeds(&other));
        assert_eq!(seeds(&one).len(), one.len());
    }
}
