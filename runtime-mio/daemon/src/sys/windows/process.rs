//! Child processes, and pipes to them that the poll loop can watch.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::windows::io::{AsRawHandle as _, OwnedHandle};
use std::os::windows::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitStatus};

pub(crate) use mio::windows::{NamedPipe as Reader, NamedPipe as Writer};
use win32job::{ExtendedLimitInfo, Job};

use crate::sys::Ending;
use villein::internal::os::threads::Watched;

pub(crate) const SHELL: &str = "cmd";

/// With `/S`, `cmd` removes the outer quotes and takes the line as it is.
pub(crate) fn shell(line: &str) -> Command {
    let mut command = Command::new(SHELL);
    command.raw_arg(format!("/S /C \"{line}\""));
    command
}

/// Returns the shell's text for the value of a variable.
pub fn shell_variable(name: &str) -> String {
    format!("%{name}%")
}

/// Returns the shell's command that sets a variable for later commands.
pub fn shell_assignment(name: &str, value: &str) -> String {
    format!("set {name}={value}")
}

/// Gives a child its own process group, so that it does not get the console's Ctrl-C.
pub fn detach(command: &mut Command) -> &mut Command {
    const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;
    command.creation_flags(CREATE_NEW_PROCESS_GROUP)
}

pub(crate) fn pipe_to_child() -> io::Result<(Writer, File)> {
    pipe_from_child()
}

/// Returns a pipe to a child whose writes block: our end and the child's.
pub(crate) fn blocking_pipe_to_child() -> io::Result<(io::PipeWriter, File)> {
    let (theirs, ours) = io::pipe()?;
    Ok((ours, OwnedHandle::from(theirs).into()))
}

/// Anonymous pipes cannot be polled, so the pipe has a random name. It has one instance: if another
/// program connects first, opening it fails.
#[expect(clippy::disallowed_methods, reason = "a pipe needs no disk")]
pub(crate) fn pipe_from_child() -> io::Result<(Reader, File)> {
    let number = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
    let name = format!(r"\\.\pipe\villein-{number:x}");
    let ours = Reader::new(&name)?;
    let theirs = OpenOptions::new().read(true).write(true).open(name)?;
    Ok((ours, theirs))
}

/// Returns a second handle for a child's end of a pipe.
pub(crate) fn duplicate(end: &File) -> io::Result<File> {
    end.try_clone()
}

/// Does nothing: the pipes of handlers close with the agent.
pub(crate) fn drain_after_exit(_: Reader) -> io::Result<()> {
    Ok(())
}

/// Fails, because no other process can take the pipe.
pub(crate) fn drain_in_background(_: Reader) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) const fn feed_after_exit(input: Writer) -> io::Result<Writer> {
    Ok(input)
}

/// Holds the job with the process and its children. Closing the job ends them.
#[derive(Default)]
pub(crate) struct Killer(Watched<Option<Job>>);

impl Killer {
    /// Ends the job at once, because there is no SIGTERM.
    pub(crate) fn terminate(&self) -> Option<bool> {
        self.0.lock().take().map(|_| true)
    }

    pub(crate) fn kill(&self) {
        self.terminate();
    }
}

/// No handler survives its agent.
pub(crate) const fn has_group(_leader: u32) -> bool {
    false
}

pub(crate) const fn end_group(_leader: u32, _: Ending) -> bool {
    false
}

#[expect(clippy::disallowed_methods, reason = "its callers say why")]
pub(crate) fn run(
    mut command: Command,
    input: File,
    killer: Option<&Killer>,
    on_start: impl FnOnce(u32),
) -> io::Result<ExitStatus> {
    let child = command.stdin(input).spawn();
    // Closes our copies of the child's pipe ends. Otherwise its output would never end.
    drop(command);
    let mut child = child?;
    on_start(child.id());
    let Some(Killer(slot)) = killer else {
        return child.wait();
    };
    let job = Job::create_with_limit_info(ExtendedLimitInfo::new().limit_kill_on_job_close())
        .and_then(|job| {
            job.assign_process(child.as_raw_handle() as isize)
                .map(|()| job)
        });
    match job {
        Ok(job) => *slot.lock() = Some(job),
        // A process that has ended cannot join a job. One that runs must not outlast its limit.
        Err(error) => {
            let ended = child.try_wait()?;
            return ended.ok_or_else(|| child.kill().err().unwrap_or_else(|| error.into()));
        }
    }
    let status = child.wait();
    let Some(job) = slot.lock().take() else {
        // The exit code after the end of a job is 0. Go gives a killed process 1.
        return Ok(ExitStatus::from_raw(1));
    };
    // Background processes run on, as on Unix.
    let _ = job.set_extended_limit_info(&ExtendedLimitInfo::new());
    status
}

pub(crate) fn status_text(status: ExitStatus) -> String {
    match status.code().unwrap_or_default() {
        code @ 0..0x1_0000 => format!("exit status {code}"),
        code => format!("exit status {code:#x}"),
    }
}
