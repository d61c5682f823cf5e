//! `sim run --seeds`: runs one scenario with many seeds, and summarises how often and when each
//! expectation fails.
//!
//! A [`Trial`] has the results of one *configuration*, the scenario with one list of settings. With
//! `--against` there are two, which are compared on the same seeds.

mod table;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::AtomicBool;

use villein_core::Time;

use crate::play::{Outcome, play_timed};
use crate::scenario::{Miss, Scenario, Warning, WarningGroup};
use crate::workers::work;
use crate::world::Owed;

pub use table::{json, seed_to_inspect, text};

/// A time, and the seed that had it. Samples sort by their times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sample {
    /// The time in the scenario.
    pub at: Time,
    /// The seed.
    pub seed: u64,
}

/// A warning that several seeds have in common, apart from its numbers.
#[derive(Clone, Debug)]
pub struct CommonWarning {
    /// The lowest of these seeds.
    pub seed: u64,
    /// The warning of that seed.
    pub warning: Warning,
    /// The number of these seeds.
    pub seeds: u64,
}

/// The results of one expectation.
#[derive(Clone, Debug, Default)]
pub struct Score {
    /// Number of seeds whose runs got as far as its verdict.
    pub judged: u64,
    /// The seeds that did not meet it, sorted by the time of the failure or of the verdict.
    pub failed: Vec<Sample>,
    /// The earliest of these failures, as text.
    pub example: Option<String>,
    /// The times at which what it waits for came true, even too late, sorted. [`NEVER`] if it did not.
    pub reached: Vec<Sample>,
}

/// The time of something that did not happen before the end of its run.
pub const NEVER: Time = Time::MAX;

/// The results of one configuration.
#[derive(Clone, Debug)]
pub struct Trial<'a> {
    /// The scenario with the settings of this configuration.
    pub scenario: &'a Scenario,
    /// The seeds that were to be played.
    pub seeds: Range<u64>,
    /// Number of seeds that were played.
    pub played: u64,
    /// The seeds that failed in any way, sorted.
    pub failed: Vec<u64>,
    /// The sum of the digests of all runs.
    pub digests: u128,
    /// The results of each expectation.
    pub scores: Vec<Score>,
    /// The seeds in which a safety rule was broken or the core panicked, by the rule.
    pub broken: BTreeMap<&'static str, Vec<u64>>,
    /// The seeds in which a step has never acted, by the line of the step, each with the problem of the first seed.
    pub idle_steps: BTreeMap<usize, (Vec<u64>, Miss)>,
    /// The deliveries that `delivered` has checked in all runs.
    pub owed: Owed,
    /// The warnings, by their group.
    warnings: BTreeMap<WarningGroup, CommonWarning>,
}

/// Plays each scenario once with each seed, on `threads` threads, until all are played or `stop` is
/// set. `each` receives the number of finished seeds.
pub fn trials<'a>(
    scenarios: &'a [Scenario],
    seeds: Range<u64>,
    threads: usize,
    stop: &AtomicBool,
    each: &(dyn Fn(u64) + Sync),
) -> Vec<Trial<'a>> {
    let mut trials = Vec::from_iter(scenarios.iter().map(|it| Trial::new(it, seeds.clone())));
    let play = |seed| {
        let outcomes = scenarios.iter().map(|scenario| play_timed(scenario, seed));
        (seed, Vec::from_iter(outcomes))
    };
    work(seeds, threads, stop, play, |(seed, outcomes)| {
        for (trial, outcome) in trials.iter_mut().zip(outcomes) {
            trial.add(seed, outcome.as_ref());
        }
        each(trials[0].played);
    });
    trials
}

impl<'a> Trial<'a> {
    fn new(scenario: &'a Scenario, seeds: Range<u64>) -> Self {
        Self {
            scenario,
            seeds,
            played: 0,
            failed: Vec::new(),
            digests: 0,
            scores: vec![Score::default(); scenario.expects.len()],
            broken: BTreeMap::new(),
            idle_steps: BTreeMap::new(),
            owed: Owed::default(),
            warnings: BTreeMap::new(),
        }
    }

    /// Returns the number of seeds that were to be played.
    pub fn planned(&self) -> u64 {
        self.seeds.end - self.seeds.start
    }

    /// Returns `false` if the run was stopped before every seed was played.
    pub fn is_complete(&self) -> bool {
        self.played == self.planned()
    }

    /// Adds a run. It has no outcome if the core panicked. The order of the runs does not matter.
    fn add(&mut self, seed: u64, outcome: Option<&Outcome>) {
        self.played += 1;
        if outcome.is_none_or(|outcome| outcome.failure().is_some()) {
            insert(&mut self.failed, seed);
        }
        let Some(outcome) = outcome else {
            insert(
                self.broken.entry("the core does not panic").or_default(),
                seed,
            );
            return;
        };
        self.digests = self.digests.wrapping_add(outcome.digest.0);
        let mut end = Time::MAX;
        if let Some(violation) = &outcome.broken {
            insert(self.broken.entry(violation.broken.rule).or_default(), seed);
            end = violation.at;
        }
        for (index, expect) in self.scenario.expects.iter().enumerate() {
            // A broken rule has ended the run before this verdict.
            if expect.by > end {
                continue;
            }
            let score = &mut self.scores[index];
            score.judged += 1;
            if expect.what.waits()
                && let Some(reached) = outcome.reached.get(index)
            {
                insert(
                    &mut score.reached,
                    Sample {
                        at: reached.unwrap_or(NEVER),
                        seed,
                    },
                );
            }
            if let Some(unmet) = outcome.unmet.iter().find(|unmet| unmet.index == index) {
                let is_earliest = insert(&mut score.failed, Sample { at: unmet.at, seed }) == 0;
                if is_earliest {
                    score.example = Some(unmet.evidence().to_string());
                }
            }
        }
        for miss in &outcome.idle_steps {
            let entry = self.idle_steps.entry(miss.line);
            let (seeds, first) = entry.or_insert_with(|| (Vec::new(), miss.clone()));
            // Several steps can share a line.
            if !seeds.contains(&seed) && insert(seeds, seed) == 0 {
                first.clone_from(miss);
            }
        }
        self.owed.add(&outcome.owed);
        for warning in &outcome.warnings {
            self.add_warning(seed, warning);
        }
    }

    /// Returns one warning of each group, in the order in which reports list them.
    pub fn warnings(&self) -> Vec<&CommonWarning> {
        let mut groups = Vec::from_iter(&self.warnings);
        groups.sort_by_cached_key(|(group, _)| group.sort_key());
        groups.into_iter().map(|(_, common)| common).collect()
    }

    fn add_warning(&mut self, seed: u64, warning: &Warning) {
        let first = || CommonWarning {
            seed,
            warning: warning.clone(),
            seeds: 0,
        };
        let common = self.warnings.entry(warning.group()).or_insert_with(first);
        common.seeds += 1;
        if seed < common.seed {
            common.seed = seed;
            common.warning = warning.clone();
        }
    }
}

impl Score {
    /// Returns the samples in which it came true.
    pub fn came_true(&self) -> &[Sample] {
        &self.reached[..self.reached.partition_point(|sample| sample.at < NEVER)]
    }

    /// Returns the number of seeds in which it never came true.
    pub fn never_true(&self) -> usize {
        self.reached.len() - self.came_true().len()
    }

    /// Returns the most telling seed: the slowest if the expectation waits for something, and
    /// otherwise the one that fails first.
    pub fn worst_seed(&self) -> Option<u64> {
        let has_failed = |seed| self.failed.iter().any(|failed| failed.seed == seed);
        let latest = self.reached.last().map(|sample| sample.at);
        let mut slowest = self
            .reached
            .iter()
            .filter(|sample| Some(sample.at) == latest);
        let slowest = slowest.find(|sample| self.failed.is_empty() || has_failed(sample.seed));
        Some(slowest.or_else(|| self.failed.first())?.seed)
    }
}

/// Returns the median time of sorted samples.
pub fn median(samples: &[Sample]) -> Option<Time> {
    Some(samples[samples.len().checked_sub(1)? / 2].at)
}

/// Inserts an item into a sorted list, and returns its index.
fn insert<T: Ord>(sorted: &mut Vec<T>, item: T) -> usize {
    let index = sorted.partition_point(|other| *other < item);
    sorted.insert(index, item);
    index
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_seed_is_one_that_fails_even_if_another_is_as_slow() {
        let sample = |at, seed| Sample {
            at: Time::from_nanos(at),
            seed,
        };
        let score = Score {
            failed: vec![sample(9, 2)],
            reached: vec![sample(5, 1), sample(5, 2)],
            ..Score::default()
        };
        assert_eq!(score.worst_seed(), Some(2));
    }
}
