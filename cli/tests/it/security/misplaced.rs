//! A key or a password in the wrong place is not printed, and advice that is pasted destroys nothing.

use std::fs;

use rustix::process::Signal;
use villein_testing::{Folder, KEY};

use crate::support::process::Agent;
use crate::support::serf::{command, command_of, serf};

/// Decodes as a key of 24 bytes.
const MACHINE_ID: &str = "4c4c4544004d3510804bb4c04f4e3732";

/// Returns all that a command prints.
fn said(words: &[&str]) -> String {
    let run = serf(words);
    run.stdout + &run.stderr
}

/// Returns the errors and warnings of `serf agent -check`, without its list of settings.
fn checked(words: &[&str]) -> String {
    let said = said(&[&["agent", "-check", "-bind=127.0.0.1"], words].concat());
    let lines = said.lines().filter(|line| !line.starts_with("tags"));
    Vec::from_iter(lines).join("\n")
}

#[track_caller]
fn assert_hidden(said: &str) {
    let start = KEY[..16].to_lowercase();
    assert!(
        !said.to_lowercase().contains(&start) && !said.contains("hunter2"),
        "{said}"
    );
}

#[test]
fn an_ignored_key_prevents_the_start_and_is_not_shown() {
    let folder = Folder::new();
    let second = folder.write("a.json", &format!("{{}}\n{{\"encrypt_key\": \"{KEY}\"}}"));
    let twice = format!(r#"{{"encrypt_key": "{KEY}", "encrypt_key": ""}}"#);
    let twice = folder.write("b.json", &twice);
    let valid = folder.write("c.json", &format!(r#"{{"encrypt_key": "{KEY}"}}"#));
    let empty = folder.write("d.json", "{}");
    let keyring = folder.write("keyring", &format!("[{KEY:?}]"));
    let (flag, dashed) = (format!("-encrypt={KEY}"), format!("\u{2013}encrypt={KEY}"));
    for words in [
        &["-encrypt=", KEY][..],
        &[KEY],
        &[&flag, "-encrypt="],
        &[&dashed],
        &["-tag", &flag],
        &["-tags-file", "-encrypt", KEY],
        &["-keyring-file=", "keys.json"],
        &["-config-file", &second],
        &["-config-file", &twice],
        &["-role", &format!("-config-file={valid}")],
        &["-config-file", &empty, &valid],
        &[&format!("-node=web1 {flag}")],
        &[&keyring],
        &["-retry-join", &format!("web1 {flag}")],
        &["stray", "-keyring_file=keys.json"],
    ] {
        let said = checked(words);
        assert_hidden(&said);
        assert!(said.contains("a key would be ignored"), "{words:?}: {said}");
        let supplied = checked(&[&["-config-file", &valid], words].concat());
        assert!(!supplied.contains("Refusing"), "{words:?}: {supplied}");
    }
    let id = format!("id={MACHINE_ID}");
    for words in [
        &["stray", "-tag", &id][..],
        &[MACHINE_ID],
        &["-encrypt="],
        &["-encrypt=", "stray"],
        &["-role", "-encrypt="],
        &["stray", "-encrypt", "", "-config-file", &empty],
        &["-event-handler", "user=true -encrypt=aes"],
    ] {
        assert!(checked(words).contains("OK: "), "{words:?}");
    }
}

#[test]
fn a_secret_in_a_file_that_is_not_read_prevents_the_start_unless_that_is_a_copy() {
    for (text, error) in [
        (
            format!(r#"{{"encrypt_key": "{KEY}"}}"#),
            "a key would be ignored",
        ),
        (
            r#"{"rpc_auth": "hunter2"}"#.into(),
            "a token would be ignored",
        ),
    ] {
        for (name, is_refused) in [
            ("keys.JSON", true),
            ("keys.conf", true),
            ("keys.json.txt", true),
            ("keys.json.bak", false),
            ("keys.example", false),
        ] {
            let folder = Folder::new();
            folder.write("agent.json", "{}");
            let path = folder.write(name, &text);
            let said = checked(&["-config-dir", &folder.path("")]);
            assert_hidden(&said);
            assert_eq!(
                said.contains(error) && said.contains(name),
                is_refused,
                "{said}"
            );
            assert!(checked(&["-replay", "true", "-config-file", &path]).contains(error));
        }
    }
}

#[test]
fn no_error_about_a_flag_or_an_argument_repeats_a_secret() {
    for flag in [
        "keyring-file",
        "rpc-auth-file",
        "config-file",
        "log-level",
        "profile",
        "protocol",
        "join",
        "event-handler",
    ] {
        assert_hidden(&checked(&[&format!("-{flag}={KEY}")]));
    }
    assert_hidden(&checked(&[&format!("-encrypt {KEY}")]));
    assert_hidden(&checked(&[&format!("-{KEY}")]));
    let with_slash = format!("-tags-file={}/{}", &KEY[..30], &KEY[31..]);
    assert_hidden(&checked(&[&with_slash]));
    assert_hidden(&checked(&[&format!("-encrypt{KEY}")]));
    assert_hidden(&checked(&["-rpc-auth=", "hunter2"]));
    assert_hidden(&checked(&["-rpc-auth hunter2"]));
    assert_hidden(&said(&[KEY]));
    assert_hidden(&said(&["keys", &format!("-status={KEY}")]));
    assert_hidden(&said(&["health", &format!("-timeout={KEY}")]));
    assert_hidden(&said(&[
        "xray",
        &format!("-keyring-file={KEY}"),
        "127.0.0.1",
    ]));
}

#[test]
fn no_error_about_a_file_repeats_a_secret() {
    let folder = Folder::new();
    for text in [
        r#"{"keyring_file": "KEY"}"#,
        r#"{"keyring_file": ["KEY"]}"#,
        r#"{"KEY": 1}"#,
        r#"{"event_handlers": ["TOKEN=hunter2 ./notify.sh"]}"#,
        r#"{"event_handlers": ["user:curl -u me:hunter2 x"]}"#,
        r#"{"event_handlers": "user=curl -u me:hunter2 x"}"#,
        r#"{"event_handlers": [["curl", "-u", "me:hunter2"]]}"#,
        r#"{"retry_join": [{"provider": "aws", "secret_access_key": "hunter2"}]}"#,
    ] {
        let path = folder.write("a.json", &text.replace("KEY", KEY));
        let said = checked(&["-config-file", &path]);
        let messages = said
            .lines()
            .filter(|line| line.contains("a.json:") || line.starts_with(['=', '*']));
        let messages = Vec::from_iter(messages.filter(|line| !line.starts_with("event_handlers")));
        assert!(!messages.is_empty(), "{text}");
        assert_hidden(&messages.join("\n"));
    }
}

#[test]
fn neither_a_reload_nor_a_join_logs_a_secret() {
    let folder = Folder::new();
    let path = folder.write("a.json", "{}");
    let agent = Agent::start(net!(), 11, "n1", &["-config-file", &path]);
    for words in [
        &["join", &agent.ip, "-rpc-auth", "hunter2"][..],
        &["join", KEY],
        &["join", &format!("{KEY}:7946"), &format!("127.0.0.1,{KEY}")],
    ] {
        let run = agent.run(words);
        assert_hidden(&(run.stdout + &run.stderr));
    }
    folder.write("a.json", &format!(r#"{{"keyring_file": "{KEY}"}}"#));
    agent.process.signal(Signal::HUP);
    agent
        .process
        .output
        .wait_for("this must be a path, not a key");
    assert_hidden(&agent.process.output.text());
}

#[test]
fn a_machine_id_is_shown_as_the_name_of_a_node() {
    let node = format!("-node={MACHINE_ID}");
    assert!(checked(&[&node, "-profile", MACHINE_ID]).contains(MACHINE_ID));
    let advertised = format!("-advertise={MACHINE_ID}:1");
    assert!(checked(&[&advertised]).contains(MACHINE_ID));
    assert!(!checked(&["-profile", MACHINE_ID]).contains(MACHINE_ID));
    let agent = Agent::start(net!(), 11, "n1", &[]);
    let run = agent.run(&["rtt", MACHINE_ID]);
    assert!(run.stdout.contains(MACHINE_ID), "{}", run.stdout);
}

#[test]
fn the_command_for_a_first_keyring_can_be_pasted_and_replaces_no_key() {
    let folder = Folder::new();
    let path = folder.path("Ann's keys");
    let advice = checked(&["-keyring-file", &path]);
    let advice = &advice[advice.find("(umask").expect("a command")..];
    let paste = || {
        let line = format!("serf() {{ \"$0\" \"$@\"; }}; {advice}");
        let mut shell = command_of("sh");
        let output = shell
            .args(["-c", &line])
            .arg(command(&[]).get_program())
            .output();
        output.expect("a shell").status.success()
    };
    assert!(paste());
    let keys = fs::read(&path).expect("it is created");
    assert!(!paste() && fs::read(&path).unwrap() == keys);
    // Only a missing file gets that command.
    assert!(!checked(&["-keyring-file", &format!("{path}/below")]).contains("umask"));
}
