//! Formats the results of many seeds as text and as JSON.

use std::ops::Range;

use serde_json::{Value, json as object};
use villein_core::Command;

use super::{Trial, median};
use crate::record::expected::expected;
use crate::record::words;
use crate::report::{options, repeat};
use crate::scenario::{Counted, Expectation, KeyOperation, Step, Verb};
use crate::units::{Span, join};

/// Formats the results as text. The configurations are called A and B if there are two.
pub fn text(trials: &[Trial<'_>], seeds: &Range<u64>) -> String {
    let scenario = trials[0].scenario;
    let labelled = || {
        let labels = if trials.len() > 1 {
            ["A  ", "B  "]
        } else {
            ["", ""]
        };
        labels.into_iter().zip(trials)
    };
    let mut lines = vec![
        format!("scenario  {}", scenario.heading()),
        format!("seeds     {seeds:?}"),
    ];
    for (label, trial) in labelled() {
        let name = if label.is_empty() { "options" } else { label };
        let flags = trial.scenario.flags.iter().filter(|word| *word != "--set");
        let flags: String = flags.map(|setting| format!("{setting}: ")).collect();
        lines.push(format!("{name:10}{flags}{}", options(trial.scenario)));
    }
    for (index, expect) in scenario.expects.iter().enumerate() {
        lines.push(format!(
            "\nline {}: {}",
            expect.line,
            expected(scenario, expect)
        ));
        let anchor = anchor(&trials[0], index);
        let zero = anchor.map_or(0, |step| step.at);
        if expect.what.waits() {
            let since = anchor.map_or_else(
                || "the start".to_owned(),
                |step| {
                    format!(
                        "\"{}\" at {}",
                        words::verb(scenario, &step.verb),
                        Span(zero)
                    )
                },
            );
            lines.push(format!(
                "  due {} after {since}",
                Span(expect.by.saturating_sub(zero))
            ));
        }
        for (label, trial) in labelled() {
            let Some(own) = trial.scenario.expects.get(index) else {
                continue;
            };
            let by = (own.by != expect.by).then(|| format!("(by {}) ", Span(own.by)));
            let (by, row) = (by.unwrap_or_default(), row(trial, index, zero));
            lines.push(format!("  {label}{by}{row}"));
        }
    }
    lines.push(String::new());
    if matches!(trials, [one, other] if one.digests == other.digests && one.played > 0) {
        lines.push(
            "warning: B behaved exactly like A in every seed, so its settings have no effect"
                .to_owned(),
        );
    }
    for (label, trial) in labelled() {
        for (seed, warning, count) in trial.warnings.values() {
            lines.push(format!(
                "{label}{warning} ({count} of {} seeds, such as {seed})",
                trial.played
            ));
        }
        for (rule, seeds) in &trial.broken {
            lines.push(format!(
                "{label}invariant violated: {rule} ({} of {} seeds, such as {})",
                seeds.len(),
                trial.played,
                seeds[0]
            ));
        }
    }
    for (label, trial) in labelled() {
        lines.push(match seed_to_look_at(trial) {
            None => format!(
                "{label}ok        all {} seeds meet every expectation",
                trial.played
            ),
            Some(seed) => format!(
                "{label}FAILED    in {} of {} seeds ({}); to inspect one:\n{}",
                trial.failed.len(),
                trial.played,
                words::first_few(&trial.failed),
                repeat(trial.scenario, seed)
            ),
        });
    }
    lines.join("\n") + "\n"
}

/// Returns the step from which the times of an expectation count: the last one that concerns it before it usually
/// comes true, or before its verdict. Only A decides that, so that a comparison does not change its times.
fn anchor<'a>(trial: &Trial<'a>, index: usize) -> Option<&'a Step> {
    let scenario = trial.scenario;
    let before_verdict = scenario.expects[index].by.checked_sub(1)?;
    let usual = median(&trial.scores.get(index)?.reached)?.min(before_verdict);
    let what = &scenario.expects[index].what;
    scenario
        .steps
        .iter()
        .rfind(|step| step.at <= usual && concerns(&step.verb, what))
}

/// Returns `false` if a step is about other nodes than an expectation, or changes nothing that it sees.
fn concerns(verb: &Verb, what: &Expectation) -> bool {
    match (verb, what) {
        (Verb::WallClock { .. }, _) => false,
        // A repair can complete a delivery or a key change. Other steps in between are unrelated.
        (
            Verb::Heal(_) | Verb::Plug(_) | Verb::Resume(_),
            Expectation::Delivered
            | Expectation::Keys(_)
            | Expectation::Count {
                what: Counted::Received { .. },
                ..
            },
        ) => true,
        (
            _,
            Expectation::Delivered
            | Expectation::Count {
                what: Counted::Received { .. },
                ..
            },
        ) => {
            matches!(verb, Verb::Event { .. } | Verb::Run { .. })
                || matches!(verb.command(), Some(Command::Query { .. }))
        }
        (_, Expectation::Keys(_)) => {
            matches!(verb, Verb::Key { operation, .. } if *operation != KeyOperation::List)
        }
        // These can be about other members than the nodes that they act on.
        (Verb::Restart { name: Some(_), .. }, _) => true,
        _ if verb.nodes().is_empty()
            || matches!(
                verb.command(),
                Some(Command::ForceLeave { .. } | Command::Join { .. })
            ) =>
        {
            true
        }
        (
            Verb::Event { .. } | Verb::Run { .. } | Verb::Key { .. },
            Expectation::Sees(_) | Expectation::Converged,
        ) => false,
        (_, Expectation::Sees(sees)) => {
            sees.iter().any(|(member, _)| verb.nodes().contains(member))
        }
        _ => true,
    }
}

/// Describes the results of one expectation. Awaited times count from `zero`.
fn row(trial: &Trial<'_>, index: usize, zero: u64) -> String {
    let (expect, score) = (&trial.scenario.expects[index], &trial.scores[index]);
    let (played, end) = (trial.played, Span(trial.scenario.until));
    let mut parts = vec![match score.failed.len() {
        0 if score.judged == 0 => "not checked".to_owned(),
        0 => format!("met in all {} runs", score.judged),
        failed => format!("FAILED in {failed} of {} runs", score.judged),
    }];
    if (1..played).contains(&score.judged) {
        parts[0] += &format!(
            " ({} more ended early on a violated invariant)",
            played - score.judged
        );
    }
    if let (Some(usual), Some((first, _))) = (median(&score.failed), score.failed.first())
        && (score.reached.is_empty() || *first < expect.by)
    {
        parts.push(format!(
            "at {} (median), {} (earliest)",
            Span(usual),
            Span(*first)
        ));
    }
    let (times, never) = score.times();
    if let (Some(usual), Some(&(worst, _))) = (median(times), times.last()) {
        if worst <= zero && score.failed.is_empty() {
            return join(parts, "") + "; met immediately";
        }
        let [usual, worst] = [usual, worst].map(|time| Span(time.saturating_sub(zero)));
        parts.push(format!("took {usual} (median), {worst} (worst)"));
        parts.extend(
            (never > 0)
                .then(|| format!("excluding {never} in which it was still not met at {end}")),
        );
    } else if never > 0 {
        parts.push(format!("still not met when the run ends at {end}"));
    }
    let seed = score.worst_seed();
    let is_example = seed == score.failed.first().map(|(_, seed)| *seed);
    parts.extend(
        seed.map(|seed| match score.example.as_ref().filter(|_| is_example) {
            Some(example) => format!("seed {seed}: {example}"),
            None => format!("seed {seed}"),
        }),
    );
    join(parts, "; ")
}

/// Returns a seed that fails: one that breaks a rule, or the worst of the expectation that fails most.
fn seed_to_look_at(trial: &Trial<'_>) -> Option<u64> {
    let scores = trial.scores.iter().filter(|score| !score.failed.is_empty());
    let most = scores.rev().max_by_key(|score| score.failed.len());
    let broken = trial.broken.values().map(|seeds| seeds[0]).min();
    broken.or_else(|| most?.worst_seed())
}

/// Formats the results as JSON: an object for each expectation of a configuration, and one for its
/// verdict. Times count from the start of the scenario.
pub fn json(trials: &[Trial<'_>], seeds: &Range<u64>) -> Vec<Value> {
    let mut lines = Vec::new();
    for (label, trial) in ["A", "B"].into_iter().zip(trials) {
        let scenario = trial.scenario;
        for (index, (expect, score)) in scenario.expects.iter().zip(&trial.scores).enumerate() {
            let (times, never) = score.times();
            lines.push(object!({
                "kind": "expectation", "configuration": label, "line": expect.line,
                "expected": expected(scenario, expect), "judged": score.judged, "failed": score.failed.len(),
                "failed_median_ns": median(&score.failed),
                "failed_earliest_ns": score.failed.first().map(|(time, _)| time),
                "step_ns": anchor(&trials[0], index).map(|step| step.at), "true_median_ns": median(times),
                "true_worst_ns": times.last().map(|(time, _)| time),
                "never_true": never,
                "seed": score.worst_seed(),
            }));
        }
        let warnings = trial
            .warnings
            .values()
            .map(|(_, text, count)| object!({ "text": text, "seeds": count }));
        lines.push(object!({
            "kind": "seeds", "configuration": label, "scenario": scenario.file, "options": options(scenario),
            "settings": Value::from_iter(scenario.flags.iter().filter(|word| *word != "--set").cloned()),
            "range": [seeds.start, seeds.end], "played": trial.played, "failed": trial.failed,
            "broken": trial.broken, "warnings": Value::from_iter(warnings),
            "repeat": seed_to_look_at(trial).map(|seed| repeat(scenario, seed)),
        }));
    }
    lines
}
