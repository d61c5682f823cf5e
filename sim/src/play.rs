//! Runs a scenario: plays it twice with the same seed and compares the results.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::check::Broken;
use crate::check::expectations::Unmet;
use crate::draw::Purpose;
use crate::faults::Faults;
use crate::record::history::{History, NODES_MAX};
use crate::record::tapes::Tapes;
use crate::record::timeline::{EntrySink, Timeline};
use crate::record::trace::Digest;
use crate::record::words::first_few;
use crate::scenario::{HostId, Scenario};
use crate::units::Seconds;
use crate::world::{Owed, World};

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// Number of plays.
    pub plays: u8,
    /// Hash over every output of every node.
    pub digest: Digest,
    /// The timeline of the first play.
    pub timeline: Timeline,
    /// Counts of the injected faults.
    pub faults: Faults,
    /// The deliveries of user events that the expectation `delivered` has checked.
    pub owed: Owed,
    /// Warnings about steps, faults and settings that had no effect.
    pub warnings: Vec<String>,
    /// Number of expectations that were met.
    pub met: usize,
    /// Expectations that were not met, by the time of their mistake.
    pub unmet: Vec<Unmet>,
    /// For each expectation, the time in nanoseconds since which what it waits for has held, or at
    /// which it held too late. `None` if it never did. Empty if such times were not looked for.
    pub reached: Vec<Option<u64>>,
    /// The first broken safety rule, with its time in nanoseconds and the node.
    pub broken: Option<(u64, Option<HostId>, Broken)>,
    /// Number of inputs that the nodes processed.
    pub inputs: u64,
    /// The verdict.
    pub verdict: Verdict,
}

/// The first failure of a run.
#[derive(Clone, Copy, Debug)]
pub enum Failure<'a> {
    /// The two plays differ after this time.
    Differs(Seconds),
    /// A safety rule is broken. The first field is the time in nanoseconds.
    Broken(u64, &'a Broken),
    /// An expectation is not met.
    Unmet(&'a Unmet),
}

impl fmt::Display for Failure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Differs(from) => write!(f, "the two runs differ after {from}"),
            Self::Broken(_, broken) => broken.fmt(f),
            Self::Unmet(unmet) => match (&unmet.mistake, &unmet.closest_reply) {
                (Some(mistake), _) => write!(f, "{mistake}; expected {}", unmet.expected),
                (None, Some((_, reply))) => write!(f, "expected {}; {reply}", unmet.expected),
                (None, None) => write!(f, "expected {}; {}", unmet.expected, unmet.seen),
            },
        }
    }
}

impl Outcome {
    /// Returns `true` if the run reached its end and met the expectation with this index.
    pub(crate) fn meets(&self, index: usize) -> bool {
        self.broken.is_none() && self.unmet.iter().all(|unmet| unmet.index != index)
    }

    /// Returns the first failure, or `None` if there is none.
    pub fn failure(&self) -> Option<Failure<'_>> {
        if let Verdict::Differs { from, .. } = self.verdict {
            return Some(Failure::Differs(from));
        }
        match &self.broken {
            Some((at, _, broken)) => Some(Failure::Broken(*at, broken)),
            None => self.unmet.first().map(Failure::Unmet),
        }
    }
}

/// The verdict on a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every expectation was met and every rule held.
    AsExpected,
    /// An expectation was not met or a rule is broken.
    Failed,
    /// The two plays differ, so the run is not deterministic.
    Differs {
        /// The last whole second, since the world began, at which both plays were still equal.
        from: Seconds,
        /// The first output that differs, from each play.
        first: Option<(String, String)>,
    },
}

impl Verdict {
    /// Returns the exit code of the program.
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::AsExpected => 0,
            Self::Failed => 1,
            Self::Differs { .. } => 3,
        }
    }
}

/// Plays `scenario` twice with `seed` and compares the results.
///
/// The plays restore nodes from their own checkpoints at different times. Equal digests thus also
/// show that a restored node behaves exactly as the original would.
///
/// Calls `progress` after each simulated second with the number of the play (0 or 1) and the time
/// in nanoseconds.
pub fn play_twice(scenario: &Scenario, seed: u64, progress: &dyn Fn(u8, u64)) -> Outcome {
    run(
        scenario,
        [seed; 2],
        2,
        Detail::Full(Records::default()),
        progress,
    )
}

/// Destinations for records of the first play. They survive a panic of the core.
#[derive(Default)]
pub struct Records<'a> {
    /// Data for the page of `--report`.
    pub history: Option<&'a mut History>,
    /// Receives every timeline entry, including those that the outcome's timeline does not keep.
    pub entries: Option<EntrySink<'a>>,
    /// Receives a recording of each process.
    pub tapes: Option<&'a mut Tapes>,
}

/// Plays `scenario` as often as its `plays` setting demands, and records the first play.
pub fn play_recorded(
    scenario: &Scenario,
    seed: u64,
    records: Records<'_>,
    progress: &dyn Fn(u8, u64),
) -> Outcome {
    run(
        scenario,
        [seed; 2],
        scenario.plays,
        Detail::Full(records),
        progress,
    )
}

/// Plays `scenario` once with `seed`. This takes half the time, but does not show that the scenario
/// is deterministic.
pub fn play_once(scenario: &Scenario, seed: u64) -> Outcome {
    run(
        scenario,
        [seed; 2],
        1,
        Detail::Full(Records::default()),
        &|_, _| {},
    )
}

/// Plays `scenario` once or twice. Returns `None` if the core panicked.
pub fn play_caught(scenario: &Scenario, seed: u64, twice: bool) -> Option<Outcome> {
    let plays = if twice { 2 } else { 1 };
    caught(scenario, seed, plays, Detail::Verdict)
}

/// Plays `scenario` once, with few restores: without a second play, they show only whether a
/// checkpoint can be read. Returns `None` if the core panicked.
pub fn play_quickly(scenario: &Scenario, seed: u64) -> Option<Outcome> {
    caught(scenario, seed, 1, Detail::Quick)
}

/// Plays `scenario` once, and finds the times at which its expectations come true. Returns `None` if
/// the core panicked.
pub fn play_timed(scenario: &Scenario, seed: u64) -> Option<Outcome> {
    caught(scenario, seed, 1, Detail::Times)
}

/// Returns `None` if the core panicked. Unwinding is safe, because nothing of a failed play is used
/// again.
fn caught(scenario: &Scenario, seed: u64, plays: u8, detail: Detail<'_>) -> Option<Outcome> {
    let play = || run(scenario, [seed; 2], plays, detail, &|_, _| {});
    catch_unwind(AssertUnwindSafe(play)).ok()
}

/// The results that are wanted of a play. Each includes those before it, and takes longer.
enum Detail<'a> {
    /// The verdict, with few restores.
    Quick,
    Verdict,
    /// The times at which expectations come true.
    Times,
    /// The causes of reports, the timeline around a late mistake, and these records.
    Full(Records<'a>),
}

/// Largest cluster in which the times of expectations are looked for, ten times a second.
const TIMED_NODES_MAX: usize = 200;

/// Plays `scenario` once with the first seed, or with both seeds, and compares the results.
fn run(
    scenario: &Scenario,
    seeds: [u64; 2],
    plays: u8,
    detail: Detail<'_>,
    progress: &dyn Fn(u8, u64),
) -> Outcome {
    let restores = [Purpose::RestoreFirst, Purpose::RestoreSecond];
    let is_quick = matches!(detail, Detail::Quick);
    let is_timed = matches!(detail, Detail::Times | Detail::Full(_))
        && scenario.nodes.len() <= TIMED_NODES_MAX;
    let (explains, records) = match detail {
        Detail::Full(records) => (scenario.nodes.len() <= NODES_MAX, records),
        Detail::Quick | Detail::Verdict | Detail::Times => (false, Records::default()),
    };
    let mut world = World::new(scenario, seeds[0], restores[0], None, records.history);
    world.observer.record_to(records.tapes);
    if explains {
        world.network.keep_trail();
        world.observer.follow_timeline();
    }
    if is_quick {
        world.hosts.restore_rarely();
    }
    if is_timed {
        world.observer.time();
    }
    let played = world.play(records.entries, &|now| progress(0, now));
    let again = |place: usize, window, tick: &dyn Fn(u64)| {
        let world = World::new(scenario, seeds[place], restores[place], window, None);
        world.play(None, tick).seen.trace
    };
    let mut seen = played.seen;
    seen.unmet.sort_by_key(|unmet| unmet.at);
    let mut verdict = match (&seen.broken, &seen.unmet[..]) {
        (None, []) => Verdict::AsExpected,
        _ => Verdict::Failed,
    };
    if plays == 2 {
        let (trace, second) = (&seen.trace, again(1, None, &|now| progress(1, now)));
        if trace.digest() != second.digest() {
            let from = trace.parting(&second);
            let window = Some((from.0, from.0.saturating_add(1_000_000_001)));
            let [one, other] = [0, 1].map(|place| again(place, window, &|_| {}));
            let first = one.first_difference(&other);
            let first = first.map(|(one, other)| (one.to_owned(), other.to_owned()));
            verdict = Verdict::Differs { from, first };
        }
    }
    let mut warnings = played.warnings;
    warnings.extend(scenario.silent(&played.faults));
    warnings.extend(scenario.idle_settings());
    warnings.extend(scenario.doubtful_names());
    // `plug` does not end a cut, and `heal` plugs nobody in.
    if !seen.unmet.is_empty() {
        for (step, how) in [("plug", "unplugged"), ("heal", "partitioned")] {
            let hosts = scenario.hosts();
            let apart = hosts.filter(|&host| played.links.apart_until(host) == Some(step));
            let apart = first_few(apart.map(|host| scenario.name(host)));
            if !apart.is_empty() {
                warnings.push(format!(
                    "warning: still {how} at the end: {apart}; add a `{step}` step if that is not intended"
                ));
            }
        }
    }
    Outcome {
        seed: seeds[0],
        plays,
        digest: seen.trace.digest(),
        timeline: seen.timeline,
        faults: played.faults,
        owed: seen.owed,
        warnings,
        met: seen.met,
        unmet: seen.unmet,
        reached: seen.reached,
        broken: seen.broken,
        inputs: played.inputs,
        verdict,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quick_play_has_the_same_outputs_with_fewer_restores() {
        let text = "[run]\nuntil = \"60s\"\n[cluster]\ncount = 4\n";
        let scenario = Scenario::parse("test.toml", text).expect("a scenario");
        let quick = play_quickly(&scenario, 1).expect("no panic");
        let usual = play_once(&scenario, 1);
        assert_eq!(quick.digest, usual.digest);
        assert!((1..usual.faults.restores / 4).contains(&quick.faults.restores));
    }

    #[test]
    fn two_plays_that_differ_are_told_apart_and_the_first_difference_is_shown() {
        let text = "[run]\nuntil = \"9s\"\n[cluster]\nnodes = [\"a\", \"b\"]\n";
        let scenario = Scenario::parse("test.toml", text).expect("a scenario");
        let outcome = run(&scenario, [1, 2], 2, Detail::Verdict, &|_, _| {});
        let Verdict::Differs {
            first: Some((one, other)),
            ..
        } = &outcome.verdict
        else {
            panic!("two seeds came to the same: {:?}", outcome.verdict);
        };
        assert_ne!(one, other);
        assert_eq!(outcome.verdict.exit_code(), 3);
        assert!(crate::report::text(&scenario, &outcome).contains("\n  first run:  "));
    }
}
