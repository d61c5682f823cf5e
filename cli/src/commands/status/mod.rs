//! The `serf status` command. `view.rs` asks the agent, `print.rs` formats its answer, `layout.rs`
//! fits that to a terminal, and `screen.rs` shows one answer after the other.

mod layout;
mod print;
mod screen;
mod view;

use std::ffi::OsString;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use clap::Parser;
use villein_core::internal::ranges::fold;

use self::print::Printer;
use self::screen::Screen;
use self::view::{Poller, View};
use super::members::STATUSES;
use crate::client::explain::warn_about_contact;
use crate::client::selection::{Selection, SelectionArgs};
use crate::client::{exit_on_interrupt, report_error, stopwatch};
use crate::error::ErrorMessage;
use crate::output::{self, shown};
use crate::rpc::{Client, RpcArgs};
use crate::{args, ui};

/// Shows each member with its address, its status and since when it has had that, its release, its
/// tags, and the reason of a failure. Members that have left since this agent started are included. The last line sums up
/// the statuses, the releases and this agent's contact with its cluster.
///
/// The release is a version of Villein, or serf for HashiCorp's. A dash
/// means unknown. The exit code is 0 even if members have failed or none matches: to check the
/// cluster in a script, use serf health.
#[derive(Debug, Parser)]
#[command(
    about = "Shows who is up or down, since when, and on which release",
    long_about
)]
#[command(override_usage = "serf status [options]")]
#[command(after_help = "serf status\nserf status -status=failed\n\
                        serf status -watch -node='web[01-30]'\n\
                        serf status -tag role=web -format=ip")]
pub(crate) struct StatusArgs {
    /// Output format: text, json, or ip for the IP address of each live member
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    format: String,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Select only members with one of these statuses: alive, leaving, left or failed
    #[arg(long, value_name = "LIST")]
    status: Option<String>,
    /// Keep the table current until Ctrl-C. Into a pipe, print it again after each change
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    rpc: RpcArgs,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Text,
    Json,
    Ip,
}

/// The shortest time between two requests of a watch.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the command. Errors go to standard error, so that a script never takes one for an address.
pub(crate) fn run(words: &[OsString]) -> ExitCode {
    match execute(words) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report_error(&error);
            ExitCode::FAILURE
        }
    }
}

fn execute(words: &[OsString]) -> Result<(), ErrorMessage> {
    let usage = |error| ErrorMessage::from(format!("Error: {error}. See serf help status"));
    let (args, operands) = args::parse::<StatusArgs>(words).map_err(|it| usage(it.to_string()))?;
    if let Some(word) = operands.first() {
        let word = word.display();
        return Err(usage(format!(
            "unexpected argument '{word}': select members with -node"
        )));
    }
    let format = match args.format.as_str() {
        "text" => Format::Text,
        "json" => Format::Json,
        "ip" => Format::Ip,
        other => {
            return Err(usage(format!(
                "invalid -format '{other}': use text, json or ip"
            )));
        }
    };
    // Scripts connect to these addresses.
    let default_status = (format == Format::Ip).then_some("alive");
    let statuses = statuses(args.status.as_deref().or(default_status)).map_err(usage)?;
    let selection = Selection::new(args.selection, &args.rpc).map_err(usage)?;
    let mut poller = Poller::new(selection, statuses, format != Format::Ip);
    let mut client = Client::connect(&args.rpc)?;
    let view = poller.settled(&mut client)?;
    warn_about_selection(&view);
    if args.watch {
        exit_on_interrupt(0)?;
        watch(&args.rpc, client, poller, view, format);
        return Ok(());
    }
    if view.is_partial {
        ui::warn(
            "not all members could be asked for their release in time. Select fewer, or use -watch",
        );
    }
    if format != Format::Text {
        warn_about_contact(view.contact);
    }
    match format {
        Format::Text => ui::print_exact(Printer::new().table(&view, None)),
        Format::Json => output::show_json(&print::json(&view))?,
        Format::Ip => print::ips(&view).for_each(ui::print),
    }
    Ok(())
}

fn warn_about_selection(view: &View) {
    if !view.unknown.is_empty() {
        let names = shown(&fold(view.unknown.iter().map(Vec::as_slice)));
        ui::warn(format!("not in the member list: {names}"));
    }
    for key in &view.unknown_keys {
        ui::warn(format!("no member has the tag '{}'", shown(key)));
    }
}

/// Parses the value of `-status`.
fn statuses(list: Option<&str>) -> Result<Vec<&'static str>, String> {
    let Some(list) = list else {
        return Ok(Vec::new());
    };
    let parse = |word: &str| {
        let mut known = STATUSES.into_iter();
        let status = known.find(|it| it.eq_ignore_ascii_case(word.trim()));
        status.ok_or_else(|| format!("invalid -status '{word}': use {}", STATUSES.join(", ")))
    };
    list.split([',', '|']).map(parse).collect()
}

/// Prints the view again and again, as long as it can. It reconnects if the agent is lost, because the
/// maintenance that is being watched may restart this agent too.
fn watch(rpc: &RpcArgs, client: Client, mut poller: Poller, first: View, format: Format) {
    let mut screen = Screen::new(format);
    screen.show(Ok(first));
    let mut client = Some(client);
    let mut pause = WATCH_INTERVAL;
    while !ui::has_lost_output() {
        #[expect(
            clippy::disallowed_methods,
            reason = "the screen is redrawn at intervals"
        )]
        thread::sleep(pause);
        let began = stopwatch();
        let view = match &mut client {
            Some(client) => poller.fetch(client),
            None => match Client::connect(rpc) {
                Ok(new) => poller.settled(client.insert(new)),
                Err(error) => Err(error.into()),
            },
        };
        // Pause ten times as long as the request took, within limits, so that listing a large
        // cluster does not keep the agent busy.
        let busy = (stopwatch() - began) * 10;
        pause = busy.clamp(WATCH_INTERVAL, 4 * WATCH_INTERVAL);
        if view.is_err() {
            client = None;
        }
        screen.show(view.map_err(|error| error.text));
    }
}
