//! An agent on a small or strained host: its disk, its descriptors and ports, and what it inherits.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use rustix::process::Signal;
use villein_testing::{Folder, KEY, OTHER_KEY, installed, wait_until};

use crate::support::process::{Agent, Net, Process, Program};
use crate::support::serf::{command, command_of};
use crate::support::surroundings::Host;

/// Starts an agent as the last words of another command line.
fn start_behind(launcher: &[&str], net: Net, words: &[&str]) -> Agent {
    let start = |line: &[&str]| {
        let mut launch = command_of(launcher[0]);
        launch.args(&launcher[1..]).arg(command(&[]).get_program());
        Process::spawn(launch.args(line))
    };
    Agent::spawn(net, 12, "small", words, start).up()
}

/// Starts an agent whose system calls `strace` logs or changes. The agent stays the direct child.
fn start_traced(options: &[&str], net: Net, words: &[&str]) -> Option<Agent> {
    installed("strace")?;
    let launcher = [&["strace", "-D", "-f", "-qq"], options].concat();
    Some(start_behind(&launcher, net, words))
}

#[test]
fn only_what_reaches_a_handler_or_a_subscriber_flushes_the_disk() {
    let (net, folder) = (net!(), Folder::new());
    let asker = Agent::start(net, 11, "asker", &["-event-handler=query:load=echo 1"]);
    let (snapshot, calls) = (folder.path("snapshot"), folder.write("calls", ""));
    let words = [
        "-snapshot",
        &snapshot,
        "-join",
        &asker.ip,
        "-event-handler=user:deploy,query:ask=true",
    ];
    let options = [
        "-o",
        &calls,
        "-P",
        &snapshot,
        "-s",
        "999",
        "-e",
        "trace=write,fdatasync",
    ];
    let Some(small) = start_traced(&options, net, &words) else {
        return;
    };
    let mut subscriber = small.client();
    subscriber.stream("user:watched");
    // The line that is written after an input, and the calls from there on.
    let calls_from = |line: &str| {
        wait_until(|| folder.read("calls").contains(line));
        let calls = folder.read("calls");
        calls[calls.find(line).unwrap()..].to_owned()
    };
    let is_synced = |line: &str| calls_from(line).contains("fdatasync");
    let send = |agent: &Agent, name: &str| {
        let line = format!("# handled: {} ", agent.stat("event_time"));
        agent.ask(&["event", "-coalesce=false", name]);
        line
    };
    let ask = |agent: &Agent, words: &[&str]| {
        let line = format!("query-clock: {}\\n", agent.stat("query_time"));
        agent.ask(&[&["query", "-timeout=100ms"], words].concat());
        line
    };

    // Lines about the join may still follow, and are synced.
    wait_until(|| {
        let first = ask(&asker, &["-timeout=1m", "-node=asker", "load"]);
        calls_from(&first);
        calls_from(&ask(&asker, &["load"]));
        calls_from(&send(&asker, "other"));
        calls_from(&ask(&asker, &["load"]));
        !is_synced(&first)
    });
    let line = ask(&asker, &["ask"]);
    wait_until(|| is_synced(&line));
    for (agent, name) in [(&asker, "deploy"), (&asker, "watched"), (&small, "own")] {
        let line = send(agent, name);
        wait_until(|| is_synced(&line));
    }
    let line = send(&asker, "last");
    calls_from(&line);
    small.process.end_by(Signal::TERM, 1);
    wait_until(|| is_synced(&line));
}

/// Uses up the descriptors of an agent that has only a few.
fn exhaust(agent: &Agent) -> Vec<TcpStream> {
    let connect = |_| TcpStream::connect((&*agent.ip, 7946)).expect("the system accepts it");
    let held = Vec::from_iter((0..120).map(connect));
    agent
        .process
        .output
        .wait_for("Error accepting TCP connection");
    held
}

const FEW_DESCRIPTORS: [&str; 3] = ["sh", "-c", "ulimit -n 48 && exec \"$0\" \"$@\""];

#[test]
fn a_handler_that_lacks_descriptors_runs_once_they_are_free() {
    let (net, folder) = (net!(), Folder::new());
    let handler = format!("-event-handler=user=cat >>{}", folder.write("seen", ""));
    let agent = start_behind(&FEW_DESCRIPTORS, net, &["-profile=wan", &handler]);
    let mut client = agent.client();
    let held = exhaust(&agent);
    client.event("deploy", "1");
    client.event("flush", "2");
    let waits = "is tried again each second: the host is out of file descriptors";
    agent.process.output.wait_for(waits);
    let mut troubles = || {
        let mut bytes = Vec::new();
        client.ask("stats", None).encode(&mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    };
    wait_until(|| troubles().contains("event handlers cannot start"));
    drop(held);
    wait_until(|| folder.read("seen") == "1\n2\n");
    wait_until(|| !troubles().contains("event handlers cannot start"));
    assert!(!agent.process.output.text().contains("Missed user events"));
}

#[test]
fn a_stop_does_not_wait_for_such_a_handler_and_reports_its_event() {
    let agent = start_behind(
        &FEW_DESCRIPTORS,
        net!(),
        &["-profile=wan", "-event-handler=user=true"],
    );
    let mut client = agent.client();
    let _held = exhaust(&agent);
    client.event("deploy", "");
    agent.process.output.wait_for("is tried again each second");
    let log = agent.process.end_by(Signal::TERM, 1);
    assert!(
        log.contains("the host lacked the resources to start a handler"),
        "{log}"
    );
}

#[test]
fn an_event_whose_handler_waits_is_left_to_the_next_agent() {
    for signal in [Signal::KILL, Signal::TERM] {
        let (net, folder) = (net!(), Folder::new());
        let other = Agent::start(net, 11, "other", &[]);
        let handler = format!("-event-handler=user=cat >>{}", folder.write("seen", ""));
        let config = folder.write(
            "a.json",
            r#"{"replay_on_join": true, "rejoin_after_leave": true}"#,
        );
        let snapshot = folder.path("snapshot");
        let words = [
            &*handler,
            "-snapshot",
            &snapshot,
            "-config-file",
            &config,
            "-join",
            &other.ip,
        ];
        let small = start_behind(&FEW_DESCRIPTORS, net, &words);
        let mut client = small.client();
        let held = exhaust(&small);
        client.event("deploy", "1");
        small.process.output.wait_for("is tried again each second");
        // By now the snapshot would have the event.
        wait_until(|| other.stat("event_time") == 2);
        small.process.signal(signal);
        small.process.end();
        drop((client, held));
        let _next = Agent::start(net, 12, "small", &words);
        wait_until(|| folder.read("seen") == "1\n");
    }
}

#[test]
fn a_snapshot_that_gets_no_thread_is_not_blamed_on_the_disk() {
    let (net, folder) = (net!(), Folder::new());
    let snapshot = folder.path("snapshot");
    // The first threads are those of the start.
    let options = [
        "-o",
        "/dev/null",
        "-e",
        "trace=clone,clone3",
        "-e",
        "inject=clone,clone3:error=EAGAIN:when=6+",
    ];
    let Some(agent) = start_traced(&options, net, &["-snapshot", &snapshot]) else {
        return;
    };
    let health = || {
        agent.ask(&["event", "-coalesce=false", "tick"]);
        agent.run(&["health"]).stdout
    };
    let said = villein_testing::poll(health, |said| said.contains("snapshot")).unwrap();
    assert!(
        said.contains("out of processes") && !said.contains("disk"),
        "{said}"
    );
}

#[test]
fn a_stop_saves_a_snapshot_that_could_not_be_written_earlier() {
    let (net, folder) = (net!(), Folder::new());
    let snapshot = folder.path("snapshot");
    // An append fails, and so does the rewrite that follows at once.
    let inject = "inject=fdatasync,fsync:error=ENOSPC";
    let agent = Agent::start(net, 12, "small", &["-snapshot", &snapshot]);
    if installed("strace").is_none() {
        return;
    }
    let pid = agent.process.id().to_string();
    let mut strace = command_of("strace");
    let full_disk = Process::spawn(strace.args([
        "-f",
        "-e",
        "trace=fdatasync,fsync",
        "-e",
        inject,
        "-p",
        &pid,
    ]));
    let status = || fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    wait_until(|| !status().contains("TracerPid:\t0"));
    agent.ask(&["event", "-coalesce=false", "first"]);
    agent.process.output.wait_for("Failed to update snapshot");
    full_disk.signal(Signal::TERM);
    full_disk.end();
    let clock = format!("event-clock: {}\n", agent.stat("event_time"));
    agent.ask(&["event", "-coalesce=false", "second"]);
    agent.process.end_by(Signal::TERM, 1);
    assert!(folder.read("snapshot").contains(&clock));
}

#[test]
fn a_host_without_local_ports_says_so() {
    let Some(host) = Host::new("echo 40000 40000 >/proc/sys/net/ipv4/ip_local_port_range") else {
        return;
    };
    // The agent's own listener takes the only port.
    let words = [
        "-bind=127.0.0.1:40000",
        "-rpc-addr=off",
        "-retry-join=127.0.0.2:7946",
    ];
    let agent = host.agent(&Program::Ours, &words);
    agent
        .output
        .wait_for("connections cannot be opened: the host is out of local ports");
}

#[test]
fn files_are_saved_on_a_volume_that_refuses_chmod_and_chown() {
    let folder = Folder::new();
    let keyring = folder.write("keyring", &format!("[\"{KEY}\"]"));
    let tags = folder.write("tags", "{}");
    for (path, mode) in [(&keyring, 0o600), (&tags, 0o644)] {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }
    let options = [
        "-o",
        "/dev/null",
        "-e",
        "trace=fchmod,fchown",
        "-e",
        "inject=fchmod,fchown:error=EPERM",
    ];
    let Some(agent) = start_traced(
        &options,
        net!(),
        &["-keyring-file", &keyring, "-tags-file", &tags],
    ) else {
        return;
    };
    agent.ask(&["tags", "-set", "role=web"]);
    agent.ask(&["keys", "-install", OTHER_KEY]);
    assert!(folder.read("tags").contains("web") && folder.read("keyring").contains(OTHER_KEY));
    let mode = |path| fs::metadata(path).unwrap().mode() & 0o777;
    assert_eq!([&keyring, &tags].map(mode), [0o600, 0o644]);
}

#[cfg(target_os = "linux")]
#[test]
fn the_signal_settings_of_a_launcher_reach_neither_the_agent_nor_its_handlers() {
    let launcher = [
        "env",
        "--block-signal=TERM,USR2",
        "--ignore-signal=CHLD,ALRM",
    ];
    let handler = "-event-handler=query=argv:grep -E Sig(Blk|Ign) /proc/self/status";
    let agent = start_behind(&launcher, net!(), &[handler]);
    let said = agent.ask(&["query", "signals"]);
    let bits = |name: &str| {
        let (_, rest) = said.split_once(name).expect("the handler has answered");
        u64::from_str_radix(&rest.trim_start_matches([':', '\t'])[..16], 16).unwrap()
    };
    // The tests may run under `nohup`, or where job control is off.
    let alarm_and_child = 1 << 13 | 1 << 16;
    assert_eq!((bits("SigBlk"), bits("SigIgn") & alarm_and_child), (0, 0));
    agent.process.end_by(Signal::TERM, 1);
}

#[test]
fn a_deprecated_address_is_chosen_last() {
    let setup = "card eth0; ip address add fd00::2/64 dev eth0 nodad; \
        ip address add fd00::100/64 dev eth0 nodad preferred_lft 0";
    let Some(host) = Host::new(setup) else { return };
    for words in [&[][..], &["-iface=eth0"]] {
        let agent = host.agent(&Program::Ours, words);
        agent.output.wait_for("EventMemberJoin: n1 ");
        let log = agent.end_by(Signal::TERM, 1);
        assert!(log.contains("EventMemberJoin: n1 fd00::2\n"), "{log}");
    }
}
