//! `sim shrink`.

use std::path::PathBuf;
use std::process::ExitCode;

use indicatif::ProgressBar;
use villein_sim::search::shrink::{ShrinkError, shrink};

/// Reduce a failing scenario to the smallest one that fails in the same way.
///
/// Removes steps, nodes and settings, and shortens the run, as long as the same rule is broken or
/// the same expectation is not met. Exit codes: 0 success; 1 the scenario does not fail; 2 wrong
/// usage or scenario.
#[derive(clap::Args)]
pub(crate) struct Shrink {
    /// Scenario file.
    file: PathBuf,
    /// Seed to use instead of the scenario's own.
    #[arg(long)]
    seed: Option<u64>,
    /// Write the result to this file instead of stdout.
    #[arg(long)]
    out: Option<PathBuf>,
}

impl Shrink {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        let file = self.file.display().to_string();
        let text = std::fs::read_to_string(&self.file)
            .map_err(|error| format!("{file}: cannot be read: {error}"))?;
        let bar = ProgressBar::new_spinner();
        let shrunk = shrink(&file, &text, self.seed, &|plays, steps, nodes| {
            bar.set_message(format!("{plays} plays: {steps} steps, {nodes} nodes"));
            bar.tick();
        });
        bar.finish_and_clear();
        match (shrunk, &self.out) {
            (Ok(shrunk), None) => super::print(&shrunk.text),
            (Ok(shrunk), Some(path)) => {
                std::fs::write(path, &shrunk.text)
                    .map_err(|error| format!("{}: cannot be written: {error}", path.display()))?;
            }
            (Err(ShrinkError::Passes), _) => {
                eprintln!(
                    "{file}: the scenario does not fail with this seed, so there is nothing to shrink"
                );
                return Ok(ExitCode::FAILURE);
            }
            (Err(ShrinkError::Scenario(error)), _) => return Err(error.to_string()),
        }
        Ok(ExitCode::SUCCESS)
    }
}
