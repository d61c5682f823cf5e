//! The options of `sim run`, and the checks that they fit together.

use std::ops::Range;
use std::path::PathBuf;

use villein_core::Time;
use villein_sim::Seconds;
use villein_sim::scenario::Flag;

use crate::commands::{self, previous, snapshot, suite};

/// Run scenarios and check their expectations.
///
/// With one seed, a scenario runs twice to verify determinism. With --seeds, a table shows how often
/// and when each expectation fails. `sim help scenario` describes the format. A NAME.snap beside a
/// NAME.toml is checked too, unless an option changes the scenario or its seed.
///
/// Exit codes: 0 all expectations are met; 1 an expectation, an invariant or a snapshot check failed, a step never acted, or
/// Ctrl-C has cut --seeds short; 2 wrong usage or scenario, or a failed write; 3 the two runs differ; 101 the core panicked;
/// 130 a second Ctrl-C has ended a run with --seeds. With several scenarios, the highest code is returned. Failures under
/// --against do not count.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  sim run --example > incident.toml
  sim run incident.toml --seeds 0..200 --against like=villein
  sim run incident.toml --seed 7 --set suspicion_mult=6 --node c --logs
  sim run incident.toml --node c --from 30s --to 35s --packets
  sim run power.toml --suggest >> power.toml
  sim run tests/gossip --seeds 0..100
  sim run tests/gossip --snapshot=check
  sim run tests --seeds 0..5 --snapshot=check --previous old.json --junit sim.xml")]
pub(crate) struct RunArgs {
    /// Scenario files, or directories to search for *.toml.
    #[arg(required_unless_present = "example")]
    pub(super) files: Vec<PathBuf>,
    /// Print an example scenario.
    #[arg(long, exclusive = true)]
    pub(super) example: bool,
    /// Seed to use instead of the scenario's own.
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// Run a range of seeds, excluding its end, and summarize the results.
    #[arg(long, value_name = "A..B", value_parser = seeds, conflicts_with_all = ONE_SEED)]
    pub(super) seeds: Option<Range<u64>>,
    /// Override a key of the scenario for all nodes, such as like=serf-0.9.
    #[arg(long, value_name = "KEY=VALUE")]
    pub(super) set: Vec<String>,
    /// Also run with this setting added, and compare over --seeds (default: 0..100).
    #[arg(long, value_name = "KEY=VALUE", conflicts_with_all = ONE_SEED)]
    pub(super) against: Vec<String>,
    /// Limit the timeline to steps and to entries that involve these nodes, such as a,b or web[1-3].
    #[arg(long, value_name = "NAME")]
    node: Vec<String>,
    /// Limit the timeline to what happens from this time on, such as 90s.
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub(super) from: Option<Time>,
    /// Limit the timeline to what happens up to this time.
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub(super) to: Option<Time>,
    /// Detail of the timeline (default: folded).
    #[arg(long, value_enum)]
    pub(super) timeline: Option<Timeline>,
    /// Add each datagram and stream message to the timeline, with its arrival or the fault that dropped it.
    #[arg(long)]
    pub(super) packets: bool,
    /// Show the nodes' log lines at this level or above (default: info). Put it after the files.
    #[arg(long, value_name = "LEVEL", num_args = 0..=1, default_missing_value = "info", ignore_case = true,
        value_parser = ["debug", "info", "warn", "err"])]
    pub(super) logs: Option<String>,
    /// Seeds or files to run at a time (default: one per core). With 1, a second run also waits for the first.
    #[arg(long, value_name = "N")]
    pub(super) jobs: Option<usize>,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    pub(super) format: Format,
    /// Require NAME.snap for each NAME.toml and compare it, whatever the options, or write that file.
    #[arg(long, value_enum, value_name = "MODE")]
    pub(super) snapshot: Option<snapshot::Mode>,
    /// The deployed configuration, for the nodes with `previous = true`: a file or directory. Repeat it for several.
    #[arg(long, value_name = "OLD.json")]
    pub(super) previous: Vec<PathBuf>,
    /// Also write the results as JUnit XML, with a test case for each scenario.
    #[arg(long, value_name = "OUT.xml")]
    pub(super) junit: Option<PathBuf>,
    /// Print expectations with deadlines to append to the scenario. Exits with 1 if a step comes too early.
    #[arg(long, conflicts_with_all = ONE_SEED, conflicts_with_all = ["against", "snapshot", "format", "junit"])]
    pub(super) suggest: bool,
    /// Also write an HTML page with the member list of each node over time.
    #[arg(long, value_name = "OUT.html", value_parser = commands::report_path())]
    pub(super) report: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// Readable text.
    Text,
    /// One JSON object per line, each with a `kind`.
    Json,
    /// Only the outcome, without what depends on timing.
    Snapshot,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Timeline {
    /// Merge what the nodes saw between two steps.
    Folded,
    /// Every member event, user event, query and reply at its own time.
    Full,
}

/// The options that are about a single run.
const ONE_SEED: [&str; 8] = [
    "seed", "node", "from", "to", "timeline", "packets", "logs", "report",
];

fn time(text: &str) -> Result<Time, String> {
    Ok(Time::ZERO + villein_sim::duration(text)?)
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    commands::range(text, "0..200")
}

impl RunArgs {
    pub(super) const fn has_many_seeds(&self) -> bool {
        self.seeds.is_some() || !self.against.is_empty()
    }

    pub(super) fn takes_snapshots(&self) -> bool {
        self.snapshot.is_some() || self.format == Format::Snapshot
    }

    /// Refuses the options that a snapshot would have to ignore.
    fn check_snapshot_options(&self) -> Result<(), String> {
        if self.snapshot.is_some() && self.format == Format::Snapshot {
            return Err(
                "--snapshot cannot be used with --format=snapshot, which only prints one".into(),
            );
        }
        let mut options = Vec::from_iter(self.timeline_flags().iter().map(|it| it.option));
        options.extend(self.against.first().map(|_| "--against"));
        options.extend(self.report.as_ref().map(|_| "--report"));
        match options.first().filter(|_| self.takes_snapshots()) {
            Some(option) => Err(format!(
                "{option} cannot be used with a snapshot, which always has the outcome of one whole run"
            )),
            None => Ok(()),
        }
    }

    /// Splits the values of `--node` at their commas, except within a range such as `n[1,3]`.
    pub(super) fn nodes(&self) -> Vec<String> {
        let mut words = Vec::new();
        for value in &self.node {
            let mut is_in_range = false;
            let parts = value.split(|char| {
                is_in_range = char == '[' || (is_in_range && char != ']');
                char == ',' && !is_in_range
            });
            words.extend(parts.map(str::to_owned));
        }
        words
    }

    /// Returns the options that select what the timeline shows.
    pub(super) fn timeline_flags(&self) -> Vec<Flag> {
        let time = |at: Time| Seconds::at(at).exact();
        let nodes = self.nodes().into_iter().map(|it| ("--node", Some(it)));
        let flags = nodes.chain([
            ("--logs", self.logs.clone()),
            ("--from", self.from.map(time)),
            ("--to", self.to.map(time)),
            (
                "--timeline",
                (self.timeline == Some(Timeline::Full)).then(|| "full".to_owned()),
            ),
            ("--packets", self.packets.then(String::new)),
        ]);
        flags
            .filter_map(|(option, value)| {
                Some(Flag {
                    option,
                    value: value?,
                })
            })
            .collect()
    }

    /// Returns the scenarios, if they and all options fit together.
    pub(super) fn find_files(&self) -> Result<Vec<PathBuf>, String> {
        commands::check_repeats("--set", &self.set)?;
        commands::check_repeats("--against", &self.against)?;
        self.check_snapshot_options()?;
        let files = suite::files(&self.files)?;
        self.check_file_count(files.len())?;
        previous::check(&self.previous)?;
        Ok(files)
    }

    /// Returns the snapshots that have lost their scenario, unless the output is meant for a file.
    pub(super) fn find_orphans(&self) -> Result<Vec<PathBuf>, String> {
        if self.suggest || self.format == Format::Snapshot {
            return Ok(Vec::new());
        }
        suite::orphans(&self.files)
    }

    /// Refuses several files with an option that is about one.
    fn check_file_count(&self, count: usize) -> Result<(), String> {
        match count {
            1 => Ok(()),
            _ if self.suggest => Err("--suggest takes one scenario".into()),
            _ if self.report.is_some() => Err(format!("--report takes one scenario, not {count}")),
            _ if self.format == Format::Snapshot => Err(format!(
                "--format=snapshot takes one scenario, not {count}; --snapshot=update writes a file for each"
            )),
            _ => Ok(()),
        }
    }
}

/// Returns the options that change what happens in a scenario.
pub(super) fn run_flags(settings: &[String], previous: &[PathBuf]) -> Vec<Flag> {
    let set = settings.iter().map(|setting| Flag {
        option: "--set",
        value: setting.clone(),
    });
    let previous = previous.iter().map(|path| Flag {
        option: "--previous",
        value: path.display().to_string(),
    });
    set.chain(previous).collect()
}
