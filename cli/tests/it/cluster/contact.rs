//! What the agent and the commands say while the member list cannot be trusted.

use rustix::process::Signal;
use villein_testing::{Folder, side_by_side};

use crate::support::process::{Agent, three, wait_for_members};

#[track_caller]
fn wait_for_contact(agent: &Agent, state: &str) {
    let line = format!("contact = {state}\n");
    agent.wait_until(&line, |it| it.ask(&["info"]), |info| info.contains(&line));
}

/// Returns a flag that joins `target`, with a lookup that ends only when there is a file at `path`.
fn join_once_file_exists(path: &str, target: &Agent) -> String {
    format!(
        "-retry-join=exec=until [ -e {path} ]; do sleep 0.1; done; echo {}",
        target.ip
    )
}

/// Checks that each command that depends on the member list warns, and still does its work.
fn assert_commands_warn(agent: &Agent, warning: &str) {
    for words in [
        &["members", "-format=json"][..],
        &["query", "-timeout=50ms", "load"],
        &["run", "-dry-run", "-node", &agent.name, "deploy"],
    ] {
        let run = agent.run(words);
        assert!(run.stderr.contains(warning), "{run}");
        assert!(
            run.stdout.contains(&agent.name) && !run.stdout.contains(warning),
            "{run}"
        );
        assert_eq!(run.code, Some(0), "{run}");
    }
}

#[test]
fn commands_warn_while_the_agent_is_joining_or_cut_off() {
    let net = net!();
    let handler = "-event-handler=query:deploy=true";
    let one = Agent::start(net, 11, "n1", &[handler, "-retry-join", &net.ip(12)]);
    wait_for_contact(&one, "joining");
    assert_commands_warn(&one, "still joining");
    let run = one.run(&["event", "booted"]);
    assert!(run.stderr.contains("may skip this event"), "{run}");
    assert_eq!(run.code, Some(0), "{run}");
    assert_eq!(one.run(&["health"]).code, Some(1));

    let two = Agent::start(net, 12, "n2", &["-join", &one.ip]);
    one.process
        .output
        .wait_for("[INFO] serf: Contact changed to connected");
    one.ask(&["members"]);
    one.ask(&["event", "joined"]);

    two.process.signal(Signal::STOP);
    one.process
        .output
        .wait_for("[WARN] serf: Contact changed to cut-off");
    wait_for_contact(&one, "cut-off");
    assert_commands_warn(&one, "cut off");
    assert_eq!(one.run(&["health"]).code, Some(2));

    one.wait_for_members("n1 alive, n2 failed");
    // A failure is reported to its member only if it has lasted longer than the notice takes.
    one.process.output.wait_for("Received event: member-failed");
    two.process.signal(Signal::CONT);
    two.process
        .output
        .wait_for("[WARN] serf: Other members had declared this one failed");
    wait_for_contact(&one, "connected");
    two.ask(&["leave"]);
    wait_for_contact(&one, "alone");
    one.ask(&["members"]);
}

#[test]
fn a_client_gets_its_reply_while_its_event_waits_for_the_join() {
    let net = net!();
    // On a busy machine, an agent may have stopped waiting before it gets the events.
    let waiting = (11..16).find_map(|host| {
        let agent = Agent::start(net, host, "n1", &["-retry-join", &net.ip(20)]);
        let mut client = agent.client();
        (0..3).for_each(|_| client.event("booted", ""));
        (agent.stat("event_time") == 1).then_some((agent, client))
    });
    let (agent, mut client) = waiting.expect("the replies come before the events are sent");
    // `serf event` still waits, behind those three. Their late replies do not reach the client.
    agent.run(&["event", "last"]);
    assert_eq!(agent.stat("event_time"), 5);
    assert_eq!(client.members(), "n1 alive");
}

#[test]
fn a_stop_sends_the_events_that_a_client_was_told_of() {
    let (net, folder) = (net!(), Folder::new());
    let log = folder.write("log", "");
    let handler = format!("-event-handler=user=echo $SERF_USER_EVENT >>{log}");
    let one = Agent::start(net, 11, "n1", &["-profile=lan", &handler]);
    // The events wait for the slow command, which may lead to an older cluster.
    let words = [
        "-profile=lan",
        "-retry-join",
        &one.ip,
        "-retry-join=exec=sleep 20",
    ];
    let two = Agent::start(net, 12, "n2", &words);
    wait_for_members([&one, &two], "n1 alive, n2 alive");
    let mut client = two.client();
    let names = Vec::from_iter((0..5).map(|number| format!("booted{number}\n")));
    names.iter().for_each(|it| client.event(it.trim(), ""));
    two.process.signal(Signal::TERM);
    one.wait_until("all", |_| folder.read("log"), |it| *it == names.concat());
}

#[test]
fn a_stop_or_a_leave_lets_the_join_take_a_confirmed_event_along() {
    side_by_side([Signal::TERM, Signal::INT], |signal| {
        let (net, folder) = (net!(), Folder::new());
        let one = Agent::start(net, 11, "n1", &["-profile=lan"]);
        let go = folder.path("go");
        let target = join_once_file_exists(&go, &one);
        // On a busy machine, an agent may stop waiting for its join before that succeeds.
        let arrives = |host: u8| {
            _ = std::fs::remove_file(&go);
            let name = format!("n{host}");
            let agent = Agent::start(net, host, &name, &["-profile=lan", &target]);
            agent.client().event(&name, "");
            agent.process.signal(signal);
            agent.process.output.wait_for("Caught signal");
            folder.write("go", "");
            let has_joined = agent.process.end().1.contains("EventMemberJoin: n1 ");
            has_joined.then_some(name)
        };
        let name = (12..17)
            .find_map(arrives)
            .expect("the agent joins before it ends");
        one.process.output.wait_for(&format!("user-event: {name}"));
    });
}

#[test]
fn a_leave_waits_for_the_cluster_although_another_new_agent_has_answered() {
    let (net, folder) = (net!(), Folder::new());
    let log = folder.write("log", "");
    let handler = format!("-event-handler=user=echo $SERF_USER_EVENT at $SERF_USER_LTIME >>{log}");
    let old = Agent::start(net, 11, "old", &["-profile=lan", &handler]);
    old.client().event("earlier", "");
    let go = folder.path("go");
    let slow_target = join_once_file_exists(&go, &old);
    // On a busy machine, an agent may stop waiting for its join before that succeeds.
    let has_the_clock_of_the_cluster = |host: u8| {
        _ = std::fs::remove_file(&go);
        let name = format!("n{host}");
        let peer = Agent::start(net, host + 10, &format!("peer{host}"), &["-profile=lan"]);
        let words = ["-profile=lan", "-retry-join", &peer.ip, &slow_target];
        let agent = Agent::start(net, host, &name, &words);
        agent.process.output.wait_for("EventMemberJoin: peer");
        agent.client().event(&name, "");
        agent.process.signal(Signal::INT);
        agent.process.output.wait_for("requesting graceful leave");
        folder.write("go", "");
        if !agent.process.end().1.contains("EventMemberJoin: old ") {
            return false;
        }
        let handled = old.wait_until(&name, |_| folder.read("log"), |it| it.contains(&name));
        !handled.contains(&format!("{name} at 1\n"))
    };
    assert!((12..17).any(has_the_clock_of_the_cluster));
}

#[test]
fn a_leave_handler_does_not_shorten_the_wait_for_the_join() {
    let net = net!();
    let one = Agent::start(net, 11, "n1", &["-profile=lan"]);
    // The lookup outlasts the 2.5 s that such a leave otherwise waits for its events.
    let target = format!("-retry-join=exec=sleep 3.5; echo {}", one.ip);
    let words = ["-profile=lan", "-event-handler=member-leave=true", &target];
    // On a busy machine, an agent may stop waiting for its join before that succeeds.
    let joins_first = |host: u8| {
        let agent = Agent::start(net, host, &format!("n{host}"), &words);
        agent.client().event("booted", "");
        agent.process.signal(Signal::INT);
        let log = agent.process.end().1;
        !log.contains("user events may reach no other member")
    };
    assert!((12..17).any(joins_first));
    one.process.output.wait_for("user-event: booted");
}

#[test]
fn a_second_signal_ends_the_wait_for_the_join_with_a_warning() {
    let net = net!();
    // On a busy machine, an agent may have stopped waiting before it gets the signals.
    let warns_and_does_not_leave = |host| {
        let agent = Agent::start(net, host, "n1", &["-retry-join", &net.ip(20)]);
        agent.client().event("booted", "");
        agent.process.signal(Signal::INT);
        agent.process.output.wait_for("Caught signal");
        agent.process.signal(Signal::INT);
        let log = agent.process.end().1;
        log.contains("user events may reach no other member") && !log.contains("EventMemberLeave")
    };
    assert!((11..16).any(warns_and_does_not_leave));
}

#[test]
fn a_restarted_agent_lists_the_failed_member_and_runs_no_handler_for_it() {
    let (net, folder) = (net!(), Folder::new());
    let [one, two, down] = three(net, &[]);
    drop(down);
    one.wait_for_members("n1 alive, n2 alive, n3 failed");
    drop(two);
    let log = format!(
        "-event-handler=cat >>{}; echo $SERF_EVENT >>{0}",
        folder.write("log", "")
    );
    let two = Agent::start(net, 12, "n2", &["-join", &one.ip, &log]);
    two.wait_for_members("n1 alive, n2 alive, n3 failed");
    let health = two.run(&["health"]);
    assert!(
        health.stdout.contains("1 of 3 members failed (n3)"),
        "{health}"
    );
    one.ask(&["event", "done"]);
    let handled = two.wait_until("user", |_| folder.read("log"), |it| it.contains("user"));
    assert!(
        handled.contains("n1") && !handled.contains("n3"),
        "{handled}"
    );
}

#[test]
fn health_warns_until_a_failed_member_handler_succeeds() {
    let folder = Folder::new();
    let member = format!(
        "-event-handler=member-join,member-update=test -e {}",
        folder.path("ok")
    );
    let agent = Agent::start(net!(), 11, "n1", &[&member, "-event-handler=user=false"]);
    let check = |agent: &Agent| agent.run(&["health"]).stdout;
    let line = agent.wait_until("WARNING", check, |it| it.starts_with("WARNING"));
    assert!(
        line.contains("'test -e ") && line.contains("(member-join: exit status 1)"),
        "{line}"
    );
    assert_eq!(agent.run(&["health", "-check-handlers"]).code, Some(1));

    folder.write("ok", "");
    agent.ask(&["event", "fails"]);
    agent.process.output.wait_for("'false'");
    agent.ask(&["tags", "-set", "role=web"]);
    agent.wait_until("OK", check, |it| it.starts_with("OK"));
}

#[test]
fn health_only_warns_of_failed_members_after_the_last_peer_has_left() {
    let [one, two, down] = three(net!(), &[]);
    drop(down);
    one.wait_for_members("n1 alive, n2 alive, n3 failed");
    two.ask(&["leave"]);
    wait_for_contact(&one, "cut-off");
    let health = one.run(&["health"]);
    assert!(
        health
            .stdout
            .starts_with("WARNING: 1 of 2 members failed (n3)"),
        "{health}"
    );
    assert_eq!(one.run(&["health", "-min-alive=2"]).code, Some(2));
}
