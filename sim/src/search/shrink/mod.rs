//! `sim shrink`: finds the smallest scenario that still fails in the same way, with few steps,
//! nodes and settings, a short run and simple times.
//!
//! The shrinker makes one edit to the TOML file at a time, such as removing half of the steps, and
//! runs the resulting *candidate*. It keeps the edit if the candidate has the same `Failure`. A
//! line with the comment `# keep` is *protected*: no edit may change it.
//!
//! That is enough for a panic or a broken safety rule. But an expectation such as "all members are
//! alive again" is easy to fail for a trivial reason, for example by removing the `heal` step. So
//! if the failure is an unmet expectation, a candidate must pass three more checks:
//!
//! - The `Witness` is a variant that meets the expectation: with the other program (Villein or
//!   the model of HashiCorp's agent), without the deadline, or with another seed. If the scenario
//!   has one, the same variant of the candidate must meet the expectation too.
//! - The `Baseline` is the scenario without its faults. If that meets the expectation, so must
//!   the candidate without its faults.
//! - The `Constraints` have the faults in effect at the failure, and the steps that could meet the
//!   expectation. The candidate may have no new lasting fault, and must keep those steps.
//!   With a witness, fewer of these rules are needed.
//!
//! An unmet expectation is `missing` if something expected did not happen, as opposed to something
//! forbidden that did.

mod baseline;
mod constraints;
mod document;
mod failure;
mod nodes;
mod settings;
mod witness;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use villein_core::Time;
use villein_core::internal::time::nanos;

use crate::play::{Outcome, play_caught};
use crate::scenario::{Counted, Expectation, Scenario, ScenarioError, config_paths};
use crate::units::{SECOND, TimeExt};
use baseline::Baseline;
use constraints::Constraints;
use document::Document;
use failure::{Failure, PlayCount};
use nodes::Removal;
use witness::Witness;

/// The reason why a scenario cannot be shrunk.
#[derive(Debug)]
pub enum ShrinkError {
    /// The scenario cannot be read.
    Scenario(ScenarioError),
    /// The scenario does not fail with this seed.
    Passes,
    /// It fails only because the step or the expectation in this line does nothing.
    Idle(usize),
}

/// Maximum number of candidates that are played. The smallest scenario found by then is the result.
const PLAYS_MAX: u64 = 4_000;

/// Time for which a run goes on after its failure in the first phase of shrinking. A smaller
/// scenario often fails a little later, and would pass if the run ended too soon. The second phase
/// has no slack, and cuts this time off.
const SLACK: Duration = Duration::from_secs(60);

/// Keys that say which nodes take part and how they find each other. They stay if the failure is an
/// unmet expectation, because without one the scenario would describe another situation.
const ROLES: [&str; 15] = [
    "as",
    "down",
    "for",
    "from",
    "join",
    "join_targets",
    "key",
    "label",
    "like",
    "name",
    "onto",
    "retry_join",
    "start",
    "stateful",
    "to",
];

/// Shrinks a scenario file, with `settings` as for [`Scenario::parse_with`]. Returns a file that
/// contains them, and the failure as a comment at the top. `progress` is called after each success
/// with the numbers of plays, steps and nodes. `out` is where the result will be written.
///
/// # Errors
/// The scenario cannot be read or does not fail.
pub fn shrink(
    file: &str,
    text: &str,
    settings: &[String],
    out: Option<&Path>,
    progress: &dyn Fn(u64, usize, usize),
) -> Result<String, ShrinkError> {
    let wanted = Scenario::parse_with(file, text, settings).map_err(ShrinkError::Scenario)?;
    let mut document = Document::parse(file, text);
    settings::write(&mut document, settings, &wanted);
    let scenario =
        tolerant(Scenario::parse(file, &document.to_string()).map_err(ShrinkError::Scenario)?);
    // A second play doubles the cost of every candidate, so it is used only if one does not fail.
    let failure = Failure::of(&scenario, PlayCount::Once)
        .or_else(|| Failure::of(&scenario, PlayCount::Twice));
    let Some((failure, summary)) = failure else {
        let outcome = play_caught(&wanted, wanted.seed, false);
        let idle = outcome.as_ref().and_then(Outcome::failed_line);
        return Err(idle.map_or(ShrinkError::Passes, ShrinkError::Idle));
    };
    if failure.plays_needed() == PlayCount::Twice {
        // With `plays = 1`, `sim run` might not show the failure of the result.
        document.remove(&["run", "plays"]);
    }
    let mut shrinker = Shrinker {
        document,
        scenario,
        failure,
        summary,
        witnesses: Vec::new(),
        baselines: Vec::new(),
        plays: 0,
        progress,
    };
    shrinker.one_expectation();
    shrinker.work(SLACK);
    shrinker.work(Duration::ZERO);
    config_paths::relocate(&mut shrinker.document.root, file.as_ref(), out);
    Ok(shrinker.document.result(&shrinker.summary))
}

/// Makes a scenario pass although some of its parts are idle. The removal of one part often leaves
/// another one idle, which then goes next.
const fn tolerant(mut scenario: Scenario) -> Scenario {
    scenario.tolerates_idle_parts = true;
    scenario
}

/// The smallest scenario so far.
struct Shrinker<'a> {
    document: Document,
    scenario: Scenario,
    failure: Failure,
    /// The text of the failure.
    summary: String,
    /// For each unmet expectation of `failure`, its witness if it has one.
    witnesses: Vec<Option<Witness>>,
    /// For each unmet expectation of `failure`, its baseline if it has one.
    baselines: Vec<Option<Baseline>>,
    plays: u64,
    progress: &'a dyn Fn(u64, usize, usize),
}

impl Shrinker<'_> {
    /// Repeats all passes until none finds a smaller scenario. A round depends only on the scenario
    /// that it starts with, so shrinking the result again changes nothing.
    fn work(&mut self, slack: Duration) {
        while self.plays < PLAYS_MAX {
            let before = self.document.to_string();
            let find = |unmet| Witness::find(&before, &self.scenario, unmet);
            self.witnesses = self.failure.unmet().iter().map(find).collect();
            let find = |unmet| Baseline::find(&self.scenario, unmet);
            self.baselines = self.failure.unmet().iter().map(find).collect();
            self.end_early(slack);
            self.fewer_entries("step");
            if !self.needs_all_nodes() {
                self.fewer_nodes();
            }
            self.fewer_repeats();
            if !self.is_unmet_expectation() {
                self.fewer_entries("expect");
                self.fewer_entries("node");
            }
            self.fewer_settings(&[]);
            self.simpler_times();
            if self.document.to_string() == before {
                return;
            }
        }
    }

    /// Returns `true` if the failure is an expectation that is not met.
    fn is_unmet_expectation(&self) -> bool {
        !self.failure.unmet().is_empty()
    }

    /// Returns `true` if no node may be removed. An expectation that counts members fails trivially
    /// in a smaller cluster, and only a witness or a baseline would reveal that.
    fn needs_all_nodes(&self) -> bool {
        for (index, unmet) in self.failure.unmet().iter().enumerate() {
            let is_guarded = self.witnesses[index].is_some() || self.baselines[index].is_some();
            let expectation = &self.scenario.expects[unmet.index].what;
            if unmet.missing && may_count_members(expectation) && !is_guarded {
                return true;
            }
        }
        false
    }

    /// Returns the document after a change, with its scenario. Returns `None` if the change fails,
    /// has no effect, touches a line marked `# keep` or gives no valid scenario.
    fn changed(&self, change: impl FnOnce(&mut Document) -> bool) -> Option<(Document, Scenario)> {
        let mut document = self.document.clone();
        let is_allowed = change(&mut document) && document.protected() == self.document.protected();
        let text = document.to_string();
        if !is_allowed || text == self.document.to_string() {
            return None;
        }
        Some((
            document,
            tolerant(Scenario::parse(&self.scenario.file, &text).ok()?),
        ))
    }

    /// Accepts a change if the scenario still fails in the same way. Returns `true` if it does.
    fn try_with(&mut self, change: impl FnOnce(&mut Document)) -> bool {
        self.try_if(|document| {
            change(document);
            true
        })
    }

    /// Like [`Self::try_with`], for a change that returns `false` if it is impossible.
    fn try_if(&mut self, change: impl FnOnce(&mut Document) -> bool) -> bool {
        if self.plays >= PLAYS_MAX {
            return false;
        }
        let Some((document, scenario)) = self.changed(change) else {
            return false;
        };
        self.plays += 1;
        let Some((failure, summary)) = Failure::of(&scenario, self.failure.plays_needed()) else {
            return false;
        };
        if !self.failure.is_like(&failure, &self.scenario) {
            return false;
        }
        let unmet = self.failure.unmet().iter().zip(failure.unmet());
        for ((before, now), witness) in unmet.zip(&self.witnesses) {
            let constraints = Constraints::of(&self.scenario, before);
            let smaller = Constraints::of(&scenario, now);
            let passes = |witness: Witness| witness.passes(&document.to_string(), &scenario, now);
            if !constraints.allows(&smaller, witness.is_some()) || !witness.is_none_or(passes) {
                return false;
            }
        }
        let mut baselines = self.baselines.iter().zip(failure.unmet());
        if !baselines.all(|(baseline, now)| baseline.is_none_or(|it| it.passes(&scenario, now))) {
            return false;
        }
        (self.progress)(self.plays, scenario.steps.len(), scenario.nodes.len());
        self.document = document;
        self.scenario = scenario;
        self.failure = failure;
        self.summary = summary;
        true
    }

    /// Removes all expectations except the one that fails first and those marked `# keep`. This
    /// needs no play, because expectations only observe.
    fn one_expectation(&mut self) {
        let tables = Vec::from_iter(self.scenario.expects.iter().map(|expect| expect.table));
        let (Some(first), Some(&last)) = (self.failure.unmet().first(), tables.last()) else {
            return;
        };
        let kept = tables[first.index];
        for table in (0..=last).rev().filter(|table| *table != kept) {
            let smaller = self.changed(|document| {
                document.remove(&["expect", &table.to_string()]);
                true
            });
            if let Some((document, scenario)) = smaller
                && let Failure::Unmet(all) = &mut self.failure
            {
                self.document = document;
                self.scenario = scenario;
                // One `[[expect]]` table can hold several expectations. Those after it move up.
                let gone = tables.partition_point(|it| *it < table)
                    ..tables.partition_point(|it| *it <= table);
                all.retain(|unmet| !gone.contains(&unmet.index));
                for unmet in all.iter_mut().filter(|unmet| unmet.index >= gone.end) {
                    unmet.index -= gone.len();
                }
            }
        }
    }

    /// Ends the run as early as possible, but at least `slack` after the failure.
    fn end_early(&mut self, slack: Duration) {
        let Some(last) = self.failure.unmet().iter().map(|unmet| unmet.at).max() else {
            if let Failure::Broken(_, at) = self.failure {
                self.end_at(seconds_rounded_up(at + slack));
            }
            // A panic has no time, so the run is halved while it still fails.
            loop {
                let length = self.scenario.until.since_start();
                if length <= 2 * slack || !self.end_at(length.as_secs() / 2) {
                    return;
                }
            }
        };
        // These are the candidates for the end. `last + SLACK` is one even if `slack` is zero, for a
        // run that cannot end right at its failure.
        let mut times = vec![last, last + SLACK];
        // The witness may need later steps, such as the end of a short fault. So the run may also
        // end just after any step.
        times.extend(self.scenario.steps.iter().map(|step| step.at.next()));
        times.extend(self.scenario.expects.iter().map(|expect| expect.by));
        times.retain(|&time| time >= last + slack);
        for seconds in BTreeSet::from_iter(times.into_iter().map(seconds_rounded_up)) {
            if self.end_at(seconds) {
                return;
            }
        }
    }

    /// Tries a shorter run of `seconds`, without the steps that come later. Later expectations go
    /// too, unless the failure is about them.
    fn end_at(&mut self, seconds: u64) -> bool {
        let end = Time::ZERO + Duration::from_secs(seconds);
        let lists: &[&str] = if self.is_unmet_expectation() {
            &["step"]
        } else {
            &["step", "expect"]
        };
        end < self.scenario.until
            && self.try_with(|document| {
                document.set(&["run"], "until", format!("{seconds}s"));
                for list in lists {
                    for index in document.parts(&[list]).iter().rev() {
                        let [at, by, from] =
                            ["at", "by", "from"].map(|key| document.time(&[list, index, key]));
                        // A window that begins at the end is empty.
                        if at.max(by) > Some(end) || from >= Some(end) {
                            document.remove(&[list, index.as_str()]);
                        }
                    }
                }
            })
    }

    /// Tries to remove parts of a list of this length, from its end: first all of it, then halves,
    /// and so on. `remove` returns `true` if it has removed a part.
    fn fewer(&mut self, mut length: usize, remove: impl Fn(&mut Self, Range<usize>) -> bool) {
        let mut size = length;
        while size > 0 {
            for end in (1..=length).rev().step_by(size) {
                let part = end.saturating_sub(size)..end;
                if remove(self, part.clone()) {
                    length -= part.len();
                }
            }
            size = if size == 1 {
                0
            } else {
                size.div_ceil(2).min(length)
            };
        }
    }

    /// Removes entries of a list of sections.
    fn fewer_entries(&mut self, list: &str) {
        self.fewer(self.document.parts(&[list]).len(), |shrinker, part| {
            shrinker.try_with(|document| {
                for index in part.rev() {
                    document.remove(&[list, &index.to_string()]);
                }
            })
        });
    }

    fn fewer_nodes(&mut self) {
        self.fewer(self.scenario.nodes.len(), |shrinker, part| {
            let all = &Vec::from_iter(shrinker.scenario.names().map(str::to_owned));
            let gone = &all[part];
            shrinker.try_if(|document| Removal { all, gone }.apply(document))
        });
    }

    /// Repeats steps only once, or half as often.
    fn fewer_repeats(&mut self) {
        for index in &self.document.parts(&["step"]) {
            let times = self.document.get(&["step", index, "times"]);
            let Some(times) = times.and_then(toml_edit::Item::as_integer) else {
                continue;
            };
            let once = |document: &mut Document| {
                document.remove(&["step", index, "every"]);
                document.remove(&["step", index, "times"]);
            };
            // Half of three or fewer is at most one, which has just been tried.
            if !self.try_with(once) && times > 3 {
                self.try_with(|document| document.set(&["step", index], "times", times / 2));
            }
        }
    }

    /// Removes the optional keys below a path, one by one.
    fn fewer_settings(&mut self, path: &[&str]) {
        let is_unmet_expectation = self.is_unmet_expectation();
        // Without a witness, any setting of a node or a step could be the one that meets the expectation.
        let mut unmet = self.failure.unmet().iter().zip(&self.witnesses);
        let is_unproven = unmet.any(|(unmet, witness)| unmet.missing && witness.is_none());
        let is_table = self.document.get(path).is_some_and(|it| it.is_table_like());
        for part in self.document.parts(path).iter().rev() {
            let path = [path, &[part]].concat();
            let is_optional = match path[..] {
                // `until = "90s"` is left to `end_early`, and expectations are never weakened.
                ["run" | "expect"] => continue,
                // Any `persist = true` in these sections may be what the expectation needs.
                ["cluster" | "node" | "step"] if is_unproven => continue,
                // `join = ["a"]` in a step, or `like = "serf-0.9"` of a node.
                [.., key] if is_unmet_expectation && ROLES.contains(&key) => continue,
                // All of `[link]`, its `loss = "5%"`, or one entry of `[[link]]`.
                ["link" | "uplink"] | ["link" | "uplink", _] => true,
                // A `[[node]]` that has only `name = "a"` left has no effect.
                ["node", _] => self.document.parts(&path).len() == 1,
                // `[cluster]` stays, and the recursion tries its keys.
                [_] => false,
                // A key such as `encrypt = true` can go. An element of `nodes = ["a", "b"]` cannot.
                _ => is_table,
            };
            if !(is_optional && self.try_with(|document| document.remove(&path))) {
                self.fewer_settings(&path);
            }
        }
    }

    /// Rounds the times of steps down to 10 s, 1 s or 0.1 s, if they have fractions of a second.
    fn simpler_times(&mut self) {
        let is_unmet_expectation = self.is_unmet_expectation();
        let units_ms: &[u64] = if is_unmet_expectation {
            &[1_000, 100]
        } else {
            &[10_000, 1_000, 100]
        };
        for index in &self.document.parts(&["step"]) {
            let Some(at) = self.document.time(&["step", index, "at"]) else {
                continue;
            };
            if at.since_start().subsec_nanos() == 0 {
                continue;
            }
            for unit_ms in units_ms {
                let simple_ms = at.whole_millis() / unit_ms * unit_ms;
                let simple = Time::from_millis(simple_ms);
                // A window would miss the event of a step that moves across its start.
                let mut edges = self.scenario.expects.iter().flat_map(|it| [it.from, it.by]);
                let leaves_window =
                    is_unmet_expectation && edges.any(|edge| simple < edge && edge <= at);
                let text = match simple_ms % 1_000 {
                    0 => format!("{}s", simple_ms / 1_000),
                    _ => format!("{simple_ms}ms"),
                };
                if simple < at
                    && !leaves_window
                    && self.try_with(|document| document.set(&["step", index], "at", text))
                {
                    break;
                }
            }
        }
    }
}

/// Returns `true` if an expectation may ask for a count that depends on the number of members.
/// `replies = "6 ok"` does, and "each node receives this event" does not.
const fn may_count_members(expectation: &Expectation) -> bool {
    match expectation {
        Expectation::Count {
            what: Counted::Received { .. },
            min,
            ..
        } => *min > 1,
        Expectation::Count { .. } => true,
        _ => false,
    }
}

fn seconds_rounded_up(time: Time) -> u64 {
    time.as_nanos().div_ceil(nanos(SECOND))
}
