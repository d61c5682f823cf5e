//! Plays one scenario with many seeds, and sums the results up for each expectation.

mod table;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::AtomicBool;

use crate::play::{Outcome, play_timed};
use crate::scenario::Scenario;
use crate::workers::work;

pub use table::{json, text};

/// A time in nanoseconds, and the seed that had it.
pub type Sample = (u64, u64);

/// The results of one expectation.
#[derive(Clone, Debug, Default)]
pub struct Score {
    /// Number of seeds whose runs got as far as its verdict.
    pub judged: u64,
    /// The seeds that did not meet it, sorted by the time of the mistake or of the verdict.
    pub failed: Vec<Sample>,
    /// The earliest of these failures, as text.
    pub example: Option<String>,
    /// The times at which what it waits for came true, even too late, sorted. [`NEVER`] if it did not.
    pub reached: Vec<Sample>,
}

/// The time of something that did not happen before the end of its run.
pub const NEVER: u64 = u64::MAX;

/// The results of one configuration.
#[derive(Clone, Debug)]
pub struct Trial<'a> {
    /// The scenario with the settings of this configuration.
    pub scenario: &'a Scenario,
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
    /// The warnings, by their text without digits. Each has the text of its first seed, that seed,
    /// and the number of seeds.
    pub warnings: BTreeMap<String, (u64, String, u64)>,
}

/// Plays each scenario once with each seed, on `threads` threads, until all are played or `stop` is
/// set. `each` receives the number of finished seeds.
pub fn trials<'a>(
    scenarios: &'a [Scenario],
    seeds: Range<u64>,
    (threads, stop): (usize, &AtomicBool),
    each: &(dyn Fn(u64) + Sync),
) -> Vec<Trial<'a>> {
    let mut trials = Vec::from_iter(scenarios.iter().map(Trial::new));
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
    fn new(scenario: &'a Scenario) -> Self {
        Self {
            scenario,
            played: 0,
            failed: Vec::new(),
            digests: 0,
            scores: vec![Score::default(); scenario.expects.len()],
            broken: BTreeMap::new(),
            warnings: BTreeMap::new(),
        }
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
        let mut end = u64::MAX;
        if let Some((at, _, broken)) = &outcome.broken {
            insert(self.broken.entry(broken.rule).or_default(), seed);
            end = *at;
        }
        for (index, expect) in self.scenario.expects.iter().enumerate() {
            let score = &mut self.scores[index];
            score.judged += u64::from(expect.by <= end);
            if let Some(reached) = outcome
                .reached
                .get(index)
                .filter(|_| expect.by <= end && expect.what.waits())
            {
                insert(&mut score.reached, (reached.unwrap_or(NEVER), seed));
            }
        }
        for unmet in outcome
            .unmet
            .iter()
            .filter(|unmet| self.scenario.expects[unmet.index].by <= end)
        {
            let score = &mut self.scores[unmet.index];
            if insert(&mut score.failed, (unmet.at, seed)) == 0 {
                score.example = Some(unmet.mistake.as_ref().unwrap_or(&unmet.seen).clone());
            }
        }
        for warning in &outcome.warnings {
            // Times differ from seed to seed, but the line that a warning begins with does not.
            let (line, rest) = warning.split_once(": at ").unwrap_or((warning, ""));
            let key = format!(
                "{line} {}",
                rest.replace(|char: char| char.is_ascii_digit(), "")
            );
            let (first, text, count) =
                self.warnings
                    .entry(key)
                    .or_insert((u64::MAX, String::new(), 0));
            *count += 1;
            if seed < *first {
                (*first, *text) = (seed, warning.clone());
            }
        }
    }
}

impl Score {
    /// Returns the times at which it came true, and the number of seeds in which it did not.
    pub fn times(&self) -> (&[Sample], usize) {
        let count = self.reached.partition_point(|(time, _)| *time < NEVER);
        (&self.reached[..count], self.reached.len() - count)
    }

    /// Returns the most telling seed: the slowest if the expectation waits for something, and
    /// otherwise the one that fails first.
    pub fn worst_seed(&self) -> Option<u64> {
        let has_failed = |seed| self.failed.iter().any(|(_, failed)| *failed == seed);
        let longest = self.reached.last().map(|(time, _)| *time);
        let mut slowest = self
            .reached
            .iter()
            .filter(|(time, _)| Some(*time) == longest);
        slowest
            .find(|(_, seed)| self.failed.is_empty() || has_failed(*seed))
            .or_else(|| self.failed.first())
            .map(|(_, seed)| *seed)
    }
}

/// Returns the median time of sorted samples.
pub fn median(samples: &[Sample]) -> Option<u64> {
    samples
        .get(samples.len().checked_sub(1)? / 2)
        .map(|(time, _)| *time)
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
        let score = Score {
            failed: vec![(9, 2)],
            reached: vec![(5, 1), (5, 2)],
            ..Score::default()
        };
        assert_eq!(score.worst_seed(), Some(2));
    }
}
