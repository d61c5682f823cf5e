//! If `serf` is process 1 of a container, runs the agent as its child and acts as a minimal init.
//!
//! Process 1 becomes the parent of each process whose own parent has ended, and has to reap it when
//! it ends (pid_namespaces(7)). Event handlers that start something in the background would
//! otherwise fill the process table.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::thread;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, wait};
use signal_hook::consts::{SIGABRT, SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::Signals;

/// If this is process 1, runs the same command line in a child, and returns its exit code. Returns
/// `None` if the caller must run the command itself.
#[expect(clippy::disallowed_methods, reason = "this process only waits")]
pub fn run_below() -> Option<ExitCode> {
    if std::process::id() != 1 {
        return None;
    }
    // SIGCHLD is listened to because the system keeps no exit codes if it is ignored.
    let mut signals = Signals::new([
        SIGABRT, SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2,
    ])
    .ok()?;
    let mut words = std::env::args_os();
    let mut command = Command::new(std::env::current_exe().ok()?);
    command.arg0(words.next()?).args(words);
    // In a process group of its own, the agent gets Ctrl-C once, from this process, and not from
    // the terminal too.
    let agent = Pid::from_child(&command.process_group(0).spawn().ok()?);
    thread::spawn(move || {
        for signal in signals
            .forever()
            .filter(|signal| *signal != SIGCHLD)
            .filter_map(Signal::from_named_raw)
        {
            // Fails only if the agent has just ended.
            let _ = kill_process(agent, signal);
        }
    });
    loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((ended, status))) if ended == agent => return Some(exit_code(status)),
            Ok(_) | Err(Errno::INTR) => {}
            Err(_) => return Some(ExitCode::FAILURE),
        }
    }
}

/// Returns the exit code that a shell shows for this end.
fn exit_code(status: WaitStatus) -> ExitCode {
    let code = status
        .exit_status()
        .or_else(|| Some(128 + status.terminating_signal()?));
    code.and_then(|code| u8::try_from(code).ok())
        .map_or(ExitCode::FAILURE, ExitCode::from)
}
