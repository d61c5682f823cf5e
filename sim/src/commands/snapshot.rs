//! `sim run --snapshot`: compares the snapshot of a scenario with the file beside it, or writes that.

use std::ops::Range;
use std::path::Path;

use villein_sim::escaped_lines;
use villein_sim::report::repeat;
use villein_sim::scenario::Scenario;
use villein_sim::search::suggest::{Survey, phases};
use villein_sim::snapshots::stored::{self, Difference, FILE_BYTES_MAX, Stored};
use villein_sim::snapshots::{FailedRun, Taken, count_seeds, stability};

use super::console;
use super::file_result::FileResult;

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Mode {
    /// Fail with a diff if the file differs or is missing.
    Check,
    /// Write the file.
    Update,
}

/// Checks or updates the file. Without a `mode`, the snapshot is the report.
pub(super) fn conclude(
    mode: Option<Mode>,
    path: &Path,
    scenario: &Scenario,
    taken: &Result<Vec<Taken>, FailedRun>,
    threads: usize,
) -> Result<FileResult, String> {
    let taken = match taken {
        Ok(taken) => taken,
        Err(failed) => {
            return Ok(FileResult {
                report: failed.report.clone(),
                line: failed.line,
                repeat: Some(repeat(scenario, failed.seed)),
                ..FileResult::new(failed.exit_code, &failed.summary)
            });
        }
    };
    console::complain(taken[0].warning_lines(scenario));
    match mode {
        Some(mode) => compare(mode, path, scenario, taken, threads),
        None => Ok(
            disagreement(scenario, taken, threads).unwrap_or_else(|| FileResult {
                report: taken[0].text.clone(),
                ..FileResult::new(0, "the snapshot was printed")
            }),
        ),
    }
}

/// Returns a warning if other seeds do not repeat a snapshot.
pub(super) fn warning_of_chance(
    scenario: &Scenario,
    taken: &Taken,
    threads: usize,
) -> Option<String> {
    stability::warning(scenario, taken, threads, |seeds| {
        wait(scenario, seeds, threads)
    })
}

/// Adds the comparison with the file beside a scenario to the result of a run that has passed.
pub(super) fn check_stored(
    result: &mut FileResult,
    stored: &Stored,
    scenario: &Scenario,
    taken: &Taken,
) {
    let Some(difference) = stored.difference(scenario, taken) else {
        result.report += &escaped_lines([format!("unchanged {}", stored.name)]);
        return;
    };
    let mut last_record = result.last_record.take();
    if let Some(record) = &mut last_record {
        record["as_expected"] = false.into();
        record["text"] = format!("FAILED    {}", difference.message).into();
    }
    let failed = FileResult::from(difference);
    *result = FileResult {
        report: std::mem::take(&mut result.report) + &failed.report,
        last_record,
        ..failed
    };
}

impl From<Difference> for FileResult {
    fn from(difference: Difference) -> Self {
        Self {
            report: difference.report,
            diff: Some(difference.diff),
            repeat: Some(difference.repeat),
            ..Self::new(1, difference.message)
        }
    }
}

/// Says how long to wait after the first step whose effect on the member lists is not over by the next one.
/// The sentence begins with a space. It is empty if there is no such step, or if the cluster is too large.
fn wait(scenario: &Scenario, seeds: Range<u64>, threads: usize) -> String {
    let Ok(survey) = Survey::run(scenario.clone(), scenario.until, seeds, threads, &|_| true)
    else {
        return String::new();
    };
    let mut phases = phases(scenario).into_iter();
    let unsettled = phases.find(|phase| !survey.outcome(phase).is_settled_by(phase.end));
    match unsettled.map(|phase| survey.suggest(&phase)) {
        Some(Err(problem)) => format!(" With these seeds, {problem}."),
        Some(Ok(_)) | None => String::new(),
    }
}

/// Checks or updates the file of the scenario at `path`. `taken` has at least one snapshot.
fn compare(
    mode: Mode,
    path: &Path,
    scenario: &Scenario,
    taken: &[Taken],
    threads: usize,
) -> Result<FileResult, String> {
    let file = stored::path_beside(path);
    let name = file.display().to_string();
    if file == path {
        return Err(format!(
            "{name}: the snapshot would replace the scenario: name it *.toml"
        ));
    }
    let passed = |word: &str| {
        Ok(FileResult {
            report: escaped_lines([format!("{word:10}{name}")]),
            ..FileResult::new(0, format!("{word} {name}"))
        })
    };
    let stored = match stored::read(&file) {
        // An update is the remedy for a damaged file.
        Err(_) if mode == Mode::Update => None,
        stored => stored?,
    };
    let is_stored = |it: &Taken| {
        stored
            .as_ref()
            .is_some_and(|text| stored::is_same(text, &it.text))
    };
    let Some(other) = taken.iter().find(|it| !is_stored(it)) else {
        return passed("unchanged");
    };
    if (mode == Mode::Update || stored.is_none())
        && let Some(result) = disagreement(scenario, taken, threads)
    {
        return Ok(result);
    }
    if mode == Mode::Update {
        if other.text.len() > FILE_BYTES_MAX {
            let most = FILE_BYTES_MAX >> 20;
            return Err(format!(
                "{name}: would exceed the limit of {most} MiB: use expectations instead"
            ));
        }
        super::write_file(&file, &other.text)?;
        return passed("wrote");
    }
    Ok(Difference::of(scenario, &name, stored.as_deref(), taken, other).into())
}

/// Describes how the seeds differ from each other, if they do.
fn disagreement(scenario: &Scenario, taken: &[Taken], threads: usize) -> Option<FileResult> {
    let [usual, other, ..] = taken else {
        return None;
    };
    let diff = stored::diff(&usual.label(), &usual.text, other);
    let message = format!("{} has no single snapshot", scenario.file);
    let command = repeat(scenario, other.seeds[0]);
    let seeds = taken.iter().flat_map(|it| &it.seeds);
    let seeds = *seeds.clone().min()?..seeds.max()?.saturating_add(1);
    let wait = wait(scenario, seeds, threads);
    let advice = format!(
        "{} seeds give {} different snapshots. {}{wait} To inspect this one:",
        count_seeds(taken),
        taken.len(),
        stability::advice(scenario, usual, other)
    );
    Some(FileResult {
        report: diff.clone() + &escaped_lines([&advice, &command, &format!("FAILED    {message}")]),
        diff: Some(diff),
        repeat: Some(command),
        ..FileResult::new(1, message)
    })
}
