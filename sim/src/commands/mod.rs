//! The subcommands of the `sim` binary, and what they share. The doc comments of their option
//! structs are the text of `--help`.

use std::io::{ErrorKind, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::builder::{PathBufValueParser, TypedValueParser};
use villein_daemon::sys::{Signal, on_signal};
use villein_sim::scenario::Scenario;

pub(crate) mod completion;
pub(crate) mod experiment;
mod file_result;
pub(crate) mod init;
mod junit;
pub(crate) mod merge;
mod notation;
mod previous;
mod progress;
pub(crate) mod replay;
pub(crate) mod run;
pub(crate) mod scenario;
pub(crate) mod serve;
pub(crate) mod shrink;
mod snapshot;
pub(crate) mod speed;
mod suggest;
mod suite;
pub(crate) mod sweep;
pub(crate) mod tune;
mod turns;

/// Returns a flag that Ctrl-C sets. If the signal handler cannot be installed, Ctrl-C ends the
/// program as usual.
fn interrupted() -> Arc<AtomicBool> {
    let stop = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&stop);
    let _ = on_signal(&[Signal::Interrupt], move |_| {
        flag.store(true, Ordering::SeqCst)
    });
    stop
}

/// Returns the requested number of threads, or one per core.
fn threads(wanted: Option<usize>) -> usize {
    wanted.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from))
}

/// Parses a range such as `0..1000`. The error message shows `example`.
fn range<T: FromStr + PartialOrd>(text: &str, example: &str) -> Result<Range<T>, String> {
    let range = text
        .split_once("..")
        .and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    range
        .filter(|range| !range.is_empty())
        .ok_or_else(|| format!("invalid range \"{text}\": expected two numbers, the smaller one first, such as {example}"))
}

fn is_scenario(path: &Path) -> bool {
    path.extension()
        .is_some_and(|it| it.eq_ignore_ascii_case("toml"))
}

/// Returns the text of a scenario or a snapshot, or `None` if the file is missing.
fn read_if_present(path: &Path, bytes_max: usize) -> Result<Option<String>, String> {
    if path
        .metadata()
        .is_err_and(|error| error.kind() == ErrorKind::NotFound)
    {
        return Ok(None);
    }
    Scenario::read_up_to(path, bytes_max)
        .map(Some)
        .map_err(|error| error.to_string())
}

/// Parses the value of `--report`. With `--report *.toml`, it would be the first scenario.
fn report_path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| {
        if is_scenario(&path) && path.exists() {
            Err("--report would overwrite the scenario: name an HTML file")
        } else {
            Ok(path)
        }
    })
}

/// Writes to stdout. Errors are ignored, because a reader may close the pipe early.
fn print(text: &str) {
    let _ = std::io::stdout().write_all(text.as_bytes());
}

/// Returns the exit code 0 if everything has passed, and 1 otherwise.
fn exit_code(passed: bool) -> ExitCode {
    ExitCode::from(u8::from(!passed))
}

/// Refuses two values of one key in one option, because only the last would count.
fn check_repeats(option: &str, settings: &[String]) -> Result<(), String> {
    let effective = villein_sim::scenario::effective(settings);
    match settings.iter().find(|setting| !effective.contains(setting)) {
        Some(lost) => Err(format!(
            "setting {}: a later {option} has the same key; \
             to compare two values, give one to --set and the other to --against",
            lost.escape_debug()
        )),
        None => Ok(()),
    }
}

fn unwritable(path: &Path, error: &std::io::Error) -> String {
    format!("{}: the report cannot be written: {error}", path.display())
}
