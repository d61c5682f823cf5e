//! User events that a node has missed, and why.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::base::lamport::LamportTime;

/// User events that this node has missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missed {
    /// The Lamport time of the oldest one.
    pub first: LamportTime,
    /// The Lamport time of the newest one. Some of the events in between may have been handled.
    pub last: LamportTime,
    /// Their number. If they never arrived, it is a lower bound, because events of several senders
    /// can share a Lamport time.
    pub count: u64,
    /// How they were lost.
    pub loss: Loss,
}

/// The way in which user events were lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Loss {
    /// They never arrived, and the other members no longer remember them.
    Forgotten,
    /// The queue of the event handlers was full.
    HandlerQueue,
    /// The queue of an RPC client was full.
    RpcStream,
    /// No member has supplied them for 10 minutes. Recent ones are still handled if they arrive.
    Unavailable,
    /// A handler could not be started for lack of processes, file descriptors or memory.
    HandlerStart,
    /// They were over 10 minutes old when this node returned with join targets and without replay.
    TooOld,
    /// The snapshot cannot be written, so an earlier process may have handled them.
    Unrecorded,
    /// Two earlier processes have crashed while they were about to handle the event, or had begun to.
    Crashed,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Forgotten => "the other members no longer remember them",
            Self::Unavailable => "no member has supplied them for 10 minutes",
            Self::HandlerQueue => "the queue of the event handlers was full",
            Self::HandlerStart => "the host lacked the resources to start a handler",
            Self::TooOld => "they were over 10 minutes old when this agent returned",
            Self::Unrecorded => "the snapshot cannot be written, so they might run at every start",
            Self::Crashed => "the agent has crashed twice while it tried to handle them",
            Self::RpcStream => "an RPC client did not read its stream fast enough",
        })
    }
}
