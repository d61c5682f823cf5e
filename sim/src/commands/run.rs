//! `sim run`: runs scenario files, with one seed or with many, and prints or writes their reports.

use std::io::{BufWriter, IsTerminal as _};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use villein_core::Time;
use villein_sim::play::{Collectors, Plays, panic_message, play_collecting};
use villein_sim::report::html::{self, Ending};
use villein_sim::report::{self, JsonReport, json_line};
use villein_sim::results::history::{History, NODES_MAX};
use villein_sim::scenario::{Flag, Scenario, effective};
use villein_sim::search::trials::{self, trials};
use villein_sim::{Seconds, snapshots};

use super::file_result::{FileResult, Status};
use super::junit::JunitFile;
use super::progress::Progress;
use super::turns::{self, Turn};
use super::{previous, snapshot, suggest, suite, unwritable};

/// The scenario that `--example` prints.
const EXAMPLE: &str = include_str!("example.toml");

/// Number of seeds with which `--against` compares, unless `--seeds` is given.
const SEEDS: u64 = 100;

/// A larger scenario starts only when those before it have ended, which bounds the memory.
const AHEAD_NODES_MAX: usize = 128;
/// JSON output that a scenario can collect while those before it are running.
const AHEAD_BYTES_MAX: usize = 8 << 20;

/// Run scenarios and check their expectations.
///
/// With one seed, a scenario runs twice to verify determinism. With --seeds, a table shows how often
/// and when each expectation fails. `sim help scenario` describes the format.
///
/// Exit codes: 0 all expectations are met; 1 an expectation, an invariant or a snapshot check failed; 2
/// wrong usage or scenario; 3 the two runs differ; 101 the core panicked. With several scenarios, the
/// highest code is returned. Failures under --against do not count.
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
    files: Vec<PathBuf>,
    /// Print an example scenario.
    #[arg(long, exclusive = true)]
    example: bool,
    /// Seed to use instead of the scenario's own.
    #[arg(long)]
    seed: Option<u64>,
    /// Run a range of seeds, excluding its end, and summarize the results.
    #[arg(long, value_name = "A..B", value_parser = seeds, conflicts_with_all = ONE_SEED)]
    seeds: Option<Range<u64>>,
    /// Override a key of the scenario for all nodes, such as like=serf-0.9.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Also run with this setting added, and compare over --seeds (default: 0..100).
    #[arg(long, value_name = "KEY=VALUE", conflicts_with_all = ONE_SEED)]
    against: Vec<String>,
    /// Limit the timeline to steps and to entries that involve these nodes, such as a,b or web[1-3].
    #[arg(long, value_name = "NAME")]
    node: Vec<String>,
    /// Limit the timeline to what happens from this time on, such as 90s.
    #[arg(long, value_name = "TIME", value_parser = time)]
    from: Option<Time>,
    /// Limit the timeline to what happens up to this time.
    #[arg(long, value_name = "TIME", value_parser = time)]
    to: Option<Time>,
    /// Detail of the timeline (default: folded).
    #[arg(long, value_enum)]
    timeline: Option<Timeline>,
    /// Add each datagram and stream message to the timeline, with its arrival or the fault that dropped it.
    #[arg(long)]
    packets: bool,
    /// Show the nodes' log lines at this level or above (default: info). Put it after the files.
    #[arg(long, value_name = "LEVEL", num_args = 0..=1, default_missing_value = "info", ignore_case = true,
        value_parser = ["debug", "info", "warn", "err"])]
    logs: Option<String>,
    /// Seeds or files to run at a time (default: one per core). With 1, a second run also waits for the first.
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
    /// Compare the snapshot of each NAME.toml with NAME.snap, or write that file.
    #[arg(long, value_enum, value_name = "MODE")]
    snapshot: Option<snapshot::Mode>,
    /// The deployed configuration, for the nodes with `previous = true`: a file or directory. Repeat it for several.
    #[arg(long, value_name = "OLD.json")]
    previous: Vec<PathBuf>,
    /// Also write the results as JUnit XML, with a test case for each scenario.
    #[arg(long, value_name = "OUT.xml")]
    junit: Option<PathBuf>,
    /// Print expectations with deadlines to append to the scenario. Exits with 1 if a step comes too early.
    #[arg(long, conflicts_with_all = ONE_SEED, conflicts_with_all = ["against", "snapshot", "format", "junit"])]
    suggest: bool,
    /// Also write an HTML page with the member list of each node over time.
    #[arg(long, value_name = "OUT.html", value_parser = super::report_path())]
    report: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    /// Readable text.
    Text,
    /// One JSON object per line, each with a `kind`.
    Json,
    /// Only the outcome, without what depends on timing.
    Snapshot,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Timeline {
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
    super::range(text, "0..200")
}

impl RunArgs {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        if self.example {
            super::print(EXAMPLE);
            return Ok(ExitCode::SUCCESS);
        }
        // A single seed has no partial results, so Ctrl-C ends the process as usual.
        let stop = if self.has_many_seeds() && !self.suggest {
            super::interrupted()
        } else {
            Arc::default()
        };
        let junit = self.junit.as_deref().map(JunitFile::create).transpose();
        let junit = junit.map_err(|error| self.refuse(error, None))?;
        let files = match self.find_files() {
            Ok(files) => files,
            Err(error) => return Err(self.refuse(error, junit)),
        };
        let changes = self.print_changes(&files);
        let results = self.run_suite(&files, &stop);
        if let Some(junit) = junit {
            junit.write(&files, &results, &changes)?;
        }
        let codes = results.iter().map(|it| it.exit_code.unwrap_or(1));
        Ok(ExitCode::from(codes.max().unwrap_or(0)))
    }

    /// Reports an error of the whole command as the result of its first path, and returns it.
    fn refuse(&self, error: String, junit: Option<JunitFile<'_>>) -> String {
        let result = FileResult::default().with_error(error.clone());
        if self.format == Format::Json {
            super::print(&json_line(&result.record(&self.files[0])));
        }
        match junit.map(|file| file.write(&self.files[..1], &[result], "")) {
            Some(Err(unwritten)) => format!("{error}\n{unwritten}"),
            _ => error,
        }
    }

    const fn has_many_seeds(&self) -> bool {
        self.seeds.is_some() || !self.against.is_empty()
    }

    fn takes_snapshots(&self) -> bool {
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
    fn nodes(&self) -> Vec<String> {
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
    fn timeline_flags(&self) -> Vec<Flag> {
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
    fn find_files(&self) -> Result<Vec<PathBuf>, String> {
        super::check_repeats("--set", &self.set)?;
        super::check_repeats("--against", &self.against)?;
        self.check_snapshot_options()?;
        if self.snapshot.is_some() {
            suite::warn_of_orphans(&self.files)?;
        }
        let files = suite::files(&self.files)?;
        self.check_file_count(files.len())?;
        previous::check(&self.previous)?;
        Ok(files)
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

    /// Prints the settings that differ from `--previous`, and returns them as text.
    fn print_changes(&self, files: &[PathBuf]) -> String {
        let Some(changes) = previous::compare(&self.previous, files, &self.set) else {
            return String::new();
        };
        let text = previous::text(&changes);
        match self.format {
            Format::Json => {
                for change in &changes {
                    super::print(&json_line(&previous::record(change)));
                }
            }
            Format::Text if !self.suggest => super::print(&text),
            // Standard output is meant for a file.
            Format::Text | Format::Snapshot => eprint!("{text}"),
        }
        text
    }

    /// Runs all files, even after a failure, and prints their results.
    fn run_suite(&self, files: &[PathBuf], stop: &AtomicBool) -> Vec<FileResult> {
        let has_summary = files.len() > 1 && self.format == Format::Text;
        // Seeds use all cores by themselves.
        let threads = if self.has_many_seeds() {
            1
        } else {
            super::threads(self.jobs)
        };
        let results = turns::run(files.len(), threads, |turn| {
            let file = &files[turn.index];
            let mut result = if stop.load(Ordering::SeqCst) {
                FileResult::default()
            } else {
                self.run_file(file, stop, turn)
                    .unwrap_or_else(|error| self.invalid(file, error))
            };
            turn.wait();
            self.print_result(file, &result);
            let ends_paragraph = match result.status() {
                // A snapshot that passes takes only one line.
                Status::Passed => self.snapshot.is_none() || turn.index + 1 == files.len(),
                Status::Failed | Status::Invalid => true,
                Status::NotRun => false,
            };
            if has_summary && ends_paragraph {
                super::print("\n");
            }
            // Reports can be large, and only JUnit needs those of failures again.
            if self.junit.is_none() || result.status() == Status::Passed {
                result.report = String::new();
            }
            result
        });
        if has_summary {
            if !self.previous.is_empty() {
                super::print(&previous::conclusion(&results));
            }
            super::print(&suite::summary(files, &results));
        }
        results
    }

    /// Returns the result of a file that could not be run.
    fn invalid(&self, file: &Path, error: String) -> FileResult {
        let (file, flags) = (file.to_string_lossy(), run_flags(&self.set, &self.previous));
        let mut words = vec!["run", &file];
        words.extend(flags.iter().flat_map(|flag| [flag.option, &flag.value]));
        words.extend(self.snapshot.map(|_| "--snapshot=check"));
        FileResult {
            repeat: Some(report::command(words)),
            ..FileResult::default().with_error(error)
        }
    }

    fn print_result(&self, file: &Path, result: &FileResult) {
        match self.format {
            Format::Json => {
                super::print(&json_line(&result.record(file)));
                if let Some(last) = &result.last_record {
                    super::print(&json_line(last));
                }
            }
            // A printed snapshot is often redirected to a file, where an error would go unnoticed.
            Format::Snapshot if result.status() != Status::Passed => eprint!("{}", result.report),
            Format::Text | Format::Snapshot => super::print(&result.report),
        }
        eprint!("{}", result.errors);
    }

    /// Runs one file, in the mode that the options select.
    fn run_file(
        &self,
        path: &Path,
        stop: &AtomicBool,
        turn: &Turn<'_>,
    ) -> Result<FileResult, String> {
        let text = Scenario::read(path).map_err(|error| error.to_string())?;
        let load = |settings: &[String]| self.load(path, &text, &effective(settings));
        let mut scenarios = vec![load(&self.set)?];
        if !self.against.is_empty() {
            scenarios.push(load(&[&self.set[..], &self.against].concat())?);
        }
        if scenarios[0].nodes.len() > AHEAD_NODES_MAX {
            turn.wait();
        }
        match (&self.seeds, &scenarios[..]) {
            (seeds, [scenario]) if self.suggest => {
                let code = suggest::print(scenario, seeds.clone(), super::threads(self.jobs))?;
                Ok(FileResult::new(code, ""))
            }
            (_, [scenario]) if self.takes_snapshots() => {
                self.take_snapshot(path, scenario, stop, turn)
            }
            (None, [scenario]) => self.play_one(scenario, turn),
            (seeds, _) => Ok(self.play_many(&scenarios, seeds.clone().unwrap_or(0..SEEDS), stop)),
        }
    }

    /// Parses the scenario with some settings and with the options for its timeline.
    fn load(&self, path: &Path, text: &str, settings: &[String]) -> Result<Scenario, String> {
        let level = self
            .logs
            .iter()
            .map(|level| format!("logs={}", level.to_lowercase()));
        let all = Vec::from_iter(settings.iter().cloned().chain(level));
        let parsed =
            Scenario::parse_rollout(&path.display().to_string(), text, &all, &self.previous);
        let mut scenario = parsed.map_err(|error| error.to_string())?;
        scenario.show_only(&self.nodes())?;
        let from = self.from.unwrap_or_default();
        let end = self.to.unwrap_or(Time::MAX).min(scenario.until);
        if from > end {
            let what = if end == scenario.until {
                "the end of the run"
            } else {
                "--to"
            };
            return Err(format!(
                "{}: --from is later than {what} ({})",
                scenario.file,
                Seconds::at(end)
            ));
        }
        let selection = &mut scenario.selection;
        (selection.from, selection.to) = (from, self.to);
        selection.is_unfolded = self.timeline == Some(Timeline::Full);
        selection.has_packets = self.packets;
        let is_rollout = scenario.nodes.iter().any(|it| it.has_previous_config);
        scenario.flags = run_flags(settings, if is_rollout { &self.previous } else { &[] });
        scenario.flags.extend(self.timeline_flags());
        Ok(scenario)
    }

    /// Prints, checks or updates the snapshot of the scenario at `path`.
    fn take_snapshot(
        &self,
        path: &Path,
        scenario: &Scenario,
        stop: &AtomicBool,
        turn: &Turn<'_>,
    ) -> Result<FileResult, String> {
        let taken = match self.seeds.clone() {
            Some(seeds) => {
                let progress = Progress::new(seeds.end - seeds.start, "seeds");
                let threads = super::threads(self.jobs);
                let taken = snapshots::take_all(scenario, seeds, threads, stop, &|done| {
                    progress.reach(done)
                });
                progress.finish();
                taken
            }
            None => with_progress(scenario, turn, |tick| {
                let seed = self.seed.unwrap_or(scenario.seed);
                snapshots::take(scenario, seed, self.plays(scenario), tick).map(|it| vec![it])
            }),
        };
        turn.wait();
        if stop.load(Ordering::SeqCst) {
            eprintln!("interrupted: no snapshot was taken");
            return Ok(FileResult::new(1, "interrupted"));
        }
        let mut result = snapshot::conclude(self.snapshot, path, scenario, &taken)?;
        if let (Some(snapshot::Mode::Update), None, Ok(taken)) =
            (self.snapshot, &self.seeds, &taken)
        {
            result.errors.extend(snapshot::warning_of_luck(
                scenario,
                &taken[0],
                super::threads(self.jobs),
            ));
        }
        Ok(result)
    }

    fn plays(&self, scenario: &Scenario) -> Plays {
        Plays::of(scenario, super::threads(self.jobs))
    }

    fn play_many(
        &self,
        scenarios: &[Scenario],
        seeds: Range<u64>,
        stop: &AtomicBool,
    ) -> FileResult {
        let count = seeds.end - seeds.start;
        let progress = Progress::new(count, "seeds");
        let threads = super::threads(self.jobs);
        let results = trials(scenarios, seeds.clone(), threads, stop, &|done| {
            progress.reach(done)
        });
        progress.finish();
        let (played, failed) = (results[0].played, results[0].failed.len());
        let code = u8::from(failed > 0 || played < count);
        let seed = trials::seed_to_inspect(&results[0]);
        let mut result = FileResult {
            report: trials::text(&results, &seeds),
            repeat: seed.map(|seed| report::repeat(&scenarios[0], seed)),
            ..FileResult::new(
                code,
                format!("{}: {failed} of {played} seeds failed", scenarios[0].file),
            )
        };
        if played < count {
            result.errors =
                format!("interrupted: these are the results of {played} of {count} seeds\n");
        }
        if self.format == Format::Json {
            let mut records = trials::json(&results, &seeds);
            result.last_record = records.pop();
            super::print(&String::from_iter(records.iter().map(json_line)));
        }
        result
    }

    fn play_one(&self, scenario: &Scenario, turn: &Turn<'_>) -> Result<FileResult, String> {
        let seed = self.seed.unwrap_or(scenario.seed);
        let mut history = self.history(scenario)?;
        let stdout = || match turn.has_come() {
            true => BufWriter::new(turn),
            false => BufWriter::with_capacity(AHEAD_BYTES_MAX, turn),
        };
        let mut json =
            (self.format == Format::Json).then(|| JsonReport::begin(scenario, seed, stdout()));
        // Only the collectors are used after a panic.
        let played = catch_unwind(AssertUnwindSafe(|| {
            let entries = json.as_mut().map(JsonReport::sink);
            let history = history.as_mut();
            // On a terminal, the bar would appear between the lines of the JSON report.
            let is_shown = entries.is_none() || !std::io::stdout().is_terminal();
            let collectors = Collectors {
                history,
                entries,
                recordings: None,
            };
            with_progress(scenario, turn, |tick| {
                let tick = if is_shown { tick } else { &|_| {} };
                play_collecting(scenario, seed, self.plays(scenario), collectors, tick)
            })
        }));
        turn.wait();
        let mut result = match &played {
            Ok(outcome) => {
                let code = outcome.verdict.exit_code();
                let mut result = FileResult::new(code, report::summary(scenario, outcome));
                if json.is_none() || code != 0 {
                    result.report = report::text(scenario, outcome);
                }
                result.last_record = json.map(|json| json.end(outcome));
                result
            }
            Err(panic) => FileResult {
                last_record: json
                    .map(|json| json.end_in_panic(seed, panic_message(panic.as_ref()))),
                errors: report::panicked(scenario, seed) + "\n",
                ..FileResult::new(101, "the core panicked")
            },
        };
        if result.status() == Status::Failed {
            result.repeat = Some(report::repeat(scenario, seed));
        }
        if let (Some(path), Some(history)) = (&self.report, &history) {
            let ending = match &played {
                Ok(outcome) => Ending::Played(outcome),
                Err(panic) => Ending::Panicked(panic_message(panic.as_ref())),
            };
            if let Err(error) = std::fs::write(path, html::page(scenario, seed, history, ending)) {
                return Ok(result.with_error(unwritable(path, &error)));
            }
        }
        Ok(result)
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
        let real = |path: &Path| std::fs::canonicalize(path).ok();
        if real(path).is_some_and(|path| Some(path) == real(scenario.file.as_ref())) {
            return Err(format!(
                "{}: --report would overwrite the scenario: name an HTML file",
                path.display()
            ));
        }
        let open = std::fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path);
        open.map_err(|error| unwritable(path, &error))?;
        Ok(Some(history))
    }
}

/// Returns the options that change what happens in a scenario.
fn run_flags(settings: &[String], previous: &[PathBuf]) -> Vec<Flag> {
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

/// Shows the progress of `play`, unless an earlier scenario is still running.
fn with_progress<R>(
    scenario: &Scenario,
    turn: &Turn<'_>,
    play: impl FnOnce(&dyn Fn(Time)) -> R,
) -> R {
    let seconds = |time: Time| time.since(Time::ZERO).as_secs();
    let progress = Progress::new(seconds(scenario.until), "simulated seconds");
    let result = play(&|now| {
        if turn.has_come() {
            progress.reach(seconds(now));
        }
    });
    turn.wait();
    progress.finish();
    result
}
