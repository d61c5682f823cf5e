//! The causes of failures as real agents show them. `dev/stress/why.py` adds faults of the network.

use rustix::process::Signal;
use serde_json::{Value, json};
use villein_testing::{KEY, side_by_side};

use crate::support::mixed::{mixed, no_complaints};
use crate::support::process::{Agent, original, three};

/// Returns the first finding about a member. Checks the exit code.
fn finding(agent: &Agent, member: &str) -> Value {
    let run = agent.run(&["why", "-format=json", member]);
    assert_eq!(run.code, Some(2), "{}", run.stdout);
    serde_json::from_str::<Value>(&run.stdout).expect("JSON")["findings"][0].take()
}

#[test]
fn a_killed_agent_has_its_reason_in_the_log_the_list_and_the_diagnosis() {
    let [one, two, killed] = three(net!(), &["-profile=lan"]);
    killed.process.signal(Signal::KILL);
    for agent in [&one, &two] {
        agent.process.output.wait_for(&format!(
            "EventMemberFailed: n3 {} (its host refuses connections)\n",
            killed.ip
        ));
    }
    let listed = one.ask(&["members", "-detailed", "-name=n3"]);
    assert!(
        listed.ends_with(" ago (its host refuses connections)\n"),
        "{listed}"
    );
    assert!(!one.ask(&["members", "-format=json"]).contains("refuses"));
    let finding = finding(&one, &format!("{}:7946", killed.ip));
    assert_eq!(
        (&finding["cause"], &finding["member"]),
        (&json!("process-dead"), &json!("n3"))
    );
    let table = two.run(&["reachability", "-matrix"]);
    assert_eq!(
        (table.code, table.stdout.matches("  refused\n").count()),
        (Some(1), 2),
        "{}",
        table.stdout
    );
    let unknown = one.run(&["why", "N3"]);
    assert_eq!(unknown.code, Some(1));
    assert!(
        unknown.stdout.starts_with("No member has the name 'N3'"),
        "{}",
        unknown.stdout
    );
}

#[test]
fn an_agent_whose_process_stood_still_is_named_and_is_not_healthy() {
    let [one, _two, stopped] = three(net!(), &["-profile=lan"]);
    stopped.process.signal(Signal::STOP);
    assert_eq!(finding(&one, "n3")["cause"], "frozen");
    stopped.process.signal(Signal::CONT);
    stopped.wait_until(
        "a warning",
        |agent| agent.run(&["health"]).stdout,
        |line| line.starts_with("WARNING") && line.contains("process was paused"),
    );
}

#[test]
fn hashicorps_agents_answer_the_tests_without_a_warning_and_are_named_as_a_limit() {
    let Some(original) = original() else { return };
    side_by_side(
        [&["-profile=lan"][..], &["-profile=lan", "-encrypt", KEY]],
        |words| {
            let agents = mixed(&original, net!(), words);
            let clock = agents[0].stat("query_time");
            let text = agents[1].run(&["why", "n1"]).stdout;
            assert!(
                text.starts_with("No fault found with n1: 3 members were tested, and 1 of them"),
                "{text}"
            );
            assert!(
                text.contains("\nNote: No report from n1, n3 (HashiCorp's Serf"),
                "{text}"
            );
            assert_eq!(agents[0].stat("query_time"), clock);
            no_complaints(&agents);
        },
    );
}

#[test]
fn a_leave_is_a_note_and_exits_with_zero() {
    let [one, _two, leaver] = three(net!(), &["-profile=lan"]);
    leaver.ask(&["leave"]);
    let run = one.run(&["why", "-format=json"]);
    let reply: Value = serde_json::from_str(&run.stdout).expect("JSON");
    assert_eq!(
        (run.code, &reply["findings"], &reply["changes"][0]["cause"]),
        (Some(0), &json!([]), &json!("left"))
    );
}

#[test]
fn a_second_agent_with_a_name_is_named_by_why_and_by_health() {
    let net = net!();
    let [one, _two, _three] = three(net, &["-profile=lan"]);
    let twin = Agent::start(net, 9, "n3", &["-profile=lan"]);
    twin.run(&["join", &one.ip]);
    one.wait_until(
        "a warning",
        |agent| agent.run(&["health"]).stdout,
        |line| line.starts_with("WARNING") && line.contains("both claim this name"),
    );
    assert_eq!(finding(&one, "n3")["cause"], "duplicate-name");
}
