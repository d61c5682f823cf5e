//! What `serf watch` and `serf check` share. Both run as services beside an agent: they log to
//! standard error, run a user's command again and again, and outlive the agent's restarts.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::path::Path;
use std::time::Duration;
use std::{env, mem, thread};

use villein::internal::os::console::escape_line;
use villein::internal::os::local_time::rfc3339_now;
use villein_core::Level;
use villein_daemon::sys::{self, Access, files};

use crate::error::ErrorMessage;
use crate::output::lossy;
use crate::rpc::{Client, ConnectError, RpcError, statistic};
use crate::ui;

const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// Writes a line to standard error.
pub(crate) fn log(level: Level, text: impl Display) {
    let line = format!("{} [{level}] {text}", rfc3339_now());
    ui::complain(escape_line(ui::masked(&line).as_bytes()));
}

/// Converts the value of a flag for a duration.
pub(crate) fn positive(flag: &str, nanos: i64) -> Result<Duration, String> {
    let nanos = u64::try_from(nanos).ok().filter(|&nanos| nanos > 0);
    let duration = nanos.map(Duration::from_nanos);
    duration.ok_or_else(|| format!("-{flag} must be positive"))
}

/// Fails unless `--` precedes the `command`, which is the end of the `words`.
pub(crate) fn require_separator(words: &[OsString], command: &[OsString]) -> Result<(), String> {
    let flags = &words[..words.len() - command.len()];
    match command.first() {
        Some(word) if flags.last().is_none_or(|last| last != "--") => Err(format!(
            "unexpected argument '{}': put -- before a command",
            word.display()
        )),
        _ => Ok(()),
    }
}

/// Finds the mistakes in a command that would otherwise show only when it runs.
pub(crate) fn validate_command(command: &[OsString]) -> Result<(), String> {
    // This is no error, because the command may pass the words to a shell on another host.
    let is_operator = |word: &OsString| ["&&", "||", "|"].iter().any(|it| word == it);
    if command.iter().any(is_operator) {
        ui::warn("the command runs without a shell. For && or |, write -- sh -c '...'");
    }
    command.first().map_or(Ok(()), |it| find_program(it))
}

/// Fails if the system would not find the program.
fn find_program(program: &OsStr) -> Result<(), String> {
    // Windows has further rules, and without PATH the system uses a default.
    let Some(folders) = env::var_os("PATH").filter(|_| sys::HAS_POSIX_SHELL) else {
        return Ok(());
    };
    let can_run = |it: &Path| it.is_file() && files::check_access(it, Access::Execute).is_ok();
    let bytes = program.as_encoded_bytes();
    let is_found = if bytes.contains(&b'/') {
        can_run(program.as_ref())
    } else {
        env::split_paths(&folders).any(|folder| can_run(&folder.join(program)))
    };
    if is_found {
        return Ok(());
    }
    let hint = if bytes.contains(&b' ') {
        ". The command runs without a shell: remove the quotes, or write -- sh -c '...'"
    } else {
        ""
    };
    let program = program.display();
    Err(format!(
        "the command '{program}' is not found or not executable{hint}"
    ))
}

/// The state of the connection to the agent.
#[derive(Default)]
pub(crate) struct Link {
    was_accepted: bool,
    is_connected: bool,
    /// The error that was logged last, while it lasts.
    logged_error: Option<ErrorMessage>,
}

impl Link {
    /// Logs a new connection, and returns the agent's name.
    pub(crate) fn greet(&mut self, client: &mut Client) -> Result<Vec<u8>, RpcError> {
        let stats = client.try_stats()?;
        let name = statistic(&stats, "agent", "name").ok_or(RpcError::Closed)?;
        (self.was_accepted, self.is_connected, self.logged_error) = (true, true, None);
        log(
            Level::Info,
            format!("Connected to the agent {}", lossy(name)),
        );
        Ok(name.to_vec())
    }

    /// Logs why the connection has failed, and pauses. Returns the error if waiting does not fix it.
    pub(crate) fn wait_after(&mut self, error: ConnectError) -> Result<(), ErrorMessage> {
        let error = match (error, mem::take(&mut self.is_connected)) {
            (ConnectError::Rpc(error), true) => error.context("Lost the agent"),
            // A refusal, such as a wrong token, is fatal only at the start. Later it may just mean
            // that the token is being replaced.
            (error @ ConnectError::Rpc(RpcError::Refused(_)), _) if !self.was_accepted => {
                return Err(error.into());
            }
            (error, _) => error.into(),
        };
        if self.logged_error.as_ref() != Some(&error) {
            log(Level::Warn, format!("{}. Trying again", error.text));
            error.print_hint();
            self.logged_error = Some(error);
        }
        #[expect(clippy::disallowed_methods, reason = "nothing tells when it is back")]
        thread::sleep(RECONNECT_PAUSE);
        Ok(())
    }
}
