//! `sim run --previous`: lists the settings that an edit changes. They come first in the output, because
//! they are the likely cause of any failure below.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::{Value, json};
use villein_sim::scenario::{Change, Scenario, added_warnings, changes, check_deployable};
use villein_sim::{escaped, escaped_lines};

use super::configs::Listing;
use super::console;
use super::file_result::{FileResult, Status};

/// Refuses files that cannot be the deployed ones. The rollout would otherwise blame the edit for them.
pub(super) fn check(previous: &[PathBuf]) -> Result<(), String> {
    if previous.is_empty() {
        return Ok(());
    }
    check_deployable(previous).map_err(|problem| {
        format!(
            "--previous: {}\nName a regular file or a directory with the configuration that your agents run with. \
             Omit --previous if this edit adds or repairs that configuration.",
            escaped(&problem)
        )
    })
}

/// How an edit differs from the deployed configuration.
#[derive(Default)]
pub(super) struct Edit {
    pub(super) changes: Vec<Change>,
    /// The warnings of the agent that are new.
    warnings: Vec<String>,
}

impl Edit {
    /// Returns the lines about those warnings, or nothing.
    pub(super) fn warnings(&self) -> String {
        if self.warnings.is_empty() {
            return String::new();
        }
        let lines = self.warnings.iter().map(|warning| format!("  {warning}"));
        "The edit makes the agent warn:\n".to_owned() + &escaped_lines(lines)
    }
}

/// Compares `previous` with each configuration that it replaces in the scenarios. Returns `None` if
/// there is none, or if one is invalid, which the run of its scenario reports.
pub(super) fn compare(
    previous: &[PathBuf],
    scenarios: &[Listing<'_>],
    settings: &[String],
) -> Option<Edit> {
    if previous.is_empty() {
        return None;
    }
    let lists = scenarios.iter().flat_map(|it| &it.lists);
    let configs = BTreeSet::from_iter(lists.filter(|it| it.is_replaced).map(|it| &it.paths));
    if configs.is_empty() {
        console::complain_line(
            "warning: --previous has no effect, because no scenario file has a [[node]] with previous = true",
        );
        return None;
    }
    let mut exercised = BTreeSet::new();
    for Listing { path, .. } in scenarios {
        let text = Scenario::read(path).unwrap_or_default();
        let parsed = Scenario::parse_rollout(&path.to_string_lossy(), &text, settings, previous);
        exercised.extend(parsed.iter().flat_map(Scenario::exercised_settings));
    }
    let mut edit = Edit::default();
    for current in configs {
        add_new(
            &mut edit.changes,
            changes(previous, current, &exercised).ok()?,
        );
        add_new(&mut edit.warnings, added_warnings(previous, current));
    }
    Some(edit)
}

fn add_new<T: PartialEq>(all: &mut Vec<T>, items: Vec<T>) {
    for item in items {
        if !all.contains(&item) {
            all.push(item);
        }
    }
}

pub(super) fn text(changes: &[Change]) -> String {
    if changes.is_empty() {
        return "No setting has changed.\n\n".to_owned();
    }
    let mut lines = vec!["Changed settings:".to_owned()];
    let mut untested = Vec::new();
    for change in changes {
        let setting = change.setting.as_str();
        lines.push(match &change.values {
            Some([old, new]) => format!("  {setting}: {old} -> {new}"),
            None => format!("  {setting}: changed"),
        });
        if !change.is_testable {
            untested.push(setting);
        }
    }
    if !untested.is_empty() {
        lines.push(format!(
            "No scenario tests the values of these, so review them yourself: {}",
            untested.join(", ")
        ));
    }
    escaped_lines(lines) + "\n"
}

/// Repeats the first failure of each scenario, because people read a long CI log from its end.
pub(super) fn conclusion(
    files: &[PathBuf],
    results: &[FileResult],
    scenarios: &[Listing<'_>],
) -> String {
    let results = files.iter().zip(results);
    let mut failed = results.filter(|(_, it)| it.status() == Status::Failed);
    let failures = escaped_lines(failed.clone().map(|(_, it)| format!("  {}", it.message)));
    if failures.is_empty() {
        return failures;
    }
    let is_rollout = |file: &PathBuf| {
        let mut listings = scenarios.iter().filter(|it| it.path == file);
        listings.any(|it| it.lists.iter().any(|list| list.is_replaced))
    };
    let about_rollout = if failed.any(|(file, _)| is_rollout(file)) {
        "If all hosts switch at once, omit --previous.\n"
    } else {
        ""
    };
    format!(
        "What has failed:\n{failures}\
         If you intend this, update a snapshot that differs, and edit an expectation that is not met.\n\
         {about_rollout}\n"
    )
}

pub(super) fn record(change: &Change) -> Value {
    let (old, new) = change.values.as_ref().map(|[old, new]| (old, new)).unzip();
    json!({
        "t_ns": 0, "kind": "change", "setting": change.setting, "old": old, "new": new,
        "testable": change.is_testable,
    })
}
