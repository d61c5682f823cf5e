//! Commands whose agent ends or freezes while they wait.

use rustix::process::Signal;

use crate::support::fake_agent::{FakeAgent, Step, members};
use crate::support::process::{Agent, Process, Program};
use crate::support::serf::serf;

#[test]
fn a_query_fails_if_its_agent_closes_the_connection() {
    for words in [&["query", "-format=json", "load"][..], &["reachability"]] {
        let listing = (words[0] == "reachability").then(|| Step::body("members", members([])));
        let steps = [
            Some(Step::ok("handshake")),
            listing,
            Some(Step::ok("query")),
        ];
        let agent = FakeAgent::start(steps.into_iter().flatten().collect());
        let run = serf(&[&[words[0], "-rpc-addr", &agent.address], &words[1..]].concat());
        assert!(
            run.code == Some(1) && run.stderr.contains("the result is incomplete"),
            "{run}"
        );
        assert!(!run.stdout.contains("Successfully"), "{run}");
    }
}

#[test]
fn a_command_does_not_wait_for_a_frozen_agent() {
    let net = net!();
    let one = Agent::start(net, 11, "n1", &["-event-handler=query:slow=sleep 20"]);
    let two = Agent::start(net, 12, "n2", &[]);
    two.process.signal(Signal::STOP);
    let rpc = format!("-rpc-addr={}", one.rpc_addr);
    let start = |words: &[&str]| Process::spawn(&mut Program::Ours.command(words));
    let query = start(&["query", &rpc, "-timeout=1h", "slow"]);
    let join = start(&["join", &rpc, &two.ip]);
    query.output.wait_for("Ack from 'n1'");
    one.process.output.wait_for("joining: [");
    one.process.signal(Signal::STOP);
    query.end_with(1);
    assert!(join.end_with(1).contains("no answer from"));
}
