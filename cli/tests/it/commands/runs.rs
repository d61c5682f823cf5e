//! `serf run` with real agents: each status and exit code.

use std::fs;
use std::process::Stdio;

use rustix::process::Signal;
use serde_json::Value;
use villein_testing::{Folder, is_running, wait_until};

use crate::support::process::{Agent, Process, original, three, three_with};
use crate::support::runs::{deploy, json, report, run, spawn, unblock, wait_for_start};
use crate::support::serf::{command, serf};

#[test]
fn results_are_grouped_and_the_retry_line_repeats_the_failures() {
    let folder = Folder::new();
    let full = folder.write("n2", "");
    let handler = format!(
        "-event-handler=query:deploy=[ -e {} ] && {{ echo disk full >&2; exit 3; }}; echo deployed $(cat)",
        folder.path("$SERF_SELF_NAME")
    );
    let agents = three(net!(), &[&handler]);
    let wanted = "== n[1,3] (2): ok\ndeployed v 42\n== n2: failed, exit 3\nstderr: disk full\n\
                  3 members: 2 ok, 1 failed\nRetry: serf run -node=n2 deploy 'v 42'";
    assert_eq!(run(&agents[0], &["deploy", "v 42"]), (2, wanted.into()));
    agents[1]
        .process
        .output
        .wait_for("of 'deploy' from 'n1' ended: failed, exit 3");
    agents[2]
        .process
        .output
        .wait_for("of 'deploy' from 'n1' ended: ok, exit 0");
    let wanted = "== n1: ok\ndeployed\n== n2: failed, exit 3\nstderr: disk full\n\
                  == n3: skipped, error limit exceeded\n3 members: 1 ok, 1 failed, 1 skipped\n\
                  Retry: serf run -node='n[2-3]' -batch=1 deploy";
    assert_eq!(
        run(&agents[2], &["-batch=50%", "deploy"]),
        (2, wanted.into())
    );
    fs::remove_file(full).expect("it exists");
    assert_eq!(
        run(&agents[0], &["-node=n2", "deploy"]),
        (0, "== n2: ok\ndeployed\n1 member: 1 ok".into())
    );
}

#[test]
fn only_handlers_with_the_name_run_until_the_first_failure() {
    let (net, folder) = (net!(), Folder::new());
    let handlers = [
        "echo all",
        "query=echo any",
        "query:x=echo 1",
        "query:x=echo 2; kill $$",
        "query:x=echo 3",
    ];
    let words = handlers.map(|handler| format!("-event-handler={handler}"));
    let words = words.each_ref().map(String::as_str);
    let one = Agent::start(net, 11, "n1", &words);
    let config = folder.write("c.json", r#"{"disable_runs": true}"#);
    let _two = Agent::start(
        net,
        12,
        "n2",
        &[words[2], "-join", &one.ip, "-config-file", &config],
    );
    one.wait_for_members("n1 alive, n2 alive");
    let (code, text) = run(&one, &["x"]);
    let wanted = "== n1: failed, signal: terminated\n1\n2\n== n2: no-handler, runs are disabled\n";
    assert!(code == 2 && text.starts_with(wanted), "{text}");
    let (code, text) = run(&one, &["-node=n1", "typo"]);
    assert!(
        code == 2
            && text.starts_with("== n1: no-handler\n")
            && !text.contains("Retry")
            && text.contains("no member has a handler query:typo"),
        "{text}"
    );
}

#[test]
fn output_is_whole_up_to_one_mebibyte_and_a_cut_is_marked() {
    let dump =
        r"-event-handler=query:dump=read n; head -c $n /dev/zero | tr '\0' '#'; printf '\377' >&2";
    // With `local`, a member would have only one second to encode its output.
    let agents = three(net!(), &["-profile=lan", dump]);
    for (bytes, truncated) in [("1048576", false), ("2097152", true)] {
        let report = json(&agents[0], &["dump", bytes]);
        assert_eq!(report["summary"].to_string(), r#"{"selected":3,"ok":3}"#);
        for member in report["members"].as_array().expect("a list") {
            assert!(
                member["stdout"] == "#".repeat(1 << 20),
                "{}",
                member["reason"]
            );
            assert_eq!(
                (&member["truncated"], &member["exit_code"]),
                (&truncated.into(), &0.into())
            );
            assert_eq!(member["stderr_base64"], "/w==");
        }
    }
    let (_, text) = run(&agents[0], &["dump", "2097152"]);
    assert!(
        text.starts_with("== n[1-3] (3): ok\n[truncated"),
        "{text:.100}"
    );
}

#[test]
fn a_payload_of_64_kib_comes_from_standard_input() {
    let folder = Folder::new();
    let agents = three(net!(), &["-event-handler=query:count=wc -c"]);
    let send = |bytes| {
        let file = fs::File::open(folder.write("payload", &"\n".repeat(bytes)));
        let mut command = command(&["run", "-rpc-addr", &agents[0].rpc_addr, "count", "-"]);
        let output = command
            .stdin(Stdio::from(file.expect("it exists")))
            .output();
        crate::support::serf::Finished::of(&[], output.expect("it starts"))
    };
    assert!(
        send(65_536)
            .stdout
            .starts_with("== n[1-3] (3): ok\n65536\n")
    );
    let refused = send(65_537);
    assert!(refused.code == Some(1) && refused.stderr.contains("limit of 65536 bytes"));
}

#[test]
fn a_timeout_ends_the_process_group() {
    let folder = Folder::new();
    let handler = format!(
        "-event-handler=query:hang=echo waiting; sleep 600 & echo $! >{}; wait",
        folder.path("pid")
    );
    let agents = three(net!(), &[&handler]);
    let (code, text) = run(&agents[0], &["-node=n2", "-timeout=3s", "hang"]);
    assert!(
        code == 2 && text.starts_with("== n2: timeout\nwaiting\n"),
        "{text}"
    );
    let pid = folder.read("pid");
    wait_until(|| !is_running(&pid));
}

#[test]
fn killed_and_frozen_agents_are_unreachable_and_never_run() {
    let folder = Folder::new();
    let [one, two, three] = three(net!(), &[&deploy(&folder)]);
    drop(two);
    three.process.signal(Signal::STOP);
    let report = spawn(&one, &["run", "-format=json", "deploy"]).end_with(3);
    let report: Value = serde_json::from_str(&report).expect("one document");
    assert_eq!(
        report["summary"].to_string(),
        r#"{"selected":3,"ok":1,"unreachable":2}"#
    );
    three.process.signal(Signal::CONT);
    // This run waits behind whatever the first one has left in the queue.
    one.wait_until(
        "ok",
        |one| run(one, &["-node=n3", "deploy"]).0,
        |&code| code == 0,
    );
    assert_eq!(folder.read("started"), "n1\nn3\n");
}

#[test]
fn a_run_behind_a_slow_handler_does_not_start_after_its_timeout() {
    let folder = Folder::new();
    let blocked = folder.write("slow", "");
    let slow = format!("-event-handler=user:slow=while [ -e {blocked} ]; do sleep 0.05; done");
    let one = Agent::start(net!(), 11, "n1", &[&slow, &deploy(&folder)]);
    one.ask(&["event", "-coalesce=false", "slow"]);
    let (code, text) = run(&one, &["-timeout=1s", "deploy"]);
    assert!(
        code == 3
            && text.starts_with("== n1: unreachable, still waiting")
            && text.contains("behind 'user:slow=while"),
        "{text}"
    );
    fs::remove_file(blocked).expect("it exists");
    assert_eq!(run(&one, &["deploy"]).0, 0);
    assert_eq!(folder.read("started"), "n1\n");
}

#[test]
fn an_agent_that_is_killed_during_its_handler_is_unknown() {
    let folder = Folder::new();
    folder.write("blocked", "");
    let [one, two, _three] = three(net!(), &[&deploy(&folder)]);
    let command = spawn(
        &one,
        &["run", "-node=n2", "-batch=1", "-timeout=5s", "deploy"],
    );
    wait_for_start(&folder, "n2\n");
    drop(two);
    let wanted = "== n2: unknown, contact was lost\n1 member: 1 unknown\n\
                  Check before a retry, because the handler may have run: n2";
    assert_eq!(report(command), (3, wanted.into()));
}

#[test]
fn the_first_interrupt_waits_and_the_second_one_exits() {
    let folder = Folder::new();
    let agents = three(net!(), &[&deploy(&folder)]);
    for (twice, first) in [
        (false, "== n1: ok"),
        (true, "== n1: unknown, still running"),
    ] {
        folder.write("started", "");
        folder.write("blocked", "");
        let errors = fs::File::create(folder.path("errors")).expect("a file");
        let mut line = command(&[
            "run",
            "-rpc-addr",
            &agents[1].rpc_addr,
            "-batch=1",
            "deploy",
        ]);
        let command = Process::spawn(line.stderr(errors));
        wait_for_start(&folder, "n1\n");
        command.signal(Signal::INT);
        wait_until(|| folder.read("errors").contains("Starting no more members"));
        if twice {
            command.signal(Signal::INT);
        } else {
            // The agent has read the stop when it has served a later connection.
            agents[1].members();
            unblock(&folder);
        }
        let (code, text) = report(command);
        let wanted = format!("{first}\n== n[2-3] (2): skipped, interrupted\n");
        assert!(code == 130 && text.starts_with(&wanted), "{text}");
    }
}

#[test]
fn a_lost_client_stops_new_starts() {
    let folder = Folder::new();
    folder.write("blocked", "");
    let agents = three(net!(), &[&deploy(&folder)]);
    let command = spawn(&agents[0], &["run", "-batch=1", "deploy"]);
    wait_for_start(&folder, "n1\n");
    drop(command);
    // The agent has noticed the closed connection when it has served a later one.
    agents[0].members();
    unblock(&folder);
    for node in ["-node=n1", "-node=n3", "-node=n2"] {
        assert_eq!(run(&agents[0], &[node, "deploy"]).0, 0);
    }
    assert_eq!(folder.read("started"), "n1\nn1\nn3\nn2\n");
}

#[test]
fn a_lost_agent_leaves_its_members_unknown() {
    let folder = Folder::new();
    folder.write("blocked", "");
    let [one, _two, _three] = three(net!(), &[&deploy(&folder)]);
    let command = spawn(&one, &["run", "-node=n2", "deploy"]);
    wait_for_start(&folder, "n2\n");
    drop(one);
    let (code, text) = report(command);
    assert!(code == 3 && text.starts_with("== n2: unknown, "), "{text}");
}

#[test]
fn a_dry_run_and_an_empty_selection_send_nothing() {
    let folder = Folder::new();
    let [one, _two, three] = three(net!(), &[&deploy(&folder), "-tag", "role=web"]);
    three.ask(&["leave"]);
    one.wait_for_members("n1 alive, n2 alive, n3 left");
    // Otherwise runs would wait for it.
    one.ask(&["force-leave", "n3"]);
    assert_eq!(
        one.run(&["run", "-dry-run", "-tag", "role=w.*", "deploy"])
            .stdout,
        "n1\nn2\n"
    );
    for (flag, reason) in [
        ("-tag=role=we", "no member matches"),
        ("-exclude=n[1-2]", "no member matches"),
        ("-exclude=n4", "no member is named 'n4'"),
        ("-node=n[1-4]", "no member is named 'n4'"),
        ("-tag=role=(", "invalid regular expression"),
    ] {
        let refused = one.run(&["run", flag, "deploy"]);
        assert_eq!((refused.code, &*refused.stdout), (Some(1), ""));
        assert!(refused.stderr.contains(reason), "{refused}");
    }
    assert_eq!(folder.read("started"), "");
}

#[test]
fn a_member_that_has_left_is_listed_and_is_unreachable_if_named() {
    let [one, _two, three] = three(net!(), &["-event-handler=query:x=true"]);
    three.ask(&["leave"]);
    one.wait_for_members("n1 alive, n2 alive, n3 left");
    // Otherwise runs would wait for it.
    one.ask(&["force-leave", "n3"]);
    let wanted = "== n2: ok\nNot selected, because they have left: n3\n1 member: 1 ok";
    assert_eq!(run(&one, &["-exclude=n1", "x"]), (0, wanted.into()));
    assert_eq!(json(&one, &["x"])["left"].to_string(), r#"["n3"]"#);
    let error = one.run(&["run", "-exclude=n[1-2]", "x"]).stderr;
    assert!(error.ends_with("because they have left: n3\n"), "{error}");
    let (code, text) = run(&one, &["-node=n[2-3]", "-batch=1", "x"]);
    assert!(
        code == 3 && text.starts_with("== n2: ok\n== n3: unreachable, it has left"),
        "{text}"
    );
}

#[test]
fn bad_input_is_refused_before_connecting() {
    let long = "x".repeat(65_537);
    for (words, reason) in [
        (&[][..], "name of a handler is missing"),
        (&["-node=web[3-1]", "x"], "runs backwards"),
        (&["-node=web[1-1000000000]", "x"], "at most 50000 names"),
        (&["-node=", "x"], "it has no name"),
        (&["x", &long], "limit of 65536 bytes"),
        (&["-batch=0", "x"], "batch must be at least 1"),
        (&["-batch=0%", "x"], "batch must be at least 1"),
        (&["-batch=101%", "x"], "percentage up to 100%"),
        (&["-max-errors=1", "x"], "needs -batch"),
        (&["-timeout=0", "x"], "must be positive"),
        (&["-timeout=5", "x"], "missing unit"),
        (&["-format=yaml", "x"], "text, json or jsonl"),
        (&["-pause=1s", "x"], "needs -batch"),
        (&["-batch=1", "-pause=-1s", "x"], "between zero and a year"),
        (&["-wait-for-restart=0", "x"], "must be positive"),
        (&["-exclude=", "x"], "invalid -exclude"),
        (&["_serf_ping"], "must not start with _serf_"),
        (&["x", "-dry-run"], "put -dry-run before the name"),
        (&["x", "-v"], "connecting to Serf agent"),
    ] {
        let refused = serf(&[&["run", "-rpc-addr=unix:/nonexistent"], words].concat());
        assert_eq!((refused.code, &*refused.stdout), (Some(1), ""));
        assert!(refused.stderr.contains(reason), "{}", refused.stderr);
    }
}

#[test]
fn hashicorps_agent_gets_one_plain_query() {
    let (Some(original), folder) = (original(), Folder::new()) else {
        return;
    };
    let agents = three_with(
        original,
        net!(),
        &[&deploy(&folder), "-event-handler=query:hello=cat"],
    );
    assert_eq!(
        run(&agents[1], &["hello", "hi"]),
        (0, "== n[1-3] (3): ok\nhi\n3 members: 3 ok".into())
    );
    let (code, text) = run(&agents[1], &["-node=n1", "-timeout=3s", "deploy"]);
    assert!(
        code == 3 && text.starts_with("== n1: unknown, no answer to a plain query"),
        "{text}"
    );
    wait_for_start(&folder, "n1\n");
    let (code, text) = run(&agents[1], &["-node=n1", "-wait-for-restart=1m", "deploy"]);
    assert!(
        code == 3 && text.contains("does not support -wait-for-restart"),
        "{text}"
    );
    let refused = agents[0].run(&["run", "hello"]);
    assert!(
        refused.code == Some(1) && refused.stderr.contains("ask another member"),
        "{refused}"
    );
}

#[test]
fn percentages_count_live_members_and_a_dry_run_names_the_others() {
    let net = net!();
    let [one, _two, down] = three(net, &["-event-handler=query:deploy=false"]);
    drop((down, Agent::start(net, 14, "n4", &["-join", &one.ip])));
    one.wait_for_members("n1 alive, n2 alive, n3 failed, n4 failed");
    let (_, report) = run(&one, &["-batch=50%", "-max-errors=25%", "deploy"]);
    let end = "4 members: 1 failed, 2 unreachable, 1 skipped\nRetry: serf run -node='n[1-4]' -batch=1 deploy";
    assert!(report.ends_with(end), "{report}");

    let dry = one.run(&["run", "-dry-run", "deploy"]);
    assert_eq!(dry.stdout, "n1\nn2\nn3\nn4\n");
    assert!(dry.stderr.ends_with("failed or left: n[3-4]\n"), "{dry}");
    for format in ["-format=json", "-format=jsonl"] {
        let dry = json(&one, &[format, "-dry-run", "deploy"]);
        assert_eq!(dry["not_alive"], Value::from(["n3", "n4"]));
    }
}
