//! Mixed clusters with HashiCorp's Serf: leaves, failures, address changes, replacements, key
//! rotation and name conflicts.

use rustix::process::Signal;
use villein_testing::{Folder, KEY, OTHER_KEY};

use crate::support::mixed::{ALL, all_answer, mixed};
use crate::support::process::{Agent, Program, original, wait_for_members};

/// Index of our agent among the three of a mixed cluster.
const OURS: usize = 1;

#[test]
fn who_leaves_has_left_for_both_sides() {
    let Some(original) = original() else { return };
    let net = net!();
    let agents = mixed(&original, net, &[]);
    agents[OURS].ask(&["leave"]);
    wait_for_members([&agents[0], &agents[2]], "n1 alive, n2 left, n3 alive");
    let again = Agent::start(net, 12, "n2", &["-join", &agents[0].ip]);
    again.wait_for_members(ALL);
    agents[0].ask(&["leave"]);
    wait_for_members([&again, &agents[2]], "n1 left, n2 alive, n3 alive");
}

#[test]
fn who_is_killed_fails_for_both_sides_and_may_be_forced_out_and_forgotten() {
    let Some(original) = original() else { return };
    let net = net!();
    let agents = mixed(&original, net, &[]);
    // The new agents join through all three members. With the profile `local` gossip sends a
    // message to at most two members.
    let joins = [
        "-join",
        &agents[0].ip,
        "-join",
        &agents[1].ip,
        "-join",
        &agents[2].ip,
    ];
    let four = Agent::start(net, 14, "n4", &joins);
    let five = Agent::start_program(original, net, 15, "n5", &joins);
    wait_for_members(&agents, "n1 alive, n2 alive, n3 alive, n4 alive, n5 alive");
    four.process.signal(Signal::KILL);
    five.process.signal(Signal::KILL);
    wait_for_members(
        &agents,
        "n1 alive, n2 alive, n3 alive, n4 failed, n5 failed",
    );
    // Each program forces out an agent of the other.
    agents[0].ask(&["force-leave", "n4"]);
    agents[OURS].ask(&["force-leave", "n5"]);
    wait_for_members(&agents, "n1 alive, n2 alive, n3 alive, n4 left, n5 left");
    // Gossip may pick only the two dead members as targets, so the commands are repeated.
    for agent in &agents {
        agent.wait_until(
            ALL,
            |agent| {
                agents[0].run(&["force-leave", "-prune", "n5"]);
                agents[OURS].run(&["force-leave", "-prune", "n4"]);
                agent.members()
            },
            |members| members == ALL,
        );
    }
}

#[test]
fn who_left_comes_back_under_another_address_on_either_side() {
    let Some(original) = original() else { return };
    let net = net!();
    let agents = mixed(&original, net, &[]);
    let [one, two, three] = agents;
    two.ask(&["leave"]);
    three.ask(&["leave"]);
    one.wait_for_members("n1 alive, n2 left, n3 left");
    let two = Agent::start(net, 22, "n2", &["-join", &one.ip]);
    let three = Agent::start_program(original, net, 23, "n3", &["-join", &two.ip]);
    for agent in [&one, &two, &three] {
        agent.wait_for_members(ALL);
        let text = agent.ask(&["members"]);
        assert!(
            text.contains(&format!("{}:7946", net.ip(22)))
                && text.contains(&format!("{}:7946", net.ip(23))),
            "{text}"
        );
    }
}

#[test]
fn an_agent_is_replaced_in_place_by_the_other_program_and_back() {
    let Some(original) = original() else { return };
    let net = net!();
    let mut agents: Vec<Agent> = mixed(&original, net, &[]).into();
    let mut is_ours = [false, true, false];
    for round in 0..4 {
        let at = round % 3;
        let old = agents.remove(at);
        is_ours[at] = !is_ours[at];
        let program = if is_ours[at] {
            Program::Ours
        } else {
            original.clone()
        };
        let (name, host) = (old.name.clone(), 11 + u8::try_from(at).expect("small"));
        drop(old);
        let join = agents[0].ip.clone();
        let new = Agent::start_program(program, net, host, &name, &["-join", &join]);
        agents.insert(at, new);
        wait_for_members(&agents, ALL);
        let event = format!("round-{round}");
        agents[at].ask(&["event", &event]);
        for agent in &agents {
            agent
                .process
                .output
                .wait_for(&format!("Received event: user-event: {event}\n"));
        }
    }
}

#[test]
fn keys_are_rotated_from_either_side() {
    let Some(original) = original() else { return };
    let net = net!();
    let folder = Folder::new();
    let files = ["1", "2", "3"].map(|name| folder.write(name, &format!("[\"{KEY}\"]")));
    let one = Agent::start_program(
        original.clone(),
        net,
        11,
        "n1",
        &["-keyring-file", &files[0]],
    );
    let two = Agent::start(
        net,
        12,
        "n2",
        &["-keyring-file", &files[1], "-join", &one.ip],
    );
    let words = ["-keyring-file", &files[2], "-join", &two.ip];
    let three = Agent::start_program(original, net, 13, "n3", &words);
    let agents = [one, two, three];
    wait_for_members(&agents, ALL);
    for (at, old, new) in [(&agents[1], KEY, OTHER_KEY), (&agents[0], OTHER_KEY, KEY)] {
        for words in [
            ["keys", "-install", new],
            ["keys", "-use", new],
            ["keys", "-remove", old],
        ] {
            all_answer(at, &words);
        }
        for agent in &agents {
            let listed = all_answer(agent, &["keys", "-list"]);
            assert!(
                listed.contains(new) && listed.contains("[3/3]") && !listed.contains(old),
                "{listed}"
            );
        }
        for file in &files {
            let kept = std::fs::read_to_string(file).expect("a file");
            assert!(kept.contains(new) && !kept.contains(old), "{kept}");
        }
    }
}

#[test]
fn of_two_agents_with_one_name_the_one_that_came_later_goes() {
    let Some(original) = original() else { return };
    let net = net!();
    let agents = mixed(&original, net, &[]);
    for program in [&Program::Ours, &original] {
        for name in ["n1", "n2"] {
            let words = ["-join", &agents[2].ip];
            let late = Agent::launch(program.clone(), net, 19, name, &words);
            late.process
                .output
                .wait_for("minority in name conflict resolution");
            let (_, text) = late.process.end();
            assert!(text.contains("agent: shutdown complete"), "{text}");
            wait_for_members(&agents, ALL);
        }
    }
}
