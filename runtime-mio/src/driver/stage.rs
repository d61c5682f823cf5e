//! The stages of an agent's life.
//!
//! ```text
//! Starting --> Running --> Leaving --> Finishing --> Stopping
//! ```
//!
//! A leave over RPC skips `Leaving`, because its client waits for the reply. A stop without a leave
//! skips `Finishing` too.
//!
//! `shutdown.rs` ends the stages whose time is over. The simulated driver of `testing/`
//! has no parts to start or finish, but shares the deadline of a leave and the log lines.

use std::time::Duration;

use villein_core::diagnosis::OwnEvents;
use villein_core::{Node, Time};

use crate::driver::options::Exit;

/// How long a stopping agent waits for its leave. The time starts once its last user events have
/// been sent.
const LEAVE_MAX: Duration = Duration::from_secs(3);

/// Upstream's log line at the start.
pub(crate) const STARTING: &str = "agent: Serf agent starting";
/// Upstream's warning for an agent that stops although it has not left.
pub(crate) const STOPS_WITHOUT_LEAVE: &str = "serf: Shutdown without a Leave";
/// Upstream's last log line.
pub(crate) const STOPPED: &str = "agent: shutdown complete";

/// Lifecycle stage of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The agent joins the cluster. Its log output is held back.
    Starting,
    /// The agent runs.
    Running,
    /// The agent leaves, because a signal or its program has asked it to stop.
    Leaving(LeaveDeadline),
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
    pub(crate) skips_warning: bool,
    /// The way in which the process exits.
    pub exit: Exit,
}

impl End {
    /// The agent has left.
    pub const GRACEFUL: Self = Self {
        skips_warning: true,
        exit: Exit::Graceful,
    };
    /// The agent stops without a leave.
    pub const ABRUPT: Self = Self {
        skips_warning: false,
        exit: Exit::Abrupt,
    };
}

/// The time at which a driver stops waiting for its node to leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaveDeadline {
    at: Time,
    /// Set if the node was busy with its events at the last poll.
    was_sending: bool,
}

impl LeaveDeadline {
    /// Returns the deadline of a leave that begins now.
    pub(crate) fn new(now: Time) -> Self {
        Self {
            at: now + LEAVE_MAX,
            was_sending: false,
        }
    }

    pub(crate) const fn at(self) -> Time {
        self.at
    }

    /// Returns `true` if the leave has taken too long. While the node sends the user events that it
    /// has accepted, the deadline starts anew: the core has a limit of its own for that.
    /// A driver calls this in every turn.
    pub(crate) fn poll(&mut self, node: &Node, now: Time) -> bool {
        let is_sending = node.stats().own_events != OwnEvents::Sent;
        if is_sending || self.was_sending {
            self.at = now + LEAVE_MAX;
        }
        self.was_sending = is_sending;
        self.at <= now
    }
}
