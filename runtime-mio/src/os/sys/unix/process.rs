//! Child processes, and pipes to them that the poll loop can watch.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitStatus};

pub(crate) use mio::unix::pipe::{Receiver as Reader, Sender as Writer};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid,
};
use signal_hook::consts::{
    SIGABRT, SIGALRM, SIGBUS, SIGFPE, SIGHUP, SIGILL, SIGINT, SIGKILL, SIGPIPE, SIGQUIT, SIGSEGV,
    SIGTERM, SIGTRAP, SIGUSR1, SIGUSR2,
};

use super::descriptors;
use crate::os::threads::Watched;

/// The program that runs command lines.
pub(crate) const SHELL: &str = "/bin/sh";

/// Returns the command that runs a line in the shell.
pub(crate) fn shell(line: &str) -> Command {
    let mut command = Command::new(SHELL);
    command.arg("-c").arg(line);
    command
}

/// Returns the shell's text for the value of a variable.
pub fn shell_variable(name: &str) -> String {
    format!("${name}")
}

/// Returns the shell's command that sets a variable for later commands.
pub fn shell_assignment(name: &str, value: &str) -> String {
    format!("export {name}={value}")
}

/// Gives a child its own process group, so that it does not get the terminal's Ctrl-C.
pub fn detach(command: &mut Command) -> &mut Command {
    command.process_group(0)
}

/// Returns a pipe to a child: our end, which does not block, and the child's.
pub(crate) fn pipe_to_child() -> io::Result<(Writer, File)> {
    let (theirs, ours) = io::pipe()?;
    let ours = Writer::from(OwnedFd::from(ours));
    ours.set_nonblocking(true)?;
    Ok((ours, OwnedFd::from(theirs).into()))
}

/// Returns a pipe from a child: our end, which does not block, and the child's.
pub(crate) fn pipe_from_child() -> io::Result<(Reader, File)> {
    let (ours, theirs) = io::pipe()?;
    let ours = Reader::from(OwnedFd::from(ours));
    ours.set_nonblocking(true)?;
    Ok((ours, OwnedFd::from(theirs).into()))
}

/// Lets another thread kill a process while [`run`] waits for it. It has the process id only until
/// the process is reaped, because the system may reuse the id then.
#[derive(Default)]
pub(crate) struct Killer(Watched<Option<Pid>>);

impl Killer {
    /// Kills the process and its group. Returns whether that worked, or `None` if it does not run.
    pub(crate) fn kill(&self) -> Option<bool> {
        let guard = self.0.lock();
        let process = (*guard)?;
        // The process may have left its group, so both are killed. Neither works if it runs with
        // other privileges.
        let group = kill_process_group(process, Signal::KILL).is_ok();
        Some(kill_process(process, Signal::KILL).is_ok() || group)
    }
}

/// Starts a process with this input and waits for its end. With a `killer`, it gets its own process
/// group.
#[expect(clippy::disallowed_methods, reason = "its callers say why")]
pub(crate) fn run(
    mut command: Command,
    input: File,
    killer: Option<&Killer>,
) -> io::Result<ExitStatus> {
    if killer.is_some() {
        detach(&mut command);
    }
    let newest = input.as_raw_fd();
    let child = descriptors::spawn(command.stdin(input), newest);
    // Closes our copies of the child's pipe ends. Otherwise its output would never end.
    drop(command);
    let mut child = child?;
    if let Some(Killer(process)) = killer {
        let pid = Pid::from_child(&child);
        *process.lock() = Some(pid);
        // `NOWAIT` leaves the process unreaped, so its id stays valid.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        while let Err(Errno::INTR) = waitid(WaitId::Pid(pid), options) {}
        *process.lock() = None;
    }
    child.wait()
}

/// Returns the exit status worded as in Go.
pub(crate) fn status_text(status: ExitStatus) -> String {
    let Some(signal) = status.signal() else {
        return format!("exit status {}", status.code().unwrap_or_default());
    };
    let dumped = if status.core_dumped() {
        " (core dumped)"
    } else {
        ""
    };
    match SIGNALS.iter().find(|(number, _)| *number == signal) {
        Some((_, name)) => format!("signal: {name}{dumped}"),
        None => format!("signal: signal {signal}{dumped}"),
    }
}

/// Go's names of the signals that end a process.
const SIGNALS: [(i32, &str); 15] = [
    (SIGHUP, "hangup"),
    (SIGINT, "interrupt"),
    (SIGQUIT, "quit"),
    (SIGILL, "illegal instruction"),
    (SIGTRAP, "trace/breakpoint trap"),
    (SIGABRT, "aborted"),
    (SIGBUS, "bus error"),
    (SIGFPE, "floating point exception"),
    (SIGKILL, "killed"),
    (SIGUSR1, "user defined signal 1"),
    (SIGSEGV, "segmentation fault"),
    (SIGUSR2, "user defined signal 2"),
    (SIGPIPE, "broken pipe"),
    (SIGALRM, "alarm clock"),
    (SIGTERM, "terminated"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_is_told_in_gos_words() {
        for (raw, text) in [
            (3 << 8, "exit status 3"),
            (9, "signal: killed"),
            (11 | 0x80, "signal: segmentation fault (core dumped)"),
        ] {
            assert_eq!(status_text(ExitStatus::from_raw(raw)), text);
        }
    }
}
