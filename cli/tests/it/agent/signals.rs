//! SIGUSR1, SIGUSR2, a stopped process, and what event handlers inherit.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use villein_testing::side_by_side;

use crate::support::open_files::can_open;
use crate::support::process::{Agent, Process, Program, three};

#[test]
fn numbers_go_to_stderr_and_user_signals_never_end_an_agent() {
    let net = net!();
    let ip = net.ip(11);
    let line = [
        "agent",
        "-node=n1",
        "-bind",
        &ip,
        "-rpc-addr",
        &format!("{ip}:7373"),
    ];
    let mut command = Program::Ours.command(&line);
    let (reader, writer) = std::io::pipe().expect("a pipe");
    let process = Process::spawn(command.stderr(Stdio::from(writer)));
    drop(command);
    process
        .output
        .wait_for("[INFO] agent: Received event: member-join\n");
    process.signal(Signal::USR2);
    let (sender, lines) = std::sync::mpsc::sync_channel(64);
    std::thread::spawn(move || {
        BufReader::new(reader)
            .lines()
            .map(|line| line.expect("text"))
            .try_for_each(|line| sender.send(line))
    });
    // Measurements are written only for finished intervals of ten seconds. The first one lacks this
    // gauge if the agent has started just before its end.
    villein_testing::wait_until(|| {
        process.signal(Signal::USR1);
        let mut dump = std::iter::from_fn(|| lines.recv_timeout(Duration::from_millis(200)).ok());
        dump.any(|line| line.contains(" +0000 UTC][G] 'serf-agent.memberlist.health.score': 0.000"))
    });
    let text = process.end_by(Signal::INT, 0);
    assert!(!text.contains("user defined"), "{text}");
}

#[test]
fn sigquit_ends_an_agent_that_a_script_has_started_in_the_background() {
    // A shell that runs a script has its background commands ignore SIGINT and SIGQUIT.
    let start = |line: &[&str]| {
        let script = r#""$0" "$@" & echo "PID $!"; wait $!; echo "code $?""#;
        Process::spawn(
            Command::new("sh")
                .args(["-c", script, env!("CARGO_BIN_EXE_serf")])
                .args(line),
        )
    };
    let agent = Agent::spawn(net!(), 11, "n1", &[], start).up();
    let text = agent.process.output.text();
    let pid = text
        .split("PID ")
        .nth(1)
        .and_then(|rest| rest.lines().next()?.parse().ok())
        .expect("a number");
    kill_process(Pid::from_raw(pid).expect("a process"), Signal::QUIT).expect("it runs");
    agent.process.output.wait_for("code 2\n");
}

#[test]
fn an_agent_whose_process_was_stopped_logs_for_how_long() {
    let net = net!();
    let one = Agent::start(net, 11, "n1", &[]);
    let two = Agent::start(net, 12, "n2", &["-join", &one.ip]);
    one.wait_for_members("n1 alive, n2 alive");
    one.process.signal(Signal::STOP);
    two.process
        .output
        .wait_for("[INFO] serf: EventMemberFailed: n1 ");
    one.process.signal(Signal::CONT);
    one.process
        .output
        .wait_for(" s; other members may have marked this one as failed. ");
    let text = one.process.output.text();
    let (_, pause) = text
        .split_once("[WARN] agent: process was paused or too busy for ")
        .expect("a warning");
    let seconds: f64 = pause
        .split(' ')
        .next()
        .and_then(|number| number.parse().ok())
        .expect("a number");
    assert!(seconds >= 1.0, "{text}");
    one.wait_for_members("n1 alive, n2 alive");
}

#[test]
fn members_wait_longer_for_an_agent_that_was_stopped_than_for_one_that_was_killed() {
    side_by_side(
        [(Signal::TERM, false), (Signal::KILL, true)],
        |(signal, is_taken_for_dead)| {
            let [one, two, three] = three(net!(), &[]);
            three.process.signal(signal);
            let others = [&one, &two].map(|agent| &agent.process.output);
            others
                .iter()
                .for_each(|output| output.wait_for("[INFO] serf: EventMemberFailed: n3 "));
            let refusal = "Marking n3 as failed, its host refuses connections to the agent's port";
            let logs = others.map(|output| output.text());
            assert_eq!(
                logs.iter().any(|log| log.contains(refusal)),
                is_taken_for_dead,
                "{signal:?}: {logs:#?}"
            );
        },
    );
}

#[test]
fn commands_to_an_agent_whose_process_is_stopped_end_and_name_the_cure() {
    let agent = Agent::start(net!(), 11, "n1", &[]);
    agent.process.signal(Signal::STOP);
    let start = |words: &[&str]| {
        Process::spawn(
            Program::Ours
                .command(words)
                .env("SERF_RPC_ADDR", &agent.rpc_addr),
        )
    };
    // The commands run in parallel, because each waits ten seconds.
    let commands = [
        &["members"][..],
        &["info"],
        &["rtt", "n1"],
        &["reachability"],
        &["keys", "-list"],
        &["monitor"],
        &["query", "load"],
        &["event", "deploy"],
        &["leave"],
    ]
    .map(start);
    let wanted = format!(
        "Error connecting to Serf agent: no answer from {} within 10 s. The host may be overloaded or its \
         network lose packets: look at the agent's log. If the agent's process is stopped, continue it with kill -CONT; if \
         it hangs, restart it\n",
        agent.rpc_addr
    );
    for command in commands {
        assert_eq!(command.end(), (Some(1), wanted.clone()));
    }
    agent.process.signal(Signal::CONT);
    agent.wait_for_members("n1 alive");
}

#[test]
fn handlers_of_an_agent_whose_parent_ignores_the_ends_of_children_answer() {
    // GNU env can start a program with SIGCHLD ignored. Shells such as dash cannot.
    let ignoring = ["--ignore-signal=CHLD", env!("CARGO_BIN_EXE_serf")];
    if !Command::new("env")
        .args(ignoring)
        .arg("version")
        .output()
        .is_ok_and(|output| output.status.success())
    {
        return villein_testing::skip("env cannot have a program ignore signals");
    }
    let words = ["-event-handler=query:load=echo much"];
    let start = |line: &[&str]| Process::spawn(Command::new("env").args(ignoring).args(line));
    let agent = Agent::spawn(net!(), 11, "n1", &words, start).up();
    let answered = agent.ask(&["query", "load"]);
    assert!(
        answered.contains("Response from 'n1': much\n"),
        "{answered}{}",
        agent.process.output.text()
    );
}

#[test]
fn an_agent_may_have_as_many_descriptors_as_the_host_allows_and_its_handlers_as_many_as_it_was_given()
 {
    if !can_open(512) {
        return;
    }
    let words = ["-event-handler=query:limit=ulimit -S -n"];
    let limited = |line: &[&str]| {
        let script = "ulimit -S -n 256 && exec \"$0\" \"$@\"";
        Process::spawn(
            Command::new("sh")
                .args(["-c", script, env!("CARGO_BIN_EXE_serf")])
                .args(line),
        )
    };
    let agent = Agent::spawn(net!(), 11, "n1", &words, limited).up();
    let answered = agent.ask(&["query", "limit"]);
    assert!(answered.contains("Response from 'n1': 256\n"), "{answered}");
    let limits =
        std::fs::read_to_string(format!("/proc/{}/limits", agent.process.id())).expect("it runs");
    let own = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"))
        .expect("a limit");
    let own: Vec<&str> = own.split_whitespace().collect();
    assert!(own[0] == own[1] && own[0] != "256", "{limits}");
    // Above that limit, the agent must not lower its own, even if a few low descriptors are free.
    let mut clients = Vec::from_iter((0..300).map(|_| agent.client()));
    clients.drain(..20);
    let answered = agent.ask(&["query", "limit"]);
    assert!(
        answered.contains(&format!("Response from 'n1': {}\n", own[0])),
        "{answered}"
    );
}

#[test]
fn handlers_do_not_inherit_the_agents_connection_to_systemd() {
    let words = ["-event-handler=query:env=env | grep -E '^(NOTIFY|WATCHDOG|INVOCATION)_'"];
    let start = |line: &[&str]| {
        let variables = [
            ("NOTIFY_SOCKET", "@none"),
            ("WATCHDOG_USEC", "60000000"),
            ("WATCHDOG_PID", "1"),
            ("INVOCATION_ID", "x"),
        ];
        Process::spawn(
            Command::new(env!("CARGO_BIN_EXE_serf"))
                .args(line)
                .envs(variables),
        )
    };
    let agent = Agent::spawn(net!(), 11, "n1", &words, start).up();
    let answered = agent.ask(&["query", "env"]);
    assert!(
        answered.contains("Response from 'n1': INVOCATION_ID=x\n"),
        "{answered}"
    );
}
