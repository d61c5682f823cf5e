//! Limits how far a scenario expands.
//!
//! Repetitions, nodes and counts each have a limit, but they multiply: ten lines can ask for 500
//! million of something. So all draw on one budget, before their copies are made.
//!
//! Each repetition of a step costs its nodes times its `count`, or more if it has many parts or a long
//! payload. An expectation costs the size of the cluster, `retry_join` its targets times its nodes, and any
//! other list of nodes its length. A setting costs its size for each node that gets a copy.
//!
//! The budget does not cover the member lists, whose memory grows with the square of the cluster's size.

use toml::de::DeValue;

use super::read::{Parsed, Source, Value};
use crate::scenario::Verb;

const BUDGET: u64 = 5_000_000;
/// The least that a step costs, because it takes far more memory than a node in a list.
const STEP_COST_MIN: u64 = 10;
/// Each repetition has its own copy of texts such as a payload.
const BYTES_PER_UNIT: u64 = 32;

/// Takes from the budget. An error points to `value`.
pub(super) fn spend(value: &Value<'_>, cost: u64) -> Parsed<()> {
    let spent = &value.source.spent;
    spent.set(spent.get().saturating_add(cost));
    if spent.get() <= BUDGET {
        return Ok(());
    }
    Err(value.error(format!(
        "the scenario is too large: its repetitions, counts and settings, times their nodes, exceed the limit of {BUDGET}; use fewer of them"
    )))
}

/// Returns `true` once the budget is exceeded, so that all further values would fail too.
pub(super) fn is_spent(source: &Source<'_>) -> bool {
    source.spent.get() > BUDGET
}

/// Reads the action in `value`, and pays for its repetitions.
pub(super) fn repeated(
    value: &Value<'_>,
    times: u64,
    read: impl FnOnce() -> Parsed<Verb>,
) -> Parsed<Verb> {
    let spent = &value.source.spent;
    let before = spent.get();
    let verb = read()?;
    let nodes = spent.replace(before) - before;
    let cost = (nodes * verb.count())
        .max(verb.with_parts().count() as u64 * STEP_COST_MIN)
        .max(text_bytes(value.value) / BYTES_PER_UNIT);
    spend(value, cost.saturating_mul(times))?;
    Ok(verb)
}

/// Pays for the settings in `[cluster]` or `[[node]]` of which this many `nodes` get a copy.
pub(super) fn copied(table: &Value<'_>, nodes: usize) -> Parsed<()> {
    let values = ["answers", "tags", "label", "key"].map(|key| table.value.get(key));
    let bytes: u64 = values
        .iter()
        .flatten()
        .map(|it| text_bytes(it.get_ref()))
        .sum();
    spend(table, bytes / BYTES_PER_UNIT * nodes as u64)
}

/// Pays for copies of a whole value.
pub(super) fn copies(value: &Value<'_>, count: usize) -> Parsed<()> {
    spend(
        value,
        text_bytes(value.value) / BYTES_PER_UNIT * count as u64,
    )
}

fn text_bytes(value: &DeValue<'_>) -> u64 {
    // A payload can be given by its size.
    if let Some(bytes) = value.get("bytes").and_then(|it| it.get_ref().as_integer()) {
        return u32::from_str_radix(bytes.as_str(), bytes.radix()).map_or(0, u64::from);
    }
    BYTES_PER_UNIT
        + match value {
            DeValue::String(text) => text.len() as u64,
            DeValue::Array(items) => items.iter().map(|it| text_bytes(it.get_ref())).sum(),
            DeValue::Table(table) => table
                .iter()
                .map(|(key, it)| key.get_ref().len() as u64 + text_bytes(it.get_ref()))
                .sum(),
            _ => 0,
        }
}
