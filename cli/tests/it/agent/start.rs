//! Agent starts: failed and repeated joins, ports in use, and invalid settings.

use std::net::{TcpListener, UdpSocket};

use villein_testing::Folder;

use crate::support::process::{Agent, Net, Program, wait_for_members};
use crate::support::serf::{serf, transcript};

/// Starts an agent that must exit with 1. Returns the error message, without the cure on the line
/// behind it.
fn refusal(net: Net, words: &[&str]) -> String {
    let (code, text) = Agent::refused(net, 21, "t1", words);
    assert_eq!(code, Some(1), "{text}");
    text.lines()
        .rfind(|line| line.starts_with("==>"))
        .unwrap_or_default()
        .to_owned()
}

#[test]
fn joins_are_retried_until_somebody_is_up() {
    let net = net!();
    let early = Agent::start(
        net,
        12,
        "n2",
        &["-retry-join", &net.ip(11), "-retry-interval=1s"],
    );
    early.process.output.wait_for(", retrying in 1s\n");
    let late = Agent::start(net, 11, "n1", &[]);
    early
        .process
        .output
        .wait_for("[INFO] agent: Join completed. Synced with 1 initial agents\n");
    wait_for_members([&early, &late], "n1 alive, n2 alive");
}

#[test]
fn one_target_of_several_is_enough() {
    let net = net!();
    let first = Agent::start(net, 11, "n1", &[]);
    let second = Agent::start(net, 12, "n2", &["-join", &net.ip(99), "-join", &first.ip]);
    let text = second.process.output.text();
    let joined = "==> Joining cluster...(replay: false)\n    Join completed. Synced with 1 initial agents\n\n==> Log data";
    assert!(text.contains(joined), "{text}");
    second.wait_for_members("n1 alive, n2 alive");
}

#[test]
fn ports_in_use_are_named() {
    let net = net!();
    let start = "==> Failed to start the Serf agent: Error creating Serf: Failed to create memberlist: Could not set up \
                 network transport: failed to obtain an address: Failed to start";
    let gossip = TcpListener::bind((net.ip(21), 7946)).expect("binds");
    let expected = format!(
        "{start} TCP listener on \"127.0.0.21\" port 7946: listen tcp 127.0.0.21:7946: bind: address already in use"
    );
    assert_eq!(refusal(net, &[]), expected);
    drop(gossip);

    let gossip = UdpSocket::bind((net.ip(21), 7946)).expect("binds");
    let expected = format!(
        "{start} UDP listener on \"127.0.0.21\" port 7946: listen udp 127.0.0.21:7946: bind: address already in use"
    );
    assert_eq!(refusal(net, &[]), expected);
    drop(gossip);

    let _rpc = TcpListener::bind((net.ip(21), 7373)).expect("binds");
    let expected =
        "==> Error starting RPC listener: listen tcp 127.0.0.21:7373: bind: address already in use";
    assert_eq!(refusal(net, &[]), expected);
}

#[test]
fn bad_addresses_and_settings_are_named() {
    let net = net!();
    let setup =
        "==> Failed to start the Serf agent: Error creating Serf: Failed to create memberlist:";
    for (words, expected) in [
        (&["-bind=127.0.0.1:99999"][..], "==> Invalid bind address: address 99999: invalid port".to_owned()),
        (&["-bind=::1"], "==> Invalid bind address: address ::1: too many colons in address".to_owned()),
        (&["-bind=127.0.0.1:abc"], "==> Invalid bind address: address tcp/abc: unknown port".to_owned()),
        (&[&format!("-rpc-addr={}", net.ip(21))], "==> Error starting RPC listener: listen tcp: address 127.0.0.21: missing port in address".to_owned()),
        (&["-encrypt=*"], "==> Invalid encryption key: illegal base64 data at input byte 0".to_owned()),
        (&["-encrypt=YWJj"], format!("{setup} key size must be 16, 24 or 32 bytes")),
        (&["-profile=LAN"], "==> Unknown profile: LAN".to_owned()),
        (&["-protocol=9"], "==> Failed to start the Serf agent: Error creating Serf: Protocol version '9' too high. Must be in range: [2, 5]".to_owned()),
        (&["-config-file=/nosuch"], "==> Error reading '/nosuch': open /nosuch: no such file or directory".to_owned()),
    ] {
        assert_eq!(refusal(net, words), expected, "{words:?}");
    }
}

#[test]
fn unreadable_configuration_is_refused_with_its_reason() {
    let net = net!();
    let folder = Folder::new();
    for (content, reason) in [
        (
            "",
            "the file is empty\nPATH:1: the file is empty: write {} into it",
        ),
        (
            "{\n  // web\n}",
            "key must be a string at line 2 column 3\nPATH:2: JSON has no comments: remove this one",
        ),
        (
            "[]",
            "'' expected a map, got 'slice'\nPATH:1: this file is a list, perhaps a keyring: move it out of the \
             configuration directory, and set \"keyring_file\" to it",
        ),
        (
            r#"{"retry_interval": "30"}"#,
            "time: missing unit in duration \"30\"\nPATH:1: invalid value for \"retry_interval\": write it like \
             \"30s\" or \"1m30s\"",
        ),
    ] {
        let path = folder.write("c.json", content);
        let reason = reason.replace("PATH", &path);
        let (code, text) = Agent::refused(net, 21, "t1", &["-config-file", &path]);
        assert_eq!(
            (code, text),
            (Some(1), format!("==> Error decoding '{path}': {reason}\n")),
            "{content}"
        );
    }
}

#[test]
fn a_refused_setting_is_named_with_its_line_and_the_cure() {
    let net = net!();
    let folder = Folder::new();
    let set =
        |setting: &str| folder.write("c.json", &format!("{{\n\"tags\": {{}},\n{setting}\n}}"));
    for (setting, cure) in [
        (
            r#""interface": "nosuch0""#,
            "there is no 'nosuch0' on this host, which has: ",
        ),
        (
            r#""encrypt_key": "MDEyMzQ1Njc4OWFiY2RlZg== ""#,
            "remove the whitespace around the key",
        ),
        (
            r#""encrypt_key": "YWJj""#,
            "this key has 3 bytes: 'serf keygen' prints a valid one",
        ),
        (r#""protocol": 1"#, "remove this setting"),
        (
            r#""keyring_file": "/nosuch/k.json""#,
            "this is the keyring file. To create it with a new key: ",
        ),
        (
            r#""snapshot_path": "/""#,
            "write the name of a file, like /snapshot",
        ),
        (
            r#""event_handlers": ["member-jion=x"]"#,
            "did you mean 'member-join'?",
        ),
    ] {
        let path = set(setting);
        let (code, text) = Agent::refused(net, 21, "t1", &["-config-file", &path]);
        let last = text.lines().last().unwrap_or_default();
        assert!(
            code == Some(1) && last.starts_with(&format!("    {path}:3: {cure}")),
            "{setting}:\n{text}"
        );
    }
}

#[test]
fn files_from_powershell_work_like_clean_ones() {
    let folder = Folder::new();
    let write = |name: &str, text: &str| {
        let text = format!("\u{feff}{text}\r\n");
        let bytes = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        std::fs::write(folder.path(name), bytes).expect("a file");
        folder.path(name)
    };
    let tags = write("tags", r#"{"site": "Köln"}"#);
    let keyring = write("keyring", &format!("[{:?}]", villein_testing::KEY));
    let config = format!(r#"{{"tags_file": {tags:?}, "keyring_file": {keyring:?}}}"#);
    let config = write("agent.json", &config);
    let agent = Agent::start(net!(), 11, "n1", &["-config-file", &config]);
    assert!(agent.ask(&["members"]).ends_with("  site=Köln\n"));
    assert!(agent.ask(&["keys", "-list"]).contains(villein_testing::KEY));
    let log = agent.process.output.text();
    assert!(!log.contains("UTF-8"), "{log}");
}

#[test]
fn what_has_no_effect_is_in_the_log() {
    let net = net!();
    let folder = Folder::new();
    let file = folder.write("c.json", "\u{feff}{\"tags\": {\"a\": \"1\"}}\n{}");
    let tags = folder.path("missing/tags.json");
    let one = Agent::start(net, 21, "t1", &["-config-file", &file, "", "-syslog"]);
    let output = &one.process.output;
    output.wait_for(&format!(
        "[WARN] agent: {file}:2: the file ends here, what follows is ignored: "
    ));
    output.wait_for("[WARN] agent: Ignoring the argument '' and the flags after it, which have no effect: -syslog. ");
    assert!(
        one.ask(&["members"]).ends_with("  a=1\n"),
        "a byte-order mark is no part of the file"
    );
    let (_, text) = Agent::refused(net, 23, "t3", &["-join", &net.ip(99), ""]);
    assert!(
        text.starts_with("==> Warning: Ignoring the argument ''. "),
        "a failed join hides the log: {text}"
    );
    let two = Agent::start(net, 22, "t2", &["-tags-file", &tags]);
    two.process
        .output
        .wait_for("[WARN] agent: 'tags_file': this user cannot write to the directory ");
}

#[test]
fn commands_without_an_agent_say_so() {
    let net = net!();
    let rpc_addr = format!("{}:7373", net.ip(11));
    let run = Program::Ours.client(&rpc_addr, &["members"]);
    assert_eq!(
        (run.code, net.normalised(&run.stdout)),
        (Some(1), transcript("noagent-members"))
    );
    assert_eq!(serf(&["info", "-rpc-addr=:99999"]).code, Some(1));
}

#[test]
fn an_agent_with_a_key_is_not_taken_in_by_a_cluster_without() {
    let net = net!();
    let key = serf(&["keygen"]).stdout;
    let open = Agent::start(net, 11, "n1", &[]);
    let (code, text) = Agent::refused(net, 12, "n2", &["-encrypt", key.trim(), "-join", &open.ip]);
    assert_eq!(code, Some(1));
    assert!(
        text.contains("==> 1 error occurred:\n\t* Failed to join 127.0.0.11: "),
        "{text}"
    );
    open.process
        .output
        .wait_for("Remote state is encrypted and encryption is not configured from=");
    open.wait_for_members("n1 alive");
}
