//! One run of an event handler script: its process, pipes, output and exit status.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::Duration;

use mio::{Interest, Registry, Waker};
use villein_core::Time;
use villein_core::go_text::GoDuration;
use villein_core::limits::HANDLER_KILL_DELAY;

use crate::handlers::identity::ProcessId;
use crate::handlers::invocation::RUN_VARIABLES;
use crate::handlers::script_file;
use crate::limits::{LATE_OUTPUT_MAX, SCRIPT_OUTPUT_BYTES_MAX};
use crate::source::Source;
use crate::sys::process::{self, Killer, Reader, SHELL, Writer, status_text};
use villein::internal::os::errors::{attempt, os_error};
use villein::internal::os::threads::{self, Watched};

/// Stack size of the thread that starts and waits for the process.
const STACK_BYTES: usize = 128 << 10;

/// Delay before the next attempt to kill a process that has not started yet.
const KILL_AGAIN: Duration = Duration::from_millis(100);

/// Time for which a stop waits for a process that is being started.
const LAUNCH_WAIT: Duration = Duration::from_millis(500);

/// Variables with which systemd invites only the agent to report its state (sd_notify(3),
/// sd_watchdog_enabled(3)). A container runtime that inherits `NOTIFY_SOCKET` waits until its
/// container reports that it is ready.
pub(crate) const SUPERVISOR_VARIABLES: [&str; 3] =
    ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// Running time after which a script is logged as slow.
pub(crate) const SLOW: Duration = Duration::from_secs(1);

/// A running script.
pub(crate) struct Script {
    /// Command line from the configuration.
    pub(crate) line: String,
    pub(crate) started: Time,
    /// `true` once [`Self::turns_slow`] has returned `true`.
    is_slow: bool,
    input: Option<Input>,
    output: Output,
    tail: Tail,
    /// Standard error, if it is kept apart from the output.
    errors: Option<(Output, Tail)>,
    ended: Receiver<ProcessEnd>,
    killer: Arc<Killer>,
    launch: Arc<Watched<Launch>>,
    /// The process, once [`Self::identify`] has found it.
    pub(super) process: Option<ProcessId>,
    /// Maximum running time; `None` for no limit.
    limit: Option<Duration>,
    /// When the process gets its next signal: SIGTERM at the limit, and then SIGKILL.
    kill_at: Option<Time>,
    /// `true` if the process was signalled because of the limit.
    pub(super) killed: bool,
    /// The end of the process; `None` while it runs.
    end: Option<(ProcessEnd, Time)>,
}

/// What the thread of a script reports about the start of its process.
#[derive(Default)]
struct Launch {
    has_started: bool,
    process: Option<ProcessId>,
}

/// The end of a process.
pub(crate) struct ProcessEnd {
    status: io::Result<ExitStatus>,
    /// Probable cause of a failure: a file with Windows line ends in the command line.
    cause: Option<String>,
}

/// A finished script.
pub(crate) struct Ended {
    /// Running time of the process.
    pub(crate) took: Duration,
    /// Reason of a failure, worded as in Go; `None` on success.
    pub(crate) problem: Option<String>,
    /// Probable cause of the failure.
    pub(crate) cause: Option<String>,
    /// The exit code, if the process exited by itself.
    pub(crate) code: Option<i32>,
    /// `true` if it was ended because of its limit.
    pub(crate) is_timeout: bool,
    /// Stdout, and stderr unless that is kept apart.
    pub(crate) output: Tail,
    pub(crate) errors: Option<Tail>,
    /// The output pipes that background processes of the script still hold.
    pub(crate) left_open: Vec<Output>,
}

impl Script {
    /// Runs `line`. A thread starts the process, waits for it and wakes the poll loop when it ends.
    /// With a `limit`, the process gets its own process group, which is ended when the limit
    /// passes. With the id of a third pipe, standard error is kept apart.
    ///
    /// # Errors
    /// Returns an error if no pipe or thread can be created, or if the line names no program.
    pub(crate) fn start(
        line: String,
        environment: Vec<(OsString, OsString)>,
        input: Box<[u8]>,
        ([input_id, output_id], errors_id): ([u64; 2], Option<u64>),
        (registry, waker): (&Registry, &Arc<Waker>),
        (now, limit): (Time, Option<Duration>),
    ) -> io::Result<Self> {
        let (writer, stdin) = process::pipe_to_child()?;
        let (reader, stdout) = process::pipe_from_child()?;
        let mut command = command_of(&line)?;
        // An agent that a run has restarted may have inherited them.
        for name in RUN_VARIABLES {
            command.env_remove(name);
        }
        command.envs(environment);
        SUPERVISOR_VARIABLES
            .iter()
            .for_each(|name| _ = command.env_remove(name));
        let (errors, stderr) = match errors_id {
            Some(id) => {
                let (reader, stderr) = process::pipe_from_child()?;
                let tail = Tail::new(SCRIPT_OUTPUT_BYTES_MAX);
                (Some((Output::new(id, reader, registry)?, tail)), stderr)
            }
            None => (None, process::duplicate(&stdout)?),
        };
        command.stderr(stderr).stdout(stdout);
        let output = Output::new(output_id, reader, registry)?;
        let mut input = Input::new(input_id, writer, input, registry)?;
        // Most input fits into the pipe. Then it is there before the script looks for it, for
        // example with `read -t 0`, and the script receives it even if the agent shuts down now.
        let input = input.write().then_some(input);
        let (sender, ended) = sync_channel(1);
        let waker = Arc::clone(waker);
        let killer = Arc::<Killer>::default();
        let if_limited = limit.map(|_| Arc::clone(&killer));
        let words = line.strip_prefix(ARGV).unwrap_or(&line).to_owned();
        let launch = Arc::<Watched<Launch>>::default();
        let launched = Arc::clone(&launch);
        #[expect(clippy::disallowed_methods, reason = "runs in this new thread")]
        threads::spawn("script", STACK_BYTES, move || {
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
            tail: Tail::new(SCRIPT_OUTPUT_BYTES_MAX),
            errors,
            ended,
            killer,
            launch,
            process: None,
            limit,
            kill_at: limit.map(|limit| now + limit),
            killed: false,
            end: None,
        })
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

    /// Keeps at least this many bytes of each output.
    pub(crate) fn keep_output(&mut self, bytes: usize) {
        for (_, tail) in self.outputs() {
            tail.limit = tail.limit.max(bytes);
        }
    }

    fn outputs(&mut self) -> impl Iterator<Item = (&mut Output, &mut Tail)> {
        let errors = self.errors.as_mut().map(|(pipe, tail)| (pipe, tail));
        std::iter::once((&mut self.output, &mut self.tail)).chain(errors)
    }

    /// Handles a readiness event for a pipe.
    pub(crate) fn ready(&mut self, pipe: u64) {
        if let Some(input) = self.input.as_mut().filter(|input| input.id == pipe) {
            input.writable = true;
        }
        self.outputs().for_each(|(output, _)| output.on_ready(pipe));
    }

    /// Returns `true` if there may be unread output for which no further readiness event will come.
    pub(crate) fn is_ready(&self) -> bool {
        self.output.readable || self.errors.as_ref().is_some_and(|(pipe, _)| pipe.readable)
    }

    /// Returns `true` once, when the process has run for [`SLOW`].
    pub(crate) fn turns_slow(&mut self, now: Time) -> bool {
        let turns = !self.is_slow && self.end.is_none() && now >= self.started + SLOW;
        self.is_slow |= turns;
        turns
    }

    /// Returns when [`Self::progress`] must be called without a readiness event, unless output
    /// is ready.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let slow = (!self.is_slow).then(|| self.started + SLOW);
        match &self.end {
            Some((_, at)) => Some(*at + LATE_OUTPUT_MAX),
            None => slow.into_iter().chain(self.kill_at).min(),
        }
    }

    /// Writes input, reads output with at most `reads` reads, and kills the process when its limit
    /// passes. Returns the end of the process once the output is complete, too.
    ///
    /// Processes that a script started may write a moment after it has ended, such as `tee` in
    /// `exec > >(tee LOG)`. Their output counts for [`LATE_OUTPUT_MAX`].
    pub(crate) fn progress(
        &mut self,
        now: Time,
        reads: usize,
        buffer: &mut [u8],
    ) -> Option<(ProcessEnd, Time)> {
        self.input.take_if(|input| !input.write());
        let mut has_just_ended = false;
        if self.end.is_none() {
            self.kill_if_due(now);
            self.end = self.poll_process().map(|end| (end, now));
            has_just_ended = self.end.is_some();
        }
        let mut is_complete = true;
        for (output, tail) in self.outputs() {
            // All that an ended process wrote is in the pipe.
            output.readable |= has_just_ended && !output.ended;
            output.read(reads, buffer, |bytes| tail.push(bytes));
            is_complete &= output.ended;
        }
        self.end
            .take_if(|(_, at)| is_complete || now >= *at + LATE_OUTPUT_MAX)
    }

    fn kill_if_due(&mut self, now: Time) {
        if self.kill_at.is_none_or(|at| now < at) {
            return;
        }
        if self.killed {
            self.kill_at = None;
            return self.killer.kill();
        }
        (self.killed, self.kill_at) = match self.killer.terminate() {
            Some(true) => (true, Some(now + HANDLER_KILL_DELAY)),
            Some(false) => (false, None),
            None => (false, Some(now + KILL_AGAIN)),
        };
    }

    /// Lets the script continue after the agent's exit, unless it has timed out.
    pub(crate) fn hand_over(self) -> io::Result<()> {
        if self.killed {
            self.killer.kill();
        }
        if let Some(mut input) = self.input {
            (input.pipe, input.writable) = (process::feed_after_exit(input.pipe)?, true);
            input.write();
        }
        self.output.hand_over()?;
        self.errors.map_or(Ok(()), |(pipe, _)| pipe.hand_over())
    }

    /// Returns the result of the process once it has ended.
    fn poll_process(&self) -> Option<ProcessEnd> {
        match self.ended.try_recv() {
            Ok(end) => Some(end),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => Some(ProcessEnd {
                status: Err(io::Error::other("nobody waits for the process")),
                cause: None,
            }),
        }
    }

    /// Returns the result of the run.
    pub(crate) fn end(self, (end, at): (ProcessEnd, Time)) -> Ended {
        let program = program_of(&self.line);
        let code = end.status.as_ref().ok().and_then(ExitStatus::code);
        let problem = match (end.status, self.limit.map(GoDuration)) {
            (Ok(status), Some(limit)) if self.killed => Some(format!(
                "{}: it ran longer than {limit}",
                status_text(status)
            )),
            (Ok(status), _) if status.success() => None,
            (Ok(status), _) => Some(status_text(status)),
            (Err(error), _) => Some(format!("fork/exec {program}: {}", os_error(&error))),
        };
        let (pipe, errors) = self.errors.unzip();
        let pipes = std::iter::once(self.output).chain(pipe);
        Ended {
            took: at.since(self.started),
            is_timeout: self.killed,
            problem,
            cause: end.cause,
            code: code.filter(|_| !self.killed),
            output: self.tail,
            errors,
            left_open: pipes.filter(|pipe| !pipe.ended).collect(),
        }
    }
}

impl ProcessEnd {
    /// Looks for the cause if the process could not start or has failed. This function can block.
    #[expect(clippy::disallowed_methods, reason = "runs in the thread of a script")]
    fn new(status: io::Result<ExitStatus>, line: &str) -> Self {
        let cause = match status.as_ref().map(ExitStatus::code) {
            Ok(None | Some(0)) => None,
            Ok(_) | Err(_) => script_file::windows_file(line).map(script_file::windows_line_ends),
        };
        Self { status, cause }
    }
}

/// Prefix of a command line that is run without a shell.
const ARGV: &str = "argv:";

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
fn command_of(line: &str) -> io::Result<Command> {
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

/// The pipe to a script's stdin.
struct Input {
    id: u64,
    pipe: Writer,
    bytes: Box<[u8]>,
    written: usize,
    writable: bool,
}

impl Input {
    fn new(id: u64, mut pipe: Writer, bytes: Box<[u8]>, registry: &Registry) -> io::Result<Self> {
        registry.register(&mut pipe, Source::Script(id).token(), Interest::WRITABLE)?;
        Ok(Self {
            id,
            pipe,
            bytes,
            written: 0,
            writable: true,
        })
    }

    /// Writes as much as the pipe accepts. Returns `true` if there is more to write. A script that
    /// closes its stdin is no error.
    fn write(&mut self) -> bool {
        while self.writable {
            let rest = self.bytes.get(self.written..).unwrap_or_default();
            if rest.is_empty() {
                return false;
            }
            match attempt(|| self.pipe.write(rest)) {
                Ok(Some(len)) => self.written += len,
                Ok(None) => self.writable = false,
                Err(_) => return false,
            }
        }
        true
    }
}

/// The pipe from a script's stdout and stderr.
pub(crate) struct Output {
    id: u64,
    pipe: Reader,
    readable: bool,
    /// `true` if all writers have closed the pipe.
    ended: bool,
}

impl Output {
    pub(crate) fn new(id: u64, mut pipe: Reader, registry: &Registry) -> io::Result<Self> {
        registry.register(&mut pipe, Source::Script(id).token(), Interest::READABLE)?;
        Ok(Self {
            id,
            pipe,
            readable: false,
            ended: false,
        })
    }

    /// Handles a readiness event for a pipe.
    pub(crate) const fn on_ready(&mut self, pipe: u64) {
        self.readable |= self.id == pipe && !self.ended;
    }

    /// Returns `true` if there may be unread output for which no further readiness event will come.
    pub(crate) const fn is_ready(&self) -> bool {
        self.readable
    }

    /// Returns `true` if all writers have closed the pipe.
    pub(crate) const fn has_ended(&self) -> bool {
        self.ended
    }

    /// Keeps the pipe open for its writers after the agent's exit.
    pub(crate) fn hand_over(self) -> io::Result<()> {
        if self.ended {
            return Ok(());
        }
        process::drain_after_exit(self.pipe)
    }

    /// Reads what has arrived, with at most `reads` reads.
    pub(crate) fn read(&mut self, reads: usize, buffer: &mut [u8], mut take: impl FnMut(&[u8])) {
        for _ in 0..reads {
            if !self.readable || self.ended {
                return;
            }
            match attempt(|| self.pipe.read(buffer)) {
                Ok(Some(0)) | Err(_) => (self.readable, self.ended) = (false, true),
                Ok(Some(len)) => take(buffer.get(..len).unwrap_or_default()),
                Ok(None) => self.readable = false,
            }
        }
    }
}

/// The last bytes of the output and the total length.
#[derive(Clone, Debug)]
pub(crate) struct Tail {
    pub(crate) bytes: VecDeque<u8>,
    pub(crate) total: u64,
    /// The number of bytes that are kept.
    pub(crate) limit: usize,
}

impl Tail {
    pub(crate) const fn new(limit: usize) -> Self {
        Self {
            bytes: VecDeque::new(),
            total: 0,
            limit,
        }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.total += bytes.len() as u64;
        let limit = self.limit;
        let excess = |len: usize| len.saturating_sub(limit);
        self.bytes.extend(bytes.iter().skip(excess(bytes.len())));
        self.bytes.drain(..excess(self.bytes.len()));
    }

    /// Returns `true` if the start of the output was dropped.
    pub(crate) const fn is_truncated(&self) -> bool {
        self.total > self.limit as u64
    }

    /// Returns the part that Serf keeps: the last [`SCRIPT_OUTPUT_BYTES_MAX`] bytes.
    pub(crate) fn shortened(&self) -> Self {
        let start = self.bytes.len().saturating_sub(SCRIPT_OUTPUT_BYTES_MAX);
        Self {
            bytes: self.bytes.range(start..).copied().collect(),
            total: self.total,
            limit: SCRIPT_OUTPUT_BYTES_MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::SCRIPT_READS_PER_TURN;

    #[test]
    fn the_last_bytes_are_kept() {
        let mut tail = Tail::new(SCRIPT_OUTPUT_BYTES_MAX);
        tail.push(b"abc");
        assert_eq!((tail.total, tail.bytes.len()), (3, 3));
        tail.push(&[b'x'; SCRIPT_OUTPUT_BYTES_MAX - 3]);
        assert!(
            tail.bytes.len() == SCRIPT_OUTPUT_BYTES_MAX && tail.bytes.front() == Some(&b'a'),
            "the limit is reached"
        );
        tail.push(&[b'x'; SCRIPT_OUTPUT_BYTES_MAX]);
        tail.push(b"end");
        assert_eq!(tail.total, 2 * SCRIPT_OUTPUT_BYTES_MAX as u64 + 3);
        let bytes: Vec<u8> = tail.bytes.into();
        assert!(
            bytes.len() == SCRIPT_OUTPUT_BYTES_MAX
                && bytes.starts_with(b"x")
                && bytes.ends_with(b"xend")
        );
    }

    #[cfg_attr(windows, ignore = "a named pipe reads only after a poll")]
    #[test]
    fn of_a_script_that_talks_so_much_is_read_in_one_turn() {
        let poll = mio::Poll::new().expect("a poll");
        let (reader, mut writer) = process::pipe_from_child().expect("a pipe");
        let mut output = Output::new(0, reader, poll.registry()).expect("registers");
        writer
            .write_all(&[b'x'; SCRIPT_READS_PER_TURN + 1])
            .expect("there is room");
        output.on_ready(0);
        let mut read = 0;
        for total in [SCRIPT_READS_PER_TURN, SCRIPT_READS_PER_TURN + 1] {
            // The buffer has one byte, so each read returns one byte.
            output.read(SCRIPT_READS_PER_TURN, &mut [0], |bytes| read += bytes.len());
            assert_eq!(
                (read, output.is_ready()),
                (total, total == SCRIPT_READS_PER_TURN)
            );
        }
    }

    #[cfg_attr(windows, ignore = "needs /bin/cat")]
    #[test]
    fn a_process_that_has_not_started_at_its_limit_does_not_keep_the_loop_busy() {
        let poll = mio::Poll::new().expect("a poll");
        let waker = Arc::new(Waker::new(poll.registry(), mio::Token(0)).expect("a waker"));
        let (line, limit) = ("argv:/bin/cat /dev/zero".to_owned(), Duration::from_secs(1));
        let loops = (poll.registry(), &waker);
        let mut script = Script::start(
            line,
            Vec::new(),
            Box::default(),
            ([0, 1], None),
            loops,
            (Time::ZERO, Some(limit)),
        )
        .expect("starts");
        let killer = std::mem::take(&mut script.killer);
        let now = Time::ZERO + limit;
        assert!(script.turns_slow(now) && script.progress(now, 1, &mut [0]).is_none());
        assert_eq!(script.deadline(), Some(now + KILL_AGAIN));
        script.killer = killer;
        // Repeats the attempt until the thread has started the process.
        while let Some(at) = script.kill_at {
            script.kill_if_due(at);
            std::thread::yield_now();
        }
        assert!(script.killed && script.deadline().is_none());
    }
}
