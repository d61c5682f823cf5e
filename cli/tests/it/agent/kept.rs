//! Files that keep tags, keys and members over a restart (cli.md 3.3, 3.8 and 3.9).

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use rustix::process::Signal;
use villein_testing::{Folder, KEY};

use crate::support::process::{Agent, Program};
use crate::support::serf::transcript;

const SETUP: &str = "==> Starting Serf agent...\n==> Failed to setup the Serf agent: ";

#[test]
fn settings_that_exclude_each_other_are_refused() {
    let net = net!();
    let folder = Folder::new();
    let (tags, keys) = (folder.write("t.json", "{}"), folder.write("k.json", "[]"));
    let tagged = ["-tags-file", &tags, "-role", "web"];
    let (code, text) = Agent::refused(net, 21, "t1", &tagged);
    let warning = "==> Deprecation warning: 'Role' has been replaced with 'Tags'\n";
    let cure = "    Remove 'tags_file', or remove 'tags' and use 'serf tags -set'\n";
    assert_eq!(
        (code, text),
        (
            Some(1),
            warning.to_owned() + &transcript("agent-tags-conflict") + cure
        )
    );
    let encrypted = ["-keyring-file", &keys, "-encrypt", KEY];
    let cure =
        format!("    -encrypt: remove this key, because the keyring file {keys} has the keys\n");
    assert_eq!(
        Agent::refused(net, 21, "t1", &encrypted),
        (Some(1), transcript("agent-key-conflict") + &cure)
    );
}

#[test]
fn damaged_files_are_refused_with_their_place() {
    let net = net!();
    let folder = Folder::new();
    let gone = &*folder.path("gone.json");
    let bad = |name, text| folder.write(name, text);
    let cases = [
        (
            ["-keyring-file", gone],
            format!("stat {gone}: no such file or directory"),
            format!("    -keyring-file: this is the keyring file. To create it with a new key: (umask 077; set -C; echo \"[\\\"$(serf keygen)\\\"]\" > {gone})"),
        ),
        (
            ["-tags-file", &bad("t1", "{\"a\": \"b\"\n")],
            "Failed to decode tags file: EOF while parsing an object at line 2 column 0 (DIR/t1)".to_owned(),
            "DIR/t1:1: the end is missing: each { needs a }, and each [ a ]".to_owned(),
        ),
        (
            ["-tags-file", &bad("t2", "{\n\"a\": 1}")],
            "Failed to decode tags file: json: cannot unmarshal number into Go value of type string (tag 'a' in DIR/t2)"
                .to_owned(),
            "DIR/t2:2: write it like \"1\"".to_owned(),
        ),
        (
            ["-keyring-file", &bad("k1", "[]")],
            "Keyring file contains no keys (DIR/k1)".to_owned(),
            "DIR/k1:1: write [\"KEY\"] with a key from 'serf keygen'".to_owned(),
        ),
        (
            ["-keyring-file", &bad("k2", &format!("[\"{KEY}\",\n\"abc\"]"))],
            "Failed to decode key from keyring: illegal base64 data at input byte 0 (key 2 in DIR/k2)".to_owned(),
            "DIR/k2:2: this is not a base64 key: 'serf keygen' prints a valid one".to_owned(),
        ),
    ];
    for (words, refusal, cure) in cases {
        let text = format!("{SETUP}{refusal}\n{cure}\n").replace("DIR/", &folder.path(""));
        assert_eq!(
            Agent::refused(net, 21, "t1", &words),
            (Some(1), text),
            "{words:?}"
        );
    }
}

#[test]
fn tags_and_keys_are_restored_and_a_hangup_keeps_them() {
    let net = net!();
    let folder = Folder::new();
    let tags = folder.write("tf.json", r#"{"role": "web", "hello": "world"}"#);
    let keys = folder.write("k.json", &format!(r#"["{KEY}"]"#));
    let one = Agent::start(
        net,
        21,
        "t1",
        &["-tags-file", &tags, "-keyring-file", &keys],
    );
    let output = &one.process.output;
    output.wait_for(&format!("[INFO] agent: Restored 2 tag(s) from {tags}\n"));
    output.wait_for(&format!(
        "[INFO] agent: Restored keyring with 1 keys from {keys}\n"
    ));
    assert!(output.text().contains("Encrypted: true\n"));
    assert!(one.ask(&["members"]).ends_with("  hello=world,role=web\n"));
    // The second read begins when the first one has been applied.
    for read in 1..=2 {
        one.process.signal(Signal::HUP);
        output.wait_until("a reload", |text| {
            text.matches("==> Reloading configuration...\n").count() == read
        });
    }
    assert!(
        one.ask(&["members"]).ends_with("  hello=world,role=web\n"),
        "the original forgets them all"
    );
    assert_eq!(
        folder.read("tf.json"),
        r#"{"role": "web", "hello": "world"}"#
    );
}

#[test]
fn a_snapshot_is_made_and_a_rejoin_without_one_is_warned_about() {
    let net = net!();
    let folder = Folder::new();
    let path = folder.path("snapshot");
    let one = Agent::start(net, 21, "t1", &["-snapshot", &path]);
    assert!(one.process.output.text().contains("Snapshot: true\n") && Path::new(&path).exists());
    let two = Agent::start(net, 22, "t2", &["-rejoin"]);
    let text = two.process.output.text();
    assert!(
        text.starts_with(
            "==> Warning: 'RejoinAfterLeave' enabled without snapshot file\n==> Starting"
        ),
        "{text}"
    );
}

/// Returns the log messages about rejoining previously known nodes.
fn rejoins(text: &str) -> Vec<String> {
    let lines = text
        .lines()
        .filter(|line| line.contains("re-join") || line.contains("Re-join"));
    lines
        .map(|line| {
            line.split_once("] ")
                .map_or(line, |(_, text)| text)
                .to_owned()
        })
        .collect()
}

#[test]
fn a_killed_agent_finds_the_others_again_by_its_snapshot() {
    let net = net!();
    let folder = Folder::new();
    let words = ["-snapshot", &folder.path("snapshot")];
    let two = Agent::start(net, 22, "t2", &[]);
    let one = Agent::start(net, 21, "t1", &[&words[..], &["-join", &two.ip]].concat());
    one.wait_for_members("t1 alive, t2 alive");
    let known = format!("alive: t2 {}:7946\n", two.ip);
    one.wait_until(
        "the other in the snapshot",
        |_| folder.read("snapshot"),
        |text| text.contains(&known),
    );
    drop(one);

    let one = Agent::start(net, 21, "t1", &words);
    one.wait_for_members("t1 alive, t2 alive");
    let node = format!("t2: {}:7946", two.ip);
    one.process.output.wait_for(&format!(
        "serf: Re-joined to previously known node: {node}\n"
    ));
    assert_eq!(
        rejoins(&one.process.output.text()),
        [
            format!("serf: Attempting re-join to previously known node: {node}"),
            format!("serf: Re-joined to previously known node: {node}"),
        ]
    );

    one.process.end_by(Signal::INT, 0);
    assert!(folder.read("snapshot").contains("leave\n"));
    let one = Agent::start(net, 21, "t1", &words);
    one.wait_for_members("t1 alive");
    assert_eq!(
        rejoins(&one.process.output.text()),
        [""; 0],
        "who has left does not come back by itself"
    );
    one.process.end_by(Signal::INT, 0);

    let one = Agent::start(net, 21, "t1", &[&words[..], &["-rejoin"]].concat());
    one.wait_for_members("t1 alive, t2 alive");
    one.process
        .output
        .wait_for("[INFO] serf: Ignoring previous leave in snapshot");
}

/// HashiCorp's Serf writes each invalid byte as U+FFFD. These tags then exceed the size limit, and
/// the agent does not start again.
#[test]
fn tags_that_are_no_text_are_refused_where_a_file_keeps_them() {
    let net = net!();
    let folder = Folder::new();
    let tags = folder.write("tags", r#"{"role": "web"}"#);
    let one = Agent::start(net, 21, "t1", &["-tags-file", &tags]);
    let set = |agent: &Agent| {
        let mut command = Program::Ours.command(&["tags", "-rpc-addr", &agent.rpc_addr, "-set"]);
        let run = command
            .arg(OsStr::from_bytes(&[b"x=", &[0xfc; 300][..]].concat()))
            .output()
            .expect("it starts");
        (
            run.status.code(),
            String::from_utf8(run.stdout).expect("text"),
        )
    };
    let refusal = "Error setting tags: tag 'x' cannot be kept in the tags file: it is not UTF-8\n";
    assert_eq!(set(&one), (Some(1), refusal.to_owned()));
    assert!(one.ask(&["members"]).ends_with("  role=web\n"));
    assert_eq!(folder.read("tags"), r#"{"role": "web"}"#);
    let two = Agent::start(net, 22, "t2", &[]);
    assert_eq!(set(&two).0, Some(0), "nothing has to be kept");
}

fn make_pipe(path: &str) {
    let made = std::process::Command::new("mkfifo").arg(path).status();
    assert!(made.expect("mkfifo starts").success());
}

#[test]
fn a_tags_file_that_has_become_a_pipe_refuses_and_keeps_nobody_waiting() {
    let folder = Folder::new();
    let tags = folder.write("tags", "{}");
    let words = ["-tags-file", &tags, "-snapshot", &folder.path("snapshot")];
    let one = Agent::start(net!(), 21, "t1", &words);
    fs::remove_file(&tags).expect("ours");
    make_pipe(&tags);
    let run = one.run(&["tags", "-set", "a=1"]);
    let refusal = format!(
        "Error setting tags: Failed to write tags file: open {tags}: no such device or address\n"
    );
    assert_eq!((run.code, run.stdout), (Some(1), refusal));
    one.ask(&["leave"]);
    one.process.end_with(0);
    assert!(
        folder.read("snapshot").contains("leave\n"),
        "the thread of files went on"
    );
}

#[test]
fn a_config_file_may_be_a_pipe_at_the_start_and_not_at_a_hangup() {
    let net = net!();
    let folder = Folder::new();
    let config = &*folder.path("config.json");
    make_pipe(config);
    let starting = Agent::launch(Program::Ours, net, 21, "t1", &["-config-file", config]);
    fs::write(config, r#"{"tags": {"a": "1"}}"#).expect("the agent reads");
    let one = starting.up();
    one.process.signal(Signal::HUP);
    let why = format!(
        "Error reading '{config}': open {config}: it is no regular file, and only the start of an agent waits for one"
    );
    one.process.output.wait_for(&why);
    assert!(
        one.ask(&["members"]).ends_with("  a=1\n"),
        "it goes on as it was"
    );
}
