//! `sim sweep`: its options, signals and output. `search/sweep.rs` runs the seeds.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use villein_daemon::sys::Signal;
use villein_daemon::sys::on_signal;
use villein_sim::report::quoted;
use villein_sim::search::line::{self, Origin};
use villein_sim::search::sweep::{Plan, Played, Shard, Tally, sweep};

use super::console;
use super::progress::Progress;
use crate::Format;

/// Time for the running seeds to finish after SIGTERM. Slurm and Kubernetes wait 30 s by default.
const GRACE: Duration = Duration::from_secs(10);

/// Exit code of a sweep that SIGTERM has cut short, as shells report that signal. With 0, a cluster
/// would count the shard as done and not start it again.
const TERMINATED: u8 = 143;

/// Run random scenarios, one for each seed.
///
/// A scenario has a random cluster, network and faults. When all faults have ended, the cluster must
/// recover. Failing scenarios are written to --out, for `sim run` and `sim shrink`. Ctrl-C and
/// SIGTERM print the results so far and the command that continues. `sim merge` joins the results of
/// shards. Exit codes: 0 no seed failed; 1 a seed failed; 2 wrong usage, or no seed was run;
/// 143 stopped by SIGTERM.
#[derive(clap::Args)]
pub(crate) struct Sweep {
    /// Range of seeds to run, excluding its end.
    #[arg(long, value_name = "A..B", default_value = "0..1000", value_parser = seeds)]
    seeds: Range<u64>,
    /// Run part I of N, counted from 0, to distribute the seeds over several machines.
    #[arg(long, value_name = "I/N", default_value = "0/1", value_parser = shard)]
    shard: Shard,
    /// Stop after this time, for example 90s, 10m or 2h.
    #[arg(long, value_name = "TIME", value_parser = villein_sim::duration)]
    time_limit: Option<Duration>,
    /// Stop at the first seed that fails.
    #[arg(long)]
    fail_fast: bool,
    /// Number of threads (default: one per core).
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
    /// Directory for failing scenarios.
    #[arg(long, value_name = "DIR", default_value = "sweep-failures")]
    out: PathBuf,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
}

pub(super) fn seeds(text: &str) -> Result<Range<u64>, String> {
    super::range(text, "0..1000")
}

fn shard(text: &str) -> Result<Shard, String> {
    let parts = text
        .split_once('/')
        .and_then(|(part, parts)| Some((part.parse().ok()?, parts.parse().ok()?)));
    match parts {
        Some((index, count)) if index < count => Ok(Shard { index, count }),
        Some((_, parts @ 1..)) => Err(format!(
            "expected a part from 0/{parts} to {}/{parts}",
            parts - 1
        )),
        Some(_) | None => Err("expected a part and the number of parts, such as 0/4".to_owned()),
    }
}

impl Sweep {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        let stop = super::interrupted();
        let terminated = stop_on_sigterm(&stop);
        let origin = (self.format == Format::Json).then(|| Origin {
            seeds: self.seeds.clone(),
            shard: self.shard,
            build: line::build(),
        });
        let plan = Plan {
            seeds: self.seeds.clone(),
            shard: self.shard,
            jobs: super::threads(self.jobs),
            out: self.out.clone(),
        };
        let progress = Progress::new(
            (self.seeds.end - self.seeds.start).div_ceil(self.shard.count),
            "seeds",
        );
        let swept = sweep(&plan, &stop, &|played: &Played, known: &Tally| {
            if let Some(origin) = &origin {
                console::print(&format!("{}\n", line::write(played, origin)));
            }
            if let Some(failure) = &played.failure {
                progress.print(&format!("seed {} failed: {failure}", played.seed));
            }
            progress.reach(known.played);
            let is_late = |limit| progress.elapsed() >= limit;
            if self.fail_fast && played.failure.is_some()
                || self.time_limit.is_some_and(is_late)
                || console::loss().is_some()
            {
                stop.store(true, Ordering::Relaxed);
            }
        });
        progress.finish();
        let tally =
            swept.map_err(|error| format!("{}: cannot be written: {error}", self.out.display()))?;
        if terminated.load(Ordering::Relaxed) && tally.next.is_some() {
            self.report(&tally, progress.elapsed());
            return Ok(ExitCode::from(TERMINATED));
        }
        if tally.played == 0 {
            let Range { start, end } = self.seeds;
            let shard = self.shard;
            return Err(format!(
                "no seed was run: part {shard} of {start}..{end} is empty, or the sweep was interrupted"
            ));
        }
        self.report(&tally, progress.elapsed());
        Ok(super::exit_code(tally.failed.is_empty()))
    }

    fn report(&self, tally: &Tally, took: Duration) {
        if self.format == Format::Json {
            return console::print(&format!("{}\n", tally.json()));
        }
        let mut text = totals_text(tally, Some(took));
        for (seed, failure) in &tally.failed {
            text += &failure_text(*seed, failure, &self.out);
        }
        if let Some(next) = tally.next {
            let command = command(&(next..self.seeds.end), self.shard);
            text += &format!("interrupted; to continue: {command}\n");
        }
        console::print(&text);
    }
}

/// Sets `stop` and the returned flag at SIGTERM. The process ends [`GRACE`] later at the latest, so
/// that `kill` and `timeout` also end a sweep in which a seed hangs.
fn stop_on_sigterm(stop: &Arc<AtomicBool>) -> Arc<AtomicBool> {
    let terminated = Arc::new(AtomicBool::new(false));
    let flags = [Arc::clone(&terminated), Arc::clone(stop)];
    let _ = on_signal(&[Signal::Terminate], move |_| {
        for flag in &flags {
            flag.store(true, Ordering::SeqCst);
        }
        #[expect(
            clippy::disallowed_methods,
            reason = "the process ends earlier if it can"
        )]
        std::thread::sleep(GRACE);
        std::process::exit(TERMINATED.into());
    });
    terminated
}

/// Returns the first lines of the report.
pub(super) fn totals_text(tally: &Tally, took: Option<Duration>) -> String {
    let played = tally.played;
    let failed = tally.failed.len();
    let inputs = tally.inputs;
    let kind = |(kind, count)| format!("{kind} {count}");
    let kinds: Vec<String> = tally.kinds.iter().map(kind).collect();
    let simulated = tally.simulated.as_secs();
    let took = took.map_or_else(String::new, |took| format!(", in {} s", took.as_secs()));
    let mut text = format!("seeds     {played} run, {failed} failed\n");
    text += &format!("faults    {}\n", tally.faults.line());
    text += &format!("events    {}\n", tally.owed.line());
    text += &format!("scenarios {}\n", kinds.join(", "));
    text + &format!("simulated {simulated} s, {inputs} inputs{took}\n")
}

/// Returns the lines about a failing seed whose scenario is in the directory `out`.
pub(super) fn failure_text(seed: u64, failure: &str, out: &Path) -> String {
    let path = out.join(format!("seed-{seed}.toml"));
    let file = quoted(&path.to_string_lossy());
    format!("seed {seed}: {failure}\n  sim run {file}\n  sim shrink {file}\n")
}

/// Returns the command that plays a shard of these seeds.
pub(super) fn command(Range { start, end }: &Range<u64>, shard: Shard) -> String {
    if shard == Shard::WHOLE {
        format!("sim sweep --seeds {start}..{end}")
    } else {
        format!("sim sweep --seeds {start}..{end} --shard {shard}")
    }
}
