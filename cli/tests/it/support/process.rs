//! Agents as processes, of this program and of HashiCorp's Serf. Each test has its own addresses.

use std::fmt::Debug;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, io, thread};

use rustix::process::{Pid, Signal, kill_process};
use villein_testing::{
    Client, Output, PATIENCE, cpu_time, hashicorp_serf, is_running, poll, poll_progress, untimed,
};

use crate::support::serf::{Finished, command_of};

/// The program to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    Ours,
    /// HashiCorp's Serf, at this path.
    Original(PathBuf),
}

impl Program {
    pub(crate) fn command(&self, words: &[&str]) -> Command {
        let mut command = match self {
            Self::Ours => command_of(env!("CARGO_BIN_EXE_serf")),
            Self::Original(path) => command_of(path),
        };
        command.args(words);
        command
    }

    /// Runs a command against the agent at `rpc_addr`, to its end.
    pub(crate) fn client(&self, rpc_addr: &str, words: &[&str]) -> Finished {
        let output = self.command(words).env("SERF_RPC_ADDR", rpc_addr).output();
        Finished::of(words, output.expect("the binary starts"))
    }
}

/// The addresses of one cluster: `127.RUN.NET.HOST`. `RUN` is 101, or the next free number if other
/// test processes run or 250 clusters have used it.
#[derive(Clone, Copy)]
pub(crate) struct Net(u8, u8);

impl Net {
    /// Returns addresses that no other test has. Tests call [`net!`].
    pub(crate) fn new() -> Option<Self> {
        if !villein_testing::has_loopback_aliases() {
            return None;
        }
        crate::support::open_files::raise_limit();
        static TAKEN: AtomicUsize = AtomicUsize::new(0);
        static RUNS: [OnceLock<(u8, UdpSocket)>; 4] = [const { OnceLock::new() }; 4];
        let taken = TAKEN.fetch_add(1, Ordering::Relaxed);
        let (run, _) = RUNS[taken / 250].get_or_init(reserve_run);
        Some(Self(*run, (taken % 250) as u8))
    }

    pub(crate) fn ip(self, host: u8) -> String {
        format!("127.{}.{}.{host}", self.0, self.1)
    }

    /// Returns `text` with the transcripts' address prefix `127.0.0.` and with `TIME` for each
    /// timestamp.
    pub(crate) fn normalised(self, text: &str) -> String {
        let text = text.replace(&self.ip(0)[..self.ip(0).len() - 1], "127.0.0.");
        text.split_inclusive('\n')
            .map(|line| untimed(line, "TIME "))
            .collect()
    }
}

/// Returns a second number for addresses, and the socket that reserves it.
fn reserve_run() -> (u8, UdpSocket) {
    let free = |number: u8| {
        let socket = UdpSocket::bind((format!("127.{number}.255.254"), 7946));
        Some((number, socket.ok()?))
    };
    (101..200)
        .find_map(free)
        .expect("fewer than a hundred runs at once")
}

/// A process that is killed when it is dropped.
pub(crate) struct Process {
    child: Child,
    pub(crate) output: Output,
}

impl Process {
    /// Starts a command and reads its stdout in a separate thread.
    pub(crate) fn spawn(command: &mut Command) -> Self {
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the binary starts");
        let mut stdout = child.stdout.take().expect("a pipe");
        let output = Output::of(command);
        let mut copy = output.clone();
        thread::spawn(move || {
            // An error ends the output, too.
            let _ = io::copy(&mut stdout, &mut copy);
            copy.end();
        });
        Self { child, output }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("the process is ours");
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the command line, which every user of the host can read.
    pub(crate) fn command_line(&self) -> String {
        let path = format!("/proc/{}/cmdline", self.id());
        String::from_utf8_lossy(&fs::read(path).expect("it runs")).replace('\0', " ")
    }

    /// Waits until `is_done`, for as long as the process keeps computing. A busy machine stretches its
    /// work, so the limit is [`PATIENCE`] of CPU time. The caller checks the result.
    pub(crate) fn let_work(&self, is_done: impl FnMut() -> bool) {
        let cpu_seconds =
            |_: &bool| cpu_time(self.id()).min(PATIENCE).as_secs_f64().ceil() as usize;
        _ = poll_progress(is_done, |&is_done| is_done, cpu_seconds);
    }

    /// Waits until the process ends. Returns its exit code and stdout.
    #[track_caller]
    pub(crate) fn end(mut self) -> (Option<i32>, String) {
        self.let_work(|| !is_running(&self.id().to_string()));
        let text = self.output.wait_for_end();
        (self.child.wait().expect("it ends").code(), text)
    }

    /// Waits until the process ends with this exit code. Returns its stdout.
    #[track_caller]
    pub(crate) fn end_with(self, wanted: i32) -> String {
        let source = self.output.source();
        let (code, text) = self.end();
        assert_eq!(code, Some(wanted), "the exit code{source}:\n{text}");
        text
    }

    /// Ends the process with a signal, as [`Process::end_with`].
    #[track_caller]
    pub(crate) fn end_by(self, signal: Signal, wanted: i32) -> String {
        self.signal(signal);
        self.end_with(wanted)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Fails only if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The last line of an agent's output before its log.
pub(crate) const UP: &str = "==> Log data will now stream in as it occurs:";

/// An agent process, with its name and addresses.
pub(crate) struct Agent {
    pub(crate) name: String,
    pub(crate) ip: String,
    pub(crate) rpc_addr: String,
    pub(crate) process: Process,
}

impl Agent {
    /// Starts an agent of this program and waits until it is up. Without an option `-profile`,
    /// agents have the profile `local`, which is the fastest.
    pub(crate) fn start(net: Net, host: u8, name: &str, words: &[&str]) -> Self {
        Self::start_program(Program::Ours, net, host, name, words)
    }

    pub(crate) fn start_program(
        program: Program,
        net: Net,
        host: u8,
        name: &str,
        words: &[&str],
    ) -> Self {
        Self::launch(program, net, host, name, words).up()
    }

    /// Waits until the agent is up.
    #[track_caller]
    pub(crate) fn up(self) -> Self {
        self.process.output.wait_for(UP);
        self
    }

    /// Starts an agent without waiting until it is up.
    pub(crate) fn launch(program: Program, net: Net, host: u8, name: &str, words: &[&str]) -> Self {
        Self::spawn(net, host, name, words, |line| {
            Process::spawn(&mut program.command(line))
        })
    }

    /// Starts an agent through `start`, without waiting until it is up.
    pub(crate) fn spawn(
        net: Net,
        host: u8,
        name: &str,
        words: &[&str],
        start: impl FnOnce(&[&str]) -> Process,
    ) -> Self {
        let ip = net.ip(host);
        let rpc_addr = format!("{ip}:7373");
        let mut line = vec![
            "agent",
            "-node",
            name,
            "-bind",
            &ip,
            "-rpc-addr",
            &rpc_addr,
            "-profile=local",
        ];
        line.extend(words);
        let process = start(&line);
        Self {
            name: name.to_owned(),
            ip,
            rpc_addr,
            process,
        }
    }

    /// Starts an agent of this program and waits until it ends. Returns its exit code and
    /// normalised output.
    pub(crate) fn refused(net: Net, host: u8, name: &str, words: &[&str]) -> (Option<i32>, String) {
        let (code, text) = Self::launch(Program::Ours, net, host, name, words)
            .process
            .end();
        (code, net.normalised(&text))
    }

    /// Runs a command to its end.
    pub(crate) fn run(&self, words: &[&str]) -> Finished {
        Program::Ours.client(&self.rpc_addr, words)
    }

    /// Runs a command that must succeed. Returns its stdout.
    #[track_caller]
    pub(crate) fn ask(&self, words: &[&str]) -> String {
        let run = self.run(words);
        assert_eq!(
            (run.code, run.stderr.as_str()),
            (Some(0), ""),
            "{words:?} at {}{}: {}",
            self.name,
            self.process.output.source(),
            run.stdout
        );
        run.stdout
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(&*self.rpc_addr)
    }

    /// Returns the names and statuses of the members, sorted: `n1 alive, n2 failed`.
    pub(crate) fn members(&self) -> String {
        self.client().members()
    }

    /// Returns a number from the section `serf` of the agent's statistics, for example
    /// `member_time`.
    pub(crate) fn stat(&self, name: &str) -> u64 {
        self.client()
            .ask("stats", None)
            .field("serf")
            .field(name)
            .text()
            .parse()
            .expect("a number")
    }

    /// Waits until the members are as `wanted`, for example `n1 alive, n2 failed`.
    #[track_caller]
    pub(crate) fn wait_for_members(&self, wanted: &str) {
        let mut client = self.client();
        self.wait(wanted, || client.members(), |members| members == wanted);
    }

    /// Repeats `ask` until `holds` accepts the result, and returns that result.
    #[track_caller]
    pub(crate) fn wait_until<T: Debug>(
        &self,
        what: &str,
        ask: impl Fn(&Self) -> T,
        holds: impl Fn(&T) -> bool,
    ) -> T {
        self.wait(what, || ask(self), holds)
    }

    #[track_caller]
    fn wait<T: Debug>(&self, what: &str, ask: impl FnMut() -> T, holds: impl Fn(&T) -> bool) -> T {
        self.expect_shown(what, poll(ask, holds))
    }

    /// Returns the result of a wait. If that has failed, panics with the agent's log.
    #[track_caller]
    pub(crate) fn expect_shown<T: Debug>(&self, what: &str, result: Result<T, T>) -> T {
        match result {
            Ok(shown) => shown,
            Err(last) => panic!(
                "{}{} shows {last:?}, not {what:?}; it printed:\n{}",
                self.name,
                self.process.output.source(),
                self.process.output.text()
            ),
        }
    }
}

/// Waits until each of the agents lists the members as `wanted`.
#[track_caller]
pub(crate) fn wait_for_members<'a>(agents: impl IntoIterator<Item = &'a Agent>, wanted: &str) {
    for agent in agents {
        agent.wait_for_members(wanted);
    }
}

/// Waits until each agent has received gossip from every other. It then has handled all datagrams
/// sent to it before.
#[track_caller]
pub(crate) fn wait_for_gossip(agents: &[Agent]) {
    for agent in agents {
        agent.ask(&["event", &format!("after-all-from-{}", agent.name)]);
    }
    for agent in agents {
        for other in agents {
            agent
                .process
                .output
                .wait_for(&format!("user-event: after-all-from-{}", other.name));
        }
    }
}

/// Starts agents n1, n2 and n3 on hosts 11 to 13, joined to one cluster.
pub(crate) fn three(net: Net, words: &[&str]) -> [Agent; 3] {
    three_with(Program::Ours, net, words)
}

/// Starts the same cluster, with `first` as the program of n1.
pub(crate) fn three_with(first: Program, net: Net, words: &[&str]) -> [Agent; 3] {
    let first_ip = net.ip(11);
    let joining = [words, &["-join", &first_ip]].concat();
    let agents = [
        Agent::start_program(first, net, 11, "n1", words),
        Agent::start(net, 12, "n2", &joining),
        Agent::start(net, 13, "n3", &joining),
    ];
    wait_for_members(&agents, "n1 alive, n2 alive, n3 alive");
    agents
}

/// Returns HashiCorp's Serf, or `None` if it is not installed.
pub(crate) fn original() -> Option<Program> {
    hashicorp_serf().map(Program::Original)
}

/// Returns this program, and then HashiCorp's if it is installed. Each is printed when its turn comes, so
/// that the output of a failed test names it.
pub(crate) fn programs() -> impl Iterator<Item = Program> {
    let programs = std::iter::once(Program::Ours).chain(original());
    programs.inspect(|program| println!("with {program:?}"))
}

/// Calls `play` with each of the [`programs`] at the same time. A panic names the program with its thread.
pub(crate) fn with_each_program(play: impl Fn(Program) + Sync) {
    let test = thread::current().name().unwrap_or("a test").to_owned();
    thread::scope(|scope| {
        for program in programs() {
            let builder = thread::Builder::new().name(format!("{test} with {program:?}"));
            let thread = builder.spawn_scoped(scope, || play(program));
            thread.expect("a thread");
        }
    });
}

#[test]
fn an_installed_villein_is_not_taken_for_hashicorps_serf() {
    let folders = [(); 3].map(|()| villein_testing::Folder::new());
    let programs = [env!("CARGO_BIN_EXE_serf").into(), "/usr/bin/true".into()];
    let original = hashicorp_serf();
    for (folder, program) in folders.iter().zip(programs.iter().chain(&original)) {
        std::os::unix::fs::symlink(program, folder.path("serf")).expect("a link");
    }
    let path = std::env::join_paths(folders.iter().map(|folder| folder.path("")));
    assert_eq!(
        villein_testing::hashicorp_serf_in(&path.expect("a PATH")),
        original.map(|_| folders[2].path("serf").into())
    );
}

/// Returns the children of a process, each with its state, for example `Z` for a zombie.
pub(crate) fn children(parent: u32) -> Vec<(u32, char)> {
    let processes = fs::read_dir("/proc").expect("a list").flatten();
    let stats =
        processes.filter_map(|process| fs::read_to_string(process.path().join("stat")).ok());
    let child = |stat: String| {
        let (head, tail) = stat.rsplit_once(") ")?;
        let (state, tail) = tail.split_once(' ')?;
        let is_child = tail.split(' ').next()?.parse() == Ok(parent);
        is_child.then_some((head.split(' ').next()?.parse().ok()?, state.chars().next()?))
    };
    stats.filter_map(child).collect()
}
