//! Events, queries, tags and keys. Commands of this program and of HashiCorp's Serf must print the
//! same for agents of both.

use villein_testing::{KEY, OTHER_KEY, side_by_side};

use crate::support::process::{Agent, Net, Program, original};
use crate::support::serf::{Finished, without_encoding, without_help};

/// Starts one agent of each program with the same options. They form no cluster.
fn agents(original: &Program, net: Net, words: &[&str]) -> [Agent; 2] {
    let start =
        |program: &Program, host| Agent::start_program(program.clone(), net, host, "n1", words);
    [start(&Program::Ours, 11), start(original, 12)]
}

/// Returns the exit code and sorted output of a command, with `IP` for the agent's address.
fn shown(run: &Finished, agent: &Agent) -> (Option<i32>, Vec<String>) {
    let mut lines: Vec<String> = without_help(&run.stdout)
        .lines()
        .map(|line| without_encoding(line).replace(&agent.ip, "IP"))
        .collect();
    lines.sort_unstable();
    (run.code, lines)
}

/// Runs each command of both programs against both agents, and compares the outputs. Each agent
/// receives the command twice, so repeating it must not change the output.
fn both_show_the_same(original: &Program, [ours, theirs]: &[Agent; 2], commands: &[&[&str]]) {
    for words in commands {
        let wanted = shown(&original.client(&theirs.rpc_addr, words), theirs);
        for (client, agent) in [
            (&Program::Ours, theirs),
            (original, ours),
            (&Program::Ours, ours),
        ] {
            assert_eq!(
                shown(&client.client(&agent.rpc_addr, words), agent),
                wanted,
                "{words:?} of {client:?} at the agent{}",
                agent.process.output.source()
            );
        }
    }
}

#[test]
fn events_and_tags_are_answered_alike() {
    let Some(original) = original() else { return };
    let agents = agents(&original, net!(), &["-tag", "a=1", "-tag", "b=2"]);
    let (long, longer) = ("x".repeat(490), "x".repeat(600));
    both_show_the_same(
        &original,
        &agents,
        &[
            &["event", "deploy", "v1"],
            &["event", "-coalesce=false", "", ""],
            &["event", "e", &long],
            &["event", "e", &longer],
            &[
                "tags", "-set", "c=", "-set", "a=3", "-delete", "b", "-delete", "nosuch",
            ],
            &[
                "members",
                "-tag",
                "a=3",
                "-tag",
                "c=",
                "-status=alive",
                "-format=json",
                "-name=nosuch",
            ],
            &["tags", "-set", "a"],
            &["rtt", "nosuch"],
            &["rtt", "n1"],
            &["rtt", "n1", "n1"],
            &["rtt"],
            &["reachability"],
            &["reachability", "-verbose=false"],
            &["force-leave", "-prune", "nosuch"],
        ],
    );
    for agent in &agents {
        agent
            .process
            .output
            .wait_for("[INFO] agent: Received event: user-event: \n");
        agent
            .process
            .output
            .wait_for("[INFO] agent: Received event: user-event: deploy\n");
        assert!(agent.ask(&["info"]).ends_with("tags:\n\ta = 3\n\tc = \n"));
    }
}

#[test]
fn queries_are_answered_alike() {
    let Some(original) = original() else { return };
    let words = [
        "-tag=role=web",
        "-event-handler=query:load=echo 0.5; echo of $SERF_TAG_ROLE >&2; cat",
        "-event-handler=query:load=echo second",
        "-event-handler=query:bad=echo out; exit 1",
    ];
    let long = "x".repeat(1024);
    let commands: [&[&str]; 11] = [
        &["query", "-timeout=5s", "load", "now"],
        &["query", "-timeout=5s", "-format=json", "load", "now\n"],
        &["query", "-timeout=5s", "-no-ack", "load"],
        &["query", "-timeout=5s", "-relay-factor=3", "bad"],
        &["query", "-timeout=100ms", "-node=n2", "load"],
        &["query", "-timeout=100ms", "-tag=role=db", "load"],
        &["query", "-timeout=5s", "-tag=role=e", "-node=n1", "load"],
        &["query", "-timeout=100ms", "-tag=role=(", "load"],
        &["query", "-timeout=-1s", "load"],
        &["query", "_serf_stats"],
        &["query", "load", &long],
    ];
    side_by_side(commands, |command| {
        // Each query has its own agents, because handlers take turns and could miss the timeout.
        let agents = agents(&original, net!(), &words);
        both_show_the_same(&original, &agents, &[command]);
        for agent in &agents {
            let output = &agent.process.output;
            if command.ends_with(&["bad"]) {
                output.wait_for(
                    "[ERR] agent: Error invoking script 'echo out; exit 1': exit status 1",
                );
            } else if command.ends_with(&["load", "now"]) {
                output.wait_for(
                    "'query: load': failed to respond to key query: response already sent\n",
                );
            }
        }
    });
}

#[test]
fn keys_are_answered_alike() {
    let Some(original) = original() else { return };
    let commands: [&[&str]; 12] = [
        &["keys", "-list"],
        &["keys", "-install", OTHER_KEY],
        &["keys", "-install", OTHER_KEY],
        &["keys", "-install", "YWJj"],
        &["keys", "-install", "not base64!"],
        &["keys", "-list"],
        &["keys", "-remove", KEY],
        &["keys", "-use", "MDEyMzQ1Njc4OWFiY2RlZg=="],
        &["keys", "-use", OTHER_KEY],
        &["keys", "-remove", KEY],
        &["keys", "-remove", KEY],
        &["keys", "-list"],
    ];
    side_by_side([&["-encrypt", KEY][..], &[]], |words| {
        both_show_the_same(&original, &agents(&original, net!(), words), &commands);
    });
}

#[test]
fn older_protocols_have_the_same_commands() {
    let Some(original) = original() else { return };
    side_by_side(["-protocol=2", "-protocol=3", "-protocol=4"], |protocol| {
        let words = [protocol, "-role=web"];
        let agents = agents(&original, net!(), &words);
        let commands: [&[&str]; 5] = [
            &["members", "-detailed"],
            &["event", "-coalesce=false", "deploy"],
            &["query", "-timeout=3s", "load"],
            &["keys", "-list"],
            &["reachability", "-verbose=maybe"],
        ];
        both_show_the_same(&original, &agents, &commands);
    });
}
