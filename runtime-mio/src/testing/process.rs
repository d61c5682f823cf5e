//! The driver of one simulated agent. It has the duties that [`Node`] lists.
//!
//! It serves the program through the same [`Program`] as the real driver, and gives a leave the same
//! [`LeaveDeadline`]. But its packets go to the simulated network, and lookups and the disk take no
//! time. While it is paused, arrivals wait in a backlog, as they would in the kernel.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::path::PathBuf;

use villein_core::internal::escape::{Breaks, LogText};
use villein_core::internal::log::WithReason;
use villein_core::{
    Command, Event, Input, Level, Log, Node, Output, Persist, Reply, Report, RequestId, Stimulus,
    Time,
};

use crate::agent::LogLevel;
use crate::agent::feed::Sender;
use crate::agent::readers::EndFeeds;
use crate::driver::controls::Control;
use crate::driver::outputs::failure_reason;
use crate::driver::program::{Action, Program};
use crate::driver::stage::{LeaveDeadline, STARTING, STOPPED, STOPS_WITHOUT_LEAVE};
use crate::testing::hosts::HostId;
use crate::testing::network::{Arrival, Network};
use crate::testing::timeline::Timeline;

/// The bytes of datagrams that wait for a paused agent, as in the scenario files.
const BACKLOG_BYTES_MAX: usize = 2 << 20;
/// The id of the driver's own commands, whose replies nobody waits for.
const OWN: RequestId = RequestId(0);

/// What all processes share.
pub(super) struct Env {
    pub(super) now: Time,
    pub(super) network: Network,
    /// The content of the snapshot files, by host and path. They outlive the processes.
    pub(super) snapshots: BTreeMap<(HostId, PathBuf), Vec<u8>>,
    pub(super) timeline: Timeline,
    /// Set when something was passed to the program, which may react to it.
    pub(super) has_program_output: bool,
    /// The same for log lines. They are kept apart, so that adding a log does not change a run.
    pub(super) has_log_output: bool,
}

/// A line on its way to the function of `Builder::log`.
pub(super) struct LogLine {
    pub(super) level: LogLevel,
    pub(super) text: String,
}

pub(super) struct Process {
    host: HostId,
    node: Node,
    program: Program,
    pub(super) snapshot: Option<PathBuf>,
    pub(super) log: Option<Sender<LogLine>>,
    stage: Stage,
    /// Exists while the process is paused.
    backlog: Option<Waiting>,
    /// When [`Self::poll`] is due.
    pub(super) deadline: Time,
    _feeds: EndFeeds,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Running,
    /// It stops when it has left, or at this time.
    Leaving(LeaveDeadline),
    Stopped,
    Killed,
}

#[derive(Default)]
struct Waiting {
    arrivals: Vec<Arrival>,
    bytes: usize,
}

impl Process {
    pub(super) const fn new(host: HostId, node: Node, program: Program, feeds: EndFeeds) -> Self {
        Self {
            host,
            node,
            program,
            snapshot: None,
            log: None,
            stage: Stage::Running,
            backlog: None,
            deadline: Time::MAX,
            _feeds: feeds,
        }
    }

    pub(super) fn start(&mut self, env: &mut Env) {
        self.log(env, Level::Info, STARTING);
        self.feed(env, Stimulus::Tick);
    }

    pub(super) const fn has_ended(&self) -> bool {
        matches!(self.stage, Stage::Stopped | Stage::Killed)
    }

    pub(super) fn pause(&mut self) {
        self.backlog.get_or_insert_default();
    }

    pub(super) fn resume(&mut self, env: &mut Env) {
        let arrivals = self.backlog.take().unwrap_or_default().arrivals;
        for arrival in arrivals {
            self.feed(env, arrival.stimulus());
        }
        self.fire_timers(env);
        while !self.has_ended() && self.take_control(env) {}
    }

    fn fire_timers(&mut self, env: &mut Env) {
        if self.node_deadline() <= env.now && !self.has_ended() {
            self.feed(env, Stimulus::Tick);
        }
    }

    pub(super) fn receive(&mut self, env: &mut Env, arrival: Arrival) {
        let Some(backlog) = &mut self.backlog else {
            // An arrival at the very time of a deadline is not one that has waited.
            self.fire_timers(env);
            return self.feed(env, arrival.stimulus());
        };
        if let Arrival::Datagram(_, bytes) = &arrival {
            if backlog.bytes + bytes.len() > BACKLOG_BYTES_MAX {
                return;
            }
            backlog.bytes += bytes.len();
        }
        backlog.arrivals.push(arrival);
    }

    /// Handles one control message. Returns `false` if there is none.
    pub(super) fn take_control(&mut self, env: &mut Env) -> bool {
        if let Some(warning) = self.program.take_refusal_warning() {
            self.log(env, Level::Warn, warning);
        }
        // A test must be able to inspect a paused agent.
        let is_paused = self.backlog.is_some();
        let is_wanted = |control: &Control| {
            !is_paused
                || matches!(
                    control,
                    Control::Inspect(_) | Control::Observe(_) | Control::Kill
                )
        };
        let Some(control) = self.program.controls().take(is_wanted) else {
            return false;
        };
        if let Some(action) = self.program.on_control(control, &self.node) {
            self.act(env, action);
        }
        true
    }

    /// Does what is due, and sets the deadline. This must follow every other call.
    pub(super) fn poll(&mut self, env: &mut Env) {
        if self.backlog.is_some() {
            env.has_program_output |= self.program.observe(&self.node, env.now);
            self.deadline = Time::MAX;
            return;
        }
        self.fire_timers(env);
        env.has_program_output |= self.program.observe(&self.node, env.now);
        self.deadline = self.node_deadline().min(self.program.deadline());
        if let Stage::Leaving(deadline) = &mut self.stage {
            let has_timed_out = deadline.poll(&self.node, env.now);
            self.deadline = self.deadline.min(deadline.at());
            if has_timed_out {
                self.log(env, Level::Warn, STOPS_WITHOUT_LEAVE);
                self.command(env, OWN, Command::Stop);
                self.feed(env, Stimulus::Report(Report::Hurry));
                self.stage = Stage::Stopped;
            }
        }
        if self.stage == Stage::Stopped {
            self.log(env, Level::Info, STOPPED);
        }
    }

    fn node_deadline(&self) -> Time {
        self.node.next_deadline().unwrap_or(Time::MAX)
    }

    fn act(&mut self, env: &mut Env, action: Action) {
        let host = env.network.hosts.name(self.host);
        match action {
            Action::Command(id, command) => self.command(env, id, *command),
            Action::Warn(warning) => self.log(env, Level::Warn, warning),
            Action::Leave => {
                env.timeline.step(env.now, format!("leave {host}"));
                self.stage = Stage::Leaving(LeaveDeadline::new(env.now));
                self.command(env, OWN, Command::Leave);
            }
            Action::Kill => {
                env.timeline.step(env.now, format!("crash {host}"));
                self.stage = Stage::Killed;
            }
        }
    }

    fn command(&mut self, env: &mut Env, id: RequestId, command: Command) {
        self.feed(env, Stimulus::Command { id, command });
    }

    /// Passes in an input, and then the answers to its outputs.
    fn feed(&mut self, env: &mut Env, stimulus: Stimulus<'_>) {
        self.program.count_input(&stimulus);
        let mut inputs = VecDeque::from([stimulus]);
        while let Some(stimulus) = inputs.pop_front() {
            let at = env.now;
            for output in self.node.handle(Input { at, stimulus }) {
                inputs.extend(self.perform(env, output));
            }
        }
    }

    /// Returns the answer to an output that needs one. Lookups and the disk take no time.
    fn perform(&mut self, env: &mut Env, output: Output) -> Option<Stimulus<'static>> {
        self.program.count_output(&output);
        match output {
            Output::Datagram { to, bytes, .. } => env.network.send(env.now, self.host, to, bytes),
            Output::Stream { id, action, .. } => env.network.act(env.now, self.host, id, action),
            Output::Resolve { id, host } => {
                let result = env
                    .network
                    .hosts
                    .resolve(&host.name, host.port)
                    .map(|it| [it].into());
                return Some(Stimulus::Resolved { id, result });
            }
            Output::Persist { id, record } => {
                self.persist(env, &record);
                return Some(Stimulus::Persisted { id, result: Ok(()) });
            }
            Output::Event(event) => self.on_event(env, &event),
            Output::Reply { id, reply } => {
                if matches!((&*reply, self.stage), (Reply::Left, Stage::Leaving(_))) {
                    self.stage = Stage::Stopped;
                }
                env.has_program_output = true;
                return self.program.on_reply(id, *reply).map(Stimulus::Report);
            }
            Output::Log(record) => self.log_record(env, &record),
            // A program has no handlers and no metrics, and this network has no stateful firewall.
            Output::Run { .. }
            | Output::Attempt { .. }
            | Output::Measurement(_)
            | Output::DatagramFromNewPort { .. } => {}
        }
        None
    }

    /// A builder configures no file but the snapshot.
    fn persist(&self, env: &mut Env, record: &Persist) {
        if let (Persist::Snapshot { lines, replace }, Some(path)) = (record, &self.snapshot) {
            let file = env.snapshots.entry((self.host, path.clone())).or_default();
            if *replace {
                file.clear();
            }
            file.extend_from_slice(lines);
        }
    }

    fn on_event(&mut self, env: &mut Env, event: &Event) {
        env.has_program_output = true;
        self.program.on_event(event);
        let host = env.network.hosts.name(self.host);
        match event {
            Event::Members { kind, members } => {
                for member in members
                    .iter()
                    .filter(|it| it.name != self.node.config().name)
                {
                    env.timeline
                        .change(env.now, host, member.name.to_string(), *kind);
                }
            }
            // The cause must be a name conflict. The only other one is running out of join
            // attempts, for which a builder sets no limit.
            Event::Shutdown(_) => {
                env.timeline
                    .step(env.now, format!("{host}: stops, because its name is taken"));
                self.stage = Stage::Stopped;
            }
            Event::User(_)
            | Event::Query(_)
            | Event::Missed(_)
            | Event::Contact(_)
            | Event::DeclaredFailed
            | Event::InheritedReaped(_) => {}
        }
    }

    fn log_record(&self, env: &mut Env, record: &Log) {
        let reason = failure_reason(&self.node, record);
        self.log(env, record.level(), WithReason(record, reason.as_deref()));
    }

    fn log(&self, env: &mut Env, level: Level, text: impl fmt::Display) {
        let Some(log) = &self.log else { return };
        let level = match level {
            Level::Trace => return,
            Level::Debug => LogLevel::Debug,
            Level::Info => LogLevel::Info,
            Level::Warn => LogLevel::Warn,
            Level::Err => LogLevel::Error,
        };
        let text = LogText(format_args!("{text}"), Breaks::List).to_string();
        let lines = text.lines().map(str::trim).filter(|it| !it.is_empty());
        let text = Vec::from_iter(lines).join(" ");
        log.send(LogLine { level, text });
        env.has_log_output = true;
    }
}
