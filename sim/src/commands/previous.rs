//! `sim run --previous`: lists the settings that an edit changes. They come first in the output, because
//! they are the likely cause of any failure below.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::{Value, json};
use villein_sim::scenario::{Change, Scenario, changes, check_deployable, replaced_configs};
use villein_sim::{escaped, escaped_lines};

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

/// Compares `previous` with each configuration that it replaces in the scenarios. Returns `None` if
/// there is none, or if one is invalid, which the run of its scenario reports.
pub(super) fn compare(
    previous: &[PathBuf],
    scenarios: &[PathBuf],
    settings: &[String],
) -> Option<Vec<Change>> {
    if previous.is_empty() {
        return None;
    }
    let mut configs = BTreeSet::new();
    // A pipe can be read only once.
    for path in scenarios.iter().filter(|it| it.is_file()) {
        let text = Scenario::read(path).unwrap_or_default();
        configs.extend(replaced_configs(&path.to_string_lossy(), &text, settings));
    }
    if configs.is_empty() {
        console::complain_line(
            "warning: --previous has no effect, because no scenario file has a [[node]] with previous = true",
        );
        return None;
    }
    let mut all = Vec::new();
    for current in &configs {
        for change in changes(previous, current).ok()? {
            if !all.contains(&change) {
                all.push(change);
            }
        }
    }
    Some(all)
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
            "No simulation can test the values of these, so review them yourself: {}",
            untested.join(", ")
        ));
    }
    escaped_lines(lines) + "\n"
}

/// Repeats the first failure of each scenario, because people read a long CI log from its end.
pub(super) fn conclusion(results: &[FileResult]) -> String {
    let failed = results.iter().filter(|it| it.status() == Status::Failed);
    let failures = escaped_lines(failed.map(|it| format!("  {}", it.message)));
    if failures.is_empty() {
        return failures;
    }
    format!(
        "What has failed:\n{failures}\
         If you intend this, update a snapshot that differs, and edit an expectation that is not met.\n\
         If all hosts switch at once, omit --previous.\n\n"
    )
}

pub(super) fn record(change: &Change) -> Value {
    let (old, new) = change.values.as_ref().map(|[old, new]| (old, new)).unzip();
    json!({
        "t_ns": 0, "kind": "change", "setting": change.setting, "old": old, "new": new,
        "testable": change.is_testable,
    })
}
