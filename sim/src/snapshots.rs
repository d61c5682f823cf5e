//! Snapshots: the outcome of a scenario as a text that does not depend on the seed.
//!
//! A digest changes with every packet. A snapshot has only the steps, what the nodes' handlers and
//! operators got between them, the final member lists and the verdict. Users keep these texts in their
//! repositories, so a change of the wording breaks their tests.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Range, RangeInclusive};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::AtomicBool;

use villein_core::Time;

use crate::play::{Collectors, Plays, Verdict, play_collecting};
use crate::report;
use crate::scenario::Scenario;
use crate::workers::work;

/// The number of seeds with which [`repeat`] tries, and the inputs that it aims at: a few seconds.
const REPEATS: RangeInclusive<u64> = 2..=19;
const REPEAT_INPUTS: u64 = 500_000;

/// Runs the scenario in a file with its own seed, and returns its snapshot, as
/// `sim run FILE --format=snapshot` prints it. Pass that to `insta::assert_snapshot!`.
///
/// # Errors
/// The file is unreadable or invalid, or the run has failed an expectation or an invariant.
pub fn snapshot(path: impl AsRef<Path>) -> Result<String, SnapshotError> {
    let scenario = Scenario::load(path.as_ref()).map_err(|error| SnapshotError {
        report: error.to_string(),
        exit_code: 2,
    })?;
    take(&scenario, scenario.seed, Plays::of(&scenario, 2), &|_| {})
        .map(|taken| taken.text)
        .map_err(|failed| SnapshotError {
            report: failed.report,
            exit_code: failed.exit_code,
        })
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
    /// The line of its first unmet expectation.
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
            line: outcome.unmet.first().map(|unmet| unmet.line),
            report: report::text(scenario, &outcome),
            exit_code: outcome.verdict.exit_code(),
        });
    }
    Ok(Taken {
        text: report::snapshot(scenario, &outcome),
        seeds: vec![seed],
        inputs: outcome.inputs,
        warnings: outcome.warnings.iter().map(ToString::to_string).collect(),
    })
}

/// What other seeds make of a snapshot.
pub struct Repeats {
    /// The seeds that were tried. They follow that of the snapshot.
    pub seeds: Range<u64>,
    /// The seeds with another result, each with its snapshot unless its run has failed.
    pub others: BTreeMap<u64, Option<String>>,
}

/// Tries to repeat a snapshot with the next seeds. A large scenario gets fewer of them.
pub fn repeat(scenario: &Scenario, taken: &Taken, threads: usize) -> Repeats {
    let count = (REPEAT_INPUTS / taken.inputs.max(1)).clamp(*REPEATS.start(), *REPEATS.end());
    let first = taken.seeds[0].saturating_add(1).min(u64::MAX - count);
    let seeds = first..first + count;
    let mut others = BTreeMap::new();
    work(
        seeds.clone(),
        threads,
        &AtomicBool::new(false),
        |seed| {
            (
                seed,
                take(scenario, seed, Plays::Once, &|_| {})
                    .ok()
                    .map(|it| it.text),
            )
        },
        |(seed, text)| {
            if text.as_ref() != Some(&taken.text) {
                others.insert(seed, text);
            }
        },
    );
    Repeats { seeds, others }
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
