//! Writes lists of nodes and their views as a person would write them in a scenario.

use toml_edit::{Array, InlineTable, Value};
use villein_core::Status;
use villein_sim::scenario::Scenario;
use villein_sim::search::suggest::View;

/// This many neighbours in the cluster's list are written as a range.
const RANGE_MIN: usize = 5;

/// Returns the keys of an expectation for each group of running hosts that have the same view.
pub(super) fn expectations(
    scenario: &Scenario,
    views: &[Option<View>],
) -> Vec<Vec<(&'static str, Value)>> {
    let mut tables = Vec::new();
    let running = views.iter().filter(|it| **it != Some(View::new())).count();
    for (place, view) in views.iter().enumerate() {
        if let Some(sees) = view
            .as_ref()
            .filter(|it| !it.is_empty() && !views[..place].contains(view))
        {
            let has = Vec::from_iter(views.iter().map(|it| it == view));
            // Without `at`, an expectation applies to all running nodes.
            let is_part = has.iter().filter(|has| **has).count() < running;
            let nodes = is_part.then(|| ("at", list(scenario, &has)));
            tables.push(
                nodes
                    .into_iter()
                    .chain([("sees", statuses(scenario, sees))])
                    .collect(),
            );
        }
    }
    tables
}

/// Returns the names in the cluster's order, each with its value. Neighbours with equal values
/// become a range.
fn ranges<T: Clone + PartialEq>(scenario: &Scenario, values: &[T]) -> Vec<(String, T)> {
    let names = scenario.nodes.iter().map(|node| &node.name);
    let all = Vec::from_iter(names.cloned().zip(values.iter().cloned()));
    // Dots in a name could make a range ambiguous.
    let is_plain = |name: &str| !name.contains("..") && !name.ends_with('.');
    // A numbered range selects by number, which may be other nodes than the neighbours.
    let selects = |word: &str, run: &[(String, T)]| {
        let hosts = scenario.select(word).unwrap_or_default();
        let names = hosts.iter().map(|&host| scenario.name(host));
        names.eq(run.iter().map(|(name, _)| name))
    };
    let folded = all
        .chunk_by(|one, next| one.1 == next.1)
        .flat_map(|run| match run {
            [(first, value), .., (last, _)]
                if run.len() >= RANGE_MIN
                    && is_plain(first)
                    && selects(&format!("{first}..{last}"), run) =>
            {
                vec![(format!("{first}..{last}"), value.clone())]
            }
            _ => run.to_vec(),
        });
    folded.collect()
}

/// Returns the nodes for which `has` is set.
pub(super) fn list(scenario: &Scenario, has: &[bool]) -> Value {
    if has.iter().all(|has| *has) {
        return "*".into();
    }
    let words = ranges(scenario, has).into_iter().filter(|(_, has)| *has);
    Array::from_iter(words.map(|(word, _)| word)).into()
}

fn statuses(scenario: &Scenario, view: &[Status]) -> Value {
    let view = &Vec::from_iter(view.iter().map(ToString::to_string))[..];
    match view {
        [first, ..] if view.iter().all(|it| it == first) => Value::from_iter([("*", first)]),
        _ => InlineTable::from_iter(ranges(scenario, view)).into(),
    }
}
