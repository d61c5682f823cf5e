//! Runs one scenario file: with one seed, with many seeds, or for its snapshot.

use std::io::{BufWriter, IsTerminal as _};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use villein::internal::files::durable::{OutputFile, write_output};
use villein_core::Time;
use villein_sim::play::{Collectors, Plays, panic_message, play_collecting};
use villein_sim::report::html::{self, Ending};
use villein_sim::report::{self, JsonReport, json_line};
use villein_sim::results::history::{History, NODES_MAX};
use villein_sim::scenario::{Flag, Scenario, effective};
use villein_sim::search::trials::{self, trials};
use villein_sim::snapshots::Taken;
use villein_sim::snapshots::stored::Stored;
use villein_sim::{Seconds, snapshots};

use super::args::{Format, RunArgs, Timeline, run_flags};
use crate::commands::console;
use crate::commands::file_result::{FileResult, Status};
use crate::commands::progress::Progress;
use crate::commands::turns::Turn;
use crate::commands::{self, snapshot, suggest, unwritable};

/// Number of seeds with which `--against` compares, unless `--seeds` is given.
const SEEDS: u64 = 100;

/// A larger scenario starts only when those before it have ended, which bounds the memory.
const AHEAD_NODES_MAX: usize = 128;
/// JSON output that a scenario can collect while those before it are running.
const AHEAD_BYTES_MAX: usize = 8 << 20;

impl RunArgs {
    /// Runs one file, in the mode that the options select.
    pub(super) fn run_file(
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
        let stored = self.stored_snapshot(path, &scenarios)?;
        let (mut result, taken) = match (&self.seeds, &scenarios[..]) {
            (seeds, [scenario]) if self.suggest => {
                let code = suggest::print(scenario, seeds.clone(), commands::threads(self.jobs))?;
                return Ok(FileResult::new(code, ""));
            }
            (_, [scenario]) if self.takes_snapshots() => {
                return self.take_snapshot(path, scenario, stored, stop, turn);
            }
            (None, [scenario]) => self.play_one(scenario, stored.is_some(), turn)?,
            (seeds, _) => (
                self.play_many(&scenarios, seeds.clone().unwrap_or(0..SEEDS), stop),
                None,
            ),
        };
        if let Some(stored) = stored.filter(|_| result.status() == Status::Passed) {
            // Options for the timeline would change the snapshot.
            let plain = Scenario::parse(&scenarios[0].file, &text).map_err(|it| it.to_string())?;
            let take = || snapshots::take(&plain, plain.seed, Plays::Once, &|_| {});
            let taken = taken.map_or_else(take, Ok).map_err(|it| it.summary)?;
            snapshot::check_stored(&mut result, &stored, &plain, &taken);
        }
        Ok(result)
    }

    /// Reads the snapshot beside a scenario, if the options leave that scenario and its seed as they are
    /// and `--snapshot` does not deal with the file.
    fn stored_snapshot(
        &self,
        path: &Path,
        scenarios: &[Scenario],
    ) -> Result<Option<Stored>, String> {
        let [scenario] = scenarios else {
            return Ok(None);
        };
        let is_unchanged = !scenario.flags.iter().any(Flag::changes_run)
            && self.seed.is_none_or(|seed| seed == scenario.seed)
            && self
                .seeds
                .as_ref()
                .is_none_or(|it| it.contains(&scenario.seed));
        if !is_unchanged || self.suggest || self.snapshot.is_some() {
            return Ok(None);
        }
        // A shell has just emptied the file of `--format=snapshot > NAME.snap`.
        let is_output = |it: &Stored| self.format == Format::Snapshot && it.text.is_empty();
        Ok(Stored::beside(path)?.filter(|it| !is_output(it)))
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
        if !scenario.flags.is_empty() {
            scenario.as_written = Scenario::parse(&scenario.file, text).ok().map(Arc::new);
        }
        scenario.flags.extend(self.timeline_flags());
        Ok(scenario)
    }

    /// Prints, checks or updates the snapshot of the scenario at `path`.
    fn take_snapshot(
        &self,
        path: &Path,
        scenario: &Scenario,
        stored: Option<Stored>,
        stop: &AtomicBool,
        turn: &Turn<'_>,
    ) -> Result<FileResult, String> {
        let taken = match self.seeds.clone() {
            Some(seeds) => {
                let progress = Progress::new(seeds.end - seeds.start, "seeds");
                let threads = commands::threads(self.jobs);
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
            console::complain_line("interrupted: no snapshot was taken");
            return Ok(FileResult::new(1, "interrupted"));
        }
        let mut result = snapshot::conclude(
            self.snapshot,
            path,
            scenario,
            &taken,
            commands::threads(self.jobs),
        )?;
        let (Ok(taken), Status::Passed) = (&taken, result.status()) else {
            return Ok(result);
        };
        if let Some(difference) = stored.and_then(|it| it.difference(scenario, &taken[0])) {
            // The output may be meant for a comparison of the user's own.
            console::print(&result.report);
            return Ok(difference.into());
        }
        if self.snapshot != Some(snapshot::Mode::Check) && self.seeds.is_none() {
            result.errors.extend(snapshot::warning_of_chance(
                scenario,
                &taken[0],
                commands::threads(self.jobs),
            ));
        }
        Ok(result)
    }

    fn plays(&self, scenario: &Scenario) -> Plays {
        Plays::of(scenario, commands::threads(self.jobs))
    }

    fn play_many(
        &self,
        scenarios: &[Scenario],
        seeds: Range<u64>,
        stop: &AtomicBool,
    ) -> FileResult {
        let count = seeds.end - seeds.start;
        let progress = Progress::new(count, "seeds");
        let threads = commands::threads(self.jobs);
        let results = trials(scenarios, seeds, threads, stop, &|done| {
            progress.reach(done)
        });
        progress.finish();
        let (played, failed) = (results[0].played, results[0].failed.len());
        let code = u8::from(failed > 0 || !results[0].is_complete());
        let seed = trials::seed_to_inspect(&results[0]);
        let mut scored = scenarios[0].expects.iter().zip(&results[0].scores);
        let unmet = scored.find(|(_, score)| !score.failed.is_empty());
        let mut result = FileResult {
            line: unmet
                .map(|(expect, _)| expect.line)
                .or_else(|| results[0].idle_steps.keys().next().copied()),
            report: trials::text(&results),
            repeat: seed.map(|seed| report::repeat(&scenarios[0], seed)),
            ..FileResult::new(
                code,
                format!("{}: {failed} of {played} seeds failed", scenarios[0].file),
            )
        };
        if !results[0].is_complete() {
            result.message += &format!(", and {} were not run", count - played);
            result.errors =
                format!("interrupted: these are the results of {played} of {count} seeds\n");
        }
        if self.format == Format::Json {
            let mut records = trials::json(&results);
            result.last_record = records.pop();
            console::print(&String::from_iter(records.iter().map(json_line)));
        }
        result
    }

    /// Runs one seed. If it `wants_snapshot`, it also returns that, unless an option changes the timeline.
    fn play_one(
        &self,
        scenario: &Scenario,
        wants_snapshot: bool,
        turn: &Turn<'_>,
    ) -> Result<(FileResult, Option<Taken>), String> {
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
                result.line = outcome.failed_line();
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
            if let Err(error) = write_output(path, html::page(scenario, seed, history, ending)) {
                return Ok((result.with_error(unwritable(path, &error)), None));
            }
        }
        let outcome = played
            .ok()
            .filter(|_| wants_snapshot && scenario.flags.is_empty());
        Ok((result, outcome.map(|it| Taken::of(scenario, &it))))
    }

    /// Creates the history for `--report`, if that is set. It also checks the file, so that a bad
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
        OutputFile::check(path).map_err(|error| unwritable(path, &error))?;
        Ok(Some(history))
    }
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
