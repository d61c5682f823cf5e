//! The poll loop around one node. It runs the agent of this package's API and of `serf agent`.
//!
//! The loop owns the node, its network and its files. Everything else is a *part* (`parts.rs`). One
//! *turn* sleeps until a socket is ready or a deadline has come, passes arrivals and due
//! timers to the core, and performs its outputs. All other work is *housekeeping*, which a turn skips
//! if it has handled only datagrams.
//!
//! | File | Contents |
//! |---|---|
//! | `options.rs`, `start.rs` | The start |
//! | `outputs.rs` | Performs the outputs of the core |
//! | `stall.rs` | Reads what has waited after the process was stopped |
//! | `parts.rs`, `context.rs` | How the loop calls its parts, and what they may use |
//! | `controls.rs`, `program.rs` | Serve an `Agent` without I/O, for this driver and the simulated one |
//! | `own_address/`, `moving.rs` | Watch the advertised address, and follow it |
//! | `stage.rs`, `shutdown.rs` | The stages of an agent's life, and its end |
//!
//! # The loop never waits
//!
//! One thread runs the loop, and while it waits, the agent answers no probe. So operations that can
//! block have threads of their own: name lookups, files and output, and in the daemon also scripts,
//! mDNS, reloads and metrics. Most of these threads exist only while there is work.
//! `os/background.rs` runs a job for one answer.
//!
//! `runtime-mio/clippy.toml` forbids calls that can block, and a function that may use one says why.
//! Clippy sees only direct calls, so a function that blocks its caller belongs on that list, too. It
//! sees neither long computations, such as the member list of a large cluster, nor how long another
//! thread holds a lock (`os/threads.rs`).
//!
//! So the loop also measures itself (`os/pause.rs`). A turn over 100 ms logs its longest part at level
//! DEBUG, and one over 1 s as a warning. A turn that never ends logs nothing. Under systemd, the
//! daemon's watchdog then ends the process.

pub mod context;
pub mod controls;
#[cfg(feature = "record")]
mod moving;
pub mod options;
pub(crate) mod outputs;
mod own_address;
pub mod parts;
pub mod program;
mod shutdown;
pub(crate) mod stage;
mod stall;
mod start;

use std::collections::VecDeque;
use std::mem;
use std::net::SocketAddr;
use std::time::Duration;

use mio::event::Event as Readiness;
use mio::{Events, Poll};
use villein_core::internal::keyring;
use villein_core::{Input, LamportTime, Node, Output, Stimulus, Time};

pub use stage::{End, LeaveDeadline, Stage};
pub use start::advertised;

use crate::driver::context::{Asker, Commands};
use crate::driver::controls::Controls;
use crate::driver::options::Exit;
use crate::driver::own_address::OwnAddress;
use crate::driver::parts::{Parts, Polled};
use crate::driver::program::{Action, Program};
use crate::driver::shutdown::{NodeStop, StopLimit};
use crate::files::Files;
#[cfg(feature = "record")]
use crate::files::recorder::Recorder;
use crate::gossip::resolver::{Finished, Resolver};
use crate::gossip::{Network, Spent};
use crate::limits::{EVENTS_PER_TURN, INPUTS_PER_TURN, LOG_WAIT_MAX};
use crate::log::Logger;
use crate::os::clock::Clock;
use crate::os::pause::{PROTOCOL, PauseDetector};
use crate::os::tokens::Source;

/// Interval at which fresh entropy is mixed into the nonces.
const ENTROPY_INTERVAL: Duration = Duration::from_hours(1);
/// Interval at which the stack is wiped if the node has keys.
const STACK_WIPED_EVERY: Duration = Duration::from_secs(1);
/// Outputs for which memory stays allocated. A join has several for each member.
const OUTPUTS_KEPT: usize = 256;
/// Smallest change of the suspended time that counts as a suspend.
const SUSPENDED_MIN: Duration = Duration::from_secs(1);

/// A node with its sockets and files. [`Driver::start`] creates it and [`Driver::run`] runs it.
pub struct Driver<P: Parts> {
    node: Node,
    #[cfg(feature = "record")]
    recorder: Option<Recorder>,
    clock: Clock,
    /// Time of the last input. The core never gets an earlier one.
    last_input_at: Time,
    poll: Poll,
    network: Network,
    resolver: Resolver,
    files: Files,
    /// The time of the newest user event that has reached a handler or a subscriber.
    event_acted_on: LamportTime,
    logger: Logger,
    commands: Commands<P::Ticket>,
    /// Inputs that report failed or delayed outputs. They wait until all outputs are performed.
    feedback: VecDeque<Stimulus<'static>>,
    /// The outputs that wait for those before them. An input that reacts to an output adds its own here.
    outputs: Vec<Output>,
    /// The outputs that are being performed. It is empty between inputs, and kept for its allocation.
    batch: Vec<Output>,
    /// Set while outputs are being performed.
    is_performing: bool,
    /// Set from the first arrival of a turn until its timers have fired.
    is_reading: bool,
    /// The buffer for all reads.
    buffer: Box<[u8]>,
    /// Next time to give the core fresh entropy.
    entropy_at: Time,
    /// The value of [`Clock::suspended`] after the last suspension.
    suspended: Duration,
    pauses: PauseDetector,
    program: Program,
    stage: Stage,
    node_stop: NodeStop,
    /// Set once a signal has asked for a stop.
    stop_limit: Option<StopLimit>,
    /// Set unless the configuration names the announced address.
    own_address: Option<OwnAddress>,
    /// Next time to wipe key material from the stack.
    wipe_at: Time,
    /// Set if anything except datagram traffic has happened since the last housekeeping.
    needs_housekeeping: bool,
    /// Next time for housekeeping if nothing happens before.
    housekeeping_at: Time,
    /// Everything besides the node, its network and its files.
    pub parts: P,
}

impl<P: Parts> Driver<P> {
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
        self.feed(now, Stimulus::Tick);
        self.call(now, |parts, context| parts.begin(context));
        let mut events = Events::with_capacity(EVENTS_PER_TURN);
        loop {
            if self.logger.is_broken() {
                // Only the syslog can still get this.
                self.logger.error(format_args!(
                    "agent: the reader of the output has closed its pipe, exiting"
                ));
                return Exit::BrokenPipe;
            }
            if let Stage::Stopping(end) = self.stage
                && self.stop_node()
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
            self.logger.debug(format_args!("agent: {turn}"));
            // Housekeeping passes the line on to `serf monitor`.
            self.needs_housekeeping = true;
        }
        let now = match self.sleep(events, timeout) {
            Ok(now) => now,
            Err(error) => {
                self.logger
                    .error(format_args!("agent: the poll loop cannot go on: {error}"));
                self.stage = Stage::Stopping(End::ABRUPT);
                self.commands.is_hurried = true;
                return Ok(());
            }
        };
        let suspended = self.take_suspension(now);
        self.log_pause(now, suspended.unwrap_or_default());
        if let Some(length) = suspended {
            let entropy = self.fresh_entropy();
            self.feed(now, Stimulus::Suspended { length, entropy });
        }
        if self.was_stalled(now) {
            self.catch_up(now);
        }
        self.is_reading = true;
        for progress in self.network.take_progress() {
            self.feed(now, progress);
        }
        self.take_network(now);
        self.end_reading(now);
        for stimulus in self
            .network
            .flush(now, self.poll.registry(), &mut self.logger)
        {
            self.feed(now, stimulus);
        }
        if now >= self.entropy_at {
            self.entropy_at = now + ENTROPY_INTERVAL;
            let bytes = self.fresh_entropy();
            self.feed(now, Stimulus::Entropy { bytes });
        }
        self.needs_housekeeping |= self.program.observe(&self.node, now);
        // The end of the sending of events, from which a leave counts its time, has no output.
        self.needs_housekeeping |= matches!(self.stage, Stage::Leaving(_));
        // Most turns of an idle agent handle one packet. Skipping housekeeping keeps its data out
        // of the processor caches.
        if self.needs_housekeeping || self.housekeeping_at <= now || self.parts.is_due(now) {
            self.needs_housekeeping = false;
            self.housekeeping(now)?;
            self.housekeeping_at = self.next_housekeeping(now);
        }
        if self.wipe_at <= now && self.node.keys().len() > 0 {
            keyring::wipe_stack();
            self.wipe_at = now + STACK_WIPED_EVERY;
        }
        Ok(())
    }

    /// Warns if the loop has not run for so long that other members may have noticed.
    fn log_pause(&mut self, now: Time, suspended: Duration) {
        if let Some(pause) = self.pauses.wake(now, suspended) {
            let seconds = pause.length.as_secs_f64();
            self.logger.warn(format_args!(
                "agent: process was paused or too busy for {seconds:.1} s; other members may have marked this one as failed. {pause}"
            ));
        }
    }

    /// Runs housekeeping: everything that datagram traffic does not need.
    fn housekeeping(&mut self, now: Time) -> Result<(), Exit> {
        self.lap(PROTOCOL);
        for problem in self.network.log_problems(now, &mut self.logger) {
            self.report(problem);
        }
        while let Some(Finished {
            id,
            name,
            result,
            warning,
        }) = self.resolver.take()
        {
            if let Some(own_address) = &mut self.own_address {
                own_address.on_lookup(now, &name, result.as_deref().unwrap_or_default());
            }
            if let Some(warning) = warning {
                self.logger.warn(format_args!("agent: {warning}"));
            }
            self.feed(now, Stimulus::Resolved { id, result });
        }
        if let Some(shortage) = self.resolver.shortage.take() {
            self.report(shortage.report("names cannot be looked up"));
        }
        self.poll_files(now);
        self.network
            .expire(now, now + self.node.config().swim.stream_timeout);
        self.poll_own_address(now);
        self.lap("names, files and addresses");
        self.take_controls(now)?;
        self.lap("requests of the program");
        self.poll_parts(now);
        // The requests and the parts may have changed the members, or added an observer.
        self.program.observe(&self.node, now);
        self.poll_leave(now);
        self.logger.release(false);
        self.lap("the log");
        Ok(())
    }

    #[cfg_attr(
        not(feature = "record"),
        expect(unused_variables, reason = "a move needs checkpoints")
    )]
    fn poll_own_address(&mut self, now: Time) {
        if let Some(own_address) = &mut self.own_address
            && let Some(to) = own_address.poll(now, &self.node, &mut self.logger)
        {
            #[cfg(feature = "record")]
            self.move_to(now, &to);
        }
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
        let own = self.housekeeping_at.min(self.entropy_at);
        let at = self.node.next_deadline().map_or(own, |at| at.min(own));
        Some(at.since(now))
    }

    /// Returns the time of the next housekeeping if nothing happens before.
    fn next_housekeeping(&mut self, now: Time) -> Time {
        let stage = match self.stage {
            Stage::Leaving(deadline) => Some(deadline.at()),
            Stage::Finishing { until, .. } => Some(until),
            Stage::Starting | Stage::Running | Stage::Stopping(_) => None,
        };
        let deadlines = [
            stage,
            self.stop_limit.and_then(|it| it.deadline(now)),
            Some(self.program.deadline()),
            self.network.deadline(now),
            self.files.deadline(),
            self.own_address.as_ref().map(OwnAddress::deadline),
            self.call(now, |parts, context| parts.deadline(context)),
            self.logger.is_holding().then(|| now + LOG_WAIT_MAX),
        ];
        deadlines
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(self.entropy_at)
    }

    /// Records that a source is ready.
    fn on_ready(&mut self, readiness: &Readiness) {
        // The next read or write reports a closed socket or an error.
        let readable =
            readiness.is_readable() || readiness.is_read_closed() || readiness.is_error();
        let writable =
            readiness.is_writable() || readiness.is_write_closed() || readiness.is_error();
        let source = Source::of(readiness.token());
        self.needs_housekeeping |= source != Source::Udp;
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
        let (mut spent, mut began) = (Spent::default(), now);
        for _ in 0..INPUTS_PER_TURN {
            let registry = self.poll.registry();
            let arrival = self
                .network
                .next_arrival(now, registry, &mut buffer, &spent);
            let Some(arrival) = arrival else { break };
            self.parts.measure_arrival(&arrival, now);
            self.feed(now, arrival.stimulus(&buffer));
            let ended = self.now();
            spent.add(&arrival, ended.since(began));
            began = ended;
        }
        self.buffer = buffer;
    }

    /// Fires the due timers after the arrivals, and then gives the commands that have waited for that.
    fn end_reading(&mut self, now: Time) {
        if self.node.next_deadline().is_some_and(|at| at <= now) {
            self.feed(now, Stimulus::Tick);
        }
        self.is_reading = false;
        self.carry_out_commands();
    }

    /// Passes one input to the core and performs all resulting outputs.
    fn feed(&mut self, at: Time, stimulus: Stimulus<'_>) {
        self.last_input_at = self.last_input_at.max(at);
        self.handle(stimulus);
        self.perform_all();
    }

    /// Performs the outputs in their order and passes their feedback to the core, until no more follow.
    fn perform_all(&mut self) {
        if mem::replace(&mut self.is_performing, true) {
            return;
        }
        let mut batch = mem::take(&mut self.batch);
        loop {
            if !self.outputs.is_empty() {
                mem::swap(&mut batch, &mut self.outputs);
                batch.drain(..).for_each(|output| self.perform(output));
                batch.shrink_to(OUTPUTS_KEPT);
            } else if let Some(stimulus) = self.feedback.pop_front() {
                self.handle(stimulus);
            } else {
                break;
            }
        }
        self.batch = batch;
        self.is_performing = false;
    }

    /// Passes one stimulus to the core. No other function does this. The recorder gets the input
    /// first, so that the recording contains an input that causes a panic. If the recording cannot
    /// be written, it pauses and the agent continues.
    fn handle(&mut self, stimulus: Stimulus<'_>) {
        self.program.count_input(&stimulus);
        let input = Input {
            at: self.last_input_at,
            stimulus,
        };
        #[cfg(feature = "record")]
        if let Some(recorder) = &mut self.recorder
            && let Some(notice) = recorder.input(&self.node, &input)
        {
            notice.log(&mut self.logger);
        }
        #[cfg(feature = "record")]
        let earlier = self.outputs.len();
        self.node.handle_into(input, &mut self.outputs);
        #[cfg(feature = "record")]
        if let Some(recorder) = &mut self.recorder {
            recorder.outputs(&self.node, &self.outputs[earlier..]);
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

    /// Returns bytes to mix into the nonces. If the system has none, mixing in zeros does no harm.
    fn fresh_entropy(&mut self) -> [u8; 32] {
        let mut bytes = [0; 32];
        if let Err(error) = getrandom::fill(&mut bytes) {
            self.logger
                .warn(format_args!("agent: no fresh entropy: {error}"));
        }
        bytes
    }

    /// Executes the control messages. Returns `Err` if the agent must exit without a shutdown.
    fn take_controls(&mut self, now: Time) -> Result<(), Exit> {
        // A busy program must not keep the loop from the network. Later messages wake it again.
        let waiting = self.program.controls().len();
        if let Some(warning) = self.program.take_refusal_warning() {
            self.logger.warn(format_args!("{warning}"));
        }
        for _ in 0..waiting {
            let Some(control) = self.program.controls().take(|_| true) else {
                break;
            };
            match self.program.on_control(control, &self.node) {
                None => {}
                Some(Action::Command(id, command)) => {
                    let command = *command;
                    let at = self.prepare_command();
                    self.feed(at, Stimulus::Command { id, command });
                }
                Some(Action::Warn(warning)) => self.logger.warn(format_args!("{warning}")),
                Some(Action::Leave) => {
                    self.call(now, |_, context| context.leave_and_stop(Asker::Nobody));
                }
                Some(Action::Kill) => return Err(Exit::Abrupt),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
