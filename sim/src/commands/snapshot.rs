//! `sim run --snapshot`: compares the snapshot of a scenario with the file beside it, or writes that.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use similar::TextDiff;
use villein_sim::report::{repeat, run_command};
use villein_sim::scenario::Scenario;
use villein_sim::snapshots::{self, Taken};
use villein_sim::{SnapshotError, escaped, escaped_lines};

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

/// Checks or updates the file, or without a `mode`, prints the snapshot. Returns the exit code.
pub(super) fn conclude(
    mode: Option<Mode>,
    path: &Path,
    scenario: &Scenario,
    taken: &Result<Vec<Taken>, SnapshotError>,
) -> Result<u8, String> {
    // A printed snapshot is often redirected to a file, where an error would go unnoticed.
    let report = |text: &str| match mode {
        Some(_) => super::print(text),
        None => eprint!("{text}"),
    };
    let taken = match taken {
        Ok(taken) => taken,
        Err(error) => {
            report(&format!("{error}\n"));
            return Ok(error.exit_code());
        }
    };
    for warning in &taken[0].warnings {
        eprintln!("{}", escaped(&format!("{}: {warning}", scenario.file)));
    }
    if let Some(mode) = mode {
        let comparison = compare(mode, path, scenario, taken)?;
        report(&escaped_lines(comparison.lines));
        return Ok(u8::from(!comparison.has_passed));
    }
    if let Some(lines) = disagreement(scenario, taken) {
        report(&escaped_lines(lines));
        return Ok(1);
    }
    super::print(&taken[0].text);
    Ok(0)
}

/// Warns if other seeds do not repeat a snapshot, which then records the luck of its own seed.
pub(super) fn warn_of_luck(scenario: &Scenario, taken: &Taken, threads: usize) {
    let snapshots::Repeats { seeds, others } = snapshots::repeat(scenario, taken, threads);
    let Some((seed, other)) = others.first_key_value() else {
        return;
    };
    let advice = match other.as_deref().map(|it| next_heading(&taken.text, it)) {
        None => format!("Seed {seed} fails an expectation or an invariant"),
        Some(Some(step)) => {
            format!("Leave more time before \"{step}\", or use expectations instead")
        }
        Some(None) => "Let the run last longer, or use expectations instead".to_owned(),
    };
    let range = format!("{}..{}", seeds.start, seeds.end);
    eprint!(
        "{}",
        escaped_lines([
            format!(
                "{}: warning: the snapshot depends on chance: {} of {} other seeds have another result. {advice}. To compare them:",
                scenario.file,
                others.len(),
                seeds.count()
            ),
            run_command(scenario, None, ["--snapshot=check", "--seeds", &range]),
        ])
    );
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
    let read = File::open(file).and_then(|it| it.take(16).read_to_end(&mut start));
    let start = start.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&start);
    read.is_ok() && start.starts_with(b"at 0s: ")
}

/// What to print about a scenario's snapshot.
struct Comparison {
    lines: Vec<String>,
    has_passed: bool,
}

/// Checks or updates the file of the scenario at `path`. `taken` has at least one snapshot.
fn compare(
    mode: Mode,
    path: &Path,
    scenario: &Scenario,
    taken: &[Taken],
) -> Result<Comparison, String> {
    let file = path.with_extension("snap");
    let name = file.display().to_string();
    if file == path {
        return Err(format!(
            "{name}: the snapshot would replace the scenario: name it *.toml"
        ));
    }
    let passed = |line| {
        Ok(Comparison {
            lines: vec![line],
            has_passed: true,
        })
    };
    let failed = |lines| {
        Ok(Comparison {
            lines,
            has_passed: false,
        })
    };
    let stored = match read(&file) {
        // An update is the remedy for a damaged file.
        Err(_) if mode == Mode::Update => None,
        stored => stored?,
    };
    let Some(other) = taken.iter().find(|it| Some(&it.text) != stored.as_ref()) else {
        return passed(format!("unchanged {name}"));
    };
    if mode == Mode::Update {
        if let Some(lines) = disagreement(scenario, taken) {
            return failed(lines);
        }
        if other.text.len() > FILE_BYTES_MAX {
            let most = FILE_BYTES_MAX >> 20;
            return Err(format!(
                "{name}: would exceed the limit of {most} MiB: use expectations instead"
            ));
        }
        std::fs::write(&file, &other.text)
            .map_err(|error| format!("{name}: cannot be written: {error}"))?;
        return passed(format!("wrote     {name}"));
    }
    let mut lines = diff(&name, stored.as_deref().unwrap_or_default(), other);
    if taken.len() > 1 {
        // An update cannot satisfy all of these seeds.
        lines.extend(by_chance(scenario, taken, other));
        lines.push(format!(
            "FAILED    {} has no single snapshot",
            scenario.file
        ));
        return failed(lines);
    }
    let problem = if stored.is_some() {
        "differs"
    } else {
        "is missing"
    };
    let seed = Some(other.seeds[0]).filter(|_| !other.seeds.contains(&scenario.seed));
    lines.push("To see the timeline with times and causes, run:".to_owned());
    lines.push(run_command(scenario, seed, []));
    lines.push(format!(
        "FAILED    {name} {problem}; if the new outcome is right, run:"
    ));
    lines.push(run_command(scenario, seed, ["--snapshot=update"]));
    failed(lines)
}

/// Describes how the seeds differ, if they do.
fn disagreement(scenario: &Scenario, taken: &[Taken]) -> Option<Vec<String>> {
    let [usual, other, ..] = taken else {
        return None;
    };
    let mut lines = diff(&label(usual), &usual.text, other);
    lines.extend(by_chance(scenario, taken, other));
    lines.push(format!(
        "FAILED    {} has no single snapshot",
        scenario.file
    ));
    Some(lines)
}

fn by_chance(scenario: &Scenario, taken: &[Taken], other: &Taken) -> [String; 2] {
    let seeds: usize = taken.iter().map(|it| it.seeds.len()).sum();
    let advice = "Leave more time between the steps, or use expectations instead";
    [
        format!(
            "{seeds} seeds give {} different snapshots. {advice}. To inspect this one:",
            taken.len()
        ),
        repeat(scenario, other.seeds[0]),
    ]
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

fn diff(name: &str, old: &str, new: &Taken) -> Vec<String> {
    let diff = TextDiff::configure()
        .timeout(DIFF_TIME_MAX)
        .diff_lines(old, &new.text);
    let text = diff
        .unified_diff()
        .context_radius(5)
        .header(name, &label(new))
        .to_string();
    text.lines().map(str::to_owned).collect()
}
