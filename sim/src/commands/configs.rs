//! The agents' configurations that the scenarios of a `sim run` name.
//!
//! Many scenarios share one, so it is looked at once, before they run.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use serde_json::Value;
use villein_core::internal::saved_text::decode;
use villein_daemon::config::config_file::files_of;
use villein_sim::escaped_lines;
use villein_sim::scenario::{ConfigList, Scenario, agent_warnings, config_lists};

/// A scenario file that may name a configuration.
pub(super) struct Listing<'a> {
    pub(super) path: &'a PathBuf,
    pub(super) lists: BTreeSet<ConfigList>,
}

/// Returns the lists of files in each scenario.
pub(super) fn find<'a>(scenarios: &'a [PathBuf], settings: &[String]) -> Vec<Listing<'a>> {
    // A pipe can be read only once.
    let files = scenarios.iter().filter(|it| it.is_file());
    let listing = |path: &'a PathBuf| {
        let text = Scenario::read(path).unwrap_or_default();
        let lists = config_lists(&path.to_string_lossy(), &text, settings);
        Listing { path, lists }
    };
    files.map(listing).collect()
}

/// Formats what the agent would say about these lists of files, without repetitions.
pub(super) fn warnings<'a>(lists: impl IntoIterator<Item = &'a [PathBuf]>) -> String {
    let lists = BTreeSet::from_iter(lists);
    let mut seen = BTreeSet::new();
    let all = lists.into_iter().flat_map(agent_warnings);
    let distinct = all.filter(|warning| seen.insert(warning.clone()));
    escaped_lines(distinct.map(|warning| format!("warning: {warning}")))
}

/// Formats a warning for each file that is valid JSON, but seems to have placeholders in its strings.
/// The error about any other file has its own hint.
pub(super) fn unrendered_templates(paths: &[PathBuf]) -> String {
    let has_placeholders = |bytes: Vec<u8>| {
        let Ok(Value::Object(mut settings)) = serde_json::from_str(&decode(&bytes).text) else {
            return false;
        };
        // Commands have placeholders of their own.
        settings.remove("event_handlers");
        let text = Value::Object(settings).to_string();
        ["{{", "<%", "${"].iter().any(|mark| text.contains(mark))
    };
    let files = paths.iter().flat_map(|path| files_of(path));
    // A pipe can be read only once.
    let templates = files.filter(|it| it.is_file() && fs::read(it).is_ok_and(has_placeholders));
    escaped_lines(templates.map(|file| {
        format!(
            "warning: {} seems to have placeholders. If it is a template, render it for one host, and name the result",
            file.display()
        )
    }))
}
