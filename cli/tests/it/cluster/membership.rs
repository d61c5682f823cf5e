//! Agents that join, fail, come back and leave.

use rustix::process::Signal;
use villein_testing::Folder;

use crate::support::process::{Agent, Program, three, wait_for_members};
use crate::support::serf::transcript;

#[test]
fn a_killed_agent_is_failed_and_comes_back_and_leaves() {
    let net = net!();
    let [one, two, three] = three(net, &[]);
    // The tags column is empty. Only the last row has no trailing spaces, as in HashiCorp's Serf.
    let table =
        "n1  127.0.0.11:7946  alive  \nn2  127.0.0.12:7946  alive  \nn3  127.0.0.13:7946  alive\n";
    for agent in [&one, &two, &three] {
        assert_eq!(net.normalised(&agent.ask(&["members"])), table);
    }

    drop(three);
    for agent in [&one, &two] {
        agent.wait_for_members("n1 alive, n2 alive, n3 failed");
        agent.process.output.wait_for(&format!(
            "[INFO] serf: EventMemberFailed: n3 {}",
            net.ip(13)
        ));
    }
    let failed = "n1  127.0.0.11:7946  alive   \nn2  127.0.0.12:7946  alive   \nn3  127.0.0.13:7946  failed\n";
    assert_eq!(net.normalised(&one.ask(&["members"])), failed);

    let three = Agent::start(net, 13, "n3", &["-join", &one.ip]);
    wait_for_members([&one, &two, &three], "n1 alive, n2 alive, n3 alive");
    for agent in [&one, &two] {
        let text = agent.process.output.text();
        assert!(
            !text.contains("EventMemberLeave"),
            "a killed agent did not leave:\n{text}"
        );
    }

    three
        .process
        .output
        .wait_for("agent: Received event: member-join");
    assert_eq!(three.ask(&["leave"]), transcript("leave"));
    three.process.end_with(0);
    wait_for_members([&one, &two], "n1 alive, n2 alive, n3 left");
}

#[test]
fn a_termination_does_not_leave_and_an_interrupt_does() {
    let net = net!();
    let [one, two, three] = three(net, &[]);
    // n3 fails first, because two members detect a failure faster than one.
    three.process.end_by(Signal::TERM, 1);
    wait_for_members([&one, &two], "n1 alive, n2 alive, n3 failed");

    two.process.end_by(Signal::INT, 0);
    one.wait_for_members("n1 alive, n2 left, n3 failed");
}

#[test]
fn what_signals_do_can_be_configured() {
    let net = net!();
    let folder = Folder::new();
    let config = folder.write(
        "signals.json",
        r#"{"leave_on_terminate": true, "skip_leave_on_interrupt": true}"#,
    );
    let words = ["-config-file", &config];
    let [one, two, three] = three(net, &words);
    let text = three.process.end_by(Signal::INT, 1);
    assert!(
        text.contains("[WARN] serf: Shutdown without a Leave"),
        "{text}"
    );
    wait_for_members([&one, &two], "n1 alive, n2 alive, n3 failed");

    let text = two.process.end_by(Signal::TERM, 0);
    assert!(
        text.contains("==> Caught signal: terminated\n==> Gracefully shutting down agent...\n"),
        "{text}"
    );
    one.wait_for_members("n1 alive, n2 left, n3 failed");
}

#[test]
fn a_second_interrupt_stops_at_once() {
    let net = net!();
    let [_one, two, _three] = three(net, &["-profile=lan"]);
    two.process.signal(Signal::INT);
    two.process
        .output
        .wait_for("==> Gracefully shutting down agent...");
    two.process.end_by(Signal::INT, 1);
}

#[test]
fn the_loser_of_a_name_conflict_ends_with_an_error() {
    let net = net!();
    let [one, two, _three] = three(net, &[]);
    let impostor = Agent::launch(Program::Ours, net, 14, "n2", &["-join", &one.ip]);
    let text = net.normalised(&impostor.process.end_with(1));
    let conflict = "[ERR] serf: Node name conflicts with another node at 127.0.0.12:7946. Names must be unique! \
                    (Resolution enabled: true)\n";
    assert!(text.contains(conflict), "{text}");
    let end = "    TIME [WARN] serf: Shutdown without a Leave\n    TIME [WARN] agent: Serf shutdown detected, quitting\n    \
               TIME [INFO] agent: requesting serf shutdown\n    TIME [INFO] agent: shutdown complete\n";
    assert!(
        text.contains("[WARN] serf: minority in name conflict resolution, quiting [")
            && text.ends_with(end),
        "{text}"
    );
    one.wait_for_members("n1 alive, n2 alive, n3 alive");
    assert!(
        one.ask(&["members"])
            .contains(&format!("n2  {}:7946", two.ip))
    );
}
