//! Measures how a cluster recovers from common failures: crashes, restarts, partitions, replaced
//! hosts and short disconnections. No published figures exist for these; the tables answer
//! operators and compare versions of the core.

use std::fmt::Write as _;
use std::sync::atomic::AtomicBool;

use super::figures::Times;
use super::tables::{Table, or_dash, seconds};
use crate::units::{SECOND, join};
use crate::workers::results;
use crate::world::hosts::Down;

mod measures;

use measures::{LIMIT, Measure, Sample};

/// The cluster sizes that are measured by default.
pub const SIZES: [u32; 4] = [5, 25, 100, 500];

/// One part of the measurement: a kind of failure, and the table about it.
#[derive(Debug)]
pub struct Part {
    /// Its name on the command line.
    pub name: &'static str,
    title: &'static str,
    /// Heading of the column that tells the cases apart; `None` if there is only one case.
    case_head: Option<&'static str>,
    cases: &'static [Case],
    /// Headings of the times and counts of each [`Sample`].
    times: &'static [&'static str],
    counts: &'static [&'static str],
}

/// A variant of a failure, with its label.
type Case = (&'static str, Measure);

/// All parts, in the order of their tables.
// Not a `static`, because then the build of the unit tests would optimise all that it refers to.
pub const PARTS: [Part; 6] = [
    Part {
        name: "kill",
        title: "Kill: time from a crash to its first report and until all other members have reported it",
        case_head: Some("connections"),
        cases: &[
            ("refused", |cluster| cluster.kill(Down::Process)),
            ("time out", |cluster| cluster.kill(Down::Power)),
        ],
        times: &["first", "all"],
        counts: &[],
    },
    Part {
        name: "restart",
        title: "Restart: failure reports when a process is killed and soon started again on the same address",
        case_head: Some("down for"),
        cases: &[
            ("0.5 s", |cluster| cluster.restart(SECOND / 2)),
            ("1 s", |cluster| cluster.restart(SECOND)),
            ("2 s", |cluster| cluster.restart(2 * SECOND)),
        ],
        times: &[],
        counts: &["reports (runs)"],
    },
    Part {
        name: "heal",
        title: "Heal: time from the end of a partition into halves (60-90 s) to the first contact and until all see all alive",
        case_head: None,
        cases: &[("", |cluster| cluster.heal())],
        times: &["first", "all"],
        counts: &["false reports (runs)"],
    },
    Part {
        name: "replace",
        title: "Replace: time from the start of a lost member on another host until all list it there",
        case_head: None,
        cases: &[("", |cluster| cluster.replace())],
        times: &["all"],
        counts: &["shut down (runs)"],
    },
    Part {
        name: "blip",
        title: "Blip: failure reports when one member is cut off for a short time",
        case_head: Some("cut off for"),
        cases: &[
            ("2 s", |cluster| cluster.blip(2 * SECOND)),
            ("8 s", |cluster| cluster.blip(8 * SECOND)),
        ],
        times: &[],
        counts: &[
            "about that member (runs)",
            "by that member (runs)",
            "among the others (runs)",
        ],
    },
    Part {
        name: "minority",
        title: "Minority: false failure reports within the majority when a fifth of the members is cut off for 60-90 s",
        case_head: None,
        cases: &[("", |cluster| cluster.minority())],
        times: &[],
        counts: &["reports (runs)"],
    },
];

impl Part {
    fn heads(&self) -> String {
        let mut heads = join(["members"].iter().chain(&self.case_head), " | ") + " | runs";
        for time in self.times {
            heads += &format!(" | {time} median | {time} 99 %");
        }
        join([&*heads].iter().chain(self.counts), " | ")
    }
}

/// The cluster sizes, parts and repetitions of a measurement.
#[derive(Clone, Debug)]
pub struct RecoveryPlan {
    /// Cluster sizes, at least 5 members each.
    pub nodes: Vec<u32>,
    /// The parts of the measurement, one table each.
    pub parts: Vec<&'static Part>,
    /// Runs for each table row. `None`: 100, and fewer in clusters of more than 100 members.
    pub repetitions: Option<u64>,
    /// `true` if every second member behaves like a HashiCorp agent.
    pub mixed: bool,
}

/// Runs for each table row. The time that a run takes grows with the square of the cluster size.
fn default_repetitions(nodes: u32) -> u64 {
    (1_000_000 / u64::from(nodes).pow(2)).clamp(4, 100)
}

/// One table row: a failure in a cluster of a given size.
#[derive(Clone, Copy, Debug)]
struct Row {
    part: &'static Part,
    case: Case,
    nodes: u32,
}

/// The measured runs of each table row.
#[derive(Debug)]
pub struct RecoveryFigures(Vec<(Row, Vec<Sample>)>);

impl RecoveryPlan {
    fn repetitions(&self, nodes: u32) -> u64 {
        self.repetitions
            .unwrap_or_else(|| default_repetitions(nodes))
    }

    fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for &part in &self.parts {
            for &nodes in &self.nodes {
                rows.extend(part.cases.iter().map(|&case| Row { part, case, nodes }));
            }
        }
        rows
    }

    /// Every run, as a row's index and a seed. The first run of all rows comes first, so that an
    /// early end leaves figures for each row. A run's seed is its number within the row, so it does
    /// not depend on what else is measured.
    fn jobs(&self) -> Vec<(usize, u64)> {
        let mut jobs = Vec::new();
        for (place, row) in self.rows().iter().enumerate() {
            jobs.extend((1..=self.repetitions(row.nodes)).map(|seed| (place, seed)));
        }
        jobs.sort_by_key(|&(_, seed)| seed);
        jobs
    }

    /// The number of clusters that are simulated.
    pub fn runs(&self) -> u64 {
        self.jobs().len() as u64
    }
}

/// Runs the plan on `threads` threads until it is complete or `stop` is set. `each` receives the
/// number of finished runs.
pub fn recovery(
    plan: &RecoveryPlan,
    threads: usize,
    stop: &AtomicBool,
    each: &(dyn Fn(u64) + Sync),
) -> RecoveryFigures {
    let rows = plan.rows();
    let mut samples: Vec<Vec<Sample>> = rows.iter().map(|_| Vec::new()).collect();
    let one = |(place, seed): (usize, u64)| {
        let ((_, measure), nodes) = (rows[place].case, rows[place].nodes);
        (place, measures::play(nodes, plan.mixed, seed, measure))
    };
    for (place, sample) in results(plan.jobs(), threads, stop, each, one) {
        samples[place].push(sample);
    }
    RecoveryFigures(rows.into_iter().zip(samples).collect())
}

/// The tables in Markdown, with a header that states the options.
pub fn recovery_text(plan: &RecoveryPlan, figures: &RecoveryFigures) -> String {
    let size = |&nodes| format!("{nodes} ({} runs a row)", plan.repetitions(nodes));
    let members = if plan.mixed {
        "every second member behaves like a HashiCorp agent (`--mixed`)"
    } else {
        "all members are Villein agents"
    };
    let mut text = format!(
        "Cluster sizes: {}; {members}. Profile lan, links of 0.2-2 ms without loss, seeds from 1.\nTimes are in seconds; \
         \"> {}\" means not within that time. Counts are totals, with the number of affected runs in brackets.\n\n",
        join(plan.nodes.iter().map(size), ", "),
        LIMIT.as_secs(),
    );
    for part in &plan.parts {
        let mut table = Table::new(part.title, &part.heads());
        for (row, samples) in &figures.0 {
            if row.part.name == part.name && !samples.is_empty() {
                table.row(row.nodes, cells(row, samples));
            }
        }
        let _ = writeln!(text, "{}", table.finish());
    }
    text.trim_end().to_owned() + "\n"
}

fn cells(row: &Row, samples: &[Sample]) -> Vec<String> {
    let (label, _) = row.case;
    let mut cells = Vec::from_iter(row.part.case_head.map(|_| label.to_owned()));
    cells.push(samples.len().to_string());
    for place in 0..row.part.times.len() {
        // A run that did not finish ranks behind all others.
        let time = |sample: &Sample| sample.times_ms[place].unwrap_or(u64::MAX);
        let times = Times::new(samples.iter().map(time).collect());
        cells.extend([500, 990].map(|permille| match times.at(permille) {
            Some(u64::MAX) => format!("> {}", LIMIT.as_secs()),
            millis => or_dash(millis.map(seconds)),
        }));
    }
    for place in 0..row.part.counts.len() {
        let counts = || samples.iter().map(|sample| sample.counts[place]);
        let runs = counts().filter(|count| *count > 0).count();
        cells.push(format!("{} ({runs})", counts().sum::<u64>()));
    }
    cells
}
