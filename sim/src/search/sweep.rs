//! `sim sweep`: runs the random scenario (`random/`) of each seed in a range, and saves those that
//! fail as scenario files. The range can be split into *shards* for several machines.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use villein::internal::files::durable::write_output;
use villein_core::Time;

use crate::faults::Faults;
use crate::play::play_caught;
use crate::scenario::Scenario;
use crate::search::random;
use crate::units::TimeExt;
use crate::workers::work;
use crate::world::Owed;

/// Seeds divisible by this number are played twice, to check that the simulation is deterministic.
const TWICE_EVERY: u64 = 16;

/// Options of a sweep.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Range of seeds.
    pub seeds: Range<u64>,
    /// The part of them that is played.
    pub shard: Shard,
    /// Number of threads.
    pub jobs: usize,
    /// Directory for the scenarios of failing seeds.
    pub out: PathBuf,
}

/// A part of a sweep: the seeds whose remainder by `count` is `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shard {
    /// The number of this part, from 0.
    pub index: u64,
    /// The number of all parts.
    pub count: u64,
}

impl Shard {
    /// The only part of a sweep that is not split.
    pub const WHOLE: Self = Self { index: 0, count: 1 };
}

/// Shown as `--shard` takes it.
impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.index, self.count)
    }
}

/// Results of a sweep so far.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// Number of seeds played.
    pub played: u64,
    /// Failing seeds, each with its first failure.
    pub failed: Vec<(u64, String)>,
    /// Fault counters, summed over all seeds.
    pub faults: Faults,
    /// Deliveries of user events, summed over all seeds.
    pub owed: Owed,
    /// Number of seeds played for each kind of scenario.
    pub kinds: BTreeMap<String, u64>,
    /// Inputs that the nodes processed.
    pub inputs: u64,
    /// Simulated time.
    pub simulated: Duration,
    /// First seed of the shard that was not started; `None` if all were.
    pub next: Option<u64>,
}

/// Result of one seed.
#[derive(Clone, Debug, Default)]
pub struct Played {
    /// The seed.
    pub seed: u64,
    /// The first failure; `None` if the seed passed.
    pub failure: Option<String>,
    /// Digest of all outputs; `None` if the scenario could not be played to its end.
    pub digest: Option<String>,
    /// The title of the scenario: its kind.
    pub kind: String,
    /// Fault counters.
    pub faults: Faults,
    pub(super) owed: Owed,
    pub(super) inputs: u64,
    pub(super) simulated: Duration,
}

impl Tally {
    pub(super) fn add(&mut self, played: &Played) {
        self.played += 1;
        if let Some(failure) = &played.failure {
            self.failed.push((played.seed, failure.clone()));
        }
        self.faults.add(&played.faults);
        self.owed.add(&played.owed);
        *self.kinds.entry(played.kind.clone()).or_default() += 1;
        self.inputs = self.inputs.saturating_add(played.inputs);
        self.simulated = self.simulated.saturating_add(played.simulated);
    }

    /// Returns the results as a JSON object.
    pub fn json(&self) -> Value {
        let mut line = self.faults.json(Time::ZERO);
        line["kind"] = "sweep".into();
        line["seeds"] = self.played.into();
        line["failed"] = self.failed.iter().map(|(seed, _)| *seed).collect();
        line["kinds"] = json!(self.kinds);
        line["deliveries"] = self.owed.json();
        line["inputs"] = self.inputs.into();
        line["simulated_s"] = self.simulated.as_secs().into();
        line["next"] = self.next.into();
        line
    }
}

/// Runs a sweep until all seeds are played or `stop` is set. `each` receives every finished seed
/// and the results so far, in the order in which the seeds finish.
///
/// # Errors
/// A failing scenario cannot be written.
pub fn sweep(
    plan: &Plan,
    stop: &AtomicBool,
    each: &(dyn Fn(&Played, &Tally) + Sync),
) -> std::io::Result<Tally> {
    let Shard { index, count } = plan.shard;
    let mut seeds = plan.seeds.clone().filter(|seed| seed % count == index);
    let mut tally = Tally::default();
    let mut result = Ok(());
    work(&mut seeds, plan.jobs, stop, play, |played| {
        let kept = keep(&plan.out, &played);
        tally.add(&played);
        each(&played, &tally);
        if kept.is_err() {
            result = kept;
            stop.store(true, Ordering::Relaxed);
        }
    });
    tally.failed.sort();
    tally.next = seeds.next();
    result.map(|()| tally)
}

/// Plays the random scenario of one seed.
pub fn play(seed: u64) -> Played {
    let broken = |failure| Played {
        seed,
        failure: Some(failure),
        kind: "broken".to_owned(),
        ..Played::default()
    };
    let text = random::scenario(seed);
    let scenario = match Scenario::parse("random", &text) {
        Ok(scenario) => scenario,
        Err(error) => return broken(format!("the random scenario cannot be read: {error}")),
    };
    match play_caught(&scenario, seed, seed.is_multiple_of(TWICE_EVERY)) {
        Some(outcome) => Played {
            seed,
            failure: outcome.failure().map(|failure| failure.to_string()),
            digest: Some(outcome.digest.to_string()),
            kind: scenario.title.clone(),
            inputs: outcome.inputs,
            simulated: scenario.until.since_start(),
            faults: outcome.faults,
            owed: outcome.owed,
        },
        None => broken("the core panicked".to_owned()),
    }
}

/// Writes the scenario of a failing seed to a file, with the failure as a comment at the top.
///
/// # Errors
/// The file cannot be written.
pub fn keep(out: &Path, played: &Played) -> std::io::Result<()> {
    let Some(failure) = &played.failure else {
        return Ok(());
    };
    std::fs::create_dir_all(out)?;
    let comment = String::from_iter(failure.lines().map(|line| format!("# {line}\n")));
    let path = out.join(format!("seed-{}.toml", played.seed));
    write_output(&path, comment + &random::scenario(played.seed))
}
