//! `serf watch` with real agents. The timing of its rules is tested with the state machines.

mod balancer;
mod check;
mod mistakes;

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, thread};

use rustix::process::Signal;
use villein_testing::{Folder, Value, is_running, map, poll, text, wait_until};

use crate::support::fake_agent::{FakeAgent, Step};
use crate::support::namespaces::{Namespace, not_permitted};
use crate::support::process::{Agent, Net, Process};
use crate::support::serf::{Finished, command, command_of};

const NAMES: &str = "{% for m in members %}{{ m.name }} {% endfor %}";
const LIST: &str = "-tag=role=web -template=names.j2 -out=list";
/// A command that adds a line to the file `runs`.
const RECORD: &str = "-- sh record.sh";

/// The agent `lb`, and a folder in which watchers run.
struct Site {
    net: Net,
    folder: Folder,
    lb: Agent,
}

impl Site {
    fn new(net: Net) -> Self {
        let folder = Folder::new();
        // A lone agent gives up on the others sooner.
        folder.write("lb.json", r#"{"gossip": {"suspicion_max_mult": 1}}"#);
        folder.write("names.j2", NAMES);
        folder.write("record.sh", "echo $(cat) >>runs");
        let lb = Self::start_lb(net, &folder);
        Self { net, folder, lb }
    }

    fn start_lb(net: Net, folder: &Folder) -> Agent {
        Agent::start(net, 100, "lb", &["-config-file", &folder.path("lb.json")])
    }

    /// Kills the agent `lb`, and starts one that knows nobody.
    fn restart_lb(self) -> Self {
        drop(self.lb);
        let lb = Self::start_lb(self.net, &self.folder);
        Self { lb, ..self }
    }

    fn web(&self, number: u8) -> Agent {
        let words = ["-tag=role=web", "-tag=port=8080", "-join", &self.lb.ip];
        let agent = Agent::start(self.net, number, &format!("web{number}"), &words);
        wait_until(|| self.lb.members().contains(&format!("web{number} alive")));
        agent
    }

    /// Starts a watcher whose log is its output.
    fn watch(&self, line: &str) -> Process {
        self.client(&self.lb, &format!("watch {line}"))
    }

    fn client(&self, agent: &Agent, line: &str) -> Process {
        let mut command = command_of("sh");
        let line = format!(r#"exec "$0" {line} 2>&1"#);
        command.args(["-c", &line, env!("CARGO_BIN_EXE_serf")]);
        command.env("SERF_RPC_ADDR", &agent.rpc_addr);
        Process::spawn(command.current_dir(self.folder.path("")))
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path(name)).unwrap_or_default()
    }

    #[track_caller]
    fn wait_for(&self, name: &str, wanted: &str) {
        let content = poll(|| self.read(name), |it| it == wanted);
        assert_eq!(content.unwrap_or_else(|last| last), wanted, "{name}");
    }
}

fn run_in(folder: &Folder, rpc_addr: &str, words: &[&str]) -> Finished {
    let mut command = command(&[&["watch"], words].concat());
    command.env("SERF_RPC_ADDR", rpc_addr);
    let output = command.current_dir(folder.path("")).output();
    Finished::of(words, output.expect("the binary starts"))
}

#[test]
fn the_file_follows_joins_and_tags_and_keeps_its_mode_and_link() {
    let site = Site::new(net!());
    let real = site.folder.write("real", "old");
    fs::set_permissions(&real, fs::Permissions::from_mode(0o640)).unwrap();
    symlink("real", site.folder.path("list")).unwrap();
    let [web2, web10] = [2, 10].map(|number| site.web(number));
    let watcher = site.watch(&format!("-grace=1s {LIST} {RECORD}"));
    site.wait_for("runs", "web2 web10\n");
    web2.ask(&["tags", "-set", "load=1"]);
    let _web3 = site.web(3);
    site.wait_for("runs", "web2 web10\nweb2 web3 web10\n");
    web10.ask(&["tags", "-set", "role=drained"]);
    site.wait_for("real", "web2 web3 ");
    // The run for the installed file is not lost.
    let log = watcher.end_by(Signal::TERM, 0);
    assert_eq!(
        site.read("runs"),
        "web2 web10\nweb2 web3 web10\nweb2 web3\n"
    );
    assert_eq!(log.matches("Wrote list").count(), 3, "{log}");
    assert_eq!(fs::metadata(real).unwrap().mode() & 0o777, 0o640);
}

#[test]
fn a_killed_server_goes_but_the_last_one_only_after_a_prune() {
    let site = Site::new(net!());
    let [web1, web2] = [1, 2].map(|number| site.web(number));
    let watcher = site.watch(LIST);
    site.wait_for("list", "web1 web2 ");
    drop(web1);
    site.wait_for("list", "web2 ");
    drop(web2);
    watcher
        .output
        .wait_for("Holding until witnesses answer: web2");
    assert_eq!(site.read("list"), "web2 ");
    site.lb.ask(&["force-leave", "-prune", "web2"]);
    site.wait_for("list", "");
}

#[test]
fn a_prune_removes_a_member_whose_failure_the_agent_has_inherited() {
    let site = Site::new(net!());
    let config = site.folder.path("lb.json");
    let words = ["-config-file", &config, "-join", &site.lb.ip];
    let db = Agent::start(site.net, 50, "db", &words);
    let web1 = site.web(1);
    let watcher = site.watch(LIST);
    site.wait_for("list", "web1 ");
    db.wait_for_members("db alive, lb alive, web1 alive");
    drop(web1);
    db.wait_for_members("db alive, lb alive, web1 failed");
    let site = site.restart_lb();
    site.lb.ask(&["join", &db.ip]);
    site.lb.wait_for_members("db alive, lb alive, web1 failed");
    let is_back = |log: &str| log.matches("Connected to the agent").count() == 2;
    watcher.output.wait_until("a second connection", is_back);
    site.lb.ask(&["force-leave", "-prune", "web1"]);
    site.wait_for("list", "");
}

#[test]
fn an_isolated_agent_that_forgets_everybody_changes_nothing_and_heals_without_a_dip() {
    let site = Site::new(net!());
    let config = r#"{"gossip": {"suspicion_max_mult": 1}, "reconnect_timeout": "1s"}"#;
    site.folder.write("lb.json", config);
    let site = site.restart_lb();
    let [web1, web2, web3] = [1, 2, 3].map(|number| site.web(number));
    let _watcher = site.watch(&format!("-grace=8s {LIST} {RECORD}"));
    site.wait_for("runs", "web1 web2 web3\n");
    for server in [&web1, &web2, &web3] {
        server.process.signal(Signal::STOP);
    }
    site.lb.wait_for_members("lb alive");
    drop(web3);
    for server in [&web1, &web2] {
        server.process.signal(Signal::CONT);
        site.lb.ask(&["join", &server.ip]);
    }
    site.wait_for("runs", "web1 web2 web3\nweb1 web2\n");
}

#[test]
fn a_prune_counts_while_no_ping_is_answered() {
    let site = Site::new(net!());
    let config = r#"{"gossip": {"suspicion_mult": 10, "suspicion_max_mult": 64}}"#;
    site.folder.write("lb.json", config);
    let site = site.restart_lb();
    let [web1, web2] = [1, 2].map(|number| site.web(number));
    let watcher = site.watch(&format!("-grace=90s {LIST}"));
    site.wait_for("list", "web1 web2 ");
    web1.process.end_by(Signal::INT, 0);
    web2.process.signal(Signal::STOP);
    watcher.output.wait_for("Holding until witnesses answer");
    site.lb.ask(&["force-leave", "-prune", "web1"]);
    site.wait_for("list", "web2 ");
}

#[test]
fn a_new_watcher_writes_nothing_without_a_witness() {
    let site = Site::new(net!());
    site.folder.write("list", "old");
    let watcher = site.watch(&format!("-grace=0 {LIST} {RECORD}"));
    watcher
        .output
        .wait_for("Waiting for a witness: no live member is selected");
    assert_eq!([site.read("list"), site.read("runs")], ["old", ""]);
    let _web1 = site.web(1);
    site.wait_for("runs", "web1\n");
}

#[test]
fn a_failed_check_and_a_failed_command_are_retried_with_the_newest_list() {
    let site = Site::new(net!());
    site.folder
        .write("reload.sh", "[ -e works ] && . ./record.sh");
    let _web1 = site.web(1);
    let check = r#"-check='! grep -q web3 "$SERF_FILE" || [ -e accepts ]'"#;
    let watcher = site.watch(&format!("{LIST} {check} -- sh reload.sh"));
    watcher
        .output
        .wait_for("the command sh has failed: exit status 1. Trying again in 1 s");
    let _web2 = site.web(2);
    site.wait_for("list", "web1 web2 ");
    let _web3 = site.web(3);
    watcher.output.wait_for("the check has failed");
    site.folder.write("works", "");
    site.wait_for("runs", "web1 web2\n");
    assert_eq!(site.read("list"), "web1 web2 ");
    site.folder.write("accepts", "");
    site.wait_for("runs", "web1 web2\nweb1 web2 web3\n");
}

#[test]
fn a_hanging_command_is_killed_with_its_children() {
    let site = Site::new(net!());
    let script =
        "[ -e child ] || { trap '' TERM; sleep 600 & echo $! >child; wait; }; . ./record.sh";
    site.folder.write("reload.sh", script);
    let _web1 = site.web(1);
    let watcher = site.watch(&format!("-timeout=2s {LIST} -- sh reload.sh"));
    watcher.output.wait_for("has failed: timed out");
    let pid = site.read("child");
    wait_until(|| !is_running(&pid));
    site.wait_for("runs", "web1\n");
}

#[test]
fn sighup_applies_only_a_usable_template_and_sigterm_lets_the_command_finish() {
    let site = Site::new(net!());
    let script =
        "[ ! -e slow ] || { echo running; until [ -e go ]; do sleep 1; done; }; . ./record.sh";
    site.folder.write("reload.sh", script);
    let _web1 = site.web(1);
    // `-v` belongs to the command.
    let watcher = site.watch(&format!("{LIST} -- sh reload.sh -v"));
    site.wait_for("runs", "web1\n");
    let reload = |template: &str, logged: &str| {
        site.folder.write("names.j2", template);
        watcher.signal(Signal::HUP);
        watcher.output.wait_for(logged);
    };
    reload(
        "{% for",
        "Keeping the old template: names.j2:1: syntax error",
    );
    reload(
        &NAMES.replace("name", "tags.prot"),
        "no selected member has the tag prot",
    );
    assert_eq!(site.read("list"), "web1 ");
    site.folder.write("slow", "");
    reload(&NAMES.replace("name", "tags.port"), "running");
    watcher.signal(Signal::TERM);
    site.folder.write("go", "");
    watcher.end_with(0);
    assert_eq!(site.read("runs"), "web1\n8080\n");
}

#[test]
fn once_tells_by_its_exit_code_whether_the_list_was_handled() {
    let site = Site::new(net!());
    let once = |rpc_addr: &str, line: &str| {
        let line = format!("-once -grace=0 -tag=role=web {line}");
        run_in(&site.folder, rpc_addr, &Vec::from_iter(line.split(' ')))
    };
    let lb = &site.lb.rpc_addr;
    for rpc_addr in [lb, &format!("{}:7373", site.net.ip(99))] {
        assert_eq!(once(rpc_addr, "-timeout=1s -out=new").code, Some(3));
    }
    let web1 = site.web(1);
    assert_eq!(once(lb, "-check=false -out=new").code, Some(1));
    assert!(!fs::exists(site.folder.path("new")).unwrap());
    let run = once(lb, "--");
    let line = format!("web1\t{}\tweb\tport=8080,role=web\n", web1.ip);
    assert_eq!((run.code, run.stdout), (Some(0), line));
    assert_eq!(once(lb, "-out=new -- false").code, Some(1));
}

#[test]
fn a_bind_mounted_file_is_overwritten_in_place() {
    let site = Site::new(net!());
    let (outside, inside) = (site.folder.write("a", "old"), site.folder.write("b", ""));
    let mounted = Namespace::new(&[], "-rm", &["-m"]).and_then(|namespace| {
        namespace.run(&format!("mount --bind {outside} {inside}"))?;
        Ok(namespace)
    });
    let Some(namespace) = mounted.map_or_else(|why| not_permitted("a mount", &why), Some) else {
        return;
    };
    let _web1 = site.web(1);
    let (rpc_addr, template) = (&site.lb.rpc_addr, site.folder.path("names.j2"));
    let line =
        format!("watch -once -grace=0 -rpc-addr={rpc_addr} -template={template} -out={inside}");
    let mut command = namespace.command(command(&Vec::from_iter(line.split(' '))));
    assert!(command.output().unwrap().status.success());
    assert_eq!(site.read("a"), "lb web1 ");
}

#[test]
fn bad_input_ends_the_watcher_at_once_and_changes_nothing() {
    let folder = Folder::new();
    folder.write("list", "old");
    folder.write("bad.j2", "\n{% for");
    for (line, wanted) in [
        ("-template=bad.j2", "bad.j2:2: syntax error"),
        ("-template=none.j2", "cannot read the template 'none.j2'"),
        ("-template=list", "it is the template"),
        ("-out=none/list", "cannot write to the directory none"),
        ("-out=/dev/null", "no regular file"),
        ("-out=", "expected the name of a file"),
        ("-tag=role", "expected KEY=REGEXP"),
        ("-tag=role=a)|(b", "invalid pattern in -tag role"),
        ("-node=web[1-", "a ] is missing"),
        ("-grace=-1s", "must not be negative"),
        ("-timeout=0", "must be positive"),
        ("-passing=", "invalid name of a check"),
        ("-check=", "-check is empty"),
        ("-rpc-addr=nowhere", "invalid RPC address"),
        ("true", "put -- before a command"),
        ("-- no-such-program", "not found"),
    ] {
        let line = format!("-out=list {line}");
        let run = run_in(&folder, "127.0.0.1:1", &Vec::from_iter(line.split(' ')));
        assert!(
            run.code == Some(1) && run.stderr.contains(wanted),
            "{line}: {}",
            run.stderr
        );
    }
    assert_eq!(folder.read("list"), "old");
}

#[test]
fn an_agent_that_lacks_ping_or_needs_a_token_ends_the_watcher() {
    for (refusal, wanted) in [
        ("Unsupported command", "lacks the RPC command 'ping'"),
        ("Authentication required", "set SERF_RPC_AUTH"),
    ] {
        let agent = FakeAgent::start(vec![Step::ok("handshake"), Step::refused("ping", refusal)]);
        let folder = Folder::new();
        let run = run_in(&folder, &agent.address, &["-out=list"]);
        assert!(
            run.code == Some(1) && run.stderr.contains(wanted),
            "{}",
            run.stderr
        );
        assert!(!fs::exists(folder.path("list")).unwrap());
    }
}

#[test]
fn the_connection_for_pings_is_not_left_idle() {
    let site = Site::new(net!());
    let _web1 = site.web(1);
    // The watcher opens the connection for pings first. The proxy counts the reads on it.
    let listener = TcpListener::bind((site.lb.ip.as_str(), 0)).unwrap();
    let address = listener.local_addr().unwrap();
    let requests = Arc::new(AtomicUsize::new(0));
    let (counted, rpc_addr) = (Arc::clone(&requests), site.lb.rpc_addr.clone());
    thread::spawn(move || {
        for counter in [counted, Arc::default()] {
            let (mut client, _) = listener.accept().unwrap();
            let mut agent = TcpStream::connect(&rpc_addr).unwrap();
            let (mut from, mut to) = (agent.try_clone().unwrap(), client.try_clone().unwrap());
            thread::spawn(move || io::copy(&mut from, &mut to));
            thread::spawn(move || {
                let mut buffer = [0; 4096];
                while let Ok(len @ 1..) = client.read(&mut buffer) {
                    counter.fetch_add(1, Ordering::Relaxed);
                    _ = agent.write_all(&buffer[..len]);
                }
            });
        }
    });
    let _watcher = site.watch(&format!("-rpc-addr={address} -grace=0 {LIST}"));
    site.wait_for("list", "web1 ");
    let before = requests.load(Ordering::Relaxed);
    wait_until(|| requests.load(Ordering::Relaxed) >= before + 3);
}

#[test]
fn the_rpc_command_ping_names_who_answers() {
    let site = Site::new(net!());
    let [_web1, web2] = [1, 2].map(|number| site.web(number));
    web2.process.signal(Signal::STOP);
    let nodes = |names: &[&str]| {
        let names = names.iter().copied().map(text);
        Some(map([("Nodes", Value::Array(names.collect()))]))
    };
    let mut client = site.lb.client();
    let wanted = map([("Answered", Value::Array(vec![text("web1")]))]);
    wait_until(|| client.ask("ping", nodes(&["web1", "web2", "nobody"])) == wanted);
    let refusal = client.call("ping", nodes(&["web1"; 33]));
    assert_eq!(refusal, "33 members: at most 32 are pinged at once");
}
