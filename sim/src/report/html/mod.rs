//! The HTML report: one file without external resources. Its bytes depend only on the scenario and
//! the seed.
//!
//! The page holds one JSON object and the scripts that draw it. Times are in milliseconds, and
//! nodes are numbers. Of the nodes' views of each other, only the changes are stored.

use serde::Serialize;
use serde_json::Value;

use crate::play::{Outcome, Verdict};
use crate::record::history::{Change, History, Spread, Traffic};
use crate::record::timeline::What;
use crate::record::words;
use crate::report;
use crate::scenario::{HostId, Scenario};

mod bars;

use bars::Bar;

const PAGE: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
const SCRIPTS: [&str; 5] = [
    include_str!("model.js"),
    include_str!("canvas.js"),
    include_str!("charts.js"),
    include_str!("matrix.js"),
    include_str!("page.js"),
];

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
    let data = serde_json::to_string(&data(scenario, seed, history, ending))
        .expect("numbers and texts are JSON");
    // Within a script element, only `<` can end the element or start a comment.
    let data = data.replace('<', "\\u003c");
    let mut page = String::with_capacity(data.len() + 100_000);
    let mut rest = PAGE;
    for (place, text) in [
        ("{{title}}", escaped(&scenario.file)),
        ("{{style}}", STYLE.to_owned()),
        ("{{data}}", data),
        ("{{script}}", SCRIPTS.concat()),
    ] {
        let (before, after) = rest
            .split_once(place)
            .expect("the page has each place once, in this order");
        page.push_str(before);
        page.push_str(&text);
        rest = after;
    }
    page.push_str(rest);
    page
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

/// The data of the page.
#[derive(Serialize)]
struct Data<'a> {
    scenario: &'a str,
    title: &'a str,
    seed: String,
    options: String,
    digest: Option<String>,
    ok: bool,
    verdict: String,
    repeat: String,
    /// Time of the last recorded data, in milliseconds.
    end: u64,
    nodes: Vec<&'a str>,
    findings: Vec<(u64, String)>,
    notes: Vec<String>,
    faults: Vec<(&'a str, u64)>,
    bars: Vec<Bar>,
    /// See [`changes`].
    changes: Vec<Vec<i64>>,
    aliases: &'a [(u64, HostId, String)],
    health: &'a [(u64, HostId, u8)],
    interval: u64,
    #[serde(flatten)]
    traffic: &'a Traffic,
    /// Events and queries: the text, and the time and node of each delivery.
    spreads: &'a [Spread],
    /// Timeline entries: end time, kind, nodes, and a text or members.
    entries: Vec<(u64, &'static str, Vec<HostId>, Value)>,
}

fn data<'a>(
    scenario: &'a Scenario,
    seed: u64,
    history: &'a History,
    ending: Ending<'a>,
) -> Data<'a> {
    let (bars, bars_left_out) = bars::bars(scenario, history.end);
    let mut notes = notes(history);
    if bars_left_out > 0 {
        notes.push(format!("{bars_left_out} steps are not shown"));
    }
    let (outcome, mut findings) = match ending {
        Ending::Played(outcome) => (Some(outcome), report::findings(scenario, outcome)),
        Ending::Panicked(words) => {
            let finding = format!("the core panicked: {words}");
            (None, vec![(history.end * 1_000_000, finding)])
        }
    };
    findings.iter_mut().for_each(|(at, _)| *at /= 1_000_000);
    notes.extend(outcome.iter().flat_map(|outcome| outcome.warnings.clone()));
    Data {
        scenario: &scenario.file,
        title: &scenario.title,
        // JavaScript numbers have 53 bits.
        seed: seed.to_string(),
        options: report::options(scenario),
        digest: outcome.map(|outcome| outcome.digest.to_string()),
        ok: outcome.is_some_and(|outcome| outcome.verdict == Verdict::AsExpected),
        verdict: outcome.map_or_else(|| "the core panicked".to_owned(), report::reason),
        repeat: report::repeat(scenario, seed),
        end: history.end.max(1),
        nodes: scenario.names().collect(),
        findings,
        notes,
        faults: outcome.map_or_else(Vec::new, |outcome| outcome.faults.happened().collect()),
        bars,
        changes: changes(history),
        aliases: &history.aliases,
        health: &history.health,
        interval: history.interval,
        traffic: &history.traffic,
        spreads: &history.spreads,
        entries: entries(scenario, history),
    }
}

/// Describes what the page omits.
fn notes(history: &History) -> Vec<String> {
    let left_out = &history.left_out;
    [
        (left_out.changes, "changes of belief came after there was no more room: the matrix is older than its time"),
        (left_out.health, "changes of local health are not shown"),
        (left_out.heard, "deliveries of events and queries are not shown"),
        (history.timeline.left_out() as u64, "entries of the timeline are not shown"),
    ]
    .iter()
    .filter(|(count, _)| *count > 0)
    .map(|(count, what)| format!("{count} {what}"))
    .collect()
}

/// Encodes the changes of the nodes' views. Changes at the same time, node and state form one
/// group: time since the previous group, node, state, incarnation, members. A negative number -n
/// means n more members that follow the last one.
///
/// A process that stops, starts or freezes is the state 10, 11 or 12, with nothing after it.
fn changes(history: &History) -> Vec<Vec<i64>> {
    let mut groups: Vec<Vec<i64>> = Vec::new();
    let (mut last, mut key, mut before) = (0, None, 0);
    for &(at, host, change) in &history.changes {
        let node = i64::from(host.0);
        let since = i64::try_from(at - last).unwrap_or(i64::MAX);
        let (of, belief, incarnation) = match change {
            Change::Belief {
                of,
                belief,
                incarnation,
            } => (of, belief as i64, i64::from(incarnation)),
            Change::Process(process) => {
                groups.push(vec![since, node, process as i64]);
                (last, key) = (at, None);
                continue;
            }
        };
        match groups
            .last_mut()
            .filter(|_| key == Some((at, host, belief, incarnation)))
        {
            Some(group) if of == before + 1 => match group.last_mut() {
                Some(more) if *more < 0 => *more -= 1,
                _ => group.push(-1),
            },
            Some(group) => group.push(i64::from(of)),
            None => groups.push(vec![since, node, belief, incarnation, i64::from(of)]),
        }
        (last, key, before) = (at, Some((at, host, belief, incarnation)), of);
    }
    groups
}

fn entries(scenario: &Scenario, history: &History) -> Vec<(u64, &'static str, Vec<HostId>, Value)> {
    let place = |name: &&str| scenario.names().position(|other| other == *name);
    let entries = history.timeline.told().map(|told| {
        let (kind, what) = match told.what {
            What::Single(kind, text) => (kind, text.into()),
            What::Shared(None, texts) => ("heard", texts.join(", ").into()),
            What::Shared(Some(kind), names) => {
                (words::word(kind), names.iter().filter_map(place).collect())
            }
        };
        (told.until / 1_000_000, kind, told.hosts, what)
    });
    entries.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::history::{Belief, Process};
    use villein_core::types::Name;

    fn scenario() -> Scenario {
        let text = "[run]\nuntil = \"9s\"\n[cluster]\nnodes = [\"a\", \"b\", \"c\", \"d\"]\n";
        Scenario::parse("<x>.toml", text).expect("a scenario")
    }

    #[test]
    fn the_page_of_a_panic_has_what_is_known() {
        let scenario = scenario();
        let mut history = History::new(&scenario).expect("few nodes");
        history.reach(4_000_000_000);
        let page = page(
            &scenario,
            7,
            &history,
            Ending::Panicked("index out of bounds"),
        );
        assert!(
            page.contains(r#""findings":[[4000,"the core panicked: index out of bounds"]]"#),
            "{page}"
        );
        assert!(
            page.contains("<title>&lt;x>.toml</title>")
                && page.contains(r#""scenario":"\u003cx>.toml""#)
        );
    }

    #[test]
    fn changes_of_one_moment_to_one_belief_stand_together() {
        let scenario = scenario();
        let mut history = History::new(&scenario).expect("few nodes");
        let second = 1_000_000_000;
        history.process(second, HostId(0), &Name::from("a"), Process::Up);
        let at = |history: &mut History, now, of: &[(u32, Belief, u32)]| {
            of.iter().for_each(|&(of, belief, incarnation)| {
                history.believe(now, HostId(0), of, (belief, incarnation))
            });
        };
        let alive = |of| (of, Belief::Alive, 1);
        at(
            &mut history,
            second,
            &[alive(0), alive(1), alive(2), (3, Belief::Alive, 2)],
        );
        at(
            &mut history,
            3 * second,
            &[(0, Belief::Failed, 1), (2, Belief::Failed, 1)],
        );
        assert_eq!(
            changes(&history),
            [
                vec![1_000, 0, 11],
                vec![0, 0, 1, 1, 0, -2],
                vec![0, 0, 1, 2, 3],
                vec![2_000, 0, 5, 1, 0, 2],
            ]
        );
    }
}
