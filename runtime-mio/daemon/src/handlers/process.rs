//! One execution of an event handler script: its process, its timeout and its result.
//!
//! Starting a process and waiting for it can block, so each [`Script`] has a thread for both. The
//! poll loop serves its pipes (`pipes.rs`) and its [`Timeout`]. A script goes through these states:
//!
//! 1. The thread is starting the process. It reports the process id in [`Launch`].
//! 2. The process runs. At its time limit it gets SIGTERM, and later SIGKILL.
//! 3. The process has exited, but processes that it has started may still write to its output.
//! 4. All pipes are closed, or [`LATE_OUTPUT_MAX`] has passed. The script is now [`Ended`], and
//!    `left_open.rs` takes over any pipe that is still open.
//!
//! Ctrl-C in the agent's terminal also reaches a script that has no timeout.

use std::io;
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::Duration;

use mio::{Registry, Waker};
use villein::internal::log::Logger;
use villein::internal::os::errors::os_error;
use villein::internal::os::shortage::Shortage;
use villein::internal::os::threads::{self, Watched};
use villein_core::Time;
use villein_core::internal::go::duration::GoDuration;
use villein_core::internal::limits::HANDLER_KILL_DELAY;

use crate::deadline::earliest;
use crate::handlers::event_script::ARGV;
use crate::handlers::exit_codes::ExitCodes;
use crate::handlers::identity::ProcessId;
use crate::handlers::invocation::{Environment, RUN_VARIABLES};
use crate::handlers::pipes::{Capture, InputPipe, OutputPipe, Tail};
use crate::handlers::script_file;
use crate::limits::{LATE_OUTPUT_MAX, SCRIPT_OUTPUT_BYTES_MAX};
use crate::sys::process::{self, Killer, SHELL, status_text};

/// Stack size of the thread that starts and waits for the process.
pub(crate) const STACK_BYTES: usize = 128 << 10;

/// Delay before the next attempt to kill a process that has not started yet.
const KILL_AGAIN: Duration = Duration::from_millis(100);

/// Time for which a stop waits for a process that is being started.
const LAUNCH_WAIT: Duration = Duration::from_millis(500);

/// Variables that systemd sets for the agent's status reports (sd_notify(3),
/// sd_watchdog_enabled(3)). Scripts must not inherit them. A container runtime that inherits
/// `NOTIFY_SOCKET` waits until its container reports that it is ready.
pub(crate) const SUPERVISOR_VARIABLES: [&str; 3] =
    ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// Running time after which a script is logged as slow.
pub(crate) const SLOW: Duration = Duration::from_secs(1);

/// Number of pipe ids that each script takes: for its input, its output and its errors.
pub(super) const PIPES_PER_SCRIPT: u64 = 3;

/// What to run, and how.
pub(super) struct Job {
    pub(super) line: String,
    pub(super) environment: Environment,
    pub(super) input: Box<[u8]>,
    /// The first of its [`PIPES_PER_SCRIPT`] ids.
    pub(super) first_pipe: u64,
    /// Set to keep standard error apart from standard output.
    pub(super) separates_errors: bool,
    /// Maximum running time. With a limit, the process gets its own process group, so that all of
    /// it can be ended.
    pub(super) limit: Option<Duration>,
    /// Where the process leaves its exit code for the next agent.
    pub(super) exit_codes: Option<ExitCodes>,
}

/// A running script.
pub(crate) struct Script {
    /// Command line from the configuration.
    pub(crate) line: String,
    pub(crate) started: Time,
    /// `true` once [`Self::turns_slow`] has returned `true`.
    is_slow: bool,
    /// `None` once all input is written. Closing the pipe tells the script so.
    input: Option<InputPipe>,
    output: Capture,
    /// Standard error, if it is kept apart from the output.
    errors: Option<Capture>,
    /// Receives the end of the process from the thread.
    ended: Receiver<ProcessEnd>,
    killer: Arc<Killer>,
    launch: Arc<Watched<Launch>>,
    /// `true` once [`Self::has_just_started`] has returned `true`.
    has_started: bool,
    /// The process, once [`Self::identify`] has found it.
    pub(super) process: Option<ProcessId>,
    /// Maximum running time; `None` for no limit.
    limit: Option<Duration>,
    timeout: Timeout,
    /// `None` while the process runs.
    exit: Option<Exit>,
}

/// How far the enforcement of a script's time limit has got.
#[derive(Clone, Copy)]
enum Timeout {
    /// There is no limit, or the process cannot be signalled.
    Never,
    TerminateAt(Time),
    /// The process has got SIGTERM.
    KillAt(Time),
    Killed,
}

impl Timeout {
    const fn next_signal_at(self) -> Option<Time> {
        match self {
            Self::TerminateAt(at) | Self::KillAt(at) => Some(at),
            Self::Never | Self::Killed => None,
        }
    }
}

/// What the thread of a script reports about the start of its process.
#[derive(Default)]
struct Launch {
    has_started: bool,
    process: Option<ProcessId>,
}

/// What the thread of a script reports about the end of its process.
struct ProcessEnd {
    status: io::Result<ExitStatus>,
    /// Probable cause of a failure: a file with Windows line ends in the command line.
    hint: Option<String>,
}

/// The end of a process, and when the loop has learnt of it.
pub(crate) struct Exit {
    end: ProcessEnd,
    at: Time,
}

/// A finished script.
pub(crate) struct Ended {
    /// Running time of the process.
    pub(crate) took: Duration,
    /// Reason of a failure, worded as in Go; `None` on success.
    pub(crate) problem: Option<String>,
    /// Probable cause of the failure.
    pub(crate) hint: Option<String>,
    /// The exit code, if the process exited by itself.
    pub(crate) code: Option<i32>,
    /// `true` if it was ended because of its limit.
    pub(crate) is_timeout: bool,
    /// Stdout, and stderr unless that is kept apart.
    pub(crate) output: Tail,
    pub(crate) errors: Option<Tail>,
    /// The output pipes that background processes of the script still hold.
    pub(crate) left_open: Vec<OutputPipe>,
}

impl Script {
    /// Starts a script. Its thread wakes the poll loop when the process has started, and when it has
    /// ended.
    ///
    /// # Errors
    /// Returns an error if no pipe or thread can be created, or if the line names no program.
    pub(super) fn start(
        job: Job,
        now: Time,
        registry: &Registry,
        waker: &Arc<Waker>,
    ) -> io::Result<Self> {
        let Job {
            line,
            limit,
            exit_codes,
            ..
        } = job;
        let [input_id, output_id, errors_id] = [0, 1, 2].map(|offset| job.first_pipe + offset);
        let capture = |id, reader| {
            let pipe = OutputPipe::new(id, reader, registry)?;
            io::Result::Ok(Capture::new(pipe, SCRIPT_OUTPUT_BYTES_MAX))
        };
        let (writer, mut stdin) = process::pipe_to_child()?;
        let (reader, stdout) = process::pipe_from_child()?;
        let mut command = command_of(&line)?;
        if exit_codes.is_some() {
            command = ExitCodes::command_of(&line);
        }
        set_environment(&mut command, job.environment);
        let mut errors = None;
        if job.separates_errors {
            let (reader, stderr) = process::pipe_from_child()?;
            errors = Some(capture(errors_id, reader)?);
            command.stderr(stderr);
        } else {
            command.stderr(process::duplicate(&stdout)?);
        }
        command.stdout(stdout);
        let output = capture(output_id, reader)?;
        let mut input = Some(InputPipe::new(input_id, writer, job.input, registry)?);
        // Most input fits into the pipe. Then it is there before the script looks for it, for
        // example with `read -t 0`, and the script receives it even if the agent shuts down now.
        write_input(&mut input);
        // The rest of a longer input would end with the agent, and the script could not tell.
        if let Some(file) = input.as_ref().and_then(InputPipe::to_file) {
            (input, stdin) = (None, file);
        }

        let (sender, ended) = sync_channel(1);
        let waker = Arc::clone(waker);
        let killer = Arc::<Killer>::default();
        let if_limited = limit.map(|_| Arc::clone(&killer));
        let words = line.trim_prefix(ARGV).to_owned();
        let launch = Arc::<Watched<Launch>>::default();
        let launched = Arc::clone(&launch);
        #[expect(clippy::disallowed_methods, reason = "runs in this new thread")]
        threads::spawn("script", STACK_BYTES, move || {
            if let Some(file) = exit_codes {
                file.attach(&mut command);
            }
            let status = process::run(command, stdin, if_limited.as_deref(), |pid| {
                let process = ProcessId::of(pid);
                *launched.lock() = Launch {
                    has_started: true,
                    process,
                };
                launched.notify();
                let _ = waker.wake();
            });
            // The receiver is gone if the agent has shut down.
            let _ = sender.send(ProcessEnd::new(status, &words));
            let _ = waker.wake();
        })?;
        Ok(Self {
            line,
            started: now,
            is_slow: false,
            input,
            output,
            errors,
            ended,
            killer,
            launch,
            has_started: false,
            process: None,
            limit,
            timeout: limit.map_or(Timeout::Never, |limit| Timeout::TerminateAt(now + limit)),
            exit: None,
        })
    }

    /// Returns `true` once, when the process has started.
    pub(super) fn has_just_started(&mut self) -> bool {
        if self.has_started {
            return false;
        }
        self.has_started = self.launch.lock().has_started;
        self.has_started
    }

    /// Returns what the host has lacked, if that is why the process has never started.
    pub(super) fn shortage(&self, exit: &Exit) -> Option<Shortage> {
        let error = exit.end.status.as_ref().err()?;
        Shortage::of_spawn(error).filter(|_| !self.launch.lock().has_started)
    }

    /// Returns `true` once, when the process has become known.
    pub(super) fn identify(&mut self) -> bool {
        if self.process.is_some() {
            return false;
        }
        self.process = self.launch.lock().process;
        self.process.is_some()
    }

    /// Waits until the process has started, and identifies it.
    #[expect(clippy::disallowed_methods, reason = "runs only at the end")]
    pub(super) fn await_launch(&mut self) {
        self.process = self.launch.wait(LAUNCH_WAIT, |it| it.has_started).process;
    }

    pub(super) fn times_out_at(&self) -> Option<Time> {
        self.limit.map(|limit| self.started + limit)
    }

    /// Returns `true` if the process was signalled because of its limit.
    pub(super) const fn has_timed_out(&self) -> bool {
        matches!(self.timeout, Timeout::KillAt(_) | Timeout::Killed)
    }

    /// Keeps at least this many bytes of each output.
    pub(crate) fn keep_output(&mut self, bytes: usize) {
        for Capture { tail, .. } in self.captures() {
            tail.limit = tail.limit.max(bytes);
        }
    }

    fn captures(&mut self) -> impl Iterator<Item = &mut Capture> {
        [Some(&mut self.output), self.errors.as_mut()]
            .into_iter()
            .flatten()
    }

    /// Handles a readiness event for a pipe.
    pub(crate) fn on_ready(&mut self, pipe: u64) {
        if let Some(input) = &mut self.input {
            input.on_ready(pipe);
        }
        for capture in self.captures() {
            capture.pipe.on_ready(pipe);
        }
    }

    /// Returns `true` if there may be unread output for which no further readiness event will come.
    pub(crate) fn is_ready(&self) -> bool {
        self.output.pipe.is_ready() || self.errors.as_ref().is_some_and(|it| it.pipe.is_ready())
    }

    /// Returns `true` once, when the process has run for [`SLOW`].
    pub(crate) fn turns_slow(&mut self, now: Time) -> bool {
        if self.is_slow || self.exit.is_some() {
            return false;
        }
        self.is_slow = now >= self.started + SLOW;
        self.is_slow
    }

    /// Returns when [`Self::progress`] must be called without a readiness event, unless output
    /// is ready.
    pub(crate) fn deadline(&self) -> Option<Time> {
        if let Some(exit) = &self.exit {
            return Some(exit.at + LATE_OUTPUT_MAX);
        }
        let next_signal = self.timeout.next_signal_at();
        if self.is_slow {
            return next_signal;
        }
        earliest([next_signal, Some(self.started + SLOW)])
    }

    /// Writes input, reads output with at most `reads` reads, and kills the process when its limit
    /// passes. Returns the end of the process once the output is complete, too.
    ///
    /// Processes that a script started may write a moment after it has ended, such as `tee` in
    /// `exec > >(tee LOG)`. Their output counts for [`LATE_OUTPUT_MAX`].
    pub(crate) fn progress(&mut self, now: Time, reads: usize, buffer: &mut [u8]) -> Option<Exit> {
        write_input(&mut self.input);
        if self.exit.is_none() {
            self.kill_if_due(now);
            if let Some(end) = self.poll_process() {
                self.exit = Some(Exit { end, at: now });
                // All that an ended process wrote is in the pipe.
                for capture in self.captures() {
                    capture.pipe.assume_ready();
                }
            }
        }
        let mut is_complete = true;
        for capture in self.captures() {
            capture.read(reads, buffer);
            is_complete &= capture.pipe.has_ended();
        }
        self.exit
            .take_if(|exit| is_complete || now >= exit.at + LATE_OUTPUT_MAX)
    }

    fn kill_if_due(&mut self, now: Time) {
        match self.timeout {
            Timeout::TerminateAt(at) if now >= at => {
                self.timeout = match self.killer.terminate() {
                    Some(true) => Timeout::KillAt(now + HANDLER_KILL_DELAY),
                    // It runs with other privileges.
                    Some(false) => Timeout::Never,
                    // It has not started yet, or has just ended.
                    None => Timeout::TerminateAt(now + KILL_AGAIN),
                };
            }
            Timeout::KillAt(at) if now >= at => {
                self.timeout = Timeout::Killed;
                self.killer.kill();
            }
            Timeout::Never | Timeout::TerminateAt(_) | Timeout::KillAt(_) | Timeout::Killed => {}
        }
    }

    /// Lets the script continue after the agent's exit, unless it has timed out.
    pub(crate) fn hand_over(self, logger: &mut Logger) -> io::Result<()> {
        if self.has_timed_out() {
            self.killer.kill();
        }
        if let Some(Err(error)) = self.input.map(InputPipe::hand_over) {
            let line = &self.line;
            logger.warn(format_args!(
                "agent: Script '{line}' gets only a part of its input after the shutdown: {error}"
            ));
        }
        self.output.pipe.hand_over()?;
        if let Some(errors) = self.errors {
            errors.pipe.hand_over()?;
        }
        Ok(())
    }

    /// Returns the result of the process once it has ended.
    fn poll_process(&self) -> Option<ProcessEnd> {
        match self.ended.try_recv() {
            Ok(end) => Some(end),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => Some(ProcessEnd {
                status: Err(io::Error::other("nobody waits for the process")),
                hint: None,
            }),
        }
    }

    /// Returns the result of the script, given what [`Self::progress`] has returned.
    pub(crate) fn end(self, Exit { end, at }: Exit) -> Ended {
        let is_timeout = self.has_timed_out();
        let problem = self.problem(&end.status);
        let code = match end.status {
            Ok(status) if !is_timeout => status.code(),
            Ok(_) | Err(_) => None,
        };
        let mut left_open = vec![self.output.pipe];
        let mut errors = None;
        if let Some(Capture { pipe, tail }) = self.errors {
            left_open.push(pipe);
            errors = Some(tail);
        }
        left_open.retain(|pipe| !pipe.has_ended());
        Ended {
            took: at.since(self.started),
            problem,
            hint: end.hint,
            code,
            is_timeout,
            output: self.output.tail,
            errors,
            left_open,
        }
    }

    /// Describes a failure in Go's words. Returns `None` for a success.
    fn problem(&self, status: &io::Result<ExitStatus>) -> Option<String> {
        let status = match status {
            Ok(status) => *status,
            Err(error) => {
                let program = program_of(&self.line);
                return Some(format!("fork/exec {program}: {}", os_error(error)));
            }
        };
        if let Some(limit) = self.limit
            && self.has_timed_out()
        {
            let limit = GoDuration(limit);
            return Some(format!(
                "{}: it ran longer than {limit}",
                status_text(status)
            ));
        }
        if status.success() {
            return None;
        }
        Some(status_text(status))
    }
}

impl ProcessEnd {
    /// Looks for the cause if the process could not start or has failed. This function can block.
    #[expect(clippy::disallowed_methods, reason = "runs in the thread of a script")]
    fn new(status: io::Result<ExitStatus>, line: &str) -> Self {
        let hint = match status.as_ref().map(ExitStatus::code) {
            Ok(None | Some(0)) => None,
            Ok(_) | Err(_) => script_file::windows_file(line).map(script_file::windows_line_ends),
        };
        Self { status, hint }
    }
}

/// Writes as much input as the pipe accepts, and closes the pipe after the last byte.
fn write_input(input: &mut Option<InputPipe>) {
    if let Some(pipe) = input
        && !pipe.write()
    {
        *input = None;
    }
}

fn set_environment(command: &mut Command, environment: Environment) {
    // If a run's handler started this agent, the agent has inherited that run's variables.
    for name in RUN_VARIABLES {
        command.env_remove(name);
    }
    command.envs(environment);
    for name in SUPERVISOR_VARIABLES {
        command.env_remove(name);
    }
}

/// Returns the program that runs a command line.
fn program_of(line: &str) -> &str {
    match line.strip_prefix(ARGV) {
        Some(words) => words.split_whitespace().next().unwrap_or_default(),
        None => SHELL,
    }
}

/// Returns the error for a script whose environment is invalid, worded as Go's error for a program
/// that cannot be started.
pub(crate) fn refused(line: &str, problem: &io::Error) -> io::Error {
    let program = program_of(line);
    io::Error::other(format!("fork/exec {program}: invalid argument: {problem}"))
}

/// Builds the command. A line is run by the shell; after `argv:` it is a program and its arguments,
/// separated by blanks.
pub(crate) fn command_of(line: &str) -> io::Result<Command> {
    let Some(words) = line.strip_prefix(ARGV) else {
        return Ok(process::shell(line));
    };
    let mut words = words.split_whitespace();
    let program = words
        .next()
        .ok_or_else(|| io::Error::other("argv: names no program"))?;
    let mut command = Command::new(program);
    command.args(words);
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(all(target_os = "linux", not(feature = "posix")))]
    #[test]
    fn a_script_gets_a_long_input_even_if_the_agent_is_gone() {
        let poll = mio::Poll::new().expect("a poll");
        let waker = Arc::new(Waker::new(poll.registry(), mio::Token(0)).expect("a waker"));
        let folder = villein_testing::Folder::new();
        let count = folder.write("count", "");
        let job = Job {
            line: format!("wc -c >{count}"),
            environment: Vec::new(),
            input: vec![b'x'; 3_000_000].into(),
            first_pipe: 0,
            separates_errors: false,
            exit_codes: None,
            limit: None,
        };
        drop(Script::start(job, Time::ZERO, poll.registry(), &waker).expect("starts"));
        villein_testing::wait_until(|| folder.read("count").ends_with('\n'));
        assert_eq!(folder.read("count").trim(), "3000000");
    }

    #[cfg_attr(windows, ignore = "needs /bin/cat")]
    #[test]
    fn a_process_that_has_not_started_at_its_limit_does_not_keep_the_loop_busy() {
        let poll = mio::Poll::new().expect("a poll");
        let waker = Arc::new(Waker::new(poll.registry(), mio::Token(0)).expect("a waker"));
        let limit = Duration::from_secs(1);
        let job = Job {
            line: "argv:/bin/cat /dev/zero".to_owned(),
            environment: Vec::new(),
            input: Box::default(),
            first_pipe: 0,
            separates_errors: false,
            exit_codes: None,
            limit: Some(limit),
        };
        let mut script = Script::start(job, Time::ZERO, poll.registry(), &waker).expect("starts");
        let killer = std::mem::take(&mut script.killer);
        let now = Time::ZERO + limit;
        assert!(script.turns_slow(now) && script.progress(now, 1, &mut [0]).is_none());
        assert_eq!(script.deadline(), Some(now + KILL_AGAIN));
        script.killer = killer;
        // Repeats the attempt until the thread has started the process.
        while let Some(at) = script.timeout.next_signal_at() {
            script.kill_if_due(at);
            std::thread::yield_now();
        }
        assert!(script.has_timed_out() && script.deadline().is_none());
    }
}
