//! What an agent or a command does with the input that has arrived between SIGSTOP and SIGCONT.

use rustix::process::Signal;
use villein_core::internal::wire::Message;
use villein_testing::{Folder, Value, map, text, wait_until};

use crate::support::attacker::{Attacker, accused, addr};
use crate::support::process::{Agent, Net, Process, children};
use crate::support::runs::{blocked, deploy, spawn, unblock, wait_for_start};

/// Starts n1 and n2 with a handler. Neither gives up on the other while that is stopped.
fn pair(net: Net, folder: &Folder, handler: &str) -> [Agent; 2] {
    let config = folder.write(
        "c.json",
        r#"{"gossip": {"probe_interval": "60s", "probe_timeout": "10s"}}"#,
    );
    let flags = ["-profile=lan", "-config-file", &config, handler];
    let one = Agent::start(net, 11, "n1", &flags);
    let two = Agent::start(net, 12, "n2", &[&flags[..], &["-join", &one.ip]].concat());
    one.wait_for_members("n1 alive, n2 alive");
    [one, two]
}

fn stop(process: &Process) {
    process.signal(Signal::STOP);
    wait_until(|| children(std::process::id()).contains(&(process.id(), 'T')));
}

/// Returns once a timeout of this length has passed, by asking n1, which is stopped.
fn outlast(two: &Agent, timeout: &str) {
    let run = two.run(&["query", "-node=n1", timeout, "other"]);
    assert!(run.stdout.contains("Total Acks: 0"), "{run}");
}

#[test]
fn a_waiting_response_counts_although_its_query_has_timed_out() {
    let folder = blocked();
    let [one, two] = pair(net!(), &folder, &format!("{}; echo done", deploy(&folder)));
    // The command would give up on an agent that is frozen for this long.
    let mut client = one.client();
    let body = map([
        ("FilterNodes", Value::Array(vec![text("n2")])),
        ("Name", text("deploy")),
        ("Timeout", Value::Uint(15_000_000_000)),
    ]);
    let query = client.subscribe("query", Some(body));
    wait_for_start(&folder, "n2\n");
    stop(&one.process);
    // The agent reacts to the offer of a run, which must not fire its timers either.
    let run = two.run(&["run", "-node=n1", "-timeout=1s", "other"]);
    assert!(run.stdout.contains("n1: unreachable"), "{run}");
    unblock(&folder);
    outlast(&two, "-timeout=15s");
    one.process.signal(Signal::CONT);
    let record = client.record(query);
    assert_eq!(record.field("Type"), &text("response"), "{record:?}");
}

#[test]
fn a_query_from_the_end_of_the_stop_keeps_its_timeout_and_its_turn() {
    let folder = Folder::new();
    let [one, two] = pair(net!(), &folder, "-event-handler=query:load=echo low");
    // The gossip of this event arms a timer that is due early in the stop.
    one.client().event("deploy", "");
    stop(&one.process);
    outlast(&two, "-timeout=15s");
    let query = spawn(&two, &["query", "-timeout=10s", "load"]);
    query.output.wait_for("Response from 'n2'");
    two.client().event("later", "");
    outlast(&two, "-timeout=1s");
    one.process.signal(Signal::CONT);
    query.output.wait_for("Response from 'n1': low");
    one.process.output.wait_for("user-event: later");
    let log = one.process.output.text();
    let (before_event, _) = log.split_once("user-event: later").expect("it is logged");
    assert!(before_event.contains("query: load"), "{log}");
}

#[test]
fn a_waiting_verdict_leaves_its_member_time_to_answer() {
    let (net, folder) = (net!(), Folder::new());
    let [one, two] = pair(net, &folder, "-event-handler=true");
    one.client().event("deploy", "");
    stop(&one.process);
    outlast(&two, "-timeout=25s");
    // Otherwise the ack of n2 could arrive while n1 is still reading its backlog.
    stop(&two.process);
    let accuser = Attacker::at(&net.ip(13));
    accuser.send_to(
        addr(&one).socket_addr(),
        &[Message::Dead(accused("n2", 9, "n3"))],
    );
    one.process.signal(Signal::CONT);
    assert_eq!(one.members(), "n1 alive, n2 alive");
}

#[test]
fn a_health_check_does_not_count_its_own_stop_against_the_agent() {
    let folder = Folder::new();
    let [one, two] = pair(net!(), &folder, "-event-handler=true");
    stop(&one.process);
    let health = spawn(&one, &["health", "-timeout=10s"]);
    // Its second thread asks the agent.
    let threads = || std::fs::read_dir(format!("/proc/{}/task", health.id())).expect("it runs");
    wait_until(|| threads().count() > 1);
    stop(&health);
    outlast(&two, "-timeout=11s");
    one.process.signal(Signal::CONT);
    health.signal(Signal::CONT);
    let (_, text) = health.end();
    assert!(!text.is_empty() && !text.contains("no answer"), "{text}");
}
