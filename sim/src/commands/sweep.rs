//! `sim sweep`.

use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::Ordering;
use std::time::Duration;

use villein_sim::search::sweep::{Plan, Played, Tally, sweep};

use super::progress::Progress;
use crate::Format;

/// Run random scenarios, one for each seed.
///
/// A scenario has a random cluster, network and faults. When all faults have ended, the cluster must
/// recover. Failing scenarios are written to --out, for `sim run` and `sim shrink`. Ctrl-C prints
/// the results so far and the command that continues. Exit codes: 0 no seed failed; 1 a seed failed;
/// 2 wrong usage, or no seed was played.
#[derive(clap::Args)]
pub(crate) struct Sweep {
    /// Seeds to play, without the last number.
    #[arg(long, value_name = "A..B", default_value = "0..1000", value_parser = seeds)]
    seeds: Range<u64>,
    /// Play part I of N, counted from 0, to distribute the seeds over several machines.
    #[arg(long, value_name = "I/N", default_value = "0/1", value_parser = shard)]
    shard: (u64, u64),
    /// Stop after this time, for example 90s, 10m or 2h.
    #[arg(long, value_name = "TIME", value_parser = duration)]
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

fn seeds(text: &str) -> Result<Range<u64>, String> {
    super::range(text, "0..1000")
}

fn shard(text: &str) -> Result<(u64, u64), String> {
    let parts = text
        .split_once('/')
        .and_then(|(part, parts)| Some((part.parse().ok()?, parts.parse().ok()?)));
    parts
        .filter(|(part, parts)| part < parts)
        .ok_or_else(|| "expected a part and the number of parts, from 0/4 to 3/4".to_owned())
}

fn duration(text: &str) -> Result<Duration, String> {
    villein_sim::time(text).map(Duration::from_nanos)
}

impl Sweep {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        let stop = super::interrupted();
        let plan = Plan {
            seeds: self.seeds.clone(),
            shard: self.shard,
            jobs: super::threads(self.jobs),
            out: self.out.clone(),
        };
        let progress = Progress::new(
            (self.seeds.end - self.seeds.start).div_ceil(self.shard.1),
            "seeds",
        );
        let swept = sweep(&plan, &stop, &|played: &Played, known: &Tally| {
            if self.format == Format::Json {
                super::print(&format!("{}\n", played.json()));
            }
            if let Some(failure) = &played.failure {
                progress.print(&format!("seed {} failed: {failure}", played.seed));
            }
            progress.reach(known.played);
            let is_late = |limit| progress.elapsed() >= limit;
            if self.fail_fast && played.failure.is_some() || self.time_limit.is_some_and(is_late) {
                stop.store(true, Ordering::Relaxed);
            }
        });
        progress.finish();
        let tally =
            swept.map_err(|error| format!("{}: cannot be written: {error}", self.out.display()))?;
        if tally.played == 0 {
            let (Range { start, end }, (part, parts)) = (&self.seeds, self.shard);
            return Err(format!(
                "no seed was played: part {part}/{parts} of {start}..{end} is empty, or the sweep was interrupted"
            ));
        }
        self.report(&tally, progress.elapsed());
        Ok(super::exit_code(tally.failed.is_empty()))
    }

    fn report(&self, tally: &Tally, took: Duration) {
        if self.format == Format::Json {
            return super::print(&format!("{}\n", tally.json()));
        }
        let (played, failed, inputs) = (tally.played, tally.failed.len(), tally.inputs);
        let kind = |(kind, count)| format!("{kind} {count}");
        let kinds: Vec<String> = tally.kinds.iter().map(kind).collect();
        let (simulated, took) = (tally.simulated_ns / 1_000_000_000, took.as_secs());
        let mut text = format!("seeds     {played} played, {failed} failed\n");
        text += &format!("faults    {}\n", tally.faults.line());
        text += &format!("scenarios {}\n", kinds.join(", "));
        text += &format!("simulated {simulated} s, {inputs} inputs, in {took} s\n");
        for (seed, failure) in &tally.failed {
            let path = self.out.join(format!("seed-{seed}.toml"));
            let file = path.display();
            text += &format!("seed {seed}: {failure}\n  sim run {file}\n  sim shrink {file}\n");
        }
        if let Some(next) = tally.next {
            let shard = match self.shard {
                (0, 1) => String::new(),
                (part, parts) => format!(" --shard {part}/{parts}"),
            };
            let end = self.seeds.end;
            text += &format!("interrupted; to continue: sim sweep --seeds {next}..{end}{shard}\n");
        }
        super::print(&text);
    }
}
