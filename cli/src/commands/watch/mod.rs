//! The `serf watch` command: keeps a file current with the member list.
//!
//! ```text
//!          observer thread                    publisher thread
//! agent --> observer.rs --> mailbox.rs --> publisher.rs --> check, file, command
//!           witnesses.rs                   template.rs
//!           roster.rs                      rules.rs, passing.rs, partial.rs
//!                                          schedule.rs
//! ```
//!
//! There are two threads so that a slow command does not interrupt the pings. `roster.rs` decides
//! who is listed, and `schedule.rs` when to write and run. Both are pure state machines. `target.rs`
//! runs the check, writes the file and runs the command. `rules.rs` chooses the list to install.
//!
//! The watcher is an RPC client, and no member. Its agent sends the pings for it
//! (`core/src/swim/on_demand.rs`).

mod mailbox;
mod member;
mod notices;
mod observer;
mod partial;
mod passing;
mod publisher;
mod roster;
mod rules;
mod schedule;
mod target;
mod template;
mod witnesses;

use std::ffi::OsString;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use villein_core::internal::go::duration;
use villein_core::{Level, Time};
use villein_daemon::sys::Signal;
use villein_daemon::{notify_ready, sys};

use self::mailbox::Mailbox;
use self::observer::Observer;
use self::publisher::Publisher;
use self::roster::{FirstList, Roster};
use self::target::Target;
use self::template::Renderer;
use super::check::tag::CheckTag;
use crate::client::selection::{Selection, SelectionArgs};
use crate::client::service::{log, positive, require_separator};
use crate::client::{report_error, stopwatch};
use crate::error::ErrorMessage;
use crate::rpc::RpcArgs;
use crate::{args, ui};

/// Stack for the longest chain that `template/jinja.rs` allows. Only the used part takes memory.
const STACK_BYTES: usize = 128 << 20;

/// Writes the list of the selected members to a file whenever it changes, and then runs the command
/// with the same text on its standard input. A member that has failed or left is removed only while
/// a witness answers, which is a selected member on another host. So the list stays as it is while
/// this host is cut off or its agent restarts. SIGHUP rereads the template.
///
/// The exit code is 0 after SIGTERM or Ctrl-C, and 1 if the watcher cannot work. With -once, it is 0
/// after the first list, 1 after any error, and 3 if no witness answers.
#[derive(Debug, Parser)]
#[command(about = "Keep a load balancer or host list current", long_about)]
#[command(override_usage = "serf watch [options] [-- command [args]]")]
#[command(after_help = "serf watch -tag role=web\n\
    serf watch -tag role=web -template=web.j2 -out=web.cfg -- ./reload.sh")]
pub(crate) struct WatchArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    /// Omit members that fail this check (see serf check), unless no listed member passes it
    #[arg(long, value_name = "NAME")]
    passing: Option<String>,
    /// Jinja template, in which each of 'members' has name, ip, host, port, tags and raw_tags
    /// (default: a line with name, IP address, role and tags for each member)
    #[arg(long, value_name = "FILE")]
    template: Option<OsString>,
    /// File to replace when its content changes (default: standard output)
    #[arg(long, value_name = "FILE")]
    out: Option<OsString>,
    /// Shell command that must accept the new file, $SERF_FILE, before it is installed
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// Delay before removing a member that leaves or loses its tag for -passing, and before removals
    /// resume after a start or an outage
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "10s")]
    grace: i64,
    /// Time limit for the check, for the command, and with -once for a witness to answer
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "30s")]
    timeout: i64,
    /// Handle the first list, and exit
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    rpc: RpcArgs,
}

/// Why the watcher ends without success.
enum Error {
    Fatal(ErrorMessage),
    /// With `-once`, no witness has answered in time.
    NoWitness,
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Self::Fatal(message.into())
    }
}

/// Runs the command. Errors go to standard error, so that standard output has only lists.
pub(crate) fn run(words: &[OsString]) -> ExitCode {
    let result = thread::scope(|scope| {
        let builder = thread::Builder::new().stack_size(STACK_BYTES);
        match builder.spawn_scoped(scope, || execute(words)) {
            Ok(thread) => thread.join().unwrap_or_else(|it| resume_unwind(it)),
            // The address space is limited, which must not stop an ordinary template.
            Err(_) => execute(words),
        }
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(Error::Fatal(message)) => {
            report_error(&message);
            ExitCode::FAILURE
        }
        Err(Error::NoWitness) => {
            ui::complain("Error: no witness has answered within -timeout. Nothing was written");
            ExitCode::from(3)
        }
    }
}

fn execute(words: &[OsString]) -> Result<(), Error> {
    let usage = |error: String| format!("Error: {error}. See serf watch -help");
    let (args, command) = args::parse::<WatchArgs>(words).map_err(|it| usage(it.to_string()))?;
    require_separator(words, &command).map_err(usage)?;
    let grace = u64::try_from(args.grace).map(Duration::from_nanos);
    let grace = grace.map_err(|_| usage("-grace must not be negative".into()))?;
    let timeout = positive("timeout", args.timeout).map_err(usage)?;
    let selection = Selection::new(args.selection, &args.rpc).map_err(usage)?;
    let check = args.passing.as_deref().map(CheckTag::new).transpose();
    let check = check.map_err(|error| usage(format!("-passing: {error}")))?;

    let template = args.template.map(PathBuf::from);
    let target = Target {
        file: args.out.map(PathBuf::from),
        check: args.check,
        command,
        timeout,
        checks: Default::default(),
        commands: Default::default(),
    };
    let invalid = |error: String| format!("Error: {error}");
    target.validate(template.as_deref()).map_err(invalid)?;
    let renderer = Renderer::load(template).map_err(invalid)?;
    args.rpc.validate()?;

    let first_list = if !target.is_missing() {
        FirstList::AfterGrace
    } else if args.once {
        FirstList::AtFirstAnswer
    } else {
        FirstList::AtFirstAnswerOrAfterGrace
    };
    let clock = Clock(stopwatch());
    let mailbox = Arc::new(Mailbox::default());
    listen_to_signals(Arc::clone(&mailbox))?;
    if first_list == FirstList::AfterGrace && !grace.is_zero() {
        log(
            Level::Info,
            format!("The first list follows when witnesses have answered for {grace:?}"),
        );
    }
    // Watchers on many hosts must not all choose the same witnesses.
    let seed = getrandom::u32().map_err(|error| invalid(error.to_string()))?;
    let roster = Roster::new(grace, first_list, seed as usize);
    let passing = check.clone();
    Observer::new(
        args.rpc,
        selection,
        check,
        roster,
        Arc::clone(&mailbox),
        clock,
    )
    .spawn()?;

    notify_ready();

    let publisher = Publisher::new(renderer, passing, target, mailbox, clock);
    if args.once {
        publisher.publish_once()
    } else {
        publisher.keep_current()
    }
}

fn listen_to_signals(mailbox: Arc<Mailbox>) -> Result<(), String> {
    let signals = [Signal::Interrupt, Signal::Terminate, Signal::Hangup];
    let post = move |signal| {
        mailbox.post(|mail| match signal {
            Signal::Hangup => mail.must_reload = true,
            _ => mail.must_stop = true,
        });
    };
    sys::on_signal(&signals, post).map_err(|error| format!("Error handling signals: {error}"))
}

/// The time since the watcher's start.
#[derive(Clone, Copy)]
struct Clock(Instant);

impl Clock {
    fn now(self) -> Time {
        Time::ZERO + self.0.elapsed()
    }
}

/// Returns names as ranges, for a log line.
fn folded(names: &[member::Name]) -> String {
    crate::output::lossy(&villein_core::internal::ranges::fold(
        names.iter().map(Vec::as_slice),
    ))
}
