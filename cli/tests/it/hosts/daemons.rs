//! Daemons that are slower than the agent: a syslog without systemd, and a service manager that
//! does not read.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use villein_testing::{Folder, PATIENCE, wait_until};

use crate::support::process::{Agent, Process, Program, UP};
use crate::support::surroundings::Host;

/// Members that join at once. The queue of a syslog socket has room for ten lines, unless systemd
/// has raised that.
const MEMBERS: usize = 24;

/// HashiCorp's agent is no measure here: it drops a line if the syslog does not take it in time.
#[test]
fn a_syslog_with_a_short_queue_gets_every_line_of_a_burst() {
    let Some(host) =
        Host::new("mount -t tmpfs none /run; [ ! -e /dev/log ] || mount --bind /dev/null /dev/log")
    else {
        return;
    };
    let syslog = host.spawn_test("hosts::daemons::reads_slowly");
    syslog.output.wait_for("reading slowly\n");
    let member = |number: usize| -> Process {
        let (name, bind) = (
            format!("-node=m{number}"),
            format!("-bind=127.0.2.{number}"),
        );
        host.agent(
            &Program::Ours,
            &[&name, &bind, "-rpc-addr=off", "-retry-join=127.0.2.1"],
        )
    };
    let members: Vec<Process> = (1..=MEMBERS).map(member).collect();
    members[0].output.wait_until("all members", |text| {
        text.matches("EventMemberJoin: m").count() == MEMBERS
    });
    let agent = host.agent(
        &Program::Ours,
        &["-bind=127.0.1.1", "-syslog", "-join=127.0.2.1"],
    );
    agent.output.wait_for(UP);
    let joined = |text: &str| text.matches("EventMemberJoin: ").count() == MEMBERS + 1;
    agent.output.wait_until("all members", joined);
    syslog.output.wait_until("all members", joined);
}

#[test]
#[ignore = "the test above starts it as a syslog on a host of its own"]
fn reads_slowly() {
    let socket = UnixDatagram::bind("/run/syslog").expect("binds");
    println!("reading slowly");
    let mut line = [0; 4_096];
    // The timeout of another socket is a pause that needs no clock.
    let pause = UnixDatagram::unbound().expect("a socket");
    pause
        .set_read_timeout(Some(Duration::from_millis(2)))
        .expect("a socket");
    loop {
        let len = socket.recv(&mut line).expect("a line");
        println!("{}", String::from_utf8_lossy(&line[..len]).trim_end());
        assert!(pause.recv(&mut [0]).is_err());
    }
}

#[test]
fn a_service_manager_that_does_not_read_stops_nothing() {
    let folder = Folder::new();
    let manager = UnixDatagram::bind(folder.path("notify")).expect("binds");
    let other = UnixDatagram::unbound().expect("a socket");
    other.set_nonblocking(true).expect("a socket");
    while other.send_to(b"STATUS=x", folder.path("notify")).is_ok() {}
    let agent = Agent::spawn(net!(), 11, "n1", &[], |line| {
        Process::spawn(
            Program::Ours
                .command(line)
                .env("NOTIFY_SOCKET", folder.path("notify")),
        )
    });
    agent.process.output.wait_for(UP);
    assert_eq!(agent.members(), "n1 alive");
    manager.set_read_timeout(Some(PATIENCE)).expect("a socket");
    let mut message = [0; 512];
    wait_until(|| {
        let len = manager.recv(&mut message).expect("a message");
        message[..len].windows(7).any(|word| word == b"READY=1")
    });
}
