//! `sim run`.

use std::any::Any;
use std::io::{BufWriter, IsTerminal as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use villein_sim::play::{Outcome, Records, play_recorded};
use villein_sim::record::history::{History, NODES_MAX};
use villein_sim::report::html::{self, Ending};
use villein_sim::report::{self, JsonReport};
use villein_sim::scenario::Scenario;

use super::progress::Progress;
use crate::Format;

/// Run a scenario and check its expectations.
///
/// The scenario is played twice, and both plays must agree. Exit codes: 0 all expectations are met;
/// 1 an expectation or a rule failed; 2 wrong usage or scenario; 3 the plays differ; 101 the core
/// panicked.
#[derive(clap::Args)]
pub(crate) struct Run {
    /// Scenario file. scenarios/README.md describes the format.
    file: PathBuf,
    /// Seed to use instead of the scenario's own.
    #[arg(long)]
    seed: Option<u64>,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
    /// Also write an HTML page with the member list of each node over time.
    #[arg(long, value_name = "OUT.html")]
    report: Option<PathBuf>,
}

impl Run {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        let scenario = Scenario::load(&self.file).map_err(|error| error.to_string())?;
        let seed = self.seed.unwrap_or(scenario.seed);
        let mut history = self.history(&scenario)?;
        let stdout = || BufWriter::new(std::io::stdout().lock());
        let mut json =
            (self.format == Format::Json).then(|| JsonReport::begin(&scenario, seed, stdout()));
        // Only the records are used after a panic.
        let played = catch_unwind(AssertUnwindSafe(|| {
            let entries = json.as_mut().map(JsonReport::sink);
            let history = history.as_mut();
            play(
                &scenario,
                seed,
                Records {
                    history,
                    entries,
                    tapes: None,
                },
            )
        }));
        let code = match &played {
            Ok(outcome) => {
                match json {
                    Some(json) => json.end(outcome),
                    None => super::print(&report::text(&scenario, outcome)),
                }
                outcome.verdict.exit_code()
            }
            Err(_) => {
                eprintln!(
                    "panicked with seed {seed}; to repeat it:\n{}",
                    report::repeat(&scenario, seed)
                );
                101
            }
        };
        if let (Some(path), Some(history)) = (&self.report, &history) {
            let ending = match &played {
                Ok(outcome) => Ending::Played(outcome),
                Err(panic) => Ending::Panicked(words(panic.as_ref())),
            };
            std::fs::write(path, html::page(&scenario, seed, history, ending))
                .map_err(|error| unwritable(path, &error))?;
        }
        Ok(ExitCode::from(code))
    }

    /// Creates the history for `--report`, if that is set. It also opens the file, so that a bad
    /// path is reported before the run.
    fn history(&self, scenario: &Scenario) -> Result<Option<History>, String> {
        let Some(path) = &self.report else {
            return Ok(None);
        };
        let history = History::new(scenario).ok_or_else(|| {
            format!(
                "--report shows up to {NODES_MAX} nodes; {} has {}",
                scenario.file,
                scenario.nodes.len()
            )
        })?;
        let open = std::fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path);
        open.map_err(|error| unwritable(path, &error))?;
        Ok(Some(history))
    }
}

fn unwritable(path: &Path, error: &std::io::Error) -> String {
    format!("{}: the report cannot be written: {error}", path.display())
}

/// Returns the message of a panic.
fn words(panic: &(dyn Any + Send)) -> &str {
    let owned = panic.downcast_ref::<String>().map(String::as_str);
    owned
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
}

fn play(scenario: &Scenario, seed: u64, records: Records<'_>) -> Outcome {
    let length = scenario.until / 1_000_000_000;
    let progress = Progress::new(length * u64::from(scenario.plays), "simulated seconds");
    // On a terminal, the bar would appear between the lines of the JSON report.
    let is_shown = records.entries.is_none() || !std::io::stdout().is_terminal();
    let outcome = play_recorded(scenario, seed, records, &|play, now| {
        if is_shown {
            progress.reach(u64::from(play) * length + now / 1_000_000_000);
        }
    });
    progress.finish();
    outcome
}
