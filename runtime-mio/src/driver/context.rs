//! The things that a part of the agent may use while the loop calls it. A *part* is a component
//! that the daemon adds to the loop, such as the RPC server (see `parts.rs`).
//!
//! [`Driver::call`] lends a part a [`Context`]: the node to read, the log, the time, and a queue for
//! its commands. The part cannot change the node itself, because the loop may be in the middle of the
//! node's outputs. The loop carries out the commands after the call. A part gives each a *ticket*, a
//! value of its own choice, which comes back with the replies.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use mio::Registry;
use villein_core::diagnosis::OwnEvents;
use villein_core::{Command, Node, Report, RequestId, Stimulus, Time};

use crate::driver::Driver;
use crate::driver::parts::Parts;
use crate::driver::shutdown::StopLimit;
use crate::driver::stage::{End, LeaveDeadline, Stage};
use crate::limits::HANDLERS_END_MAX;
use crate::log::Logger;
use crate::os::clock::Clock;

/// The things that a part may use during a call. The loop carries out its commands after the call.
pub struct Context<'a, Ticket> {
    /// Time of the input that is being handled.
    pub now: Time,
    /// The node, for reading.
    pub node: &'a Node,
    /// The log.
    pub logger: &'a mut Logger,
    /// The place to register sockets and pipes.
    pub registry: &'a Registry,
    /// A buffer for reading. It has no content between calls.
    pub buffer: &'a mut [u8],
    /// The clock, for durations within a call.
    pub clock: &'a Clock,
    commands: &'a mut Commands<Ticket>,
    stage: &'a mut Stage,
    stop_limit: &'a mut Option<StopLimit>,
}

/// Commands for the core, and who gets their replies.
pub(crate) struct Commands<Ticket> {
    /// Who waits for a reply, by the id of the command.
    askers: BTreeMap<RequestId, Asker<Ticket>>,
    next_id: u64,
    /// What the core gets after the current call.
    queue: Vec<Stimulus<'static>>,
    has_requested_leave: bool,
    /// Set if the stop of the node must not wait.
    pub(super) is_hurried: bool,
}

/// The requester of a command, which gets the reply.
pub enum Asker<Ticket> {
    /// The loop itself, which needs no reply.
    Nobody,
    /// A part of the agent.
    Part(Ticket),
}

impl<Ticket> Commands<Ticket> {
    pub(crate) const fn new() -> Self {
        Self {
            askers: BTreeMap::new(),
            next_id: 0,
            queue: Vec::new(),
            has_requested_leave: false,
            is_hurried: false,
        }
    }

    /// Gives a command. The reply goes to `asker`.
    pub(crate) fn give(&mut self, asker: Asker<Ticket>, command: Command) {
        let id = RequestId(self.next_id);
        self.next_id += 1;
        if !matches!(asker, Asker::Nobody) {
            self.askers.insert(id, asker);
        }
        self.queue.push(Stimulus::Command { id, command });
    }

    /// Removes the requester of a command. [`Self::expect_more`] puts it back for another reply.
    pub(crate) fn take_asker(&mut self, id: RequestId) -> Option<Asker<Ticket>> {
        self.askers.remove(&id)
    }

    /// Removes and returns the tickets of all commands that wait for a reply.
    #[cfg(feature = "record")]
    pub(crate) fn take_tickets(&mut self) -> Vec<Ticket> {
        let ticket = |asker| match asker {
            Asker::Part(ticket) => Some(ticket),
            Asker::Nobody => None,
        };
        let askers = mem::take(&mut self.askers);
        askers.into_values().filter_map(ticket).collect()
    }

    pub(crate) const fn has_requested_leave(&self) -> bool {
        self.has_requested_leave
    }

    /// Records that a command gets another reply.
    pub(crate) fn expect_more(&mut self, id: RequestId, asker: Asker<Ticket>) {
        self.askers.insert(id, asker);
    }
}

impl<Ticket> Context<'_, Ticket> {
    /// Gives a command to the core. The reply comes with `ticket`, often in the same turn.
    pub fn command(&mut self, ticket: Ticket, command: Command) {
        self.commands.give(Asker::Part(ticket), command);
    }

    /// Tells the core something.
    pub fn report(&mut self, report: Report) {
        self.commands.queue.push(Stimulus::Report(report));
    }

    /// Returns the tickets of the commands that wait for a reply.
    pub fn tickets(&self) -> impl Iterator<Item = (RequestId, &Ticket)> {
        let askers = self.commands.askers.iter();
        askers.filter_map(|(&id, asker)| match asker {
            Asker::Part(ticket) => Some((id, ticket)),
            Asker::Nobody => None,
        })
    }

    /// Returns `true` if commands wait for the end of this call.
    pub const fn has_commands(&self) -> bool {
        !self.commands.queue.is_empty()
    }

    /// Drops the further replies for these tickets, and returns the ids of their commands.
    pub fn forget(&mut self, is_gone: impl Fn(&Ticket) -> bool) -> Vec<RequestId> {
        let gone = self.tickets().filter(|(_, ticket)| is_gone(ticket));
        let gone = Vec::from_iter(gone.map(|(id, _)| id));
        for id in &gone {
            self.commands.askers.remove(id);
        }
        gone
    }

    /// Returns the stage of the agent's life.
    pub const fn stage(&self) -> Stage {
        *self.stage
    }

    /// Ends the start-up. From now on, log lines are written.
    pub fn open_gate(&mut self) {
        *self.stage = Stage::Running;
        self.logger.open_gate();
    }

    /// Returns `true` once a leave has been requested.
    pub const fn has_requested_leave(&self) -> bool {
        self.commands.has_requested_leave()
    }

    /// Starts a graceful leave.
    pub fn leave(&mut self, asker: Asker<Ticket>) {
        self.commands.has_requested_leave = true;
        self.logger
            .info(format_args!("agent: requesting graceful leave from Serf"));
        self.commands.give(asker, Command::Leave);
    }

    /// Leaves the cluster, then stops.
    pub fn leave_and_stop(&mut self, asker: Asker<Ticket>) {
        *self.stage = Stage::Leaving(LeaveDeadline::new(self.now));
        // If a leave has already been requested, wait for that one.
        if !self.has_requested_leave() {
            self.leave(asker);
        }
    }

    /// Stops the agent once its parts have ended their work, because an event handler may have to
    /// deregister this host.
    pub fn finish(&mut self, end: End) {
        if !matches!(self.stage, Stage::Finishing { .. } | Stage::Stopping(_)) {
            let until = self.clock.now() + HANDLERS_END_MAX;
            *self.stage = Stage::Finishing { until, end };
        }
    }

    /// Makes the agent exit within `timeout`. With `has_leave_handlers`, the leave is cut short
    /// early enough for the handlers of this agent's own leave event to run.
    pub fn limit_stop(&mut self, timeout: Duration, has_leave_handlers: bool) {
        // An early cut would also end a wait for the join, and lose the events that a client was told of.
        let favours_handlers =
            has_leave_handlers && self.node.stats().own_events != OwnEvents::Held;
        *self.stop_limit = Some(StopLimit::new(self.now, timeout, favours_handlers));
    }

    /// Lets the stop of the agent no longer wait for its user events.
    pub const fn hurry(&mut self) {
        self.commands.is_hurried = true;
    }

    /// Stops the agent at once.
    pub const fn stop(&mut self, end: End) {
        *self.stage = Stage::Stopping(end);
    }
}

impl<P: Parts> Driver<P> {
    /// Calls the parts, and carries out the commands that they have given.
    pub fn call<T>(
        &mut self,
        now: Time,
        call: impl FnOnce(&mut P, &mut Context<'_, P::Ticket>) -> T,
    ) -> T {
        let mut context = Context {
            now,
            node: &self.node,
            logger: &mut self.logger,
            registry: self.poll.registry(),
            buffer: &mut self.buffer,
            clock: &self.clock,
            commands: &mut self.commands,
            stage: &mut self.stage,
            stop_limit: &mut self.stop_limit,
        };
        let result = call(&mut self.parts, &mut context);
        self.carry_out_commands();
        result
    }

    /// Gives a command to the core.
    pub fn command(&mut self, asker: Asker<P::Ticket>, command: Command) {
        self.commands.give(asker, command);
        self.carry_out_commands();
    }

    /// Tells the core something.
    pub fn report(&mut self, report: Report) {
        self.commands.queue.push(Stimulus::Report(report));
        self.carry_out_commands();
    }

    pub(super) fn carry_out_commands(&mut self) {
        // A command or a hurry would fire the timers between two waiting acks. The other reports wait with
        // it, because they may name it.
        let is_command = |it: &Stimulus<'_>| {
            matches!(
                it,
                Stimulus::Command { .. } | Stimulus::Report(Report::Hurry)
            )
        };
        if self.is_reading && self.commands.queue.iter().any(is_command) {
            return;
        }
        for stimulus in mem::take(&mut self.commands.queue) {
            let now = self.prepare_command();
            self.feed(now, stimulus);
        }
    }
}
