//! Clusters with HashiCorp's agents and ours.

use crate::support::process::{Agent, Net, Program, wait_for_members};

/// All members alive, in the format of `wait_for_members`.
pub(crate) const ALL: &str = "n1 alive, n2 alive, n3 alive";

/// Starts two agents of HashiCorp's Serf, n1 and n3, and one of ours, n2. n2 joins n1, and n3 joins
/// n2.
pub(crate) fn mixed(original: &Program, net: Net, words: &[&str]) -> [Agent; 3] {
    let one = Agent::start_program(original.clone(), net, 11, "n1", words);
    let two = Agent::start(net, 12, "n2", &[words, &["-join", &one.ip]].concat());
    let three = Agent::start_program(
        original.clone(),
        net,
        13,
        "n3",
        &[words, &["-join", &two.ip]].concat(),
    );
    let agents = [one, two, three];
    wait_for_members(&agents, ALL);
    agents
}

/// Returns the section `gossip` of `serf info`.
pub(crate) fn gossip(agent: &Agent) -> serde_json::Value {
    let json: serde_json::Value =
        serde_json::from_str(&agent.ask(&["info", "-format=json"])).expect("JSON");
    json["gossip"].clone()
}

#[track_caller]
pub(crate) fn wait_for_encoding(agent: &Agent, encoding: &str) {
    agent.wait_until(encoding, gossip, |gossip| gossip["encoding"] == encoding);
}

/// Checks that no agent has logged a warning or an error.
pub(crate) fn no_complaints(agents: &[Agent]) {
    for agent in agents {
        let text = agent.process.output.text();
        let complaint = text
            .lines()
            .find(|line| line.contains("[ERR]") || line.contains("[WARN]"));
        let source = agent.process.output.source();
        assert_eq!(complaint, None, "{}{source}", agent.name);
    }
}

/// Repeats a key command until all members respond, and returns its output. With the profile
/// `local` a query is sent twice, and HashiCorp's Serf may pick the same member both times. Even
/// clusters of HashiCorp's Serf alone miss a response in about 1 percent of queries.
pub(crate) fn all_answer(agent: &Agent, words: &[&str]) -> String {
    let ask = |agent: &Agent| {
        let run = agent.run(words);
        (run.code, run.stdout)
    };
    agent
        .wait_until("the answer of all", ask, |(code, _)| *code == Some(0))
        .1
}
