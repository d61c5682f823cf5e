//! `sim run --snapshot`: compares the snapshot of a scenario with the file beside it, or writes that.

use std::fs::File;
use std::io::Read as _;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use similar::TextDiff;
use villein_core::internal::saved_text::decode;
use villein_sim::report::{agent_configs, repeat, run_command};
use villein_sim::scenario::Scenario;
use villein_sim::search::suggest::{Survey, phases};
use villein_sim::snapshots::{self, FailedRun, Taken};
use villein_sim::{escaped, escaped_lines};

use super::console;
use super::file_result::FileResult;

const FILE_BYTES_MAX: usize = 32 << 20;
/// The shortest diff takes quadratic time. After this, a longer one will do.
const DIFF_TIME_MAX: Duration = Duration::from_millis(100);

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
    for warning in &taken[0].warnings {
        console::complain_line(escaped(&format!("{}: {warning}", scenario.file)));
    }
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

/// Returns a warning if other seeds do not repeat a snapshot, which then records the luck of its own seed.
pub(super) fn warning_of_luck(
    scenario: &Scenario,
    taken: &Taken,
    threads: usize,
) -> Option<String> {
    let snapshots::Repeats { seeds, others } = snapshots::repeat(scenario, taken, threads);
    let (seed, other) = others.first_key_value()?;
    let advice = match other.as_deref().map(|it| next_heading(&taken.text, it)) {
        None => format!("Seed {seed} fails an expectation or an invariant"),
        Some(Some(step)) => {
            format!("Leave more time before \"{step}\", or use expectations instead")
        }
        Some(None) => "Let the run last longer, or use expectations instead".to_owned(),
    };
    let range = format!("{}..{}", seeds.start, seeds.end);
    let wait = match other {
        Some(_) => wait(scenario, seeds.clone(), threads),
        None => String::new(),
    };
    Some(escaped_lines([
        format!(
            "{}: warning: the snapshot depends on chance: {} of {} other seeds have another result. {advice}.{wait} To compare them:",
            scenario.file,
            others.len(),
            seeds.count()
        ),
        run_command(scenario, None, ["--snapshot=check", "--seeds", &range]),
    ]))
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

/// Returns the step that ends the first phase in which two snapshots differ, unless the run ends it.
fn next_heading<'a>(one: &'a str, other: &str) -> Option<&'a str> {
    let same = one.lines().zip(other.lines()).take_while(|(a, b)| a == b);
    let mut headings = one.lines().skip(same.count()).filter(|it| is_heading(it));
    // The last heading is that of the final views.
    headings.next().filter(|_| headings.next().is_some())
}

fn is_heading(line: &str) -> bool {
    line.starts_with("at ")
}

/// Returns `true` if a file is a snapshot of ours. Those of insta begin with a header of their own.
pub(super) fn is_ours(file: &Path) -> bool {
    let mut start = Vec::new();
    let read = File::open(file).and_then(|it| it.take(32).read_to_end(&mut start));
    read.is_ok() && decode(&start).text.starts_with("at 0s: ")
}

/// Checks or updates the file of the scenario at `path`. `taken` has at least one snapshot.
fn compare(
    mode: Mode,
    path: &Path,
    scenario: &Scenario,
    taken: &[Taken],
    threads: usize,
) -> Result<FileResult, String> {
    let file = path.with_extension("snap");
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
    let stored = match read(&file) {
        // An update is the remedy for a damaged file.
        Err(_) if mode == Mode::Update => None,
        stored => stored?,
    };
    let Some(other) = taken.iter().find(|it| Some(&it.text) != stored.as_ref()) else {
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
    Ok(difference(scenario, &name, stored.as_deref(), taken, other))
}

/// Describes how `other`, which is one of the `taken` snapshots, differs from the file `name`.
fn difference(
    scenario: &Scenario,
    name: &str,
    stored: Option<&str>,
    taken: &[Taken],
    other: &Taken,
) -> FileResult {
    let diff = diff(name, stored.unwrap_or_default(), other);
    let seed = (!other.seeds.contains(&scenario.seed)).then_some(other.seeds[0]);
    let mut lines = Vec::from_iter(agent_configs(scenario).map(|it| format!("config    {it}")));
    lines.push("To see the timeline with times and causes, run:".to_owned());
    lines.push(run_command(scenario, seed, []));
    let message = match stored {
        Some(_) => format!("{name} differs"),
        None => format!("{name} is missing"),
    };
    if taken.len() > 1 {
        let differing = count_seeds(taken.iter().filter(|it| Some(it.text.as_str()) != stored));
        lines.push(format!(
            "{message} for {differing} of {} seeds, and the outcome depends on chance. If these seeds have passed before, \
             look for the cause in what has changed since.",
            count_seeds(taken)
        ));
        lines.push(format!(
            "FAILED    {} has no single snapshot",
            scenario.file
        ));
    } else {
        lines.push(format!(
            "FAILED    {message}; if the new outcome is right, run:"
        ));
        lines.push(run_command(scenario, seed, ["--snapshot=update"]));
    }
    FileResult {
        report: diff.clone() + &escaped_lines(lines),
        diff: Some(diff),
        repeat: Some(run_command(scenario, seed, ["--snapshot=check"])),
        ..FileResult::new(1, message)
    }
}

/// Describes how the seeds differ from each other, if they do.
fn disagreement(scenario: &Scenario, taken: &[Taken], threads: usize) -> Option<FileResult> {
    let [usual, other, ..] = taken else {
        return None;
    };
    let diff = diff(&label(usual), &usual.text, other);
    let message = format!("{} has no single snapshot", scenario.file);
    let command = repeat(scenario, other.seeds[0]);
    let seeds = taken.iter().flat_map(|it| &it.seeds);
    let seeds = *seeds.clone().min()?..seeds.max()?.saturating_add(1);
    let wait = wait(scenario, seeds, threads);
    let advice = format!(
        "{} seeds give {} different snapshots. Leave more time between the steps, or use expectations instead.{wait} To inspect this one:",
        count_seeds(taken),
        taken.len()
    );
    Some(FileResult {
        report: diff.clone() + &escaped_lines([&advice, &command, &format!("FAILED    {message}")]),
        diff: Some(diff),
        repeat: Some(command),
        ..FileResult::new(1, message)
    })
}

fn count_seeds<'a>(taken: impl IntoIterator<Item = &'a Taken>) -> usize {
    taken.into_iter().map(|it| it.seeds.len()).sum()
}

/// Reads a snapshot without what editors and Git add to it. Returns `None` if the file is missing.
fn read(file: &Path) -> Result<Option<String>, String> {
    Ok(super::read_if_present(file, FILE_BYTES_MAX)?.map(|text| {
        let lines = text.trim_end().lines();
        lines.flat_map(|line| [line.trim_end(), "\n"]).collect()
    }))
}

fn label(taken: &Taken) -> String {
    match taken.seeds.len() - 1 {
        0 => format!("seed {}", taken.seeds[0]),
        more => format!("seed {} and {more} more", taken.seeds[0]),
    }
}

fn diff(name: &str, old: &str, new: &Taken) -> String {
    let diff = TextDiff::configure()
        .timeout(DIFF_TIME_MAX)
        .diff_lines(old, &new.text);
    let text = diff
        .unified_diff()
        .context_radius(5)
        .header(name, &label(new))
        .to_string();
    escaped_lines(text.lines())
}
