//! The agent as process 1 of a container.

use rustix::process::{Pid, Signal, kill_process};
use villein_testing::poll;

use crate::support::namespaces::first_process;
use crate::support::process::children;
use crate::support::process::{Agent, Process};

#[test]
fn an_agent_that_is_process_1_collects_orphans_and_leaves_on_sigint() {
    let handler = "-event-handler=query:orphan=(sleep 0.1 &) >/dev/null 2>&1; echo started";
    let Some(mut command) = first_process() else {
        return;
    };
    let start = |line: &[&str]| Process::spawn(command.arg(env!("CARGO_BIN_EXE_serf")).args(line));
    let agent = Agent::spawn(net!(), 11, "n1", &[handler], start).up();
    let [(first, _)] = children(agent.process.id())[..] else {
        panic!("unshare has one child")
    };
    for _ in 0..3 {
        assert!(agent.ask(&["query", "orphan"]).contains("started"));
    }
    let left = poll(|| children(first), |children| children.len() == 1);
    assert!(left.is_ok(), "{left:?}");
    let first = Pid::from_raw(first.cast_signed()).expect("a process");
    kill_process(first, Signal::INT).expect("it runs");
    let text = agent.process.end_with(0);
    assert!(text.contains("Gracefully shutting down agent..."), "{text}");
}

#[test]
fn sigquit_and_sigabrt_end_an_agent_that_is_process_1() {
    for (signal, code) in [(Signal::QUIT, 2), (Signal::ABORT, 134)] {
        let Some(mut command) = first_process() else {
            return;
        };
        let start =
            |line: &[&str]| Process::spawn(command.arg(env!("CARGO_BIN_EXE_serf")).args(line));
        let agent = Agent::spawn(net!(), 11, "n1", &[], start).up();
        let [(first, _)] = children(agent.process.id())[..] else {
            panic!("unshare has one child")
        };
        kill_process(
            Pid::from_raw(first.cast_signed()).expect("a process"),
            signal,
        )
        .expect("it runs");
        agent.process.end_with(code);
    }
}
