//! Input that a process has not read yet, and output that a closed gate holds back.
//!
//! A frozen or slow process still has sockets, which keep what arrives. When it continues, it
//! *drains* this backlog in turns, and new input waits behind it.
//!
//! A [`Gate`] stops one activity instead of the whole process, as a blocked goroutine would. It holds
//! back the output of that activity. The gates of `Receiver` and `Stream` also hold back input.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use villein_core::{Activity, Output, Report, Stimulus, StreamEvent, StreamId, Time};

use super::{Host, Hosts};
use crate::scenario::HostId;
use crate::world::schedule::{ProcessEvent, Schedule};

/// Socket buffer of a frozen process, and the overhead per datagram in it, both in bytes.
const BUFFER_BYTES: usize = 2 << 20;
const BUFFER_OVERHEAD: usize = 256;

/// An input that travels to a process. It owns its bytes.
pub(crate) enum Inbound {
    Datagram(SocketAddr, Box<[u8]>),
    Bytes(StreamId, Box<[u8]>),
    /// In a box, because most inputs are datagrams and are moved several times.
    Other(Box<Stimulus<'static>>),
}

impl Inbound {
    /// Returns an input that borrows nothing.
    pub(crate) fn other(stimulus: Stimulus<'static>) -> Self {
        Self::Other(Box::new(stimulus))
    }

    /// Returns an event of a stream.
    pub(crate) fn stream(id: StreamId, event: StreamEvent<'static>) -> Self {
        Self::other(Stimulus::Stream { id, event })
    }

    /// Returns a report of the driver.
    pub(crate) fn from_driver(report: Report) -> Self {
        Self::other(Stimulus::Report(report))
    }

    /// Passes the input to `handle` in the form that a node takes, which borrows its bytes.
    pub(crate) fn with(self, handle: impl FnOnce(Stimulus<'_>)) {
        match self {
            Self::Datagram(from, ref bytes) => handle(Stimulus::Datagram { from, bytes }),
            Self::Bytes(id, ref bytes) => {
                let event = StreamEvent::Bytes(bytes);
                handle(Stimulus::Stream { id, event });
            }
            Self::Other(stimulus) => handle(*stimulus),
        }
    }

    /// Returns `true` if the input is of use to a node that replaces the one that it was meant for.
    pub(crate) fn outlasts_move(&self) -> bool {
        match self {
            Self::Datagram(..) => true,
            Self::Bytes(..) => false,
            Self::Other(stimulus) => {
                matches!(**stimulus, Stimulus::Persisted { .. } | Stimulus::Report(_))
            }
        }
    }

    pub(crate) fn is_command(&self) -> bool {
        matches!(self, Self::Other(it) if matches!(**it, Stimulus::Command { .. }))
    }

    /// Returns the space that the input takes in the socket buffer, in bytes.
    fn cost(&self) -> usize {
        match self {
            Self::Datagram(_, bytes) => bytes.len() + BUFFER_OVERHEAD,
            Self::Bytes(..) | Self::Other(_) => 0,
        }
    }
}

/// Controls whether the output of an activity is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Gate {
    /// Output is sent.
    #[default]
    Open,
    /// Output is held back. The activity has not tried to send yet.
    Closed,
    /// Output is held back, and the node has been notified.
    Stalled,
    /// Output is held back. The node is never notified, so it continues as if the output were sent.
    Buffered,
}

/// What is left to do when a gate has opened.
pub(crate) struct Opened {
    pub(crate) held_back: Vec<Output>,
    /// `true` if the node knew of the closed gate, and must be told to resume.
    pub(crate) was_stalled: bool,
}

/// The input that a process has not read, and the output that it could not send.
#[derive(Default)]
pub(crate) struct Buffers {
    backlog: VecDeque<Inbound>,
    /// The space that the datagrams of `backlog` take in the socket buffer.
    backlog_bytes: usize,
    /// A fault can stall one activity, such as probing. Its gate is then closed.
    gates: [Gate; Activity::COUNT],
    /// The output that closed gates hold back.
    held_back: Vec<Output>,
}

impl Buffers {
    /// Returns `true` if a closed gate keeps the process from reading this input.
    fn is_gated(&self, input: &Inbound) -> bool {
        let activity = match input {
            Inbound::Datagram(..) => Activity::Receiver,
            Inbound::Bytes(..) => Activity::Stream,
            Inbound::Other(other) if matches!(**other, Stimulus::Stream { .. }) => Activity::Stream,
            Inbound::Other(_) => return false,
        };
        self.is_closed(activity)
    }

    /// Returns `true` if the socket buffer has room for a datagram of this length.
    const fn has_room_for(&self, len: usize) -> bool {
        self.backlog_bytes + len + BUFFER_OVERHEAD <= BUFFER_BYTES
    }

    /// Adds an input to the backlog. Returns `false` if the socket buffer is full and the datagram
    /// is dropped.
    fn hold(&mut self, input: Inbound) -> bool {
        if matches!(&input, Inbound::Datagram(_, bytes) if !self.has_room_for(bytes.len())) {
            return false;
        }
        self.backlog_bytes += input.cost();
        self.backlog.push_back(input);
        true
    }

    /// Removes and returns the first input of the backlog that no gate holds back. If `commands_wait`,
    /// the other inputs precede all commands.
    fn pop(&mut self, commands_wait: bool) -> Option<Inbound> {
        let first = |skips_commands: bool| {
            let mut backlog = self.backlog.iter();
            backlog
                .position(|input| !(self.is_gated(input) || (skips_commands && input.is_command())))
        };
        let index = first(commands_wait).or_else(|| first(false))?;
        let input = self.backlog.remove(index)?;
        self.backlog_bytes -= input.cost();
        Some(input)
    }

    fn has_readable_input(&self) -> bool {
        self.backlog.iter().any(|input| !self.is_gated(input))
    }

    pub(super) fn has_closed_gate(&self) -> bool {
        self.gates.iter().any(|gate| *gate != Gate::Open)
    }

    pub(crate) fn is_closed(&self, activity: Activity) -> bool {
        self.gates[activity.index()] != Gate::Open
    }

    /// Closes the gate of an activity, unless it is closed already.
    pub(crate) fn close_gate(&mut self, activity: Activity, gate: Gate) {
        if !self.is_closed(activity) {
            self.gates[activity.index()] = gate;
        }
    }

    /// Opens the gate of an activity.
    pub(crate) fn open_gate(&mut self, activity: Activity) -> Opened {
        let gate = std::mem::take(&mut self.gates[activity.index()]);
        let is_released = |output: &mut Output| activity_of(output) == Some(activity);
        Opened {
            held_back: self.held_back.extract_if(.., is_released).collect(),
            was_stalled: gate == Gate::Stalled,
        }
    }

    /// Drops the streams, lookups and commands of a node that was replaced in a move. The new node
    /// has yet to learn of closed gates.
    pub(super) fn drop_work_of_old_node(&mut self) {
        self.backlog.retain(Inbound::outlasts_move);
        self.held_back.clear();
        for gate in self.gates.iter_mut().filter(|it| **it == Gate::Stalled) {
            *gate = Gate::Closed;
        }
    }

    /// Marks a closed gate as known to the node. Returns `false` if that is no news, or if the gate
    /// is open.
    pub(crate) fn stall(&mut self, activity: Activity) -> bool {
        let gate = &mut self.gates[activity.index()];
        let is_news = *gate == Gate::Closed;
        if is_news {
            *gate = Gate::Stalled;
        }
        is_news
    }
}

impl Host {
    /// Removes and returns the next input of the backlog that the process can read at `now`. A command fires
    /// the due timers, so Villein's agent gives it after the arrivals. A slow process reads in the order of
    /// arrival, because it is always late and may never run out of arrivals.
    pub(crate) fn read(&mut self, now: Time) -> Option<Inbound> {
        let commands_wait = !self.is_slow() && self.lateness(now).is_some();
        self.process_mut()?.buffers.pop(commands_wait)
    }

    /// Returns how long ago the deadline of Villein's core has passed, if it has.
    pub(crate) fn lateness(&self, now: Time) -> Option<Duration> {
        let deadline = self.core()?.next_deadline()?;
        (deadline <= now).then(|| now.since(deadline))
    }

    /// Decides after a turn whether the process has to read more before it continues.
    pub(crate) fn drains_on(&mut self) -> bool {
        let Some(process) = self.process_mut() else {
            return false;
        };
        process.draining = process.buffers.has_readable_input();
        process.draining
    }

    /// Returns `true` if the process has input that it has not read.
    pub(crate) fn has_backlog(&self) -> bool {
        self.process()
            .is_some_and(|it| !it.buffers.backlog.is_empty())
    }

    /// Returns `false` if a full socket buffer would drop a datagram of this length.
    pub(crate) fn has_room_for(&self, len: usize) -> bool {
        self.process().is_none_or(|it| it.buffers.has_room_for(len))
    }

    /// Returns `true` if the output of an activity is held back.
    pub(crate) fn is_closed(&self, activity: Activity) -> bool {
        self.process()
            .is_some_and(|it| it.buffers.is_closed(activity))
    }
}

impl Hosts<'_> {
    /// Returns the input if the process can read it now. Otherwise adds it to the backlog.
    pub(crate) fn accept(
        &mut self,
        host: HostId,
        input: Inbound,
        schedule: &mut Schedule,
    ) -> Option<Inbound> {
        let process = self[host].process()?;
        let is_gated = process.buffers.is_gated(&input);
        if process.can_read() && !is_gated && !self.occupy(host, schedule) {
            return Some(input);
        }
        self.faults.stalled += u64::from(is_gated);
        if !self[host].process_mut()?.buffers.hold(input) {
            self.faults.overflowed += 1;
        }
        None
    }

    /// Returns an output that can be sent. A closed gate holds it back, and the first blocked
    /// output notifies the node.
    pub(crate) fn release(
        &mut self,
        host: HostId,
        output: Output,
        schedule: &mut Schedule,
    ) -> Option<Output> {
        let process = self.list[host.index()].process_mut();
        let (buffers, activity) = match (process, activity_of(&output)) {
            (Some(it), Some(activity)) if it.buffers.is_closed(activity) => {
                (&mut it.buffers, activity)
            }
            _ => return Some(output),
        };
        if buffers.gates[activity.index()] == Gate::Closed {
            schedule.push_for(host, Duration::ZERO, ProcessEvent::Stalled(activity));
        }
        self.faults.stalled += 1;
        buffers.held_back.push(output);
        None
    }
}

/// Returns the activity of an output that a gate can hold back.
const fn activity_of(output: &Output) -> Option<Activity> {
    match output {
        Output::Datagram { activity, .. } | Output::Stream { activity, .. } => Some(*activity),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::addr;

    #[test]
    fn a_full_buffer_drops_datagrams_and_nothing_else() {
        let mut buffers = Buffers::default();
        let datagram = || Inbound::Datagram(addr(HostId(1)), vec![0; 1000].into());
        let held = (0..10_000).filter(|_| buffers.hold(datagram())).count();
        assert_eq!(held, BUFFER_BYTES / (1000 + BUFFER_OVERHEAD));
        assert!(buffers.hold(Inbound::stream(StreamId(1), StreamEvent::Closed)));
        buffers.close_gate(Activity::Receiver, Gate::Closed);
        assert!(matches!(buffers.pop(false), Some(Inbound::Other(_))));
        assert!(buffers.pop(false).is_none());
        buffers.open_gate(Activity::Receiver);
        assert!(buffers.pop(false).is_some() && buffers.hold(datagram()));
    }
}
