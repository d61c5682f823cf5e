//! Runs the example programs of both libraries beside an agent.
//!
//! Cargo does not build the examples for a single target of tests, so these tests are ignored.
//! `.ci/tests examples::` builds the examples and runs them.

use std::env::current_exe;
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use villein::{Agent, Event, Feed, Question};
use villein_testing::{PATIENCE, side_by_side, wait_until};

/// A running example, which is killed if the test fails.
struct Example(Child);

impl Example {
    fn start(name: &str, arguments: &[&str]) -> Self {
        let test = current_exe().expect("a path");
        let mut candidates = test.ancestors().map(|it| it.join("examples").join(name));
        let binary = candidates.find(|it| it.is_file()).expect("it is built");
        let mut command = Command::new(binary);
        command.args(arguments).stdin(Stdio::piped());
        Self(command.stdout(Stdio::null()).spawn().expect("it starts"))
    }

    fn succeeds(mut self) {
        drop(self.0.stdin.take());
        wait_until(|| self.0.try_wait().expect("a child").is_some());
        assert!(self.0.wait().expect("a child").success());
    }
}

impl Drop for Example {
    fn drop(&mut self) {
        _ = self.0.kill();
    }
}

/// Returns an address for a program that cannot bind port 0. Its port is below those that the
/// system hands out, so that no other test gets it before the program has started.
fn free_addr() -> SocketAddr {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    let first = 20_000 + (std::process::id() % 100) as u16 * 100;
    let ports = std::iter::repeat_with(|| first + TAKEN.fetch_add(1, Ordering::Relaxed));
    ports
        .filter_map(|port| {
            TcpListener::bind(("127.0.0.1", port))
                .ok()?
                .local_addr()
                .ok()
        })
        .find(|addr| UdpSocket::bind(addr).is_ok())
        .expect("a port")
}

/// Starts an agent, and an example that joins it. Returns once the example is a member.
fn beside_an_agent(name: &str) -> (Agent, Feed<Event>, Example) {
    let agent = Agent::builder("a").bind("127.0.0.1:0").start();
    let agent = agent.expect("it starts");
    let mut events = agent.events();
    let [own, member] = [free_addr(), agent.addr()].map(|addr| addr.to_string());
    let example = Example::start(name, &["example", &own, &member]);
    wait_for(
        &mut events,
        |event| matches!(event, Event::Joined(member) if member.name == "example"),
    );
    (agent, events, example)
}

#[track_caller]
fn wait_for(events: &mut Feed<Event>, is_it: impl Fn(&Event) -> bool) {
    while !is_it(&events.wait_for(PATIENCE).expect("an event arrives")) {}
}

fn has_left(event: &Event) -> bool {
    matches!(event, Event::Left(member) if member.name == "example")
}

#[test]
#[ignore = "slow: needs the built examples"]
fn slow_examples_of_the_agent_join_answer_and_leave() {
    let examples = [("tasks", "version"), ("threads", "uptime")];
    side_by_side(examples, |(name, query)| {
        let (agent, mut events, example) = beside_an_agent(name);
        // The example may not listen for queries yet.
        wait_until(|| {
            let question = Question::new(query).to(["example"]);
            let answers = agent.query(question).wait().expect("it is sent");
            answers.into_iter().any(|answer| answer.from == "example")
        });
        agent.event("stop", "").wait().expect("it is sent");
        wait_for(&mut events, has_left);
        example.succeeds();
    });
}

#[test]
#[ignore = "slow: needs the built examples"]
fn slow_the_example_of_the_core_joins_sends_and_leaves() {
    let (_agent, mut events, mut example) = beside_an_agent("std_sockets");
    writeln!(example.0.stdin.as_mut().expect("a pipe"), "hello").expect("it reads");
    wait_for(&mut events, |event| matches!(event, Event::User(_)));
    example.succeeds();
    wait_for(&mut events, has_left);
}
