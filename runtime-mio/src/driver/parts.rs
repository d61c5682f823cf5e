//! The interface between the loop and the other parts of an agent.
//!
//! The loop owns the node, its network and its files. An embedded agent needs nothing else. The
//! daemon adds RPC clients, event handlers and more, as an implementation of [`Parts`].
//!
//! A part is a type with private fields. It acts on the rest of the agent only through the
//! [`Context`] that it has during a call.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mio::{Registry, Waker};
use villein_core::run::{RunOffer, RunStep};
use villein_core::{Event, EventId, Node, Output, Persist, PersistId, Reply, Time};

use crate::driver::context::Context;
use crate::driver::options::StartError;
use crate::gossip::Arrival;
use crate::log::Logger;
use crate::os::clock::Clock;

/// Creates the parts of an agent. [`Driver::start`](super::Driver::start) calls these functions in
/// their order here.
pub trait Setup {
    /// The parts that it creates.
    type Parts: Parts;
    /// The reason why the driver or the parts cannot start.
    type Error: From<StartError>;

    /// Chooses the form of the log, which is still empty.
    fn prepare_log(&mut self, logger: &mut Logger);

    /// Logs the lines that come before `Serf agent starting`. The node exists by now.
    fn log_first_lines(&mut self, _logger: &mut Logger) {}

    /// Creates the parts.
    fn start(self, startup: Startup<'_>) -> Result<Self::Parts, Self::Error>;
}

/// What the driver has opened when it creates the parts.
pub struct Startup<'a> {
    /// The node, which has not handled any input yet.
    pub node: &'a Node,
    /// The path of the snapshot file, if there is one.
    pub snapshot: Option<&'a Path>,
    /// The place to register sockets, as [`Source::Part`](crate::os::tokens::Source::Part).
    pub registry: &'a Registry,
    /// Wakes the loop from another thread.
    pub waker: &'a Arc<Waker>,
    /// The log.
    pub logger: &'a mut Logger,
}

/// The parts that an agent has besides its node, its network and its files. None of these functions
/// may wait.
pub trait Parts {
    /// The purpose of a command, which comes back with its replies.
    type Ticket;

    /// Starts the parts when the loop does.
    fn begin(&mut self, context: &mut Context<'_, Self::Ticket>) {
        context.open_gate();
    }

    /// Records that the source with this number is ready.
    fn on_ready(&mut self, _source: usize, _readable: bool, _writable: bool) {}

    /// Returns `true` if a user event or query would reach a handler or a subscriber.
    fn wants(&self, _event: &Event) -> bool {
        false
    }

    /// Handles an event of the cluster.
    fn on_event(&mut self, _context: &mut Context<'_, Self::Ticket>, _event: &Event) {}

    /// Handles a reply to a part's command. A query or a run has several.
    fn on_reply(
        &mut self,
        _context: &mut Context<'_, Self::Ticket>,
        _ticket: &Self::Ticket,
        _reply: Reply,
    ) {
    }

    /// Handles the next step of a run on this host.
    fn on_run(
        &mut self,
        _context: &mut Context<'_, Self::Ticket>,
        _step: RunStep,
        _offer: &RunOffer,
    ) {
    }

    /// Tells whether the handlers of a missed event may start.
    fn on_attempt(&mut self, _event: EventId, _may_start: bool) {}

    /// Handles a change of the node's own tags.
    fn on_tags(&mut self, _context: &mut Context<'_, Self::Ticket>) {}

    /// Handles the agent's move to another address. The commands with the `void` tickets get no
    /// further reply.
    fn on_moved(&mut self, _context: &mut Context<'_, Self::Ticket>, _void: &[Self::Ticket]) {}

    /// Lets one part do its work. Returns `None` if there is no part with this number.
    fn poll(&mut self, _part: usize, _context: &mut Context<'_, Self::Ticket>) -> Option<Polled> {
        None
    }

    /// Returns `true` if the parts have work to do even though no socket or input has triggered it.
    fn is_due(&self, _now: Time) -> bool {
        false
    }

    /// Returns when the parts must work again if nothing happens before.
    fn deadline(&self, _context: &Context<'_, Self::Ticket>) -> Option<Time> {
        None
    }

    /// Returns `true` while the agent should not stop.
    fn is_busy(&self) -> bool {
        false
    }

    /// Logs and records what is left undone by the shutdown.
    fn log_undone(&mut self, _context: &mut Context<'_, Self::Ticket>) {}

    /// Sends what clients are still owed. Returns `true` if some of it is left.
    fn flush(&mut self, _context: &mut Context<'_, Self::Ticket>) -> bool {
        false
    }

    /// Ends the parts. This is the only function that may wait.
    fn finish(&mut self, _timeout: Duration) {}

    /// Tells of a record that is about to be written.
    fn on_write(&mut self, _id: PersistId, _record: &Persist) {}

    /// Tells whether a record has been written.
    fn on_write_end(&mut self, _id: PersistId, _has_succeeded: bool) {}

    /// Measures an output of the core.
    fn measure_output(&mut self, _output: &Output, _at: Time, _clock: &Clock) {}

    /// Measures an arrival from the network.
    fn measure_arrival(&mut self, _arrival: &Arrival, _now: Time) {}

    /// Measures how long a record waited for the disk.
    fn measure_persisted(&mut self, _id: PersistId, _now: Time) {}
}

/// The result of a part's turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Polled {
    /// It has given a command and goes on after the reply.
    AwaitsReply,
    /// The part with this name has nothing more to do.
    Done(&'static str),
}

/// A program that embeds an agent has no other parts.
pub(crate) struct NoParts;

impl Parts for NoParts {
    type Ticket = !;
}
