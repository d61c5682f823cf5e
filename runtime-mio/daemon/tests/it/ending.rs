//! Agent exits and configuration reloads.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use villein::internal::driver::options::Exit;
use villein_core::config::RetryJoin;
use villein_core::{JoinTarget, Level};
use villein_daemon::config::fingerprints::Fingerprints;
use villein_daemon::sys::Signal;
use villein_daemon::{CheckedSettings, Daemon, Reload};
use villein_testing::{Folder, Output};

use crate::support::{Running, options, with_handlers};

/// Returns the lines from `first` on.
fn tail(output: &Output, first: &str) -> Vec<String> {
    output
        .lines()
        .into_iter()
        .skip_while(|line| line != first)
        .collect()
}

#[test]
fn an_interrupt_leaves_and_ends_with_0() {
    let one = Running::start("t1", |_| ());
    one.output.wait_for("Received event: member-join");
    one.signal(Signal::Interrupt);
    let (exit, output) = one.wait();
    assert_eq!((exit, exit.code()), (Exit::Graceful, 0));
    let mut lines = tail(&output, "==> Caught signal: interrupt");
    // This line is optional, because in HashiCorp's Serf a race decides whether it is logged
    // (cli.md 3.5).
    lines.retain(|line| line != "    [INFO] agent: Received event: member-leave");
    assert_eq!(
        lines,
        [
            "==> Caught signal: interrupt",
            "==> Gracefully shutting down agent...",
            "    [INFO] agent: requesting graceful leave from Serf",
            "    [INFO] serf: EventMemberLeave: t1 127.0.0.1",
            "    [INFO] agent: requesting serf shutdown",
            "    [INFO] agent: shutdown complete",
        ]
    );
}

#[test]
fn a_termination_ends_at_once_with_1_unless_it_is_told_to_leave() {
    let one = Running::start("t1", |_| ());
    one.output.wait_for("EventMemberJoin");
    one.signal(Signal::Terminate);
    let (exit, output) = one.wait();
    assert_eq!(exit, Exit::Abrupt);
    assert_eq!(
        tail(&output, "==> Caught signal: terminated"),
        [
            "==> Caught signal: terminated",
            "    [INFO] agent: requesting serf shutdown",
            "    [WARN] serf: Shutdown without a Leave",
            "    [INFO] agent: shutdown complete",
        ]
    );
    let one = Running::start("t1", |options| {
        options.daemon.settings.leave_on_terminate = true
    });
    one.output.wait_for("EventMemberJoin");
    one.signal(Signal::Terminate);
    assert_eq!(one.wait().0, Exit::Graceful);
}

#[test]
fn an_interrupt_that_must_not_leave_ends_with_1() {
    let one = Running::start("t1", |options| {
        options.daemon.settings.skip_leave_on_interrupt = true
    });
    one.output.wait_for("EventMemberJoin");
    one.signal(Signal::Interrupt);
    let (exit, output) = one.wait();
    assert_eq!(exit, Exit::Abrupt);
    assert!(
        output.text().contains("Shutdown without a Leave") && !output.text().contains("Gracefully")
    );
}

#[test]
fn a_second_signal_ends_a_leave_at_once() {
    let one = Running::start("t1", |options| {
        options.driver.config.serf.leave_propagate_delay = Duration::from_secs(60);
    });
    one.output.wait_for("EventMemberJoin");
    one.signal(Signal::Interrupt);
    one.output.wait_for("requesting graceful leave");
    one.signal(Signal::Hangup);
    let (exit, output) = one.wait();
    assert_eq!(exit, Exit::Abrupt);
    assert!(
        output
            .text()
            .contains("[WARN] serf: Shutdown without a Leave"),
        "{}",
        output.text()
    );
}

#[test]
fn a_leave_that_takes_longer_than_three_seconds_is_given_up() {
    let one = Running::start("t1", |options| {
        options.driver.config.serf.leave_propagate_delay = Duration::from_secs(600);
    });
    one.output.wait_for("EventMemberJoin");
    one.signal(Signal::Interrupt);
    let (exit, output) = one.wait();
    assert_eq!(exit, Exit::Abrupt);
    assert!(
        output
            .text()
            .contains("[WARN] serf: Shutdown without a Leave"),
        "{}",
        output.text()
    );
}

#[test]
fn a_leave_by_rpc_is_answered_and_ends_with_0() {
    let one = Running::start("t1", |_| ());
    let mut client = one.client();
    assert_eq!(client.call("leave", None), "");
    assert_eq!(client.receive(), None, "the connection is closed");
    let (exit, output) = one.wait();
    assert_eq!(exit, Exit::Graceful);
    let mut lines = tail(&output, "    [INFO] agent.ipc: Graceful leave triggered");
    lines.retain(|line| !line.contains("Received event"));
    assert_eq!(
        lines,
        [
            "    [INFO] agent.ipc: Graceful leave triggered",
            "    [INFO] agent: requesting graceful leave from Serf",
            "    [INFO] serf: EventMemberLeave: t1 127.0.0.1",
            "    [INFO] agent: requesting serf shutdown",
            "    [INFO] agent: shutdown complete",
        ]
    );
}

#[test]
fn the_handlers_for_the_agents_own_leave_end_before_the_agent() {
    let folder = Folder::new();
    let path = folder.path("");
    let line = format!("member-leave=sleep 0.3; cut -f1 >> {path}$SERF_EVENT");
    let start = || Running::start("t1", |options| with_handlers(options, &[&line]));
    let one = start();
    one.output.wait_for("Received event: member-join");
    one.signal(Signal::Interrupt);
    assert_eq!(one.wait().0, Exit::Graceful);
    assert_eq!(folder.read("member-leave"), "t1\n");
    let one = start();
    one.output.wait_for("Received event: member-join");
    assert_eq!(one.client().call("leave", None), "");
    assert_eq!(one.wait().0, Exit::Graceful);
    assert_eq!(folder.read("member-leave"), "t1\nt1\n");
}

/// Returns a handler that runs until the folder is gone.
fn endless(folder: &Folder) -> String {
    format!(
        "member-leave=while [ -d {} ]; do sleep 0.01; done",
        folder.path("")
    )
}

#[test]
fn an_agent_waits_only_five_seconds_for_its_last_handlers() {
    let folder = Folder::new();
    let line = endless(&folder);
    let one = Running::start("t1", |options| with_handlers(options, &[&line]));
    one.output.wait_for("EventMemberJoin");
    one.signal(Signal::Interrupt);
    let (exit, output) = one.wait();
    assert_eq!(exit, Exit::Graceful);
    output.wait_for("' still runs at shutdown\n");
}

#[test]
fn a_second_signal_ends_the_wait_for_the_last_handlers() {
    let folder = Folder::new();
    let line = endless(&folder);
    let one = Running::start("t1", |options| with_handlers(options, &[&line]));
    one.output.wait_for("EventMemberJoin");
    one.signal(Signal::Interrupt);
    one.output.wait_for("Received event: member-leave");
    // The reply to the leave follows the event at once. Without it, the signal would end the leave
    // with the code 1.
    one.output.wait_for("slow, execution exceeding 1s");
    one.signal(Signal::Interrupt);
    assert_eq!(one.wait().0, Exit::Graceful);
}

#[test]
fn a_retry_join_that_reaches_nobody_ends_the_agent() {
    let one = Running::start("t1", |options| {
        let targets = vec![
            JoinTarget::from("127.0.0.1:1"),
            JoinTarget::from("127.0.0.1:1"),
        ];
        let interval = Duration::from_millis(1_200);
        options.driver.config.serf.retry_join = Some(RetryJoin {
            targets,
            interval,
            max: 1,
            replay: false,
        });
    });
    let (exit, output) = one.wait();
    assert_eq!((exit, exit.code()), (Exit::Abrupt, 1));
    let attempt = "    [INFO] agent: joining: [127.0.0.1:1 127.0.0.1:1] replay: false";
    assert_eq!(
        output
            .lines()
            .iter()
            .filter(|line| *line == attempt)
            .count(),
        2,
        "{}",
        output.text()
    );
    assert!(
        output
            .text()
            .contains("connection refused\n\n, retrying in 1.2s\n"),
        "{}",
        output.text()
    );
    assert_eq!(
        tail(
            &output,
            "    [ERR] agent: maximum retry join attempts made, exiting"
        ),
        [
            "    [ERR] agent: maximum retry join attempts made, exiting",
            "    [INFO] agent: requesting serf shutdown",
            "    [WARN] serf: Shutdown without a Leave",
            "    [INFO] agent: shutdown complete",
        ]
    );
}

#[test]
fn a_hangup_takes_over_what_can_change_and_says_what_cannot() {
    let long = villein_core::Tags::from([(b"role".to_vec(), vec![b'x'; 600])]);
    let mut reloads = vec![
        Err(vec!["Error decoding 'x.json': EOF".to_owned()]),
        Ok(Reload {
            errors: Vec::new(),
            state_files: Fingerprints::new(),
            changed: Vec::new(),
            warnings: vec!["Deprecation warning: 'Role' has been replaced with 'Tags'".to_owned()],
            log_level: Err(
                "Invalid log level: BOGUS. Valid log levels are: [TRACE DEBUG INFO WARN ERR]"
                    .to_owned(),
            ),
            tags: Some(long),
            settings: CheckedSettings::default(),
        }),
        Ok(Reload {
            errors: Vec::new(),
            state_files: Fingerprints::new(),
            changed: Vec::new(),
            warnings: vec!["read again".to_owned()],
            log_level: Ok(Level::Err),
            tags: None,
            settings: CheckedSettings {
                skip_leave_on_interrupt: true,
                ..CheckedSettings::default()
            },
        }),
    ]
    .into_iter();
    let one = Running::start("t1", |options| {
        options.daemon.reload = Some(Box::new(move || reloads.next().expect("three reloads")));
    });
    one.output.wait_for("Received event: member-join");
    let before = one.output.lines().len();
    one.signal(Signal::Hangup);
    one.output.wait_for("==> Failed to reload configs");
    one.signal(Signal::Hangup);
    one.output.wait_for("==> Failed to update tags: ");
    one.signal(Signal::Hangup);
    one.output.wait_for("==> read again");
    one.signal(Signal::Interrupt);
    let (exit, output) = one.wait();
    assert_eq!(exit, Exit::Abrupt, "an interrupt no longer leaves");
    assert_eq!(
        output.lines()[before..],
        [
            "==> Caught signal: hangup",
            "==> Reloading configuration...",
            "==> Error decoding 'x.json': EOF",
            "==> Failed to reload configs",
            "==> Caught signal: hangup",
            "==> Reloading configuration...",
            "==> Deprecation warning: 'Role' has been replaced with 'Tags'",
            "    [INFO] agent: Configuration reloaded, changed: nothing",
            "==> Invalid log level: BOGUS. Valid log levels are: [TRACE DEBUG INFO WARN ERR]",
            "==> Failed to update tags: Encoded length of tags exceeds limit of 512 bytes: they take 610 (role 608)",
            "==> Caught signal: hangup",
            "==> Reloading configuration...",
            "==> read again",
            "    [INFO] agent: Configuration reloaded, changed: nothing",
            "==> Caught signal: interrupt",
        ],
        "the last lines are below the new level"
    );
}

/// A pipe whose reader has gone.
struct Broken;

impl Write for Broken {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A stopped terminal. Writes block until the test resumes it.
#[derive(Clone, Default)]
struct Stopped(Arc<(Mutex<bool>, Condvar)>, Output);

impl Write for Stopped {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (goes_on, changed) = &*self.0;
        drop(
            changed
                .wait_while(goes_on.lock().expect("no panic"), |goes_on| !*goes_on)
                .expect("no panic"),
        );
        self.1.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn an_agent_whose_output_is_stopped_serves_and_writes_it_later() {
    let terminal = Stopped::default();
    let sink = terminal.clone();
    let one = Running::start("t1", |options| options.driver.sink = Box::new(sink));
    let mut client = one.client();
    client.event("x", "");
    assert_eq!(terminal.1.text(), "");
    *terminal.0.0.lock().expect("no panic") = true;
    terminal.0.1.notify_all();
    terminal.1.wait_for("Received event: user-event: x");
    assert!(terminal.1.text().contains(
        "==> Starting Serf agent...\n==> Starting Serf agent RPC...\n==> Serf agent running!"
    ));
}

#[test]
fn an_agent_ends_although_nobody_reads_its_last_lines() {
    let terminal = Stopped::default();
    let sink = terminal.clone();
    let one = Running::start("t1", |options| options.driver.sink = Box::new(sink));
    let mut client = one.client();
    assert_eq!(client.call("leave", None), "");
    assert_eq!(one.wait().0, Exit::Graceful);
    assert_eq!(terminal.1.text(), "");
}

#[test]
fn an_agent_whose_output_nobody_reads_ends() {
    let mut options = options("t1", &Output::default());
    options.driver.sink = Box::new(Broken);
    let exit = Daemon::start(options).expect("starts").run();
    assert_eq!((exit, exit.code()), (Exit::BrokenPipe, 141));
}
