//! `serf check`, and `serf watch -passing`.

use rustix::process::Signal;
use villein_testing::wait_until;

use super::{LIST, Site};
use crate::support::fake_agent::{FakeAgent, Step};
use crate::support::process::{Agent, programs};
use crate::support::serf::serf;

#[track_caller]
fn wait_for_tag(agent: &Agent, value: &str) {
    wait_until(|| {
        agent
            .run(&["members"])
            .stdout
            .contains(&format!("check.app={value}"))
    });
}

#[test]
fn failing_members_are_omitted_only_while_one_is_passing() {
    let site = Site::new(net!());
    let servers = [1, 2, 3].map(|number| site.web(number));
    let app = |number: usize, script: &str| {
        let new = site.folder.write("new", script);
        std::fs::rename(new, site.folder.path(&format!("app{number}"))).unwrap();
    };
    let _checkers = [1, 2].map(|number| {
        app(number, "true");
        let line = format!("check app -interval=200ms -timeout=3s -- sh app{number}");
        site.client(&servers[number - 1], &line)
    });
    let watcher = site.watch(&format!("{LIST} -passing=app"));
    app(1, "false");
    site.wait_for("list", "web2 web3 ");
    // web3 has no result, so it is listed, but cannot vouch for the check.
    app(2, "sleep 60");
    site.wait_for("list", "web1 web2 web3 ");
    watcher
        .output
        .wait_for("no listed member has check.app=passing");
    watcher.output.wait_for("No longer omitted: web1");
    app(1, "true");
    site.wait_for("list", "web1 web3 ");
    watcher
        .output
        .wait_for("Omitted web2: check.app is failing");

    // The only witness is failing.
    let [web1, _web2, web3] = servers;
    drop((web1, web3));
    site.wait_for("list", "web2 ");
}

#[test]
fn a_passing_member_that_the_check_refuses_does_not_count() {
    let site = Site::new(net!());
    let servers = [1, 2].map(|number| site.web(number));
    servers[0].ask(&["tags", "-set", "check.app=failing"]);
    let check = "-check='! grep -q web3 $SERF_FILE'";
    let watcher = site.watch(&format!("-grace=0 {LIST} -passing=app {check}"));
    site.wait_for("list", "web1 web2 ");
    let web3 = site.web(3);
    watcher.output.wait_for("Left out web3");
    web3.ask(&["tags", "-set", "check.app=passing"]);
    wait_for_tag(&site.lb, "passing");
    let web4 = site.web(4);
    site.wait_for("list", "web1 web2 web4 ");

    // A new watcher has no list that shows who is refused.
    watcher.end_by(Signal::TERM, 0);
    for server in [&servers[1], &web4] {
        server.ask(&["tags", "-set", "check.app=failing"]);
    }
    wait_until(|| site.lb.ask(&["members"]).matches("=failing").count() == 3);
    site.folder.write("list", "");
    let _watcher = site.watch(&format!("-grace=0 {LIST} -passing=app {check}"));
    site.wait_for("list", "web1 web2 web4 ");
}

#[test]
fn the_first_result_counts_at_once_and_a_change_needs_two() {
    let site = Site::new(net!());
    let script = "echo >>runs; n=$(grep -c '' runs); seq 1000; echo run $n >&2
        case $n in 2|4|5) exit 0;; *) exit 3;; esac";
    site.folder.write("app", script);
    let checker = site.client(&site.lb, "check -interval=50ms app -- sh app -v");
    wait_until(|| site.read("runs").len() > 12);
    wait_for_tag(&site.lb, "failing");
    let log = checker.end_by(Signal::TERM, 0);
    let changes = log.lines().filter(|line| line.contains("check.app is"));
    let changes = Vec::from_iter(changes.map(|line| {
        assert!(line.len() < 1_000, "{line}");
        (
            line.contains("failing: exit status 3"),
            &line[line.len() - 5..],
        )
    }));
    assert_eq!(
        changes,
        [(true, "run 1"), (false, "run 5"), (true, "run 7")]
    );
    assert!(site.lb.ask(&["members"]).contains("check.app=failing"));
}

#[test]
fn the_tag_is_set_once_and_restored_after_a_reload_or_restart() {
    let site = Site::new(net!());
    for program in programs() {
        let start = || Agent::start_program(program.clone(), site.net, 1, "web1", &[]);
        let agent = start();
        let checker = site.client(&agent, "check -interval=1h app -- true");
        wait_for_tag(&agent, "passing");
        // HashiCorp's agent serves RPC before it handles signals.
        agent.process.output.wait_for("Received event: member-");
        agent.process.signal(Signal::HUP);
        let has_set = |count| move |log: &str| log.matches("Set the tag").count() >= count;
        checker.output.wait_until("a restored tag", has_set(2));
        drop(agent);
        let agent = start();
        wait_for_tag(&agent, "passing");
        checker.output.wait_until("a restored tag", has_set(3));
        let log = checker.end_by(Signal::INT, 0);
        assert!(!has_set(4)(&log), "{log}");
    }
}

#[test]
fn bad_input_ends_the_checker_at_once() {
    for (line, wanted) in [
        ("-- true", "expected a name, then -- and a command"),
        ("app", "expected a name, then -- and a command"),
        ("app true", "put -- before a command"),
        ("a=b -- true", "invalid name of a check 'a=b'"),
        ("-interval=0 app -- true", "-interval must be positive"),
        ("app -timeout=-1s -- true", "-timeout must be positive"),
        ("app -- no-such-program", "not found"),
    ] {
        let run = serf(&Vec::from_iter(
            ["check"].into_iter().chain(line.split(' ')),
        ));
        assert!(
            run.code == Some(1) && run.stderr.contains(wanted),
            "{line}: {}",
            run.stderr
        );
    }
    let refusal = Step::refused("stats", "Authentication required");
    let agent = FakeAgent::start(vec![Step::ok("handshake"), refusal]);
    let run = serf(&["check", "-rpc-addr", &agent.address, "app", "--", "true"]);
    assert!(
        run.code == Some(1) && run.stderr.contains("set SERF_RPC_AUTH"),
        "{}",
        run.stderr
    );
}
