//! The results that the page of `sim serve` asks for: a run, and the packets at a time.
//!
//! All play the scenario from its start, which is possible because a run depends only on its text.
//! Each reports its progress, and stops if a newer edit has made it useless.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};
use villein_core::Time;

use super::{Ending, content};
use crate::describe::words;
use crate::play::{Collectors, Outcome, Plays, panic_message, play_collecting, play_for_packets};
use crate::results::history::History;
use crate::results::packet::Packet;
use crate::scenario::{Block, HostId, LinkRule, Scenario, Verb};
use crate::units::{SECOND, TimeExt};
use crate::workers::{Cancelled, cancel};

/// Maximum number of packets in a window. Each takes about 200 bytes.
const PACKETS_MAX: usize = 50_000;
/// A window's play goes on for this long, until its TCP connections have timed out.
const SETTLING: Duration = Duration::from_secs(30);

/// Gets the percentage that is done after each simulated second. Returns `false` to stop the play.
pub type Progress<'a> = &'a (dyn Fn(u64) -> bool + Sync);

/// Calls `play` with a tick that reports to `progress`. Returns `None` if that has stopped it, and
/// the message if the core has panicked.
fn stoppable<T>(
    until: Time,
    progress: Progress<'_>,
    play: impl FnOnce(&dyn Fn(Time)) -> T,
) -> Option<Result<T, String>> {
    let tick = |now: Time| {
        if !progress(now.whole_millis() * 100 / until.whole_millis().max(1)) {
            // Unlike a panic, this prints nothing.
            cancel();
        }
    };
    match catch_unwind(AssertUnwindSafe(|| play(&tick))) {
        Ok(result) => Some(Ok(result)),
        Err(panic) if panic.is::<Cancelled>() => None,
        Err(panic) => Some(Err(panic_message(panic.as_ref()).to_owned())),
    }
}

/// Plays a scenario once. Returns its report, the verdict of each expectation, and the faults of its
/// links. Returns `None` if it was stopped, or has too many nodes for a page.
pub fn run(mut scenario: Scenario, progress: Progress<'_>) -> Option<Value> {
    scenario.plays = 1;
    let mut history = History::new(&scenario)?;
    let played = stoppable(scenario.until, progress, |tick| {
        let collectors = Collectors {
            history: Some(&mut history),
            ..Collectors::default()
        };
        play_collecting(&scenario, scenario.seed, Plays::Once, collectors, tick)
    })?;
    let ending = match &played {
        Ok(outcome) => Ending::Played(outcome),
        Err(message) => Ending::Panicked(message),
    };
    let mut seen = BTreeSet::new();
    let firsts = scenario
        .steps
        .iter()
        .filter(|it| seen.insert(it.series.table));
    let steps = Vec::from_iter(firsts.map(|step| {
        let text = words::verb(&scenario, &step.verb);
        json!({ "index": step.series.table, "at": step.at.whole_millis(), "text": text })
    }));
    Some(json!({
        "steps": steps,
        "report": content(&scenario, scenario.seed, &history, ending),
        "verdicts": verdicts(&scenario, played.as_ref().ok()),
        "links": link_changes(&scenario),
    }))
}

/// Returns the packets around a time, as `--packets` has them in JSON, with the span that they cover.
/// Returns `None` if the play was stopped.
pub fn packets(mut scenario: Scenario, at: Time, progress: Progress<'_>) -> Option<Value> {
    let span = SECOND * if scenario.nodes.len() <= 20 { 60 } else { 30 };
    // The cause of what the cursor shows lies before it.
    let mut from = Time::ZERO + at.since_start().saturating_sub(span * 2 / 3);
    let mut to = scenario.until.min(from + span);
    scenario.until = scenario.until.min(to + SETTLING);
    let selection = &mut scenario.selection;
    (selection.from, selection.to, selection.has_packets) = (from, Some(to), true);
    let played = stoppable(scenario.until, progress, |tick| {
        play_for_packets(&scenario, tick)
    })?;
    let played = played.unwrap_or_default();
    let all = &played.kept[..];
    let first = all
        .partition_point(|it| it.at < at)
        .saturating_sub(PACKETS_MAX / 2);
    let kept = &all[first..all.len().min(first + PACKETS_MAX)];
    if first > 0 {
        from = kept[0].at;
    }
    if let Some(last) = kept.last()
        && first + kept.len() < all.len() + played.left_out
    {
        to = last.at;
    }
    let packets = Vec::from_iter(kept.iter().map(Packet::json));
    Some(json!({ "from": from.whole_millis(), "to": to.whole_millis(), "packets": packets }))
}

/// The verdict on an `[[expect]]`.
#[derive(Serialize)]
struct ExpectResult {
    line: usize,
    at: u64,
    /// `None` if the run has ended before.
    met: Option<bool>,
}

fn verdicts(scenario: &Scenario, outcome: Option<&Outcome>) -> Vec<ExpectResult> {
    let tables = scenario
        .expects
        .chunk_by(|one, next| one.table == next.table);
    let verdicts = tables.map(|expects| {
        let first = &expects[0];
        let mut unmet = outcome.iter().flat_map(|it| &it.unmet);
        let unmet = unmet.find(|it| scenario.expects[it.index].table == first.table);
        let is_checked =
            outcome.is_some_and(|it| it.broken.as_ref().is_none_or(|it| it.at > first.by));
        ExpectResult {
            line: first.line,
            at: unmet.map_or(first.by, |it| it.at).whole_millis(),
            met: unmet.map(|_| false).or_else(|| is_checked.then_some(true)),
        }
    });
    verdicts.collect()
}

/// The faults of a link that the page draws. Each is ended by its own kind of step.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum LinkFault {
    Cut,
    Unplug,
    Loss,
    Block,
}

/// The beginning or the end of a fault on the links from some hosts to others.
#[derive(Serialize)]
struct LinkChange {
    at: u64,
    fault: LinkFault,
    begins: bool,
    from: Vec<HostId>,
    to: Vec<HostId>,
}

fn link_changes(scenario: &Scenario) -> Vec<LinkChange> {
    let all = Vec::from_iter(scenario.hosts());
    let rules = scenario
        .link
        .faulty_rule()
        .into_iter()
        .chain(scenario.rules.clone());
    let initial = Vec::from_iter(rules.map(Verb::Link));
    let steps = scenario.steps.iter().map(|step| (step.at, &step.verb));
    let mut changes = Vec::new();
    for (at, verb) in initial.iter().map(|it| (Time::ZERO, it)).chain(steps) {
        let mut add = |fault, begins, from: &[HostId], to: &[HostId]| {
            let (at, from, to) = (at.whole_millis(), from.to_vec(), to.to_vec());
            changes.push(LinkChange {
                at,
                fault,
                begins,
                from,
                to,
            });
        };
        match verb {
            Verb::Cut { groups, .. } | Verb::Heal(Some(groups)) => {
                for (place, group) in groups.iter().enumerate() {
                    let others = [&groups[..place], &groups[place + 1..]].concat().concat();
                    add(
                        LinkFault::Cut,
                        matches!(verb, Verb::Cut { .. }),
                        group,
                        &others,
                    );
                }
            }
            Verb::CutOneWay { from, to } => add(LinkFault::Cut, true, from, to),
            Verb::Heal(None) => add(LinkFault::Cut, false, &all, &all),
            Verb::Unplug(nodes) => add(LinkFault::Unplug, true, nodes, &all),
            Verb::Plug(nodes) => add(LinkFault::Unplug, false, nodes, &all),
            Verb::Link(rule) => {
                let [from, to] = [&rule.from, &rule.to].map(|it| it.as_ref().unwrap_or(&all));
                for (fault, begins) in rule_faults(rule) {
                    add(fault, begins, from, to);
                    if rule.both {
                        add(fault, begins, to, from);
                    }
                }
            }
            Verb::Crash { .. }
            | Verb::Restart { .. }
            | Verb::Rolling(_)
            | Verb::Move { .. }
            | Verb::Ask { .. }
            | Verb::Cpu { .. }
            | Verb::WallClock { .. }
            | Verb::Pause(_)
            | Verb::Resume(_)
            | Verb::Command { .. }
            | Verb::Leave { .. }
            | Verb::Event { .. }
            | Verb::Run { .. }
            | Verb::Key { .. }
            | Verb::Disk { .. }
            | Verb::Clock { .. }
            | Verb::Forge { .. }
            | Verb::Uplink(_)
            | Verb::Dns(_)
            | Verb::Stall { .. }
            | Verb::Unstall { .. } => {}
        }
    }
    changes
}

fn rule_faults(rule: &LinkRule) -> impl Iterator<Item = (LinkFault, bool)> {
    let loss = rule.loss.map(|it| (LinkFault::Loss, it.is_possible()));
    let block = rule
        .block
        .map(|it| (LinkFault::Block, it != Block::Nothing));
    loss.into_iter().chain(block)
}
