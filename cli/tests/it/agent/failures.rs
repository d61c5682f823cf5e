//! An agent reports its failures as errors, and loses neither a reload nor an edit silently.

use std::net::TcpListener;

use rustix::process::Signal;
use serde_json::Value;
use villein_testing::{Folder, KEY, OTHER_KEY, THIRD_KEY, poll};

use super::monitoring::get;
use crate::support::process::{Agent, Process, Program};
use crate::support::serf::command;
use crate::support::surroundings::Host;

const JSON: &str = "-log-format=json";

/// Reloads, and returns what the agent has printed about it.
fn reload(agent: &Agent) -> String {
    let output = &agent.process.output;
    let from = output.text().len();
    agent.process.signal(Signal::HUP);
    output.wait_until("the reload", |text| {
        let said = &text[from..];
        said.contains("Configuration reloaded") || said.contains("Failed to reload")
    });
    output.text().split_off(from)
}

/// Returns the messages of one level. Every line must be JSON.
fn messages(log: &str, level: &str) -> String {
    let records = log
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap_or_else(|_| panic!("{log}")));
    records
        .filter(|record| record["level"] == level)
        .map(|record| format!("{}\n", record["message"].as_str().unwrap()))
        .collect()
}

#[test]
fn a_reload_names_an_edited_keyring_or_tags_file() {
    let folder = Folder::new();
    let keyring = folder.write("keyring", &format!(r#"["{KEY}"]"#));
    let tags = folder.path("tags");
    let words = ["-keyring-file", &keyring, "-tags-file", &tags];
    let agent = Agent::start(net!(), 11, "n1", &words);
    // The lines of the start name the keyring too, and must not count as those of the first reload.
    agent.process.output.wait_for("EventMemberJoin: n1");
    let edited = || {
        let said = reload(&agent);
        assert!(![KEY, OTHER_KEY].iter().any(|key| said.contains(&key[..8])));
        Vec::from_iter(
            [&keyring, &tags]
                .into_iter()
                .filter(|it| said.contains(*it)),
        )
    };
    assert!(edited().is_empty());

    agent.ask(&["tags", "-set", "role=web"]);
    agent.ask(&["keys", "-install", OTHER_KEY]);
    agent.ask(&["keys", "-install", THIRD_KEY]);
    assert!(edited().is_empty(), "the agent has written them");
    folder.write("tags", "{\"role\":\"web\"}\r\n");
    folder.write("keyring", &format!("{:?}", [KEY, THIRD_KEY, OTHER_KEY]));
    assert!(edited().is_empty(), "they mean the same");

    folder.write("tags", r#"{"role": "db"}"#);
    assert_eq!(edited(), [&tags]);
    assert!(reload(&agent).contains("it takes effect at the next start, unless a change of tags"));
    folder.write("keyring", &format!("{:?}", [OTHER_KEY, KEY, THIRD_KEY]));
    assert_eq!(edited(), [&keyring, &tags]);
    agent.ask(&["tags", "-set", "role=cache"]);
    // This line names the file too, and must not count as one of the reload.
    agent.process.output.wait_for("tags.edited-1");
    assert_eq!(edited(), [&keyring]);

    for broken in [KEY, &format!("[\"{KEY}x\"]"), &format!("[\"{KEY}\",]")] {
        folder.write("keyring", broken);
        assert_eq!(edited(), [&keyring]);
        assert!(reload(&agent).contains("The next start would fail"));
    }
    folder.write("tags", &format!(r#"{{"a": "{:0600}"}}"#, 0));
    assert!(reload(&agent).contains("would fail: Encoded length of tags"));
}

#[test]
fn a_failed_reload_is_an_error_until_the_next_one_succeeds() {
    let (net, folder) = (net!(), Folder::new());
    let path = folder.write("c.json", "{}");
    let metrics = format!("-metrics-addr={}:7374", net.ip(11));
    let words = ["-config-file", &path, &metrics, JSON];
    let agent = Agent::launch(Program::Ours, net, 11, "n1", &words);
    let output = &agent.process.output;
    output.wait_for("Log data will now stream");
    let monitor = Process::spawn(command(&["monitor"]).env("SERF_RPC_ADDR", &agent.rpc_addr));
    let expect_gauge = |value: u8| {
        let line = format!("\nserf_agent_agent_reload_successful {value}\n");
        poll(|| get(&agent, "/metrics").1, |page| page.contains(&line)).unwrap();
        let health = agent.run(&["health"]);
        assert_eq!(health.stdout.contains("reload failed"), value == 0);
        assert_eq!(health.code, Some(i32::from(value == 0)));
    };
    expect_gauge(1);
    let long_tags = format!(r#"{{"tags": {{"a": "{:0600}"}}}}"#, 0);
    for (file, error) in [
        ("{,}", "Failed to reload configs"),
        (r#"{"log_level": "loud"}"#, "Invalid log level"),
        (&long_tags, "Failed to update tags"),
    ] {
        folder.write("c.json", file);
        reload(&agent);
        monitor.output.wait_for(&format!("[ERR] agent: {error}"));
        output.wait_until(error, |log| {
            log.ends_with('\n') && messages(log, "err").contains(error)
        });
        expect_gauge(0);
        folder.write("c.json", "{}");
        reload(&agent);
        expect_gauge(1);
    }
}

#[test]
fn the_reason_for_a_failed_start_is_an_error_in_json() {
    let net = net!();
    let _taken = TcpListener::bind((net.ip(12), 7373)).unwrap();
    let join = format!("-join={}", net.ip(13));
    for (host, flag, reason) in [
        (11, &*join, "connection refused"),
        (12, "-rejoin", "address already in use"),
        (11, "-keyring-file=/nosuch", "/nosuch"),
        (11, "-config-file=/nosuch", "/nosuch"),
    ] {
        let agent = Agent::launch(Program::Ours, net, host, "n1", &[JSON, flag]);
        let log = agent.process.end_with(1);
        assert!(messages(&log, "err").contains(reason), "{log}");
        assert_eq!(log.matches(r#""level":"err""#).count(), 1, "{log}");
    }
    let folder = Folder::new();
    let path = folder.write("c.json", r#"{"nosuch": 1, "log_format": "json"}"#);
    let (_, log) = Agent::refused(net, 11, "n1", &["-config-file", &path]);
    assert!(messages(&log, "err").contains("unknown key"), "{log}");
}

#[test]
fn failed_starts_and_reloads_reach_the_syslog() {
    let Some(host) =
        Host::new("mount -t tmpfs none /run; [ ! -e /dev/log ] || mount --bind /dev/null /dev/log")
    else {
        return;
    };
    let syslog = host.spawn_test("hosts::daemons::reads_slowly");
    syslog.output.wait_for("reading slowly\n");
    let start = |flag| host.agent(&Program::Ours, &["-bind=127.0.0.1", "-syslog", flag]);
    // The priority is that of an error in LOCAL0.
    let wait_for_error = |wanted: &str| {
        let is_wanted = |line: &str| line.starts_with("<131>") && line.contains(wanted);
        let has_it = |text: &str| text.lines().any(is_wanted);
        syslog.output.wait_until(wanted, has_it);
    };
    start("-keyring-file=/nosuch").end_with(1);
    wait_for_error("/nosuch");
    start("-event-handler=bogus=x").end_with(1);
    wait_for_error("Invalid event script");
    start("-join=127.0.0.2").end_with(1);
    wait_for_error("connection refused");
    let flag = format!("-config-file={}", host.folder.write("c.json", "{}"));
    let agent = start(&flag);
    agent.output.wait_for("Log data will now stream");
    host.folder.write("c.json", "{,}");
    agent.signal(Signal::HUP);
    wait_for_error("Failed to reload configs");
}

#[test]
fn a_hangup_during_the_start_becomes_a_reload() {
    let (net, folder) = (net!(), Folder::new());
    let first = Agent::start(net, 11, "n1", &[]);
    // A frozen agent keeps the join waiting.
    first.process.signal(Signal::STOP);
    let path = folder.write("c.json", r#"{"tags": {"v": "1"}}"#);
    let words = ["-config-file", &path, "-profile=lan", "-join", &first.ip];
    let agent = Agent::launch(Program::Ours, net, 12, "n2", &words);
    agent.process.output.wait_for("Joining cluster");
    folder.write("c.json", r#"{"tags": {"v": "2"}}"#);
    agent.process.signal(Signal::HUP);
    first.process.signal(Signal::CONT);
    let output = &agent.process.output;
    output.wait_for("Configuration reloaded, changed: tags");
}
