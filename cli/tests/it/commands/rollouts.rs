//! `serf run` with real agents, while the command, an agent or a handler is interrupted.

use std::fs::{self, File};
use std::os::fd::OwnedFd;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use socket2::{Domain, Socket, Type};
use villein_testing::{Folder, Value as Packed, is_running, map, side_by_side, text, wait_until};

use crate::support::fake_agent::{Answer, FakeAgent, Step, header};
use crate::support::process::{Agent, Process, three};
use crate::support::runs::{blocked, deploy, json, report, run, spawn, unblock, wait_for_start};
use crate::support::serf::{command, command_of};

/// Starts a run whose standard error goes to the file `errors`.
fn spawn_logged(agent: &Agent, folder: &Folder, words: &[&str]) -> Process {
    let errors = File::create(folder.path("errors")).expect("a file");
    Process::spawn(
        command(words)
            .env("SERF_RPC_ADDR", &agent.rpc_addr)
            .stderr(errors),
    )
}

#[test]
fn a_rolling_restart_ends_with_the_asking_agent() {
    let (net, folder) = (net!(), Folder::new());
    let handler = deploy(&folder);
    let [one, two, three] = three(net, &[&handler]);
    let words = [
        "run",
        "-batch=1",
        "-exclude=n3",
        "-wait-for-restart=1m",
        "-verbose",
        "deploy",
    ];
    let command = spawn_logged(&one, &folder, &words);
    let restart = |agent: Agent, host, started: &str| {
        let name = agent.name.clone();
        wait_until(|| {
            folder
                .read("errors")
                .contains(&format!("{name}: waiting for the restart"))
        });
        agent.process.end_by(Signal::INT, 0);
        assert_eq!(folder.read("started"), started);
        Agent::start(net, host, &name, &[&handler, "-join", &three.ip])
    };
    let _two = restart(two, 12, "n2\n");
    command.output.wait_for("== n2: ok");
    let _one = restart(one, 11, "n2\nn1\n");
    assert_eq!(
        report(command),
        (0, "== n2: ok\n== n1: ok\n2 members: 2 ok".into())
    );
}

#[test]
fn sigterm_prints_the_report_and_the_agent_logs_the_rest() {
    let folder = blocked();
    let agents = three(net!(), &[&deploy(&folder)]);
    let command = spawn(&agents[1], &["run", "-batch=1", "deploy"]);
    wait_for_start(&folder, "n1\n");
    let text = command.end_by(Signal::TERM, 143);
    let wanted = "== n1: unknown, still running\n== n[2-3] (2): skipped, interrupted\n";
    assert!(text.starts_with(wanted), "{text}");
    unblock(&folder);
    agents[1].process.output.wait_for("on 'n1': ok");
}

#[test]
fn sighup_prints_the_report_unless_it_is_ignored() {
    let net = net!();
    // Commands inherit an ignored SIGHUP from tests that run under `nohup`.
    let plain = if villein_daemon::sys::ignores_hangup() {
        0
    } else {
        129
    };
    for (host, wrapper, code) in [(11, "env", plain), (12, "nohup", 0)] {
        let folder = blocked();
        let agent = Agent::start(net, host, "n1", &[&deploy(&folder)]);
        let words = [
            env!("CARGO_BIN_EXE_serf"),
            "run",
            "-rpc-addr",
            &agent.rpc_addr,
            "deploy",
        ];
        let command = Process::spawn(command_of(wrapper).args(words));
        wait_for_start(&folder, "n1\n");
        command.signal(Signal::HUP);
        if code == 0 {
            unblock(&folder);
        }
        assert!(command.end_with(code).contains("== n1: "));
    }
}

#[test]
fn a_report_that_cannot_be_written_goes_to_standard_error() {
    let agent = Agent::start(net!(), 11, "n1", &["-event-handler=query:x=echo fine"]);
    for format in ["-format=text", "-format=json", "-format=jsonl"] {
        let closed = (Stdio::from(std::io::pipe().expect("a pipe").1), 141);
        let full = File::options()
            .write(true)
            .open("/dev/full")
            .map(|file| (file.into(), 4));
        let read_only = (File::open("/dev/null").expect("it exists").into(), 4);
        for (stdout, code) in [closed, read_only].into_iter().chain(full) {
            let mut line = command(&["run", "-rpc-addr", &agent.rpc_addr, format, "x"]);
            let ended = crate::support::serf::Finished::of(
                &[],
                line.stdout(stdout).output().expect("it starts"),
            );
            assert!(
                ended.code == Some(code) && ended.stderr.contains("fine"),
                "{ended}"
            );
        }
    }
}

#[test]
fn a_suspended_command_starts_nobody_and_json_lines_arrive_at_once() {
    let folder = blocked();
    let agents = three(
        net!(),
        &[&deploy(&folder), "-event-handler=query:slow=sleep 2"],
    );
    let command = spawn(
        &agents[0],
        &["run", "-batch=1", "-node=n[1-2]", "-format=jsonl", "deploy"],
    );
    command.output.wait_for(r#""members":["n1","n2"]"#);
    wait_for_start(&folder, "n1\n");
    command.signal(Signal::STOP);
    // This takes longer than the agent waits for a heartbeat.
    assert_eq!(run(&agents[0], &["-node=n3", "slow"]).0, 0);
    unblock(&folder);
    agents[0].process.output.wait_for("on 'n1': ok");
    // This would wait behind the deploy.
    assert_eq!(run(&agents[0], &["-node=n2", "slow"]).0, 0);
    assert_eq!(folder.read("started"), "n1\n");
    folder.write("blocked", "");
    command.signal(Signal::CONT);
    command
        .output
        .wait_for(r#"{"type":"result","name":"n1","status":"ok""#);
    unblock(&folder);
    let kind = |line| serde_json::from_str::<Value>(line).expect("JSON")["type"].take();
    let text = command.end_with(0);
    assert_eq!(
        Vec::from_iter(text.lines().map(kind)),
        ["selection", "result", "result", "summary"]
    );
}

#[test]
fn the_command_gives_up_on_a_frozen_agent() {
    let folder = blocked();
    let agent = Agent::start(net!(), 11, "n1", &[&deploy(&folder)]);
    let command = spawn_logged(&agent, &folder, &["run", "-timeout=15s", "deploy"]);
    wait_for_start(&folder, "n1\n");
    agent.process.signal(Signal::STOP);
    assert!(
        command
            .end_with(3)
            .contains("the asking agent stopped answering")
    );
    assert!(folder.read("errors").starts_with("Warning: no answer"));
}

#[cfg(target_os = "linux")]
#[test]
fn json_needs_no_memory_for_equal_outputs() {
    let net = net!();
    let words = ["-event-handler=query:logs=seq 150000", "-join", &net.ip(11)];
    let agents =
        Vec::from_iter((11..21).map(|host| Agent::start(net, host, &format!("n{host}"), &words)));
    agents[0].wait_until("all", Agent::members, |it| {
        it.matches("alive").count() == 10
    });
    let peak_kb = |nodes| {
        let mut line = command(&[
            "run",
            "-rpc-addr",
            &agents[0].rpc_addr,
            "-format=json",
            nodes,
            "logs",
        ]);
        let mut child = line.stdout(Stdio::piped()).spawn().expect("it starts");
        // The command is then blocked in the middle of its report.
        std::io::Read::read_exact(child.stdout.as_mut().expect("a pipe"), &mut [0; 9_000])
            .expect("it prints");
        let status = fs::read_to_string(format!("/proc/{}/status", child.id())).expect("it runs");
        child.wait_with_output().expect("it ends");
        let mut words = status.split_whitespace().skip_while(|it| *it != "VmHWM:");
        words
            .nth(1)
            .expect("a figure")
            .parse::<u64>()
            .expect("a number")
    };
    assert!(peak_kb("-node=n[11-20]") < peak_kb("-node=n[11-12]") + 6_000);
}

#[test]
fn a_timeout_lets_the_group_clean_up_and_then_kills_it() {
    let folder = Folder::new();
    let tidy = folder.write(
        "tidy",
        "trap 'sleep 1; echo cleaned up; exit 0' TERM; sleep 600 & wait",
    );
    let stubborn = folder.write("stubborn", "trap '' TERM; echo $$; sleep 600");
    let handlers = [
        format!("own=. {tidy}"),
        format!("child=sh {tidy}; true"),
        format!("stubborn=sh {stubborn}; true"),
    ]
    .map(|handler| format!("-event-handler=query:{handler}"));
    let agent = Agent::start(net!(), 11, "n1", &handlers.each_ref().map(String::as_str));
    let output = |name| {
        let member = json(&agent, &["-timeout=2s", name])["members"][0].take();
        assert_eq!(member["status"], "timeout");
        member["stdout"]
            .as_str()
            .expect("a string")
            .trim()
            .to_owned()
    };
    assert_eq!([output("own"), output("child")], ["cleaned up"; 2]);
    let pid = output("stubborn");
    wait_until(|| !is_running(&pid));
}

#[test]
fn handlers_and_their_services_survive_the_agent() {
    let folder = blocked();
    let finish = format!(
        "seq 99999 && seq 99999 >&2 && wc -c | tr -d ' ' >>{}",
        folder.write("ended", "")
    );
    let handler = format!("{}; {finish}", deploy(&folder));
    let service = handler.replace("deploy=", "serve=(") + ") &";
    let agent = Agent::start(net!(), 11, "n1", &[&handler, &service]);
    assert_eq!(run(&agent, &["serve"]).0, 0);
    let _command = spawn(&agent, &["run", "deploy", &"x".repeat(65_536)]);
    wait_for_start(&folder, "n1\nn1\n");
    agent.process.end_by(Signal::INT, 0);
    unblock(&folder);
    wait_until(|| ["0\n65537\n", "65537\n0\n"].contains(&&*folder.read("ended")));
}

#[test]
fn runs_in_their_own_queue_delay_only_each_other() {
    let folder = blocked();
    let config = folder.write("c.json", r#"{"run_concurrency": 1}"#);
    let who = "-event-handler=query:who=echo run $SERF_RUN_ID from $SERF_RUN_FROM";
    let agent = Agent::start(
        net!(),
        11,
        "n1",
        &[&deploy(&folder), who, "-config-file", &config],
    );
    let _command = spawn(&agent, &["run", "deploy"]);
    wait_for_start(&folder, "n1\n");
    assert!(
        agent
            .ask(&["query", "-timeout=10s", "who"])
            .contains("run from\n")
    );
    let (code, text) = run(&agent, &["-timeout=1s", "who"]);
    assert!(
        code == 3 && text.contains("behind 'query:deploy="),
        "{text}"
    );
    unblock(&folder);
    let report = json(&agent, &["who"]);
    let id = report["id"].as_str().expect("an id");
    assert_eq!(
        report["members"][0]["stdout"],
        format!("run {id} from n1\n")
    );
}

#[test]
fn an_asking_agent_that_returns_alone_is_not_ok() {
    let (net, folder) = (net!(), Folder::new());
    let [one, two, three] = three(net, &[&deploy(&folder)]);
    let command = spawn(&one, &["run", "-node=n1", "-wait-for-restart=5s", "deploy"]);
    wait_for_start(&folder, "n1\n");
    drop((one, two, three));
    let _alone = Agent::start(net, 11, "n1", &[]);
    assert!(
        command
            .end_with(2)
            .starts_with("== n1: timeout, it did not")
    );
}

#[test]
fn a_stop_kills_a_handler_that_has_timed_out() {
    let folder = Folder::new();
    let pid = folder.write("pid", "");
    let handler = format!(
        "-event-handler=query:x=trap 'echo $$ >{pid}' TERM; while [ -e {pid} ]; do sleep 1; done"
    );
    let agent = Agent::start(net!(), 11, "n1", &[&handler]);
    let _command = spawn(&agent, &["run", "-timeout=2s", "x"]);
    wait_until(|| folder.read("pid").ends_with('\n'));
    agent.process.end_by(Signal::TERM, 1);
    let pid = folder.read("pid");
    wait_until(|| !is_running(&pid));
}

#[test]
fn an_asking_agent_whose_peers_have_left_may_return_alone() {
    let (net, folder) = (net!(), blocked());
    let handler = deploy(&folder);
    let one = Agent::start(net, 11, "n1", &[&handler]);
    let two = Agent::start(net, 12, "n2", &[&handler, "-join", &one.ip]);
    one.wait_for_members("n1 alive, n2 alive");
    let _in_the_way = spawn(&one, &["run", "-node=n2", "deploy"]);
    wait_for_start(&folder, "n2\n");
    let command = spawn(
        &one,
        &[
            "run",
            "-format=jsonl",
            "-max-errors=1",
            "-wait-for-restart=20s",
            "deploy",
        ],
    );
    command.output.wait_for("selection");
    two.process.signal(Signal::INT);
    wait_for_start(&folder, "n2\nn1\n");
    unblock(&folder);
    one.process.output.wait_for("from 'n1' ended: ok");
    one.process.end_by(Signal::TERM, 1);
    let _alone = Agent::start(net, 11, "n1", &[]);
    let text = command.end_with(3);
    assert!(text.contains(r#""name":"n1","status":"ok""#), "{text}");
}

#[test]
fn a_member_that_has_left_at_its_turn_runs_last_or_is_unreachable() {
    side_by_side([true, false], |returns| {
        let (net, folder) = (net!(), Folder::new());
        // Each member is blocked by a file with its name.
        let handler = deploy(&folder).replace("blocked", "$SERF_SELF_NAME");
        let [first, last] = ["n1", "n3"].map(|name| folder.write(name, ""));
        let [one, two, _three] = three(net, &[&handler]);
        let command = spawn(&one, &["run", "-batch=1", "-format=json", "deploy"]);
        wait_for_start(&folder, "n1\n");
        two.process.end_by(Signal::INT, 0);
        one.wait_for_members("n1 alive, n2 left, n3 alive");
        fs::remove_file(first).expect("it exists");
        wait_for_start(&folder, "n1\nn3\n");
        let _two = returns.then(|| {
            let two = Agent::start(net, 12, "n2", &[&handler, "-join", &one.ip]);
            one.wait_for_members("n1 alive, n2 alive, n3 alive");
            two
        });
        fs::remove_file(last).expect("it exists");
        let text = command.end_with(if returns { 0 } else { 3 });
        let report: Value = serde_json::from_str(&text).expect("one document");
        let (status, left) = match returns {
            true => ("ok", "[]"),
            false => ("unreachable", r#"["n2"]"#),
        };
        assert_eq!(report["members"][1]["status"], status);
        assert_eq!(report["left"].to_string(), left);
        assert_eq!(report["summary"]["selected"], 3);
    });
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the reader is slow on purpose")]
fn sigterm_gets_past_a_blocked_or_slow_reader() {
    let agent = Agent::start(net!(), 11, "n1", &["-event-handler=query:x=seq 99999"]);
    for (format, reads) in [
        ("-format=text", 0),
        ("-format=jsonl", 0),
        ("-format=text", 100),
    ] {
        let mut line = command(&["run", "-rpc-addr", &agent.rpc_addr, format, "x"]);
        // A pipe has room for a whole write, so a slow command might never wait for its reader.
        let (mut reader, writer) = Socket::pair(Domain::UNIX, Type::STREAM, None).expect("sockets");
        writer.set_send_buffer_size(4_096).expect("is set");
        let child = line
            .stdout(OwnedFd::from(writer))
            .stderr(Stdio::piped())
            .spawn()
            .expect("it starts");
        drop(line);
        std::io::Read::read_exact(&mut reader, &mut [0; 1_000]).expect("it prints");
        kill_process(Pid::from_child(&child), Signal::TERM).expect("it runs");
        let _open = std::thread::spawn(move || {
            for _ in 0..reads {
                _ = std::io::Read::read_exact(&mut reader, &mut [0; 8_192]);
                std::thread::sleep(std::time::Duration::from_millis(100));
            }
            reader
        });
        let ended =
            crate::support::serf::Finished::of(&[], child.wait_with_output().expect("it ends"));
        assert_eq!(
            (ended.code, ended.stderr.contains("99999")),
            (Some(143), true)
        );
    }
}

/// Runs the command against an agent that selects n1, sends these records, and exits.
fn with_fake_agent(records: Vec<Packed>) -> crate::support::serf::Finished {
    let mut then = vec![map([("Members", Packed::Array(vec![text("n1")]))])];
    then.extend(
        records
            .into_iter()
            .flat_map(|record| [header("", 3), record]),
    );
    let reply = Step::with("run", Answer::Reply { error: "", then });
    let agent = FakeAgent::start(vec![Step::ok("handshake"), reply]);
    let output = command(&["run", "-rpc-addr", &agent.address, "-batch=1", "x"]).output();
    agent.bodies();
    crate::support::serf::Finished::of(&[], output.expect("it starts"))
}

#[test]
fn a_status_survives_the_loss_of_the_agent_while_the_output_is_fetched() {
    let record = map([
        ("From", text("n1")),
        ("Status", text("failed")),
        ("Type", text("fetching")),
    ]);
    let ended = with_fake_agent(vec![record]);
    assert!(
        ended.code == Some(2) && ended.stdout.starts_with("== n1: failed, output lost"),
        "{ended}"
    );
}

#[test]
fn verbose_announces_a_pause_unless_the_run_is_over() {
    let folder = Folder::new();
    let agents = three(
        net!(),
        &[&deploy(&folder), "-event-handler=query:fail=false"],
    );
    let words =
        |last: &[&'static str]| [&["run", "-batch=1", "-pause=1h", "-verbose"], last].concat();
    for last in [&["fail"][..], &["-node=n1", "deploy"]] {
        let run = agents[0].run(&words(last));
        assert!(!run.stderr.contains("pausing"), "{run}");
    }
    let _command = spawn_logged(&agents[0], &folder, &words(&["deploy"]));
    wait_until(|| folder.read("errors").contains("n1: pausing for 1h"));
}
