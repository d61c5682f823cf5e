//! `sim merge`: combines the results of a sweep that was split over several machines.
//!
//! A *sweep* runs one random scenario for each seed of a range, and a *shard* is one machine's part
//! of the seeds. Their logs may overlap or be incomplete, so each seed counts once, and the seeds
//! without a result are listed.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{BufRead, Read as _};
use std::ops::Range;

use super::line::{self, Origin};
use super::sweep::{Played, Shard, Tally};

/// A log can have any length, because it is read line by line.
const LINE_BYTES_MAX: usize = 32 << 20;

/// Largest number of shards that get a command each. Kubernetes has the same limit.
const SHARDS_MAX: u64 = 100_000;

/// The results of all logs that were read so far.
#[derive(Debug, Default)]
pub struct Merger {
    /// The first result of each seed, with its file and line.
    seeds: BTreeMap<u64, (Played, String)>,
    /// The smallest range that contains all ranges.
    range: Option<Range<u64>>,
    /// Number of lines for each number of shards.
    splits: BTreeMap<u64, u64>,
    first: Option<FirstResult>,
}

/// The first result that was read. All others must come from its build.
#[derive(Clone, Debug)]
struct FirstResult {
    build: String,
    /// Its file and line.
    place: String,
}

/// The seeds of one shard that have no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// From the first missing seed to the last one. Some between them may have a result.
    pub seeds: Range<u64>,
    /// The shard.
    pub shard: Shard,
    /// Number of missing seeds.
    pub count: u64,
}

impl Merger {
    /// Requires a result for each of these seeds, and for all between them and other required ones.
    pub fn require(&mut self, seeds: Range<u64>) {
        let range = self.range.get_or_insert_with(|| seeds.clone());
        *range = range.start.min(seeds.start)..range.end.max(seeds.end);
    }

    /// Reads the log of any number of shards. Returns warnings about its unusable parts.
    ///
    /// # Errors
    /// The log cannot be read, or it has a result that is invalid or from another build.
    pub fn read(&mut self, name: &str, mut log: impl BufRead) -> Result<Vec<String>, String> {
        let mut warnings = Vec::new();
        let mut is_empty = true;
        for number in 1u64.. {
            let (mut bytes, place) = (Vec::new(), format!("{name}:{number}"));
            let read = log
                .by_ref()
                .take(LINE_BYTES_MAX as u64 + 1)
                .read_until(b'\n', &mut bytes);
            if read.map_err(|error| format!("{name}: cannot be read: {error}"))? == 0 {
                break;
            }
            bytes.pop_if(|last| *last == b'\n');
            if bytes.len() > LINE_BYTES_MAX {
                let most = LINE_BYTES_MAX >> 20;
                return Err(format!("{place}: the line exceeds the limit of {most} MiB"));
            }
            let (results, is_cut) = line::find(&String::from_utf8_lossy(&bytes));
            if is_cut {
                warnings.push(format!("{place}: skipped an incomplete line"));
            }
            for result in results {
                line::read(&result)
                    .and_then(|(played, origin)| self.add(played, origin, &place))
                    .map_err(|problem| format!("{place}: {problem}"))?;
                is_empty = false;
            }
        }
        if is_empty {
            let expected = "expected the output of `sim sweep --format json`";
            warnings = vec![format!("{name}: has no result of a seed: {expected}")];
        }
        Ok(warnings)
    }

    fn add(&mut self, played: Played, origin: Origin, place: &str) -> Result<(), String> {
        let first = self.first.get_or_insert_with(|| FirstResult {
            build: origin.build.clone(),
            place: place.to_owned(),
        });
        if first.build != origin.build {
            return Err(format!(
                "run by build {}, but {} by build {}. Remove the logs of one build, and run their seeds with the other",
                origin.build, first.place, first.build
            ));
        }
        self.require(origin.seeds);
        *self.splits.entry(origin.shard.count).or_default() += 1;
        match self.seeds.entry(played.seed) {
            Entry::Vacant(entry) => {
                entry.insert((played, place.to_owned()));
            }
            Entry::Occupied(entry) => {
                let (known, known_place) = entry.into_mut();
                if known.digest != played.digest {
                    let [one, other] =
                        [&*known, &played].map(|run| run.digest.as_deref().unwrap_or("none"));
                    known.failure = Some(format!(
                        "two runs differ: digest {one} in {known_place}, {other} in {place}"
                    ));
                } else if known.failure.is_none() {
                    known.failure = played.failure;
                }
            }
        }
        Ok(())
    }

    /// Returns the one sweep that equals all shards together, or `None` if there is no result.
    pub fn origin(&self) -> Option<Origin> {
        Some(Origin {
            seeds: self.range.clone()?,
            shard: Shard::WHOLE,
            build: self.first.as_ref()?.build.clone(),
        })
    }

    /// Returns one result for each seed, in the order of the seeds.
    pub fn played(&self) -> impl Iterator<Item = &Played> {
        self.seeds.values().map(|(played, _)| played)
    }

    /// Returns the sum of the results. Its `next` is the first missing seed.
    pub fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        for played in self.played() {
            tally.add(played);
        }
        let mut required = self.range.clone().unwrap_or_default();
        tally.next = required.find(|seed| !self.seeds.contains_key(seed));
        tally
    }

    /// Returns the shards with missing seeds. If the logs split the seeds in different ways, the
    /// split with the most lines counts.
    pub fn gaps(&self) -> Vec<Gap> {
        let Range { start, end } = self.range.clone().unwrap_or_default();
        let usable = self
            .splits
            .iter()
            .filter(|(parts, _)| **parts <= SHARDS_MAX);
        let most_used = usable.max_by_key(|(_, lines)| **lines);
        let parts = most_used.map_or(1, |(&parts, _)| parts);
        let mut played = BTreeMap::<u64, u64>::new();
        for seed in self.seeds.keys() {
            *played.entry(seed % parts).or_default() += 1;
        }
        // A range can have 2^64 seeds, so each search ends at the first missing one.
        let gap = |first: u64| {
            let part = first % parts;
            let all = (end - first).div_ceil(parts);
            let seeds = (0..all).map(|step| first + step * parts);
            let mut missing = seeds.filter(|seed| !self.seeds.contains_key(seed));
            let low = missing.next()?;
            Some(Gap {
                seeds: low..missing.next_back().unwrap_or(low) + 1,
                shard: Shard {
                    index: part,
                    count: parts,
                },
                count: all - played.get(&part).unwrap_or(&0),
            })
        };
        let firsts = start..end.min(start.saturating_add(parts));
        let mut gaps: Vec<Gap> = firsts.filter_map(gap).collect();
        gaps.sort_by_key(|gap| gap.shard);
        gaps
    }
}
