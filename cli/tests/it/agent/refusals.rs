//! Refusals of `serf agent`.

use villein_testing::Folder;

use crate::support::process::Agent;
use crate::support::serf::{Finished, serf};

const ADDRESSES: [&str; 6] = [
    "-node",
    "t1",
    "-bind",
    "127.0.77.21",
    "-rpc-addr",
    "127.0.77.21:7373",
];

fn agent(words: &[&str]) -> Finished {
    let line: Vec<&str> = std::iter::once("agent")
        .chain(ADDRESSES)
        .chain(words.iter().copied())
        .collect();
    serf(&line)
}

#[test]
fn a_bad_flag_is_named_with_the_flag_that_was_meant_and_no_usage_hides_it() {
    for (flag, hint) in [
        ("-nosuch", ""),
        ("-event-script", "Did you mean -event-handler? "),
        ("-snapshot-path", "Did you mean -snapshot? "),
        (
            "-pidfile",
            "The agent writes no PID file: let the service manager find the process. ",
        ),
        (
            "-rpc-auth",
            "'rpc_auth' can only be set in a configuration file. ",
        ),
    ] {
        let run = agent(&[flag]);
        let expected = format!(
            "flag provided but not defined: {flag}\n{hint}'serf agent -help' lists all flags.\n"
        );
        assert_eq!(
            (run.code, run.stdout.as_str(), run.stderr),
            (Some(1), "", expected)
        );
    }
}

#[test]
fn warnings_come_before_refusals() {
    let run = agent(&[
        "-role",
        "web",
        "-retry-interval",
        "10ms",
        "-broadcast-timeout",
        "10ms",
        "-log-level",
        "x",
    ]);
    insta::assert_snapshot!("agent_warnings", run);
}

#[test]
fn a_check_shows_the_settings_and_what_this_host_lacks() {
    let net = net!();
    let folder = Folder::new();
    let config = folder.write(
        "c.json",
        r#"{"disable_coordinates": true, "snapshot_path": "/nosuch/snapshot"}"#,
    );
    let (bind, file) = (
        format!("-bind={}", net.ip(11)),
        format!("-config-file={config}"),
    );
    let run = serf(&["agent", "-check", &bind, &file]);
    assert_eq!(run.code, Some(1), "{}", run.stdout);
    for wanted in [
        // The widest value is the snapshot's path, and the length of the address varies.
        format!("  {:18}  -bind\n", format!("\"{}\"", net.ip(11))),
        format!("{config} (HashiCorp's Serf ignores this setting)\n"),
        "==> 'snapshot_path': this user cannot write to the directory /nosuch: no such file or directory\n".to_owned(),
    ] {
        assert!(run.stdout.contains(&wanted), "{wanted}:\n{}", run.stdout);
    }
    let foreign = serf(&["agent", "-check", "-bind=192.0.2.1"]);
    let problem =
        "==> 'bind': this host cannot listen on 192.0.2.1: cannot assign requested address\n";
    assert!(
        foreign.code == Some(1) && foreign.stdout.ends_with(problem),
        "{}",
        foreign.stdout
    );
    assert_eq!(serf(&["agent", "-check", &bind]).code, Some(0));
}

#[test]
fn a_check_for_a_reload_refuses_only_what_a_running_agent_would_refuse() {
    let folder = Folder::new();
    let check = |settings: &str| {
        let config = folder.write("c.json", settings);
        serf(&["agent", "-check-reload", &format!("-config-file={config}")])
    };
    // The agent may have lost its address and the system log since its start.
    let lost = r#"{"bind": "192.0.2.1", "enable_syslog": true, "syslog_facility": "x", "stop_timeout": "1s", "snapshot_path": "/nosuch/a"}"#;
    let run = check(lost);
    assert_eq!((run.code, &*run.stdout), (Some(0), ""));
    let missing = check(r#"{"event_handlers": ["user:x=/nosuch/x.sh"]}"#);
    assert!(
        missing.code == Some(0) && missing.stdout.contains("'/nosuch/x.sh' cannot be executed"),
        "{}",
        missing.stdout
    );
    let long = format!(r#"{{"tags": {{"a": "{}"}}}}"#, "x".repeat(600));
    for (settings, refusal) in [
        (r#"{"log_level": "loud"}"#, "Invalid log level: LOUD."),
        (r#"{"log_level": "#, "Error decoding '"),
        (&long, "Encoded length of tags exceeds limit of 512 bytes"),
        (
            r#"{"tags_file": "/nosuch/t", "tags": {"a": "1"}}"#,
            "Tags config not allowed while using tag files",
        ),
    ] {
        let run = check(settings);
        assert!(
            run.code == Some(1) && run.stdout.contains(refusal),
            "{settings}: {}",
            run.stdout
        );
    }
}

#[test]
fn a_check_finds_what_the_start_refuses_and_changes_nothing() {
    let net = net!();
    let folder = Folder::new();
    let bind = format!("-bind={}", net.ip(11));
    let directory = folder.path("");
    let link = folder.path("link");
    std::os::unix::fs::symlink(folder.path("snapshot"), &link).expect("a link");
    let is_root = std::os::unix::fs::lchown(&link, Some(65_534), None).is_ok();
    let mut cases = vec![
        ("-snapshot", directory.clone(), format!("'snapshot_path': open {directory}: is a directory")),
        ("-rpc-addr", net.ip(11), format!("'rpc_addr': listen tcp: address {}: missing port in address", net.ip(11))),
        ("-join", "a:99999".to_owned(), "'start_join': 'a:99999': strconv.ParseUint: ".to_owned()),
        ("-metrics-addr", ":99999".to_owned(), "'metrics_addr': listen tcp: address 99999: invalid port".to_owned()),
        ("-rpc-addr", format!("unix:{directory}"), format!("'rpc_addr': listen unix {directory}: this is no socket")),
        ("-rpc-addr", "unix:".to_owned(), "'rpc_addr': write a path after unix:".to_owned()),
        ("-rpc-addr", format!("unix:{}", "x".repeat(200)), "'rpc_addr': listen unix xxx".to_owned()),
        (
            "-advertise",
            "0.0.0.0".to_owned(),
            "Failed to start the Serf agent: Error creating Serf: advertised address is unspecified".to_owned(),
        ),
        ("-join", String::new(), "Warning: -join: The join target '' is empty: a variable may be unset".to_owned()),
        ("-join", String::new(), "'start_join': '': lookup : no such host".to_owned()),
        (
            "-rpc-addr",
            format!("{}:7946", net.ip(11)),
            "'rpc_addr': 'bind' has the same address and port 7946".to_owned(),
        ),
        ("-rpc-addr", ":7946".to_owned(), "'rpc_addr': 'bind' has the same address and port 7946".to_owned()),
        (
            "-metrics-addr",
            "127.0.0.1:7373".to_owned(),
            "'metrics_addr': 'rpc_addr' has the same address and port 7373".to_owned(),
        ),
    ];
    if is_root {
        cases.push((
            "-snapshot",
            link.clone(),
            format!("'snapshot_path': readlink {link}: the link belongs to user 65534;"),
        ));
    } else {
        villein_testing::skip("in one case, only root can give a link to another user");
    }
    for (flag, value, problem) in cases {
        let run = serf(&["agent", "-check", &bind, flag, &value]);
        assert!(
            run.code == Some(1) && run.stdout.contains(&format!("==> {problem}")),
            "{flag} {value}:\n{}",
            run.stdout
        );
    }
    assert!(!std::path::Path::new(&folder.path("snapshot")).exists());
}

#[test]
fn a_check_fails_for_a_handler_that_cannot_run_but_lets_a_reload_pass() {
    let (bind, folder) = (format!("-bind={}", net!().ip(11)), Folder::new());
    for script in ["/nosuch/x".to_owned(), folder.write("x.sh", "#!/bin/sh\n")] {
        let problem = format!("'event_handlers': '{script}' cannot be executed: ");
        for (flag, code) in [("-check", 1), ("-check-reload", 0)] {
            let run = serf(&["agent", flag, &bind, "-event-handler", &script]);
            assert!(
                run.code == Some(code) && run.stdout.contains(&problem),
                "{run}"
            );
        }
    }
}

#[test]
fn a_check_warns_about_what_does_not_prevent_a_start() {
    let net = net!();
    for (flag, value, warning) in [
        (
            "-tags-file",
            "/nosuch/t.json".to_owned(),
            "'tags_file': this user cannot write to the directory /nosuch: ",
        ),
        ("-bind", format!("{}:0", net.ip(11)), ""),
    ] {
        let run = serf(&[
            "agent",
            "-check",
            &format!("-bind={}", net.ip(11)),
            flag,
            &value,
        ]);
        let is_named =
            warning.is_empty() || run.stdout.contains(&format!("==> Warning: {warning}"));
        assert!(
            run.code == Some(0) && is_named,
            "{flag} {value}:\n{}",
            run.stdout
        );
        Agent::start(net, 11, "n1", &[flag, &value]);
    }
}

#[test]
fn a_check_shows_warnings_and_the_file_of_a_value_that_equals_the_default() {
    let net = net!();
    let folder = Folder::new();
    let text = r#"{"reconnect_interval": "30s", "event_handlers": ["member-join:./x.sh"], "MsgpackUseNewTimeFormat": true}"#;
    let file = folder.write("c.json", text);
    let run = serf(&[
        "agent",
        "-check",
        &format!("-bind={}", net.ip(11)),
        "-config-file",
        &file,
    ]);
    assert_eq!(run.code, Some(1), "{}", run.stdout);
    let row = run
        .stdout
        .lines()
        .find(|line| line.starts_with("reconnect_interval "))
        .expect("a row");
    assert!(row.ends_with(&file), "{row}");
    assert!(
        run.stdout.contains("==> Warning: ") && run.stdout.contains("write 'member-join=./x.sh'"),
        "{}",
        run.stdout
    );
}

#[test]
fn a_foreign_snapshot_is_refused_and_kept() {
    let folder = Folder::new();
    let path = folder.write("notes", "my notes");
    for check in ["-check=false", "-check"] {
        let run = agent(&[check, "-snapshot", &path]);
        assert!(
            run.code == Some(1) && run.stdout.contains("is not a snapshot"),
            "{}",
            run.stdout
        );
        assert_eq!(std::fs::read(&path).unwrap(), b"my notes");
    }
}

#[test]
fn one_path_for_two_files_is_refused() {
    let folder = Folder::new();
    let path = folder.path("state");
    for other in [
        "state",
        "./state",
        "state.handlers",
        "state.exits",
        "state.new",
    ] {
        let run = agent(&["-snapshot", &path, "-tags-file", &folder.path(other)]);
        let problem = "'snapshot_path' and 'tags_file' would both use";
        assert!(
            run.code == Some(1) && run.stdout.contains(problem),
            "{}",
            run.stdout
        );
    }
    let config = folder.write("config.json", "{}");
    let run = agent(&["-config-file", &config, "-tags-file", &config]);
    assert!(run.stdout.contains("both use"), "{}", run.stdout);
    let run = agent(&["-check", "-snapshot=/dev/null", "-tags-file=/dev/null"]);
    assert!(!run.stdout.contains("both use"), "{}", run.stdout);
}
