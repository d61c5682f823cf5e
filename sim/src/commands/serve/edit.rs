//! Writes the page's actions into the scenario's text, as a person would: comments and spelling
//! stay, and steps and expectations stand in the order of their times.

use std::str::FromStr as _;

use serde::Deserialize;
use toml_edit::{Array, ArrayOfTables, DocumentMut, InlineTable, Item, Table, Value};
use villein_core::{Status as MemberStatus, Time};
use villein_sim::Seconds;
use villein_sim::scenario::{HostId, Scenario};

use super::http::{Refusal, Status};

/// This many neighbours in the cluster's list are written as a range.
const RANGE_MIN: usize = 5;

/// The action of a step.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum EditorAction {
    Cut,
    Heal,
    /// With the probability.
    Loss(String),
    Crash,
    Pause,
    Resume,
    Restart,
    Leave,
    /// With the name.
    Event(String),
}

/// Returns the text with one more step. Here and below, `scenario` is what the old text describes.
pub(super) fn step(
    text: &str,
    scenario: &Scenario,
    at: Time,
    nodes: &[String],
    verb: &EditorAction,
) -> Result<String, Refusal> {
    let mut document = parse(text)?;
    insert(
        &mut document,
        ("step", "at"),
        at,
        [verb.step(scenario, nodes)?],
    );
    Ok(document.to_string())
}

/// Returns the text with an expectation for each group of hosts that have the same view.
pub(super) fn expect(
    text: &str,
    scenario: &Scenario,
    at: Time,
    views: &[(HostId, Vec<MemberStatus>)],
) -> Result<String, Refusal> {
    if views.is_empty() || at > scenario.until {
        return Err(Refusal::new(Status::Invalid, "no node runs at this time"));
    }
    let mut document = parse(text)?;
    for (place, (_, view)) in views.iter().enumerate() {
        if views[..place].iter().any(|(_, it)| it == view) {
            continue;
        }
        let alike = views.iter().filter(|(_, it)| it == view);
        let names = Vec::from_iter(alike.map(|(host, _)| scenario.name(*host).to_owned()));
        // Without `at`, an expectation applies to all running nodes.
        let nodes = (names.len() < views.len()).then_some(("at", list(scenario, &names)?));
        let keys = nodes
            .into_iter()
            .chain([("sees", statuses(scenario, view))]);
        insert(&mut document, ("expect", "by"), at, keys);
    }
    Ok(document.to_string())
}

pub(super) fn next_seed(text: &str, scenario: &Scenario) -> Result<String, Refusal> {
    let mut document = parse(text)?;
    let mut seed = Value::from(i64::try_from(scenario.seed + 1).unwrap_or(0));
    let item = &mut document["run"]["seed"];
    if let Some(old) = item.as_value() {
        *seed.decor_mut() = old.decor().clone();
    }
    *item = Item::Value(seed);
    Ok(document.to_string())
}

fn parse(text: &str) -> Result<DocumentMut, Refusal> {
    DocumentMut::from_str(text).map_err(|error| Refusal::new(Status::Invalid, error.message()))
}

impl EditorAction {
    /// Returns the key and the value of the step.
    fn step(
        &self,
        scenario: &Scenario,
        names: &[String],
    ) -> Result<(&'static str, Value), Refusal> {
        let nodes = list(scenario, names)?;
        let is_everybody = names.is_empty() || names.len() == scenario.nodes.len();
        let groups = |nodes| Value::from_iter([nodes, Value::from_iter(["*"])]);
        Ok(match self {
            Self::Cut => ("cut", groups(nodes)),
            Self::Heal if is_everybody => ("heal", "all".into()),
            Self::Heal => ("heal", groups(nodes)),
            Self::Loss(loss) if is_everybody => ("link", Value::from_iter([("loss", loss)])),
            Self::Loss(loss) => {
                let keys = [
                    ("from", nodes),
                    ("both", true.into()),
                    ("loss", loss.into()),
                ];
                ("link", Value::from_iter(keys))
            }
            Self::Crash => ("crash", nodes),
            Self::Pause => ("pause", nodes),
            Self::Resume => ("resume", nodes),
            Self::Restart => ("restart", nodes),
            Self::Leave => ("leave", nodes),
            Self::Event(name) => (
                "event",
                Value::from_iter([("nodes", nodes), ("name", name.into())]),
            ),
        })
    }
}

/// Returns the names in the cluster's order, each with its value. Neighbours with equal values
/// become a range.
fn ranges<T: Clone + PartialEq>(scenario: &Scenario, values: &[T]) -> Vec<(String, T)> {
    let names = scenario.nodes.iter().map(|node| &node.name);
    let all = Vec::from_iter(names.cloned().zip(values.iter().cloned()));
    // Dots in a name could make a range ambiguous.
    let is_plain = |name: &str| !name.contains("..") && !name.ends_with('.');
    let is_clear = |first, last| is_plain(first) && !scenario.is_doubtful_range(first, last);
    let folded = all
        .chunk_by(|one, next| one.1 == next.1)
        .flat_map(|run| match run {
            [(first, value), .., (last, _)] if run.len() >= RANGE_MIN && is_clear(first, last) => {
                vec![(format!("{first}..{last}"), value.clone())]
            }
            _ => run.to_vec(),
        });
    folded.collect()
}

fn list(scenario: &Scenario, names: &[String]) -> Result<Value, Refusal> {
    let has = Vec::from_iter(scenario.nodes.iter().map(|node| names.contains(&node.name)));
    if has.iter().filter(|has| **has).count() < names.len() {
        let message = "a selected node is no longer in the scenario";
        return Err(Refusal::new(Status::Invalid, message));
    }
    if has.iter().all(|has| *has) {
        return Ok("*".into());
    }
    let words = ranges(scenario, &has).into_iter().filter(|(_, has)| *has);
    Ok(Array::from_iter(words.map(|(word, _)| word)).into())
}

fn statuses(scenario: &Scenario, view: &[MemberStatus]) -> Value {
    let view = &Vec::from_iter(view.iter().map(ToString::to_string))[..];
    match view {
        [first, ..] if view.iter().all(|it| it == first) => Value::from_iter([("*", first)]),
        _ => InlineTable::from_iter(ranges(scenario, view)).into(),
    }
}

/// Adds a table to a section, after all whose time is not later.
fn insert(
    document: &mut DocumentMut,
    (section, time_key): (&str, &'static str),
    at: Time,
    keys: impl IntoIterator<Item = (&'static str, Value)>,
) {
    let time = (time_key, Value::from(Seconds::at(at).exact()));
    let mut table = Table::from_iter([time].into_iter().chain(keys));
    let first_position = |section| {
        document
            .get(section)?
            .as_array_of_tables()?
            .get(0)?
            .position()
    };
    // Without a position, a table follows the one before it in its section.
    let front = first_position(section).or_else(|| Some(first_position("expect")? - 1));
    let item = document
        .entry(section)
        .or_insert(Item::ArrayOfTables(ArrayOfTables::new()));
    match item {
        Item::ArrayOfTables(tables) => {
            let is_before = |table: &Table| {
                let time = table.get(time_key).and_then(Item::as_str);
                time.and_then(|it| villein_sim::duration(it).ok())
                    .is_some_and(|it| Time::ZERO + it <= at)
            };
            let mut all = Vec::from_iter(std::mem::take(tables));
            let place = all.iter().rposition(is_before).map_or(0, |it| it + 1);
            table.set_position(front.filter(|_| place == 0));
            all.insert(place, table);
            *tables = all.into_iter().collect();
        }
        Item::Value(Value::Array(tables)) => tables.push(table.into_inline_table()),
        // The scenario's parser accepts no other form.
        Item::None | Item::Value(_) | Item::Table(_) => {}
    }
}
