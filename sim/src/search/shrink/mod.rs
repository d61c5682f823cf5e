//! Finds the smallest scenario that still fails in the same way: few steps, nodes and settings, a
//! short run and simple times.
//!
//! It edits the file, and plays each candidate that the scenario parser accepts. The candidate must
//! have the same `failure`. If that is an expectation, a `witness` and a `baseline` must still meet
//! it, and the candidate must follow the rules of `story`.

mod baseline;
mod document;
mod failure;
mod nodes;
mod settings;
mod story;
mod witness;

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use villein_core::Time;
use villein_core::time::nanos;

use crate::scenario::{Counted, Expectation, Scenario, ScenarioError};
use crate::units::{SECOND, TimeExt};
use baseline::Baseline;
use document::Document;
use failure::Failure;
use nodes::Removal;
use story::Story;
use witness::Witness;

/// The reason why a scenario cannot be shrunk.
#[derive(Debug)]
pub enum ShrinkError {
    /// The scenario cannot be read.
    Scenario(ScenarioError),
    /// The scenario does not fail with this seed.
    Passes,
}

/// Maximum number of candidates that are played. The smallest scenario found by then is the result.
const PLAYS_MAX: u64 = 4_000;

/// Time for which a run goes on after its failure until nothing else can be removed.
/// A smaller scenario often fails a little later.
const SLACK: Duration = Duration::from_secs(60);

/// Keys that define the nodes of an incident and how they find each other. Without one, it would be
/// another incident.
const ROLES: [&str; 14] = [
    "as",
    "down",
    "for",
    "from",
    "join",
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
/// with the numbers of plays, steps and nodes.
///
/// # Errors
/// The scenario cannot be read or does not fail.
pub fn shrink(
    file: &str,
    text: &str,
    settings: &[String],
    progress: &dyn Fn(u64, usize, usize),
) -> Result<String, ShrinkError> {
    let wanted = Scenario::parse_with(file, text, settings).map_err(ShrinkError::Scenario)?;
    let mut document = Document::parse(file, text);
    settings::write(&mut document, settings, &wanted);
    let scenario = Scenario::parse(file, &document.to_string()).map_err(ShrinkError::Scenario)?;
    let failure = Failure::of(&scenario, false).or_else(|| Failure::of(&scenario, true));
    let (failure, summary) = failure.ok_or(ShrinkError::Passes)?;
    if failure.needs_two_plays() {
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
    Ok(shrinker.document.result(&shrinker.summary))
}

/// The smallest scenario so far.
struct Shrinker<'a> {
    document: Document,
    scenario: Scenario,
    failure: Failure,
    /// The text of the failure.
    summary: String,
    /// The witness of each expectation that is not met.
    witnesses: Vec<Option<Witness>>,
    /// The baseline of each.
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
            if !self.is_incident() {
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
    fn is_incident(&self) -> bool {
        !self.failure.unmet().is_empty()
    }

    /// Returns `true` if an expectation may count members, as `replies = "6 ok"` does, and no variant
    /// can show that fewer of them would meet it.
    fn needs_all_nodes(&self) -> bool {
        let mut all = self.failure.unmet().iter().enumerate();
        all.any(|(place, unmet)| {
            let counts_members = matches!(&self.scenario.expects[unmet.index].what,
                Expectation::Count { what, min, .. } if *min > 1 || !matches!(what, Counted::Received { .. }));
            counts_members
                && unmet.missing
                && self.witnesses[place].is_none()
                && self.baselines[place].is_none()
        })
    }

    /// Returns the document after a change, with its scenario. Returns `None` if the change fails,
    /// has no effect, touches a protected line or gives no valid scenario.
    fn changed(&self, change: impl FnOnce(&mut Document) -> bool) -> Option<(Document, Scenario)> {
        let mut document = self.document.clone();
        let is_allowed = change(&mut document) && document.protected() == self.document.protected();
        let text = document.to_string();
        if !is_allowed || text == self.document.to_string() {
            return None;
        }
        Some((document, Scenario::parse("", &text).ok()?))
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
        let twice = self.failure.needs_two_plays();
        let Some((failure, summary)) = Failure::of(&scenario, twice) else {
            return false;
        };
        if !self.failure.is_like(&failure, &self.scenario) {
            return false;
        }
        let unmet = self.failure.unmet().iter().zip(failure.unmet());
        for ((before, now), witness) in unmet.zip(&self.witnesses) {
            let story = Story::of(&self.scenario, before);
            let smaller = Story::of(&scenario, now);
            let passes = |witness: Witness| witness.passes(&document.to_string(), &scenario, now);
            if !story.allows(&smaller, witness.is_some()) || !witness.is_none_or(passes) {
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

    /// Removes all expectations but the one that fails first and the protected ones. This needs no
    /// play, because expectations only observe.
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
        let mut times = vec![last, last + SLACK];
        // The witness may need later steps, such as the end of a short fault.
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
        let lists: &[&str] = if self.is_incident() {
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
            if !self.try_with(once) && times > 3 {
                self.try_with(|document| document.set(&["step", index], "times", times / 2));
            }
        }
    }

    /// Removes the optional keys below a path, one by one.
    fn fewer_settings(&mut self, path: &[&str]) {
        let is_incident = self.is_incident();
        // Without a witness, any setting of a node or a step could be the one that meets the expectation.
        let mut unmet = self.failure.unmet().iter().zip(&self.witnesses);
        let is_unproven = unmet.any(|(unmet, witness)| unmet.missing && witness.is_none());
        let is_table = self.document.get(path).is_some_and(|it| it.is_table_like());
        for part in self.document.parts(path).iter().rev() {
            let path = [path, &[part]].concat();
            let is_optional = match path[..] {
                ["run" | "expect"] => continue,
                ["cluster" | "node" | "step"] if is_unproven => continue,
                [.., key] if is_incident && ROLES.contains(&key) => continue,
                ["link"] | ["link", _] => true,
                // An entry with only its name has no effect.
                ["node", _] => self.document.parts(&path).len() == 1,
                [_] => false,
                _ => is_table,
            };
            if !(is_optional && self.try_with(|document| document.remove(&path))) {
                self.fewer_settings(&path);
            }
        }
    }

    /// Rounds the times of steps down to 10 s, 1 s or 0.1 s, if they have fractions of a second.
    fn simpler_times(&mut self) {
        let is_incident = self.is_incident();
        let units_ms: &[u64] = if is_incident {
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
                let leaves_window = is_incident && edges.any(|edge| simple < edge && edge <= at);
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

fn seconds_rounded_up(time: Time) -> u64 {
    time.as_nanos().div_ceil(nanos(SECOND))
}
