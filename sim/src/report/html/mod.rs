//! Fills the page of `villein-page` with a run. Its bytes depend only on the scenario and the seed.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use villein_core::Time;
use villein_core::internal::time::nanos;
use villein_page::{Bar, Page};

use crate::describe::words;
use crate::play::{Outcome, Verdict};
use crate::report;
use crate::report::story::{self, Line, Style};
use crate::report::{bars, sending, unmet, uplinks};
use crate::results::history::{Explanation, History};
use crate::results::story::Kind;
use crate::results::timeline::{Entry, What};
use crate::scenario::{HostId, Scenario, Warning};
use crate::units::{MILLISECOND, Seconds, TimeExt};

pub(crate) use super::bars::Lane;

pub mod editor;

/// The end of a run.
#[derive(Clone, Copy, Debug)]
pub enum Ending<'a> {
    /// With a verdict.
    Played(&'a Outcome),
    /// With a panic of the core, and its message.
    Panicked(&'a str),
}

/// Returns the HTML page about a run of `scenario` with `seed`.
pub fn page(scenario: &Scenario, seed: u64, history: &History, ending: Ending<'_>) -> String {
    content(scenario, seed, history, ending).html()
}

fn content<'a>(
    scenario: &'a Scenario,
    seed: u64,
    history: &'a History,
    ending: Ending<'a>,
) -> Page<'a, HostId> {
    let mut page = header(scenario, seed, history.end, ending);
    let mut divide = None;
    if let Ending::Played(outcome) = ending {
        page.explanation = unmet::lines(scenario, outcome).join("\n");
        page.bars.extend(uplinks::bars(scenario, outcome));
        divide = outcome.unmet.first().map(|unmet| unmet.divide());
    }
    let lines = story::lines(scenario, &history.story, Style::Timeline, divide);
    let failures = lines.iter().filter(|line| line.is_failed_rotation);
    page.bars.extend(failures.map(|line| Bar {
        lane: Lane::FailedRotation.name(),
        from: line.at.whole_millis(),
        until: None,
        text: format!("failed on {}", line.who),
    }));
    page.story = lines.into_iter().map(story_entry).collect();
    with_history(page, history)
}

fn story_entry(line: Line) -> (u64, &'static str, Vec<HostId>, Value) {
    let kind = match line.kind {
        _ if line.is_failed_rotation => "failed",
        None | Some(Kind::Turn) => "step",
        Some(Kind::Member(kind)) => words::member_change(kind),
        Some(Kind::Suspicion) => "suspected",
        Some(Kind::Shutdown) => "shutdown",
        Some(_) => "other",
    };
    let what =
        json!({ "who": line.who, "text": line.what, "about": line.members, "causes": line.causes });
    (line.at.whole_millis(), kind, line.hosts, what)
}

/// Adds a history to the header of a page.
pub(crate) fn with_history<'a>(
    mut page: Page<'a, HostId>,
    history: &'a History,
) -> Page<'a, HostId> {
    page.notes.extend(notes(history));
    for Explanation {
        at_ms,
        node,
        member,
        cause,
    } in &history.causes
    {
        let fault = (cause.since.whole_millis(), cause.fault.as_str());
        let place = page.blamed.iter().rposition(|known| *known == fault);
        let place = place.unwrap_or_else(|| {
            page.blamed.push(fault);
            page.blamed.len() - 1
        });
        page.causes.push((
            *at_ms,
            *node,
            *member,
            cause.at.whole_millis(),
            &cause.packet,
            place,
        ));
    }
    Page {
        entries: entries(&page.nodes, history),
        end: history.end.max(1),
        changes: &history.changes,
        aliases: &history.aliases,
        health: Some(&history.health),
        traffic: Some(&history.traffic),
        spreads: &history.spreads,
        ..page
    }
}

/// Returns the parts of the page that do not come from the history. `end` is in milliseconds, as all
/// times of a page are.
fn header<'a>(scenario: &'a Scenario, seed: u64, end: u64, ending: Ending<'a>) -> Page<'a, HostId> {
    let (bars, left_out) = bars::bars(scenario, end);
    let mut notes =
        Vec::from_iter(report::agent_configs(scenario).map(|it| format!("config: {it}")));
    if left_out > 0 {
        notes.push(format!("{left_out} steps are not shown"));
    }
    let mut findings = Vec::new();
    let outcome = match ending {
        Ending::Played(outcome) => {
            for finding in report::findings(scenario, outcome) {
                findings.push((finding.at.whole_millis(), finding.text));
            }
            notes.extend(outcome.warnings.iter().map(Warning::to_string));
            Some(outcome)
        }
        Ending::Panicked(message) => {
            findings.push((end, format!("the core panicked: {message}")));
            None
        }
    };
    findings.sort_by_key(|(at, _)| *at);
    let ok = outcome.is_some_and(|outcome| outcome.verdict == Verdict::AsExpected);
    let verdict = outcome.map_or_else(|| "the core panicked".to_owned(), report::reason);
    let digest = outcome.map_or_else(|| "none".to_owned(), |outcome| outcome.digest.to_string());
    let [_, counters] = outcome
        .map(|it| it.faults.totals_and_faults())
        .unwrap_or_default();
    Page {
        heading: &scenario.file,
        title: &scenario.title,
        badge: if ok { "as expected" } else { "failed" },
        ok,
        facts: vec![
            ("verdict", verdict),
            ("seed", seed.to_string()),
            ("run", report::options(scenario)),
            ("simulated", Seconds(Duration::from_millis(end)).to_string()),
            ("digest", digest),
        ],
        repeat: report::repeat(scenario, seed),
        nodes: scenario.names().collect(),
        findings,
        notes,
        counters,
        opens_at: outcome
            .and_then(|outcome| opening(scenario, outcome))
            .map(|at| at.as_nanos().div_ceil(nanos(MILLISECOND))),
        bars,
        ..Page::default()
    }
}

/// Returns the time to show first if the first failure is a missing reply, response or event: that of
/// the closest reply, or of the last event or query. By the deadline, the cluster has often recovered.
fn opening(scenario: &Scenario, outcome: &Outcome) -> Option<Time> {
    let unmet = outcome.unmet.first().filter(|unmet| unmet.missing)?;
    let sent = sending::steps(scenario, unmet).pop();
    let replied = unmet.closest_reply.as_ref().map(|reply| reply.at);
    replied.or_else(|| Some(sent?.at))
}

/// Describes what the page omits.
fn notes(history: &History) -> Vec<String> {
    let left_out = &history.left_out;
    [
        (
            left_out.changes,
            "view changes did not fit, so the matrix is out of date towards the end",
        ),
        (left_out.health, "changes of local health are not shown"),
        (
            left_out.heard,
            "deliveries of events and queries are not shown",
        ),
        (
            left_out.causes,
            "causes of reports are not shown: their cells show that of another node",
        ),
        (
            history.timeline.left_out() as u64,
            "entries of the timeline are not shown",
        ),
    ]
    .iter()
    .filter(|(count, _)| *count > 0)
    .map(|(count, what)| format!("{count} {what}"))
    .collect()
}

fn entries(names: &[&str], history: &History) -> Vec<(u64, &'static str, Vec<HostId>, Value)> {
    let place = |name: &str| names.iter().position(|other| *other == name);
    // The members behind the labels that have an address.
    let mut members = BTreeMap::new();
    for (_, entry) in history.timeline.entries() {
        if let Entry::Member {
            name,
            place: Some(place),
            ..
        } = entry
        {
            members.insert(place.label.as_str(), name.as_str());
        }
    }
    let entries = history.timeline.groups().map(|group| {
        let (kind, what) = match group.what {
            What::Single(kind, text) => (kind, text.into()),
            What::Shared(None, texts) => ("heard", texts.join(", ").into()),
            What::Shared(Some(kind), labels) => {
                let word = words::member_change(kind);
                let name = |label| members.get(label).copied().unwrap_or(label);
                let about = Vec::from_iter(labels.iter().copied().map(name).filter_map(place));
                if labels.iter().all(|label| place(label).is_some()) {
                    (word, about.into())
                } else {
                    let text = format!("{} {word}", words::all_names(&labels));
                    (word, json!({ "text": text, "about": about }))
                }
            }
        };
        (group.until.whole_millis(), kind, group.hosts, what)
    });
    entries.collect()
}
