//! Formats the results of `sim run --seeds` as text and as JSON.
//!
//! Each [`Trial`] is the scenario with one list of settings, a *configuration*. With `--against`
//! there are two, A and B. Some expectations wait for something to come true. The text shows those
//! times relative to an *anchor*, the step that presumably started the wait, such as a `heal`.

use serde_json::{Value, json as object};
use villein_core::{Command, Time};

use super::{CommonWarning, Trial, median};
use crate::describe::expected::expected;
use crate::describe::words;
use crate::report::{agent_configs, options, repeat};
use crate::scenario::{Counted, Expectation, KeyOperation, Step, Verb};
use crate::units::{Span, join};

/// Formats the results as text. The configurations are called A and B if there are two.
pub fn text(trials: &[Trial<'_>]) -> String {
    let scenario = trials[0].scenario;
    let mut lines = vec![
        format!("scenario  {}", scenario.heading()),
        format!("seeds     {:?}", trials[0].seeds),
    ];
    for (label, trial) in labelled(trials) {
        let name = if label.is_empty() { "options" } else { label };
        let settings: String = trial
            .scenario
            .settings()
            .map(|setting| format!("{setting}: "))
            .collect();
        lines.push(format!("{name:10}{settings}{}", options(trial.scenario)));
        lines.extend(agent_configs(trial.scenario).map(|it| format!("config    {it}")));
    }
    for index in 0..scenario.expects.len() {
        lines.extend(expectation_lines(trials, index));
    }
    lines.push(String::new());
    if matches!(trials, [one, other] if one.is_complete() && one.digests == other.digests) {
        lines.push(
            "warning: B behaved exactly like A in every seed, so its settings have no effect"
                .to_owned(),
        );
    }
    for (label, trial) in labelled(trials) {
        let played = trial.played;
        for CommonWarning {
            seed,
            warning,
            seeds,
        } in trial.warnings()
        {
            lines.push(format!(
                "{label}{warning} ({seeds} of {played} seeds, such as {seed})"
            ));
        }
        let deliveries = trial.owed.explained().into_iter();
        lines.extend(deliveries.map(|line| format!("{label}{line}")));
        for (line, (seeds, miss)) in &trial.idle_steps {
            lines.push(format!(
                "{label}line {line}: the step never acted: {} ({} of {played} seeds, such as {})",
                miss.problem,
                seeds.len(),
                seeds[0]
            ));
        }
        for (rule, seeds) in &trial.broken {
            lines.push(format!(
                "{label}invariant violated: {rule} ({} of {played} seeds, such as {})",
                seeds.len(),
                seeds[0]
            ));
        }
    }
    for (label, trial) in labelled(trials) {
        lines.extend(
            format!("{label}{}", verdict(trial))
                .lines()
                .map(str::to_owned),
        );
    }
    words::escaped_lines(lines)
}

/// Returns each configuration with the beginning of its lines.
fn labelled<'t, 'a>(
    trials: &'t [Trial<'a>],
) -> impl Iterator<Item = (&'static str, &'t Trial<'a>)> {
    let labels = if trials.len() > 1 {
        ["A  ", "B  "]
    } else {
        ["", ""]
    };
    labels.into_iter().zip(trials)
}

/// Describes one expectation, and its results in each configuration.
fn expectation_lines(trials: &[Trial<'_>], index: usize) -> Vec<String> {
    let scenario = trials[0].scenario;
    let expect = &scenario.expects[index];
    let mut lines = vec![
        String::new(),
        format!("line {}: {}", expect.line, expected(scenario, expect)),
    ];
    let anchor = anchor(&trials[0], index);
    let zero = anchor.map_or(Time::ZERO, |step| step.at);
    if expect.what.waits() {
        let since = match anchor {
            Some(step) => format!(
                "\"{}\" at {}",
                words::abbreviated_verb(scenario, &step.verb),
                Span::at(zero)
            ),
            None => "the start".to_owned(),
        };
        lines.push(format!(
            "  due {} after {since}",
            Span(expect.by.since(zero))
        ));
    }
    for (label, trial) in labelled(trials) {
        let Some(own) = trial.scenario.expects.get(index) else {
            continue;
        };
        let mut line = format!("  {label}");
        if own.by != expect.by {
            line += &format!("(by {}) ", Span::at(own.by));
        }
        lines.push(line + &row(trial, index, zero));
    }
    lines
}

fn verdict(trial: &Trial<'_>) -> String {
    match seed_to_inspect(trial) {
        None if !trial.is_complete() => format!(
            "stopped   after {} of {} seeds, without a failure so far",
            trial.played,
            trial.planned()
        ),
        None => format!(
            "ok        all {} seeds meet every expectation",
            trial.played
        ),
        Some(seed) => format!(
            "FAILED    in {} of {} seeds ({}); to inspect one:\n{}",
            trial.failed.len(),
            trial.played,
            words::first_ten(&trial.failed),
            repeat(trial.scenario, seed)
        ),
    }
}

/// Returns the step from which the times of an expectation count. That is the last step that
/// concerns it before the time at which it usually comes true, or else before its verdict. Only
/// configuration A decides this, so that adding B does not change the times of A.
fn anchor<'a>(trial: &Trial<'a>, index: usize) -> Option<&'a Step> {
    let scenario = trial.scenario;
    let by = scenario.expects[index].by;
    if by == Time::ZERO {
        return None;
    }
    let usual = median(&trial.scores.get(index)?.reached)?.min(by.previous());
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
            | Expectation::CanDecrypt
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
        (_, Expectation::Keys(_) | Expectation::CanDecrypt) => {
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
fn row(trial: &Trial<'_>, index: usize, zero: Time) -> String {
    let expect = &trial.scenario.expects[index];
    let score = &trial.scores[index];
    let played = trial.played;
    let end = Span::at(trial.scenario.until);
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
    if let Some(usual) = median(&score.failed)
        && let Some(first) = score.failed.first()
        && (score.reached.is_empty() || first.at < expect.by)
    {
        parts.push(format!(
            "at {} (median), {} (earliest)",
            Span::at(usual),
            Span::at(first.at)
        ));
    }
    let times = score.came_true();
    let never = score.never_true();
    if let Some(usual) = median(times)
        && let Some(worst) = times.last()
    {
        if worst.at <= zero && score.failed.is_empty() {
            return join(parts, "") + "; met immediately";
        }
        let [usual, worst] = [usual, worst.at].map(|time| Span(time.since(zero)));
        parts.push(format!("took {usual} (median), {worst} (worst)"));
        if never > 0 {
            parts.push(format!(
                "excluding {never} in which it was still not met at {end}"
            ));
        }
    } else if never > 0 {
        parts.push(format!("still not met when the run ends at {end}"));
    }
    if let Some(seed) = score.worst_seed() {
        let fails_first = score.failed.first().is_some_and(|first| first.seed == seed);
        parts.push(match &score.example {
            Some(example) if fails_first => format!("seed {seed}: {example}"),
            Some(_) | None => format!("seed {seed}"),
        });
    }
    join(parts, "; ")
}

/// Returns a seed that fails: one that breaks a rule, or the worst of the expectation that fails most.
pub fn seed_to_inspect(trial: &Trial<'_>) -> Option<u64> {
    let scores = trial.scores.iter().filter(|score| !score.failed.is_empty());
    let most = scores.rev().max_by_key(|score| score.failed.len());
    let broken = trial.broken.values().map(|seeds| seeds[0]).min();
    broken
        .or_else(|| most?.worst_seed())
        .or_else(|| trial.failed.first().copied())
}

/// Formats the results as JSON: an object for each expectation of a configuration, and one for its
/// verdict. Times count from the start of the scenario.
pub fn json(trials: &[Trial<'_>]) -> Vec<Value> {
    let mut lines = Vec::new();
    for (label, trial) in ["A", "B"].into_iter().zip(trials) {
        let scenario = trial.scenario;
        for (index, (expect, score)) in scenario.expects.iter().zip(&trial.scores).enumerate() {
            let times = score.came_true();
            let never = score.never_true();
            lines.push(object!({
                "kind": "expectation", "configuration": label, "line": expect.line,
                "expected": expected(scenario, expect), "judged": score.judged, "failed": score.failed.len(),
                "failed_median_ns": median(&score.failed).map(Time::as_nanos),
                "failed_earliest_ns": score.failed.first().map(|sample| sample.at.as_nanos()),
                "step_ns": anchor(&trials[0], index).map(|step| step.at.as_nanos()),
                "true_median_ns": median(times).map(Time::as_nanos),
                "true_worst_ns": times.last().map(|sample| sample.at.as_nanos()),
                "never_true": never,
                "seed": score.worst_seed(), "scenario": scenario.file,
            }));
        }
        let warnings = trial
            .warnings()
            .into_iter()
            .map(|common| object!({ "text": common.warning.to_string(), "seeds": common.seeds }));
        lines.push(object!({
            "kind": "seeds", "configuration": label, "scenario": scenario.file, "options": options(scenario),
            "settings": Value::from_iter(trial.scenario.settings()),
            "range": [trial.seeds.start, trial.seeds.end], "played": trial.played, "failed": trial.failed,
            "idle_steps": Value::from_iter(trial.idle_steps.keys().copied()), "deliveries": trial.owed.json(),
            "broken": trial.broken, "warnings": Value::from_iter(warnings),
            "repeat": seed_to_inspect(trial).map(|seed| repeat(scenario, seed)),
        }));
    }
    lines
}
