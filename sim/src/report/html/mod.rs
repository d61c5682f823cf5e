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
use crate::units::{MILLISECOND, Seconds};

mod bars;

pub(crate) use bars::Bar;

const PAGE: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
const SCRIPTS: [&str; 6] = [
    include_str!("model.js"),
    include_str!("canvas.js"),
    include_str!("charts.js"),
    include_str!("clues.js"),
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
    render(sheet(scenario, seed, history.end, ending), history)
}

/// Returns the page with this sheet and history.
pub(crate) fn render(mut sheet: Sheet<'_>, history: &History) -> String {
    sheet.notes.extend(notes(history));
    let title = escaped(sheet.heading);
    let (clues, blamed) = clues(history);
    let data = Data {
        entries: entries(&sheet.nodes, history),
        sheet,
        end: history.end.max(1),
        changes: changes(history),
        clues,
        blamed,
        aliases: &history.aliases,
        health: &history.health,
        interval: history.interval,
        traffic: &history.traffic,
        spreads: &history.spreads,
    };
    let data = serde_json::to_string(&data).expect("numbers and texts are JSON");
    // Within a script element, only `<` can end the element or start a comment.
    let data = data.replace('<', "\\u003c");
    let mut page = String::with_capacity(data.len() + 100_000);
    let mut rest = PAGE;
    for (place, text) in [
        ("{{title}}", title),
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

/// The part of a page that differs between a simulated run and a real incident.
#[derive(Serialize)]
pub(crate) struct Sheet<'a> {
    pub(crate) heading: &'a str,
    pub(crate) title: &'a str,
    pub(crate) badge: &'a str,
    pub(crate) ok: bool,
    pub(crate) facts: Vec<(&'a str, String)>,
    /// The command that makes the page again.
    pub(crate) repeat: String,
    /// Unix time of the start. `None` for a simulated run.
    pub(crate) wall: Option<u64>,
    pub(crate) nodes: Vec<&'a str>,
    pub(crate) findings: Vec<(u64, String)>,
    pub(crate) notes: Vec<String>,
    pub(crate) counters: Vec<(&'a str, u64)>,
    pub(crate) bars: Vec<Bar>,
    /// Lost packets: the time, the sender, the receiver and the text.
    pub(crate) lost: Vec<(u64, HostId, HostId, String)>,
}

/// The data of the page.
#[derive(Serialize)]
struct Data<'a> {
    #[serde(flatten)]
    sheet: Sheet<'a>,
    /// Time of the last recorded data.
    end: u64,
    /// See [`changes`].
    changes: Vec<Vec<i64>>,
    clues: Vec<ClueRow<'a>>,
    /// The faults that clues name, each with its start.
    blamed: Vec<(u64, &'a str)>,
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

/// The time, node and member of a report, the time and text of its packet, and its place in `blamed`.
type ClueRow<'a> = (u64, HostId, HostId, u64, &'a str, usize);

fn sheet<'a>(scenario: &'a Scenario, seed: u64, end: u64, ending: Ending<'a>) -> Sheet<'a> {
    let (bars, left_out) = bars::bars(scenario, end);
    let mut notes =
        Vec::from_iter((left_out > 0).then(|| format!("{left_out} steps are not shown")));
    let (outcome, mut findings) = match ending {
        Ending::Played(outcome) => (Some(outcome), report::findings(scenario, outcome)),
        Ending::Panicked(words) => {
            let finding = format!("the core panicked: {words}");
            (None, vec![(end * MILLISECOND, finding)])
        }
    };
    findings.iter_mut().for_each(|(at, _)| *at /= MILLISECOND);
    findings.sort_by_key(|(at, _)| *at);
    notes.extend(outcome.iter().flat_map(|outcome| outcome.warnings.clone()));
    let ok = outcome.is_some_and(|outcome| outcome.verdict == Verdict::AsExpected);
    let verdict = outcome.map_or_else(|| "the core panicked".to_owned(), report::reason);
    let digest = outcome.map_or_else(|| "none".to_owned(), |outcome| outcome.digest.to_string());
    Sheet {
        heading: &scenario.file,
        title: &scenario.title,
        badge: if ok { "as expected" } else { "failed" },
        ok,
        facts: vec![
            ("verdict", verdict),
            ("seed", seed.to_string()),
            ("run", report::options(scenario)),
            ("simulated", Seconds(end * MILLISECOND).to_string()),
            ("digest", digest),
        ],
        repeat: report::repeat(scenario, seed),
        wall: None,
        nodes: scenario.names().collect(),
        findings,
        notes,
        counters: outcome.map_or_else(Vec::new, |outcome| outcome.faults.happened().collect()),
        bars,
        lost: Vec::new(),
    }
}

/// Returns the clues, and each fault that they name once.
fn clues(history: &History) -> (Vec<ClueRow<'_>>, Vec<(u64, &str)>) {
    let (mut rows, mut blamed) = (Vec::new(), Vec::new());
    for (at, host, of, clue) in &history.clues {
        let fault = (clue.since / MILLISECOND, clue.fault.as_str());
        let place = blamed.iter().rposition(|known| *known == fault);
        let place = place.unwrap_or_else(|| {
            blamed.push(fault);
            blamed.len() - 1
        });
        rows.push((*at, *host, *of, clue.at / MILLISECOND, &*clue.packet, place));
    }
    (rows, blamed)
}

/// Describes what the page omits.
fn notes(history: &History) -> Vec<String> {
    let left_out = &history.left_out;
    [
        (left_out.changes, "changes of belief came after there was no more room: the matrix is older than its time"),
        (left_out.health, "changes of local health are not shown"),
        (left_out.heard, "deliveries of events and queries are not shown"),
        (left_out.clues, "causes of reports are not shown: their cells show that of another node"),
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
/// A change of a process has a state of 10 or more, with nothing after it.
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

fn entries(names: &[&str], history: &History) -> Vec<(u64, &'static str, Vec<HostId>, Value)> {
    let place = |name: &&str| names.iter().position(|other| other == name);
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
                && page.contains(r#""heading":"\u003cx>.toml""#)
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
