//! The poll loop around one node. It runs the agent of this package's API and of the program
//! `serf`.

pub mod context;
pub mod controls;
pub mod options;
pub(crate) mod outputs;
mod own_address;
pub mod parts;
pub mod program;
mod shutdown;

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mio::event::Event as Readiness;
use mio::{Events, Poll, Waker};
use villein_core::keyring::{self, Key};
use villein_core::limits;
use villein_core::log::Level;
use villein_core::types::GossipAddr;
use villein_core::{Input, Node, Note, Output, Request, RequestId, Saved, Seed, Stimulus, Time};

use crate::driver::context::{Asker, Commands};
use crate::driver::controls::{Backend, Controls};
use crate::driver::options::{Exit, Options, StartError};
use crate::driver::own_address::OwnAddress;
use crate::driver::parts::{Parts, Polled, Setup, Startup};
use crate::driver::program::{Action, Program};
use crate::driver::shutdown::StopLimit;
#[cfg(feature = "record")]
use crate::files::recorder::Recorder;
use crate::files::{Files, KeptFile};
use crate::gossip::resolver::Resolver;
use crate::gossip::{Arrival, Network};
use crate::limits::{EVENTS_PER_TURN, INPUTS_PER_TURN, LOG_WAIT_MAX, STREAM_BYTES_PER_TURN};
use crate::log::Journal;
use crate::os::clock::Clock;
use crate::os::interfaces::DefaultAddress;
use crate::os::pause::{PROTOCOL, PauseDetector};
use crate::os::sockets::Gossip;
use crate::os::tokens::Source;
use crate::os::{address, interfaces};

/// Interval at which fresh entropy is mixed into the nonces.
const ENTROPY_INTERVAL: Duration = Duration::from_secs(3_600);
/// Interval at which the stack is wiped if the node has keys.
const STACK_WIPED_EVERY: Duration = Duration::from_secs(1);
/// Interval for checking the events that hold up a leave, whose end causes no housekeeping.
const EVENTS_CHECKED_EVERY: Duration = Duration::from_millis(10);
/// Smallest change of the suspended time that counts as a suspend.
const SUSPENDED_MIN: Duration = Duration::from_secs(1);
/// Size of the read buffer in bytes. A datagram needs one third of it, but the allocator maps a
/// buffer of this size separately. Pages that no packet touches then take no memory.
const BUFFER_BYTES: usize = 3 * limits::DATAGRAM_BYTES_MAX;

/// A node with its sockets and files. [`Driver::start`] creates it and [`Driver::run`] runs it.
pub struct Driver<P: Parts> {
    node: Node,
    #[cfg(feature = "record")]
    recorder: Option<Recorder>,
    clock: Clock,
    /// Time of the last input.
    last: Time,
    poll: Poll,
    network: Network,
    resolver: Resolver,
    files: Files,
    journal: Journal,
    commands: Commands<P::Ticket>,
    /// Failed or delayed outputs that must be reported to the core.
    answers: VecDeque<Stimulus<'static>>,
    outputs: Vec<Output>,
    /// Notes of the core that wait until the outputs before them are performed.
    notes: VecDeque<Note>,
    buffer: Box<[u8]>,
    entropy_at: Time,
    suspended: Duration,
    pauses: PauseDetector,
    program: Program,
    stage: Stage,
    /// The time until which a stop waits for user events to be sent.
    drain_until: Option<Time>,
    /// Set once a signal has asked for a stop.
    stop_limit: Option<StopLimit>,
    /// Set if the agent has chosen the announced address itself.
    own_address: Option<OwnAddress>,
    /// Next time to wipe key material from the stack.
    wipe_at: Time,
    /// Set if anything except datagram traffic has happened since the last housekeeping.
    stirred: bool,
    /// Next time for housekeeping if nothing happens before.
    look_at: Time,
    /// Everything besides the node, its network and its files.
    pub parts: P,
}

/// Lifecycle stage of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The agent joins the cluster. Its log output is held back.
    Starting,
    /// The agent runs.
    Running,
    /// The agent leaves because of a signal. It stops at this time at the latest.
    Leaving(Time),
    /// The last event handlers run. Then the agent stops.
    Finishing {
        /// When it stops at the latest.
        until: Time,
        /// How it stops.
        end: End,
    },
    /// The agent stops.
    Stopping(End),
}

/// How an agent stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// Set if the agent has left, or if the log already contains the warning that it has not.
    pub(crate) warned: bool,
    /// The way in which the process exits.
    pub exit: Exit,
}

impl End {
    /// The agent has left.
    pub const GRACEFUL: Self = Self {
        warned: true,
        exit: Exit::Graceful,
    };
    /// The agent stops without a leave.
    pub const ABRUPT: Self = Self {
        warned: false,
        exit: Exit::Abrupt,
    };
}

impl<P: Parts> Driver<P> {
    /// Opens the sockets and creates the node.
    ///
    /// # Errors
    /// Fails if an address is in use or not local, if the configuration is invalid, or if the
    /// system has no entropy.
    pub fn start<S: Setup<Parts = P>>(options: Options, mut setup: S) -> Result<Self, S::Error> {
        let (mut config, bind) = (options.config, options.bind);
        let mut journal = Journal::new(options.sink, options.log_level);
        setup.prepare_log(&mut journal);
        if let Some(key) = options.encrypt_key {
            let key = Key::new(&key).map_err(|error| memberlist_error(&error.to_string()))?;
            config.keys.insert(0, key);
        }
        let poll = Poll::new().map_err(StartError::System)?;
        let waker = Waker::new(poll.registry(), Source::Waker.token());
        let waker = Arc::new(waker.map_err(StartError::System)?);
        journal.set_waker(Arc::clone(&waker));
        config.serf.keyring_file = options.files.keyring.is_some();
        let public_keyring = options.files.keyring.clone().filter(KeptFile::is_public);
        config.serf.tags_file = options.files.tags.is_some();
        if options.files.snapshot.is_none() {
            config.serf.snapshot = None;
        }
        let (files, snapshot) =
            Files::open(options.files, Arc::clone(&waker)).map_err(StartError::Snapshot)?;
        let gossip =
            Gossip::open(bind).map_err(|(kind, problem)| StartError::Address(kind, problem))?;
        let mut advertise = options.advertise;
        if let Some(addr) = advertise.as_mut().filter(|_| options.advertises_bound_port) {
            addr.set_port(gossip.port);
        }
        let (advertise, chosen) = advertised(bind, advertise, gossip.port)?;
        config.advertise = advertise;
        config.sends_from_advertise =
            bind.ip() == config.advertise.ip() && gossip.port == config.advertise.port();
        let clock = Clock::start();
        let now = clock.now();
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(|error| StartError::System(io::Error::other(error)))?;
        config.trace = options.log_level == Level::Trace;
        let saved = Saved {
            snapshot,
            ..Saved::default()
        };
        let mut node_options = options.node;
        // A port that the system has chosen says nothing about the ports of other agents.
        node_options.bind_port = Some(bind.port()).filter(|&port| port != 0);
        let node = Node::with_options(config, &node_options, Seed::from_entropy(seed), now, saved)
            .map_err(StartError::Config)?;
        #[cfg(feature = "record")]
        let recorder = options
            .record
            .map(|record| Recorder::start(record, &node, &mut journal).map_err(StartError::Record))
            .transpose()?;
        setup.log_first_lines(&mut journal);
        journal.info(format_args!("agent: Serf agent starting"));
        if let Some(chosen @ DefaultAddress { ip, reason, .. }) = &chosen {
            let level = if chosen.is_doubtful {
                Level::Warn
            } else {
                Level::Info
            };
            let line = format_args!(
                "agent: Advertising {ip} ({reason}). Set 'interface' or 'advertise' for another one"
            );
            journal.log(level, line);
        }
        if node.keys().len() == 0 && address::is_public(advertise.ip()) {
            journal.warn(format_args!(
                "memberlist: Binding to public address without encryption!"
            ));
        }
        let parts = setup.start(Startup {
            node: &node,
            snapshot: files.snapshot(),
            registry: poll.registry(),
            waker: &waker,
            journal: &mut journal,
        })?;
        let mut driver = Self {
            node,
            #[cfg(feature = "record")]
            recorder,
            last: now,
            network: Network::new(gossip, poll.registry()).map_err(StartError::System)?,
            resolver: Resolver::new(Arc::clone(&waker)),
            files,
            journal,
            commands: Commands::new(),
            answers: VecDeque::new(),
            outputs: Vec::new(),
            notes: VecDeque::new(),
            buffer: vec![0; BUFFER_BYTES].into(),
            entropy_at: now,
            suspended: clock.suspended(now),
            pauses: PauseDetector::default(),
            own_address: chosen.map(|chosen| OwnAddress::new(chosen.ip, now, Arc::clone(&waker))),
            program: Program::new(Backend::Thread(waker), options.feeds),
            stage: Stage::Starting,
            drain_until: None,
            stop_limit: None,
            wipe_at: Time::ZERO,
            stirred: true,
            look_at: now,
            parts,
            clock,
            poll,
        };
        if let Some(KeptFile { path, .. }) = public_keyring {
            let path = path.display();
            let problem = format_args!(
                "agent: Every user of this host can read the keys in '{path}'. Give it the mode 0600."
            );
            driver.journal.warn(problem);
        }
        Ok(driver)
    }

    /// Returns the address advertised to peers. It contains the actual port even if the system
    /// chose it.
    pub fn gossip_addr(&self) -> SocketAddr {
        self.node.config().advertise.socket_addr()
    }

    /// Returns a handle that controls the agent from another thread.
    pub fn controls(&self) -> Controls {
        self.program.controls().clone()
    }

    /// Runs the agent until it is stopped.
    pub fn run(mut self) -> Exit {
        let now = self.clock.now();
        self.mix_entropy(now);
        self.call(now, |parts, context| parts.begin(context));
        let mut events = Events::with_capacity(EVENTS_PER_TURN);
        loop {
            if self.journal.is_broken() {
                return Exit::BrokenPipe;
            }
            if let Stage::Stopping(end) = self.stage
                && !self.drains_events()
            {
                return self.shut_down(end);
            }
            if let Err(exit) = self.turn(&mut events) {
                return exit;
            }
        }
    }

    /// Waits for events and handles them. Returns `Err` if the agent must exit without a shutdown.
    fn turn(&mut self, events: &mut Events) -> Result<(), Exit> {
        let now = self.clock.now();
        let timeout = self.timeout(now);
        self.pauses.sleep(now, timeout);
        if let Some(turn) = self.pauses.slow_turn() {
            self.journal.debug(format_args!("agent: {turn}"));
            // Housekeeping passes the line on to `serf monitor`.
            self.stirred = true;
        }
        if let Err(error) = self.poll.poll(events, timeout)
            && error.kind() != ErrorKind::Interrupted
        {
            self.journal
                .error(format_args!("agent: the poll loop cannot go on: {error}"));
            self.stage = Stage::Stopping(End::ABRUPT);
            return Ok(());
        }
        let now = self.clock.now();
        let suspended = self.take_suspension(now);
        if let Some(pause) = self.pauses.wake(now, suspended.unwrap_or_default()) {
            self.journal.warn(format_args!(
                    "agent: process was paused or too busy for {:.1} s; other members may have marked this one as failed. {pause}",
                    pause.length.as_secs_f64()
                ),
            );
        }
        for readiness in events.iter() {
            self.on_ready(readiness);
        }
        // Input that had arrived before this wake-up is handled before a deadline that has passed
        // meanwhile. Otherwise a stall of this process would look like a silent peer
        // (ARCHITECTURE.md: the contract, 2).
        self.take_network(now);
        if self.core_deadline().is_some_and(|at| at <= now) {
            self.feed(now, Stimulus::Tick);
        }
        for answer in self
            .network
            .flush(now, self.poll.registry(), &mut self.journal)
        {
            self.feed(now, answer);
        }
        if now >= self.entropy_at || suspended.is_some() {
            self.mix_entropy(now);
        }
        self.stirred |= self.program.observe(&self.node, now);
        // Most turns of an idle agent handle one packet. Skipping housekeeping keeps its data out
        // of the processor caches.
        if self.stirred || self.look_at <= now || self.parts.is_due(now) {
            self.stirred = false;
            self.housekeeping(now)?;
            self.look_at = self.next_look(now);
        }
        if self.wipe_at <= now && self.node.keys().len() > 0 {
            keyring::wipe_stack();
            self.wipe_at = now + STACK_WIPED_EVERY;
        }
        Ok(())
    }

    /// Runs housekeeping: everything that datagram traffic does not need.
    fn housekeeping(&mut self, now: Time) -> Result<(), Exit> {
        self.lap(PROTOCOL);
        for problem in self.network.log_problems(now, &mut self.journal) {
            self.request(Asker::Nobody, problem);
        }
        while let Some((id, result)) = self.resolver.take() {
            self.feed(now, Stimulus::Resolved { id, result });
        }
        while let Some((id, result)) = self.files.take() {
            self.parts.measure_persisted(id, now);
            self.feed(now, Stimulus::Persisted { id, result });
        }
        self.network
            .expire(now, now + self.node.config().swim.stream_timeout);
        if let Some(own_address) = &mut self.own_address {
            own_address.poll(now, &mut self.journal);
        }
        self.lap("names, files and addresses");
        self.take_controls(now)?;
        self.lap("requests of the program");
        self.poll_parts(now);
        self.program.observe(&self.node, now);
        self.poll_leave(now);
        self.journal.release(false);
        self.lap("the log");
        Ok(())
    }

    /// Lets each part work, in a fixed order.
    fn poll_parts(&mut self, now: Time) {
        let mut part = 0;
        while let Some(polled) = self.call(now, |parts, context| parts.poll(part, context)) {
            if let Polled::Done(name) = polled {
                self.lap(name);
                part += 1;
            }
        }
    }

    /// Records that a part of the current turn has ended. If a turn takes too long, the log names
    /// its longest part.
    fn lap(&mut self, part: &'static str) {
        self.pauses.lap(self.clock.now(), part);
    }

    /// Returns how long the loop may sleep.
    fn timeout(&self, now: Time) -> Option<Duration> {
        if self.network.is_ready() {
            return Some(Duration::ZERO);
        }
        let own = self.look_at.min(self.entropy_at);
        let at = self.core_deadline().map_or(own, |at| at.min(own));
        Some(at.since(now))
    }

    fn core_deadline(&self) -> Option<Time> {
        self.node.next_deadline().map(|deadline| deadline.at)
    }

    /// Returns the time of the next housekeeping if nothing happens before.
    fn next_look(&mut self, now: Time) -> Time {
        let leave = match self.stage {
            Stage::Leaving(_) if self.node.is_sending_events() => Some(now + EVENTS_CHECKED_EVERY),
            Stage::Leaving(until) | Stage::Finishing { until, .. } => Some(until),
            Stage::Stopping(_) => self.drain_until,
            Stage::Starting | Stage::Running => None,
        };
        let deadlines = [
            leave,
            self.stop_limit.and_then(|it| it.deadline(now)),
            Some(self.program.deadline()),
            self.network.deadline(now),
            self.own_address.as_ref().map(OwnAddress::deadline),
            self.call(now, |parts, context| parts.deadline(context)),
            self.journal.is_holding().then(|| now + LOG_WAIT_MAX),
        ];
        deadlines
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(self.entropy_at)
    }

    /// Records that a source is ready.
    fn on_ready(&mut self, readiness: &Readiness) {
        let readable =
            readiness.is_readable() || readiness.is_read_closed() || readiness.is_error();
        let writable =
            readiness.is_writable() || readiness.is_write_closed() || readiness.is_error();
        let source = Source::of(readiness.token());
        self.stirred |= source != Source::Udp;
        match source {
            Source::Udp | Source::Listener | Source::Stream(_) => {
                self.network.on_ready(readiness.token(), readable, writable);
            }
            Source::Waker => {}
            Source::Part(number) => self.parts.on_ready(number, readable, writable),
        }
    }

    /// Passes arrivals from the network to the core, up to the limits per turn.
    fn take_network(&mut self, now: Time) {
        let mut buffer = mem::take(&mut self.buffer);
        let mut bytes = 0;
        for _ in 0..INPUTS_PER_TURN {
            let streams = bytes < STREAM_BYTES_PER_TURN;
            let arrival =
                self.network
                    .next_arrival(now, self.poll.registry(), &mut buffer, streams);
            let Some(arrival) = arrival else { break };
            if let Arrival::Bytes(_, len) = arrival {
                bytes += len;
            }
            let at = self.core_deadline().map_or(now, Time::previous).min(now);
            self.parts.measure_arrival(&arrival, now);
            self.feed(at, arrival.stimulus(&buffer));
        }
        self.buffer = buffer;
    }

    /// Passes one input to the core and performs all resulting outputs.
    fn feed(&mut self, at: Time, stimulus: Stimulus<'_>) {
        self.last = self.last.max(at);
        let mut outputs = mem::take(&mut self.outputs);
        self.handle(stimulus, &mut outputs);
        self.perform_all(outputs);
    }

    /// Passes one request to the core and performs all resulting outputs.
    fn feed_request(&mut self, at: Time, id: RequestId, request: Request) {
        self.last = self.last.max(at);
        #[cfg(feature = "record")]
        if let Some(recorder) = &mut self.recorder
            && let Some(notice) = recorder.request(&self.node, self.last, id, &request)
        {
            notice.log(&mut self.journal);
        }
        let outputs = self.node.request(self.last, id, request);
        self.handled(&outputs);
        self.perform_all(outputs);
    }

    fn perform_all(&mut self, mut outputs: Vec<Output>) {
        loop {
            for output in outputs.drain(..) {
                self.perform(output);
            }
            let Some(answer) = self.answers.pop_front() else {
                break;
            };
            self.handle(answer, &mut outputs);
        }
        self.outputs = outputs;
        while let Some(note) = self.notes.pop_front() {
            self.noted(note);
        }
    }

    /// Passes one stimulus to the core. No other function does this. The recorder gets the input
    /// first, so that the recording contains an input that causes a panic. If the recording cannot
    /// be written, it pauses and the agent continues.
    fn handle(&mut self, stimulus: Stimulus<'_>, outputs: &mut Vec<Output>) {
        self.program.count_input(&stimulus);
        let input = Input {
            at: self.last,
            stimulus,
        };
        #[cfg(feature = "record")]
        if let Some(recorder) = &mut self.recorder
            && let Some(notice) = recorder.input(&self.node, &input)
        {
            notice.log(&mut self.journal);
        }
        self.node.handle_into(input, outputs);
        self.handled(outputs);
    }

    /// Measures and records the result of an input, and queues its notes.
    #[cfg_attr(
        not(feature = "record"),
        expect(unused_variables, reason = "only for the recorder")
    )]
    fn handled(&mut self, outputs: &[Output]) {
        self.parts.measure_core(&self.node, self.last, &self.clock);
        self.notes.extend(self.node.notes().iter().cloned());
        #[cfg(feature = "record")]
        if let Some(recorder) = &mut self.recorder {
            recorder.outputs(&self.node, outputs);
        }
    }

    /// Returns the time on the node's clock.
    pub fn now(&self) -> Time {
        self.clock.now()
    }

    /// Returns how long the machine was suspended since the last turn, or `None` if it was not.
    fn take_suspension(&mut self, now: Time) -> Option<Duration> {
        let suspended = self.clock.suspended(now);
        if suspended.abs_diff(self.suspended) <= SUSPENDED_MIN {
            return None;
        }
        let before = mem::replace(&mut self.suspended, suspended);
        Some(suspended.saturating_sub(before))
    }

    fn mix_entropy(&mut self, now: Time) {
        self.entropy_at = now + ENTROPY_INTERVAL;
        let mut bytes = [0; 32];
        match getrandom::fill(&mut bytes) {
            Ok(()) => self.feed(now, Stimulus::Entropy { bytes }),
            Err(error) => self
                .journal
                .warn(format_args!("agent: no fresh entropy: {error}")),
        }
    }

    /// Executes the control messages. Returns `Err` if the agent must exit without a shutdown.
    fn take_controls(&mut self, now: Time) -> Result<(), Exit> {
        // A busy program must not keep the loop from the network. Later messages wake it again.
        let waiting = self.program.controls().len();
        if let Some(warning) = self.program.refusals() {
            self.journal.warn(format_args!("{warning}"));
        }
        for _ in 0..waiting {
            let control = self.program.controls().take(|_| true);
            match control.and_then(|it| self.program.on_control(it, &self.node)) {
                None => {}
                Some(Action::Command(id, command)) => {
                    let command = *command;
                    self.feed(self.now(), Stimulus::Command { id, command });
                }
                Some(Action::Request(id, request)) => self.feed_request(self.now(), id, request),
                Some(Action::Warn(warning)) => self.journal.warn(format_args!("{warning}")),
                Some(Action::Leave) => {
                    self.call(now, |_, context| context.leave_and_stop(Asker::Nobody));
                }
                Some(Action::Kill) => return Err(Exit::Abrupt),
            }
        }
        Ok(())
    }
}

fn memberlist_error(problem: &str) -> StartError {
    StartError::Serf(format!("Failed to create memberlist: {problem}"))
}

/// Returns the address to advertise to peers: the configured one, the bind address or a private
/// address of the host. For the last one, also returns why it was chosen.
///
/// # Errors
/// Fails if the agent listens on all addresses and the host has no private one.
pub fn advertised(
    bind: SocketAddr,
    advertise: Option<SocketAddr>,
    port: u16,
) -> Result<(GossipAddr, Option<DefaultAddress>), StartError> {
    if advertise.is_some() || !bind.ip().is_unspecified() {
        let bound = SocketAddr::new(bind.ip(), port);
        return Ok((advertise.unwrap_or(bound).into(), None));
    }
    let chosen = interfaces::default_address().ok_or(StartError::NoPrivateAddress)?;
    // Like upstream's, it has 16 bytes even for IPv4 (rpc.md 6).
    let addr = GossipAddr::in_16_bytes(SocketAddr::new(chosen.ip, port));
    Ok((addr, Some(chosen)))
}

#[cfg(test)]
mod tests;
