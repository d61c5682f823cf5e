//! Configuration reloads on SIGHUP, also from a disk that does not respond.

use std::sync::mpsc::sync_channel;
use std::time::Duration;

use villein::internal::driver::options::Exit;
use villein_core::Level;
use villein_daemon::config::fingerprints::Fingerprints;
use villein_daemon::sys::Signal;
use villein_daemon::{CheckedSettings, EventScript, Reload};
use villein_testing::{Folder, PATIENCE};

use crate::support::{Running, reloaded};

#[test]
fn an_agent_goes_on_while_its_configuration_cannot_be_read() {
    let (started, reads) = sync_channel(8);
    let (disk, answers) = sync_channel::<()>(8);
    let mut number = 0;
    let one = Running::start("t1", |options| {
        options.daemon.reload = Some(Box::new(move || {
            number += 1;
            started.send(number).expect("the test listens");
            answers.recv_timeout(PATIENCE).expect("the disk answers");
            let warnings = vec![format!("read {number}")];
            Ok(Reload {
                errors: Vec::new(),
                state_files: Fingerprints::new(),
                changed: Vec::new(),
                warnings,
                log_level: Ok(Level::Info),
                tags: None,
                settings: CheckedSettings::default(),
            })
        }));
    });
    one.output.wait_for("Received event: member-join");
    one.signal(Signal::Hangup);
    assert_eq!(reads.recv_timeout(PATIENCE), Ok(1));
    one.client().event("x", "");
    one.output.wait_for("Received event: user-event: x");

    // Signals during a read cause one more read, because the files may have changed since it began.
    for _ in 0..3 {
        one.signal(Signal::Hangup);
    }
    one.output.wait_until("three lines", |text| {
        text.matches("it will be read once more").count() == 3
    });
    disk.send(()).expect("it is read");
    one.output.wait_for("==> read 1\n");
    assert_eq!(reads.recv_timeout(PATIENCE), Ok(2));
    disk.send(()).expect("it is read");
    one.output.wait_for("==> read 2\n");
    one.signal(Signal::Hangup);
    assert_eq!(reads.recv_timeout(PATIENCE), Ok(3));
    disk.send(()).expect("it is read");
    one.output.wait_for("==> read 3\n");
    assert_eq!(
        one.output
            .text()
            .matches("==> Reloading configuration...\n")
            .count(),
        3
    );
}

#[test]
fn a_reload_takes_over_all_settings_of_handlers_and_signals() {
    let folder = Folder::new();
    let path = folder.path("");
    // The scripts of `a` and `b` wait for each other. The script of `endless` runs until it is
    // killed.
    let script = format!(
        "user=touch {path}$SERF_USER_EVENT; until [ -e {path}a ] && [ -e {path}b ]; do sleep 0.01; done; \
         echo saw both: $SERF_USER_EVENT; [ $SERF_USER_EVENT != endless ] || exec sleep 600"
    );
    let settings = CheckedSettings {
        leave_on_terminate: true,
        skip_leave_on_interrupt: false,
        event_handlers: EventScript::parse(&script).expect("reads"),
        event_handler_timeout: Some(Duration::from_secs(6)),
        event_handler_concurrency: 2,
        ..CheckedSettings::default()
    };
    let one = Running::start("t1", |options| {
        options.daemon.reload = Some(Box::new(move || reloaded(settings.clone())));
    });
    one.output.wait_for("Received event: member-join");
    one.signal(Signal::Hangup);
    one.output.wait_for("==> read again");
    let mut client = one.client();
    for name in ["a", "b", "endless"] {
        client.event(name, "");
    }
    one.output.wait_for("script output: saw both: a\n");
    one.output.wait_for("script output: saw both: b\n");
    one.output
        .wait_for("signal: terminated: it ran longer than 6s");
    one.signal(Signal::Terminate);
    assert_eq!(one.wait().0, Exit::Graceful);
}
