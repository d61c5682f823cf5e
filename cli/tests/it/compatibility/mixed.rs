//! Mixed clusters with HashiCorp's Serf: membership, tags, events, queries and gossip encodings.

use villein_testing::{KEY, OTHER_KEY, side_by_side};

use crate::support::mixed::{ALL, gossip, mixed, no_complaints, wait_for_encoding};
use crate::support::process::{Agent, Process, Program, original, wait_for_members};

#[test]
fn they_form_one_cluster_plain_or_encrypted_compressed_or_not() {
    let Some(original) = original() else { return };
    let settings = [
        &[][..],
        &["-disable-compression"],
        &["-encrypt", KEY],
        &["-encrypt", KEY, "-disable-compression"],
    ];
    side_by_side(settings, |words| {
        let agents = mixed(&original, net!(), words);
        assert_eq!(gossip(&agents[1])["because_of"], "n1, n3");
        for agent in &agents {
            agent.ask(&["event", &format!("from-{}", agent.name), "payload"]);
        }
        for (agent, other) in agents
            .iter()
            .flat_map(|agent| agents.iter().map(move |other| (agent, other)))
        {
            agent.process.output.wait_for(&format!(
                "Received event: user-event: from-{}\n",
                other.name
            ));
        }
        no_complaints(&agents);
    });
}

#[test]
fn agents_of_one_program_each_with_other_settings_of_compression_understand_each_other() {
    let Some(original) = original() else { return };
    let net = net!();
    let one = Agent::start_program(original, net, 11, "n1", &["-disable-compression"]);
    let two = Agent::start(net, 12, "n2", &["-join", &one.ip]);
    let three = Agent::start(net, 13, "n3", &["-disable-compression", "-join", &one.ip]);
    let agents = [one, two, three];
    wait_for_members(&agents, ALL);
    no_complaints(&agents);
}

#[test]
fn every_protocol_version_of_one_is_understood_by_the_other() {
    let Some(original) = original() else { return };
    side_by_side(["2", "3", "4"], |version| {
        for (older, newer) in [(&original, &Program::Ours), (&Program::Ours, &original)] {
            let net = net!();
            let words = ["-protocol", version, "-tag", "role=db"];
            let older = Agent::start_program(older.clone(), net, 11, "n1", &words);
            let words = ["-tag", "role=web", "-join", &older.ip];
            let newer = Agent::start_program(newer.clone(), net, 12, "n2", &words);
            let agents = [older, newer];
            for agent in &agents {
                agent.wait_for_members("n1 alive, n2 alive");
                let shown = agent.ask(&["members", "-detailed"]);
                assert!(
                    shown.contains("role=db") && shown.contains("role=web"),
                    "{shown}"
                );
                assert!(
                    shown.contains(&format!("Protocol Version: {version}")),
                    "{shown}"
                );
            }
            agents[0].ask(&["event", "old"]);
            agents[1].ask(&["event", "new"]);
            for agent in &agents {
                agent
                    .process
                    .output
                    .wait_for("Received event: user-event: old\n");
                agent
                    .process
                    .output
                    .wait_for("Received event: user-event: new\n");
            }
            no_complaints(&agents);
        }
    });
}

#[test]
fn tags_set_on_either_side_are_known_on_both() {
    let Some(original) = original() else { return };
    let agents = mixed(&original, net!(), &[]);
    agents[0].ask(&["tags", "-set", "role=db", "-set", "zone=1"]);
    agents[1].ask(&["tags", "-set", "role=web"]);
    agents[2].ask(&["tags", "-set", "role=cache"]);
    agents[0].ask(&["tags", "-delete", "zone"]);
    let tags = |agent: &Agent| {
        let json: serde_json::Value =
            serde_json::from_str(&agent.ask(&["members", "-format=json"])).expect("JSON");
        let mut rows: Vec<String> = json["members"]
            .as_array()
            .expect("members")
            .iter()
            .map(|row| row["tags"].to_string())
            .collect();
        rows.sort();
        rows
    };
    for agent in &agents {
        agent.wait_until("the tags", tags, |tags| {
            *tags
                == [
                    r#"{"role":"cache"}"#,
                    r#"{"role":"db"}"#,
                    r#"{"role":"web"}"#,
                ]
        });
    }
    no_complaints(&agents);
}

/// Returns the lines of `serf query` for an ack and a response from each of these members, sorted.
fn answers_of(names: &[&str]) -> Vec<String> {
    let acks = names.iter().map(|name| format!("Ack from '{name}'"));
    let responses = names
        .iter()
        .map(|name| format!("Response from '{name}': {name}"));
    acks.chain(responses).collect()
}

/// Returns the acks and responses that `serf query` has printed, sorted.
fn answers_in(text: &str) -> Vec<&str> {
    let mut lines = Vec::from_iter(text.lines().filter(|line| line.contains(" from '")));
    lines.sort_unstable();
    lines
}

#[test]
fn queries_reach_those_whom_their_filters_mean_and_are_answered() {
    let Some(original) = original() else { return };
    let handler = "-event-handler=query:load=echo -n $SERF_SELF_NAME";
    // With the profile `local`, HashiCorp's agents gossip a query only twice, which can miss one.
    let agents = mixed(&original, net!(), &[handler, "-profile=lan"]);
    agents[0].ask(&["tags", "-set", "role=web1"]);
    agents[1].ask(&["tags", "-set", "role=web2"]);
    let knows = |agent: &Agent| agent.ask(&["members", "-tag", "role=web."]).lines().count();
    for agent in &agents {
        agent.wait_until("the tags", knows, |count| *count == 2);
    }
    let everybody = &["n1", "n2", "n3"][..];
    let cases = [
        (&["-node=n2", "-node=n3"][..], &["n2", "n3"][..]),
        (&["-tag", "role=web"], &["n1", "n2"]),
        (&["-tag", "role=^web2$", "-node=n2"], &["n2"]),
        (&["-relay-factor=2"], everybody),
        (&[], everybody),
    ];
    for agent in &agents {
        // HashiCorp's agents keep a query open until its timeout. Once everybody has answered the
        // last two, a member that ignored a filter would have answered, too.
        let queries = cases.map(|(filters, names)| {
            let words = [&["query", "-timeout=90s"], filters, &["load"]].concat();
            let mut command = Program::Ours.command(&words);
            let query = Process::spawn(command.env("SERF_RPC_ADDR", &agent.rpc_addr));
            let wanted = answers_of(names);
            let is_complete = |text: &str| wanted.iter().all(|line| text.contains(line));
            query.output.wait_until("all answers", is_complete);
            (query, filters, wanted)
        });
        for (query, filters, wanted) in queries {
            let text = query.output.text();
            assert_eq!(answers_in(&text), wanted, "{filters:?} at {}", agent.name);
        }
    }
}

#[test]
fn round_trips_are_estimated_on_both_sides() {
    let Some(original) = original() else { return };
    let agents = mixed(&original, net!(), &[]);
    for (agent, pair) in [
        (&agents[0], ["n1", "n2"]),
        (&agents[1], ["n2", "n1"]),
        (&agents[2], ["n3", "n2"]),
    ] {
        let estimate = |agent: &Agent| agent.run(&["rtt", pair[0], pair[1]]).stdout;
        agent.wait_until("an estimate", estimate, |text| {
            text.starts_with("Estimated ") && text.ends_with(" ms\n")
        });
    }
}

#[test]
fn native_is_spoken_when_the_last_stranger_leaves_and_no_longer_when_one_comes() {
    let Some(original) = original() else { return };
    let net = net!();
    let words = ["-log-level=debug"];
    let stranger = Agent::start_program(original.clone(), net, 11, "n1", &words);
    let two = Agent::start(
        net,
        12,
        "n2",
        &[&words[..], &["-join", &stranger.ip]].concat(),
    );
    let three = Agent::start(net, 13, "n3", &[&words[..], &["-join", &two.ip]].concat());
    for agent in [&two, &three] {
        agent.wait_for_members(ALL);
        assert_eq!(gossip(agent)["encoding"], "memberlist");
        let detailed = agent.ask(&["members", "-detailed"]);
        let encodings: Vec<&str> = detailed
            .lines()
            .filter_map(|line| line.split("Encoding: ").nth(1))
            .collect();
        assert_eq!(encodings, ["memberlist", "native", "native"], "{detailed}");
    }
    stranger.ask(&["leave"]);
    for agent in [&two, &three] {
        wait_for_encoding(agent, "native");
        agent
            .process
            .output
            .wait_for("agent: switching the gossip encoding to native");
    }
    two.ask(&["event", "natively"]);
    three
        .process
        .output
        .wait_for("Received event: user-event: natively\n");
    let back = Agent::start_program(
        original,
        net,
        14,
        "n4",
        &[&words[..], &["-join", &three.ip]].concat(),
    );
    for agent in [&two, &three] {
        wait_for_encoding(agent, "memberlist");
        assert_eq!(gossip(agent)["because_of"], "n4");
    }
    two.ask(&["event", "for-all"]);
    back.process
        .output
        .wait_for("Received event: user-event: for-all\n");
    for agent in [&two, &three] {
        let text = agent.process.output.text();
        assert!(
            !text.contains("[ERR]") && !text.contains("no acks received"),
            "{text}"
        );
    }
}

#[test]
fn a_pinned_encoding_is_the_only_one_and_a_refusal_says_what_the_other_side_speaks() {
    let Some(original) = original() else { return };
    let net = net!();
    let native = Agent::start(net, 11, "n1", &["-wire=native"]);
    let auto = Agent::start(net, 12, "n2", &["-join", &native.ip]);
    auto.wait_for_members("n1 alive, n2 alive");
    let only = "the peer speaks memberlist, this agent only native (-wire=native)";
    for program in [original.clone(), Program::Ours] {
        let words = if program == Program::Ours {
            &["-wire=memberlist"][..]
        } else {
            &[]
        };
        let words = [words, &["-join", &native.ip]].concat();
        let text = Agent::launch(program, net, 13, "n3", &words)
            .process
            .end_with(1);
        assert!(text.contains(only), "{text}");
    }
    native.process.output.wait_for(only);
    native.wait_for_members("n1 alive, n2 alive");
    let theirs = Agent::start_program(original, net, 14, "n4", &[]);
    let run = native.run(&["join", &theirs.ip]);
    assert_eq!(run.code, Some(1));
    let why = "(this agent speaks only native, -wire=native; the peer may speak only memberlist)";
    assert!(run.stdout.contains(why), "{}", run.stdout);
}

#[test]
fn labels_keep_clusters_apart_and_both_are_named() {
    let Some(original) = original() else { return };
    let net = net!();
    let blue = Agent::start(net, 11, "n1", &["-label=blue"]);
    let other = Agent::start(net, 12, "n2", &["-label=blue", "-join", &blue.ip]);
    other.wait_for_members("n1 alive, n2 alive");
    assert_eq!(gossip(&other)["label"], "blue");
    Agent::launch(
        Program::Ours,
        net,
        13,
        "n3",
        &["-label=green", "-join", &blue.ip],
    )
    .process
    .end_with(1);
    blue.process
        .output
        .wait_for("label mismatch: theirs is 'green', ours is 'blue'");
    Agent::launch(original, net, 13, "n3", &["-join", &blue.ip])
        .process
        .end_with(1);
    blue.process
        .output
        .wait_for("label mismatch: theirs is '', ours is 'blue'");
    blue.wait_for_members("n1 alive, n2 alive");
}

#[test]
fn a_wrong_key_or_none_is_refused_in_the_originals_words() {
    let Some(original) = original() else { return };
    side_by_side(
        [(Program::Ours, original.clone()), (original, Program::Ours)],
        |(ours, theirs)| {
            let net = net!();
            let keyed = Agent::start_program(ours, net, 11, "n1", &["-encrypt", KEY]);
            for (words, why) in [
                (
                    &["-encrypt", OTHER_KEY][..],
                    "No installed keys could decrypt the message",
                ),
                (
                    &[],
                    "Remote state is encrypted and encryption is not configured",
                ),
            ] {
                let words = [words, &["-join", &keyed.ip]].concat();
                let text = Agent::launch(theirs.clone(), net, 12, "n2", &words)
                    .process
                    .end_with(1);
                assert!(text.contains(why), "{text}");
            }
        },
    );
}
