//! The parts of the interface that later releases can extend. The types of 0.2.0 are closed, so new
//! settings, commands and notifications go here.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::api::event::QueryKey;
use crate::api::io::RequestId;
use crate::base::lamport::LamportTime;
use crate::base::level::Level;
use crate::base::types::{JoinTarget, Name};

/// Settings of a node in addition to its [`Config`](crate::Config).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// Whether user events from before the first contact with the cluster are delivered, even if
    /// that contact is no join. The default is `false`.
    pub replay: bool,
    /// Whether this node sends its own events and queries directly to each member, in addition to
    /// gossiping them. The default is `true`.
    pub direct_send: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            replay: false,
            direct_send: true,
        }
    }
}

/// A command for [`Node::request`](crate::Node::request). It gets no reply unless its description
/// says so. Recordings contain requests, so new variants go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// Joins agents that the program has discovered by itself, and replies like
    /// [`Command::Join`](crate::Command::Join). It skips no user events once the node is in contact
    /// with its cluster.
    JoinDiscovered(Vec<JoinTarget>),
    /// Says that this node will not respond to a query, so that the asker stops asking again.
    Decline(QueryKey),
    /// Stops fetching large responses to one of our queries, because their reader is slow.
    PauseResponses(RequestId),
    /// Ends that pause.
    ResumeResponses(RequestId),
    /// Records in the snapshot that user events were received but not handled, so that the next
    /// process gets them again. It must be the last input that can bring an event.
    RecordUnhandled {
        /// The highest Lamport time of an event whose handling has started. Older events are not
        /// delivered again, because that would repeat this one.
        started: LamportTime,
        /// The Lamport times of the events that still wait.
        waiting: Vec<LamportTime>,
    },
}

/// A notification for the log. It asks nothing of the driver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub enum Note {
    /// Coalescing dropped the user event with this name and Lamport time in favour of a newer one.
    Coalesced(Box<[u8]>, LamportTime),
    /// The user event with this name and Lamport time was waiting to be coalesced at the shutdown.
    Unhandled(Box<[u8]>, LamportTime),
}

impl Note {
    /// Returns the level of its log line.
    pub const fn level(&self) -> Level {
        match self {
            Self::Coalesced(..) => Level::Info,
            Self::Unhandled(..) => Level::Warn,
        }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Coalesced(name, ltime) => write!(
                f,
                "serf: Coalescing skipped user event '{}' (LTime: {ltime}): a newer one has the same name",
                Name::new(name)
            ),
            Self::Unhandled(name, ltime) => write!(
                f,
                "serf: User event '{}' (LTime: {ltime}) was still waiting to be coalesced at shutdown",
                Name::new(name)
            ),
        }
    }
}
