//! The state of an agent as monitoring systems and systemd see it.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;

use villein_testing::{Folder, PATIENCE, poll};

use crate::support::process::{Agent, Process, Program, wait_for_members};

/// Returns the status and the body of a page.
pub(super) fn get(agent: &Agent, path: &str) -> (String, String) {
    let mut stream = TcpStream::connect((&*agent.ip, 7374)).expect("connects");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {}\r\n\r\n", agent.ip).expect("writes");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("reads");
    let (head, body) = response.split_once("\r\n\r\n").expect("head and body");
    (
        head.split(' ').nth(1).unwrap_or_default().to_owned(),
        body.to_owned(),
    )
}

#[test]
fn monitoring_and_systemd_follow_the_state_of_the_agent() {
    let (net, folder) = (net!(), Folder::new());
    let path = folder.path("notify");
    let systemd = UnixDatagram::bind(&path).expect("binds");
    systemd.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let message = || {
        let mut buffer = [0; 4_096];
        let len = systemd.recv(&mut buffer).expect("a message");
        String::from_utf8_lossy(&buffer[..len]).into_owned()
    };
    let metrics = format!("-metrics-addr={}:7374", net.ip(11));
    let join = format!("-retry-join={}", net.ip(12));
    let words = [
        &*metrics,
        &join,
        "-config-file",
        &folder.write("c.json", r#"{"metrics_members": true}"#),
    ];
    let start =
        |line: &[&str]| Process::spawn(Program::Ours.command(line).env("NOTIFY_SOCKET", &path));
    let one = Agent::spawn(net, 11, "n1", &words, start).up();
    assert_eq!(
        message(),
        "STATUS=joining the cluster\nWATCHDOG=1\nEXTEND_TIMEOUT_USEC=60000000\n"
    );
    assert_eq!(
        get(&one, "/readyz"),
        ("503".to_owned(), "joining the cluster\n".to_owned())
    );
    assert_eq!(get(&one, "/healthz"), ("200".to_owned(), "ok\n".to_owned()));

    let two = Agent::start(net, 12, "n2", &["-join", &one.ip]);
    assert_eq!(message(), "STATUS=2 members\nWATCHDOG=1\nREADY=1\n");
    let ready = poll(|| get(&one, "/readyz"), |(status, _)| status == "200");
    assert_eq!(ready, Ok(("200".to_owned(), "2 members\n".to_owned())));
    let health = one.run(&["health"]);
    assert_eq!(
        (health.code, &*health.stdout),
        (Some(0), "OK: 2 members, 0 failed, health score 0\n")
    );
    let listed: serde_json::Value = serde_json::from_str(&get(&one, "/members").1).expect("JSON");
    let shown: serde_json::Value =
        serde_json::from_str(&one.ask(&["members", "-format=json"])).expect("JSON");
    assert_eq!(listed, shown);

    drop(two);
    wait_for_members([&one], "n1 alive, n2 failed");
    assert_eq!(
        message(),
        "STATUS=2 members, 1 failed\nWATCHDOG=1\nREADY=1\n"
    );
    let wanted = [
        "serf_agent_serf_members_failed 1\n",
        "serf_agent_member_up{member=\"n2\"} 0\n",
        "serf_agent_serf_contact{state=\"connected\"} 0\n",
        "serf_agent_serf_contact{state=\"cut-off\"} 1\n",
    ];
    let metrics = poll(
        || get(&one, "/metrics").1,
        |page| wanted.iter().all(|line| page.contains(line)),
    );
    assert!(metrics.is_ok(), "{metrics:?}");
    let health = one.run(&["health"]);
    let line = "CRITICAL: no other member is alive (1 failed): this host may be cut off\n";
    assert_eq!((health.code, &*health.stdout), (Some(2), line));
}
