//! What a driver can tell a node without expecting a reply.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::event::QueryKey;
use crate::api::io::RequestId;
use crate::api::missed::Loss;
use crate::api::run::{InheritedRun, RunId, RunResult};
use crate::api::why::{Cause, SendError};
use crate::base::lamport::{EventId, LamportTime};
use crate::base::types::{Name, socket_addr};

/// Something that a driver may tell its node. It has no id and gets no reply.
///
/// A driver needs none of these unless it queues events for handlers, or has readers that can be slow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    // The reader of a query or a run.
    /// Stops fetching large responses to the query or run with this id, because their reader is slow.
    /// A run starts no more members meanwhile.
    PauseResponses(RequestId),
    /// Ends that pause.
    ResumeResponses(RequestId),
    /// Skips the members of this run that have not started. The others still get their results.
    StopRun(RequestId),
    /// Nobody reads the replies to this query or run any more. It ends at once, with its usual last
    /// reply. Any other id is ignored.
    Abandon(RequestId),

    // The handlers of events and queries.
    /// Pauses the delivery of user events for 15 seconds at most, because a reader is behind.
    /// Events that the node has to forget are still delivered.
    PauseEvents,
    /// Ends that pause.
    ResumeEvents,
    /// A user event for which [`Node::needs_attempt`](crate::Node::needs_attempt) holds has reached
    /// the head of the queue. The driver starts no handler until [`Output::Attempt`](crate::Output::Attempt).
    EventReady(EventId),
    /// The next process must not get these user events: their handlers have started, or they have none,
    /// or they were dropped. See [`reports_handled`](crate::config::DeliveryConfig::reports_handled).
    EventsHandled(Vec<EventId>),
    /// The program has dropped the user event with this Lamport time. An
    /// [`Event::Missed`](crate::Event::Missed) follows.
    EventDropped(LamportTime, Loss),
    /// This node will not respond to a query, so its asker need not wait for it. Respond first, if at all.
    Decline(QueryKey),

    // The handlers of runs.
    /// An offered run has reached the head of the queue. The driver keeps its place until the run is
    /// [confirmed or withdrawn](crate::run::RunStep).
    RunReady(RunId),
    /// Passes in the result of a confirmed run, or declines an offered one.
    RunEnded(RunId, Box<RunResult>),
    /// Passes in a run that an earlier process has started, for an asker that waits for this
    /// member's restart. The driver sends it before any packet, and again when the handlers end.
    RunInherited(Box<InheritedRun>),
    /// Names the handler that keeps the offered runs waiting, for the reason in their results.
    RunsWaitFor(String),

    // For `serf why` and `serf status`.
    /// Passes in a fault that only the driver can see, for [`Node::troubles`](crate::Node::troubles)
    /// and `serf why`. It counts for 30 seconds, or until the same cause comes without a text.
    Trouble(Cause, Option<String>),
    /// Says why the last [`Stimulus::SendFailed`](crate::Stimulus::SendFailed) for this address has
    /// failed, for `serf why`. Once per second is enough.
    SendError(#[serde(with = "socket_addr")] SocketAddr, SendError),
    /// An [`Output::DatagramFromNewPort`](crate::Output::DatagramFromNewPort) was sent to this address.
    SentFromNewPort(#[serde(with = "socket_addr")] SocketAddr),
    /// Asks these members for their release, as far as that is due, and 256 at most. Their results are in
    /// [`Node::details`](crate::Node::details) once those are no longer pending.
    AskReleases(Vec<Name>),

    // The end of the process.
    /// Ends the waits of a leave or a stop for user events, because the program must exit soon. A stop is
    /// then answered at once, and a leave reports this node's own leave event as soon as possible.
    /// Like a command, it fires the due timers, so it belongs with the commands of a turn.
    Hurry,
    /// Completes the snapshot of a driver that [reports handled events](Self::EventsHandled), so that the
    /// next process gets those that were received but not handled. It is the last input.
    Exiting,
}
