//! The interface between the loop and the other parts of an agent.

use std::time::Duration;

use villein_core::command::Reply;
use villein_core::event::Event;
use villein_core::io::PersistId;
use villein_core::{Name, Node, Note, Output, RunUpdate, Time};

use crate::driver::context::Context;
use crate::gossip::Arrival;
use crate::os::clock::Clock;
use crate::os::tokens::Source;

// The only import from a higher layer: the feature plugs the daemon in here.
#[cfg(feature = "daemon")]
pub(crate) use crate::daemon::{options::DaemonOptions, parts::Daemon as Installed, parts::Ticket};

/// The parts that an agent has besides its node, its network and its files. None of these functions
/// may wait.
pub(crate) trait Parts {
    /// Starts the parts when the loop does.
    fn begin(&mut self, context: &mut Context<'_>) {
        context.open_gate();
    }

    /// Records that a source is ready.
    fn on_ready(&mut self, _source: Source, _readable: bool, _writable: bool) {}

    /// Handles an event of the cluster.
    fn on_event(&mut self, _desk: &mut Context<'_>, _event: &Event) {}

    /// Handles a reply to a command. A query has several.
    fn on_reply(&mut self, _desk: &mut Context<'_>, _ticket: &Ticket, _reply: Reply) {}

    /// Handles the progress of a run that a part has requested.
    fn on_update(&mut self, _desk: &mut Context<'_>, _ticket: &Ticket, _update: RunUpdate) {}

    /// Handles the result of pings that a part has requested.
    fn on_pinged(&mut self, _desk: &mut Context<'_>, _ticket: &Ticket, _answered: &[Name]) {}

    /// Handles any other note of the core.
    fn on_note(&mut self, _desk: &mut Context<'_>, _note: &Note) {}

    /// Handles a change of the node's own tags.
    fn on_tags(&mut self, _desk: &mut Context<'_>) {}

    /// Lets one part do its work. Returns `None` if there is no part with this number.
    fn poll(&mut self, _part: usize, _desk: &mut Context<'_>) -> Option<Polled> {
        None
    }

    /// Returns `true` if there is work although nothing has happened.
    fn is_due(&self, _now: Time) -> bool {
        false
    }

    /// Returns when the parts must work again if nothing happens before.
    fn deadline(&self, _desk: &Context<'_>) -> Option<Time> {
        None
    }

    /// Returns `true` while the agent should not stop.
    fn is_busy(&self) -> bool {
        false
    }

    /// Logs and records what is left undone by the shutdown.
    fn log_undone(&mut self, _desk: &mut Context<'_>) {}

    /// Sends what clients are still owed. Returns `true` if some of it is left.
    fn flush(&mut self, _desk: &mut Context<'_>) -> bool {
        false
    }

    /// Ends the parts. This is the only function that may wait.
    fn finish(&mut self, _timeout: Duration) {}

    /// Measures how the core has handled its last input.
    fn measure_core(&mut self, _node: &Node, _at: Time, _clock: &Clock) {}

    /// Measures an output of the core.
    fn measure_output(&mut self, _output: &Output, _at: Time) {}

    /// Measures an arrival from the network.
    fn measure_arrival(&mut self, _arrival: &Arrival, _now: Time) {}

    /// Measures how long a record waited for the disk.
    fn measure_persisted(&mut self, _id: PersistId, _now: Time) {}
}

/// The result of a part's turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Polled {
    /// It has given a command and goes on after the reply.
    #[cfg_attr(not(feature = "daemon"), expect(dead_code))]
    GoesOn,
    /// The part with this name has nothing more to do.
    #[cfg_attr(not(feature = "daemon"), expect(dead_code))]
    Done(&'static str),
}

/// A program that only embeds an agent has no other parts.
#[cfg(not(feature = "daemon"))]
pub(crate) struct Installed;

#[cfg(not(feature = "daemon"))]
impl Parts for Installed {}

/// Without other parts, nobody needs a ticket.
#[cfg(not(feature = "daemon"))]
pub(crate) enum Ticket {}
