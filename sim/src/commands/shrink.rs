//! `sim shrink`: its options and output. The search is in `search/shrink/`.

use std::path::PathBuf;
use std::process::ExitCode;

use indicatif::ProgressBar;
use villein_sim::scenario::Scenario;
use villein_sim::search::shrink::{ShrinkError, shrink};

use super::console;

/// Reduce a failing scenario to the smallest one that fails in the same way.
///
/// Removes steps, nodes and settings, and shortens the run, as long as the same invariant or
/// expectation fails. If the scenario passes without its faults, so does the result. Comments are
/// preserved. `# keep` at the end of a line or above it protects the line, or the whole section if
/// the line is its header. The result includes the values of --seed and --set.
///
/// Exit codes: 0 success; 1 the scenario does not fail; 2 wrong usage or scenario.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  sim shrink sweep-failures/seed-33.toml
  sim shrink incident.toml --seed 7 --set like=serf-0.9 --out small.toml")]
pub(crate) struct Shrink {
    /// Scenario file.
    file: PathBuf,
    /// Seed to use instead of the scenario's own.
    #[arg(long)]
    seed: Option<u64>,
    /// Override a key of the scenario for all nodes, such as like=serf-0.9.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Write the result to this file instead of stdout.
    #[arg(long)]
    out: Option<PathBuf>,
}

impl Shrink {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        let file = self.file.display().to_string();
        let text = Scenario::read(&self.file).map_err(|error| error.to_string())?;
        super::check_repeats("--set", &self.set)?;
        let mut settings = self.set;
        settings.extend(self.seed.map(|seed| format!("seed={seed}")));
        let out = self.out.as_deref();
        let bar = ProgressBar::new_spinner();
        let shrunk = shrink(&file, &text, &settings, out, &|plays, steps, nodes| {
            bar.set_message(format!("{plays} runs: {steps} steps, {nodes} nodes"));
            bar.tick();
        });
        bar.finish_and_clear();
        match (shrunk, &self.out) {
            (Ok(shrunk), None) => console::print(&shrunk),
            (Ok(shrunk), Some(path)) => {
                super::write_file(path, &shrunk)?;
                let after = Scenario::parse(&path.display().to_string(), &shrunk);
                let before = Scenario::parse_with(&file, &text, &settings);
                if let (Ok(before), Ok(after)) = (before, after) {
                    console::complain_line(format!(
                        "wrote {}: kept {} of {} nodes and {} of {} steps",
                        path.display(),
                        after.nodes.len(),
                        before.nodes.len(),
                        after.steps.len(),
                        before.steps.len()
                    ));
                }
            }
            (Err(ShrinkError::Passes), _) => {
                console::complain_line(format!(
                    "{file}: the scenario does not fail with this seed, so there is nothing to shrink"
                ));
                return Ok(ExitCode::FAILURE);
            }
            (Err(ShrinkError::Idle(line)), _) => {
                console::complain_line(format!(
                    "{file}:{line}: the scenario fails only because this step never acts or this expectation checks nothing, so there is nothing to shrink; `sim run` gives the reason"
                ));
                return Ok(ExitCode::FAILURE);
            }
            (Err(ShrinkError::Scenario(error)), _) => return Err(error.to_string()),
        }
        Ok(ExitCode::SUCCESS)
    }
}
