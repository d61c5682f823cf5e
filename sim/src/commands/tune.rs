//! `sim tune`: its options and output. The measurements are in `measure/tune/`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::Ordering;

use villein::internal::limits::CONFIG_FILE_BYTES_MAX;
use villein::internal::os::bounded;
use villein_core::internal::saved_text::decode;
use villein_sim::measure::tune::{
    AgentSettings, NODES, Plan, json, measurements, read, text, tune,
};
use villein_sim::scenario::ScenarioError;
use villein_sim::{Chance, Delay};

use super::console;
use super::progress::Progress;
use crate::Format;

/// Predict detection time, false failures and traffic of an agent configuration.
///
/// Also measures the speed of events and the recovery from a partition. Ctrl-C prints the results so
/// far. Exit codes: 0 success; 2 wrong usage or configuration.
#[derive(clap::Args)]
pub(crate) struct Tune {
    /// Configuration file of an agent, in JSON (default: no settings).
    config: Option<PathBuf>,
    /// Override a setting, with the keys of a scenario, such as probe_interval=2s.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Also measure with this setting on top, such as like=serf-0.9, and compare.
    #[arg(long, value_name = "KEY=VALUE")]
    against: Vec<String>,
    /// Number of nodes in the cluster.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(i64::from(*NODES.start())..=i64::from(*NODES.end())))]
    nodes: u32,
    /// Share of packets that are lost.
    #[arg(long, default_value = "0%", value_parser = |text: &str| checked(text, Chance::read))]
    loss: String,
    /// One-way network latency.
    #[arg(long, default_value = "0.2ms..2ms", value_parser = |text: &str| checked(text, Delay::read))]
    delay: String,
    /// Number of clusters for each measurement.
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = count)]
    seeds: u64,
    /// Number of threads (default: one per core).
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
}

fn count(text: &str) -> Result<u64, &'static str> {
    text.parse()
        .ok()
        .filter(|count| *count > 0)
        .ok_or("expected a number of clusters, such as 10")
}

/// Returns a text that `read` accepts.
fn checked<T>(text: &str, read: fn(&str) -> Result<T, String>) -> Result<String, String> {
    read(text).map(|_| text.to_owned())
}

impl Tune {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        super::check_repeats("--set", &self.set)?;
        super::check_repeats("--against", &self.against)?;
        let plan = Plan {
            nodes: self.nodes,
            loss: self.loss.clone(),
            delay: self.delay.clone(),
            settings: self.settings()?,
            seeds: self.seeds,
        };
        let mut plans = vec![plan.with(&self.set)?];
        if !self.against.is_empty() {
            plans.push(plans[0].clone().with(&self.against)?);
        }
        // The lines of the scenario mean nothing to the user.
        let problem = |error: ScenarioError| match error.line {
            0 => error.to_string(),
            _ => error.message(),
        };
        for plan in &plans {
            let warnings = plan.scenario().map_err(problem)?.idle_settings();
            for warning in warnings {
                console::complain_line(&warning);
            }
        }
        let stop = super::interrupted();
        let each = measurements(&plans[0]);
        let progress = Progress::new(each * plans.len() as u64, "measurements");
        let mut found = Vec::new();
        for (before, plan) in (0..).zip(&plans) {
            let reach = |done| progress.reach(before * each + done);
            found.push(tune(plan, super::threads(self.jobs), &stop, &reach).map_err(problem)?);
        }
        progress.finish();
        let all = Vec::from_iter(plans.iter().zip(&found));
        console::print(&match self.format {
            Format::Text => text(&all),
            Format::Json => all
                .iter()
                .map(|(plan, found)| format!("{}\n", json(plan, found)))
                .collect(),
        });
        if stop.load(Ordering::Relaxed) {
            console::complain_line("interrupted: the table contains the measurements so far");
        } else if matches!(&found[..], [one, other] if one == other) {
            console::complain_line(
                "warning: B has exactly the results of A, so its settings have no effect here",
            );
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Reads the configuration file. Each line of an error begins with its path.
    fn settings(&self) -> Result<AgentSettings, String> {
        let Some(path) = &self.config else {
            return read("", b"{}");
        };
        let file = bounded::read(path, CONFIG_FILE_BYTES_MAX)
            .map_err(|error| format!("cannot be read: {error}"));
        file.and_then(|file| {
            read(&path.display().to_string(), &file).map_err(|error| {
                if super::is_scenario(path) && !decode(&file).text.trim().starts_with('{') {
                    "expected an agent's JSON configuration; for a scenario, use `sim run`".into()
                } else {
                    error
                }
            })
        })
        .map_err(|problems| {
            let lines = problems
                .lines()
                .map(|line| format!("{}: {line}", path.display()));
            Vec::from_iter(lines).join("\n")
        })
    }
}
