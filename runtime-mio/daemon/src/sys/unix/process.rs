//! Child processes, and pipes to them that the poll loop can watch.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

pub(crate) use mio::unix::pipe::{Receiver as Reader, Sender as Writer};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, getpgid, kill_process, kill_process_group,
    test_kill_process_group, waitid,
};
use signal_hook::consts::{
    SIGABRT, SIGALRM, SIGBUS, SIGFPE, SIGHUP, SIGILL, SIGINT, SIGKILL, SIGPIPE, SIGQUIT, SIGSEGV,
    SIGTERM, SIGTRAP, SIGUSR1, SIGUSR2,
};
use villein_core::internal::phrases::{Killed, Signal as Named};

use super::descriptors;
use crate::sys::Ending;
use villein::internal::os::threads::{self, Watched};

/// The program that runs command lines.
pub(crate) const SHELL: &str = "/bin/sh";

/// Interval of the checks on a stopped process or a terminated group, for which there is no
/// blocking system call.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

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
    let (theirs, ours) = descriptors::retry_with_raised_limit(io::pipe)?;
    let ours = Writer::from(OwnedFd::from(ours));
    ours.set_nonblocking(true)?;
    Ok((ours, OwnedFd::from(theirs).into()))
}

/// Returns a pipe to a child whose writes block: our end and the child's.
pub(crate) fn blocking_pipe_to_child() -> io::Result<(io::PipeWriter, File)> {
    let (theirs, ours) = io::pipe()?;
    Ok((ours, OwnedFd::from(theirs).into()))
}

/// Returns a pipe from a child: our end, which does not block, and the child's.
pub(crate) fn pipe_from_child() -> io::Result<(Reader, File)> {
    let (ours, theirs) = descriptors::retry_with_raised_limit(io::pipe)?;
    let ours = Reader::from(OwnedFd::from(ours));
    ours.set_nonblocking(true)?;
    Ok((ours, OwnedFd::from(theirs).into()))
}

/// Returns a second handle for a child's end of a pipe.
pub(crate) fn duplicate(end: &File) -> io::Result<File> {
    descriptors::retry_with_raised_limit(|| end.try_clone())
}

/// Discards the rest of a child's output in a process that outlives this one. Otherwise the child
/// would die of SIGPIPE.
pub(crate) fn drain_after_exit(output: Reader) -> io::Result<()> {
    output.set_nonblocking(false)?;
    spawn_cat(OwnedFd::from(output).into(), Stdio::null())
}

/// Returns a pipe whose content a `cat` process, which outlives this one, copies to a child's
/// input.
pub(crate) fn feed_after_exit(input: Writer) -> io::Result<Writer> {
    input.set_nonblocking(false)?;
    let (ours, theirs) = pipe_to_child()?;
    spawn_cat(theirs.into(), OwnedFd::from(input).into())?;
    Ok(ours)
}

#[expect(clippy::disallowed_methods, reason = "runs only at the end")]
fn spawn_cat(from: Stdio, to: Stdio) -> io::Result<()> {
    cat(from, to).spawn().map(drop)
}

/// Does the same as [`drain_after_exit`] while the agent goes on. A thread starts the process and reaps it.
#[expect(clippy::disallowed_methods, reason = "runs in this new thread")]
pub(crate) fn drain_in_background(output: Reader) -> io::Result<()> {
    const STACK_BYTES: usize = 128 << 10;
    output.set_nonblocking(false)?;
    let mut output = File::from(OwnedFd::from(output));
    let drain = move || {
        let child = output
            .try_clone()
            .and_then(|it| cat(it.into(), Stdio::null()).spawn());
        match child {
            Ok(mut child) => {
                drop(output);
                _ = child.wait();
            }
            // The limit on processes is reached. Closing the pipe would kill the writer.
            Err(_) => _ = io::copy(&mut output, &mut io::sink()),
        }
    };
    threads::spawn("drain", STACK_BYTES, drain).map(drop)
}

fn cat(from: Stdio, to: Stdio) -> Command {
    let mut cat = shell("exec cat");
    cat.stdin(from).stdout(to).stderr(Stdio::null());
    detach(cat.current_dir("/"));
    cat
}

/// Lets another thread end a process and its group while [`run`] waits for them.
#[derive(Default)]
pub(crate) struct Killer(Watched<Victim>);

#[derive(Default)]
struct Victim {
    /// Set only until the process is reaped, because the system may reuse the id then.
    process: Option<Pid>,
    /// The group, from SIGTERM until it is empty or killed.
    terminated: Option<Pid>,
}

impl Killer {
    /// Sends SIGTERM. Returns whether that worked, or `None` if the process does not run.
    pub(crate) fn terminate(&self) -> Option<bool> {
        let mut victim = self.0.lock();
        let process = victim.process?;
        // It may have ended in time while this process was frozen.
        if has_ended(process, WaitIdOptions::NOHANG) {
            return None;
        }
        victim.terminated = terminate(process).then_some(process);
        Some(victim.terminated.is_some())
    }

    /// Kills what [`Self::terminate`] has left running.
    pub(crate) fn kill(&self) {
        let mut victim = self.0.lock();
        if let Some(group) = victim.terminated.take() {
            let _ = kill_process_group(group, Signal::KILL);
        }
        if let Some(process) = victim.process {
            let _ = kill_process(process, Signal::KILL);
        }
    }

    /// Waits for the rest of a terminated group, because `sh -c` dies at once while the script that
    /// it has started may be cleaning up. The id of a group is not reused while it has members.
    #[expect(clippy::disallowed_methods, reason = "runs in the thread of a script")]
    fn wait_for_group(&self) {
        let has_members = |group| test_kill_process_group(group).is_ok();
        while self.0.lock().terminated.is_some_and(has_members) {
            std::thread::sleep(POLL_INTERVAL);
        }
        self.0.lock().terminated = None;
    }
}

/// Waits until a child ends or stops, unless `options` has `NOHANG`. The child is not reaped, so its
/// id stays valid.
///
/// Returns `false` if it runs or is stopped, or if a signal has interrupted the wait. Any other error
/// means that there is no such child any more.
fn has_ended(child: Pid, options: WaitIdOptions) -> bool {
    // macOS reports a stopped child even without `STOPPED`. With it, all systems behave alike.
    let options = options | WaitIdOptions::EXITED | WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT;
    match waitid(WaitId::Pid(child), options) {
        Ok(status) => status.is_some_and(|status| !status.stopped()),
        Err(error) => error != Errno::INTR,
    }
}

/// Sends SIGTERM as [`signal`] does, and returns whether that worked.
fn terminate(process: Pid) -> bool {
    let is_sent = signal(process, Signal::TERM);
    // Resume the process in case it is stopped, so that it can handle SIGTERM.
    signal(process, Signal::CONT);
    is_sent
}

/// Signals a process's group, and the process if it has left that. Neither works if they run with
/// other privileges.
fn signal(process: Pid, signal: Signal) -> bool {
    let has_left = getpgid(Some(process)) != Ok(process);
    let group = kill_process_group(process, signal).is_ok();
    (has_left && kill_process(process, signal).is_ok()) || group
}

/// Returns the group that a process leads. No handler has the pid 1, and as a group it means all
/// processes.
fn group_of(leader: u32) -> Option<Pid> {
    Pid::from_raw(leader.try_into().ok()?).filter(|leader| !leader.is_init())
}

/// Returns `true` while the group of a process that is not our child has members.
pub(crate) fn has_group(leader: u32) -> bool {
    group_of(leader).is_some_and(|group| test_kill_process_group(group).is_ok())
}

/// Signals a process that is not our child, and its group. Returns `true` if that has worked.
pub(crate) fn end_group(leader: u32, ending: Ending) -> bool {
    let Some(leader) = group_of(leader) else {
        return false;
    };
    match ending {
        Ending::Terminate => terminate(leader),
        Ending::Kill => signal(leader, Signal::KILL),
    }
}

/// Starts a process with this input, passes its pid to `on_start`, and waits for its end. With a
/// `killer`, it gets its own process group.
#[expect(clippy::disallowed_methods, reason = "its callers say why")]
pub(crate) fn run(
    mut command: Command,
    input: File,
    killer: Option<&Killer>,
    on_start: impl FnOnce(u32),
) -> io::Result<ExitStatus> {
    if killer.is_some() {
        detach(&mut command);
    }
    // The number of a descriptor that was just opened tells roughly how many are open.
    let newest_fd = input.as_raw_fd();
    let child = descriptors::spawn(command.stdin(input), newest_fd);
    // Closes our copies of the child's pipe ends. Otherwise its output would never end.
    drop(command);
    let mut child = child?;
    on_start(child.id());
    let Some(killer) = killer else {
        return child.wait();
    };
    let pid = Pid::from_child(&child);
    killer.0.lock().process = Some(pid);
    while !has_ended(pid, WaitIdOptions::empty()) {
        std::thread::sleep(POLL_INTERVAL);
    }
    killer.0.lock().process = None;
    let status = child.wait();
    killer.wait_for_group();
    status
}

/// Returns the exit status worded as in Go.
pub(crate) fn status_text(status: ExitStatus) -> String {
    let Some(number) = status.signal() else {
        return format!("exit status {}", status.code().unwrap_or_default());
    };
    let killed = Killed {
        signal: named_signal(number),
        has_dumped_core: status.core_dumped(),
    };
    killed.to_string()
}

const fn named_signal(number: i32) -> Named {
    match number {
        SIGHUP => Named::Hangup,
        SIGINT => Named::Interrupt,
        SIGQUIT => Named::Quit,
        SIGILL => Named::IllegalInstruction,
        SIGTRAP => Named::Trap,
        SIGABRT => Named::Abort,
        SIGBUS => Named::BusError,
        SIGFPE => Named::FloatingPoint,
        SIGKILL => Named::Kill,
        SIGUSR1 => Named::User1,
        SIGSEGV => Named::SegmentationFault,
        SIGUSR2 => Named::User2,
        SIGPIPE => Named::BrokenPipe,
        SIGALRM => Named::Alarm,
        SIGTERM => Named::Terminate,
        _ => Named::Other(number),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "a test may wait")]
    fn a_process_that_has_ended_is_not_terminated() {
        let mut child = detach(&mut shell("true")).spawn().expect("it starts");
        let (killer, pid) = (Killer::default(), Pid::from_child(&child));
        killer.0.lock().process = Some(pid);
        while !has_ended(pid, WaitIdOptions::empty()) {}
        assert_eq!(killer.terminate(), None);
        assert!(child.wait().expect("it has ended").success());
    }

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

    #[test]
    fn a_stopped_process_is_terminated() {
        let killer = std::sync::Arc::new(Killer::default());
        let (_writer, input) = pipe_to_child().expect("a pipe");
        let (theirs, (sender, ended)) = (killer.clone(), std::sync::mpsc::sync_channel(1));
        std::thread::spawn(move || {
            sender.send(run(shell("kill -STOP $$"), input, Some(&theirs), drop))
        });
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
        let is_stopped = |pid| matches!(waitid(WaitId::Pid(pid), options), Ok(Some(_)));
        villein_testing::wait_until(|| killer.0.lock().process.is_some_and(is_stopped));
        assert_eq!(killer.terminate(), Some(true));
        let status = ended.iter().next().expect("a result").expect("it has run");
        assert_eq!(status.signal(), Some(SIGTERM));
    }
}
