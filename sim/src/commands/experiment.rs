//! `sim experiment`: its options, progress and exit codes. The experiments are in
//! `measure/experiment/`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::builder::PossibleValuesParser;

use super::console;
use super::progress::Progress;
use villein_sim::measure::experiment::{
    Band, Figures, Model, PARTS, Part, Plan, ROWS, RecoveryPlan, ResultStore, Row, SIZES, SwimPlan,
    acceptance, recovery, recovery_text, run, swim, swim_text, text, why,
};

/// Measure two published experiments, recovery, and the accuracy of `serf why`.
#[derive(clap::Args)]
pub(crate) struct Experiment {
    #[command(subcommand)]
    which: Which,
}

#[derive(clap::Subcommand)]
enum Which {
    Lifeguard(Lifeguard),
    Swim(Swim),
    Recovery(Recovery),
    Why(Why),
}

/// Repeat the experiments of the Lifeguard paper (arXiv 1707.00788): false positives, latency and
/// load of 128 nodes, some of which are slow.
///
/// Each run adds a line to --out. An interrupted measurement continues with the same command, because
/// runs in that file are not repeated. Exit codes: 0 all results are in the expected range; 1 a
/// result is not, or Ctrl-C has cut it short; 2 wrong usage, or nothing was measured.
#[derive(clap::Args)]
struct Lifeguard {
    /// Range of repetitions, excluding its end. The paper has ten, each with 432 interval runs
    /// and 54 threshold runs per row.
    #[arg(long, value_name = "A..B", default_value = "0..1", value_parser = repetitions)]
    repetitions: Range<u32>,
    /// Rows to run, by name or the beginning of the name, for example SWIM;Lifeguard (default: all,
    /// or three with --quick).
    #[arg(long, value_name = "ROW", value_delimiter = ';')]
    rows: Vec<String>,
    /// Effect of an anomaly on a member.
    #[arg(long, default_value = "actor-gate", value_parser = model)]
    model: Model,
    /// Run only 4 instead of 486 runs per row and repetition, which takes seconds.
    #[arg(long)]
    quick: bool,
    /// Run nothing, and print the tables of the runs in --out.
    #[arg(long, conflicts_with = "jobs")]
    tables: bool,
    /// File with the runs (default: lifeguard.jsonl, or none with --quick without --tables).
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Number of threads (default: one per core).
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
}

fn repetitions(text: &str) -> Result<Range<u32>, String> {
    super::range(text, "0..10")
}

fn model(text: &str) -> Result<Model, String> {
    let known = Model::ALL.map(Model::name);
    Model::ALL
        .into_iter()
        .find(|model| model.name() == text)
        .ok_or_else(|| format!("unknown model: expected one of {}", known.join(", ")))
}

impl Experiment {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        match self.which {
            Which::Lifeguard(lifeguard) => lifeguard.execute(),
            Which::Swim(swim) => swim.execute(),
            Which::Recovery(recovery) => recovery.execute(),
            Which::Why(why) => Ok(why.execute()),
        }
    }
}

/// Repeat the experiments of the SWIM paper (DSN 2002): load, detection time and spread of updates.
///
/// Ctrl-C prints the results so far. Exit code: 0.
#[derive(clap::Args)]
struct Swim {
    /// Number of clusters for each data point.
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u64).range(1..))]
    repetitions: u64,
    /// Number of threads (default: one per core).
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
}

impl Swim {
    fn execute(self) -> Result<ExitCode, String> {
        let repetitions = self.repetitions;
        let plan = SwimPlan { repetitions };
        let threads = super::threads(self.jobs);
        print_tables(plan.runs(), "clusters", |stop, each| {
            swim_text(plan, &swim(plan, threads, stop, each))
        });
        Ok(ExitCode::SUCCESS)
    }
}

/// Measure the recovery from crashes, restarts, partitions, replaced hosts and short disconnections.
///
/// Prints one Markdown table for each part. Ctrl-C ends the measurement early and prints the runs
/// so far.
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  sim experiment recovery --nodes 5,25 --parts kill,heal\n  sim experiment recovery --mixed"
)]
struct Recovery {
    /// Cluster sizes, at least 5 members each.
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_values_t = SIZES, value_parser = clap::value_parser!(u32).range(5..=10_000))]
    nodes: Vec<u32>,
    /// Parts to measure (default: all).
    #[arg(long, value_name = "PART,...", value_delimiter = ',', value_parser = PossibleValuesParser::new(PARTS.each_ref().map(|part| part.name)))]
    parts: Vec<String>,
    /// Runs for each table row (default: fewer in larger clusters).
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    repetitions: Option<u64>,
    /// Let every second member behave like a HashiCorp agent.
    #[arg(long)]
    mixed: bool,
    /// Number of threads (default: one per core).
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
}

impl Recovery {
    fn execute(self) -> Result<ExitCode, String> {
        // A size or part that is given twice counts once.
        let nodes = BTreeSet::from_iter(self.nodes).into_iter().collect();
        let is_wanted =
            |part: &&Part| self.parts.is_empty() || self.parts.iter().any(|name| name == part.name);
        let parts = PARTS.iter().filter(is_wanted).collect();
        let plan = RecoveryPlan {
            nodes,
            parts,
            repetitions: self.repetitions,
            mixed: self.mixed,
        };
        let threads = super::threads(self.jobs);
        print_tables(plan.runs(), "runs", |stop, each| {
            recovery_text(&plan, &recovery(&plan, threads, stop, each))
        });
        Ok(ExitCode::SUCCESS)
    }
}

/// Measure how often `serf why` names the cause and the host of random faults.
///
/// Exit codes: 0 at least 95 % of the answers are right, at most 1 % are wrong, and each kind with
/// 100 incidents has 90 % right ones; 1 otherwise, or if Ctrl-C has cut it short.
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  sim experiment why --seeds 0..950\n  sim experiment why --show 17 >incident.toml"
)]
struct Why {
    /// Range of seeds, excluding its end. Each 21 seeds have one of each kind.
    #[arg(long, value_name = "A..B", default_value = "1000000..1010013", value_parser = seeds)]
    seeds: Range<u32>,
    /// Inject two to five overlapping faults, and exit with 1 if a finding states a false fact.
    #[arg(long)]
    combined: bool,
    /// Measure nothing, and print the scenario of this seed for `sim run`.
    #[arg(long, value_name = "SEED", conflicts_with_all = ["seeds", "jobs"])]
    show: Option<u64>,
    /// Number of threads (default: one per core).
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
}

fn seeds(text: &str) -> Result<Range<u32>, String> {
    let seeds: Range<u32> = super::range(text, "0..950")?;
    if seeds.len() > 10_000_000 {
        return Err("the limit is 10,000,000 seeds".to_owned());
    }
    Ok(seeds)
}

impl Why {
    fn execute(self) -> ExitCode {
        if let Some(seed) = self.show {
            let scenario = if self.combined {
                why::combined::scenario(seed)
            } else {
                why::scenario(seed)
            };
            console::print(&scenario);
            return ExitCode::SUCCESS;
        }
        let seeds = self.seeds.start.into()..self.seeds.end.into();
        let mut is_met = false;
        let is_complete = print_tables(self.seeds.len() as u64, "incidents", |stop, each| {
            let table;
            let threads = super::threads(self.jobs);
            (table, is_met) = if self.combined {
                why::combined::run(seeds, threads, stop, each)
            } else {
                why::table(&why::play(seeds, threads, stop, each))
            };
            table
        });
        super::exit_code(is_complete && is_met)
    }
}

/// Prints the tables of a measurement that shows its progress and that Ctrl-C can end early. Returns
/// `false` after Ctrl-C.
fn print_tables(
    runs: u64,
    what: &'static str,
    measure: impl FnOnce(&AtomicBool, &(dyn Fn(u64) + Sync)) -> String,
) -> bool {
    let stop = super::interrupted();
    let progress = Progress::new(runs, what);
    let tables = measure(&stop, &|done| progress.reach(done));
    progress.finish();
    console::print(&tables);
    let is_interrupted = stop.load(Ordering::Relaxed);
    if is_interrupted {
        console::complain_line(format!("interrupted: the tables contain the {what} so far"));
    }
    !is_interrupted
}

impl Lifeguard {
    fn execute(self) -> Result<ExitCode, String> {
        let mut plan = Plan::whole(self.repetitions.clone(), self.rows()?, self.model);
        if self.quick {
            let quick = Plan::quick();
            plan.concurrent = quick.concurrent;
            plan.durations = quick.durations;
            plan.intervals = quick.intervals;
            if self.rows.is_empty() {
                plan.rows = quick.rows;
            }
        }
        let path = match &self.out {
            Some(path) => Some(path.as_path()),
            None if self.quick && !self.tables => None,
            None => Some(Path::new("lifeguard.jsonl")),
        };
        let name = path.map_or_else(|| "memory".into(), Path::to_string_lossy);
        let failed = |error| format!("{name}: {error}");
        let mut store = match path.filter(|path| !self.tables || path.exists()) {
            Some(path) => ResultStore::open(path).map_err(failed)?,
            None => ResultStore::in_memory(),
        };
        let is_complete = self.tables || self.play(&plan, &mut store).map_err(failed)?;
        let gather = |&row| Figures::gather(&store, &plan, row);
        let rows: Vec<Figures> = plan.rows.iter().map(gather).collect();
        let model = self.model.name();
        if rows
            .iter()
            .all(|row| row.interval_runs + row.threshold_runs == 0)
        {
            let names = Vec::from_iter(plan.rows.iter().map(|row| row.name)).join("; ");
            let Range { start, end } = self.repetitions;
            return Err(format!(
                "nothing was measured: {name} has no run of {names} with --repetitions {start}..{end} --model {model}"
            ));
        }
        console::print(&format!("model of the anomaly: {model}\n\n{}", text(&rows)));
        let bands = acceptance(&rows);
        if bands.is_empty() {
            console::complain_line(
                "no results were checked: the reference has no range for these runs",
            );
        }
        Ok(super::exit_code(
            is_complete && bands.iter().all(Band::is_met),
        ))
    }

    fn rows(&self) -> Result<Vec<Row>, String> {
        let known = ROWS.map(|row| row.name);
        for name in &self.rows {
            if !known.iter().any(|row| row.starts_with(name)) {
                let known = known.join("; ");
                return Err(format!("unknown row \"{name}\": expected one of {known}"));
            }
        }
        // A complete name selects only that row, because "Lifeguard" is also the beginning of other
        // names.
        let is_meant = |row: &Row, name: &str| {
            row.name == name || (!known.contains(&name) && row.name.starts_with(name))
        };
        let wanted =
            |row: &Row| self.rows.is_empty() || self.rows.iter().any(|name| is_meant(row, name));
        Ok(ROWS.into_iter().filter(wanted).collect())
    }

    /// Adds the missing runs to `store`. Returns `false` after Ctrl-C.
    fn play(&self, plan: &Plan, store: &mut ResultStore) -> std::io::Result<bool> {
        let stop = super::interrupted();
        let jobs = plan.jobs();
        let progress = Progress::new(jobs.len() as u64, "runs");
        run(&jobs, store, super::threads(self.jobs), &stop, &|done| {
            progress.reach(done as u64)
        })?;
        progress.finish();
        let is_interrupted = stop.load(Ordering::Relaxed);
        if is_interrupted {
            console::complain_line("interrupted; the same command continues");
        }
        Ok(!is_interrupted)
    }
}
