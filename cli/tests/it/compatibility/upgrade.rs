//! A cluster that is upgraded one host at a time, and taken back.

use std::path::PathBuf;

use rustix::process::Signal;
use serde_json::json;
use villein_testing::Folder;

use crate::support::process::{Agent, Net, Program, original, wait_for_members};

/// Returns the binary that `packaging/test-upgrade` has built.
pub(crate) fn earlier_release() -> Program {
    let path = std::env::var_os("VILLEIN_BEFORE").expect("VILLEIN_BEFORE is set");
    Program::Original(PathBuf::from(path))
}

/// Returns the binary to compare that one with. It is ours, unless that script has built a second one.
pub(crate) fn later_release() -> Program {
    std::env::var_os("VILLEIN_AFTER").map_or(Program::Ours, |path| Program::Original(path.into()))
}

/// Replaces the program of each host in turn, with the same flags and files, and checks that nobody
/// notices more than a restart.
fn replace_all(agents: &mut [Agent; 3], program: &Program, net: Net, folder: &Folder) {
    for index in 0..agents.len() {
        let (host, name) = (
            11 + u8::try_from(index).expect("three hosts"),
            agents[index].name.clone(),
        );
        agents[index].process.signal(Signal::KILL);
        agents[index].process.output.wait_for_end();
        agents[index] = start(program, net, host, &name, folder);
        wait_for_members(agents.iter(), "n1 alive, n2 alive, n3 alive");
        let event = format!("step-{index}");
        agents[index].ask(&["event", "-coalesce=false", &event]);
        for agent in &*agents {
            agent
                .process
                .output
                .wait_for(&format!("Received event: user-event: {event}"));
            let text = agent.process.output.text();
            assert!(
                !text.contains("EventMemberFailed") && !text.contains("a packet cannot be used"),
                "{text}"
            );
        }
        let tagged = agents[index].ask(&["members", "-tag", &format!("role={name}")]);
        assert_eq!(tagged.lines().count(), 1, "the tags file is read: {tagged}");
    }
}

fn start(program: &Program, net: Net, host: u8, name: &str, folder: &Folder) -> Agent {
    let file = |kind: &str| folder.path(&format!("{name}-{kind}"));
    let (snapshot, tags, join) = (
        file("snapshot"),
        file("tags"),
        net.ip(if host == 11 { 12 } else { 11 }),
    );
    let words = [
        "-profile=lan",
        "-snapshot",
        &snapshot,
        "-tags-file",
        &tags,
        "-retry-join",
        &join,
    ];
    Agent::start_program(program.clone(), net, host, name, &words)
}

/// `packaging/test-upgrade` runs it.
#[test]
#[ignore = "needs VILLEIN_BEFORE: the path of the program of an earlier release"]
fn a_cluster_is_upgraded_and_downgraded_one_host_at_a_time() {
    let before = earlier_release();
    let (net, folder) = (net!(), Folder::new());
    let mut agents = [(11, "n1"), (12, "n2"), (13, "n3")]
        .map(|(host, name)| start(&before, net, host, name, &folder));
    wait_for_members(&agents, "n1 alive, n2 alive, n3 alive");
    for agent in &agents {
        agent.ask(&["tags", "-set", &format!("role={}", agent.name)]);
    }
    replace_all(&mut agents, &later_release(), net, &folder);
    // All agents are of one release again, so they use the native encoding.
    agents[0]
        .process
        .output
        .wait_for("switching the gossip encoding to native");
    replace_all(&mut agents, &before, net, &folder);
}

/// `packaging/test-upgrade` runs it.
#[test]
#[ignore = "needs VILLEIN_BEFORE: the path of the program of an earlier release"]
fn an_upgrade_and_a_rollback_beside_serf_lose_no_event() {
    let Some(serf) = original() else { return };
    let (net, folder) = (net!(), Folder::new());
    let start = |program: &Program, number: u8| {
        let name = format!("n{number}");
        let handled = folder.path(&format!("{name}-handled"));
        let config = json!({
            "snapshot_path": folder.path(&format!("{name}-snapshot")),
            "retry_join": [net.ip(14)],
            "retry_interval": "1s",
            "replay_on_join": true,
            "event_handlers": [format!("user=echo $SERF_USER_EVENT >>{handled}")],
        });
        let config = folder.write(&format!("{name}.json"), &config.to_string());
        let words = ["-profile=lan", "-config-file", &config];
        Agent::start_program(program.clone(), net, 10 + number, &name, &words)
    };
    let mut sent = Vec::new();
    let mut send_from_each = |agents: &[Agent]| {
        for agent in agents {
            let event = format!("e{:03}", sent.len());
            agent.ask(&["event", "-coalesce=false", &event]);
            sent.push(event);
        }
    };

    let mut agents = vec![start(&serf, 4)];
    agents.extend((1..=3).map(|number| start(&earlier_release(), number)));
    let all_alive = "n1 alive, n2 alive, n3 alive, n4 alive";
    wait_for_members(&agents, all_alive);
    for program in [later_release(), earlier_release()] {
        for number in 1..=3 {
            send_from_each(&agents);
            let old = agents.remove(1);
            old.process.signal(Signal::TERM);
            old.process.output.wait_for_end();
            send_from_each(&agents);
            agents.push(start(&program, number));
            wait_for_members(&agents, all_alive);
        }
    }
    send_from_each(&agents);

    for agent in &agents {
        let handled = |_: &Agent| {
            let text = folder.read(&format!("{}-handled", agent.name));
            let mut events = Vec::from_iter(text.lines().map(str::to_owned));
            events.sort();
            events.join(" ")
        };
        let wanted = sent.join(" ");
        agent.wait_until(&wanted, handled, |it| *it == wanted);
    }
}
