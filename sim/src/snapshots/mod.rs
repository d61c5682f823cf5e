//! Snapshots: the outcome of a scenario as a text that does not depend on the seed.
//!
//! A digest changes with every packet. A snapshot has only the steps, what the nodes' handlers and
//! operators got between them, the final member lists and the verdict. Users keep these texts in their
//! repositories, so a change of the wording breaks their tests.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write as _;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::AtomicBool;

use villein_core::Time;

use self::stored::Stored;
use crate::describe::words::escaped_lines;
use crate::play::{Collectors, Outcome, Plays, Verdict, play_collecting};
use crate::report;
use crate::scenario::Scenario;
use crate::workers::work;

pub mod stability;
pub mod stored;

/// Runs the scenario in a file with its own seed, and returns its snapshot, as
/// `sim run FILE --format=snapshot` prints it. Pass that to `insta::assert_snapshot!`.
///
/// It writes the warnings of that command to standard error, where the test harness does not capture
/// them. One of them says that other seeds give another snapshot, for which it runs up to 19 more.
///
/// # Errors
/// The file is unreadable or invalid, the run has failed, or a `.snap` file of `sim run` beside the
/// scenario differs.
pub fn snapshot(path: impl AsRef<Path>) -> Result<String, SnapshotError> {
    let invalid = |report| SnapshotError {
        report,
        exit_code: 2,
    };
    let scenario = Scenario::load(path.as_ref()).map_err(|error| invalid(error.to_string()))?;
    let stored = Stored::beside(path.as_ref()).map_err(invalid)?;
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let taken = take(
        &scenario,
        scenario.seed,
        Plays::of(&scenario, threads),
        &|_| {},
    )
    .map_err(|failed| SnapshotError {
        report: failed.report,
        exit_code: failed.exit_code,
    })?;
    let warn = |text: String| _ = std::io::stderr().write_all(text.as_bytes());
    warn(taken.warning_lines(&scenario));
    if let Some(difference) = stored.and_then(|it| it.difference(&scenario, &taken)) {
        return Err(SnapshotError {
            report: difference.report,
            exit_code: 1,
        });
    }
    warn(stability::warning(&scenario, &taken, threads, |_| String::new()).unwrap_or_default());
    Ok(taken.text)
}

/// Why a scenario has no snapshot. Both `Display` and `Debug` print what `sim run` would, so that a
/// test that returns or unwraps this error shows the cause.
#[derive(Clone)]
pub struct SnapshotError {
    report: String,
    exit_code: u8,
}

impl SnapshotError {
    /// Returns the code with which `sim run` exits for this error.
    pub const fn exit_code(&self) -> u8 {
        self.exit_code
    }
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.report.trim_end())
    }
}

impl fmt::Debug for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for SnapshotError {}

/// A run that has failed, and so has no snapshot.
#[derive(Debug)]
pub struct FailedRun {
    /// Its seed.
    pub seed: u64,
    /// Its first failure, in one line.
    pub summary: String,
    /// The line of the expectation or the step that has failed.
    pub line: Option<usize>,
    /// What `sim run` prints for it.
    pub report: String,
    /// The code with which `sim run` exits.
    pub exit_code: u8,
}

/// A snapshot, and the runs that have given it.
#[derive(Debug)]
pub struct Taken {
    /// The snapshot.
    pub text: String,
    /// The seeds, sorted.
    pub seeds: Vec<u64>,
    /// The warnings of the first of them.
    pub warnings: Vec<String>,
    /// The number of inputs in its run, as a measure of the work.
    pub inputs: u64,
}

impl Taken {
    /// Returns the snapshot of a run that has passed, and whose scenario has no options for the timeline.
    pub fn of(scenario: &Scenario, outcome: &Outcome) -> Self {
        Self {
            text: report::snapshot(scenario, outcome),
            seeds: vec![outcome.seed],
            inputs: outcome.inputs,
            warnings: outcome.warnings.iter().map(ToString::to_string).collect(),
        }
    }

    /// Returns the warnings as lines for standard error.
    pub fn warning_lines(&self, scenario: &Scenario) -> String {
        escaped_lines(
            self.warnings
                .iter()
                .map(|it| format!("{}: {it}", scenario.file)),
        )
    }

    /// Returns its name in a diff.
    pub fn label(&self) -> String {
        match self.seeds.len() - 1 {
            0 => format!("seed {}", self.seeds[0]),
            more => format!("seed {} and {more} more", self.seeds[0]),
        }
    }
}

/// Returns the number of runs that have given these snapshots.
pub fn count_seeds<'a>(taken: impl IntoIterator<Item = &'a Taken>) -> usize {
    taken.into_iter().map(|it| it.seeds.len()).sum()
}

/// Takes the snapshot of one seed. A second play verifies determinism.
///
/// # Errors
/// The run has failed.
pub fn take(
    scenario: &Scenario,
    seed: u64,
    plays: Plays,
    progress: &dyn Fn(Time),
) -> Result<Taken, FailedRun> {
    // Nothing of a failed play is used again.
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        play_collecting(scenario, seed, plays, Collectors::default(), progress)
    }));
    let outcome = outcome.map_err(|_| FailedRun {
        seed,
        summary: "the core panicked".to_owned(),
        line: None,
        report: report::panicked(scenario, seed) + "\n",
        exit_code: 101,
    })?;
    if outcome.verdict != Verdict::AsExpected {
        return Err(FailedRun {
            seed,
            summary: report::summary(scenario, &outcome),
            line: outcome.failed_line(),
            report: report::text(scenario, &outcome),
            exit_code: outcome.verdict.exit_code(),
        });
    }
    Ok(Taken::of(scenario, &outcome))
}

/// Takes the snapshots of many seeds, until `stop` is set. Returns the distinct ones, the most
/// frequent first. `each` receives the number of finished seeds.
///
/// # Errors
/// That of the lowest seed that has failed.
pub fn take_all(
    scenario: &Scenario,
    seeds: Range<u64>,
    threads: usize,
    stop: &AtomicBool,
    each: &(dyn Fn(u64) + Sync),
) -> Result<Vec<Taken>, FailedRun> {
    let mut results = BTreeMap::new();
    work(
        seeds,
        threads,
        stop,
        |seed| (seed, take(scenario, seed, Plays::Once, &|_| {})),
        |(seed, result)| {
            results.insert(seed, result);
            each(results.len() as u64);
        },
    );
    let mut distinct: Vec<Taken> = Vec::new();
    for (seed, result) in results {
        let taken = result?;
        match distinct.iter_mut().find(|it| it.text == taken.text) {
            Some(known) => known.seeds.push(seed),
            None => distinct.push(taken),
        }
    }
    distinct.sort_by_key(|it| std::cmp::Reverse(it.seeds.len()));
    Ok(distinct)
}
