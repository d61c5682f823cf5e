//! The program `sim`.

// These macros panic if the output cannot be written.
#![deny(clippy::print_stdout, clippy::print_stderr)]

use std::io::IsTerminal as _;
use std::process::ExitCode;

use clap::error::{ContextKind, ErrorKind};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};

use crate::commands::console;

mod commands;

/// Simulate clusters of Villein agents.
#[derive(Parser)]
#[command(name = "sim", version, max_term_width = 100)]
#[command(after_help = "Examples:
  sim init agent.json --nodes 20 --out tests
  sim run tests --seeds 0..5 --snapshot=check
  sim run scenarios/partition.toml
  sim serve scenarios/partition.toml")]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Init(commands::init::Init),
    Run(commands::run::RunArgs),
    Serve(commands::serve::Serve),
    Shrink(commands::shrink::Shrink),
    Replay(commands::replay::Replay),
    Tune(commands::tune::Tune),
    Completion(commands::completion::Completion),
    /// Print the reference of scenario files.
    #[command(override_help = commands::scenario::REFERENCE)]
    Scenario,
    Sweep(commands::sweep::Sweep),
    Merge(commands::merge::Merge),
    Experiment(commands::experiment::Experiment),
    Speed(commands::speed::Speed),
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Readable text.
    Text,
    /// One JSON object per line, each with a `kind`.
    Json,
}

/// Returns the command line as text.
fn words() -> Vec<String> {
    Vec::from_iter(std::env::args_os().map(|word| word.to_string_lossy().into_owned()))
}

/// Improves the error for the flags of an agent after `sim init`.
fn explain_agent_flags(error: &clap::Error) -> Option<clap::Error> {
    let words = words();
    if error.kind() != ErrorKind::UnknownArgument || words.get(1)? != "init" {
        return None;
    }
    let advice = commands::init::agent_flags::advice(&words)?;
    Some(clap::Error::raw(ErrorKind::UnknownArgument, advice))
}

/// Improves the error for a flag with one dash, as `serf` takes them. clap reads `-seed` as `-s`.
fn explain_single_dash(error: &clap::Error) -> Option<clap::Error> {
    let unknown = |error: &clap::Error| {
        let flag = error.get(ContextKind::InvalidArg)?;
        (error.kind() == ErrorKind::UnknownArgument).then(|| flag.to_string())
    };
    let short = unknown(error).filter(|flag| flag.starts_with('-') && flag.len() == 2)?;
    let mut words = words();
    let word = words.iter_mut().find(|word| {
        word.starts_with(&short) && word.chars().nth(2).is_some_and(char::is_alphabetic)
    })?;
    let typed = word.split('=').next()?.to_owned();
    word.insert(0, '-');
    Some(match Args::try_parse_from(words) {
        // The name is wrong too, and this error suggests a similar one.
        Err(error) if unknown(&error) == Some(format!("-{typed}")) => error,
        _ => clap::Error::raw(
            ErrorKind::UnknownArgument,
            format!("unexpected argument '{typed}'; sim's flags take two dashes: -{typed}\n"),
        ),
    })
}

fn parse() -> Result<Args, clap::Error> {
    let matches = commands::help::with_groups(Args::command()).try_get_matches()?;
    Args::from_arg_matches(&matches)
}

fn main() -> ExitCode {
    villein_daemon::sys::reset_signals();
    villein_daemon::sys::survive_file_size_limit();
    console::conclude(match parse() {
        Ok(args) => execute(args.command),
        Err(error) if error.use_stderr() => {
            let explained = explain_agent_flags(&error).or_else(|| explain_single_dash(&error));
            let error = explained.unwrap_or(error);
            // Only clap prints in colour, but it does not wait for a pipe that is full.
            if std::io::stderr().is_terminal() && !console::key_mask().finds_key(&error.to_string())
            {
                error.exit();
            }
            console::complain(error);
            ExitCode::from(console::ERROR)
        }
        Err(help) if std::io::stdout().is_terminal() => {
            _ = console::attempt(|| help.print());
            ExitCode::SUCCESS
        }
        Err(help) => {
            console::print(&help.to_string());
            ExitCode::SUCCESS
        }
    })
}

fn execute(command: Command) -> ExitCode {
    let result = match command {
        Command::Init(init) => init.execute(),
        Command::Run(run) => run.execute(),
        Command::Serve(serve) => serve.execute(),
        Command::Sweep(sweep) => sweep.execute(),
        Command::Merge(merge) => merge.execute(),
        Command::Shrink(shrink) => shrink.execute(),
        Command::Replay(replay) => replay.execute(),
        Command::Tune(tune) => tune.execute(),
        Command::Experiment(experiment) => experiment.execute(),
        Command::Speed(speed) => speed.execute(),
        Command::Completion(completion) => Ok(completion.execute(Args::command())),
        Command::Scenario => Ok(commands::scenario::execute()),
    };
    result.unwrap_or_else(|error| {
        console::complain(villein_sim::escaped_lines(error.lines()));
        ExitCode::from(console::ERROR)
    })
}
