//! The agents of the demo: processes of this program on 127.0.0.1.
//!
//! A thread for each agent passes its log lines to one channel, and signals arrive there too. So the
//! demo waits in one place, and notices an agent that ends when it should not.

use std::io::{self, BufRead, BufReader};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use villein_daemon::sys::{Signal, detach, on_signal, shell_variable};

use super::AGENT;
use super::news::{Expected, N1, News, name};
use crate::client::stopwatch;
use crate::ui;

/// Maximum time for the agents to see what a step waits for. They need about 5 s for a failure.
const PATIENCE: Duration = Duration::from_secs(60);

/// Ports that the demo tries, in blocks of ten. They are below those that systems choose for
/// outgoing connections.
const PORTS: std::ops::Range<u16> = 17_940..18_940;
const BLOCK: u16 = 10;
/// The offsets of the first gossip port and the first RPC port in a block. The demo binds the port
/// at offset 0 to reserve the block.
const GOSSIP_OFFSET: usize = 1;
const RPC_OFFSET: usize = 4;

/// Maximum number of messages that wait, and of lines that are kept to explain why an agent has
/// ended.
const MESSAGES_MAX: usize = 1_024;
const LINES_MAX: usize = 4;

/// Reason to end the demo early.
pub(super) enum Stop {
    /// The user ended it.
    Interrupted,
    /// A step failed.
    Failed(String),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

/// A message to the demo: output of an agent, or a signal.
enum Message {
    Line(usize, String),
    /// An agent has ended.
    End(usize),
    Signal,
}

/// The agents n1, n2 and n3. They are killed when it is dropped.
pub(super) struct Cluster {
    began: Instant,
    first_port: u16,
    /// Reserves the block of ports, so that several demos can run.
    _reserved: UdpSocket,
    agents: [Option<Child>; 3],
    /// The processes that are about to end.
    ending: Vec<Child>,
    /// The last lines of each agent, newest first.
    lines: [Vec<String>; 3],
    sender: SyncSender<Message>,
    messages: Receiver<Message>,
}

impl Cluster {
    /// Chooses free ports and handles the signals that end the demo.
    pub(super) fn new() -> Result<Self, Stop> {
        let (sender, messages) = sync_channel(MESSAGES_MAX);
        let to_demo = sender.clone();
        let signals = [Signal::Interrupt, Signal::Terminate, Signal::Hangup];
        on_signal(&signals, move |_| _ = to_demo.send(Message::Signal))?;
        let (first_port, reserved) = free_ports().map_err(|error| {
            Stop::Failed(format!("no free ports on {}: {error}", Ipv4Addr::LOCALHOST))
        })?;
        Ok(Self {
            began: stopwatch(),
            first_port,
            _reserved: reserved,
            agents: Default::default(),
            ending: Vec::new(),
            lines: Default::default(),
            sender,
            messages,
        })
    }

    /// Returns the RPC address of an agent.
    pub(super) fn rpc_addr(&self, agent: usize) -> String {
        self.address(RPC_OFFSET + agent)
    }

    fn address(&self, offset: usize) -> String {
        format!(
            "{}:{}",
            Ipv4Addr::LOCALHOST,
            usize::from(self.first_port) + offset
        )
    }

    /// Prints what happens next, with the time since the start.
    pub(super) fn step(&self, text: &str) {
        ui::print(format!(
            "{:>7.2}s  {text}",
            self.began.elapsed().as_secs_f64()
        ));
    }

    /// Starts an agent. All but the first join the first one.
    pub(super) fn start(&mut self, agent: usize) -> Result<(), Stop> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args([
            "demo",
            AGENT,
            "-node",
            &name(agent),
            "-bind",
            &self.address(GOSSIP_OFFSET + agent),
        ]);
        let hello = format!(
            "query:hello=echo hello from {}",
            shell_variable("SERF_SELF_NAME")
        );
        command.args(["-rpc-addr", &self.rpc_addr(agent), "-event-handler", &hello]);
        if agent != N1 {
            command.args(["-join", &self.address(GOSSIP_OFFSET + N1)]);
        }
        // Detach the agent, so that Ctrl-C reaches only the demo. The agent exits when its
        // standard input is closed, so it ends even if the demo is killed.
        detach(&mut command)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let failed = |error| Stop::Failed(format!("{} does not start: {error}", name(agent)));
        let mut child = command.spawn().map_err(failed)?;
        let output = child.stdout.take().expect("it was piped");
        self.agents[agent] = Some(child);
        let sender = self.sender.clone();
        thread::spawn(move || {
            for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line).into_owned();
                let _ = sender.send(Message::Line(agent, line));
            }
            sender.send(Message::End(agent))
        });
        Ok(())
    }

    /// Returns a command that talks to an agent.
    fn client(&self, agent: usize) -> io::Result<Command> {
        let mut command = Command::new(std::env::current_exe()?);
        // The demo's agents have no token. The address goes into the environment, because
        // `serf run` would repeat `-rpc-addr` in the `Retry:` line of its report.
        detach(&mut command)
            .env_remove("SERF_RPC_AUTH")
            .env_remove("SERF_RPC_AUTH_FILE")
            .env("SERF_RPC_ADDR", self.rpc_addr(agent));
        Ok(command)
    }

    /// Runs `serf run` with the first agent, and prints its report.
    pub(super) fn run(&self, name: &str) -> Result<(), Stop> {
        let output = self.client(N1)?.args(["run", name]).output()?;
        if output.stdout.is_empty() {
            return Err(Stop::Failed(String::from_utf8_lossy(&output.stderr).into()));
        }
        for line in String::from_utf8_lossy(&output.stdout).lines() {
            ui::print(format!("{:14}{line}", ""));
        }
        Ok(())
    }

    /// Kills an agent.
    pub(super) fn kill(&mut self, agent: usize) -> Result<(), Stop> {
        if let Some(mut child) = self.agents[agent].take() {
            child.kill()?;
            self.ending.push(child);
        }
        Ok(())
    }

    /// Starts `serf leave` for an agent.
    pub(super) fn leave(&mut self, agent: usize) -> Result<(), Stop> {
        let client = self
            .client(agent)?
            .arg("leave")
            .stdout(Stdio::null())
            .spawn()?;
        self.ending.extend(self.agents[agent].take());
        self.ending.push(client);
        Ok(())
    }

    /// Prints what the agents see, until they have seen all of `wanted`.
    pub(super) fn until(&mut self, wanted: &[Expected]) -> Result<(), Stop> {
        let deadline = self.began.elapsed() + PATIENCE;
        let mut wanted = wanted.to_vec();
        while let Some(missing) = wanted.first() {
            let left = deadline.saturating_sub(self.began.elapsed());
            let Ok(message) = self.messages.recv_timeout(left) else {
                let patience = PATIENCE.as_secs();
                return Err(Stop::Failed(format!("not within {patience} s: {missing}")));
            };
            if let Message::Line(agent, line) = &message
                && let Some(news) = News::read(line)
            {
                wanted.retain(|expected| !expected.is_met_by(*agent, news));
            }
            self.on_message(message)?;
        }
        Ok(())
    }

    /// Prints what the agents see, until a signal or the end of the last agent.
    pub(super) fn watch(&mut self) -> Result<(), Stop> {
        while self.agents.iter().any(Option::is_some) {
            match self.messages.recv() {
                Ok(Message::End(agent)) => {
                    if let Some(mut child) = self.agents[agent].take() {
                        child.wait()?;
                    }
                    self.step(&format!("    {} has ended", name(agent)));
                }
                Ok(Message::Signal) | Err(_) => break,
                Ok(message) => self.on_message(message)?,
            }
        }
        Ok(())
    }

    /// Prints the news in a line. Fails for a signal, and if an agent ends that the demo has not
    /// stopped.
    fn on_message(&mut self, message: Message) -> Result<(), Stop> {
        match message {
            Message::Line(agent, line) => {
                // That an agent sees itself join or leave is no news.
                if let Some(news) = News::read(&line)
                    && !news.is_about(agent)
                {
                    self.step(&format!("    {} {news}", name(agent)));
                }
                if !line.trim().is_empty() {
                    let lines = &mut self.lines[agent];
                    lines.truncate(LINES_MAX - 1);
                    lines.insert(0, line);
                }
                Ok(())
            }
            Message::End(agent) if self.agents[agent].is_none() => {
                for mut child in self.ending.drain(..) {
                    child.wait()?;
                }
                Ok(())
            }
            Message::End(agent) => {
                self.lines[agent].reverse();
                let lines = self.lines[agent].join("\n    ");
                Err(Stop::Failed(format!(
                    "{} has ended. Its last lines:\n    {lines}",
                    name(agent)
                )))
            }
            Message::Signal => Err(Stop::Interrupted),
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.agents.iter_mut().flatten().chain(&mut self.ending) {
            // Fails only if the agent has already ended.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Finds a free block of ports. Returns its first port, with a socket that occupies it.
fn free_ports() -> io::Result<(u16, UdpSocket)> {
    let block = |first| {
        let reserved = UdpSocket::bind((Ipv4Addr::LOCALHOST, first))?;
        for port in first + 1..first + BLOCK {
            drop((
                UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?,
                TcpListener::bind((Ipv4Addr::LOCALHOST, port))?,
            ));
        }
        Ok((first, reserved))
    };
    let mut problem = io::ErrorKind::AddrInUse.into();
    for first in PORTS.step_by(BLOCK.into()) {
        match block(first) {
            Ok(found) => return Ok(found),
            Err(error) => problem = error,
        }
    }
    Err(problem)
}
