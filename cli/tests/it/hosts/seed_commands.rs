//! `exec=COMMAND` among the join targets.

use std::fs;

use crate::support::process::{Program, UP, programs};
use crate::support::surroundings::Host;

#[test]
fn a_command_is_retried_and_its_arguments_stay_secret() {
    for program in programs() {
        let Some(host) = Host::new("true") else {
            return;
        };
        let [list, recording] = ["hunter2", "recording"].map(|name| host.folder.path(name));
        let seed = host.agent(
            &program,
            &[
                "-node=seed",
                "-bind=127.0.1.1:21001",
                "-rpc-addr=127.0.1.1:7373",
            ],
        );
        seed.output.wait_for(UP);
        let target = format!("-retry-join=exec=cat {list}");
        let agent = host.agent(
            &Program::Ours,
            &[
                "-bind=127.0.1.2",
                "-retry-interval=1s",
                "-log-level=debug",
                "-record",
                &recording,
                &target,
            ],
        );
        agent
            .output
            .wait_for("exec=cat#1: the command failed: exit status 1: \"cat: ");
        fs::write(list, "127.0.1.7 127.0.1.1:21001\n").unwrap();
        agent.output.wait_for("Synced with 1 initial agents");
        let mut shown = String::new();
        for words in [
            &["info"][..],
            &["health"],
            &["join", "exec=cat#1"],
            &["leave"],
        ] {
            shown += &host.spawn(Program::Ours.command(words)).end().1;
        }
        assert!(shown.contains("can name a command"), "{shown}");
        shown += &agent.end_with(0);
        for file in fs::read_dir(recording).unwrap() {
            shown += &String::from_utf8_lossy(&fs::read(file.unwrap().path()).unwrap());
        }
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[test]
fn a_command_ends_with_its_agent() {
    let Some(host) = Host::new("true") else {
        return;
    };
    let pipe = host.folder.path("pipe");
    host.namespace.run(&format!("mkfifo {pipe}")).unwrap();
    let target = format!("-retry-join=exec=(echo running; sleep 600) >{pipe}");
    let agent = host.agent(&Program::Ours, &["-bind=127.0.1.2", &target]);
    let mut reader = std::process::Command::new("cat");
    reader.arg(pipe);
    let reader = host.spawn(reader);
    reader.output.wait_for("running");
    host.spawn(Program::Ours.command(&["leave"])).end_with(0);
    agent.end_with(0);
    reader.end_with(0);
}

#[test]
fn a_check_neither_runs_nor_shows_a_command() {
    let Some(host) = Host::new("true") else {
        return;
    };
    let [trace, file] = ["hunter2", "agent.json"].map(|name| host.folder.path(name));
    let command = format!("Exec=A=hunter2,b touch {trace}");
    fs::write(&file, format!(r#"{{"retry_join": "{command}"}}"#)).unwrap();
    for (words, wanted) in [
        (["-retry-join", &command], "exec=command#1"),
        (["-retry-join", "exec:x hunter2"], "must begin with exec="),
        (["-retry-join", "EXEC = x hunter2"], "must begin with exec="),
        (["-retry-join", "exec x hunter2"], "must begin with exec="),
        (["-retry-join=exec=x", "-retry-join=-hunter2"], "one string"),
        (["-rejoin", &command], "in quotes"),
        (["-join", &command], "cannot name a command"),
        (["-config-file", &file], "retry_join"),
        (["-retry-join=exec=touch", &trace], "in quotes"),
        (
            [
                "-retry-join",
                "provider=aws tag_key=a tag_value=b secret_access_key=hunter2",
            ],
            "exec=aws ec2 describe-instances --filters Name=tag:a,Values=b",
        ),
    ] {
        let words = [["-check", "-bind=127.0.1.2"], words].concat();
        let (_, text) = host.agent(&Program::Ours, &words).end();
        assert!(text.contains(wanted), "{text}");
        assert!(
            !text.contains("hunter2") && !text.contains("on its own"),
            "{text}"
        );
    }
    let key = "-encrypt=AAAAAAAAAAAAAAAAAAAAAA==";
    let unquoted = ["-check", "-retry-join=exec=db", "list", "-phunter2", key];
    let (_, text) = host.agent(&Program::Ours, &unquoted).end();
    assert!(
        text.contains("not be encrypted") && !text.contains("hunter2"),
        "{text}"
    );
    assert!(!fs::exists(trace).unwrap());
}

#[test]
fn why_names_the_causes_for_each_kind_of_target_that_fails() {
    let Some(host) = Host::new("true") else {
        return;
    };
    host.replace("/etc/resolv.conf", "");
    let words = [
        "-bind=127.0.1.2",
        "-retry-join=exec=false",
        "-retry-join=dnssrv+a",
    ];
    let agent = host.agent(&Program::Ours, &words);
    agent.output.wait_for("Join failed");
    let (_, text) = host.spawn(Program::Ours.command(&["why"])).end();
    assert!(
        text.contains("no DNS record") && text.contains("the command in"),
        "{text}"
    );
}

#[test]
fn a_malformed_target_is_shown_only_up_to_its_first_blank_or_equals_sign() {
    for target in [
        "list --token hunter2",
        "list a/hunter2",
        "/bin/list a:hunter2",
        "provider=aws,key=hunter2",
    ] {
        let Some(host) = Host::new("true") else {
            return;
        };
        let file = host.folder.path("agent.json");
        fs::write(&file, format!(r#"{{"retry_join": "{target}"}}"#)).unwrap();
        let agent = host.agent(
            &Program::Ours,
            &["-bind=127.0.1.2", "-log-level=trace", "-retry-join", target],
        );
        agent.output.wait_for("Join failed");
        let mut shown = String::new();
        for words in [
            &["health"][..],
            &["why"],
            &["join", target],
            &["xray", target],
            &[
                "agent",
                "-check",
                "-bind=127.0.1.2",
                "-join",
                target,
                "hunter2",
            ],
            &["agent", "-check", "-config-file", &file],
            &["leave"],
        ] {
            shown += &host.spawn(Program::Ours.command(words)).end().1;
        }
        shown += &agent.end_with(0);
        assert!(
            !shown.contains("hunter2") && shown.contains("exec="),
            "{shown}"
        );
    }
}

#[test]
fn without_a_shell_only_the_argv_form_runs() {
    let Some(host) = Host::new("true") else {
        return;
    };
    let folder = host.folder.path("");
    let agent = host.agent(
        &Program::Ours,
        &[
            "-bind=127.0.1.2",
            "-retry-interval=1s",
            "-retry-join=exec=true",
            &format!("-retry-join=exec=argv:{folder}/echo 127.0.1.9"),
        ],
    );
    agent.output.wait_for(UP);
    let hide_shell = format!("cp /bin/echo {folder}/echo && mount -t tmpfs none /bin");
    host.namespace.run(&hide_shell).unwrap();
    agent
        .output
        .wait_for("/bin/sh: no such file or directory. Write exec=argv:");
    agent.output.wait_for("Failed to join 127.0.1.9");
}
