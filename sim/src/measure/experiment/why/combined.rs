//! Whether `serf why` stays truthful when several faults overlap. There is often no single right cause
//! then, so only the facts are judged.

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::atomic::AtomicBool;

use super::{SEEDS_SHOWN, ask, incident, truth};
use crate::workers::results;

/// Returns the scenario of a seed.
pub fn scenario(seed: u64) -> String {
    incident::draw_combined(seed)
}

/// Runs the incidents. Returns the report, and `true` if there were facts and none was false.
pub fn run(
    seeds: Range<u64>,
    threads: usize,
    stop: &AtomicBool,
    each: &(dyn Fn(u64) + Sync),
) -> (String, bool) {
    let mut outcomes = results(seeds.collect(), threads, stop, each, run_one);
    outcomes.sort_unstable_by_key(|it| it.seed);
    let sum = |count: fn(&Outcome) -> usize| outcomes.iter().map(count).sum::<usize>();
    let facts = sum(|it| it.facts);
    let wrong = sum(|it| it.false_facts.len());
    let mut text = format!(
        "{} incidents, {} of them without a finding. The findings state {facts} facts, and {wrong} are false.\n",
        outcomes.len(),
        sum(|it| it.is_silent.into()),
    );
    let firsts = outcomes
        .iter()
        .filter_map(|it| Some((it.seed, it.false_facts.first()?)));
    for (seed, fact) in firsts.take(SEEDS_SHOWN) {
        let _ = writeln!(text, "seed {seed}: {fact}");
    }
    (text, facts > 0 && wrong == 0)
}

struct Outcome {
    seed: u64,
    is_silent: bool,
    facts: usize,
    false_facts: Vec<String>,
}

fn run_one(seed: u64) -> Outcome {
    let reply = ask(&scenario(seed), seed);
    let missing = reply
        .is_none()
        .then(|| "the command got no reply".to_owned());
    let (findings, moments) = reply.unwrap_or_default();
    let facts = findings
        .iter()
        .flat_map(|it| it.facts.iter().map(move |fact| (it, fact)));
    let refuted = facts.clone().filter_map(|(finding, fact)| {
        Some(format!(
            "{} in: {}",
            truth::refute(fact, &moments)?,
            finding.text
        ))
    });
    Outcome {
        seed,
        is_silent: findings.is_empty(),
        facts: facts.count(),
        false_facts: refuted.chain(missing).collect(),
    }
}
