//! Handlers that outlive their agent, and what the next agent and a run make of them.

#![cfg(target_os = "linux")]

use std::fs;

use rustix::process::Signal;
use villein_testing::{Folder, is_running, side_by_side, wait_until};

use crate::support::process::{Agent, Net, wait_for_members};
use crate::support::runs::{blocked, deploy, report, run, spawn, unblock, wait_for_start};

/// A host whose agent has a snapshot.
struct Host {
    net: Net,
    number: u8,
    words: Vec<String>,
    agent: Agent,
}

impl Host {
    /// Starts the agent `nNUMBER`, which joins n1.
    fn start(net: Net, number: u8, folder: &Folder, words: &[&str]) -> Self {
        let snapshot = format!("-snapshot={}", folder.path(&format!("snapshot{number}")));
        let mut words = Vec::from_iter(words.iter().map(|&word| word.to_owned()));
        words.extend([snapshot, "-rejoin".into()]);
        words.extend((number > 1).then(|| format!("-join={}", net.ip(11))));
        Self::with(net, number, words)
    }

    fn with(net: Net, number: u8, words: Vec<String>) -> Self {
        let line = Vec::from_iter(words.iter().map(String::as_str));
        Self {
            agent: Agent::start(net, 10 + number, &format!("n{number}"), &line),
            net,
            number,
            words,
        }
    }

    /// Ends the agent with a signal, calls `while_down`, and starts the next agent.
    fn restart_after(self, signal: Signal, while_down: impl FnOnce()) -> Self {
        self.agent.process.signal(signal);
        self.agent.process.end();
        while_down();
        Self::with(self.net, self.number, self.words)
    }

    fn restart(self, signal: Signal) -> Self {
        self.restart_after(signal, || ())
    }

    #[track_caller]
    fn wait_for_log(&self, text: &str) {
        self.agent.process.output.wait_for(text);
    }

    /// Waits until the agent has recorded a running handler.
    #[track_caller]
    fn wait_for_record(&self, folder: &Folder) {
        let path = folder.path(&format!("snapshot{}.handlers", self.number));
        wait_until(|| fs::read_to_string(&path).is_ok_and(|state| state.contains("\"pid\"")));
    }
}

/// Starts n1 to n3 with the handler of [`deploy`].
fn three_hosts(net: Net, folder: &Folder) -> [Host; 3] {
    let hosts = [1, 2, 3].map(|number| Host::start(net, number, folder, &[&deploy(folder)]));
    let agents = hosts.iter().map(|host| &host.agent);
    wait_for_members(agents, "n1 alive, n2 alive, n3 alive");
    hosts
}

const ROLLOUT: [&str; 5] = [
    "run",
    "-batch=1",
    "-exclude=n1",
    "-wait-for-restart=1m",
    "deploy",
];

#[test]
fn an_adopted_handler_keeps_its_place_through_stops_and_crashes() {
    side_by_side([Signal::TERM, Signal::KILL], |signal| {
        let folder = blocked();
        let slow = deploy(&folder).replace("query:deploy", "user:slow");
        let next = format!(
            "-event-handler=user:next=echo next >>{}",
            folder.path("started")
        );
        let host = Host::start(net!(), 1, &folder, &[&slow, &next]);
        host.agent.ask(&["event", "-coalesce=false", "slow"]);
        host.wait_for_record(&folder);
        let host = host.restart(signal).restart(signal);
        host.agent.ask(&["event", "-coalesce=false", "next"]);
        let info = host.agent.ask(&["info"]);
        assert!(info.contains("waiting = 1"), "{info}");
        assert_eq!(folder.read("started"), "n1\n");
        unblock(&folder);
        wait_for_start(&folder, "n1\nnext\n");
        host.wait_for_log("Its exit code is unknown");
    });
}

#[test]
fn an_adopted_run_keeps_its_queue_until_its_timeout_ends_its_group() {
    let folder = Folder::new();
    let pid = folder.write("pid", "");
    let stubborn = folder.write(
        "stubborn",
        &format!("trap '' TERM; echo $$ >{pid}; sleep 600"),
    );
    let words = [
        &format!("-event-handler=query:hang=sh {stubborn}; true"),
        "-event-handler=query:x=echo fine",
        "-config-file",
        &folder.write("c.json", r#"{"run_concurrency": 1}"#),
    ];
    let host = Host::start(net!(), 1, &folder, &words);
    let _command = spawn(&host.agent, &["run", "-timeout=15s", "hang"]);
    wait_until(|| folder.read("pid").ends_with('\n'));
    let host = host.restart(Signal::TERM);
    let (code, text) = run(&host.agent, &["-timeout=1500ms", "x"]);
    assert!(code == 3 && text.contains("behind 'query:hang="), "{text}");
    assert_eq!(run(&host.agent, &["x"]).0, 0);
    host.wait_for_log("has timed out, and was ended");
    wait_until(|| !is_running(&folder.read("pid")));
}

#[test]
fn the_service_of_a_finished_handler_is_neither_awaited_nor_signalled() {
    let folder = blocked();
    let (own, service) = (folder.write("own", ""), folder.write("service", ""));
    let serve = format!(
        "=echo $$ >{own}; while [ -e {service} ]; do sleep 0.05; done & echo $! >{service}; echo"
    );
    let words = [
        &deploy(&folder).replace("=echo", &serve),
        "-event-handler=query:x=sleep 8",
    ];
    let host = Host::start(net!(), 1, &folder, &words);
    let _command = spawn(&host.agent, &["run", "-timeout=8s", "deploy"]);
    wait_for_start(&folder, "n1\n");
    let host = host.restart_after(Signal::TERM, || {
        unblock(&folder);
        wait_until(|| !is_running(&folder.read("own")));
    });
    // This outlasts the timeout of the first run.
    assert_eq!(run(&host.agent, &["x"]).0, 0);
    assert!(is_running(&folder.read("service")));
    assert!(!host.agent.process.output.text().contains("Adopted"));
}

#[test]
fn the_next_host_waits_for_an_upgrade_and_the_reboot_after_it() {
    let folder = blocked();
    let [one, two, three] = three_hosts(net!(), &folder);
    let command = spawn(&one.agent, &ROLLOUT);
    wait_for_start(&folder, "n2\n");
    let two = two.restart(Signal::TERM);
    // This gives the asker time to see the new process.
    assert_eq!(run(&one.agent, &["-node=n2", "-timeout=3s", "deploy"]).0, 3);
    unblock(&folder);
    two.wait_for_log("has ended with exit code 0");
    let _two = two.restart_after(Signal::INT, || assert_eq!(folder.read("started"), "n2\n"));
    three.wait_for_log("ended: ok");
    let _three = three.restart(Signal::TERM);
    let wanted = "== n2: ok, output lost: the agent restarted\n\
                  == n3: ok\n2 members: 2 ok";
    assert_eq!(report(command), (0, wanted.into()));
}

#[test]
fn a_handler_that_fails_after_the_restart_stops_the_rollout() {
    side_by_side([Signal::TERM, Signal::KILL], |signal| {
        let folder = blocked();
        let failing = format!("{}; exit 7", deploy(&folder));
        let net = net!();
        let hosts = [1, 2, 3].map(|number| Host::start(net, number, &folder, &[&failing]));
        wait_for_members(
            hosts.iter().map(|it| &it.agent),
            "n1 alive, n2 alive, n3 alive",
        );
        let [one, two, _three] = hosts;
        let command = spawn(
            &one.agent,
            &["run", "-exclude=n1", "-wait-for-restart=1m", "deploy"],
        );
        two.wait_for_record(&folder);
        let _two = two.restart(signal);
        unblock(&folder);
        let (code, text) = report(command);
        assert!(
            code == 2 && text.starts_with("== n2: failed, exit 7"),
            "{text}"
        );
        assert_eq!(folder.read("started"), "n2\n");
    });
}

#[test]
fn the_asking_agent_follows_the_same_rules() {
    let adopted = "ok, output lost: the agent restarted\n";
    let cases = [
        (Signal::TERM, "-timeout=1m", 0, adopted),
        (Signal::TERM, "-timeout=5s", 2, "timeout"),
        (Signal::KILL, "-timeout=1m", 0, adopted),
    ];
    side_by_side(cases, |(signal, timeout, code, wanted)| {
        let folder = blocked();
        let host = Host::start(net!(), 1, &folder, &[&deploy(&folder)]);
        let command = spawn(
            &host.agent,
            &["run", "-wait-for-restart=1m", timeout, "deploy"],
        );
        host.wait_for_record(&folder);
        let _host = host.restart(signal);
        if code == 0 {
            unblock(&folder);
        }
        let text = command.end_with(code);
        assert!(text.starts_with(&format!("== n1: {wanted}")), "{text}");
    });
}

#[test]
fn a_run_whose_later_handlers_never_start_is_not_ok() {
    let folder = blocked();
    let words = [&deploy(&folder), "-event-handler=query:deploy=echo second"];
    let host = Host::start(net!(), 1, &folder, &words);
    let command = spawn(&host.agent, &["run", "-wait-for-restart=1m", "deploy"]);
    wait_for_start(&folder, "n1\n");
    let _host = host.restart(Signal::TERM);
    let text = command.end_with(3);
    assert!(
        text.starts_with("== n1: unknown, the agent stopped during a handler, so the later ones"),
        "{text}"
    );
}
