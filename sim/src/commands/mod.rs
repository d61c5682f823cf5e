//! The subcommands of the `sim` binary, and what they share. The doc comments of their option
//! structs are the text of `--help`.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser};
use villein::internal::files::durable::write_output;
use villein::internal::os::clock::Clock;
use villein_core::Time;
use villein_daemon::sys::{Signal, on_signal};
use villein_sim::scenario::Scenario;

pub(crate) mod completion;
mod configs;
pub(crate) mod console;
pub(crate) mod experiment;
mod file_result;
pub(crate) mod help;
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

/// The exit code after a second Ctrl-C, which a shell also shows for SIGINT.
const INTERRUPTED: i32 = 130;
/// Signals within this time count as one, because `timeout` sends each twice.
const SAME_INTERRUPT: Duration = Duration::from_millis(100);

/// Returns a flag that Ctrl-C sets. A second Ctrl-C ends the program, because a seed can take long. If
/// the signal handler cannot be installed, the first one does.
fn interrupted() -> Arc<AtomicBool> {
    let stop = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&stop);
    let mut since_first = None::<Clock>;
    let _ = on_signal(&[Signal::Interrupt], move |_| match &since_first {
        None => {
            since_first = Some(Clock::start());
            flag.store(true, Ordering::SeqCst);
            console::complain_line(
                "finishing the runs in progress; press Ctrl-C again to stop at once",
            );
        }
        Some(clock) if clock.now().since(Time::ZERO) < SAME_INTERRUPT => {}
        Some(_) => std::process::exit(INTERRUPTED),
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

/// Writes a file that the user has asked for. A failure leaves the old content.
fn write_file(path: &Path, text: &str) -> Result<(), String> {
    write_output(path, text)
        .map_err(|error| format!("{}: cannot be written: {error}", path.display()))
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
