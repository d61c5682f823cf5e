//! The report of a run as one JSON document, or as JSON lines.
//!
//! Lines have a `type`: one `selection`, a `result` for each member as it arrives, and one `summary`.
//! Names and outputs that are not UTF-8 get a second field in base64.

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde_json::{Map, Value, json};
use villein_core::internal::keyring::encode_base64;
use villein_core::run::{Run, RunResult};
use villein_daemon::json::escape;
use villein_daemon::rpc_protocol::RunSelection;

use super::report::RunReport;
use super::results::{Details, Results};
use crate::output::lossy;

/// Writes the document one member at a time. Members with equal outputs share one copy in memory,
/// and building the whole document first would duplicate it for each.
pub(super) fn write_document(report: &RunReport<'_>, out: &mut dyn Write) -> io::Result<()> {
    let results = &report.results;
    writeln!(out, "{{")?;
    let fields = [
        ("id", lossy(report.id).into()),
        ("name", lossy(&report.run.name).into()),
        ("summary", counts(results)),
        ("left", left(report)),
    ];
    for (key, value) in fields.into_iter().chain(joined(results)) {
        writeln!(
            out,
            "  \"{key}\": {},",
            pretty(&value).replace('\n', "\n  ")
        )?;
    }
    let mut members = BTreeMap::new();
    for (result, group) in &results.groups {
        for (&index, &details) in group {
            members.insert(index, (result, details));
        }
    }
    write!(out, "  \"members\": [")?;
    let mut comma = "";
    for (index, (result, details)) in members {
        let member = pretty(&member(&results.names[index], result, details));
        write!(out, "{comma}\n    {}", member.replace('\n', "\n    "))?;
        comma = ",";
    }
    writeln!(out, "\n  ]\n}}")
}

/// Returns the document of a dry run.
pub(super) fn dry_run(run: &Run, selection: &RunSelection, not_alive: &[Vec<u8>]) -> String {
    let members = selection.members.iter();
    pretty(&json!({
        "name": lossy(&run.name),
        "summary": { "selected": members.len() },
        "left": names(&selection.left),
        "not_alive": names(not_alive),
        "members": Vec::from_iter(members.map(|name| json!({ "name": lossy(name) }))),
    }))
}

/// Returns the only line of a dry run, which has no id.
pub(super) fn dry_run_line(run: &Run, selection: &RunSelection, not_alive: &[Vec<u8>]) -> String {
    let mut fields = selection_fields(None, run, &selection.members, &selection.left);
    fields["not_alive"] = names(not_alive);
    line("selection", fields)
}

/// Returns the first line.
pub(super) fn selection_line(
    id: &[u8],
    run: &Run,
    members: &[Vec<u8>],
    left: &[Vec<u8>],
) -> String {
    line("selection", selection_fields(Some(id), run, members, left))
}

fn selection_fields(id: Option<&[u8]>, run: &Run, members: &[Vec<u8>], left: &[Vec<u8>]) -> Value {
    let id = id.map(lossy);
    let name = lossy(&run.name);
    json!({ "id": id, "name": name, "members": names(members), "left": names(left) })
}

pub(super) fn result_line(name: &[u8], result: &RunResult) -> String {
    let details = Details {
        duration: result.duration,
        exit_code: result.exit_code,
    };
    line("result", member(name, result, details))
}

pub(super) fn summary_line(report: &RunReport<'_>) -> String {
    let RunReport { id, results, .. } = report;
    let mut fields = json!({ "id": lossy(id), "summary": counts(results), "left": left(report) });
    if let Some((key, names)) = joined(results) {
        fields[key] = names;
    }
    line("summary", fields)
}

fn line(kind: &str, mut fields: Value) -> String {
    if let Some(fields) = fields.as_object_mut() {
        fields.shift_insert(0, "type".into(), kind.into());
    }
    escape(&fields.to_string())
}

fn pretty(value: &Value) -> String {
    escape(&format!("{value:#}"))
}

fn names(names: &[Vec<u8>]) -> Value {
    names.iter().map(|name| lossy(name)).collect()
}

/// Lists the members that match the filters but have left: before the run, or before their turn.
/// The latter were selected, so they are also in `members`, as unreachable. With `-node` they appear
/// only in `members`, because the user has asked for them by name.
fn left(RunReport { run, results, .. }: &RunReport<'_>) -> Value {
    let mut all = Vec::from_iter(&results.left);
    if run.nodes.is_none() {
        all.extend(results.departed());
    }
    all.into_iter().map(|name| lossy(name)).collect()
}

/// Returns the field for the members that have joined during the run, if there are any.
fn joined(results: &Results) -> Option<(&'static str, Value)> {
    (!results.joined.is_empty()).then(|| ("joined", names(&results.joined)))
}

fn counts(results: &Results) -> Value {
    let mut summary = Map::from_iter([("selected".into(), results.selected().into())]);
    let counts = results.counts.iter();
    summary.extend(counts.map(|(status, &count)| (status.to_string(), count.into())));
    summary.into()
}

fn member(name: &[u8], result: &RunResult, details: Details) -> Value {
    let Details {
        duration,
        exit_code,
    } = details;
    let mut member = json!({
        "name": lossy(name),
        "status": result.status.as_str(),
        "reason": result.reason,
        "exit_code": exit_code,
        "stdout": lossy(&result.stdout),
        "stderr": lossy(&result.stderr),
        "truncated": result.truncated,
        "duration_ms": u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
    });
    for (key, bytes) in [
        ("name", name),
        ("stdout", &result.stdout),
        ("stderr", &result.stderr),
    ] {
        if str::from_utf8(bytes).is_err() {
            member[format!("{key}_base64")] = encode_base64(bytes).into();
        }
    }
    member
}
