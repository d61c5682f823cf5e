//! Writes the page's actions into the scenario's text, as a person would: comments and spelling
//! stay, and new steps and expectations stand in the order of their times.

use std::str::FromStr as _;

use serde::Deserialize;
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, RawString, Table, Value};
use villein_core::Time;
use villein_sim::Seconds;
use villein_sim::scenario::{Scenario, Step};
use villein_sim::search::suggest::Suggestion;

use super::http::{Refusal, Status};
use crate::commands::notation;

/// Marks a place in a document, so that it can be found in the text. TOML has no NUL.
const MARK: &str = "\0";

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
    insert(text, ("step", "at"), at, [verb.step(scenario, nodes)?])
}

/// Returns the text with an expectation for each group of hosts that have the same view.
pub(super) fn expect(
    text: &str,
    scenario: &Scenario,
    suggestion: &Suggestion,
) -> Result<String, Refusal> {
    let tables = notation::expectations(scenario, &suggestion.views);
    if tables.is_empty() {
        return Err(Refusal::new(Status::Invalid, "no node runs at this time"));
    }
    tables.into_iter().try_fold(text.to_owned(), |text, keys| {
        insert(&text, ("expect", "by"), suggestion.by, keys)
    })
}

/// Moves the step with this index by some milliseconds. It keeps its place in the text.
pub(super) fn shift(
    text: &str,
    scenario: &Scenario,
    index: usize,
    by: i32,
) -> Result<String, Refusal> {
    let at = find(scenario, index)?.at.as_nanos();
    let at = Time::from_nanos(at.saturating_add_signed(i64::from(by) * 1_000_000));
    let mut document = parse(text)?;
    replace(
        &mut document["step"][index]["at"],
        Seconds::at(at.min(scenario.until)).exact().into(),
    );
    Ok(document.to_string())
}

/// Deletes a step. The comments above it stay, because they may be about the next ones too.
pub(super) fn delete(text: &str, scenario: &Scenario, index: usize) -> Result<String, Refusal> {
    find(scenario, index)?;
    let mut document = parse(text)?;
    if let Some(steps) = document["step"].as_array_mut() {
        remove_inline(steps, index);
    } else if let Some(step) = document["step"][index].as_table_mut() {
        // Comments belong to the header, so it is marked and cut from the text.
        step.clear();
        step.decor_mut().set_suffix(MARK);
    }
    let text = document.to_string();
    let Some((before, after)) = text.split_once(&format!("{MARK}\n")) else {
        return Ok(text);
    };
    let before = before.trim_end_matches(|char| char != '\n');
    Ok(format!("{}\n{after}", before.trim_end()))
}

/// Removes a value from an array. A comment behind a comma is stored with the next value, although
/// it is about the previous one.
fn remove_inline(array: &mut Array, index: usize) {
    let removed = array.remove(index);
    let next = array.get(index);
    let gap = next.map_or_else(|| Some(array.trailing()), |it| it.decor().prefix());
    let before = raw(removed.decor().prefix());
    let after = [raw(removed.decor().suffix()), raw(gap)].concat();
    let gap = match (before.rsplit_once('\n'), after.split_once('\n')) {
        // The value has a line to itself, so the comment on that line is its own.
        (Some((above, _)), Some((_, below))) => format!("{above}\n{below}"),
        (_, None) if next.is_some() => before.to_owned(),
        _ => format!("{}{after}", before.trim_end_matches([' ', '\t'])),
    };
    match array.get_mut(index) {
        Some(next) => next.decor_mut().set_prefix(gap),
        None => array.set_trailing(gap),
    }
}

/// Appends a value to an array, below the comments at its end.
fn push_inline(array: &mut Array, mut value: Value) {
    let mut end = raw(Some(array.trailing())).to_owned();
    let mut indentation = String::new();
    if let Some(last) = array.iter_mut().last() {
        let decor = last.decor_mut();
        end.insert_str(0, raw(decor.suffix()));
        decor.set_suffix("");
        indentation.extend(raw(decor.prefix()).rsplit('\n').next());
    }
    if let Some((comments, last_line)) = end.rsplit_once('\n') {
        let prefix = format!("{comments}\n{indentation}");
        value.decor_mut().set_prefix(prefix);
        end = format!("\n{last_line}");
    }
    array.set_trailing(end);
    array.push_formatted(value);
}

/// Returns the whitespace and the comments in a part of a document.
fn raw(part: Option<&RawString>) -> &str {
    part.and_then(RawString::as_str).unwrap_or_default()
}

fn find(scenario: &Scenario, index: usize) -> Result<&Step, Refusal> {
    let step = scenario.steps.iter().find(|it| it.series.table == index);
    step.ok_or_else(|| Refusal::new(Status::Invalid, "the step is no longer in the scenario"))
}

pub(super) fn next_seed(text: &str, scenario: &Scenario) -> Result<String, Refusal> {
    let mut document = parse(text)?;
    let seed = i64::try_from(scenario.seed + 1).unwrap_or(0);
    replace(&mut document["run"]["seed"], seed.into());
    Ok(document.to_string())
}

/// Replaces a value, and keeps its comment.
fn replace(item: &mut Item, mut new: Value) {
    if let Some(old) = item.as_value() {
        *new.decor_mut() = old.decor().clone();
    }
    *item = Item::Value(new);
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

fn list(scenario: &Scenario, names: &[String]) -> Result<Value, Refusal> {
    let has = Vec::from_iter(scenario.nodes.iter().map(|node| names.contains(&node.name)));
    if has.iter().filter(|has| **has).count() < names.len() {
        let message = "a selected node is no longer in the scenario";
        return Err(Refusal::new(Status::Invalid, message));
    }
    Ok(notation::list(scenario, &has))
}

/// Adds a table to a section, after all whose time is not later.
fn insert(
    text: &str,
    (section, time_key): (&str, &'static str),
    at: Time,
    keys: impl IntoIterator<Item = (&'static str, Value)>,
) -> Result<String, Refusal> {
    let mut document = parse(text)?;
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
            mark(&mut table);
            all.insert(place, table);
            *tables = all.into_iter().collect();
        }
        Item::Value(Value::Array(tables)) => push_inline(tables, table.into_inline_table().into()),
        // The scenario's parser accepts no other form.
        Item::None | Item::Value(_) | Item::Table(_) => {}
    }
    let text = document.to_string();
    Ok(match Vec::from_iter(text.split(MARK))[..] {
        [before, table, after] => place_below_comments(before, table, after),
        _ => text,
    })
}

/// Marks the start and the end of a table.
fn mark(table: &mut Table) {
    table.decor_mut().set_prefix(MARK);
    if let Some((_, Item::Value(last))) = table.iter_mut().last() {
        last.decor_mut().set_suffix(MARK);
    }
}

/// Joins a new table with the text around it. A document stores each comment with what follows it,
/// but a comment at the end of a table or of the file is about what comes before.
fn place_below_comments(before: &str, table: &str, after: &str) -> String {
    // The first line is the rest of the table's last one.
    let lines = Vec::from_iter(after.lines().skip(1));
    let is_comment = |line: &str| line.trim_start().starts_with('#');
    let is_blank = |line: &str| line.trim().is_empty();
    let comments = match lines.iter().position(|it| !is_comment(it) && !is_blank(it)) {
        Some(header) => lines[..header].iter().position(|it| is_blank(it)),
        None => lines.iter().rposition(|it| is_comment(it)).map(|it| it + 1),
    };
    let (above, below) = lines.split_at(comments.unwrap_or(0));
    let lines = [above, &["", table], below, &[""]].concat();
    format!("{before}{}", lines.join("\n"))
}
