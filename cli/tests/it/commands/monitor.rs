//! `serf monitor` against a scripted fake agent.

use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use villein_testing::{Value, map, text};

use crate::support::fake_agent::{Answer, FakeAgent, Step, header};
use crate::support::process::{Agent, Process, Program};
use crate::support::scripted::member;
use crate::support::serf::{Finished, command, serf, transcript};

/// Sequence numbers of the command's requests. The handshake has 1.
const STREAM: u64 = 2;
const MONITOR: u64 = 3;

fn log(line: &str) -> [Value; 2] {
    [header("", MONITOR), map([("Log", text(line))])]
}

fn user_event() -> [Value; 2] {
    let event = map([
        ("Coalesce", Value::Bool(false)),
        ("Event", text("user")),
        ("LTime", Value::Uint(3)),
        ("Name", text("hello")),
        ("Payload", Value::Blob(b"world".to_vec())),
    ]);
    [header("", STREAM), event]
}

fn query() -> [Value; 2] {
    let event = map([
        ("Event", text("query")),
        ("ID", Value::Uint(300)),
        ("LTime", Value::Uint(200)),
        ("Name", text("load")),
        ("Payload", Value::Nil),
    ]);
    [header("", STREAM), event]
}

fn member_update() -> [Value; 2] {
    let member = member(
        b"n1",
        &[127, 0, 0, 11],
        "alive",
        &[("role", "web"), ("hello", "world")],
    );
    [
        header("", STREAM),
        map([
            ("Event", text("member-update")),
            ("Members", Value::Array(vec![member])),
        ]),
    ]
}

fn script(records: impl IntoIterator<Item = [Value; 2]>) -> Vec<Step> {
    let then = records.into_iter().flatten().collect();
    vec![
        Step::ok("handshake"),
        Step::ok("stream"),
        Step::with("monitor", Answer::Reply { error: "", then }),
    ]
}

/// Otherwise a client whose host has vanished would keep its place for ever, and `serf monitor`
/// would wait for ever.
#[test]
fn both_ends_of_an_idle_connection_check_that_the_other_is_there() {
    let agent = Agent::start(net!(), 11, "n1", &[]);
    let _monitor =
        Process::spawn(&mut Program::Ours.command(&["monitor", "-rpc-addr", &agent.rpc_addr]));
    let ip: Ipv4Addr = agent.ip.parse().expect("an address");
    let end = format!(" {:08X}:{:04X} ", u32::from_ne_bytes(ip.octets()), 7373);
    let checked = |_: &Agent| {
        let connections =
            std::fs::read_to_string("/proc/net/tcp").expect("the system's list of connections");
        let connections = connections.lines().filter(|line| line.contains(&end));
        // State 1 is an established connection, and timer 2 that of keep-alive.
        connections
            .filter(|line| line.contains(" 01 ") && line.contains(" 02:"))
            .count()
    };
    agent.wait_until("keep-alive at both ends", checked, |ends| *ends == 2);
}

#[test]
fn logs_and_events_are_shown_until_the_agent_goes_away() {
    let line = "2026/11/23 06:21:14 [INFO] serf: EventMemberUpdate: n1";
    let agent = FakeAgent::start(script([log(line), member_update(), user_event(), query()]));
    let run = serf(&["monitor", "-log-level=debug", "-rpc-addr", &agent.address]);
    assert_eq!((run.code, run.stderr.as_str()), (Some(1), ""));
    // Each line is compared separately, because HashiCorp's Serf prints the lines of a block in
    // random order.
    let captured = transcript("monitor-debug");
    for line in run.stdout.lines().take(9).filter(|line| !line.is_empty()) {
        assert!(captured.lines().any(|known| known == line), "{line}");
    }
    insta::assert_snapshot!("monitor", run.stdout);
    let bodies = agent.bodies();
    assert_eq!(*bodies[1].field("Type"), text("*"));
    assert_eq!(*bodies[2].field("LogLevel"), text("debug"));
}

#[test]
fn a_level_that_the_agent_does_not_know_is_an_error() {
    let agent = FakeAgent::start(vec![
        Step::ok("handshake"),
        Step::ok("stream"),
        Step::refused("monitor", "Unknown log level: FOO"),
    ]);
    let run = serf(&["monitor", "-log-level=foo", "-rpc-addr", &agent.address]);
    assert_eq!(
        (run.code, run.stdout),
        (Some(1), transcript("monitor-badlevel"))
    );
    agent.bodies();
}

#[test]
fn a_refused_stream_is_an_error() {
    let agent = FakeAgent::start(vec![
        Step::ok("handshake"),
        Step::refused("stream", "Authentication required"),
    ]);
    let run: Finished = serf(&["monitor", "-rpc-addr", &agent.address]);
    assert_eq!(
        (run.code, run.stdout.as_str()),
        (Some(1), "Error starting stream: Authentication required\n")
    );
    agent.bodies();
}

#[test]
fn an_interrupt_ends_the_monitor_with_success() {
    let mut steps = script([log("2026/11/23 06:21:14 [INFO] agent: one line")]);
    // The client never sends this, so the connection stays open until the client is gone.
    steps.push(Step::idle());
    let agent = FakeAgent::start(steps);
    let mut child = command(&["monitor", "-rpc-addr", &agent.address])
        .stdout(Stdio::piped())
        .spawn()
        .expect("starts");
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    // The command installs its signal handler before it prints the first line.
    assert!(
        lines
            .next()
            .expect("a line")
            .expect("text")
            .ends_with("one line")
    );
    kill_process(Pid::from_child(&child), Signal::INT).expect("the process is ours");
    assert_eq!(child.wait().expect("it ends").code(), Some(0));
    assert_eq!(lines.count(), 0);
    agent.bodies();
}
