//! Finds out whether a snapshot depends on its seed, and what would make it stable.
//!
//! Wrong advice costs its reader a run. So the remedies that can be tried here are tried before they are named.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::{Taken, take};
use crate::describe::words::escaped_lines;
use crate::play::Plays;
use crate::report::run_command;
use crate::scenario::Scenario;
use crate::workers::work;

/// The number of other seeds that are tried, and the inputs that this aims at: a few seconds.
const REPEATS: RangeInclusive<u64> = 2..=19;
const REPEAT_INPUTS: u64 = 500_000;

/// The time that is added to a run to see whether a later end helps. It exceeds the longest wait that
/// the manual gives for the profile `lan`.
const MORE_TIME: Duration = Duration::from_secs(150);

/// Returns a warning if the next seeds do not repeat a snapshot. A large scenario gets fewer of them.
/// `wait` can add a sentence about these seeds.
pub fn warning(
    scenario: &Scenario,
    taken: &Taken,
    threads: usize,
    wait: impl FnOnce(Range<u64>) -> String,
) -> Option<String> {
    let count = (REPEAT_INPUTS / taken.inputs.max(1)).clamp(*REPEATS.start(), *REPEATS.end());
    let first = taken.seeds[0].saturating_add(1).min(u64::MAX - count);
    let seeds = first..first + count;
    let mut others = BTreeMap::new();
    work(
        seeds.clone(),
        threads,
        &AtomicBool::new(false),
        |seed| (seed, take(scenario, seed, Plays::Once, &|_| {}).ok()),
        |(seed, other)| {
            if other.as_ref().is_none_or(|it| it.text != taken.text) {
                others.insert(seed, other);
            }
        },
    );
    let advice = match others.first_key_value()? {
        (seed, None) => format!("Seed {seed} fails."),
        (_, Some(other)) => advice(scenario, taken, other) + &wait(seeds.clone()),
    };
    let range = format!("{}..{}", seeds.start, seeds.end);
    Some(escaped_lines([
        format!(
            "{}: warning: the snapshot depends on chance: {} of {count} other seeds have another result. {advice} To compare them:",
            scenario.file,
            others.len(),
        ),
        run_command(scenario, None, ["--snapshot=check", "--seeds", &range]),
    ]))
}

/// Says how to make the snapshots of two seeds equal.
pub fn advice(scenario: &Scenario, one: &Taken, other: &Taken) -> String {
    let agrees = |changed: &Scenario| {
        let texts = [one, other].map(|it| take(changed, it.seeds[0], Plays::Once, &|_| {}));
        matches!(texts, [Ok(one), Ok(other)] if one.text == other.text)
    };
    let longer = || {
        let mut longer = scenario.clone();
        longer.until = longer.until + MORE_TIME;
        longer
    };
    let remedy = if scenario.without_coalescing().is_some_and(|it| agrees(&it)) {
        "Chance decides which events coalescing skips. Send them more than a second apart or with coalesce = false".to_owned()
    } else if let Some(step) = next_heading(&one.text, &other.text) {
        format!("Leave more time before \"{step}\"")
    } else if agrees(&longer()) {
        "Let the run last longer".to_owned()
    } else {
        return "Chance decides what the nodes see on the way, however long the run lasts. Use expectations instead.".to_owned();
    };
    format!("{remedy}, or use expectations instead.")
}

/// Returns the step that ends the first phase in which two snapshots differ, unless the run ends it.
fn next_heading<'a>(one: &'a str, other: &str) -> Option<&'a str> {
    let same = one.lines().zip(other.lines()).take_while(|(a, b)| a == b);
    let mut headings = one
        .lines()
        .skip(same.count())
        .filter(|it| it.starts_with("at "));
    // The last heading is that of the final views.
    headings.next().filter(|_| headings.next().is_some())
}
