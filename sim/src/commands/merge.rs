//! `sim merge`: reads the logs of a sweep that was split into shards, and prints the combined
//! result. `search/merge.rs` combines them.

use std::cell::LazyCell;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use encoding_rs_io::DecodeReaderBytes;
use serde_json::json;
use villein::internal::os::stdio;
use villein_sim::search::line;
use villein_sim::search::merge::{Gap, Merger};
use villein_sim::search::sweep::{keep, play};

use super::console;
use super::sweep::{command, failure_text, seeds, totals_text};
use crate::Format;

/// Merge the results of the shards of a sweep.
///
/// Reads the output of `sim sweep --shard I/N --format json`, and prints the result of the whole
/// sweep. Other lines and prefixes in a log are skipped, and a seed counts once. Missing seeds are
/// listed with the commands that run them. Exit codes: 0 all seeds were run and none failed;
/// 1 a seed failed; 2 wrong usage or input, or seeds are missing and no other one failed.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  sim merge sweep-1234_*.log
  kubectl logs -l job-name=sim-sweep --tail=-1 | sim merge -")]
pub(crate) struct Merge {
    /// Logs of shards, directories of them, or - for standard input.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Require these seeds, besides the ranges that the logs name.
    #[arg(long, value_name = "A..B", value_parser = seeds)]
    seeds: Option<Range<u64>>,
    /// Directory for failing scenarios.
    #[arg(long, value_name = "DIR", default_value = "sweep-failures")]
    out: PathBuf,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
}

impl Merge {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        let merger = self.read()?;
        let origin = merger
            .origin()
            .ok_or("no seed was run: the input has no output of `sim sweep --format json`")?;
        let tally = merger.tally();
        let gaps = merger.gaps();
        let failures = self.keep_failures(&merger, &origin.build)?;
        if self.format == Format::Json {
            for played in merger.played() {
                console::print(&format!("{}\n", line::write(played, &origin)));
            }
            let mut last = tally.json();
            if !gaps.is_empty() {
                let gap = |gap: &Gap| json!({ "seeds": gap.count, "command": remedy(gap) });
                last["missing"] = gaps.iter().map(gap).collect();
            }
            console::print(&format!("{last}\n"));
            console::complain(gaps_text(&gaps, &origin.seeds));
        } else {
            let totals = totals_text(&tally, None);
            let gaps = gaps_text(&gaps, &origin.seeds);
            console::print(&format!("{totals}{failures}{gaps}"));
        }
        Ok(match tally.failed.is_empty() {
            true if !gaps.is_empty() => ExitCode::from(2),
            passed => super::exit_code(passed),
        })
    }

    fn read(&self) -> Result<Merger, String> {
        let mut merger = Merger::default();
        if let Some(seeds) = self.seeds.clone() {
            merger.require(seeds);
        }
        for argument in &self.files {
            for path in logs(argument).map_err(|error| unreadable(argument, &error))? {
                let warnings = if path == Path::new("-") {
                    merger.read("standard input", decoded(stdio::stdin()))?
                } else {
                    let file = File::open(&path).map_err(|error| unreadable(&path, &error))?;
                    merger.read(&path.display().to_string(), decoded(file))?
                };
                for warning in warnings {
                    console::complain_line(format!("warning: {warning}"));
                }
            }
        }
        Ok(merger)
    }

    /// Writes the scenarios of the failing seeds, and returns the text about them.
    fn keep_failures(&self, merger: &Merger, build: &str) -> Result<String, String> {
        let mut text = String::new();
        let own_build = LazyCell::new(line::build);
        for played in merger.played() {
            let (seed, Some(failure)) = (played.seed, &played.failure) else {
                continue;
            };
            // Another build can draw another scenario from the seed. An equal digest rules that out.
            if *own_build == build || play(seed).digest == played.digest {
                keep(&self.out, played).map_err(|error| {
                    format!("{}: cannot be written: {error}", self.out.display())
                })?;
                text += &failure_text(seed, failure, &self.out);
            } else {
                console::complain_line(format!(
                    "warning: seed {seed}: scenario not written, because this build runs it differently. Merge with the sim that ran it ({build})"
                ));
                text += &format!("seed {seed}: {failure}\n");
            }
        }
        Ok(text)
    }
}

/// Returns the files of a directory without its subdirectories, or else the argument itself.
fn logs(argument: &Path) -> std::io::Result<Vec<PathBuf>> {
    if !argument.is_dir() {
        return Ok(vec![argument.to_owned()]);
    }
    let paths = argument.read_dir()?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<std::io::Result<Vec<_>>>()?;
    paths.retain(|path| path.is_file());
    paths.sort();
    Ok(paths)
}

/// Decodes a log while it is read, because it can be too large for `saved_text::decode`.
fn decoded(log: impl Read) -> impl BufRead {
    BufReader::new(DecodeReaderBytes::new(log))
}

fn unreadable(path: &Path, error: &std::io::Error) -> String {
    format!("{}: cannot be read: {error}", path.display())
}

/// Returns the command that plays the seeds of a gap.
fn remedy(gap: &Gap) -> String {
    format!("{} --format json", command(&gap.seeds, gap.shard))
}

fn gaps_text(gaps: &[Gap], Range { start, end }: &Range<u64>) -> String {
    if gaps.is_empty() {
        return String::new();
    }
    let missing = gaps.iter().map(|gap| gap.count).sum::<u64>();
    let all = end - start;
    let mut text = format!(
        "incomplete: no result for {missing} of the {all} seeds {start}..{end}. Run these commands with the same sim, and merge their output too\n"
    );
    for gap in gaps {
        let Gap { shard, count, .. } = gap;
        text += &format!("shard {shard}: {count} missing\n  {}\n", remedy(gap));
    }
    text
}
