//! The program `sim`.

use std::process::ExitCode;

use clap::{Parser, Subcommand, ValueEnum};

mod commands;

/// Simulate clusters of Villein agents.
#[derive(Parser)]
#[command(name = "sim", version)]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Run(commands::run::Run),
    Sweep(commands::sweep::Sweep),
    Merge(commands::merge::Merge),
    Shrink(commands::shrink::Shrink),
    Replay(commands::replay::Replay),
    Tune(commands::tune::Tune),
    Experiment(commands::experiment::Experiment),
    Speed(commands::speed::Speed),
    /// Print the reference of scenario files.
    #[command(override_help = commands::scenario::reference())]
    Scenario,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Readable text.
    Text,
    /// One JSON object per line, each with a `kind`.
    Json,
}

fn main() -> ExitCode {
    let result = match Args::parse().command {
        Command::Run(run) => run.execute(),
        Command::Sweep(sweep) => sweep.execute(),
        Command::Merge(merge) => merge.execute(),
        Command::Shrink(shrink) => shrink.execute(),
        Command::Replay(replay) => replay.execute(),
        Command::Tune(tune) => tune.execute(),
        Command::Experiment(experiment) => experiment.execute(),
        Command::Speed(speed) => speed.execute(),
        Command::Scenario => Ok(commands::scenario::execute()),
    };
    // Every command has the exit code 2 for bad usage.
    result.unwrap_or_else(|error| {
        eprintln!("{error}");
        ExitCode::from(2)
    })
}
