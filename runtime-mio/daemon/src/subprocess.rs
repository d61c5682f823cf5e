//! Runs a process to its end, with a time limit. It blocks, so the agent's loop must not call it.

#![expect(clippy::disallowed_methods, reason = "it runs off the loop")]

use std::fmt;
use std::io::{self, Write as _};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use villein::internal::os::errors::os_error;
use villein::internal::os::threads::{self, Watched};
use villein_core::internal::limits::HANDLER_KILL_DELAY;

use crate::handlers::process::{STACK_BYTES, SUPERVISOR_VARIABLES};
use crate::sys::process::{self, Killer};

/// Time that a process gets to die of SIGKILL.
const KILL_TIME: Duration = Duration::from_secs(1);

/// Why a process did not succeed.
#[derive(Debug)]
pub enum Failure {
    /// It could not be started.
    Start(io::Error),
    /// It ended with an error, or by a signal.
    Exit(ExitStatus),
    /// It was ended at its time limit.
    TimedOut,
    /// It, or an earlier run, is past its time limit and cannot be ended.
    Unkillable,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(error) => f.write_str(&os_error(error)),
            Self::Exit(status) => f.write_str(&process::status_text(*status)),
            Self::TimedOut => f.write_str("timed out"),
            Self::Unkillable => f.write_str("timed out, and cannot be killed"),
        }
    }
}

/// Returns the command that runs a line in the system's shell.
pub fn shell(line: &str) -> Command {
    process::shell(line)
}

/// Runs processes one after the other.
#[derive(Default)]
pub struct Runner {
    /// Reports the end of a process that could not be killed, such as one with other privileges.
    survivor: Watched<Option<Receiver<io::Result<ExitStatus>>>>,
    killer: Arc<Killer>,
}

impl Runner {
    /// Runs a command in a process group of its own, with `input` as its standard input. After
    /// `timeout`, the group is ended like that of an event handler.
    ///
    /// # Errors
    /// Fails unless the process exits with 0 in time. None is started while an earlier one runs.
    pub fn run(
        &self,
        mut command: Command,
        input: Arc<[u8]>,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let survivor = self.survivor.lock().take();
        if let Some(ended) = survivor {
            self.wait_for_end(ended, timeout)?;
        }
        for name in SUPERVISOR_VARIABLES {
            command.env_remove(name);
        }
        let (mut writer, stdin) = process::blocking_pipe_to_child().map_err(Failure::Start)?;
        // The process need not read its input, and may pass the pipe on to a service that outlives it.
        // So nobody waits for this thread.
        let feed = move || _ = writer.write_all(&input);
        threads::spawn("command", STACK_BYTES, feed).map_err(Failure::Start)?;

        let killer = &self.killer;
        let (sender, ended) = sync_channel(1);
        let wait = {
            let killer = Arc::clone(killer);
            move || _ = sender.send(process::run(command, stdin, Some(&killer), drop))
        };
        threads::spawn("command", STACK_BYTES, wait).map_err(Failure::Start)?;

        let mut result = ended.recv_timeout(timeout);
        if matches!(result, Err(RecvTimeoutError::Timeout)) && killer.terminate().is_none() {
            // It has ended just now, or while this process was frozen.
            result = ended.recv_timeout(HANDLER_KILL_DELAY);
        }
        match result {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => Err(Failure::Exit(status)),
            Ok(Err(error)) => Err(Failure::Start(error)),
            Err(_) => {
                if ended.recv_timeout(HANDLER_KILL_DELAY).is_err() {
                    killer.kill();
                    self.wait_for_end(ended, KILL_TIME)?;
                }
                Err(Failure::TimedOut)
            }
        }
    }

    /// Kills the process that another thread runs, with its group.
    pub(crate) fn kill(&self) {
        self.killer.terminate();
        self.killer.kill();
    }

    fn wait_for_end(
        &self,
        ended: Receiver<io::Result<ExitStatus>>,
        timeout: Duration,
    ) -> Result<(), Failure> {
        if matches!(ended.recv_timeout(timeout), Err(RecvTimeoutError::Timeout)) {
            *self.survivor.lock() = Some(ended);
            return Err(Failure::Unkillable);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn runs_fail_until_a_survivor_has_ended() {
        let (survivor, ended) = sync_channel(1);
        let runner = Runner::default();
        *runner.survivor.lock() = Some(ended);
        let run = |secs| runner.run(shell("exit 0"), [].into(), Duration::from_secs(secs));
        for _ in 0..2 {
            assert_matches!(run(0), Err(Failure::Unkillable));
        }
        drop(survivor);
        assert!(run(60).is_ok());
    }
}
