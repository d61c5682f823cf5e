//! Commands against a running agent, and a reload of its configuration.

use rustix::process::Signal;
use villein_testing::Folder;

use crate::support::process::{Agent, Process, Program, three, wait_for_members};
use crate::support::serf::transcript;

#[test]
fn a_forced_leave_of_a_live_member_is_refuted() {
    let net = net!();
    let agents = three(net, &[]);
    let before = agents.each_ref().map(|agent| agent.stat("member_time"));
    assert_eq!(agents[0].ask(&["force-leave", "n3"]), "");
    for (agent, before) in agents.iter().zip(before) {
        // A later member time shows that the agent has received the leave. A leave that is sent
        // before the first agent has received the last join is older than that join, and all agents
        // ignore it. So the command is repeated.
        let ask = |agent: &Agent| {
            agents[0].ask(&["force-leave", "n3"]);
            agent.stat("member_time")
        };
        agent.wait_until("a later time", ask, |now| *now > before);
        agent.wait_for_members("n1 alive, n2 alive, n3 alive");
        let text = agent.process.output.text();
        assert!(!text.contains("EventMemberLeave"), "{text}");
    }
}

#[test]
fn a_join_tells_how_many_were_reached() {
    let net = net!();
    let one = Agent::start(net, 11, "n1", &[]);
    let two = Agent::start(net, 12, "n2", &[]);
    let three = Agent::start(net, 13, "n3", &[]);
    assert_eq!(
        one.ask(&["join", &net.ip(98), &two.ip, &three.ip]),
        transcript("join-ok")
    );
    wait_for_members([&one, &two, &three], "n1 alive, n2 alive, n3 alive");
}

#[test]
fn a_monitor_shows_lines_and_events_until_an_interrupt() {
    let net = net!();
    let one = Agent::start(net, 11, "n1", &[]);
    let watch = |words: &[&str]| {
        let line = [&["monitor"], words].concat();
        let monitor = Process::spawn(
            Program::Ours
                .command(&line)
                .env("SERF_RPC_ADDR", &one.rpc_addr),
        );
        monitor
            .output
            .wait_for("[INFO] agent: Serf agent starting\n");
        monitor
    };
    let (info, debug) = (watch(&[]), watch(&["-log-level=debug"]));
    let _two = Agent::start(net, 12, "n2", &["-join", &one.ip]);
    for monitor in [&info, &debug] {
        monitor.output.wait_for(&format!(
            "[INFO] serf: EventMemberJoin: n2 {}\n",
            net.ip(12)
        ));
        monitor
            .output
            .wait_for("[INFO] agent: Received event: member-join\n");
        monitor
            .output
            .wait_for("Event Info:\n\tEvent: \"member-join\"\n\tMembers: ");
        monitor.signal(Signal::INT);
    }
    let ((code, info), (debug_code, debug)) = (info.end(), debug.end());
    assert_eq!((code, debug_code), (Some(0), Some(0)));
    assert!(debug.contains(" [DEBUG] memberlist: "), "{debug}");
    assert!(!info.contains("[DEBUG]"), "{info}");
    assert!(
        info.lines()
            .next()
            .is_some_and(|line| line.starts_with("20")),
        "{info}"
    );
}

#[test]
fn a_monitor_ends_with_its_agent() {
    let net = net!();
    let one = Agent::start(net, 11, "n1", &[]);
    let run = one.run(&["monitor", "-log-level=foo"]);
    assert_eq!(
        (run.code, run.stdout),
        (Some(1), transcript("monitor-badlevel"))
    );
    let monitor = Process::spawn(
        Program::Ours
            .command(&["monitor"])
            .env("SERF_RPC_ADDR", &one.rpc_addr),
    );
    monitor
        .output
        .wait_for("[INFO] agent: Serf agent starting\n");
    drop(one);
    let (code, text) = monitor.end();
    assert_eq!(code, Some(1));
    let last = "\nRemote side ended the monitor! This usually means that the\nremote side has exited or crashed.\n";
    assert!(text.ends_with(last), "{text}");
}

#[test]
fn a_hangup_applies_the_changed_configuration() {
    let net = net!();
    let folder = Folder::new();
    let write = |text: &str| folder.write("agent.json", text);
    let config = write(r#"{"log_level": "warn", "tags": {"role": "web"}}"#);
    let one = Agent::start(net, 11, "n1", &["-config-file", &config]);
    let output = &one.process.output;
    let reload = |after: &str| {
        let seen = output.text().len();
        one.process.signal(Signal::HUP);
        let caught = "==> Caught signal: hangup\n==> Reloading configuration...\n";
        output.wait_until(after, |text| {
            text[seen..].contains(caught) && text[seen..].contains(after)
        });
    };
    one.ask(&["members"]);
    assert!(!output.text().contains("[INFO]"), "{}", output.text());

    write(r#"{"log_level": "info", "tags": {"role": "web"}}"#);
    reload("");
    let printed = |one: &Agent| {
        one.ask(&["members"]);
        one.process.output.text()
    };
    one.wait_until("a line of level INFO", printed, |text| {
        text.contains("[INFO] agent.ipc: Accepted client: ")
    });

    write(r#"{"bogus": 1}"#);
    reload("* '' has invalid keys: bogus\n");
    write(r#"{"tags": {"role": "web"}, "log_level": "loud"}"#);
    reload("==> Invalid log level: LOUD. Valid log levels are: [TRACE DEBUG INFO WARN ERR]\n");
    write(r#"{"tags": {"role": "db"}}"#);
    reload("[INFO] serf: EventMemberUpdate: n1\n");
    assert!(one.ask(&["members"]).ends_with("  role=db\n"));
    write(&format!(r#"{{"tags": {{"a": "{}"}}}}"#, "x".repeat(600)));
    reload("==> Failed to update tags: Encoded length of tags exceeds limit of 512 bytes");
    assert!(one.ask(&["members"]).ends_with("  role=db\n"));

    write(
        r#"{"tags": {"role": "db"}, "leave_on_terminate": true, "event_handlers": ["user:a=x.sh"]}"#,
    );
    reload("");
    one.wait_until(
        "the new handler",
        |one| one.ask(&["info"]),
        |info| info.contains("event_handlers:\n\tuser:a = x.sh\n"),
    );
    let text = one.process.end_by(Signal::TERM, 0);
    assert_eq!(
        text.matches("EventMemberUpdate").count(),
        1,
        "tags as they were make no noise: {text}"
    );
}
