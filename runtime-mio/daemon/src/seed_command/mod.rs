//! `exec=COMMAND` in `retry_join`: a command that prints the addresses to join.
//!
//! A join target has no origin, and appears in logs and recordings. So the core gets only a label,
//! such as `exec=aws#1`, and the driver resolves it from this agent's own table. The core refuses a
//! label in a join command, logs a failure, and then keeps the last addresses.
//!
//! The core repeats lookups every few seconds while it is alone, which a cloud's API must not see. So
//! a result, also a failure, is reused for `retry_interval`.

mod secrets;

use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mio::{Events, Interest, Poll, Token};
use villein::internal::gossip::resolver::{Addrs, SeedCommand};
use villein::internal::os::clock::Clock;
use villein::internal::os::errors::os_error;
use villein::internal::os::resolve::{Query, resolve_listed};
use villein::internal::os::threads::{self, Watched};
use villein_core::internal::saved_text::decode;
use villein_core::{JoinTarget, ResolveError, Time};

use self::secrets::{excerpt, program_path};
use crate::handlers::event_script::ARGV;
use crate::handlers::process::{STACK_BYTES, command_of};
use crate::limits::{SEED_COMMAND_TIMEOUT, SEED_OUTPUT_BYTES_MAX};
use crate::subprocess::{Failure, Runner};
use crate::sys::process::{SHELL, pipe_from_child};

/// Returns `true` if the text may have a command, even a misspelt one, and so must not be shown.
pub(crate) fn is_mentioned(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    // The handler `query:exec=...` and the host `web-exec:7946` are no commands.
    let is_name = |char: char| char.is_ascii_alphanumeric() || "_:.".contains(char);
    text.match_indices("exec").any(|(at, word)| {
        !text[..at].trim_end_matches('-').ends_with(is_name)
            && text[at + word.len()..].trim_start().starts_with(['=', ':'])
    })
}

/// Returns `true` if a join target is malformed in such a way that only its start may be shown.
pub(crate) fn may_have_secrets(target: &str) -> bool {
    JoinTarget::from(target).is_shortened()
}

/// Replaces each command by a label, and returns both.
pub(crate) fn extract(targets: &mut [String]) -> Vec<(String, String)> {
    let mut commands = Vec::new();
    for target in targets {
        if let Some(line) = JoinTarget::command(target) {
            let line = line.trim_start().to_owned();
            let program = program_path(&line).map(secrets::file_name);
            let number = commands.len() + 1;
            *target = format!("exec={}#{number}", program.unwrap_or("command"));
            commands.push((target.clone(), line));
        }
    }
    commands
}

/// Returns the driver's table for the result of [`extract`].
pub(crate) fn table(lines: Vec<(String, String)>, interval: Duration) -> Vec<Arc<dyn SeedCommand>> {
    let entry = |(label, line)| -> Arc<dyn SeedCommand> {
        Arc::new(Exec {
            label,
            line,
            interval,
            clock: Clock::start(),
            runner: Arc::default(),
            last: Mutex::default(),
        })
    };
    lines.into_iter().map(entry).collect()
}

struct Exec {
    label: String,
    line: String,
    interval: Duration,
    clock: Clock,
    runner: Arc<Runner>,
    /// When the last result expires, and that result.
    last: Mutex<Option<(Time, Addrs)>>,
}

impl SeedCommand for Exec {
    fn label(&self) -> &str {
        &self.label
    }

    #[expect(clippy::disallowed_methods, reason = "each lookup has its own thread")]
    fn resolve(&self, warning: &mut Option<String>) -> Addrs {
        // A lookup that waits for the lock gets the result of the run in progress.
        let asked = self.clock.now();
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, result)) = last.as_ref().filter(|(expiry, _)| asked < *expiry) {
            return result.clone();
        }
        let next_run = self.clock.now() + self.interval;
        let result = self.addresses(warning).map(Box::from).map_err(ResolveError);
        *last = Some((next_run.max(self.clock.now()), result.clone()));
        result
    }

    fn stop(&self) {
        self.runner.kill();
    }
}

impl Exec {
    #[expect(clippy::disallowed_methods, reason = "each lookup has its own thread")]
    fn addresses(&self, warning: &mut Option<String>) -> Result<Vec<SocketAddr>, String> {
        let mut outputs = [Vec::new(), Vec::new()];
        let result = run(&self.runner, &self.line, &mut outputs);
        let [text, errors] = outputs.map(|it| decode(&it).text);
        let errors = || excerpt(&errors, &self.line);
        result.map_err(|error| format!("the command failed: {error}{}", errors()))?;
        let words = text.split_whitespace();
        let count = words.clone().count();
        let hosts = words.flat_map(|word| Query::of(&word.into(), 0));
        let found = Vec::from_iter(resolve_listed(hosts.collect()).into_iter().flatten());
        if found.is_empty() {
            return Err(format!(
                "no word of its output is an address, or a name that resolves{}",
                errors()
            ));
        }
        if found.len() < count {
            let (label, skipped) = (&self.label, count - found.len());
            let text = format!("{label}: skipped {skipped} of {count} words that are no address");
            *warning = Some(text);
        }
        Ok(found.concat())
    }
}

/// Explains why the process for a command line could not be started.
fn start_failure(line: &str, error: &io::Error) -> String {
    let reason = os_error(error);
    if line.starts_with(ARGV) {
        format!(
            "fork/exec {}: {reason}",
            program_path(line).unwrap_or("...")
        )
    } else if error.kind() == io::ErrorKind::NotFound {
        format!(
            "fork/exec {SHELL}: {reason}. Write exec=argv:PROGRAM to run a program without a shell"
        )
    } else {
        format!("fork/exec {SHELL}: {reason}")
    }
}

/// Collects standard output and error until the command ends. A process that it leaves behind may
/// keep the pipes open, so their end is not awaited.
fn run(runner: &Arc<Runner>, line: &str, [text, errors]: &mut [Vec<u8>; 2]) -> io::Result<()> {
    const LIMIT: usize = SEED_OUTPUT_BYTES_MAX;
    let (mut poll, mut events) = (Poll::new()?, Events::with_capacity(2));
    let [(mut stdout, out), (mut stderr, err)] = [pipe_from_child()?, pipe_from_child()?];
    let registry = poll.registry();
    registry.register(&mut stdout, Token(0), Interest::READABLE)?;
    registry.register(&mut stderr, Token(1), Interest::READABLE)?;
    let mut command = command_of(line)?;
    command.stdout(out).stderr(err);
    let end = Arc::new(Watched::new(None));
    let (waiter, outcome) = (Arc::clone(runner), Arc::clone(&end));
    threads::spawn("command", STACK_BYTES, move || {
        let result = waiter.run(command, [].into(), SEED_COMMAND_TIMEOUT);
        *outcome.lock() = Some(result);
    })?;
    loop {
        _ = poll.poll(&mut events, Some(Duration::from_millis(20)));
        let result = end.lock().take();
        _ = (&mut stdout).take(LIMIT as u64 + 1).read_to_end(text);
        _ = (&mut stderr).take(LIMIT as u64).read_to_end(errors);
        errors.drain(..errors.len().saturating_sub(LIMIT));
        if text.len() > LIMIT {
            runner.kill();
            return Err(io::Error::other("its output exceeds 64 KiB"));
        } else if let Some(result) = result {
            return result.map_err(|failure| match failure {
                Failure::Start(error) => io::Error::other(start_failure(line, &error)),
                Failure::Exit(_) | Failure::TimedOut | Failure::Unkillable => {
                    io::Error::other(failure.to_string())
                }
            });
        }
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    fn command(line: &str, seconds: u64) -> Arc<dyn SeedCommand> {
        table(
            vec![("x".into(), line.into())],
            Duration::from_secs(seconds),
        )
        .remove(0)
    }

    #[test]
    fn a_name_that_contains_exec_is_no_command() {
        for text in ["EXEC=a", "[\"exec = a", "--exec:a", "/libexec/a,exec=b"] {
            assert!(is_mentioned(text), "{text}");
        }
        for text in ["query:exec=a", "web-exec:7946", "executor=a", "exec a"] {
            assert!(!is_mentioned(text), "{text}");
        }
    }

    #[test]
    fn skipped_words_are_reported_once() {
        let command = command("echo ::1 a:b", 600);
        for is_first in [true, false] {
            let mut warning = None;
            assert!(command.resolve(&mut warning).is_ok());
            assert_eq!(warning.is_some(), is_first);
        }
    }

    #[test]
    fn a_label_has_at_most_the_name_of_the_program() {
        let mut targets = ["exec=/bin/aws a,b", "n/host", " EXEC=A='x y' aws"].map(String::from);
        assert_eq!(extract(&mut targets)[0].1, "/bin/aws a,b");
        assert_eq!(targets, ["exec=aws#1", "n/host", "exec=command#2"]);
    }

    #[test]
    fn the_output_is_a_list_or_a_failure() {
        for (line, wanted) in [
            (
                r"printf '10.0.0.1\t[::1]:7\r\n? a:b'; sleep 5 &",
                "Ok([10.0.0.1:0, [::1]:7])",
            ),
            ("true", "no word"),
            ("argv:echo ::1 ; false:x", "Ok([[::1]:0])"),
            ("argv:/no/such hunter2", "fork/exec /no/such: no such file"),
            ("/no/such/seeds.sh", "/no/such/seeds.sh: "),
            ("cat /hunter2", "cat: /...: "),
            (
                "cat /prod-hunter2/$CARGO_PKG_NAME",
                "cat: /...-.../...-...: ",
            ),
            ("echo access denied >&2; false", "access denied"),
            ("printf '%%20%s' hunter2 >&2", "%..."),
            ("yes", "exceeds 64 KiB"),
            (
                "T=hunter2; echo ::1; seq 99999 >&2; echo bad $T >&2; exit 3",
                "nbad ...",
            ),
        ] {
            let result = format!("{:?}", command(line, 0).resolve(&mut None));
            assert!(
                result.contains(wanted) && result.len() < 1000,
                "{line}: {result}"
            );
        }
    }

    #[test]
    fn a_result_is_reused_for_the_interval() {
        for (seconds, is_reused) in [(0, false), (600, true)] {
            let command = command("echo $$ >&2", seconds);
            assert_eq!(
                command.resolve(&mut None) == command.resolve(&mut None),
                is_reused
            );
        }
    }
}
