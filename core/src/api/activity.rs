//! The activities of a node.

use serde::{Deserialize, Serialize};

/// A group of tasks that a driver can stall together. Each output and each timer belongs to one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Activity {
    /// Our own probes: direct pings and the indirect stage.
    Probe,
    /// Periodic gossip.
    Gossip,
    /// Periodic push/pulls.
    PushPull,
    /// Responses to packets: acks, pings on behalf of others, forwarded acks.
    Receiver,
    /// Nacks of an indirect prober.
    Nack,
    /// Inbound streams and the timeouts of all streams.
    Stream,
    /// Serf: joins, reconnects, intents, events and queries.
    Serf,
    /// Suspicion timeouts, reaping and coalescing windows. Cannot be stalled.
    Upkeep,
}

impl Activity {
    /// Number of activities.
    pub const COUNT: usize = 8;

    /// Returns the activity's index, which is below [`Activity::COUNT`].
    pub const fn index(self) -> usize {
        self as usize
    }
}
