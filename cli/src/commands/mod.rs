//! The commands, one module each.

pub(crate) mod agent;
mod demo;
mod event;
mod force_leave;
mod health;
mod help;
mod info;
mod join;
mod keygen;
mod keys;
mod leave;
mod members;
mod monitor;
mod node_set;
mod query;
mod reachability;
mod rtt;
mod run;
mod selection;
mod status;
mod tags;
pub(crate) mod version;
mod watch;
mod why;
mod xray;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Instant;

use clap::{Command, CommandFactory, Parser};
use villein::internal::log::text::escape_line;
use villein_core::go_regex::GoRegex;
use villein_core::{Contact, ranges};
use villein_daemon::rpc::protocol::Stats;
use villein_daemon::sys;
use villein_daemon::sys::Signal;

use crate::mistakes::{self, Operands, point_out};
use crate::output::shown;
use crate::rpc::{Client, RpcError, statistic};
use crate::{args, ui};
use villein_daemon::config::tag_pair;

/// All commands, sorted by name.
pub(crate) const ENTRIES: [Entry; 23] = [
    entry("agent", agent::command, agent::run_command),
    entry("demo", demo::Demo::command, demo::run),
    client::<event::Event>("event"),
    client::<force_leave::ForceLeave>("force-leave"),
    entry("health", health::Health::command, |words| {
        point_out(
            health::Health::command,
            Operands::Ignored(""),
            words,
            health::run,
        )
    }),
    entry("help", help::Help::command, help::run),
    client::<info::Info>("info"),
    client::<join::Join>("join"),
    entry("keygen", keygen::Keygen::command, |words| {
        point_out(
            keygen::Keygen::command,
            Operands::Ignored(""),
            words,
            keygen::run,
        )
    }),
    client::<keys::Keys>("keys"),
    client::<leave::Leave>("leave"),
    client::<members::Members>("members"),
    client::<monitor::Monitor>("monitor"),
    client::<query::Query>("query"),
    client::<reachability::Reachability>("reachability"),
    client::<rtt::Rtt>("rtt"),
    entry("run", run::RunArgs::command, |words| {
        point_out(
            run::RunArgs::command,
            Operands::CheckedPayload,
            words,
            run::run,
        )
    }),
    entry("status", status::StatusArgs::command, |words| {
        point_out(
            status::StatusArgs::command,
            Operands::Command,
            words,
            status::run,
        )
    }),
    client::<tags::Tags>("tags"),
    entry("version", version::Version::command, |words| {
        point_out(
            version::Version::command,
            Operands::Ignored(""),
            words,
            version::run,
        )
    }),
    entry("watch", watch::WatchArgs::command, |words| {
        point_out(
            watch::WatchArgs::command,
            Operands::Command,
            words,
            watch::run,
        )
    }),
    client::<why::Why>("why"),
    entry("xray", xray::Xray::command, xray::run),
];

/// A command: its name, clap definition and function.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) name: &'static str,
    pub(crate) table: fn() -> Command,
    pub(crate) run: EntryPoint,
}

/// Runs a command with the arguments after its name.
type EntryPoint = fn(&[OsString]) -> ExitCode;

const fn entry(name: &'static str, table: fn() -> Command, run: EntryPoint) -> Entry {
    Entry { name, table, run }
}

const fn client<T: ClientCommand>(name: &'static str) -> Entry {
    entry(name, T::command, run_client::<T>)
}

/// A command that prints a result and ends. All but `demo` and `xray` connect to a running agent.
trait ClientCommand: Parser {
    const OPERANDS: Operands = Operands::Names;

    /// Runs the command and prints its result.
    fn run(self, operands: Vec<OsString>) -> Result<(), Failure>;
}

/// Reason for an exit code other than 0. It is 1 unless noted. Messages go to stdout.
#[derive(Debug)]
enum Failure {
    /// An error message.
    Said(String),
    /// An error message about the operands, followed by the help text.
    Misused(&'static str),
    /// The flags are invalid or request no operation, so the help text is printed.
    Lost,
    /// The error has already been printed.
    Shown,
    /// The command has printed faults of the cluster: exit code 2.
    Faults,
}

impl From<String> for Failure {
    fn from(sentence: String) -> Self {
        Self::Said(sentence)
    }
}

/// Prints an error on stderr, with the hint that fits it.
fn report_error(message: &str) {
    ui::complain(escape_line(message.as_bytes()));
    mistakes::for_rpc_error(message)
        .into_iter()
        .for_each(ui::hint);
}

/// Returns the operands of `event` and `query`. `missing` is the error message if there are none.
fn name_and_payload(
    operands: Vec<OsString>,
    missing: &'static str,
) -> Result<(OsString, Option<OsString>), Failure> {
    let mut operands = operands.into_iter();
    let name = operands.next().ok_or(Failure::Misused(missing))?;
    let payload = operands.next();
    if operands.next().is_some() {
        return Err(Failure::Misused(
            "Too many command line arguments. Only a name and payload must be specified.",
        ));
    }
    Ok((name, payload))
}

/// Returns the current time, for the person who waits for a command.
#[expect(clippy::disallowed_methods, reason = "no rule depends on it")]
fn stopwatch() -> Instant {
    Instant::now()
}

/// Makes an interrupt end the process with this exit code.
fn exit_on_interrupt(code: i32) -> Result<(), String> {
    on_signal(&[Signal::Interrupt], move || std::process::exit(code))
}

/// Calls `act` in another thread whenever one of these signals arrives.
fn on_signal(signals: &[Signal], mut act: impl FnMut() + Send + 'static) -> Result<(), String> {
    sys::on_signal(signals, move |_| act())
        .map_err(|error| format!("Error handling interrupts: {error}"))
}

/// Parses the values of a flag for tags, which have the form `KEY=VALUE`. The error is a complete
/// message.
fn tag_map(tags: Vec<OsString>) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, String> {
    let pair =
        |tag: OsString| tag_pair(tag.as_encoded_bytes()).map_err(|error| format!("Error: {error}"));
    tags.into_iter().map(pair).collect()
}

/// Names an invalid regular expression on stderr, because agents do not: they close the connection,
/// or no member matches.
fn explain_pattern(flag: &str, pattern: &[u8]) {
    if let Err(error) = GoRegex::new(pattern) {
        ui::complain(shown(
            format!("Invalid regular expression in {flag}: {error}").as_bytes(),
        ));
    }
}

/// Names the invalid regular expressions of the flag `-tag`.
fn explain_tag_patterns(tags: &BTreeMap<Vec<u8>, Vec<u8>>) {
    for (key, pattern) in tags {
        explain_pattern(&format!("-tag {}", String::from_utf8_lossy(key)), pattern);
    }
}

/// Returns the agent's contact with its cluster. HashiCorp's agents and 0.2.1 do not tell it.
fn contact(stats: &Stats) -> Option<Contact> {
    let name = statistic(stats, "gossip", "contact")?;
    let mut all = Contact::ALL.iter().copied();
    all.find(|contact| contact.name().as_bytes() == name)
}

/// Warns on stderr if the agent's member list cannot be trusted. A refusal is left to the command's
/// own request, which follows.
fn warn_without_contact(client: &mut Client) -> Result<(), RpcError> {
    let contact = match client.try_stats() {
        Err(RpcError::Refused(_)) => None,
        stats => contact(&stats?),
    };
    warn_about_contact(contact);
    Ok(())
}

fn warn_about_contact(contact: Option<Contact>) {
    if contact == Some(Contact::Joining) {
        ui::warn(
            "the agent is still joining, and has reached no other member. Members may be missing",
        );
    } else if contact == Some(Contact::CutOff) {
        ui::warn(
            "the agent is cut off: no other member answers. Its member list may be out of date",
        );
    }
}

/// Prints on stderr which of the names belong to no member.
fn explain_strangers(client: &mut Client, names: &[Vec<u8>]) {
    const STRANGERS_LISTED_MAX: usize = 3;
    if !names.is_empty()
        && let Ok(members) = client.members()
    {
        let known = node_set::known(&members);
        let names = names.iter().map(Vec::as_slice);
        let strangers = Vec::from_iter(names.filter(|name| !known.contains(name)));
        if strangers.len() > STRANGERS_LISTED_MAX {
            let names = shown(&ranges::fold(strangers.into_iter()));
            return ui::complain(format!("No member has the names {names}"));
        }
        for name in strangers {
            ui::complain(format!("No member has the name '{}'", shown(name)));
        }
    }
}

/// Parses the flags of a command and runs it.
fn run_client<T: ClientCommand>(words: &[OsString]) -> ExitCode {
    point_out(T::command, T::OPERANDS, words, parse_and_run::<T>)
}

fn parse_and_run<T: ClientCommand>(words: &[OsString]) -> ExitCode {
    let parsed = args::parse::<T>(words).map_err(|error| {
        error.line().into_iter().for_each(ui::complain);
        Failure::Lost
    });
    match parsed.and_then(|(flags, operands)| flags.run(operands)) {
        Ok(()) => return ExitCode::SUCCESS,
        Err(Failure::Said(sentence)) => {
            ui::print(&sentence);
            mistakes::for_rpc_error(&sentence)
                .into_iter()
                .for_each(ui::hint);
        }
        Err(Failure::Shown) => {}
        Err(Failure::Faults) => return ExitCode::from(2),
        Err(Failure::Lost) => ui::print(crate::help::command(&T::command())),
        Err(Failure::Misused(complaint)) => {
            ui::print(complaint);
            ui::print("");
            ui::print(crate::help::command(&T::command()));
        }
    }
    ExitCode::FAILURE
}
