//! Runs a scenario twice with the same seed, and compares the results.
//!
//! The two plays restore their nodes from checkpoints at different times, and must still give the
//! same digest. If they do not, both are repeated to find the first output that differs. The
//! functions here differ only in how much they record, which decides how long they take.
//!
//! A *play* is one execution of the scenario, and the *digest* is a hash over every output of every
//! node.

use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use villein_core::{Status, Time};

use crate::check::Violation;
use crate::check::expectations::Unmet;
use crate::draw::Purpose;
use crate::faults::Faults;
use crate::record::history::{History, NODES_MAX};
use crate::record::packet::Packets;
use crate::record::tapes::Tapes;
use crate::record::timeline::{EntrySink, Timeline};
use crate::record::trace::{Digest, Trace};
use crate::record::words::first_ten;
use crate::scenario::{HostId, Scenario, Separation, Warning};
use crate::units::{SECOND, Seconds};
use crate::world::network::Links;
use crate::world::{Narration, Owed, Played, World};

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
    /// Its story. Empty if only the verdict or the times were wanted.
    pub(crate) narration: Narration,
    /// Its packets, if the scenario's selection has them.
    pub(crate) packets: Packets,
    /// Its final member lists, if it has a story.
    pub(crate) views: Vec<String>,
    /// Counts of the injected faults.
    pub faults: Faults,
    /// The deliveries of user events that the expectation `delivered` has checked.
    pub owed: Owed,
    /// Warnings about steps, faults and settings that had no effect.
    pub warnings: Vec<Warning>,
    /// Number of expectations that were met.
    pub met: usize,
    /// Expectations that were not met, by the time of their failure.
    pub unmet: Vec<Unmet>,
    /// For each expectation, the time since which what it waits for has held, or at
    /// which it held too late. `None` if it never did. Empty if such times were not looked for.
    pub reached: Vec<Option<Time>>,
    /// The first broken safety rule.
    pub broken: Option<Violation>,
    /// Number of inputs that the nodes processed.
    pub inputs: u64,
    /// The verdict.
    pub verdict: Verdict,
}

/// The first failure of a run.
#[derive(Clone, Copy, Debug)]
pub enum Failure<'a> {
    /// The two plays differ after this time.
    Differs(Time),
    /// A safety rule is broken.
    Broken(&'a Violation),
    /// An expectation is not met.
    Unmet(&'a Unmet),
}

impl fmt::Display for Failure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Differs(from) => write!(f, "the two runs differ after {}", Seconds::at(*from)),
            Self::Broken(violation) => violation.broken.fmt(f),
            Self::Unmet(unmet) => match (&unmet.excess, &unmet.closest_reply) {
                (Some(excess), _) => write!(f, "{excess}; expected {}", unmet.expected),
                (None, Some(reply)) => write!(f, "expected {}; {reply}", unmet.expected),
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
            Some(violation) => Some(Failure::Broken(violation)),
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
        from: Time,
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
/// Calls `progress` after each simulated second with the number of the play (0 or 1) and the time.
pub fn play_twice(scenario: &Scenario, seed: u64, progress: &dyn Fn(u8, Time)) -> Outcome {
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
    progress: &dyn Fn(u8, Time),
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

/// Plays `scenario` once or twice, and keeps all that its snapshot or its text report needs.
pub fn play_for_snapshot(scenario: &Scenario, seed: u64, plays: u8) -> Outcome {
    let detail = Detail::Full(Records::default());
    run(scenario, [seed; 2], plays, detail, &|_, _| {})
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

/// Plays `scenario` once, and returns only the packets that its selection has.
pub(crate) fn play_for_packets(scenario: &Scenario, tick: &dyn Fn(Time)) -> Packets {
    first_play(scenario, scenario.seed, Detail::Quick, tick).packets
}

/// Plays `scenario` without checks, and returns each running host's final statuses of the members.
pub(crate) fn play_for_statuses(
    scenario: &Scenario,
    tick: &dyn Fn(Time),
) -> Vec<(HostId, Vec<Status>)> {
    World::measured(scenario, scenario.seed)
        .final_scene(tick)
        .statuses()
}

/// Returns `None` if the core panicked. Unwinding is safe, because nothing of a failed play is used
/// again.
fn caught(scenario: &Scenario, seed: u64, plays: u8, detail: Detail<'_>) -> Option<Outcome> {
    let play = || run(scenario, [seed; 2], plays, detail, &|_, _| {});
    catch_unwind(AssertUnwindSafe(play)).ok()
}

/// Returns the message of a panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let owned = panic.downcast_ref::<String>().map(String::as_str);
    owned
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
}

/// The results that are wanted of a play. Each includes those before it, and takes longer.
enum Detail<'a> {
    /// The verdict, with few restores.
    Quick,
    Verdict,
    /// The times at which expectations come true.
    Times,
    /// The causes of reports, the story, the final member lists, and these records.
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
    progress: &dyn Fn(u8, Time),
) -> Outcome {
    let played = first_play(scenario, seeds[0], detail, &|now| progress(0, now));
    let mut seen = played.seen;
    seen.unmet.sort_by_key(|unmet| unmet.at);
    let mut verdict = if seen.violation.is_none() && seen.unmet.is_empty() {
        Verdict::AsExpected
    } else {
        Verdict::Failed
    };
    if plays == 2
        && let Some(differs) = second_play(scenario, seeds, &seen.trace, &|now| progress(1, now))
    {
        verdict = differs;
    }
    let mut warnings = played.warnings;
    warnings.extend(scenario.missing_faults(&played.faults));
    warnings.extend(scenario.idle_settings());
    warnings.extend(scenario.doubts.iter().cloned());
    if !seen.unmet.is_empty() {
        warnings.extend(still_apart(scenario, &played.links));
    }
    Outcome {
        seed: seeds[0],
        plays,
        digest: seen.trace.digest(),
        timeline: seen.timeline,
        narration: seen.narration,
        packets: played.packets,
        views: played.views,
        faults: played.faults,
        owed: seen.owed,
        warnings,
        met: seen.met,
        unmet: seen.unmet,
        reached: seen.reached,
        broken: seen.violation,
        inputs: played.inputs,
        verdict,
    }
}

fn first_play(scenario: &Scenario, seed: u64, detail: Detail<'_>, tick: &dyn Fn(Time)) -> Played {
    let nodes = scenario.nodes.len();
    let is_quick = matches!(detail, Detail::Quick);
    let has_report = matches!(detail, Detail::Full(_));
    let is_timed = (has_report || matches!(detail, Detail::Times)) && nodes <= TIMED_NODES_MAX;
    let records = match detail {
        Detail::Full(records) => records,
        Detail::Quick | Detail::Verdict | Detail::Times => Records::default(),
    };
    let mut world = World::new(scenario, seed, Purpose::RestoreFirst, None, records.history);
    world.observer.record_to(records.tapes);
    if has_report {
        world.observer.narrate();
    }
    if has_report && nodes <= NODES_MAX {
        world.network.keep_trail();
    }
    if scenario.selection.has_packets {
        world.network.keep_packets();
    }
    if is_quick {
        world.hosts.restore_rarely();
    }
    if is_timed {
        world.observer.start_timing();
    }
    world.play(records.entries, tick)
}

/// Plays with the second seed. Returns the verdict if the outputs differ from those of `first`.
fn second_play(
    scenario: &Scenario,
    seeds: [u64; 2],
    first: &Trace,
    tick: &dyn Fn(Time),
) -> Option<Verdict> {
    let trace = |seed, restores, window, tick: &dyn Fn(Time)| {
        World::new(scenario, seed, restores, window, None)
            .play(None, tick)
            .seen
            .trace
    };
    let second = trace(seeds[1], Purpose::RestoreSecond, None, tick);
    if first.digest() == second.digest() {
        return None;
    }
    let from = first.last_equal_second(&second);
    let window = from..(from + SECOND).next();
    let one = trace(
        seeds[0],
        Purpose::RestoreFirst,
        Some(window.clone()),
        &|_| {},
    );
    let other = trace(seeds[1], Purpose::RestoreSecond, Some(window), &|_| {});
    let first = one
        .first_difference(&other)
        .map(|(one, other)| (one.to_owned(), other.to_owned()));
    Some(Verdict::Differs { from, first })
}

/// Warns about hosts that are still apart at the end. That is easily overlooked, because `plug` does
/// not end a cut, and `heal` plugs nobody in.
fn still_apart(scenario: &Scenario, links: &Links) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for separation in [Separation::Unplugged, Separation::Partitioned] {
        let apart = scenario
            .hosts()
            .filter(|&host| links.separation(host) == Some(separation));
        let hosts = first_ten(apart.map(|host| scenario.name(host)));
        if !hosts.is_empty() {
            warnings.push(Warning::StillApart { separation, hosts });
        }
    }
    warnings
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
