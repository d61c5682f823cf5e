//! The commands, one module each.
//!
//! A command has three parts:
//!
//! 1. A struct that derives `clap::Parser`, with a field for each flag. Its doc comments are the help
//!    text, from which the manual page, the completions and docs/reference/commands.md follow.
//!    `RpcArgs` and `OutputArgs` add the flags that most commands share.
//! 2. An implementation of [`ClientCommand`]. It gets the parsed flags and the operands, calls the
//!    agent through an `rpc::Client`, and prints the result, usually with `output::show`. A
//!    `Failure` decides what else is printed, and the exit code. `tags.rs` is a short example.
//!    A command that changes the cluster says so in `changes`, and calls `ui::tolerate_lost_output`.
//! 3. A row in [`ENTRIES`], and its name in a group of `help.rs`.
//!
//! A `ClientCommand` prints its errors on stdout, as Serf does. Commands with other rules for errors
//! or exit codes, such as `health` and `run`, have a function `run` that parses the words itself.

pub(crate) mod agent;
mod check;
pub(crate) mod completion;
mod demo;
mod event;
mod force_leave;
mod health;
pub(crate) mod help;
mod info;
mod join;
mod keygen;
mod keys;
mod leave;
mod members;
mod monitor;
mod query;
mod reachability;
mod rtt;
mod run;
mod status;
mod tags;
pub(crate) mod version;
mod watch;
mod why;
mod xray;

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;

use clap::{Command, CommandFactory};

use crate::client::{ClientCommand, run_client};
use crate::mistakes::{Operands, key_mask, point_out};
use crate::ui;

/// All commands, sorted by name.
pub(crate) const ENTRIES: [Entry; 25] = [
    entry("agent", agent::command, agent::run_command),
    entry("check", check::CheckArgs::command, check::run),
    entry(
        "completion",
        completion::Completion::command,
        completion::run,
    ),
    entry("demo", demo::Demo::command, demo::run),
    client::<event::Event>("event"),
    client::<force_leave::ForceLeave>("force-leave"),
    entry("health", health::Health::command, health::run).checked(Operands::Ignored("")),
    entry("help", help::Help::command, help::run),
    client::<info::Info>("info"),
    client::<join::Join>("join"),
    entry("keygen", keygen::Keygen::command, keygen::run).checked(Operands::Ignored("")),
    client::<keys::Keys>("keys"),
    client::<leave::Leave>("leave"),
    client::<members::Members>("members"),
    client::<monitor::Monitor>("monitor"),
    client::<query::Query>("query"),
    client::<reachability::Reachability>("reachability"),
    client::<rtt::Rtt>("rtt"),
    entry("run", run::RunArgs::command, run::run).checked(Operands::CheckedPayload),
    entry("status", status::StatusArgs::command, status::run).checked(Operands::Command),
    client::<tags::Tags>("tags"),
    entry("version", version::Version::command, version::run).checked(Operands::Ignored("")),
    entry("watch", watch::WatchArgs::command, watch::run).checked(Operands::Command),
    client::<why::Why>("why"),
    entry("xray", xray::Xray::command, xray::run),
];

/// A command: its name, clap definition and function.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) name: &'static str,
    pub(crate) definition: fn() -> Command,
    main: EntryPoint,
    /// How `mistakes/` should check the command line. `None` if the command needs no check, or if
    /// `main` calls `point_out` itself.
    operands: Option<Operands>,
}

type EntryPoint = fn(&[OsString]) -> ExitCode;

impl Entry {
    /// Runs the command with the arguments after its name.
    pub(crate) fn run(self, words: &[OsString]) -> ExitCode {
        ui::hide_keys(key_mask(&(self.definition)().name(self.name), words));
        match self.operands {
            Some(operands) => point_out(self.definition, operands, words, self.main),
            None => (self.main)(words),
        }
    }

    /// Adds warnings and hints about the command line.
    const fn checked(self, operands: Operands) -> Self {
        Self {
            operands: Some(operands),
            ..self
        }
    }
}

/// Returns the command with this name.
pub(crate) fn find_entry(name: &OsStr) -> Option<Entry> {
    ENTRIES.into_iter().find(|entry| name == entry.name)
}

const fn entry(name: &'static str, definition: fn() -> Command, main: EntryPoint) -> Entry {
    Entry {
        name,
        definition,
        main,
        operands: None,
    }
}

const fn client<T: ClientCommand>(name: &'static str) -> Entry {
    entry(name, T::command, run_client::<T>)
}
