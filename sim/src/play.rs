//! Runs a scenario twice with the same seed, and compares the results.
//!
//! The second play restores its nodes from checkpoints again and again, and must still give the
//! same digest. If they do not, both are repeated to find the first output that differs. The
//! functions here differ only in how much they collect, which decides how long they take.
//!
//! A *play* is one execution of the scenario, and the *digest* is a hash over every output of every
//! node.

use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use villein_core::Time;

use crate::check::expectations::Unmet;
use crate::check::{Mismatch, Violation};
use crate::describe::words::first_ten;
use crate::draw::Purpose;
use crate::faults::Faults;
use crate::results::cause::FullQueue;
use crate::results::digest::{Digest, RunHasher};
use crate::results::history::{History, NODES_MAX};
use crate::results::packet::Packets;
use crate::results::recordings::Recordings;
use crate::results::timeline::{EntrySink, Timeline};
use crate::results::usage::UplinkUsage;
use crate::scenario::{Miss, Scenario, Separation, Warning};
use crate::units::{SECOND, Seconds};
use crate::workers::both;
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
    /// The periods in which queues of uplinks were full.
    pub(crate) full_queues: Vec<FullQueue>,
    /// What each uplink has carried.
    pub(crate) uplinks: Vec<UplinkUsage>,
    /// Counts of the injected faults.
    pub faults: Faults,
    /// The deliveries of user events that the expectation `delivered` has checked.
    pub owed: Owed,
    /// The steps that have never acted.
    pub idle_steps: Vec<Miss>,
    /// Warnings about steps, faults and settings that had less effect than they seem to.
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
    /// A step has never acted.
    Idle(&'a Miss),
}

impl fmt::Display for Failure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Differs(from) => write!(f, "the two runs differ after {}", Seconds::at(*from)),
            Self::Broken(violation) => violation.broken.fmt(f),
            Self::Idle(miss) => miss.problem.fmt(f),
            Self::Unmet(unmet) => match (&unmet.excess, &unmet.closest_reply) {
                (Some(excess), _) => {
                    write!(f, "{excess}; expected {}", unmet.expected)?;
                    match unmet.excess_count.filter(|&count| count > 1) {
                        Some(count) => write!(f, ", but counted {count}"),
                        None => Ok(()),
                    }
                }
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
        let broken = self.broken.as_ref().map(Failure::Broken);
        broken
            .or_else(|| self.unmet.first().map(Failure::Unmet))
            .or_else(|| self.idle_steps.first().map(Failure::Idle))
    }

    /// Returns the line of the first expectation that is not met, or else of a step that has never acted.
    pub fn failed_line(&self) -> Option<usize> {
        let unmet = self.unmet.first().map(|it| it.line);
        unmet.or_else(|| Some(self.idle_steps.first()?.line))
    }
}

/// The verdict on a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every step has acted, every expectation was met and every rule held.
    AsExpected,
    /// A step has never acted, an expectation was not met, or a rule is broken.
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
/// Equal digests also show that a restored node behaves exactly as the original would.
pub fn play_twice(scenario: &Scenario, seed: u64) -> Outcome {
    play_pair(scenario, [seed; 2], Plays::InTurn)
}

/// Same as [`play_twice`] with a seed for each play, so that a test can make them differ.
#[doc(hidden)]
pub fn play_pair(scenario: &Scenario, seeds: [u64; 2], plays: Plays) -> Outcome {
    let detail = Detail::Full(Collectors::default());
    run(scenario, seeds, plays, detail, &|_| {})
}

/// How often a scenario is played, and on how many threads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Plays {
    /// Once, which does not show that it is deterministic.
    Once,
    /// Twice on one thread.
    InTurn,
    /// Twice at the same time, which takes twice the memory.
    SideBySide,
}

impl Plays {
    /// A play of this many nodes takes about half a GiB.
    const SIDE_BY_SIDE_NODES_MAX: usize = 1_000;

    /// Returns what the scenario's `plays` setting demands, with this many threads at hand.
    pub const fn of(scenario: &Scenario, threads: usize) -> Self {
        if scenario.plays == 1 {
            Self::Once
        } else if threads > 1 && scenario.nodes.len() <= Self::SIDE_BY_SIDE_NODES_MAX {
            Self::SideBySide
        } else {
            Self::InTurn
        }
    }
}

/// Destinations for further results of the first play. They survive a panic of the core.
#[derive(Default)]
pub struct Collectors<'a> {
    /// Data for the page of `--report`.
    pub history: Option<&'a mut History>,
    /// Receives every timeline entry, including those that the outcome's timeline does not keep.
    pub entries: Option<EntrySink<'a>>,
    /// Receives a recording of each process.
    pub recordings: Option<&'a mut Recordings>,
}

/// Plays `scenario`, and collects the results of the first play. `progress` gets the share of the work that is done,
/// as a time of the scenario.
pub fn play_collecting(
    scenario: &Scenario,
    seed: u64,
    plays: Plays,
    collectors: Collectors<'_>,
    progress: &dyn Fn(Time),
) -> Outcome {
    run(
        scenario,
        [seed; 2],
        plays,
        Detail::Full(collectors),
        progress,
    )
}

/// Plays `scenario` once with `seed`.
pub fn play_once(scenario: &Scenario, seed: u64) -> Outcome {
    play_collecting(scenario, seed, Plays::Once, Collectors::default(), &|_| {})
}

/// Plays `scenario` once or twice. Returns `None` if the core panicked.
pub fn play_caught(scenario: &Scenario, seed: u64, twice: bool) -> Option<Outcome> {
    let plays = if twice { Plays::InTurn } else { Plays::Once };
    caught(scenario, seed, plays, Detail::Verdict)
}

/// Plays `scenario` once, and finds the times at which its expectations come true. Returns `None` if
/// the core panicked.
pub fn play_timed(scenario: &Scenario, seed: u64) -> Option<Outcome> {
    caught(scenario, seed, Plays::Once, Detail::Times)
}

/// Plays `scenario` once, and returns only the packets that its selection has.
pub(crate) fn play_for_packets(scenario: &Scenario, tick: &dyn Fn(Time)) -> Packets {
    first_play(scenario, scenario.seed, Detail::Verdict, tick).packets
}

/// Returns `None` if the core panicked. Unwinding is safe, because nothing of a failed play is used
/// again.
fn caught(scenario: &Scenario, seed: u64, plays: Plays, detail: Detail<'_>) -> Option<Outcome> {
    let play = || run(scenario, [seed; 2], plays, detail, &|_| {});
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
    Verdict,
    /// The times at which expectations come true.
    Times,
    /// The causes of reports, the story, the final member lists, and what these collect.
    Full(Collectors<'a>),
}

/// Largest cluster in which the times of expectations are looked for, ten times a second.
pub(crate) const TIMED_NODES_MAX: usize = 200;

/// Plays `scenario` once with the first seed, or with both seeds, and compares the results.
fn run(
    scenario: &Scenario,
    seeds: [u64; 2],
    plays: Plays,
    detail: Detail<'_>,
    progress: &dyn Fn(Time),
) -> Outcome {
    let explains = !matches!(detail, Detail::Verdict);
    let first = |tick: &dyn Fn(Time)| first_play(scenario, seeds[0], detail, tick);
    let second = |tick: &dyn Fn(Time)| {
        World::new(scenario, seeds[1], Purpose::RestoreSecond, None, None).play(None, tick)
    };
    let (mut played, second) = if plays == Plays::Once {
        (first(progress), None)
    } else {
        let [first, second] = both(first, second, plays == Plays::SideBySide, progress);
        (first, Some(second))
    };
    excuse_changed_steps(scenario, seeds[0], &mut played);
    let mut seen = played.seen;
    seen.unmet.sort_by_key(|unmet| unmet.at);
    let mut verdict =
        if seen.violation.is_none() && seen.unmet.is_empty() && played.idle_steps.is_empty() {
            Verdict::AsExpected
        } else {
            Verdict::Failed
        };
    if let Some(second) = &second {
        played.faults.restores += second.faults.restores;
        verdict = compare(scenario, seeds, &seen.hasher, &second.seen.hasher).unwrap_or(verdict);
        // A restore has failed, or has left a node inconsistent. That says more than a missing output.
        if let (None, Some(violation), Verdict::Differs { first, .. }) =
            (&seen.violation, &second.seen.violation, &mut verdict)
        {
            *first = Some((
                "no invariant violated".to_owned(),
                violation.broken.to_string(),
            ));
        }
    }
    let mut warnings = played.warnings;
    warnings.extend(scenario.missing_faults(&played.faults));
    warnings.extend(scenario.idle_settings());
    warnings.extend(scenario.doubts.iter().cloned());
    warnings.extend(seen.warnings);
    if !seen.unmet.is_empty() {
        warnings.extend(scenario.changed_key());
        warnings.extend(scenario.unread_tags_file());
        warnings.extend(still_apart(scenario, &played.links));
    }
    if explains {
        warnings.extend(implied_coalescing(scenario, seeds[0], &seen.unmet));
    }
    Outcome {
        seed: seeds[0],
        plays: 1 + u8::from(second.is_some()),
        digest: seen.hasher.digest(),
        timeline: seen.timeline,
        narration: seen.narration,
        packets: played.packets,
        views: played.views,
        full_queues: played.full_queues,
        uplinks: played.uplinks,
        faults: played.faults,
        owed: seen.owed,
        idle_steps: played.idle_steps,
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
    let has_report = matches!(detail, Detail::Full(_));
    let is_timed = (has_report || matches!(detail, Detail::Times)) && nodes <= TIMED_NODES_MAX;
    let collectors = match detail {
        Detail::Full(collectors) => collectors,
        Detail::Verdict | Detail::Times => Collectors::default(),
    };
    let mut world = World::new(
        scenario,
        seed,
        Purpose::RestoreFirst,
        None,
        collectors.history,
    );
    world.observer.record_to(collectors.recordings);
    if has_report {
        world.observer.narrate();
    }
    if has_report && nodes <= NODES_MAX {
        world.network.keep_trail();
    }
    if scenario.selection.has_packets {
        world.network.keep_packets();
    }
    if is_timed {
        world.observer.start_timing();
    }
    world.play(collectors.entries, tick)
}

/// Returns the verdict if the outputs of the two plays differ.
fn compare(
    scenario: &Scenario,
    seeds: [u64; 2],
    first: &RunHasher,
    second: &RunHasher,
) -> Option<Verdict> {
    if first.digest() == second.digest() {
        return None;
    }
    let from = first.last_equal_second(second);
    let hasher = |seed, restores| {
        let window = Some(from..(from + SECOND).next());
        let world = World::new(scenario, seed, restores, window, None);
        world.play(None, &|_| {}).seen.hasher
    };
    let one = hasher(seeds[0], Purpose::RestoreFirst);
    let other = hasher(seeds[1], Purpose::RestoreSecond);
    let first = one
        .first_difference(&other)
        .map(|(one, other)| (one.to_owned(), other.to_owned()));
    Some(Verdict::Differs { from, first })
}

/// Turns the failure of a step into a warning if only the command line has made that step idle, as
/// `--set loss=0%` does to one that ends a loss.
fn excuse_changed_steps(scenario: &Scenario, seed: u64, played: &mut Played) {
    if let Some(written) = &scenario.as_written
        && !played.idle_steps.is_empty()
    {
        let always = first_play(written, seed, Detail::Verdict, &|_| {}).idle_steps;
        let is_excused = |miss: &mut Miss| always.iter().all(|it| it.line != miss.line);
        let excused = played.idle_steps.extract_if(.., is_excused);
        played.warnings.extend(excused.map(Warning::Step));
    }
}

/// Finds the failed expectations that `event` steps affect by coalescing without saying so. It runs
/// the scenario once more without that.
fn implied_coalescing(scenario: &Scenario, seed: u64, unmet: &[Unmet]) -> Vec<Warning> {
    let is_about_events = |it: &&Unmet| {
        scenario.expects[it.index].what.is_about_user_events()
            && !matches!(it.seen, Mismatch::Vacuous(_))
    };
    let suspects = Vec::from_iter(unmet.iter().filter(is_about_events));
    if suspects.is_empty() {
        return Vec::new();
    }
    let Some((plain, steps)) = scenario.without_implied_coalescing() else {
        return Vec::new();
    };
    let Some(outcome) = play_caught(&plain, seed, false) else {
        return Vec::new();
    };
    let warning = |unmet: &Unmet| {
        let plain = outcome.unmet.iter().find(|it| it.index == unmet.index);
        let is_affected = outcome.broken.is_none() && plain.is_none_or(|it| it.seen != unmet.seen);
        is_affected.then(|| Warning::ImpliedCoalescing {
            line: unmet.line,
            steps: steps.clone(),
            is_only_cause: plain.is_none(),
        })
    };
    suspects.into_iter().filter_map(warning).collect()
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
