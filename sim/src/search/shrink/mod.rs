//! Finds the smallest scenario that still fails in the same way: few steps, nodes and settings, a
//! short run and simple values.
//!
//! It works on the TOML tables of the file, so it can remove anything that the format can express.
//! Candidates that the scenario parser rejects are skipped.

mod needs;

use std::fmt::Write as _;

use toml::{Table, Value};

use crate::play::{self, play_caught};
use crate::scenario::{Scenario, ScenarioError};
use crate::units::{SECOND, nanos};
use needs::Needs;

/// The way in which a scenario fails. Texts are kept without their digits, so that similar failures
/// compare equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// This protocol rule is broken.
    Broken(&'static str),
    /// The expectation with this text is not met.
    Unmet(String),
    /// The expectation with this text is not met because an event is missing. Removing the event's
    /// cause would give the same failure, so shrinking keeps the cause.
    Missing(String),
    /// Two plays of the same seed differ.
    Differs,
    /// The core panics.
    Panicked,
}

/// Result of shrinking.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The scenario, with the failure as a comment at the top.
    pub text: String,
    /// The way in which it fails.
    pub failure: Failure,
    /// Number of candidates that were played.
    pub plays: u64,
}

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

/// Shrinks a scenario file. `progress` is called after each success with the numbers of plays,
/// steps and nodes.
///
/// # Errors
/// The scenario cannot be read or does not fail.
pub fn shrink(
    file: &str,
    text: &str,
    seed: Option<u64>,
    progress: &dyn Fn(u64, usize, usize),
) -> Result<Shrunk, ShrinkError> {
    let scenario = Scenario::parse(file, text).map_err(ShrinkError::Scenario)?;
    let seed = seed.unwrap_or(scenario.seed);
    let (failure, at) = judge(&scenario, seed).ok_or(ShrinkError::Passes)?;
    let mut root: Table = toml::from_str(text).expect("the scenario's reader has read it");
    set(&mut root, &["run", "seed"], seed.cast_signed());
    let needs = match &failure {
        Failure::Missing(expected) => Some(Needs::of(&scenario, expected)),
        _ => None,
    };
    let mut shrinker = Shrinker {
        root,
        seed,
        failure,
        needs,
        at,
        plays: 0,
        progress,
    };
    shrinker.work();
    let text = shrinker.result(file);
    Ok(Shrunk {
        text,
        failure: shrinker.failure,
        plays: shrinker.plays,
    })
}

/// Returns how a scenario fails and when, in nanoseconds. Returns `None` if it passes.
fn judge(scenario: &Scenario, seed: u64) -> Option<(Failure, u64)> {
    judge_plays(scenario, seed, false).or_else(|| judge_plays(scenario, seed, true))
}

/// Judges one play, or two plays if `twice` is set.
fn judge_plays(scenario: &Scenario, seed: u64, twice: bool) -> Option<(Failure, u64)> {
    let Some(outcome) = play_caught(scenario, seed, twice) else {
        return Some((Failure::Panicked, scenario.until));
    };
    outcome.failure().map(|failure| match failure {
        play::Failure::Differs(_) => (Failure::Differs, u64::MAX),
        play::Failure::Broken(at, broken) => (Failure::Broken(broken.rule), at),
        play::Failure::Unmet(unmet) if unmet.missing => {
            (Failure::Missing(digitless(&unmet.expected)), unmet.at)
        }
        play::Failure::Unmet(unmet) => (Failure::Unmet(digitless(&unmet.expected)), unmet.at),
    })
}

fn digitless(text: &str) -> String {
    text.chars().filter(|char| !char.is_ascii_digit()).collect()
}

struct Shrinker<'a> {
    root: Table,
    seed: u64,
    failure: Failure,
    /// Parts that must be kept; `None` if anything may be removed.
    needs: Option<Needs>,
    /// Time of the failure, in nanoseconds.
    at: u64,
    plays: u64,
    progress: &'a dyn Fn(u64, usize, usize),
}

impl Shrinker<'_> {
    /// Repeats all passes until none finds a smaller scenario or [`PLAYS_MAX`] is reached.
    fn work(&mut self) {
        loop {
            let before = self.root.clone();
            self.end_early();
            self.less_time();
            for list in ["step", "expect", "node"] {
                self.fewer(list);
            }
            self.fewer_nodes();
            self.fewer_settings();
            self.simpler_times();
            if self.root == before || self.plays >= PLAYS_MAX {
                return;
            }
        }
    }

    /// Applies a change to a copy of the scenario and accepts the copy if it fails in the same way.
    /// Returns `true` if it was accepted.
    fn try_with(&mut self, change: impl FnOnce(&mut Table)) -> bool {
        let mut candidate = self.root.clone();
        change(&mut candidate);
        if self.plays >= PLAYS_MAX || candidate == self.root {
            return false;
        }
        let Ok(scenario) = Scenario::parse("candidate", &write(&candidate)) else {
            return false;
        };
        if matches!(&self.needs, Some(needs) if !needs.are_met_by(&scenario)) {
            return false;
        }
        self.plays += 1;
        let judged = match self.failure {
            // A single play cannot show a difference.
            Failure::Differs => judge(&scenario, self.seed),
            Failure::Broken(_) | Failure::Unmet(_) | Failure::Missing(_) | Failure::Panicked => {
                judge_plays(&scenario, self.seed, false)
            }
        };
        let Some((_, at)) = judged.filter(|(failure, _)| *failure == self.failure) else {
            return false;
        };
        self.at = at;
        self.root = candidate;
        let nodes = scenario.nodes.len();
        (self.progress)(self.plays, scenario.steps.len(), nodes);
        true
    }

    /// Ends the run right after the failure.
    fn end_early(&mut self) {
        let end = self.at.div_ceil(SECOND);
        if self
            .until()
            .is_some_and(|until| until >= end.saturating_mul(SECOND))
        {
            self.end_at(end);
        }
    }

    /// Tries a run of `seconds`, without the steps and expectations that come later.
    fn end_at(&mut self, seconds: u64) -> bool {
        let end = seconds.saturating_mul(1_000_000_000);
        self.try_with(|root| {
            set(root, &["run", "until"], format!("{seconds}s"));
            for list in ["step", "expect"] {
                if let Some(items) = root.get_mut(list).and_then(Value::as_array_mut) {
                    items.retain(|item| {
                        // A window that begins at the end is empty.
                        let [at, by, from] = ["at", "by", "from"].map(|key| time(item, key));
                        at.max(by).is_none_or(|last| last <= end)
                            && from.is_none_or(|from| from < end)
                    });
                }
            }
        })
    }

    /// Halves the length of the run as long as it still fails. Skipped if an event is missing,
    /// because a shorter run would fail for lack of time.
    fn less_time(&mut self) {
        while self.needs.is_none()
            && let Some(half) = self.until().map(|until| until / 2_000_000_000)
            && half > 0
            && self.end_at(half)
        {}
    }

    /// Returns the length of the run, in nanoseconds.
    fn until(&self) -> Option<u64> {
        time(self.root.get("run")?, "until")
    }

    /// Removes entries of a list: halves first, then smaller and smaller parts.
    fn fewer(&mut self, list: &str) {
        let length = |root: &Table| items(root.get(list)).len();
        let mut part = length(&self.root).div_ceil(2);
        while part > 0 {
            let mut start = 0;
            while start < length(&self.root) {
                let taken = self.try_with(|root| {
                    if let Some(items) = root.get_mut(list).and_then(Value::as_array_mut) {
                        items.drain(start..(start + part).min(items.len()));
                    }
                    if length(root) == 0 {
                        root.remove(list);
                    }
                });
                if !taken {
                    start += part;
                }
            }
            part = if part == 1 { 0 } else { part.div_ceil(2) };
        }
    }

    /// Removes nodes, the last first, with everything that refers to them.
    fn fewer_nodes(&mut self) {
        let cluster = self.root["cluster"].clone();
        if let Some(&Value::Integer(count)) = cluster.get("count") {
            for fewer in (1..count).filter(|fewer| count / 2 == *fewer || count - 1 == *fewer) {
                self.try_with(|root| set(root, &["cluster", "count"], fewer));
            }
        }
        let names = items(cluster.get("nodes")).iter().filter_map(Value::as_str);
        for name in names.rev() {
            if let Some(Value::Table(smaller)) = without(self.root.clone().into(), name, true) {
                self.try_with(|root| *root = smaller);
            }
        }
    }

    /// Removes optional settings, one by one.
    fn fewer_settings(&mut self) {
        let mut paths = Vec::new();
        for (name, section) in self.root.iter().filter(|(name, _)| *name != "run") {
            settings(section, std::slice::from_ref(name), &mut paths);
            for (place, item) in items(Some(section)).iter().enumerate() {
                settings(item, &[name.clone(), place.to_string()], &mut paths);
            }
        }
        for path in paths {
            // With another window it would be another expectation.
            if self.needs.is_some() && path.first().is_some_and(|section| section == "expect") {
                continue;
            }
            self.try_with(|root| remove(root, &path));
        }
    }

    /// Returns how many expectation windows have begun or ended by a time.
    fn windows_by(&self, at: u64) -> usize {
        let expects = items(self.root.get("expect")).iter();
        let times = expects.flat_map(|expect| ["from", "by"].map(|key| time(expect, key)));
        times.flatten().filter(|window| *window <= at).count()
    }

    /// Rounds the times of steps to 10 s, 1 s or 0.1 s.
    fn simpler_times(&mut self) {
        let steps = items(self.root.get("step")).to_vec();
        for (place, step) in steps.iter().enumerate() {
            let Some(now) = time(step, "at") else {
                continue;
            };
            let length = step["at"].as_str().map_or(0, str::len);
            for (unit, factor, name) in [
                (10_000_000_000, 10, "s"),
                (1_000_000_000, 1, "s"),
                (100_000_000, 100, "ms"),
            ] {
                let simple = format!("{}{name}", now / unit * factor);
                // A step must not move across the start or end of a window, because the window
                // would then miss its event.
                let is_another = self.needs.is_some()
                    && self.windows_by(now / unit * unit) != self.windows_by(now);
                if simple.len() >= length || is_another {
                    continue;
                }
                if self.try_with(|root| root["step"][place]["at"] = simple.into()) {
                    break;
                }
            }
        }
    }

    /// Returns the scenario as text, with the failure as a comment at the top.
    fn result(&self, file: &str) -> String {
        let scenario = Scenario::parse(file, &write(&self.root)).expect("it has been played");
        let what = match play_caught(&scenario, self.seed, true) {
            Some(outcome) => outcome.failure().map_or_else(
                || "nothing any more".to_owned(),
                |failure| failure.to_string(),
            ),
            None => "the core panicked".to_owned(),
        };
        let comment: Vec<String> = what.lines().map(|line| format!("#   {line}")).collect();
        format!(
            "# Shrunk by `sim shrink` from {file}. What fails:\n{}\n{}",
            comment.join("\n"),
            write(&self.root)
        )
    }
}

/// Returns a time of a table, in nanoseconds.
fn time(table: &Value, key: &str) -> Option<u64> {
    nanos(table.get(key)?.as_str()?).ok()
}

/// Returns the items of a list. Any other value has none.
fn items(list: Option<&Value>) -> &[Value] {
    list.and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn set(root: &mut Table, [table, key]: &[&str; 2], value: impl Into<Value>) {
    if let Some(table) = root.get_mut(*table).and_then(Value::as_table_mut) {
        table.insert((*key).to_owned(), value.into());
    }
}

/// A path to a setting: keys of tables and indices in lists.
type Path = Vec<String>;

/// Collects the paths of all settings in the table at `at`, including those of inner tables.
fn settings(table: &Value, at: &[String], paths: &mut Vec<Path>) {
    for (key, value) in table.as_table().into_iter().flatten() {
        let path = [at, std::slice::from_ref(key)].concat();
        settings(value, &path, paths);
        paths.push(path);
    }
}

fn remove(root: &mut Table, path: &[String]) {
    let [first, way @ .., key] = path else { return };
    let Some(value) = root.get_mut(first) else {
        return;
    };
    let place = way.iter().try_fold(value, |value, step| match value {
        Value::Table(table) => table.get_mut(step),
        Value::Array(items) => items.get_mut(step.parse::<usize>().ok()?),
        _ => None,
    });
    if let Some(Value::Table(table)) = place {
        table.remove(key);
    }
}

/// Removes a node's name from a value. Returns `None` if nothing useful is left. At the `top`, only
/// list entries are removed.
fn without(value: Value, name: &str, top: bool) -> Option<Value> {
    match value {
        Value::String(text) => (text != name).then_some(Value::String(text)),
        Value::Array(items) => {
            let before = items.len();
            let items: Vec<Value> = items
                .into_iter()
                .filter_map(|item| without(item, name, false))
                .collect();
            (!items.is_empty() || before == 0 || top).then_some(Value::Array(items))
        }
        Value::Table(table) => {
            let mut kept = Table::new();
            for (key, value) in table {
                // `sees` and `tags` have member names as their keys.
                if key == name {
                    continue;
                }
                let is_section = top
                    || value.is_array()
                        && matches!(key.as_str(), "step" | "expect" | "node" | "link");
                match without(value, name, is_section && key != "run") {
                    Some(value) => _ = kept.insert(key, value),
                    None if top => (),
                    None => return None,
                }
            }
            Some(Value::Table(kept))
        }
        other => Some(other),
    }
}

/// Formats a scenario: sections in the usual order, and one line for each setting.
fn write(root: &Table) -> String {
    let mut text = String::new();
    // The scenario parser accepts no other sections.
    for name in ["run", "cluster", "node", "link", "step", "expect"] {
        match root.get(name) {
            Some(Value::Table(table)) if table.is_empty() => (),
            Some(Value::Table(table)) => section(&format!("[{name}]"), table, &mut text),
            Some(Value::Array(items)) => {
                for item in items.iter().filter_map(Value::as_table) {
                    section(&format!("[[{name}]]"), item, &mut text);
                }
            }
            Some(_) | None => (),
        }
    }
    text
}

fn section(head: &str, table: &Table, text: &mut String) {
    if !text.is_empty() {
        text.push('\n');
    }
    let _ = writeln!(text, "{head}");
    for (key, value) in table {
        // The parser accepts only its own keys here, and none of them needs quotes.
        let _ = writeln!(text, "{key} = {value}");
    }
}
