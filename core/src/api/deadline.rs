//! The activities and timers of a node.

use serde::{Deserialize, Serialize};

use crate::api::io::StreamId;
use crate::base::time::Time;
use crate::base::types::{SeqNo, Slot};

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

/// The next time at which the driver must call the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    /// The time.
    pub at: Time,
    /// The timer that expires.
    pub why: TimerKind,
    /// The activity of the timer.
    pub activity: Activity,
}

/// The purpose of a timer. Each value is armed at most once.
// This enum is released and cannot grow. The core uses `Timer` of `state/timer.rs` instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TimerKind {
    /// The next probe is due.
    ProbeTick,
    /// The direct ping of the running probe has timed out.
    ProbeTimeout,
    /// The running probe ends.
    ProbeDeadline,
    /// As a relay, we send a nack if our ping with this number has not been answered.
    RelayNack(SeqNo),
    /// As a relay, we stop waiting for the ack of our ping with this number.
    RelayEnd(SeqNo),
    /// The suspicion timeout of this member has expired.
    Suspicion(Slot),
    /// The next step of a claim to this member's name is due.
    Claim(Slot),
    /// The next gossip round is due.
    Gossip,
    /// The next periodic push/pull is due.
    PushPull,
    /// The timeout of this stream has expired.
    Stream(StreamId),
    /// Members, tombstones or buffered intents may have to be forgotten.
    Reap,
    /// The next attempt to reconnect to a failed member is due.
    Reconnect,
    /// The next attempt to contact the retry-join targets is due.
    RetryJoin,
    /// The current step of a graceful leave ends.
    Leave,
    /// The broadcast of a force-leave or a tag change has timed out. Timers that are newer than
    /// this enum are also reported as this variant, with a number close to `u64::MAX`.
    BroadcastWait(u64),
    /// Members that are marked as leaving but still respond may become alive again.
    LeavingCheck,
    /// The window of coalesced member events closes.
    CoalescePeriod,
    /// No member event has arrived during the quiet time.
    CoalesceQuiet,
    /// The lengths of the broadcast queues are checked.
    QueueCheck,
    /// One of our queries has timed out.
    QueryEnd(u64),
    /// Members that have not responded to a key query are asked again.
    KeyRetry,
    /// Members that were leaving when they were pruned are forgotten.
    Prune,
    /// Changed Lamport clocks are written to the snapshot.
    SnapshotClocks,
    /// Writing the snapshot is retried after a failure.
    SnapshotRetry,
    /// The peers of the snapshot are contacted again.
    SnapshotJoin,
    /// The window of coalesced user events closes.
    UserCoalescePeriod,
    /// No user event has arrived during the quiet time.
    UserCoalesceQuiet,
    /// The next round of a diagnosis is due.
    Why,
}

impl TimerKind {
    /// Returns the activity of the timer. The timer does not expire while that activity is stalled.
    pub const fn activity(self) -> Activity {
        match self {
            Self::ProbeTick | Self::ProbeTimeout | Self::ProbeDeadline | Self::Claim(_) => {
                Activity::Probe
            }
            Self::RelayNack(_) | Self::RelayEnd(_) => Activity::Nack,
            Self::Suspicion(_)
            | Self::Reap
            | Self::LeavingCheck
            | Self::CoalescePeriod
            | Self::CoalesceQuiet
            | Self::QueueCheck
            | Self::QueryEnd(_)
            | Self::Prune
            | Self::SnapshotClocks
            | Self::SnapshotRetry
            | Self::UserCoalescePeriod
            | Self::UserCoalesceQuiet => Activity::Upkeep,
            Self::Gossip => Activity::Gossip,
            Self::PushPull => Activity::PushPull,
            Self::Stream(_) => Activity::Stream,
            Self::Reconnect
            | Self::RetryJoin
            | Self::Leave
            | Self::BroadcastWait(_)
            | Self::KeyRetry
            | Self::SnapshotJoin
            | Self::Why => Activity::Serf,
        }
    }
}
