//! `serf status`, and the other commands of daily use.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::support::events::on_terminal;
use crate::support::process::{Agent, Process, Program, original, three};

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn json(agent: &Agent, words: &[&str]) -> Value {
    serde_json::from_str(&agent.run(words).stdout).expect("is JSON")
}

#[test]
fn status_shows_who_is_down_since_when_and_why() {
    let [one, two, down] = three(net!(), &["-tag", "role=web"]);
    assert!(one.ask(&["status"]).contains(&format!("{VERSION} (3)")));
    drop(down);
    two.ask(&["leave"]);
    one.wait_for_members("n1 alive, n2 left, n3 failed");

    let text = one.ask(&["status"]);
    let lines = Vec::from_iter(text.lines());
    let header = Vec::from_iter(lines[0].split_whitespace()).join(" ");
    assert_eq!(header, "NAME ADDRESS STATUS SINCE RELEASE TAGS REASON");
    assert!(
        lines[3].starts_with("n3 ") && lines[3].contains("role=web  it"),
        "{text}"
    );
    assert!(
        lines[5].starts_with("3 members: 1 alive, 1 failed, 1 left."),
        "{text}"
    );
    assert!(!text.contains('\x1b'), "a pipe gets no colour");
    if let Some(script) = villein_testing::installed("script") {
        let text = on_terminal(&script, &one, "status");
        assert!(text.contains("role=web\r\n  it"), "{text}");
    }

    let members = &json(&one, &["status", "-format=json"])["members"];
    for (member, status) in (0..).zip(["alive", "left", "failed"]) {
        let member = &members[member];
        assert_eq!(
            (&member["status"], &member["version"]),
            (&status.into(), &VERSION.into())
        );
        assert!(member["since"].as_str().unwrap().ends_with('Z'), "{member}");
        assert_eq!(member["tags"].as_object().unwrap().len(), 1);
    }
}

#[test]
fn status_selects_like_run_and_succeeds_without_a_match() {
    let [one, two, _three] = three(net!(), &["-tag", "role=web"]);
    let ips = format!("{}\n{}\n", one.ip, two.ip);
    for set in ["n[1-2]", "n1..2", "n1..n2"] {
        assert_eq!(one.ask(&["status", "-node", set, "-format=ip"]), ips);
        let selected = one.ask(&["run", "-dry-run", "-node", set, "x"]);
        assert_eq!(selected, "n1\nn2\n");
        let acks = &json(
            &one,
            &["query", "-node", set, "-timeout=10s", "-format=json", "x"],
        )["Acks"];
        assert_eq!(acks.as_array().unwrap().len(), 2);
    }
    assert_eq!(one.ask(&["status", "-tag", "role=we", "-format=ip"]), "");
    let none = json(&one, &["status", "-status=failed", "-format=json"]);
    assert_eq!(none["members"], Value::Array(Vec::new()));
}

#[test]
fn addresses_are_those_of_live_members_unless_a_status_is_named() {
    let [one, two, gone] = three(net!(), &[]);
    gone.ask(&["leave"]);
    one.wait_for_members("n1 alive, n2 alive, n3 left");
    assert_eq!(
        one.ask(&["status", "-format=ip"]),
        format!("{}\n{}\n", one.ip, two.ip)
    );
    assert_eq!(
        one.ask(&["status", "-format=ip", "-status=left"]).trim(),
        gone.ip
    );
}

#[test]
fn an_odd_name_wins_over_a_range() {
    let net = net!();
    let one = Agent::start(net, 11, "x[a]", &[]);
    let two = Agent::start(net, 12, "n1..2", &["-join", &one.ip]);
    for agent in [&one, &two] {
        let ip = two.ask(&["status", "-format=ip", "-node", &agent.name]);
        assert_eq!(ip.trim(), agent.ip);
        let selected = two.ask(&["run", "-dry-run", "-node", &agent.name, "x"]);
        assert_eq!(selected.trim(), agent.name);
    }
}

#[test]
fn a_watch_prints_each_change_and_outlasts_its_agent() {
    let net = net!();
    let one = Agent::start(net, 11, "n1", &[]);
    let rpc = format!("-rpc-addr={}", one.rpc_addr);
    let watch = Process::spawn(&mut Program::Ours.command(&["status", "-watch", &rpc]));
    watch.output.wait_for("1 member: 1 alive");
    let _two = Agent::start(net, 12, "n2", &["-join", &one.ip]);
    watch.output.wait_for("2 members: 2 alive");
    drop(one);
    let _one = Agent::start(net, 11, "new", &[]);
    watch.output.wait_for("This agent (new)");
}

#[test]
fn status_tells_hashicorps_agents_and_works_with_them() {
    let Some(program) = original() else { return };
    let net = net!();
    let old = Agent::start_program(program, net, 11, "n1", &[]);
    let new = Agent::start(net, 12, "n2", &["-join", &old.ip]);
    old.wait_for_members("n1 alive, n2 alive");
    let members = &json(&new, &["status", "-format=json"])["members"];
    assert_eq!(
        [&members[0]["version"], &members[1]["version"]],
        ["serf", VERSION]
    );
    let members = &json(&old, &["status", "-format=json"])["members"];
    assert_eq!(members[1]["ip"], new.ip);
    assert!(members[1]["since"].is_null() && members[1]["version"].is_null());
}

#[test]
fn a_filter_that_matches_only_a_part_gets_a_warning() {
    let agent = Agent::start(net!(), 11, "n10", &["-tag", "role=webhook"]);
    let warns = |words: &[&str]| agent.run(words).stderr.contains("also matches");
    assert!(warns(&["members", "-name", "n1|n2"]));
    assert!(warns(&["members", "-tag", "role=web|api"]));
    assert!(warns(&["query", "-timeout=1s", "-tag", "role=web", "x"]));
    assert!(!warns(&["members", "-name", "n10|n2"]));
    assert!(!warns(&[
        "query",
        "-timeout=50ms",
        "-tag",
        "role=^web",
        "x"
    ]));
}

#[test]
fn health_has_json_also_without_an_agent() {
    let agent = Agent::start(net!(), 11, "n1", &[]);
    let health = json(&agent, &["health", "-format=json"]);
    assert_eq!(
        (&health["status"], &health["members"]),
        (&"ok".into(), &1.into())
    );
    let nobody = format!("-rpc-addr={}:1", agent.ip);
    let health = json(&agent, &["health", "-format=json", &nobody]);
    assert_eq!(
        (&health["status"], &health["exit_code"]),
        (&"critical".into(), &2.into())
    );
}

#[test]
fn since_stays_the_same() {
    // With this profile, a lone node gets few inputs, from which it measures its ages.
    let agent = Agent::start(net!(), 11, "n1", &["-profile=wan"]);
    let (mut times, mut starts) = (BTreeSet::new(), BTreeSet::new());
    villein_testing::wait_until(|| {
        let status = json(&agent, &["status", "-format=json"]);
        times.insert(status["time"].to_string());
        starts.insert(status["members"][0]["since"].to_string());
        times.len() > 2
    });
    assert_eq!(starts.len(), 1, "{starts:?}");
}

#[test]
fn a_watch_escapes_its_json() {
    let agent = Agent::start(net!(), 11, "n1", &["-tag", "note=\u{9b}\u{2028}."]);
    let watch = crate::support::runs::spawn(&agent, &["status", "-watch", "-format=json"]);
    watch.output.wait_for("\n");
    assert!(watch.output.text().contains(r"\u009b\u2028."));
}
