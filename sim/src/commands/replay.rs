//! `sim replay`: replays the recordings of real agents, and prints each process and the incident
//! that they show. The replay itself is in `replay/`.

use std::cell::Cell;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};
use villein_core::internal::record::EXTENSION;
use villein_core::internal::time::nanos;
use villein_core::{Node, Time};
use villein_sim::replay::incident::{Incident, Moment, Rehearsal};
use villein_sim::replay::{Difference, End, Plan, Replayed, Segment, replay, segments};
use villein_sim::{Seconds, printable, report};

use super::console;
use super::progress::Progress;
use crate::Format;

/// Replay recordings of `serf agent -record`, and show their faults and reports.
///
/// The recordings of several agents are one incident. Each replay also compares its outputs with the
/// recorded ones. A recording of another release needs the sim of that release.
///
/// Exit codes: 0 all outputs are equal; 1 an output differs; 2 wrong usage, a damaged recording, or
/// only recordings of other builds; 101 the core panicked.
#[derive(clap::Args)]
pub(crate) struct Replay {
    /// Directories or segment files of the recordings.
    #[arg(required = true)]
    paths: Vec<PathBuf>,
    /// Also write the incident as an HTML page.
    #[arg(long, value_name = "OUT.html", value_parser = super::report_path())]
    report: Option<PathBuf>,
    /// Also write the incident as a scenario for `sim run`.
    #[arg(long, value_name = "OUT.toml")]
    scenario: Option<PathBuf>,
    /// Begin the incident at this time in UTC, for example 05:58 or "2026-11-23 05:58:03". Without
    /// --from and --to, it lasts from the first fault to the last change.
    #[arg(long, value_name = "TIME", value_parser = Moment::read)]
    from: Option<Moment>,
    /// End the incident at this time in UTC.
    #[arg(long, value_name = "TIME", value_parser = Moment::read)]
    to: Option<Moment>,
    /// Stop at this time after the first input, for example 90s or 1h30m.
    #[arg(long, value_name = "TIME", value_parser = villein_sim::duration)]
    until: Option<Duration>,
    /// Show the state of the node at the end.
    #[arg(long)]
    print: bool,
    /// Also replay with a changed setting, and show the first difference. Uses the keys of a
    /// scenario's config, for example suspicion_mult=6 or 'probe_interval="2s"'. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
}

/// Maximum number of outputs shown for one input.
const OUTPUTS_MAX: usize = 8;
/// Maximum number of characters shown for one output.
const OUTPUT_CHARS_MAX: usize = 300;

impl Replay {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        let plan = Plan {
            until: self.until,
            set: self.set.clone(),
        };
        let segments = segments(&self.paths).map_err(|error| error.to_string())?;
        let is_recording =
            |path: &&PathBuf| path.extension().is_some_and(|ending| ending == EXTENSION);
        if let Some(path) = self.report.iter().chain(&self.scenario).find(is_recording) {
            return Err(format!(
                "{}: a recording is not overwritten: choose another name",
                path.display()
            ));
        }
        let progress = Progress::new(segments.len() as u64, "segments");
        let done = Cell::new(0);
        let processes = replay(&plan, &segments, &|_| {
            done.set(done.get() + 1);
            progress.reach(done.get());
        });
        progress.finish();
        let (processes, skipped) = processes.map_err(|error| error.to_string())?;
        if let Some(other_build) = skipped.first().filter(|_| processes.is_empty()) {
            return Err(other_build.to_string());
        }
        for process in skipped {
            console::complain_line(format!("skipped   {process}"));
        }
        let incident = Incident::new(&processes, self.from, self.to)?;
        let is_asked = self.paths.len() > 1 || self.from.or(self.to).is_some();
        if let Some(incident) = incident
            .as_ref()
            .filter(|incident| is_asked || !incident.is_empty())
        {
            console::print(&match self.format {
                Format::Text => incident.text(),
                Format::Json => incident.json(),
            });
        }
        for process in &processes {
            console::print(&match self.format {
                Format::Text => self.text(process),
                Format::Json => self.json(process),
            });
        }
        self.write_files(incident.as_ref())?;
        let worst = processes
            .iter()
            .map(|process| exit_code(&process.end))
            .max();
        Ok(ExitCode::from(worst.unwrap_or_default()))
    }

    /// Writes the page and the scenario, if they are requested.
    fn write_files(&self, incident: Option<&Incident<'_>>) -> Result<(), String> {
        let incident =
            || incident.ok_or("the recordings have no input, so there is no incident to write");
        if let Some(path) = &self.report {
            let words = Vec::from_iter(
                std::env::args_os()
                    .skip(1)
                    .map(|word| word.to_string_lossy().into_owned()),
            );
            super::write_file(
                path,
                &incident()?.page(report::command(words.iter().map(String::as_str)))?,
            )?;
            console::print(&match self.format {
                Format::Text => format!("report    {}\n", path.display()),
                Format::Json => format!(
                    "{}\n",
                    json!({ "kind": "report", "path": path.to_string_lossy() })
                ),
            });
        }
        if let Some(path) = &self.scenario {
            let Rehearsal {
                text,
                tried,
                repeated,
            } = incident()?.rehearsal()?;
            super::write_file(path, &text)?;
            let path = path.to_string_lossy();
            let result = match tried {
                0 => "too long to try here; --from and --to select a shorter time".to_owned(),
                _ => {
                    format!("{repeated} of {tried} seeds reproduce the reports of the real agents")
                }
            };
            console::print(&match self.format {
                Format::Text => format!("scenario  {path}: {result}\n"),
                Format::Json => format!(
                    "{}\n",
                    json!({ "kind": "scenario", "path": path, "tried": tried, "repeated": repeated })
                ),
            });
        }
        Ok(())
    }

    fn text(&self, process: &Replayed) -> String {
        let Replayed { name, build, .. } = process;
        let mut text = format!("node      {name}, recorded by villein {build}\n");
        text += &format!("started   {} (Unix time)\n", Seconds::at(process.started));
        for Segment { path, inputs } in &process.segments {
            text += &format!("segment   {}: {inputs} inputs\n", path.display());
        }
        let span = Seconds(span(process));
        text += &format!("replayed  {} inputs over {span}\n", process.inputs());
        text.extend(self.shown(process).map(state));
        if !self.set.is_empty() {
            let before = process.recorded_events;
            let after = process.changed_events;
            text += &format!("what if   {}\n", self.set.join(", "));
            text +=
                &format!("events    {before} member events as recorded, {after} with the change\n");
            match &process.first {
                None => text += "          all outputs are equal\n",
                Some(first) => {
                    text += &difference_text(process, first, &["as recorded", "with the change"])
                }
            }
        }
        let verdict = match &process.end {
            End::Equal => "replays exactly".to_owned(),
            End::Cut => "replays exactly, up to where the recording was cut off".to_owned(),
            End::Differs(at) => {
                difference_text(process, at, &["replayed"]) + "DIFFERS from what was recorded"
            }
            End::Panicked(at) => {
                difference_text(process, at, &[]) + "the core PANICKED at this input"
            }
            End::ChangedPanicked(at) => {
                difference_text(process, at, &[])
                    + "the core PANICKED at this input under the changed configuration"
            }
        };
        format!("{text}digest    {}\n{verdict}\n\n", process.digest())
    }

    fn json(&self, process: &Replayed) -> String {
        let mut lines = vec![json!({
            "kind": "run",
            "node": process.name,
            "build": process.build,
            "started_unix_ns": process.started.as_nanos(),
            "inputs": process.inputs(),
            "span_ns": nanos(span(process)),
        })];
        for Segment { path, inputs } in &process.segments {
            let path = path.to_string_lossy();
            lines.push(json!({ "kind": "segment", "path": path, "inputs": inputs }));
        }
        lines.extend(self.shown(process).into_iter().flat_map(members));
        if !self.set.is_empty() {
            lines.push(json!({ "kind": "what-if", "set": self.set, "events": [process.recorded_events, process.changed_events] }));
            lines.extend(
                process
                    .first
                    .as_ref()
                    .map(|first| difference(process, first)),
            );
        }
        lines.push(json!({ "kind": "digest", "digest": process.digest().to_string() }));
        if let End::Differs(found) | End::Panicked(found) | End::ChangedPanicked(found) =
            &process.end
        {
            lines.push(difference(process, found));
        }
        let verdict = match process.end {
            End::Equal => "equal",
            End::Cut => "cut",
            End::Differs(_) => "differs",
            End::Panicked(_) => "panicked",
            End::ChangedPanicked(_) => "changed-panicked",
        };
        lines.push(json!({ "kind": "verdict", "verdict": verdict }));
        lines.iter().map(|line| format!("{line}\n")).collect()
    }

    /// Returns the node whose state is shown. After a panic it may be inconsistent, so it is not.
    fn shown<'a>(&self, process: &'a Replayed) -> Option<&'a Node> {
        let panicked = matches!(process.end, End::Panicked(_) | End::ChangedPanicked(_));
        (self.print && !panicked).then(|| process.changed.as_ref().unwrap_or(&process.node))
    }
}

const fn exit_code(end: &End) -> u8 {
    match end {
        End::Equal | End::Cut => 0,
        End::Differs(_) => 1,
        End::Panicked(_) | End::ChangedPanicked(_) => 101,
    }
}

fn span(process: &Replayed) -> Duration {
    process
        .span
        .map_or(Duration::ZERO, |span| span.last.since(span.first))
}

/// Returns the time from the first input to the difference.
fn since(process: &Replayed, difference: &Difference) -> Duration {
    difference
        .at
        .since(process.span.map_or(Time::ZERO, |span| span.first))
}

fn difference_text(process: &Replayed, difference: &Difference, names: &[&str]) -> String {
    let input = difference.input;
    let path = difference.path.display();
    let at = Seconds(since(process, difference));
    let mut text = format!("differs   at {at}, input {input} of {path}\n");
    text += &format!("  input: {}\n", short(&difference.stimulus));
    if let Some([recorded, now]) = difference.hashes {
        text += &format!("  recorded: hash {recorded:016x}\n  now: hash {now:016x}\n");
    }
    for (name, outputs) in names.iter().zip(&difference.outputs) {
        text += &match outputs.len() {
            0 => format!("  {name}: nothing\n"),
            1 => format!("  {name}: 1 output\n"),
            count => format!("  {name}: {count} outputs\n"),
        };
        for output in outputs.iter().take(OUTPUTS_MAX) {
            text += &format!("    {}\n", short(output));
        }
    }
    if names.len() == 2 && difference.outputs[0] == difference.outputs[1] {
        text += "  the outputs differ only in their contents\n";
    }
    text
}

fn short(text: &str) -> String {
    match text.char_indices().nth(OUTPUT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

fn difference(process: &Replayed, difference: &Difference) -> Value {
    json!({
        "kind": "difference",
        "t_ns": nanos(since(process, difference)),
        "segment": difference.path.display().to_string(),
        "input": difference.input,
        "stimulus": difference.stimulus,
        "outputs": difference.outputs,
        "hashes": difference.hashes.map(|hashes| hashes.map(|hash| format!("{hash:016x}"))),
    })
}

/// Formats the state of a node: clocks, queues, health and members.
fn state(node: &Node) -> String {
    let stats = node.stats();
    let mut text = format!(
        "clocks    member {}, event {}, query {}\nqueues    {} intents, {} events, {} queries\nhealth    {}\nkeys      {}\n",
        stats.member_time,
        stats.event_time,
        stats.query_time,
        stats.intent_queue,
        stats.event_queue,
        stats.query_queue,
        stats.health_score,
        node.keys().len()
    );
    // Peers choose names and tags, which must not command the terminal.
    let safe = |bytes: &[u8]| printable(&String::from_utf8_lossy(bytes));
    let mut rows = Vec::new();
    let mut widths = [0; 5];
    for member in node.members() {
        let tags = member.info.tags().into_iter();
        let tags = tags.map(|(key, value)| format!("{}={}", safe(&key), safe(&value)));
        let row = [
            safe(member.info.name.as_bytes()),
            member.info.status.to_string(),
            member.incarnation.0.to_string(),
            member.info.addr.to_string(),
            tags.collect::<Vec<_>>().join(","),
        ];
        widths = std::array::from_fn(|column| row[column].chars().count().max(widths[column]));
        rows.push(row);
    }
    for row in &rows {
        let cell = |(cell, width)| format!("{cell:<width$}  ");
        let cells: String = row.iter().zip(widths).map(cell).collect();
        text += &format!("member    {}\n", cells.trim_end());
    }
    text
}

fn members(node: &Node) -> Vec<Value> {
    let stats = node.stats();
    let mut lines = vec![json!({
        "kind": "state",
        "member_time": stats.member_time.0,
        "event_time": stats.event_time.0,
        "query_time": stats.query_time.0,
        "intent_queue": stats.intent_queue,
        "event_queue": stats.event_queue,
        "query_queue": stats.query_queue,
        "health": stats.health_score,
        "keys": node.keys().len(),
    })];
    lines.extend(node.members().into_iter().map(|member| {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let tags = member.info.tags();
        let tags = tags
            .iter()
            .map(|(key, value)| (text(key), Value::from(text(value))));
        json!({
            "kind": "member",
            "name": member.info.name.to_string(),
            "status": member.info.status.to_string(),
            "incarnation": member.incarnation.0,
            "addr": member.info.addr.to_string(),
            "tags": tags.collect::<serde_json::Map<_, _>>(),
        })
    }));
    lines
}
