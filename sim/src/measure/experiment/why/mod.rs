//! How often `serf why` is right. A random member is asked in a random incident, and its reply is
//! compared with the faults that were injected.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use villein_core::Name;
use villein_core::diagnosis::{Cause, Finding};

use crate::scenario::Scenario;
use crate::workers::results;
use crate::world::World;

pub mod combined;
mod incident;
#[doc(hidden)]
pub mod truth;

use incident::{KINDS, Truth};
use truth::Moment;

/// The goals in percent: right answers, wrong answers, and right answers for each kind.
const RIGHT_MIN: usize = 95;
const WRONG_MAX: usize = 1;
const KIND_RIGHT_MIN: usize = 90;
/// Number of seeds that are listed for each verdict but the right one.
const SEEDS_SHOWN: usize = 40;
/// Time between two samples of the true state. No fault of an incident is shorter.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// The judgement of one reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grade {
    /// It names the cause and the host of each fault, and nothing else.
    Right,
    /// It misses a fault, or has a finding without a cause.
    NotKnown,
    /// It names this cause for a host that has no such fault.
    Wrong(Cause),
}

/// Returns the scenario of a seed.
pub fn scenario(seed: u64) -> String {
    incident::draw(seed).0
}

/// Plays the incidents. Returns each seed with its verdict, in order.
pub fn play(
    seeds: Range<u64>,
    threads: usize,
    stop: &AtomicBool,
    each: &(dyn Fn(u64) + Sync),
) -> Vec<(u64, Grade)> {
    let mut verdicts = results(seeds.collect(), threads, stop, each, |seed| {
        (seed, play_one(seed))
    });
    verdicts.sort_unstable_by_key(|&(seed, _)| seed);
    verdicts
}

fn play_one(seed: u64) -> Grade {
    let (text, truths) = incident::draw(seed);
    ask(&text, seed).map_or(Grade::NotKnown, |(findings, _)| judge(&findings, &truths))
}

/// Runs a scenario whose last step in the file is `why`. Returns the findings, and the states of the
/// network from that step to its reply.
fn ask(text: &str, seed: u64) -> Option<(Vec<Finding>, Vec<Moment>)> {
    let scenario =
        Scenario::parse("incident", text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    let mut world = World::settled(&scenario, seed, Duration::ZERO);
    world.run_until(world.true_time(scenario.steps.iter().max_by_key(|it| it.line)?.at));
    let mut moments = Vec::new();
    while world.now() < world.true_time(scenario.until) {
        let moment = Moment::of(&world, &scenario);
        if !moments.contains(&moment) {
            moments.push(moment);
        }
        if let Some(diagnosis) = &world.observer.meter().diagnosis {
            return Some((diagnosis.findings.clone(), moments));
        }
        world.run_for(SAMPLE_INTERVAL);
    }
    None
}

fn judge(findings: &[Finding], truths: &[Truth]) -> Grade {
    let has_fault = |name: &Name, causes: &[Cause]| {
        truths
            .iter()
            .any(|truth| causes.contains(&truth.cause) && truth.blames(name))
    };
    let finds = |finding: &Finding, truth: &Truth| {
        // Members with the same trouble share a finding, and so do hosts that went down together.
        let is_down = |name| has_fault(name, &[Cause::HostDown]);
        let is_shared = truth.cause == Cause::DiskError
            || (is_down(&finding.member) && finding.with.iter().all(is_down));
        let is_blamed = truth.blames(&finding.member)
            || (is_shared && finding.with.iter().any(|name| truth.blames(name)));
        finding.cause == truth.cause && is_blamed
    };
    let mut unfounded = Vec::new();
    for finding in findings {
        // A restart begins with a crash.
        let is_part_of_restart = finding.cause == Cause::Crashed
            && has_fault(&finding.member, &[Cause::Restarted, Cause::RestartLoop]);
        let is_true = is_part_of_restart || truths.iter().any(|truth| finds(finding, truth));
        if finding.cause.is_fault() && !is_true {
            unfounded.push(finding.cause);
        }
    }
    let is_complete = truths
        .iter()
        .all(|truth| findings.iter().any(|finding| finds(finding, truth)));
    match unfounded.iter().find(|&&cause| cause != Cause::Unknown) {
        Some(&cause) => Grade::Wrong(cause),
        None if truths.is_empty() && !unfounded.is_empty() => Grade::Wrong(Cause::Unknown),
        None if is_complete && unfounded.is_empty() => Grade::Right,
        None => Grade::NotKnown,
    }
}

/// Returns the table of the verdicts in Markdown, and `true` if they meet the goals.
pub fn table(verdicts: &[(u64, Grade)]) -> (String, bool) {
    let mut text = "| fault | incidents | right | not known | wrong | wrong answers |\n|---|---|---|---|---|---|\n".to_owned();
    let mut is_met = !verdicts.is_empty();
    for (row, name) in KINDS
        .iter()
        .map(|(cause, _)| cause.name())
        .chain(["none"])
        .enumerate()
    {
        let tally = Tally::of(
            verdicts
                .iter()
                .filter(|(seed, _)| incident::row(*seed) == row),
        );
        let answers = Vec::from_iter(
            tally
                .wrong
                .iter()
                .map(|(cause, count)| format!("{} {count}", cause.name())),
        );
        let _ = writeln!(
            text,
            "| {name} | {} | {} |",
            tally.cells(),
            answers.join(", ")
        );
        // Skip kinds with fewer than 100 incidents: in so small a sample, the percentage of correct
        // answers varies too much.
        is_met &= 100 * tally.right >= KIND_RIGHT_MIN * tally.all || tally.all < 100;
    }
    let all = Tally::of(verdicts.iter());
    let _ = writeln!(text, "| all | {} | |", all.cells());
    is_met &= 100 * all.right >= RIGHT_MIN * all.all && 100 * all.wrong() <= WRONG_MAX * all.all;
    for (title, is_wrong) in [("Wrong", true), ("Not known", false)] {
        let is_meant =
            |verdict| verdict != Grade::Right && (verdict != Grade::NotKnown) == is_wrong;
        let seeds = verdicts
            .iter()
            .filter(|(_, verdict)| is_meant(*verdict))
            .take(SEEDS_SHOWN);
        let seeds = Vec::from_iter(seeds.map(|(seed, _)| seed.to_string()));
        if !seeds.is_empty() {
            let _ = write!(text, "\n{title}, first seeds: {}\n", seeds.join(" "));
        }
    }
    (text, is_met)
}

#[derive(Default)]
struct Tally {
    all: usize,
    right: usize,
    wrong: BTreeMap<Cause, usize>,
}

impl Tally {
    fn of<'a>(verdicts: impl Iterator<Item = &'a (u64, Grade)>) -> Self {
        let mut tally = Self::default();
        for (_, verdict) in verdicts {
            tally.all += 1;
            match verdict {
                Grade::Right => tally.right += 1,
                Grade::NotKnown => {}
                Grade::Wrong(cause) => *tally.wrong.entry(*cause).or_default() += 1,
            }
        }
        tally
    }

    fn wrong(&self) -> usize {
        self.wrong.values().sum()
    }

    fn cells(&self) -> String {
        let percent = |count: usize| {
            let permille = (1_000 * count + self.all / 2) / self.all.max(1);
            format!("{}.{} %", permille / 10, permille % 10)
        };
        let counts = [
            self.right,
            self.all - self.right - self.wrong(),
            self.wrong(),
        ];
        format!("{} | {}", self.all, counts.map(percent).join(" | "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_has_its_incidents_or_needs_real_agents() {
        use Cause::{
            CannotAccept, DuplicateName, EventFlood, EventsMissed, HandlerStuck, JoinFailing,
            RpcRefused, Shortage,
        };
        let real = [
            CannotAccept,
            HandlerStuck,
            RpcRefused,
            JoinFailing,
            DuplicateName,
            EventFlood,
            EventsMissed,
            Shortage,
        ];
        let mut causes = Vec::from_iter(
            KINDS
                .iter()
                .map(|&(cause, _)| cause)
                .chain([Cause::Unknown, Cause::Undecided, Cause::Crashed])
                .chain(real),
        );
        causes.sort_unstable();
        assert_eq!(causes, Cause::ALL);
    }

    #[test]
    fn the_goals_allow_one_wrong_and_five_missing_answers_in_a_hundred() {
        let is_met = |count: u64, other| {
            let verdict = |seed| (seed, if seed < count { other } else { Grade::Right });
            table(&Vec::from_iter((0..100).map(verdict))).1
        };
        assert!(is_met(5, Grade::NotKnown) && !is_met(6, Grade::NotKnown));
        assert!(is_met(1, Grade::Wrong(Cause::Mtu)) && !is_met(2, Grade::Wrong(Cause::Mtu)));
    }
}
